//! Reassembles fragmented messages.
//!
//! Fragments are normally copied into one buffer. A long message in large frames is instead
//! delivered as slices of those frames: it does not fit the CPU cache, so copying it would cost
//! about as much as decrypting it.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::packer::PIECE_BYTES_MIN;
use crate::{
    identity::NodeId,
    mutant,
    wire::{Fragment, Lane},
};

/// Incomplete messages, at most one in each [`Lane`] of a sender.
///
/// Fragments arrive in the total order, so the fragments of one sender and lane are in sequence. A
/// fragment that does not continue the stored message is a sender's fault, or the rest of a message
/// that was discarded at a configuration change. Such a fragment is dropped together with the
/// stored message.
#[derive(Debug)]
pub struct Assembler {
    begun: BTreeMap<(NodeId, Lane), Reassembly>,
    message_bytes_max: usize,
    /// The rest of the current chunk.
    pool: BytesMut,
}

/// A complete message.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Assembled {
    /// The whole message, or its first piece. That piece has at least 256 bytes, so a service's
    /// header is never split.
    pub first: Bytes,
    /// The other pieces. Only messages of 64 KiB or more have any. The frames that they keep alive
    /// total at most twice the message's length.
    pub rest: Vec<Bytes>,
}

#[derive(Debug)]
struct Reassembly {
    message: u32,
    total: usize,
    /// Bytes so far.
    len: usize,
    body: Body,
}

#[derive(Debug)]
enum Body {
    Copied(BytesMut),
    /// Parts of frames, and the bytes of these frames. `was_copied`: the last piece has memory of
    /// its own.
    Pieces {
        pieces: Vec<Bytes>,
        kept: usize,
        was_copied: bool,
    },
}

impl Assembler {
    /// A frame of this size or more must have memory of its own, because a message may keep it.
    pub const LARGE_FRAME_BYTES: usize = 8 * 1024;

    /// An assembler for messages of at most `message_bytes_max` bytes. It uses at most four times
    /// that memory for each member of the ring, and one chunk.
    pub fn new(message_bytes_max: usize) -> Self {
        Self {
            begun: BTreeMap::new(),
            message_bytes_max,
            pool: BytesMut::new(),
        }
    }

    /// Adds the next fragment, whose `bytes` are in `frame`. Returns the message if this was the
    /// last one.
    pub fn push(
        &mut self,
        sender: NodeId,
        fragment: Fragment,
        frame: &Bytes,
        bytes: &[u8],
    ) -> Option<Assembled> {
        let offset = fragment.offset as usize;
        let total = fragment.total as usize;
        let key = (sender, fragment.lane());
        // An oversized message gets no buffer, so all its fragments are dropped below.
        if offset == 0 && total <= self.message_bytes_max {
            // A shorter first piece could split a service's header: see `Assembled::first`.
            let body = if total >= LONG_BYTES && bytes.len() >= PIECE_BYTES_MIN {
                Body::Pieces {
                    pieces: Vec::new(),
                    kept: 0,
                    was_copied: false,
                }
            } else {
                Body::Copied(self.allocate(total))
            };
            self.begun.insert(
                key,
                Reassembly {
                    message: fragment.message,
                    total,
                    len: 0,
                    body,
                },
            );
        }
        let reassembly = self.begun.get_mut(&key)?;
        let mut continues = reassembly.message == fragment.message
            && reassembly.len == offset
            && reassembly.total == total;
        if mutant!(AnyPieceContinues) {
            continues = true;
        }
        if !continues || bytes.len() > total - offset {
            self.begun.remove(&key);
            return None;
        }
        reassembly.add(frame, bytes);
        if reassembly.len < total {
            return None;
        }
        self.begun.remove(&key).map(|whole| whole.body.finish())
    }

    /// An empty buffer with room for this many bytes.
    fn allocate(&mut self, bytes: usize) -> BytesMut {
        let chunk_bytes = CHUNK_BYTES.min(self.message_bytes_max);
        if bytes > chunk_bytes / 4 {
            return BytesMut::with_capacity(bytes);
        }
        if !self.pool.try_reclaim(bytes) {
            self.pool = BytesMut::with_capacity(chunk_bytes);
        }
        let rest = self.pool.split_off(bytes);
        std::mem::replace(&mut self.pool, rest)
    }

