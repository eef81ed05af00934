//! Flow control: windows, fair shares and slow receivers.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    rings::{Case, Rings, Visit, cases},
};

use super::{FRAME_BYTES, ms, saturate};

/// The visits of one node, from the index `since` on.
fn visits_of(rings: &Rings, node: u32, since: usize) -> Vec<Visit> {
    rings
        .monitor
        .visits
        .iter()
        .skip(since)
        .filter(|visit| visit.node == node)
        .copied()
        .collect()
}

#[test]
fn a_lone_sender_sends_its_most_on_every_visit() {
    for like in cases([2, 3, 5, 8, 17]) {
        let case = like;
        let mut rings = Rings::formed(&case);
        saturate(&mut rings, &[2], ms(5));
        let since = rings.monitor.visits.len();
        saturate(&mut rings, &[2], ms(50));
        let visits = visits_of(&rings, 2, since);
        assert!(visits.len() > 10, "{case:?}");
        for visit in visits {
            assert!(visit.fresh * 10 >= 17 * 9, "{case:?}: {visit:?}");
        }
        rings.finish();
    }
}

#[test]
fn a_third_sender_gets_its_fair_share_within_ten_rotations() {
    // The window is smaller than what two senders together may send in a visit each.
    for like in cases([3, 5, 8, 17]) {
        let case = like.tweak(|_, settings| settings.window_size = 30);
        let mut rings = Rings::formed(&case);
        saturate(&mut rings, &[1, 2], ms(20));
        let since = rings.monitor.visits.len();
        saturate(&mut rings, &[1, 2, 3], ms(40));
        let visits = visits_of(&rings, 3, since);
        let later: u64 = visits
            .iter()
            .skip(10)
            .take(10)
            .map(|visit| visit.fresh)
            .sum();
        assert!(
            later * 10 >= 8 * 10 * 10,
            "{case:?}: {later} frames in ten visits instead of 100"
        );
        rings.finish();
    }
}

/// Checks the flow control. The frames sequenced in one rotation must not exceed the window plus
/// one frame for each member. The token's `fcc` must equal all frames of the last rotation,
/// including retransmissions.
fn assert_window(rings: &Rings, since: usize, nodes: u32, window: u64) {
    let visits: Vec<&Visit> = rings.monitor.visits.iter().skip(since).collect();
    for rotation in visits.windows(nodes as usize) {
        let fresh: u64 = rotation.iter().map(|visit| visit.fresh).sum();
        assert!(
            fresh <= window + u64::from(nodes),
            "{fresh} frames in a rotation: {rotation:?}"
        );
        let resent: u64 = rotation.iter().map(|visit| visit.resent).sum();
        let last = rotation.last().expect("a rotation has visits");
        assert_eq!(u64::from(last.fcc), fresh + resent, "{rotation:?}");
    }
}

#[test]
fn a_rotation_never_sends_more_than_the_window_and_a_frame_for_each_member() {
    for like in cases([2, 3, 5, 8, 17]) {
        let nodes = like.nodes;
        for loss in [0, 10, 100] {
            let case = like.clone().loss(loss);
            let mut rings = Rings::formed(&case);
            let all: Vec<u32> = (1..=nodes).collect();
            // Until the token has shown the backlog, short gaps are repaired outside of visits.
            saturate(&mut rings, &all, ms(10));
            let since = rings.monitor.visits.len();
            saturate(&mut rings, &all, ms(30));
            assert_window(&rings, since, nodes, 50);
            rings.finish();
        }
    }
}

