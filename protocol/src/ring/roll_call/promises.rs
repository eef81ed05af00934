//! The promises that this node has given in its answers.
//!
//! A promise says: "count your quorum lease from this time, and I will not announce quorum without
//! you before that lease has expired". It outlasts the ring in which it was given.
//!
//! In a [`Stall`](crate::links::Stall), that time is earlier than the answer (backdated). If node 3
//! falls silent, and node 4 a few seconds later, the lease of node 4 then ends with the same wait.

use std::{collections::BTreeMap, time::Duration};

use super::schedule;
use crate::{identity::NodeId, ring::common::Common, time::Instant};

/// What this node has promised, and to whom it may promise more.
#[derive(Debug, Default)]
pub(in crate::ring) struct Promises {
    /// From when each node may count its lease. These times only grow.
    given: BTreeMap<NodeId, Instant>,
    /// See [`Ring::set_generation`](crate::ring::Ring::set_generation).
    pub(in crate::ring) generation: u64,
}

/// A member that asks for a promise.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) node: NodeId,
    /// How recent its knowledge of the voters is.
    pub(super) generation: u64,
    /// The time of the last call of this node that it has answered; zero if there is none.
    pub(super) answered: Instant,
}

impl Promises {
    pub(in crate::ring) fn given(&self) -> &BTreeMap<NodeId, Instant> {
        &self.given
    }

    /// Records a promise, and returns from when it counts. `None`: the caller gets none.
    /// `start` is the present time, or an earlier one in a stall.
    pub(super) fn give(
        &mut self,
        common: &Common,
        caller: Caller,
        start: Instant,
    ) -> Option<Instant> {
        // The caller has missed a change of the voters, and would count its answers by old votes.
        if caller.generation < self.generation {
            return None;
        }
        let now = common.now;
        let receives = caller.answered > Instant::ZERO
            && now.since(caller.answered) < schedule::away_after(common);
        // A node that sends but receives nothing never sees the answer. The failover would wait for
        // a lease that the node does not have.
        if !receives {
            return None;
        }
        let given = self.given.entry(caller.node).or_default();
        *given = start.max(*given);
        Some(start)
    }
}

/// How much earlier than `now` a promise starts. The caller must never count from a later time than
/// this node, hence the rounding.
pub(super) fn backdated_ms(now: Instant, start: Instant) -> u32 {
    let earlier_ms = now.since(start).as_nanos().div_ceil(1_000_000);
    u32::try_from(earlier_ms).unwrap_or(u32::MAX)
}

/// The caller's side of [`backdated_ms`]: from when it may count the answer to its call. It counts
/// from the call, which was certainly before the answer.
pub(super) fn start_of(called_at: Instant, backdated_ms: u32) -> Instant {
    called_at - Duration::from_millis(backdated_ms.into())
}
