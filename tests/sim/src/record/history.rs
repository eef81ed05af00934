//! The record of a run: everything that clients and nodes did and were notified of. The invariants
//! check it.
//!
//! The record is made outside the nodes: requests as clients sent them, and events as nodes sent
//! them to clients. It contains no internal state of a node.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError,
    cpg::{ATOMIC_MESSAGE_BYTES_MAX, Address, GroupName, Reason},
};
use protocol::{
    BootId, Instant, RingSeq,
    ring::{Guarantee, Phase, TraceEvent},
};

use crate::{
    digest::{self, Trace},
    payload,
    points::Points,
    ring_history::RingHistory,
};

/// A process, as cpg identifies it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Process {
    /// The node id.
    pub node: u32,
    /// The process id on that node.
    pub pid: u32,
}

impl From<Address> for Process {
    fn from(address: Address) -> Self {
        Self {
            node: address.nodeid,
            pid: address.pid,
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.pid)
    }
}

/// Identifies a message by its client and the client's counter.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct MessageId {
    /// The client that sent the message.
    pub client: ClientId,
    /// Counts the client's messages from zero.
    pub number: u64,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}#{}", self.client.0, self.number)
    }
}

/// A ring's name as clients see it. Names are ordered by time.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RingName {
    /// The ring sequence.
    pub seq: u64,
    /// The representative's node id.
    pub rep: u32,
}

impl fmt::Display for RingName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.rep, self.seq)
    }
}

/// The content of a delivery.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    /// A message that its sender has sent, unchanged.
    Sent(MessageId),
    /// Bytes that this sender has never sent.
    Foreign {
        /// The number of bytes.
        len: usize,
        /// Their digest, for reports.
        digest: u64,
    },
}

/// An action or a notification of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum What {
    /// The reply to the client's join was OK.
    JoinAccepted,
    /// The node accepted the client's message with this number.
    Submitted(u64),
    /// The client sent its request to leave.
    LeaveAsked,
    /// The group has changed.
    View {
        /// The members after the change.
        members: Vec<Process>,
        /// New members, with the reason.
        joined: Vec<(Process, Reason)>,
        /// Lost members, with the reason.
        left: Vec<(Process, Reason)>,
    },
    /// The ring has changed, and its synchronisation is complete.
    Totem {
        /// The ring's name.
        ring: RingName,
        /// The node ids of its members.
        members: Vec<u32>,
    },
    /// A message was delivered.
    Delivered {
        /// The sender, as the event names it.
        from: Process,
        /// The identified message.
        content: Content,
        /// The message had fragments, and the group changed between the first and the last one.
        straddled: bool,
    },
}

/// An event of a client with its time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Seen {
    /// The simulator's time, not the node's.
    pub at: Instant,
    /// The number of the turn in which it happened. Events of one turn share it, and it grows with
    /// each turn.
    pub step: u64,
    /// The event.
    pub what: What,
}

/// The end of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fate {
    /// The client is still connected.
    Alive,
    /// The client left the group, received the notification, and disconnected.
    Left,
    /// The client's process ended, and its node detected that in this step.
    Died,
    /// The client's node ended.
    NodeEnded,
}

/// A message that a client created.
#[derive(Clone, Debug)]
pub struct Sent {
    /// The length in bytes.
    pub len: usize,
    /// The requested guarantee.
    pub guarantee: Guarantee,
    /// The node has accepted the whole message.
    pub accepted: bool,
    /// The node has replied to the last fragment with an error.
    pub refused: bool,
}

/// The record of one client.
#[derive(Clone, Debug)]
pub struct ClientHistory {
    /// Identifies the client's connection.
    pub id: ClientId,
    /// Index of the client's node.
    pub node: usize,
    /// Index of the node's incarnation.
    pub life: usize,
    /// The client as other members see it.
    pub process: Process,
    /// The group that the client joins.
    pub group: GroupName,
    /// The client only records rings. The simulation keeps one such client on each node.
    pub watcher: bool,
    /// How the client ended.
    pub fate: Fate,
    /// The step in which the client ended.
    pub ended: Option<u64>,
    /// All events, in order.
    pub seen: Vec<Seen>,
    /// The client's messages; the index is their number.
    pub sent: Vec<Sent>,
}

