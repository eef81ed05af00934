//! Encryption and authentication of datagrams (*seal* and *open*): sessions, keys, replay windows.
//!
//! Each incarnation of a node (its [`BootId`](crate::identity::BootId)) seals with keys of its own, derived from the
//! cluster's key, and numbers its datagrams. So two senders, or two incarnations of one sender, never use the same key
//! and nonce. A datagram for all nodes is sealed once. A datagram for one node opens only there, so an attacker cannot
//! redirect one node's token to another.
//!
//! The memory of a virtual machine can be rolled back to a snapshot, or cloned. Then packet numbers repeat, with different
//! frames. So the nonce contains a random [`Salt`], too. Datagrams are laid out in a [`SealBuffer`], and sealed with one
//! salt when the batch is complete. The salt is drawn after that: a copy of the memory that contains the salt contains the
//! same batch, and can only seal the same bytes again.
//!
//! The cluster's key can change while sessions stay up. Each session then has new keys, and its packet numbers continue. So
//! no pair of key and nonce is used twice, and the replay window is kept.
//!
//! A datagram is a [`Header`] in clear, the frame, and a tag of [`TAG_BYTES`]. This module does not handle peers,
//! addresses or freshness; [`crate::links`] does.

pub mod header;
pub mod noise;
pub mod replay;
pub mod secret;

mod aes_gcm;
mod buffer;
mod header_mac;
mod hmac;
#[cfg(test)]
mod tests;

use zeroize::Zeroizing;

pub use buffer::SealBuffer;
pub use header::{Class, Header, HeaderError, Salt, Suite};
pub(crate) use secret::KeySign;
pub use secret::{ClusterSecret, Fingerprint};

use crate::{
    identity::{Member, NodeId},
    mutant,
};
use buffer::Draft;
use header_mac::HeaderMac;
use replay::{ReplayError, ReplayWindow};
use secret::SessionSecret;

/// Length in bytes of the authentication tag after a sealed frame, for every suite.
pub const TAG_BYTES: usize = 16;

/// Bytes that sealing adds to a frame.
pub const OVERHEAD_BYTES: usize = Header::BYTES + TAG_BYTES;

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
    /// The authentication tag is wrong: the key or the recipient differs, or the datagram was modified.
    #[error(
        "authentication failed: the key or cluster_name differs (compare the key files), or the packet was modified"
    )]
    Forged,
}

/// The cipher of one generation of one session. This is the interface that each suite implements.
#[derive(Debug)]
enum Cipher {
    Aes256Gcm(Box<aes_gcm::AesGcmCipher>),
    HmacSha256(Box<hmac::HmacCipher>),
    Cleartext,
}

impl Cipher {
    /// Encrypts `text` in place, if the suite does, and returns the tag.
    fn seal(&self, number: u64, salt: Salt, associated: &[u8], text: &mut [u8]) -> [u8; TAG_BYTES] {
        match self {
            Self::Aes256Gcm(cipher) => cipher.seal(number, salt, associated, text),
            Self::HmacSha256(cipher) => cipher.seal(associated, text),
            Self::Cleartext => [0; TAG_BYTES],
        }
    }

