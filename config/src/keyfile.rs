//! Reads the file with the cluster's shared key, and writes that of a new node. A running daemon
//! replaces it by `services::store`.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use durable::{allow_missing, with_ending};
use protocol::{
    crypto::{ClusterKey, ClusterSecret, Fingerprint, Protection},
    links::LinkSettings,
};
use zeroize::Zeroizing;

/// Minimum length of a key, in bytes.
pub const KEY_BYTES_MIN: usize = LinkSettings::KEY_BYTES_MIN;

/// Length of a new key in bytes, the same as that of corosync-keygen.
pub const KEY_BYTES: usize = 256;

/// The name of the key file in the configuration directory.
pub const NAME: &str = "authkey";
/// Maximum length of a key, in bytes. The rest of a longer file is ignored.
pub const KEY_BYTES_MAX: usize = LinkSettings::KEY_BYTES_MAX;

/// Why a key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// It cannot be opened or read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// It is a directory, a device, a pipe or a socket.
    #[error("it is not a regular file")]
    NotRegular,
    /// It is too short.
    #[error("it has {bytes} bytes, but must have at least {KEY_BYTES_MIN}")]
    Size {
        /// Size of the file in bytes.
        bytes: u64,
    },
}

/// A key, and who else can get it from its file.
#[derive(Debug)]
pub struct KeyFile {
    /// The shared key.
    pub key: ClusterKey,
    /// `None` if the file is private.
    pub exposure: Option<KeyExposure>,
}

/// Who can read or change a key file, apart from root and the user of this process.
///
/// This is only a warning. Other programs write such files for corosync, and a node that refuses to
/// start does not make its key secret again.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum KeyExposure {
    /// All users can. The value is the mode of the file.
    #[error("is accessible to all users (mode {0:04o}), although it is a secret")]
    AllUsers(u32),
    /// Its owner can. The value is the user id.
    #[error("belongs to user {0}, not to root")]
    Owner(u32),
    /// Its group can. The value is the mode of the file.
    #[error("is accessible to its group (mode {0:04o})")]
    Group(u32),
}

impl KeyExposure {
    /// The widest exposure of a file with these permission bits and this owner.
    pub fn of(mode: u32, uid: u32) -> Option<Self> {
        if mode & 0o007 != 0 {
            Some(Self::AllUsers(mode))
        } else if uid != 0 && uid != rustix::process::geteuid().as_raw() {
            Some(Self::Owner(uid))
        } else if mode & 0o070 != 0 {
            Some(Self::Group(mode))
        } else {
            None
        }
    }
}

/// The path as text, if all users can read that file.
pub fn path_if_exposed(path: &Path) -> Option<String> {
    let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|it| it.mode() & bit != 0);
    let path = path.canonicalize().ok()?;
    let is_reachable = path.ancestors().skip(1).all(|it| allows(it, 0o001));
    (is_reachable && allows(&path, 0o004)).then(|| path.display().to_string())
}

/// Reads a key file. The buffer is zeroized when the key is dropped. The key is never printed.
///
/// # Errors
/// See [`KeyFileError`].
pub fn read(path: &Path) -> Result<KeyFile, KeyFileError> {
    let mut file = open_regular(path)?.ok_or(KeyFileError::NotRegular)?;
    let metadata = file.metadata()?;
    let key = read_key(&mut file)?;
    Ok(KeyFile {
        key: ClusterKey(key),
        exposure: KeyExposure::of(metadata.mode() & 0o7777, metadata.uid()),
    })
}

/// Opens a file for reading. `None` if it is not a regular file. Does not block on a FIFO.
pub(crate) fn open_regular(path: &Path) -> io::Result<Option<File>> {
    let flags = rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOCTTY;
    let flags = i32::try_from(flags.bits()).unwrap_or_default();
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(flags)
        .open(path)?;
    let regular = file.metadata()?.is_file();
    Ok(regular.then_some(file))
}

