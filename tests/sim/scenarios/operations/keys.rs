//! The cluster key changes while the nodes run: by a reload after an administrator has written new
//! key files, or by a key that one node draws for all (`corosyncctl key rotate`).

use std::time::Duration;

use api::Command;
use ipc::message::{Request, cfg};
use protocol::{
    crypto::{ClusterKey, Fingerprint, Protection},
    ring::Guarantee,
};
use sim::{
    network::Quality,
    seed,
    workload::{Sizes, Workload},
    world::{Options, Seed, Timing, World},
};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A ring of three nodes.
fn sealed(seed: Seed, workload: Option<Workload>) -> World {
    let protection = Protection::Aes256Gcm(ClusterKey(vec![42; 128].into()));
    let mut world = World::started(
        seed,
        NAMES,
        Options {
            protection,
            workload,
            ..Options::default()
        },
    );
    world.run_until_operational();
    world.run_for(Duration::from_secs(1));
    world
}

/// The same while a client on each node sends several hundred messages a second.
fn busy(seed: Seed) -> World {
    let every = Duration::from_millis(1)..Duration::from_millis(4);
    sealed(
        seed,
        Some(Workload {
            every,
            sizes: Sizes::Small,
            safe: 300,
            leaves: 0,
            dies: 0,
        }),
    )
}

fn set_keys(world: &mut World, key: u8) {
    NAMES.iter().for_each(|name| world.set_key(name, key));
}

/// Starts a reload at a node.
fn reload(world: &mut World, name: &str) {
    let refused = world.ask(name, Request::Cfg(cfg::Request::ReloadConfig));
    assert!(refused.is_none(), "{refused:?}");
}

/// Starts a change to a key that this node draws.
fn rotate(world: &mut World, name: &str, force: bool) {
    let command = world.command(world.index(name), Command::RotateKey { force });
    world.run_for(Duration::from_millis(1));
    let refused = world.machines.outcomes.get(&command);
    assert!(refused.is_none(), "{refused:?}");
}

/// The keys with which the running nodes seal.
fn keys(world: &World) -> Vec<Fingerprint> {
    let running = world
        .nodes()
        .iter()
        .filter_map(|node| node.executive.as_deref());
    running
        .map(|executive| executive.inspect().links().cluster_key())
        .collect()
}

/// The key of all running nodes. `None` if they have different ones.
fn common_key(world: &World) -> Option<Fingerprint> {
    let keys = keys(world);
    keys.first()
        .copied()
        .filter(|first| keys.iter().all(|key| key == first))
}

/// Runs until all running nodes have one key, and another one than `before`.
fn run_until_changed(world: &mut World, before: Option<Fingerprint>) {
    world.run_until_that("one new key", Duration::from_secs(2), |world| {
        common_key(world).is_some_and(|key| Some(key) != before)
    });
}

/// Datagrams that a running node could not open.
fn unopened(world: &World) -> u64 {
    let running = world
        .nodes()
        .iter()
        .filter_map(|node| node.executive.as_deref());
    let dropped = running.map(|executive| executive.inspect().links().stats().dropped);
    dropped
        .map(|dropped| dropped.forged + dropped.other_key)
        .sum()
}

#[test]
fn a_hundred_changes_under_load_cost_no_message_and_no_ring() {
    let mut world = busy(seed!());
    let rings = world.rings_told();
    for key in 1..=100 {
        let before = common_key(&world);
        set_keys(&mut world, key);
        reload(&mut world, NAMES[usize::from(key) % 3]);
        run_until_changed(&mut world, before);
    }
    assert_eq!(unopened(&world), 0);
    assert_eq!(world.most_rings_since(&rings, NAMES), 0);
    world.finish();
}

#[test]
fn a_node_that_dies_during_the_change_leaves_the_others_with_one_key() {
    for effects in [0, 1, 2, 3, 5, 8, 13, 21, 34, 55, 89, 144, 1_000] {
        let mut world = busy(seed!());
        let (before, rings) = (common_key(&world), world.rings_told());
        set_keys(&mut world, 1);
        reload(&mut world, "a");
        world.crash_after_effects(1, effects);
        world.run_until_rings(&[&["a", "c"]], Duration::from_secs(5));
        world.run_until_operational();
        // A round that the crash has ended is repeated in the new ring.
        run_until_changed(&mut world, before);
        assert_eq!(
            world.most_rings_since(&rings, ["a", "c"]),
            1,
            "after {effects} effects"
        );
        world.restart("b");
        world.run_until_operational();
        assert!(
            common_key(&world).is_some_and(|key| Some(key) != before),
            "after {effects} effects"
        );
        world.finish();
    }
}

#[test]
fn where_one_node_has_another_key_file_all_keep_the_old_key() {
    let mut world = busy(seed!());
    let (before, rings) = (common_key(&world), world.rings_told());
    set_keys(&mut world, 1);
    world.set_key("c", 2);
    reload(&mut world, "a");
    world.run_for(Duration::from_secs(2));
    assert_eq!(common_key(&world), before);
    assert!(
        world.nodes().iter().all(|node| node.reloads == 0),
        "the reload is refused"
    );

    world.set_key("c", 1);
    reload(&mut world, "c");
    run_until_changed(&mut world, before);
    assert_eq!(unopened(&world), 0);
    assert_eq!(world.most_rings_since(&rings, NAMES), 0);
    world.finish();
}

