//! Several rings on a small simulated network. The simulator in `tests` does the same for whole nodes; these tests are
//! for work on the ring itself.

use std::{collections::BTreeMap, time::Duration};

use super::*;
use crate::{
    node::BootId,
    ring_id::RingId,
    wire::{CommitToken, Join, Marks, MergeDetect, ReachRow, ReachTable, TokenAck},
};

mod hostile;
mod nested;
mod numbers;
mod roll_call;
mod views;

const HOP: Duration = Duration::from_micros(50);

pub(super) fn settings(node: u32, peers: usize) -> RingSettings {
    RingSettings {
        node: NodeId::new(node).unwrap(),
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
        trains_after: None,
        seqno_unchanged_const: 1,
        frame_bytes_max: 1400,
        message_bytes_max: 1 << 20,
        send_queue_bytes_max: 8 << 20,
        peers,
    }
}

/// What a node has delivered.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Seen {
    Message(u32, Bytes),
    Transitional(Vec<u32>),
    Regular(Vec<u32>),
}

struct Node {
    ring: Ring,
    member: Member,
    seen: Vec<Seen>,
    /// The members to which it was to compare its links.
    compared: Vec<u32>,
}

/// Rings and the frames between them, in virtual time.
struct Net {
    now: Instant,
    nodes: BTreeMap<u32, Node>,
    flying: BTreeMap<(Instant, u64), (Member, u32, Bytes)>,
    sent: u64,
    boots: u64,
    total: usize,
    cut: Box<dyn Fn(u32, u32) -> bool>,
    /// Every nth frame is lost.
    lose: Option<u64>,
    /// Frames overtake each other by up to some milliseconds, and every third frame arrives twice.
    disorder: bool,
    frames: u64,
}

impl Net {
    fn new(nodes: u32) -> Self {
        let total = nodes as usize;
        let mut net = Self {
            now: Instant::ZERO,
            nodes: BTreeMap::new(),
            flying: BTreeMap::new(),
            sent: 0,
            boots: 0,
            total,
            cut: Box::new(|_, _| false),
            lose: None,
            disorder: false,
            frames: 0,
        };
        (1..=nodes).for_each(|node| net.start(node, RingSeq(0)));
        net
    }

    fn start(&mut self, node: u32, ring_seq: RingSeq) {
        let member = self.boot(node, ring_seq);
        let peers: Vec<_> = self.nodes.values().map(|node| node.member).filter(|&m| m != member).collect();
        for peer in peers {
            self.with(node, |ring, now| ring.handle_peer(now, peer, PeerChange::Up));
            self.with(peer.node.get(), |ring, now| ring.handle_peer(now, member, PeerChange::Up));
        }
        self.drain(node);
    }

    /// Starts a new incarnation of a node, without any links.
    fn boot(&mut self, node: u32, ring_seq: RingSeq) -> Member {
        self.boots += 1;
        let boot = Boot { id: BootId(self.boots), seed: 7, ring_seq };
        let ring = Ring::new(settings(node, self.total - 1), boot, self.now);
        let member = Member { node: NodeId::new(node).unwrap(), boot: boot.id };
        self.nodes.insert(node, Node { ring, member, seen: Vec::new(), compared: Vec::new() });
        member
    }

    fn crash(&mut self, node: u32) -> Member {
        self.nodes.remove(&node).unwrap().member
    }

