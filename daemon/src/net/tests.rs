use std::net::Ipv4Addr;

use protocol::links::{Recipient, Recipients, Transmit};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::*;

/// Recipients that every datagram reaches.
fn wide(addresses: &[SocketAddr]) -> Vec<Recipient> {
    addresses
        .iter()
        .map(|&to| Recipient {
            to: to.into(),
            datagram_bytes: usize::MAX,
        })
        .collect()
}

impl Socket {
    fn send(&mut self, bytes: &[u8], transmits: &[Transmit], peers: &[Recipient]) {
        send_all(std::slice::from_mut(self), bytes, transmits, peers, &[]);
    }
}

fn socket() -> Socket {
    Socket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("loopback is there")
}

/// Receives from `socket` until `count` datagrams have arrived.
fn receive(socket: &Socket, receiver: &mut Receiver, count: usize) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut arrived = Vec::new();
    while arrived.len() < count {
        let mut waiting = [PollFd::new(&socket.io, PollFlags::IN)];
        let limit = Timespec {
            tv_sec: 10,
            tv_nsec: 0,
        };
        assert_eq!(
            poll(&mut waiting, Some(&limit)).expect("polled"),
            1,
            "only {} arrived",
            arrived.len()
        );
        let left = receiver.receive(socket, |batch| {
            arrived.extend(
                batch
                    .iter()
                    .map(|received| (received.source.address, received.datagram.to_vec())),
            );
        });
        left.expect("received");
    }
    arrived
}

/// Datagrams of these lengths, each filled with its own number.
fn pieces(lens: &[usize], to: Recipients) -> (Vec<u8>, Vec<Transmit>) {
    let mut bytes = Vec::new();
    let mut transmits = Vec::new();
    for (number, &len) in lens.iter().enumerate() {
        transmits.push(Transmit {
            to,
            start: bytes.len(),
            len,
            alone: false,
            probe: false,
        });
        bytes.resize(
            bytes.len() + len,
            u8::try_from(number).expect("few datagrams"),
        );
    }
    (bytes, transmits)
}

#[test]
fn datagrams_sent_in_one_call_arrive_as_they_were_sent_at_every_peer() {
    let mut sender = socket();
    let peers = [socket(), socket()];
    let addresses = peers.each_ref().map(Socket::local_addr);
    let mut lens = vec![1400; 100];
    lens.extend([300, 1, 1400, 1400, 20]);
    let (bytes, transmits) = pieces(&lens, Recipients::All);
    sender.send(&bytes, &transmits, &wide(&addresses));
    let mut receiver = Receiver::new();
    for peer in &peers {
        let arrived = receive(peer, &mut receiver, lens.len());
        for ((source, datagram), transmit) in arrived.iter().zip(&transmits) {
            assert_eq!(*source, sender.local_addr());
            assert!(datagram == &bytes[transmit.start..transmit.start + transmit.len]);
        }
        assert_eq!(
            receiver
                .receive(peer, |_| panic!("nothing more"))
                .expect("received"),
            Pending::Drained
        );
    }
}

#[test]
fn one_recipient_alone_gets_what_is_for_it() {
    let mut sender = socket();
    let (first, second) = (socket(), socket());
    let (bytes, transmits) = pieces(&[8, 8], Recipients::One(second.local_addr().into()));
    sender.send(&bytes, &transmits, &wide(&[first.local_addr()]));
    let mut receiver = Receiver::new();
    assert_eq!(receive(&second, &mut receiver, 2).len(), 2);
    assert_eq!(
        receiver
            .receive(&first, |_| panic!("nothing is for it"))
            .expect("received"),
        Pending::Drained
    );
}

#[test]
fn datagrams_that_cannot_leave_are_counted_and_the_others_go_out() {
    let mut sender = socket();
    let peer = socket();
    // Larger than any datagram, between two good ones.
    let (bytes, transmits) = pieces(&[100, 65_530, 100], Recipients::All);
    sender.send(&bytes, &transmits, &wide(&[peer.local_addr()]));
    assert_eq!(receive(&peer, &mut Receiver::new(), 2).len(), 2);
    assert_eq!(sender.lost(SendFailure::TooLarge), 1);
}

#[test]
fn an_empty_datagram_is_skipped() {
    let peer = socket();
    let other = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
    other.send_to(b"", peer.local_addr()).expect("sent");
    other.send_to(b"x", peer.local_addr()).expect("sent");
    let arrived = receive(&peer, &mut Receiver::new(), 1);
    assert_eq!(
        arrived,
        [(other.local_addr().expect("bound"), b"x".to_vec())]
    );
}

