//! A claim as the daemons know it.

use std::{sync::Arc, time::Duration};

use api::{
    Claim, ClaimKind, ClaimQuery, ClaimState, Error, ErrorKind, SESSION_TIMEOUTS_MS, check_claim,
    check_name,
};
use protocol::Member;
use serde::{Deserialize, Serialize};

/// Identifies a claim in the cluster.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(super) struct ClaimId {
    pub(super) member: Member,
    pub(super) number: u64,
}

/// What claims compete for.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(super) struct ClaimKey {
    pub(super) kind: ClaimKind,
    pub(super) owner: String,
    pub(super) name: String,
}

/// The part of a claim that never changes.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub(super) struct ClaimTerms {
    pub(super) key: ClaimKey,
    pub(super) value: String,
    pub(super) pid: u32,
    pub(super) timeout_ms: u32,
}

/// A claim with its position in the total order. A clone shares the texts.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub struct OrderedClaim {
    pub(super) id: ClaimId,
    /// The lowest one of a name is served first.
    pub(super) ticket: u64,
    pub(super) state: ClaimState,
    pub(super) token: Option<u64>,
    pub(super) terms: Arc<ClaimTerms>,
}

impl ClaimTerms {
    /// More than a claim needs in the sync besides its texts.
    pub(super) const FIXED_BYTES: usize = 64;

    /// Whether only one claim of the name is held at a time.
    pub(super) fn is_exclusive(&self) -> bool {
        self.key.kind != ClaimKind::Entry
    }

    /// What it counts against its user's quota.
    pub(super) fn bytes(&self) -> usize {
        Self::FIXED_BYTES + self.key.owner.len() + self.key.name.len() + self.value.len()
    }

    /// Checks the limits, for a client and for a peer alike.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.key.kind == ClaimKind::Unknown {
            let text = "the kind of a claim must be lock, election or entry";
            return Err(Error::new(ErrorKind::BadRequest, text));
        }
        check_claim(&self.key.name, &self.value)?;
        check_name("owner", &self.key.owner)?;
        check_timeout(self.timeout_ms)
    }
}

impl OrderedClaim {
    /// Whether the query selects it. No owner means any.
    pub fn matches(&self, query: &ClaimQuery) -> bool {
        let key = &self.terms.key;
        key.name.starts_with(&query.prefix)
            && query.name.as_ref().is_none_or(|name| *name == key.name)
            && query.owner.as_ref().is_none_or(|owner| *owner == key.owner)
            && query.kind.is_none_or(|kind| kind == key.kind)
            && query.state.is_none_or(|state| state == self.state)
    }

    /// The claims that only one of two lists has in this form. Both are in the order of the table.
    pub(super) fn differences<'a>(mut old: &'a [Self], mut new: &'a [Self]) -> Vec<Self> {
        let position = |claim: &'a Self| (&claim.terms.key, claim.ticket, claim.id);
        let mut differences = Vec::new();
        while let ([before, old_rest @ ..], [after, new_rest @ ..]) = (old, new) {
            if before == after {
                old = old_rest;
                new = new_rest;
            } else if position(before) <= position(after) {
                differences.push(before.clone());
                old = old_rest;
            } else {
                differences.push(after.clone());
                new = new_rest;
            }
        }
        differences.extend(old.iter().chain(new).cloned());
        differences
    }

    /// The claim as clients see it.
    pub fn describe(&self) -> Claim {
        Claim {
            kind: self.terms.key.kind,
            owner: self.terms.key.owner.clone(),
            name: self.terms.key.name.clone(),
            value: self.terms.value.clone(),
            state: self.state,
            token: self.token,
            node: self.id.member.node.get(),
            pid: self.terms.pid,
            timeout_ms: self.terms.timeout_ms,
        }
    }

    /// What a later claim of the name is told.
    pub(super) fn refusal(&self) -> Error {
        let Claim {
            kind,
            name,
            node,
            pid,
            ..
        } = self.describe();
        let text = match self.state {
            ClaimState::Held => format!("{kind} {name:?} is held by process {pid} on node {node}"),
            ClaimState::Expiring => format!(
                "{kind} {name:?} was held by process {pid} when node {node} left, and is free when \
                 its session has timed out"
            ),
            ClaimState::Waiting | ClaimState::Unknown => {
                format!("{kind} {name:?} goes to process {pid} on node {node} next")
            }
        };
        Error::new(ErrorKind::Locked, text)
    }
}

/// How long a holder may rely on a confirmed renewal. It is less than the timeout, so that other
/// nodes can add a margin for clock drift, and still hand the lock on within the timeout.
pub(super) fn validity(timeout_ms: u32) -> Duration {
    Duration::from_millis((timeout_ms - timeout_ms / 16).into())
}

pub(super) fn check_timeout(timeout_ms: u32) -> Result<(), Error> {
    if SESSION_TIMEOUTS_MS.contains(&timeout_ms) {
        return Ok(());
    }
    let (min, max) = SESSION_TIMEOUTS_MS.into_inner();
    let text = format!("the session timeout is {timeout_ms} ms, but must be {min} to {max} ms");
    Err(Error::new(ErrorKind::BadRequest, text))
}
