//! Failures that overlap, with the timeouts of a `corosync.conf`. Most victims are cut off and keep
//! running, so the invariant *one quorate side* checks their leases after every turn.

use std::time::Duration;

use sim::{
    arbitration, seed,
    world::{Options, Seed, Timing, World},
};

const NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
const TOKEN: Duration = Duration::from_secs(5);

/// This share of the token timeout. `consensus` is 120 %.
fn percent(share: u32) -> Duration {
    TOKEN * share / 100
}

fn cluster(seed: Seed, nodes: usize, options: Options) -> World {
    let options = Options {
        timing: Timing::compatible(TOKEN),
        quorum: options.quorum.or(Some(votes::Options::default())),
        ..options
    };
    let mut world = World::started(seed, NAMES[..nodes].iter().copied(), options);
    for arbiter in world.options.arbiters.clone() {
        world.start_arbiter(arbiter);
    }
    world.run_until_operational();
    world.run_until_quorate(&NAMES[..nodes], Duration::from_secs(30));
    let wait = world.dice().duration(TOKEN..percent(120));
    world.run_for(wait);
    world
}

/// From now on, these nodes are cut off from all nodes, and no others are.
fn isolate(world: &mut World, victims: &[&str]) {
    world.heal();
    let all = &NAMES[..world.nodes().len()];
    for victim in victims {
        world.cut([*victim], all.iter().copied().filter(|it| it != victim));
    }
}

/// Runs until all other nodes have quorum in a view of their own. Until then, no message is
/// delivered.
fn fail_over(world: &mut World, victims: &[&str]) -> Duration {
    let rest: Vec<_> = (0..world.nodes().len())
        .filter(|index| !victims.contains(&NAMES[*index]))
        .collect();
    world.run_until_that("the others have a new view", TOKEN * 10, |world| {
        rest.iter().all(|index| {
            let view = world.nodes()[*index].quorate_view.as_ref();
            view.is_some_and(|(_, members)| members.len() == rest.len())
        })
    })
}

fn assert_no_gap(world: &World, but: &[&str]) {
    for (node, name) in world.nodes().iter().zip(NAMES) {
        assert!(node.quorum_losses == 0 || but.contains(&name), "{name}");
    }
}

/// The time that corosync needs, if the last failure is this long after the first one.
fn with_corosync(apart: u32) -> Duration {
    percent(220 + apart.saturating_sub(100).div_ceil(120) * 120)
}

#[test]
fn a_second_failure_delays_the_view_no_longer_than_with_corosync() {
    let arbitrated = arbitration::options(4, &[0]);
    for (nodes, options) in [(5, Options::default()), (4, arbitrated)] {
        for apart in [10, 40, 70, 99, 103, 106, 110, 150, 195] {
            let mut world = cluster(seed!(), nodes, options.clone());
            isolate(&mut world, &["b"]);
            world.run_for(percent(apart));
            isolate(&mut world, &["b", "d"]);
            let took = percent(apart) + fail_over(&mut world, &["b", "d"]);
            assert!(took <= with_corosync(apart), "{nodes}, {apart}: {took:?}");
            assert_no_gap(&world, &["b", "d"]);
            world.heal();
            world.finish();
        }
    }
}

#[test]
fn a_third_failure_does_not_either() {
    for (second, third) in [(40, 90), (90, 180), (150, 215), (190, 310)] {
        let mut world = cluster(seed!(), 7, Options::default());
        let victims = ["a", "g", "d"];
        isolate(&mut world, &victims[..1]);
        world.run_for(percent(second));
        isolate(&mut world, &victims[..2]);
        world.run_for(percent(third - second));
        isolate(&mut world, &victims);
        let took = percent(third) + fail_over(&mut world, &victims);
        assert!(took <= with_corosync(third), "{second}, {third}: {took:?}");
        assert_no_gap(&world, &victims);
        world.heal();
        world.finish();
    }
}