    fn down(&mut self, member: Member) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.with(node, |ring, now| ring.handle_peer(now, member, PeerChange::Down));
        }
    }

    fn with(&mut self, node: u32, act: impl FnOnce(&mut Ring, Instant)) {
        let now = self.now;
        act(&mut self.nodes.get_mut(&node).unwrap().ring, now);
        self.drain(node);
    }

    fn drain(&mut self, id: u32) {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        while let Some(output) = self.nodes.get_mut(&id).unwrap().ring.poll_output() {
            let node = self.nodes.get_mut(&id).unwrap();
            let numbers = |members: &[Member]| members.iter().map(|m| m.node.get()).collect();
            match output {
                Output::StoreRingSeq(seq) => node.ring.handle_stored(self.now, seq),
                Output::Deliver(delivery) => {
                    node.seen.push(Seen::Message(delivery.sender.get(), delivery.joined().message));
                }
                Output::Configure(Configuration::Transitional { members, .. }) => {
                    node.seen.push(Seen::Transitional(numbers(&members)));
                }
                Output::Configure(Configuration::Regular { members, .. }) => {
                    node.seen.push(Seen::Regular(numbers(&members)));
                    node.ring.release_clients(self.now);
                }
                Output::CompareLinks(member) => node.compared.push(member.get()),
                Output::Left => {}
                Output::SendTrain { .. } => unreachable!("these nodes offer no trains"),
                Output::Send { to, frame, .. } => {
                    let max = node.ring.common.settings.frame_bytes_max;
                    assert!(frame.len() <= max, "it would not leave the node");
                    let from = node.member;
                    for &to in ids.iter().filter(|&&other| match to {
                        Destination::All => other != id,
                        Destination::Node(node) => node.get() == other,
                    }) {
                        self.frames += 1;
                        let lost = self.lose.is_some_and(|n| self.frames.is_multiple_of(n));
                        if !(self.cut)(id, to) && !lost {
                            self.fly(from, to, &frame);
                        }
                    }
                }
            }
        }
    }

    fn fly(&mut self, from: Member, to: u32, frame: &Bytes) {
        self.sent += 1;
        let copies = if self.disorder && self.sent.is_multiple_of(3) { 2 } else { 1 };
        for copy in 0..copies {
            let late = if self.disorder { (self.sent * 7919 + copy * 31) % 97 } else { 0 };
            let at = self.now + HOP + HOP * u32::try_from(late).unwrap();
            self.flying.insert((at, self.sent * 2 + copy), (from, to, frame.clone()));
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let frame = self.flying.keys().next().map(|&(at, _)| at);
            let timers =
                self.nodes.iter().filter_map(|(&id, n)| n.ring.poll_timeout().map(|(at, _)| (at, id)));
            let timer = timers.min();
            let next = frame.into_iter().chain(timer.map(|(at, _)| at)).min().unwrap_or(Instant::NEVER);
            if next > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(next);
            if frame == Some(next) {
                let (_, (from, to, bytes)) = self.flying.pop_first().unwrap();
                if self.nodes.contains_key(&to) {
                    self.with(to, |ring, now| {
                        ring.handle_frame(now, from, &bytes).unwrap();
                        ring.handle_drained(now);
                    });
                }
            } else if let Some((_, id)) = timer {
                self.with(id, Ring::handle_timeout);
            }
        }
    }

    fn say(&mut self, node: u32, text: &str) {
        self.send(node, Guarantee::Agreed, Bytes::copy_from_slice(text.as_bytes()));
    }

    fn send(&mut self, node: u32, guarantee: Guarantee, body: Bytes) {
        self.with(node, |ring, now| {
            ring.multicast(now, Class::Client, 0, guarantee, Bytes::new(), body).unwrap();
        });
    }

    fn seen(&self, node: u32) -> &[Seen] {
        &self.nodes[&node].seen
    }

    fn messages(&self, node: u32) -> Vec<(u32, Bytes)> {
        let message = |seen: &Seen| match seen {
            Seen::Message(sender, body) => Some((*sender, body.clone())),
            _ => None,
        };
        self.seen(node).iter().filter_map(message).collect()
    }

    fn members(&self, node: u32) -> Vec<u32> {
        let regular = |seen: &Seen| match seen {
            Seen::Regular(members) => Some(members.clone()),
            _ => None,
        };
        self.seen(node).iter().rev().find_map(regular).unwrap_or_default()
    }
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

#[test]
fn three_nodes_form_one_ring_in_one_step() {
    let mut net = Net::new(3);
    net.run_for(Duration::from_millis(100));
    for node in 1..=3 {
        assert_eq!(net.seen(node), [Seen::Regular(vec![1, 2, 3])]);
    }
}

#[test]
fn a_node_without_peers_is_a_ring_of_its_own_and_hears_itself() {
    let mut net = Net::new(1);
    net.send(1, Guarantee::Safe, Bytes::from_static(b"safe"));
    net.say(1, "agreed");
    assert_eq!(net.members(1), [1]);
    let own = [b"safe".as_slice(), b"agreed"].map(|body| (1, Bytes::from_static(body)));
    assert_eq!(net.messages(1), own);
}

