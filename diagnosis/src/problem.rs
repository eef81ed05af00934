//! The output of a diagnosis. Programs decide on the typed fields; the texts say the same to people.

use std::{collections::BTreeSet, fmt};

use serde::{Serialize, Serializer};

/// Node ids.
pub type Nodes = BTreeSet<u32>;

/// Something that is or was wrong.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Problem {
    /// What is wrong.
    pub cause: Cause,
    /// Where. Empty: in the whole cluster.
    pub nodes: Nodes,
    /// For a fault in the network: it is on each path between one of `nodes` and one of these. The two sets are equal if it
    /// is on all paths among them.
    pub peers: Nodes,
    /// The fault is only known for packets from `nodes` to `peers`.
    pub is_one_way: bool,
    /// The link. `None`: all links, or the fault is not in the network.
    pub link: Option<u8>,
    /// How large it is.
    pub measure: Option<Measure>,
    /// A sentence that names the nodes, in lower case and without a full stop.
    pub text: String,
    /// The observations that it rests on, in the same form.
    pub evidence: Vec<String>,
    /// What to do. `None`: nothing.
    pub remedy: Option<Remedy>,
}

/// A problem that needs attention now.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Finding {
    /// How urgent it is.
    pub severity: Severity,
    /// The problem.
    #[serde(flatten)]
    pub problem: Problem,
    /// When it began, in milliseconds since 1970, if it is an incident of the history.
    pub start_ms: Option<i64>,
    /// When it ended, if it is over and only reported because it was recent.
    pub end_ms: Option<i64>,
}

/// A problem in the history, with what followed from it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Incident {
    /// When it began, in milliseconds since 1970.
    pub start_ms: i64,
    /// It may have begun this much earlier, because a node with many links seldom probes a path without traffic. Otherwise 0.
    pub unnoticed_ms: i64,
    /// When it ended, or was last observed if another fault has hidden its end. `None`: it continues, as far as is known.
    pub end_ms: Option<i64>,
    /// How often it occurred in this time.
    pub count: u32,
    /// The problem.
    #[serde(flatten)]
    pub problem: Problem,
    /// What happened to the ring and to quorum meanwhile.
    pub effects: Vec<Effect>,
}

/// A consequence of an incident.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Effect {
    /// What happened.
    pub kind: EffectKind,
    /// To which nodes.
    pub nodes: Nodes,
    /// When it began, in milliseconds since 1970.
    pub start_ms: i64,
    /// For how long in total, so far.
    pub lasted_ms: i64,
    /// Whether it continues.
    pub is_ongoing: bool,
    /// A sentence that names the nodes, in lower case and without a full stop.
    pub text: String,
}

/// The kinds of [`Effect`].
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    /// No node was running.
    Outage,
    /// The nodes were not in the ring of this node.
    OutOfRing(u32),
    /// The nodes had no quorum.
    NoQuorum,
    /// Flap damping has set this wait for the nodes.
    Damped,
}

/// How urgent a finding is. The highest one determines the exit status of `corosyncctl doctor`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is wrong now, but something could be better.
    Note,
    /// A fault that the cluster tolerates now, or that will cause a failure later.
    Warning,
    /// The cluster or a node is out of service, or will fail to restart.
    Critical,
}

/// The size of a problem.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    /// The longest pause, a clock's error, or a proposed timeout.
    Milliseconds(i64),
    /// The highest packet loss.
    Percent(u32),
    /// A path MTU.
    Bytes(usize),
}

/// What to do about a problem.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Remedy {
    /// Its kind.
    pub action: Action,
    /// Where to do it. Empty: on any node.
    pub on: Nodes,
    /// Commands, or an instruction where no command can do it. It starts with the place, if that is another node.
    pub text: String,
}

