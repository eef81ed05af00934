//! The challenges that this node issues. An echo proves that its sender is alive, or that this node
//! is a clone.
//!
//! A *clone* is a virtual machine that was rolled back to a snapshot with its memory, or was copied
//! while it ran. It continues an incarnation that has already run further, or that still runs
//! elsewhere. Its packets are sealed safely (see [`crate::crypto`]). But it reuses packet numbers,
//! its ring has ended, and the others have seen messages that it has not. So it must exit, and
//! restart as a new incarnation.
//!
//! ```text
//!   A, restored                       B
//!     | ping -------------------------> |    a number that A has used before: dropped
//!     | <-- ping(echo of A's challenge) |    A has not issued this challenge yet: A exits
//!
//!   A, restored after B has lost it   B
//!     | ping -------------------------> |    a number that A has used, perhaps a replay
//!     | <-------------- pong(b, echo) - |
//!     | pong(echo of b) --------------> |    A is alive, and uses its numbers again
//!     | <---------- pong(echo of NEVER) |    A has not issued this challenge: A exits
//! ```
//!
//! No attacker without the key can cause either case: an echo of a challenge that this incarnation
//! has not issued exists only if a clone has issued it, and `NEVER` follows only after a fresh
//! echo. In a cluster without a key, any machine could, so there is no such check.

use std::collections::VecDeque;

use super::frame::Challenge;
use crate::time::Instant;

/// No node issues this challenge. Its echo tells a node that it is a clone.
pub(super) const NEVER: Challenge = Challenge(u64::MAX);

/// Number of challenges that are remembered. With 128 peers, this covers one second.
const ISSUED_MAX: usize = 1_024;

/// Issues challenges, each larger than all before it.
#[derive(Debug, Default)]
pub(super) struct Challenges {
    /// This challenge and all above it were not issued yet.
    next: Challenge,
    /// The last ones. The clock may continue while the memory is rolled back, so a challenge of a
    /// clone is not always above all that were issued.
    issued: VecDeque<Challenge>,
}

impl Challenges {
    /// Issues a challenge for a datagram of at least the base size (`base`) or for a smaller one.
    pub(super) fn issue(&mut self, now: Instant, base: bool) -> Challenge {
        let mut challenge = self.next.max(Challenge(now.as_nanos()));
        // The lowest bit records the size of the datagram, and adding one flips it.
        if challenge.is_base() != base {
            challenge.0 = challenge.0.saturating_add(1);
        }
        self.next = Challenge(challenge.0.saturating_add(1));
        if self.issued.len() == ISSUED_MAX {
            self.issued.pop_front();
        }
        self.issued.push_back(challenge);
        challenge
    }

    /// The lowest challenge that may still be issued.
    pub(super) const fn next(&self) -> Challenge {
        self.next
    }

    /// Whether another clone has issued this challenge. One from before all in `issued` may be a
    /// forgotten one of this node, so it does not count.
    pub(super) fn is_foreign(&self, challenge: Challenge) -> bool {
        self.issued
            .front()
            .is_none_or(|oldest| *oldest <= challenge)
            && self.issued.binary_search(&challenge).is_err()
    }

    /// The challenge that was issued last.
    pub(super) fn latest(&self) -> Challenge {
        Challenge(self.next.0.saturating_sub(1))
    }

    /// Whether `challenge` was issued by this node at `oldest` or later, and is not below `floor`.
    pub(super) fn is_fresh(&self, challenge: Challenge, floor: Challenge, oldest: Instant) -> bool {
        (floor..self.next).contains(&challenge) && challenge.issued() >= oldest
    }
}
