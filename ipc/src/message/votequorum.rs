//! The votequorum service's messages: votes, expected votes and the quorum device.

pub(crate) mod codec;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use zerocopy_derive::TryFromBytes;

pub use super::quorum::TrackFlags;
use super::{CsError, RingId};

/// A client's requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// Id 0: request the state of one node.
    GetInfo {
        /// The node. 0 means this node.
        nodeid: u32,
    },
    /// Id 1: set the expected votes, for all nodes.
    SetExpected {
        /// The sum of votes when all nodes are present.
        expected_votes: u32,
    },
    /// Id 2: set the votes of a node.
    SetVotes {
        /// The node. 0 means this node.
        nodeid: u32,
        /// The new number of votes.
        votes: u32,
    },
    /// Id 3: start to report changes.
    TrackStart {
        /// A value that the client chooses. Each event contains it.
        context: u64,
        /// The reports that the client requests.
        flags: TrackFlags,
    },
    /// Id 4: stop reporting changes.
    TrackStop,
    /// Id 5: register a quorum device with this name.
    QdeviceRegister {
        /// The device's name. `None` if it is empty or not terminated.
        name: Option<DeviceName>,
    },
    /// Id 6: unregister the quorum device.
    QdeviceUnregister {
        /// The device's name, as in [`Request::QdeviceRegister`].
        name: Option<DeviceName>,
    },
    /// Id 7: change the name of the quorum device.
    QdeviceUpdate {
        /// The current name, as in [`Request::QdeviceRegister`].
        old: Option<DeviceName>,
        /// The new name, as in [`Request::QdeviceRegister`].
        new: Option<DeviceName>,
    },
    /// Id 8: the quorum device is alive and votes.
    QdevicePoll {
        /// The device's name, as in [`Request::QdeviceRegister`].
        name: Option<DeviceName>,
        /// Whether the device votes for this node.
        cast_vote: bool,
        /// The ring that the vote is for. A vote for another ring is not counted.
        ring: RingId,
    },
    /// Id 9: set whether the device's vote alone gives quorum (`master_wins`).
    QdeviceMasterWins {
        /// The device's name, as in [`Request::QdeviceRegister`].
        name: Option<DeviceName>,
        /// Whether the device's vote alone gives quorum.
        allow: bool,
    },
}

/// A quorum device's name: 1 to 254 bytes of printable ASCII, because corosync's tools print it as
/// it is.
#[derive(Clone, Eq, PartialEq)]
pub struct DeviceName(Arc<[u8]>);

impl DeviceName {
    /// Size of the name's field in bytes, including the terminating zero.
    pub const FIELD_BYTES: usize = 255;

    /// The name. `None` if it is empty, too long or contains other bytes.
    pub fn new(name: &[u8]) -> Option<Self> {
        let fits = (1..Self::FIELD_BYTES).contains(&name.len())
            && name.iter().all(|byte| matches!(byte, b' '..=b'~'));
        fits.then(|| Self(name.into()))
    }

    /// The bytes of the name, without a terminating zero.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Daemons send each other the name of their device.
impl serde::Serialize for DeviceName {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'a> serde::Deserialize<'a> for DeviceName {
    fn deserialize<D: serde::Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
        Self::new(<&[u8]>::deserialize(from)?)
            .ok_or_else(|| serde::de::Error::custom("invalid device name"))
    }
}

impl std::fmt::Display for DeviceName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

impl std::fmt::Debug for DeviceName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{self}\"")
    }
}

/// The daemon's replies.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The reply to [`Request::GetInfo`]. `NotExist` if this node was never a member.
    GetInfo(Result<Info, CsError>),
    /// The reply to all other requests: a header with id 0.
    Status(CsError),
}

/// The state of one node, and of the cluster as this node sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Info {
    /// The node id.
    pub nodeid: u32,
    /// Whether the node is a member.
    pub state: NodeState,
    /// The number of the node's votes.
    pub votes: u32,
    /// The expected votes of the node.
    pub expected_votes: u32,
    /// The highest expected votes of all members.
    pub highest_expected: u32,
    /// The sum of votes of all members. The device's votes are included if it votes for this node.
    pub total_votes: u32,
    /// The number of votes needed for quorum.
    pub quorum: u32,
    /// Properties of the cluster and of the node.
    pub flags: InfoFlags,
    /// The number of votes that the quorum device has.
    pub qdevice_votes: u32,
    /// The name of the quorum device that is registered on the node.
    pub qdevice_name: Option<DeviceName>,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq, TryFromBytes)]
#[repr(u32)]
pub enum NodeState {
    /// The node is a member.
    Member = 1,
    /// The node is not a member.
    Dead = 2,
    /// The node is a member and has announced that it leaves.
    Leaving = 3,
}

/// Properties of the cluster as this node sees it (the first six flags), and of one node (the
/// others).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct InfoFlags(pub u32);

impl InfoFlags {
    /// `two_node`: one of two nodes is enough for quorum.
    pub const TWO_NODE: Self = Self(1);
    /// This partition is quorate.
    pub const QUORATE: Self = Self(2);
    /// `wait_for_all`: there is no quorum until all nodes have been present at the same time.
    pub const WAIT_FOR_ALL: Self = Self(4);
    /// `last_man_standing`: expected votes are reduced to those of the remaining nodes.
    pub const LAST_MAN_STANDING: Self = Self(8);
    /// `auto_tie_breaker`: if the cluster splits into two equal halves, one of them stays quorate.
    pub const AUTO_TIE_BREAKER: Self = Self(16);
    /// `allow_downscale`: expected votes are reduced when nodes leave.
    pub const ALLOW_DOWNSCALE: Self = Self(32);
    /// A quorum device is registered.
    pub const QDEVICE_REGISTERED: Self = Self(64);
    /// The quorum device has polled recently.
    pub const QDEVICE_ALIVE: Self = Self(128);
    /// The quorum device votes for the node.
    pub const QDEVICE_CAST_VOTE: Self = Self(256);
    /// `master_wins`: the device's vote alone gives quorum.
    pub const QDEVICE_MASTER_WINS: Self = Self(512);

    /// Whether all of these flags are set.
    pub const fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Adds these flags if `on` is true.
    #[must_use]
    pub const fn with(self, flags: Self, on: bool) -> Self {
        if on { Self(self.0 | flags.0) } else { self }
    }
}

/// A node and its state. In a notification, node 0 is the quorum device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Node {
    /// The node id.
    pub nodeid: u32,
    /// Whether the node is a member.
    pub state: NodeState,
}

/// Events for tracking clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// Id 3: quorum or the state of a node has changed.
    Quorum {
        /// Whether the partition is quorate.
        quorate: bool,
        /// The client's value from [`Request::TrackStart`].
        context: u64,
        /// All nodes that were ever members. If a quorum device is registered here, node 0 is
        /// listed too.
        nodes: Arc<[Node]>,
    },
    /// Id 4: the expected votes have changed.
    ExpectedVotes {
        /// The client's value from [`Request::TrackStart`].
        context: u64,
        /// The new expected votes.
        expected_votes: u32,
    },
    /// Id 5: there is a new ring. The quorum device must vote again for this ring.
    NodeList {
        /// The client's value from [`Request::TrackStart`].
        context: u64,
        /// The id of the ring.
        ring: RingId,
        /// The ids of the ring's nodes.
        members: Arc<[u32]>,
    },
}
