//! Path MTU discovery: the search, and paths whose MTU changes.

use super::*;
use crate::crypto::Header;

/// Bytes of the IPv4 and UDP headers.
const HEAD_BYTES: usize = 28;

/// A network whose paths carry IP packets of this size.
fn carries(mtu: usize) -> Weather {
    Weather {
        size_max: mtu - HEAD_BYTES,
        ..Weather::default()
    }
}

/// Two nodes that have just started on such a network.
fn started(weather: Weather, seed: u64) -> World {
    let mut world = World::with_weather(weather, seed);
    world.start(1, 2, 1);
    world.start(2, 2, 2);
    world
}

/// Runs until node 1 has found a path MTU that is at most eight bytes below the real one.
fn run_until_found(world: &mut World, mtu: usize, bound: Duration) -> Duration {
    let start = world.now;
    while !world
        .host(1)
        .mtu_to(2)
        .is_some_and(|found| (mtu - 8..=mtu).contains(&found))
    {
        let waited = world.now.since(start);
        assert!(
            waited < bound,
            "{:?} after {waited:?}, not {mtu}",
            world.host(1).mtu_to(2)
        );
        world.run(ms(1));
    }
    world.now.since(start)
}

#[test]
fn any_path_mtu_is_found_soon_and_stays() {
    for mtu in [
        576, 580, 1_000, 1_280, 1_372, 1_450, 1_499, 1_500, 1_501, 3_000, 8_999, 9_000, 9_001,
        9_216, 20_000,
    ] {
        let mut world = started(carries(mtu), 1);
        world.run(ms(10));
        assert_eq!(
            world.host(1).take_events(),
            [LinkEvent::PeerUp(member(2, 2))],
            "{mtu}: up at once"
        );
        let expected = mtu.min(9_216);
        run_until_found(&mut world, expected, ms(900));
        for _ in 0..30 {
            world.run(ms(100));
            let found = world.host(1).mtu_to(2).unwrap();
            assert!((expected - 8..=expected).contains(&found), "{mtu}: {found}");
        }
        assert_eq!(world.host(1).take_events(), []);
    }
}

#[test]
fn the_ring_is_told_before_the_peer_is_up_and_whenever_it_changes() {
    let mut world = started(carries(1_450), 1);
    world.run(ms(500));
    let frame_bytes = |mtu| mtu - HEAD_BYTES - 36 - 16;
    let told = world.host(1).paths.clone();
    assert_eq!(told.first(), Some(&(member(2, 2), frame_bytes(576))));
    assert_eq!(told.last(), Some(&(member(2, 2), frame_bytes(1_450))));
    let batch = world.host(1).links.transmits();
    assert_eq!(batch.peers()[0].datagram_bytes, 1_450 - HEAD_BYTES);
}

#[test]
fn a_path_that_shrinks_is_noticed_within_a_second_and_one_that_grows_in_some() {
    for (before, after) in [(9_000, 1_450), (1_500, 1_280), (1_500, 576)] {
        let mut world = started(carries(before), 1);
        world.run(ms(2_000));
        world.weather = carries(after);
        let took = run_until_found(&mut world, after, ms(1_400));
        println!("from {before} to {after}: {took:?}");
        world.weather = carries(before);
        run_until_found(&mut world, before, ms(11_500));
        assert_eq!(world.host(1).take_events().len(), 1, "the session stays");
    }
}

#[test]
fn a_lost_packet_in_ten_is_not_taken_for_a_small_path() {
    for seed in 0..2 {
        let mut world = started(
            Weather {
                loss: 100,
                ..carries(1_500)
            },
            seed,
        );
        world.run(ms(11_000));
        let mut small = 0;
        for _ in 0..600 {
            world.run(ms(100));
            small += u32::from(world.host(1).mtu_to(2) != Some(1_500));
        }
        assert!(small <= 120, "seed {seed}: {small} of 600 times");
    }
}

#[test]
fn heavy_loss_of_all_sizes_is_rarely_taken_for_a_small_path() {
    let mut shrunk = 0;
    for seed in 0..4 {
        let mut world = started(carries(1_500), seed);
        world.run(ms(1_000));
        world.weather.loss = 400;
        let mut before = world.host(1).mtu_to(2);
        for _ in 0..1_200 {
            world.run(ms(100));
            let mtu = world.host(1).mtu_to(2);
            shrunk += u32::from(before == Some(1_500) && mtu.is_some_and(|mtu| mtu < 1_500));
            before = mtu;
        }
    }
    assert!(shrunk <= 3, "{shrunk} times in eight minutes");
}

