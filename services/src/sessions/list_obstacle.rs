//! Why the claims that a node knows may not be those of the cluster.

use api::{Error, ErrorKind};

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum ListObstacle {
    #[error("this node has not joined a ring yet")]
    NoRing,
    #[error("this node has no quorum: see `corosyncctl quorum explain`")]
    NoQuorum,
    /// The claims are those of a new ring, which may turn out to be a minority.
    #[error("the membership is changing")]
    Undecided,
    #[error("the daemon is stopping")]
    Stopping,
}

impl From<ListObstacle> for Error {
    fn from(obstacle: ListObstacle) -> Self {
        let kind = match obstacle {
            ListObstacle::NoQuorum => ErrorKind::NoQuorum,
            ListObstacle::NoRing | ListObstacle::Undecided | ListObstacle::Stopping => {
                ErrorKind::Busy
            }
        };
        Self::new(kind, obstacle.to_string())
    }
}
