//! `bench figures`: measures this daemon beside Debian's corosync, and writes the benchmarks of
//! `docs/reference/measurements.md`.
//!
//! The page is rewritten after each part. A part that fails or has not run yet appears as "not
//! measured", so the page never mixes figures of different commits. The results are also saved in the
//! target directory, so that `--only` can repeat a part.

mod chart;
mod networks;
mod outages;
mod pages;
mod provenance;
mod sizes;
mod traffic;

use std::{
    collections::BTreeMap,
    fs,
    panic::catch_unwind,
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use lab::sandbox;
use serde::{Deserialize, Serialize};

use self::{
    pages::{Pages, Section},
    provenance::Provenance,
};
use crate::matrix;

#[derive(Args, Debug)]
pub(crate) struct FigureOptions {
    /// How the daemon was built. The page shows this text.
    #[arg(long, value_name = "TEXT")]
    build: String,
    /// Repeat only these parts, and keep the other results of the last run.
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<FigurePart>,
    /// Measurements of each point of the matrix; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Approximate duration of one measurement of a rate.
    #[arg(long, default_value_t = matrix::SECONDS)]
    seconds: f64,
    /// Trials of each kind of failure, and measurements of CPU usage; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    trials: u8,
    /// Measure everything once and briefly, to check that the command works.
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "trials"])]
    quick: bool,
}

/// A section of `measurements.md`, in the order of the page.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize, ValueEnum)]
enum FigurePart {
    Matrix,
    Membership,
    Resources,
    Sizes,
}

#[derive(Deserialize, Serialize)]
struct SavedFigures {
    provenance: Provenance,
    sections: BTreeMap<FigurePart, Section>,
}

/// Returns whether the page has all figures.
pub(crate) fn run(options: &FigureOptions) -> bool {
    let pages = Pages::open();
    let build = if options.quick {
        format!("{}; quick check only", options.build)
    } else {
        options.build.clone()
    };
    let mut saved = SavedFigures {
        provenance: Provenance::new(&build),
        sections: BTreeMap::new(),
    };
    if !options.only.is_empty() {
        let last = fs::read(saved_path())
            .ok()
            .and_then(|json| serde_json::from_slice::<SavedFigures>(&json).ok());
        let Some(last) = last.filter(|last| last.provenance == saved.provenance) else {
            eprintln!(
                "bench: --only needs an earlier run of today with the same commit, build and machine"
            );
            return false;
        };
        saved = last;
    }
    let all = FigurePart::value_variants();
    for &part in all
        .iter()
        .filter(|part| options.only.is_empty() || options.only.contains(part))
    {
        eprintln!("measuring {} ...", part.name());
        let start = Instant::now();
        // The panic has printed its reason.
        match catch_unwind(|| part.measure(options)) {
            Ok(section) => {
                println!("{}", section.markdown);
                saved.sections.insert(part, section);
            }
            Err(_) => {
                eprintln!("FAILED: {}", part.name());
                saved.sections.remove(&part);
            }
        }
        eprintln!("{} took {} s", part.name(), start.elapsed().as_secs());
        fs::write(
            saved_path(),
            serde_json::to_vec(&saved).expect("plain data"),
        )
        .expect("save the results");
        let sections: Vec<_> = all
            .iter()
            .map(|part| (part.heading(), saved.sections.get(part)))
            .collect();
        pages.write(&saved.provenance.to_string(), &sections);
    }
    let missing: Vec<_> = all
        .iter()
        .filter(|part| !saved.sections.contains_key(part))
        .map(|part| part.name())
        .collect();
    if !missing.is_empty() {
        eprintln!(
            "bench: some figures are missing; repeat the command with --only {}",
            missing.join(",")
        );
    }
    missing.is_empty()
}

impl FigurePart {
    fn measure(self, options: &FigureOptions) -> Section {
        let (rounds, seconds, trials) = if options.quick {
            (1, 0.2, 1)
        } else {
            (options.rounds, options.seconds, options.trials.into())
        };
        let duration = Duration::from_secs_f64(seconds);
        match self {
            Self::Matrix => networks::matrix(rounds, seconds),
            Self::Membership => outages::membership(trials),
            Self::Resources => traffic::resources(trials, duration),
            Self::Sizes => sizes::steps(options.quick),
        }
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn heading(self) -> &'static str {
        match self {
            Self::Matrix => "Latency and throughput",
            Self::Membership => "Membership change after a failure",
            Self::Resources => "CPU and memory",
            Self::Sizes => "Cluster size",
        }
    }
}

fn saved_path() -> PathBuf {
    sandbox::target_dir().join("figures.json")
}
