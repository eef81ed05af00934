//! Runs `corosync demo` as a new user does: without any preparation.

use std::{
    io::{BufRead, BufReader, Read},
    path::Path,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

fn start(directory: &Path, nodes: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corosync"));
    command
        .args(["demo", "--nodes", nodes])
        .env("TMPDIR", directory);
    command
        .stdout(Stdio::piped())
        .stdin(Stdio::null())
        .spawn()
        .expect("it starts")
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().expect("listed").next().is_none()
}

#[test]
fn it_shows_what_it_should_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let play = || {
        start(directory.path(), "3")
            .wait_with_output()
            .expect("it ends")
    };
    let mut output = play();
    // It fails if a ring takes longer than it should, and a busy machine can cause that.
    for _ in 0..2 {
        if !output.status.success() {
            output = play();
        }
    }
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{said}");
    for step in [
        "start ", "ring ", "join ", "agreed ", "kill -9 ", "group ", "safe ", "leave ", "end ",
        "Done in ",
    ] {
        assert!(
            said.lines().any(|line| line.contains(step)),
            "{step}: {said}"
        );
    }
    for (result, times) in [
        ("received 6000 messages", 3),
        ("received 1500 messages", 3),
        ("the same messages in the same order", 3),
        ("that node 3 is down", 1),
        ("node 1: members 1,2, quorate", 2),
        ("node 3: members 1,2,3, quorate", 2),
    ] {
        assert_eq!(said.matches(result).count(), times, "{result}: {said}");
    }
    assert!(!said.contains('\u{1b}'), "no colours for a pipe");
    assert!(is_empty(directory.path()));
}

#[test]
fn interrupted_it_ends_its_daemons_and_removes_its_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut demo = start(directory.path(), "2");
    let mut output = BufReader::new(demo.stdout.take().expect("piped"));
    let mut said = String::new();
    while !said.contains("PIDs ") {
        assert!(output.read_line(&mut said).expect("read") > 0, "{said}");
    }
    let daemons = said.split_once("PIDs ").expect("just seen").1.trim();
    let daemons: Vec<i32> = daemons
        .split(' ')
        .map(|pid| pid.parse().expect("a number"))
        .collect();
    let pid = Pid::from_raw(i32::try_from(demo.id()).expect("a process id")).expect("not 0");
    kill_process(pid, Signal::INT).expect("not waited for yet");
    output.read_to_string(&mut said).expect("read");
    assert_eq!(demo.wait().expect("waited for").code(), Some(1), "{said}");
    assert!(said.contains("interrupted"), "{said}");
    for pid in daemons {
        assert!(
            !Path::new(&format!("/proc/{pid}")).exists(),
            "process {pid} is left"
        );
    }
    assert!(is_empty(directory.path()));
}

#[test]
fn it_fails_and_shows_the_logs_if_a_daemon_dies_by_itself() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut demo = start(directory.path(), "3");
    let mut output = BufReader::new(demo.stdout.take().expect("piped"));
    let mut said = String::new();
    output.read_line(&mut said).expect("read");
    let last = said.split_whitespace().next_back().expect("the PIDs");
    let pid = Pid::from_raw(last.parse().expect("a number")).expect("not 0");
    kill_process(pid, Signal::KILL).expect("it has just started");
    output.read_to_string(&mut said).expect("read");
    assert_eq!(demo.wait().expect("waited for").code(), Some(1), "{said}");
    assert!(said.contains("log of node 1:"), "{said}");
    assert!(is_empty(directory.path()));
}
