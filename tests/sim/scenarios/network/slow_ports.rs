//! Slow ports under full load: the delay that the ring causes costs no node its membership or its
//! quorum.

use std::time::Duration;

use bytes::Buf as _;
use ipc::message::{Event, Request, Service, cpg};
use protocol::ring::Guarantee;
use sim::{
    network::{Port, Quality},
    seed,
    world::{Options, Seed, Timing, World, matrix::NAMES},
};

fn cluster(seed: Seed, nodes: usize, links: usize) -> World {
    cluster_with(seed, nodes, links, Timing::fast(nodes))
}

fn cluster_with(seed: Seed, nodes: usize, links: usize, timing: Timing) -> World {
    let quorum = Some(votes::Options::default());
    let options = Options {
        timing,
        quorum,
        links,
        ..Options::default()
    };
    let mut world = World::started(seed, NAMES[..nodes].iter().copied(), options);
    world.run_until_operational();
    world.run_for(Duration::from_secs(3));
    world
}

/// The senders queue so many bytes in all.
fn send(world: &mut World, senders: &[&str], bytes: usize) {
    senders.iter().for_each(|name| {
        world.sends(
            name,
            bytes / senders.len() / 10_000,
            10_000,
            Guarantee::Agreed,
        );
    });
}

/// All nodes keep their ring and their quorum for this long.
fn stays_whole(world: &mut World, seconds: u32, case: &str) {
    let (rings, names) = (world.rings_told(), &NAMES[..world.nodes().len()]);
    for _ in 0..seconds * 50 {
        world.run_for(Duration::from_millis(20));
        assert_eq!(
            world.most_rings_since(&rings, names.iter().copied()),
            0,
            "{case}, {}",
            world.now()
        );
        assert!(
            names.iter().all(|name| world.is_quorate(name)),
            "{case}, {}",
            world.now()
        );
    }
}

#[test]
fn no_node_is_evicted_behind_a_slow_port_with_a_deep_queue() {
    for megabits in [1, 7] {
        for (nodes, senders) in [(3, 1..3), (3, 0..3), (4, 0..1), (8, 0..1), (8, 0..8)] {
            let mut world = cluster(seed!(), nodes, 1);
            world.network().set_port(
                0,
                Port {
                    bits_per_second: megabits * 1_000_000,
                    queue_bytes: 1_500_000,
                },
            );
            let case = format!("{megabits} Mbit/s, {senders:?} of {nodes}");
            send(&mut world, &NAMES[senders], 3_000_000);
            stays_whole(&mut world, 20, &case);
            world.heal();
            world.finish();
        }
    }
}

#[test]
fn a_window_from_a_faster_time_does_not_flood_a_slow_port() {
    let mut world = cluster(seed!(), 3, 1);
    send(&mut world, &NAMES[1..3], 4_000_000);
    stays_whole(&mut world, 2, "fast");
    world.network().set_port(
        0,
        Port {
            bits_per_second: 1_000_000,
            queue_bytes: 1_500_000,
        },
    );
    send(&mut world, &NAMES[1..3], 1_000_000);
    stays_whole(&mut world, 10, "slow");
    world.finish();
}

/// A cluster under full load in which the port of node a has just dropped to this rate, on all
/// links.
fn slowed_down(
    seed: Seed,
    (nodes, links): (usize, usize),
    senders: &[&str],
    bits_per_second: u64,
) -> World {
    // With two links, the token can wait on the second one after the frames have drained from the
    // first. Nothing shows that queue, so only the default timeouts outlast it.
    let timing = match links {
        1 => Timing::fast(nodes),
        _ => Timing::compatible(Duration::from_secs(3)),
    };
    let mut world = cluster_with(seed, nodes, links, timing);
    // The congestion windows grow meanwhile.
    for _ in 0..15 * nodes {
        for name in senders {
            let node = world.nodes()[world.index(name)]
                .executive
                .as_ref()
                .expect("it runs");
            if node.inspect().ring().queued_bytes() < 600_000 {
                send(&mut world, &[name], 300_000);
            }
        }
        world.run_for(Duration::from_micros(500));
    }
    (0..links).for_each(|link| {
        world.link(link).set_port(
            0,
            Port {
                bits_per_second,
                queue_bytes: 1_500_000,
            },
        );
    });
    world
}

