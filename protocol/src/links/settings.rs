//! Settings of the links, and their limits.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use crate::{
    crypto::{ClusterSecret, Fingerprint, OVERHEAD_BYTES, Protection},
    identity::NodeId,
    version::Versions,
};

/// The number of a link, 0 to 7. A link is one network that connects the nodes, for example that of
/// the addresses `ring1_addr`.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct LinkId(u8);

impl LinkId {
    /// Maximum number of links.
    pub const COUNT: usize = 8;

    /// The link with this number; `None` above 7.
    pub const fn new(number: u8) -> Option<Self> {
        if (number as usize) < Self::COUNT {
            Some(Self(number))
        } else {
            None
        }
    }

    /// The number.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// All links, ascending.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..).take(Self::COUNT).map(Self)
    }

    /// The link's bit in a set of links.
    pub(super) const fn bit(self) -> u8 {
        1 << self.0
    }
}

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An address on a link. Sockets are bound to one link each, so this names the socket as well.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkAddress {
    /// The link.
    pub link: LinkId,
    /// The address of a node on this link.
    pub address: SocketAddr,
}

/// The address on link 0.
impl From<SocketAddr> for LinkAddress {
    fn from(address: SocketAddr) -> Self {
        Self {
            link: LinkId::default(),
            address,
        }
    }
}

/// The addresses of a node, one for each link that it has.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Addresses(BTreeMap<LinkId, SocketAddr>);

impl Addresses {
    /// The address on a link.
    pub fn on(&self, link: LinkId) -> Option<SocketAddr> {
        self.0.get(&link).copied()
    }

    /// The address on the lowest link.
    pub fn first(&self) -> Option<SocketAddr> {
        self.0.values().next().copied()
    }

    /// All links with their addresses, ascending by link.
    pub fn iter(&self) -> impl Iterator<Item = (LinkId, SocketAddr)> {
        self.0.iter().map(|(&link, &address)| (link, address))
    }
}

/// One address on link 0.
impl From<SocketAddr> for Addresses {
    fn from(address: SocketAddr) -> Self {
        Self::from_iter([(LinkId::default(), address)])
    }
}

impl FromIterator<(LinkId, SocketAddr)> for Addresses {
    fn from_iter<I: IntoIterator<Item = (LinkId, SocketAddr)>>(addresses: I) -> Self {
        Self(addresses.into_iter().collect())
    }
}

/// Which links carry the frames to a peer, if several are connected (corosync's `link_mode`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LinkMode {
    /// One link: the best one by quality, then by priority, then by number.
    #[default]
    Passive,
    /// All links. Each frame is sent once over each.
    Active,
    /// One link after the other: the next batch of frames takes the next link.
    RoundRobin,
}

/// A peer, as configured.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PeerSettings {
    /// The node's id.
    pub node: NodeId,
    /// The addresses at which the peer is reached, and the only ones from which it may send. Only
    /// links on which this node has an address, too; at least one.
    pub addresses: Addresses,
}

/// When a link is down although the peer answers on another one. The values are corosync's, which
/// notices a dead link between `timeout - interval` and `timeout` after its failure. Here, it is
/// noticed by the earlier of these times, if that leaves room for a few heartbeats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkPing {
    /// `knet_ping_interval`.
    pub interval: Duration,
    /// `knet_ping_timeout`.
    pub timeout: Duration,
}

impl LinkPing {
    /// So long that only the peer timeout ends a link.
    pub const SLOWEST: Self = Self {
        interval: Duration::from_secs(600),
        timeout: Duration::from_secs(1_200),
    };

    /// corosync's defaults for this token timeout.
    pub fn for_token(token: Duration) -> Self {
        Self {
            interval: token / 4,
            timeout: token / 2,
        }
    }

    /// The longest time between two pings over an idle link.
    pub(super) fn idle_max(self) -> Duration {
        self.interval.min(self.earliest() / 3)
    }

    /// How long pings may be unanswered. The rest of the time passes before the first one, and
    /// between the heartbeats that check the limit.
    pub(super) fn unanswered_max(self) -> Duration {
        (self.earliest() * 5 / 6).saturating_sub(self.idle_max())
    }

