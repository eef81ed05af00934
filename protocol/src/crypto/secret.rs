//! What is derived from the cluster key, with HKDF-SHA256 (RFC 5869), and how random keys are
//! drawn.
//!
//! ```text
//! root           = Extract(salt = cluster name, key)
//! link key       = Expand(root, "totem link 1", 32)
//! pre-shared key = Expand(root, "totem noise 1", 32)
//! wrapping key   = Expand(root, "totem wrap 1", 32)
//! fingerprint    = Expand(root, "totem fingerprint 1", 8)
//! tag            = Expand(Extract(salt = "totem cluster tag 1", cluster name), "", 2)
//! link frames    = HMAC(link key, sender u32 | incarnation u64 | packet number >> 26 as u64)
//! ```
//!
//! Keys are wiped from memory when they are dropped. They live on the heap, so that moving them
//! leaves no copies.

use gcm::Aes256Gcm;
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{
    ClusterKey, Header, KeyId, Protection, Suite, TAG_BYTES, aes_gcm::AesGcmCipher, noise::Key,
};

/// One cipher key serves 2^26 packet numbers.
///
/// Datagrams are shorter than 64 KiB. So a key protects at most 2^38 blocks, far below the limits
/// of GCM.
pub(super) const GENERATION_SHIFT: u32 = 26;

/// Returns random bytes from the kernel. A simulation may return a constant: the keys then differ,
/// but are not secret.
pub type Entropy = fn() -> Key;

/// Identifies a cluster key without revealing it. Equal keys have equal fingerprints in one
/// cluster, and different ones in clusters with other names.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// The fingerprint of a wrapped key, not authenticated.
    pub fn of_wrapped(wrapped: &[u8]) -> Option<Self> {
        wrapped
            .first_chunk()
            .map(|bytes| Self(u64::from_be_bytes(*bytes)))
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
    keys: Box<DerivedKeys>,
}

struct DerivedKeys {
    /// With its inner hashes computed.
    link: Hmac<Sha256>,
    pre_shared: Key,
    wrapping: Key,
}

impl ClusterSecret {
    /// Derives the keys from the cluster's key and name. Cleartext has no key, and does not use
    /// them.
    pub fn new(protection: &Protection, cluster_name: &str) -> Self {
        let secret = Self::derive(protection, cluster_name);
        wipe_stack();
        secret
    }

    /// Not inlined, so that its copies of keys lie below the stack frame of `new`, where
    /// `wipe_stack` reaches them.
    #[inline(never)]
    fn derive(protection: &Protection, cluster_name: &str) -> Self {
        let key = protection.key().map_or(&[][..], |key| key.0.as_slice());
        let root = Key::new(
            Hkdf::<Sha256>::extract(Some(cluster_name.as_bytes()), key)
                .0
                .into(),
        );
        let fingerprint = match protection {
            Protection::Cleartext => 0,
            _ => u64::from_be_bytes(*expand::<8>(&root, &[b"totem fingerprint 1"])),
        };
        let [link, pre_shared, wrapping] = ["totem link 1", "totem noise 1", "totem wrap 1"]
            .map(|label| expand(&root, &[label.as_bytes()]));
        let link = Hmac::new_from_slice(&*link).expect("HMAC takes keys of any length");
        Self {
            suite: protection.suite(),
            tag: cluster_tag(cluster_name),
            fingerprint: Fingerprint(fingerprint),
            keys: Box::new(DerivedKeys {
                link,
                pre_shared,
                wrapping,
            }),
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

    /// The name of the key in headers.
    pub const fn id(&self) -> KeyId {
        let [a, b, c, ..] = self.fingerprint.0.to_be_bytes();
        KeyId([a, b, c])
    }

    /// The pre-shared key of the handshakes between nodes.
    pub fn pre_shared_key(&self) -> &Key {
        &self.keys.pre_shared
    }

    /// Encrypts a link frame in place, and returns its tag.
    pub(super) fn seal_link(
        &self,
        header: &Header,
        associated: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        self.link_cipher(header).map_or([0; TAG_BYTES], |cipher| {
            cipher.seal(header.number, header.salt, associated, text)
        })
    }

    /// Decrypts a link frame in place. Returns whether it is authentic.
    pub(super) fn open_link(
        &self,
        header: &Header,
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        self.link_cipher(header)
            .map_or(*tag == [0; TAG_BYTES], |cipher| {
                cipher.open(header.number, header.salt, associated, text, tag)
            })
    }

    /// Two blocks of SHA-256 and a key schedule. That is cheap enough to do for each link frame,
    /// and to keep nothing.
    /// `None` in a cleartext cluster, whose tags are all zero.
    fn link_cipher(&self, header: &Header) -> Option<AesGcmCipher> {
        (self.suite != Suite::Cleartext).then(|| {
            let key = (self.keys.link.clone())
                .chain_update(header.sender.get().to_be_bytes())
                .chain_update(header.session.0.to_be_bytes())
                .chain_update((header.number >> GENERATION_SHIFT).to_be_bytes());
            // The IV, the last 12 bytes, stays zero. Packet number and salt make the nonce unique.
            let mut material = [0; 44];
            material[..32].copy_from_slice(&key.finalize().into_bytes());
            AesGcmCipher::new(&material)
        })
    }

    /// Encrypts another cluster key with this one. `nonce` must be random.
    ///
    /// The frames that carry it are encrypted with sender keys. But they stay in memory for a
    /// while, the key is stored in this form until it is used, and the suite HMAC-SHA256 does not
    /// encrypt frames.
    ///
    /// | bytes | field       | note                                                             |
    /// |--------|-------------|------------------------------------------------------------------|
    /// | 0..8   | fingerprint | of the new key; a node that has it already need not open the rest |
    /// | 8..20  | nonce       | random                                                           |
    /// | 20..   | key         | AES-256-GCM with the wrapping key                                |
    /// | last 16 | tag        | covers the fingerprint, too                                      |
    pub fn wrap_key(&self, key: &ClusterKey, fingerprint: Fingerprint, nonce: [u8; 12]) -> Vec<u8> {
        let mut wrapped = Vec::with_capacity(WRAP_HEAD_BYTES + key.0.len() + TAG_BYTES);
        wrapped.extend_from_slice(&fingerprint.0.to_be_bytes());
        wrapped.extend_from_slice(&nonce);
        wrapped.extend_from_slice(&key.0);
        let (head, text) = wrapped.split_at_mut(WRAP_HEAD_BYTES);
        let tag = Aes256Gcm::new(&self.keys.wrapping).seal(nonce, &head[..8], text);
        wipe_stack();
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
        let genuine = Aes256Gcm::new(&self.keys.wrapping).open(nonce, fingerprint, &mut key, tag);
        wipe_stack();
        genuine.then_some(ClusterKey(key))
    }
}

impl std::fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterSecret")
            .field("suite", &self.suite)
            .finish_non_exhaustive()
    }
}

