//! Random incidents with known causes, to test the diagnosis.
//!
//! `plan` draws the faults from a seed. `trial` injects them, and collects on each node what
//! `corosyncctl` could collect there. `checker` holds every statement of each diagnosis against the
//! faults, and `score` decides whether the first one is the cause.

mod checker;
mod plan;
mod score;
mod trial;

use std::{collections::BTreeMap, fmt};

use diagnosis::{Diagnosis, Facts};

use self::score::Verdict;
pub use self::{
    plan::{Fault, FaultKind, Plan},
    trial::Trial,
};
use crate::rng::Rng;

/// The results of some incidents.
#[derive(Debug, Default)]
pub struct Tally {
    /// The number of diagnoses, and of the findings, incidents and effects in them.
    pub checked: [u64; 2],
    /// Each false statement, with its seed. One seed has at most one.
    pub false_statements: Vec<String>,
    /// By the kind of incident: how many were scored, and in how many every node had the true cause
    /// first, during and after it.
    pub by_kind: BTreeMap<&'static str, [u32; 2]>,
    /// The scored diagnoses: all, those with the true cause first, and those of them that rightly
    /// leave it open.
    pub scored: [u32; 3],
    /// The first wrong diagnosis of each incident that has one.
    pub misses: Vec<String>,
}

/// Plays the incidents of these seeds, and checks what `diagnose` says about them.
pub fn play(seeds: impl IntoIterator<Item = u64>, diagnose: &dyn Fn(&Facts) -> Diagnosis) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        tally.play(seed, Plan::draw(seed), diagnose);
    }
    tally
}

/// The diagnosis of each running node now, from what all members of its ring know.
///
/// # Errors
/// The first false statement in one of them, or in one from what a daemon knows by itself.
pub fn checked_diagnoses(trial: &Trial) -> Result<Vec<Diagnosis>, String> {
    let checked = |node, facts: Facts| {
        let diagnosis = diagnosis::diagnose(&facts);
        match checker::check(trial, &facts, &diagnosis) {
            Ok(()) => Ok(diagnosis),
            Err(error) => Err(trial.story(node, &error, &diagnosis)),
        }
    };
    let of_node = |node| {
        checked(node, trial.collect_locally(node))?;
        checked(node, trial.collect(node))
    };
    trial.running().into_iter().map(of_node).collect()
}

impl Tally {
    /// Plays one incident.
    pub fn play(&mut self, seed: u64, plan: Plan, diagnose: &dyn Fn(&Facts) -> Diagnosis) {
        let (mut rng, name, [during, after]) = (Rng::new(!seed), plan.name, plan.moments());
        let mut moments: Vec<i64> = (0..16)
            .map(|_| {
                plan::START
                    + rng
                        .below((after - plan::START).cast_unsigned())
                        .cast_signed()
            })
            .collect();
        // Most can go wrong while the nodes have noticed only a part of a change.
        let changes: Vec<i64> = plan
            .faults
            .iter()
            .flat_map(|fault| [fault.start, fault.end])
            .collect();
        moments.extend(
            (0..8)
                .filter(|_| !changes.is_empty())
                .map(|_| rng.pick(&changes) + rng.below(3_000).cast_signed()),
        );
        moments.extend([during, after]);
        moments.retain(|moment| *moment <= after);
        moments.sort_unstable();
        moments.dedup();
        let mut trial = Trial::new(seed, plan);
        let (mut falsehood, mut miss, mut is_scored) = (None, None, false);
        for moment in moments {
            trial.run_until(moment);
            if moment == after {
                trial.run_until_whole();
            }
            for node in trial.running() {
                let (all, own) = (trial.collect(node), trial.collect_locally(node));
                for (facts, is_complete) in [(all, true), (own, false)] {
                    let diagnosis = diagnose(&facts);
                    let story = |what: &str| trial.story(node, what, &diagnosis);
                    let effects: usize = diagnosis
                        .incidents
                        .iter()
                        .map(|incident| incident.effects.len())
                        .sum();
                    self.checked[0] += 1;
                    self.checked[1] +=
                        (diagnosis.findings.len() + diagnosis.incidents.len() + effects) as u64;
                    if let Err(error) = checker::check(&trial, &facts, &diagnosis) {
                        falsehood.get_or_insert_with(|| {
                            story(&format!("false (complete facts: {is_complete}): {error}"))
                        });
                    }
                    if !is_complete || moment != during && moment != after {
                        continue;
                    }
                    let Some(verdict) = score::score(&trial, &facts, &diagnosis, moment == after)
                    else {
                        continue;
                    };
                    is_scored = true;
                    self.scored[0] += 1;
                    self.scored[1] += u32::from(verdict != Verdict::Missed);
                    self.scored[2] += u32::from(verdict == Verdict::Open);
                    if verdict == Verdict::Missed {
                        miss.get_or_insert_with(|| {
                            story(if moment == after {
                                "missed afterwards"
                            } else {
                                "missed meanwhile"
                            })
                        });
                    }
                }
            }
        }
        let counts = self.by_kind.entry(name).or_default();
        *counts = [
            counts[0] + u32::from(is_scored),
            counts[1] + u32::from(is_scored && miss.is_none()),
        ];
        self.false_statements.extend(falsehood);
        self.misses.extend(miss);
    }

    /// The share of the scored incidents in which every node had the true cause first, in per cent.
    pub fn percent(&self) -> f64 {
        let sum = |index: usize| {
            f64::from(
                self.by_kind
                    .values()
                    .map(|counts| counts[index])
                    .sum::<u32>(),
            )
        };
        100.0 * sum(1) / sum(0).max(1.0)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, [all, right]) in &self.by_kind {
            writeln!(f, "{name:24} {right:4} of {all:4}")?;
        }
        let ([diagnoses, statements], [all, right, open]) = (self.checked, self.scored);
        writeln!(
            f,
            "{statements} statements in {diagnoses} diagnoses; incidents with a false one: {}",
            self.false_statements.len()
        )?;
        writeln!(
            f,
            "true cause first: {right} of {all} diagnoses, of which {open} rightly leave it open"
        )?;
        write!(
            f,
            "true cause first on every node, during and after the incident: {:.1} %",
            self.percent()
        )
    }
}
