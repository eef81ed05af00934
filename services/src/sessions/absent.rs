//! The wait for holders on nodes outside the ring.
//!
//! A lost node confirms no renewal once a ring without it has quorum. So its holders have stopped
//! one session timeout later. Later rings continue that wait instead of starting it again: otherwise
//! a node that crashes in a loop would keep the lock from everybody.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::ClaimState;
use protocol::{Instant, Member, NodeId, mutant};
use votes::lease::with_margin;

use super::{
    claim::{ClaimId, OrderedClaim, validity},
    message::{AbsentHolder, RemainingWait, SessionReport},
    table::ClaimTable,
};

/// The end of each wait, by this node's clock.
#[derive(Debug)]
pub(super) struct AbsentHolders {
    /// [`Instant::NEVER`] until the wait has started. Only delivered messages remove one.
    waits: BTreeMap<AbsentHolder, Instant>,
    /// `start` has run in this ring. A second run would make `take_expired` repeat old waits.
    is_started: bool,
    /// This node has told the members of all waits that end before.
    next_expiry: Instant,
}

/// The most bytes of absent holders in one report. If there are more, they count as unknown.
const REPORT_BYTES_MAX: usize = 384 * 1024;

const OVER: RemainingWait = RemainingWait::Milliseconds(0);

impl AbsentHolders {
    /// A node that starts has forgotten all holders.
    pub(super) fn new() -> Self {
        if mutant!(RestartForgetsHolders) {
            return Self::of(BTreeMap::new());
        }
        Self::of([(AbsentHolder::Unknown, Instant::NEVER)].into())
    }

    fn of(waits: BTreeMap<AbsentHolder, Instant>) -> Self {
        Self {
            waits,
            is_started: false,
            next_expiry: Instant::NEVER,
        }
    }

    /// Adds the holders that are not on `members` to this node's report.
    pub(super) fn report(
        &self,
        now: Instant,
        table: &ClaimTable,
        members: &[Member],
        report: &mut SessionReport,
    ) {
        report.unknown = self.remaining(now, AbsentHolder::Unknown).unwrap_or(OVER);
        let mut bytes = 0;
        for claim in table.iter().filter(|claim| claim.token.is_some()) {
            let known = self.remaining(now, AbsentHolder::Known(claim.id));
            let wait = known.unwrap_or(RemainingWait::NotStarted);
            // An expired holder needs no wait, and a member reports its own holders.
            if wait == OVER || members.contains(&claim.id.member) {
                continue;
            }
            let mut claim = claim.clone();
            claim.state = ClaimState::Expiring;
            // The wait does not need the value, and room in the report is limited.
            Arc::make_mut(&mut claim.terms).value.clear();
            bytes += claim.terms.bytes();
            if bytes <= REPORT_BYTES_MAX {
                report.absent.push((claim, wait));
            } else {
                report.unknown = report.unknown.max(wait);
            }
        }
    }

    /// The rest of a wait, for the sync. It is rounded up, so that no member waits too briefly. A
    /// wait that has not started ends at `Instant::NEVER`, which does not fit into the `u16`.
    fn remaining(&self, now: Instant, holder: AbsentHolder) -> Option<RemainingWait> {
        if mutant!(HolderWaitRestarts) {
            return self.waits.get(&holder).map(|_| RemainingWait::NotStarted);
        }
        let rest = self.waits.get(&holder)?.since(now);
        let milliseconds = u16::try_from(rest.as_nanos().div_ceil(1_000_000));
        Some(milliseconds.map_or(RemainingWait::NotStarted, RemainingWait::Milliseconds))
    }

