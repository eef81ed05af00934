//! The metrics of a node: a snapshot that the loop takes, and its text form.
//!
//! Names and units follow the Prometheus conventions. They are stable, because `packaging/grafana` and `packaging/alerts`
//! use them.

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

/// The state of a node at one moment. It shares nothing with the node, so any thread can format it.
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
    host: HostStats,
    seen: EventCounts,
}

/// The statistics of the daemon's I/O.
#[derive(Debug)]
pub(crate) struct HostStats {
    pub(crate) server: ServerStats,
    pub(crate) sockets: SocketStats,
}

/// The observer's own counters.
#[derive(Clone, Debug)]
pub(super) struct EventCounts {
    pub(super) node: NodeId,
    /// When the daemon started, as Unix time.
    pub(super) started: Duration,
    /// The names of all configured nodes.
    pub(super) names: BTreeMap<NodeId, String>,
    /// The members of the ring.
    pub(super) members: Vec<NodeId>,
    /// Events by the name of their kind.
    pub(super) events: BTreeMap<&'static str, u64>,
    /// When each event last occurred, as Unix time, by kind, node and cause.
    pub(super) latest: BTreeMap<(&'static str, NodeId, Option<&'static str>), Duration>,
    /// Clients that were disconnected for misbehaving.
    pub(super) cut_offs: u64,
    /// Events that are missing in the history.
    pub(super) rows_lost: u64,
    /// Whether the state directory is writable.
    pub(super) is_state_written: bool,
}

/// The maximum number of event timestamps. Forged packets can contain any node id.
const LATEST_MAX: usize = 256;

impl EventCounts {
    /// Counts an event that occurred at this Unix time.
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
    /// Copies the node's statistics. This takes microseconds.
    pub(super) fn take(now: Instant, node: &Executive, host: HostStats, seen: EventCounts) -> Self {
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
        text.info("build", "Version of the daemon and id of this node.", [version]);
        let name =
            |(node, name): (&NodeId, &String)| vec![("node", node.to_string()), ("name", name.clone())];
        text.info("node", "Names of the configured nodes.", names.iter().map(name));
        text.gauge("start_time_seconds", "Start time of the daemon, as Unix time.", started.as_secs_f64());
        let event = |(kind, count): (&&str, &u64)| (vec![("kind", (*kind).to_owned())], *count);
        text.counters("events", "Events on this node, by kind.", events.iter().map(event));
        let latest = self.seen.latest.iter().map(|((kind, node, cause), time)| {
            let mut labels = vec![("kind", (*kind).to_owned()), ("node", node.to_string())];
            labels.extend(cause.map(|cause| ("cause", cause.to_owned())));
            (labels, time.as_secs_f64())
        });
        text.gauges(
            "last_event_timestamp_seconds",
            "Unix time of the last event, by kind, affected node and cause.",
            latest,
        );
        text.counter("history_lost_events", "Events that could not be written to the history.", *rows_lost);
        text.counter(
            "pauses",
            "Times the daemon was not scheduled for at least half of the token timeout.",
            self.executive.pauses,
        );
        text.time("late_seconds", "Total scheduling delay of the daemon.", self.executive.late);
        text.gauge(
            "state_directory_writable",
            "Whether the state directory is writable.",
            u8::from(self.seen.is_state_written),
        );
    }

