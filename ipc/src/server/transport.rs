//! One interface to both transports.

use std::{
    io,
    os::fd::{BorrowedFd, OwnedFd},
};

use bytes::{Bytes, BytesMut};
use rustix::io::Errno;

use super::{Credentials, GoneCause};
use crate::{
    message::{Encode, Service},
    setup::{HelloReply, Transport},
    shm::{
        RingError, WriteError,
        server::{Directory, Mapped, ServerControl, ServerRings, data_file_bytes, ring_paths},
    },
    socket::{
        Scratch,
        server::{Read, ServerSockets, socket_names},
    },
};

/// Buffers that all connections share.
#[derive(Debug, Default)]
pub(super) struct BufferPool {
    /// For multicasts, which are kept until the ring has sent them.
    multicasts: BytesMut,
    /// For all other requests, which are dropped soon. If they shared a block with a multicast, it
    /// would keep them allocated.
    others: BytesMut,
    scratch: Scratch,
}

/// A connection's transport, with the server's ends of it.
#[derive(Debug)]
pub(super) enum ClientChannel {
    Rings(ServerRings),
    Sockets(ServerSockets),
}

/// How a new connection carries its messages.
#[derive(Clone, Copy, Debug)]
pub(super) enum ChannelKind {
    Rings,
    Sockets,
    /// For a [reader](super::AccessRules::reader_uids). libqb needs the control file, but the server
    /// leaves it alone, because it only matters for multicasts.
    UnmappedSockets,
}

/// The result of a send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Sent {
    /// The message was sent.
    Done,
    /// Nothing was sent. The client must read first.
    Full,
}

/// The mapped files of a channel. They contain no descriptor, so they can come from a thread with
/// its own descriptors.
#[derive(Debug)]
pub(super) struct ChannelMemory {
    directory: String,
    files: MappedFiles,
}

#[derive(Debug)]
enum MappedFiles {
    Rings(Box<ServerRings>),
    Control(Option<ServerControl>),
}

impl ChannelMemory {
    /// Creates the files in this directory.
    pub(super) fn create(
        kind: ChannelKind,
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        let files = match kind {
            ChannelKind::Rings => {
                MappedFiles::Rings(Box::new(ServerRings::create(directory, service, client)?))
            }
            ChannelKind::Sockets => {
                MappedFiles::Control(Some(ServerControl::create(directory, service, client)?))
            }
            ChannelKind::UnmappedSockets => {
                ServerControl::create_file(directory, service, client)?;
                MappedFiles::Control(None)
            }
        };
        let directory = directory.path();
        Ok(Self { directory, files })
    }

    pub(super) fn directory(&self) -> &str {
        &self.directory
    }

    pub(super) fn mapped(&self) -> Option<Mapped> {
        match &self.files {
            MappedFiles::Rings(rings) => Some(rings.mapped()),
            MappedFiles::Control(control) => control.as_ref().map(ServerControl::mapped),
        }
    }

    /// The answer that tells the client how to reach the channel.
    pub(super) fn hello_reply(&self, service: Service) -> HelloReply {
        match self.files {
            MappedFiles::Rings(_) => {
                let [request, response, event] = ring_paths(&self.directory, service);
                HelloReply::Granted {
                    transport: Transport::SharedMemory,
                    request,
                    response,
                    event,
                }
            }
            MappedFiles::Control(_) => {
                let names = socket_names(&self.directory, service);
                HelloReply::Granted {
                    transport: Transport::Socket,
                    request: names.control,
                    response: names.base,
                    event: String::new(),
                }
            }
        }
    }
}

impl ClientChannel {
    pub(super) fn create(
        memory: ChannelMemory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        match memory.files {
            MappedFiles::Rings(rings) => Ok(Self::Rings(*rings)),
            MappedFiles::Control(control) => {
                ServerSockets::create(control, &memory.directory, service, client)
                    .map(Self::Sockets)
            }
        }
    }

    /// Whether the server has mapped a file that the client can write.
    pub(super) fn shares_memory(&self) -> bool {
        match self {
            Self::Rings(_) => true,
            Self::Sockets(sockets) => sockets.has_control(),
        }
    }

    /// Whether the client has mapped all files.
    pub(super) fn is_attached(&self) -> bool {
        match self {
            Self::Rings(rings) => rings.is_attached(),
            Self::Sockets(sockets) => sockets.is_attached(),
        }
    }

