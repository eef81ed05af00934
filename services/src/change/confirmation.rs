//! Answers the commands that have proposed a file or a key.
//!
//! A command succeeds when all members of a quorate ring have installed its proposal. Every later
//! quorate ring has one of them, so the change stays. Otherwise the outcome is unknown.

use std::time::Duration;

use protocol::{Instant, RingId, mutant};
use tracing::warn;

use super::{
    outcome::ChangeOutcome,
    reports::{Goal, MemberReports},
    round::Round,
    vote_facts::VoteFacts,
};
use crate::node::{
    effect::Proposal,
    outbox::{Outbox, Requester},
    time_limits::{ANSWER_MAX, for_members},
};

/// The commands of this node that wait for the members' reports.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    commands: Vec<Unconfirmed>,
    /// A silent member delays the reports by up to this time.
    stall_max: Duration,
}

/// A command that some member has applied, or may have.
#[derive(Debug)]
struct Unconfirmed {
    client: Requester,
    goal: Goal,
    until: Instant,
    /// The administrator has declared that the nodes outside of this ring are off. That says
    /// nothing about the nodes that are absent from a later one.
    may_force_in: Option<RingId>,
    /// Force takes effect only when the ring delivers it, and must not be requested again
    /// meanwhile.
    has_forced: bool,
}

impl Confirmations {
    pub(super) fn set_stall_max(&mut self, stall_max: Duration) {
        self.stall_max = stall_max;
    }

    pub(super) fn push(&mut self, now: Instant, client: Requester, goal: Goal, round: &Round) {
        let is_forced = round.proposal().is_some_and(Proposal::is_forced);
        self.commands.push(Unconfirmed {
            client,
            goal,
            // A new key takes a handshake between each two members.
            until: now + for_members(ANSWER_MAX, round.member_count()) + self.stall_max,
            may_force_in: is_forced.then_some(round.id().ring),
            has_forced: false,
        });
    }

    /// Answers the commands whose outcome is known. Returns whether quorum must be forced now.
    pub(super) fn advance(
        &mut self,
        ring: RingId,
        reports: &MemberReports,
        votes: &VoteFacts<'_>,
        out: &mut Outbox,
    ) -> bool {
        let mut forces = false;
        for mut command in std::mem::take(&mut self.commands) {
            if mutant!(SuccessUnconfirmed) {
                out.conclude(command.client, Ok(()));
                continue;
            }
            let may_force = command.may_force_in == Some(ring);
            let needs_force = match command.goal {
                Goal::File(_) => votes.needs_force,
                // A new key changes no votes, so absent voters are no reason to force.
                Goal::Key(_) => !votes.is_quorate(),
            };
            match reports.installed_except(command.goal) {
                // Without quorum, no report proves that the change will last.
                _ if !may_force && !votes.is_quorate() => command.give_up(out),
                // It is installed, and `--force` is needed. Force once, and wait for the effect.
                Some(_) if may_force && needs_force => {
                    forces |= !command.has_forced;
                    command.has_forced = true;
                    self.commands.push(command);
                }
                // A removal is complete only when quorum no longer depends on the removed nodes.
                Some(removed) if !removed.iter().any(|node| reports.is_needed(*node, votes)) => {
                    out.conclude(command.client, Ok(()));
                }
                // A member has yet to install it, or a removed node is still needed.
                _ => self.commands.push(command),
            }
        }
        forces
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        for command in self.commands.extract_if(.., |command| command.until <= now) {
            command.give_up(out);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.commands.iter().map(|command| command.until).min()
    }

    pub(super) fn check_invariants(&self) {
        for command in self.commands.iter().filter(|command| command.has_forced) {
            assert!(command.may_force_in.is_some(), "only --force forces quorum");
        }
    }
}

impl Unconfirmed {
    /// Tells the client that the outcome is unknown. The change itself is not undone.
    fn give_up(self, out: &mut Outbox) {
        let what = match self.goal {
            Goal::File(_) => "configuration",
            Goal::Key(_) => "cluster key",
        };
        warn!(
            "not all nodes have confirmed the new {what}: when they are connected again, either \
             all of them use it or none does"
        );
        out.conclude(self.client, ChangeOutcome::InDoubt.result());
    }
}
