//! What the members have on their disks, and what follows from that.
//!
//! Each member reports its [`MemberState`] in the sync and whenever it changes. A report is
//! replaced only by the next one of the same member.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::{Member, NodeId, RingId, crypto::Fingerprint, mutant};
use tracing::warn;

use super::{
    majority::is_majority,
    message::{ChangeMessage, MemberState},
    vote_facts::VoteFacts,
};
use crate::node::{
    effect::Proposal,
    installed_file::{Agreement, InstalledFile},
    outbox::{Action, Outbox},
    settings::{Digest, ExecutiveSettings},
};

/// The state of this node, and the reports of the members.
#[derive(Debug)]
pub(super) struct MemberReports {
    me: NodeId,
    own: MemberState,
    /// The last report that this node has sent.
    sent: MemberState,
    /// The members of the ring whose sync completed last.
    members: Vec<NodeId>,
    /// The last report of each member that the ring has delivered, this node's included.
    delivered: BTreeMap<NodeId, MemberState>,
    /// The key that each member uses, from its last report or from a round that was applied since.
    keys: BTreeMap<NodeId, Fingerprint>,
    /// The highest sequence in the agreements that the members have brought into this ring.
    seq_max: u64,
}

/// What a command installs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    File(Agreement),
    Key(Fingerprint),
}

impl MemberReports {
    pub(super) fn new(settings: &ExecutiveSettings) -> Self {
        let key = settings.links.cluster_key();
        let own = MemberState {
            settings: Digest::of(settings),
            key,
            stored_key: key,
            file: InstalledFile::default(),
            stored_votes: 0,
        };
        Self {
            me: settings.links.node,
            sent: own.clone(),
            own,
            members: Vec::new(),
            delivered: BTreeMap::new(),
            keys: BTreeMap::new(),
            seq_max: 0,
        }
    }

    pub(super) fn own(&self) -> &MemberState {
        &self.own
    }

    pub(super) fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Forgets the reports of the last ring, and returns this node's report for the sync.
    pub(super) fn begin_sync(&mut self) -> MemberState {
        self.delivered.clear();
        self.keys.clear();
        self.sent = self.own.clone();
        self.own.clone()
    }

    pub(super) fn on_report(&mut self, sender: NodeId, state: MemberState) {
        self.keys.insert(sender, state.key);
        self.delivered.insert(sender, state);
    }

    /// The sync of a ring is complete.
    pub(super) fn on_ring(&mut self, members: &[Member]) {
        self.members = members.iter().map(|member| member.node).collect();
        let agreements = self.files().filter_map(|file| file.agreement);
        self.seq_max = agreements.map(|it| it.seq).max().unwrap_or(0);
        // A node that was absent during a reload may join, but an administrator should correct it.
        for (&node, state) in &self.delivered {
            let sections = self.own.settings.differences(state.settings).join(", ");
            if !sections.is_empty() {
                warn!(
                    %node, sections,
                    "node runs with a different configuration: see `corosyncctl doctor`"
                );
            }
        }
    }

    /// This node uses these settings from now on.
    pub(super) fn on_settings(&mut self, settings: &ExecutiveSettings) {
        self.own.settings = Digest::of(settings);
        self.own.key = settings.links.cluster_key();
    }

    /// All members have applied a round.
    pub(super) fn on_applied(&mut self, settings: &ExecutiveSettings) {
        self.on_settings(settings);
        // A rotation that begins before all their reports arrive must not see different keys.
        self.keys.values_mut().for_each(|key| *key = self.own.key);
    }

    /// This file and the key in use are on this node's disk.
    pub(super) fn on_installed(&mut self, file: InstalledFile) {
        self.own.file = file;
        self.own.file.text = Bytes::new();
        self.own.stored_key = self.own.key;
    }

    /// Brings this node's state up to date, and reports it if it has changed.
    pub(super) fn advance(&mut self, ring: RingId, votes: &VoteFacts<'_>, out: &mut Outbox) {
        if let Some(agreement) = self.gained_agreement(ring, votes) {
            self.own.file.agreement = Some(agreement);
            out.push(Action::Agree(self.own.file.clone()));
        }
        self.own.stored_votes = votes.stored;
        if self.sent != self.own {
            self.sent = self.own.clone();
            out.send(ChangeMessage::State(self.own.clone()).send());
        }
    }

