//! What the members have on their disks, and what follows from that.
//!
//! A reload ends with a decision ([`super::reload`]), but a partition can keep that decision from some nodes. So nothing
//! final depends on it. Each member reports its [`MemberState`] in the sync and after each change, and these steps depend
//! on the reports alone, in whichever ring they come true:
//!
//! - A command succeeds when all members of a quorate ring have installed its file or key. Every later quorate ring has one
//!   of them, so the change stays. If that does not happen, the outcome is unknown.
//! - A node leaves for good when all others have installed a distributed file that lacks it, and a remaining disk has
//!   stored that it has no vote any more.
//! - A file that an administrator has edited is agreed when a majority uses it. Only agreed files are handed to other
//!   nodes ([`crate::change::transfer`]).

use std::collections::{BTreeMap, BTreeSet};

use api::{Error, ErrorKind};
use protocol::{Instant, NodeId, RingId, crypto::Fingerprint, mutant};
use tracing::warn;

use super::message::{AdminMessage, CheckVerdict, MemberState};
use crate::node::{
    effect::Proposal,
    installed_file::{Agreement, InstalledFile},
    outbox::{Outbox, Requester},
    time_limits::ANSWER_MAX,
};

/// Why the outcome of a command is unknown.
pub(super) const UNCONFIRMED: &str = "not all nodes have confirmed the change";

/// The members' reports, and the commands that wait for them.
#[derive(Debug)]
pub(super) struct Settlement {
    me: NodeId,
    /// This node's present state.
    pub(super) own: MemberState,
    /// The state that this node has reported last.
    reported: MemberState,
    /// The last report of each member, this node included.
    pub(super) members: BTreeMap<NodeId, MemberState>,
    commands: Vec<(Unconfirmed, Instant)>,
}

/// A command of this node that some member has applied, or may have.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    pub(super) clients: Vec<Requester>,
    pub(super) goal: Goal,
    /// The ring that has checked it.
    pub(super) ring: RingId,
    /// The administrator has declared that the nodes outside of that ring are off.
    pub(super) force: bool,
    /// Quorum was forced for it.
    pub(super) has_forced: bool,
}

/// What a command installs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    File(Agreement),
    Key(Fingerprint),
}

/// The votes at this position in the total order.
pub(crate) struct VoteFacts<'a> {
    /// Whether the members have quorum. `None`: there is no quorum provider.
    pub(crate) quorate: Option<bool>,
    /// How often quorum has been forced.
    pub(crate) forced: u32,
    /// The number of the decided voter set; 0 without one.
    pub(crate) decided: u64,
    /// The same on this node's disk.
    pub(crate) stored: u64,
    /// There is no quorum, or absent nodes hold up the votes of the file.
    pub(crate) needs_force: bool,
    /// The nodes to which a voter set in force gives a seat.
    pub(crate) voters: &'a BTreeSet<NodeId>,
}

impl VoteFacts<'_> {
    pub(super) fn is_quorate(&self) -> bool {
        self.quorate != Some(false)
    }
}

impl Settlement {
    pub(super) fn new(me: NodeId, own: MemberState) -> Self {
        Self {
            me,
            reported: own.clone(),
            own,
            members: BTreeMap::new(),
            commands: Vec::new(),
        }
    }

    /// Forgets the reports of the last ring, and returns this node's report for the sync.
    pub(super) fn begin_sync(&mut self) -> &MemberState {
        self.members.clear();
        self.reported = self.own.clone();
        &self.reported
    }

    /// Reports this node's state if it has changed.
    pub(super) fn report(&mut self, out: &mut Outbox) {
        if self.reported != self.own {
            self.reported = self.own.clone();
            out.send(AdminMessage::State(self.own.clone()).send());
        }
    }

    /// Why a proposal of node `by` would destroy an earlier change that is still spreading.
    pub(super) fn objection(&self, by: NodeId, proposal: &Proposal) -> Option<CheckVerdict> {
        let sender = self.members.get(&by)?;
        let supersedes = |file: &InstalledFile| {
            let is_rival = file.version == sender.file.version && file.digest != sender.file.digest;
            is_rival
                && file
                    .agreement
                    .is_some_and(|agreement| sender.file.yields_to(file.version, agreement))
        };
        let line = match proposal {
            Proposal::Key(_) if self.members.values().any(|member| member.key != sender.key) => {
                "the members use different keys, because the last change of the key was interrupted: retry in a moment; \
                 if `corosyncctl key status` still shows that, run `corosyncctl reload`"
                    .to_owned()
            }
            Proposal::File(_) if supersedes(&self.own.file) => {
                format!("node {by} has not received the latest configuration yet: retry in a moment, or on this node")
            }
            _ => return None,
        };
        Some(CheckVerdict::Bad(vec![line]))
    }

    /// Lets a command wait for the reports.
    pub(super) fn expect(&mut self, now: Instant, command: Unconfirmed) {
        self.commands.push((command, now + ANSWER_MAX));
    }

