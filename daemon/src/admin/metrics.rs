//! The metrics of a node.
//!
//! Names and units follow the Prometheus conventions. They are stable, because `packaging/grafana`
//! and `packaging/alerts` use them.

use std::collections::{BTreeMap, BTreeSet};

use api::{Arbiter, ArbiterStatus, Members, NodeState};

use super::exposition::Metrics;
use crate::observe::EventCounts;

pub(super) fn of(state: &NodeState, counts: &EventCounts) -> Metrics {
    let mut out = Metrics::default();
    node(state, counts, &mut out);
    quorum(state, &mut out);
    findings(state, &mut out);
    ring(state, &mut out);
    counters(state, &mut out);
    links(state, &mut out);
    clients(state, &mut out);
    sessions(state, &mut out);
    out
}

fn node(state: &NodeState, counts: &EventCounts, out: &mut Metrics) {
    out.gauge("build_info")
        .help("Version of the daemon and id of this node.")
        .value(1)
        .label("version", &state.version)
        .label("node", state.node);
    let names = out.gauge("node_info");
    names.help("Names of the configured nodes.");
    for node in listed(state) {
        let name = state.name(node).map_or(node.to_string(), str::to_owned);
        names.value(1).label("node", node).label("name", name);
    }
    out.counter("events")
        .help("Events on this node, by kind.")
        .by("kind", &counts.events);
    let latest = out.gauge("last_event_timestamp_seconds");
    latest.help("Unix time of the last event, by kind, affected node and cause.");
    for (event, &time_ms) in &counts.latest {
        let sample = latest.value(time_ms as f64 / 1e3);
        sample.label("kind", event.kind).label("node", event.node);
        if let Some(cause) = event.cause {
            sample.label("cause", cause);
        }
    }
    out.counter("stall_seconds")
        .help("Time in which no message could be delivered, in stalls of more than a second.")
        .value(counts.stalled.as_secs_f64());
    out.counter("near_misses")
        .help("Such stalls that the ring has survived.")
        .value(counts.near_misses as f64);
    out.gauge("last_near_miss_ratio")
        .help("Length of the last one, divided by the silence that evicts a node.")
        .value(counts.last_near_miss);
    out.gauge("start_time_seconds")
        .help("Start time of the daemon, as Unix time.")
        .value(state.host.started_ms as f64 / 1e3);
    out.gauge("state_directory_writable")
        .help("Whether the state directory is writable.")
        .value(state.host.state_error.is_none());
}

fn sessions(state: &NodeState, out: &mut Metrics) {
    let counts = state.sessions;
    out.gauge("sessions")
        .help("Open sessions of local clients.")
        .value(counts.open as f64);
    out.gauge("locks_held")
        .help("Locks and leaderships that local clients hold.")
        .value(counts.held as f64);
    out.gauge("claims_waiting")
        .help("Claims of local clients that wait.")
        .value(counts.waiting as f64);
    out.gauge("registry_entries")
        .help("Registry entries of local clients.")
        .value(counts.entries as f64);
    out.gauge("locks_blocked")
        .help("Whether locks are in use, and this node cannot grant any.")
        .value(counts.is_blocked);
    out.counter("locks_granted")
        .help("Locks and leaderships that local clients have got.")
        .value(counts.granted as f64);
    out.counter("claims_lost")
        .help("Claims of local clients that have ended by a timeout.")
        .value(counts.lost as f64);
}

fn quorum(state: &NodeState, out: &mut Metrics) {
    // Before the first ring, no votes have been counted.
    let Some(quorum) = state.quorum.as_ref().filter(|it| it.cause.is_some()) else {
        return;
    };
    out.gauge("quorate")
        .help("Whether this node is quorate.")
        .value(state.view.is_quorate);
    out.gauge("votes_present")
        .help("Votes present.")
        .value(quorum.total);
    out.gauge("votes_expected")
        .help("Expected votes.")
        .value(quorum.expected);
    out.gauge("votes_needed")
        .help("Votes required for quorum.")
        .value(quorum.needed);
    out.gauge("quorum_forced")
        .help("Whether an administrator's force is in effect.")
        .value(quorum.force.is_some());
    let Some(device) = &quorum.device else { return };
    out.gauge("quorum_device_votes")
        .help("Whether the quorum device votes for this node.")
        .value(device.casts_vote);
    let mut of_arbiters = |name, help, value: &dyn Fn(&Arbiter) -> bool| {
        let gauge = out.gauge(name);
        gauge.help(help);
        for arbiter in &device.arbiters {
            if let Some(address) = arbiter.addresses.first() {
                gauge.value(value(arbiter)).label("address", address);
            }
        }
    };
    of_arbiters(
        "arbiter_up",
        "Whether an arbiter answers this node.",
        &|it| it.status.answers(),
    );
    of_arbiters(
        "arbiter_record_fault",
        "Whether an arbiter cannot store its record, has none, or has lost it within the last hour.",
        &|it| {
            matches!(
                it.status,
                ArbiterStatus::CannotStore | ArbiterStatus::NoRecord
            ) || it.has_just_lost_record()
        },
    );
    of_arbiters(
        "arbiter_node_current",
        "Whether an arbiter knows this node to have the latest changes, so that it could take over.",
        &|it| it.current.contains(&state.node),
    );
}

