//! What `corosyncctl init` and `corosync-rs join` do to a machine: write its files, and start its
//! daemon.
//!
//! Either command may be interrupted and run again. The configuration is written last, so a machine
//! without one starts from the beginning, and a machine with one lacks at most the start.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use protocol::crypto::ClusterKey;

use crate::{keyfile, replace, selection};

/// A machine that becomes a node.
#[derive(Clone, Debug)]
pub struct NewNode {
    /// Its configuration file.
    pub file: PathBuf,
    /// Whether `corosync.service` reads that file.
    pub is_the_systems: bool,
}

/// What has become of the daemon.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Start {
    /// It was started now.
    Started,
    /// It was running before, and was left alone.
    Running,
    /// No service manager is in charge of it: see [`NewNode::how_to_start`].
    Manual,
}

/// Why a machine has not become a running node.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A file cannot be written. The configuration is not in place.
    #[error("cannot write {path}: {why}", path = .0.display(), why = .1)]
    File(PathBuf, io::Error),
    /// `corosync-select` has failed. No file was written.
    #[error(transparent)]
    Selection(io::Error),
    /// The files are in place, but the daemon does not start.
    #[error(
        "the files were written, but `systemctl {0} corosync` failed: see `journalctl -u corosync`"
    )]
    Service(&'static str),
    /// The files are those of a cluster of the original corosync. Nothing has changed.
    #[error(
        "this machine has that cluster's files, but the original corosync is selected; see \
         /usr/share/doc/corosync-rs/migrating-from-corosync.md"
    )]
    Original,
    /// The daemon does not use the files. Nothing has changed.
    #[error("this machine has that cluster's files, but its daemon runs the cluster {0:?}")]
    OtherDaemon(String),
}

impl SetupError {
    /// Whether the machine is in another state than the command would leave.
    pub const fn is_conflict(&self) -> bool {
        matches!(self, Self::Original | Self::OtherDaemon(_))
    }
}

/// The name of the cluster that Debian's corosync package starts.
const SAMPLE: &str = "debian";

impl NewNode {
    /// Selects this daemon, and writes the key and a checked text. `pending_key`: see
    /// [`keyfile::create`].
    ///
    /// # Errors
    /// See [`SetupError`].
    pub fn write(
        &self,
        text: &str,
        key: Option<&ClusterKey>,
        pending_key: &[u8],
    ) -> Result<(), SetupError> {
        if self.is_the_systems {
            selection::select_this_daemon().map_err(SetupError::Selection)?;
        }
        if let Some(key) = key {
            let path = self.file.with_file_name(keyfile::NAME);
            keyfile::create(&path, key, pending_key)
                .map_err(|error| SetupError::File(path, error))?;
        }
        replace::create(&self.file, text)
            .map_err(|error| SetupError::File(self.file.clone(), error))
    }

    /// Starts the daemon with the new files, in place of one of another cluster.
    ///
    /// # Errors
    /// See [`SetupError`].
    pub fn start(&self) -> Result<Start, SetupError> {
        if self.has_service() {
            systemctl("restart")
        } else {
            Ok(Start::Manual)
        }
    }

    /// Completes an earlier run, which has written the files of `cluster`. `running` asks the daemon
    /// for the name of its cluster. A daemon is restarted only if it runs Debian's sample, because
    /// that restarts Pacemaker, too.
    ///
    /// # Errors
    /// See [`SetupError`].
    pub fn resume(
        &self,
        cluster: &str,
        running: impl FnOnce() -> Option<String>,
    ) -> Result<Start, SetupError> {
        if self.is_the_systems
            && !selection::is_this_daemon_selected().map_err(SetupError::Selection)?
        {
            return Err(SetupError::Original);
        }
        if !self.has_service() {
            return Ok(Start::Manual);
        }
        match running() {
            // This does nothing to a daemon that runs and is slow to answer.
            None => systemctl("start"),
            Some(name) if name == cluster => Ok(Start::Running),
            Some(name) if name == SAMPLE => systemctl("restart"),
            Some(name) => Err(SetupError::OtherDaemon(name)),
        }
    }

    /// The sentence for [`Start::Manual`].
    pub fn how_to_start(&self) -> String {
        let file = self.file.to_string_lossy();
        // Only a NUL cannot be quoted, and no path has one.
        let file = shlex::try_quote(&file).unwrap_or_default();
        format!("Unless its daemon runs, start it, for example with `corosync -c {file}`.")
    }

    fn has_service(&self) -> bool {
        self.is_the_systems && Path::new("/run/systemd/system").exists()
    }
}

fn systemctl(verb: &'static str) -> Result<Start, SetupError> {
    let status = Command::new("systemctl").args([verb, "corosync"]).status();
    if status.is_ok_and(|status| status.success()) {
        Ok(Start::Started)
    } else {
        Err(SetupError::Service(verb))
    }
}
