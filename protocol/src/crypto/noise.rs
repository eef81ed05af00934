//! `Noise_NNpsk0_25519_AESGCM_SHA256` (<https://noiseprotocol.org/noise.html>), as implemented by
//! `snow`.
//!
//! ```text
//!   -> psk, e
//!   <- e, ee
//! ```
//!
//! The payload of the first message is protected by the pre-shared key alone, and can be replayed.
//! The payload of the second message, and all transport messages, also depend on both ephemeral
//! keys: they have forward secrecy.
//!
//! This module adds two things to `snow`: the caller supplies the ephemeral key, so that the crate
//! stays free of I/O, and keys are overwritten when they are dropped.

use std::hint::black_box;

use curve25519_dalek::MontgomeryPoint;
use snow::{
    Builder, HandshakeState, TransportState,
    params::{CipherChoice, DHChoice, HashChoice},
    resolvers::{CryptoResolver, DefaultResolver},
    types::{Cipher, Dh, Hash, Random},
};
use zeroize::Zeroizing;

use super::TAG_BYTES;

const PROTOCOL: &str = "Noise_NNpsk0_25519_AESGCM_SHA256";

/// Bytes that a handshake message adds to its payload: a public key and a tag.
pub const HANDSHAKE_OVERHEAD_BYTES: usize = 32 + TAG_BYTES;

/// The longest Noise message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 65_535;

/// A pre-shared or an ephemeral key.
pub type Key = Zeroizing<[u8; 32]>;

/// The side of a handshake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// Writes the first message.
    Initiator,
    /// Writes the second message.
    Responder,
}

/// A message is not authentic, is too long, or is out of turn. The state is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the Noise message is not valid")]
pub struct NoiseError;

/// One side of one handshake.
#[derive(Debug)]
pub struct Handshake(Box<HandshakeState>);

impl Handshake {
    /// Both sides need the same `psk` and `prologue`. `ephemeral` must be random, and is used for
    /// this handshake only.
    pub fn new(role: Role, psk: &Key, prologue: &[u8], ephemeral: &Key) -> Self {
        Self(Box::new(build(role, psk, prologue, ephemeral)))
    }

    /// The next message of this side.
    ///
    /// # Errors
    /// If it is the other side's turn, or the payload is too long.
    pub fn write(&mut self, payload: &[u8]) -> Result<Vec<u8>, NoiseError> {
        let mut message = vec![0; payload.len() + HANDSHAKE_OVERHEAD_BYTES];
        self.0
            .write_message(payload, &mut message)
            .map_err(|_| NoiseError)?;
        Ok(message)
    }

    /// The payload of the other side's message.
    ///
    /// # Errors
    /// [`NoiseError`].
    pub fn read(&mut self, message: &[u8]) -> Result<Zeroizing<Vec<u8>>, NoiseError> {
        decrypt(message, |payload| self.0.read_message(message, payload))
    }

    /// Continues with transport messages.
    ///
    /// # Errors
    /// If the handshake is not complete.
    pub fn into_transport(mut self) -> Result<Transport, NoiseError> {
        self.take()
            .into_transport_mode()
            .map(Transport)
            .map_err(|_| NoiseError)
    }

    /// Leaves a state without secrets on the heap.
    fn take(&mut self) -> HandshakeState {
        let blank = build(Role::Initiator, &Key::default(), &[], &Key::default());
        let state = std::mem::replace(&mut *self.0, blank);
        // Keeps the compiler from removing the overwrite as a dead store.
        black_box(&self.0);
        state
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.take();
    }
}

/// The messages after a handshake. They must be read in the order in which they were written.
#[derive(Debug)]
pub struct Transport(TransportState);

impl Transport {
    /// Encrypts a message.
    ///
    /// # Errors
    /// If the result would be longer than [`MESSAGE_BYTES_MAX`].
    pub fn write(&mut self, payload: &[u8]) -> Result<Vec<u8>, NoiseError> {
        let mut message = vec![0; payload.len() + TAG_BYTES];
        self.0
            .write_message(payload, &mut message)
            .map_err(|_| NoiseError)?;
        Ok(message)
    }

    /// Decrypts a message.
    ///
    /// # Errors
    /// [`NoiseError`].
    pub fn read(&mut self, message: &[u8]) -> Result<Zeroizing<Vec<u8>>, NoiseError> {
        decrypt(message, |payload| self.0.read_message(message, payload))
    }
}

fn decrypt(
    message: &[u8],
    read: impl FnOnce(&mut [u8]) -> Result<usize, snow::Error>,
) -> Result<Zeroizing<Vec<u8>>, NoiseError> {
    let mut payload = Zeroizing::new(vec![0; message.len()]);
    let bytes = read(&mut payload).map_err(|_| NoiseError)?;
    payload.truncate(bytes);
    Ok(payload)
}

