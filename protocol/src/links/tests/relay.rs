//! Frames that each member of the ring forwards to the next one.

use super::*;
use crate::crypto::Header;

/// Nodes that have just formed a ring.
fn ring(nodes: u32) -> World {
    let mut world = World::together(nodes);
    world.visit(false);
    world
}

fn send_relayed(world: &mut World, boot: u64) {
    let now = world.now;
    world
        .host(boot)
        .links
        .send(now, Destination::All, Routing::Relayed, b"frame");
}

/// The nodes that have sent a datagram that is to be forwarded, once for each datagram, ascending.
fn senders(world: &World) -> Vec<SocketAddr> {
    let is_relayed = |packet: &Packet| {
        let head = packet.bytes.first_chunk().expect("a whole datagram");
        Header::decode(head).expect("a header").relayed
    };
    let relayed = world.captured.iter().filter(|packet| is_relayed(packet));
    let mut senders: Vec<_> = relayed.map(|packet| packet.from).collect();
    senders.sort_unstable();
    senders
}

#[test]
fn a_relayed_frame_leaves_each_node_once_and_arrives_at_all() {
    let mut world = ring(8);
    for (sender, last) in [(1, 8), (2, 1), (5, 4), (8, 7)] {
        world.captured.clear();
        send_relayed(&mut world, sender);
        world.run(ms(20));
        // The member before the sender has no one to whom it could forward it.
        let expected: Vec<_> = (1..=8).filter(|id| *id != last).map(home).collect();
        assert_eq!(senders(&world), expected, "from node {sender}");
        let from = world.host(sender).member;
        for host in &mut world.hosts {
            let expected = if host.member == from {
                vec![]
            } else {
                vec![(from, b"frame".to_vec())]
            };
            assert_eq!(
                std::mem::take(&mut host.frames),
                expected,
                "node {}",
                host.member.node
            );
        }
    }
}

#[test]
fn only_an_authentic_datagram_is_handed_on_and_only_once() {
    let mut world = ring(5);
    send_relayed(&mut world, 1);
    let packets = outgoing(&mut world.host(1).links, home(1));
    let [packet] = &packets[..] else {
        panic!("one packet and not {}", packets.len())
    };
    let mut forged = packet.bytes.clone();
    *forged.last_mut().expect("a tag") ^= 1;
    let now = world.now;
    for (bytes, copies) in [(&forged, 0), (&packet.bytes, 1), (&packet.bytes, 0)] {
        let host = world.host(2);
        host.handle(now, packet.from, bytes);
        let sent = outgoing(&mut host.links, home(2));
        assert!(
            sent.iter()
                .all(|copy| copy.bytes == packet.bytes && copy.to == home(3)),
            "as it came"
        );
        assert_eq!(sent.len(), copies);
    }
    assert_eq!(world.host(2).frames, [(member(1, 1), b"frame".to_vec())]);
}

#[test]
fn without_a_ring_the_sender_sends_to_all_itself() {
    let mut world = World::together(5);
    send_relayed(&mut world, 1);
    assert_eq!(outgoing(&mut world.host(1).links, home(1)).len(), 4);
}

#[test]
fn the_next_member_is_the_last_recipient_of_frames_to_all() {
    let mut world = ring(4);
    for (id, order) in [(1, [3, 4, 2]), (3, [1, 2, 4]), (4, [2, 3, 1])] {
        let peers = world.host(id).links.transmits().peers();
        assert!(
            peers.iter().map(|peer| peer.to.address).eq(order.map(home)),
            "node {id}"
        );
    }
}
