//! Arbiters, with fast failure detection. The invariant *one quorate side* is checked
//! after every turn.

use std::{panic, thread, time::Duration};

use ipc::message::{Request, cfg, votequorum::InfoFlags};
use protocol::NodeId;
use sim::{
    arbitration::{self, cluster, cut_arbiter, fail_over, options},
    network::Quality,
    seed,
    world::{ArbiterMachines, Options, Seed, Timing, World},
};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn lose_power(world: &mut World, name: &str) {
    world.set_powered(world.index(name), false);
    world.crash(name);
}

fn come_back(world: &mut World, name: &str) {
    world.set_powered(world.index(name), true);
    world.restart(name);
    world.run_until_quorate(&["a", "b"], seconds(60));
    let wait = world.dice().duration(seconds(1)..seconds(2));
    world.run_for(wait);
}

#[test]
fn either_node_outlives_the_other_without_a_gap() {
    for arbiters in [&[0][..], &[0, 1, 2]] {
        let mut world = cluster(seed!(), 2, options(2, arbiters));
        for (victim, survivor) in [("a", "b"), ("b", "a")] {
            lose_power(&mut world, victim);
            let took = fail_over(&mut world, &[survivor]);
            assert!(took < Duration::from_millis(1_800), "{took:?}");
            come_back(&mut world, victim);
            world.crash(victim);
            let took = fail_over(&mut world, &[survivor]);
            assert!(took < Duration::from_millis(100), "{took:?}");
            come_back(&mut world, victim);
            world.leave(victim);
            fail_over(&mut world, &[survivor]);
            world.run_for(seconds(1));
            come_back(&mut world, victim);
        }
        world.finish();
    }
}

#[test]
fn a_distant_arbiter_that_loses_packets_leaves_no_gap() {
    for round in 0..20 {
        let mut world = cluster(
            Seed {
                value: round,
                ..seed!()
            },
            2,
            options(2, &[0]),
        );
        world.arbiters.network.heal(Quality {
            delay: Duration::from_millis(200),
            loss: 100,
            ..Quality::default()
        });
        let wait = world.dice().duration(seconds(1)..seconds(2));
        world.run_for(wait);
        lose_power(&mut world, "a");
        fail_over(&mut world, &["b"]);
        world.check_invariants();
    }
}

#[test]
fn the_preferred_half_wins_an_even_split() {
    let cases: [(usize, u32, &[&str], &[&str]); 4] = [
        (2, 0, &["a"], &["b"]),
        (2, 2, &["b"], &["a"]),
        (4, 0, &["a", "d"], &["b", "c"]),
        (4, 3, &["b", "c"], &["a", "d"]),
    ];
    for (nodes, preferred, winners, losers) in cases {
        for timing in [Timing::fast(nodes), Timing::compatible(seconds(3))] {
            let preferred = NodeId::new(preferred);
            let mut world = cluster(
                seed!(),
                nodes,
                Options {
                    preferred,
                    timing,
                    ..options(nodes, &[0])
                },
            );
            world.cut(winners.iter().copied(), losers.iter().copied());
            fail_over(&mut world, winners);
            world.heal();
            world.run_until_operational();
            world.finish();
        }
    }
}

#[test]
fn the_half_that_reaches_the_arbiter_wins_although_it_is_not_preferred() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    cut_arbiter(&mut world, 0, 0);
    world.cut(["a"], ["b"]);
    fail_over(&mut world, &["b"]);
    world.check_invariants();
}

#[test]
fn a_node_that_hears_nothing_does_not_win_although_it_is_preferred() {
    let timings = [Timing::fast(2), Timing::compatible(seconds(3))];
    for value in 0..72 {
        let arbiters = [&[0][..], &[0, 1, 2]][value / 2 % 2];
        let options = Options {
            timing: timings[value % 2],
            ..options(2, arbiters)
        };
        let seed = Seed {
            value: value as u64,
            ..seed!()
        };
        let mut world = cluster(seed, 2, options);
        let delay = Duration::from_millis([1, 50, 200][value % 3]);
        world.arbiters.network.heal(Quality {
            delay,
            ..Quality::default()
        });
        let wait = world.dice().duration(seconds(1)..seconds(2));
        world.run_for(wait);
        for &arbiter in arbiters {
            world.arbiters.network.cut(ArbiterMachines::end(arbiter), 0);
        }
        // A cut spares the datagrams under way. The node is deaf once they have arrived.
        world.run_for(delay);
        world.cut_one_way("b", "a");
        fail_over(&mut world, &["b"]);
        keeps_its_view(&mut world, "b", seconds(8));
        world.check_invariants();
    }
}

