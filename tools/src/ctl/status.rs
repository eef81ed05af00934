//! `corosyncctl status`: what this node knows now. It asks no other node, so it also answers while
//! there is no ring.

use clap::Args;
use corosync_client::admin::{
    Device, EventKind, FencingMode, Link, Node, NodeState, Quality, Socket,
};
use diagnosis::{Finding, Names, diagnose};
use serde::Serialize;

use super::{
    Exit, arbiter, exit,
    facts::{Scope, gather},
    findings::{age, count, headlines, labels, waits_for},
    print,
    style::{Span, Text, Tone, plain},
};
use crate::{Failure, local_daemon::Daemon, pacemaker};

#[derive(Args, Debug)]
pub(super) struct Options {
    /// List all nodes. With more than 16, healthy members are otherwise only counted.
    #[arg(long)]
    all: bool,
}

/// A larger cluster does not fit on a screen.
const LISTED_MAX: usize = 16;

/// This node's state, and what follows from it alone.
#[derive(Debug, Default, Serialize)]
pub(super) struct Status {
    #[serde(flatten)]
    pub(super) state: NodeState,
    pub(super) findings: Vec<Finding>,
    /// The original corosync runs here, which tells less.
    pub(super) is_original: bool,
    #[serde(skip)]
    pub(super) names: Names,
}

pub(super) fn run(options: &Options, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let mut status = take(daemon)?;
    if !status.is_original {
        // Ignore a failure to check the files: the rest of the status is still useful.
        status.state.host.files = daemon.admin().files().ok().flatten();
    }
    let state = &status.state;
    let mut text = Text::default();
    let mut rows = summary(state);
    rows.extend(configuration(state));
    rows.extend(fencing(state.fencing).map(|mode| field("Fencing", plain(mode))));
    if status.is_original {
        rows.insert(2, field("Daemon", plain("the original corosync")));
        rows.push(field("Failover", plain(failover(state))));
    }
    // Pacemaker registers for shutdown requests. Without such a client, it is not running.
    if state.is_shutdown_tracked && pacemaker::is_in_own_maintenance() {
        let held = "in maintenance mode for a takeover, so nothing fails over";
        rows.push(field("Pacemaker", Tone::Warning.of(held)));
    }
    text.table(rows);
    text.gap();
    let mut rows = Vec::new();
    let mut healthy = 0;
    for (&id, node) in &state.nodes {
        let own = node_rows(&status, id, node);
        let is_remarkable = |span: &Span| matches!(span.tone, Tone::Warning | Tone::Bad);
        let is_listed = options.all || state.nodes.len() <= LISTED_MAX || id == state.node;
        if is_listed || own.iter().flatten().any(is_remarkable) {
            rows.extend(own);
        } else {
            healthy += 1;
        }
    }
    text.table(rows);
    if healthy > 0 {
        let healthy = count(healthy, "other member");
        text.line([plain(format_args!(
            "  {healthy} with all links connected (--all)"
        ))]);
    }
    let mut problems = headlines(&status.findings, &status.names);
    if !problems.0.is_empty() {
        text.gap();
        text.0.append(&mut problems.0);
        text.line([Tone::Faint.of(if status.is_original {
            "`corosyncctl doctor` checks more."
        } else {
            "`corosyncctl doctor` asks all members, and shows the evidence."
        })]);
    }
    print(as_json, &status, &text.to_string())?;
    Ok(exit(state.view.is_quorate))
}

pub(super) fn take(daemon: &Daemon) -> Result<Status, Failure> {
    let facts = gather(daemon, Scope::Node)?;
    let diagnosis = diagnose(&facts);
    Ok(Status {
        findings: diagnosis.findings,
        names: diagnosis.names,
        is_original: facts.original.is_some(),
        state: facts.members.local,
    })
}

