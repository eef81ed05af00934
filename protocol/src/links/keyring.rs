//! The cluster keys that a node accepts: one, and two while the key changes.
//!
//! ```text
//!   this node has found          all nodes have checked       a minute later
//!   a good file with             their files: the reload
//!   another key                  is applied
//!     |                            |                            |
//!     | accepts present and next   | seals with the new key,    | accepts only
//!     | key, seals with present    | still accepts the former   | the new key
//! ```
//!
//! All nodes apply a reload at the same position in the total order, but each one at its own time. A node reports that its
//! file is valid only after it accepts the file's key. So each member can always open what the others seal, and sessions
//! stay up.
//!
//! If a reload is refused, the next key is dropped after a minute, too. If it is interrupted, a node that was lost at
//! that moment may have applied it. If that node comes back in time, both keys stay until the next reload.
//!
//! The next key comes from the key files, or a node has distributed it (*proposed*). A proposed key is stored on each
//! node before the reload is applied. So a node that missed the decision, because it was restarted or cut off at that
//! moment, still has the key. It changes to it as soon as a peer uses it, because that peer knows that the reload was
//! applied. A key from the key file displaces a proposed one only until its reload is applied or it is dropped.
//!
//! The former key is dropped when all peers have sent with the new one. If one is missing, it is dropped after a minute.
//! After that, its datagrams are still recognised, so that the log can distinguish a node that was offline from an attacker.

use std::time::Duration;

use super::{DatagramError, LinkEvent, LinkSettings, Links, peer::Claim};
use crate::{
    crypto::{Class, ClusterSecret, Fingerprint, Header, KeySign, OpenError, Opener, Salt, Sealed},
    identity::Member,
    mutant,
    time::Instant,
};

/// The accepted cluster keys.
#[derive(Debug)]
pub(super) struct Keyring {
    /// This node seals with it.
    present: ClusterSecret,
    second: Option<SecondKey>,
    /// The proposed key, while the second key is one from the key file. An absent node may use it.
    displaced: Option<ClusterSecret>,
    /// Verifiers for the most recently replaced keys, at most [`SIGNS_MAX`].
    former: Vec<KeySign>,
}

/// A cluster key that a node accepts besides its current one.
#[derive(Debug)]
struct SecondKey {
    secret: ClusterSecret,
    role: Role,
    /// The time since which it has this role.
    since: Instant,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Role {
    /// The key file has it, but the reload is not applied yet.
    Next,
    /// Another node has distributed it, and the reload is not applied yet, as far as this node knows.
    Proposed,
    /// It was the current key before the last change.
    Former,
}

/// A second key is accepted for this long, and longer only while a peer seals with it, or if it was proposed. A reload takes
/// ten seconds at most. The rest is time to recognise nodes that were offline during the change.
const SECOND_KEY_TIME: Duration = Duration::from_secs(60);

/// This long after a change, all members have changed, too.
const CHANGE_MAX: Duration = Duration::from_secs(5);

/// Number of replaced keys that are recognised.
const SIGNS_MAX: usize = 4;

impl Keyring {
    /// Accepts one key.
    pub(super) const fn new(present: ClusterSecret) -> Self {
        Self { present, second: None, displaced: None, former: Vec::new() }
    }

    /// Checks cheaply that a link frame was made with an accepted key.
    pub(super) fn check_header_mac(&self, sealed: &Sealed<'_>) -> Result<(), DatagramError> {
        let Header { sender: node, epoch, .. } = sealed.header;
        let secret = self.of_epoch(epoch).ok_or(DatagramError::OtherKey { node })?;
        if sealed.has_header_mac(secret) {
            Ok(())
        } else {
            Err(DatagramError::Open { node, cause: OpenError::Forged })
        }
    }

    /// Why a datagram was dropped whose key is not accepted.
    pub(super) fn unknown_key(&self, header: &Header) -> DatagramError {
        let node = header.sender;
        let is_former = header.class == Class::Link && self.former.iter().any(|sign| sign.is_on(header));
        if is_former { DatagramError::FormerKey { node } } else { DatagramError::OtherKey { node } }
    }