#[test]
fn a_node_that_starts_during_the_change_joins_after_it() {
    for wait in [0, 1, 2, 4, 8, 100, 1_000] {
        let mut world = busy(seed!());
        world.crash("c");
        world.run_until_operational();
        let rings = world.rings_told();
        set_keys(&mut world, 1);
        world.restart("c");
        world.run_for(Duration::from_millis(wait));
        reload(&mut world, "a");
        world.run_until_operational();
        assert!(common_key(&world).is_some(), "{wait} ms");
        assert_eq!(world.most_rings_since(&rings, ["a", "b"]), 1, "{wait} ms");
        world.finish();
    }
}

#[test]
fn a_node_that_missed_the_change_joins_after_a_reload_of_its_own() {
    // It comes back while the others still recognise the old key, and after that.
    for away in [2, 70] {
        let mut world = sealed(seed!(), None);
        let before = common_key(&world);
        world.cut(["c"], ["a", "b"]);
        world.run_until_rings(&[&["a", "b"], &["c"]], Duration::from_secs(5));
        world.run_until_operational();
        set_keys(&mut world, 1);
        reload(&mut world, "a");
        world.run_for(Duration::from_secs(away));
        assert_eq!(common_key(&world), None);
        world.heal();
        world.each_sends(20, Guarantee::Safe);
        world.rings_stay_for(Duration::from_secs(5));

        reload(&mut world, "c");
        world.run_until_operational();
        run_until_changed(&mut world, before);
        world.each_sends(20, Guarantee::Safe);
        world.finish();
    }
}

#[test]
fn a_hundred_drawn_keys_under_load_cost_no_message_and_no_ring() {
    let mut world = busy(seed!());
    let rings = world.rings_told();
    for turn in 0..100 {
        let before = common_key(&world);
        rotate(&mut world, NAMES[turn % 3], false);
        run_until_changed(&mut world, before);
    }
    assert_eq!(unopened(&world), 0);
    assert_eq!(world.most_rings_since(&rings, NAMES), 0);
    world.finish();
}

#[test]
fn a_node_that_dies_while_a_drawn_key_spreads_has_the_key_of_the_others_when_it_is_back() {
    for effects in [0, 1, 2, 3, 5, 8, 13, 21, 34, 55, 89, 144] {
        for victim in [0, 1] {
            let mut world = busy(seed!());
            let name = NAMES[victim];
            rotate(&mut world, "a", false);
            world.crash_after_effects(victim, effects);
            let others = [NAMES[1 - victim], "c"];
            world.run_until_rings(&[&others], Duration::from_secs(5));
            world.run_until_operational();
            world.restart(name);
            world.run_until_operational();
            world.run_for(Duration::from_secs(1));
            assert!(
                common_key(&world).is_some(),
                "{name}, after {effects} effects"
            );
            world.finish();
        }
    }
}

#[test]
fn no_key_is_drawn_behind_the_back_of_a_node_that_is_away() {
    let mut world = sealed(seed!(), None);
    let before = common_key(&world);
    world.crash("c");
    world.run_until_operational();
    rotate(&mut world, "a", false);
    world.run_for(Duration::from_secs(1));
    assert_eq!(common_key(&world), before);
    rotate(&mut world, "b", true);
    run_until_changed(&mut world, before);
    world.finish();
}

#[test]
fn a_reload_keeps_the_sender_keys_and_new_ones_do_not_delay_the_token() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let delay = Duration::from_millis(20);
    let options = Options {
        protection: Protection::Aes256Gcm(ClusterKey(vec![42; 128].into())),
        quality: Quality {
            delay,
            ..Quality::default()
        },
        timing: Timing::fast(names.len()),
        ..Options::default()
    };
    let mut world = World::started(seed!(), names, options);
    world.run_until_operational();
    world.run_for(Duration::from_secs(3));
    let rings = world.rings_told();
    let numbers = |world: &World| -> Vec<u32> {
        let running = world
            .nodes()
            .iter()
            .filter_map(|node| node.executive.as_deref());
        running
            .map(|executive| executive.inspect().links().sender_key())
            .collect()
    };
    let first = numbers(&world);
    reload(&mut world, "a");
    world.run_for(Duration::from_secs(3));
    assert_eq!(numbers(&world), first);

    let before = first[0];
    rotate(&mut world, "a", false);
    let changed = |world: &World| {
        numbers(world)
            .into_iter()
            .filter(|number| *number > before)
            .count()
    };
    world.run_until_that("the first new key", Duration::from_secs(5), |world| {
        changed(world) > 0
    });
    world.run_until_that("all new keys, within a rotation", delay * 9, |world| {
        changed(world) == names.len()
    });
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.most_rings_since(&rings, names), 0);
    world.finish();
}
