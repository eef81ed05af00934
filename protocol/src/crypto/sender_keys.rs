//! Sender keys: the random keys with which one incarnation of a node seals the ring's frames.
//!
//! A node has two, the current one and the next one, and hands both to each peer. So it can switch
//! to the next one without waiting for any peer. Keys are numbered, and each header names the
//! number of its key.
//!
//! ```text
//! generation = Expand(sender key, "totem generation 1" | packet number >> 26 as u64, 44) = key 32 | iv 12
//! ```

use zeroize::Zeroizing;

use super::{
    Header, KeyId, Salt, Suite, TAG_BYTES,
    aes_gcm::AesGcmCipher,
    hmac::HmacCipher,
    noise::Key,
    secret::{GENERATION_SHIFT, expand},
};

/// The current and the next key of one sender.
#[derive(Debug)]
pub struct SenderKeys {
    suite: Suite,
    /// The number of the current key.
    number: u32,
    keys: [Box<SenderKey>; 2],
}

struct SenderKey {
    secret: Key,
    /// The ciphers of two consecutive generations; the lowest bit of the generation selects the
    /// slot.
    ciphers: [Option<Generation>; 2],
}

struct Generation {
    number: u64,
    cipher: Cipher,
}

/// The cipher of one generation of one key.
#[derive(Debug)]
pub(super) enum Cipher {
    Aes256Gcm(Box<AesGcmCipher>),
    HmacSha256(Box<HmacCipher>),
    Cleartext,
}

impl SenderKeys {
    /// Length of the encoded keys in bytes: the number as a big-endian u32, the current key, and
    /// the next key.
    pub const BYTES: usize = 4 + 2 * 32;

    /// The keys `number` and `number + 1`. Both must be random.
    pub fn new(suite: Suite, number: u32, keys: [Key; 2]) -> Self {
        Self {
            suite,
            number,
            keys: keys.map(SenderKey::new),
        }
    }

    /// The keys of a cluster without protection.
    pub fn cleartext() -> Self {
        Self::new(Suite::Cleartext, 0, Default::default())
    }

    /// The number of the current key.
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// Wipes the current key and switches to the next one. `next` follows that.
    pub fn advance(&mut self, next: Key) {
        self.number += 1;
        self.keys.swap(0, 1);
        self.keys[1] = SenderKey::new(next);
    }

    /// The payload of the handshake.
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(
            [
                &self.number.to_be_bytes()[..],
                &*self.keys[0].secret,
                &*self.keys[1].secret,
            ]
            .concat(),
        )
    }

    /// `None` if the payload is too short. More bytes are ignored.
    pub fn decode(suite: Suite, payload: &[u8]) -> Option<Self> {
        let (number, rest) = payload.split_first_chunk()?;
        let (current, rest) = rest.split_first_chunk()?;
        Some(Self::new(
            suite,
            u32::from_be_bytes(*number),
            [*current, *rest.first_chunk()?].map(Key::new),
        ))
    }

    /// The name of the current key in headers.
    pub(super) const fn id(&self) -> KeyId {
        KeyId::of(self.number)
    }

    /// The cipher for a datagram with this header. `None` if it names neither key.
    pub(super) fn cipher(&mut self, header: &Header) -> Option<&Cipher> {
        let ids = [self.id(), KeyId::of(self.number.wrapping_add(1))];
        let SenderKey { secret, ciphers } =
            &mut *self.keys[ids.iter().position(|id| *id == header.key)?];
        let generation = header.number >> GENERATION_SHIFT;
        let slot = &mut ciphers[usize::from(generation & 1 == 1)];
        slot.take_if(|cached| cached.number != generation);
        let cached = slot.get_or_insert_with(|| Generation {
            number: generation,
            cipher: Cipher::new(self.suite, secret, generation),
        });
        Some(&cached.cipher)
    }
}

impl SenderKey {
    fn new(secret: Key) -> Box<Self> {
        Box::new(Self {
            secret,
            ciphers: [None, None],
        })
    }
}

impl std::fmt::Debug for SenderKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SenderKey(..)")
    }
}

/// Key and IV of one generation.
pub(super) fn material(secret: &Key, generation: u64) -> Zeroizing<[u8; 44]> {
    expand(secret, &[b"totem generation 1", &generation.to_be_bytes()])
}

impl Cipher {
    fn new(suite: Suite, secret: &Key, generation: u64) -> Self {
        match suite {
            Suite::Aes256Gcm => {
                Self::Aes256Gcm(Box::new(AesGcmCipher::new(&material(secret, generation))))
            }
            Suite::HmacSha256 => {
                Self::HmacSha256(Box::new(HmacCipher::new(&material(secret, generation))))
            }
            Suite::Cleartext => Self::Cleartext,
        }
    }

    /// Encrypts `text` in place, if the suite does, and returns the tag.
    pub(super) fn seal(
        &self,
        number: u64,
        salt: Salt,
        associated: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        match self {
            Self::Aes256Gcm(cipher) => cipher.seal(number, salt, associated, text),
            Self::HmacSha256(cipher) => cipher.seal(associated, text),
            Self::Cleartext => [0; TAG_BYTES],
        }
    }

    /// Checks `tag` and decrypts `text` in place. If the tag is wrong, the buffer's contents are
    /// destroyed.
    pub(super) fn open(
        &self,
        header: &Header,
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        match self {
            Self::Aes256Gcm(cipher) => {
                cipher.open(header.number, header.salt, associated, text, tag)
            }
            Self::HmacSha256(cipher) => cipher.open(associated, text, tag),
            Self::Cleartext => *tag == [0; TAG_BYTES],
        }
    }
}
