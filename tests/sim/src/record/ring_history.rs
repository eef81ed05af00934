//! The record of the rings in a run: which node sequenced, held and delivered which frame in which
//! configuration. The invariants below the level of clients check it frame by frame.
//!
//! Properties that must hold at every step, and would need much memory to check afterwards, are
//! checked at once. Their violations are in `broken`.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    NodeId, RingId,
    ring::{Configuration, Guarantee, Phase, Point, TraceEvent},
    wire::Seq,
};

use crate::{history::End, points::Points};

/// An event in the order of one incarnation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Happened {
    /// A configuration was installed.
    Configured(Configuration),
    /// A frame was delivered.
    Delivered {
        /// Index of the ring that ordered the frame.
        ring: usize,
        /// The frame's sequence number.
        seq: u64,
        /// The node that sequenced the frame, as the receiver recorded it.
        sender: NodeId,
        /// The guarantee, as the receiver recorded it.
        safe: bool,
    },
}

/// The record of one incarnation of a node, from its ring's trace.
#[derive(Clone, Debug)]
pub struct RingLife {
    /// Index of the node.
    pub node: usize,
    /// The node id.
    pub id: u32,
    /// Index of the node's incarnation.
    pub life: usize,
    /// The incarnation has ended, by a crash or otherwise.
    pub ended: bool,
    /// All events, with their steps.
    pub events: Vec<(u64, Happened)>,
    phase: Phase,
    /// The ring of the last token that the node accepted.
    forming: Option<usize>,
    given_up: u32,
    /// The highest ring sequence that its clients were notified of.
    told: u64,
    /// The last regular configuration; `None` before the first.
    regular: Option<usize>,
    /// The members of the last configuration, regular or transitional.
    members: Vec<u32>,
    transitional: bool,
}

/// A frame as its sender sequenced it.
#[derive(Clone, Copy, Debug)]
pub struct Numbered {
    /// Index of the sender's incarnation.
    pub by: usize,
    /// The step in which the frame was sequenced.
    pub step: u64,
    /// The frame's guarantee.
    pub safe: bool,
    /// The highest sequence number that the sender had delivered in this ring.
    pub delivered: u64,
}

/// The frames of one ring that one incarnation holds.
#[derive(Clone, Debug, Default)]
struct Holding {
    aru: u64,
    above: BTreeSet<u64>,
    delivered: u64,
}

impl Holding {
    fn holds(&self, seq: u64) -> bool {
        seq <= self.aru || self.above.contains(&seq)
    }

    fn insert(&mut self, seq: u64) {
        self.above.insert(seq);
        while self.above.remove(&(self.aru + 1)) {
            self.aru += 1;
        }
    }
}

/// The record of one ring.
#[derive(Clone, Debug)]
pub struct RingRecord {
    /// The ring's name.
    pub id: RingId,
    /// The frames by sequence number, from 1 on. Sequence numbers are missing only if a node
    /// sequenced wrongly.
    pub numbered: BTreeMap<u64, Numbered>,
    holdings: BTreeMap<usize, Holding>,
    taken: BTreeMap<u64, usize>,
    /// The members, once a node has installed the ring.
    members: Vec<u32>,
    seq_visited: u64,
    entered_recovery: bool,
}

/// The record of all rings in a run.
#[derive(Debug, Default)]
pub struct RingHistory {
    /// The rings, by index.
    pub rings: Vec<RingRecord>,
    /// The incarnations of all nodes, by index.
    pub lives: Vec<RingLife>,
    /// Violations that were detected during the run: the property and a description.
    pub broken: Vec<(&'static str, String)>,
    /// The rare situations that the rings have reached.
    pub points: Points,
    by_name: BTreeMap<RingId, usize>,
    current: BTreeMap<usize, usize>,
}

impl RingHistory {
    /// Records the start of a node.
    pub fn started(&mut self, node: usize, id: u32, life: usize) {
        self.current.insert(node, self.lives.len());
        self.lives.push(RingLife {
            node,
            id,
            life,
            ended: false,
            events: Vec::new(),
            phase: Phase::GatherStarted,
            forming: None,
            given_up: 0,
            told: 0,
            regular: None,
            members: Vec::new(),
            transitional: false,
        });
    }

