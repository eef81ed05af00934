//! Counters of the links. They only grow, and wrap after 2^64.

use std::{net::SocketAddr, time::Duration};

use super::{DatagramError, LinkId, Quality};
use crate::{
    crypto::{HeaderError, OpenError, replay::ReplayError},
    identity::{BootId, NodeId},
    time::Instant,
    version::Versions,
};

/// Number and size of datagrams. Sizes include the sealed header and tag, but not the IP and UDP
/// headers.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Traffic {
    /// Number of datagrams.
    pub datagrams: u64,
    /// Sum of their sizes in bytes.
    pub bytes: u64,
}

impl Traffic {
    fn sum(parts: [Self; 4]) -> Self {
        parts.into_iter().fold(Self::default(), |sum, part| Self {
            datagrams: sum.datagrams.wrapping_add(part.datagrams),
            bytes: sum.bytes.wrapping_add(part.bytes),
        })
    }

    pub(super) fn count(&mut self, datagrams: usize, bytes: usize) {
        self.datagrams = self.datagrams.wrapping_add(datagrams as u64);
        self.bytes = self.bytes.wrapping_add(datagrams as u64 * bytes as u64);
    }
}

/// Counters of all links since the node started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LinkStats {
    /// All datagrams received, including those that were dropped.
    pub received: Traffic,
    /// All datagrams emitted for sending. A datagram for all peers counts once for each peer.
    pub sent: Traffic,
    /// Received datagrams that were dropped, by reason.
    pub dropped: Drops,
    /// Frames of the ring that were dropped because no recipient had a proven session.
    pub unreachable: u64,
    /// Frames of the ring that were dropped because they were too large. A non-zero value is a bug
    /// in this daemon.
    pub too_large: u64,
    /// "Port unreachable" messages about a peer that is up.
    pub hints: u64,
    /// "Port unreachable" messages that match no peer that is up, or quote no datagram of this
    /// node.
    pub hints_ignored: u64,
}

/// Received datagrams that were dropped: one counter for each kind of [`DatagramError`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Drops {
    /// Shorter than a sealed header and tag.
    pub too_short: u64,
    /// With an unknown version, from a node with other versions, or not a datagram of this
    /// protocol.
    pub header: u64,
    /// From a cluster with another name.
    pub other_cluster: u64,
    /// Protected with another cipher suite.
    pub other_suite: u64,
    /// Sealed with an unknown cluster key.
    pub other_key: u64,
    /// From a node id that is not configured.
    pub unknown_sender: u64,
    /// From an address that is not the configured one of the claimed sender.
    pub unlisted_source: u64,
    /// Sent by this node itself and returned by the network.
    pub reflected: u64,
    /// From a session that is not proven.
    pub unproven: u64,
    /// Dropped by the rate limit for unproven sessions.
    pub limited: u64,
    /// Received a second time.
    pub replayed: u64,
    /// With a packet number below the replay window.
    pub too_old: u64,
    /// With a packet number too far above the replay window.
    pub far_ahead: u64,
    /// With a wrong authentication tag.
    pub forged: u64,
    /// Authentic, but with a malformed link frame.
    pub link_frame: u64,
    /// Authentic, but with an echo of a challenge that has expired.
    pub stale: u64,
}

impl Drops {
    pub(super) fn count(&mut self, error: DatagramError) {
        let counter = match error {
            DatagramError::Header(HeaderError::TooShort { .. }) => &mut self.too_short,
            DatagramError::Header(_) | DatagramError::OtherVersion { .. } => &mut self.header,
            DatagramError::OtherCluster { .. } => &mut self.other_cluster,
            DatagramError::OtherSuite { .. } => &mut self.other_suite,
            DatagramError::OtherKey { .. } | DatagramError::FormerKey { .. } => &mut self.other_key,
            DatagramError::UnknownSender { .. } => &mut self.unknown_sender,
            DatagramError::UnlistedSource { .. } => &mut self.unlisted_source,
            DatagramError::Reflected => &mut self.reflected,
            DatagramError::Unproven { .. } => &mut self.unproven,
            DatagramError::Limited { .. } => &mut self.limited,
            DatagramError::Open { cause, .. } => match cause {
                OpenError::UnknownKey => &mut self.unproven,
                OpenError::Replay(ReplayError::Seen { .. }) => &mut self.replayed,
                OpenError::Replay(ReplayError::TooOld { .. }) => &mut self.too_old,
                OpenError::Replay(ReplayError::FarAhead { .. }) => &mut self.far_ahead,
                OpenError::Forged => &mut self.forged,
            },
            DatagramError::LinkFrame { .. } => &mut self.link_frame,
            DatagramError::Stale { .. } => &mut self.stale,
        };
        *counter = counter.wrapping_add(1);
    }

