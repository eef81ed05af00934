//! What the token carries about frames that do not arrive. The rules are in
//! `ring/flow/progress.rs`.

use bytes::{BufMut, BytesMut};

use super::{FrameError, Marks, Reader, Seq, Writer};
use crate::{identity::NodeId, ring_id::RingId};

/// How a frame is sent. Each way includes the ones before it.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Way {
    /// Over the links in use, with segmentation offload.
    #[default]
    Usual,
    /// Without segmentation offload.
    Alone,
    /// Over all connected links.
    AllLinks,
    /// In datagrams that every path must carry. A retransmitted frame is split in at least two.
    Small,
    /// By every member that holds it.
    AllHolders,
}

/// The frame that a member has requested most often.
///
/// | bytes  | field    | note                 |
/// |--------|----------|----------------------|
/// | 0..4   | node     |                      |
/// | 4..20  | ring     | [`RingId`]           |
/// | 20..28 | seq      |                      |
/// | 28     | way      | [`Way`], from 0      |
/// | 29     | tries    |                      |
/// | 30     | is_final | 0 or 1               |
/// | 31..47 | holders  | one bit for a member |
/// | 47..63 | lacking  | the same             |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MissingFrame {
    /// The member that lacks it. It is the first frame that this member lacks.
    pub node: NodeId,
    /// The ring that has sequenced it: the token's own ring, or an old one during recovery.
    pub ring: RingId,
    /// Its sequence number.
    pub seq: Seq,
    /// How requested frames are retransmitted in this rotation.
    pub way: Way,
    /// How often `node` has requested it.
    pub tries: u8,
    /// `node` has given up. The ring ends after this rotation.
    pub is_final: bool,
    /// The members of `ring` that hold it, by their position in that ring.
    pub holders: Marks,
    /// Those that lack it, `node` among them.
    pub lacking: Marks,
}

/// Frames from one member reach another only in a certain way. 4 bytes for each node, and 1 for the
/// way.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Bypass {
    /// The member that sequenced them.
    pub sender: NodeId,
    /// The member that lacked them.
    pub receiver: NodeId,
    /// The first way in which they arrived.
    pub way: Way,
}

impl Way {
    fn decode(from: &mut Reader<'_>) -> Result<Self, FrameError> {
        let ways = [
            Self::Usual,
            Self::Alone,
            Self::AllLinks,
            Self::Small,
            Self::AllHolders,
        ];
        let unknown = from.contradiction("unknown way of sending");
        ways.get(usize::from(from.u8()?)).copied().ok_or(unknown)
    }
}

impl MissingFrame {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u32(self.node.get());
        out.put_ring(self.ring);
        out.put_u64(self.seq.0);
        out.put_slice(&[self.way as u8, self.tries, self.is_final.into()]);
        out.put_u128(self.holders.0);
        out.put_u128(self.lacking.0);
    }

    pub(super) fn decode(from: &mut Reader<'_>) -> Result<Self, FrameError> {
        Ok(Self {
            node: from.node()?,
            ring: from.ring()?,
            seq: from.seq()?,
            way: Way::decode(from)?,
            tries: from.u8()?,
            is_final: from.u8()? != 0,
            holders: marks(from)?,
            lacking: marks(from)?,
        })
    }
}

impl Bypass {
    pub(super) fn encode(self, out: &mut BytesMut) {
        out.put_u32(self.sender.get());
        out.put_u32(self.receiver.get());
        out.put_u8(self.way as u8);
    }

    pub(super) fn decode(from: &mut Reader<'_>) -> Result<Self, FrameError> {
        Ok(Self {
            sender: from.node()?,
            receiver: from.node()?,
            way: Way::decode(from)?,
        })
    }
}

fn marks(from: &mut Reader<'_>) -> Result<Marks, FrameError> {
    Ok(Marks(
        u128::from(from.u64()?) << 64 | u128::from(from.u64()?),
    ))
}
