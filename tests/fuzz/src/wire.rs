//! Frames: arbitrary bytes result in a value or an error. An encoded value must decode to the same
//! value.

use bytes::BytesMut;
use protocol::wire::{Entries, Frame};

/// Decodes a frame, encodes it and decodes it again.
pub fn run(bytes: &[u8]) {
    let Ok(frame) = Frame::decode(bytes) else {
        return;
    };
    let again = encode(&frame);
    assert_eq!(
        again.as_deref().map(Frame::decode),
        Some(Ok(frame.clone())),
        "the same value"
    );
    if let Frame::Regular(regular) = &frame {
        let entries = Entries::new(&regular.head, bytes).count();
        assert_eq!(
            entries,
            usize::from(regular.head.count),
            "as many entries as the head says"
        );
    }
}

/// The bytes of a frame. For a regular frame, the bytes after its head are copied unchanged.
#[must_use]
pub fn encode(frame: &Frame<'_>) -> Option<BytesMut> {
    let mut out = BytesMut::new();
    match frame {
        Frame::Token(token) => token.encode(&mut out),
        Frame::Regular(regular) => {
            regular.head.encode(&mut out);
            out.extend_from_slice(regular.bytes.get(protocol::wire::REGULAR_HEAD_BYTES..)?);
        }
        Frame::Join(join) => join.encode(&mut out),
        Frame::CommitToken(token) => token.encode(&mut out),
        Frame::MergeDetect(notice) => notice.encode(&mut out),
        Frame::HoldCancel(notice) => notice.encode(&mut out),
        Frame::Leave(notice) => notice.encode(&mut out),
        Frame::Nack(nack) => nack.encode(&mut out),
        Frame::TokenAck(notice) => notice.encode(&mut out),
        Frame::Part(part) => part.encode(&mut out),
        Frame::RollCall(call) => call.encode(&mut out),
    }
    Some(out)
}
