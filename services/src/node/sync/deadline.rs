//! The limit on how long a sync waits for a member.
//!
//! A member that has failed stops the token, and the ring drops it. This limit is for one that
//! passes the token on but never sends what it owes, because of a bug.
//!
//! A timer alone cannot end the wait: all members must end it at the same position in the total
//! order. So members that have waited send numbered reminders, and the delivery of the last one
//! ends it. A member sends a number only after the one before was delivered. So however long the
//! token is stalled, that counts as one interval.

use protocol::Instant;

use crate::node::time_limits::ANSWER_MAX;

/// The number of the reminder that ends the wait. They are [`ANSWER_MAX`] apart.
const LAST: u32 = 3;

/// The reminders of one wait.
#[derive(Debug, Default)]
pub(super) struct Deadline {
    due: Option<Instant>,
    /// The highest number that this node has sent.
    sent: u32,
    /// The highest number that was delivered. It is the same at all members.
    delivered: u32,
}

impl Deadline {
    /// A wait for something that is overdue from `start` on.
    pub(super) fn starting(start: Instant) -> Self {
        Self {
            due: Some(start + ANSWER_MAX),
            ..Self::default()
        }
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the number of the reminder to send, if one is due. `is_owed`: whether the wait is
    /// for a member now. A sync also waits for leases to expire, which no reminder may cut short.
    pub(super) fn handle_timeout(&mut self, now: Instant, is_owed: bool) -> Option<u32> {
        self.due.filter(|due| *due <= now)?;
        self.due = Some(now + ANSWER_MAX);
        if !is_owed || self.delivered < self.sent {
            return None;
        }
        self.sent += 1;
        Some(self.sent)
    }

    /// A reminder was delivered. Returns whether it ends the wait.
    pub(super) fn handle_reminder(&mut self, number: u32) -> bool {
        // Each waiting member sends each number. Only its first delivery counts.
        if number != self.delivered + 1 {
            return false;
        }
        self.delivered = number;
        number >= LAST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_stands_still_counts_as_one_interval() {
        let at = |intervals: u32| Instant::ZERO + ANSWER_MAX * intervals;
        let mut deadline = Deadline::starting(at(0));
        assert_eq!(deadline.handle_timeout(at(0), true), None);
        assert_eq!(deadline.handle_timeout(at(1), true), Some(1));
        assert!((2..60).all(|intervals| deadline.handle_timeout(at(intervals), true).is_none()));
        assert!(!deadline.handle_reminder(LAST), "it skips the others");
        assert!(
            (0..5).all(|_| !deadline.handle_reminder(1)),
            "each member has sent one"
        );
        assert_eq!(deadline.handle_timeout(at(60), true), Some(2));
        assert!(!deadline.handle_reminder(2));
        assert_eq!(deadline.handle_timeout(at(61), true), Some(3));
        assert!(deadline.handle_reminder(3));
    }
}
