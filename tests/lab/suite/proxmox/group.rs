//! pmxcfs has quorum only while the nodes in its process group have quorum.

use corosync_client::admin::Remedy;
use lab::{
    Flavour, NodeNumber,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, await_lock_renewal};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_lone_pmxcfs_is_read_only_and_each_way_out_works,
        [MACHINES] unequal_votes_and_a_voter_without_proxmox_count,
        [MACHINES] an_upgrade_of_pmxcfs_resets_no_node,
        [MACHINES] a_pmxcfs_in_local_mode_writes_but_does_not_count,
        [MACHINES] a_pair_with_two_node_writes_with_one_pmxcfs,
        [MACHINES] a_pair_with_qdevice_writes_with_one_pmxcfs,
        [MACHINES] a_pair_with_an_arbiter_writes_with_one_pmxcfs,
    ]
}

pub(crate) fn a_lone_pmxcfs_is_read_only_and_each_way_out_works() {
    let mut bed = Testbed::start(Setup::new(3));
    stop_pmxcfs(&mut bed, &[2, 3]);
    await_read_only(&mut bed, 1);
    for command in [
        "corosyncctl status",
        "corosyncctl doctor",
        "journalctl --unit=corosync",
    ] {
        let names = "grep -F 'nodes 2 (node2) and 3 (node3)'";
        bed.await_condition(1, &format!("{command} | {SAYS_READ_ONLY} | {names}"));
    }
    let report = bed.run(1, "! corosyncctl doctor");
    follow(Flavour::Ours, &report, &Remedy::StartPmxcfs, |script| {
        bed.run(2, script)
    });
    await_writable(&mut bed, 1);

    stop_pmxcfs(&mut bed, &[2]);
    await_read_only(&mut bed, 1);
    let remedy = Remedy::DoWithoutPmxcfs { votes: 1 };
    follow(Flavour::Ours, &report, &remedy, |script| {
        let (stop, force) = script.split_once(" && ").expect("there are two commands");
        bed.machines.run_on(&[2, 3], stop);
        bed.await_condition(1, "corosync-quorumtool -s | grep 'Nodes: *1$'");
        bed.run(1, force);
    });
    await_writable(&mut bed, 1);
    start_all(&mut bed);

    // The force has ended with the return of the others.
    stop_pmxcfs(&mut bed, &[2, 3]);
    await_read_only(&mut bed, 1);
}

fn unequal_votes_and_a_voter_without_proxmox_count() {
    let mut bed = Testbed::start(Setup::new(3));
    set_votes_of_node1(&mut bed, 3);
    stop_pmxcfs(&mut bed, &[2, 3]);
    bed.await_health();
    start_all(&mut bed);
    stop_pmxcfs(&mut bed, &[1]);
    await_read_only(&mut bed, 2);
    await_read_only(&mut bed, 3);
    start_all(&mut bed);
    set_votes_of_node1(&mut bed, 1);

    stop_pmxcfs(&mut bed, &[3]);
    bed.dismiss(3);
    bed.run(3, "rm /usr/bin/pmxcfs && systemctl restart corosync");
    bed.machines.wait_ring(&[1, 2, 3]);
    stop_pmxcfs(&mut bed, &[2]);
    bed.await_health();
    bed.run(2, "systemctl stop corosync");
    bed.machines.wait_ring(&[1, 3]);
    bed.await_health();
    start_all(&mut bed);
}

/// The package pve-cluster restarts its unit after an upgrade.
fn an_upgrade_of_pmxcfs_resets_no_node() {
    let mut bed = Testbed::start(Setup {
        has_guests: true,
        ..Setup::new(3)
    });
    let upgrade = |bed: &mut Testbed, nodes: &[NodeNumber]| {
        bed.take_longest_gap();
        bed.machines.run_on(nodes, "systemctl restart pve-cluster");
        bed.await_health();
        await_lock_renewal(bed);
        println!("upgrade of {nodes:?}: gap {:.1?}", bed.take_longest_gap());
    };
    upgrade(&mut bed, &[1, 2, 3]);
    bed.cut_power(3);
    bed.await_health();
    upgrade(&mut bed, &[2]);
}

