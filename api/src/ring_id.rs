//! The name of a ring.

use serde::{Deserialize, Serialize};

/// A ring id, as clients receive it.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RingId {
    /// The node id of the representative.
    pub nodeid: u32,
    /// The ring sequence.
    pub seq: u64,
}

impl std::fmt::Display for RingId {
    /// The format of corosync's tools: the sequence is hexadecimal.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:x}", self.nodeid, self.seq)
    }
}
