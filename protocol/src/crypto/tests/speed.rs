//! A benchmark: how long a node takes to seal a frame and to open it.
//!
//! ```text
//! cargo test --release -p protocol --lib -- --ignored --nocapture sealing_speed
//! ```
//!
//! The first line is the cipher alone. The others are whole datagrams as the links seal and open
//! them: copy, header, replay window, and the cipher. The difference is the work
//! around the cipher.

#![expect(clippy::disallowed_types, reason = "a benchmark reads the clock")]

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use gcm::Aes256Gcm;
use zeroize::Zeroizing;

use crate::{
    crypto::{
        Class, ClusterKey, ClusterSecret, OVERHEAD_BYTES, Opener, Protection, Salt, SealBuffer,
        Sealed, Sealer, TAG_BYTES,
    },
    identity::{BootId, Member, NodeId},
};

/// Frames in a round. They do not fit into the first cache of a CPU, as in a busy node.
const FRAMES: usize = 50;
const ROUNDS: usize = 2_000;

#[test]
#[ignore = "a benchmark"]
fn sealing_speed() {
    let key = ClusterKey(Zeroizing::new(vec![1; 32]));
    for bytes in [64, 1_400] {
        println!("frames of {bytes} bytes:");
        measure("cipher", &mut Bare::new(bytes));
        measure(
            "datagrams, AES-256-GCM",
            &mut Whole::new(&Protection::Aes256Gcm(key.clone()), bytes),
        );
        measure(
            "datagrams, HMAC-SHA256",
            &mut Whole::new(&Protection::HmacSha256(key.clone()), bytes),
        );
        measure(
            "datagrams, cleartext",
            &mut Whole::new(&Protection::Cleartext, bytes),
        );
    }
}

/// Prints the nanoseconds for each frame in the best round, because other clients can only add to
/// them.
fn measure(name: &str, work: &mut impl Work) {
    let mut least = [Duration::MAX; 2];
    for _ in 0..ROUNDS {
        let start = Instant::now();
        work.seal();
        let sealed = Instant::now();
        work.open();
        least = [least[0].min(sealed - start), least[1].min(sealed.elapsed())];
    }
    let [seal, open] = least.map(|time| time.as_nanos() / FRAMES as u128);
    println!("  {name:24} {seal:5} ns to seal {open:5} ns to open");
}

trait Work {
    /// Seals [`FRAMES`] frames.
    fn seal(&mut self);
    /// Opens them.
    fn open(&mut self);
}

/// The cipher alone.
struct Bare {
    cipher: Aes256Gcm,
    frames: Vec<(Vec<u8>, [u8; TAG_BYTES])>,
}

impl Bare {
    /// As long as the associated data of a datagram.
    const ASSOCIATED: [u8; 40] = [3; 40];

    fn new(bytes: usize) -> Self {
        Self {
            cipher: Aes256Gcm::new(&[1; 32]),
            frames: vec![(vec![2; bytes], [0; TAG_BYTES]); FRAMES],
        }
    }
}

impl Work for Bare {
    fn seal(&mut self) {
        for (text, tag) in &mut self.frames {
            *tag = self.cipher.seal([4; 12], &Self::ASSOCIATED, text);
        }
    }

    fn open(&mut self) {
        for (text, tag) in &mut self.frames {
            assert!(self.cipher.open([4; 12], &Self::ASSOCIATED, text, tag));
        }
    }
}

/// Sealer and opener of one session.
struct Whole {
    cluster: ClusterSecret,
    sealer: Sealer,
    opener: Opener,
    frame: Vec<u8>,
    batch: SealBuffer,
}

impl Whole {
    fn new(protection: &Protection, bytes: usize) -> Self {
        let cluster = ClusterSecret::new(protection, "alpha");
        let sender = Member {
            node: NodeId::new(1).unwrap(),
            boot: BootId(1),
        };
        let mut sealer = Sealer::new(&cluster, sender, super::keys(&cluster, 1));
        sealer.skip_to(1);
        let opener = Opener::after(sender, 0, Some(super::keys(&cluster, 1)));
        Self {
            cluster,
            sealer,
            opener,
            frame: vec![2; bytes],
            batch: SealBuffer::default(),
        }
    }
}

impl Work for Whole {
    fn seal(&mut self) {
        self.batch.clear();
        for _ in 0..FRAMES {
            self.batch.lay_out(Class::Frame, None, &self.frame);
        }
        self.sealer
            .seal(Salt(5), &mut self.batch, |_| &self.cluster);
    }

    fn open(&mut self) {
        let me = NodeId::new(2).unwrap();
        for datagram in self
            .batch
            .bytes
            .chunks_exact_mut(self.frame.len() + OVERHEAD_BYTES)
        {
            black_box(
                self.opener
                    .open(Sealed::parse(datagram).unwrap(), me)
                    .unwrap(),
            );
        }
    }
}
