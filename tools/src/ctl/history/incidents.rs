//! Finds the incidents in the merged event log: the cause, the node, and what followed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{Incident, Names, Row, capital, degradations, duration, explain::Loss, printable};

/// Events on several nodes within this time are treated as one incident.
const TOGETHER_MS: i64 = 5_000;

/// A loss of quorum follows its cause within this time.
const QUORUM_MS: i64 = 30_000;

/// All incidents, newest first.
pub(super) fn incidents(rows: &[Row], names: &Names) -> Vec<Incident> {
    let losses = losses(rows);
    let mut incidents: Vec<Incident> = Vec::new();
    for loss in losses.iter().filter(|loss| !is_echo(loss, &losses, rows, names)) {
        add_loss(loss, &losses, rows, names, &mut incidents);
    }
    degradations::add(rows, names, &losses, &mut incidents);
    incidents.sort_by_key(|incident| Reverse(incident.time));
    add_damping(rows, names, &mut incidents);
    add_quorum(rows, names, &losses, &mut incidents);
    incidents.sort_by_key(|incident| Reverse(incident.time));
    incidents
}

/// The nodes that rings have lost. `rows`: in order.
fn losses(rows: &[Row]) -> Vec<Loss> {
    let mut losses: Vec<Loss> = Vec::new();
    for row in rows.iter().filter(|row| row.kind == "ring") {
        let is_back = |loss: &&mut Loss| {
            loss.back.is_none() && loss.by.contains(&row.on) && row.members.contains(&loss.node)
        };
        losses.iter_mut().filter(is_back).for_each(|loss| loss.back = Some(row.time));
        for &node in &row.nodes {
            let is_same = |loss: &&mut Loss| {
                loss.node == node && loss.back.is_none() && row.time - loss.end <= TOGETHER_MS
            };
            if let Some(loss) = losses.iter_mut().rev().find(is_same) {
                loss.end = row.time;
                loss.by.insert(row.on);
            } else {
                let by = BTreeSet::from([row.on]);
                losses.push(Loss { node, joined: i64::MIN, start: row.time, end: row.time, by, back: None });
            }
        }
    }
    for loss in &mut losses {
        let is_joined = |row: &&Row| {
            let is_earlier = row.kind == "ring" && row.time < loss.start;
            is_earlier && loss.by.contains(&row.on) && row.members.contains(&loss.node)
        };
        loss.joined = rows.iter().rfind(is_joined).map_or(i64::MIN, |row| row.time);
    }
    losses
}

/// Whether the loss only mirrors others: a node that is cut off or paused has lost all others, too. So each node that
/// reports this loss was lost itself at that time, with more weight.
fn is_echo(loss: &Loss, all: &[Loss], rows: &[Row], names: &Names) -> bool {
    let has_cause = |loss: &Loss| loss.own_cause(rows, names).is_some();
    let is_heavier = |other: &Loss| {
        let (own, others) = (weight(loss, all), weight(other, all));
        // Among nodes that lost each other symmetrically, the one that was paused or exited is the cause. If there is
        // none, the highest node id represents all of them.
        others > own || others == own && !has_cause(loss) && (has_cause(other) || other.node > loss.node)
    };
    let is_lost =
        |node: u32| all.iter().any(|other| other.node == node && overlap(other, loss) && is_heavier(other));
    loss.by.iter().all(|node| is_lost(*node))
}

/// How many nodes have lost the node, or were lost by it at that time.
fn weight(loss: &Loss, all: &[Loss]) -> usize {
    loss.by.len() + all.iter().filter(|other| other.by.contains(&loss.node) && overlap(other, loss)).count()
}

/// Whether both nodes were out of the ring at the same time.
fn overlap(one: &Loss, other: &Loss) -> bool {
    let is_before = |one: &Loss, other: &Loss| other.back.is_none_or(|back| one.start < back);
    is_before(one, other) && is_before(other, one)
}

fn add_loss(loss: &Loss, all: &[Loss], rows: &[Row], names: &Names, incidents: &mut Vec<Incident>) {
    let (mut subject, mut nodes) = (loss.node, vec![loss.node]);
    let (cause, text) = loss.own_cause(rows, names).unwrap_or_else(|| {
        let (cause, text) = loss.seen_cause(rows, names);
        let parts = if ["cut_off", "silent"].contains(&cause) { parts(loss, rows) } else { Vec::new() };
        if is_split(&parts) {
            nodes = parts.concat();
            let parts: Vec<String> = parts.iter().map(|part| names.list(part)).collect();
            let text =
                format!("no packets passed between {}: the network was partitioned.", parts.join(" and "));
            return ("split", text);
        }
        if let Some((node, others)) = alone(loss, all, rows).filter(|_| cause == "silent") {
            (subject, nodes) = (node, vec![node]);
            let (node, others) = (names.label(node), names.list(&others));
            let text = format!("{node} received nothing from {others}: its own network probably failed.");
            return ("isolated", text);
        }
        (cause, text)
    });
    let (node, text) = (capital(&names.label(subject)), capital(&text));
    let effect = match loss.back.map(|back| duration(back - loss.start)) {
        Some(time) if cause == "split" => format!("The partition lasted {time}."),
        None if cause == "split" => "The partition has not healed yet.".to_owned(),
        Some(time) => format!("{node} was out of the ring for {time}."),
        None => format!("{node} has not rejoined yet."),
    };
    let is_known = |known: &&mut Incident| {
        let is_near = known.cause == cause && (known.time - loss.start).abs() <= TOGETHER_MS;
        // A node that rejoined in between was lost again. But the partitions of a split network may merge briefly.
        is_near && (loss.joined < known.time || cause == "split" && known.text == text)
    };
    match incidents.iter_mut().find(is_known) {
        Some(known) if known.nodes.contains(&loss.node) || known.text == text => {}
        // Nodes that were lost together for the same reason.
        Some(known) => {
            known.nodes.push(loss.node);
            known.text = format!("{} {text}", known.text);
            known.effects.push(effect);
        }
        None => incidents.push(Incident {
            time: loss.start,
            nodes,
            cause: cause.to_owned(),
            text,
            effects: vec![effect],
        }),
    }
}

