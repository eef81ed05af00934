//! The part of a node's state for the admin API that comes from its ring and its links.

use std::{collections::BTreeMap, time::Duration};

use api::{
    Counters, Damping, Link, Node, NodeState, Pause, RejectCause, Rejection, Traffic, Wait,
    milliseconds,
};
use protocol::{
    Instant, NodeId,
    links::{self, LinkStatus, PeerStatus, Quality},
    ring::FrameCounts,
};

use super::Inspector;
use crate::event::{REFUSAL_MAX, Reporter, client_ring, link_quality};

/// `outside`: what the node needs before it looks for a ring.
pub(super) fn of(
    now: Instant,
    node: Inspector<'_>,
    reporter: &Reporter,
    outside: Option<&str>,
) -> NodeState {
    let ring = node.ring();
    let links = node.links();
    let position = reporter.position(now);
    let members: Vec<u32> = reporter
        .members()
        .iter()
        .map(|member| member.node.get())
        .collect();
    let mut nodes: BTreeMap<u32, Node> = links
        .peers()
        .map(|status| (status.node.get(), peer(now, &status, links, reporter)))
        .collect();
    nodes.insert(
        position.node,
        Node {
            run: Some(position.run),
            ..Node::default()
        },
    );
    for status in links.links() {
        nodes
            .entry(status.node.get())
            .or_default()
            .links
            .push(link(now, &status));
    }
    // Each member gets an entry, even if the links no longer have it as a peer.
    for &member in &members {
        nodes.entry(member).or_default();
    }
    for wait in ring.damped(now) {
        let damping = Damping {
            wait_ms: milliseconds(wait.until.since(now)),
            by: wait.by.get(),
        };
        nodes.entry(wait.node.get()).or_default().damped = Some(damping);
    }
    let waits_for = match outside {
        Some(what) => Some(Wait::Start {
            what: what.to_owned(),
        }),
        None if !ring.is_operational() => Some(Wait::Ring),
        None => ring.silent(now).map(|nodes| Wait::Token {
            nodes: nodes.into_iter().map(NodeId::get).collect(),
        }),
    };
    NodeState {
        node: position.node,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        run: position.run,
        monotonic_ms: milliseconds(now.since(Instant::ZERO)),
        ring: api::Ring {
            id: position.ring.as_ref().map(client_ring),
            members,
            is_operational: ring.is_operational(),
            waits_for,
            token_timeout_ms: milliseconds(ring.token_timeout()),
            peer_timeout_ms: milliseconds(links.peer_timeout()),
            stalled_ms: None,
            token_ms_ago: ring.stats().token_at.map(|at| milliseconds(now.since(at))),
            token_interval_us: microseconds(ring.stats().token_interval),
            token_hold_us: microseconds(ring.stats().token_held),
            frame_bytes: ring.frame_bytes(),
            queued_frames: ring.queued_frames(),
            free_frames: ring.free_frames(),
            held_bytes: node.waiting_bytes(),
            ..api::Ring::default()
        },
        nodes,
        counters: counters(now, node),
        ..NodeState::default()
    }
}

fn peer(now: Instant, status: &PeerStatus, links: &links::Links, reporter: &Reporter) -> Node {
    let change = reporter.last_change(status.node);
    let rejected = match status
        .refused
        .filter(|refusal| now.since(refusal.at) < REFUSAL_MAX)
    {
        // With a session, the refused packets came from another machine or an earlier run.
        _ if status.session.is_some() => None,
        Some(links::VersionRefusal { theirs, .. }) => {
            let ours = links.versions();
            let text = format!(
                "it speaks {theirs} of the protocol between nodes, and this node {ours}; see \
                 \"Upgrade a cluster\" in /usr/share/doc/corosync-rs/installing.md"
            );
            Some(Rejection {
                cause: RejectCause::OtherVersion,
                text,
            })
        }
        None => reporter.refusal(now, status.node),
    };
    Node {
        run: status.session.map(|boot| boot.0),
        changed_ms_ago: change.map(|change| milliseconds(now.since(change.since))),
        down: change.and_then(|change| change.down),
        rejected,
        is_poor: status.quality == Quality::Poor,
        ..Node::default()
    }
}

fn link(now: Instant, status: &LinkStatus) -> Link {
    let ago = |at| milliseconds(now.since(at));
    let counted = &status.traffic;
    let traffic = |all: links::Traffic, ring: links::Traffic| Traffic {
        packets: all.datagrams,
        bytes: all.bytes,
        ring_bytes: ring.bytes,
    };
    Link {
        link: status.link.get(),
        address: Some(status.address),
        is_up: status.is_connected,
        is_in_use: status.is_in_use,
        changed_ms_ago: ago(status.since),
        heard_ms_ago: status.heard.map(ago),
        is_lossy: status.is_lossy,
        refused_ms_ago: status.refused.map(ago),
        icmp_error: None,
        quality: link_quality(status.quality),
        lost_from_percent: status.lost_from_percent,
        lost_to_percent: status.lost_to_percent,
        rtt_us: status.srtt.map(microseconds),
        rtt_max_us: microseconds(counted.latency_max),
        mtu_bytes: status.path_mtu,
        frame_bytes: status.frame_bytes,
        ups: counted.ups,
        downs: counted.downs,
        sent: traffic(counted.sent(), counted.sent_frames),
        received: traffic(counted.received(), counted.received_frames),
        unsent_packets: 0,
    }
}

fn counters(now: Instant, node: Inspector<'_>) -> Counters {
    let own = node.stats();
    let ring = node.ring().stats();
    let links = node.links().stats();
    let pause = |(at, late)| Pause {
        lasted_ms: milliseconds(late),
        ended_ms_ago: milliseconds(now.since(at)),
    };
    Counters {
        pauses: own.pauses,
        last_pause: own.last_pause.map(pause),
        late_ms: milliseconds(own.late),
        rings: ring.operational_entered,
        gathers: ring.gather_entered,
        consensus_timeouts: ring.consensus_timeouts,
        token_losses: named(&[
            ("operational", ring.operational_token_lost),
            ("commit", ring.commit_token_lost),
            ("recovery", ring.recovery_token_lost),
        ]),
        sent_frames: frames(&ring.sent),
        received_frames: frames(&ring.received),
        retransmitted_frames: ring.resent,
        malformed_frames: own.frames_malformed,
        unreachable_frames: links.unreachable,
        dropped_messages: named(&[
            ("unknown", own.messages.unknown),
            ("unsynchronised", own.messages.unsynchronised),
            ("unfit", own.messages.unfit),
        ]),
        sent_packets: links.sent.datagrams,
        received_packets: links.received.datagrams,
        dropped_packets: named(&links.dropped.by_reason()),
    }
}

fn frames(counts: &FrameCounts) -> BTreeMap<String, u64> {
    named(&[
        ("token", counts.tokens),
        ("regular", counts.regulars),
        ("join", counts.joins),
        ("commit_token", counts.commit_tokens),
        ("merge_detect", counts.merge_detects),
        ("hold_cancel", counts.hold_cancels),
    ])
}

fn named(counts: &[(&str, u64)]) -> BTreeMap<String, u64> {
    counts
        .iter()
        .map(|(name, count)| ((*name).to_owned(), *count))
        .collect()
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
