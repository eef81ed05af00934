//! Rings without sessions, encryption and services, on a network whose faults a test defines for
//! each frame: "the second token from 3 to 4", "the first copy of every frame that 2 numbers".
//!
//! Links are reduced to their reports to the ring. A peer that is cut off or dead is reported after
//! one second, and a peer that can be reached again is reported soon.
//!
//! The [`world`](crate::world) runs whole nodes with random faults. This module tests what the
//! ordering protocol itself guarantees, in virtual time and in numbers of frames. A [`Monitor`]
//! checks every step.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use protocol::{
    BootId, Instant, Member, NodeId, RingSeq,
    links::Destination,
    ring::{
        Assurance, Boot, Class, Configuration, Guarantee, Output, PeerChange, Phase, Ring,
        RingSettings, TraceEvent, fixtures,
    },
    wire::{Frame, Seq, Token},
};

use crate::{
    effort,
    network::{Arrival, Network, Quality},
    node::{Identity, address},
    rng::Rng,
    world::{Options, settings},
};

mod monitor;

pub use monitor::{FrameTotals, Monitor, RingEvent, SentMessage, Visit};

/// The fault that one copy of a frame meets on its way to one node.
#[derive(Clone, Debug)]
pub enum Fate {
    /// None, except for the network's random faults.
    Pass,
    /// The copy is lost.
    Lose,
    /// The copy is delayed by this much more than usual. Other frames may overtake it.
    Late(Duration),
    /// The copy arrives, and further copies arrive with these additional delays.
    Repeat(Vec<Duration>),
    /// One copy arrives for each of these additional delays.
    Copies(Vec<Duration>),
}

/// One copy of a frame on its way to one node.
#[derive(Debug)]
pub struct Passing<'a> {
    /// The time of sending.
    pub now: Instant,
    /// The sending node. For a retransmitted frame it is not the original sender.
    pub from: u32,
    /// The receiving node.
    pub to: u32,
    /// The decoded frame.
    pub frame: &'a Frame<'a>,
    /// The frame's length in bytes, or that of its longest fragment.
    pub len: usize,
    /// The same token, or a frame with the same sequence number, was sent before by any node.
    pub again: bool,
}

impl Passing<'_> {
    /// Whether the frame is a regular token.
    pub fn is_token(&self) -> bool {
        matches!(self.frame, Frame::Token(_))
    }

    /// Whether the frame is a sequenced one.
    pub fn is_data(&self) -> bool {
        matches!(self.frame, Frame::Regular(_))
    }
}

/// Selects the fault for each copy of a frame.
type Fault = Box<dyn FnMut(&Passing<'_>) -> Fate>;
/// Changes the settings of the node with this number.
type Tweak = Rc<dyn Fn(u32, &mut RingSettings)>;

/// One case of a test: number of nodes, network and seed.
#[derive(Clone)]
pub struct Case {
    /// The number of nodes. They are numbered from one.
    pub nodes: u32,
    /// Frames lost at random, per 1,000.
    pub loss: u32,
    /// The seed of all random choices.
    pub seed: u64,
    /// Whether nodes may pass the token on before the last frames of a visit (accelerated ring).
    pub accelerated: bool,
    /// See [`Case::exact`].
    pub is_exact: bool,
    /// Changes the default settings of each node.
    pub tweak: Tweak,
}

impl std::fmt::Debug for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mode = if self.accelerated {
            "accelerated"
        } else {
            "plain"
        };
        write!(
            f,
            "{} nodes, {mode}, loss {}/1000, seed {}",
            self.nodes, self.loss, self.seed
        )
    }
}

impl Case {
    /// This number of nodes on a network without loss.
    pub fn of(nodes: u32) -> Self {
        Self {
            nodes,
            loss: 0,
            seed: 1,
            accelerated: true,
            is_exact: false,
            tweak: Rc::new(|_, _| {}),
        }
    }

    /// Like [`of`](Self::of), but every frame takes exactly [`HOP`] and is handled alone and in no
    /// time. Links report no lost peers unless the test does it.
    pub fn exact(nodes: u32) -> Self {
        Self {
            is_exact: true,
            ..Self::of(nodes)
        }
    }

    /// Sets the loss, per 1,000 frames.
    #[must_use]
    pub fn loss(mut self, per_mille: u32) -> Self {
        self.loss = per_mille;
        self
    }

