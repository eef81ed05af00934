//! Which nodes are *current*: those that certainly have all of the cluster's writes.
//!
//! A quorum device lets either half of a cluster work. If the halves did so in turn, only the writes of
//! one would survive. So **a half works only if it has a current node**. A record tells which these
//! are, and its [`Keeper`] is the arbiters or, with corosync-qdevice, the nodes. Either way, a node has
//! these states (`docs/internals/current-nodes.md`):
//!
//! ```text
//!              catches up in a group with quorum              the record is stored
//!   outdated ------------------------------------> caught up ----------------------> current
//!      ^                                                                                |
//!      +------------------------- others may have worked without it -------------------+
//! ```
//!
//! [`Current`] is the only place where an application and the quorum service meet for this. The
//! application says who is in its group, and asks whether that may work. The quorum service stores the
//! record, asks the arbiters, and withholds the vote of corosync-qdevice.

mod halves;
mod terms;

use protocol::NodeId;
use votes::{GroupRecord, GroupReport, KeptVote, LastGroup};

pub(crate) use self::{halves::Halves, terms::Terms};

/// One node's part in that rule.
#[derive(Debug)]
pub(crate) struct Current {
    this: NodeId,
    keeper: Keeper,
    /// What the application asks of the arbiters.
    pub(crate) halves: Halves,
    /// What the nodes record. It has an effect only with [`Keeper::Nodes`].
    record: GroupRecord,
    /// What the members have been told since the sync of this ring.
    reported: Option<GroupReport>,
}

/// Who keeps the record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Keeper {
    /// The cluster has no halves, or no application that needs the rule.
    Nobody,
    Arbiters,
    Nodes,
}

/// What the rule needs to know of the quorum service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumSupport<'a> {
    /// Who would keep the record of an application.
    pub(crate) keeper: Keeper,
    pub(crate) has_lease: bool,
    /// Clients have the view of the installed ring.
    pub(crate) is_announced: bool,
    pub(crate) vote: KeptVote,
    /// The record on this node's disk. `None` while another one is being written.
    pub(crate) stored: Option<&'a LastGroup>,
}

impl Current {
    pub(crate) fn new(this: NodeId) -> Self {
        Self {
            this,
            keeper: Keeper::Nobody,
            halves: Halves::default(),
            record: GroupRecord::new(this.get(), LastGroup::Unrecorded),
            reported: None,
        }
    }

    /// Takes what the last incarnation has stored.
    pub(crate) fn restore(&mut self, last: LastGroup) {
        self.record = GroupRecord::new(self.this.get(), last);
    }

    pub(crate) fn keeper(&self) -> Keeper {
        self.keeper
    }

    /// Whether the vote of corosync-qdevice must not count on this node.
    pub(crate) fn withholds_vote(&self) -> bool {
        self.keeper == Keeper::Nodes && !self.record.is_trusted()
    }

    /// What this node has to store.
    pub(crate) fn last_group(&self) -> &LastGroup {
        self.record.last()
    }

    /// The record for the admin API, if the nodes keep one.
    pub(crate) fn describe(&self, support: QuorumSupport<'_>) -> Option<api::LastGroup> {
        self.report(support).map(|report| api::LastGroup {
            nodes: report.nodes.into_iter().collect(),
            is_stored: report.is_stored,
            is_current: self.record.is_current(),
        })
    }

    /// The same for the members.
    pub(crate) fn report(&self, support: QuorumSupport<'_>) -> Option<GroupReport> {
        let is_stored = || support.stored == Some(self.record.last());
        (self.keeper == Keeper::Nodes).then(|| self.record.report(is_stored()))
    }

    /// A ring is installed: see [`GroupRecord::begin_ring`].
    pub(crate) fn begin_sync(&mut self, has_newcomer: bool, support: QuorumSupport<'_>) {
        self.record.begin_ring(has_newcomer, support.has_lease);
        // A report that is still queued will arrive after the sync, so the latest has to follow it.
        self.reported = None;
    }

    /// See [`GroupRecord::yield_to_other_half`].
    pub(crate) fn yield_to_other_half(&mut self) {
        self.record.yield_to_other_half();
    }

    pub(crate) fn handle_report(&mut self, sender: NodeId, report: Option<GroupReport>) {
        if sender != self.this {
            self.record.handle_report(sender.get(), report);
        }
    }

    /// These nodes are in the application's group now.
    pub(crate) fn follow_group(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.record.follow_group(nodes.map(NodeId::get));
    }

    /// Takes the state of quorum. `has_copy`: the application is installed on this node.
    pub(crate) fn follow_quorum(&mut self, support: QuorumSupport<'_>, has_copy: bool) {
        self.keeper = match support.keeper {
            Keeper::Nodes if !has_copy => Keeper::Nobody,
            keeper => keeper,
        };
        if support.keeper == Keeper::Nodes {
            self.record.follow_quorum(support.has_lease, support.vote);
        } else {
            self.record.forget();
        }
    }

    /// Takes whether the local copy has all writes of a group with quorum. Returns whether the members
    /// need a new [`report`](Self::report).
    pub(crate) fn follow_copy(&mut self, is_caught_up: bool, support: QuorumSupport<'_>) -> bool {
        if self.keeper != Keeper::Nodes || !support.is_announced {
            return false;
        }
        if is_caught_up && support.has_lease {
            self.record.note_caught_up();
        }
        let report = self.report(support);
        std::mem::replace(&mut self.reported, report) != self.reported
    }
}
