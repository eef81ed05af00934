//! The rate limit for the requests of users other than root.
//!
//! Each user has a token bucket, and all of them together have one that is twice as large and fills
//! twice as fast. So one user alone cannot make the others wait.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// The buckets, each as the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct RequestLimit {
    users: BTreeMap<u32, Instant>,
    all: Option<Instant>,
}

/// One user's bucket gains a request in this time. Taking the state of a large cluster costs the
/// loop a millisecond or two.
const USER_INTERVAL: Duration = Duration::from_millis(10);

/// An empty bucket is full after this time, so a user's holds 1,000 requests.
const FILL_TIME: Duration = Duration::from_secs(10);

impl RequestLimit {
    /// Counts a request of this user.
    ///
    /// # Errors
    /// A bucket is empty until that time. Nothing was counted, so a client that hangs up while it
    /// waits leaves no debt.
    pub(super) fn admit(&mut self, now: Instant, uid: u32) -> Result<(), Instant> {
        self.users.retain(|_, full| *full > now);
        let own = self.users.get(&uid).copied().unwrap_or(now) + USER_INTERVAL;
        let all = self.all.map_or(now, |full| full.max(now)) + USER_INTERVAL / 2;
        if own.max(all) > now + FILL_TIME {
            return Err(own.max(all) - FILL_TIME);
        }
        self.users.insert(uid, own);
        self.all = Some(all);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests these users get through at one moment.
    fn admitted(limit: &mut RequestLimit, now: Instant, users: std::ops::Range<u32>) -> usize {
        let requests = users.cycle().take(5_000);
        requests
            .filter(|uid| limit.admit(now, *uid).is_ok())
            .count()
    }

    #[test]
    fn a_user_has_a_burst_and_then_its_rate_and_leaves_others_theirs() {
        let (mut limit, start) = (RequestLimit::default(), Instant::now());
        assert_eq!(admitted(&mut limit, start, 1..2), 1_000);
        assert_eq!(limit.admit(start, 1), Err(start + USER_INTERVAL));
        let second = |number| start + Duration::from_secs(number);
        for number in 1..=30 {
            assert_eq!(admitted(&mut limit, second(number), 1..2), 100);
        }
        assert_eq!(admitted(&mut limit, second(30), 2..3), 1_000);
    }

    #[test]
    fn many_user_ids_get_no_more_than_two() {
        let (mut limit, start) = (RequestLimit::default(), Instant::now());
        assert_eq!(admitted(&mut limit, start, 1..100), 2_000);
        let later = start + Duration::from_secs(1);
        assert_eq!(admitted(&mut limit, later, 100..200), 200);
    }
}
