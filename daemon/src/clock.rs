//! The node's clock.
//!
//! The system clock can miss a pause of the machine: after a virtual machine is paused and resumed,
//! its clock often shows the old time. The node would then act on expired state, although the other
//! nodes have already formed a ring without it. The CPU's time-stamp counter usually counts such a
//! pause, so [`PauseDetector`] compares the two.
//!
//! Pauses that the counter misses as well go undetected: live migration, a restore from a snapshot,
//! and all pauses on CPUs other than x86-64.

use std::time::{Duration, SystemTime};

use protocol::Instant;
use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

use crate::sys;

/// Time since boot, including suspend and detected pauses. This clock cannot be set.
#[derive(Debug)]
pub(crate) struct Clock {
    /// Sum of the detected pauses that the system clock has not counted.
    missed: Duration,
    detector: Option<PauseDetector>,
}

impl Clock {
    /// Uses the time-stamp counter if the kernel lists it in [`CLOCK_SOURCES`].
    #[expect(clippy::disallowed_methods, reason = "runs before the loop")]
    pub(crate) fn new() -> Self {
        let sources = std::fs::read_to_string(CLOCK_SOURCES).unwrap_or_default();
        let is_steady = sources.split_whitespace().any(|source| source == "tsc");
        let detector = (is_steady && sys::ticks().is_some()).then(PauseDetector::default);
        Self {
            missed: Duration::ZERO,
            detector,
        }
    }

    /// The current time. Logs a warning if a pause was detected since the last call.
    pub(crate) fn now(&mut self) -> Instant {
        let Some(detector) = &mut self.detector else {
            return boot_time() + self.missed;
        };
        let ticks = || sys::ticks().unwrap_or_default();
        let reading = Reading {
            before: ticks(),
            time: boot_time(),
            after: ticks(),
        };
        let pause = detector.look(reading);
        if pause > Duration::ZERO {
            self.missed += pause;
            warn!(
                pause_ms = pause.as_millis(),
                "this machine was paused and its clock did not advance"
            );
        }
        reading.time + self.missed
    }
}

/// The kernel lists the time-stamp counter (`tsc`) here while it has a constant rate, never stops,
/// and is synchronised between all CPUs.
const CLOCK_SOURCES: &str = "/sys/devices/system/clocksource/clocksource0/available_clocksource";

fn boot_time() -> Instant {
    Instant::ZERO + uptime()
}

/// The time since boot, including suspend.
pub(crate) fn uptime() -> Duration {
    read(ClockId::Boottime)
}

