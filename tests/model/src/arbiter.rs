//! A model of the arbiters' leases. It runs the real [`Grants`] and [`Claimant`].
//!
//! In a step, a node claims a side, a claim or an answer arrives, an arbiter restarts, or time
//! passes. Datagrams stay in the network for ever, so any of them can be lost, late or repeated.
//! Clocks drift against safety: those of the arbiters are 1 % fast, and those of the nodes 1 %
//! slow. Claims carry the arbiter's current cookie, which lets more of them succeed than in
//! reality.
//!
//! A node that restarts is one more claimant. What a node does with a grant is left to the
//! simulator.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    BootId, Instant, Member, NodeId,
    arbiter::{Answer, Claim, Claimant, Cookie, Grants, LEASE, RecordState, Side},
    mutant::{self, Mutant},
};
use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::Outcome;

/// The bounds of a search.
#[derive(Clone, Debug)]
pub struct Leases {
    /// For each claimant, the sides that it may claim. The first node of the first side is its own.
    pub sides: Vec<Vec<Vec<u32>>>,
    /// The number of arbiters.
    pub arbiters: usize,
    /// The most claims in a run. Each goes to all arbiters.
    pub claims: u8,
    /// The most restarts of arbiters.
    pub restarts: u8,
    /// The most steps of time. Each is just under half a lease, so that two of them end between the
    /// clocks.
    pub ticks: u32,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct State {
    ticks: u32,
    claims_sent: u8,
    restarts: u8,
    /// With the number of its instance.
    arbiters: Vec<(u64, Grants)>,
    /// By claimant, then by arbiter.
    claimants: Vec<Vec<Claimant>>,
    /// With the claimant and the arbiter.
    claims: BTreeSet<(usize, usize, Claim)>,
    answers: BTreeSet<(usize, usize, Answer)>,
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Claim { claimant: usize, side: Side },
    Decide(usize, usize, Claim),
    Hear(usize, usize, Answer),
    Restart { arbiter: usize },
    Tick,
}

struct Search {
    bounds: Leases,
    mutant: Option<Mutant>,
}

impl Leases {
    /// Two nodes, which claim the vote for themselves, for both, or for nobody.
    pub fn of_pair(arbiters: usize, claims: u8, restarts: u8, ticks: u32) -> Self {
        Self {
            sides: vec![vec![vec![1], vec![1, 2], vec![]], vec![vec![2]]],
            arbiters,
            claims,
            restarts,
            ticks,
        }
    }

    /// Explores all states, or stops at the first violation. A rule that is broken in this thread
    /// is broken in the search, too.
    pub fn check(self) -> Outcome {
        let mutant = Mutant::ALL
            .iter()
            .copied()
            .find(|mutant| mutant::is_on(*mutant));
        let checker = Search {
            bounds: self,
            mutant,
        }
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::Any);
        let done = checker.spawn_bfs().join();
        let first = done.discoveries().into_iter().next();
        let violation = first
            .map(|(property, path)| format!("{property}: broken after {:?}", path.into_actions()));
        Outcome {
            states: done.unique_state_count(),
            violation,
        }
    }
}

impl State {
    /// The time on a clock that runs at this percentage of the true rate.
    fn clock(&self, percent: u32) -> Instant {
        Instant::ZERO + LEASE + (LEASE / 2 - Duration::from_millis(10)) * self.ticks * percent / 100
    }

    /// Whether two claimants have grants of most arbiters, and no arbiter has given both one with a
    /// common node.
    fn has_two_sides(&self) -> bool {
        let now = self.clock(99);
        let has_majority = |own: &&Vec<Claimant>| {
            2 * own.iter().filter_map(|it| it.grant(now)).count() > own.len()
        };
        let holders: Vec<_> = self.claimants.iter().filter(has_majority).collect();
        let share = |(one, other): (&Claimant, &Claimant)| {
            one.grant(now)
                .zip(other.grant(now))
                .is_some_and(|(one, other)| !one.side.is_disjoint(&other.side))
        };
        holders.iter().any(|one| {
            holders
                .iter()
                .any(|other| !one.iter().zip(other.iter()).any(share))
        })
    }

    fn apply(&mut self, step: Step) -> Option<()> {
        let (at_node, at_arbiter) = (self.clock(99), self.clock(101));
        match step {
            Step::Claim { claimant, side } => {
                self.claims_sent += 1;
                for (arbiter, own) in self.claimants[claimant].iter_mut().enumerate() {
                    self.claims
                        .insert((claimant, arbiter, own.claim(at_node, &side)));
                }
            }
            Step::Decide(claimant, arbiter, claim) => {
                let (instance, grants) = &mut self.arbiters[arbiter];
                let cookie = Cookie {
                    instance: *instance,
                    issued_at: at_arbiter,
                };
                let answer = grants.decide(at_arbiter, &Claim { cookie, ..claim })?;
                self.answers.insert((
                    claimant,
                    arbiter,
                    Answer {
                        cookie: Cookie::default(),
                        record: RecordState::default(),
                        ..answer
                    },
                ));
            }
            Step::Hear(claimant, arbiter, answer) => {
                self.claimants[claimant][arbiter]
                    .handle_answer(at_node, &answer)
                    .then_some(())?;
            }
            Step::Restart { arbiter } => {
                self.restarts += 1;
                self.arbiters[arbiter] = (
                    self.restarts.into(),
                    Grants::new(self.restarts.into(), at_arbiter, all_nodes()),
                );
            }
            Step::Tick => self.ticks += 1,
        }
        Some(())
    }
}

fn side(nodes: &[u32]) -> Side {
    nodes.iter().copied().filter_map(NodeId::new).collect()
}

/// No claim narrows the record, so all nodes stay current. [`Records`](crate::Records) checks that rule.
fn all_nodes() -> Side {
    side(&[1, 2, 3, 4])
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let claimant = |(boot, sides): (u64, &Vec<Vec<u32>>)| {
            let member = Member {
                node: NodeId::new(sides[0][0]).expect("not zero"),
                boot: BootId(boot),
            };
            vec![Claimant::new(member); self.bounds.arbiters]
        };
        vec![State {
            ticks: 0,
            claims_sent: 0,
            restarts: 0,
            arbiters: vec![(0, Grants::new(0, Instant::ZERO, all_nodes())); self.bounds.arbiters],
            claimants: (0..).zip(&self.bounds.sides).map(claimant).collect(),
            claims: BTreeSet::new(),
            answers: BTreeSet::new(),
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let Leases {
            sides,
            arbiters,
            claims,
            restarts,
            ticks,
        } = &self.bounds;
        for (claimant, sides) in sides
            .iter()
            .enumerate()
            .filter(|_| state.claims_sent < *claims)
        {
            steps.extend(sides.iter().map(|nodes| Step::Claim {
                claimant,
                side: side(nodes),
            }));
        }
        steps.extend(
            state
                .claims
                .iter()
                .cloned()
                .map(|(from, to, claim)| Step::Decide(from, to, claim)),
        );
        steps.extend(
            state
                .answers
                .iter()
                .cloned()
                .map(|(to, from, answer)| Step::Hear(to, from, answer)),
        );
        steps.extend(
            (0..*arbiters)
                .filter(|_| state.restarts < *restarts)
                .map(|arbiter| Step::Restart { arbiter }),
        );
        steps.extend((state.ticks < *ticks).then_some(Step::Tick));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        mutant::with(self.mutant, || next.apply(step)).map(|()| next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(
            "one side has the vote",
            |_, state: &State| !state.has_two_sides(),
        )]
    }
}
