//! A pair with an arbiter goes on with any node that is current. `writes` has the halves that must not.

use lab::{
    NodeNumber,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_current_node_writes_alone_after_a_total_power_loss_or_a_dead_switch,
        [MACHINES] a_node_takes_over_once_it_has_caught_up_and_outlives_a_wiped_arbiter,
    ]
}

fn a_current_node_writes_alone_after_a_total_power_loss_or_a_dead_switch() {
    let mut bed = start_pair();
    bed.cut_power(1);
    bed.cut_power(2);
    bed.power_on(2);
    await_write_alone(&mut bed, 2);
    recover(&mut bed);

    // The switch and node 2 share a power strip.
    bed.mark_faulty(1);
    bed.machines.network().cut(&[1], &[2, 3]);
    bed.cut_power(2);
    bed.await_condition(1, "corosync-quorumtool -s | grep 'Quorate: *No'");
    bed.machines.network().heal();
    await_write_alone(&mut bed, 1);
    recover(&mut bed);
}

fn a_node_takes_over_once_it_has_caught_up_and_outlives_a_wiped_arbiter() {
    let mut bed = start_pair();
    bed.mark_faulty(2);
    bed.run(2, "systemctl stop pve-cluster");
    bed.await_condition(
        1,
        "corosyncctl doctor | grep 'node 2 (node2): could not take over yet'",
    );
    // Its reboot would leave node 2 without quorum.
    bed.run(1, "! corosyncctl restart node1");
    bed.run(2, "systemctl start pve-cluster");
    recover(&mut bed);
    bed.cut_power(1);
    await_write_alone(&mut bed, 2);

    let wipe = "systemctl stop corosync-arbiter && rm /var/lib/corosync-arbiter/*.record";
    bed.run(3, &format!("{wipe} && systemctl start corosync-arbiter"));
    bed.await_condition(3, "grep 'current=2 ' /var/lib/corosync-arbiter/*.record");
    await_write_alone(&mut bed, 2);
    recover(&mut bed);
}

fn start_pair() -> Testbed {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_arbiter();
    bed
}

pub(super) fn await_write_alone(bed: &mut Testbed, node: NodeNumber) {
    let is_alone = "corosync-quorumtool -s | grep 'Nodes: *1$'";
    bed.await_condition(
        node,
        &format!("{is_alone} && mkdir /etc/pve/priv/$(date +%s%N)"),
    );
}

/// Also checks that no acknowledged write is lost.
pub(super) fn recover(bed: &mut Testbed) {
    bed.recover();
    bed.await_device_vote();
}
