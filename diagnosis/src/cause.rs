//! The table of what can be wrong: each cause with its code and its class.

use serde::{Serialize, Serializer};

/// Causes that the rules treat alike.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Class {
    /// The local daemon does not look for a ring.
    NotStarted,
    /// A host knows that it cannot send on a link.
    HostNetwork,
    /// A daemon has ended.
    Exit,
    /// A daemon was not scheduled.
    Pause,
    /// Two nodes cannot connect.
    Cut,
    /// A node or a path works badly.
    Degraded,
    /// A state of the ring, which something else has caused.
    Membership,
    /// The quorum device does not vote.
    Device,
    /// A weakness that the installation has had all along.
    Setup,
    /// Anything else. It disturbs neither the ring nor the votes.
    Other,
}

macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident $code:literal => $class:ident)*) => {
        /// What is wrong. Lists are sorted in this order, which has causes before their possible
        /// effects.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Cause {
            $($(#[$doc])* $cause,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &'static [Self] = &[$(Self::$cause),*];

            pub(crate) const fn class(self) -> Class {
                match self {
                    $(Self::$cause => Class::$class,)*
                }
            }

            /// The name in JSON and in metrics. It never changes, because scripts and alert rules
            /// contain it.
            pub const fn code(self) -> &'static str {
                match self {
                    $(Self::$cause => $code,)*
                }
            }
        }
    };
}

