//! Credentials of a socket's peer, as reported by the kernel.
//!
//! These are direct `libc` calls. A peer in another PID namespace has process id 0 here, and
//! rustix's type for credentials cannot hold 0.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
};

/// Credentials of a client's process, as reported by the kernel: effective ids at the time of the
/// connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Credentials {
    /// Process id. It is 0 if the process is in another PID namespace.
    pub pid: u32,
    /// Effective user id.
    pub uid: u32,
    /// Effective group id.
    pub gid: u32,
}

/// Credentials of the process that connected this socket. The ids are the effective ids at that
/// time.
pub(crate) fn peer_credentials(socket: BorrowedFd<'_>) -> io::Result<Credentials> {
    let mut credentials = libc::ucred {
        pid: 0,
        uid: 0,
        gid: 0,
    };
    let mut len = size_of::<libc::ucred>() as libc::socklen_t;
    // SAFETY: `credentials` has the `len` bytes that the kernel may write; any bytes are valid.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            (&raw mut credentials).cast(),
            &raw mut len,
        )
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Credentials {
        pid: credentials.pid as u32,
        uid: credentials.uid,
        gid: credentials.gid,
    })
}
