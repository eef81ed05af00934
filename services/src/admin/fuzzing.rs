//! Entry points for the fuzz targets: ordered messages.

use bytes::Bytes;

use super::message::{AdminMessage, LINES_BYTES_MAX};
use crate::change::transfer::Note;

/// Decodes an ordered message or a frame about configuration files, encodes it again, and decodes the result. Both
/// values must be equal.
pub fn cfg_message(bytes: &Bytes) {
    if let Ok(note) = Note::decode(bytes) {
        assert_eq!(Note::decode(&note.encode()), Ok(note));
    }
    let Ok(ordered) = AdminMessage::decode(bytes) else {
        return;
    };
    // If there are very many lines, the encoder replaces the last ones by their number. Then the values differ.
    if bytes.len() < LINES_BYTES_MAX / 4 {
        assert_eq!(AdminMessage::decode(&ordered.send().head), Ok(ordered));
    }
}
