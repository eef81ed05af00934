//! The verdict on a whole search: all of its seeds were played, none failed, and few were excused.
//!
//! A judge that excuses too much makes a search pass whatever the daemon does. So each kind of
//! excuse has a share of the rounds, above which the search fails.

use std::{collections::BTreeMap, env, fmt, ops::Range};

/// A limit of a guarantee, which a round may meet without failing.
pub trait LimitedExcuse: Copy + fmt::Debug + Ord {
    /// How many of 1,000 random rounds may need it. This is at least twice the usual number, so that
    /// chance fails no search.
    fn per_mille_max(self) -> u64;
}

/// The results of the random rounds of one search. Its text form is the summary.
#[derive(Debug)]
pub struct SearchTally<E> {
    seeds: Range<u64>,
    played: u64,
    failed: Vec<u64>,
    excused: BTreeMap<E, Vec<u64>>,
}

impl<E: LimitedExcuse> SearchTally<E> {
    /// A search that has to play these seeds.
    pub fn new(seeds: Range<u64>) -> Self {
        Self {
            seeds,
            played: 0,
            failed: Vec::new(),
            excused: BTreeMap::new(),
        }
    }

    /// A search of `SEEDS` seeds, or else `count`, that begins with the seed `FROM`, or else 0.
    ///
    /// # Panics
    /// If one of these environment variables is no number.
    pub fn from_env(count: u64) -> Self {
        let setting = |name| {
            let number = env::var(name).ok()?.parse::<u64>();
            Some(number.unwrap_or_else(|error| panic!("{name}: {error}")))
        };
        let from = setting("FROM").unwrap_or(0);
        Self::new(from..from + setting("SEEDS").unwrap_or(count))
    }

    /// The seeds that it has to play.
    pub fn seeds(&self) -> Range<u64> {
        self.seeds.clone()
    }

    /// Counts a round that has broken no promise, with the excuses that it has needed.
    pub fn pass(&mut self, seed: u64, excuses: impl IntoIterator<Item = E>) {
        self.played += 1;
        for excuse in excuses {
            self.excused.entry(excuse).or_default().push(seed);
        }
    }

    /// Counts a round that has broken a promise.
    pub fn fail(&mut self, seed: u64) {
        self.played += 1;
        self.failed.push(seed);
    }

    /// Whether all seeds were played, none has failed, and no excuse has exceeded its share.
    pub fn has_passed(&self) -> bool {
        self.is_complete()
            && self.failed.is_empty()
            && !self.excused.keys().any(|it| self.is_too_common(*it))
    }

    fn planned(&self) -> u64 {
        self.seeds.end - self.seeds.start
    }

    fn is_complete(&self) -> bool {
        self.played > 0 && self.played == self.planned()
    }

    fn rounds_max(&self, excuse: E) -> u64 {
        self.played * excuse.per_mille_max() / 1_000 + SPARE_ROUNDS
    }

    fn is_too_common(&self, excuse: E) -> bool {
        self.excused[&excuse].len() as u64 > self.rounds_max(excuse)
    }
}

impl<E: LimitedExcuse> fmt::Display for SearchTally<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_complete() {
            write!(f, "incomplete: ")?;
        }
        write!(
            f,
            "{} of {} seeds from {}, {} failed",
            self.played,
            self.planned(),
            self.seeds.start,
            self.failed.len()
        )?;
        if !self.failed.is_empty() {
            write!(f, " {:?}", self.failed)?;
        }
        if self.excused.is_empty() {
            write!(f, ", none excused")?;
        }
        for (&excuse, seeds) in &self.excused {
            let word = if self.is_too_common(excuse) {
                "TOO MANY, the limit is"
            } else {
                "at most"
            };
            write!(
                f,
                "\n    excused as {excuse:?}: {} ({word} {}), such as {:?}",
                seeds.len(),
                self.rounds_max(excuse),
                &seeds[..seeds.len().min(EXAMPLES_MAX)]
            )?;
        }
        Ok(())
    }
}

/// Allowed beyond the share. In a small sample, a single round would already exceed it.
const SPARE_ROUNDS: u64 = 2;
const EXAMPLES_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
    enum Limit {
        Rare,
        Common,
    }

    impl LimitedExcuse for Limit {
        fn per_mille_max(self) -> u64 {
            match self {
                Self::Rare => 10,
                Self::Common => 500,
            }
        }
    }

    fn search(rounds: u64, excuse: Limit, excused: u64) -> SearchTally<Limit> {
        let mut tally = SearchTally::new(0..rounds);
        for seed in tally.seeds() {
            tally.pass(seed, (seed < excused).then_some(excuse));
        }
        tally
    }

    #[test]
    fn each_excuse_has_its_own_share() {
        assert!(search(1_000, Limit::Rare, 12).has_passed());
        assert!(search(1_000, Limit::Common, 13).has_passed());
        let tally = search(1_000, Limit::Rare, 13);
        assert!(!tally.has_passed());
        let summary = tally.to_string();
        assert!(summary.contains("Rare: 13 (TOO MANY, the limit is 12)"));
    }

    #[test]
    fn a_small_sample_may_meet_a_rare_limit() {
        assert!(search(3, Limit::Rare, 2).has_passed());
        assert!(!search(3, Limit::Rare, 3).has_passed());
    }

    #[test]
    fn a_search_passes_only_if_each_of_its_seeds_has() {
        let mut tally = SearchTally::<Limit>::new(7..9);
        tally.pass(7, None);
        assert!(!tally.has_passed());
        assert!(tally.to_string().starts_with("incomplete: 1 of 2 seeds"));
        tally.fail(8);
        assert!(!tally.has_passed());
        assert!(!search(0, Limit::Rare, 0).has_passed());
    }
}
