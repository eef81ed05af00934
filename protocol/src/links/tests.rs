//! Links through an in-memory network, in virtual time.

use std::{collections::BTreeMap, time::Duration};

use zeroize::Zeroizing;

use super::{
    endpoint::Fault,
    frame::{Challenge, LinkFrame},
    prober::Jitter,
    *,
};
use crate::crypto::{ClusterKey, Protection, Sealer};

mod awaited;
mod clones;
mod crash_notice;
mod drops;
mod duplicates;
mod flood;
mod icmp;
mod keyring;
mod path;
mod reconfigure;
mod redundancy;
mod relay;
mod replay;
mod samples;
mod sender_keys;
mod sessions;
mod sizes;
mod versions;

const LATENCY: Duration = Duration::from_millis(1);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn member(id: u32, boot: u64) -> Member {
    Member {
        node: node(id),
        boot: BootId(boot),
    }
}

fn down(member: Member, cause: DownCause) -> LinkEvent {
    LinkEvent::PeerDown { member, cause }
}

/// The configured address of node `id` on link 0.
fn home(id: u32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(id).unwrap()], 5405))
}

/// The address on this link of the node that has `home` on link 0. The second byte is the number of
/// the link.
fn on_link(home: SocketAddr, link: u8) -> SocketAddr {
    let SocketAddr::V4(address) = home else {
        return home;
    };
    let [net, _, subnet, host] = address.ip().octets();
    (([net, link, subnet, host]), address.port()).into()
}

/// An address with the number of its link.
fn placed(address: SocketAddr) -> LinkAddress {
    let number = match address {
        SocketAddr::V4(address) => address.ip().octets()[1],
        SocketAddr::V6(_) => 0,
    };
    LinkAddress {
        link: LinkId::new(number).unwrap(),
        address,
    }
}

fn protection(key: u8) -> Protection {
    Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![key; 32])))
}

/// Settings of node `id` in a cluster of nodes 1 to `nodes`.
fn settings(id: u32, nodes: u32) -> LinkSettings {
    let peers = (1..=nodes)
        .filter(|peer| *peer != id)
        .map(|peer| PeerSettings {
            node: node(peer),
            addresses: home(peer).into(),
        })
        .collect();
    LinkSettings::new(node(id), protection(7), "alpha".to_owned(), peers)
}

/// A running incarnation of a node.
struct Host {
    links: Links,
    address: SocketAddr,
    member: Member,
    events: Vec<(Instant, LinkEvent)>,
    /// The [`LinkEvent::Path`] events it received.
    paths: Vec<(Member, usize)>,
    /// The number of [`LinkEvent::Losses`].
    loss_reports: usize,
    /// Why a peer that greets was last reported not to connect.
    unanswered: Option<DownCause>,
    frames: Vec<(Member, Vec<u8>)>,
    errors: Vec<DatagramError>,
    /// All datagrams that it sends are lost.
    mute: bool,
}

impl Host {
    fn handle(&mut self, now: Instant, source: SocketAddr, datagram: &[u8]) {
        let mut datagram = datagram.to_vec();
        match self
            .links
            .handle_datagram(now, placed(source), &mut datagram)
        {
            Ok(Some(opened)) => self.frames.push((opened.from, opened.frame.to_vec())),
            Ok(None) => {}
            Err(error) => self.errors.push(error),
        }
        self.note_events(now);
    }

    fn note_events(&mut self, now: Instant) {
        while let Some(event) = self.links.poll_event() {
            match event {
                LinkEvent::Path {
                    member,
                    frame_bytes,
                } => self.paths.push((member, frame_bytes)),
                LinkEvent::Unanswered { cause, .. } => self.unanswered = Some(cause),
                LinkEvent::Losses { .. } => self.loss_reports += 1,
                LinkEvent::QualityChanged { .. }
                | LinkEvent::Link { .. }
                | LinkEvent::PathMtu { .. } => {}
                event => self.events.push((now, event)),
            }
        }
    }

    /// Sends a ping over link 0 to the peer with this index.
    fn ping(&mut self, now: Instant, index: usize) {
        let (local, peer) = (&mut self.links.local, &mut self.links.peers[index]);
        local.now = now;
        let remote = peer.remote(local);
        peer.links[0].ping(local, remote, LinkFrame::BYTES);
    }

    /// Whether it has logged this fault of a node. The log suppresses a line that is not later than
    /// the last one.
    fn has_logged(&mut self, node: NodeId, fault: Fault) -> bool {
        self.links.local.now = Instant::ZERO;
        !self.links.local.may_report(node, fault)
    }

