//! Finds the clients that have stopped reading the messages of their groups.
//!
//! The other members of a group may wait for such a client, so it is reported.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::ClientId;
use protocol::Instant;

/// Samples how far each client has read, once a second.
///
/// It counts samples instead of reading the clock. Otherwise all clients would seem hung after a
/// pause of the whole machine.
#[derive(Debug, Default)]
pub(super) struct HangWatch {
    /// The clients that had unread messages in the last sample.
    readers: BTreeMap<ClientId, Reader>,
    /// `None` while no client can have unread messages, so that an idle daemon sleeps.
    due: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Reader {
    position: u64,
    /// For how long the position has been the same.
    stuck_for: Duration,
}

impl HangWatch {
    /// When the next sample is due.
    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Events were sent, so a sample is needed.
    pub(super) fn arm(&mut self, now: Instant) {
        self.due.get_or_insert(now + INTERVAL);
    }

    /// Takes a sample of the clients with unread messages.
    ///
    /// The time does not count while the ring is stalled. A client may then be repeating a send
    /// that flow control refuses, and is not to blame.
    pub(super) fn sample(
        &mut self,
        now: Instant,
        is_ring_stalled: bool,
        positions: impl Iterator<Item = (ClientId, u64)>,
    ) {
        let elapsed = if is_ring_stalled {
            Duration::ZERO
        } else {
            INTERVAL
        };
        let before = std::mem::take(&mut self.readers);
        for (client, position) in positions {
            let stuck_for = match before.get(&client) {
                Some(reader) if reader.position == position => reader.stuck_for + elapsed,
                _ => Duration::ZERO,
            };
            self.readers.insert(
                client,
                Reader {
                    position,
                    stuck_for,
                },
            );
        }
        self.due = (!self.readers.is_empty()).then(|| now + INTERVAL);
    }

    /// The hung clients, each with the time for which it has read nothing.
    pub(super) fn hung(&self) -> impl Iterator<Item = (ClientId, Duration)> {
        let times = self
            .readers
            .iter()
            .map(|(client, reader)| (*client, reader.stuck_for));
        times.filter(|(_, stuck_for)| *stuck_for >= HUNG_AFTER)
    }
}

const INTERVAL: Duration = Duration::from_secs(1);

/// A healthy pmxcfs reads nothing for a second or two while it reloads the configuration.
const HUNG_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    const FROZEN: ClientId = ClientId(1);
    const SLOW: ClientId = ClientId(2);

    #[test]
    fn a_client_is_hung_if_it_reads_nothing_and_not_if_it_is_only_behind() {
        let mut watch = HangWatch::default();
        for second in 0..=5 {
            assert_eq!(watch.hung().count(), 0);
            let now = Instant::ZERO + Duration::from_secs(second);
            watch.sample(now, false, [(FROZEN, 7), (SLOW, second)].into_iter());
        }
        assert_eq!(Vec::from_iter(watch.hung()), [(FROZEN, HUNG_AFTER)]);
        watch.sample(watch.due().unwrap(), false, [].into_iter());
        assert_eq!((watch.hung().count(), watch.due()), (0, None));
    }

    #[test]
    fn neither_a_paused_machine_nor_a_stalled_ring_counts_against_a_client() {
        let mut watch = HangWatch::default();
        for minute in 0..20 {
            let now = Instant::ZERO + Duration::from_secs(60 * minute);
            watch.sample(now, minute >= 2, [(FROZEN, 7)].into_iter());
        }
        assert_eq!(watch.hung().count(), 0);
    }
}
