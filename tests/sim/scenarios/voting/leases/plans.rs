//! Plans that each need one rule of the quorum lease. The mutation tests run them, too.

use std::time::Duration;

use sim::{
    network::Quality,
    seed,
    world::{Options, Timing, World},
};

/// Nodes b and c do not reach each other, and a renews the leases of both in the roll call. Then a
/// restarts and forms a ring with b, by whose own count the lease of c is over.
pub(crate) fn a_restarted_node_waits_for_a_lease_that_only_its_last_incarnation_knew() {
    let options = Options {
        quorum: Some(votes::Options::default()),
        timing: Timing::for_token(secs(3)),
        ..Options::default()
    };
    let mut world = World::started(seed!(), ["a", "b", "c"], options);
    world.run_until_quorate(&["a", "b", "c"], secs(20));
    world.run_for(secs(1));
    let view = world.quorate_in(2);

    world.cut(["b"], ["c"]);
    let b = world.nodes()[1].executive.as_ref().expect("it runs");
    let lease = b.inspect().ring().absence_max();
    let lease_by_token = world.now() + lease;
    world.run_for(lease * 5 / 6);
    world.cut(["a"], ["c"]);
    world.crash("a");
    let slow = Quality {
        delay: Duration::from_millis(40),
        ..Quality::default()
    };
    world.network().set_path(0, 1, slow);
    world.network().set_path(1, 0, slow);
    world.restart("a");
    world.run_until_that("a and b have a ring", lease, |world| {
        let rings = &world.history.rings;
        rings
            .installed_last(1)
            .is_some_and(|it| rings.members(it) == [1, 2])
    });
    assert!(
        world.now() > lease_by_token,
        "the slow path delays that ring"
    );
    assert_eq!(world.quorate_in(1), view, "b has a lease, so a trusts it");
    assert_eq!(world.quorate_in(2), view, "c has the lease from a");

    world.run_until_quorate(&["a", "b"], secs(10));
    world.check_invariants();
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
