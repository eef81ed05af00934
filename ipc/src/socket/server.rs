//! The server's half of the socket transport.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use bytes::Bytes;
use rustix::{
    io::Errno,
    net::{self, RecvFlags, SendFlags, SocketAddrUnix, sockopt},
};

use super::{Scratch, SocketNames, bound};
use crate::{
    message::{Encode, Service},
    setup::abstract_address,
    shm::{
        Credentials,
        server::{Datagram, ServerControl, control_file, receive_from_user, refuse_descriptors},
    },
};

/// The server's sockets of one connection.
#[derive(Debug)]
pub(crate) struct ServerSockets {
    requests: OwnedFd,
    events: OwnedFd,
    replies_to: SocketAddrUnix,
    events_to: SocketAddrUnix,
    client: Credentials,
    /// `None` if the server does not map it.
    control: Option<ServerControl>,
    /// Whether the kernel refuses descriptors that are sent to these sockets.
    refuses_descriptors: bool,
}

/// The result of an attempt to read a request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Read {
    /// The next request.
    Request(Bytes),
    /// There is no request.
    Nothing,
    /// Only foreign datagrams were read and dropped. There may be a request behind them: try again.
    Later,
    /// Descriptors were passed with the next request. It was not read.
    WithDescriptors,
}

impl ServerSockets {
    /// Creates the sockets of one connection. `directory`: the path of the directory with its
    /// control file.
    pub(crate) fn create(
        control: Option<ServerControl>,
        directory: &str,
        service: Service,
        client: Credentials,
    ) -> io::Result<Self> {
        let base = socket_names(directory, service).base;
        let requests = bound(&format!("{base}-request"))?;
        let events = bound(&format!("{base}-event-tx"))?;
        sockopt::set_socket_passcred(&requests, true)?;
        let refuses_descriptors =
            refuse_descriptors(requests.as_fd()) && refuse_descriptors(events.as_fd());
        Ok(Self {
            requests,
            events,
            replies_to: abstract_address(&format!("{base}-response"))?,
            events_to: abstract_address(&format!("{base}-event"))?,
            client,
            control,
            refuses_descriptors,
        })
    }

    /// Whether the client has mapped the control file and bound its sockets. From then on, only
    /// these sockets can send to the server's.
    pub(crate) fn is_attached(&self) -> bool {
        net::connect(&self.requests, &self.replies_to).is_ok()
            && net::connect(&self.events, &self.events_to).is_ok()
    }

    /// The two sockets. Their queues may hold datagrams with descriptors.
    pub(crate) fn into_sockets(self) -> [OwnedFd; 2] {
        [self.requests, self.events]
    }

    /// The socket that requests arrive on, for polling.
    pub(crate) fn request_socket(&self) -> BorrowedFd<'_> {
        self.requests.as_fd()
    }

    /// No further request can be sent. Those that have been can still be read.
    pub(crate) fn refuse_requests(&self) -> Result<(), Errno> {
        net::shutdown(&self.requests, net::Shutdown::Read)
    }

    /// The id of the next datagram, or -1 if it is too short for one. It may come from another
    /// user's process: such a datagram is dropped when it is read.
    pub(crate) fn next_id(&self) -> Option<i32> {
        let mut id = [0; 4];
        let (bytes, _) = net::recv(
            &self.requests,
            &mut id,
            RecvFlags::DONTWAIT | RecvFlags::PEEK,
        )
        .ok()?;
        Some(if bytes == id.len() {
            i32::from_ne_bytes(id)
        } else {
            -1
        })
    }

    /// The next request. Datagrams from other users are dropped, at most [`STRANGERS_MAX`] in one
    /// call.
    pub(crate) fn read_request(&self, scratch: &mut Scratch) -> Result<Read, Errno> {
        for _ in 0..STRANGERS_MAX {
            let incoming = scratch.incoming();
            match receive_from_user(self.requests.as_fd(), incoming, !self.refuses_descriptors) {
                Ok(Datagram::From {
                    bytes,
                    uid: Some(uid),
                }) if uid == self.client.uid || uid == 0 => {
                    return Ok(Read::Request(Bytes::copy_from_slice(&incoming[..bytes])));
                }
                Ok(Datagram::From { .. }) => {}
                Ok(Datagram::WithDescriptors) => return Ok(Read::WithDescriptors),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(Read::Nothing);
                }
                Err(error) => return Err(Errno::from_io_error(&error).unwrap_or(Errno::IO)),
            }
        }
        Ok(Read::Later)
    }

    /// Sends a reply.
    pub(crate) fn write_reply(
        &self,
        reply: &impl Encode,
        scratch: &mut Scratch,
    ) -> Result<(), Errno> {
        send(
            self.requests.as_fd(),
            scratch.encode(reply),
            &self.replies_to,
        )
    }

    /// Sends an event. `AGAIN` if the client has not bound its socket yet, or if the socket is
    /// full.
    pub(crate) fn write_event(
        &self,
        event: &(impl Encode + ?Sized),
        scratch: &mut Scratch,
    ) -> Result<(), Errno> {
        send(self.events.as_fd(), scratch.encode(event), &self.events_to)?;
        if let Some(control) = &self.control {
            control.count_sent_event();
        }
        Ok(())
    }

    /// The number of events in the client's socket, according to the client.
    pub(crate) fn unread_events(&self) -> u32 {
        self.control
            .as_ref()
            .map_or(0, ServerControl::unread_events)
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(crate) fn set_flow_control(&self, value: u32) {
        if let Some(control) = &self.control {
            control.set_flow_control(value);
        }
    }

    /// Whether the client has truncated the control file.
    pub(crate) fn is_broken(&self) -> bool {
        self.control.as_ref().is_some_and(ServerControl::is_broken)
    }

    pub(crate) fn has_control(&self) -> bool {
        self.control.is_some()
    }
}

/// The names for the connection whose control file is in this directory.
pub(crate) fn socket_names(directory: &str, service: Service) -> SocketNames {
    SocketNames {
        control: format!("{directory}/{}", control_file(service)),
        base: format!("{directory}/qb-{service}"),
    }
}

fn send(socket: BorrowedFd<'_>, message: &[u8], to: &SocketAddrUnix) -> Result<(), Errno> {
    match net::sendto(
        socket,
        message,
        SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
        to,
    ) {
        Ok(_) => Ok(()),
        // The client's socket is not bound yet. The client binds it after it has read the server's
        // answer.
        Err(Errno::CONNREFUSED | Errno::NOBUFS) => Err(Errno::AGAIN),
        Err(errno) => Err(errno),
    }
}

/// Maximum number of foreign datagrams dropped per call, so that other clients are not starved.
const STRANGERS_MAX: usize = 64;
