//! Finds out why the local daemon does not respond.

use std::{
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use config::{Diagnostic, Diagnostics, Severity};
use corosync_client::Error;

use super::finding::{Finding, Level::Critical};
use crate::local_daemon::Daemon;

/// The service's configuration directory.
const DIRECTORY: &str = "/etc/corosync";

/// Timeout for checking the file. Name servers may not answer.
const CHECK_MAX: Duration = Duration::from_secs(1);

/// Maximum number of configuration errors to list.
const FAULTS_MAX: usize = 4;

/// `error`: why this node's daemon cannot be queried.
pub(super) fn findings(daemon: &Daemon, error: &Error) -> Vec<Finding> {
    // Other users cannot read the key, and would report that as a fault.
    let can_check = daemon.is_the_systems() && rustix::process::geteuid().is_root();
    let checked = if can_check { check() } else { Ok(None) };
    let (mut findings, may_wait) = match &checked {
        Ok(None) => (Vec::new(), false),
        Ok(Some(problems)) => (faults(problems), problems.may_pass()),
        // A name server does not answer. The daemon needs the same answer.
        Err(_) => (Vec::new(), true),
    };
    let (text, remedy) = match error {
        // The daemon accepts clients only after it has identified itself in the node list.
        Error::NotRunning(_) if may_wait => (
            "the daemon is not running, or is waiting for DNS or for a local address".to_owned(),
            "systemctl status corosync shows which; if it is not running: systemctl start corosync",
        ),
        Error::NotRunning(_) => (
            "the daemon is not running on this node".to_owned(),
            "systemctl start corosync; journalctl -u corosync -n 30 shows why it exited",
        ),
        error => (error.to_string(), "journalctl -u corosync -n 30; if it hangs: systemctl restart corosync"),
    };
    findings.push(Finding::new(Critical, "no_daemon", text, remedy));
    findings
}

/// The problems with this node's configuration, as `corosync -t` prints them. `None` if it is valid. Fails if the check takes too
/// long.
fn check() -> Result<Option<Diagnostics>, RecvTimeoutError> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(config::load(&config::find(Path::new(DIRECTORY))).err()));
    receiver.recv_timeout(CHECK_MAX)
}

/// A finding for each of the first few errors.
fn faults(problems: &Diagnostics) -> Vec<Finding> {
    let errors = problems.iter().filter(|problem| problem.severity == Severity::Error).take(FAULTS_MAX);
    let finding = |error: &Diagnostic| {
        if problems.may_pass() {
            let text = format!("a name or address is not available yet: {error}");
            let remedy =
                "provide the name or the address, or correct the file: the daemon retries every second";
            return Finding::new(Critical, "waits", text, remedy);
        }
        let text = format!("invalid configuration on this node: {error}");
        let remedy = "corosync -t shows the line: fix it, then: systemctl start corosync";
        Finding::new(Critical, "bad_file", text, remedy)
    };
    errors.map(finding).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_the_daemon_waits_for_is_no_fault_of_the_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("corosync.toml");
        let codes = |more: &str| {
            let text = format!(
                "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true\n{more}\n\
                 [[nodelist.node]]\nnodeid = 1\nname = \"another machine\"\nring0_addr = \"192.0.2.1\"\n"
            );
            fs::write(&path, text).expect("the directory is ours");
            let problems = config::load(&path).expect_err("this machine is not in the list");
            faults(&problems).into_iter().map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert_eq!(codes(""), ["waits"]);
        assert_eq!(codes("version = 1"), ["bad_file", "bad_file"]);
    }
}
