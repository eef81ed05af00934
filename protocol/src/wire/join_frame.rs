//! A proposal of members for a new ring.

use bytes::{BufMut, BytesMut};

use super::{FrameError, FrameKind, Marks, ReachTable, Reader, put_head};
use crate::ring_id::RingSeq;

/// The members with which the sender would form a ring (Amir et al. 1995, section 4), and the
/// information behind that choice.
///
/// | bytes  | field    | note                                                                |
/// |--------|----------|---------------------------------------------------------------------|
/// | 0..8   | ring_seq | highest [`RingSeq`] that the sender has recorded                    |
/// | 8..12  | serial   | counts the sender's joins and merge-detects                         |
/// | 12..   | reach    | [`ReachTable`]; its members are the paper's proc set                |
/// | ..     | fail     | one bit for each member                                             |
/// | ..     | heard    | one bit for each member                                             |
/// | ..     | chosen   | one bit for each member                                             |
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Join {
    /// The sender's highest ring sequence number. The new ring's number will be above those of all
    /// members.
    pub ring_seq: RingSeq,
    /// Distinguishes a new join from one that was delayed.
    pub serial: u32,
    /// The members considered, and which of them reach each other according to the sender.
    pub reach: ReachTable,
    /// Members that are excluded: they left, were replaced by a newer incarnation, or have reported
    /// the sender as failed.
    pub fail: Marks,
    /// Members that joins or merge-detects have shown to be alive since the sender entered Gather,
    /// directly or through another member.
    pub heard: Marks,
    /// The members that the sender wants in the new ring.
    pub chosen: Marks,
}

impl Join {
    /// Appends the join as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Join);
        out.put_u64(self.ring_seq.0);
        out.put_u32(self.serial);
        self.reach.encode(out);
        self.reach.encode_marks(out, self.fail);
        self.reach.encode_marks(out, self.heard);
        self.reach.encode_marks(out, self.chosen);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let kind = FrameKind::Join;
        let mut from = Reader::new(kind, body);
        let ring_seq = RingSeq(from.u64()?);
        let serial = from.u32()?;
        let reach = ReachTable::decode(&mut from, kind)?;
        let fail = reach.decode_marks(&mut from)?;
        let heard = reach.decode_marks(&mut from)?;
        let chosen = reach.decode_marks(&mut from)?;
        Ok(Self {
            ring_seq,
            serial,
            reach,
            fail,
            heard,
            chosen,
        })
    }
}