    /// Sets the seed.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the function that changes the nodes' settings.
    #[must_use]
    pub fn tweak(mut self, tweak: impl Fn(u32, &mut RingSettings) + 'static) -> Self {
        self.tweak = Rc::new(tweak);
        self
    }

    /// Whether a ring must survive this loss without a change.
    pub fn tolerates_loss(&self) -> bool {
        self.loss <= effort::TOLERATED_LOSS
    }
}

/// Cases for these numbers of nodes without loss, each with the plain and with the accelerated
/// ring. Without `FULL=1`, only two of the sizes are used.
pub fn cases(nodes: impl IntoIterator<Item = u32>) -> impl Iterator<Item = Case> {
    effort::sizes(&Vec::from_iter(nodes))
        .into_iter()
        .flat_map(|nodes| {
            [false, true].map(|accelerated| Case {
                accelerated,
                ..Case::of(nodes)
            })
        })
}

/// Runs a scenario on rings of 2, 3, 5, 8 and 17 nodes with 0, 1, 10 and 30 % of loss, with one or
/// two seeds each, with the plain and with the accelerated ring. Without `FULL=1`: two sizes, two
/// loss rates and one seed.
pub fn matrix(run: impl Fn(Case)) {
    matrix_from(2, run);
}

/// Like [`matrix`], for scenarios that need at least `nodes_min` nodes.
pub fn matrix_from(nodes_min: u32, run: impl Fn(Case)) {
    for case in cases(
        [2, 3, 5, 8, 17]
            .into_iter()
            .filter(|&nodes| nodes >= nodes_min),
    ) {
        for loss in effort::losses(&[0, 10, 100, 300]) {
            for seed in 1..=if loss == 0 { 1 } else { effort::short_or(1, 2) } {
                run(case.clone().loss(loss).seed(seed));
            }
        }
    }
}

#[derive(Debug)]
enum Event {
    Arrive {
        to: u32,
        from: Member,
        frame: Rc<[u8]>,
    },
    Work {
        node: u32,
        boot: BootId,
    },
    /// The links check which nodes reach each other.
    Look,
    /// The links of all nodes have detected the end of an incarnation.
    Down {
        member: Member,
    },
}

#[derive(Debug)]
struct Node {
    ring: Ring,
    member: Member,
    inbox: VecDeque<(Member, Rc<[u8]>)>,
    inbox_bytes: usize,
    busy_until: Instant,
    work_at: Option<Instant>,
    phase: Option<Phase>,
}

/// A frame that arrives at a node in the middle of its work.
#[derive(Debug)]
struct Interrupt {
    node: u32,
    /// The number of frames that the node sends before this one arrives.
    frames: usize,
    from: Member,
    frame: Bytes,
}

/// Several nodes' rings, and the frames between them.
pub struct Rings {
    /// The record of everything that the nodes did.
    pub monitor: Monitor,
    case: Case,
    now: Instant,
    nodes: BTreeMap<u32, Node>,
    events: BTreeMap<(Instant, u64), Event>,
    scheduled: u64,
    network: Network,
    rng: Rng,
    fault: Fault,
    /// For slow nodes: the time spent on each frame, and the size of the inbox in bytes.
    paces: BTreeMap<u32, (Duration, usize)>,
    /// Nodes that crash after they have sent this many more frames.
    dying: BTreeMap<u32, usize>,
    /// The frame whose fragments are being sent.
    fragments: Vec<u8>,
    /// The length of its first fragment, which is the longest.
    fragment_len: usize,
    interrupt: Option<Interrupt>,
    /// Pairs of nodes that do not reach each other in both directions, and since when.
    silent: BTreeMap<(u32, u32), Instant>,
    /// Pairs of incarnations whose links have reported each other as lost.
    parted: BTreeSet<(Member, Member)>,
    boots: u64,
}

impl Rings {
    /// All nodes of this case. They have just started, and their links are up.
    pub fn new(case: &Case) -> Self {
        let mut rng = Rng::new(case.seed);
        let jitter = if case.is_exact {
            Duration::ZERO
        } else {
            HOP / 4
        };
        let quality = Quality {
            delay: HOP,
            jitter,
            loss: case.loss,
            ..Quality::default()
        };
        let mut rings = Self {
            monitor: Monitor::default(),
            case: case.clone(),
            now: Instant::ZERO,
            nodes: BTreeMap::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            network: Network::new(rng.fork(), quality),
            rng,
            fault: Box::new(|_| Fate::Pass),
            paces: BTreeMap::new(),
            dying: BTreeMap::new(),
            fragments: Vec::new(),
            fragment_len: 0,
            interrupt: None,
            silent: BTreeMap::new(),
            parted: BTreeSet::new(),
            boots: 0,
        };
        if case.is_exact {
            rings.network.set_byte_time(Duration::ZERO);
        } else {
            rings.schedule(Instant::ZERO, Event::Look);
        }
        (1..=case.nodes).for_each(|node| rings.start(node));
        rings
    }