    /// Records the end of a node.
    pub fn ended(&mut self, node: usize, end: End) {
        let Some(life) = self
            .current
            .remove(&node)
            .and_then(|index| self.lives.get_mut(index))
        else {
            return;
        };
        life.ended = true;
        self.points.meet(match life.phase {
            _ if end == End::Left => "node left",
            // Occurs only in tests that start a second node with the same node id.
            _ if end == End::Refused => return,
            Phase::Commit => "crash in commit",
            Phase::Recovery => "crash in recovery",
            Phase::Operational => "crash in operational",
            _ => "crash in gather",
        });
    }

    /// The members of a ring that a node has installed.
    pub fn members(&self, ring: RingId) -> &[u32] {
        self.by_name
            .get(&ring)
            .map_or(&[], |&index| &self.rings[index].members)
    }

    /// The state of a node's ring; `None` while the node is off.
    pub fn phase(&self, node: usize) -> Option<Phase> {
        self.lives
            .get(*self.current.get(&node)?)
            .map(|life| life.phase)
    }

    /// The last regular configuration that a running node has installed.
    pub fn installed_last(&self, node: usize) -> Option<RingId> {
        Some(self.rings[self.lives.get(*self.current.get(&node)?)?.regular?].id)
    }

    /// Records that a node's clients were notified of a ring.
    pub fn told(&mut self, node: usize, seq: u64) {
        if let Some(&who) = self.current.get(&node) {
            self.lives[who].told = self.lives[who].told.max(seq);
        }
    }

    /// Records and checks a trace event of a node's ring.
    pub fn noted(&mut self, node: usize, step: u64, record: TraceEvent) {
        let Some(&who) = self.current.get(&node) else {
            return;
        };
        match record {
            TraceEvent::Entered(phase) => self.entered(who, phase),
            TraceEvent::Sequenced {
                ring,
                seq,
                guarantee,
            } => {
                self.numbered(who, step, ring, seq.0, guarantee);
            }
            TraceEvent::Held { ring, seq } => {
                let ring = self.ring(ring);
                self.rings[ring]
                    .holdings
                    .entry(who)
                    .or_default()
                    .insert(seq.0);
            }
            TraceEvent::Delivered {
                ring,
                seq,
                sender,
                guarantee,
            } => {
                self.delivered(who, step, ring, seq, sender, guarantee);
            }
            TraceEvent::Configured(configuration) => self.configured(who, step, configuration),
            TraceEvent::TokenTaken { ring, hop } => self.token_taken(who, ring, hop),
            TraceEvent::TokenVisited {
                ring,
                seq,
                aru,
                own_aru,
                stable,
            } => {
                self.token_visited(who, ring, [seq, aru, own_aru, stable]);
            }
            TraceEvent::Met(point) => self.points.meet(name(point)),
        }
    }

    fn ring(&mut self, id: RingId) -> usize {
        let next = self.rings.len();
        let index = *self.by_name.entry(id).or_insert(next);
        if index == next {
            self.rings.push(RingRecord {
                id,
                numbered: BTreeMap::new(),
                holdings: BTreeMap::new(),
                taken: BTreeMap::new(),
                members: Vec::new(),
                seq_visited: 0,
                entered_recovery: false,
            });
        }
        index
    }

