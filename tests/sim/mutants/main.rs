//! Tests the tests: each rule of [`Mutant`] is broken, one at a time, and a test or a property must
//! fail.
//!
//! A rule that has scenarios of its own must be detected by one of them. For the others, the seed
//! that is known to detect the breach is tried first, then further seeds. The run that detected it is
//! repeated with no rule broken, and then must pass: a check that always fails proves nothing. At the
//! end, a table shows which property detected which breach.
//!
//! ```text
//! cargo test --profile gate --workspace --features sim/mutants --test mutants [-- NAME ...]
//! ```

mod probe;
mod scenarios;
mod table;

use std::{
    fmt,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use libtest_mimic::{Arguments, Failed, Trial};
use protocol::mutant::Mutant;

use self::{
    probe::{Contents, Notice, Probe},
    table::{NOT_WRITTEN, UNBROKEN, known},
};

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // The runs only compute, so more threads than cores do not help.
    arguments.test_threads = arguments.test_threads.or(Some(THREADS));
    // Panics of broken nodes are expected and reported in the table.
    std::panic::set_hook(Box::new(|_| {}));
    let (rows, contents) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(Contents::default()),
    );
    let trials = Mutant::ALL.iter().map(|&mutant| {
        let (rows, contents) = (Arc::clone(&rows), Arc::clone(&contents));
        Trial::test(format!("{mutant:?}_is_noticed"), move || {
            let row = hunt(mutant, &contents);
            let result = row.result();
            rows.lock().expect("no thread panics with it").push(row);
            result
        })
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    let mut rows = rows.lock().expect("no thread panics with it");
    rows.sort_by_key(|row| row.mutant);
    rows.iter().for_each(|row| println!("{row}"));
    if !rows.is_empty() {
        UNBROKEN
            .iter()
            .for_each(|(rule, reason)| println!("not broken: {rule}: {reason}"));
        NOT_WRITTEN
            .iter()
            .for_each(|rules| println!("no mutation yet: {rules}"));
    }
    conclusion.exit_code()
}

/// Breaks a rule and searches for a run that detects it.
fn hunt(mutant: Mutant, contents: &Contents) -> Row {
    let start = Instant::now();
    let mut probes = known(mutant);
    // A seed must not hide that a scenario no longer reaches its situation.
    if probes.iter().all(|it| matches!(it, Probe::Random { .. })) {
        probes.extend((0..SEEDS_MAX).map(|seed| Probe::Random { seed }));
    }
    let mut tried = 0;
    for probe in probes {
        tried += 1;
        if let Some(notice) = probe.run(Some(mutant)) {
            let false_alarm = contents.noticed_unbroken(probe);
            return Row {
                mutant,
                tried,
                took: start.elapsed(),
                found: Some((probe, notice)),
                false_alarm,
            };
        }
    }
    Row {
        mutant,
        tried,
        took: start.elapsed(),
        found: None,
        false_alarm: None,
    }
}

/// One row of the table.
struct Row {
    mutant: Mutant,
    /// The number of runs, including the one that detected the breach.
    tried: usize,
    took: Duration,
    found: Option<(Probe, Notice)>,
    /// What the same run reported with no rule broken.
    false_alarm: Option<Notice>,
}

impl Row {
    fn result(&self) -> Result<(), Failed> {
        match (&self.found, &self.false_alarm) {
            (None, _) => {
                Err(format!("{:?}: no run of {} detects it", self.mutant, self.tried).into())
            }
            (Some((probe, _)), Some(notice)) => Err(format!(
                "{probe} fails with no rule broken: {}: {}",
                notice.property, notice.story
            )
            .into()),
            (Some(_), None) => Ok(()),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, took) = (format!("{:?}", self.mutant), self.took.as_millis());
        match &self.found {
            None => write!(f, "{name:24} NOT DETECTED, {} runs, {took} ms", self.tried),
            Some((probe, Notice { property, story })) => {
                let story: String = story.split_whitespace().collect::<Vec<_>>().join(" ");
                let story: String = story.chars().take(DESCRIPTION_CHARS).collect();
                writeln!(
                    f,
                    "{name:24} {property:18} by {probe}, run {}, {took} ms",
                    self.tried
                )?;
                write!(f, "{:24} {story}", "")
            }
        }
    }
}

/// The number of random seeds that are tried before a rule counts as untested.
const SEEDS_MAX: u64 = 40;
/// The length of each violation's description in the table.
const DESCRIPTION_CHARS: usize = 140;
/// The number of rules that are tested in parallel.
const THREADS: usize = 2;
