//! The ring's settings, and the values that it starts from.

use std::time::Duration;

use crate::{
    identity::{BootId, NodeId},
    links::LinkSettings,
    pacing::{Pacing, SMALL_CLUSTER_MAX},
    ring_id::RingSeq,
    wire::Terms,
};

/// The values that one incarnation of a node starts from.
#[derive(Clone, Copy, Debug)]
pub struct Boot {
    /// The random id of this incarnation.
    pub id: BootId,
    /// The seed for random numbers, such as the nonces of ring ids.
    pub seed: u64,
    /// The source of keys.
    pub entropy: crate::crypto::Entropy,
    /// The highest ring sequence number on stable storage.
    pub ring_seq: RingSeq,
}

/// The ring's settings. Most of them have the names that `corosync.conf(5)` uses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RingSettings {
    /// This node.
    pub node: NodeId,
    /// How long a node waits for the token before it declares the ring lost. In an idle ring,
    /// `token_hold` is added.
    pub token_timeout: Duration,
    /// Members that fall silent within this time after a visit of the token share one wait: see
    /// [`Stall`](crate::links::Stall). [`for_links`](Self::for_links) sets it.
    pub stall_timeout: Duration,
    /// How long a node waits for a sign that the next member has the token, before it retransmits
    /// the token.
    pub token_retransmit: Duration,
    /// How long the token of an idle ring is held at the member that sent last.
    pub token_hold: Duration,
    /// Time between two joins of a node that gathers. Above 16 nodes it grows proportionally,
    /// because each join goes to all nodes.
    pub join: Duration,
    /// How long a node waits for consensus before it excludes unresponsive nodes.
    pub consensus: Duration,
    /// Time between two merge-detects, which announce the ring to nodes outside it. It grows like
    /// `join`.
    pub merge: Duration,
    /// How long a node that has just started waits for its configured peers before it sends the
    /// first join.
    pub listen: Duration,
    /// Frames that the whole ring may send in one rotation.
    pub window_size: u32,
    /// Frames that one node may send in one visit of the token.
    pub max_messages: u32,
    /// Both limits are defaults, so one sender may use the whole window if the members are far apart.
    pub adapts_to_long_paths: bool,
    /// Offer to forward the token before the last frames of a visit (Babay and Amir 2016). It takes
    /// effect if all members of the ring offer it.
    pub accelerated: bool,
    /// Idle rotations before the token is held, at least one.
    pub seqno_unchanged_const: u32,
    /// Largest frame in one datagram in bytes, even if the paths carry larger ones
    /// (`Ring::handle_path`).
    pub frame_bytes_max: usize,
    /// Largest message in bytes, head and body together.
    pub message_bytes_max: usize,
    /// Bytes of messages that may wait for the token.
    pub send_queue_bytes_max: usize,
    /// Number of configured nodes besides this one. If it is zero, the node forms a ring at once
    /// and does not wait for peers.
    pub peers: usize,
}

/// A member has at least this many heartbeats to answer in each round of a
/// [`Stall`](crate::links::Stall).
const ROUND_HEARTBEATS: u32 = 10;

impl RingSettings {
    /// The settings that the ring runs with. corosync gives up its ring after `token`, and waits
    /// for `consensus` while it forms the next one. This ring is kept for the whole time instead,
    /// so that a member that returns costs no membership change and no quorum lease.
    pub fn for_links(&self, links: &LinkSettings) -> Self {
        let mut ring = self.clone();
        // Several waits are multiples of `join`. In corosync, it only spaces repetitions.
        ring.join = ring.join.min(ring.merge);
        ring.token_timeout = ring.token_timeout.max(links.peer_timeout);
        ring.consensus = ring.consensus.max(links.peer_timeout);
        // However short `consensus` is, the other members need time to renew their leases.
        let to_answer = (ring.token_timeout / 3).max(links.heartbeat * ROUND_HEARTBEATS);
        ring.stall_timeout = links
            .peer_timeout
            .saturating_sub(to_answer)
            .min(self.token_timeout);
        ring
    }

    /// These settings with intervals scaled to the cluster size. Otherwise a ring of 64 nodes would
    /// need more CPU time for joins than one machine has.
    pub(crate) fn paced(mut self) -> Self {
        let nodes = u32::try_from((self.peers + 1).max(SMALL_CLUSTER_MAX)).unwrap_or(u32::MAX);
        let small = u32::try_from(SMALL_CLUSTER_MAX).unwrap_or(1);
        self.join = self.join * nodes / small;
        self.merge = self.merge * nodes / small;
        self
    }

    /// How long a ring waits for its token after a visit. An idle token is held at another member
    /// first, and when it is forwarded, a member may be paused for as long as in a busy ring.
    pub fn absence_max(&self) -> Duration {
        self.token_timeout + self.token_hold
    }

    pub(crate) fn pacing(&self) -> Pacing {
        Pacing::new(self.peers)
    }

    /// The terms that this node offers for a new ring.
    pub(crate) fn terms(&self) -> Terms {
        let accelerated = if self.accelerated {
            Terms::ACCELERATED
        } else {
            0
        };
        Terms {
            features: accelerated | Terms::RECEIPTS,
            window: self.window_size,
        }
    }
}
