//! Whole nodes on a network without faults, in virtual time. The simulator in `tests` adds the faults.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
};

use ipc::message::{Event, Service, cfg, cpg};
use protocol::{
    BootId, RingSeq,
    links::{LinkSettings, PeerSettings},
    ring::RingSettings,
    seal::Protection,
};

mod cfg_commands;
mod events;
mod map;
mod moves;
mod removal;
mod rights;

use super::*;
use crate::MESSAGE_BYTES_MAX;

const HOP: Duration = Duration::from_micros(50);

struct Node {
    executive: Executive,
    /// All effects except transmissions, writes and events, in order.
    effects: Vec<Effect>,
    /// What it has stored about votes.
    votes: Option<Box<votes::StoredVotes>>,
}

impl Node {
    fn new(executive: Executive) -> Self {
        Self { executive, effects: Vec::new(), votes: None }
    }
}

struct Net {
    now: Instant,
    nodes: BTreeMap<u32, Node>,
    flying: VecDeque<(Instant, u32, u32, Vec<u8>)>,
    /// The network returns datagrams to a machine on which no node runs.
    answers_for_the_dead: bool,
    /// This node is cut off: all datagrams from it and to it are lost.
    cut: Option<u32>,
    /// This node does not run.
    paused: Option<u32>,
    /// The datagrams that wait in the socket of the paused node.
    waiting: Vec<(u32, Vec<u8>)>,
    /// What has happened to each node.
    events: Vec<(u32, NodeEvent)>,
}

fn address(node: u32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node).unwrap()], 5405))
}

fn settings(node: u32, nodes: u32) -> ExecutiveSettings {
    let id = |node| NodeId::new(node).unwrap();
    let peers: Vec<_> = (1..=nodes)
        .filter(|&other| other != node)
        .map(|other| PeerSettings { node: id(other), addresses: address(other).into() })
        .collect();
    let links = LinkSettings::new(id(node), Protection::Cleartext, "test".to_owned(), peers);
    let ring = RingSettings {
        node: id(node),
        token_timeout: Duration::from_millis(1000),
        token_retransmit: Duration::from_millis(238),
        token_hold: Duration::from_millis(180),
        join: Duration::from_millis(50),
        consensus: Duration::from_millis(1200),
        merge: Duration::from_millis(200),
        listen: Duration::from_millis(300),
        window_size: 50,
        max_messages: 17,
        accelerated: true,
        trains_after: Some(RingSettings::TRAINS_AFTER),
        seqno_unchanged_const: 30,
        frame_bytes_max: links.frame_bytes_max(),
        message_bytes_max: MESSAGE_BYTES_MAX,
        send_queue_bytes_max: 4 << 20,
        peers: links.peers.len(),
    };
    let (addresses, accounts) = (address(node).into(), Accounts::default());
    ExecutiveSettings { ring, links, quorum: None, addresses, accounts }
}

impl Net {
    fn new(nodes: u32) -> Self {
        Self::of(nodes, settings)
    }

    /// Two nodes in a ring, each with client 1 as a member of the group. The effects until then are dropped.
    fn with_a_member_each() -> Self {
        let mut net = Self::new(2);
        net.run_for(Duration::from_secs(1));
        for node in [1, 2] {
            net.member(node, 1);
        }
        for node in [1, 2] {
            net.take(node);
        }
        net
    }

    fn of(nodes: u32, settings: impl Fn(u32, u32) -> ExecutiveSettings) -> Self {
        let now = Instant::ZERO;
        let mut net = Self {
            now,
            nodes: BTreeMap::new(),
            flying: VecDeque::new(),
            answers_for_the_dead: false,
            cut: None,
            paused: None,
            waiting: Vec::new(),
            events: Vec::new(),
        };
        for node in 1..=nodes {
            let boot = Boot { id: BootId(u64::from(node) << 32), seed: node.into(), ring_seq: RingSeq(0) };
            let executive = Executive::new(settings(node, nodes), boot, now);
            net.nodes.insert(node, Node::new(executive));
            net.drain(node);
        }
        net
    }

