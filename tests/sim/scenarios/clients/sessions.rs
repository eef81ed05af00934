//! Locks and the registry on simulated nodes.
//!
//! `SEEDS` and `FROM` choose the runs of the random test. `TRACE=1` shows one.

use std::time::Duration;

use api::{ClaimEnd, Command, ErrorKind, NodeEvent};
use sim::{
    history::End,
    sessions::{self, Clocks, Process, Run, Shape},
};

const SECOND: Duration = Duration::from_secs(1);
const BRIEFLY: Duration = Duration::from_millis(100);
const FOREVER: Duration = Duration::from_secs(1_000);

#[test]
fn random_histories_are_linearizable_and_make_progress() {
    let number =
        |name, default| std::env::var(name).map_or(default, |it| it.parse().expect("a number"));
    let (from, seeds): (u64, u64) = (number("FROM", 0), number("SEEDS", 45));
    let (mut holders, mut losses, mut failures) = (0, 0, Vec::new());
    let mut disasters = 0;
    for seed in from..from + seeds {
        // The period shares no factor with those by which `play` chooses the cluster.
        let clocks = match seed % 9 {
            0 | 3 => Clocks::Unset,
            6 => Clocks::Wrong,
            _ => Clocks::Right,
        };
        match sessions::play(seed, clocks) {
            Ok(run) => {
                disasters += run.disasters;
                holders += run.grants().iter().sum::<usize>();
                losses += run.processes.iter().map(|it| it.losses).sum::<usize>();
            }
            Err(story) => failures.push(format!("FROM={seed} SEEDS=1: {story}")),
        }
    }
    println!(
        "{seeds} seeds, {} failed: {holders} holders, {losses} lost the lock, {disasters} disasters",
        failures.len()
    );
    assert!(
        failures.is_empty(),
        "{}",
        failures[..failures.len().min(8)].join("\n")
    );
}

/// A client on each node takes the lock briefly, again and again.
fn busy(shape: Shape, nodes: usize) -> Run {
    let mut run = Run::new(0, shape, nodes);
    run.processes = (0..nodes)
        .map(|node| Process::new(node, "x", 4_000, BRIEFLY))
        .collect();
    assert_eq!(progress(&mut run), vec![true; nodes]);
    run
}

/// Three nodes. The clients claim the lock one after the other, and keep it.
fn queued(nodes: &[usize]) -> Run {
    let mut run = Run::new(0, Shape::Fixed, 3);
    for &node in nodes {
        run.processes.push(Process::new(node, "x", 8_000, FOREVER));
        run.run_for(2 * SECOND);
    }
    assert!(holds(&run, 0));
    run
}

fn holds(run: &Run, index: usize) -> bool {
    run.processes[index].holds(run.world.now())
}

/// Which clients get the lock, once the cluster has had time to settle.
fn progress(run: &mut Run) -> Vec<bool> {
    run.run_for(15 * SECOND);
    let before = run.grants();
    run.run_for(3 * SECOND);
    assert_eq!(run.check_histories(), Ok(()));
    run.grants()
        .iter()
        .zip(before)
        .map(|(after, before)| *after > before)
        .collect()
}

#[test]
fn a_holder_and_the_order_of_waiters_outlast_a_short_partition() {
    let mut run = queued(&[0, 2, 0, 1, 2, 1]);
    run.world.cut(["a"], ["b", "c"]);
    run.run_for(3 * SECOND);
    assert_eq!([run.entries(0), run.entries(1)], [2, 4]);
    run.world.heal();
    run.run_for(15 * SECOND);
    assert_eq!(run.entries(0), 6);
    for index in 0..6 {
        assert!(holds(&run, index), "{:?}", run.grants());
        run.processes[index].kill(&mut run.world);
        run.run_for(Duration::from_millis(20));
    }
}

#[test]
fn frozen_clients_delay_the_next_one_by_one_timeout_together() {
    let mut run = queued(&[0, 1, 2, 1]);
    for process in &mut run.processes[..3] {
        process.frozen_until = run.world.now() + FOREVER;
    }
    assert!(run.run_until(8 * SECOND, |run| holds(run, 3)).is_some());
    run.run_for(SECOND);
    assert_eq!(run.entries(0), 1);
    assert_eq!(run.check_histories(), Ok(()));
}