    /// Discards all incomplete messages, because a regular configuration was installed. Their
    /// senders send them again from the start.
    pub fn clear(&mut self) {
        if mutant!(SplitMessageCrosses) {
            return;
        }
        self.begun.clear();
    }
}

impl Assembled {
    /// The message in one piece. It is copied if it has several.
    pub fn joined(self) -> Bytes {
        if self.rest.is_empty() {
            return self.first;
        }
        let pieces: Vec<&[u8]> = std::iter::once(&self.first)
            .chain(&self.rest)
            .map(Bytes::as_ref)
            .collect();
        pieces.concat().into()
    }
}

impl Reassembly {
    /// Appends a fragment. A slice keeps its whole frame allocated, so only large frames are
    /// sliced, up to twice the message's length. Other fragments are copied. After two of those in
    /// a row, the whole message moves to one buffer, which avoids an allocation for each.
    fn add(&mut self, frame: &Bytes, bytes: &[u8]) {
        self.len += bytes.len();
        let is_large = frame.len() >= Assembler::LARGE_FRAME_BYTES;
        match &mut self.body {
            Body::Copied(copied) => copied.extend_from_slice(bytes),
            Body::Pieces {
                pieces,
                kept,
                was_copied,
            } if is_large && *kept + frame.len() <= 2 * self.total => {
                *kept += frame.len();
                *was_copied = false;
                pieces.push(frame.slice_ref(bytes));
            }
            // The last frame of a batch is often small.
            Body::Pieces {
                pieces,
                was_copied: was_copied @ false,
                ..
            } => {
                *was_copied = true;
                pieces.push(Bytes::copy_from_slice(bytes));
            }
            Body::Pieces { pieces, .. } => {
                let mut copied = BytesMut::with_capacity(self.total);
                pieces
                    .iter()
                    .map(Bytes::as_ref)
                    .chain([bytes])
                    .for_each(|piece| copied.extend_from_slice(piece));
                self.body = Body::Copied(copied);
            }
        }
    }
}

impl Body {
    fn finish(self) -> Assembled {
        match self {
            Self::Copied(copied) => Assembled {
                first: copied.freeze(),
                rest: Vec::new(),
            },
            Self::Pieces { mut pieces, .. } => Assembled {
                first: pieces.remove(0),
                rest: pieces,
            },
        }
    }
}

/// Messages of up to a quarter of this size are cut from chunks, so that not every one needs an
/// allocation. A delivered message keeps its whole chunk. The IPC server copies messages of this
/// size if a client does not read them.
const CHUNK_BYTES: usize = 128 * 1024;

