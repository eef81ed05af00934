//! A client's zero-copy buffers: files that the client creates and the server reads payloads from.
//!
//! The server never maps the buffers. If a client truncates a file, a read returns fewer bytes, but
//! a mapping would raise SIGBUS. The payload is thus copied once, like that of all other messages,
//! in spite of the name "zero-copy".
//!
//! A client can block access to its files indefinitely, and all users can do the same to an unlink
//! in `/dev/shm`. So all of this runs on [a thread for the client's user](super::user_threads), and
//! not on the one that the user's connections need. The client's other requests wait in the
//! meantime, as its library does.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on the thread of the client's user"
)]

use std::{collections::BTreeMap, os::fd::OwnedFd};

use bytes::Bytes;
use rustix::{
    fs::{self, FileType, Mode, OFlags, fstat},
    io::{Errno, pread, pwrite},
};
use zerocopy::{FromZeros, IntoBytes, native_endian::U64};

use super::{Credentials, user_threads::Worker};
use crate::message::{
    ClientId, CsError,
    cpg::{self, ATOMIC_MESSAGE_BYTES_MAX, ZeroCopy, codec::MulticastRequest},
    layout::{RequestHead, layouts},
};

/// The buffers of one user's clients.
#[derive(Debug)]
pub(super) struct UserBuffers {
    clients: BTreeMap<ClientId, Buffers>,
    /// The limit for each client.
    buffers_max: usize,
}

#[derive(Debug)]
pub(super) enum ZeroCopyJob {
    Handle(ClientId, Credentials, ZeroCopy),
    /// The client is gone.
    Forget(ClientId),
}

#[derive(Debug)]
pub(super) struct ZeroCopyDone {
    pub(super) client: ClientId,
    pub(super) outcome: ZeroCopyOutcome,
}

/// The result of a request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum ZeroCopyOutcome {
    /// The reply for the client.
    Reply(cpg::Reply),
    /// The multicast that a buffer held.
    Request(cpg::Request),
}

impl UserBuffers {
    pub(super) fn new(buffers_max: usize) -> Self {
        Self {
            clients: BTreeMap::new(),
            buffers_max,
        }
    }
}

impl Worker for UserBuffers {
    const NAME: &str = "buffers";
    type Job = ZeroCopyJob;
    type Outcome = Option<ZeroCopyDone>;

