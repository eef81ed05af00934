//! The roll call: while the token is overdue, the members show each other that they are still in
//! the ring.
//!
//! ```text
//!   1                        2                   3, silent, has the token
//!   | call, at 7.0 --------> | ----------------> |
//!   | <-------- answer, 7.0  |
//!   2 was in the ring at 7.0 or later, and has promised 1 to respect a quorum lease from then on
//! ```
//!
//! So a majority keeps its quorum lease while it waits for a silent member, and the lease of that
//! member runs out meanwhile. The calls continue while the next ring is formed.
//!
//! This file exchanges the frames. The decisions are in its modules:
//!
//! | module | decides |
//! |---|---|
//! | `schedule` | when calls are sent |
//! | `callee` | whether one member is due for a call, and what it has promised |
//! | `promises` | what this node promises to a caller |
//! | `overdue_warning` | what the log says |
//!
//! Calls and answers also report a queue that is ahead of the token: see [`Drain`].

mod callee;
mod overdue_warning;
mod promises;
mod schedule;

pub use self::callee::RollCallPromise;
use self::{
    callee::Callee,
    overdue_warning::OverdueWarning,
    promises::{Caller, Promises},
};
use super::{common::Common, flow::drain::Drain, timers::Timer};
use crate::{
    identity::{Member, NodeId},
    links::{Destination, OVERDUE_MIN, Routing, Stall},
    ring_id::RingId,
    time::Instant,
    wire,
};

/// One member's part in the roll call.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    /// The other members of the installed ring.
    callees: Vec<Callee>,
    /// The rings before and after the latest Recovery: see [`Self::is_shared`].
    previous_ring: Option<RingId>,
    next_ring: Option<RingId>,
    pub(super) promises: Promises,
    /// `None` once the installed ring has ended.
    pub(super) drain: Option<Drain>,
    /// When the ring last waited for a queue. A stall counts from then.
    queue_awaited_at: Instant,
    warning: OverdueWarning,
}

impl RollCall {
    /// All members of `next` have accepted it, so any of them may install it from now on.
    pub(super) fn on_recovery(&mut self, common: &Common, next: RingId) {
        self.previous_ring = Some(common.installed.ring);
        self.next_ring = Some(next);
    }

    /// Whether a member that names this ring is still with this node, and in no other partition.
    ///
    /// Members install a ring one after the other, as its token reaches them. If a lossy alpha holds
    /// that token up between gamma and beta, these two must still renew each other's leases. The new
    /// ring cannot get a quorum of its own meanwhile, because its sync needs both.
    fn is_shared(&self, common: &Common, ring: RingId) -> bool {
        ring == common.installed.ring || [self.previous_ring, self.next_ring].contains(&Some(ring))
    }

    /// A ring was installed. Its other members are called from now on, if its token is overdue.
    pub(super) fn begin(&mut self, common: &mut Common) {
        let members = common.installed.members.iter();
        self.callees = members
            .filter(|member| **member != common.me)
            .map(|member| Callee::new(*member, &self.callees))
            .collect();
        // A queue of the old ring is no reason to wait for the new token.
        self.drain = Some(Drain::default());
        // The installation counts as the first visit, which starts the timer for the first call.
        self.on_visit(common);
    }

    /// The token has arrived, so the first call is postponed. `common.visits` does not have this
    /// visit yet.
    pub(super) fn on_visit(&mut self, common: &mut Common) {
        let first = common.now + schedule::first_call(common);
        if let Some(drain) = &mut self.drain {
            drain.on_visit(common, first);
        }
        if self.callees.is_empty() {
            common.timers.disarm(Timer::RollCall);
        } else {
            self.warning.arm(first);
            // After a long absence, the calls go on until the visits renew the lease again.
            let due = match self.stall(common) {
                // `stall.since + OVERDUE_MIN` is the latest time that this visit can count as: see
                // `Ring::lease_visits`.
                Some(stall) => stall.since + OVERDUE_MIN + schedule::first_call(common),
                None => first,
            };
            common
                .timers
                .arm(Timer::RollCall, due.clamp(common.now, first));
        }
    }

    /// Calls the others that have not answered recently.
    pub(super) fn call(&mut self, common: &mut Common) {
        if self.awaits_queue(common.now) {
            self.queue_awaited_at = common.now;
        }
        let call = wire::RollCall {
            ring: common.installed.ring,
            called_at: common.now.as_nanos(),
            generation: self.promises.generation,
            is_answer: false,
            is_promise: false,
            backdated_ms: 0,
            reports_queue: self.reports_queue(common),
        };
        let frame = common.build(|out| call.encode(out));
        let available = self.promise_start(common);
        for callee in &mut self.callees {
            if callee.is_due(common, available) {
                callee.on_called(common.now);
                let to = Destination::Node(callee.member.node);
                common.send_over(Routing::Redundant, to, frame.clone());
            }
        }
        common.arm_after(Timer::RollCall, schedule::round_interval(common));
    }

