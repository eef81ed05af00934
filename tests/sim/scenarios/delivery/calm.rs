//! Rings without load: they must cost next to nothing, find a dead member in time, and find no dead
//! member where there is none.

use std::time::Duration;

use sim::{
    effort::{is_deep, short_or},
    network::Quality,
    seed,
    world::{
        Options, World,
        matrix::{Case, Matrix},
    },
};

/// After this time, the start causes no more pings and no more changes.
const START: Duration = Duration::from_secs(10);

/// An idle ring, with the daemon's settings and without clients that send.
fn idle(case: &Case, options: Options) -> World {
    case.daemons_at_rest(
        Options {
            groups: Vec::new(),
            ..options
        },
        START,
    )
}

/// Checks how many datagrams each node of an idle ring sends in a second, on average over half a
/// minute.
fn is_cheap(matrix: &Matrix, links: usize) {
    matrix.play(|case| {
        let mut world = idle(
            case,
            Options {
                links,
                ..Options::default()
            },
        );
        let (before, rings) = (world.datagrams_sent(), world.rings_told());
        world.run_for(Duration::from_secs(SECONDS));
        let sent = world.datagrams_sent();
        let sent: Vec<u64> = sent
            .iter()
            .zip(&before)
            .map(|(now, before)| (now - before).div_ceil(SECONDS))
            .collect();
        let most = sent.iter().max().copied().unwrap_or_default();
        println!(
            "{} nodes, {links} links: at most {most} datagrams a second from a node",
            case.nodes
        );
        assert!(
            most <= DATAGRAMS_MAX + link_checks(&world),
            "datagrams a second from each node: {sent:?}"
        );
        assert_eq!(
            world.most_rings_since(&rings, case.names().iter().copied()),
            0
        );
    });
}

/// The pings a second with which a node notices a dead redundant link in time (decision 0015): three
/// on each link within that time. `fast` makes no such promise, and needs none.
fn link_checks(world: &World) -> u64 {
    let Options { links, timing, .. } = world.options;
    if links == 1 {
        return 0;
    }
    let pings = 3 * links * (world.nodes().len() - 1);
    let time = timing.ping.timeout - timing.ping.interval;
    (pings as f64 / time.as_secs_f64()) as u64
}

#[test]
fn an_idle_node_sends_few_datagrams_in_a_ring_of_any_size() {
    is_cheap(&Matrix::new(seed!()).nodes([3, 8, 32]).losses([0]), 1);
}

#[test]
fn an_idle_node_sends_few_datagrams_in_a_ring_of_sixty_four() {
    is_cheap(&Matrix::new(seed!()).nodes([64]).losses([0]), 1);
}

#[test]
fn an_idle_node_with_two_links_sends_few_datagrams() {
    is_cheap(&Matrix::new(seed!()).nodes([3, 8, 32]).losses([0]), 2);
}

/// Checks how many datagrams each node has sent in a second since there were `before`, [`SECONDS`]
/// ago.
#[track_caller]
fn check_cost(world: &World, before: &[u64]) {
    let sent = world.datagrams_sent();
    let most = sent
        .iter()
        .zip(before)
        .map(|(now, before)| (now - before).div_ceil(SECONDS))
        .max();
    println!(
        "{} nodes: at most {most:?} datagrams a second from a node",
        sent.len()
    );
    assert!(
        most <= Some(DATAGRAMS_MAX),
        "{most:?} datagrams a second from a node"
    );
}

/// Every ten seconds, a node tests whether larger packets pass than before. Mostly they do not, and
/// that is no loss.
#[test]
fn an_idle_node_sends_few_datagrams_where_larger_packets_do_not_pass() {
    Matrix::new(seed!()).nodes([3, 8]).losses([0]).play(|case| {
        let mut world = idle(
            case,
            Options {
                netmtu: 9216,
                ..Options::default()
            },
        );
        let usual = Quality {
            size_max: Some(1_472),
            ..world.network_view().base()
        };
        for (from, to) in (0..case.nodes).flat_map(|from| (0..case.nodes).map(move |to| (from, to)))
        {
            world.network().set_path(from, to, usual);
        }
        world.run_for(2 * START);
        let mtus = world
            .nodes()
            .iter()
            .filter_map(|node| node.executive.as_ref())
            .flat_map(|executive| {
                let links = executive.inspect().links().links();
                links
                    .map(|link| link.path_mtu.unwrap_or_default())
                    .collect::<Vec<_>>()
            });
        assert!(
            mtus.into_iter().all(|mtu| (1_484..=1_500).contains(&mtu)),
            "1,500 bytes pass"
        );
        let before = world.datagrams_sent();
        world.run_for(Duration::from_secs(SECONDS));
        check_cost(&world, &before);
    });
}

