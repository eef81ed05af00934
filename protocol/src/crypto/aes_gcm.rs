//! The AES-256-GCM suite. The cipher is that of the crate `aes-gcm`.

#[cfg(test)]
mod tests;

use gcm::Aes256Gcm;
use zeroize::Zeroizing;

use super::{Salt, TAG_BYTES};

/// One key with its initialisation vector. The nonce is the vector XOR the lower half of the packet
/// number and the salt.
///
/// The number alone makes the nonce unique in normal operation: one key serves fewer than 2^32
/// numbers. If the sender's memory is rolled back or cloned, numbers repeat, and the salt keeps
/// nonces distinct.
pub(super) struct AesGcmCipher {
    cipher: Aes256Gcm,
    iv: Zeroizing<[u8; 12]>,
}

impl AesGcmCipher {
    /// Uses 32 bytes as the key and 12 as the initialisation vector.
    pub(super) fn new(material: &[u8; 44]) -> Self {
        let (key, rest) = material
            .split_first_chunk::<32>()
            .expect("44 is more than 32");
        let iv = rest.first_chunk::<12>().expect("44 less 32 is 12");
        Self {
            cipher: Aes256Gcm::new(key),
            iv: Zeroizing::new(*iv),
        }
    }

    pub(super) fn seal(
        &self,
        number: u64,
        salt: Salt,
        associated: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        self.cipher.seal(self.nonce(number, salt), associated, text)
    }

    /// If the tag is wrong, the text is lost.
    pub(super) fn open(
        &self,
        number: u64,
        salt: Salt,
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        self.cipher
            .open(self.nonce(number, salt), associated, text, tag)
    }

    pub(super) fn nonce(&self, number: u64, Salt(salt): Salt) -> [u8; 12] {
        let mut nonce = *self.iv;
        let [.., a, b, c, d] = number.to_be_bytes();
        for (byte, bits) in nonce
            .iter_mut()
            .zip([a, b, c, d].into_iter().chain(salt.to_be_bytes()))
        {
            *byte ^= bits;
        }
        nonce
    }
}

impl std::fmt::Debug for AesGcmCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AesGcmCipher(..)")
    }
}
