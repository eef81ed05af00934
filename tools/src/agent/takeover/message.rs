//! What the leader of a takeover and the agents send each other, as lines of JSON. All nodes have
//! the same version.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

/// One of the two daemons. Their units have the same name.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Implementation {
    /// The corosync project's.
    Corosync,
    /// This project's.
    CorosyncRs,
}

impl Implementation {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Corosync => Self::CorosyncRs,
            Self::CorosyncRs => Self::Corosync,
        }
    }

    /// As corosync-select(8) has it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Corosync => "corosync",
            Self::CorosyncRs => "corosync-rs",
        }
    }
}

impl fmt::Display for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A question or a step. From `Maintain` on, each can be repeated.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Request {
    Hosts,
    State,
    /// Whether this node can change to the target, in a cluster of so many nodes.
    Check {
        target: Implementation,
        nodes: usize,
    },
    /// Write the journal, and start the service that continues without a leader.
    Begin {
        target: Implementation,
        nodes: usize,
    },
    /// Put the whole cluster into maintenance mode.
    Maintain,
    /// Remember pacemaker's tickets and attributes.
    Save,
    /// Stop pacemaker, and make `/etc/pve` read-only.
    Suspend,
    /// Stop the daemon, and start this one.
    Switch(Implementation),
    /// A node has failed, so this daemon must not wait for all nodes as in a new cluster.
    EndFirstWait,
    /// Start pacemaker, and make `/etc/pve` writable.
    Resume,
    /// Give it the tickets and attributes back. Fails until it has them.
    Restore,
    /// End the maintenance of the whole cluster. Fails while pacemaker is busy.
    Supervise,
    /// Remove the journal.
    Finish,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Reply {
    /// With lines for the administrator.
    Done(Vec<String>),
    Failed(String),
    /// The maintenance continues, because pacemaker would do this.
    WouldHarm(String),
    /// The answering node comes first.
    Hosts(Vec<Host>),
    State(State),
    Findings(Vec<Finding>),
}

/// A node of the node list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Host {
    pub(crate) id: u32,
    pub(crate) name: String,
    /// Where SSH reaches it.
    pub(crate) address: String,
    /// What else `ssh` needs for it.
    pub(crate) ssh_options: Vec<String>,
}

/// A node's daemon.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum State {
    /// Somebody has stopped it.
    Stopped,
    Failed,
    /// It is starting, or runs without quorum.
    Waiting,
    Quorate {
        daemon: Implementation,
        members: BTreeSet<u32>,
    },
}

/// A result of the preflight checks.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum Finding {
    /// The takeover is refused.
    Fault(String),
    /// The administrator should know this.
    Note(String),
    /// It is refused unless all nodes have found this.
    Shared { what: String, value: String },
}
