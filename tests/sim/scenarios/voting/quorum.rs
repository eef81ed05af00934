//! Quorum in a whole cluster. An invariant checks after every turn of a node that no two sides are
//! quorate at the same time. These tests create the situations in which that could happen.

use std::time::Duration;

use sim::{
    seed,
    world::{Options, World},
};

const SEVEN: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

fn options() -> Options {
    Options {
        quorum: Some(votes::Options::default()),
        ..Options::default()
    }
}

#[test]
fn of_seven_nodes_split_four_and_three_only_the_four_have_quorum_and_never_both() {
    // This holds whichever side detects the partition last.
    let mut world = World::started(seed!(), SEVEN, options());
    world.run_until_operational();
    world.run_until_quorate(&SEVEN, Duration::from_secs(5));
    for _ in 0..3 {
        world.cut(SEVEN[..4].iter().copied(), SEVEN[4..].iter().copied());
        world.run_until_quorate(&SEVEN[..4], Duration::from_secs(5));
        world.heal();
        world.run_until_operational();
        world.run_until_quorate(&SEVEN, Duration::from_secs(5));
    }
    world.finish();
}

#[test]
fn the_side_that_hears_the_other_longer_does_not_believe_longer() {
    let mut world = World::started(seed!(), SEVEN, options());
    world.run_until_operational();
    world.run_until_quorate(&SEVEN, Duration::from_secs(5));
    // The four receive nothing from the three, but the three receive everything.
    for minority in &SEVEN[4..] {
        for majority in &SEVEN[..4] {
            world.cut_one_way(minority, majority);
        }
    }
    world.run_until_quorate(&SEVEN[..4], Duration::from_secs(8));
    world.heal();
    world.run_until_operational();
    world.finish();
}

#[test]
fn a_node_that_was_paused_while_the_others_went_on_believes_nothing_when_it_wakes() {
    let mut world = World::started(seed!(), ["a", "b", "c"], options());
    world.run_until_operational();
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    for victim in ["c", "a", "b"] {
        world.pause(victim, Duration::from_secs(8));
        let others: Vec<&str> = ["a", "b", "c"]
            .into_iter()
            .filter(|name| *name != victim)
            .collect();
        world.run_until_quorate(&others, Duration::from_secs(5));
        world.run_until_operational();
        world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(15));
    }
    world.finish();
}

#[test]
fn a_crash_costs_the_others_quorum_for_less_than_two_token_timeouts() {
    let mut world = World::started(seed!(), ["a", "b", "c"], options());
    world.run_until_operational();
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    world.crash("c");
    let took = world.run_until_quorate(&["a", "b"], Duration::from_secs(5));
    assert!(took < Duration::from_secs(2), "{took:?}");
    world.restart("c");
    world.run_until_operational();
    let took = world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    assert!(
        took < Duration::from_millis(100),
        "its old incarnation holds no lease: {took:?}"
    );
    world.finish();
}

#[test]
fn a_node_that_leaves_costs_no_other_node_quorum() {
    let mut world = World::started(seed!(), ["a", "b", "c"], options());
    world.run_until_operational();
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    world.leave("c");
    let took = world.run_until_quorate(&["a", "b"], Duration::from_secs(5));
    assert!(took < Duration::from_millis(500), "{took:?}");
    world.restart("c");
    world.run_until_operational();
    world.finish();
}

#[test]
fn the_last_of_four_nodes_stands_when_they_go_one_by_one() {
    let quorum = votes::Options {
        last_man_standing: true,
        last_man_standing_window: Some(Duration::from_secs(3)),
        tie_breaker: Some(votes::TieBreaker::Lowest),
        ..votes::Options::default()
    };
    let all = ["a", "b", "c", "d"];
    let mut world = World::started(
        seed!(),
        all,
        Options {
            quorum: Some(quorum),
            ..Options::default()
        },
    );
    world.run_until_operational();
    world.run_until_quorate(&all, Duration::from_secs(5));
    for left in [3, 2, 1] {
        world.crash(all[left]);
        world.run_until_quorate(&all[..left], Duration::from_secs(5));
        world.run_for(Duration::from_secs(4));
    }
    for name in &all[1..] {
        world.restart(name);
    }
    world.run_until_operational();
    world.run_until_quorate(&all, Duration::from_secs(5));
    world.finish();
}

#[test]
fn a_node_with_most_votes_that_starts_again_waits_until_the_word_of_the_other_has_ended() {
    // A starts again alone and has no record of its last quorate ring, while B has not detected the
    // crash. Found by randomised simulation: `--seed 381 --first-nodes 2 --smooth --few-clients
    // --keep 29,57,59`, with the schedules of that time.
    for away in [0, 100, 300, 600, 900] {
        let options = Options {
            votes: vec![2, 1],
            ..options()
        };
        let mut world = World::started(seed!(), ["a", "b"], options);
        world.run_until_operational();
        world.run_until_quorate(&["a", "b"], Duration::from_secs(5));
        world.crash("a");
        world.cut(["a"], ["b"]);
        world.run_for(Duration::from_millis(away));
        world.restart("a");
        world.run_until_quorate(&["a"], Duration::from_secs(10));
        world.heal();
        world.run_until_operational();
        world.run_until_quorate(&["a", "b"], Duration::from_secs(15));
        world.finish();
    }
}

