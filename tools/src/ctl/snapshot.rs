//! Collects nodes, votes and links from the daemon on this machine.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use corosync_client::{
    CsError, Error, cmap,
    quorum::{self, QuorumType, RingId, TrackFlags},
    votequorum::{self, Info, InfoFlags, NodeState},
};
use votes::VoterSet;

use crate::{
    Failure, last_reload,
    local_daemon::Daemon,
    node_list::{self, text},
};

/// How long to wait for events that a daemon sends immediately.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The cluster as this node sees it.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    state: corosync_client::admin::NodeState,
    /// Nodeid of this node.
    pub(crate) node: u32,
    /// `totem.cluster_name`, if it is set.
    pub(crate) cluster_name: Option<String>,
    /// Whether this partition has quorum, as the daemon reports it.
    pub(crate) quorate: bool,
    /// The current ring.
    pub(crate) ring: RingId,
    /// The members of the ring, ascending.
    pub(crate) members: Vec<u32>,
    /// All configured nodes and all members of the ring.
    pub(crate) nodes: BTreeMap<u32, Node>,
    /// Votes and quorum settings; `None` without a quorum provider.
    pub(crate) votes: Option<Votes>,
    /// The configuration file that the daemon has read, if it reports one.
    pub(crate) file: Option<String>,
    /// Keys whose new values take effect only when this node restarts.
    pub(crate) restart_needed: Vec<String>,
    /// Nodes that were removed from the node list but are still running.
    pub(crate) waits_for: Vec<u32>,
}

/// A node with its votes and links.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) name: Option<String>,
    /// Votes as reported by the daemon, or as configured if the node was never a member.
    pub(crate) votes: u32,
    /// The links from this node. For this node itself, its own addresses.
    pub(crate) links: Vec<Link>,
    /// Why this node refuses a reachable node: their releases are incompatible.
    pub(crate) refused: Option<String>,
    /// Why this node drops packets of a node that is not connected, for example because it has a different key.
    pub(crate) rejected: Option<String>,
    /// The same as one word, such as `other_key`.
    pub(crate) rejected_cause: Option<String>,
    /// How long at most the others will wait, if a pause of the node was announced.
    pub(crate) pause_seconds: Option<u32>,
    /// Its wait, if flap damping keeps it out of a ring.
    pub(crate) damped: Option<FlapWait>,
}

/// The wait of a node that flap damping keeps out of a ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlapWait {
    /// The remaining time, rounded up.
    pub(crate) seconds: u32,
    /// A member of that ring.
    pub(crate) by: u32,
}

/// A link from this node to another one.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) number: usize,
    /// This node's address.
    pub(crate) source: IpAddr,
    /// The other node's address.
    pub(crate) destination: IpAddr,
    /// Whether packets pass in both directions. For this node itself, whether it has a socket with this address.
    pub(crate) is_connected: bool,
    /// Whether ring traffic uses this link.
    pub(crate) is_in_use: bool,
    /// The largest frame that the link carries, in bytes.
    pub(crate) mtu: u32,
    /// Average round-trip time in microseconds; 0 if it is not known.
    pub(crate) latency_us: u32,
    /// Lost packets from the node, in percent.
    pub(crate) lost_from_percent: u32,
    /// Lost packets to the node, in percent.
    pub(crate) lost_to_percent: u32,
    /// `good`, `doubtful`, `suspect` or `poor`. A ring excludes a node with only poor links if it can.
    pub(crate) quality: Option<String>,
    /// How long the link has been in its current state, in seconds.
    pub(crate) state_seconds: Option<u32>,
}

