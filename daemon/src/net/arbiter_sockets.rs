//! The sockets for claims to arbiters. They have ephemeral ports, because only the node begins an
//! exchange.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    os::fd::{AsFd, BorrowedFd},
};

use nix::sys::socket::{setsockopt, sockopt::UdpGroSegment};
use protocol::{
    arbiter::{ArbiterKeyId, DATAGRAM_BYTES_MAX},
    links::Addresses,
};
use quinn_udp::{Transmit, UdpSockRef, UdpSocketState};
use socket2::SockRef;
use tracing::debug;

use super::{bind_udp_for, filter};

/// One socket for each IP version, opened by the first claim that needs it.
#[derive(Debug, Default)]
pub(crate) struct ArbiterSockets([Option<ClaimSocket>; 2]);

#[derive(Debug)]
struct ClaimSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    /// The keys of the latest claims, newest first. The kernel drops datagrams that name others.
    keys: Vec<ArbiterKeyId>,
}

/// The arbiters of two files, while one replaces the other.
const KEYS_MAX: usize = 2 * config::arbiters::ARBITERS_MAX;

/// The most datagrams that one turn of the loop reads from a socket.
const BATCH_MAX: usize = 16;

impl ArbiterSockets {
    /// Sends a claim from the address that the kernel chooses, and from each of the node's `links`:
    /// routing rules may give them paths of their own. A claim that cannot be sent is lost, and the
    /// node reports the arbiter's silence.
    pub(crate) fn send(&mut self, destination: SocketAddr, contents: &[u8], links: &Addresses) {
        let slot = &mut self.0[usize::from(destination.is_ipv6())];
        if slot.is_none() {
            *slot = open(destination)
                .inspect_err(|error| debug!(%error, "cannot open a socket for the arbiter"))
                .ok();
        }
        let Some(ClaimSocket {
            socket,
            state,
            keys,
        }) = slot
        else {
            return;
        };
        if let Some(key) = ArbiterKeyId::of(contents).filter(|key| !keys.contains(key)) {
            keys.truncate(KEYS_MAX - 1);
            keys.insert(0, key);
            if let Err(error) = filter::attach_for_arbiters(socket, keys) {
                // The former filter would drop this arbiter's answers.
                debug!(%error, "cannot filter the socket for the arbiter");
                let _ = SockRef::from(&*socket).detach_filter();
            }
        }
        let is_usable = |ip: &IpAddr| ip.is_ipv6() == destination.is_ipv6() && !ip.is_unspecified();
        for src_ip in links
            .iter()
            .map(|(_, address)| address.ip())
            .filter(is_usable)
            .map(Some)
            .chain([None])
        {
            let transmit = Transmit {
                destination,
                ecn: None,
                contents,
                segment_size: None,
                src_ip,
            };
            if let Err(error) = state.try_send(UdpSockRef::from(&*socket), &transmit) {
                debug!(%destination, ?src_ip, %error, "claim was not sent");
            }
        }
    }

    /// The descriptors to wait on, for input.
    pub(crate) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0.iter().flatten().map(|open| open.socket.as_fd())
    }

    /// Receives a bounded number of datagrams. Never blocks.
    pub(crate) fn receive(&self, mut deliver: impl FnMut(&[u8])) {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        for ClaimSocket { socket, .. } in self.0.iter().flatten() {
            for _ in 0..BATCH_MAX {
                let Ok(length) = socket.recv(&mut buffer) else {
                    break;
                };
                deliver(&buffer[..length]);
            }
        }
    }
}

fn open(destination: SocketAddr) -> io::Result<ClaimSocket> {
    let socket = bind_udp_for(destination)?;
    let state = UdpSocketState::new(UdpSockRef::from(&socket))?;
    // That has turned receive offload on, if the kernel has it. The answers to the copies of a
    // claim arrive back to back, so one read would return them joined, and their tag would not
    // match.
    if state.gro_segments() > 1 {
        setsockopt(&socket, UdpGroSegment, &false)?;
    }
    Ok(ClaimSocket {
        socket,
        state,
        keys: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use nix::sys::socket::sockopt::UdpGsoSegment;
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn datagrams_for_other_keys_do_not_reach_the_daemon() {
        let arbiter = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
        let datagram = |key: u64| [&[2][..], &key.to_be_bytes(), &[0; 62]].concat();
        let mut sockets = ArbiterSockets::default();
        for key in [7, 8] {
            let to = arbiter.local_addr().expect("bound");
            sockets.send(to, &datagram(key), &Addresses::default());
        }
        let (_, node) = arbiter.recv_from(&mut [0; 64]).expect("the claim arrives");
        for key in [9, 7, 8] {
            arbiter.send_to(&datagram(key), node).expect("sent");
        }
        let mut answers = Vec::new();
        while answers.last() != Some(&datagram(8)) {
            receive_some(&sockets, &mut answers);
        }
        assert_eq!(answers, [datagram(7), datagram(8)]);
    }

    #[test]
    fn answers_that_arrive_as_one_packet_are_delivered_one_by_one() {
        let arbiter = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
        let mut sockets = ArbiterSockets::default();
        sockets.send(
            arbiter.local_addr().expect("bound"),
            b"claim",
            &Addresses::default(),
        );
        let (_, node) = arbiter.recv_from(&mut [0; 16]).expect("the claim arrives");
        // Loopback carries a batch in one piece, as if a network card had merged it.
        setsockopt(&arbiter, UdpGsoSegment, &3).expect("a socket option");
        arbiter.send_to(b"onetwo", node).expect("sent");

        let mut answers: Vec<Vec<u8>> = Vec::new();
        while answers.concat() != b"onetwo" {
            receive_some(&sockets, &mut answers);
        }
        assert_eq!(answers, [b"one", b"two"]);
    }

    fn receive_some(sockets: &ArbiterSockets, answers: &mut Vec<Vec<u8>>) {
        let socket = sockets
            .descriptors()
            .next()
            .expect("the claim has opened it");
        let limit = Timespec {
            tv_sec: 60,
            tv_nsec: 0,
        };
        assert_eq!(
            poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&limit)),
            Ok(1)
        );
        sockets.receive(|answer| answers.push(answer.to_vec()));
    }
}
