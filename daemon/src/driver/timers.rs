//! What is due, and when the loop must wake up next.

use std::time::Duration;

use protocol::Instant;
use tracing::warn;

use super::Driver;
use crate::net::Pending;

/// For how many turns a due timer is deferred while datagrams are waiting. After a pause of this process, the
/// datagrams that prove other nodes alive must be read before timeouts expire. The limit keeps a flood of datagrams
/// from blocking timers.
const PUT_OFF_MAX: u32 = 16;

/// Interval between checks of a write that has not completed.
const DISK_LOOK: Duration = Duration::from_secs(1);

impl Driver<'_> {
    /// When the loop must make its next turn, even if no source has input.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        let node = self.node.poll_timeout().map(|(at, _)| at);
        let requests = self.requests.paused_until();
        let disk = self.store.is_busy().then(|| now + DISK_LOOK);
        let entry = self.entry.due();
        [node, self.alive_at, self.leave_until, requests, disk, entry].into_iter().flatten().min()
    }

    /// Whether a timer of the node is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.node.poll_timeout().is_some_and(|(at, _)| at <= now)
    }

    /// Handles what is due: the node's timers, the watchdog, and the time limit for leaving the ring.
    pub(super) fn on_time(&mut self, now: Instant, left: Pending) {
        if self.is_due(now) {
            if left == Pending::More && self.put_off < PUT_OFF_MAX {
                self.put_off += 1;
            } else {
                self.put_off = 0;
                self.submit_host_stats(now);
                self.node.handle_timeout(now);
                self.carry_out(now);
            }
        }
        if self.store.is_busy() {
            // The write may never complete: this reports a disk that does not respond.
            self.tell_status();
        }
        if self.alive_at.is_some_and(|at| at <= now) {
            self.manager.alive();
            self.alive_at = self.manager.alive_interval().map(|interval| now + interval);
        }
        if self.leave_until.is_some_and(|at| at <= now) {
            warn!(
                "timeout while leaving the ring: exiting; the other nodes will detect the loss by token timeout"
            );
            self.ending.get_or_insert(self.after_leave);
        }
    }
}
