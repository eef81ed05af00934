//! The cmap service's messages: the key-value store.
//!
//! The types for keys and values are here too, because clients and the daemon both use them.

pub(crate) mod codec;
mod key_name;
#[cfg(test)]
mod tests;
mod value;

use super::CsError;

pub use key_name::{Key, KeyError, Name};
pub use value::{Kind, Text, Value, ValueError};

/// A client's requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// Sets the value of a key.
    Set {
        /// The key to set.
        key: Name,
        /// The new value. If it is invalid, the reply is [`CsError::InvalidParam`].
        value: Result<Value, ValueError>,
    },
    /// Removes a key.
    Delete {
        /// The key to remove.
        key: Name,
    },
    /// Reads the value of a key.
    Get {
        /// The key to read.
        key: Name,
        /// Size of the client's buffer in bytes. 0 requests only type and length of the value.
        room: u64,
    },
    /// Adds to an integer value.
    AdjustInt {
        /// The key of the integer.
        key: Name,
        /// The number to add. It may be negative.
        step: i32,
    },
    /// Starts an iteration over all keys with this prefix.
    IterInit {
        /// The prefix. If it is empty, the iteration covers all keys.
        prefix: Name,
    },
    /// Requests the next key of an iteration.
    IterNext {
        /// The iteration's handle.
        handle: u64,
    },
    /// Ends an iteration.
    IterFinalize {
        /// The iteration's handle.
        handle: u64,
    },
    /// Starts to report changes.
    TrackAdd {
        /// The key, or a prefix of keys. If it is empty, all keys are tracked.
        name: Name,
        /// Bits of [`track`].
        track_type: i32,
        /// A number that the client chooses. The events contain it.
        instance: u64,
    },
    /// Stops reporting changes.
    TrackDelete {
        /// The tracker's handle.
        handle: u64,
    },
    /// Selects the map for all later requests of this connection.
    SetCurrentMap {
        /// The number of a [`MapId`].
        map: i32,
    },
}

/// The daemon's replies.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The reply to [`Request::Set`].
    Set(CsError),
    /// The reply to [`Request::Delete`].
    Delete(CsError),
    /// The reply to [`Request::Get`].
    Get(Result<Found, CsError>),
    /// The reply to [`Request::AdjustInt`].
    AdjustInt(CsError),
    /// The reply to [`Request::IterInit`]: the iteration's handle.
    IterInit(Result<u64, CsError>),
    /// The reply to [`Request::IterNext`].
    IterNext(Result<Entry, CsError>),
    /// The reply to [`Request::IterFinalize`].
    IterFinalize(CsError),
    /// The reply to [`Request::TrackAdd`]: the tracker's handle.
    TrackAdd(Result<u64, CsError>),
    /// The reply to [`Request::TrackDelete`]: the number that the client chose for this tracker.
    TrackDelete(Result<u64, CsError>),
    /// The reply to [`Request::SetCurrentMap`].
    SetCurrentMap(CsError),
}

/// The result of reading a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Found {
    /// The client requested only type and length.
    Size {
        /// The value's type.
        kind: Kind,
        /// The value's length in bytes. A string includes its terminating zero.
        bytes: u64,
    },
    /// The value itself.
    Value(Value),
}

/// One entry of an iteration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The type of the key's value.
    pub kind: Kind,
    /// The value's length in bytes. A string includes its terminating zero.
    pub bytes: u64,
}

/// A change of a tracked key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// The number that the client chose for this tracker.
    pub instance: u64,
    /// The key that changed.
    pub key: Key,
    /// The kind of change, with the values.
    pub change: Change,
}

/// A change of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// The key was created with this value.
    Added(Value),
    /// The value has changed.
    Modified {
        /// The value before the change.
        old: Value,
        /// The value after the change.
        new: Value,
    },
    /// The key was removed. This was its last value.
    Deleted(Value),
}

impl Change {
    /// The bit of [`track`] that enables reports of this change.
    pub const fn bit(&self) -> i32 {
        match self {
            Self::Added(_) => track::ADD,
            Self::Modified { .. } => track::MODIFY,
            Self::Deleted(_) => track::DELETE,
        }
    }

    /// The value before the change.
    pub const fn old_value(&self) -> Option<&Value> {
        match self {
            Self::Added(_) => None,
            Self::Modified { old, .. } | Self::Deleted(old) => Some(old),
        }
    }

    /// The value after the change.
    pub const fn new_value(&self) -> Option<&Value> {
        match self {
            Self::Added(new) | Self::Modified { new, .. } => Some(new),
            Self::Deleted(_) => None,
        }
    }
}

/// The bits of a tracker's type. The first three are also the event codes.
pub mod track {
    /// Report removed keys.
    pub const DELETE: i32 = 1;
    /// Report changed values.
    pub const MODIFY: i32 = 2;
    /// Report new keys.
    pub const ADD: i32 = 4;
    /// The name is a prefix: track all keys that start with it.
    pub const PREFIX: i32 = 8;
    /// All bits.
    pub const ALL: i32 = DELETE | MODIFY | ADD | PREFIX;
}

/// The maps that a connection can select.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[repr(i32)]
pub enum MapId {
    /// The configuration and the state of the cluster.
    #[default]
    Icmap = 0,
    /// Statistics.
    Stats = 1,
}

impl MapId {
    /// The map with this number.
    pub const fn from_number(number: i32) -> Option<Self> {
        match number {
            0 => Some(Self::Icmap),
            1 => Some(Self::Stats),
            _ => None,
        }
    }
}