fn read_key(file: &mut File) -> Result<Zeroizing<Vec<u8>>, KeyFileError> {
    // One allocation of the maximum size: a growing buffer would leave copies of the key in freed
    // memory.
    let mut key = Zeroizing::new(vec![0; KEY_BYTES_MAX]);
    let mut len = 0;
    while let Some(free) = key.get_mut(len..).filter(|free| !free.is_empty()) {
        match file.read(free) {
            Ok(0) => break,
            Ok(more) => len += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    if len < KEY_BYTES_MIN {
        return Err(KeyFileError::Size { bytes: len as u64 });
    }
    key.truncate(len);
    Ok(key)
}

/// The file for a new key beside the key file `path`: its name ends in `.new`.
fn offered(path: &Path) -> PathBuf {
    with_ending(path, ".new")
}

/// Writes the key file of a new node. The key of another cluster is kept beside it. `pending`: what
/// is [`stored`] on the inviting node, or nothing. An absent node may use that key.
///
/// # Errors
/// If it cannot be written.
pub fn create(path: &Path, key: &ClusterKey, pending: &[u8]) -> io::Result<()> {
    if !pending.is_empty() {
        durable::replace(&offered(path), pending, MODE)?;
    }
    if has(path, key) {
        return Ok(());
    }
    allow_missing(fs::rename(path, with_ending(path, ".old")))?;
    durable::replace(path, &key.0, MODE)
}

/// The encrypted key of an unfinished rotation. `None` if there is nothing.
pub fn stored(path: &Path) -> Option<Vec<u8>> {
    const WRAPPED_BYTES_MAX: u64 = 2 * KEY_BYTES_MAX as u64;
    let mut wrapped = Vec::new();
    open_regular(&offered(path))
        .ok()??
        .take(WRAPPED_BYTES_MAX)
        .read_to_end(&mut wrapped)
        .ok()?;
    Some(wrapped)
}

/// Whether a file contains this key.
pub fn has(path: &Path, key: &ClusterKey) -> bool {
    let file = open_regular(path).ok().flatten();
    file.and_then(|mut file| read_key(&mut file).ok())
        .is_some_and(|stored| stored == key.0)
}

/// The permissions of a key file.
pub const MODE: u32 = 0o400;

/// The fingerprint of the key in a file, for a cluster with this name.
///
/// # Errors
/// See [`KeyFileError`].
pub fn fingerprint(path: &Path, cluster_name: &str) -> Result<Fingerprint, KeyFileError> {
    let protection = Protection::Aes256Gcm(read(path)?.key);
    Ok(ClusterSecret::new(&protection, cluster_name).fingerprint())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn key_file(directory: &tempfile::TempDir, bytes: usize, mode: u32) -> PathBuf {
        let path = directory.path().join("authkey");
        fs::write(&path, vec![7; bytes]).expect("the directory is ours");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("the file is ours");
        path
    }

    #[test]
    fn a_key_comes_back_whole_and_is_not_printed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = read(&key_file(&directory, 256, 0o400)).expect("a good key");
        assert_eq!(*file.key.0, vec![7; 256]);
        assert_eq!(file.exposure, None);
        assert_eq!(
            format!("{file:?}"),
            "KeyFile { key: ClusterKey(..), exposure: None }"
        );
    }

    #[test]
    fn only_a_short_key_is_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (bytes, good) in [
            (0, false),
            (31, false),
            (32, true),
            (4096, true),
            (4097, true),
            (100_000, true),
        ] {
            let result = read(&key_file(&directory, bytes, 0o600));
            assert_eq!(result.is_ok(), good, "{bytes} bytes: {result:?}");
            if let Err(error) = result {
                assert!(
                    error
                        .to_string()
                        .starts_with(&format!("it has {bytes} bytes")),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn a_key_that_others_can_read_is_used_and_reported() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let exposure = |mode| {
            read(&key_file(&directory, 64, mode))
                .expect("usable")
                .exposure
        };
        assert_eq!(exposure(0o644), Some(KeyExposure::AllUsers(0o644)));
        assert_eq!(exposure(0o640), Some(KeyExposure::Group(0o640)));
        assert_eq!(
            KeyExposure::of(0o600, 43_210),
            Some(KeyExposure::Owner(43_210))
        );
    }

    #[test]
    fn what_is_no_file_is_refused_without_waiting() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert!(matches!(
            read(directory.path()),
            Err(KeyFileError::NotRegular)
        ));
        assert!(matches!(
            read(Path::new("/dev/zero")),
            Err(KeyFileError::NotRegular)
        ));
        let pipe = directory.path().join("pipe");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::FileType::Fifo,
            0o600.into(),
            0,
        )
        .expect("the directory is ours");
        assert!(matches!(read(&pipe), Err(KeyFileError::NotRegular)));
        assert!(matches!(
            read(&directory.path().join("none")),
            Err(KeyFileError::Io(_))
        ));
    }
}
