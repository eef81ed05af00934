//! AES-256-GCM from the crate `aes-gcm`, which uses the CPU's AES instructions if it finds them at
//! run time.
//!
//! Generic code is compiled in the crate that calls it, and this code is 60 times as slow without
//! optimisation. So the calls have a crate of their own, and a development build need not optimise
//! `protocol`.

#![forbid(unsafe_code)]

use aes_gcm::{
    KeyInit,
    aead::{AeadInOut, array::Array},
};

/// One key, expanded. It is wiped from memory when it is dropped.
pub struct Aes256Gcm(aes_gcm::Aes256Gcm);

impl Aes256Gcm {
    /// Expands a key.
    #[must_use]
    pub fn new(key: &[u8; 32]) -> Self {
        Self(aes_gcm::Aes256Gcm::new(key.into()))
    }

    /// Encrypts `text` in place and returns the tag, which also covers `associated`.
    pub fn seal(&self, nonce: [u8; 12], associated: &[u8], text: &mut [u8]) -> [u8; 16] {
        self.0
            .encrypt_inout_detached(&Array(nonce), associated, text.into())
            .expect("a datagram is far below GCM's 64 GiB")
            .into()
    }

    /// Decrypts `text` in place. Returns `false` if the tag is wrong; `text` is then useless.
    #[must_use]
    pub fn open(
        &self,
        nonce: [u8; 12],
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; 16],
    ) -> bool {
        self.0
            .decrypt_inout_detached(&Array(nonce), associated, text.into(), &Array(*tag))
            .is_ok()
    }
}
