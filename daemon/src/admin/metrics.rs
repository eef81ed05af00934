//! The metrics of a node.
//!
//! Names and units follow the Prometheus conventions. They are stable, because `packaging/grafana` and `packaging/alerts`
//! use them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use api::{Link, Members, NodeState};
use diagnosis::{Facts, Finding, diagnose};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet, prometheus_text, text},
    metrics::MetricType::{self, Counter, Gauge},
    registry::Registry,
};

use crate::observe::EventCounts;

/// The text formats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Format {
    Prometheus,
    OpenMetrics,
}

impl Format {
    /// The format that an `Accept` header prefers. Every scraper reads that of Prometheus.
    pub(super) fn accepted(header: Option<&str>) -> Self {
        let weight = |media_type: &str| {
            let ranges = header
                .unwrap_or_default()
                .split(',')
                .filter(|range| range.trim().starts_with(media_type));
            let weight = |range: &str| {
                range
                    .split(';')
                    .find_map(|part| part.trim().strip_prefix("q=")?.parse().ok())
            };
            ranges
                .map(|range| weight(range).unwrap_or(1.0))
                .fold(0.0, f32::max)
        };
        if weight("application/openmetrics-text") > weight("text/plain") {
            Self::OpenMetrics
        } else {
            Self::Prometheus
        }
    }

