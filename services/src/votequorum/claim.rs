//! Which side of a merge keeps quorum, if corosync-qdevice could have given it to either.
//!
//! The lease outlasts a split, so that the device has time to vote. If the sides merge within that
//! time, both still have quorum, and each has last messages that the other lacks. So each member
//! sends its claim in the sync, and only the side with the strongest one keeps quorum without a gap.

use serde::{Deserialize, Serialize};
use votes::VoteState;

use crate::node::view::QuorumView;

/// A member's claim to quorum at the start of a sync. The fields are in the order of their weight.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(crate) struct QuorumClaim {
    /// The sequence number of its clients' view. A side with a later view has gone on, even if the
    /// other side's clock was paused and its lease seems valid.
    view: u64,
    basis: Basis,
    /// The number of nodes on its side.
    nodes: u32,
    /// Its side has had a ring of its own. A node that was only stalled has not.
    had_own_ring: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
enum Basis {
    /// Its lease has expired, or its side is too small even with the device.
    #[default]
    Nothing,
    /// It has a lease, and the device could vote for its side.
    Lease,
    /// It has a lease, and its side has had enough votes in a ring of its own.
    Votes,
}

impl QuorumClaim {
    /// `votes` are those of its last ring. Its side is the nodes that have stayed with it since `view`.
    pub(super) fn new(
        view: &QuorumView,
        votes: &VoteState,
        has_stayed: impl Fn(u32) -> bool,
    ) -> Self {
        let side = votes.tally().only(|member| has_stayed(member.node));
        let nodes = votes
            .members()
            .iter()
            .filter(|it| has_stayed(it.node))
            .count();
        let had_own_ring = nodes == votes.members().len();
        let basis = if !view.is_quorate || !side.verdict().may_have_quorum() {
            Basis::Nothing
        } else if had_own_ring && !votes.is_pending() && votes.verdict().is_quorate() {
            Basis::Votes
        } else {
            Basis::Lease
        };
        Self {
            view: view.view.ring.map_or(0, |ring| ring.seq.0),
            basis,
            nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
            had_own_ring,
        }
    }
}
