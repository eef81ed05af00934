//! Encryption and authentication of datagrams (*seal* and *open*). `docs/internals/cryptography.md`
//! is the specification.
//!
//! | class of datagram        | carries                                  | key                                   |
//! |--------------------------|------------------------------------------|---------------------------------------|
//! | [`Class::Frame`]         | the ring's frames, and so all messages   | the random [`SenderKeys`] of its sender |
//! | [`Class::Link`]          | heartbeats, and the [`noise`] handshakes that hand over sender keys | derived from the cluster key |
//!
//! Each incarnation of a node (its [`BootId`](crate::identity::BootId)) numbers all its datagrams
//! in one sequence. A datagram for all nodes is sealed once. A datagram for one node opens only
//! there, so an attacker cannot redirect one node's token to another.
//!
//! The memory of a virtual machine can be rolled back to a snapshot, or cloned. Then packet numbers
//! repeat, with different frames. So the nonce contains a random [`Salt`], too. Datagrams are laid
//! out in a [`SealBuffer`], and sealed with one salt when the batch is complete. The salt is drawn
//! after that: a copy of the memory that contains the salt contains the same batch, and can only
//! seal the same bytes again.
//!
//! A datagram is a [`Header`] in clear, the frame, and a tag of [`TAG_BYTES`]. This module does not
//! handle peers, addresses or freshness; [`crate::links`] does.

pub mod header;
pub mod noise;
pub mod replay;
pub mod secret;

mod aes_gcm;
mod buffer;
mod hmac;
mod sender_keys;
#[cfg(test)]
mod tests;

use zeroize::Zeroizing;

pub use buffer::SealBuffer;
pub use header::{Class, Header, HeaderError, KeyId, Salt, Suite};
pub use secret::{ClusterSecret, Entropy, Fingerprint};
pub use sender_keys::SenderKeys;

use crate::{
    identity::{Member, NodeId},
    mutant,
};
use replay::{ReplayError, ReplayWindow};

/// Length in bytes of the authentication tag after a sealed frame, for every suite.
pub const TAG_BYTES: usize = 16;

/// Bytes that sealing adds to a frame.
pub const OVERHEAD_BYTES: usize = Header::BYTES + TAG_BYTES;

/// A rotation keeps this many bytes at the start of the cluster key. They tell a new key from a new
/// cluster, wherever the rotation was interrupted.
pub const KEY_LASTING_BYTES: usize = 16;

/// The cluster's shared secret, from `/etc/corosync/authkey`. `Debug` does not print it.
#[derive(Clone)]
pub struct ClusterKey(pub Zeroizing<Vec<u8>>);

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

/// How datagrams are protected (`totem.crypto_cipher`, `totem.crypto_hash`).
#[derive(Clone, Debug)]
pub enum Protection {
    /// AES-256-GCM: encrypted and authenticated.
    Aes256Gcm(ClusterKey),
    /// HMAC-SHA256: authenticated, but not encrypted.
    HmacSha256(ClusterKey),
    /// No protection. Used only if the configuration file explicitly requests it.
    Cleartext,
}

impl Protection {
    /// The suite's name in the header.
    pub const fn suite(&self) -> Suite {
        match self {
            Self::Aes256Gcm(_) => Suite::Aes256Gcm,
            Self::HmacSha256(_) => Suite::HmacSha256,
            Self::Cleartext => Suite::Cleartext,
        }
    }

    /// The key, if this protection has one.
    pub const fn key(&self) -> Option<&ClusterKey> {
        match self {
            Self::Aes256Gcm(key) | Self::HmacSha256(key) => Some(key),
            Self::Cleartext => None,
        }
    }
}

/// Why a datagram did not open. The session is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum OpenError {
    /// The packet number is a replay, is too old, or is too far ahead.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The authentication tag is wrong: the key or the recipient differs, or the datagram was
    /// modified.
    #[error(
        "authentication failed: the key or cluster_name differs (compare the key files), or the \
         packet was modified"
    )]
    Forged,
    /// The header names a sender key that was not handed over yet, or is retired.
    #[error("the sender's key is not known here")]
    UnknownKey,
}

