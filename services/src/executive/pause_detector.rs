//! Detects that this node was not scheduled when it had work to do.

use std::time::Duration;

use protocol::Instant;

use crate::{event::DELAY_MIN, node::counters::ExecutiveStats};

/// Measures how late timeouts are handled. A delay of half the token timeout or more is a pause.
#[derive(Debug)]
pub(super) struct PauseDetector {
    /// The time of the last input.
    latest: Instant,
    /// How long the other members wait for the token.
    token_timeout: Duration,
    /// The counters of delays and pauses. All others are zero.
    stats: ExecutiveStats,
}

/// The consequence of a delay.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DelayKind {
    /// Less than half of the token timeout: harmless.
    Jitter,
    /// Up to the token timeout: the ring survives it.
    ShortPause,
    /// More than the token timeout: the others may have formed a ring without this node.
    LongPause,
}

impl PauseDetector {
    pub(super) fn new(now: Instant, token_timeout: Duration) -> Self {
        Self {
            latest: now,
            token_timeout,
            stats: ExecutiveStats::default(),
        }
    }

    pub(super) fn set_token_timeout(&mut self, token_timeout: Duration) {
        self.token_timeout = token_timeout;
    }

    /// Notes an input. Returns the time of the previous one, if that was long enough ago for a
    /// timeout to be late. This check avoids scanning all timers for every batch of datagrams.
    pub(super) fn on_input(&mut self, now: Instant) -> Option<Instant> {
        let before = std::mem::replace(&mut self.latest, now);
        // With a very short token timeout, a pause can be shorter than `DELAY_MIN`.
        (now.since(before) >= DELAY_MIN.min(self.token_timeout / 2)).then_some(before)
    }

    /// Counts a timeout that is `late`.
    pub(super) fn record(&mut self, now: Instant, late: Duration) -> DelayKind {
        if late >= DELAY_MIN {
            self.stats.late += late;
        }
        if late < self.token_timeout / 2 {
            return DelayKind::Jitter;
        }
        self.stats.pauses = self.stats.pauses.wrapping_add(1);
        self.stats.last_pause = Some((now, late));
        if late > self.token_timeout {
            DelayKind::LongPause
        } else {
            DelayKind::ShortPause
        }
    }

    pub(super) const fn stats(&self) -> ExecutiveStats {
        self.stats
    }
}
