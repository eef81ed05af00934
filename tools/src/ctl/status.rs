//! Formats the results as text and as JSON. Both have the same content.

use std::fmt::Write;

use corosync_client::{quorum::RingId, votequorum::InfoFlags};
use serde_json::{Value, json};
use votes::Reason;

use super::snapshot::{FlapWait, Link, Snapshot, Votes, state_name};

/// Formats the ring, its nodes and links, and quorum.
pub(crate) fn status(snapshot: &Snapshot) -> String {
    let mut out = String::new();
    line(&mut out, "Cluster", snapshot.cluster_name.as_deref().unwrap_or("(no name)"));
    line(&mut out, "This node", &snapshot.label(snapshot.node));
    line(&mut out, "Ring", &ring(snapshot.ring));
    line(&mut out, "Quorate", quorate(snapshot));
    if let Some(votes) = &snapshot.votes {
        explanation(&mut out, votes, None);
        let info = &votes.info;
        let text =
            format!("{} present, {} expected, {} needed", info.total_votes, info.expected_votes, info.quorum);
        line(&mut out, "Votes", &text);
        line(&mut out, "Device", &device(votes));
    }
    if let Some(file) = &snapshot.file {
        line(&mut out, "Config", &file.escape_debug().to_string());
    }
    if !snapshot.waits_for.is_empty() {
        line(&mut out, "Reload", &waits_for(&snapshot.waits_for));
    }
    if !snapshot.restart_needed.is_empty() {
        line(&mut out, "Restart", &format!("needed on this node for {}", snapshot.restart_needed.join(", ")));
    }
    out.push('\n');
    for (number, node) in &snapshot.nodes {
        let is_local = *number == snapshot.node;
        let state = if snapshot.is_here(*number) { "member" } else { "not in the ring" };
        let this = if is_local { ", this node" } else { "" };
        let vote = if lacks_vote(snapshot, *number) { ", no vote yet" } else { "" };
        let _ = writeln!(out, "  {:<28} {state}{this}{vote}", snapshot.label(*number));
        if let Some(seconds) = node.pause_seconds {
            let _ = writeln!(out, "    pause announced: the other nodes wait up to {seconds} s");
        }
        if let Some(FlapWait { seconds, by }) = node.damped {
            let place = if is_local { format!(" on {}", snapshot.label(by)) } else { String::new() };
            let _ = writeln!(
                out,
                "    flap damping: lost repeatedly or in a stall, waits {seconds} s more; to end that{place}: corosyncctl node admit {number}"
            );
        }
        if let Some(refused) = &node.refused {
            let _ = writeln!(out, "    refused: {}; upgrade the older of the two", refused.escape_debug());
        }
        if let Some(rejected) = &node.rejected {
            let _ = writeln!(out, "    its packets are dropped: {}", rejected.escape_debug());
        }
        for link in &node.links {
            let name = format!("link {} {}", link.number, link.destination);
            let state = if is_local { own_link(link).to_owned() } else { link_state(link) };
            let _ = writeln!(out, "    {name:<26} {state}");
        }
    }
    out
}

/// Why a reload has not taken effect yet. `nodes`: the removed nodes that are still running, at least one.
pub(crate) fn waits_for(nodes: &[u32]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    format!(
        "the new node list takes effect when corosync has stopped on the removed nodes: {}",
        nodes.join(", ")
    )
}

/// The same data as JSON.
pub(crate) fn status_json(snapshot: &Snapshot) -> Value {
    let nodes: Vec<Value> = snapshot
        .nodes
        .iter()
        .map(|(number, node)| {
            json!({
                "nodeid": number,
                "name": node.name,
                "votes": node.votes,
                "local": *number == snapshot.node,
                "member": snapshot.is_here(*number),
                "reachable": node.links.iter().any(|link| link.is_connected),
                "refused": node.refused,
                "rejected": node.rejected,
                "pause_seconds": node.pause_seconds,
                "damped_seconds": node.damped.map(|wait| wait.seconds),
                "links": node.links.iter().map(link_json).collect::<Vec<Value>>(),
            })
        })
        .collect();
    json!({
        "cluster_name": snapshot.cluster_name,
        "nodeid": snapshot.node,
        "ring": ring_json(snapshot.ring),
        "members": snapshot.members,
        "quorate": snapshot.quorate,
        "provider": snapshot.votes.is_some(),
        "votes": snapshot.votes.as_ref().map(votes_json),
        "file": snapshot.file,
        "restart_needed": snapshot.restart_needed,
        "waits_for": snapshot.waits_for,
        "nodes": nodes,
    })
}

/// The daemon's own explanation, and what it waits for. `calculated`: for a daemon that does not explain itself.
fn explanation(out: &mut String, votes: &Votes, calculated: Option<Reason>) {
    if let Some(reason) = votes.reason.clone().or_else(|| calculated.map(|reason| reason.to_string())) {
        line(out, "Why", &reason);
    }
    if let Some(pending) = &votes.pending {
        line(out, "Pending", pending);
    }
    if let Some(waiting) = &votes.waiting {
        line(out, "Waiting", &format!("a change of the voters: {waiting}"));
    }
    if votes.voter_sets.len() > 1 {
        for set in &votes.voter_sets {
            let nodes: Vec<String> = set.seats().iter().map(|seat| seat.node.to_string()).collect();
            line(
                out,
                "Voters",
                &format!("quorum is needed among nodes {} ({} votes)", nodes.join(", "), set.expected()),
            );
        }
    }
}