/// What the diagnosis makes of this node's own facts. The alert rules judge nothing themselves.
fn findings(state: &NodeState, out: &mut Metrics) {
    let members = Members {
        local: state.clone(),
        ..Members::default()
    };
    let family = out.gauge("finding");
    family.help("A problem that this node sees, by cause, severity and affected node.");
    let mut seen = BTreeSet::new();
    for finding in diagnosis::diagnose(&members.into()).findings {
        let mut nodes: Vec<_> = finding.problem.nodes.into_iter().map(Some).collect();
        if nodes.is_empty() {
            nodes.push(None);
        }
        // Findings about two links of one node would have the same labels, which a scraper rejects.
        nodes.retain(|node| seen.insert((finding.problem.cause, finding.severity, *node)));
        for node in nodes {
            family
                .value(1)
                .label("cause", finding.problem.cause.code())
                .label("severity", finding.severity)
                .label("node", node.map(|id| id.to_string()).unwrap_or_default())
                .label("name", node.and_then(|id| state.name(id)).unwrap_or(""));
        }
    }
}

fn ring(state: &NodeState, out: &mut Metrics) {
    let ring = &state.ring;
    out.gauge("ring_members")
        .help("Number of ring members.")
        .value(ring.members.len() as f64);
    out.gauge("ring_nodes")
        .help("Configured nodes.")
        .value(listed(state).count() as f64);
    out.gauge("ring_operational")
        .help("Whether a ring is installed and no other is forming.")
        .value(ring.is_operational);
    out.gauge("token_timeout_seconds")
        .help("Token timeout.")
        .value(ring.token_timeout_ms as f64 / 1e3);
    out.gauge("token_interval_seconds")
        .help("Smoothed token rotation time.")
        .value(ring.token_interval_us as f64 / 1e6);
    out.gauge("token_hold_seconds")
        .help("Smoothed token hold time on this node.")
        .value(ring.token_hold_us as f64 / 1e6);
    out.gauge("token_age_seconds")
        .help("Time since the last token; NaN before the first.")
        .value(ring.token_ms_ago.map_or(f64::NAN, |ms| ms as f64 / 1e3));
    out.gauge("frame_size_bytes")
        .help("Largest frame size that reaches all members.")
        .value(ring.frame_bytes as f64);
    out.gauge("send_queue_frames")
        .help("Frames waiting for the token.")
        .value(ring.queued_frames as f64);
    out.gauge("send_queue_free_frames")
        .help("Free space in the send queue.")
        .value(ring.free_frames as f64);
    out.gauge("held_messages_bytes")
        .help("Messages waiting for space in the send queue.")
        .value(ring.held_bytes as f64);
    let member = out.gauge("ring_member");
    member.help("Whether the node is a ring member.");
    for id in listed(state) {
        member.value(ring.members.contains(&id)).label("node", id);
    }
    let peers = || state.nodes.iter().filter(|(id, _)| **id != state.node);
    let up = out.gauge("peer_up").help("Whether the peer is reachable.");
    for (id, peer) in peers() {
        up.value(peer.run.is_some()).label("node", id);
    }
    let poor = out.gauge("peer_poor");
    poor.help("Whether the ring avoids the peer because of poor link quality.");
    for (id, peer) in peers() {
        poor.value(peer.is_poor).label("node", id);
    }
}

fn counters(state: &NodeState, out: &mut Metrics) {
    let NodeState { counters, host, .. } = state;
    out.counter("late_seconds")
        .help("Total scheduling delay of the daemon.")
        .value(counters.late_ms as f64 / 1e3);
    out.counter("pauses")
        .help("Times the daemon was not scheduled for half of the token timeout.")
        .value(counters.pauses as f64);
    out.counter("history_lost_events")
        .help("Events that could not be written to the history.")
        .value(host.events_lost as f64);
    out.counter("ring_installations")
        .help("Rings installed.")
        .value(counters.rings as f64);
    out.counter("ring_gathers")
        .help("Times the membership protocol was started (GATHER).")
        .value(counters.gathers as f64);
    out.counter("ring_consensus_timeouts")
        .help("Consensus timeouts in the membership protocol.")
        .value(counters.consensus_timeouts as f64);
    out.counter("ring_retransmitted_frames")
        .help("Frames retransmitted for other nodes.")
        .value(counters.retransmitted_frames as f64);
    out.counter("ring_malformed_frames")
        .help("Frames dropped.")
        .value(counters.malformed_frames as f64);
    out.counter("unreachable_frames")
        .help("Frames addressed to unreachable nodes.")
        .value(counters.unreachable_frames as f64);
    out.counter("sent_packets")
        .help("Total packets sent.")
        .value(counters.sent_packets as f64);
    out.counter("received_packets")
        .help("Total packets received.")
        .value(counters.received_packets as f64);
    out.counter("client_disconnections")
        .help("Client connections closed.")
        .value(host.clients_closed as f64);
    out.counter("client_cut_offs")
        .help("Clients disconnected for breaking a rule.")
        .value(host.clients_cut_off as f64);
    out.counter("ring_token_losses")
        .help("Token losses, by ring state.")
        .by("state", &counters.token_losses);
    out.counter("ring_sent_frames")
        .help("Frames sent by the ring.")
        .by("kind", &counters.sent_frames);
    out.counter("ring_received_frames")
        .help("Frames received by the ring.")
        .by("kind", &counters.received_frames);
    out.counter("dropped_messages")
        .help("Ordered messages dropped.")
        .by("reason", &counters.dropped_messages);
    out.counter("dropped_packets")
        .help("Received packets dropped, by reason.")
        .by("reason", &counters.dropped_packets);
}

