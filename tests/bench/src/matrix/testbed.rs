//! One daemon's cluster on one topology, and the measurement of a point on it.

use std::{
    net::UdpSocket,
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Cluster, Network, NodeNumber, Program, Spec, compile_file, eventually, trials::percentile,
};

use super::point::{Point, Senders, Sending, Topology};
use crate::candidate::{Candidate, median_by};

/// A running cluster.
pub(super) struct Testbed(Candidate);

/// What one daemon has reached at one point.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcome {
    /// Messages that the slowest node has delivered.
    pub(crate) messages_per_s: f64,
    /// From a sender to a client on another node. Infinite if nothing has arrived.
    pub(crate) median_us: f64,
    pub(crate) p99_us: f64,
    /// From a sender back to itself: the median.
    pub(crate) own_us: f64,
    /// CPU time of all daemons per message, those of the stream included.
    pub(crate) cpu_us: f64,
    /// The payload that the last node has received from the others.
    pub(crate) received_mbit: f64,
    /// How often a node has lost others from its group.
    pub(crate) evictions: u64,
    pub(crate) stream_per_s: f64,
}

/// A client on each node, all in one group: `c/cpg_load.c`.
struct Group(Vec<Program>);

/// The counters of one client.
struct Tally {
    delivered_per_s: f64,
    foreign_per_s: f64,
    departures: u64,
    foreign_ns: Vec<u64>,
    own_ns: Vec<u64>,
}

impl Testbed {
    pub(super) fn start(spec: &Spec, topology: &Topology) -> Self {
        let cluster = Cluster::new(Spec {
            nodes: topology.nodes,
            links: topology.links,
            ..spec.clone()
        });
        shape(cluster.network(), topology);
        for number in 1..=topology.nodes {
            // The relay stands for the network, so it must be able to preempt the daemons.
            let lower =
                |text: String| text.replace("[system]\n", "[system]\nsched_rr_priority = 50\n");
            cluster.node(number).edit_config(lower);
        }
        Self(Candidate::start_in(cluster))
    }

    /// The median time in which a bare UDP packet gets from one node to a program on another.
    pub(super) fn bare_latency_us(&self) -> f64 {
        let [from, to] = [1, 2].map(|number| {
            let bind = || UdpSocket::bind((Network::address(number), 0)).expect("bind a socket");
            self.0.cluster().network().node(number).enter(bind)
        });
        from.connect(to.local_addr().expect("it is bound"))
            .expect("connect a socket");
        to.set_read_timeout(Some(Duration::from_millis(500)))
            .expect("set a timeout");
        let trip = |_| {
            let start = Instant::now();
            let arrived = from.send(&[0; 64]).and_then(|_| to.recv(&mut [0; 64]));
            arrived.map_or(f64::INFINITY, |_| start.elapsed().as_secs_f64() * 1e6)
        };
        median_by((0..21).map(trip).collect(), |time| *time)
    }

    /// Measures for `duration` after a warm-up. Returns the testbed too, unless the cluster is not
    /// as it was before.
    pub(super) fn measure(mut self, point: &Point, duration: Duration) -> (Outcome, Option<Self>) {
        let cluster = self.0.cluster();
        let mut groups = vec![Group::start(
            cluster,
            "point",
            point.size,
            point.burst,
            point.rate,
        )];
        if point.stream != Sending::NEVER {
            groups.push(Group::start(
                cluster,
                "stream",
                point.stream_size,
                1,
                point.stream,
            ));
            groups[1].0[usize::from(point.stream_node) - 1].say("send");
        }
        let senders = if let Senders::First(count) = point.senders {
            count
        } else {
            point.network.nodes
        };
        groups[0]
            .0
            .iter_mut()
            .take(senders.into())
            .for_each(|client| client.say("send"));
        thread::sleep(duration / 3);

        let cpu_before = self.0.run_time();
        groups.iter_mut().for_each(|group| group.say("measure"));
        thread::sleep(duration);
        groups.iter_mut().for_each(|group| group.say("report"));
        let cpu = self.0.run_time().saturating_sub(cpu_before);
        let tallies: Vec<_> = groups.iter_mut().map(Group::tallies).collect();

        let outcome = Outcome::new(point, &tallies, cpu.div_duration_f64(duration));
        let is_as_before = outcome.evictions == 0 && groups.iter_mut().all(Group::drain);
        (outcome, is_as_before.then_some(self))
    }
}

fn shape(network: &Network, topology: &Topology) {
    let queue_bytes = topology.queue_kb * 1000;
    for number in 1..=topology.nodes {
        network.set_mtu(number, topology.mtu);
        if topology.wire_mbit > 0.0 {
            network.limit_interface(number, topology.wire_mbit, queue_bytes);
            network.limit_port(number, topology.wire_mbit, queue_bytes);
        }
    }
    if topology.port_mbit > 0.0 {
        network.limit_port(topology.nodes, topology.port_mbit, queue_bytes);
    }
    if topology.loss_percent > 0 {
        network.split_batches();
        network.lose(topology.loss_percent);
    }
    if topology.rtt_ms > 0.0 {
        network.delay_all(topology.one_way());
    }
}