    pub(super) const fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The metric families at one moment: type, name, help text and samples.
#[derive(Debug, Default)]
pub(super) struct Metrics(Vec<(MetricType, &'static str, &'static str, Vec<Sample>)>);

type Labels = Vec<(&'static str, String)>;
type Sample = (Labels, f64);

impl Metrics {
    pub(super) fn of(state: &NodeState, counts: &EventCounts) -> Self {
        let mut metrics = Self::default();
        metrics.node(state, counts);
        metrics.findings(state);
        metrics.ring(state);
        metrics.counters(state);
        metrics.links(state);
        metrics.clients(state);
        metrics
    }

    /// The text in each [`Format`].
    pub(super) fn encode(self) -> [String; 2] {
        let (mut registry, mut texts) = (
            Registry::with_prefix("corosync"),
            [String::new(), String::new()],
        );
        registry.register_collector(Box::new(self));
        // Writing to a string cannot fail.
        let _ = prometheus_text::encode(&mut texts[Format::Prometheus as usize], &registry);
        let _ = text::encode(&mut texts[Format::OpenMetrics as usize], &registry);
        texts
    }

    fn add(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
        samples: impl IntoIterator<Item = Sample>,
    ) {
        self.0
            .push((kind, name, help, samples.into_iter().collect()));
    }

    /// Adds families without labels.
    fn plain(&mut self, kind: MetricType, families: &[(&'static str, &'static str, f64)]) {
        families
            .iter()
            .for_each(|&(name, help, value)| self.add(kind, name, help, [(Labels::new(), value)]));
    }

    fn node(&mut self, state: &NodeState, counts: &EventCounts) {
        let build = vec![
            ("version", state.version.clone()),
            ("node", state.node.to_string()),
        ];
        self.add(
            Gauge,
            "build_info",
            "Version of the daemon and id of this node.",
            [(build, 1.0)],
        );
        let names = listed(state).map(|node| {
            let name = state
                .name(node)
                .map_or_else(|| node.to_string(), str::to_owned);
            (vec![("node", node.to_string()), ("name", name)], 1.0)
        });
        self.add(Gauge, "node_info", "Names of the configured nodes.", names);
        self.add(
            Counter,
            "events",
            "Events on this node, by kind.",
            by("kind", &counts.events),
        );
        let latest = counts.latest.iter().map(|(event, time_ms)| {
            let crate::observe::EventLabels { kind, node, cause } = event;
            let mut labels = vec![("kind", kind.to_string()), ("node", node.to_string())];
            labels.extend(cause.map(|cause| ("cause", cause.to_string())));
            (labels, *time_ms as f64 / 1e3)
        });
        self.add(
            Gauge,
            "last_event_timestamp_seconds",
            "Unix time of the last event, by kind, affected node and cause.",
            latest,
        );
        let host = &state.host;
        self.plain(
            Gauge,
            &[
                (
                    "start_time_seconds",
                    "Start time of the daemon, as Unix time.",
                    host.started_ms as f64 / 1e3,
                ),
                (
                    "state_directory_writable",
                    "Whether the state directory is writable.",
                    host.state_error.is_none().into(),
                ),
            ],
        );
        let Some(quorum) = state
            .quorum
            .as_ref()
            .filter(|quorum| quorum.cause.is_some())
        else {
            return;
        };
        self.plain(
            Gauge,
            &[
                (
                    "quorate",
                    "Whether this node is quorate.",
                    state.view.is_quorate.into(),
                ),
                ("votes_present", "Votes present.", quorum.total.into()),
                ("votes_expected", "Expected votes.", quorum.expected.into()),
                (
                    "votes_needed",
                    "Votes required for quorum.",
                    quorum.needed.into(),
                ),
            ],
        );
        if let Some(device) = &quorum.device {
            let help = "Whether the quorum device votes for this node.";
            self.plain(
                Gauge,
                &[("quorum_device_votes", help, device.casts_vote.into())],
            );
            let answers = device.arbiters.iter().filter_map(|arbiter| {
                use api::ArbiterStatus::{Duplicate, Silent, Unknown};
                let is_up = !matches!(arbiter.status, Duplicate | Silent | Unknown);
                Some((
                    vec![("address", arbiter.addresses.first()?.to_string())],
                    is_up.into(),
                ))
            });
            self.add(
                Gauge,
                "arbiter_up",
                "Whether an arbiter answers this node.",
                answers,
            );
        }
    }

    /// What the diagnosis makes of this node's own facts. The alert rules judge nothing themselves.
    fn findings(&mut self, state: &NodeState) {
        let members = Members {
            local: state.clone(),
            ..Members::default()
        };
        let mut found = BTreeSet::new();
        for Finding {
            severity, problem, ..
        } in diagnose(&Facts {
            members,
            ..Facts::default()
        })
        .findings
        {
            let about = |node: Option<u32>| {
                vec![
                    ("cause", problem.cause.code().to_owned()),
                    ("severity", severity.to_string()),
                    (
                        "node",
                        node.map(|node| node.to_string()).unwrap_or_default(),
                    ),
                    (
                        "name",
                        node.and_then(|node| state.name(node))
                            .unwrap_or_default()
                            .to_owned(),
                    ),
                ]
            };
            found.extend(problem.nodes.iter().map(|&node| about(Some(node))));
            found.extend(problem.nodes.is_empty().then(|| about(None)));
        }
        let help = "A problem that this node sees, by cause, severity and affected node.";
        self.add(
            Gauge,
            "finding",
            help,
            found.into_iter().map(|labels| (labels, 1.0)),
        );
    }

    fn ring(&mut self, state: &NodeState) {
        let ring = &state.ring;
        self.plain(
            Gauge,
            &[
                (
                    "ring_members",
                    "Number of ring members.",
                    ring.members.len() as f64,
                ),
                (
                    "ring_nodes",
                    "Configured nodes.",
                    listed(state).count() as f64,
                ),
                (
                    "ring_operational",
                    "Whether a ring is installed and no other is forming.",
                    ring.is_operational.into(),
                ),
                (
                    "token_timeout_seconds",
                    "Token timeout.",
                    ring.token_timeout_ms as f64 / 1e3,
                ),
                (
                    "token_interval_seconds",
                    "Smoothed token rotation time.",
                    ring.token_interval_us as f64 / 1e6,
                ),
                (
                    "token_hold_seconds",
                    "Smoothed token hold time on this node.",
                    ring.token_hold_us as f64 / 1e6,
                ),
                (
                    "token_age_seconds",
                    "Time since the last token.",
                    ring.token_ms_ago.unwrap_or(0) as f64 / 1e3,
                ),
                (
                    "frame_size_bytes",
                    "Largest frame size that reaches all members.",
                    ring.frame_bytes as f64,
                ),
                (
                    "send_queue_frames",
                    "Frames waiting for the token.",
                    ring.queued_frames as f64,
                ),
                (
                    "send_queue_free_frames",
                    "Free space in the send queue.",
                    ring.free_frames as f64,
                ),
                (
                    "held_messages_bytes",
                    "Messages waiting for space in the send queue.",
                    ring.held_bytes as f64,
                ),
            ],
        );
        let sample = |node: u32, is_so: bool| (vec![("node", node.to_string())], f64::from(is_so));
        let members = listed(state).map(|node| sample(node, ring.members.contains(&node)));
        self.add(
            Gauge,
            "ring_member",
            "Whether the node is a ring member.",
            members,
        );
        let peers = state.nodes.iter().filter(|(node, _)| **node != state.node);
        let up = peers
            .clone()
            .map(|(node, peer)| sample(*node, peer.run.is_some()));
        self.add(Gauge, "peer_up", "Whether the peer is reachable.", up);
        let poor = peers.map(|(node, peer)| sample(*node, peer.is_poor));
        self.add(
            Gauge,
            "peer_poor",
            "Whether the ring avoids the peer because of poor link quality.",
            poor,
        );
    }

    fn counters(&mut self, state: &NodeState) {
        let (counters, host) = (&state.counters, &state.host);
        self.plain(
            Counter,
            &[(
                "late_seconds",
                "Total scheduling delay of the daemon.",
                counters.late_ms as f64 / 1e3,
            )],
        );
        let counts = [
            (
                "pauses",
                "Times the daemon was not scheduled for half of the token timeout.",
                counters.pauses,
            ),
            (
                "history_lost_events",
                "Events that could not be written to the history.",
                host.events_lost,
            ),
            ("ring_installations", "Rings installed.", counters.rings),
            (
                "ring_gathers",
                "Times the membership protocol was started (GATHER).",
                counters.gathers,
            ),
            (
                "ring_consensus_timeouts",
                "Consensus timeouts in the membership protocol.",
                counters.consensus_timeouts,
            ),
            (
                "ring_retransmitted_frames",
                "Frames retransmitted for other nodes.",
                counters.retransmitted_frames,
            ),
            (
                "ring_malformed_frames",
                "Frames dropped.",
                counters.malformed_frames,
            ),
            (
                "unreachable_frames",
                "Frames addressed to unreachable nodes.",
                counters.unreachable_frames,
            ),
            ("sent_packets", "Total packets sent.", counters.sent_packets),
            (
                "received_packets",
                "Total packets received.",
                counters.received_packets,
            ),
            (
                "client_disconnections",
                "Client connections closed.",
                host.clients_closed,
            ),
            (
                "client_cut_offs",
                "Clients disconnected for breaking a rule.",
                host.clients_cut_off,
            ),
        ];
        self.plain(
            Counter,
            &counts.map(|(name, help, count)| (name, help, count as f64)),
        );
        for (name, help, label, counts) in [
            (
                "ring_token_losses",
                "Token losses, by ring state.",
                "state",
                &counters.token_losses,
            ),
            (
                "ring_sent_frames",
                "Frames sent by the ring.",
                "kind",
                &counters.sent_frames,
            ),
            (
                "ring_received_frames",
                "Frames received by the ring.",
                "kind",
                &counters.received_frames,
            ),
            (
                "dropped_messages",
                "Ordered messages dropped.",
                "reason",
                &counters.dropped_messages,
            ),
            (
                "dropped_packets",
                "Received packets dropped, by reason.",
                "reason",
                &counters.dropped_packets,
            ),
        ] {
            self.add(Counter, name, help, by(label, counts));
        }
    }

    fn links(&mut self, state: &NodeState) {
        let mut add = |kind, name, help, value: fn(&Link) -> f64| {
            let labels = |node: u32, link: &Link| {
                vec![("node", node.to_string()), ("link", link.link.to_string())]
            };
            self.add(
                kind,
                name,
                help,
                state
                    .links()
                    .map(|(node, link)| (labels(node, link), value(link))),
            );
        };
        add(Gauge, "link_up", "Whether the link is connected.", |it| {
            it.is_up.into()
        });
        add(
            Gauge,
            "link_in_use",
            "Whether the link carries ring traffic.",
            |it| it.is_in_use.into(),
        );
        add(
            Gauge,
            "link_quality",
            "0 good, 1 doubtful, 2 suspect, 3 poor.",
            |it| (it.quality as u8).into(),
        );
        add(
            Gauge,
            "link_latency_seconds",
            "Smoothed round-trip time.",
            |it| it.rtt_us.unwrap_or(0) as f64 / 1e6,
        );
        add(
            Gauge,
            "link_latency_max_seconds",
            "Maximum round-trip time.",
            |it| it.rtt_max_us as f64 / 1e6,
        );
        add(
            Gauge,
            "link_received_loss_ratio",
            "Loss from the peer.",
            |it| f64::from(it.lost_from_percent) / 1e2,
        );
        add(Gauge, "link_sent_loss_ratio", "Loss to the peer.", |it| {
            f64::from(it.lost_to_percent) / 1e2
        });
        add(Gauge, "link_mtu_bytes", "Path MTU to the peer.", |it| {
            it.mtu_bytes.unwrap_or(0) as f64
        });
        add(
            Gauge,
            "link_state_age_seconds",
            "Time since it went up or down.",
            |it| it.changed_ms_ago as f64 / 1e3,
        );
        add(
            Counter,
            "link_connections",
            "Times the link came up.",
            |it| it.ups.into(),
        );
        add(
            Counter,
            "link_failures",
            "Times the link went down.",
            |it| it.downs.into(),
        );
        add(
            Counter,
            "link_sent_packets",
            "Packets sent to the peer.",
            |it| it.sent.packets as f64,
        );
        add(
            Counter,
            "link_sent_bytes",
            "Bytes sent to the peer.",
            |it| it.sent.bytes as f64,
        );
        add(
            Counter,
            "link_received_packets",
            "Packets received from the peer.",
            |it| it.received.packets as f64,
        );
        add(
            Counter,
            "link_received_bytes",
            "Bytes received from the peer.",
            |it| it.received.bytes as f64,
        );
        add(
            Counter,
            "link_refused_packets",
            "Packets that the kernel refused.",
            |it| it.unsent_packets as f64,
        );
        let sockets = state
            .host
            .sockets
            .iter()
            .map(|it| (vec![("link", it.link.to_string())], it.is_open.into()));
        self.add(
            Gauge,
            "socket_open",
            "Whether this node has a socket on the link.",
            sockets,
        );
    }

    fn clients(&mut self, state: &NodeState) {
        let (clients, mut connected) = (state.host.clients.iter(), BTreeMap::new());
        clients
            .clone()
            .for_each(|client| *connected.entry(&client.service).or_default() += 1);
        self.add(
            Gauge,
            "clients",
            "Connected clients, by service.",
            by("service", &connected),
        );
        let held = clients.clone().filter(|client| client.is_held).count();
        let unread = clients.map(|client| f64::from(client.unread_events)).sum();
        self.plain(
            Gauge,
            &[
                (
                    "clients_held",
                    "Clients blocked by flow control.",
                    held as f64,
                ),
                (
                    "client_unread_events",
                    "Events that clients have not read yet.",
                    unread,
                ),
            ],
        );
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (kind, name, help, samples) in &self.0 {
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, value) in samples {
                let mut sample = family.encode_family(labels)?;
                // Whole numbers are written without a fraction.
                let whole = *value as u64;
                match (kind, whole as f64 == *value) {
                    (Counter, true) => sample.encode_counter::<NoLabelSet, _, f64>(&whole, None)?,
                    (Counter, false) => sample.encode_counter::<NoLabelSet, _, f64>(value, None)?,
                    (_, true) => sample.encode_gauge(&whole)?,
                    (_, false) => sample.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}

/// The nodes of the node list.
fn listed(state: &NodeState) -> impl Iterator<Item = u32> {
    state
        .nodes
        .iter()
        .filter(|(_, node)| !node.is_removed)
        .map(|(node, _)| *node)
}

fn by(label: &'static str, counts: &BTreeMap<impl ToString, u64>) -> Vec<Sample> {
    counts
        .iter()
        .map(|(key, count)| (vec![(label, key.to_string())], *count as f64))
        .collect()
}
