//! The disk operations of the state directory. Each is one step, so that tests can simulate a crash
//! after each of them.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on the thread of the state directory"
)]

use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// One directory and the files in it.
///
/// The content of a file survives a crash after [`sync`](Self::sync) has returned. Changes of names
/// survive after [`sync_names`](Self::sync_names) has returned. Before that, a crash may keep any
/// part of these changes. A rename is atomic.
pub(crate) trait Disk {
    /// A file open for writing.
    type File;

    /// Creates the directory with mode 0700 if it does not exist.
    fn make(&self) -> io::Result<()>;

    /// Reads the first `max` bytes of a file. Does not follow a symbolic link, and does not block
    /// on a FIFO.
    fn read(&self, name: &str, max: u64) -> io::Result<Vec<u8>>;

    /// Creates a file. Fails if the name exists.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Appends to a file.
    fn write(&self, file: &mut Self::File, bytes: &[u8]) -> io::Result<()>;

    /// Waits until the content of a file is on stable storage.
    fn sync(&self, file: &mut Self::File) -> io::Result<()>;

    /// Renames a file, and replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Waits until all changes of names are on stable storage.
    fn sync_names(&self) -> io::Result<()>;
}

/// A directory of a file system.
#[derive(Clone, Debug)]
pub(crate) struct Directory(pub(super) PathBuf);

impl Directory {
    /// The path of a file in this directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Opens the directory itself.
    pub(super) fn handle(&self) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_DIRECTORY)
            .open(&self.0)
    }
}

impl AsRef<Path> for Directory {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl Disk for Directory {
    type File = File;

    fn make(&self) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
    }

    fn read(&self, name: &str, max: u64) -> io::Result<Vec<u8>> {
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(self.path(name))?;
        let mut bytes = Vec::new();
        file.take(max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(self.path(name))
    }

    fn write(&self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        file.write_all(bytes)
    }

    fn sync(&self, file: &mut File) -> io::Result<()> {
        file.sync_all()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.handle()?.sync_all()
    }
}
