//! Keys of the section `totem`: the ring and its links.

use std::collections::BTreeMap;

use api::SettingValue;
use protocol::links::{LinkId, LinkSettings};

use super::{
    build::{
        OLD, boolean, choice, dscp, foreign, integer, millis, milliseconds, moot, no_effect, path,
        rows, text,
    },
    in_use::{ToValue, field},
    row::{MapType, SPLITS_CLUSTER, Section, Support, Unit},
};
use crate::settings::Config;

/// The names with a mode are those that corosync 3.2 takes from knet.
const CIPHERS: &[&str] = &[
    "aes256",
    "aes192",
    "aes128",
    "none",
    "aes-256-cbc",
    "aes-192-cbc",
    "aes-128-cbc",
    "aes-256-ctr",
    "aes-192-ctr",
    "aes-128-ctr",
    "aes256-ctr",
    "aes192-ctr",
    "aes128-ctr",
];

pub(super) static TOTEM: Section = Section {
    doc: "The ring and its links. All nodes of a cluster must have the same values.",
    keys: rows!(&[
        /// The version of the configuration format.
        integer("version", 2, 2, Unit::None).or("2"),
        /// The name of the cluster. Packet keys are derived from it, so clusters with different
        /// names never communicate, even if they have the same key file.
        text("cluster_name", 255)
            .shared()
            .absent("the cluster has no name", "\"example\"")
            .never_reloads(SPLITS_CLUSTER)
            .common(|it| it.links.cluster_name.to_value()),
        /// How long a silent or paused node stays a member. "patient": for about token plus
        /// consensus, which by default is 8 s with three nodes and 10 s with 64. "compatible": the
        /// same with corosync's defaults for token and token_coefficient, so the time grows by 1.3 s
        /// for each node. That is the default in a corosync.conf. "fast": for token, by default 1 s;
        /// do not use it with diskless sbd. They differ only in the defaults of timeouts.
        /// corosync -t prints the resulting time.
        choice("failure_detection", &["patient", "compatible", "fast"])
            .or("\"patient\"")
            .ours()
            .reloads()
            .common(|it| it.detection.name().to_value()),
        /// Token timeout, from which the other timeouts are computed. A silent node is evicted after
        /// peer_timeout, which is about twice this, or equal to it with failure_detection "fast".
        /// For each node above two, token_coefficient is added. A longer timeout tolerates CPU load,
        /// pauses and network latency; a shorter one gives faster failover. The default is 3000 ms
        /// with "compatible", and 1000 ms with "fast".
        milliseconds("token", 30, 600_000)
            .or("4000")
            .if_fast("1000")
            .theirs("3000")
            .reloads()
            .any_number()
            .common(|it| it.ring.token_timeout.to_value())
            .in_runtime_map(),
        /// This value is added to token for each node above two. With 0, token is the same for all
        /// cluster sizes. The default is 650 ms with failure_detection "compatible".
        milliseconds("token_coefficient", 0, 60_000)
            .or("20")
            .if_fast("20")
            .theirs("650")
            .common_indirectly()
            .reloads()
            .any_number(),
        /// After a node has passed on the token, it waits this long for a sign that the token has
        /// arrived. Then it retransmits the token. Must be less than token.
        milliseconds("token_retransmit", 2, 600_000)
            .derived(
                "token (including token_coefficient) / (token_retransmits_before_loss_const + 0.2)",
                "957"
            )
            .reloads()
            .any_number()
            .common(|it| it.ring.token_retransmit.to_value())
            .in_runtime_map(),
        /// How many times the token is retransmitted before it counts as lost. token_retransmit and
        /// hold are computed from it.
        integer("token_retransmits_before_loss_const", 1, 1000, Unit::None)
            .or("4")
            .common_indirectly()
            .reloads()
            .any_number(),
        /// Token hold time: how long a node holds the token while the ring is idle, or while only
        /// that node sends. Must be less than token_retransmit, otherwise the other nodes
        /// retransmit the token. Above 250 ms, an idle ring needs more packets, because the token
        /// no longer shows soon enough that all nodes are alive. An idle ring waits for its token
        /// this much longer than the token timeout.
        milliseconds("hold", 1, 600_000)
            .derived(
                "0.8 * token_retransmit - 10 ms, at least half of token_retransmit, at most 180 ms",
                "180"
            )
            .reloads()
            .any_number()
            .common(|it| it.ring.token_hold.to_value())
            .in_runtime_map(),
        /// Time between two join messages of a node while a new ring forms. If merge is shorter,
        /// they are repeated that often. Must be less than consensus.
        milliseconds("join", 1, 60_000)
            .or("50")
            .reloads()
            .any_number()
            .common(|it| it.ring.join.to_value())
            .in_runtime_map(),
        /// How long nodes that form a new ring wait for nodes that do not respond. After that, they
        /// form the ring without them. At least 1.2 * token; a lower value is raised.
        milliseconds("consensus", 30, 720_000)
            .derived("1.2 * token (including token_coefficient)", "4824")
            .reloads()
            .any_number()
            .common(|it| it.ring.consensus.to_value())
            .in_runtime_map(),
        /// Interval at which a ring announces itself to nodes outside it. Through these
        /// announcements, separate rings detect each other and merge when a network partition has
        /// ended.
        milliseconds("merge", 30, 600_000)
            .or("200")
            .reloads()
            .any_number()
            .common(|it| it.ring.merge.to_value())
            .in_runtime_map(),
        /// Maximum number of frames that all nodes together send during one rotation of the token.
        /// The kernel's receive buffers must be large enough for them. If nodes have different
        /// values, the ring uses the smallest one, but at least two frames for each member.
        integer("window_size", 1, 8192, Unit::Frames)
            .or("512")
            .theirs("50")
            .any_number()
            .at_restart(field!(executive.ring.window_size))
            .in_runtime_map(),
        /// Maximum number of frames that one node sends during one visit of the token. At most
        /// window_size. If both keys have their defaults, and the nodes are so far apart that a
        /// rotation takes more than 8 ms, this limit grows up to window_size, and both limits count a
        /// partly filled frame by its size.
        integer("max_messages", 1, 8192, Unit::Frames)
            .or("256")
            .theirs("17")
            .any_number()
            .at_restart(field!(executive.ring.max_messages))
            .in_runtime_map(),
        /// Whether a node may pass on the token before it has sent all the frames that it has
        /// sequenced. The next node can then start earlier. The ring uses this only under load, and
        /// only if it is enabled on all members. Turn it off only for benchmarking.
        boolean("accelerated_ring")
            .or("true")
            .ours()
            .at_restart(field!(executive.ring.accelerated)),
        /// After this many rotations of the token without a new message, the last sender holds the
        /// token. More rotations cost CPU time and gain nothing.
        integer("seqno_unchanged_const", 1, 100_000, Unit::None)
            .or("1")
            .theirs("30")
            .any_number()
            .at_restart(field!(executive.ring.seqno_unchanged_const))
            .in_runtime_map(),
        /// The largest IP packet that a node sends. Rarely needed: each node runs path MTU
        /// discovery to every other node, from 576 bytes (IPv6: 1280) up to this limit, and detects
        /// changes.
        integer(
            "netmtu",
            LinkSettings::NETMTU_MIN as u64,
            65_535,
            Unit::Bytes
        )
        .or("9216")
        .theirs("65536")
        .any_number()
        .at_restart(field!(executive.links.netmtu)),
        /// "aes256" encrypts and authenticates every packet with AES-256-GCM. The other names of
        /// AES are treated as "aes256", with a note in the log. With "none", packets are not encrypted;
        /// crypto_hash then decides whether they are authenticated. corosync's default is "none".
        choice("crypto_cipher", CIPHERS)
            .or("\"aes256\"")
            .theirs("\"none\"")
            .never_reloads(SPLITS_CLUSTER)
            .in_use(|it| it.executive.links.protection.to_value()),
        /// Authentication of packets if crypto_cipher is "none": HMAC-SHA256, regardless of which
        /// hash is named. With "none", packets are not authenticated; this also requires
        /// insecure_cleartext. If crypto_cipher is not "none", this key has no effect.
        choice(
            "crypto_hash",
            &["sha256", "sha1", "sha384", "sha512", "md5", "none"]
        )
        .or("\"sha256\"")
        .theirs("\"none\"")
        .never_reloads(SPLITS_CLUSTER),
        /// Must be true for a cluster without encryption and authentication. Any machine that can
        /// send packets to a node can then join the cluster or disrupt it. Not needed if all nodes
        /// have loopback addresses, because then no packet leaves the machine.
        boolean("insecure_cleartext")
            .or("false")
            .ours()
            .never_reloads(SPLITS_CLUSTER),
        /// The file with the shared key of the cluster. It must be the same on all nodes.
        /// corosync-keygen(8) creates it. It must have at least 32 bytes, and only the first 4096
        /// are used. If other users can read it, the daemon warns.
        path("keyfile")
            .or("\"/etc/corosync/authkey\"")
            .reloads()
            .in_use(cluster_key),
        /// The shared key itself, with at least 32 bytes. It is used only while there is no key
        /// file, and causes a warning, because other users can usually read the configuration.
        text("key", LinkSettings::KEY_BYTES_MAX)
            .map(MapType::Hidden)
            .absent("the key is in the key file", "\"...\"")
            .reloads(),
        /// The UDP port of link 0. Link n uses this port plus n, unless its [[totem.interface]]
        /// section sets another one.
        integer("mcastport", 1, 65_535, Unit::None)
            .or("5405")
            .ours()
            .common_indirectly()
            .reloads(),
        /// How traffic uses redundant links. "passive": the link with the best quality, with
        /// failover to the others; ties go to the highest knet_link_priority, then to the lowest
        /// link number. "active": every packet is sent on all links. "rr": round robin. Each node
        /// selects links separately for each peer.
        choice("link_mode", &["passive", "active", "rr"])
            .or("\"passive\"")
            .reloads()
            .in_use(|it| it.executive.links.mode.to_value()),
        /// Interval between heartbeats to each other node.
        milliseconds(
            "heartbeat",
            millis(LinkSettings::HEARTBEAT_MIN),
            millis(LinkSettings::HEARTBEAT_MAX)
        )
        .or("100")
        .ours()
        .reloads()
        .common(|it| it.links.heartbeat.to_value()),
        /// If nothing is received from a node for this long, the node counts as unreachable. With
        /// failure_detection "fast", the default is token, including token_coefficient. Must be at
        /// least 3 * heartbeat, so that the loss of two heartbeats has no effect.
        milliseconds("peer_timeout", 30, 600_000)
            .derived(
                "token + consensus, less the time for which an idle token is held",
                "7989"
            )
            .ours()
            .reloads()
            .common(|it| it.links.peer_timeout.to_value()),
        /// The IP version to use if an address in nodelist is a host name. "ipv4-6" and "ipv6-4"
        /// allow both versions and prefer the first one.
        choice("ip_version", &["ipv4", "ipv6", "ipv4-6", "ipv6-4"])
            .or("\"ipv6-4\"")
            .reloads(),
        /// The version of this file. Each change by corosyncctl(8) raises it. A node that rejoins
        /// with a lower version receives the newer file from the cluster.
        integer("config_version", 0, i64::MAX as u64, Unit::None)
            .or("0")
            .map(MapType::U64)
            .reloads(),
        /// An identifier that pcs(8) writes. Clients can read it from cmap.
        text("cluster_uuid", 255)
            .shared()
            .absent("no identifier", "\"4d6ad5fb14e24b0a8e5c1d3f7a9b2c6e\"")
            .reloads(),
        /// The differentiated services code point of all packets (RFC 2474), for networks that give
        /// some traffic priority: a number, or one of the names "cs0" to "cs7", "af11" to "af43"
        /// and "ef". With 0, packets are not marked.
        dscp("ip_dscp")
            .map(MapType::U8)
            .or("0")
            .reloads()
            .in_use(|it| it.ip_dscp.to_value()),
        /// Whether the kernel sends and receives packets in batches (UDP segmentation offload and
        /// generic receive offload). Switch it off if a network driver loses such batches. Large
        /// messages then take more CPU time.
        boolean("udp_offload")
            .or("true")
            .reloads()
            .in_use(|it| it.udp_offload.to_value()),
        /// Whether the highest bit of a nodeid that is computed from an IPv4 address is cleared. No
        /// effect on nodes that have a nodeid.
        boolean("clear_node_high_bit")
            .or("false")
            .reloads_for_others(),
        no_effect("transport", "the only transport is unicast UDP"),
        no_effect(
            "secauth",
            "packets are encrypted by default; see crypto_cipher and crypto_hash"
        ),
        no_effect(
            "crypto_model",
            "the cryptographic library cannot be selected"
        )
        .local(),
        no_effect(
            "token_warning",
            "the warning is always on, at half of the token timeout"
        )
        .map(MapType::U32),
        no_effect("send_join", "joins are sent without a delay").map(MapType::U32),
        no_effect(
            "downcheck",
            "the daemon starts without the node's address, and uses it when it comes"
        )
        .map(MapType::U32),
        no_effect(
            "fail_recv_const",
            "a node that does not receive is excluded after the token timeout"
        )
        .map(MapType::U32),
        no_effect(
            "miss_count_const",
            "missing frames are requested after one rotation of the token"
        )
        .map(MapType::U32),
        no_effect("heartbeat_failures_allowed", HEARTBEAT).map(MapType::U32),
        no_effect("max_network_delay", HEARTBEAT).map(MapType::U32),
        no_effect(
            "block_unlisted_ips",
            "packets from machines that are not in the list of nodes are always dropped"
        ),
        no_effect(
            "cancel_token_hold_on_retransmit",
            "a member that misses a frame always gets the token"
        ),
        no_effect("knet_mtu", "see netmtu").map(MapType::U32),
        no_effect(
            "knet_pmtud_interval",
            "the path MTU is measured continuously; see netmtu"
        )
        .map(MapType::U32),
        no_effect("knet_compression_model", COMPRESSION).local(),
        no_effect("knet_compression_threshold", COMPRESSION).map(MapType::U32),
        no_effect("knet_compression_level", COMPRESSION).map(MapType::I32),
        no_effect("nodeid", NODEID).map(MapType::U32),
        no_effect("threads", OLD).map(MapType::U32),
        no_effect("vsftype", OLD),
        foreign(
            "rrp_mode",
            "dlm_controld reads it at its start, and uses SCTP instead of TCP unless it is \"none\""
        ),
        no_effect("rrp_token_expired_timeout", OLD).map(MapType::U32),
        no_effect("rrp_problem_count_timeout", OLD).map(MapType::U32),
        no_effect("rrp_problem_count_threshold", OLD).map(MapType::U32),
        no_effect("rrp_problem_count_mcast_threshold", OLD).map(MapType::U32),
        no_effect("rrp_autorecovery_check_timeout", OLD).map(MapType::U32),
    ]),
    sections: &[&INTERFACE],
    ..Section::once("totem")
};

