//! Protects clients from senders of lower [`Priority`] that send faster than they can read.
//!
//! The server disconnects a client whose unread events exceed its memory. Any member of its group
//! could cause that on all nodes: it only has to send. Between clients of the same priority,
//! nothing here changes that: a slow reader must not stop its peers. But an unprivileged client
//! must not cost a node its resource manager.
//!
//! ```text
//!   a reader is behind               all nodes
//!     | overrun (its priority) ----> | hold the multicasts and joins of its audience's clients of lower priority
//!     | again, while it is behind -> | until a second after the last such message
//! ```
//!
//! Only the reader's backlog counts, and not who has caused it. So a sender gains nothing by
//! leaving, reconnecting, or spreading its messages over users and nodes. What it has queued before
//! is bounded by the executive's window for each user.
//!
//! | bytes | field    | note                                             |
//! |-------|----------|--------------------------------------------------|
//! | 0     | topic    | [`Topic::Overrun`]                               |
//! | 1     | priority | of the reader: 1 pacemaker, 2 manager            |
//! | 2     | audience | 0 evs, 1 a cpg group                             |
//! | 3..   | name     | the name of the cpg group, at most 128 bytes     |

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use ipc::message::{ClientId, ServerStats, cpg::GroupName};
use protocol::{
    Instant,
    ring::{Class, Delivery, Guarantee},
};
use throttle::Throttle;
use tracing::info;

use crate::node::{
    outbox::{OrderedMessage, Outbox, Topic},
    rights::Priority,
};

/// The clients that can cause events for each other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Audience<'a> {
    /// All clients of evs: a sender need not join the groups that it sends to.
    Evs,
    /// The members of a cpg group.
    Group(&'a GroupName),
}

/// The readers of this node that are behind, and the holds that the readers of all nodes have asked
/// for.
#[derive(Debug, Default)]
pub(crate) struct Overruns {
    behind: BTreeMap<ClientId, ReadProgress>,
    holds: Vec<Hold>,
    /// Memory of the events that each local client can have got since the last check, in bytes.
    unwatched: u64,
    checked_at: Option<Instant>,
    log: Throttle<Instant>,
}

/// A client's progress in reading, as far as the server's statistics show.
#[derive(Clone, Copy, Debug)]
struct ReadProgress {
    /// Events that it has read.
    read: u64,
    /// When that number last grew.
    read_at: Instant,
    reported_at: Option<Instant>,
}

#[derive(Debug)]
struct Hold {
    /// `None`: evs.
    group: Option<GroupName>,
    reader: Priority,
    until: Instant,
}

impl Overruns {
    /// Counts a message for cpg or evs. Joins and leaves cause events, too.
    pub(crate) fn count(&mut self, delivery: &Delivery) {
        let bytes = delivery.message.len() + delivery.rest.iter().map(Bytes::len).sum::<usize>();
        self.unwatched += (bytes + EVENT_OVERHEAD_BYTES) as u64;
    }

    /// Whether the server's statistics are needed.
    pub(crate) fn wants_stats(&self, now: Instant) -> bool {
        let is_old = self.checked_at.is_none_or(|at| now.since(at) >= HOLD);
        self.unwatched >= CHECK_BYTES
            || self.unwatched > 0 && is_old
            || self.check_due().is_some_and(|at| at <= now)
    }

    /// Reports the readers that are behind to all nodes. `reader` returns the priority and the
    /// audience of a client.
    pub(crate) fn handle_server_stats<'a>(
        &mut self,
        now: Instant,
        server: &ServerStats,
        reader: impl Fn(ClientId) -> Option<(Priority, Audience<'a>)>,
        out: &mut Outbox,
    ) {
        self.unwatched = 0;
        self.checked_at = Some(now);
        let before = std::mem::take(&mut self.behind);
        for stats in server
            .clients
            .iter()
            .filter(|stats| stats.queued_bytes > BEHIND_BYTES)
        {
            let protected =
                reader(stats.client).filter(|(priority, _)| *priority > Priority::Unprivileged);
            let Some((priority, audience)) = protected else {
                continue;
            };
            let read = stats.events.saturating_sub(u64::from(stats.queued_events));
            let new = ReadProgress {
                read,
                read_at: now,
                reported_at: None,
            };
            let progress = self
                .behind
                .entry(stats.client)
                .or_insert(*before.get(&stats.client).unwrap_or(&new));
            if read > progress.read {
                progress.read = read;
                progress.read_at = now;
            }
            let has_stopped = now.since(progress.read_at) >= HOLD * HOLDS_WITHOUT_PROGRESS;
            if has_stopped
                || progress
                    .reported_at
                    .is_some_and(|at| now.since(at) < HOLD / RENEWALS)
            {
                continue;
            }
            progress.reported_at = Some(now);
            out.send(message(priority, audience));
            if let Some(suppressed) = self.log.admit(now, ()) {
                info!(
                    process = %stats.name, pid = stats.pid, service = %stats.service, unread_bytes = stats.queued_bytes,
                    suppressed, "client cannot keep up with its messages: senders of lower priority wait for it"
                );
            }
        }
    }

