//! Reassembly of frames that arrive in fragments.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::{identity::Member, wire::Part};

/// Limits on the number of incomplete frames and on the total size of their fragments. Beyond
/// either limit, the oldest frame is dropped.
const BEGUN_MAX: usize = 512;
const BYTES_MAX: usize = 8 << 20;

/// Incomplete frames, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    begun: VecDeque<Begun>,
    bytes: usize,
}

#[derive(Debug)]
struct Begun {
    from: Member,
    id: u64,
    parts: Vec<Option<Bytes>>,
    bytes: usize,
}

impl Parts {
    /// Adds a fragment. Returns the frame if this was the last missing fragment. All fragments are
    /// dropped if they do not belong to the same frame.
    pub(crate) fn take(&mut self, from: Member, part: &Part<'_>) -> Option<Bytes> {
        let count = usize::from(part.count);
        // Most fragments belong to the newest frame.
        // A retransmission may be split into more fragments, which are collected separately.
        let known = self.begun.iter().rposition(|begun| {
            begun.from == from && begun.id == part.id && begun.parts.len() == count
        });
        let position = known.unwrap_or_else(|| {
            self.begun.push_back(Begun {
                from,
                id: part.id,
                parts: vec![None; count],
                bytes: 0,
            });
            self.begun.len() - 1
        });
        let begun = self.begun.get_mut(position)?;
        let piece = begun.parts.get_mut(usize::from(part.index))?;
        if piece.is_none() {
            *piece = Some(Bytes::copy_from_slice(part.bytes));
            begun.bytes += part.bytes.len();
            self.bytes += part.bytes.len();
        }
        if begun.parts.iter().any(Option::is_none) {
            while self.begun.len() > BEGUN_MAX || self.bytes > BYTES_MAX {
                self.bytes -= self
                    .begun
                    .pop_front()
                    .map_or(self.bytes, |oldest| oldest.bytes);
            }
            return None;
        }
        let Begun { parts, bytes, .. } = self.begun.remove(position)?;
        self.bytes -= bytes;
        let mut frame = BytesMut::with_capacity(bytes);
        parts
            .iter()
            .flatten()
            .for_each(|data| frame.extend_from_slice(data));
        // If the path MTU has changed between two transmissions, their fragments do not fit
        // together. Those of the next transmission will.
        (digest(&frame) == part.id).then(|| frame.freeze())
    }
}

/// Distinguishes the frames of one sender. Members are trusted, so the digest need not resist
/// deliberate collisions.
pub(crate) fn digest(frame: &[u8]) -> u64 {
    let word = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0_u64, |word, byte| word << 8 | u64::from(*byte))
    };
    // FNV-1a (Fowler, Noll and Vo) over words instead of bytes. The shift mixes the high bits into
    // the low ones.
    frame.chunks(8).fold(
        frame.len() as u64 ^ 0xcbf2_9ce4_8422_2325,
        |digest, bytes| {
            let mixed = (digest ^ word(bytes)).wrapping_mul(0x0000_0100_0000_01b3);
            mixed ^ mixed >> 32
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{BootId, NodeId};

    fn from(boot: u64) -> Member {
        Member {
            node: NodeId::new(1).unwrap(),
            boot: BootId(boot),
        }
    }

    #[test]
    fn parts_come_in_any_order_and_what_is_lost_comes_with_the_next_sending() {
        let one = digest(b"abcdefghi");
        let part = |id, index, bytes| Part {
            id,
            index,
            count: 3,
            bytes,
        };
        let mut parts = Parts::default();
        assert_eq!(parts.take(from(1), &part(one, 2, b"ghi")), None);
        assert_eq!(
            parts.take(from(1), &part(2, 0, b"uvw")),
            None,
            "another frame"
        );
        assert_eq!(parts.take(from(1), &part(one, 0, b"abc")), None);
        assert_eq!(
            parts.take(from(1), &part(one, 0, b"abc")),
            None,
            "a duplicate"
        );
        assert_eq!(
            parts.take(from(2), &part(one, 1, b"xxx")),
            None,
            "another sender"
        );
        assert_eq!(
            parts.take(from(1), &part(one, 1, b"def")).unwrap(),
            "abcdefghi"
        );
        assert_eq!(
            parts.take(from(1), &part(one, 0, b"abc")),
            None,
            "a new start after the last fragment"
        );
    }

    #[test]
    fn fragments_of_two_sizes_are_never_put_together() {
        let id = digest(b"abcdefgh");
        let part = |index, bytes| Part {
            id,
            index,
            count: 3,
            bytes,
        };
        let mut parts = Parts::default();
        // The path carried four bytes, then three: in both cases there are three fragments.
        assert_eq!(parts.take(from(1), &part(0, b"abcd")), None);
        assert_eq!(parts.take(from(1), &part(1, b"def")), None);
        assert_eq!(
            parts.take(from(1), &part(2, b"gh")),
            None,
            "this is no frame that was sent"
        );
        assert_eq!(parts.take(from(1), &part(0, b"abc")), None);
        assert_eq!(parts.take(from(1), &part(1, b"def")), None);
        assert_eq!(parts.take(from(1), &part(2, b"gh")).unwrap(), "abcdefgh");
    }

    #[test]
    fn what_never_ends_takes_bounded_memory() {
        let mut parts = Parts::default();
        let bytes = vec![7; 60_000];
        for id in 0..10_000 {
            parts.take(
                from(id % 7),
                &Part {
                    id,
                    index: 0,
                    count: 2,
                    bytes: &bytes[..60_000 >> (id % 16)],
                },
            );
            assert!(parts.begun.len() <= BEGUN_MAX && parts.bytes <= BYTES_MAX);
        }
        let held: usize = parts
            .begun
            .iter()
            .flat_map(|begun| begun.parts.iter().flatten())
            .map(Bytes::len)
            .sum();
        assert_eq!(held, parts.bytes);
    }

    #[test]
    fn frames_that_differ_anywhere_have_different_digests() {
        let frame: Vec<u8> = (0..1_000).map(|i| (i % 7) as u8).collect();
        let mut seen = std::collections::BTreeSet::from([digest(&frame)]);
        for position in 0..frame.len() {
            for bit in 0..8 {
                let mut other = frame.clone();
                other[position] ^= 1 << bit;
                assert!(seen.insert(digest(&other)));
            }
            assert!(seen.insert(digest(&frame[..position])));
        }
    }
}