#[test]
fn an_address_that_no_interface_has_is_told_apart() {
    // TEST-NET-3 (RFC 5737): never on an interface.
    let error = Socket::bind(SocketAddr::from((Ipv4Addr::new(203, 0, 113, 9), 0)).into())
        .expect_err("not ours");
    assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable);
}

/// A port of this machine on which nothing listens: it was free a moment ago.
fn closed() -> SocketAddr {
    socket().local_addr()
}

#[test]
fn a_closed_port_is_told_with_the_beginning_of_the_datagram() {
    let mut sender = socket();
    let closed = closed();
    let (bytes, transmits) = pieces(&[1400], Recipients::One(closed.into()));
    sender.send(&bytes, &transmits, &[]);
    let mut waiting = [PollFd::new(&sender.io, PollFlags::ERR)];
    let limit = Timespec {
        tv_sec: 10,
        tv_nsec: 0,
    };
    assert_eq!(poll(&mut waiting, Some(&limit)).expect("polled"), 1);
    assert_eq!(sender.read_errors(), Pending::Drained);
    let told: Vec<_> = sender.errors.take_reports().collect();
    assert_eq!(told.len(), 1);
    assert_eq!(
        (told[0].peer, told[0].reason),
        (closed.into(), Reason::PortClosed)
    );
    assert_eq!(told[0].quoted(), &bytes[..protocol::crypto::Header::BYTES]);
    assert_eq!(sender.errors.take_reports().count(), 0);
}

#[test]
fn datagrams_to_a_closed_port_stop_no_others() {
    // Each datagram to the closed port makes a later call fail, which is always the send to the
    // peer.
    let (mut sender, peer) = (socket(), socket());
    let addresses = [closed(), peer.local_addr(), closed()];
    for round in 0..200 {
        let (bytes, transmits) = pieces(&[40, 1400, 1400, 30], Recipients::All);
        sender.send(&bytes, &transmits, &wide(&addresses));
        assert_eq!(
            receive(&peer, &mut Receiver::new(), 4).len(),
            4,
            "round {round}"
        );
        // The sender must still be able to receive, too.
        let (bytes, transmits) = pieces(&[9], Recipients::One(sender.local_addr().into()));
        let mut peer_sender = socket();
        peer_sender.send(&bytes, &transmits, &[]);
        assert_eq!(
            receive(&sender, &mut Receiver::new(), 1).len(),
            1,
            "round {round}"
        );
    }
    assert!(sender.errors.take_reports().count() <= 64);
}

impl Socket {
    /// The address that the socket is bound to.
    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.io.local_addr().expect("a bound socket has an address")
    }

    /// Number of datagrams that could not be sent since the start, for this cause.
    fn lost(&self, failure: SendFailure) -> u64 {
        self.log.lost[failure as usize]
    }
}

mod dscp {
    use std::{io::IoSliceMut, net::Ipv4Addr, os::fd::AsRawFd};

    use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg};
    use protocol::links::Recipients;

    use crate::net::*;

    /// The traffic class of the next datagram that arrives.
    fn class(peer: &UdpSocket) -> Option<u8> {
        let (mut bytes, mut control) = ([0; 16], [0; 256]);
        let mut slices = [IoSliceMut::new(&mut bytes)];
        let flags = MsgFlags::empty();
        let datagram =
            recvmsg::<SockaddrStorage>(peer.as_raw_fd(), &mut slices, Some(&mut control), flags);
        let datagram = datagram.expect("a datagram arrives in time");
        datagram
            .cmsgs()
            .expect("there is room")
            .find_map(|message| match message {
                ControlMessageOwned::Ipv4Tos(class) => Some(class),
                _ => None,
            })
    }

    #[test]
    fn datagrams_have_the_code_point_alone_and_in_a_run() {
        let any: SocketAddr = (Ipv4Addr::LOCALHOST, 0).into();
        let mut sender = [Socket::bind(any.into()).expect("loopback is there")];
        let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there");
        peer.set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a socket option");
        SockRef::from(&peer)
            .set_recv_tos_v4(true)
            .expect("a socket option");
        let to = Recipients::One(peer.local_addr().expect("bound").into());
        let run = [0, 2, 4].map(|start| Transmit {
            to,
            start,
            len: 2,
            alone: false,
            probe: false,
        });
        for (dscp, expected) in [(46, 46 << 2), (0, 0)] {
            sender[0].configure(SocketOptions {
                dscp,
                offload: true,
            });
            send_all(&mut sender, b"aabbcc", &run, &[], &[]);
            send_all(&mut sender, b"aa", &run[..1], &[], &[]);
            assert_eq!(
                [(); 4].map(|()| class(&peer)),
                [Some(expected); 4],
                "{dscp}"
            );
        }
    }
}