#[test]
fn a_node_that_streams_looks_at_its_programs_after_each_batch() {
    let say_small = |ring: &mut Ring, now| {
        let small = Bytes::from_static(b"small");
        ring.multicast(now, Class::Client, 1, Guarantee::Agreed, Bytes::new(), small).unwrap();
    };
    // Batches are small if the other program has sent lately. Otherwise they are a whole visit.
    for (silence, batch) in [(Duration::from_millis(10), 44), (secs(3), 50)] {
        let mut net = Net::new(3);
        net.run_for(secs(1));
        net.nodes.values_mut().for_each(|node| node.ring.common.settings.max_messages = 50);
        // The token rests here after this.
        net.with(1, say_small);
        net.run_for(silence);
        (0..100).for_each(|_| net.send(1, Guarantee::Agreed, Bytes::from(vec![0; 1200])));
        net.run_for(Duration::ZERO);
        assert_eq!(net.messages(1).len(), 1 + batch, "one batch");
        net.with(1, say_small);
        net.run_for(Duration::from_millis(10));
        let messages = net.messages(3);
        let place = messages.iter().rposition(|(_, message)| message == "small");
        assert_eq!((messages.len(), place), (102, Some(batch + 2)), "one frame of the stream goes before it");
    }
}

#[test]
fn a_node_forms_no_ring_before_it_is_started_and_none_with_a_stored_sequence() {
    let boot = Boot { id: BootId(1), seed: 7, ring_seq: RingSeq(0) };
    let mut ring = Ring::outside(settings(1, 0), boot, Instant::ZERO);
    let now = Instant::ZERO + secs(60);
    ring.handle_timeout(now);
    assert!(ring.poll_output().is_none() && ring.poll_timeout().is_none());

    ring.start(now, RingSeq(40));
    let mut formed = Vec::new();
    while let Some(output) = ring.poll_output() {
        match output {
            Output::StoreRingSeq(seq) => ring.handle_stored(now, seq),
            Output::Configure(Configuration::Regular { ring, .. }) => formed.push(ring.seq),
            _ => {}
        }
    }
    assert!(matches!(formed[..], [RingSeq(41..)]), "{formed:?}");
}

#[test]
fn messages_of_all_sizes_have_one_order_even_with_loss() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.lose = Some(7);
    for round in 0..20_usize {
        for node in 1..=3 {
            let body = vec![round as u8; [1, 50, 1300, 5000, 100_000][round % 5]];
            let guarantee = if round % 3 == 0 { Guarantee::Safe } else { Guarantee::Agreed };
            net.send(node, guarantee, body.into());
        }
        net.run_for(Duration::from_millis(3));
    }
    net.run_for(secs(5));
    let first = net.messages(1);
    assert_eq!(first.len(), 60);
    assert_eq!((net.messages(2), net.messages(3)), (first.clone(), first));
    for node in 1..=3 {
        assert_eq!(net.seen(node).iter().filter(|s| matches!(s, Seen::Regular(_))).count(), 1, "no change");
    }
}

#[test]
fn an_idle_ring_wakes_up_for_a_message() {
    let mut net = Net::new(3);
    net.run_for(secs(3));
    let frames = net.frames;
    net.run_for(secs(1));
    assert!(net.frames - frames < 100, "{} frames in an idle second", net.frames - frames);
    for node in 1..=3 {
        net.say(node, "hello");
        net.run_for(Duration::from_millis(2));
        assert_eq!(net.messages(4 - node).len(), node as usize, "delivered within two milliseconds");
        net.run_for(secs(1));
    }
}

#[test]
fn a_ring_is_streaming_where_several_messages_wait_for_each_visit() {
    let mut net = Net::new(3);
    let is_streaming = |net: &Net| [1, 2, 3].map(|node| net.nodes[&node].ring.is_streaming());
    net.run_for(secs(1));
    assert_eq!(is_streaming(&net), [false; 3], "idle");
    for _ in 0..20 {
        net.say(2, "one, answered before the next");
        net.run_for(HOP * 4);
        assert_eq!(is_streaming(&net), [false; 3]);
    }
    for _ in 0..20 {
        net.say(2, "one");
        net.say(2, "and another one");
        net.run_for(HOP * 3);
        assert_eq!(is_streaming(&net), [false, true, false], "the others have nothing to send");
    }
    net.run_for(secs(1));
    assert_eq!(is_streaming(&net), [false; 3], "idle again");
}

