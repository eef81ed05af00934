//! The evs service's messages: extended virtual synchrony for clients.
//!
//! The layouts are those of corosync's evs service over libqb (version 1.99, the last one that had
//! it), with two additions. A configuration change also contains its kind and its ring id, in bytes
//! that were always zero before. Clients that do not know this read the same fields as before. And
//! the requests from id 5 on let a client multicast without waiting for replies.

pub(crate) mod codec;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::{CsError, RingId};

/// A group's key: 32 bytes, all of which are significant.
#[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Group(pub [u8; Self::BYTES]);

impl Group {
    /// Length of a key in bytes.
    pub const BYTES: usize = 32;

    /// The key that starts with these bytes and is padded with zeros, as C initialises an array
    /// from a string. `None` if there are more than [`Self::BYTES`] bytes.
    pub fn new(name: &[u8]) -> Option<Self> {
        let mut key = [0; Self::BYTES];
        key.get_mut(..name.len())?.copy_from_slice(name);
        Some(Self(key))
    }
}

impl std::fmt::Display for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let end = self
            .0
            .iter()
            .rposition(|&byte| byte != 0)
            .map_or(0, |last| last + 1);
        write!(
            f,
            "{}",
            self.0.get(..end).unwrap_or_default().escape_ascii()
        )
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{self}\"")
    }
}

/// Largest payload of a message. With the keys of 50 groups, a request still fits into
/// [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX).
pub const PAYLOAD_BYTES_MAX: usize = 1_048_576 - 2048;

/// Largest number of groups in one request.
pub const CALL_GROUPS_MAX: usize = 50;

/// Size of the node lists in messages, in entries.
const LIST_SLOTS: usize = 384;

/// Largest number of nodes in a list. A ring has fewer nodes, and the ring id takes the last 4
/// entries of the last list.
pub const MEMBERS_MAX: usize = LIST_SLOTS - 4;

/// A client's requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// Id 0: deliver messages to these groups too.
    Join {
        /// The groups to join.
        groups: Vec<Group>,
    },
    /// Id 1: stop the delivery of messages to these groups.
    Leave {
        /// The groups to leave.
        groups: Vec<Group>,
    },
    /// Id 2: send a message to all groups that this connection has joined.
    MulticastJoined {
        /// 0 unordered, 1 fifo, 2 agreed, 3 safe.
        guarantee: u32,
        /// The payload.
        message: Bytes,
    },
    /// Id 3: send a message to the listed groups.
    MulticastGroups {
        /// As in [`Request::MulticastJoined`].
        guarantee: u32,
        /// The groups that receive the message.
        groups: Vec<Group>,
        /// The payload.
        message: Bytes,
    },
    /// Id 4: request the members of the latest configuration.
    MembershipGet,
    /// Id 5: ask whether this client may use the next two requests. They have no reply that could
    /// report a missing right, or a daemon that does not know them. A client is disconnected when
    /// it loses the right, so it asks once.
    StreamCheck,
    /// Id 6: as [`Request::MulticastJoined`], without a reply. An invalid message is dropped.
    StreamJoined {
        /// As in [`Request::MulticastJoined`].
        guarantee: u32,
        /// The payload.
        message: Bytes,
    },
    /// Id 7: the same for [`Request::MulticastGroups`].
    StreamGroups {
        /// As in [`Request::MulticastJoined`].
        guarantee: u32,
        /// The groups that receive the message.
        groups: Vec<Group>,
        /// The payload.
        message: Bytes,
    },
}

impl Request {
    /// Whether the request sends a message.
    pub fn is_multicast(&self) -> bool {
        matches!(
            self,
            Self::MulticastJoined { .. } | Self::MulticastGroups { .. }
        ) || !self.has_reply()
    }

    /// Whether the client waits for a reply.
    pub fn has_reply(&self) -> bool {
        !matches!(self, Self::StreamJoined { .. } | Self::StreamGroups { .. })
    }
}

/// A multicast with borrowed payload. It is encoded as a [`Request::MulticastJoined`] or
/// [`Request::MulticastGroups`], without a copy of the payload.
#[derive(Clone, Copy, Debug)]
pub struct Multicast<'a> {
    guarantee: u32,
    groups: Option<&'a [Group]>,
    pieces: &'a [&'a [u8]],
    has_reply: bool,
}

impl<'a> Multicast<'a> {
    /// Sends to all groups that the connection has joined. The message is the concatenation of all
    /// pieces.
    pub fn joined(guarantee: u32, pieces: &'a [&'a [u8]]) -> Self {
        Self {
            guarantee,
            groups: None,
            pieces,
            has_reply: true,
        }
    }

    /// Sends to these groups. The message is the concatenation of all pieces.
    pub fn to(guarantee: u32, groups: &'a [Group], pieces: &'a [&'a [u8]]) -> Self {
        Self {
            guarantee,
            groups: Some(groups),
            pieces,
            has_reply: true,
        }
    }

    /// The same as a [`Request::StreamJoined`] or [`Request::StreamGroups`].
    #[must_use]
    pub fn streamed(self) -> Self {
        Self {
            has_reply: false,
            ..self
        }
    }

    /// Length of the payload in bytes.
    pub fn payload_bytes(&self) -> usize {
        self.pieces
            .iter()
            .fold(0, |sum: usize, piece| sum.saturating_add(piece.len()))
    }
}

/// The daemon's replies.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The result of [`Request::Join`].
    Join(CsError),
    /// The result of [`Request::Leave`].
    Leave(CsError),
    /// The result of [`Request::MulticastJoined`].
    MulticastJoined(CsError),
    /// The result of [`Request::MulticastGroups`].
    MulticastGroups(CsError),
    /// The result of [`Request::StreamCheck`].
    StreamCheck(CsError),
    /// The latest configuration, transitional or regular.
    MembershipGet {
        /// The id of the daemon's node.
        local: u32,
        /// The ids of the configuration's nodes, in ascending order.
        members: Vec<u32>,
    },
}

/// Events that the daemon sends to clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// Id 0: a message to one or more of the client's groups.
    Deliver {
        /// The sender's node id.
        nodeid: u32,
        /// The payload.
        message: Bytes,
    },
    /// Id 1: a configuration change, in order with the messages.
    Configuration(Configuration),
}

/// A configuration, and its differences from the previous one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Configuration {
    /// Regular or transitional.
    pub kind: ConfigurationKind,
    /// The ring of the messages that follow. For a transitional configuration this is the old ring,
    /// for a regular configuration the new one.
    pub ring: RingId,
    /// The ids of its nodes, in ascending order.
    pub members: Vec<u32>,
    /// Nodes of the previous configuration that are not in this one. Only a transitional
    /// configuration has them.
    pub left: Vec<u32>,
    /// Nodes that were not in the previous configuration. Only a regular configuration has them.
    pub joined: Vec<u32>,
}

/// The kind of a configuration.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[repr(u32)]
pub enum ConfigurationKind {
    /// The daemon does not send the kind. This is the case for corosync itself.
    #[default]
    Unknown = 0,
    /// A regular configuration: a new ring.
    Regular = 1,
    /// The members that go from the old ring to the next one together. The messages that follow are
    /// the last ones of the old ring.
    Transitional = 2,
}

impl ConfigurationKind {
    /// The kind with this number.
    pub const fn from_number(number: u32) -> Self {
        match number {
            1 => Self::Regular,
            2 => Self::Transitional,
            _ => Self::Unknown,
        }
    }
}
