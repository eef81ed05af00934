//! One machine of the cluster: its node, clock and disk, and its pending inputs.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ipc::message::{ClientId, Event, Request, RingId, quorum};
use protocol::{
    Instant, NodeId,
    links::{Addresses, LinkAddress, LinkId},
};
use services::executive::{Done, Effect, Executive, FlowControl, SessionId, SessionInput};

use crate::{disk::Disk, invariants::views_in_step::Views, schedule::Moment};

/// A node's clock. It has its own origin, and its rate deviates a little.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The clock's value at the simulator's time zero.
    pub offset: Duration,
    /// The deviation of the rate in parts per million. Positive is fast.
    pub drift: i32,
}

impl Clock {
    /// The clock's value at the simulator's time `now`.
    pub fn local(self, now: Instant) -> Instant {
        Instant::from_nanos(scale(now.as_nanos(), self.rate(), MILLION, 0)) + self.offset
    }

    /// The earliest simulator time at which the clock shows at least `local`.
    pub fn global(self, local: Instant) -> Instant {
        if local == Instant::NEVER {
            return Instant::NEVER;
        }
        let elapsed = local
            .as_nanos()
            .saturating_sub((Instant::ZERO + self.offset).as_nanos());
        Instant::from_nanos(scale(elapsed, MILLION, self.rate(), self.rate() - 1))
    }

    /// Moves the clock ahead by `gap` and changes its rate.
    pub fn change(&mut self, now: Instant, gap: Duration, drift: i32) {
        let shown = self.local(now).since(Instant::ZERO) + gap;
        self.drift = drift;
        let elapsed = Duration::from_nanos(scale(now.as_nanos(), self.rate(), MILLION, 0));
        self.offset = shown.saturating_sub(elapsed);
    }

    /// Moves the clock back by the time for which the machine was paused.
    pub fn fall_back(&mut self, by: Duration) {
        self.offset = self.offset.saturating_sub(by);
    }

    fn rate(self) -> u64 {
        MILLION.saturating_add_signed(i64::from(self.drift))
    }
}

/// A machine's time of day.
#[derive(Clone, Copy, Debug)]
pub enum WallClock {
    /// It always shows 1970.
    Unset,
    /// It is ahead of the true time by so much.
    Ahead(Duration),
}

impl WallClock {
    /// It shows the true time.
    pub const RIGHT: Self = Self::Ahead(Duration::ZERO);

    /// The time since 1970 that it shows at the simulator's time `now`.
    pub fn read(self, now: Instant) -> Duration {
        match self {
            Self::Unset => Duration::ZERO,
            Self::Ahead(error) => UNIX_START + now.since(Instant::ZERO) + error,
        }
    }
}

/// The true time since 1970 at the simulator's time zero.
const UNIX_START: Duration = Duration::from_secs(1_800_000_001);

const MILLION: u64 = 1_000_000;

/// `(nanos * times + more) / parts`. Clocks are read in every turn, and a 128-bit division takes
/// much longer.
fn scale(nanos: u64, times: u64, parts: u64, more: u64) -> u64 {
    match nanos
        .checked_mul(times)
        .and_then(|product| product.checked_add(more))
    {
        Some(product) => product / parts,
        None => {
            let product = u128::from(nanos) * u128::from(times) + u128::from(more);
            u64::try_from(product / u128::from(parts)).unwrap_or(u64::MAX)
        }
    }
}

/// A datagram in the socket's buffer.
#[derive(Clone, Debug)]
pub struct Packet {
    /// The claimed sender, and the link over which the datagram came. The address may be forged.
    pub source: LinkAddress,
    /// The content.
    pub datagram: Rc<[u8]>,
}

/// An outgoing datagram.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The receiver's address, and the link over which the datagram goes.
    pub to: LinkAddress,
    /// The content. It is shared, because one sealed frame often goes to all peers.
    pub datagram: Rc<[u8]>,
}

