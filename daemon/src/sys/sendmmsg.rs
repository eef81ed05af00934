//! Several messages in one system call: sendmmsg(2).

use std::{
    io,
    mem::zeroed,
    net::SocketAddr,
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
};

use smallvec::SmallVec;
use socket2::SockAddr;

/// One value for each message of a call. The batches of a small ring, and small ones of a larger
/// ring, need no allocation.
pub(crate) type PerMessage<T> = SmallVec<[T; 16]>;

/// One or several datagrams to one address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) to: SocketAddr,
    pub(crate) bytes: &'a [u8],
    /// The kernel segments the bytes into datagrams of this length; the last one may be shorter.
    /// `None` for a single datagram.
    pub(crate) segment: Option<u16>,
}

/// The control message for [`Message::segment`], see cmsg(3) and udp(7). The compiler adds the same
/// padding at its end as `CMSG_SPACE` does.
#[repr(C)]
struct SegmentControl {
    header: libc::cmsghdr,
    segment: u16,
}

impl SegmentControl {
    fn new(segment: u16) -> Self {
        // SAFETY: the structure contains only integers.
        let mut header: libc::cmsghdr = unsafe { zeroed() };
        // SAFETY: pure arithmetic.
        header.cmsg_len = unsafe { libc::CMSG_LEN(size_of::<u16>() as _) } as _;
        header.cmsg_level = libc::SOL_UDP;
        header.cmsg_type = libc::UDP_SEGMENT;
        Self { header, segment }
    }
}

/// Sends messages in order. Returns how many were sent, which is at least one.
///
/// # Errors
///
/// If the first message was not sent. If a later one fails, its error is lost, and the next call
/// returns one.
pub(crate) fn send(socket: BorrowedFd<'_>, messages: &[Message<'_>]) -> io::Result<usize> {
    let addresses: PerMessage<SockAddr> =
        messages.iter().map(|message| message.to.into()).collect();
    let mut slices: PerMessage<libc::iovec> = messages
        .iter()
        .map(|message| slice(message.bytes))
        .collect();
    let segments = messages.iter().map(|message| message.segment);
    let mut controls: PerMessage<Option<SegmentControl>> = segments
        .map(|segment| segment.map(SegmentControl::new))
        .collect();
    let parts = addresses.iter().zip(&mut slices).zip(&mut controls);
    let mut headers: PerMessage<libc::mmsghdr> = parts
        .map(|((address, slice), control)| header(address, slice, control.as_mut()))
        .collect();
    let count = libc::c_uint::try_from(headers.len()).unwrap_or(libc::c_uint::MAX);
    // SAFETY: there are at least `count` headers. They point to addresses, slices and control
    // messages that live until the end of this function, and the slices to the bytes of `messages`.
    // The kernel writes only to the headers.
    let sent = unsafe { libc::sendmmsg(socket.as_raw_fd(), headers.as_mut_ptr(), count, 0) };
    usize::try_from(sent).map_err(|_| io::Error::last_os_error())
}

fn slice(bytes: &[u8]) -> libc::iovec {
    libc::iovec {
        iov_base: bytes.as_ptr().cast_mut().cast(),
        iov_len: bytes.len(),
    }
}

fn header(
    address: &SockAddr,
    slice: &mut libc::iovec,
    control: Option<&mut SegmentControl>,
) -> libc::mmsghdr {
    // SAFETY: the structure contains only integers and pointers, and null pointers are valid in it.
    let mut header: libc::mmsghdr = unsafe { zeroed() };
    let message = &mut header.msg_hdr;
    message.msg_name = address.as_ptr().cast_mut().cast();
    message.msg_namelen = address.len();
    message.msg_iov = slice;
    message.msg_iovlen = 1;
    if let Some(control) = control {
        message.msg_control = ptr::from_mut(control).cast();
        message.msg_controllen = size_of::<SegmentControl>() as _;
    }
    header
}
