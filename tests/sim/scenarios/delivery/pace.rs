//! The token's pace: what a message costs and how long it waits, from a few messages a second to a
//! flood.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use protocol::{
    ring::{BATCH_INTERVAL, Guarantee},
    wire::Frame,
};
use sim::rings::{Case, Fate, HOP, Rings, cases};

/// Packets of all nodes so far. A frame with messages leaves its sender once for each other node.
fn packets(rings: &Rings, nodes: u32) -> u64 {
    let counts = rings.monitor.counts;
    let frames = (counts.data + counts.data_again) * u64::from(nodes - 1);
    frames + counts.tokens + counts.tokens_again + counts.other
}

/// The time from sending a message to its delivery at a node.
fn wait(rings: &Rings, node: u32, id: u64) -> Duration {
    let delivered = rings
        .monitor
        .delivered_at(node, id)
        .expect("it was delivered");
    delivered.since(rings.monitor.sent_message(id).expect("it was sent").at)
}

/// The longest time that a token or frame takes to the next node, and the time that this node
/// spends on it.
const HOP_MAX: Duration = Duration::from_micros(66);

/// For so long after the last message of a stream, its sender still holds the token.
const STREAM_END: Duration = BATCH_INTERVAL.saturating_mul(2);

#[test]
fn a_message_costs_a_few_packets_at_any_rate() {
    for case in cases([2, 3, 5, 8]) {
        let nodes = case.nodes;
        for per_second in [10, 100, 1_000, 10_000] {
            let mut rings = Rings::formed(&case);
            let count = (per_second / 2).max(20);
            let before = packets(&rings, nodes);
            for _ in 0..count {
                rings.send(2, 100, Guarantee::Agreed);
                rings.run_for(Duration::from_secs(1) / per_second);
            }
            let each = (packets(&rings, nodes) - before) as f64 / f64::from(count);
            println!("{case:?}, {per_second} messages a second: {each:.1} packets each");
            // The message to each other node, a rotation that shows that it has arrived, and at 10
            // a second some of the rotations of an idle ring.
            assert!(
                each <= f64::from(3 * nodes - 1),
                "{case:?}: {each:.1} packets, {per_second} a second"
            );
            rings.finish();
        }
    }
}

/// Node 2 sends so many messages, one after each interval. Returns their ids.
fn send_steadily(rings: &mut Rings, count: u32, interval: Duration) -> Vec<u64> {
    let send = |_| {
        let id = rings.send(2, 100, Guarantee::Agreed);
        rings.run_for(interval);
        id
    };
    (0..count).map(send).collect()
}

#[test]
fn the_messages_of_a_sender_that_streams_share_their_rotations() {
    for case in cases([2, 3, 8]) {
        let case = case.tweak(|_, settings| sim::world::set_default_window(settings));
        let mut rings = Rings::formed(&case);
        let before = rings.monitor.visits.len();
        for _ in 0..800 {
            (0..2).for_each(|_| _ = rings.send(2, 100, Guarantee::Agreed));
            rings.run_for(BATCH_INTERVAL);
        }
        let rotations = (rings.monitor.visits.len() - before) / case.nodes as usize;
        // One for each hold of a millisecond.
        assert!(rotations <= 200 + 2, "{case:?}: {rotations} rotations");
        rings.finish();
    }
}

#[test]
fn a_lost_frame_of_a_steady_sender_is_repaired_when_the_next_one_arrives() {
    const COUNT: u32 = 24;
    for case in cases([2, 3, 8]) {
        for (lost, lost_requests) in (2..=COUNT).flat_map(|lost| [(lost, 0), (lost, 1)]) {
            let mut rings = Rings::formed(&case);
            let (mut frames, mut requests) = (0, 0);
            rings.fault(move |passing| {
                let is_frame = passing.is_data() && passing.to == 1 && !passing.again;
                let is_request = matches!(passing.frame, Frame::Nack(_)) && passing.from == 1;
                frames += u32::from(is_frame);
                requests += u32::from(is_request);
                let is_lost = is_frame && frames == lost || is_request && requests <= lost_requests;
                if is_lost { Fate::Lose } else { Fate::Pass }
            });
            let ids = send_steadily(&mut rings, COUNT, Duration::from_millis(1));
            rings.run_until_delivered(Duration::from_secs(1));
            let longest = ids
                .iter()
                .map(|&id| wait(&rings, 1, id))
                .max()
                .expect("some messages");
            // Otherwise the token finds the gap at the end of its hold.
            let most = if lost < COUNT && lost_requests == 0 {
                3
            } else {
                7
            };
            assert!(
                longest <= Duration::from_millis(most),
                "{case:?}: frame {lost} and {lost_requests} requests are lost: {longest:?}"
            );
            rings.finish();
        }
    }
}

