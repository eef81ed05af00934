//! The lease inquiry: members that wait for the lease of a lost node ask that node whether it still
//! has one.
//!
//! A node that was left out for a poor link knows at once that it has no quorum. Without the
//! inquiry, the others would wait for as long as they wait for a silent node. It does not use a
//! ring, but single frames between two nodes that have a session.
//!
//! | bytes  | field   | note                                                                   |
//! |--------|---------|------------------------------------------------------------------------|
//! | 0      | kind    | [`KIND`]; the kinds of the ring's frames are below 0x80                |
//! | 1..13  | ring    | sequence and nonce of the ring that waits; an answer repeats them      |
//! | 13..   | members | only in an answer: those of its sender's ring, which has no quorum     |

use bytes::{BufMut, Bytes, BytesMut};
use protocol::RingId;

/// The first byte of each frame.
pub(crate) const KIND: u8 = 0x81;

/// The question, and the start of its answer.
pub(crate) fn question(ring: &RingId) -> Bytes {
    [
        &[KIND][..],
        &ring.seq.0.to_be_bytes(),
        &ring.nonce.to_be_bytes(),
    ]
    .concat()
    .into()
}

/// The answer of a node in a ring of these members.
pub(crate) fn answer(question: &[u8], members: &[u32]) -> Bytes {
    let mut answer = BytesMut::from(question);
    members.iter().for_each(|node| answer.put_u32(*node));
    answer.freeze()
}

/// The question in a frame, and the members if it is an answer. `None` if it is too short.
pub(crate) fn decode(frame: &[u8]) -> Option<(&[u8], Vec<u32>)> {
    let (question, members) = frame.split_at_checked(13)?;
    Some((
        question,
        members
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u32::from_be_bytes)
            .collect(),
    ))
}
