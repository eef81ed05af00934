//! The services of several nodes, joined by hand into rings: what clients are sent, and when.

mod device;
mod messages;
mod operators;
mod predictions;
mod records;
mod stuck;
mod views;

use std::collections::VecDeque;

use ipc::message::{
    Event as AnyEvent, Request as AnyRequest, RingId as ClientRingId, Service,
    cmap::Key,
    quorum,
    votequorum::{Event, Info, InfoFlags, NodeState, Request, TrackFlags},
};
use protocol::{
    BootId, RingId, RingSeq,
    ring::{Class, Delivery, Guarantee, Visits},
};
use votes::{DeviceOptions, DeviceSettings, ListedVotes, Options, StoredVotes, TieBreaker};

use super::*;
use crate::{
    dispatch::Services,
    event::client_ring,
    executive::fixtures,
    node::{
        effect::{ClientChange, ClientProcess, Effect, RecordId},
        outbox::OrderedMessage,
    },
};

const TOKEN: Duration = Duration::from_millis(1_000);

/// How long a ring waits for its token, if its leases last for twice this many seconds.
fn absence_max(factor: u32) -> Duration {
    lease::with_margin(TOKEN * 2 * factor)
}

struct Cluster {
    options: Options,
    nodes: BTreeMap<u32, Host>,
    now: Instant,
    ring_seq: u64,
    boots: u64,
    clients: u64,
}

#[expect(
    clippy::struct_excessive_bools,
    reason = "independent conditions of a test"
)]
struct Host {
    services: Services,
    member: Member,
    ring: Option<RingId>,
    up: bool,
    alone: bool,
    /// Time since the last visit of the token.
    token_age: Duration,
    absence_max: Duration,
    out: Outbox,
    sync: VecDeque<OrderedMessage>,
    client: VecDeque<OrderedMessage>,
    programs: BTreeMap<ClientId, Inbox>,
    disk: Disk,
    /// None of its messages are ordered, although it passes the token on.
    is_stuck: bool,
    is_killed: bool,
}

/// The votes that a host has stored, and those that it is writing.
#[derive(Default)]
struct Disk {
    full: bool,
    stored: Option<StoredVotes>,
    writing: Option<(RecordId, StoredVotes)>,
    /// The stored votes cannot be read.
    damaged: bool,
}

#[derive(Default)]
struct Inbox {
    told: Vec<String>,
    answers: Vec<AnyReply>,
}

#[derive(Clone, Copy)]
struct Client(u32, ClientId);

/// `count` nodes with one vote each.
fn options(count: u32) -> Options {
    Options {
        node: 1,
        nodes: (1..=count)
            .map(|node| ListedVotes { node, votes: 1 })
            .collect(),
        ..Options::default()
    }
}

impl Cluster {
    /// All nodes of these options, in one ring and synchronised.
    fn of(options: Options) -> Self {
        let mut cluster = Self::apart(options);
        let all: Vec<u32> = cluster.nodes.keys().copied().collect();
        cluster.form(&all);
        cluster.settle();
        cluster
    }

    /// All nodes of these options, in no ring yet.
    fn apart(options: Options) -> Self {
        let nodes: Vec<u32> = options.nodes.iter().map(|voter| voter.node).collect();
        let mut cluster = Self {
            options,
            nodes: BTreeMap::new(),
            now: Instant::ZERO,
            ring_seq: 0,
            boots: 0,
            clients: 0,
        };
        nodes.into_iter().for_each(|node| cluster.start(node));
        cluster
    }

