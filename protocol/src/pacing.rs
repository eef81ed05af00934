//! How much slower a large cluster repeats what each node sends to all others.
//!
//! A repetition helps against a lost packet, and harms if the answer is only late. In a small
//! cluster it costs so little that it can be quick. In a large one it is thousands of packets, which
//! make the answers later still. `docs/decisions/0026-large-clusters.md` has the rules.

use std::time::Duration;

use crate::mutant;

/// Times that are added to the configured ones. All are multiples of one unit, which grows with the
/// number of nodes, and is zero up to [`SMALL_CLUSTER_MAX`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacing {
    unit: Duration,
}

impl Pacing {
    pub(crate) fn new(peers: usize) -> Self {
        let mut extra_nodes = (peers + 1).saturating_sub(SMALL_CLUSTER_MAX);
        if mutant!(PacingIgnored) {
            extra_nodes = 0;
        }
        Self {
            unit: PEER_SPACING * u32::try_from(extra_nodes).unwrap_or(u32::MAX),
        }
    }

    pub(crate) fn is_large(self) -> bool {
        !self.unit.is_zero()
    }

    /// How much later than planned a node may act, so that it does similar work together.
    pub(crate) fn slack(self) -> Duration {
        self.unit / 8
    }

    /// Between two frames to all peers that have news.
    pub(crate) fn news(self) -> Duration {
        self.unit
    }

    /// Between two repetitions that a failover waits for.
    pub(crate) fn urgent(self) -> Duration {
        self.unit * 2
    }

    /// Between two repetitions of any other kind.
    pub(crate) fn routine(self) -> Duration {
        self.unit * 4
    }

    /// How long a rotation may take in which every member sends to all others, as after each
    /// membership change. Asking all members whether they are alive would only prolong it. Three
    /// quarters of `timeout` are left for that.
    pub(crate) fn busy_rotation(self, timeout: Duration) -> Duration {
        self.routine().min(timeout / 4)
    }

    /// A node expects no more links to come up when none has for this long.
    pub(crate) fn quiet(self) -> Duration {
        self.unit * 6
    }

    /// How long a frame may wait at a slow node, behind those of all its other peers.
    pub(crate) fn backlog(self) -> Duration {
        self.unit * 8
    }

    /// How long a slow node that starts may be busy with its handshakes.
    pub(crate) fn handshakes(self) -> Duration {
        self.unit * 32
    }

    /// Between two frames without news, after so many of them. It doubles up to a limit, as in
    /// Trickle (RFC 6206).
    pub(crate) fn backoff(self, repeats: u32) -> Duration {
        let factor = 2_u32.saturating_pow(repeats);
        self.urgent().saturating_mul(factor).min(self.backlog())
    }
}

/// Up to this number of nodes, all intervals are as configured.
pub(crate) const SMALL_CLUSTER_MAX: usize = 16;

/// What each peer adds to the time between two frames to all. So a node repeats at most about 200
/// frames of a kind in a second.
pub(crate) const PEER_SPACING: Duration = Duration::from_millis(5);
