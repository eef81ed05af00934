//! The CPU time and memory that a healthy cluster needs.

use std::time::Duration;

use lab::{Flavour, Spec};

use super::pages::Section;
use crate::{
    candidate::{Candidate, in_turn, median_by},
    cpu_load::CpuLoad,
    units::readable,
};

pub(super) fn resources(rounds: usize, duration: Duration) -> Section {
    let mut rings = [Flavour::Ours, Flavour::Debian].map(|flavour| {
        Candidate::start(Spec {
            flavour,

            ..Spec::default().shipped()
        })
    });
    let load = CpuLoad::now();
    let idle = rings.each_mut().map(|ring| ring.idle(duration * 5));
    let busy_percent = load.busy_percent();
    let row = |what: &str, cell: &dyn Fn(usize) -> String| [what.to_owned(), cell(0), cell(1)];
    let memory = row("Memory per node, idle", &|index| {
        format!(
            "{:.1} MiB",
            median_by(idle[index].clone(), |node| node.resident_mib).resident_mib
        )
    });
    let mut rows = vec![
        memory,
        row("CPU usage of all daemons, idle", &|index| {
            format!(
                "{} %",
                readable(idle[index].iter().map(|node| node.cpu_percent).sum())
            )
        }),
    ];
    for per_second in RATES {
        let costs = in_turn(&mut rings, rounds, |ring| ring.cost(per_second, duration)).into_iter();
        let costs: Vec<_> = costs
            .map(|costs| median_by(costs, |cost| cost.cpu_percent))
            .collect();
        rows.push(row(
            &format!("CPU usage of all daemons at {per_second} msg/s"),
            &|index| format!("{} %", readable(costs[index].cpu_percent)),
        ));
        rows.push(row(
            &format!("Packets per message at {per_second} msg/s"),
            &|index| readable(costs[index].datagrams),
        ));
    }
    let table: String = rows
        .iter()
        .map(|row| format!("| {} |\n", row.join(" | ")))
        .collect();
    let markdown = format!(
        "| | this daemon | corosync |\n|---|---:|---:|\n{table}\n\
         Messages of 64 B; 100 % is one core. The host's CPU load was {busy_percent:.0} % while both clusters were idle.\n"
    );
    Section {
        markdown,
        ..Section::default()
    }
}

/// Messages per second.
const RATES: [u32; 2] = [100, 1000];
