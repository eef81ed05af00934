//! One seed gives one run. Many seeds give many clusters with different faults.

use sim::{
    case::Case,
    effort::short_or,
    randomised::{self, Outcome},
};

fn run(seed: u64, seconds: u64) -> Outcome {
    let case = Case {
        seconds,
        ..Case::default()
    };
    randomised::run(case.seed(seed), &case)
}

#[test]
fn the_same_seed_twice_gives_the_same_trace() {
    let digests = |_| {
        (1000..short_or(1020, 1050))
            .map(|seed| run(seed, 3).digest)
            .collect::<Vec<u64>>()
    };
    let [first, second] = [0, 1].map(digests);
    assert_eq!(first, second);
    // Different seeds must give different runs.
    let distinct: std::collections::BTreeSet<u64> = first.iter().copied().collect();
    assert_eq!(distinct.len(), first.len());
}

#[test]
fn a_swarm_of_random_clusters_satisfies_every_invariant() {
    // A few seeds are enough for a normal test run; `simulate` runs thousands.
    for seed in 0..10 {
        let outcome = run(seed, 20);
        let stories: Vec<String> = outcome.violations.iter().map(ToString::to_string).collect();
        assert!(
            stories.is_empty(),
            "{}\nrepeat: cargo run --release -p sim --bin simulate -- --seed {seed} --seconds 20",
            stories.join("\n")
        );
    }
}