    /// Checks `tag` and decrypts `text` in place. If the tag is wrong, the buffer's contents are destroyed.
    fn open(
        &self,
        header: &Header,
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> Result<(), OpenError> {
        let genuine = match self {
            Self::Aes256Gcm(cipher) => cipher.open(header.number, header.salt, associated, text, tag),
            Self::HmacSha256(cipher) => cipher.open(associated, text, tag),
            Self::Cleartext => *tag == [0; TAG_BYTES],
        };
        if genuine { Ok(()) } else { Err(OpenError::Forged) }
    }
}

/// One key serves 2^26 packet numbers.
///
/// Datagrams are shorter than 64 KiB. So a key protects at most 2^38 blocks, far below the limits of GCM.
const GENERATION_SHIFT: u32 = 26;

const fn generation_of(number: u64) -> u64 {
    number >> GENERATION_SHIFT
}

/// The associated data: the header's bytes and the recipient, which the tag covers in addition to the frame.
///
/// The recipient is not transmitted. Sender and receiver each insert it, zero for "all", so a datagram for one node
/// does not open at another.
fn associated(header: &[u8; Header::BYTES], to: Option<NodeId>) -> [u8; Header::BYTES + 4] {
    let mut bytes = [0; Header::BYTES + 4];
    bytes[..Header::BYTES].copy_from_slice(header);
    bytes[Header::BYTES..].copy_from_slice(&to.map_or(0, NodeId::get).to_be_bytes());
    bytes
}

/// Seals the datagrams of this node's incarnation.
#[derive(Debug)]
pub struct Sealer {
    secret: SessionSecret,
    cipher: Cipher,
    /// The generation that `cipher` belongs to.
    generation: u64,
    header_mac: HeaderMac,
    /// Template for the header of the next datagram.
    header: Header,
}

impl Sealer {
    /// A sealer for one incarnation. Create only one for each: it counts the packet numbers.
    pub fn new(cluster: &ClusterSecret, me: Member) -> Self {
        let secret = cluster.session(me);
        let cipher = secret.generation(0);
        let header = Header {
            suite: cluster.suite(),
            class: Class::Link,
            cluster_tag: cluster.tag(),
            epoch: cluster.epoch(),
            addressed: false,
            relayed: false,
            mac: 0,
            sender: me.node,
            session: me.boot,
            number: 0,
            salt: Salt::default(),
        };
        Self { secret, cipher, generation: 0, header_mac: cluster.header_mac().clone(), header }
    }

    /// Seals the datagrams of `batch` that are not sealed yet, in order.
    ///
    /// `salt` must come from the kernel's random number generator, and must be drawn after the last datagram was added to
    /// the batch. Allocates once every 2^26 datagrams.
    pub fn seal(&mut self, salt: Salt, batch: &mut SealBuffer) {
        let SealBuffer { bytes, drafts } = batch;
        let mut previous = None;
        for draft in drafts.drain(..) {
            if crate::mutant!(NonceSharedByLinks)
                && previous.replace((draft.class, draft.to)) == Some((Class::Link, draft.to))
                && draft.class == Class::Link
            {
                self.header.number -= 1;
            }
            self.seal_one(salt, draft, &mut bytes[draft.start..draft.start + draft.len]);
        }
    }

    fn seal_one(&mut self, salt: Salt, draft: Draft, datagram: &mut [u8]) {
        const LAID_OUT: &str = "a datagram is laid out with room for header and tag";
        let Draft { class, to, relayed, .. } = draft;
        let mut header = Header { class, addressed: to.is_some(), relayed, salt, ..self.header };
        self.header.number += 1;
        if class == Class::Link {
            header.mac = self.header_mac.mac(&header.encode());
        }
        let (head, rest) = datagram.split_first_chunk_mut::<{ Header::BYTES }>().expect(LAID_OUT);
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().expect(LAID_OUT);
        *head = header.encode();
        *tag = self.cipher_for(header.number).seal(header.number, salt, &associated(head, to), text);
    }

    /// Seals with the keys of another cluster key from now on. Packet numbers continue, so that receivers keep their
    /// replay windows, and so that a return to an earlier key repeats no nonce.
    pub fn change_key(&mut self, cluster: &ClusterSecret) {
        self.secret = cluster.session(Member { node: self.header.sender, boot: self.header.session });
        self.generation = generation_of(self.header.number);
        self.cipher = self.secret.generation(self.generation);
        self.header_mac = cluster.header_mac().clone();
        self.header.epoch = cluster.epoch();
    }