fn fencing(mode: FencingMode) -> Option<&'static str> {
    match mode {
        FencingMode::None => None,
        FencingMode::DisklessSbd => Some("diskless sbd, but Pacemaker is not connected"),
        FencingMode::Pacemaker => Some("left to Pacemaker; no diskless sbd is connected"),
        FencingMode::PacemakerWithDisklessSbd => {
            Some("diskless sbd: if this node is evicted, its daemon exits and sbd resets it")
        }
    }
}

/// When the original corosync has a ring without a node that has crashed or lost power.
pub(super) fn failover(state: &NodeState) -> String {
    let token_ms = state.ring.token_timeout_ms;
    let total_ms = state.ring.peer_timeout_ms;
    let has_device = state.quorum.as_ref().is_some_and(|it| it.device.is_some());
    let device = if has_device {
        ", plus the wait for the quorum device"
    } else {
        ""
    };
    format!(
        "starts about {:.1} s after a crash or power loss (token {token_ms} ms, consensus {} ms){device}",
        total_ms as f64 / 1_000.0,
        total_ms.saturating_sub(token_ms)
    )
}

/// A row such as `Quorate:  yes`.
pub(super) fn field(name: &str, value: Span) -> Vec<Span> {
    vec![Tone::Strong.of(format_args!("{name}:")), value]
}

/// The ring, quorum, votes and the device.
pub(super) fn summary(state: &NodeState) -> Vec<Vec<Span>> {
    let mut rows = vec![
        field(
            "Cluster",
            plain(state.cluster_name.as_deref().unwrap_or("(no name)")),
        ),
        field("This node", plain(state.label(state.node))),
        field("Ring", ring(state)),
    ];
    rows.extend(quorum_rows(state));
    if let Some(quorum) = &state.quorum {
        let votes = format!(
            "{} present, {} expected, {} needed",
            quorum.total, quorum.expected, quorum.needed
        );
        rows.push(field("Votes", plain(votes)));
        if let Some(found) = &quorum.device {
            rows.push(field("Device", device(found)));
            rows.extend(arbiters(found).map(|it| field("Arbiter", it)));
        } else {
            rows.push(field("Device", plain("none")));
        }
    }
    rows
}

/// Whether there is quorum, why, and what is about to change.
pub(super) fn quorum_rows(state: &NodeState) -> Vec<Vec<Span>> {
    let quorate = match (&state.quorum, state.view.is_quorate) {
        (None, true) => Tone::Good.of("yes (no quorum provider)"),
        (None, false) => Tone::Bad.of("no (not in a ring yet)"),
        (Some(_), true) => Tone::Good.of("yes"),
        (Some(_), false) => Tone::Bad.of("no"),
    };
    let quorum = state.quorum.as_ref();
    let mut rows = vec![field("Quorate", quorate)];
    if let Some(reason) = quorum.and_then(|quorum| quorum.reason.as_ref()) {
        let is_forced = state.view.is_quorate && quorum.is_some_and(|it| it.force.is_some());
        let but = if is_forced {
            ", not counting the absent nodes"
        } else {
            ""
        };
        rows.push(field("Why", plain(format_args!("{reason}{but}"))));
    }
    if let Some(force) = quorum.and_then(|quorum| quorum.force) {
        rows.push(field("Forced", Tone::Warning.of(force.warning())));
    }
    if let Some(wait) = &state.ring.waits_for {
        rows.push(field("Pending", Tone::Warning.of(wait)));
    }
    if let Some(obstacle) = quorum.and_then(|quorum| quorum.obstacle.as_ref()) {
        let text = if state.view.is_quorate {
            format!("a change of the voters: {obstacle}")
        } else {
            obstacle.clone()
        };
        rows.push(field("Waiting", Tone::Warning.of(text)));
    }
    rows
}