    /// Handles a delivered message. `false`: it is malformed, and was dropped.
    pub(crate) fn handle_message(&mut self, now: Instant, message: &[u8]) -> bool {
        let Some((reader, group)) = decode(message) else {
            return false;
        };
        self.holds
            .retain(|hold| (hold.reader, hold.group) != (reader, group));
        if self.holds.len() < HOLDS_MAX {
            self.holds.push(Hold {
                group,
                reader,
                until: now + HOLD,
            });
        }
        true
    }

    /// Whether any clients may have to wait.
    pub(crate) fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether a client of this priority must not cause events for this audience.
    pub(crate) fn holds(&self, priority: Priority, audience: Audience<'_>) -> bool {
        let audience_of =
            |hold: &Hold| hold.group.as_ref().map_or(Audience::Evs, Audience::Group) == audience;
        self.holds
            .iter()
            .any(|hold| hold.reader > priority && audience_of(hold))
    }

    /// Ends the holds that were not renewed.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.holds.retain(|hold| hold.until > now);
        // The daemon supplies the statistics before this call. Without them, no reader is known to
        // be behind.
        if self.check_due().is_some_and(|at| at <= now) {
            self.behind.clear();
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.holds
            .iter()
            .map(|hold| hold.until)
            .chain(self.check_due())
            .min()
    }

    fn check_due(&self) -> Option<Instant> {
        if self.behind.is_empty() {
            return None;
        }
        self.checked_at.map(|at| at + HOLD / RENEWALS)
    }
}

fn message(reader: Priority, audience: Audience<'_>) -> OrderedMessage {
    let (kind, name) = match audience {
        Audience::Evs => (0, &[][..]),
        Audience::Group(group) => (1, group.as_bytes()),
    };
    let head = [
        &[
            Topic::Overrun as u8,
            if reader == Priority::Manager { 2 } else { 1 },
            kind,
        ],
        name,
    ]
    .concat()
    .into();
    let class = Class::Control;
    let guarantee = Guarantee::Agreed;
    OrderedMessage {
        class,
        guarantee,
        origin: None,
        process: None,
        head,
        body: Bytes::new(),
    }
}

fn decode(message: &[u8]) -> Option<(Priority, Option<GroupName>)> {
    let ([_topic, priority, kind], name) = message.split_first_chunk()?;
    let reader = match priority {
        1 => Priority::Pacemaker,
        2 => Priority::Manager,
        _ => return None,
    };
    match kind {
        0 => Some((reader, None)),
        1 => Some((reader, Some(GroupName::new(name)?))),
        _ => None,
    }
}

/// Memory that a message takes in the server's queue besides its bytes: the event's header, and the
/// entry in the queue.
pub(crate) const EVENT_OVERHEAD_BYTES: usize = 256;

/// After this many bytes, the server's statistics are needed.
const CHECK_BYTES: u64 = 4 << 20;

/// A client with more unread bytes is behind. The server disconnects it at 64 MiB: the rest is for
/// the messages that the senders on all nodes have queued when they are held.
const BEHIND_BYTES: u64 = 8 << 20;

/// How long one message holds the senders.
const HOLD: Duration = Duration::from_secs(1);

/// How often a hold is renewed in that time.
const RENEWALS: u32 = 4;

/// A client that has read nothing for this many holds has stopped reading. It must not stop the
/// others forever.
const HOLDS_WITHOUT_PROGRESS: u32 = 10;