impl ClientHistory {
    /// The number of the client's message with these bytes.
    fn message_like(&self, payload: &[u8]) -> Option<usize> {
        payload::numbers(payload, self.sent.len()).find(|&number| {
            self.sent[number].len == payload.len()
                && payload::is_payload(self.id, number as u64, payload)
        })
    }
}

/// The end of a node's incarnation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// The process was killed.
    Crashed,
    /// The node left the ring gracefully.
    Left,
    /// The other nodes refused it, because a node with the same id was running.
    Refused,
}

/// The record of one incarnation of a node.
#[derive(Clone, Debug)]
pub struct Life {
    /// The incarnation's random id.
    pub boot: BootId,
    /// The ring sequence that it read from its disk.
    pub loaded: RingSeq,
    /// Ring sequences to be stored, with the times of the requests.
    pub asked: Vec<(Instant, RingSeq)>,
    /// Ring sequences that became durable, with their steps.
    pub stored: Vec<(u64, RingSeq)>,
    /// The duration of each completed write.
    pub took: Vec<Duration>,
    /// When the node's clock jumped ahead, and by how much.
    pub jumps: Vec<(Instant, Duration)>,
    /// The number of accepted commit tokens.
    pub commits: usize,
    /// How the incarnation ended; `None` while it runs.
    pub end: Option<End>,
}

/// The record of one node.
#[derive(Clone, Debug)]
pub struct NodeHistory {
    /// The node's name in the test.
    pub name: String,
    /// The node id.
    pub nodeid: u32,
    /// All incarnations, in order.
    pub lives: Vec<Life>,
}

/// The record of one run.
#[derive(Debug, Default)]
pub struct History {
    /// The nodes, by index.
    pub nodes: Vec<NodeHistory>,
    /// The clients, by connection. That is also the order in which they connected.
    pub clients: BTreeMap<ClientId, ClientHistory>,
    /// All faults have ended, all nodes are in one ring, and no message is on its way.
    pub settled: bool,
    /// The trace events of all rings.
    pub rings: RingHistory,
    /// The rare situations that the run has reached.
    pub points: Points,
    processes: BTreeMap<Process, ClientId>,
    trace: Trace,
    step: u64,
    now: Instant,
}

impl History {
    /// Starts a new step. All following events belong to it and to the time `now`.
    pub fn begin_step(&mut self, now: Instant) {
        self.step += 1;
        self.now = now;
        self.trace.number(now.as_nanos());
    }

    /// The number of the current step.
    pub fn step(&self) -> u64 {
        self.step
    }

    /// The fingerprint, to add values that are not recorded otherwise.
    pub fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    /// The run's fingerprint so far.
    pub fn digest(&self) -> u64 {
        self.trace.digest()
    }

    /// Records the start of a node.
    pub fn node_started(&mut self, node: usize, boot: BootId, loaded: RingSeq) {
        self.trace.number(boot.0);
        let (id, life) = (self.nodes[node].nodeid, self.nodes[node].lives.len());
        self.rings.started(node, id, life);
        self.nodes[node].lives.push(Life {
            boot,
            loaded,
            asked: Vec::new(),
            stored: Vec::new(),
            took: Vec::new(),
            jumps: Vec::new(),
            commits: 0,
            end: None,
        });
    }

    /// Records the end of a node.
    pub fn node_ended(&mut self, node: usize, end: End) {
        self.trace.number(end as u64);
        self.rings.ended(node, end);
        if let Some(life) = self.nodes[node].lives.last_mut() {
            life.end = Some(end);
        }
    }

    /// Records a trace event of a node's ring.
    pub fn ring_noted(&mut self, node: usize, record: TraceEvent) {
        if record == TraceEvent::Entered(Phase::Commit)
            && let Some(life) = self.nodes[node].lives.last_mut()
        {
            life.commits += 1;
        }
        self.rings.noted(node, self.step, record);
    }

    /// Records that a node requested a write of its ring sequence.
    pub fn store_asked(&mut self, node: usize, seq: RingSeq) {
        let now = self.now;
        if let Some(life) = self.nodes[node].lives.last_mut() {
            life.asked.push((now, seq));
        }
    }

