//! Rings in an [exact](Case::exact) simulation: a hop always takes the same time, and the links
//! report only what the test says. So these tests can count hops and stop a membership change at
//! any step.

mod hostile;
mod nested;
mod sequence;
mod views;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use protocol::{
    BootId, Instant, Member, NodeId, RingId, RingSeq,
    ring::{
        Guarantee, Output, PeerChange, Phase, Ring,
        fixtures::{self, join, settings},
    },
    wire::{Frame, Join, Marks, MergeDetect, ReachRow, ReachTable, Token, TokenAck},
};
use sim::rings::{self, Case, Fate, HOP, Rings};

/// What a node has delivered.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Seen {
    Message(u32, Bytes),
    Transitional(Vec<u32>),
    Regular(Vec<u32>),
}

/// [`Rings`] with periodic faults, and with a label for each message.
struct Net {
    rings: Rings,
    faults: Rc<RefCell<Faults>>,
    labels: BTreeMap<u64, (u32, Bytes)>,
}

#[derive(Default)]
struct Faults {
    cut: Option<Box<dyn Fn(u32, u32) -> bool>>,
    /// Every nth frame is lost.
    lose: Option<u64>,
    /// Frames overtake each other by up to some milliseconds, and every third frame arrives twice.
    disorder: bool,
    /// Frames sent, counted once for each receiver.
    frames: u64,
}

impl Faults {
    fn fate(&mut self, from: u32, to: u32) -> Fate {
        self.frames += 1;
        let is_cut = self.cut.as_ref().is_some_and(|cut| cut(from, to));
        if is_cut || self.lose.is_some_and(|nth| self.frames.is_multiple_of(nth)) {
            return Fate::Lose;
        }
        let late = |copy: u64| {
            HOP * u32::try_from((self.frames * 7919 + copy * 31) % 97).expect("below 97")
        };
        match self.disorder {
            true if self.frames.is_multiple_of(3) => Fate::Copies(vec![late(0), late(1)]),
            true => Fate::Late(late(0)),
            false => Fate::Pass,
        }
    }
}

impl Net {
    fn new(nodes: u32) -> Self {
        let mut rings =
            Rings::new(&Case::exact(nodes).tweak(|node, own| *own = settings(node, own.peers)));
        let faults = Rc::<RefCell<Faults>>::default();
        let shared = Rc::clone(&faults);
        rings.fault(move |passing| shared.borrow_mut().fate(passing.from, passing.to));
        Self {
            rings,
            faults,
            labels: BTreeMap::new(),
        }
    }

    /// From now on, frames are lost where `is_cut(from, to)`.
    fn cut(&mut self, is_cut: impl Fn(u32, u32) -> bool + 'static) {
        self.faults.borrow_mut().cut = Some(Box::new(is_cut));
    }

    fn lose(&mut self, nth: Option<u64>) {
        self.faults.borrow_mut().lose = nth;
    }

    fn disorder(&mut self, disorder: bool) {
        self.faults.borrow_mut().disorder = disorder;
    }

    fn frames(&self) -> u64 {
        self.faults.borrow().frames
    }

    /// Crashes a node, and returns its incarnation.
    fn crash(&mut self, node: u32) -> Member {
        let member = self.member(node);
        self.rings.crash(node);
        member
    }

    /// The links of all nodes report this incarnation as down.
    fn down(&mut self, member: Member) {
        for node in self.running() {
            self.with(node, |ring, now| {
                ring.handle_peer(now, member, PeerChange::Down);
            });
        }
    }

    fn incarnations(&self) -> Vec<Member> {
        self.running()
            .into_iter()
            .map(|node| self.member(node))
            .collect()
    }

    fn say(&mut self, node: u32, text: &str) {
        self.send(
            node,
            Guarantee::Agreed,
            Bytes::copy_from_slice(text.as_bytes()),
        );
    }

    /// Sends a message that is as long as `label`. The monitor chooses its content, and checks it
    /// at each delivery.
    fn send(&mut self, node: u32, guarantee: Guarantee, label: Bytes) {
        self.send_by(0, node, guarantee, label);
    }

    fn send_by(&mut self, client: u64, node: u32, guarantee: Guarantee, label: Bytes) {
        let id = self
            .rings
            .send_by(client, node, label.len().max(8), guarantee);
        self.labels.insert(id, (node, label));
    }

    fn seen(&self, node: u32) -> Vec<Seen> {
        let ids = |members: &[Member]| members.iter().map(|member| member.node.get()).collect();
        let labelled = |seen: &rings::RingEvent| match seen {
            rings::RingEvent::Message(id) => {
                Seen::Message(self.labels[id].0, self.labels[id].1.clone())
            }
            rings::RingEvent::Transitional(_, members) => Seen::Transitional(ids(members)),
            rings::RingEvent::Regular(_, members) => Seen::Regular(ids(members)),
        };
        self.monitor.seen(node).iter().map(labelled).collect()
    }

    fn messages(&self, node: u32) -> Vec<(u32, Bytes)> {
        self.monitor
            .order(node)
            .iter()
            .map(|id| self.labels[id].clone())
            .collect()
    }

