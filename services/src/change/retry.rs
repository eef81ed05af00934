//! Repeats a reload of libcfg while the file is still on its way to some members.
//!
//! Proxmox' pmxcfs copies the file on each node, but only the node that has written it reloads:
//! once, a second later, and whatever the result. A member that lags has a lower `config_version`.
//!
//! A retry is no [request](super::request): it holds up no command, and may be lost. A reload that
//! has returned an error is never repeated, because a refusal must change nothing.

use std::time::Duration;

use protocol::{Instant, RingSeq};
use tracing::{info, warn};

use super::{message::ChangeMessage, vote_facts::VoteFacts};
use crate::node::time_limits::for_members;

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
    version: u64,
    interval: Duration,
    next: Instant,
    until: Instant,
    /// An administrator's reload ends a temporary force of quorum. If that reload applied nothing,
    /// the round that completes it does so instead.
    ends_force: bool,
    /// The number of the decided voter set at the time of the reload.
    voter_set: Option<u64>,
}

impl ReloadRetry {
    pub(super) fn new(now: Instant, version: u64, members: usize, ends_force: bool) -> Self {
        let limit = for_members(RETRY_MAX, members);
        let interval = for_members(INTERVAL, members);
        info!(
            version,
            seconds = limit.as_secs(),
            "reload: some nodes have a lower config_version: retrying in the background"
        );
        Self {
            version,
            interval,
            next: now + interval,
            until: now + limit,
            ends_force,
            voter_set: None,
        }
    }

    /// An administrator who forces quorum after the reload does not expect that reload to undo it.
    pub(super) fn on_votes(&mut self, votes: &VoteFacts<'_>) {
        self.ends_force &= *self.voter_set.get_or_insert(votes.decided) == votes.decided;
    }

    /// Whether a round with this result leaves something to wait for.
    pub(super) fn continues_after(&self, rollout: Option<Rollout>) -> bool {
        rollout == Some(Rollout::Partial(self.version))
    }

    /// Whether an accepted round with this result counts as the administrator's reload.
    pub(super) fn ends_force_after(&self, rollout: Option<Rollout>) -> bool {
        self.ends_force && rollout == Some(Rollout::Complete(self.version))
    }

    /// The message for the attempt that is due. `None`: the time is over.
    pub(super) fn next_attempt(&mut self, now: Instant, ring: RingSeq) -> Option<ChangeMessage> {
        if now > self.until {
            warn!(
                version = self.version,
                "reload: some nodes still have a lower config_version: see `corosyncctl doctor`"
            );
            return None;
        }
        self.next = now + self.interval;
        Some(ChangeMessage::Retry {
            version: self.version,
            ring,
        })
    }

    pub(super) fn due_at(&self) -> Instant {
        self.next
    }
}

const INTERVAL: Duration = Duration::from_secs(2);

/// Proxmox' watchdog resets a node whose pmxcfs hangs for longer.
const RETRY_MAX: Duration = Duration::from_secs(60);
