//! A node starts while a flood comes from its address.

use super::{
    drops::{forge, hello},
    *,
};
use crate::crypto::Class;

/// Starts node 2 again while each millisecond brings these datagrams from its address to node 1. Returns the time until
/// node 1 has the new session.
fn time_to_connect(mut flood: impl FnMut(&World, u64) -> Vec<Vec<u8>>) -> Duration {
    let mut world = World::together(2);
    world.kill(2);
    world.run(ms(3_000));
    let start = world.now;
    world.start(2, 2, 2_222);
    for millisecond in 0..2_000 {
        for datagram in flood(&world, millisecond) {
            let now = world.now;
            world.host(1).handle(now, home(2), &datagram);
        }
        world.host(1).errors.clear();
        world.run(ms(1));
        if world.host(1).session_of(2) == Some(BootId(2_222)) {
            return world.now.since(start);
        }
    }
    panic!("the node stays outside");
}

/// What it may take during a flood.
fn limit() -> Duration {
    time_to_connect(|_, _| Vec::new()) * 2
}

#[test]
fn fifty_thousand_forged_first_datagrams_a_second_keep_no_peer_out() {
    let other_key = LinkSettings { protection: protection(SAME_EPOCH), ..settings(2, 2) };
    let mut boot = 10_000;
    let took = time_to_connect(|_, _| {
        let one = |_| {
            boot += 1;
            forge(&other_key, member(2, boot), Class::Link, &hello())
        };
        (0..50).map(one).collect()
    });
    assert!(took <= limit(), "{took:?}");
}

#[test]
fn recordings_of_earlier_sessions_keep_no_peer_out() {
    // Four sessions, so some of the eight groups are full.
    let recorded: Vec<_> =
        [1, 3, 4, 5].map(|boot| forge(&settings(2, 2), member(2, 800 + boot), Class::Link, &hello())).into();
    let took = time_to_connect(|_, _| recorded.iter().cycle().take(50).cloned().collect());
    assert!(took <= limit(), "{took:?}");
}

#[test]
fn a_repetition_of_the_nodes_own_first_datagrams_does_not_keep_it_out() {
    let took = time_to_connect(|world, _| {
        let own =
            world.captured.iter().filter(|packet| packet.from == home(2) && packet.bytes[12..20] == BOOT);
        own.map(|packet| packet.bytes.clone()).cycle().take(50).collect()
    });
    assert!(took <= limit(), "{took:?}");
}

/// The new session, as it stands in a header.
const BOOT: [u8; 8] = 2_222_u64.to_be_bytes();
