//! The regular token.

use std::{collections::BTreeMap, time::Duration};

use bytes::{BufMut, BytesMut};

use super::{
    Bypass, FrameError, FrameKind, MEMBERS_MAX, MissingFrame, Reader, Seq, Writer, put_head,
};
use crate::{identity::NodeId, ring_id::RingId};

/// Maximum number of ranges in a token's retransmission request list. With a full list, a token
/// without receipts has at most 1,400 bytes and still fits a datagram of the usual size.
pub const RTR_MAX: usize = 48;

/// The token gives its holder the right to send. A ring has exactly one.
///
/// | bytes  | field      | note                                                                 |
/// |--------|------------|----------------------------------------------------------------------|
/// | 0..16  | ring       | [`RingId`]                                                           |
/// | 16..24 | token_seq  | grows by one at every hop                                            |
/// | 24..32 | seq          | highest [`Seq`] given to a frame of this ring                        |
/// | 32..40 | aru        | all received up to; a member that misses a frame lowers it           |
/// | 40..44 | aru_setter | the member that lowered it last; 0 = none                            |
/// | 44..48 | fcc        | frames sent by all members in the last rotation                      |
/// | 48..52 | backlog    | frames that wait at all members, as of their last visits             |
/// | 52..54 | complete   | consecutive visits at members that have recovered all (Recovery)     |
/// | 54..56 | count      | of the requests, at most [`RTR_MAX`]                                 |
/// | ..     | rtr        | 26 each: ring, first [`Seq`], number of frames                       |
/// | ..     | present    | 1 byte: 1 if `missing` follows, 2 for `bypass`, 4 for `receipts`     |
/// | ..     | missing    | [`MissingFrame`]                                                     |
/// | ..     | bypass     | [`Bypass`]                                                           |
/// | ..     | congestion | 1 byte                                                               |
/// | ..     | shortest   | 4 bytes, in microseconds                                             |
/// | ..     | unloaded   | 4 bytes, in microseconds                                             |
/// | ..     | receipts   | 2 bytes of count, at least 1; 12 each, ascending: node, [`Seq`]      |
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Token {
    /// The ring of the token. Tokens of other rings are dropped.
    pub ring: RingId,
    /// Distinguishes a new token from a resent one.
    pub token_seq: u64,
    /// The highest sequence number given to a frame.
    pub seq: Seq,
    /// All members that the token has visited since `aru` was last raised hold every frame up to
    /// here.
    pub aru: Seq,
    /// The member that lowered `aru` last. Only this member may raise it.
    pub aru_setter: Option<NodeId>,
    /// Number of frames sent by all members in the last rotation.
    pub fcc: u32,
    /// Number of frames that wait at all members.
    pub backlog: u32,
    /// Number of consecutive members, up to the last one visited, that hold all frames that
    /// recovery must provide.
    pub complete: u16,
    /// Requests for retransmission.
    pub rtr: Vec<RetransmitRange>,
    /// The frame that was requested most often, while a member lacks one.
    pub missing: Option<MissingFrame>,
    /// What has helped a member, on its way to the sender of the frames.
    pub bypass: Option<Bypass>,
    /// The number of following members that should shrink their congestion windows, because a
    /// member has missed many frames.
    pub congestion: u8,
    /// The shortest rotation of this ring. Zero before the first measurement.
    pub shortest: Duration,
    /// The time of a rotation without load, from which all members derive the same target. Zero
    /// before the first measurement.
    pub unloaded: Duration,
    /// For each member that has asked: how far the members after it have all delivered.
    pub receipts: BTreeMap<NodeId, Seq>,
}

/// A range of sequence numbers whose frames a member lacks. `ring` is the ring that sequenced them:
/// the token's own ring, or an old one during recovery.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RetransmitRange {
    /// The ring in which the sequence numbers were assigned.
    pub ring: RingId,
    /// The first missing sequence number.
    pub first: Seq,
    /// Number of sequence numbers.
    pub count: u16,
}

impl Token {
    /// The first token of a new ring.
    pub fn first(ring: RingId) -> Self {
        Self {
            ring,
            token_seq: 1,
            seq: Seq(0),
            aru: Seq(0),
            aru_setter: None,
            fcc: 0,
            backlog: 0,
            complete: 0,
            rtr: Vec::new(),
            missing: None,
            bypass: None,
            congestion: 0,
            shortest: Duration::ZERO,
            unloaded: Duration::ZERO,
            receipts: BTreeMap::new(),
        }
    }

    /// Appends the token as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Token);
        out.put_ring(self.ring);
        out.put_u64(self.token_seq);
        out.put_u64(self.seq.0);
        out.put_u64(self.aru.0);
        out.put_u32(self.aru_setter.map_or(0, NodeId::get));
        out.put_u32(self.fcc);
        out.put_u32(self.backlog);
        out.put_u16(self.complete);
        out.put_count(self.rtr.len());
        for range in &self.rtr {
            out.put_ring(range.ring);
            out.put_u64(range.first.0);
            out.put_u16(range.count);
        }
        let has_receipts = !self.receipts.is_empty();
        out.put_u8(
            u8::from(self.missing.is_some())
                | u8::from(self.bypass.is_some()) << 1
                | u8::from(has_receipts) << 2,
        );
        self.missing.iter().for_each(|missing| missing.encode(out));
        self.bypass.iter().for_each(|bypass| bypass.encode(out));
        out.put_u8(self.congestion);
        for time in [self.shortest, self.unloaded] {
            out.put_u32(u32::try_from(time.as_micros()).unwrap_or(u32::MAX));
        }
        if has_receipts {
            out.put_count(self.receipts.len());
            for (node, delivered) in &self.receipts {
                out.put_u32(node.get());
                out.put_u64(delivered.0);
            }
        }
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let mut from = Reader::new(FrameKind::Token, body);
        let ring = from.ring()?;
        let mut token = Self {
            token_seq: from.u64()?,
            seq: from.seq()?,
            aru: from.seq()?,
            aru_setter: NodeId::new(from.u32()?),
            fcc: from.u32()?,
            backlog: from.u32()?,
            complete: from.u16()?,
            ..Self::first(ring)
        };
        if token.aru > token.seq {
            return Err(from.contradiction("aru above seq"));
        }
        let count = from.count(RTR_MAX, 26)?;
        token.rtr.reserve_exact(count);
        for _ in 0..count {
            token.rtr.push(RetransmitRange {
                ring: from.ring()?,
                first: from.seq()?,
                count: from.u16()?,
            });
        }
        let present = from.u8()?;
        if present & 1 != 0 {
            token.missing = Some(MissingFrame::decode(&mut from)?);
        }
        if present & 2 != 0 {
            token.bypass = Some(Bypass::decode(&mut from)?);
        }
        token.congestion = from.u8()?;
        token.shortest = Duration::from_micros(from.u32()?.into());
        token.unloaded = Duration::from_micros(from.u32()?.into());
        if present & 4 != 0 {
            token.receipts = decode_receipts(&mut from)?;
        }
        Ok(token)
    }
}

fn decode_receipts(from: &mut Reader<'_>) -> Result<BTreeMap<NodeId, Seq>, FrameError> {
    let mut receipts = BTreeMap::new();
    for _ in 0..from.count(MEMBERS_MAX, 12)? {
        let node = from.node()?;
        if receipts.keys().next_back() >= Some(&node) {
            return Err(from.contradiction("receipts do not ascend"));
        }
        receipts.insert(node, from.seq()?);
    }
    if receipts.is_empty() {
        return Err(from.contradiction("no receipt"));
    }
    Ok(receipts)
}
