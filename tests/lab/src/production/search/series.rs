//! Rounds in one kind of cluster, with their log and their verdict.

use std::{env, str::FromStr, time::Instant};

use histories::SearchTally;

use super::{Breach, ClusterKind, Excuse, FencingSearch, PlacedRound, RoundOutcome};
use crate::{
    Flavour,
    rounds::{self, command_for, time_of_day},
};

/// Plays and reports rounds.
#[derive(Debug)]
pub struct RoundSeries {
    /// Where they are played.
    pub kind: ClusterKind,
    /// `None` until a round needs it, and again after it has not recovered.
    cluster: Option<FencingSearch>,
    /// The rounds so far.
    pub played: Vec<PlayedRound>,
    /// `Some` if the rounds are random ones.
    tally: Option<SearchTally<Excuse>>,
}

/// A round, and how it is judged.
#[derive(Debug)]
pub struct PlayedRound {
    /// What was done.
    pub round: PlacedRound,
    /// What has happened.
    pub outcome: RoundOutcome,
    /// The promises that it has broken.
    pub breaches: Vec<Breach>,
    /// The limits of the guarantees that it has met.
    pub excuses: Vec<Excuse>,
}

impl RoundSeries {
    /// No cluster runs until a round needs it.
    pub fn new(kind: ClusterKind) -> Self {
        Self {
            kind,
            cluster: None,
            played: Vec::new(),
            tally: None,
        }
    }

    /// The running cluster, or a new one.
    pub fn cluster(&mut self) -> &mut FencingSearch {
        self.cluster
            .get_or_insert_with(|| FencingSearch::start(self.kind.setup()))
    }

    /// Plays a round, and logs its verdict.
    pub fn run(&mut self, round: PlacedRound) -> RoundOutcome {
        let kind = self.kind;
        let cluster = self.cluster();
        let time = time_of_day();
        let start = Instant::now();
        let outcome = cluster.run(&round);
        let seconds = start.elapsed().as_secs();
        let breaches = outcome.breaches(kind.setup(), &round.faults);
        let excuses = outcome.excuses(kind.setup(), &round.faults);

        let case = format!("{kind} {round}");
        let line = format!("{time} {case:64} {seconds:3} s, {outcome}");
        if !breaches.is_empty() {
            log(&format!("{line}: BROKEN {breaches:?}"));
        } else if !excuses.is_empty() {
            log(&format!("{line}: EXCUSED {excuses:?}"));
        } else {
            log(&format!("{line}: ok"));
        }
        if !breaches.is_empty() || !excuses.is_empty() {
            log(&format!("    repeat: {}", repeat_command(&case)));
            let suffix = format!(".{}", time.replace(':', ""));
            cluster.testbed.machines.keep_logs(&suffix);
        }
        if outcome.stuck.is_some() {
            self.cluster = None;
        }
        self.played.push(PlayedRound {
            round,
            outcome: outcome.clone(),
            breaches,
            excuses,
        });
        outcome
    }

    /// Plays the random rounds that `FROM` and `SEEDS` select, and stops the cluster.
    pub fn search(&mut self) {
        let mut tally = SearchTally::from_env(3);
        for seed in tally.seeds() {
            let round = self.cluster().draw(seed);
            self.run(round);
            let played = self.played.last().expect("it was just played");
            if played.breaches.is_empty() {
                tally.pass(seed, played.excuses.iter().copied());
            } else {
                tally.fail(seed);
            }
        }
        self.finish();
        log(&format!("{}: {tally}", self.kind));
        self.tally = Some(tally);
    }

    /// Stops the cluster. Its journals are kept if it has lost a node, to explain a comparison.
    pub fn finish(&mut self) {
        if self.played.is_empty() {
            return;
        }
        let kind = self.kind;
        let costly = self.count(|it| !it.outcome.lost.is_empty());
        if let Some(mut cluster) = self.cluster.take() {
            // After the other rounds, the next one would notice a late reset.
            if kind.flavour == Flavour::Ours {
                let result = cluster.testbed.outlast_watchdog();
                result.unwrap_or_else(|violation| panic!("{kind}: in the end, {violation}"));
            }
            if costly > 0 {
                let suffix = format!(".{kind}").replace(' ', "-");
                cluster.testbed.machines.keep_logs(&suffix);
            }
        }
        let with = |breach| self.count(|it| it.breaches.contains(&breach));
        log(&format!(
            "{kind}: {} rounds, {costly} cost a node, {} a healthy one, {} with two writers, \
             {} without recovery, {} excused",
            self.played.len(),
            with(Breach::HealthyNodeLost),
            with(Breach::TwoWriters),
            with(Breach::NoRecovery),
            self.count(|it| !it.excuses.is_empty()),
        ));
    }

    /// The number of played rounds that meet a condition.
    pub fn count(&self, condition: impl Fn(&PlayedRound) -> bool) -> usize {
        self.played.iter().filter(|it| condition(it)).count()
    }
}

/// Plays rounds in a cluster, both in their text form.
pub fn play(cluster: &str, rounds: &[&str]) -> RoundSeries {
    let mut series = RoundSeries::new(parse(cluster));
    for round in rounds {
        series.run(parse(round));
    }
    series.finish();
    series
}

/// Panics if this daemon has broken a promise, or a search of it has not passed.
pub fn assert_kept(all: &[RoundSeries]) {
    let mut failures = Vec::new();
    for series in all.iter().filter(|it| it.kind.flavour == Flavour::Ours) {
        for played in series.played.iter().filter(|it| !it.breaches.is_empty()) {
            let command = repeat_command(&format!("{} {}", series.kind, played.round));
            failures.push(format!("{:?}; repeat: {command}", played.breaches));
        }
        if let Some(tally) = series.tally.as_ref().filter(|it| !it.has_passed()) {
            failures.push(format!("{}: {tally}", series.kind));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn repeat_command(case: &str) -> String {
    // `tests/debian13` sets it.
    let is_debian13 = env::var_os("DEBIAN13").is_some();
    command_for(if is_debian13 { "debian13" } else { STAGE }, case)
}

/// Adds a line to the stage's log.
pub fn log(line: &str) {
    rounds::log(STAGE, line);
}

/// Reads the text form of a cluster or round, or panics.
pub fn parse<T: FromStr<Err = String>>(text: &str) -> T {
    text.parse().unwrap_or_else(|error| panic!("{error}"))
}

const STAGE: &str = "pacemaker";
