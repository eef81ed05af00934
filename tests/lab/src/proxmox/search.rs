//! The search for lost writes: rounds of [faults](crate::faults), judged by what the writers on
//! `/etc/pve` were told.
//!
//! After each round, all nodes must write again within [`RECOVERY_MAX`], have the same files, and
//! lack no acknowledged write. No lock may have been granted twice.

mod excuse;
mod groups;
pub mod series;
mod verdict;

use std::{
    collections::BTreeSet,
    fs,
    panic::{self, AssertUnwindSafe},
    time::{Duration, Instant},
};

pub use self::{
    excuse::Excuse,
    verdict::{RoundReport, RoundVerdict},
};
use self::{excuse::RoundHistory, groups::GroupLog};
use super::{LIST_WRITES, Setup, Testbed, writes::WriteLog};
use crate::{
    Flavour, HANG, NodeNumber,
    faults::{Round, daemon_timeouts},
    now_ns,
};

/// How long after the end of the last fault each node must have written.
pub const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// The nodes and other voters of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ClusterShape {
    /// Three nodes.
    Three,
    /// Five nodes.
    Five,
    /// Two nodes and corosync-qnetd.
    Qdevice,
    /// Two nodes and an arbiter.
    Arbiter,
    /// Four nodes and corosync-qnetd.
    Four,
    /// Four nodes and an arbiter.
    ArbiterFour,
    /// Two nodes and corosync-qnetd with the algorithm `lms`.
    Lms,
}

/// A cluster that goes through one round after the other.
#[derive(Debug)]
pub struct WriteSearch {
    bed: Testbed,
    shape: ClusterShape,
    timeouts: Vec<Duration>,
}

/// The files on which all nodes agree, while the writers go on.
struct AgreedFiles {
    /// The writes that began before this time have ended, and have reached all nodes.
    horizon_ns: u64,
    /// The paths that all nodes have.
    present: BTreeSet<String>,
    /// Those of them that no writer will try to create any more.
    finished: Vec<String>,
}

impl ClusterShape {
    /// All shapes. No name begins with an earlier one.
    pub const ALL: [Self; 7] = [
        Self::Three,
        Self::Four,
        Self::Five,
        Self::Qdevice,
        Self::ArbiterFour,
        Self::Arbiter,
        Self::Lms,
    ];

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Three => "three",
            Self::Four => "four",
            Self::Five => "five",
            Self::Qdevice => "qdevice",
            Self::Arbiter => "arbiter",
            Self::ArbiterFour => "arbiter-four",
            Self::Lms => "lms",
        }
    }

    fn nodes(self) -> NodeNumber {
        match self {
            Self::Three => 3,
            Self::Four | Self::ArbiterFour => 4,
            Self::Five => 5,
            Self::Qdevice | Self::Arbiter | Self::Lms => 2,
        }
    }

    fn has_qdevice(self) -> bool {
        matches!(self, Self::Qdevice | Self::Four | Self::Lms)
    }

    fn has_device(self) -> bool {
        self.nodes().is_multiple_of(2)
    }
}

impl WriteSearch {
    /// Boots a cluster without HA, and waits until it has all its votes.
    #[must_use]
    pub fn start(flavour: Flavour, shape: ClusterShape) -> Self {
        let mut bed = Testbed::start(Setup {
            flavour,
            spares: NodeNumber::from(shape.has_device()),
            has_state_disks: true,
            takes_locks: true,
            write_interval: WRITE_INTERVAL,
            ..Setup::new(shape.nodes())
        });
        bed.machines.network().split_batches();
        match shape {
            ClusterShape::Qdevice | ClusterShape::Four => bed.add_qdevice(),
            ClusterShape::Lms => {
                bed.add_qdevice();
                bed.use_lms();
            }
            ClusterShape::Arbiter | ClusterShape::ArbiterFour => bed.add_arbiter(),
            ClusterShape::Three | ClusterShape::Five => {}
        }
        // The search judges both itself, so that it can go on after a failure.
        bed.tolerate_outages();
        bed.tolerate_losses();
        bed.patience = HANG;
        let timeouts = timeouts(&bed, shape);
        Self {
            bed,
            shape,
            timeouts,
        }
    }

    /// The round that a seed gives in this cluster.
    #[must_use]
    pub fn draw(&self, seed: u64) -> Round {
        // Otherwise all shapes would get the same kinds of faults.
        let seed = seed ^ ((self.shape as u64) << 56);
        let mut round = Round::draw(seed, self.shape.nodes(), &self.timeouts);
        round.draw_state_dir(!seed, self.shape.nodes());
        round
    }

    /// Causes the faults, and judges what the writers have seen.
    ///
    /// # Errors
    /// Why the cluster has not recovered. It cannot be used for another round.
    pub fn run(&mut self, round: &Round) -> Result<RoundReport, String> {
        // The test bed panics if a command fails or hangs.
        let result = panic::catch_unwind(AssertUnwindSafe(|| self.judge(round)));
        result.unwrap_or_else(|panic| Err(panic.downcast_ref().cloned().unwrap_or_default()))
    }

    /// Saves the journals. See [`keep_logs`](crate::containers::Containers::keep_logs).
    pub fn keep_logs(&self, suffix: &str) {
        self.bed.machines.keep_logs(suffix);
    }

