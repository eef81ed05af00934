//! The steps of each write. Power may fail between any two of them, and these rules still hold:
//!
//! - The configuration file and the key file are whole.
//! - A configuration file from another node has its agreement on record.
//! - The key that the node last accepted is in the key file, or beside it and encrypted with that.

use bytes::Bytes;
use protocol::crypto::{ClusterKey, Fingerprint};
use tracing::{error, info, warn};

use super::{
    agreements,
    job::{
        DiskStep,
        FileKind::{self, Agreements, Config, Key},
        FileName, KeyInPlace, LoadedConfig, Suffix, WriteError,
    },
};
use crate::node::{effect::CheckId, installed_file::InstalledFile};

/// The content of the files that only the daemon writes. A missing or unreadable file is empty.
#[derive(Clone, Debug, Default)]
pub struct SideFiles {
    /// `corosync.toml.agreed`.
    pub agreements: String,
    /// `authkey.new`: the last proposed key, encrypted. If its change was interrupted, a lost node
    /// may use it. So it stays until the next change, which needs all nodes.
    pub new_key: Bytes,
}

/// What a node writes.
#[derive(Clone, Debug)]
pub(super) enum FileWrite {
    /// Store a proposed text beside the configuration file.
    NewConfig { check: CheckId, text: Bytes },
    /// Store a proposed key beside the key file, encrypted with the key in use.
    NewKey {
        check: CheckId,
        wrapped: Bytes,
        in_use: NamedKey,
    },
    /// Install the stored text.
    Config(InstalledFile),
    /// Install the key in use.
    Key(NamedKey),
    /// Take the file of another node. It is in place already if an earlier reload has failed.
    Fetched {
        file: InstalledFile,
        is_in_place: bool,
    },
    /// Record the agreement that the configuration file has gained.
    Agreement(InstalledFile),
    /// Replace the file of a removed node by these comments, with which no daemon starts.
    Retirement(Bytes),
}

/// A cluster key with its fingerprint.
#[derive(Clone, Debug)]
pub(super) struct NamedKey {
    pub(super) key: ClusterKey,
    pub(super) fingerprint: Fingerprint,
}

/// The steps of a write, and what the side files contain after them.
pub(super) struct WritePlan {
    pub(super) steps: Vec<DiskStep>,
    pub(super) if_in_place: Option<KeyInPlace>,
    pub(super) side_files: SideFiles,
}

impl WritePlan {
    pub(super) fn new(write: &FileWrite, side_files: SideFiles) -> Self {
        let steps = Vec::new();
        let mut plan = Self {
            steps,
            if_in_place: None,
            side_files,
        };
        match write {
            FileWrite::NewConfig { text, .. } => plan.replace(Config.with(Suffix::New), text),
            FileWrite::NewKey {
                wrapped, in_use, ..
            } => plan.store_key(wrapped, in_use),
            FileWrite::Config(file) => plan.install_config(file),
            FileWrite::Key(key) => plan.install_key(key),
            FileWrite::Fetched { file, is_in_place } => {
                plan.record(file);
                if !is_in_place {
                    plan.replace_config(&file.text);
                }
            }
            FileWrite::Agreement(file) => plan.record(file),
            FileWrite::Retirement(note) => plan.replace_config(note),
        }
        plan
    }

    fn install_config(&mut self, file: &InstalledFile) {
        // Without its record, the new file would count as an edit by hand after a power loss.
        self.record(file);
        self.steps.extend(BACKUP);
        self.steps.extend([
            DiskStep::Rename(Config.with(Suffix::New), Config.with(Suffix::None)),
            // A retry would find nothing left to rename. If this fails and then power does, the
            // node may have the old file again, and fetches the new one.
            DiskStep::TrySyncDirectory(Config),
        ]);
    }

    fn store_key(&mut self, wrapped: &Bytes, in_use: &NamedKey) {
        // The last change has not reached the key file, and its only copy is about to be replaced.
        if self.is_stored(in_use) {
            self.replace_key(in_use);
        }
        self.replace(Key.with(Suffix::New), wrapped);
        self.side_files.new_key = wrapped.clone();
    }

    /// There is no backup: the former key must not remain on the disk.
    fn install_key(&mut self, key: &NamedKey) {
        self.replace_key(key);
        // The alternative if the key was copied into the file by hand: only make that copy durable.
        let mut steps = vec![
            DiskStep::Sync(Key.with(Suffix::None)),
            DiskStep::SyncDirectory(Key),
        ];
        // Remove `authkey.new` only if it has this key. A later change may have stored its own
        // there.
        if self.is_stored(key) {
            self.steps.push(DiskStep::Remove(Key.with(Suffix::New)));
            steps.push(DiskStep::Remove(Key.with(Suffix::New)));
            self.side_files.new_key.clear();
        }
        let key = key.key.clone();
        self.if_in_place = Some(KeyInPlace { key, steps });
    }

