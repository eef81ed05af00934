//! The timeouts of a `corosync.conf`: a node stays as long as with corosync, and failover starts no
//! later.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    network::Quality,
    seed,
    world::{Options, Seed, Timing, World},
};

const ALL: [&str; 3] = ["a", "b", "c"];
const REST: [&str; 2] = ["a", "b"];

/// What a node may take to learn that an outage has ended.
const RECOVERY: Duration = Duration::from_millis(250);
/// What a new ring may take, once its members are known.
const FORMING: Duration = Duration::from_millis(100);

/// The timers for `token: 3000` and `token: 30000` with three nodes.
fn timings() -> [Timing; 2] {
    [3_650, 30_650].map(|ms| Timing::compatible(Duration::from_millis(ms)))
}

/// The longest outage that costs no quorum lease. That counts from the second-to-last visit of the
/// token, has a margin for clock drift, and takes two roll calls to renew.
fn unnoticed(timing: Timing) -> Duration {
    timing.peer_timeout - timing.peer_timeout / 64 - timing.token_hold - RECOVERY
}

fn cluster(seed: Seed, timing: Timing) -> World {
    let quorum = Some(votes::Options::default());
    let mut world = World::started(
        seed,
        ALL,
        Options {
            timing,
            quorum,
            crash_notifiers: true,
            ..Options::default()
        },
    );
    world.run_until_operational();
    world.run_until_quorate(&ALL, Duration::from_secs(5));
    world.run_for(Duration::from_secs(5));
    world
}

fn losses(world: &World, names: &[&str]) -> u32 {
    names
        .iter()
        .map(|name| world.nodes()[world.index(name)].quorum_losses)
        .sum()
}

/// Runs until a and b have quorum without c.
fn failover(world: &mut World) -> Duration {
    let bound = world.options.timing.peer_timeout * 3;
    let took = world.run_until_that("a and b have quorum in a view without c", bound, |world| {
        world.nodes()[..2].iter().all(|node| {
            node.quorate_view
                .as_ref()
                .is_some_and(|(_, members)| members.len() == 2)
        })
    });
    assert_eq!(losses(world, &REST), 0, "the majority had a gap");
    took
}

#[test]
fn outages_and_pauses_within_the_peer_timeout_go_unnoticed_even_in_a_row() {
    for timing in timings() {
        let mut world = cluster(seed!(), timing);
        let (rings, longest) = (world.rings_told(), unnoticed(timing));
        for lasts in [Duration::from_millis(300), timing.token_timeout, longest] {
            for round in 0..12 {
                if round % 2 == 0 {
                    world.each_sends(3, Guarantee::Safe);
                }
                match round / 4 {
                    0 => world.cut(["c"], REST),
                    1 => world.pause("c", lasts),
                    _ => REST.iter().for_each(|other| world.cut_one_way(other, "c")),
                }
                world.run_for(lasts);
                world.heal();
                world.run_for(Duration::from_millis(700 + 37 * round));
                let noticed = (world.most_rings_since(&rings, ALL), losses(&world, &ALL));
                assert_eq!(noticed, (0, 0), "round {round} of {lasts:?}");
            }
        }
        world.finish();
    }
}

#[test]
fn a_node_stays_a_member_until_the_peer_timeout() {
    for timing in timings() {
        let mut world = cluster(seed!(), timing);
        let (rings, lasts) = (world.rings_told(), timing.peer_timeout - RECOVERY);
        for round in 0..8 {
            if round < 4 {
                world.cut(["c"], REST);
            } else {
                world.pause("c", lasts);
            }
            world.run_for(lasts);
            world.heal();
            world.run_for(Duration::from_millis(2_000 + 47 * round));
            assert_eq!(
                (world.most_rings_since(&rings, ALL), losses(&world, &REST)),
                (0, 0),
                "round {round}"
            );
        }
        world.finish();
    }
}

#[test]
fn a_lease_expires_during_the_wait_for_a_silent_node_and_not_after_it() {
    for timing in timings().into_iter().chain([Timing::fast(3)]) {
        for (is_deaf, is_mute) in [(true, true), (true, false), (false, true)] {
            let mut world = cluster(seed!(), timing);
            for other in REST {
                if is_deaf {
                    world.cut_one_way(other, "c");
                }
                if is_mute {
                    world.cut_one_way("c", other);
                }
            }
            let took = failover(&mut world);
            let patience = timing.peer_timeout.max(timing.token_timeout) + timing.token_hold;
            // With few heartbeats in a timeout, a path that works in one direction gets longer.
            let echo = if is_mute {
                Duration::ZERO
            } else {
                timing.heartbeat * 10
            };
            assert!(
                took <= patience + echo + FORMING,
                "{took:?}; deaf: {is_deaf}, mute: {is_mute}"
            );
            world.heal();
            world.finish();
        }
    }
}

