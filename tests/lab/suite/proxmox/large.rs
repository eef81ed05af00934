//! Everyday faults in a cluster of 32 nodes, where the timeouts come near the watchdog's. Each test
//! prints the longest gap of the healthy nodes for each fault.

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
        [MACHINES] healthy_nodes_keep_writing_with_coefficient_125,
        [MACHINES] the_same_faults_are_measured_on_corosync,
    ]
}

/// The cluster begins with the timeouts of older Proxmox versions, and follows our advice.
fn healthy_nodes_keep_writing_with_coefficient_125() {
    let mut bed = start(Flavour::Ours, &["token_coefficient: 650"]);
    let advice = "token_coefficient: 125";
    for command in ["doctor", "takeover --back --check"] {
        let findings = bed.run(1, &format!("corosyncctl {command} || true"));
        assert!(findings.contains(advice), "{command}: {findings}");
    }
    bed.edit(1, &format!("s/token_coefficient: 650/{advice}/"));
    report(&mut bed, "the file is edited");
    survive_faults(&mut bed);
}

fn the_same_faults_are_measured_on_corosync() {
    start(Flavour::Debian, &["token_coefficient: 125"]).measure(survive_faults);
}

/// Starts all nodes but the last.
fn start(flavour: Flavour, totem: &'static [&'static str]) -> Testbed {
    let mut bed = Testbed::start(Setup {
        flavour,
        spares: 1,
        totem,
        ..Setup::new(NODES - 1)
    });
    report(&mut bed, "no fault");
    bed
}

fn survive_faults(bed: &mut Testbed) {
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
fn report(bed: &mut Testbed, fault: &str) {
    bed.await_health();
    bed.recover();
    println!("{fault}: longest gap {:.1?}", bed.take_longest_gap());
}

const NODES: NodeNumber = 32;
const FLAPS: u32 = 6;
