//! A fragment of a frame that is larger than a datagram.

use bytes::{BufMut, BytesMut};

use super::{FrameError, FrameKind, Reader, put_head};

/// Bytes before the fragment's content, frame head included.
pub const PART_HEAD_BYTES: usize = 12;

/// A fragment of a frame that does not fit one datagram.
///
/// This applies to commit tokens and joins of large rings, and ordered frames that were sequenced
/// when the paths had a larger MTU. The receiver reassembles the fragments. If some are lost and
/// the frame is sent again, the new fragments complete the old ones. If the path MTU has changed in
/// between, they do not fit: the digest shows that, and the receiver drops them and waits for the
/// next transmission.
///
/// | bytes  | field | note                                       |
/// |--------|-------|--------------------------------------------|
/// | 0..8   | id    | a digest of the frame                      |
/// | 8      | index | number of the fragment, from 0             |
/// | 9      | count | number of fragments, at least 1            |
/// | 10..   | piece | content of the fragment                    |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Part<'a> {
    /// A digest of the frame. All fragments of one frame have the same id, however often it is
    /// sent.
    pub id: u64,
    /// Number of the fragment, from 0.
    pub index: u8,
    /// Number of fragments in the frame.
    pub count: u8,
    /// The content of the fragment.
    pub bytes: &'a [u8],
}

impl<'a> Part<'a> {
    /// Appends the fragment as a frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_head(out, FrameKind::Part);
        out.put_u64(self.id);
        out.put_u8(self.index);
        out.put_u8(self.count);
        out.extend_from_slice(self.bytes);
    }

    pub(super) fn decode(body: &'a [u8]) -> Result<Self, FrameError> {
        let mut from = Reader::new(FrameKind::Part, body);
        let id = from.u64()?;
        let index = from.u8()?;
        let count = from.u8()?;
        let bytes = from.take(from.remaining())?;
        if index >= count || bytes.is_empty() {
            return Err(from.contradiction("empty fragment, or index not below count"));
        }
        Ok(Self {
            id,
            index,
            count,
            bytes,
        })
    }
}
