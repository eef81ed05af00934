//! The token that forms a ring.

use bytes::{BufMut, BytesMut};

use super::{FlapTable, FrameError, FrameKind, MEMBERS_MAX, Reader, Seq, Writer, put_head};
use crate::{
    identity::{Member, NodeId},
    ring_id::RingId,
};

/// Maximum size of a report's bit map in bytes. It has one bit for each sequence number between aru
/// and the highest sequence number seen.
const HELD_BYTES_MAX: usize = 2048;

/// Maximum number of bytes that a later version may add to a report.
const MORE_BYTES_MAX: usize = 1024;

/// The commit token visits the members of the new ring twice. In the first rotation each member
/// adds a report about its old ring. In the second rotation all members read the reports (Amir et
/// al. 1995, section 4.3).
///
/// | bytes  | field | note                                                    |
/// |--------|-------|---------------------------------------------------------|
/// | 0..16  | ring  | the new [`RingId`]                                      |
/// | 16..20 | hop   | grows by one at every hop; identifies resent tokens     |
/// | 20..22 | count | of the members, at most [`MEMBERS_MAX`]                 |
/// | ..     | entries | 12 for the member, 2 = bytes of its report, or 0 if it has not reported yet, then the report |
/// | ..     | flaps | [`FlapTable`]                                           |
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CommitToken {
    /// The new ring.
    pub ring: RingId,
    /// Number of hops so far.
    pub hop: u32,
    /// One entry for each member, ascending.
    pub entries: Vec<CommitEntry>,
    /// The new ring's table for flap damping. It is final after the first rotation.
    pub flaps: FlapTable,
}

/// A member of the new ring, with its report.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CommitEntry {
    /// The member.
    pub member: Member,
    /// The report; `None` before the token's first visit.
    pub report: Option<CommitReport>,
}

/// A member's report about its old ring, and its terms for the new one.
///
/// | bytes  | field        | note                                                           |
/// |--------|--------------|----------------------------------------------------------------|
/// | 0..4   | features     | of [`Terms`]                                                   |
/// | 4..8   | window       | of [`Terms`]                                                   |
/// | 8..24  | old_ring     | its last regular configuration                                 |
/// | 24..32 | aru          | it holds (or has delivered) all up to here                     |
/// | 32..40 | delivered    | delivered up to here                                           |
/// | 40..48 | stable       | known to be held by all members of the old ring up to here     |
/// | 48..56 | high_seen    | the highest sequence number that it has seen                               |
/// | 56..58 | count        | obligations, at most [`MEMBERS_MAX`]                           |
/// | ..     | obligations  | 4 each, ascending                                              |
/// | ..     | held         | 2 = bytes of the bit map, then the bit map                    |
/// | ..     | more         | what a later version has added, at most 1,024                  |
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CommitReport {
    /// The terms that it offers for the new ring.
    pub terms: Terms,
    /// Its last regular configuration.
    pub old_ring: RingId,
    /// The member holds, or has delivered, all frames up to here.
    pub aru: Seq,
    /// The member has delivered all frames up to here.
    pub delivered: Seq,
    /// All frames up to here are stable, according to this member.
    pub stable: Seq,
    /// The highest sequence number that the member has seen in a frame or token.
    pub high_seen: Seq,
    /// Senders whose messages this member must deliver even beyond a hole. They result from earlier
    /// attempts that failed late.
    pub obligations: Vec<NodeId>,
    /// The sequence numbers above `aru` whose frames the member holds.
    pub held: Held,
    /// Fields that only a later version knows. They are forwarded, because all members must read
    /// the same reports.
    pub more: Vec<u8>,
}

/// A member's terms for a ring. The ring uses what all members support: a feature is used if all
/// offer it, and the window is the smallest one offered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Terms {
    /// One bit for each feature, such as [`Terms::ACCELERATED`]. Unknown bits are not an error: a
    /// feature is used only if all members offer it.
    pub features: u32,
    /// Maximum number of frames that all members together may send in one rotation.
    pub window: u32,
}

impl Terms {
    /// The token is sent before the last frames of a visit (Babay and Amir 2016). Members without
    /// this feature would request these frames again at once.
    pub const ACCELERATED: u32 = 1;

    /// The token carries [receipts](super::Token::receipts). Protocol version 3 requires this bit in
    /// each offer: a node of 0.1.0 asks for no receipts in a ring without it.
    pub const RECEIPTS: u32 = 2;

    /// The terms that both members support.
    #[must_use]
    pub fn common(self, other: Self) -> Self {
        Self {
            features: self.features & other.features,
            window: self.window.min(other.window),
        }
    }

    /// Whether [`Self::ACCELERATED`] is offered.
    pub const fn accelerated(self) -> bool {
        self.features & Self::ACCELERATED != 0
    }
}

/// A set of sequence numbers above an aru: bit `i` stands for `aru + 1 + i`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Held(Vec<u8>);

impl Held {
    /// Maximum number of sequence numbers in the set.
    pub const SPAN_MAX: u64 = HELD_BYTES_MAX as u64 * 8;

