//! The socket transport: each message is one datagram between abstract sockets.
//!
//! Any process in the network namespace can send to an abstract socket, until that socket is connected to its client. The
//! server therefore checks the credentials that the kernel attaches to each datagram. This transport has no doorbells:
//! the stream socket carries nothing after the server's answer.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
    net::{
        self, AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType, sockopt,
    },
    time::Timespec,
};

use crate::{
    message::{Encode, MESSAGE_BYTES_MAX, Service},
    setup::abstract_address,
    shm::{Control, Credentials, Datagram, receive_from_user, refuse_descriptors},
};

/// Buffers for one datagram in each direction, shared by all connections.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
}

impl Scratch {
    fn incoming(&mut self) -> &mut [u8] {
        self.incoming.resize(MESSAGE_BYTES_MAX, 0);
        &mut self.incoming
    }

    fn encode(&mut self, message: &(impl Encode + ?Sized)) -> &[u8] {
        self.outgoing.clear();
        message.encode(&mut self.outgoing);
        &self.outgoing
    }
}

/// The server's sockets of one connection.
#[derive(Debug)]
pub(crate) struct ServerSockets {
    requests: OwnedFd,
    events: OwnedFd,
    replies_to: SocketAddrUnix,
    events_to: SocketAddrUnix,
    client: Credentials,
    control: Control,
    /// Whether the kernel refuses descriptors that are sent to these sockets.
    refuses_descriptors: bool,
}

/// The names of the sockets and of the control file, as the server's answer states them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SocketNames {
    /// Path of the control file.
    pub(crate) control: String,
    /// Common prefix of the sockets' names.
    pub(crate) base: String,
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
    /// Creates the sockets of one connection. `directory`: the path of the directory with its control file.
    pub(crate) fn create(
        control: Control,
        directory: &str,
        service: Service,
        client: Credentials,
    ) -> io::Result<(Self, SocketNames)> {
        let base = format!("{directory}/qb-{service}");
        let (requests, events) = (
            bound(&format!("{base}-request"))?,
            bound(&format!("{base}-event-tx"))?,
        );
        sockopt::set_socket_passcred(&requests, true)?;
        let refuses_descriptors =
            refuse_descriptors(requests.as_fd()) && refuse_descriptors(events.as_fd());
        let sockets = Self {
            requests,
            events,
            replies_to: abstract_address(&format!("{base}-response"))?,
            events_to: abstract_address(&format!("{base}-event"))?,
            client,
            control,
            refuses_descriptors,
        };
        let control = format!("{directory}/{}", crate::shm::control_file(service));
        Ok((sockets, SocketNames { control, base }))
    }

    /// Whether the client has mapped the control file and bound its sockets. From then on, only these sockets can send to
    /// the server's.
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

    /// The id of the next datagram, or -1 if it is too short for one. It may come from another user's process: such a
    /// datagram is dropped when it is read.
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

    /// The next request. Datagrams from other users are dropped, at most [`STRANGERS_MAX`] in one call.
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

    /// Sends an event. `AGAIN` if the client has not bound its socket yet, or if the socket is full.
    pub(crate) fn write_event(
        &self,
        event: &(impl Encode + ?Sized),
        scratch: &mut Scratch,
    ) -> Result<(), Errno> {
        send(self.events.as_fd(), scratch.encode(event), &self.events_to)
    }

    /// Sets the flow-control word, which limits what the client may send.
    pub(crate) fn set_flow_control(&self, value: u32) {
        self.control.set_flow_control(value);
    }

    /// Whether the client has truncated the control file.
    pub(crate) fn is_broken(&self) -> bool {
        self.control.is_broken()
    }
}

/// The client's sockets of one connection. The three parts are independent of each other.
#[derive(Debug)]
pub(crate) struct ClientSockets {
    pub(crate) requests: RequestSocket,
    pub(crate) replies: ReplySocket,
    pub(crate) events: EventSocket,
}

/// The client's socket for requests.
#[derive(Debug)]
pub(crate) struct RequestSocket {
    socket: Arc<OwnedFd>,
    control: Control,
    scratch: Scratch,
}

