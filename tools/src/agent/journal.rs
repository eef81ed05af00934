//! The files by which a restart or takeover continues after a crash of the agent or a reboot.
//!
//! They are in `/var/lib/corosync-agent`, of which the daemon sees only the directory `status`, and
//! cannot write that.

use std::{fs, io, path::Path};

use serde::{Serialize, de::DeserializeOwned};

use crate::Failure;

/// `None` if the file does not exist.
pub(super) fn load<T: DeserializeOwned>(path: &str) -> Result<Option<T>, Failure> {
    match fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::new(format_args!("cannot read {path}: {error}"))),
        Ok(value) => Ok(Some(value)),
    }
}

pub(super) fn store(path: &str, value: &impl Serialize) -> Result<(), Failure> {
    write(
        path,
        &serde_json::to_string_pretty(value).map_err(Failure::new)?,
    )
}

/// Replaces a file on stable storage. After a failure, it has the old text or the new one.
pub(super) fn write(path: &str, text: &str) -> Result<(), Failure> {
    let directory = Path::new(path).parent().expect("the path is absolute");
    fs::create_dir_all(directory)
        .and_then(|()| durable::replace(Path::new(path), format!("{text}\n").as_bytes(), 0o600))
        .map_err(|error| Failure::new(format_args!("cannot write {path}: {error}")))
}

/// Removes a file if it exists.
pub(super) fn remove(path: impl AsRef<Path>) -> Result<(), Failure> {
    let path = path.as_ref();
    durable::allow_missing(fs::remove_file(path))
        .map_err(|error| Failure::new(format_args!("cannot remove {}: {error}", path.display())))
}
