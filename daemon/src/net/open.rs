//! Creates the daemon's UDP and TCP sockets, with `socket2`. All of them are closed on exec.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
};

use socket2::{Domain, Protocol, Socket, Type};

/// Pending connections that the kernel queues for a listener. While the queue is full, the kernel
/// drops new ones, so it must hold all of a peer that reconnects whenever it is displaced.
const BACKLOG: i32 = 4096;

/// The receive buffer of a TCP connection, which a queued one can fill. All requests are short.
const RECEIVE_BYTES: usize = 4096;

/// Binds a blocking UDP socket. Without `SO_REUSEADDR`, so that a second daemon on the same address
/// gets an error.
pub(crate) fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Binds a UDP socket that can send to `peer`, to the wildcard address and an ephemeral port.
pub(crate) fn bind_udp_for(peer: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if peer.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    bind_udp((any, 0).into())
}

/// Opens a non-blocking TCP listener.
pub(crate) fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM.nonblocking(),
        Some(Protocol::TCP),
    )?;
    // Connections of the previous daemon may still be in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_recv_buffer_size(RECEIVE_BYTES)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