    /// All counters, with the names of their reasons in the metrics.
    pub const fn by_reason(&self) -> [(&'static str, u64); 16] {
        [
            ("too_short", self.too_short),
            ("other_version", self.header),
            ("other_cluster", self.other_cluster),
            ("other_cipher", self.other_suite),
            ("other_key", self.other_key),
            ("unknown_sender", self.unknown_sender),
            ("other_address", self.unlisted_source),
            ("reflected", self.reflected),
            ("unproven", self.unproven),
            ("limited", self.limited),
            ("replayed", self.replayed),
            ("too_old", self.too_old),
            ("far_ahead", self.far_ahead),
            ("forged", self.forged),
            ("malformed", self.link_frame),
            ("stale", self.stale),
        ]
    }

    /// Sum of all counters.
    pub fn total(&self) -> u64 {
        self.by_reason()
            .into_iter()
            .fold(0, |sum, (_, count)| sum.wrapping_add(count))
    }
}

/// Traffic over one link to a peer since it was configured.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LinkTraffic {
    /// Frames of the ring sent. A frame for all peers counts for each of them.
    pub sent_frames: Traffic,
    /// Hellos, pings, probes and refusals sent.
    pub sent_pings: Traffic,
    /// Pings above the base size sent: they test the path MTU.
    pub sent_size_tests: Traffic,
    /// Pongs sent.
    pub sent_pongs: Traffic,
    /// Frames of the ring received.
    pub received_frames: Traffic,
    /// Hellos, pings, probes and refusals received in a proven session.
    pub received_pings: Traffic,
    /// Pings above the base size received.
    pub received_size_tests: Traffic,
    /// Pongs received in a proven session.
    pub received_pongs: Traffic,
    /// Number of times the link was connected.
    pub ups: u32,
    /// Number of times the link was disconnected.
    pub downs: u32,
    /// Number of measured round trips.
    pub latency_samples: u32,
    /// The shortest round trip; `None` before the first measurement.
    pub latency_min: Option<Duration>,
    /// The longest round trip; zero before the first measurement.
    pub latency_max: Duration,
}

impl LinkTraffic {
    /// Total traffic sent.
    pub fn sent(&self) -> Traffic {
        Traffic::sum([
            self.sent_frames,
            self.sent_pings,
            self.sent_size_tests,
            self.sent_pongs,
        ])
    }

    /// Total traffic received.
    pub fn received(&self) -> Traffic {
        Traffic::sum([
            self.received_frames,
            self.received_pings,
            self.received_size_tests,
            self.received_pongs,
        ])
    }

    pub(super) fn measured(&mut self, latency: Duration) {
        self.latency_samples = self.latency_samples.saturating_add(1);
        self.latency_min = Some(self.latency_min.map_or(latency, |least| least.min(latency)));
        self.latency_max = self.latency_max.max(latency);
    }
}

/// The current status of a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerStatus {
    /// The node's id.
    pub node: NodeId,
    /// The incarnation that has a proven session; `None` while the peer is down.
    pub session: Option<BootId>,
    /// Quality of the best link to the peer.
    pub quality: Quality,
    /// The largest frame that reaches the peer over all links in use, in bytes; 0 while the peer is
    /// down.
    pub frame_bytes: usize,
    /// Set if the peer was refused and has no session since.
    pub refused: Option<VersionRefusal>,
}

/// A peer was refused, because it has no version of the protocol in common with this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct VersionRefusal {
    /// The versions that it speaks.
    pub theirs: Versions,
    /// When it was last refused.
    pub at: Instant,
}

/// The current status of one link to a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkStatus {
    /// The peer.
    pub node: NodeId,
    /// The link.
    pub link: LinkId,
    /// The peer's configured address on this link.
    pub address: SocketAddr,
    /// Whether datagrams pass in both directions.
    pub is_connected: bool,
    /// Whether frames of the ring take this link.
    pub is_in_use: bool,
    /// Time at which the link was last connected or disconnected.
    pub since: Instant,
    /// When the last authentic datagram arrived, with or without a session. Without one, it may
    /// have been replayed.
    pub heard: Option<Instant>,
    /// When the last datagram was sent that the peer has answered while the link was connected.
    pub answered: Option<Instant>,
    /// It has been losing packets for several seconds.
    pub is_lossy: bool,
    /// When the peer's machine last answered a datagram of this node with "port unreachable".
    pub refused: Option<Instant>,
    /// Smoothed round-trip time; `None` before the first measurement.
    pub srtt: Option<Duration>,
    /// Quality of the link.
    pub quality: Quality,
    /// Share of link frames from the peer that are lost, in percent, over recent frames.
    pub lost_from_percent: u32,
    /// Share of link frames to the peer that are lost, in percent, over recent frames.
    pub lost_to_percent: u32,
    /// The largest IP packet known to reach the peer, in bytes; `None` while the link is not
    /// connected.
    pub path_mtu: Option<usize>,
    /// The largest frame that fits such a packet, in bytes; 0 while the link is not connected.
    pub frame_bytes: usize,
    /// Counters.
    pub traffic: LinkTraffic,
}
