//! The quorum lease: how long clients may rely on "quorate".
//!
//! A node that is cut off learns later than the others that its ring has ended. So "quorate" is a
//! lease, and the others wait for its end before they announce a new view ([`LeaseHolders`]).
//!
//! The lease counts from the last time at which no other partition can have had quorum: the
//! second-to-last visit of the token ([`Visits`]), or a roll call that enough members have
//! answered. It ends just before the others may give up the token. So it runs out while they wait
//! for a silent node anyway, and does not slow a failover down.
//!
//! Invariant: a lease is extended only from a proven time, never from the time at which this node
//! learns of something. `docs/internals/quorum.md` has the state diagram, and lists the proofs.

mod bridge;
mod holders;
#[cfg(test)]
mod tests;

use std::time::Duration;

use protocol::{Instant, mutant, ring::Visits};

pub use self::{
    bridge::LeaseBridge,
    holders::{
        LeaseHolder, LeaseHolders, MemberReport, Milliseconds, ReceivedReport, holders_at_start,
    },
};
use crate::{Settings, Tally};

/// The lease of one node. This is the only place that stores whether its clients have quorum.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct QuorumLease {
    lease: Lease,
    ring: RingSupport,
    length: Duration,
    /// Until then the arbiters keep other partitions from having quorum. A lease that is held lasts
    /// at least so long.
    arbiters_until: Instant,
    /// The last visit of the token in the last ring that has ended.
    last_visit: Option<Instant>,
    /// When the present ring was installed here. Its sync takes a rotation of the token after that,
    /// so a verdict proves that all members were in the ring then.
    installed: Instant,
}

/// Whether clients were told "quorate", and what keeps that true.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Lease {
    NotHeld,
    /// Granted just now, and valid only at that instant. The state of the ring decides how it goes
    /// on.
    New {
        at: Instant,
    },
    /// A ring of one ends only when this node decides so, and therefore its lease does not expire.
    SingleNode,
    /// The members respect it until then.
    Token {
        until: Instant,
    },
    /// Only the grants of the arbiters protect it.
    Arbiters,
}

/// What the installed ring does for the lease.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum RingSupport {
    /// Nothing: it has no quorum, or no final verdict yet.
    Nothing,
    /// It has enough votes, but waits for the leases of lost nodes. It renews a lease for the old
    /// view, so that a majority that stays together has no gap in its quorum.
    Prolongs(Renewer),
    /// Its view is announced. It renews the lease, and grants it again after a late token.
    Grants(Renewer),
    /// It has ended with enough votes. Its members still renew the lease by answering the roll
    /// call.
    RollCall,
    /// It has ended without quorum, or there was no ring yet.
    Ended,
}

/// What renews the lease in a ring that has quorum.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Renewer {
    /// The members, by passing the token on.
    Token,
    /// Only the arbiters: without their vote, another partition could have quorum beside this ring.
    Arbiters,
}

/// What clients must be told.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LeaseEvent {
    /// They have quorum now, and had none.
    Gained,
    /// They still have quorum after a new verdict.
    Kept,
    /// They had quorum, and have none now.
    Lost,
    /// They still have none after a new verdict.
    Denied,
}

/// The state of the ring at one moment.
#[derive(Clone, Copy, Debug)]
pub struct RingWatch {
    /// A ring is installed, and no other one is being formed.
    pub operational: bool,
    /// The visits of the token. `None` for a ring of one.
    pub visits: Option<Visits>,
}

impl QuorumLease {
    /// A lease that is not held, before the first ring.
    pub fn new(length: Duration) -> Self {
        Self {
            lease: Lease::NotHeld,
            ring: RingSupport::Ended,
            length,
            arbiters_until: Instant::ZERO,
            last_visit: None,
            installed: Instant::ZERO,
        }
    }

