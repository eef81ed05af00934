//! The datagrams between a node and an arbiter. They hold nothing secret, so they are authenticated
//! and not encrypted.
//!
//! | bytes   | field   | note                                                                     |
//! |---------|---------|--------------------------------------------------------------------------|
//! | 0       | version | 2                                                                        |
//! | 1..9    | key id  | [`ArbiterKeyId`]: selects the cluster                                    |
//! | 9       | kind    | 1: claim; 2: claim that renews a grant; from 16: answer, see [`Ruling`]  |
//! | 10..22  | sender  | node (4) and incarnation (8) of the claimant                             |
//! | 22..30  | sent at | the claimant's clock in nanoseconds; an answer repeats it                |
//! | 30..46  | cookie  | [`Cookie`]: instance (8) and time (8); a claim repeats the latest one    |
//! | 46..54  | epoch   | [`Epoch`]; in a claim, the one in which the node has caught up           |
//! | 54      | flags   | in a claim, 1: it has an epoch; in an answer, 1: narrowed, 2: cannot store |
//! | 55..    | nodes   | ids (4 each): a claim's side, four zeros and its workers; or the current nodes |
//! | last 16 | tag     | HMAC-SHA256 of all bytes before it, truncated as in RFC 4868             |
//!
//! Integers are big-endian. The zeros make room, so that an answer is never longer than its claim.
//! All versions begin with the version and the key id.

use std::fmt;

use bytes::{Buf, BufMut};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{Epoch, Record, RecordRequest, RecordState, Side};
use crate::{BootId, Instant, Member, NodeId, crypto::TAG_BYTES};

/// A node asks for the arbiter's vote.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Claim {
    /// The claimant.
    pub from: Member,
    /// Its clock. It orders the claims of one incarnation.
    pub sent_at: Instant,
    /// From the latest answer.
    pub cookie: Cookie,
    /// The nodes for which it asks.
    pub side: Side,
    /// The claimant has a valid grant for this side.
    pub is_renewal: bool,
    /// What it asks of the record.
    pub request: RecordRequest,
}

/// The arbiter's reply to a claim.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Answer {
    /// The claimant.
    pub to: Member,
    /// As in the claim.
    pub sent_at: Instant,
    /// For the next claim.
    pub cookie: Cookie,
    /// The decision.
    pub ruling: Ruling,
    /// The record after the claim.
    pub record: RecordState,
}

/// Proves that a claim is recent. Otherwise a recorded claim could hold the vote for a node that is
/// gone.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Cookie {
    /// Random for each start of the arbiter.
    pub instance: u64,
    /// The arbiter's clock.
    pub issued_at: Instant,
}

/// What an arbiter has decided.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Ruling {
    /// The side has the vote for a lease.
    Granted = 16,
    /// The same, if the grant that the claim renews is still valid. The arbiter has just started,
    /// and cannot check that.
    Renewed = 17,
    /// Another side has the vote, or the arbiter has no room for another claimant.
    Taken = 18,
    /// The arbiter has just started, and waits until the grants from before have expired.
    Starting = 19,
    /// The cookie is missing, too old, or from before a restart or rollback of the arbiter. Nothing
    /// was decided.
    Stale = 20,
    /// The claim was for no nodes. The claimant has no grant any more.
    Released = 21,
    /// The side has no current node.
    Outdated = 22,
}

/// The key that one cluster shares with one arbiter; see [`ArbiterSecret`](super::ArbiterSecret).
/// `Debug` does not print it.
#[derive(Clone, Eq, PartialEq)]
pub struct ArbiterKey {
    secret: Zeroizing<[u8; 32]>,
    id: ArbiterKeyId,
}

/// Names a key without revealing it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub struct ArbiterKeyId(pub u64);

/// The length of the longest claim, in bytes.
pub const DATAGRAM_BYTES_MAX: usize = HEAD_BYTES + 4 * NODES_MAX + TAG_BYTES;

const VERSION: u8 = 2;
const CLAIM: u8 = 1;
const RENEWAL: u8 = 2;
const HAS_EPOCH: u8 = 1;
const IS_NARROWED: u8 = 1;
const CANNOT_STORE: u8 = 2;
const HEAD_BYTES: usize = 55;
/// Between the side and the workers.
const GAP: [u32; Record::OTHERS_MAX] = [0; Record::OTHERS_MAX];
/// The largest cluster as the side and as the workers.
const NODES_MAX: usize = 2 * 128 + GAP.len();

impl ArbiterKey {
    /// The key with these bytes.
    pub fn new(secret: Zeroizing<[u8; 32]>) -> Self {
        let mut key = Self {
            secret,
            id: ArbiterKeyId(0),
        };
        key.id = ArbiterKeyId(
            key.mac(b"arbiter key id")
                .finalize()
                .into_bytes()
                .as_slice()
                .get_u64(),
        );
        key
    }

    /// The bytes, for the arbiter's invitation and its state directory.
    pub fn secret(&self) -> &[u8; 32] {
        &self.secret
    }

    /// The name of the key in datagrams.
    pub fn id(&self) -> ArbiterKeyId {
        self.id
    }

    fn mac(&self, bytes: &[u8]) -> Hmac<Sha256> {
        Hmac::new_from_slice(&*self.secret)
            .map(|mac: Hmac<Sha256>| mac.chain_update(bytes))
            .expect("any length")
    }

