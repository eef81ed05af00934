//! How often [everyday faults](lab::faults::Round::draw_everyday) get a node fenced: the table in
//! `docs/reference/measurements.md`.
//!
//! All clusters of one size get the same rounds, which `FROM` and `SEEDS` select.

use std::time::Duration;

use lab::{
    Flavour, median,
    production::search::{
        Breach, PlacedRound,
        series::{PlayedRound, RoundSeries, log, parse, play},
    },
    rounds::{DISKS, setting},
    sandbox::Test,
    system_tests,
};

use crate::MACHINES;

pub(crate) fn measurements() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] a_pair,
        [MACHINES, DISKS] a_pair_on_corosync,
        [MACHINES, DISKS] a_pair_on_corosync_with_patient_pings,
        [MACHINES, DISKS] three_nodes,
        [MACHINES, DISKS] three_nodes_on_corosync,
        [MACHINES, DISKS] three_nodes_on_corosync_with_patient_pings,
        [MACHINES, DISKS] diskless_sbd,
        [MACHINES, DISKS] diskless_sbd_on_corosync,
    ]
}

fn a_pair() {
    measure("migrated power two");
}

fn a_pair_on_corosync() {
    measure("corosync migrated power two");
}

fn a_pair_on_corosync_with_patient_pings() {
    measure("corosync pings migrated power two");
}

fn three_nodes() {
    measure("migrated power three");
}

fn three_nodes_on_corosync() {
    measure("corosync migrated power three");
}

fn three_nodes_on_corosync_with_patient_pings() {
    measure("corosync pings migrated power three");
}

fn diskless_sbd() {
    measure("migrated sbd three");
}

fn diskless_sbd_on_corosync() {
    measure("corosync migrated sbd three");
}

fn measure(cluster: &str) {
    let from = setting("FROM").unwrap_or(0);
    let mut series = RoundSeries::new(parse(cluster));
    for seed in from..from + setting("SEEDS").unwrap_or(50) {
        series.run(PlacedRound::draw_everyday(seed, series.kind.setup()));
    }
    series.finish();
    let outcomes = || series.played.iter().map(|it| &it.outcome);
    let lost: usize = outcomes().map(|it| it.lost.len()).sum();
    let downtime: Duration = outcomes().map(|it| it.downtime).sum();

    // A daemon that merely waits longer would be fenced less often, too.
    let deaths = play(cluster, &["db:2 power:2:1:0"; 3]);
    let downtime_of = |it: &PlayedRound| it.outcome.downtime;
    let failover = median(&Vec::from_iter(deaths.played.iter().map(downtime_of)));
    log(&format!(
        "{cluster}: {lost} nodes fenced or reset, {} s without service; \
         a dead machine costs {failover:.1?}",
        downtime.as_secs()
    ));
    if series.kind.flavour == Flavour::Ours {
        // Pacemaker 3.0.0 sometimes does not settle on either daemon, so that is only counted.
        let is_unsafe = |it: &PlayedRound| it.breaches.iter().any(|&it| it != Breach::NoRecovery);
        assert_eq!(series.count(is_unsafe) + deaths.count(is_unsafe), 0);
    }
}
