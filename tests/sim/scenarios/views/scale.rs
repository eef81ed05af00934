//! Large rings. They must form from a cold start and survive the loss of a quarter of the nodes,
//! within the limits that follow from the timers and the number of hops.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    seed,
    world::{Seed, Timing, World},
};

#[test]
fn thirty_two_nodes_form_one_ring_and_survive_the_loss_of_a_quarter() {
    survives(seed!(), 32);
}

#[test]
fn sixty_four_nodes_form_one_ring_and_survive_the_loss_of_a_quarter() {
    survives(seed!(), 64);
}

fn survives(seed: Seed, nodes: usize) {
    let names: Vec<String> = (1..=nodes).map(|number| format!("n{number}")).collect();
    let mut world = World::new(seed, names.iter().map(String::as_str));
    let timing = world.options.timing;
    let formed = world.run_until_operational();
    world.each_sends(2, Guarantee::Safe);
    world.run_until_delivered();
    // Every fourth node, including the representative.
    names.iter().step_by(4).for_each(|name| world.crash(name));
    let replaced = world.run_until_operational();
    world.each_sends(2, Guarantee::Safe);
    world.finish();
    let bounds = (
        timing.listen + membership_bound(timing, nodes),
        membership_bound(timing, nodes),
    );
    println!(
        "{nodes} nodes: one ring after {formed:?} (bound {:?}), a quarter replaced after {replaced:?} (bound {:?})",
        bounds.0, bounds.1
    );
    assert!(
        formed <= bounds.0 && replaced <= bounds.1,
        "{formed:?} and {replaced:?}, bounds {bounds:?}"
    );
}

/// The limit for one change of membership. Detection and agreement take as long as the timers. The
/// commit token makes two rotations and waits for each disk in the first one. Recovery and
/// synchronisation take some more rotations. The sum counts three times, because the ring may have
/// to be formed again.
fn membership_bound(timing: Timing, nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).expect("few nodes");
    let detect = timing.token_timeout;
    let agree = timing.consensus + 2 * timing.join;
    let (commit, rotations) = (nodes * (HOP + DISK) + nodes * HOP, ROTATIONS * nodes * HOP);
    3 * (detect + agree + commit + rotations)
}

/// The simulator's default delay and jitter, and the duration of a turn.
const HOP: Duration = Duration::from_micros(600);
/// The simulator's longest default write.
const DISK: Duration = Duration::from_millis(3);
/// The rotations of recovery and of the sync barrier.
const ROTATIONS: u32 = 6;
