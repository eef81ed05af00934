//! Safe delivery: when a node delivers a safe message, all members must hold it.
//! [`Monitor`](sim::rings::Monitor) checks each delivery at once.

use std::time::Duration;

use protocol::{ring::Guarantee, wire::Frame};
use sim::{
    effort::{sample, short_or},
    rings::{Case, Fate, HOP, Rings, cases, matrix, matrix_from},
};

use super::{FRAME_BYTES, each_sends, ms};

#[test]
fn safe_and_agreed_messages_mix_and_agreed_ones_wait_behind_safe_ones_only() {
    matrix(|case| {
        let mut rings = Rings::formed(&case);
        // With more loss the ring may change. During a change, agreed messages may wait for other
        // reasons.
        rings.monitor.prompt = case.tolerates_loss();
        rings.pace(case.nodes, Duration::from_micros(60), 256 << 10);
        let mut rng = rings.rng().fork();
        for _ in 0..60 {
            for node in rings.running() {
                let guarantee = if rng.chance(300) {
                    Guarantee::Safe
                } else {
                    Guarantee::Agreed
                };
                rings.send(
                    node,
                    usize::try_from(rng.range(8..700)).expect("small"),
                    guarantee,
                );
            }
            let pause = rng.duration(Duration::ZERO..ms(4));
            rings.run_for(pause);
        }
        if case.tolerates_loss() {
            rings.run_until_delivered(ms(20_000));
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        }
        rings.monitor.prompt = false;
        rings.finish();
    });
}

#[test]
fn one_that_catches_up_does_not_vouch_for_another_that_still_lags() {
    // The node that lowered the token's aru raises it again. Meanwhile another node, which had no
    // reason to lower it then, misses a later sequence number. The test tries all pairs of nodes
    // and all numbers of lost copies.
    for like in cases(short_or(vec![3], vec![3, 5])) {
        let nodes = like.nodes;
        for (one, other) in (1..=nodes).flat_map(|one| (1..=nodes).map(move |other| (one, other))) {
            if one == other {
                continue;
            }
            for (copies_one, copies_other) in (1..=4).flat_map(|i| (1..=4).map(move |j| (i, j))) {
                let case = like.clone();
                let mut rings = Rings::formed(&case);
                let (mut left_one, mut left_other) = (copies_one, copies_other);
                let first = rings.monitor.visits.last().map_or(0, |visit| visit.seq);
                rings.fault(move |passing| {
                    let Frame::Regular(regular) = passing.frame else {
                        return Fate::Pass;
                    };
                    let place = regular.head.seq.0 - first;
                    let left = match place {
                        9 if passing.to == one => &mut left_one,
                        11 if passing.to == other => &mut left_other,
                        _ => return Fate::Pass,
                    };
                    if *left == 0 {
                        return Fate::Pass;
                    }
                    *left -= 1;
                    Fate::Lose
                });
                for _ in 0..40 {
                    for node in rings.running() {
                        rings.send(node, 1200, Guarantee::Safe);
                    }
                    rings.run_for(HOP * 3);
                }
                rings.run_until_delivered(ms(2000));
                assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
                rings.finish();
            }
        }
    }
}

#[test]
fn a_safe_message_on_an_idle_ring_is_delivered_in_four_rotations() {
    // One rotation for the token to arrive, two to prove that the message is stable, and the
    // token's way to the sender.
    for like in cases([2, 3, 5, 8, 17]) {
        let nodes = like.nodes;
        for sender in 1..=nodes {
            let case = like.clone();
            let mut rings = Rings::formed(&case);
            rings.run_for(ms(1500));
            rings.send(sender, 100, Guarantee::Safe);
            let took = rings.run_until_delivered(ms(1000));
            let most = HOP * 5 / 4 * nodes * 4 + ms(1);
            assert!(took <= most, "{case:?}: {took:?}, sent by {sender}");
            rings.finish();
        }
    }
}

#[test]
fn safe_costs_at_most_one_and_a_half_rotations_more_than_agreed_on_a_loaded_ring() {
    // The same messages are sent at the same times, once all agreed and once all safe. The cost is
    // the average time from sending to delivery at each node, in rotations of the token.
    for case in cases([2, 3, 5, 8]).filter(|case| !case.accelerated) {
        for load in [Load::Some, Load::Much, Load::More] {
            let agreed = measure(&case, load, Guarantee::Agreed);
            let safe = measure(&case, load, Guarantee::Safe);
            let cost = (safe.wait - agreed.wait) / agreed.rotation;
            println!(
                "{case:?}, {load:?} load: {cost:.2} rotations of {:.3} ms",
                agreed.rotation * 1000.0
            );
            assert!(cost <= 1.5, "{case:?}, {load:?} load: {cost:.2} rotations");
        }
    }
}

#[test]
fn safe_messages_are_not_slower_on_an_accelerated_ring() {
    for nodes in [2, 3, 5, 8] {
        let wait = |accelerated| {
            measure(
                &Case {
                    accelerated,
                    ..Case::of(nodes)
                },
                Load::More,
                Guarantee::Safe,
            )
            .wait
                * 1000.0
        };
        let (plain, accelerated) = (wait(false), wait(true));
        assert!(
            accelerated <= plain * 1.05,
            "{nodes} nodes: {accelerated:.3} ms instead of {plain:.3} ms"
        );
    }
}

/// The load of all nodes. Each message fills a frame.
#[derive(Clone, Copy, Debug)]
enum Load {
    /// One message of each node in each millisecond.
    Some,
    /// Ten messages of each node in each millisecond.
    Much,
    /// As many messages as the ring accepts.
    More,
}

