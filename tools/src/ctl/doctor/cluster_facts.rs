//! Collects what is known about the cluster: from the daemon on this node, from the reports of all members, and from
//! pacemaker.

use std::collections::{BTreeMap, BTreeSet};

use corosync_client::{CsError, Error, cfg, cmap};

use super::{
    super::{
        snapshot::{self, FlapWait, Snapshot},
        what_if::{self, Change},
    },
    facts::Facts,
    pacemaker::Pacemaker,
};
use crate::{Failure, local_daemon::Daemon, node_list::text};

/// The cluster, as far as it is known on this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    /// This node.
    pub(super) own: u32,
    /// All configured nodes and all members of the ring.
    pub(super) nodes: BTreeMap<u32, Node>,
    pub(super) quorum: Quorum,
    /// `None` if pacemaker is not running on this node.
    pub(super) pacemaker: Option<Pacemaker>,
}

/// One node.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    pub(super) name: Option<String>,
    /// Whether it is in a ring with this node.
    pub(super) is_member: bool,
    /// Whether a link to it is connected.
    pub(super) is_reachable: bool,
    /// Why this node refuses it although it is reachable.
    pub(super) refused: Option<String>,
    /// Why this node drops its packets, although it is not connected.
    pub(super) rejected: Option<String>,
    /// The same as one word, such as `other_key`.
    pub(super) rejected_cause: Option<String>,
    /// How long at most the others will wait, if a pause of the node was announced.
    pub(super) pause_seconds: Option<u32>,
    /// Its wait, if flap damping keeps it out of a ring.
    pub(super) damped: Option<FlapWait>,
    /// What it has reported about itself.
    pub(super) facts: Option<Facts>,
}

/// Quorum of this partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Quorum {
    pub(super) is_quorate: bool,
    pub(super) has_provider: bool,
    /// Why there is quorum or not.
    pub(super) reason: Option<String>,
    /// What this node waits for before it looks for a ring.
    pub(super) waits_for: Option<String>,
    /// Why the votes of this node's file are not in force.
    pub(super) waiting: Option<String>,
    /// Members whose loss alone would cost quorum.
    pub(super) decisive: BTreeSet<u32>,
}

impl Cluster {
    /// Queries all members. Takes two seconds at most, unless the daemon is busy.
    pub(super) fn collect(daemon: &Daemon, cfg: &cfg::Client) -> Result<Self, Failure> {
        let map = daemon.cmap()?;
        let mut reports = reports(cfg, &map)?;
        let mut snapshot = Snapshot::take(daemon)?;
        snapshot::add_links(daemon, &mut snapshot)?;
        let node = |(&number, node): (&u32, &snapshot::Node)| {
            let known = Node {
                name: node.name.clone(),
                is_member: snapshot.is_here(number) || number == snapshot.node,
                is_reachable: node.links.iter().any(|link| link.is_connected),
                refused: node.refused.clone(),
                rejected: node.rejected.clone(),
                rejected_cause: node.rejected_cause.clone(),
                pause_seconds: node.pause_seconds,
                damped: node.damped,
                facts: reports.remove(&number),
            };
            (number, known)
        };
        Ok(Self {
            own: snapshot.node,
            nodes: snapshot.nodes.iter().map(node).collect(),
            quorum: Quorum { waits_for: waits_for(&map)?, ..Quorum::of(&snapshot)? },
            pacemaker: None,
        })
    }

    /// Id and name of a node, for example `node 2 "beta"`.
    pub(super) fn label(&self, node: u32) -> String {
        snapshot::label(node, self.nodes.get(&node).and_then(|node| node.name.as_deref()))
    }

    /// The fingerprint of the cluster key, and the seconds since its file was changed, on the node with the oldest file.
    pub(super) fn key(&self) -> Option<(&str, u64)> {
        let keys = self.facts().filter_map(|(_, facts)| Some((facts.key.as_deref()?, facts.key_age_s?)));
        keys.max_by_key(|(_, age)| *age)
    }

    /// Whether flap damping keeps this node out of the ring that has quorum.
    pub(super) fn is_damped(&self) -> bool {
        self.nodes.get(&self.own).is_some_and(|own| own.damped.is_some())
    }

    /// The members of the ring, and this node.
    pub(super) fn members(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().filter(|(_, node)| node.is_member).map(|(number, _)| *number)
    }

    /// The members that have reported, with their facts.
    pub(super) fn facts(&self) -> impl Iterator<Item = (u32, &Facts)> {
        let members = self.nodes.iter().filter(|(_, node)| node.is_member);
        members.filter_map(|(number, node)| Some((*number, node.facts.as_ref()?)))
    }
}

/// Requests a report from each member, and returns those that arrived.
///
/// # Errors
/// If the connection fails. An older daemon that does not support the request is not an error.
pub(crate) fn reports(cfg: &cfg::Client, map: &cmap::Client) -> Result<BTreeMap<u32, Facts>, Error> {
    const PREFIX: &str = "runtime.facts.";
    match cfg.inspect() {
        Ok(()) | Err(Error::Service(CsError::InvalidParam)) => {}
        Err(error) => return Err(error),
    }
    let report = |(key, value): (cmap::Key, cmap::Value)| {
        let node = key.as_str().strip_prefix(PREFIX)?.parse().ok()?;
        Some((node, Facts::parse(value.as_str()?)))
    };
    Ok(map.entries(PREFIX)?.into_iter().filter_map(report).collect())
}

impl Quorum {
    fn of(snapshot: &Snapshot) -> Result<Self, Failure> {
        let votes = snapshot.votes.as_ref();
        Ok(Self {
            is_quorate: snapshot.quorate,
            has_provider: votes.is_some(),
            reason: votes.and_then(|votes| votes.reason.clone()),
            waits_for: None,
            waiting: votes.and_then(|votes| votes.waiting.clone()),
            decisive: decisive(snapshot)?,
        })
    }
}

/// What this node waits for before it looks for a ring.
fn waits_for(map: &cmap::Client) -> Result<Option<String>, Error> {
    let pending = text(map, "runtime.quorum.pending")?;
    Ok(pending.filter(|pending| pending.starts_with("waiting for ")))
}

/// The members whose loss would cost quorum, calculated with the daemon's own arithmetic.
fn decisive(snapshot: &Snapshot) -> Result<BTreeSet<u32>, Failure> {
    let mut decisive = BTreeSet::new();
    if snapshot.votes.is_none() || !snapshot.quorate || snapshot.members.len() < 2 {
        return Ok(decisive);
    }
    for &member in &snapshot.members {
        let change = Change { lost: BTreeSet::from([member]), ..Change::default() };
        if !what_if::what_if(snapshot, &change)?.rest.verdict.is_quorate() {
            decisive.insert(member);
        }
    }
    Ok(decisive)
}