    /// Records that a node's clock jumped ahead.
    pub fn clock_jumped(&mut self, node: usize, by: Duration) {
        let now = self.now;
        if let Some(life) = self.nodes[node].lives.last_mut() {
            life.jumps.push((now, by));
        }
    }

    /// Records a pause that ends at `until`. To the node, it looks like a jump of its clock.
    pub fn paused(&mut self, node: usize, until: Instant, by: Duration) {
        self.nodes[node]
            .lives
            .last_mut()
            .into_iter()
            .for_each(|life| life.jumps.push((until, by)));
    }

    /// Records that a node's write is durable.
    pub fn stored(&mut self, node: usize, seq: RingSeq) {
        self.trace.number(seq.0);
        let (step, now) = (self.step, self.now);
        if let Some(life) = self.nodes[node].lives.last_mut() {
            let asked = life.asked.get(life.stored.len());
            life.took
                .push(asked.map_or(Duration::ZERO, |(at, _)| now.since(*at)));
            life.stored.push((step, seq));
        }
    }

    /// Records a new client.
    pub fn connected(
        &mut self,
        id: ClientId,
        node: usize,
        pid: u32,
        group: GroupName,
        watcher: bool,
    ) {
        self.trace.number(id.0);
        let process = Process {
            node: self.nodes[node].nodeid,
            pid,
        };
        let life = self.nodes[node].lives.len().saturating_sub(1);
        let (seen, sent, fate) = (Vec::new(), Vec::new(), Fate::Alive);
        self.processes.insert(process, id);
        let client = ClientHistory {
            id,
            node,
            life,
            process,
            group,
            watcher,
            fate,
            ended: None,
            seen,
            sent,
        };
        self.clients.insert(id, client);
    }

    /// Records the end of a client.
    pub fn disconnected(&mut self, id: ClientId, fate: Fate) {
        self.trace.number(id.0);
        let step = self.step;
        let client = self.client(id);
        client.fate = fate;
        client.ended = Some(step);
        match fate {
            Fate::Left => self.points.meet("client left"),
            Fate::Died => self.points.meet("client's process ended"),
            Fate::Alive | Fate::NodeEnded => {}
        }
    }

    /// Creates a client's next message and returns its number and content. The message has `len`
    /// bytes, or one more if it would equal an earlier message of the client.
    pub fn made(&mut self, id: ClientId, guarantee: Guarantee, len: usize) -> (u64, Bytes) {
        let client = self.client(id);
        let number = client.sent.len() as u64;
        let mut payload = payload::payload(id, number, len);
        if client.message_like(&payload).is_some() {
            payload = payload::payload(id, number, len + 1);
        }
        let len = payload.len();
        if len > FRAME_BYTES_LARGEST {
            self.points.meet("message of many frames");
        }
        self.client(id).sent.push(Sent {
            len,
            guarantee,
            accepted: false,
            refused: false,
        });
        (number, payload)
    }

    /// Records that a node has read a client's whole message. That accepts it, unless it has
    /// fragments: then the reply to the last one decides, see [`Self::answered`].
    pub fn submitted(&mut self, id: ClientId, number: u64) {
        let index = usize::try_from(number).expect("a count");
        let sent = &mut self.client(id).sent[index];
        sent.accepted = sent.len <= ATOMIC_MESSAGE_BYTES_MAX;
        self.saw(id, What::Submitted(number));
    }

    /// Records the reply to the last fragment of a message.
    pub fn answered(&mut self, id: ClientId, number: u64, result: CsError) {
        let index = usize::try_from(number).expect("a count");
        let sent = &mut self.client(id).sent[index];
        (sent.accepted, sent.refused) = (result == CsError::Ok, result != CsError::Ok);
    }

    /// Records an event of a client.
    pub fn saw(&mut self, id: ClientId, what: What) {
        self.trace_what(id, &what);
        self.meet_points(id, &what);
        let (at, step) = (self.now, self.step);
        self.client(id).seen.push(Seen { at, step, what });
    }

