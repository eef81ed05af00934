//! Rate limits for what other nodes or clients can cause: log lines, and CPU time ([`Share`]).
//!
//! At most one line a second is written for each kind, with the number of suppressed ones. If the
//! cause persists, the interval grows to about a minute: a node with a wrong key, for example,
//! causes the same line endlessly. A cause that pauses in order to start afresh gains only a
//! limited number of lines.

#![forbid(unsafe_code)]

mod share;

use std::time::Duration;

pub use share::Share;

/// A clock's reading. The pure crates have a clock of their own.
pub trait Reading: Copy {
    /// The time from `earlier` to this reading; zero if `earlier` is later.
    fn since(self, earlier: Self) -> Duration;
}

impl Reading for std::time::Instant {
    fn since(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

/// Decides which log lines are written, for each kind `K` on its own.
#[derive(Debug)]
pub struct Throttle<T, K = ()> {
    /// One entry for each value of `K` so far; `K` has few values.
    kinds: Vec<Kind<T, K>>,
}

#[derive(Debug)]
struct Kind<T, K> {
    kind: K,
    last: T,
    interval: Duration,
    suppressed: u64,
    /// Each line adds [`INTERVAL_MAX`], and time takes it away.
    debt: Duration,
}

/// The shortest time between two lines of one kind.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest time between two lines of one kind.
const INTERVAL_MAX: Duration = Duration::from_secs(64);

/// How many lines of one kind can follow each other at shorter intervals than the longest.
const BURST: u32 = 32;

impl<T, K> Default for Throttle<T, K> {
    fn default() -> Self {
        Self { kinds: Vec::new() }
    }
}

impl<T: Reading, K: PartialEq> Throttle<T, K> {
    /// An event of this kind has happened. `Some`: log it, with this number of events that were
    /// suppressed before it.
    pub fn admit(&mut self, now: T, kind: K) -> Option<u64> {
        let Some(known) = self.kinds.iter_mut().find(|known| known.kind == kind) else {
            self.kinds.push(Kind {
                kind,
                last: now,
                interval: INTERVAL_MIN,
                suppressed: 0,
                debt: INTERVAL_MAX,
            });
            return Some(0);
        };
        let quiet = now.since(known.last);
        let debt = known.debt.saturating_sub(quiet);
        if quiet < known.interval || debt >= INTERVAL_MAX * BURST {
            known.suppressed = known.suppressed.saturating_add(1);
            return None;
        }
        // If no event was suppressed in the last interval, the earlier cause had ended, and this
        // one is new.
        let goes_on = known.suppressed > 0 && quiet < 2 * known.interval;
        known.interval = if goes_on {
            (2 * known.interval).min(INTERVAL_MAX)
        } else {
            INTERVAL_MIN
        };
        known.last = now;
        known.debt = debt + INTERVAL_MAX;
        Some(std::mem::take(&mut known.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct At(pub(crate) u64);

    impl Reading for At {
        fn since(self, earlier: Self) -> Duration {
            Duration::from_millis(self.0.saturating_sub(earlier.0))
        }
    }

    #[test]
    fn one_line_a_second_of_each_kind_reports_the_suppressed_ones() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.admit(At(0), 'a'), Some(0));
        assert_eq!(throttle.admit(At(1), 'a'), None);
        assert_eq!(throttle.admit(At(2), 'b'), Some(0));
        assert_eq!(throttle.admit(At(999), 'a'), None);
        assert_eq!(throttle.admit(At(1_000), 'a'), Some(2));
        assert_eq!(throttle.admit(At(5_000), 'a'), Some(0));
    }

    #[test]
    fn events_that_go_on_are_logged_less_often_and_all_are_counted() {
        let mut throttle = Throttle::default();
        let lines: Vec<(u64, u64)> = (0..300_000)
            .filter_map(|ms| Some((ms / 1_000, throttle.admit(At(ms), ())? + 1)))
            .collect();
        let seconds: Vec<u64> = lines.iter().map(|line| line.0).collect();
        assert_eq!(seconds, [0, 1, 3, 7, 15, 31, 63, 127, 191, 255]);
        assert_eq!(lines.iter().map(|line| line.1).sum::<u64>(), 255_001);
    }

    #[test]
    fn no_pace_of_events_gets_much_more_than_a_line_a_minute() {
        const DAY_MS: u64 = 86_400_000;
        for pace in [500, 1_000, 2_500, 30_000] {
            let mut throttle = Throttle::default();
            let lines = (0..DAY_MS)
                .step_by(pace)
                .filter(|ms| throttle.admit(At(*ms), ()).is_some())
                .count();
            assert!(
                (1_000..1_400).contains(&lines),
                "{lines} lines for an event every {pace} ms"
            );
        }
    }

    #[test]
    fn events_that_return_after_a_pause_are_logged_at_once() {
        let mut throttle = Throttle::default();
        let before = (0..10_000)
            .filter(|ms| throttle.admit(At(*ms), ()).is_some())
            .count();
        assert_eq!(before, 4);
        let again: Vec<u64> = (60_000..62_000)
            .filter(|ms| throttle.admit(At(*ms), ()).is_some())
            .collect();
        assert_eq!(again, [60_000, 61_000]);
    }
}