/// Reads one of the kernel's clocks.
pub(crate) fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// Wall-clock time since the Unix epoch. It can be set, so no timeout may depend on it.
pub(crate) fn unix_time() -> Duration {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

/// The same in milliseconds.
pub(crate) fn unix_ms() -> u64 {
    api::milliseconds(unix_time())
}

/// Detects pauses: compares the clock with the CPU's counter, from one reading to the next.
///
/// The counter's rate is measured continuously. A rate is used once two successive measurements
/// agree, and is discarded after any inconsistency. This prevents false pauses when the clock is
/// slewed, or when the counter is set or changes its rate.
#[derive(Debug, Default)]
struct PauseDetector {
    last: Option<Reading>,
    /// Start of the current measurement of the rate.
    began: Option<Reading>,
    measured: Option<Rate>,
    rate: Option<Rate>,
    /// Number of times the counter fell behind the clock.
    mismatches: u32,
}

/// One reading of the clock, with the counter immediately before and after it.
#[derive(Clone, Copy, Debug)]
struct Reading {
    before: u64,
    time: Instant,
    after: u64,
}

/// The counter's rate: `ticks` per `time`.
#[derive(Clone, Copy, Debug)]
struct Rate {
    ticks: u64,
    time: Duration,
}

/// Shorter pauses are not detected. In addition, [`PauseDetector::look`] allows the clock to be
/// slewed by an eighth; chrony slews by a twelfth at most.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Minimum duration of one measurement of the rate.
const MEASURED_MIN: Duration = Duration::from_millis(100);
/// A reading that took longer is too inaccurate and is ignored.
const READING_MAX: Duration = Duration::from_millis(1);
/// After the counter has fallen behind the clock this many times, it is not used any more.
const MISMATCHES_MAX: u32 = 3;

impl PauseDetector {
    /// The pause since the last reading: time that the counter shows and the clock does not. Zero
    /// if there was none.
    fn look(&mut self, reading: Reading) -> Duration {
        let Some(last) = self.last else {
            self.start(reading);
            return Duration::ZERO;
        };
        let elapsed = reading.time.since(last.time);
        if let Some(rate) = self.rate {
            if rate.time(reading.before, reading.after) > READING_MAX {
                return Duration::ZERO;
            }
            let slack = PAUSE_MIN + elapsed / 8;
            let counted = rate.time(last.after, reading.before);
            if counted > elapsed + slack {
                self.start(reading);
                return counted - elapsed;
            }
            if rate.time(last.before, reading.after) + slack < elapsed {
                self.mismatches += 1;
                self.start(reading);
                return Duration::ZERO;
            }
        }
        self.last = Some(reading);
        self.measure(reading);
        Duration::ZERO
    }

    /// Discards the measured rate and starts a new measurement.
    fn start(&mut self, reading: Reading) {
        let mismatches = self.mismatches;
        *self = Self {
            last: Some(reading),
            began: Some(reading),
            mismatches,
            ..Self::default()
        };
    }

    fn measure(&mut self, reading: Reading) {
        let Some(began) = self.began else { return };
        let time = reading.time.since(began.time);
        if time < MEASURED_MIN || self.mismatches >= MISMATCHES_MAX {
            return;
        }
        let now = Rate {
            ticks: reading.before.saturating_sub(began.before),
            time,
        };
        if self
            .measured
            .replace(now)
            .is_some_and(|before| before.agrees_with(now))
        {
            self.rate = Some(now);
        }
        self.began = Some(reading);
    }
}

impl Rate {
    /// Converts a difference of two counter values to time.
    fn time(self, from: u64, to: u64) -> Duration {
        let nanos = u128::from(to.saturating_sub(from)) * self.time.as_nanos()
            / u128::from(self.ticks.max(1));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Whether both rates are equal within an eighth.
    fn agrees_with(self, other: Self) -> bool {
        let expected = self.time(0, other.ticks);
        self.ticks > 0 && expected.abs_diff(other.time) <= other.time / 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine whose counter makes three ticks in a nanosecond.
    #[derive(Debug, Default)]
    struct Machine {
        detector: PauseDetector,
        ticks: u64,
        time: Duration,
    }

    impl Machine {
        /// Clock and counter advance by `ms`, with a reading every 50 ms. Returns the sum of the
        /// detected pauses.
        fn run(&mut self, ms: u64) -> Duration {
            (0..ms / 50).map(|_| self.step(50, 150_000_000)).sum()
        }

        fn step(&mut self, ms: u64, ticks: u64) -> Duration {
            self.time += Duration::from_millis(ms);
            self.ticks = self.ticks.wrapping_add(ticks);
            let time = Instant::ZERO + self.time;
            self.detector.look(Reading {
                before: self.ticks,
                time,
                after: self.ticks + 100,
            })
        }

        fn running() -> Self {
            let mut machine = Self::default();
            assert_eq!(machine.run(1_000), Duration::ZERO);
            machine
        }
    }

    const TICKS_PER_MS: u64 = 3_000_000;

    #[test]
    fn a_pause_that_the_clock_did_not_count_is_found_with_its_length_and_once() {
        let mut machine = Machine::running();
        for pause in [70, 2_000, 86_400_000] {
            let found = machine.step(50, (pause + 50) * TICKS_PER_MS);
            assert!(
                found.abs_diff(Duration::from_millis(pause)) < Duration::from_millis(1),
                "{found:?}"
            );
            assert_eq!(machine.run(1_000), Duration::ZERO);
        }
    }

    #[test]
    fn a_pause_that_the_clock_counted_is_none() {
        let mut machine = Machine::running();
        assert_eq!(machine.step(5_000, 5_000 * TICKS_PER_MS), Duration::ZERO);
        // A suspend, during which the counter stops or restarts from zero.
        assert_eq!(machine.step(60_000, 0), Duration::ZERO);
        assert_eq!(machine.run(1_000), Duration::ZERO);
        machine.ticks = 0;
        assert_eq!(machine.run(1_000), Duration::ZERO);
    }

    #[test]
    fn a_clock_that_is_slewed_makes_no_pause() {
        let mut machine = Machine::running();
        for slewed in [46, 54, 46, 50, 54] {
            let found: Duration = (0..100)
                .map(|_| machine.step(slewed, 50 * TICKS_PER_MS))
                .sum();
            assert_eq!(found, Duration::ZERO, "{slewed}");
        }
    }

    #[test]
    fn a_counter_with_another_rate_is_measured_anew() {
        for ticks in [TICKS_PER_MS / 3, TICKS_PER_MS * 3 / 2] {
            let mut machine = Machine::running();
            let found: Duration = (0..100).map(|_| machine.step(50, 50 * ticks)).sum();
            assert!(found < Duration::from_millis(50), "{found:?}");
            let found = machine.step(50, 1_050 * ticks);
            assert!(
                found.abs_diff(Duration::from_secs(1)) < Duration::from_millis(1),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_counter_that_falls_behind_again_and_again_is_not_asked_any_more() {
        let mut machine = Machine::running();
        for _ in 0..MISMATCHES_MAX {
            machine.step(1_000, 0);
            machine.run(1_000);
        }
        assert_eq!(machine.step(50, 5_000 * TICKS_PER_MS), Duration::ZERO);
    }

    #[test]
    fn this_machines_clock_runs_like_the_systems() {
        let mut clock = Clock::new();
        // The thread may be preempted between any two readings, so these bound the time from the
        // first to the last one.
        let before = std::time::Instant::now();
        let first = clock.now();
        let after = std::time::Instant::now();
        let (mut last, mut least) = (first, Duration::ZERO);
        while least < Duration::from_millis(400) {
            least = after.elapsed();
            let now = clock.now();
            assert!(now >= last);
            last = now;
        }
        let (took, most) = (last.since(first), before.elapsed());
        // Otherwise this machine was really paused during the test.
        if clock.missed == Duration::ZERO {
            let margin = Duration::from_millis(100);
            assert!(
                took + margin > least && took < most + margin,
                "{took:?}, not {least:?} to {most:?}"
            );
        }
    }
}
