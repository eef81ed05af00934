//! One scenario, run with several cluster sizes, rates of loss and seeds.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use super::{Options, Seed, Timing, World};
use crate::{effort, network::Quality};

/// The combinations with which a scenario runs. Without `FULL=1`, only two sizes, two loss rates
/// and a third of the rounds are used.
#[derive(Clone, Debug)]
pub struct Matrix {
    seed: Seed,
    nodes: Vec<usize>,
    losses: Vec<u32>,
    rounds: u64,
}

/// One combination of the matrix.
#[derive(Clone, Debug)]
pub struct Case {
    /// The number of nodes.
    pub nodes: usize,
    /// Datagrams lost in the background, per 1,000.
    pub loss: u32,
    /// Repetitions with the same size and loss are numbered from zero.
    pub round: u64,
    seed: Seed,
}

impl Matrix {
    /// 2 to 17 nodes, 0 to 30 % loss, one round.
    pub fn new(seed: Seed) -> Self {
        Self {
            seed,
            nodes: vec![2, 3, 5, 8, 17],
            losses: vec![0, 10, 100, 300],
            rounds: 1,
        }
    }

    /// Replaces the numbers of nodes.
    #[must_use]
    pub fn nodes(self, nodes: impl Into<Vec<usize>>) -> Self {
        Self {
            nodes: nodes.into(),
            ..self
        }
    }

    /// Replaces the rates of loss, per 1,000 datagrams.
    #[must_use]
    pub fn losses(self, losses: impl Into<Vec<u32>>) -> Self {
        Self {
            losses: losses.into(),
            ..self
        }
    }

    /// Repeats each combination this often, each time with another seed.
    #[must_use]
    pub fn rounds(self, rounds: u64) -> Self {
        Self { rounds, ..self }
    }

    /// Runs the scenario with every combination. The test fails with a list of all combinations
    /// that failed.
    #[track_caller]
    pub fn play(&self, mut scenario: impl FnMut(&Case)) {
        let mut failed = Vec::new();
        let cases = self.cases();
        for case in &cases {
            if catch_unwind(AssertUnwindSafe(|| scenario(case))).is_err() {
                failed.push(case.label());
            }
        }
        assert!(
            failed.is_empty(),
            "{} of {} failed: {}",
            failed.len(),
            cases.len(),
            failed.join("; ")
        );
    }

    /// The combinations that [`effort`] selects, or only the one that the environment variable
    /// `CASE` names.
    fn cases(&self) -> Vec<Case> {
        let only = std::env::var("CASE").ok();
        let mut cases = Vec::new();
        let (sizes, losses, rounds) = match only {
            Some(_) => (self.nodes.clone(), self.losses.clone(), self.rounds),
            None => (
                effort::sizes(&self.nodes),
                effort::losses(&self.losses),
                effort::short_or(self.rounds.div_ceil(3), self.rounds),
            ),
        };
        for &nodes in &sizes {
            for &loss in &losses {
                for round in 0..rounds {
                    let mut case = Case {
                        nodes,
                        loss,
                        round,
                        seed: self.seed.clone(),
                    };
                    let label = case.label();
                    case.seed.value =
                        crate::digest::digest(format!("{} {label}", self.seed.value).as_bytes())
                            >> 16;
                    case.seed.repeat = format!("CASE='{label}' {}", self.seed.repeat);
                    if only.as_ref().is_none_or(|only| *only == label) {
                        cases.push(case);
                    }
                }
            }
        }
        cases
    }
}

impl Case {
    /// The combination as text, in the form that `CASE` accepts.
    pub fn label(&self) -> String {
        format!(
            "{} nodes, {} of 1,000 lost, round {}",
            self.nodes, self.loss, self.round
        )
    }

