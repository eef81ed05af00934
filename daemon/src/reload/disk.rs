//! The store's disk steps as system calls.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs before the loop, or on a thread of the reload"
)]

use std::{
    fs::{self, File},
    hash::{DefaultHasher, Hash, Hasher},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use config::{Config, keyfile};
use durable::{FileAccess, Readers, allow_missing, with_ending};
use services::store::{
    DiskStep, FileKind, FileName, FileStamp, SideFiles, Suffix, WriteError, WriteJob,
};

pub(super) fn read_side_files(config: &Config) -> SideFiles {
    SideFiles {
        agreements: config::text_of(&path_of(config, FileKind::Agreements)).unwrap_or_default(),
        new_key: keyfile::stored(&config.key_file).unwrap_or_default().into(),
    }
}

pub(super) fn write(config: &Config, job: &WriteJob) -> Result<(), WriteError> {
    let target = path_of(config, job.target);
    if job.expected.is_some_and(|known| known != stamp(&target)) {
        return Err(WriteError::Changed);
    }
    let steps = match &job.if_in_place {
        Some(other) if keyfile::has(&target, &other.key) => &other.steps,
        _ => &job.steps,
    };
    let result = steps.iter().try_for_each(|step| take(config, step));
    result.map_err(|error| WriteError::Failed {
        reason: error.to_string(),
        stamp: stamp(&target),
    })
}

pub(super) fn stamp(path: &Path) -> FileStamp {
    let mut hasher = DefaultHasher::new();
    if let Ok(file) = path.metadata() {
        (file.ino(), file.mtime(), file.mtime_nsec(), file.len()).hash(&mut hasher);
    }
    FileStamp(hasher.finish())
}

fn take(config: &Config, step: &DiskStep) -> io::Result<()> {
    let path = |name: &FileName| with_ending(&path_of(config, name.kind), ending(name.suffix));
    match step {
        DiskStep::Write(name, content) => create(config, name.kind, &path(name), content),
        DiskStep::WriteKey(name, key) => create(config, name.kind, &path(name), &key.0),
        DiskStep::Sync(name) => File::open(path(name))?.sync_all(),
        DiskStep::Backup(kind) => {
            let file = path_of(config, *kind);
            let old = path(&kind.with(Suffix::Old));
            // Some file systems have no hard links.
            allow_missing(fs::hard_link(&file, &old))
                .or_else(|_| create(config, *kind, &old, &fs::read(&file)?))
        }
        DiskStep::Rename(from, to) => fs::rename(path(from), path(to)),
        DiskStep::Remove(name) => allow_missing(fs::remove_file(path(name))),
        DiskStep::SyncDirectory(kind) => durable::sync_directory(&path_of(config, *kind)),
        DiskStep::TrySyncDirectory(kind) => {
            if let Err(error) = durable::sync_directory(&path_of(config, *kind)) {
                tracing::warn!(
                    %error,
                    "cannot sync the directory of the new configuration file: a power loss may \
                     bring the old one back; check the disk"
                );
            }
            Ok(())
        }
    }
}

fn path_of(config: &Config, kind: FileKind) -> PathBuf {
    match kind {
        // A symlink stays one, and its target is replaced.
        FileKind::Config => fs::canonicalize(&config.file).unwrap_or_else(|_| config.file.clone()),
        FileKind::Agreements => with_ending(&config.file, ".agreed"),
        FileKind::Key => config.key_file.clone(),
    }
}

fn ending(suffix: Suffix) -> &'static str {
    match suffix {
        Suffix::None => "",
        Suffix::New => ".new",
        Suffix::Old => ".old",
        Suffix::Temporary => ".tmp",
    }
}

/// Writes a new file that belongs to one of this kind.
fn create(config: &Config, kind: FileKind, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let Some(access) = access(config, kind)? else {
        let mode = match kind {
            FileKind::Key => keyfile::MODE,
            FileKind::Config | FileKind::Agreements => config::replace::MODE,
        };
        return durable::create(path, bytes, mode);
    };
    if durable::create_like(path, bytes, &access)? == Readers::Fewer {
        tracing::warn!(
            file = %path_of(config, kind).display(),
            "cannot keep the file's owner, group or ACL, so some users can no longer read it; to \
             keep a group, add it to SupplementaryGroups= in the daemon's unit"
        );
    }
    Ok(())
}

/// The readers that the administrator has chosen for a file. `None`: it gets the default mode.
fn access(config: &Config, kind: FileKind) -> io::Result<Option<FileAccess>> {
    let path = path_of(config, kind);
    let present = FileAccess::if_present(&path)?;
    Ok(match kind {
        FileKind::Config => present,
        FileKind::Agreements if present.is_some() => present,
        FileKind::Agreements => FileAccess::if_present(&config.file)?,
        // The key replaces a symlink, whose target may have been protected by its directory.
        FileKind::Key if path.is_symlink() => None,
        // A key that all users can read is an accident, which the next key must not repeat.
        FileKind::Key => present
            .filter(|it| !it.is_public())
            .map(FileAccess::read_only),
    })
}