    fn judge(&mut self, round: &Round) -> Result<RoundReport, String> {
        self.bed.take_longest_gap();
        let start_ns = now_ns();
        let faults = self.bed.inject(round);
        let repair = Instant::now();
        self.await_progress()?;
        let recovery = repair.elapsed();
        if self.shape.has_device() {
            // Without it, the next round would begin with a fault that nobody has drawn.
            self.bed.await_device_vote();
        }
        let files = self.await_agreement()?;
        let healthy_gap = self.bed.take_longest_gap();

        let mut writes = Vec::new();
        let mut vanished = Vec::new();
        for log in self.bed.members.values_mut() {
            writes.extend(log.take_acknowledged(files.horizon_ns));
            vanished.append(&mut log.vanished);
            log.mark_healthy();
        }
        writes.sort_by_key(|write| write.end_ns);
        let history = RoundHistory {
            nodes: self.shape.nodes(),
            groups: self.read_groups(writes.first().map_or(start_ns, |it| it.start_ns)),
            start_ns,
            faults,
            writes,
        };
        self.remove(&files.finished);
        Ok(RoundReport {
            verdict: RoundVerdict::of(&history, &files.present, vanished),
            writes: history.writes.len(),
            writing_halves: history.writing_halves(),
            downtime: history.downtime(),
            healthy_gap,
            recovery,
        })
    }

    fn read_groups(&self, since_ns: u64) -> GroupLog {
        let mut groups = GroupLog::default();
        for node in self.bed.nodes() {
            let journal = self.bed.machines.read_logs(node, GroupLog::SCRIPT);
            groups.read(node, &journal, since_ns);
        }
        groups
    }

    /// Waits until each node has begun and completed a write, and has got a lock.
    fn await_progress(&mut self) -> Result<(), String> {
        let now = now_ns();
        let has_progressed = |log: &WriteLog| {
            let lock = log.latest_lock.as_ref();
            log.has_written_since(now) && lock.is_some_and(|lock| lock.start_ns > now)
        };
        let mut stuck = self.bed.nodes();
        self.bed.poll_until(RECOVERY_MAX, |bed| {
            stuck.retain(|node| !has_progressed(&bed.members[node]));
            stuck.is_empty()
        });
        if stuck.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "nodes {stuck:?} do not write within {RECOVERY_MAX:?}"
            ))
        }
    }

    /// A membership change may still be under way, so one difference proves nothing.
    fn await_agreement(&mut self) -> Result<AgreedFiles, String> {
        let start = Instant::now();
        while start.elapsed() < RECOVERY_MAX {
            if let Some(files) = self.compare_files()? {
                return Ok(files);
            }
        }
        Err("the nodes write, but keep different files".to_owned())
    }

    fn compare_files(&mut self) -> Result<Option<AgreedFiles>, String> {
        let horizon_ns = now_ns();
        let logs = self.bed.members.values();
        let locks = logs.map(|log| number_in(&log.latest_lock.as_ref()?.path));
        let lock_horizon = locks.min().flatten().expect("each node has got a lock");
        let is_finished = |path: &&String| {
            let horizon = if path.starts_with("writes/") {
                horizon_ns
            } else {
                lock_horizon
            };
            number_in(path).is_some_and(|number| number < horizon)
        };
        // After the first wait, the earlier writes have ended. After the second, all have seen them.
        self.await_progress()?;
        self.await_progress()?;

        let mut listings: Vec<BTreeSet<String>> = Vec::new();
        for node in self.bed.nodes() {
            let listing = self.bed.await_condition(node, LIST_WRITES);
            listings.push(listing.lines().map(str::to_owned).collect());
        }
        let mut present = listings[0].clone();
        present.retain(|path| listings.iter().all(|listing| listing.contains(path)));
        let mut anywhere = listings.iter().flatten().filter(is_finished);
        if !anywhere.all(|path| present.contains(path)) {
            return Ok(None);
        }
        Ok(Some(AgreedFiles {
            horizon_ns,
            finished: present.iter().filter(is_finished).cloned().collect(),
            present,
        }))
    }

    /// Keeps the database small, because each sync sends an index of all files.
    fn remove(&mut self, paths: &[String]) {
        // One process for each directory: the kernel would serialise more of them.
        let directories = paths.chunk_by(|one, other| parent_of(one) == parent_of(other));
        let mut script = "cd /etc/pve; ".to_owned();
        for (index, paths) in directories.enumerate() {
            let name = format!("finished-{index}");
            fs::write(self.bed.file_of(1, &name), paths.join("\n")).expect("write a file");
            script += &format!("timeout 8 xargs -a /var/lib/lab/{name} rmdir & ");
        }
        // What remains after an error, or on a busy host, is removed after the next round.
        self.bed.run(1, &(script + "wait"));
    }
}

impl Drop for WriteSearch {
    fn drop(&mut self) {
        // The reports have the gaps, so the test bed need not print them.
        for log in self.bed.members.values_mut() {
            log.take_longest_gap();
        }
    }
}

/// The times after which the daemon, its quorum device or pmxcfs reacts to a fault.
fn timeouts(bed: &Testbed, shape: ClusterShape) -> Vec<Duration> {
    let of_daemon @ [token, ..] = daemon_timeouts(&bed.machines);
    let mut timeouts = of_daemon.to_vec();
    timeouts.extend([PMXCFS_RECONNECT, PMXCFS_DISCONNECT]);
    if shape.has_qdevice() {
        timeouts.push(QDEVICE_TIMEOUT + token);
    }
    timeouts
}

/// The time of a write, or the place of a lock in its series.
fn number_in(path: &str) -> Option<u64> {
    path.rsplit(['/', '-']).next()?.parse().ok()
}

fn parent_of(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}

const WRITE_INTERVAL: Duration = Duration::from_millis(60);
const PMXCFS_RECONNECT: Duration = Duration::from_secs(6);
/// After this time, the daemon disconnects a hung pmxcfs.
const PMXCFS_DISCONNECT: Duration = Duration::from_secs(15);
const QDEVICE_TIMEOUT: Duration = Duration::from_secs(10);
