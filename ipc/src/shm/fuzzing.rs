//! A ring in private memory, for the fuzz targets: both ends, and the changes that a hostile peer
//! can make.

use std::{
    os::fd::{AsFd, OwnedFd},
    sync::atomic::Ordering,
};

use bytes::{Bytes, BytesMut};
use rustix::fs::{MemfdFlags, ftruncate, memfd_create};

use super::{
    mapping::Area,
    reader,
    ring_buffer::{Reader, RingError, WriteError, Writer, words},
    ring_layout::{HEADER_FILE_BYTES, READ_INDEX, SEMAPHORE, WRITE_INDEX, data_file_bytes_for},
    semaphore::Semaphore,
    writer,
};

/// A ring whose memory the caller may change between two steps.
#[derive(Debug)]
pub struct Ring {
    header: Area,
    data: Area,
    reader: Reader,
    writer: Writer,
    pool: BytesMut,
}

impl Ring {
    /// Creates an empty ring, with the size that it has on a machine with this page size.
    ///
    /// # Panics
    /// If memory cannot be allocated.
    #[must_use]
    pub fn new(page_bytes: usize) -> Self {
        let data_bytes = data_file_bytes_for(page_bytes);
        let file = |bytes: usize| -> OwnedFd {
            let file = memfd_create("fuzz", MemfdFlags::CLOEXEC).expect("memory");
            ftruncate(&file, bytes as u64).expect("memory");
            file
        };
        let header = file(HEADER_FILE_BYTES);
        let data = file(data_bytes);
        let map = [
            (header.as_fd(), HEADER_FILE_BYTES),
            (data.as_fd(), data_bytes),
        ];
        let [header, data] = Area::map(map).expect("memory");
        Semaphore::of(&header).initialize();
        let areas = || [header.clone(), data.clone()];
        let reader = reader(areas());
        let writer = writer(areas());
        Self {
            reader,
            writer,
            header,
            data,
            pool: BytesMut::new(),
        }
    }

    /// Resets both ends and the header. The data area keeps its old contents, which are now
    /// meaningless bytes.
    pub fn restart(&mut self) {
        for offset in [WRITE_INDEX, READ_INDEX] {
            self.header.u32(offset).store(0, Ordering::Relaxed);
        }
        Semaphore::of(&self.header).initialize();
        self.reader = reader([self.header.clone(), self.data.clone()]);
        self.writer = writer([self.header.clone(), self.data.clone()]);
    }

    /// Moves both ends to this word of the ring. The data there does not change.
    pub fn start_at(&mut self, word: u32) {
        let word = word % words(&self.data);
        for offset in [WRITE_INDEX, READ_INDEX] {
            self.header.u32(offset).store(word, Ordering::Relaxed);
        }
        self.reader.set_next(word);
        self.writer.set_next(word);
    }

    /// Overwrites one number of the header, as a hostile peer can: write index, read index, or one
    /// half of the semaphore.
    pub fn spoil_header(&mut self, which: u8, value: u32) {
        let offset = [WRITE_INDEX, READ_INDEX, SEMAPHORE, SEMAPHORE + 4][usize::from(which % 4)];
        self.header.u32(offset).store(value, Ordering::Relaxed);
    }

    /// Overwrites one word of the data, as a hostile peer can.
    pub fn spoil_data(&mut self, word: u32, value: u32) {
        self.data
            .u32((word % words(&self.data)) as usize * 4)
            .store(value, Ordering::Relaxed);
    }

    /// Reads one chunk. `None` if the ring is empty.
    ///
    /// # Errors
    /// The ring is broken.
    pub fn read(&mut self) -> Result<Option<Bytes>, RingError> {
        self.reader.read(&mut self.pool)
    }

    /// Writes one chunk. Returns `false` if there is no room.
    ///
    /// # Errors
    /// The ring is broken.
    pub fn write(&mut self, bytes: &[u8]) -> Result<bool, RingError> {
        match self.writer.write(bytes) {
            Ok(()) => Ok(true),
            Err(WriteError::Full) => Ok(false),
            Err(WriteError::Broken(error)) => Err(error),
        }
    }
}
