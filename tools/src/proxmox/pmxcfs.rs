//! Proxmox' cluster file system: its files, and its process group.
//!
//! A child process makes each access. A thread would not do: while it waits for a hung FUSE daemon,
//! the whole tool may be unable to exit.
//!
//! When members meet, the database with the most writes replaces the others. So if alpha writes
//! alone and leaves, and then beta joins and writes alone, the writes of one of them are lost. That
//! can happen in a pair, and under the original corosync in any cluster. A command that stops
//! daemons has to rule it out.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    mount::{MountFlags, mount_remount},
};

use crate::{Failure, join, local_daemon::Daemon, program::Program};

/// Why an access to `/etc/pve` has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    /// A write may still take place later.
    #[error("/etc/pve has not answered in {0:?}: see `corosyncctl doctor`")]
    Hung(Duration),
    #[error("{0}")]
    Failed(String),
}

impl From<AccessError> for Failure {
    fn from(error: AccessError) -> Self {
        Self::new(error)
    }
}

/// The process group in which the files are replicated.
const GROUP: &str = "pve_dcdb_v1";

/// pmxcfs tries to connect to the daemon about every 6 s. This allows for two attempts.
pub(crate) const RECONNECT_MAX: Duration = Duration::from_secs(15);

/// Reads are served from the memory of the local pmxcfs.
const READ_MAX: Duration = Duration::from_secs(3);
/// A write waits for the ring, and for a synchronisation that is under way.
const WRITE_MAX: Duration = Duration::from_secs(30);
/// How long to try to block writes. Other nodes have already done so, and their watchdogs may run.
const BLOCK_MAX: Duration = Duration::from_secs(5);

/// The content of a file. `None` if it does not exist, which is also so while pmxcfs is stopped.
pub(super) fn read(path: &str) -> Result<Option<String>, AccessError> {
    match access(&["cat", path], "", READ_MAX) {
        // The programs run without a locale, so this text is not translated.
        Err(AccessError::Failed(error)) if error.ends_with("No such file or directory") => Ok(None),
        result => result.map(Some),
    }
}

/// Creates or overwrites a file.
pub(super) fn write(path: &str, text: &str) -> Result<(), AccessError> {
    access(&["tee", path], text, WRITE_MAX).map(drop)
}

/// Runs a program that changes `/etc/pve`, such as `mkdir`.
pub(super) fn change(words: &[&str]) -> Result<(), AccessError> {
    access(words, "", WRITE_MAX).map(drop)
}

/// The nodes whose pmxcfs is in the group.
pub(crate) fn members(daemon: &Daemon) -> Result<BTreeSet<u32>, Failure> {
    Ok(daemon.groups()?.remove(GROUP).unwrap_or_default())
}

/// Fails unless the pmxcfs of each of these nodes is in the group.
pub(crate) fn check_joined(
    daemon: &Daemon,
    nodes: impl IntoIterator<Item = u32>,
) -> Result<(), Failure> {
    let members = members(daemon)?;
    let absent = nodes.into_iter().filter(|node| !members.contains(node));
    let absent: Vec<String> = absent.map(|node| format!("node {node}")).collect();
    if absent.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format_args!(
        "pmxcfs is not connected on {}: see `systemctl status pve-cluster` there",
        join(absent, ", ")
    )))
}

/// Fails if a daemon reports its pmxcfs as hung. As soon as a member left the group, all others
/// would wait for that one, for 15 s or until they have quorum without it.
pub(crate) fn check_none_hung(daemon: &Daemon) -> Result<(), Failure> {
    let all = daemon.admin().members(None)?;
    for state in all.states() {
        if state
            .host
            .hung_clients
            .iter()
            .any(diagnosis::proxmox::is_pmxcfs)
        {
            return Err(Failure::new(format_args!(
                "pmxcfs hangs on {}: see `corosyncctl doctor`",
                all.local.label(state.node)
            )));
        }
    }
    Ok(())
}

/// Fails unless the pmxcfs of this node, `local`, has synchronised with its group. Only a write
/// shows that, because it waits until all members have sent their state.
pub(crate) fn check_synchronised(local: u32) -> Result<(), Failure> {
    let probe = format!("/etc/pve/priv/corosync-probe-{local}");
    // It may be left from an earlier attempt. Its removal is a write in any case.
    if let Err(hung @ AccessError::Hung(_)) = change(&["mkdir", &probe]) {
        return Err(hung.into());
    }
    Ok(change(&["rmdir", &probe])?)
}

/// Makes `/etc/pve` read-only on this node, until [`allow_writes`] or a restart of pmxcfs. When this
/// returns, no write is under way.
pub(crate) fn block_writes() -> Result<(), Failure> {
    // The kernel refuses during each write, so a busy writer leaves only short chances.
    let until = Instant::now() + BLOCK_MAX;
    loop {
        match remount(MountFlags::RDONLY) {
            Ok(()) => return Ok(()),
            Err(Errno::BUSY) if Instant::now() < until => thread::sleep(Duration::from_millis(1)),
            Err(Errno::BUSY) => {
                return Err(Failure::new(
                    "a program, such as an editor, keeps a file in /etc/pve open for writing: \
                     `fuser -vm /etc/pve` shows it",
                ));
            }
            Err(error) => {
                return Err(Failure::new(format_args!(
                    "cannot make /etc/pve read-only: {error}"
                )));
            }
        }
    }
}

/// Undoes [`block_writes`].
pub(crate) fn allow_writes() -> Result<(), Failure> {
    match remount(MountFlags::empty()) {
        // It is not mounted, and the next pmxcfs will mount it writable.
        Ok(()) | Err(Errno::INVAL) => Ok(()),
        Err(error) => Err(Failure::new(format_args!(
            "cannot make /etc/pve writable again: {error}; see `findmnt /etc/pve`"
        ))),
    }
}

/// The kernel does not ask pmxcfs for this, so it cannot hang.
fn remount(flags: MountFlags) -> Result<(), Errno> {
    mount_remount(
        "/etc/pve",
        flags | MountFlags::NOSUID | MountFlags::NODEV,
        "",
    )
}

fn access(words: &[&str], input: &str, limit: Duration) -> Result<String, AccessError> {
    match Program::new(words).input(input).within(limit).try_run() {
        Ok(Some(output)) => Ok(output),
        Ok(None) => Err(AccessError::Hung(limit)),
        Err(failure) => Err(AccessError::Failed(failure.message)),
    }
}
