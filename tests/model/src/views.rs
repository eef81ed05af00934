//! A model of the quorum lease: no node has a valid lease while another has one for a later view
//! without it. It runs the real [`votes::lease`].
//!
//! Three nodes begin in one ring. The model has no timeouts and no network: any nodes can form a
//! ring at any time, which covers partitions, and a node that takes no step is paused or cut off.
//! One clock is slow, and the others are 1.5 % faster. A wait for leases ends at the first instant
//! that a member's clock allows.
//!
//! Left to the simulator: quorum devices, the lease inquiry, and leases whose length changes.

mod node;

use std::{sync::Arc, time::Duration};

use protocol::mutant::{self, Mutant};
use stateright::{Checker, HasDiscoveries, Model, Property};

use self::node::{LEASE, NODES, Node, Ring};
use crate::Outcome;

/// The bounds of a search: the most steps of each kind in a run.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Views {
    /// New rings.
    pub rings: u8,
    /// Steps of time, beside the waits for leases. Each is 0.6 leases.
    pub ticks: u8,
    /// Hops of a token, and promises in a roll call.
    pub renewals: u8,
    /// Restarts, hung disks, members that lag in a sync, and rings that a member gives up without a
    /// next one.
    pub faults: u8,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct State {
    left: Views,
    /// The true time.
    time: Duration,
    /// States share the nodes that a step has not changed.
    nodes: Vec<Arc<Node>>,
    rings: Vec<Ring>,
}

/// Nodes and rings are named by their indexes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Tick,
    /// The members exchange their reports. All but the `laggard` receive them.
    Form {
        members: &'static [usize],
        laggard: Option<usize>,
    },
    /// A laggard receives what its ring has sent.
    CatchUp(usize),
    /// The token reaches the next member. It may have waited in the socket.
    Hop {
        ring: usize,
    },
    /// A call and its answer take no time, which gives the longest lease for the promise.
    Promise {
        by: usize,
        to: usize,
    },
    GiveUp(usize),
    /// A node with a hung disk gives its ring up, and installs one of its own at once. The verdict
    /// on that stays open, as while it waits for a quorum device.
    SkipDisk(usize),
    /// Time passes until this node says that the leases are over. The message is delivered as
    /// safe, so no member can have installed another ring by then.
    EndWait(usize),
    Restart(usize, Exit),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Exit {
    PowerLoss,
    /// The others get a crash notice.
    Crash,
    /// An orderly stop: the others hear of it, and the node stores the lease holders.
    Stop,
}

struct Search {
    bounds: Views,
    mutant: Option<Mutant>,
}

const ALL: &[usize] = &[0, 1, 2];
const PARTITIONS: [&[usize]; 7] = [ALL, &[0, 1], &[0, 2], &[1, 2], &[0], &[1], &[2]];

impl Views {
    /// Small bounds that detect all mutations.
    pub const SHORT: Self = Self {
        rings: 1,
        ticks: 2,
        renewals: 2,
        faults: 1,
    };

    /// Explores all states, or stops at the first violation. A rule that is broken in this thread
    /// is broken in the search, too.
    pub fn check(self) -> Outcome {
        let mutant = Mutant::ALL.iter().copied().find(|it| mutant::is_on(*it));
        let search = Search {
            bounds: self,
            mutant,
        };
        let checker = search.checker().threads(2).finish_when(HasDiscoveries::Any);
        let done = checker.spawn_dfs().join();
        let first = done.discoveries().into_iter().next();
        Outcome {
            states: done.unique_state_count(),
            violation: first.map(|(property, path)| {
                format!("{property}: broken after {:?}", path.into_actions())
            }),
        }
    }
}

impl State {
    fn has_two_sides(&self) -> bool {
        let views = || {
            (0..NODES).filter_map(|node| Some((node, self.nodes[node].quorate_view(self.time)?)))
        };
        views().any(|(node, earlier)| {
            views().any(|(_, later)| earlier < later && !self.rings[later].members.contains(&node))
        })
    }