static INTERFACE: Section = Section {
    doc: "Settings of a link. Not needed if the defaults are suitable: a link exists if nodes \
          have an address on it (ring0_addr to ring7_addr).",
    keys: rows!(&[
        /// The number of the link.
        integer("linknumber", 0, 7, Unit::None)
            .or("0")
            .map(MapType::U8)
            .reloads(),
        /// The link's UDP port, the same on all nodes.
        integer("mcastport", 1, 65_535, Unit::None)
            .derived("totem.mcastport + linknumber", "5405")
            .map(MapType::U16)
            .common_indirectly()
            .reloads(),
        /// The priority of the link if link_mode is "passive". Of several good links, the one with
        /// the highest priority carries the packets.
        integer("knet_link_priority", 0, 255, Unit::None)
            .or("1")
            .map(MapType::U8)
            .reloads()
            .in_use_each(link_priorities),
        /// If there are several links, this one is pinged at least this often, but not more often
        /// than totem.heartbeat. 0 stands for the default.
        milliseconds("knet_ping_interval", 0, 600_000)
            .derived("a quarter of corosync's token timeout", "912")
            .reloads()
            .any_number()
            .in_use_each(|it| link_pings(it, "knet_ping_interval")),
        /// If a node answers only on other links, this one is reported as down within this time
        /// less knet_ping_interval, but after at least five heartbeats. Traffic moves to another
        /// link sooner, and the last link to a node lasts for totem.peer_timeout. 0 stands for the
        /// default. With failure_detection "fast" and neither of the two keys, idle links are
        /// pinged less often, and each lasts for totem.peer_timeout.
        milliseconds("knet_ping_timeout", 0, 600_000)
            .derived("half of corosync's token timeout", "1825")
            .reloads()
            .any_number()
            .in_use_each(|it| link_pings(it, "knet_ping_timeout")),
        no_effect("knet_ping_precision", HEARTBEAT).map(MapType::U32),
        no_effect("knet_pong_count", HEARTBEAT).map(MapType::U32),
        no_effect("knet_transport", "the only transport is unicast UDP"),
        no_effect(
            "bindnetaddr",
            "a node binds to its own addresses in nodelist; see ring0_bind"
        ),
        no_effect("mcastaddr", "packets are unicast"),
        no_effect("broadcast", "packets are unicast"),
        no_effect("ttl", "packets are unicast, with the system's default TTL").map(MapType::U8),
    ]),
    sections: &[&MEMBER],
    ..Section::repeated("totem.interface")
};

