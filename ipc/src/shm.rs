//! The shared-memory transport: three rings for each connection, and their files.
//!
//! All `unsafe` code of this crate is in this module. [`mapping`] and [`fault`] encapsulate memory that other processes
//! can write to and truncate at any time. All code above them is safe.

mod access_list;
mod credentials;
mod descriptors;
mod directory;
mod fault;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod mapping;
mod ring_buffer;
mod ring_layout;
mod semaphore;
#[cfg(test)]
mod tests;

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::atomic::Ordering,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use rustix::fs::{self, Mode, OFlags};

pub(crate) use credentials::{Datagram, peer_credentials, receive_from_user};
pub use descriptors::leave_descriptors;
pub(crate) use descriptors::{close_without_waiting, refuse_descriptors};
pub(crate) use directory::{Directory, Protection, SharedMemory, control_file};
use mapping::Area;
use ring_buffer::{Reader, Writer};
use ring_layout::{
    CONTROL_FILE_BYTES, CONTROL_FLOW, DATA_FILE_BYTES, DATA_PATH, FLOW_CONTROL, HEADER_FILE_BYTES,
    HEADER_PATH, PATH_BYTES, REF_COUNT, REQUEST_HEADER_FILE_BYTES, WORD_COUNT,
};
use semaphore::Semaphore;

pub use credentials::Credentials;
pub use ring_buffer::RingError;
pub(crate) use ring_buffer::WriteError;
pub(crate) use ring_layout::data_file_bytes;

use crate::message::{Encode, Service};

/// The server's ends of a connection's rings.
#[derive(Debug)]
pub(crate) struct ServerRings {
    requests: Reader,
    replies: Writer,
    events: Writer,
    headers: [Area; 3],
}

/// Keeps a connection's files mapped.
#[derive(Debug)]
pub(crate) struct Mapped {
    _area: Area,
}

/// The paths of a client's rings, as the server's answer names them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct RingPaths {
    pub(crate) request: String,
    pub(crate) response: String,
    pub(crate) event: String,
}

