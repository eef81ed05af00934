//! Large clusters: 32 nodes in each run of the tests, and 64 and 128 with `DEEP=1`. They must work
//! without any tuning for their size. The tests print how long each step takes in virtual time, and
//! how long the test takes: with 64 nodes some seconds, and with 128 nodes some minutes.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::is_deep,
    seed,
    world::{
        Options, Seed, World,
        matrix::{Case, Matrix},
    },
};

fn large(seed: Seed) -> Matrix {
    Matrix::new(seed)
        .nodes(if is_deep() { vec![64, 128] } else { vec![32] })
        .losses([0])
}

/// Plays a scenario and prints the real time that it takes for each size.
fn play(seed: Seed, scenario: impl Fn(&Case)) {
    large(seed).play(|case| {
        let start = std::time::Instant::now();
        scenario(case);
        println!(
            "{} nodes: the test took {:.1} s",
            case.nodes,
            start.elapsed().as_secs_f64()
        );
    });
}

/// Starts all nodes at once, and waits for one ring. Returns the time that this took, too.
fn cold_start(case: &Case) -> (World, Duration) {
    let mut world = case.daemons(Options::default());
    world.start_all();
    let took = world.run_until_operational();
    // After this, the start causes no more changes, and delays no failure detection.
    world.run_for(start_grace(case).max(Duration::from_secs(5)));
    (world, took)
}

/// For this long after its start, a node may be busy with its handshakes, and is not evicted for
/// its silence. See `docs/decisions/0026-large-clusters.md`.
fn start_grace(case: &Case) -> Duration {
    let above_small = u32::try_from(case.nodes - 16).expect("few nodes");
    Duration::from_millis(160) * above_small
}

/// Every client sends a message, and all get all of them.
fn check_works(world: &mut World) {
    world.each_sends(1, Guarantee::Safe);
    world.run_until_delivered();
    world.check_invariants();
}

#[test]
fn a_large_cluster_starts_loses_a_quarter_at_once_and_takes_it_back() {
    play(seed!(), |case| {
        let (mut world, formed) = cold_start(case);
        check_works(&mut world);
        // A rack: every fourth node, with the representative.
        let rack: Vec<&str> = case.names().iter().copied().step_by(4).collect();
        let rest: Vec<&str> = case
            .names()
            .iter()
            .copied()
            .filter(|name| !rack.contains(name))
            .collect();
        let before = world.rings_told();
        // Its power fails, so that no machine answers for it.
        world.options.closed_ports = false;
        rack.iter().for_each(|name| world.crash(name));
        let lost = world.run_until_operational();
        check_works(&mut world);
        rack.iter().for_each(|name| world.restart(name));
        let back = world.run_until_operational();
        check_works(&mut world);
        let changes = world.most_rings_since(&before, rest.iter().copied());
        println!(
            "{} nodes: one ring after {formed:?}; a quarter replaced after {lost:?}, and back after {back:?}; {changes} \
             changes",
            case.nodes
        );
        assert!(formed <= FORMED_MAX, "one ring after {formed:?}");
        assert!(
            lost <= eviction_max(&world),
            "a quarter was replaced after {lost:?}"
        );
        assert!(back <= FORMED_MAX, "a quarter was back after {back:?}");
        assert!(
            changes <= 4,
            "{changes} changes for one loss and one return"
        );
    });
}

#[test]
fn one_node_that_comes_and_goes_costs_a_large_cluster_one_change_each_time() {
    play(seed!(), |case| {
        let (mut world, _) = cold_start(case);
        let (victim, rest) = case.names().split_last().expect("many");
        let before = world.rings_told();
        let times = if case.nodes > 64 { 1 } else { 3 };
        let mut evicted_max = eviction_max(&world);
        for _ in 0..times {
            world.crash(victim);
            world.run_until_rings(&[rest], evicted_max);
            // The next time, it dies just after its start.
            evicted_max = evicted_max.max(start_grace(case) + Duration::from_secs(1));
            world.restart(victim);
            world.run_until_rings(&[case.names()], FORMED_MAX);
        }
        let changes = world.most_rings_since(&before, rest.iter().copied());
        println!(
            "{} nodes: {changes} changes for {times} deaths and returns",
            case.nodes
        );
        assert!(
            changes <= 2 * times,
            "{changes} changes for {times} deaths and returns"
        );
        world.run_until_operational();
        check_works(&mut world);
    });
}

#[test]
fn one_node_that_hears_half_of_a_large_cluster_is_left_out_once() {
    play(seed!(), |case| {
        let (mut world, _) = cold_start(case);
        let (deaf, rest) = case.names().split_last().expect("many");
        let before = world.rings_told();
        rest.iter()
            .step_by(2)
            .for_each(|name| world.cut_one_way(name, deaf));
        let took = world.run_until_rings(&[rest], 10 * FORMED_MAX);
        world.rings_stay_for(Duration::from_secs(if case.nodes > 64 { 3 } else { 10 }));
        let changes = world.most_rings_since(&before, rest.iter().copied());
        println!(
            "{} nodes: left out after {took:?}, with {changes} changes",
            case.nodes
        );
        assert!(took <= eviction_max(&world), "left out after {took:?}");
        assert!(changes <= 2, "{changes} changes to leave out one node");
        world.heal();
        world.run_until_rings(&[case.names()], Duration::from_secs(60));
        world.run_until_operational();
        check_works(&mut world);
    });
}

fn eviction_max(world: &World) -> Duration {
    world.options.timing.peer_timeout + Duration::from_secs(4)
}

/// The longest time until a large ring has formed.
const FORMED_MAX: Duration = Duration::from_secs(5);
