//! The socket transport: each message is one datagram between abstract sockets.
//!
//! Any process in the network namespace can send to an abstract socket, until that socket is
//! connected to its client. The server therefore checks the credentials that the kernel attaches to
//! each datagram. This transport has no doorbells: the stream socket carries nothing after the
//! server's answer.

#[cfg(feature = "server")]
pub(crate) mod server;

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
    net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt},
    time::Timespec,
};

use crate::{
    message::{Encode, MESSAGE_BYTES_MAX},
    setup::abstract_address,
    shm::Control,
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

/// The names of the sockets and of the control file, as the server's answer states them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SocketNames {
    /// Path of the control file.
    pub(crate) control: String,
    /// Common prefix of the sockets' names.
    pub(crate) base: String,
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
    control: Control,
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
                control: control.clone(),
                scratch: Scratch::default(),
            },
            events: EventSocket {
                socket: events,
                control,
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
        let event = take(self.socket.as_fd(), &mut self.scratch)?;
        if event.is_some() {
            self.control.count_read_event();
        }
        Ok(event)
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
    // Only a privileged process may exceed the system's limit. Without privileges, the largest
    // message is smaller.
    if sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES).is_err() {
        sockopt::set_socket_send_buffer_size(&socket, BUFFER_BYTES)?;
    }
    Ok(socket)
}

fn take(socket: BorrowedFd<'_>, scratch: &mut Scratch) -> Result<Option<Bytes>, Errno> {
    let incoming = scratch.incoming();
    match net::recv(socket, &mut *incoming, RecvFlags::DONTWAIT) {
        Ok((bytes, _)) => Ok(Some(Bytes::copy_from_slice(&incoming[..bytes]))),
        Err(Errno::AGAIN | Errno::INTR) => Ok(None),
        Err(errno) => Err(errno),
    }
}

const BUFFER_BYTES: usize = MESSAGE_BYTES_MAX;
