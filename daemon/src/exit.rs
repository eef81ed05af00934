//! How the process ends: its exit status, and messages for the user who has started it.

use std::{
    fmt::Display,
    io::{self, Write as _},
    process::ExitCode,
};

use api::{NodeEvent, StopCause};

/// Prints a line to standard error. A closed pipe is not an error, as in `corosync -t 2>&1 | head`.
pub(crate) fn tell(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Exit status of the daemon. Statuses that corosync also has use the same number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// The node left the ring, or the check or demo succeeded.
    Done = 0,
    /// The demo, a development cluster, or an attempt to join a cluster, failed.
    Failed = 1,
    /// The configuration file is invalid, or the state directory is of a later release.
    Config = 8,
    /// The IPC server cannot start.
    Ipc = 13,
    /// A system call that the daemon needs has failed.
    System = 15,
    /// The node's address or an IPC socket name is in use: a daemon is probably already running.
    Running = 18,
    /// Another running node has this node's id.
    DuplicateNode = 30,
    /// A client killed this node with `corosync-cfgtool -k`.
    Killed = 31,
    /// This incarnation is a clone, and the daemon must be restarted.
    Cloned = 32,
    /// The node left the ring, and the service manager must start it again.
    Restart = 33,
    /// The node was evicted under diskless sbd, which has to reset it.
    Evicted = 34,
}

impl Exit {
    /// The event that reports this exit.
    pub(crate) fn event(self) -> NodeEvent {
        let cause = match self {
            Self::Done => StopCause::Asked,
            Self::Killed => StopCause::Killed,
            Self::DuplicateNode => StopCause::DuplicateNode,
            Self::Cloned => StopCause::Cloned,
            Self::Restart => StopCause::Restarts,
            Self::Evicted => StopCause::Evicted,
            Self::Running => StopCause::PortTaken,
            Self::Failed | Self::Config | Self::Ipc | Self::System => StopCause::Failed,
        };
        NodeEvent::Stopped {
            cause,
            status: self as u8,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
