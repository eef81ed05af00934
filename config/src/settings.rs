//! The result of a valid configuration file: settings for each part of a node.

use std::{collections::BTreeMap, fmt, net::SocketAddr, path::PathBuf, sync::Arc};

use api::{Right, SettingValue};
use protocol::{
    NodeId,
    arbiter::ArbiterList,
    crypto::{ClusterKey, Protection},
    links::{Addresses, LinkSettings},
    ring::RingSettings,
};
use votes::lease;

use crate::{arbiters::ListedArbiter, detection::FailureDetection, diagnostic::Diagnostic};

/// A complete, valid configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the file.
    pub file: PathBuf,
    /// How the daemon chose it. A reload does not change this.
    pub choice: FileChoice,
    /// The text of the file.
    pub text: Arc<str>,
    /// Settings of the ring, the links and quorum.
    pub executive: ExecutiveConfig,
    /// The node list, and which node is this one.
    pub cluster: ClusterSettings,
    /// `quorum.device.model`, or [`arbiters::MODEL`](crate::arbiters::MODEL). `None` without a
    /// device.
    pub device_model: Option<String>,
    /// `quorum.arbiters`, as the file lists them.
    pub(crate) arbiters: Vec<ListedArbiter>,
    /// Settings of the IPC server.
    pub ipc: IpcSettings,
    /// The group of pacemaker's daemons, if this machine has it. It may always connect.
    pub pacemaker_gid: Option<u32>,
    /// Settings of the log.
    pub logging: LoggingSettings,
    /// Settings of the daemon process.
    pub system: SystemSettings,
    /// Settings of the history and the metrics.
    pub observe: ObserveSettings,
    /// `totem.keyfile`: the file with the cluster key. It need not exist if the cluster has no key.
    pub key_file: PathBuf,
    /// `totem.ip_dscp`: the differentiated services code point of all packets, 0 to 63. With 0,
    /// they are not marked.
    pub ip_dscp: u8,
    /// `totem.udp_offload`: whether the sockets use segmentation offload and generic receive
    /// offload.
    pub udp_offload: bool,
    /// Warnings and notes, sorted by position in the file.
    pub warnings: Vec<Diagnostic>,
    /// Differences between the file and the values in use, since a reload: they take effect when
    /// the node restarts.
    pub(crate) at_restart: Vec<KeyChange>,
    /// See [`Config::cmap_entries`].
    pub(crate) entries: BTreeMap<String, TypedValue>,
}

impl Config {
    /// Whether a network partition would cause split brain: there are several nodes and no quorum
    /// provider.
    pub fn risks_split_brain(&self) -> bool {
        self.executive.quorum.is_none() && self.cluster.nodes.len() > 1
    }

    /// One sentence on how long a silent node stays a member.
    pub fn failure_detection(&self) -> String {
        let links = &self.executive.links;
        let ring = self.executive.ring.for_links(links);
        let least = links.peer_timeout.min(ring.token_timeout + ring.consensus);
        let mut most = least.max(ring.token_timeout) + ring.token_hold;
        if let Some(quorum) = &self.executive.quorum {
            let lease = lease::length_for(ring.token_timeout + ring.token_hold, quorum);
            most = most.max(lease::with_margin(lease));
        }
        // corosync-qnetd needs this long to give up the connection of a node that has lost power.
        let vote = self.qdevice().map(|device| device.timeout * 6 / 5);
        let with_vote = match vote {
            Some(vote) if vote > most => format!(
                ", or {:.1} s if it needs the quorum device's vote",
                vote.as_secs_f64()
            ),
            _ => String::new(),
        };
        let other = match self.executive.detection {
            FailureDetection::Fast => "\"patient\" rides out faults of several seconds",
            FailureDetection::Patient => "\"fast\" waits only for totem.token, 1 s by default",
            FailureDetection::Compatible => {
                "as with corosync; \"fast\" waits only for totem.token, 1 s by default"
            }
        };
        format!(
            "a silent or paused node stays a member for {:.1} s, and failover starts within {:.1} \
             s{with_vote}; after a stop of its daemon, or a crash without Pacemaker, at once \
             (totem.failure_detection is \"{}\": {other})",
            least.as_secs_f64(),
            most.as_secs_f64(),
            self.executive.detection.name()
        )
    }

    /// The keys whose new values take effect when the node restarts.
    pub fn restart_needed(&self) -> impl Iterator<Item = &str> {
        self.at_restart.iter().map(|change| change.key.as_str())
    }

    /// `totem.config_version`: increases with each change that `corosyncctl` makes. 0 without one.
    pub fn version(&self) -> u64 {
        match self.entries.get("totem.config_version") {
            Some(TypedValue::U64(version)) => *version,
            _ => 0,
        }
    }

