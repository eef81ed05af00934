//! The rows of a node's history.

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    event::{EventKind, NodeEvent},
    ring_id::RingId,
};

/// A [`NodeEvent`] with its place and time: one row of a node's history.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Event {
    /// Unix time by the node's clock. It comes first, so that the history can be searched without
    /// parsing its rows.
    pub time_ms: u64,
    /// The node that has recorded it.
    pub node: u32,
    /// Identifies the run of that node's daemon.
    pub run: u64,
    /// The time by a clock that is never set, and counts pauses. Comparable within one run only.
    pub monotonic_ms: u64,
    /// The last ring that the node had installed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingId>,
    /// How many messages that ring had delivered. This orders the events of its members, whatever
    /// their clocks say.
    pub message: u64,
    /// What has happened.
    #[serde(flatten, deserialize_with = "or_unknown")]
    pub what: NodeEvent,
    /// It needs attention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_warning: bool,
    /// The event as a sentence. It is stored, so that a release that does not know the kind can
    /// still show it.
    pub text: String,
}

impl Event {
    /// The kind of what has happened.
    pub const fn kind(&self) -> EventKind {
        self.what.kind()
    }

    /// The nodes that it is about, or else the one that has recorded it.
    pub fn subjects(&self) -> Vec<u32> {
        let mut nodes = self.what.nodes();
        if nodes.is_empty() {
            nodes.push(self.node);
        }
        nodes
    }
}

/// One event with fields that this release cannot read must not cost it a member's whole answer.
fn or_unknown<'de, D: Deserializer<'de>>(fields: D) -> Result<NodeEvent, D::Error> {
    Ok(NodeEvent::deserialize(fields).unwrap_or_default())
}
