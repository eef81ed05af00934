//! Disks that complete no write any more, because they are full, read-only or broken. A ring must
//! not wait for them.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::sample,
    seed,
    world::{Options, World, matrix::Matrix},
};

/// Longer than the detection of a crash and the formation of two rings.
const CHANGE_MAX: Duration = Duration::from_secs(2);

/// A node crashes, the others form a ring without it, and it returns.
fn restart(world: &mut World, name: &str) {
    world.crash(name);
    let without = world.run_until_operational();
    world.restart(name);
    let with = world.run_until_operational();
    assert!(
        without < CHANGE_MAX && with < CHANGE_MAX,
        "{name}: {without:?}, then {with:?}"
    );
}

#[test]
fn a_disk_that_hangs_holds_up_no_ring_and_its_node_stays_a_member() {
    Matrix::new(seed!())
        .nodes([2, 3, 5, 8])
        .losses([0, 10])
        .play(|case| {
            for degraded in [case.names()[0], case.names()[case.nodes - 1]] {
                let mut world = case.cluster();
                // So that the times are those of forming a ring, and not of detecting the crash.
                world.options.crash_notifiers = true;
                world.run_for(Duration::from_secs(2));
                world.run_until_operational();
                world.hang_disk(degraded);
                let others: Vec<_> = case
                    .names()
                    .iter()
                    .copied()
                    .filter(|name| *name != degraded)
                    .collect();
                for round in 0..10 {
                    restart(&mut world, others[round % others.len()]);
                    world.each_sends(3, Guarantee::Safe);
                }
                case.finish(&mut world);
            }
        });
}

#[test]
fn a_cluster_forms_and_goes_on_though_no_disk_takes_anything() {
    for seed in sample(0..20) {
        let names = ["a", "b", "c", "d"];
        let seed = sim::world::Seed {
            value: seed,
            ..seed!()
        };
        let mut world = World::with_options(seed, names, Options::default());
        names.iter().for_each(|name| world.hang_disk(name));
        world.start_all();
        assert!(world.run_until_operational() < CHANGE_MAX);
        for round in 0..8 {
            restart(&mut world, names[round % 4]);
        }
        // Both sides name their rings after nodes whose stored sequences are outdated.
        world.crash("a");
        world.crash("c");
        world.cut(["a", "b"], ["c", "d"]);
        world.start_all();
        world.run_until_operational();
        world.heal();
        world.run_until_operational();
        world.finish();
    }
}

#[test]
fn a_disk_that_works_again_catches_up_by_itself() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.hang_disk("c");
    for _ in 0..5 {
        restart(&mut world, "a");
    }
    let held = |world: &World| [0, 2].map(|index| world.nodes()[index].disk.ring_seq());
    let [a, c] = held(&world);
    assert!(c < a, "{c} on the disk that hangs, {a} on the other one");
    world.fix_disks();
    world.run_for(Duration::from_millis(50));
    let [a, c] = held(&world);
    assert_eq!(a, c);
    world.finish();
}

#[test]
fn votes_change_and_quorum_stays_though_a_disk_hangs() {
    let options = Options {
        quorum: Some(votes::Options::default()),
        ..Options::default()
    };
    let mut world = World::started(seed!(), ["a", "b", "c"], options);
    world.run_until_operational();
    world.hang_disk("b");
    world.set_votes("c", 3);
    world.run_for(Duration::from_millis(100));
    for name in ["a", "c"] {
        restart(&mut world, name);
        assert!(world.try_until_quorate().is_ok());
    }
    world.finish();
}
