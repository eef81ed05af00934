//! AES-256-GCM in assembler, written for the instructions of each CPU.

use std::hint::black_box;

use ring_crypto::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, Tag, UnboundKey};

use super::{Aead, TAG_BYTES};

/// An expanded key of the crate `ring`.
pub(in crate::crypto) struct Aes256Gcm(LessSafeKey);

impl Aes256Gcm {
    /// Overwrites the key with a dummy key. `ring` itself leaves keys in memory.
    pub(super) fn wipe(&mut self) {
        self.0 = expand(&[0; 32]);
        // Keeps the compiler from optimising away the write above.
        black_box(&mut self.0);
    }
}

impl Drop for Aes256Gcm {
    fn drop(&mut self) {
        self.wipe();
    }
}

impl Aead for Aes256Gcm {
    fn new(key: &[u8; 32]) -> Self {
        Self(expand(key))
    }

    fn seal(&self, nonce: [u8; 12], associated: &[u8], text: &mut [u8]) -> [u8; TAG_BYTES] {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self
            .0
            .seal_in_place_separate_tag(nonce, Aad::from(associated), text);
        let tag = tag.expect("a datagram is far below GCM's 64 GiB");
        *tag.as_ref()
            .first_chunk()
            .expect("a tag of GCM has 16 bytes")
    }

    fn open(
        &self,
        nonce: [u8; 12],
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        let nonce = Nonce::assume_unique_for_key(nonce);
        self.0
            .open_in_place_separate_tag(nonce, Aad::from(associated), Tag::from(*tag), text, 0..)
            .is_ok()
    }
}

fn expand(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("32 bytes are a key of AES-256"))
}
