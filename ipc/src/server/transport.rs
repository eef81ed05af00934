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
        RingError, RingPaths, WriteError,
        server::{Directory, Mapped, ServerControl, ServerRings},
    },
    socket::{
        Scratch,
        server::{Read, ServerSockets},
    },
};

/// Buffers that all connections share.
#[derive(Debug, Default)]
pub(super) struct BufferPool {
    /// For multicasts, which are kept until the ring has sent them.
    multicasts: BytesMut,
    /// For all other requests, which are dropped soon. If they shared a block with a multicast, it would keep them
    /// allocated.
    others: BytesMut,
    scratch: Scratch,
}

/// A connection's transport, with the server's ends of it.
#[derive(Debug)]
pub(super) enum ClientChannel {
    Rings(ServerRings),
    Sockets(ServerSockets),
}

/// The result of a send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Sent {
    /// The message was sent.
    Done,
    /// Nothing was sent. The client must read first.
    Full,
}

/// The mapped files of a channel. They contain no descriptor, so they can come from a thread with its own descriptors.
#[derive(Debug)]
pub(super) enum ChannelMemory {
    Rings(Box<ServerRings>, RingPaths),
    /// With the path of its directory.
    Control(ServerControl, String),
}

impl ChannelMemory {
    /// Creates the files in this directory.
    pub(super) fn create(
        transport: Transport,
        directory: &mut Directory,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        Ok(match transport {
            Transport::SharedMemory => {
                let (rings, paths) = ServerRings::create(directory, service, client)?;
                Self::Rings(Box::new(rings), paths)
            }
            Transport::Socket => Self::Control(
                ServerControl::create(directory, service, client)?,
                directory.path(),
            ),
        })
    }

    pub(super) fn mapped(&self) -> Mapped {
        match self {
            Self::Rings(rings, _) => rings.mapped(),
            Self::Control(control, _) => control.mapped(),
        }
    }
}

impl ClientChannel {
    /// Creates a channel, and the answer that describes it to the client.
    pub(super) fn create(
        memory: ChannelMemory,
        service: Service,
        client: Credentials,
    ) -> io::Result<(Self, HelloReply)> {
        match memory {
            ChannelMemory::Rings(
                rings,
                RingPaths {
                    request,
                    response,
                    event,
                },
            ) => {
                let transport = Transport::SharedMemory;
                Ok((
                    Self::Rings(*rings),
                    HelloReply::Granted {
                        transport,
                        request,
                        response,
                        event,
                    },
                ))
            }
            ChannelMemory::Control(control, directory) => {
                let (sockets, names) = ServerSockets::create(control, &directory, service, client)?;
                let (request, response, event) = (names.control, names.base, String::new());
                let transport = Transport::Socket;
                Ok((
                    Self::Sockets(sockets),
                    HelloReply::Granted {
                        transport,
                        request,
                        response,
                        event,
                    },
                ))
            }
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

    /// The sockets that remain after the connection has ended; other processes could have passed descriptors to them.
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

    /// Writes a reply. If there is no room, the client has not read its earlier replies, and that is an error.
    pub(super) fn write_reply(
        &mut self,
        reply: &impl Encode,
        memory: &mut BufferPool,
    ) -> Result<(), GoneCause> {
        match self.write(memory, |channel, memory| match channel {
            Self::Rings(rings) => rings.write_reply(reply).map_err(Failure::Ring),
            Self::Sockets(sockets) => sockets
                .write_reply(reply, &mut memory.scratch)
                .map_err(Failure::Socket),
        })? {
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
        let result = self.write(memory, |channel, memory| match channel {
            Self::Rings(rings) => rings.write_event(event).map_err(Failure::Ring),
            Self::Sockets(sockets) => sockets
                .write_event(event, &mut memory.scratch)
                .map_err(Failure::Socket),
        });
        match result {
            Err(GoneCause::Socket(Errno::MSGSIZE)) => Err(GoneCause::EventTooBig {
                bytes: event.encoded_bytes(),
            }),
            result => result,
        }
    }

    /// Whether the client has events to read, according to its shared memory.
    pub(super) fn has_unread_events(&self) -> bool {
        matches!(self, Self::Rings(rings) if rings.has_unread_events())
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(super) fn set_flow_control(&self, value: u32) {
        match self {
            Self::Rings(rings) => rings.set_flow_control(value),
            Self::Sockets(sockets) => sockets.set_flow_control(value),
        }
    }

    fn write(
        &mut self,
        memory: &mut BufferPool,
        write: impl FnOnce(&mut Self, &mut BufferPool) -> Result<(), Failure>,
    ) -> Result<Sent, GoneCause> {
        match write(self, memory) {
            Ok(()) => Ok(Sent::Done),
            Err(Failure::Ring(WriteError::Full) | Failure::Socket(Errno::AGAIN)) => Ok(Sent::Full),
            Err(Failure::Ring(WriteError::Broken(error))) => Err(error.into()),
            Err(Failure::Socket(errno)) => Err(GoneCause::Socket(errno)),
        }
    }
}

enum Failure {
    Ring(WriteError),
    Socket(Errno),
}
