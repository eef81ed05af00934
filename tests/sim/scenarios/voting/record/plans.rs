//! Pairs whose outcome needs one rule of the arbiters' record. The mutation tests run them, too.

use std::time::Duration;

use sim::{
    arbitration::{cluster, fail_over, options},
    seed,
    sessions::{Process, Run, Shape},
    world::World,
};

/// Longer than any wait for a grant or a lease.
pub(crate) const LONG: Duration = Duration::from_secs(20);

/// A pair in which node a has worked alone, and then lost power. Node b starts again.
pub(crate) fn outdated_node(arbiters: &[usize]) -> World {
    let mut world = cluster(seed!(), 2, options(2, arbiters));
    world.power_off(1);
    fail_over(&mut world, &["a"]);
    world.power_off(0);
    power_on(&mut world, 1);
    world.run_for(LONG);
    world
}

pub(crate) fn power_on(world: &mut World, node: usize) {
    world.set_powered(node, true);
    world.start(node);
}

/// If node a worked with the grant alone, a power loss of the arbiter would make b current again.
pub(crate) fn a_half_waits_for_the_arbiters_disk() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    let both = world.quorate_in(0);
    world.arbiters.disks[0].delay = Duration::from_secs(3);
    world.crash("b");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.stored_current(0), [1, 2]);
    assert_eq!(world.quorate_in(0), both, "it has only the old view");
    fail_over(&mut world, &["a"]);
    assert_eq!(world.stored_current(0), [1]);
}

/// If node b took over and restarted, it would issue the fencing tokens of node a again.
pub(crate) fn a_node_that_cannot_store_the_last_tokens_is_not_current() {
    let mut run = Run::new(0, Shape::Arbiter, 2);
    run.run_for(LONG);
    run.world.power_off(1);
    run.processes
        .push(Process::new(0, "x", 4_000, Duration::from_millis(100)));
    run.run_for(LONG);
    assert!(run.grants()[0] > 0);
    power_on(&mut run.world, 1);
    run.world.hang_disk("b");
    run.run_for(LONG);
    assert!(run.world.is_quorate("b"));
    assert_eq!(run.world.stored_current(0), [1]);
    run.world.fix_disks();
    run.run_for(Duration::from_secs(1));
    assert_eq!(run.world.stored_current(0), [1, 2]);
}
