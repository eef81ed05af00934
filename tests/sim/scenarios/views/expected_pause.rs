//! Announced pauses: the others wait for the node and only for it, and nobody else can have quorum
//! meanwhile.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    seed,
    world::{
        Options, World,
        matrix::{Case, Matrix},
    },
};

/// The length of the pauses, and for how long the others wait at most.
const PAUSE: Duration = Duration::from_secs(25);
const ANNOUNCED: u32 = 30;

/// How long an announcement may take until all members have it.
const NOTICE: Duration = Duration::from_secs(1);

fn with_quorum(quorum: votes::Options) -> Options {
    Options {
        quorum: Some(quorum),
        ..Options::default()
    }
}

/// All nodes are in one ring and have quorum, and a pause of this one is announced.
fn announced(case: &Case, node: &str, seconds: u32) -> World {
    let mut world = case.starting(with_quorum(votes::Options::default()));
    world.run_until_operational();
    world.run_until_quorate(case.names(), Duration::from_secs(10));
    world.run_for(Duration::from_secs(2));
    world.expect_pause(node, node, seconds);
    world.run_for(NOTICE);
    world
}

/// All nodes but these.
fn without(case: &Case, absent: &[&str]) -> Vec<&'static str> {
    case.names()
        .iter()
        .copied()
        .filter(|name| !absent.contains(name))
        .collect()
}

/// How often clients on these nodes were told that quorum is lost.
fn losses(world: &World, names: &[&str]) -> u32 {
    names
        .iter()
        .map(|name| world.nodes()[world.index(name)].quorum_losses)
        .sum()
}

#[test]
fn a_pause_of_25_seconds_changes_no_ring_and_costs_the_others_no_quorum() {
    Matrix::new(seed!())
        .nodes([3, 5, 8])
        .losses([0, 10, 100])
        .play(|case| {
            for paused in [case.names()[0], case.names()[case.nodes - 1]] {
                let mut world = announced(case, paused, ANNOUNCED);
                let others = without(case, &[paused]);
                let (rings, lost) = (world.rings_told(), losses(&world, &others));
                world.each_sends(10, Guarantee::Safe);
                world.run_for(Duration::from_millis(5));
                world.pause(paused, PAUSE);
                world.each_sends(10, Guarantee::Agreed);
                world.run_for(PAUSE + Duration::from_millis(1));
                assert_eq!(losses(&world, &others), lost, "without {paused}");
                assert!(
                    others.iter().all(|name| world.is_quorate(name)),
                    "without {paused}"
                );
                world.run_until_delivered();
                world.run_until_quorate(case.names(), Duration::from_secs(2));
                let changes = world.most_rings_since(&rings, case.names().iter().copied());
                assert_eq!(changes, 0, "without {paused}");
                case.finish(&mut world);
            }
        });
}

#[test]
fn a_machine_that_moves_to_another_host_with_the_token_loses_nothing() {
    // Its clock stops, too. It has sent last, so the token is held there.
    Matrix::new(seed!())
        .nodes([3, 5])
        .losses([0, 10])
        .play(|case| {
            let paused = case.names()[1];
            let mut world = announced(case, paused, ANNOUNCED);
            let (rings, lost) = (world.rings_told(), losses(&world, case.names()));
            world.sends(paused, 1, 100, Guarantee::Agreed);
            world.run_for(Duration::from_millis(50));
            world.stall_node(1, PAUSE);
            world.run_for(PAUSE + Duration::from_secs(2));
            assert_eq!(losses(&world, case.names()), lost);
            assert_eq!(
                world.most_rings_since(&rings, case.names().iter().copied()),
                0
            );
            case.finish(&mut world);
        });
}

#[test]
fn another_node_that_is_killed_meanwhile_is_out_in_the_usual_time() {
    Matrix::new(seed!())
        .nodes([5, 8])
        .losses([0, 10, 100])
        .play(|case| {
            let (killed, paused) = (case.names()[0], case.names()[case.nodes - 1]);
            let mut world = announced(case, paused, ANNOUNCED);
            let rest = without(case, &[killed, paused]);
            world.pause(paused, PAUSE);
            world.run_for(PAUSE / 2);
            world.crash(killed);
            world.run_until_rings(&[rest.as_slice()], case.change_max());
            world.run_for(PAUSE);
            world.run_until_operational();
            assert_eq!(world.members_at(paused), without(case, &[killed]));
            case.finish(&mut world);
        });
}

#[test]
fn a_pause_that_is_longer_than_announced_or_no_longer_announced_costs_what_others_cost() {
    Matrix::new(seed!())
        .nodes([3, 5])
        .losses([0, 10, 100])
        .play(|case| {
            for is_revoked in [false, true] {
                let paused = case.names()[0];
                let seconds = if is_revoked { ANNOUNCED } else { 5 };
                let mut world = announced(case, paused, seconds);
                if is_revoked {
                    world.expect_pause(case.names()[1], paused, 0);
                    world.run_for(NOTICE);
                }
                let others = without(case, &[paused]);
                world.pause(paused, PAUSE);
                let most = if is_revoked {
                    Duration::ZERO
                } else {
                    Duration::from_secs(5)
                };
                world.run_until_rings(&[others.as_slice()], most + case.change_max());
                world.run_for(PAUSE);
                case.finish(&mut world);
            }
        });
}

