//! A run in which an administrator changes the cluster while faults strike.
//!
//! The seed determines a [`Plan`]. The administrator carries it out, and then all faults end. The
//! properties are those of every run ([`invariants`]), and those in `administration/checks.rs`.

use std::{collections::BTreeMap, fmt, ops::AddAssign};

use self::administrator::Administrator;
pub use self::plan::{Change, Command, ForceBy, HandEdit, Plan, Step, Then};
use crate::{
    invariants,
    randomised::{self, Outcome},
    world::Seed,
};

mod administrator;
mod checks;
mod plan;
mod recovery;

/// Carries out a plan.
pub fn run(seed: Seed, plan: &Plan) -> Outcome {
    let mut administrator = Administrator::new(seed, plan);
    for (at, step) in &plan.steps {
        administrator.wait_until(*at);
        administrator.take(*step);
    }
    administrator.wait_until(plan.end);
    administrator.recover();
    let Administrator {
        world,
        mut tally,
        violations,
        ..
    } = administrator;
    for stage in &world.machines.struck {
        tally.count("cut", &format!("{stage:?}").to_lowercase());
    }
    Outcome {
        violations: invariants::check(&world.history)
            .into_iter()
            .chain(violations)
            .collect(),
        digest: world.history.digest(),
        counts: randomised::Counts {
            actions: plan.steps.len() as u64,
            ..randomised::counts(&world)
        },
        points: world.history.points.clone(),
        tally,
    }
}

/// How often each action had each result. It shows whether runs test anything.
#[derive(Clone, Debug, Default)]
pub struct Tally(pub BTreeMap<&'static str, BTreeMap<String, u64>>);

impl Tally {
    /// How often an action had a result.
    pub fn of(&self, action: &str, result: &str) -> u64 {
        self.0
            .get(action)
            .and_then(|results| results.get(result))
            .copied()
            .unwrap_or_default()
    }

    fn count(&mut self, action: &'static str, result: &str) {
        *self
            .0
            .entry(action)
            .or_default()
            .entry(result.to_owned())
            .or_default() += 1;
    }
}

impl AddAssign<&Self> for Tally {
    fn add_assign(&mut self, other: &Self) {
        for (action, results) in &other.0 {
            for (result, count) in results {
                *self
                    .0
                    .entry(action)
                    .or_default()
                    .entry(result.clone())
                    .or_default() += count;
            }
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (action, results) in &self.0 {
            let results: Vec<String> = results
                .iter()
                .map(|(result, count)| format!("{count} {result}"))
                .collect();
            writeln!(f, "{action:>22}: {}", results.join(", "))?;
        }
        Ok(())
    }
}