    fn work(&mut self, job: ZeroCopyJob) -> Self::Outcome {
        match job {
            ZeroCopyJob::Handle(client, credentials, request) => {
                let buffers = self.clients.entry(client).or_default();
                let outcome = buffers.handle(credentials, &request, self.buffers_max);
                Some(ZeroCopyDone { client, outcome })
            }
            ZeroCopyJob::Forget(client) => {
                self.clients.remove(&client);
                None
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }
}

layouts! {
    /// The start of a buffer. The application writes its message after it.
    struct BufferHeader: 56 {
        _map_bytes: [u8; 8],
        /// The server writes it at allocation.
        token: U64,
        /// The library writes it before each send.
        request: RequestHead<MulticastRequest>,
    }
}

/// The buffers of one client.
#[derive(Debug, Default)]
struct Buffers {
    held: Vec<Buffer>,
    /// The last token assigned. Tokens are valid only on this connection.
    token: u64,
}

#[derive(Debug)]
struct Buffer {
    token: u64,
    file: OwnedFd,
}

impl Buffers {
    fn handle(
        &mut self,
        client: Credentials,
        request: &ZeroCopy,
        buffers_max: usize,
    ) -> ZeroCopyOutcome {
        let code = |result: Result<(), CsError>| result.err().unwrap_or(CsError::Ok);
        ZeroCopyOutcome::Reply(match request {
            ZeroCopy::Allocate { map_bytes, path } => cpg::Reply::ZeroCopyBuffer(code(
                self.allocate(client, *map_bytes, path, buffers_max),
            )),
            ZeroCopy::Free { token } => cpg::Reply::ZeroCopyBuffer(code(self.free(*token))),
            ZeroCopy::Execute { token } => match self.execute(*token) {
                Ok(request) => return ZeroCopyOutcome::Request(request),
                Err(error) => cpg::Reply::ZeroCopyExecute(error),
            },
        })
    }

    /// Takes the client's file as a buffer and writes a token into it.
    fn allocate(
        &mut self,
        client: Credentials,
        map_bytes: u64,
        path: &[u8],
        buffers_max: usize,
    ) -> Result<(), CsError> {
        let name = path.strip_prefix(DIRECTORY).ok_or(CsError::InvalidParam)?;
        if !name.starts_with(NAME) || name.contains(&b'/') {
            return Err(CsError::InvalidParam);
        }
        let file = take_file(path, client.uid).map_err(CsError::from_errno)?;
        let size = fstat(&file).map_err(CsError::from_errno)?.st_size as u64;
        if !(HEADER_BYTES as u64..=BUFFER_BYTES_MAX).contains(&map_bytes) || size < map_bytes {
            return Err(CsError::InvalidParam);
        }
        if self.held.len() >= buffers_max {
            return Err(CsError::NoResources);
        }
        let token = self.token + 1;
        let written =
            pwrite(&file, &token.to_ne_bytes(), TOKEN_OFFSET).map_err(CsError::from_errno)?;
        if written != size_of::<u64>() {
            return Err(CsError::NoSpace);
        }
        self.token = token;
        self.held.push(Buffer { token, file });
        Ok(())
    }

    /// Closes a buffer.
    fn free(&mut self, token: u64) -> Result<(), CsError> {
        let index = self
            .held
            .iter()
            .position(|buffer| buffer.token == token)
            .ok_or(CsError::NotExist)?;
        self.held.remove(index);
        Ok(())
    }

    /// Reads the multicast that a buffer holds.
    fn execute(&self, token: u64) -> Result<cpg::Request, CsError> {
        let buffer = self
            .held
            .iter()
            .find(|buffer| buffer.token == token)
            .ok_or(CsError::InvalidParam)?;
        let mut header = BufferHeader::new_zeroed();
        read_whole(&buffer.file, header.as_mut_bytes(), 0).map_err(CsError::from_errno)?;
        let guarantee = header.request.body.guarantee.value.get();
        let bytes = header.request.body.message.value.bytes.get() as usize;
        if bytes > ATOMIC_MESSAGE_BYTES_MAX {
            return Err(CsError::TooBig);
        }
        let mut message = vec![0; bytes];
        read_whole(&buffer.file, &mut message, HEADER_BYTES as u64).map_err(CsError::from_errno)?;
        Ok(cpg::Request::ZeroCopyExecute {
            guarantee,
            message: Bytes::from(message),
        })
    }
}

/// Opens a file of this client for reading and writing, and unlinks it.
///
/// # Errors
/// `EACCES` if it is not a regular file, has another owner, or has more than one name.
fn take_file(path: &[u8], owner: u32) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = fs::open(path, flags, Mode::empty())?;
    let stat = fstat(&file)?;
    let is_regular = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
    if !is_regular || stat.st_uid != owner || stat.st_nlink != 1 {
        return Err(Errno::ACCESS);
    }
    fs::unlink(path)?;
    Ok(file)
}

/// Reads until `into` is full. `EINVAL` if the file is too short, which is the client's fault.
fn read_whole(file: &OwnedFd, into: &mut [u8], offset: u64) -> Result<(), Errno> {
    let mut done = 0;
    while done < into.len() {
        match pread(file, &mut into[done..], offset + done as u64) {
            Ok(0) => return Err(Errno::INVAL),
            Ok(some) => done += some,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

const DIRECTORY: &[u8] = b"/dev/shm/";
const NAME: &[u8] = b"corosync_zerocopy-";
const HEADER_BYTES: usize = size_of::<BufferHeader>();
const TOKEN_OFFSET: u64 = std::mem::offset_of!(BufferHeader, token) as u64;
/// Size limit for a buffer. Applications may request more than one message can hold.
const BUFFER_BYTES_MAX: u64 = 64 * 1024 * 1024;
