//! The search for two writers and needless fencing: rounds of [faults](crate::faults) under
//! Pacemaker.
//!
//! Playing a [`PlacedRound`] only records its [`RoundOutcome`], so that both daemons can be compared.
//! [`RoundOutcome::breaches`] is the judge.

mod cluster;
mod excuse;
mod journal;
mod outcome;
mod play;
pub mod series;
pub mod sweep;

use std::{
    fmt,
    panic::{self, AssertUnwindSafe},
    str::FromStr,
    time::Duration,
};

use fastrand::Rng;

pub use self::{
    cluster::ClusterKind,
    excuse::Excuse,
    outcome::{Breach, FaultCost, Overlap, PacemakerStall, RoundOutcome},
};
use self::{outcome::AllowedLoss, play::Play};
use super::{Fencing, Setup, Testbed};
use crate::{
    NodeNumber,
    faults::{Round, daemon_timeouts},
};

/// A cluster that goes through one round after the other.
#[derive(Debug)]
pub struct FencingSearch {
    /// The cluster. It is healthy between rounds.
    pub testbed: Testbed,
    daemon_timeouts: [Duration; 3],
}

/// Faults, and where the resource is when they begin. The text form is `db:2 cut:2:9:0`.
///
/// Nodes are counted from Pacemaker's controller: if that runs on the last machine, this machine is
/// node 1, and the first is node 2. So a repeated round hits the same roles.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PlacedRound {
    /// The node on which the resource is promoted.
    pub writer: NodeNumber,
    /// What happens.
    pub faults: Round,
}

impl FencingSearch {
    /// Boots a cluster, and waits until the resource writes.
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        let testbed = Testbed::start(setup);
        testbed.machines.network().split_batches();
        if testbed.setup.fencing != Fencing::DisklessSbd {
            // Without a working device, most rounds would pass and prove nothing.
            testbed.machines.wait(
                1,
                "crm_resource --resource fence --locate | grep 'is running on'",
            );
        }
        Self {
            daemon_timeouts: daemon_timeouts(&testbed.machines),
            testbed,
        }
    }

    /// The round that a seed gives in this cluster.
    #[must_use]
    pub fn draw(&self, seed: u64) -> PlacedRound {
        let setup = self.testbed.setup;
        let nodes = setup.node_count();
        // Otherwise all clusters would get the same kinds of faults.
        let salt = 128 * u64::from(setup.nodes_per_half - 1)
            + 64 * setup.tuning as u64
            + 8 * setup.fencing as u64
            + setup.topology as u64;
        let mut rng = Rng::with_seed(seed ^ (salt << 56));

        let [_, eviction, after_eviction] = self.daemon_timeouts;
        let mut timeouts = self.daemon_timeouts.to_vec();
        if setup.fencing != Fencing::Power {
            timeouts.extend([setup.watchdog(), eviction + setup.watchdog()]);
        }
        let mut faults = if rng.u8(..6) == 0 {
            Round::draw_common_pause(rng.u64(..), nodes, &[eviction, after_eviction])
        } else {
            let mut round = Round::draw(rng.u64(..), nodes, &timeouts);
            round.draw_pacemaker_crashes(rng.u64(..));
            round
        };
        // A second writer is likeliest if the first one has the fault.
        let writer = if rng.bool() {
            faults.0[0].node
        } else {
            rng.u8(1..=nodes)
        };
        faults.draw_state_dir(rng.u64(..), nodes);
        PlacedRound { writer, faults }
    }

    /// Whether the guarantee keeps this machine from being fenced or reset, if the round begins now.
    #[must_use]
    pub fn spares(&self, round: &Round, machine: NodeNumber) -> bool {
        let setup = self.testbed.setup;
        let node = node_of(machine, self.testbed.controller(), setup.node_count());
        matches!(AllowedLoss::of(setup, round), AllowedLoss::Only(victims) if !victims.contains(&node))
    }

    /// Causes the faults, boots the nodes that go down, and waits until the cluster is healthy. If
    /// it is [stuck](RoundOutcome::stuck), it cannot be used for another round.
    pub fn run(&mut self, round: &PlacedRound) -> RoundOutcome {
        let mut outcome = RoundOutcome::default();
        // The test bed panics if a command fails or hangs.
        let play = || Play::new(&mut self.testbed, &mut outcome).run(round);
        let result = panic::catch_unwind(AssertUnwindSafe(play));
        outcome.stuck = match result {
            Ok(result) => result.err(),
            Err(panic) => Some(panic.downcast_ref().cloned().unwrap_or_default()),
        };
        outcome
    }
}

impl PlacedRound {
    /// An [everyday fault](Round::draw_everyday), with the resource on any node. A seed gives the
    /// same round in all clusters of one size.
    #[must_use]
    pub fn draw_everyday(seed: u64, setup: Setup) -> Self {
        let mut rng = Rng::with_seed(seed);
        Self {
            writer: rng.u8(1..=setup.node_count()),
            faults: Round::draw_everyday(rng.u64(..), setup.node_count()),
        }
    }
}

/// The number that a machine has in a [`PlacedRound`].
fn node_of(machine: NodeNumber, controller: NodeNumber, nodes: NodeNumber) -> NodeNumber {
    (machine + nodes - controller) % nodes + 1
}

impl fmt::Display for PlacedRound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "db:{} {}", self.writer, self.faults)
    }
}

impl FromStr for PlacedRound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let split = || {
            let (writer, faults) = text.trim().strip_prefix("db:")?.split_once(' ')?;
            Some((writer.parse().ok()?, faults))
        };
        let (writer, faults) =
            split().ok_or_else(|| format!("{text:?} is not a round such as db:2 cut:2:9:0"))?;
        Ok(Self {
            writer,
            faults: faults.parse()?,
        })
    }
}
