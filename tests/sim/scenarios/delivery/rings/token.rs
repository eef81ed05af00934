//! Faults of the token: it is lost, late, duplicated, or of another ring.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::BytesMut;
use protocol::{ring::Guarantee, wire::Frame};
use sim::rings::{Case, Fate, Rings, cases, matrix, matrix_from};

use super::{each_sends, ms};

/// The longest time between two visits, from the index `since` on.
fn stall(rings: &Rings, since: usize) -> Duration {
    let visits = rings.monitor.visits.get(since..).unwrap_or_default();
    let gaps = visits.windows(2).map(|pair| pair[1].at.since(pair[0].at));
    gaps.max().unwrap_or_default()
}

#[test]
fn a_token_lost_on_one_hop_is_there_again_within_milliseconds() {
    matrix(|case| {
        for hop in 1..=case.nodes {
            let mut rings = Rings::formed(&case);
            let (since, mut lost) = (rings.monitor.visits.len(), false);
            rings.fault(move |passing| {
                if !lost && passing.is_token() && passing.from == hop {
                    lost = true;
                    return Fate::Lose;
                }
                Fate::Pass
            });
            each_sends(&mut rings, 20, Guarantee::Agreed);
            rings.run_until_delivered(ms(10_000));
            if case.loss == 0 {
                assert!(
                    stall(&rings, since) <= ms(10),
                    "{case:?}: {:?}",
                    stall(&rings, since)
                );
            }
            if case.tolerates_loss() {
                assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
            }
            rings.finish();
        }
    });
}

#[test]
fn a_ring_where_every_token_is_lost_once_on_every_hop_goes_on_slowly() {
    matrix(|case| {
        let mut rings = Rings::formed(&case);
        rings.fault(|passing| {
            if passing.is_token() && !passing.again {
                Fate::Lose
            } else {
                Fate::Pass
            }
        });
        each_sends(&mut rings, 10, Guarantee::Agreed);
        rings.run_for(ms(3000));
        if case.tolerates_loss() {
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
            assert!(
                rings.monitor.all_delivered(),
                "{case:?}: {}",
                rings.monitor.not_delivered()
            );
        }
        rings.finish();
    });
}

/// Each token arrives one to five times more, up to three rotations late. Sequenced frames are lost
/// at the rate `data_lost`, per 1,000.
fn repeat_tokens(rings: &mut Rings, nodes: u32, data_lost: u32) {
    let mut rng = rings.rng().fork();
    let late = Duration::from_micros(60) * nodes * 3;
    rings.fault(move |passing| {
        if passing.is_data() && rng.chance(data_lost) {
            return Fate::Lose;
        }
        if !passing.is_token() {
            return Fate::Pass;
        }
        let times = rng.range(1..6);
        Fate::Repeat(
            (0..times)
                .map(|_| rng.duration(Duration::ZERO..late))
                .collect(),
        )
    });
}

#[test]
fn tokens_that_come_many_times_and_late_change_nothing() {
    matrix(|case| {
        let mut rings = Rings::formed(&case);
        repeat_tokens(&mut rings, case.nodes, 0);
        each_sends(&mut rings, 50, Guarantee::Safe);
        if case.tolerates_loss() {
            rings.run_until_delivered(ms(10_000));
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        }
        rings.finish();
    });
}

#[test]
fn an_idle_ring_is_quiet_although_every_token_comes_many_times() {
    for like in cases([2, 3, 5, 8, 17]) {
        let (nodes, case) = (like.nodes, like);
        let mut rings = Rings::formed(&case);
        repeat_tokens(&mut rings, nodes, 0);
        rings.run_for(ms(3000));
        let before = rings.monitor.counts.tokens;
        rings.run_for(ms(1000));
        let rotations = (rings.monitor.counts.tokens - before) / u64::from(nodes);
        assert!(
            rotations <= 10,
            "{case:?}: {rotations} rotations in an idle second"
        );
        rings.finish();
    }
}

#[test]
fn a_token_that_comes_again_and_again_does_not_hide_that_the_ring_is_lost() {
    // One node has crashed, and its last token arrives at its successor every 50 ms. In a ring of
    // two, no other node can detect the loss.
    for (nodes, dead, successor) in [(2, 1, 2), (5, 3, 4)] {
        let case = Case::of(nodes);
        let mut rings = Rings::formed(&case);
        let last: Rc<RefCell<Option<BytesMut>>> = Rc::default();
        let seen = Rc::clone(&last);
        rings.fault(move |passing| {
            if passing.from == dead
                && let Frame::Token(token) = passing.frame
            {
                let mut bytes = BytesMut::new();
                token.encode(&mut bytes);
                *seen.borrow_mut() = Some(bytes);
            }
            Fate::Pass
        });
        each_sends(&mut rings, 20, Guarantee::Agreed);
        rings.run_for(ms(3));
        let member = rings.member(dead);
        rings.crash(dead);
        let bytes = last.borrow().clone().expect("it had the token");
        for _ in 0..50 {
            rings.inject(member, successor, &bytes);
            rings.run_for(ms(50));
        }
        let survivors: Vec<u32> = (1..=nodes).filter(|&node| node != dead).collect();
        assert_eq!(
            rings.monitor.members(successor),
            survivors,
            "within the token and the consensus timeout"
        );
        rings.finish();
    }
}

#[test]
fn nothing_is_freed_that_a_member_lacks_when_tokens_come_many_times() {
    matrix_from(5, |case| {
        let mut rings = Rings::formed(&case);
        repeat_tokens(&mut rings, case.nodes, 300);
        each_sends(&mut rings, 100, Guarantee::Safe);
        rings.run_for(ms(2000));
        if case.tolerates_loss() {
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
            assert!(
                rings.monitor.all_delivered(),
                "{case:?}: {}",
                rings.monitor.not_delivered()
            );
        }
        rings.finish();
    });
}

#[test]
fn tokens_of_an_older_ring_are_dropped() {
    for like in cases([3, 5, 8, 17]) {
        let (nodes, case) = (like.nodes, like);
        let mut rings = Rings::formed(&case);
        let old: Rc<RefCell<Vec<(u32, u32, BytesMut)>>> = Rc::default();
        let seen = Rc::clone(&old);
        rings.fault(move |passing| {
            if let Frame::Token(token) = passing.frame {
                let mut bytes = BytesMut::new();
                token.encode(&mut bytes);
                seen.borrow_mut().push((passing.from, passing.to, bytes));
            }
            Fate::Pass
        });
        each_sends(&mut rings, 20, Guarantee::Safe);
        rings.run_until_delivered(ms(1000));
        rings.end_fault();
        let members: Vec<_> = (1..=nodes).map(|node| rings.member(node)).collect();
        rings.crash(nodes);
        rings.run_for(ms(5000));
        each_sends(&mut rings, 20, Guarantee::Safe);
        rings.run_until_delivered(ms(1000));
        // The ring is idle and holds its token, so every frame from here on is caused by the old
        // tokens.
        rings.run_for(ms(1000));
        let before = rings.monitor.counts;
        for (from, to, bytes) in old.borrow().iter().filter(|(_, to, _)| *to != nodes) {
            rings.inject(members[*from as usize - 1], *to, bytes);
        }
        rings.run_for(Duration::from_micros(500));
        assert_eq!(
            rings.monitor.counts, before,
            "{case:?}: a node answers a token of another ring"
        );
        assert_eq!(rings.monitor.rings_most(), 2, "{case:?}");
        rings.finish();
    }
}