    /// A file may set only one of the two keys, so that the interval exceeds the timeout.
    fn earliest(self) -> Duration {
        self.timeout
            .saturating_sub(self.interval)
            .max(self.timeout / 4)
    }
}

/// Settings of the links. [`check`](Self::check) tests them.
#[derive(Clone, Debug)]
pub struct LinkSettings {
    /// The id of this node.
    pub node: NodeId,
    /// How datagrams are protected.
    pub protection: Protection,
    /// The cluster's name. All keys are derived from it, so clusters with the same key are still
    /// separate.
    pub cluster_name: String,
    /// All other nodes of the cluster.
    pub peers: Vec<PeerSettings>,
    /// The largest IP packet that may be sent, in bytes (corosync's `netmtu`). At least 576; 9,216
    /// by default. The links detect how much each path carries, up to this size.
    pub netmtu: u16,
    /// Time between two heartbeats to a peer. 100 ms by default; 10 ms to 2 s.
    pub heartbeat: Duration,
    /// A peer that was silent for this long is reported as down. One second by default. At least
    /// three heartbeats, so that one lost datagram does not count as a dead node.
    pub peer_timeout: Duration,
    /// When each of several links is down, by number.
    pub pings: [LinkPing; LinkId::COUNT],
    /// Which links carry the frames.
    pub mode: LinkMode,
    /// The priority of each link, by number, for [`LinkMode::Passive`]. The highest one is
    /// preferred.
    pub priorities: [u8; LinkId::COUNT],
    /// The versions of the protocol that this node speaks: [`Versions::OURS`], unless a test
    /// simulates another release.
    pub versions: Versions,
}

impl LinkSettings {
    /// Maximum number of peers.
    pub const PEERS_MAX: usize = 128;
    /// The minimum of `netmtu`: every IPv4 host must accept packets of this size (RFC 791).
    pub const NETMTU_MIN: u16 = 576;
    /// The default `netmtu`: the largest jumbo frames of common switches.
    pub const NETMTU_DEFAULT: u16 = 9_216;
    /// The default time between two heartbeats.
    pub const HEARTBEAT_DEFAULT: Duration = Duration::from_millis(100);
    /// The shortest time between two heartbeats.
    pub const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
    /// The longest time between two heartbeats.
    pub const HEARTBEAT_MAX: Duration = Duration::from_secs(2);
    /// The default silence after which a peer is down.
    pub const PEER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
    /// Minimum number of heartbeats in a peer timeout.
    pub const HEARTBEATS_PER_TIMEOUT: u32 = 3;
    /// The default priority of a link.
    pub const PRIORITY_DEFAULT: u8 = 1;
    /// Minimum length of the cluster key in bytes.
    pub const KEY_BYTES_MIN: usize = 32;

    /// Maximum length of a cluster key, in bytes.
    pub const KEY_BYTES_MAX: usize = 4096;

    /// Settings with default values for the fields that have one.
    pub fn new(
        node: NodeId,
        protection: Protection,
        cluster_name: String,
        peers: Vec<PeerSettings>,
    ) -> Self {
        Self {
            node,
            protection,
            cluster_name,
            peers,
            netmtu: Self::NETMTU_DEFAULT,
            heartbeat: Self::HEARTBEAT_DEFAULT,
            peer_timeout: Self::PEER_TIMEOUT_DEFAULT,
            pings: [LinkPing::SLOWEST; LinkId::COUNT],
            mode: LinkMode::default(),
            priorities: [Self::PRIORITY_DEFAULT; LinkId::COUNT],
            versions: Versions::OURS,
        }
    }

    /// The largest frame that, sealed, fits into one IPv4 packet of `netmtu` bytes. Over IPv6 the
    /// limit is 20 bytes lower; there, the size that the links find for the path applies.
    pub fn frame_bytes_max(&self) -> usize {
        usize::from(self.netmtu).saturating_sub(IPV4_UDP_BYTES + OVERHEAD_BYTES)
    }

    /// Fingerprint of the cluster key. All nodes of a cluster must have the same one.
    pub fn cluster_key(&self) -> Fingerprint {
        self.cluster_secret().fingerprint()
    }

    pub(super) fn cluster_secret(&self) -> ClusterSecret {
        ClusterSecret::new(&self.protection, &self.cluster_name)
    }

