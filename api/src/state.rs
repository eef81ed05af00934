//! What a node knows of the cluster.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::{
    cause::{ArbiterLoss, DeviceLoss, PeerLoss, QuorumCause, RejectCause},
    history::Event,
    host::Host,
    ring_id::RingId,
    session::SessionCounts,
};

/// All that one node knows at one moment.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct NodeState {
    /// Its node id.
    pub node: u32,
    /// The version of its daemon.
    pub version: String,
    /// `totem.cluster_name`.
    pub cluster_name: Option<String>,
    /// As [`Event::run`].
    pub run: u64,
    /// The present time, as [`Event::monotonic_ms`].
    pub monotonic_ms: u64,
    /// What its clients are told.
    pub view: View,
    /// Its ring, which may be ahead of the view.
    pub ring: Ring,
    /// `None` without a quorum provider.
    pub quorum: Option<Quorum>,
    /// The configured nodes, the voters, the members, and this node.
    pub nodes: BTreeMap<u32, Node>,
    /// Nodes that were removed from the node list but still run. The new list applies when they
    /// have stopped.
    pub removal_waits_for: Vec<u32>,
    /// The members that lacked this node's file at the last reload, so that nothing was applied.
    pub reload_differs_on: Vec<u32>,
    /// On Proxmox VE, the members whose pmxcfs is not connected, if that makes `/etc/pve` read-only
    /// although the partition has quorum. Otherwise it is empty.
    pub pmxcfs_waits_for: Vec<u32>,
    /// The use of the kernel's DLM.
    pub dlm: Dlm,
    /// The programs for whose fencing the daemon adapts its behaviour.
    pub fencing: FencingMode,
    /// A local client, such as pacemaker, has asked to approve a shutdown.
    pub is_shutdown_tracked: bool,
    /// The sessions of its clients.
    pub sessions: SessionCounts,
    /// Counters since the start of the daemon.
    pub counters: Counters,
    /// Its machine, process and files.
    pub host: Host,
    /// Its events, the oldest first: the last 128 of this run, or those of its history since the
    /// time that was asked for.
    pub events: Vec<Event>,
    /// Earlier events are missing in `events`, because of a limit or because the disk did not
    /// respond.
    pub events_omitted: bool,
}

impl NodeState {
    /// Whether a node is a member of the [view](Self::view).
    pub fn is_member(&self, node: u32) -> bool {
        self.view.members.contains(&node)
    }

    /// The name of a node.
    pub fn name(&self, node: u32) -> Option<&str> {
        self.nodes.get(&node)?.name.as_deref()
    }

    /// Id and name of a node, for example `node 2 "beta"`.
    pub fn label(&self, node: u32) -> String {
        match self.name(node) {
            Some(name) => format!("node {node} \"{}\"", name.escape_debug()),
            None => format!("node {node}"),
        }
    }

    /// The quorum device.
    pub fn device(&self) -> Option<&Device> {
        self.quorum.as_ref()?.device.as_ref()
    }

    /// The arbiters that the quorum device consists of.
    pub fn arbiters(&self) -> &[Arbiter] {
        self.device().map_or(&[], |device| &device.arbiters)
    }

    /// What it has recorded, on Proxmox VE with corosync-qdevice.
    pub fn last_group(&self) -> Option<&LastGroup> {
        self.device()?.last_group.as_ref()
    }

    /// All links, each with the node that it leads to.
    pub fn links(&self) -> impl Iterator<Item = (u32, &Link)> + Clone {
        self.nodes
            .iter()
            .flat_map(|(id, node)| node.links.iter().map(move |link| (*id, link)))
    }
}

/// What a daemon has concluded from its local clients. sbd counts as diskless unless it was enabled
/// with a disk when the daemon started.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FencingMode {
    /// Diskless sbd runs, but Pacemaker does not.
    DisklessSbd,
    /// Pacemaker runs, or another client that must approve a shutdown. Its fencing is not known.
    Pacemaker,
    /// Both run, so the daemon exits if its node is evicted.
    PacemakerWithDisklessSbd,
    /// Neither runs. A mode of a later release is read as this, too.
    #[default]
    #[serde(other)]
    None,
}

