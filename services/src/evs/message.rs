//! evs's ordered message, which carries a client message to the clients of all nodes.
//!
//! Integers are big-endian.
//!
//! | bytes | field   | note                              |
//! |-------|---------|-----------------------------------|
//! | 0     | topic   | [`Topic::Evs`]                    |
//! | 1     | kind    | 1: a message                      |
//! | 2..4  | count   | number of groups                  |
//! | 4..   | groups  | keys of the groups, 32 bytes each |
//! | then  | payload | the rest of the message           |

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::evs::Group;

use super::subscriptions::Subscriptions;
use crate::node::{codec::take, outbox::Topic};

/// Bytes before the groups' keys.
pub(super) const HEAD_BYTES: usize = 4;
const KIND_MESSAGE: u8 = 1;

/// Why a message was dropped. No client receives any part of it.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum MessageError {
    #[error("message needs {} bytes, {} left", .0.requested, .0.available)]
    Truncated(#[from] TryGetError),
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    #[error("message names {0} groups, more than {max}", max = Subscriptions::ENTRIES_MAX)]
    TooManyGroups(u16),
}

/// Encodes everything before the payload.
pub(super) fn encode_head(groups: &[Group]) -> Bytes {
    let mut head = BytesMut::with_capacity(HEAD_BYTES + groups.len() * Group::BYTES);
    head.put_u8(Topic::Evs as u8);
    head.put_u8(KIND_MESSAGE);
    head.put_u16(u16::try_from(groups.len()).expect("a client has 1024 groups at most"));
    for group in groups {
        head.put_slice(&group.0);
    }
    head.freeze()
}

/// Returns the groups' keys and the payload. Neither is copied.
pub(super) fn decode(message: &Bytes) -> Result<(&[[u8; Group::BYTES]], Bytes), MessageError> {
    let mut rest: &[u8] = message;
    rest.try_get_u8()?; // The topic: the caller has dispatched on it.
    let kind = rest.try_get_u8()?;
    if kind != KIND_MESSAGE {
        return Err(MessageError::UnknownKind(kind));
    }
    let count = rest.try_get_u16()?;
    if usize::from(count) > Subscriptions::ENTRIES_MAX {
        return Err(MessageError::TooManyGroups(count));
    }
    let keys = take(&mut rest, usize::from(count) * Group::BYTES)?;
    Ok((keys.as_chunks().0, message.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn whole(groups: &[Group], payload: &[u8]) -> Bytes {
        [&encode_head(groups)[..], payload].concat().into()
    }

    #[test]
    fn the_layout_is_as_documented() {
        let expected = [&b"\x05\x01\0\x02"[..], &[7; 32], &[9; 32], b"xyz"].concat();
        let message = whole(&[Group([7; 32]), Group([9; 32])], b"xyz");
        assert_eq!(message, expected);
        assert_eq!(
            decode(&message),
            Ok((&[[7; 32], [9; 32]][..], Bytes::from_static(b"xyz")))
        );
    }

    #[test]
    fn every_cut_into_the_keys_is_an_error() {
        let message = whole(&[Group([7; 32])], b"");
        assert!(decode(&message).is_ok());
        for len in 0..message.len() {
            assert!(decode(&message.slice(..len)).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn numbers_out_of_range_are_errors() {
        let message = Bytes::from_static(b"\x05\x02\0\0");
        assert_eq!(decode(&message), Err(MessageError::UnknownKind(2)));
        let message = [&b"\x05\x01\x04\x01"[..], &[0; 1025 * 32]].concat().into();
        assert_eq!(decode(&message), Err(MessageError::TooManyGroups(1025)));
    }

    proptest! {
        #[test]
        fn no_bytes_make_decoding_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&Bytes::from(bytes));
        }
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let encode = |keys: &[[u8; Group::BYTES]], payload: &[u8]| {
            [
                &encode_head(&keys.iter().copied().map(Group).collect::<Vec<_>>()),
                payload,
            ]
            .concat()
        };
        samples::check_bytes(
            "wire/evs",
            &[1],
            [encode(&[[1; 32], [2; 32]], b"payload")],
            |bytes| {
                decode(&Bytes::copy_from_slice(bytes))
                    .ok()
                    .map(|(keys, payload)| encode(keys, &payload))
            },
        );
    }
}
