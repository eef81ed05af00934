//! Derivation of the key of each generation of a session from the cluster's key, with HKDF-SHA256 (RFC 5869).
//!
//! ```text
//! root        = Extract(salt = cluster name, key)
//! session     = Expand(root,    "totem session 1"    | suite u8 | sender u32 | boot u64, 32)
//! generation  = Expand(session, "totem generation 1" | number >> 26 as u64, 44) = key 32 | iv 12
//! fingerprint = Expand(root,    "totem fingerprint 1", 8)
//! epoch       = first byte of the fingerprint
//! stamp key   = Expand(root,    "totem stamp 1", 16)
//! tag         = first two bytes of Expand(Extract(salt = "totem cluster tag 1", cluster name), "", 2)
//! ```
//!
//! Numbers are big-endian. The suite is part of the derivation, so no key is used with two algorithms. Keys are wiped
//! from memory when they are dropped.

use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::{Zeroize, Zeroizing};

use super::{
    Cipher, ClusterKey, Header, Protection, Suite, TAG_BYTES,
    aes_gcm::{Aead, AesGcmCipher, portable::Aes256Gcm},
    header_mac::HeaderMac,
    hmac::HmacCipher,
};
use crate::identity::Member;

/// Identifies a cluster key without revealing it. Equal keys have equal fingerprints in one cluster, and different ones in
/// clusters with other names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// The fingerprint of a wrapped key, not authenticated.
    pub fn of_wrapped(wrapped: &[u8]) -> Option<Self> {
        wrapped.first_chunk().map(|bytes| Self(u64::from_be_bytes(*bytes)))
    }
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The secret that all nodes of one cluster share.
pub struct ClusterSecret {
    suite: Suite,
    tag: u16,
    fingerprint: Fingerprint,
    root: Zeroizing<[u8; 32]>,
    header_mac: HeaderMac,
}

impl ClusterSecret {
    /// Derives the root from the key and the cluster's name. Cleartext has no key, and does not use the root.
    pub fn new(protection: &Protection, cluster_name: &str) -> Self {
        let key = protection.key().map_or(&[][..], |key| key.0.as_slice());
        let (mut extracted, _) = Hkdf::<Sha256>::extract(Some(cluster_name.as_bytes()), key);
        let mut root = Zeroizing::new([0; 32]);
        root.copy_from_slice(&extracted);
        extracted.as_mut_slice().zeroize();
        let fingerprint = match protection {
            Protection::Cleartext => 0,
            _ => u64::from_be_bytes(*expand::<8>(&root, &[b"totem fingerprint 1"])),
        };
        Self {
            suite: protection.suite(),
            tag: cluster_tag(cluster_name),
            fingerprint: Fingerprint(fingerprint),
            header_mac: HeaderMac::new(&expand(&root, &[b"totem stamp 1"])),
            root,
        }
    }

    /// The cluster's suite.
    pub const fn suite(&self) -> Suite {
        self.suite
    }

    /// The cluster's tag in headers.
    pub const fn tag(&self) -> u16 {
        self.tag
    }

    /// Fingerprint of the key; zero without a key.
    pub const fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The byte in headers that selects the key. Two keys have the same byte once in 256 times.
    pub const fn epoch(&self) -> u8 {
        self.fingerprint.0.to_be_bytes()[0]
    }

    /// Makes header MACs with this key.
    pub(super) const fn header_mac(&self) -> &HeaderMac {
        &self.header_mac
    }

    /// A verifier for the headers of link frames made with this key. It cannot open them.
    pub(crate) fn sign(&self) -> KeySign {
        KeySign { epoch: self.epoch(), header_mac: self.header_mac.clone() }
    }

    /// Encrypts another cluster key with this one. `nonce` must be random.
    ///
    /// A key needs protection of its own on its way to the other nodes: with the suite HMAC-SHA256 frames are not
    /// encrypted, and frames stay in memory for a while. Anyone with the current key can decrypt it.
    ///
    /// | bytes | field       | note                                                             |
    /// |--------|-------------|------------------------------------------------------------------|
    /// | 0..8   | fingerprint | of the new key; a node that has it already need not open the rest |
    /// | 8..20  | nonce       | random                                                           |
    /// | 20..   | key         | AES-256-GCM with `Expand(root, "totem wrap 1", 32)`              |
    /// | last 16 | tag        | covers the fingerprint, too                                      |
    pub fn wrap_key(&self, key: &ClusterKey, fingerprint: Fingerprint, nonce: [u8; 12]) -> Vec<u8> {
        let mut wrapped = fingerprint.0.to_be_bytes().to_vec();
        wrapped.extend_from_slice(&nonce);
        wrapped.extend_from_slice(&key.0);
        let (head, text) = wrapped.split_at_mut(WRAP_HEAD_BYTES);
        let tag = Aes256Gcm::new(&self.wrapping_key()).seal(nonce, &head[..8], text);
        wrapped.extend_from_slice(&tag);
        wrapped
    }

