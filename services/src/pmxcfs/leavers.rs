//! The nodes whose pmxcfs has just left the group, and will probably be back.
//!
//! pmxcfs does not read its last events before it exits. If it restarts on all nodes at once, gamma
//! may have acknowledged a write that alpha and beta have not stored. They must not go on without
//! gamma only because they are back first. So a group that has lost quorum waits for its leavers.
//!
//! All members must end that wait at the same position in the total order. So only the daemon of a
//! leaver has a timer, and it sends a message when it gives up.

use std::{collections::BTreeSet, time::Duration};

use protocol::{Instant, mutant};

/// The leavers of the present ring. Each sync starts with none, because the members of a new ring
/// need not have seen the same ones.
#[derive(Debug, Default)]
pub(super) struct Leavers {
    nodes: BTreeSet<u32>,
    /// The nodes that have stayed in the group since it last had quorum, or since the sync. Others
    /// have acknowledged nothing meanwhile, and two that crash in turn would be awaited forever.
    writers: Option<Vec<u32>>,
    /// `None` unless this node is a leaver.
    gives_up_at: Option<Instant>,
}

impl Leavers {
    /// These nodes are in the group now. Missing writers become leavers until they are back.
    pub(super) fn follow(&mut self, group: &[u32]) {
        if mutant!(LeaversNotAwaited) {
            return;
        }
        let writers = self.writers.get_or_insert_with(|| group.to_vec());
        self.nodes.extend(&*writers);
        self.nodes.retain(|node| !group.contains(node));
        writers.retain(|node| group.contains(node));
    }

    /// This group can write.
    pub(super) fn handle_quorum(&mut self, group: &[u32]) {
        self.writers = Some(group.to_vec());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The daemon of this node no longer expects its pmxcfs back.
    pub(super) fn handle_given_up(&mut self, node: u32) {
        self.nodes.remove(&node);
    }

    /// Whether `this` node has to tell the others now that it gives up.
    pub(super) fn poll_give_up(&mut self, now: Instant, this: u32) -> bool {
        if !self.nodes.contains(&this) {
            self.gives_up_at = None;
            return false;
        }
        let is_due = self.gives_up_at.take_if(|at| *at <= now).is_some();
        self.gives_up_at.get_or_insert(now + RETURN_MAX);
        is_due
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.gives_up_at
    }
}

/// A pmxcfs that has left for lack of quorum can need two attempts to join, each after 6 s.
const RETURN_MAX: Duration = Duration::from_secs(15);
