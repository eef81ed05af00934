//! Access to the crate's private decoders for the fuzz targets.

use crate::setup::{Hello, HelloReply};
pub use crate::shm::fuzzing::Ring;

/// Decodes a client's hello. If that succeeds, the hello must survive encoding and decoding.
pub fn hello(bytes: &[u8; Hello::BYTES]) {
    if let Some(hello) = Hello::decode(bytes) {
        assert_eq!(Hello::decode(&hello.encode()), Some(hello));
    }
}

/// Size of a server's answer in bytes.
pub const WELCOME_BYTES: usize = HelloReply::BYTES;

/// Decodes a server's answer. If that succeeds, the answer must survive encoding and decoding.
pub fn welcome(bytes: &[u8]) {
    if let Some(welcome) = HelloReply::decode(bytes) {
        assert_eq!(HelloReply::decode(&welcome.encode()), Some(welcome));
    }
}
