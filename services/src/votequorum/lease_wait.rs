//! The wait between a verdict of quorum and its announcement, while lost nodes may hold leases.
//!
//! It ends for all members at the same position in the total order: when the first of them says that the leases are over.

use std::time::Duration;

use protocol::Instant;

/// The wait for the leases of lost nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LeaseWait {
    /// No node outside the configuration holds a lease.
    Over,
    /// Some may. While the members have quorum, this node checks and asks again at that time.
    Open(Option<Instant>),
    /// This node has told the members that the leases are over.
    Told,
}

/// How often lost nodes are asked whether they still hold a lease.
pub(super) const INQUIRY_INTERVAL: Duration = Duration::from_millis(100);