    fn members(&self, node: u32) -> Vec<u32> {
        self.monitor.members(node)
    }

    /// The id of the ring that a node has installed.
    fn installed(&self, node: u32) -> RingId {
        self.monitor
            .ring(node)
            .expect("the node has installed a ring")
    }
}

impl Deref for Net {
    type Target = Rings;

    fn deref(&self) -> &Rings {
        &self.rings
    }
}

impl DerefMut for Net {
    fn deref_mut(&mut self) -> &mut Rings {
        &mut self.rings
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
fn messages_of_all_sizes_have_one_order_even_with_loss() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.lose(Some(7));
    for round in 0..20_usize {
        for node in 1..=3 {
            let body = vec![round as u8; [1, 50, 1300, 5000, 100_000][round % 5]];
            let guarantee = if round % 3 == 0 {
                Guarantee::Safe
            } else {
                Guarantee::Agreed
            };
            net.send(node, guarantee, body.into());
        }
        net.run_for(Duration::from_millis(3));
    }
    net.run_for(secs(5));
    let first = net.messages(1);
    assert_eq!(first.len(), 60);
    assert_eq!((net.messages(2), net.messages(3)), (first.clone(), first));
    for node in 1..=3 {
        assert_eq!(
            net.seen(node)
                .iter()
                .filter(|s| matches!(s, Seen::Regular(_)))
                .count(),
            1,
            "no change"
        );
    }
}

#[test]
fn an_idle_ring_wakes_up_for_a_message() {
    let mut net = Net::new(3);
    net.run_for(secs(3));
    let frames = net.frames();
    net.run_for(secs(1));
    assert!(
        net.frames() - frames < 100,
        "{} frames in an idle second",
        net.frames() - frames
    );
    for node in 1..=3 {
        net.say(node, "hello");
        net.run_for(Duration::from_millis(2));
        assert_eq!(
            net.messages(4 - node).len(),
            node as usize,
            "delivered within two milliseconds"
        );
        net.run_for(secs(1));
    }
}

#[test]
fn a_ring_is_streaming_where_several_messages_wait_for_each_visit() {
    let mut net = Net::new(3);
    let is_streaming = |net: &Net| [1, 2, 3].map(|node| net.ring(node).is_streaming());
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
        assert_eq!(
            is_streaming(&net),
            [false, true, false],
            "the others have nothing to send"
        );
    }
    net.run_for(secs(1));
    assert_eq!(is_streaming(&net), [false; 3], "idle again");
}

#[test]
fn a_node_that_has_stopped_streaming_does_not_hold_the_token_of_another_that_streams() {
    let mut net = Net::new(3);
    let is_streaming = |net: &Net| [1, 2, 3].map(|node| net.ring(node).is_streaming());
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
    assert!(!net.ring(1).is_streaming());
    assert_eq!(net.messages(1).len(), 10);
}

#[test]
fn a_member_that_gets_a_missing_frame_from_another_one_compares_its_links_to_the_sender() {
    // The token goes from 3 to 4, and 4 has the frame.
    let mut net = Net::new(4);
    net.run_for(secs(1));
    net.cut(|from, to| from == 1 && to == 3);
    net.say(1, "lost");
    net.run_for(Duration::from_millis(20));
    assert_eq!(net.messages(3).len(), 1);
    let compared = [1, 2, 3, 4].map(|node| net.monitor.compared(node));
    assert_eq!(compared, [vec![], vec![], vec![1], vec![]]);
}

#[test]
fn a_safe_message_waits_for_the_last_member_and_an_agreed_one_only_behind_it() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    // Node 3 receives the token, and no frames from any member.
    net.fault(|passing| {
        if passing.is_data() && passing.to == 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    net.say(1, "before");
    net.send(1, Guarantee::Safe, Bytes::from_static(b"safe"));
    net.say(1, "behind");
    net.run_for(Duration::from_millis(5));
    assert_eq!(net.messages(2), [(1, Bytes::from_static(b"before"))]);
    assert_eq!(net.messages(1), [], "the sender waits for all members");
    net.fault(|_| Fate::Pass);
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
            assert_eq!(
                net.messages(other).len(),
                node as usize,
                "from {node}, at {other}"
            );
        }
        net.run_for(secs(1));
    }
}

#[test]
fn the_token_overtakes_the_last_frames_where_all_members_offer_that() {
    for offers in [[true; 3], [true, false, true]] {
        let mut net = Net::new(3);
        for (node, accelerated) in (1..).zip(offers) {
            fixtures::settings_mut(net.ring_mut(node)).accelerated = accelerated;
        }
        net.run_for(secs(1));
        // More than one visit may send: otherwise no frame follows the token.
        net.send(2, Guarantee::Agreed, vec![7; 200_000].into());
        let (mut frames, mut follow) = (0, 0);
        while net.messages(3).is_empty() {
            net.run_for(HOP / 2);
            let sent = net
                .in_flight()
                .filter(|(from, to, _)| (*from, *to) == (2, 3));
            let kinds: Vec<_> = sent.map(|(_, _, frame)| frame[0]).collect();
            let token = kinds
                .iter()
                .position(|&kind| kind == 0)
                .unwrap_or(kinds.len());
            frames += kinds.iter().filter(|&&kind| kind == 1).count();
            follow += kinds.iter().skip(token).filter(|&&kind| kind == 1).count();
        }
        assert!(frames > 10);
        assert_eq!(
            follow > 0,
            offers == [true; 3],
            "{follow} of {frames} frames"
        );
    }
}

