//! Reads the text of a configuration file.

use std::{
    io::{self, Read},
    path::Path,
};

use super::{
    document::{FILE_BYTES_MAX, dialect_of},
    tree::Dialect,
};
use crate::keyfile;

/// The warning about a world-writable file.
pub(crate) const EXPOSED: &str =
    "this file is world-writable, so any user can grant themselves access";

/// Reads a regular text file of limited size.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let file = keyfile::open_regular(path)?
        .ok_or_else(|| invalid("it is not a regular file".to_owned()))?;
    text_from(file, path)
}

/// Reads the text of the file at `path`, which may be a pipe. `corosync.conf` may have comments in
/// any character set, everything else must be UTF-8.
///
/// # Errors
/// If it cannot be read, is too long, or is not text.
pub fn text_from(file: impl Read, path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(invalid(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    let not_text = |offset: usize| {
        let byte = offset + 1;
        invalid(format!("it is not UTF-8 text: byte {byte} is wrong"))
    };
    // A NUL is valid UTF-8, but no text has one. UTF-16 has many.
    if let Some(offset) = bytes.iter().position(|byte| *byte == 0) {
        return Err(not_text(offset));
    }
    String::from_utf8(bytes).or_else(|error| {
        let offset = error.utf8_error().valid_up_to();
        let text = text_in_any_set(error.as_bytes());
        match dialect_of(path, &text) {
            Dialect::Conf => Ok(text),
            Dialect::Toml => Err(not_text(offset)),
        }
    })
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// The text with a replacement for each byte that is not UTF-8, except for the non-breaking space
/// of Latin-1: corosync reads that as white space.
fn text_in_any_set(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        let replaced = |byte: &u8| {
            if *byte == 0xA0 {
                ' '
            } else {
                char::REPLACEMENT_CHARACTER
            }
        };
        text.extend(chunk.invalid().iter().map(replaced));
    }
    text
}
