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
use durable::{allow_missing, with_ending};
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
        DiskStep::Write(name, content) => {
            durable::create(&path(name), content, mode(config, name.kind))
        }
        DiskStep::WriteKey(name, key) => durable::create(&path(name), &key.0, keyfile::MODE),
        DiskStep::Sync(name) => File::open(path(name))?.sync_all(),
        DiskStep::Backup(kind) => {
            let file = path_of(config, *kind);
            let old = path(&kind.with(Suffix::Old));
            // Some file systems have no hard links.
            allow_missing(fs::hard_link(&file, &old)).or_else(|_| fs::copy(&file, &old).map(drop))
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

/// The permissions of a new file. A configuration keeps those that the administrator has chosen.
fn mode(config: &Config, kind: FileKind) -> u32 {
    match (kind, config.file.metadata()) {
        (FileKind::Key, _) => keyfile::MODE,
        (FileKind::Config, Ok(present)) => present.mode() & 0o777,
        _ => config::replace::MODE,
    }
}
