//! The events of a node: ring changes, quorum, link state, pauses, reloads and so on.
//!
//! The same value is created where something happens, logged and stored by the daemon, and read by
//! the diagnosis.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    cause::{
        ArbiterLoss, DeviceLoss, PeerLoss, PreviousRun, QuorumReason, RejectCause, RingEnd,
        SocketFault, StopCause, Workaround,
    },
    holder::{ClaimEnd, ClaimHolder},
    host::HungClient,
    network::LocalLink,
    time::as_milliseconds,
};

/// Defines [`NodeEvent`], and from the same list [`EventKind`].
macro_rules! events {
    ($($(#[$doc:meta])* $kind:ident $word:literal $({ $($fields:tt)* })? $(($inner:ty))?,)*) => {
        /// Something that happened to a node. `Display` gives a sentence from its point of view.
        ///
        /// In JSON, `kind` and the fields stand beside those of [`Event`](crate::Event), so they
        /// need other names. A field that is added to a released kind needs a default.
        #[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
        #[serde(tag = "kind")]
        pub enum NodeEvent {
            $($(#[$doc])* #[serde(rename = $word)] $kind $({ $($fields)* })? $(($inner))?,)*
            /// An event of another release.
            #[default]
            #[serde(rename = "unknown", other)]
            Unknown,
        }

        words! {
            /// The variants of [`NodeEvent`]. Their words never change, because alert rules and
            /// scripts contain them.
            enum EventKind { $($kind $word)* }
        }

        impl NodeEvent {
            /// The variant without its fields.
            pub const fn kind(&self) -> EventKind {
                match self {
                    $(Self::$kind { .. } => EventKind::$kind,)*
                    Self::Unknown => EventKind::Unknown,
                }
            }
        }
    };
}

events! {
    /// The daemon started.
    Started "started" {
        /// Its version.
        version: String,
        /// How the previous run ended.
        previous: PreviousRun,
        /// When it was last known to be running, in Unix time.
        last_seen_ms: Option<u64>,
    },
    /// The daemon is exiting.
    Stopped "stopped" {
        /// The reason.
        cause: StopCause,
        /// The exit status.
        status: u8,
    },
    /// A ring was installed.
    Ring "ring" {
        /// All members, ascending.
        members: Vec<u32>,
        /// Members that are new or have restarted. Empty in the first ring.
        joined: Vec<u32>,
        /// Members of the previous ring that are missing.
        lost: Vec<u32>,
        /// Those of them that have announced their shutdown.
        #[serde(default)]
        left: Vec<u32>,
        /// Why the previous ring ended.
        cause: Option<RingEnd>,
        /// The node that the cause names.
        by: Option<u32>,
    },
    /// Clients were told that quorum is lost.
    QuorumLost "quorum_lost" (QuorumReason),
    /// There is still no quorum, for a new reason.
    QuorumMissing "quorum_missing" (QuorumReason),
    /// Clients were told that there is quorum.
    QuorumGained "quorum_gained" (QuorumReason),
    /// Clients were told that there is still quorum, although voters are absent.
    QuorumKept "quorum_kept" (QuorumReason),
    /// An administrator has stated that the absent nodes are off.
    QuorumForced "quorum_forced" {
        /// The node on which the command was run.
        by: u32,
        /// The voters that were absent.
        absent: Vec<u32>,
    },
    /// The votes in this node's configuration file are not active.
    VotesWait "votes_wait" {
        /// Why, and what to do.
        reason: String,
        /// Nodes have yet to join, as after a start, which is no fault.
        awaits_join: bool,
    },
    /// A peer is reachable.
    PeerUp "peer_up" {
        /// The peer.
        peer: u32,
        /// Its address on the connected link, unless that link is already down again.
        address: Option<SocketAddr>,
    },
    /// The last link to a peer is down. It is repeated if the cause changes.
    PeerDown "peer_down" {
        /// The peer.
        peer: u32,
        /// The evidence.
        cause: PeerLoss,
        /// For how long it has been so, at least.
        #[serde(rename = "waited_ms", with = "as_milliseconds")]
        waited: Duration,
    },
    /// An additional link to a peer is up.
    LinkUp "link_up" (PeerLink),
    /// One of several links to a peer is down.
    LinkDown "link_down" (PeerLink),
    /// The path MTU to a peer changed. Sizes are bytes of IP packets.
    PathMtu "path_mtu" {
        /// The peer.
        peer: u32,
        /// The link to it.
        link: u8,
        /// The new path MTU.
        #[serde(rename = "mtu_bytes")]
        mtu: usize,
        /// The previous path MTU.
        #[serde(rename = "before_bytes")]
        before: usize,
    },
    /// This node cannot bind the socket for one of its links.
    NoSocket "no_socket" {
        /// The link.
        link: u8,
        /// This node's address on it.
        address: SocketAddr,
        /// The reason.
        cause: SocketFault,
        /// The same as a clause, with what the operating system has told.
        reason: String,
        /// Whether another link has a socket.
        has_other_links: bool,
    },
    /// What the kernel says about this node's end of a link has changed.
    Network "network" (LocalLink),
    /// A link has been losing packets for several seconds.
    Losses "losses" {
        /// The peer.
        peer: u32,
        /// The link to it.
        link: u8,
        /// The packet loss.
        #[serde(rename = "lost_percent")]
        loss: LostPercent,
    },
    /// The packet loss on a link has stopped.
    LossesOver "losses_over" {
        /// The peer.
        peer: u32,
        /// The link to it.
        link: u8,
    },
    /// All links to a peer are so poor that the ring excludes it if it can.
    PeerPoor "peer_poor" {
        /// The peer.
        peer: u32,
        /// The packet loss on its best link.
        #[serde(rename = "lost_percent")]
        loss: LostPercent,
        /// The round-trip time on that link.
        #[serde(rename = "rtt_ms", with = "as_milliseconds")]
        rtt: Duration,
    },
    /// A link to that peer is good again.
    PeerGood "peer_good" {
        /// The peer.
        peer: u32,
    },
    /// Frames from or to this node arrive only in a certain way, which is used from now on.
    SelectiveLoss "selective_loss" {
        /// The sender.
        from: u32,
        /// The receiver.
        to: u32,
        /// That way.
        way: Workaround,
    },
    /// A frame has not reached a member in any way, so the ring ends.
    Stalled "stalled" {
        /// The frame; `None` for a token.
        seq: Option<u64>,
        /// The members that lack it.
        lacking: Vec<u32>,
        /// The members that hold it.
        holders: Vec<u32>,
    },
    /// No message could be delivered for longer than [`STALL_MIN`](crate::STALL_MIN). That has just
    /// ended.
    DeliveryStalled "delivery_stalled" {
        /// For how long.
        #[serde(rename = "lasted_ms", with = "as_milliseconds")]
        lasted: Duration,
        /// The silence after which a member is evicted.
        #[serde(rename = "limit_ms", with = "as_milliseconds")]
        limit: Duration,
        /// The members that did not answer meanwhile, or this node if it was not scheduled.
        silent: Vec<u32>,
        /// Whether it ended with a new ring. Otherwise it was a near miss.
        has_ring_changed: bool,
    },
    /// Flap damping keeps a reachable node out of a ring.
    Damped "damped" {
        /// That node.
        target: u32,
        /// If that is this node: a member of the other ring.
        by: Option<u32>,
        /// The rest of the wait.
        #[serde(rename = "wait_ms", with = "as_milliseconds")]
        wait: Duration,
    },
    /// An administrator has ended flap damping for a node.
    Admitted "admitted" {
        /// The node.
        target: u32,
        /// The node on which the command was run.
        by: u32,
    },
    /// An evicted node has returned with its old Pacemaker under diskless sbd. It leaves again.
    RejoinRefused "rejoin_refused" {
        /// The node.
        target: u32,
    },
    /// The daemon was not scheduled for half of the token timeout, or for a second.
    Paused "paused" {
        /// For how long.
        #[serde(rename = "lasted_ms", with = "as_milliseconds")]
        late: Duration,
    },
    /// The daemon is repeatedly scheduled late.
    Slow "slow" {
        /// The delays as a share of the last few seconds, in per cent.
        percent: u32,
    },
    /// The token rotates so slowly that the ring may break.
    SlowToken "slow_token" {
        /// The rotation time.
        #[serde(rename = "rotation_ms", with = "as_milliseconds")]
        rotation: Duration,
        /// The token timeout.
        #[serde(rename = "limit_ms", with = "as_milliseconds")]
        limit: Duration,
        /// The member with the highest latency, if that explains it.
        slowest: Option<u32>,
    },
    /// The quorum device has stopped voting for this node.
    DeviceLost "device_lost" {
        /// The reason.
        cause: DeviceLoss,
    },
    /// The quorum device votes for this node.
    DeviceVotes "device_votes",
    /// The vote of an arbiter cannot be had any more.
    ArbiterLost "arbiter_lost" {
        /// Its first address.
        arbiter: SocketAddr,
        /// The reason.
        cause: ArbiterLoss,
        /// The nodes that it last knew to have the latest changes.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        current: Vec<u32>,
        /// For `outdated`: see [`Quorum::behind_since_ms`](crate::Quorum::behind_since_ms).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        behind_since_ms: Option<u64>,
    },
    /// An arbiter has begun to answer.
    ArbiterAnswers "arbiter_answers" {
        /// Its first address.
        arbiter: SocketAddr,
    },
    /// A client was disconnected because it broke a rule.
    ClientCutOff "client_cut_off" {
        /// The name of its process, escaped.
        program: String,
        /// Its process id.
        pid: u32,
        /// Its user id.
        uid: u32,
        /// The rule that it broke.
        rule: String,
    },
    /// A client has stopped reading the messages of its group. It stays connected.
    ClientHung "client_hung" (HungClient),
    /// A client of this node has got a lock, or has become a leader.
    ClaimGranted "claim_granted" {
        /// The client and the name.
        holder: ClaimHolder,
        /// How many events about this owner's names were left out before this one.
        omitted: u64,
    },
    /// A client of this node, or of one that has left, has its lock or leadership no more.
    ClaimEnded "claim_ended" {
        /// The client and the name.
        holder: ClaimHolder,
        /// The reason.
        cause: ClaimEnd,
        /// How many events about this owner's names were left out before this one.
        omitted: u64,
    },
    /// The system clock was stepped. The ring does not depend on it.
    ClockSet "clock_set" {
        /// The step in milliseconds; negative if the clock was set back.
        by_ms: i64,
    },
    /// All nodes applied their configuration files.
    Reloaded "reloaded" {
        /// The node that requested the reload.
        by: u32,
        /// The nodes that it has taken out of the node list.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        removed: Vec<u32>,
    },
    /// A reload was refused, and no node applied its configuration file.
    ReloadRefused "reload_refused" {
        /// The node that requested the reload.
        by: u32,
        /// The nodes whose files are the reason.
        nodes: Vec<u32>,
        /// The first of the reasons.
        reason: String,
    },
    /// This node switched to a new cluster key.
    KeyChanged "key_changed" {
        /// The fingerprint of the new key.
        fingerprint: String,
        /// Whether the other nodes had switched without this one.
        is_adopted: bool,
    },
    /// Packets from a node of this cluster are rejected. Reported at most every ten minutes for
    /// each node and cause.
    Rejected "rejected" {
        /// The node, judging by its address or its packets.
        peer: u32,
        /// The source address of the packets.
        source: SocketAddr,
        /// The reason.
        cause: RejectCause,
        /// The same as a clause, with what to do.
        reason: String,
        /// What was wrong with the packet.
        error: String,
    },
    /// Another machine uses the id of a running node, and is refused.
    DuplicateNode "duplicate_node" {
        /// The node that keeps its id.
        target: u32,
        /// The address of the other machine.
        source: SocketAddr,
    },
    /// A peer sends packets, but packets to its address reach a machine without a daemon.
    AddressTaken "address_taken" {
        /// The peer.
        peer: u32,
    },
    /// A machine has proved that it has an invitation that was already used.
    InvitationReused "invitation_reused" {
        /// The name of the invited node.
        name: String,
        /// The address of the machine that has received the cluster key.
        first: IpAddr,
        /// When that was, as in the log.
        time: String,
        /// The address of the machine that was refused.
        second: IpAddr,
    },
    /// A peer has sent its sender keys in answer to a request that this node has not made. So
    /// another machine has the cluster key, and poses as this node.
    UnrequestedKeys "unrequested_keys" {
        /// The peer.
        peer: u32,
    },
    /// This machine was restored from a memory snapshot, or cloned.
    Copied "copied",
    /// Part of the state directory cannot be written.
    DiskFailed "disk_failed" {
        /// The part.
        files: StoredFiles,
        /// The state directory.
        directory: String,
        /// A sentence that describes the failure.
        error: String,
    },
    /// That part can be written again.
    DiskWorks "disk_works" {
        /// The part.
        files: StoredFiles,
    },
    /// Events are missing from the history, because the disk was too slow.
    EventsMissing "events_missing" {
        /// How many.
        count: u64,
    },
    /// A node with arbiters has quorum, and has all changes so far: on Proxmox VE, its pmxcfs has
    /// synchronised. That holds until `fell_behind`, or until the end of the run.
    CaughtUp "caught_up",
    /// That has not held for some seconds.
    FellBehind "fell_behind" {
        /// When it last held, in Unix time.
        since_ms: u64,
    },
}

/// One link to one peer.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PeerLink {
    /// The peer.
    pub peer: u32,
    /// The link to it.
    pub link: u8,
    /// The peer's address on the link, unless a reload has removed it.
    pub address: Option<SocketAddr>,
}

/// The packet loss on a link, in per cent.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostPercent {
    /// From the peer.
    pub from: u32,
    /// To the peer.
    pub to: u32,
}

impl LostPercent {
    /// Whether it can be the reason why a link is poor. Loss is measured on the packets that
    /// arrive, so it looks low if none does.
    pub const fn is_high(self) -> bool {
        self.from >= 10 || self.to >= 10
    }
}

words! {
    /// The parts of the state directory. Each has its own writer thread.
    enum StoredFiles {
        /// The ring sequence number and the votes.
        State "state"
        /// The event history.
        History "history"
    }
}

impl NodeEvent {
    /// The nodes that it is about. Empty: only the node that has recorded it.
    pub fn nodes(&self) -> Vec<u32> {
        match self {
            Self::PeerUp { peer, .. }
            | Self::PeerDown { peer, .. }
            | Self::LinkUp(PeerLink { peer, .. })
            | Self::LinkDown(PeerLink { peer, .. })
            | Self::PathMtu { peer, .. }
            | Self::Losses { peer, .. }
            | Self::LossesOver { peer, .. }
            | Self::PeerPoor { peer, .. }
            | Self::PeerGood { peer }
            | Self::Rejected { peer, .. }
            | Self::UnrequestedKeys { peer }
            | Self::AddressTaken { peer } => vec![*peer],
            Self::Admitted { target, .. }
            | Self::RejoinRefused { target }
            | Self::DuplicateNode { target, .. } => vec![*target],
            Self::Damped { target, by, .. } if by.is_none() => vec![*target],
            Self::Ring { lost: nodes, .. }
            | Self::QuorumForced { absent: nodes, .. }
            | Self::Stalled { lacking: nodes, .. }
            | Self::DeliveryStalled { silent: nodes, .. }
            | Self::ReloadRefused { nodes, .. } => nodes.clone(),
            Self::Network(LocalLink {
                fault: Some(fault), ..
            }) => fault.nodes().to_vec(),
            Self::SelectiveLoss { from, to, .. } => vec![*from, *to],
            Self::SlowToken { slowest, .. } => Vec::from_iter(*slowest),
            _ => Vec::new(),
        }
    }

    /// The link that it is about.
    pub const fn link(&self) -> Option<u8> {
        match self {
            Self::LinkUp(PeerLink { link, .. })
            | Self::LinkDown(PeerLink { link, .. })
            | Self::Network(LocalLink { link, .. })
            | Self::PathMtu { link, .. }
            | Self::NoSocket { link, .. }
            | Self::Losses { link, .. }
            | Self::LossesOver { link, .. } => Some(*link),
            _ => None,
        }
    }

    /// The members of the ring that it reports. Empty for all other kinds.
    pub fn members(&self) -> &[u32] {
        match self {
            Self::Ring { members, .. } => members,
            _ => &[],
        }
    }

    /// The count of the votes that it reports.
    pub const fn quorum(&self) -> Option<&QuorumReason> {
        match self {
            Self::QuorumLost(why)
            | Self::QuorumMissing(why)
            | Self::QuorumGained(why)
            | Self::QuorumKept(why) => Some(why),
            _ => None,
        }
    }

    /// Whether it needs attention.
    pub fn is_warning(&self) -> bool {
        match self {
            Self::Started { previous, .. } => previous.is_unclean(),
            Self::Stopped { cause, .. } => *cause != StopCause::Asked,
            // A node that shuts down cleanly has announced it.
            Self::Ring { lost, left, .. } => lost != left,
            Self::VotesWait { awaits_join, .. } => !awaits_join,
            Self::PathMtu { mtu, before, .. } => mtu < before,
            Self::Network(local) => local.fault.is_some(),
            Self::ClaimEnded { cause, .. } => !cause.is_voluntary(),
            Self::QuorumMissing(_)
            | Self::ClaimGranted { .. }
            | Self::QuorumGained(_)
            | Self::QuorumKept(_)
            | Self::PeerUp { .. }
            | Self::PeerDown { .. }
            | Self::LinkUp(_)
            | Self::LossesOver { .. }
            | Self::PeerGood { .. }
            | Self::Admitted { .. }
            | Self::DeviceVotes
            | Self::ArbiterAnswers { .. }
            | Self::CaughtUp
            | Self::FellBehind { .. }
            | Self::Reloaded { .. }
            | Self::KeyChanged { .. }
            | Self::DiskWorks { .. } => false,
            _ => true,
        }
    }

    /// The value of `CAUSE` in the journal, and of the label `cause` in the metrics.
    pub fn cause_label(&self) -> Option<&'static str> {
        Some(match self {
            Self::Started { previous, .. } if previous.is_unclean() => previous.name(),
            Self::Stopped { cause, .. } => cause.name(),
            Self::Ring { cause, .. } => cause.as_ref()?.name(),
            Self::QuorumLost(why)
            | Self::QuorumMissing(why)
            | Self::QuorumGained(why)
            | Self::QuorumKept(why) => why.cause.name(),
            Self::PeerDown { cause, .. } => cause.name(),
            Self::NoSocket { cause, .. } => cause.name(),
            Self::Network(local) => local.fault.as_ref()?.kind().name(),
            Self::SelectiveLoss { way, .. } => way.name(),
            Self::DeviceLost { cause } => cause.name(),
            Self::ArbiterLost { cause, .. } => cause.name(),
            Self::Rejected { cause, .. } => cause.name(),
            Self::ClaimEnded { cause, .. } => cause.name(),
            Self::QuorumForced { .. } => "forced",
            Self::VotesWait { .. } | Self::ReloadRefused { .. } => "configuration",
            Self::PeerPoor { .. } => "poor_link",
            Self::Damped { .. } => "flapping",
            Self::Slow { .. } => "slow_machine",
            Self::ClientCutOff { .. } | Self::ClientHung(_) => "program",
            Self::ClockSet { .. } => "clock",
            Self::InvitationReused { .. } => "invitation",
            Self::DiskFailed { .. } | Self::EventsMissing { .. } => "disk",
            Self::PathMtu { .. }
            | Self::Losses { .. }
            | Self::Stalled { .. }
            | Self::DeliveryStalled { .. }
            | Self::Paused { .. }
            | Self::SlowToken { .. }
            | Self::DuplicateNode { .. }
            | Self::AddressTaken { .. }
            | Self::UnrequestedKeys { .. }
            | Self::Copied => self.kind().name(),
            _ => return None,
        })
    }
}
