//! The upgrade of two nodes and their arbiter. Each release understands the arbiter of the other.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use lab::{
    Cluster, HANG, Network, NodeNumber, Process, Spec,
    arbiter::ctl,
    eventually,
    sandbox::{self, Need, Outcome, Test},
    system_tests,
};

use super::{load::Load, with_last_release};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Need::Libquorum] the_arbiter_and_then_the_nodes_are_upgraded_with_quorum,
        [Need::Libquorum] the_nodes_and_then_the_arbiter_are_upgraded_with_quorum,
    ]
}

fn the_arbiter_and_then_the_nodes_are_upgraded_with_quorum() -> Outcome {
    with_last_release(|spec| {
        let (mut load, old) = start(spec);
        let _arbiter = upgrade_arbiter(&mut load, old);
        upgrade_nodes(&mut load);
        fail_over(load);
    })
}

fn the_nodes_and_then_the_arbiter_are_upgraded_with_quorum() -> Outcome {
    with_last_release(|spec| {
        let (mut load, old) = start(spec);
        upgrade_nodes(&mut load);
        let _arbiter = upgrade_arbiter(&mut load, old);
        fail_over(load);
    })
}

/// Starts two nodes and an arbiter of the last release.
fn start(spec: Spec) -> (Load, Process) {
    let daemon = spec.build.clone().expect("it is that of the last release");
    let program = daemon.with_file_name(ARBITER);
    let mut load = Load::start(Cluster::start(Spec { nodes: 2, ..spec }));
    invite(&load.cluster, &program);
    let arbiter = serve(&load.cluster, &program);
    await_vote(&mut load, 1, true);
    (load, arbiter)
}

fn upgrade_nodes(load: &mut Load) {
    for (node, other) in [(1, 2), (2, 1)] {
        await_vote(load, other, true);
        load.upgrade(node);
    }
    await_vote(load, 2, true);
}

fn upgrade_arbiter(load: &mut Load, old: Process) -> Process {
    // An arbiter that has just started only renews grants. Once the nodes have none, a vote shows
    // that the arbiter makes new ones.
    drop(old);
    for node in [1, 2] {
        await_vote(load, node, false);
    }
    serve(&load.cluster, &sandbox::program(ARBITER))
}

/// Node 2 was away last, so it is the first that has to take over.
fn fail_over(mut load: Load) {
    for (victim, survivor) in [(1, 2), (2, 1)] {
        await_vote(&mut load, survivor, true);
        load.crash(victim);
    }
    // With the arbiter's vote, one node is enough for quorum.
    load.finish(1);
}

/// Adds an arbiter to the cluster, and lets `program` store its invitation.
fn invite(cluster: &Cluster, program: &Path) {
    let address = Network::outsider().to_string();
    let invitation = sandbox::root().join("invitation");
    fs::write(&invitation, ctl(cluster, 1, &["arbiter", "add", &address])).expect("write a file");
    let input = File::open(invitation).expect("open a file");
    sandbox::run(command(program, "join").stdin(input));
}

fn serve(cluster: &Cluster, program: &Path) -> Process {
    let log = state_directory().with_extension("log");
    let start = || Process::start(&mut command(program, "serve"), &log);
    cluster.network().outside().enter(start)
}

fn command(program: &Path, name: &str) -> Command {
    let mut command = Command::new(program);
    command.arg(name).arg("--state-dir").arg(state_directory());
    command
}

/// Both releases of the arbiter use it.
fn state_directory() -> PathBuf {
    sandbox::root().join("arbiter")
}

/// Waits until a node counts both nodes, with or without the vote of the arbiter.
fn await_vote(load: &mut Load, node: NodeNumber, has_vote: bool) {
    let watch = load.watch(node);
    let is_counted = eventually(HANG, || {
        let info = watch.info();
        let is_cast = info.flags & DEVICE_CASTS_VOTE != 0;
        (is_cast == has_vote && info.total == 2 + u32::from(has_vote)).then_some(())
    });
    assert!(
        is_counted.is_some(),
        "node {node}: {:?}\n{}",
        watch.info(),
        fs::read_to_string(state_directory().with_extension("log")).unwrap_or_default()
    );
}

const ARBITER: &str = "corosync-arbiter";

/// A flag of libvotequorum.
const DEVICE_CASTS_VOTE: u32 = 256;
