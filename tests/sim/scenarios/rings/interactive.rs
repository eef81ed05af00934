//! Clients that wait for each of their messages, beside clients that stream: neither kind pays much for the other.

use std::{cell::RefCell, rc::Rc, time::Duration};

use protocol::{Instant, ring::Guarantee};
use sim::rings::{Case, Fate, HOP, Rings, cases};

use crate::rings::{FRAME_BYTES, QUEUE_BYTES, ms};

/// The streams send after each such time.
const STEP: Duration = Duration::from_micros(20);

/// The longest collection, a rotation, and the time that a receiver needs for a batch.
const COLLECTED_MAX: Duration = Duration::from_micros(1_400);

/// A ring with the daemon's default window.
fn wide(case: &Case) -> Rings {
    let case = case.clone().tweak(|_, settings| (settings.window_size, settings.max_messages) = (512, 256));
    Rings::formed(&case)
}

/// A client on node 1 sends `count` messages of so many bytes, each when it has got the one before. `stream` gets the number of each step
/// meanwhile. Returns the longest round trip, without the first four: they show the node how the client sends.
fn converse(
    rings: &mut Rings,
    count: u32,
    bytes: usize,
    mut stream: impl FnMut(&mut Rings, u32),
) -> Duration {
    let (mut step, mut trips) = (0, Vec::new());
    for _ in 0..count {
        let (start, id) = (rings.now(), rings.send_by(7, 1, bytes, Guarantee::Agreed));
        while rings.monitor.delivered_at(1, id).is_none() {
            assert!(rings.now().since(start) < ms(1_000), "the message is not delivered");
            stream(rings, step);
            rings.run_for(STEP);
            step += 1;
        }
        trips.push(rings.now().since(start));
    }
    trips.into_iter().skip(4).max().expect("several messages")
}

/// The longest time until node 3 has got one of these messages.
fn longest_wait(rings: &mut Rings, sent: &[(Instant, u64)]) -> Duration {
    rings.run_until_delivered(ms(100));
    let waits = sent.iter().map(|&(at, id)| rings.monitor.delivered_at(3, id).expect("delivered").since(at));
    waits.max().expect("some messages")
}

fn flood(rings: &mut Rings, node: u32) {
    while rings.queued_bytes(node) < QUEUE_BYTES {
        rings.send(node, FRAME_BYTES, Guarantee::Agreed);
    }
}

#[test]
fn no_stream_keeps_the_token_that_an_interactive_program_waits_for() {
    for case in cases([2, 3, 5, 12]) {
        let mut rings = wide(&case);
        let longest = converse(&mut rings, 1_000, 100, |rings, step| {
            // Bursts, so that the token is also held in between.
            if step % 173 < 90 {
                (2..=case.nodes.min(3)).for_each(|node| _ = rings.send(node, 100, Guarantee::Agreed));
            }
        });
        println!("{case:?}: at most {longest:?}");
        assert!(longest <= HOP * 3 / 2 * case.nodes + STEP, "{case:?}: {longest:?} is more than a rotation");
        rings.finish();
    }
}

#[test]
fn beside_streams_the_token_lingers_at_an_interactive_program_and_streams_wait_no_longer_than_alone() {
    for case in cases([3, 5]) {
        let mut rings = wide(&case);
        let (start, visits, mut sent) = (rings.now(), rings.monitor.visits.len(), Vec::new());
        converse(&mut rings, 2_000, 100, |rings, _| {
            for node in [2, 2, 3, 3] {
                sent.push((rings.now(), rings.send(node, 100, Guarantee::Agreed)));
            }
        });
        let took = rings.now().since(start);
        let rotations = (rings.monitor.visits.len() - visits) as u32 / case.nodes;
        let (trip, rotation, longest) = (took / 2_000, took / rotations, longest_wait(&mut rings, &sent));
        println!(
            "{case:?}: {trip:?} a round trip, {rotation:?} a rotation, streams wait at most {longest:?}"
        );
        // Without it, each round trip is a rotation.
        assert!(trip <= HOP && rotation >= Duration::from_micros(400), "{case:?}");
        assert!(longest <= COLLECTED_MAX, "{case:?}: {longest:?}");
        rings.finish();
    }
}

#[test]
fn two_interactive_programs_do_not_keep_the_token_from_each_other() {
    for case in cases([3, 5]) {
        let mut rings = wide(&case);
        let mut other = rings.send_by(8, 2, 100, Guarantee::Agreed);
        let longest = converse(&mut rings, 500, 100, |rings, _| {
            if rings.monitor.delivered_at(2, other).is_some() {
                other = rings.send_by(8, 2, 100, Guarantee::Agreed);
            }
        });
        assert!(longest <= HOP * 3 / 2 * case.nodes + STEP, "{case:?}: {longest:?} is more than a rotation");
        rings.finish();
    }
}

