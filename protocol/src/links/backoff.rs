//! The back-off for a link that fails repeatedly: how long it must work before it is trusted again.

use std::time::Duration;

use crate::time::Instant;

/// A wait that doubles with each relapse. It is zero before the first failure.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    wait: Duration,
    /// Since when the link works; `None` after a failure.
    works_since: Option<Instant>,
}

impl Backoff {
    const FIRST: Duration = Duration::from_secs(2);
    const MAX: Duration = Duration::from_secs(300);
    /// A failure is no relapse if the link has worked for this many waits, and at least for a
    /// minute.
    const FORGIVEN_WAITS: u32 = 4;
    const FORGIVEN_MIN: Duration = Duration::from_secs(60);

    /// Records whether the link works. An outage is one failure, however often it is recorded.
    pub(super) fn record(&mut self, now: Instant, works: bool) {
        if works {
            self.works_since.get_or_insert(now);
        } else if self.works_since.is_some() {
            self.fail(now, Self::FIRST);
        }
    }

    /// Records a failure. `first` is the wait unless this is a relapse.
    pub(super) fn fail(&mut self, now: Instant, first: Duration) {
        let memory = (self.wait * Self::FORGIVEN_WAITS).max(Self::FORGIVEN_MIN);
        let is_relapse = self
            .works_since
            .take()
            .is_some_and(|since| now.since(since) < memory);
        self.wait = if is_relapse {
            (self.wait * 2).clamp(first, Self::MAX)
        } else {
            first
        };
    }

    pub(super) const fn wait(&self) -> Duration {
        self.wait
    }

    /// Whether the link has worked for the whole wait.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.works_since
            .is_some_and(|since| now.since(since) >= self.wait)
    }
}