    fn node(&mut self, node: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[node])
    }

    fn apply(&mut self, step: Step) {
        let time = self.time;
        match step {
            Step::Tick => {
                self.left.ticks -= 1;
                self.time += LEASE * 3 / 5;
            }
            Step::Form { members, laggard } => {
                self.left.rings -= 1;
                self.left.faults -= u8::from(laggard.is_some());
                self.form(members, laggard);
            }
            Step::CatchUp(node) => self.deliver(node),
            Step::Hop { ring } => {
                self.left.renewals -= 1;
                let node = self.rings[ring].next_stop();
                self.rings[ring].hops += 1;
                self.node(node).visit(time);
            }
            Step::Promise { by, to } => {
                self.left.renewals -= 1;
                let caller = self.nodes[to].this.node;
                self.node(by).promise(time, caller);
                let by = self.nodes[by].this;
                self.node(to).hear_promise(time, by);
            }
            Step::GiveUp(node) => {
                self.left.faults -= 1;
                self.node(node).give_up(time);
            }
            Step::SkipDisk(node) => {
                self.left.faults -= 1;
                self.node(node).skip_disk(time);
                self.form(&ALL[node..=node], Some(node));
            }
            Step::EndWait(node) => self.end_wait(node),
            Step::Restart(node, exit) => {
                self.left.faults -= 1;
                self.restart(node, exit);
            }
        }
    }

    fn form(&mut self, members: &'static [usize], laggard: Option<usize>) {
        let (time, ring) = (self.time, self.rings.len());
        let incarnations: Arc<[_]> = members.iter().map(|node| self.nodes[*node].this).collect();
        let before = self.nodes.clone();
        let companions = |node: usize| {
            let others = members.iter().map(|other| &before[*other]);
            others
                .filter(|other| other.ring == before[node].ring)
                .map(|other| other.this.node.get())
                .collect()
        };
        let reports = members
            .iter()
            .map(|node| {
                self.node(*node)
                    .install(time, ring, &incarnations, companions(*node))
            })
            .collect();
        self.rings.push(Ring {
            members,
            incarnations,
            reports,
            hops: 0,
            are_leases_over: false,
        });
        for &node in members.iter().filter(|node| Some(**node) != laggard) {
            self.deliver(node);
        }
    }

    fn deliver(&mut self, node: usize) {
        let node = Arc::make_mut(&mut self.nodes[node]);
        node.deliver(self.time, &self.rings[node.ring.expect("it is in a ring")]);
    }

    fn end_wait(&mut self, first: usize) {
        let ring = self.nodes[first].ring.expect("it waits in a ring");
        self.time = self.nodes[first].end_of_wait(self.time);
        self.rings[ring].are_leases_over = true;
        for node in 0..NODES {
            if self.nodes[node].runs_in(ring) && !self.nodes[node].lags() {
                self.deliver(node);
            }
        }
    }

    fn restart(&mut self, node: usize, exit: Exit) {
        if exit != Exit::PowerLoss {
            let ended = self.nodes[node].this;
            for other in (0..NODES).filter(|other| *other != node) {
                self.node(other).hear_of_end(ended);
            }
        }
        self.nodes[node] = Arc::new(self.nodes[node].restarted(self.time, exit == Exit::Stop));
    }

    fn renewals(&self, steps: &mut Vec<Step>) {
        for (index, ring) in self.rings.iter().enumerate() {
            if self.nodes[ring.next_stop()].runs_in(index) {
                steps.push(Step::Hop { ring: index });
            }
            // The roll call goes on until the next ring is installed.
            let callers = (0..NODES).filter(|node| self.nodes[*node].ring == Some(index));
            // A promise that renews nothing would only make the others wait longer.
            for to in callers
                .clone()
                .filter(|to| self.nodes[*to].is_overdue(self.time))
            {
                steps.extend(
                    callers
                        .clone()
                        .filter(|by| *by != to)
                        .map(|by| Step::Promise { by, to }),
                );
            }
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let with_slow_clock = |slow| {
            let rate = |node| if node == slow { 1_000 } else { 1_015 };
            let mut state = State {
                left: self.bounds,
                time: Duration::ZERO,
                nodes: (0..NODES)
                    .map(|node| Arc::new(Node::new(node, rate(node))))
                    .collect(),
                rings: Vec::new(),
            };
            state.form(ALL, None);
            assert!(
                state
                    .nodes
                    .iter()
                    .all(|node| node.quorate_view(state.time) == Some(0))
            );
            state
        };
        (0..NODES).map(with_slow_clock).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let left = state.left;
        steps.extend((left.ticks > 0).then_some(Step::Tick));
        if left.renewals > 0 {
            state.renewals(steps);
        }
        if left.rings > 0 {
            for members in PARTITIONS {
                steps.push(Step::Form {
                    members,
                    laggard: None,
                });
                if left.faults > 0 && members.len() > 1 {
                    steps.extend(members.iter().map(|node| Step::Form {
                        members,
                        laggard: Some(*node),
                    }));
                }
            }
        }
        for (index, node) in state.nodes.iter().enumerate() {
            steps.extend(node.lags().then_some(Step::CatchUp(index)));
            let reaches_all = |ring: usize| {
                let mut members = state.rings[ring].members.iter();
                members.all(|member| state.nodes[*member].ring == Some(ring))
            };
            if node.waits() && node.ring.is_some_and(reaches_all) {
                steps.push(Step::EndWait(index));
            }
            if left.faults > 0 {
                if node.is_operational() {
                    steps.extend([Step::GiveUp(index), Step::SkipDisk(index)]);
                }
                steps.extend(
                    [Exit::PowerLoss, Exit::Crash, Exit::Stop]
                        .map(|exit| Step::Restart(index, exit)),
                );
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        mutant::with(self.mutant, || next.apply(step));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("one quorate side", |_, state: &State| {
            !state.has_two_sides()
        })]
    }
}
