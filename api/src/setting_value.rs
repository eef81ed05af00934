//! The value of a configuration key, as a node uses it.

use std::{fmt, net::SocketAddr, time::Duration};

use serde::{Deserialize, Serialize};

/// The value of a configuration key, after defaults and the rules between keys were applied.
///
/// Nodes exchange and hash these values, with the position of the variant as its tag. So a new
/// variant goes last. The `Display` text is only for people, and may be reworded.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum SettingValue {
    /// On or off.
    Boolean(bool),
    /// An integer of any width.
    Number(i128),
    /// A timeout or an interval.
    Time(Duration),
    /// A name, or a keyword of the configuration file.
    Text(String),
    /// Node ids, in an order that matters.
    Nodes(Vec<u32>),
    /// An IP address with a port.
    Address(SocketAddr),
    /// The fingerprint of a cluster key. The key cannot be derived from it.
    KeyFingerprint(u64),
    /// The hash of a list.
    ListHash(u64),
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(truth) => truth.fmt(f),
            Self::Number(number) => number.fmt(f),
            Self::Time(time) => write!(f, "{} ms", time.as_millis()),
            Self::Text(text) => text.fmt(f),
            Self::Nodes(nodes) => write!(f, "{nodes:?}"),
            Self::Address(address) => address.fmt(f),
            Self::KeyFingerprint(key) => write!(f, "a key with fingerprint {key:016x}"),
            Self::ListHash(hash) => write!(f, "a list with hash {hash:016x}"),
        }
    }
}
