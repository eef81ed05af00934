//! The quorum service's messages: whether this partition of the cluster is quorate, and its
//! members.

pub(crate) mod codec;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use zerocopy_derive::TryFromBytes;

use super::{CsError, RingId};

/// A client's requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Request {
    /// Id 0: request whether this node's partition is quorate.
    GetQuorate,
    /// Id 1: start to report changes.
    TrackStart {
        /// The reports that the client requests.
        flags: TrackFlags,
    },
    /// Id 2: stop reporting changes.
    TrackStop,
    /// Id 3: request whether a quorum provider is configured.
    GetType,
    /// Id 4: as [`Self::GetType`], and select the events that this client receives from now on.
    ModelGetType {
        /// 0 or 1, see [`Event`].
        model: u32,
    },
}

/// The reports that a tracking client requests. votequorum uses the same flags.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TrackFlags(pub u32);

impl TrackFlags {
    /// Report the current state once.
    pub const CURRENT: Self = Self(1);
    /// Report the current state once, and then all changes.
    pub const CHANGES: Self = Self(2);
    /// Report only changes.
    pub const CHANGES_ONLY: Self = Self(4);

    /// Whether the client receives the current state at once.
    pub const fn wants_current(self) -> bool {
        self.0 & (Self::CURRENT.0 | Self::CHANGES.0) != 0
    }

    /// Whether the client receives changes.
    pub const fn wants_changes(self) -> bool {
        self.0 & (Self::CHANGES.0 | Self::CHANGES_ONLY.0) != 0
    }
}

/// Whether a quorum provider is configured.
#[derive(Clone, Copy, Debug, Eq, PartialEq, TryFromBytes)]
#[repr(u32)]
pub enum QuorumType {
    /// There is no provider: every node is always quorate.
    Free = 0,
    /// votequorum is the provider.
    Set = 1,
}

/// The daemon's replies.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The reply to [`Request::GetQuorate`].
    GetQuorate {
        /// Whether the partition is quorate.
        quorate: bool,
    },
    /// The reply to [`Request::TrackStart`]. `Exist` if the client is already tracking. A requested
    /// report of the current state is sent in both cases.
    TrackStart(CsError),
    /// The reply to [`Request::TrackStop`]. Always `Ok`.
    TrackStop(CsError),
    /// The reply to [`Request::GetType`].
    GetType(QuorumType),
    /// `InvalidParam` if the model does not exist.
    ModelGetType(Result<QuorumType, CsError>),
}

/// Events for tracking clients. A client must receive only events of its model: an event of the
/// other one would break its connection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// Id 3, model 0: quorum or the members have changed.
    Notification {
        /// Whether the partition is quorate.
        quorate: bool,
        /// The sequence number of the ring.
        ring_seq: u64,
        /// The ids of the ring's nodes.
        members: Arc<[u32]>,
    },
    /// Id 6, model 1: quorum or the members have changed.
    QuorumNotification {
        /// Whether the partition is quorate.
        quorate: bool,
        /// The id of the ring.
        ring: RingId,
        /// The ids of the ring's nodes.
        members: Arc<[u32]>,
    },
    /// Id 7, model 1: the members have changed. The effect on quorum is reported later, in a
    /// [`Self::QuorumNotification`].
    NodeListNotification {
        /// The id of the ring.
        ring: RingId,
        /// The ids of the ring's nodes.
        members: Arc<[u32]>,
        /// Nodes that were not in the previous ring.
        joined: Arc<[u32]>,
        /// Nodes of the previous ring that are not in this one.
        left: Arc<[u32]>,
    },
}
