//! How a request for a change can end.

use std::collections::{BTreeMap, BTreeSet};

use api::{Error, ErrorKind};
use protocol::NodeId;

use crate::node::{outbox::Requester, settings::ExecutiveSettings};

/// The decision of a round, or why a request has none.
#[derive(Debug)]
pub(super) enum ChangeOutcome {
    /// All files are valid and agree. These settings apply from now on.
    Applied(Box<ExecutiveSettings>),
    /// The same, but the node list lacks these members. It applies when they have left.
    Postponed(BTreeSet<NodeId>),
    /// The files of a plain reload are valid, but not the same yet. Nothing is applied.
    FilesDiffer(BTreeMap<NodeId, Vec<String>>),
    /// At least one node cannot use its file or the proposal. Reasons by node.
    Refused(BTreeMap<NodeId, Vec<String>>),
    /// The proposal needs more votes than the members have. `node` is the first that says so.
    NoQuorum { node: NodeId, reason: String },
    /// Some nodes may have applied the change, and others not.
    InDoubt,
    /// The membership changed repeatedly before all results were delivered.
    Interrupted,
    /// The request was not delivered in time.
    Undelivered,
}

impl ChangeOutcome {
    pub(super) fn is_accepted(&self) -> bool {
        matches!(self, Self::Applied(_) | Self::Postponed(_))
    }

    /// Whether something else than a difference between the files prevents the change.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::NoQuorum { .. })
    }

    /// What this client is told. Configuration management edits and reloads one node after the
    /// other through libcfg. After an error, it would never get to the last node.
    pub(super) fn result_for(&self, client: Requester) -> Result<(), Error> {
        match (self, client) {
            (Self::FilesDiffer(_), Requester::Cfg(_)) => Ok(()),
            _ => self.result(),
        }
    }

    /// Why the change is not accepted.
    pub(super) fn result(&self) -> Result<(), Error> {
        Err(match self {
            Self::Applied(_) | Self::Postponed(_) => return Ok(()),
            Self::FilesDiffer(reasons) | Self::Refused(reasons) => Error {
                rejections: reasons
                    .iter()
                    .map(|(node, lines)| (node.get(), lines.clone()))
                    .collect(),
                ..Error::new(ErrorKind::Rejected, "no node has applied the change")
            },
            Self::NoQuorum { reason, .. } => Error::new(
                ErrorKind::NoQuorum,
                format!("nothing has changed: {reason}"),
            ),
            Self::InDoubt => Error::new(
                ErrorKind::OutcomeUnknown,
                "not all nodes have confirmed the change",
            ),
            Self::Interrupted => Error::new(ErrorKind::Busy, "the membership keeps changing"),
            Self::Undelivered => Error::new(
                ErrorKind::Failed,
                "nothing has changed: the ring has not delivered the request in time",
            ),
        })
    }
}
