//! `ring-bench`: measures the throughput of three nodes with real libcpg clients. All nodes send, and every packet is
//! encrypted.
//!
//! The program prints Markdown tables. It has no limits to check; run it on a quiet machine. With `--with-corosync`,
//! each figure is also measured with Debian's corosync, alternately in the same run. The ratio is then meaningful even
//! if other programs disturb the figures themselves.
//!
//! ```text
//! cargo run --release -p bench --bin ring-bench -- --page docs/reference/performance.md
//! ```
//!
//! This measures all figures of that page beside corosync, and writes its tables and pictures.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::Parser;
use lab::{
    Crypto, Flavour, NodeNumber, Spec,
    bench::{
        Candidate, Cost, ETHERNET_MTU, Latency, Rate, median_by, median_ratio,
        page::{self, Effort},
        streams,
    },
    sandbox::{self, Place},
};

/// Measures a ring of real daemons with real clients.
#[derive(Clone, Debug, Parser)]
#[command(name = "ring-bench")]
struct Arguments {
    /// Measure all figures of this page beside Debian's corosync, and write its tables and pictures.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["with_corosync", "only_corosync", "against",
        "against_totem", "nodes", "senders", "rates", "sizes", "mtu", "clear", "frames", "calls", "round_trips"])]
    page: Option<PathBuf>,
    /// Measure Debian's corosync as well, and print the ratio.
    #[arg(long)]
    with_corosync: bool,
    /// Measure only Debian's corosync.
    #[arg(long, conflicts_with = "with_corosync")]
    only_corosync: bool,
    /// Measure another build of our daemon as well, from this file, and print the ratio of this one to it.
    #[arg(long, conflicts_with_all = ["with_corosync", "only_corosync"])]
    against: Option<PathBuf>,
    /// Measure our daemon with this line in its `[totem]` section as well, and print the ratio.
    #[arg(long, conflicts_with_all = ["with_corosync", "only_corosync"])]
    against_totem: Option<String>,
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    nodes: NodeNumber,
    /// Number of nodes that send. By default, all do.
    #[arg(long)]
    senders: Option<NodeNumber>,
    /// Measure no throughput, but what the daemons need for these numbers of messages a second from one node.
    #[arg(long, value_delimiter = ',')]
    rates: Vec<u32>,
    /// Message sizes in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [64, 1024, 8192, 65_536, 1_047_552])]
    sizes: Vec<usize>,
    /// Measurements of each size; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Approximate duration of one measurement, in seconds.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Duration of the measurement on the idle ring, in seconds.
    #[arg(long, default_value_t = 10)]
    idle_seconds: u64,
    /// MTU of all interfaces, in bytes.
    #[arg(long, default_value_t = ETHERNET_MTU)]
    mtu: u32,
    /// Send packets unencrypted.
    #[arg(long)]
    clear: bool,
    /// Print for each size: frames sent in a visit of the token, retransmissions per 1,000 frames, and CPU time
    /// of all daemons for each frame. The CPU time is more reliable than rates if other programs run.
    #[arg(long, conflicts_with_all = ["with_corosync", "only_corosync"])]
    frames: bool,
    /// Measure no throughput, but the system calls of the last node's main loop for each visit of the token. With fewer
    /// senders than nodes, that node only receives. Needs strace.
    #[arg(long, conflicts_with_all = ["with_corosync", "only_corosync", "rates", "frames"])]
    calls: bool,
    /// Measure no throughput, but the round trip of a small message: alone, and at half load.
    #[arg(long, conflicts_with_all = ["nodes", "senders", "rates", "sizes", "frames", "calls"])]
    round_trips: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // The page has the figures of what people install.
    let packaged = arguments.page.is_some().then(sandbox::packaged);
    match sandbox::enter() {
        Place::Inside => {
            match (&arguments.page, packaged) {
                (Some(page), Some(daemon)) => page::renew(page, arguments.effort(), &daemon),
                _ => measure(&arguments),
            }
            ExitCode::SUCCESS
        }
        Place::Done(code) => code,
        Place::Refused(reason) => {
            eprintln!("ring-bench: {reason}");
            ExitCode::FAILURE
        }
    }
}

impl Arguments {
    fn senders(&self) -> NodeNumber {
        self.senders.unwrap_or(self.nodes).clamp(1, self.nodes)
    }

    fn effort(&self) -> Effort {
        Effort {
            rounds: self.rounds,
            duration: Duration::from_secs_f64(self.seconds),
            idle: Duration::from_secs(self.idle_seconds),
        }
    }
}