/// Votes and quorum settings as this node reports them.
#[derive(Clone, Debug)]
pub(crate) struct Votes {
    /// The votequorum information of this node.
    pub(crate) info: Info,
    /// `runtime.quorum.reason`: the daemon's own explanation of its verdict.
    pub(crate) reason: Option<String>,
    /// `runtime.quorum.pending`: why the daemon has not announced its verdict yet.
    pub(crate) pending: Option<String>,
    /// `runtime.quorum.waiting`: why the votes of this node's file are not in force.
    pub(crate) waiting: Option<String>,
    /// `runtime.quorum.voter_sets`: those in force, ascending. Empty before the first ring.
    pub(crate) voter_sets: Vec<Arc<VoterSet>>,
    /// `runtime.quorum.without_vote`: members that have not been given their votes yet.
    pub(crate) without_vote: Vec<u32>,
    /// `quorum.device.model`, if a device is configured.
    pub(crate) device_model: Option<String>,
    /// `quorum.device.votes`, or the value that the daemon reports.
    pub(crate) device_votes: u32,
}

impl Votes {
    /// Whether all these flags are set.
    pub(crate) fn has(&self, flags: InfoFlags) -> bool {
        self.info.flags.contains(flags)
    }
}

impl std::ops::Deref for Snapshot {
    type Target = corosync_client::admin::NodeState;

    fn deref(&self) -> &Self::Target {
        &self.state
    }
}

impl Snapshot {
    /// Collects the data from the daemon.
    pub(crate) fn take(daemon: &Daemon) -> Result<Self, Failure> {
        let quorum = daemon.quorum()?;
        let map = daemon.cmap()?;
        let (mut quorate, mut ring, mut members) = (quorum.quorate()?, RingId::default(), Vec::new());
        quorum.track_start(TrackFlags::CURRENT)?;
        for _ in 0..2 {
            match quorum.dispatch(Some(ANSWER_MAX))? {
                Some(quorum::Event::NodeList { ring: named, members: listed, .. }) => {
                    (ring, members) = (named, listed.to_vec());
                }
                Some(quorum::Event::Quorum { quorate: told, .. }) => quorate = told,
                None => return Err(Failure::new("the daemon did not report its members")),
            }
        }
        let mut snapshot = Self {
            state: daemon.admin().node()?,
            node: daemon.cfg()?.local_get()?,
            cluster_name: text(&map, "totem.cluster_name")?,
            quorate,
            ring,
            members,
            nodes: configured(&map)?,
            votes: None,
            file: text(&map, "runtime.config.file")?,
            restart_needed: restart_needed(&map)?,
            waits_for: last_reload::waits_for(&map)?,
        };
        if quorum.provider()? == QuorumType::Set {
            snapshot.count(&daemon.votequorum()?, &map)?;
        }
        Ok(snapshot)
    }