#[test]
fn on_a_full_network_an_interactive_program_waits_for_small_batches_and_the_network_stays_full() {
    let run = |senders: &[u32], bytes: Option<usize>| {
        let mut rings = wide(&Case::of(3));
        // 1 Gb/s
        rings.network().set_byte_time(Duration::from_nanos(8));
        let floods = |rings: &mut Rings, _| senders.iter().for_each(|&node| flood(rings, node));
        let start = rings.now();
        let longest = bytes.map(|bytes| converse(&mut rings, 200, bytes, floods));
        while rings.now().since(start) < ms(300) {
            floods(&mut rings, 0);
            rings.run_for(STEP);
        }
        let rate = rings.monitor.counts.data as f64 / rings.now().since(start).as_secs_f64();
        rings.finish();
        (rate, longest)
    };
    for (senders, bytes) in [(&[2][..], 100), (&[2, 3], 100), (&[2, 3], 4_000)] {
        let ((alone, _), (beside, longest)) = (run(senders, None), run(senders, Some(bytes)));
        println!("{alone:.0} frames a second alone, {beside:.0} beside round trips of at most {longest:?}");
        // A whole visit takes 5 ms.
        assert!(longest <= Some(ms(3)), "{longest:?}");
        assert!(beside >= 0.8 * alone, "{beside:.0} frames a second instead of {alone:.0}");
    }
}

#[test]
fn large_messages_that_come_one_by_one_leave_in_few_batches_and_within_a_bound() {
    for senders in [1, 3] {
        let mut rings = wide(&Case::of(3));
        let moments = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&moments);
        rings.fault(move |passing| {
            seen.borrow_mut().extend((passing.is_data() && passing.from == 1).then_some(passing.now));
            Fate::Pass
        });
        let repeated = rings.monitor.counts.tokens_again;
        let mut sent = Vec::new();
        for _ in 0..300 {
            for node in (1..=senders).flat_map(|node| [node; 2]) {
                sent.push((rings.now(), rings.send(node, 5_000, Guarantee::Agreed)));
            }
            rings.run_for(STEP * 5);
        }
        let longest = longest_wait(&mut rings, &sent);
        let batches = moments.borrow().chunk_by(|one, next| one == next).count();
        println!("{senders} senders: {batches} batches in 30 ms, at most {longest:?}");
        assert!(batches <= 50, "{senders} senders: {batches} batches");
        assert!(longest <= COLLECTED_MAX, "{senders} senders: {longest:?}");
        assert_eq!(rings.monitor.counts.tokens_again, repeated, "a token that stays is not taken for lost");
        rings.finish();
    }
}

#[test]
fn a_stream_is_not_collected_for_long_beside_another_program_of_its_node() {
    let mut rings = wide(&Case::of(3));
    let longest = converse(&mut rings, 300, 100, |rings, _| _ = rings.send(1, 4_000, Guarantee::Agreed));
    assert!(longest <= HOP * 6, "{longest:?}");
    rings.finish();
}

#[test]
fn messages_that_are_due_are_not_collected_again_between_small_batches() {
    let mut rings = wide(&Case::of(3));
    rings.send(1, 100, Guarantee::Agreed);
    rings.run_for(ms(100));
    let mut sent = Vec::new();
    // Another message comes after each batch.
    while sent.len() < 1_000 {
        let frames = rings.monitor.counts.data;
        sent.push((rings.now(), rings.send(2, 5_000, Guarantee::Agreed)));
        let _ = rings.run_while(STEP * 2, |rings| rings.monitor.counts.data == frames);
    }
    let longest = longest_wait(&mut rings, &sent);
    assert!(longest <= COLLECTED_MAX, "{longest:?}");
    rings.finish();
}

#[test]
fn a_program_that_waits_after_each_burst_seldom_waits_for_a_lull() {
    for messages in [2, 8] {
        let mut rings = wide(&Case::of(3));
        let mut slow = 0;
        for _ in 0..200 {
            let last = (0..messages).fold(0, |_, _| rings.send(2, 5_000, Guarantee::Agreed));
            rings.run_for(STEP);
            slow += u32::from(rings.monitor.delivered_at(2, last).is_none());
            rings.run_until_delivered(ms(10));
        }
        // Besides the checks, some come while the token is away: nine large bursts fill a visit.
        assert!(slow <= 70, "{slow} of 200 bursts of {messages} messages wait");
        rings.finish();
    }
}
