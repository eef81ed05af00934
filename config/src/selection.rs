//! Which implementation `corosync.service` starts, where the distribution's corosync is installed,
//! too.

use std::{io, process::Command};

/// The package's program that owns the selection.
const SELECT: &str = "/usr/sbin/corosync-select";

/// Whether `corosync.service` starts this daemon. Without the package, there is no other.
///
/// # Errors
/// If `corosync-select` cannot be run.
pub(crate) fn is_this_daemon_selected() -> io::Result<bool> {
    match Command::new(SELECT).output() {
        Ok(output) => Ok(output.stdout.trim_ascii() == b"corosync-rs"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(io::Error::other(format!("cannot run {SELECT}: {error}"))),
    }
}

/// Makes the next start of `corosync.service` start this daemon. It does nothing on a machine
/// without the package.
///
/// # Errors
/// If `corosync-select` fails. It has then printed the reason.
pub fn select_this_daemon() -> io::Result<()> {
    match Command::new(SELECT)
        .args(["--force", "corosync-rs"])
        .status()
    {
        Ok(status) if status.success() => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(status) => Err(io::Error::other(format!(
            "`{SELECT} --force corosync-rs` failed: {status}"
        ))),
        Err(error) => Err(io::Error::other(format!("cannot run {SELECT}: {error}"))),
    }
}
