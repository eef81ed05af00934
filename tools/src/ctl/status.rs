//! Formats the results as text and as JSON. Both have the same content.

use std::{collections::BTreeSet, fmt::Write};

use corosync_client::{quorum::RingId, votequorum::InfoFlags};
use serde_json::{Value, json};
use votes::{Reason, Verdict};

use super::{
    snapshot::{FlapWait, Link, Snapshot, Votes, state_name},
    what_if::{Explanation, Outcome, Part},
};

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

/// Formats the explanation of the present quorum state.
pub(crate) fn explain(snapshot: &Snapshot, explanation: &Explanation) -> String {
    let mut out = String::new();
    line(&mut out, "Quorate", quorate(snapshot));
    let (Some(votes), Some(verdict)) = (&snapshot.votes, explanation.verdict) else {
        line(&mut out, "Why", NO_PROVIDER);
        return out;
    };
    self::explanation(&mut out, votes, Some(verdict.reason));
    line(&mut out, "Votes", &counted(verdict));
    out.push('\n');
    let seats = || votes.voter_sets.iter().flat_map(|set| set.seats());
    for number in snapshot.nodes.keys().copied().chain(seats().map(|seat| seat.node)).collect::<BTreeSet<_>>()
    {
        let listed =
            snapshot.nodes.get(&number).filter(|_| votes.voter_sets.is_empty()).map(|node| node.votes);
        let count = seats().find(|seat| seat.node == number).map(|seat| seat.votes).or(listed);
        let presence = match (snapshot.is_here(number), snapshot.nodes.contains_key(&number)) {
            _ if lacks_vote(snapshot, number) => "present, but its vote does not count yet",
            (true, _) => "present",
            (false, false) => "missing; no longer listed, but still a voter",
            (false, true) if count.is_none() => "missing; becomes a voter when it joins",
            (false, true) => "missing",
        };
        let _ =
            writeln!(out, "  {:<28} {:>4}  {presence}", snapshot.label(number), plural(count.unwrap_or(0)));
    }
    if votes.device_model.is_some() {
        let _ =
            writeln!(out, "  {:<28} {:>4}  {}", "device", plural(votes.device_votes), device_state(votes));
    }
    if !verdict.is_quorate() || !snapshot.quorate && votes.pending.is_none() {
        out.push('\n');
        let _ = writeln!(out, "{}", remedy(snapshot, explanation));
    }
    out
}

/// The same data as JSON.
pub(crate) fn explain_json(snapshot: &Snapshot, explanation: &Explanation) -> Value {
    json!({
        "quorate": snapshot.quorate,
        "provider": snapshot.votes.is_some(),
        "reason": explanation.verdict.map_or_else(|| NO_PROVIDER.to_owned(), |verdict| verdict.reason.to_string()),
        "reason_code": explanation.verdict.map_or("no_provider", |verdict| reason_code(verdict.reason)),
        "verdict": explanation.verdict.map(verdict_json),
        "votes": snapshot.votes.as_ref().map(votes_json),
        "members": snapshot.members,
        "missing": explanation.missing,
        "would_suffice": explanation.sufficient,
        "device_would_suffice": explanation.device_suffices,
    })
}

/// Formats the result of `what-if`.
pub(crate) fn what_if(snapshot: &Snapshot, outcome: &Outcome) -> String {
    let mut out = String::new();
    part(&mut out, snapshot, "Remaining nodes", &outcome.rest);
    if let Some(lost) = &outcome.lost {
        out.push('\n');
        part(&mut out, snapshot, "Lost nodes, if they are only partitioned", lost);
        if outcome.rest.verdict.is_quorate() && lost.verdict.is_quorate() {
            let _ = writeln!(
                out,
                "\nBoth partitions would have quorum (split brain): only fencing prevents them from running the same services."
            );
        }
    }
    if outcome.later.is_some() {
        let _ = writeln!(
            out,
            "\nlast_man_standing: after its window, expected_votes is reduced to the votes of the remaining nodes."
        );
    }
    let _ = writeln!(out, "\nAssumptions:");
    for assumption in &outcome.assumptions {
        let _ = writeln!(out, "- {}", assumption.sentence());
    }
    out
}

/// The same data as JSON.
pub(crate) fn what_if_json(outcome: &Outcome) -> Value {
    json!({
        "rest": part_json(&outcome.rest),
        "lost": outcome.lost.as_ref().map(part_json),
        "changes_later_by": outcome.later,
        "assumptions": outcome.assumptions.iter().map(|it| json!({
            "code": it.code(),
            "says": it.sentence(),
        })).collect::<Vec<_>>(),
    })
}

const NO_PROVIDER: &str = "no quorum provider is configured, so every partition counts as quorate";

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

fn remedy(snapshot: &Snapshot, explanation: &Explanation) -> String {
    let mut text = whose_return(snapshot, explanation);
    text.push_str(
        "\nIf all other nodes are certainly powered off, this command lets the members continue without them:\n  corosyncctl \
         quorum force",
    );
    text
}

fn whose_return(snapshot: &Snapshot, explanation: &Explanation) -> String {
    let mut enough: Vec<String> = explanation.sufficient.iter().map(|node| snapshot.label(*node)).collect();
    if explanation.device_suffices {
        enough.push("the vote of the quorum device".to_owned());
    }
    if !enough.is_empty() {
        return format!("Any one of these would restore quorum: {}.", enough.join(", or "));
    }
    let missing: Vec<String> = explanation.missing.iter().map(|node| snapshot.label(*node)).collect();
    if missing.is_empty() {
        return "No configured node is missing.".to_owned();
    }
    format!("No single node would restore quorum. Missing: {}.", missing.join(", "))
}

fn part(out: &mut String, snapshot: &Snapshot, title: &str, part: &Part) {
    let names: Vec<String> = part.members.iter().map(|node| snapshot.label(*node)).collect();
    let _ = writeln!(out, "{title}: {}", names.join(", "));
    line(out, "  Quorate", if part.verdict.is_quorate() { "yes" } else { "no" });
    line(out, "  Why", &part.verdict.reason.to_string());
    line(out, "  Votes", &counted(part.verdict));
    if part.verdict.device_decides {
        line(out, "  Device", "its vote would give quorum");
    }
}

fn part_json(part: &Part) -> Value {
    let mut value = verdict_json(part.verdict);
    value["members"] = part.members.clone().into();
    value["reason"] = part.verdict.reason.to_string().into();
    value["reason_code"] = reason_code(part.verdict.reason).into();
    value
}

fn verdict_json(verdict: Verdict) -> Value {
    json!({
        "quorate": verdict.is_quorate(),
        "expected_votes": verdict.expected,
        "total_votes": verdict.total,
        "quorum": verdict.quorum,
        "device_decides": verdict.device_decides,
    })
}

/// The reason code in the JSON output.
fn reason_code(reason: Reason) -> &'static str {
    match reason {
        Reason::Majority => "majority",
        Reason::TwoNode => "two_node",
        Reason::TieWon { .. } => "tie_won",
        Reason::Master => "master_wins",
        Reason::TooFew { .. } => "too_few",
        Reason::TieLost { .. } => "tie_lost",
        Reason::WaitingForAll { .. } => "waiting_for_all",
        Reason::Nobody => "nobody",
    }
}

fn counted(verdict: Verdict) -> String {
    format!("{} present, {} expected, {} needed", verdict.total, verdict.expected, verdict.quorum)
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
