//! The client's side of a connection: set-up, and three parts that block only in calls named `wait`
//! or `pause`.
//!
//! [`Requests`], [`Replies`] and [`Events`] can be used by different threads. They handle bytes,
//! order and back-pressure, but not the messages of a service. `corosync-client` builds blocking
//! and asynchronous calls on them.
//!
//! Three properties of libqb's protocol shape this interface:
//!
//! - There is no signal when a full ring has room again or when flow control ends. A sender must
//!   try again.
//! - A reply wakes a semaphore, not a descriptor. Only a thread can wait for it.
//! - An event wakes the descriptor, with one byte for each event.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs in clients"
)]

mod events;
mod impostor;
mod replies;
mod requests;

use std::{
    io,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    io::{Errno, retry_on_intr},
    net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType},
    time::Timespec,
};

pub use events::{Events, Readiness};
pub use impostor::Impostor;
pub use replies::Replies;
pub use requests::{Requests, Sent, Urgency};

use crate::{
    message::{MessageError, Service},
    setup::{Hello, HelloReply, Transport, abstract_address, socket_name},
    shm::{ClientRings, RingError, RingPaths},
    socket::{ClientSockets, SocketNames},
};

/// Why a connection cannot be made or can no longer be used.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// No daemon listens on this abstract socket.
    #[error("no daemon listens on @{0}")]
    NotRunning(String),
    /// Another user's process listens on the daemon's socket. Nothing was sent to it.
    #[error(transparent)]
    Impostor(#[from] Impostor),
    /// The daemon runs, but accepts no clients now: it is starting or leaving.
    #[error("the daemon is not ready yet")]
    NotReady,
    /// The daemon refused this client, for example because of its access rules.
    #[error("the daemon refused the connection: {0}")]
    Refused(Errno),
    /// The connection has ended. All later calls fail in the same way.
    #[error("the daemon closed the connection")]
    Disconnected,
    /// The message is larger than the limit. Nothing was sent.
    #[error("message of {bytes} bytes, the limit is {max}")]
    TooBig {
        /// The message's size in bytes.
        bytes: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The daemon sent an invalid message.
    #[error("the daemon sent an invalid message: {0}")]
    Message(#[from] MessageError),
    /// The shared memory holds invalid data.
    #[error("the shared memory is corrupt: {0}")]
    Ring(#[from] RingError),
    /// The files that the daemon has created for this client cannot be opened or mapped.
    #[error("cannot use the shared memory at {path}: {error}{}", advice(error))]
    SharedMemory {
        /// The path, as the daemon has named it.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// A system call failed.
    #[error(transparent)]
    System(#[from] io::Error),
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound
        | io::ErrorKind::PermissionDenied
        | io::ErrorKind::ReadOnlyFilesystem => {
            "; a client's unit or container needs write access to the daemon's /dev/shm"
        }
        _ => "",
    }
}

impl From<Errno> for ConnectionError {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::CONNRESET | Errno::CONNREFUSED | Errno::PIPE | Errno::NOTCONN => {
                Self::Disconnected
            }
            errno => Self::System(errno.into()),
        }
    }
}

/// A connection to one service. It ends when all three parts are dropped.
#[derive(Debug)]
pub struct Connection {
    /// Sends requests.
    pub requests: Requests,
    /// Receives replies.
    pub replies: Replies,
    /// Receives events.
    pub events: Events,
}

impl Connection {
    /// Connects to a service of the daemon with this instance name (see
    /// `ServerSettings::instance`). Waits for the daemon's answer. It
    /// comes immediately unless the daemon process is stopped.
    ///
    /// # Errors
    /// [`ConnectionError::NotRunning`], also if the daemon does not offer this service.
    /// [`ConnectionError::Impostor`], if the daemon runs neither as root nor as this client's user.
    /// [`ConnectionError::NotReady`], [`ConnectionError::Refused`],
    /// [`ConnectionError::SharedMemory`], or a system call failed.
    pub fn open(instance: Option<&str>, service: Service) -> Result<Self, ConnectionError> {
        let name = socket_name(instance, service);
        let stream = connect(&name, &abstract_address(&name)?, None)?;
        let hello = Hello::USUAL.encode();
        if retry_on_intr(|| net::send(&stream, &hello, SendFlags::NOSIGNAL))? != hello.len() {
            return Err(ConnectionError::Disconnected);
        }
        let welcome = receive_welcome(&stream)?;
        let stream = Stream(Arc::new(stream));
        match welcome {
            HelloReply::Refused(Errno::AGAIN) => Err(ConnectionError::NotReady),
            HelloReply::Refused(errno) => Err(ConnectionError::Refused(errno)),
            HelloReply::Granted {
                transport: Transport::SharedMemory,
                request,
                response,
                event,
            } => {
                let path = request.clone();
                let ClientRings {
                    requests,
                    replies,
                    events,
                } = ClientRings::attach(&RingPaths {
                    request,
                    response,
                    event,
                })
                .map_err(|error| ConnectionError::SharedMemory { path, error })?;
                Ok(Self {
                    requests: Requests::new(stream.clone(), requests::Channel::Ring(requests)),
                    replies: Replies::new(stream.clone(), replies::Channel::Ring(replies)),
                    events: Events::new(stream, events::Channel::Ring(events)),
                })
            }
            HelloReply::Granted {
                transport: Transport::Socket,
                request,
                response,
                ..
            } => {
                let path = request.clone();
                let ClientSockets {
                    requests,
                    replies,
                    events,
                } = ClientSockets::attach(&SocketNames {
                    control: request,
                    base: response,
                })
                .map_err(|error| ConnectionError::SharedMemory { path, error })?;
                Ok(Self {
                    requests: Requests::new(stream.clone(), requests::Channel::Socket(requests)),
                    replies: Replies::new(stream.clone(), replies::Channel::Socket(replies)),
                    events: Events::new(stream, events::Channel::Socket(events)),
                })
            }
        }
    }
}

/// The stream socket of the connection. The connection ends when this socket is closed.
#[derive(Clone, Debug)]
struct Stream(Arc<OwnedFd>);

impl Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Sleeps for the given time. Returns an error if the connection closes in the meantime.
    fn pause(&self, time: Duration) -> Result<(), ConnectionError> {
        let time = Timespec::try_from(time).map_err(|_| Errno::INVAL)?;
        match poll(
            &mut [PollFd::new(&*self.0, PollFlags::empty())],
            Some(&time),
        ) {
            Ok(0) | Err(Errno::INTR) => Ok(()),
            Ok(_) => Err(ConnectionError::Disconnected),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// Connects to the socket of a daemon's admin API. `timeout` limits the wait for room in its accept
/// queue.
///
/// # Errors
/// [`ConnectionError::NotRunning`], [`ConnectionError::Impostor`], or a system call failed: with
/// `WouldBlock` after the timeout.
pub fn connect_admin(name: &str, timeout: Duration) -> Result<OwnedFd, ConnectionError> {
    // Unlike libqb's names, it is not padded.
    connect(
        name,
        &net::SocketAddrUnix::new_abstract_name(name.as_bytes())?,
        Some(timeout),
    )
}

fn connect(
    name: &str,
    address: &net::SocketAddrUnix,
    timeout: Option<Duration>,
) -> Result<OwnedFd, ConnectionError> {
    let stream = net::socket_with(
        AddressFamily::UNIX,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    net::sockopt::set_socket_timeout(&stream, net::sockopt::Timeout::Send, timeout)?;
    // A signal can interrupt `connect` only while the daemon's accept queue is full. A local socket
    // then has no connection in progress, so the call can be repeated.
    match retry_on_intr(|| net::connect(&stream, address)) {
        Ok(()) => impostor::check(name, &stream).map(|()| stream),
        Err(Errno::CONNREFUSED) => Err(ConnectionError::NotRunning(name.to_owned())),
        Err(errno) => Err(errno.into()),
    }
}

fn receive_welcome(stream: &OwnedFd) -> Result<HelloReply, ConnectionError> {
    let mut bytes = vec![0; HelloReply::BYTES];
    let mut have = 0;
    while have < bytes.len() {
        match net::recv(stream, &mut bytes[have..], RecvFlags::empty()) {
            Ok((0, _)) => return Err(ConnectionError::Disconnected),
            Ok((some, _)) => have += some,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    HelloReply::decode(&bytes).ok_or_else(|| Errno::PROTO.into())
}