    fn with(&mut self, node: u32, act: impl FnOnce(&mut Executive, Instant)) {
        let now = self.now;
        act(&mut self.nodes.get_mut(&node).unwrap().executive, now);
        self.drain(node);
    }

    fn drain(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).unwrap();
        while let Some(effect) = node.executive.poll_effect() {
            match effect {
                Effect::Transmit => {
                    let batch = node.executive.transmits(Salt::default());
                    assert!(!batch.is_empty(), "an announced transmission has something to send");
                    for transmit in batch.transmits() {
                        let bytes = &batch.bytes()[transmit.start..transmit.start + transmit.len];
                        for to in batch.addresses(transmit.to) {
                            let SocketAddr::V4(to) = to.address else { panic!("all addresses are IPv4") };
                            let to = u32::from(to.ip().octets()[3]);
                            self.flying.push_back((self.now + HOP, id, to, bytes.to_vec()));
                        }
                    }
                    batch.clear();
                }
                Effect::StoreRingSeq(seq) => node.executive.handle_done(self.now, Done::RingSeqStored(seq)),
                Effect::StoreVotes { record, votes } => {
                    node.votes = Some(votes);
                    node.executive.handle_done(self.now, Done::VotesStored(record));
                }
                Effect::Event(_, event) => self.events.push((id, *event)),
                other => node.effects.push(other),
            }
        }
        assert!(
            node.executive.transmits(Salt::default()).is_empty(),
            "datagrams wait without an announcement"
        );
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let datagram = self.flying.front().map(|&(at, ..)| at);
            let timer = self
                .nodes
                .iter()
                .filter(|(id, _)| self.paused != Some(**id))
                .filter_map(|(&id, node)| node.executive.poll_timeout().map(|(at, _)| (at, id)))
                .min();
            let next = datagram.into_iter().chain(timer.map(|(at, _)| at)).min().unwrap_or(Instant::NEVER);
            if next > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(next);
            if datagram == Some(next) {
                let (_, from, to, mut bytes) = self.flying.pop_front().unwrap();
                if self.cut.is_some_and(|cut| cut == from || cut == to) {
                    // Lost on the way.
                } else if self.paused == Some(to) {
                    self.waiting.push((from, bytes));
                } else if self.nodes.contains_key(&to) {
                    self.with(to, |executive, now| {
                        let received = Received { source: address(from).into(), datagram: &mut bytes };
                        executive.handle_datagrams(now, &mut [received]);
                    });
                } else if self.answers_for_the_dead {
                    self.with(from, |executive, now| {
                        executive.handle_unreachable(now, address(to).into(), &bytes);
                    });
                }
            } else if let Some((_, id)) = timer {
                self.with(id, Executive::handle_timeout);
            }
        }
    }

    /// Pauses a node. Then the node reads all datagrams that have arrived meanwhile as one batch.
    fn pause(&mut self, node: u32, pause: Duration) {
        self.paused = Some(node);
        self.run_for(pause);
        self.paused = None;
        let mut waiting = std::mem::take(&mut self.waiting);
        self.with(node, |executive, now| {
            let batch = waiting.iter_mut();
            let batch =
                batch.map(|(from, bytes)| Received { source: address(*from).into(), datagram: bytes });
            executive.handle_datagrams(now, &mut batch.collect::<Vec<_>>());
        });
    }

    fn connect(&mut self, node: u32, client: u64) {
        self.with(node, |executive, now| {
            executive.handle_client(now, ClientId(client), ClientChange::Joined(Service::Cpg, Program::ROOT));
        });
    }

    fn ask(&mut self, node: u32, client: u64, request: cpg::Request) {
        self.with(node, |executive, now| {
            executive.handle_request(now, ClientId(client), Request::Cpg(request));
        });
    }

    fn member(&mut self, node: u32, client: u64) {
        self.connect(node, client);
        self.ask(node, client, join());
        self.run_for(Duration::from_millis(100));
    }

    fn take(&mut self, node: u32) -> Vec<Effect> {
        std::mem::take(&mut self.nodes.get_mut(&node).unwrap().effects)
    }

    /// The cpg events that a node's clients have received, in order.
    fn heard(&mut self, node: u32) -> Vec<cpg::Event> {
        let event = |effect| match effect {
            Effect::Notify { event: Event::Cpg(event), .. } => Some(event),
            Effect::Notify { event: Event::CpgLong(event), .. } => Some(event.joined()),
            _ => None,
        };
        self.take(node).into_iter().filter_map(event).collect()
    }
}

