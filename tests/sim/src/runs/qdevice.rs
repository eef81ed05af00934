//! corosync-qdevice on each node of an even cluster, and its server with the algorithm `ffsplit`.

use std::{ops::Range, time::Duration};

use ipc::message::{
    ClientId, Event, Request, RingId, Service,
    quorum::TrackFlags,
    votequorum::{self, DeviceName},
};
use protocol::Instant;

use crate::{
    faults::{FaultKind, TimedFault},
    rng::Rng,
    world::World,
};

/// The clients of all nodes, and what the server knows of them.
pub(crate) struct Qdevice {
    clients: Vec<Client>,
    /// The time of their next turn.
    due: Instant,
}

/// What a node's faults leave of its corosync-qdevice.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Condition {
    Healthy,
    /// It does not reach the server.
    CutOff,
    /// It waits for its daemon, or is paused itself.
    Blocked,
}

#[derive(Default)]
struct Client {
    connection: Option<ClientId>,
    membership: Option<Membership>,
    /// What the server has last heard from it, and when.
    reported: Option<(Membership, Instant)>,
    /// `None` until the server has answered for this membership.
    vote: Option<bool>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
struct Membership {
    ring: RingId,
    /// One bit for each member, by its index.
    nodes: u32,
}

impl Qdevice {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            clients: (0..nodes).map(|_| Client::default()).collect(),
            due: Instant::ZERO,
        }
    }

    /// Gives all clients a turn, if that is due. Returns the time of the next one.
    pub(crate) fn run(
        &mut self,
        active: &[TimedFault],
        dice: &mut Rng,
        world: &mut World,
    ) -> Instant {
        if self.due <= world.now() {
            self.due = world.now() + dice.duration(VOTE_DELAY);
            for node in 0..self.clients.len() {
                self.step(node, Condition::of(node, active), world);
            }
        }
        self.due
    }

    /// One turn of a node's client: reads its membership, asks the server, and casts its vote.
    fn step(&mut self, node: usize, condition: Condition, world: &mut World) {
        if condition == Condition::Blocked {
            return;
        }
        let now = world.now();
        self.clients[node].read(node, world);
        let Some(membership) = self.clients[node].membership else {
            return;
        };
        if self.clients[node]
            .heard_within(CLIENT_TIMEOUT, now)
            .is_none()
        {
            self.clients[node].vote = Some(false);
        }
        if condition == Condition::Healthy {
            self.clients[node].reported = Some((membership, now));
            self.clients[node].vote = self.answer(node, membership, now);
        }
        self.clients[node].cast(membership.ring, world);
    }

    /// The server's vote for this node.
    fn answer(&self, node: usize, membership: Membership, now: Instant) -> Option<bool> {
        let reports = || {
            let clients = self.clients.iter();
            clients.filter_map(|it| Some((it.heard_within(SERVER_TIMEOUT, now)?, it.vote)))
        };
        if reports().any(|(it, _)| it != membership && it.nodes & membership.nodes != 0) {
            // The reports contradict each other, so the server waits.
            return self.clients[node].vote;
        }
        let half = self.clients.len() / 2;
        if membership.size() != half {
            return Some(membership.size() > half);
        }
        let Some((rival, _)) = reports().find(|(it, _)| *it != membership && it.size() == half)
        else {
            return Some(true);
        };
        // The half that has the vote keeps it. Otherwise the one with the lowest node gets it.
        let has_vote = |side| reports().any(|report| report == (side, Some(true)));
        Some(has_vote(membership) || membership.nodes & 1 == 1 && !has_vote(rival))
    }
}

impl Condition {
    fn of(node: usize, active: &[TimedFault]) -> Self {
        use FaultKind::{Cut, Deaf, Freeze, Isolate, Mute, Power, Qnetd, Stall};
        let own = || active.iter().filter(|it| it.node == node).map(|it| it.kind);
        if own().any(|kind| matches!(kind, Stall | Freeze | Power)) {
            Self::Blocked
        } else if own().any(|kind| matches!(kind, Cut | Deaf | Isolate | Mute))
            || active.iter().any(|it| it.kind == Qnetd)
        {
            Self::CutOff
        } else {
            Self::Healthy
        }
    }
}

impl Membership {
    fn size(self) -> usize {
        self.nodes.count_ones() as usize
    }
}

impl Client {
    fn heard_within(&self, timeout: Duration, now: Instant) -> Option<Membership> {
        let (membership, at) = self.reported?;
        (now.since(at) < timeout).then_some(membership)
    }

    fn read(&mut self, node: usize, world: &mut World) {
        let Some(connection) = self.connection.filter(|it| world.is_open(*it)) else {
            return self.restart(node, world);
        };
        while world.read_reply(connection).is_some() {}
        while let Some(event) = world.read_event(connection) {
            if let Event::Votequorum(votequorum::Event::NodeList { ring, members, .. }) = event {
                let nodes = members.iter().map(|id| 1 << (id - 1)).sum();
                let membership = Some(Membership { ring, nodes });
                if std::mem::replace(&mut self.membership, membership) != membership {
                    self.vote = None;
                }
            }
        }
    }

    /// It ends with its daemon, and starts with the next one.
    fn restart(&mut self, node: usize, world: &mut World) {
        *self = Self {
            connection: world.open(node, Service::Votequorum, PID),
            ..Self::default()
        };
        let flags = TrackFlags::CHANGES;
        self.request(votequorum::Request::TrackStart { context: 0, flags }, world);
    }

    fn cast(&self, ring: RingId, world: &mut World) {
        let Some(cast_vote) = self.vote else { return };
        let name = DeviceName::new(b"Qdevice");
        // A second registration changes nothing, and the first one may have been refused.
        self.request(
            votequorum::Request::QdeviceRegister { name: name.clone() },
            world,
        );
        self.request(
            votequorum::Request::QdevicePoll {
                name,
                cast_vote,
                ring,
            },
            world,
        );
    }

    fn request(&self, request: votequorum::Request, world: &mut World) {
        if let Some(connection) = self.connection {
            world.request(connection, Request::Votequorum(request));
        }
    }
}

/// After these times without contact, a client withdraws its vote, and the server forgets it.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);
const SERVER_TIMEOUT: Duration = Duration::from_secs(12);

/// After an outage, corosync-qdevice waits for a retransmission of TCP.
const VOTE_DELAY: Range<Duration> = Duration::from_micros(20)..Duration::from_secs(1);

const PID: u32 = 2_000_000;
