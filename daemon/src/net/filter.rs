//! A BPF socket filter that drops most datagrams from outside this cluster before they wake the
//! daemon.
//!
//! It checks the length, the protocol version and the cluster tag, see [`Header`]. One in
//! [`SAMPLE`] mismatching datagrams still passes, so that the log can report a node with a
//! different `cluster_name` or version.

use std::net::UdpSocket;

use libc::{
    BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_K, BPF_LD, BPF_LEN,
    BPF_RET, BPF_W, SKF_AD_OFF, SKF_AD_RANDOM,
};
use protocol::crypto::{Header, OVERHEAD_BYTES};
use socket2::{SockFilter, SockRef};

/// One in this many mismatching datagrams passes; a power of two.
const SAMPLE: u32 = 64;

/// The program sees the UDP header, too.
const UDP_BYTES: u32 = 8;

/// Drops most datagrams without this cluster tag.
pub(super) fn attach(io: &UdpSocket, cluster_tag: u16) -> std::io::Result<()> {
    SockRef::from(io).attach_filter(&program(cluster_tag))
}

/// Jumps count from the next instruction: first if the condition holds, then if not.
fn program(cluster_tag: u16) -> [SockFilter; 13] {
    const ALL: u32 = u32::MAX;
    let shortest = UDP_BYTES + u32::try_from(OVERHEAD_BYTES).unwrap_or_default();
    let random = SKF_AD_OFF.wrapping_add(SKF_AD_RANDOM).cast_unsigned();
    let step = |code: u32, k| SockFilter::new(code as u16, 0, 0, k);
    let jump = |condition: u32, k, yes, no| {
        SockFilter::new((BPF_JMP | condition | BPF_K) as u16, yes, no, k)
    };
    [
        step(BPF_LD | BPF_W | BPF_LEN, 0),
        jump(BPF_JGE, shortest, 0, 6),
        step(BPF_LD | BPF_B | BPF_ABS, UDP_BYTES),
        step(BPF_ALU | BPF_AND | BPF_K, 0xf0),
        jump(BPF_JEQ, u32::from(Header::VERSION) << 4, 0, 3),
        step(BPF_LD | BPF_H | BPF_ABS, UDP_BYTES + 2),
        jump(BPF_JEQ, cluster_tag.into(), 0, 1),
        step(BPF_RET | BPF_K, ALL),
        // The datagram does not match.
        step(BPF_LD | BPF_W | BPF_ABS, random),
        step(BPF_ALU | BPF_AND | BPF_K, SAMPLE - 1),
        jump(BPF_JEQ, 0, 0, 1),
        step(BPF_RET | BPF_K, ALL),
        step(BPF_RET | BPF_K, 0),
    ]
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, time::Duration};

    use super::*;

    #[test]
    fn the_kernel_drops_what_is_of_another_cluster_and_lets_a_sample_pass() {
        let [sender, receiver] =
            [(); 2].map(|()| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there"));
        receiver
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a socket option");
        attach(&receiver, 0xabcd).expect("every process may filter its own sockets");
        let to = receiver.local_addr().expect("bound");
        let mut good = vec![0; OVERHEAD_BYTES];
        good[..4].copy_from_slice(&[Header::VERSION << 4 | 1, 0, 0xab, 0xcd]);
        let with = |at: usize, byte: u8| {
            let mut wrong = good.clone();
            wrong[at] = byte;
            wrong
        };
        for wrong in [
            with(0, 0x11),
            with(2, 0),
            with(3, 0),
            good[1..].to_vec(),
            vec![],
            vec![7; 1_400],
        ] {
            // Few enough for the socket's buffer, even if all of them passed.
            for _ in 0..100 {
                sender.send_to(&wrong, to).expect("sent");
            }
        }
        sender.send_to(&good, to).expect("sent");
        let mut passed = 0;
        loop {
            let mut bytes = [0; 2_000];
            let len = receiver
                .recv(&mut bytes)
                .expect("the good datagram arrives");
            if bytes[..len] == good {
                break;
            }
            passed += 1;
        }
        assert!(passed < 100, "{passed} of 600 wrong datagrams");
    }
}
