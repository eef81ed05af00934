//! A whole cluster in virtual time. One event queue and one seed make every run repeatable.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BinaryHeap, HashSet},
    net::SocketAddr,
    ops::Range,
    panic::Location,
    rc::Rc,
    time::Duration,
};

use api::NodeEvent;
use ipc::message::{ClientId, Reply, cpg::GroupName};
use protocol::{
    BootId, Instant, NodeId,
    crypto::Protection,
    links::{LinkAddress, LinkId, LinkMode, LinkSettings},
    ring::{Boot, TraceEvent},
};
use services::{
    event::EventPosition,
    executive::{Done, Executive, HostFact, NodeInput},
};

use crate::{
    client::Client,
    history::{End, Fate, History, NodeHistory},
    invariants::views_in_step::Merges,
    network::{Arrival, Network, Quality},
    node::{Clock, Identity, Node, Outgoing, Packet, address_on},
    rng::Rng,
    schedule::{Action, Moment},
    workload::Workload,
};

mod arbiters;
mod clients;
mod connections;
mod health_checks;
mod host;
mod injection;
mod links;
mod machines;
mod manual_mode;
pub mod matrix;
mod programs;
mod progress;
mod queries;
mod script;
mod settings;
mod timing;
mod turn;

pub use self::host::HostCosts;
pub use arbiters::{ArbiterDisk, ArbiterMachines};
pub use connections::SessionConnection;
pub use machines::{Cut, Fault, Machine, Machines, Stage};
pub use queries::{DeliveryGap, RingsTold};
pub use settings::{CLUSTER_NAME, Release, settings, with_common_values};
pub use timing::{Timing, default_ring, set_default_window};

/// The seed of a run's randomness, and how to repeat the run.
#[derive(Clone, Debug)]
pub struct Seed {
    /// The number that seeds the random generator.
    pub value: u64,
    /// The shell command that repeats the run.
    pub repeat: String,
}

impl Seed {
    /// The seed of the test at this path, `target::module::test`: the environment variable `SEED`,
    /// or a hash of the path. A hash of the line number would change with every edit above the
    /// test.
    ///
    /// The scenarios are in one folder for each subject. The hash leaves that out, so that a file
    /// keeps its seeds when it moves to another.
    pub fn of_test(path: &str) -> Self {
        let mut names: Vec<&str> = path.split("::").collect();
        if let ["simulator", _subject, ..] = names[..] {
            names.remove(1);
        }
        let own = crate::digest::digest(names.join("::").as_bytes()) >> 16;
        let value = std::env::var("SEED")
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(own);
        let (target, test) = path.split_once("::").unwrap_or((path, ""));
        let test = test.trim_end_matches("::{{closure}}");
        let repeat =
            format!("SEED={value} cargo test --profile gate --workspace --test {target} {test}");
        Self { value, repeat }
    }
}

/// The seed of a test: see [`world::Seed::of_test`](crate::world::Seed::of_test).
#[macro_export]
macro_rules! seed {
    () => {{
        fn here() {}
        let path = std::any::type_name_of_val(&here);
        $crate::world::Seed::of_test(path.trim_end_matches("::here"))
    }};
}