    /// Decrypts a cluster key. `None` if it was not encrypted with this one, or was modified.
    pub fn unwrap_key(&self, wrapped: &[u8]) -> Option<ClusterKey> {
        let (head, rest) = wrapped.split_first_chunk::<WRAP_HEAD_BYTES>()?;
        let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let (fingerprint, nonce) = head.split_first_chunk::<8>()?;
        let nonce: [u8; 12] = nonce.try_into().ok()?;
        let mut key = Zeroizing::new(text.to_vec());
        let genuine = Aes256Gcm::new(&self.wrapping_key()).open(nonce, fingerprint, &mut key, tag);
        genuine.then_some(ClusterKey(key))
    }

    /// The key that encrypts another cluster key.
    fn wrapping_key(&self) -> Zeroizing<[u8; 32]> {
        expand(&self.root, &[b"totem wrap 1"])
    }

    /// The secret of one incarnation of one node.
    pub(super) fn session(&self, member: Member) -> SessionSecret {
        let mut info = [0; 13];
        info[0] = self.suite.code();
        info[1..5].copy_from_slice(&member.node.get().to_be_bytes());
        info[5..].copy_from_slice(&member.boot.0.to_be_bytes());
        SessionSecret { suite: self.suite, secret: expand(&self.root, &[b"totem session 1", &info]) }
    }
}

impl std::fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterSecret").field("suite", &self.suite).finish_non_exhaustive()
    }
}

/// Recognises a cluster key that is not accepted any more. No other key can be derived from it.
#[derive(Clone, Debug)]
pub(crate) struct KeySign {
    epoch: u8,
    header_mac: HeaderMac,
}

impl KeySign {
    /// Whether the header of this link frame was made with the key. One forged header in 2^24 matches by chance.
    pub(crate) fn is_on(&self, header: &Header) -> bool {
        header.epoch == self.epoch && self.header_mac.mac(&header.encode()) == header.mac
    }
}

/// The secret from which one incarnation's ciphers are derived.
pub(super) struct SessionSecret {
    suite: Suite,
    secret: Zeroizing<[u8; 32]>,
}

impl SessionSecret {
    /// The cipher of one generation.
    pub(super) fn generation(&self, generation: u64) -> Cipher {
        let material = || self.material(generation);
        match self.suite {
            Suite::Aes256Gcm => Cipher::Aes256Gcm(Box::new(AesGcmCipher::new(&material()))),
            Suite::HmacSha256 => Cipher::HmacSha256(Box::new(HmacCipher::new(&material()))),
            Suite::Cleartext => Cipher::Cleartext,
        }
    }

    /// Key and IV of one generation.
    pub(super) fn material(&self, generation: u64) -> Zeroizing<[u8; 44]> {
        expand(&self.secret, &[b"totem generation 1", &generation.to_be_bytes()])
    }
}

impl std::fmt::Debug for SessionSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SessionSecret(..)")
    }
}

/// Bytes before the encrypted key in a wrapped key.
const WRAP_HEAD_BYTES: usize = 20;

fn cluster_tag(cluster_name: &str) -> u16 {
    let mut tag = [0; 2];
    Hkdf::<Sha256>::new(Some(b"totem cluster tag 1"), cluster_name.as_bytes())
        .expand(&[], &mut tag)
        .expect("two bytes are within HKDF's limit");
    u16::from_be_bytes(tag)
}

