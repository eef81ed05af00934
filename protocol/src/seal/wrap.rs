//! A new cluster key on its way to the other nodes, encrypted with the present one.
//!
//! It needs protection of its own: with the suite HMAC-SHA256 frames are not encrypted, and frames stay in memory for a
//! while. Whoever has the present key can open it.
//!
//! | bytes | field       | note                                                             |
//! |--------|-------------|------------------------------------------------------------------|
//! | 0..8   | fingerprint | of the new key; a node that has it already need not open the rest |
//! | 8..20  | nonce       | random                                                           |
//! | 20..   | key         | AES-256-GCM with `Expand(root, "totem wrap 1", 32)`              |
//! | last 16 | tag        | covers the fingerprint, too                                      |

use zeroize::Zeroizing;

use super::{
    ClusterKey, ClusterSecret, Fingerprint, TAG_BYTES,
    aes_gcm::{Aead, portable::Aes256Gcm},
};

/// Bytes before the encrypted key.
const HEAD_BYTES: usize = 20;

impl ClusterSecret {
    /// Encrypts another cluster key with this one. `nonce` must be random.
    pub fn wrap_key(&self, key: &ClusterKey, fingerprint: Fingerprint, nonce: [u8; 12]) -> Vec<u8> {
        let mut wrapped = fingerprint.0.to_be_bytes().to_vec();
        wrapped.extend_from_slice(&nonce);
        wrapped.extend_from_slice(&key.0);
        let (head, text) = wrapped.split_at_mut(HEAD_BYTES);
        let tag = Aes256Gcm::new(&self.wrapping_key()).seal(nonce, &head[..8], text);
        wrapped.extend_from_slice(&tag);
        wrapped
    }

    /// Decrypts a cluster key. `None` if it was not encrypted with this one, or was modified.
    pub fn unwrap_key(&self, wrapped: &[u8]) -> Option<ClusterKey> {
        let (head, rest) = wrapped.split_first_chunk::<HEAD_BYTES>()?;
        let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let (fingerprint, nonce) = head.split_first_chunk::<8>()?;
        let nonce: [u8; 12] = nonce.try_into().ok()?;
        let mut key = Zeroizing::new(text.to_vec());
        let genuine = Aes256Gcm::new(&self.wrapping_key()).open(nonce, fingerprint, &mut key, tag);
        genuine.then_some(ClusterKey(key))
    }
}

impl Fingerprint {
    /// The fingerprint of a wrapped key, not authenticated.
    pub fn of_wrapped(wrapped: &[u8]) -> Option<Self> {
        wrapped.first_chunk().map(|bytes| Self(u64::from_be_bytes(*bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::Protection;

    fn secret(key: u8) -> ClusterSecret {
        let key = ClusterKey(Zeroizing::new(vec![key; 32]));
        ClusterSecret::new(&Protection::HmacSha256(key), "alpha")
    }

    #[test]
    fn a_wrapped_key_opens_with_the_present_one_only() {
        let next = ClusterKey(Zeroizing::new((0..=255).collect()));
        let fingerprint = Fingerprint(0x0102_0304_0506_0708);
        let wrapped = secret(7).wrap_key(&next, fingerprint, [9; 12]);
        assert_eq!(wrapped.len(), 20 + 256 + 16);
        assert_eq!(wrapped[..20], [1, 2, 3, 4, 5, 6, 7, 8, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9]);
        assert!(!wrapped.windows(8).any(|window| window == &next.0[16..24]), "the key is hidden");
        assert_eq!(Fingerprint::of_wrapped(&wrapped), Some(fingerprint));
        assert_eq!(secret(7).unwrap_key(&wrapped).expect("the same key").0, next.0);
        assert!(secret(8).unwrap_key(&wrapped).is_none());
        for at in 0..wrapped.len() {
            let mut changed = wrapped.clone();
            changed[at] ^= 1;
            assert!(secret(7).unwrap_key(&changed).is_none(), "byte {at}");
            assert!(secret(7).unwrap_key(&wrapped[..at]).is_none(), "{at} bytes");
        }
    }
}
