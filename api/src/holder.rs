//! What the history records about the holders of locks, and about leaders.

use serde::{Deserialize, Serialize};

use crate::ClaimKind;

/// A process with the lock or the leadership that it has, or has had.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClaimHolder {
    /// A lock or an election.
    pub kind: ClaimKind,
    /// The user to whom the name belongs.
    pub owner: String,
    /// The name.
    pub name: String,
    /// The node of the process.
    pub node: u32,
    /// Its process id.
    pub pid: u32,
    /// Its fencing token.
    pub token: u64,
}

words! {
    /// Why a process holds a name no more.
    enum ClaimEnd {
        /// It has released the name.
        Released "released"
        /// It has closed its connection.
        Closed "closed"
        /// Its daemon has seen no renewal in time.
        TimedOut "timed_out"
        /// Its node could not confirm its renewals.
        Unconfirmed "unconfirmed"
        /// Its daemon is stopping.
        DaemonStopped "daemon_stopped"
        /// Its daemon has ended the session for another reason.
        Aborted "aborted"
        /// Its node has left the partition, and its deadline has passed.
        NodeLeft "node_left"
        /// A merge after split brain has found a holder with a higher token.
        Deposed "deposed"
    }
}

impl ClaimEnd {
    /// Whether the process itself has ended its claim.
    pub const fn is_voluntary(self) -> bool {
        matches!(self, Self::Released | Self::Closed)
    }

    pub(crate) const fn clause(self) -> &'static str {
        match self {
            Self::Released => "the process released it",
            Self::Closed => "the process exited or closed its session",
            Self::TimedOut => "its session timed out, as when the process or its daemon is paused",
            Self::Unconfirmed => "its node had no quorum, or could not rule out another partition",
            Self::DaemonStopped => "its daemon was stopped, so it had until its deadline to finish",
            Self::Aborted => "its session broke the protocol or a limit, or lost its right",
            Self::NodeLeft => "its node left the membership",
            Self::Deposed => "another partition had a later holder",
            Self::Unknown => "the reason is unknown",
        }
    }
}

impl ClaimHolder {
    /// The start of a sentence in which the process does `verb` to the name.
    pub(crate) fn sentence(&self, verb: &str) -> String {
        let Self {
            kind,
            owner,
            name,
            node,
            pid,
            token,
        } = self;
        format!("process {pid} on node {node} {verb} {kind} {name:?} of {owner} (token {token})")
    }
}
