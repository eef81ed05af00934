//! The sizes of one member's messages, which change while it sends.

use std::fmt;

/// Series of messages of one size each. The member repeats them in turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes(pub(super) [Series; 3]);

#[derive(Clone, Copy, Debug)]
pub(super) struct Series {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

impl Sizes {
    pub(super) fn always(bytes: u64) -> Self {
        Self([Series { count: 1, bytes }; 3])
    }

    /// Sizes for a member that sends about `total` bytes. Half of the series are near the size at
    /// which libcpg begins to send fragments.
    pub(super) fn draw(dice: &mut fastrand::Rng, bytes_max: u64, total: u64) -> Self {
        Self([(); 3].map(|()| {
            let doublings = if dice.bool() { 0..=23 } else { 14..=17 };
            let size = f64::from(16 << dice.u32(doublings)) * (1.0 + dice.f64());
            let bytes = (size as u64).min(bytes_max).min(total / 10 * 9).max(16);
            // From a single message to a series that leaves no room for the next.
            let volume = total >> dice.u32(..10);
            let count = (volume / (bytes + EVENT_BYTES)).clamp(1, COUNT_MAX / 4);
            Series { count, bytes }
        }))
    }

    /// How many messages fit into this many bytes of a queue.
    pub(super) fn count_within(self, mut room: u64) -> u64 {
        let fitting = self.costs().take_while(|cost| {
            let fits = *cost <= room;
            room = room.saturating_sub(*cost);
            fits
        });
        fitting.take(COUNT_MAX as usize).count() as u64
    }

    /// The bytes that the first messages take in a queue.
    pub(super) fn cost(self, count: u64) -> u64 {
        self.costs().take(count as usize).sum()
    }

    fn costs(self) -> impl Iterator<Item = u64> {
        let series = self.0.into_iter().cycle();
        series.flat_map(|it| (0..it.count).map(move |_| it.bytes + EVENT_BYTES))
    }
}

impl fmt::Display for Sizes {
    /// The argument `SIZES` of `backlog.h`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let series = self.0.map(|it| format!("{}x{}", it.count, it.bytes));
        out.write_str(&series.join(","))
    }
}

/// What the daemon counts for a message besides its bytes, at most.
const EVENT_BYTES: u64 = 330;
const COUNT_MAX: u64 = 20_000;