#[test]
fn no_node_is_evicted_when_its_port_suddenly_becomes_slow_under_full_load() {
    let cases = [
        (2, 0..2),
        (3, 1..3),
        (3, 0..3),
        (4, 0..1),
        (8, 0..1),
        (8, 1..8),
    ];
    for ((nodes, senders), links) in cases
        .into_iter()
        .flat_map(|case| [(case.clone(), 1), (case, 2)])
    {
        let case = format!("{senders:?} of {nodes}, {links} links");
        let mut world = slowed_down(seed!(), (nodes, links), &NAMES[senders], 1_000_000);
        let (rings, names, mut queued) = (world.rings_told(), &NAMES[..nodes], Duration::ZERO);
        for _ in 0..1_250 {
            world.run_for(Duration::from_millis(20));
            queued = queued.max(world.link(0).drained_at().since(world.now()));
            assert_eq!(
                world.most_rings_since(&rings, names.iter().copied()),
                0,
                "{case}, {}",
                world.now()
            );
            // The lease of node a may expire, and with it that of a node that needs its vote.
            assert!(
                nodes == 2 || names[1..].iter().all(|name| world.is_quorate(name)),
                "{case}"
            );
        }
        println!("{case}: a queue of {queued:?}");
        assert!(
            queued > world.options.timing.token_timeout * 3 / 2,
            "{case}: a queue of only {queued:?}"
        );
        assert!(world.is_quorate("a"), "{case}");
        world.heal();
        world.finish();
    }
}

/// Three sites with a round trip of 20 ms. Returns the bytes that the senders have got rid of in
/// the last second of full load.
fn fill_long_path(world: &mut World, senders: &[&str]) -> usize {
    let long = Quality {
        delay: Duration::from_millis(10),
        ..Quality::default()
    };
    for (from, to) in [(0, 1), (0, 2), (1, 2)] {
        world.network().set_path(from, to, long);
        world.network().set_path(to, from, long);
    }
    // A ring knows the shortest rotation that it has ever had.
    world.crash("a");
    world.restart("a");
    world.run_for(Duration::from_secs(5));
    let mut sent = 0;
    for step in 0..400 {
        for name in senders {
            let node = world.nodes()[world.index(name)].executive.as_ref();
            if node.expect("it runs").inspect().ring().queued_bytes() < 1_200_000 {
                send(world, &[name], 300_000);
                sent += if step < 200 { 0 } else { 300_000 };
            }
        }
        world.run_for(Duration::from_millis(5));
    }
    sent
}

#[test]
fn a_long_path_is_filled_and_may_then_become_slow() {
    for senders in [1..2, 1..3] {
        let mut world = cluster(seed!(), 3, 1);
        let bytes = fill_long_path(&mut world, &NAMES[senders]);
        // 256 frames in a rotation would be 12 MB.
        assert!(bytes > 20_000_000, "{bytes} bytes in a second");
        let rings = world.rings_told();
        let slow = Port {
            bits_per_second: 1_000_000,
            queue_bytes: 1_500_000,
        };
        world.network().set_port(0, slow);
        for _ in 0..1_500 {
            world.run_for(Duration::from_millis(20));
            assert!(world.is_quorate("b") && world.is_quorate("c"));
        }
        assert_eq!(world.most_rings_since(&rings, ["a", "b", "c"]), 0);
        world.heal();
        world.finish();
    }
}

#[test]
fn a_full_long_path_queues_one_window_at_most_and_costs_no_receiver_its_quorum() {
    // Node c passes the token to the slow node, so frames that follow the token would add up there.
    for (senders, phase_ms) in [(1..2, 0), (2..3, 0), (1..3, 0), (1..3, 10), (1..3, 20)] {
        let senders = &NAMES[senders];
        let case = format!("{senders:?}, {phase_ms} ms into the rotation");
        let patient = Timing::compatible(Duration::from_millis(3_650));
        let mut world = cluster_with(seed!(), 3, 1, patient);
        fill_long_path(&mut world, senders);
        world.run_for(Duration::from_millis(phase_ms));
        send(&mut world, senders, 900_000);
        let slow = Port {
            bits_per_second: 1_000_000,
            queue_bytes: 2_500_000,
        };
        world.network().set_port(0, slow);
        world.run_for(Duration::from_millis(100));
        let queued = world.link(0).drained_at().since(world.now());
        // 512 full frames take 6.1 s.
        assert!(
            (3_000..6_300).contains(&queued.as_millis()),
            "{case}: {queued:?}"
        );
        stays_whole(&mut world, 20, &case);
    }
}

