//! Repeats a reload that libcfg has acknowledged while the members' files still differed.
//!
//! Configuration management reloads some nodes and restarts others, and Proxmox' pmxcfs reloads
//! only once, even if a member lags. Neither asks again, so the nodes that have the new file do.
//!
//! A retry applies only the file that this node had at the reload, and ends when that is replaced.
//! It is no [request](super::request): it holds up no command, and may be lost. A reload that has
//! returned an error is never repeated, because a refusal must change nothing.

use std::time::Duration;

use protocol::{Instant, RingSeq};
use tracing::info;

use super::{message::ChangeMessage, vote_facts::VoteFacts};
use crate::node::{
    settings::{Digest, ExecutiveSettings},
    time_limits::for_members,
};

/// Which members have the file with this `config_version`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Rollout {
    /// Some have a lower version.
    Partial(u64),
    /// All that it lists.
    Complete(u64),
}

/// A reload that this node repeats.
#[derive(Debug)]
pub(super) struct ReloadRetry {
    /// The `config_version` and the cluster-wide settings of the file to apply.
    version: u64,
    settings: Digest,
    members: usize,
    next: Instant,
    /// Attempts are rare after this time.
    quick_until: Instant,
    /// An administrator's reload ends a temporary force of quorum. If that reload applied nothing,
    /// the round that completes it does so instead.
    ends_force: bool,
    /// The number of the decided voter set at the time of the reload.
    voter_set: Option<u64>,
}

impl ReloadRetry {
    pub(super) fn new(
        now: Instant,
        file: &ExecutiveSettings,
        members: usize,
        ends_force: bool,
    ) -> Self {
        info!("reload: retrying in the background until all members have this node's file");
        Self {
            version: file.config_version,
            settings: Digest::of(file),
            members,
            next: now + for_members(INTERVAL, members),
            quick_until: now + for_members(QUICK_MAX, members),
            ends_force,
            voter_set: None,
        }
    }

    /// Whether this is the file that the reload has found.
    pub(super) fn is_for(&self, file: &ExecutiveSettings) -> bool {
        self.version == file.config_version && self.settings == Digest::of(file)
    }

    /// A member that lacked the file may have left, or restarted with it.
    pub(super) fn on_ring(&mut self, now: Instant, members: usize) {
        self.members = members;
        self.next = now;
        self.quick_until = now + for_members(QUICK_MAX, members);
    }

    /// An administrator who forces quorum after the reload does not expect that reload to undo it.
    pub(super) fn on_votes(&mut self, votes: &VoteFacts<'_>) {
        self.ends_force &= *self.voter_set.get_or_insert(votes.decided) == votes.decided;
    }

    /// Whether the round that applies the file counts as the administrator's reload.
    pub(super) fn ends_force(&self) -> bool {
        self.ends_force
    }

    /// Starts the wait for the next attempt. Every round does so, because otherwise each waiting
    /// node would have the files of all members read at its own times.
    pub(super) fn wait(&mut self, now: Instant) {
        let interval = if now < self.quick_until {
            INTERVAL
        } else {
            INTERVAL_LONG
        };
        self.next = now + for_members(interval, self.members);
    }

    /// The message for the attempt that is due.
    pub(super) fn next_attempt(&mut self, now: Instant, ring: RingSeq) -> ChangeMessage {
        self.wait(now);
        ChangeMessage::Retry {
            version: self.version,
            ring,
        }
    }

    pub(super) fn due_at(&self) -> Instant {
        self.next
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_LONG: Duration = Duration::from_secs(30);

/// Proxmox' watchdog resets a node whose pmxcfs hangs for longer.
const QUICK_MAX: Duration = Duration::from_secs(60);
