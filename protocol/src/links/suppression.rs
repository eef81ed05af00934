//! Heartbeat suppression: while the token circulates, few pings are needed.
//!
//! Each visit of the token shows that all members of the ring are alive. So a node pings the links to them only
//! occasionally, about twice a second in total, to measure loss, latency and path MTU. This cost does not grow with the
//! number of nodes. Pings resume at the normal rate
//!
//! - to all members, when the token is overdue;
//! - over a link with an unanswered ping;
//! - to all peers outside the ring.
//!
//! A link that has lost datagrams is *watched* until five seconds after the last loss. If all nodes watch their links to
//! one node, that node still gets few pings: the more links there are, the longer they wait between two pings.
//!
//! A silent link is disconnected only after a ping without an answer. The time counts from the last proof of liveness
//! before that ping. So a dead member is detected as early as with frequent pings.
//!
//! An idle ring is the exception. Nothing comes from its members while the token is held. A member may be paused when
//! the token is forwarded, and must have as much time as in a busy ring. So the time counts from the end of the hold,
//! and a dead member may be detected later by the length of a hold.

use std::time::Duration;

use super::{Links, peer::Peer};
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
    /// How long the token may have been held since, or may still be held, at this node or at another one.
    pub hold: Duration,
    /// The member whose pause was announced, if there is one. Its silence ends no session. If it is this node, the silence of the
    /// others ends none: after the pause, the network may be late.
    pub awaited: Option<NodeId>,
    /// The last time at which this node retransmitted a frame twice in a row. A path may carry less than before.
    pub repeated_at: Instant,
}

/// The rotation of the token, as the links see it.
#[derive(Debug)]
pub(super) struct Rotation {
    ring: Option<RingId>,
    /// The member that gets the token from this node.
    successor: Option<NodeId>,
    /// The last time at which all members were alive.
    last_visit: Instant,
    /// How long the token may have been held since, or may still be held.
    hold: Duration,
    /// The time between the last two visits.
    interval: Duration,
    /// The token is not overdue.
    pub(super) is_suppressed: bool,
    /// The member whose pause was announced.
    awaited: Option<NodeId>,
    /// The last time at which a test of the path MTU to all members was due because of repeated frames.
    pub(super) sizes_due_at: Instant,
    /// That test has not started yet.
    pub(super) are_sizes_due: bool,
}

/// The token is overdue if it takes a quarter longer than the last rotation, within these limits. An idle ring holds it for
/// 180 ms.
const OVERDUE_MIN: Duration = Duration::from_millis(250);
const OVERDUE_MAX: Duration = Duration::from_millis(400);
/// Additional slack, because the nodes' CPUs also do other work.
const OVERDUE_SLACK: Duration = Duration::from_millis(20);

/// Time between two pings to peers with suppressed heartbeats, whatever their number.
const SUPPRESSED_SPACING: Duration = Duration::from_millis(500);
/// Minimum time between two pings over one link with suppressed heartbeats.
const SUPPRESSED_MIN: Duration = Duration::from_secs(1);

/// Minimum time between two tests of all path MTUs because of repeated frames.
const SIZES_TESTED_EVERY: Duration = Duration::from_secs(1);

/// Minimum time between two pings to other peers over links with the same number, and between two pings over watched
/// links to peers with suppressed heartbeats. So a node with many peers sends at most 200 pings a second over each
/// network, and as many over all watched links together.
const CROWD_SPACING: Duration = Duration::from_millis(5);

/// Time between two pings over one link, by its state.
#[derive(Clone, Copy, Debug)]
pub(super) struct PingWaits {
    /// Heartbeats to the peer are not suppressed, or an answer is missing. This is the heartbeat interval, and longer
    /// with many such peers.
    pub(super) usual: Duration,
    /// Heartbeats to the peer are suppressed, and the link is watched.
    pub(super) watched: Duration,
    /// Heartbeats to the peer are suppressed.
    pub(super) suppressed: Duration,
}

impl Rotation {
    pub(super) const fn none() -> Self {
        Self {
            ring: None,
            successor: None,
            last_visit: Instant::ZERO,
            hold: Duration::ZERO,
            interval: OVERDUE_MAX,
            is_suppressed: false,
            awaited: None,
            sizes_due_at: Instant::ZERO,
            are_sizes_due: false,
        }
    }

    /// The member that gets the token from this node.
    pub(super) const fn successor(&self) -> Option<NodeId> {
        self.successor
    }

    /// The time at which the token is overdue.
    pub(super) fn overdue(&self) -> Instant {
        if self.is_suppressed { self.last_visit + self.patience() } else { Instant::NEVER }
    }

