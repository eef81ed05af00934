//! How a node gets the sender keys of a peer: it asks for them with a Noise handshake.
//!
//! ```text
//!   A lacks the keys of B                                 B
//!     | key request: psk, e ----------------------------> |
//!     | <------------- key grant: e, ee, B's sender keys  |     B stores nothing
//! ```
//!
//! Each direction has its own handshake, and each handover a new one. No transport state exists
//! that a snapshot could repeat.
//!
//! **Invariant.** A frame of the ring opens only with keys that the peer has granted under an
//! accepted cluster key, and that it has not declared retired since. Each link frame names the
//! sender's current key, so a node learns within a heartbeat that it must ask again.

use std::{collections::VecDeque, time::Duration};

use super::{endpoint::Endpoint, frame::RequestId, keyring::Keyring};
use crate::{
    crypto::{
        ClusterSecret, Fingerprint, Opener, SenderKeys,
        noise::{Handshake, Key, Role},
    },
    identity::Member,
    time::Instant,
};

/// What this node has of the sender keys of one session. The keys themselves are in its [`Opener`].
#[derive(Debug)]
pub(super) struct KeyExchange {
    /// The packet number of the peer's latest link frame, and the key that it has named.
    announced: AnnouncedKey,
    /// The cluster key under which the opener's keys were granted.
    granted_under: Option<Fingerprint>,
    request: Option<Request>,
    /// When the request is sent next. Never if nothing is lacking.
    due: Instant,
}

/// The number of a sender key, and that of the packet that has named it. The later packet counts.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct AnnouncedKey {
    pub(super) packet: u64,
    pub(super) key: u32,
}

/// A handshake that waits for its second message. The first one is repeated unchanged, so that a
/// late answer still fits.
#[derive(Debug)]
struct Request {
    handshake: Handshake,
    message: Vec<u8>,
    cluster_key: Fingerprint,
}

impl KeyExchange {
    /// Nothing is lacking, because there is no session, or the cluster has no key.
    pub(super) const IDLE: Self = Self {
        announced: AnnouncedKey { packet: 0, key: 0 },
        granted_under: None,
        request: None,
        due: Instant::NEVER,
    };

    /// For a new session whose peer has named this key in this packet.
    pub(super) fn new(now: Instant, announced: AnnouncedKey) -> Self {
        Self {
            announced,
            due: now,
            ..Self::IDLE
        }
    }

    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    /// The body of a key request, if one is due. `answer_timeout`: how long an answer may take.
    pub(super) fn poll_request(
        &mut self,
        local: &mut Endpoint,
        peer: Member,
        answer_timeout: Duration,
    ) -> Option<&[u8]> {
        if self.due > local.now {
            return None;
        }
        self.due = local.now + answer_timeout;
        // Each copy costs the peer a Diffie-Hellman operation. But the ring stops without the keys
        // of the member that passes the token to this node.
        if local.rotation.predecessor() != Some(peer.node) {
            self.due += local.timeouts.pacing.backlog() + local.timeouts.lag.extra_time();
        }
        // A pending request is repeated, unless the peer now uses another cluster key: it could not
        // read that request any more.
        let cluster_key = local.keyring.for_peer(peer.node).fingerprint();
        if self
            .request
            .as_ref()
            .is_none_or(|request| request.cluster_key != cluster_key)
        {
            let ephemeral = local.keyring.draw(&[]);
            let mut handshake = handshake(
                Role::Initiator,
                local.keyring.for_peer(peer.node),
                [local.me, peer],
                &ephemeral,
            );
            // The padding makes the request as long as its answer.
            let message = handshake.write(&[0; SenderKeys::BYTES]).ok()?;
            self.request = Some(Request {
                handshake,
                message,
                cluster_key,
            });
        }
        self.request
            .as_ref()
            .map(|request| request.message.as_slice())
    }

