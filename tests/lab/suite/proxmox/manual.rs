//! The procedures of Proxmox' manual, without any command of this project. With
//! `DEBIAN_COROSYNC=1` they run on Debian's corosync, which fails the join with a lagging pmxcfs.

use lab::{
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, SET_MAX_MESSAGES};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_cluster_is_created_extended_and_edited,
        [MACHINES] a_node_joins_while_one_pmxcfs_lags,
        [MACHINES] running_and_dead_nodes_are_deleted_down_to_the_last,
        [MACHINES] a_qdevice_is_set_up_and_removed,
    ]
}

fn a_cluster_is_created_extended_and_edited() {
    let mut bed = Testbed::start(Setup {
        spares: 3,
        ..Setup::new(0)
    });
    bed.run(1, "pvecm create lab");
    bed.await_condition(1, "systemctl status corosync");
    bed.admit(&[1]);
    bed.join(2);
    bed.join(3);
    await_votes(&mut bed, 3);

    bed.edit(2, SET_MAX_MESSAGES);
    for node in bed.nodes() {
        assert_eq!(bed.machines.key(node, "totem.max_messages"), "15");
    }
    bed.await_health();
}

/// Node 1 asks for its only reload while node 3 still has the old file.
fn a_node_joins_while_one_pmxcfs_lags() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(3)
    });
    bed.mark_faulty(3);
    bed.run(3, "systemctl kill --signal=STOP pve-cluster");
    let join = bed.begin_join(4);
    // The new node fetches the key after that reload has ended.
    bed.await_condition(4, "test -e /etc/corosync/authkey");
    bed.run(3, "! grep node4 /etc/corosync/corosync.conf");
    bed.run(3, "systemctl kill --signal=CONT pve-cluster");
    bed.finish_join(4, join);
    bed.recover();
    await_votes(&mut bed, 4);
}

fn running_and_dead_nodes_are_deleted_down_to_the_last() {
    let mut bed = Testbed::start(Setup::new(4));
    bed.dismiss(4);
    bed.run(1, "pvecm delnode node4");
    bed.await_condition(4, "! systemctl is-active corosync");
    await_votes(&mut bed, 3);

    bed.cut_power(3);
    bed.await_health();
    bed.run(1, "pvecm delnode node3");
    bed.dismiss(3);
    await_votes(&mut bed, 2);

    bed.cut_power(2);
    bed.await_condition(1, "pvecm status | grep 'Quorate: *No'");
    bed.run(1, "pvecm expected 1");
    bed.await_health();
    // pvecm reads quorum from the mode of this link, which the kernel caches for a second.
    bed.await_condition(1, "! stat -c %A /etc/pve/local | grep ^lr-");
    bed.run(1, "pvecm delnode node2");
    bed.dismiss(2);
    await_votes(&mut bed, 1);
}

fn a_qdevice_is_set_up_and_removed() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_qdevice();
    await_votes(&mut bed, 3);

    bed.cut_power(1);
    bed.await_health();
    bed.recover();

    bed.run(2, "pvecm qdevice remove");
    await_votes(&mut bed, 2);
    bed.run(1, "! corosyncctl doctor | grep 'restart corosync-qdevice'");
}

/// Waits until all nodes have the same file, expect this number of votes, have them, and write.
fn await_votes(bed: &mut Testbed, votes: u32) {
    bed.await_configuration();
    for node in bed.nodes() {
        for kind in ["Expected", "Total"] {
            bed.await_condition(
                node,
                &format!("pvecm status | grep '{kind} votes: *{votes}$'"),
            );
        }
    }
    bed.await_health();
}
