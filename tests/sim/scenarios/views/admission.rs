//! Nodes that wait for admission: they never displace a member, and they wait only if the cluster
//! can afford it.

mod plans;

use std::time::Duration;

use api::Command;
use sim::{
    admission, effort, seed,
    world::{Options, Seed, World},
};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn cluster(seed: Seed) -> World {
    let options = Options {
        quorum: Some(votes::Options::default()),
        ..Options::default()
    };
    let mut world = World::started(seed, NAMES, options);
    world.run_until_operational();
    world
}

/// Node a stalls the ring this many times. It is repaired again at the end, but not yet admitted.
fn flap(world: &mut World, times: u32) {
    for _ in 0..times {
        world.run_until_rings(&[&NAMES], secs(40));
        world.lose_tokens_to(0);
        world.run_until_rings(&[&NAMES[1..]], secs(5));
        world.run_for(secs(1));
        world.heal();
    }
}

/// Stops a daemon in an orderly way, and starts it again.
fn restart(world: &mut World, name: &str) {
    world.leave(name);
    world.run_until_that("it has left", secs(5), |world| {
        !world.nodes()[world.index(name)].is_up()
    });
    world.restart(name);
}

/// `RUNS` in the environment sets the number of runs, and `SEED` the first seed.
#[test]
fn undisturbed_members_stay_together_while_others_flap_and_restart() {
    let usual = effort::short_or(40, 500);
    let runs = std::env::var("RUNS").map_or(usual, |runs| runs.parse().expect("RUNS is a number"));
    let first = seed!();
    let (mut failures, mut rings, mut with_waiting_node) = (Vec::new(), 0, 0);
    for value in (first.value..).take(runs) {
        let repeat = format!(
            "RUNS=1 {}",
            first
                .repeat
                .replace(&first.value.to_string(), &value.to_string())
        );
        match admission::run(Seed {
            value,
            repeat: repeat.clone(),
        }) {
            Ok(coverage) => {
                rings += coverage.rings;
                with_waiting_node += coverage.rings_with_waiting_node;
            }
            Err(story) => failures.push(format!("{story}\n  {repeat}")),
        }
    }
    println!("{runs} runs: {rings} rings checked, {with_waiting_node} of them with a waiting node");
    assert!(
        failures.is_empty(),
        "{} of {runs} runs failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    assert!(
        runs < 40 || with_waiting_node > 0,
        "no ring changed while a node waited"
    );
}

#[test]
fn a_restart_just_before_the_consensus_timeout_splits_no_members() {
    plans::a_restart_just_before_the_consensus_timeout_splits_no_members();
}

#[test]
fn a_node_that_has_left_for_a_ring_of_its_own_displaces_no_member_that_stayed() {
    plans::a_node_that_has_left_for_a_ring_of_its_own_displaces_no_member_that_stayed();
}

#[test]
fn a_crash_while_only_some_members_have_installed_the_ring_splits_no_members() {
    plans::a_crash_while_only_some_members_have_installed_the_ring_splits_no_members();
}

#[test]
fn a_late_token_prevents_no_later_merge() {
    plans::a_late_token_prevents_no_later_merge();
}

#[test]
fn a_damped_node_does_not_displace_a_member_after_others_have_restarted() {
    for (is_killed, is_orderly) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = cluster(seed!());
        flap(&mut world, 3);
        for name in ["b", "c"] {
            restart(&mut world, name);
            world.run_for(Duration::from_millis(500));
        }
        if is_killed {
            world.crash("a");
            world.restart("a");
        }
        world.run_for(secs(1));
        if is_orderly {
            world.leave("d");
        } else {
            world.crash("d");
        }
        let until = world.now() + secs(10);
        while world.now() < until {
            let members = world.members_at("e");
            assert!(
                members.contains(&"b") && members.contains(&"c"),
                "e is in the ring {members:?}"
            );
            world.run_for(Duration::from_millis(10));
        }
        world.run_until_rings(&[&["a", "b", "c", "e"]], secs(40));
        world.check_invariants();
    }
}

#[test]
fn two_nodes_that_do_not_reach_a_member_do_not_displace_it() {
    let mut world = cluster(seed!());
    world.crash("a");
    world.crash("b");
    world.run_until_rings(&[&["c", "d", "e"]], secs(5));
    world.cut(["a", "b"], ["e"]);
    world.start_all();
    world.run_for(secs(10));
    assert_eq!(world.members_at("e"), ["c", "d", "e"]);
    world.heal();
    world.finish();
}

#[test]
fn a_damped_node_is_admitted_at_once_when_quorum_needs_it() {
    let mut world = cluster(seed!());
    flap(&mut world, 3);
    world.run_for(secs(1));
    assert_eq!(world.members_at("b"), NAMES[1..]);
    world.leave("d");
    world.leave("e");
    world.run_until_rings(&[&["a", "b", "c"]], Duration::from_millis(500));
    world.check_invariants();
}

#[test]
fn all_nodes_know_the_same_wait_after_a_rolling_restart_and_a_command_ends_it() {
    let mut world = cluster(seed!());
    flap(&mut world, 3);
    world.run_for(secs(10));
    let lost = world.now() - secs(11);
    for name in &NAMES[1..] {
        restart(&mut world, name);
        world.run_for(secs(1));
        world.run_until_rings(&[&NAMES[1..]], secs(1));
    }
    let left = (lost + secs(20)).since(world.now());
    for node in world.nodes() {
        let now = node.clock.local(world.now());
        let damped = node
            .executive
            .as_ref()
            .expect("all nodes run")
            .inspect()
            .ring()
            .damped(now);
        let [wait] = damped[..] else {
            panic!("{}: {damped:?}", node.identity.name)
        };
        assert_eq!(wait.node.get(), 1);
        assert!(
            wait.until.since(now).abs_diff(left) < secs(1),
            "{wait:?} at {now}, and {left:?} are left"
        );
    }
    world.command(world.index("c"), Command::Admit { node: 1 });
    world.run_until_rings(&[&NAMES], secs(1));
    flap(&mut world, 1);
    world.run_until_rings(&[&NAMES], secs(1));
    world.finish();
}

#[test]
fn a_node_that_was_damped_does_not_damp_the_others_once_it_is_a_member() {
    // From where node a stands, it was the others that came and went.
    let mut world = cluster(seed!());
    flap(&mut world, 3);
    world.run_until_rings(&[&NAMES], secs(40));
    world.cut(["c"], ["a", "b", "d", "e"]);
    world.run_for(secs(2));
    world.heal();
    world.run_until_rings(&[&NAMES], secs(1));
    world.finish();
}

#[test]
fn a_node_that_has_flapped_returns_at_once_after_a_restart() {
    for (is_member, is_orderly) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = cluster(seed!());
        flap(&mut world, 3);
        world.run_for(secs(if is_member { 21 } else { 1 }));
        assert_eq!(world.members_at("b").contains(&"a"), is_member);
        if is_orderly {
            restart(&mut world, "a");
        } else {
            world.crash("a");
            world.restart("a");
        }
        world.run_until_rings(&[&NAMES], secs(1));
        world.finish();
    }
}
