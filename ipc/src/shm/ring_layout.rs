//! The layout of a ring's two files: that of libqb 2 on Linux with glibc, on x86-64 and arm64.
//!
//! The header file:
//!
//! | bytes      | field        | note                                                     |
//! |------------|--------------|----------------------------------------------------------|
//! | 0..4       | write index  | first word of the next chunk; set by the writer          |
//! | 4..8       | read index   | first word of the oldest chunk; set by the reader        |
//! | 8..12      | word count   | of the data file                                         |
//! | 12..4108   | header path  | clients compare its directory with that of the data path |
//! | 4108..8204 | data path    | the file that clients open                               |
//! | 8204..8208 | ref count    | 1; 2 with a client. libqb's clients do not send below 2  |
//! | 8208..8240 | semaphore    | counts chunks, see [`super::semaphore`]                  |
//! | 8240..8244 | flow control | only in the request ring: what the client may send       |
//!
//! The data file is a ring of 32-bit words. A chunk consists of its length in bytes, a magic number
//! and the payload, padded to a whole word. All word indexes wrap, including those of length and
//! magic number.

use std::ops::RangeInclusive;

use crate::message::MESSAGE_BYTES_MAX;

pub(super) const WRITE_INDEX: usize = 0;
pub(super) const READ_INDEX: usize = 4;
pub(super) const WORD_COUNT: usize = 8;
pub(super) const HEADER_PATH: usize = 12;
pub(super) const DATA_PATH: usize = 4108;
pub(super) const PATH_BYTES: usize = 4096;
pub(super) const REF_COUNT: usize = 8204;
pub(super) const SEMAPHORE: usize = 8208;
pub(super) const FLOW_CONTROL: usize = 8240;

/// Size of the request ring's header file. Clients truncate the file to this size.
pub(super) const REQUEST_HEADER_FILE_BYTES: usize = 8252;
/// Size of the header files of the other two rings. Clients truncate the files to this size.
pub(super) const HEADER_FILE_BYTES: usize = 8248;

/// Size of a data file on this machine, in bytes.
///
/// libqb's clients do not read it from the header. They compute it from the largest message and the
/// page size (`qb_rb_open_2`), and map the file twice in a row. With any other size, they would not
/// find the end of a chunk that wraps.
pub(crate) fn data_file_bytes() -> usize {
    // SAFETY: the call takes no pointers. It is the one that libqb uses, so that both get the same
    // answer.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    data_file_bytes_for(usize::try_from(page_bytes).expect("Linux has a page size"))
}

/// Size of a data file on a machine with this page size, in bytes.
pub(super) const fn data_file_bytes_for(page_bytes: usize) -> usize {
    (MESSAGE_BYTES_MAX + CHUNK_MARGIN_BYTES + 1).next_multiple_of(page_bytes)
}

/// The sizes of a data file that a client accepts from a server, in bytes.
pub(super) const DATA_FILE_BYTES: RangeInclusive<usize> =
    data_file_bytes_for(4096)..=data_file_bytes_for(4 << 20);

/// Words in front of a chunk's payload.
pub(super) const CHUNK_HEADER_WORDS: u32 = 2;
/// A chunk of n bytes needs n bytes and this margin to be free.
pub(super) const CHUNK_MARGIN_BYTES: usize = 12;

/// Magic number of a chunk that is being written.
pub(super) const MAGIC_RESERVED: u32 = 0xA110_CED0;
/// Magic number of a chunk that is ready to be read.
pub(super) const MAGIC_COMMITTED: u32 = 0xA1A1_A1A1;
/// Magic number of a chunk that was read.
pub(super) const MAGIC_CONSUMED: u32 = 0xD0D0_D0D0;

/// Size of a control file of the socket transport. The file holds the flow control of the requests.
pub(super) const CONTROL_FILE_BYTES: usize = 24;
/// Byte offset of the flow-control word in a control file.
pub(super) const CONTROL_FLOW: usize = 4;
/// Byte offset of the number of unread events in a control file. The server counts it up, and the
/// client counts it down.
pub(super) const CONTROL_UNREAD_EVENTS: usize = 16;

const _: () = {
    assert!(data_file_bytes_for(4096) == 1_052_672);
    assert!(data_file_bytes_for(16_384) == 1_064_960);
    assert!(data_file_bytes_for(65_536) == 1_114_112);
};
