//! What a change needs to know about quorum.

use std::collections::BTreeSet;

use protocol::NodeId;

/// The votes at this position in the total order.
pub(crate) struct VoteFacts<'a> {
    /// Whether the members have quorum. `None`: there is no quorum provider.
    pub(crate) quorate: Option<bool>,
    /// How often quorum has been forced.
    pub(crate) forced: u32,
    /// The number of the decided voter set; 0 without one.
    pub(crate) decided: u64,
    /// The same on this node's disk.
    pub(crate) stored: u64,
    /// There is no quorum, or absent nodes hold up the votes of the file.
    pub(crate) needs_force: bool,
    /// The nodes of the active voter sets.
    pub(crate) voters: &'a BTreeSet<NodeId>,
}

impl VoteFacts<'_> {
    /// Without a quorum provider, every partition counts as quorate.
    pub(super) fn is_quorate(&self) -> bool {
        self.quorate != Some(false)
    }
}
