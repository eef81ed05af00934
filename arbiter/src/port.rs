//! The arbiter's UDP port.
//!
//! The kernel charges a datagram to its socket until a network card has sent it. So the answers that
//! wait for one hung card, or for neighbours that do not answer ARP, fill the socket's buffer, and
//! then no answer leaves on any network. A socket for each path cannot prevent that, because all
//! answers must come from this one port to pass NAT and firewalls. So a full socket is replaced.

use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    slice::Chunks,
    sync::RwLock,
};

use arbiter::ReturnPath;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};
use socket2::{Domain, SockRef, Socket, Type};

/// A bound port. Any thread may send, and one receives.
#[derive(Debug)]
pub(crate) struct Port(RwLock<Bound>);

#[derive(Debug)]
struct Bound {
    socket: UdpSocket,
    state: UdpSocketState,
}

impl Port {
    /// Fails if another socket has the port. An IPv6 address also gets IPv4 datagrams.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let bound = Bound::new(new_socket(address)?, address)?;
        Ok(Self(RwLock::new(bound)))
    }

    /// Waits for the next datagrams of one sender.
    pub(crate) fn receive<'a>(
        &self,
        buffer: &'a mut [u8],
    ) -> io::Result<(ReturnPath, Chunks<'a, u8>)> {
        let Bound { socket, state } = &*self.0.read().expect(NOT_POISONED);
        let mut received = [RecvMeta::default()];
        while state
            .recv(socket.into(), &mut [IoSliceMut::new(buffer)], &mut received)
            .is_err()
        {
            match poll(&mut [PollFd::new(socket, PollFlags::IN)], None) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let [meta] = received;
        let path = ReturnPath {
            peer: meta.addr,
            local: meta.dst_ip,
        };
        Ok((path, buffer[..meta.len].chunks(meta.stride.max(1))))
    }

    /// Never blocks. `WouldBlock` means that the socket is full.
    pub(crate) fn send(&self, path: ReturnPath, contents: &[u8]) -> io::Result<()> {
        let answer = Transmit {
            destination: path.peer,
            ecn: None,
            contents,
            segment_size: None,
            src_ip: path.local,
        };
        let Bound { socket, state } = &*self.0.read().expect(NOT_POISONED);
        state.try_send(socket.into(), &answer)
    }

    /// Replaces the socket by an empty one, or keeps it after an error. Claims that it has not read
    /// yet are lost. This is for the thread that receives: another one would wait for a datagram.
    pub(crate) fn renew(&self) -> io::Result<()> {
        let mut bound = self.0.write().expect(NOT_POISONED);
        let address = bound.socket.local_addr()?;
        // The sockets overlap, so that the port is never free for another program. A second arbiter
        // is still refused, because `bind` does not ask to share the port.
        let socket = new_socket(address)?;
        socket.set_reuse_port(true)?;
        SockRef::from(&bound.socket).set_reuse_port(true)?;
        *bound = Bound::new(socket, address)?;
        Ok(())
    }
}

impl Bound {
    fn new(socket: Socket, address: SocketAddr) -> io::Result<Self> {
        // This comes first, so that each datagram has the address to which it was sent.
        let state = UdpSocketState::new((&socket).into())?;
        socket.bind(&address.into())?;
        let socket = socket.into();
        Ok(Self { socket, state })
    }
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

const NOT_POISONED: &str = "no thread panics with this lock";

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_renewed_port_answers_from_the_same_address_and_is_still_exclusive() {
        let port = Port::bind((Ipv4Addr::LOCALHOST, 0).into()).expect("loopback is there");
        let address = port.0.read().expect("a lock").socket.local_addr();
        let address = address.expect("bound");
        let node = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
        for _ in 0..3 {
            port.renew().expect("a new socket");
            let refusal = Port::bind(address).expect_err("the port is taken");
            assert_eq!(refusal.kind(), io::ErrorKind::AddrInUse);

            node.send_to(b"claim", address).expect("sent");
            let mut buffer = [0; 16];
            let (path, datagrams) = port.receive(&mut buffer).expect("it arrives");
            assert_eq!(Vec::from_iter(datagrams), [b"claim"]);
            port.send(path, b"answer").expect("sent");
            assert_eq!(node.recv_from(&mut buffer).expect("read"), (6, address));
        }
    }
}
