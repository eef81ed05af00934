//! The links between nodes: sealed datagrams on one side, authenticated frames on the other.
//!
//! A peer's session belongs to one incarnation of that peer. It is used only after it was *proven*:
//! an authenticated datagram of the session echoed this node's own session and a fresh challenge.
//! So an attacker cannot replay recorded datagrams, not even to a node that has just started and
//! has no record of its peers.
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
//! Then each side asks for the other's sender keys with a Noise handshake (`key_exchange.rs`). The
//! ring learns of the peer when they have arrived.
//!
//! All frames of this exchange have the base size: 576 bytes as an IPv4 packet, 1,280 as an IPv6
//! packet. A session is proven only over a path that carries packets of this size in both
//! directions. It ends when the path no longer does. Larger sizes are probed afterwards (`path.rs`)
//! and reported to the ring. The ring's frames are as large as all paths allow.
//!
//! Nodes may be connected by up to eight links, each over a network of its own (`link.rs`). A
//! session uses all of them: it begins with the first link that is proven, and lasts while one is
//! connected. `selection.rs` decides which links carry the frames.
//!
//! Challenges contain their own time of issue, so an unproven sender costs no memory. Answers to
//! unproven senders are rate-limited, and they get no handshake. Unauthenticated datagrams get no
//! answer, and no answer is larger than its request.
//!
//! | type                 | one for each | decides                                                  |
//! |----------------------|--------------|----------------------------------------------------------|
//! | `Endpoint`           | node         | nothing: it holds keys, challenges, the batch and events |
//! | `Lag`                | node         | how much more time peers get while this node is behind   |
//! | `Session`            | peer         | which incarnation has the session                        |
//! | `KeyExchange`        | session      | when the peer is asked for its sender keys               |
//! | `Selection`          | peer         | which links carry the frames                             |
//! | `Prober`             | link         | when the next hello or ping is sent                      |
//! | `Health`             | link         | when the link counts as disconnected                     |
//! | `QualityEstimator`   | link         | whether it loses or delays too many packets              |
//! | `PathMtu`            | link         | how large its packets may be                             |
//!
//! `Peer` and `Link` own these, and pass events between them.

mod backoff;
mod batch;
mod bucket;
mod challenges;
mod crash_notice;
mod endpoint;
mod error;
pub mod frame;
mod health;
mod key_exchange;
mod keyring;
mod lag;
mod link;
mod path;
mod peer;
mod policy;
mod prober;
mod quality;
mod rotation;
mod selection;
mod session;
mod settings;
mod stall;
mod stats;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

pub use batch::{Recipient, Recipients, Transmit, TransmitBatch};
pub use crash_notice::CrashNotice;
pub use error::DatagramError;
pub use frame::LinkFrameError;
pub use path::RAISE_EVERY;
pub use prober::{RECHECK, WATCHED};
pub use quality::{Quality, Tally};
pub(crate) use rotation::OVERDUE_MIN;
pub use rotation::TokenVisit;
pub use session::DownCause;
pub use settings::{
    Addresses, LinkAddress, LinkId, LinkMode, LinkPing, LinkSettings, LinkSettingsError,
    PeerSettings,
};
pub use stall::Stall;
pub use stats::{Drops, LinkStats, LinkStatus, LinkTraffic, PeerStatus, Traffic, VersionRefusal};

use crate::{
    crypto::{Class, Entropy, Fingerprint, Header, Salt, Sealed},
    identity::{BootId, Member, NodeId},
    time::Instant,
    version::Versions,
};
use endpoint::{Endpoint, Hellos};
use health::Timeouts;
use keyring::Origin;
use link::Link;
use peer::Peer;
use policy::Policy;
use prober::Pace;
use session::ReceivedLinkFrame;

/// The recipients of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Destination {
    /// Every peer that has a proven session. Never this node itself.
    All,
    /// One peer. Without a proven session the frame is dropped and counted.
    Node(NodeId),
}

/// Over which links a frame goes to its recipients. Only the bulk of the frames, which is
/// [`Usual`](Self::Usual) or relayed, may use segmentation offload: some drivers lose such
/// datagrams without an error.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Routing {
    /// Over the links in use.
    Usual,
    /// Over the links in use, without segmentation offload.
    Alone,
    /// Over all connected links, because the frame is important.
    Redundant,
    /// Over all connected links, because an earlier copy was probably lost. If there is one
    /// recipient, the links to it are compared.
    Retransmitted,
    /// To the next member of the ring, which forwards it. Only for frames to all. If that member is
    /// not up, the frame goes to all peers directly.
    Relayed,
}