/// Average durations in seconds.
#[derive(Clone, Copy, Debug)]
struct Measured {
    /// From sending a message to its delivery, over all messages and nodes.
    wait: f64,
    /// Between two visits of the token at one node.
    rotation: f64,
}

fn measure(case: &Case, load: Load, guarantee: Guarantee) -> Measured {
    let mut rings = Rings::formed(case);
    let mut sent = Vec::new();
    let mut visits_from = 0;
    for round in 0..40 {
        if round == 10 {
            // The load is steady from here on, so the measurement starts.
            sent.clear();
            visits_from = rings.monitor.visits.len();
        }
        for node in rings.running() {
            match load {
                Load::Some => sent.push(rings.send(node, FRAME_BYTES, guarantee)),
                Load::Much => {
                    sent.extend((0..10).map(|_| rings.send(node, FRAME_BYTES, guarantee)));
                }
                Load::More => {
                    while rings.queued_bytes(node) < FULL_BYTES {
                        sent.push(rings.send(node, FRAME_BYTES, guarantee));
                    }
                }
            }
        }
        // Each round starts at another point of the rotation.
        rings.run_for(ms(1) + Duration::from_micros(37));
    }
    let visits: Vec<_> = rings
        .monitor
        .visits
        .iter()
        .skip(visits_from)
        .filter(|visit| visit.node == 1)
        .map(|v| v.at)
        .collect();
    let (Some(first), Some(last)) = (visits.first(), visits.last()) else {
        panic!("{case:?}: no visits")
    };
    let rotation = last.since(*first).as_secs_f64() / (visits.len() - 1) as f64;
    rings.run_until_delivered(ms(5_000));

    let mut waits = Vec::new();
    for id in sent {
        let handed_in = rings.monitor.sent_message(id).expect("it was sent").at;
        for node in rings.running() {
            let delivered = rings
                .monitor
                .delivered_at(node, id)
                .expect("everything is delivered");
            waits.push(delivered.since(handed_in).as_secs_f64());
        }
    }
    Measured {
        wait: waits.iter().sum::<f64>() / waits.len() as f64,
        rotation,
    }
}

/// More than a node can send in a millisecond, in bytes.
const FULL_BYTES: usize = 100_000;

#[test]
fn a_safe_message_on_an_idle_ring_is_not_forgotten_when_frames_are_lost() {
    matrix(|case| {
        if !case.tolerates_loss() {
            return;
        }
        let mut rings = Rings::formed(&case);
        for node in rings.running() {
            rings.run_for(ms(700));
            rings.send(node, 100, Guarantee::Safe);
            let took = rings.run_until_delivered(ms(2000));
            assert!(took < ms(1000), "{case:?}: {took:?}, sent by {node}");
        }
        assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
        rings.finish();
    });
}

#[test]
fn a_safe_message_waits_for_the_one_member_that_lacks_it() {
    matrix_from(3, |case| {
        if !case.tolerates_loss() {
            return;
        }
        let mut rings = Rings::formed(&case);
        rings.fault(|passing| {
            if passing.is_data() && passing.to == 2 {
                Fate::Lose
            } else {
                Fate::Pass
            }
        });
        let agreed = rings.send(1, 100, Guarantee::Agreed);
        rings.run_for(ms(100));
        assert!(
            rings.monitor.delivered_at(3, agreed).is_some(),
            "{case:?}: agreed does not wait for node 2"
        );
        let safe = rings.send(1, 100, Guarantee::Safe);
        let behind = rings.send(1, 100, Guarantee::Agreed);
        rings.run_for(ms(300));
        for node in rings.running() {
            assert_eq!(
                rings.monitor.delivered_at(node, safe),
                None,
                "{case:?}: node 2 does not have it"
            );
            assert_eq!(
                rings.monitor.delivered_at(node, behind),
                None,
                "{case:?}: it comes after the safe one"
            );
        }
        rings.end_fault();
        rings.run_until_delivered(ms(500));
        rings.finish();
    });
}

#[test]
fn safe_delivery_holds_through_crashes_and_partitions() {
    for like in cases([2, 3, 5, 8]) {
        let nodes = like.nodes;
        for seed in sample(1..=12) {
            let case = like
                .clone()
                .loss([0, 10, 100][seed as usize % 3])
                .seed(seed);
            let mut rings = Rings::formed(&case);
            let mut rng = rings.rng().fork();
            for _ in 0..6 {
                for _ in 0..10 {
                    each_sends(&mut rings, 2, Guarantee::Safe);
                    each_sends(&mut rings, 1, Guarantee::Agreed);
                    let pause = rng.duration(Duration::ZERO..ms(3));
                    rings.run_for(pause);
                }
                let running = rings.running();
                match rng.below(4) {
                    0 if running.len() > 1 => {
                        let frames = usize::try_from(rng.below(40)).expect("small");
                        rings.crash_after_frames(*rng.pick(&running), frames);
                    }
                    1 => {
                        let gone = (1..=nodes).find(|node| !running.contains(node));
                        gone.into_iter().for_each(|node| rings.start(node));
                    }
                    2 => {
                        let side: Vec<bool> = (0..=nodes).map(|_| rng.chance(500)).collect();
                        for (one, other) in
                            (1..=nodes).flat_map(|a| (1..=nodes).map(move |b| (a, b)))
                        {
                            if side[one as usize] != side[other as usize] {
                                rings.network().cut(one as usize, other as usize);
                            }
                        }
                    }
                    _ => {
                        let base = rings.network().base();
                        rings.network().heal(base);
                    }
                }
                let pause = rng.duration(Duration::ZERO..ms(2500));
                rings.run_for(pause);
            }
            rings.finish();
        }
    }
}
