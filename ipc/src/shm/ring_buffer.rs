//! One ring of chunks, with one writer and one reader in different processes.
//!
//! The peer may write anywhere in the ring at any time. Each side therefore keeps its own index and
//! the size of the ring in private memory. It reads each of the peer's numbers once and checks it,
//! and it copies a chunk out before any code uses it. If the peer writes invalid data, its
//! connection is closed.

use std::sync::atomic::{Ordering, fence};

use bytes::{Bytes, BytesMut};

use super::{
    mapping::Area,
    ring_layout::{
        CHUNK_HEADER_WORDS, CHUNK_MARGIN_BYTES, MAGIC_COMMITTED, MAGIC_CONSUMED, MAGIC_RESERVED,
        READ_INDEX, WRITE_INDEX,
    },
    semaphore::{Semaphore, Wait},
};
use crate::message::{Encode, MESSAGE_BYTES_MAX, Sink};

/// Why a ring is broken. The peer is the cause.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RingError {
    /// The ring's files were truncated.
    #[error("the ring's files were truncated")]
    Truncated,
    /// The peer's index is outside the ring.
    #[error("index {index} is outside the ring of {words} words")]
    Index {
        /// The index, in words.
        index: u32,
        /// The ring's size in words.
        words: u32,
    },
    /// The semaphore counts a chunk that is not committed.
    #[error("chunk is not committed: its magic number is {magic:#010x}")]
    Magic {
        /// The magic number found.
        magic: u32,
    },
    /// A chunk is longer than the written part of the ring, or longer than the largest message.
    #[error("chunk has {bytes} bytes, the limit is {max}")]
    Length {
        /// The chunk's length in bytes, as its header states it.
        bytes: u32,
        /// The largest possible length in bytes.
        max: usize,
    },
}

/// Why a message was not written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WriteError {
    /// There is no room. The peer must read first.
    Full,
    /// The ring is broken.
    Broken(RingError),
}

/// The reading end of a ring.
#[derive(Debug)]
pub(crate) struct Reader {
    header: Area,
    data: Area,
    next: u32,
}

impl Reader {
    /// The reading end of an empty ring.
    pub(super) fn new(header: Area, data: Area) -> Self {
        Self {
            header,
            data,
            next: 0,
        }
    }

    /// Continues at another word.
    #[cfg(fuzzing)]
    pub(super) fn set_next(&mut self, word: u32) {
        self.next = word;
    }

    /// The first word of the oldest chunk, if the semaphore counts one. The writer can still change
    /// the word.
    pub(super) fn peek(&self) -> Option<u32> {
        let first = wrap(&self.data, self.next + CHUNK_HEADER_WORDS);
        let counted = Semaphore::of(&self.header).count() > 0;
        counted.then(|| word(&self.data, first).load(Ordering::Acquire))
    }

    /// Removes the oldest chunk, if there is one. Its bytes are copied once, to the end of `pool`.
    pub(crate) fn read(&mut self, pool: &mut BytesMut) -> Result<Option<Bytes>, RingError> {
        if Semaphore::of(&self.header).try_take() {
            self.take(pool).map(Some)
        } else if self.header.is_broken() {
            Err(RingError::Truncated)
        } else {
            Ok(None)
        }
    }

    /// As [`Self::read`], but waits at most `timeout` for a chunk.
    pub(crate) fn wait(
        &mut self,
        pool: &mut BytesMut,
        timeout: std::time::Duration,
    ) -> Result<Option<Bytes>, RingError> {
        match Semaphore::of(&self.header).take(timeout) {
            Wait::Taken => self.take(pool).map(Some),
            Wait::TimedOut if self.header.is_broken() => Err(RingError::Truncated),
            Wait::TimedOut => Ok(None),
        }
    }

    fn take(&mut self, pool: &mut BytesMut) -> Result<Bytes, RingError> {
        let chunk = self.next;
        let length = word(&self.data, chunk);
        let state = word(&self.data, wrap(&self.data, chunk + 1));
        let magic = state.load(Ordering::Acquire);
        let bytes = length.load(Ordering::Relaxed);
        let write = self.header.u32(WRITE_INDEX).load(Ordering::Acquire);
        if self.header.is_broken() {
            return Err(RingError::Truncated);
        }
        if magic != MAGIC_COMMITTED {
            return Err(RingError::Magic { magic });
        }
        let next = self.end_of_chunk(bytes, write)?;
        let payload = self.copy_out(
            wrap(&self.data, chunk + CHUNK_HEADER_WORDS),
            bytes as usize,
            pool,
        );
        // The header is cleared before the writer may use the words again.
        length.store(0, Ordering::Relaxed);
        state.store(MAGIC_CONSUMED, Ordering::Release);
        self.header.u32(READ_INDEX).store(next, Ordering::Release);
        self.next = next;
        if self.header.is_broken() {
            Err(RingError::Truncated)
        } else {
            Ok(payload)
        }
    }

    /// The index after a chunk of this length. An error if the chunk is longer than the written
    /// part.
    fn end_of_chunk(&self, bytes: u32, write: u32) -> Result<u32, RingError> {
        let words = words(&self.data);
        if write >= words {
            return Err(RingError::Index {
                index: write,
                words,
            });
        }
        let written = match wrap(&self.data, write + words - self.next) {
            0 => words,
            some => some,
        };
        let room = (written.saturating_sub(CHUNK_HEADER_WORDS) as usize * 4).min(MESSAGE_BYTES_MAX);
        if bytes as usize > room {
            return Err(RingError::Length { bytes, max: room });
        }
        Ok(wrap(
            &self.data,
            self.next + CHUNK_HEADER_WORDS + bytes.div_ceil(4),
        ))
    }

