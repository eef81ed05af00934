//! An encrypted and authenticated TCP channel between two sides that share a secret.
//!
//! ```text
//!   machine                                     node
//!     | greeting, id of the secret, nonce -------> |     closes the connection if it does not know the id
//!     | <----------------------------------- nonce |
//!     | messages, encrypted with the first key --> |
//!     | <-- messages, encrypted with the other key |
//! ```
//!
//! Both keys are derived from the secret and both nonces with HKDF-SHA256, and used with AES-256-GCM. So neither side
//! can be impersonated, and a recorded connection cannot be replayed in another one. There is no forward secrecy: see
//! SECURITY.md.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use aes_gcm::{
    Aes256Gcm, KeyInit,
    aead::{AeadInOut, array::Array},
};
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

/// The shared secret.
pub(super) type Secret = Zeroizing<[u8; 16]>;

/// Identifies a secret without revealing it.
pub(super) type SecretId = [u8; 8];

const GREETING: [u8; 8] = *b"crsjoin1";
const NONCE_BYTES: usize = 16;
const TAG_BYTES: usize = 16;

/// Longest message in bytes: a configuration file and a key.
const MESSAGE_BYTES_MAX: usize = 1 << 19;

/// The timeout for the first exchange. An unauthorised peer can tie up the node for this long.
const GREETING_MAX: Duration = Duration::from_secs(2);

/// The timeout for each later message. The nodes of a cluster may need several seconds to agree.
const MESSAGE_MAX: Duration = Duration::from_secs(40);

/// One end of the channel.
pub(super) struct Channel {
    stream: TcpStream,
    sealer: Sealer,
    opener: Sealer,
}

/// The key of one direction, and the number of its next message.
struct Sealer {
    cipher: Aes256Gcm,
    number: u64,
}

/// The id of a secret.
pub(super) fn id_of(secret: &Secret) -> SecretId {
    let mut id = SecretId::default();
    expand(&[], secret, b"corosync join id 1", &mut id);
    id
}

impl Channel {
    /// Opens the channel as the new machine.
    ///
    /// # Errors
    ///
    /// `UnexpectedEof` if the other side does not know the secret.
    pub(super) fn connect(mut stream: TcpStream, secret: &Secret) -> io::Result<Self> {
        let own = nonce()?;
        stream.set_write_timeout(Some(MESSAGE_MAX))?;
        stream.write_all(&[&GREETING[..], &id_of(secret), &own].concat())?;
        let mut theirs = [0; NONCE_BYTES];
        read_until(&mut stream, &mut theirs, Instant::now() + MESSAGE_MAX)?;
        let [machine, node] = sealers(secret, &own, &theirs);
        Ok(Self { stream, sealer: machine, opener: node })
    }

    /// Opens the channel as a node. `find` looks up a secret by its id.
    ///
    /// # Errors
    ///
    /// If the other side has no invitation, or is too slow.
    pub(super) fn accept(
        mut stream: TcpStream,
        find: impl FnOnce(SecretId) -> Option<Secret>,
    ) -> io::Result<(Self, SecretId)> {
        let mut greeting = [0; GREETING.len() + size_of::<SecretId>() + NONCE_BYTES];
        stream.set_write_timeout(Some(GREETING_MAX))?;
        read_until(&mut stream, &mut greeting, Instant::now() + GREETING_MAX)?;
        let uninvited = || io::Error::new(io::ErrorKind::PermissionDenied, "it has no valid invitation");
        let (name, rest) = greeting.split_first_chunk::<{ GREETING.len() }>().ok_or_else(uninvited)?;
        let (id, theirs) = rest.split_first_chunk::<{ size_of::<SecretId>() }>().ok_or_else(uninvited)?;
        let secret = Some(*id).filter(|_| *name == GREETING).and_then(find).ok_or_else(uninvited)?;
        let own = nonce()?;
        stream.write_all(&own)?;
        let [machine, node] = sealers(&secret, theirs, &own);
        Ok((Self { stream, sealer: node, opener: machine }, *id))
    }