    /// The key with which this node seals.
    pub(super) const fn present(&self) -> &ClusterSecret {
        &self.present
    }

    /// The accepted key that a header selects. It is the current one if both have the same epoch.
    pub(super) fn of_epoch(&self, epoch: u8) -> Option<&ClusterSecret> {
        if self.present.epoch() == epoch {
            return Some(&self.present);
        }
        self.second.as_ref().map(|second| &second.secret).filter(|secret| secret.epoch() == epoch)
    }

    /// Opens the datagrams of a session that begins after packet `number`. That packet was sealed with `cluster_key`.
    pub(super) fn opener(&self, cluster_key: Fingerprint, member: Member, number: u64) -> Opener {
        let second = self.second.as_ref().filter(|second| second.secret.fingerprint() == cluster_key);
        let theirs = second.map_or(&self.present, |second| &second.secret);
        let newest = match &self.second {
            Some(SecondKey { secret, role: Role::Next | Role::Proposed, .. }) => secret,
            _ => &self.present,
        };
        let mut opener = Opener::after(theirs, member, number);
        if newest.fingerprint() != theirs.fingerprint() {
            opener.expect_change(theirs, newest);
        }
        opener
    }

    /// Accepts `next` in place of any other second key. Returns whether that is a change.
    fn accept(&mut self, now: Instant, next: ClusterSecret, role: Role) -> bool {
        let (present, key) = (&self.present, next.fingerprint());
        // A reload cannot change the other parameters.
        let same_cluster = present.suite() == next.suite() && present.tag() == next.tag();
        if present.fingerprint() == key || !same_cluster {
            return false;
        }
        let known = self.second.as_ref().filter(|second| second.is_next(key)).map(|second| second.role);
        // The check of a reload accepts a proposed key again. It stays a proposed one.
        let role = known.filter(|known| *known == Role::Proposed).unwrap_or(role);
        let before = self.second.replace(SecondKey { secret: next, role, since: now });
        if role == Role::Proposed {
            self.displaced = None;
        } else if let Some(SecondKey { secret, role: Role::Proposed, .. }) = before {
            self.displaced = Some(secret);
        }
        known.is_none()
    }

    /// Makes the next key the current one. Returns `false` if `key` is not the next key.
    fn change_to(&mut self, now: Instant, key: Fingerprint) -> bool {
        let Some(second) = self.second.as_mut().filter(|second| second.is_next(key)) else { return false };
        if self.former.len() == SIGNS_MAX {
            self.former.remove(0);
        }
        self.former.push(self.present.sign());
        std::mem::swap(&mut self.present, &mut second.secret);
        (second.role, second.since) = (Role::Former, now);
        self.displaced = None;
        true
    }
}

impl SecondKey {
    fn is_next(&self, key: Fingerprint) -> bool {
        self.role != Role::Former && self.secret.fingerprint() == key
    }
}

impl Links {
    /// Seals all datagrams that wait. `salt` must be random, and drawn from the kernel after the last call that may have
    /// added a datagram: see [`Sealer::seal`](crate::crypto::Sealer::seal).
    pub fn seal(&mut self, salt: Salt) {
        self.sealer.seal(salt, self.batch.buffer());
    }

    /// The cluster key with which this node seals.
    pub const fn cluster_key(&self) -> Fingerprint {
        self.keyring.present().fingerprint()
    }

    /// Accepts the cluster key of `settings` in addition to the current one.
    ///
    /// Call this when a reload has validated the settings, and before the other nodes learn of that. After all nodes have
    /// done so, [`reconfigure`](Self::reconfigure) changes the key without a lost datagram.
    pub fn accept_key(&mut self, now: Instant, settings: &LinkSettings) {
        self.expect_key(now, settings.cluster_secret(), Role::Next);
    }