    /// Records a delivery to a client.
    pub fn delivered(&mut self, id: ClientId, from: Process, payload: &[u8], straddled: bool) {
        let content = match self.identify(id, from, payload) {
            Some(message) => Content::Sent(message),
            None => Content::Foreign {
                len: payload.len(),
                digest: digest::digest(payload),
            },
        };
        self.saw(
            id,
            What::Delivered {
                from,
                content,
                straddled,
            },
        );
    }

    /// The client with this process id.
    pub fn client_of(&self, process: Process) -> Option<&ClientHistory> {
        self.clients.get(self.processes.get(&process)?)
    }

    /// The message, if its sender's node has accepted it.
    pub fn accepted(&self, message: MessageId) -> Option<&Sent> {
        let index = usize::try_from(message.number).ok()?;
        self.clients
            .get(&message.client)?
            .sent
            .get(index)
            .filter(|sent| sent.accepted)
    }

    fn client(&mut self, id: ClientId) -> &mut ClientHistory {
        self.clients
            .get_mut(&id)
            .expect("clients connect before anything else")
    }

    /// The message of `from` with these bytes.
    fn identify(&self, receiver: ClientId, from: Process, payload: &[u8]) -> Option<MessageId> {
        let sender = self.client_of(from)?;
        if sender.group != self.clients.get(&receiver)?.group {
            return None;
        }
        let index = sender.message_like(payload)?;
        Some(MessageId {
            client: sender.id,
            number: index as u64,
        })
    }

    fn meet_points(&mut self, id: ClientId, what: &What) {
        match what {
            What::View { joined, .. }
                if joined.iter().any(|(_, reason)| *reason == Reason::NodeUp) =>
            {
                self.points.meet("member of a group came back");
            }
            What::Totem { ring, .. } => {
                let node = self.client(id).node;
                self.rings.told(node, ring.seq);
            }
            What::Delivered {
                straddled: true, ..
            } => {
                self.points.meet("message across a change of the group");
            }
            _ => {}
        }
    }

    fn trace_what(&mut self, id: ClientId, what: &What) {
        self.trace.number(id.0);
        match what {
            What::JoinAccepted => self.trace.number(1),
            What::LeaveAsked => self.trace.number(2),
            What::Submitted(number) => self.trace.number(*number),
            What::View {
                members,
                joined,
                left,
            } => {
                members
                    .iter()
                    .for_each(|member| self.trace.number(u64::from(member.pid)));
                for (process, reason) in joined.iter().chain(left) {
                    self.trace
                        .number(u64::from(process.pid) << 8 | *reason as u64);
                }
            }
            What::Totem { ring, members } => {
                self.trace.number(ring.seq);
                members
                    .iter()
                    .for_each(|member| self.trace.number(u64::from(*member)));
            }
            What::Delivered {
                content: Content::Sent(message),
                ..
            } => {
                self.trace.number(message.client.0);
                self.trace.number(message.number);
            }
            What::Delivered {
                content: Content::Foreign { digest, .. },
                ..
            } => self.trace.number(*digest),
        }
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::JoinAccepted => write!(f, "join accepted"),
            Self::Submitted(number) => write!(f, "submitted #{number}"),
            Self::LeaveAsked => write!(f, "asks to leave"),
            Self::View {
                members,
                joined,
                left,
            } => {
                write!(f, "view")?;
                members
                    .iter()
                    .try_for_each(|member| write!(f, " {member}"))?;
                joined
                    .iter()
                    .try_for_each(|(process, reason)| write!(f, " +{process} {reason:?}"))?;
                left.iter()
                    .try_for_each(|(process, reason)| write!(f, " -{process} {reason:?}"))
            }
            Self::Totem { ring, members } => write!(f, "ring {ring} {members:?}"),
            Self::Delivered {
                from,
                content,
                straddled,
            } => {
                match content {
                    Content::Sent(message) => write!(f, "delivered {message}")?,
                    Content::Foreign { len, .. } => write!(f, "delivered {len} foreign bytes")?,
                }
                write!(
                    f,
                    " from {from}{}",
                    if *straddled { " across a change" } else { "" }
                )
            }
        }
    }
}

impl fmt::Display for ClientHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "client c{} = {} in {} ({:?})",
            self.id.0, self.process, self.group, self.fate
        )
    }
}

/// The largest frame in any simulated network, in bytes.
const FRAME_BYTES_LARGEST: usize = 9000;
