//! Partitions that merge.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::sample,
    seed,
    world::{World, matrix::Matrix},
};

/// The time after which the start causes no more rings.
const START: Duration = Duration::from_secs(2);

/// Separates every node from all others.
fn scatter(world: &mut World, names: &[&str]) {
    for (index, one) in names.iter().enumerate() {
        world.cut([*one], names.iter().skip(index + 1).copied());
    }
}

#[test]
fn two_that_accuse_each_other_merge_in_time() {
    // The nodes lose each other, and reach each other again at a different moment of the change in
    // each step.
    Matrix::new(seed!()).nodes([2]).play(|case| {
        for step in sample(0..50) {
            let mut world = case.cluster();
            world.cut(["a"], ["b"]);
            world.each_sends(3, Guarantee::Agreed);
            world.run_for(Duration::from_millis(900 + 40 * step));
            world.heal();
            world.each_sends(3, Guarantee::Agreed);
            let took = world.run_until_operational();
            case.finish(&mut world);
            assert!(took < 2 * case.change_max(), "step {step}: {took:?}");
        }
    });
}

#[test]
fn each_accuses_the_other_in_turn_and_they_merge_in_time() {
    // Only one direction is cut at a time. So one node reports the loss of the other while that one
    // still reaches it.
    Matrix::new(seed!())
        .nodes([2, 3])
        .losses([0, 10, 100])
        .play(|case| {
            for step in sample(0..20) {
                let mut world = case.cluster();
                world.cut_one_way("a", "b");
                world.run_for(Duration::from_millis(1000 + 100 * step));
                world.heal();
                world.cut_one_way("b", "a");
                world.run_for(Duration::from_millis(1500));
                world.heal();
                let took = world.run_until_operational();
                case.finish(&mut world);
                assert!(took < 2 * case.change_max(), "step {step}: {took:?}");
            }
        });
}

#[test]
fn two_sides_go_on_under_traffic_and_become_one_ring_by_one_change() {
    Matrix::new(seed!()).rounds(2).play(|case| {
        let mut world = case.cluster();
        world.run_for(START);
        let (left, right) = case.names().split_at(case.nodes.div_ceil(2));
        world.each_sends(20, Guarantee::Safe);
        world.run_for(Duration::from_millis(5));
        world.cut(left.iter().copied(), right.iter().copied());
        world.run_until_operational();
        world.each_sends(20, Guarantee::Safe);
        world.run_until_delivered();
        world.run_for(START);
        let before = world.rings_told();
        world.each_sends(20, Guarantee::Agreed);
        world.heal();
        let took = world.run_until_operational();
        world.each_sends(5, Guarantee::Safe);
        case.finish(&mut world);
        if case.tolerates_loss() {
            assert!(took < case.change_max(), "{took:?}");
            assert_eq!(
                world.most_rings_since(&before, case.names().iter().copied()),
                1
            );
        }
    });
}

#[test]
fn a_side_that_is_being_formed_anew_is_met_with_one_change_more_at_most() {
    // Three nodes and two are separated. One of the three crashes, and the sides merge while its
    // partners recover.
    Matrix::new(seed!())
        .nodes([5])
        .losses([0, 10, 100])
        .play(|case| {
            for step in sample(0..20) {
                let mut world = case.cluster();
                world.cut(["a", "b", "c"], ["d", "e"]);
                world.run_until_operational();
                world.run_for(START);
                let before = world.rings_told();
                world.each_sends(10, Guarantee::Safe);
                world.crash("c");
                world.run_until_commit("a", 2 * case.change_max());
                world.run_for(Duration::from_micros(400 * step));
                world.heal();
                world.run_until_rings(&[&["a", "b", "d", "e"]], 4 * case.change_max());
                case.finish(&mut world);
                let changes = world.most_rings_since(&before, ["a", "b", "d", "e"]);
                assert!(changes <= 3, "step {step}: {changes} changes");
            }
        });
}

#[test]
fn single_nodes_that_meet_at_once_become_one_ring_by_one_merge() {
    Matrix::new(seed!()).play(|case| {
        let mut world = case.cluster();
        scatter(&mut world, case.names());
        world.run_until_operational();
        world.each_sends(5, Guarantee::Agreed);
        world.run_until_delivered();
        world.run_for(START);
        let before = world.rings_told();
        world.heal();
        let took = world.run_until_operational();
        case.finish(&mut world);
        if case.tolerates_loss() {
            assert!(took < case.change_max(), "{took:?}");
            assert_eq!(
                world.most_rings_since(&before, case.names().iter().copied()),
                1
            );
        }
    });
}

#[test]
fn three_parts_that_meet_at_once_become_one_ring_by_one_merge() {
    Matrix::new(seed!())
        .nodes([5, 8, 17])
        .losses([0, 10, 100])
        .play(|case| {
            let mut world = case.cluster();
            let third = case.nodes / 3;
            let (one, rest) = case.names().split_at(third);
            let (two, three) = rest.split_at(third);
            world.cut(one.iter().copied(), rest.iter().copied());
            world.cut(two.iter().copied(), three.iter().copied());
            world.run_until_operational();
            world.run_for(START);
            let before = world.rings_told();
            world.each_sends(5, Guarantee::Safe);
            world.heal();
            world.run_until_operational();
            case.finish(&mut world);
            assert_eq!(
                world.most_rings_since(&before, case.names().iter().copied()),
                1
            );
        });
}
