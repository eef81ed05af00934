//! The cfg service's messages: addresses and links of the nodes, and commands to the daemons.

pub(crate) mod codec;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use zerocopy_derive::TryFromBytes;

use super::{CsError, variant};

/// A client's requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// Id 0: the state of all links, as seen from this node.
    RingStatusGet,
    /// Id 1. corosync no longer supports it.
    RingReenable,
    /// Id 2: terminate the daemon of a node at once.
    KillNode {
        /// The node to terminate.
        nodeid: u32,
        /// The reason for that node's log. At most [`REASON_BYTES_MAX`] bytes without a zero.
        reason: String,
    },
    /// Id 3: this node leaves the cluster and shuts down. The reply is sent when the decision is
    /// known.
    TryShutdown {
        /// Whether clients are asked for consent: the number of a [`Shutdown`].
        flags: u32,
    },
    /// Id 4: the client's answer to [`Event::ShutdownTest`].
    ReplyToShutdown {
        /// Whether the client consents to the shutdown.
        agrees: bool,
    },
    /// Id 5: the addresses of a node.
    GetNodeAddrs {
        /// The node. 0 means this node.
        nodeid: u32,
    },
    /// Id 6: the id of this node.
    LocalGet,
    /// Id 7: all nodes reload their configuration. The reply is sent when the reload has finished.
    ReloadConfig,
    /// Id 8: this node reopens its log files.
    ReopenLogFiles,
    /// Id 9: the state of the links to one node.
    NodeStatusGet {
        /// The node to report on.
        nodeid: u32,
        /// The requested version of the reply. Only [`NodeStatus::VERSION`] exists.
        version: u32,
    },
    /// Id 10: from now on, ask this client before a shutdown of this node.
    TrackStart {
        /// Reserved. The value has no meaning.
        flags: u8,
    },
    /// Id 11: no longer ask this client.
    TrackStop,
}

impl Request {
    /// The command, if the reply to this request consists only of an error code.
    pub const fn command(&self) -> Option<Command> {
        Some(match self {
            Self::RingReenable => Command::RingReenable,
            Self::KillNode { .. } => Command::KillNode,
            Self::TryShutdown { .. } => Command::TryShutdown,
            Self::ReplyToShutdown { .. } => Command::ReplyToShutdown,
            Self::ReloadConfig => Command::ReloadConfig,
            Self::ReopenLogFiles => Command::ReopenLogFiles,
            Self::TrackStart { .. } => Command::TrackStart,
            Self::TrackStop => Command::TrackStop,
            Self::RingStatusGet
            | Self::GetNodeAddrs { .. }
            | Self::LocalGet
            | Self::NodeStatusGet { .. } => {
                return None;
            }
        })
    }
}

/// How a node shuts down. The kinds are used by `corosync-cfgtool -H`, by the same with `--force`,
/// and by pacemaker, in this order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, TryFromBytes)]
#[repr(u32)]
pub enum Shutdown {
    /// The node shuts down only if no tracking client objects.
    Request = 0,
    /// Tracking clients are asked, but their answers are ignored.
    Regardless = 1,
    /// Tracking clients are not asked.
    Immediate = 2,
}

impl Shutdown {
    /// The kind with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        variant(number)
    }
}

/// Requests with a reply that consists only of an error code. The ids are those of the requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    /// Id 1.
    RingReenable,
    /// Id 2.
    KillNode,
    /// Id 3.
    TryShutdown,
    /// Id 4.
    ReplyToShutdown,
    /// Id 7.
    ReloadConfig,
    /// Id 8.
    ReopenLogFiles,
    /// Id 10.
    TrackStart,
    /// Id 11.
    TrackStop,
}

impl Command {
    /// The id of the reply, which differs from that of the request.
    const fn reply_id(self) -> i32 {
        match self {
            Self::RingReenable => 1,
            Self::KillNode => 8,
            Self::TryShutdown => 9,
            Self::ReplyToShutdown => 13,
            Self::ReloadConfig => 14,
            Self::ReopenLogFiles => 15,
            Self::TrackStart => 2,
            Self::TrackStop => 3,
        }
    }
}

/// The daemon's replies.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The links, at most [`INTERFACES_MAX`].
    RingStatusGet(Vec<Interface>),
    /// A node's addresses, all of one family. `NotExist` for a node that is not configured.
    GetNodeAddrs(Result<Vec<IpAddr>, CsError>),
    /// This node's id.
    LocalGet {
        /// The node id.
        nodeid: u32,
    },
    /// `FailedOperation` if the node is not configured, `NotSupported` if the requested version
    /// does not exist.
    NodeStatusGet(Result<NodeStatus, CsError>),
    /// The result of a command.
    Command(Command, CsError),
}

/// Events for clients that track shutdowns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Event {
    /// Id 10: a shutdown of this node was requested. Each tracking client must answer with
    /// [`Request::ReplyToShutdown`].
    ShutdownTest {
        /// The flags of the request, see [`Request::TryShutdown`].
        flags: u32,
    },
}

/// Longest reason of a [`Request::KillNode`] in bytes, without its terminating zero.
pub const REASON_BYTES_MAX: usize = 255;

/// Largest number of links in a [`Reply::RingStatusGet`].
pub const INTERFACES_MAX: usize = 16;

/// A link as seen from this node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Interface {
    /// The link's number, a space, and this node's address. Only the first 127 bytes are sent.
    pub name: String,
    /// One character for each node, in ascending order of node ids: `n` for this node, `d` for a
    /// node without this link, otherwise a digit. The digit is the sum of 1 (enabled), 2
    /// (connected) and 4 (connected dynamically). Only the first 511 bytes are sent.
    pub status: String,
}

/// The state of the links to one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NodeStatus {
    /// The node id.
    pub nodeid: u32,
    /// Whether at least one link is connected.
    pub reachable: bool,
    /// The node's links, in ascending order from link 0, at most [`Self::LINKS_MAX`]. `None` for a
    /// link that is not configured.
    pub links: Vec<Option<LinkStatus>>,
}

impl NodeStatus {
    /// The only version that exists.
    pub const VERSION: u32 = 1;
    /// The number of links that a message has room for.
    pub const LINKS_MAX: usize = 8;
}

/// A link to a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkStatus {
    /// Whether the node answers on this link.
    pub connected: bool,
    /// The largest frame that the link can carry, in bytes.
    pub mtu: u32,
    /// This node's address.
    pub source: IpAddr,
    /// The other node's address.
    pub destination: IpAddr,
}
