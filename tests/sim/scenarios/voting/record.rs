//! The arbiters' record of the current nodes. `clients::proxmox` has the cases with pmxcfs.

mod plans;

use std::time::Duration;

use api::{ArbiterStatus, Command, NodeState};
use sim::{
    arbitration::{cluster, cut_arbiter, fail_over, options},
    seed,
    world::{ArbiterDisk, World},
};

use self::plans::{LONG, outdated_node, power_on};

const SECOND: Duration = Duration::from_secs(1);
const ARBITERS: [&[usize]; 2] = [&[0], &[0, 1, 2]];

fn state(world: &World, name: &str) -> NodeState {
    let node = &world.nodes()[world.index(name)];
    let executive = node.executive.as_ref().expect("it runs");
    executive.inspect().state(node.clock.local(world.now()))
}

fn status(world: &World, name: &str) -> ArbiterStatus {
    state(world, name).arbiters()[0].status
}

/// Why a node has no quorum.
#[track_caller]
fn reason(world: &World, name: &str) -> String {
    assert!(!world.is_quorate(name));
    let quorum = state(world, name).quorum;
    quorum.and_then(|it| it.reason).expect("a verdict")
}

fn lose_record(world: &mut World) {
    world.stop_arbiter(0);
    world.arbiters.disks[0] = ArbiterDisk::default();
    world.start_arbiter(0);
}

#[test]
fn a_half_waits_for_the_arbiters_disk() {
    plans::a_half_waits_for_the_arbiters_disk();
}

#[test]
fn a_node_that_cannot_store_the_last_tokens_is_not_current() {
    plans::a_node_that_cannot_store_the_last_tokens_is_not_current();
}

#[test]
fn an_outdated_node_says_whom_it_waits_for_and_can_take_over_after_a_merge() {
    for arbiters in ARBITERS {
        let mut world = outdated_node(arbiters);
        assert_eq!(status(&world, "b"), ArbiterStatus::Outdated);
        let reason = reason(&world, "b");
        assert!(
            reason.contains("waits for node 1") && reason.contains("corosync-quorumtool -e 1"),
            "{reason}"
        );
        power_on(&mut world, 0);
        world.run_until_quorate(&["a", "b"], LONG);
        world.run_for(SECOND / 10);
        world.power_off(0);
        fail_over(&mut world, &["b"]);
        world.check_invariants();
    }
}

/// Node b keeps getting and giving up the grant of the arbiter that still lists it.
#[test]
fn one_outdated_record_of_three_neither_admits_a_node_nor_changes_its_reason() {
    let mut world = cluster(seed!(), 2, options(2, &[0, 1, 2]));
    world.stop_arbiter(2);
    world.power_off(1);
    fail_over(&mut world, &["a"]);
    world.power_off(0);
    world.start_arbiter(2);
    power_on(&mut world, 1);
    world.run_for(LONG);
    assert_eq!(world.stored_current(2), [1, 2]);
    for _ in 0..100 {
        world.run_for(SECOND / 10);
        assert!(reason(&world, "b").contains("waits for node 1,"));
        assert_eq!(status(&world, "b"), ArbiterStatus::Outdated);
    }
}

#[test]
fn force_takes_the_record() {
    for arbiters in ARBITERS {
        let mut world = outdated_node(arbiters);
        world.command(1, Command::ForceQuorum { permanent: false });
        world.run_until_quorate(&["b"], SECOND);
        world.run_for(SECOND);
        world.power_off(1);
        power_on(&mut world, 0);
        world.run_for(LONG);
        assert!(reason(&world, "a").contains("waits for node 2"));
        // The restart has ended the force.
        world.cut(["a"], ["b"]);
        power_on(&mut world, 1);
        world.run_until_quorate(&["b"], LONG);
    }
}

#[test]
fn either_node_returns_alone_after_a_total_power_loss() {
    for (node, name) in [(0, "a"), (1, "b")] {
        let mut world = cluster(seed!(), 2, options(2, &[0]));
        world.power_off(0);
        world.power_off(1);
        world.stop_arbiter(0);
        world.run_for(LONG);
        world.start_arbiter(0);
        power_on(&mut world, node);
        world.run_until_quorate(&[name], LONG);
        world.check_invariants();
    }
}