fn join() -> cpg::Request {
    cpg::Request::Join { group: cpg::GroupName::new(b"g"), pid: 10, flags: 0 }
}

fn multicast(bytes: usize) -> cpg::Request {
    cpg::Request::Multicast { guarantee: 2, message: vec![7; bytes].into() }
}

fn replies(effects: &[Effect]) -> Vec<&Reply> {
    fn reply(effect: &Effect) -> Option<&Reply> {
        if let Effect::Reply { reply, .. } = effect { Some(reply) } else { None }
    }
    effects.iter().filter_map(reply).collect()
}

fn statuses(effects: &[Effect]) -> Vec<&str> {
    fn status(effect: &Effect) -> Option<&str> {
        if let Effect::Status(status) = effect { Some(status) } else { None }
    }
    effects.iter().filter_map(status).collect()
}

fn flows(effects: &[Effect]) -> Vec<FlowControl> {
    let flow = |effect: &Effect| if let Effect::FlowControl(flow) = effect { Some(*flow) } else { None };
    effects.iter().filter_map(flow).collect()
}

#[test]
fn a_node_without_peers_serves_at_once() {
    let mut net = Net::new(1);
    let effects = net.take(1);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Ready)));
    let [waiting, synchronising, synchronised] = statuses(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!(waiting, "0 of 1 nodes, no ring yet");
    assert!(synchronising.starts_with("1 of 1 nodes, ring 1.") && synchronising.ends_with(", synchronising"));
    assert!(synchronised.starts_with("1 of 1 nodes, ring 1.") && synchronised.ends_with(", synchronised"));
    assert_eq!(flows(&effects).last().copied().unwrap_or_default(), FlowControl::Open);

    net.connect(1, 1);
    net.ask(1, 1, join());
    net.ask(1, 1, multicast(3));
    let heard = net.heard(1);
    assert!(matches!(heard[0], cpg::Event::ConfigurationChange { .. }));
    assert!(matches!(&heard[1], cpg::Event::Deliver { message, .. } if message[..] == [7; 3]));
}

#[test]
fn a_node_outside_answers_programs_and_forms_a_ring_only_when_it_may_enter() {
    use ipc::message::quorum;

    let mut net = Net::new(1);
    let boot = Boot { id: BootId(9), seed: 9, ring_seq: RingSeq(0) };
    let executive = Executive::outside(settings(1, 1), boot, net.now);
    net.nodes.insert(1, Node::new(executive));
    net.with(1, |executive, now| executive.wait_for(now, "its address"));
    net.run_for(Duration::from_secs(60));
    net.connect(1, 1);
    net.ask(1, 1, join());
    net.with(1, |executive, now| {
        executive.handle_client(now, ClientId(2), ClientChange::Joined(Service::Quorum, Program::ROOT));
        executive.handle_request(now, ClientId(2), Request::Quorum(quorum::Request::GetQuorate));
    });
    let effects = net.take(1);
    let joined = Reply::Cpg(cpg::Reply::Join(CsError::Ok));
    let inquorate = Reply::Quorum(quorum::Reply::GetQuorate { quorate: false });
    assert_eq!(replies(&effects), [&joined, &inquorate]);
    assert_eq!(statuses(&effects).last(), Some(&"waiting for its address"));
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Ready)));

    net.with(1, |executive, now| executive.enter(now, RingSeq(40)));
    let effects = net.take(1);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Ready)));
    assert!(statuses(&effects).last().is_some_and(|status| status.starts_with("1 of 1 nodes, ring 1.")));
    let is_member = |effect: &Effect| {
        let Effect::Notify { client: ClientId(1), event: Event::Cpg(event) } = effect else { return false };
        matches!(event, cpg::Event::ConfigurationChange { joined, .. } if joined.len() == 1)
    };
    assert!(effects.iter().any(is_member), "the join waited for the ring: {effects:?}");
}