/// An input of a client, as the ipc server passes it on.
#[derive(Clone, Debug)]
pub enum ClientInput {
    /// The client has connected.
    Joined(ClientId),
    /// A model of a program has connected to this service.
    Program(
        ClientId,
        ipc::message::Service,
        services::executive::ClientProcess,
    ),
    /// A request of the client, with the number of the message that it completes.
    Request(ClientId, Request, Option<u64>),
    /// The client has disconnected.
    Gone(ClientId),
    /// An operator's client connects to votequorum, sends one request and disconnects.
    Operator(Request),
    /// A command of the admin API.
    Command(services::executive::CommandId, api::Command),
    /// An input of a session.
    Session(SessionId, SessionInput),
    /// [`LISTENER`] connects and subscribes to quorum changes.
    Listener,
}

/// A client on each node that is subscribed to the quorum service, if the cluster uses quorum.
pub const LISTENER: ClientId = ClientId(u64::MAX - 1);
/// Its connection to votequorum.
pub const VOTES_LISTENER: ClientId = ClientId(u64::MAX - 2);

/// An operator's client. Only one runs at a time.
pub const OPERATOR: ClientId = ClientId(u64::MAX);

impl ClientInput {
    /// The client that the input belongs to.
    pub fn client(&self) -> ClientId {
        match self {
            Self::Joined(client)
            | Self::Program(client, ..)
            | Self::Request(client, ..)
            | Self::Gone(client) => *client,
            Self::Operator(_) | Self::Command(..) | Self::Session(..) => OPERATOR,
            Self::Listener => LISTENER,
        }
    }
}

/// The fixed properties of a node.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The node's name in the test.
    pub name: String,
    /// The node id.
    pub id: NodeId,
    /// The node's addresses, as the configuration files of all nodes have them. A node that runs
    /// reads them at the next reload.
    pub addresses: Addresses,
    /// The node is in the others' configuration and should form a ring with them. False for
    /// impostors.
    pub expected: bool,
    /// Changes the cluster key if it is not zero.
    pub key: u8,
}

/// The address on link 0 of the node at this index.
pub fn address(index: usize) -> SocketAddr {
    address_on(LinkId::default(), index)
}

/// The address on a link of the node at this index.
pub fn address_on(link: LinkId, index: usize) -> SocketAddr {
    let host = u8::try_from(index + 1).expect("fewer than 255 nodes");
    SocketAddr::from((Ipv4Addr::new(10, 0, link.get(), host), 5405))
}