    fn ring(&self, text: &mut Text) {
        let ring = &self.ring;
        text.gauge("ring_members", "Number of ring members.", self.seen.members.len());
        text.gauge("ring_nodes", "Configured nodes.", self.seen.names.len());
        text.gauge(
            "ring_operational",
            "Whether a ring is installed and no membership change is in progress.",
            u8::from(self.is_operational),
        );
        let is_member =
            |node: &NodeId| (vec![("node", node.to_string())], u8::from(self.seen.members.contains(node)));
        text.gauges(
            "ring_member",
            "Whether the node is a ring member.",
            self.seen.names.keys().map(is_member),
        );
        text.counter("ring_installations", "Rings installed.", ring.operational_entered);
        text.counter(
            "ring_gathers",
            "Times the membership protocol was started (GATHER).",
            ring.gather_entered,
        );
        text.counter(
            "ring_consensus_timeouts",
            "Consensus timeouts in the membership protocol.",
            ring.consensus_timeouts,
        );
        let losses = [
            ("operational", ring.operational_token_lost),
            ("commit", ring.commit_token_lost),
            ("recovery", ring.recovery_token_lost),
        ];
        let losses = losses.map(|(state, count)| (vec![("state", state.to_owned())], count));
        text.counters("ring_token_losses", "Token losses, by ring state.", losses);
        text.counters("ring_sent_frames", "Frames sent by the ring.", frames(&ring.sent));
        text.counters("ring_received_frames", "Frames received by the ring.", frames(&ring.received));
        text.counter("ring_retransmitted_frames", "Frames retransmitted for other nodes.", ring.resent);
        text.counter("ring_malformed_frames", "Frames dropped.", self.executive.frames_malformed);
    }

    fn token_and_queues(&self, text: &mut Text) {
        let ring = &self.ring;
        for (name, help, time) in [
            ("token_timeout_seconds", "Token timeout.", self.token_timeout),
            ("token_interval_seconds", "Smoothed token rotation time.", ring.token_interval),
            ("token_hold_seconds", "Smoothed token hold time on this node.", ring.token_held),
            (
                "token_age_seconds",
                "Time since the token was last received.",
                ring.token_at.map_or(Duration::ZERO, |at| self.now.since(at)),
            ),
        ] {
            text.gauge(name, help, time.as_secs_f64());
        }
        let (room, queued) = self.queue_frames;
        text.gauge("frame_size_bytes", "Largest frame size that reaches all members.", self.frame_bytes);
        text.gauge("send_queue_frames", "Frames waiting for the token.", queued);
        text.gauge("send_queue_free_frames", "Free space in the send queue.", room);
        text.gauge(
            "held_messages_bytes",
            "Messages waiting for space in the send queue.",
            self.waiting_bytes,
        );
        let dropped = self.executive.messages;
        let dropped = [
            ("unknown", dropped.unknown),
            ("unsynchronised", dropped.unsynchronised),
            ("unfit", dropped.unfit),
        ];
        let dropped = dropped.map(|(reason, count)| (vec![("reason", reason.to_owned())], count));
        text.counters("dropped_messages", "Ordered messages dropped.", dropped);
    }

    fn quorum(&self, text: &mut Text) {
        let Some(verdict) = self.verdict else { return };
        text.gauge("quorate", "Whether this node is quorate.", u8::from(self.is_quorate));
        text.gauge("votes_present", "Votes present.", verdict.total);
        text.gauge("votes_expected", "Expected votes.", verdict.expected);
        text.gauge("votes_needed", "Votes required for quorum.", verdict.quorum);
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
        text.gauges("peer_up", "Whether the peer is reachable.", up);
        let poor = self.peers.iter().map(|peer| (of(peer), u8::from(peer.quality == Quality::Poor)));
        text.gauges("peer_poor", "Whether the ring avoids the peer because of poor link quality.", poor);
    }