    fn start(&mut self, node: u32) {
        self.boots += 1;
        let id = NodeId::new(node).expect("not zero");
        let (settings, _) = Options {
            node,
            ..self.options.clone()
        }
        .check()
        .expect("options that fit");
        let settings = ExecutiveSettings {
            quorum: Some(settings),
            ..fixtures::settings(node, 0)
        };
        let member = Member {
            node: id,
            boot: BootId(self.boots),
        };
        let host = Host {
            services: Services::new(&settings, member, self.boots, absence_max(1)),
            member,
            absence_max: absence_max(1),
            ring: None,
            up: false,
            alone: false,
            token_age: Duration::ZERO,
            out: Outbox::default(),
            sync: VecDeque::new(),
            client: VecDeque::new(),
            programs: BTreeMap::new(),
            disk: Disk::default(),
            is_stuck: false,
            is_killed: false,
        };
        self.nodes.insert(node, host);
    }

    /// The ring of these nodes breaks.
    fn lose(&mut self, nodes: &[u32]) {
        for node in nodes {
            let now = self.now;
            let host = self.host(*node);
            host.up = false;
            host.turn(now);
        }
    }

    /// The ring of these nodes breaks, and they form another one; nothing in it is ordered yet.
    fn form(&mut self, nodes: &[u32]) {
        self.lose(nodes);
        self.ring_seq += 4;
        let rep = self.nodes[&nodes[0]].member.node;
        let ring = RingId {
            seq: RingSeq(self.ring_seq),
            rep,
            nonce: 7,
        };
        let members: Vec<Member> = nodes.iter().map(|node| self.nodes[node].member).collect();
        let old: BTreeMap<u32, Option<RingId>> =
            nodes.iter().map(|n| (*n, self.nodes[n].ring)).collect();
        for number in nodes {
            let now = self.now;
            let host = self.host(*number);
            if let Some(old_ring) = old[number] {
                let along: Vec<_> = members
                    .iter()
                    .filter(|m| old[&m.node.get()] == old[number])
                    .copied()
                    .collect();
                host.services
                    .handle_transitional(now, old_ring, &along, &mut host.out);
            }
            let installed = InstalledRing {
                id: ring,
                members: &members,
                promised: &BTreeMap::new(),
                absence_max: host.absence_max,
            };
            host.services.handle_regular(now, &installed, &mut host.out);
            host.ring = Some(ring);
            host.up = true;
            host.alone = members.len() == 1;
            host.turn(now);
        }
    }

    /// Orders messages and writes votes until no node has any left.
    fn settle(&mut self) {
        let numbers: Vec<u32> = self.nodes.keys().copied().collect();
        while numbers
            .iter()
            .filter(|&&node| self.write(node) | self.order(node))
            .count()
            > 0
        {}
    }

    /// The disk has written the votes. Returns `false` if there was nothing to write, or if the
    /// disk is full.
    fn write(&mut self, node: u32) -> bool {
        let Some(host) = self.nodes.get_mut(&node).filter(|host| !host.disk.full) else {
            return false;
        };
        let Some((record, votes)) = host.disk.writing.take() else {
            return false;
        };
        host.disk.stored = Some(votes);
        host.disk.damaged = false;
        host.services
            .votequorum
            .as_mut()
            .unwrap()
            .handle_stored(record, &mut host.out);
        host.collect();
        true
    }

    /// Restarts a node as a new incarnation, with the votes that it has stored.
    fn restart(&mut self, node: u32) {
        let disk = self.nodes.remove(&node).map(|host| host.disk);
        self.start(node);
        let damaged = disk.as_ref().is_some_and(|disk| disk.damaged);
        let stored = disk.and_then(|disk| disk.stored);
        let host = self.host(node);
        host.disk.stored.clone_from(&stored);
        host.disk.damaged = damaged;
        let history = match stored {
            _ if damaged => VoteHistory::Unreadable,
            Some(votes) => VoteHistory::Stored(votes),
            None => VoteHistory::FirstStart,
        };
        host.services
            .votequorum
            .as_mut()
            .unwrap()
            .restore(history, None, &mut host.out);
        host.collect();
    }

