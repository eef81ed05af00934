//! Each kind of short fault at each length, for the chart in `docs/reference/measurements.md`.
//!
//! Each result is also appended to `system-logs/sweep.log` in the target directory.

use std::time::Duration;

use lab::{
    Flavour, NodeNumber,
    faults::{FaultKind, Round},
    production::{
        Fencing, Setup,
        search::{
            FaultCost, PlacedRound,
            series::{RoundSeries, assert_kept, parse},
        },
    },
    rounds::{self, DISKS},
    sandbox::Test,
    system_tests,
};

use crate::production::MACHINES;

pub(super) fn of_this_daemon() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] diskless_sbd_in_a_new_cluster,
        [MACHINES, DISKS] diskless_sbd_in_a_migrated_cluster,
        [MACHINES, DISKS] diskless_sbd_with_an_arbiter,
        [MACHINES, DISKS] sbd_with_a_disk_in_a_new_cluster,
        [MACHINES, DISKS] sbd_with_a_disk_in_a_migrated_cluster,
        [MACHINES, DISKS] power_fencing_in_a_new_cluster,
        [MACHINES, DISKS] power_fencing_in_a_migrated_cluster,
    ]
}

pub(super) fn of_corosync() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] diskless_sbd_on_corosync,
        [MACHINES, DISKS] sbd_with_a_disk_on_corosync,
        [MACHINES, DISKS] power_fencing_on_corosync,
    ]
}

fn diskless_sbd_in_a_new_cluster() {
    sweep("sbd three");
}

fn diskless_sbd_in_a_migrated_cluster() {
    sweep("migrated sbd three");
}

fn diskless_sbd_with_an_arbiter() {
    sweep("sbd arbiter");
}

fn sbd_with_a_disk_in_a_new_cluster() {
    sweep("sbd-disk three");
}

fn sbd_with_a_disk_in_a_migrated_cluster() {
    sweep("migrated sbd-disk three");
}

fn power_fencing_in_a_new_cluster() {
    sweep("power three");
}

fn power_fencing_in_a_migrated_cluster() {
    sweep("migrated power three");
}

fn diskless_sbd_on_corosync() {
    sweep("corosync migrated sbd three");
}

fn sbd_with_a_disk_on_corosync() {
    sweep("corosync migrated sbd-disk three");
}

fn power_fencing_on_corosync() {
    sweep("corosync migrated power three");
}

fn sweep(cluster: &str) {
    let mut series = RoundSeries::new(parse(cluster));
    let setup = series.kind.setup();
    let mut too_costly = Vec::new();
    for (row, seconds) in LENGTHS.into_iter().enumerate() {
        // In every second cell, the node with the fault and the resource is also the DC.
        let nodes = [2, 1].into_iter().cycle().skip(row);
        for (name, writer) in KINDS.into_iter().zip(nodes) {
            let faults = faults(name, writer, Duration::from_secs_f64(seconds));
            let round = PlacedRound { writer, faults };
            let cost = series.run(round.clone()).cost(&round.faults);
            rounds::log("sweep", &format!("{cluster}\t{name}\t{seconds}\t{cost:?}"));
            if setup.flavour == Flavour::Ours && cost > cost_max(setup, &round.faults) {
                too_costly.push(format!("{round}: {cost:?}"));
            }
        }
    }
    series.finish();
    assert!(too_costly.is_empty(), "{cluster}: {too_costly:?}");
    assert_kept(&[series]);
}

fn faults(name: &str, node: NodeNumber, length: Duration) -> Round {
    match name {
        "flap" => Round::flapping(node, 3, length, Duration::from_secs(1)),
        "crash" => Round::single(FaultKind::Kill, node, length),
        _ => parse(&format!("{name}:{node}:{}:0", length.as_secs_f64())),
    }
}

/// What `measurements.md` promises.
fn cost_max(setup: Setup, faults: &Round) -> FaultCost {
    let fault = faults.0[0];
    match fault.kind {
        FaultKind::Kill => FaultCost::ThatNode,
        _ if fault.length <= Duration::from_secs(4) => FaultCost::Nothing,
        // All nodes lose quorum, and diskless sbd resets those that do not regain it in time.
        FaultKind::DeadSwitch if setup.fencing == Fencing::DisklessSbd => FaultCost::HealthyNode,
        FaultKind::DeadSwitch => FaultCost::Resource,
        _ => FaultCost::ThatNode,
    }
}

/// As in the chart.
const KINDS: [&str; 6] = ["stall", "freeze", "cut", "switch", "flap", "crash"];

/// In seconds. corosync gives up its ring after 3.65, and sbd's watchdog expires after 5. A node is
/// evicted after 7.3 to 8, resets itself up to 10 later, and is then taken for fenced.
const LENGTHS: [f64; 12] = [
    0.5, 2.0, 4.0, 5.5, 7.0, 7.5, 8.0, 9.0, 10.5, 13.0, 17.0, 20.0,
];
