//! The causes in events and states: a stable word for programs, and often a clause for people.

use serde::{Deserialize, Serialize};

/// Like `words!`, with a clause after each word.
macro_rules! causes {
    ($(#[$meta:meta])* enum $name:ident { $($variant:ident $word:literal => $clause:literal)* }) => {
        words! { $(#[$meta])* enum $name { $(#[doc = $clause] $variant $word)* } }

        impl $name {
            /// The cause as a part of a sentence.
            pub const fn clause(self) -> &'static str {
                match self {
                    $(Self::$variant => $clause,)*
                    Self::Unknown => "the cause is unknown",
                }
            }
        }
    };
}

words! {
    /// How the previous run of the daemon ended, according to its history.
    enum PreviousRun {
        /// There is no history, or it has not been read yet.
        None "none"
        /// A clean shutdown.
        Stopped "stopped"
        /// A crash or SIGKILL.
        Crashed "crash"
        /// The machine rebooted while the daemon was running.
        MachineRestarted "machine_restart"
    }
}

impl PreviousRun {
    /// Whether it has ended without recording that.
    pub const fn is_unclean(self) -> bool {
        !matches!(self, Self::None | Self::Stopped)
    }
}

causes! {
    /// Why the daemon exits.
    enum StopCause {
        Asked "asked" => "shutdown requested"
        Killed "killed" => "a client killed this node (corosync-cfgtool -k)"
        Restarts "restart" => "restart requested (corosyncctl restart)"
        DuplicateNode "duplicate_node" => "another live node uses this node id"
        Cloned "copied" => "the machine must rejoin after a snapshot restore or cloning"
        Evicted "evicted" =>
            "it or its pacemaker was away, and the other nodes may count on its reset by diskless sbd"
        PortTaken "port_taken" =>
            "its UDP port or IPC sockets are in use; `ss -ulxnp` shows the process"
        Failed "failed" => "it failed; see the log for the reason"
    }
}

impl StopCause {
    /// Whether an administrator has asked for an orderly stop.
    pub const fn is_planned(self) -> bool {
        matches!(self, Self::Asked | Self::Restarts)
    }
}

causes! {
    /// Why a ring ended. `{by}` stands for the node in that field of the event.
    enum RingEnd {
        Started "started" => "this node started"
        TokenLost "token_lost" => "the token was lost"
        Join "join" => "node {by} proposed another ring"
        Refused "refused" => "node {by} abandoned the proposed ring"
        Merge "merge" => "merging with the ring of node {by}"
        Left "left" => "node {by} left"
        Unreachable "unreachable" => "node {by} is unreachable"
        Restarted "restarted" => "node {by} restarted"
        CommitTokenLost "commit_token_lost" => "the commit token was lost"
        RecoveryTokenLost "recovery_token_lost" => "the token was lost during recovery"
        Paused "paused" => "this node was paused for too long"
        Stalled "stalled" => "a frame did not arrive in any way"
        Asked "asked" => "a client requested it"
        PoorLink "poor_link" => "the link to node {by} is poor"
    }
}

words! {
    /// Why there is quorum, or none.
    enum QuorumCause {
        Majority "majority"
        TwoNode "two_node"
        TieWon "tie_won"
        Device "device"
        VotesMissing "votes_missing"
        TieLost "tie_lost"
        WaitsForAll "waits_for_all"
        Bootstrap "bootstrap"
        NoVotes "no_votes"
        /// The lease has expired, and the votes do not say why.
        NoRing "no_ring"
        /// The lease has expired while the vote of the quorum device was awaited.
        DeviceLate "device_late"
        /// The node has rejoined others that may have gone on without it.
        CutOff "cut_off"
    }
}

/// Why a node has gained or lost quorum.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct QuorumReason {
    /// For programs.
    pub cause: QuorumCause,
    /// The same as a clause, with the numbers.
    pub reason: String,
    /// The voters that are not members, or whose votes do not count. Empty for `no_ring`,
    /// `device_late` and `cut_off`, which do not come from a count of the votes.
    #[serde(default)]
    pub absent: Vec<u32>,
    /// The vote of the quorum device is missing.
    #[serde(default)]
    pub lacks_device: bool,
}

impl QuorumReason {
    /// The lease has expired: the token was late, a new ring was, or this node was paused.
    pub fn no_ring() -> Self {
        Self::without_count(QuorumCause::NoRing, LEASE_EXPIRED.to_owned())
    }

    /// The same while the members need an arbiter that is silent.
    pub fn arbiter_silent() -> Self {
        let reason = format!("{LEASE_EXPIRED}, and the arbiter does not answer");
        Self::without_count(QuorumCause::DeviceLate, reason)
    }

    /// The same while a new ring waits for the quorum device.
    pub fn device_undecided() -> Self {
        let reason = format!("{LEASE_EXPIRED}, and {}", crate::Wait::Device);
        Self::without_count(QuorumCause::DeviceLate, reason)
    }

    /// The lease was ended early, when the node rejoined the others.
    pub fn cut_off() -> Self {
        let reason = "this node was out of the ring, and other nodes may have gone on without it";
        Self::without_count(QuorumCause::CutOff, reason.to_owned())
    }

    fn without_count(cause: QuorumCause, reason: String) -> Self {
        Self {
            cause,
            reason,
            ..Self::default()
        }
    }
}

const LEASE_EXPIRED: &str = "the quorum lease was not renewed in time";

causes! {
    /// Why a peer is unreachable.
    enum PeerLoss {
        Silent "silent" => "no packets arrive from it"
        OneWay "one_way" => "its packets arrive, but no answer has come in time"
        Unreachable "unreachable" =>
            "its address answers \"port unreachable\""
        Crashed "crashed" => "its daemon crashed or was killed"
        BaseSizeLost "base_size_lost" =>
            "only packets below 576 bytes (IPv6: 1280) pass; check the MTU of all interfaces and \
             firewalls on the path"
        Restarted "restarted" => "it restarted"
        Reconfigured "reconfigured" => "the configuration changed"
    }
}

causes! {
    /// Why the packets of a node are rejected.
    enum RejectCause {
        OtherVersion "other_version" => "the two releases have no protocol version in common"
        OtherProtocol "other_protocol" =>
            "they are not in this daemon's format; `corosync -v` there shows whether the node runs \
             the original corosync"
        OtherCluster "other_cluster" => "the node has a different totem.cluster_name"
        OtherCipher "other_cipher" => "the node has a different totem.crypto_cipher"
        OtherKey "other_key" =>
            "the node has a different cluster key"
        FormerKey "former_key" =>
            "the node still has the previous cluster key"
        OtherAddress "other_address" => "they come from an address that is not in the node list"
        NotListed "not_listed" =>
            "it is not in the node list"
    }
}

causes! {
    /// The way in which frames arrive that are lost when they are sent as usual.
    enum Workaround {
        NoOffload "offload" => "without UDP segmentation offload"
        AllLinks "all_links" => "over all links at once"
        SmallPackets "small_packets" => "in small packets"
        OtherMembers "other_members" => "through other members"
    }
}

causes! {
    /// Why a quorum device does not vote for this node.
    enum DeviceLoss {
        Stopped "stopped" => "corosync-qdevice was stopped on this node"
        Silent "silent" => "corosync-qdevice on this node is not responding"
        NoVote "no_vote" => "it votes for other nodes, or corosync-qdevice cannot reach it"
        Outdated "outdated" => "its vote does not count, because absent nodes may have changed /etc/pve"
        Evicted "evicted" => "its vote does not count, because absent nodes may be fencing this one"
    }
}

words! {
    /// Why the vote of an arbiter cannot be had.
    enum ArbiterLoss {
        Silent "silent"
        /// Two machines answer with its key.
        Duplicate "duplicate"
        /// The node lacks its secret.
        NoSecret "no_secret"
        /// Only nodes outside this partition have the latest changes.
        Outdated "outdated"
        /// It does not know which nodes have the latest changes.
        NoRecord "no_record"
        /// It cannot write its record.
        CannotStore "cannot_store"
    }
}

words! {
    /// Why a node has no socket on a link.
    enum SocketFault {
        /// Another process uses the UDP port.
        PortTaken "port_taken"
        /// No interface has the address.
        NoAddress "no_address"
        /// Another error of the operating system.
        Refused "refused"
    }
}
