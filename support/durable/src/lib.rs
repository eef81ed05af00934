//! File operations that must survive a power loss.

mod access;

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

pub use access::{FileAccess, Readers};

/// Replaces a file atomically and durably, with these permissions. A symlink is replaced, not
/// followed.
///
/// # Errors
/// If a step fails. The file then has its old content or the new one.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    replace_with(path, bytes, |file| {
        file.set_permissions(fs::Permissions::from_mode(mode))
    })
}

/// Like [`replace`], with the owner and permissions of another file.
///
/// # Errors
/// As for [`replace`].
pub fn replace_like(path: &Path, bytes: &[u8], access: &FileAccess) -> io::Result<()> {
    replace_with(path, bytes, |file| access.apply(file).map(drop))
}

/// Like [`replace`], but `set_access` chooses the owner and permissions before the file gets its
/// name. Until then it is `NAME.RANDOM.tmp`, which only its creator can read, and which a crash
/// leaves behind.
///
/// # Errors
/// As for [`replace`].
pub fn replace_with(
    path: &Path,
    bytes: &[u8],
    set_access: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let name = Path::new(path.file_name().unwrap_or_default());
    // With `tempfile_in`, an error would name the temporary file, which the user does not know.
    let mut draft = tempfile::Builder::new()
        .prefix(&with_ending(name, "."))
        .suffix(".tmp")
        .make_in(directory_of(path), create_private)?;
    draft.as_file_mut().write_all(bytes)?;
    set_access(draft.as_file())?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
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
    let mut file = create_private(path)?;
    file.write_all(bytes)?;
    // Override the daemon's umask.
    file.set_permissions(fs::Permissions::from_mode(mode))
}

/// Like [`create`], with the owner and permissions of another file.
///
/// # Errors
/// As for [`create`].
pub fn create_like(path: &Path, bytes: &[u8], access: &FileAccess) -> io::Result<Readers> {
    let mut file = create_private(path)?;
    file.write_all(bytes)?;
    access.apply(&file)
}

/// Syncs the directory that contains `path`.
///
/// # Errors
/// If it cannot be opened or synced.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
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

fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn names(directory: &Path) -> Vec<OsString> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_link_is_replaced_and_its_target_stays() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let target = directory.path().join("target");
        fs::write(&target, "old").unwrap();
        symlink(&target, &file).unwrap();
        replace(&file, b"new", 0o666).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(fs::read(&target).unwrap(), b"old");
        let mode = file.symlink_metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o666, "the umask does not apply");
        assert_eq!(names(directory.path()), ["file", "target"]);
    }

    #[test]
    fn a_failure_leaves_the_old_file_and_no_copy_of_the_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "old").unwrap();
        let result = replace_with(&file, b"secret", |draft| {
            assert_eq!(draft.metadata()?.permissions().mode() & 0o077, 0);
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&file).unwrap(), b"old");
        assert_eq!(names(directory.path()), ["file"]);
    }

    #[test]
    fn an_error_does_not_name_the_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let error = replace(&directory.path().join("missing/file"), b"", 0o600).unwrap_err();
        assert_eq!(error.to_string(), "No such file or directory (os error 2)");
    }
}
