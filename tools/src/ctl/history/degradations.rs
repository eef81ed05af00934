//! Incidents that did not change the membership.

use std::collections::BTreeSet;

use super::{Incident, Names, Row, capital, explain::Loss};
use crate::ctl::blame::{self, Pair};

/// A fault between nodes, which both ends may report.
#[derive(Debug)]
struct BadLink<'a> {
    /// The first report.
    row: &'a Row,
    /// The time of the last one.
    last: i64,
    pairs: BTreeSet<Pair>,
}

/// A node whose packets are refused is reported again within this time, as long as it keeps sending.
const REFUSED_MS: i64 = 900_000;

/// Reports of the same fault by the same node follow each other within this time.
const REPEATED_MS: i64 = 30_000;

/// Adds the faults that did not cause the loss of a node.
pub(super) fn add(rows: &[Row], names: &Names, losses: &[Loss], incidents: &mut Vec<Incident>) {
    for row in rows.iter().filter(|row| row.warning) {
        let was_away = |time: i64| losses.iter().any(|loss| loss.node == row.on && loss.covers(time));
        let is_lost = |node: u32| losses.iter().any(|loss| loss.node == node && loss.is_near(row.time));
        let began = row.time - row.lasted_ms.unwrap_or_default();
        let nodes = match row.kind.as_str() {
            "rejected" if is_duplicate(row, rows) => continue,
            "address_taken" if row.nodes.iter().any(|node| is_lost(*node)) => continue,
            "address_taken" | "rejected" | "duplicate_node" | "reload_refused" | "selective_loss" => {
                row.nodes.clone()
            }
            "clock_set" | "copied" | "client_cut_off" | "device_lost" | "disk_failed"
            | "invitation_reused" | "no_socket" | "slow" => {
                vec![row.on]
            }
            "slow_token" if row.nodes.is_empty() => vec![row.on],
            "paused" if was_announced(row, rows) => continue,
            "paused" | "started" | "stopped" if !was_away(row.time) && !was_away(began) => vec![row.on],
            _ => continue,
        };
        let text = names.complete(&row.text);
        let text = if nodes == [row.on] { format!("{}: {text}", names.label(row.on)) } else { text };
        let repeated = if row.kind == "rejected" { REFUSED_MS } else { REPEATED_MS };
        let is_known = |known: &Incident| {
            known.nodes == nodes && known.cause == row.cause() && row.time - known.time <= repeated
        };
        if !incidents.iter().any(is_known) {
            let (cause, text) = (row.cause().to_owned(), format!("{}.", capital(&text)));
            incidents.push(Incident { time: began, nodes, cause, text, effects: Vec::new() });
        }
    }
    for link in bad_links(rows, losses) {
        let nodes: BTreeSet<u32> = link.pairs.iter().flat_map(|pair| [pair.0, pair.1]).collect();
        if blame::are_all(link.pairs.len(), nodes.len()) {
            incidents.push(link.incident(nodes, "between all nodes", rows, names));
            continue;
        }
        for (nodes, _) in blame::ends(link.pairs.clone()) {
            let location = if nodes.len() == 1 { "of" } else { "between" };
            let location = format!("{location} {}", names.list(&nodes));
            incidents.push(link.incident(nodes, &location, rows, names));
        }
    }
}

/// Whether the packets are refused because another machine uses the same node id, which is reported as well.
fn is_duplicate(row: &Row, rows: &[Row]) -> bool {
    let is_other = |other: &Row| {
        let is_same = other.kind == "duplicate_node" && other.nodes == row.nodes;
        is_same && (other.time - row.time).abs() <= REPEATED_MS
    };
    row.cause() == "other_address" && rows.iter().any(is_other)
}

/// Whether the pause of this row was announced, so that the others waited.
fn was_announced(row: &Row, rows: &[Row]) -> bool {
    let is_about_it = |other: &&Row| {
        let is_one = ["pause_expected", "pause_over"].contains(&other.kind.as_str());
        is_one && other.on == row.on && other.nodes == [row.on] && other.time < row.time
    };
    let last = rows.iter().filter(is_about_it).max_by_key(|other| other.time);
    last.is_some_and(|last| last.kind == "pause_expected")
}

/// The faults between nodes, except those that explain the loss of one.
fn bad_links<'a>(rows: &'a [Row], losses: &[Loss]) -> Vec<BadLink<'a>> {
    let mut links: Vec<BadLink<'_>> = Vec::new();
    for row in rows.iter().filter(|row| row.warning) {
        let is_lost = |node: u32| losses.iter().any(|loss| loss.node == node && loss.is_near(row.time));
        let Some(&peer) = row.nodes.first().filter(|_| what(&row.kind).is_some()) else { continue };
        if is_lost(peer) || is_lost(row.on) {
            continue;
        }
        let is_same = |known: &&mut BadLink<'_>| {
            (&known.row.kind, known.row.link) == (&row.kind, row.link) && row.time - known.last <= REPEATED_MS
        };
        let pair = blame::pair(row.on, peer);
        match links.iter_mut().rev().find(is_same) {
            Some(known) => {
                known.last = row.time;
                known.pairs.insert(pair);
            }
            None => links.push(BadLink { row, last: row.time, pairs: BTreeSet::from([pair]) }),
        }
    }
    links
}

/// What is wrong with the network or the link. `None`: this kind of event is about something else.
fn what(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "link_down" => "failed; traffic moved to another link",
        "losses" => "loses packets",
        "path_mtu" => "has a smaller path MTU than before",
        "peer_poor" => "is degraded, so the ring avoids it",
        "slow_token" => "has high latency, which slows the token",
        _ => return None,
    })
}

impl BadLink<'_> {
    /// `location` names the nodes where the fault is located.
    fn incident(&self, nodes: BTreeSet<u32>, location: &str, rows: &[Row], names: &Names) -> Incident {
        let kind = &self.row.kind;
        let network = self.row.link.map_or("the network".to_owned(), |link| format!("link {link}"));
        let text = format!("{network} {location} {}.", what(kind).unwrap_or_default());
        // Another node's report about a node is more informative than its own.
        let is_report = |row: &&Row| {
            let is_same = (&row.kind, row.link) == (kind, self.row.link);
            is_same
                && (self.row.time..=self.last).contains(&row.time)
                && row.nodes.iter().any(|node| nodes.contains(node))
        };
        let report = rows.iter().find(is_report).unwrap_or(self.row);
        let effect =
            format!("{} reports: {}.", capital(&names.label(report.on)), names.complete(&report.text));
        let cause = report.cause.clone().unwrap_or_else(|| kind.clone());
        Incident {
            time: self.row.time,
            nodes: nodes.into_iter().collect(),
            cause,
            text: capital(&text),
            effects: vec![effect],
        }
    }
}
