//! Detects steps of the wall clock, by an administrator or a time service.

use std::time::Duration;

use crate::clock::{unix_time, uptime};

/// The wall clock, compared with a clock that cannot be set.
#[derive(Debug)]
pub(super) struct TimeOfDay {
    /// The boot time according to the wall clock, as Unix time in milliseconds.
    start_ms: i64,
}

/// Time services correct smaller differences without a step, and logs stay readable.
const STEP_MIN_MS: u64 = 1_000;

/// If reading both clocks takes longer, this thread was preempted, and the readings do not match.
const READ_MAX: Duration = Duration::from_millis(100);

impl TimeOfDay {
    pub(super) fn new() -> Self {
        Self {
            start_ms: start_ms(unix_time(), uptime()),
        }
    }

    /// The step of the wall clock since the last call, in milliseconds. `None` if there was none.
    pub(super) fn look(&mut self) -> Option<i64> {
        let before = uptime();
        let unix = unix_time();
        let after = uptime();
        if after.saturating_sub(before) > READ_MAX {
            None
        } else {
            self.compare(unix, after)
        }
    }

    fn compare(&mut self, unix: Duration, up: Duration) -> Option<i64> {
        let start_ms = start_ms(unix, up);
        let moved = start_ms - std::mem::replace(&mut self.start_ms, start_ms);
        (moved.unsigned_abs() >= STEP_MIN_MS).then_some(moved)
    }
}

fn start_ms(unix: Duration, up: Duration) -> i64 {
    let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    ms(unix) - ms(up)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_is_noticed_once_and_one_that_is_corrected_slowly_is_not() {
        let (unix, up) = (
            Duration::from_secs(1_700_000_000),
            Duration::from_secs(5_000),
        );
        let mut time = TimeOfDay {
            start_ms: start_ms(unix, up),
        };
        let ms = Duration::from_millis;
        assert_eq!(time.compare(unix + ms(60_030), up + ms(60_000)), None);
        assert_eq!(
            time.compare(unix + ms(3_720_030), up + ms(120_000)),
            Some(3_600_000)
        );
        assert_eq!(time.compare(unix + ms(3_780_030), up + ms(180_000)), None);
        assert_eq!(
            time.compare(unix + ms(235_030), up + ms(240_000)),
            Some(-3_605_000)
        );
    }

    #[test]
    fn the_clocks_of_this_machine_agree() {
        assert_eq!(TimeOfDay::new().look(), None);
    }
}