#[test]
fn a_node_that_restarts_during_the_wait_counts_old_leases_from_its_start() {
    let timing = timings()[0];
    let mut world = cluster(seed!(), timing);
    world.cut(["c"], REST);
    world.run_for(Duration::from_secs(2));
    world.crash("b");
    world.restart("b");
    // Its last incarnation may have renewed the lease of c.
    world.run_for(timing.peer_timeout + timing.token_hold + FORMING);
    assert!(world.members_at("a") == REST && REST.iter().all(|name| world.is_quorate(name)));
    world.heal();
    world.finish();
}

#[test]
fn the_time_since_the_boot_counts_toward_the_wait_for_old_leases() {
    // Nodes that start listen for their absent peers first.
    const FIRST_RING: Duration = Duration::from_secs(1);
    let timing = timings()[0];
    for quarters in 0..=5 {
        let mut world = cluster(seed!(), timing);
        // Node c notices nothing until its lease ends.
        world.cut(["c"], REST);
        (0..2).for_each(|index| world.power_off(index));
        let uptime = timing.peer_timeout * quarters / 4;
        world.run_for(uptime);
        REST.iter().for_each(|name| world.restart(name));
        let lease_left = (timing.peer_timeout + timing.token_hold).saturating_sub(uptime);
        world.run_until_quorate(&REST, lease_left.max(FIRST_RING) + FORMING);
        assert!(!world.is_quorate("c"));
        world.heal();
        world.finish();
    }
}

#[test]
fn heavy_loss_evicts_a_node_but_only_after_the_peer_timeout() {
    let timing = timings()[0];
    let mut world = cluster(seed!(), timing);
    let lossy = Quality {
        loss: 700,
        ..world.network_view().base()
    };
    (0..2).for_each(|other| world.network().set_path(2, other, lossy));
    let took = world.run_until_rings(&[&REST], Duration::from_secs(60));
    assert!(took >= timing.peer_timeout, "{took:?}");
    assert_eq!(losses(&world, &REST), 0);
    world.heal();
    world.run_until_rings(&[&ALL], Duration::from_secs(60));
    world.finish();
}

#[test]
fn a_crash_notice_ends_the_wait_and_the_lease() {
    for timing in timings() {
        let mut world = cluster(seed!(), timing);
        world.crash("c");
        assert!(failover(&mut world) <= FORMING);
        world.finish();
    }
}

#[test]
fn a_closed_port_shortens_nothing() {
    let timing = timings()[0];
    let mut world = cluster(seed!(), timing);
    world.options.crash_notifiers = false;
    world.crash("c");
    world.restart("c");
    world.run_until_operational();
    world.run_until_quorate(&ALL, Duration::from_secs(5));
    world.crash("c");
    assert!(failover(&mut world) >= timing.peer_timeout - timing.token_hold);
    world.finish();
}

#[test]
fn a_paused_node_is_kept_while_a_ring_forms_for_another_reason() {
    let timing = timings()[0];
    let mut world = cluster(seed!(), timing);
    world.pause("b", unnoticed(timing));
    world.crash("c");
    failover(&mut world);
    world.finish();
}

#[test]
fn a_node_whose_clock_missed_its_pause_hears_of_the_gap_before_the_merged_view() {
    let timing = timings()[0];
    let mut world = cluster(seed!(), timing);
    world.stall_node(2, timing.peer_timeout * 2);
    failover(&mut world);
    world.run_until_that("c is a member again", timing.peer_timeout * 2, |world| {
        world.members_at("a").len() == 3
    });
    world.run_for(FORMING);
    assert_eq!(world.members_at("c").len(), 3);
    assert_eq!(
        losses(&world, &["c"]),
        1,
        "clients that have the merged view have heard of the gap"
    );
    world.run_until_quorate(&ALL, Duration::from_secs(5));
    assert_eq!((losses(&world, &REST), losses(&world, &["c"])), (0, 1));
    world.finish();
}

fn with_two_links(seed: Seed, timing: Timing) -> World {
    let options = Options {
        timing,
        links: 2,
        ..Options::default()
    };
    let mut world = World::started(seed, ALL, options);
    world.run_until_operational();
    world.run_for(Duration::from_secs(20));
    world
}

