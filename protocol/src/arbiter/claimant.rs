//! The node's half of the rule: what it may conclude from the answers of one arbiter.

use std::time::Duration;

use super::{Answer, Claim, Cookie, LEASE, RecordRequest, Ruling, Side};
use crate::{Instant, Member, mutant};

/// One incarnation's claims to one arbiter. The caller chooses the side, and when to send.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Claimant {
    this: Member,
    side: Side,
    /// Claims from this time on were for `side`.
    since: Instant,
    /// The time in the latest claim.
    sent_at: Instant,
    latest: Option<Answer>,
    grant: Option<Grant>,
}

/// The arbiter votes for no side that has none of these nodes.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Grant {
    /// The nodes.
    pub side: Side,
    /// When it ends, by the claimant's clock.
    pub until: Instant,
}

/// By how much a node shortens the lease. Both clocks may drift by 1 %.
const DRIFT: Duration = Duration::from_millis(150);

impl Claimant {
    /// A claimant that has claimed nothing. There must be only one for each incarnation and key.
    pub fn new(this: Member) -> Self {
        Self {
            this,
            side: Side::new(),
            since: Instant::ZERO,
            sent_at: Instant::ZERO,
            latest: None,
            grant: None,
        }
    }

    /// The next claim to send. The arbiter may replace the present grant with it at any time, so
    /// from now on only what follows from both counts.
    pub fn claim(&mut self, now: Instant, side: &Side) -> Claim {
        // The time also identifies the claim. The arbiter would take a second claim with the same
        // time for a copy, and not record it.
        self.sent_at = now.max(self.sent_at + Duration::from_nanos(1));
        if *side != self.side {
            self.change_side(side);
        }
        let cookie = self
            .latest()
            .map_or_else(Cookie::default, |answer| answer.cookie);
        Claim {
            from: self.this,
            sent_at: self.sent_at,
            cookie,
            side: side.clone(),
            is_renewal: self.holds(now),
            request: RecordRequest::default(),
        }
    }

    fn change_side(&mut self, side: &Side) {
        self.side = side.clone();
        self.since = self.sent_at;
        if mutant!(ReplacedGrantKept) {
            return;
        }
        // Until the answer comes, the arbiter may hold the old side or the new one. So only a rival
        // that shares no node with either is surely refused.
        if side.is_empty() {
            self.grant = None;
        } else if let Some(grant) = &mut self.grant {
            grant.side.extend(side);
        }
    }

    /// Handles an authentic answer. Returns whether it is news: it is for this claimant, and for a
    /// later claim than all before.
    pub fn handle_answer(&mut self, now: Instant, answer: &Answer) -> bool {
        let is_later = self
            .latest()
            .is_none_or(|latest| latest.sent_at < answer.sent_at);
        // No claim has had a time after `sent_at`, and a grant that counts from it could last too
        // long.
        if answer.to != self.this || answer.sent_at > self.sent_at || !is_later {
            return false;
        }
        self.latest = Some(answer.clone());
        let mut is_granted = match answer.ruling {
            Ruling::Granted => true,
            // The old grant has excluded all rivals until now, so the arbiter cannot have forgotten
            // one.
            Ruling::Renewed => self.holds(now),
            Ruling::Taken
            | Ruling::Starting
            | Ruling::Stale
            | Ruling::Released
            | Ruling::Outdated => false,
        };
        if mutant!(LateRenewalCounts) && answer.ruling == Ruling::Renewed {
            is_granted = true;
        }
        // An answer to a claim from before `since` is about another side.
        if is_granted && answer.sent_at >= self.since {
            // The arbiter counts from the claim's arrival. Counting from its departure ends the
            // grant here first, however long the answer took.
            let mut until = answer.sent_at + (LEASE - DRIFT);
            if mutant!(GrantWithoutMargin) {
                until += DRIFT;
            }
            self.grant = Some(Grant {
                side: self.side.clone(),
                until,
            });
        }
        true
    }

    /// The latest answer.
    pub fn latest(&self) -> Option<&Answer> {
        self.latest.as_ref()
    }

    /// The grant, while it is valid.
    pub fn grant(&self, now: Instant) -> Option<&Grant> {
        self.grant.as_ref().filter(|grant| now < grant.until)
    }

    /// Whether the side of the latest claim has a valid grant.
    pub fn holds(&self, now: Instant) -> bool {
        self.grant(now).is_some_and(|grant| grant.side == self.side)
    }
}
