use nix::sys::socket::{setsockopt, sockopt::UdpGsoSegment};
use rustix::event::{PollFd, PollFlags, poll};

use super::*;

/// A node's sockets, and the address of all its arbiters.
struct Bed {
    sockets: ArbiterSockets,
    arbiter: UdpSocket,
}

impl Bed {
    fn new() -> Self {
        Self {
            sockets: ArbiterSockets::default(),
            arbiter: UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there"),
        }
    }

    /// Sends a claim with this key at this time. Returns the address from which it has arrived.
    fn claim(&mut self, ms: u64, key: u64) -> SocketAddr {
        let now = Instant::ZERO + Duration::from_millis(ms);
        let to = self.arbiter.local_addr().expect("bound");
        self.sockets
            .send(now, to, &datagram(key), &Addresses::default());
        self.arbiter.recv_from(&mut [0; 1]).expect("it arrives").1
    }

    /// Answers with this key, and waits until the node has read that.
    fn answer(&mut self, node: SocketAddr, key: u64) {
        self.arbiter.send_to(&datagram(key), node).expect("sent");
        assert_eq!(self.receive(), [datagram(key)]);
    }

    fn receive(&mut self) -> Vec<Vec<u8>> {
        let epoll = self.sockets.descriptor().expect("a claim has opened it");
        let limit = Timespec {
            tv_sec: 60,
            tv_nsec: 0,
        };
        assert_eq!(
            poll(&mut [PollFd::new(&epoll, PollFlags::IN)], Some(&limit)),
            Ok(1)
        );
        let mut answers = Vec::new();
        self.sockets.receive(|answer| answers.push(answer.to_vec()));
        answers
    }
}

fn datagram(key: u64) -> Vec<u8> {
    [&[2][..], &key.to_be_bytes(), &[0; 62]].concat()
}

#[test]
fn datagrams_for_other_keys_do_not_reach_the_daemon() {
    let mut bed = Bed::new();
    let node = bed.claim(0, 7);
    bed.arbiter.send_to(&datagram(9), node).expect("sent");
    bed.answer(node, 7);
}

#[test]
fn answers_that_arrive_as_one_packet_are_delivered_one_by_one() {
    let mut bed = Bed::new();
    let node = bed.claim(0, 7);
    // Loopback carries a batch in one piece, as if a network card had merged it.
    setsockopt(&bed.arbiter, UdpGsoSegment, &71).expect("a socket option");
    let batch = datagram(7).repeat(2);
    bed.arbiter.send_to(&batch, node).expect("sent");
    let mut answers = Vec::new();
    while answers.concat() != batch {
        answers.extend(bed.receive());
    }
    assert_eq!(answers, [datagram(7), datagram(7)]);
}

#[test]
fn only_the_silent_one_of_two_arbiters_is_asked_from_a_new_port() {
    let mut bed = Bed::new();
    let [answered, silent] = [7, 8].map(|key| bed.claim(0, key));
    for ms in [500, 1_000, 1_500] {
        bed.answer(answered, 7);
        assert_eq!(bed.claim(ms, 7), answered);
        assert_eq!(bed.claim(ms, 8) == silent, ms < 1_500);
    }
}

#[test]
fn a_slow_answer_counts_and_keeps_its_port_in_use() {
    let mut bed = Bed::new();
    let first = bed.claim(0, 7);
    assert_ne!(bed.claim(4_000, 7), first);
    bed.answer(first, 7);
    assert_eq!(bed.claim(4_500, 7), first);
}

#[test]
fn a_long_silence_or_a_removed_arbiter_leaves_few_sockets() {
    let mut bed = Bed::new();
    bed.claim(0, 8);
    for ms in (0..300_000).step_by(500) {
        bed.claim(ms, 7);
        assert!(bed.sockets.flows.len() <= 5);
    }
    let key = ArbiterKeyId(7);
    assert!(bed.sockets.flows.iter().all(|flow| flow.path.key == key));
}
