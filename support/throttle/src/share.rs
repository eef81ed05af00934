//! A limit on the CPU time that others can consume.

use std::time::Duration;

use crate::Reading;

/// Limits work that others can cause endlessly, for example to refuse connections.
///
/// The work may use 1/[`PART`](Self::PART) of a CPU, and [`BURST`](Self::BURST) at once after a
/// pause. Measure the CPU time of its thread, so that other load on the machine does not count.
#[derive(Clone, Copy, Debug)]
pub struct Share<T> {
    /// CPU time that was used and is not made up for yet.
    debt: Duration,
    last: T,
}

impl<T: Reading> Share<T> {
    /// The divisor of the share.
    pub const PART: u32 = 16;
    /// CPU time that may be used in one burst.
    pub const BURST: Duration = Duration::from_millis(25);

    /// Nothing was used yet.
    pub fn new(now: T) -> Self {
        Self {
            debt: Duration::ZERO,
            last: now,
        }
    }

    /// The work has used this CPU time. Returns how long it must pause now; zero if it may
    /// continue.
    #[must_use = "the work must rest"]
    pub fn spend(&mut self, now: T, used: Duration) -> Duration {
        let made_up = now.since(self.last) / Self::PART;
        self.debt = self.debt.saturating_sub(made_up).saturating_add(used);
        self.last = now;
        self.debt
            .saturating_sub(Self::BURST)
            .saturating_mul(Self::PART)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::At;

    #[test]
    fn work_without_end_gets_its_share_and_no_more() {
        let (mut now, mut used) = (0, Duration::ZERO);
        let mut share = Share::new(At(0));
        while now < 60_000 {
            let slice = Duration::from_millis(5);
            used += slice;
            now += 5 + u64::try_from(share.spend(At(now + 5), slice).as_millis()).expect("short");
        }
        let most = Duration::from_secs(60) / Share::<At>::PART + Share::<At>::BURST;
        assert!(
            used > most / 10 * 9 && used <= most + Duration::from_millis(10),
            "{used:?}"
        );
    }

    #[test]
    fn a_burst_after_a_pause_needs_no_delay() {
        let mut share = Share::new(At(0));
        for second in 1..100 {
            for _ in 0..5 {
                assert_eq!(
                    share.spend(At(second * 1_000), Duration::from_millis(5)),
                    Duration::ZERO
                );
            }
        }
        assert!(!share.spend(At(99_000), Duration::from_millis(5)).is_zero());
    }
}
