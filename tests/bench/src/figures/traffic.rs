//! The figures of a healthy cluster: throughput, latency, CPU and memory.

use std::time::Duration;

use lab::{Flavour, NodeNumber, Spec};

use super::{chart::BarChart, pages::Section};
use crate::{
    candidate::{Candidate, ETHERNET_MTU, in_turn, median_by, streams},
    cpu_load::CpuLoad,
    latency::{Latency, NODE_TO_NODE, SELF_DELIVERY},
    units::{readable, time},
};

pub(super) fn throughput(rounds: usize, duration: Duration) -> Section {
    let mut rings = start();
    let rate = |per_second| format!("{} msg/s", readable(per_second));
    let (mut table, mut rows, mut pairs) = (String::new(), Vec::new(), Vec::new());
    for (senders, (label, size)) in STREAMS {
        let results = streams(&mut rings, size, senders, rounds, duration);
        let [ours, theirs] =
            [0, 1].map(|index| median_by(results[index].clone(), |rate| rate.messages_per_s));
        let rates = [ours.messages_per_s, theirs.messages_per_s];
        let ([our_rate, their_rate], ratio) = (rates.map(rate), rates[0] / rates[1]);
        let (our_cpu, their_cpu) = (time(ours.cpu_us), time(theirs.cpu_us));
        table += &format!(
            "| {senders} | {label} | {our_rate} | {their_rate} | {ratio:.1} | {our_cpu} | {their_cpu} |\n"
        );
        if senders == 1 {
            pairs.push((label, rates));
            if [SMALL, LARGE].contains(&(label, size)) {
                rows.push([format!("Throughput, {label} messages, one sender"), our_rate, their_rate]);
            }
        }
    }
    let subtitle =
        "Three nodes on one host, one sender, encrypted. Higher is better; each pair has its own scale.";
    let chart = BarChart { title: "Throughput by message size", subtitle, pairs, format: rate };
    let markdown = format!(
        "![{}](performance/throughput.svg)\n\n\
         | senders | size | this daemon | corosync | ratio | CPU per message, this daemon | CPU per message, corosync |\n\
         |---:|---:|---:|---:|---:|---:|---:|\n{table}\n\
         Runs per figure: {rounds}, of about {} each. The largest size is {} bytes, the most that libcpg sends unfragmented.\n",
        chart.title,
        time(duration.as_secs_f64() * 1e6),
        readable(LARGE.1 as f64),
    );
    Section { markdown, rows, chart: Some(("throughput.svg".to_owned(), chart.svg())), ..Section::default() }
}

pub(super) fn latency(rounds: usize) -> Section {
    let mut rings = start();
    let latency = Latency::measure(&mut rings, 2 * rounds);
    let idle = |path: &str, percent| {
        let mut cases = latency.cases.iter().filter(|case| case.path == path && case.load_per_s.is_none());
        [(); 2].map(|()| cases.next().expect("a case for each daemon").percentile_us(percent))
    };
    let rows = [NODE_TO_NODE, SELF_DELIVERY].map(|path| {
        let [ours, theirs] = idle(path, 50).map(time);
        [format!("Latency, {path}"), ours, theirs]
    });
    let chart = BarChart {
        title: "Latency from node A to node B and back",
        subtitle: "Three nodes on one host, 64 B, no other load. Lower is better; each pair has its own scale.",
        pairs: [("median", 50), ("p90", 90), ("p99", 99)]
            .map(|(label, percent)| (label, idle(NODE_TO_NODE, percent)))
            .into(),
        format: time,
    };
    Section {
        markdown: format!(
            "![{}](performance/latency.svg)\n\nMessages of 64 B.\n\n{}",
            chart.title,
            latency.table()
        ),
        rows: rows.into(),
        chart: Some(("latency.svg".to_owned(), chart.svg())),
        ..Section::default()
    }
}

pub(super) fn resources(rounds: usize, duration: Duration) -> Section {
    let mut rings = start();
    let load = CpuLoad::now();
    let idle = rings.each_mut().map(|ring| ring.idle(duration * 5));
    let busy_percent = load.busy_percent();
    let row = |what: &str, cell: &dyn Fn(usize) -> String| [what.to_owned(), cell(0), cell(1)];
    let memory = row("Memory per node, idle", &|index| {
        format!("{:.1} MiB", median_by(idle[index].clone(), |node| node.resident_mib).resident_mib)
    });
    let mut rows = vec![
        memory.clone(),
        row("CPU usage of all daemons, idle", &|index| {
            format!("{} %", readable(idle[index].iter().map(|node| node.cpu_percent).sum()))
        }),
    ];
    for per_second in RATES {
        let costs = in_turn(&mut rings, rounds, |_, ring| ring.cost(per_second, duration)).into_iter();
        let costs: Vec<_> = costs.map(|costs| median_by(costs, |cost| cost.cpu_percent)).collect();
        rows.push(row(&format!("CPU usage of all daemons at {per_second} msg/s"), &|index| {
            format!("{} %", readable(costs[index].cpu_percent))
        }));
        rows.push(row(&format!("Packets per message at {per_second} msg/s"), &|index| {
            readable(costs[index].datagrams)
        }));
    }
    let table: String = rows.iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
    let markdown = format!(
        "| | this daemon | corosync |\n|---|---:|---:|\n{table}\n\
         Messages of 64 B; 100 % is one core. The host's CPU load was {busy_percent:.0} % while both clusters were idle.\n"
    );
    Section { markdown, rows: vec![memory], ..Section::default() }
}

/// A cluster of this daemon and one of corosync, with their default settings.
fn start() -> [Candidate; 2] {
    [("this daemon", Flavour::Ours), ("corosync", Flavour::Debian)].map(|(name, flavour)| {
        Candidate::start(name, Spec { flavour, token_ms: None, ..Spec::default() }, ETHERNET_MTU)
    })
}

/// Message sizes: label and bytes.
const SMALL: (&str, usize) = ("64 B", 64);
const LARGE: (&str, usize) = ("1 MiB", 1_047_552);
/// Numbers of senders, and message sizes.
const STREAMS: [(NodeNumber, (&str, usize)); 7] = [
    (1, SMALL),
    (1, ("1 KiB", 1024)),
    (1, ("8 KiB", 8192)),
    (1, ("64 KiB", 65_536)),
    (1, LARGE),
    (3, SMALL),
    (3, LARGE),
];
/// Messages per second.
const RATES: [u32; 2] = [100, 1000];
