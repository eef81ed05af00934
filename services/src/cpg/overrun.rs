//! Protects clients from members of their group that send faster than they can read.
//!
//! The server disconnects a client whose unread events exceed its memory. A member of the group could cause that on all
//! nodes: it only has to send. Between clients of the same [`Priority`](crate::node::rights::Priority), nothing here changes
//! that: either side could be at fault, and a slow reader must not get the senders disconnected. But an unprivileged client
//! must not cost a node its resource manager.
//!
//! ```text
//!   a reader is behind, and reads        all nodes
//!     | overrun (its priority) --------> | each disconnects its unprivileged clients that sent most of the latest messages
//! ```
//!
//! A client that has stopped reading is at fault itself: it gets no protection.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::{ClientId, ClientStats};
use protocol::Instant;

/// After this many bytes, the server's statistics are needed. Until then, no client can get far behind.
pub(super) const CHECK_BYTES: u64 = 8 << 20;

/// A client with more unread bytes is overrun. The server disconnects it at 64 MiB.
const BEHIND_BYTES: u64 = 24 << 20;

/// A client that has read nothing for this long has stopped reading.
const STOPPED_AFTER: Duration = Duration::from_secs(1);

/// A user is at fault if its clients sent more than one `SHARE`th of a group's latest messages.
const SHARE: u64 = 16;

/// A client's progress in reading its group's messages, as far as the server's statistics show.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadProgress {
    /// Events that it had read at the last check.
    read: u64,
    /// When it was last seen to have read something.
    read_at: Option<Instant>,
    reported_at: Option<Instant>,
}

impl ReadProgress {
    /// Evaluates the server's statistics. Returns whether the client is overrun, at most once in [`STOPPED_AFTER`].
    pub(super) fn is_overrun(&mut self, now: Instant, stats: &ClientStats) -> bool {
        let read = stats.events.saturating_sub(u64::from(stats.queued_events));
        if read > self.read || self.read_at.is_none() {
            self.read_at = Some(now);
        }
        self.read = read;
        let within = |at: Option<Instant>| at.is_some_and(|at| now.since(at) < STOPPED_AFTER);
        let is_behind = stats.queued_bytes > BEHIND_BYTES;
        let overrun = is_behind && within(self.read_at) && !within(self.reported_at);
        if overrun {
            self.reported_at = Some(now);
        }
        overrun
    }
}

/// What each local user has recently sent to one group, and through which clients.
#[derive(Debug, Default)]
pub(super) struct SenderTally(BTreeMap<u32, (u64, Vec<ClientId>)>);

impl SenderTally {
    pub(super) fn add(&mut self, uid: u32, client: ClientId, sent: u64) {
        let (sum, clients) = self.0.entry(uid).or_default();
        *sum += sent;
        clients.push(client);
    }

    /// The user that sent most, if that is a large share of the group's `total`.
    pub(super) fn culprit(self, total: u64) -> Option<(u32, (u64, Vec<ClientId>))> {
        self.0.into_iter().max_by_key(|(_, (sent, _))| *sent).filter(|(_, (sent, _))| *sent > total / SHARE)
    }
}

#[cfg(test)]
mod tests {
    use ipc::message::{CsError, Service};

    use super::*;
    use crate::{
        bus::{Bus, Client},
        node::effect::ClientProcess,
    };

    /// The queued events have 64 KiB each.
    fn stats(client: Client, events: u64, queued_events: u32) -> ClientStats {
        ClientStats {
            client: client.id,
            service: Service::Cpg,
            pid: 0,
            name: ipc::message::ProcessName::default(),
            requests: 0,
            replies: 0,
            events,
            send_retries: 0,
            invalid_requests: 0,
            overloads: 0,
            is_held: false,
            holds: 0,
            queued_events,
            queued_bytes: u64::from(queued_events) << 16,
        }
    }

    /// A client of this user, in the group.
    fn member(bus: &mut Bus, node: u32, uid: u32, pid: u32) -> Client {
        let client = bus.connect_as(node, Service::Cpg, ClientProcess { pid, uid, gid: uid });
        assert_eq!(bus.join(client, "g", pid), CsError::Ok);
        bus.settle();
        client
    }

    /// Sends this many MiB in messages of 64 KiB.
    fn send(bus: &mut Bus, client: Client, mebibytes: u32) {
        let text = "x".repeat(1 << 16);
        for _ in 0..mebibytes * 16 {
            bus.multicast(client, &text);
            bus.settle();
        }
    }

    #[test]
    fn an_unprivileged_sender_that_overruns_a_root_client_is_disconnected() {
        let mut bus = Bus::ring_of(&[1, 2]);
        let (reader, quiet) = (member(&mut bus, 1, 0, 10), member(&mut bus, 2, 1001, 11));
        let flood = [12, 13].map(|pid| member(&mut bus, 2, 1000, pid));
        bus.submit_stats(1, 0, vec![stats(reader, 4, 0)]);
        for client in flood {
            send(&mut bus, client, 15);
        }
        assert!(!bus.is_disconnected(flood[0]), "no figures show yet how much the reader has left");
        // 480 events came, and 460 of them are unread.
        bus.submit_stats(1, 100, vec![stats(reader, 484, 460)]);
        bus.settle();
        assert!(flood.into_iter().all(|client| bus.is_disconnected(client)));
        assert!(!bus.is_disconnected(reader) && !bus.is_disconnected(quiet));
    }

    #[test]
    fn a_reader_that_does_not_read_or_has_no_higher_priority_disconnects_no_sender() {
        // The reader's user, the sender's user, and the reader's events that are unread after the second check.
        for (reader_uid, sender_uid, queued) in [(0, 1000, 480), (1001, 1000, 460), (1000, 0, 460)] {
            let mut bus = Bus::ring_of(&[1, 2]);
            let reader = member(&mut bus, 1, reader_uid, 10);
            let sender = member(&mut bus, 2, sender_uid, 12);
            bus.submit_stats(1, 0, vec![stats(reader, 2, 0)]);
            send(&mut bus, sender, 30);
            bus.submit_stats(1, 2_000, vec![stats(reader, 482, queued)]);
            bus.settle();
            assert!(!bus.is_disconnected(sender), "{reader_uid} {sender_uid}");
        }
    }

    #[test]
    fn the_size_of_the_unread_events_counts_and_not_their_number() {
        let client = Client { node: 1, id: ClientId(1) };
        let queued = |events, queued_events, mebibytes: u64| ClientStats {
            queued_bytes: mebibytes << 20,
            ..stats(client, events, queued_events)
        };
        let mut reading = ReadProgress::default();
        let mut look =
            |ms, stats: ClientStats| reading.is_overrun(Instant::ZERO + Duration::from_millis(ms), &stats);
        assert!(!look(0, queued(10, 0, 0)));
        assert!(!look(10, queued(50_000, 40_000, 4)), "they are small");
        assert!(look(20, queued(50_040, 30, 30)), "these are large, although few");
        assert!(!look(30, queued(50_050, 30, 30)), "that was reported just now");
    }
}
