//! `corosync` without `-f`, as init scripts call it.

use std::{
    fs,
    net::UdpSocket,
    os::fd::OwnedFd,
    path::Path,
    process::{Command, Output},
};

use corosync_client::cpg::Client;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};

use crate::node::{Cluster, PATIENCE};

/// A daemon in the background. Dropping this value kills it.
struct Daemon(OwnedFd);

impl Daemon {
    /// The daemon whose process id stands in this file.
    fn of(pid_file: &Path) -> Self {
        let text = fs::read_to_string(pid_file).expect("written before the command has ended");
        let pid = Pid::from_raw(text.trim().parse().expect("a number")).expect("not 0");
        Self(pidfd_open(pid, PidfdFlags::empty()).expect("it runs"))
    }

    fn signal(&self, signal: Signal) {
        pidfd_send_signal(&self.0, signal).expect("it runs");
    }

    fn wait(&self) {
        let limit = Timespec::try_from(PATIENCE).expect("a limit of seconds");
        let ended = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&limit)).expect("polled");
        assert_eq!(ended, 1, "it does not end");
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = pidfd_send_signal(&self.0, Signal::KILL);
    }
}

/// Runs `corosync` in a prepared directory until the command ends, and its output is closed.
fn corosync(directory: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corosync"));
    command
        .args(["-c", "corosync.toml", "-l", "corosync.pid"])
        .current_dir(directory);
    command
        .env_remove("NOTIFY_SOCKET")
        .env_remove("JOURNAL_STREAM")
        .output()
        .expect("it runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn the_command_ends_when_the_daemon_serves_programs_and_sigquit_ends_the_daemon() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let output = corosync(&directory);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let pid_file = directory.join("corosync.pid");
    let daemon = Daemon::of(&pid_file);
    Client::connect(Some(&cluster.instance("one"))).expect("it serves clients");

    let second = corosync(&directory);
    let said = text(&second.stderr);
    assert_eq!(second.status.code(), Some(18), "{said}");
    assert!(
        said.contains("corosync: cannot start the IPC server"),
        "{said}"
    );
    assert!(pid_file.exists(), "it belongs to the first one");

    // Debian's init script uses this signal.
    daemon.signal(Signal::QUIT);
    daemon.wait();
    assert!(!pid_file.exists());
}

#[test]
fn the_command_ends_although_the_node_waits_for_its_address() {
    let cluster = Cluster::of(&["203.0.113.9"]);
    let directory = cluster.prepare(1, "one");
    let output = corosync(&directory);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let daemon = Daemon::of(&directory.join("corosync.pid"));
    daemon.signal(Signal::TERM);
    daemon.wait();
}

#[test]
fn a_daemon_that_fails_at_once_hands_its_reason_and_its_status_to_the_caller() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let taken = UdpSocket::bind(("127.0.0.1", cluster.port())).expect("free");
    let output = corosync(&directory);
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(18), "{said}");
    assert!(
        said.contains("corosync: address 127.0.0.1:") && said.contains("is already in use"),
        "{said}"
    );
    drop(taken);

    fs::write(directory.join("corosync.toml"), "[totm]\n").expect("written");
    let output = corosync(&directory);
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(8), "{said}");
    assert!(
        said.contains("corosync.toml:1:") && said.contains("totm"),
        "{said}"
    );
    assert!(!directory.join("corosync.pid").exists());
}