/// The membership and the quorum that clients are told.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct View {
    /// Without a quorum provider, a node is quorate from its first ring on.
    pub is_quorate: bool,
    /// `None` before the first ring.
    pub ring: Option<RingId>,
    /// Ascending.
    pub members: Vec<u32>,
}

/// The last ring that a node has installed.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Ring {
    /// `None` before the first ring.
    pub id: Option<RingId>,
    /// Ascending.
    pub members: Vec<u32>,
    /// No other ring is being formed.
    pub is_operational: bool,
    /// What keeps the node from delivering the messages of clients, or from announcing quorum.
    pub waits_for: Option<Wait>,
    /// The token timeout in use.
    pub token_timeout_ms: u64,
    /// The silence after which a peer is down.
    pub peer_timeout_ms: u64,
    /// For how long no message could be delivered, if that is longer than a second.
    pub stalled_ms: Option<u64>,
    /// When the token last arrived.
    pub token_ms_ago: Option<u64>,
    /// The time of a rotation, smoothed.
    pub token_interval_us: u64,
    /// How long this node holds the token, smoothed.
    pub token_hold_us: u64,
    /// The largest frame that reaches all members.
    pub frame_bytes: usize,
    /// `totem.window_size`: how many frames all members together may send in one rotation.
    pub window_frames: usize,
    /// Frames that wait for the token.
    pub queued_frames: usize,
    /// Room for more of them.
    pub free_frames: usize,
    /// Messages that wait for such room.
    pub held_bytes: usize,
}

/// What a node waits for.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Wait {
    /// It does not look for a ring yet.
    Start {
        /// What it needs, in words: its stored state, or a socket.
        what: String,
    },
    /// A ring is being formed.
    Ring,
    /// The token is overdue. The ring is kept until the timeout.
    Token {
        /// The members that have not answered the roll call since.
        nodes: Vec<u32>,
    },
    /// The members exchange their state.
    Sync,
    /// The quorum device has not voted for these members yet.
    Device,
    /// Lost nodes may still have quorum leases.
    Leases {
        /// Those nodes.
        nodes: Vec<u32>,
        /// The rest of the wait.
        wait_ms: u64,
    },
    /// Something that another release waits for.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &[u32]| {
            nodes
                .iter()
                .map(u32::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        match self {
            Self::Start { what } => write!(f, "waiting for {what}"),
            Self::Ring => f.write_str("the nodes are forming a ring"),
            Self::Token { nodes } if nodes.is_empty() => f.write_str("the token is overdue"),
            Self::Token { nodes } => {
                write!(
                    f,
                    "the token is overdue; members that are silent: {}",
                    list(nodes)
                )
            }
            Self::Sync => f.write_str("the members are exchanging their state"),
            Self::Device => f.write_str("the quorum device has not voted for these members yet"),
            Self::Leases { nodes, .. } => {
                write!(
                    f,
                    "the leases of lost nodes have not expired yet: {}",
                    list(nodes)
                )
            }
            Self::Unknown => f.write_str("the node is waiting"),
        }
    }
}

