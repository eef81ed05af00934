//! cpg's ordered messages, which every node's cpg service sends to all others through the ring.
//!
//! A message is a short head, followed by the client's payload without changes. Integers are
//! big-endian.
//!
//! | bytes              | field   | note                                                           |
//! |--------------------|---------|----------------------------------------------------------------|
//! | 0                  | topic   | [`Topic::Cpg`]                                                 |
//! | 1                  | kind    | 1 join, 2 leave, 3 down, 4 message, 5 first, 6 middle, 7 last  |
//! | 2..6               | pid     | the process id; its node is the message's sender               |
//! | 6                  | len     | length of the group's name, at most 128                        |
//! | 7..7+len           | name    | the group's name                                               |
//! | then, in kinds 1–3 | client  | 8 bytes: the connection's number on its own node               |
//! | then, in kinds 5–7 | total   | 4 bytes: length of the whole message, all fragments together   |
//! | then, in kinds 4–7 | payload | the rest of the message                                        |
//!
//! A later version may append fields to kinds 1 to 3.

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::{
    ClientId,
    cpg::{Fragment, GroupName},
};

use crate::node::{codec::take, outbox::Topic};

/// What an ordered message reports about one process of the sending node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum CpgContent {
    /// The process joined the group. The client number identifies the connection on its own node.
    /// The process id cannot: a new connection may use the process id of one that has ended.
    Join(ClientId),
    /// The process left the group.
    Leave(ClientId),
    /// The process exited, or lost its connection, without leaving the group.
    Down(ClientId),
    /// The process sent this payload to the group.
    Message(Bytes),
    /// The process sent a fragment of a larger message.
    Fragment {
        /// Position of the fragment: first, continued or last.
        kind: Fragment,
        /// Length of the whole message in bytes.
        message_bytes: u32,
        /// This fragment's part of the message.
        payload: Bytes,
    },
}

/// A decoded message. `group` is the name, borrowed from the message.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct CpgMessage<'a> {
    pub(super) pid: u32,
    pub(super) group: &'a [u8],
    pub(super) content: CpgContent,
}

/// Why a message was dropped. The groups are unchanged.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum MessageError {
    #[error("message needs {} bytes, {} left", .0.requested, .0.available)]
    Truncated(#[from] TryGetError),
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    #[error("group name has {0} bytes, more than {max}", max = GroupName::BYTES_MAX)]
    NameTooLong(u8),
}

/// Largest head in bytes: the fixed fields, the longest name, and a client number.
pub(crate) const HEAD_BYTES_MAX: usize = 7 + GroupName::BYTES_MAX + 8;

/// Decodes a message. The payload is not copied: it shares the memory of `message`.
pub(super) fn decode(message: &Bytes) -> Result<CpgMessage<'_>, MessageError> {
    let mut rest: &[u8] = message;
    rest.try_get_u8()?; // The topic: the caller has dispatched on it.
    let kind = rest.try_get_u8()?;
    let pid = rest.try_get_u32()?;
    let len = rest.try_get_u8()?;
    if usize::from(len) > GroupName::BYTES_MAX {
        return Err(MessageError::NameTooLong(len));
    }
    let group = take(&mut rest, usize::from(len))?;
    let content = match kind {
        KIND_JOIN => CpgContent::Join(decode_client(rest)?),
        KIND_LEAVE => CpgContent::Leave(decode_client(rest)?),
        KIND_DOWN => CpgContent::Down(decode_client(rest)?),
        KIND_MESSAGE => CpgContent::Message(message.slice_ref(rest)),
        KIND_FIRST => decode_fragment(message, rest, Fragment::First)?,
        KIND_CONTINUED => decode_fragment(message, rest, Fragment::Continued)?,
        KIND_LAST => decode_fragment(message, rest, Fragment::Last)?,
        _ => return Err(MessageError::UnknownKind(kind)),
    };
    Ok(CpgMessage {
        pid,
        group,
        content,
    })
}

fn decode_client(mut rest: &[u8]) -> Result<ClientId, MessageError> {
    Ok(ClientId(rest.try_get_u64()?))
}

fn decode_fragment(
    message: &Bytes,
    mut rest: &[u8],
    kind: Fragment,
) -> Result<CpgContent, MessageError> {
    let message_bytes = rest.try_get_u32()?;
    Ok(CpgContent::Fragment {
        kind,
        message_bytes,
        payload: message.slice_ref(rest),
    })
}

/// Encodes heads into shared buffers, so that most messages need no allocation of their own.
#[derive(Debug, Default)]
pub(super) struct HeadPool {
    buffer: BytesMut,
}

impl HeadPool {
    /// Size of one buffer in bytes.
    const BUFFER_BYTES: usize = 16 * 1024;

