//! Errors of calls, and how to handle them.

use std::io;

use ipc::{
    client::{ConnectionError, Impostor},
    message::{CsError, MessageError},
};

/// Why a call failed.
///
/// Temporary conditions are not errors: calls wait while the membership changes and while queues
/// are full. An error concerns either the connection or only this call. For the connection,
/// [`is_transient`](Self::is_transient) returns whether a new one can help. For a call,
/// [`Service`](Self::Service) contains the service's code, which the documentation of the call
/// explains.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No daemon listens on this abstract socket, or the daemon does not offer this service.
    ///
    /// Start the daemon, or wait for it with [`reconnect`](crate::reconnect).
    #[error("no daemon listens on @{}{}", .0, other_instances())]
    NotRunning(String),
    /// Another user's process is listening on the daemon's socket. It can do so only while the
    /// daemon is stopped.
    ///
    /// Nothing was sent to it. The error names the process: an administrator must stop it and start
    /// the daemon.
    #[error(transparent)]
    Impostor(Impostor),
    /// The daemon runs, but accepts no connection at present, usually because it is starting or
    /// stopping. (This project's daemon accepts clients before its node has joined a ring.)
    ///
    /// Wait with [`reconnect`](crate::reconnect).
    #[error("the daemon is not ready yet")]
    NotReady,
    /// The daemon refused the connection.
    ///
    /// With [`PermissionDenied`](io::ErrorKind::PermissionDenied), run the program as root, or
    /// allow its user or primary group in the daemon's configuration (`uidgid`). With any other kind, the
    /// daemon lacks file descriptors or memory; see its log.
    #[error("the daemon refused the connection: {0}")]
    Refused(io::Error),
    /// The daemon has exited, or has disconnected this client because it did not read its events
    /// or its user has lost a right.
    ///
    /// Everything that belongs to this connection has ended: group memberships, trackers,
    /// iterations. Connect again, and treat earlier data as outdated:
    /// [`reconnect`](crate::reconnect).
    #[error("the daemon closed the connection")]
    Disconnected,
    /// This process was forked from the one that opened the connection.
    ///
    /// Nothing was sent or read, and the parent can continue to use the connection. Open a new one.
    /// (A tokio runtime does not survive a fork either.)
    #[error("the connection belongs to the parent process")]
    Forked,
    /// The call would have to wait. Only calls whose names start with `try_` return this error.
    ///
    /// Nothing was sent. Try again later.
    #[error("the call would block")]
    WouldBlock,
    /// The service returned an error code. The documentation of each call explains its codes.
    #[error("the service answered {0}")]
    Service(CsError),
    /// The message is too large for this call.
    ///
    /// Nothing was sent. Send smaller messages.
    #[error("message of {bytes} bytes, more than {max}")]
    TooBig {
        /// Size of the message in bytes.
        bytes: usize,
        /// Largest size for this call in bytes.
        max: usize,
    },
    /// The daemon sent invalid data. The versions do not match, or another process writes to the
    /// shared memory.
    ///
    /// Close this connection, and please report a bug.
    #[error("the daemon sent invalid data: {0}")]
    InvalidData(InvalidData),
    /// A system call failed, usually because the process has no free file descriptors, or cannot
    /// write to the daemon's `/dev/shm`.
    #[error(transparent)]
    System(#[from] io::Error),
}

/// Describes the invalid data.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct InvalidData(#[from] InvalidDataKind);

#[derive(Debug, thiserror::Error)]
enum InvalidDataKind {
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error(transparent)]
    Connection(ConnectionError),
}

impl Error {
    /// Whether the same call can succeed with a new connection, without any change to this program
    /// or its permissions: the daemon is starting, or was stopped.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotRunning(_) | Self::Impostor(_) | Self::NotReady | Self::Disconnected
        )
    }

    /// The code that corosync's C libraries return for this error.
    pub fn code(&self) -> CsError {
        match self {
            Self::Service(code) => *code,
            Self::NotReady | Self::WouldBlock => CsError::TryAgain,
            Self::TooBig { .. } => CsError::TooBig,
            Self::Forked => CsError::BadHandle,
            Self::Impostor(_) => CsError::Security,
            Self::Refused(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                CsError::Access
            }
            _ => CsError::Library,
        }
    }
}

impl From<CsError> for Error {
    fn from(code: CsError) -> Self {
        Self::Service(code)
    }
}

impl From<MessageError> for Error {
    fn from(error: MessageError) -> Self {
        Self::InvalidData(InvalidData(error.into()))
    }
}

/// A hint for a programmer who has started `corosync dev`, but has not chosen one of its nodes.
pub(crate) fn other_instances() -> String {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let sockets = String::from_utf8_lossy(&sockets);
    let instances: std::collections::BTreeSet<_> = sockets
        .lines()
        .filter_map(|line| line.rsplit_once(" @")?.1.strip_suffix("-corosync-admin"))
        .collect();
    if instances.is_empty() {
        return String::new();
    }
    let some: Vec<_> = instances.into_iter().take(9).collect();
    format!("; to use another instance, set COROSYNC_INSTANCE to one of {some:?}")
}

/// The daemon's refusal is only a number.
fn explained(refusal: io::Error) -> io::Error {
    match refusal.kind() {
        kind @ io::ErrorKind::StorageFull => {
            io::Error::new(kind, "/dev/shm has no space left for shared memory")
        }
        _ => refusal,
    }
}

impl From<ConnectionError> for Error {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::NotRunning(name) => Self::NotRunning(name),
            ConnectionError::Impostor(impostor) => Self::Impostor(impostor),
            ConnectionError::NotReady => Self::NotReady,
            ConnectionError::Refused(errno) => Self::Refused(explained(errno.into())),
            ConnectionError::SharedMemory {
                error: ref cause, ..
            } => Self::System(io::Error::new(cause.kind(), error.to_string())),
            ConnectionError::Disconnected => Self::Disconnected,
            ConnectionError::TooBig { bytes, max } => Self::TooBig { bytes, max },
            ConnectionError::System(error) => Self::System(error),
            error @ (ConnectionError::Message(_) | ConnectionError::Ring(_)) => {
                Self::InvalidData(InvalidData(InvalidDataKind::Connection(error)))
            }
        }
    }
}