#[test]
fn three_nodes_come_up_and_carry_messages_of_all_sizes() {
    let mut net = Net::new(3);
    net.run_for(Duration::from_secs(1));
    for node in 1..=3 {
        let effects = net.take(node);
        assert_eq!(effects.iter().filter(|effect| matches!(effect, Effect::Ready)).count(), 1);
        let status = statuses(&effects).last().copied().unwrap_or_default().to_owned();
        assert!(
            status.starts_with("3 of 3 nodes, ring 1.") && status.ends_with(", synchronised"),
            "{status}"
        );
        assert_eq!(flows(&effects).last(), Some(&FlowControl::Open));
    }
    for node in 1..=3 {
        net.member(node, 1);
    }
    for node in 1..=3 {
        net.take(node);
        for bytes in [0, 1, 1_400, 100_000, cpg::ATOMIC_MESSAGE_BYTES_MAX] {
            net.ask(node, 1, multicast(bytes));
        }
    }
    net.run_for(Duration::from_secs(2));
    let heard = net.heard(1);
    assert_eq!(heard.len(), 15);
    assert_eq!(net.heard(2), heard);
    assert_eq!(net.heard(3), heard);
}

#[test]
fn joins_wait_for_the_first_sync_and_multicasts_are_refused_until_then() {
    let mut net = Net::new(2);
    net.connect(1, 1);
    net.ask(1, 1, join());
    let guarantee = 2;
    net.ask(1, 1, cpg::Request::ZeroCopyExecute { guarantee, message: vec![7].into() });
    net.ask(1, 1, cpg::Request::LocalGet);
    let effects = net.take(1);
    assert_eq!(flows(&effects), [FlowControl::MulticastsHeld]);
    assert_eq!(
        replies(&effects),
        [
            &Reply::Cpg(cpg::Reply::Join(CsError::Ok)),
            &Reply::Refused(CsError::TryAgain),
            &Reply::Cpg(cpg::Reply::LocalGet { nodeid: 1 })
        ]
    );
    net.run_for(Duration::from_secs(1));
    net.ask(1, 1, cpg::Request::ZeroCopyExecute { guarantee, message: vec![7].into() });
    let effects = net.take(1);
    assert_eq!(flows(&effects), [FlowControl::Open]);
    assert_eq!(replies(&effects), [&Reply::Cpg(cpg::Reply::ZeroCopyExecute(CsError::Ok))]);
}

#[test]
fn a_full_queue_holds_clients_and_loses_nothing() {
    let mut net = Net::with_a_member_each();
    for _ in 0..10 {
        net.ask(1, 1, multicast(1_000_000));
    }
    assert_eq!(flows(&net.take(1)), [FlowControl::MulticastsHeld]);
    net.ask(1, 1, cpg::Request::ZeroCopyExecute { guarantee: 2, message: vec![7].into() });
    net.ask(1, 1, cpg::Request::Leave { group: cpg::GroupName::new(b"g"), pid: 10 });
    assert_eq!(
        replies(&net.take(1)),
        [&Reply::Refused(CsError::TryAgain), &Reply::Cpg(cpg::Reply::Leave(CsError::Ok))]
    );
    net.run_for(Duration::from_secs(5));
    let effects = net.take(1);
    assert_eq!(flows(&effects), [FlowControl::Open]);
    let heard = net.heard(2);
    assert_eq!(heard.len(), 11);
    assert!(
        matches!(heard.last(), Some(cpg::Event::ConfigurationChange { left, .. }) if left.len() == 1),
        "a leave comes after what its process has sent"
    );
}

