//! The roll call: a ring stays together while its token is at a member whose pause was announced.
//!
//! A virtual machine that moves to another host is paused for seconds, and the token always gets stuck there. No other
//! member can replace it: the member may have sequenced frames with it, and sequences more when it continues. So the others
//! wait. Meanwhile each of them calls the others repeatedly, and they answer:
//!
//! ```text
//!   1                        2                   3, awaited
//!   | call, at 7.0 --------> | ----------------> |   is paused
//!   | <-------- answer, 7.0  |
//!   2 was in the ring at 7.0 or later
//! ```
//!
//! This proves what a visit of the token proves: the others are still in the ring. So it renews the quorum lease and
//! postpones the loss of the token, but only while all of them answer. If one does not, the ring ends in the usual time, and
//! the awaited member is lost with it.
//!
//! The awaited member calls, too. After its pause, its own lease is renewed within one round trip. If none of the others
//! answers, it waits like them: after a migration, the network may be late.

use crate::{
    identity::NodeId,
    links::{Destination, Routing},
    ring::{common::Common, timers::Timer},
    time::Instant,
    wire,
};

/// A member is called when its last answer is older than the token timeout divided by this.
const CALLS: u32 = 8;

/// Number of checks per token timeout, so that a lost call or answer is soon repeated.
const LOOKS: u32 = 16;

/// A member counts as away when its last answer is older than the token timeout divided by this.
const AWAY_DIVISOR: u32 = 2;

/// What one member of the ring knows.
#[derive(Debug)]
pub(crate) struct RollCall {
    /// The member whose pause was announced. It may be this node.
    awaited: NodeId,
    /// When the wait ends, even if the member is still away.
    until: Instant,
    others: Vec<Other>,
}

/// One of the other members.
#[derive(Debug)]
struct Other {
    node: NodeId,
    /// The time of the last call that it has answered.
    answered: Instant,
    /// The time of the last call to which it has answered that it waits for this node.
    waited: Option<Instant>,
}

impl RollCall {
    /// The first call is due at once.
    pub(crate) fn new(common: &mut Common, awaited: NodeId, until: Instant) -> Self {
        common.timers.arm(Timer::RollCall, common.now);
        // The token has shown that all members were in the ring at this time.
        let since = common.presence.previous;
        let others = common.installed.members.iter().filter(|member| **member != common.me);
        let others = others.map(|member| Other { node: member.node, answered: since, waited: None });
        Self { awaited, until, others: others.collect() }
    }

    pub(crate) fn awaited(&self) -> (NodeId, Instant) {
        (self.awaited, self.until)
    }

    /// Calls the others that have not answered recently. Returns whether the wait continues.
    pub(crate) fn call(&self, common: &mut Common) -> bool {
        if self.until <= common.now {
            return false;
        }
        self.renew(common);
        self.postpone_loss(common);
        let (ring, called_at) = (common.installed.ring, common.now.as_nanos());
        let call = wire::RollCall { ring, called_at, is_answer: false, awaits_caller: false };
        let frame = common.build(|out| call.encode(out));
        let lately = common.now - common.token_timeout() / CALLS;
        for other in self.others.iter().filter(|other| other.answered <= lately) {
            common.send_over(Routing::Redundant, Destination::Node(other.node), frame.clone());
        }
        common.timers.arm(Timer::RollCall, common.now + common.token_timeout() / LOOKS);
        true
    }

    /// Another member has answered. Returns whether the wait continues.
    pub(crate) fn on_answer(&mut self, common: &mut Common, from: NodeId, answer: wire::RollCall) -> bool {
        let called_at = Instant::from_nanos(answer.called_at);
        if called_at > common.now {
            // This node has not sent such a call.
            return true;
        }
        let Some(other) = self.others.iter_mut().find(|other| other.node == from) else { return true };
        other.answered = called_at.max(other.answered);
        if answer.awaits_caller {
            other.waited = other.waited.max(Some(called_at));
        }
        // It has seen the end of the pause. This node may not have noticed the pause: its clock can be paused, too.
        let is_over = !answer.awaits_caller && other.waited.is_some_and(|waited| waited < called_at);
        self.renew(common);
        !is_over || self.awaited != common.me.node
    }

    /// Whether the token's visit shows that the pause is over.
    pub(crate) fn ends_with_visit(&self, common: &Common) -> bool {
        // A shorter absence may have another reason.
        let longest = common.token_timeout() + common.settings.token_hold;
        self.awaited != common.me.node && common.now.since(common.visits.last) > longest
    }

    /// The last time at which all other members were known to be in the ring. The awaited member does not count.
    fn all_present(&self, now: Instant) -> Instant {
        let others = self.others.iter().filter(|other| other.node != self.awaited);
        others.map(|other| other.answered).min().unwrap_or(now)
    }

    /// For the quorum lease, an answer of all others is a visit of the token.
    fn renew(&self, common: &mut Common) {
        let at = self.all_present(common.now);
        common.presence.previous = common.presence.previous.max(at);
        common.presence.last = common.presence.last.max(at);
    }

    /// While the awaited member is away, the token cannot come.
    fn postpone_loss(&self, common: &mut Common) {
        let (now, patience) = (common.now, common.token_timeout());
        let is_away = |other: &Other| other.answered + patience / AWAY_DIVISOR <= now;
        let since = if self.awaited == common.me.node {
            self.others.iter().all(is_away).then_some(now)
        } else {
            let awaited = self.others.iter().find(|other| other.node == self.awaited);
            awaited.filter(|other| is_away(other)).map(|_| self.all_present(now))
        };
        common.is_waiting = since.is_some();
        if let Some(since) = since {
            common.timers.postpone(Timer::TokenLoss, since + patience);
        }
    }
}