    fn entered(&mut self, who: usize, phase: Phase) {
        let before = std::mem::replace(&mut self.lives[who].phase, phase);
        let forming = self.lives[who].forming;
        let second = forming.is_some_and(|ring| self.rings[ring].entered_recovery);
        match (before, phase) {
            (Phase::Commit, Phase::Recovery) => {
                if let Some(ring) = forming {
                    self.rings[ring].entered_recovery = true;
                }
            }
            (Phase::Recovery, Phase::Operational) => self.lives[who].given_up = 0,
            (Phase::Recovery, _) => {
                self.lives[who].given_up += 1;
                if self.lives[who].given_up == 3 {
                    self.points.meet("recovery given up three times in a row");
                }
            }
            _ => {}
        }
        let point = match (before, phase) {
            (Phase::Operational, Phase::GatherTokenLost) => "token lost in operational",
            (Phase::Operational, Phase::GatherJoin) => "join in operational",
            (Phase::Operational, Phase::GatherMerge) => "merge in operational",
            (Phase::Operational, Phase::GatherLeft) => "member gone in operational",
            (Phase::Commit, Phase::GatherCommitTokenLost) if second => {
                "commit token lost in the second rotation"
            }
            (Phase::Commit, Phase::GatherCommitTokenLost) => {
                "commit token lost in the first rotation"
            }
            (Phase::Commit, Phase::GatherJoin) => "join in commit",
            (Phase::Commit, Phase::GatherLeft) => "member gone in commit",
            (Phase::Recovery, Phase::GatherRecoveryTokenLost) => "token lost in recovery",
            (Phase::Recovery, Phase::GatherJoin) => "join in recovery",
            (Phase::Recovery, Phase::GatherLeft) => "member gone in recovery",
            (before, Phase::Commit) if before.is_gather() => "commit",
            (Phase::Commit, Phase::Recovery) => "recovery",
            (Phase::Recovery, Phase::Operational) => "installed",
            _ => return,
        };
        self.points.meet(point);
    }

    fn numbered(&mut self, who: usize, step: u64, ring: RingId, seq: u64, guarantee: Guarantee) {
        let index = self.ring(ring);
        let story = &mut self.rings[index];
        let holding = story.holdings.entry(who).or_default();
        holding.insert(seq);
        let numbered = Numbered {
            by: who,
            step,
            safe: guarantee == Guarantee::Safe,
            delivered: holding.delivered,
        };
        if let Some(before) = story.numbered.insert(seq, numbered) {
            let story = format!(
                "sequence number {seq} of ring {ring} was given out twice: {before:?}, {numbered:?}"
            );
            self.broken.push(("B3 one number, one message", story));
        }
        if self.lives[who].regular != Some(index) {
            let story = format!(
                "{} numbers {seq} in ring {ring} without being in it",
                self.name(who)
            );
            self.broken.push(("B4 membership", story));
        }
    }

    fn delivered(
        &mut self,
        who: usize,
        step: u64,
        ring: RingId,
        seq: Seq,
        sender: NodeId,
        guarantee: Guarantee,
    ) {
        let index = self.ring(ring);
        let (seq, safe) = (seq.0, guarantee == Guarantee::Safe);
        let holding = self.rings[index].holdings.entry(who).or_default();
        holding.delivered = holding.delivered.max(seq);
        let life = &mut self.lives[who];
        life.events.push((
            step,
            Happened::Delivered {
                ring: index,
                seq,
                sender,
                safe,
            },
        ));
        if !safe {
            return;
        }
        self.points.meet(if life.transitional {
            "safe in transitional"
        } else {
            "safe in regular"
        });
        let lacking = self
            .current
            .values()
            .map(|&other| (other, &self.lives[other]))
            .find(|(other, life)| {
                let member = self.lives[who].members.contains(&life.id);
                // An impostor or a new incarnation is not a member.
                let in_ring =
                    self.rings[index].holdings.contains_key(other) || life.regular == Some(index);
                member
                    && in_ring
                    && !self.rings[index]
                        .holdings
                        .get(other)
                        .is_some_and(|h| h.holds(seq))
            });
        if let Some((other, _)) = lacking {
            let (who, other) = (self.name(who), self.name(other));
            let story =
                format!("{who} delivers safe frame {seq} of ring {ring}, which {other} lacks");
            self.broken.push(("SF1-online stability", story));
        }
    }

