//! Effects and limits of "port unreachable" messages.

use super::*;
use crate::crypto::Header;

/// A datagram that node 1 sends to node 2 now, as a router would quote it.
fn quoted(world: &mut World) -> Vec<u8> {
    world.send(1, Destination::Node(node(2)), b"are you there?");
    let host = world.host(1);
    let packet = outgoing(&mut host.links, home(1))
        .pop()
        .expect("it was sent");
    packet.bytes[..Header::BYTES].to_vec()
}

fn hint(world: &mut World, quoted: &[u8]) {
    let now = world.now;
    let host = world.host(1);
    host.links.handle_unreachable(now, home(2).into(), quoted);
    host.note_events(now);
}

#[test]
fn a_closed_port_names_the_cause_and_shortens_no_timeout() {
    let down_after = |is_hinted: bool| {
        let mut world = World::together(3);
        let quoted = quoted(&mut world);
        world.kill(2);
        let killed = world.now;
        world.run(ms(20));
        if is_hinted {
            hint(&mut world, &quoted);
        }
        world.run(ms(1_500));
        let [(at, event)] = world.host(1).events[..] else {
            panic!("one event")
        };
        (at.since(killed), event)
    };
    let (usual, event) = down_after(false);
    assert_eq!(event, down(member(2, 2), DownCause::Silent));
    assert_eq!(
        down_after(true),
        (usual, down(member(2, 2), DownCause::Unreachable))
    );
}

#[test]
fn a_live_peer_survives_any_number_of_hints() {
    for seed in 0..10 {
        let weather = Weather {
            loss: 100,
            ..Weather::default()
        };
        let mut world = World::together(2);
        world.weather = weather;
        world.dice = Jitter::new(seed);
        for _ in 0..1_000 {
            let quoted = quoted(&mut world);
            hint(&mut world, &quoted);
            world.run(ms(5));
        }
        assert_eq!(world.host(1).take_events(), [], "seed {seed}");
        assert_eq!(world.host(1).links.stats().hints, 1_000);
        let sent = world.host(1).links.stats().sent.datagrams;
        assert!(sent < 1_000 + 400, "{sent}: the messages cause no pings");
    }
}

#[test]
fn only_hints_that_quote_a_recent_datagram_of_this_incarnation_count() {
    let mut world = World::together(2);
    let good = quoted(&mut world);
    let mut cases = vec![Vec::new(), good[..Header::BYTES - 1].to_vec(), vec![0; 28]];
    // Another sender, another session, and a packet number that is not used yet.
    for at in [11, 19, 20] {
        let mut bad = good.clone();
        bad[at] ^= 0x40;
        cases.push(bad);
    }
    world.host(2).mute = true;
    for bad in &cases {
        hint(&mut world, bad);
    }
    let now = world.now;
    world
        .host(1)
        .links
        .handle_unreachable(now, home(9).into(), &good);
    world.run(ms(500));
    assert_eq!(world.host(1).take_events(), []);
    let stats = world.host(1).links.stats();
    assert_eq!(
        (stats.hints, stats.hints_ignored),
        (0, cases.len() as u64 + 1)
    );

    for _ in 0..66_000 {
        world.send(1, Destination::All, b"");
    }
    outgoing(&mut world.host(1).links, home(1));
    hint(&mut world, &good);
    assert_eq!(world.host(1).links.stats().hints, 0, "too long ago");
}

#[test]
fn a_hint_about_a_peer_that_is_down_means_nothing() {
    let mut world = World::together(2);
    let quoted = quoted(&mut world);
    world.kill(2);
    world.run(ms(1_500));
    world.host(1).take_events();
    hint(&mut world, &quoted);
    world.run(ms(1_000));
    assert_eq!(world.host(1).take_events(), []);
    assert_eq!(world.host(1).links.stats().hints_ignored, 1);
}

#[test]
fn a_node_that_was_paused_reports_no_live_peer_as_down() {
    // Nodes 1 and 2 are up. Node 1 is paused for three seconds; datagrams sent to it in that time
    // are lost.
    for is_hinted in [false, true] {
        let mut world = World::together(2);
        let quoted = quoted(&mut world);
        if is_hinted {
            hint(&mut world, &quoted);
        }
        world.now += ms(3_000);
        let now = world.now;
        world.host(1).links.handle_pause(now);
        world.host(1).links.handle_timeout(now);
        world.host(1).note_events(now);
        world.run(ms(150));
        assert_eq!(world.host(1).take_events(), []);
        // But a dead peer is still detected soon.
        world.host(2).mute = true;
        world.run(ms(1_100));
        assert_eq!(
            world.host(1).take_events(),
            [down(member(2, 2), DownCause::Silent)]
        );
    }
}

#[test]
fn another_machine_at_the_address_is_reported_also_if_answers_were_still_on_their_way() {
    for step in 0..40 {
        let mut world = World::together(2);
        world.weather.delay = ms(30);
        world.run(ms(500 + 11 * step));
        // From now on, all packets for node 2 go to a machine without corosync.
        let quoted = quoted(&mut world);
        world.cut_paths.push((home(1), home(2)));
        hint(&mut world, &quoted);
        world.run(ms(4_000));
        let events = world.host(1).take_events();
        assert!(
            events.contains(&LinkEvent::AddressTaken { node: node(2) }),
            "{step}: {events:?}"
        );
    }
}