    /// Whether clients may rely on quorum now.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.would_be_valid(self.lease, now)
    }

    /// Whether clients were last told "quorate". After a pause, the lease may have expired since.
    pub fn is_held(&self) -> bool {
        self.lease != Lease::NotHeld
    }

    /// Whether the lease has expired in a ring that has or had quorum, and whose token is missing.
    pub fn awaits_token(&self) -> bool {
        !self.is_held()
            && matches!(
                self.ring,
                RingSupport::Grants(Renewer::Token) | RingSupport::RollCall
            )
    }

    /// Whether the ring has enough votes, but its quorum is not announced yet.
    pub fn is_delayed(&self) -> bool {
        matches!(self.ring, RingSupport::Prolongs(_))
    }

    /// Whether the installed ring has or had enough votes, so that its members' promises count.
    pub fn is_backed(&self) -> bool {
        !matches!(self.ring, RingSupport::Nothing | RingSupport::Ended)
    }

    /// How long the lease may be valid after the second-to-last visit of the token.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// Changes the length. That is safe as long as the other members assume no shorter one.
    pub fn set_length(&mut self, length: Duration) {
        self.length = length;
    }

    /// The arbiters keep other partitions from having quorum until then. The time may go back.
    pub fn set_arbiters_until(&mut self, until: Instant) {
        self.arbiters_until = until;
    }

    /// The votes have changed, and the ring still has quorum.
    pub fn set_renewer(&mut self, renewer: Renewer) {
        if let RingSupport::Prolongs(known) | RingSupport::Grants(known) = &mut self.ring {
            *known = renewer;
        }
    }

    /// A ring is installed.
    pub fn begin(&mut self, now: Instant) {
        self.installed = now;
        self.ring = RingSupport::Nothing;
    }

    /// The ring has quorum, and no lost node holds a lease.
    ///
    /// `None`: the verdict is void. The last messages of a ring may be delivered long after its
    /// end, when other nodes have moved on.
    pub fn grant(&mut self, now: Instant, renewer: Renewer) -> Option<LeaseEvent> {
        if self.has_ring_ended() {
            return self.carry_over(now, renewer).then_some(LeaseEvent::Kept);
        }
        self.ring = RingSupport::Grants(renewer);
        Some(self.replace(match renewer {
            Renewer::Token => Lease::New { at: now },
            Renewer::Arbiters if now < self.arbiters_until => Lease::Arbiters,
            // The grant has run out while the members learnt of it.
            Renewer::Arbiters => Lease::NotHeld,
        }))
    }

    /// The ring has quorum, but lost nodes may hold leases. Only a lease that is held goes on.
    pub fn prolong(&mut self, now: Instant, renewer: Renewer) -> Option<LeaseEvent> {
        if self.has_ring_ended() {
            self.carry_over(now, renewer);
            return None;
        }
        self.ring = RingSupport::Prolongs(renewer);
        self.handle_timeout(now)
    }

    /// The ring has no quorum, so the lease ends at once.
    pub fn deny(&mut self) -> LeaseEvent {
        self.withdraw_support();
        self.revoke()
    }

    /// The verdict waits for the quorum device. A lease that is held runs out meanwhile.
    pub fn leave_open(&mut self, now: Instant) -> Option<LeaseEvent> {
        self.withdraw_support();
        // A ring of one has a lease without an end. Give it one, or it would stay valid for as long
        // as the device takes to vote.
        if self.is_open_ended() {
            self.extend_from(self.last_visit.unwrap_or(self.proof_without_token(now)));
        }
        self.handle_timeout(now)
    }

    /// Ends the lease.
    pub fn revoke(&mut self) -> LeaseEvent {
        self.replace(Lease::NotHeld)
    }

    /// The configuration is ending. [`watch`](Self::watch) has not seen that if the next ring was
    /// installed in the same turn of the event loop, as it is by a node that is alone and does not
    /// wait for its disk. The token may have been lost long before.
    pub fn interrupt(&mut self, now: Instant) {
        self.end_ring(now, None);
    }

    /// Renews the lease, or lets it expire. `roll_call`: the last one that enough members have
    /// answered.
    pub fn watch(
        &mut self,
        now: Instant,
        ring: RingWatch,
        roll_call: Option<Instant>,
    ) -> Option<LeaseEvent> {
        if ring.operational {
            debug_assert!(!self.has_ring_ended(), "a ring does not come back");
            // Count from the second-to-last visit. The last one proves nothing: if this node was
            // paused, that token may have waited in its socket while the others formed a new ring.
            // A later roll call that enough members have answered is proof, too.
            let proof = ring
                .visits
                .map(|visits| visits.previous.max(roll_call.unwrap_or_default()));
            if mutant!(LeaseFromLastVisit) {
                return self.renew(now, proof.max(ring.visits.map(|visits| visits.last)));
            }
            return self.renew(now, proof);
        }
        self.end_ring(now, ring.visits);
        if let Some(answered) = roll_call
            && self.ring == RingSupport::RollCall
        {
            self.extend_from(answered);
        }
        self.handle_timeout(now)
    }

    /// Ends a lease that has expired.
    pub fn handle_timeout(&mut self, now: Instant) -> Option<LeaseEvent> {
        if self.is_held() && !self.is_valid(now) {
            return Some(self.revoke());
        }
        None
    }

    /// Whether the lease is valid, counts from this `time` or a later one, and waits for no lost node.
    pub fn is_renewed_since(&self, now: Instant, time: Instant) -> bool {
        self.is_valid(now)
            && !self.is_delayed()
            && self
                .poll_timeout()
                .is_none_or(|end| end >= time + self.length)
    }

    /// When the lease expires, unless it is renewed before.
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.lease {
            Lease::NotHeld | Lease::New { .. } | Lease::SingleNode => None,
            Lease::Token { until } => Some(until.max(self.arbiters_until)),
            Lease::Arbiters => Some(self.arbiters_until),
        }
    }

    /// How much longer the lease of another member of the last ring may be valid, if it has this
    /// length. It counts from the last visit of the token here, or from when this node has
    /// `answered` that member's roll call.
    pub fn remaining(&self, now: Instant, length: Duration, answered: Option<Instant>) -> Duration {
        if mutant!(PromiseForgotten) && answered.is_some() {
            return self.remaining(now, length, None);
        }
        let Some(last) = self.last_visit.max(answered) else {
            return Duration::ZERO;
        };
        // The token visits every member between two visits here. So the other member's lease, which
        // counts from its second-to-last visit, began no later than our last visit.
        (last + with_margin(length)).since(now)
    }

    /// # Panics
    /// If the lease could outlive what protects it.
    pub fn check_invariants(&self, now: Instant) {
        if self.is_open_ended() {
            assert!(
                self.is_backed() && !self.has_ring_ended(),
                "only a ring with quorum holds a lease without an end: {self:?}"
            );
        }
        if let Lease::New { at } = self.lease {
            assert_eq!(at, now, "a new lease gets its end before time passes");
        }
    }

    /// Handles a verdict of "quorate" that is delivered after its ring has ended. It cannot grant a
    /// lease, because the other nodes may have a new view by now. But if the old lease is still
    /// valid they cannot, and the roll call may go on renewing it. Returns whether it is.
    fn carry_over(&mut self, now: Instant, renewer: Renewer) -> bool {
        let is_valid = renewer == Renewer::Token
            && matches!(self.lease, Lease::Token { until } if now < until);
        if is_valid {
            self.ring = RingSupport::RollCall;
        }
        is_valid
    }

    fn would_be_valid(&self, lease: Lease, now: Instant) -> bool {
        match lease {
            Lease::NotHeld => false,
            Lease::New { at } => now == at,
            Lease::SingleNode => true,
            Lease::Token { until } => now < until || now < self.arbiters_until,
            Lease::Arbiters => now < self.arbiters_until,
        }
    }

    /// Renews the lease while the ring is operational, as far as this node knows. `proof` is the
    /// last time at which the other members were certainly in it, or `None` in a ring of one.
    fn renew(&mut self, now: Instant, proof: Option<Instant>) -> Option<LeaseEvent> {
        // A lease from an earlier ring may be longer, because a reload has shortened the timeouts
        // since. If this node were lost now, the members would wait only for the present length.
        if let Lease::Token { until } = &mut self.lease
            && let Some(proof) = proof
        {
            let mut end = proof + self.length;
            if mutant!(LongLeaseKept) {
                end = *until;
            }
            *until = end.min(*until);
        }
        let (RingSupport::Prolongs(renewer) | RingSupport::Grants(renewer)) = self.ring else {
            return self.handle_timeout(now);
        };
        let renewed = match (renewer, proof) {
            (Renewer::Token, Some(proof)) => Lease::Token {
                until: proof + self.length,
            },
            (Renewer::Token, None) => Lease::SingleNode,
            // What the members of an earlier ring have promised still holds.
            (Renewer::Arbiters, _) if matches!(self.lease, Lease::Token { .. }) => self.lease,
            (Renewer::Arbiters, _) => Lease::Arbiters,
        };
        if self.is_held() {
            self.lease = renewed;
        } else if !self.is_delayed() && self.would_be_valid(renewed, now) {
            // The token or a grant was only late. The ring is the same, so the view is, too.
            return Some(self.replace(renewed));
        }
        self.handle_timeout(now)
    }

    /// Records the end of the ring, after which only the roll call renews the lease. `visits` is
    /// `None` in a ring of one, and if they are not known.
    fn end_ring(&mut self, now: Instant, visits: Option<Visits>) {
        // Both `watch` and `interrupt` report the end. A second report must not extend the lease.
        if self.has_ring_ended() {
            return;
        }
        // This bounds the leases of the other members, so in doubt it is late.
        self.last_visit = Some(visits.map_or(now, |visits| visits.last));
        let token_renews = matches!(
            self.ring,
            RingSupport::Prolongs(Renewer::Token) | RingSupport::Grants(Renewer::Token)
        );
        let mut proof = visits.map_or(self.proof_without_token(now), |visits| visits.previous);
        if mutant!(LeaseFromRingEnd) {
            proof = visits.map_or(now, |visits| visits.previous);
        }
        if token_renews || self.is_open_ended() {
            self.extend_from(proof);
        }
        self.ring = if self.is_backed() {
            RingSupport::RollCall
        } else {
            RingSupport::Ended
        };
    }

    /// The last time at which the installed ring certainly existed, whatever its token has done.
    fn proof_without_token(&self, now: Instant) -> Instant {
        if self.lease == Lease::SingleNode {
            now
        } else {
            self.installed
        }
    }

    /// Extends a lease that is held to one full length after `start`. It never shortens one.
    fn extend_from(&mut self, start: Instant) {
        self.extend_to(start + self.length);
    }

    fn extend_to(&mut self, end: Instant) {
        match &mut self.lease {
            Lease::NotHeld => {}
            Lease::Token { until } => *until = end.max(*until),
            Lease::New { .. } | Lease::SingleNode | Lease::Arbiters => {
                self.lease = Lease::Token { until: end };
            }
        }
    }

    fn withdraw_support(&mut self) {
        self.ring = if self.has_ring_ended() {
            RingSupport::Ended
        } else {
            RingSupport::Nothing
        };
    }

    fn replace(&mut self, lease: Lease) -> LeaseEvent {
        let was_held = self.is_held();
        self.lease = lease;
        match (was_held, self.is_held()) {
            (false, true) => LeaseEvent::Gained,
            (true, true) => LeaseEvent::Kept,
            (true, false) => LeaseEvent::Lost,
            (false, false) => LeaseEvent::Denied,
        }
    }

    fn has_ring_ended(&self) -> bool {
        matches!(self.ring, RingSupport::RollCall | RingSupport::Ended)
    }

    fn is_open_ended(&self) -> bool {
        matches!(self.lease, Lease::New { .. } | Lease::SingleNode)
    }
}

