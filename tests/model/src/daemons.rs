//! A model of three running daemons, with every input of the rule.
//!
//! [`Cluster`](crate::Cluster) keeps only what is on the disks, and so gets far. This one keeps each
//! [`NodeVotes`] whole, which `two_node`, `wait_for_all`, force and "just started" depend on. In a
//! step, some machines restart or are reinstalled with any file, or they form a ring and carry out
//! one operation. [`guarantee`] then checks every ring that could form next.

mod branch;
mod guarantee;
mod ring;

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use protocol::mutant::{self, Mutant};
use stateright::{Checker, HasDiscoveries, Model, Property};
use votes::{
    Change, ClusterId, DiskId, Force, Machine, NodeVotes, Options, Settings, StoredVotes,
    VoteHistory,
};

pub use self::branch::Coverage;
use self::ring::Ring;
use crate::{
    Outcome,
    machines::{Set, checked, file_of, members, node, subsets},
};

/// The files that the machines may have. The cluster begins with the first one.
#[derive(Clone, Debug)]
pub struct Daemons {
    files: Vec<Settings>,
    coverage: Arc<Coverage>,
    mutant: Option<Mutant>,
}

/// The machines between two steps.
#[derive(Clone, Debug, Hash, PartialEq)]
struct Site {
    hosts: Vec<Host>,
    /// The machines that force has declared off. They stay off until they reach all others.
    declared_off: Set,
    /// A promise that the last step has broken.
    broken: Option<&'static str>,
}

#[derive(Clone, Debug)]
struct Host {
    votes: NodeVotes,
    /// Since its daemon started. The checks do not trust the daemon's own note of that.
    has_had_quorum: bool,
}

/// What happens to some machines.
#[derive(Clone, Debug, PartialEq)]
enum Event {
    Restart {
        machines: Set,
        file: usize,
    },
    Reinstall {
        machines: Set,
        file: usize,
    },
    /// Unless it `lasts`, the ring ends before it has decided what the operation proposes.
    Ring {
        machines: Set,
        has_device: bool,
        operation: Operation,
        lasts: bool,
    },
}

/// What a ring does.
#[derive(Clone, Debug, PartialEq)]
enum Operation {
    None,
    Reload {
        file: usize,
    },
    /// The first member sends it.
    Send(Change),
}

const ALL: Set = 0b111;

impl Daemons {
    pub(crate) fn new(files: &[Options]) -> Self {
        Self {
            files: files.iter().map(checked).collect(),
            coverage: Arc::default(),
            mutant: crate::broken_rule(),
        }
    }

    /// Tries all sequences of up to `steps` steps, and notes in `coverage` what they reach.
    pub fn check(mut self, steps: usize, coverage: &Arc<Coverage>) -> Outcome {
        self.coverage = Arc::clone(coverage);
        let search = Search {
            daemons: self.clone(),
            steps,
        };
        let done = search
            .checker()
            .finish_when(HasDiscoveries::Any)
            .spawn_bfs()
            .join();
        let violation = done.discoveries().into_values().next().map(|path| {
            let broken = self
                .broken_promise(&path.last_state().site)
                .unwrap_or_default();
            format!("{broken}: broken after {:?}", path.into_actions())
        });
        Outcome {
            states: done.unique_state_count(),
            violation,
        }
    }

    fn broken_promise(&self, site: &Site) -> Option<String> {
        match site.broken {
            Some(promise) => Some(promise.to_owned()),
            None => mutant::with(self.mutant, || guarantee::check(self, site).err()),
        }
    }

    /// The rings that may form, each with whether the device votes for it.
    fn rings(&self, site: &Site) -> Vec<(Set, bool)> {
        let restricted = [site.declared_off, site.unaware_of_forced_votes()];
        let is_allowed = |ring: &Set| {
            restricted
                .iter()
                .all(|off| ring & off == 0 || ring | off == ALL)
        };
        let mut rings = Vec::new();
        for ring in subsets(ALL).skip(1).filter(is_allowed) {
            rings.push((ring, false));
            if self.files.iter().any(|file| file.device.is_some()) {
                rings.push((ring, true));
            }
        }
        rings
    }

    fn events(&self, site: &Site, events: &mut Vec<Event>) {
        let changes = [
            Change::Shrink,
            Change::Leaving,
            Change::Expected(2),
            Change::Expected(3),
            Change::Expected(5),
            Change::Votes { node: 1, votes: 3 },
            Change::Force(Force::Temporary),
            Change::Force(Force::Permanent),
            Change::UndoForce,
            Change::CancelWaitForAll,
        ];
        let mut operations = vec![Operation::None];
        operations.extend(changes.map(Operation::Send));
        for file in 0..self.files.len() {
            operations.push(Operation::Reload { file });
            for machines in subsets(ALL).skip(1) {
                events.push(Event::Restart { machines, file });
                events.push(Event::Reinstall { machines, file });
            }
        }
        for (machines, has_device) in self.rings(site) {
            for operation in &operations {
                events.extend([true, false].map(|lasts| Event::Ring {
                    machines,
                    has_device,
                    operation: operation.clone(),
                    lasts,
                }));
            }
        }
    }