impl Outcome {
    /// `groups`: the tallies of the point's clients, and of the stream's. `cores`: the CPU usage of
    /// all daemons.
    fn new(point: &Point, groups: &[Vec<Tally>], cores: f64) -> Self {
        let slowest = |group: &Vec<Tally>| {
            group
                .iter()
                .map(|tally| tally.delivered_per_s)
                .fold(f64::INFINITY, f64::min)
        };
        let (messages_per_s, stream_per_s) =
            (slowest(&groups[0]), groups.get(1).map_or(0.0, slowest));
        let latency_us = |samples: fn(&Tally) -> &[u64], percent| {
            let all = groups[0].iter().flat_map(samples);
            let mut latencies: Vec<f64> = all.map(|&ns| ns as f64 / 1e3).collect();
            latencies.sort_by(f64::total_cmp);
            if latencies.is_empty() {
                f64::INFINITY
            } else {
                percentile(&latencies, percent)
            }
        };
        Self {
            messages_per_s,
            median_us: latency_us(|tally| &tally.foreign_ns, 50),
            p99_us: latency_us(|tally| &tally.foreign_ns, 99),
            own_us: latency_us(|tally| &tally.own_ns, 50),
            cpu_us: cores * 1e6 / (messages_per_s + stream_per_s),
            received_mbit: groups[0]
                .last()
                .map_or(0.0, |last| last.foreign_per_s * point.size as f64 * 8e-6),
            evictions: groups[0]
                .iter()
                .map(|tally| tally.departures)
                .max()
                .unwrap_or(0),
            stream_per_s,
        }
    }

    /// The median of each figure, and all evictions. There must be at least one round.
    pub(super) fn of_rounds(rounds: &[Self]) -> Self {
        let median =
            |figure: fn(&Self) -> f64| median_by(rounds.iter().map(figure).collect(), |one| *one);
        Self {
            messages_per_s: median(|round| round.messages_per_s),
            median_us: median(|round| round.median_us),
            p99_us: median(|round| round.p99_us),
            own_us: median(|round| round.own_us),
            cpu_us: median(|round| round.cpu_us),
            received_mbit: median(|round| round.received_mbit),
            evictions: rounds.iter().map(|round| round.evictions).sum(),
            stream_per_s: median(|round| round.stream_per_s),
        }
    }
}

impl Group {
    fn start(cluster: &Cluster, name: &str, size: usize, burst: u32, rate: Sending) -> Self {
        let nodes = cluster.spec().nodes;
        let start = |number: NodeNumber| {
            let mut command = cluster.command(number, cpg_load());
            command.arg(name).args([
                nodes.to_string(),
                size.to_string(),
                burst.to_string(),
                rate.to_string(),
            ]);
            Program::start(&mut command)
        };
        let mut clients: Vec<_> = (1..=nodes).map(start).collect();
        clients
            .iter_mut()
            .for_each(|client| client.wait_line("ready"));
        Self(clients)
    }

    fn say(&mut self, command: &str) {
        self.0.iter_mut().for_each(|client| client.say(command));
    }

    fn tallies(&mut self) -> Vec<Tally> {
        self.0.iter_mut().map(Tally::read).collect()
    }

    /// Whether all messages that were sent are delivered soon.
    fn drain(&mut self) -> bool {
        self.say("drain");
        let is_drained =
            |client: &mut Program| client.history().iter().any(|line| line == "drained");
        eventually(DRAIN_MAX, || {
            self.0.iter_mut().all(is_drained).then_some(())
        })
        .is_some()
    }
}

impl Tally {
    fn read(client: &mut Program) -> Self {
        let mut numbers = |name| -> Vec<u64> {
            let line = client.wait_word(name);
            line.split_whitespace()
                .map(|word| word.parse().expect("a number"))
                .collect()
        };
        let [nanoseconds, delivered, foreign, departures] = numbers("report")
            .try_into()
            .expect("a report has four counters");
        let per_s = |count: u64| count as f64 * 1e9 / nanoseconds as f64;
        Self {
            delivered_per_s: per_s(delivered),
            foreign_per_s: per_s(foreign),
            departures,
            foreign_ns: numbers("foreign"),
            own_ns: numbers("own"),
        }
    }
}

/// The compiled client.
fn cpg_load() -> &'static Path {
    static CLIENT: OnceLock<PathBuf> = OnceLock::new();
    let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/c/cpg_load.c"));
    CLIENT.get_or_init(|| compile_file(source, &["-lcpg"]))
}

/// If a backlog takes longer than this, it is quicker to start a new cluster.
const DRAIN_MAX: Duration = Duration::from_secs(2);