/// The configuration of a simulated cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The timers of all nodes.
    pub timing: Timing,
    /// Encryption and authentication of datagrams.
    pub protection: Protection,
    /// The quality of all paths while no fault is active.
    pub quality: Quality,
    /// The number of links between the nodes, 1 to 8. Each is a network of its own.
    pub links: usize,
    /// Which links carry the frames, if there are several.
    pub link_mode: LinkMode,
    /// The priority of each link, by number.
    pub link_priorities: [u8; LinkId::COUNT],
    /// The shortest and longest time of a disk write.
    pub disk: Range<Duration>,
    /// The largest IP packet, in bytes.
    pub netmtu: u16,
    /// The largest message, and the capacity of a node's send queue.
    pub queue: QueueLimits,
    /// After back-pressure starts, a node still processes the rest of its batch of requests, as the
    /// daemon's server does.
    pub reads_on: bool,
    /// The most frames that the whole ring may send in one rotation.
    pub window_size: u32,
    /// The most frames that one node may send in one visit of the token.
    pub max_messages: u32,
    /// The token may overtake frames (Accelerated Ring).
    pub accelerated: bool,
    /// Rotations without new frames before the token is held.
    pub idle_rotations: u32,
    /// The largest deviation of a clock's rate, in parts per million.
    pub drift: i32,
    /// Groups that clients join on each node as soon as it accepts clients, one client for each.
    pub groups: Vec<&'static str>,
    /// The quorum options; `None` runs without votequorum. The list of nodes is filled in later.
    pub quorum: Option<votes::Options>,
    /// The numbers of the arbiters that the device in `quorum` consists of; see
    /// [`ArbiterMachines`].
    pub arbiters: Vec<usize>,
    /// The node whose half the arbiters should prefer.
    pub preferred: Option<NodeId>,
    /// The nodes' votes, in the order of the nodes. Missing entries count one vote.
    pub votes: Vec<u32>,
    /// What the clients of [`groups`](Self::groups) send in addition to the test's own messages.
    pub workload: Option<Workload>,
    /// The nodes that have another release; see [`World::install`].
    pub releases: BTreeMap<NodeId, Release>,
    /// A machine without a running node answers datagrams with "port unreachable", unless the path
    /// back is cut.
    pub closed_ports: bool,
    /// Each node has a crash notifier process, which tells the others when the node crashes.
    pub crash_notifiers: bool,
    /// Includes the content of every datagram in the run's fingerprint.
    pub trace_datagrams: bool,
    /// The speed of the machines.
    pub hosts: HostCosts,
    /// So many of the first nodes have Proxmox VE installed.
    pub proxmox_hosts: usize,
}

impl Default for Options {
    fn default() -> Self {
        let ring = default_ring();
        Self {
            timing: Timing::default(),
            protection: Protection::Cleartext,
            quality: Quality::default(),
            links: 1,
            link_mode: LinkMode::default(),
            link_priorities: [LinkSettings::PRIORITY_DEFAULT; LinkId::COUNT],
            disk: Duration::from_micros(100)..Duration::from_millis(3),
            netmtu: 1500,
            queue: QueueLimits::default(),
            reads_on: false,
            window_size: ring.window_size,
            max_messages: ring.max_messages,
            accelerated: true,
            idle_rotations: ring.seqno_unchanged_const,
            drift: 100,
            groups: vec!["alpha"],
            quorum: None,
            arbiters: Vec::new(),
            preferred: None,
            votes: Vec::new(),
            workload: None,
            releases: BTreeMap::new(),
            closed_ports: true,
            crash_notifiers: false,
            trace_datagrams: false,
            hosts: HostCosts::FAST,
            proxmox_hosts: 0,
        }
    }
}

impl Options {
    /// The default with corosync's small window, in which a long message or a flood takes many
    /// rotations.
    pub fn narrow() -> Self {
        Self {
            window_size: 50,
            max_messages: 17,
            ..Self::default()
        }
    }

    /// The release that a node has.
    fn release_of(&self, node: NodeId) -> Release {
        self.releases.get(&node).copied().unwrap_or_default()
    }
}

/// Limits of the send queue, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// The largest message.
    pub message: usize,
    /// The most that may wait for the token.
    pub queue: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            message: services::MESSAGE_BYTES_MAX,
            queue: 4 << 20,
        }
    }
}