    /// Whether `header` belongs to one of the `last` datagrams sealed here. Class, recipient, cluster key and salt are
    /// not compared.
    pub fn has_sealed(&self, header: &Header, last: u64) -> bool {
        let next = self.header.number;
        let Header { class, addressed, relayed, mac, number, epoch, salt, .. } = *header;
        *header == Header { class, addressed, relayed, mac, number, epoch, salt, ..self.header }
            && number < next
            && next - number <= last
    }

    fn cipher_for(&mut self, number: u64) -> &Cipher {
        let generation = generation_of(number);
        if generation != self.generation {
            self.cipher = self.secret.generation(generation);
            self.generation = generation;
        }
        &self.cipher
    }

    /// Continues at `number`, which must not be lower than the next number.
    #[cfg(test)]
    fn skip_to(&mut self, number: u64) {
        assert!(number >= self.header.number);
        self.header.number = number;
    }

    /// Seals a batch of one datagram.
    #[cfg(test)]
    pub(crate) fn seal_alone(
        &mut self,
        salt: Salt,
        class: Class,
        to: Option<NodeId>,
        frame: &[u8],
    ) -> Vec<u8> {
        let mut batch = SealBuffer::default();
        batch.lay_out(class, to, frame);
        self.seal(salt, &mut batch);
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
        let short = HeaderError::TooShort { have: datagram.len() };
        let (head, rest) = datagram.split_first_chunk_mut::<{ Header::BYTES }>().ok_or(short)?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().ok_or(short)?;
        Ok(Self { header: Header::decode(head)?, head: *head, text, tag: *tag })
    }

    /// Length in bytes of the whole datagram.
    pub fn datagram_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.text.len()
    }

    /// Length in bytes of the frame inside.
    pub fn frame_bytes(&self) -> usize {
        self.text.len()
    }

    /// Whether the header was probably made with this cluster key. Only link frames have a header MAC. Without a key,
    /// it has no meaning.
    pub fn has_header_mac(&self, cluster: &ClusterSecret) -> bool {
        cluster.suite() == Suite::Cleartext || cluster.header_mac().mac(&self.head) == self.header.mac
    }

    /// Opens a datagram of a session that is not known (yet), without any state.
    ///
    /// This derives two keys, which costs a few microseconds. There is no replay window, so a replay opens again.
    ///
    /// # Errors
    /// [`OpenError::Forged`].
    pub fn open_once(mut self, cluster: &ClusterSecret, me: NodeId) -> Result<&'d mut [u8], OpenError> {
        let sender = Member { node: self.header.sender, boot: self.header.session };
        let cipher = cluster.session(sender).generation(generation_of(self.header.number));
        self.open(&cipher, me)?;
        Ok(self.text)
    }

    /// Decrypts in place. On error, the buffer's contents are destroyed.
    fn open(&mut self, cipher: &Cipher, me: NodeId) -> Result<(), OpenError> {
        let to = self.header.addressed.then_some(me);
        cipher.open(&self.header, &associated(&self.head, to), self.text, &self.tag)
    }
}

/// The keys of one session that come from one cluster key.
#[derive(Debug)]
struct SessionKeys {
    cluster_key: Fingerprint,
    epoch: u8,
    secret: SessionSecret,
    /// The ciphers of two consecutive generations; the lowest bit of the generation selects the slot. A packet number from a
    /// third generation is accepted only soon after a generation has begun. Then a cipher is derived again.
    ciphers: [Option<(u64, Cipher)>; 2],
}

impl SessionKeys {
    fn new(cluster: &ClusterSecret, member: Member) -> Self {
        Self {
            cluster_key: cluster.fingerprint(),
            epoch: cluster.epoch(),
            secret: cluster.session(member),
            ciphers: [None, None],
        }
    }

    fn open(&mut self, sealed: &mut Sealed<'_>, me: NodeId) -> Result<(), OpenError> {
        if sealed.header.epoch != self.epoch {
            return Err(OpenError::Forged);
        }
        let generation = generation_of(sealed.header.number);
        let slot = usize::from(generation & 1 == 1);
        let cipher = match &mut self.ciphers[slot] {
            Some((have, cipher)) if *have == generation => &*cipher,
            other => &other.insert((generation, self.secret.generation(generation))).1,
        };
        sealed.open(cipher, me)
    }
}