#[test]
fn the_wait_for_a_queue_is_bounded() {
    // The queue would take a minute.
    let mut world = slowed_down(seed!(), (3, 1), &NAMES[1..3], 100_000);
    let timeout = world.options.timing.token_timeout;
    let took = world.run_until_that("b and c go on", timeout * 18, |world| {
        world.members_at("b") == ["b", "c"]
    });
    assert!(took > timeout * 15, "{took:?}");
}

#[test]
fn a_slow_port_under_full_load_does_not_delay_the_failover_after_a_crash() {
    for crashes in ["a", "c"] {
        let mut world = cluster(seed!(), 4, 1);
        world.network().set_port(
            0,
            Port {
                bits_per_second: 1_000_000,
                queue_bytes: 1_500_000,
            },
        );
        send(&mut world, &NAMES[..3], 3_000_000);
        stays_whole(&mut world, 3, "slow");
        world.crash(crashes);
        let bound = world.options.timing.token_timeout * 3 / 2;
        world.run_until_that("a ring of three", bound, |world| {
            world.members_at("b").len() == 3
        });
        world.heal();
        world.finish();
    }
}

#[test]
fn a_second_link_does_not_hide_the_queue_of_the_first() {
    for (megabits, delay) in [(10, 10), (5, 0), (3, 0), (2, 0), (1, 0)] {
        let mut world = cluster(seed!(), 3, 2);
        world.quality(Quality {
            delay: Duration::from_millis(delay),
            ..Quality::default()
        });
        let port = Port {
            bits_per_second: megabits * 1_000_000,
            queue_bytes: 1_500_000,
        };
        (0..2).for_each(|link| world.link(link).set_port(0, port));
        send(&mut world, &NAMES[1..3], 4_000_000);
        // Below 3 Mbit/s, the first batches take so long that the token is sent over the other
        // link.
        for second in 0..15 {
            stays_whole(&mut world, 1, "two links");
            let queued = world
                .link(0)
                .drained_at()
                .max(world.link(1).drained_at())
                .since(world.now());
            assert!(
                queued <= Duration::from_millis(400) || megabits < 3,
                "{megabits} Mbit/s, second {second}: {queued:?}"
            );
        }
        world.heal();
        world.finish();
    }
}

/// A rotation takes 80 ms, so a message waits 40 ms for the token, and needs 10 ms to its receiver.
/// Relayed from member to member, it would need 70 ms to the last one.
#[test]
fn a_steady_flow_between_sites_is_not_relayed() {
    let options = Options {
        quality: Quality {
            delay: Duration::from_millis(10),
            ..Quality::default()
        },
        ..Options::default()
    };
    let mut world = World::started(seed!(), NAMES[..8].iter().copied(), options);
    world.run_until_operational();
    let [sender, receiver] = [0, 7].map(|node| {
        let client = world.open(node, Service::Cpg, 7).expect("it runs");
        let join = cpg::Request::Join {
            group: cpg::GroupName::new(b"steady"),
            pid: 7,
            flags: 0,
        };
        world.request(client, Request::Cpg(join));
        client
    });
    world.run_for(Duration::from_secs(1));
    let mut latencies_ms = Vec::new();
    for now_ms in 0..3_000_u32 {
        let multicast = cpg::Request::Multicast {
            guarantee: 2,
            message: now_ms.to_be_bytes().repeat(16).into(),
        };
        world.request(sender, Request::Cpg(multicast));
        world.run_for(Duration::from_millis(1));
        while let Some(event) = world.read_event(receiver) {
            if let Event::Cpg(cpg::Event::Deliver { mut message, .. }) = event {
                latencies_ms.push(now_ms - message.get_u32());
            }
        }
    }
    latencies_ms.sort_unstable();
    let median = latencies_ms[latencies_ms.len() / 2];
    assert!(median <= 56, "{median} ms");
}
