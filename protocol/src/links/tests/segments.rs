//! Sending and receiving segmented frames.

use super::*;
use crate::crypto::{Header, OVERHEAD_BYTES, OpenError};

/// What every path carries in one datagram.
const PATH_BYTES: usize = 496;

fn frame() -> Vec<u8> {
    (0..1_800).map(|at: usize| (at % 251) as u8).collect()
}

/// The datagrams to node 2, if node 1 sends [`frame`].
fn segments(world: &mut World) -> Vec<Vec<u8>> {
    let links = &mut world.host(1).links;
    links.send_segmented(&frame(), PATH_BYTES);
    let packets = outgoing(links, home(1)).into_iter().filter(|packet| packet.to == home(2));
    packets.map(|packet| packet.bytes).collect()
}

/// Node 2 gets these datagrams from this node's address. Returns its frames and errors.
fn receive(world: &mut World, from: u32, datagrams: &[Vec<u8>]) -> (Vec<Vec<u8>>, Vec<DatagramError>) {
    let now = world.now;
    let host = world.host(2);
    host.errors.clear();
    datagrams.iter().for_each(|datagram| host.handle(now, home(from), datagram));
    (host.frames.drain(..).map(|(_, frame)| frame).collect(), std::mem::take(&mut host.errors))
}

#[test]
fn a_segmented_frame_reaches_all_peers_in_datagrams_of_the_size_of_the_path() {
    let mut world = World::together(3);
    world.weather.size_max = PATH_BYTES + OVERHEAD_BYTES;
    world.host(1).links.send_segmented(&frame(), PATH_BYTES);
    world.run(ms(10));
    for id in [2, 3] {
        assert_eq!(world.host(id).frames, [(member(1, 1), frame())], "node {id}");
    }
}

#[test]
fn both_ends_count_the_datagrams_of_a_segmented_frame() {
    let mut world = World::together(2);
    let datagrams = segments(&mut world);
    receive(&mut world, 1, &datagrams);
    let mut traffic = |id| world.host(id).links.links().next().expect("a link").traffic;
    let expected = Traffic { datagrams: 4, bytes: datagrams.concat().len() as u64 };
    assert_eq!((traffic(1).sent_frames, traffic(2).received_frames), (expected, expected));
}

#[test]
fn segments_behind_a_lost_one_are_counted_and_cause_no_error() {
    let mut world = World::together(2);
    let mut datagrams = segments(&mut world);
    datagrams.remove(1);
    assert_eq!(receive(&mut world, 1, &datagrams), (vec![], vec![]));
    assert_eq!(world.host(2).links.stats().dropped, Drops { stray_segment: 2, ..Drops::default() });
}

#[test]
fn no_bit_of_a_segmented_frame_can_be_changed_and_the_next_segmented_frame_arrives() {
    let mut world = World::together(3);
    for (index, at) in (0..4).flat_map(|index| (0..Header::BYTES).chain([40, 300]).map(move |at| (index, at)))
    {
        for bit in 0..8 {
            let mut datagrams = segments(&mut world);
            datagrams[index][at] ^= 1 << bit;
            assert!(receive(&mut world, 1, &datagrams).0.is_empty(), "segment {index}, byte {at}, bit {bit}");
        }
        let datagrams = segments(&mut world);
        assert_eq!(receive(&mut world, 1, &datagrams), (vec![frame()], vec![]));
    }
}

#[test]
fn a_segmented_frame_opens_once_and_a_spoiled_one_does_not_use_up_its_number() {
    let mut world = World::together(2);
    let genuine = segments(&mut world);
    let mut forged = genuine.clone();
    forged[1][100] ^= 1;
    let cause = OpenError::Forged;
    assert_eq!(receive(&mut world, 1, &forged), (vec![], vec![DatagramError::Open { node: node(1), cause }]));
    assert_eq!(receive(&mut world, 1, &genuine).0, [frame()]);
    let (frames, errors) = receive(&mut world, 1, &genuine);
    assert!(
        frames.is_empty() && matches!(errors[..], [DatagramError::Open { cause: OpenError::Replay(_), .. }])
    );
}

#[test]
fn segments_from_another_address_or_session_do_not_disturb_a_segmented_frame() {
    let mut world = World::together(3);
    let (genuine, other) = (segments(&mut world), segments(&mut world));
    receive(&mut world, 1, &genuine[..2]);
    for from in [3, 9] {
        let refusal = DatagramError::UnlistedSource { node: node(1), source_address: home(from) };
        assert_eq!(receive(&mut world, from, &other[..1]).1, [refusal]);
    }
    let mut guessed = other[0].clone();
    guessed[19] ^= 1;
    assert_eq!(receive(&mut world, 1, &[guessed]).1, [DatagramError::Unproven { node: node(1) }]);
    assert_eq!(receive(&mut world, 1, &genuine[2..]).0, [frame()]);
}

#[test]
fn a_report_of_the_network_may_quote_a_segment() {
    let mut world = World::together(2);
    let (datagrams, now) = (segments(&mut world), world.now);
    let links = &mut world.host(1).links;
    links.handle_unreachable(now, home(2).into(), &datagrams[2][..Header::BYTES]);
    assert_eq!((links.stats().hints, links.stats().hints_ignored), (1, 0));
}

#[test]
fn a_frame_that_is_too_large_for_a_segmented_frame_is_counted_and_not_sent() {
    let mut world = World::together(2);
    let links = &mut world.host(1).links;
    links.send_segmented(&[0; 9_000], PATH_BYTES);
    assert_eq!((links.stats().too_large, outgoing(links, home(1))), (1, vec![]));
}