/// The votes of a node's ring. Whether its clients have quorum is in [`View`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Quorum {
    /// The votes that are present, including the device's.
    pub total: u32,
    /// The votes when all are present.
    pub expected: u32,
    /// The votes that quorum requires.
    pub needed: u32,
    /// Why they give quorum, or not. `None` before the first ring.
    pub cause: Option<QuorumCause>,
    /// The same as a sentence.
    pub reason: Option<String>,
    /// The members whose loss alone would end quorum.
    pub decisive: Vec<u32>,
    /// The active voter sets, ascending, in the format of the state directory. Empty before the
    /// first ring.
    pub voter_sets: Vec<String>,
    /// How often quorum has been forced.
    pub forced: u32,
    /// The force that is in effect now.
    pub force: Option<QuorumForce>,
    /// The votes that an operator, last man standing or downscaling has set are in effect: those
    /// after `adjusted=` in `voter_sets`.
    pub is_adjusted: bool,
    /// Members that have not been given their votes yet.
    pub without_vote: Vec<u32>,
    /// A change of the votes is on its way, and is expected to end by itself.
    pub is_changing: bool,
    /// Why the votes of this node's file are not active, and what to do.
    pub obstacle: Option<String>,
    /// The Unix time at which this node last had quorum and all changes so far: on Proxmox VE, with a
    /// synchronised pmxcfs. It may lack later ones. `None` while it has them, where no record of
    /// current nodes is kept, and if its history does not show that time.
    pub behind_since_ms: Option<u64>,
    /// The options of the `quorum` section that are active.
    pub options: Vec<QuorumOption>,
    /// `None` if no quorum device is configured or registered.
    pub device: Option<Device>,
}

words! {
    /// How long quorum is forced, unless the absent nodes return.
    enum QuorumForce {
        /// Until a reload, or until all members have restarted.
        Temporary "temporary"
        /// Until it is undone.
        Permanent "permanent"
    }
}

impl QuorumForce {
    /// What it means for the administrator.
    pub fn warning(self) -> String {
        let end = match self {
            Self::Temporary => "until all voters are back, or the next reload or restart",
            _ => "permanently, also across restarts",
        };
        format!(
            "quorum is forced {end}; absent nodes that start out of reach can cause split brain"
        )
    }
}

words! {
    /// An option of the `quorum` section.
    enum QuorumOption {
        TwoNode "two_node"
        WaitForAll "wait_for_all"
        LastManStanding "last_man_standing"
        AutoTieBreaker "auto_tie_breaker"
        AllowDownscale "allow_downscale"
    }
}

/// The quorum device of a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Device {
    /// `quorum.device.model`, or `arbiter`. `None` if no device is configured.
    pub model: Option<String>,
    /// The name with which corosync-qdevice has registered on this node. `None` if it has not.
    pub name: Option<String>,
    /// Its votes.
    pub votes: u32,
    /// corosync-qdevice polls in time.
    pub is_alive: bool,
    /// It votes for this node.
    pub casts_vote: bool,
    /// Why it does not, although corosync-qdevice has its server's vote.
    pub withheld: Option<DeviceLoss>,
    /// What this node has recorded, on Proxmox VE with corosync-qdevice.
    pub last_group: Option<LastGroup>,
    /// Its vote alone gives quorum.
    pub master_wins: bool,
    /// The arbiters that the device consists of. Empty with corosync-qdevice. `is_alive` then means
    /// that most of them answer.
    pub arbiters: Vec<Arbiter>,
}

/// The last group with quorum in which a node's pmxcfs had all changes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct LastGroup {
    /// Its nodes. Empty if the node has recorded none, or knows that others have written since.
    pub nodes: Vec<u32>,
    /// It is in the node's state directory.
    pub is_stored: bool,
    /// The node could take over if the others failed now.
    pub is_current: bool,
}

/// An arbiter, as the reporting node sees it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Arbiter {
    /// Its addresses, with their UDP ports.
    pub addresses: Vec<std::net::SocketAddr>,
    /// What it says to this node.
    pub status: ArbiterStatus,
    /// The latest round-trip time in milliseconds. `None` while it does not answer.
    pub round_trip_ms: Option<u64>,
    /// The nodes that it knows to have the latest changes. It votes only for a partition with one of
    /// them. Of those outside the reporting node's partition, at most four are listed.
    pub current: Vec<u32>,
    /// How long ago the reporting daemon has seen it lose that record, in milliseconds.
    pub record_lost_ms: Option<u64>,
}

impl Arbiter {
    /// Whether it has lost its record within the last hour. Nodes with quorum restore that at once,
    /// but its disk may lose it again when none has.
    pub fn has_just_lost_record(&self) -> bool {
        self.record_lost_ms.is_some_and(|ago| ago < 60 * 60 * 1_000)
    }
}

