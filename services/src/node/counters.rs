//! Counters of a whole node.

use std::time::Duration;

use protocol::Instant;

/// Counters since the node started. The links have counters of their own.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ExecutiveStats {
    /// Malformed frames of peers.
    pub frames_malformed: u64,
    /// Ordered messages that were dropped.
    pub messages: DroppedMessages,
    /// How often this node was not scheduled for half of the token timeout or longer while it had
    /// work to do.
    pub pauses: u64,
    /// Total time for which this node was not scheduled while it had work to do. Delays of a few
    /// milliseconds are not counted.
    pub late: Duration,
    /// The last of these pauses: when it ended, and by how much the node was late.
    pub last_pause: Option<(Instant, Duration)>,
}

/// Ordered messages that were dropped. Peers hold the cluster's key, so the causes are faults in
/// software and not attacks by unknown senders.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DroppedMessages {
    /// Messages for a service that this version does not have.
    pub unknown: u64,
    /// Client messages that were ordered before the configuration was synchronised.
    pub unsynchronised: u64,
    /// Malformed messages, and messages that do not fit the state of the groups: from a process
    /// that is not a member, or a join of a process that is one. Some are harmless, such as a
    /// message of a process that has just been lost.
    pub unfit: u64,
}