    /// The same for a key that another node has distributed, and that this node has stored. This node also changes to it
    /// if a peer uses it, and then reports [`LinkEvent::KeyAdopted`].
    pub fn propose_key(&mut self, now: Instant, settings: &LinkSettings) {
        self.expect_key(now, settings.cluster_secret(), Role::Proposed);
    }

    fn expect_key(&mut self, now: Instant, next: ClusterSecret, role: Role) {
        if !self.keyring.accept(now, next, role) {
            return;
        }
        let Keyring { present, second: Some(next), .. } = &self.keyring else { return };
        for session in self.peers.iter_mut().filter_map(|peer| peer.session.as_mut()) {
            session.expect_change(present, &next.secret);
        }
    }

    /// Seals with the cluster key of `settings` from now on.
    pub(super) fn change_key(&mut self, now: Instant, settings: &LinkSettings) {
        let secret = settings.cluster_secret();
        let key = secret.fingerprint();
        self.expect_key(now, secret, Role::Next);
        self.seal_with(now, key);
    }

    /// Changes to the second key, if this is the next one. Returns whether it is.
    fn seal_with(&mut self, now: Instant, key: Fingerprint) -> bool {
        let is_next = self.keyring.change_to(now, key);
        if is_next {
            self.sealer.change_key(self.keyring.present());
            self.notice_due = true;
        }
        is_next
    }

    /// Changes to a proposed key if a peer uses it.
    fn adopt_key(&mut self, now: Instant, used: Fingerprint) {
        let proposed = self
            .keyring
            .second
            .as_ref()
            .filter(|second| second.role == Role::Proposed && !mutant!(StoredKeyNotAdopted));
        if proposed.is_some_and(|second| second.secret.fingerprint() == used) && self.seal_with(now, used) {
            self.events.push_back(LinkEvent::KeyAdopted);
        }
    }

    /// Drops the second key if it is not needed any more, or changes to it if peers have done so without this node.
    pub(super) fn end_key_change(&mut self, now: Instant) {
        let Some(second) = &self.keyring.second else { return };
        let (age, key) = (now.since(second.since), second.secret.fingerprint());
        let keys = || self.peers.iter().map(|peer| Some(peer.session.as_ref()?.cluster_key()));
        let is_used = keys().any(|used| used == Some(key));
        let all_have_changed = || keys().all(|used| used == Some(self.cluster_key()));
        let is_over = match second.role {
            Role::Proposed => {
                if is_used {
                    self.adopt_key(now, key);
                }
                return;
            }
            Role::Next => age >= SECOND_KEY_TIME && !is_used,
            Role::Former => !is_used && (age >= SECOND_KEY_TIME || age >= CHANGE_MAX && all_have_changed()),
        };
        if !is_over {
            return;
        }
        for session in self.peers.iter_mut().filter_map(|peer| peer.session.as_mut()) {
            session.end_change();
        }
        self.keyring.second = None;
        if let Some(proposed) = self.keyring.displaced.take() {
            self.expect_key(now, proposed, Role::Proposed);
        }
    }

    /// Reports a peer that still seals with the former key, once after each change. It was offline during the change, or not
    /// in the ring. It cannot open this node's answers, so it gets no session. If it is this node that has missed the change
    /// and the peer uses the proposed key, this node changes to it.
    pub(super) fn note_former_key(&mut self, now: Instant, index: usize, claim: &Claim) {
        self.adopt_key(now, claim.cluster_key);
        let Some(SecondKey { secret, role: Role::Former, since }) = &self.keyring.second else { return };
        let peer = &mut self.peers[index];
        let told = peer.key_reported >= Some(*since);
        if secret.fingerprint() != claim.cluster_key || now.since(*since) < CHANGE_MAX || told {
            return;
        }
        peer.key_reported = Some(now);
        tracing::warn!(
            node = %peer.node, address = %peer.address(),
            "node uses the former cluster key: if it was a member when the rotation began, it switches by itself; if not, \
             copy the key file to it, and reload the configuration there"
        );
    }
}
