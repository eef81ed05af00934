//! Faults that both daemons meet. Each trial prints the longest gap in the writes of healthy nodes.

use std::time::Duration;

use super::{Setup, Testbed};
use crate::{Flavour, NodeNumber};

/// With these settings, knet takes a lossy link for dead less often.
pub const PATIENT_PINGS: &[&str] = &[
    "knet_ping_interval: 200",
    "knet_ping_timeout: 5000",
    "knet_pong_count: 1",
];

/// The last node loses a quarter of its incoming packets on the first link for 90 s. There is no
/// HA, because a reset would end the gap that is measured.
pub fn lose_packets(setup: Setup) {
    let Setup { flavour, nodes, .. } = setup;
    let steps = |bed: &mut Testbed| {
        bed.machines.network().split_batches();
        bed.take_longest_gap();
        bed.observe(Duration::from_secs(10));
        let baseline = bed.take_longest_gap();

        bed.mark_faulty(nodes);
        bed.machines.network().lose_to(nodes, 25);
        bed.observe(Duration::from_secs(90));
        bed.recover();
        let gap = bed.gaps().into_values().max().unwrap_or_default();
        println!(
            "{flavour}, {nodes} nodes: longest gap {gap:.1?} with loss, {baseline:.1?} before"
        );
    };
    let mut bed = Testbed::start(setup);
    match flavour {
        Flavour::Ours => steps(&mut bed),
        Flavour::Debian => bed.measure(steps),
    }
}

/// Starts all nodes of a large cluster but the last.
#[must_use]
pub fn start_large(flavour: Flavour, totem: &'static [&'static str]) -> Testbed {
    let mut bed = Testbed::start(Setup {
        flavour,
        spares: 1,
        totem,
        ..Setup::new(NODES - 1)
    });
    report(&mut bed, "no fault");
    bed
}

/// Adds the last node to a large cluster, and then plays everyday faults.
pub fn survive_faults(bed: &mut Testbed) {
    bed.join(NODES);
    report(bed, "a node joins");

    bed.mark_faulty(2);
    for _ in 0..FLAPS {
        bed.machines.network().set_cable(2, false);
        bed.observe(Duration::from_secs(8));
        bed.machines.network().set_cable(2, true);
        bed.observe(Duration::from_secs(12));
    }
    report(bed, "a cable flaps");

    bed.cut_power(1);
    report(bed, "a node loses power");

    let quarter: Vec<NodeNumber> = (4..=NODES).step_by(4).collect();
    for &node in &quarter {
        bed.mark_faulty(node);
    }
    // From a timer, because the shutdown would kill the command that asks for it.
    bed.machines.run_on(
        &quarter,
        "systemd-run --on-active=3 --timer-property=AccuracySec=1ms systemctl poweroff",
    );
    bed.wait("they are off", |bed| {
        quarter.iter().all(|&node| bed.is_down(node))
    });
    report(bed, "a quarter reboots");
}

/// Waits until the healthy nodes write without the faulty ones, and then brings those back.
pub fn report(bed: &mut Testbed, fault: &str) {
    bed.await_health();
    bed.recover();
    println!("{fault}: longest gap {:.1?}", bed.take_longest_gap());
}

const NODES: NodeNumber = 32;
const FLAPS: u32 = 6;
