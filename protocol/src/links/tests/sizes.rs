//! Paths that do not carry the base size.

use super::*;

const NARROW: Weather = Weather {
    loss: 0,
    duplication: 0,
    delay: Duration::ZERO,
    size_max: 500,
};

#[test]
fn a_path_that_loses_datagrams_of_the_base_size_makes_no_session() {
    let mut world = World::with_weather(NARROW, 1);
    world.start(1, 2, 1);
    world.start(2, 2, 2);
    world.run(ms(20_000));
    for boot in [1, 2] {
        assert_eq!(world.host(boot).take_events(), []);
        let peer = world.host(boot).links.peers[0].node;
        assert!(
            world
                .host(boot)
                .has_logged(peer, Fault::SmallMtu(LinkId::new(0).unwrap())),
            "a warning was logged"
        );
    }
    world.weather = Weather::default();
    world.run(ms(150));
    assert_eq!(
        world.host(1).take_events(),
        [LinkEvent::PeerUp(member(2, 2))]
    );
    assert_eq!(
        world.host(2).take_events(),
        [LinkEvent::PeerUp(member(1, 1))]
    );
}

#[test]
fn a_session_ends_when_datagrams_of_the_base_size_no_longer_pass() {
    let mut world = World::together(2);
    world.run(ms(1_000));
    world.weather = NARROW;
    world.run(ms(4_000));
    assert_eq!(
        world.host(1).take_events(),
        [],
        "the losses may be by chance"
    );
    world.run(ms(6_500));
    assert_eq!(
        world.host(1).take_events(),
        [down(member(2, 2), DownCause::BaseSizeLost)]
    );
    assert_eq!(
        world.host(2).take_events(),
        [down(member(1, 1), DownCause::BaseSizeLost)]
    );
    world.run(ms(30_000));
    assert_eq!(world.host(1).take_events(), [], "and does not come back");
    assert_eq!(world.host(1).unanswered, Some(DownCause::BaseSizeLost));
    world.weather = Weather::default();
    world.run(ms(150));
    assert_eq!(
        world.host(1).take_events(),
        [LinkEvent::PeerUp(member(2, 2))]
    );
}

#[test]
fn the_base_size_lost_in_one_direction_is_noticed_at_both_ends() {
    let mut world = World::together(2);
    world.run(ms(1_000));
    world.narrow_from = Some((home(1), NARROW.size_max));
    // Both ends detect it at the same time: a small answer to a large datagram proves the size to
    // neither end.
    world.run(ms(6_500));
    assert_eq!(
        world.host(1).take_events(),
        [down(member(2, 2), DownCause::BaseSizeLost)]
    );
    assert_eq!(
        world.host(2).take_events(),
        [down(member(1, 1), DownCause::BaseSizeLost)]
    );
}

#[test]
fn losing_every_third_datagram_takes_no_peer_down() {
    for seed in 0..2 {
        let mut world = World::together(3);
        world.weather = Weather {
            loss: 300,
            ..Weather::default()
        };
        world.dice = Jitter::new(seed);
        world.run(Duration::from_secs(100));
        for host in &mut world.hosts {
            assert_eq!(host.take_events(), [], "seed {seed}");
        }
    }
}

#[test]
fn an_answer_is_never_larger_than_the_datagram_that_caused_it() {
    let mut world = World::with_weather(
        Weather {
            loss: 200,
            duplication: 100,
            ..Weather::default()
        },
        3,
    );
    for id in 1..=3 {
        world.start(id, 3, u64::from(id));
        world.run(ms(200));
    }
    // All packets once more, to a new incarnation without any session.
    world.kill(3);
    world.start(3, 3, 33);
    let packets: Vec<Packet> = world
        .captured
        .iter()
        .filter(|packet| packet.to == home(3))
        .cloned()
        .collect();
    let now = world.now;
    for packet in packets {
        world.host(33).handle(now, packet.from, &packet.bytes);
        let answers = outgoing(&mut world.host(33).links, home(3));
        assert!(
            answers
                .iter()
                .map(|answer| answer.bytes.len())
                .sum::<usize>()
                <= packet.bytes.len()
        );
    }
}

#[test]
fn nodes_with_different_packet_sizes_find_each_other() {
    let mut world = World::new();
    for (id, netmtu) in [(1, 1_500), (2, 9_000)] {
        let settings = LinkSettings {
            netmtu,
            ..settings(id, 2)
        };
        world.start_with(settings, u64::from(id), home(id));
    }
    world.run(ms(150));
    assert_eq!(world.host(1).session_of(2), Some(BootId(2)));
    assert_eq!(world.host(2).session_of(1), Some(BootId(1)));
    world.run(ms(20_000));
    for boot in [1, 2] {
        assert_eq!(world.host(boot).take_events().len(), 1, "and stay together");
    }
}
