//! What this node reports about itself when a client inspects the cluster (`corosyncctl doctor`).
//!
//! The report is plain text, with one line for each fact: its name, a space and its value. Readers ignore unknown names,
//! so different versions are compatible.
//!
//! | name         | value                                                                                            |
//! |--------------|--------------------------------------------------------------------------------------------------|
//! | `version`    | of this daemon                                                                                   |
//! | `clock`      | Unix time in milliseconds when the request was delivered                                         |
//! | `token`      | the token timeout in use, in milliseconds                                                        |
//! | `rtt`        | the longest round trip to another node, smoothed, in microseconds                                |
//! | `pause`      | the last unannounced pause of the daemon: its duration in milliseconds, and its age in seconds   |
//! | `no_socket`  | a link without a socket                                                                          |
//! | `mtu`        | a link, and the largest path MTU there in bytes                                                  |
//! | `link`       | node, link, `up` or `down`, loss in % from and to the node, path MTU, quality; degraded links only |
//! | `real_time`  | `yes`, `no`, or `off` if the configuration does not want it                                      |
//! | `locked`     | whether the memory is locked: `yes` or `no`                                                      |
//! | `cpu`        | CPU time of the daemon since its start, in milliseconds                                          |
//! | `config`     | hashes of the common settings in use: node list, totem, quorum                                   |
//! | `file`       | the same for the configuration file. Missing if the file is not valid                            |
//! | `next_file`  | the file that the next start reads, if not the one in use; the other file facts describe it      |
//! | `change`     | a change that a reload would make                                                                |
//! | `error`      | an error in the configuration file                                                               |
//! | `restart`    | a change that takes effect when the node restarts                                                |
//! | `key`        | fingerprint of the cluster key in use; `none` without a key                                      |
//! | `key_age`    | seconds since the key file was changed                                                           |
//! | `state_dir`  | the state directory                                                                              |
//! | `state_free` | its free space in bytes                                                                          |
//! | `state_write`| how long it took to put a small file there on stable storage, in microseconds                    |
//! | `state_error`| why that failed                                                                                  |
//! | `late`       | `state_dir`, `process` or `file`: it was not checked in time                                     |

use std::{
    fmt::Display,
    fs, io,
    path::Path,
    sync::mpsc::{Receiver, sync_channel},
    task::{Context, Poll},
    thread,
    time::{Duration, Instant},
};

use config::{Config, TypedValue};
use protocol::crypto::Fingerprint;
use services::executive::Checked;
use tokio::sync::mpsc;

use crate::{
    reload::{Found, Preview, Reload},
    state_dir::{StateDir, Store},
    worker::Worker,
};

/// The text of a report.
#[derive(Debug, Default)]
pub(crate) struct Facts(String);

impl Facts {
    /// Adds a fact. A long value is truncated, and line breaks become spaces.
    pub(crate) fn add(&mut self, name: &str, value: impl Display) {
        let value = value.to_string().replace('\n', " ");
        let value = value.get(..value.floor_char_boundary(VALUE_BYTES_MAX)).unwrap_or_default();
        self.0 += &format!("{name} {value}\n");
    }

    fn add_all(&mut self, name: &str, values: &[String]) {
        values.iter().take(LINES_MAX).for_each(|value| self.add(name, value));
    }
}

/// The maximum length of a value, in bytes.
const VALUE_BYTES_MAX: usize = 300;

/// The maximum number of lines of each kind, such as changes or errors.
const LINES_MAX: usize = 4;

/// Completes reports on normal-priority threads, one at a time.
#[derive(Debug)]
pub(crate) struct Inspector {
    state: StateDir,
    /// A report is not complete yet.
    is_busy: bool,
    done: mpsc::Sender<String>,
    reports: mpsc::Receiver<String>,
    checks: Worker,
    /// Reads `/proc`.
    process: Worker,
}

/// The checks that may be slow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum SlowCheck {
    StateDir,
    /// Any user can hold the lock of `/proc`.
    Process,
    File,
}

/// How long a report waits for the slow checks.
const SLOW_CHECK_MAX: Duration = Duration::from_millis(500);

