//! The safety recipes of the guide, each with its worst timing.

use std::{path::Path, process::Command};

use lab::{
    Cluster, NodeNumber, Program, Spec, compile_file,
    sandbox::{self, Need, Test},
    system_tests,
};
use rustix::process::Signal;

use crate::lock_examples::example;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Need::Libquorum, Need::Packages(&["libcpg-dev"])] the_c_example_confirms_only_what_a_majority_has,
        [] the_rust_example_confirms_only_what_a_majority_has,
        [Need::PythonPackage] the_python_example_confirms_only_what_a_majority_has,
        [Need::Packages(&["python3"])] a_fencing_token_stops_a_holder_that_was_paused_before_its_write,
    ]
}

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");

fn the_c_example_confirms_only_what_a_majority_has() {
    let source = Path::new(CLIENTS).join("c/acknowledge.c");
    let program = compile_file(&source, &["-pthread", "-lcpg", "-lquorum"]);
    cut_during_a_slow_callback(|cluster, node| cluster.command(node, &program));
}

fn the_rust_example_confirms_only_what_a_majority_has() {
    cut_during_a_slow_callback(|cluster, node| {
        cluster.command(node, sandbox::example("acknowledge"))
    });
}

fn the_python_example_confirms_only_what_a_majority_has() {
    let python = sandbox::python().expect("the test needs the package");
    cut_during_a_slow_callback(|cluster, node| {
        let mut command = cluster.command(node, &python);
        command.arg(format!("{CLIENTS}/python/examples/acknowledge.py"));
        command
    });
}

/// While the program on node 1 stores a message, it sends another one that reaches nobody. Its node
/// delivers that alone, and has quorum again when the program reads it.
fn cut_during_a_slow_callback(command: impl Fn(&Cluster, NodeNumber) -> Command) {
    let mut cluster = Cluster::start(Spec {
        token_ms: Some(2_000),
        ..Spec::with_quorum()
    });
    cluster.wait_quorum(&[1, 2, 3]);
    let mut slow = Program::start(command(&cluster, 1).arg("1500"));
    let mut other = Program::start(&mut command(&cluster, 2));
    slow.wait_line("members 2");
    other.wait_line("members 2");
    slow.say("first");
    slow.wait_line("confirmed first");

    other.say("second");
    slow.wait_line("storing second");
    cluster.network().cut(&[1], &[2, 3]);
    slow.say("lost");
    slow.wait_line("sent lost");
    // The callback lasts for as long as the test needs.
    slow.process().signal(Signal::STOP);
    cluster.wait_ring(&[1]);
    other.wait_line("members 1");
    cluster.network().heal();
    other.wait_line("members 2");
    cluster.wait_quorum(&[1, 2, 3]);
    slow.process().signal(Signal::CONT);
    slow.wait_line("storing lost");
    let verdict = slow.wait("a verdict", |line| {
        line.strip_suffix(" lost").map(str::to_owned)
    });

    slow.say("last");
    slow.wait_line("confirmed last");
    other.wait_line("storing last");
    assert!(!other.history().iter().any(|line| line == "storing lost"));
    assert_eq!(verdict, "unknown");
}

/// The holder's machine is paused between its lock and its write, so nothing can kill it in time.
fn a_fencing_token_stops_a_holder_that_was_paused_before_its_write() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    cluster.wait_quorum(&[1, 2, 3]);
    let take_token = |cluster: &Cluster, node| {
        let mut command = cluster.command(node, sandbox::program("corosyncctl"));
        let script = "echo token $COROSYNC_LOCK_TOKEN; read line";
        let mut holder = Program::start(command.args(["lock", "report", "--", "sh", "-c", script]));
        (holder.wait_word("token"), holder)
    };
    let (old, mut paused) = take_token(&cluster, 1);
    paused.process().signal(Signal::STOP);
    cluster.node_mut(1).pause();
    let (new, _holder) = take_token(&cluster, 2);

    let mut python = Command::new("python3");
    let results =
        sandbox::run(python.args(["-c", WRITE_IN_TURN, example("token"), &new, &old, &new]));
    assert_eq!(results.trim(), "1 0 1");
}

/// Runs a statement with each token, and prints how many rows it has changed.
const WRITE_IN_TURN: &str = "
import sqlite3, sys
database = sqlite3.connect(':memory:')
database.execute(\"CREATE TABLE jobs AS SELECT 'report' AS name, '' AS result, 0 AS token\")
print(*(database.execute(sys.argv[1], dict(result='done', token=int(it))).rowcount for it in sys.argv[2:]))
";
