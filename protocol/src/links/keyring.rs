//! The keys of a node: the cluster key, the next one while it changes, and the node's sender keys.
//!
//! ```text
//!   this node has found a good file        all nodes have checked their files:
//!   with another key                       the reload is applied
//!     |                                      |
//!     | accepts the present and the next     | accepts only the new key, and
//!     | key; answers each peer with its key  | seals with new sender keys
//! ```
//!
//! **Invariant.** A replaced cluster key has no grace period: it is wiped, together with all sender
//! keys that were exchanged under it. No frame that is sent after the change has a sender key from
//! before it.
//!
//! All nodes apply a reload at the same position in the total order, but each one at its own time.
//! A node reports that its file is valid only after it accepts the file's key. So a member that has
//! not changed yet can talk to one that has, and sessions stay up. Frames that arrive before the
//! new sender keys are retransmitted by the ring.
//!
//! If a reload is refused, the next key is dropped after a minute. If it is interrupted, a peer may
//! have applied it. Then both keys stay for as long as that peer has a session.
//!
//! The next key comes from the key files, or a node has distributed it (*proposed*). A proposed key
//! is stored on each node before the reload is applied. So a node that missed the decision, because
//! it was restarted or cut off at that moment, still has the key. It changes to it when a peer uses
//! it, because that peer knows that the reload was applied. A key from the key file displaces a
//! proposed one only until its reload is applied or it is dropped.

use std::{collections::BTreeMap, time::Duration};

use super::{DatagramError, prober::RECHECK};
use crate::{
    crypto::{
        Class, ClusterSecret, Entropy, Header, KeyId, Salt, SealBuffer, Sealed, Sealer, SenderKeys,
        Suite, noise::Key, secret,
    },
    identity::{Member, NodeId},
    mutant,
    time::Instant,
};

/// The keys of this node.
#[derive(Debug)]
pub(super) struct Keyring {
    me: Member,
    present: ClusterSecret,
    next: Option<NextKey>,
    /// The proposed key, while the next key is one from the key file. An absent node may use it.
    displaced: Option<ClusterSecret>,
    /// The names of the most recently replaced keys, at most [`FORMER_MAX`].
    former: Vec<KeyId>,
    sealer: Sealer,
    /// When the sealer switches to its next sender key.
    advances_at: Instant,
    entropy: Entropy,
    /// Goes into each drawn key, so that keys differ even with a simulation's constant entropy.
    draws: u64,
}

/// The cluster key that a node accepts besides its current one.
#[derive(Debug)]
struct NextKey {
    secret: ClusterSecret,
    origin: Origin,
    since: Instant,
    /// The peers whose last link frame used it, and since when.
    users: BTreeMap<NodeId, Instant>,
}

/// Where the next key comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Origin {
    /// The key file has it, but the reload is not applied yet.
    File,
    /// Another node has distributed it, and the reload is not applied yet, as far as this node
    /// knows.
    Proposed,
}

/// A key from the key file is accepted for this long without a reload. A reload takes ten seconds
/// at most.
const NEXT_KEY_TIME: Duration = Duration::from_secs(60);

/// A node seals with one sender key for this long. It limits how much recorded traffic a stolen
/// sender key reveals.
pub(super) const SENDER_KEY_TIME: Duration = Duration::from_secs(600);

/// Number of replaced keys that are recognised.
const FORMER_MAX: usize = 4;

/// An ICMP message must quote one of the last 65,536 datagrams sent.
const QUOTED_MAX: u64 = 1 << 16;

impl Keyring {
    /// Accepts one key.
    pub(super) fn new(now: Instant, present: ClusterSecret, me: Member, entropy: Entropy) -> Self {
        let sealer = Sealer::new(&present, me, SenderKeys::cleartext());
        let mut keyring = Self {
            me,
            present,
            next: None,
            displaced: None,
            former: Vec::new(),
            sealer,
            advances_at: Instant::NEVER,
            entropy,
            draws: 0,
        };
        keyring.replace_sender_keys(now);
        keyring
    }

