//! Which nodes are current with corosync-qdevice. Its server remembers nothing, so the nodes do.
//!
//! An application keeps a copy of its data on each node, and the copies that work together are a
//! *group*. Invariant: **a group with quorum has a node with the writes of all earlier groups.** A
//! majority always has one. For any other group, the device's vote counts only on a node that is
//! [trusted](GroupRecord::is_trusted).
//!
//! Each node stores the last group with quorum in which it had caught up. That record is *intact*
//! while all nodes of the group have it on their disks. A node becomes current only while its record
//! is intact, so by then every record that lacks it is replaced on some disk. Hence no group works
//! without the nodes of an intact record, and together they still have all writes after a power loss.
//!
//! Going on alone needs no write, so no failover waits for a disk.

use std::collections::{BTreeMap, BTreeSet};

use protocol::mutant;
use serde::{Deserialize, Serialize};

/// What a node stores.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub enum LastGroup {
    /// The rule is new on this node, as after a takeover or an upgrade. The node is believed, because
    /// it may be running alone.
    #[default]
    Unrecorded,
    /// The last group with quorum in which it had caught up. Never empty.
    Nodes(BTreeSet<u32>),
    /// Other nodes have worked since then, or the record is unreadable.
    Outdated,
}

/// What a node tells the members of its ring.
#[derive(Clone, Debug, Default, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct GroupReport {
    /// Its last group. Empty if it has none.
    pub nodes: BTreeSet<u32>,
    /// That group is on its disk, and no other write is under way.
    pub is_stored: bool,
    /// It is current, or its record is intact.
    pub has_writes: bool,
}

/// One node's part in the rule.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct GroupRecord {
    this: u32,
    last: LastGroup,
    /// It has caught up, and no group can have had quorum without it since.
    is_current: bool,
    /// The nodes in the group now.
    group: BTreeSet<u32>,
    /// The latest reports of the other members. `None`: an earlier release, which is believed.
    reports: BTreeMap<u32, Option<GroupReport>>,
}

impl GroupRecord {
    /// A node that starts with this record on its disk.
    pub const fn new(this: u32, last: LastGroup) -> Self {
        Self {
            this,
            last,
            is_current: false,
            group: BTreeSet::new(),
            reports: BTreeMap::new(),
        }
    }

    /// The cluster no longer has such a device. A record would be wrong when it gets the next one.
    pub fn forget(&mut self) {
        self.last = LastGroup::Unrecorded;
        self.is_current = false;
    }

    /// What the node has to store.
    pub const fn last(&self) -> &LastGroup {
        &self.last
    }

    /// Whether the node could go on alone.
    pub const fn is_current(&self) -> bool {
        self.is_current
    }

    /// Whether the device's vote counts on this node. Only some nodes of an intact record may have the
    /// latest writes, so all of them must be in the group.
    pub fn is_trusted(&self) -> bool {
        if mutant!(OutdatedNodeTakesVote) {
            return true;
        }
        if mutant!(RecordNeedsNoGroup) {
            return self.is_current || self.is_intact();
        }
        self.is_current || self.is_intact() && self.others().all(|node| self.group.contains(&node))
    }

    fn is_intact(&self) -> bool {
        let LastGroup::Nodes(nodes) = &self.last else {
            return self.last == LastGroup::Unrecorded;
        };
        let agrees = |report: &GroupReport| {
            if mutant!(UnstoredRecordCounts) {
                return report.nodes == *nodes;
            }
            report.is_stored && report.nodes == *nodes
        };
        self.others().all(|node| {
            let report = self.reports.get(&node);
            report.is_some_and(|it| it.as_ref().is_none_or(agrees))
        })
    }

    /// The nodes of the last group.
    pub fn nodes(&self) -> impl Iterator<Item = u32> {
        let nodes = match &self.last {
            LastGroup::Nodes(nodes) => Some(nodes),
            LastGroup::Unrecorded | LastGroup::Outdated => None,
        };
        nodes.into_iter().flatten().copied()
    }

    fn others(&self) -> impl Iterator<Item = u32> {
        self.nodes().filter(|node| *node != self.this)
    }

    /// What the members must know. `is_stored`: [`Self::last`] is on this node's disk.
    pub fn report(&self, is_stored: bool) -> GroupReport {
        GroupReport {
            nodes: self.nodes().collect(),
            is_stored,
            has_writes: self.is_current || self.is_intact(),
        }
    }

