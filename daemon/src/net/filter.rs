//! A BPF socket filter that drops most datagrams from outside this cluster before they wake the
//! daemon.
//!
//! It checks the length, the protocol version and the cluster tag, see [`Header`]. Datagrams from
//! the addresses of the node list always pass, so that a node with another `cluster_name` or another
//! daemon is reported at once. Of the rest, one in [`SAMPLE`] passes.

use std::net::{IpAddr, UdpSocket};

use libc::{
    BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_K, BPF_LD, BPF_LEN,
    BPF_RET, BPF_W, SKF_AD_OFF, SKF_AD_RANDOM, SKF_NET_OFF,
};
use protocol::{
    arbiter::ArbiterKeyId,
    crypto::{Header, OVERHEAD_BYTES},
};
use socket2::{SockFilter, SockRef};

/// One in this many mismatching datagrams passes; a power of two.
const SAMPLE: u32 = 64;

/// The result that keeps all bytes of a datagram.
const ALL: u32 = u32::MAX;

/// The program sees the UDP header, too.
const UDP_BYTES: u32 = 8;

/// What belongs to the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct PacketFilter {
    /// The cluster's tag in all packets.
    pub(crate) cluster_tag: u16,
    /// The addresses of all nodes.
    pub(crate) sources: Vec<IpAddr>,
}

/// Drops most other datagrams. It replaces the socket's previous filter.
pub(super) fn attach(io: &UdpSocket, filter: &PacketFilter) -> std::io::Result<()> {
    let is_ipv4 = io.local_addr()?.is_ipv4();
    // The last four bytes of an address are enough for a filter that only saves work.
    let endings = filter.sources.iter().filter_map(|source| match source {
        IpAddr::V4(source) if is_ipv4 => Some(source.to_bits()),
        IpAddr::V6(source) if !is_ipv4 => Some(u32::from_be_bytes(*source.octets().last_chunk()?)),
        _ => None,
    });
    let offset = if is_ipv4 { 12 } else { 20 };
    SockRef::from(io).attach_filter(&program(filter.cluster_tag, offset, endings))
}

/// Lets only datagrams pass that name this key of an arbiter. An answer may come from any address,
/// because of NAT.
pub(super) fn attach_for_arbiter(io: &UdpSocket, key: ArbiterKeyId) -> std::io::Result<()> {
    // The id follows the version. Its last four bytes are enough for a filter that only saves work.
    SockRef::from(io).attach_filter(&[
        step(BPF_LD | BPF_W | BPF_ABS, UDP_BYTES + 5),
        jump(BPF_JEQ, key.0 as u32, 0, 1),
        step(BPF_RET | BPF_K, ALL),
        step(BPF_RET | BPF_K, 0),
    ])
}

fn step(code: u32, k: u32) -> SockFilter {
    SockFilter::new(code as u16, 0, 0, k)
}

/// Jumps count from the next instruction: `yes` if the condition holds, and else `no`.
fn jump(condition: u32, k: u32, yes: u8, no: u8) -> SockFilter {
    SockFilter::new((BPF_JMP | condition | BPF_K) as u16, yes, no, k)
}

/// `offset`: where the IP header has the last four bytes of the source.
fn program(cluster_tag: u16, offset: i32, endings: impl Iterator<Item = u32>) -> Vec<SockFilter> {
    let shortest = UDP_BYTES + u32::try_from(OVERHEAD_BYTES).unwrap_or_default();
    let random = SKF_AD_OFF.wrapping_add(SKF_AD_RANDOM).cast_unsigned();
    let mut program = vec![
        step(BPF_LD | BPF_W | BPF_LEN, 0),
        jump(BPF_JGE, shortest, 0, 6),
        step(BPF_LD | BPF_B | BPF_ABS, UDP_BYTES),
        step(BPF_ALU | BPF_AND | BPF_K, 0xf0),
        jump(BPF_JEQ, u32::from(Header::VERSION) << 4, 0, 3),
        step(BPF_LD | BPF_H | BPF_ABS, UDP_BYTES + 2),
        jump(BPF_JEQ, cluster_tag.into(), 0, 1),
        step(BPF_RET | BPF_K, ALL),
        // The datagram does not match.
        step(
            BPF_LD | BPF_W | BPF_ABS,
            (SKF_NET_OFF + offset).cast_unsigned(),
        ),
    ];
    for ending in endings {
        program.extend([jump(BPF_JEQ, ending, 0, 1), step(BPF_RET | BPF_K, ALL)]);
    }
    program.extend([
        step(BPF_LD | BPF_W | BPF_ABS, random),
        step(BPF_ALU | BPF_AND | BPF_K, SAMPLE - 1),
        jump(BPF_JEQ, 0, 0, 1),
        step(BPF_RET | BPF_K, ALL),
        step(BPF_RET | BPF_K, 0),
    ]);
    program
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
        let listed = UdpSocket::bind("127.0.0.2:0").expect("loopback is there");
        let filter = PacketFilter {
            cluster_tag: 0xabcd,
            sources: vec![[127, 0, 0, 3].into(), [127, 0, 0, 2].into()],
        };
        attach(&receiver, &filter).expect("every process may filter its own sockets");
        let to = receiver.local_addr().expect("bound");
        for _ in 0..10 {
            listed.send_to(b"knet", to).expect("sent");
            receiver.recv(&mut [0; 4]).expect("each one passes");
        }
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
