//! What this daemon must reach in the matrix. Each figure is a ratio within one run, so it depends
//! little on the machine.

use std::fmt;

use super::{
    Outcome, Row,
    point::{Point, Senders, Sending},
};
use crate::units::ratio;

/// One target, and the worst figure of the points that it applies to.
#[derive(Debug)]
pub(crate) struct Target {
    what: &'static str,
    limit: Limit,
    /// The figure of each point, the worst first.
    figures: Vec<(Point, f64)>,
}

#[derive(Clone, Copy, Debug)]
enum Limit {
    AtMost(f64),
    AtLeast(f64),
}

/// The targets for which these rows have a point.
pub(crate) fn targets(rows: &[Row]) -> Vec<Target> {
    let target = |what, limit, figure: fn(&Row) -> Option<f64>| {
        let mut figures: Vec<_> = rows
            .iter()
            .filter_map(|row| Some((row.point, figure(row)?)))
            .collect();
        figures.sort_by(|one, other| {
            Limit::excess(limit, other.1).total_cmp(&Limit::excess(limit, one.1))
        });
        (!figures.is_empty()).then_some(Target {
            what,
            limit,
            figures,
        })
    };
    let all = [
        target(
            "one paced sender: median latency over the one-way delay",
            Limit::AtMost(1.3),
            over_delay,
        ),
        target(
            "paced senders: median latency over corosync's",
            Limit::AtMost(1.0),
            |row| {
                row.corosync
                    .filter(|_| row.is_paced())
                    .map(|theirs| row.ours.median_us / theirs.median_us)
            },
        ),
        target(
            "waiting senders on distant nodes: own latency over corosync's",
            Limit::AtMost(1.0),
            |row| Some(row.ours.own_us / all_waiting(row)?.own_us),
        ),
        target(
            "waiting senders on distant nodes: median latency over corosync's",
            Limit::AtMost(0.5),
            |row| Some(row.ours.median_us / all_waiting(row)?.median_us),
        ),
        target(
            "one steady sender: own latency over corosync's",
            Limit::AtMost(3.6),
            |row| {
                let is_steady = row.point.senders == Senders::First(1)
                    && matches!(row.point.rate, Sending::PerSecond(5000..));
                let theirs = row.corosync.filter(|_| is_steady)?;
                Some(row.ours.own_us / theirs.own_us)
            },
        ),
        target(
            "full speed: throughput over corosync's",
            Limit::AtLeast(1.0),
            over_corosync,
        ),
        target(
            "small messages on one host: throughput over corosync's",
            Limit::AtLeast(1.5),
            |row| on_one_host(row).filter(|_| row.point.size < 1024),
        ),
        target(
            "1 KiB or more on one host: throughput over corosync's",
            Limit::AtLeast(4.0),
            |row| on_one_host(row).filter(|_| row.point.size >= 1024),
        ),
        target(
            "slow port: share of its rate that carries payload",
            Limit::AtLeast(0.75),
            |row| row.port_share(&row.ours),
        ),
        target("evictions", Limit::AtMost(0.0), |row| {
            Some(row.ours.evictions as f64)
        }),
    ];
    all.into_iter().flatten().collect()
}

fn over_delay(row: &Row) -> Option<f64> {
    let Point {
        network,
        senders,
        stream,
        ..
    } = row.point;
    let is_alone = senders == Senders::First(1) && stream == Sending::NEVER;
    // A sender that waits is not paced by a clock.
    (is_alone
        && matches!(row.point.rate, Sending::PerSecond(_))
        && network.rtt_ms > 0.0
        && network.is_clean())
    .then(|| row.ours.median_us / (network.one_way().as_secs_f64() * 1e6))
}

/// corosync's outcome, if the nodes are distant and each has a sender that waits for its message.
fn all_waiting(row: &Row) -> Option<Outcome> {
    let point = row.point;
    let applies =
        point.senders == Senders::All && point.rate == Sending::Wait && point.network.rtt_ms > 0.0;
    row.corosync.filter(|_| applies)
}

fn on_one_host(row: &Row) -> Option<f64> {
    over_corosync(row).filter(|_| row.point.network.is_ideal())
}

