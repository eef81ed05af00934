//! What a daemon holds, according to `/proc`.

use std::{
    collections::BTreeSet,
    fmt, fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// The resources of one process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Usage {
    /// Resident memory that is neither a file nor shared with a client.
    pub(super) memory_kib: usize,
    pub(super) descriptors: usize,
    /// Mappings of memory that is shared with clients.
    pub(super) mappings: usize,
    pub(super) threads: usize,
}

impl Usage {
    pub(super) fn of(pid: u32) -> Self {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let read = |name| fs::read_to_string(process.join(name)).expect("the daemon runs");
        let status = read("status");
        let memory = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        let threads = entries(&process.join("task"));
        // Some threads have descriptor tables of their own.
        let links = threads
            .iter()
            .flat_map(|thread| entries(&thread.join("fd")));
        let descriptors: BTreeSet<_> = links
            .filter_map(|link| Some((link.file_name()?.to_owned(), fs::read_link(&link).ok()?)))
            .collect();
        Self {
            memory_kib: memory
                .and_then(|kib| kib.parse().ok())
                .expect("a process has memory"),
            descriptors: descriptors.len(),
            mappings: read("maps")
                .lines()
                .filter(|line| line.contains("/qb-"))
                .count(),
            threads: threads.len(),
        }
    }

    /// The larger of each figure.
    pub(super) fn max(self, other: Self) -> Self {
        Self {
            memory_kib: self.memory_kib.max(other.memory_kib),
            descriptors: self.descriptors.max(other.descriptors),
            mappings: self.mappings.max(other.mappings),
            threads: self.threads.max(other.threads),
        }
    }

    /// The limit for a daemon that needed this much during the warm-up. It keeps freed memory, so a
    /// later fault with longer queues or a longer history still raises that figure. The first
    /// invitation starts a thread with six descriptors.
    pub(super) fn with_margin(self) -> Self {
        Self {
            memory_kib: self.memory_kib + 8 * 1024,
            descriptors: self.descriptors + 8,
            mappings: self.mappings,
            threads: self.threads + 2,
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            memory_kib,
            descriptors,
            mappings,
            threads,
        } = self;
        let memory = *memory_kib as f64 / 1024.0;
        write!(
            f,
            "{memory:.1} MiB, {descriptors} descriptors, {mappings} shared mappings, {threads} threads"
        )
    }
}

/// The CPU time that the main thread of a process has used.
pub(super) fn cpu_time(pid: u32) -> Duration {
    let text = fs::read_to_string(format!("/proc/{pid}/schedstat")).expect("the daemon runs");
    let nanos = text.split(' ').next().and_then(|word| word.parse().ok());
    Duration::from_nanos(nanos.expect("it begins with a number"))
}

/// The files of connections on a daemon's machine, including those of its earlier incarnations. A
/// client that has connected needs none.
pub(super) fn shared_memory_files(pid: u32) -> Vec<PathBuf> {
    let base = PathBuf::from(format!("/proc/{pid}/root/dev/shm/corosync-0"));
    assert!(base.is_dir(), "the daemon keeps its files elsewhere");
    entries(&base)
        .iter()
        .flat_map(|user| entries(user))
        .collect()
}

/// Empty if the directory has just been removed.
fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}
