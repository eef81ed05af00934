//! One fault at each length around the timeout. The daemons merge at different times after a fault,
//! so a race with fencing hits them at different lengths, and no single length compares them.

use std::ops::RangeInclusive;

use lab::{
    production::search::{
        RoundOutcome,
        series::{RoundSeries, log, parse},
    },
    rounds::{DISKS, setting},
    sandbox::Test,
    system_tests,
};

use crate::MACHINES;

pub(crate) fn measurements() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] dead_port_in_a_pair,
        [MACHINES, DISKS] dead_port_in_a_pair_on_corosync,
        [MACHINES, DISKS] dead_port_among_three,
        [MACHINES, DISKS] dead_port_among_three_on_corosync,
        [MACHINES, DISKS] dead_switch,
        [MACHINES, DISKS] dead_switch_on_corosync,
    ]
}

fn dead_port_in_a_pair() {
    sweep_port("migrated power two");
}

fn dead_port_in_a_pair_on_corosync() {
    sweep_port("corosync migrated power two");
}

fn dead_port_among_three() {
    sweep_port("migrated power three");
}

fn dead_port_among_three_on_corosync() {
    sweep_port("corosync migrated power three");
}

fn dead_switch() {
    sweep_switch("migrated sbd three");
}

fn dead_switch_on_corosync() {
    sweep_switch("corosync migrated sbd three");
}

/// The writer's port fails. Prints the seconds without service.
fn sweep_port(cluster: &str) {
    sweep(cluster, "db:2 cut:2", 5..=14, |outcome| {
        let seconds = outcome.downtime.as_secs_f64();
        let note = outcome.stuck.as_ref().map_or("", |_| " and stuck");
        format!("{seconds:.0}{note}")
    });
}

/// The writer is on the designated controller, whose election its slow stop delays. Prints how many
/// nodes were reset.
fn sweep_switch(cluster: &str) {
    sweep(cluster, "db:1 switch:1", 8..=13, |outcome| {
        let note = outcome.overlap.map_or("", |_| " and two writers");
        format!("{}{note}", outcome.lost.len())
    });
}

/// Plays a fault at each half second, `ROUNDS` times, and logs one line for each length.
fn sweep(
    cluster: &str,
    fault: &str,
    seconds: RangeInclusive<u32>,
    cell: impl Fn(&RoundOutcome) -> String,
) {
    let mut series = RoundSeries::new(parse(cluster));
    let mut table = format!("{cluster} {fault}:");
    for halves in 2 * seconds.start()..=2 * seconds.end() {
        let length = f64::from(halves) / 2.0;
        let cells: Vec<String> = (0..setting("ROUNDS").unwrap_or(1))
            .map(|_| cell(&series.run(parse(&format!("{fault}:{length}:0")))))
            .collect();
        table += &format!("\n{length:4.1} s: {}", cells.join(", "));
    }
    series.finish();
    log(&table);
}