fn ring(state: &NodeState) -> Span {
    if state.view.ring.is_none() {
        return Tone::Bad.of("none yet");
    }
    let members = state.view.members.len();
    let all = state.nodes.len();
    let formed = state
        .events
        .iter()
        .rfind(|event| event.kind() == EventKind::Ring && event.ring == state.view.ring);
    let formed = formed.map(|event| {
        format!(
            ", formed {} ago",
            age(state.monotonic_ms.saturating_sub(event.monotonic_ms))
        )
    });
    let tone = if members < all {
        Tone::Warning
    } else {
        Tone::Plain
    };
    tone.of(format_args!(
        "{members} of {}{}",
        count(all, "node"),
        formed.unwrap_or_default()
    ))
}

pub(super) fn device(device: &Device) -> Span {
    let has_arbiters = !device.arbiters.is_empty();
    let Span { text, tone } = if has_arbiters && !device.is_alive {
        Tone::Bad.of("has no vote: too few arbiters answer")
    } else if has_arbiters && device.votes == 0 {
        plain("not needed, because the nodes cannot tie")
    } else if device.name.is_none() {
        Tone::Bad.of("corosync-qdevice is not running on this node")
    } else if !device.is_alive {
        Tone::Bad.of("corosync-qdevice does not respond")
    } else if device.withheld == Some(api::DeviceLoss::Outdated) {
        Tone::Bad.of("its vote does not count while this node may lack changes")
    } else if !device.casts_vote {
        Tone::Bad.of("has no vote for this node")
    } else {
        Tone::Good.of("votes for this node")
    };
    let model = device
        .model
        .as_ref()
        .map(|model| format!("model {model}, "))
        .unwrap_or_default();
    tone.of(format_args!(
        "{text} ({model}{})",
        count(device.votes as usize, "vote")
    ))
}

/// One line for each arbiter of the device.
pub(super) fn arbiters(device: &Device) -> impl Iterator<Item = Span> {
    device.arbiters.iter().filter_map(|it| {
        let Span { text, tone } = arbiter::status(it);
        Some(tone.of(format_args!("{} {text}", it.addresses.first()?)))
    })
}

/// The file, and what of it is not in effect yet.
fn configuration(state: &NodeState) -> Vec<Vec<Span>> {
    let config = &state.host.config;
    let mut rows = vec![field("Config", plain(&config.file))];
    if let Some(files) = &state.host.files
        && let Some(first) = [&files.refused_changes, &files.errors, &files.changes]
            .into_iter()
            .flatten()
            .next()
    {
        let text = format!("not applied: {first}");
        rows.push(field("File", Tone::Warning.of(text)));
    }
    if state.host.files.as_ref().is_some_and(|it| it.has_other_key) {
        rows.push(field(
            "Key file",
            Tone::Warning.of("differs from the key in use"),
        ));
    }
    if !state.reload_differs_on.is_empty() {
        let nodes = labels(state, &state.reload_differs_on).join(", ");
        let text = format!("the last one applied nothing: the file differed on {nodes}");
        rows.push(field("Reload", Tone::Warning.of(text)));
    }
    if !state.removal_waits_for.is_empty() {
        rows.push(field(
            "Reload",
            Tone::Warning.of(waits_for(&state.removal_waits_for)),
        ));
    }
    if !config.restart_needed.is_empty() {
        let keys = config.restart_needed.join(", ");
        rows.push(field(
            "Restart",
            Tone::Warning.of(format_args!("needed on this node for {keys}")),
        ));
    }
    rows
}

/// A node, and the links to it.
fn node_rows(status: &Status, id: u32, node: &Node) -> Vec<Vec<Span>> {
    let state = &status.state;
    let link = |number: u8, address: Option<std::net::SocketAddr>, state: Span| {
        let address = address
            .map(|address| address.ip().to_string())
            .unwrap_or_default();
        vec![plain(format_args!("    link {number} {address}")), state]
    };
    let mut rows = vec![vec![
        Tone::Strong.of(format_args!("  {}", state.label(id))),
        presence(state, id, node),
    ]];
    if id == state.node {
        for socket in &state.host.sockets {
            rows.push(link(socket.link, socket.address, own_end(state, socket)));
        }
    }
    rows.extend(
        node.links
            .iter()
            .map(|other| link(other.link, other.address, link_state(other, status))),
    );
    rows
}