    /// Takes the keys from the body of a key grant. Returns whether it is the answer to the open
    /// request.
    pub(super) fn on_grant(
        &mut self,
        local: &Endpoint,
        opener: &mut Opener,
        message: &[u8],
    ) -> bool {
        let Some(request) = &mut self.request else {
            return false;
        };
        let Ok(payload) = request.handshake.read(message) else {
            return false;
        };
        self.granted_under = self.request.take().map(|request| request.cluster_key);
        let Some(keys) = SenderKeys::decode(local.keyring.present().suite(), &payload) else {
            return false;
        };
        opener.keys = Some(keys);
        self.due = Instant::NEVER;
        // The peer may have switched keys while the grant was in flight. Then ask again.
        self.on_announced(local.now, opener, self.announced);
        true
    }

    /// The peer has named its current key in the packet with this number.
    pub(super) fn on_announced(
        &mut self,
        now: Instant,
        opener: &mut Opener,
        announced: AnnouncedKey,
    ) {
        self.announced = self.announced.max(announced);
        let Some(held) = opener.keys.as_ref().map(SenderKeys::number) else {
            return;
        };
        // This node has the keys `held` and `held + 1`. A peer beyond them has retired both.
        if self.announced.key > held.saturating_add(1) {
            opener.keys = None;
        }
        // Ask even if the second key still works, so that the peer's next switch loses no frames. A
        // pending request keeps its retry time.
        if self.announced.key > held && self.due == Instant::NEVER {
            self.due = now;
        }
    }

    /// The cluster key has changed to `present`. What was granted or requested under another one is
    /// void.
    pub(super) fn on_cluster_key(
        &mut self,
        now: Instant,
        opener: &mut Opener,
        present: Fingerprint,
    ) {
        self.request
            .take_if(|request| request.cluster_key != present);
        if self.granted_under != Some(present) {
            opener.keys = None;
            self.due = now;
        }
    }
}

/// The latest requests of this node to one peer. Late and repeated grants for them are usual. A
/// grant for another one shows that somebody has asked in this node's name.
#[derive(Debug, Default)]
pub(super) struct OwnRequests(VecDeque<RequestId>);

impl OwnRequests {
    /// A new request needs a new session or key, so no answer is as late as this many.
    const MAX: usize = 16;

    pub(super) fn add(&mut self, request: RequestId) {
        if !self.contains(request) {
            self.0.truncate(Self::MAX - 1);
            self.0.push_front(request);
        }
    }

    pub(super) fn contains(&self, request: RequestId) -> bool {
        self.0.contains(&request)
    }
}

/// The id of a key request of this member.
pub(super) fn request_id(from: Member, request: &[u8]) -> RequestId {
    RequestId {
        session: from.boot,
        ephemeral: request.first_chunk().copied().map_or(0, u64::from_be_bytes),
    }
}

/// The body of the key grant that answers `request` of `peer`. `None` if the request is not
/// authentic.
pub(super) fn grant(
    keyring: &mut Keyring,
    [peer, me]: [Member; 2],
    request: &[u8],
) -> Option<Vec<u8>> {
    let keys = keyring.sender_keys().encode();
    // If a restored snapshot repeats its random numbers, equal ephemeral keys still mean equal
    // messages.
    let ephemeral = keyring.draw(&[request, &keys]);
    let mut handshake = handshake(
        Role::Responder,
        keyring.for_peer(peer.node),
        [peer, me],
        &ephemeral,
    );
    handshake.read(request).ok()?;
    handshake.write(&keys).ok()
}

/// `members`: the initiator and the responder.
pub(super) fn handshake(
    role: Role,
    cluster: &ClusterSecret,
    members: [Member; 2],
    ephemeral: &Key,
) -> Handshake {
    // The handshake fails unless both sides have the same prologue. So its messages cannot be
    // replayed between other nodes or incarnations.
    let mut prologue = b"totem sender keys 1".to_vec();
    prologue.push(cluster.suite().code());
    for member in members {
        prologue.extend(member.node.get().to_be_bytes());
        prologue.extend(member.boot.0.to_be_bytes());
    }
    Handshake::new(role, cluster.pre_shared_key(), &prologue, ephemeral)
}
