//! Nodes that crash and start again with their disks.

use std::time::Duration;

use ipc::message::cpg::Reason;
use protocol::{RingSeq, ring::Guarantee};
use sim::{
    effort::sample,
    history::{Process, What},
    seed,
    world::{World, matrix::Matrix},
};

/// A node of a busy ring crashes and starts again after `wait`.
fn restart_after(seed: sim::world::Seed, name: &str, wait: Duration) {
    let mut world = World::new(seed, ["a", "b", "c"]);
    world.run_until_operational();
    world.each_sends(20, Guarantee::Safe);
    world.run_for(Duration::from_millis(5));
    world.crash(name);
    world.run_for(wait);
    world.restart(name);
    world.each_sends(20, Guarantee::Agreed);
    world.run_until_operational();
    world.run_until_delivered();
    world.finish();
}

#[test]
fn a_member_back_before_its_end_was_noticed_is_a_new_member() {
    for wait in [0, 5, 50, 200, 900] {
        restart_after(seed!(), "b", Duration::from_millis(wait));
    }
}

#[test]
fn a_representative_back_before_its_end_was_noticed_is_a_new_member() {
    for wait in [0, 5, 50, 200, 900] {
        restart_after(seed!(), "a", Duration::from_millis(wait));
    }
}

#[test]
fn a_member_back_after_it_was_left_out_is_taken_in_again() {
    restart_after(seed!(), "c", Duration::from_secs(10));
}

#[test]
fn restart_keeps_ring_ids_unique() {
    // The node is killed repeatedly in the middle of its work, also before and after writes of its
    // ring sequence.
    for effects in sample(0..60) {
        let mut world = World::new(seed!(), ["a", "b"]);
        world.run_until_operational();
        world.crash("a");
        world.run_for(Duration::from_millis(500));
        world.restart("a");
        world.crash_after_effects(0, effects);
        world.run_for(Duration::from_secs(2));
        if world.nodes()[0].executive.is_none() {
            world.restart("a");
        }
        world.run_until_operational();
        world.finish();
    }
}

#[test]
fn all_nodes_die_and_come_back() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    for _ in 0..5 {
        world.run_until_operational();
        world.each_sends(5, Guarantee::Agreed);
        world.run_for(Duration::from_millis(8));
        for name in ["a", "b", "c"] {
            world.crash(name);
        }
        world.start_all();
    }
    world.run_until_operational();
    world.finish();
}

#[test]
fn a_node_that_lost_its_disk_gets_no_ring_id_twice() {
    // The other nodes still have the ring sequence.
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.crash("a");
    world.run_until_operational();
    world.lose_disk("a");
    world.restart("a");
    world.run_until_operational();
    world.finish();
}

/// For each client on another node: how many processes of this node it was notified of as lost, and
/// as joined.
fn comings_and_goings(world: &World, node: usize) -> Vec<(usize, usize)> {
    let others = world
        .history
        .clients
        .values()
        .filter(|client| client.node != node && !client.watcher);
    let nodeid = world.history.nodes[node].nodeid;
    let of_node = |list: &[(Process, Reason)]| {
        list.iter()
            .filter(|(process, _)| process.node == nodeid)
            .count()
    };
    let counts = others.map(|client| {
        client
            .seen
            .iter()
            .fold((0, 0), |(gone, come), seen| match &seen.what {
                What::View { joined, left, .. } => (gone + of_node(left), come + of_node(joined)),
                _ => (gone, come),
            })
    });
    counts.collect()
}

#[test]
fn a_representative_that_restarts_unnoticed_costs_no_timeout_and_is_told_of_as_gone_and_come() {
    Matrix::new(seed!())
        .nodes([2, 3, 5, 8])
        .losses([0, 10, 100])
        .rounds(5)
        .play(|case| {
            for wait in [0, 1, 20, 200] {
                let mut world = case.cluster();
                world.run_for(Duration::from_secs(2));
                world.each_sends(5, Guarantee::Agreed);
                world.run_until_delivered();
                let before = comings_and_goings(&world, 0);
                world.crash("a");
                world.run_for(Duration::from_millis(wait));
                world.restart("a");
                let took = world.run_until_operational();
                world.each_sends(5, Guarantee::Safe);
                case.finish(&mut world);
                assert!(
                    took < case.timing().token_timeout,
                    "after {wait} ms: {took:?}"
                );
                let after = comings_and_goings(&world, 0);
                let changes = before
                    .iter()
                    .zip(&after)
                    .map(|(before, after)| (after.0 - before.0, after.1 - before.1));
                assert_eq!(
                    changes.collect::<Vec<_>>(),
                    vec![(1, 1); case.nodes - 1],
                    "after {wait} ms"
                );
            }
        });
}

#[test]
fn a_representative_whose_disk_went_back_gets_no_ring_id_twice() {
    Matrix::new(seed!())
        .nodes([2, 3, 5])
        .losses([0, 100])
        .play(|case| {
            for (step, share) in [0, 0, 4, 8, 4, 8].into_iter().enumerate() {
                let mut world = case.cluster();
                let others = case.names().iter().copied().skip(1);
                // Form a few more rings, so that the disk has earlier states.
                for _ in 0..3 {
                    world.crash("a");
                    world.restart("a");
                    world.run_until_operational();
                }
                let stored = world.nodes()[0].disk.ring_seq();
                world.crash("a");
                if step % 2 == 1 {
                    world.run_until_operational();
                }
                world.roll_disk_back("a", RingSeq(stored.0 * share / 10));
                world.restart("a");
                world.each_sends(5, Guarantee::Agreed);
                world.run_until_operational();
                world.cut(["a"], others);
                world.run_until_operational();
                case.finish(&mut world);
            }
        });
}
