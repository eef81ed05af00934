//! Quorum for the present members, or for others: `POST /v1/quorum`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cause::QuorumCause;

/// Hypothetical changes. The default has none, and so asks for the present verdict.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuorumScenario {
    /// Members that fail or are cut off, all at once.
    pub lost: BTreeSet<u32>,
    /// Absent nodes that start with this node's file and their own state directories, and join.
    pub back: BTreeSet<u32>,
    /// Whether the quorum device votes for the remaining nodes. `None`: as it does now.
    pub device: Option<bool>,
}

/// What the quorum rule says about a [`QuorumScenario`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct QuorumPrediction {
    /// The remaining nodes, with those that are back.
    pub rest: PartitionVerdict,
    /// The lost nodes, if they run on together without the quorum device.
    pub lost: Option<PartitionVerdict>,
    /// If `rest` has no quorum: the absent nodes whose return alone would give it.
    pub would_suffice: Vec<u32>,
    /// The same for the vote of the quorum device, even if it is not running now.
    pub device_would_suffice: bool,
}

/// The votes of one partition. Its clients get quorum only when the leases of lost nodes are over.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct PartitionVerdict {
    /// Its nodes, ascending.
    pub members: Vec<u32>,
    /// Whether it has quorum.
    pub quorate: bool,
    /// The votes that are present.
    pub total: u32,
    /// The expected votes.
    pub expected: u32,
    /// The votes that quorum requires.
    pub needed: u32,
    /// Why it has quorum or not, for programs.
    pub cause: QuorumCause,
    /// The same for administrators.
    pub reason: String,
    /// Whether the vote of a registered quorum device would give it quorum.
    pub device_decides: bool,
}
