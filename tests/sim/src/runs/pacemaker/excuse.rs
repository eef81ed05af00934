//! The limits of the guarantee in `docs/reference/guarantees.md`, and the events that prove them.

use histories::LimitedExcuse;
use protocol::Instant;

use super::{stack::Child, stacks::StackId};

/// Why a victim may still run when the wait for its reset is over.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Excuse {
    /// The victim's controller died before it had told sbd of the lost quorum, and was not back at
    /// the eviction.
    LateController,
    /// The witness' fencer was not in its group at the eviction, so the daemon could not delay it.
    LateFencer,
}

impl LimitedExcuse for Excuse {
    fn per_mille_max(self) -> u64 {
        match self {
            Self::LateController => 10,
            Self::LateFencer => 2,
        }
    }
}

/// The time from the death of a child of Pacemaker until its successor works.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    pub(super) stack: StackId,
    pub(super) child: Child,
    pub(super) since: Instant,
    /// [`Instant::NEVER`] while it lasts.
    pub(super) until: Instant,
}

/// A witness has started the resources of a victim that still runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Overlap {
    pub(super) victim: StackId,
    pub(super) witness: StackId,
    pub(super) evicted_at: Instant,
    /// When the witness' fencer began to wait for the reset.
    pub(super) wait_began: Instant,
    pub(super) began: Instant,
}

impl Overlap {
    pub(super) fn excuse(&self, absences: &[Absence]) -> Option<Excuse> {
        let mut unfinished = absences.iter().filter(|it| it.until >= self.evicted_at);
        unfinished.find_map(|it| match it.child {
            Child::Controller => {
                (it.stack == self.victim && it.since < self.began).then_some(Excuse::LateController)
            }
            Child::Fencer => (it.stack == self.witness && it.since < self.wait_began)
                .then_some(Excuse::LateFencer),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const VICTIM: StackId = (0, Instant::ZERO);
    const WITNESS: StackId = (1, Instant::ZERO);

    /// The eviction is at second 10, the wait begins at 12, and the overlap at 22.
    fn excuse(absences: &[(StackId, Child, u64, u64)]) -> Option<Excuse> {
        let at = |second| Instant::ZERO + Duration::from_secs(second);
        let absences = absences
            .iter()
            .map(|&(stack, child, since, until)| Absence {
                stack,
                child,
                since: at(since),
                until: at(until),
            });
        let overlap = Overlap {
            victim: VICTIM,
            witness: WITNESS,
            evicted_at: at(10),
            wait_began: at(12),
            began: at(22),
        };
        overlap.excuse(&Vec::from_iter(absences))
    }

    #[test]
    fn a_controller_excuses_only_if_the_victims_was_away_between_eviction_and_overlap() {
        use Child::Controller;
        let found = excuse(&[(VICTIM, Controller, 5, 15)]);
        assert_eq!(found, Some(Excuse::LateController));
        assert_eq!(excuse(&[]), None);
        assert_eq!(excuse(&[(WITNESS, Controller, 5, 15)]), None);
        assert_eq!(excuse(&[(VICTIM, Controller, 23, 30)]), None);
        assert_eq!(excuse(&[(VICTIM, Controller, 5, 9)]), None);
    }

    #[test]
    fn a_fencer_excuses_only_if_the_witness_lacked_it_before_its_wait() {
        use Child::Fencer;
        let found = excuse(&[(WITNESS, Fencer, 5, 11)]);
        assert_eq!(found, Some(Excuse::LateFencer));
        assert_eq!(excuse(&[(VICTIM, Fencer, 5, 11)]), None);
        assert_eq!(excuse(&[(WITNESS, Fencer, 13, 30)]), None);
        assert_eq!(excuse(&[(WITNESS, Fencer, 5, 9)]), None);
    }
}
