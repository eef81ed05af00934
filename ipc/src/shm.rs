//! The shared-memory transport: three rings for each connection, and their files.
//!
//! All `unsafe` code of this crate is in this module. [`mapping`] and [`fault`] encapsulate memory
//! that other processes can write to and truncate at any time. All code above them is safe.

mod credentials;
mod fault;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod mapping;
mod ring_buffer;
mod ring_layout;
mod semaphore;
#[cfg(feature = "server")]
pub(crate) mod server;
#[cfg(test)]
mod tests;

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::atomic::Ordering,
};

use rustix::fs::{self, Mode, OFlags};

pub(crate) use credentials::peer_credentials;
use mapping::Area;
use ring_buffer::Writer;
use ring_layout::{
    CONTROL_FILE_BYTES, CONTROL_FLOW, CONTROL_UNREAD_EVENTS, DATA_FILE_BYTES, FLOW_CONTROL,
    HEADER_FILE_BYTES, REF_COUNT, REQUEST_HEADER_FILE_BYTES, WORD_COUNT,
};

pub use credentials::Credentials;
pub use ring_buffer::RingError;
pub(crate) use ring_buffer::{Reader, WriteError};

use crate::message::Encode;

/// The paths of a client's rings, as the server's answer names them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct RingPaths {
    pub(crate) request: String,
    pub(crate) response: String,
    pub(crate) event: String,
}

/// The client's ends of a connection's rings. The three parts are independent of each other.
#[derive(Debug)]
pub(crate) struct ClientRings {
    pub(crate) requests: RequestRing,
    pub(crate) replies: Reader,
    /// The doorbell of an event may arrive earlier or later than the event.
    pub(crate) events: Reader,
}

/// The client's end of the request ring.
#[derive(Debug)]
pub(crate) struct RequestRing {
    ring: Writer,
    header: Area,
}

impl ClientRings {
    /// Attaches to the rings that the server's answer names.
    pub(crate) fn attach(paths: &RingPaths) -> io::Result<Self> {
        let open = |base: &str| -> io::Result<[OwnedFd; 2]> {
            Ok([
                open_existing(&format!("{base}-header"))?,
                open_existing(&format!("{base}-data"))?,
            ])
        };
        let files = [
            open(&paths.request)?,
            open(&paths.response)?,
            open(&paths.event)?,
        ];
        let data_bytes = stated_data_bytes(&files[0][0])?;
        let areas = map_rings(files.iter().flatten().map(AsFd::as_fd), data_bytes)?;
        for [header, data] in &areas {
            if header.u32(WORD_COUNT).load(Ordering::Acquire) != ring_buffer::words(data) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "rings of different sizes",
                ));
            }
            header.u32(REF_COUNT).fetch_add(1, Ordering::AcqRel);
        }
        let [requests, replies, events] = areas;
        Ok(Self {
            requests: RequestRing {
                header: requests[0].clone(),
                ring: writer(requests),
            },
            replies: reader(replies),
            events: reader(events),
        })
    }
}

impl RequestRing {
    /// Writes a request. The caller must ring a doorbell afterwards.
    pub(crate) fn write(&mut self, request: &(impl Encode + ?Sized)) -> Result<(), WriteError> {
        self.ring.write(request)
    }

    /// The flow-control word: what the server allows this client to send.
    pub(crate) fn flow_control(&self) -> u32 {
        self.header.u32(FLOW_CONTROL).load(Ordering::Acquire)
    }
}

/// The control file of the socket transport. It holds the flow-control word.
#[derive(Clone, Debug)]
pub(crate) struct Control(Area);

impl Control {
    /// Maps an existing file.
    pub(crate) fn attach(path: &str) -> io::Result<Self> {
        Ok(Self(map_one(open_existing(path)?.as_fd())?))
    }

    pub(crate) fn flow_control(&self) -> u32 {
        self.0.u32(CONTROL_FLOW).load(Ordering::Acquire)
    }

    /// Without this, the server would report the client as hung.
    pub(crate) fn count_read_event(&self) {
        self.0
            .u32(CONTROL_UNREAD_EVENTS)
            .fetch_sub(1, Ordering::Relaxed);
    }
}

fn map_one(file: BorrowedFd<'_>) -> io::Result<Area> {
    let [area] = Area::map([(file, CONTROL_FILE_BYTES)])?;
    Ok(area)
}

/// Maps the headers and data of the rings. The files come in the order request, response, event,
/// and each header before its data.
fn map_rings<'a>(
    mut files: impl Iterator<Item = BorrowedFd<'a>>,
    data_bytes: usize,
) -> io::Result<[[Area; 2]; 3]> {
    let mut next = |bytes: usize| -> io::Result<_> {
        Ok((files.next().ok_or(io::ErrorKind::NotFound)?, bytes))
    };
    let [a, b, c, d, e, f] = Area::map([
        next(REQUEST_HEADER_FILE_BYTES)?,
        next(data_bytes)?,
        next(HEADER_FILE_BYTES)?,
        next(data_bytes)?,
        next(HEADER_FILE_BYTES)?,
        next(data_bytes)?,
    ])?;
    Ok([[a, b], [c, d], [e, f]])
}

/// The size of a ring's data file in bytes, as the server has written it into the header file.
#[expect(clippy::disallowed_methods, reason = "runs in clients")]
fn stated_data_bytes(header: &OwnedFd) -> io::Result<usize> {
    let mut words = [0; 4];
    rustix::io::pread(header, &mut words, WORD_COUNT as u64)?;
    let bytes = u32::from_ne_bytes(words) as usize * 4;
    if !DATA_FILE_BYTES.contains(&bytes) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("unsupported ring size of {bytes} bytes"),
        ));
    }
    Ok(bytes)
}

#[expect(clippy::disallowed_methods, reason = "runs in clients")]
fn open_existing(path: &str) -> io::Result<OwnedFd> {
    Ok(fs::open(
        path,
        OFlags::RDWR | OFlags::CLOEXEC | OFlags::NOFOLLOW,
        Mode::empty(),
    )?)
}

fn reader([header, data]: [Area; 2]) -> Reader {
    Reader::new(header, data)
}

fn writer([header, data]: [Area; 2]) -> Writer {
    Writer::new(header, data)
}