/// The kinds of [`Remedy`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Look at something, because the evidence does not decide. It changes nothing.
    Investigate,
    /// Wait: it ends without help.
    Wait,
    /// Start the daemon.
    StartDaemon,
    /// Restart the daemon.
    RestartDaemon,
    /// Repair the network.
    FixNetwork,
    /// Repair the machine or its host: power, load, disk or clock.
    FixHost,
    /// Repair a client program.
    FixClient,
    /// Start or repair the quorum device.
    FixDevice,
    /// End flap damping.
    Admit,
    /// Change the configuration, the key or the installed release.
    Configure,
}

macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident $code:literal)*) => {
        /// What is wrong. Causes come before their possible effects.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Cause {
            $($(#[$doc])* $cause,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &'static [Self] = &[$(Self::$cause),*];

            /// The name in JSON and in metrics. It never changes, because scripts and alert rules contain it.
            pub const fn code(self) -> &'static str {
                match self {
                    $(Self::$cause => $code,)*
                }
            }
        }
    };
}

causes! {
    /// The local daemon is not running, or does not answer.
    NoDaemon "no_daemon"
    /// The original corosync runs here.
    NotTakenOver "not_taken_over"
    /// A daemon waits for something before it looks for a ring.
    Waits "waits"
    /// An interface is down, or lacks its carrier, address or route.
    Interface "interface"
    /// A node's own packet filter blocks what it sends.
    PacketFilter "packet_filter"
    /// A daemon cannot bind its socket.
    NoSocket "no_socket"
    /// A daemon was stopped or restarted on request.
    Stopped "stopped"
    /// A daemon has exited for a reason that it has recorded.
    Exited "exited"
    /// A daemon has crashed or was killed.
    Crashed "crash"
    /// A machine has rebooted or lost power.
    Rebooted "machine_restart"
    /// A daemon has restarted, and it is not known why.
    Restarted "restarted"
    /// A daemon was not scheduled.
    Paused "paused"
    /// The ring waits for a node whose pause was announced.
    Awaited "awaited"
    /// A daemon is often scheduled late.
    SlowMachine "slow_machine"
    /// `peers` reject the packets of `nodes`.
    Rejected "rejected"
    /// Two machines use one node id.
    Duplicate "duplicate_node"
    /// Another machine answers at the address of `peers`, or a firewall rejects packets to it.
    AddressTaken "address_taken"
    /// Packets from `nodes` do not reach `peers`, while packets in the other direction arrive.
    OneWay "one_way"
    /// Large packets are dropped.
    PathMtu "path_mtu"
    /// Some packets are lost.
    PacketLoss "packet_loss"
    /// Running nodes have no connection.
    Disconnected "disconnected"
    /// One of several links is down.
    LinkDown "link_down"
    /// Answers are late or missing.
    Latency "latency"
    /// Certain frames do not arrive, although the links are up.
    SelectiveLoss "selective_loss"
    /// The machines of `nodes` reject packets: no daemon runs there, or a firewall blocks it.
    PortClosed "port_closed"
    /// `peers` receive nothing from `nodes`. The evidence does not decide between power, a hang and the network.
    Silent "silent"
    /// The ring or quorum was lost, and the evidence does not say why.
    Unexplained "unexplained"
    /// Flap damping keeps a node out of the ring.
    Damped "damped"
    /// A node is reachable, and not in the ring.
    Outside "outside"
    /// The ring is being formed, or waits for a member.
    RingWaits "ring_waits"
    /// A member has not answered the query.
    NoAnswer "no_answer"
    /// An arbiter does not answer, or two machines answer for it.
    ArbiterLost "arbiter_lost"
    /// corosync-qdevice is not running on a node, or has hung.
    DeviceClient "device_client"
    /// corosync-qdevice runs, and casts no vote.
    DeviceNoVote "device_no_vote"
    /// There is no quorum.
    NoQuorum "no_quorum"
    /// One more failure would end quorum.
    FragileQuorum "fragile_quorum"
    /// An administrator has forced quorum.
    QuorumForced "quorum_forced"
    /// No quorum provider is configured.
    NoProvider "no_provider"
    /// A change of the voters is waiting.
    VotesWait "votes_wait"
    /// A client was disconnected.
    ClientDropped "client_dropped"
    /// A clock was stepped.
    ClockSet "clock_set"
    /// Clocks differ.
    Clocks "clocks"
    /// The state directory cannot be written.
    StateDir "state_dir"
    /// The state directory is nearly full.
    StateDirSpace "state_dir_space"
    /// The state directory is slow.
    StateDirSlow "state_dir_slow"
    /// A daemon has no real-time priority.
    NoRealTime "no_real_time"
    /// A daemon's memory is not locked.
    NotLocked "not_locked"
    /// A configuration file cannot be used.
    BadFile "bad_file"
    /// A configuration file could not be checked in time.
    FileUnchecked "file_unchecked"
    /// Configuration files differ.
    FileDiffers "file_differs"
    /// The configuration files have changes that are not in use.
    NotApplied "not_applied"
    /// A change needs a restart.
    RestartNeeded "restart_needed"
    /// The next start reads another file.
    NextFile "next_file"
    /// The configurations in use differ.
    ConfigDiffers "config_differs"
    /// A reload was refused.
    ReloadRefused "reload_refused"
    /// The cluster keys in use differ.
    KeyDiffers "key_differs"
    /// A key file differs from the key in use.
    KeyFileDiffers "key_file_differs"
    /// Packets are not protected.
    NoKey "no_key"
    /// The cluster key is old.
    OldKey "old_key"
    /// An invitation was used twice.
    InvitationReused "invitation_reused"
    /// A node runs an older release than others.
    OldVersion "old_version"
    /// The token timeout is too short for the network.
    TokenTimeout "token_timeout"
    /// A shorter failure timeout would have been safe.
    FasterFailover "faster_failover"
    /// Pacemaker has not fenced a lost node.
    Unclean "unclean"
    /// Pacemaker is not running on a member.
    WithoutPacemaker "without_pacemaker"
    /// A node is in standby or maintenance.
    SetAside "set_aside"
    /// Pacemaker has not noticed quorum.
    PacemakerQuorum "pacemaker_quorum"
    /// Fencing is disabled.
    NoFencing "no_fencing"
    /// Pacemaker is in maintenance mode.
    Maintenance "maintenance"
    /// Resource actions have failed.
    FailedActions "failed_actions"
    /// sbd would reset a healthy node, or reset a failed one too late.
    SbdSettings "sbd_settings"
}

