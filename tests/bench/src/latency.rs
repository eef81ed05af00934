//! The latency of a small message: to another node and back, and back to its sender.
//!
//! Only the first includes the network. A node that holds the token delivers its own agreed message before any peer has it.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use lab::{Cluster, Process, compile_file, trials::percentile};

use crate::{
    candidate::{Candidate, ETHERNET_MTU, in_turn},
    half_load::HalfLoad,
    units::{readable, time},
};

/// The latencies of several clusters.
#[derive(Debug)]
pub(crate) struct Latency {
    pub(crate) cases: Vec<LatencyCase>,
    /// The background load of each cluster.
    loads: Vec<HalfLoad>,
}

/// One cluster, measured in one way.
#[derive(Debug)]
pub(crate) struct LatencyCase {
    pub(crate) path: &'static str,
    /// The rate of the background load, if there is any.
    pub(crate) load_per_s: Option<f64>,
    pub(crate) daemon: &'static str,
    ascending_us: Vec<f64>,
}

pub(crate) const NODE_TO_NODE: &str = "node A to node B and back";
pub(crate) const SELF_DELIVERY: &str = "until the sender receives its own message";

impl Latency {
    /// Measures clusters of at least three nodes alternately: idle, and at half load.
    pub(crate) fn measure(rings: &mut [Candidate], turns: usize) -> Self {
        let _echoes: Vec<Process> = rings.iter().map(|ring| start_echo(ring.cluster())).collect();
        let paths = [(NODE_TO_NODE, "ping"), (SELF_DELIVERY, "self")];
        let mut cases = Vec::new();
        for (path, mode) in paths {
            let times = in_turn(rings, turns, |_, ring| turn(ring, mode));
            cases.extend(
                rings.iter().zip(times).map(|(ring, times)| LatencyCase::new(path, None, ring, times)),
            );
        }
        let loads = rings.iter().map(|ring| HalfLoad::of_others(ring.cluster())).collect();
        let mut latency = Self { cases, loads };
        for (path, mode) in paths {
            latency.add_loaded(path, rings, turns, |ring| turn(ring, mode));
        }
        latency
    }

    /// Adds two cases that show how much of the latency under load is spent waiting for a CPU: the client has real-time priority,
    /// or it uses an idle cluster that shares only the CPUs with the loaded one.
    pub(crate) fn add_scheduling_cases(&mut self, rings: &mut [Candidate], turns: usize) {
        self.add_loaded("own message, client with real-time priority", rings, turns, |ring| {
            let words = ["--rr", "1", &cpg_roundtrip().to_string_lossy(), "self", TRIPS];
            round_trips(ring.cluster(), Path::new("chrt"), words)
        });
        let idle = Candidate::start("idle", rings[0].cluster().spec().clone(), ETHERNET_MTU);
        self.add_loaded("own message, on an idle cluster beside it", &mut rings[..1], turns, |_| {
            turn(&idle, "self")
        });
    }

    fn add_loaded(
        &mut self,
        path: &'static str,
        rings: &mut [Candidate],
        turns: usize,
        measure: impl Fn(&Candidate) -> Vec<u64>,
    ) {
        let times = in_turn(rings, turns, |index, ring| self.loads[index].during(|| measure(ring)));
        for ((ring, load), times) in rings.iter().zip(&self.loads).zip(times) {
            self.cases.push(LatencyCase::new(path, Some(load.messages_per_s()), ring, times));
        }
    }

    /// A Markdown table of all cases.
    pub(crate) fn table(&self) -> String {
        let mut text =
            "| path | background load | daemon | median | p90 | p99 |\n|---|---:|---|---:|---:|---:|\n"
                .to_owned();
        for case in &self.cases {
            let load = case.load_per_s.map_or("none".to_owned(), |rate| format!("{} msg/s", readable(rate)));
            let [median, p90, p99] = [50, 90, 99].map(|percent| time(case.percentile_us(percent)));
            text += &format!("| {} | {load} | {} | {median} | {p90} | {p99} |\n", case.path, case.daemon);
        }
        text
    }
}

impl LatencyCase {
    fn new(path: &'static str, load_per_s: Option<f64>, ring: &Candidate, turns_ns: Vec<Vec<u64>>) -> Self {
        let mut ascending_us: Vec<f64> = turns_ns.into_iter().flatten().map(|ns| ns as f64 / 1e3).collect();
        ascending_us.sort_by(f64::total_cmp);
        Self { path, load_per_s, daemon: ring.name(), ascending_us }
    }

    pub(crate) fn percentile_us(&self, percent: usize) -> f64 {
        percentile(&self.ascending_us, percent)
    }
}

fn start_echo(cluster: &Cluster) -> Process {
    Process::start(
        cluster.command(2, cpg_roundtrip()).arg("echo"),
        &cluster.node(2).directory().join("echo.log"),
    )
}

fn turn(ring: &Candidate, mode: &str) -> Vec<u64> {
    round_trips(ring.cluster(), cpg_roundtrip(), [mode, TRIPS])
}

/// Runs a client on node 1 that prints one time per line, in nanoseconds.
pub(crate) fn round_trips<A: AsRef<OsStr>>(
    cluster: &Cluster,
    client: &Path,
    arguments: impl IntoIterator<Item = A>,
) -> Vec<u64> {
    let output = cluster.run_on(1, client, arguments);
    assert!(
        output.status.success(),
        "{client:?}: {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.parse().expect("nanoseconds")).collect()
}

/// The compiled libcpg client.
pub(crate) fn cpg_roundtrip() -> &'static Path {
    static CLIENT: OnceLock<PathBuf> = OnceLock::new();
    let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/c/cpg_roundtrip.c"));
    CLIENT.get_or_init(|| compile_file(source, &["-lcpg"]))
}

/// Round trips in one turn.
const TRIPS: &str = "300";
