//! A node starts while a flood comes from its address.

use super::{
    drops::{forge, forge_without_key, hello, sealer},
    *,
};
use crate::crypto::Class;

/// Starts node 2 again while each millisecond brings these datagrams from its address to node 1.
/// Returns the time until node 1 has the new session.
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
    let mut boot = 10_000;
    let took = time_to_connect(|_, _| {
        let one = |_| {
            boot += 1;
            forge_without_key(member(2, boot), &hello())
        };
        (0..50).map(one).collect()
    });
    assert!(took <= limit(), "{took:?}");
}

#[test]
fn recordings_of_earlier_sessions_keep_no_peer_out() {
    for sessions in [4, 21, 200] {
        let recorded: Vec<_> = (0..sessions)
            .map(|boot| {
                forge(
                    &settings(2, 2),
                    member(2, 800 + boot),
                    Class::Link,
                    &hello(),
                )
            })
            .collect();
        let mut recorded = recorded.iter().cycle().cloned();
        let took = time_to_connect(|_, _| recorded.by_ref().take(50).collect());
        assert!(took <= limit(), "{sessions} sessions: {took:?}");
    }
}

#[test]
fn long_recordings_of_earlier_sessions_keep_no_peer_out() {
    let cluster = settings(2, 2).cluster_secret();
    let mut sealers: Vec<_> = (0..21)
        .map(|boot| sealer(&cluster, member(2, 800 + boot)))
        .collect();
    let took = time_to_connect(|_, _| {
        let next =
            |at: usize| sealers[at % 21].seal_alone(&cluster, Salt(0), Class::Link, None, &hello());
        (0..2_100).map(next).collect()
    });
    assert!(took <= limit(), "{took:?}");
}

#[test]
fn the_nodes_own_headers_with_other_ends_do_not_keep_it_out() {
    let header = forge(&settings(2, 2), member(2, 2_222), Class::Link, &hello());
    let took = time_to_connect(|_, millisecond| {
        let mut datagram = header.clone();
        datagram[Header::BYTES..][..8].copy_from_slice(&millisecond.to_be_bytes());
        vec![datagram; 200]
    });
    assert!(took <= limit(), "{took:?}");
}

#[test]
fn a_repetition_of_the_nodes_own_first_datagrams_does_not_keep_it_out() {
    let took = time_to_connect(|world, _| {
        let own = world
            .captured
            .iter()
            .filter(|packet| packet.from == home(2) && packet.bytes[12..20] == BOOT);
        own.map(|packet| packet.bytes.clone())
            .cycle()
            .take(50)
            .collect()
    });
    assert!(took <= limit(), "{took:?}");
}

/// The new session, as it stands in a header.
const BOOT: [u8; 8] = 2_222_u64.to_be_bytes();
