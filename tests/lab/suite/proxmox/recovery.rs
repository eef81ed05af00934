//! Recoveries in which one node returns with a change that the others lack.
//!
//! The others have meanwhile written only a heartbeat, as `pve-ha-lrm` does on each host. pmxcfs
//! keeps the database with more writes, so the change must survive on either daemon.

use lab::{
    NodeNumber,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{FREEZE_PMXCFS, MACHINES, SET_MAX_MESSAGES, idle_cluster};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_repair_of_the_configuration_in_local_mode_is_kept,
        [MACHINES] guests_that_are_restored_in_local_mode_are_kept,
        [MACHINES] a_change_that_only_one_disk_has_survives_a_power_loss,
        [MACHINES] a_change_beside_a_hung_node_survives_a_reboot,
    ]
}

/// No daemon runs. The file is repaired on node 3 and copied to the others, which start first.
fn a_repair_of_the_configuration_in_local_mode_is_kept() {
    let mut bed = synchronised_cluster(Setup::new(3));
    bed.machines.run_on(&[1, 2, 3], STOP);
    let repair = format!(
        "cd /etc/pve && cat corosync.conf >corosync.conf.bak &&
         sed -e '{SET_MAX_MESSAGES}' -e 's/config_version:.*/config_version: 2/' corosync.conf >corosync.conf.new &&
         mv corosync.conf.new corosync.conf && cat corosync.conf >/shared/repaired.conf"
    );
    run_in_local_mode(&mut bed, 3, &repair);
    let copy = "cat /shared/repaired.conf >/etc/corosync/corosync.conf";
    bed.machines.run_on(&[1, 2, 3], copy);
    bed.machines.run_on(&[1, 2], START);
    write_heartbeat(&mut bed);
    bed.run(3, START);
    assert_on_all(
        &mut bed,
        "diff /shared/repaired.conf /etc/pve/corosync.conf",
    );
}

/// Node 1 goes on with the vote of corosync-qdevice.
fn guests_that_are_restored_in_local_mode_are_kept() {
    let mut bed = synchronised_cluster(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_qdevice();
    bed.run(2, "systemctl stop pve-cluster");
    run_in_local_mode(&mut bed, 2, CREATE_GUESTS);
    write_heartbeat(&mut bed);
    bed.run(2, START);
    assert_on_all(&mut bed, HAS_GUESTS);
}

/// pmxcfs does not sync each write. The machines keep all data, so the test takes it from two.
fn a_change_that_only_one_disk_has_survives_a_power_loss() {
    let mut bed = synchronised_cluster(Setup::new(3));
    let save = "cp -a /var/lib/pve-cluster /var/lib/synced";
    bed.machines.run_on(&[1, 2], save);
    bed.run(3, CREATE_GUESTS);
    for node in bed.nodes() {
        bed.cut_power(node);
    }
    for node in [1, 2] {
        let restore = "rm -r /var/lib/pve-cluster && mv /var/lib/synced /var/lib/pve-cluster";
        bed.machines.prepare(node, restore);
    }
    boot_node_3_last(&mut bed);
}

/// Node 1 is off, and node 2 hangs until it is reset.
fn a_change_beside_a_hung_node_survives_a_reboot() {
    let mut bed = synchronised_cluster(Setup::new(3));
    bed.run(1, STOP);
    bed.cut_power(1);
    bed.await_condition(3, HEARTBEAT);
    bed.run(2, FREEZE_PMXCFS);
    bed.run(3, CREATE_GUESTS);
    bed.cut_power(2);
    bed.cut_power(3);
    boot_node_3_last(&mut bed);
}

/// An idle cluster whose databases are equal.
fn synchronised_cluster(setup: Setup) -> Testbed {
    let mut bed = idle_cluster(setup);
    bed.await_condition(1, "mkdir /etc/pve/priv/last");
    for node in bed.nodes() {
        bed.await_condition(node, "test -d /etc/pve/priv/last");
    }
    bed
}

fn run_in_local_mode(bed: &mut Testbed, node: NodeNumber, script: &str) {
    bed.run(
        node,
        "systemd-run --collect --unit=local-pmxcfs pmxcfs -f -l",
    );
    bed.await_condition(node, "test -e /etc/pve/corosync.conf");
    bed.run(node, script);
    bed.run(node, "systemctl stop local-pmxcfs");
}

fn boot_node_3_last(bed: &mut Testbed) {
    bed.machines.power_on(&[1, 2]);
    write_heartbeat(bed);
    bed.machines.power_on(&[3]);
    assert_on_all(bed, HAS_GUESTS);
}

/// Makes the latest write on node 1. pmxcfs records its time in whole seconds.
fn write_heartbeat(bed: &mut Testbed) {
    let now = bed.run(1, "date +%s");
    bed.await_condition(1, &format!("[ $(date +%s) -gt {now} ] && {HEARTBEAT}"));
}

/// Runs a script on each node after the merge. The returning node is the last, and its first write
/// shows that the databases have merged. The others write nothing before that.
fn assert_on_all(bed: &mut Testbed, script: &str) {
    for node in bed.nodes().into_iter().rev() {
        bed.await_condition(node, HEARTBEAT);
        bed.run(node, script);
    }
}

const STOP: &str = "systemctl stop pve-cluster corosync";
const START: &str = "systemctl start corosync pve-cluster";

/// One write. pmxcfs can drop it during a sync, and the call then hangs.
const HEARTBEAT: &str = "timeout 5 touch /etc/pve/nudges/0";

const CREATE_GUESTS: &str = "
    cd /etc/pve/nodes/node2/qemu-server &&
    for guest in $(seq 201 210); do echo 'memory: 16' >$guest.conf || exit; done
";
const HAS_GUESTS: &str =
    "cd /etc/pve/nodes/node2/qemu-server && grep memory $(seq -f %g.conf 201 210)";
