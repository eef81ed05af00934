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
//!
//! No one way to refuse suits all messages, so the [`Backpressure`] follows the client, too.

use std::time::{Duration, Instant};

/// How a cpg client that is slowed down is told to try again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Backpressure {
    /// Its library sees the flow-control word, and does not send. But libcpg repeats a fragment for
    /// a whole second then, in which the client reads nothing.
    FlowControl,
    /// The first fragment of a message is refused, and the library returns at once. But a message
    /// in one piece has no reply, and passes.
    Replies,
}

/// What a client has done lately.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Since its queue was last empty.
    sent_bytes: usize,
    /// When it was last seen to read.
    read_at: Option<Instant>,
    tolerance: Option<Tolerance>,
    state: PaceState,
    /// How much it may send in one piece before [`Backpressure::Replies`] ends.
    unrefused_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum PaceState {
    #[default]
    Free,
    Slowed,
    /// Slowed, and it has had its one return to [`Backpressure::Replies`]. With more of them, a
    /// client that pauses after each event would not be slowed down at all.
    SlowedAfterPause,
}

/// After a refusal that did not make a client read, the next one waits until its backlog has
/// doubled, or until half of the room is gone. So there is always another one before the limit.
#[derive(Clone, Copy, Debug)]
struct Tolerance {
    own_max: usize,
    room_min: usize,
}

impl Pace {
    /// `None` if the client is not slowed down.
    pub(super) fn backpressure(&self) -> Option<Backpressure> {
        match self.state {
            PaceState::Free => None,
            _ if self.unrefused_bytes > 0 => Some(Backpressure::Replies),
            _ => Some(Backpressure::FlowControl),
        }
    }

    /// A multicast was accepted while events were queued.
    pub(super) fn count_multicast(&mut self, bytes: usize) {
        self.sent_bytes += bytes;
    }

    /// A fragment was accepted.
    pub(super) fn handle_fragment(&mut self) {
        self.unrefused_bytes = UNREFUSED_BYTES;
    }

    /// A message in one piece was accepted.
    pub(super) fn handle_whole_message(&mut self, bytes: usize) {
        self.unrefused_bytes = self.unrefused_bytes.saturating_sub(bytes);
    }

    pub(super) fn handle_read(&mut self, now: Instant) {
        self.read_at = Some(now);
    }

    /// Decides again, from the bytes in the queue of this client and in `all`, and their `limit`.
    pub(super) fn assess(&mut self, now: Instant, own: usize, all: usize, limit: usize) {
        if own == 0 {
            // It is still known as a reader, or its next burst could reach the limit between two
            // of its reads.
            *self = Self {
                read_at: self.read_at,
                unrefused_bytes: self.unrefused_bytes,
                ..Self::default()
            };
            return;
        }
        let room = limit.saturating_sub(all);
        let has_read_within = |time| self.read_at.is_some_and(|at| now < at + time);
        if self.state == PaceState::Free {
            // Each of many clients gets less, so that all of them together stay below the limit.
            let is_behind = own > room / BEHIND_SHARE && self.sent_bytes > limit / SENT_SHARE;
            let is_tolerated = self
                .tolerance
                .is_some_and(|it| own <= it.own_max && room >= it.room_min);
            if has_read_within(READ_WAIT) && is_behind && !is_tolerated {
                self.state = PaceState::Slowed;
            }
        } else if !has_read_within(READ_WAIT) {
            // It may be sending from a callback, between two reads. Without a tolerance, each of
            // its messages would wait for `READ_WAIT`.
            self.state = PaceState::Free;
            self.tolerance = Some(Tolerance {
                own_max: 2 * own,
                room_min: room / 2,
            });
        } else if self.state == PaceState::Slowed
            && self.unrefused_bytes == 0
            && !has_read_within(FRAGMENT_WAIT)
        {
            // Its next message may be a large one, which keeps it inside libcpg.
            self.state = PaceState::SlowedAfterPause;
            self.unrefused_bytes = UNREFUSED_BYTES;
        }
    }
}

/// A client that has read nothing for this long does not read.
const READ_WAIT: Duration = Duration::from_secs(1);
/// After this time without reading, flow control lets a fragment through to be refused. That leaves
/// the client time to read before [`READ_WAIT`] is over.
const FRAGMENT_WAIT: Duration = Duration::from_millis(500);
/// More than a client's request ring holds, so that a fragment behind a full ring is reached.
const UNREFUSED_BYTES: usize = 2 * 1024 * 1024;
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
        pace.backpressure().is_some()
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
    fn a_reader_that_has_caught_up_is_slowed_down_again_before_its_next_read() {
        let now = Instant::now();
        let mut pace = flooding_reader(now);
        assert!(!is_slowed_at(&mut pace, now, 0));
        pace.count_multicast(16 * MIB);
        assert!(is_slowed_at(&mut pace, now, 16));
    }

    #[test]
    fn many_flooding_readers_are_slowed_down_sooner() {
        let now = Instant::now();
        let mut pace = flooding_reader(now);
        pace.assess(now, 5 * MIB, 36 * 5 * MIB, 256 * MIB);
        assert!(pace.backpressure().is_some());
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
        // There is one just below the limit, for a client that has begun to read again.
        assert_eq!(waits, [16, 33, 67, 135, 196, 227, 242, 250, 254]);
    }

    #[test]
    fn the_way_to_refuse_follows_the_size_of_the_messages() {
        let now = Instant::now();
        let mut pace = flooding_reader(now);
        pace.handle_fragment();
        assert!(is_slowed_at(&mut pace, now, 16));
        // A short message between two large ones changes nothing.
        pace.handle_whole_message(1_000);
        assert_eq!(pace.backpressure(), Some(Backpressure::Replies));
        pace.handle_whole_message(2 * MIB);
        assert_eq!(pace.backpressure(), Some(Backpressure::FlowControl));
    }

    #[test]
    fn flow_control_lets_a_client_out_of_libcpg_but_only_once() {
        let mut now = Instant::now();
        let mut pace = flooding_reader(now);
        assert!(is_slowed_at(&mut pace, now, 16));
        for expected in [Backpressure::Replies, Backpressure::FlowControl] {
            assert_eq!(pace.backpressure(), Some(Backpressure::FlowControl));
            now += FRAGMENT_WAIT;
            assert!(is_slowed_at(&mut pace, now, 16));
            assert_eq!(pace.backpressure(), Some(expected));
            pace.handle_whole_message(2 * MIB);
            pace.handle_read(now);
        }
    }
}