#[test]
fn a_program_that_waits_for_its_message_gets_it_after_one_rotation() {
    for case in cases([2, 3, 5, 8]) {
        for sender in 1..=case.nodes {
            let mut rings = Rings::formed(&case);
            let mut slow = 0;
            for _ in 0..200 {
                let id = rings.send(sender, 100, Guarantee::Agreed);
                rings.run_until_delivered(Duration::from_millis(10));
                let last = (1..=case.nodes).map(|node| wait(&rings, node, id)).max();
                slow += u32::from(last > Some(HOP_MAX * case.nodes));
            }
            // The first message, and those that come while the token is on another rotation.
            assert!(
                slow <= 20,
                "{case:?}: {slow} of 200 messages from {sender} wait for the token"
            );
            rings.finish();
        }
    }
}

#[test]
fn a_message_waits_for_another_senders_stream_less_than_two_rotations() {
    for case in cases([2, 3, 5, 8]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        let mut ids = Vec::new();
        for round in 0..2_000 {
            rings.send(1, 100, Guarantee::Agreed);
            rings.send(1, 100, Guarantee::Agreed);
            if round % 67 == 66 {
                ids.push(rings.send(nodes, 100, Guarantee::Agreed));
            }
            rings.run_for(Duration::from_micros(50));
        }
        rings.run_until_delivered(Duration::from_millis(10));
        let longest = ids
            .iter()
            .map(|&id| wait(&rings, nodes, id))
            .max()
            .expect("some messages");
        // The request goes to the sender, and the token comes from there. It may just have left
        // this node.
        let most = HOP_MAX * (2 * nodes + 1);
        println!("{case:?}: at most {longest:?}");
        assert!(longest <= most, "{case:?}: {longest:?}");
        rings.finish();
    }
}

#[test]
fn a_message_does_not_wait_while_other_nodes_collect_theirs() {
    for case in cases([3, 5]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        let mut ids = Vec::new();
        for round in 0..4_000 {
            for sender in 1..nodes {
                rings.send(sender, 100, Guarantee::Agreed);
                rings.send(sender, 100, Guarantee::Agreed);
            }
            if round % 167 == 166 {
                ids.push(rings.send(nodes, 100, Guarantee::Agreed));
            }
            rings.run_for(Duration::from_micros(50));
        }
        rings.run_until_delivered(Duration::from_millis(10));
        let longest = ids
            .iter()
            .map(|&id| wait(&rings, nodes, id))
            .max()
            .expect("some messages");
        println!("{case:?}: at most {longest:?}");
        assert!(
            longest <= HOP_MAX * (2 * nodes + 1),
            "{case:?}: {longest:?}"
        );
        rings.finish();
    }
}

#[test]
fn a_message_soon_finds_a_token_that_another_node_has_taken() {
    for case in cases([2, 3, 5]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        let mut rng = rings.rng().fork();
        let mut ids = Vec::new();
        // Single messages of all nodes. Some come while the token shows that the one before has
        // arrived.
        for _ in 0..5_000 {
            let sender = u32::try_from(rng.range(1..u64::from(nodes) + 1)).expect("few nodes");
            ids.push((sender, rings.send(sender, 100, Guarantee::Agreed)));
            rings.run_for(rng.duration(Duration::ZERO..HOP_MAX * 6 * nodes));
        }
        rings.run_until_delivered(Duration::from_millis(10));
        let longest = ids
            .iter()
            .map(|&(sender, id)| wait(&rings, sender, id))
            .max()
            .expect("some messages");
        println!("{case:?}: at most {longest:?}");
        // Two messages in quick succession look like the start of a stream.
        assert!(
            longest <= HOP_MAX * (5 * nodes + 1) + STREAM_END * 3,
            "{case:?}: {longest:?}"
        );
        rings.finish();
    }
}

