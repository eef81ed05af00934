//! The header MAC: a cheap check that a node with the cluster key has made a header.
//!
//! To open a datagram of an unknown session, a node derives keys, which takes microseconds. These attempts are rate-limited,
//! so a flood of forged datagrams could lock out a starting node. A header MAC is checked in a small fraction of that time,
//! and only one forged header in 65,536 passes. A header MAC proves nothing else: the tag decides whether a datagram is
//! accepted.
//!
//! A header MAC is the beginning of a CBC-MAC with AES-128 over two blocks. Without a fixed length, that would not be
//! safe.
//!
//! ```text
//! block 1 = version and suite u8 | class u8 | epoch u8 | flags u8 | sender u32 | session u64
//! block 2 = number u64 | salt u64
//! ```

use aes_gcm::{
    KeyInit,
    aes::{Aes128Enc, Block, cipher::BlockCipherEncrypt},
};

use super::Header;

/// Makes and checks the header MACs of one cluster key. The cluster key cannot be derived from it.
#[derive(Clone)]
pub(super) struct HeaderMac(Box<Aes128Enc>);

impl HeaderMac {
    pub(super) fn new(key: &[u8; 16]) -> Self {
        Self(Box::new(Aes128Enc::new(key.into())))
    }

    /// Computes the MAC of an encoded header, ignoring its MAC field.
    pub(super) fn mac(&self, head: &[u8; Header::BYTES]) -> u16 {
        let mut bytes = [0; 16];
        bytes[..2].copy_from_slice(&head[..2]);
        bytes[2..4].copy_from_slice(&head[4..6]);
        bytes[4..].copy_from_slice(&head[8..20]);
        let mut block = Block::from(bytes);
        self.0.encrypt_block(&mut block);
        block.iter_mut().zip(&head[20..]).for_each(|(byte, more)| *byte ^= more);
        self.0.encrypt_block(&mut block);
        u16::from_be_bytes([block[0], block[1]])
    }
}

impl std::fmt::Debug for HeaderMac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HeaderMac(..)")
    }
}