    fn order(&mut self, node: u32) -> bool {
        let now = self.now;
        let Some(message) = self.nodes.get_mut(&node).and_then(Host::next) else {
            return false;
        };
        let (ring, sender) = (self.nodes[&node].ring, self.nodes[&node].member.node);
        let message: Bytes = [&message.head[..], &message.body[..]].concat().into();
        for host in self.nodes.values_mut().filter(|host| host.ring == ring) {
            let delivery = Delivery {
                sender,
                guarantee: Guarantee::Agreed,
                message: message.clone(),
                rest: Vec::new(),
            };
            host.services.handle_delivery(now, delivery, &mut host.out);
            host.turn(now);
        }
        true
    }

    /// Lets time pass, from one timer to the next.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let next = self
                .nodes
                .values()
                .filter_map(|host| host.services.poll_timeout())
                .min();
            self.now = next.map_or(end, |at| at.max(self.now)).min(end);
            let now = self.now;
            for host in self.nodes.values_mut() {
                // Without this turn, the lease would expire: the token has visited the node many
                // times since the last step.
                host.turn(now);
                let _figures = host.services.handle_timeout(now, &mut host.out);
                host.turn(now);
            }
            self.settle();
            if self.now == end {
                return;
            }
        }
    }

    fn connect(&mut self, node: u32, service: Service) -> Client {
        self.clients += 1;
        let id = ClientId(self.clients);
        let now = self.now;
        let host = self.host(node);
        host.programs.insert(id, Inbox::default());
        host.services.handle_client(
            now,
            id,
            ClientChange::Joined(service, ClientProcess::ROOT),
            &mut host.out,
        );
        Client(node, id)
    }

    /// Connects a client that tracks votequorum with context 9, and one that tracks quorum in
    /// model 1.
    fn listen(&mut self, node: u32) -> (Client, Client) {
        let votes = self.connect(node, Service::Votequorum);
        let flags = TrackFlags::CHANGES_ONLY;
        self.ask(votes, Request::TrackStart { context: 9, flags });
        let quorum = self.connect(node, Service::Quorum);
        self.ask_any(
            quorum,
            AnyRequest::Quorum(quorum::Request::ModelGetType { model: 1 }),
        );
        self.ask_any(
            quorum,
            AnyRequest::Quorum(quorum::Request::TrackStart { flags }),
        );
        (votes, quorum)
    }

    fn ask_any(&mut self, client: Client, request: AnyRequest) -> Vec<AnyReply> {
        let now = self.now;
        let host = self.host(client.0);
        let ring = host.watch(now);
        host.services
            .watch(now, ring, std::iter::empty(), &mut host.out);
        host.services
            .handle_request(now, client.1, request, &mut host.out);
        host.collect();
        std::mem::take(&mut host.program(client).answers)
    }

    /// Submits a request and orders all messages. Returns the status in the reply.
    fn ask(&mut self, client: Client, request: Request) -> CsError {
        let mut answers = self.ask_any(client, AnyRequest::Votequorum(request));
        self.settle();
        answers.append(&mut self.host(client.0).program(client).answers);
        match &answers[..] {
            [AnyReply::Votequorum(Reply::Status(error))] => *error,
            other => panic!("{other:?}"),
        }
    }

    fn info(&mut self, client: Client, nodeid: u32) -> Result<Info, CsError> {
        match self
            .ask_any(client, AnyRequest::Votequorum(Request::GetInfo { nodeid }))
            .remove(0)
        {
            AnyReply::Votequorum(Reply::GetInfo(info)) => info,
            other => panic!("{other:?}"),
        }
    }

    /// Whether a client that asks now is told that the node is quorate.
    fn quorate(&mut self, node: u32) -> bool {
        let client = self.connect(node, Service::Quorum);
        match self
            .ask_any(client, AnyRequest::Quorum(quorum::Request::GetQuorate))
            .remove(0)
        {
            AnyReply::Quorum(quorum::Reply::GetQuorate { quorate }) => quorate,
            other => panic!("{other:?}"),
        }
    }

    fn told(&mut self, client: Client) -> Vec<String> {
        std::mem::take(&mut self.host(client.0).program(client).told)
    }

    fn host(&mut self, node: u32) -> &mut Host {
        self.nodes.get_mut(&node).expect("it was started")
    }

    fn ring(&self, node: u32) -> ClientRingId {
        client_ring(&self.nodes[&node].ring.expect("it is in one"))
    }
}

