//! Proxmox' cluster file system: its files, and its process group.
//!
//! A child process makes each access. A thread would not do: while it waits for a hung FUSE daemon,
//! the whole tool may be unable to exit.

use std::time::Duration;

use crate::{Failure, program::Program};

/// Why an access to `/etc/pve` has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    /// A write may still take place later.
    #[error("/etc/pve has not answered in {0:?}: see `corosyncctl doctor`")]
    Hung(Duration),
    #[error("{0}")]
    Failed(String),
}

impl From<AccessError> for Failure {
    fn from(error: AccessError) -> Self {
        Self::new(error)
    }
}

/// Reads are served from the memory of the local pmxcfs.
const READ_MAX: Duration = Duration::from_secs(3);
/// A write waits for the ring, and for a synchronisation that is under way.
const WRITE_MAX: Duration = Duration::from_secs(30);

/// The content of a file. `None` if it does not exist, which is also so while pmxcfs is stopped.
pub(super) fn read(path: &str) -> Result<Option<String>, AccessError> {
    match access(&["cat", path], "", READ_MAX) {
        // The programs run without a locale, so this text is not translated.
        Err(AccessError::Failed(error)) if error.ends_with("No such file or directory") => Ok(None),
        result => result.map(Some),
    }
}

/// Runs a program that changes `/etc/pve`, such as `mkdir`.
pub(super) fn change(words: &[&str]) -> Result<(), AccessError> {
    access(words, "", WRITE_MAX).map(drop)
}

fn access(words: &[&str], input: &str, limit: Duration) -> Result<String, AccessError> {
    match Program::new(words).input(input).within(limit).try_run() {
        Ok(Some(output)) => Ok(output),
        Ok(None) => Err(AccessError::Hung(limit)),
        Err(failure) => Err(AccessError::Failed(failure.message)),
    }
}