fn links(state: &NodeState, out: &mut Metrics) {
    out.gauge("link_up")
        .help("Whether the link is connected.")
        .per_link(state, |link| link.is_up);
    out.gauge("link_in_use")
        .help("Whether the link carries ring traffic.")
        .per_link(state, |link| link.is_in_use);
    out.gauge("link_quality")
        .help("0 good, 1 doubtful, 2 suspect, 3 poor.")
        .per_link(state, |link| link.quality as u8);
    out.gauge("link_latency_seconds")
        .help("Smoothed round-trip time; NaN if it is not known.")
        .per_link(state, |link| {
            link.rtt_us.map_or(f64::NAN, |us| us as f64 / 1e6)
        });
    out.gauge("link_latency_max_seconds")
        .help("Maximum round-trip time.")
        .per_link(state, |link| link.rtt_max_us as f64 / 1e6);
    out.gauge("link_received_loss_ratio")
        .help("Loss from the peer.")
        .per_link(state, |link| f64::from(link.lost_from_percent) / 1e2);
    out.gauge("link_sent_loss_ratio")
        .help("Loss to the peer.")
        .per_link(state, |link| f64::from(link.lost_to_percent) / 1e2);
    out.gauge("link_mtu_bytes")
        .help("Path MTU to the peer; NaN while the link is down.")
        .per_link(state, |link| {
            link.mtu_bytes.map_or(f64::NAN, |bytes| bytes as f64)
        });
    out.gauge("link_state_age_seconds")
        .help("Time since it went up or down.")
        .per_link(state, |link| link.changed_ms_ago as f64 / 1e3);
    out.counter("link_connections")
        .help("Times the link came up.")
        .per_link(state, |link| link.ups);
    out.counter("link_failures")
        .help("Times the link went down.")
        .per_link(state, |link| link.downs);
    out.counter("link_sent_packets")
        .help("Packets sent to the peer.")
        .per_link(state, |link| link.sent.packets as f64);
    out.counter("link_sent_bytes")
        .help("Bytes sent to the peer.")
        .per_link(state, |link| link.sent.bytes as f64);
    out.counter("link_received_packets")
        .help("Packets received from the peer.")
        .per_link(state, |link| link.received.packets as f64);
    out.counter("link_received_bytes")
        .help("Bytes received from the peer.")
        .per_link(state, |link| link.received.bytes as f64);
    out.counter("link_refused_packets")
        .help("Packets that the kernel refused.")
        .per_link(state, |link| link.unsent_packets as f64);
    let open = out.gauge("socket_open");
    open.help("Whether this node has a socket on the link.");
    for socket in &state.host.sockets {
        open.value(socket.is_open).label("link", socket.link);
    }
}

fn clients(state: &NodeState, out: &mut Metrics) {
    let mut connected = BTreeMap::new();
    let mut held = 0;
    let mut unread = 0.0;
    for client in &state.host.clients {
        *connected.entry(&client.service).or_default() += 1;
        held += u32::from(client.is_held);
        unread += f64::from(client.unread_events);
    }
    out.gauge("clients")
        .help("Connected clients, by service.")
        .by("service", &connected);
    out.gauge("clients_held")
        .help("Clients blocked by flow control.")
        .value(held);
    out.gauge("client_unread_events")
        .help("Events that clients have not read yet.")
        .value(unread);
    // Without names and process ids, because anybody on the network may read the metrics.
    out.gauge("clients_hung")
        .help("Processes that have not read the messages of their groups for 5 s.")
        .value(state.host.hung_clients.len() as f64);
}

/// The nodes of the node list.
fn listed(state: &NodeState) -> impl Iterator<Item = u32> {
    state
        .nodes
        .iter()
        .filter(|(_, node)| !node.is_removed)
        .map(|(node, _)| *node)
}
