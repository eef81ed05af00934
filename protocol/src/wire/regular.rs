//! The ordered frame: one or more messages or fragments under one sequence number.

use bytes::{BufMut, BytesMut};

use super::{FrameError, FrameKind, Reader, Seq, Writer, put_head};
use crate::{guarantee::Guarantee, identity::NodeId, ring_id::RingId};

/// Bytes before the first entry.
pub const REGULAR_HEAD_BYTES: usize = 34;
/// Bytes before a whole message inside a frame.
pub const WHOLE_HEAD_BYTES: usize = 4;
/// Bytes before a fragment of a message inside a frame.
pub const FRAGMENT_HEAD_BYTES: usize = 16;

/// The fixed part of an ordered frame.
///
/// | bytes  | field  | note                                            |
/// |--------|--------|-------------------------------------------------|
/// | 0..2   | head   | kind, version                                   |
/// | 2      | flags  | 1 = safe                                        |
/// | 3      | –      | 0                                               |
/// | 4..6   | count  | entries                                         |
/// | 6..10  | sender | the node that sequenced it; others may resend it |
/// | 10..26 | ring   | [`RingId`] in which it was sequenced             |
/// | 26..34 | seq      | its [`Seq`]                                     |
/// | 34..   | entries | see [`Entry`]; padding may follow               |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RegularHead {
    /// The strongest guarantee among its messages.
    pub guarantee: Guarantee,
    /// Number of entries, at least one.
    pub count: u16,
    /// The member that sequenced the frame.
    pub sender: NodeId,
    /// The ring in which it was sequenced.
    pub ring: RingId,
    /// The frame's sequence number in that ring's total order.
    pub seq: Seq,
}

/// An ordered frame that is completely checked. The bytes are borrowed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Regular<'a> {
    /// The fixed part.
    pub head: RegularHead,
    /// The whole frame, head included.
    pub bytes: &'a [u8],
}

impl RegularHead {
    /// Appends the fixed part.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Regular);
        out.put_u8(u8::from(self.guarantee == Guarantee::Safe));
        out.put_u8(0);
        out.put_u16(self.count);
        out.put_u32(self.sender.get());
        out.put_ring(self.ring);
        out.put_u64(self.seq.0);
    }

    /// Overwrites guarantee and count at the front of a frame. They are known only after the
    /// entries were written.
    pub(crate) fn rewrite(&self, frame: &mut [u8]) {
        if let Some([_, _, flags, _, count @ ..]) = frame.get_mut(..6) {
            *flags = u8::from(self.guarantee == Guarantee::Safe);
            count.copy_from_slice(&self.count.to_be_bytes());
        }
    }
}

impl<'a> Regular<'a> {
    /// Checks a whole frame.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, FrameError> {
        let mut from = Reader::new(FrameKind::Regular, bytes);
        from.take(2)?;
        let flags = from.u8()?;
        let reserved = from.u8()?;
        let count = from.u16()?;
        let head = RegularHead {
            guarantee: if flags & 1 == 0 {
                Guarantee::Agreed
            } else {
                Guarantee::Safe
            },
            count,
            sender: from.node()?,
            ring: from.ring()?,
            seq: from.seq()?,
        };
        if flags > 1 || reserved != 0 {
            return Err(from.contradiction("reserved bits are set"));
        }
        if head.seq == Seq(0) {
            return Err(from.contradiction("place 0"));
        }
        if count == 0 {
            return Err(from.contradiction("no entry"));
        }
        for _ in 0..count {
            Entry::read(&mut from)?;
        }
        Ok(Self { head, bytes })
    }
}

/// A message, or a fragment of one.
///
/// | bytes  | field  | note                                                   |
/// |--------|--------|--------------------------------------------------------|
/// | 0      | flags  | 0 = whole message, 1 = fragment                        |
/// | 1      | –      | 0                                                      |
/// | 2..4   | len    | bytes that follow the entry's head                    |
/// | 4..8   | message | fragment only: the sender's number of the message; its last bit is the [`Lane`] |
/// | 8..12  | offset | fragment only: its offset in the message               |
/// | 12..16 | total  | fragment only: bytes of the whole message             |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Entry<'a> {
    /// The fragment's position; `None` for a whole message.
    pub fragment: Option<Fragment>,
    /// The content of the message or fragment.
    pub bytes: &'a [u8],
}

/// A sender can have two incomplete messages at a time, one in each lane. In one lane, a message
/// ends before the next begins.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Lane {
    /// Messages of clients.
    Client = 0,
    /// Sync and control messages. They take priority over the rest of a client's message.
    Urgent = 1,
}

impl Lane {
    /// The message number for this lane and this count.
    pub fn number(self, count: u32) -> u32 {
        count << 1 | self as u32
    }
}

/// The position of a fragment in its message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fragment {
    /// The sender's number of the message.
    pub message: u32,
    /// Offset of the fragment in the message, in bytes.
    pub offset: u32,
    /// Bytes of the whole message.
    pub total: u32,
}

impl Fragment {
    /// The lane of its message.
    pub fn lane(&self) -> Lane {
        if self.message & 1 == 0 {
            Lane::Client
        } else {
            Lane::Urgent
        }
    }
}

impl<'a> Entry<'a> {
    /// Appends the head of an entry whose `len` bytes the caller appends next.
    pub(crate) fn encode_head(out: &mut BytesMut, fragment: Option<Fragment>, len: u16) {
        out.put_u8(u8::from(fragment.is_some()));
        out.put_u8(0);
        out.put_u16(len);
        if let Some(fragment) = fragment {
            out.put_u32(fragment.message);
            out.put_u32(fragment.offset);
            out.put_u32(fragment.total);
        }
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, FrameError> {
        let flags = from.u8()?;
        let reserved = from.u8()?;
        let len = usize::from(from.u16()?);
        if flags > 1 || reserved != 0 {
            return Err(from.contradiction("reserved bits are set"));
        }
        let fragment = match flags {
            0 => None,
            _ => Some(Fragment {
                message: from.u32()?,
                offset: from.u32()?,
                total: from.u32()?,
            }),
        };
        let bytes = from.take(len)?;
        if let Some(Fragment { offset, total, .. }) = fragment {
            let end = u64::from(offset) + bytes.len() as u64;
            if bytes.is_empty() || end > u64::from(total) {
                return Err(from.contradiction("a fragment exceeds its message"));
            }
        }
        Ok(Self { fragment, bytes })
    }
}

/// Iterates over the entries of a frame that [`Regular`] has checked.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    left: u16,
    from: Reader<'a>,
}

impl<'a> Entries<'a> {
    /// The entries of a checked frame.
    pub fn new(head: &RegularHead, bytes: &'a [u8]) -> Self {
        let body = bytes.get(REGULAR_HEAD_BYTES..).unwrap_or_default();
        Self {
            left: head.count,
            from: Reader::new(FrameKind::Regular, body),
        }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        self.left = self.left.checked_sub(1)?;
        Entry::read(&mut self.from).ok()
    }
}
