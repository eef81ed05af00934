//! The rotation of the token, as the links see it. While the token circulates, heartbeats are
//! suppressed.
//!
//! Each visit of the token shows that all members of the ring are alive. So a node pings the links
//! to them only occasionally, about twice a second in total, to measure loss, latency and path MTU.
//! This cost does not grow with the number of nodes. Pings resume at the normal rate
//!
//! - to all members, when the token is overdue;
//! - over a link with an unanswered ping;
//! - to all peers outside the ring.
//!
//! Nothing comes from the members of an idle ring while the token is held. A member may be paused
//! when the token is forwarded, and must have as much time as in a busy ring. So its silence counts
//! from the end of the hold, and a dead member may be detected later by the length of a hold.

use std::time::Duration;

use super::{health::SCHEDULING, prober::RECHECK};
use crate::{
    identity::{Member, NodeId},
    ring_id::RingId,
    time::Instant,
};

/// The last visit of the token.
#[derive(Clone, Copy, Debug)]
pub struct TokenVisit<'a> {
    /// The ring of the token.
    pub ring: RingId,
    /// Its members.
    pub members: &'a [Member],
    /// The time of the visit.
    pub at: Instant,
    /// How long the token may have been held since, or may still be held, at this node or at
    /// another one.
    pub hold: Duration,
    /// The token is behind a queue of the ring's own frames. Pings are, too, so the silence of a
    /// member ends no session.
    pub awaits_queue: bool,
    /// When this node last resent a large frame that kept being lost. A path may carry less
    /// than before.
    pub repeated_at: Instant,
    /// A member has more to send than it may.
    pub is_saturated: bool,
}

/// What the token has shown.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// The installed ring.
    ring: Option<RingId>,
    /// See [`TokenVisit::awaits_queue`].
    awaits_queue: bool,
    /// The member that gets the token from this node.
    successor: Option<NodeId>,
    /// The member from which this node gets it.
    predecessor: Option<NodeId>,
    /// The last time at which all members were alive.
    last_visit: Instant,
    /// How long the token may have been held since, or may still be held.
    hold: Duration,
    /// The time between the last two visits.
    interval: Duration,
    /// See [`TokenVisit::is_saturated`].
    is_saturated: bool,
    /// See [`Timeouts::busy_rotation`](super::health::Timeouts::busy_rotation).
    pub(super) busy_interval: Duration,
    /// Heartbeats to the members are suppressed, because the token is not overdue.
    is_suppressed: bool,
    /// The last test of the path MTU to all members because of repeated frames.
    sizes_tested_at: Instant,
}

/// The token is overdue if it takes a quarter longer than the last rotation, within these limits.
/// An idle ring holds it for 180 ms. Quorum leases rely on all nodes having the same minimum.
pub(crate) const OVERDUE_MIN: Duration = Duration::from_millis(250);
const OVERDUE_MAX: Duration = Duration::from_millis(400);

impl Rotation {
    /// Whether a visit differs from the last one in its ring, or in the wait for a queue.
    pub(super) fn differs(&self, visit: Option<&TokenVisit<'_>>) -> bool {
        self.ring != visit.map(|visit| visit.ring)
            || self.awaits_queue != visit.is_some_and(|visit| visit.awaits_queue)
    }

    pub(super) fn is_of(&self, ring: RingId) -> bool {
        self.ring == Some(ring)
    }

    /// Records the last visit of the token to node `me`. Returns whether this call has ended the
    /// suppression of heartbeats.
    pub(super) fn update(
        &mut self,
        now: Instant,
        me: NodeId,
        visit: Option<&TokenVisit<'_>>,
    ) -> bool {
        if self.differs(visit) {
            self.ring = visit.map(|visit| visit.ring);
            self.awaits_queue = visit.is_some_and(|visit| visit.awaits_queue);
            let members = visit.map_or(&[][..], |visit| visit.members);
            let after = members.iter().find(|member| member.node > me);
            self.successor = after.or(members.first()).map(|member| member.node);
            let before = members.iter().rfind(|member| member.node < me);
            self.predecessor = before.or(members.last()).map(|member| member.node);
        }
        if let Some(visit) = visit {
            if self.last_visit != visit.at {
                self.interval = visit.at.since(self.last_visit);
                self.last_visit = visit.at;
            }
            self.hold = visit.hold;
        }
        self.is_saturated = visit.is_some_and(|visit| visit.is_saturated);
        let is_suppressed = visit.is_some() && now < self.last_visit + self.interval_max();
        std::mem::replace(&mut self.is_suppressed, is_suppressed) && !is_suppressed
    }

    /// Whether to test the path MTU to all members now. A frame was lost twice in a row, by chance
    /// or because of its size. The next regular test of a link may be seconds away, and meanwhile
    /// the ring would wait for the frame.
    pub(super) fn take_size_test(&mut self, now: Instant, visit: &TokenVisit<'_>) -> bool {
        // Only for a loss since the last test, and at a limited rate while losses continue.
        let is_due =
            visit.repeated_at > self.sizes_tested_at && now.since(self.sizes_tested_at) >= RECHECK;
        if is_due {
            self.sizes_tested_at = now;
        }
        is_due
    }

    /// If the token is overdue, all members must show that they are alive.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.is_suppressed &= now < self.overdue();
    }

    pub(super) fn end_suppression(&mut self) {
        self.is_suppressed = false;
    }

    pub(super) const fn is_suppressed(&self) -> bool {
        self.is_suppressed
    }

    /// How long the ring's own frames may delay an answer. Those of two rotations can be queued.
    pub(super) fn queue_delay(&self) -> Duration {
        if self.is_saturated {
            self.interval * 2
        } else {
            Duration::ZERO
        }
    }

    pub(super) const fn successor(&self) -> Option<NodeId> {
        self.successor
    }

    pub(super) const fn predecessor(&self) -> Option<NodeId> {
        self.predecessor
    }

    /// Until this time, the token is a sign that the members are alive: they have forwarded it, or
    /// it may be held.
    pub(super) fn vouches_until(&self) -> Instant {
        self.last_visit + self.hold
    }

    /// The time at which the token is overdue.
    pub(super) fn overdue(&self) -> Instant {
        if self.is_suppressed {
            self.last_visit + self.interval_max()
        } else {
            Instant::NEVER
        }
    }

    /// How long the token may be absent.
    fn interval_max(&self) -> Duration {
        (self.interval * 5 / 4 + SCHEDULING)
            .clamp(OVERDUE_MIN, OVERDUE_MAX)
            .max(self.busy_interval)
    }
}