    /// Adds the sequence number `aru + 1 + offset`. Sequence numbers beyond [`Self::SPAN_MAX`] are
    /// left out.
    pub fn insert(&mut self, offset: u64) {
        let Some(offset) = usize::try_from(offset)
            .ok()
            .filter(|&o| o < HELD_BYTES_MAX * 8)
        else {
            return;
        };
        if self.0.len() <= offset / 8 {
            self.0.resize(offset / 8 + 1, 0);
        }
        if let Some(byte) = self.0.get_mut(offset / 8) {
            *byte |= 1 << (offset % 8);
        }
    }

    /// Whether the sequence number `aru + 1 + offset` is in the set.
    pub fn contains(&self, offset: u64) -> bool {
        let byte = usize::try_from(offset / 8).ok().and_then(|i| self.0.get(i));
        byte.is_some_and(|byte| byte >> (offset % 8) & 1 == 1)
    }
}

impl CommitReport {
    /// Whether this member holds the frame at `seq` of its old ring, or has already freed it after
    /// all members held it.
    pub fn holds(&self, seq: Seq) -> bool {
        seq <= self.aru || self.held.contains(seq.since(self.aru).saturating_sub(1))
    }
}

impl CommitToken {
    /// The ring's members, ascending.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.entries.iter().map(|entry| entry.member)
    }

    /// The common terms of all members that have reported; `None` if none has.
    pub fn terms(&self) -> Option<Terms> {
        let reports = self
            .entries
            .iter()
            .filter_map(|entry| entry.report.as_ref());
        reports.map(|report| report.terms).reduce(Terms::common)
    }

    /// Appends the token as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::CommitToken);
        out.put_ring(self.ring);
        out.put_u32(self.hop);
        out.put_count(self.entries.len());
        for entry in &self.entries {
            out.put_member(entry.member);
            let start = out.len();
            // The report's length, filled in below. It stays zero if there is no report yet.
            out.put_u16(0);
            if let Some(report) = &entry.report {
                report.encode(out);
                let bytes = u16::try_from(out.len() - start - 2)
                    .expect("all parts of a report have limits");
                out[start..start + 2].copy_from_slice(&bytes.to_be_bytes());
            }
        }
        self.flaps.encode(out);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let kind = FrameKind::CommitToken;
        let mut from = Reader::new(kind, body);
        let ring = from.ring()?;
        let hop = from.u32()?;
        let count = from.count(MEMBERS_MAX, 14)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            let member = from.member()?;
            let report = match usize::from(from.u16()?) {
                0 => None,
                bytes => Some(CommitReport::decode(Reader::new(kind, from.take(bytes)?))?),
            };
            entries.push(CommitEntry { member, report });
        }
        // By node, not by member: a ring cannot have two incarnations of one node.
        if !entries.is_sorted_by(|a, b| a.member.node < b.member.node) {
            return Err(FrameError::Unsorted { kind });
        }
        if entries
            .first()
            .is_none_or(|first| first.member.node != ring.rep)
        {
            return Err(from.contradiction("the lowest member is not the representative"));
        }
        Ok(Self {
            ring,
            hop,
            entries,
            flaps: FlapTable::decode(&mut from)?,
        })
    }
}

impl CommitReport {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u32(self.terms.features);
        out.put_u32(self.terms.window);
        out.put_ring(self.old_ring);
        for seq in [self.aru, self.delivered, self.stable, self.high_seen] {
            out.put_u64(seq.0);
        }
        out.put_count(self.obligations.len());
        for node in &self.obligations {
            out.put_u32(node.get());
        }
        out.put_count(self.held.0.len());
        out.extend_from_slice(&self.held.0);
        out.extend_from_slice(&self.more);
    }

    fn decode(mut from: Reader<'_>) -> Result<Self, FrameError> {
        let kind = FrameKind::CommitToken;
        let terms = Terms {
            features: from.u32()?,
            window: from.u32()?,
        };
        let old_ring = from.ring()?;
        let aru = from.seq()?;
        let delivered = from.seq()?;
        let stable = from.seq()?;
        let high_seen = from.seq()?;
        if delivered > aru || stable > aru || aru > high_seen {
            return Err(from.contradiction("a report's numbers are out of order"));
        }
        let count = from.count(MEMBERS_MAX, 4)?;
        let obligations = (0..count)
            .map(|_| from.node())
            .collect::<Result<Vec<_>, _>>()?;
        super::check_sorted(kind, &obligations)?;
        let bytes = from.count(HELD_BYTES_MAX, 1)?;
        let held = Held(from.take(bytes)?.to_vec());
        let count = from.remaining();
        if count > MORE_BYTES_MAX {
            return Err(FrameError::TooMany {
                kind,
                count,
                max: MORE_BYTES_MAX,
            });
        }
        let more = from.take(count)?.to_vec();
        Ok(Self {
            terms,
            old_ring,
            aru,
            delivered,
            stable,
            high_seen,
            obligations,
            held,
            more,
        })
    }
}
