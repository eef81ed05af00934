//! The figures of `bench scale`: start, reload and failover by the size of the cluster.

use lab::NodeNumber;

use super::pages::Section;
use crate::{
    scale::{self, Setup},
    units::time,
};

/// The rows of the table. corosync's steps take minutes in larger clusters.
const CLUSTERS: [(NodeNumber, Setup); 7] = [
    (3, Setup::Toml),
    (3, Setup::Corosync),
    (16, Setup::Toml),
    (16, Setup::Corosync),
    (32, Setup::Toml),
    (64, Setup::Toml),
    (128, Setup::Toml),
];

/// The columns.
const STEPS: [&str; 5] = ["cold start", "reload", "crash", "return", "power loss"];

/// # Panics
/// If a step does not end, or this daemon harms a healthy node.
pub(super) fn steps(is_quick: bool) -> Section {
    let mut markdown = format!(
        "| nodes | daemon | {} |\n|---:|---|{}\n",
        STEPS.join(" | "),
        "---:|".repeat(STEPS.len())
    );
    let clusters = if is_quick { &CLUSTERS[..1] } else { &CLUSTERS };
    for &(nodes, setup) in clusters {
        let costs = scale::measure(setup, nodes);
        let cells = STEPS.map(|step| {
            let cost = costs[step];
            format!("{}; {:.1}", time(cost.seconds * 1e6), cost.packets_per_pair)
        });
        let daemon = match setup {
            Setup::Corosync => "corosync",
            Setup::Toml | Setup::Conf => "this daemon",
        };
        markdown += &format!("| {nodes} | {daemon} | {} |\n", cells.join(" | "));
    }
    markdown += "\nEach cell has the time of one run, and the packets that each node sent to each other node meanwhile.\n";
    Section {
        markdown,
        ..Section::default()
    }
}
