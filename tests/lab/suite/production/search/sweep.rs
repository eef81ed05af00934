//! No round of the [sweep](lab::production::search::sweep) may cost more than the docs promise.

use std::time::Duration;

use lab::{
    faults::{FaultKind, Round},
    production::{
        Fencing, Setup,
        search::{self, FaultCost, series::assert_kept},
    },
    rounds::DISKS,
    sandbox::Test,
    system_tests,
};

use crate::production::MACHINES;

pub(super) fn tests() -> Vec<Test> {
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

fn sweep(cluster: &str) {
    let series = search::sweep::play(cluster);
    let mut too_costly = Vec::new();
    for played in &series.played {
        let faults = &played.round.faults;
        let cost = played.outcome.cost(faults);
        if cost > cost_max(series.kind.setup(), faults) {
            too_costly.push(format!("{}: {cost:?}", played.round));
        }
    }
    assert!(too_costly.is_empty(), "{cluster}: {too_costly:?}");
    assert_kept(&[series]);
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