#[test]
fn a_node_that_was_cut_off_when_its_peer_died_takes_over() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    (0..2).for_each(|node| cut_arbiter(&mut world, node, 0));
    world.cut(["a"], ["b"]);
    world.run_for(LONG);
    assert!(!world.is_quorate("a") && !world.is_quorate("b"));
    world.power_off(0);
    world.arbiters.network.heal(Default::default());
    world.run_until_quorate(&["b"], LONG);
    world.check_invariants();
}

#[test]
fn a_new_ring_of_the_same_nodes_needs_no_arbiter_to_keep_them_current() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.stop_arbiter(0);
    world.crash("b");
    world.run_for(LONG);
    world.restart("b");
    world.run_until_quorate(&["a", "b"], LONG);
    world.power_off(0);
    world.start_arbiter(0);
    world.run_until_quorate(&["b"], LONG);
    world.check_invariants();
}

#[test]
fn a_stall_that_ends_before_the_next_ring_outdates_nobody() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    let view = world.quorate_in(0);
    world.pause("b", Duration::from_millis(900));
    for _ in 0..200 {
        world.run_for(SECOND / 100);
        assert_eq!(world.stored_current(0), [1, 2]);
    }
    assert_eq!(world.quorate_in(0), view);
}

#[test]
fn a_survivor_restores_a_lost_record_without_a_gap() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.cut(["a"], ["b"]);
    fail_over(&mut world, &["a"]);
    let view = world.quorate_in(0);
    lose_record(&mut world);
    for _ in 0..1_000 {
        world.run_for(SECOND / 100);
        assert!(world.quorate_in(0) == view && !world.is_quorate("b"));
    }
    assert_eq!(world.stored_current(0), [1]);
    assert!(state(&world, "a").arbiters()[0].has_just_lost_record());
}

#[test]
fn a_survivor_repairs_a_record_from_a_backup() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    let backup = world.arbiters.disks[0].clone();
    world.crash("b");
    fail_over(&mut world, &["a"]);
    world.stop_arbiter(0);
    world.arbiters.disks[0] = backup;
    world.start_arbiter(0);
    world.run_for(SECOND);
    assert_eq!(world.stored_current(0), [1]);
}

#[test]
fn a_record_that_is_lost_while_no_node_has_quorum_waits_for_a_merge() {
    let mut world = outdated_node(&[0]);
    lose_record(&mut world);
    world.cut(["a"], ["b"]);
    power_on(&mut world, 0);
    world.run_for(LONG);
    for name in ["a", "b"] {
        assert_eq!(status(&world, name), ArbiterStatus::NoRecord);
        assert!(reason(&world, name).contains("has no record"));
    }
    world.heal();
    world.run_until_quorate(&["a", "b"], LONG);
    world.run_for(SECOND);
    assert_eq!(world.stored_current(0), [1, 2]);
}

/// Each check reaches the simulated disk. The real arbiter finds some faults only by its hourly test.
#[test]
fn a_disk_that_fails_or_hangs_shows_before_the_failover_and_prevents_it() {
    let faults: [fn(&mut ArbiterDisk); 2] =
        [|disk| disk.fails = true, |disk| disk.delay = 2 * LONG];
    for fault in faults {
        let mut world = cluster(seed!(), 2, options(2, &[0]));
        fault(&mut world.arbiters.disks[0]);
        world.run_for(16 * SECOND);
        assert_eq!(status(&world, "a"), ArbiterStatus::CannotStore);
        assert_eq!(world.info("a", 0).map(|info| info.total_votes), Some(2));
        world.crash("b");
        world.run_for(SECOND);
        assert!(reason(&world, "a").contains("cannot store"));
        let disk = &mut world.arbiters.disks[0];
        disk.fails = false;
        disk.delay = Duration::ZERO;
        world.run_until_quorate(&["a"], 2 * LONG);
        world.check_invariants();
    }
}

