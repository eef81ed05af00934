//! How long an eviction lasts under diskless sbd: as long as a Pacemaker waits for the reset.

use std::time::Duration;

use sim::{
    pacemaker::Stacks,
    schedule::{Action, Timed},
    seed,
    world::{Options, World},
};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Nodes a and c evict b. Then the daemons of `crashed` end, and return when the cut does. Returns
/// whether b's daemon has survived.
fn survives_its_eviction(crashed: &[usize]) -> bool {
    let options = Options {
        quorum: Some(votes::Options::default()),
        ..Options::default()
    };
    let mut world = World::started(seed!(), NAMES, options);
    world.run_until_quorate(&NAMES, Duration::from_secs(10));
    let at = |ms, action| Timed {
        at: Duration::from_millis(ms),
        action,
    };
    world.plan([at(3_000, Action::Isolate { node: 1 })]);
    world.plan(
        crashed
            .iter()
            .map(|&node| at(8_000, Action::Crash { node })),
    );
    world.plan([at(9_100, Action::Heal)]);
    let life = world.nodes()[1].life;
    let outcome = Stacks::accompany(&mut world, 3, Duration::from_secs(20));
    assert_eq!(outcome, Ok(()));
    world.run_until_quorate(&NAMES, Duration::from_secs(10));
    world.check_invariants();
    world.nodes()[1].life == life
}

#[test]
fn an_eviction_ends_with_the_last_pacemaker_that_waits_for_the_reset() {
    assert!(!survives_its_eviction(&[]));
    assert!(!survives_its_eviction(&[0]), "c still waits");
    // No resource of b was started elsewhere, and none will be.
    assert!(survives_its_eviction(&[0, 2]));
}