/// A node, running or not.
pub struct Node {
    /// The fixed properties.
    pub identity: Identity,
    /// The running node. It is boxed, because it is moved out and in at every turn.
    pub executive: Option<Box<Executive>>,
    /// The machine is switched on, with or without a running node.
    pub is_powered: bool,
    /// The machine was switched off after the last start of a node.
    pub has_rebooted: bool,
    /// Counts the starts. Events for an earlier incarnation are ignored.
    pub life: u64,
    /// The addresses of its sockets, one for each link.
    pub addresses: Addresses,
    /// The node's clock.
    pub clock: Clock,
    /// Its time of day.
    pub wall_clock: WallClock,
    /// The latest time that was passed to the machine. Its time must never go backwards.
    pub latest: Instant,
    /// The node's stable storage.
    pub disk: Disk,
    /// Datagrams in the socket's receive buffer.
    pub packets: VecDeque<Packet>,
    /// The total length of `packets` in bytes.
    pub packet_bytes: usize,
    /// Digests of all datagrams that this incarnation has read, if the simulation watches the
    /// nodes' health.
    pub came: Option<HashSet<u64>>,
    /// The number of datagrams that this incarnation has read more than once, not counting the
    /// first copies.
    pub came_again: u64,
    /// "Port unreachable" messages: the node's own datagrams, with the unreachable address as
    /// `source`.
    pub refusals: Vec<Packet>,
    /// Datagrams of arbiters that wait for the next turn.
    pub(crate) arbiter_answers: Vec<Rc<[u8]>>,
    /// Clients' inputs that the node has not read.
    pub inputs: VecDeque<ClientInput>,
    /// Completed effects that the node has not handled.
    pub done: VecDeque<Done>,
    /// In a [manual](crate::world::World::manual) simulation: effects that the test has not taken.
    pub effects: Vec<Effect>,
    /// A request to leave that the node has not handled.
    pub leave_asked: bool,
    /// The current flow control for clients.
    pub flow: FlowControl,
    /// Clients that the node holds alone.
    pub held: BTreeSet<ClientId>,
    /// The node accepts clients.
    pub ready: bool,
    /// The ring and its members, if the last notification to [`LISTENER`] was "quorate".
    pub quorate_view: Option<(RingId, Arc<[u32]>)>,
    /// The views that its clients were told last.
    pub views: Views,
    /// How often [`LISTENER`] was notified of the loss of quorum, over all incarnations.
    pub quorum_losses: u32,
    /// The node has had no turn since its pause. Its clients cannot run before that turn.
    pub just_resumed: bool,
    /// The end of the current pause.
    pub paused_until: Option<Instant>,
    /// The time since which the whole machine is paused, and its clock with it.
    pub stalled_since: Option<Instant>,
    /// When the machine last continued after that. Since then its clock is behind.
    pub clock_fell_back: Option<Instant>,
    /// When its clock last jumped ahead.
    pub clock_jumped: Option<Instant>,
    /// The node was asked to leave the cluster.
    pub leaving: bool,
    /// The time of its next turn.
    pub turn_at: Option<Instant>,
    /// The time of the next wake-up for the node's timer.
    pub wake_at: Option<Instant>,
    /// The end of the current turn.
    pub busy_until: Instant,
    /// The number of effects until the node crashes.
    pub crash_after: Option<u32>,
    /// The node crashes before or after its next write.
    pub crash_at_store: Option<Moment>,
    /// The duration of its writes, if different from that of other nodes.
    pub disk_takes: Option<Range<Duration>>,
    /// The time at which its last write will be durable.
    pub disk_free: Instant,
    /// What its crash notifier process sends if the node crashes.
    pub crash_notice: Vec<Outgoing>,
    /// The end of its last incarnation.
    pub stopped_at: Option<Instant>,
    /// Timeouts in a row that were due again at once.
    pub spins: u32,
    /// Visits of the token, over all incarnations.
    pub visits: u64,
    /// Reloads applied, over all incarnations.
    pub reloads: u64,
    /// The cluster key that is stored beside the key file: another node has distributed it.
    pub offered_key: Option<u8>,
    /// The reload in progress is for that key.
    pub changes_key: bool,
}

impl Node {
    /// A node that is off.
    pub fn new(identity: Identity, clock: Clock) -> Self {
        Self {
            addresses: identity.addresses.clone(),
            identity,
            executive: None,
            is_powered: true,
            has_rebooted: false,
            life: 0,
            clock,
            wall_clock: WallClock::RIGHT,
            latest: Instant::ZERO,
            disk: Disk::default(),
            packets: VecDeque::new(),
            packet_bytes: 0,
            came: None,
            came_again: 0,
            refusals: Vec::new(),
            arbiter_answers: Vec::new(),
            inputs: VecDeque::new(),
            done: VecDeque::new(),
            effects: Vec::new(),
            leave_asked: false,
            flow: FlowControl::Open,
            held: BTreeSet::new(),
            ready: false,
            quorate_view: None,
            views: Views::default(),
            quorum_losses: 0,
            just_resumed: false,
            paused_until: None,
            stalled_since: None,
            clock_fell_back: None,
            clock_jumped: None,
            leaving: false,
            turn_at: None,
            wake_at: None,
            busy_until: Instant::ZERO,
            crash_after: None,
            crash_at_store: None,
            disk_takes: None,
            disk_free: Instant::ZERO,
            crash_notice: Vec::new(),
            stopped_at: None,
            spins: 0,
            visits: 0,
            reloads: 0,
            offered_key: None,
            changes_key: false,
        }
    }

    /// Whether the node is running and not paused.
    pub fn is_up(&self) -> bool {
        self.executive.is_some() && self.paused_until.is_none()
    }

    /// Adds a datagram to the socket's buffer. It is dropped if the buffer is full.
    pub fn receive(&mut self, packet: Packet, overhead_bytes: usize) {
        let used = self.packet_bytes + self.packets.len() * overhead_bytes;
        if used + packet.datagram.len() <= SOCKET_BYTES_MAX {
            self.packet_bytes += packet.datagram.len();
            self.packets.push_back(packet);
        }
    }