/// A random key that also depends on `context`.
pub(crate) fn draw(entropy: Entropy, context: &[&[u8]]) -> Key {
    expand(&entropy(), context)
}

/// Overwrites the stack below the caller, where ciphers and hashes leave copies of their keys.
pub(crate) fn wipe_stack() {
    zeroize::zeroize_stack::<{ 32 * 1024 }>();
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

pub(super) fn expand<const N: usize>(secret: &[u8; 32], info: &[&[u8]]) -> Zeroizing<[u8; N]> {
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

    #[test]
    fn other_names_give_other_tags() {
        assert_ne!(cluster_tag("alpha"), cluster_tag("beta"));
    }

    #[test]
    fn every_part_of_the_derivation_matters() {
        let derive = |key: u8, name: &str| {
            let keys = ClusterSecret::new(
                &Protection::Aes256Gcm(ClusterKey(vec![key; 32].into())),
                name,
            )
            .keys;
            [
                keys.link.finalize().into_bytes().into(),
                *keys.pre_shared,
                *keys.wrapping,
            ]
        };
        let all = [derive(1, "a"), derive(2, "a"), derive(1, "b")];
        assert_eq!(
            all.as_flattened()
                .iter()
                .collect::<std::collections::BTreeSet<_>>()
                .len(),
            9
        );
    }

    #[test]
    fn a_fingerprint_belongs_to_one_key_of_one_cluster() {
        let secret = |key: u8, name| {
            ClusterSecret::new(
                &Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![key; 32]))),
                name,
            )
        };
        // Computed with an HMAC-SHA256 of another implementation.
        assert_eq!(
            secret(7, "alpha").fingerprint().to_string(),
            "aab80f2f6d4bc0e7"
        );
        assert_eq!(secret(7, "alpha").id(), KeyId([0xaa, 0xb8, 0x0f]));
        assert_ne!(
            secret(7, "alpha").fingerprint(),
            secret(8, "alpha").fingerprint()
        );
        assert_ne!(
            secret(7, "alpha").fingerprint(),
            secret(7, "beta").fingerprint()
        );
        assert_eq!(
            ClusterSecret::new(&Protection::Cleartext, "alpha").fingerprint(),
            Fingerprint(0)
        );
    }

    #[test]
    fn secrets_are_not_printed() {
        let protection = Protection::Aes256Gcm(ClusterKey(Zeroizing::new(vec![0x5a; 32])));
        let secret = ClusterSecret::new(&protection, "a");
        assert_eq!(
            format!("{secret:?}"),
            "ClusterSecret { suite: Aes256Gcm, .. }"
        );
        let keys = crate::crypto::SenderKeys::new(
            Suite::Aes256Gcm,
            1,
            [0x5a; 2].map(|byte| Key::new([byte; 32])),
        );
        assert!(format!("{keys:?}").ends_with("keys: [SenderKey(..), SenderKey(..)] }"));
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
        assert_eq!(
            wrapped[..20],
            [1, 2, 3, 4, 5, 6, 7, 8, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9]
        );
        assert!(
            !wrapped.windows(8).any(|window| window == &next.0[16..24]),
            "the key is hidden"
        );
        assert_eq!(Fingerprint::of_wrapped(&wrapped), Some(fingerprint));
        assert_eq!(
            wrapping_secret(7)
                .unwrap_key(&wrapped)
                .expect("the same key")
                .0,
            next.0
        );
        assert!(wrapping_secret(8).unwrap_key(&wrapped).is_none());
        for at in 0..wrapped.len() {
            let mut changed = wrapped.clone();
            changed[at] ^= 1;
            assert!(
                wrapping_secret(7).unwrap_key(&changed).is_none(),
                "byte {at}"
            );
            assert!(
                wrapping_secret(7).unwrap_key(&wrapped[..at]).is_none(),
                "{at} bytes"
            );
        }
    }
}
