//! The start of a real daemon whose node has no address yet: every tool answers at once, ours and
//! Debian's, and the node comes into its ring when the address is there.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use lab::{Cluster, Flavour, HANG, Network, Spec, eventually, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::DebianCorosync;
    system_tests![
        [] a_restart_does_not_wait_for_a_stopped_node_that_was_removed_from_the_file,
        [DebianCorosync] every_tool_answers_before_a_node_has_its_address_and_its_ring,
        [] a_node_that_only_its_address_identifies_waits_for_it,
    ]
}

fn a_restart_does_not_wait_for_a_stopped_node_that_was_removed_from_the_file() {
    let mut cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        hosts: true,
        token_ms: Some(30_000),
        ..Spec::default()
    });
    cluster.node_mut(3).terminate();
    cluster.wait_ring(&[1, 2]);
    for node in [2, 1] {
        cluster.node(node).edit_config(|text| {
            let (others, _) = text.rsplit_once("  node {").expect("a node list");
            format!("{others}}}\n")
        });
        let began = std::time::Instant::now();
        cluster.node_mut(node).terminate();
        cluster.node_mut(node).wait_end();
        cluster.start_node(node);
        cluster.node_mut(node).wait_ready();
        cluster.wait_quorum(&[1, 2]);
        println!("node {node}: quorum after {:.1?}", began.elapsed());
        let log = cluster.node(node).log();
        assert!(!log.contains("the lease of node 3"), "{log}");
    }
}

/// Tools that corosync has, too, with a part of what they must print on node 1.
const TOOLS: [(&str, &[&str], &str); 4] = [
    ("corosync-quorumtool", &["-s"], "Quorate:          No"),
    ("corosync-cfgtool", &["-s"], "10.77.0.1"),
    (
        "corosync-cmapctl",
        &["runtime.quorum.pending"],
        "this node's address 10.77.0.1",
    ),
    ("corosync-cpgtool", &[], "Group Name"),
];

fn every_tool_answers_before_a_node_has_its_address_and_its_ring() {
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    change_address(&cluster, "del");
    for number in 1..=3 {
        let section = "\n[quorum]\nprovider = \"corosync_votequorum\"\n";
        // Without its address, the node is found by its number.
        let system = format!("[system]\nlocal_nodeid = {number}\n");
        cluster
            .node(number)
            .edit_config(|text| text.replace("[system]\n", &system) + section);
        cluster.start_node(number);
    }
    for number in 2..=3 {
        cluster.node_mut(number).wait_ready();
    }
    cluster
        .node(1)
        .wait_log("no interface has this node's address yet");

    let mut longest = Duration::ZERO;
    for (tool, arguments, expected) in TOOLS {
        for program in [
            PathBuf::from("/usr/sbin").join(tool),
            sandbox::program(tool),
        ] {
            let (answer, took) = ask(&cluster, &program, arguments);
            assert!(answer.contains(expected), "{}: {answer}", program.display());
            longest = longest.max(took);
        }
    }
    let (status, took) = ask(&cluster, &sandbox::program("corosyncctl"), &["status"]);
    assert!(
        status.contains("waiting for this node's address 10.77.0.1"),
        "{status}"
    );
    println!("the slowest tool took {} ms", longest.max(took).as_millis());
    assert!(
        !cluster.node_mut(1).is_ready_within(Duration::ZERO),
        "it is in no ring"
    );

    change_address(&cluster, "add");
    cluster.node_mut(1).wait_ready();
    let quorumtool = sandbox::program("corosync-quorumtool");
    let whole = eventually(HANG, || {
        let (answer, _) = ask(&cluster, &quorumtool, &["-s"]);
        (answer.contains("Nodes:            3") && answer.contains("Quorate:          Yes"))
            .then_some(())
    });
    assert!(whole.is_some(), "{}", cluster.node(1).log());

    let working_directory =
        PathBuf::from(format!("/proc/{}/cwd", cluster.node_mut(1).daemon().pid()));
    let state = cluster.node(1).directory().join("state");
    let is_there = eventually(HANG, || {
        (working_directory.read_link().ok()? == state).then_some(())
    });
    assert!(is_there.is_some(), "{:?}", working_directory.read_link());
}

fn a_node_that_only_its_address_identifies_waits_for_it() {
    // Neither a number nor the name of this machine tells which node of the list it is.
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    change_address(&cluster, "del");
    for number in 1..=3 {
        cluster.start_node(number);
    }
    cluster
        .node(1)
        .wait_log("cannot identify this node in the node list");
    change_address(&cluster, "add");
    cluster.node_mut(1).wait_ready();
}

/// Adds or deletes the address of node 1.
fn change_address(cluster: &Cluster, action: &str) {
    let address = format!("{}/24", Network::address(1));
    let status = cluster.network().node(1).enter(|| {
        Command::new("ip")
            .args(["addr", action, &address, "dev", "eth0"])
            .status()
            .expect("run ip")
    });
    assert!(status.success(), "ip addr {action} {address}");
}

/// Runs a tool on node 1. Returns what it prints, and how long it took. A tool that hangs is
/// killed.
fn ask(cluster: &Cluster, program: &Path, arguments: &[&str]) -> (String, Duration) {
    let limit = HANG.as_secs().to_string();
    let start = Instant::now();
    let mut command = cluster.command(1, "timeout");
    command
        .arg(limit)
        .arg(program)
        .args(arguments)
        .stdout(Stdio::piped());
    let output = command.output().expect("run timeout, a part of coreutils");
    (
        String::from_utf8_lossy(&output.stdout).into_owned(),
        start.elapsed(),
    )
}
