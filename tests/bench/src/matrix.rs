//! `bench matrix`: latency to other nodes and back to the sender, and throughput, on networks with
//! delay, loss and slow ports.
//!
//! Each daemon gets a cluster of its own for each topology. The clusters are measured alternately,
//! so that other load on the machine affects them alike.

pub(crate) mod point;
mod targets;
mod testbed;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    thread,
    time::Duration,
};

use clap::Args;
use lab::{ATTEMPTS, Flavour, Spec};

pub(crate) use self::testbed::Outcome;
use self::{
    point::{Point, Points, Sending, Topology},
    targets::{Target, targets},
    testbed::Testbed,
};
use crate::units::{ratio, readable, time};

#[derive(Args, Debug)]
pub(crate) struct Matrix {
    /// Measure only the points of the matrix that have these values, such as "rtt=2,20 senders=1".
    /// Can be repeated.
    #[arg(long, value_name = "WORDS")]
    only: Vec<Points>,
    /// Measure these points instead of the matrix, such as "nodes=5 rtt=1,5 rate=100". Can be
    /// repeated.
    ///
    /// Keys: nodes, links, rtt (ms), loss (percent), port (Mbit/s to the last node), wire (Mbit/s
    /// of every interface), queue (kB), mtu, senders (a number, or all), size (bytes), rate (per
    /// second, max, or wait for the last message), burst, and stream, stream_node and stream_size
    /// for a sender in another group.
    #[arg(long, value_name = "WORDS", conflicts_with = "only")]
    points: Vec<Points>,
    /// Do not measure Debian's corosync.
    #[arg(long)]
    no_corosync: bool,
    /// Measure another build of this daemon as well. Can be repeated.
    #[arg(long, value_name = "FILE")]
    against: Vec<PathBuf>,
    /// Measurements of each point; the median counts.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Duration of one measurement. Slow ports, loss and low rates take longer.
    #[arg(long, default_value_t = SECONDS)]
    seconds: f64,
}

/// The results of one point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) point: Point,
    pub(crate) ours: Outcome,
    pub(crate) corosync: Option<Outcome>,
}

/// A daemon, and its cluster while that is fit for the next measurement.
struct Contender {
    name: String,
    spec: Spec,
    testbed: Option<Testbed>,
}

/// Returns whether all points were measured and all targets are met.
pub(crate) fn run(options: &Matrix) -> bool {
    let rows = options.measure();
    let (targets, wanted) = (targets(&rows), options.chosen().len());
    println!("\n{}", Target::HEADING);
    targets.iter().for_each(|target| println!("{target}"));
    if rows.len() < wanted || wanted == 0 {
        eprintln!("bench: {} of {wanted} points were measured", rows.len());
        return false;
    }
    targets.iter().all(Target::is_met)
}

impl Matrix {
    /// The points of these lines, beside corosync.
    pub(crate) fn of(lines: &[&str], rounds: u8, seconds: f64) -> Self {
        let parse = |line: &&str| line.parse().expect("a test parses the lines");
        Self {
            only: Vec::new(),
            points: lines.iter().map(parse).collect(),
            no_corosync: false,
            against: Vec::new(),
            rounds,
            seconds,
        }
    }

    /// The points to measure; those with the same topology follow each other.
    pub(crate) fn chosen(&self) -> Vec<Point> {
        let matrix = MATRIX.map(|line| line.parse::<Points>().expect("a test parses the matrix"));
        let lines = if self.points.is_empty() {
            &matrix[..]
        } else {
            &self.points
        };
        let mut points: Vec<Point> = lines.iter().flat_map(|line| line.all.clone()).collect();
        points.retain(|point| {
            self.only.is_empty() || self.only.iter().any(|only| only.selects(point))
        });
        let order = points.clone();
        points.sort_by_key(|point| {
            order
                .iter()
                .position(|first| first.network == point.network)
        });
        points
    }

