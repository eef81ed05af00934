//! This node's end of all links: what they share, and where their datagrams and events go.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    ops::Range,
};

use throttle::Throttle;

use super::{
    LinkAddress, LinkEvent, LinkId, LinkSettings, LinkStats, Recipients, Tally, TransmitBatch,
    bucket::Bucket,
    challenges::Challenges,
    frame::{Challenge, Echo, Kind, LinkFrame},
    health::Timeouts,
    keyring::Keyring,
    path,
    policy::Policy,
    prober::Jitter,
    rotation::Rotation,
};
use crate::{
    crypto::{Class, Entropy, Suite},
    identity::{Member, NodeId},
    time::Instant,
    version::Versions,
};

/// Shared by all peers and links.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) me: Member,
    /// The time of the input that is being handled.
    pub(super) now: Instant,
    pub(super) versions: Versions,
    /// The largest IP packet that this node sends, in bytes.
    pub(super) netmtu: usize,
    pub(super) timeouts: Timeouts,
    pub(super) policy: Policy,
    pub(super) keyring: Keyring,
    pub(super) challenges: Challenges,
    pub(super) rotation: Rotation,
    pub(super) jitter: Jitter,
    /// Rate limit for datagrams from unconfigured addresses and for datagrams with this node's own
    /// id.
    pub(super) unknown_senders: Bucket,
    pub(super) batch: TransmitBatch,
    pub(super) events: VecDeque<LinkEvent>,
    pub(super) stats: LinkStats,
    /// This node is a duplicate or a clone, and sends nothing.
    pub(super) is_stopped: bool,
    /// The batch's lists of recipients must be rebuilt.
    pub(super) are_recipients_stale: bool,
    /// Not later than the earliest deadline of any peer. A received frame moves its peer's deadline
    /// away; recomputing the minimum over all peers for each frame would cost too much.
    pub(super) due: Instant,
    log: Throttle<Instant, (NodeId, Fault)>,
}

/// What another node can cause again and again, so that its reports are throttled.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    Duplicate,
    Cloned,
    UnrequestedKeys,
    SmallMtu(LinkId),
}

/// The hellos in the batch, by their lengths as frames. Hellos of one size are sealed once for all
/// peers.
pub(super) type Hellos = BTreeMap<usize, Range<usize>>;

impl Endpoint {
    pub(super) fn new(
        settings: &LinkSettings,
        me: Member,
        seed: u64,
        entropy: Entropy,
        now: Instant,
    ) -> Self {
        Self {
            me,
            now,
            versions: settings.versions,
            netmtu: usize::from(settings.netmtu),
            timeouts: Timeouts::new(settings, Instant::ZERO),
            policy: Policy::new(settings),
            keyring: Keyring::new(now, settings.cluster_secret(), me, entropy),
            challenges: Challenges::default(),
            rotation: Rotation::default(),
            jitter: Jitter::new(seed),
            unknown_senders: Bucket::for_unknown_senders(now),
            batch: TransmitBatch::default(),
            events: VecDeque::new(),
            stats: LinkStats::default(),
            is_stopped: false,
            are_recipients_stale: false,
            due: now,
            log: Throttle::default(),
        }
    }

    /// The length of a frame that fills a packet of the base size to this address, in bytes.
    pub(super) fn base_bytes(&self, address: SocketAddr) -> usize {
        path::frame_bytes(path::base(address, self.netmtu), address)
    }

    /// Whether to report this fault of a node now.
    pub(super) fn may_report(&mut self, node: NodeId, fault: Fault) -> bool {
        self.log.admit(self.now, (node, fault)).is_some()
    }

    /// Whether datagrams are encrypted or at least authenticated.
    pub(super) const fn is_protected(&self) -> bool {
        !matches!(self.keyring.present().suite(), Suite::Cleartext)
    }

    /// The challenge that a frame echoes, if that proves that its sender is alive. Challenges below
    /// `floor` do not.
    pub(super) fn fresh_echo(&self, frame: &LinkFrame, floor: Challenge) -> Option<Challenge> {
        let echo = frame.echo().filter(|echo| echo.session == self.me.boot)?;
        self.challenges
            .is_fresh(echo.challenge, floor, self.now - self.timeouts.base)
            .then_some(echo.challenge)
    }

    /// Stops this node if an authentic frame echoes a challenge that a clone of this incarnation
    /// has issued. Without a key it never does, because any machine could forge the echo.
    pub(super) fn detect_clone(&mut self, frame: &LinkFrame) {
        let is_foreign =
            |echo: Echo| echo.session == self.me.boot && self.challenges.is_foreign(echo.challenge);
        if self.is_protected() && frame.echo().is_some_and(is_foreign) {
            self.stop(LinkEvent::Cloned);
        }
    }

    /// This node must not run any longer, for the reason in `event`.
    pub(super) fn stop(&mut self, event: LinkEvent) {
        if !std::mem::replace(&mut self.is_stopped, true) {
            self.events.push_back(event);
        }
    }

    /// A link frame without counters.
    pub(super) fn frame(&self, kind: Kind, challenge: Challenge) -> LinkFrame {
        let sender_key = self.keyring.sender_keys().number();
        LinkFrame {
            kind,
            avoided: 0,
            versions: self.versions,
            challenge,
            tally: Tally::default(),
            sender_key,
        }
    }

    /// Queues a link frame for one node, padded to `bytes` bytes. Returns its length when sealed.
    pub(super) fn post(
        &mut self,
        node: NodeId,
        to: LinkAddress,
        frame: &LinkFrame,
        bytes: usize,
    ) -> usize {
        self.post_encoded(node, to, &frame.encode_padded(bytes))
    }

    /// Queues a message of a handshake for one node.
    pub(super) fn post_handshake(
        &mut self,
        node: NodeId,
        to: LinkAddress,
        kind: Kind,
        message: &[u8],
    ) {
        if !self.is_stopped {
            self.post_encoded(
                node,
                to,
                &[&self.frame(kind, Challenge::default()).encode(), message].concat(),
            );
        }
    }

    fn post_encoded(&mut self, node: NodeId, to: LinkAddress, frame: &[u8]) -> usize {
        let range = self.batch.buffer().lay_out(Class::Link, Some(node), frame);
        self.queue(Recipients::One(to), &range);
        self.batch.mark_alone(self.batch.transmits().len() - 1);
        range.len()
    }

    /// Queues a hello of `bytes` bytes. Returns its length when sealed.
    pub(super) fn send_hello(
        &mut self,
        to: LinkAddress,
        bytes: usize,
        hellos: &mut Hellos,
    ) -> usize {
        let range = hellos.entry(bytes).or_insert_with(|| {
            // A hello is either not padded, or padded to the base size.
            let challenge = self.challenges.issue(self.now, bytes > LinkFrame::BYTES);
            let hello = self.frame(Kind::Hello, challenge).encode_padded(bytes);
            self.batch.buffer().lay_out(Class::Link, None, &hello)
        });
        self.queue(Recipients::One(to), range);
        range.len()
    }

    /// Queues the datagram at `range` of the batch, and counts its copies.
    pub(super) fn queue(&mut self, to: Recipients, range: &Range<usize>) {
        let copies = match to {
            Recipients::All => self.batch.peers().len(),
            Recipients::Spares => self.batch.spares().len(),
            Recipients::One(_) => 1,
        };
        self.stats.sent.count(copies, range.len());
        self.batch.push(to, range.clone());
    }
}
