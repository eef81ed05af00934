//! Entry points for the fuzz targets: ordered messages.

use bytes::Bytes;

use super::message::AdminMessage;
use crate::node::codec;

/// Decodes a command, encodes it again, and decodes the result. Both values must be equal.
pub fn cfg_message(bytes: &Bytes) {
    if let Ok(message) = codec::decode::<AdminMessage>(bytes) {
        assert_eq!(codec::decode(&message.send().head), Ok(message));
    }
}