    /// An agreement of this ring, which outranks those of the files that it replaces.
    pub(super) fn agreement(&self, ring: RingId, round: u32, votes: &VoteFacts<'_>) -> Agreement {
        let mut agreement = Agreement::new(self.forced(votes), ring, round);
        // A ring's sequence can be lower than an earlier ring's if a node could not store that one.
        // The sum also keeps the order among several such rings.
        if agreement.seq <= self.seq_max {
            agreement.seq = agreement.seq.saturating_add(self.seq_max);
        }
        agreement
    }

    /// The agreement that this node's file gains now, if it was edited by hand and enough members
    /// have it. Only an agreed file is handed to other nodes, so an edit on one node cannot spread.
    fn gained_agreement(&self, ring: RingId, votes: &VoteFacts<'_>) -> Option<Agreement> {
        let own = &self.own.file;
        // Until this node's report is delivered, its former file would count for the present one.
        let is_delivered = self.delivered.get(&self.me) == Some(&self.own);
        // A file without `config_version` (0) is never handed on, so it needs no agreement.
        if own.agreement.is_some() || own.version == 0 || !is_delivered {
            return None;
        }
        // If a member has an agreement for this very text, adopt it, so that both files rank alike.
        let same_text = || self.files().filter(|file| file.digest == own.digest);
        if let Some(known) = same_text().filter_map(|file| file.agreement).max() {
            return Some(known);
        }
        let forced = self.forced(votes);
        if self.are_enough(same_text().count(), votes) {
            return Some(self.agreement(ring, 0, votes));
        }
        // The texts differ, but the version and the settings are the same. Such a file gets the
        // lowest rank among agreed files.
        let same_settings = self.delivered.values().filter(|member| {
            member.file.version == own.version && member.settings == self.own.settings
        });
        let lowest = Agreement {
            forced,
            ..Agreement::default()
        };
        self.are_enough(same_settings.count(), votes)
            .then_some(lowest)
    }

    /// Whether so many members with this node's file speak for the cluster.
    fn are_enough(&self, count: usize, votes: &VoteFacts<'_>) -> bool {
        // With a quorum device or unequal votes, a quorate ring may be no majority of the nodes.
        // Without a quorum provider (`None`), any partition would pass, so it needs the majority.
        if votes.quorate == Some(true) && count == self.members.len() {
            return true;
        }
        // The larger count, so that neither a small partition nor a short node list lowers the bar.
        let nodes = self.members.len().max(self.own.file.nodes.len());
        votes.is_quorate() && is_majority(count, nodes)
    }

    /// [`Agreement::forced`] for a file that is agreed now. A change without quorum is forced, and
    /// gets a higher number. Otherwise the file of an absent node could replace it later, because
    /// that node's last ring may have had a higher sequence number.
    pub(super) fn forced(&self, votes: &VoteFacts<'_>) -> u32 {
        self.files()
            .filter_map(|file| Some(file.agreement?.forced))
            .fold(votes.forced, u32::max)
            .saturating_add((!votes.is_quorate()).into())
    }

    /// The lowest `config_version` of the members' files.
    pub(super) fn lowest_version(&self) -> Option<u64> {
        self.files().map(|file| file.version).min()
    }