#[test]
fn a_lost_node_delays_only_its_own_locks_and_by_less_than_their_timeout() {
    let mut run = queued(&[0, 1]);
    run.world.power_off(0);
    let has_new_view = |run: &Run| {
        let view = run.world.nodes()[1].quorate_view.as_ref();
        view.is_some_and(|(_, members)| members.len() == 2)
    };
    while !has_new_view(&run) {
        run.run_for(Duration::from_millis(1));
    }
    run.processes.push(Process::new(2, "y", 8_000, FOREVER));
    let took = run
        .run_until(SECOND, |run| holds(run, 2))
        .expect("another name is free");
    assert!(
        run.run_until(8 * SECOND - took, |run| holds(run, 1))
            .is_some()
    );
    assert_eq!(run.check_histories(), Ok(()));
}

#[test]
fn a_node_that_crashes_in_a_loop_does_not_prolong_the_wait() {
    sessions::crash_loop();
}

#[test]
fn a_claim_that_no_other_node_has_heard_is_not_granted() {
    sessions::unheard_claim();
}

#[test]
fn a_release_that_only_a_minority_has_heard_grants_nothing() {
    sessions::unheard_release();
}

#[test]
fn tokens_grow_although_a_reservation_has_reached_no_disk() {
    sessions::lost_reservation();
}

#[test]
fn a_paused_daemon_keeps_its_waiters_and_entries() {
    let mut run = queued(&[0, 1, 2]);
    run.world.pause_node(1, 12 * SECOND);
    run.run_for(20 * SECOND);
    run.processes[0].kill(&mut run.world);
    run.run_for(SECOND);
    assert!(holds(&run, 1));
}

#[test]
fn the_survivor_of_a_pair_with_an_arbiter_serves_also_after_its_restart() {
    let mut run = busy(Shape::Arbiter, 2);
    for (lost, survivor) in [(0, 1), (1, 0)] {
        run.world.power_off(lost);
        assert!(progress(&mut run)[survivor]);
        run.world.stop(survivor, End::Crashed);
        run.world.start(survivor);
        assert!(progress(&mut run)[survivor], "{}", run.obstacle(survivor));
        run.repair();
        assert_eq!(progress(&mut run), [true, true]);
    }
}

#[test]
fn a_node_that_has_missed_the_survivors_tokens_has_no_quorum() {
    let mut run = busy(Shape::Arbiter, 2);
    run.world.power_off(0);
    assert_eq!(progress(&mut run), [false, true]);
    run.world.power_off(1);
    run.world.set_powered(0, true);
    run.world.start(0);
    assert_eq!(progress(&mut run), [false, false]);
    assert!(!run.world.is_quorate("a"));
    assert_eq!(run.check_recovery().and(run.check_histories()), Ok(()));
}

#[test]
fn a_current_node_serves_when_it_returns_alone_after_a_total_power_loss() {
    for survivor in [0, 1] {
        let mut run = busy(Shape::Arbiter, 2);
        run.world.power_off(0);
        run.world.power_off(1);
        run.world.set_powered(survivor, true);
        run.world.start(survivor);
        assert!(progress(&mut run)[survivor], "{}", run.obstacle(survivor));
        assert_eq!(run.check_recovery().and(run.check_histories()), Ok(()));
    }
}

#[test]
fn with_two_node_a_survivor_needs_proof_that_the_other_has_ended_or_force() {
    let mut run = busy(Shape::TwoNode, 2);
    run.world.leave_node(0);
    assert_eq!(progress(&mut run), [false, true]);
    run.repair();
    assert_eq!(progress(&mut run), [true, true]);

    run.processes
        .iter_mut()
        .for_each(|process| process.wait_ms = Some(500));
    run.run_for(SECOND);
    run.world.cut(["a"], ["b"]);
    assert_eq!(progress(&mut run), [false, false]);
    let refusal = run.processes[0].refusal.clone().expect("it was refused");
    assert!(refusal.kind == ErrorKind::NoQuorum && refusal.message.contains("two_node"));
    run.world.power_off(1);
    run.world
        .command(0, Command::ForceQuorum { permanent: false });
    assert_eq!(progress(&mut run), [true, false]);
}