    /// Checks all limits.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self) -> Result<(), LinkSettingsError> {
        if let Some(key) = self.protection.key() {
            let have = key.0.len();
            if have < Self::KEY_BYTES_MIN {
                return Err(LinkSettingsError::KeyTooShort { have });
            }
        }
        if self.netmtu < Self::NETMTU_MIN {
            return Err(LinkSettingsError::NetmtuTooSmall {
                netmtu: self.netmtu,
            });
        }
        if !(Self::HEARTBEAT_MIN..=Self::HEARTBEAT_MAX).contains(&self.heartbeat) {
            return Err(LinkSettingsError::Heartbeat {
                heartbeat: self.heartbeat,
            });
        }
        let min = self.heartbeat * Self::HEARTBEATS_PER_TIMEOUT;
        if self.peer_timeout < min {
            return Err(LinkSettingsError::PeerTimeoutTooShort {
                peer_timeout: self.peer_timeout,
                min,
            });
        }
        self.check_peers()
    }

    fn check_peers(&self) -> Result<(), LinkSettingsError> {
        if self.peers.len() > Self::PEERS_MAX {
            return Err(LinkSettingsError::TooManyPeers {
                have: self.peers.len(),
            });
        }
        let mut owners = BTreeMap::new();
        for (i, peer) in self.peers.iter().enumerate() {
            let node = peer.node;
            if node == self.node {
                return Err(LinkSettingsError::OwnNode { node });
            }
            if self.peers[..i].iter().any(|other| other.node == node) {
                return Err(LinkSettingsError::SameNode { node });
            }
            if peer.addresses.first().is_none() {
                return Err(LinkSettingsError::NoAddress { node });
            }
            for (_, address) in peer.addresses.iter() {
                if address.port() == 0
                    || address.ip().is_unspecified()
                    || address.ip().is_multicast()
                {
                    return Err(LinkSettingsError::Address { node, address });
                }
                if let Some(other) = owners.insert(address, node) {
                    return Err(LinkSettingsError::SameAddress {
                        node,
                        other,
                        address,
                    });
                }
            }
        }
        Ok(())
    }
}

/// Length of an IPv4 and a UDP header in bytes.
const IPV4_UDP_BYTES: usize = 28;

/// Why link settings are invalid.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LinkSettingsError {
    /// The key is too short to be secure.
    #[error("the key has {have} bytes, fewer than {}", LinkSettings::KEY_BYTES_MIN)]
    KeyTooShort {
        /// Its length in bytes.
        have: usize,
    },
    /// `netmtu` is below the size that every path must carry.
    #[error("netmtu is {netmtu}, less than {}", LinkSettings::NETMTU_MIN)]
    NetmtuTooSmall {
        /// The configured value.
        netmtu: u16,
    },
    /// The heartbeat interval is outside its range.
    #[error(
        "heartbeat is {heartbeat:?}, not between {:?} and {:?}",
        LinkSettings::HEARTBEAT_MIN,
        LinkSettings::HEARTBEAT_MAX
    )]
    Heartbeat {
        /// The configured value.
        heartbeat: Duration,
    },
    /// The peer timeout is so short that one or two lost datagrams would end a session.
    #[error("peer timeout is {peer_timeout:?}, less than three heartbeats ({min:?})")]
    PeerTimeoutTooShort {
        /// The configured value.
        peer_timeout: Duration,
        /// The minimum: three heartbeats.
        min: Duration,
    },
    /// There are more peers than supported.
    #[error("too many peers: {have}, the limit is {}", LinkSettings::PEERS_MAX)]
    TooManyPeers {
        /// Number of configured peers.
        have: usize,
    },
    /// A peer has this node's own id.
    #[error("node {node} is this node and cannot be its own peer")]
    OwnNode {
        /// The id of this node.
        node: NodeId,
    },
    /// Two peers have the same node id.
    #[error("node {node} is listed twice")]
    SameNode {
        /// The duplicate node id.
        node: NodeId,
    },
    /// A peer has no address on any link of this node.
    #[error("node {node} has no address on a link that this node has")]
    NoAddress {
        /// The peer without an address.
        node: NodeId,
    },
    /// Two peers, or two links of one peer, have the same address.
    #[error("node {node} and node {other} have the same address, {address}")]
    SameAddress {
        /// The peer that is listed later.
        node: NodeId,
        /// The peer that is listed earlier; the same one if two of its links have one address.
        other: NodeId,
        /// The repeated address.
        address: SocketAddr,
    },
    /// The address is unspecified or multicast, or has port 0.
    #[error("node {node} cannot be reached at {address}")]
    Address {
        /// The peer with this address.
        node: NodeId,
        /// The configured address.
        address: SocketAddr,
    },
}

