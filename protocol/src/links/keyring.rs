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

use super::{DatagramError, LinkFrameError, frame::LinkFrame, peer::Peer};
use crate::{
    crypto::{Class, ClusterSecret, Fingerprint, Header, KeySign, OpenError, Opener, Sealed, Sealer},
    identity::Member,
    mutant,
    time::Instant,
};

/// The accepted cluster keys.
#[derive(Debug)]
pub(super) struct Keyring {
    /// This node seals with it.
    present: ClusterSecret,
    pub(super) sealer: Sealer,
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
pub(super) enum Role {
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

/// An ICMP message must quote one of the last 65,536 datagrams sent.
const QUOTED_MAX: u64 = 1 << 16;

impl Keyring {
    /// Accepts one key.
    pub(super) fn new(present: ClusterSecret, me: Member) -> Self {
        Self { sealer: Sealer::new(&present, me), present, second: None, displaced: None, former: Vec::new() }
    }

    /// Checks that a header belongs to this cluster, and uses its protection and an accepted key.
    pub(super) fn filter(&self, header: &Header) -> Result<(), DatagramError> {
        let (ours, theirs) = (self.present.tag(), header.cluster_tag);
        if ours != theirs {
            return Err(DatagramError::OtherCluster { ours, theirs });
        }
        let (node, ours, theirs) = (header.sender, self.present.suite(), header.suite);
        if ours != theirs {
            return Err(DatagramError::OtherSuite { node, ours, theirs });
        }
        if self.of_epoch(header.epoch).is_some() {
            return Ok(());
        }
        let is_former = header.class == Class::Link && self.former.iter().any(|sign| sign.is_on(header));
        Err(if is_former { DatagramError::FormerKey { node } } else { DatagramError::OtherKey { node } })
    }

    /// Checks cheaply that a datagram can be a link frame that was made with an accepted key, before keys are derived for it.
    pub(super) fn check_link_frame(&self, sealed: &Sealed<'_>) -> Result<(), DatagramError> {
        let (Header { sender: node, epoch, class, .. }, have) = (sealed.header, sealed.frame_bytes());
        if class != Class::Link {
            return Err(DatagramError::Unproven { node });
        }
        if have < LinkFrame::BYTES {
            return Err(DatagramError::LinkFrame { node, cause: LinkFrameError::Length { have } });
        }
        let secret = self.of_epoch(epoch).ok_or(DatagramError::OtherKey { node })?;
        if sealed.has_header_mac(secret) {
            Ok(())
        } else {
            Err(DatagramError::Open { node, cause: OpenError::Forged })
        }
    }

    /// Whether `quoted` is the beginning of a datagram that this incarnation sent recently.
    pub(super) fn has_sealed(&self, quoted: &[u8]) -> bool {
        let header = quoted.first_chunk::<{ Header::BYTES }>().and_then(|head| Header::decode(head).ok());
        header.is_some_and(|header| self.sealer.has_sealed(&header, QUOTED_MAX))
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

    /// Accepts `next` in place of any other second key, in the sessions of `peers`, too.
    pub(super) fn expect(&mut self, now: Instant, next: ClusterSecret, role: Role, peers: &mut [Peer]) {
        let (present, key) = (&self.present, next.fingerprint());
        // A reload cannot change the other parameters.
        let same_cluster = present.suite() == next.suite() && present.tag() == next.tag();
        if present.fingerprint() == key || !same_cluster {
            return;
        }
        let known = self.second.as_ref().filter(|second| second.is_next(key)).map(|second| second.role);
        // The check of a reload accepts a proposed key again. It stays a proposed one.
        let role = known.filter(|known| *known == Role::Proposed).unwrap_or(role);
        if known.is_none() {
            openers(peers).for_each(|opener| opener.expect_change(present, &next));
        }
        let before = self.second.replace(SecondKey { secret: next, role, since: now });
        if role == Role::Proposed {
            self.displaced = None;
        } else if let Some(SecondKey { secret, role: Role::Proposed, .. }) = before {
            self.displaced = Some(secret);
        }
    }

    /// Seals with this key from now on.
    pub(super) fn change(&mut self, now: Instant, secret: ClusterSecret, peers: &mut [Peer]) {
        let key = secret.fingerprint();
        self.expect(now, secret, Role::Next, peers);
        self.change_to(now, key);
    }

    /// A peer uses this key. Changes to it if it is the proposed one, and returns whether it is.
    pub(super) fn adopt(&mut self, now: Instant, used: Fingerprint) -> bool {
        let is_proposed = self.second.as_ref().is_some_and(|second| second.role == Role::Proposed);
        is_proposed && !mutant!(StoredKeyNotAdopted) && self.change_to(now, used)
    }

    /// Whether a peer that uses this key has missed the last change. It was offline, or not in the ring. It cannot open this
    /// node's answers, so it gets no session.
    pub(super) fn is_outdated(&self, now: Instant, used: Fingerprint) -> bool {
        let Some(SecondKey { secret, role: Role::Former, since }) = &self.second else { return false };
        secret.fingerprint() == used && now.since(*since) >= CHANGE_MAX
    }

    /// Drops the second key if it is not needed any more. If peers have changed to a proposed key without this node, it
    /// changes, too, and returns `true`.
    pub(super) fn settle(&mut self, now: Instant, peers: &mut [Peer]) -> bool {
        let Some(second) = &self.second else { return false };
        let (age, key) = (now.since(second.since), second.secret.fingerprint());
        let keys = || peers.iter().map(|peer| peer.session.opener.as_ref().map(Opener::cluster_key));
        let is_used = keys().any(|used| used == Some(key));
        let all_have_changed = keys().all(|used| used == Some(self.present.fingerprint()));
        let is_over = match second.role {
            Role::Proposed => return is_used && self.adopt(now, key),
            Role::Next => age >= SECOND_KEY_TIME,
            Role::Former => age >= SECOND_KEY_TIME || age >= CHANGE_MAX && all_have_changed,
        };
        if is_over && !is_used {
            openers(peers).for_each(Opener::end_change);
            self.second = None;
            if let Some(proposed) = self.displaced.take() {
                self.expect(now, proposed, Role::Proposed, peers);
            }
        }
        false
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
        self.sealer.change_key(&self.present);
        true
    }
}

impl SecondKey {
    fn is_next(&self, key: Fingerprint) -> bool {
        self.role != Role::Former && self.secret.fingerprint() == key
    }
}

fn openers(peers: &mut [Peer]) -> impl Iterator<Item = &mut Opener> {
    peers.iter_mut().filter_map(|peer| peer.session.opener.as_mut())
}