impl Renewer {
    /// What renews the leases of these members.
    pub fn of(members: &Tally<'_>) -> Self {
        if mutant!(LeaseOutlastsGrant) {
            return Self::Token;
        }
        if members.needs_arbiters() {
            Self::Arbiters
        } else {
            Self::Token
        }
    }
}

/// The length of a lease, with a margin for clock drift.
pub fn with_margin(lease: Duration) -> Duration {
    if mutant!(LeaseWithoutMargin) {
        return lease;
    }
    lease + lease / 64
}

/// The inverse of [`with_margin`], in whole milliseconds. The rounding error is much less than the
/// margin.
fn without_margin(rest: Duration) -> Duration {
    let lease = rest - rest / 65;
    lease - Duration::from_nanos(u64::from(lease.subsec_nanos() % 1_000_000))
}

/// The time that a quorum device needs to vote, once its server knows of both partitions.
const DEVICE_VOTE: Duration = Duration::from_secs(1);

/// The time that is added for a claim to reach the arbiters and come back, with repetitions.
const ARBITER_VOTE: Duration = Duration::from_millis(500);

/// The length of a lease in a ring that waits for `absence_max` after a visit of its token.
///
/// Nodes that need the quorum device cannot renew their lease by a roll call, so it has to last
/// until the device has voted. If one of two machines loses power, its connection to corosync-qnetd
/// stays open for up to 1.2 times the device's timeout. Without this time, the other node would
/// lose quorum meanwhile, and pacemaker would stop all resources. In larger clusters, most losses
/// leave a majority without the device, and a longer lease would only delay the new view.
pub fn length_for(absence_max: Duration, settings: &Settings) -> Duration {
    // The others add the margin when they wait for this lease. Taking it off here lets that wait
    // end with their token timeout, so it does not delay a failover.
    let usual = without_margin(absence_max);
    match settings
        .device
        .filter(|device| device.votes > 0 && settings.lease)
    {
        Some(device) if device.arbiters != 0 => usual + ARBITER_VOTE,
        Some(device) if settings.voter_set.voters().len() == 2 => {
            usual.max(device.timeout * 6 / 5) + DEVICE_VOTE
        }
        Some(_) => usual + DEVICE_VOTE,
        None => usual,
    }
}
