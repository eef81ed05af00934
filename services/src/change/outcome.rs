//! How a request for a change can end.

use std::collections::{BTreeMap, BTreeSet};

use api::{Error, ErrorKind};
use protocol::NodeId;

use crate::node::settings::ExecutiveSettings;

/// The decision of a round, or why a request has none.
#[derive(Debug)]
pub(super) enum ChangeOutcome {
    /// All files are valid and agree. These settings apply from now on.
    Applied(Box<ExecutiveSettings>),
    /// The same, but the node list lacks these members. It applies when they have left.
    Postponed(BTreeSet<NodeId>),
    /// At least one file is not valid, or the files differ. Reasons by node.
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

    /// What the clients are told.
    pub(super) fn result(&self) -> Result<(), Error> {
        Err(match self {
            Self::Applied(_) | Self::Postponed(_) => return Ok(()),
            Self::Refused(reasons) => Error {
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