    /// Measures the points, and prints each result as soon as it is known. A point that fails has
    /// no row.
    pub(crate) fn measure(&self) -> Vec<Row> {
        println!(
            "| point | daemon | msg/s | median | p99 | own message | CPU per message | notes |"
        );
        println!("|---|---|---:|---:|---:|---:|---:|---|");
        let mut rows = Vec::new();
        for points in self
            .chosen()
            .chunk_by(|one, next| one.network == next.network)
        {
            let mut contenders = self.contenders();
            for point in points {
                // A client that gets no CPU for a moment falls behind at full speed, and its daemon
                // disconnects it. The panic has printed its reason.
                let attempt = |_| {
                    catch_unwind(AssertUnwindSafe(|| {
                        self.measure_point(point, &mut contenders)
                    }))
                    .ok()
                };
                match (0..ATTEMPTS).find_map(attempt) {
                    Some(row) => rows.push(row),
                    None => println!("| {point} | FAILED | | | | | | |"),
                }
            }
        }
        rows
    }

    fn contenders(&self) -> Vec<Contender> {
        let contender = |name: String, flavour, build| {
            let spec = Spec {
                flavour,
                build,

                ..Spec::default().shipped()
            };
            Contender {
                name,
                spec,
                testbed: None,
            }
        };
        let mut all = vec![contender(Flavour::Ours.to_string(), Flavour::Ours, None)];
        for build in &self.against {
            // Its file name alone would usually be that of Debian's daemon.
            let name = build.display().to_string();
            all.push(contender(name, Flavour::Ours, Some(build.clone())));
        }
        if !self.no_corosync {
            all.push(contender(
                Flavour::Debian.to_string(),
                Flavour::Debian,
                None,
            ));
        }
        all
    }

    fn measure_point(&self, point: &Point, contenders: &mut [Contender]) -> Row {
        let mut rounds = vec![Vec::new(); contenders.len()];
        for round in 0..usize::from(self.rounds) {
            start_missing(contenders, &point.network);
            for offset in 0..contenders.len() {
                // A different daemon starts each round.
                let index = (round + offset) % contenders.len();
                let testbed = contenders[index].testbed.take().expect("all were started");
                let outcome;
                (outcome, contenders[index].testbed) = testbed.measure(point, self.duration(point));
                rounds[index].push(outcome);
                if self.rounds > 1 {
                    eprintln!(
                        "round {}: {}",
                        round + 1,
                        line(point, &contenders[index].name, &outcome)
                    );
                }
            }
        }
        let outcomes: Vec<_> = rounds
            .iter()
            .map(|rounds| Outcome::of_rounds(rounds))
            .collect();
        for (contender, outcome) in contenders.iter().zip(&outcomes) {
            println!("{}", line(point, &contender.name, outcome));
        }
        let corosync = outcomes.last().copied().filter(|_| !self.no_corosync);
        if let Some(theirs) = &corosync {
            println!("{}", ratios(point, &outcomes[0], theirs));
        }
        Row {
            point: *point,
            ours: outcomes[0],
            corosync,
        }
    }

    fn duration(&self, point: &Point) -> Duration {
        let factor = match point.rate {
            // A deep queue takes seconds to fill.
            _ if point.network.port_mbit > 0.0 => 4.0,
            // corosync stalls for most of a second when it loses the token.
            _ if point.network.loss_percent > 0 => 2.0,
            Sending::PerSecond(..10) => 2.0,
            _ => 1.0,
        };
        Duration::from_secs_f64(self.seconds * factor)
    }
}

/// Starts the clusters that do not run, all at once because that is mostly waiting.
fn start_missing(contenders: &mut [Contender], topology: &Topology) {
    let is_new = contenders[0].testbed.is_none();
    thread::scope(|scope| {
        for contender in contenders
            .iter_mut()
            .filter(|contender| contender.testbed.is_none())
        {
            scope.spawn(|| contender.testbed = Some(Testbed::start(&contender.spec, topology)));
        }
    });
    if let Some(testbed) = contenders[0]
        .testbed
        .as_ref()
        .filter(|_| is_new && topology.rtt_ms > 0.0)
    {
        eprintln!(
            "rtt={}: a bare UDP packet takes {:.0} µs one way",
            topology.rtt_ms,
            testbed.bare_latency_us()
        );
    }
}

