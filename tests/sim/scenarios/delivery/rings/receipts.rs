//! Receipts: the sender delivers such a message last. [`Monitor`](sim::rings::Monitor) checks each
//! delivery at once.

mod plans;

use std::time::Duration;

use protocol::ring::{Assurance, Guarantee};
use sim::rings::{Case, Rings, cases, matrix};

use super::{ms, saturate};

fn with_receipt(guarantee: Guarantee) -> Assurance {
    Assurance {
        guarantee,
        needs_receipt: true,
    }
}

#[test]
fn the_sender_delivers_last_among_messages_of_all_kinds() {
    matrix(|case| {
        let mut rings = Rings::formed(&case);
        let mut rng = rings.rng().fork();
        for _ in 0..60 {
            for node in rings.running() {
                let assurance = Assurance {
                    guarantee: *rng.pick(&[Guarantee::Agreed, Guarantee::Agreed, Guarantee::Safe]),
                    needs_receipt: rng.chance(500),
                };
                rings.send(node, *rng.pick(&[8, 700, 4_000]), assurance);
            }
            let pause = rng.duration(Duration::ZERO..ms(4));
            rings.run_for(pause);
        }
        if case.tolerates_loss() {
            rings.run_until_delivered(ms(20_000));
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        }
        rings.finish();
    });
}

/// How many messages come back in this time, if each node waits for its last one.
fn round_trips(case: &Case, assurance: Assurance, duration: Duration) -> u32 {
    let mut rings = Rings::formed(case);
    let nodes = rings.running();
    let mut last = Vec::from_iter(nodes.iter().map(|&node| rings.send(node, 100, assurance)));
    let end = rings.now() + duration;
    let mut count = 0;
    while rings.now() < end {
        rings.run_for(Duration::from_micros(50));
        for (&node, id) in nodes.iter().zip(&mut last) {
            if rings.monitor.delivered_at(node, *id).is_some() {
                *id = rings.send(node, 100, assurance);
                count += 1;
            }
        }
    }
    rings.finish();
    count
}

#[test]
fn receipts_cost_nothing_without_loss_and_little_with_it() {
    for like in cases([2, 3, 5, 17]).filter(|case| case.accelerated) {
        for (loss, percent_min) in [(0, 99), (50, 75)] {
            for guarantee in [Guarantee::Agreed, Guarantee::Safe] {
                let case = like.clone().loss(loss);
                let [without, with] = [guarantee.into(), with_receipt(guarantee)]
                    .map(|assurance| round_trips(&case, assurance, ms(2_000)));
                println!("{case:?}, {guarantee:?}: {with} instead of {without}");
                assert!(
                    100 * with >= percent_min * without,
                    "{case:?}, {guarantee:?}: {with} instead of {without}"
                );
            }
        }
    }
}

#[test]
fn a_receipt_returns_while_the_others_saturate_the_ring() {
    for case in cases([2, 3, 8]).map(|case| case.loss(50)) {
        let mut rings = Rings::formed(&case);
        let others = Vec::from_iter(2..=case.nodes);
        for _ in 0..5 {
            let id = rings.send(1, 100, with_receipt(Guarantee::Agreed));
            saturate(&mut rings, &others, ms(200));
            assert!(rings.monitor.delivered_at(1, id).is_some(), "{case:?}");
        }
        rings.finish();
    }
}

#[test]
fn a_member_that_waits_for_receipts_has_room_for_all_frames() {
    plans::receipts_fall_behind_a_stream();
}

#[test]
fn the_token_rests_again_after_the_last_receipt() {
    let mut rings = Rings::formed(&Case::of(3));
    rings.send(2, 100, with_receipt(Guarantee::Agreed));
    rings.run_until_delivered(ms(10));
    rings.run_for(ms(100));
    let before = rings.monitor.counts.tokens;
    rings.run_for(ms(1_000));
    let tokens = rings.monitor.counts.tokens - before;
    assert!(tokens < 100, "{tokens} hops in a second");
    rings.finish();
}
