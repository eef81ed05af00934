//! The arbiter's protocol: a third machine lends its vote to one side of a cluster at a time.
//!
//! A node *claims* the vote for a *side*, a set of nodes. The arbiter keeps two rules:
//!
//! > Two grants that are valid at the same time have a node in common.
//!
//! A grant lasts [`LEASE`]. So the side of all nodes is in nobody's way, and of two halves only one
//! gets the vote. With several arbiters a side needs most of them, and two majorities share an
//! arbiter. [`Grants`] is the arbiter's half of this rule, and [`Claimant`] the node's half.
//!
//! > A half works only if it has a *current* node: one that has the history of all earlier halves.
//!
//! So halves cannot have quorum in turn. [`Record`] is the arbiter's half of this rule, and
//! [`Standing`] the node's half. The reasons are in `docs/decisions/0019-arbiter.md`.

mod claimant;
mod grants;
mod record;
mod secret;
mod standing;
#[cfg(test)]
mod tests;
mod wire;

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

pub use self::{
    claimant::{Claimant, Grant},
    grants::Grants,
    record::{Epoch, Record, RecordRequest, RecordState},
    secret::ArbiterSecret,
    standing::{Permission, RecordObstacle, Standing},
    wire::{Answer, ArbiterKey, ArbiterKeyId, Claim, Cookie, DATAGRAM_BYTES_MAX, Ruling},
};
use crate::NodeId;

/// The nodes for which a claim asks. An empty side gives up the claimant's grant.
pub type Side = BTreeSet<NodeId>;

/// How long an arbiter respects a grant. It is a constant, because an arbiter that restarts has to
/// know it.
pub const LEASE: Duration = Duration::from_secs(5);

/// The default UDP port of an arbiter.
pub const PORT: u16 = 5404;

/// The arbiters of a configuration file.
#[derive(Clone, Debug, Default)]
pub struct ArbiterList {
    /// Their secrets and addresses.
    pub arbiters: Vec<ArbiterSettings>,
    /// See [`ArbiterSecret::key`].
    pub cluster_name: String,
    /// The half with this node wins an even split. `None`: the half with the lowest id.
    pub preferred: Option<crate::identity::NodeId>,
}

/// How a node reaches one arbiter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ArbiterSettings {
    /// Names the key that the cluster shares with this arbiter.
    pub id: ArbiterKeyId,
    /// The secret that gives this key. `None`: the node has yet to get it from a member.
    pub secret: Option<ArbiterSecret>,
    /// Its addresses, at least one. All belong to one machine.
    pub addresses: Vec<SocketAddr>,
}
