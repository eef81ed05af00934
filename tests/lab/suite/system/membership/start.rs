//! The start of a real daemon without its address or its disk. Each lack has a way out, and `doctor`
//! names it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use lab::{
    ClientOptions, Cluster, Flavour, HANG, Network, Spec, StateFault, eventually, sandbox,
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg};
    system_tests![
        [] a_restart_does_not_wait_for_a_stopped_node_that_was_removed_from_the_file,
        [DebianCorosync] a_node_without_its_address_serves_every_tool_and_joins_when_it_comes,
        [Libcpg] a_node_without_its_address_is_forced_and_reloaded_onto_another,
        [DebianCorosync] every_tool_answers_while_the_state_directory_hangs_and_an_empty_one_helps,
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

fn a_node_without_its_address_serves_every_tool_and_joins_when_it_comes() {
    let mut cluster = stopped_cluster();
    change_address(&cluster, "del");
    for number in 1..=3 {
        cluster.start_node(number);
    }
    cluster.node_mut(1).wait_ready();
    cluster.wait_quorum(&[2, 3]);
    ask_every_tool(&cluster);
    wait_for_doctor(&cluster, "or when a reload brings the right one");

    change_address(&cluster, "add");
    cluster.wait_ring(&[1, 2, 3]);
    cluster.wait_quorum(&[1, 2, 3]);

    let working_directory =
        PathBuf::from(format!("/proc/{}/cwd", cluster.node_mut(1).daemon().pid()));
    let state = cluster.node(1).directory().join("state");
    let is_there = eventually(HANG, || {
        (working_directory.read_link().ok()? == state).then_some(())
    });
    assert!(is_there.is_some(), "{:?}", working_directory.read_link());
}

fn a_node_without_its_address_is_forced_and_reloaded_onto_another() {
    let mut cluster = stopped_cluster();
    change_address(&cluster, "del");
    let (old, new) = (
        Network::address(1).to_string(),
        Network::address(101).to_string(),
    );
    let add = ["address", "add", &format!("{new}/24"), "dev", "eth0"];
    assert!(cluster.run_on(1, "ip", add).status.success());
    cluster.start_node(1);
    cluster.node_mut(1).wait_ready();
    let succeed = |cluster: &Cluster, tool, arguments: &[&str]| {
        let output = cluster.run_on(1, sandbox::program(tool), arguments);
        assert!(output.status.success(), "{tool}: {output:?}");
    };

    succeed(&cluster, "corosync-quorumtool", &["-e", "1"]);
    cluster.wait_quorum(&[1]);
    let mut client = cluster.client(1, &ClientOptions::default());
    client.wait_for_last_ring(&[1]);
    succeed(&cluster, "corosync-cfgtool", &["-R"]);

    for number in 1..=3 {
        cluster
            .node(number)
            .edit_config(|text| text.replace(&old, &new));
    }
    succeed(&cluster, "corosync-cfgtool", &["-R"]);
    for number in [2, 3] {
        cluster.start_node(number);
    }
    client.wait_for_last_ring(&[1, 2, 3]);
    cluster.wait_quorum(&[1, 2, 3]);
}

fn every_tool_answers_while_the_state_directory_hangs_and_an_empty_one_helps() {
    let mut cluster = stopped_cluster();
    cluster.node_mut(1).break_state(StateFault::Hanging);
    for number in 1..=3 {
        cluster.start_node(number);
    }
    cluster.wait_quorum(&[2, 3]);
    wait_for_doctor(&cluster, "give the daemon an empty state directory");
    ask_every_tool(&cluster);
    let status = ask(&cluster, &sandbox::program("corosyncctl"), &["status"]);
    assert!(
        status.contains("waiting for this node's stored state"),
        "{status}"
    );
    assert!(
        !cluster.node_mut(1).is_ready_within(Duration::ZERO),
        "it is in no ring"
    );

    cluster.node_mut(1).terminate();
    cluster.node_mut(1).wait_end();
    cluster
        .node(1)
        .edit_config(|text| text.replace("/state\"", "/empty\""));
    fs::create_dir(cluster.node(1).directory().join("empty")).expect("make a directory");
    cluster.start_node(1);
    cluster.wait_quorum(&[1, 2, 3]);
}

/// Three nodes that have had quorum. Each knows its number without its address.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::start(Spec::with_quorum());
    cluster.wait_quorum(&[1, 2, 3]);
    for number in 1..=3 {
        let node = cluster.node_mut(number);
        node.terminate();
        node.wait_end();
        let system = format!("[system]\nlocal_nodeid = {number}\n");
        node.edit_config(|text| text.replace("[system]\n", &system));
    }
    cluster
}

/// Asks the tools that corosync has, too, on node 1 without quorum: Debian's and ours.
fn ask_every_tool(cluster: &Cluster) {
    for (tool, arguments, expected) in [
        ("corosync-quorumtool", &["-s"][..], "Quorate:          No"),
        ("corosync-cfgtool", &["-s"], "10.77.0.1"),
        ("corosync-cmapctl", &["nodelist."], "10.77.0.1"),
        ("corosync-cpgtool", &[], "Group Name"),
    ] {
        for program in [
            PathBuf::from("/usr/sbin").join(tool),
            sandbox::program(tool),
        ] {
            let answer = ask(cluster, &program, arguments);
            assert!(answer.contains(expected), "{}: {answer}", program.display());
        }
    }
}

fn wait_for_doctor(cluster: &Cluster, advice: &str) {
    let doctor = || {
        ask(
            cluster,
            &sandbox::program("corosyncctl"),
            &["doctor", "--json"],
        )
    };
    let is_given = eventually(HANG, || doctor().contains(advice).then_some(()));
    assert!(is_given.is_some(), "{}", doctor());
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

/// Runs a tool on node 1, and returns what it prints. A tool that hangs is killed.
fn ask(cluster: &Cluster, program: &Path, arguments: &[&str]) -> String {
    let limit = HANG.as_secs().to_string();
    let mut command = cluster.command(1, "timeout");
    command
        .arg(limit)
        .arg(program)
        .args(arguments)
        .stdout(Stdio::piped());
    let output = command.output().expect("run timeout, a part of coreutils");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