    /// The events since the last call.
    fn take_events(&mut self) -> Vec<LinkEvent> {
        self.events.drain(..).map(|(_, event)| event).collect()
    }

    /// The path MTU that it has found to a peer.
    fn mtu_to(&self, id: u32) -> Option<usize> {
        self.links
            .links()
            .find(|link| link.node == node(id))
            .unwrap()
            .path_mtu
    }

    fn session_of(&self, id: u32) -> Option<BootId> {
        self.links
            .peers()
            .find(|peer| peer.node == node(id))
            .unwrap()
            .session
    }
}

#[derive(Clone, Debug, PartialEq)]
struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

/// Faults of the network; rates in thousandths of the packets.
#[derive(Clone, Copy, Default)]
struct Weather {
    loss: u64,
    duplication: u64,
    /// Maximum delay in addition to [`LATENCY`].
    delay: Duration,
    /// Larger datagrams are lost; 0 means no limit.
    size_max: usize,
}

struct World {
    now: Instant,
    hosts: Vec<Host>,
    flying: BTreeMap<(Instant, u64), Packet>,
    sent: u64,
    /// All packets that were sent since the start.
    captured: Vec<Packet>,
    weather: Weather,
    dice: Jitter,
    /// An attacker that sends copies of the first address's packets from the second one. It
    /// forwards packets for the second address to the first.
    relay: Option<(SocketAddr, SocketAddr)>,
    /// If several hosts have one address, they receive its packets in turns.
    takes_turns: bool,
    /// For each link, the share of lost packets in thousandths, in addition to that of `weather`.
    link_loss: [u64; 8],
    /// Datagrams from this address that are larger than this are lost.
    narrow_from: Option<(SocketAddr, usize)>,
    /// All datagrams from the first to the second address are lost.
    cut_paths: Vec<(SocketAddr, SocketAddr)>,
    /// Datagrams from the first address arrive with the second one as their source.
    translated: Vec<(SocketAddr, SocketAddr)>,
}

impl World {
    /// The token visits all nodes of a ring now, and may be held for 180 ms.
    fn visit(&mut self, awaits_queue: bool) {
        let (at, members) = (
            self.now,
            self.hosts
                .iter()
                .map(|host| host.member)
                .collect::<Vec<_>>(),
        );
        let ring = crate::RingId {
            seq: crate::RingSeq(4),
            rep: node(1),
            nonce: 1,
        };
        let repeated_at = Instant::ZERO;
        let visit = TokenVisit {
            ring,
            members: &members,
            at,
            hold: ms(180),
            awaits_queue,
            repeated_at,
            is_saturated: false,
        };
        self.hosts
            .iter_mut()
            .for_each(|host| host.links.handle_rotation(at, Some(visit)));
    }

    fn new() -> Self {
        Self::with_weather(Weather::default(), 1)
    }

    fn with_weather(weather: Weather, seed: u64) -> Self {
        Self {
            now: Instant::from_nanos(3_600_000_000_000),
            hosts: Vec::new(),
            flying: BTreeMap::new(),
            sent: 0,
            captured: Vec::new(),
            weather,
            dice: Jitter::new(seed),
            relay: None,
            takes_turns: false,
            link_loss: [0; 8],
            narrow_from: None,
            cut_paths: Vec::new(),
            translated: Vec::new(),
        }
    }

    /// `nodes` nodes that are connected to each other; their events are already taken.
    fn together(nodes: u32) -> Self {
        let mut world = Self::new();
        for id in 1..=nodes {
            world.start(id, nodes, u64::from(id));
        }
        world.run(ms(60));
        for host in &mut world.hosts {
            assert_eq!(host.take_events().len(), nodes as usize - 1);
        }
        world
    }

    fn start(&mut self, id: u32, nodes: u32, boot: u64) -> usize {
        self.start_with(settings(id, nodes), boot, home(id))
    }

    fn start_with(&mut self, settings: LinkSettings, boot: u64, address: SocketAddr) -> usize {
        let member = Member {
            node: settings.node,
            boot: BootId(boot),
        };
        self.hosts.push(Host {
            links: Links::new(settings, BootId(boot), boot, Default::default, self.now),
            address,
            member,
            events: Vec::new(),
            paths: Vec::new(),
            loss_reports: 0,
            unanswered: None,
            frames: Vec::new(),
            errors: Vec::new(),
            mute: false,
        });
        self.hosts.len() - 1
    }

    /// Removes a host at once.
    fn kill(&mut self, boot: u64) -> Host {
        let index = self.index(boot);
        self.hosts.remove(index)
    }

    fn index(&self, boot: u64) -> usize {
        self.hosts
            .iter()
            .position(|host| host.member.boot == BootId(boot))
            .unwrap()
    }

