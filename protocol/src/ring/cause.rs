//! Why the ring changes its state.

use super::trace::Phase;
use crate::identity::{Member, NodeId};

/// Why a node starts to gather.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum GatherCause {
    /// The node has just started.
    Started,
    /// The token did not come back within the token timeout.
    TokenLost,
    /// A node proposes another membership.
    Join(NodeId),
    /// A member has refused the proposed ring, or has abandoned it.
    Refused(NodeId),
    /// Another ring was detected.
    MergeDetected(NodeId),
    /// A member has announced that it is leaving.
    Left(NodeId),
    /// A member has become unreachable.
    Unreachable(NodeId),
    /// A member was replaced by a newer incarnation of the same node.
    Restarted(NodeId),
    /// The commit token did not come (back) within the token timeout.
    CommitTokenLost,
    /// The token was lost while old messages were recovered.
    RecoveryTokenLost,
    /// This node was paused for so long that the others must have continued without it.
    Paused,
    /// A missing frame did not arrive although the token kept circulating, or a token never reaches
    /// the next member.
    Stalled,
    /// An administrator or a client has requested it.
    Asked,
    /// The link to a member is poor, and the others have quorum without it.
    PoorLink(NodeId),
}

impl GatherCause {
    /// The phase, as reported to observers.
    pub(crate) fn phase(self) -> Phase {
        match self {
            Self::Started => Phase::GatherStarted,
            Self::TokenLost => Phase::GatherTokenLost,
            Self::Join(_) | Self::Refused(_) => Phase::GatherJoin,
            Self::MergeDetected(_) => Phase::GatherMerge,
            Self::Left(_) => Phase::GatherLeft,
            Self::CommitTokenLost => Phase::GatherCommitTokenLost,
            Self::RecoveryTokenLost => Phase::GatherRecoveryTokenLost,
            _ => Phase::GatherOther,
        }
    }
}

/// What the links report about a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PeerChange {
    /// Frames flow both ways.
    Up,
    /// Frames no longer flow in both directions.
    Down,
    /// A newer incarnation replaces it, and will be reported as up.
    Replaced,
}

/// The change that a state requests. Only the ring itself changes states.
#[derive(Debug)]
pub(crate) enum Step {
    Stay,
    /// The incarnation `without` has ended.
    Gather {
        cause: GatherCause,
        without: Option<Member>,
    },
    Commit(crate::wire::CommitToken),
    Recovery(crate::wire::CommitToken),
    Operational(crate::wire::Token),
}

impl Step {
    pub(crate) fn gather(cause: GatherCause) -> Self {
        Self::Gather {
            cause,
            without: None,
        }
    }
}