impl Host {
    fn next(&mut self) -> Option<OrderedMessage> {
        if self.is_stuck {
            return None;
        }
        if let Some(message) = self.sync.pop_front() {
            return Some(message);
        }
        if self.services.barrier.is_complete() {
            self.client.pop_front()
        } else {
            None
        }
    }

    /// The state of the ring. The token visits the node all the time.
    fn watch(&self, now: Instant) -> RingWatch {
        let visit = now - self.token_age;
        let visits = (!self.alone).then_some(Visits {
            previous: visit,
            last: visit,
        });
        RingWatch {
            operational: self.up,
            visits,
        }
    }

    fn turn(&mut self, now: Instant) {
        let ring = self.watch(now);
        self.services
            .watch(now, ring, std::iter::empty(), &mut self.out);
        self.services.check_invariants(now);
        self.collect();
    }

    fn program(&mut self, client: Client) -> &mut Inbox {
        self.programs.get_mut(&client.1).expect("it has connected")
    }

    fn collect(&mut self) {
        for message in self.out.take_messages() {
            match message.class {
                Class::Sync => self.sync.push_back(message),
                Class::Control | Class::Client => self.client.push_back(message),
            }
        }
        for effect in self.out.take_effects() {
            match effect {
                Effect::Reply { client, reply } => {
                    self.programs
                        .get_mut(&client)
                        .expect("it asked")
                        .answers
                        .push(reply);
                }
                Effect::Notify { client, event } => {
                    self.programs
                        .get_mut(&client)
                        .expect("it listens")
                        .told
                        .push(describe(&event));
                }
                Effect::Disconnect { .. } => {}
                Effect::Killed { .. } => self.is_killed = true,
                Effect::StoreVotes { record, votes } => self.disk.writing = Some((record, *votes)),
                other => panic!("services do not request {other:?}"),
            }
        }
    }
}

/// An event in one line, beginning with its id.
fn describe(event: &AnyEvent) -> String {
    match event {
        AnyEvent::Votequorum(Event::Quorum {
            quorate,
            context,
            nodes,
        }) => {
            let nodes: Vec<String> = nodes
                .iter()
                .map(|node| format!("{}{}", node.nodeid, &format!("{:?}", node.state)[..1]))
                .collect();
            format!("3 {} {} {context}", u8::from(*quorate), nodes.join(" "))
        }
        AnyEvent::Votequorum(Event::ExpectedVotes {
            expected_votes,
            context,
        }) => {
            format!("4 {expected_votes} {context}")
        }
        AnyEvent::Votequorum(Event::NodeList {
            ring,
            members,
            context,
        }) => {
            format!("5 {}.{:x} {members:?} {context}", ring.nodeid, ring.seq)
        }
        AnyEvent::Quorum(quorum::Event::QuorumNotification {
            quorate,
            ring,
            members,
        }) => {
            format!(
                "6 {} {}.{:x} {members:?}",
                u8::from(*quorate),
                ring.nodeid,
                ring.seq
            )
        }
        AnyEvent::Quorum(quorum::Event::NodeListNotification {
            ring,
            members,
            joined,
            left,
        }) => {
            format!(
                "7 {}.{:x} {members:?} {joined:?} {left:?}",
                ring.nodeid, ring.seq
            )
        }
        other => panic!("{other:?}"),
    }
}

fn milliseconds(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(ms: u64) -> Instant {
    Instant::ZERO + milliseconds(ms)
}