    /// A ring is installed, whose members report anew. `has_newcomer`: one of them was not in this
    /// node's last ring.
    pub fn begin_ring(&mut self, has_newcomer: bool, has_lease: bool) {
        self.reports.clear();
        if mutant!(MergeWithoutLeaseStaysCurrent) {
            return;
        }
        // The server may have dropped this node, and let the newcomer work, before corosync-qdevice has
        // noticed that. The merged ring then has quorum before the vote is withdrawn.
        self.is_current &= has_lease || !has_newcomer;
    }

    /// The halves have merged while both had their leases, and the other one keeps quorum. So its last
    /// writes count, although only it has them.
    pub fn yield_to_other_half(&mut self) {
        if mutant!(LosingHalfStaysCurrent) {
            return;
        }
        self.is_current = false;
    }

    /// Takes the report of another member.
    pub fn handle_report(&mut self, sender: u32, report: Option<GroupReport>) {
        let has_worked_apart = |it: &GroupReport| {
            it.has_writes && !it.nodes.is_empty() && !it.nodes.contains(&self.this)
        };
        let mut is_outdated = report.as_ref().is_some_and(has_worked_apart);
        if mutant!(ForcedGroupOutdatesNobody) {
            is_outdated = false;
        }
        // This node's own record shows that, too, unless it has none, or the sender was forced.
        if is_outdated {
            self.last = LastGroup::Outdated;
            self.is_current = false;
        }
        self.reports.insert(sender, report);
    }

    /// These nodes are in the group now.
    pub fn follow_group(&mut self, nodes: impl IntoIterator<Item = u32>) {
        self.group = nodes.into_iter().collect();
        if mutant!(AbsentCopyStaysCurrent) {
            return;
        }
        // The others may count their votes before this node does, so their quorum is not awaited.
        self.is_current &= self.group.is_empty() || self.group.contains(&self.this);
    }

    /// No other half has quorum while this node has its lease, or has kept the device's vote. The lease
    /// alone would not do: it may end just before the server has given up a dead node.
    pub fn follow_quorum(&mut self, has_lease: bool, vote: KeptVote) {
        if mutant!(CurrentWithoutVote) {
            return;
        }
        self.is_current &= has_lease || vote.is_kept();
    }

    /// This node has all writes of its group, and that group has quorum.
    pub fn note_caught_up(&mut self) {
        self.is_current |= self.is_intact();
        if !self.nodes().eq(self.group.iter().copied()) {
            self.last = LastGroup::Nodes(self.group.clone());
            self.is_current |= self.is_intact();
        }
    }
}

/// Whether corosync-qdevice has voted for this node without a gap. Its server gives the vote to the
/// other half only after it has refused it here, or has dropped the connection. corosync-qdevice
/// withdraws its vote in both cases.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum KeptVote {
    /// It has not.
    #[default]
    Lost,
    /// It votes again, but the lease has not been renewed since. The other half may have got the vote
    /// in the gap, and keeps it for a while if it does not notice a restart of the server.
    Regained,
    /// It has, also for the present ring.
    Cast,
    /// That ring has renewed the lease since, so no other half is about to get quorum.
    Confirmed,
    /// It had for the last ring, and has yet to vote for this one.
    Awaited,
}

impl KeptVote {
    /// Whether there has been no gap.
    pub fn is_kept(self) -> bool {
        matches!(self, Self::Cast | Self::Confirmed | Self::Awaited)
    }

    /// corosync-qdevice has voted for the present ring.
    pub fn note_vote(&mut self) {
        if mutant!(RegainedVoteIsKept) {
            *self = Self::Cast;
        }
        *self = match *self {
            Self::Lost | Self::Regained => Self::Regained,
            Self::Awaited | Self::Cast => Self::Cast,
            Self::Confirmed => Self::Confirmed,
        };
    }

    /// The present ring has quorum, and has renewed the lease after its vote.
    pub fn note_renewal(&mut self) {
        if matches!(self, Self::Regained | Self::Cast) {
            *self = Self::Confirmed;
        }
    }

    /// A ring is installed. corosync-qdevice drops the answers for earlier ones, so unless the last ring
    /// has had quorum with its vote, this node may never hear of a refusal. With `lms`, that can even
    /// follow a vote.
    pub fn begin_ring(&mut self) {
        if mutant!(UnansweredRingKeepsVote) {
            return;
        }
        *self = match self {
            Self::Confirmed => Self::Awaited,
            Self::Cast | Self::Awaited | Self::Regained | Self::Lost => Self::Lost,
        };
    }
}
