//! The network: one UDP socket for each link, read and written in batches.
//!
//! This module does not interpret datagrams. A datagram that cannot be sent is counted and dropped, as if the network
//! had lost it. The protocol above retransmits what is needed, so a full queue or a missing route never blocks the
//! loop.

mod endpoint;
mod errors;
mod filter;
mod open;
mod receive;
mod send;

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use protocol::links::LinkAddress;
use quinn_udp::{UdpSockRef, UdpSocketState};
use rustix::{event::PollFlags, net::sockopt};
use socket2::SockRef;
use tracing::{debug, warn};

pub(crate) use self::endpoint::Endpoint;
pub(crate) use self::errors::Reason;
pub(crate) use self::open::{bind_udp, bind_udp_for, connect_tcp, listen_tcp};
pub(crate) use self::receive::{Pending, Receiver};
use self::{errors::Report, send::SendLog};

/// Requested size of the socket's send and receive buffers, in bytes each.
const BUFFER_BYTES: usize = 8 << 20;

/// Smallest buffer size without a warning, in bytes. The burst of one token rotation may not fit into a smaller
/// buffer; then datagrams are lost on a healthy network.
const BUFFER_BYTES_WANTED: usize = 1 << 20;

/// If the kernel has refused to divide a message into datagrams, it is asked again after this time. The cause may have
/// been an address or an interface that has changed since.
const SEGMENT_AGAIN: Duration = Duration::from_secs(30);

/// The node's socket on one link.
#[derive(Debug)]
pub(crate) struct Socket {
    /// The link, and the address on it that was requested.
    bound: LinkAddress,
    io: UdpSocket,
    state: UdpSocketState,
    /// When the kernel has last refused to divide a message into datagrams.
    undivided_since: Option<Instant>,
    /// What the loop has found when it last waited: datagrams, errors, or nothing.
    ready: PollFlags,
    /// Reports about undelivered datagrams that the node has not taken yet.
    reports: Vec<Report>,
    /// The MTU of the interface that last refused a datagram.
    interface_mtu: Option<usize>,
    log: SendLog,
}

impl Socket {
    /// Binds a socket to this address, with large buffers.
    ///
    /// # Errors
    ///
    /// `AddrNotAvailable` if no interface has the address (yet), `AddrInUse`, or another error of the kernel.
    pub(crate) fn bind(to: LinkAddress) -> io::Result<Self> {
        let LinkAddress { link, address } = to;
        let io = bind_udp(address)?;
        let state = UdpSocketState::new(UdpSockRef::from(&io))?;
        enlarge_buffers(&io);
        debug!(%link, %address, segments = state.max_gso_segments(), coalesced = state.gro_segments(), "socket is bound");
        let socket = Self {
            bound: to,
            io,
            state,
            undivided_since: None,
            ready: PollFlags::empty(),
            reports: Vec::new(),
            interface_mtu: None,
            log: SendLog::default(),
        };
        socket.keep_errors();
        Ok(socket)
    }

    /// Gives all datagrams this differentiated services code point, 0 to 63 (RFC 2474). With 0, they have no mark. A
    /// refusal of the kernel is only logged: the cluster works without it.
    pub(crate) fn mark(&self, dscp: u8) {
        // The field has two more bits, for congestion notification.
        let (class, socket) = (u32::from(dscp << 2), SockRef::from(&self.io));
        let set = match self.bound.address {
            SocketAddr::V4(_) => socket.set_tos_v4(class),
            SocketAddr::V6(_) => socket.set_tclass_v6(class),
        };
        if let Err(error) = set {
            warn!(dscp, %error, "cannot set totem.ip_dscp: packets have no priority in the network");
        }
    }

    /// The address that the socket is bound to.
    #[cfg(test)]
    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.io.local_addr().expect("a bound socket has an address")
    }

    /// How many datagrams one message may have.
    fn segments_max(&self) -> usize {
        let is_refused = self.undivided_since.is_some_and(|since| since.elapsed() < SEGMENT_AGAIN);
        if is_refused { 1 } else { self.state.max_gso_segments() }
    }

    /// The kernel did not divide a message into datagrams.
    fn on_undivided(&mut self, error: &io::Error) {
        // Some interfaces and kinds of routes cannot do it at all.
        if matches!(error.raw_os_error(), Some(libc::EIO | libc::EINVAL)) {
            debug!(%error, "the kernel does not divide messages: sending datagrams one by one for a while");
            self.undivided_since = Some(Instant::now());
        }
    }
}

/// Requests large socket buffers and logs the sizes that the kernel granted. With CAP_NET_ADMIN they may exceed the
/// system's limit.
fn enlarge_buffers(io: &UdpSocket) {
    let socket = SockRef::from(io);
    // socket2 has no SO_RCVBUFFORCE and SO_SNDBUFFORCE.
    let _ = sockopt::set_socket_recv_buffer_size_force(io, BUFFER_BYTES)
        .or_else(|_| socket.set_recv_buffer_size(BUFFER_BYTES));
    let _ = sockopt::set_socket_send_buffer_size_force(io, BUFFER_BYTES)
        .or_else(|_| socket.set_send_buffer_size(BUFFER_BYTES));
    // The kernel doubles the requested size to account for its own overhead, and reports the doubled value.
    let receive = socket.recv_buffer_size().unwrap_or(0) / 2;
    let send = socket.send_buffer_size().unwrap_or(0) / 2;
    debug!(receive, send, "socket buffer sizes in bytes");
    if receive < BUFFER_BYTES_WANTED || send < BUFFER_BYTES_WANTED {
        warn!(
            receive,
            send,
            wanted = BUFFER_BYTES_WANTED,
            "socket buffers are too small, bursts may be lost: raise net.core.rmem_max and net.core.wmem_max"
        );
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod mark_tests {
    use std::{io::IoSliceMut, net::Ipv4Addr, os::fd::AsRawFd};

    use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg};
    use protocol::links::{Recipients, Transmit};

    use super::*;

    /// The traffic class of the next datagram that arrives.
    fn class(peer: &UdpSocket) -> Option<u8> {
        let (mut bytes, mut control) = ([0; 16], [0; 256]);
        let mut slices = [IoSliceMut::new(&mut bytes)];
        let flags = MsgFlags::empty();
        let datagram = recvmsg::<SockaddrStorage>(peer.as_raw_fd(), &mut slices, Some(&mut control), flags);
        let datagram = datagram.expect("a datagram arrives in time");
        datagram.cmsgs().expect("there is room").find_map(|message| match message {
            ControlMessageOwned::Ipv4Tos(class) => Some(class),
            _ => None,
        })
    }

    #[test]
    fn datagrams_have_the_code_point_alone_and_in_a_run() {
        let any: SocketAddr = (Ipv4Addr::LOCALHOST, 0).into();
        let mut sender = [Socket::bind(any.into()).expect("loopback is there")];
        let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
        peer.set_read_timeout(Some(Duration::from_secs(10))).expect("a socket option");
        SockRef::from(&peer).set_recv_tos_v4(true).expect("a socket option");
        let to = Recipients::One(peer.local_addr().expect("bound").into());
        let run = [0, 2, 4].map(|start| Transmit { to, start, len: 2, probe: false });
        for (dscp, expected) in [(46, 46 << 2), (0, 0)] {
            sender[0].mark(dscp);
            send::send(&mut sender, b"aabbcc", &run, &[], &[]);
            send::send(&mut sender, b"aa", &run[..1], &[], &[]);
            assert_eq!([(); 4].map(|()| class(&peer)), [Some(expected); 4], "{dscp}");
        }
    }
}
