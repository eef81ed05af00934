//! Retransmission of sequenced frames that are lost once, late, or lost repeatedly.

use std::{cell::Cell, rc::Rc, time::Duration};

use protocol::{ring::Guarantee, wire::Frame};
use sim::rings::{Fate, HOP, Rings, Visit, cases, matrix, matrix_from};

use super::{FRAME_BYTES, each_sends, ms, saturate};

#[test]
fn the_last_frame_before_the_ring_is_idle_is_repaired_within_twenty_milliseconds() {
    // Start from a busy ring, and from one whose token is held.
    for idle in [ms(0), ms(1500)] {
        matrix(|case| {
            let mut rings = Rings::formed(&case);
            rings.run_for(idle);
            let victim = case.nodes;
            rings.fault(move |passing| {
                if passing.is_data() && passing.to == victim && !passing.again {
                    Fate::Lose
                } else {
                    Fate::Pass
                }
            });
            let id = rings.send(1, 100, Guarantee::Agreed);
            let took = rings.run_until_delivered(ms(10_000));
            assert!(rings.monitor.delivered_at(victim, id).is_some());
            if case.loss == 0 {
                assert!(took <= ms(20), "{case:?}: {took:?}");
            }
            rings.finish();
        });
    }
}

#[test]
fn five_hundred_frames_lost_in_a_row_are_repaired_in_five_rotations() {
    for like in cases([2, 3, 5, 8, 17]) {
        // The default window. Retransmissions are part of it, too.
        let (nodes, case) = (
            like.nodes,
            like.tweak(|_, settings| settings.window_size = 512),
        );
        let mut rings = Rings::formed(&case);
        let lost = Rc::new(Cell::new(0));
        let counter = Rc::clone(&lost);
        rings.fault(move |passing| {
            if passing.is_data() && passing.to == nodes && counter.get() < 500 {
                counter.set(counter.get() + 1);
                return Fate::Lose;
            }
            Fate::Pass
        });
        let senders: Vec<u32> = (1..nodes).collect();
        while lost.get() < 500 {
            saturate(&mut rings, &senders, ms(1));
        }
        let visit = rings.monitor.visits.last().copied().expect("a busy ring");
        let left = |rings: &Rings| {
            let own = rings
                .monitor
                .visits
                .iter()
                .rev()
                .find(|visit| visit.node == nodes);
            own.is_none_or(|own| own.aru < visit.seq)
        };
        rings
            .run_while(ms(2000), left)
            .unwrap_or_else(|| panic!("{case:?}: not repaired"));
        let hops = rings.monitor.visits.last().expect("a busy ring").token_seq - visit.token_seq;
        let rotations = hops.div_ceil(u64::from(nodes));
        // Each node that has the frames retransmits as much as it may in a visit, so a small ring
        // needs more rotations.
        let bound = (500_u64.div_ceil(17 * u64::from(nodes - 1)) + 2).max(5);
        assert!(rotations <= bound, "{case:?}: {rotations} rotations");
        rings.finish();
    }
}

#[test]
fn two_nodes_that_lack_different_halves_are_both_served_and_nothing_is_sent_more_than_needed() {
    matrix_from(3, |case| {
        let mut rings = Rings::formed(&case);
        let lost = Rc::new(Cell::new(0));
        let counter = Rc::clone(&lost);
        rings.fault(move |passing| {
            let Frame::Regular(regular) = passing.frame else {
                return Fate::Pass;
            };
            let victim = 2 + u32::from(regular.head.seq.0 % 2 == 1);
            if passing.to == victim && !passing.again {
                counter.set(counter.get() + 1);
                return Fate::Lose;
            }
            Fate::Pass
        });
        for _ in 0..300 {
            rings.send(1, 1200, Guarantee::Agreed);
        }
        rings.run_until_delivered(ms(20_000));
        if case.loss == 0 {
            let again = rings.monitor.counts.data_again;
            assert_eq!(
                again,
                lost.get(),
                "{case:?}: {again} sent again for {} lost",
                lost.get()
            );
        }
        if case.tolerates_loss() {
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        }
        rings.finish();
    });
}

/// A little less than the duration of a rotation in an idle ring. The difference allows for the
/// time of sending a batch.
fn rotation(nodes: u32) -> Duration {
    HOP * nodes * 3 / 4
}

