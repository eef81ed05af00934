//! The figures of a node failure: the time until the survivors have the new membership.
//!
//! Each trial has a new cluster. A trial mostly waits for timeouts, so a few run at the same time.
//! Their faults are staggered, and none is injected before all clusters have started, so that they
//! rarely compete for the CPUs.

use std::{panic::resume_unwind, thread, time::Duration};

use lab::{ClientOptions, Cluster, Flavour, NodeNumber, Spec, now_ns, trials::Summary};

use super::pages::Section;
use crate::units::time;

#[derive(Clone, Copy, Debug)]
enum Outage {
    /// The daemon gets SIGKILL, and its host keeps running.
    Killed,
    /// All packets of the node are dropped without an error, as after a power failure.
    Dead,
}

const OUTAGES: [(Outage, &str); 2] = [
    (Outage::Killed, "`kill -9` of the daemon"),
    (Outage::Dead, "a dead machine (silent cut)"),
];

/// A daemon and its configuration file.
struct Contender {
    name: &'static str,
    spec: Spec,
}

impl Contender {
    /// With default timeouts.
    fn new(name: &'static str, flavour: Flavour, hosts: bool) -> Self {
        Self {
            name,
            spec: Spec {
                flavour,
                hosts,
                token_ms: None,
                ..Spec::default()
            },
        }
    }

    fn start(&self) -> Cluster {
        let mut cluster = Cluster::new(self.spec.clone());
        // Several corosync daemons with real-time priority can starve a small host during a fault.
        let system = if self.spec.flavour == Flavour::Debian {
            "  sched_rr: no\n"
        } else {
            ""
        };
        for node in NODES {
            cluster
                .node(node)
                .edit_config(|text| text.replace("system {\n", &format!("system {{\n{system}")));
            cluster.start_node(node);
        }
        for node in NODES {
            cluster.node_mut(node).wait_ready();
        }
        cluster
    }

    /// The `token` and `consensus` timeouts that a running daemon reports, in milliseconds.
    fn timeouts(&self) -> [u32; 2] {
        let cluster = self.start();
        ["token", "consensus"].map(|name| {
            let key = format!("runtime.config.totem.{name}");
            let output = cluster.run_on(1, "/usr/sbin/corosync-cmapctl", ["-g", &key]);
            let text = String::from_utf8_lossy(&output.stdout);
            let value = text
                .split_whitespace()
                .last()
                .and_then(|value| value.parse().ok());
            value.unwrap_or_else(|| panic!("{key}: {output:?}"))
        })
    }
}

pub(super) fn membership(trials: usize) -> Section {
    let fast = Contender::new("this daemon, fast detection", Flavour::Ours, false);
    let [compatible, theirs] = with_the_same_file();
    let ([our_token, our_consensus], [their_token, their_consensus]) =
        (fast.timeouts(), theirs.timeouts());
    let mut tuned = Contender::new(
        "corosync with the timeouts of fast detection",
        Flavour::Debian,
        true,
    );
    tuned.spec.token_ms = Some(our_token);
    let contenders = [fast, compatible, theirs, tuned];
    let table = compare(&contenders, |contender, outage| {
        let prepare = || {
            let cluster = contender.start();
            let clients = cluster.clients(&ClientOptions::default());
            thread::sleep(SETTLE);
            (clients, cluster)
        };
        overlap(
            trials,
            Duration::from_millis(330),
            prepare,
            |trial, (clients, cluster)| {
                let victim = NODES[trial % NODES.len()];
                let survivors = survivors(victim)
                    .into_iter()
                    .map(u32::from)
                    .collect::<Vec<_>>();
                let mut watchers: Vec<_> = NODES
                    .iter()
                    .zip(clients)
                    .filter(|(node, _)| **node != victim)
                    .collect();
                let marks: Vec<_> = watchers
                    .iter_mut()
                    .map(|(_, client)| client.mark())
                    .collect();
                let failed_at = now_ns();
                outage.inject(cluster, victim);
                let times = watchers
                    .iter_mut()
                    .zip(marks)
                    .map(|((_, client), mark)| client.wait_ring(mark, &survivors));
                Duration::from_nanos(times.max().expect("survivors") - failed_at)
            },
        )
    });
    let defaults = format!(
        "The default timeouts differ: `token` {our_token} ms and `consensus` {our_consensus} ms with fast detection,\n\
         {their_token} ms and {their_consensus} ms in a `corosync.conf`."
    );
    Section {
        markdown: format!("{table}\n{defaults}\n"),
        ..Section::default()
    }
}

/// This daemon and corosync with a `corosync.conf` that has no timeouts.
fn with_the_same_file() -> [Contender; 2] {
    [
        Contender::new("this daemon, the same `corosync.conf`", Flavour::Ours, true),
        Contender::new("corosync", Flavour::Debian, true),
    ]
}

/// Measures each outage with each contender. Returns the table of all results.
fn compare(
    contenders: &[Contender],
    measure: impl Fn(&Contender, Outage) -> Vec<Duration>,
) -> String {
    let mut table =
        "| after | daemon | trials | median | min | max |\n|---|---|---:|---:|---:|---:|\n"
            .to_owned();
    for (outage, label) in OUTAGES {
        for contender in contenders {
            let name = contender.name;
            let Summary {
                count,
                min_ms,
                median_ms,
                max_ms,
                ..
            } = Summary::new(&measure(contender, outage));
            let [median, min, max] = [median_ms, min_ms, max_ms].map(|ms| time(ms * 1e3));
            table += &format!("| {label} | {name} | {count} | {median} | {min} | {max} |\n");
        }
    }
    table
}

/// Runs the trials in batches. The clusters of a batch are prepared together. Then their trials
/// start `stagger` apart.
fn overlap<T: Send>(
    trials: usize,
    stagger: Duration,
    prepare: impl Fn() -> T + Sync,
    trial: impl Fn(usize, &mut T) -> Duration + Sync,
) -> Vec<Duration> {
    let mut times = Vec::new();
    for first in (0..trials).step_by(BATCH) {
        let mut clusters = in_parallel(first..trials.min(first + BATCH), |_| prepare());
        times.extend(in_parallel(
            clusters.iter_mut().enumerate(),
            |(index, cluster)| {
                thread::sleep(stagger * index as u32);
                trial(first + index, cluster)
            },
        ));
    }
    times
}

fn in_parallel<I: Send, O: Send>(
    inputs: impl Iterator<Item = I>,
    work: impl Fn(I) -> O + Sync,
) -> Vec<O> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = inputs
            .map(|input| scope.spawn(move || work(input)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    })
}

impl Outage {
    fn inject(self, cluster: &mut Cluster, victim: NodeNumber) {
        match self {
            Self::Killed => {
                cluster.node_mut(victim).kill();
            }
            Self::Dead => {
                cluster.network().cut(&[victim], &survivors(victim));
                // Only now: before the cut, the host would tell its peers that the daemon is gone.
                cluster.node_mut(victim).kill();
                if cluster.spec().hosts {
                    cluster.host(victim).kill_all();
                }
            }
        }
    }
}

fn survivors(victim: NodeNumber) -> Vec<NodeNumber> {
    NODES.into_iter().filter(|&node| node != victim).collect()
}

const NODES: [NodeNumber; 3] = [1, 2, 3];
/// The most clusters that run at the same time.
const BATCH: usize = 3;
/// How long a new cluster is left alone, so that the fault hits an idle one.
const SETTLE: Duration = Duration::from_secs(2);