/// More holds than the servers have memory for clients that are behind. Bounds what a faulty node
/// can cause.
const HOLDS_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use ipc::message::{ClientStats, CsError, ProcessName, Service};

    use super::*;
    use crate::{
        bus::{Bus, Client},
        node::effect::ClientProcess,
    };

    /// The client has read `read` events, and has this many MiB left.
    fn stats(client: Client, read: u64, mebibytes: u32) -> Vec<ClientStats> {
        vec![ClientStats {
            client: client.id,
            service: Service::Cpg,
            pid: 0,
            name: ProcessName::default(),
            requests: 0,
            replies: 0,
            events: read + u64::from(mebibytes),
            send_retries: 0,
            invalid_requests: 0,
            overloads: 0,
            is_held: false,
            holds: 0,
            queued_events: mebibytes,
            queued_bytes: u64::from(mebibytes) << 20,
        }]
    }

    fn connect(bus: &mut Bus, node: u32, service: Service, uid: u32, pid: u32) -> Client {
        bus.connect_as(node, service, ClientProcess { pid, uid, gid: uid })
    }

    fn member(bus: &mut Bus, node: u32, group: &str, uid: u32, pid: u32) -> Client {
        let client = connect(bus, node, Service::Cpg, uid, pid);
        assert_eq!(bus.join(client, group, pid), CsError::Ok);
        bus.settle();
        client
    }

    fn held(bus: &Bus, node: u32) -> Vec<ClientId> {
        bus.nodes[&node].services.held_for_readers().collect()
    }

    #[test]
    fn a_reader_that_is_behind_holds_its_groups_senders_of_lower_priority_whatever_they_have_sent()
    {
        let mut bus = Bus::ring_of(&[1, 2]);
        let reader = member(&mut bus, 1, "g", 0, 10);
        let senders =
            [(1, 1000), (2, 1001)].map(|(node, uid)| member(&mut bus, node, "g", uid, 11));
        member(&mut bus, 2, "g", 0, 12);
        member(&mut bus, 2, "other", 1001, 13);
        connect(&mut bus, 2, Service::Evs, 1001, 13);
        bus.submit_stats(1, 0, stats(reader, 0, 8));
        bus.settle();
        assert_eq!(held(&bus, 2), []);
        bus.submit_stats(1, 0, stats(reader, 0, 9));
        bus.settle();
        assert_eq!(
            [held(&bus, 1), held(&bus, 2)],
            senders.map(|sender| [sender.id])
        );

        // Neither a new membership nor a new connection starts afresh.
        assert_eq!(bus.leave(senders[1]), CsError::Ok);
        bus.settle();
        assert_eq!(bus.join(senders[1], "g", 11), CsError::TryAgain);
        let again = connect(&mut bus, 2, Service::Cpg, 1002, 14);
        assert_eq!(bus.join(again, "g", 14), CsError::TryAgain);
        member(&mut bus, 2, "g", 0, 15);

        let node = bus.nodes.get_mut(&2).expect("it runs");
        let _ = node
            .services
            .handle_timeout(Instant::ZERO + HOLD, &mut Outbox::default());
        assert_eq!(bus.join(again, "g", 14), CsError::Ok);
    }

    #[test]
    fn a_reader_of_evs_holds_the_unprivileged_clients_of_evs_and_those_that_connect_later() {
        let mut bus = Bus::ring_of(&[1, 2]);
        let reader = connect(&mut bus, 1, Service::Evs, 0, 10);
        member(&mut bus, 2, "g", 1000, 11);
        bus.submit_stats(1, 0, stats(reader, 0, 9));
        bus.settle();
        let sender = connect(&mut bus, 2, Service::Evs, 1000, 11);
        assert_eq!([held(&bus, 1), held(&bus, 2)], [vec![], vec![sender.id]]);
    }

    #[test]
    fn an_unprivileged_reader_holds_nobody() {
        let mut bus = Bus::ring_of(&[1]);
        let reader = member(&mut bus, 1, "g", 1000, 10);
        member(&mut bus, 1, "g", 1001, 11);
        bus.submit_stats(1, 0, stats(reader, 0, 60));
        bus.settle();
        assert_eq!(held(&bus, 1), []);
    }

    #[test]
    fn a_hold_is_renewed_without_deliveries_until_the_reader_has_caught_up_or_stopped() {
        let (mut overruns, client) = (
            Overruns::default(),
            Client {
                node: 1,
                id: ClientId(1),
            },
        );
        let mut check = |ms, read, mebibytes| {
            let (now, mut out) = (Instant::ZERO + Duration::from_millis(ms), Outbox::default());
            let server = ServerStats {
                clients: stats(client, read, mebibytes),
                closed: 0,
            };
            overruns.handle_server_stats(
                now,
                &server,
                |_| Some((Priority::Manager, Audience::Evs)),
                &mut out,
            );
            (
                out.messages().len(),
                overruns.wants_stats(now + HOLD / RENEWALS),
            )
        };
        assert_eq!(
            [check(0, 0, 9), check(10, 0, 13), check(260, 0, 13)],
            [(1, true), (0, true), (1, true)]
        );
        assert_eq!(check(10_000, 0, 13), (0, true), "it has stopped reading");
        assert_eq!(
            [check(10_250, 1, 12), check(10_500, 5, 8)],
            [(1, true), (0, false)]
        );
    }

    #[test]
    fn the_layout_is_as_documented_and_holds_are_bounded() {
        let group = GroupName::new(b"ab").expect("short");
        assert_eq!(
            message(Priority::Pacemaker, Audience::Group(&group)).head,
            &b"\x08\x01\x01ab"[..]
        );
        assert_eq!(
            decode(b"\x08\x01\x01ab"),
            Some((Priority::Pacemaker, Some(group)))
        );
        let long = [&b"\x08\x02\x01"[..], &[b'n'; 129]].concat();
        assert_eq!(
            [&b"\x08\x02"[..], b"\x08\x00\x00", b"\x08\x02\x02", &long].map(decode),
            [None; 4]
        );
        let mut overruns = Overruns::default();
        for number in 0..2 * HOLDS_MAX {
            assert!(
                overruns.handle_message(Instant::ZERO, format!("\x08\x02\x01{number}").as_bytes())
            );
        }
        assert_eq!(overruns.holds.len(), HOLDS_MAX);
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let encode = |(reader, group): (Priority, Option<GroupName>)| {
            message(
                reader,
                group.as_ref().map_or(Audience::Evs, Audience::Group),
            )
            .head
            .to_vec()
        };
        let examples = [
            (Priority::Pacemaker, None),
            (Priority::Manager, GroupName::new(b"group")),
        ];
        samples::check_bytes("wire/overrun", &[1, 2], examples.map(encode), |bytes| {
            decode(bytes).map(encode)
        });
    }
}