    /// Like [`new`](Self::new), after all nodes have formed one ring and no frame is on its way.
    #[track_caller]
    pub fn formed(case: &Case) -> Self {
        let mut rings = Self::new(&Case {
            loss: 0,
            ..case.clone()
        });
        rings.run_for(Duration::from_millis(400));
        for node in 1..=case.nodes {
            assert_eq!(
                rings.monitor.members(node),
                (1..=case.nodes).collect::<Vec<_>>(),
                "{case:?}"
            );
        }
        let quality = Quality {
            loss: case.loss,
            ..rings.network.base()
        };
        rings.network.set_base(quality);
        rings.case = case.clone();
        rings
    }

    /// The current virtual time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The numbers of the running nodes.
    pub fn running(&self) -> Vec<u32> {
        self.nodes.keys().copied().collect()
    }

    /// The network, for faults that do not depend on the frame.
    pub fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    /// The random generator of this case.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Applies `fault` to every copy of a frame from now on.
    pub fn fault(&mut self, fault: impl FnMut(&Passing<'_>) -> Fate + 'static) {
        self.fault = Box::new(fault);
    }

    /// Ends the fault that [`fault`](Self::fault) set. Random faults remain.
    pub fn end_fault(&mut self) {
        self.fault = Box::new(|_| Fate::Pass);
    }

    /// From now on, a node spends `each` on every frame, and its inbox holds at most `inbox_bytes`
    /// bytes.
    pub fn pace(&mut self, node: u32, each: Duration, inbox_bytes: usize) {
        self.paces.insert(node, (each, inbox_bytes));
    }

    /// Ends the effect of [`pace`](Self::pace).
    pub fn end_pace(&mut self, node: u32) {
        self.paces.remove(&node);
    }

    /// Starts a node with an empty disk. Its links to all running nodes are up at once.
    pub fn start(&mut self, node: u32) {
        self.start_with(node, RingSeq(0));
    }

    /// Starts an incarnation of a node with this ring sequence on its disk, but reports no links.
    pub fn boot(&mut self, node: u32, ring_seq: RingSeq) -> Member {
        self.boots += 1;
        let boot = Boot {
            id: BootId(self.boots),
            seed: self.rng.next(),
            entropy: Default::default,
            ring_seq,
        };
        let mut ring = Ring::new(self.settings(node), boot, self.now);
        if self.case.is_exact {
            ring.trace().switch_on();
        }
        let member = Member {
            node: number(node),
            boot: boot.id,
        };
        let (inbox, busy_until) = (VecDeque::new(), self.now);
        let node_value = Node {
            ring,
            member,
            inbox,
            inbox_bytes: 0,
            busy_until,
            work_at: None,
            phase: None,
        };
        self.nodes.insert(node, node_value);
        self.monitor.started(member);
        member
    }

    /// Like [`start`](Self::start), with this ring sequence on the node's disk.
    pub fn start_with(&mut self, node: u32, ring_seq: RingSeq) {
        let member = self.boot(node, ring_seq);
        let peers: Vec<Member> = self.nodes.values().map(|node| node.member).collect();
        for peer in peers.into_iter().filter(|peer| *peer != member) {
            self.with(node, |ring, now| {
                ring.handle_peer(now, peer, PeerChange::Up);
            });
            self.with(peer.node.get(), |ring, now| {
                ring.handle_peer(now, member, PeerChange::Up);
            });
        }
        self.drain(node);
    }

    /// Ends a node's process. The links of the others report it one second later.
    pub fn crash(&mut self, node: u32) {
        self.dying.remove(&node);
        if let Some(gone) = self.nodes.remove(&node) {
            self.monitor.crashed(node);
            if !self.case.is_exact {
                self.schedule(
                    self.now + DOWN_AFTER,
                    Event::Down {
                        member: gone.member,
                    },
                );
            }
        }
    }

    /// Ends a node's process in the middle of its work, after it has sent this many more frames.
    pub fn crash_after_frames(&mut self, node: u32, frames: usize) {
        self.dying.insert(node, frames);
    }

    /// Passes a frame to a node in the middle of its work: after it has sent this many more frames,
    /// and before its remaining outputs are carried out.
    pub fn interrupt_after_frames(&mut self, node: u32, frames: usize, from: Member, frame: Bytes) {
        self.interrupt = Some(Interrupt {
            node,
            frames,
            from,
            frame,
        });
    }

    /// Makes the links of `node` report a change of `peer`.
    pub fn links_report(&mut self, node: u32, peer: u32, change: PeerChange) {
        let member = self.member(peer);
        self.with(node, |ring, now| ring.handle_peer(now, member, change));
    }

    /// Removes a node and returns its ring, for tests that call the ring directly.
    pub fn take(&mut self, node: u32) -> Option<Ring> {
        let taken = self.nodes.remove(&node)?;
        self.monitor.crashed(node);
        Some(taken.ring)
    }

    /// Sends a message of `len` bytes, at least eight, and returns the message's number.
    #[track_caller]
    pub fn send(&mut self, node: u32, len: usize, assurance: impl Into<Assurance>) -> u64 {
        self.send_by(0, node, len, assurance)
    }

    /// Like [`send`](Self::send), but returns `None` if the node's queue is full.
    pub fn try_send(&mut self, node: u32, len: usize, guarantee: Guarantee) -> Option<u64> {
        self.try_send_by(0, node, len, guarantee.into())
    }

    /// Like [`send`](Self::send), for one of several clients on the node.
    #[track_caller]
    pub fn send_by(
        &mut self,
        program: u64,
        node: u32,
        len: usize,
        assurance: impl Into<Assurance>,
    ) -> u64 {
        let sent = self.try_send_by(program, node, len, assurance.into());
        sent.unwrap_or_else(|| panic!("{:?}: node {node} takes no more messages", self.case))
    }

    fn try_send_by(
        &mut self,
        program: u64,
        node: u32,
        len: usize,
        assurance: Assurance,
    ) -> Option<u64> {
        let member = self.nodes.get(&node)?.member;
        let (id, body) = self.monitor.message(member, len, assurance, self.now);
        let mut taken = false;
        self.with(node, |ring, now| {
            taken = ring
                .multicast(now, Class::Client, program, assurance, Bytes::new(), body)
                .is_ok();
        });
        if !taken {
            self.monitor.refused(id);
        }
        taken.then_some(id)
    }

    /// Bytes of client messages that wait for the token at a node.
    pub fn queued_bytes(&self, node: u32) -> usize {
        self.nodes
            .get(&node)
            .map_or(0, |node| node.ring.queued_bytes())
    }

    /// Delivers a frame that the test has made.
    pub fn inject(&mut self, from: Member, to: u32, frame: &[u8]) {
        self.schedule(
            self.now,
            Event::Arrive {
                to,
                from,
                frame: frame.into(),
            },
        );
    }

    /// The current incarnation of a running node.
    pub fn member(&self, node: u32) -> Member {
        self.nodes[&node].member
    }

    /// The ring of a running node.
    pub fn ring(&self, node: u32) -> &Ring {
        &self.nodes[&node].ring
    }

    /// The ring of a running node. Unlike [`with`](Self::with), this carries out no outputs.
    pub fn ring_mut(&mut self, node: u32) -> &mut Ring {
        &mut self.nodes.get_mut(&node).expect("the node runs").ring
    }

    /// The state that a node has entered last. Only an [exact](Case::exact) simulation records it.
    pub fn phase(&self, node: u32) -> Option<Phase> {
        self.nodes[&node].phase
    }

    /// The frames in flight with their senders and receivers, in the order of their arrival.
    pub fn in_flight(&self) -> impl Iterator<Item = (u32, u32, &[u8])> {
        self.events.values().filter_map(|event| match event {
            Event::Arrive { to, from, frame } => Some((from.node.get(), *to, &**frame)),
            _ => None,
        })
    }

    /// Drops the frames in flight that `is_lost` selects.
    pub fn drop_in_flight(&mut self, is_lost: impl Fn(&[u8]) -> bool) {
        self.events
            .retain(|_, event| !matches!(event, Event::Arrive { frame, .. } if is_lost(frame)));
    }

    /// Sets an idle ring to the state after `base` frames. Its token must be in flight.
    pub fn skip_to(&mut self, base: Seq) {
        self.nodes
            .values_mut()
            .for_each(|node| fixtures::skip_to(&mut node.ring, base));
        self.monitor.skipped_to(base);
        let mut tokens = 0;
        for event in self.events.values_mut() {
            if let Event::Arrive { frame, .. } = event
                && let Ok(Frame::Token(token)) = Frame::decode(frame)
            {
                let mut bytes = BytesMut::new();
                Token {
                    seq: base,
                    aru: base,
                    ..token
                }
                .encode(&mut bytes);
                *frame = bytes[..].into();
                tokens += 1;
            }
        }
        assert_eq!(tokens, 1, "the token is between two nodes");
    }

    /// Runs for `duration` of virtual time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_while(duration, |_| true);
    }