/// What an arbiter says to a node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ArbiterStatus {
    /// It votes for this node.
    Votes,
    /// It answers, and this node does not ask for its vote: the vote would not give quorum, or the
    /// node is about to ask.
    Idle,
    /// It votes for nodes in another partition.
    Taken,
    /// It has started less than 5 s ago, and gives no new vote yet.
    Starting,
    /// Two machines answer with its key, so its vote does not count.
    Duplicate,
    /// It has not answered for 3 s: it is off, out of reach, or has not joined this cluster.
    Silent,
    /// The node cannot ask it: it has not got the arbiter's secret from a member, or cannot store it.
    NoSecret,
    /// It votes for this node's partition, but only because of other nodes. This one has not caught up
    /// with them, and could not take over yet.
    Behind,
    /// It refuses its vote, because only nodes outside this partition have the latest changes.
    Outdated,
    /// It does not know which nodes have the latest changes, so it votes for none. Nodes that have
    /// quorum tell it.
    NoRecord,
    /// It cannot write its record, so it cannot let half of the nodes take over.
    CannotStore,
    /// The node has only just begun to ask it, or a later version reports something else.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ArbiterStatus {
    /// Why its vote cannot be had.
    pub const fn loss(self) -> Option<ArbiterLoss> {
        match self {
            Self::Silent => Some(ArbiterLoss::Silent),
            Self::Duplicate => Some(ArbiterLoss::Duplicate),
            Self::NoSecret => Some(ArbiterLoss::NoSecret),
            Self::Outdated => Some(ArbiterLoss::Outdated),
            Self::NoRecord => Some(ArbiterLoss::NoRecord),
            Self::CannotStore => Some(ArbiterLoss::CannotStore),
            _ => None,
        }
    }

    /// Whether one arbiter answers the node, whatever it says.
    pub const fn answers(self) -> bool {
        !matches!(
            self,
            Self::Silent | Self::Duplicate | Self::NoSecret | Self::Unknown
        )
    }
}

/// One node, as the reporting node sees it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Node {
    /// Its name in the node list.
    pub name: Option<String>,
    /// The node list no longer has it, but it is still a member or a voter.
    pub is_removed: bool,
    /// Its addresses in the node list, by ascending link.
    pub addresses: Vec<IpAddr>,
    /// Its active votes, or else those of the file. 0 without a quorum provider.
    pub votes: u32,
    /// It is a member, and has reported that the quorum device votes for it.
    pub has_device_vote: bool,
    /// The [run](Event::run) of its daemon, while packets pass in both directions on some link.
    pub run: Option<u64>,
    /// When it last became reachable or unreachable. `None`: it has not been reachable since this
    /// daemon started.
    pub changed_ms_ago: Option<u64>,
    /// Why it became unreachable. A node that was stopped falls `silent` or `unreachable`, too.
    pub down: Option<PeerLoss>,
    /// Why its packets are rejected. `None` while it is reachable.
    pub rejected: Option<Rejection>,
    /// All its links are so poor that the ring excludes it if it can.
    pub is_poor: bool,
    /// Flap damping keeps it out of a ring.
    pub damped: Option<Damping>,
    /// The links to it. Empty for the reporting node: see [`Host::sockets`].
    pub links: Vec<Link>,
}

/// Why the packets of a node are rejected.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Rejection {
    /// For programs.
    pub cause: RejectCause,
    /// For administrators.
    pub text: String,
}

/// The wait of a node that flap damping keeps out of a ring.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Damping {
    /// The rest of the wait.
    pub wait_ms: u64,
    /// A member of that ring.
    pub by: u32,
}