causes! {
    /// Two partitions had quorum at the same time.
    SplitBrain "split_brain" => Other
    /// A daemon runs with a former file, from which no reload leads to the present one.
    NotReloadable "not_reloadable" => Other
    /// The local daemon is not running, or does not answer.
    NoDaemon "no_daemon" => NotStarted
    /// A daemon waits for something before it looks for a ring.
    Waits "waits" => NotStarted
    /// A node's address is a loopback address, while others are not.
    Loopback "loopback" => HostNetwork
    /// An interface is down, or lacks its carrier, address or route.
    Interface "interface" => HostNetwork
    /// A node's own packet filter blocks what it sends.
    PacketFilter "packet_filter" => HostNetwork
    /// A daemon cannot bind its socket.
    NoSocket "no_socket" => HostNetwork
    /// Keys of the section `quorum` are ignored, because an absent node is still listed.
    StillListed "still_listed" => Other
    /// A daemon was stopped or restarted on request.
    Stopped "stopped" => Exit
    /// A daemon has exited for a reason that it has recorded.
    Exited "exited" => Exit
    /// A daemon has crashed or was killed.
    Crashed "crash" => Exit
    /// A machine has rebooted or lost power.
    Rebooted "machine_restart" => Exit
    /// The log of the local daemon ends without a stop.
    LogEnds "log_ends" => Exit
    /// A daemon has restarted, and it is not known why.
    Restarted "restarted" => Exit
    /// A daemon was not scheduled.
    Paused "paused" => Pause
    /// A daemon is often scheduled late.
    SlowMachine "slow_machine" => Degraded
    /// `peers` reject the packets of `nodes`.
    Rejected "rejected" => Cut
    /// Two machines use one node id.
    Duplicate "duplicate_node" => Degraded
    /// The address of `peers` answers "port unreachable", although their packets arrive.
    AddressTaken "address_taken" => Cut
    /// Packets from `nodes` do not reach `peers`, while packets in the other direction arrive.
    OneWay "one_way" => Cut
    /// Large packets are dropped.
    PathMtu "path_mtu" => Degraded
    /// Some packets are lost.
    PacketLoss "packet_loss" => Degraded
    /// Running nodes have no connection.
    Disconnected "disconnected" => Cut
    /// One of several links is down.
    LinkDown "link_down" => Degraded
    /// Answers are late or missing.
    Latency "latency" => Degraded
    /// Certain frames do not arrive, although the links are up.
    SelectiveLoss "selective_loss" => Degraded
    /// The addresses of `nodes` answer "port unreachable".
    PortClosed "port_closed" => Cut
    /// `peers` receive nothing from `nodes`, and no more is known.
    Silent "silent" => Cut
    /// Nodes had no connection for longer than their known faults have lasted.
    NotConnected "not_connected" => Cut
    /// The ring or quorum was lost, and the evidence does not say why.
    Unexplained "unexplained" => Membership
    /// No messages were delivered for a while, and no fault is known that explains it.
    Stall "stall" => Membership
    /// Pacemaker has fenced a node, or tried to, although the ring had not lost it.
    Fenced "fenced" => Membership
    /// Flap damping keeps a node out of the ring.
    Damped "damped" => Membership
    /// A node is reachable, and not in the ring.
    Outside "outside" => Membership
    /// The ring is being formed, or waits for a member.
    RingWaits "ring_waits" => Membership
    /// No messages are being delivered.
    NoDelivery "no_delivery" => Membership
    /// A member has not answered the query.
    NoAnswer "no_answer" => Membership
    /// The vote of an arbiter cannot be had.
    ArbiterLost "arbiter_lost" => Device
    /// corosync-qdevice is not running on a node, or has hung.
    DeviceClient "device_client" => Device
    /// corosync-qdevice runs, and casts no vote.
    DeviceNoVote "device_no_vote" => Device
    /// A node does not count the vote of corosync-qdevice, because the other half may have worked.
    VoteWithheld "vote_withheld" => Device
    /// A member lacks changes of the others, so the arbiters would not let it take over.
    NotCurrent "not_current" => Other
    /// An arbiter has lost its record, and the nodes have restored it.
    RecordLost "arbiter_record_lost" => Other
    /// There is no quorum.
    NoQuorum "no_quorum" => Other
    /// The original corosync has counted lost tokens, retransmissions or link failures.
    Counted "counted" => Other
    /// One more failure would end quorum.
    FragileQuorum "fragile_quorum" => Other
    /// One failure would end quorum, although nothing has failed yet.
    TooFewVoters "too_few_voters" => Setup
    /// An administrator has forced quorum.
    QuorumForced "quorum_forced" => Other
    /// No quorum provider is configured.
    NoProvider "no_provider" => Setup
    /// A change of the voters is waiting.
    VotesWait "votes_wait" => Other
    /// With `two_node`, the absent node may have quorum, too.
    BothMayHaveQuorum "both_may_have_quorum" => Other
    /// A member's vote does not count.
    WithoutVote "without_vote" => Other
    /// With corosync-qdevice and the original corosync, the halves of a Proxmox cluster can write in turn.
    QuorumInTurn "quorum_in_turn" => Setup
    /// A node of a pair can gain quorum alone when it starts.
    NoWaitForAll "no_wait_for_all" => Setup
    /// Clients wait for locks that cannot be granted.
    LocksBlocked "locks_blocked" => Other
    /// A client does not read the messages of its group.
    ClientHung "client_hung" => Other
    /// The pmxcfs of a member is not connected, or does not serve its files.
    PmxcfsDown "pmxcfs_down" => Other
    /// A node's file is not a copy of `/etc/pve/corosync.conf`, or pvecm rejects that.
    ProxmoxFile "proxmox_file" => Other
    /// A client was disconnected.
    ClientDropped "client_dropped" => Other
    /// A clock was stepped.
    ClockSet "clock_set" => Other
    /// Clocks differ.
    Clocks "clocks" => Other
    /// The state directory cannot be written.
    StateDir "state_dir" => Other
    /// A daemon has found its stored votes damaged.
    VotesDamaged "votes_damaged" => Other
    /// The state directory is nearly full.
    StateDirSpace "state_dir_space" => Other
    /// The state directory is slow.
    StateDirSlow "state_dir_slow" => Other
    /// The state directory is in memory.
    StateDirVolatile "state_dir_volatile" => Setup
    /// Several links of a node use one interface.
    SharedInterface "shared_interface" => Setup
    /// A destination of the log cannot be opened.
    LogFailed "log_failed" => Other
    /// The service is not started at boot.
    NotEnabled "not_enabled" => Setup
    /// The next start of the service runs the other daemon, or the files are meant for it.
    OtherDaemon "other_daemon" => Setup
    /// A daemon has no real-time priority.
    NoRealTime "no_real_time" => Setup
    /// A daemon's memory is not locked.
    NotLocked "not_locked" => Setup
    /// A configuration file cannot be used.
    BadFile "bad_file" => Other
    /// A setting is misspelt, or has no effect for another reason.
    IgnoredSetting "ignored_setting" => Setup
    /// A configuration file could not be checked in time.
    FileUnchecked "file_unchecked" => Other
    /// Configuration files differ.
    FileDiffers "file_differs" => Other
    /// The configuration files have changes that are not in use.
    NotApplied "not_applied" => Other
    /// A change needs a restart.
    RestartNeeded "restart_needed" => Other
    /// The next start reads another file.
    NextFile "next_file" => Other
    /// pcs or crmsh cannot read the configuration file.
    FileFormat "file_format" => Setup
    /// The configurations in use differ.
    ConfigDiffers "config_differs" => Other
    /// A reload was refused.
    ReloadRefused "reload_refused" => Other
    /// The cluster keys in use differ.
    KeyDiffers "key_differs" => Other
    /// A key file differs from the key in use.
    KeyFileDiffers "key_file_differs" => Other
    /// Packets are not protected.
    NoKey "no_key" => Setup
    /// All users of a node can read its key file.
    KeyExposed "key_exposed" => Setup
    /// An invitation was used twice.
    InvitationReused "invitation_reused" => Other
    /// A machine with the cluster key has asked for sender keys in the name of a node.
    UnrequestedKeys "unrequested_keys" => Other
    /// A node runs an older release than others.
    OldVersion "old_version" => Setup
    /// Pacemaker has not fenced a lost node.
    Unclean "unclean" => Other
    /// Pacemaker is not running on a member.
    WithoutPacemaker "without_pacemaker" => Other
    /// A node is in standby or maintenance.
    SetAside "set_aside" => Other
    /// Pacemaker has not noticed quorum.
    PacemakerQuorum "pacemaker_quorum" => Other
    /// Fencing is disabled.
    NoFencing "no_fencing" => Setup
    /// Fencing is enabled, but nothing can do it.
    NoFenceDevice "no_fence_device" => Setup
    /// The nodes of a pair would fence each other at the same moment.
    FenceRace "fence_race" => Setup
    /// Pacemaker runs resources without quorum.
    QuorumIgnored "quorum_ignored" => Setup
    /// Pacemaker is in maintenance mode.
    Maintenance "maintenance" => Other
    /// Resource actions have failed.
    FailedActions "failed_actions" => Other
    /// sbd would reset a healthy node, or reset a failed one too late.
    SbdSettings "sbd_settings" => Other
    /// A failover takes so long that Proxmox's watchdog may reset healthy nodes.
    ProxmoxWatchdog "proxmox_watchdog" => Setup
    /// The original corosync runs here.
    NotTakenOver "not_taken_over" => Setup
}

impl Cause {
    /// Whether it can be the reason why frames or members are lost.
    pub(crate) const fn can_break_ring(self) -> bool {
        use Class::{Cut, Degraded, Exit, HostNetwork, Pause};
        matches!(self.class(), HostNetwork | Exit | Pause | Cut | Degraded)
    }

    /// Whether an administrator has asked for it.
    pub const fn is_planned(self) -> bool {
        matches!(self, Self::Stopped)
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.code())
    }
}
