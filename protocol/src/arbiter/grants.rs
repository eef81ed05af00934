//! The arbiter's half of the rule for grants. They need no disk and no time of day.

use std::{collections::BTreeMap, time::Duration};

use super::{Answer, Claim, Cookie, Epoch, LEASE, Record, Ruling, Side};
use crate::{Instant, Member, mutant};

/// What an arbiter has granted to the nodes of one cluster. There must be only one such value for
/// each key.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Grants {
    instance: u64,
    /// Until then, grants may be valid that this value does not know.
    unsure_until: Instant,
    /// The latest grant of each claimant.
    granted: BTreeMap<Member, Entry>,
    record: Record,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Entry {
    sent_at: Instant,
    side: Side,
    until: Instant,
    /// The ruling on a claim that has narrowed the record, until that is stored.
    awaits_disk: Option<Ruling>,
}

/// For how long a cookie is accepted, and so for how long a recorded claim can be replayed.
const COOKIE_LIFE: Duration = LEASE;

/// The most incarnations that have a grant at one time. This bounds the memory for a cluster.
const CLAIMANTS_MAX: usize = 256;

impl Grants {
    /// An arbiter starts to serve a cluster. `instance` must be random, and `now` come from a
    /// monotonic clock. `current`: the nodes in its stored record.
    pub fn new(instance: u64, now: Instant, current: Side) -> Self {
        let mut unsure_until = now + LEASE;
        if mutant!(ArbiterForgets) {
            unsure_until = now;
        }
        Self {
            instance,
            unsure_until,
            granted: BTreeMap::new(),
            record: Record::new(current, Epoch(instance), now),
        }
    }

    /// The record of the current nodes.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// See [`Record::begin_write`].
    pub fn begin_write(&mut self) -> Side {
        self.record.begin_write()
    }

    /// The write has ended. Returns a second answer for each claim that has waited for it, so that a
    /// failover need not wait for the next claim.
    pub fn end_write(&mut self, now: Instant, has_succeeded: bool) -> Vec<Answer> {
        self.record.end_write(now, has_succeeded);
        if !self.record.is_stored() {
            return Vec::new();
        }
        let cookie = self.cookie(now);
        let answer = |(to, entry): (&Member, &mut Entry)| {
            Some(Answer {
                to: *to,
                sent_at: entry.sent_at,
                cookie,
                ruling: entry.awaits_disk.take()?,
                record: self.record.state(now, &entry.side, true),
            })
        };
        self.granted.iter_mut().filter_map(answer).collect()
    }

    /// Whether this claimant is to get a second answer.
    pub fn owes_answer(&self, claimant: Member) -> bool {
        let entry = self.granted.get(&claimant);
        entry.is_some_and(|entry| entry.awaits_disk.is_some())
    }

    /// Decides an authentic claim. `None`: a later claim of the same node has overtaken it, and it
    /// gets no answer.
    pub fn decide(&mut self, now: Instant, claim: &Claim) -> Option<Answer> {
        self.granted.retain(|_, entry| now < entry.until);
        let mut is_overtaken = self
            .granted
            .get(&claim.from)
            .is_some_and(|entry| claim.sent_at < entry.sent_at);
        if mutant!(LateClaimCounts) {
            is_overtaken = false;
        }
        if is_overtaken {
            return None;
        }
        let ruling = self.rule(now, claim);
        // Only the side with the vote may outdate the other one.
        let has_narrowed = matches!(ruling, Ruling::Granted | Ruling::Renewed)
            && self.record.narrow(now, &claim.request.workers);
        // A node sends each claim on all its paths, and anyone can replay one. The claimant counts
        // from the time of its claim, so the first copy has given it all that it relies on.
        let known = self.granted.get(&claim.from);
        let is_copy = known.is_some_and(|entry| entry.sent_at == claim.sent_at);
        // A refusal is not recorded: the claimant may still rely on its earlier grant.
        if !is_copy && matches!(ruling, Ruling::Granted | Ruling::Renewed | Ruling::Released) {
            let entry = Entry {
                sent_at: claim.sent_at,
                side: claim.side.clone(),
                until: now + LEASE,
                awaits_disk: (has_narrowed && !self.record.is_stored()).then_some(ruling),
            };
            self.granted.insert(claim.from, entry);
        }
        Some(Answer {
            to: claim.from,
            sent_at: claim.sent_at,
            cookie: self.cookie(now),
            ruling,
            record: self.record.state(now, &claim.side, has_narrowed),
        })
    }

    fn cookie(&self, now: Instant) -> Cookie {
        Cookie {
            instance: self.instance,
            issued_at: now,
        }
    }

    /// The ruling on a claim; the caller records it. A node's first claim has no cookie, so it is
    /// `Stale`, and only fetches one.
    fn rule(&mut self, now: Instant, claim: &Claim) -> Ruling {
        let issued_at = claim.cookie.issued_at;
        if claim.cookie.instance != self.instance || now.since(issued_at) > COOKIE_LIFE {
            return Ruling::Stale;
        }
        if issued_at > now {
            // The machine was restored from a snapshot, and has forgotten the grants since.
            self.unsure_until = now + LEASE;
            return Ruling::Stale;
        }
        if let Some(epoch) = claim.request.caught_up {
            self.record.add(now, claim.from.node, epoch);
        }
        // The claimant's own grant is replaced by this claim. An empty side is a release, which is
        // kept only so that a delayed older claim is recognised.
        let is_rival = |(holder, entry): (&Member, &Entry)| {
            *holder != claim.from && !entry.side.is_empty() && entry.side.is_disjoint(&claim.side)
        };
        // A full table refuses only new claimants. A known one replaces its own entry.
        if self.granted.len() >= CLAIMANTS_MAX && !self.granted.contains_key(&claim.from) {
            Ruling::Taken
        } else if claim.side.is_empty() {
            Ruling::Released
        } else if self.granted.iter().any(is_rival) {
            Ruling::Taken
        } else if !self.record.admits(&claim.side) {
            Ruling::Outdated
        } else if now >= self.unsure_until {
            Ruling::Granted
        } else if claim.is_renewal {
            Ruling::Renewed
        } else {
            Ruling::Starting
        }
    }
}
