//! The memory of a node is rolled back to a snapshot. In these tests the snapshot comes from a
//! twin: a world that has gone through exactly the same, and has stopped earlier.

use std::collections::BTreeMap;

use super::*;
use crate::crypto::Header;

/// Three nodes that send frames to each other for this time.
fn busy(time: Duration) -> World {
    let mut world = World::together(3);
    let end = world.now + time;
    while world.now < end {
        chat(&mut world, 0x11);
    }
    world
}

fn chat(world: &mut World, byte: u8) {
    for boot in 1..=3 {
        world.send(boot, Destination::All, &[byte; 200]);
    }
    world.run(ms(5));
}

/// Sets the memory of node 1 back.
fn set_back(world: &mut World, snapshot: World) {
    let index = world.index(1);
    world.hosts[index] = snapshot
        .hosts
        .into_iter()
        .find(|host| host.member == member(1, 1))
        .expect("it is there");
}

#[test]
fn a_memory_that_is_set_back_twenty_times_repeats_numbers_but_no_nonce_and_shows_nothing() {
    // All datagrams of node 1 after the snapshot, by packet number: what it sends first, and what
    // it sends after it was rolled back.
    let (mut repeated, mut shown) = (0, 0);
    for turn in 0..20 {
        let mut lives = [busy(ms(20 * turn)), busy(ms(20 * turn))];
        let sent = [0x22, 0x33].map(|byte| {
            let world = &mut lives[usize::from(byte == 0x33)];
            world.captured.clear();
            (0..40).for_each(|_| chat(world, byte));
            let own = world
                .captured
                .iter()
                .filter(|packet| packet.from == home(1));
            own.map(|packet| (header(packet).number, packet.bytes.clone()))
                .collect::<BTreeMap<_, _>>()
        });
        for (number, bytes) in &sent[0] {
            let Some(other) = sent[1].get(number) else {
                continue;
            };
            repeated += 1;
            let salts = [bytes, other].map(|bytes| bytes[28..36].to_vec());
            assert_ne!(salts[0], salts[1], "packet {number}");
            // With one nonce, the difference of the datagrams would be that of the frames: most
            // bytes would have the same.
            let mut differences = [0; 256];
            for (one, other) in bytes[Header::BYTES..].iter().zip(&other[Header::BYTES..]) {
                differences[usize::from(one ^ other)] += 1;
            }
            let by_chance = 16 + bytes.len() / 32;
            shown += usize::from(differences.iter().any(|count| *count > by_chance));
        }
    }
    assert!(repeated > 500, "{repeated}: numbers do come again");
    assert_eq!(shown, 0);
}

fn header(packet: &Packet) -> Header {
    Header::decode(packet.bytes.first_chunk().expect("a whole datagram")).expect("a header")
}

#[test]
fn a_node_that_is_set_back_while_its_peers_hear_it_ends_at_once() {
    let mut world = busy(ms(700));
    set_back(&mut world, busy(ms(300)));
    world.run(ms(200));
    assert_eq!(world.host(1).take_events(), [LinkEvent::Cloned]);
    assert_eq!(
        world.host(1).links.poll_timeout(),
        None,
        "it sends nothing more"
    );
    for boot in [2, 3] {
        assert_eq!(world.host(boot).take_events(), [], "the others go on");
    }
    world.kill(1);
    world.start(1, 3, 11);
    world.run(ms(2_000));
    assert_eq!(world.host(2).session_of(1), Some(BootId(11)));
}

#[test]
fn a_node_that_is_set_back_after_it_was_lost_learns_it_from_its_first_peer() {
    let mut world = busy(ms(700));
    let snapshot = busy(ms(300));
    let other = world.kill(1);
    world.run(ms(3_000));
    world.hosts.push(other);
    set_back(&mut world, snapshot);
    world.run(ms(1_500));
    assert!(world.host(1).take_events().contains(&LinkEvent::Cloned));
    for boot in [2, 3] {
        assert_eq!(
            world.host(boot).take_events(),
            [down(member(1, 1), DownCause::Silent)]
        );
        assert_eq!(world.host(boot).session_of(1), None);
    }
}

#[test]
fn a_node_that_was_only_paused_is_no_clone() {
    let mut world = busy(ms(300));
    let paused = world.kill(1);
    world.run(ms(3_000));
    world.hosts.push(paused);
    world.run(ms(2_000));
    assert!(!world.host(1).take_events().contains(&LinkEvent::Cloned));
    assert_eq!(world.host(2).session_of(1), Some(BootId(1)));
}

#[test]
fn recordings_do_not_make_a_node_believe_that_it_is_a_clone() {
    let mut world = busy(ms(300));
    let recorded = world.captured.clone();
    world.host(1).mute = true;
    world.run(ms(3_000));
    world.host(1).mute = false;
    for packet in recorded {
        world.fly(packet);
        world.run(Duration::from_micros(100));
    }
    world.run(ms(1_000));
    for boot in 1..=3 {
        assert!(!world.host(boot).take_events().contains(&LinkEvent::Cloned));
    }
}