impl Inspector {
    /// Reports will check this state directory.
    pub(crate) fn new(state: StateDir) -> Self {
        let (done, reports) = mpsc::channel(1);
        Self {
            state,
            is_busy: false,
            done,
            reports,
            checks: Worker::overtaking("inspect"),
            process: Worker::serial("process"),
        }
    }

    /// Completes a report that has the main loop's facts. Does nothing while another report is in progress.
    pub(crate) fn start(&mut self, facts: Facts, store: &Store, reload: &Reload) {
        if std::mem::replace(&mut self.is_busy, true) {
            return;
        }
        let (told, looks) = sync_channel(3);
        let (state, tell) = (self.state.clone(), told.clone());
        // This thread may hang forever without keeping descriptors that the next daemon needs.
        store.run(move || drop(tell.send((SlowCheck::StateDir, check_state(&state)))));
        let (knows_real_time, tell) = (facts.0.contains("real_time "), told.clone());
        self.process.run(move || {
            ipc::server::leave_descriptors(&[]);
            drop(tell.send((SlowCheck::Process, process(knows_real_time))));
        });
        let preview = reload.preview();
        self.checks.run(move || drop(told.send((SlowCheck::File, check_file(preview)))));
        let done = self.done.clone();
        let complete = move || drop(done.blocking_send(complete(facts, &looks).0));
        if thread::Builder::new().name("report".to_owned()).spawn(complete).is_err() {
            // There is room: the last report was taken before this one began.
            let _ = self.done.try_send(String::new());
        }
    }

