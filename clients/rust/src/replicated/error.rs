//! Why a call has failed, and what it has waited for.

use std::sync::Arc;

/// Why a call has failed. After one of the last three, all calls of the handle fail in the same way.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The call has timed out, and had no effect.
    #[error("unavailable: {0}")]
    Unavailable(Wait),
    /// The call has timed out after its command was sent. The command is applied once or never, and not after a later command
    /// of this handle.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(Wait),
    /// Another request holds the lock, or is ahead in the queue.
    #[error("the lock is taken")]
    Locked,
    /// The name or the command cannot be used. The call had no effect.
    #[error("{0}")]
    Invalid(String),
    /// The other replicas have gone on from an empty or older state: they were forced, or this replica was the last one and was
    /// disconnected. Open the name again to get their state.
    #[error("the other replicas have gone on without the state of this one")]
    StateLost,
    /// The handle cannot go on, for example because its state machine has panicked. Open commands may have been applied.
    #[error("{0}")]
    Failed(String),
    /// The daemon has refused this process, or a system call has failed.
    #[error(transparent)]
    Client(Arc<crate::Error>),
}

/// What a handle waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Wait {
    /// The local daemon does not run, or is not in a ring yet.
    #[error("waiting for the local daemon")]
    Daemon,
    /// This partition has no quorum. With `two_node`, both nodes are needed.
    #[error("waiting for quorum")]
    Quorum,
    /// No replica here has a state, and one on an absent node might. For a lock: absent nodes may have issued higher tokens.
    #[error("waiting for all nodes, because an absent one may have the latest state")]
    Nodes,
    /// Replicas that are absent or have ended may have had a newer state than those here.
    #[error("waiting for absent replicas, because they may have a newer state")]
    Replicas,
    /// A process that has opened the name has not answered yet. It may be stopped.
    #[error("waiting for an answer from process {pid} on node {node}")]
    Member {
        /// The id of its node.
        node: u32,
        /// Its process id there.
        pid: u32,
    },
    /// The state is on its way from another replica.
    #[error("waiting for the state transfer")]
    Transfer,
    /// An earlier holder may not know yet that it has lost the lock.
    #[error("waiting for the lease of an earlier holder to expire")]
    Lease,
    /// The membership is changing, or a daemon does not respond.
    #[error("waiting for the ring to deliver messages")]
    Ring,
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Self {
        Self::Client(Arc::new(error))
    }
}
