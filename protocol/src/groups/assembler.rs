//! Reassembles fragmented messages.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::{
    mutant,
    node::NodeId,
    wire::{Fragment, Lane},
};

/// Incomplete messages, at most one in each [`Lane`] of a sender.
///
/// Fragments arrive in the total order, so the fragments of one sender and lane are in sequence. A fragment that does
/// not continue the stored message is a sender's fault, or the rest of a message that was discarded at a configuration
/// change. Such a fragment is dropped together with the stored message.
#[derive(Debug)]
pub struct Assembler {
    begun: BTreeMap<(NodeId, Lane), Assembly>,
    message_bytes_max: usize,
    /// The rest of the present chunk.
    pool: BytesMut,
}

/// Messages of up to a quarter of this size are cut from chunks, so that not every one needs an allocation. A delivered message
/// keeps its whole chunk. The IPC server copies messages of this size if a client does not read them.
const CHUNK_BYTES: usize = 128 * 1024;

#[derive(Debug)]
struct Assembly {
    message: u32,
    total: usize,
    octets: BytesMut,
}

impl Assembler {
    /// An assembler for messages of at most `message_bytes_max` octets. It uses at most twice that memory for each
    /// member of the ring, and one chunk.
    pub fn new(message_bytes_max: usize) -> Self {
        Self { begun: BTreeMap::new(), message_bytes_max, pool: BytesMut::new() }
    }

    /// Adds the next fragment. Returns the message if this was the last one.
    pub fn push(&mut self, sender: NodeId, fragment: Fragment, octets: &[u8]) -> Option<Bytes> {
        let (offset, total) = (fragment.offset as usize, fragment.total as usize);
        let place = (sender, fragment.lane());
        if offset == 0 && total <= self.message_bytes_max {
            let assembly = Assembly { message: fragment.message, total, octets: self.allocate(total) };
            self.begun.insert(place, assembly);
        }
        let assembly = self.begun.get_mut(&place)?;
        let next = assembly.message == fragment.message
            && assembly.octets.len() == offset
            && assembly.total == total;
        let continues = (next || mutant!(AnyPieceContinues)) && octets.len() <= total - offset;
        if !continues {
            self.begun.remove(&place);
            return None;
        }
        assembly.octets.extend_from_slice(octets);
        if assembly.octets.len() < total {
            return None;
        }
        self.begun.remove(&place).map(|whole| whole.octets.freeze())
    }

    /// An empty buffer with room for so many octets.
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

    /// Discards all incomplete messages, because a regular configuration was installed. Their senders send them again
    /// from the start.
    pub fn clear(&mut self) {
        self.begun.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn piece(message: u32, offset: u32) -> Fragment {
        Fragment { message, offset, total: 6 }
    }

    #[test]
    fn pieces_of_different_senders_interleave() {
        let mut assembler = Assembler::new(100);
        assert_eq!(assembler.push(node(1), piece(7, 0), b"abc"), None);
        assert_eq!(assembler.push(node(2), piece(7, 0), b"uvw"), None);
        assert_eq!(assembler.push(node(1), piece(7, 3), b"def").unwrap(), "abcdef");
        assert_eq!(assembler.push(node(2), piece(7, 3), b"xyz").unwrap(), "uvwxyz");
    }

    #[test]
    fn a_piece_that_continues_nothing_is_dropped() {
        let mut assembler = Assembler::new(100);
        assert_eq!(assembler.push(node(1), piece(7, 3), b"def"), None);
        assert_eq!(assembler.push(node(1), piece(7, 0), b"abc"), None);
        assert_eq!(assembler.push(node(1), piece(9, 3), b"def"), None, "another message");
        assert_eq!(assembler.push(node(1), piece(7, 3), b"def"), None, "the first one is discarded");
        assembler.push(node(1), piece(9, 0), b"abc");
        assembler.clear();
        assert_eq!(assembler.push(node(1), piece(9, 3), b"def"), None);
    }

    #[test]
    fn a_message_that_went_before_the_rest_of_another_does_not_end_it() {
        let mut assembler = Assembler::new(100);
        let (client, urgent) = (Lane::Client.number(5), Lane::Urgent.number(5));
        assert_eq!(assembler.push(node(1), piece(client, 0), b"abc"), None);
        assert_eq!(assembler.push(node(1), piece(urgent, 0), b"uvw"), None);
        assert_eq!(assembler.push(node(1), piece(urgent, 3), b"xyz").unwrap(), "uvwxyz");
        assert_eq!(assembler.push(node(1), piece(client, 3), b"def").unwrap(), "abcdef");
    }

    #[test]
    fn a_message_above_the_limit_takes_no_memory() {
        let mut assembler = Assembler::new(5);
        assert_eq!(assembler.push(node(1), piece(7, 0), b"abc"), None);
        assert!(assembler.begun.is_empty());
    }
}