    fn links(&self, text: &mut Text) {
        let mut gauges = |name: &str, help: &str, value: &dyn Fn(&LinkStatus) -> f64| {
            text.gauges(name, help, self.links.iter().map(|link| (of_link(link), value(link))));
        };
        let seconds = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64();
        gauges("link_up", "Whether the link is connected.", &|link| f64::from(u8::from(link.is_connected)));
        gauges("link_in_use", "Whether the link carries ring traffic.", &|link| {
            f64::from(u8::from(link.is_in_use))
        });
        gauges("link_quality", "Link quality: 0 good, 1 doubtful, 2 suspect, 3 poor.", &|link| match link
            .quality
        {
            Quality::Good => 0.0,
            Quality::Doubtful => 1.0,
            Quality::Suspect => 2.0,
            Quality::Poor => 3.0,
        });
        gauges("link_latency_seconds", "Smoothed round-trip time.", &|link| seconds(link.srtt));
        gauges("link_latency_max_seconds", "Maximum round-trip time.", &|link| {
            link.traffic.latency_max.as_secs_f64()
        });
        gauges("link_received_loss_ratio", "Packet loss ratio from the peer.", &|link| {
            f64::from(link.lost_from_percent) / 100.0
        });
        gauges("link_sent_loss_ratio", "Packet loss ratio to the peer.", &|link| {
            f64::from(link.lost_to_percent) / 100.0
        });
        gauges("link_mtu_bytes", "Path MTU to the peer.", &|link| {
            f64::from(u32::try_from(link.path_mtu.unwrap_or_default()).unwrap_or(u32::MAX))
        });
        gauges("link_state_age_seconds", "Time since the link last went up or down.", &|link| {
            self.now.since(link.since).as_secs_f64()
        });
    }

    fn traffic(&self, text: &mut Text) {
        let mut counters = |name: &str, help: &str, value: &dyn Fn(&LinkStatus) -> u64| {
            text.counters(name, help, self.links.iter().map(|link| (of_link(link), value(link))));
        };
        counters("link_connections", "Times the link came up.", &|link| link.traffic.ups.into());
        counters("link_failures", "Times the link went down.", &|link| link.traffic.downs.into());
        let sent = |link: &LinkStatus| -> Traffic { link.traffic.sent() };
        let received = |link: &LinkStatus| -> Traffic { link.traffic.received() };
        counters("link_sent_packets", "Packets sent to the peer.", &|link| sent(link).datagrams);
        counters("link_sent_bytes", "Bytes sent to the peer.", &|link| sent(link).bytes);
        counters("link_received_packets", "Packets received from the peer.", &|link| {
            received(link).datagrams
        });
        counters("link_received_bytes", "Bytes received from the peer.", &|link| received(link).bytes);
        let unsent = &self.host.sockets.unsent;
        counters("link_refused_packets", "Packets that the kernel refused to send.", &|link| {
            let to = LinkAddress { link: link.link, address: link.address };
            unsent.iter().filter(|(address, _)| *address == to).map(|(_, count)| count).sum()
        });
        let sockets = self.host.sockets.links.iter();
        let sockets = sockets.map(|(link, is_open)| (vec![("link", link.to_string())], u8::from(*is_open)));
        text.gauges("socket_open", "Whether this node has a socket on the link.", sockets);
    }

    fn datagrams(&self, text: &mut Text) {
        let stats = &self.link_stats;
        text.counter("sent_packets", "Total packets sent.", stats.sent.datagrams);
        text.counter("received_packets", "Total packets received.", stats.received.datagrams);
        text.counter("unreachable_frames", "Frames addressed to unreachable nodes.", stats.unreachable);
        let dropped = stats.dropped.by_reason();
        let dropped = dropped.map(|(reason, count)| (vec![("reason", reason.to_owned())], count));
        text.counters("dropped_packets", "Received packets dropped, by reason.", dropped);
    }

    fn clients(&self, text: &mut Text) {
        let server = &self.host.server;
        let mut connected: BTreeMap<String, usize> = BTreeMap::new();
        for client in &server.clients {
            *connected.entry(client.service.to_string()).or_default() += 1;
        }
        let connected = connected.into_iter().map(|(service, count)| (vec![("service", service)], count));
        text.gauges("clients", "Connected clients, by service.", connected);
        text.counter("client_disconnections", "Client connections closed.", server.closed);
        text.counter(
            "client_cut_offs",
            "Clients disconnected for misbehaving, for example for not reading their events.",
            self.seen.cut_offs,
        );
        let held = server.clients.iter().filter(|client| client.is_held).count();
        text.gauge("clients_held", "Clients blocked by flow control.", held);
        let unread: u64 = server.clients.iter().map(|client| u64::from(client.queued_events)).sum();
        text.gauge("client_unread_events", "Events that clients have not read yet.", unread);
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
