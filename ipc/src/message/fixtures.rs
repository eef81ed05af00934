//! Hand-written messages for the tests of the layouts.

use super::{Encode, Incoming, MessageError, Service};

/// Bytes of a message, with methods to set fields at offsets.
#[derive(Clone)]
pub(super) struct Fixture(pub(super) Vec<u8>);

impl Fixture {
    /// A message of `bytes` bytes, all with this value.
    pub(super) fn filled(bytes: usize, filler: u8) -> Self {
        Self(vec![filler; bytes])
    }

    /// A request with random-looking bytes in its padding, which a decoder must ignore.
    pub(super) fn request(id: u32, bytes: u32) -> Self {
        Self::filled(bytes as usize, 0xA5).u32(0, id).u32(8, bytes)
    }

    /// A reply or event with this error code. All other bytes after the header are 0.
    pub(super) fn response(id: u32, bytes: u32, error: u32) -> Self {
        Self::filled(bytes as usize, 0)
            .u32(0, id)
            .u32(8, bytes)
            .u32(16, error)
    }

    pub(super) fn u32(self, offset: usize, value: u32) -> Self {
        self.bytes(offset, &value.to_le_bytes())
    }

    pub(super) fn u64(self, offset: usize, value: u64) -> Self {
        self.bytes(offset, &value.to_le_bytes())
    }

    pub(super) fn bytes(mut self, offset: usize, bytes: &[u8]) -> Self {
        self.0[offset..offset + bytes.len()].copy_from_slice(bytes);
        self
    }

    pub(super) fn decode(self, service: Service) -> Result<Incoming, MessageError> {
        Incoming::decode(service, self.0.into())
    }
}

/// The encoded value. Also checks its size.
pub(super) fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    assert_eq!(
        bytes.len(),
        value.encoded_bytes(),
        "announced and written size"
    );
    bytes
}
