//! The listening sockets, and detection of other processes that have bound their names.

use std::{
    fmt,
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    io::Errno,
    net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};

use super::{
    Credentials,
    names::user_of,
    settings::is_privileged,
    stream::{Descriptors, close_untrusted},
};
use crate::{
    message::Service,
    setup::{abstract_address, socket_name},
    shm::{peer_credentials, server::refuse_descriptors},
};

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another daemon has bound the socket.
    #[error("the socket @{name} is in use by {holder}: another daemon is running")]
    InUse {
        /// The socket's name.
        name: String,
        /// The process that has bound it, as far as it is known.
        holder: String,
    },
    /// The socket cannot be created or bound.
    #[error("cannot listen on the socket @{name}: {error}")]
    Socket {
        /// The socket's name.
        name: String,
        /// The error of the system call.
        error: Errno,
    },
    /// `/dev/shm` cannot be opened.
    #[error("cannot use /dev/shm: {0}")]
    SharedMemory(std::io::Error),
    /// Creating a descriptor or a thread failed.
    #[error("cannot create a descriptor or a thread: {0}")]
    System(#[from] std::io::Error),
}

/// One service's socket.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) service: Service,
    pub(super) socket: OwnedFd,
    /// Also applies to the sockets that it accepts.
    pub(super) descriptors: Descriptors,
}

impl Listener {
    /// Binds the service's socket. `ADDRINUSE` if another process has done that.
    pub(super) fn bind(instance: Option<&str>, service: Service) -> Result<Self, Errno> {
        let address = abstract_address(&socket_name(instance, service))?;
        let socket = stream()?;
        let refused = refuse_descriptors(socket.as_fd());
        net::bind(&socket, &address)?;
        net::listen(&socket, BACKLOG)?;
        let descriptors = if refused {
            Descriptors::Refused
        } else {
            Descriptors::Possible
        };
        Ok(Self {
            service,
            socket,
            descriptors,
        })
    }

    /// Accepts the next connection. `AGAIN` if there is none.
    pub(super) fn accept(&self) -> Result<OwnedFd, Errno> {
        net::accept_with(&self.socket, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)
    }
}

/// The process that has bound a socket name of this server, as far as it is known.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Holder {
    /// Its user.
    pub(super) uid: Option<u32>,
    /// Its process. Known only if it accepts connections.
    pub(super) pid: Option<u32>,
    /// Whether it listens. A daemon does.
    listens: bool,
}

impl Holder {
    /// Finds out who has bound the socket of this service.
    pub(super) fn of(instance: Option<&str>, service: Service) -> Result<Self, Errno> {
        Self::at(&abstract_address(&socket_name(instance, service))?)
    }

    fn at(address: &SocketAddrUnix) -> Result<Self, Errno> {
        let socket = stream()?;
        match net::connect(&socket, address) {
            Ok(()) => {
                // These are the credentials from when it called `listen`.
                let credentials = peer_credentials(socket.as_fd());
                close_untrusted(socket);
                let Credentials { uid, pid, .. } = credentials
                    .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
                Ok(Self {
                    uid: Some(uid),
                    pid: Some(pid),
                    listens: true,
                })
            }
            // Its backlog is full, so this connection was refused.
            Err(Errno::AGAIN) => Ok(Self {
                uid: user_of(address),
                pid: None,
                listens: true,
            }),
            Err(_) => Ok(Self {
                uid: user_of(address),
                pid: None,
                listens: false,
            }),
        }
    }

    /// Whether it is another daemon: user 0 or the server's own user listens there. `None`: its
    /// user is not known.
    pub(super) fn is_daemon(&self) -> Option<bool> {
        if self.listens {
            self.uid.map(is_privileged)
        } else {
            Some(false)
        }
    }
}

/// Who has bound the socket of the admin API with this name, in words for the log.
pub fn holder_of_admin_socket(name: &str) -> Option<String> {
    let holder = Holder::at(&SocketAddrUnix::new_abstract_name(name.as_bytes()).ok()?).ok()?;
    Some(match holder {
        Holder {
            pid: Some(pid),
            uid: Some(uid),
            ..
        } => format!("process {pid} of user {uid}"),
        holder => holder.to_string(),
    })
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.pid, self.uid) {
            (Some(pid), _) => write!(f, "process {pid}"),
            (None, Some(uid)) => write!(f, "a process of user {uid}"),
            (None, None) => f.write_str("an unresponsive process"),
        }
    }
}

fn stream() -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)
}

/// Length of the accept queue. It must take the connections of a flood while the acceptor waits for
/// a CPU. The system's limit is 4,096 by default.
const BACKLOG: i32 = 4096;