    /// Answers the commands whose outcome the reports show. Returns whether quorum must be forced now.
    pub(super) fn confirm(
        &mut self,
        (ring, members): (RingId, &[NodeId]),
        votes: &VoteFacts<'_>,
        out: &mut Outbox,
    ) -> bool {
        let mut forces = false;
        for (mut command, until) in std::mem::take(&mut self.commands) {
            let removed = self.installed(command.goal, members);
            // A new key changes no votes, so absent voters are no reason to force.
            let needs_force = match command.goal {
                Goal::File(_) => votes.needs_force,
                Goal::Key(_) => !votes.is_quorate(),
            };
            // Force is a statement about the nodes that were absent from that ring, not from a later one.
            let may_force = command.force && command.ring == ring;
            if mutant!(SuccessUnconfirmed) {
                command.succeed(out);
                continue;
            } else if may_force && removed.is_some() && needs_force {
                forces |= !std::mem::replace(&mut command.has_forced, true);
            } else if !may_force && !votes.is_quorate() {
                command.give_up(out);
                continue;
            } else if removed
                .is_some_and(|removed| !removed.iter().any(|node| self.is_needed(*node, votes)))
            {
                command.succeed(out);
                continue;
            }
            self.commands.push((command, until));
        }
        forces
    }

    /// `Some` if all members have installed this, except those that the file removes. They are returned.
    fn installed(&self, goal: Goal, members: &[NodeId]) -> Option<Vec<NodeId>> {
        let has = |node: &NodeId| {
            self.members.get(node).filter(|member| match goal {
                Goal::Key(key) => member.stored_key == key,
                // A later command of the same ring was made from this file.
                Goal::File(wanted) => member.file.agreement.is_some_and(|agreement| {
                    agreement >= wanted
                        && Agreement {
                            round: wanted.round,
                            ..agreement
                        } == wanted
                }),
            })
        };
        let listed = &members.iter().find_map(has)?.file.nodes;
        let is_removed = |node: &NodeId| matches!(goal, Goal::File(_)) && !listed.contains(node);
        let lacking: Vec<NodeId> = members
            .iter()
            .filter(|node| has(node).is_none())
            .copied()
            .collect();
        lacking.iter().all(is_removed).then_some(lacking)
    }

    /// Whether the others may still need this node for quorum. They do after a restart, unless one has stored the decision.
    fn is_needed(&self, node: NodeId, votes: &VoteFacts<'_>) -> bool {
        let has_stored = |voter| {
            self.members
                .get(voter)
                .is_some_and(|it| it.stored_votes == votes.decided)
        };
        votes.voters.contains(&node) || votes.decided > 0 && !votes.voters.iter().any(has_stored)
    }

    /// Whether this node's removal can no longer be undone by a partition.
    pub(super) fn is_removed(&self, members: &[NodeId], votes: &VoteFacts<'_>) -> bool {
        let mut files = self
            .members
            .values()
            .filter_map(|member| member.file.distribution());
        let removes = |agreement| {
            self.installed(Goal::File(agreement), members)
                .is_some_and(|removed| removed.contains(&self.me))
        };
        let has_vote = self.is_needed(self.me, votes) && !mutant!(RetiresWithVote);
        votes.is_quorate() && !has_vote && files.any(removes)
    }

    /// The agreement that this node's file has gained, if it had none.
    pub(super) fn agreement(
        &self,
        (ring, members): (RingId, &[NodeId]),
        votes: &VoteFacts<'_>,
    ) -> Option<Agreement> {
        let own = &self.own.file;
        // Until this node's report is delivered, its former file would count for the present one.
        if own.agreement.is_some()
            || own.version == 0
            || self.members.get(&self.me) != Some(&self.own)
        {
            return None;
        }
        let same_text = || {
            self.members
                .values()
                .filter(|member| member.file.digest == own.digest)
        };
        let same_settings = self.members.values().filter(|member| {
            member.file.version == own.version && member.settings == self.own.settings
        });
        // With a quorum device or unequal votes, a quorate ring may have only half of the nodes, or fewer.
        let is_majority = |count: usize| {
            votes.is_quorate() && 2 * count > members.len().max(own.nodes.len())
                || votes.quorate == Some(true) && count == members.len()
        };
        same_text()
            .filter_map(|member| member.file.agreement)
            .max()
            .or_else(|| {
                is_majority(same_text().count())
                    .then(|| Agreement::new(self.forced(votes), ring, 0))
            })
            .or_else(|| {
                is_majority(same_settings.count()).then(|| Agreement {
                    forced: self.forced(votes),
                    ..Agreement::default()
                })
            })
    }

    /// [`Agreement::forced`] for a file that is agreed now. Without quorum, that is only possible by force.
    pub(super) fn forced(&self, votes: &VoteFacts<'_>) -> u32 {
        let files = self
            .members
            .values()
            .filter_map(|member| member.file.agreement);
        files
            .map(|agreement| agreement.forced)
            .fold(votes.forced, u32::max)
            .saturating_add((!votes.is_quorate()).into())
    }

    /// Answers the commands that have waited too long.
    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        for (command, _) in self.commands.extract_if(.., |(_, until)| *until <= now) {
            command.give_up(out);
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.commands.iter().map(|(_, until)| *until).min()
    }
}

impl Unconfirmed {
    fn succeed(self, out: &mut Outbox) {
        self.clients
            .into_iter()
            .for_each(|client| out.conclude(client, Ok(())));
    }

    fn give_up(self, out: &mut Outbox) {
        let what = match self.goal {
            Goal::File(_) => "configuration",
            Goal::Key(_) => "cluster key",
        };
        warn!(
            "not all nodes have confirmed the new {what}: when they are connected again, either all of them use it or none \
             does"
        );
        for client in self.clients {
            out.conclude(
                client,
                Err(Error::new(ErrorKind::OutcomeUnknown, UNCONFIRMED)),
            );
        }
    }
}
