//! Limits how often a user's clients join groups.
//!
//! All members of a group learn of each join and each leave. An unprivileged client that joins and
//! leaves endlessly would cause more events than pacemaker's clients can read.

use std::{collections::BTreeMap, time::Duration};

use protocol::Instant;

/// The joins of unprivileged clients, by user id.
#[derive(Debug, Default)]
pub(super) struct JoinLimit {
    /// When the joins of each user would end if each took [`INTERVAL`], one after the other.
    busy_until: BTreeMap<u32, Instant>,
}

/// Shortest time between two joins. The server has the same limit for connections.
const INTERVAL: Duration = Duration::from_millis(30);

/// The burst size: as many as a user can have connections.
pub(super) const BURST: u32 = 64;

impl JoinLimit {
    /// Whether a client of this user may join now. If it may, the join counts.
    pub(super) fn admit(&mut self, now: Instant, uid: u32) -> bool {
        self.busy_until.retain(|_, until| *until > now);
        let until = self.busy_until.entry(uid).or_insert(now);
        let is_admitted = until.since(now) < BURST * INTERVAL;
        if is_admitted {
            *until += INTERVAL;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_that_joins_without_end_has_to_wait_and_others_do_not() {
        let mut limit = JoinLimit::default();
        let mut admitted = |ms, uid| {
            let now = Instant::ZERO + Duration::from_millis(ms);
            (0..100).filter(|_| limit.admit(now, uid)).count()
        };
        assert_eq!([admitted(0, 1000), admitted(0, 1001)], [64, 64]);
        assert_eq!(admitted(300, 1000), 10);
        assert_eq!(admitted(60_000, 1000), 64);
    }
}