/// Opens the datagrams of one incarnation of another node, each only once.
#[derive(Debug)]
pub struct Opener {
    member: Member,
    /// The keys with which the sender seals.
    keys: SessionKeys,
    /// While the cluster key changes: the keys from after the sender's change, or from before it.
    others: Option<OtherKeys>,
    window: ReplayWindow,
}

/// The second keys of an [`Opener`].
#[derive(Debug)]
struct OtherKeys {
    keys: SessionKeys,
    /// These keys are valid only for packet numbers below this. [`UNUSED`](Self::UNUSED) until the sender has changed to
    /// them.
    below: u64,
}

impl OtherKeys {
    /// No sender reaches this packet number.
    const UNUSED: u64 = u64::MAX;
}

impl Opener {
    /// Opens datagrams of `member` with numbers above `number`. That number and all below it count as received.
    pub fn after(cluster: &ClusterSecret, member: Member, number: u64) -> Self {
        Self {
            member,
            keys: SessionKeys::new(cluster, member),
            others: None,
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

    /// The cluster key with which the sender seals, as far as its datagrams have shown.
    pub const fn cluster_key(&self) -> Fingerprint {
        self.keys.cluster_key
    }

    /// The sender seals with `present` and may change to `next`. Keys from any other cluster key are dropped.
    pub fn expect_change(&mut self, present: &ClusterSecret, next: &ClusterSecret) {
        if self.keys.cluster_key != present.fingerprint() {
            self.keys = SessionKeys::new(present, self.member);
        }
        let keys = SessionKeys::new(next, self.member);
        self.others = Some(OtherKeys { keys, below: OtherKeys::UNUSED });
    }

    /// Ends a change: keeps only the keys with which the sender seals.
    pub fn end_change(&mut self) {
        self.others = None;
    }

    /// Opens a datagram of this session in place.
    ///
    /// The window is checked first, which limits the generations for which keys are derived. The window moves last,
    /// after the tag was verified.
    ///
    /// # Errors
    /// The session is unchanged if the datagram is rejected. The text of a forged datagram is lost.
    pub fn open<'d>(&mut self, mut sealed: Sealed<'d>, me: NodeId) -> Result<&'d mut [u8], OpenError> {
        let number = sealed.header.number;
        self.window.check(number)?;
        if mutant!(WindowMovedUnopened) {
            self.window.mark(number);
        }
        let spare = self.epochs_are_equal().then(|| sealed.text.to_vec());
        if self.keys.open(&mut sealed, me).is_err() {
            if let Some(spare) = spare {
                sealed.text.copy_from_slice(&spare);
            }
            self.try_others(&mut sealed, me)?;
        }
        self.window.mark(number);
        Ok(sealed.text)
    }

    /// Whether both keys have the same epoch, so that the header does not identify the key. The ciphertext must then survive
    /// the first attempt.
    fn epochs_are_equal(&self) -> bool {
        self.others.as_ref().is_some_and(|others| others.keys.epoch == self.keys.epoch)
    }

    /// Tries the second keys. The first datagram that they open shows that the sender has changed to them. The former
    /// keys then open only what was sealed before that and arrives late. So an attacker with the former cluster key
    /// cannot continue the session.
    fn try_others(&mut self, sealed: &mut Sealed<'_>, me: NodeId) -> Result<(), OpenError> {
        let number = sealed.header.number;
        let others = self.others.as_mut().filter(|others| number < others.below).ok_or(OpenError::Forged)?;
        others.keys.open(sealed, me)?;
        if others.below == OtherKeys::UNUSED {
            std::mem::swap(&mut self.keys, &mut others.keys);
            others.below = number;
        }
        Ok(())
    }
}