    /// Runs while `goes_on` returns true. Returns the duration, or `None` if `most` has passed.
    pub fn run_while(
        &mut self,
        most: Duration,
        goes_on: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let (start, end) = (self.now, self.now + most);
        loop {
            if !goes_on(self) {
                return Some(self.now.since(start));
            }
            let event = self
                .events
                .keys()
                .next()
                .map_or(Instant::NEVER, |&(at, _)| at);
            let timer = self.nodes.iter().filter_map(|(&id, node)| {
                node.ring
                    .poll_timeout()
                    .map(|(at, _)| (at.max(node.busy_until), id))
            });
            let (timer, id) = timer.min().unwrap_or((Instant::NEVER, 0));
            if event.min(timer) > end {
                self.now = end;
                return None;
            }
            self.now = self.now.max(event.min(timer));
            if event <= timer {
                let (_, event) = self
                    .events
                    .pop_first()
                    .expect("its time was just looked at");
                self.handle(event);
            } else {
                self.work(id);
                self.with(id, Ring::handle_timeout);
            }
        }
    }

    /// Runs until every message of a running node is delivered by all running nodes in its ring.
    #[track_caller]
    pub fn run_until_delivered(&mut self, most: Duration) -> Duration {
        let looked = Cell::new(None);
        let took = self.run_while(most, |rings| {
            let news = Some(rings.monitor.news);
            looked.replace(news) == news || !rings.monitor.all_delivered()
        });
        took.unwrap_or_else(|| {
            panic!(
                "{:?}: not delivered after {most:?}: {}",
                self.case,
                self.monitor.not_delivered()
            )
        })
    }

