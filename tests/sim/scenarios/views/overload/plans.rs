//! The steps of the tests in `overload.rs`, and the plans that must also detect a mutation.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    network::Quality,
    seed,
    world::{
        HostCosts, Options, Seed, Timing, World,
        matrix::{Case, Matrix},
    },
};

const LINKS: usize = 2;
const STEP_MAX: Duration = Duration::from_secs(60);

/// For each link and each ordered pair of nodes, in one change of the membership.
const DATAGRAMS_MAX: u64 = 50;

pub(super) fn sizes(seed: Seed, nodes: &[usize]) -> Matrix {
    Matrix::new(seed).nodes(nodes).losses([0]).rounds(1)
}

pub(super) fn cluster(case: &Case, shares: u32) -> World {
    case.daemons(Options {
        links: LINKS,
        hosts: HostCosts::sharing(shares),
        quorum: Some(votes::Options::default()),
        closed_ports: false,
        ..Options::default()
    })
}

/// Runs until `members` have a new view of their own with quorum. Meanwhile, the `healthy` nodes
/// must stay together and keep their quorum. Returns the time taken.
pub(super) fn step(
    world: &mut World,
    healthy: &[&str],
    members: &[&str],
    act: impl FnOnce(&mut World),
) -> Duration {
    let view = |world: &World, name: &str| world.quorate_in(world.index(name));
    let sent = |world: &World| world.datagrams_sent().iter().sum::<u64>();
    let old_view = view(world, members[0]);
    let sent_before = sent(world);
    let nodes = world.nodes().len();
    let paths = (LINKS * nodes * (nodes - 1)) as u64;
    let datagrams = |world: &World| sent(world).saturating_sub(sent_before) / paths;
    act(world);
    let time = world.run_until_that("one view with quorum", STEP_MAX, |world| {
        assert!(datagrams(world) <= DATAGRAMS_MAX, "too many datagrams");
        for name in healthy {
            assert!(world.is_quorate(name), "{name} has lost quorum");
        }
        let new_view = view(world, members[0]);
        new_view.is_some()
            && new_view != old_view
            && members.iter().all(|name| view(world, name) == new_view)
            && world.members_at(members[0]) == members
    });
    let (count, datagrams) = (members.len(), datagrams(world));
    println!("{count} of {nodes} nodes: {time:?}, {datagrams} datagrams");
    // As pmxcfs does after each change.
    world.each_sends(1, Guarantee::Agreed);
    let settled = view(world, members[0]);
    world.run_for(world.options.timing.consensus);
    assert!(members.iter().all(|name| view(world, name) == settled));
    time
}

/// All nodes keep their ring, and quorum in it.
pub(super) fn assert_view_lasts(world: &mut World, time: Duration) {
    let view = world.quorate_in(0).expect("it has quorum");
    let end = world.now() + time;
    world.run_until_that("the end", time * 2, |world| {
        for node in 0..world.nodes().len() {
            assert_eq!(world.quorate_in(node), Some(view), "node index {node}");
            let executive = world.nodes()[node].executive.as_ref().expect("it runs");
            assert!(
                executive.inspect().ring().is_operational(),
                "node index {node}"
            );
        }
        world.now() >= end
    });
}

pub(crate) fn slow_hosts_start_together() {
    sizes(seed!(), &[48]).play(|case| {
        let mut world = cluster(case, 32);
        step(&mut world, &[], case.names(), World::start_all);
    });
}

/// While they wait for a dead member, all others ping each other, with long pauses.
pub(crate) fn a_dead_member_ends_no_link_between_the_others() {
    sizes(seed!(), &[64]).play(|case| {
        let mut world = case.daemons(Options {
            closed_ports: false,
            ..Options::default()
        });
        // The default of fast detection for this size.
        world.options.timing = Timing::for_token(Duration::from_millis(2240));
        world.start_all();
        world.run_until_operational();
        world.run_for(Duration::from_secs(10));
        world.quality(Quality {
            loss: 20,
            ..Quality::default()
        });
        let (dead, rest) = case.names().split_last().expect("many");
        world.crash(dead);
        world.run_until_rings(&[rest], STEP_MAX);
        let paths = rest.iter().flat_map(|a| rest.iter().map(move |b| (a, b)));
        let links = paths
            .filter(|(from, to)| from != to)
            .flat_map(|(from, to)| world.link_status(from, to));
        assert_eq!(links.filter(|link| link.traffic.downs > 0).count(), 0);
        world.check_invariants();
    });
}

pub(crate) fn a_rotation_outlasts_the_token_timeout() {
    sizes(seed!(), &[32]).play(|case| {
        let mut world = cluster(case, 1);
        step(&mut world, &[], case.names(), World::start_all);
        world.quality(Quality {
            delay: world.options.timing.peer_timeout * 3 / 2 / 32,
            ..Quality::default()
        });
        assert_view_lasts(&mut world, Duration::from_secs(60));
        world.check_invariants();
    });
}