#[cfg(test)]
mod tests {
    use zeroize::Zeroizing;

    use super::*;
    use crate::crypto::ClusterKey;

    fn peer(node: u32, address: &str) -> PeerSettings {
        let address: SocketAddr = address.parse().unwrap();
        PeerSettings {
            node: NodeId::new(node).unwrap(),
            addresses: address.into(),
        }
    }

    fn settings() -> LinkSettings {
        LinkSettings::new(
            NodeId::new(1).unwrap(),
            Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![7; 32]))),
            "alpha".to_owned(),
            vec![peer(2, "10.0.0.2:5405"), peer(3, "10.0.0.3:5405")],
        )
    }

    #[test]
    fn the_defaults_pass() {
        assert_eq!(settings().check(), Ok(()));
        let cleartext = LinkSettings {
            protection: Protection::Cleartext,
            ..settings()
        };
        assert_eq!(cleartext.check(), Ok(()));
    }

    #[test]
    fn each_rule_is_named() {
        let ms = Duration::from_millis;
        let node = |id| NodeId::new(id).unwrap();
        let check = |change: &dyn Fn(&mut LinkSettings)| {
            let mut settings = settings();
            change(&mut settings);
            settings.check().unwrap_err()
        };
        let short = Protection::HmacSha256(ClusterKey(Zeroizing::new(vec![7; 31])));
        assert_eq!(
            check(&|s| s.protection = short.clone()),
            LinkSettingsError::KeyTooShort { have: 31 }
        );
        assert_eq!(
            check(&|s| s.netmtu = 575),
            LinkSettingsError::NetmtuTooSmall { netmtu: 575 }
        );
        assert_eq!(
            check(&|s| s.heartbeat = ms(9)),
            LinkSettingsError::Heartbeat { heartbeat: ms(9) }
        );
        assert_eq!(
            check(&|s| s.heartbeat = ms(2001)),
            LinkSettingsError::Heartbeat {
                heartbeat: ms(2001)
            }
        );
        assert_eq!(
            check(&|s| s.peer_timeout = ms(299)),
            LinkSettingsError::PeerTimeoutTooShort {
                peer_timeout: ms(299),
                min: ms(300)
            }
        );
        assert_eq!(
            check(&|s| s.peers = (2..131)
                .map(|n| peer(n, &format!("10.0.0.{}:{n}", n % 250 + 1)))
                .collect()),
            LinkSettingsError::TooManyPeers { have: 129 }
        );
        assert_eq!(
            check(&|s| s.peers[1].node = node(1)),
            LinkSettingsError::OwnNode { node: node(1) }
        );
        assert_eq!(
            check(&|s| s.peers[1].node = node(2)),
            LinkSettingsError::SameNode { node: node(2) }
        );
        assert_eq!(
            check(&|s| s.peers[1].addresses = s.peers[0].addresses.clone()),
            LinkSettingsError::SameAddress {
                node: node(3),
                other: node(2),
                address: "10.0.0.2:5405".parse().unwrap()
            }
        );
        assert_eq!(
            check(&|s| s.peers[1].addresses = Addresses::default()),
            LinkSettingsError::NoAddress { node: node(3) }
        );
        for address in [
            "10.0.0.3:0",
            "0.0.0.0:5405",
            "[::]:5405",
            "224.0.0.1:5405",
            "[ff02::1]:5405",
        ] {
            let address: SocketAddr = address.parse().unwrap();
            assert_eq!(
                check(&|s| s.peers[1].addresses = address.into()),
                LinkSettingsError::Address {
                    node: node(3),
                    address
                }
            );
        }
    }

    #[test]
    fn a_full_frame_fills_the_packet() {
        let v4 = LinkSettings {
            netmtu: 1_500,
            ..settings()
        };
        assert_eq!(v4.frame_bytes_max(), 1_500 - 28 - 36 - 16);
    }
}
