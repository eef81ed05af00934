//! Detects a slow machine: the daemon runs, but is repeatedly scheduled late.
//!
//! A single long delay is a pause, which is a different event. This module finds the many short
//! delays that trigger no timeout: an overloaded machine, or a hypervisor that gives it too little
//! CPU time.

use std::time::Duration;

use protocol::Instant;

/// How late the node was scheduled in the last few seconds.
#[derive(Debug, Default)]
pub(super) struct Lateness {
    /// The start of the current period.
    since: Instant,
    /// The sum of the delays in it.
    late: Duration,
    /// The number of delays in it.
    delays: u32,
    /// How many periods in a row must still be good before the machine is reported again.
    silent: u32,
}

/// The length of a period.
const PERIOD: Duration = Duration::from_secs(5);

/// A machine is slow if it was late for this share of a period, in per cent, in at least this many
/// delays. Without that minimum, a single pause would count as a slow machine.
const SLOW_PERCENT: u128 = 10;
const SLOW_DELAYS: u32 = 8;

/// Shorter delays do not count: the scheduler of a healthy machine causes them, too.
pub(crate) const DELAY_MIN: Duration = Duration::from_millis(20);

/// After a report, this many periods must be good before there is another one: ten minutes.
const SILENT: u32 = 120;

impl Lateness {
    /// Records a scheduling delay. Returns the share of the last period for which it was late, in
    /// per cent, if the machine has become slow.
    pub(super) fn add(&mut self, now: Instant, late: Duration) -> Option<u32> {
        let period = now.since(self.since);
        let mut slow = None;
        if period >= PERIOD {
            let percent = self.late.as_millis() * 100 / period.as_millis().max(1);
            if percent >= SLOW_PERCENT && self.delays >= SLOW_DELAYS {
                let is_news = std::mem::replace(&mut self.silent, SILENT) == 0;
                slow = is_news.then(|| u32::try_from(percent.min(100)).unwrap_or(100));
            } else {
                self.silent = self.silent.saturating_sub(1);
            }
            self.since = now;
            self.late = Duration::ZERO;
            self.delays = 0;
        }
        if late >= DELAY_MIN {
            self.late += late;
            self.delays += 1;
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is reported in a minute in which the node is late by `late` every `every` milliseconds.
    fn reported(lateness: &mut Lateness, start: u64, late: u64, every: u64) -> Vec<u32> {
        let ms = Duration::from_millis;
        let times = (start..start + 60_000).step_by(usize::try_from(every).unwrap());
        times
            .filter_map(|at| lateness.add(Instant::ZERO + ms(at), ms(late)))
            .collect()
    }

    #[test]
    fn a_machine_that_is_late_again_and_again_is_reported_once() {
        let mut lateness = Lateness::default();
        assert_eq!(reported(&mut lateness, 0, 5, 20), [], "as usual");
        assert_eq!(
            reported(&mut lateness, 60_000, 4_000, 30_000),
            [],
            "two pauses"
        );
        assert_eq!(reported(&mut lateness, 120_000, 100, 200), [50]);
        assert_eq!(
            reported(&mut lateness, 180_000, 150, 200),
            [],
            "it continues"
        );
        for minute in 4..14 {
            assert_eq!(reported(&mut lateness, minute * 60_000, 0, 100), []);
        }
        assert_eq!(reported(&mut lateness, 840_000, 100, 200), [50], "again");
    }
}
