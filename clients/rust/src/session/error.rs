//! Why a call of a session fails.

use std::{io, sync::Arc};

use api::Claim;

/// Why a call has failed, or why a guard is lost. A call that fails leaves no claim behind.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// Another client has the lock or the leadership.
    #[error("{message}")]
    Locked {
        /// That client.
        holder: Box<Claim>,
        /// The same as a sentence.
        message: String,
    },
    /// The daemon refuses for another reason, such as missing quorum, a missing right or a limit.
    #[error(transparent)]
    Refused(api::Error),
    /// The claim has ended, because its session was not renewed in time, or because a merge after
    /// split brain has found a holder with a higher token.
    #[error("{0}")]
    Lost(String),
    /// The daemon does not run, or has closed the connection.
    #[error("{0}")]
    Disconnected(String),
    /// The daemon runs, but has not answered in time.
    #[error("the daemon does not answer; check its log and `systemctl status corosync`")]
    NoAnswer,
    /// The session belongs to the parent of this process.
    #[error("the session belongs to the parent process; make a new one after a fork")]
    Forked,
    /// A system call has failed.
    #[error(transparent)]
    System(Arc<io::Error>),
}

/// `main` and `unwrap` print this, so it is the message.
impl std::fmt::Debug for SessionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl From<io::Error> for SessionError {
    fn from(error: io::Error) -> Self {
        Self::System(Arc::new(error))
    }
}
