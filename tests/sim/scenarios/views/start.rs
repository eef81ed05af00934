//! Many nodes that start at the same time.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    seed,
    world::{
        Options, World,
        matrix::{Case, Matrix},
    },
};

/// Starts all nodes at random moments within one second.
fn stampede(case: &Case, options: Options) -> World {
    let mut world = case.off(options);
    let mut dice = world.dice();
    let mut order: Vec<(Duration, usize)> = (0..case.nodes)
        .map(|index| (dice.duration(Duration::ZERO..Duration::from_secs(1)), index))
        .collect();
    order.sort();
    let start = world.now();
    for (at, index) in order {
        world.run_until(start + at);
        world.start(index);
    }
    world
}

#[test]
fn nodes_that_start_within_a_second_are_one_ring_after_few_configurations() {
    Matrix::new(seed!())
        .nodes([8, 17, 30])
        .losses([0, 10, 100])
        .rounds(2)
        .play(|case| {
            let mut world = stampede(case, Options::default());
            let before = world.rings_told();
            world.run_until_operational();
            world.each_sends(5, Guarantee::Agreed);
            case.finish(&mut world);
            let told = world.most_rings_since(&before, case.names().iter().copied());
            assert!(told <= 6, "{told} configurations");
        });
}

#[test]
fn thirty_nodes_become_one_ring_although_a_third_of_all_datagrams_is_lost() {
    Matrix::new(seed!())
        .nodes([30])
        .losses([300])
        .rounds(3)
        .play(|case| {
            let mut world = stampede(case, Options::default());
            world.run_until_operational();
            case.finish(&mut world);
        });
}

#[test]
fn one_of_very_many_is_alone_in_time_when_all_others_die_and_datagrams_are_small() {
    Matrix::new(seed!())
        .nodes([short_or(40, 64)])
        .losses([0])
        .play(|case| {
            let mut world = case.starting(Options {
                netmtu: 1280,
                groups: Vec::new(),
                ..Options::default()
            });
            world.run_until_operational();
            let (last, dead) = case.names().split_last().expect("many");
            dead.iter().for_each(|name| world.crash(name));
            let took = world.run_until_operational();
            assert!(took < case.change_max(), "{took:?}");
            assert_eq!(world.members_at(last), [*last]);
            world.start_all();
            world.run_until_operational();
            case.finish(&mut world);
        });
}