/// An event that is due in the future.
#[derive(Clone, Debug)]
enum Event {
    /// A datagram arrives at a node.
    Arrive { to: usize, packet: Packet },
    /// A node receives "port unreachable" for an address, with the datagram that it had sent there.
    Unreachable { node: usize, packet: Packet },
    /// A datagram of a node arrives at an arbiter.
    Claim {
        node: usize,
        arbiter: usize,
        datagram: Rc<[u8]>,
    },
    /// A write of an arbiter ends.
    ArbiterDisk { arbiter: usize },
    /// A datagram of an arbiter arrives at a node.
    Answer { node: usize, datagram: Rc<[u8]> },
    /// A node processes its inputs.
    Turn { node: usize, life: u64 },
    /// A node's timer expires.
    Wake { node: usize, life: u64 },
    /// A node's oldest pending write is durable.
    Stored { node: usize, life: u64 },
    /// A node continues after a pause.
    Resume { node: usize, life: u64 },
    /// A client sends its pending requests.
    Act { client: ClientId },
    /// A client with a workload creates its next message.
    Compose { client: ClientId },
    /// A client connects to a node.
    Connect {
        node: usize,
        life: u64,
        group: Box<GroupName>,
        watcher: bool,
    },
    /// A scheduled action, mostly a fault, is carried out.
    Apply { action: Box<Action> },
    /// A daemon with files takes the next step of a job.
    JobStep { node: usize, life: u64, number: u64 },
    /// It may repeat a write that has failed.
    RetryWrite { node: usize, life: u64 },
    /// A fault strikes a machine with files.
    Fault {
        node: usize,
        fault: Fault,
        lasts: Duration,
    },
    /// That fault ends.
    FaultEnds { node: usize, fault: Fault },
}

/// An event with its time. The heap returns the greatest, so the earliest is the greatest; events
/// of the same time are ordered by `number`.
#[derive(Debug)]
struct Scheduled {
    at: Instant,
    number: u64,
    /// Index into `pending`. Events are large and a heap moves its items often, so it holds only
    /// the index.
    slot: usize,
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Scheduled {}

/// A simulated cluster: nodes, network, clocks, disks and clients.
pub struct World {
    /// Everything that nodes and clients observed, for the invariants.
    pub history: History,
    /// The configuration with which nodes start.
    pub options: Options,
    /// The nodes' files, after [`World::set_files`].
    pub machines: Machines,
    /// The arbiters, and the network to them.
    pub arbiters: ArbiterMachines,
    now: Instant,
    rng: Rng,
    pub(crate) seed: Seed,
    queue: BinaryHeap<Scheduled>,
    pending: Vec<Option<Event>>,
    free: Vec<usize>,
    scheduled: u64,
    events: u64,
    /// The current second of virtual time, and its number of events so far. See
    /// [`EVENTS_PER_SECOND_MAX`].
    second: u64,
    second_events: u64,
    nodes: Vec<Node>,
    by_address: BTreeMap<(LinkId, SocketAddr), usize>,
    clients: BTreeMap<ClientId, Client>,
    clients_made: u64,
    sessions: connections::SessionConnections,
    programs: programs::Programs,
    /// The nodes whose daemon has exited because it was evicted under diskless sbd.
    pub evicted: std::collections::BTreeSet<usize>,
    /// One for each link.
    networks: Vec<Network>,
    arrivals: Vec<Arrival>,
    outgoing: Vec<Outgoing>,
    buffers: Vec<Vec<u8>>,
    records: Vec<TraceEvent>,
    /// Frames delivered by the rings of all nodes together.
    pub(crate) frames_delivered: u64,
    /// What each node has reported about frames that did not arrive, with its index.
    pub repairs: Vec<(usize, NodeEvent)>,
    /// If this is set, all events of the nodes are added, each with the node's index and the true
    /// time.
    pub node_events: Option<Vec<(usize, Instant, EventPosition, NodeEvent)>>,
    /// By the index of the node.
    progress: BTreeMap<usize, progress::NodeProgress>,
    traps: Vec<Action>,
    /// Which nodes had quorum until a merge.
    merges: Merges,
    /// The last reply to an operator's request.
    operators_answer: Option<Reply>,
    faults_over: bool,
    /// See [`World::hold_faults`].
    faults_held: Instant,
    /// The health of the nodes, if [`World::watch_health`] was called.
    health: Option<health_checks::Health>,
    /// See [`World::manual`].
    is_manual: bool,
    verbose: bool,
}

impl World {
    /// A cluster of these nodes, all off. Node ids start at one.
    pub fn with_options<'a>(
        seed: Seed,
        names: impl IntoIterator<Item = &'a str>,
        options: Options,
    ) -> Self {
        let mut rng = Rng::new(seed.value);
        // The first network draws from the seed as it did before there were others.
        let (first, mut rest) = (rng.fork(), Rng::new(!seed.value));
        let streams = std::iter::once(first).chain(std::iter::repeat_with(|| rest.fork()));
        let networks = streams
            .take(LinkId::COUNT)
            .map(|stream| Network::new(stream, options.quality))
            .collect();
        let verbose = std::env::var_os("TRACE").is_some();
        if verbose {
            show_logs();
        }
        let mut world = Self {
            history: History::default(),
            options,
            machines: Machines::default(),
            arbiters: ArbiterMachines::new(seed.value),
            now: Instant::ZERO,
            rng,
            seed,
            queue: BinaryHeap::new(),
            pending: Vec::new(),
            free: Vec::new(),
            scheduled: 0,
            events: 0,
            second: 0,
            second_events: 0,
            nodes: Vec::new(),
            by_address: BTreeMap::new(),
            clients: BTreeMap::new(),
            clients_made: 0,
            sessions: connections::SessionConnections::default(),
            programs: programs::Programs::default(),
            evicted: Default::default(),
            networks,
            arrivals: Vec::new(),
            outgoing: Vec::new(),
            buffers: Vec::new(),
            records: Vec::new(),
            frames_delivered: 0,
            repairs: Vec::new(),
            node_events: None,
            progress: BTreeMap::new(),
            traps: Vec::new(),
            merges: Merges::default(),
            operators_answer: None,
            faults_over: false,
            faults_held: Instant::ZERO,
            health: None,
            is_manual: false,
            verbose,
        };
        for name in names {
            let id = u32::try_from(world.nodes.len() + 1).expect("few nodes");
            world.add(name, id, true, 0);
        }
        world
    }

