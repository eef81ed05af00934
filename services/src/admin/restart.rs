//! Restarts: a member leaves the ring, and its service manager starts the daemon again. This lets an administrator run a
//! rolling upgrade from one node.
//!
//! ```text
//!   client             its node           all members               the member
//!     | -- request ----> | ------ Restart -------> |                      |
//!     | <-- reply ------ | <------------------------------ RestartAnswer - |   leaves if it has agreed
//! ```
//!
//! All members receive the requests in the same order. From the first one until that member is back, or a minute later, no
//! other member agrees. So two members never restart at the same time, however many clients request it. Nor does a member
//! agree if the others would have no quorum without it, counting the quorum device only if it votes for one of them.

use std::time::Duration;

use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    cfg::{Command, Reply},
};
use protocol::{Instant, Member, NodeId};

use super::message::CfgMessage;
use crate::node::{outbox::Outbox, time_limits::ANSWER_MAX};

/// One member's record of restarts.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    /// Whether a service manager restarts this daemon.
    is_possible: bool,
    /// Whether the other members would have no quorum without this one, at this position in the total order.
    pub(super) is_needed: bool,
    pending: Option<PendingRestart>,
    /// The member that restarts, and how long the others wait for it.
    away: Option<(Member, Instant)>,
}

/// A request of a client of this node that has no answer yet.
#[derive(Debug)]
struct PendingRestart {
    client: ClientId,
    target: Member,
    until: Instant,
}

/// After this time, another member may restart even if the last one is not back.
const AWAY_MAX: Duration = Duration::from_secs(60);

impl Restarts {
    /// Declares that a service manager restarts this daemon when it exits for a restart.
    pub(super) fn allow(&mut self) {
        self.is_possible = true;
    }

    /// Requests that a member restarts. The reply follows.
    ///
    /// # Errors
    /// `Exist`: a client of this node already waits for a restart.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        client: ClientId,
        target: Member,
        out: &mut Outbox,
    ) -> Result<(), CsError> {
        if self.pending.is_some() {
            return Err(CsError::Exist);
        }
        self.pending = Some(PendingRestart { client, target, until: now + ANSWER_MAX });
        out.messages.push_back(CfgMessage::Restart(target).send());
        Ok(())
    }

    /// Removes a client whose connection is gone. The restart continues.
    pub(super) fn forget(&mut self, client: ClientId) {
        self.pending.take_if(|pending| pending.client == client);
    }

    /// Handles a delivered request for a member of the ring. `objects`: clients of this node would be harmed if it
    /// stopped.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        target: Member,
        (me, objects): (NodeId, bool),
        out: &mut Outbox,
    ) {
        let is_first = self.away.is_none_or(|(_, until)| until <= now);
        if is_first {
            self.away = Some((target, now + AWAY_MAX));
        }
        if target.node != me {
            return;
        }
        let answer = if !is_first {
            CsError::Exist
        } else if self.is_needed {
            CsError::FailedOperation
        } else if objects {
            CsError::Busy
        } else if !self.is_possible {
            CsError::NotSupported
        } else {
            CsError::Ok
        };
        out.messages.push_back(CfgMessage::RestartAnswer(answer).send());
    }

    /// Handles a delivered answer. Returns whether this node has agreed, and must leave now.
    pub(super) fn on_answer(
        &mut self,
        sender: NodeId,
        answer: CsError,
        me: NodeId,
        out: &mut Outbox,
    ) -> bool {
        // `Exist` belongs to a later request than the one that counts.
        if !matches!(answer, CsError::Ok | CsError::Exist) {
            self.away.take_if(|(away, _)| away.node == sender);
        }
        self.reply(sender, answer, out);
        sender == me && answer == CsError::Ok
    }

    /// A ring of these members is synchronised.
    pub(super) fn on_ring(&mut self, members: &[Member], out: &mut Outbox) {
        self.away.take_if(|(away, _)| {
            members.iter().any(|member| member.node == away.node && member.boot != away.boot)
        });
        // The member has left, and its answer is lost.
        let target = self.pending.as_ref().map(|pending| pending.target);
        if let Some(target) = target.filter(|target| !members.contains(target)) {
            self.reply(target.node, CsError::Ok, out);
        }
    }

    /// Ends a request that no member has answered in time.
    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(pending) = self.pending.as_ref().filter(|pending| pending.until <= now) {
            self.reply(pending.target.node, CsError::Timeout, out);
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.as_ref().map(|pending| pending.until)
    }

    /// Answers the client that waits for this node's restart.
    fn reply(&mut self, node: NodeId, answer: CsError, out: &mut Outbox) {
        if let Some(pending) = self.pending.take_if(|pending| pending.target.node == node) {
            out.reply(pending.client, AnyReply::Cfg(Reply::Command(Command::RestartNode, answer)));
        }
    }
}
