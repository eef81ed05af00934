//! What an arbiter remembers of a cluster: the nodes that are current.
//!
//! Two requests change the record:
//!
//! - **Narrow.** Nodes that want to work without the others take those out of it. That needs one of
//!   themselves in it, and counts only when it is on the disk.
//! - **Add.** A node that has caught up with a working partition puts itself in. That needs the
//!   present [`Epoch`], so a delayed request cannot undo a narrowing.
//!
//! An empty record, such as a lost one, admits no side. Only nodes that have quorum can fill it.

use std::time::Duration;

use super::{LEASE, Side};
use crate::{Instant, NodeId, mutant};

/// The current nodes of one cluster, and how far they are stored. The caller does the writing.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Record {
    current: Side,
    epoch: Epoch,
    /// Whether the disk has `current`, and no write with other nodes can still arrive there.
    is_stored: bool,
    /// The nodes in the write that is under way.
    writing: Option<Side>,
    /// When the next write is due, or the one under way was.
    due: Instant,
    has_failed: bool,
}

/// Changes with each narrowing, and with each start of the arbiter.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Epoch(pub u64);

/// What a claim asks of the record. The default is nothing.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RecordRequest {
    /// Add the claimant: it has caught up with a partition that still worked in this epoch.
    pub caught_up: Option<Epoch>,
    /// Narrow the record to these nodes, if there are any.
    pub workers: Side,
}

/// What an answer says of the record.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RecordState {
    /// The current nodes: those of the claim's side, and up to [`Record::OTHERS_MAX`] others.
    pub current: Side,
    /// For a request to be added.
    pub epoch: Epoch,
    /// The record was narrowed as the claim has asked, and is on the disk.
    pub is_narrowed: bool,
    /// The last write has failed, or is overdue.
    pub cannot_store: bool,
}

/// A stored record is due again this often, so that a bad disk shows before a failover. The caller
/// may report what it knows of the file and the disk then, instead of writing.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// How soon a failed write is repeated.
const RETRY_PERIOD: Duration = Duration::from_secs(1);

/// Twice the largest cluster. This bounds the memory and the file.
const CURRENT_MAX: usize = 256;

impl Record {
    /// An answer has room for this many nodes that its claim does not name.
    pub const OTHERS_MAX: usize = 4;

    /// The record that was read from the disk, or an empty one. `epoch` must be random.
    pub fn new(current: Side, epoch: Epoch, now: Instant) -> Self {
        Self {
            // Writing an empty record would only hide a damaged file.
            due: if current.is_empty() {
                Instant::NEVER
            } else {
                now
            },
            current,
            epoch,
            // The last process may have ended between a write and its sync.
            is_stored: false,
            writing: None,
            has_failed: false,
        }
    }

    /// The current nodes.
    pub fn current(&self) -> &Side {
        &self.current
    }

    /// Whether this side has a current node.
    pub fn admits(&self, side: &Side) -> bool {
        !self.current.is_disjoint(side)
    }

    /// Adds a node that has caught up in this epoch, unless that is over.
    pub fn add(&mut self, now: Instant, node: NodeId, mut epoch: Epoch) {
        if mutant!(OldCatchUpCounts) {
            epoch = self.epoch;
        }
        if epoch == self.epoch && self.current.len() < CURRENT_MAX && self.current.insert(node) {
            self.on_change(now);
        }
    }

    /// Takes all but the `workers` out. Returns whether one of them is current: otherwise nothing
    /// changes.
    pub fn narrow(&mut self, now: Instant, workers: &Side) -> bool {
        if !self.admits(workers) {
            return false;
        }
        // Even if no node is taken out, a request to add one may be on its way.
        self.epoch.0 = self.epoch.0.wrapping_add(1);
        if mutant!(AbsentNodesStayCurrent) {
            return true;
        }
        if !self.current.is_subset(workers) {
            self.current.retain(|node| workers.contains(node));
            self.on_change(now);
        }
        true
    }

    fn on_change(&mut self, now: Instant) {
        self.is_stored = false;
        self.due = self.due.min(now);
    }

    /// Whether a narrowing would survive a power loss.
    pub fn is_stored(&self) -> bool {
        if mutant!(HalfWorksBeforeStored) {
            return true;
        }
        self.is_stored
    }

    /// The state for the answer to a claim for this `side`. `has_narrowed`: that claim has.
    pub fn state(&self, now: Instant, side: &Side, has_narrowed: bool) -> RecordState {
        let others = self.current.difference(side).take(Self::OTHERS_MAX);
        let current = self.current.intersection(side).chain(others);
        RecordState {
            current: current.copied().collect(),
            epoch: self.epoch,
            is_narrowed: has_narrowed && self.is_stored(),
            // A half gives up on this, so a disk that is only slow gets some time.
            cannot_store: self.has_failed || now.since(self.due) > LEASE,
        }
    }

    /// When [`begin_write`](Self::begin_write) is due. `None` during a write.
    pub fn write_due(&self) -> Option<Instant> {
        (self.writing.is_none() && self.due != Instant::NEVER).then_some(self.due)
    }

    /// The nodes that the caller must write and sync, before it calls [`end_write`](Self::end_write).
    pub fn begin_write(&mut self) -> Side {
        self.writing.insert(self.current.clone()).clone()
    }

    /// The write has ended.
    pub fn end_write(&mut self, now: Instant, has_succeeded: bool) {
        let Some(written) = self.writing.take() else {
            return;
        };
        self.has_failed = !has_succeeded;
        self.due = if !has_succeeded {
            now + RETRY_PERIOD
        } else if written == self.current {
            self.is_stored = true;
            now + CHECK_PERIOD
        } else {
            now
        };
    }
}
