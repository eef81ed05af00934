//! The key file, with arbitrary content and permissions.

use std::{
    fs::Permissions, io::Write, os::fd::AsRawFd, os::unix::fs::PermissionsExt, path::PathBuf,
};

use config::keyfile::{KEY_BYTES_MAX, KEY_BYTES_MIN, KeyFileError, read};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::input::Input;

/// The first two bytes are the permissions. The third one is the number of times that the rest is
/// repeated.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let (mode, times) = (u32::from(input.u16()) & 0o777, usize::from(input.u8()));
    let content = input.0.repeat(times);
    let mut file = std::fs::File::from(memfd_create("key", MemfdFlags::CLOEXEC).expect("memory"));
    file.write_all(&content).expect("memory");
    file.set_permissions(Permissions::from_mode(mode))
        .expect("it is ours");
    match read(&PathBuf::from(format!(
        "/proc/self/fd/{}",
        file.as_raw_fd()
    ))) {
        Ok(key) => {
            assert_eq!(*key.key.0, content[..content.len().min(KEY_BYTES_MAX)]);
            assert!(content.len() >= KEY_BYTES_MIN);
            assert_eq!(key.exposure.is_some(), mode & 0o077 != 0);
        }
        Err(KeyFileError::Size { bytes }) => {
            assert_eq!(usize::try_from(bytes), Ok(content.len()));
            assert!(content.len() < KEY_BYTES_MIN);
        }
        // The owner has no read permission. For root, the file is readable nevertheless.
        Err(KeyFileError::Io(_)) => assert_eq!(mode & 0o400, 0),
        Err(error) => panic!("{error}"),
    }
}