    /// Sends a message.
    ///
    /// # Errors
    /// If the connection is broken.
    pub(super) fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let mut sealed = Zeroizing::new(message.to_vec());
        let tag = self.sealer.seal(&mut sealed);
        let bytes = u32::try_from(sealed.len() + TAG_BYTES).map_err(io::Error::other)?;
        self.stream.write_all(&[&bytes.to_be_bytes()[..], &sealed[..], &tag].concat())
    }

    /// Waits for a message.
    ///
    /// # Errors
    /// If the connection is broken, or the message is not authentic.
    pub(super) fn receive(&mut self) -> io::Result<Zeroizing<Vec<u8>>> {
        let until = Instant::now() + MESSAGE_MAX;
        let invalid = |what: &'static str| io::Error::new(io::ErrorKind::InvalidData, what);
        let mut bytes = [0; 4];
        read_until(&mut self.stream, &mut bytes, until)?;
        let bytes = usize::try_from(u32::from_be_bytes(bytes)).unwrap_or(usize::MAX);
        if !(TAG_BYTES..=MESSAGE_BYTES_MAX + TAG_BYTES).contains(&bytes) {
            return Err(invalid("invalid message length"));
        }
        let mut message = Zeroizing::new(vec![0; bytes]);
        read_until(&mut self.stream, &mut message, until)?;
        let (text, tag) = message.split_last_chunk_mut::<TAG_BYTES>().ok_or_else(|| invalid("no tag"))?;
        if !self.opener.open(text, tag) {
            return Err(invalid("a message was not sent by the holder of the invitation"));
        }
        message.truncate(bytes - TAG_BYTES);
        Ok(message)
    }
}

impl Sealer {
    fn seal(&mut self, text: &mut [u8]) -> [u8; TAG_BYTES] {
        let nonce = self.next_nonce();
        let tag = self.cipher.encrypt_inout_detached(&Array(nonce), &[], text.into());
        tag.expect("a message is far below GCM's 64 GiB").into()
    }

    fn open(&mut self, text: &mut [u8], tag: &[u8; TAG_BYTES]) -> bool {
        let nonce = self.next_nonce();
        self.cipher.decrypt_inout_detached(&Array(nonce), &[], text.into(), &Array(*tag)).is_ok()
    }

    /// Unique, because each connection has its own keys.
    fn next_nonce(&mut self) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.number.to_be_bytes());
        self.number += 1;
        nonce
    }
}

/// The keys for the messages of the machine and of the node.
fn sealers(secret: &Secret, machine: &[u8], node: &[u8]) -> [Sealer; 2] {
    let salt = [machine, node].concat();
    [&b"corosync join machine 1"[..], b"corosync join node 1"].map(|purpose| {
        let mut key = Zeroizing::new([0; 32]);
        expand(&salt, secret, purpose, &mut *key);
        Sealer { cipher: Aes256Gcm::new((&*key).into()), number: 0 }
    })
}

fn expand(salt: &[u8], secret: &Secret, purpose: &[u8], out: &mut [u8]) {
    let hkdf = Hkdf::<Sha256>::new(Some(salt), &**secret);
    hkdf.expand(purpose, out).expect("32 bytes are within HKDF's limit");
}

fn nonce() -> io::Result<[u8; NONCE_BYTES]> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(io::Error::other)?;
    Ok(nonce)
}

/// Fills the buffer before this deadline, so that a slow sender cannot tie up the reader.
fn read_until(stream: &mut TcpStream, mut buffer: &mut [u8], until: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        match stream.read(buffer) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => buffer = buffer.split_at_mut(bytes).1,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, thread};

    use super::*;

    /// Both ends of a connection on this machine: that of the machine and that of the node.
    fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is there");
        let machine = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        (machine, listener.accept().expect("it has connected").0)
    }

    fn secret(byte: u8) -> Secret {
        Zeroizing::new([byte; 16])
    }

    #[test]
    fn two_sides_with_one_secret_understand_each_other() {
        let (machine, node) = connection();
        let asking = thread::spawn(move || {
            let mut channel = Channel::connect(machine, &secret(1))?;
            channel.send(b"first")?;
            channel.send(&[])?;
            channel.receive()
        });
        let find = |id| (id == id_of(&secret(1))).then(|| secret(1));
        let (mut channel, id) = Channel::accept(node, find).expect("it has the secret");
        assert_eq!(id, id_of(&secret(1)));
        assert_eq!(channel.receive().expect("a message").as_slice(), b"first");
        assert_eq!(channel.receive().expect("a message").as_slice(), b"");
        let answer = vec![9; 300_000];
        channel.send(&answer).expect("it reads");
        assert_eq!(*asking.join().expect("no panic").expect("an answer"), answer);
    }

    #[test]
    fn a_machine_without_the_secret_learns_nothing() {
        let (machine, node) = connection();
        let asking = thread::spawn(move || Channel::connect(machine, &secret(2)).map(drop));
        let refused = Channel::accept(node, |_| None).map(drop).expect_err("nothing has this id");
        assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
        let told = asking.join().expect("no panic").expect_err("the connection ends");
        assert!(
            [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset].contains(&told.kind()),
            "{told}"
        );

        // It knows the id from a recording, but not the secret.
        let (machine, node) = connection();
        let asking = thread::spawn(move || Channel::connect(machine, &secret(2))?.send(b"me"));
        let (mut channel, _) = Channel::accept(node, |_| Some(secret(1))).expect("the id is known");
        let refused = channel.receive().map(drop).expect_err("another key");
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
        asking.join().expect("no panic").expect("sent");
    }
}
