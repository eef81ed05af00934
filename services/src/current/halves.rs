//! Groups that are only a half of their ring, and so write only when the arbiters have stored that.
//!
//! The arbiters vote for the whole ring. Without this rule, the pmxcfs of a pair could write in turn
//! while both daemons stay together. A ring that is itself a half has no quorum without their record.
//!
//! The members of a larger half need no message to agree. A pmxcfs acknowledges nothing until all
//! others have answered the change of the group, and each reads that change only when its own daemon
//! has permission. A daemon gives up when the votes are too few, which all count at the same position
//! in the total order, or when the records rule the half out, which are the same for all.

use protocol::arbiter::{Permission, Side};

use crate::votequorum::{ReplicaHalf, VoteOutcome};

/// The halves that this node's pmxcfs is in, or has just been in.
#[derive(Debug, Default)]
pub(crate) struct Halves {
    /// The nodes that count for the present group. Empty if it has too few votes.
    workers: Side,
    /// Whether they are a half.
    is_half: bool,
    /// The nodes for whose permission events wait. They may be of an earlier group: a pmxcfs that was
    /// alone for a moment has still to read that, and then acknowledges the writes that it has queued.
    awaited: Option<Side>,
    /// Counts the changes of [`Self::half`].
    number: u64,
}

impl Halves {
    /// These nodes count for the group now. Unchanged ones need no new permission when the ring grows,
    /// because no other node can have caught up without them.
    pub(crate) fn follow(&mut self, workers: Side, is_half: bool) {
        if workers != self.workers && is_half {
            self.wait_for(&workers);
        }
        if workers != self.workers || is_half != self.is_half {
            self.number += 1;
        }
        self.workers = workers;
        self.is_half = is_half;
    }

    /// The next group needs its own permission, even if it has the same nodes.
    pub(crate) fn end_group(&mut self) {
        self.follow(Side::new(), false);
    }

    /// Only these nodes, a half, have the last writes of a ring.
    pub(crate) fn keep_last_writes(&mut self, workers: &Side) {
        if *workers != self.workers {
            self.wait_for(workers);
        }
    }

    fn wait_for(&mut self, workers: &Side) {
        // One permission covers all events that wait, so only nodes that have them all stay current.
        self.awaited = Some(self.awaited.as_ref().unwrap_or(workers) & workers);
        self.number += 1;
    }

    /// The half that the arbiters' records must be narrowed to.
    pub(crate) fn half(&self) -> Option<ReplicaHalf<'_>> {
        let present = self.is_half.then_some(&self.workers);
        Some(ReplicaHalf {
            number: self.number,
            workers: self.awaited.as_ref().or(present)?,
        })
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether the events so far have quorum. `has_votes`: they have, if the arbiters permit it.
    /// `permission` gives their answer for the half with a number, or `None` if they are silent.
    pub(crate) fn decide(
        &mut self,
        has_votes: bool,
        permission: impl FnOnce(u64) -> Option<Permission>,
    ) -> VoteOutcome {
        let Some(awaited) = &self.awaited else {
            return if has_votes {
                VoteOutcome::Enough
            } else {
                VoteOutcome::TooFew
            };
        };
        let is_present = self.is_half && *awaited == self.workers;
        match permission(self.number) {
            Some(Permission::Given) if has_votes => {
                self.awaited = None;
                self.number += u64::from(!is_present);
                return VoteOutcome::Enough;
            }
            Some(Permission::Open) if has_votes => return VoteOutcome::Undecided,
            // Another member may still hear them. If none does, the votes will be too few.
            None if has_votes && is_present => return VoteOutcome::Undecided,
            _ => {}
        }
        // The events of earlier groups are settled now, but the present one goes on asking.
        if !is_present {
            self.awaited = self.is_half.then(|| self.workers.clone());
            self.number += 1;
        }
        VoteOutcome::TooFew
    }
}
