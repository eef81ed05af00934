//! The vote report: each member's contribution to the verdict.

use std::sync::Arc;

use crate::VoterSet;

/// One member's contribution to the verdict. The verdict depends on the members' vote reports and on nothing else.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct VoteReport {
    /// The node's id.
    pub node: u32,
    /// The node's votes. They are used when it joins a voter set that does not contain it yet.
    pub votes: u32,
    /// The voter set that is in force for this node.
    pub voter_set: Arc<VoterSet>,
    /// Voter sets that may have replaced `voter_set`, at most [`Self::PENDING_MAX`]. The node cannot determine
    /// whether another node already uses them.
    pub pending: Vec<Arc<VoterSet>>,
    /// Whether the node had quorum in its last configuration.
    pub quorate: bool,
    /// Whether the node waits for all nodes (`wait_for_all`): it has not had quorum since it started, or since it lost
    /// quorum.
    pub is_waiting: bool,
    /// Set if the node may have lost a change of the voter set. Either it started with a feature that changes
    /// voter sets automatically, or its stored votes were unreadable. Its votes count when all nodes are present, or
    /// after it has joined a quorate partition.
    pub history_lost: bool,
    /// Whether the node has announced that it leaves.
    pub leaving: bool,
    /// The state of the node's quorum device.
    pub device: Device,
    /// Whether the node waits for all nodes whenever it starts or has lost quorum (`wait_for_all`).
    pub wait_for_all: bool,
}

impl VoteReport {
    /// Maximum number of pending voter sets; one more than a node can collect without an operator.
    pub const PENDING_MAX: usize = 8;
}

/// The state of a quorum device, as one node sees it.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Device {
    /// A device is registered at this node.
    pub registered: bool,
    /// The device has reported within its timeout.
    pub alive: bool,
    /// The device has reported since this configuration began.
    pub polled: bool,
    /// The device votes for this configuration.
    pub casts: bool,
    /// The device's vote alone gives quorum.
    pub master_wins: bool,
    /// Number of the device's votes.
    pub votes: u32,
}
