//! Access to the fields of a received message at fixed offsets.

use bytes::Bytes;

use super::{
    CsError, MessageError, RingId,
    layout::{i32_at, u32_at},
};

/// Above this length in bytes, more than half of a well-formed message is payload.
const PADDED_BYTES_MIN: usize = 128;

/// A message and its id. Call [`Self::need`] before reading fields: a field beyond the end reads as 0.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    /// The id in the header.
    pub(super) id: i32,
    message: &'a Bytes,
}

impl<'a> Fields<'a> {
    pub(super) fn new(message: &'a Bytes) -> Self {
        Self {
            id: i32_at(message, 0).unwrap_or(-1),
            message,
        }
    }

    /// Checks that the message has at least `need` bytes.
    pub(super) fn need(self, need: usize) -> Result<Self, MessageError> {
        let have = self.message.len();
        if have < need {
            Err(MessageError::Truncated {
                id: self.id,
                need,
                have,
            })
        } else {
            Ok(self)
        }
    }

    pub(super) fn u8(self, offset: usize) -> u8 {
        self.message.get(offset).copied().unwrap_or(0)
    }

    pub(super) fn flag(self, offset: usize) -> bool {
        self.u8(offset) != 0
    }

    pub(super) fn u16(self, offset: usize) -> u16 {
        let bytes = self
            .message
            .get(offset..)
            .and_then(|rest| rest.first_chunk());
        bytes.copied().map_or(0, u16::from_ne_bytes)
    }

    pub(super) fn i32(self, offset: usize) -> i32 {
        i32_at(self.message, offset).unwrap_or(0)
    }

    pub(super) fn u32(self, offset: usize) -> u32 {
        u32_at(self.message, offset).unwrap_or(0)
    }

    pub(super) fn u64(self, offset: usize) -> u64 {
        let bytes = self
            .message
            .get(offset..)
            .and_then(|rest| rest.first_chunk());
        bytes.copied().map_or(0, u64::from_ne_bytes)
    }

    /// A ring id of 16 bytes: the representative at offset 0, the sequence at offset 8.
    pub(super) fn ring(self, offset: usize) -> RingId {
        RingId {
            nodeid: self.u32(offset),
            seq: self.u64(offset + 8),
        }
    }

    /// `count` consecutive 32-bit numbers.
    ///
    /// # Errors
    /// The message is too short.
    pub(super) fn u32s(self, offset: usize, count: u32) -> Result<Vec<u32>, MessageError> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let end = count.saturating_mul(4).saturating_add(offset);
        self.need(end)?;
        Ok((offset..end)
            .step_by(4)
            .map(|offset| self.u32(offset))
            .collect())
    }

    /// The error code in a reply's header.
    pub(super) fn error(self) -> Result<CsError, MessageError> {
        let value = self.u32(16);
        let error = i32::try_from(value).ok().and_then(CsError::from_number);
        error.ok_or(MessageError::Value {
            id: self.id,
            field: "error",
            value,
        })
    }

    /// A text in a field of `bytes` bytes, up to its first zero.
    pub(super) fn text(self, offset: usize, bytes: usize) -> String {
        let field = self.bytes(offset, bytes);
        let len = field
            .iter()
            .position(|&byte| byte == 0)
            .unwrap_or(field.len());
        String::from_utf8_lossy(field.get(..len).unwrap_or_default()).into_owned()
    }

    /// `bytes` bytes of the message. Empty if the message is too short.
    pub(super) fn bytes(self, offset: usize, bytes: usize) -> &'a [u8] {
        self.message
            .get(offset..offset.saturating_add(bytes))
            .unwrap_or_default()
    }

    /// `bytes` bytes of the message, as a slice without a copy.
    ///
    /// # Errors
    /// The message is too short.
    pub(super) fn slice(self, offset: usize, bytes: usize) -> Result<Bytes, MessageError> {
        let end = offset.saturating_add(bytes);
        self.need(end)?;
        // A small slice must not keep a large message's buffer alive.
        let is_small = self.message.len() > PADDED_BYTES_MIN && bytes < self.message.len() / 2;
        Ok(if is_small {
            Bytes::copy_from_slice(&self.message[offset..end])
        } else {
            self.message.slice(offset..end)
        })
    }
}
