//! The votes that membership uses to prefer a ring that has quorum.

use protocol::wire::Stake;
use votes::NodeVotes;

/// The votes that this node contributes to a ring, in halves of a vote: the tie-breaker has one
/// half more. While the node waits for all, only a ring of all nodes has quorum. With `two_node` a
/// ring still prefers both nodes.
pub(super) fn of(node: &NodeVotes) -> Stake {
    // Nodes that know a proposal to be decided no longer reach the voters that it removes. The
    // others must follow them.
    let own = node.own();
    let voter_set = own
        .known
        .pending
        .last()
        .map_or(node.voter_set(), |latest| latest);
    let voter_set = own.known.counted(voter_set);
    let expected = u64::from(voter_set.expected());
    // A stake has room for 32,767 votes. More of them are scaled down, and rounded so that no ring
    // seems to have quorum that has none.
    let scale = (2 * expected).div_ceil(u16::MAX.into()).max(1);
    let fit = |halves: u64| u16::try_from(halves).unwrap_or(u16::MAX);
    let halves = |votes: u32| fit(2 * u64::from(votes) / scale);
    // Nodes that have just started win no tie.
    let decides = own.has_had_quorum && voter_set.tie_breaker_node() == Some(own.node);
    // Not `casts`: a device votes for a new ring only after that has formed.
    let device = if own.device.registered && own.device.alive {
        voter_set.rules().device_votes
    } else {
        0
    };
    // In half votes, `expected + 1` is just over half of the expected votes.
    let needed = if own.is_waiting {
        2 * u64::from(voter_set.total()) + 2 * u64::from(device)
    } else {
        expected + 1
    };
    Stake {
        votes: halves(voter_set.voter(own.node).map_or(0, |voter| voter.votes))
            .saturating_add(decides.into()),
        device: halves(device),
        needed: fit(needed.div_ceil(scale)),
    }
}
