//! The voter set: the nodes with votes, the number of expected votes, and the rules for an even split.

use std::sync::Arc;

/// A node and its votes.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Voter {
    /// The node's id.
    pub node: u32,
    /// The node's votes; 0 for a node that does not participate in quorum.
    pub votes: u32,
}

/// The rule that selects the half that keeps quorum after an even split: the half with a certain node.
///
/// The node follows from the voter set, not from the nodes that were present recently. So both halves select the same
/// one.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum TieBreaker {
    /// The node with the lowest id that has votes.
    Lowest,
    /// The node with the highest id that has votes.
    Highest,
    /// The first of these nodes that has votes.
    List(Arc<[u32]>),
}

impl TieBreaker {
    /// The tie-breaker node; `None` if no candidate has votes.
    pub(crate) fn holder(&self, voter_set: &VoterSet) -> Option<u32> {
        let mut voters = voter_set.voters().iter().filter(|voter| voter.votes > 0).map(|voter| voter.node);
        match self {
            Self::Lowest => voters.next(),
            Self::Highest => voters.next_back(),
            Self::List(nodes) => {
                nodes.iter().copied().find(|&node| voter_set.votes(node).is_some_and(|votes| votes > 0))
            }
        }
    }
}

/// The nodes with votes, the expected votes, and the rules for an even split.
///
/// Every node starts with the voter set of its configuration file. While all nodes have the same voter set, any two
/// majorities of it share a node. So two partitions that cannot reach each other never both have quorum.
///
/// Several features change the voter set: last man standing, downscaling, an operator's command, and a reload. A
/// change creates a new voter set with a higher number. It requires quorum under the old voter set, and all members
/// of the configuration must store it; see [`Change::Elect`](crate::Change::Elect). So any later partition with quorum
/// contains a node that has the new voter set, and uses it. While it is uncertain which voter set is in force, quorum
/// requires a majority in each of them. The rules for an even split belong to the voter set, because two halves with
/// different rules could both have quorum.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct VoterSet {
    /// Number of changes so far; 0 for the voter set of a configuration file. The highest number is in force.
    pub number: u64,
    /// The expected votes: the sum when all nodes are present, including the device's votes.
    pub expected: u32,
    voters: Vec<Voter>,
    /// One of two nodes has quorum alone (`two_node`). Has no effect if there are more nodes.
    pub two_node: bool,
    /// Without it, no half has quorum after an even split.
    pub tie_breaker: Option<TieBreaker>,
}

/// Why a voter set is invalid.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum VotesError {
    /// The sum of all votes exceeds [`VoterSet::VOTES_MAX`].
    #[error("the total of all votes exceeds {}", VoterSet::VOTES_MAX)]
    TooMany,
    /// No node has a vote, so no partition could ever have quorum.
    #[error("no node has a vote")]
    None,
    /// A node is listed twice.
    #[error("node {0} is listed twice")]
    Twice(u32),
    /// There are more than [`VoterSet::VOTERS_MAX`] nodes.
    #[error("more than {} nodes", VoterSet::VOTERS_MAX)]
    TooLarge,
}

impl VoterSet {
    /// Maximum sum of the votes of all nodes and the device. Twice this value still fits a `u32`.
    pub const VOTES_MAX: u32 = i32::MAX as u32;

    /// Maximum number of nodes.
    pub const VOTERS_MAX: usize = 1_024;

    /// A voter set of these voters, without rules for an even split. `expected` should be at least the sum of their votes.
    ///
    /// # Errors
    /// If the votes or the voters exceed their limits, or a node is listed twice.
    pub fn new(number: u64, mut voters: Vec<Voter>, expected: u32) -> Result<Self, VotesError> {
        if voters.len() > Self::VOTERS_MAX {
            return Err(VotesError::TooLarge);
        }
        voters.sort_unstable();
        if let Some(pair) = voters.windows(2).find(|pair| pair[0].node == pair[1].node) {
            return Err(VotesError::Twice(pair[0].node));
        }
        let total: u64 = voters.iter().map(|voter| u64::from(voter.votes)).sum();
        if total.max(expected.into()) > Self::VOTES_MAX.into() {
            return Err(VotesError::TooMany);
        }
        if total == 0 {
            return Err(VotesError::None);
        }
        Ok(Self { number, expected, voters, two_node: false, tie_breaker: None })
    }

    /// The next voter set: other votes and the same rules.
    pub(crate) fn next(&self, number: u64, voters: Vec<Voter>, expected: u32) -> Result<Self, VotesError> {
        let two_node = self.two_node && voters.len() == 2;
        Ok(Self { two_node, tie_breaker: self.tie_breaker.clone(), ..Self::new(number, voters, expected)? })
    }

    /// Whether no half has quorum after an even split: there is no rule for that, and no quorum device.
    pub(crate) fn is_undecided_by_halves(&self) -> bool {
        !self.two_node && self.tie_breaker.is_none() && self.expected == self.total()
    }

    /// The same votes with the rules of `other`.
    #[must_use]
    pub(crate) fn ruled_by(&self, other: &Self) -> Self {
        Self { two_node: other.two_node, tie_breaker: other.tie_breaker.clone(), ..self.clone() }
    }

    /// The same voter set with another number.
    #[must_use]
    pub fn numbered(&self, number: u64) -> Self {
        Self { number, ..self.clone() }
    }

    /// The same voter set with at least `expected` expected votes.
    #[must_use]
    pub(crate) fn raised(&self, expected: u32) -> Self {
        Self { expected: self.expected.max(expected.min(Self::VOTES_MAX)), ..self.clone() }
    }

    /// The voters, ascending by node.
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }

    /// A node's votes, if it is a voter.
    pub fn votes(&self, node: u32) -> Option<u32> {
        let position = self.voters.binary_search_by_key(&node, |voter| voter.node).ok()?;
        Some(self.voters[position].votes)
    }

    /// The node whose half keeps quorum after an even split. `None` if there is no tie-breaker, or none of its candidates has
    /// votes.
    pub fn tie_breaker_node(&self) -> Option<u32> {
        self.tie_breaker.as_ref()?.holder(self)
    }

    /// Sum of the votes of all voters, without the device's.
    pub fn total(&self) -> u32 {
        self.voters.iter().fold(0, |sum, voter| sum.saturating_add(voter.votes))
    }

    /// Whether these nodes have more than half of all votes. `device`: the votes of the quorum device, which counts as absent.
    pub fn is_majority(&self, nodes: impl Iterator<Item = u32>, device: u32) -> bool {
        let votes = nodes.fold(0u32, |sum, node| sum.saturating_add(self.votes(node).unwrap_or(0)));
        let all = self.expected.max(self.total().saturating_add(device));
        u64::from(votes) * 2 > u64::from(all)
    }

    /// Whether both are equal except for their numbers.
    pub fn is_like(&self, other: &Self) -> bool {
        self.has_votes_of(other) && self.two_node == other.two_node && self.tie_breaker == other.tie_breaker
    }

    /// Whether voters and expected votes are equal.
    pub(crate) fn has_votes_of(&self, other: &Self) -> bool {
        self.expected == other.expected && self.voters == other.voters
    }
}