    /// The configuration as cmap entries, with corosync's names and types, sorted by name.
    ///
    /// Contains all keys of the file, including those without an effect. Of the keys that the file
    /// does not have, only those that clients rely on are included. `runtime.config.totem.*` are
    /// the values in use, and `config.restart_needed` names the keys whose values in the file take
    /// effect only when the node restarts.
    pub fn cmap_entries(&self) -> impl Iterator<Item = (&str, &TypedValue)> {
        self.entries
            .iter()
            .map(|(name, value)| (name.as_str(), value))
    }

    /// A text that this configuration puts into cmap.
    pub(crate) fn entry(&self, name: &str) -> Option<&String> {
        match self.entries.get(name)? {
            TypedValue::String(text) => Some(text),
            _ => None,
        }
    }

    /// The quorum device, unless it consists of arbiters.
    pub(crate) fn qdevice(&self) -> Option<votes::DeviceSettings> {
        let device = self.executive.quorum.as_ref()?.device;
        device.filter(|device| device.arbiters == 0)
    }

    /// Uses this cluster key in place of the one in the key file. Does nothing if the cluster has
    /// no key.
    pub fn set_key(&mut self, key: ClusterKey) {
        let protection = &mut self.executive.links.protection;
        *protection = match protection {
            Protection::Aes256Gcm(_) => Protection::Aes256Gcm(key),
            Protection::HmacSha256(_) => Protection::HmacSha256(key),
            Protection::Cleartext => Protection::Cleartext,
        };
    }
}

/// What the file decides about a node's state machine. The daemon adds what comes from elsewhere.
#[derive(Clone, Debug)]
pub struct ExecutiveConfig {
    /// Which defaults the timeouts have.
    pub detection: FailureDetection,
    /// Timeouts and limits of the ring. Only the send queue limits the size of a message here.
    pub ring: RingSettings,
    /// Peers, keys and timeouts of the links.
    pub links: LinkSettings,
    /// `None` without a quorum provider: then every partition counts as quorate.
    pub quorum: Option<votes::Settings>,
    /// The arbiters, with the secrets that this node has.
    pub arbiters: ArbiterList,
}

/// A key with its old and new value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct KeyChange {
    /// Full name, for example `totem.token`, or the name of a section as a whole.
    pub(crate) key: String,
    pub(crate) from: Option<SettingValue>,
    pub(crate) to: Option<SettingValue>,
}

impl fmt::Display for KeyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, from, to } = self;
        if let Some(SettingValue::KeyFingerprint(_)) = to {
            return write!(f, "{key} changes from the key in use to another key");
        }
        let text = |value: &Option<SettingValue>| match value {
            Some(value) => value.to_string(),
            None => "nothing".to_owned(),
        };
        write!(f, "{key} changes from {} to {}", text(from), text(to))
    }
}

/// How the configuration file was chosen.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FileChoice {
    /// It is the one that [`find`](crate::find) returns. After its next start, the daemon may find
    /// the other one.
    #[default]
    Found,
    /// An option or an environment variable names it. The next start reads it again.
    Named,
}

/// A typed cmap value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TypedValue {
    /// Unsigned, 8 bits.
    U8(u8),
    /// Unsigned, 16 bits.
    U16(u16),
    /// Signed, 32 bits.
    I32(i32),
    /// Unsigned, 32 bits.
    U32(u32),
    /// Unsigned, 64 bits.
    U64(u64),
    /// A string, without the terminating NUL that the IPC protocol adds.
    String(String),
}

/// The cluster name and the node list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClusterSettings {
    /// `totem.cluster_name`; empty if it is not set.
    pub name: String,
    /// All nodes in the order of the file, including this one.
    pub nodes: Vec<NodeSettings>,
    /// This node. The daemon binds a socket to each address in [`NodeSettings::bound`].
    pub local: NodeSettings,
}

/// An entry of the node list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NodeSettings {
    /// `nodeid`, unique in the cluster.
    pub node: NodeId,
    /// `name`, or the text of the node's first address if it has no name.
    pub name: String,
    /// Whether it has `name`.
    pub is_named: bool,
    /// `ring0_addr` to `ring7_addr`: the addresses at which the other nodes reach the node. At
    /// least one address, each with the port of its link.
    pub addresses: Addresses,
    /// Where the node binds its sockets: the same, except for links with `ring0_bind` to
    /// `ring7_bind`.
    pub bound: Addresses,
    /// `quorum_votes`, 0 or more.
    pub votes: u32,
}

