//! Finds out why the local daemon does not answer.

use std::{path::Path, sync::mpsc, thread, time::Duration};

use config::Severity;
use corosync_client::{Error, admin::ClientError};
use diagnosis::NoDaemon;

use super::original_file;
use crate::{
    local_daemon::{Daemon, WITHOUT_ADMIN_SOCKET},
    program,
};

/// The service's configuration directory.
const DIRECTORY: &str = "/etc/corosync";

/// Timeout for checking the file. Name servers may not answer.
const CHECK_MAX: Duration = Duration::from_secs(1);

/// Maximum number of configuration errors to list.
const ERRORS_MAX: usize = 4;

const OUT_OF_REACH: &str = "corosync.service is running, but this command cannot reach it: the \
    command has a network namespace of its own, as with PrivateNetwork=yes, or needs --instance";

/// `error`: why the request has failed.
pub(super) fn reasons(daemon: &Daemon, error: &ClientError, is_original: bool) -> NoDaemon {
    let mut reasons = match error {
        ClientError::NotRunning { .. } => listener(daemon),
        error => NoDaemon {
            error: Some(error.to_string()),
            ..NoDaemon::default()
        },
    };
    reasons.is_unconfigured = daemon.is_the_systems()
        && reasons.error.is_none()
        && config::replace::is_vacant(Path::new(DIRECTORY));
    // Other users cannot read the key, and would report that as a fault.
    if daemon.is_the_systems() && rustix::process::geteuid().is_root() {
        let (file_errors, may_wait) = if is_original {
            (original_file::check().unwrap_or_default().errors, false)
        } else {
            check(Path::new(DIRECTORY))
        };
        reasons.file_errors = file_errors;
        reasons.may_wait = may_wait;
        reasons.is_disabled = is_disabled();
    }
    reasons
}

/// Pacemaker's unit starts the daemon, too.
fn is_disabled() -> bool {
    unit_has("corosync", "UnitFileState", "disabled")
        && !unit_has("pacemaker", "UnitFileState", "enabled")
}

fn unit_has(unit: &str, property: &str, value: &str) -> bool {
    let answer = program::run(&["systemctl", "show", "--value", "-p", property, unit]);
    answer.is_ok_and(|answer| answer.trim() == value)
}

/// Nothing listens on the admin socket. This finds out whether something else serves corosync's
/// clients.
pub(super) fn listener(daemon: &Daemon) -> NoDaemon {
    let error = match daemon.cmap() {
        // The unit is active only while the daemon listens.
        Err(Error::NotRunning(_)) => (daemon.is_the_systems()
            && unit_has("corosync", "ActiveState", "active"))
        .then(|| OUT_OF_REACH.to_owned()),
        Ok(_) => Some(WITHOUT_ADMIN_SOCKET.to_owned()),
        Err(error) => Some(error.to_string()),
    };
    NoDaemon {
        error,
        ..NoDaemon::default()
    }
}

/// The first errors that `corosync -t` prints, and whether a daemon would wait for a name or an
/// address.
fn check(directory: &Path) -> (Vec<String>, bool) {
    let (sender, receiver) = mpsc::channel();
    let directory = directory.to_owned();
    thread::spawn(move || sender.send(config::load(&config::find(&directory)).err()));
    match receiver.recv_timeout(CHECK_MAX) {
        Ok(None) => (Vec::new(), false),
        Ok(Some(problems)) => {
            let errors = problems
                .iter()
                .filter(|problem| problem.severity == Severity::Error);
            (
                errors.take(ERRORS_MAX).map(ToString::to_string).collect(),
                problems.may_pass(),
            )
        }
        // A name server or a disk does not answer. The daemon needs the same answer.
        Err(_) => (Vec::new(), true),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_the_daemon_waits_for_is_no_fault_of_the_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let may_wait = |more: &str| {
            let text = format!(
                "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = \
                 true\n{more}\n[[nodelist.node]]\nnodeid = 1\nname = \"another \
                 machine\"\nring0_addr = \"192.0.2.1\"\n"
            );
            fs::write(directory.path().join("corosync.toml"), text).expect("the directory is ours");
            // A busy machine can miss the time limit.
            let mut results = std::iter::repeat_with(|| check(directory.path())).take(30);
            results
                .find(|(errors, _)| !errors.is_empty())
                .map(|(errors, may_wait)| (errors.len(), may_wait))
        };
        assert_eq!(
            [may_wait(""), may_wait("version = 1")],
            [Some((1, true)), Some((2, false))]
        );
    }
}
