//! AES-256-GCM in Rust. It needs no C compiler, and exists in every build: cluster keys are wrapped
//! with it.

use aes_gcm::{
    KeyInit,
    aead::{AeadInOut, array::Array},
};

use super::{Aead, TAG_BYTES};

/// An expanded key of the crate `aes-gcm`, which wipes it.
pub(in crate::crypto) struct Aes256Gcm(aes_gcm::Aes256Gcm);

impl Aead for Aes256Gcm {
    fn new(key: &[u8; 32]) -> Self {
        Self(aes_gcm::Aes256Gcm::new(key.into()))
    }

    fn seal(&self, nonce: [u8; 12], associated: &[u8], text: &mut [u8]) -> [u8; TAG_BYTES] {
        self.0
            .encrypt_inout_detached(&Array(nonce), associated, text.into())
            .expect("a datagram is far below GCM's 64 GiB")
            .into()
    }

    fn open(
        &self,
        nonce: [u8; 12],
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        self.0
            .decrypt_inout_detached(&Array(nonce), associated, text.into(), &Array(*tag))
            .is_ok()
    }
}
