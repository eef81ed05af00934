//! What only the daemon knows of a node: its machine, its process and its files.

use std::{collections::BTreeMap, fmt, net::SocketAddr};

use serde::{Deserialize, Serialize};

use crate::network::LocalLink;

/// The machine of a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Host {
    /// Unix time. For one query, all members read their clocks at the same position in the total
    /// order.
    pub time_ms: u64,
    /// Unix time of the daemon's start.
    pub started_ms: u64,
    /// The daemon's CPU time since then.
    pub cpu_ms: u64,
    /// Whether it has real-time priority. `None` if the configuration does not ask for that.
    pub is_real_time: Option<bool>,
    /// Whether its memory is locked. `None` if the configuration does not ask for that.
    pub is_memory_locked: Option<bool>,
    /// Its own end of each link.
    pub sockets: Vec<Socket>,
    /// What its kernel says about them. Empty if that is not known.
    pub network: Vec<LocalLink>,
    /// Its clients. A node does not tell them to other nodes.
    pub clients: Vec<LocalClient>,
    /// The processes that do not read the messages of their groups. Other nodes are told these,
    /// because their own clients may be waiting for them.
    pub hung_clients: Vec<HungClient>,
    /// Connections of clients that have ended.
    pub clients_closed: u64,
    /// Clients that were disconnected because they broke a rule.
    pub clients_cut_off: u64,
    /// Events that could not be written to the history.
    pub events_lost: u64,
    /// The state directory.
    pub state_dir: String,
    /// Why writes to it fail at present.
    pub state_error: Option<String>,
    /// Why the file with its stored votes could not be used when the daemon started.
    pub votes_error: Option<String>,
    /// Why a destination of the log cannot be opened.
    pub log_error: Option<String>,
    /// The configuration in use.
    pub config: Config,
    /// A test of the state directory. Only a query of all members has it, unless it is `late`.
    pub disk: Option<Disk>,
    /// The files on the disk. Only a query of all members has them, unless they are `late`.
    pub files: Option<Files>,
    /// The checks that have not ended in time.
    pub late: Vec<Check>,
}

words! {
    /// A check that may have to wait for a disk or for name resolution.
    enum Check { Disk "disk" Files "files" }
}

/// A node's own end of a link.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Socket {
    /// The number of the link.
    pub link: u8,
    /// The address at which the other nodes reach this one.
    pub address: Option<SocketAddr>,
    /// Whether the socket is bound.
    pub is_open: bool,
}

/// A connection of a local client.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct LocalClient {
    /// Identifies the connection within one run of the daemon.
    pub id: u64,
    /// The name of its process, escaped.
    pub name: String,
    /// Its process id.
    pub pid: u32,
    /// The service, for example `cpg`.
    pub service: String,
    /// Its requests.
    pub requests: u64,
    /// The events for it.
    pub events: u64,
    /// Those that it has not read yet, and that no longer fit into its buffer.
    pub unread_events: u32,
    /// Flow control limits what it may send.
    pub is_held: bool,
}

/// A process that has unread messages of a cpg or evs group, and has read none for at least 5 s.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct HungClient {
    /// Its name, escaped.
    pub program: String,
    /// Its process id.
    pub pid: u32,
    /// Its user id.
    pub uid: u32,
    /// For how long it has read nothing, in whole seconds. Stalls of the ring do not count.
    pub unread_ms: u64,
}

impl HungClient {
    /// A node lists at most this many, those with the lowest user ids.
    pub const LISTED_MAX: usize = 8;
}

impl fmt::Display for HungClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { program, pid, .. } = self;
        let seconds = self.unread_ms / 1_000;
        write!(
            f,
            "client \"{program}\" (process {pid}) has not read its messages for {seconds} s"
        )
    }
}

/// The configuration that a daemon runs with.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Config {
    /// The file that it has read.
    pub file: String,
    /// `totem.config_version`.
    pub version: u64,
    /// The settings that all nodes must share.
    pub digest: Digest,
    /// The fingerprint of the cluster key. `None` without a key.
    pub key: Option<String>,
    /// Keys whose new values take effect when the daemon restarts.
    pub restart_needed: Vec<String>,
}

/// One hash for the shared settings of each of the sections `nodelist`, `totem` and `quorum`.
pub type Digest = [u64; 3];

/// A test of the state directory.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Disk {
    /// The free space.
    pub free_bytes: Option<u64>,
    /// The file system is in memory, so a reboot empties it.
    pub is_volatile: bool,
    /// How long it took to put a small file on stable storage.
    pub write_us: Option<u64>,
    /// Why that has failed.
    pub error: Option<String>,
}

/// A node's files, compared with the configuration in use. Each list has at most four lines.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Files {
    /// The file that the next start reads, if it is not the one in use. The other fields then
    /// describe it.
    pub next_file: Option<String>,
    /// Its shared settings. `None` if it has errors.
    pub digest: Option<Digest>,
    /// Its keys of the sections `totem` and `quorum`, with their values as they are written.
    pub written: BTreeMap<String, String>,
    /// The same for the configuration in use.
    pub loaded: BTreeMap<String, String>,
    /// Its errors.
    pub errors: Vec<String>,
    /// Its settings that have no effect, such as misspelt ones.
    pub ignored: Vec<String>,
    /// Its `totem.config_version`. 0 if it has errors.
    pub version: u64,
    /// Its changes that no reload can make, because nodes with the old and the new value would not
    /// form one cluster.
    pub refused_changes: Vec<String>,
    /// What a reload would change, apart from the key.
    pub changes: Vec<String>,
    /// What only a restart would change.
    pub restart_changes: Vec<String>,
    /// The key file differs from the key in use.
    pub has_other_key: bool,
    /// The path of the key file, if all users can read it.
    pub exposed_key: Option<String>,
    /// The time since the key file was changed.
    pub key_age_s: Option<u64>,
    /// What `corosync-restart.service` is doing. `None` if no restart is under way.
    pub restart_step: Option<String>,
    /// Why such a restart has last failed, and when.
    pub restart_failure: Option<String>,
}

impl Files {
    /// Why the node would not rejoin its ring if its daemon restarted now.
    pub fn objection_to_restart(&self) -> Option<String> {
        if let Some(change) = self.refused_changes.first() {
            return Some(format!(
                "its configuration file does not fit the running cluster: {change}"
            ));
        }
        match self.errors.first() {
            Some(error) => Some(format!("its configuration file cannot be used: {error}")),
            None if self.has_other_key => Some("its key file differs from the key in use".into()),
            None => None,
        }
    }
}