    /// Adds a machine to the network. Its node is off.
    pub fn add(&mut self, name: &str, id: u32, expected: bool, key: u8) {
        let index = self.nodes.len();
        let id = NodeId::new(id).expect("node numbers count from one");
        let links = LinkId::all().take(self.options.links);
        let addresses = links.map(|link| (link, address_on(link, index))).collect();
        let identity = Identity {
            name: name.to_owned(),
            id,
            addresses,
            expected,
            key,
        };
        let offset = Duration::from_nanos(self.rng.below(1 << 50));
        let spread = u64::from(self.options.drift.unsigned_abs()) * 2 + 1;
        let drift =
            i32::try_from(self.rng.below(spread)).expect("small") - self.options.drift.abs();
        let nodeid = id.get();
        self.history.nodes.push(NodeHistory {
            name: name.to_owned(),
            nodeid,
            lives: Vec::new(),
        });
        self.nodes
            .push(Node::new(identity, Clock { offset, drift }));
        self.register(index);
    }

    /// The current virtual time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Events processed so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The random generator of the simulation.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// All machines, in the order in which they were added.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// All clients, including disconnected ones.
    pub fn clients(&self) -> impl Iterator<Item = &Client> {
        self.clients.values()
    }

    /// Runs the simulation for `duration` of virtual time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now + duration);
    }

    /// Runs the simulation until `end`.
    pub fn run_until(&mut self, end: Instant) {
        while self.queue.peek().is_some_and(|next| next.at <= end) {
            let Some(Scheduled { at, slot, .. }) = self.queue.pop() else {
                break;
            };
            self.look_until(at);
            let Some(event) = self.pending[slot].take() else {
                break;
            };
            self.free.push(slot);
            self.count(at);
            self.now = at;
            self.history.begin_step(at);
            self.handle(event);
        }
        self.look_until(end);
        self.now = self.now.max(end);
    }

    /// Counts events, and fails the test if nodes answer each other without end.
    fn count(&mut self, at: Instant) {
        self.events += 1;
        let second = at.as_nanos() / NANOS_PER_SECOND;
        if second != self.second {
            (self.second, self.second_events) = (second, 0);
        }
        self.second_events += 1;
        // Each node may send to all others at once.
        let crowds = self.nodes.len().div_ceil(CROWD) as u64;
        let most = EVENTS_PER_SECOND_MAX * crowds * crowds;
        assert!(
            self.second_events < most,
            "a packet flood: {most} events within a second"
        );
    }

    /// The index of the node with this name. Fails the test if there is none.
    #[track_caller]
    pub fn index(&self, name: &str) -> usize {
        let found = self
            .nodes
            .iter()
            .position(|node| node.identity.name == name);
        found.unwrap_or_else(|| panic!("{}: there is no node {name}", Location::caller()))
    }

    /// Starts a node that is off.
    pub fn start(&mut self, index: usize) {
        let identities: Vec<&Identity> = self.nodes.iter().map(|node| &node.identity).collect();
        let settings = settings(&self.options, &identities, index);
        self.start_with(index, |boot, now| Executive::new(settings, boot, now));
    }

    /// Starts a node that is off, as `create` makes it.
    pub fn start_with(&mut self, index: usize, create: impl FnOnce(Boot, Instant) -> Executive) {
        let node = &mut self.nodes[index];
        assert!(
            node.executive.is_none(),
            "{} runs already",
            node.identity.name
        );
        let (id, seed) = (BootId(self.rng.next()), self.rng.next());
        let boot = Boot {
            id,
            seed,
            entropy: Default::default,
            ring_seq: node.disk.ring_seq(),
        };
        // The hardest case for the leases: the machine has booted in no time.
        let down_since = std::mem::take(&mut node.has_rebooted).then_some(node.latest);
        let now = node.clock.local(self.now).max(node.latest);
        node.latest = now;
        let mut executive = create(boot, now);
        if index < self.options.proxmox_hosts {
            executive.handle(now, NodeInput::Host(HostFact::ProxmoxInstalled));
        }
        if !self.is_manual {
            executive.ring_trace().switch_on();
        }
        let unix_time = self.nodes[index].wall_clock.read(self.now);
        executive.restore(
            now,
            unix_time,
            boot.ring_seq,
            self.nodes[index].disk.votes_for_start(),
            down_since,
        );
        self.propose_key(index, &mut executive);
        self.nodes[index].executive = Some(Box::new(executive));
        self.nodes[index].addresses = self.nodes[index].identity.addresses.clone();
        self.nodes[index].came = self.health.as_ref().map(|_| HashSet::new());
        self.nodes[index].came_again = 0;
        self.history.begin_step(self.now);
        let soon = self.nodes[index]
            .stopped_at
            .is_some_and(|at| self.now.since(at) < self.options.timing.token_timeout);
        if soon {
            self.history.points.meet("restart within the token timeout");
        }
        self.history.node_started(index, id, boot.ring_seq);
        self.log(index, || {
            format!("starts as {id} with ring sequence {}", boot.ring_seq)
        });
        self.wants_turn(index);
    }

    /// Sets a machine's time of day.
    pub fn set_wall_clock(&mut self, index: usize, clock: crate::node::WallClock) {
        self.nodes[index].wall_clock = clock;
    }

    /// Sets the ring sequence that a node finds on its disk at its next start.
    pub fn set_disk(&mut self, index: usize, seq: protocol::RingSeq) {
        self.nodes[index].disk.roll_back(seq);
    }

    /// Ends a node at once. Its clients lose their connections.
    pub fn stop(&mut self, index: usize, end: End) {
        let Some(executive) = &self.nodes[index].executive else {
            return;
        };
        let allows_notice = executive.inspect().allows_crash_notice();
        self.log(index, || format!("ends: {end:?}"));
        if end == End::Left && self.nodes[index].disk_free <= self.now + Duration::from_secs(1) {
            // The daemon waits so long for its last writes.
            while self.nodes[index].disk.complete().is_some() {}
        }
        self.nodes[index].disk.crash(&mut self.rng);
        self.nodes[index].stop();
        self.end_daemon(index, end);
        self.nodes[index].stopped_at = Some(self.now);
        self.history.begin_step(self.now);
        self.history.node_ended(index, end);
        let notice = std::mem::take(&mut self.nodes[index].crash_notice);
        if end == End::Crashed && allows_notice {
            self.send_crash_notice(index, &notice);
        }
        for client in self
            .clients
            .values_mut()
            .filter(|client| client.node == index)
        {
            if client.state != crate::client::State::Gone {
                client.state = crate::client::State::Gone;
                self.history.disconnected(client.id, Fate::NodeEnded);
            }
        }
    }

    /// Switches a machine on or off. One that is off sends no crash notice, and no "port
    /// unreachable".
    pub fn set_powered(&mut self, index: usize, is_powered: bool) {
        self.nodes[index].is_powered = is_powered;
        if !is_powered {
            self.nodes[index].has_rebooted = true;
            self.nodes[index].crash_notice.clear();
        }
    }

    /// Pauses a node's process. Datagrams and requests wait until it continues.
    pub fn pause_node(&mut self, index: usize, duration: Duration) {
        let until = self.now + duration;
        let node = &mut self.nodes[index];
        if node.executive.is_some() {
            node.paused_until = Some(until);
            let life = node.life;
            self.schedule(until, Event::Resume { node: index, life });
            self.history.paused(index, until, duration);
            self.log(index, || format!("is paused for {duration:?}"));
        }
    }

    /// Pauses a whole machine. Its clock stops too, so the node cannot measure the pause.
    pub fn stall_node(&mut self, index: usize, duration: Duration) {
        if self.nodes[index].executive.is_some() && self.nodes[index].paused_until.is_none() {
            self.nodes[index].stalled_since = Some(self.now);
            self.pause_node(index, duration);
        }
    }

    /// Resumes all paused nodes and disks, and cancels all scheduled faults.
    pub fn end_faults(&mut self) {
        self.faults_over = true;
        self.traps.clear();
        self.networks.iter_mut().for_each(Network::cure);
        for index in 0..self.nodes.len() {
            self.nodes[index].crash_after = None;
            self.nodes[index].crash_at_store = None;
            self.nodes[index].disk_free = self.now;
            if self.nodes[index].disk_takes.take().is_some() {
                // The pending writes have completion times from the slow disk, which may be never.
                let life = self.nodes[index].life;
                for _ in 0..self.nodes[index].disk.pending() {
                    self.schedule(self.now, Event::Stored { node: index, life });
                }
            }
            self.nodes[index].leave_asked = false;
            if self.nodes[index].paused_until.is_some() {
                self.nodes[index].paused_until = Some(self.now);
                self.resume(index);
            }
        }
    }

    /// Kills a node's process in the middle of its work, after this many more effects.
    pub fn crash_after_effects(&mut self, index: usize, effects: u32) {
        if self.nodes[index].executive.is_some() {
            self.nodes[index].crash_after = Some(effects);
        }
    }

    /// Asks a node to leave the cluster.
    pub fn leave_node(&mut self, index: usize) {
        if self.nodes[index].executive.is_some() {
            self.nodes[index].leave_asked = true;
            self.nodes[index].leaving = true;
            self.wants_turn(index);
        }
    }

    /// Delivers a copy of an earlier datagram again. If datagrams are sealed, the copy sometimes
    /// goes to another node. A cleartext datagram does not prove its receiver, so its copy goes
    /// only to the original one.
    pub fn replay(&mut self) {
        let used = self.options.links;
        let link = if used > 1 { self.rng.index(used) } else { 0 };
        let Some(captured) = self.networks[link].pick_captured() else {
            return;
        };
        let sealed = !matches!(self.options.protection, Protection::Cleartext);
        let elsewhere = sealed && self.rng.chance(200);
        let to = if elsewhere {
            self.rng.index(self.nodes.len())
        } else {
            captured.to
        };
        let link = LinkId::all().nth(link).expect("the number of a link");
        let Some(address) = self.nodes[captured.from].addresses.on(link) else {
            return;
        };
        let source = LinkAddress { link, address };
        self.schedule(
            self.now,
            Event::Arrive {
                to,
                packet: Packet {
                    source,
                    datagram: captured.datagram,
                },
            },
        );
    }

    /// Delivers a datagram that the test has made.
    pub fn inject(&mut self, source: impl Into<LinkAddress>, to: usize, bytes: &[u8]) {
        let packet = Packet {
            source: source.into(),
            datagram: bytes.into(),
        };
        self.schedule(self.now, Event::Arrive { to, packet });
    }

    fn schedule(&mut self, at: Instant, event: Event) {
        self.scheduled += 1;
        let slot = self.free.pop().unwrap_or(self.pending.len());
        if slot == self.pending.len() {
            self.pending.push(Some(event));
        } else {
            self.pending[slot] = Some(event);
        }
        self.queue.push(Scheduled {
            at: at.max(self.now),
            number: self.scheduled,
            slot,
        });
    }

    fn handle(&mut self, event: Event) {
        let alive = |world: &Self, node: usize, life: u64| {
            world.nodes[node].executive.is_some() && world.nodes[node].life == life
        };
        match event {
            Event::Arrive { to, packet } => {
                if self.nodes[to].executive.is_some() {
                    self.nodes[to].receive(packet, self.options.hosts.socket_overhead_bytes);
                    self.wants_turn(to);
                } else if self.options.closed_ports && self.nodes[to].is_powered {
                    self.refuse(to, packet);
                }
            }
            Event::Unreachable { node, packet } if self.nodes[node].executive.is_some() => {
                self.nodes[node].refusals.push(packet);
                self.wants_turn(node);
            }
            Event::Claim {
                node,
                arbiter,
                datagram,
            } => self.on_claim(node, arbiter, &datagram),
            Event::ArbiterDisk { arbiter } => self.on_arbiter_disk(arbiter),
            Event::Answer { node, datagram } if self.nodes[node].executive.is_some() => {
                self.nodes[node].arbiter_answers.push(datagram);
                self.wants_turn(node);
            }
            Event::Turn { node, life } if alive(self, node, life) => self.turn(node),
            Event::Wake { node, life } if alive(self, node, life) => self.woken(node),
            Event::Stored { node, life } if alive(self, node, life) => self.stored(node),
            Event::Resume { node, life } if alive(self, node, life) => self.resume(node),
            Event::Connect {
                node,
                life,
                group,
                watcher,
            } if alive(self, node, life) => {
                self.connected(node, *group, watcher);
            }
            Event::JobStep { node, life, number } if alive(self, node, life) => {
                self.step_job(node, number);
            }
            Event::RetryWrite { node, life } if alive(self, node, life) => self.retry_write(node),
            Event::Fault { node, fault, lasts } => self.begin_fault(node, fault, lasts),
            Event::FaultEnds { node, fault } => self.end_fault(node, fault),
            Event::Unreachable { .. }
            | Event::Answer { .. }
            | Event::JobStep { .. }
            | Event::RetryWrite { .. }
            | Event::Turn { .. }
            | Event::Wake { .. }
            | Event::Stored { .. }
            | Event::Resume { .. }
            | Event::Connect { .. } => {}
            Event::Act { client } => self.act(client),
            Event::Compose { client } => self.compose(client),
            Event::Apply { action } => self.apply(*action),
        }
    }

    /// Handles an expired wake-up. The node's timer may have moved since it was scheduled.
    fn woken(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.wake_at != Some(self.now) {
            // An earlier wake-up replaced this one. If both scheduled a successor, the number of
            // wake-ups would grow without end.
            return;
        }
        node.wake_at = None;
        let timeout = node.executive.as_deref().and_then(Executive::poll_timeout);
        match timeout {
            Some((at, _)) if at > node.clock.local(self.now).max(node.latest) => {
                self.wake(index, at);
            }
            Some(_) => self.wants_turn(index),
            None => {}
        }
    }

    /// Ends a pause. If a longer pause has started meanwhile, the end of the earlier one is
    /// ignored.
    fn resume(&mut self, index: usize) {
        if self.nodes[index]
            .paused_until
            .is_some_and(|until| until <= self.now)
        {
            self.nodes[index].paused_until = None;
            self.nodes[index].just_resumed = true;
            self.go_on_with_old_clock(index);
            self.log(index, || "resumes".to_owned());
            self.wants_turn(index);
        }
    }

    /// Sets the clock back by the time for which the machine was paused.
    fn go_on_with_old_clock(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(since) = node.stalled_since.take() {
            node.clock.fall_back(self.now.since(since));
            node.clock_fell_back = Some(self.now);
            node.wake_at = None;
        }
    }

    fn stored(&mut self, index: usize) {
        // A disk completes writes even while the node's process is paused.
        if let Some(done) = self.nodes[index].disk.complete() {
            if let Done::RingSeqStored(seq) = done {
                self.history.stored(index, seq);
                if self.nodes[index].crash_at_store == Some(Moment::AfterStore) {
                    self.stop(index, End::Crashed);
                    return;
                }
            }
            self.nodes[index].done.push_back(done);
            self.wants_turn(index);
        }
    }

    /// Schedules a turn for a node as soon as it is not busy.
    fn wants_turn(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.is_up() && node.turn_at.is_none() {
            let at = self.now.max(node.busy_until);
            node.turn_at = Some(at);
            let life = node.life;
            self.schedule(at, Event::Turn { node: index, life });
        }
    }

    /// Prints what a test does, if the environment variable `TRACE` is set.
    pub fn tell(&self, line: impl FnOnce() -> String) {
        if self.verbose {
            eprintln!("{} !!! {}", self.now, line());
        }
    }

    /// Prints a line if the environment variable `TRACE` is set.
    fn log(&self, index: usize, line: impl FnOnce() -> String) {
        if self.verbose {
            eprintln!(
                "{} {:>3} {}",
                self.now,
                self.nodes[index].identity.name,
                line()
            );
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "seed {}, at {}. Repeat: {}",
                self.seed.value, self.now, self.seed.repeat
            );
        }
    }
}

/// Prints the nodes' log. The spans carry the virtual time.
fn show_logs() {
    let debug = tracing_subscriber::filter::LevelFilter::DEBUG;
    let lines = tracing_subscriber::fmt()
        .without_time()
        .with_ansi(false)
        .with_max_level(debug);
    // Only the first subscriber in a process can be installed; later calls fail and change nothing.
    drop(lines.with_writer(std::io::stderr).try_init());
}

/// A cluster of eight nodes with 1 MiB messages makes some hundred thousand.
const EVENTS_PER_SECOND_MAX: u64 = 1_000_000;
/// [`EVENTS_PER_SECOND_MAX`] applies to this many nodes.
const CROWD: usize = 64;
const NANOS_PER_SECOND: u64 = 1_000_000_000;
