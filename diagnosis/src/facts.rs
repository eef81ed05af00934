//! The input of a diagnosis: everything that one node could collect.

use std::collections::BTreeMap;

use api::Members;

/// What is known about a cluster on one node. Any part may be missing: the diagnosis then says
/// less, but nothing false.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The states and events of this node and of the members that have answered. Without a daemon,
    /// only the events of this node count.
    pub members: Members,
    /// Why this node's daemon cannot be asked.
    pub no_daemon: Option<NoDaemon>,
    /// `None` if pacemaker was not asked, or is not running on this node.
    pub pacemaker: Option<Pacemaker>,
    /// Settings of this node with which sbd would not do its job at the next failure. Each says
    /// what to do.
    pub sbd_hazards: Vec<String>,
}

impl From<Members> for Facts {
    fn from(members: Members) -> Self {
        Self {
            members,
            ..Self::default()
        }
    }
}

/// Why the local daemon cannot be asked.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NoDaemon {
    /// The error, if the daemon runs and does not answer. `None`: nothing listens on its socket.
    pub error: Option<String>,
    /// The errors in this node's configuration, as `corosync -t` prints them.
    pub file_errors: Vec<String>,
    /// The configuration needs a name or an address that may still appear, so a daemon would wait
    /// for it.
    pub may_wait: bool,
    /// The original corosync runs here instead: its version, or an empty string if that is not
    /// known.
    pub original: Option<String>,
}

/// Pacemaker's view of the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Pacemaker {
    /// Nodes by id. Remote nodes have none, and are left out.
    pub nodes: BTreeMap<u32, PacemakerNode>,
    /// Whether it knows that there is quorum.
    pub has_quorum: bool,
    /// `stonith-enabled`: whether nodes are fenced.
    pub fences: bool,
    /// `maintenance-mode`: it leaves all resources alone.
    pub is_in_maintenance: bool,
    /// A restart or takeover has begun that maintenance.
    pub is_own_maintenance: bool,
    /// The number of failed actions.
    pub failures: usize,
}

/// A node, as pacemaker sees it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PacemakerNode {
    /// Pacemaker runs there.
    pub is_online: bool,
    /// It was lost, and has not been fenced.
    pub is_unclean: bool,
    /// It is in standby or maintenance.
    pub is_set_aside: bool,
}
