//! The metrics of a node: a snapshot that the loop takes, and its text.
//!
//! Names and units follow the conventions of Prometheus. `packaging/grafana` and `packaging/alerts` use them, so they do not
//! change.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::ServerStats;
use protocol::{
    Instant, NodeId,
    links::{LinkAddress, LinkStats, LinkStatus, PeerStatus, Quality, Traffic},
    ring::{FrameCounts, RingStats},
};
use services::{
    Executive,
    event::EventFacts,
    executive::{ExecutiveStats, SocketStats},
};
use votes::Verdict;

use super::openmetrics::{Labels, Text};

/// The state of a node at one moment. It shares nothing with the node, so any thread can make a text of it.
#[derive(Debug)]
pub(crate) struct Snapshot {
    now: Instant,
    ring: RingStats,
    is_operational: bool,
    frame_bytes: usize,
    queue_frames: (usize, usize),
    waiting_bytes: usize,
    token_timeout: Duration,
    executive: ExecutiveStats,
    /// `None` without a quorum provider.
    verdict: Option<Verdict>,
    is_quorate: bool,
    /// `None` without a quorum device.
    device_votes: Option<bool>,
    link_stats: LinkStats,
    links: Vec<LinkStatus>,
    peers: Vec<PeerStatus>,
    host: HostFigures,
    seen: EventCounts,
}

/// What the daemon around the node contributes.
#[derive(Debug)]
pub(crate) struct HostFigures {
    pub(crate) server: ServerStats,
    pub(crate) sockets: SocketStats,
}

/// What the observer has counted itself.
#[derive(Clone, Debug)]
pub(super) struct EventCounts {
    pub(super) node: NodeId,
    /// When the daemon has started, since 1970.
    pub(super) started: Duration,
    /// The names of all configured nodes.
    pub(super) names: BTreeMap<NodeId, String>,
    /// The members of the ring.
    pub(super) members: Vec<NodeId>,
    /// Events by the name of their kind.
    pub(super) events: BTreeMap<&'static str, u64>,
    /// When each event has last happened, since 1970: its kind, the node that it is about, and its cause.
    pub(super) latest: BTreeMap<(&'static str, NodeId, Option<&'static str>), Duration>,
    /// Programs that were disconnected because of their own fault.
    pub(super) cut_offs: u64,
    /// Events that are missing in the history.
    pub(super) rows_lost: u64,
    /// Whether the state directory can be written.
    pub(super) is_state_written: bool,
}

/// How many times of events are kept. Numbers of nodes in forged packets can be any.
const LATEST_MAX: usize = 256;

impl EventCounts {
    /// Counts an event. `time`: since 1970.
    pub(super) fn count(&mut self, facts: &EventFacts, time: Duration) {
        *self.events.entry(facts.kind.name).or_default() += 1;
        let own = [self.node];
        let nodes = if facts.nodes.is_empty() { &own[..] } else { &facts.nodes };
        for &node in nodes {
            self.latest.insert((facts.kind.name, node, facts.cause), time);
        }
        while self.latest.len() > LATEST_MAX
            && let Some(oldest) = self.latest.iter().min_by_key(|(_, time)| **time).map(|(event, _)| *event)
        {
            self.latest.remove(&oldest);
        }
    }
}

impl Snapshot {
    /// Copies the figures of the node. This takes microseconds.
    pub(super) fn take(now: Instant, node: &Executive, host: HostFigures, seen: EventCounts) -> Self {
        let (ring, links) = (node.ring(), node.links());
        Self {
            now,
            ring: *ring.stats(),
            is_operational: ring.is_operational(),
            frame_bytes: ring.frame_bytes(),
            queue_frames: ring.queue_frames(),
            waiting_bytes: node.waiting_bytes(),
            token_timeout: ring.token_timeout(),
            executive: node.stats(),
            verdict: node.verdict(),
            is_quorate: node.quorate_in(now).is_some(),
            device_votes: node.device_votes(),
            link_stats: *links.stats(),
            links: links.links().collect(),
            peers: links.peers().collect(),
            host,
            seen,
        }
    }

