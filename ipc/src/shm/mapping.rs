//! Files mapped into memory. Another process may write to them or truncate them at any time.
//!
//! [`Area`] is the only access to that memory, and its interface is safe. It checks bounds against
//! sizes held in this process, gives out atomics, and copies. It never creates a reference to plain
//! bytes in shared memory.

use std::{
    io,
    mem::MaybeUninit,
    os::fd::BorrowedFd,
    ptr::NonNull,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64},
    },
};

use rustix::mm::{MapFlags, ProtFlags};

use super::fault::Listed;

/// One mapped file, or the used part of it.
#[derive(Clone, Debug)]
pub(super) struct Area {
    map: Arc<Mapping>,
    offset: usize,
    bytes: usize,
}

impl Area {
    /// Maps these files next to each other, each with the given number of bytes. A fault in one of
    /// them breaks all.
    ///
    /// # Errors
    /// The errors of `mmap`.
    pub(super) fn map<const N: usize>(
        files: [(BorrowedFd<'_>, usize); N],
    ) -> io::Result<[Self; N]> {
        let mut end = 0;
        let ranges = files.map(|(_, bytes)| {
            let offset = end;
            end += bytes.next_multiple_of(rustix::param::page_size());
            (offset, bytes)
        });
        let map = Arc::new(Mapping::reserve(end)?);
        for ((file, _), (offset, bytes)) in files.iter().zip(ranges) {
            map.map_at(*file, offset, bytes)?;
        }
        Ok(ranges.map(|(offset, bytes)| Self {
            map: Arc::clone(&map),
            offset,
            bytes,
        }))
    }

    /// Whether a file was truncated after it was mapped. If it was, all data read from it is
    /// invalid.
    pub(super) fn is_broken(&self) -> bool {
        self.map.listed.is_broken()
    }

    /// The 32-bit word at this byte offset.
    pub(super) fn u32(&self, offset: usize) -> &AtomicU32 {
        let word = self.at(offset, 4).cast::<u32>();
        assert!(word.is_aligned(), "words are aligned");
        // SAFETY: `at` checked that the word is in the mapping, which lives as long as `self`; it
        // is aligned. The peer may write at any time, hence an atomic.
        unsafe { AtomicU32::from_ptr(word.as_ptr()) }
    }

    /// The 64-bit word at this byte offset.
    pub(super) fn u64(&self, offset: usize) -> &AtomicU64 {
        let word = self.at(offset, 8).cast::<u64>();
        assert!(word.is_aligned(), "double words are aligned");
        // SAFETY: as in `u32`. No code here uses the two halves as separate atomics. The kernel
        // may.
        unsafe { AtomicU64::from_ptr(word.as_ptr()) }
    }

    /// Copies `into.len()` bytes out of shared memory. The peer may change them even during the
    /// copy.
    // Not inlined: otherwise the compiler could remove the copy and read the shared memory again.
    #[inline(never)]
    pub(super) fn copy_out(&self, offset: usize, into: &mut [MaybeUninit<u8>]) {
        let len = into.len();
        let from = self.at(offset, len);
        // SAFETY: `at` checked the source. The destination belongs to this process and has the same
        // length. If the peer writes during the copy, only the values of bytes change, and all
        // values are valid.
        unsafe { from.copy_to_nonoverlapping(NonNull::from(into).cast(), len) };
    }

    /// Copies these bytes into shared memory.
    #[inline(never)]
    pub(super) fn copy_in(&self, offset: usize, from: &[u8]) {
        let into = self.at(offset, from.len());
        // SAFETY: `at` checked the destination, and there are no references to it. The source
        // belongs to this process and is not part of the mapping.
        unsafe { into.copy_from_nonoverlapping(NonNull::from(from).cast(), from.len()) };
    }

    /// Size of the area in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The address of `len` bytes at this offset. Offsets come from this process's own indexes,
    /// never unchecked from the peer.
    fn at(&self, offset: usize, len: usize) -> NonNull<u8> {
        assert!(
            offset.checked_add(len).is_some_and(|end| end <= self.bytes),
            "{len} bytes at {offset} of {}",
            self.bytes
        );
        // SAFETY: the sum is within the mapping. It was just checked against the area, and an area
        // is within its map.
        unsafe { self.map.base.add(self.offset + offset) }
    }
}

/// A range of address space that files are mapped into.
#[derive(Debug)]
struct Mapping {
    base: NonNull<u8>,
    bytes: usize,
    listed: Listed,
}

// SAFETY: the memory is accessed only through atomics and copies, which any thread may do. The last
// owner unmaps it.
unsafe impl Send for Mapping {}
// SAFETY: as for `Send`.
unsafe impl Sync for Mapping {}

impl Mapping {
    fn reserve(bytes: usize) -> io::Result<Self> {
        // SAFETY: the kernel chooses the address of a new mapping, so it overlaps no memory in use.
        let base = unsafe {
            rustix::mm::mmap_anonymous(
                std::ptr::null_mut(),
                bytes,
                ProtFlags::empty(),
                MapFlags::PRIVATE | MapFlags::NORESERVE,
            )
        }?;
        let base = NonNull::new(base.cast::<u8>()).ok_or(io::ErrorKind::OutOfMemory)?;
        let start = base.as_ptr().expose_provenance();
        match Listed::new(start, start + bytes) {
            Ok(listed) => Ok(Self {
                base,
                bytes,
                listed,
            }),
            Err(error) => {
                // SAFETY: mapped above, and no other code has the address yet.
                let _ = unsafe { rustix::mm::munmap(base.as_ptr().cast(), bytes) };
                Err(error)
            }
        }
    }

    fn map_at(&self, file: BorrowedFd<'_>, offset: usize, bytes: usize) -> io::Result<()> {
        assert!(
            offset + bytes <= self.bytes,
            "the file's address range was reserved"
        );
        // SAFETY: the range is in what `reserve` mapped for this purpose, and there are no areas
        // yet.
        unsafe {
            rustix::mm::mmap(
                self.base.as_ptr().add(offset).cast(),
                bytes,
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::SHARED | MapFlags::FIXED,
                file,
                0,
            )
        }?;
        Ok(())
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // Retired first: after `munmap`, another thread may get the same addresses, and its faults
        // must not be handled here.
        self.listed.retire();
        // SAFETY: mapped by `reserve`. No area is left, so the mapping is not in use.
        let _ = unsafe { rustix::mm::munmap(self.base.as_ptr().cast(), self.bytes) };
    }
}