fn measure(arguments: &Arguments) {
    let crypto = if arguments.clear { Crypto::Off } else { Crypto::On };
    let spec = |flavour| Spec { flavour, nodes: arguments.nodes, crypto, token_ms: None, ..Spec::default() };
    let (ours, debian) = (("ours", spec(Flavour::Ours)), ("Debian corosync 3", spec(Flavour::Debian)));
    let other = Spec {
        build: arguments.against.clone(),
        totem: arguments.against_totem.clone().unwrap_or_default(),
        ..spec(Flavour::Ours)
    };
    let specs = match (arguments.with_corosync, arguments.only_corosync) {
        (true, _) => vec![ours, debian],
        (_, true) => vec![debian],
        _ if arguments.against.is_some() || arguments.against_totem.is_some() => vec![ours, ("other", other)],
        _ => vec![ours],
    };
    let mut candidates = Vec::new();
    println!("\n| daemon | start to ring | idle CPU of a core, each daemon | resident, each daemon |");
    println!("|---|---|---|---|");
    for (name, spec) in specs {
        let mut candidate = Candidate::start(name, spec, arguments.mtu);
        let idle = candidate.idle(arguments.effort().idle);
        let cpu: Vec<_> = idle.iter().map(|idle| format!("{:.2} %", idle.cpu_percent)).collect();
        let memory: Vec<_> = idle.iter().map(|idle| format!("{:.1} MiB", idle.resident_mib)).collect();
        let start = candidate.start_to_ring().as_secs_f64();
        println!("| {name} | {start:.3} s | {} | {} |", cpu.join(", "), memory.join(", "));
        candidates.push(candidate);
    }
    if !arguments.rates.is_empty() {
        return print_costs(arguments, &mut candidates);
    }
    if arguments.round_trips {
        let names: Vec<_> = candidates.iter().map(Candidate::name).collect();
        return print!("\n{}", Latency::measure(&mut candidates).table(&names));
    }
    if arguments.calls {
        return print_calls(arguments, &mut candidates);
    }
    let headings = candidates.iter().map(|ring| format!(" {} messages/s | MB/s | CPU |", ring.name()));
    let (ratio, rule) =
        if candidates.len() == 2 { (" ratio | ratio of the CPU times |", "---|---|") } else { ("", "") };
    println!("\n| bytes |{}{ratio}", headings.collect::<String>());
    println!("|---|{}{rule}", "---|---|---|".repeat(candidates.len()));
    for &size in &arguments.sizes {
        let before: Vec<_> =
            candidates.iter_mut().map(|candidate| arguments.frames.then(|| candidate.frames())).collect();
        print_row(arguments, &mut candidates, size);
        for (candidate, before) in candidates.iter_mut().zip(before) {
            if let Some(before) = before {
                println!("    {}: {}", candidate.name(), candidate.frames().since(before));
            }
        }
    }
}

/// The CPU time is that of all daemons for one message. A ratio is the median of the ratios of all rounds, because the
/// machine's speed changes less within a round.
fn print_row(arguments: &Arguments, candidates: &mut [Candidate], size: usize) {
    let Effort { rounds, duration, .. } = arguments.effort();
    let results = streams(candidates, size, arguments.senders(), rounds, duration);
    print!("| {size} |");
    for rates in &results {
        let rate = median_by(rates.clone(), |rate| rate.messages_per_s);
        print!(" {:.0} | {:.1} | {:.1} us |", rate.messages_per_s, rate.bytes_per_s / 1e6, rate.cpu_us);
    }
    if let [ours, theirs] = &results[..] {
        for figure in [|rate: &Rate| rate.messages_per_s, |rate: &Rate| rate.cpu_us] {
            let [ours, theirs] = [ours, theirs].map(|rates| rates.iter().map(figure).collect::<Vec<_>>());
            print!(" {:.2} |", median_ratio(&ours, &theirs));
        }
    }
    println!();
}

fn print_costs(arguments: &Arguments, candidates: &mut [Candidate]) {
    println!("\n| messages/s | daemon | all daemons, of a core | datagrams a message |");
    println!("|---|---|---|---|");
    for &rate in &arguments.rates {
        for candidate in &mut *candidates {
            let Cost { cpu_percent, datagrams, .. } =
                candidate.cost(rate.max(1), arguments.effort().duration);
            println!("| {rate} | {} | {cpu_percent:.1} % | {datagrams:.1} |", candidate.name());
        }
    }
}

fn print_calls(arguments: &Arguments, candidates: &mut [Candidate]) {
    println!("\n| bytes | daemon | system calls a visit | by name |");
    println!("|---|---|---|---|");
    for &size in &arguments.sizes {
        for candidate in &mut *candidates {
            let calls = candidate.calls(size, arguments.senders(), arguments.effort().duration);
            let all: f64 = calls.iter().map(|(_, count)| count).sum();
            let frequent = calls.iter().filter(|(_, count)| *count >= 0.01);
            let names: Vec<_> = frequent.map(|(name, count)| format!("{name} {count:.2}")).collect();
            println!("| {size} | {} | {all:.1} | {} |", candidate.name(), names.join(", "));
        }
    }
}
