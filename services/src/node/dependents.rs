//! The local clients that a command must not harm.

use protocol::links::Addresses;

/// The clients that would be harmed if the daemon stopped.
#[derive(Debug)]
pub(crate) struct Dependents {
    /// The number of clients that must approve a shutdown. Pacemaker has one.
    pub(crate) trackers: usize,
    pub(crate) application: Box<dyn Objections>,
}

/// What a program would object to, although it does not ask to be consulted. Each answer says why,
/// and what to do.
pub(crate) trait Objections: std::fmt::Debug + Send {
    /// The daemon stops.
    fn to_stop(&self) -> Option<String>;

    /// The node's addresses change.
    fn to_move(&self, old: &Addresses, new: &Addresses) -> Option<String>;
}

#[cfg(test)]
impl Default for Dependents {
    fn default() -> Self {
        Self {
            trackers: 0,
            application: Box::new(tests::NoObjections),
        }
    }
}

impl Dependents {
    /// Why a command must not stop this node.
    pub(crate) fn objection_to_stop(&self) -> Option<String> {
        const TRACKED: &str = "clients on this node, such as pacemaker, must approve a shutdown; \
            see \"Remove a node\" in /usr/share/doc/corosync-rs/operations.md";
        (self.trackers > 0)
            .then(|| TRACKED.to_owned())
            .or_else(|| self.application.to_stop())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    pub(super) struct NoObjections;

    impl Objections for NoObjections {
        fn to_stop(&self) -> Option<String> {
            None
        }

        fn to_move(&self, _: &Addresses, _: &Addresses) -> Option<String> {
            None
        }
    }
}
