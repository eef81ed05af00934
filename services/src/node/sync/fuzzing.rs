//! Entry points for the fuzz targets: messages of the sync barrier.

use super::{Bytes, SyncMessage, decode, encode, encode_head};

/// Decodes a message of the barrier. If that succeeds, encoding it again must give the same bytes.
pub fn sync_message(message: &Bytes) {
    let Ok((ring, frame)) = decode(message) else {
        return;
    };
    match frame {
        // The number of an unknown service is not kept, so it cannot be encoded again.
        SyncMessage::Part { service: None, .. } => {}
        SyncMessage::Part {
            count,
            service,
            data,
        } => {
            let head = encode(&ring, count, service);
            assert_eq!(
                [&head[1..], &data].concat(),
                message[1..],
                "all but the topic comes back"
            );
        }
        SyncMessage::Done { count }
        | SyncMessage::PartsReminder { count }
        | SyncMessage::VotesReminder { count } => {
            let head = encode_head(&ring, message[1], count);
            assert!(
                message[1..].starts_with(&head[1..]),
                "all but the topic comes back"
            );
        }
    }
}
