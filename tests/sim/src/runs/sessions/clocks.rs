//! Directed runs for the rules that involve wall clocks. Each one detects a mutant.

use std::time::Duration;

use super::{Process, Run, Shape};
use crate::node::WallClock;

const SECOND: Duration = Duration::from_secs(1);
const FOREVER: Duration = Duration::from_secs(1_000);

/// A cluster is restored. Only one clock is set, and only after the daemons have started.
///
/// # Panics
/// If a token falls.
pub fn restore_with_one_clock() {
    for right in 0..3 {
        let mut run = Run::new(0, Shape::Fixed, 3);
        run.set_clocks_right();
        run.processes.push(Process::new(0, "x", 1_000, FOREVER));
        run.run_for(4 * SECOND);
        run.replace_machines(0..3);
        run.processes[0].frozen_until = run.world.now() + 5 * SECOND;
        (0..3).for_each(|node| run.world.set_wall_clock(node, WallClock::Unset));
        run.repair();
        run.run_for(4 * SECOND);
        run.world.set_wall_clock(right, WallClock::RIGHT);
        run.run_for(4 * SECOND);
        assert_eq!(
            (run.check_histories(), run.grants()),
            (Ok(()), vec![2]),
            "locks"
        );
    }
}

/// Clients with ever longer timeouts cause one reservation each, while the clocks are paused.
///
/// # Panics
/// If that skips tokens, which on fast disks would take them ahead of running clocks.
pub fn frequent_reservations() {
    let mut run = Run::new(0, Shape::Fixed, 3);
    for seconds in 1..=10 {
        run.processes = vec![Process::new(0, "x", seconds * 1_000, FOREVER)];
        run.run_for(3 * SECOND);
        assert_eq!(
            run.processes[0].tenures[0].token,
            u64::from(seconds),
            "locks"
        );
        run.processes[0].kill(&mut run.world);
    }
}

/// Two clients wait on a node that is cut off, and a third one claims elsewhere. No clock is set.
///
/// # Panics
/// If the third one overtakes.
pub fn waiters_of_an_absent_node() {
    serve_in_order(Run::new(0, Shape::Fixed, 3), &[0, 2, 2], &[1]);
}

/// Clients claim on both sides of a partition.
///
/// # Panics
/// If they are not served by the times of their claims.
pub fn waiters_on_both_sides() {
    let mut run = Run::new(0, Shape::Fixed, 3);
    run.set_clocks_right();
    serve_in_order(run, &[0], &[1, 1, 2, 0, 2]);
}

/// Clients claim on these nodes, `before` and `during` a partition that isolates the last node.
fn serve_in_order(mut run: Run, before: &[usize], during: &[usize]) {
    for (index, node) in before.iter().chain(during).enumerate() {
        if index == before.len() {
            run.world.cut(["a", "b"], ["c"]);
            run.run_for(4 * SECOND);
        }
        run.processes.push(Process::new(*node, "x", 8_000, FOREVER));
        run.run_for(2 * SECOND);
    }
    run.world.heal();
    run.run_for(15 * SECOND);
    assert_eq!(run.check_histories(), Ok(()), "locks");
    for index in 0..run.processes.len() {
        assert!(
            run.processes[index].holds(run.world.now()),
            "locks: {:?}",
            run.grants()
        );
        run.processes[index].kill(&mut run.world);
        run.run_for(SECOND);
    }
}