    /// The waits of a new ring, and the claims that they are for. `is_blocking`: whether each
    /// partition with quorum has one of these nodes.
    pub(super) fn merge(
        now: Instant,
        reports: &BTreeMap<NodeId, SessionReport>,
        is_blocking: impl Fn(&[NodeId]) -> bool,
    ) -> (Self, Vec<OrderedClaim>) {
        // A member that is serving has had quorum without a gap, and so has seen every grant and
        // release. A holder that only other members remember has ended since.
        let has_serving = reports.values().any(|report| report.tokens.is_serving);
        let mut sources: Vec<_> = reports.iter().collect();
        sources.retain(|(_, report)| report.tokens.is_serving || !has_serving);

        let mut waits = BTreeMap::new();
        let mut claims = BTreeMap::<ClaimId, OrderedClaim>::new();
        for (claim, wait) in sources.iter().flat_map(|(_, report)| &report.absent) {
            let known = waits.entry(AbsentHolder::Known(claim.id)).or_insert(now);
            *known = end_of(now, *wait).max(*known);
            claims.entry(claim.id).or_insert_with(|| claim.clone());
        }

        // A restarted member has forgotten all holders, and asks that all locks wait. That is not
        // needed if each partition with quorum includes one of the members that remember, because
        // those have seen every grant. So take members, shortest wait first, until they are enough.
        sources.sort_by_key(|(_, report)| report.unknown);
        let mut informed = Vec::new();
        let mut unknown = OVER;
        for (node, report) in sources {
            // Counting votes is slow, so do it only where the wait would grow.
            if report.unknown > unknown && !informed.is_empty() && is_blocking(&informed) {
                break;
            }
            unknown = report.unknown;
            informed.push(*node);
        }
        if unknown != OVER {
            waits.insert(AbsentHolder::Unknown, end_of(now, unknown));
        }
        (Self::of(waits), claims.into_values().collect())
    }

    /// A member has sent no report, so its clients may hold anything.
    pub(super) fn assume_unknown(&mut self) {
        self.waits.insert(AbsentHolder::Unknown, Instant::NEVER);
    }

    /// No node outside the ring confirms renewals any more. `timeout_ms`: the longest that an
    /// unknown holder can have.
    pub(super) fn start(&mut self, now: Instant, table: &ClaimTable, timeout_ms: u32) {
        if std::mem::replace(&mut self.is_started, true) {
            return;
        }
        for (holder, end) in &mut self.waits {
            let known = match holder {
                AbsentHolder::Known(id) => table.get(*id),
                AbsentHolder::Unknown => None,
            };
            let mut wait = validity(known.map_or(timeout_ms, |claim| claim.terms.timeout_ms));
            if mutant!(AbsentHolderIgnored) {
                wait = Duration::ZERO;
            }
            if *end == Instant::NEVER {
                *end = now + with_margin(wait);
            }
            self.next_expiry = self.next_expiry.min(*end);
        }
    }

    /// When [`Self::take_expired`] has something.
    pub(super) fn next_expiry(&self) -> Instant {
        self.next_expiry
    }

    /// The holders whose wait has ended since the last call.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<AbsentHolder> {
        let mut expired = Vec::new();
        if now < self.next_expiry {
            return expired;
        }
        // Expired waits stay in the map until their message is delivered. Those that ended before
        // `since` were returned already.
        let since = std::mem::replace(&mut self.next_expiry, Instant::NEVER);
        for (holder, &end) in &self.waits {
            if end > now {
                self.next_expiry = self.next_expiry.min(end);
            } else if end >= since {
                expired.push(*holder);
            }
        }
        expired
    }

    /// The ring has delivered the end of a wait. Returns whether there was such a wait.
    pub(super) fn remove(&mut self, holder: AbsentHolder) -> bool {
        self.waits.remove(&holder).is_some()
    }

    /// The end of the wait for unknown holders, unless the ring has delivered it.
    pub(super) fn unknown_until(&self) -> Option<Instant> {
        self.waits.get(&AbsentHolder::Unknown).copied()
    }
}

fn end_of(now: Instant, wait: RemainingWait) -> Instant {
    match wait {
        RemainingWait::Milliseconds(rest) => now + Duration::from_millis(rest.into()),
        RemainingWait::NotStarted => Instant::NEVER,
    }
}
