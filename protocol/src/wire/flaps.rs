//! The data of flap damping: the table that a commit token hands to the new ring, and the waits in
//! a merge-detect.

use bytes::{BufMut, BytesMut};

use super::{FrameError, MEMBERS_MAX, Reader, Writer};
use crate::{
    identity::{Member, NodeId},
    ring_id::RingSeq,
};

/// How often nodes were lost. All members of a ring install the same table.
///
/// | bytes  | field   | note                                                                           |
/// |--------|---------|--------------------------------------------------------------------------------|
/// | 0..8   | source  |                                                                                |
/// | 8..10  | count   | of the records, at most [`MEMBERS_MAX`]                                        |
/// | ..     | records | each: member (12), losses (1), flags (1), age (4)                              |
///
/// Flag 1 is `is_lost`, and flag 2 is `has_left`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct FlapTable {
    /// The sequence number of the old ring whose table this one continues; 0 if there is none.
    pub source: RingSeq,
    /// One for each node that was lost recently.
    pub records: Vec<FlapRecord>,
}

/// How often one node was lost. Times are relative, because nodes have no common clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FlapRecord {
    /// The incarnation that joined last.
    pub member: Member,
    /// The weighted number of its losses.
    pub losses: u8,
    /// The node is not a member.
    pub is_lost: bool,
    /// It has announced its departure since it joined.
    pub has_left: bool,
    /// Time since it joined, or since it was lost.
    pub age_ms: u32,
}

/// A node that the sender's ring damps. 4 bytes for each field.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FlapWait {
    /// The node.
    pub node: NodeId,
    /// The rest of its wait.
    pub left_ms: u32,
}

impl FlapTable {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u64(self.source.0);
        out.put_count(self.records.len());
        for record in &self.records {
            out.put_member(record.member);
            let flags = u8::from(record.is_lost) | u8::from(record.has_left) << 1;
            out.put_slice(&[record.losses, flags]);
            out.put_u32(record.age_ms);
        }
    }

    pub(super) fn decode(from: &mut Reader<'_>) -> Result<Self, FrameError> {
        let source = RingSeq(from.u64()?);
        let count = from.count(MEMBERS_MAX, RECORD_BYTES)?;
        let record = |_| {
            let member = from.member()?;
            let losses = from.u8()?;
            let flags = from.u8()?;
            Ok(FlapRecord {
                member,
                losses,
                is_lost: flags & 1 != 0,
                has_left: flags & 2 != 0,
                age_ms: from.u32()?,
            })
        };
        Ok(Self {
            source,
            records: (0..count).map(record).collect::<Result<_, FrameError>>()?,
        })
    }
}

impl FlapWait {
    pub(super) fn encode_all(waits: &[Self], out: &mut BytesMut) {
        out.put_count(waits.len());
        for wait in waits {
            out.put_u32(wait.node.get());
            out.put_u32(wait.left_ms);
        }
    }

    pub(super) fn decode_all(from: &mut Reader<'_>) -> Result<Vec<Self>, FrameError> {
        let count = from.count(MEMBERS_MAX, 8)?;
        (0..count)
            .map(|_| {
                Ok(Self {
                    node: from.node()?,
                    left_ms: from.u32()?,
                })
            })
            .collect()
    }
}

const RECORD_BYTES: usize = 18;