    /// Queries the votes of all nodes.
    fn count(&mut self, votequorum: &votequorum::Client, map: &cmap::Client) -> Result<(), Failure> {
        for member in &self.members {
            self.nodes.entry(*member).or_default();
        }
        for (number, node) in &mut self.nodes {
            match votequorum.info(*number) {
                Ok(info) => node.votes = info.votes,
                // The node was never a member: keep the configured votes.
                Err(Error::Service(CsError::NotExist)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let info = votequorum.info(0)?;
        let configured = number(map, "quorum.device.votes")?;
        let voter_sets = text(map, "runtime.quorum.voter_sets")?.unwrap_or_default();
        let without_vote = text(map, "runtime.quorum.without_vote")?.unwrap_or_default();
        self.votes = Some(Votes {
            waiting: text(map, "runtime.quorum.waiting")?.filter(|text| !text.is_empty()),
            voter_sets: voter_sets.lines().filter_map(|line| line.parse().ok().map(Arc::new)).collect(),
            without_vote: without_vote.split(' ').filter_map(|node| node.parse().ok()).collect(),
            device_model: text(map, "quorum.device.model")?,
            device_votes: configured.unwrap_or(info.qdevice_votes),
            reason: text(map, "runtime.quorum.reason")?,
            pending: text(map, "runtime.quorum.pending")?.filter(|text| !text.is_empty()),
            info,
        });
        Ok(())
    }

    /// Whether a node is a member of this node's ring.
    pub(crate) fn is_here(&self, node: u32) -> bool {
        self.members.contains(&node)
    }

    /// Id and name of a node, for example `node 2 "beta"`.
    pub(crate) fn label(&self, node: u32) -> String {
        label(node, self.nodes.get(&node).and_then(|node| node.name.as_deref()))
    }
}

/// Id and name of a node.
pub(crate) fn label(node: u32, name: Option<&str>) -> String {
    match name {
        Some(name) => format!("node {node} \"{}\"", name.escape_debug()),
        None => format!("node {node}"),
    }
}

/// The keys whose changes take effect only when this node restarts.
pub(crate) fn restart_needed(map: &cmap::Client) -> Result<Vec<String>, Error> {
    let keys = text(map, "config.restart_needed")?;
    Ok(keys.iter().flat_map(|keys| keys.split(", ")).map(str::to_owned).collect())
}

/// Adds the links to all configured nodes, and their announced pauses and waits.
pub(crate) fn add_links(daemon: &Daemon, snapshot: &mut Snapshot) -> Result<(), Failure> {
    let cfg = daemon.cfg()?;
    let (map, figures) = (daemon.cmap()?, daemon.cmap()?);
    figures.use_map(cmap::MapId::Stats)?;
    for (node, listed) in &mut snapshot.nodes {
        listed.pause_seconds = number(&map, &format!("runtime.pause_expected.{node}"))?;
        listed.refused = text(&figures, &format!("stats.knet.node{node}.refused"))?;
        listed.rejected = text(&figures, &format!("stats.knet.node{node}.rejected"))?;
        listed.rejected_cause = text(&figures, &format!("stats.knet.node{node}.rejected_cause"))?;
        let damped = |name: &str| number(&figures, &format!("stats.knet.node{node}.damped_{name}"));
        listed.damped =
            damped("ms")?.zip(damped("by")?).map(|(ms, by)| FlapWait { seconds: ms.div_ceil(1_000), by });
        let status = match cfg.node_status(*node) {
            Ok(status) => status,
            // A member that is no longer in the configuration.
            Err(Error::Service(_)) => continue,
            Err(error) => return Err(error.into()),
        };
        for (number, link) in status.links.into_iter().enumerate() {
            let Some(link) = link else { continue };
            let prefix = format!("stats.knet.node{node}.link{number}");
            let figure = |name: &str| self::number(&figures, &format!("{prefix}.{name}"));
            listed.links.push(Link {
                number,
                source: link.source,
                destination: link.destination,
                is_connected: link.connected && figure("connected")? != Some(0),
                is_in_use: figure("in_use")? == Some(1),
                mtu: link.mtu,
                latency_us: figure("latency_ave")?.unwrap_or(0),
                lost_from_percent: figure("rx_lost_percent")?.unwrap_or(0),
                lost_to_percent: figure("tx_lost_percent")?.unwrap_or(0),
                quality: text(&figures, &format!("{prefix}.quality"))?,
                state_seconds: figure("state_seconds")?,
            });
        }
    }
    Ok(())
}

/// The name of a node's state in the JSON output.
pub(crate) fn state_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Member => "member",
        NodeState::Dead => "dead",
        NodeState::Leaving => "leaving",
    }
}

/// The configured nodes.
fn configured(map: &cmap::Client) -> Result<BTreeMap<u32, Node>, Error> {
    let node =
        |node: node_list::Node| Node { name: node.name, votes: node.votes.unwrap_or(1), ..Node::default() };
    Ok(node_list::nodes(map)?.into_iter().map(|(number, listed)| (number, node(listed))).collect())
}

/// The value of a key; `None` if the key does not exist.
fn get(map: &cmap::Client, key: &str) -> Result<Option<cmap::Value>, Error> {
    match map.get(key) {
        Ok(value) => Ok(Some(value)),
        Err(Error::Service(CsError::NotExist)) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn number(map: &cmap::Client, key: &str) -> Result<Option<u32>, Error> {
    Ok(get(map, key)?.and_then(|value| match value {
        cmap::Value::U8(number) => Some(number.into()),
        cmap::Value::U32(number) => Some(number),
        _ => None,
    }))
}
