//! Receives a datagram together with the user id of its sender.
//!
//! This calls `libc`, because rustix's type for credentials cannot hold the process id 0 that a
//! sender in another PID namespace has.

use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
};

/// The result of an attempt to receive a datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Datagram {
    /// It was received. The user id is that of its sender.
    From {
        /// Size in bytes.
        bytes: usize,
        /// `None` if the socket passes no credentials, or if the datagram was too long.
        uid: Option<u32>,
    },
    /// Descriptors were passed with it. It was not received.
    WithDescriptors,
}

/// Receives one datagram without waiting.
///
/// `looks_first` is for sockets that descriptors can be sent to: a datagram with descriptors stays
/// in the queue.
pub(crate) fn receive_from_user(
    socket: BorrowedFd<'_>,
    into: &mut [u8],
    looks_first: bool,
) -> io::Result<Datagram> {
    if looks_first && receive(socket, &mut [], libc::MSG_PEEK)?.flags & libc::MSG_CTRUNC != 0 {
        return Ok(Datagram::WithDescriptors);
    }
    let Received { bytes, flags, uid } = receive(socket, into, 0)?;
    if flags & (libc::MSG_TRUNC | libc::MSG_CTRUNC) != 0 {
        return Ok(Datagram::From {
            bytes: 0,
            uid: None,
        });
    }
    Ok(Datagram::From { bytes, uid })
}

struct Received {
    bytes: usize,
    flags: libc::c_int,
    uid: Option<u32>,
}

fn receive(socket: BorrowedFd<'_>, into: &mut [u8], flags: libc::c_int) -> io::Result<Received> {
    let mut piece = libc::iovec {
        iov_base: into.as_mut_ptr().cast(),
        iov_len: into.len(),
    };
    let mut control = Control {
        bytes: [0; CONTROL_BYTES],
    };
    // SAFETY: zeros are a valid `msghdr`.
    let mut message: libc::msghdr = unsafe { MaybeUninit::zeroed().assume_init() };
    message.msg_iov = &raw mut piece;
    message.msg_iovlen = 1;
    message.msg_control = (&raw mut control).cast();
    message.msg_controllen = CONTROL_BYTES;
    let flags = flags | libc::MSG_DONTWAIT | libc::MSG_CMSG_CLOEXEC;
    // SAFETY: `message` names one writable buffer and room for control messages, both alive.
    let received = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, flags) };
    let bytes = usize::try_from(received).map_err(|_| io::Error::last_os_error())?;
    let received = |uid| Received {
        bytes,
        flags: message.msg_flags,
        uid,
    };
    // SAFETY: the kernel has filled `message` in, and its control buffer is alive and aligned.
    let header = unsafe { libc::CMSG_FIRSTHDR(&raw const message) };
    if header.is_null() {
        return Ok(received(None));
    }
    // SAFETY: not null, so it points at a whole header in the control buffer.
    let found = unsafe { header.read() };
    let whole = CONTROL_BYTES.min(found.cmsg_len) >= CREDENTIALS_LEN;
    if found.cmsg_level != libc::SOL_SOCKET || found.cmsg_type != libc::SCM_CREDENTIALS || !whole {
        return Ok(received(None));
    }
    // SAFETY: `whole`: the header's data is inside the control buffer and holds a `ucred`.
    let credentials: libc::ucred = unsafe { ptr::read_unaligned(libc::CMSG_DATA(header).cast()) };
    Ok(received(Some(credentials.uid)))
}

/// Room for one control message with credentials, with the alignment of its header. File
/// descriptors that an unknown sender attaches do not fit, and the kernel closes them.
#[repr(C, align(8))]
struct Control {
    bytes: [u8; CONTROL_BYTES],
}

// SAFETY: pure arithmetic.
const CONTROL_BYTES: usize = unsafe { libc::CMSG_SPACE(size_of::<libc::ucred>() as u32) } as usize;
// SAFETY: pure arithmetic.
const CREDENTIALS_LEN: usize = unsafe { libc::CMSG_LEN(size_of::<libc::ucred>() as u32) } as usize;
