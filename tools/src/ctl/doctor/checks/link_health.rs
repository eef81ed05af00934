//! Checks the links between all nodes. Each node reports its own links, so most faults are reported from both ends. If all
//! links of one node have the same fault, the cause is probably there, and only this node is named.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{
    super::blame::{self, Pair},
    cluster_facts::Cluster,
    facts::Link,
    finding::{Finding, Level::Warning},
};

/// Packet loss in percent above which the daemon also logs a warning.
const LOST_PERCENT_MAX: u64 = 5;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Fault {
    Down,
    /// Carries the packet loss in percent.
    Loses,
    /// Carries the path MTU in bytes.
    Narrow,
}

/// Connections with the extent of the fault.
type Pairs = BTreeMap<Pair, u64>;

/// Links that are down, lose packets or have a smaller MTU than others.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (node, facts) in cluster.facts() {
        for link in &facts.no_socket {
            let text =
                format!("no socket on link {link}: the address is not configured, or the port is in use");
            findings.push(Finding::new(Warning, "no_socket", text, "ip -br addr; ss -ulnp").at(node));
        }
    }
    let members = cluster.members().count();
    for ((link, fault), pairs) in faults(cluster) {
        let worst = |covered: &BTreeSet<Pair>| {
            fault.worst(covered.iter().filter_map(|pair| pairs.get(pair)).copied())
        };
        let all: BTreeSet<Pair> = pairs.keys().copied().collect();
        if blame::are_all(all.len(), members) {
            findings.push(fault.finding(link, worst(&all), &BTreeSet::new()));
            continue;
        }
        let ends = blame::ends(all);
        findings.extend(ends.iter().map(|(nodes, covered)| fault.finding(link, worst(covered), nodes)));
    }
    findings
}

fn faults(cluster: &Cluster) -> BTreeMap<(u32, Fault), Pairs> {
    let members: BTreeSet<u32> = cluster.members().collect();
    let mut widest = BTreeMap::<u32, u64>::new();
    for (&link, &mtu) in cluster.facts().flat_map(|(_, facts)| &facts.mtu) {
        let known = widest.entry(link).or_default();
        *known = mtu.max(*known);
    }
    let mut faults = BTreeMap::<(u32, Fault), Pairs>::new();
    for (node, facts) in cluster.facts() {
        for link in facts.links.iter().filter(|link| members.contains(&link.node)) {
            let widest = widest.get(&link.number).copied().unwrap_or(0);
            let Some((fault, extent)) = Fault::of(link, widest) else { continue };
            let pairs = faults.entry((link.number, fault)).or_default();
            let pair = blame::pair(node, link.node);
            let known = pairs.get(&pair).copied();
            pairs.insert(pair, fault.worst(known.into_iter().chain([extent])));
        }
    }
    faults
}

impl Fault {
    fn of(link: &Link, widest: u64) -> Option<(Self, u64)> {
        let is_bad = matches!(link.quality.as_str(), "poor" | "suspect");
        if !link.is_up {
            Some((Self::Down, 0))
        } else if link.lost_percent > LOST_PERCENT_MAX || is_bad {
            Some((Self::Loses, link.lost_percent))
        } else if link.mtu > 0 && link.mtu < widest {
            Some((Self::Narrow, link.mtu))
        } else {
            None
        }
    }

    fn worst(self, extents: impl Iterator<Item = u64>) -> u64 {
        let worst = if self == Self::Narrow { extents.min() } else { extents.max() };
        worst.unwrap_or(0)
    }

    /// `nodes`: one node, a pair, or none for a link as a whole.
    fn finding(self, link: u32, extent: u64, nodes: &BTreeSet<u32>) -> Finding {
        let subject = match nodes.len() {
            0 => format!("link {link} between all nodes"),
            1 => format!("link {link} to several nodes"),
            _ => format!("link {link} between them"),
        };
        let (code, text, remedy) = match self {
            Self::Down => (
                "link_down",
                format!("{subject} is down"),
                "ip -br link; if an interface is down: ip link set DEVICE up",
            ),
            Self::Loses if extent == 0 => (
                "link_late",
                format!("{subject} has high latency"),
                "ip -s link; check load and switch ports",
            ),
            Self::Loses => {
                let text = format!("{subject} has up to {extent} % packet loss");
                ("link_loses", text, "ip -s link; check cables and switch ports")
            }
            Self::Narrow => {
                let text = format!("{subject} has a path MTU of {extent} bytes, lower than elsewhere");
                (
                    "path_mtu",
                    text,
                    "ip link set DEVICE mtu SIZE: all interfaces, tunnels and switch ports need the same MTU",
                )
            }
        };
        let finding = Finding::new(Warning, code, text, remedy);
        match nodes.iter().collect::<Vec<_>>()[..] {
            [node] => finding.at(*node),
            _ => finding.about(nodes.iter().copied()),
        }
    }
}