#[test]
fn a_program_that_waits_for_several_messages_at_a_time_gets_them_soon() {
    for case in cases([2, 3, 5]) {
        let mut rings = Rings::formed(&case);
        let (start, rounds) = (rings.now(), 200);
        for _ in 0..rounds {
            for _ in 0..4 {
                rings.send(2, 100, Guarantee::Agreed);
            }
            rings.run_until_delivered(Duration::from_millis(10));
        }
        let each = rings.now().since(start) / rounds;
        println!("{case:?}: {each:?} for four messages");
        assert!(
            each <= STREAM_END + HOP_MAX * 2 * case.nodes,
            "{case:?}: {each:?} for four messages"
        );
        rings.finish();
    }
}

#[test]
fn streams_of_small_messages_share_the_token_fairly() {
    for case in cases([2, 3, 5]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        let mut ids = Vec::new();
        for _ in 0..1_000 {
            for sender in 1..=nodes {
                ids.push((sender, rings.send(sender, 100, Guarantee::Agreed)));
                ids.push((sender, rings.send(sender, 100, Guarantee::Agreed)));
            }
            rings.run_for(Duration::from_micros(50));
        }
        rings.run_until_delivered(Duration::from_millis(10));
        let waits = (1..=nodes).map(|sender| {
            let own = ids
                .iter()
                .filter(|(by, _)| *by == sender)
                .map(|&(_, id)| wait(&rings, sender, id));
            own.max().expect("some messages")
        });
        let waits: Vec<Duration> = waits.collect();
        println!("{case:?}: longest waits {waits:?}");
        let most = HOP_MAX * (nodes + 1);
        assert!(
            waits.iter().all(|&wait| wait <= 2 * most),
            "{case:?}: {waits:?}"
        );
        rings.finish();
    }
}

#[test]
fn frames_of_large_messages_have_one_length() {
    for bytes in [3_000, 8_204, 20_000] {
        let mut rings = Rings::formed(&Case::of(3));
        let lens = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&lens);
        rings.fault(move |passing| {
            if passing.is_data() && passing.to == 3 {
                seen.borrow_mut().push(passing.len);
            }
            Fate::Pass
        });
        for _ in 0..30 {
            rings.send(1, bytes, Guarantee::Agreed);
        }
        rings.run_until_delivered(Duration::from_secs(1));
        let lens = lens.borrow();
        // The kernel divides a run of datagrams of equal length, and only the last one may be
        // shorter.
        let runs = 1 + lens.windows(2).filter(|pair| pair[0] != pair[1]).count();
        println!("{bytes} bytes: {} frames in {runs} runs", lens.len());
        assert!(runs <= 3 + 2 * lens.len() / 32, "{bytes} bytes: {lens:?}");
        rings.finish();
    }
}

#[test]
fn a_token_lost_on_its_way_to_its_rest_costs_the_next_message_some_milliseconds() {
    for nodes in [2, 3, 5, 8] {
        for (from, next) in (1..=nodes).flat_map(|from| (1..=nodes).map(move |next| (from, next))) {
            let mut rings = Rings::formed(&Case::of(nodes));
            rings.run_for(Duration::from_millis(500));
            let mut is_lost = false;
            rings.fault(move |passing| {
                if passing.is_token() && passing.from == from && !is_lost {
                    is_lost = true;
                    return Fate::Lose;
                }
                Fate::Pass
            });
            rings.send(2, 100, Guarantee::Agreed);
            rings.run_for(HOP * 3);
            rings.send(next, 100, Guarantee::Agreed);
            let took = rings.run_until_delivered(Duration::from_secs(1));
            assert!(
                took <= Duration::from_millis(10),
                "{nodes} nodes, {from} to its successor, {next}: {took:?}"
            );
            assert_eq!(rings.monitor.rings_most(), 1);
            rings.finish();
        }
    }
}