#[test]
fn a_path_that_shrinks_is_noticed_despite_heavy_loss() {
    for seed in 0..4 {
        let mut world = started(carries(9_000), seed);
        world.run(ms(1_000));
        world.weather = Weather {
            loss: 300,
            ..carries(1_500)
        };
        world.run(ms(5_000));
        let mtu = world.host(1).mtu_to(2);
        assert!(mtu.is_some_and(|mtu| mtu <= 1_500), "seed {seed}: {mtu:?}");
    }
}

#[test]
fn a_peer_that_is_silent_says_nothing_about_sizes() {
    let mut world = started(carries(1_500), 1);
    world.run(ms(1_000));
    for _ in 0..20 {
        world.host(2).mute = true;
        world.run(ms(700));
        world.host(2).mute = false;
        assert_eq!(world.host(1).mtu_to(2), Some(1_500));
        world.run(ms(300));
    }
    assert_eq!(world.host(1).take_events().len(), 1);
}

#[test]
fn what_the_own_interface_takes_is_known_at_once() {
    let mut world = started(carries(1_500), 1);
    world.run(ms(5));
    let now = world.now;
    world
        .host(1)
        .links
        .handle_interface_mtu(now, home(2).into(), 1_500);
    world.run(ms(5));
    assert_eq!(world.host(1).mtu_to(2), Some(1_500));
    let sent = world.host(1).links.stats().sent.datagrams;
    world.run(ms(80));
    assert!(
        world.host(1).links.stats().sent.datagrams < sent + 4,
        "nothing is left to search for"
    );
    // The interface's MTU is reduced step by step, down to zero.
    for (mtu, expected) in [(1_400, 1_400), (100, 576)] {
        let now = world.now;
        world
            .host(1)
            .links
            .handle_interface_mtu(now, home(2).into(), mtu);
        assert_eq!(world.host(1).mtu_to(2), Some(expected));
    }
}

#[test]
fn a_router_is_believed_if_it_quotes_a_datagram_of_this_node() {
    let mut world = started(carries(9_000), 1);
    world.run(ms(1_000));
    world.weather = carries(1_450);
    world.send(1, Destination::Node(node(2)), &[0; 5_000]);
    let host = world.host(1);
    let packet = outgoing(&mut host.links, home(1))
        .pop()
        .expect("it was sent");
    let quoted = &packet.bytes[..Header::BYTES];
    let now = world.now;
    let links = &mut world.host(1).links;
    links.handle_packet_too_big(now, home(2).into(), 1_450, &quoted[1..]);
    assert_eq!(links.links().next().unwrap().path_mtu, Some(9_000));
    links.handle_packet_too_big(now, home(2).into(), 1_450, quoted);
    assert_eq!(links.links().next().unwrap().path_mtu, Some(1_450));
    links.handle_packet_too_big(now, home(9).into(), 1_450, quoted);
}

#[test]
fn few_datagrams_are_large_once_a_path_is_known() {
    let mut world = started(carries(1_500), 1);
    world.run(ms(10_000));
    world.captured.clear();
    world.run(ms(10_000));
    let from_one: Vec<_> = world
        .captured
        .iter()
        .filter(|packet| packet.from == home(1))
        .collect();
    let large = from_one
        .iter()
        .filter(|packet| packet.bytes.len() > 1_000)
        .count();
    assert!((18..=24).contains(&large), "{large}");
    assert!(from_one.len() < 230, "{}", from_one.len());
}

#[test]
fn peers_of_both_address_families_have_their_own_sizes() {
    let v6: SocketAddr = "[fd00::3]:5405".parse().unwrap();
    let mut world = World::with_weather(carries(1_500), 1);
    let mut ours = settings(1, 3);
    ours.peers[1].addresses = v6.into();
    world.start_with(ours, 1, home(1));
    world.start(2, 2, 2);
    let three = LinkSettings {
        peers: vec![PeerSettings {
            node: node(1),
            addresses: home(1).into(),
        }],
        ..settings(3, 3)
    };
    world.start_with(three, 3, v6);
    world.run(ms(1_000));
    // An IPv4 packet of 1,500 bytes carries a datagram of 1,472; with IPv6 the same datagram makes
    // a packet of 1,520.
    assert!(
        world
            .host(1)
            .mtu_to(2)
            .is_some_and(|mtu| (1_492..=1_500).contains(&mtu))
    );
    assert!(
        world
            .host(1)
            .mtu_to(3)
            .is_some_and(|mtu| (1_512..=1_520).contains(&mtu))
    );
}