fn lacks_vote(snapshot: &Snapshot, node: u32) -> bool {
    snapshot.votes.as_ref().is_some_and(|votes| votes.without_vote.contains(&node))
}

fn plural(votes: u32) -> String {
    if votes == 1 { "1 vote ".to_owned() } else { format!("{votes} votes") }
}

fn quorate(snapshot: &Snapshot) -> &'static str {
    match (&snapshot.votes, snapshot.quorate) {
        (None, true) => "yes (no quorum provider)",
        (None, false) => "no (not in a ring yet)",
        (Some(_), true) => "yes",
        (Some(_), false) => "no",
    }
}

fn device(votes: &Votes) -> String {
    match &votes.device_model {
        None => "none".to_owned(),
        Some(model) => format!(
            "{}, {}, {}",
            model.escape_debug(),
            plural(votes.device_votes).trim(),
            device_state(votes)
        ),
    }
}

fn device_state(votes: &Votes) -> &'static str {
    if !votes.has(InfoFlags::QDEVICE_REGISTERED) {
        "not registered: corosync-qdevice is not running on this node"
    } else if !votes.has(InfoFlags::QDEVICE_ALIVE) {
        "not responding"
    } else if votes.has(InfoFlags::QDEVICE_CAST_VOTE) {
        "votes"
    } else {
        "does not vote for this node"
    }
}

/// The state of a link to another node, such as `connected, in use, mtu 1428, 0.2 ms, for 3 h`.
fn link_state(link: &Link) -> String {
    let mut parts = vec![if link.is_connected { "connected" } else { "not connected" }.to_owned()];
    if link.is_in_use {
        parts.push("in use".to_owned());
    }
    if link.is_connected {
        parts.push(format!("mtu {}", link.mtu));
    }
    if link.is_connected && link.latency_us > 0 {
        parts.push(format!("{:.1} ms", f64::from(link.latency_us) / 1_000.0));
    }
    parts.extend(link.state_seconds.map(|seconds| format!("for {}", duration(seconds))));
    let (from, to) = (link.lost_from_percent, link.lost_to_percent);
    if link.is_connected && (from > 0 || to > 0) {
        parts.push(format!("packet loss {from} % in, {to} % out"));
    }
    if let Some(quality) = link.quality.as_deref().filter(|quality| *quality != "good") {
        parts.push(format!("quality {}", quality.escape_debug()));
    }
    parts.join(", ")
}

/// The state of this node's own end of a link.
fn own_link(link: &Link) -> &'static str {
    if link.is_connected { "open" } else { "no socket: the address is missing or in use; see the log" }
}

/// A time in its largest unit.
fn duration(seconds: u32) -> String {
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn link_json(link: &Link) -> Value {
    json!({
        "link": link.number,
        "connected": link.is_connected,
        "in_use": link.is_in_use,
        "mtu": link.mtu,
        "source": link.source.to_string(),
        "destination": link.destination.to_string(),
        "latency_us": link.latency_us,
        "lost_from_percent": link.lost_from_percent,
        "lost_to_percent": link.lost_to_percent,
        "quality": link.quality,
        "state_seconds": link.state_seconds,
    })
}

fn votes_json(votes: &Votes) -> Value {
    let info = &votes.info;
    json!({
        "expected_votes": info.expected_votes,
        "highest_expected": info.highest_expected,
        "total_votes": info.total_votes,
        "quorum": info.quorum,
        "reason": votes.reason,
        "pending": votes.pending,
        "waiting": votes.waiting,
        "voter_sets": votes.voter_sets.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "without_vote": votes.without_vote,
        "state": state_name(info.state),
        "two_node": votes.has(InfoFlags::TWO_NODE),
        "wait_for_all": votes.has(InfoFlags::WAIT_FOR_ALL),
        "last_man_standing": votes.has(InfoFlags::LAST_MAN_STANDING),
        "auto_tie_breaker": votes.has(InfoFlags::AUTO_TIE_BREAKER),
        "allow_downscale": votes.has(InfoFlags::ALLOW_DOWNSCALE),
        "device": votes.device_model.as_ref().map(|model| json!({
            "model": model,
            "votes": votes.device_votes,
            "registered": votes.has(InfoFlags::QDEVICE_REGISTERED),
            "alive": votes.has(InfoFlags::QDEVICE_ALIVE),
            "votes_for_this_node": votes.has(InfoFlags::QDEVICE_CAST_VOTE),
            "master_wins": votes.has(InfoFlags::QDEVICE_MASTER_WINS),
        })),
    })
}

/// The ring id in the format of corosync's tools.
fn ring(ring: RingId) -> String {
    format!("{}.{:x}", ring.nodeid, ring.seq)
}

fn ring_json(ring: RingId) -> Value {
    json!({ "representative": ring.nodeid, "seq": ring.seq })
}

/// Adds a line such as `Quorate:   yes`.
fn line(out: &mut String, name: &str, value: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{:<11}{value}", format!("{name}:"));
}
