//! Peers that are added, removed or moved while the other nodes run.

use super::*;

/// Settings of node `id` with these peers.
fn with_peers(id: u32, peers: &[(u32, SocketAddr)]) -> LinkSettings {
    let peers = peers
        .iter()
        .map(|&(peer, address)| PeerSettings {
            node: node(peer),
            addresses: address.into(),
        })
        .collect();
    LinkSettings {
        peers,
        ..settings(id, 1)
    }
}

#[test]
fn a_peer_that_goes_is_down_at_once_and_an_unknown_sender_from_then_on() {
    let mut world = World::together(3);
    let now = world.now;
    let alone = with_peers(1, &[(2, home(2))]);
    let host = world.host(1);
    host.take_events();
    host.links.reconfigure(now, &alone);
    host.note_events(now);
    assert_eq!(
        host.take_events(),
        [down(member(3, 3), DownCause::Reconfigured)]
    );
    host.errors.clear();
    world.run(ms(3_000));
    let host = world.host(1);
    assert_eq!(host.take_events(), [], "and not up again");
    assert!(
        host.errors
            .contains(&DatagramError::UnknownSender { node: node(3) }),
        "{:?}",
        host.errors
    );
    assert!(host.session_of(2).is_some(), "the other peer stays up");
}

#[test]
fn a_peer_that_comes_is_greeted_at_once() {
    let mut world = World::new();
    world.start(1, 1, 1);
    world.start(2, 2, 2);
    world.run(ms(1_000));
    assert_eq!(world.host(2).session_of(1), None);
    let now = world.now;
    world.host(1).links.reconfigure(now, &settings(1, 2));
    world.run(ms(200));
    assert_eq!(world.host(1).session_of(2), Some(BootId(2)));
    assert_eq!(world.host(2).session_of(1), Some(BootId(1)));
}

#[test]
fn a_peer_that_moves_is_heard_at_its_new_address_only() {
    let mut world = World::together(2);
    let elsewhere = home(22);
    let now = world.now;
    world
        .host(1)
        .links
        .reconfigure(now, &with_peers(1, &[(2, elsewhere)]));
    world.run(ms(2_000));
    assert_eq!(
        world.host(1).session_of(2),
        None,
        "it is still where it was"
    );
    world.kill(2);
    world.start_with(settings(2, 2), 5, elsewhere);
    world.run(ms(1_000));
    assert_eq!(world.host(1).session_of(2), Some(BootId(5)));
}

#[test]
fn times_change_for_the_sessions_that_there_are() {
    let mut world = World::together(2);
    let now = world.now;
    let patient = LinkSettings {
        peer_timeout: ms(4_000),
        ..settings(1, 2)
    };
    world.host(1).links.reconfigure(now, &patient);
    world.kill(2);
    world.run(ms(3_000));
    assert_eq!(
        world.host(1).session_of(2),
        Some(BootId(2)),
        "the old timeout has passed"
    );
    world.run(ms(3_000));
    assert_eq!(world.host(1).session_of(2), None);
}

#[test]
fn a_peer_with_poor_links_that_is_removed_begins_anew_when_it_is_added_again() {
    let mut world = World::together(3);
    let now = world.now;
    let links = &mut world.host(1).links;
    links.peers[1].selection.quality = Quality::Poor;
    links.reconfigure(now, &with_peers(1, &[(2, home(2))]));
    let events: Vec<LinkEvent> = std::iter::from_fn(|| links.poll_event()).collect();
    assert!(
        events.contains(&LinkEvent::QualityChanged {
            node: node(3),
            quality: Quality::Good
        }),
        "{events:?}"
    );
}
