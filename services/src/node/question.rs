//! The questions that members ask each other for the admin API, as the daemon sees them.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::NodeId;
use serde::{Deserialize, Serialize};

/// What an answer has besides the state of its node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Question {
    /// A test of the disk, and a check of the files.
    pub with_checks: bool,
    /// The history of this many milliseconds. It is an age, because the clocks of the nodes may
    /// differ.
    pub history_ms: Option<u64>,
}

/// A question that this node must answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Asked {
    /// The node that asks. It may be this one.
    pub by: NodeId,
    /// Its number for this query.
    pub number: u64,
    /// The question.
    pub question: Question,
}

/// The result of a query.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Answers {
    /// The whole answers, each in parts. This node's own is among them if the ring has delivered
    /// the question.
    pub answers: BTreeMap<NodeId, Vec<Bytes>>,
    /// The other members that were asked.
    pub missing: Vec<NodeId>,
}
