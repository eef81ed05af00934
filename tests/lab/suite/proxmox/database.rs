//! A database near the limit of pmxcfs, 128 MiB.

use lab::{
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_joining_node_gets_a_full_database,
    ]
}

/// One pmxcfs sends the whole database to the group, and reads nothing until it is done.
fn a_joining_node_gets_a_full_database() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.run(1, FILL);
    // The transfer then takes longer than a hung pmxcfs may block its group.
    for node in [1, 2] {
        bed.machines.network().limit_interface(node, 100.0, 500_000);
    }
    bed.take_longest_gap();
    bed.join(3);
    println!("a node joins: longest gap {:.1?}", bed.take_longest_gap());
    assert_eq!(bed.run(3, DIGEST), bed.run(1, DIGEST));
    for node in bed.nodes() {
        bed.run(
            node,
            "! journalctl --unit=corosync | grep 'was disconnected'",
        );
    }
}

/// Writes 120 MiB.
const FILL: &str = "mkdir /etc/pve/large && for number in $(seq 120); do
    dd if=/dev/urandom of=/etc/pve/large/$number bs=1M count=1 iflag=fullblock status=none || exit
done";
const DIGEST: &str = "cat /etc/pve/large/* | sha256sum";
