//! The server's half of the shared-memory transport, and the system calls that only it needs.

mod access_list;
mod datagram;
mod descriptors;
mod directory;
mod scheduling;

use std::{io, sync::atomic::Ordering};

use bytes::{Bytes, BytesMut};

pub(crate) use datagram::{Datagram, receive_from_user};
pub use descriptors::leave_descriptors;
pub(crate) use descriptors::{close_without_waiting, refuse_descriptors};
use directory::RINGS;
pub(crate) use directory::{Directory, SHM_DIRECTORY, SharedMemory, control_file};
pub(crate) use scheduling::Scheduling;

pub(crate) use super::ring_layout::data_file_bytes;
use super::{
    Credentials, map_one, map_rings,
    mapping::Area,
    reader,
    ring_buffer::{self, Reader, RingError, WriteError, Writer},
    ring_layout::{
        CONTROL_FILE_BYTES, CONTROL_FLOW, CONTROL_UNREAD_EVENTS, DATA_PATH, FLOW_CONTROL,
        HEADER_FILE_BYTES, HEADER_PATH, PATH_BYTES, REF_COUNT, REQUEST_HEADER_FILE_BYTES,
        WORD_COUNT,
    },
    semaphore::Semaphore,
    writer,
};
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

impl ServerRings {
    /// Creates the rings of one connection in its directory, and gives their files to the client.
    ///
    /// # Errors
    /// No space, no descriptors, or no permission to change the owner of a file.
    pub(crate) fn create(
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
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
        Ok(Self {
            headers,
            requests: reader(requests),
            replies: writer(replies),
            events: writer(events),
        })
    }

    /// All rings are in one mapping.
    pub(crate) fn mapped(&self) -> Mapped {
        Mapped {
            _area: self.headers[0].clone(),
        }
    }

    /// Whether the client has mapped all files. The client increments a count in each header once
    /// it has.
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

    /// Makes room in the request ring. No request may be read afterwards.
    pub(crate) fn abandon_requests(&self) {
        self.requests.abandon();
    }

    /// Writes a reply. The client waits for it on the reply ring's semaphore.
    pub(crate) fn write_reply(&mut self, reply: &impl Encode) -> Result<(), WriteError> {
        self.replies.write(reply)
    }

    /// Writes an event. The caller must ring a doorbell afterwards.
    pub(crate) fn write_event(&mut self, event: &(impl Encode + ?Sized)) -> Result<(), WriteError> {
        self.events.write(event)
    }

    /// The number of events in the ring. The client can write any number here.
    pub(crate) fn unread_events(&self) -> u32 {
        let [_, _, events] = &self.headers;
        Semaphore::of(events).count()
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(crate) fn set_flow_control(&self, value: u32) {
        self.headers[0]
            .u32(FLOW_CONTROL)
            .store(value, Ordering::Release);
    }
}

/// The server's end of the socket transport's control file.
#[derive(Debug)]
pub(crate) struct ServerControl(Area);

impl ServerControl {
    /// Only creates the file.
    pub(crate) fn create_file(
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<()> {
        directory.create(control_file(service), CONTROL_FILE_BYTES, client)
    }

    /// Creates and maps the file.
    pub(crate) fn create(
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        Self::create_file(directory, service, client)?;
        let file = directory.files().last().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self(map_one(file)?))
    }

    pub(crate) fn mapped(&self) -> Mapped {
        Mapped {
            _area: self.0.clone(),
        }
    }

    pub(crate) fn set_flow_control(&self, value: u32) {
        self.0.u32(CONTROL_FLOW).store(value, Ordering::Release);
    }

    pub(crate) fn count_sent_event(&self) {
        self.0
            .u32(CONTROL_UNREAD_EVENTS)
            .fetch_add(1, Ordering::Relaxed);
    }

    /// The client can write any number here.
    pub(crate) fn unread_events(&self) -> u32 {
        self.0.u32(CONTROL_UNREAD_EVENTS).load(Ordering::Relaxed)
    }

    /// Whether the client has truncated the file.
    pub(crate) fn is_broken(&self) -> bool {
        self.0.is_broken()
    }
}

/// What the two files of each ring in this directory start with: request, response, event.
pub(crate) fn ring_paths(directory: &str, service: Service) -> [String; 3] {
    RINGS.map(|ring| format!("{directory}/qb-{ring}-{service}"))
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
