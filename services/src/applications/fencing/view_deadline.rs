//! When a view without quorum comes too late for diskless sbd.
//!
//! The others may evict this node as soon as its lease and the margin for their clocks are over. So
//! the deadline counts from the end of the lease, however late this node notices that. Only a ring
//! that runs, and waits for a quorum device or for leases, postpones it: the other side waits, too.

use std::time::Duration;

use protocol::{Instant, mutant};
use votes::lease::{QuorumLease, RingWatch, with_margin};

/// A minority's view may come this much later than the majority's. The
/// [fencer's delay](super::FENCER_DELAY) makes up for that.
const VIEW_LAG_MAX: Duration = Duration::from_millis(1_500);

/// How far the view of the installed ring has come.
#[derive(Clone, Copy, Debug)]
pub(super) enum ViewProgress {
    /// The members exchange their votes.
    Syncing,
    /// The votes are counted, and the view waits for a quorum device or for leases.
    Held(RingWatch),
    /// Clients have it.
    Announced,
}

/// The deadline for the next view.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ViewDeadline {
    /// `None`: no lease can expire, and none has since the last verdict.
    due: Option<Instant>,
}

impl ViewDeadline {
    /// Follows each input of the node.
    pub(super) fn follow(&mut self, now: Instant, lease: &QuorumLease, view: ViewProgress) {
        let grace = with_margin(lease.length()) - lease.length() + VIEW_LAG_MAX;
        if lease.is_held() {
            // This node has quorum, so it was not evicted.
            self.due = lease.poll_timeout().map(|end| end + grace);
            return;
        }
        // A lease can end before its time, for example if the arbiters' vote is given back.
        let mut latest = now + grace;
        if mutant!(DeadlineFromPlannedEnd) {
            latest = Instant::NEVER;
        }
        self.due = self.due.map(|due| due.min(latest));
        if lease.awaits_token() {
            // A ring with enough votes can end before it has granted a lease.
            self.due.get_or_insert(now + grace);
            return;
        }
        // A deadline that was missed stays so until clients get a view.
        let Some(due) = self.due.filter(|due| now < *due) else {
            return;
        };
        match view {
            ViewProgress::Held(ring) if ring.operational => {
                // A ring of one has no token, and runs whenever this node does.
                let ran_at = ring.visits.map_or(now, |visits| visits.last);
                self.due = Some(due.max(ran_at + VIEW_LAG_MAX));
            }
            // A verdict has ended the lease, and clients were told in time. If only the arbiters'
            // grant has run out, that verdict still needs the token.
            ViewProgress::Announced if !lease.is_backed() => self.due = None,
            ViewProgress::Syncing | ViewProgress::Held(_) | ViewProgress::Announced => {}
        }
    }

    pub(super) fn due(self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use votes::lease::Renewer;

    use super::*;

    #[test]
    fn after_an_expired_grant_only_a_verdict_ends_the_deadline() {
        let length = Duration::from_secs(3);
        let end = Instant::ZERO + length;
        let mut lease = QuorumLease::new(length);
        lease.begin(Instant::ZERO);
        lease.set_arbiters_until(end);
        lease.grant(Instant::ZERO, Renewer::Arbiters);
        let mut deadline = ViewDeadline::default();
        deadline.follow(Instant::ZERO, &lease, ViewProgress::Announced);
        let due = deadline.due().expect("the lease can expire");

        lease.handle_timeout(end);
        deadline.follow(end, &lease, ViewProgress::Announced);
        assert_eq!(deadline.due(), Some(due));
        lease.deny();
        deadline.follow(end, &lease, ViewProgress::Announced);
        assert_eq!(deadline.due(), None);
    }
}
