//! Encoding of values as bytes: the destination of a message, and fields at fixed offsets.
//!
//! All integers are in the host's byte order. It is little endian on all machines that this crate supports. Bytes
//! between fields are written as zeros and ignored when read.

/// The destination of an encoded message, written from front to back: a shared-memory ring, a datagram or a vector.
pub trait Sink {
    /// Appends these bytes.
    fn put(&mut self, bytes: &[u8]);
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A value that can be sent as one message.
pub trait Encode {
    /// Size of the whole message in bytes, including its header.
    fn encoded_bytes(&self) -> usize;

    /// Writes exactly [`Self::encoded_bytes`] bytes. A payload is written directly, without an intermediate copy.
    fn encode(&self, sink: &mut impl Sink);
}

/// A message that is already encoded.
impl Encode for [u8] {
    fn encoded_bytes(&self) -> usize {
        self.len()
    }

    fn encode(&self, sink: &mut impl Sink) {
        sink.put(self);
    }
}

/// The fixed part of a message: zeros, and fields at offsets that are known at compile time.
pub(super) struct Fixed<const N: usize>([u8; N]);

impl<const N: usize> Fixed<N> {
    pub(super) const fn new() -> Self {
        Self([0; N])
    }

    /// The fixed part of a request, with its 16-byte header. `bytes` is the size of the whole request.
    pub(super) fn request(id: i32, bytes: usize) -> Self {
        Self::new().i32(0, id).u32(8, length(bytes))
    }

    /// The fixed part of a reply or event, with its 24-byte header. `bytes` is the size of the whole message.
    pub(super) fn response(id: i32, bytes: usize, error: super::CsError) -> Self {
        Self::request(id, bytes).i32(16, error as i32)
    }

    pub(super) fn i32(self, offset: usize, value: i32) -> Self {
        self.bytes(offset, &value.to_ne_bytes())
    }

    pub(super) fn u32(self, offset: usize, value: u32) -> Self {
        self.bytes(offset, &value.to_ne_bytes())
    }

    pub(super) fn u64(self, offset: usize, value: u64) -> Self {
        self.bytes(offset, &value.to_ne_bytes())
    }

    pub(super) fn bytes(mut self, offset: usize, bytes: &[u8]) -> Self {
        self.0[offset..offset + bytes.len()].copy_from_slice(bytes);
        self
    }

    /// A `mar_name_t`: the length at offset 0, and 256 bytes of name at offset 8.
    pub(super) fn map_name(self, offset: usize, bytes: &[u8]) -> Self {
        let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        self.bytes(offset, &length.to_ne_bytes())
            .bytes(offset + 8, bytes)
    }

    /// A `mar_cpg_name_t`: the length at offset 0, and 128 bytes of name at offset 8.
    pub(super) fn group_name(self, offset: usize, bytes: &[u8]) -> Self {
        self.u32(offset, length(bytes.len()))
            .bytes(offset + 8, bytes)
    }

    pub(super) fn put(&self, sink: &mut impl Sink) {
        sink.put(&self.0);
    }
}

/// A length as a 32-bit field. The channels limit messages to far less than 4 GiB and refuse a longer one.
pub(super) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The 32-bit number at `offset`. `None` if the message is too short.
pub(super) fn u32_at(message: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*message.get(offset..)?.first_chunk()?))
}

/// The signed 32-bit number at `offset`. `None` if the message is too short.
pub(super) fn i32_at(message: &[u8], offset: usize) -> Option<i32> {
    Some(i32::from_ne_bytes(*message.get(offset..)?.first_chunk()?))
}
