//! The links between nodes: sealed datagrams on one side, authenticated frames on the other.
//!
//! A peer's session belongs to one incarnation of that peer. It is used only after it was *proven*: an authenticated
//! datagram of the session echoed this node's own session and a fresh challenge. So an attacker cannot replay recorded
//! datagrams, not even to a node that has just started and has no record of its peers.
//!
//! ```text
//!   A starts                          B runs
//!     | hello(challenge a) ------------> |     authentic, but possibly a replay: B stores nothing
//!     | <----- pong(b, echo of A and a)  |
//!   B is up                              |
//!     | ping(a', echo of B and b) -----> |
//!     |                                A is up
//!     | <----- pong(b', echo of A and a')|     round trip measured
//! ```
//!
//! All frames of this exchange have the base size: 576 bytes as an IPv4 packet, 1,280 as an IPv6 packet. A session is proven
//! only over a path that carries packets of this size in both directions. It ends when the path no longer does. Larger sizes
//! are probed afterwards (`path.rs`) and reported to the ring. The ring's frames are as large as all paths allow.
//!
//! Nodes may be connected by up to eight links, each over a network of its own (`link.rs`). A session uses all of them: it
//! begins with the first link that is proven, and lasts while one is connected. `selection.rs` decides which links carry
//! the frames.
//!
//! Challenges contain their own time of issue, so an unproven sender costs no memory. Expensive work for unproven
//! senders is rate-limited for each peer. Unauthenticated datagrams get no answer, and no answer is larger than its
//! request.

mod batch;
mod bucket;
mod clones;
mod crash_notice;
mod error;
pub mod frame;
mod handshake;
mod heartbeat;
mod icmp;
mod keyring;
mod link;
mod path;
mod peer;
mod quality;
mod reconfigure;
mod relay;
mod selection;
mod settings;
mod stats;
mod suppression;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, net::SocketAddr, ops::Range, time::Duration};

pub use batch::{Recipient, Recipients, Transmit, TransmitBatch};
pub use crash_notice::CrashNotice;
pub use error::DatagramError;
pub use frame::LinkFrameError;
pub use peer::DownCause;
pub use quality::{Quality, Tally};
pub use settings::{
    Addresses, FailureDetection, LinkAddress, LinkId, LinkMode, LinkSettings, LinkSettingsError, PeerSettings,
};
pub use stats::{Drops, LinkStats, LinkStatus, LinkTraffic, PeerStatus, Traffic};
pub use suppression::TokenVisit;

use crate::{
    crypto::{Class, Header, Sealed, Sealer},
    identity::{BootId, Member, NodeId},
    time::Instant,
    version::Versions,
};
use bucket::Bucket;
use frame::{Challenge, Kind, LinkFrame};
use heartbeat::{Challenges, Jitter};
use keyring::Keyring;
use link::PeerTimeouts;
use peer::Peer;
use suppression::Rotation;

/// The recipients of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Destination {
    /// Every peer that has a proven session. Never this node itself.
    All,
    /// One peer. Without a proven session the frame is dropped and counted.
    Node(NodeId),
}

/// Over which links a frame goes to its recipients. Only the bulk of the frames, which is [`Usual`](Self::Usual) or
/// relayed, may use segmentation offload: some drivers lose such datagrams without an error.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Routing {
    /// Over the links in use.
    Usual,
    /// Over the links in use, without segmentation offload.
    Alone,
    /// Over all connected links, because the frame is important.
    Redundant,
    /// Over all connected links, because an earlier copy was probably lost. If there is one recipient, the links to it are
    /// compared.
    Retransmitted,
    /// To the next member of the ring, which forwards it. Only for frames to all.
    Relayed,
}

/// The authenticated content of a datagram.
#[derive(Clone, Copy, Debug)]
pub struct Opened<'a> {
    /// The member that sealed the datagram.
    pub from: Member,
    /// The decrypted frame.
    pub frame: &'a [u8],
}

