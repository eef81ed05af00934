//! The work that a [`FileStore`](super::FileStore) hands out, and its results.

use std::{fmt, path::Path};

use bytes::Bytes;
use protocol::crypto::ClusterKey;

use crate::node::{
    effect::{CheckId, Checked},
    installed_file::{Agreement, InstalledFile},
    settings::ExecutiveSettings,
};

/// A valid configuration with its key. The store does not know the syntax of files.
pub trait LoadedConfig: Clone + fmt::Debug {
    /// The settings of the node.
    fn settings(&self) -> &ExecutiveSettings;
    /// The file that it comes from, without an agreement.
    fn file(&self) -> &InstalledFile;
    /// The path of the key file for [`FileKind::Key`], and of the configuration file for all
    /// others.
    fn path(&self, kind: FileKind) -> &Path;
    /// Replaces the cluster key.
    fn set_key(&mut self, key: ClusterKey);
}

/// Work that may block for any time, on a disk or a name server.
#[derive(Debug)]
pub enum Job {
    /// Read the node's files, and check that they can replace the configuration in use.
    Load {
        /// For [`JobDone::Loaded`].
        check: CheckId,
        /// The key to use, because the key file is outdated.
        key: Option<ClusterKey>,
    },
    /// The same with a text from another node, which gets this node's local settings.
    Parse {
        /// For [`JobDone::Parsed`].
        origin: TextOrigin,
        /// The text.
        text: Bytes,
        /// The key to use, because the key file is outdated.
        key: Option<ClusterKey>,
    },
    /// Change files.
    Write(WriteJob),
}

/// The result of a [`Job`].
#[derive(Debug)]
pub enum JobDone<C> {
    /// Of [`Job::Load`].
    Loaded(CheckId, Result<C, Checked>),
    /// Of [`Job::Parse`]. The error is one of syntax.
    Parsed(TextOrigin, Result<Box<ParsedText<C>>, Checked>),
    /// Of [`Job::Write`].
    Written(Result<(), WriteError>),
}

/// How the text of another node has come here.
#[derive(Clone, Copy, Debug)]
pub enum TextOrigin {
    /// As the proposal of a round.
    Proposed(CheckId),
    /// Outside the ring, because this node has missed a change.
    Fetched(Agreement),
}

/// The text of another node, beside this node's file.
#[derive(Debug)]
pub struct ParsedText<C> {
    /// The text as this node would write it, with its version and digest.
    pub file: InstalledFile,
    /// Its configuration, or why this node cannot use it.
    pub config: Result<C, Checked>,
    /// The version and digest of this node's file, if that can be read.
    pub own: Option<InstalledFile>,
    /// The stamp that this node's file had before it was read.
    pub own_stamp: FileStamp,
}

impl<C> ParsedText<C> {
    /// This node's file, unless it cannot be read or has the digest of the text already.
    pub(super) fn other_file(&self) -> Option<&InstalledFile> {
        let own = self.own.as_ref();
        own.filter(|own| own.digest != self.file.digest)
    }
}

/// Steps to take in their order, up to the first one that fails.
#[derive(Debug)]
pub struct WriteJob {
    /// The file whose stamps count.
    pub target: FileKind,
    /// If the target has another stamp, no step is taken.
    pub expected: Option<FileStamp>,
    /// The steps.
    pub steps: Vec<DiskStep>,
    /// Other steps, for a key file that has the new key already.
    pub if_in_place: Option<KeyInPlace>,
}

/// An administrator may have copied the key by hand. That file keeps its owner and mode, and needs
/// no free space.
#[derive(Debug)]
pub struct KeyInPlace {
    /// The new key.
    pub key: ClusterKey,
    /// The steps that are left then.
    pub steps: Vec<DiskStep>,
}

/// Why a [`WriteJob`] was not completed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// Its target does not have the expected stamp.
    #[error("the file has changed meanwhile")]
    Changed,
    /// A step has failed.
    #[error("{reason}")]
    Failed {
        /// What the system has said.
        reason: String,
        /// The stamp of the target after the failure.
        stamp: FileStamp,
    },
}

/// One operation on a disk. A power loss may undo any of them that no sync has followed.
#[derive(Clone, Debug)]
pub enum DiskStep {
    /// Create a file with this content.
    Write(FileName, Bytes),
    /// Create a file with this key. Unlike [`Bytes`], it is never printed, and erased when dropped.
    WriteKey(FileName, ClusterKey),
    /// Put the content of a file on stable storage.
    Sync(FileName),
    /// Give the file, if it exists, the second name [`Suffix::Old`].
    Backup(FileKind),
    /// Rename the first file atomically, replacing the second.
    Rename(FileName, FileName),
    /// Remove a file, if it exists.
    Remove(FileName),
    /// Put the names in the directory of this file on stable storage.
    SyncDirectory(FileKind),
    /// The same, and ignore a failure.
    TrySyncDirectory(FileKind),
}

/// The files of a node.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum FileKind {
    /// `corosync.toml` or `corosync.conf`.
    Config,
    /// That name with `.agreed`.
    Agreements,
    /// `authkey`.
    Key,
}

/// The names under which a file appears in its directory.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Suffix {
    /// The file itself.
    None,
    /// `.new`: a proposal.
    New,
    /// `.old`: the previous content.
    Old,
    /// `.tmp`: possibly incomplete. It is never read.
    Temporary,
}

/// A name in a directory.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct FileName {
    /// The file.
    pub kind: FileKind,
    /// What is appended to its path.
    pub suffix: Suffix,
}

impl FileKind {
    /// One of the names of this file.
    pub const fn with(self, suffix: Suffix) -> FileName {
        FileName { kind: self, suffix }
    }
}

/// A value that differs after a file was edited, replaced or removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FileStamp(pub u64);
