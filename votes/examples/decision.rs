//! Measures the time to compute a verdict: `cargo run --release -p votes --example decision`.

#![expect(clippy::disallowed_types, reason = "a measurement takes time")]

use std::{hint::black_box, time::Instant};

use votes::{NodeVotes, Options, TieBreaker, VoteReport, Voter, evaluate};

fn main() {
    for count in [3, 16, 64] {
        let nodes: Vec<Voter> = (1..=count).map(|node| Voter { node, votes: 1 }).collect();
        let vote_report = |node| {
            let tie_breaker = Some(TieBreaker::Lowest);
            let options = Options { node, nodes: nodes.clone(), tie_breaker, ..Options::default() };
            let (settings, _) = options.check().expect("options that fit");
            NodeVotes::new(settings, votes::VoteHistory::FirstStart).vote_report()
        };
        // Vote reports from the network: each has its own copy of the voter set, so all copies must be compared.
        let apart: Vec<VoteReport> = (1..=count / 2).map(vote_report).collect();
        let mut shared = apart.clone();
        let first = shared[0].voter_set.clone();
        shared.iter_mut().for_each(|vote_report| vote_report.voter_set.clone_from(&first));
        for (what, vote_reports) in [("first", &apart), ("again", &shared)] {
            const ROUNDS: u32 = 100_000;
            let begun = Instant::now();
            for _ in 0..ROUNDS {
                black_box(evaluate(black_box(vote_reports)));
            }
            println!("{count} nodes, half of them present, {what}: {:?}", begun.elapsed() / ROUNDS);
        }
    }
}
