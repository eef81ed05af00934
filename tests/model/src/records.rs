//! A model of the arbiters' records. It runs the real [`Record`] and [`Standing`].
//!
//! Invariant: **a half that begins to work has a node with the history of all earlier halves.**
//!
//! In a step, some nodes begin a term, a node catches up with its term, a node asks an arbiter, or an
//! arbiter completes a write. The others stay in the terms that a node has left, as they do until they
//! learn of that. A fault is a write that takes time, a claim that arrives at any later time, a restart
//! of an arbiter with or without its record, or force.
//!
//! Every claim gets its grant, which lets more of them succeed than in reality. Of the leases, the
//! model knows only that a term stops working when a later one begins to.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    Instant, NodeId,
    arbiter::{Epoch, Permission, Record, RecordRequest, Side, Standing},
    mutant::{self, Mutant},
};
use stateright::{Model, Property};

use crate::Outcome;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Records {
    /// The sets of nodes that may begin a term. The first has all nodes, which are numbered from 1.
    pub partitions: &'static [&'static [u32]],
    /// The number of arbiters.
    pub arbiters: usize,
    /// The most terms in a run.
    pub terms: u8,
    /// The most faults in a run.
    pub faults: u8,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct State {
    /// The number of terms so far. It is also the time on all clocks, in seconds.
    terms: u8,
    faults: u8,
    nodes: Vec<Node>,
    arbiters: Vec<Arbiter>,
    delayed: BTreeSet<Claim>,
    /// The number of the term that works.
    working: Option<u8>,
    /// The nodes that really have the history. No node or arbiter sees this.
    current: Side,
    /// The workers of a forced term that has yet to take the records.
    forced: Side,
    /// The workers of the last half that has worked.
    last_half: Side,
    has_lost_history: bool,
    has_changed_halves: bool,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Node {
    /// The number of its term.
    term: Option<u8>,
    standing: Standing,
    /// The claims in this term that have asked to narrow a record.
    narrowings: usize,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Arbiter {
    record: Record,
    disk: Side,
    writing: Option<Side>,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Claim {
    node: usize,
    arbiter: usize,
    sent_at: Instant,
    request: RecordRequest,
}

/// Nodes and arbiters are named by their indexes.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Begin(&'static [u32]),
    /// The absent nodes are off, as the administrator has stated. They stay so at least until the
    /// forced term has taken the records.
    Force(&'static [u32]),
    /// The node catches up, and sends a message around the ring.
    CatchUp(usize),
    Ask {
        node: usize,
        arbiter: usize,
        pace: Pace,
    },
    Arrive(Claim),
    EndWrite(usize),
    Restart {
        arbiter: usize,
        keeps_disk: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Pace {
    /// The arbiter stores and answers at once.
    Prompt,
    SlowDisk,
    SlowClaim,
}

struct Search {
    bounds: Records,
    mutant: Option<Mutant>,
}

impl Records {
    /// Two nodes.
    pub const PAIR: &[&[u32]] = &[&[1, 2], &[1], &[2]];
    /// Four nodes, without the partitions that differ from these only in their ids.
    pub const FOUR: &[&[u32]] = &[
        &[1, 2, 3, 4],
        &[2, 3, 4],
        &[1, 2],
        &[3, 4],
        &[2, 3],
        &[1, 3],
    ];

    /// Explores all states, or stops at the first violation. A rule that is broken in this thread
    /// is broken in the search, too.
    pub fn check(self) -> Outcome {
        crate::search(Search {
            bounds: self,
            mutant: crate::broken_rule(),
        })
    }

    fn node_count(&self) -> usize {
        self.partitions[0].len()
    }

    fn is_half(&self, workers: usize) -> bool {
        2 * workers <= self.node_count()
    }
}

impl State {
    fn now(&self) -> Instant {
        Instant::ZERO + Duration::from_secs(self.terms.into())
    }

    /// The term of a node, unless one of its workers has left it. Only then do messages come back.
    fn intact_term(&self, node: usize) -> Option<u8> {
        let Node { term, standing, .. } = &self.nodes[node];
        let mut workers = standing.workers().iter();
        term.filter(|term| workers.all(|it| self.nodes[index(*it)].term == Some(*term)))
    }

    fn works(&self, node: usize) -> bool {
        self.intact_term(node)
            .is_some_and(|term| Some(term) == self.working)
    }

    fn narrows(&self, node: usize) -> bool {
        let workers = self.nodes[node].standing.workers();
        // Without a limit, it could for ever take out a node that for ever adds itself again.
        let has_tries =
            self.nodes[node].narrowings < self.arbiters.len() + usize::from(self.faults);
        workers.first() == Some(&id(node)) && workers.len() < self.nodes.len() && has_tries
    }

    fn apply(&mut self, bounds: &Records, step: Step) {
        match step {
            Step::Begin(workers) => self.begin(bounds, workers, false),
            Step::Force(workers) => {
                self.faults += 1;
                for (node, state) in self.nodes.iter_mut().enumerate() {
                    if !workers.contains(&id(node).get()) {
                        *state = Node::new(node, bounds.arbiters);
                    }
                }
                self.begin(bounds, workers, true);
            }
            Step::CatchUp(node) => {
                self.current.insert(id(node));
                self.listen(node);
                let standing = &mut self.nodes[node].standing;
                standing.begin_round();
                standing.end_round();
                standing.note_caught_up();
            }
            Step::Ask {
                node,
                arbiter,
                pace,
            } => {
                self.faults += u8::from(pace != Pace::Prompt);
                let sent_at = self.now();
                let narrows = self.narrows(node);
                let request = self.nodes[node].standing.request(arbiter, sent_at, narrows);
                self.nodes[node].narrowings += usize::from(!request.workers.is_empty());
                let claim = Claim {
                    node,
                    arbiter,
                    sent_at,
                    request,
                };
                if pace == Pace::SlowClaim {
                    self.delayed.insert(claim);
                } else {
                    self.decide(bounds, &claim, pace);
                }
            }
            Step::Arrive(claim) => {
                self.delayed.remove(&claim);
                self.decide(bounds, &claim, Pace::Prompt);
            }
            Step::EndWrite(arbiter) => self.arbiters[arbiter].complete_writes(),
            Step::Restart {
                arbiter,
                keeps_disk,
            } => {
                self.faults += 1;
                let disk = std::mem::take(&mut self.arbiters[arbiter].disk);
                let disk = if keeps_disk { disk } else { Side::new() };
                self.arbiters[arbiter] = Arbiter::new(disk, self.faults);
            }
        }
    }

    fn begin(&mut self, bounds: &Records, workers: &[u32], is_forced: bool) {
        self.terms += 1;
        let workers = side(workers);
        for worker in &workers {
            let node = &mut self.nodes[index(*worker)];
            node.term = Some(self.terms);
            node.narrowings = 0;
            node.standing.begin_term(workers.clone());
        }
        workers
            .iter()
            .for_each(|worker| self.listen(index(*worker)));
        self.forced.clear();
        if is_forced {
            self.forced.clone_from(&workers);
        }
        if is_forced || !bounds.is_half(workers.len()) {
            self.working = Some(self.terms);
        }
    }

    /// The node hears all records as they are. Older news would only let fewer of its requests succeed.
    fn listen(&mut self, node: usize) {
        let now = self.now();
        for (index, arbiter) in self.arbiters.iter().enumerate() {
            let state = arbiter.record.state(Instant::ZERO, &Side::new(), false);
            self.nodes[node].standing.handle_answer(index, now, &state);
        }
    }

    fn decide(&mut self, bounds: &Records, claim: &Claim, pace: Pace) {
        let Claim { node, request, .. } = claim;
        let arbiter = &mut self.arbiters[claim.arbiter];
        if let Some(epoch) = request.caught_up {
            arbiter.record.add(Instant::ZERO, id(*node), epoch);
        }
        let has_narrowed = arbiter.record.narrow(Instant::ZERO, &request.workers);
        if arbiter.writing.is_none() {
            arbiter.begin_write();
            if pace == Pace::Prompt {
                arbiter.complete_writes();
            }
        }
        let state = arbiter
            .record
            .state(Instant::ZERO, &Side::new(), has_narrowed);
        let standing = &mut self.nodes[*node].standing;
        let before = standing.permission();
        standing.handle_answer(claim.arbiter, claim.sent_at, &state);
        if before != Permission::Given && standing.permission() == Permission::Given {
            self.work(bounds, *node);
        }
    }

    /// The node has got permission. A forced term has then taken the records, like a half.
    fn work(&mut self, bounds: &Records, node: usize) {
        let workers = self.nodes[node].standing.workers();
        if let Some(term) = self.intact_term(node)
            && bounds.is_half(workers.len())
        {
            self.working = Some(term);
            self.forced.clear();
            self.current.retain(|node| workers.contains(node));
            self.has_lost_history |= self.current.is_empty();
            self.has_changed_halves |=
                !self.last_half.is_empty() && self.last_half.is_disjoint(workers);
            self.last_half = workers.clone();
        }
    }
}

impl Node {
    fn new(node: usize, arbiters: usize) -> Self {
        Self {
            term: None,
            standing: Standing::new(id(node), arbiters),
            narrowings: 0,
        }
    }
}

impl Arbiter {
    /// Each `instance` has epochs of its own.
    fn new(disk: Side, instance: u8) -> Self {
        let epoch = Epoch(u64::from(instance) << 32);
        let mut arbiter = Self {
            record: Record::new(disk.clone(), epoch, Instant::ZERO),
            disk,
            writing: None,
        };
        arbiter.begin_write();
        arbiter.complete_writes();
        arbiter
    }

    fn begin_write(&mut self) {
        if self.record.write_due() == Some(Instant::ZERO) {
            self.writing = Some(self.record.begin_write());
        }
    }

    fn complete_writes(&mut self) {
        while let Some(written) = self.writing.take() {
            self.disk = written;
            self.record.end_write(Instant::ZERO, true);
            self.begin_write();
        }
    }
}

fn id(index: usize) -> NodeId {
    NodeId::new(u32::try_from(index + 1).expect("few nodes")).expect("not zero")
}

fn index(node: NodeId) -> usize {
    node.get() as usize - 1
}

fn side(nodes: &[u32]) -> Side {
    nodes.iter().copied().filter_map(NodeId::new).collect()
}

impl Search {
    /// The claims that can change something. Only the first worker of a term narrows the records, and
    /// none of a term with all nodes: those further narrowings would only end epochs sooner.
    fn asks(&self, state: &State, node: usize, steps: &mut Vec<Step>) {
        let standing = &state.nodes[node].standing;
        let narrows = state.narrows(node);
        let may_fail = state.faults < self.bounds.faults;
        for (arbiter, machine) in state.arbiters.iter().enumerate() {
            let ask = |pace| Step::Ask {
                node,
                arbiter,
                pace,
            };
            if standing.proof_for(arbiter).is_some() || narrows && standing.wants_narrowing(arbiter)
            {
                // Each narrowing begins an epoch, so it is not repeated for as long as a write lasts.
                steps.extend(machine.writing.is_none().then_some(ask(Pace::Prompt)));
                if may_fail {
                    steps.extend([Pace::SlowDisk, Pace::SlowClaim].map(ask));
                }
            }
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let all = side(self.bounds.partitions[0]);
        let arbiters = self.bounds.arbiters;
        let nodes = (0..all.len()).map(|node| Node::new(node, arbiters));
        vec![State {
            terms: 0,
            faults: 0,
            nodes: nodes.collect(),
            arbiters: vec![Arbiter::new(all.clone(), 0); arbiters],
            delayed: BTreeSet::new(),
            working: None,
            current: all,
            forced: Side::new(),
            last_half: Side::new(),
            has_lost_history: false,
            has_changed_halves: false,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let may_fail = state.faults < self.bounds.faults;
        for &workers in self.bounds.partitions {
            let are_off = !state.forced.is_empty() && state.forced.is_disjoint(&side(workers));
            if state.terms < self.bounds.terms && !are_off {
                steps.push(Step::Begin(workers));
                steps.extend(
                    (may_fail && self.bounds.is_half(workers.len()))
                        .then_some(Step::Force(workers)),
                );
            }
        }
        for node in (0..state.nodes.len()).filter(|node| state.nodes[*node].term.is_some()) {
            self.asks(state, node, steps);
            let is_unlisted = |it: &Arbiter| !it.record.current().contains(&id(node));
            if state.works(node) && state.arbiters.iter().any(is_unlisted) {
                steps.push(Step::CatchUp(node));
            }
        }
        steps.extend(state.delayed.iter().cloned().map(Step::Arrive));
        for (arbiter, machine) in state.arbiters.iter().enumerate() {
            steps.extend(machine.writing.is_some().then_some(Step::EndWrite(arbiter)));
            if may_fail {
                steps.extend([true, false].map(|keeps_disk| Step::Restart {
                    arbiter,
                    keeps_disk,
                }));
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        mutant::with(self.mutant, || next.apply(&self.bounds, step));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a half has the history", |_, state: &State| {
                !state.has_lost_history
            }),
            Property::sometimes("one half works after the other", |_, state: &State| {
                state.has_changed_halves
            }),
        ]
    }
}