#[test]
fn a_dead_link_is_down_before_corosync_could_notice_it() {
    for timing in timings() {
        let mut world = with_two_links(seed!(), timing);
        let rings = world.rings_told();
        for link in [1, 0, 1, 0] {
            world.fail_switch(link);
            world.run_for(timing.token_timeout / 4);
            for (from, to) in [("a", "b"), ("a", "c"), ("b", "a"), ("c", "b")] {
                let links = world.link_status(from, to);
                assert!(!links[link].is_connected, "{from} to {to}, link {link}");
                assert!(links[1 - link].is_connected);
            }
            world.heal_link(link);
            world.run_for(Duration::from_secs(60));
        }
        assert_eq!(world.most_rings_since(&rings, ALL), 0);
        world.finish();
    }
}

#[test]
fn no_link_is_down_because_its_node_was_silent() {
    let timing = timings()[0];
    let mut world = with_two_links(seed!(), timing);
    for round in 1..=20 {
        let lasts = unnoticed(timing) * round / 20;
        if round % 2 == 0 {
            world.pause("c", lasts);
        } else {
            world.cut(["c"], REST);
        }
        world.run_for(lasts);
        world.heal();
        world.run_for(Duration::from_secs(7));
        for (from, to) in [("a", "c"), ("b", "c"), ("c", "a")] {
            let links = world.link_status(from, to);
            assert!(links.iter().all(|it| it.traffic.downs == 0), "{lasts:?}");
        }
    }
    world.finish();
}

#[test]
fn a_round_trip_of_seconds_evicts_no_node_that_the_timeout_covers() {
    let mut world = cluster(seed!(), Timing::compatible(Duration::from_millis(16_650)));
    let rings = world.rings_told();
    let late = Quality {
        delay: Duration::from_secs(3),
        ..world.network_view().base()
    };
    for other in 0..2 {
        world.network().set_path(2, other, late);
        world.network().set_path(other, 2, late);
    }
    world.run_for(Duration::from_secs(150));
    assert_eq!(
        (world.most_rings_since(&rings, ALL), losses(&world, &ALL)),
        (0, 0)
    );
    assert_eq!(
        world.link_status("a", "c")[0].path_mtu,
        world.link_status("a", "b")[0].path_mtu
    );
    world.crash("c");
    failover(&mut world);
    world.restart("c");
    world.run_until_rings(&[&ALL], Duration::from_secs(150));
    world.heal();
    world.finish();
}

#[test]
fn a_long_join_interval_does_not_delay_a_rejoin() {
    let timing = Timing {
        join: Duration::from_secs(5),
        ..timings()[1]
    };
    let mut world = cluster(seed!(), timing);
    world.leave("c");
    failover(&mut world);
    world.run_for(Duration::from_secs(1));
    world.restart("c");
    world.run_until_rings(&[&ALL], Duration::from_secs(2));
    world.finish();
}

#[test]
fn a_node_whose_cable_flaps_returns_at_once_each_time() {
    let mut world = cluster(seed!(), timings()[0]);
    for _ in 0..20 {
        world.cut(["c"], REST);
        world.run_for(Duration::from_secs(8));
        assert_eq!(world.members_at("a"), REST);
        world.heal();
        world.run_until_rings(&[&ALL], Duration::from_secs(4));
        world.run_for(Duration::from_secs(8));
    }
    world.finish();
}

#[test]
fn a_cut_that_ends_around_the_timeout_costs_no_other_node() {
    // Node a would win a tie. Its path to b returns later than that to c, as with ARP, and both
    // may fail again.
    let ms = Duration::from_millis;
    let mut failures = Vec::new();
    for length in (6_900..7_700).step_by(short_or(70, 10)) {
        for (later, relapse) in [(0, 0), (400, 0), (1_000, 0), (150, 9_000), (600, 9_000)] {
            let mut world = cluster(seed!(), timings()[0]);
            for (others, time) in [
                (&["b", "c"][..], length),
                (&["b"], later),
                (&["b", "c"], relapse),
            ] {
                world.cut(["a"], others.iter().copied());
                world.run_for(ms(time));
                world.heal();
            }
            world.run_for(ms(3_000));
            if losses(&world, &["b", "c"]) > 0 {
                failures.push((length, later, relapse));
            }
            world.finish();
        }
    }
    assert_eq!(failures, []);
}