/// One link to another node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Link {
    /// Its number.
    pub link: u8,
    /// The other node's address.
    pub address: Option<SocketAddr>,
    /// Packets pass in both directions.
    pub is_up: bool,
    /// The ring's traffic takes it.
    pub is_in_use: bool,
    /// When it last went up or down, or was configured.
    pub changed_ms_ago: u64,
    /// When the last authentic packet arrived.
    pub heard_ms_ago: Option<u64>,
    /// It has been losing packets for several seconds.
    pub is_lossy: bool,
    /// When the other machine last answered "port unreachable": no daemon listens there, or a
    /// firewall rejects packets.
    pub refused_ms_ago: Option<u64>,
    /// What else the network has answered in the last seconds.
    pub icmp_error: Option<IcmpError>,
    /// Its quality.
    pub quality: Quality,
    /// Recent packet loss from the other node. It is not measured while the link is down.
    pub lost_from_percent: u32,
    /// The same to the other node.
    pub lost_to_percent: u32,
    /// The round-trip time, smoothed.
    pub rtt_us: Option<u64>,
    /// The longest round trip.
    pub rtt_max_us: u64,
    /// The path MTU. `None` while the link is down.
    pub mtu_bytes: Option<usize>,
    /// The largest frame that fits into it.
    pub frame_bytes: usize,
    /// How often it came up.
    pub ups: u32,
    /// How often it went down.
    pub downs: u32,
    /// What was sent.
    pub sent: Traffic,
    /// What was received.
    pub received: Traffic,
    /// Packets that this node's kernel has refused to send.
    pub unsent_packets: u64,
}

words! {
    /// Why the network has not delivered a packet. Anybody can forge that, so it decides nothing.
    enum IcmpError {
        /// A firewall has rejected it.
        Prohibited "prohibited"
        /// There is no route, or no machine answers ARP or neighbour discovery.
        HostUnreachable "host_unreachable"
    }
}

words! {
    /// The quality of a link, the best first.
    enum Quality { Good "good" Doubtful "doubtful" Suspect "suspect" Poor "poor" }
}

/// The traffic in one direction of a link.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Traffic {
    /// All packets.
    pub packets: u64,
    /// Their UDP payload.
    pub bytes: u64,
    /// The part of it that is the ring's, without heartbeats and probes.
    pub ring_bytes: u64,
}

/// The use of the kernel's DLM, as the process groups of `dlm_controld` show it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Dlm {
    /// The members on which `dlm_controld` runs.
    pub nodes: Vec<u32>,
    /// The lockspaces of the reporting node.
    pub lockspaces: Vec<String>,
}

/// The counters of a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Counters {
    /// How often the daemon was not scheduled for half of the token timeout or longer.
    pub pauses: u64,
    /// The last such pause.
    pub last_pause: Option<Pause>,
    /// The sum of all scheduling delays, except those of a few milliseconds.
    pub late_ms: u64,
    /// Rings that were installed.
    pub rings: u64,
    /// How often the membership protocol was started.
    pub gathers: u64,
    /// Its consensus timeouts.
    pub consensus_timeouts: u64,
    /// Lost tokens, by the state of the ring.
    pub token_losses: BTreeMap<String, u64>,
    /// Frames that the ring has sent, by kind, for example `token` and `regular`.
    pub sent_frames: BTreeMap<String, u64>,
    /// Frames that it has received, by kind.
    pub received_frames: BTreeMap<String, u64>,
    /// Frames that were sent again for other nodes.
    pub retransmitted_frames: u64,
    /// Frames that were dropped as malformed.
    pub malformed_frames: u64,
    /// Frames for unreachable nodes.
    pub unreachable_frames: u64,
    /// Ordered messages that were dropped, by reason.
    pub dropped_messages: BTreeMap<String, u64>,
    /// All packets that were sent.
    pub sent_packets: u64,
    /// All packets that were received.
    pub received_packets: u64,
    /// Those of them that were dropped, by reason.
    pub dropped_packets: BTreeMap<String, u64>,
}

/// A time in which the daemon was not scheduled.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Pause {
    /// Its length.
    pub lasted_ms: u64,
    /// When it ended.
    pub ended_ms_ago: u64,
}
