//! What a soak has done and seen: its journal while it runs, and its table at the end.

use std::{
    collections::BTreeMap,
    env,
    fmt::{self, Write as _},
    fs::{self, File},
    io::Write as _,
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use lab::sandbox;
use sha2::{Digest as _, Sha256};

use super::{ROUNDS, usage::Usage};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

pub(super) struct Figures {
    /// The runner shows a test's output only at its end.
    journal: File,
    start: Instant,
    seed: u64,
    commit: String,
    daemon: String,
    rounds: BTreeMap<&'static str, usize>,
    /// For each round: from its end until the daemons agreed, and until pacemaker did.
    recoveries: Vec<[Duration; 2]>,
    pub(super) commands: u64,
    pub(super) clients: usize,
    pub(super) deliveries: usize,
    pub(super) samples: u64,
    pub(super) rings: u64,
    pub(super) moves: u64,
    pub(super) excused: u64,
    /// The most that any daemon has needed at a checkpoint of the warm-up.
    pub(super) warm: Option<Usage>,
    /// What the daemon that never restarts needed at the last checkpoint.
    pub(super) last: Option<Usage>,
}

impl Figures {
    pub(super) fn new(seed: u64) -> Self {
        let place = sandbox::target_dir().join("system-logs");
        fs::create_dir_all(&place).expect("make a directory");
        let commit = Command::new("git")
            .args(["-C", REPOSITORY, "describe", "--always", "--dirty"])
            .output();
        let commit = commit.ok().filter(|output| output.status.success());
        let digest =
            Sha256::digest(fs::read(sandbox::program("corosync")).expect("read the daemon"));
        let digest: String = digest[..8]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let build = if env::var_os("COROSYNC_BIN").is_some() {
            ""
        } else {
            ", a test build"
        };
        let mut figures = Self {
            journal: File::create(place.join("soak.log")).expect("make a file"),
            start: Instant::now(),
            seed,
            commit: commit.map_or("unknown".to_owned(), |it| {
                String::from_utf8_lossy(&it.stdout).trim().to_owned()
            }),
            daemon: format!("SHA-256 `{digest}`{build}"),
            rounds: BTreeMap::new(),
            recoveries: Vec::new(),
            commands: 0,
            clients: 0,
            deliveries: 0,
            samples: 0,
            rings: 0,
            moves: 0,
            excused: 0,
            warm: None,
            last: None,
        };
        figures.note(format_args!("repeat: tests/run soak --seed {seed}"));
        figures
    }

    /// Writes a line with the time of day in UTC, as in the daemons' logs.
    pub(super) fn note(&mut self, text: fmt::Arguments<'_>) {
        let now = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_secs();
        let line = format!(
            "{:02}:{:02}:{:02} {text}",
            now / 3600 % 24,
            now / 60 % 60,
            now % 60
        );
        println!("{line}");
        writeln!(self.journal, "{line}").expect("write the journal");
    }

    pub(super) fn begin_round(&mut self, name: &'static str) {
        *self.rounds.entry(name).or_default() += 1;
        let number: usize = self.rounds.values().sum();
        self.note(format_args!("-- round {number}: {name}"));
    }

    pub(super) fn recovered(&mut self, ring: Duration, pacemaker: Duration) {
        self.note(format_args!(
            "one ring after {ring:.1?}, pacemaker after {pacemaker:.1?}"
        ));
        if !self.rounds.is_empty() {
            self.recoveries.push([ring, pacemaker]);
        }
    }

    /// The figures in Markdown. The first violation ends a run.
    pub(super) fn table(&mut self, has_passed: bool) -> String {
        let rounds =
            ROUNDS.map(|(_, name)| format!("{name} {}", self.rounds.get(name).unwrap_or(&0)));
        let recovery = |index: usize| {
            let mut times: Vec<Duration> =
                self.recoveries.iter().map(|times| times[index]).collect();
            times.sort();
            let seconds = |time: Option<&Duration>| time.map_or(0.0, Duration::as_secs_f64);
            format!(
                "median {:.1} s, longest {:.1} s",
                seconds(times.get(times.len() / 2)),
                seconds(times.last())
            )
        };
        let usage = |usage: Option<Usage>| {
            usage.map_or("not measured".to_owned(), |usage| usage.to_string())
        };
        let rows = [
            (
                "commit; daemon",
                format!("`{}`; {}", self.commit, self.daemon),
            ),
            (
                "duration; seed",
                format!(
                    "{} minutes; {}",
                    self.start.elapsed().as_secs() / 60,
                    self.seed
                ),
            ),
            (
                "rounds",
                format!(
                    "{}: {}",
                    self.rounds.values().sum::<usize>(),
                    rounds.join(", ")
                ),
            ),
            ("`corosyncctl` commands", self.commands.to_string()),
            (
                "rings of node 1; moves of the resource",
                format!("{}; {}", self.rings, self.moves),
            ),
            (
                "deliveries checked; client processes",
                format!("{}; {}", self.deliveries, self.clients),
            ),
            (
                "answers checked for a second quorum",
                self.samples.to_string(),
            ),
            ("from the end of a round to one ring", recovery(0)),
            (
                "from the end of a round to a settled pacemaker",
                recovery(1),
            ),
            ("most of any daemon in the warm-up", usage(self.warm)),
            ("node 1 at the end", usage(self.last)),
            (
                "calm phases that a pause of the machine disturbed",
                self.excused.to_string(),
            ),
            (
                "violations, leaks, manual repairs",
                if has_passed { "0" } else { "FAILED" }.to_owned(),
            ),
        ];
        let mut table = "| figure | result |\n|---|---|\n".to_owned();
        for (name, value) in rows {
            writeln!(table, "| {name} | {value} |").expect("write to a string");
        }
        write!(self.journal, "\n{table}").expect("write the journal");
        table
    }
}