    /// The metrics as text.
    pub(super) fn text(&self) -> String {
        let mut text = Text::default();
        self.node(&mut text);
        self.ring(&mut text);
        self.token_and_queues(&mut text);
        self.quorum(&mut text);
        self.peers(&mut text);
        self.links(&mut text);
        self.traffic(&mut text);
        self.datagrams(&mut text);
        self.clients(&mut text);
        text.finish()
    }

    fn node(&self, text: &mut Text) {
        let EventCounts { node, started, names, events, rows_lost, .. } = &self.seen;
        let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned()), ("node", node.to_string())];
        text.info("build", "The version of the daemon, and the number of this node.", [version]);
        let name =
            |(node, name): (&NodeId, &String)| vec![("node", node.to_string()), ("name", name.clone())];
        text.info("node", "The names of the configured nodes.", names.iter().map(name));
        text.gauge("start_time_seconds", "When the daemon has started, since 1970.", started.as_secs_f64());
        let event = |(kind, count): (&&str, &u64)| (vec![("kind", (*kind).to_owned())], *count);
        text.counters("events", "What has happened to this node, by kind.", events.iter().map(event));
        let latest = self.seen.latest.iter().map(|((kind, node, cause), time)| {
            let mut labels = vec![("kind", (*kind).to_owned()), ("node", node.to_string())];
            labels.extend(cause.map(|cause| ("cause", cause.to_owned())));
            (labels, time.as_secs_f64())
        });
        text.gauges(
            "last_event_timestamp_seconds",
            "When each event has last happened, since 1970: its kind, the node that it is about, and its cause.",
            latest,
        );
        text.counter("history_lost_events", "Events that the history lacks.", *rows_lost);
        text.counter(
            "pauses",
            "How often the daemon did not run for half of the token timeout or longer.",
            self.executive.pauses,
        );
        text.time(
            "late_seconds",
            "For how long the daemon did not run although it had to, in all.",
            self.executive.late,
        );
        text.gauge(
            "state_directory_writable",
            "Whether the state directory takes what the node stores.",
            u8::from(self.seen.is_state_written),
        );
    }

    fn ring(&self, text: &mut Text) {
        let ring = &self.ring;
        text.gauge("ring_members", "Members of the ring.", self.seen.members.len());
        text.gauge("ring_nodes", "Configured nodes.", self.seen.names.len());
        text.gauge(
            "ring_operational",
            "Whether a ring is installed and no other one is being formed.",
            u8::from(self.is_operational),
        );
        let is_member =
            |node: &NodeId| (vec![("node", node.to_string())], u8::from(self.seen.members.contains(node)));
        text.gauges(
            "ring_member",
            "Whether each node is in the ring.",
            self.seen.names.keys().map(is_member),
        );
        text.counter("ring_installations", "Rings that were installed.", ring.operational_entered);
        text.counter("ring_gathers", "How often members had to be agreed on.", ring.gather_entered);
        text.counter(
            "ring_consensus_timeouts",
            "Attempts to agree that took too long.",
            ring.consensus_timeouts,
        );
        let losses = [
            ("operational", ring.operational_token_lost),
            ("commit", ring.commit_token_lost),
            ("recovery", ring.recovery_token_lost),
        ];
        let losses = losses.map(|(state, count)| (vec![("state", state.to_owned())], count));
        text.counters("ring_token_losses", "How often the token was lost, by the ring's state.", losses);
        text.counters("ring_sent_frames", "Frames that the ring has sent.", frames(&ring.sent));
        text.counters("ring_received_frames", "Frames that the ring has received.", frames(&ring.received));
        text.counter("ring_retransmitted_frames", "Frames that were sent again for others.", ring.resent);
        text.counter("ring_malformed_frames", "Frames that were dropped.", self.executive.frames_malformed);
    }

    fn token_and_queues(&self, text: &mut Text) {
        let ring = &self.ring;
        for (name, help, time) in [
            ("token_timeout_seconds", "How long the ring waits for its token.", self.token_timeout),
            (
                "token_interval_seconds",
                "Time between two visits of the token, smoothed.",
                ring.token_interval,
            ),
            ("token_stay_seconds", "How long the token stays here, smoothed.", ring.token_held),
            (
                "token_age_seconds",
                "Time since the last visit of the token.",
                ring.token_at.map_or(Duration::ZERO, |at| self.now.since(at)),
            ),
        ] {
            text.gauge(name, help, time.as_secs_f64());
        }
        let (room, queued) = self.queue_frames;
        text.gauge("frame_size_bytes", "The largest frame that reaches all members.", self.frame_bytes);
        text.gauge("send_queue_frames", "Frames that wait for the token.", queued);
        text.gauge("send_queue_free_frames", "Room in the send queue.", room);
        text.gauge(
            "held_messages_bytes",
            "Messages that wait for room in the send queue.",
            self.waiting_bytes,
        );
        let dropped = self.executive.messages;
        let dropped = [
            ("unknown", dropped.unknown),
            ("unsynchronised", dropped.unsynchronised),
            ("unfit", dropped.unfit),
        ];
        let dropped = dropped.map(|(reason, count)| (vec![("reason", reason.to_owned())], count));
        text.counters("dropped_messages", "Ordered messages that were dropped.", dropped);
    }

    fn quorum(&self, text: &mut Text) {
        let Some(verdict) = self.verdict else { return };
        text.gauge("quorate", "Whether programs have quorum here.", u8::from(self.is_quorate));
        text.gauge("votes_present", "Votes that are present.", verdict.total);
        text.gauge("votes_expected", "Votes when all nodes are present.", verdict.expected);
        text.gauge("votes_needed", "Votes that quorum requires.", verdict.quorum);
        if let Some(votes) = self.device_votes {
            text.gauge(
                "quorum_device_votes",
                "Whether the quorum device votes for this node.",
                u8::from(votes),
            );
        }
    }

    fn peers(&self, text: &mut Text) {
        let of = |peer: &PeerStatus| vec![("node", peer.node.to_string())];
        let up = self.peers.iter().map(|peer| (of(peer), u8::from(peer.session.is_some())));
        text.gauges("peer_up", "Whether packets pass to and from each other node.", up);
        let poor = self.peers.iter().map(|peer| (of(peer), u8::from(peer.quality == Quality::Poor)));
        text.gauges("peer_poor", "Whether the ring avoids a node because of its links.", poor);
    }

    fn links(&self, text: &mut Text) {
        let mut gauges = |name: &str, help: &str, value: &dyn Fn(&LinkStatus) -> f64| {
            text.gauges(name, help, self.links.iter().map(|link| (of_link(link), value(link))));
        };
        let seconds = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64();
        gauges("link_up", "Whether packets pass over each link.", &|link| {
            f64::from(u8::from(link.is_connected))
        });
        gauges("link_in_use", "Whether the ring's frames take each link.", &|link| {
            f64::from(u8::from(link.is_in_use))
        });
        gauges("link_quality", "0 good, 1 doubtful, 2 suspect, 3 poor.", &|link| match link.quality {
            Quality::Good => 0.0,
            Quality::Doubtful => 1.0,
            Quality::Suspect => 2.0,
            Quality::Poor => 3.0,
        });
        gauges("link_latency_seconds", "Round-trip time, smoothed.", &|link| seconds(link.srtt));
        gauges("link_latency_max_seconds", "The longest round trip.", &|link| {
            link.traffic.latency_max.as_secs_f64()
        });
        gauges("link_received_loss_ratio", "The share of packets from the node that are lost.", &|link| {
            f64::from(link.lost_from_percent) / 100.0
        });
        gauges("link_sent_loss_ratio", "The share of packets to the node that are lost.", &|link| {
            f64::from(link.lost_to_percent) / 100.0
        });
        gauges("link_mtu_bytes", "The largest IP packet that reaches the node.", &|link| {
            f64::from(u32::try_from(link.path_mtu.unwrap_or_default()).unwrap_or(u32::MAX))
        });
        gauges("link_state_age_seconds", "Time since the link has failed or begun to work.", &|link| {
            self.now.since(link.since).as_secs_f64()
        });
    }

    fn traffic(&self, text: &mut Text) {
        let mut counters = |name: &str, help: &str, value: &dyn Fn(&LinkStatus) -> u64| {
            text.counters(name, help, self.links.iter().map(|link| (of_link(link), value(link))));
        };
        counters("link_connections", "How often the link has begun to work.", &|link| {
            link.traffic.ups.into()
        });
        counters("link_failures", "How often the link has failed.", &|link| link.traffic.downs.into());
        let sent = |link: &LinkStatus| -> Traffic { link.traffic.sent() };
        let received = |link: &LinkStatus| -> Traffic { link.traffic.received() };
        counters("link_sent_packets", "Packets to the node.", &|link| sent(link).datagrams);
        counters("link_sent_bytes", "Bytes to the node.", &|link| sent(link).bytes);
        counters("link_received_packets", "Packets from the node.", &|link| received(link).datagrams);
        counters("link_received_bytes", "Bytes from the node.", &|link| received(link).bytes);
        let unsent = &self.host.sockets.unsent;
        counters("link_refused_packets", "Packets that this machine has refused to send.", &|link| {
            let to = LinkAddress { link: link.link, address: link.address };
            unsent.iter().filter(|(address, _)| *address == to).map(|(_, count)| count).sum()
        });
        let sockets = self.host.sockets.links.iter();
        let sockets = sockets.map(|(link, is_open)| (vec![("link", link.to_string())], u8::from(*is_open)));
        text.gauges("socket_open", "Whether this node has a socket on each link.", sockets);
    }

    fn datagrams(&self, text: &mut Text) {
        let stats = &self.link_stats;
        text.counter("sent_packets", "All packets that were sent.", stats.sent.datagrams);
        text.counter("received_packets", "All packets that were received.", stats.received.datagrams);
        text.counter("unreachable_frames", "Frames for nodes that were not reached.", stats.unreachable);
        let drops = &stats.dropped;
        let dropped = [
            ("too_short", drops.too_short),
            ("other_version", drops.header),
            ("other_cluster", drops.other_cluster),
            ("other_cipher", drops.other_suite),
            ("other_key", drops.other_key),
            ("unknown_sender", drops.unknown_sender),
            ("other_address", drops.unlisted_source),
            ("reflected", drops.reflected),
            ("unproven", drops.unproven),
            ("limited", drops.limited),
            ("replayed", drops.replayed),
            ("too_old", drops.too_old),
            ("far_ahead", drops.far_ahead),
            ("stray_segment", drops.stray_segment),
            ("forged", drops.forged),
            ("malformed", drops.link_frame),
            ("stale", drops.stale),
        ];
        let dropped = dropped.map(|(reason, count)| (vec![("reason", reason.to_owned())], count));
        text.counters("dropped_packets", "Received packets that were dropped, by reason.", dropped);
    }

    fn clients(&self, text: &mut Text) {
        let server = &self.host.server;
        let mut connected: BTreeMap<String, usize> = BTreeMap::new();
        for client in &server.clients {
            *connected.entry(client.service.to_string()).or_default() += 1;
        }
        let connected = connected.into_iter().map(|(service, count)| (vec![("service", service)], count));
        text.gauges("clients", "Programs that are connected, by service.", connected);
        text.counter("client_disconnections", "Connections of programs that have ended.", server.closed);
        text.counter(
            "client_cut_offs",
            "Programs that were disconnected because of their own fault, such as not reading.",
            self.seen.cut_offs,
        );
        let held = server.clients.iter().filter(|client| client.is_held).count();
        text.gauge("clients_held", "Programs that must wait before they send more.", held);
        let unread: u64 = server.clients.iter().map(|client| u64::from(client.queued_events)).sum();
        text.gauge("client_unread_events", "Events that programs have not read yet.", unread);
    }
}

fn of_link(link: &LinkStatus) -> Labels {
    vec![("node", link.node.to_string()), ("link", link.link.to_string())]
}

fn frames(counts: &FrameCounts) -> [(Labels, u64); 6] {
    [
        ("token", counts.tokens),
        ("regular", counts.regulars),
        ("join", counts.joins),
        ("commit_token", counts.commit_tokens),
        ("merge_detect", counts.merge_detects),
        ("hold_cancel", counts.hold_cancels),
    ]
    .map(|(kind, count)| (vec![("kind", kind.to_owned())], count))
}