#[test]
fn one_hanging_disk_of_three_stops_nothing_and_a_needed_one_is_named() {
    let mut run = busy(Shape::Fixed, 3);
    run.world.hang_disk("a");
    run.world.stop(2, End::Crashed);
    assert_eq!(progress(&mut run), [false; 3]);
    assert!(
        run.obstacle(1).contains("[1] have not stored"),
        "{}",
        run.obstacle(1)
    );
    run.repair();
    assert_eq!(progress(&mut run), [true; 3]);
}

#[test]
fn tokens_grow_while_all_nodes_are_replaced() {
    let mut run = busy(Shape::Changing, 2);
    // No lock is in use meanwhile, so no later reservation reaches the new nodes.
    for process in &mut run.processes {
        process.kill(&mut run.world);
        process.frozen_until = run.world.now() + 20 * SECOND;
    }
    for node in [2, 0, 3, 1] {
        run.change(node);
    }
    (2..4).for_each(|node| run.world.power_off(node));
    assert_eq!(run.check_recovery().and(run.check_histories()), Ok(()));
}

#[test]
fn a_claim_that_does_not_queue_outlasts_a_stall_of_the_ring() {
    let mut run = Run::new(0, Shape::Fixed, 3);
    run.world.options.timing = sim::world::Timing::for_token(10 * SECOND);
    (0..3).for_each(|node| run.world.power_off(node));
    run.repair();
    run.run_for(60 * SECOND);
    run.world.power_off(2);
    let mut job = Process::new(0, "x", 4_000, FOREVER);
    job.wait_ms = Some(0);
    run.processes.push(job);
    let took = run.run_until(60 * SECOND, |run| holds(run, 0));
    assert_eq!(run.processes[0].refusal, None);
    assert!(took > Some(4 * SECOND), "{took:?}");
}

#[test]
fn the_history_says_why_a_lock_has_moved_and_where() {
    use ClaimEnd::{Closed, DaemonStopped, NodeLeft, TimedOut, Unconfirmed};
    type Case = (fn(&mut Run), &'static [ClaimEnd]);
    let cases: [Case; 5] = [
        (|run| run.processes[0].kill(&mut run.world), &[Closed]),
        (
            |run| run.processes[0].frozen_until = run.world.now() + FOREVER,
            &[TimedOut],
        ),
        (
            |run| run.world.cut(["a"], ["b", "c"]),
            &[Unconfirmed, NodeLeft],
        ),
        (|run| run.world.leave_node(0), &[DaemonStopped, NodeLeft]),
        (|run| run.world.power_off(0), &[NodeLeft]),
    ];
    for (fault, expected) in cases {
        let mut run = queued(&[0, 1]);
        run.world.node_events = Some(Vec::new());
        fault(&mut run);
        run.run_for(15 * SECOND);
        let (mut causes, mut successors) = (Vec::new(), Vec::new());
        for (.., event) in run.world.node_events.take().expect("they are recorded") {
            match event {
                NodeEvent::ClaimEnded { cause, .. } => causes.push(cause),
                NodeEvent::ClaimGranted { holder, .. } => successors.push(holder.token),
                _ => {}
            }
        }
        causes.dedup();
        assert_eq!(causes, expected);
        assert_eq!(successors, [run.processes[1].tenures[0].token]);
    }
}

#[test]
fn one_right_clock_keeps_tokens_growing_after_a_restore() {
    sessions::clocks::restore_with_one_clock();
}

#[test]
fn reservations_of_one_ring_skip_no_tokens() {
    sessions::clocks::frequent_reservations();
}

#[test]
fn waiters_of_an_absent_node_keep_their_places_without_a_clock() {
    sessions::clocks::waiters_of_an_absent_node();
}

#[test]
fn waiters_of_two_partitions_are_merged_by_the_times_of_their_claims() {
    sessions::clocks::waiters_on_both_sides();
}

#[test]
fn a_holder_that_releases_during_a_change_of_membership_is_not_queued_again() {
    for seed in [977, 1327] {
        assert_eq!(sessions::play(seed, Clocks::Right).err(), None);
    }
}
