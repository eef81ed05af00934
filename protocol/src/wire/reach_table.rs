//! The reach table: which members receive from each other. Joins and merge-detects contain it.

use std::borrow::Borrow;

use bytes::{BufMut, BytesMut};

use super::{FrameError, FrameKind, MEMBERS_MAX, Reader, Writer, check_sorted};
use crate::{identity::Member, ring_id::RingSeq};

/// A subset of the members in a [`ReachTable`]: one bit for each index in the table.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Marks(pub u128);

impl Marks {
    /// Those of `some` that are among `members`, which are ascending.
    pub(crate) fn of(members: &[Member], some: impl IntoIterator<Item: Borrow<Member>>) -> Self {
        let mut marks = Self::default();
        for member in some {
            if let Ok(index) = members.binary_search(member.borrow()) {
                marks.insert(index);
            }
        }
        marks
    }

    /// Whether the index is marked. Indices from [`MEMBERS_MAX`] on are never marked.
    pub const fn contains(self, index: usize) -> bool {
        index < MEMBERS_MAX && self.0 >> index & 1 == 1
    }

    /// Marks an index. Indices from [`MEMBERS_MAX`] on are ignored.
    pub const fn insert(&mut self, index: usize) {
        if index < MEMBERS_MAX {
            self.0 |= 1 << index;
        }
    }

    /// The marked indices, ascending.
    pub fn indices(self) -> impl Iterator<Item = usize> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let index = left.trailing_zeros();
            // Clears the lowest set bit, or ends the iteration if there is none.
            left &= left.checked_sub(1)?;
            Some(index as usize)
        })
    }

    /// Number of indices up to the last marked one.
    const fn span(self) -> usize {
        (u128::BITS - self.0.leading_zeros()) as usize
    }

    fn encode(self, out: &mut BytesMut, count: usize) {
        out.extend_from_slice(&self.0.to_le_bytes()[..count.div_ceil(8)]);
    }

    fn decode(from: &mut Reader<'_>, count: usize) -> Result<Self, FrameError> {
        let mut bytes = [0; 16];
        for (to, byte) in bytes.iter_mut().zip(from.take(count.div_ceil(8))?) {
            *to = *byte;
        }
        let marks = Self(u128::from_le_bytes(bytes));
        if marks.span() > count {
            return Err(from.contradiction("marks more members than it lists"));
        }
        Ok(marks)
    }
}

/// A member's contribution to quorum in a new ring.
///
/// Numbers are in halves of a vote. So the member that decides a tie can have half a vote more than
/// the others. Values that do not fit are limited to the maximum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stake {
    /// The member's own votes.
    pub votes: u16,
    /// The votes of its quorum device; 0 if it has none that is alive.
    pub device: u16,
    /// The votes that quorum requires.
    pub needed: u16,
}

impl Stake {
    /// One vote, in a cluster of `nodes` nodes with one vote each.
    pub fn equal(nodes: usize) -> Self {
        Self {
            votes: 2,
            device: 0,
            needed: u16::try_from(nodes + 1).unwrap_or(u16::MAX),
        }
    }
}

impl Default for Stake {
    /// The stake of a member from which no row was received: one vote, and a quorum that cannot be
    /// reached.
    fn default() -> Self {
        Self {
            votes: 2,
            device: 0,
            needed: u16::MAX,
        }
    }
}

/// A list of members, and for some of them a row with the members that they reach in both
/// directions.
///
/// | bytes  | field   | note                                                                 |
/// |--------|---------|----------------------------------------------------------------------|
/// | 0..2   | count   | of the members, at most [`MEMBERS_MAX`]                              |
/// | ..     | members | 12 each, ascending                                                   |
/// | 2      | rows    | at most one for each member                                          |
/// | ..     |         | each: index of its owner (1), version (4), [`Stake`] (2 + 2 + 2), flags (1) |
/// | ..     |         | then one bit for each member: reaches                                |
/// | ..     |         | where flag 1 is set, one bit for each member: poor                   |
/// | ..     |         | where flag 2 is set, one bit for each member: doubtful               |
/// | ..     |         | where flag 4 is set, one bit for each member: damped                 |
/// | ..     |         | where flag 8 is set, an [`InstalledRing`]: seq (8), one bit for each member |
/// | ..     |         | where flag 16 is set, nothing: the ring is the last one that was given |
/// | ..     |         | one bit for each member for each other flag, which only a later version knows       |
///
/// Bits are in the order of the members, first bit lowest.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ReachTable {
    /// The members, ascending. Marks refer to indices in this list.
    pub members: Vec<Member>,
    /// At most one row for each member, ascending by owner.
    pub rows: Vec<ReachRow>,
}

/// What one member reports. `reaches`, `poor` and `doubtful` are facts about its links. `ring` and
/// `damped` are decisions of its ring, and say nothing about links.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ReachRow {
    /// The owner's index among the members.
    pub owner: u8,
    /// Version of the row; the owner increases it with every change.
    pub version: u32,
    /// The owner's votes and quorum.
    pub stake: Stake,
    /// Members with a working link to the owner in both directions.
    pub reaches: Marks,
    /// Members whose link to the owner is poor. A new ring leaves out one end of such a link if it
    /// can.
    pub poor: Marks,
    /// Members whose link to the owner may be poor.
    pub doubtful: Marks,
    /// The owner's installed ring.
    pub ring: Option<InstalledRing>,
    /// Members that flap damping keeps out of that ring.
    pub damped: Marks,
}

