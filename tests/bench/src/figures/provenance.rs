//! What was measured, when and where.

use std::{fmt, fs, process::Command, thread};

use lab::sandbox::run;
use serde::{Deserialize, Serialize};

use super::pages::ROOT;

#[derive(Deserialize, PartialEq, Serialize)]
pub(super) struct Provenance {
    commit: String,
    build: String,
    corosync: String,
    machine: String,
    date: String,
}

impl Provenance {
    /// # Panics
    /// Without git, or without Debian's corosync.
    pub(super) fn new(build: &str) -> Self {
        let git = |arguments: &[&str]| {
            run(Command::new("git").current_dir(ROOT).args(arguments))
                .trim()
                .to_owned()
        };
        let mut commit = git(&["rev-parse", "--short", "HEAD"]);
        // The benchmark itself changes the documentation.
        if !git(&[
            "status",
            "--porcelain",
            "--untracked-files=no",
            "--",
            ".",
            ":!docs",
            ":!*.md",
        ])
        .is_empty()
        {
            commit += " with uncommitted changes";
        }
        let corosync = run(Command::new("/usr/sbin/corosync").arg("-v"));
        let machine = format!(
            "{} CPUs, {}, {}, Linux {}",
            thread::available_parallelism().map_or(0, usize::from),
            field("/proc/cpuinfo", "model name"),
            field("/etc/os-release", "PRETTY_NAME"),
            rustix::system::uname()
                .release()
                .to_string_lossy()
                .split('-')
                .next()
                .unwrap_or_default(),
        );
        Self {
            commit,
            build: build.to_owned(),
            corosync: corosync
                .split('\'')
                .nth(1)
                .unwrap_or("(unknown version)")
                .to_owned(),
            machine,
            date: run(Command::new("date").arg("+%F")).trim().to_owned(),
        }
    }
}

impl fmt::Display for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            commit,
            build,
            corosync,
            machine,
            date,
        } = self;
        write!(
            f,
            "All nodes ran on one host, without a physical network:\n{machine}.\n\
             Measured on {date} at commit {commit} ({build}), beside Debian's corosync {corosync}."
        )
    }
}

/// The value after a name and `:` or `=` in a file.
fn field(file: &str, name: &str) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(name))
        .unwrap_or("unknown");
    line.trim_start_matches([' ', '\t', ':', '='])
        .trim_matches('"')
        .to_owned()
}