impl Cause {
    /// Whether an administrator has asked for it.
    pub const fn is_planned(self) -> bool {
        matches!(self, Self::Stopped | Self::Awaited)
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.code())
    }
}

impl Problem {
    /// A problem of these nodes, without evidence or remedy.
    pub(crate) fn new(
        cause: Cause,
        nodes: impl IntoIterator<Item = u32>,
        text: impl Into<String>,
    ) -> Self {
        Self {
            cause,
            nodes: nodes.into_iter().collect(),
            peers: Nodes::new(),
            is_one_way: false,
            link: None,
            measure: None,
            text: text.into(),
            evidence: Vec::new(),
            remedy: None,
        }
    }

    /// Adds a remedy that works on any node.
    pub(crate) fn remedy(self, action: Action, text: impl Into<String>) -> Self {
        Self {
            remedy: Some(Remedy {
                action,
                on: Nodes::new(),
                text: text.into(),
            }),
            ..self
        }
    }

    /// Adds a remedy for the nodes that have the problem.
    pub(crate) fn remedy_there(self, action: Action, text: impl Into<String>) -> Self {
        Self {
            remedy: Some(Remedy {
                action,
                on: self.nodes.clone(),
                text: text.into(),
            }),
            ..self
        }
    }

    pub(crate) const fn is(self, severity: Severity) -> Finding {
        Finding {
            severity,
            problem: self,
            start_ms: None,
            end_ms: None,
        }
    }
}

impl Effect {
    /// An effect on one node that is over, without its text.
    pub(crate) fn new(kind: EffectKind, node: u32, start_ms: i64, lasted_ms: i64) -> Self {
        Self {
            kind,
            nodes: [node].into(),
            start_ms,
            lasted_ms,
            is_ongoing: false,
            text: String::new(),
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