fn a_pmxcfs_in_local_mode_writes_but_does_not_count() {
    let mut bed = Testbed::start(Setup::new(3));
    // What node 3 writes in local mode is discarded when it returns.
    bed.run(3, "systemctl stop writer");
    stop_pmxcfs(&mut bed, &[3]);
    bed.run(3, "systemd-run --unit=local-pmxcfs pmxcfs -f -l");
    bed.await_condition(3, "mkdir /etc/pve/priv/local");
    // The database with the most writes wins, and that must not be the one of node 3.
    bed.run(1, "cd /etc/pve/priv && mkdir $(seq 20)");

    stop_pmxcfs(&mut bed, &[2]);
    await_read_only(&mut bed, 1);
    bed.run(3, "rmdir /etc/pve/priv/local");
    bed.run(3, "systemctl stop local-pmxcfs && systemctl start writer");
    start_all(&mut bed);
}

fn a_pair_with_two_node_writes_with_one_pmxcfs() {
    let mut bed = Testbed::start(Setup::new(2));
    bed.edit(1, r"s/^quorum {/&\n  two_node: 1/");
    bed.await_condition(1, "corosync-quorumtool -s | grep 2Node");
    stop_each_pmxcfs_in_turn(&mut bed);
}

fn a_pair_with_qdevice_writes_with_one_pmxcfs() {
    let mut bed = start_pair_and_spare();
    bed.add_qdevice();
    stop_each_pmxcfs_in_turn(&mut bed);
    lose_third_vote(&mut bed, "corosync-qnetd");
}

fn a_pair_with_an_arbiter_writes_with_one_pmxcfs() {
    let mut bed = start_pair_and_spare();
    bed.add_arbiter();
    stop_each_pmxcfs_in_turn(&mut bed);
    lose_third_vote(&mut bed, "corosync-arbiter");
}

fn start_pair_and_spare() -> Testbed {
    Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    })
}

fn stop_each_pmxcfs_in_turn(bed: &mut Testbed) {
    for node in bed.nodes() {
        stop_pmxcfs(bed, &[node]);
        bed.await_health();
        start_all(bed);
    }
}

/// Without the vote of this service on the spare machine, a pair needs pmxcfs on both nodes.
fn lose_third_vote(bed: &mut Testbed, service: &str) {
    stop_pmxcfs(bed, &[2]);
    bed.run(3, &format!("systemctl stop {service}"));
    await_read_only(bed, 1);
    bed.run(3, &format!("systemctl start {service}"));
    await_writable(bed, 1);
    start_all(bed);
}

fn set_votes_of_node1(bed: &mut Testbed, votes: u32) {
    bed.edit(1, &format!("/name: node1/,/}}/s/votes:.*/votes: {votes}/"));
    let total = votes + 2;
    bed.await_condition(1, &format!("pvecm status | grep 'Total votes: *{total}$'"));
}

fn stop_pmxcfs(bed: &mut Testbed, nodes: &[NodeNumber]) {
    for &node in nodes {
        bed.mark_faulty(node);
        bed.run(node, "systemctl stop pve-cluster");
    }
}

fn start_all(bed: &mut Testbed) {
    bed.machines.run_on(&bed.nodes(), START_PMXCFS);
    bed.recover();
}

/// Waits until pmxcfs refuses writes, and checks that other clients still have quorum.
fn await_read_only(bed: &mut Testbed, node: NodeNumber) {
    bed.mark_faulty(node);
    bed.await_condition(node, r#"grep '"quorate": 0' /etc/pve/.members"#);
    bed.run(node, &format!("{WRITE} 2>&1 | grep 'Permission denied'"));
    bed.run(node, "corosync-quorumtool -s | grep 'Quorate: *Yes'");
}

fn await_writable(bed: &mut Testbed, node: NodeNumber) {
    bed.await_condition(node, WRITE);
    bed.await_condition(node, &format!("! corosyncctl status | {SAYS_READ_ONLY}"));
}

/// systemd limits the rate of starts.
const START_PMXCFS: &str = "systemctl reset-failed && systemctl start pve-cluster";
const WRITE: &str = "mkdir /etc/pve/priv/$(date +%s%N)";
const SAYS_READ_ONLY: &str = "grep '/etc/pve is read-only'";
