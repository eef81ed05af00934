//! The accelerated ring: the token leaves before the last frames of a visit. Most properties do not
//! depend on it, so the other scenarios run with and without it.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    rings::{Case, Rings, cases},
};

use super::{ms, saturate};

/// The number of frames sent after a token that already includes them, while all nodes send as much
/// as they can.
fn frames_after_the_token(case: &Case) -> u64 {
    let mut rings = Rings::formed(case);
    let senders: Vec<u32> = (1..=case.nodes).collect();
    let before = rings.monitor.counts.data_after_token;
    saturate(&mut rings, &senders, ms(20));
    let after = rings.monitor.counts.data_after_token - before;
    rings.finish();
    after
}

#[test]
fn an_accelerated_ring_passes_the_token_on_before_its_last_frames_and_a_plain_one_does_not() {
    for case in cases([2, 3, 5, 8, 17]) {
        for loss in [0, 100] {
            let case = case.clone().loss(loss);
            assert_eq!(
                frames_after_the_token(&case) > 0,
                case.accelerated,
                "{case:?}"
            );
        }
    }
}

#[test]
fn a_member_without_acceleration_turns_it_off_for_all() {
    for nodes in short_or(vec![2, 5], vec![2, 3, 5, 8, 17]) {
        for plain in [1, nodes] {
            let case =
                Case::of(nodes).tweak(move |node, settings| settings.accelerated = node != plain);
            assert_eq!(
                frames_after_the_token(&case),
                0,
                "{case:?}: node {plain} does not offer it"
            );
        }
    }
}

#[test]
fn acceleration_comes_back_when_the_member_without_it_is_gone() {
    let case = Case::of(3).tweak(|node, settings| settings.accelerated = node != 2);
    let mut rings = Rings::formed(&case);
    saturate(&mut rings, &[1, 2, 3], ms(10));
    assert_eq!(rings.monitor.counts.data_after_token, 0);
    rings.crash(2);
    rings.run_for(ms(5000));
    assert_eq!(rings.monitor.members(1), [1, 3]);
    saturate(&mut rings, &[1, 3], ms(10));
    assert!(rings.monitor.counts.data_after_token > 0);
    rings.finish();
}

/// The number of frames that all nodes send in 50 ms, if they send as much as they can. `byte_time`
/// is the time that an interface needs for a byte.
fn places(nodes: u32, accelerated: bool, byte_time: Duration) -> u64 {
    let mut rings = Rings::formed(&Case {
        accelerated,
        ..Case::of(nodes)
    });
    rings.network().set_byte_time(byte_time);
    let senders: Vec<u32> = (1..=nodes).collect();
    saturate(&mut rings, &senders, ms(50));
    let places = rings.monitor.counts.data;
    rings.finish();
    places
}

#[test]
fn where_the_wire_is_the_limit_an_accelerated_ring_carries_half_as_much_again() {
    // 1 and 8 Gb/s, and 50 us from node to node. Each frame leaves once for each peer, so the
    // interfaces of all nodes work at the same time only if the token overtakes frames.
    for byte_time in [8, 1].map(Duration::from_nanos) {
        for nodes in short_or(vec![2, 5], vec![2, 3, 5, 8]) {
            let (plain, accelerated) = (
                places(nodes, false, byte_time),
                places(nodes, true, byte_time),
            );
            println!(
                "{byte_time:?} a byte, {nodes} nodes: {plain} frames, accelerated {accelerated}"
            );
            assert!(
                accelerated * 2 >= plain * 3,
                "{nodes} nodes: {accelerated} frames instead of {plain}"
            );
        }
    }
}

#[test]
fn no_frame_follows_the_token_while_a_safe_message_waits() {
    let mut rings = Rings::formed(&Case::of(3));
    let before = rings.monitor.counts.data_after_token;
    for node in (1..=3).cycle().take(600) {
        rings.send(node, 1200, Guarantee::Safe);
    }
    rings.run_until_delivered(ms(1000));
    assert_eq!(rings.monitor.counts.data_after_token, before);
    rings.finish();
}
