//! A model of a cluster whose voter set changes, checked exhaustively with stateright. It runs the
//! real [`votes`] code.
//!
//! A state is what the nodes remember. In a step, any nodes form a ring, with or without the quorum
//! device, and with any files: that covers edits, restarts and partitions. The ring may then reload
//! another file, or shrink as with last man standing. It is cut at any moment, when any of its
//! members have stored a proposal, and any know the decision. Once in a run, a disk fills up, or a
//! machine is reinstalled or replaced. Some searches add further lost disks, renumbering, votes that
//! operators set, and force followed by restarts. A machine without state may have any file.
//!
//! Rings and files are not part of the state. Instead, each state is checked for all pairs of
//! disjoint rings.
//!
//! [`Daemons`] is a second model of the same code, with fewer steps and every input. [`Leases`] is a
//! model of the arbiters' grants, [`Records`] one of their records, [`Qdevice`] one of the records that
//! nodes keep with corosync-qdevice, and [`Views`] one of the quorum lease.
//!
//! Not covered: what is outside the promise (`docs/reference/guarantees.md`).

mod arbiter;
mod cluster;
mod daemons;
mod machines;
mod menus;
mod qdevice;
mod records;
#[cfg(test)]
mod searches;
mod views;

use std::{fmt::Debug, hash::Hash};

use protocol::mutant::{self, Mutant};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

pub use self::{
    arbiter::Leases,
    cluster::Cluster,
    daemons::{Coverage, Daemons},
    qdevice::{Algorithm, Qdevice},
    records::Records,
    views::Views,
};

/// The result of a search.
#[derive(Debug)]
pub struct Outcome {
    /// The number of distinct states that were checked.
    pub states: usize,
    /// A property that does not hold, and the steps that break it. With `SHORTEST=1` they are as
    /// few as possible.
    pub violation: Option<String>,
}

/// Explores all states, or stops at the first violation. A rule that is broken in this thread is
/// broken in the search, too.
pub fn check(mut cluster: Cluster) -> Outcome {
    let mutant = broken_rule();
    cluster.mutant = mutant;
    let checker = cluster
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::Any);
    // Depth first needs much less memory, breadth first finds the shortest path.
    let (states, discoveries) = if mutant.is_some() || std::env::var_os("SHORTEST").is_some() {
        let done = checker.spawn_bfs().join();
        (done.unique_state_count(), done.discoveries())
    } else {
        let done = checker.spawn_dfs().join();
        (done.unique_state_count(), done.discoveries())
    };
    let violation = discoveries
        .into_iter()
        .min_by_key(|(property, _)| *property)
        .map(|(property, path)| {
            let steps: Vec<String> = path
                .into_actions()
                .iter()
                .map(ToString::to_string)
                .collect();
            format!("{property}: broken after {}", steps.join("; "))
        });
    Outcome { states, violation }
}

/// Explores all states breadth first, or stops at the first violation. A situation that must sometimes
/// occur is a violation if it does not.
fn search<M>(model: M) -> Outcome
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let done = model
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    let judge = |property: Property<M>| {
        let name = property.name;
        match (property.expectation, done.discovery(name)) {
            (Expectation::Always, Some(path)) => {
                Some(format!("{name}: broken after {:?}", path.into_actions()))
            }
            (Expectation::Sometimes, None) => Some(format!("{name}: never reached")),
            _ => None,
        }
    };
    Outcome {
        states: done.unique_state_count(),
        violation: done.model().properties().into_iter().find_map(judge),
    }
}

/// The rule that is broken in this thread.
fn broken_rule() -> Option<Mutant> {
    Mutant::ALL.iter().copied().find(|it| mutant::is_on(*it))
}