fn over_corosync(row: &Row) -> Option<f64> {
    let theirs = row.corosync.filter(|_| row.point.rate == Sending::Max)?;
    Some(row.ours.messages_per_s / theirs.messages_per_s)
}

impl Target {
    pub(crate) const HEADING: &str =
        "| figure | target | best | worst | points | missed at |\n|---|---:|---:|---:|---:|---|";

    pub(crate) fn is_met(&self) -> bool {
        self.misses().next().is_none()
    }

    fn misses(&self) -> impl Iterator<Item = &(Point, f64)> {
        self.figures
            .iter()
            .filter(|(_, figure)| self.limit.excess(*figure) > 0.0)
    }
}

/// A row of a Markdown table.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = match self.limit {
            Limit::AtMost(limit) => format!("≤ {limit}"),
            Limit::AtLeast(limit) => format!("≥ {limit}"),
        };
        let misses: Vec<_> = self
            .misses()
            .map(|(point, figure)| format!("`{point}`: {}", ratio(*figure)))
            .collect();
        let misses = if misses.is_empty() {
            "none".to_owned()
        } else {
            misses.join("; ")
        };
        let (what, count) = (self.what, self.figures.len());
        let (worst, best) = (ratio(self.figures[0].1), ratio(self.figures[count - 1].1));
        write!(
            f,
            "| {what} | {limit} | {best} | {worst} | {count} | {misses} |"
        )
    }
}

impl Limit {
    /// Above zero if the figure misses the limit. A ratio of two missing figures misses it, too.
    fn excess(self, figure: f64) -> f64 {
        match self {
            _ if figure.is_nan() => f64::INFINITY,
            Self::AtMost(limit) => figure - limit,
            Self::AtLeast(limit) => limit - figure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::point::Points, *};

    fn row(line: &str, ours: Outcome, corosync: Option<Outcome>) -> Row {
        Row {
            point: line.parse::<Points>().expect("a point").all[0],
            ours,
            corosync,
        }
    }

    fn missed(rows: &[Row]) -> Vec<String> {
        targets(rows)
            .iter()
            .filter(|target| !target.is_met())
            .map(Target::to_string)
            .collect()
    }

    #[test]
    fn latency_is_compared_with_the_delay_only_for_one_sender_on_a_clean_network() {
        let takes = |median_us| Outcome {
            median_us,
            ..Outcome::default()
        };
        let rows = [
            row("rtt=20 rate=3", takes(10_500.0), None),
            row("rtt=20 rate=50", takes(26_000.0), None),
            row("rtt=20 rate=50 senders=all", takes(40_000.0), None),
            row("rtt=20 rate=50 loss=1", takes(40_000.0), None),
        ];
        let [missed] = &missed(&rows)[..] else {
            panic!("one target is missed")
        };
        assert!(
            missed.ends_with("| ≤ 1.3 | 1.05 | 2.60 | 2 | `rtt=20 rate=50`: 2.60 |"),
            "{missed}"
        );
    }

    #[test]
    fn a_slow_port_must_be_used_without_evictions() {
        let port = |received_mbit, evictions| {
            [row(
                "port=10",
                Outcome {
                    received_mbit,
                    evictions,
                    ..Outcome::default()
                },
                None,
            )]
        };
        assert_eq!(
            [port(8.0, 0), port(7.0, 0), port(7.0, 1)].map(|rows| missed(&rows).len()),
            [0, 1, 2]
        );
    }

    #[test]
    fn throughput_must_be_four_times_that_of_corosync_only_for_large_messages_on_one_host() {
        let rate = |messages_per_s| Outcome {
            messages_per_s,
            ..Outcome::default()
        };
        let misses = |line, ours| missed(&[row(line, rate(ours), Some(rate(100.0)))]).len();
        assert_eq!([400.0, 300.0].map(|ours| misses("size=1024", ours)), [0, 1]);
        assert_eq!([150.0, 140.0].map(|ours| misses("size=64", ours)), [0, 1]);
        assert_eq!(misses("rtt=2 size=1024", 300.0), 0);
        assert_eq!(misses("rtt=2", 90.0), 1);
    }
}
