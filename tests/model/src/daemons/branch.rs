//! The inputs and branches of the rule that a search has reached. A search that passes says nothing
//! about the others.
//!
//! The matches are exhaustive, so a new kind of change, reason or identity does not compile until it
//! has a branch here, and then fails the test until a search reaches it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use votes::{Basis, Change, Identity, Obstacle, Reason, VoteState};

macro_rules! branches {
    ($($name:ident)+) => {
        #[derive(Clone, Copy, Debug)]
        enum Branch { $($name),+ }

        const BRANCHES: &[Branch] = &[$(Branch::$name),+];
    };
}

branches! {
    // Each kind of change, with an effect.
    Device Desired Stored Shrink Expected Votes Force Reloaded UndoForce CancelWaitForAll Leaving
    Refused
    // Each verdict.
    Majority TwoNode TieWon Master TooFew TieLost WaitingForAll Bootstrap JustStarted
    AbsentMayHaveQuorum
    // Each way in which a member and a voter set count toward quorum.
    Known Vouched AllPresent NewCluster CurrentVotes ListedVotes ExpiredVotes JointSets
    // Each reason for which the rule makes a file wait.
    NoQuorum LosesQuorum AbsentCouldHaveQuorum TooFewStay NotStored FilesDiffer NotJoined
}

/// The branches that searches have reached.
#[derive(Debug, Default)]
pub struct Coverage(AtomicU64);

impl Coverage {
    /// The names of the others.
    pub fn unreached(&self) -> Vec<String> {
        let reached = self.0.load(Relaxed);
        let others = BRANCHES.iter().filter(|it| reached & 1 << **it as u8 == 0);
        others.map(|branch| format!("{branch:?}")).collect()
    }

    fn note(&self, branch: Branch) {
        self.0.fetch_or(1 << branch as u8, Relaxed);
    }

    pub(super) fn note_change(&self, change: &Change, is_refused: bool, has_effect: bool) {
        self.note(match change {
            _ if is_refused => Branch::Refused,
            _ if !has_effect => return,
            Change::Device(_) => Branch::Device,
            Change::Desired(_) => Branch::Desired,
            Change::Stored(_) => Branch::Stored,
            Change::Shrink => Branch::Shrink,
            Change::Expected(_) => Branch::Expected,
            Change::Votes { .. } => Branch::Votes,
            Change::Force(_) => Branch::Force,
            Change::Reloaded => Branch::Reloaded,
            Change::UndoForce => Branch::UndoForce,
            Change::CancelWaitForAll => Branch::CancelWaitForAll,
            Change::Leaving => Branch::Leaving,
        });
    }

    pub(super) fn note_ring(&self, ring: &VoteState) {
        self.note(match ring.verdict().reason {
            Reason::Majority => Branch::Majority,
            Reason::TwoNode => Branch::TwoNode,
            Reason::TieWon { .. } => Branch::TieWon,
            Reason::Master => Branch::Master,
            Reason::TooFew { .. } => Branch::TooFew,
            Reason::TieLost { .. } => Branch::TieLost,
            Reason::WaitingForAll { .. } => Branch::WaitingForAll,
            Reason::Bootstrap { .. } => Branch::Bootstrap,
            Reason::JustStarted => Branch::JustStarted,
            Reason::AbsentMayHaveQuorum => Branch::AbsentMayHaveQuorum,
            Reason::Nobody => unreachable!("a ring has a member"),
        });
        if !ring.verdict().is_quorate() {
            return;
        }
        let tally = ring.tally();
        if tally.sets().len() > 1 {
            self.note(Branch::JointSets);
        }
        let set = &tally.sets()[0];
        self.note(match tally.basis(set) {
            Basis::Current => Branch::CurrentVotes,
            Basis::Listed => Branch::ListedVotes,
            Basis::Expired => Branch::ExpiredVotes,
        });
        for member in tally.attendance(set).counted {
            self.note(match member.identity {
                Identity::Known => Branch::Known,
                Identity::Vouched => Branch::Vouched,
                Identity::AllPresent => Branch::AllPresent,
                Identity::NewCluster => Branch::NewCluster,
            });
        }
    }

    pub(super) fn note_obstacle(&self, obstacle: Option<&Obstacle>) {
        let Some(obstacle) = obstacle else { return };
        self.note(match obstacle {
            Obstacle::NoQuorum => Branch::NoQuorum,
            Obstacle::Bootstrap => Branch::Bootstrap,
            Obstacle::JustStarted => Branch::JustStarted,
            Obstacle::WaitsForAll => Branch::WaitingForAll,
            Obstacle::LosesQuorum { .. } => Branch::LosesQuorum,
            Obstacle::AbsentCouldHaveQuorum(_) => Branch::AbsentCouldHaveQuorum,
            Obstacle::TooFewStay => Branch::TooFewStay,
            Obstacle::NotStored(_) => Branch::NotStored,
            Obstacle::FilesDiffer(_) => Branch::FilesDiffer,
            Obstacle::NotJoined(_) => Branch::NotJoined,
            // Limits of size, and what corosync-qdevice does with its file. They have unit tests.
            Obstacle::TooManyPending | Obstacle::Votes(_) | Obstacle::LosesDevice => return,
        });
    }
}