/// Whether a node is a member, and what is special about it.
fn presence(state: &NodeState, id: u32, node: &Node) -> Span {
    let lacks_vote = state
        .quorum
        .as_ref()
        .is_some_and(|quorum| quorum.without_vote.contains(&id));
    let mut remarks = String::new();
    if lacks_vote {
        remarks += ", no vote yet";
    }
    if let Some(damped) = node.damped {
        let seconds = damped.wait_ms.div_ceil(1_000);
        remarks += &format!(", flap damping: waits {seconds} s more");
    }
    if let Some(rejected) = &node.rejected {
        remarks += &format!(", its packets are dropped: {}", rejected.text);
    }
    let (tone, word) = match (state.is_member(id), remarks.is_empty()) {
        (true, true) => (Tone::Good, "member"),
        (true, false) => (Tone::Warning, "member"),
        (false, _) => (Tone::Bad, "not in the ring"),
    };
    tone.of(format_args!(
        "{word}{}{remarks}",
        if id == state.node { ", this node" } else { "" }
    ))
}

/// The state of this node's own end of a link.
pub(super) fn own_end(state: &NodeState, socket: &Socket) -> Span {
    let local = state
        .host
        .network
        .iter()
        .find(|local| local.link == socket.link);
    let interface = local.and_then(|local| local.interface.as_ref());
    match (local.and_then(|local| local.fault.as_ref()), interface) {
        (Some(fault), Some(interface)) => Tone::Bad.of(format_args!("{interface}: {fault}")),
        (Some(fault), None) => Tone::Bad.of(fault),
        (None, _) if !socket.is_open => Tone::Bad.of("no socket"),
        (None, Some(interface)) => plain(format_args!("open on {interface}")),
        (None, None) => plain("open"),
    }
}

/// The state of a link to another node, such as `connected, in use, mtu 1500, 0.2 ms, for 3 h`.
fn link_state(link: &Link, status: &Status) -> Span {
    let since = |ms| (!status.is_original).then(|| format!("for {}", age(ms)));
    if !link.is_up {
        // A link goes down only after a timeout, so the outage began when it was last heard.
        let since = since(link.changed_ms_ago.max(link.heard_ms_ago.unwrap_or(0)));
        let since = since.map(|it| format!(", {it}")).unwrap_or_default();
        return Tone::Bad.of(format_args!("not connected{since}"));
    }
    let from = link.lost_from_percent;
    let to = link.lost_to_percent;
    // A healthy link can be idle for seconds, too. Silence only matters if probes are overdue,
    // which lowers the quality.
    let is_doubted = link.quality != Quality::Good;
    let silence = link.heard_ms_ago.filter(|ms| is_doubted && *ms >= 1_000);
    if let Some(ms) = silence {
        return Tone::Warning.of(format_args!("silent for {}, not timed out yet", age(ms)));
    }
    let parts = [
        Some("connected".to_owned()),
        link.is_in_use.then(|| "in use".to_owned()),
        link.mtu_bytes.map(|mtu| format!("mtu {mtu}")),
        link.rtt_us.map(latency),
        since(link.changed_ms_ago),
        (from > 0 || to > 0).then(|| format!("packet loss {from} % in, {to} % out")),
        is_doubted.then(|| format!("quality {}", link.quality)),
    ];
    let tone = if link.quality == Quality::Good {
        Tone::Plain
    } else {
        Tone::Warning
    };
    tone.of(parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

/// A round-trip time.
pub(super) fn latency(microseconds: u64) -> String {
    format!("{:.1} ms", microseconds as f64 / 1_000.0)
}