static MEMBER: Section = moot(
    "totem.interface.member",
    Support::Moot("the nodes are defined in nodelist"),
);

const HEARTBEAT: &str = "heartbeats are always sent; see totem.heartbeat and totem.peer_timeout";
const COMPRESSION: &str = "packets are not compressed";
const NODEID: &str = "nodeids are defined in nodelist";

/// The content of the file counts, not its name.
fn cluster_key(config: &Config) -> Option<SettingValue> {
    let fingerprint = config.executive.links.cluster_key();
    Some(SettingValue::KeyFingerprint(fingerprint.0))
}

/// Only the values in the file: the defaults follow `token`, whose change is reported itself.
fn link_pings(config: &Config, key: &str) -> BTreeMap<u32, SettingValue> {
    let describe = |link| {
        let value = match config.entries.get(&format!("totem.interface.{link}.{key}")) {
            Some(crate::settings::TypedValue::U32(ms)) => format!("{ms} ms"),
            _ => "the default".to_owned(),
        };
        (link, SettingValue::Text(format!("{value} on link {link}")))
    };
    (0..).take(LinkId::COUNT).map(describe).collect()
}

fn link_priorities(config: &Config) -> BTreeMap<u32, SettingValue> {
    let describe = |link, priority| SettingValue::Text(format!("{priority} on link {link}"));
    (0..)
        .zip(config.executive.links.priorities)
        .map(|(link, priority)| (link, describe(link, priority)))
        .collect()
}
