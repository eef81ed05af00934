//! The local clients that a command must not harm.

use crate::applications::dlm::DlmUse;

/// The clients that would be harmed if the daemon stopped.
#[derive(Debug, Default)]
pub(crate) struct Dependents {
    /// The number of clients that must approve a shutdown. Pacemaker has one.
    pub(crate) trackers: usize,
    pub(crate) dlm: DlmUse,
}

impl Dependents {
    /// Why a command must not stop this node.
    pub(crate) fn objection_to_stop(&self) -> Option<String> {
        const TRACKED: &str = "clients on this node, such as pacemaker, must approve a shutdown; \
            see \"Remove a node\" in /usr/share/doc/corosync-rs/operations.md";
        (self.trackers > 0)
            .then(|| TRACKED.to_owned())
            .or_else(|| self.dlm.objection_to_stop())
    }
}
