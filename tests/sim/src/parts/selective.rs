//! Losses that are not random: they hit the same frame each time that it is sent in the same way.
//! Link probes show none of them.

use protocol::{
    crypto::{Class, Header},
    wire::{FrameKind, PART_HEAD_BYTES},
};

use crate::payload;

/// Which datagrams a path loses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SelectiveLoss {
    /// Those that are sent in one batch with segmentation offload.
    Offloaded,
    /// Frames of the ring with a size in this range of bytes, both ends included. Probes of the
    /// same size pass.
    Sized(usize, usize),
    /// Those that show [`payload::marker`], which encryption hides.
    Content,
    /// Frames of this kind, and their first fragments. Encryption hides the kind.
    Kind(FrameKind),
}

impl SelectiveLoss {
    /// Whether this datagram is lost.
    pub fn hits(self, datagram: &[u8], is_offloaded: impl FnOnce() -> bool) -> bool {
        let is_frame = || {
            let header = datagram
                .first_chunk()
                .and_then(|bytes| Header::decode(bytes).ok());
            header.is_some_and(|header| header.class == Class::Frame)
        };
        match self {
            Self::Offloaded => is_offloaded(),
            Self::Sized(least, most) => (least..=most).contains(&datagram.len()) && is_frame(),
            Self::Content => datagram
                .windows(payload::marker().len())
                .any(|bytes| bytes == payload::marker()),
            Self::Kind(kind) => {
                let byte = |at: usize| datagram.get(Header::BYTES + at).copied();
                let is_first_part =
                    byte(0) == Some(FrameKind::Part as u8) && byte(PART_HEAD_BYTES - 2) == Some(0);
                is_frame()
                    && byte(if is_first_part { PART_HEAD_BYTES } else { 0 }) == Some(kind as u8)
            }
        }
    }
}
