//! The nodes whose pmxcfs has just left the group, and will probably be back.
//!
//! pmxcfs does not read its last events before it exits. If it restarts on all nodes at once, gamma
//! may have acknowledged a write that alpha and beta have not stored. They must not go on without
//! gamma only because they are back first. So a group that has lost quorum waits for its leavers.
//!
//! All members must end that wait at the same position in the total order. So only the daemon of a
//! leaver has a timer, and it sends a message when it gives up. The members of a new ring need not
//! have seen the same leavers, so each reports only itself in the sync.

use std::{collections::BTreeSet, time::Duration};

use protocol::{Instant, mutant};
use serde::{Deserialize, Serialize};

/// The leavers in the present ring.
#[derive(Debug, Default)]
pub(super) struct Leavers {
    nodes: BTreeSet<u32>,
    /// The nodes that have stayed in the group since it last had quorum, or since the sync. Others
    /// have acknowledged nothing meanwhile, and two that crash in turn would be awaited forever.
    writers: BTreeSet<u32>,
    /// Whether the group had enough votes at the last count, on any member.
    had_votes: bool,
    /// `None` unless this node is a leaver.
    gives_up_at: Option<Instant>,
}

/// What a member says in a sync.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct LeaverReport {
    /// Whether it is a leaver, if its pmxcfs is not in the group.
    pub(super) is_writer: bool,
    pub(super) had_votes: bool,
}

impl Leavers {
    /// The pmxcfs of this node may have acknowledged the last write.
    pub(super) fn add_writer(&mut self, node: u32) {
        self.writers.insert(node);
    }

    /// Forgets all but `this` node, whose timer keeps running.
    pub(super) fn begin_sync(&mut self, this: u32, group: &[u32], had_votes: bool) -> LeaverReport {
        self.writers.extend(group);
        self.writers.retain(|node| *node == this);
        self.nodes.retain(|node| *node == this);
        self.had_votes = false;
        LeaverReport {
            is_writer: self.writers.contains(&this) || self.nodes.contains(&this),
            had_votes,
        }
    }

    pub(super) fn handle_report(&mut self, sender: u32, report: LeaverReport) {
        if report.is_writer {
            self.add_writer(sender);
        }
        self.had_votes |= report.had_votes;
    }

    /// These nodes are in the group now. Missing writers become leavers until they are back.
    pub(super) fn follow(&mut self, group: &[u32]) {
        if mutant!(LeaversNotAwaited) {
            return;
        }
        self.nodes.extend(&self.writers);
        self.nodes.retain(|node| !group.contains(node));
        self.writers.retain(|node| group.contains(node));
    }

    /// The votes of this group have been counted.
    pub(super) fn handle_count(&mut self, group: &[u32], has_votes: bool) {
        self.had_votes = has_votes;
        if has_votes {
            self.writers.extend(group);
        }
    }

    /// Leavers only delay the return of quorum. A group that still has it goes on without them.
    pub(super) fn are_awaited(&self) -> bool {
        !self.had_votes && !self.nodes.is_empty()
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
