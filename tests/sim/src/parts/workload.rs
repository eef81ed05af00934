//! The messages that clients send automatically: rate, sizes, guarantees, and how long clients
//! stay.

use std::{ops::Range, time::Duration};

use ipc::message::cpg::ATOMIC_MESSAGE_BYTES_MAX;
use protocol::ring::Guarantee;

use crate::rng::Rng;

/// The distribution of message sizes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sizes {
    /// 1 to 64 bytes.
    Tiny,
    /// 1 to 1,000 bytes, and sometimes about the size of a frame.
    Small,
    /// Mostly smaller than a frame, some at its limit, a few with many frames.
    Mixed,
    /// Like `Mixed`, with some messages around and above the largest atomic message.
    Huge,
}

impl Sizes {
    /// Draws a size in bytes.
    pub fn draw(self, rng: &mut Rng, frame_bytes: usize) -> usize {
        let below = |rng: &mut Rng, end: usize| 1 + rng.index(end);
        let kind = match self {
            Self::Tiny => 0,
            Self::Small => rng.below(900),
            Self::Mixed => rng.below(995),
            Self::Huge => rng.below(1000),
        };
        match kind {
            0..500 => below(rng, 64),
            500..800 => below(rng, 1000),
            800..900 => (frame_bytes - frame_bytes.min(120)).max(1) + rng.index(128),
            900..980 => below(rng, 8 * frame_bytes),
            980..995 => below(rng, 64 * 1024),
            995..998 => ATOMIC_MESSAGE_BYTES_MAX - rng.index(3),
            _ => ATOMIC_MESSAGE_BYTES_MAX + below(rng, 1 << 20),
        }
    }
}

/// The behaviour of one client.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The time between two messages.
    pub every: Range<Duration>,
    /// The distribution of sizes.
    pub sizes: Sizes,
    /// Per 1,000 messages: how many are sent as safe.
    pub safe: u32,
    /// Per 1,000 messages: after how many the client leaves. A new client replaces it.
    pub leaves: u32,
    /// Per 1,000 messages: after how many the client's process ends without leaving. A new client
    /// replaces it.
    pub dies: u32,
}

impl Workload {
    /// Draws the guarantee of a message.
    pub fn guarantee(&self, rng: &mut Rng) -> Guarantee {
        if rng.chance(self.safe) {
            Guarantee::Safe
        } else {
            Guarantee::Agreed
        }
    }
}
