//! Losses that are not random: they hit the same frame each time that it is sent in the same way. Link probes show none
//! of them.

use protocol::crypto::{Class, Header};

use crate::payload;

/// Which datagrams a path loses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SelectiveLoss {
    /// Those that are sent in one batch with segmentation offload.
    Offloaded,
    /// Frames of the ring with a size in this range of bytes, both ends included. Probes of the same size pass.
    Sized(usize, usize),
    /// Those that show [`payload::marker`], which encryption hides.
    Content,
}

impl SelectiveLoss {
    /// Whether this datagram is lost.
    pub fn hits(self, datagram: &[u8], is_offloaded: impl FnOnce() -> bool) -> bool {
        match self {
            Self::Offloaded => is_offloaded(),
            Self::Sized(least, most) => {
                let header = datagram.first_chunk().and_then(|bytes| Header::decode(bytes).ok());
                (least..=most).contains(&datagram.len())
                    && header.is_some_and(|header| header.class == Class::Frame)
            }
            Self::Content => {
                datagram.windows(payload::marker().len()).any(|bytes| bytes == payload::marker())
            }
        }
    }
}