/// The associated data: the header's bytes and the recipient, which the tag covers in addition to
/// the frame.
///
/// The recipient is not transmitted. Sender and receiver each insert it, zero for "all", so a
/// datagram for one node does not open at another.
fn associated(header: &[u8; Header::BYTES], to: Option<NodeId>) -> [u8; Header::BYTES + 4] {
    let mut bytes = [0; Header::BYTES + 4];
    bytes[..Header::BYTES].copy_from_slice(header);
    bytes[Header::BYTES..].copy_from_slice(&to.map_or(0, NodeId::get).to_be_bytes());
    bytes
}

/// Seals the datagrams of this node's incarnation.
#[derive(Debug)]
pub struct Sealer {
    /// The current one seals the ring's frames. Packet numbers continue when it changes.
    pub keys: SenderKeys,
    /// Template for the header of the next datagram.
    header: Header,
}

impl Sealer {
    /// A sealer for one incarnation. Create only one for each: it counts the packet numbers.
    pub const fn new(cluster: &ClusterSecret, me: Member, keys: SenderKeys) -> Self {
        let header = Header {
            suite: cluster.suite(),
            class: Class::Link,
            cluster_tag: cluster.tag(),
            addressed: false,
            relayed: false,
            key: cluster.id(),
            sender: me.node,
            session: me.boot,
            number: 0,
            salt: Salt(0),
        };
        Self { keys, header }
    }

    /// Seals the datagrams of `batch` that are not sealed yet, in order. `cluster` returns the key
    /// for link frames to a recipient, or to all.
    ///
    /// `salt` must come from the kernel's random number generator, and must be drawn after the last
    /// datagram was added to the batch. Allocates once for each sender key, and every 2^26
    /// datagrams.
    pub fn seal<'k>(
        &mut self,
        salt: Salt,
        batch: &mut SealBuffer,
        cluster: impl Fn(Option<NodeId>) -> &'k ClusterSecret,
    ) {
        let mut retired = batch.retired.take();
        let mut previous = None;
        for (index, draft) in batch.drafts.drain(..).enumerate() {
            if mutant!(NonceSharedByLinks)
                && previous.replace((draft.class, draft.to)) == Some((Class::Link, draft.to))
                && draft.class == Class::Link
            {
                self.header.number -= 1;
            }
            let cluster = (draft.class == Class::Link).then(|| cluster(draft.to));
            // Frames from before a replacement of the sender keys get the former keys. The token
            // may be among them, and the next member does not have the new keys yet.
            let keys = match &mut retired {
                Some(retired) if index < retired.drafts => &mut retired.keys,
                _ => &mut self.keys,
            };
            let datagram = &mut batch.bytes[draft.start..draft.start + draft.len];
            let header = Header {
                class: draft.class,
                addressed: draft.to.is_some(),
                relayed: draft.relayed,
                key: cluster.map_or(keys.id(), ClusterSecret::id),
                salt,
                ..self.header
            };
            Self::seal_one(header, draft.to, cluster, keys, datagram);
            self.header.number += 1;
        }
    }

    /// Writes header and tag, and encrypts in place. `cluster` is the key for a link frame; `None`
    /// means a frame of the ring, which uses `keys`.
    fn seal_one(
        header: Header,
        to: Option<NodeId>,
        cluster: Option<&ClusterSecret>,
        keys: &mut SenderKeys,
        datagram: &mut [u8],
    ) {
        const LAID_OUT: &str = "a datagram is laid out with room for header and tag";
        let (head, rest) = datagram
            .split_first_chunk_mut::<{ Header::BYTES }>()
            .expect(LAID_OUT);
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().expect(LAID_OUT);
        *head = header.encode();
        let associated = associated(head, to);
        *tag = if let Some(cluster) = cluster {
            cluster.seal_link(&header, &associated, text)
        } else {
            let cipher = keys
                .cipher(&header)
                .expect("the header names the current key");
            cipher.seal(header.number, header.salt, &associated, text)
        };
    }

    /// Whether `header` belongs to one of the `last` datagrams sealed here. Class, recipient, key
    /// and salt are not compared.
    pub fn has_sealed(&self, header: &Header, last: u64) -> bool {
        let next = self.header.number;
        header.member() == self.header.member()
            && header.suite == self.header.suite
            && header.cluster_tag == self.header.cluster_tag
            && header.number < next
            && next - header.number <= last
    }

    /// Continues at `number`, which must not be lower than the next number.
    #[cfg(any(test, fuzzing))]
    pub fn skip_to(&mut self, number: u64) {
        assert!(number >= self.header.number);
        self.header.number = number;
    }

    /// Seals a batch of one datagram.
    #[cfg(test)]
    pub(crate) fn seal_alone(
        &mut self,
        cluster: &ClusterSecret,
        salt: Salt,
        class: Class,
        to: Option<NodeId>,
        frame: &[u8],
    ) -> Vec<u8> {
        let mut batch = SealBuffer::default();
        batch.lay_out(class, to, frame);
        self.seal(salt, &mut batch, |_| cluster);
        batch.bytes().to_vec()
    }
}