impl Routing {
    const fn uses_all_links(self) -> bool {
        matches!(self, Self::Redundant | Self::Retransmitted)
    }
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
    /// The peer's session is proven, and its sender keys are here. Frames can be sent in both
    /// directions.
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
    /// The path MTU to a peer has changed. Reported when path MTU discovery finishes. Sizes are
    /// bytes of IP packets.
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
        /// The share of packets from the peer and to it that are lost, in percent. `None`: the
        /// losses have ended.
        percent: Option<[u32; 2]>,
    },
    /// From now on, frames of this size reach the peer over all links in use; larger ones may be
    /// lost. It comes before [`PeerUp`](Self::PeerUp) and after each change of the size.
    Path {
        /// The peer at the other end of the path.
        member: Member,
        /// The largest frame that reaches the peer, in bytes.
        frame_bytes: usize,
    },
    /// The peer sends, but the machine at its address has reported that no daemon runs there. So
    /// another machine has this address, or a firewall rejects datagrams to the peer.
    AddressTaken {
        /// The peer.
        node: NodeId,
    },
    /// The peer is down, although its datagrams have been arriving for seconds. Repeated while that
    /// lasts.
    Unanswered {
        /// The peer.
        node: NodeId,
        /// Why no link connects.
        cause: DownCause,
    },
    /// Another running node uses the node id of `established` and is refused. Reports about one node
    /// are throttled.
    DuplicateNode {
        /// The member that keeps the node id. It may be this node itself.
        established: Member,
        /// The incarnation that was refused.
        refused: BootId,
        /// The address from which the refused node sends.
        source: SocketAddr,
    },
    /// The peer has granted its sender keys to a request in this node's name that this node has not
    /// made. Reports about one peer are throttled.
    UnrequestedKeys {
        /// The peer.
        node: NodeId,
    },
    /// The memory of this node was rolled back or cloned. It must start again as a new incarnation.
    /// Its links are dead from now on.
    Cloned,
    /// This node seals with the key that another node has distributed. See [`Links::propose_key`].
    KeyAdopted,
    /// This node is the refused duplicate, as reported by `by`, and must stop. Its links are dead
    /// from now on.
    Refused {
        /// The peer that refused.
        by: Member,
    },
}

/// One node's links to all its peers.
///
/// After each `handle_*`, drain [`poll_event`](Self::poll_event). After each `handle_*` and
/// [`send`](Self::send), send the content of [`transmits`](Self::transmits), [sealed](Self::seal),
/// and clear it. Then sleep until [`poll_timeout`](Self::poll_timeout). `now` never goes backwards.
#[derive(Debug)]
pub struct Links {
    local: Endpoint,
    /// Ascending by node.
    peers: Vec<Peer>,
    frame_bytes_max: usize,
    /// The key of the last crash notice; `None` if there is none for the present peers.
    notice_key: Option<Fingerprint>,
}

/// The position of a peer among the peers, and of a link among that peer's links.
struct LinkIndex {
    peer: usize,
    link: usize,
}

impl Links {
    /// The links of a node that has just started. All peers are down, and the first hello to each
    /// is due now.
    ///
    /// `settings` should have passed [`LinkSettings::check`]. `boot` must be random and never used
    /// before with the same key, because packet numbers start at zero. `seed` affects only timing.
    /// All keys are drawn from `entropy`.
    pub fn new(
        settings: LinkSettings,
        boot: BootId,
        seed: u64,
        entropy: Entropy,
        now: Instant,
    ) -> Self {
        let local = Endpoint::new(
            &settings,
            Member {
                node: settings.node,
                boot,
            },
            seed,
            entropy,
            now,
        );
        let frame_bytes_max = settings.frame_bytes_max();
        let mut links = Self {
            local,
            peers: Vec::new(),
            frame_bytes_max,
            notice_key: None,
        };
        settings
            .peers
            .into_iter()
            .for_each(|peer| links.add_peer(now, &peer));
        links
    }

