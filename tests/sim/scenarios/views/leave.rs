//! Nodes that leave gracefully, and faults during that.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::sample,
    history::End,
    seed,
    world::{World, matrix::Matrix},
};

/// The time after which the start causes no more rings.
const START: Duration = Duration::from_secs(2);

/// Runs until a node that was asked to leave has stopped.
fn run_until_left(world: &mut World, name: &str) {
    let index = world.index(name);
    world.run_until_that("it has left", Duration::from_secs(5), |world| {
        world.nodes()[index].executive.is_none()
    });
    let end = world.history.nodes[index]
        .lives
        .last()
        .and_then(|life| life.end);
    assert_eq!(end, Some(End::Left));
}

#[test]
fn a_node_whose_leave_is_lost_is_left_out_like_a_dead_one() {
    Matrix::new(seed!()).losses([0, 10, 100]).play(|case| {
        let mut world = case.cluster();
        world.run_for(START);
        let before = world.rings_told();
        world.each_sends(10, Guarantee::Agreed);
        let (leaver, rest) = case.names().split_last().expect("two at least");
        rest.iter().for_each(|to| world.cut_one_way(leaver, to));
        world.leave(leaver);
        run_until_left(&mut world, leaver);
        let took = world.run_until_operational();
        world.heal();
        case.finish(&mut world);
        assert!(took < case.change_max(), "{took:?}");
        assert_eq!(world.most_rings_since(&before, rest.iter().copied()), 1);
    });
}

#[test]
fn a_node_leaves_while_the_others_gather_without_a_dead_one() {
    Matrix::new(seed!())
        .nodes([3, 5, 8])
        .losses([0, 100])
        .play(|case| {
            let timing = case.timing();
            // The steps cover the time from before the detection of the crash until after the new
            // ring's installation.
            for step in sample(0..12) {
                let mut world = case.cluster();
                world.run_for(START);
                let before = world.rings_told();
                let (dead, rest) = case.names().split_last().expect("three at least");
                let (leaver, rest) = rest.split_last().expect("two at least");
                world.each_sends(5, Guarantee::Safe);
                world.crash(dead);
                world.run_for(timing.token_timeout * 9 / 10 + timing.consensus * step / 10);
                world.leave(leaver);
                run_until_left(&mut world, leaver);
                world.run_until_operational();
                case.finish(&mut world);
                let changes = world.most_rings_since(&before, rest.iter().copied());
                assert!(changes <= 2, "step {step}: {changes} changes");
            }
        });
}

#[test]
fn two_that_leave_at_once_cost_one_change() {
    Matrix::new(seed!())
        .nodes([3, 5, 8])
        .losses([0, 10])
        .rounds(4)
        .play(|case| {
            let mut world = case.cluster();
            world.run_for(START);
            let before = world.rings_told();
            world.each_sends(10, Guarantee::Agreed);
            let (rest, leavers) = case.names().split_at(case.nodes - 2);
            leavers.iter().for_each(|name| world.leave(name));
            leavers
                .iter()
                .for_each(|name| run_until_left(&mut world, name));
            world.run_until_operational();
            case.finish(&mut world);
            let changes = world.most_rings_since(&before, rest.iter().copied());
            // Where a frame is lost, one of the two may be ready to leave only after the next ring
            // was formed.
            assert!(
                changes <= if case.loss == 0 { 1 } else { 2 },
                "{changes} changes"
            );
        });
}