#[test]
fn a_member_without_a_path_to_the_arbiter_has_quorum_with_its_half() {
    let faults: [fn(&mut World); 3] = [
        |world| world.cut(["a", "b"], ["c", "d"]),
        |world| {
            lose_power(world, "c");
            lose_power(world, "d");
        },
        |world| {
            world.crash("c");
            world.crash("d");
        },
    ];
    for fault in faults {
        for earlier in [0, 2, 20] {
            let mut world = cluster(seed!(), 4, options(4, &[0]));
            cut_arbiter(&mut world, 1, 0);
            world.run_for(seconds(earlier));
            fault(&mut world);
            fail_over(&mut world, &["a", "b"]);
            keeps_its_view(&mut world, "b", seconds(8));
            // With its last path, the half loses quorum as a whole.
            cut_arbiter(&mut world, 0, 0);
            world.run_for(seconds(5));
            assert!(!world.is_quorate("a") && !world.is_quorate("b"));
            world.check_invariants();
        }
    }
}

/// pcs reads this flag before it stops the other node.
#[test]
fn a_node_does_not_show_a_vote_that_it_would_lose_with_its_peer() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    cut_arbiter(&mut world, 1, 0);
    world.run_for(seconds(6));
    for (node, casts) in [(1, true), (2, false)] {
        let info = world.info("a", node).expect("a member");
        assert_eq!(info.flags.contains(InfoFlags::QDEVICE_CAST_VOTE), casts);
        assert_eq!(info.total_votes, 3);
    }
}

#[test]
fn a_node_that_joins_a_side_with_the_vote_has_quorum_at_once() {
    let mut options = options(3, &[0]);
    let quorum = options.quorum.as_mut().expect("votequorum");
    quorum.device.as_mut().expect("a device").votes = Some(2);
    let mut world = cluster(seed!(), 3, options);
    world.crash("b");
    world.crash("c");
    world.run_for(seconds(6));
    let alone = world.quorate_in(0);
    world.restart("b");
    let end = world.now() + seconds(30);
    while world.quorate_in(0) == alone && world.now() < end {
        world.run_for(Duration::from_millis(5));
    }
    world.run_until_quorate(&["a", "b"], Duration::from_millis(100));
    world.check_invariants();
}

#[test]
fn of_four_nodes_two_go_on_when_the_others_crash_one_by_one() {
    let mut world = cluster(seed!(), 4, options(4, &[0]));
    world.crash("a");
    fail_over(&mut world, &["b", "c", "d"]);
    world.crash("b");
    fail_over(&mut world, &["c", "d"]);
    world.check_invariants();
}

/// Runs for `time`, during which the node must keep the view in which it has quorum.
fn keeps_its_view(world: &mut World, name: &str, time: Duration) {
    let (view, end) = (world.quorate_in(world.index(name)), world.now() + time);
    while world.now() < end {
        world.run_for(Duration::from_millis(5));
        assert!(
            view.is_some() && world.quorate_in(world.index(name)) == view,
            "at {}",
            world.now()
        );
    }
}

#[test]
fn losing_the_arbiter_costs_nothing_while_the_nodes_are_together() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    assert_eq!(world.info("a", 0).map(|info| info.total_votes), Some(3));
    world.stop_arbiter(0);
    keeps_its_view(&mut world, "a", seconds(10));
    assert_eq!(world.info("a", 0).map(|info| info.total_votes), Some(2));
    world.finish();
}

#[test]
fn a_survivor_keeps_quorum_while_the_arbiter_restarts_and_loses_it_when_the_arbiter_stays_away() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.cut(["a"], ["b"]);
    fail_over(&mut world, &["a"]);
    world.stop_arbiter(0);
    keeps_its_view(&mut world, "a", seconds(2));
    world.start_arbiter(0);
    keeps_its_view(&mut world, "a", seconds(12));
    cut_arbiter(&mut world, 0, 0);
    world.run_for(seconds(20));
    assert!(!world.is_quorate("a") && !world.is_quorate("b"));
    world.check_invariants();
}

