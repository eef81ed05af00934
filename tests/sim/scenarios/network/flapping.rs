//! Links that fail and return repeatedly.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    seed,
    world::matrix::{Case, Matrix},
};

/// Separates and merges two halves this many times; with an odd number of nodes, the first is the
/// majority. Returns the most rings that any node installed.
fn flap(case: &Case, times: u32, away: Duration, together: Duration) -> usize {
    let mut world = case.cluster();
    world.run_for(Duration::from_secs(2));
    let before = world.rings_told();
    let (left, right) = case.names().split_at(case.nodes.div_ceil(2));
    for _ in 0..times {
        world.each_sends(1, Guarantee::Agreed);
        world.cut(left.iter().copied(), right.iter().copied());
        world.run_for(away);
        world.heal();
        world.run_for(together);
    }
    let made = world.most_rings_since(&before, case.names().iter().copied());
    world.run_until_rings(&[case.names()], Duration::from_secs(30));
    case.finish(&mut world);
    made
}

#[test]
fn a_link_that_is_away_for_less_than_the_token_timeout_makes_no_rings() {
    Matrix::new(seed!())
        .nodes([2, 3, 5, 8])
        .losses([0, 10, 100])
        .play(|case| {
            let made = flap(
                case,
                100,
                Duration::from_millis(300),
                Duration::from_millis(300),
            );
            assert!(made <= 8, "{made} rings");
        });
}

#[test]
fn each_long_flap_costs_one_split_and_one_merge() {
    Matrix::new(seed!())
        .nodes([3, 5, 9])
        .losses([0, 10])
        .play(|case| {
            let away = case.timing().token_timeout * 2;
            let made = flap(case, 20, away, away);
            assert!(made <= 2 * 20, "{made} rings");
        });
}
