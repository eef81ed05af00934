//! Writes a cluster-wide change to a local file: a new configuration, or a new cluster key.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on a thread of the reload"
)]

use std::{
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Mutex, PoisonError},
};

/// Replaces a file, once. Until then, the file is older than what the node uses. A reload must not revert to it, so each
/// reload waits for the installation, and retries it if it has failed.
#[derive(Debug)]
pub(crate) struct Installation(Mutex<Step>);

#[derive(Debug)]
enum Step {
    Due,
    /// The write failed, and the file was in this state.
    Failed(Option<Mark>),
    Done,
}

/// The metadata that shows whether a file was changed or replaced.
#[derive(Debug, Eq, PartialEq)]
struct Mark {
    inode: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    bytes: u64,
}

impl Installation {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Step::Due))
    }

    /// Lets `install` replace the file now, unless it already has. If an administrator has changed the file since the
    /// last attempt, that change wins. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// The file is still older than what the node uses.
    pub(crate) fn finish(
        &self,
        file: &Path,
        install: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut step = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = match &*step {
            Step::Due => true,
            Step::Failed(mark) => *mark == Mark::of(file),
            Step::Done => false,
        };
        let outcome = if is_due { install() } else { Ok(()) };
        *step = if outcome.is_ok() {
            Step::Done
        } else {
            Step::Failed(Mark::of(file))
        };
        outcome
    }

    #[cfg(test)]
    pub(crate) fn has_failed(&self) -> bool {
        matches!(
            *self.0.lock().unwrap_or_else(PoisonError::into_inner),
            Step::Failed(_)
        )
    }
}

impl Mark {
    /// `None` if there is no such file.
    fn of(file: &Path) -> Option<Self> {
        let metadata = file.metadata().ok()?;
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Some(Self {
            inode: metadata.ino(),
            modified,
            bytes: metadata.len(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_is_replaced_once_and_after_a_failure_again_unless_someone_has_changed_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("file");
        let text = || fs::read_to_string(&file).expect("it is there");
        let full = || -> io::Result<()> { Err(io::ErrorKind::StorageFull.into()) };
        fs::write(&file, "old").expect("the directory is ours");

        let installation = Installation::new();
        assert!(
            installation.finish(&file, full).is_err() && installation.finish(&file, full).is_err()
        );
        installation
            .finish(&file, || fs::write(&file, "new"))
            .expect("there is room now");
        installation.finish(&file, full).expect("it is done");
        assert_eq!(text(), "new");

        let installation = Installation::new();
        assert!(installation.finish(&file, full).is_err());
        fs::write(&file, "by an administrator").expect("the directory is ours");
        installation
            .finish(&file, || fs::write(&file, "newer"))
            .expect("that file counts");
        assert_eq!(text(), "by an administrator");
    }
}
