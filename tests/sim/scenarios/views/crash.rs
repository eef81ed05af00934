//! Nodes that crash, also while a ring is being formed because of another crash.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::sample,
    seed,
    world::{Options, matrix::Matrix},
};

/// The time after which the start causes no more rings.
const START: Duration = Duration::from_secs(2);

#[test]
fn a_member_that_dies_costs_one_change_whether_the_ring_is_idle_or_busy() {
    Matrix::new(seed!()).rounds(2).play(|case| {
        let mut world = case.cluster();
        world.run_for(START);
        let before = world.rings_told();
        if case.round > 0 {
            world.each_sends(20, Guarantee::Agreed);
            world.run_for(Duration::from_millis(20));
        }
        let (victim, rest) = case.names().split_last().expect("two at least");
        world.crash(victim);
        let took = world.run_until_operational();
        case.finish(&mut world);
        if case.tolerates_loss() {
            assert!(took < case.change_max(), "{took:?}");
            assert_eq!(world.most_rings_since(&before, rest.iter().copied()), 1);
        }
    });
}

#[test]
fn a_crash_that_a_crash_notifier_reports_is_over_within_a_tenth_of_a_second() {
    Matrix::new(seed!())
        .nodes([2, 3, 5, 8])
        .losses([0, 10])
        .play(|case| {
            let mut world = case.starting(Options {
                crash_notifiers: true,
                closed_ports: false,
                ..Options::default()
            });
            world.run_until_operational();
            world.run_for(START);
            let before = world.rings_told();
            let (victim, rest) = case.names().split_last().expect("two at least");
            world.crash(victim);
            let took = world.run_until_operational();
            if case.loss == 0 {
                assert!(took < Duration::from_millis(100), "{took:?}");
            }
            world.run_for(START);
            assert_eq!(world.most_rings_since(&before, rest.iter().copied()), 1);
            world.restart(victim);
            world.run_until_operational();
            case.finish(&mut world);
        });
}

/// The last node crashes, and while the ring is formed without it, `second` crashes too: at each
/// step after the representative has stored the new ring's sequence.
fn second_death(matrix: Matrix, second: impl Fn(&[&'static str]) -> usize) {
    matrix.play(|case| {
        for effects in sample(0..30) {
            let mut world = case.cluster();
            world.each_sends(5, Guarantee::Safe);
            world.run_for(Duration::from_millis(4));
            let names = case.names();
            world.crash(names[names.len() - 1]);
            world.run_until_commit("a", 2 * case.change_max());
            let victim = second(names);
            world.crash_after_effects(victim, effects);
            world.each_sends(2, Guarantee::Agreed);
            world.run_until_operational();
            case.finish(&mut world);
        }
    });
}

#[test]
fn the_representative_dies_at_each_step_of_a_change() {
    second_death(
        Matrix::new(seed!()).nodes([3, 5, 8]).losses([0, 100]),
        |_| 0,
    );
}

#[test]
fn a_member_dies_at_each_step_of_a_change() {
    second_death(
        Matrix::new(seed!()).nodes([3, 5, 8]).losses([0, 100]),
        |names| names.len() / 2,
    );
}

#[test]
fn the_last_of_the_survivors_dies_at_each_step_of_a_change() {
    second_death(Matrix::new(seed!()).nodes([5, 8]).losses([10]), |names| {
        names.len() - 2
    });
}