#[test]
fn two_of_three_arbiters_are_enough_and_a_split_vote_is_resolved() {
    let mut world = cluster(seed!(), 2, options(2, &[0, 1, 2]));
    world.stop_arbiter(2);
    let slow = Quality {
        delay: Duration::from_millis(600),
        ..Quality::default()
    };
    world
        .arbiters
        .network
        .set_path(0, ArbiterMachines::end(1), slow);
    world.run_for(seconds(2));
    world.cut(["a"], ["b"]);
    // Each node gets one arbiter, and node a can never get a second one.
    world.run_for(Duration::from_millis(1_200));
    cut_arbiter(&mut world, 0, 1);
    world.run_for(Duration::from_millis(500));
    assert!(!world.is_quorate("a"));
    world.run_until_quorate(&["b"], seconds(30));
    keeps_its_view(&mut world, "b", seconds(10));
    world.check_invariants();
}

#[test]
fn an_arbiter_is_replaced_while_the_cluster_runs_but_not_while_a_node_is_absent() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.crash("b");
    fail_over(&mut world, &["a"]);
    world.options.arbiters = vec![1];
    world.operate("a", Request::Cfg(cfg::Request::ReloadConfig));
    keeps_its_view(&mut world, "a", seconds(8));
    come_back(&mut world, "b");
    world.stop_arbiter(0);
    keeps_its_view(&mut world, "b", seconds(6));
    lose_power(&mut world, "a");
    fail_over(&mut world, &["b"]);
    world.check_invariants();
}

#[test]
fn a_pair_keeps_its_arbiter_until_a_third_node_has_joined() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.add("c", 3, true, 0);
    let quorum = world.options.quorum.as_mut().expect("it has votes");
    quorum.device.as_mut().expect("it has an arbiter").votes = Some(0);
    world.operate("a", Request::Cfg(cfg::Request::ReloadConfig));
    keeps_its_view(&mut world, "a", seconds(3));
    world.crash("b");
    fail_over(&mut world, &["a"]);
    world.check_invariants();
}

#[test]
fn an_edited_file_brings_no_second_arbiter() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.cut(["a"], ["b"]);
    world.crash("b");
    world.options.arbiters = vec![1];
    world.restart("b");
    world.run_for(seconds(10));
    assert!(world.is_quorate("a") && !world.is_quorate("b"));
}

#[test]
fn a_member_without_a_grant_names_that_as_the_reason() {
    let mut world = cluster(seed!(), 4, options(4, &[0]));
    for name in ["b", "c", "d"] {
        world.crash(name);
    }
    world.options.arbiters = vec![1];
    world.restart("b");
    world.run_for(seconds(10));
    let node = &world.nodes()[1];
    let executive = node.executive.as_ref().expect("it runs");
    let state = executive.inspect().state(node.clock.local(world.now()));
    let reason = state.quorum.and_then(|it| it.reason).expect("a verdict");
    assert!(reason.contains("the arbiters do not vote"), "{reason}");
}

/// `FROM` and `SEEDS` choose the runs.
#[test]
fn random() {
    let number = |name, default| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (from, count): (u64, u64) = (number("FROM", 0), number("SEEDS", 40));
    let fails = |value: &u64| {
        let repeat = format!(
            "FROM={value} SEEDS=1 cargo test --profile gate --workspace --test simulator -- arbiter::random"
        );
        panic::catch_unwind(|| {
            arbitration::run(Seed {
                value: *value,
                repeat,
            });
        })
        .is_err()
    };
    let failed: Vec<u64> = thread::scope(|scope| {
        let half = |first| {
            scope.spawn(move || {
                (from + first..from + count)
                    .step_by(2)
                    .filter(fails)
                    .collect::<Vec<_>>()
            })
        };
        [half(0), half(1)]
            .into_iter()
            .flat_map(|half| half.join().expect("panics are caught"))
            .collect()
    });
    println!("{count} seeds");
    assert!(failed.is_empty(), "{} seeds fail: {failed:?}", failed.len());
}