    /// How long the token may be absent.
    fn patience(&self) -> Duration {
        (self.interval * 5 / 4 + OVERDUE_SLACK).clamp(OVERDUE_MIN, OVERDUE_MAX)
    }

    /// Until this time, the token is a sign that the peer is alive: the peer has forwarded it, or it may be held.
    pub(super) fn vouches(&self, peer: &Peer) -> Instant {
        if peer.in_ring { self.last_visit + self.hold } else { peer.vouched }
    }
}

impl Links {
    /// Informs the links about the token. `None`: no ring is installed, or another one is being formed. Call this after
    /// each event; it costs little if nothing has changed.
    pub fn handle_rotation(&mut self, now: Instant, visit: Option<TokenVisit<'_>>) {
        let Some(visit) = visit else {
            if self.rotation.ring.take().is_some() {
                (self.rotation.is_suppressed, self.rotation.successor) = (false, None);
                for peer in &mut self.peers {
                    (peer.vouched, peer.in_ring) = (self.rotation.vouches(peer), false);
                }
                self.await_member(now, None);
                self.schedule();
            }
            return;
        };
        let is_new = self.rotation.ring != Some(visit.ring);
        if is_new {
            self.rotation.ring = Some(visit.ring);
            let after = visit.members.iter().find(|member| member.node > self.me.node);
            self.rotation.successor = after.or(visit.members.first()).map(|member| member.node);
            for peer in &mut self.peers {
                let member = peer.session.as_ref().map(|session| session.member());
                peer.in_ring = member.is_some_and(|member| visit.members.contains(&member));
            }
            self.refresh_batch();
            self.schedule();
        }
        if is_new || self.rotation.awaited != visit.awaited {
            self.await_member(now, visit.awaited);
            self.schedule();
        }
        if self.rotation.last_visit != visit.at {
            self.rotation.interval = visit.at.since(self.rotation.last_visit);
            self.rotation.last_visit = visit.at;
        }
        self.rotation.hold = visit.hold;
        let is_suppressed = now < visit.at + self.rotation.patience();
        if std::mem::replace(&mut self.rotation.is_suppressed, is_suppressed) && !is_suppressed {
            // The members' next pings are due earlier now.
            self.schedule();
        }
        let due_at = self.rotation.sizes_due_at;
        if visit.repeated_at > due_at && now.since(due_at) >= SIZES_TESTED_EVERY {
            (self.rotation.sizes_due_at, self.rotation.are_sizes_due) = (now, true);
            self.due = self.due.min(now);
        }
    }

    /// A frame was lost twice in a row, whether by chance or because of its size. The next regular test of a link with
    /// suppressed heartbeats may be seconds away, and meanwhile the ring would wait for the frame.
    pub(super) fn test_sizes(&mut self, now: Instant) {
        if !std::mem::take(&mut self.rotation.are_sizes_due) {
            return;
        }
        for index in 0..self.peers.len() {
            for at in 0..self.peers[index].links.len() {
                let link = &self.peers[index].links[at];
                let is_large = link.contact.as_ref().is_some_and(|contact| contact.path.exceeds_base());
                if self.peers[index].in_ring && link.in_use && is_large {
                    self.check_path(now, index, at);
                }
            }
        }
    }

    /// From now on, this member may be silent, and no other one.
    fn await_member(&mut self, now: Instant, awaited: Option<NodeId>) {
        self.rotation.awaited = awaited;
        for peer in &mut self.peers {
            let is_it = |node: NodeId| node == peer.node || node == self.me.node;
            let is_awaited = peer.in_ring && awaited.is_some_and(is_it);
            if std::mem::replace(&mut peer.is_awaited, is_awaited) && !is_awaited {
                let contacts = peer.links.iter_mut().filter_map(|link| link.contact.as_mut());
                contacts.for_each(|contact| contact.forgive(now, &self.limits, peer.in_ring));
            }
        }
    }

    /// If the token is overdue, all members must show that they are alive.
    pub(super) fn end_suppression(&mut self, now: Instant) {
        if self.rotation.overdue() <= now {
            self.rotation.is_suppressed = false;
        }
    }

    /// The current ping intervals for one link.
    pub(super) fn ping_waits(&self) -> PingWaits {
        let suppressed = self.rotation.is_suppressed;
        let peers = self.peers.iter().filter(|peer| peer.session.is_some());
        let others = peers.filter(|peer| !(suppressed && peer.in_ring)).count();
        let links: usize = self.peers.iter().map(Peer::connected).sum();
        let [others, links] = [others, links].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        PingWaits {
            usual: self.heartbeat.max(CROWD_SPACING * others),
            watched: self.heartbeat.max(CROWD_SPACING * links),
            suppressed: SUPPRESSED_MIN.max(SUPPRESSED_SPACING * links),
        }
    }
}
