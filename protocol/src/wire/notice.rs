//! Small frames with one piece of information about one ring.

use bytes::{BufMut, BytesMut};

use super::{FrameError, FrameKind, Reader, Seq, Writer, put_head};
use crate::ring_id::RingId;

/// A request for the token, which may be held at another member.
///
/// Body: the ring's id, then the token's `token_seq` (8 bytes).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HoldCancel {
    /// The sender's ring.
    pub ring: RingId,
    /// The highest `token_seq` that the sender has accepted. If the token has visited the sender
    /// since, the request is out of date.
    pub token_seq: u64,
}

/// The sender leaves the ring and will not answer any more. Body: the ring's id.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Leave {
    /// The ring it leaves.
    pub ring: RingId,
}

/// The acknowledgement of a duplicate token, so that the predecessor stops resending it.
///
/// Body: the ring's id, then the token's `token_seq` (8 bytes).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TokenAck {
    /// The token's ring.
    pub ring: RingId,
    /// The highest `token_seq` that the sender has accepted.
    pub token_seq: u64,
}

/// A negative acknowledgement: a request for frames that are missing between two frames of the
/// receiver.
///
/// Body: the ring's id, the first missing [`Seq`] (8 bytes), the number of frames (2 bytes).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Nack {
    /// The ring of the frames.
    pub ring: RingId,
    /// The first missing sequence number.
    pub first: Seq,
    /// Number of sequence numbers.
    pub count: u16,
}

/// A call to the other members of a ring, or an answer to it. Either shows that its sender is in
/// the ring.
///
/// Body: the ring's id, the time of the call (8 bytes), flags (1 byte): 1 for an answer, 2 for a
/// promise, 4 for a queue; then the generation (8 bytes) and `backdated_ms` (4 bytes).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RollCall {
    /// The caller's ring. An answer repeats it.
    pub ring: RingId,
    /// When the call was sent: nanoseconds of the caller's clock. An answer repeats it.
    pub called_at: u64,
    /// How recent the caller's knowledge of the voters is: see
    /// [`Ring::set_generation`](crate::ring::Ring::set_generation).
    pub generation: u64,
    /// This is an answer.
    pub is_answer: bool,
    /// In an answer: the sender respects a quorum lease that the caller counts from `called_at`.
    pub is_promise: bool,
    /// In a promise: the caller must count from this much earlier.
    pub backdated_ms: u32,
    /// The sender still receives what was queued ahead of the token.
    pub reports_queue: bool,
}

macro_rules! token_notice {
    ($name:ident) => {
        impl $name {
            /// Appends the notice as a frame.
            pub fn encode(&self, out: &mut BytesMut) {
                put_head(out, FrameKind::$name);
                out.put_ring(self.ring);
                out.put_u64(self.token_seq);
            }

            pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
                let mut from = Reader::new(FrameKind::$name, body);
                Ok(Self {
                    ring: from.ring()?,
                    token_seq: from.u64()?,
                })
            }
        }
    };
}

token_notice!(HoldCancel);
token_notice!(TokenAck);

impl RollCall {
    /// Appends the call or the answer as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::RollCall);
        out.put_ring(self.ring);
        out.put_u64(self.called_at);
        let flags = [self.reports_queue, self.is_promise, self.is_answer];
        out.put_u8(
            flags
                .into_iter()
                .fold(0, |bits, flag| bits << 1 | u8::from(flag)),
        );
        out.put_u64(self.generation);
        out.put_u32(self.backdated_ms);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let mut from = Reader::new(FrameKind::RollCall, body);
        let ring = from.ring()?;
        let called_at = from.u64()?;
        let flags = from.u8()?;
        let [is_answer, is_promise, reports_queue] = [1, 2, 4].map(|bit| flags & bit != 0);
        Ok(Self {
            ring,
            called_at,
            generation: from.u64()?,
            backdated_ms: from.u32()?,
            is_answer,
            is_promise,
            reports_queue,
        })
    }
}

impl Nack {
    /// Appends the request as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Nack);
        out.put_ring(self.ring);
        out.put_u64(self.first.0);
        out.put_u16(self.count);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let mut from = Reader::new(FrameKind::Nack, body);
        Ok(Self {
            ring: from.ring()?,
            first: from.seq()?,
            count: from.u16()?,
        })
    }
}

impl Leave {
    /// Appends the notice as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Leave);
        out.put_ring(self.ring);
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        Ok(Self {
            ring: Reader::new(FrameKind::Leave, body).ring()?,
        })
    }
}
