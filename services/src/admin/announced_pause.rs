//! Announced pauses: a member will be paused for a while, because its virtual machine is
//! live-migrated or the host is under maintenance. The others wait for it, so the ring and quorum
//! are unchanged.
//!
//! ```text
//!   client              its node                      all members
//!     | -- request -----> | ------ ExpectPause --------> |   wait from here on, at most for the announced time
//!     | <-- reply ------- |   safe: all members have it
//! ```
//!
//! The wait ends when the member is back after a pause, on a timeout, or with the ring: see
//! [`protocol::ring::Ring::expect_pause`]. The members wait only if nobody else can have quorum
//! meanwhile ([`votes::VoteState::stands_without`]). Only the last announcement applies.

use api::{Error, ErrorKind, NodeEvent, PAUSE_SECONDS_MAX};
use protocol::{Instant, Member, NodeId};
use tracing::warn;

use super::message::AdminMessage;
use crate::node::{
    effect::CommandId,
    outbox::{Action, ExpectedPause, Outbox},
    time_limits::ANSWER_MAX,
};

/// One member's record of announced pauses.
#[derive(Debug, Default)]
pub(super) struct PauseAnnouncements {
    pending: Option<PendingPause>,
    /// The member for which the others wait.
    awaited: Option<Member>,
}

/// A request of a client of this node that has no answer yet.
#[derive(Debug)]
struct PendingPause {
    command: CommandId,
    target: Member,
    until: Instant,
}

impl PauseAnnouncements {
    /// Announces the pause of a member. The reply follows.
    ///
    /// # Errors
    /// The pause is too long, the members wait for another one, or there is nothing to cancel.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        command: CommandId,
        target: Member,
        seconds: u32,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        if seconds > PAUSE_SECONDS_MAX {
            return Err(Error::new(
                ErrorKind::BadRequest,
                format!("the maximum is {PAUSE_SECONDS_MAX} s"),
            ));
        }
        if seconds == 0 && self.awaited != Some(target) {
            return Err(Error::new(
                ErrorKind::Refused,
                "there is no announcement to revoke",
            ));
        }
        if self.pending.is_some() || self.awaited.is_some_and(|awaited| awaited != target) {
            let message = "the cluster is already waiting for another node (see `corosyncctl \
                           status`), or another client is announcing a pause";
            return Err(Error::new(ErrorKind::InProgress, message));
        }
        self.pending = Some(PendingPause {
            command,
            target,
            until: now + ANSWER_MAX,
        });
        out.send(AdminMessage::ExpectPause { target, seconds }.send());
        Ok(())
    }

    /// Decides about an announcement. `can_wait`: without the member, the others keep quorum, and
    /// nobody else can have it.
    pub(super) fn on_announcement(
        &mut self,
        pause: ExpectedPause,
        can_wait: bool,
        me: NodeId,
        out: &mut Outbox,
    ) {
        let node = pause.member.node;
        let lasts = pause.lasts;
        let takes_effect = lasts.is_zero() || can_wait;
        if !takes_effect {
            warn!(
                %node, by = %pause.by,
                "announced pause of node {node} refused: the other nodes have no majority without \
                 it"
            );
        } else if !lasts.is_zero() {
            // An announcement can be renewed repeatedly. That is one event.
            if self.awaited.replace(pause.member) != Some(pause.member) {
                out.event(NodeEvent::PauseExpected {
                    target: node.get(),
                    lasts,
                });
            }
        }
        if pause.by == me {
            let needed = "without it, they have no majority of all votes. A pause will be \
                          treated as a node failure";
            let answer = if takes_effect {
                Ok(())
            } else {
                Err(Error::new(ErrorKind::NoQuorum, needed))
            };
            self.reply(answer, out, |target| target == pause.member);
        }
        if takes_effect {
            out.push(Action::ExpectPause(pause));
        }
    }

    /// Ends the wait for the paused member.
    pub(super) fn on_over(&mut self) {
        self.awaited = None;
    }

    /// A ring is synchronised. An announcement that has not been delivered before must be repeated:
    /// the member may be lost.
    pub(super) fn on_ring(&mut self, out: &mut Outbox) {
        self.reply(
            Err(Error::new(ErrorKind::Busy, "the membership has changed")),
            out,
            |_| true,
        );
    }

    /// Ends a request that the ring has not delivered in time.
    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.until <= now)
        {
            let message = "the ring has not delivered the announcement in time";
            self.reply(Err(Error::new(ErrorKind::Failed, message)), out, |_| true);
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.as_ref().map(|pending| pending.until)
    }

    /// Answers the waiting client, if it has announced the pause of such a member.
    fn reply(
        &mut self,
        answer: Result<(), Error>,
        out: &mut Outbox,
        is_it: impl Fn(Member) -> bool,
    ) {
        if let Some(pending) = self.pending.take_if(|pending| is_it(pending.target)) {
            out.conclude(pending.command, answer);
        }
    }
}
