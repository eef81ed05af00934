//! Checks the unit files: with `systemd-analyze`, and for what `SECURITY.md` promises.

use std::{fs, process::Command};

const AGENT: &str = "/usr/libexec/corosync-rs/corosync-agent";

/// systemd would restart sbd with it, and so disarm the watchdog.
#[test]
fn no_exit_status_restarts_the_daemon() {
    let unit = include_str!("../../../packaging/corosync.service");
    assert_eq!(unit.lines().find(|line| line.starts_with("Restart")), None);
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_finds_nothing_wrong_with_the_units() {
    let unit = include_str!("../../../packaging/corosync.service");
    let installed = "ExecStart=/usr/libexec/corosync-rs/corosync ";
    assert!(unit.contains(installed));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("corosync.service");
    // systemd checks that the programs exist.
    let here = env!("CARGO_BIN_EXE_corosync");
    let unit = unit.replace(
        "=/usr/libexec/corosync-rs/corosync-cfgtool ",
        &format!("={here} "),
    );
    fs::write(
        &file,
        unit.replace(installed, &format!("ExecStart={here} ")),
    )
    .expect("written");
    let (path, restart) = (
        file.with_file_name("corosync-restart.path"),
        file.with_file_name("corosync-restart.service"),
    );
    fs::write(
        &path,
        include_str!("../../../packaging/corosync-restart.path"),
    )
    .expect("written");
    let unit = include_str!("../../../packaging/corosync-restart.service");
    fs::write(&restart, unit.replace(AGENT, here)).expect("written");
    let delay = file.with_file_name("corosync-start-delay.service");
    let unit = include_str!("../../../packaging/corosync-start-delay.service");
    fs::write(&delay, unit.replace(AGENT, here)).expect("written");
    let guard = file.with_file_name("corosync-sbd-guard.service");
    let unit = include_str!("../../../packaging/corosync-sbd-guard.service");
    fs::write(&guard, unit.replace(AGENT, here)).expect("written");
    let verified = Command::new("systemd-analyze")
        .args(["verify", "--man=no"])
        .args([&file, &path, &restart, &delay, &guard])
        .output()
        .expect("systemd-analyze runs");
    let said = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && said.is_empty(), "{said}");
}

#[test]
fn the_unit_grants_no_capability() {
    let service = include_str!("../../../packaging/corosync.service");
    assert!(service.lines().any(|line| line == "CapabilityBoundingSet="));
}

#[test]
#[ignore = "needs systemd-analyze 250 or later"]
fn the_sandbox_is_rated_two_or_better() {
    let unit = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/corosync.service");
    // The threshold is ten times the rating. Versions before 250 cannot rate a file.
    let rated = Command::new("systemd-analyze")
        .args([
            "security",
            "--no-pager",
            "--offline=yes",
            "--threshold=20",
            unit,
        ])
        .output()
        .expect("systemd-analyze runs");
    let said = [rated.stdout, rated.stderr].concat();
    assert!(rated.status.success(), "{}", String::from_utf8_lossy(&said));
}
