//! A copy of the claims for the admin API, which answers queries from it outside of the main loop.

use std::collections::BTreeSet;

use api::{ClaimQuery, Error};

use super::claim::{ClaimKey, OrderedClaim};

/// The claims of a partition at one moment.
#[derive(Clone, Debug, Default)]
pub struct ClaimList {
    /// By name, and then as they will be served.
    pub claims: Vec<OrderedClaim>,
    /// Why this node grants no lock.
    pub obstacle: Option<Error>,
    /// Why the cluster may have other claims. Clients get this instead of the list.
    pub unknown: Option<Error>,
    /// If set, it has only these names, and all others are as in the list before.
    pub(super) only: Option<BTreeSet<ClaimKey>>,
}

impl ClaimList {
    /// Takes over the next list. Returns the claims that only one of the two has in this form.
    pub fn update(&mut self, next: Self) -> Vec<OrderedClaim> {
        self.obstacle = next.obstacle;
        self.unknown = next.unknown;
        let Some(names) = next.only else {
            let old = std::mem::replace(&mut self.claims, next.claims);
            return OrderedClaim::differences(&old, &self.claims);
        };
        let mut differences = Vec::new();
        for name in &names {
            let range = |claims: &[OrderedClaim]| {
                claims.partition_point(|it| it.terms.key < *name)
                    ..claims.partition_point(|it| it.terms.key <= *name)
            };
            let new = &next.claims[range(&next.claims)];
            let old = range(&self.claims);
            differences.extend(OrderedClaim::differences(&self.claims[old.clone()], new));
            self.claims.splice(old, new.iter().cloned());
        }
        differences
    }

    /// The claims that a query selects. It looks only at those with a matching name.
    pub fn select(&self, query: &ClaimQuery) -> Vec<&OrderedClaim> {
        let first = query.name.as_ref().unwrap_or(&query.prefix);
        let fits = |name: &String| name == first || query.name.is_none() && name.starts_with(first);
        let mut selected = Vec::new();
        let mut rest = &self.claims[..];
        // Names are in order among the claims of one kind and owner.
        while let Some(head) = rest.first().map(|claim| &claim.terms.key) {
            let is_alike = |key: &ClaimKey| key.kind == head.kind && key.owner == head.owner;
            let (alike, later) = rest.split_at(rest.partition_point(|it| is_alike(&it.terms.key)));
            let start = alike.partition_point(|it| it.terms.key.name < *first);
            let named = alike[start..]
                .iter()
                .take_while(|it| fits(&it.terms.key.name));
            selected.extend(named.filter(|it| it.matches(query)));
            rest = later;
        }
        selected
    }
}