    /// The current flow control for one client.
    pub fn flow_of(&self, client: ClientId) -> FlowControl {
        if self.held.contains(&client) {
            FlowControl::MulticastsHeld
        } else {
            self.flow
        }
    }

    /// Whether no client is held.
    pub fn is_open(&self) -> bool {
        self.flow == FlowControl::Open && self.held.is_empty()
    }

    /// Removes the next input that the ipc server would read. Requests of a client that flow
    /// control holds are read up to its next multicast, unless `reads_on` is set.
    pub fn next_input(&mut self, reads_on: bool) -> Option<ClientInput> {
        let position = self.next_readable(reads_on)?;
        self.inputs.remove(position)
    }

    /// Whether [`next_input`](Self::next_input) would return an input.
    pub fn has_input(&self) -> bool {
        self.next_readable(false).is_some()
    }

    fn next_readable(&self, reads_on: bool) -> Option<usize> {
        if reads_on || self.is_open() {
            return (!self.inputs.is_empty()).then_some(0);
        }
        let mut blocked = BTreeSet::new();
        self.inputs.iter().position(|input| match input {
            ClientInput::Request(client, request, _) => {
                let waits = request.is_multicast() && self.flow_of(*client) != FlowControl::Open;
                !blocked.contains(client) && (!waits || !blocked.insert(*client))
            }
            _ => true,
        })
    }

    /// Records a notification to [`LISTENER`].
    pub fn hear(&mut self, event: &Event) {
        if let Event::Quorum(quorum::Event::QuorumNotification {
            quorate,
            ring,
            members,
        }) = event
        {
            self.quorum_losses += u32::from(self.quorate_view.is_some() && !quorate);
            self.quorate_view = quorate.then(|| (*ring, Arc::clone(members)));
        }
    }

    /// Ends the node's process. Everything except the disk and the totals is lost.
    pub fn stop(&mut self) {
        self.executive = None;
        self.life += 1;
        self.packets.clear();
        self.packet_bytes = 0;
        self.refusals.clear();
        self.arbiter_answers.clear();
        self.inputs.clear();
        self.done.clear();
        self.effects.clear();
        self.leave_asked = false;
        self.flow = FlowControl::Open;
        self.held.clear();
        self.ready = false;
        self.quorate_view = None;
        self.views = Views::default();
        self.paused_until = None;
        self.leaving = false;
        self.turn_at = None;
        self.wake_at = None;
        self.crash_after = None;
        self.crash_at_store = None;
        self.changes_key = false;
    }
}

/// The size of the socket's receive buffer, in bytes.
const SOCKET_BYTES_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_off_still_wakes_in_time() {
        for drift in [-500, 0, 1, 500] {
            let clock = Clock {
                offset: Duration::from_secs(77),
                drift,
            };
            for nanos in [0, 1, 999, 1_000_000_007, 3_600_000_000_123] {
                let local = Instant::from_nanos(nanos) + clock.offset;
                let global = clock.global(local);
                assert!(clock.local(global) >= local);
                assert!(
                    global == Instant::ZERO
                        || clock.local(global - Duration::from_nanos(2)) < local
                );
            }
            assert_eq!(clock.global(Instant::NEVER), Instant::NEVER);
        }
    }

    #[test]
    fn a_clock_jumps_ahead_and_changes_its_rate_without_going_back() {
        let mut clock = Clock {
            offset: Duration::from_secs(77),
            drift: 500,
        };
        let now = Instant::ZERO + Duration::from_secs(40);
        let before = clock.local(now);
        clock.change(now, Duration::ZERO, -500);
        assert_eq!(clock.local(now), before);
        clock.change(now, Duration::from_secs(3), 0);
        assert_eq!(clock.local(now), before + Duration::from_secs(3));
        let later = now + Duration::from_secs(10);
        assert_eq!(
            clock.local(later).since(clock.local(now)),
            Duration::from_secs(10)
        );
    }
}
