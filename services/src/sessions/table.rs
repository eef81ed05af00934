//! All claims of a ring. Only the sync and delivered messages change the table, so it is the same
//! on all members.
//!
//! Tickets order the waiters. They are a hybrid logical clock: a claim gets the time of its
//! request, but at least one more than any ticket that a member has seen. So wall clocks decide only
//! between claims that were made in different partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::ClaimState;
use protocol::mutant;

use super::claim::{ClaimId, ClaimKey, ClaimTerms, OrderedClaim};

#[derive(Debug, Default)]
pub(super) struct ClaimTable {
    claims: BTreeMap<ClaimId, OrderedClaim>,
    /// The claims of each name, by ticket.
    queues: BTreeMap<ClaimKey, BTreeSet<(u64, ClaimId)>>,
    /// Claims that are first in their queue, and lack only a token.
    due: BTreeSet<ClaimId>,
    /// How many exclusive claims have each timeout, in milliseconds.
    timeouts: BTreeMap<u32, usize>,
    last_ticket: u64,
    /// The names that have changed since [`Self::take_changed`]. `None`: any may have.
    changed: Option<BTreeSet<ClaimKey>>,
}

/// No clock or report can raise the tickets beyond this, so they never run out.
const TICKET_FLOOR_MAX: u64 = 1 << 55;

/// With more changed names than this, copying all claims costs little more than patching a copy.
const CHANGED_MAX: usize = 64;

impl ClaimTable {
    /// The table of a new ring. Holders come first, and waiters keep their order. `last_ticket`:
    /// the highest that a member has seen. Its claim may be on an absent node, and come back.
    pub(super) fn merge(mut claims: Vec<OrderedClaim>, last_ticket: u64) -> Self {
        for claim in &mut claims {
            claim.ticket = match claim.token {
                Some(_) => 0,
                None => claim.ticket.max(1),
            };
        }
        claims.sort_by_key(|claim| (claim.ticket, claim.id));
        let mut table = Self::default();
        claims.into_iter().for_each(|claim| table.push(claim));
        if mutant!(TicketsRestart) {
            return table;
        }
        table.last_ticket = table.last_ticket.max(last_ticket.min(TICKET_FLOOR_MAX));
        table
    }

    pub(super) fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    /// Puts a new claim at the end of its queue.
    pub(super) fn append(&mut self, id: ClaimId, terms: Arc<ClaimTerms>, mut unix_us: u64) {
        if mutant!(TicketsIgnoreClocks) {
            unix_us = 0;
        }
        let state = if terms.is_exclusive() {
            ClaimState::Waiting
        } else {
            ClaimState::Held
        };
        let ticket = self
            .last_ticket
            .saturating_add(1)
            .max(unix_us.min(TICKET_FLOOR_MAX));
        self.push(OrderedClaim {
            id,
            ticket,
            state,
            token: None,
            terms,
        });
    }

    /// Adds a claim to all indexes. Claims must come in the order of their tickets. Of two with the
    /// same id, as two members can report in a sync, the first one counts.
    fn push(&mut self, claim: OrderedClaim) {
        if self.claims.contains_key(&claim.id) {
            return;
        }
        note_change(&mut self.changed, &claim.terms.key);
        let queue = self.queues.entry(claim.terms.key.clone()).or_default();
        if queue.is_empty() && claim.state == ClaimState::Waiting {
            self.due.insert(claim.id);
        }
        queue.insert((claim.ticket, claim.id));
        if claim.terms.is_exclusive() {
            *self.timeouts.entry(claim.terms.timeout_ms).or_default() += 1;
        }
        self.last_ticket = claim.ticket;
        self.claims.insert(claim.id, claim);
    }

    pub(super) fn remove(&mut self, id: ClaimId) {
        let Some(OrderedClaim { ticket, terms, .. }) = self.claims.remove(&id) else {
            return;
        };
        note_change(&mut self.changed, &terms.key);
        self.due.remove(&id);
        if terms.is_exclusive() {
            let count = self
                .timeouts
                .remove(&terms.timeout_ms)
                .expect("it was counted");
            if count > 1 {
                self.timeouts.insert(terms.timeout_ms, count - 1);
            }
        }
        let queue = self.queues.get_mut(&terms.key).expect("it was queued");
        queue.remove(&(ticket, id));
        match queue.first() {
            Some((_, next)) if self.claims[next].state == ClaimState::Waiting => {
                self.due.insert(*next);
            }
            Some(_) => {}
            None => drop(self.queues.remove(&terms.key)),
        }
    }

    /// Makes one claim that is due a holder, if `take_token` has a token for it.
    pub(super) fn grant(
        &mut self,
        take_token: impl FnOnce() -> Option<u64>,
    ) -> Option<&OrderedClaim> {
        let claim = self.claims.get_mut(self.due.first()?)?;
        claim.token = Some(take_token()?);
        claim.state = ClaimState::Held;
        note_change(&mut self.changed, &claim.terms.key);
        self.due.pop_first();
        Some(claim)
    }

    /// The names whose claims have changed since the last call. `None`: any may have.
    pub(super) fn take_changed(&mut self) -> Option<BTreeSet<ClaimKey>> {
        self.changed.replace(BTreeSet::new())
    }

    pub(super) fn get(&self, id: ClaimId) -> Option<&OrderedClaim> {
        self.claims.get(&id)
    }

    /// The claims of one name, the holder first.
    pub(super) fn queue(&self, key: &ClaimKey) -> impl Iterator<Item = &OrderedClaim> + use<'_> {
        let queue = self.queues.get(key).into_iter().flatten();
        queue.map(|(_, id)| &self.claims[id])
    }

    /// All claims, by name and ticket.
    pub(super) fn iter(&self) -> impl Iterator<Item = &OrderedClaim> {
        self.queues
            .values()
            .flatten()
            .map(|(_, id)| &self.claims[id])
    }

    pub(super) fn len(&self) -> usize {
        self.claims.len()
    }

    /// The longest timeout of an exclusive claim; 0 if there is none.
    pub(super) fn timeout_ms_max(&self) -> u32 {
        self.timeouts.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn check_invariants(&self) {
        for id in self.due.iter().take(1) {
            let mut queue = self.queue(&self.claims[id].terms.key);
            assert!(
                queue.all(|claim| claim.token.is_none()),
                "a held name is due"
            );
        }
        assert_eq!(self.claims.is_empty(), self.queues.is_empty());
    }
}

fn note_change(changed: &mut Option<BTreeSet<ClaimKey>>, key: &ClaimKey) {
    if let Some(names) = changed {
        names.insert(key.clone());
    }
    changed.take_if(|names| names.len() > CHANGED_MAX);
}
