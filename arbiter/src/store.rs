//! The state directory: the files `KEY-ID.invitation` and `KEY-ID.record` for each cluster, and one
//! file for testing the disk. Grants are never stored.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File},
    io::{self, Read as _, Write as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown},
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use arbiter::Invitation;
use protocol::arbiter::{ArbiterKeyId, Side};
use rustix::{
    fs::{Access, Dir, Mode, OFlags},
    io::Errno,
};
use zeroize::Zeroizing;

use crate::record_file::{self, RecordError};

/// The directory. It need not exist.
#[derive(Clone, Debug)]
pub(crate) struct Store(pub(crate) PathBuf);

/// The invitations in the directory, and what is wrong with its other files of that kind.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) invitations: Vec<Invitation>,
    pub(crate) errors: Vec<String>,
}

/// Why a cluster's record cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordFault {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] RecordError),
}

const EXTENSION: &str = "invitation";

impl Store {
    /// The content, sorted by cluster name.
    pub(crate) fn read(&self) -> io::Result<Stored> {
        let mut stored = Stored::default();
        let directory = match open_to_read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(stored),
            directory => directory?,
        };
        for entry in Dir::new(directory)? {
            let path = self
                .0
                .join(OsStr::from_bytes(entry?.file_name().to_bytes()));
            if path
                .extension()
                .is_some_and(|extension| extension == EXTENSION)
            {
                match read_file(&path) {
                    Ok(invitation) => stored.invitations.push(invitation),
                    Err(error) => stored.errors.push(format!("{}: {error}", path.display())),
                }
            }
        }
        stored
            .invitations
            .sort_by_key(|it| (it.cluster().to_owned(), it.key.id()));
        Ok(stored)
    }

    /// Stores an invitation atomically and durably. Only the owner of the directory can read it.
    pub(crate) fn add(&self, invitation: &Invitation) -> io::Result<()> {
        let directory = self.open()?;
        let path = self.path(invitation);
        // A record from an earlier membership may name nodes that have missed changes since.
        if !path.exists() {
            self.remove_record(invitation.key.id())?;
        }
        durable::replace_with(&path, invitation.to_text().as_bytes(), |file| {
            if !rustix::process::geteuid().is_root() {
                return Ok(());
            }
            // The service runs as the owner of the directory.
            let owner = directory.metadata()?;
            fchown(file, Some(owner.uid()), Some(owner.gid()))
        })
    }

    pub(crate) fn remove(&self, invitation: &Invitation) -> io::Result<()> {
        fs::remove_file(self.path(invitation))?;
        self.remove_record(invitation.key.id())?;
        self.open()?.sync_all()
    }

    /// The current nodes of a cluster. There are none without a file.
    pub(crate) fn read_record(&self, key: ArbiterKeyId) -> Result<Side, RecordFault> {
        let file = match open_to_read(&self.record_path(key)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Side::new()),
            file => file?,
        };
        let mut bytes = Vec::new();
        file.take(record_file::BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(record_file::decode(key, &bytes)?)
    }

    /// Stores them durably.
    pub(crate) fn write_record(&self, key: ArbiterKeyId, current: &Side) -> io::Result<()> {
        let text = record_file::encode(key, current);
        overwrite(&self.record_path(key), text.as_bytes())
    }

    /// Whether the record has these nodes, and the kernel would permit a change. It writes nothing.
    pub(crate) fn has_writable_record(&self, key: ArbiterKeyId, current: &Side) -> bool {
        self.read_record(key).is_ok_and(|read| read == *current)
            && rustix::fs::access(self.record_path(key), Access::WRITE_OK).is_ok()
    }

    /// Writes a file of no importance in the same way as a record.
    pub(crate) fn test_disk(&self) -> io::Result<()> {
        let path = self.test_path();
        let text = b"corosync-arbiter writes this file once an hour, to test the disk.\n";
        // The fault may be in the file itself, such as its owner, so the next test gets a new one.
        overwrite(&path, text).inspect_err(|_| drop(fs::remove_file(&path)))
    }

    pub(crate) fn test_path(&self) -> PathBuf {
        self.0.join("disk-test")
    }

    fn remove_record(&self, key: ArbiterKeyId) -> io::Result<()> {
        durable::allow_missing(fs::remove_file(self.record_path(key)))
    }

    pub(crate) fn record_path(&self, key: ArbiterKeyId) -> PathBuf {
        self.0.join(format!("{key}.record"))
    }

    /// Keeps other processes from serving these keys while the result lives: two arbiters with one
    /// key could vote for both sides. `None` if another process serves them.
    pub(crate) fn lock(&self) -> io::Result<Option<File>> {
        let directory = self.open()?;
        // `is_served` holds the lock for a moment.
        for _ in 0..20 {
            match directory.try_lock() {
                Ok(()) => return Ok(Some(directory)),
                Err(fs::TryLockError::WouldBlock) => thread::sleep(Duration::from_millis(50)),
                Err(fs::TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    pub(crate) fn is_served(&self) -> bool {
        File::open(&self.0)
            .is_ok_and(|it| matches!(it.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// The message for an error of the other methods.
    pub(crate) fn explain(&self, error: &io::Error) -> String {
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => "; run this as root, or choose another --state-dir",
            _ => "",
        };
        format!("cannot use {}: {error}{hint}", self.0.display())
    }

    fn open(&self) -> io::Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)?;
        File::open(&self.0)
    }

    fn path(&self, invitation: &Invitation) -> PathBuf {
        self.0.join(format!("{}.{EXTENSION}", invitation.key.id()))
    }
}

/// Writes the start of a file, and syncs it. That takes one sync, unless the file is new.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    let is_new = file.metadata()?.len() == 0;
    file.write_all(bytes)?;
    file.sync_data()?;
    if is_new {
        durable::sync_directory(path)?;
    }
    Ok(())
}

/// Opens a file or directory so that reading keeps its access time. The service reads every second,
/// and some file systems would store each new time.
fn open_to_read(path: &Path) -> io::Result<File> {
    let open = |flags| rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty());
    let descriptor = match open(OFlags::RDONLY | OFlags::NOATIME) {
        // Only the owner may ask for that.
        Err(Errno::PERM) => open(OFlags::RDONLY),
        result => result,
    };
    Ok(descriptor?.into())
}

fn read_file(path: &Path) -> io::Result<Invitation> {
    let mut text = Zeroizing::new(String::with_capacity(2 * invitation::TEXT_BYTES_MAX));
    open_to_read(path)?
        .take(invitation::TEXT_BYTES_MAX as u64 + 1)
        .read_to_string(&mut text)?;
    Invitation::from_text(&text).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use protocol::arbiter::ArbiterKey;

    use super::*;

    #[test]
    fn invitations_are_private_and_a_damaged_file_hides_no_other() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store(directory.path().join("state"));
        let invitation = Invitation::new("../shop", ArbiterKey::new(Zeroizing::new([1; 32])));
        store.add(&invitation).expect("stored");
        assert_eq!(
            fs::metadata(store.path(&invitation))
                .expect("a file")
                .mode()
                & 0o777,
            0o600
        );
        fs::write(store.0.join("other.invitation"), "nonsense").expect("written");
        let stored = store.read().expect("readable");
        assert_eq!(
            (&stored.invitations[..], stored.errors.len()),
            (std::slice::from_ref(&invitation), 1)
        );
        store.remove(&invitation).expect("removed");
        assert!(store.read().expect("readable").invitations.is_empty());
    }

    #[test]
    fn a_record_lasts_as_long_as_its_invitation_and_damage_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store(directory.path().to_owned());
        let invitation = Invitation::new("shop", ArbiterKey::new(Zeroizing::new([1; 32])));
        let key = invitation.key.id();
        let current: Side = protocol::NodeId::new(2).into_iter().collect();
        store.add(&invitation).expect("stored");
        assert_eq!(store.read_record(key).expect("no file"), Side::new());
        store.write_record(key, &current).expect("stored");
        store.add(&invitation).expect("joined again");
        assert_eq!(store.read_record(key).expect("intact"), current);

        fs::write(store.record_path(key), "").expect("written");
        assert!(matches!(
            store.read_record(key),
            Err(RecordFault::Content(RecordError::Damaged))
        ));

        // The service has written once more before it has noticed the `leave`.
        store.remove(&invitation).expect("removed");
        assert!(!store.record_path(key).exists());
        store.write_record(key, &current).expect("stored");
        store.add(&invitation).expect("stored");
        assert_eq!(store.read_record(key).expect("no file"), Side::new());
    }

    #[test]
    fn only_one_process_serves_a_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store(directory.path().to_owned());
        assert!(!store.is_served());
        let lock = store.lock().expect("no error");
        assert!(lock.is_some() && store.is_served());
        assert!(store.lock().expect("no error").is_none());
    }
}