    /// Opens a datagram in place. `None` means that the datagram was link traffic and is already
    /// handled; an answer may be in [`transmits`](Self::transmits).
    ///
    /// # Errors
    /// The reason why the datagram was dropped. It is also counted in [`stats`](Self::stats).
    pub fn handle_datagram<'d>(
        &mut self,
        now: Instant,
        source: LinkAddress,
        datagram: &'d mut [u8],
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        self.local.now = now;
        self.local.stats.received.count(1, datagram.len());
        self.open(source, datagram)
            .inspect_err(|error| self.local.stats.dropped.count(*error))
    }

    /// Runs the cheap checks first, then those that need the key.
    fn open<'d>(
        &mut self,
        source: LinkAddress,
        datagram: &'d mut [u8],
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        let sealed = Sealed::parse(datagram)?;
        let Header { class, relayed, .. } = sealed.header;
        let Member { node, boot } = sealed.header.member();
        match self.local.keyring.filter(&sealed.header) {
            // The peer has sent this just before the key rotation, so do not report a wrong key. If
            // it really stays with the old key, its session times out.
            Err(DatagramError::FormerKey { .. }) if self.session_of(node) == Some(boot) => {
                return Err(DatagramError::Unproven { node });
            }
            result => result?,
        }
        if sealed.header.member() == self.local.me {
            return Err(DatagramError::Reflected);
        }
        // Another incarnation uses our node id: a second machine, or a replay of our last run.
        if node == self.local.me.node {
            // A frame of the ring needs that incarnation's sender keys, which this node never gets.
            if class == Class::Frame {
                return Err(DatagramError::Unproven { node });
            }
            let (received, _) = ReceivedLinkFrame::open(&self.local, source, sealed)?;
            let has_peers = self.peers.iter().any(Peer::is_up);
            let is_listed = self.peers.iter().any(|it| it.link_from(source).is_some());
            return received
                .on_own_id(&mut self.local, has_peers, is_listed)
                .map(|()| None);
        }
        let index = self
            .index(node)
            .ok_or(DatagramError::UnknownSender { node })?;
        if relayed {
            return self.open_relayed(source, index, sealed).map(Some);
        }
        let local = &mut self.local;
        let peer = &mut self.peers[index];
        let unlisted = DatagramError::UnlistedSource {
            node,
            source_address: source.address,
        };
        let link = peer.link_from(source).ok_or(unlisted);
        if class == Class::Frame {
            return peer.on_frame(local, link?, sealed).map(Some);
        }
        // For an unlisted sender, report the address rather than the failure to decrypt.
        let (received, rest) = ReceivedLinkFrame::open(local, source, sealed)
            .map_err(|error| link.err().unwrap_or(error))?;
        // The peer's hellos keep arriving, but no session comes about, as on a one-way path.
        // Without this event, the history could not tell such a peer from one that is off.
        // A peer that is up works over another link, and a refused one is reported for its version.
        if let Some(cause) = link
            .ok()
            .and_then(|link| peer.links[link].diagnose_unconnected(local))
            && !peer.is_up()
            && peer.session.refused.is_none()
        {
            local.events.push_back(LinkEvent::Unanswered {
                node: peer.node,
                cause,
            });
        }
        let was_up = peer.is_up();
        let result = peer.on_link_frame(local, received, rest);
        if !was_up && peer.is_up() {
            self.hurry_hellos();
        }
        // The frame may have shown that the peer already uses a proposed cluster key.
        self.adopt_key();
        self.schedule_peer(index);
        result.map(|()| None)
    }

    /// Opens a datagram of peer `index` that each member of the ring forwards to the next one, and
    /// forwards it unchanged, with the sender's seal.
    ///
    /// Only a datagram that has been opened is forwarded, and each node opens it once. So a
    /// datagram cannot loop, and a sender without the key causes no traffic.
    fn open_relayed<'d>(
        &mut self,
        source: LinkAddress,
        index: usize,
        sealed: Sealed<'d>,
    ) -> Result<Opened<'d>, DatagramError> {
        let from = sealed.header.member();
        let node = from.node;
        let bytes = sealed.datagram_bytes();
        // The header does not name the forwarding peer. If several share the address and NAT has
        // changed the port, the first one counts, which only affects statistics.
        let by = self.find_connected(|link| link.is_at(source));
        let Some(by) = by.or_else(|| self.find_connected(|link| link.is_from(source))) else {
            return Err(DatagramError::UnlistedSource {
                node,
                source_address: source.address,
            });
        };
        // No node relays link frames: they test one direct path. They are also sealed with the
        // cluster key, and the code below opens only with sender keys.
        if sealed.header.class != Class::Frame {
            return Err(DatagramError::Unproven { node });
        }
        // The relay ends before the original sender. Copy first, because opening decrypts in place.
        let next = self.next_member().filter(|next| *next != index);
        let copy = next.map(|next| (next, self.local.batch.buffer().copy(&sealed)));
        let frame = self.peers[index].session.open(&self.local, sealed);
        match copy {
            Some((next, range)) if frame.is_ok() => {
                self.peers[next].queue(&mut self.local, &range, Routing::Relayed);
            }
            Some((_, range)) => self.local.batch.buffer().take_back(&range),
            None => {}
        }
        let opened = Opened {
            from,
            frame: frame?,
        };
        self.peers[by.peer].links[by.link]
            .traffic
            .received_frames
            .count(1, bytes);
        Ok(opened)
    }

    /// Adds `frame` to the batch, in which it is sealed once.
    ///
    /// The frame is dropped and counted if no recipient has a proven session, or if it is larger
    /// than [`frame_bytes_max`](Self::frame_bytes_max).
    pub fn send(&mut self, now: Instant, to: Destination, routing: Routing, frame: &[u8]) {
        if frame.len() > self.frame_bytes_max {
            return self.local.stats.too_large += 1;
        }
        // With `link_mode = "rr"`, each batch takes the next link. All datagrams of a batch share
        // one list of recipients, so it can change only between batches.
        if self.local.batch.is_empty() && self.local.policy.take_turn() {
            self.local.are_recipients_stale = true;
            self.refresh_recipients();
        }
        let index = match to {
            Destination::All => None,
            Destination::Node(node) => match self.index(node) {
                Some(index) if self.peers[index].is_up() => Some(index),
                _ => return self.local.stats.unreachable += 1,
            },
        };
        if self.local.is_stopped || self.local.batch.peers().is_empty() {
            return self.local.stats.unreachable += 1;
        }
        let first = self.local.batch.transmits().len();
        if let Some(index) = index {
            let peer = &mut self.peers[index];
            let range = self
                .local
                .batch
                .buffer()
                .lay_out(Class::Frame, Some(peer.node), frame);
            peer.queue(&mut self.local, &range, routing);
            if routing == Routing::Retransmitted {
                self.compare(now, self.peers[index].node);
            }
        } else if routing == Routing::Relayed
            && let Some(next) = self.next_member()
        {
            let range = self.local.batch.buffer().lay_out_relayed(frame);
            self.peers[next].queue(&mut self.local, &range, Routing::Relayed);
        } else {
            self.send_to_all(frame, routing);
        }
        if routing.uses_all_links() || routing == Routing::Alone {
            self.local.batch.mark_alone(first);
        }
    }

    fn send_to_all(&mut self, frame: &[u8], routing: Routing) {
        let range = self.local.batch.buffer().lay_out(Class::Frame, None, frame);
        self.local.queue(Recipients::All, &range);
        if routing.uses_all_links() && self.has_spares() {
            self.local.queue(Recipients::Spares, &range);
        }
        for peer in &mut self.peers {
            for link in &mut peer.links {
                if link.is_connected() && (routing.uses_all_links() || peer.selection.uses(link)) {
                    link.traffic.sent_frames.count(1, range.len());
                }
            }
        }
    }

    /// Compares the links to a peer, because a frame from it was lost.
    pub fn compare(&mut self, now: Instant, node: NodeId) {
        self.local.now = now;
        if let Some(index) = self.index(node) {
            self.peers[index].compare_links(&self.local);
            self.schedule_peer(index);
        }
    }

    /// Runs everything that is due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.local.now = now;
        if self.local.is_stopped {
            return;
        }
        self.local
            .keyring
            .expire(now, |node| has_session(&self.peers, node));
        self.adopt_key();
        if self.poll_timeout().is_none_or(|due| due > now) {
            // Most calls are for a timer of the ring. With hundreds of links, checking each one
            // would cost more than the rest of such a call.
            return;
        }
        // A late timer means that this node is overloaded. In a large cluster, its peers then get
        // more time, so that it does not take its own delay for their failure.
        let delay = now.since(self.wakes_at());
        self.local.timeouts.lag.on_delay(now, delay);
        self.local.rotation.handle_timeout(now);
        // The rotating token proves that the members are alive. Only other peers need frequent
        // pings.
        let is_vouched = |peer: &Peer| peer.in_ring() && self.local.rotation.is_suppressed();
        let unvouched = self
            .peers
            .iter()
            .filter(|peer| peer.is_up() && !is_vouched(peer))
            .count();
        let links = self.peers.iter().flat_map(Peer::connected).count();
        let pace = Pace::new(&self.local.timeouts, links, unvouched);
        let mut hellos = Hellos::new();
        self.peers
            .iter_mut()
            .for_each(|peer| peer.handle_timeout(&mut self.local, pace, &mut hellos));
        self.schedule();
    }

    /// The latest time at which to call [`handle_timeout`](Self::handle_timeout).
    pub fn poll_timeout(&self) -> Option<Instant> {
        // Each visit of the token moves the time at which it is overdue.
        (!self.local.is_stopped && !self.peers.is_empty())
            .then(|| self.wakes_at().min(self.local.rotation.overdue()))
    }

    /// With many links, one wake-up serves all probes that are due at about the same time.
    fn wakes_at(&self) -> Instant {
        self.local.due + self.local.timeouts.pacing.slack() / 2
    }

    /// This node was paused, for example by its hypervisor. Datagrams missed during the pause do
    /// not count against any peer.
    ///
    /// The caller first passes in the datagrams that wait in the socket. After that, all peers have
    /// a few heartbeat intervals to show that they are alive.
    pub fn handle_pause(&mut self, now: Instant) {
        self.local.now = now;
        self.local.timeouts.resumed = now;
        self.local.rotation.end_suppression();
        for link in self.peers.iter_mut().flat_map(|peer| &mut peer.links) {
            link.prober.resume(now);
            link.estimator.resume();
        }
        self.schedule();
    }

    /// Informs the links about the token. `None`: no ring is installed, or another one is being
    /// formed. Call this after each event; it costs little if nothing has changed.
    pub fn handle_rotation(&mut self, now: Instant, visit: Option<TokenVisit<'_>>) {
        self.local.now = now;
        let local = &mut self.local;
        let visit = visit.as_ref();
        let differs = local.rotation.differs(visit);
        if differs {
            self.peers
                .iter_mut()
                .for_each(|peer| peer.on_ring(local, visit));
            local.are_recipients_stale = true;
        }
        local.rotation.busy_interval = local.timeouts.busy_rotation();
        let is_overdue = local.rotation.update(now, local.me.node, visit);
        // A frame that is retransmitted repeatedly may be too large for its path, so check the path
        // MTU. Skip that while this node is overloaded: frames are then repeated whatever their
        // size.
        let tests_sizes = !local.timeouts.is_behind()
            && visit.is_some_and(|visit| local.rotation.take_size_test(now, visit));
        if tests_sizes {
            for peer in self.peers.iter_mut().filter(|peer| peer.in_ring()) {
                for link in &mut peer.links {
                    if peer.selection.uses(link) {
                        link.path.check(now);
                    }
                }
            }
        }
        // Each of these can bring a deadline forward. An ordinary visit of the token does not.
        if differs || is_overdue || tests_sizes {
            self.schedule();
        }
    }

    /// Informs the links about [`Ring::stall`](crate::ring::Ring::stall). Call this after each
    /// event.
    pub const fn set_stall(&mut self, stall: Option<Stall>) {
        self.local.timeouts.stall = stall;
    }

    /// Handles a "port unreachable" message for `address`. `quoted` is the beginning of the
    /// datagram that caused it, as far as it was returned.
    ///
    /// The message is ignored unless it quotes a datagram that this incarnation sent recently. Both
    /// cases are counted in [`stats`](Self::stats).
    pub fn handle_unreachable(&mut self, now: Instant, address: LinkAddress, quoted: &[u8]) {
        let is_genuine = self.local.keyring.has_sealed(quoted) && !self.local.is_stopped;
        // The status shows the closed port even for a link that is not connected. Only a connected
        // one passes it to the session, as the cause of a later timeout.
        let links = self.peers.iter_mut().flat_map(|peer| &mut peer.links);
        links
            .filter(|link| is_genuine && link.is_at(address))
            .for_each(|link| link.port_closed_at = Some(now));
        let Some(found) = self.find_connected(|link| is_genuine && link.is_at(address)) else {
            return self.local.stats.hints_ignored += 1;
        };
        self.local.stats.hints += 1;
        self.peers[found.peer].session.on_port_closed(now);
    }

    /// Handles an MTU report from the local interface: it sends no packet above `mtu` bytes to this
    /// address.
    pub fn handle_interface_mtu(&mut self, now: Instant, address: LinkAddress, mtu: usize) {
        let Some(found) = self.find_connected(|link| link.is_at(address)) else {
            return;
        };
        let peer = &mut self.peers[found.peer];
        peer.links[found.link].path.on_report(now, mtu);
        peer.links[found.link].report_path(&mut self.local);
        peer.report_frame_bytes(&mut self.local);
        self.schedule_peer(found.peer);
    }

    /// Handles a report of a router: it drops packets above `mtu` bytes to this address. `quoted`
    /// is the beginning of the datagram that caused the report, as far as it was returned.
    ///
    /// The report is ignored unless it quotes a datagram that this incarnation sent recently.
    pub fn handle_packet_too_big(
        &mut self,
        now: Instant,
        address: LinkAddress,
        mtu: usize,
        quoted: &[u8],
    ) {
        if self.local.keyring.has_sealed(quoted) {
            self.handle_interface_mtu(now, address, mtu);
        } else {
            self.local.stats.hints_ignored += 1;
        }
    }

    /// Applies the peers with their links, the mode, the priorities, the heartbeat interval, the
    /// peer timeout and the cluster key of `settings`. All other settings must be unchanged. All
    /// peers must accept a new cluster key first; see [`accept_key`](Self::accept_key).
    ///
    /// The session of a peer ends here if the peer was removed, or all its connected links. A link
    /// that gets another address counts as a new one, because nothing has passed there yet.
    /// New peers and links get a hello at once. Challenges that were issued before this call do not
    /// prove the sessions of new peers.
    ///
    /// The sender keys are replaced if the cluster key changes or a peer is removed.
    pub fn reconfigure(&mut self, now: Instant, settings: &LinkSettings) {
        debug_assert_eq!(
            self.frame_bytes_max,
            settings.frame_bytes_max(),
            "frames have the size that they had"
        );
        self.local.now = now;
        if self.local.keyring.change(now, settings.cluster_secret()) {
            self.on_cluster_key();
            self.replace_sender_keys(now);
        }
        self.local.policy = Policy::new(settings);
        // The last pause and the lag are measurements, so they outlive the settings.
        let Timeouts { resumed, lag, .. } = self.local.timeouts;
        self.local.timeouts = Timeouts::new(settings, resumed);
        self.local.timeouts.lag.on_delay(now, lag.delay());
        let known: Vec<_> = self.peers.iter().map(|peer| peer.node).collect();
        for node in known
            .into_iter()
            .filter(|node| settings.peers.iter().all(|peer| peer.node != *node))
        {
            self.remove_peer(now, node);
        }
        for peer in &settings.peers {
            if let Some(index) = self.index(peer.node) {
                self.peers[index].change_links(&mut self.local, &peer.addresses);
            }
        }
        self.on_peers_changed();
        settings
            .peers
            .iter()
            .for_each(|peer| self.add_peer(now, peer));
    }

    /// Adds a peer, as [`reconfigure`](Self::reconfigure) does. A known one stays as it is.
    pub fn add_peer(&mut self, now: Instant, peer: &PeerSettings) {
        self.local.now = now;
        if peer.node != self.local.me.node
            && let Err(position) = self
                .peers
                .binary_search_by_key(&peer.node, |known| known.node)
        {
            self.peers.insert(position, Peer::new(&self.local, peer));
            self.on_peers_changed();
        }
    }

    /// Removes a peer, as [`reconfigure`](Self::reconfigure) does. It cannot open any frame that is
    /// sent from now on.
    pub fn remove_peer(&mut self, now: Instant, node: NodeId) {
        self.local.now = now;
        let Some(index) = self.index(node) else {
            return;
        };
        let mut peer = self.peers.remove(index);
        peer.end_session(&mut self.local, DownCause::Reconfigured);
        self.replace_sender_keys(now);
        // If the node is added again, its links begin as good ones.
        if peer.selection.quality != Quality::Good {
            self.local.events.push_back(LinkEvent::QualityChanged {
                node,
                quality: Quality::Good,
            });
        }
        self.on_peers_changed();
    }

    /// Seals with keys that no peer has yet. Each one that is up fetches them, which costs a
    /// handshake for each peer.
    ///
    /// Datagrams that are already in the batch keep the former keys. They include the token of the
    /// visit that has delivered the reload. With the new keys, the next member could not decrypt
    /// it, and each hop would cost a handshake and a retransmission.
    pub fn replace_sender_keys(&mut self, now: Instant) {
        self.local.now = now;
        let Some(former) = self.local.keyring.replace_sender_keys(now) else {
            return;
        };
        self.local.batch.buffer().retire(former);
        self.peers
            .iter_mut()
            .for_each(|peer| peer.announce_keys(&self.local));
        self.schedule();
    }

    /// Accepts the cluster key of `settings` in addition to the current one.
    ///
    /// Call this when a reload has validated the settings, and before the other nodes learn of
    /// that. After all nodes have done so, [`reconfigure`](Self::reconfigure) changes the key
    /// without a lost session.
    pub fn accept_key(&mut self, now: Instant, settings: &LinkSettings) {
        self.local
            .keyring
            .expect(now, settings.cluster_secret(), Origin::File);
    }

    /// The same for a key that another node has distributed, and that this node has stored. This
    /// node also changes to it if a peer uses it, and then reports [`LinkEvent::KeyAdopted`].
    pub fn propose_key(&mut self, now: Instant, settings: &LinkSettings) {
        self.local
            .keyring
            .expect(now, settings.cluster_secret(), Origin::Proposed);
    }

    /// Whether the last [crash notice](Self::crash_notice) must be replaced, because peers,
    /// addresses or the cluster key have changed. At first there is none.
    /// A clone or a refused duplicate needs none, because its links are dead.
    pub fn wants_crash_notice(&self) -> bool {
        self.notice_key != Some(self.cluster_key()) && !self.local.is_stopped
    }

    /// Seals a crash notice. Nothing may send it while this node is running. `salt`: as for
    /// [`seal`](Self::seal).
    pub fn crash_notice(&mut self, salt: Salt) -> CrashNotice {
        self.notice_key = Some(self.cluster_key());
        let to = self
            .peers
            .iter()
            .flat_map(|peer| &peer.links)
            .map(|link| link.to)
            .collect();
        CrashNotice::seal(&mut self.local, salt, to)
    }

    /// Seals all datagrams that wait. `salt` must be random, and drawn from the kernel after the
    /// last call that may have added a datagram: see [`Sealer::seal`](crate::crypto::Sealer::seal).
    pub fn seal(&mut self, salt: Salt) {
        self.local.keyring.seal(salt, self.local.batch.buffer());
    }

    /// Datagrams waiting to be sent. The caller [seals](Self::seal) them first, and clears the
    /// batch after sending it.
    pub const fn transmits(&mut self) -> &mut TransmitBatch {
        &mut self.local.batch
    }

    /// The next event, in the order in which they occurred.
    pub fn poll_event(&mut self) -> Option<LinkEvent> {
        self.local.events.pop_front()
    }

    /// The largest frame that [`send`](Self::send) accepts, in bytes.
    pub const fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    /// The cluster key with which this node seals.
    pub const fn cluster_key(&self) -> Fingerprint {
        self.local.keyring.present().fingerprint()
    }

    /// The number of the sender key with which this node seals.
    pub const fn sender_key(&self) -> u32 {
        self.local.keyring.sender_keys().number()
    }

    /// Counters since the node started.
    pub const fn stats(&self) -> &LinkStats {
        &self.local.stats
    }

    /// The versions of the protocol that this node speaks.
    pub const fn versions(&self) -> Versions {
        self.local.versions
    }

    /// The current status of all configured peers, ascending by node.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> {
        self.peers.iter().map(Peer::status)
    }

    /// The current status of all configured links, ascending by node and link.
    pub fn links(&self) -> impl Iterator<Item = LinkStatus> {
        self.peers.iter().flat_map(|peer| {
            peer.links
                .iter()
                .map(|link| link.status(peer.selection.uses(link)))
        })
    }

    /// The silence after which a peer is down.
    pub const fn peer_timeout(&self) -> std::time::Duration {
        self.local.timeouts.silence
    }

    /// Whether a peer with a proven session has a connected link that is not in use.
    pub fn has_spares(&self) -> bool {
        !self.local.batch.spares().is_empty()
    }

    /// Whether datagrams are encrypted or at least authenticated.
    pub const fn is_protected(&self) -> bool {
        self.local.is_protected()
    }

    /// Checks what must hold between two inputs.
    fn check_invariants(&self) {
        assert!(
            self.peers.is_sorted_by(|one, next| one.node < next.node),
            "peers are found by binary search"
        );
        assert!(
            self.index(self.local.me.node).is_none(),
            "a node is not its own peer"
        );
        self.peers.iter().for_each(Peer::check_invariants);
        let batch = &self.local.batch;
        assert_eq!(
            batch.peers().len() + batch.spares().len(),
            self.peers.iter().flat_map(Peer::connected).count(),
            "a redundant frame goes over each connected link"
        );
        self.local.keyring.check_invariants();
    }

    fn index(&self, node: NodeId) -> Option<usize> {
        self.peers
            .binary_search_by_key(&node, |peer| peer.node)
            .ok()
    }

    fn session_of(&self, node: NodeId) -> Option<BootId> {
        self.peers[self.index(node)?].session.boot()
    }

    /// Changes to a proposed cluster key that a peer uses.
    fn adopt_key(&mut self) {
        if self
            .local
            .keyring
            .adopt(self.local.now, |node| has_session(&self.peers, node))
        {
            self.local.events.push_back(LinkEvent::KeyAdopted);
            self.on_cluster_key();
            self.replace_sender_keys(self.local.now);
        }
    }

    fn on_cluster_key(&mut self) {
        self.peers
            .iter_mut()
            .for_each(|peer| peer.on_cluster_key(&self.local));
    }

    /// The index of the next member of the ring, if it is up.
    fn next_member(&self) -> Option<usize> {
        self.index(self.local.rotation.successor()?)
            .filter(|index| self.peers[*index].is_up())
    }

    /// The first connected link that matches.
    fn find_connected(&self, matches: impl Fn(&Link) -> bool) -> Option<LinkIndex> {
        let is_wanted = |link: &Link| link.is_connected() && matches(link);
        self.peers.iter().enumerate().find_map(|(index, peer)| {
            let link = peer.links.iter().position(is_wanted)?;
            Some(LinkIndex { peer: index, link })
        })
    }

    /// A peer has come up, so the others may be reachable, too.
    fn hurry_hellos(&mut self) {
        let down = self.peers.iter_mut().filter(|peer| !peer.is_up());
        down.flat_map(|peer| &mut peer.links)
            .for_each(|link| link.hurry(&self.local));
        self.schedule();
    }

    fn on_peers_changed(&mut self) {
        self.notice_key = None;
        self.local.are_recipients_stale = true;
        self.schedule();
    }

    /// Brings the next deadline and the recipients up to date, after any peer may have changed.
    fn schedule(&mut self) {
        self.local.due = Instant::NEVER;
        (0..self.peers.len()).for_each(|index| self.schedule_peer(index));
        self.refresh_recipients();
        // Here, and not for each datagram, because it visits all peers.
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Like `schedule`, when only this peer has changed. The deadline can only become earlier.
    fn schedule_peer(&mut self, index: usize) {
        // A deadline in the past would make `handle_timeout` conclude that this node is lagging.
        let due = self.peers[index].deadline(&self.local).max(self.local.now);
        self.local.due = self.local.due.min(due);
        self.refresh_recipients();
    }

    /// Rebuilds the batch's lists of recipients if they are stale. The next member of the ring
    /// comes last: the token follows at once, so both can go out in one send.
    fn refresh_recipients(&mut self) {
        if !std::mem::take(&mut self.local.are_recipients_stale) {
            return;
        }
        let successor = self.local.rotation.successor();
        let policy = &self.local.policy;
        let (to_successor, others) = self.peers.split_at(
            self.peers
                .partition_point(|peer| Some(peer.node) <= successor),
        );
        let batch = &mut self.local.batch;
        batch.peers.clear();
        batch.spares.clear();
        for peer in others.iter().chain(to_successor) {
            let carriers = peer.selection.carriers(policy);
            for link in peer.connected() {
                let recipient = Recipient {
                    to: link.to,
                    datagram_bytes: path::datagram_bytes(link.path.mtu(), link.to.address),
                };
                if carriers & link.id().bit() != 0 {
                    batch.peers.push(recipient);
                } else {
                    batch.spares.push(recipient);
                }
            }
        }
    }
}

fn has_session(peers: &[Peer], node: NodeId) -> bool {
    peers.iter().any(|peer| peer.node == node && peer.is_up())
}