#[test]
fn a_single_message_waits_for_others_that_are_expected_and_not_for_long() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    for expects in [false, true] {
        // The token stays here after the next message.
        net.say(2, "one of several");
        net.run_for(Duration::from_millis(10));
        let before = net.messages(2).len();
        net.say(2, "one");
        net.run_for(Duration::from_micros(1));
        if expects {
            net.with(2, |ring, now| ring.expect_messages(now));
            assert!(net.nodes[&2].ring.is_streaming());
        }
        net.say(2, "and another one");
        net.run_for(Duration::from_micros(100));
        assert_eq!(net.messages(2).len() - before, if expects { 1 } else { 2 });
        net.run_for(Duration::from_micros(50));
        assert_eq!(net.messages(2).len() - before, 2);
        assert!(!net.nodes[&2].ring.is_streaming(), "after a wait in vain, the next message leaves at once");
        net.run_for(secs(1));
    }
}

#[test]
fn a_node_that_has_stopped_streaming_does_not_hold_the_token_of_another_that_streams() {
    let mut net = Net::new(3);
    let is_streaming = |net: &Net| [1, 2, 3].map(|node| net.nodes[&node].ring.is_streaming());
    net.run_for(secs(1));
    net.say(2, "one");
    net.say(2, "and another one");
    assert_eq!(is_streaming(&net), [false, true, false]);
    for _ in 0..200 {
        net.say(1, "one");
        net.say(1, "and another one");
        net.run_for(HOP * 3);
    }
    assert_eq!(is_streaming(&net), [true, false, false]);
}

#[test]
fn a_ring_of_one_is_never_streaming() {
    let mut net = Net::new(1);
    (0..10).for_each(|_| net.say(1, "one"));
    assert!(!net.nodes[&1].ring.is_streaming());
    assert_eq!(net.messages(1).len(), 10);
}

#[test]
fn a_member_that_gets_a_missing_frame_from_another_one_compares_its_links_to_the_sender() {
    // The token goes from 3 to 4, and 4 has the frame.
    let mut net = Net::new(4);
    net.run_for(secs(1));
    net.cut = Box::new(|from, to| from == 1 && to == 3);
    net.say(1, "lost");
    net.run_for(Duration::from_millis(20));
    assert_eq!(net.messages(3).len(), 1);
    let compared = [1, 2, 3, 4].map(|node| net.nodes[&node].compared.clone());
    assert_eq!(compared, [vec![], vec![], vec![1], vec![]]);
}

#[test]
fn a_safe_message_waits_for_the_last_member_and_an_agreed_one_only_behind_it() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    // The token goes from 1 to 2 to 3. Node 3 receives no frames from node 1.
    net.cut = Box::new(|a, b| a == 1 && b == 3);
    net.say(1, "before");
    net.send(1, Guarantee::Safe, Bytes::from_static(b"safe"));
    net.say(1, "behind");
    net.run_for(Duration::from_millis(5));
    for node in 1..=2 {
        assert_eq!(net.messages(node), [(1, Bytes::from_static(b"before"))], "at {node}");
    }
    net.cut = Box::new(|_, _| false);
    net.run_for(Duration::from_millis(20));
    for node in 1..=3 {
        assert_eq!(net.messages(node).len(), 3, "at {node}");
    }
}

#[test]
fn a_resting_token_does_not_keep_a_safe_message_waiting() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    for node in 1..=3 {
        net.send(node, Guarantee::Safe, Bytes::from_static(b"safe"));
        net.run_for(Duration::from_millis(3));
        for other in 1..=3 {
            assert_eq!(net.messages(other).len(), node as usize, "from {node}, at {other}");
        }
        net.run_for(secs(1));
    }
}

#[test]
fn the_token_overtakes_the_last_frames_where_all_members_offer_that() {
    for offers in [[true; 3], [true, false, true]] {
        let mut net = Net::new(3);
        for (node, accelerated) in net.nodes.values_mut().zip(offers) {
            node.ring.common.settings.accelerated = accelerated;
        }
        net.run_for(secs(1));
        // More than one visit may send: otherwise no frame follows the token.
        net.send(2, Guarantee::Agreed, vec![7; 200_000].into());
        let (mut frames, mut follow) = (0, 0);
        while net.messages(3).is_empty() {
            net.run_for(HOP / 2);
            let sent = net.flying.values().filter(|(from, to, _)| from.node.get() == 2 && *to == 3);
            let kinds: Vec<_> = sent.map(|(_, _, frame)| frame[0]).collect();
            let token = kinds.iter().position(|&kind| kind == 0).unwrap_or(kinds.len());
            frames += kinds.iter().filter(|&&kind| kind == 1).count();
            follow += kinds.iter().skip(token).filter(|&&kind| kind == 1).count();
        }
        assert!(frames > 10);
        assert_eq!(follow > 0, offers == [true; 3], "{follow} of {frames} frames");
    }
}

