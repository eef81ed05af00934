//! Statistics with corosync's names and types.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::{
    ClientStats, ServerStats,
    cmap::{Key, Value},
};
use protocol::{
    Instant, NodeId,
    links::{LinkAddress, LinkId, LinkStatus, Links},
    ring::Ring,
};

use super::super::well_known;
use crate::{event::link_quality, node::counters::ExecutiveStats};

/// The sources of a node's statistics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeStats<'a> {
    pub(crate) node: NodeId,
    pub(crate) ring: &'a Ring,
    pub(crate) links: &'a Links,
    pub(crate) sockets: &'a SocketStats,
    /// Bytes that wait for room in the ring's queue.
    pub(crate) waiting_bytes: usize,
    pub(crate) stats: ExecutiveStats,
}

/// Statistics of the daemon's sockets. A node without a daemon has none.
#[derive(Clone, Debug, Default)]
pub struct SocketStats {
    /// The links of this node, and whether each has a socket.
    pub links: BTreeMap<LinkId, bool>,
    /// The number of datagrams to each address that the system has refused to send, since the
    /// start.
    pub unsent: Vec<(LinkAddress, u64)>,
}

impl SocketStats {
    /// The links of this node; link 0 if nothing is known.
    fn own_links(&self) -> impl Iterator<Item = (LinkId, bool)> {
        let unknown = self.links.is_empty().then_some((LinkId::default(), true));
        self.links
            .iter()
            .map(|(&link, &is_open)| (link, is_open))
            .chain(unknown)
    }

    fn unsent(&self, to: LinkAddress) -> u64 {
        self.unsent
            .iter()
            .filter(|(address, _)| *address == to)
            .map(|(_, count)| count)
            .sum()
    }
}

/// The value of one key.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stat {
    /// A value that is shown without changes.
    Value(Value),
    /// A counter, shown as the difference to its value at the last reset.
    Count(u64),
    /// As [`Count`](Self::Count), shown as a `u32`.
    Count32(u32),
}

/// The statistics by key.
#[derive(Debug, Default)]
pub(super) struct StatsSnapshot(BTreeMap<Key, Stat>);

/// The MTU that knet reports for a node's link to itself.
const LOOPBACK_MTU: u32 = 65_535;

impl StatsSnapshot {
    pub(super) fn take(self) -> BTreeMap<Key, Stat> {
        self.0
    }

    /// Adds `stats.srp` and `stats.pg`.
    pub(super) fn ring(&mut self, now: Instant, node: &NodeStats<'_>) {
        let stats = node.ring.stats();
        let sent = stats.sent;
        let received = stats.received;
        let malformed = node.stats.frames_malformed;
        for (name, count) in [
            ("orf_token_tx", sent.tokens),
            ("orf_token_rx", received.tokens),
            ("memb_merge_detect_tx", sent.merge_detects),
            ("memb_merge_detect_rx", received.merge_detects),
            ("memb_join_tx", sent.joins),
            ("memb_join_rx", received.joins),
            ("mcast_tx", sent.regulars),
            ("mcast_rx", received.regulars),
            ("mcast_retx", stats.resent),
            ("memb_commit_token_tx", sent.commit_tokens),
            ("memb_commit_token_rx", received.commit_tokens),
            ("token_hold_cancel_tx", sent.hold_cancels),
            ("token_hold_cancel_rx", received.hold_cancels),
            ("operational_entered", stats.operational_entered),
            ("operational_token_lost", stats.operational_token_lost),
            ("gather_entered", stats.gather_entered),
            // No token circulates in the gather state, so none can be lost.
            ("gather_token_lost", 0),
            ("commit_entered", stats.commit_entered),
            ("commit_token_lost", stats.commit_token_lost),
            ("recovery_entered", stats.recovery_entered),
            ("recovery_token_lost", stats.recovery_token_lost),
            ("consensus_timeouts", stats.consensus_timeouts),
            (
                "rx_msg_dropped",
                malformed.wrapping_add(node.links.stats().dropped.total()),
            ),
        ] {
            self.count("stats.srp", name, count);
        }
        let since_token = stats.token_at.map_or(0, |at| milliseconds(now.since(at)));
        self.value(
            "stats.srp",
            "time_since_token_last_received",
            u64::from(since_token),
        );
        self.value("stats.srp", "continuous_gather", stats.gathers_in_a_row);
        self.value(
            "stats.srp",
            "mtt_rx_token",
            milliseconds(stats.token_interval),
        );
        self.value(
            "stats.srp",
            "avg_token_workload",
            milliseconds(stats.token_held),
        );
        self.value(
            "stats.srp",
            "avg_backlog_calc",
            stats.backlog_sixteenths / 16,
        );
        self.value("stats.srp", "firewall_enabled_or_nic_failure", 0u8);
        let room = node.ring.free_frames();
        let queued = node.ring.queued_frames();
        let waiting = queued.saturating_add(node.waiting_bytes.div_ceil(node.ring.frame_bytes()));
        self.value("stats.pg", "msg_queue_avail", narrow(room));
        self.value("stats.pg", "msg_reserved", narrow(waiting));
    }