    /// Whether `authkey.new` holds this key.
    fn is_stored(&self, key: &NamedKey) -> bool {
        Fingerprint::of_wrapped(&self.side_files.new_key) == Some(key.fingerprint)
    }

    /// Adds the steps that write the file's agreement, if it has one, to the `.agreed` file.
    fn record(&mut self, file: &InstalledFile) {
        if let Some(agreement) = file.agreement {
            let text = agreements::add(&self.side_files.agreements, file.digest, agreement);
            self.replace(Agreements.with(Suffix::None), &text.clone().into());
            self.side_files.agreements = text;
        }
    }

    fn replace_config(&mut self, text: &Bytes) {
        self.steps.extend(BACKUP);
        self.replace(Config.with(Suffix::None), text);
    }

    fn replace_key(&mut self, key: &NamedKey) {
        let write = |name| DiskStep::WriteKey(name, key.key.clone());
        self.replace_by(Key.with(Suffix::None), write);
    }

    fn replace(&mut self, name: FileName, content: &Bytes) {
        self.replace_by(name, |name| DiskStep::Write(name, content.clone()));
    }

    /// Replaces a file atomically and durably.
    fn replace_by(&mut self, name: FileName, write: impl FnOnce(FileName) -> DiskStep) {
        let temporary = name.kind.with(Suffix::Temporary);
        self.steps.extend([
            DiskStep::Remove(temporary),
            write(temporary),
            // Otherwise the rename could reach the disk before the content.
            DiskStep::Sync(temporary),
            DiskStep::Rename(temporary, name),
            DiskStep::SyncDirectory(name.kind),
        ]);
    }
}

impl FileWrite {
    /// The file whose stamp guards the write, and that log lines name. A side file counts as the
    /// file that it is beside.
    pub(super) fn target(&self) -> FileKind {
        match self {
            Self::NewKey { .. } | Self::Key(_) => Key,
            _ => Config,
        }
    }

    pub(super) fn is_proposal(&self) -> bool {
        matches!(self, Self::NewConfig { .. } | Self::NewKey { .. })
    }

    /// Whether its target is older than what the members have decided, until it succeeds.
    pub(super) fn is_installation(&self) -> bool {
        matches!(self, Self::Config(_) | Self::Key(_))
    }

    /// Whether checks and the daemon's exit wait for it, because the files are outdated until then.
    pub(super) fn is_vital(&self) -> bool {
        self.is_installation() || matches!(self, Self::Retirement(_))
    }

    /// Tells the administrator how it has ended. For a proposal, the result of the check does.
    pub(super) fn log(&self, config: &impl LoadedConfig, result: &Result<(), WriteError>) {
        let file = config.path(self.target()).display();
        let old = format!("{file}.old");
        match (self, result) {
            (Self::Config(_), Ok(())) => info!(
                %file, "wrote the new configuration file, and kept the previous one as a backup"
            ),
            (Self::Config(_), Err(error @ WriteError::Failed { .. })) => error!(
                %file, %error,
                "cannot write the new configuration file; the daemon keeps trying, and refuses \
                 reloads until then"
            ),
            (Self::Key(_), Ok(())) => info!(%file, "wrote the new cluster key to the key file"),
            (Self::Key(_), Err(error @ WriteError::Failed { .. })) => error!(
                %file, %error,
                "cannot write the key file; the daemon keeps trying, and a restart before that \
                 may keep this node from rejoining"
            ),
            (
                Self::Fetched {
                    file: new,
                    is_in_place: false,
                },
                Ok(()),
            ) => info!(
                %file, version = new.version, %old, "wrote a newer configuration from another node"
            ),
            (Self::Fetched { .. }, Err(error)) => error!(
                %file, %error,
                "cannot write a newer configuration from another node"
            ),
            (Self::Agreement(_), Err(error)) => warn!(
                %file, %error,
                "cannot record next to the file that the cluster has agreed on it: after a \
                 restart, this node hands it to outdated nodes only when it is in a quorate ring"
            ),
            (Self::Retirement(_), Ok(())) => {
                info!(%file, %old, "renamed the configuration file because this node was removed");
            }
            (Self::Retirement(_), Err(error)) => error!(
                %file, %error,
                "cannot rename the configuration file of this removed node, so it can start again \
                 on its own"
            ),
            _ => {}
        }
    }
}

const BACKUP: [DiskStep; 2] = [
    DiskStep::Remove(Config.with(Suffix::Old)),
    DiskStep::Backup(Config),
];