#[test]
fn a_ring_takes_the_smallest_window_of_its_members() {
    let mut net = Net::new(3);
    net.nodes.get_mut(&2).unwrap().ring.common.settings.window_size = 20;
    net.run_for(secs(1));
    for node in net.nodes.values() {
        assert_eq!(node.ring.common.installed.terms.window, 20);
    }
}

#[test]
fn the_loss_of_a_token_costs_milliseconds() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    // The token is not held: it has just gone round for a message.
    net.say(2, "hello");
    net.run_for(Duration::from_millis(1));
    net.flying.retain(|_, (_, _, frame)| frame[0] != 0);
    net.say(3, "after the loss");
    net.run_for(Duration::from_millis(5));
    assert_eq!(net.messages(1).len(), 2);
}

#[test]
fn a_reload_with_a_longer_token_timeout_costs_no_ring() {
    let mut net = Net::new(3);
    for node in net.nodes.values_mut() {
        let ms = Duration::from_millis;
        let settings = &mut node.ring.common.settings;
        (settings.token_timeout, settings.token_retransmit, settings.token_hold) = (ms(100), ms(23), ms(11));
    }
    net.run_for(secs(1));
    // From now on the token rests for longer than the former timeout.
    for node in 1..=3 {
        net.with(node, |ring, _| ring.reconfigure(&settings(node, 2)));
    }
    net.run_for(secs(1));
    for node in 1..=3 {
        assert_eq!(net.seen(node), [Seen::Regular(vec![1, 2, 3])], "no change");
    }
}

#[test]
fn survivors_of_a_crash_go_on_together() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.crash(1);
    net.say(2, "before");
    net.run_for(secs(3));
    net.say(3, "after");
    net.run_for(secs(1));
    assert_eq!(net.members(2), [2, 3]);
    assert_eq!(net.seen(2), net.seen(3));
    assert_eq!(net.messages(2).len(), 2);
    net.start(1, RingSeq(100));
    net.run_for(secs(1));
    assert_eq!(net.members(1), [1, 2, 3]);
}

#[test]
fn a_node_known_to_be_down_is_left_out_without_waiting_for_consensus() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let gone = net.crash(3);
    net.down(gone);
    net.run_for(Duration::from_millis(1300));
    assert_eq!(net.members(1), [1, 2]);
}

#[test]
fn a_leaving_node_is_missed_at_once() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.with(1, Ring::leave);
    net.crash(1);
    net.run_for(Duration::from_millis(20));
    assert_eq!(net.members(2), [2, 3]);
}

#[test]
fn a_restart_within_the_token_timeout_is_noticed_at_once() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let old = net.crash(2);
    net.down(old);
    net.start(2, RingSeq(4));
    net.run_for(Duration::from_millis(400));
    for node in 1..=3 {
        assert_eq!(net.members(node), [1, 2, 3]);
    }
    assert!(net.seen(1).contains(&Seen::Transitional(vec![1, 3])), "its earlier incarnation is gone");
}

#[test]
fn a_restart_in_a_ring_of_two_costs_one_change() {
    // The links report the end of the old incarnation before they report the new one. The survivor must not form a ring
    // of one in between.
    let mut net = Net::new(2);
    net.run_for(secs(1));
    let old = net.crash(2);
    net.with(1, |ring, now| ring.handle_peer(now, old, PeerChange::Replaced));
    net.start(2, RingSeq(8));
    net.run_for(Duration::from_millis(400));
    let rings = [Seen::Regular(vec![1, 2]), Seen::Transitional(vec![1]), Seen::Regular(vec![1, 2])];
    assert_eq!(net.seen(1), rings);
}

