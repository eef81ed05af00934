//! One node loses a quarter of its incoming packets for 90 s. Each test prints the longest gap of
//! the other nodes. Debian's corosync is only measured.

use std::time::Duration;

use lab::{
    Flavour, NodeNumber,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] one_of_3_nodes_does_not_block_the_others,
        [MACHINES] one_of_3_nodes_is_measured_on_corosync,
        [MACHINES] a_second_link_is_measured_on_both_daemons,
        [MACHINES] patient_pings_are_measured_on_both_daemons,
        [MACHINES] one_of_32_nodes_does_not_block_the_others,
        [MACHINES] one_of_32_nodes_is_measured_on_corosync,
    ]
}

fn one_of_3_nodes_does_not_block_the_others() {
    measure(Flavour::Ours, Setup::new(3));
}

fn one_of_3_nodes_is_measured_on_corosync() {
    measure(Flavour::Debian, Setup::new(3));
}

/// The second link loses nothing.
fn a_second_link_is_measured_on_both_daemons() {
    measure_both(Setup {
        links: 2,
        ..Setup::new(3)
    });
}

/// With these settings, knet takes a lossy link for dead less often.
fn patient_pings_are_measured_on_both_daemons() {
    measure_both(Setup {
        interface: &[
            "knet_ping_interval: 200",
            "knet_ping_timeout: 5000",
            "knet_pong_count: 1",
        ],
        ..Setup::new(3)
    });
}

fn one_of_32_nodes_does_not_block_the_others() {
    measure(Flavour::Ours, Setup::new(32));
}

fn one_of_32_nodes_is_measured_on_corosync() {
    measure(Flavour::Debian, Setup::new(32));
}

fn measure_both(setup: Setup) {
    measure(Flavour::Ours, setup);
    measure(Flavour::Debian, setup);
}

/// Without HA, because a reset would end the gap that is measured.
fn measure(flavour: Flavour, setup: Setup) {
    let mut bed = Testbed::start(Setup { flavour, ..setup });
    let steps = |bed: &mut Testbed| lose_packets(bed, flavour, setup.nodes);
    match flavour {
        Flavour::Ours => steps(&mut bed),
        Flavour::Debian => bed.measure(steps),
    }
}

fn lose_packets(bed: &mut Testbed, flavour: Flavour, nodes: NodeNumber) {
    bed.machines.network().split_batches();
    bed.take_longest_gap();
    bed.observe(Duration::from_secs(10));
    let baseline = bed.take_longest_gap();

    bed.mark_faulty(nodes);
    bed.machines.network().lose_to(nodes, 25);
    bed.observe(Duration::from_secs(90));
    bed.recover();
    let gap = bed.gaps().into_values().max().unwrap_or_default();
    println!("{flavour}, {nodes} nodes: longest gap {gap:.1?} with loss, {baseline:.1?} before");
}
