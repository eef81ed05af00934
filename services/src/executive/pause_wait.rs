//! Waiting for a member whose pause was announced, for example during a live migration.

use std::time::Duration;

use api::{NodeEvent, WaitEnd};
use protocol::{Instant, NodeId, ring::Ring};

use crate::{
    dispatch::Services,
    node::outbox::{ExpectedPause, Outbox},
};

/// Keeps the ring and the services in agreement on which member is waited for, and reports why each
/// wait ended.
#[derive(Debug, Default)]
pub(super) struct PauseWait {
    awaited: Option<Awaited>,
}

#[derive(Clone, Copy, Debug)]
struct Awaited {
    pause: ExpectedPause,
    until: Instant,
}

impl PauseWait {
    /// Whether a pause of this node was announced.
    pub(super) fn is_for(&self, node: NodeId) -> bool {
        self.awaited
            .is_some_and(|awaited| awaited.pause.member.node == node)
    }

    /// Whether a pause of any member was announced.
    pub(super) const fn is_announced(&self) -> bool {
        self.awaited.is_some()
    }

    /// The pause of a member was announced, or that was revoked.
    pub(super) fn on_announcement(
        &mut self,
        now: Instant,
        pause: ExpectedPause,
        ring: &mut Ring,
        services: &mut Services,
        out: &mut Outbox,
    ) {
        ring.expect_pause(now, pause.ring, pause.member, pause.lasts);
        if !pause.lasts.is_zero() {
            let until = now + pause.lasts;
            self.awaited = Some(Awaited { pause, until });
        } else if self
            .awaited
            .is_some_and(|awaited| awaited.pause.member == pause.member)
        {
            self.end(WaitEnd::Revoked, services, out);
        }
    }

    /// A message was delivered. If it has changed the votes, the others may need the paused member
    /// now.
    pub(super) fn on_delivery(
        &mut self,
        now: Instant,
        ring: &mut Ring,
        services: &mut Services,
        out: &mut Outbox,
    ) {
        if let Some(Awaited { pause, .. }) = self.awaited
            && !services.stands_without(pause.member.node)
        {
            ring.expect_pause(now, pause.ring, pause.member, Duration::ZERO);
            self.end(WaitEnd::Needed, services, out);
        }
    }

    /// Detects that the ring no longer waits for a member.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        ring: &Ring,
        services: &mut Services,
        out: &mut Outbox,
    ) {
        let Some(Awaited { until, .. }) = self.awaited else {
            return;
        };
        if ring.awaited().is_some() {
            return;
        }
        let cause = if !ring.is_operational() {
            WaitEnd::RingEnded
        } else if until <= now {
            WaitEnd::TimeOver
        } else {
            WaitEnd::Returned
        };
        self.end(cause, services, out);
    }

    fn end(&mut self, cause: WaitEnd, services: &mut Services, out: &mut Outbox) {
        if let Some(Awaited { pause, .. }) = self.awaited.take() {
            services.admin.end_pause();
            out.event(NodeEvent::PauseOver {
                target: pause.member.node.get(),
                cause,
            });
        }
    }
}