#[test]
fn a_node_that_is_cut_off_instead_has_no_quorum_meanwhile_and_is_still_a_member() {
    // After a migration, the network may be late.
    Matrix::new(seed!())
        .nodes([3, 5])
        .losses([0, 10, 100])
        .play(|case| {
            let absent = case.names()[0];
            let mut world = announced(case, absent, ANNOUNCED);
            let others = without(case, &[absent]);
            let (rings, lost) = (world.rings_told(), losses(&world, &others));
            world.cut([absent], others.iter().copied());
            world.run_until_quorate(&others, case.timing().token_timeout * 3);
            world.run_for(PAUSE / 2);
            world.heal();
            world.run_until_quorate(case.names(), case.timing().token_timeout * 3);
            assert_eq!(losses(&world, &others), lost);
            assert_eq!(
                world.most_rings_since(&rings, case.names().iter().copied()),
                0
            );
            case.finish(&mut world);
        });
}

#[test]
fn a_node_that_dies_during_its_pause_is_awaited_until_it_starts_again() {
    let options = Options {
        closed_ports: false,
        ..with_quorum(votes::Options::default())
    };
    let mut world = World::started(seed!(), ["a", "b", "c"], options);
    world.run_until_operational();
    world.run_until_quorate(&["a", "b", "c"], Duration::from_secs(5));
    world.expect_pause("a", "c", ANNOUNCED);
    world.run_for(NOTICE);
    let rings = world.rings_told();
    world.crash("c");
    world.run_for(PAUSE / 2);
    assert_eq!(world.most_rings_since(&rings, ["a", "b"]), 0);
    world.restart("c");
    world.run_until_operational();
    assert_eq!(world.members_at("a"), ["a", "b", "c"]);
    assert!(
        world.most_rings_since(&rings, ["a", "b"]) > 0,
        "it is another incarnation"
    );
    world.finish();
}

#[test]
fn nodes_that_start_meanwhile_are_taken_in_afterwards() {
    // With them and without the paused node, the ring would be larger.
    let all = ["a", "b", "c", "d", "e", "f"];
    let options = Options {
        votes: vec![3, 3, 3, 1, 1, 1],
        ..with_quorum(votes::Options::default())
    };
    let mut world = World::started(seed!(), all, options);
    world.run_until_operational();
    world.run_until_quorate(&all, Duration::from_secs(5));
    ["e", "f"].into_iter().for_each(|name| world.crash(name));
    world.run_until_quorate(&all[..4], Duration::from_secs(5));
    world.run_for(Duration::from_secs(5));
    world.expect_pause("a", "d", ANNOUNCED);
    world.run_for(NOTICE);
    let rings = world.rings_told();
    world.pause("d", PAUSE);
    world.run_for(Duration::from_secs(3));
    ["e", "f"].into_iter().for_each(|name| world.restart(name));
    world.run_for(PAUSE - Duration::from_secs(4));
    assert_eq!(world.most_rings_since(&rings, ["a", "b", "c"]), 0);
    world.run_for(Duration::from_secs(1));
    world.run_until_operational();
    assert_eq!(world.members_at("a"), all);
    world.finish();
}

#[test]
fn nobody_waits_for_a_node_without_which_the_others_have_no_majority() {
    // The tie-breaker would have quorum alone when it starts again.
    let quorum = votes::Options {
        tie_breaker: Some(votes::TieBreaker::Lowest),
        ..votes::Options::default()
    };
    let mut world = World::started(seed!(), ["a", "b"], with_quorum(quorum));
    world.run_until_operational();
    world.run_until_quorate(&["a", "b"], Duration::from_secs(5));
    world.expect_pause("b", "a", ANNOUNCED);
    world.run_for(NOTICE);
    world.pause("a", PAUSE);
    world.run_until_quorate(&[], Duration::from_secs(5));
    world.run_for(PAUSE);
    world.run_until_quorate(&["a", "b"], Duration::from_secs(15));
    world.finish();
}

#[test]
fn with_two_node_the_other_one_waits() {
    let quorum = votes::Options {
        two_node: true,
        ..votes::Options::default()
    };
    let mut world = World::started(seed!(), ["a", "b"], with_quorum(quorum));
    world.run_until_operational();
    world.run_until_quorate(&["a", "b"], Duration::from_secs(5));
    world.expect_pause("b", "b", ANNOUNCED);
    world.run_for(NOTICE);
    let (rings, lost) = (world.rings_told(), losses(&world, &["a"]));
    world.pause("b", PAUSE);
    world.run_for(PAUSE + Duration::from_secs(2));
    assert_eq!(
        (
            world.most_rings_since(&rings, ["a", "b"]),
            losses(&world, &["a"])
        ),
        (0, lost)
    );
    world.finish();
}