    /// A descriptor besides the stream socket that becomes readable when there are requests.
    pub(super) fn request_socket(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Rings(_) => None,
            Self::Sockets(sockets) => Some(sockets.request_socket()),
        }
    }

    /// The sockets that remain after the connection has ended; other processes could have passed
    /// descriptors to them.
    pub(super) fn into_sockets(self) -> Option<[OwnedFd; 2]> {
        match self {
            Self::Rings(_) => None,
            Self::Sockets(sockets) => Some(sockets.into_sockets()),
        }
    }

    /// Whether each event needs one byte on the stream socket, its doorbell.
    pub(super) fn has_doorbells(&self) -> bool {
        matches!(self, Self::Rings(_))
    }

    /// The id of the next request, if there is one.
    pub(super) fn next_id(&self) -> Option<i32> {
        match self {
            Self::Rings(rings) => rings.next_id(),
            Self::Sockets(sockets) => sockets.next_id(),
        }
    }

    /// The next request to this service.
    pub(super) fn read_request(
        &mut self,
        service: Service,
        memory: &mut BufferPool,
    ) -> Result<Read, GoneCause> {
        match self {
            Self::Rings(rings) => {
                let is_other = rings.next_id().is_some_and(|id| !service.is_multicast(id));
                let pool = if is_other {
                    &mut memory.others
                } else {
                    &mut memory.multicasts
                };
                let Some(request) = rings.read_request(pool)? else {
                    return Ok(Read::Nothing);
                };
                // The client may have changed the id meanwhile.
                let id = request.first_chunk().map(|id| i32::from_ne_bytes(*id));
                let has_changed = is_other && id.is_some_and(|id| service.is_multicast(id));
                Ok(Read::Request(if has_changed {
                    Bytes::copy_from_slice(&request)
                } else {
                    request
                }))
            }
            Self::Sockets(sockets) => {
                if sockets.is_broken() {
                    return Err(RingError::Truncated.into());
                }
                sockets
                    .read_request(&mut memory.scratch)
                    .map_err(GoneCause::Socket)
            }
        }
    }

    /// Writes a reply. If there is no room, the client has not read its earlier replies, and that
    /// is an error.
    pub(super) fn write_reply(
        &mut self,
        reply: &impl Encode,
        memory: &mut BufferPool,
    ) -> Result<(), GoneCause> {
        let sent = match self {
            Self::Rings(rings) => sent_to_ring(rings.write_reply(reply)),
            Self::Sockets(sockets) => {
                sent_to_socket(sockets.write_reply(reply, &mut memory.scratch))
            }
        };
        match sent? {
            Sent::Done => Ok(()),
            Sent::Full => Err(GoneCause::RepliesUnread),
        }
    }

    /// Writes an event, if there is room.
    pub(super) fn write_event(
        &mut self,
        event: &(impl Encode + ?Sized),
        memory: &mut BufferPool,
    ) -> Result<Sent, GoneCause> {
        match self {
            Self::Rings(rings) => sent_to_ring(rings.write_event(event)),
            Self::Sockets(sockets) => match sockets.write_event(event, &mut memory.scratch) {
                Err(Errno::MSGSIZE) => Err(GoneCause::EventTooBig {
                    bytes: event.encoded_bytes(),
                }),
                result => sent_to_socket(result),
            },
        }
    }

    /// How many of the events that were written the client has not read, according to the client.
    pub(super) fn unread_events(&self) -> u32 {
        match self {
            Self::Rings(rings) => rings.unread_events(),
            Self::Sockets(sockets) => sockets.unread_events(),
        }
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(super) fn set_flow_control(&self, value: u32) {
        match self {
            Self::Rings(rings) => rings.set_flow_control(value),
            Self::Sockets(sockets) => sockets.set_flow_control(value),
        }
    }

    /// The client has hung up, but another process could go on writing to its channel. Returns a limit
    /// for the bytes that are still read, which covers all that the client has sent.
    pub(super) fn close_requests(&self) -> usize {
        match self {
            Self::Rings(_) => data_file_bytes(),
            // The client has chosen how much its socket holds.
            Self::Sockets(sockets) => sockets.refuse_requests().map_or(0, |()| usize::MAX),
        }
    }

    /// The connection ends: lets the client's next request pass, so that it notices.
    pub(super) fn abandon_requests(&self) {
        self.set_flow_control(0);
        if let Self::Rings(rings) = self {
            rings.abandon_requests();
        }
    }
}

fn sent_to_ring(result: Result<(), WriteError>) -> Result<Sent, GoneCause> {
    match result {
        Ok(()) => Ok(Sent::Done),
        Err(WriteError::Full) => Ok(Sent::Full),
        Err(WriteError::Broken(error)) => Err(error.into()),
    }
}

fn sent_to_socket(result: Result<(), Errno>) -> Result<Sent, GoneCause> {
    match result {
        Ok(()) => Ok(Sent::Done),
        Err(Errno::AGAIN) => Ok(Sent::Full),
        Err(errno) => Err(GoneCause::Socket(errno)),
    }
}