/// Settings of the IPC server for local clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct IpcSettings {
    /// `system.qb_ipc_type`.
    pub transport: IpcTransport,
    /// `system.ipc_instance`: prefix of the socket names, for several daemons on one machine.
    pub instance: Option<String>,
    /// `system.unread_bytes`: the limit for the events that clients have not read.
    pub unread_bytes: u64,
    /// Users that may connect in addition to root, with their access levels. If several sections
    /// name a user, the highest applies.
    pub uids: BTreeMap<u32, Right>,
    /// Groups that may connect, in the same way.
    pub gids: BTreeMap<u32, Right>,
}

/// The transport of requests and events between clients and the daemon.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum IpcTransport {
    /// Shared memory. `native` means the same on Linux.
    #[default]
    SharedMemory,
    /// Unix sockets.
    Socket,
}

/// Settings of the log: levels and destinations.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LoggingSettings {
    /// `to_stderr`.
    pub to_stderr: bool,
    /// `to_syslog`: log to the journal, or to syslog if there is no journal.
    pub to_syslog: bool,
    /// `level`, or [`LogLevel::Debug`] for `debug = true`.
    pub level: LogLevel,
    /// `timestamp`; used for lines on standard error and in the log file.
    pub timestamp: Timestamp,
    /// The absolute path of `logfile`, if `to_logfile` is on. Not checked for write access.
    pub logfile: Option<PathBuf>,
    /// `logfile_priority`: the lowest level that is written to the file.
    pub logfile_level: LogLevel,
    /// `syslog_priority`: the lowest level that is written to syslog.
    pub syslog_level: LogLevel,
    /// `syslog_facility`, as a syslog(3) facility number.
    pub syslog_facility: u8,
    /// `fileline`: whether log lines contain the source file and line number.
    pub fileline: bool,
    /// `logger_subsys`: subsystems with their own log level.
    pub subsystems: BTreeMap<Subsystem, LogLevel>,
}

/// A subsystem of the daemon that can have its own log level.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Subsystem {
    /// `MAIN`: the daemon around the node.
    Main,
    /// `TOTEM`: the ring.
    Totem,
    /// `KNET`: the links.
    Knet,
    /// `SERV`: the services as a whole.
    Serv,
    /// `SYNC`: the sync barrier after a change of membership.
    Sync,
    /// `IPC`: connections of clients.
    Ipc,
    /// `CPG`: process groups.
    Cpg,
    /// `CFG`: commands to daemons.
    Cfg,
    /// `CMAP`: the configuration and state database.
    Cmap,
    /// `EVS`: extended virtual synchrony.
    Evs,
    /// `QUORUM`: the quorum service.
    Quorum,
    /// `VOTEQ`: votes and quorum.
    Votequorum,
}

impl Subsystem {
    /// Finds a subsystem by the name in `logger_subsys.subsys`. `None` for names of other programs.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "MAIN" => Self::Main,
            "TOTEM" => Self::Totem,
            "KNET" => Self::Knet,
            "SERV" => Self::Serv,
            "SYNC" => Self::Sync,
            "IPC" | "QB" => Self::Ipc,
            "CPG" => Self::Cpg,
            "CFG" => Self::Cfg,
            "CMAP" => Self::Cmap,
            "EVS" => Self::Evs,
            "QUORUM" => Self::Quorum,
            "VOTEQ" => Self::Votequorum,
            _ => return None,
        })
    }
}

/// The lowest level that is logged.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum LogLevel {
    /// The daemon cannot continue, or data is at risk.
    Error,
    /// An administrator should act.
    Warn,
    /// Changes of membership, quorum, links and configuration.
    #[default]
    Info,
    /// Internal decisions.
    Debug,
    /// Individual frames.
    Trace,
}

/// The time at the beginning of a log line.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Timestamp {
    /// No timestamp.
    Off,
    /// Timestamp in seconds.
    On,
    /// Timestamp in milliseconds.
    #[default]
    Hires,
}

/// Settings of the daemon process.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SystemSettings {
    /// The absolute path of `state_dir`. It may not exist yet.
    pub state_dir: PathBuf,
    /// `sched_rr`: whether the daemon requests real-time scheduling.
    pub sched_rr: bool,
    /// `sched_rr_priority`: the real-time priority, from 1 to 99.
    pub sched_rr_priority: i32,
    /// `priority`: the nice value without `sched_rr`, from -20 to 19. With 0, as in corosync, it is
    /// not changed.
    pub nice: i32,
    /// `lock_memory`: whether the daemon keeps its memory locked.
    pub lock_memory: bool,
}

/// Settings of the history and the metrics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ObserveSettings {
    /// `system.history_bytes`: the size limit of the event log, in bytes.
    pub history_bytes: u64,
    /// `system.metrics_address`: where metrics are served over TCP.
    pub metrics_address: Option<SocketAddr>,
}
