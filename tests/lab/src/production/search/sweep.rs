//! Each kind of short fault at each length, for the chart in `docs/reference/measurements.md`.

use std::time::Duration;

use super::{
    PlacedRound,
    series::{RoundSeries, parse},
};
use crate::{
    NodeNumber,
    faults::{FaultKind, Round},
    rounds,
};

/// Plays all cells in a cluster, and appends their costs to `system-logs/sweep.log` in the target
/// directory.
pub fn play(cluster: &str) -> RoundSeries {
    let mut series = RoundSeries::new(parse(cluster));
    for (row, seconds) in LENGTHS.into_iter().enumerate() {
        // In every second cell, the node with the fault and the resource is also the DC.
        let nodes = [2, 1].into_iter().cycle().skip(row);
        for (name, writer) in KINDS.into_iter().zip(nodes) {
            let faults = faults(name, writer, Duration::from_secs_f64(seconds));
            let round = PlacedRound { writer, faults };
            let cost = series.run(round.clone()).cost(&round.faults);
            rounds::log("sweep", &format!("{cluster}\t{name}\t{seconds}\t{cost:?}"));
        }
    }
    series.finish();
    series
}

fn faults(name: &str, node: NodeNumber, length: Duration) -> Round {
    match name {
        "flap" => Round::flapping(node, 3, length, Duration::from_secs(1)),
        "crash" => Round::single(FaultKind::Kill, node, length),
        _ => parse(&format!("{name}:{node}:{}:0", length.as_secs_f64())),
    }
}

/// As in the chart.
const KINDS: [&str; 6] = ["stall", "freeze", "cut", "switch", "flap", "crash"];

/// In seconds. corosync gives up its ring after 3.65, and sbd's watchdog expires after 5. A node is
/// evicted after 7.3 to 8, resets itself up to 10 later, and is then taken for fenced.
const LENGTHS: [f64; 12] = [
    0.5, 2.0, 4.0, 5.5, 7.0, 7.5, 8.0, 9.0, 10.5, 13.0, 17.0, 20.0,
];
