//! `corosync-keygen`: creates the shared key of a cluster.
//!
//! Creates either a complete key file on stable storage, or none. An existing file is never
//! changed: a node with another key cannot communicate with the other nodes.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Parser;
use zeroize::Zeroizing;

use crate::Failure;

/// Creates the key that the nodes of a cluster use to encrypt and authenticate packets.
#[derive(Debug, Parser)]
#[command(name = "corosync-keygen", version)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    /// The key file to create. An existing file is never overwritten.
    #[arg(
        short = 'k',
        long = "key-file",
        value_name = "FILE",
        default_value = "/etc/corosync/authkey"
    )]
    key_file: PathBuf,

    /// Length of the key in bytes, from 128 to 4096.
    #[arg(short, long, value_name = "BYTES", default_value_t = 256)]
    #[arg(value_parser = clap::value_parser!(u16).range(128..=4096))]
    size: u16,

    /// Ignored. Accepted for compatibility with scripts written for corosync.
    #[arg(short, long)]
    less_secure: bool,

    /// Ignored: the kernel provides the random data. Accepted for compatibility.
    #[arg(short, long, value_name = "FILE")]
    random_file: Option<PathBuf>,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  invalid command line, or no random data
  2  the file exists, or cannot be written";

/// Why no key was created. No file is left behind.
#[derive(Debug, thiserror::Error)]
enum KeygenError {
    #[error("cannot get random data from the kernel: {0}")]
    Random(getrandom::Error),
    #[error(
        "{} already exists and is not overwritten, because nodes may use it; see \"Rotate the \
         cluster key\" in /usr/share/doc/corosync-rs/operations.md",
        .0.display()
    )]
    Exists(PathBuf),
    #[error("cannot create {}: {cause}", path.display())]
    Create { path: PathBuf, cause: io::Error },
    #[error("cannot write {}: {cause}", path.display())]
    Write { path: PathBuf, cause: io::Error },
}

impl KeygenError {
    /// 1 if no file was created, 2 if creating or writing the file failed. corosync's tool
    /// overwrites a key; that would exclude this node from its cluster.
    fn exit_code(&self) -> u8 {
        match self {
            Self::Random(_) => 1,
            Self::Exists(_) | Self::Create { .. } | Self::Write { .. } => 2,
        }
    }
}

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    crate::run(|options: Options| {
        make_key(&options.key_file, usize::from(options.size)).map_err(|error| {
            Failure::with_code(format_args!("corosync-keygen: {error}"), error.exit_code())
        })?;
        // The key exists even if this message cannot be printed.
        let bits = u32::from(options.size) * 8;
        let _ = writeln!(
            io::stdout(),
            "Wrote a new key of {bits} bits to {}.",
            options.key_file.display()
        );
        Ok(0)
    })
}

fn make_key(path: &Path, bytes: usize) -> Result<(), KeygenError> {
    let mut key = Zeroizing::new(vec![0; bytes]);
    getrandom::fill(&mut key).map_err(KeygenError::Random)?;
    let file = create(path)?;
    write(file, path, &key).inspect_err(|_| {
        // Remove the incomplete key; `create` has just created this file.
        let _ = fs::remove_file(path);
    })
}

/// Creates a new file with mode 0400. Does not follow a symbolic link as the last part of the path.
fn create(path: &Path) -> Result<File, KeygenError> {
    let created = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o400)
        .open(path);
    created.map_err(|cause| match cause.kind() {
        io::ErrorKind::AlreadyExists => KeygenError::Exists(path.to_owned()),
        _ => KeygenError::Create {
            path: path.to_owned(),
            cause,
        },
    })
}

/// Writes the key, and waits until the content and the name of the file are on stable storage.
fn write(mut file: File, path: &Path, key: &[u8]) -> Result<(), KeygenError> {
    file.write_all(key)
        .and_then(|()| file.sync_all())
        .and_then(|()| durable::sync_directory(path))
        .map_err(|cause| KeygenError::Write {
            path: path.to_owned(),
            cause,
        })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosync-keygen.8");
    }
}
