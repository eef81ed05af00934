//! Replicas that are out of the group for a while. Nobody may go on without their state too early, or wait for it for ever.

use std::time::Duration;

use corosync_client::replicated::Wait;

use super::{Run, Shape, process::Process};

#[test]
fn replicas_keep_their_state_through_faults_that_hit_all_of_them() {
    type Fault = fn(&mut Run);
    let faults: [(&str, Fault); 3] = [
        ("two of three are back after a total partition", |run| {
            run.world.cut(["a"], ["b", "c"]);
            run.world.cut(["b"], ["c"]);
            run.run_for(Duration::from_secs(3));
            run.world.crash("c");
            run.kill(2);
            run.world.heal();
        }),
        ("all daemons restart", Run::restart_daemons),
        (
            "all lose their connections while a process without a state is there",
            |run| {
                run.start(0, true);
                run.run_for(Duration::from_micros(1));
                let back = run.now() + Duration::from_millis(400);
                for process in &mut run.processes[..3] {
                    process.overrun(&mut run.world);
                    process.stopped_until = back;
                }
            },
        ),
    ];
    for (name, fault) in faults {
        let mut run = Run::new(1, Shape::Fixed, 3, None);
        run.processes = [0, 1, 2]
            .map(|node| Process::new(node, true, &mut run.records))
            .into();
        assert!(run.all_progress());
        fault(&mut run);
        assert!(run.all_progress(), "{name}: {:?}", run.waits());
        assert_eq!(
            run.finish().map(|counts| counts[6]),
            Ok(1),
            "{name}: the state is kept"
        );
    }
}

#[test]
fn a_replica_that_was_away_does_not_displace_the_state_that_was_created_meanwhile() {
    // Both states are from one ring, and the old one has the longer log. Either replica can be the first to reconnect.
    for delays in [[0, 500], [500, 0]] {
        let mut run = Run::new(1, Shape::Fixed, 3, None);
        run.start(0, true);
        assert_eq!(run.progress(), [true]);
        run.outlive(0, Duration::from_secs(3600));
        run.run_for(Duration::from_secs(3));
        assert!(
            run.processes[1].successes > 0,
            "the newcomer has created a state"
        );
        run.restart_daemons();
        let now = run.now();
        for (process, delay) in run.processes.iter_mut().zip(delays) {
            process.stopped_until = now + Duration::from_millis(delay);
        }
        let before = run
            .records
            .operations
            .values()
            .map(Vec::len)
            .collect::<Vec<_>>();
        assert!(run.all_progress(), "{:?}", run.waits());
        let after = run
            .records
            .operations
            .values()
            .map(Vec::len)
            .collect::<Vec<_>>();
        assert!(
            after[0] == before[0] && after[1] > before[1],
            "{delays:?}: {before:?}, {after:?}"
        );
        assert_eq!(run.finish().map(|counts| counts[6]), Ok(2), "{delays:?}");
    }
}

#[test]
fn a_replica_that_returns_in_time_counts_although_the_ring_stalls() {
    // After the stall, the token can visit either of the other nodes first.
    for (old, new) in [(0, 1), (1, 0)] {
        let mut run = Run::new(1, Shape::Fixed, 3, None);
        run.start(old, true);
        assert!(run.all_progress());
        let back = run.now() + Duration::from_millis(1000);
        run.processes[0].overrun(&mut run.world);
        run.start(new, true);
        // It reconnects within 300 ms of noticing.
        run.processes[0].stopped_until = back - Duration::from_millis(350);
        run.run_for(Duration::from_millis(600));
        run.world.pause_node(2, Duration::from_millis(600));
        assert!(run.all_progress(), "{:?}", run.waits());
        assert_eq!(
            run.finish().map(|counts| counts[6]),
            Ok(1),
            "the state of node index {old} is kept"
        );
    }
}

#[test]
fn a_newcomer_that_crashes_again_and_again_does_not_keep_the_replicas_from_going_on() {
    let mut run = Run::new(1, Shape::Fixed, 3, None);
    (0..3).for_each(|node| run.start(node, true));
    assert!(run.all_progress());
    run.restart_daemons();
    run.processes
        .iter_mut()
        .for_each(|process| process.successes = 0);
    for _ in 0..100 {
        run.start(0, true);
        run.run_for(Duration::from_millis(300));
        run.kill(3);
    }
    assert!(
        run.processes.iter().all(|process| process.successes > 0),
        "{:?}",
        run.waits()
    );
}

#[test]
fn a_node_that_has_lost_its_vote_to_last_man_standing_may_still_have_the_state() {
    let mut run = Run::new(1, Shape::Shrinking, 3, None);
    run.start(2, true);
    assert!(run.all_progress());
    run.world.cut(["c"], ["a", "b"]);
    run.start(0, true);
    assert_eq!(run.progress(), [false; 2]);
    assert_eq!(run.waits()[1], Some(Wait::Nodes));
    run.world.heal();
    assert!(run.all_progress(), "{:?}", run.waits());
    assert_eq!(
        run.finish().map(|counts| counts[6]),
        Ok(1),
        "the state is kept"
    );
}

#[test]
fn the_wait_for_a_stopped_process_names_it() {
    for is_map in [true, false] {
        let mut run = Run::new(1, Shape::Fixed, 3, None);
        run.start(2, is_map);
        assert!(run.all_progress());
        run.processes[0].stopped_until = Duration::MAX;
        run.start(0, is_map);
        run.run_for(Duration::from_secs(5));
        assert_eq!(run.waits()[1], Some(Wait::Member { node: 3, pid: 1 }));
    }
}
