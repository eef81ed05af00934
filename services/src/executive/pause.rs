//! Pauses: the node did not run although it had to; or that was announced of a member, and the others wait for it.

use std::time::Duration;

use protocol::Instant;

use super::Executive;
use crate::event::{DELAY_MIN, NodeEvent, WaitEnd};

impl Executive {
    /// Detects that this node runs again after a pause: a timeout should have been handled long ago. Heartbeats make
    /// sure that one is always near.
    ///
    /// The cause may be a virtual machine that was stopped, a suspend, or a machine that is too busy. The datagrams
    /// that wait in the sockets were meant for a node that was running. So the ring handles the pause before them:
    /// after a long pause, no client gets a reply in the name of a configuration that has ended without this node. If the
    /// pause was announced, the node stays in the ring, but without its quorum lease, until the others answer.
    pub(super) fn notice_pause(&mut self, now: Instant) {
        let before = std::mem::replace(&mut self.latest, now);
        // Nothing can be late by more than the time since something was last handled. That spares a look at all
        // timers with every batch of datagrams.
        if now.since(before) < DELAY_MIN.min(self.token_timeout / 2) {
            return;
        }
        let late = self.poll_timeout().map_or(Duration::ZERO, |(at, _)| now.since(at.max(before)));
        if late >= DELAY_MIN {
            self.stats.late += late;
        }
        if let Some(event) = self.reporter.on_late(now, late) {
            self.report(event);
        }
        if late < self.token_timeout / 2 {
            return;
        }
        self.stats.pauses = self.stats.pauses.wrapping_add(1);
        if self.awaited.is_none_or(|(announced, _)| announced.member.node != self.node) {
            self.stats.last_pause = Some((now, late));
        }
        self.report(NodeEvent::Paused { late });
        self.services.on_miss(now, late);
        self.links.handle_pause(now);
        if late > self.token_timeout {
            self.ring.handle_pause(now);
            self.away = !self.ring.is_operational() && self.services.configuration().is_some();
        }
        self.settle(now);
    }

    /// A message was delivered. It may have announced the pause of a member, or revoked that; or votes have changed, and
    /// without that member the others have no majority any more.
    pub(super) fn follow_announcement(&mut self, now: Instant) {
        if let Some(pause) = self.out.pause.take() {
            self.ring.expect_pause(now, pause.ring, pause.member, pause.lasts);
            if !pause.lasts.is_zero() {
                self.awaited = Some((pause, now + pause.lasts));
            } else if self.awaited.is_some_and(|(awaited, _)| awaited.member == pause.member) {
                self.end_wait(WaitEnd::Revoked);
            }
        }
        if let Some((pause, _)) = self.awaited
            && !self.services.stands_without(pause.member.node)
        {
            self.ring.expect_pause(now, pause.ring, pause.member, Duration::ZERO);
            self.end_wait(WaitEnd::Needed);
        }
    }

    /// Notices that the ring no longer waits for a member.
    pub(super) fn watch_wait(&mut self, now: Instant) {
        let Some((_, until)) = self.awaited.filter(|_| self.ring.awaited().is_none()) else { return };
        let cause = if !self.ring.is_operational() {
            WaitEnd::RingEnded
        } else if until <= now {
            WaitEnd::TimeOver
        } else {
            WaitEnd::Returned
        };
        self.end_wait(cause);
    }

    fn end_wait(&mut self, cause: WaitEnd) {
        if let Some((pause, _)) = self.awaited.take() {
            self.services.end_pause();
            self.out.events.push(NodeEvent::PauseOver { node: pause.member.node, cause });
        }
    }
}
