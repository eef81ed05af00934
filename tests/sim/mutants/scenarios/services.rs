//! The sync barrier and process groups.

use std::time::Duration;

use bytes::Bytes;
use protocol::{Instant, NodeId, groups::Assembler, ring::Guarantee, wire::Fragment};
use sim::{
    seed,
    world::{Options, World},
};

use votes::lease::{LeaseBridge, QuorumLease, Renewer};

use super::ms;

/// Node 3 comes from another ring, which may have changed the voters. The model of the leases has
/// no such changes.
pub(crate) fn only_companions_renew_a_lease_in_the_sync() {
    let mut lease = QuorumLease::new(ms(1_000));
    lease.begin(Instant::ZERO);
    lease.grant(Instant::ZERO, Renewer::Token);
    let bridge = LeaseBridge::next(None, Instant::ZERO, &lease, [1, 2].into());
    let bridge = bridge.expect("the ring has had quorum");
    let answered = Instant::ZERO + ms(500);
    assert_eq!(bridge.promise(2, answered, None), answered);
    assert_eq!(bridge.promise(3, answered, None), Instant::ZERO);
}

/// Node B has returned, and nodes C and D crash at different moments of the barrier that follows.
/// The abandoned barrier's reports of D must not count. D installs the ring first, so it reports
/// first.
pub(crate) fn what_a_node_reported_before_it_died_in_the_barrier_is_forgotten() {
    let seed = seed!();
    let returns = || {
        let mut world = World::new(seed.clone(), ["a", "b", "c", "d"]);
        world.run_until_operational();
        world.crash("b");
        world.run_until_operational();
        world.restart("b");
        world
    };
    let end = end_of_barrier(returns(), 4);
    for steps in 0..BARRIER_STEPS {
        let mut world = returns();
        world.run_until(end - STEP * steps);
        world.crash("c");
        world.crash("d");
        world.run_for(ms(3000));
        world.finish();
    }
}

/// The distance between two of these moments, and their number.
const STEP: Duration = Duration::from_micros(200);
const BARRIER_STEPS: u32 = 30;

/// Joinlists of many frames are on their way when the ring changes again. Frames that were queued
/// for the first barrier must not count in the second.
pub(crate) fn what_was_queued_for_an_abandoned_barrier_does_not_count() {
    let groups: Vec<&'static str> = (0..150).map(|n| &*format!("{n:0>120}").leak()).collect();
    let seed = seed!();
    let returns = || {
        let options = Options {
            netmtu: 576,
            max_messages: 1,
            groups: groups.clone(),
            ..Options::default()
        };
        let mut world = World::started(seed.clone(), ["a", "b", "c"], options);
        world.run_until_operational();
        world.crash("c");
        world.run_until_operational();
        world.restart("c");
        world
    };
    let end = end_of_barrier(returns(), 3);
    for steps in 1..=LISTS_STEPS {
        let mut world = returns();
        world.run_until(end - LISTS_STEP * steps);
        world.crash("c");
        world.run_until_operational();
        world.finish();
    }
}

/// The time at which A's clients are notified of the ring with this many members. It is the same in
/// each run until the test interferes.
fn end_of_barrier(mut world: World, members: usize) -> Instant {
    let start = world.now();
    while world
        .rings()
        .get(&0)
        .cloned()
        .flatten()
        .is_none_or(|(_, nodes)| nodes.len() < members)
    {
        world.run_for(STEP);
        assert!(
            world.now().since(start) < ms(5000),
            "the returned node is not in the ring"
        );
    }
    world.now()
}

/// The same for joinlists of hundreds of frames.
const LISTS_STEP: Duration = Duration::from_millis(4);
const LISTS_STEPS: u32 = 15;

/// Clients send more than fits into a few visits of the token, and then leave.
pub(crate) fn what_a_program_sent_before_it_left_is_heard() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.sends("a", 300, 1_000, Guarantee::Agreed);
    let leaves = world
        .clients()
        .find(|client| client.node == 0 && !client.watcher)
        .map(|client| client.id);
    world.depart(leaves.expect("a program on node a"));
    world.run_for(ms(500));
    world.finish();
}

/// Nodes A and B restart out of reach of C, which notices nothing until its lease ends.
pub(crate) fn restarted_nodes_wait_for_the_lease_of_the_third() {
    let options = Options {
        quorum: Some(votes::Options::default()),
        timing: sim::world::Timing::compatible(ms(3_000)),
        ..Options::default()
    };
    let mut world = World::started(seed!(), ["a", "b", "c"], options);
    world.run_until_quorate(&["a", "b", "c"], ms(20_000));
    world.run_for(ms(1_000));
    world.cut(["a", "b"], ["c"]);
    for name in ["a", "b"] {
        world.crash(name);
    }
    for name in ["a", "b"] {
        world.restart(name);
    }
    world.run_until_quorate(&["a", "b"], ms(30_000));
    world.check_invariants();
}

/// A fragment that does not continue its sender's current message must not complete it.
pub(crate) fn a_piece_of_another_message_ends_none() {
    let mut assembler = Assembler::new(100);
    let sender = NodeId::new(1).expect("not zero");
    let piece = |message, offset| Fragment {
        message,
        offset,
        total: 6,
    };
    assert_eq!(
        assembler.push(sender, piece(1, 0), &Bytes::from_static(b"abc"), b"abc"),
        None
    );
    assert_eq!(
        assembler.push(sender, piece(3, 3), &Bytes::from_static(b"xyz"), b"xyz"),
        None,
        "two messages became one"
    );
}

/// Its partner could be paused while the grant ends, and would then not withdraw the vote.
pub(crate) fn a_member_without_a_grant_of_its_own_has_no_quorum() {
    let mut world = sim::arbitration::cluster(seed!(), 4, sim::arbitration::options(4, &[0]));
    world.crash("b");
    world.crash("c");
    world.crash("d");
    // Its file has lost the address of the arbiter that votes.
    world.options.arbiters = vec![1];
    world.restart("b");
    world.run_for(Duration::from_secs(10));
    assert!(world.is_quorate("a") && !world.is_quorate("b"));
}

/// A node claims only from the arbiters of its voter set. But a vote that it has reported outlasts
/// a change of that set.
pub(crate) fn only_the_arbiters_of_the_voter_set_count() {
    let options = votes::Options {
        node: 1,
        nodes: vec![votes::ListedVotes { node: 1, votes: 1 }],
        ..Default::default()
    };
    let (settings, _) = options.check().expect("valid options");
    let mut report = votes::NodeVotes::new(
        settings,
        votes::VoteHistory::FirstStart,
        votes::Machine {
            disk: votes::DiskId(1),
            address: 1,
        },
    )
    .vote_report();
    let voters = "version=0.1 expected=3 device=1 arbiters=7 1:1:1 2:1:2"
        .parse()
        .expect("a voter set");
    report.known.decided = Some(std::sync::Arc::new(voters));
    for (arbiters, is_quorate) in [(7, true), (8, false), (0, false)] {
        report.device = votes::Device {
            registered: true,
            alive: true,
            polled: true,
            casts: true,
            master_wins: false,
            arbiters,
        };
        assert_eq!(
            votes::evaluate(std::slice::from_ref(&report)).is_quorate(),
            is_quorate,
            "{arbiters}"
        );
    }
}
