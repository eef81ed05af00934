//! One run that may detect a broken rule.

use std::{
    collections::BTreeMap,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
    time::Duration,
};

use protocol::mutant::{self, Mutant};
use sim::{case::Case, invariants::Violation, randomised};

/// The run to start.
#[derive(Clone, Copy)]
pub(crate) enum Probe {
    /// A seed of the randomised simulation.
    Random { seed: u64 },
    /// A schedule made for one rule. It panics if it detects the breach.
    Scenario { name: &'static str, run: fn() },
}

/// The first violation of a run.
#[derive(Clone)]
pub(crate) struct Notice {
    pub(crate) property: String,
    pub(crate) story: String,
}

impl Probe {
    /// Runs with one rule broken, or with none.
    pub(crate) fn run(self, mutant: Option<Mutant>) -> Option<Notice> {
        let run = || match self {
            Self::Random { seed } => random_run(seed),
            Self::Scenario { run, .. } => {
                run();
                Vec::new()
            }
        };
        match catch_unwind(AssertUnwindSafe(|| mutant::with(mutant, run))) {
            Ok(violations) => {
                let first = violations.into_iter().next()?;
                Some(Notice {
                    property: first.property.to_owned(),
                    story: first.story,
                })
            }
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
                Some(Notice::of_panic(&text.unwrap_or_default()))
            }
        }
    }
}

impl Notice {
    /// Panics of the invariants begin with the property's name. All other panics are assertions.
    fn of_panic(text: &str) -> Self {
        let named = text.split_once(": ").filter(|(name, _)| {
            !name.contains(|c: char| !(c.is_lowercase() || c == ' ' || c == '-'))
        });
        let (property, story) = named.unwrap_or(("assertion", text));
        Self {
            property: property.to_owned(),
            story: story.to_owned(),
        }
    }
}

fn random_run(seed: u64) -> Vec<Violation> {
    let case = Case {
        seconds: BUSY.as_secs(),
        degraded: true,
        ..Case::default()
    };
    randomised::run(case.seed(seed), &case).violations
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Random { seed } => write!(f, "random seed {seed}"),
            Self::Scenario { name, .. } => f.write_str(name),
        }
    }
}

/// The results of runs with no rule broken. Each run is made once.
#[derive(Default)]
pub(crate) struct Contents {
    known: Mutex<BTreeMap<String, Option<Notice>>>,
}

impl Contents {
    /// The violation that this run reports with no rule broken; `None` if it passes.
    pub(crate) fn noticed_unbroken(&self, probe: Probe) -> Option<Notice> {
        let known = || self.known.lock().expect("no thread panics with it");
        if let Some(notice) = known().get(&probe.to_string()) {
            return notice.clone();
        }
        let notice = probe.run(None);
        known().insert(probe.to_string(), notice.clone());
        notice
    }
}

/// The virtual time with faults in each run of the randomised simulation.
const BUSY: Duration = Duration::from_secs(60);
