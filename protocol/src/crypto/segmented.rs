//! Segmented frames: a frame is sealed once, and travels in several datagrams.
//!
//! Much of the work on a frame does not depend on its size: cipher setup and finalisation, decoding, storage and delivery.
//! The segments of a segmented frame share that work. The ring decides when to use them; see `ring/flow/segmentation.rs`.
//!
//! ```text
//!   sealed      | header | text ........................................ | tag |
//!   segments    | header, 0 of 3 | text ... |   | header, 1 of 3 | text ... |   | header, 2 of 3 | text | tag |
//! ```
//!
//! Each segment repeats the [`Header`], with these differences:
//!
//! | byte | field | note                                   |
//! |-------|-------|----------------------------------------|
//! | 5     | flags | 0x04 is set in addition                |
//! | 6     | index | of the segment, from 0                 |
//! | 7     | count | of segments, from 2 to [`SEGMENTS_MAX`] |
//!
//! A segment has no tag of its own. Its bytes are only copied, until the reassembled frame is opened like any other
//! datagram. So a forged segment can spoil a segmented frame, but it cannot change a frame.

use super::{Header, HeaderError, OVERHEAD_BYTES, TAG_BYTES};

/// One datagram of a segmented frame. Nothing in it is authenticated.
#[derive(Clone, Copy, Debug)]
pub struct Segment<'d> {
    /// The header of the complete datagram, as it was sealed.
    pub head: [u8; Header::BYTES],
    index: u8,
    count: u8,
    piece: &'d [u8],
}

impl<'d> Segment<'d> {
    /// Splits a segment into its parts. `None`: the datagram is not a segment.
    ///
    /// # Errors
    /// If it is empty, or its numbers are impossible.
    pub fn parse(datagram: &'d [u8]) -> Result<Option<Self>, HeaderError> {
        let Some((head, piece)) = datagram.split_first_chunk::<{ Header::BYTES }>() else { return Ok(None) };
        // Other versions may have other flags.
        if head[FLAGS] & FLAG_SEGMENT == 0 || head[0] >> 4 != Header::VERSION {
            return Ok(None);
        }
        let (index, count) = (head[INDEX], head[COUNT]);
        if index >= count || !(2..=SEGMENTS_MAX).contains(&usize::from(count)) || piece.is_empty() {
            return Err(HeaderError::Segment { index, count, bytes: piece.len() });
        }
        Ok(Some(Self { head: sealed_head(head), index, count, piece }))
    }
}

/// The header with which a datagram was sealed. That of a segment differs from it.
pub fn sealed_head(head: &[u8; Header::BYTES]) -> [u8; Header::BYTES] {
    let mut head = *head;
    if head[FLAGS] & FLAG_SEGMENT != 0 {
        (head[FLAGS], head[INDEX], head[COUNT]) = (head[FLAGS] & !FLAG_SEGMENT, 0, 0);
    }
    head
}

/// The segmented frame that is arriving over one link. Segments must arrive in order. Otherwise the segmented frame is lost,
/// and the ring retransmits its frame. It holds at most [`FRAME_BYTES_MAX`] bytes, with header and tag.
#[derive(Debug, Default)]
pub struct SegmentBuffer {
    /// The header, and the pieces so far. Empty between two segmented frames.
    bytes: Vec<u8>,
    /// The index of the next segment.
    next: u8,
    shape: Shape,
}

/// How a segmented frame was cut.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Shape {
    segments: usize,
    /// Bytes of each segment. The last one may be shorter.
    datagram_bytes: usize,
}

/// The result of adding a segment.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Arrival {
    /// It neither continues the current segmented frame nor starts a new one.
    Ignored,
    /// More segments must follow.
    Taken,
    /// It was the last one.
    Complete {
        /// The number of datagrams that the segmented frame had.
        segments: usize,
    },
}

impl SegmentBuffer {
    /// Adds a segment. If it is the last one, the sealed datagram is swapped into `whole`, whose allocation is reused.
    pub fn take(&mut self, segment: &Segment<'_>, whole: &mut Vec<u8>) -> Arrival {
        let Segment { head, index, count, piece } = *segment;
        let shape = Shape { segments: count.into(), datagram_bytes: Header::BYTES + piece.len() };
        if self.bytes.first_chunk() != Some(&head) {
            if index > 0 {
                return Arrival::Ignored;
            }
            self.bytes.clear();
            self.bytes.extend_from_slice(&head);
            (self.next, self.shape) = (0, shape);
        }
        let is_last = index + 1 == count;
        let is_short_end = is_last
            && shape.segments == self.shape.segments
            && shape.datagram_bytes < self.shape.datagram_bytes;
        let fits = self.bytes.len() + piece.len() <= FRAME_BYTES_MAX + OVERHEAD_BYTES;
        if index != self.next || !(shape == self.shape || is_short_end) || !fits {
            return Arrival::Ignored;
        }
        self.bytes.extend_from_slice(piece);
        self.next += 1;
        if !is_last {
            return Arrival::Taken;
        }
        std::mem::swap(&mut self.bytes, whole);
        self.bytes.clear();
        Arrival::Complete { segments: shape.segments }
    }
}

/// The number of datagrams that a frame needs, if one datagram carries a frame of `path_bytes`.
pub const fn segments(frame_bytes: usize, path_bytes: usize) -> usize {
    (frame_bytes + TAG_BYTES).div_ceil(path_bytes + TAG_BYTES)
}

/// Bytes of the frame that fills this many datagrams, at least one.
pub const fn frame_bytes(segments: usize, path_bytes: usize) -> usize {
    segments * (path_bytes + TAG_BYTES) - TAG_BYTES
}

/// The number of datagrams in the longest segmented frame on such a path. With 1, the datagrams are too large for
/// segmented frames.
pub fn segments_max(path_bytes: usize) -> usize {
    ((FRAME_BYTES_MAX + TAG_BYTES) / (path_bytes + TAG_BYTES)).clamp(1, SEGMENTS_MAX)
}

/// Cuts a sealed datagram into segments, in place. It is at the start of `bytes`, which has the length of all segments.
pub(super) fn cut(bytes: &mut [u8], datagram_bytes: usize) {
    let mut head = *bytes.first_chunk::<{ Header::BYTES }>().expect("a sealed datagram has a header");
    let count = bytes.len().div_ceil(datagram_bytes);
    head[FLAGS] |= FLAG_SEGMENT;
    head[COUNT] = u8::try_from(count).expect("links send no more than SEGMENTS_MAX");
    // From the end, because each piece moves into the place of the next one.
    for index in (0..head[COUNT]).rev() {
        let start = usize::from(index) * datagram_bytes;
        let (piece, end) = (start + Header::BYTES, bytes.len().min(start + datagram_bytes));
        let shift = usize::from(index) * Header::BYTES;
        bytes.copy_within(piece - shift..end - shift, piece);
        head[INDEX] = index;
        bytes[start..piece].copy_from_slice(&head);
    }
}

/// Maximum number of datagrams in a segmented frame. With more, little work is left to share, and one loss costs more.
pub const SEGMENTS_MAX: usize = 16;

/// Maximum size of a segmented frame in bytes. It stays in the L1 cache while it is reassembled and opened.
pub const FRAME_BYTES_MAX: usize = 27 * 1024;

/// Offsets in the header. Index and count are where link frames have their header MAC.
const FLAGS: usize = 5;
const INDEX: usize = 6;
const COUNT: usize = 7;

const FLAG_SEGMENT: u8 = 0x04;

#[cfg(test)]
mod tests;
