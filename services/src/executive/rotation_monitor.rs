//! Detects rings in which the token takes too long for one rotation.
//!
//! A ring breaks if its token is away for the token timeout. If a rotation takes more than half of
//! that, a few late packets can break it.

use std::time::Duration;

use protocol::{Instant, ring::Visits};

/// The token's rotations in one ring.
#[derive(Debug, Default)]
pub(crate) struct RotationMonitor {
    /// The last visit that was counted. `watch` sees each visit many times.
    last: Option<Instant>,
    /// Number of rotations in a row that were too slow. It stays at `SLOW_MAX` once reported.
    slow: u32,
}

impl RotationMonitor {
    /// Checks the ring's last rotation; `visits` is `None` if no ring is up. After [`SLOW_MAX`]
    /// slow rotations in a row it returns the time of the last one, once for each ring. Fewer prove
    /// nothing, because nodes pause and tokens are lost.
    pub(crate) fn watch(
        &mut self,
        visits: Option<Visits>,
        token_timeout: Duration,
    ) -> Option<Duration> {
        let Some(Visits { previous, last }) = visits else {
            *self = Self::default();
            return None;
        };
        if self.slow == SLOW_MAX || self.last.replace(last) == Some(last) {
            return None;
        }
        let rotation = last.since(previous);
        self.slow = if rotation * 2 < token_timeout {
            0
        } else {
            self.slow + 1
        };
        (self.slow == SLOW_MAX).then_some(rotation)
    }
}

/// Slow rotations in a row that lead to a warning.
const SLOW_MAX: u32 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Duration = Duration::from_millis(1_000);

    /// Number of warnings for `rotations` rotations that take `rotation_ms` each.
    fn said(pace: &mut RotationMonitor, rotation_ms: u64, rotations: u64) -> usize {
        let at = |count| Instant::ZERO + Duration::from_millis(rotation_ms * count);
        let visits = (1..=rotations).map(|count| Visits {
            previous: at(count - 1),
            last: at(count),
        });
        // Each visit is checked twice.
        let looks = visits.flat_map(|visits| [visits; 2]);
        looks
            .filter_map(|visits| pace.watch(Some(visits), TOKEN))
            .count()
    }

    #[test]
    fn only_a_ring_that_is_always_too_slow_is_spoken_of_and_once() {
        let mut pace = RotationMonitor::default();
        assert_eq!(said(&mut pace, 499, 100), 0);
        assert_eq!(said(&mut pace, 501, 19), 0);
        assert_eq!(said(&mut pace, 400, 1), 0);
        assert_eq!(said(&mut pace, 502, 19), 0);
        assert_eq!(said(&mut pace, 503, 100), 1);
        assert_eq!(pace.watch(None, TOKEN), None);
        assert_eq!(said(&mut pace, 504, 100), 1, "another ring");
    }
}
