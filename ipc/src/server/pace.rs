//! Whether a client is slowed down because it sends faster than it reads.
//!
//! A client gets its own messages back, so one that floods its group would fill its own queue until
//! it is disconnected. Refusing its multicasts prevents that, but only if it then reads. A program
//! that transfers its state repeats a refused call and reads nothing, and would wait for ever. So
//! the rule goes by what the client does:
//!
//! | the client | what happens |
//! |---|---|
//! | reads, is far behind, and has sent much itself meanwhile | It is slowed down until it has caught up. |
//! | is behind only with the messages of others | Nothing: it would gain nothing by a refusal. |
//! | does not read | Nothing. Only the limit for all clients applies. |

use std::time::{Duration, Instant};

/// What a client has done since its queue was last empty.
#[derive(Debug, Default)]
pub(super) struct Pace {
    sent_bytes: usize,
    /// When it last made room for a queued event.
    read_at: Option<Instant>,
    /// Up to this backlog, another refusal is not tried.
    tolerated_bytes: usize,
    is_slowed: bool,
}

impl Pace {
    pub(super) fn is_slowed(&self) -> bool {
        self.is_slowed
    }

    pub(super) fn count_multicast(&mut self, bytes: usize) {
        self.sent_bytes += bytes;
    }

    pub(super) fn handle_read(&mut self, now: Instant) {
        self.read_at = Some(now);
    }

    /// Decides again, from the bytes in the queue of this client and in `all`, and their `limit`.
    pub(super) fn assess(&mut self, now: Instant, own: usize, all: usize, limit: usize) {
        let is_reading = self.read_at.is_some_and(|at| now < at + READ_WAIT);
        if own == 0 {
            *self = Self::default();
        } else if is_reading {
            // Each of many clients gets less, so that all of them together stay below the limit.
            let share = limit.saturating_sub(all) / BEHIND_SHARE;
            self.is_slowed |=
                own > share.max(self.tolerated_bytes) && self.sent_bytes > limit / SENT_SHARE;
        } else if self.is_slowed {
            // It may be sending from a callback, between two reads. Without the doubling, each of
            // its messages would wait for `READ_WAIT`.
            self.is_slowed = false;
            self.tolerated_bytes = 2 * own;
        }
    }
}

/// A client that has read nothing for this long does not read.
const READ_WAIT: Duration = Duration::from_secs(1);
/// A client is far behind if its queue is longer than this part of the room that is left.
const BEHIND_SHARE: usize = 16;
/// It has sent much if that is more than this part of the limit. That is little, because each of
/// many senders adds only a part of its own queue, and must still be slowed down in time.
const SENT_SHARE: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// A client that is alone with this backlog.
    fn is_slowed_at(pace: &mut Pace, now: Instant, mib: usize) -> bool {
        pace.assess(now, mib * MIB, mib * MIB, 256 * MIB);
        pace.is_slowed()
    }

    fn flooding_reader(now: Instant) -> Pace {
        let mut pace = Pace::default();
        pace.count_multicast(MIB);
        pace.handle_read(now);
        pace
    }

    #[test]
    fn a_reader_that_floods_is_slowed_down_until_it_has_caught_up() {
        let now = Instant::now();
        let mut pace = flooding_reader(now);
        let slowed = [15, 16, 1, 0, 100].map(|mib| is_slowed_at(&mut pace, now, mib));
        assert_eq!(slowed, [false, true, true, false, false]);
    }

    #[test]
    fn many_flooding_readers_are_slowed_down_sooner() {
        let now = Instant::now();
        let mut pace = flooding_reader(now);
        pace.assess(now, 5 * MIB, 36 * 5 * MIB, 256 * MIB);
        assert!(pace.is_slowed());
    }

    #[test]
    fn a_client_that_does_not_read_or_sends_little_is_never_slowed_down() {
        let now = Instant::now();
        let mut pace = Pace::default();
        pace.count_multicast(200 * MIB);
        assert!(!is_slowed_at(&mut pace, now, 200));

        let mut pace = Pace::default();
        pace.count_multicast(10);
        pace.handle_read(now);
        assert!(!is_slowed_at(&mut pace, now, 200));
    }

    #[test]
    fn a_client_that_stops_reading_when_it_is_refused_waits_only_a_few_times() {
        let mut now = Instant::now();
        let mut pace = flooding_reader(now);
        let mut waits = Vec::new();
        for mib in 1..256 {
            pace.handle_read(now);
            if is_slowed_at(&mut pace, now, mib) {
                waits.push(mib);
                now += READ_WAIT;
                assert!(!is_slowed_at(&mut pace, now, mib));
            }
        }
        assert_eq!(waits, [16, 33, 67, 135]);
    }
}