/// Three nodes with `token: 30000`, of which c was stopped in order.
fn two_of_three_with_long_leases() -> World {
    let timing = sim::world::Timing::compatible(Duration::from_secs(30));
    let mut world = World::started(
        seed!(),
        ["a", "b", "c"],
        Options {
            timing,
            ..options()
        },
    );
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    world.leave("c");
    world.run_until_rings(&[&["a", "b"]], Duration::from_secs(5));
    world.run_for(Duration::from_secs(1));
    world
}

#[test]
fn after_an_orderly_stop_a_node_waits_only_for_the_leases_that_it_knew_of() {
    let mut world = two_of_three_with_long_leases();
    world.leave("b");
    world.run_for(Duration::from_millis(500));
    world.restart("b");
    world.run_until_quorate(&["a", "b"], Duration::from_secs(2));

    // Now c has a lease, and hears nothing of the stops.
    world.restart("c");
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    world.cut(["a", "b"], ["c"]);
    ["a", "b"].iter().for_each(|name| world.leave(name));
    world.run_for(Duration::from_secs(3));
    ["a", "b"].iter().for_each(|name| world.restart(name));
    world.run_for(Duration::from_secs(20));
    assert!(world.is_quorate("c") && !world.is_quorate("a"));
    world.run_until_quorate(&["a", "b"], Duration::from_secs(60));
    world.check_invariants();
}

#[test]
fn force_does_not_wait_for_the_leases_that_a_start_assumes() {
    for members in [&["a"][..], &["a", "b"]] {
        let mut world = two_of_three_with_long_leases();
        ["a", "b"].iter().for_each(|name| world.crash(name));
        members.iter().for_each(|name| world.restart(name));
        world.run_for(Duration::from_secs(5));
        assert!(!world.is_quorate("a"));
        world.set_expected("a", members.len().try_into().expect("a few"));
        world.run_until_quorate(members, Duration::from_secs(1));
        world.check_invariants();
    }
}

#[test]
fn nodes_that_lose_power_together_do_not_forget_the_votes_that_an_operator_has_set() {
    assert!(
        !have_quorum_after_a_power_cut(false, None),
        "two of five votes"
    );
}

#[test]
fn nodes_that_lose_their_stored_votes_wait_for_the_others() {
    assert!(!have_quorum_after_a_power_cut(true, None));
}

#[test]
fn with_wait_for_all_off_they_would_have_quorum_beside_the_others() {
    // The invariant must detect two quorate sides.
    let forgotten = std::panic::catch_unwind(|| have_quorum_after_a_power_cut(true, Some(false)));
    let said = forgotten.expect_err("two sides have quorum");
    let said = said.downcast_ref::<String>().expect("a message");
    assert!(said.contains("quorum"), "{said}");
}

/// Node a gets three of five votes and continues alone. Meanwhile b and c start again; they have
/// two of the three votes in the configuration file.
fn have_quorum_after_a_power_cut(forgets: bool, wait_for_all: Option<bool>) -> bool {
    const ALL: [&str; 3] = ["a", "b", "c"];
    let mut options = options();
    options.quorum.as_mut().expect("votes").wait_for_all = wait_for_all;
    let mut world = World::started(seed!(), ALL, options);
    world.run_until_operational();
    world.run_until_quorate(&ALL, Duration::from_secs(5));
    world.set_votes("a", 3);
    world.run_for(Duration::from_secs(1));
    ["b", "c"].into_iter().for_each(|name| world.crash(name));
    world.cut(["a"], ["b", "c"]);
    world.run_until_quorate(&["a"], Duration::from_secs(5));
    for name in ["b", "c"] {
        if forgets {
            world.lose_votes(name);
        }
        world.restart(name);
    }
    world.run_for(Duration::from_secs(10));
    let quorate = world.is_quorate("b") || world.is_quorate("c");
    world.heal();
    world.run_until_operational();
    world.finish();
    quorate
}

#[test]
fn the_votes_that_are_expected_outlive_a_power_cut_of_all_nodes() {
    const ALL: [&str; 3] = ["a", "b", "c"];
    for wait in [0, 1, 2, 3, 5, 8, 20, 1_000] {
        let quorum = votes::Options {
            expected_votes_tracking: true,
            ..votes::Options::default()
        };
        let mut world = World::started(
            seed!(),
            ALL,
            Options {
                quorum: Some(quorum),
                ..Options::default()
            },
        );
        world.run_until_operational();
        world.run_until_quorate(&ALL, Duration::from_secs(5));
        world.set_expected("b", 5);
        world.run_for(Duration::from_millis(wait));
        let told = world.expected_votes("a") == Some(5);
        assert!(told || wait < 1_000, "{wait}");
        // A node shows the decision while it stores it.
        if told {
            world.run_for(world.options.disk.end);
        }
        ALL.into_iter().for_each(|name| world.crash(name));
        ["a", "b"].into_iter().for_each(|name| world.restart(name));
        world.run_for(Duration::from_secs(10));
        assert!(
            !told || !world.is_quorate("a"),
            "two of five after {wait} ms"
        );
        world.restart("c");
        world.run_until_operational();
        world.run_until_quorate(&ALL, Duration::from_secs(5));
        assert!(
            !told || world.expected_votes("a") == Some(5),
            "after {wait} ms"
        );
        world.finish();
    }
}
