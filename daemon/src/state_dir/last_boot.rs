//! Proof that no daemon has run as this node since the machine booted.
//!
//! A node that starts waits for the quorum leases that its last incarnation may have renewed. If
//! that incarnation ended before the boot, the time since the boot counts toward the wait. Counting
//! too much could cause split brain, so all of these must hold:
//!
//! - The state directory names this machine. Otherwise the node may have been moved here a moment
//!   ago, from a machine on which it was running.
//! - It names another boot. Both are in the ring sequence file, which every daemon replaces when it
//!   starts. So a daemon that knows nothing of this rule leaves no outdated boot behind.
//! - No daemon has made use of these two facts before. One that could not write to the state
//!   directory has left the old boot there, so each also leaves a marker in memory.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "`current` runs before the loop, and the marker is not on a disk"
)]

use std::{fs, io, path::Path, time::Duration};

use procfs_core::{FromRead as _, process::Stat};
use protocol::Instant;

use super::ring_seq_file::crc32;

/// An empty file that is gone after the next boot.
pub(crate) const MARKER: &str = "/dev/shm/corosync-started";

/// One boot of one machine or container.
#[derive(Clone, Debug)]
pub(crate) struct MachineBoot {
    /// A hash of the machine id and the host name. Images often have no id, or the same one in each
    /// copy.
    machine: String,
    /// Empty if it is unknown.
    id: String,
    /// When process 1 started. In a container, the clock has run since the boot of the host.
    at: Option<Instant>,
}

impl MachineBoot {
    pub(crate) fn current() -> Self {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default() + &host;
        Self {
            machine: format!("{:08x}", crc32(machine.as_bytes())),
            id: boot_id(),
            at: Stat::from_file("/proc/1/stat")
                .ok()
                .and_then(|first| start_time(first.starttime)),
        }
    }

    /// One word for the state directory.
    pub(super) fn record(&self) -> String {
        format!("{}.{}", self.machine, self.id)
    }

    /// Since when this node has certainly been down, given the record of the last incarnation.
    /// Call this once, before the node sends anything.
    pub(crate) fn down_since(&self, last: &io::Result<String>, marker: &Path) -> Option<Instant> {
        let is_reboot = match last {
            Ok(record) if record.is_empty() || *record == self.record() => return None,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Ok(record) => self.follows(record),
            // The next incarnation may be able to read the record, so it needs the marker.
            Err(_) => false,
        };
        let is_first_daemon = fs::File::create_new(marker).is_ok();
        if is_reboot && is_first_daemon {
            self.at
        } else {
            None
        }
    }

    /// Whether a record names another boot of this machine.
    fn follows(&self, record: &str) -> bool {
        let Some((machine, id)) = record.split_once('.') else {
            return false;
        };
        // The lengths differ if one of the ids is unknown.
        machine == self.machine && id.len() == self.id.len() && id != self.id
    }
}

/// The kernel's id of this boot, in hexadecimal digits; empty if it is unknown. The systemd unit
/// hides `/proc/sys`, and passes the id in the environment.
pub(crate) fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .or_else(|_| std::env::var("COROSYNC_BOOT_ID"))
        .unwrap_or_default();
    id.trim().replace('-', "")
}

/// The start of a process on the clock of the node, from its `starttime` in `proc_pid_stat(5)`.
fn start_time(ticks: u64) -> Option<Instant> {
    let per_second = u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    // The kernel has rounded down.
    let since_boot = Duration::from_secs(ticks.checked_add(1)?).checked_div(per_second)?;
    // The number wraps around for a process that is older than the reader's time namespace.
    if i64::try_from(since_boot.as_nanos()).is_err() {
        return Some(Instant::ZERO);
    }
    Some(Instant::ZERO + since_boot)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOOTED: Option<Instant> = Some(Instant::ZERO);

    fn boot(machine: &str, id: &str) -> MachineBoot {
        MachineBoot {
            machine: machine.to_owned(),
            id: id.to_owned(),
            at: BOOTED,
        }
    }

    /// What daemons find that start one after the other in boot `b2` of machine `alpha`.
    fn starts<const N: usize>(records: [io::Result<MachineBoot>; N]) -> [Option<Instant>; N] {
        let memory = tempfile::tempdir().expect("make a directory");
        let marker = memory.path().join("marker");
        records.map(|last| {
            let record = last.map(|last| last.record());
            boot("alpha", "b2").down_since(&record, &marker)
        })
    }

    #[test]
    fn only_another_boot_of_the_same_machine_counts() {
        assert_eq!(starts([Ok(boot("alpha", "b1"))]), [BOOTED]);
        assert_eq!(starts([Ok(boot("alpha", "b2"))]), [None]);
        assert_eq!(starts([Ok(boot("beta", "b1"))]), [None]);
        assert_eq!(starts([Ok(boot("alpha", ""))]), [None]);
        assert_eq!(starts([Err(io::ErrorKind::NotFound.into())]), [None]);
    }

    #[test]
    fn a_daemon_that_could_not_use_its_disk_is_not_overlooked() {
        let old = || Ok(boot("alpha", "b1"));
        assert_eq!(starts([old(), old()]), [BOOTED, None]);
        let timed_out = Err(io::ErrorKind::TimedOut.into());
        assert_eq!(starts([timed_out, old()]), [None, None]);
    }

    #[test]
    fn a_container_counts_from_the_start_of_its_first_process() {
        let ticks = 90 * rustix::param::clock_ticks_per_second() - 1;
        let expected = Instant::ZERO + Duration::from_secs(90);
        assert_eq!(start_time(ticks), Some(expected));
        assert!(MachineBoot::current().at.is_some());
    }
}
