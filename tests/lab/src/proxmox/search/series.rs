//! Rounds in one kind of cluster, with their log and their verdict.

use std::time::Duration;

use histories::SearchTally;

use super::{ClusterShape, RoundReport, RoundVerdict, WriteSearch};
use crate::{
    Flavour,
    faults::Round,
    rounds::{self, command_for, time_of_day},
};

/// Counts and reports rounds.
#[derive(Debug)]
pub struct RoundSeries {
    /// The daemon.
    pub flavour: Flavour,
    shape: ClusterShape,
    /// `None` until a round needs it, and again after it has not recovered.
    cluster: Option<WriteSearch>,
    kept: u32,
    /// The number of rounds that have met a limit of the guarantee.
    pub excused: u32,
    lost: u32,
    stuck: u32,
    /// The time in which no node wrote, and its part in the rounds with a single fault.
    downtime: Duration,
    downtime_of_single_faults: Duration,
}

impl RoundSeries {
    /// No cluster runs until a round needs it.
    #[must_use]
    pub fn new(flavour: Flavour, shape: ClusterShape) -> Self {
        Self {
            flavour,
            shape,
            cluster: None,
            kept: 0,
            excused: 0,
            lost: 0,
            stuck: 0,
            downtime: Duration::ZERO,
            downtime_of_single_faults: Duration::ZERO,
        }
    }

    fn cluster(&mut self) -> &mut WriteSearch {
        self.cluster
            .get_or_insert_with(|| WriteSearch::start(self.flavour, self.shape))
    }

    /// `None` if the cluster has not recovered.
    pub fn run(&mut self, round: &Round) -> Option<RoundReport> {
        let case = format!("{} {round}", self.name());
        let cluster = self.cluster();
        let time = time_of_day();
        let result = cluster.run(round);
        match &result {
            Ok(report) => log(&format!("{time} {case:52} {report}")),
            Err(reason) => log(&format!("{time} {case:52} STUCK {reason}")),
        }
        let downtime = result.as_ref().map_or(Duration::ZERO, |it| it.downtime);
        let verdict = result.as_ref().map(|report| &report.verdict);
        if verdict != Ok(&RoundVerdict::Kept) {
            cluster.keep_logs(&format!(".{}", time.replace(':', "")));
            log(&format!("    repeat: {}", command_for(STAGE, &case)));
        }
        self.downtime += downtime;
        if round.harmful().0.len() == 1 {
            self.downtime_of_single_faults += downtime;
        }
        match verdict {
            Ok(RoundVerdict::Kept) => self.kept += 1,
            Ok(RoundVerdict::Excused(..)) => self.excused += 1,
            Ok(RoundVerdict::Broken(_)) => self.lost += 1,
            Err(_) => {
                self.stuck += 1;
                self.cluster = None;
            }
        }
        result.ok()
    }

    /// Stops the cluster. Panics if this daemon has lost a write, or has not recovered.
    pub fn finish(&mut self) {
        self.cluster = None;
        let Self {
            kept,
            excused,
            lost,
            stuck,
            ..
        } = *self;
        let summary = format!(
            "{}: {} rounds, {lost} with a lost write, {stuck} without recovery, {excused} excused; \
             nobody could write for {:.1} s ({:.1} s after single faults)",
            self.name(),
            kept + excused + lost + stuck,
            self.downtime.as_secs_f64(),
            self.downtime_of_single_faults.as_secs_f64()
        );
        log(&summary);
        assert!(
            lost + stuck == 0 || self.flavour == Flavour::Debian,
            "{summary}"
        );
    }

    fn name(&self) -> String {
        match self.flavour {
            Flavour::Ours => self.shape.name().to_owned(),
            Flavour::Debian => format!("corosync {}", self.shape.name()),
        }
    }
}

/// Plays the random rounds that `FROM` and `SEEDS` select. Only this daemon has to pass.
pub fn search(flavour: Flavour, shape: ClusterShape) {
    let mut tally = SearchTally::from_env(3);
    let mut series = RoundSeries::new(flavour, shape);
    for seed in tally.seeds() {
        let round = series.cluster().draw(seed);
        match series.run(&round).map(|report| report.verdict) {
            Some(RoundVerdict::Kept) => tally.pass(seed, None),
            Some(RoundVerdict::Excused(excuses, _)) => tally.pass(seed, excuses),
            Some(RoundVerdict::Broken(_)) | None => tally.fail(seed),
        }
    }
    log(&format!("{}: {tally}", series.name()));
    series.finish();
    assert!(tally.has_passed() || flavour == Flavour::Debian, "{tally}");
}

fn log(line: &str) {
    rounds::log(STAGE, line);
}

/// Reads the text form of a round, or panics.
#[must_use]
pub fn parse(text: &str) -> Round {
    text.parse().unwrap_or_else(|error| panic!("{error}"))
}

const STAGE: &str = "writes";
