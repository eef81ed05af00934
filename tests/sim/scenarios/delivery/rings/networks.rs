//! Real networks: distant members, slow ports and packet loss.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    network::{Port, Quality},
    rings::{Case, HOP, Rings},
};

use super::{FRAME_BYTES, ms, saturate};

/// A ring with the daemon's default window, on a network with this one-way delay and loss.
fn ring(nodes: u32, delay: Duration, loss: u32) -> Rings {
    let case = Case::of(nodes).tweak(|_, settings| sim::world::set_default_window(settings));
    let mut rings = Rings::formed(&case);
    rings.network().set_base(Quality {
        delay,
        jitter: HOP / 4,
        loss,
        ..Quality::default()
    });
    // The ring forms again, on that network.
    rings.with(1, protocol::ring::Ring::gather);
    rings.run_for(ms(1_500));
    rings
}

/// The senders send single messages at random times, each so many in a second. Returns the median
/// time until another node has delivered one, in one-way delays. The first three seconds do not
/// count.
fn median_latency(rings: &mut Rings, senders: &[u32], per_second: u32) -> f64 {
    let (mut rng, start, mut sent) = (rings.rng().fork(), rings.now(), Vec::new());
    let interval = Duration::from_secs(1) / per_second / senders.len() as u32;
    while sent.len() < 200 || rings.now().since(start) < ms(5_000) {
        let sender = *rng.pick(senders);
        let id = rings.send(sender, 64, Guarantee::Agreed);
        sent.extend((rings.now().since(start) >= ms(3_000)).then_some((sender, rings.now(), id)));
        rings.run_for(rng.duration(interval / 2..interval * 3 / 2));
    }
    median_of(rings, sent)
}

/// The same median for these messages, each with its sender and the time of sending.
fn median_of(rings: &mut Rings, sent: Vec<(u32, protocol::Instant, u64)>) -> f64 {
    rings.run_until_delivered(ms(2_000));
    let mut times = Vec::new();
    for (sender, at, id) in sent {
        let others = rings.running().into_iter().filter(|&node| node != sender);
        times.extend(others.map(|node| {
            rings
                .monitor
                .delivered_at(node, id)
                .expect("delivered")
                .since(at)
        }));
    }
    times.sort();
    times[times.len() / 2].div_duration_f64(rings.network().base().delay)
}

/// The bound for that median with one sender. The token waits there, but goes round once after each
/// message. If the next one comes sooner, it waits for half a rotation on average.
fn latency_max(nodes: u32, delay: Duration, per_second: u32) -> f64 {
    if 2 * nodes * delay * per_second < Duration::from_secs(1) {
        1.3
    } else {
        1.3 + 0.6 * f64::from(nodes)
    }
}

#[test]
fn the_messages_of_one_sender_wait_only_for_the_proof_of_the_one_before() {
    for (nodes, delay, loss) in [
        (3, 1, 0),
        (3, 10, 0),
        (8, 1, 0),
        (8, 10, 0),
        (3, 1, 10),
        (3, 10, 10),
    ] {
        for per_second in [3, 50, 1_000] {
            let mut rings = ring(nodes, ms(delay), loss);
            let latency = median_latency(&mut rings, &[2], per_second);
            println!("{nodes} nodes, {delay} ms, loss {loss}, {per_second} a second: {latency:.2}");
            assert!(
                latency <= latency_max(nodes, ms(delay), per_second),
                "{nodes} nodes, {delay} ms, loss {loss}, {per_second} a second: {latency:.2}"
            );
            rings.finish();
        }
    }
}

#[test]
fn a_member_that_sends_alone_soon_after_all_others_holds_the_token() {
    for (nodes, per_second, count) in [(3, 3, 8), (3, 50, 68), (8, 50, 68), (8, 1_000, 1_332)] {
        let mut rings = ring(nodes, ms(10), 0);
        (1..=nodes).for_each(|node| _ = rings.send(node, 64, Guarantee::Agreed));
        rings.run_until_delivered(ms(2_000));
        let send = |_| {
            let sent = (2, rings.now(), rings.send(2, 64, Guarantee::Agreed));
            rings.run_for(Duration::from_secs(1) / per_second);
            sent
        };
        // As in the benchmark, the first quarter does not count.
        let sent = Vec::from_iter((0..count).map(send)).split_off(count / 4);
        let latency = median_of(&mut rings, sent);
        assert!(
            latency <= latency_max(nodes, ms(10), per_second),
            "{nodes} nodes, {per_second} a second: {latency:.2}"
        );
        rings.finish();
    }
}

#[test]
fn distant_clients_that_wait_for_their_own_messages_send_one_in_each_rotation() {
    for (nodes, delay) in [(2, ms(1)), (3, ms(1)), (3, ms(10)), (5, ms(3))] {
        let mut rings = ring(nodes, delay, 0);
        let send = |rings: &mut Rings, node| rings.send(node, 64, Guarantee::Agreed);
        let mut last = Vec::from_iter((1..=nodes).map(|node| send(&mut rings, node)));
        let (end, mut count) = (rings.now() + 50 * nodes * delay, 0);
        while rings.now() < end {
            // A client needs this long at most for its answer.
            rings.run_for(Duration::from_micros(100));
            for (node, id) in (1..).zip(&mut last) {
                if rings.monitor.delivered_at(node, *id).is_some() {
                    *id = send(&mut rings, node);
                    count += 1;
                }
            }
        }
        assert!(count >= 40 * nodes, "{nodes} nodes, {delay:?}: {count}");
        rings.finish();
    }
}