/// A message of this length may be delivered in pieces.
const LONG_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn piece(message: u32, offset: u32) -> Fragment {
        Fragment {
            message,
            offset,
            total: 6,
        }
    }

    /// Adds a fragment that is a frame by itself.
    fn push(
        assembler: &mut Assembler,
        sender: NodeId,
        piece: Fragment,
        bytes: &'static [u8],
    ) -> Option<Bytes> {
        assembler
            .push(sender, piece, &Bytes::from_static(bytes), bytes)
            .map(Assembled::joined)
    }

    /// Sends one message in fragments: bytes of each one, and of its frame. Returns the lengths of
    /// the pieces that are delivered, and how many frames these keep.
    fn pieces(fragments: &[(usize, usize)]) -> (Vec<usize>, usize) {
        let message: Vec<u8> = (0..fragments.iter().map(|(len, _)| len).sum())
            .map(|at: usize| (at % 251) as u8)
            .collect();
        let (mut assembler, mut offset, mut frames, mut whole) =
            (Assembler::new(1 << 20), 0, Vec::new(), None);
        for &(len, frame_bytes) in fragments {
            let mut frame = message[offset..offset + len].to_vec();
            frame.resize(frame_bytes, 0);
            let frame = Bytes::from(frame);
            let fragment = Fragment {
                message: 2,
                offset: offset as u32,
                total: message.len() as u32,
            };
            assert_eq!(whole, None, "complete too early");
            whole = assembler.push(node(1), fragment, &frame, &frame[..len]);
            frames.push(frame);
            offset += len;
        }
        let whole = whole.expect("the message is complete");
        assert_eq!(whole.clone().joined(), message);
        let lens = std::iter::once(&whole.first)
            .chain(&whole.rest)
            .map(Bytes::len)
            .collect();
        (
            lens,
            frames.iter().filter(|frame| !frame.is_unique()).count(),
        )
    }

    const LARGE: (usize, usize) = (22_000, 22_050);
    const SMALL: (usize, usize) = (1_400, 1_450);

    #[test]
    fn a_long_message_stays_in_its_large_frames() {
        let fragments = [(300, 22_050), LARGE, SMALL, LARGE, LARGE, SMALL];
        assert_eq!(
            pieces(&fragments),
            (vec![300, 22_000, 1_400, 22_000, 22_000, 1_400], 4)
        );
    }

    #[test]
    fn a_message_is_copied_if_it_would_keep_too_much_memory_or_divide_its_head() {
        assert_eq!(pieces(&[LARGE, LARGE]), (vec![44_000], 0), "it is short");
        assert_eq!(
            pieces(&[LARGE, SMALL, SMALL, LARGE, LARGE]),
            (vec![68_800], 0),
            "small frames keep chunks"
        );
        assert_eq!(
            pieces(&[(1_000, 22_050); 70]),
            (vec![70_000], 0),
            "its frames are mostly of other messages"
        );
        assert_eq!(
            pieces(&[(100, 22_050), LARGE, LARGE, LARGE]),
            (vec![66_100], 0),
            "the first piece is short"
        );
    }

    #[test]
    fn pieces_of_different_senders_interleave() {
        let mut assembler = Assembler::new(100);
        assert_eq!(push(&mut assembler, node(1), piece(7, 0), b"abc"), None);
        assert_eq!(push(&mut assembler, node(2), piece(7, 0), b"uvw"), None);
        assert_eq!(
            push(&mut assembler, node(1), piece(7, 3), b"def").unwrap(),
            "abcdef"
        );
        assert_eq!(
            push(&mut assembler, node(2), piece(7, 3), b"xyz").unwrap(),
            "uvwxyz"
        );
    }

    #[test]
    fn a_piece_that_continues_nothing_is_dropped() {
        let mut assembler = Assembler::new(100);
        assert_eq!(push(&mut assembler, node(1), piece(7, 3), b"def"), None);
        assert_eq!(push(&mut assembler, node(1), piece(7, 0), b"abc"), None);
        assert_eq!(
            push(&mut assembler, node(1), piece(9, 3), b"def"),
            None,
            "another message"
        );
        assert_eq!(
            push(&mut assembler, node(1), piece(7, 3), b"def"),
            None,
            "the first one is discarded"
        );
        push(&mut assembler, node(1), piece(9, 0), b"abc");
        assembler.clear();
        assert_eq!(push(&mut assembler, node(1), piece(9, 3), b"def"), None);
    }

    #[test]
    fn a_message_that_went_before_the_rest_of_another_does_not_end_it() {
        let mut assembler = Assembler::new(100);
        let (client, urgent) = (Lane::Client.number(5), Lane::Urgent.number(5));
        assert_eq!(
            push(&mut assembler, node(1), piece(client, 0), b"abc"),
            None
        );
        assert_eq!(
            push(&mut assembler, node(1), piece(urgent, 0), b"uvw"),
            None
        );
        assert_eq!(
            push(&mut assembler, node(1), piece(urgent, 3), b"xyz").unwrap(),
            "uvwxyz"
        );
        assert_eq!(
            push(&mut assembler, node(1), piece(client, 3), b"def").unwrap(),
            "abcdef"
        );
    }

    #[test]
    fn a_message_above_the_limit_takes_no_memory() {
        let mut assembler = Assembler::new(5);
        assert_eq!(push(&mut assembler, node(1), piece(7, 0), b"abc"), None);
        assert!(assembler.begun.is_empty());
    }
}