    /// Adds `stats.knet`.
    pub(super) fn links(&mut self, now: Instant, node: &NodeStats<'_>) {
        let links = node.links;
        for (link, is_open) in node.sockets.own_links() {
            // knet has a link from each node to itself, which carries nothing here.
            let own = format!("stats.knet.node{}.link{link}", node.node);
            self.link(&own, is_open, LOOPBACK_MTU, None, 0);
        }
        for link in links.links() {
            let prefix = &format!("stats.knet.node{}.link{}", link.node, link.link);
            let to = LinkAddress {
                link: link.link,
                address: link.address,
            };
            self.link(
                prefix,
                link.is_connected,
                narrow(link.frame_bytes),
                Some(&link),
                node.sockets.unsent(to),
            );
            self.quality(prefix, now, &link);
        }
        let sent = links.stats().sent.datagrams;
        let received = links.stats().received.datagrams;
        let sealed = |count: u64| if links.is_protected() { count } else { 0 };
        let overhead = sealed(sent).wrapping_mul(protocol::crypto::OVERHEAD_BYTES as u64);
        for (name, count) in [
            ("tx_crypt_packets", sealed(sent)),
            ("tx_crypt_byte_overhead", overhead),
            (
                "rx_crypt_packets",
                sealed(received.wrapping_sub(links.stats().dropped.total())),
            ),
            ("tx_uncompressed_packets", sent),
            ("tx_compressed_packets", 0),
            ("rx_compressed_packets", 0),
        ] {
            self.count("stats.knet.handle", name, count);
        }
    }

    /// Adds all keys that corosync has for a link. `unsent`: the number of datagrams that the
    /// system has refused to send.
    fn link(
        &mut self,
        prefix: &str,
        connected: bool,
        mtu: u32,
        status: Option<&LinkStatus>,
        unsent: u64,
    ) {
        let traffic = status.map(|link| link.traffic).unwrap_or_default();
        self.value(prefix, "enabled", 1u8);
        self.value(prefix, "connected", u8::from(connected));
        self.value(prefix, "mtu", mtu);
        self.count32(prefix, "up_count", traffic.ups);
        self.count32(prefix, "down_count", traffic.downs);
        self.value(
            prefix,
            "latency_min",
            microseconds(traffic.latency_min.unwrap_or_default()),
        );
        self.value(prefix, "latency_max", microseconds(traffic.latency_max));
        let srtt = status.and_then(|link| link.srtt);
        self.value(
            prefix,
            "latency_ave",
            microseconds(srtt.unwrap_or_default()),
        );
        self.count32(prefix, "latency_samples", traffic.latency_samples);
        for (name, count) in [
            ("tx_data", traffic.sent_frames),
            ("rx_data", traffic.received_frames),
            ("tx_ping", traffic.sent_pings),
            ("rx_ping", traffic.received_pings),
            ("tx_pong", traffic.sent_pongs),
            ("rx_pong", traffic.received_pongs),
            ("tx_pmtu", traffic.sent_size_tests),
            ("rx_pmtu", traffic.received_size_tests),
            ("tx_total", traffic.sent()),
            ("rx_total", traffic.received()),
        ] {
            self.count(prefix, &format!("{name}_packets"), count.datagrams);
            self.count(prefix, &format!("{name}_bytes"), count.bytes);
        }
        // Refused datagrams are not counted by kind: all count as data. None is passed to the
        // system twice; the ring retransmits what is needed.
        self.count(prefix, "tx_total_errors", unsent);
        self.count(prefix, "rx_total_retries", 0);
        for kind in ["data", "ping", "pong", "pmtu"] {
            let errors = if kind == "data" {
                u32::try_from(unsent).unwrap_or(u32::MAX)
            } else {
                0
            };
            self.count32(prefix, &format!("tx_{kind}_errors"), errors);
            self.count32(prefix, &format!("tx_{kind}_retries"), 0);
        }
    }

