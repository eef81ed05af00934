//! Clients that wait for each of their messages, beside clients that stream: no stream keeps them
//! waiting for long.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::rings::{Case, HOP, Rings, cases};

use super::{FRAME_BYTES, QUEUE_BYTES, ms};

/// The streams send after each such time.
const STEP: Duration = Duration::from_micros(20);

/// A ring with the daemon's default window.
fn wide(case: &Case) -> Rings {
    let case = case
        .clone()
        .tweak(|_, settings| sim::world::set_default_window(settings));
    Rings::formed(&case)
}

/// A client on node 1 sends `count` messages of so many bytes, each when it has got the one before.
/// `stream` gets the number of each step meanwhile. Returns the longest round trip, without the
/// first four: they show the node how the client sends.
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
            assert!(
                rings.now().since(start) < ms(1_000),
                "the message is not delivered"
            );
            stream(rings, step);
            rings.run_for(STEP);
            step += 1;
        }
        trips.push(rings.now().since(start));
    }
    trips.into_iter().skip(4).max().expect("several messages")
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
                (2..=case.nodes.min(3))
                    .for_each(|node| _ = rings.send(node, 100, Guarantee::Agreed));
            }
        });
        println!("{case:?}: at most {longest:?}");
        assert!(
            longest <= 2 * HOP * 3 / 2 * case.nodes + STEP,
            "{case:?}: {longest:?}"
        );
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
        assert!(
            longest <= 2 * HOP * 3 / 2 * case.nodes + STEP,
            "{case:?}: {longest:?} is more than two rotations"
        );
        rings.finish();
    }
}

#[test]
fn on_a_full_network_an_interactive_program_waits_for_four_rotations_and_the_network_stays_full() {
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
        println!(
            "{alone:.0} frames a second alone, {beside:.0} beside round trips of at most {longest:?}"
        );
        // Congestion control keeps a rotation near 5 ms, and the frames before the message may
        // follow the token by as much. If the streams fill `window_size`, a longer message needs
        // two visits. The proof that all have it takes up to two more.
        assert!(
            longest <= Some(ms(if bytes > FRAME_BYTES { 34 } else { 22 })),
            "{longest:?}"
        );
        assert!(
            beside >= 0.8 * alone,
            "{beside:.0} frames a second instead of {alone:.0}"
        );
    }
}

#[test]
fn a_stream_delays_another_program_of_its_node_by_at_most_one_token_hold() {
    let mut rings = wide(&Case::of(3));
    let longest = converse(&mut rings, 300, 100, |rings, _| {
        _ = rings.send(1, 4_000, Guarantee::Agreed);
    });
    assert!(longest <= ms(1) + HOP * 3 / 2 * 3 * 2, "{longest:?}");
    rings.finish();
}