    fn seal(&self, head: Head, nodes: impl Iterator<Item = u32>) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u64(self.id.0);
        out.put_u8(head.kind);
        out.put_u32(head.claimant.node.get());
        out.put_u64(head.claimant.boot.0);
        out.put_u64(head.sent_at.as_nanos());
        out.put_u64(head.cookie.instance);
        out.put_u64(head.cookie.issued_at.as_nanos());
        out.put_u64(head.epoch.0);
        out.put_u8(head.flags);
        nodes.for_each(|node| out.put_u32(node));
        let tag = self.mac(&out).finalize().into_bytes();
        out.put_slice(&tag[..TAG_BYTES]);
        out
    }

    fn open(&self, datagram: &[u8]) -> Option<(Head, Vec<u32>)> {
        ArbiterKeyId::of(datagram).filter(|id| *id == self.id)?;
        let (text, tag) = datagram.split_last_chunk::<TAG_BYTES>()?;
        self.mac(text).verify_truncated_left(tag).ok()?;
        // `ArbiterKeyId::of` has checked the length, and read the 9 bytes of version and key id.
        let (mut head, nodes) = text[9..].split_at(HEAD_BYTES - 9);
        let head = Head {
            kind: head.get_u8(),
            claimant: Member {
                node: NodeId::new(head.get_u32())?,
                boot: BootId(head.get_u64()),
            },
            sent_at: Instant::from_nanos(head.get_u64()),
            cookie: Cookie {
                instance: head.get_u64(),
                issued_at: Instant::from_nanos(head.get_u64()),
            },
            epoch: Epoch(head.get_u64()),
            flags: head.get_u8(),
        };
        let (nodes, []) = nodes.as_chunks() else {
            return None;
        };
        Some((
            head,
            nodes.iter().copied().map(u32::from_be_bytes).collect(),
        ))
    }
}

fn ids(nodes: &Side) -> impl Iterator<Item = u32> {
    nodes.iter().map(|node| node.get())
}

fn nodes(ids: &[u32]) -> Option<Side> {
    ids.iter().copied().map(NodeId::new).collect()
}

/// The fields that claims and answers share.
struct Head {
    kind: u8,
    claimant: Member,
    sent_at: Instant,
    cookie: Cookie,
    epoch: Epoch,
    flags: u8,
}

impl fmt::Debug for ArbiterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ArbiterKey({})", self.id)
    }
}

impl ArbiterKeyId {
    /// The key that a datagram names, not authenticated. `None` if its version or its length is
    /// wrong.
    pub fn of(datagram: &[u8]) -> Option<Self> {
        let is_valid = (HEAD_BYTES + TAG_BYTES..=DATAGRAM_BYTES_MAX).contains(&datagram.len());
        (is_valid && datagram[0] == VERSION).then(|| Self((&datagram[1..]).get_u64()))
    }

    /// The key that a datagram of another version names, and that version. Neither is
    /// authenticated.
    pub fn of_other(datagram: &[u8]) -> Option<(Self, u8)> {
        let (version, mut rest) = datagram
            .split_first()
            .filter(|(version, _)| **version != VERSION)?;
        Some((Self(rest.try_get_u64().ok()?), *version))
    }
}

impl fmt::Display for ArbiterKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Claim {
    /// The datagram.
    pub fn seal(&self, key: &ArbiterKey) -> Vec<u8> {
        let RecordRequest { caught_up, workers } = &self.request;
        let head = Head {
            kind: if self.is_renewal { RENEWAL } else { CLAIM },
            claimant: self.from,
            sent_at: self.sent_at,
            cookie: self.cookie,
            epoch: caught_up.unwrap_or_default(),
            flags: caught_up.map_or(0, |_| HAS_EPOCH),
        };
        key.seal(head, ids(&self.side).chain(GAP).chain(ids(workers)))
    }

    /// `None` unless the datagram is a claim that was sealed with this key.
    pub fn open(key: &ArbiterKey, datagram: &[u8]) -> Option<Self> {
        let (head, ids) = key.open(datagram)?;
        let (side, rest) = ids.split_at(ids.iter().position(|id| *id == 0)?);
        matches!(head.kind, CLAIM | RENEWAL).then_some(Self {
            from: head.claimant,
            sent_at: head.sent_at,
            cookie: head.cookie,
            side: nodes(side)?,
            is_renewal: head.kind == RENEWAL,
            request: RecordRequest {
                caught_up: (head.flags & HAS_EPOCH != 0).then_some(head.epoch),
                workers: nodes(rest.strip_prefix(&GAP)?)?,
            },
        })
    }
}

impl Answer {
    /// The datagram.
    pub fn seal(&self, key: &ArbiterKey) -> Vec<u8> {
        let record = &self.record;
        let head = Head {
            kind: self.ruling as u8,
            claimant: self.to,
            sent_at: self.sent_at,
            cookie: self.cookie,
            epoch: record.epoch,
            flags: u8::from(record.is_narrowed) * IS_NARROWED
                + u8::from(record.cannot_store) * CANNOT_STORE,
        };
        key.seal(head, ids(&record.current))
    }

    /// `None` unless the datagram is an answer that was sealed with this key.
    pub fn open(key: &ArbiterKey, datagram: &[u8]) -> Option<Self> {
        use Ruling::{Granted, Outdated, Released, Renewed, Stale, Starting, Taken};
        let (head, ids) = key.open(datagram)?;
        let ruling = [Granted, Renewed, Taken, Starting, Stale, Released, Outdated]
            .into_iter()
            .find(|it| *it as u8 == head.kind)?;
        Some(Self {
            to: head.claimant,
            sent_at: head.sent_at,
            cookie: head.cookie,
            ruling,
            record: RecordState {
                current: nodes(&ids)?,
                epoch: head.epoch,
                is_narrowed: head.flags & IS_NARROWED != 0,
                cannot_store: head.flags & CANNOT_STORE != 0,
            },
        })
    }
}