    /// Ready when a report is complete.
    pub(crate) fn poll_report(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        match self.reports.poll_recv(cx) {
            Poll::Ready(Some(report)) => {
                self.is_busy = false;
                Poll::Ready(report)
            }
            // `self` holds a sender, so the channel is never closed.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

/// Adds the results that arrive within [`SLOW_CHECK_MAX`].
fn complete(mut facts: Facts, looks: &Receiver<(SlowCheck, Facts)>) -> Facts {
    let until = Instant::now() + SLOW_CHECK_MAX;
    let mut late =
        vec![(SlowCheck::StateDir, "state_dir"), (SlowCheck::Process, "process"), (SlowCheck::File, "file")];
    while !late.is_empty()
        && let Ok((look, found)) = looks.recv_timeout(until.saturating_duration_since(Instant::now()))
    {
        late.retain(|(other, _)| *other != look);
        facts.0 += &found.0;
    }
    late.into_iter().for_each(|(_, name)| facts.add("late", name));
    facts
}

/// The kernel's information about this process. The main loop runs in its first thread.
#[expect(clippy::disallowed_methods, reason = "runs on a thread of the slow checks")]
fn process(knows_real_time: bool) -> Facts {
    let mut facts = Facts::default();
    if let Ok(stat) = fs::read_to_string("/proc/self/stat")
        && let Some((policy, cpu)) = scheduling(&stat, rustix::param::clock_ticks_per_second())
    {
        // `off` if the loop has written that already.
        if !knows_real_time {
            facts.add("real_time", yes(policy == SCHED_FIFO || policy == SCHED_RR));
        }
        facts.add("cpu", cpu.as_millis());
    }
    if let Ok(status) = fs::read_to_string("/proc/self/status") {
        facts.add("locked", yes(locked(&status)));
    }
    facts
}

fn yes(is_so: bool) -> &'static str {
    if is_so { "yes" } else { "no" }
}

/// The scheduling policy of a process's first thread, and the CPU time of all its threads: see proc_pid_stat(5).
fn scheduling(stat: &str, ticks_per_second: u64) -> Option<(u32, Duration)> {
    // The process name is in parentheses, and can contain anything.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    // The first of these is field 3.
    let field = |number: usize| fields.get(number - 3);
    let ticks = field(14)?.parse::<u64>().ok()?.checked_add(field(15)?.parse().ok()?)?;
    let cpu = Duration::from_millis(ticks.checked_mul(1_000)?.checked_div(ticks_per_second)?);
    Some((field(41)?.parse().ok()?, cpu))
}

/// The numbers of the real-time policies: see sched(7).
const SCHED_FIFO: u32 = 1;
const SCHED_RR: u32 = 2;

/// Whether a process has locked memory.
fn locked(status: &str) -> bool {
    let line = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    line.is_some_and(|line| line.split_whitespace().next() != Some("0"))
}

/// Writes to the state directory, and measures it. Blocks until the disk responds.
fn check_state(state: &StateDir) -> Facts {
    let mut facts = Facts::default();
    facts.add("state_dir", state.path().display());
    let began = Instant::now();
    match state.probe() {
        Ok(()) => facts.add("state_write", began.elapsed().as_micros()),
        Err(error) => facts.add("state_error", error),
    }
    if let Ok(free) = free_bytes(state.path()) {
        facts.add("state_free", free);
    }
    facts
}

#[expect(clippy::disallowed_methods, reason = "runs on a thread of the slow checks")]
fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Compares the configuration file with the active configuration. Blocks on the disk and on name resolution.
#[expect(clippy::disallowed_methods, reason = "runs on a thread of the slow checks")]
fn check_file(preview: Preview) -> Facts {
    let (running, found) = preview();
    let mut facts = Facts::default();
    facts.add("config", digest(&running));
    let key = running.executive.links.cluster_key();
    if key == Fingerprint(0) {
        facts.add("key", "none");
    } else {
        facts.add("key", key);
        let changed = running.key_file.metadata().and_then(|file| file.modified());
        if let Some(age) = changed.ok().and_then(|changed| changed.elapsed().ok()) {
            facts.add("key_age", age.as_secs());
        }
    }
    let restart = running.cmap_entries().find(|(name, _)| *name == "config.restart_needed");
    if let Some((_, TypedValue::String(keys))) = restart {
        facts.add("restart", keys);
    }
    if let Some(next) = config::next_file(&running.file, running.choice) {
        facts.add("next_file", next.display());
    }
    add_file(&mut facts, &found);
    facts
}

fn add_file(facts: &mut Facts, found: &Found) {
    match found {
        Ok(candidate) => {
            facts.add("file", digest(&candidate.config));
            facts.add_all("change", &candidate.delta.lines());
            facts.add_all("restart", &candidate.delta.at_restart());
        }
        Err(Checked::Bad(lines)) => facts.add_all("error", lines),
        // The other results apply to a file that a reload introduces.
        Err(Checked::Good(_) | Checked::Unlisted) => {}
    }
}

fn digest(config: &Config) -> String {
    let sections = config.executive.common_digest();
    sections.map(|hash| format!("{hash:016x}")).join(" ")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::SyncSender;

    use super::*;

    #[test]
    fn a_fact_is_one_line_of_limited_length() {
        let mut facts = Facts::default();
        facts.add("error", "a\nb");
        facts.add("error", "é".repeat(1_000));
        let lines: Vec<&str> = facts.0.lines().collect();
        assert_eq!(lines[0], "error a b");
        assert_eq!((lines.len(), lines[1].len()), (2, "error ".len() + VALUE_BYTES_MAX));
    }

    #[test]
    fn the_kernel_says_how_the_daemon_is_scheduled() {
        let fields = |policy| {
            let zeros = |count| "0 ".repeat(count);
            format!("7 (a) b) S {}150 50 {}{policy} {}", zeros(10), zeros(25), zeros(11))
        };
        assert_eq!(scheduling(&fields(2), 100), Some((2, Duration::from_secs(2))));
        assert_eq!(scheduling("7 (a) S 0", 100), None);
        let own = fs::read_to_string("/proc/self/stat").expect("proc is mounted");
        assert!(scheduling(&own, rustix::param::clock_ticks_per_second()).is_some(), "{own}");
        assert!(locked("VmPin: 0 kB\nVmLck:\t     12 kB\n"));
        assert!(!locked("VmLck:\t      0 kB\n"));
    }

    #[test]
    fn a_report_does_not_wait_for_a_disk_that_hangs() {
        let (told, looks): (SyncSender<(SlowCheck, Facts)>, _) = sync_channel(1);
        let mut file = Facts::default();
        file.add("file", "1 2 3");
        told.send((SlowCheck::File, file)).expect("there is room");
        let report = complete(Facts::default(), &looks).0;
        assert_eq!(report, "file 1 2 3\nlate state_dir\nlate process\n");
    }
}