/// The client's socket for replies. It is the same socket as for requests.
#[derive(Debug)]
pub(crate) struct ReplySocket {
    socket: Arc<OwnedFd>,
    scratch: Scratch,
}

/// The client's socket for events.
#[derive(Debug)]
pub(crate) struct EventSocket {
    socket: Arc<OwnedFd>,
    scratch: Scratch,
}

impl ClientSockets {
    /// Binds and connects the client's sockets.
    pub(crate) fn attach(names: &SocketNames) -> io::Result<Self> {
        let SocketNames { control, base } = names;
        let control = Control::attach(control)?;
        let connected = |own: &str, peer: &str| -> io::Result<Arc<OwnedFd>> {
            let socket = bound(&format!("{base}-{own}"))?;
            net::connect(&socket, &abstract_address(&format!("{base}-{peer}"))?)?;
            Ok(Arc::new(socket))
        };
        let events = connected("event", "event-tx")?;
        let socket = connected("response", "request")?;
        Ok(Self {
            replies: ReplySocket {
                socket: Arc::clone(&socket),
                scratch: Scratch::default(),
            },
            requests: RequestSocket {
                socket,
                control,
                scratch: Scratch::default(),
            },
            events: EventSocket {
                socket: events,
                scratch: Scratch::default(),
            },
        })
    }
}

impl RequestSocket {
    /// Sends a request. `AGAIN` if the server has not read enough yet.
    pub(crate) fn write(&mut self, request: &(impl Encode + ?Sized)) -> Result<(), Errno> {
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        net::send(&*self.socket, self.scratch.encode(request), flags).map(drop)
    }

    /// The flow-control word: what the server allows this client to send.
    pub(crate) fn flow_control(&self) -> u32 {
        self.control.flow_control()
    }
}

impl ReplySocket {
    /// Waits at most `timeout` for a reply.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Result<Option<Bytes>, Errno> {
        let timeout = Timespec::try_from(timeout).map_err(|_| Errno::INVAL)?;
        match poll(
            &mut [PollFd::new(&*self.socket, PollFlags::IN)],
            Some(&timeout),
        ) {
            Ok(_) | Err(Errno::INTR) => take(self.socket.as_fd(), &mut self.scratch),
            Err(errno) => Err(errno),
        }
    }
}

impl EventSocket {
    /// The next event, if there is one.
    pub(crate) fn read(&mut self) -> Result<Option<Bytes>, Errno> {
        take(self.socket.as_fd(), &mut self.scratch)
    }

    /// The socket, which is readable when there are events.
    pub(crate) fn socket(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.socket)
    }
}

fn bound(name: &str) -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::DGRAM, flags, None)?;
    net::bind(&socket, &abstract_address(name)?)?;
    // Only a privileged process may exceed the system's limit. Without privileges, the largest message is smaller.
    if sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES).is_err() {
        sockopt::set_socket_send_buffer_size(&socket, BUFFER_BYTES)?;
    }
    Ok(socket)
}

fn send(socket: BorrowedFd<'_>, message: &[u8], to: &SocketAddrUnix) -> Result<(), Errno> {
    match net::sendto(
        socket,
        message,
        SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
        to,
    ) {
        Ok(_) => Ok(()),
        // The client's socket is not bound yet. The client binds it after it has read the server's answer.
        Err(Errno::CONNREFUSED | Errno::NOBUFS) => Err(Errno::AGAIN),
        Err(errno) => Err(errno),
    }
}

fn take(socket: BorrowedFd<'_>, scratch: &mut Scratch) -> Result<Option<Bytes>, Errno> {
    let incoming = scratch.incoming();
    match net::recv(socket, &mut *incoming, RecvFlags::DONTWAIT) {
        Ok((bytes, _)) => Ok(Some(Bytes::copy_from_slice(&incoming[..bytes]))),
        Err(Errno::AGAIN | Errno::INTR) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// Maximum number of foreign datagrams dropped per call, so that other clients are not starved.
const STRANGERS_MAX: usize = 64;
const BUFFER_BYTES: usize = MESSAGE_BYTES_MAX;