/// A change in the state of a peer or of its link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LinkEvent {
    /// The peer's session is proven. Frames can be sent in both directions.
    PeerUp(Member),
    /// The session has ended.
    PeerDown {
        /// The peer, in the incarnation that had the session.
        member: Member,
        /// The reason for the end.
        cause: DownCause,
    },
    /// A link was connected or disconnected, or its path MTU has changed.
    Link {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The largest frame that the link carries, in bytes; `None` if it is not connected.
        frame_bytes: Option<usize>,
    },
    /// The path MTU to a peer has changed. Reported when path MTU discovery finishes. Sizes are bytes of IP packets.
    PathMtu {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The new path MTU.
        mtu: usize,
        /// The previous path MTU.
        before: usize,
    },
    /// The quality of the best link to a node has changed. The quality outlives sessions.
    QualityChanged {
        /// The node.
        node: NodeId,
        /// The new quality.
        quality: Quality,
    },
    /// A link has had significant packet loss for several seconds, or has recovered from it.
    Losses {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The share of packets from the peer and to it that are lost, in percent. `None`: the losses have ended.
        percent: Option<[u32; 2]>,
    },
    /// From now on, frames of this size reach the peer over all links in use; larger ones may be lost. It comes before
    /// [`PeerUp`](Self::PeerUp) and after each change of the size.
    Path {
        /// The peer at the other end of the path.
        member: Member,
        /// The largest frame that reaches the peer, in bytes.
        frame_bytes: usize,
    },
    /// The peer sends, but the machine at its address has reported that no daemon runs there. So another machine has this
    /// address, or a firewall rejects datagrams to the peer.
    AddressTaken {
        /// The peer.
        node: NodeId,
    },
    /// Another running node uses the node id of `incumbent` and is refused. Reported at most every ten seconds for each
    /// peer.
    DuplicateNode {
        /// The member that keeps the node id. It may be this node itself.
        incumbent: Member,
        /// The incarnation that was refused.
        refused: BootId,
        /// The address from which the refused node sends.
        source: SocketAddr,
    },
    /// The memory of this node was rolled back or cloned. It must start again as a new incarnation. Its links are dead
    /// from now on.
    Cloned,
    /// This node seals with the key that another node has distributed. See [`Links::propose_key`].
    KeyAdopted,
    /// This node is the refused duplicate, as reported by `by`, and must stop. Its links are dead from now on.
    Refused {
        /// The peer that refused.
        by: Member,
    },
}

/// One node's links to all its peers.
///
/// After each `handle_*`, drain [`poll_event`](Self::poll_event). After each `handle_*` and [`send`](Self::send), send
/// the content of [`transmits`](Self::transmits), [sealed](Self::seal), and clear it. Then sleep until
/// [`poll_timeout`](Self::poll_timeout). `now` never goes backwards.
#[derive(Debug)]
pub struct Links {
    me: Member,
    versions: Versions,
    keyring: Keyring,
    sealer: Sealer,
    /// Ascending by node.
    peers: Vec<Peer>,
    mode: LinkMode,
    priorities: [u8; LinkId::COUNT],
    /// With [`LinkMode::RoundRobin`]: the number of the current batch.
    turn: usize,
    heartbeat: Duration,
    limits: PeerTimeouts,
    rotation: Rotation,
    /// Not later than the earliest deadline of any peer. A received frame moves its peer's deadline away; recomputing
    /// the minimum over all peers for each frame would cost too much.
    due: Instant,
    /// The largest IP packet that this node sends, in bytes.
    netmtu: usize,
    frame_bytes_max: usize,
    challenges: Challenges,
    jitter: Jitter,
    batch: TransmitBatch,
    events: VecDeque<LinkEvent>,
    /// Rate limit for datagrams from unconfigured addresses and for datagrams with this node's own id.
    unknown_senders: Bucket,
    /// Time of the last report about a duplicate of this node.
    duplicate_reported: Option<Instant>,
    /// This node is a duplicate and sends nothing.
    refused: bool,
    /// A new crash notice is needed.
    notice_due: bool,
    stats: LinkStats,
}