#[test]
fn two_sides_of_a_partition_go_on_and_merge() {
    let mut net = Net::new(5);
    net.run_for(secs(1));
    net.cut = Box::new(|a, b| (a <= 2) != (b <= 2));
    for node in 1..=5 {
        net.say(node, "cut");
    }
    net.run_for(secs(4));
    assert_eq!((net.members(1), net.members(5)), (vec![1, 2], vec![3, 4, 5]));
    for node in 1..=5 {
        net.say(node, "apart");
    }
    net.run_for(secs(1));
    assert_eq!(net.seen(1), net.seen(2));
    assert!(net.seen(3) == net.seen(4) && net.seen(4) == net.seen(5));
    net.cut = Box::new(|_, _| false);
    net.run_for(secs(1));
    for node in 1..=5 {
        assert_eq!(net.members(node), [1, 2, 3, 4, 5]);
    }
    assert_eq!(net.seen(1).iter().filter(|s| matches!(s, Seen::Regular(_))).count(), 3);
}

#[test]
fn what_one_survivor_has_every_survivor_gets() {
    // Node 1 sends a message and crashes; only node 2 has received it.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.cut = Box::new(|a, b| a == 1 && b == 3);
    net.say(1, "last words");
    net.run_for(Duration::from_millis(1));
    net.crash(1);
    net.cut = Box::new(|_, _| false);
    net.run_for(secs(4));
    assert_eq!(net.messages(3), [(1, Bytes::from_static(b"last words"))]);
    assert_eq!(net.seen(2), net.seen(3));
}

#[test]
fn a_large_message_is_whole_in_one_configuration_or_in_none() {
    // Node 1 crashes while its large message is on its way. The same change interrupts a large message of node 2, which
    // is then sent again from its beginning.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.send(1, Guarantee::Agreed, vec![1; 1 << 20].into());
    net.send(2, Guarantee::Agreed, vec![2; 1 << 20].into());
    net.run_for(Duration::from_millis(3));
    assert!(net.messages(3).is_empty(), "still under way");
    net.crash(1);
    net.run_for(secs(5));
    assert_eq!(net.seen(2), net.seen(3));
    let senders: Vec<_> = net.messages(3).iter().map(|(sender, body)| (*sender, body.len())).collect();
    assert_eq!(senders, [(2, 1 << 20)]);
}

#[test]
fn a_ring_of_120_nodes_forms_although_its_joins_and_commit_token_fill_many_datagrams() {
    let mut net = Net::new(120);
    net.run_for(Duration::from_millis(200));
    assert_eq!(net.members(120).len(), 120);
    net.say(30, "hello");
    net.run_for(Duration::from_millis(200));
    assert_eq!(net.messages(120).len(), 1);
}

#[test]
fn a_join_that_teaches_nothing_is_not_answered() {
    // Two rings detect each other just after each has lost a member. If every join were answered at once, the answers
    // would go on as fast as the network carries them. Found by the simulator, swarm seed 24.
    let member = |node| Member { node: NodeId::new(node).unwrap(), boot: BootId(node.into()) };
    let boot = Boot { id: BootId(1), seed: 7, ring_seq: RingSeq(0) };
    let mut ring = Ring::new(settings(1, 3), boot, Instant::ZERO);
    for node in 2..=3 {
        ring.handle_peer(Instant::ZERO, member(node), PeerChange::Up);
    }
    ring.handle_timeout(Instant::ZERO + Duration::from_millis(300));
    ring.handle_peer(Instant::ZERO + Duration::from_millis(300), member(2), PeerChange::Down);
    let answers: Vec<usize> = (1..=3)
        .map(|serial| {
            let join = join(RingSeq(0), serial, &[member(3), member(4)], &[member(4)]);
            while ring.poll_output().is_some() {}
            let now = Instant::ZERO + Duration::from_millis(300 + 7 * u64::from(serial));
            ring.handle_frame(now, member(3), &join).unwrap();
            std::iter::from_fn(|| ring.poll_output()).count()
        })
        .collect();
    assert_eq!(answers, [1, 0, 0], "node 4 is news once");
}

/// A join from the first member of `proc`, which reaches all others.
fn join(ring_seq: RingSeq, serial: u32, proc: &[Member], fail: &[Member]) -> bytes::BytesMut {
    let table = ReachTable { members: proc.to_vec(), rows: Vec::new() };
    let fail = table.marks(fail.iter().copied());
    let chosen = Marks(table.marks(proc.iter().copied()).0 & !fail.0);
    let row =
        ReachRow { version: serial, reaches: table.marks(proc[1..].iter().copied()), ..ReachRow::default() };
    let reach = ReachTable { rows: vec![row], ..table };
    let mut frame = bytes::BytesMut::new();
    Join { ring_seq, serial, reach, fail, heard: chosen, chosen }.encode(&mut frame);
    frame
}