    fn configured(&mut self, who: usize, step: u64, configuration: Configuration) {
        let (id, transitional, members) = match &configuration {
            Configuration::Transitional { old, members, .. } => (*old, true, members),
            Configuration::Regular { ring, members } => (*ring, false, members),
        };
        let members: Vec<u32> = members.iter().map(|member| member.node.get()).collect();
        let ring = self.ring(id);
        if !transitional {
            self.rings[ring].members.clone_from(&members);
        }
        let life = &mut self.lives[who];
        if !transitional {
            life.regular = Some(ring);
        } else if life.told < id.seq.0 {
            self.points.meet("barrier interrupted");
        }
        let life = &mut self.lives[who];
        (life.members, life.transitional) = (members, transitional);
        life.events
            .push((step, Happened::Configured(configuration)));
        if !transitional {
            let rings: BTreeSet<_> = self
                .current
                .values()
                .filter_map(|who| self.lives[*who].regular)
                .collect();
            match rings.len() {
                2 => self.points.meet("two rings at once"),
                3.. => self.points.meet("three rings at once"),
                _ => {}
            }
        }
    }

    fn token_taken(&mut self, who: usize, ring: RingId, hop: u64) {
        let index = self.ring(ring);
        self.lives[who].forming = Some(index);
        if let Some(before) = self.rings[index].taken.insert(hop, who) {
            let story = format!(
                "token {hop} of ring {ring}: {} and {} took it",
                self.name(before),
                self.name(who)
            );
            self.broken.push(("U1 one token", story));
        }
        // Old hops cannot return after several rotations.
        if self.rings[index].taken.len() > HOPS_KEPT {
            self.rings[index].taken.pop_first();
        }
    }

    fn token_visited(&mut self, who: usize, ring: RingId, [seq, aru, own_aru, stable]: [Seq; 4]) {
        let index = self.ring(ring);
        let story = &mut self.rings[index];
        let before = std::mem::replace(&mut story.seq_visited, seq.0);
        if before > seq.0 {
            let story = format!(
                "ring {ring}: the token's seq went from {before} to {}",
                seq.0
            );
            self.broken.push(("U2 seq never falls", story));
        }
        if aru > own_aru {
            let story = format!(
                "{} passes aru {} on with {} of its own",
                self.name(who),
                aru.0,
                own_aru.0
            );
            self.broken
                .push(("U3 aru is not above any member's", story));
        }
        let members = self
            .current
            .values()
            .filter(|other| self.lives[**other].regular == Some(index));
        let arus = members.map(|other| {
            let aru = self.rings[index]
                .holdings
                .get(other)
                .map_or(0, |holding| holding.aru);
            (*other, aru)
        });
        if let Some((other, aru)) = arus
            .min_by_key(|(_, aru)| *aru)
            .filter(|(_, aru)| *aru < stable.0)
        {
            let (who, other) = (self.name(who), self.name(other));
            let story = format!(
                "{who} counts {} as stable, {other} holds only {aru}",
                stable.0
            );
            self.broken.push(("U4 stable is everywhere", story));
        }
    }

    /// The name of an incarnation in reports.
    pub fn name(&self, who: usize) -> String {
        let life = &self.lives[who];
        format!("node {} (life {})", life.id, life.life)
    }
}

fn name(point: Point) -> &'static str {
    match point {
        Point::RecoveryLacks => "recovery of frames",
        Point::RecoveryHole => "recovery with a hole",
        Point::BeyondHoleSurvivor => "survivor's frame beyond a hole",
        Point::BeyondHoleObligation => "obligation beyond the survivors",
        Point::BeyondHoleDropped => "frame beyond a hole dropped",
        Point::TransitionalAgreed => "agreed in transitional",
        Point::TransitionalSafe => "safe before a hole in transitional",
        Point::EarlyFrame => "frame before the installation",
        Point::TokenResent => "token resent",
        Point::Alone => "ring of one",
    }
}

/// The number of hops of a ring's token that are kept.
const HOPS_KEPT: usize = 256;
