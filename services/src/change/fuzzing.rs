//! Entry points for the fuzz targets: messages and frames about configuration files.

use bytes::Bytes;

use super::{message::ChangeMessage, transfer::Note};
use crate::node::codec::{self, REFUSAL_BYTES_MAX};

/// Decodes a message or frame, encodes it again, and decodes the result. Both values must be equal.
pub fn change_message(bytes: &Bytes) {
    if let Ok(note) = codec::decode::<Note>(bytes) {
        assert_eq!(codec::decode(&note.encode()), Ok(note));
    }
    // If there are very many lines, the encoder replaces the last ones by their number.
    if let Some(message) = ChangeMessage::decode(bytes)
        && bytes.len() < REFUSAL_BYTES_MAX / 4
    {
        assert_eq!(ChangeMessage::decode(&message.send().head), Some(message));
    }
}