#[test]
fn a_program_that_fills_the_queue_is_held_alone_and_a_small_message_of_another_passes_its_megabytes() {
    let mut net = Net::with_a_member_each();
    net.connect(1, 2);
    net.ask(1, 2, cpg::Request::Join { group: cpg::GroupName::new(b"g"), pid: 20, flags: 0 });
    net.run_for(Duration::from_millis(100));
    for node in [1, 2] {
        net.take(node);
    }
    for _ in 0..3 {
        net.ask(1, 1, multicast(1_000_000));
    }
    net.ask(1, 2, multicast(3));
    for client in [1, 2] {
        net.ask(1, client, cpg::Request::ZeroCopyExecute { guarantee: 2, message: vec![7].into() });
    }
    let own = |effects: &[Effect]| -> Vec<FlowControl> {
        let own = |effect: &Effect| match effect {
            Effect::ClientFlowControl { client: ClientId(1), flow } => Some(*flow),
            _ => None,
        };
        effects.iter().filter_map(own).collect()
    };
    let effects = net.take(1);
    assert_eq!((flows(&effects), own(&effects)), (vec![], vec![FlowControl::MulticastsHeld]));
    let sent = Reply::Cpg(cpg::Reply::ZeroCopyExecute(CsError::Ok));
    assert_eq!(replies(&effects), [&Reply::Refused(CsError::TryAgain), &sent]);

    net.run_for(Duration::from_secs(5));
    assert_eq!(own(&net.take(1)), [FlowControl::Open]);
    let bytes = |event: &cpg::Event| match event {
        cpg::Event::Deliver { message, .. } => message.len(),
        other => panic!("{other:?}"),
    };
    let heard: Vec<usize> = net.heard(2).iter().map(bytes).collect();
    assert_eq!(heard, [3, 1, 1_000_000, 1_000_000, 1_000_000]);
}

#[test]
fn a_client_that_does_not_stop_is_cut_off_and_its_end_is_ordered() {
    let mut net = Net::with_a_member_each();
    for _ in 0..30 {
        net.ask(1, 1, multicast(1_000_000));
    }
    let disconnected = |effect: &Effect| match effect {
        Effect::Disconnect { client, cause } => Some((*client, *cause)),
        _ => None,
    };
    assert_eq!(
        net.take(1).iter().find_map(disconnected),
        Some((ClientId(1), DisconnectCause::IgnoresFlowControl))
    );
    net.run_for(Duration::from_secs(20));
    let heard = net.heard(2);
    let Some(cpg::Event::ConfigurationChange { left, .. }) = heard.last() else {
        panic!("the last event is the client's end");
    };
    assert_eq!(left[0].reason, cpg::Reason::ProcDown);
    assert!(heard.len() > 10, "what was kept is delivered first");
}

#[test]
fn a_leaving_node_says_goodbye_for_its_processes_first() {
    let mut net = Net::with_a_member_each();
    net.with(2, Executive::leave);
    net.run_for(Duration::from_millis(100));
    let effects = net.take(2);
    assert!(matches!(effects.last(), Some(Effect::Left)));
    assert!(
        effects
            .iter()
            .any(|effect| { matches!(effect, Effect::Disconnect { cause: DisconnectCause::Leaving, .. }) })
    );
    let heard = net.heard(1);
    let cpg::Event::ConfigurationChange { left, .. } = &heard[0] else { panic!("{heard:?}") };
    assert_eq!(left[0].reason, cpg::Reason::ProcDown);
    let cpg::Event::TotemConfigurationChange { members, .. } = &heard[1] else { panic!("{heard:?}") };
    assert_eq!(members, &[1]);
    assert_eq!(heard.len(), 2);
}

#[test]
fn what_is_no_datagram_is_dropped_without_any_effect() {
    let mut net = Net::new(2);
    net.run_for(Duration::from_secs(1));
    net.take(1);
    for len in 0..200 {
        net.with(1, |executive, now| {
            let mut bytes = vec![0xa5; len];
            executive
                .handle_datagrams(now, &mut [Received { source: address(2).into(), datagram: &mut bytes }]);
        });
    }
    assert!(net.take(1).is_empty());
    assert!(net.nodes[&1].executive.is_synchronised());
}