    /// Ends all faults, waits until there is one ring and everything is delivered, and checks the
    /// whole run.
    #[track_caller]
    pub fn finish(&mut self) {
        self.end_fault();
        self.paces.clear();
        self.dying.clear();
        self.network.heal(Quality {
            loss: 0,
            ..self.network.base()
        });
        let running = self.running();
        let one_ring = |rings: &Self| {
            running
                .iter()
                .all(|&node| rings.monitor.members(node) == running)
                && rings.nodes.values().all(|node| node.ring.is_operational())
        };
        // A node that does not detect a lost frame takes no action until the token timeout.
        self.run_for(Duration::from_secs(2));
        let took = self.run_while(SETTLE_MAX, |rings| {
            !one_ring(rings) || !rings.monitor.all_delivered()
        });
        assert!(
            took.is_some(),
            "{:?}: {}",
            self.case,
            self.monitor.not_delivered()
        );
        self.monitor.check();
    }

    fn settings(&self, node: u32) -> RingSettings {
        let identity = |index: u32| Identity {
            name: format!("n{index}"),
            id: number(index + 1),
            addresses: address(index as usize).into(),
            expected: true,
            key: 0,
        };
        let identities: Vec<Identity> = (0..self.case.nodes.max(node)).map(identity).collect();
        let identities: Vec<&Identity> = identities.iter().collect();
        let mut settings = settings(&Options::narrow(), &identities, node as usize - 1).ring;
        settings.accelerated = self.case.accelerated;
        (self.case.tweak)(node, &mut settings);
        settings
    }