    /// Why a proposal of node `by` would destroy an earlier change that is still spreading.
    pub(super) fn objection(&self, by: NodeId, proposal: &Proposal) -> Option<String> {
        let base = &self.delivered.get(&by)?.file;
        let own = &self.own.file;
        // Two files have the same version, and ours outranks the one from which the proposal was
        // made.
        let is_rival = own.version == base.version && own.digest != base.digest;
        let outranks_base = is_rival
            && own
                .agreement
                .is_some_and(|it| base.yields_to(own.version, it));
        // Only the node that proposes knows whether its file has skipped versions.
        let overtakes_own = |file: &InstalledFile| {
            file.agreement
                .is_some_and(|it| own.is_overtaken_by(file.version, it))
        };
        let is_outdated = outranks_base || by == self.me && self.files().any(overtakes_own);
        match proposal {
            // Some members have yet to switch to the last key, which a new one would overwrite in
            // `authkey.new`.
            Proposal::Key(_) if self.keys.values().any(|key| *key != self.keys[&by]) => {
                Some(DIFFERENT_KEYS.to_owned())
            }
            // With its higher version, the proposal would undo the later change.
            Proposal::File(_) if is_outdated => Some(format!(
                "node {by} has not received the latest configuration yet: retry in a moment, \
                     or on another node"
            )),
            _ => None,
        }
    }

    /// `Some` if all members have installed this, except those that it removes. They are returned.
    pub(super) fn installed_except(&self, goal: Goal) -> Option<Vec<NodeId>> {
        let reached = |node: &NodeId| self.delivered.get(node).filter(|it| goal.is_reached(it));
        // Removed members never install the file. A later command may have added one again.
        let installed = Vec::from_iter(self.members.iter().filter_map(reached));
        let is_listed = |node| installed.iter().any(|it| it.file.nodes.contains(node));
        let has_list = matches!(goal, Goal::File(_)) && !installed.is_empty();
        let is_removed = |node| has_list && !is_listed(node);
        let mut lacking = self.members.clone();
        lacking.retain(|node| reached(node).is_none());
        lacking.iter().all(is_removed).then_some(lacking)
    }

    /// Whether the others may still need `node` for quorum. That is so while it is a voter, and
    /// until a remaining voter has stored the decision without it. After a power loss, they would
    /// otherwise come back with the old voter set, and wait for a node that has left for good.
    pub(super) fn is_needed(&self, node: NodeId, votes: &VoteFacts<'_>) -> bool {
        let mut voters = votes.voters.iter().filter_map(|it| self.delivered.get(it));
        let is_stored = votes.decided == 0 || voters.any(|it| it.stored_votes == votes.decided);
        votes.voters.contains(&node) || !is_stored
    }

    /// Whether this node's removal can no longer be undone by a partition: it has no vote, and all
    /// others have installed a distributed file that lacks it, and that outranks its own.
    pub(super) fn is_removed(&self, votes: &VoteFacts<'_>) -> bool {
        let mut has_vote = self.is_needed(self.me, votes);
        if mutant!(RetiresWithVote) {
            has_vote = false;
        }
        if has_vote || !votes.is_quorate() {
            return false;
        }
        // A member can bring a removal that is outdated: by a force, by a later command that has
        // added this node again, or by an edit. Config sync replaces no file without a version.
        let own = &self.own.file;
        let is_later = |file: &InstalledFile, agreement| {
            if mutant!(RetiresForAnyFile) {
                return true;
            }
            own.version == 0 || own.yields_to(file.version, agreement)
        };
        self.files()
            .filter_map(|file| file.distribution().filter(|it| is_later(file, *it)))
            .filter_map(|agreement| self.installed_except(Goal::File(agreement)))
            .any(|removed| removed.contains(&self.me))
    }

    fn files(&self) -> impl Iterator<Item = &InstalledFile> {
        self.delivered.values().map(|member| &member.file)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.keys.keys().eq(self.delivered.keys()));
        // With a text, it would never equal its delivered copy, and no edit would be agreed.
        assert!(self.own.file.text.is_empty(), "a report has no text");
    }
}

impl Goal {
    fn is_reached(self, member: &MemberState) -> bool {
        match self {
            Self::Key(key) => member.stored_key == key,
            // A later command of the same ring was made from the wanted file, and so contains it.
            Self::File(wanted) => member.file.agreement.is_some_and(|found| {
                let round = found.round.min(wanted.round);
                let skipped_from = wanted.skipped_from;
                Agreement {
                    round,
                    skipped_from,
                    ..found
                } == wanted
            }),
        }
    }
}

const DIFFERENT_KEYS: &str = "the members use different keys, because the last change of the key \
    was interrupted: see `corosyncctl key status`";
