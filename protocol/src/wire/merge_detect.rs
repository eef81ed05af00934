//! The announcement of an installed ring, so that separate rings can merge.

use bytes::{BufMut, BytesMut};

use super::{FlapWait, FrameError, FrameKind, Marks, ReachTable, Reader, Writer, put_head};
use crate::ring_id::RingId;

/// A member sends this frame if it reaches a node outside its ring. The frame contains the ring's
/// members, and the members that the sender wants in the merged ring. Rings merge when all members
/// of the merged ring have chosen the same set.
///
/// | bytes  | field    | note                                                |
/// |--------|----------|-----------------------------------------------------|
/// | 0..16  | ring     | the sender's ring                                   |
/// | 16..20 | serial   | counts the sender's joins and merge-detects         |
/// | 20..   | reach    | [`ReachTable`]                                      |
/// | ..     | members  | of the sender's ring, one bit for each              |
/// | ..     | chosen   | one bit for each                                    |
/// | ..     | waits    | 2 = their count, then each [`FlapWait`]             |
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MergeDetect {
    /// The sender's ring.
    pub ring: RingId,
    /// Distinguishes a new frame from one that was delayed.
    pub serial: u32,
    /// The members of the ring, the other nodes that the sender reaches, and which of them reach
    /// each other.
    pub reach: ReachTable,
    /// The members of the ring.
    pub members: Marks,
    /// The members that the sender wants in the merged ring.
    pub chosen: Marks,
    /// The nodes that the sender damps, so that every node can report the remaining time.
    pub waits: Vec<FlapWait>,
}

impl MergeDetect {
    /// Appends the notice as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::MergeDetect);
        out.put_ring(self.ring);
        out.put_u32(self.serial);
        self.reach.encode(out);
        self.reach.encode_marks(out, self.members);
        self.reach.encode_marks(out, self.chosen);
        FlapWait::encode_all(&self.waits, out);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let kind = FrameKind::MergeDetect;
        let mut from = Reader::new(kind, body);
        let ring = from.ring()?;
        let serial = from.u32()?;
        let reach = ReachTable::decode(&mut from, kind)?;
        let members = reach.decode_marks(&mut from)?;
        let chosen = reach.decode_marks(&mut from)?;
        Ok(Self {
            ring,
            serial,
            reach,
            members,
            chosen,
            waits: FlapWait::decode_all(&mut from)?,
        })
    }
}