#[test]
fn a_ring_takes_the_smallest_window_of_its_members() {
    let mut net = Net::new(3);
    fixtures::settings_mut(net.ring_mut(2)).window_size = 20;
    net.run_for(secs(1));
    for node in 1..=3 {
        assert_eq!(net.ring(node).terms().window, 20);
    }
}

#[test]
fn the_loss_of_a_token_costs_milliseconds() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    // The token is not held: it has just gone round for a message.
    net.say(2, "hello");
    net.run_for(Duration::from_millis(1));
    net.drop_in_flight(|frame| frame[0] == 0);
    net.say(3, "after the loss");
    net.run_for(Duration::from_millis(5));
    assert_eq!(net.messages(1).len(), 2);
}

#[test]
fn a_reload_with_a_longer_token_timeout_costs_no_ring() {
    let mut net = Net::new(3);
    for node in 1..=3 {
        let ms = Duration::from_millis;
        let settings = fixtures::settings_mut(net.ring_mut(node));
        (
            settings.token_timeout,
            settings.token_retransmit,
            settings.token_hold,
        ) = (ms(100), ms(23), ms(11));
    }
    net.run_for(secs(1));
    // From now on the token is held for longer than the former timeout.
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
    net.start_with(1, RingSeq(100));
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
    net.start_with(2, RingSeq(4));
    net.run_for(Duration::from_millis(400));
    for node in 1..=3 {
        assert_eq!(net.members(node), [1, 2, 3]);
    }
    assert!(
        net.seen(1).contains(&Seen::Transitional(vec![1, 3])),
        "its earlier incarnation is gone"
    );
}

#[test]
fn a_restart_in_a_ring_of_two_costs_one_change() {
    // The links report the end of the old incarnation before they report the new one. The survivor
    // must not form a ring of one in between.
    let mut net = Net::new(2);
    net.run_for(secs(1));
    let old = net.crash(2);
    net.with(1, |ring, now| {
        ring.handle_peer(now, old, PeerChange::Replaced);
    });
    net.start_with(2, RingSeq(8));
    net.run_for(Duration::from_millis(400));
    let rings = [
        Seen::Regular(vec![1, 2]),
        Seen::Transitional(vec![1]),
        Seen::Regular(vec![1, 2]),
    ];
    assert_eq!(net.seen(1), rings);
}

#[test]
fn two_sides_of_a_partition_go_on_and_merge() {
    let mut net = Net::new(5);
    net.run_for(secs(1));
    net.cut(|a, b| (a <= 2) != (b <= 2));
    for node in 1..=5 {
        net.say(node, "cut");
    }
    net.run_for(secs(4));
    assert_eq!(
        (net.members(1), net.members(5)),
        (vec![1, 2], vec![3, 4, 5])
    );
    for node in 1..=5 {
        net.say(node, "apart");
    }
    net.run_for(secs(1));
    assert_eq!(net.seen(1), net.seen(2));
    assert!(net.seen(3) == net.seen(4) && net.seen(4) == net.seen(5));
    net.cut(|_, _| false);
    net.run_for(secs(1));
    for node in 1..=5 {
        assert_eq!(net.members(node), [1, 2, 3, 4, 5]);
    }
    assert_eq!(
        net.seen(1)
            .iter()
            .filter(|s| matches!(s, Seen::Regular(_)))
            .count(),
        3
    );
}

#[test]
fn what_one_survivor_has_every_survivor_gets() {
    // Node 1 sends a message and crashes; only node 2 has received it.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.cut(|a, b| a == 1 && b == 3);
    net.say(1, "last words");
    net.run_for(Duration::from_millis(1));
    net.crash(1);
    net.cut(|_, _| false);
    net.run_for(secs(4));
    assert_eq!(net.messages(3), [(1, Bytes::from_static(b"last words"))]);
    assert_eq!(net.seen(2), net.seen(3));
}

#[test]
fn a_large_message_is_whole_in_one_configuration_or_in_none() {
    // Node 1 crashes while its large message is on its way. The same change interrupts a large
    // message of node 2, which is then sent again from its beginning.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    net.send(1, Guarantee::Agreed, vec![1; 1 << 20].into());
    net.send(2, Guarantee::Agreed, vec![2; 1 << 20].into());
    net.run_for(Duration::from_millis(3));
    assert!(net.messages(3).is_empty(), "still under way");
    net.crash(1);
    net.run_for(secs(5));
    assert_eq!(net.seen(2), net.seen(3));
    let senders: Vec<_> = net
        .messages(3)
        .iter()
        .map(|(sender, body)| (*sender, body.len()))
        .collect();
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