    /// The names of the case's nodes, from [`NAMES`].
    pub fn names(&self) -> &'static [&'static str] {
        NAMES.get(..self.nodes).expect("no more nodes than names")
    }

    /// A cluster with all nodes running in one ring.
    pub fn cluster(&self) -> World {
        let mut world = self.starting(Options::default());
        world.run_until_operational();
        world
    }

    /// A cluster with all nodes started, but no common ring yet, with the case's loss and timers.
    pub fn starting(&self, options: Options) -> World {
        World::started(
            self.seed.clone(),
            self.names().iter().copied(),
            self.options(options),
        )
    }

    /// A cluster with all nodes off.
    pub fn off(&self, options: Options) -> World {
        World::with_options(
            self.seed.clone(),
            self.names().iter().copied(),
            self.options(options),
        )
    }

    /// A cluster with all nodes off. A large one has the shipped timeouts, because it is too busy for
    /// short ones.
    pub fn daemons(&self, options: Options) -> World {
        let mut world = self.off(options);
        if self.nodes > 16 {
            world.options.timing = Timing::shipped(self.nodes);
        }
        world
    }

    /// Daemons that have been in one ring for `time`, and for up to a second more. So a fault that
    /// follows hits another moment of the rotation and of the heartbeats in each round.
    pub fn daemons_at_rest(&self, options: Options, time: Duration) -> World {
        let mut world = self.daemons(options);
        world.start_all();
        world.run_until_operational();
        world.run_for(time);
        let wait = world
            .dice()
            .duration(Duration::ZERO..Duration::from_secs(1));
        world.run_for(wait);
        world
    }

    /// `options` with the case's loss and timers.
    pub fn options(&self, options: Options) -> Options {
        let quality = Quality {
            loss: self.loss,
            ..options.quality
        };
        Options {
            quality,
            timing: self.timing(),
            ..options
        }
    }

    /// The timers for this number of nodes. The token timeout grows with it, as in
    /// corosync.conf(5).
    pub fn timing(&self) -> Timing {
        Timing::fast(self.nodes)
    }

    /// Whether a ring must survive this loss without a change.
    pub fn tolerates_loss(&self) -> bool {
        self.loss <= effort::TOLERATED_LOSS
    }

    /// Ends all faults and the loss, then calls [`World::finish`](super::World::finish).
    #[track_caller]
    pub fn finish(&self, world: &mut World) {
        world.options.quality.loss = 0;
        world.heal();
        world.finish();
    }

    /// After a node's death, the survivors must form one ring within this time: detection,
    /// agreement, and one second for the rest. Each 10 % of loss add another second.
    pub fn change_max(&self) -> Duration {
        let timing = self.timing();
        let rest = Duration::from_secs(1) + Duration::from_millis(10) * self.loss;
        timing.token_timeout + timing.consensus + 2 * timing.join + rest
    }
}

/// Node names for the largest scenario.
pub const NAMES: [&str; 128] = [
    "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p", "q", "r", "s",
    "t", "u", "v", "w", "x", "y", "z", "n27", "n28", "n29", "n30", "n31", "n32", "n33", "n34",
    "n35", "n36", "n37", "n38", "n39", "n40", "n41", "n42", "n43", "n44", "n45", "n46", "n47",
    "n48", "n49", "n50", "n51", "n52", "n53", "n54", "n55", "n56", "n57", "n58", "n59", "n60",
    "n61", "n62", "n63", "n64", "n65", "n66", "n67", "n68", "n69", "n70", "n71", "n72", "n73",
    "n74", "n75", "n76", "n77", "n78", "n79", "n80", "n81", "n82", "n83", "n84", "n85", "n86",
    "n87", "n88", "n89", "n90", "n91", "n92", "n93", "n94", "n95", "n96", "n97", "n98", "n99",
    "n100", "n101", "n102", "n103", "n104", "n105", "n106", "n107", "n108", "n109", "n110", "n111",
    "n112", "n113", "n114", "n115", "n116", "n117", "n118", "n119", "n120", "n121", "n122", "n123",
    "n124", "n125", "n126", "n127", "n128",
];