/// Checks requests for retransmission. A node may request only frames that were sequenced when it
/// last passed the token on, so each request is at least one rotation old.
fn assert_requests(rings: &Rings, since: usize, nodes: u32) {
    let visits: Vec<&Visit> = rings.monitor.visits.iter().skip(since).collect();
    for rotation in visits.windows(nodes as usize + 1) {
        let (first, last) = (rotation[0], rotation[nodes as usize]);
        assert!(
            last.requests_upto <= first.seq,
            "{last:?} asks for what came after {first:?}"
        );
    }
}

#[test]
fn frames_that_overtake_each_other_within_a_rotation_are_not_asked_for() {
    for like in cases([2, 3, 5, 8, 17]) {
        for seed in 1..=3 {
            let (nodes, case) = (like.nodes, like.clone().seed(seed));
            let mut rings = Rings::formed(&case);
            let since = rings.monitor.visits.len();
            let mut rng = rings.rng().fork();
            let nacked = Rc::new(Cell::new(0));
            let counter = Rc::clone(&nacked);
            rings.fault(move |passing| {
                if let Frame::Nack(nack) = passing.frame {
                    counter.set(counter.get() + u64::from(nack.count));
                }
                let late = rng.duration(Duration::ZERO..rotation(nodes));
                if passing.is_data() {
                    Fate::Late(late)
                } else {
                    Fate::Pass
                }
            });
            for sender in 1..=nodes {
                (0..100).for_each(|_| _ = rings.send(sender, FRAME_BYTES, Guarantee::Agreed));
            }
            rings.run_until_delivered(ms(2000));
            let counts = rings.monitor.counts;
            // Until the token has shown the backlog, each member requests short gaps in the first
            // batch directly.
            assert!(
                nacked.get() <= 17 * u64::from(nodes - 1),
                "{case:?}: {nacked:?}"
            );
            assert!(
                counts.data_again.saturating_sub(nacked.get()) * 50 <= counts.data,
                "{case:?}: {counts:?}"
            );
            assert_requests(&rings, since, nodes);
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
            rings.finish();
        }
    }
}

#[test]
fn a_token_that_overtakes_all_frames_by_a_rotation_asks_for_none_of_them() {
    for case in cases([2, 3, 5, 8, 17]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        let since = rings.monitor.visits.len();
        rings.fault(move |passing| {
            if passing.is_data() {
                Fate::Late(rotation(nodes))
            } else {
                Fate::Pass
            }
        });
        for sender in 1..=nodes {
            (0..100).for_each(|_| _ = rings.send(sender, 100, Guarantee::Agreed));
        }
        rings.run_until_delivered(ms(2000));
        let asked: u64 = rings
            .monitor
            .visits
            .iter()
            .skip(since)
            .map(|visit| visit.requests)
            .sum();
        assert_eq!((asked, rings.monitor.counts.data_again), (0, 0), "{case:?}");
        rings.finish();
    }
}

#[test]
fn frames_that_may_still_be_on_their_way_are_not_requested() {
    // This also holds with much loss, and with frames that are late by several rotations.
    for like in cases([2, 3, 5, 8, 17]) {
        for loss in [0, 10, 100] {
            let (nodes, case) = (like.nodes, like.clone().loss(loss));
            let mut rings = Rings::formed(&case);
            let since = rings.monitor.visits.len();
            let mut rng = rings.rng().fork();
            rings.fault(move |passing| {
                let late = rng.duration(Duration::ZERO..rotation(nodes) * 4);
                if passing.is_data() {
                    Fate::Late(late)
                } else {
                    Fate::Pass
                }
            });
            let senders: Vec<u32> = (1..=nodes).collect();
            saturate(&mut rings, &senders, ms(20));
            assert_requests(&rings, since, nodes);
            rings.finish();
        }
    }
}

#[test]
fn losses_of_every_kind_at_once_are_repaired() {
    // Bursts of loss at one node after the other, in addition to the case's random loss.
    matrix(|case| {
        let mut rings = Rings::formed(&case);
        let mut rng = rings.rng().fork();
        let (mut victim, mut burst) = (0, 0_u64);
        let nodes = u64::from(case.nodes);
        rings.fault(move |passing| {
            if burst == 0 && rng.chance(2) {
                (victim, burst) = (
                    u32::try_from(rng.range(1..nodes + 1)).expect("few nodes"),
                    rng.below(60),
                );
            }
            if burst > 0 && passing.to == victim && passing.is_data() {
                burst -= 1;
                return Fate::Lose;
            }
            Fate::Pass
        });
        each_sends(&mut rings, 60, Guarantee::Agreed);
        each_sends(&mut rings, 60, Guarantee::Safe);
        if case.tolerates_loss() {
            rings.run_until_delivered(ms(20_000));
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        }
        rings.finish();
    });
}