#[test]
fn the_return_of_the_first_node_does_not_restart_the_wait_for_the_second() {
    // The token moves on from the first node to the second, past all others or none.
    for second in ["b", "e"] {
        for (gone, back, is_paused) in [
            (70, 90, false),
            (70, 180, false),
            (150, 180, false),
            (70, 90, true),
            (70, 180, true),
            (150, 180, true),
        ] {
            let mut world = cluster(seed!(), 5, Options::default());
            let mut cut = Vec::new();
            if is_paused {
                world.pause("a", percent(back));
            } else {
                cut.push("a");
            }
            isolate(&mut world, &cut);
            world.run_for(percent(gone));
            cut.push(second);
            isolate(&mut world, &cut);
            world.run_for(percent(back - gone));
            isolate(&mut world, &[second]);
            let took = percent(back) + fail_over(&mut world, &[second]);
            // A node that was paused gives its peers `consensus` to show that they were, too.
            let after_pause = percent(if is_paused { back + 125 } else { 0 });
            assert!(
                took <= with_corosync(gone).max(after_pause),
                "{second}, {gone} to {back}, paused: {is_paused}: {took:?}"
            );
            assert_no_gap(&world, &[second]);
            world.heal();
            world.finish();
        }
    }
}

#[test]
fn a_second_node_that_returns_before_corosync_would_evict_it_stays() {
    // The third node needs it for quorum.
    for (gone, back) in [(50, 185), (112, 290), (190, 305)] {
        let mut world = cluster(seed!(), 3, Options::default());
        let rings = world.rings_told();
        isolate(&mut world, &["c"]);
        world.run_for(percent(gone));
        isolate(&mut world, &["b", "c"]);
        world.run_for(percent(back - gone));
        isolate(&mut world, &["c"]);
        fail_over(&mut world, &["c"]);
        assert_eq!(world.most_rings_since(&rings, ["a", "b"]), 1, "{gone}");
        assert_no_gap(&world, &["c"]);
        world.heal();
        world.finish();
    }
}

#[test]
fn nodes_that_come_and_go_during_a_stall_never_have_quorum_in_two_views() {
    let mut world = cluster(seed!(), 5, Options::default());
    let mut dice = world.dice();
    for _ in 0..60 {
        let mut victims = NAMES[..5].to_vec();
        victims.retain(|_| dice.range(0..4) == 0);
        isolate(&mut world, &victims);
        // Some breaks are just long enough for one or two rotations of the token.
        let longest = if victims.is_empty() { 10 } else { 260 };
        world.run_for(dice.duration(Duration::ZERO..percent(longest)));
    }
    world.heal();
    world.finish();
}

/// A node that runs gives up its ring in time. For a paused one, only the end of its lease counts.
fn assert_lease_ends_first(world: &mut World, paused: &str, victims: &[&str]) {
    world.pause(paused, TOKEN * 4);
    fail_over(world, victims);
    // The invariant skips paused nodes. This is the answer if it resumed now.
    let node = &world.nodes()[world.index(paused)];
    let executive = node.executive.as_ref().expect("it is only paused");
    assert_eq!(
        executive
            .inspect()
            .quorate_in(node.clock.local(world.now())),
        None
    );
    world.run_for(TOKEN * 4);
    world.heal();
    world.finish();
}

#[test]
fn the_lease_of_a_second_node_ends_with_the_shared_wait() {
    for apart in [90, 190] {
        let mut world = cluster(seed!(), 5, Options::default());
        isolate(&mut world, &["b"]);
        world.run_for(percent(apart));
        assert_lease_ends_first(&mut world, "d", &["b", "d"]);
    }
}

#[test]
fn one_rotation_after_a_stall_renews_no_lease() {
    // The victim gets the token twice, and all others once.
    for (victim, next) in [("a", 1), ("b", 2), ("c", 0)] {
        let mut world = cluster(seed!(), 3, Options::default());
        isolate(&mut world, &[victim]);
        world.run_for(percent(70));
        let visits = |world: &World| {
            world.nodes()[next]
                .executive
                .as_ref()?
                .inspect()
                .ring()
                .visits()
        };
        let before = visits(&world);
        world.heal();
        while visits(&world) == before {
            world.run_for(Duration::from_micros(100));
        }
        for other in NAMES[..3].iter().filter(|it| **it != victim) {
            world.cut_one_way(victim, other);
        }
        world.run_for(percent(10));
        assert_lease_ends_first(&mut world, victim, &[victim]);
    }
}
