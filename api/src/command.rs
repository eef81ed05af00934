//! What an administrator tells the cluster to do.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// A command to the cluster. Its effect does not depend on the connection: it continues if the
/// client disconnects.
///
/// After an [`Error`](super::Error), nothing has changed, unless its kind is
/// [`OutcomeUnknown`](super::ErrorKind::OutcomeUnknown). The exception is `Restart`:
/// after [`Failed`](super::ErrorKind::Failed) or [`Busy`](super::ErrorKind::Busy),
/// the ring may still deliver it. And the file that a refused `Reload` has read can cost quorum.
///
/// A command needs the right [`Manage`](super::Right::Manage), unless it is only for root. After a
/// success, [`NodeState`](super::NodeState) shows what is not in effect yet: `removal_waits_for`,
/// `quorum.obstacle` and `host.config.restart_needed`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "command", deny_unknown_fields)]
pub enum Command {
    /// All nodes read their configuration files, and all apply them or none does.
    Reload,
    /// All nodes replace their configuration files, and apply them. It succeeds when all members
    /// have written the file. Only for root.
    ReplaceConfig {
        /// The new file, in the syntax of the present ones, with a higher `totem.config_version`.
        /// The whole command may have 2 MiB as JSON.
        text: String,
        /// The absent nodes are off. If they are needed for quorum or for the change, quorum is
        /// forced.
        #[serde(default)]
        force: bool,
    },
    /// All nodes change to a new cluster key. It succeeds when all members have written the key.
    /// Without `force`, it needs all nodes.
    RotateKey {
        /// The absent nodes are off. They keep the old key, so copy the new one to them before they
        /// start. If they are needed for quorum, quorum is forced.
        #[serde(default)]
        force: bool,
    },
    /// Lets a new machine join through this node, which keeps at most 16 open invitations. Only for
    /// root.
    Invite(Invitation),
    /// Revokes an unused invitation of this node. Only for root.
    Revoke {
        /// The name of the invited node.
        name: String,
    },
    /// A member restarts its daemon. It succeeds when that member has agreed or has left the ring.
    /// It is refused during another restart, and if the others would have no quorum without it.
    Restart {
        /// The member.
        node: u32,
    },
    /// This node has agreed to restart, but its agent has given up, so another member may restart.
    /// It succeeds at once. Only for root.
    CancelRestart,
    /// The members end flap damping for a node. It succeeds at once, and is lost if the membership
    /// changes meanwhile.
    Admit {
        /// The node that waits.
        node: u32,
    },
    /// The absent nodes are off, so only the votes of the members are expected. It succeeds at
    /// once, and is lost if the membership changes meanwhile.
    ///
    /// **If the absent nodes run, or start out of reach, this causes split brain.**
    ForceQuorum {
        /// Otherwise it ends with a reload, or when all members have restarted.
        #[serde(default)]
        permanent: bool,
    },
    /// Ends force, even if the members lose quorum. It succeeds like `force_quorum`.
    UndoForce,
}

/// Permission for one new machine to become a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Invitation {
    /// The name of the node: 1 to 255 bytes, without control characters. An unused invitation for
    /// the same name ends.
    pub name: String,
    /// How long it is valid. With 0, only the earlier one ends.
    pub seconds: u32,
    /// What the machine must know.
    pub secret: InvitationSecret,
    /// The node's addresses, starting with link 0. If there are none, the machine reports them.
    #[serde(default)]
    pub addresses: Vec<String>,
}

/// The secret of an [`Invitation`]. `Debug` does not show it.
#[derive(Clone, Copy, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct InvitationSecret(pub [u8; 16]);

impl fmt::Debug for InvitationSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InvitationSecret(..)")
    }
}

/// [`Error::rejections`](super::Error::rejections) as text: each reason on a line with its node.
pub fn list_rejections(rejections: &BTreeMap<u32, Vec<String>>) -> String {
    let lines = rejections.iter().flat_map(|(node, lines)| {
        lines
            .iter()
            .map(move |line| format!("node {node}: {line}\n"))
    });
    lines.collect()
}
