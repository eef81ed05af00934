//! `bench resilience`: one table of link failures, idle cost, node failures and bandwidth, for
//! several cluster sizes.
//!
//! Each part starts its own clusters with default settings and prints its rows as soon as they are
//! measured. "CPU load" is that of the whole machine during the measurement: near 100 %, the
//! machine is the limit and not the daemon.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    thread,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use lab::{
    Client, ClientOptions, Cluster, Event, Flavour, NodeNumber, Spec,
    link_trials::{LinkFault, LinkTrials},
    trials::{Cut, Nuisance, Trials, percentile},
};
use serde_json::{Value, json};

use crate::{candidate::Candidate, cpu_load::CpuLoad, units::rounded};

#[derive(Args, Debug)]
pub(crate) struct Resilience {
    /// Measure only these parts.
    #[arg(long = "only", value_delimiter = ',', value_enum,
        default_values_t = [Part::Links, Part::Idle, Part::Kill, Part::Cut, Part::Rack, Part::Bytes, Part::Quiet])]
    parts: Vec<Part>,
    /// Cluster sizes for the parts `idle`, `kill`, `cut` and `rack`.
    #[arg(long = "nodes", value_delimiter = ',', default_values_t = [3, 8, 32, 64])]
    sizes: Vec<NodeNumber>,
    /// Number of trials of each kind and size.
    #[arg(long, default_value_t = 100)]
    trials: usize,
    /// Start no further trial of a kind and size after this time. The part `quiet` takes twice as
    /// long.
    #[arg(long, default_value_t = 5.0)]
    minutes: f64,
    /// Measure Debian's corosync as well, with up to eight nodes.
    #[arg(long)]
    with_corosync: bool,
    /// Print one JSON object for each row.
    #[arg(long)]
    json: bool,
}