#[test]
fn a_cfg_client_is_told_of_the_links_as_they_are() {
    let mut net = Net::new(3);
    net.run_for(Duration::from_secs(1));
    net.with(1, |executive, now| {
        executive.handle_client(now, ClientId(5), ClientChange::Joined(Service::Cfg, Program::ROOT));
    });
    net.take(1);
    let status = |net: &mut Net| {
        net.with(1, |executive, now| {
            executive.handle_request(now, ClientId(5), Request::Cfg(cfg::Request::RingStatusGet));
        });
        match replies(&net.take(1)).as_slice() {
            [Reply::Cfg(cfg::Reply::RingStatusGet(links))] => links.clone(),
            other => panic!("{other:?}"),
        }
    };
    let links = |status: &str| vec![cfg::Interface { name: "0 10.0.0.1".into(), status: status.into() }];
    assert_eq!(status(&mut net), links("n33"));
    net.nodes.remove(&3);
    net.run_for(Duration::from_secs(5));
    assert_eq!(status(&mut net), links("n31"));
}

/// Nodes 1 to 3 in a ring, each with a client. Node 3 was paused for this long, and has then read what the others had
/// sent meanwhile.
fn paused(pause: Duration) -> Net {
    let mut net = Net::new(3);
    net.run_for(Duration::from_secs(1));
    for node in 1..=3 {
        net.member(node, 1);
    }
    for node in 1..=3 {
        net.take(node);
    }
    net.pause(3, pause);
    net
}

#[test]
fn a_node_that_was_away_holds_its_clients_before_it_handles_a_request() {
    let mut net = paused(Duration::from_secs(3));
    assert!(!net.heard(1).is_empty(), "the others went on without it");
    net.ask(3, 1, cpg::Request::ZeroCopyExecute { guarantee: 2, message: vec![7].into() });
    let effects = net.take(3);
    assert_eq!(flows(&effects), [FlowControl::MulticastsHeld]);
    assert_eq!(replies(&effects), [&Reply::Refused(CsError::TryAgain)]);
    assert_eq!(net.nodes[&3].executive.stats().pauses, 1);

    net.run_for(Duration::from_secs(5));
    let effects = net.take(3);
    assert_eq!(flows(&effects).last(), Some(&FlowControl::Open));
    let status = statuses(&effects).last().copied().unwrap_or_default();
    assert!(status.starts_with("3 of 3 nodes"), "{status}");
}

#[test]
fn a_pause_shorter_than_the_token_timeout_changes_nothing() {
    let mut net = paused(Duration::from_millis(700));
    net.run_for(Duration::from_secs(5));
    for node in 1..=3 {
        assert_eq!(net.heard(node), [], "node {node}");
    }
    assert_eq!(net.nodes[&3].executive.stats().pauses, 1, "but it is counted");
}

#[test]
fn a_pause_of_nine_tenths_of_the_token_timeout_changes_no_ring_wherever_the_token_rests() {
    for node in 1..=3 {
        for step in 0..12 {
            let mut net = Net::new(3);
            // The ring is idle. Each pause begins at another moment of the token's rest.
            net.run_for(Duration::from_secs(6) + Duration::from_millis(15) * step);
            net.events.clear();
            net.pause(node, Duration::from_millis(900));
            net.run_for(Duration::from_secs(2));
            let changes = net.events.iter().filter(|(_, event)| matches!(event, NodeEvent::Ring { .. }));
            assert_eq!(changes.count(), 0, "node {node}, step {step}");
        }
    }
}

#[test]
fn a_node_alone_has_nothing_to_lose_by_a_pause() {
    let mut net = Net::new(1);
    net.member(1, 1);
    net.take(1);
    net.now += Duration::from_secs(60);
    net.with(1, Executive::handle_timeout);
    net.ask(1, 1, multicast(3));
    assert_eq!(net.heard(1).len(), 1);
}

#[test]
fn a_member_whose_machine_says_that_it_is_gone_is_soon_down() {
    let mut net = Net::new(3);
    net.run_for(Duration::from_secs(1));
    net.nodes.remove(&3);
    net.answers_for_the_dead = true;
    net.run_for(Duration::from_millis(500));
    for node in 1..=2 {
        let peers = net.nodes[&node].executive.links().peers();
        assert_eq!(peers.map(|peer| peer.session.is_some()).collect::<Vec<_>>(), [true, false]);
    }
}