#[test]
fn a_distant_stream_gets_its_messages_back_within_three_rotations() {
    for (nodes, delay) in [(3, ms(1)), (3, ms(10)), (5, ms(3))] {
        let mut rings = ring(nodes, delay, 0);
        let mut sent = Vec::new();
        for _ in 0..5_000 {
            sent.push((rings.now(), rings.send(1, 64, Guarantee::Agreed)));
            rings.run_for(Duration::from_micros(200));
        }
        rings.run_until_delivered(ms(2_000));
        let wait = |&(at, id)| {
            rings
                .monitor
                .delivered_at(1, id)
                .expect("delivered")
                .since(at)
        };
        let longest = sent[2_500..4_500].iter().map(wait).max().expect("some");
        let rotation = nodes * (delay + HOP / 2);
        assert!(
            longest <= 3 * rotation,
            "{nodes} nodes, {delay:?}: {longest:?}"
        );
        rings.finish();
    }
}

#[test]
fn distant_members_that_take_turns_wait_about_one_rotation() {
    for (nodes, per_second) in [(3, 3), (3, 50), (8, 3), (8, 50)] {
        let mut rings = ring(nodes, ms(10), 0);
        let latency = median_latency(&mut rings, &Vec::from_iter(1..=nodes), per_second);
        println!("{nodes} nodes, {per_second} a second: {latency:.2}");
        // Half a rotation for the token, and half a rotation behind the receiver's own message.
        assert!(
            latency <= 1.1 * (1.0 + f64::from(nodes)),
            "{nodes} nodes, {per_second}: {latency:.2}"
        );
        rings.finish();
    }
}

/// The share of a port's rate that `copies` of the ring's new frames fill, and the longest rotation
/// from the start of the load on.
fn load(rings: &mut Rings, senders: &[u32], port: Port, copies: u32) -> (f64, Duration) {
    let since = rings.monitor.visits.len();
    saturate(rings, senders, ms(1_500));
    let (before, time) = (rings.monitor.counts.data, ms(2_000));
    saturate(rings, senders, time);
    let bits =
        (rings.monitor.counts.data - before) * u64::from(copies) * (FRAME_BYTES as u64 + 80) * 8;
    let visits = rings.monitor.visits[since..]
        .iter()
        .filter(|visit| visit.node == 1);
    let visits = Vec::from_iter(visits.map(|visit| visit.at));
    let longest = visits
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .max()
        .expect("the token moves");
    (
        bits as f64 / time.as_secs_f64() / port.bits_per_second as f64,
        longest,
    )
}

#[test]
fn the_ring_fills_a_slow_port_and_keeps_its_queue_short() {
    let mut missed = Vec::new();
    for megabits in short_or(vec![1, 10], vec![1, 10, 100]) {
        // The port is that of node 1. If that sends, each frame passes it once for each other node.
        for (nodes, senders, copies) in [
            (3, &[2][..], 1),
            (3, &[2, 3], 1),
            (4, &[1], 3),
            (8, &[2, 3, 4, 5, 6, 7, 8], 1),
        ] {
            for (delay, queue_bytes) in [(HOP, 1_500_000), (ms(10), 1_500_000), (HOP, 30_000)] {
                let port = Port {
                    bits_per_second: megabits * 1_000_000,
                    queue_bytes,
                };
                let mut rings = ring(nodes, delay, 0);
                rings.network().set_port(1, port);
                let (share, longest) = load(&mut rings, senders, port, copies);
                let result = format!(
                    "{port:?}, {delay:?}, {senders:?} of {nodes}: {share:.2}, rotation {longest:?}"
                );
                println!("{result}");
                // At 100 Mbit/s, `window_size` limits a distant ring, and a single batch overflows
                // the short queue.
                let least = if megabits == 100 && (delay > HOP || queue_bytes < 100_000) {
                    0.3
                } else {
                    0.75
                };
                missed.extend(
                    (share < least || longest > ms(700) || rings.monitor.rings_most() > 2)
                        .then_some(result),
                );
                rings.finish();
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn a_late_sender_gets_its_share_of_a_slow_port() {
    // In the last case, the path has become longer since the ring was formed.
    for (formed, delay) in [(HOP, HOP), (ms(1), ms(1)), (ms(10), ms(10)), (HOP, ms(10))] {
        let mut rings = ring(3, formed, 0);
        let quality = Quality {
            delay,
            jitter: delay / 10,
            ..Quality::default()
        };
        rings.network().set_base(quality);
        rings.network().set_port(
            1,
            Port {
                bits_per_second: 10_000_000,
                queue_bytes: 1_500_000,
            },
        );
        saturate(&mut rings, &[2], ms(2_000));
        saturate(&mut rings, &[2, 3], ms(3_000));
        let since = rings.monitor.visits.len();
        saturate(&mut rings, &[2, 3], ms(1_000));
        let visits = &rings.monitor.visits[since..];
        let [early, late] = [2, 3].map(|node| {
            visits
                .iter()
                .filter(|v| v.node == node)
                .map(|v| v.fresh)
                .sum::<u64>()
        });
        assert!(
            early.min(late) * 3 >= early.max(late) * 2,
            "{formed:?}, {delay:?}: {early} and {late} frames"
        );
        rings.finish();
    }
}

#[test]
fn random_loss_is_not_taken_for_congestion() {
    let frames = [0, 10].map(|loss| {
        let mut rings = ring(3, ms(1), loss);
        saturate(&mut rings, &[2], ms(300));
        let frames = rings.monitor.counts.data;
        rings.finish();
        frames
    });
    assert!(frames[1] * 3 >= frames[0] * 2, "{frames:?}");
}