impl ServerRings {
    /// Creates the rings of one connection in its directory, and gives their files to the client.
    ///
    /// # Errors
    /// No space, no descriptors, or no permission to change the owner of a file.
    pub(crate) fn create(
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<(Self, RingPaths)> {
        let header_bytes = [
            REQUEST_HEADER_FILE_BYTES,
            HEADER_FILE_BYTES,
            HEADER_FILE_BYTES,
        ];
        let data_bytes = data_file_bytes();
        for (ring, header_bytes) in RINGS.iter().zip(header_bytes) {
            let [header, data] = directory::ring_files(ring, service);
            directory.create(header, header_bytes, client)?;
            directory.create(data, data_bytes, client)?;
        }
        let areas = map_rings(directory.files(), data_bytes)?;
        let path = directory.path();
        for (ring, areas) in RINGS.iter().zip(&areas) {
            let [header_file, data_file] = directory::ring_files(ring, service);
            initialize(
                areas,
                &format!("{path}/{header_file}"),
                &format!("{path}/{data_file}"),
            );
        }
        let headers = std::array::from_fn(|ring| areas[ring][0].clone());
        let [requests, replies, events] = areas;
        let base = |ring: &str| format!("{path}/qb-{ring}-{service}");
        let [request, response, event] = RINGS;
        let paths = RingPaths {
            request: base(request),
            response: base(response),
            event: base(event),
        };
        let rings = Self {
            headers,
            requests: reader(requests),
            replies: writer(replies),
            events: writer(events),
        };
        Ok((rings, paths))
    }

    /// All rings are in one mapping.
    pub(crate) fn mapped(&self) -> Mapped {
        Mapped {
            _area: self.headers[0].clone(),
        }
    }

    /// Whether the client has mapped all files. The client increments a count in each header once it has.
    pub(crate) fn is_attached(&self) -> bool {
        self.headers
            .iter()
            .all(|header| header.u32(REF_COUNT).load(Ordering::Acquire) >= 2)
    }

    /// The id of the next request, as currently in shared memory. The client may still change it.
    pub(crate) fn next_id(&self) -> Option<i32> {
        self.requests
            .peek()
            .map(|id| i32::from_ne_bytes(id.to_ne_bytes()))
    }

    /// The next request. Its bytes are copied once.
    pub(crate) fn read_request(&mut self, pool: &mut BytesMut) -> Result<Option<Bytes>, RingError> {
        self.requests.read(pool)
    }

    /// Writes a reply. The client waits for it on the reply ring's semaphore.
    pub(crate) fn write_reply(&mut self, reply: &impl Encode) -> Result<(), WriteError> {
        self.replies.write(reply)
    }

    /// Writes an event. The caller must ring a doorbell afterwards.
    pub(crate) fn write_event(&mut self, event: &(impl Encode + ?Sized)) -> Result<(), WriteError> {
        self.events.write(event)
    }

    /// Whether the client has events to read. This is reported by the client.
    pub(crate) fn has_unread_events(&self) -> bool {
        !self.events.is_read()
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(crate) fn set_flow_control(&self, value: u32) {
        self.headers[0]
            .u32(FLOW_CONTROL)
            .store(value, Ordering::Release);
    }
}

/// The client's ends of a connection's rings. The three parts are independent of each other.
#[derive(Debug)]
pub(crate) struct ClientRings {
    pub(crate) requests: RequestRing,
    pub(crate) replies: ReplyRing,
    pub(crate) events: EventRing,
}

/// The client's end of the request ring.
#[derive(Debug)]
pub(crate) struct RequestRing {
    ring: Writer,
    header: Area,
}

/// The client's end of the reply ring.
#[derive(Debug)]
pub(crate) struct ReplyRing(Reader);

/// The client's end of the event ring.
#[derive(Debug)]
pub(crate) struct EventRing(Reader);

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
            replies: ReplyRing(reader(replies)),
            events: EventRing(reader(events)),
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

impl ReplyRing {
    /// Waits at most `timeout` for a reply.
    pub(crate) fn wait(
        &mut self,
        pool: &mut BytesMut,
        timeout: Duration,
    ) -> Result<Option<Bytes>, RingError> {
        self.0.wait(pool, timeout)
    }
}

impl EventRing {
    /// The next event, if there is one. Its doorbell may arrive earlier or later.
    pub(crate) fn read(&mut self, pool: &mut BytesMut) -> Result<Option<Bytes>, RingError> {
        self.0.read(pool)
    }
}

/// The control file of the socket transport. It holds the flow-control word.
#[derive(Debug)]
pub(crate) struct Control(Area);

impl Control {
    /// Creates and maps the file.
    pub(crate) fn create(
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        directory.create(control_file(service), CONTROL_FILE_BYTES, client)?;
        let file = directory.files().last().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self(map_one(file)?))
    }

    pub(crate) fn mapped(&self) -> Mapped {
        Mapped {
            _area: self.0.clone(),
        }
    }

    /// Maps an existing file.
    pub(crate) fn attach(path: &str) -> io::Result<Self> {
        Ok(Self(map_one(open_existing(path)?.as_fd())?))
    }

    pub(crate) fn set_flow_control(&self, value: u32) {
        self.0.u32(CONTROL_FLOW).store(value, Ordering::Release);
    }

    pub(crate) fn flow_control(&self) -> u32 {
        self.0.u32(CONTROL_FLOW).load(Ordering::Acquire)
    }

    /// Whether the client has truncated the file.
    pub(crate) fn is_broken(&self) -> bool {
        self.0.is_broken()
    }
}

fn map_one(file: BorrowedFd<'_>) -> io::Result<Area> {
    let [area] = Area::map([(file, CONTROL_FILE_BYTES)])?;
    Ok(area)
}

/// Maps the headers and data of the rings. The files come in the order of [`RINGS`], and each header before its data.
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

fn initialize([header, data]: &[Area; 2], header_path: &str, data_path: &str) {
    assert!(
        header_path.len() < PATH_BYTES && data_path.len() < PATH_BYTES,
        "paths are short"
    );
    header.copy_in(HEADER_PATH, header_path.as_bytes());
    header.copy_in(DATA_PATH, data_path.as_bytes());
    header
        .u32(WORD_COUNT)
        .store(ring_buffer::words(data), Ordering::Relaxed);
    header.u32(REF_COUNT).store(1, Ordering::Relaxed);
    Semaphore::of(header).initialize();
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

/// The names of the rings, as they appear in file names.
const RINGS: [&str; 3] = ["request", "response", "event"];
