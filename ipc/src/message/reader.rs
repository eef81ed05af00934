//! A cursor over a received message. Every length that a peer states is checked here.

use bytes::Bytes;
use zerocopy::{FromBytes, transmute};

use super::{
    CsError, MESSAGE_BYTES_MAX, MessageError,
    layout::{Header, Layout, RequestHeader, ResponseHeader},
};

/// A message with a valid size, read from front to back.
pub(crate) struct MessageReader<'a> {
    /// The id in the header.
    pub(super) id: i32,
    /// What was received. It may be longer than the message.
    chunk: &'a Bytes,
    message: &'a [u8],
    position: usize,
}

impl<'a> MessageReader<'a> {
    /// Checks the header, and starts after it.
    #[inline]
    pub(super) fn new<H: Header>(chunk: &'a Bytes) -> Result<Self, MessageError> {
        let need = size_of::<H>();
        let received: &[u8] = chunk;
        let have = received.len();
        let header: RequestHeader = match received.first_chunk::<{ size_of::<RequestHeader>() }>() {
            Some(header) if have >= need => transmute!(*header),
            _ => return Err(MessageError::Truncated { id: 0, need, have }),
        };
        let id = header.id.value.get();
        if id == GOODBYE {
            return Err(MessageError::Goodbye);
        }
        let size = header.size.value.get();
        let bytes = match usize::try_from(size) {
            Ok(bytes) if need <= bytes && bytes <= have => bytes,
            _ => return Err(MessageError::Size { size, have }),
        };
        check_size(bytes, MESSAGE_BYTES_MAX)?;
        Ok(Self {
            id,
            chunk,
            message: &received[..bytes],
            position: need,
        })
    }

    /// The header of a reply or event.
    pub(super) fn response_header(&self) -> Result<&'a ResponseHeader, MessageError> {
        Self {
            position: 0,
            ..*self
        }
        .take()
    }

    /// The error code in a reply's header.
    pub(super) fn error(&self) -> Result<CsError, MessageError> {
        let number = self.response_header()?.error.get();
        CsError::from_number(number).ok_or(self.invalid("error", number as u32))
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.position == self.message.len()
    }

    /// The next `count` bytes.
    #[inline]
    pub(super) fn bytes(&mut self, count: usize) -> Result<&'a [u8], MessageError> {
        let end = self.position.saturating_add(count);
        if end > self.message.len() {
            return Err(MessageError::Truncated {
                id: self.id,
                need: end,
                have: self.message.len(),
            });
        }
        let bytes = &self.message[self.position..end];
        self.position = end;
        Ok(bytes)
    }

    /// The next structure.
    #[inline]
    pub(super) fn take<L: Layout>(&mut self) -> Result<&'a L, MessageError> {
        let bytes = self.bytes(size_of::<L>())?;
        Ok(L::ref_from_bytes(bytes).expect("the bytes have the layout's size"))
    }

    /// The next `count` structures.
    pub(super) fn take_array<L: Layout>(&mut self, count: usize) -> Result<&'a [L], MessageError> {
        let bytes = self.bytes(count.saturating_mul(size_of::<L>()))?;
        Ok(<[L]>::ref_from_bytes(bytes).expect("the bytes are a whole number of entries"))
    }

    /// The next `count` bytes, without a copy unless they are a small part of the message.
    #[inline]
    pub(super) fn payload(&mut self, count: usize) -> Result<Bytes, MessageError> {
        let start = self.position;
        let payload = self.bytes(count)?;
        // A client could pad one byte of payload to 1 MiB. A slice would keep all of that
        // allocated while it is queued, and the queues count only the payload.
        if self.message.len() > PADDED_BYTES_MIN && count < self.message.len() / 2 {
            return Ok(Bytes::copy_from_slice(payload));
        }
        Ok(self.chunk.slice(start..self.position))
    }

    /// The error for a field of this message that has an invalid value.
    pub(super) fn invalid(&self, field: &'static str, value: u32) -> MessageError {
        let id = self.id;
        MessageError::Value { id, field, value }
    }
}

#[inline]
pub(super) fn check_size(bytes: usize, max: usize) -> Result<(), MessageError> {
    if bytes > max {
        return Err(MessageError::TooBig { bytes, max });
    }
    Ok(())
}

/// The id with which libqb's clients disconnect.
const GOODBYE: i32 = -3;
/// Above this length in bytes, more than half of a well-formed request is payload.
const PADDED_BYTES_MIN: usize = 128;