/// A datagram, split into its parts. None of them is authenticated yet.
#[derive(Debug)]
pub struct Sealed<'d> {
    /// The header, not yet authenticated.
    pub header: Header,
    head: [u8; Header::BYTES],
    text: &'d mut [u8],
    tag: [u8; TAG_BYTES],
}

impl<'d> Sealed<'d> {
    /// Splits a datagram into its parts.
    ///
    /// # Errors
    /// If it is too short, or its header is invalid.
    pub fn parse(datagram: &'d mut [u8]) -> Result<Self, HeaderError> {
        let short = HeaderError::TooShort {
            have: datagram.len(),
        };
        let (head, rest) = datagram
            .split_first_chunk_mut::<{ Header::BYTES }>()
            .ok_or(short)?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().ok_or(short)?;
        Ok(Self {
            header: Header::decode(head)?,
            head: *head,
            text,
            tag: *tag,
        })
    }

    /// Length in bytes of the whole datagram.
    pub fn datagram_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.text.len()
    }

    /// Opens a link frame in place. This needs no state, so a replay opens again.
    ///
    /// # Errors
    /// [`OpenError::Forged`].
    pub fn open_link(self, cluster: &ClusterSecret, me: NodeId) -> Result<&'d mut [u8], OpenError> {
        let is_genuine =
            cluster.open_link(&self.header, &self.associated(me), self.text, &self.tag);
        if is_genuine {
            Ok(self.text)
        } else {
            Err(OpenError::Forged)
        }
    }

    fn associated(&self, me: NodeId) -> [u8; Header::BYTES + 4] {
        associated(&self.head, self.header.addressed.then_some(me))
    }
}

/// Accepts the datagrams of one incarnation of another node, each only once.
#[derive(Debug)]
pub struct Opener {
    member: Member,
    /// `None` until the sender has handed them over.
    pub keys: Option<SenderKeys>,
    window: ReplayWindow,
}

impl Opener {
    /// Accepts datagrams of `member` with numbers above `number`. That number and all below it
    /// count as received.
    pub fn after(member: Member, number: u64, keys: Option<SenderKeys>) -> Self {
        Self {
            member,
            keys,
            window: ReplayWindow::after(number),
        }
    }

    /// The sender of this session's datagrams.
    pub const fn member(&self) -> Member {
        self.member
    }

    /// The highest packet number that was received.
    pub const fn highest(&self) -> u64 {
        self.window.highest()
    }

    /// Records the number of an authentic link frame.
    ///
    /// # Errors
    /// If the window rejects it.
    pub fn accept(&mut self, number: u64) -> Result<(), OpenError> {
        self.window.check(number)?;
        self.window.mark(number);
        Ok(())
    }

    /// Opens a frame of the ring in place.
    ///
    /// The window is checked first, which limits the generations for which keys are derived. The
    /// window moves last, after the tag was verified.
    ///
    /// # Errors
    /// The session is unchanged if the datagram is rejected. The text of a forged datagram is lost.
    pub fn open<'d>(&mut self, sealed: Sealed<'d>, me: NodeId) -> Result<&'d mut [u8], OpenError> {
        let number = sealed.header.number;
        self.window.check(number)?;
        if mutant!(WindowMovedUnopened) {
            self.window.mark(number);
        }
        let cipher = self
            .keys
            .as_mut()
            .and_then(|keys| keys.cipher(&sealed.header));
        let associated = sealed.associated(me);
        if !cipher.ok_or(OpenError::UnknownKey)?.open(
            &sealed.header,
            &associated,
            sealed.text,
            &sealed.tag,
        ) {
            return Err(OpenError::Forged);
        }
        self.window.mark(number);
        Ok(sealed.text)
    }
}
