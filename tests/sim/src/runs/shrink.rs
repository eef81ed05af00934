//! Reduces a failing run: removes everything that is not needed for the same property to fail.

use crate::case::{Case, Kept};

/// Returns the smallest case found within `runs_max` runs. `fails` returns whether a case still
/// violates the same property; `actions` is the length of the whole schedule.
pub fn shrink(
    case: &Case,
    actions: usize,
    runs_max: usize,
    fails: impl FnMut(&Case) -> bool,
) -> Case {
    let mut search = Search {
        best: case.clone(),
        left: runs_max,
        fails,
    };
    search.try_with(|case| case.smooth = true);
    let all = case
        .keep
        .clone()
        .unwrap_or_else(|| Kept((0..actions).collect()));
    if case.administration {
        // Its plans have no clients, and their own length.
        search.drop_actions(&all);
        search.drop_actions(&search.best.keep.clone().unwrap_or(all));
        return search.best;
    }
    search.try_with(|case| case.few_clients = true);
    search.drop_actions(&all);
    for nodes in 2..8 {
        if search.try_with(|case| case.first_nodes = Some(nodes)) {
            break;
        }
    }
    let kept = search.best.keep.clone().unwrap_or(all);
    search.drop_actions(&kept);
    for seconds in [2, 5, 10, 20, 40] {
        if seconds < search.best.seconds && search.try_with(|case| case.seconds = seconds) {
            break;
        }
    }
    search.best
}

struct Search<F> {
    best: Case,
    left: usize,
    fails: F,
}

impl<F: FnMut(&Case) -> bool> Search<F> {
    /// Keeps the change if the run still fails.
    fn try_with(&mut self, change: impl FnOnce(&mut Case)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        if self.left == 0 || candidate == self.best {
            return false;
        }
        self.left -= 1;
        let fails = (self.fails)(&candidate);
        if fails {
            self.best = candidate;
        }
        fails
    }

    /// Removes parts of the schedule, large ones first (Zeller and Hildebrandt 2002, "Simplifying
    /// and Isolating Failure-Inducing Input", without the step that tests chunks alone).
    fn drop_actions(&mut self, all: &Kept) {
        let mut kept = all.0.clone();
        let mut size = kept.len().div_ceil(2).max(1);
        loop {
            let mut start = 0;
            while start < kept.len() {
                let end = (start + size).min(kept.len());
                let rest: Vec<usize> = kept[..start].iter().chain(&kept[end..]).copied().collect();
                if self.try_with(|case| case.keep = Some(Kept(rest.clone()))) {
                    kept = rest;
                } else {
                    start = end;
                }
            }
            if size == 1 || self.left == 0 {
                return;
            }
            size = size.div_ceil(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_needed_stays() {
        // Fails with actions 7 and 31, the original network, and at least three nodes.
        let fails = |case: &Case| {
            let keeps = |number| {
                case.keep
                    .as_ref()
                    .is_none_or(|kept| kept.0.contains(&number))
            };
            keeps(7) && keeps(31) && !case.smooth && case.first_nodes.is_none_or(|nodes| nodes >= 3)
        };
        let small = shrink(&Case::default(), 80, 1000, fails);
        assert_eq!(
            small.to_string(),
            " --seconds 2 --first-nodes 3 --few-clients --keep 7,31"
        );
    }

    #[test]
    fn the_search_has_an_end() {
        let mut runs = 0;
        shrink(&Case::default(), 1000, 20, |_| {
            runs += 1;
            false
        });
        assert_eq!(runs, 20);
    }
}
