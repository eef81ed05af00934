//! `bench syscalls`: the system calls of the last node's main loop per token visit, while clients
//! send as fast as they can.

use std::time::Duration;

use clap::Args;
use lab::{Flavour, NodeNumber, Spec};

use crate::candidate::Candidate;

#[derive(Args, Debug)]
pub(crate) struct Syscalls {
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    nodes: NodeNumber,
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

pub(crate) fn run(options: &Syscalls) {
    let nodes = options.nodes;
    let mut ring = Candidate::start(Spec {
        flavour: Flavour::Ours,
        nodes,
        token_ms: None,
        ..Spec::default()
    });
    let senders = options.senders.unwrap_or(nodes).clamp(1, nodes);
    println!("| bytes | system calls per token visit | by name |\n|---|---|---|");
    for &size in &options.sizes {
        let calls = ring.calls(size, senders, Duration::from_secs_f64(options.seconds));
        let all: f64 = calls.iter().map(|(_, count)| count).sum();
        let frequent = calls.iter().filter(|(_, count)| *count >= 0.01);
        let names: Vec<_> = frequent
            .map(|(name, count)| format!("{name} {count:.2}"))
            .collect();
        println!("| {size} | {all:.1} | {} |", names.join(", "));
    }
}
