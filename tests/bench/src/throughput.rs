//! `bench throughput`, `cpu`, `syscalls` and `latency`: single Markdown tables for this build, alone or alternating with
//! corosync, another build or another setting. There are no limits to check; run them on a quiet machine.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use lab::{Crypto, Flavour, NodeNumber, Spec};

use crate::{
    candidate::{Candidate, Cost, ETHERNET_MTU, Rate, median_by, median_ratio, streams},
    latency::Latency,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Measurement {
    /// Measure throughput and CPU time per message.
    Throughput {
        #[command(flatten)]
        traffic: Traffic,
        /// Measurements of each size; the median counts.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Also print frames per token visit, retransmissions and CPU time per frame.
        #[arg(long, conflicts_with_all = ["with_corosync", "only_corosync"])]
        frames: bool,
        #[command(flatten)]
        setup: Setup,
    },
    /// Measure CPU usage and packets while one node sends at a fixed rate.
    Cpu {
        /// Messages per second.
        #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 1000])]
        rates: Vec<u32>,
        /// Duration of one measurement.
        #[arg(long, default_value_t = 3.0)]
        seconds: f64,
        #[command(flatten)]
        setup: Setup,
    },
    /// Count the system calls of the last node's main loop per token visit. Needs strace, and does not work with corosync.
    Syscalls {
        #[command(flatten)]
        traffic: Traffic,
        #[command(flatten)]
        setup: Setup,
    },
    /// Measure node-to-node and self-delivery latency, idle and at half load.
    Latency {
        /// Turns of each cluster.
        #[arg(long, default_value_t = 30)]
        turns: usize,
        #[command(flatten)]
        setup: Setup,
    },
}

// What the clients send, as fast as they can. (clap would show a doc comment as the subcommand's help.)
#[derive(Args, Debug)]
pub(crate) struct Traffic {
    /// Number of nodes that send. By default, all do.
    #[arg(long)]
    senders: Option<NodeNumber>,
    /// Message sizes in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [64, 1024, 8192, 65_536, 1_047_552])]
    sizes: Vec<usize>,
    /// Approximate duration of one measurement.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
}

// The clusters that are measured.
#[derive(Args, Debug)]
pub(crate) struct Setup {
    /// Measure Debian's corosync as well.
    #[arg(long)]
    with_corosync: bool,
    /// Measure only Debian's corosync.
    #[arg(long, conflicts_with = "with_corosync")]
    only_corosync: bool,
    /// Measure another build of this daemon as well.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["with_corosync", "only_corosync"])]
    against: Option<PathBuf>,
    /// Measure this daemon with this line in its `[totem]` section as well.
    #[arg(long, value_name = "LINE", conflicts_with_all = ["with_corosync", "only_corosync"])]
    against_totem: Option<String>,
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    nodes: NodeNumber,
    /// Duration of the measurement of the idle daemons, which comes first.
    #[arg(long, default_value_t = 10)]
    idle_seconds: u64,
    /// MTU of all interfaces, in bytes.
    #[arg(long, default_value_t = ETHERNET_MTU)]
    mtu: u32,
    /// Send packets unencrypted.
    #[arg(long)]
    clear: bool,
}

pub(crate) fn run(measurement: &Measurement) {
    match measurement {
        Measurement::Throughput { traffic, rounds, frames, setup } => {
            print_throughput(traffic, *rounds, *frames, &mut setup.start());
        }
        Measurement::Cpu { rates, seconds, setup } => {
            print_costs(rates, Duration::from_secs_f64(*seconds), &mut setup.start());
        }
        Measurement::Syscalls { traffic, setup } => print_calls(traffic, &mut setup.start()),
        Measurement::Latency { turns, setup } => {
            let mut candidates = setup.start();
            let mut latency = Latency::measure(&mut candidates, *turns);
            latency.add_scheduling_cases(&mut candidates, *turns);
            print!("\n{}", latency.table());
        }
    }
}

impl Traffic {
    fn senders(&self, candidate: &Candidate) -> NodeNumber {
        let nodes = candidate.cluster().spec().nodes;
        self.senders.unwrap_or(nodes).clamp(1, nodes)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

impl Setup {
    /// Starts the clusters and prints what they use while idle.
    fn start(&self) -> Vec<Candidate> {
        let crypto = if self.clear { Crypto::Off } else { Crypto::On };
        let spec = |flavour| Spec { flavour, nodes: self.nodes, crypto, token_ms: None, ..Spec::default() };
        let (ours, debian) = (("this daemon", spec(Flavour::Ours)), ("corosync", spec(Flavour::Debian)));
        let other = Spec {
            build: self.against.clone(),
            totem: self.against_totem.clone().unwrap_or_default(),
            ..spec(Flavour::Ours)
        };
        let specs = match (self.with_corosync, self.only_corosync) {
            (true, _) => vec![ours, debian],
            (_, true) => vec![debian],
            _ if self.against.is_some() || self.against_totem.is_some() => vec![ours, ("other", other)],
            _ => vec![ours],
        };
        let mut candidates = Vec::new();
        println!("\n| daemon | cluster start | idle CPU usage of each node | memory of each node |");
        println!("|---|---|---|---|");
        for (name, spec) in specs {
            let mut candidate = Candidate::start(name, spec, self.mtu);
            let idle = candidate.idle(Duration::from_secs(self.idle_seconds));
            let cpu: Vec<_> = idle.iter().map(|idle| format!("{:.2} %", idle.cpu_percent)).collect();
            let memory: Vec<_> = idle.iter().map(|idle| format!("{:.1} MiB", idle.resident_mib)).collect();
            let start = candidate.start_to_ring().as_secs_f64();
            println!("| {name} | {start:.3} s | {} | {} |", cpu.join(", "), memory.join(", "));
            candidates.push(candidate);
        }
        candidates
    }
}

fn print_throughput(traffic: &Traffic, rounds: usize, frames: bool, candidates: &mut [Candidate]) {
    let headings = candidates.iter().map(|ring| format!(" {}, msg/s | MB/s | CPU |", ring.name()));
    let (ratio, rule) =
        if candidates.len() == 2 { (" ratio | ratio of the CPU times |", "---|---|") } else { ("", "") };
    println!("\n| bytes |{}{ratio}", headings.collect::<String>());
    println!("|---|{}{rule}", "---|---|---|".repeat(candidates.len()));
    for &size in &traffic.sizes {
        let before: Vec<_> =
            candidates.iter_mut().map(|candidate| frames.then(|| candidate.frames())).collect();
        print_row(traffic, rounds, candidates, size);
        for (candidate, before) in candidates.iter_mut().zip(before) {
            if let Some(before) = before {
                println!("    {}: {}", candidate.name(), candidate.frames().since(before));
            }
        }
    }
}

/// The CPU time is that of all daemons for one message. A ratio is the median of the ratios of all rounds, because the
/// machine's speed changes less within a round.
fn print_row(traffic: &Traffic, rounds: usize, candidates: &mut [Candidate], size: usize) {
    let results = streams(candidates, size, traffic.senders(&candidates[0]), rounds, traffic.duration());
    print!("| {size} |");
    for rates in &results {
        let rate = median_by(rates.clone(), |rate| rate.messages_per_s);
        print!(" {:.0} | {:.1} | {:.1} µs |", rate.messages_per_s, rate.bytes_per_s / 1e6, rate.cpu_us);
    }
    if let [ours, theirs] = &results[..] {
        for figure in [|rate: &Rate| rate.messages_per_s, |rate: &Rate| rate.cpu_us] {
            let [ours, theirs] = [ours, theirs].map(|rates| rates.iter().map(figure).collect::<Vec<_>>());
            print!(" {:.2} |", median_ratio(&ours, &theirs));
        }
    }
    println!();
}

fn print_costs(rates: &[u32], duration: Duration, candidates: &mut [Candidate]) {
    println!("\n| messages/s | daemon | CPU usage of all daemons | packets per message |");
    println!("|---|---|---|---|");
    for &rate in rates {
        for candidate in &mut *candidates {
            let Cost { cpu_percent, datagrams, .. } = candidate.cost(rate.max(1), duration);
            println!("| {rate} | {} | {cpu_percent:.1} % | {datagrams:.1} |", candidate.name());
        }
    }
}

fn print_calls(traffic: &Traffic, candidates: &mut [Candidate]) {
    println!("\n| bytes | daemon | system calls per token visit | by name |");
    println!("|---|---|---|---|");
    for &size in &traffic.sizes {
        for candidate in &mut *candidates {
            let calls = candidate.calls(size, traffic.senders(candidate), traffic.duration());
            let all: f64 = calls.iter().map(|(_, count)| count).sum();
            let frequent = calls.iter().filter(|(_, count)| *count >= 0.01);
            let names: Vec<_> = frequent.map(|(name, count)| format!("{name} {count:.2}")).collect();
            println!("| {size} | {} | {all:.1} | {} |", candidate.name(), names.join(", "));
        }
    }
}