    /// Adds what corosync has no keys for: the quality of the link to a peer, whether frames take
    /// it, and for how long it has been connected or not.
    fn quality(&mut self, prefix: &str, now: Instant, link: &LinkStatus) {
        self.value(prefix, "quality", link_quality(link.quality).name());
        self.value(prefix, "in_use", u8::from(link.is_in_use));
        self.value(prefix, "rx_lost_percent", link.lost_from_percent);
        self.value(prefix, "tx_lost_percent", link.lost_to_percent);
        let seconds = now.since(link.since).as_secs();
        self.value(
            prefix,
            "state_seconds",
            u32::try_from(seconds).unwrap_or(u32::MAX),
        );
    }

    /// Adds `stats.ipcs`.
    pub(super) fn clients(&mut self, server: &ServerStats) {
        self.value("stats.ipcs.global", "active", server.clients.len() as u64);
        self.count("stats.ipcs.global", "closed", server.closed);
        for client in &server.clients {
            self.client(client);
        }
    }

    /// Adds the keys of one client.
    pub(super) fn client(&mut self, client: &ClientStats) {
        let prefix = &connection(client);
        self.value(prefix, "procname", client.name.as_str());
        self.count(prefix, "requests", client.requests);
        self.count(prefix, "responses", client.replies);
        self.count(prefix, "dispatched", client.events);
        self.count(prefix, "send_retries", client.send_retries);
        // The daemon reads a request only when it is present, so it never has to retry.
        self.count(prefix, "recv_retries", 0);
        self.count(prefix, "invalid_request", client.invalid_requests);
        self.count(prefix, "overload", client.overloads);
        self.value(prefix, "flow_control", u32::from(client.is_held));
        self.count(prefix, "flow_control_count", client.holds);
        self.value(prefix, "queueing", i32::from(client.queued_events > 0));
        self.value(prefix, "queued", client.queued_events);
        let sent = client
            .events
            .saturating_sub(u64::from(client.queued_events));
        self.count32(prefix, "sent", u32::try_from(sent).unwrap_or(u32::MAX));
    }

    /// Adds a key to `stats.schedmiss`: the daemon was not scheduled for `delay`, until `unix_time`
    /// (since 1970).
    pub(super) fn miss(&mut self, index: usize, unix_time: Duration, delay: Duration) {
        let prefix = &format!("stats.schedmiss.{index}");
        let timestamp = u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX);
        self.value(prefix, "timestamp", timestamp);
        self.value(prefix, "delay", delay.as_secs_f32() * 1_000.0);
    }

    fn value(&mut self, prefix: &str, name: &str, value: impl Into<Value>) {
        self.insert(prefix, name, Stat::Value(value.into()));
    }

    fn count(&mut self, prefix: &str, name: &str, count: u64) {
        self.insert(prefix, name, Stat::Count(count));
    }

    fn count32(&mut self, prefix: &str, name: &str, count: u32) {
        self.insert(prefix, name, Stat::Count32(count));
    }

    fn insert(&mut self, prefix: &str, name: &str, stat: Stat) {
        let key = well_known::built(format!("{prefix}.{name}"));
        self.0.insert(key, stat);
    }
}

/// The prefix of the keys of a client's connection, without the last dot.
pub(super) fn connection(client: &ClientStats) -> String {
    format!(
        "stats.ipcs.service{}.{}.{:#x}",
        client.service as u8, client.pid, client.client.0
    )
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// Rounds to the nearest microsecond, because times are measured in nanoseconds.
fn microseconds(duration: Duration) -> u32 {
    u32::try_from((duration.as_nanos() + 500) / 1_000).unwrap_or(u32::MAX)
}

fn narrow(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
