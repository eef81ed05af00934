//! Until when this node has had all changes of the cluster. An administrator needs that time to judge
//! what forced quorum would give up. Nothing here decides anything.
//!
//! The last time of quorum would not do. If beta was off for a week, and alpha fails just after beta
//! has rejoined, beta has had quorum a moment ago, but its pmxcfs may still lack that week.

use std::time::Duration;

use api::{NodeEvent, milliseconds};
use protocol::Instant;

/// What one run of the daemon knows of that time. Its events let the next run find it in the history.
#[derive(Debug, Default)]
pub(crate) struct UpToDate {
    unix_time: Duration,
    /// When the node was last up to date, in Unix time.
    last_ms: Option<u64>,
    /// Whether it is now.
    is_caught_up: bool,
    /// The same moment by the daemon's clock, if the last event is `CaughtUp`.
    reported: Option<Instant>,
}

/// Shorter gaps, as with each new ring, are no events.
const GAP_MIN: Duration = Duration::from_secs(5);

impl UpToDate {
    pub(crate) const fn set_unix_time(&mut self, unix_time: Duration) {
        self.unix_time = unix_time;
    }

    /// Takes the time that the history has for earlier runs, unless this run knows a later one.
    pub(crate) fn restore(&mut self, unix_ms: u64) {
        self.last_ms.get_or_insert(unix_ms);
    }

    /// Takes the present state of a node that has arbiters.
    pub(super) fn watch(&mut self, now: Instant, is_caught_up: bool) -> Option<NodeEvent> {
        self.is_caught_up = is_caught_up;
        if is_caught_up {
            self.last_ms = Some(milliseconds(self.unix_time));
            let was_reported = self.reported.replace(now).is_some();
            return (!was_reported).then_some(NodeEvent::CaughtUp);
        }
        self.reported.take_if(|last| now.since(*last) >= GAP_MIN)?;
        let since_ms = self.last_ms?;
        Some(NodeEvent::FellBehind { since_ms })
    }

    /// Whether the last event says that the node is up to date. It has to be watched until that ends,
    /// even if its arbiters are removed.
    pub(super) const fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    /// See [`api::Quorum::behind_since_ms`].
    pub(super) const fn behind_since_ms(&self) -> Option<u64> {
        if self.is_caught_up {
            None
        } else {
            self.last_ms
        }
    }
}
