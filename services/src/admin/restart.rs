//! Restarts: a member leaves the ring, and its service manager starts the daemon again. This lets
//! an administrator run a rolling upgrade from one node.
//!
//! ```text
//!   client             its node           all members               the member
//!     | -- request ----> | ------ Restart -------> |                      |
//!     | <-- reply ------ | <------------------------------ RestartAnswer - |   leaves if it has agreed
//! ```
//!
//! All members receive the requests in the same order. From the first one until that member is
//! back, or is overdue, no other member agrees. So two members never restart at the same time,
//! however many clients request it. Nor does a member agree if the others would have no quorum
//! without it, counting the quorum device only if it votes for one of them.
//!
//! Under the package's unit, the member does not leave by itself, because systemd restarts no
//! daemon that has exited. Root's agent restarts the unit, with the node in standby if pacemaker
//! runs. If it cannot, it cancels the restart.

use std::time::Duration;

use api::{Error, ErrorKind};
use protocol::{Instant, Member, NodeId};

use super::message::{AdminMessage, RestartAnswer};
use crate::node::{
    dependents::Dependents,
    effect::{CommandId, Effect},
    outbox::{Action, Outbox},
    time_limits::ANSWER_MAX,
};

/// What starts a daemon again.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Supervisor {
    /// Nothing does.
    #[default]
    None,
    /// A service manager does, after [`Effect::Restart`].
    Manager,
    /// `corosync-restart.service` does, together with pacemaker and sbd, after
    /// [`Effect::RestartByAgent`].
    Agent,
}

/// One member's record of restarts.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    pub(super) supervisor: Supervisor,
    /// A silent member delays an answer, or the return of a member, by up to this time.
    pub(super) stall_max: Duration,
    pending: Option<PendingRestart>,
    /// The member that restarts, and how long the others wait for it.
    away: Option<(Member, Instant)>,
}

/// A request of a client of this node that has no answer yet.
#[derive(Debug)]
struct PendingRestart {
    command: CommandId,
    target: Member,
    until: Instant,
}

/// After this time and a stall, another member may restart even if the last one is not back.
const AWAY_MAX: Duration = Duration::from_secs(60);

const SECOND: &str = "another restart is under way. Wait until that node is back";

impl Restarts {
    pub(super) fn new(stall_max: Duration) -> Self {
        Self {
            stall_max,
            ..Self::default()
        }
    }

    /// Requests that a member restarts. The reply follows.
    ///
    /// # Errors
    /// A client of this node already waits for a restart.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        command: CommandId,
        target: Member,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        if self.pending.is_some() {
            return Err(Error::new(ErrorKind::InProgress, SECOND));
        }
        self.pending = Some(PendingRestart {
            command,
            target,
            until: now + ANSWER_MAX + self.stall_max,
        });
        out.send(AdminMessage::Restart(target).send());
        Ok(())
    }

    /// Tells the members that this node stays, although it has agreed to restart.
    pub(super) fn cancel(command: CommandId, out: &mut Outbox) {
        let message = AdminMessage::RestartAnswer(RestartAnswer::Cancelled);
        out.send(message.send());
        out.conclude(command, Ok(()));
    }

    /// Handles a delivered request for a member of the ring. `is_needed`: the other members would
    /// have no quorum without this node.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        target: Member,
        me: NodeId,
        dependents: &Dependents,
        is_needed: bool,
        out: &mut Outbox,
    ) {
        // Also for the same member: the cancellation of its first restart would let another one
        // begin during its second.
        let is_first = self.away.is_none_or(|(_, until)| until <= now);
        if is_first {
            self.away = Some((target, now + AWAY_MAX + self.stall_max));
        }
        if target.node != me {
            return;
        }
        let refused = |reason: &str| RestartAnswer::Refused(reason.to_owned());
        // Pacemaker is one shutdown tracker, and only the agent restarts it with the daemon.
        let answer = match (self.supervisor, dependents.trackers) {
            _ if !is_first => RestartAnswer::Second,
            _ if is_needed => RestartAnswer::Needed,
            (Supervisor::Agent, 0 | 1) | (Supervisor::Manager, 0) => RestartAnswer::Agreed,
            (Supervisor::None, 0) => refused("no service manager would start its daemon again"),
            _ => refused(
                "a client such as pacemaker must approve its shutdown; see \"Under Pacemaker\" in \
                 /usr/share/doc/corosync-rs/installing.md",
            ),
        };
        // An objection overrides an agreement, and replaces the text of a plain refusal.
        let answer = match (answer, dependents.application.to_stop()) {
            (RestartAnswer::Agreed | RestartAnswer::Refused(_), Some(reason)) => {
                RestartAnswer::Refused(reason)
            }
            (answer, _) => answer,
        };
        out.send(AdminMessage::RestartAnswer(answer).send());
    }

    /// Handles a delivered answer. If this node has agreed, it restarts now.
    pub(super) fn on_answer(
        &mut self,
        sender: NodeId,
        answer: RestartAnswer,
        me: NodeId,
        out: &mut Outbox,
    ) {
        // A member that refuses or cancels stays, so another one may restart. But `Second` belongs
        // to a later request than the one that counts.
        if !matches!(answer, RestartAnswer::Agreed | RestartAnswer::Second) {
            self.away.take_if(|(away, _)| away.node == sender);
        }
        let restarts = sender == me && answer == RestartAnswer::Agreed;
        let result = match answer {
            RestartAnswer::Agreed => Ok(()),
            RestartAnswer::Second => Err(Error::new(ErrorKind::InProgress, SECOND)),
            RestartAnswer::Needed => Err(Error::new(
                ErrorKind::NoQuorum,
                "the cluster would have no quorum without it",
            )),
            RestartAnswer::Refused(reason) => Err(Error::new(ErrorKind::Refused, reason)),
            RestartAnswer::Unknown => Err(Error::new(ErrorKind::Refused, "it has refused")),
            // A client that waits now has made a later request, which gets an answer of its own.
            RestartAnswer::Cancelled => return,
        };
        self.reply(sender, result, out);
        if restarts && self.supervisor == Supervisor::Agent {
            out.effect(Effect::RestartByAgent);
        } else if restarts {
            out.effect(Effect::Restart);
            out.push(Action::Leave);
        }
    }

    /// A ring of these members is synchronised.
    pub(super) fn on_ring(&mut self, members: &[Member], out: &mut Outbox) {
        // A new boot id shows that the restart is complete, so the next member may begin.
        self.away.take_if(|(away, _)| {
            members
                .iter()
                .any(|member| member.node == away.node && member.boot != away.boot)
        });
        // The member has left, and its answer is lost.
        let target = self.pending.as_ref().map(|pending| pending.target);
        if let Some(target) = target.filter(|target| !members.contains(target)) {
            self.reply(target.node, Ok(()), out);
        }
    }

    /// Ends a request that no member has answered in time.
    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(pending) = self.pending.as_ref().filter(|pending| pending.until <= now) {
            let message = "it has not answered in time. See `corosyncctl doctor`";
            self.reply(
                pending.target.node,
                Err(Error::new(ErrorKind::Failed, message)),
                out,
            );
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.as_ref().map(|pending| pending.until)
    }

    /// Answers the client that waits for this node's restart.
    fn reply(&mut self, node: NodeId, answer: Result<(), Error>, out: &mut Outbox) {
        if let Some(pending) = self.pending.take_if(|pending| pending.target.node == node) {
            out.conclude(pending.command, answer);
        }
    }
}
