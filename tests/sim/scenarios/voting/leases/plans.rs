//! Plans that each need one rule of the quorum lease. The mutation tests run them, too.

use std::time::Duration;

use protocol::{Instant, ring::Visits};
use sim::{
    network::Quality,
    seed,
    world::{Options, Timing, World},
};
use votes::lease::{QuorumLease, Renewer, RingWatch};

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

/// A reload shortens the timeouts just as a ring ends. The token of the next ring renews no lease,
/// because that ring waits for its quorum device, or needs the arbiters. Then it breaks, too.
pub(crate) fn a_long_lease_ends_when_the_members_assume_a_short_one() {
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    let token = |operational, previous, last| RingWatch {
        operational,
        visits: Some(Visits {
            previous: at(previous),
            last: at(last),
        }),
    };
    for needs_arbiters in [false, true] {
        let mut lease = QuorumLease::new(secs(10));
        lease.begin(at(0));
        lease.grant(at(0), Renewer::Token);
        lease.watch(at(0), token(true, 0, 0), None);
        lease.watch(at(300), token(false, 100, 200), None);
        lease.set_length(secs(1));
        lease.begin(at(400));
        if needs_arbiters {
            lease.prolong(at(400), Renewer::Arbiters);
        } else {
            lease.leave_open(at(400));
        }
        assert!(lease.is_valid(at(10_000)), "it has the long lease");

        lease.watch(at(600), token(true, 500, 600), None);
        lease.watch(at(700), token(false, 500, 600), None);
        assert!(lease.is_valid(at(700)), "it keeps a short one");
        // The other members have had the same visits, and wait for this long.
        let wait = lease.remaining(at(700), secs(1), None);
        assert!(!lease.is_valid(at(700) + wait), "it outlasts their wait");
    }
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