    /// Checks that a header belongs to this cluster, and uses its protection and an accepted
    /// cluster key.
    pub(super) fn filter(&self, header: &Header) -> Result<(), DatagramError> {
        let ours = self.present.tag();
        let theirs = header.cluster_tag;
        if ours != theirs {
            return Err(DatagramError::OtherCluster { ours, theirs });
        }
        let node = header.sender;
        let ours = self.present.suite();
        let theirs = header.suite;
        if ours != theirs {
            return Err(DatagramError::OtherSuite { node, ours, theirs });
        }
        // A frame of the ring names a sender key, which only its session can check.
        if header.class == Class::Frame || self.named(header.key).is_some() {
            Ok(())
        } else if self.former.contains(&header.key) {
            Err(DatagramError::FormerKey { node })
        } else {
            Err(DatagramError::OtherKey { node })
        }
    }

    /// Opens a link frame.
    pub(super) fn open<'d>(&self, sealed: Sealed<'d>) -> Result<&'d [u8], DatagramError> {
        let node = sealed.header.sender;
        let secret = self
            .named(sealed.header.key)
            .ok_or(DatagramError::OtherKey { node })?;
        Ok(sealed
            .open_link(secret, self.me.node)
            .map_err(|cause| DatagramError::Open { node, cause })?)
    }

    /// Seals the datagrams of a batch.
    pub(super) fn seal(&mut self, salt: Salt, batch: &mut SealBuffer) {
        let present = &self.present;
        let next = self.next.as_ref();
        self.sealer.seal(salt, batch, |to| {
            to.map_or(present, |node| key_for(node, present, next))
        });
    }

    /// Whether `quoted` is the beginning of a datagram that this incarnation sent recently.
    pub(super) fn has_sealed(&self, quoted: &[u8]) -> bool {
        let header = quoted
            .first_chunk::<{ Header::BYTES }>()
            .and_then(|head| Header::decode(head).ok());
        header.is_some_and(|header| self.sealer.has_sealed(&header, QUOTED_MAX))
    }

    /// The cluster key of this node.
    pub(super) const fn present(&self) -> &ClusterSecret {
        &self.present
    }

    /// The cluster key for link frames and handshakes with this peer: the next one if the peer uses
    /// it.
    pub(super) fn for_peer(&self, node: NodeId) -> &ClusterSecret {
        key_for(node, &self.present, self.next.as_ref())
    }

    pub(super) const fn sender_keys(&self) -> &SenderKeys {
        &self.sealer.keys
    }

    /// A peer has sent an authentic link frame with this key.
    pub(super) fn on_used(&mut self, now: Instant, node: NodeId, key: KeyId) {
        let Some(next) = &mut self.next else { return };
        if key == self.present.id() {
            next.users.remove(&node);
        } else {
            next.users.entry(node).or_insert(now);
        }
    }

    /// Accepts `secret` in place of any other next key.
    pub(super) fn expect(&mut self, now: Instant, secret: ClusterSecret, origin: Origin) {
        let present = &self.present;
        let key = secret.fingerprint();
        // A reload cannot change the other parameters.
        let same_cluster = present.suite() == secret.suite() && present.tag() == secret.tag();
        if present.fingerprint() == key || !same_cluster {
            return;
        }
        // A later proposal replaces an earlier one.
        if origin == Origin::Proposed {
            self.displaced = None;
        }
        if let Some(next) = &mut self.next
            && next.secret.fingerprint() == key
        {
            // The check of a reload accepts a proposed key again. It stays a proposed one.
            if origin == Origin::Proposed {
                next.origin = origin;
            }
            next.since = now;
            return;
        }
        let before = self.next.replace(NextKey {
            secret,
            origin,
            since: now,
            users: BTreeMap::new(),
        });
        // The proposal may have been applied elsewhere. It comes back if the key file is not.
        if let Some(before) =
            before.filter(|before| before.origin == Origin::Proposed && origin == Origin::File)
        {
            self.displaced = Some(before.secret);
        }
    }

    /// Makes this key the current one. Returns whether that is a change.
    pub(super) fn change(&mut self, now: Instant, secret: ClusterSecret) -> bool {
        let key = secret.fingerprint();
        self.expect(now, secret, Origin::File);
        self.change_if(|next| next.secret.fingerprint() == key)
    }

    /// Changes to the proposed key if this node has missed the decision, and returns whether it
    /// did. A peer with a session has probably only been faster, so the decision gets some time to
    /// arrive.
    pub(super) fn adopt(&mut self, now: Instant, has_session: impl Fn(NodeId) -> bool) -> bool {
        if mutant!(StoredKeyNotAdopted) {
            return false;
        }
        let shows = |(node, since): (&NodeId, &Instant)| {
            !has_session(*node) || now.since(*since) >= RECHECK
        };
        self.change_if(|next| next.origin == Origin::Proposed && next.users.iter().any(shows))
    }

    /// Drops a next key that was never applied, and switches to the next sender key when it is
    /// time.
    pub(super) fn expire(&mut self, now: Instant, has_session: impl Fn(NodeId) -> bool) {
        // A proposed key never expires, because an absent node may have applied it. A key from the
        // file stays while its reload may be running, or a peer's session depends on it.
        let is_over = |next: &mut NextKey| {
            next.origin == Origin::File
                && now.since(next.since) >= NEXT_KEY_TIME
                && !next.users.keys().any(|node| has_session(*node))
        };
        if self.next.take_if(is_over).is_some()
            && let Some(proposed) = self.displaced.take()
        {
            self.expect(now, proposed, Origin::Proposed);
        }
        if self.advances_at <= now {
            let next = self.draw(&[]);
            self.sealer.keys.advance(next);
            self.advances_at = now + SENDER_KEY_TIME;
            secret::wipe_stack();
        }
    }

    /// Seals with a sender key that no other node has yet. Returns the former ones, unless the
    /// cluster has no key.
    pub(super) fn replace_sender_keys(&mut self, now: Instant) -> Option<SenderKeys> {
        let suite = self.present.suite();
        if suite == Suite::Cleartext {
            return None;
        }
        // Peers hold the present key and the next one, so both numbers are skipped.
        let keys = SenderKeys::new(
            suite,
            self.sealer.keys.number() + 2,
            [self.draw(&[]), self.draw(&[])],
        );
        self.advances_at = now + SENDER_KEY_TIME;
        secret::wipe_stack();
        Some(std::mem::replace(&mut self.sealer.keys, keys))
    }

    /// A random key. It also depends on `context`.
    pub(super) fn draw(&mut self, context: &[&[u8]]) -> Key {
        self.draws += 1;
        let own = [u64::from(self.me.node.get()), self.me.boot.0, self.draws].map(u64::to_be_bytes);
        secret::draw(self.entropy, &[&[own.as_flattened()], context].concat())
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self) {
        if let Some(next) = &self.next {
            assert!(
                next.secret.fingerprint() != self.present.fingerprint(),
                "a change to the next key retires the present one"
            );
            assert!(
                next.secret.suite() == self.present.suite()
                    && next.secret.tag() == self.present.tag(),
                "a new key changes neither the protection nor the cluster"
            );
        }
        assert!(
            self.displaced.is_none()
                || self
                    .next
                    .as_ref()
                    .is_some_and(|next| next.origin == Origin::File),
            "a proposed key is accepted again when the key file's one is dropped"
        );
        assert_eq!(
            self.advances_at == Instant::NEVER,
            self.present.suite() == Suite::Cleartext,
            "each sender key is used for a limited time"
        );
        assert!(
            self.former.len() <= FORMER_MAX,
            "rotations take bounded memory"
        );
    }

    /// The accepted key with this name.
    fn named(&self, key: KeyId) -> Option<&ClusterSecret> {
        let next = self.next.as_ref().map(|next| &next.secret);
        [Some(&self.present), next]
            .into_iter()
            .flatten()
            .find(|secret| secret.id() == key)
    }

    /// Makes the next key the present one. Of the old key only the name stays, so that the log can
    /// tell a node that has missed a rotation from one with a foreign key.
    fn change_if(&mut self, applies: impl FnOnce(&mut NextKey) -> bool) -> bool {
        let Some(next) = self.next.take_if(applies) else {
            return false;
        };
        if self.former.len() == FORMER_MAX {
            self.former.remove(0);
        }
        self.former.push(self.present.id());
        self.present = next.secret;
        self.displaced = None;
        true
    }
}

fn key_for<'k>(
    node: NodeId,
    present: &'k ClusterSecret,
    next: Option<&'k NextKey>,
) -> &'k ClusterSecret {
    next.filter(|next| next.users.contains_key(&node))
        .map_or(present, |next| &next.secret)
}