fn expand<const N: usize>(secret: &[u8; 32], info: &[&[u8]]) -> Zeroizing<[u8; N]> {
    let mut derived = Zeroizing::new([0; N]);
    Hkdf::<Sha256>::from_prk(secret)
        .expect("32 bytes are a key for SHA-256")
        .expand_multi_info(info, derived.as_mut_slice())
        .expect("a few dozen bytes are within HKDF's limit");
    derived
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{BootId, NodeId};

    #[test]
    fn other_names_give_other_tags() {
        assert_ne!(cluster_tag("alpha"), cluster_tag("beta"));
    }

    #[test]
    fn every_part_of_the_derivation_matters() {
        let derive = |suite: fn(ClusterKey) -> Protection, key: u8, name: &str, node, boot, generation| {
            let protection = suite(ClusterKey(Zeroizing::new(vec![key; 32])));
            let member = Member { node: NodeId::new(node).unwrap(), boot: BootId(boot) };
            *ClusterSecret::new(&protection, name).session(member).material(generation)
        };
        let all = [
            derive(Protection::Aes256Gcm, 1, "a", 1, 1, 0),
            derive(Protection::HmacSha256, 1, "a", 1, 1, 0),
            derive(Protection::Aes256Gcm, 2, "a", 1, 1, 0),
            derive(Protection::Aes256Gcm, 1, "b", 1, 1, 0),
            derive(Protection::Aes256Gcm, 1, "a", 2, 1, 0),
            derive(Protection::Aes256Gcm, 1, "a", 1, 2, 0),
            derive(Protection::Aes256Gcm, 1, "a", 1, 1, 1),
        ];
        for (i, one) in all.iter().enumerate() {
            for other in &all[i + 1..] {
                assert_ne!(one[..32], other[..32]);
                assert_ne!(one[32..], other[32..]);
            }
        }
    }

    #[test]
    fn a_fingerprint_belongs_to_one_key_of_one_cluster() {
        let secret = |key: u8, name| {
            ClusterSecret::new(&Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![key; 32]))), name)
        };
        // Computed with an HMAC-SHA256 of another implementation.
        assert_eq!(secret(7, "alpha").fingerprint().to_string(), "aab80f2f6d4bc0e7");
        assert_eq!(secret(7, "alpha").epoch(), 0xaa);
        assert_ne!(secret(7, "alpha").fingerprint(), secret(8, "alpha").fingerprint());
        assert_ne!(secret(7, "alpha").fingerprint(), secret(7, "beta").fingerprint());
        assert_eq!(ClusterSecret::new(&Protection::Cleartext, "alpha").fingerprint(), Fingerprint(0));
    }

    #[test]
    fn secrets_are_not_printed() {
        let protection = Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![0x5a; 32])));
        let secret = ClusterSecret::new(&protection, "a");
        let member = Member { node: NodeId::new(1).unwrap(), boot: BootId(1) };
        assert_eq!(format!("{secret:?}"), "ClusterSecret { suite: Aes256Gcm, .. }");
        assert_eq!(format!("{:?}", secret.session(member)), "SessionSecret(..)");
        assert_eq!(format!("{protection:?}"), "Aes256Gcm(ClusterKey(..))");
    }

    fn wrapping_secret(key: u8) -> ClusterSecret {
        let key = ClusterKey(Zeroizing::new(vec![key; 32]));
        ClusterSecret::new(&Protection::HmacSha256(key), "alpha")
    }

    #[test]
    fn a_wrapped_key_opens_with_the_present_one_only() {
        let next = ClusterKey(Zeroizing::new((0..=255).collect()));
        let fingerprint = Fingerprint(0x0102_0304_0506_0708);
        let wrapped = wrapping_secret(7).wrap_key(&next, fingerprint, [9; 12]);
        assert_eq!(wrapped.len(), 20 + 256 + 16);
        assert_eq!(wrapped[..20], [1, 2, 3, 4, 5, 6, 7, 8, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9]);
        assert!(!wrapped.windows(8).any(|window| window == &next.0[16..24]), "the key is hidden");
        assert_eq!(Fingerprint::of_wrapped(&wrapped), Some(fingerprint));
        assert_eq!(wrapping_secret(7).unwrap_key(&wrapped).expect("the same key").0, next.0);
        assert!(wrapping_secret(8).unwrap_key(&wrapped).is_none());
        for at in 0..wrapped.len() {
            let mut changed = wrapped.clone();
            changed[at] ^= 1;
            assert!(wrapping_secret(7).unwrap_key(&changed).is_none(), "byte {at}");
            assert!(wrapping_secret(7).unwrap_key(&wrapped[..at]).is_none(), "{at} bytes");
        }
    }
}
