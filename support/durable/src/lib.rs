//! File operations for configurations and keys that must survive a power loss.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Replaces a file atomically and durably, with these permissions.
///
/// # Errors
/// If a step fails. The file then has its old content or the new one.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = with_ending(path, ".tmp");
    allow_missing(fs::remove_file(&temporary))?;
    create(&temporary, bytes, mode)?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(path)
}

/// Whether a directory is on a file system in memory, which no power loss leaves intact.
pub fn is_volatile(directory: &Path) -> bool {
    // TMPFS_MAGIC and RAMFS_MAGIC of statfs(2).
    const KINDS: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    rustix::fs::statfs(directory).is_ok_and(|disk| KINDS.contains(&disk.f_type.into()))
}

/// Writes a new file with these permissions, and does not sync it.
///
/// # Errors
/// If the name exists, or the file cannot be written.
pub fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o400)
        .open(path)?;
    file.write_all(bytes)?;
    // Override the daemon's umask.
    file.set_permissions(fs::Permissions::from_mode(mode))
}

/// Syncs the directory that contains `path`.
///
/// # Errors
/// If it cannot be opened or synced.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Counts an operation on a file that does not exist as done.
///
/// # Errors
/// All others.
pub fn allow_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Appends a suffix to a path.
pub fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(ending);
    name.into()
}