fn line(point: &Point, daemon: &str, outcome: &Outcome) -> String {
    let Outcome {
        messages_per_s,
        median_us,
        p99_us,
        own_us,
        cpu_us,
        ..
    } = *outcome;
    let [median, p99, own, cpu] = [median_us, p99_us, own_us, cpu_us].map(time);
    let notes = notes(point, outcome);
    format!(
        "| {point} | {daemon} | {} | {median} | {p99} | {own} | {cpu} | {notes} |",
        readable(messages_per_s)
    )
}

fn ratios(point: &Point, ours: &Outcome, theirs: &Outcome) -> String {
    let figures: [fn(&Outcome) -> f64; 5] = [
        |outcome| outcome.messages_per_s,
        |outcome| outcome.median_us,
        |outcome| outcome.p99_us,
        |outcome| outcome.own_us,
        |outcome| outcome.cpu_us,
    ];
    let cells = figures.map(|figure| ratio(figure(ours) / figure(theirs)));
    format!("| {point} | over corosync | {} | |", cells.join(" | "))
}

/// The figures that only some points have.
fn notes(point: &Point, outcome: &Outcome) -> String {
    let notes = [
        port_share(point, outcome).map(|share| format!("{:.0} % of the port", share * 100.0)),
        (point.stream != Sending::NEVER)
            .then(|| format!("stream {} msg/s", readable(outcome.stream_per_s))),
        (outcome.evictions > 0).then(|| format!("evictions: {}", outcome.evictions)),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// The share of a slow port's rate that carries payload. `None` unless clients try to fill one.
fn port_share(point: &Point, outcome: &Outcome) -> Option<f64> {
    let port_mbit = point.network.port_mbit;
    (port_mbit > 0.0 && point.rate == Sending::Max).then(|| outcome.received_mbit / port_mbit)
}

impl Row {
    /// Whether latency is what counts. At full speed, it only shows how long the queues are.
    pub(crate) fn is_paced(&self) -> bool {
        self.point.rate != Sending::Max
    }

    pub(crate) fn port_share(&self, outcome: &Outcome) -> Option<f64> {
        port_share(&self.point, outcome)
    }
}

/// The usual duration of one measurement.
pub(crate) const SECONDS: f64 = 1.2;

/// The points. On each topology the paced ones come first, so that no earlier load affects them.
const MATRIX: [&str; 19] = [
    "rtt=0,2,20 rate=3,50,200,1000,5000",
    "rtt=0,2,20 senders=1,all rate=wait",
    "links=2 rtt=2,20 rate=50,1000",
    "nodes=8 rtt=0,2,20 rate=50,1000",
    "nodes=3,8 rtt=0,2,20 senders=all rate=50",
    "rtt=0,2,20 loss=1 rate=200",
    "links=2 rtt=2 loss=1 rate=200",
    "nodes=8 rtt=2 loss=1 rate=200",
    "rtt=0,2 rate=200 stream=max",
    "senders=1,all size=64,1024,8192,65536",
    "nodes=8 senders=1,all size=1024",
    "nodes=3,8 rtt=2,20 senders=1,all size=1024",
    "rtt=0,2,20 loss=1 size=1024",
    "rtt=2 loss=1 senders=all size=1024",
    "links=2 rtt=2 loss=0,1 size=1024",
    "nodes=8 rtt=2 loss=1 size=1024",
    "port=1,100 queue=1500 size=1024",
    "port=6.7 queue=1000 senders=2 size=1024",
    "rtt=2 port=10,100 queue=64 senders=all size=1024",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_matrix_has_each_point_once_and_needs_one_cluster_for_each_topology() {
        let points = Matrix::of(&MATRIX, 1, SECONDS).chosen();
        for (index, point) in points.iter().enumerate().skip(1) {
            let earlier = &points[..index];
            assert!(!earlier.contains(point), "{point}");
            let is_new = earlier
                .iter()
                .all(|earlier| earlier.network != point.network);
            assert!(
                is_new || points[index - 1].network == point.network,
                "{point}"
            );
        }
    }
}
