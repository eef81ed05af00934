//! Keys, and the names that clients send as keys.

use std::{
    borrow::{Borrow, Cow},
    fmt,
};

/// A cmap key: 3 to 255 bytes of `a-z A-Z 0-9 . _ - / :`. Keys are ordered by bytes.
#[derive(Clone, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Key(Cow<'static, str>);

/// Why a name is not a valid key.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum KeyError {
    /// The name is too short or too long.
    #[error(
        "a key has {} to {} bytes, not {bytes}",
        Key::BYTES_MIN,
        Key::BYTES_MAX
    )]
    Length {
        /// The name's length in bytes.
        bytes: usize,
    },
    /// The name contains a byte that is not allowed in a key.
    #[error("byte {byte:#04x} at position {position} is not allowed in a key")]
    Byte {
        /// The byte found.
        byte: u8,
        /// Its position, counted from 0.
        position: usize,
    },
}

impl Key {
    /// Length of the shortest key in bytes.
    pub const BYTES_MIN: usize = 3;

    /// Length of the longest key in bytes.
    pub const BYTES_MAX: usize = 255;

    /// The key with this name.
    ///
    /// # Errors
    /// The name is not a valid key.
    pub fn new(name: impl Into<Cow<'static, str>>) -> Result<Self, KeyError> {
        let name = name.into();
        check(name.as_bytes()).map(|()| Self(name))
    }

    /// A key that is hard-coded in the program.
    ///
    /// # Panics
    /// If the name is not a valid key. In a constant, this is a compile error.
    pub const fn constant(name: &'static str) -> Self {
        assert!(
            check(name.as_bytes()).is_ok(),
            "the name is not a valid key"
        );
        Self(Cow::Borrowed(name))
    }

    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

const fn check(name: &[u8]) -> Result<(), KeyError> {
    if name.len() < Key::BYTES_MIN || name.len() > Key::BYTES_MAX {
        return Err(KeyError::Length { bytes: name.len() });
    }
    let mut position = 0;
    while position < name.len() {
        let byte = name[position];
        if !byte.is_ascii_alphanumeric() && !matches!(byte, b'.' | b'_' | b'-' | b'/' | b':') {
            return Err(KeyError::Byte { byte, position });
        }
        position += 1;
    }
    Ok(())
}

impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

/// A name that a client sends as a key: up to 256 arbitrary bytes. It can be a key, the prefix of
/// keys, or invalid.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Name(Vec<u8>);

impl Name {
    /// Length of the longest name in bytes.
    pub const BYTES_MAX: usize = 256;

    /// The name, truncated to [`Self::BYTES_MAX`] bytes. A name of that length is never a valid
    /// key.
    pub fn new(name: &[u8]) -> Self {
        Self(name.get(..Self::BYTES_MAX).unwrap_or(name).to_vec())
    }

    /// The bytes of the name.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The key with this name.
    ///
    /// # Errors
    /// The name is not a valid key.
    pub fn key(&self) -> Result<Key, KeyError> {
        check(&self.0)?;
        Ok(Key(Cow::Owned(
            self.0.iter().copied().map(char::from).collect(),
        )))
    }

    /// The name as text. `None` if it is not UTF-8, and thus neither a key nor a prefix of one.
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }
}

impl From<&Key> for Name {
    fn from(key: &Key) -> Self {
        Self::new(key.as_str().as_bytes())
    }
}

impl From<&str> for Name {
    fn from(name: &str) -> Self {
        Self::new(name.as_bytes())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}