fn build(role: Role, psk: &Key, prologue: &[u8], ephemeral: &Key) -> HandshakeState {
    let built = PROTOCOL.parse().and_then(|params| {
        let resolver = Box::new(Resolver(ephemeral.clone()));
        let builder = Builder::with_resolver(params, resolver)
            .psk(0, psk)?
            .prologue(prologue)?;
        match role {
            Role::Initiator => builder.build_initiator(),
            Role::Responder => builder.build_responder(),
        }
    });
    built.expect("snow is built with the primitives of this protocol")
}

/// The primitives of `snow`, and one ephemeral key in place of a random number generator.
struct Resolver(Key);

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Self(self.0.clone())))
    }

    fn resolve_dh(&self, _: &DHChoice) -> Option<Box<dyn Dh>> {
        Some(Box::new(X25519::default()))
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        Some(Box::new(WipedCipher(
            DefaultResolver.resolve_cipher(choice)?,
        )))
    }
}

impl Random for Resolver {
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), snow::Error> {
        *<&mut [u8; 32]>::try_from(bytes).map_err(|_| snow::Error::Rng)? = *self.0;
        Ok(())
    }
}

/// What `snow` does with the same crate, but the private key is wiped.
#[derive(Default)]
struct X25519 {
    private: Key,
    public: [u8; 32],
}

impl Dh for X25519 {
    fn name(&self) -> &'static str {
        "25519"
    }

    fn pub_len(&self) -> usize {
        32
    }

    fn priv_len(&self) -> usize {
        32
    }

    fn set(&mut self, key: &[u8]) {
        self.private.copy_from_slice(key);
        self.public = MontgomeryPoint::mul_base_clamped(*self.private).0;
    }

    fn generate(&mut self, random: &mut dyn Random) -> Result<(), snow::Error> {
        let mut key = Key::default();
        random.try_fill_bytes(&mut *key).map(|()| self.set(&*key))
    }

    fn pubkey(&self) -> &[u8] {
        &self.public
    }

    fn privkey(&self) -> &[u8] {
        &*self.private
    }

    fn dh(&self, public: &[u8], out: &mut [u8]) -> Result<(), snow::Error> {
        let (public, out) = public
            .first_chunk()
            .zip(out.first_chunk_mut())
            .ok_or(snow::Error::Dh)?;
        *out = MontgomeryPoint(*public).mul_clamped(*self.private).0;
        Ok(())
    }
}

struct WipedCipher(Box<dyn Cipher>);

impl Cipher for WipedCipher {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn set(&mut self, key: &[u8; 32]) {
        self.0.set(key);
    }

    fn encrypt(&self, nonce: u64, associated: &[u8], text: &[u8], out: &mut [u8]) -> usize {
        self.0.encrypt(nonce, associated, text, out)
    }

    fn decrypt(
        &self,
        nonce: u64,
        associated: &[u8],
        text: &[u8],
        out: &mut [u8],
    ) -> Result<usize, snow::Error> {
        self.0.decrypt(nonce, associated, text, out)
    }
}

impl Drop for WipedCipher {
    fn drop(&mut self) {
        self.0.set(&[0; 32]);
        black_box(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(role: Role, psk: u8, prologue: &[u8], ephemeral: u8) -> Handshake {
        Handshake::new(
            role,
            &Key::new([psk; 32]),
            prologue,
            &Key::new([ephemeral; 32]),
        )
    }

    #[test]
    fn both_sides_need_the_same_key_and_prologue() {
        let first = side(Role::Initiator, 1, b"a", 2).write(b"one").unwrap();
        assert_eq!(
            side(Role::Responder, 9, b"a", 3).read(&first),
            Err(NoiseError)
        );
        assert_eq!(
            side(Role::Responder, 1, b"b", 3).read(&first),
            Err(NoiseError)
        );
        assert_eq!(
            *side(Role::Responder, 1, b"a", 3).read(&first).unwrap(),
            b"one"
        );
    }

    #[test]
    fn only_the_initiator_reads_the_second_message_and_a_forged_one_changes_nothing() {
        let (mut initiator, mut responder) = (
            side(Role::Initiator, 1, b"", 2),
            side(Role::Responder, 1, b"", 3),
        );
        responder.read(&initiator.write(b"").unwrap()).unwrap();
        let second = responder.write(b"secret").unwrap();

        let mut listener = side(Role::Initiator, 1, b"", 4);
        listener.write(b"").unwrap();
        assert_eq!(listener.read(&second), Err(NoiseError));
        for bytes in 0..second.len() {
            assert_eq!(initiator.read(&second[..bytes]), Err(NoiseError));
        }
        assert_eq!(*initiator.read(&second).unwrap(), b"secret");

        let (mut initiator, mut responder) = (
            initiator.into_transport().unwrap(),
            responder.into_transport().unwrap(),
        );
        let third = initiator.write(b"more").unwrap();
        assert_eq!(*responder.read(&third).unwrap(), b"more");
        assert_eq!(responder.read(&third), Err(NoiseError));
    }
}
