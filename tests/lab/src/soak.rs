//! The driver of the soak tests: it plays rounds in random order until the time is up. The method is
//! in `docs/internals/testing.md`.
//!
//! `SOAK_MINUTES` sets the duration. `SEED` repeats a sequence of rounds, though not their timing.

use std::{
    env,
    time::{Duration, Instant},
};

/// A cluster, and what can happen to it. A failed check panics.
pub trait Soak {
    /// One fault or one command.
    type Round;

    /// All rounds. Each is played once before any is repeated.
    fn rounds() -> Vec<Self::Round>;

    /// The source of all choices, seeded with [`SoakPlan::seed`].
    fn random(&mut self) -> &mut fastrand::Rng;

    /// Plays a round, and waits until the cluster has recovered.
    fn play_round(&mut self, round: Self::Round);

    /// Runs the checks that take too long for every round. The warm-up is the first third of the
    /// time.
    fn checkpoint(&mut self, _is_warm_up: bool) {}
}

/// The seed and the duration of a soak.
#[derive(Clone, Copy, Debug)]
pub struct SoakPlan {
    /// `SEED`, or a random number.
    pub seed: u64,
    duration: Duration,
}

impl SoakPlan {
    /// `None` if no soak was requested.
    #[must_use]
    pub fn from_env() -> Option<Self> {
        Some(Self {
            duration: Duration::from_secs(60 * number("SOAK_MINUTES")?),
            seed: number("SEED").unwrap_or_else(|| fastrand::u32(..).into()),
        })
    }

    /// Plays rounds until the time is up. A checkpoint follows the last one.
    pub fn run<S: Soak>(self, soak: &mut S) {
        let start = Instant::now();
        let mut deck = Vec::new();
        while start.elapsed() < self.duration {
            for _ in 0..ROUNDS_PER_CHECKPOINT {
                if deck.is_empty() {
                    deck = S::rounds();
                    soak.random().shuffle(&mut deck);
                }
                soak.play_round(deck.pop().expect("it was filled"));
                if start.elapsed() >= self.duration {
                    break;
                }
            }
            soak.checkpoint(start.elapsed() < self.duration / 3);
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    env::var(variable)
        .ok()
        .map(|text| text.parse().expect(variable))
}

const ROUNDS_PER_CHECKPOINT: usize = 6;
