//! The input of a diagnosis: everything that one node could collect.

use std::collections::{BTreeMap, BTreeSet};

use api::{Members, Remedy};

/// What is known about a cluster on one node. Any part may be missing: the diagnosis then says
/// less, but nothing false.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The states and events of this node and of the members that have answered. Without a daemon,
    /// only the events of this node count.
    pub members: Members,
    /// Why this node's daemon cannot be asked.
    pub no_daemon: Option<NoDaemon>,
    /// `None` if pacemaker was not asked, or is not running on this node.
    pub pacemaker: Option<Pacemaker>,
    /// Settings of this node with which sbd would not do its job at the next failure.
    pub sbd_hazards: Vec<Hazard>,
    /// `None` unless this node runs Proxmox VE.
    pub proxmox: Option<Proxmox>,
    /// The next start of the service on this node would run the other daemon.
    pub is_other_daemon_selected: bool,
    /// pcs or crmsh is installed on this node.
    pub has_conf_manager: bool,
    /// sbd watches this node.
    pub has_sbd: bool,
    /// It runs now, and has no disk.
    pub runs_diskless_sbd: bool,
    /// Its file was edited after it had started, so its timeouts are not known.
    pub has_sbd_file_changed: bool,
    /// sbd is in use, and Pacemaker's `fence-reaction` may not be `panic`: a remedy for each other
    /// value that can be in effect.
    pub fence_reaction_remedies: Vec<Remedy>,
    /// The original corosync runs here. `members` then has what it tells its clients.
    pub original: Option<Original>,
}

/// A setting that would do harm at the next failure.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Hazard {
    /// What would happen.
    pub text: String,
    /// The change that prevents it.
    pub remedy: Option<Remedy>,
}

/// What this node shows of Proxmox VE. Each part is `None` if it was not found out.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Proxmox {
    /// Whether it manages HA resources. Only then does its watchdog reset nodes.
    pub has_ha_resources: Option<bool>,
    /// The nodes whose pmxcfs is in its process group.
    pub pmxcfs_members: Option<BTreeSet<u32>>,
    /// `/etc/pve/corosync.conf`, compared with this node's copy.
    pub cluster_file: Option<ClusterFile>,
    /// Why pvecm rejects that file.
    pub pvecm_objection: Option<String>,
}

/// The state of `/etc/pve/corosync.conf`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ClusterFile {
    /// The copy has the same bytes.
    Copied,
    /// The copy differs. A version is `None` if that file is missing, or has a syntax error.
    Differs {
        /// The `config_version` of the original.
        original: Option<u64>,
        /// That of the copy.
        copy: Option<u64>,
    },
    /// It does not exist, or pmxcfs is stopped.
    Missing,
    /// Neither it nor the copy exists.
    NoCluster,
    /// Reading it has not ended in time.
    Hung,
    /// Reading it has failed in this way.
    Unreadable(String),
}

/// What is special about the original corosync.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Original {
    /// Whether this node would allow a takeover. `None`: that was not checked.
    pub is_ready_for_takeover: Option<bool>,
    /// The last ten times at which it was not scheduled.
    pub pauses: Vec<api::Pause>,
    /// When it last stored a new ring.
    pub ring_changed_ms_ago: Option<u64>,
    /// What this machine has for corosync-rs, and it does not use.
    pub ignores: Option<&'static str>,
}

impl From<Members> for Facts {
    fn from(members: Members) -> Self {
        Self {
            members,
            ..Self::default()
        }
    }
}

/// Why the local daemon cannot be asked.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NoDaemon {
    /// The error, if the daemon runs and does not answer. `None`: nothing listens on its socket.
    pub error: Option<String>,
    /// The machine has no configuration, or only the sample of Debian's corosync.
    pub is_unconfigured: bool,
    /// The errors in this node's configuration, as `corosync -t` prints them.
    pub file_errors: Vec<String>,
    /// The configuration needs a name or an address that may still appear, so a daemon would wait
    /// for it.
    pub may_wait: bool,
    /// Neither its unit nor Pacemaker's is enabled.
    pub is_disabled: bool,
    /// When the daemon was last known to run, in Unix time.
    pub last_alive_ms: u64,
}

/// Pacemaker's view of the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Pacemaker {
    /// Nodes by id. Remote nodes have none, and are left out.
    pub nodes: BTreeMap<u32, PacemakerNode>,
    /// It knows its designated controller. Until then, it has no state of the nodes or of quorum, and
    /// shows all nodes as unclean.
    pub has_dc: bool,
    /// Whether it knows that there is quorum.
    pub has_quorum: bool,
    /// `stonith-enabled`: whether nodes are fenced.
    pub fences: bool,
    /// `maintenance-mode`: it leaves all resources alone.
    pub is_in_maintenance: bool,
    /// A takeover has begun that maintenance.
    pub is_own_maintenance: bool,
    /// The number of failed actions.
    pub failures: usize,
    /// There is neither a fence device nor a watchdog timeout.
    pub lacks_fence_device: bool,
    /// There are fence devices, and nothing gives one node a head start.
    pub fences_without_delay: bool,
    /// `no-quorum-policy` is `ignore`.
    pub ignores_quorum: bool,
    /// The fencings that it remembers. It forgets them when it has stopped on all nodes.
    pub fencings: Vec<Fencing>,
    /// The resources whose last operation on a node was a start or a promotion.
    pub starts: Vec<ResourceStart>,
}

/// A fencing that has ended.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Fencing {
    /// The node that was to be fenced.
    pub target: u32,
    /// The node that has run the fence agent.
    pub by: Option<u32>,
    /// The program that has asked for it.
    pub client: String,
    /// Why it has failed. `None`: it has succeeded.
    pub failure: Option<String>,
    /// When it ended, in Unix time by this node's clock.
    pub time_ms: u64,
}

/// A successful start or promotion of a resource.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ResourceStart {
    /// The resource's id.
    pub resource: String,
    /// Where.
    pub node: u32,
    /// It was promoted, not started.
    pub is_promotion: bool,
    /// When it began, in Unix time by the clock of that node.
    pub began_ms: u64,
    /// How long it took.
    pub lasted_ms: u64,
}

/// A node, as pacemaker sees it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PacemakerNode {
    /// Pacemaker runs there, and has joined the others.
    pub is_online: bool,
    /// It was lost, and has not been fenced.
    pub is_unclean: bool,
    /// It is in standby or maintenance.
    pub is_set_aside: bool,
}