    fn host(&mut self, boot: u64) -> &mut Host {
        let index = self.index(boot);
        &mut self.hosts[index]
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            self.collect();
            let packet = self.flying.first_key_value().map(|((at, _), _)| *at);
            let timer = self
                .hosts
                .iter()
                .filter_map(|host| host.links.poll_timeout())
                .min();
            let next = packet
                .into_iter()
                .chain(timer)
                .min()
                .unwrap_or(Instant::NEVER);
            if next > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(next);
            self.deliver_due();
            for host in &mut self.hosts {
                if host.links.poll_timeout().is_some_and(|at| at <= self.now) {
                    host.links.handle_timeout(self.now);
                    assert!(
                        host.links.poll_timeout().is_none_or(|at| at > self.now),
                        "a timer stays due"
                    );
                    host.note_events(self.now);
                }
            }
        }
    }

    /// All hosts with the address receive the packet, as if a hub connected them, unless they take
    /// turns.
    fn deliver_due(&mut self) {
        while let Some(entry) = self
            .flying
            .first_entry()
            .filter(|entry| entry.key().0 <= self.now)
        {
            let ((_, turn), packet) = entry.remove_entry();
            let mut owners: Vec<_> = self
                .hosts
                .iter_mut()
                .filter(|host| host.address == on_link(packet.to, 0))
                .collect();
            if self.takes_turns && owners.len() > 1 {
                let turn = usize::try_from(turn).unwrap() % owners.len();
                owners = vec![owners.swap_remove(turn)];
            }
            let translated = self
                .translated
                .iter()
                .find(|(from, _)| *from == packet.from);
            let source = translated.map_or(packet.from, |(_, source)| *source);
            for host in owners {
                host.handle(self.now, source, &packet.bytes);
            }
        }
    }

    fn collect(&mut self) {
        for index in 0..self.hosts.len() {
            let (from, mute) = (self.hosts[index].address, self.hosts[index].mute);
            for packet in outgoing(&mut self.hosts[index].links, from) {
                if !mute {
                    self.captured.push(packet.clone());
                    self.fly(packet);
                }
            }
        }
    }

    fn fly(&mut self, mut packet: Packet) {
        if let Some((victim, elsewhere)) = self.relay {
            if packet.from == victim {
                self.put_in_the_air(Packet {
                    from: elsewhere,
                    ..packet.clone()
                });
            }
            if packet.to == elsewhere {
                packet.to = victim;
            }
        }
        self.put_in_the_air(packet);
    }

    fn put_in_the_air(&mut self, packet: Packet) {
        let len = packet.bytes.len();
        let is_stopped = self.cut_paths.contains(&(packet.from, packet.to))
            || self.weather.size_max > 0 && len > self.weather.size_max
            || self
                .narrow_from
                .is_some_and(|(from, size_max)| packet.from == from && len > size_max);
        let link_loss = self.link_loss[usize::from(placed(packet.to).link.get())];
        let copies = if is_stopped
            || self.rolls(self.weather.loss)
            || link_loss > 0 && self.rolls(link_loss)
        {
            0
        } else {
            1 + u32::from(self.rolls(self.weather.duplication))
        };
        for _ in 0..copies {
            let delay =
                self.weather.delay * u32::try_from(self.dice.next() % 1_000).unwrap() / 1_000;
            self.sent += 1;
            self.flying
                .insert((self.now + LATENCY + delay, self.sent), packet.clone());
        }
    }

    fn rolls(&mut self, thousandths: u64) -> bool {
        self.dice.next() % 1_000 < thousandths
    }

    fn send(&mut self, boot: u64, to: Destination, frame: &[u8]) {
        let now = self.now;
        self.host(boot).links.send(now, to, Routing::Usual, frame);
    }
}

thread_local! {
    /// Stands for the kernel's random number generator, which is outside of all memories.
    static SALTS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Takes the content of the batch, as one packet for each recipient. `from`: the address on link 0.
fn outgoing(links: &mut Links, from: SocketAddr) -> Vec<Packet> {
    let salt = SALTS.get() + 1;
    SALTS.set(salt);
    links.seal(Salt(salt));
    let batch = links.transmits();
    let mut packets = Vec::new();
    for Transmit { to, start, len, .. } in batch.transmits() {
        let bytes = &batch.bytes()[*start..start + len];
        packets.extend(batch.addresses(*to).map(|to| {
            let from = on_link(from, to.link.get());
            Packet {
                from,
                to: to.address,
                bytes: bytes.to_vec(),
            }
        }));
    }
    batch.clear();
    packets
}