    fn schedule(&mut self, at: Instant, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrive { to, from, frame } => {
                let room = self.paces.get(&to).map_or(INBOX_BYTES, |&(_, bytes)| bytes);
                let Some(node) = self.nodes.get_mut(&to) else {
                    return;
                };
                if node.inbox_bytes + frame.len() > room {
                    self.monitor.overflowed += 1;
                    return;
                }
                node.inbox_bytes += frame.len();
                node.inbox.push_back((from, frame));
                let at = self.now.max(node.busy_until);
                if node.work_at.is_none_or(|work| work > at) {
                    node.work_at = Some(at);
                    let boot = node.member.boot;
                    self.schedule(at, Event::Work { node: to, boot });
                }
            }
            Event::Work { node, boot } => {
                if self
                    .nodes
                    .get(&node)
                    .is_some_and(|node| node.member.boot == boot)
                {
                    self.work(node);
                }
            }
            Event::Look => {
                self.look();
                self.schedule(self.now + LOOK_EVERY, Event::Look);
            }
            Event::Down { member } => {
                self.parted
                    .retain(|&(one, other)| one != member && other != member);
                for node in self.running() {
                    self.with(node, |ring, now| {
                        ring.handle_peer(now, member, PeerChange::Down);
                    });
                }
            }
        }
    }

    /// Reports peers that were out of reach for [`DOWN_AFTER`], and peers that can be reached
    /// again.
    fn look(&mut self) {
        let running = self.running();
        for (&one, &other) in running
            .iter()
            .flat_map(|a| running.iter().map(move |b| (a, b)))
        {
            if one >= other {
                continue;
            }
            // An earlier report may have made a node send the frame after which it crashes.
            let members = [one, other].map(|node| self.nodes.get(&node).map(|node| node.member));
            let [Some(a), Some(b)] = members else {
                continue;
            };
            let heard = self.network.passes(one as usize, other as usize)
                && self.network.passes(other as usize, one as usize);
            if heard {
                self.silent.remove(&(one, other));
                if self.parted.remove(&(a, b)) {
                    self.report(a, b, PeerChange::Up);
                }
            } else {
                let since = *self.silent.entry((one, other)).or_insert(self.now);
                if self.now.since(since) >= DOWN_AFTER && self.parted.insert((a, b)) {
                    self.report(a, b, PeerChange::Down);
                }
            }
        }
    }

    fn report(&mut self, one: Member, other: Member, change: PeerChange) {
        self.with(one.node.get(), |ring, now| {
            ring.handle_peer(now, other, change);
        });
        self.with(other.node.get(), |ring, now| {
            ring.handle_peer(now, one, change);
        });
    }

    /// Passes a batch of pending frames to a node, as the daemon's driver does. The ring handles
    /// the token last.
    fn work(&mut self, id: u32) {
        let (cost, batch_max) = if self.case.is_exact {
            (Duration::ZERO, 1)
        } else {
            (FRAME_COST, BATCH_MAX)
        };
        let pace = self.paces.get(&id).map_or(cost, |&(pace, _)| pace);
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        node.work_at = None;
        let count = node.inbox.len().min(batch_max);
        if count == 0 {
            return;
        }
        let batch: Vec<_> = node.inbox.drain(..count).collect();
        let member = node.member;
        node.inbox_bytes -= batch.iter().map(|(_, frame)| frame.len()).sum::<usize>();
        node.busy_until = self.now + pace * u32::try_from(count).expect("a batch is small");
        let again = (!node.inbox.is_empty()).then_some(node.busy_until);
        for (from, frame) in batch {
            self.monitor.received(member, &frame);
            self.with(id, |ring, now| {
                // Frames of members are well-formed. Frames that a test has made may be invalid.
                let _dropped = ring.handle_frame(now, from, &frame);
            });
        }
        self.with(id, Ring::handle_drained);
        if let Some(at) = again
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.work_at = Some(at);
            self.schedule(
                at,
                Event::Work {
                    node: id,
                    boot: member.boot,
                },
            );
        }
    }

    /// Calls the ring of a node, if it runs, and carries out its outputs.
    pub fn with(&mut self, node: u32, act: impl FnOnce(&mut Ring, Instant)) {
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(&node) {
            act(&mut node.ring, now);
        }
        self.drain(node);
    }

    fn drain(&mut self, id: u32) {
        loop {
            let Some(node) = self.nodes.get_mut(&id) else {
                return;
            };
            let member = node.member;
            let Some(output) = node.ring.poll_output() else {
                break;
            };
            match output {
                Output::StoreRingSeq(seq) => node.ring.handle_stored(self.now, seq),
                Output::Deliver(delivery) => self
                    .monitor
                    .delivered(self.now, member, &delivery, &self.case),
                Output::Ended => {}
                Output::Configure(configuration) => {
                    if matches!(configuration, Configuration::Regular { .. }) {
                        node.ring.release_clients(self.now);
                    }
                    self.monitor.configured(member, configuration);
                }
                Output::CompareLinks(peer) => self.monitor.compares(member, peer.get()),
                Output::BypassFound(_) | Output::Stalled { .. } | Output::Left => {}
                Output::Send { to, frame, .. } => {
                    if let Some(left) = self.dying.get_mut(&id) {
                        let Some(less) = left.checked_sub(1) else {
                            return self.crash(id);
                        };
                        *left = less;
                    }
                    self.transmit(member, to, &frame, frame.len());
                    self.interrupted(id);
                }
            }
        }
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let mut trace = Vec::new();
        node.ring.trace().drain_into(&mut trace);
        for event in trace {
            if let TraceEvent::Entered(phase) = event {
                node.phase = Some(phase);
            }
        }
        if node.ring.is_operational() {
            self.monitor.rested(id, &self.case);
        }
    }

    /// Delivers the pending interrupt if `id` has now sent enough frames.
    fn interrupted(&mut self, id: u32) {
        let Some(interrupt) = self
            .interrupt
            .as_mut()
            .filter(|interrupt| interrupt.node == id)
        else {
            return;
        };
        if let Some(less) = interrupt.frames.checked_sub(1) {
            interrupt.frames = less;
            return;
        }
        let Some(Interrupt { from, frame, .. }) = self.interrupt.take() else {
            return;
        };
        if let Some(node) = self.nodes.get_mut(&id) {
            node.ring
                .handle_frame(self.now, from, &frame)
                .expect("the test's frame is well formed");
        }
    }

    fn transmit(&mut self, from: Member, to: Destination, bytes: &Bytes, len: usize) {
        let frame = Frame::decode(bytes).expect("what a node encodes is well formed");
        // Faults and checks concern whole data frames, so one that is retransmitted in fragments
        // travels in one piece.
        if let Frame::Part(part) = frame {
            if part.index == 0 {
                self.fragments.clear();
                self.fragment_len = bytes.len();
            }
            self.fragments.extend_from_slice(part.bytes);
            if self.fragments.first() == Some(&(protocol::wire::FrameKind::Regular as u8)) {
                if part.index + 1 == part.count {
                    let whole = std::mem::take(&mut self.fragments).into();
                    self.transmit(from, to, &whole, self.fragment_len);
                }
                return;
            }
        }
        let again = self.monitor.sent(self.now, from, &frame, bytes, &self.case);
        let datagram: Rc<[u8]> = bytes.as_ref().into();
        let me = from.node.get();
        let all: BTreeSet<u32> = match to {
            Destination::All => self
                .nodes
                .keys()
                .copied()
                .filter(|&node| node != me)
                .collect(),
            Destination::Node(node) => [node.get()].into(),
        };
        for to in all {
            let passing = Passing {
                now: self.now,
                from: me,
                to,
                frame: &frame,
                len,
                again,
            };
            let more = match (self.fault)(&passing) {
                Fate::Lose => continue,
                Fate::Pass => vec![Duration::ZERO],
                Fate::Late(late) => vec![late],
                Fate::Copies(late) => late,
                Fate::Repeat(late) => std::iter::once(Duration::ZERO).chain(late).collect(),
            };
            let mut arrivals: Vec<Arrival> = Vec::new();
            self.network
                .send(self.now, me as usize, to as usize, &datagram, &mut arrivals);
            for arrival in &arrivals {
                for &late in &more {
                    let frame = Rc::clone(&arrival.datagram);
                    self.schedule(arrival.at + late, Event::Arrive { to, from, frame });
                }
            }
        }
    }
}

impl Drop for Rings {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?}, at {}", self.case, self.now);
        }
    }
}

fn number(node: u32) -> NodeId {
    NodeId::new(node).expect("nodes count from one")
}

/// The shortest delay between two nodes.
pub const HOP: Duration = Duration::from_micros(50);
/// The time that a node spends on one frame.
const FRAME_COST: Duration = Duration::from_micros(2);
/// The most frames that a node reads at once.
const BATCH_MAX: usize = 64;
/// The size of a node's inbox.
const INBOX_BYTES: usize = 4 << 20;
/// The time after which links report a lost peer.
const DOWN_AFTER: Duration = Duration::from_secs(1);
/// The interval at which links are checked.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The longest time from the end of all faults to one ring.
const SETTLE_MAX: Duration = Duration::from_secs(30);
