//! The field `code` of an error in JSON. docs/reference/stability.md promises these names.

use serde::Serialize;

/// The kind of a failure, for scripts.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ErrorCode {
    Failed,
    Usage,
    NotRunning,
    Forbidden,
    NotFound,
    NoQuorum,
    Unfinished,
    OutcomeUnknown,
    Busy,
    Refused,
    /// What the command should create exists, but differs.
    Conflict,
    NoLeader,
    Locked,
    LockLost,
}

impl ErrorCode {
    /// What an exit status of `corosyncctl` says by itself.
    pub(crate) const fn of_status(status: u8) -> Self {
        match status {
            2 => Self::Usage,
            3 => Self::NoQuorum,
            4 => Self::Unfinished,
            5 => Self::OutcomeUnknown,
            6 => Self::Busy,
            8 => Self::Refused,
            69 => Self::NoLeader,
            73 => Self::Locked,
            75 | 77 => Self::LockLost,
            _ => Self::Failed,
        }
    }
}