    /// Handles the call of another member, or the answer to this node's call.
    pub(super) fn on_frame(&mut self, common: &mut Common, from: Member, call: wire::RollCall) {
        // The previous and the next ring may have other members. Only those of the installed one
        // are called, answered and waited for.
        if !self.is_shared(common, call.ring) || !common.installed.has_member(from) {
            return;
        }
        // Only the member behind the slow link sees the queue, but all have to wait for it.
        if call.reports_queue
            && let Some(drain) = &mut self.drain
        {
            drain.wait(common);
        }
        if call.is_answer {
            self.on_answer(common, from, call);
        } else {
            self.answer(common, from, call);
        }
    }

    /// Each call of a member is answered, so that this node does not count as silent. The answer
    /// includes a promise only if [`Promises::give`] allows that.
    fn answer(&mut self, common: &mut Common, from: Member, call: wire::RollCall) {
        let Some(callee) = self.callees.iter().find(|callee| callee.member == from) else {
            return;
        };
        let caller = Caller {
            node: from.node,
            generation: call.generation,
            answered: callee.answered(),
        };
        let backdated = self.promise_start(common);
        let promised = self.promises.give(common, caller, backdated);
        let answer = wire::RollCall {
            is_answer: true,
            is_promise: promised.is_some(),
            backdated_ms: promised.map_or(0, |start| promises::backdated_ms(common.now, start)),
            reports_queue: self.reports_queue(common),
            ..call
        };
        let frame = common.build(|out| answer.encode(out));
        common.send_over(Routing::Redundant, Destination::Node(from.node), frame);
    }

    fn on_answer(&mut self, common: &mut Common, from: Member, answer: wire::RollCall) {
        let called_at = Instant::from_nanos(answer.called_at);
        // The answer only echoes the time. A faulty member must not extend the lease with it.
        if called_at > common.now {
            return;
        }
        let Some(callee) = self.callees.iter_mut().find(|callee| callee.member == from) else {
            return;
        };
        // Over several links, only the first copy shows the delay that the token has.
        if called_at > callee.answered()
            && let Some(drain) = &mut self.drain
        {
            drain.on_answer(common, called_at);
        }
        let start = promises::start_of(called_at, answer.backdated_ms);
        callee.on_answer(called_at, answer.is_promise.then_some(start));
    }

    /// Logs which members do not answer, once for each absence of the token.
    pub(super) fn warn(&mut self, common: &Common) {
        self.warning.log_if_due(common, &self.callees);
    }

    /// Each other member with its last promise.
    pub(super) fn answers(&self) -> impl Iterator<Item = (NodeId, RollCallPromise)> + Clone {
        self.callees
            .iter()
            .map(|callee| (callee.member.node, callee.promise()))
    }

    /// The members that do not answer the calls. `None` unless the token is so overdue that they
    /// have had time for that.
    pub(super) fn silent(&self, now: Instant, common: &Common) -> Option<Vec<NodeId>> {
        let first = common.visits.last + schedule::first_call(common);
        if self.callees.is_empty() || now <= first + schedule::ROUND_INTERVAL_MAX {
            return None;
        }
        let silent = self
            .callees
            .iter()
            .filter(|callee| callee.is_silent(now, common));
        Some(silent.map(|callee| callee.member.node).collect())
    }

    /// See [`Ring::stall`](super::Ring::stall).
    pub(super) fn stall(&self, common: &Common) -> Option<Stall> {
        let first_round = common.settings.stall_timeout;
        // A ring of one waits for nobody, and the time behind a queue counts against no member.
        if self.callees.is_empty() || self.awaits_queue(common.now) {
            return None;
        }
        // The timeout is `token` plus `consensus`, less corosync's hold time of 0.19 * `token`.
        let consensus = common
            .token_timeout()
            .saturating_sub(first_round * 81 / 100);
        Some(Stall {
            since: common.lease_visits().last.max(self.queue_awaited_at),
            hold: common.settings.token_hold,
            first_round,
            round: consensus,
        })
    }

    /// Whether the token is late only because a queue of the ring's own frames is ahead of it.
    pub(super) fn awaits_queue(&self, now: Instant) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|drain| drain.is_awaited(now))
    }

    /// From when a promise counts that this node gives now. In a stall, that is backdated, so that
    /// the leases of nodes that fall silent one after the other end together.
    fn promise_start(&self, common: &Common) -> Instant {
        let now = common.now;
        self.stall(common)
            .map_or(now, |stall| stall.counts_from(now).min(now))
    }

    fn reports_queue(&self, common: &Common) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|drain| drain.is_reported(common.now))
    }
}
