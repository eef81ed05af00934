//! Limits the log lines about claims that the arbiter cannot serve.
//!
//! A cluster that was forgotten here goes on claiming for years. Its lines would keep the disk of an
//! idle arbiter busy, and hide those about other clusters.

use std::{collections::VecDeque, time::Duration};

use protocol::{Instant, arbiter::ArbiterKeyId};
use throttle::Throttle;

/// The senders that the log has named.
#[derive(Debug, Default)]
pub(crate) struct Strangers {
    /// Oldest first.
    logged: VecDeque<Logged>,
    /// Anyone can make up new keys.
    new: Throttle<Instant>,
}

#[derive(Debug)]
struct Logged {
    key: ArbiterKeyId,
    version: Option<u8>,
    at: Instant,
}

impl Strangers {
    /// A datagram for this key was ignored. `version`: its protocol version, if that was the reason.
    /// `Some`: log it, with this number of datagrams from other new senders that were not logged.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        key: ArbiterKeyId,
        version: Option<u8>,
    ) -> Option<u64> {
        let is_known =
            |it: &Logged| it.key == key && it.version == version && now.since(it.at) < REMINDER;
        if self.logged.iter().any(is_known) {
            return None;
        }
        let suppressed = self.new.admit(now, ())?;
        if self.logged.len() == LOGGED_MAX {
            self.logged.pop_front();
        }
        self.logged.push_back(Logged {
            key,
            version,
            at: now,
        });
        Some(suppressed)
    }

    /// The arbiter serves this key now, so it is news if that ends.
    pub(crate) fn forget(&mut self, key: ArbiterKeyId) {
        self.logged.retain(|it| it.key != key);
    }
}

/// How soon a line is repeated.
const REMINDER: Duration = Duration::from_secs(24 * 3600);

const LOGGED_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn each_forgotten_cluster_is_named_once_a_day() {
        let mut strangers = Strangers::default();
        let mut lines = Vec::new();
        for second in 0..2 * 86_400 {
            for key in [7, 8] {
                if strangers
                    .admit(at(second), ArbiterKeyId(key), None)
                    .is_some()
                {
                    lines.push((second / 3600, key));
                }
            }
        }
        assert_eq!(lines, [(0, 7), (0, 8), (24, 7), (24, 8)]);
    }

    #[test]
    fn a_cluster_that_is_left_after_a_join_is_named_again() {
        let (mut strangers, key) = (Strangers::default(), ArbiterKeyId(7));
        assert!(strangers.admit(at(0), key, None).is_some());
        strangers.forget(key);
        assert!(strangers.admit(at(60), key, None).is_some());
    }

    #[test]
    fn made_up_keys_fill_neither_the_log_nor_the_memory() {
        let mut strangers = Strangers::default();
        let is_logged = |key: &u64| {
            strangers
                .admit(at(*key), ArbiterKeyId(*key), None)
                .is_some()
        };
        assert!((0..6_400).filter(is_logged).count() < 140);
        assert_eq!(strangers.logged.len(), LOGGED_MAX);
    }
}