    fn copy_out(&self, start: u32, bytes: usize, pool: &mut BytesMut) -> Bytes {
        let start = start as usize * 4;
        let first = bytes.min(self.data.bytes() - start);
        pool.clear();
        if pool.capacity() < bytes {
            pool.reserve(bytes.max(POOL_BYTES));
        }
        let spare = pool.spare_capacity_mut();
        self.data.copy_out(start, &mut spare[..first]);
        self.data.copy_out(0, &mut spare[first..bytes]);
        // SAFETY: the pool was empty, and its first `bytes` bytes were just initialised.
        unsafe { pool.set_len(bytes) };
        pool.split().freeze()
    }

    /// Shows the writer a ring with one unread word. With equal indices, it would ask the semaphore,
    /// which still counts the chunks.
    pub(super) fn abandon(&self) {
        let words = words(&self.data);
        let write = self.header.u32(WRITE_INDEX).load(Ordering::Acquire) % words;
        let read = wrap(&self.data, write + words - 1);
        self.header.u32(READ_INDEX).store(read, Ordering::Release);
    }
}

/// The writing end of a ring.
#[derive(Debug)]
pub(super) struct Writer {
    header: Area,
    data: Area,
    next: u32,
}

impl Writer {
    /// The writing end of an empty ring.
    pub(super) fn new(header: Area, data: Area) -> Self {
        Self {
            header,
            data,
            next: 0,
        }
    }

    /// Continues at another word.
    #[cfg(fuzzing)]
    pub(super) fn set_next(&mut self, word: u32) {
        self.next = word;
    }

    /// Writes a message as one chunk and posts the semaphore. The bytes are copied once, into the
    /// ring.
    pub(super) fn write(&mut self, message: &(impl Encode + ?Sized)) -> Result<(), WriteError> {
        let bytes = message.encoded_bytes();
        assert!(
            bytes <= MESSAGE_BYTES_MAX,
            "callers check the size of what they send"
        );
        if self.free_bytes().map_err(WriteError::Broken)? < bytes + CHUNK_MARGIN_BYTES {
            return Err(WriteError::Full);
        }
        let chunk = self.next;
        let length = word(&self.data, chunk);
        let state = word(&self.data, wrap(&self.data, chunk + 1));
        length.store(0, Ordering::Relaxed);
        state.store(MAGIC_RESERVED, Ordering::Relaxed);
        let position = wrap(&self.data, chunk + CHUNK_HEADER_WORDS) as usize * 4;
        let mut filling = Filling {
            data: &self.data,
            position,
            left: bytes,
        };
        message.encode(&mut filling);
        assert_eq!(filling.left, 0, "a message is as long as it says");
        length.store(bytes as u32, Ordering::Relaxed);
        self.next = wrap(
            &self.data,
            chunk + CHUNK_HEADER_WORDS + bytes.div_ceil(4) as u32,
        );
        self.header
            .u32(WRITE_INDEX)
            .store(self.next, Ordering::Release);
        fence(Ordering::Release);
        state.store(MAGIC_COMMITTED, Ordering::Release);
        Semaphore::of(&self.header).post();
        if self.header.is_broken() {
            Err(WriteError::Broken(RingError::Truncated))
        } else {
            Ok(())
        }
    }

    fn free_bytes(&self) -> Result<usize, RingError> {
        let read = self.header.u32(READ_INDEX).load(Ordering::Acquire);
        if self.header.is_broken() {
            return Err(RingError::Truncated);
        }
        let words = words(&self.data);
        if read >= words {
            return Err(RingError::Index { index: read, words });
        }
        let free = match wrap(&self.data, read + words - self.next) {
            0 if Semaphore::of(&self.header).count() == 0 => words,
            // The reader has decremented the semaphore for its last chunk, but has not advanced its
            // index yet.
            0 => 0,
            some => some - 1,
        };
        Ok(free as usize * 4)
    }
}

/// A chunk that is being written.
struct Filling<'a> {
    data: &'a Area,
    position: usize,
    left: usize,
}

impl Sink for Filling<'_> {
    fn put(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.left, "a message is as long as it says");
        self.left -= bytes.len();
        let (first, second) = bytes.split_at(bytes.len().min(self.data.bytes() - self.position));
        self.data.copy_in(self.position, first);
        self.data.copy_in(0, second);
        self.position = (self.position + bytes.len()) % self.data.bytes();
    }
}

fn word(data: &Area, index: u32) -> &std::sync::atomic::AtomicU32 {
    data.u32(index as usize * 4)
}

/// The size of the ring. It is that of this process's mapping, which the peer cannot change.
pub(super) fn words(data: &Area) -> u32 {
    (data.bytes() / 4) as u32
}

/// The position of an index that is less than one round past the end. A division would be slower.
fn wrap(data: &Area, index: u32) -> u32 {
    index.checked_sub(words(data)).unwrap_or(index)
}

/// Memory for small requests is allocated in blocks of this size. A block is freed when the last
/// message in it is dropped.
const POOL_BYTES: usize = 256 * 1024;
