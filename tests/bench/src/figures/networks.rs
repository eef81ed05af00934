//! The figures of the matrix: latency and throughput on several networks.

use super::{chart::BarChart, pages::Section};
use crate::{
    matrix::{Matrix, Outcome, Row, point::Sending},
    units::{ratio, readable, time},
};

/// # Panics
/// If a point could not be measured.
pub(super) fn matrix(rounds: u8, seconds: f64) -> Section {
    let rows = Matrix::of(&POINTS, rounds, seconds).measure();
    assert_eq!(rows.len(), POINTS.len(), "some points have failed");
    let pair = |name: &str, figure: fn(&Outcome) -> f64| {
        let row = rows
            .iter()
            .find(|row| row.point.to_string() == name)
            .expect("a point of the matrix");
        both(row).each_ref().map(figure)
    };
    let throughput = BarChart {
        title: "Throughput by message size",
        subtitle: "Three nodes on one host, one sender, encrypted. Higher is better; each pair has its own scale.",
        pairs: SIZES
            .map(|(label, name)| (label, pair(name, |outcome| outcome.messages_per_s)))
            .into(),
        format: rate,
    };
    let latency = BarChart {
        title: "Latency by round-trip time",
        subtitle: "Node to node, median, one sender at 50 msg/s. Lower is better; each pair has its own scale.",
        pairs: ROUND_TRIPS
            .map(|(label, name)| (label, pair(name, |outcome| outcome.median_us)))
            .into(),
        format: time,
    };
    // A sender that waits has both a latency and a throughput.
    let mut paced = rows.clone();
    paced.retain(Row::is_paced);
    let mut full = rows.clone();
    full.retain(|row| !matches!(row.point.rate, Sending::PerSecond(_)));
    let markdown = format!(
        "![{}](measurements/latency.svg)\n\n{}\n![{}](measurements/throughput.svg)\n\n{}",
        latency.title,
        latencies(&paced),
        throughput.title,
        throughputs(&full),
    );
    let charts = [("latency.svg", latency), ("throughput.svg", throughput)];
    let charts = charts
        .map(|(name, chart)| (name.to_owned(), chart.svg()))
        .into();
    Section { markdown, charts }
}

fn latencies(rows: &[Row]) -> String {
    let mut table =
        "| point | median, this daemon | median, corosync | p99, this daemon | p99, corosync \
         | own message, this daemon | own message, corosync |\n\
         |---|---:|---:|---:|---:|---:|---:|\n"
            .to_owned();
    for row in rows {
        let [ours, theirs] = both(row);
        let times = [
            ours.median_us,
            theirs.median_us,
            ours.p99_us,
            theirs.p99_us,
            ours.own_us,
            theirs.own_us,
        ]
        .map(time);
        table += &format!("| `{}` | {} |\n", row.point, times.join(" | "));
    }
    table
}

fn throughputs(rows: &[Row]) -> String {
    let mut table =
        "| point | this daemon | corosync | ratio | CPU per message, this daemon | CPU per message, corosync |\n\
         |---|---:|---:|---:|---:|---:|\n"
            .to_owned();
    for row in rows {
        let [ours, theirs] = both(row);
        let rates = [ours, theirs].map(|outcome| {
            let share = row
                .port_share(&outcome)
                .map(|share| format!(", {:.0} % of the port", share * 100.0));
            let evicts = if outcome.evictions > 0 {
                ", evicts a node"
            } else {
                ""
            };
            format!(
                "{}{}{evicts}",
                rate(outcome.messages_per_s),
                share.unwrap_or_default()
            )
        });
        let (ratio, cpu) = (
            ratio(ours.messages_per_s / theirs.messages_per_s),
            [ours.cpu_us, theirs.cpu_us].map(time),
        );
        table += &format!(
            "| `{}` | {} | {ratio} | {} |\n",
            row.point,
            rates.join(" | "),
            cpu.join(" | ")
        );
    }
    table
}

fn both(row: &Row) -> [Outcome; 2] {
    [
        row.ours,
        row.corosync.expect("the figures include corosync"),
    ]
}

fn rate(per_second: f64) -> String {
    format!("{} msg/s", readable(per_second))
}

/// The published points. The paced ones come first, so that no earlier load affects them.
const POINTS: [&str; 23] = [
    "rate=50",
    "senders=all rate=50",
    "rtt=2 rate=50",
    "rtt=20 rate=50",
    "nodes=8 rtt=20 rate=1000",
    "rtt=2 loss=1 rate=200",
    "rate=5000",
    "rtt=2 rate=5000",
    "rtt=20 rate=5000",
    "rate=wait",
    "rtt=20 rate=wait",
    "senders=all rate=wait",
    "rtt=2 senders=all rate=wait",
    "rtt=20 senders=all rate=wait",
    "rate=max",
    "senders=all rate=max",
    "size=1024 rate=max",
    "size=8192 rate=max",
    "size=65536 rate=max",
    "rtt=20 size=1024 rate=max",
    "nodes=8 size=1024 rate=max",
    "rtt=2 loss=1 size=1024 rate=max",
    "port=100 queue=1500 size=1024 rate=max",
];

/// The labels and points of the charts.
const SIZES: [(&str, &str); 4] = [
    ("64 B", "rate=max"),
    ("1 KiB", "size=1024 rate=max"),
    ("8 KiB", "size=8192 rate=max"),
    ("64 KiB", "size=65536 rate=max"),
];
const ROUND_TRIPS: [(&str, &str); 3] = [
    ("0 ms", "rate=50"),
    ("2 ms", "rtt=2 rate=50"),
    ("20 ms", "rtt=20 rate=50"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_matrix_has_the_points_of_the_charts() {
        let names: Vec<_> = Matrix::of(&POINTS, 1, 1.0)
            .chosen()
            .iter()
            .map(ToString::to_string)
            .collect();
        for (_, name) in SIZES.iter().chain(&ROUND_TRIPS) {
            assert!(names.iter().any(|known| known == name), "{name}");
        }
    }
}
