//! Statistics with corosync's names and types.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::{ClientId, ClientStats, ServerStats, cmap::Value};
use protocol::{
    Instant, NodeId,
    links::{LinkAddress, LinkId, LinkStatus, Links},
    ring::Ring,
};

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
enum Stat {
    /// A value that is shown without changes.
    Value(Value),
    /// A counter, shown as the difference to its value at the last reset.
    Count(u64),
    /// As [`Count`](Self::Count), shown as a `u32`.
    Count32(u32),
}

/// The values whose keys differ only after the last dot, with these ends as their names.
#[derive(Clone, Debug, Default)]
pub(super) struct Object(Vec<(&'static str, Stat)>);

/// The prefix of the server's own object.
pub(super) const SERVER: &str = "stats.ipcs.global.";

/// The prefixes of connections begin like this.
pub(super) const CONNECTIONS: &str = "stats.ipcs.service";

/// The MTU that knet reports for a node's link to itself.
const LOOPBACK_MTU: u32 = 65_535;

/// The objects of the ring, the links and the server, by prefix.
pub(super) fn objects(
    now: Instant,
    node: &NodeStats<'_>,
    server: &ServerStats,
) -> BTreeMap<String, Object> {
    let single = [
        ("stats.srp.", Object::ring(now, node)),
        ("stats.pg.", Object::queue(node)),
        ("stats.knet.handle.", Object::handle(node.links)),
        (SERVER, Object::server(server)),
    ];
    let single = single.map(|(prefix, object)| (prefix.to_owned(), object));
    let prefix = |node, link| format!("stats.knet.node{node}.link{link}.");
    // knet has a link from each node to itself, which carries nothing here.
    let own = node.sockets.own_links().map(|(link, is_open)| {
        let object = Object::link(is_open, LOOPBACK_MTU, None, 0);
        (prefix(node.node, link), object)
    });
    let others = node.links.links().map(|link| {
        let unsent = node.sockets.unsent(LinkAddress {
            link: link.link,
            address: link.address,
        });
        let mtu = narrow(link.frame_bytes);
        let mut object = Object::link(link.is_connected, mtu, Some(&link), unsent);
        object.quality(now, &link);
        (prefix(link.node, link.link), object)
    });
    single.into_iter().chain(own).chain(others).collect()
}

impl Object {
    /// The values for clients. `zero` is the same object at the last reset of its counters.
    pub(super) fn shown(self, zero: Option<&Self>) -> Vec<(&'static str, Value)> {
        let mut zeros = zero.into_iter().flat_map(|zero| &zero.0);
        let show = |(name, stat)| {
            let zero = zeros.next().map(|(_, zero)| zero);
            let value = match (stat, zero) {
                (Stat::Value(value), _) => value,
                (Stat::Count(count), Some(Stat::Count(zero))) => count.wrapping_sub(*zero).into(),
                (Stat::Count32(count), Some(Stat::Count32(zero))) => {
                    count.wrapping_sub(*zero).into()
                }
                (Stat::Count(count), _) => count.into(),
                (Stat::Count32(count), _) => count.into(),
            };
            (name, value)
        };
        self.0.into_iter().map(show).collect()
    }

    fn ring(now: Instant, node: &NodeStats<'_>) -> Self {
        let mut object = Self::default();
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
            object.count(name, count);
        }
        let since_token = stats.token_at.map_or(0, |at| milliseconds(now.since(at)));
        object.value("time_since_token_last_received", u64::from(since_token));
        object.value("continuous_gather", stats.gathers_in_a_row);
        object.value("mtt_rx_token", milliseconds(stats.token_interval));
        object.value("avg_token_workload", milliseconds(stats.token_held));
        object.value("avg_backlog_calc", stats.backlog_sixteenths / 16);
        object.value("firewall_enabled_or_nic_failure", 0u8);
        object
    }

    fn queue(node: &NodeStats<'_>) -> Self {
        let mut object = Self::default();
        let room = node.ring.free_frames();
        let queued = node.ring.queued_frames();
        let waiting = queued.saturating_add(node.waiting_bytes.div_ceil(node.ring.frame_bytes()));
        object.value("msg_queue_avail", narrow(room));
        object.value("msg_reserved", narrow(waiting));
        object
    }

    fn handle(links: &Links) -> Self {
        let mut object = Self::default();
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
            object.count(name, count);
        }
        object
    }

    /// All values that corosync has for a link. `unsent`: the number of datagrams that the system
    /// has refused to send.
    fn link(connected: bool, mtu: u32, status: Option<&LinkStatus>, unsent: u64) -> Self {
        let mut object = Self::default();
        let traffic = status.map(|link| link.traffic).unwrap_or_default();
        object.value("enabled", 1u8);
        object.value("connected", u8::from(connected));
        object.value("mtu", mtu);
        object.count32("up_count", traffic.ups);
        object.count32("down_count", traffic.downs);
        object.value(
            "latency_min",
            microseconds(traffic.latency_min.unwrap_or_default()),
        );
        object.value("latency_max", microseconds(traffic.latency_max));
        let srtt = status.and_then(|link| link.srtt);
        object.value("latency_ave", microseconds(srtt.unwrap_or_default()));
        object.count32("latency_samples", traffic.latency_samples);
        for (packets, bytes, count) in [
            ("tx_data_packets", "tx_data_bytes", traffic.sent_frames),
            ("rx_data_packets", "rx_data_bytes", traffic.received_frames),
            ("tx_ping_packets", "tx_ping_bytes", traffic.sent_pings),
            ("rx_ping_packets", "rx_ping_bytes", traffic.received_pings),
            ("tx_pong_packets", "tx_pong_bytes", traffic.sent_pongs),
            ("rx_pong_packets", "rx_pong_bytes", traffic.received_pongs),
            ("tx_pmtu_packets", "tx_pmtu_bytes", traffic.sent_size_tests),
            (
                "rx_pmtu_packets",
                "rx_pmtu_bytes",
                traffic.received_size_tests,
            ),
            ("tx_total_packets", "tx_total_bytes", traffic.sent()),
            ("rx_total_packets", "rx_total_bytes", traffic.received()),
        ] {
            object.count(packets, count.datagrams);
            object.count(bytes, count.bytes);
        }
        // Refused datagrams are not counted by kind: all count as data. None is passed to the
        // system twice; the ring retransmits what is needed.
        object.count("tx_total_errors", unsent);
        object.count("rx_total_retries", 0);
        object.count32("tx_data_errors", u32::try_from(unsent).unwrap_or(u32::MAX));
        for name in [
            "tx_ping_errors",
            "tx_pong_errors",
            "tx_pmtu_errors",
            "tx_data_retries",
            "tx_ping_retries",
            "tx_pong_retries",
            "tx_pmtu_retries",
        ] {
            object.count32(name, 0);
        }
        object
    }

    /// Adds what corosync has no keys for: the quality of the link to a peer, whether frames take
    /// it, and for how long it has been connected or not.
    fn quality(&mut self, now: Instant, link: &LinkStatus) {
        self.value("quality", link_quality(link.quality).name());
        self.value("in_use", u8::from(link.is_in_use));
        self.value("rx_lost_percent", link.lost_from_percent);
        self.value("tx_lost_percent", link.lost_to_percent);
        let seconds = now.since(link.since).as_secs();
        self.value("state_seconds", u32::try_from(seconds).unwrap_or(u32::MAX));
    }

    pub(super) fn server(server: &ServerStats) -> Self {
        let mut object = Self::default();
        object.value("active", server.active as u64);
        object.count("closed", server.closed);
        object
    }

    pub(super) fn connection(client: &ClientStats) -> Self {
        let mut object = Self::default();
        object.value("procname", client.name.as_str());
        object.count("requests", client.requests);
        object.count("responses", client.replies);
        object.count("dispatched", client.events);
        object.count("send_retries", client.send_retries);
        // The daemon reads a request only when it is present, so it never has to retry.
        object.count("recv_retries", 0);
        object.count("invalid_request", client.invalid_requests);
        object.count("overload", client.overloads);
        object.value("flow_control", u32::from(client.is_held));
        object.count("flow_control_count", client.holds);
        object.value("queueing", i32::from(client.queued_events > 0));
        object.value("queued", client.queued_events);
        let sent = client
            .events
            .saturating_sub(u64::from(client.queued_events));
        object.count32("sent", u32::try_from(sent).unwrap_or(u32::MAX));
        object
    }

    /// The daemon was not scheduled for `delay`, until `unix_time` (since 1970).
    pub(super) fn miss(unix_time: Duration, delay: Duration) -> Self {
        let mut object = Self::default();
        let timestamp = u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX);
        object.value("timestamp", timestamp);
        object.value("delay", delay.as_secs_f32() * 1_000.0);
        object
    }

    fn value(&mut self, name: &'static str, value: impl Into<Value>) {
        self.0.push((name, Stat::Value(value.into())));
    }

    fn count(&mut self, name: &'static str, count: u64) {
        self.0.push((name, Stat::Count(count)));
    }

    fn count32(&mut self, name: &'static str, count: u32) {
        self.0.push((name, Stat::Count32(count)));
    }
}

/// The prefix of the keys of a client's connection.
pub(super) fn connection_prefix(client: &ClientStats) -> String {
    format!(
        "{CONNECTIONS}{}.{}.{:#x}.",
        client.service as u8, client.pid, client.client.0
    )
}

/// The client that the prefix of a connection names.
pub(super) fn connection_id(prefix: &str) -> Option<ClientId> {
    let numbers = prefix.strip_prefix(CONNECTIONS)?.strip_suffix('.')?;
    let (_, id) = numbers.rsplit_once('x')?;
    u64::from_str_radix(id, 16).ok().map(ClientId)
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