/// The rings into which the cluster split at a loss, according to the event logs.
fn parts(loss: &Loss, rows: &[Row]) -> Vec<Vec<u32>> {
    let is_part = |row: &&Row| row.kind == "ring" && !row.nodes.is_empty() && loss.is_near(row.time);
    // Use each node's last ring, because membership takes several steps to converge.
    let rings: BTreeMap<u32, &Vec<u32>> =
        rows.iter().filter(is_part).map(|row| (row.on, &row.members)).collect();
    rings.into_values().collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

/// Whether no partition has a majority, or there are more than two. Otherwise the nodes of the smaller one were cut off.
fn is_split(parts: &[Vec<u32>]) -> bool {
    let nodes: usize = parts.iter().map(Vec::len).sum();
    parts.len() > 2 || parts.len() == 2 && parts.iter().all(|part| part.len() * 2 <= nodes)
}

/// The node that lost all others at once, and those others, if only its own event log shows this.
fn alone(loss: &Loss, all: &[Loss], rows: &[Row]) -> Option<(u32, Vec<u32>)> {
    let node = loss.by.first().copied().filter(|_| loss.by.len() == 1)?;
    let is_alone = |row: &Row| row.kind == "ring" && row.members == [node] && loss.is_near(row.time);
    // The node may have lost them in several steps.
    let is_near = |other: &Loss| loss.is_near(other.start) || other.is_near(loss.start);
    let has_left = |other: &Loss| {
        let mut rings = rows.iter().filter(|row| row.kind == "ring" && row.cause() == "left");
        rings.any(|row| row.nodes.contains(&other.node) && other.is_near(row.time))
    };
    let is_beside = |other: &&Loss| other.by == loss.by && is_near(other) && !has_left(other);
    let others: Vec<u32> = all.iter().filter(is_beside).map(|other| other.node).collect();
    (others.len() > 1 && rows.iter().any(is_alone)).then_some((node, others))
}

/// Adds the last wait of a damped node to the incident that came before it. `incidents`: newest first.
fn add_damping(rows: &[Row], names: &Names, incidents: &mut [Incident]) {
    let mut added = BTreeSet::new();
    for row in rows.iter().rev().filter(|row| row.kind == "damped") {
        let node = row.nodes.first().copied().unwrap_or(row.on);
        let is_cause = |known: &Incident| known.time <= row.time && known.nodes.contains(&node);
        let Some(index) = incidents.iter().position(is_cause).filter(|&index| added.insert((index, node)))
        else {
            continue;
        };
        let (label, wait) = (capital(&names.label(node)), duration(row.lasted_ms.unwrap_or_default()));
        let effect = format!(
            "{label} was lost repeatedly or in a stall, so flap damping set a wait of {wait} on its return."
        );
        incidents[index].effects.push(effect);
    }
}

/// Adds which nodes had no quorum, and for how long, to the incident that caused it. `incidents`: newest first.
fn add_quorum(rows: &[Row], names: &Names, losses: &[Loss], incidents: &mut Vec<Incident>) {
    // Other incidents often follow, because the machines are under more load then. They did not cause the loss of quorum.
    let has_cost_votes = |known: &Incident| {
        let is_device = |row: &Row| row.kind == "device_lost" && row.time == known.time;
        losses.iter().any(|loss| loss.start == known.time) || rows.iter().any(is_device)
    };
    for row in rows.iter().filter(|row| row.kind == "quorum_lost") {
        let later = || rows.iter().filter(move |later| later.on == row.on && later.time >= row.time);
        let gained = later().find(|later| later.kind == "quorum_gained");
        // If the ring had ended without a new one, the reason came with the next ring.
        let is_reason = |later: &&Row| {
            later.kind == "quorum_missing" && gained.is_none_or(|gained| later.time <= gained.time)
        };
        let reason = later().find(is_reason).filter(|_| row.cause() == "no_ring").unwrap_or(row);
        let reason = reason.text.split_once(": ").map_or("", |(_, reason)| reason);
        let time = match gained {
            Some(gained) => format!("had no quorum for {}", duration(gained.time - row.time)),
            None => "has had no quorum since then".to_owned(),
        };
        let effect = format!("{} {time}: {}.", capital(&names.label(row.on)), printable(reason));
        let is_near =
            |known: &Incident| (known.time - TOGETHER_MS..=known.time + QUORUM_MS).contains(&row.time);
        let cause = incidents.iter().position(|known| is_near(known) && has_cost_votes(known));
        let cause = cause.or_else(|| incidents.iter().position(is_near));
        if let Some(known) = cause.and_then(|index| incidents.get_mut(index)) {
            known.effects.push(effect);
        } else {
            let (time, nodes, cause) = (row.time, vec![row.on], row.cause().to_owned());
            incidents.push(Incident { time, nodes, cause, text: effect, effects: Vec::new() });
        }
    }
}

#[cfg(test)]
mod tests;