#[test]
fn a_slow_disk_delays_a_failover_by_one_write_at_most() {
    let delay = Duration::from_millis(200);
    let faults: [fn(&mut World); 2] = [|world| world.crash("b"), |world| world.power_off(1)];
    for fault in faults {
        let [quick, slow] = [Duration::ZERO, delay].map(|delay| {
            let mut world = cluster(seed!(), 2, options(2, &[0]));
            world.arbiters.disks[0].delay = delay;
            fault(&mut world);
            fail_over(&mut world, &["a"])
        });
        assert!(slow <= quick + delay, "{slow:?} against {quick:?}");
    }
}

#[test]
fn of_four_nodes_a_half_needs_one_node_of_the_last_half() {
    let mut world = cluster(seed!(), 4, options(4, &[0]));
    world.cut(["a", "b"], ["c", "d"]);
    fail_over(&mut world, &["a", "b"]);
    world.power_off(0);
    world.power_off(1);
    world.run_for(LONG);
    assert!(
        reason(&world, "c").contains("waits for one of nodes 1 and 2"),
        "{}",
        reason(&world, "c")
    );
    world.power_off(3);
    world.heal();
    power_on(&mut world, 1);
    world.run_until_quorate(&["b", "c"], LONG);
    world.run_for(SECOND);
    assert_eq!(world.stored_current(0), [2, 3]);
    world.check_invariants();
}

#[test]
fn a_node_that_is_alone_names_the_arbiter_when_its_lease_expires() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.power_off(1);
    fail_over(&mut world, &["a"]);
    world.node_events = Some(Vec::new());
    world.stop_arbiter(0);
    world.run_for(LONG);
    assert_eq!(
        logged(&world, 0, "quorum_lost"),
        ["quorum lost: the quorum lease was not renewed in time, and the arbiter does not answer"]
    );
}

#[test]
fn an_outdated_node_says_since_when_it_lacks_changes() {
    let mut world = cluster(seed!(), 2, options(2, &[0]));
    world.node_events = Some(Vec::new());
    world.run_for(LONG);
    let unix_ms = |world: &World| api::milliseconds(world.nodes()[1].wall_clock.read(world.now()));
    let cut_ms = unix_ms(&world);
    world.cut(["a"], ["b"]);
    fail_over(&mut world, &["a"]);
    let taken_over_ms = unix_ms(&world);
    world.run_for(LONG);
    let said = reason(&world, "b");
    assert!(!said.contains("force"), "{said}");
    world.power_off(0);
    world.run_for(LONG);
    let quorum = state(&world, "b").quorum.expect("a provider");
    let since_ms = quorum.behind_since_ms.expect("it has been up to date");
    // Its lease outlasts the cut, and no other node could work before that had ended.
    assert!(
        (cut_ms..taken_over_ms).contains(&since_ms),
        "{cut_ms}: {since_ms}"
    );
    let changes = api::missed_changes("this node", Some(since_ms));
    assert!(changes.starts_with("which may have made changes since 2027-01-15 08:00:"));
    assert!(changes.ends_with(" UTC that this node lacks; forced quorum gives them up"));
    assert!(reason(&world, "b").contains(&changes));
    let lost = logged(&world, 1, "arbiter_lost");
    assert!(lost.iter().any(|it| it.ends_with(&changes)), "{lost:?}");
    assert_eq!(logged(&world, 1, "fell_behind").len(), 1);

    power_on(&mut world, 0);
    world.heal();
    world.run_until_quorate(&["a", "b"], LONG);
    world.run_for(SECOND);
    assert_eq!(logged(&world, 1, "caught_up").len(), 1);
    let quorum = state(&world, "b").quorum.expect("a provider");
    assert_eq!(quorum.behind_since_ms, None);
}

/// The sentences of a node's events of one kind.
fn logged(world: &World, node: usize, kind: &str) -> Vec<String> {
    let events = world.node_events.iter().flatten();
    let own = events.filter(|(index, .., event)| *index == node && event.kind().name() == kind);
    own.map(|(.., event)| event.to_string()).collect()
}