#[test]
fn the_token_does_not_rest_while_a_member_lacks_a_frame_that_another_hides() {
    // The first frame reaches node 3 after the token, so node 3 lowers `aru`. The second one does
    // not reach node 2. When node 3 raises `aru` again, the token has already passed node 2.
    for case in cases([3]) {
        let mut rings = Rings::formed(&case);
        let before = rings.monitor.visits.last().map_or(0, |visit| visit.seq);
        let hits = Rc::new(Cell::new(0));
        let counter = Rc::clone(&hits);
        rings.fault(move |passing| {
            let Frame::Regular(regular) = passing.frame else {
                return Fate::Pass;
            };
            let fate = match regular.head.seq.0 - before {
                1 if passing.to == 3 => Fate::Late(HOP * 2),
                2 if passing.to == 2 && !passing.again => Fate::Lose,
                _ => return Fate::Pass,
            };
            counter.set(counter.get() + 1);
            fate
        });
        let sent = rings.monitor.counts.data;
        rings.send(1, 100, Guarantee::Agreed);
        rings
            .run_while(Duration::from_millis(1), |rings| {
                rings.monitor.counts.data == sent
            })
            .expect("it is sent");
        rings.send(1, 100, Guarantee::Agreed);
        let took = rings.run_until_delivered(Duration::from_secs(1));
        assert_eq!(hits.get(), 2, "{case:?}");
        assert!(took <= Duration::from_millis(5), "{case:?}: {took:?}");
        rings.finish();
    }
}

#[test]
fn one_token_serves_two_nodes_that_request_it_at_once() {
    for case in cases([3, 5, 8]) {
        let nodes = case.nodes;
        let mut rings = Rings::formed(&case);
        rings.send(1, 100, Guarantee::Agreed);
        rings.run_for(Duration::from_millis(50));
        let before = rings.monitor.counts;
        rings.send(2, 100, Guarantee::Agreed);
        rings.send(nodes, 100, Guarantee::Agreed);
        // The second node asks the first one again, which has taken the token. A sender gets its own
        // message one rotation after the others (decision 0031).
        rings.run_until_delivered(HOP_MAX * (2 * nodes + 4));
        rings.run_for(Duration::from_millis(50));
        let after = rings.monitor.counts;
        let rotations = (after.tokens - before.tokens).div_ceil(u64::from(nodes));
        assert!(rotations <= 3, "{case:?}: {rotations} rotations");
        assert_eq!(
            (after.other - before.other, after.tokens_again),
            (3, before.tokens_again),
            "{case:?}"
        );
        rings.finish();
    }
}

#[test]
fn no_safe_message_is_delivered_too_soon_while_nodes_request_the_token_out_of_turn() {
    // The record of the frames checks each delivery: all members must hold a safe message by then.
    for like in cases([2, 3, 5, 8]) {
        for (loss, seed) in [(0, 1), (10, 2), (100, 3)] {
            let case = like.clone().loss(loss).seed(seed);
            let mut rings = Rings::formed(&case);
            let mut rng = rings.rng().fork();
            for _ in 0..400 {
                let sender =
                    u32::try_from(rng.range(1..u64::from(case.nodes) + 1)).expect("few nodes");
                let guarantee = if rng.chance(300) {
                    Guarantee::Safe
                } else {
                    Guarantee::Agreed
                };
                (0..rng.range(1..6)).for_each(|_| _ = rings.send(sender, 100, guarantee));
                // From the middle of a rotation to a token hold.
                let longest = *rng.pick(&[100, 1_000, 10_000]);
                let pause = rng.duration(Duration::ZERO..Duration::from_micros(longest));
                rings.run_for(pause);
            }
            rings.run_until_delivered(Duration::from_secs(2));
            assert_eq!(rings.monitor.rings_most(), 1, "{case:?}");
            rings.finish();
        }
    }
}