impl Resilience {
    fn limit(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Part {
    /// The longest delivery gap, and membership changes, while one of two links is down or drops
    /// 100 % or 30 % of its packets.
    Links,
    /// CPU usage and packet rate of an idle node.
    Idle,
    /// The time from `kill -9` of a daemon until all survivors have the new membership.
    Kill,
    /// The same from the moment at which all packets of a node are dropped.
    Cut,
    /// The time to form a cluster, to remove a failed quarter of its nodes (a rack), and to take
    /// them back.
    Rack,
    /// The bytes that each node transmits while one of eight sends large messages.
    Bytes,
    /// Membership changes with 10 % packet loss, and while one daemon after the other is paused for
    /// 600 ms.
    Quiet,
}

/// One row of the table.
struct Row {
    what: String,
    unit: &'static str,
    flavour: Flavour,
    nodes: NodeNumber,
    samples: Vec<f64>,
    /// The limit for the 99th percentile.
    bound: f64,
    busy_percent: f64,
}

/// What was measured, for the rows that show it.
struct Measured {
    flavour: Flavour,
    nodes: NodeNumber,
    busy_percent: f64,
}

/// Measures and prints all figures. Returns whether those of our daemon are within their bounds.
pub(crate) fn run(options: &Resilience) -> bool {
    if !options.json {
        println!("{HEADING}");
    }
    let mut within = true;
    for &part in &options.parts {
        let sizes: &[NodeNumber] = match part {
            Part::Links | Part::Quiet => &[3],
            Part::Bytes => &[8],
            Part::Idle | Part::Kill | Part::Cut | Part::Rack => &options.sizes,
        };
        for &nodes in sizes {
            let theirs = options.with_corosync && nodes <= DEBIAN_NODES_MAX;
            for flavour in [Some(Flavour::Ours), theirs.then_some(Flavour::Debian)]
                .into_iter()
                .flatten()
            {
                for row in part.try_rows(options, flavour, nodes) {
                    if options.json {
                        println!("{}", row.json());
                    } else {
                        println!("{}", row.line());
                    }
                    within &= flavour == Flavour::Debian || row.is_within();
                }
            }
        }
    }
    within
}

impl Part {
    /// Measures this part. If that fails, there is one row that says so, and the other parts can
    /// still be measured.
    fn try_rows(self, options: &Resilience, flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
        let load = CpuLoad::now();
        // The message of the panic goes to the standard error.
        catch_unwind(AssertUnwindSafe(|| self.rows(options, flavour, nodes))).unwrap_or_else(|_| {
            let measured = Measured::new(flavour, nodes, &load);
            vec![measured.row(format!("failed: {self:?}"), "", Vec::new(), f64::INFINITY)]
        })
    }

    fn rows(self, options: &Resilience, flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
        match self {
            Self::Links => [LinkFault::Down(1), LinkFault::Cut, LinkFault::Loses(30)]
                .into_iter()
                .flat_map(|fault| links(options, flavour, nodes, fault))
                .collect(),
            Self::Idle => idle(flavour, nodes),
            Self::Kill => vec![kill(options, flavour, nodes)],
            Self::Cut => vec![cut(options, flavour, nodes)],
            Self::Rack => rack(flavour, nodes),
            Self::Bytes => bytes(flavour, nodes),
            Self::Quiet => quiet(options, flavour, nodes),
        }
    }
}

/// Repeats a trial as often as the options say, but not for longer.
fn repeat(options: &Resilience, mut trial: impl FnMut(usize)) {
    let start = Instant::now();
    (0..options.trials)
        .take_while(|_| start.elapsed() < options.limit())
        .for_each(&mut trial);
}

fn links(options: &Resilience, flavour: Flavour, nodes: NodeNumber, fault: LinkFault) -> [Row; 2] {
    let mut trials = LinkTrials::new(flavour, nodes);
    let (load, mut gaps, mut changes) = (CpuLoad::now(), Vec::new(), Vec::new());
    repeat(options, |_| {
        trials.strike(fault);
        trials.work(FAULT);
        let noticed = trials.recover();
        gaps.push(noticed.gap.as_secs_f64() * 1e3);
        changes.push(count(flavour, &noticed.changes));
    });
    let fault = match fault {
        LinkFault::Down(_) => "an interface is down".to_owned(),
        LinkFault::Cut => "a link drops all packets".to_owned(),
        LinkFault::Loses(percent) => format!("a link loses {percent} %"),
    };
    let measured = Measured::new(flavour, nodes, &load);
    [
        measured.row(format!("delivery gap while {fault}"), "ms", gaps, GAP_MAX),
        measured.row(
            format!("membership changes while {fault}"),
            "",
            changes,
            0.0,
        ),
    ]
}

/// The number of changes. They are shown, too, because the reason may be the machine.
fn count(flavour: Flavour, changes: &[Event]) -> f64 {
    changes
        .iter()
        .take(CHANGES_SHOWN)
        .for_each(|change| eprintln!("{flavour}: {change:?}"));
    changes.len() as f64
}

fn quiet(options: &Resilience, flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
    let (load, duration) = (CpuLoad::now(), options.limit() * QUIET_LIMITS);
    // Two clusters at the same time, because neither needs much of the CPUs.
    let endured = thread::scope(|scope| {
        let start = |nuisance| {
            let spec = Spec {
                flavour,
                nodes,
                ..Spec::default()
            };
            scope.spawn(move || Trials::of(spec).endure(nuisance, duration))
        };
        let trials = [Nuisance::Loss, Nuisance::Pauses].map(start);
        trials.map(|trial| trial.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let (measured, minutes) = (
        Measured::new(flavour, nodes, &load),
        duration.as_secs_f64() / 60.0,
    );
    let rows = ["10 % loss on all links", "pauses of 600 ms"]
        .into_iter()
        .zip(&endured);
    let rows = rows.map(|(nuisance, changes)| {
        let what = format!("membership changes in {minutes} min with {nuisance}");
        measured.row(what, "", vec![count(flavour, changes)], 0.0)
    });
    rows.collect()
}

fn idle(flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
    let mut cluster = Cluster::start(Spec {
        flavour,
        nodes,
        token_ms: None,
        ..Spec::default()
    });
    let all: Vec<u32> = (1..=u32::from(nodes)).collect();
    let mut client = cluster.client(1, &ClientOptions::default());
    client.wait_ring(0, &all);
    client.quit();
    // Until the start causes no more packets.
    thread::sleep(IDLE_START);
    let mut look = || -> Vec<(f64, f64)> {
        let look = |node| {
            let run = cluster.node_mut(node).daemon().run_time();
            (
                run.as_secs_f64(),
                cluster.network().sent(node).datagrams as f64,
            )
        };
        (1..=nodes).map(look).collect()
    };
    let (load, start, before) = (CpuLoad::now(), Instant::now(), look());
    thread::sleep(IDLE);
    let seconds = start.elapsed().as_secs_f64();
    let (measured, after) = (Measured::new(flavour, nodes, &load), look());
    let pairs = || after.iter().zip(&before);
    let run = pairs()
        .map(|(after, before)| 100.0 * (after.0 - before.0) / seconds)
        .collect();
    let sent = pairs()
        .map(|(after, before)| (after.1 - before.1) / seconds)
        .collect();
    vec![
        measured.row("CPU usage of an idle daemon", "%", run, IDLE_PERCENT_MAX),
        measured.row("packets of an idle node", "/s", sent, IDLE_PACKETS_MAX),
    ]
}

fn kill(options: &Resilience, flavour: Flavour, nodes: NodeNumber) -> Row {
    let mut trials = Trials::of(Spec {
        flavour,
        nodes,
        ..Spec::default()
    });
    let (load, mut samples) = (CpuLoad::now(), Vec::new());
    repeat(options, |trial| {
        let victim = 1 + (trial % usize::from(nodes)) as NodeNumber;
        samples.push(trials.kill(victim).replaced.as_secs_f64() * 1e3);
    });
    Measured::new(flavour, nodes, &load).row(
        "new membership after kill -9",
        "ms",
        samples,
        KILL_MAX,
    )
}

fn cut(options: &Resilience, flavour: Flavour, nodes: NodeNumber) -> Row {
    // A ring damps peers that it loses repeatedly, so each node is cut off once.
    let (load, mut samples, mut trials) = (CpuLoad::now(), Vec::new(), None);
    repeat(options, |trial| {
        let victim = 1 + (trial % usize::from(nodes)) as NodeNumber;
        if victim == 1 {
            // The former daemons must have ended before others use the CPUs.
            trials = None;
        }
        let trials = trials.get_or_insert_with(|| {
            Trials::of(Spec {
                flavour,
                nodes,
                ..Spec::default()
            })
        });
        samples.push(trials.cut(victim).replaced.as_secs_f64() * 1e3);
    });
    Measured::new(flavour, nodes, &load).row(
        "new membership after a node is cut off",
        "ms",
        samples,
        CUT_MAX,
    )
}

fn rack(flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
    if nodes < RACKS {
        return Vec::new();
    }
    let (load, spec) = (
        CpuLoad::now(),
        Spec {
            flavour,
            nodes,
            token_ms: None,
            ..Spec::default()
        },
    );
    let started = Candidate::start(spec.clone()).start_to_ring();
    let start = Measured::new(flavour, nodes, &load);
    let (load, mut trials) = (CpuLoad::now(), Trials::of(spec));
    // Each node dies once, so the ring damps none of them.
    let deaths: Vec<Cut> = (0..RACKS)
        .map(|rack| {
            let victims: Vec<NodeNumber> =
                (1..=nodes).filter(|node| node % RACKS == rack).collect();
            trials.kill_all(&victims)
        })
        .collect();
    let measured = Measured::new(flavour, nodes, &load);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let lost = deaths.iter().map(|death| ms(death.replaced)).collect();
    let back = deaths.iter().map(|death| ms(death.healed)).collect();
    vec![
        start.row("cluster start", "ms", vec![ms(started)], f64::INFINITY),
        measured.row(
            "new membership after a quarter is killed",
            "ms",
            lost,
            f64::INFINITY,
        ),
        measured.row("that quarter rejoins", "ms", back, f64::INFINITY),
    ]
}

fn bytes(flavour: Flavour, nodes: NodeNumber) -> Vec<Row> {
    let cluster = Cluster::start(Spec {
        flavour,
        nodes,
        token_ms: None,
        ..Spec::default()
    });
    cluster.network().split_batches();
    let options = ClientOptions {
        size: Some(LARGE_BYTES),
        verify: false,
        ..ClientOptions::default()
    };
    let mut clients = cluster.clients(&options);
    let look = || -> Vec<u64> {
        (1..=nodes)
            .map(|node| cluster.network().sent(node).bytes)
            .collect()
    };
    let (load, before) = (CpuLoad::now(), look());
    clients
        .iter_mut()
        .for_each(|client| client.command(&format!("expect {LARGE_MESSAGES}")));
    clients[0].command(&format!("send {LARGE_MESSAGES}"));
    let reports: Vec<_> = clients
        .iter_mut()
        .map(|client| client.wait_reached(0))
        .collect();
    let (measured, after) = (Measured::new(flavour, nodes, &load), look());
    clients.into_iter().map(Client::quit).for_each(drop);
    let payload = (LARGE_MESSAGES * LARGE_BYTES) as f64;
    let mut sent = after
        .iter()
        .zip(&before)
        .map(|(after, before)| (after - before) as f64 / payload);
    let sender = sent.next().into_iter().collect();
    let end = reports
        .iter()
        .map(|report| report.last_delivery_ns)
        .max()
        .unwrap_or_default();
    let seconds = (end - reports[0].first_send_ns) as f64 / 1e9;
    vec![
        measured.row("bytes sent per payload byte, sender", "", sender, BYTES_MAX),
        measured.row(
            "bytes sent per payload byte, other nodes",
            "",
            sent.collect(),
            f64::INFINITY,
        ),
        measured.row(
            "payload",
            "MB/s",
            vec![payload / seconds / 1e6],
            f64::INFINITY,
        ),
    ]
}

impl Measured {
    /// `load`: that at the start of the measurement, which ends now.
    fn new(flavour: Flavour, nodes: NodeNumber, load: &CpuLoad) -> Self {
        Self {
            flavour,
            nodes,
            busy_percent: load.busy_percent(),
        }
    }

    fn row(
        &self,
        what: impl Into<String>,
        unit: &'static str,
        samples: Vec<f64>,
        bound: f64,
    ) -> Row {
        let Self {
            flavour,
            nodes,
            busy_percent,
        } = *self;
        Row {
            what: what.into(),
            unit,
            flavour,
            nodes,
            samples,
            bound,
            busy_percent,
        }
    }
}

impl Row {
    /// The median, the 99th percentile and the largest sample. `None` if nothing was measured.
    fn summary(&self) -> Option<[f64; 3]> {
        let mut sorted = self.samples.clone();
        sorted.sort_by(f64::total_cmp);
        (!sorted.is_empty()).then(|| [50, 99, 100].map(|percent| percentile(&sorted, percent)))
    }

    fn is_within(&self) -> bool {
        self.summary().is_some_and(|[_, p99, _]| p99 <= self.bound)
    }

    fn json(&self) -> Value {
        let Self {
            what,
            unit,
            flavour,
            nodes,
            samples,
            bound,
            busy_percent,
        } = self;
        let [median, p99, max] = self
            .summary()
            .map(|figures| figures.map(Some))
            .unwrap_or_default();
        let bound = bound.is_finite().then_some(bound);
        json!({ "figure": what, "unit": unit, "daemon": flavour.to_string(), "nodes": nodes, "trials": samples.len(),
            "median": median, "p99": p99, "max": max, "bound": bound, "ok": self.is_within(),
            "busy_percent": busy_percent })
    }

    /// The row of the table.
    fn line(&self) -> String {
        let Self {
            what,
            unit,
            flavour,
            nodes,
            samples,
            bound,
            busy_percent,
        } = self;
        let show = |value: f64| format!("{} {unit}", rounded(value)).trim_end().to_owned();
        let [median, p99, max] = self
            .summary()
            .map(|figures| figures.map(show))
            .unwrap_or_default();
        let verdict = if self.is_within() { "" } else { ", OVER" };
        let bound = if bound.is_finite() {
            show(*bound) + verdict
        } else {
            String::new()
        };
        let trials = samples.len();
        format!(
            "| {what} | {flavour} | {nodes} | {trials} | {median} | {p99} | {max} | {bound} | {busy_percent:.0} % |"
        )
    }
}

const HEADING: &str = "| figure | daemon | nodes | trials | median | p99 | max | bound | CPU load |\n\
                       |---|---|---:|---:|---:|---:|---:|---:|---:|";
/// In larger clusters, one trial of Debian's corosync takes up to a minute.
const DEBIAN_NODES_MAX: NodeNumber = 8;
/// How long a fault of a link lasts.
const FAULT: Duration = Duration::from_millis(1_500);
/// The time from the first ring to the measurement of the idle daemons, and the time of the
/// measurement. After packets that were lost while others started, links are watched for some time.
const IDLE_START: Duration = Duration::from_secs(60);
const IDLE: Duration = Duration::from_secs(20);
/// For [`Part::Rack`], the nodes are in so many racks.
const RACKS: NodeNumber = 4;
/// How many times longer than the limit of other trials [`Part::Quiet`] takes.
const QUIET_LIMITS: u32 = 2;
/// The most changes of one trial that are shown.
const CHANGES_SHOWN: usize = 10;
/// The number and size of the messages for [`Part::Bytes`].
const LARGE_MESSAGES: usize = 100;
const LARGE_BYTES: usize = 1_000_000;
/// Bounds for the 99th percentiles.
const GAP_MAX: f64 = 250.0;
const IDLE_PERCENT_MAX: f64 = 0.3;
const IDLE_PACKETS_MAX: f64 = 20.0;
const KILL_MAX: f64 = 500.0;
const CUT_MAX: f64 = 1_500.0;
const BYTES_MAX: f64 = 1.5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_its_bound_and_says_if_it_is_exceeded_or_nothing_was_measured() {
        let measured = Measured {
            flavour: Flavour::Ours,
            nodes: 3,
            busy_percent: 6.4,
        };
        let row = |samples: &[f64], bound| measured.row("idle", "ms", samples.to_vec(), bound);
        let rows = [
            row(&[3.0, 200.0, 1.5], 250.0),
            row(&[251.0], 250.0),
            row(&[], f64::INFINITY),
        ];
        assert_eq!(
            rows.each_ref().map(Row::line),
            [
                "| idle | this daemon | 3 | 3 | 3.00 ms | 200 ms | 200 ms | 250 ms | 6 % |",
                "| idle | this daemon | 3 | 1 | 251 ms | 251 ms | 251 ms | 250 ms, OVER | 6 % |",
                "| idle | this daemon | 3 | 0 |  |  |  |  | 6 % |",
            ]
        );
        assert_eq!(rows.each_ref().map(Row::is_within), [true, false, false]);
        assert_eq!(rows[2].json()["median"], Value::Null);
    }
}