#[test]
fn the_smallest_window_of_any_member_holds_for_all() {
    for like in cases([2, 3, 5, 8, 17]) {
        for loss in [0, 10, 100] {
            let small = |node: u32, settings: &mut protocol::ring::RingSettings| {
                if node == 2 {
                    (settings.window_size, settings.max_messages) = (20, 5);
                }
            };
            let (nodes, case) = (like.nodes, like.clone().loss(loss).tweak(small));
            let mut rings = Rings::formed(&case);
            let all: Vec<u32> = (1..=nodes).collect();
            // Until the token has shown the backlog, short gaps are repaired outside of visits.
            saturate(&mut rings, &all, ms(10));
            let since = rings.monitor.visits.len();
            saturate(&mut rings, &all, ms(30));
            // Each member may always send two frames.
            assert_window(&rings, since, nodes, 20.max(2 * u64::from(nodes)));
            let visits = visits_of(&rings, 2, since);
            // The node's first visit may be before there was a message to send.
            assert!(
                visits
                    .iter()
                    .skip(1)
                    .all(|visit| (1..=5).contains(&visit.fresh)),
                "{case:?}: {visits:?}"
            );
            rings.finish();
        }
    }
}

#[test]
fn a_receiver_at_a_tenth_of_the_rate_slows_the_ring_down_and_stays_in_it() {
    for like in cases(short_or(vec![3], vec![3, 8])) {
        let (nodes, case) = (like.nodes, like);
        let mut rings = Rings::formed(&case);
        let senders = [1, 2];
        saturate(&mut rings, &senders, ms(20));
        let places = |rings: &Rings| rings.monitor.visits.last().map_or(0, |visit| visit.seq);
        let rate = |rings: &mut Rings, duration: Duration| {
            let before = places(rings);
            saturate(rings, &senders, duration);
            (places(rings) - before) as f64 / duration.as_secs_f64()
        };
        let normal = rate(&mut rings, ms(200));
        // The receiver can process a tenth of the earlier rate.
        rings.pace(nodes, Duration::from_secs_f64(10.0 / normal), 256 << 10);
        let slow = rate(&mut rings, ms(short_or(1500, 5000)));
        assert!(
            slow >= normal / 12.0,
            "{case:?}: {slow:.0} instead of {normal:.0} frames a second"
        );
        rings.end_pace(nodes);
        let missing = |rings: &Rings| {
            rings
                .monitor
                .visits
                .last()
                .is_some_and(|visit| visit.aru + 200 < visit.seq)
        };
        rings
            .run_while(ms(1000), missing)
            .unwrap_or_else(|| panic!("{case:?}: still behind after a second"));
        let again = rate(&mut rings, ms(200));
        assert!(
            again >= normal * 0.9,
            "{case:?}: {again:.0} instead of {normal:.0} frames a second"
        );
        assert_eq!(
            rings.monitor.rings_most(),
            1,
            "{case:?}: no node is excluded"
        );
        rings.finish();
    }
}

#[test]
fn a_flood_of_frames_does_not_keep_the_token_waiting() {
    // Node 1 sends nothing, and all others send as much as they may. Node 2 receives the token from
    // node 1 among their frames.
    for like in cases([3, 5, 8, 17]) {
        let (nodes, case) = (like.nodes, like);
        let mut rings = Rings::formed(&case);
        let since = rings.monitor.visits.len();
        let senders: Vec<u32> = (2..=nodes).collect();
        saturate(&mut rings, &senders, ms(30));
        let visits: Vec<&Visit> = rings.monitor.visits.iter().skip(since).collect();
        let slowest = visits
            .windows(2)
            .map(|pair| pair[1].at.since(pair[0].at))
            .max();
        assert!(
            slowest.is_some_and(|slowest| slowest < ms(1)),
            "{case:?}: a hop took {slowest:?}"
        );
        rings.finish();
    }
}

#[test]
fn a_full_queue_refuses_and_nothing_accepted_is_lost() {
    let case = Case::of(3);
    let mut rings = Rings::formed(&case);
    let mut accepted = 0;
    while rings.try_send(2, FRAME_BYTES, Guarantee::Agreed).is_some() {
        accepted += 1;
    }
    rings.run_until_delivered(ms(10_000));
    assert_eq!(rings.monitor.order(1).len(), accepted, "{case:?}");
    rings.finish();
}
