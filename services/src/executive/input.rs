//! Everything that can happen to a node.

use api::Command;
use ipc::message::{
    ClientId, Request,
    cmap::{Key, Value},
};
use protocol::{RingSeq, links::LinkAddress};

#[cfg(doc)]
use super::{Effect, Executive};
use crate::{
    admin::Supervisor,
    applications::HostFact,
    cmap::ConfigureReason,
    node::{
        effect::{ClientChange, ClientProcess, CommandId, Done, Received, SessionId, SessionInput},
        question::Question,
    },
};

/// An input for [`Executive::handle`].
#[derive(Debug)]
pub enum NodeInput<'a, 'buffer> {
    // The start of the daemon.
    /// What starts the daemon again. Without that, clients cannot restart this node.
    Supervisor(Supervisor),
    /// Something that the rules for particular programs must know.
    Host(HostFact),
    /// Replaces the keys that come from the configuration file, and the rights that they give.
    Configure(ConfigureReason, Vec<(Key, Value)>),
    /// What a node that is [outside](Executive::outside) waits for. It is shown in the status line,
    /// and to clients.
    WaitFor(&'a str),
    /// Lets a node that is [outside](Executive::outside) start membership.
    Enter(Restored),
    /// What the history says about earlier runs: see [`api::NodeEvent::CaughtUp`]. It may come at any
    /// time, or never, because only texts depend on it.
    WasUpToDate {
        /// When the node last had all changes, in Unix time.
        until_ms: u64,
    },

    // The network.
    /// Datagrams from other nodes, in the order in which they arrived.
    Datagrams(&'a mut [Received<'buffer>]),
    /// A datagram that has come back for an [`Effect::Claim`]. Anyone may have sent it.
    ArbiterDatagram(&'a [u8]),
    /// ICMP reports that a port is closed. Such a report can be forged, so it decides nothing.
    Unreachable {
        /// Where the datagram was sent.
        address: LinkAddress,
        /// The start of the datagram, as the report has returned it.
        quoted: &'a [u8],
    },
    /// This node's own interface has refused a packet because of its size.
    InterfaceMtu {
        /// Where the datagram was sent.
        address: LinkAddress,
        /// The largest IP packet that the interface sends, in bytes.
        mtu: usize,
    },
    /// ICMP reports that a router has dropped a packet because of its size.
    PacketTooBig {
        /// Where the datagram was sent.
        address: LinkAddress,
        /// The largest IP packet that the router forwards, in bytes.
        mtu: usize,
        /// The start of the datagram, as the report has returned it.
        quoted: &'a [u8],
    },

    // Clients and administrators.
    /// A client has connected or disconnected.
    Client(ClientId, ClientChange),
    /// A client's request.
    Request(ClientId, Request),
    /// A command of the admin API. One [`Effect::Outcome`] or [`Effect::Invite`] follows, unless the
    /// node stops before.
    Command(CommandId, ClientProcess, Command),
    /// What has happened on the connection of a session.
    Session(SessionId, SessionInput),
    /// Asks all members a question. [`Effect::Answers`] follows within seconds. This ends an
    /// earlier query without answers.
    AskMembers(Question),
    /// Makes all nodes reload their configuration, as if a client had requested it. The result is
    /// logged.
    Reload,
    /// Stops the node: disconnects all clients, announces the exits of their processes, and leaves
    /// the ring. [`Effect::Left`] is the last effect.
    Leave,

    // What the node itself has asked for.
    /// An asynchronous effect has completed.
    Done(Done),
    /// The time from [`Executive::poll_timeout`] has come.
    Timeout,
}

/// Proof that a node has its stored state. Without that, it could vote against what it has
/// witnessed.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    pub(super) ring_seq: RingSeq,
}