/// One token comes very late, and others a little. Then the neighbours must not take the network
/// for bad: that would cost many pings, and more late tokens.
#[test]
fn an_idle_ring_stays_cheap_on_a_busy_machine() {
    Matrix::new(seed!()).nodes([3, 8]).losses([0]).play(|case| {
        let mut world = idle(
            case,
            Options {
                links: 2,
                ..Options::default()
            },
        );
        let mut victims = case.names().iter().cycle();
        let mut pause = |world: &mut World, ms| {
            world.pause(
                victims.next().expect("an endless list"),
                Duration::from_millis(ms),
            );
            world.run_for(Duration::from_millis(170));
        };
        (0..5).for_each(|_| pause(&mut world, 100));
        world.run_for(Duration::from_secs(1));
        let (start, before) = (world.now(), world.datagrams_sent());
        while world.now().since(start) < Duration::from_secs(SECONDS) {
            pause(&mut world, 10);
        }
        check_cost(&world, &before);
    });
}

/// One node of an idle ring dies. The survivors must have another ring within `bound`. `is_killed`:
/// only the daemon dies, and its crash notice is sent.
fn finds_the_dead(matrix: &Matrix, is_killed: bool, bound: Duration) {
    matrix.play(|case| {
        let mut world = idle(
            case,
            Options {
                closed_ports: is_killed,
                crash_notifiers: is_killed,
                ..Options::default()
            },
        );
        let victim = world.dice().index(case.nodes);
        let rest: Vec<&str> = case
            .names()
            .iter()
            .copied()
            .filter(|name| *name != case.names()[victim])
            .collect();
        let bound = if is_killed {
            bound
        } else {
            // The survivors time out one after the other, and a large cluster paces the joins that
            // report this (decision 0026).
            let above_small = u32::try_from(case.nodes.saturating_sub(16)).expect("few nodes");
            bound + world.options.timing.peer_timeout + Duration::from_millis(5) * above_small
        };
        world.crash(case.names()[victim]);
        let took = world.run_until_rings(&[&rest], 10 * bound);
        println!(
            "{} nodes, round {}: replaced after {took:?}",
            case.nodes, case.round
        );
        // The new ring needs some rotations, and each hop takes half a millisecond here.
        let bound =
            bound + Duration::from_millis(3) * u32::try_from(case.nodes).expect("few nodes");
        assert!(
            took <= bound,
            "node {} of {} was replaced after {took:?}",
            victim + 1,
            case.nodes
        );
    });
}

/// Small clusters several times, because the moment of the death matters.
fn few() -> u64 {
    if is_deep() { 30 } else { 5 }
}

#[test]
fn a_machine_that_dies_is_out_of_an_idle_ring_within_half_a_second_of_the_timeout() {
    finds_the_dead(
        &Matrix::new(seed!()).nodes([3, 8]).losses([0]).rounds(few()),
        false,
        SILENT_MAX,
    );
    finds_the_dead(
        &Matrix::new(seed!())
            .nodes(short_or(vec![32], vec![32, 64]))
            .losses([0]),
        false,
        SILENT_MAX,
    );
}

#[test]
fn a_daemon_that_is_killed_is_out_of_an_idle_ring_within_half_a_second() {
    finds_the_dead(
        &Matrix::new(seed!()).nodes([3, 8]).losses([0]).rounds(few()),
        true,
        KILLED_MAX,
    );
    finds_the_dead(
        &Matrix::new(seed!())
            .nodes(short_or(vec![32], vec![32, 64]))
            .losses([0]),
        true,
        KILLED_MAX,
    );
}

#[test]
fn ten_minutes_with_a_tenth_of_all_packets_lost_change_no_ring() {
    for links in [1, 2] {
        Matrix::new(seed!())
            .nodes([3, 8])
            .losses([100])
            .play(|case| {
                let mut world = idle(
                    case,
                    Options {
                        links,
                        ..Options::default()
                    },
                );
                world.rings_stay_for(long_time());
            });
    }
}

#[test]
fn ten_minutes_with_a_pause_of_600_ms_every_five_seconds_change_no_ring() {
    Matrix::new(seed!()).nodes([3, 8]).losses([0]).play(|case| {
        let mut world = idle(case, Options::default());
        let (start, rings) = (world.now(), world.rings_told());
        let mut victims = case.names().iter().cycle();
        while world.now().since(start) < long_time() {
            let victim = victims.next().expect("an endless list");
            world.pause(victim, Duration::from_millis(600));
            world.run_for(Duration::from_secs(5));
            let changes = world.most_rings_since(&rings, case.names().iter().copied());
            assert_eq!(
                changes,
                0,
                "changes of the membership at {}, with {victim} paused",
                world.now()
            );
        }
    });
}

/// How long datagrams are counted.
const SECONDS: u64 = 30;
/// Datagrams that an idle node may send in a second.
const DATAGRAMS_MAX: u64 = 20;
/// From the end of the peer timeout.
const SILENT_MAX: Duration = Duration::from_millis(500);
/// The same for the death of a daemon, which its crash notice reports.
const KILLED_MAX: Duration = Duration::from_millis(500);

/// Ten minutes in a full run, and otherwise two.
fn long_time() -> Duration {
    Duration::from_secs(short_or(120, 600))
}