impl Links {
    /// The links of a node that has just started. All peers are down, and the first hello to each is due now.
    ///
    /// `settings` should have passed [`LinkSettings::check`]. `boot` must be random and never used before with the same
    /// key, because packet numbers start at zero. `seed` affects only timing.
    pub fn new(settings: LinkSettings, boot: BootId, seed: u64, now: Instant) -> Self {
        let me = Member { node: settings.node, boot };
        let cluster = settings.cluster_secret();
        let mut peers: Vec<Peer> = settings
            .peers
            .iter()
            .filter(|peer| peer.node != me.node)
            .map(|peer| Peer::new(peer, Challenge(0), now))
            .collect();
        peers.sort_by_key(|peer| peer.node);
        peers.dedup_by_key(|peer| peer.node);
        let limits = PeerTimeouts::new(&settings);
        let due = heartbeat::first_deadline(&peers, &limits, false);
        Self {
            me,
            versions: settings.versions,
            sealer: Sealer::new(&cluster, me),
            keyring: Keyring::new(cluster),
            peers,
            mode: settings.mode,
            priorities: settings.priorities,
            turn: 0,
            heartbeat: settings.heartbeat,
            limits,
            rotation: Rotation::none(),
            due,
            netmtu: usize::from(settings.netmtu),
            frame_bytes_max: settings.frame_bytes_max(),
            challenges: Challenges::default(),
            jitter: Jitter::new(seed),
            batch: TransmitBatch::default(),
            events: VecDeque::new(),
            unknown_senders: Bucket::new(UNKNOWN_REFILL, UNKNOWN_BURST, now),
            duplicate_reported: None,
            refused: false,
            notice_due: true,
            stats: LinkStats::default(),
        }
    }

