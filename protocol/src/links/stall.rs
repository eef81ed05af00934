//! The wait that overlapping failures share.
//!
//! corosync asks who is there when its token has been missing for `token`, evicts all that have not
//! answered after `consensus`, and then asks again. So a stall has *rounds*, and all nodes that fall
//! silent in one round have the same deadline:
//!
//! ```text
//!   last visit        token              + consensus          + consensus
//!       |--- round 0 ---|----- round 1 -----|----- round 2 -----|
//!       A      B               C          |                   |
//!                                   A and B are gone      C is gone
//! ```
//!
//! The links end a session at that deadline, and the roll call promises no lease beyond it. Only
//! the time of a failover depends on that. Safety does not need the nodes to agree on the rounds,
//! because each promise says from when it counts.

use std::time::Duration;

use crate::time::Instant;

/// The rounds that follow if the token does not come again.
#[derive(Clone, Copy, Debug)]
pub struct Stall {
    /// The visit of the token from which round 0 counts.
    pub(crate) since: Instant,
    /// How long the token may have been held after that.
    pub(crate) hold: Duration,
    /// The length of round 0 after the hold, and that of each later round.
    pub(crate) first_round: Duration,
    pub(crate) round: Duration,
}

impl Stall {
    /// A node that was last present at this time is waited for at most as long as after a visit of
    /// the token at the returned time.
    pub(crate) fn counts_from(&self, present: Instant) -> Instant {
        let beyond = present.since(self.since + self.hold + self.first_round);
        let rounds = beyond.as_nanos().div_ceil(self.round.as_nanos());
        self.since + self.round * u32::try_from(rounds).unwrap_or(u32::MAX)
    }
}