    /// Returns the head of a message with this content, and its payload.
    pub(super) fn encode(
        &mut self,
        pid: u32,
        group: &GroupName,
        content: CpgContent,
    ) -> (Bytes, Bytes) {
        if self.buffer.capacity() < HEAD_BYTES_MAX {
            self.buffer.reserve(Self::BUFFER_BYTES);
        }
        let name = group.as_bytes();
        self.buffer.put_u8(Topic::Cpg as u8);
        self.buffer.put_u8(content.kind());
        self.buffer.put_u32(pid);
        self.buffer
            .put_u8(u8::try_from(name.len()).expect("a group's name has at most 128 bytes"));
        self.buffer.put_slice(name);
        let body = match content {
            CpgContent::Join(client) | CpgContent::Leave(client) | CpgContent::Down(client) => {
                self.buffer.put_u64(client.0);
                Bytes::new()
            }
            CpgContent::Message(payload) => payload,
            CpgContent::Fragment {
                message_bytes,
                payload,
                ..
            } => {
                self.buffer.put_u32(message_bytes);
                payload
            }
        };
        (self.buffer.split().freeze(), body)
    }
}

impl CpgContent {
    fn kind(&self) -> u8 {
        match self {
            Self::Join(_) => KIND_JOIN,
            Self::Leave(_) => KIND_LEAVE,
            Self::Down(_) => KIND_DOWN,
            Self::Message(_) => KIND_MESSAGE,
            Self::Fragment { kind, .. } => match kind {
                Fragment::First => KIND_FIRST,
                Fragment::Continued => KIND_CONTINUED,
                Fragment::Last => KIND_LAST,
            },
        }
    }
}

const KIND_JOIN: u8 = 1;
const KIND_LEAVE: u8 = 2;
const KIND_DOWN: u8 = 3;
const KIND_MESSAGE: u8 = 4;
const KIND_FIRST: u8 = 5;
const KIND_CONTINUED: u8 = 6;
const KIND_LAST: u8 = 7;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn whole(content: CpgContent) -> Bytes {
        let (head, body) = HeadPool::default().encode(
            0x0102_0304,
            &GroupName::new(b"ab\0").expect("short"),
            content,
        );
        [head, body].concat().into()
    }

    #[test]
    fn layouts_are_as_documented() {
        assert_eq!(
            whole(CpgContent::Join(ClientId(0x0a))),
            &b"\x02\x01\x01\x02\x03\x04\x03ab\0\0\0\0\0\0\0\0\x0a"[..]
        );
        assert_eq!(
            whole(CpgContent::Message(Bytes::from_static(b"xyz"))),
            &b"\x02\x04\x01\x02\x03\x04\x03ab\0xyz"[..]
        );
        assert_eq!(
            whole(CpgContent::Fragment {
                kind: Fragment::Last,
                message_bytes: 0x0020_0000,
                payload: Bytes::from_static(b"z")
            }),
            &b"\x02\x07\x01\x02\x03\x04\x03ab\0\0\x20\0\0z"[..]
        );
    }

    #[test]
    fn every_content_comes_back_as_it_was() {
        let fragment = |kind| CpgContent::Fragment {
            kind,
            message_bytes: 7,
            payload: Bytes::from_static(b"p"),
        };
        for content in [
            CpgContent::Join(ClientId(1)),
            CpgContent::Leave(ClientId(2)),
            CpgContent::Down(ClientId(u64::MAX)),
            CpgContent::Message(Bytes::new()),
            fragment(Fragment::First),
            fragment(Fragment::Continued),
            fragment(Fragment::Last),
        ] {
            let message = whole(content.clone());
            assert_eq!(
                decode(&message),
                Ok(CpgMessage {
                    pid: 0x0102_0304,
                    group: b"ab\0",
                    content
                })
            );
        }
    }

    #[test]
    fn every_cut_of_a_join_is_an_error_and_fields_of_a_later_version_are_ignored() {
        let message = whole(CpgContent::Join(ClientId(1)));
        for len in 0..message.len() {
            assert!(decode(&message.slice(..len)).is_err(), "{len} bytes");
        }
        let longer: Bytes = [&message[..], b"!"].concat().into();
        assert_eq!(decode(&longer), decode(&message));
    }

    #[test]
    fn the_name_has_its_limit() {
        let message: Bytes = [&b"\x02\x04\0\0\0\x01\x81"[..], &[b'n'; 129]]
            .concat()
            .into();
        assert_eq!(decode(&message), Err(MessageError::NameTooLong(129)));
    }

    proptest! {
        #[test]
        fn no_bytes_make_decoding_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&Bytes::from(bytes));
        }
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let encode = |pid, group: &[u8], content| {
            let (head, body) =
                HeadPool::default().encode(pid, &GroupName::new(group).expect("short"), content);
            [head, body].concat()
        };
        let fragment = |(kind, text)| CpgContent::Fragment {
            kind,
            message_bytes: 70,
            payload: Bytes::from(text),
        };
        let fragments = [
            (Fragment::First, "first"),
            (Fragment::Continued, "middle"),
            (Fragment::Last, "last"),
        ];
        let others = [
            CpgContent::Join(ClientId(1)),
            CpgContent::Leave(ClientId(2)),
            CpgContent::Down(ClientId(3)),
            CpgContent::Message(Bytes::from("whole")),
        ];
        let examples = others
            .into_iter()
            .chain(fragments.map(fragment))
            .map(|it| encode(4, b"group", it));
        samples::check_bytes("wire/cpg", &[1], examples, |bytes| {
            decode(&Bytes::copy_from_slice(bytes))
                .ok()
                .map(|it| encode(it.pid, it.group, it.content))
        });
    }
}