/// An installed ring. If it has quorum, its members take precedence in the choice of the next ring.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct InstalledRing {
    /// Its sequence number.
    pub seq: RingSeq,
    /// Its members; none if it has no quorum.
    pub members: Marks,
}

impl ReachTable {
    /// The members that `marks` selects.
    pub fn marked(&self, marks: Marks) -> impl Iterator<Item = Member> {
        marks
            .indices()
            .map_while(|index| self.members.get(index).copied())
    }

    /// Whether `member` is one of the marked members.
    pub(crate) fn is_marked(&self, marks: Marks, member: Member) -> bool {
        self.marked(marks).any(|marked| marked == member)
    }

    /// Marks those of `members` that are in the list.
    pub fn marks(&self, members: impl IntoIterator<Item = Member>) -> Marks {
        Marks::of(&self.members, members)
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_count(self.members.len());
        for &member in &self.members {
            out.put_member(member);
        }
        out.put_count(self.rows.len());
        let mut last_ring = None;
        for row in &self.rows {
            out.put_u8(row.owner);
            out.put_u32(row.version);
            out.put_u16(row.stake.votes);
            out.put_u16(row.stake.device);
            out.put_u16(row.stake.needed);
            let optional = [
                (FLAG_POOR, row.poor),
                (FLAG_DOUBTFUL, row.doubtful),
                (FLAG_DAMPED, row.damped),
            ];
            let given = || {
                optional
                    .into_iter()
                    .filter(|(_, marks)| *marks != Marks::default())
            };
            // Most rows name the same ring, so it is written only where it changes.
            let new_ring = row
                .ring
                .filter(|&ring| last_ring.replace(ring) != Some(ring));
            let ring_flag = match (new_ring, row.ring) {
                (Some(_), _) => FLAG_RING,
                (None, Some(_)) => FLAG_SAME_RING,
                (None, None) => 0,
            };
            out.put_u8(given().fold(ring_flag, |flags, (flag, _)| flags | flag));
            row.reaches.encode(out, self.members.len());
            given().for_each(|(_, marks)| marks.encode(out, self.members.len()));
            if let Some(ring) = new_ring {
                out.put_u64(ring.seq.0);
                ring.members.encode(out, self.members.len());
            }
        }
    }

    pub(super) fn decode(from: &mut Reader<'_>, kind: FrameKind) -> Result<Self, FrameError> {
        let count = from.count(MEMBERS_MAX, 12)?;
        let members = (0..count)
            .map(|_| from.member())
            .collect::<Result<Vec<_>, _>>()?;
        check_sorted(kind, &members)?;
        let rows = from.count(count, ROW_HEAD_BYTES + count.div_ceil(8))?;
        let mut last_ring = None;
        let row = |_| {
            let owner = from.u8()?;
            let version = from.u32()?;
            let stake = Stake {
                votes: from.u16()?,
                device: from.u16()?,
                needed: from.u16()?,
            };
            let flags = from.u8()?;
            let mut marks = |given| {
                if given {
                    Marks::decode(from, count)
                } else {
                    Ok(Marks(0))
                }
            };
            let reaches = marks(true)?;
            let poor = marks(flags & FLAG_POOR != 0)?;
            let doubtful = marks(flags & FLAG_DOUBTFUL != 0)?;
            let damped = marks(flags & FLAG_DAMPED != 0)?;
            if flags & FLAG_RING != 0 {
                let seq = RingSeq(from.u64()?);
                last_ring = Some(InstalledRing {
                    seq,
                    members: Marks::decode(from, count)?,
                });
            }
            let ring = match flags & (FLAG_RING | FLAG_SAME_RING) {
                0 => None,
                _ => last_ring,
            };
            // Skip the bit maps of a later version, to find the start of the next row.
            for _ in 0..(flags & FLAGS_UNKNOWN).count_ones() {
                Marks::decode(from, count)?;
            }
            Ok(ReachRow {
                owner,
                version,
                stake,
                reaches,
                poor,
                doubtful,
                ring,
                damped,
            })
        };
        let rows = (0..rows).map(row).collect::<Result<Vec<_>, FrameError>>()?;
        // Each owner must be an index into `members`. If they ascend, the last one shows that.
        let ascending = rows.is_sorted_by(|a, b| a.owner < b.owner);
        if !ascending
            || rows
                .last()
                .is_some_and(|row| usize::from(row.owner) >= count)
        {
            return Err(FrameError::Unsorted { kind });
        }
        Ok(Self { members, rows })
    }

    pub(super) fn encode_marks(&self, out: &mut BytesMut, marks: Marks) {
        marks.encode(out, self.members.len());
    }

    pub(super) fn decode_marks(&self, from: &mut Reader<'_>) -> Result<Marks, FrameError> {
        Marks::decode(from, self.members.len())
    }
}

/// Bytes of a row before its first marks.
const ROW_HEAD_BYTES: usize = 12;
const FLAG_POOR: u8 = 1;
const FLAG_DOUBTFUL: u8 = 1 << 1;
const FLAG_DAMPED: u8 = 1 << 2;
const FLAG_RING: u8 = 1 << 3;
const FLAG_SAME_RING: u8 = 1 << 4;
const FLAGS_UNKNOWN: u8 = u8::MAX << 5;
