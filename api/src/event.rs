//! The events of a node.

use serde::{Deserialize, Serialize};

use super::RingId;

/// Something that happened to a node: one row of its history. [`EventKind`] says which fields an event has.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Event {
    /// Unix time by the node's clock. It comes first, so that the history can be searched without parsing its rows.
    pub time_ms: u64,
    /// The node that has recorded it.
    pub node: u32,
    /// Identifies the run of that node's daemon.
    pub run: u64,
    /// The time by a clock that is never set, and counts pauses. Comparable within one run only.
    pub monotonic_ms: u64,
    /// The last ring that the node had installed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingId>,
    /// How many messages that ring had delivered. This orders the events of its members, whatever their clocks say.
    pub message: u64,
    /// What has happened.
    pub kind: EventKind,
    /// Why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// It needs attention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_warning: bool,
    /// The nodes that it concerns.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<u32>,
    /// The node that the cause names, or on which a command was run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<u32>,
    /// The link that it concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<u8>,
    /// The first address of the arbiter that it concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arbiter: Option<std::net::SocketAddr>,
    /// The members of a ring.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<u32>,
    /// Those that are new or have restarted. Empty in the first ring of a run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub joined: Vec<u32>,
    /// A duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lasted_ms: Option<u64>,
    /// The packet loss from the other node, and to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_percent: Option<[u32; 2]>,
    /// The path MTU before and after.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu_bytes: Option<[usize; 2]>,
    /// The step of the clock; negative if it was set back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_moved_ms: Option<i64>,
    /// When the previous run was last known to be running: Unix time by its clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
    /// The event as a sentence, from the node's point of view.
    pub text: String,
}

words! {
    /// The kinds of [`Event`]. Their words never change, because alert rules and scripts contain them.
    EventKind {
        /// The daemon started. Causes: none, `crash`, `machine_restart`, for how the previous run ended; with `last_seen_ms`.
        Started "started"
        /// The daemon exits.
        Stopped "stopped"
        /// A ring was installed: `members`, `joined`, and in `nodes` those that were lost. The cause ended the previous ring.
        Ring "ring"
        QuorumLost "quorum_lost"
        QuorumMissing "quorum_missing"
        QuorumGained "quorum_gained"
        /// `nodes` were absent.
        QuorumForced "quorum_forced"
        VotesWait "votes_wait"
        PeerUp "peer_up"
        /// The last link to the node is down, after a wait of `lasted_ms`. Repeated if the cause changes.
        PeerDown "peer_down"
        /// An additional link is up.
        LinkUp "link_up"
        /// A link is down, and another one to the node is not, or not yet.
        LinkDown "link_down"
        /// With `mtu_bytes`.
        PathMtu "path_mtu"
        NoSocket "no_socket"
        /// This host's end of `link` has a [fault](super::NetworkFault), perhaps for `nodes` only. Without a cause: no longer.
        Network "network"
        /// With `lost_percent`.
        Losses "losses"
        LossesOver "losses_over"
        /// With `lost_percent`, and the round-trip time in `lasted_ms`.
        PeerPoor "peer_poor"
        PeerGood "peer_good"
        /// `nodes` are the sender and the receiver.
        SelectiveLoss "selective_loss"
        /// A frame does not get from `members` to `nodes`.
        Stalled "stalled"
        /// Flap damping keeps `nodes` out for `lasted_ms`. Without `nodes`: this node, out of the ring of `by`.
        Damped "damped"
        Admitted "admitted"
        /// This node was not scheduled for `lasted_ms`, until now.
        Paused "paused"
        /// The ring waits for the node for at most `lasted_ms`.
        PauseExpected "pause_expected"
        PauseOver "pause_over"
        Slow "slow"
        /// A rotation takes `lasted_ms`.
        SlowToken "slow_token"
        DeviceLost "device_lost"
        DeviceVotes "device_votes"
        /// With `arbiter`. Causes: `silent`, `duplicate`.
        ArbiterLost "arbiter_lost"
        ArbiterAnswers "arbiter_answers"
        ClientCutOff "client_cut_off"
        /// With `clock_moved_ms`.
        ClockSet "clock_set"
        Reloaded "reloaded"
        ReloadRefused "reload_refused"
        KeyChanged "key_changed"
        Rejected "rejected"
        DuplicateNode "duplicate_node"
        AddressTaken "address_taken"
        InvitationReused "invitation_reused"
        Copied "copied"
        DiskFailed "disk_failed"
        DiskWorks "disk_works"
        EventsMissing "events_missing"
    }
}

words! {
    /// The cause of an event or of a state. What it refers to depends on where it stands.
    Cause {
        // How a run ended.
        Crash "crash" MachineRestart "machine_restart" Asked "asked" Killed "killed"
        Restart "restart" DuplicateNode "duplicate_node" Copied "copied" PortTaken "port_taken"
        Failed "failed"
        // Why a peer is down. Also `restarted`.
        Silent "silent" OneWay "one_way" Unreachable "unreachable" Crashed "crashed"
        BaseSizeLost "base_size_lost" Reconfigured "reconfigured"
        // Why a ring ended. Also `asked` and `unreachable`.
        Started "started" TokenLost "token_lost" Join "join" Refused "refused"
        Merge "merge" Left "left" Restarted "restarted" CommitTokenLost "commit_token_lost"
        RecoveryTokenLost "recovery_token_lost" Paused "paused" Stalled "stalled" PoorLink "poor_link"
        // Why there is quorum, or none.
        Majority "majority" TwoNode "two_node" TieWon "tie_won" Device "device"
        VotesMissing "votes_missing" TieLost "tie_lost" WaitsForAll "waits_for_all" NoVotes "no_votes"
        NoRing "no_ring" Forced "forced"
        // Why packets are rejected.
        OtherVersion "other_version" OtherCluster "other_cluster" OtherCipher "other_cipher" OtherKey "other_key"
        FormerKey "former_key" OtherAddress "other_address" NotListed "not_listed" Other "other"
        // Why the quorum device does not vote. Also `silent`.
        Stopped "stopped" NoVote "no_vote" Duplicate "duplicate"
        // Why the wait for an announced pause ended.
        Returned "returned" Revoked "revoked" TimeOver "time_over" Needed "needed"
        RingEnded "ring_ended"
        // The way in which frames still arrive.
        Offload "offload" AllLinks "all_links" SmallPackets "small_packets" OtherMembers "other_members"
        // Why a host cannot send. Also `no_address`.
        InterfaceDown "interface_down" NoCarrier "no_carrier" NoRoute "no_route" Filtered "filtered"
        // Others.
        NoAddress "no_address" Configuration "configuration" PathMtu "path_mtu" Losses "losses"
        Flapping "flapping" Announced "announced" SlowMachine "slow_machine" SlowToken "slow_token"
        Program "program" Clock "clock" AddressTaken "address_taken" Invitation "invitation"
        Disk "disk"
    }
}