    /// The largest frame that [`send`](Self::send) accepts, in bytes.
    pub const fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    /// Opens a datagram in place. `None` means that the datagram was link traffic and is already handled; an answer may be
    /// in [`transmits`](Self::transmits).
    ///
    /// # Errors
    /// The reason why the datagram was dropped. It is also counted in [`stats`](Self::stats).
    pub fn handle_datagram<'d>(
        &mut self,
        now: Instant,
        source: LinkAddress,
        datagram: &'d mut [u8],
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        self.stats.received.count(1, datagram.len());
        self.open(now, source, datagram).inspect_err(|error| self.stats.dropped.count(*error))
    }

    /// Adds `frame` to the batch, in which it is sealed once.
    ///
    /// The frame is dropped and counted if no recipient has a proven session, or if it is larger than
    /// [`frame_bytes_max`](Self::frame_bytes_max).
    pub fn send(&mut self, now: Instant, to: Destination, routing: Routing, frame: &[u8]) {
        if frame.len() > self.frame_bytes_max {
            self.stats.too_large += 1;
            return;
        }
        self.take_turn();
        let index = match to {
            Destination::All => None,
            Destination::Node(node) => match self.peer_index(node) {
                Some(index) if self.peers[index].session.is_some() => Some(index),
                _ => return self.stats.unreachable += 1,
            },
        };
        if self.refused || self.batch.peers().is_empty() {
            return self.stats.unreachable += 1;
        }
        let first = self.batch.transmits().len();
        match index {
            None if routing == Routing::Relayed && self.send_relayed(frame) => {}
            None => {
                let range = self.lay_out(Class::Frame, None, frame);
                self.queue(Recipients::All, &range);
                let is_redundant = matches!(routing, Routing::Redundant | Routing::Retransmitted);
                if is_redundant && self.has_spares() {
                    self.queue(Recipients::Spares, &range);
                }
            }
            Some(index) => {
                let range = self.lay_out(Class::Frame, Some(self.peers[index].node), frame);
                self.queue_for(index, routing, &range);
            }
        }
        if matches!(routing, Routing::Alone | Routing::Redundant | Routing::Retransmitted) {
            self.batch.mark_alone(first);
        }
        if let (Routing::Retransmitted, Some(index)) = (routing, index) {
            self.start_path_probe(now, index);
        }
    }

    /// Datagrams waiting to be sent. The caller [seals](Self::seal) them first, and clears the batch after sending it.
    pub const fn transmits(&mut self) -> &mut TransmitBatch {
        &mut self.batch
    }

    /// The next event, in the order in which they occurred.
    pub fn poll_event(&mut self) -> Option<LinkEvent> {
        self.events.pop_front()
    }

    /// Counters since the node started.
    pub const fn stats(&self) -> &LinkStats {
        &self.stats
    }

    /// The versions of the protocol that this node speaks.
    pub const fn versions(&self) -> Versions {
        self.versions
    }

    /// The current status of all configured peers, ascending by node.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> {
        self.peers.iter().map(Peer::status)
    }

    /// The current status of all configured links, ascending by node and link.
    pub fn links(&self) -> impl Iterator<Item = LinkStatus> {
        self.peers.iter().flat_map(|peer| peer.links.iter().map(|link| link.status(peer.node)))
    }

    /// Whether a peer with a proven session has a connected link that is not in use.
    pub fn has_spares(&self) -> bool {
        !self.batch.spares().is_empty()
    }

    /// Whether datagrams are encrypted or at least authenticated.
    pub const fn is_protected(&self) -> bool {
        !matches!(self.keyring.present().suite(), crate::crypto::Suite::Cleartext)
    }

    /// Runs the cheap checks first, then those that need the key. Datagrams of unproven sessions are handled
    /// separately.
    fn open<'d>(
        &mut self,
        now: Instant,
        source: LinkAddress,
        datagram: &'d mut [u8],
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        let datagram_bytes = datagram.len();
        let sealed = Sealed::parse(datagram)?;
        let Header { sender: node, session: boot, class, .. } = sealed.header;
        self.filter(&sealed.header)?;
        if node == self.me.node {
            return self.on_own_node_id(now, source, sealed).map(|()| None);
        }
        let index = self.peer_index(node).ok_or(DatagramError::UnknownSender { node })?;
        if sealed.header.relayed {
            return self.on_relayed(source, index, sealed);
        }
        if self.is_crash_notice(&sealed) {
            return self.on_crash_notice(now, index, sealed).map(|()| None);
        }
        let peer = &mut self.peers[index];
        let Some(at) = peer.link_from(source) else {
            let error = self.on_unlisted_source(now, source, index, sealed);
            self.hasten(index);
            return Err(error);
        };
        let Some(session) = peer.session.as_mut().filter(|session| session.member().boot == boot) else {
            let result = self.on_unproven(now, index, at, sealed);
            // Other peers may get a hello now.
            self.schedule();
            return result.map(|()| None);
        };
        let from = session.member();
        let frame: &'d [u8] =
            session.open(sealed, self.me.node).map_err(|cause| DatagramError::Open { node, cause })?;
        let link = &mut peer.links[at];
        if let Some(contact) = &mut link.contact {
            contact.hear(now);
        }
        match class {
            Class::Frame => {
                link.traffic.received_frames.count(1, datagram_bytes);
                Ok(Some(Opened { from, frame }))
            }
            Class::Link => {
                let bytes = frame.len();
                let frame =
                    LinkFrame::decode(frame).map_err(|cause| DatagramError::LinkFrame { node, cause })?;
                let base = path::base_frame_bytes(link.address, self.netmtu);
                let traffic = &mut link.traffic;
                let counter = match frame.kind {
                    Kind::Pong(_) => &mut traffic.received_pongs,
                    _ if bytes > base => &mut traffic.received_size_tests,
                    _ => &mut traffic.received_pings,
                };
                counter.count(1, datagram_bytes);
                let result = self.on_proven(now, index, at, frame, bytes);
                self.hasten(index);
                result.map(|()| None)
            }
        }
    }

    /// Checks that a header belongs to this cluster and uses its protection.
    fn filter(&self, header: &Header) -> Result<(), DatagramError> {
        let present = self.keyring.present();
        let (ours, theirs) = (present.tag(), header.cluster_tag);
        if ours != theirs {
            return Err(DatagramError::OtherCluster { ours, theirs });
        }
        let node = header.sender;
        let (ours, theirs) = (present.suite(), header.suite);
        if ours != theirs {
            return Err(DatagramError::OtherSuite { node, ours, theirs });
        }
        if self.keyring.of_epoch(header.epoch).is_none() {
            return Err(self.keyring.unknown_key(header));
        }
        Ok(())
    }

    fn peer_index(&self, node: NodeId) -> Option<usize> {
        self.peers.binary_search_by_key(&node, |peer| peer.node).ok()
    }

    /// Adds a link frame to the batch and queues it. If `node` is given, only that node can open it. Returns its length
    /// when sealed, in bytes.
    fn post(&mut self, class: Class, node: Option<NodeId>, to: Recipients, frame: &[u8]) -> usize {
        let range = self.lay_out(class, node, frame);
        self.stats.sent.count(self.copies(to), range.len());
        self.batch.push(to, range.clone());
        self.batch.mark_alone(self.batch.transmits().len() - 1);
        range.len()
    }

    /// Adds a frame to the batch, where it must still be queued.
    fn lay_out(&mut self, class: Class, node: Option<NodeId>, frame: &[u8]) -> Range<usize> {
        self.batch.buffer().lay_out(class, node, frame)
    }

    /// Queues a frame of the ring for all peers.
    fn queue(&mut self, to: Recipients, range: &Range<usize>) {
        self.stats.sent.count(self.copies(to), range.len());
        self.batch.push(to, range.clone());
        for link in self.peers.iter_mut().flat_map(|peer| &mut peer.links) {
            if link.contact.is_some() && link.in_use == (to == Recipients::All) {
                link.traffic.sent_frames.count(1, range.len());
            }
        }
    }

    /// Queues a sealed frame of the ring for one peer.
    fn queue_for(&mut self, index: usize, routing: Routing, range: &Range<usize>) {
        let (mode, turn) = (self.mode, self.turn);
        let peer = &mut self.peers[index];
        let used = peer.links.iter().filter(|link| link.in_use).count();
        let mut carried = 0_u8;
        for (link, carries) in peer.links.iter().zip(selection::carriers(peer, mode, turn, used)) {
            if link.contact.is_some()
                && (carries || matches!(routing, Routing::Redundant | Routing::Retransmitted))
            {
                carried |= link.id.bit();
            }
        }
        for link in peer.links.iter_mut().filter(|link| carried & link.id.bit() != 0) {
            self.stats.sent.count(1, range.len());
            link.traffic.sent_frames.count(1, range.len());
            self.batch.push(Recipients::One(link.to()), range.clone());
        }
    }

    /// Number of datagrams for these recipients.
    fn copies(&self, to: Recipients) -> usize {
        match to {
            Recipients::All => self.batch.peers().len(),
            Recipients::Spares => self.batch.spares().len(),
            Recipients::One(_) => 1,
        }
    }
}

/// Limit on attempts to open datagrams that claim to be from an unproven session of one peer on one link: this many at
/// once, and one more every millisecond. An attempt costs a few microseconds. So a flood of recorded datagrams from a peer's
/// address costs less than a hundredth of a core. Forged ones cost no attempt.
const ATTEMPT_BURST: u32 = 1_000;
const ATTEMPT_REFILL: Duration = Duration::from_millis(1);

/// The same limit for datagrams from all other addresses together. Their only use is to detect a duplicate node id.
const UNKNOWN_BURST: u32 = 100;
const UNKNOWN_REFILL: Duration = Duration::from_millis(20);
