//! When a view without quorum comes too late for diskless sbd.
//!
//! The others may evict this node as soon as its lease and the margin for their clocks are over. So
//! the deadline counts from the end of the lease, however late this node notices that.

use std::time::Duration;

use protocol::Instant;
use votes::lease::{QuorumLease, with_margin};

/// A minority's view may come this much later than the majority's. The
/// [fencer's delay](super::fencer_delay) makes up for that.
const VIEW_LAG_MAX: Duration = Duration::from_millis(1_500);

/// The deadline for the next view.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ViewDeadline {
    /// There is no lease that could expire.
    #[default]
    None,
    /// The lease is held. Unless it is renewed, a view is due at this time.
    Leased(Instant),
    /// The lease has expired without the token. The view is due at this time.
    Due(Instant),
    /// The next ring's votes were counted before this time. Its view now waits for a quorum device
    /// or for leases, as that of the other side would.
    Suspended(Instant),
}

impl ViewDeadline {
    /// `is_counted`: the votes of the installed ring have been counted.
    pub(super) fn follow(&mut self, now: Instant, lease: &QuorumLease, is_counted: bool) {
        let grace = with_margin(lease.length()) - lease.length() + VIEW_LAG_MAX;
        // Otherwise a verdict has ended the lease, or the arbiters' vote has run out.
        let awaits_ring = lease.awaits_token() || !is_counted;
        *self = match *self {
            // This node has quorum, so it was not evicted.
            _ if lease.is_held() => lease
                .poll_timeout()
                .map_or(Self::None, |end| Self::Leased(end + grace)),
            Self::Leased(due) if awaits_ring => Self::Due(due.min(now + grace)),
            Self::Leased(_) => Self::None,
            // A ring with enough votes has ended before it granted a lease.
            Self::None | Self::Suspended(_) if lease.awaits_token() => Self::Due(now + grace),
            Self::Due(due) if !awaits_ring && now < due => Self::Suspended(due),
            unchanged => unchanged,
        };
    }

    /// This daemon has not run for a while, in which the other side may have got its view.
    pub(super) fn resume(&mut self) {
        if let Self::Suspended(due) = *self {
            *self = Self::Due(due);
        }
    }

    pub(super) fn due(self) -> Option<Instant> {
        match self {
            // After a pause, sbd may ask before the lease is found to have expired.
            Self::Leased(due) | Self::Due(due) => Some(due),
            Self::None | Self::Suspended(_) => None,
        }
    }
}