    /// `None`: the event is outside the promise.
    fn after(&self, mut site: Site, event: &Event) -> Option<Site> {
        match *event {
            Event::Restart { machines, file } => {
                for machine in members(machines) {
                    site.hosts[machine].restart(file_of(&self.files, machine, file));
                }
            }
            Event::Reinstall { machines, file } => {
                for machine in members(machines) {
                    let old = site.hosts[machine].votes.own().machine.disk;
                    site.hosts[machine] =
                        Host::blank(file_of(&self.files, machine, file), DiskId(old.0 + 0x10));
                }
            }
            Event::Ring {
                machines,
                has_device,
                ref operation,
                lasts,
            } => {
                return Ring::run(self, site, machines, has_device, operation, lasts);
            }
        }
        Some(site)
    }
}

impl Site {
    /// The machines that have forgotten, by a restart, that `-v` has forced more votes on another
    /// one. Like those that were declared off, they must not run out of its reach.
    fn unaware_of_forced_votes(&self) -> Set {
        let known = |machine: usize| &self.hosts[machine].votes.own().known;
        let has_forced_votes = |machine| {
            let adjustments = known(machine).sets().filter_map(|set| set.adjustment());
            let mut votes = adjustments.flat_map(|it| it.votes.values());
            known(machine).force().is_some() && votes.any(|votes| *votes > 0)
        };
        if !members(ALL).any(has_forced_votes) {
            return 0;
        }
        let unaware = members(ALL).filter(|machine| !known(*machine).is_remembered);
        unaware.map(|machine| 1 << machine).sum()
    }
}

impl Host {
    fn blank(settings: Settings, disk: DiskId) -> Self {
        let address = settings.node;
        Self {
            votes: NodeVotes::new(settings, VoteHistory::FirstStart, Machine { disk, address }),
            has_had_quorum: false,
        }
    }

    fn restart(&mut self, settings: Settings) {
        let history = VoteHistory::Stored(self.record());
        self.votes = NodeVotes::new(settings, history, self.votes.own().machine);
        self.has_had_quorum = false;
    }

    fn record(&self) -> StoredVotes {
        self.votes
            .stored_votes(ClusterId::default(), Duration::ZERO)
    }

    /// All that later steps depend on. The last ring is not part of it.
    fn essence(&self) -> impl Hash + Eq {
        (
            self.votes.vote_report(),
            self.record().known,
            self.has_had_quorum,
        )
    }
}

impl Hash for Host {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.essence().hash(hasher);
    }
}

impl PartialEq for Host {
    fn eq(&self, other: &Self) -> bool {
        self.essence() == other.essence()
    }
}

/// The model with its bound.
struct Search {
    daemons: Daemons,
    steps: usize,
}

/// A state of the search. It is the same one after any number of steps, because a breadth-first
/// search in one thread finds the shortest way to it first.
#[derive(Clone, Debug, PartialEq)]
struct Visit {
    site: Site,
    steps: usize,
}

impl Hash for Visit {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.site.hash(hasher);
    }
}

impl Model for Search {
    type State = Visit;
    type Action = Event;

    /// The nodes of the first file have met. A reinstall of all leads back to a first start.
    fn init_states(&self) -> Vec<Visit> {
        let files = &self.daemons.files;
        let host = |machine| Host::blank(file_of(files, machine, 0), DiskId(node(machine).into()));
        let blank = Site {
            hosts: members(ALL).map(host).collect(),
            declared_off: 0,
            broken: None,
        };
        let listed = files[0].voter_set.voters().iter();
        let machines = listed.map(|voter| 1 << (voter.node - 1)).sum();
        let site = Ring::run(
            &self.daemons,
            blank,
            machines,
            false,
            &Operation::None,
            true,
        );
        vec![Visit {
            site: site.expect("there is no other cluster"),
            steps: 0,
        }]
    }

    fn actions(&self, visit: &Visit, events: &mut Vec<Event>) {
        if visit.steps < self.steps {
            self.daemons.events(&visit.site, events);
        }
    }

    fn next_state(&self, visit: &Visit, event: Event) -> Option<Visit> {
        let after = || self.daemons.after(visit.site.clone(), &event);
        Some(Visit {
            site: mutant::with(self.daemons.mutant, after)?,
            steps: visit.steps + 1,
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(
            "the guarantee",
            |search: &Self, visit: &Visit| search.daemons.broken_promise(&visit.site).is_none(),
        )]
    }
}
