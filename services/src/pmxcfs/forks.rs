//! Keeps a database that the cluster has left behind from replacing the one that went on.
//!
//! No message reaches all members at the same instant. So alpha can store some writes that beta and
//! gamma never store, and those two can go on without alpha. The history has then forked, and
//! pmxcfs would keep the longer branch. Decision 0032 has the reasons and the worst cases.
//!
//! After each change of the group, its members send their states: that is an *exchange*. The *base*
//! of a group is the highest version in it. If alpha has missed a group with quorum, it answers last
//! in its next exchange. If both it and a member of that group are beyond the base, they are on
//! different branches, and alpha's daemon demotes its state.
//!
//! Invariant: a state is demoted only after another one of the same exchange has been delivered,
//! so it never wins. Only its sender's daemon decides, so all members compare the same states.
//!
//! Each member stores its group, so that it still knows after a restart which ones it has missed.
//! Nobody waits for that, so a node can forget its return. The time of its last write then shows
//! that its database is not the old branch.

use std::collections::{BTreeMap, BTreeSet};

use protocol::mutant;
use serde::{Deserialize, Serialize};
use votes::StoredVotes;

use super::message::{DEMOTED, Database, Details, Epoch, Message};

/// What one daemon knows about the branches.
#[derive(Debug)]
pub(super) struct Forks {
    node: u32,
    /// The sequence number of the present ring.
    ring: u64,
    exchange: Exchange,
    last: Option<LastGroup>,
    knowledge: Knowledge,
}

/// The exchange of the present group.
#[derive(Debug, Default)]
struct Exchange {
    nodes: BTreeSet<u32>,
    /// `None` until it starts.
    epoch: Option<Epoch>,
    states: BTreeMap<u32, Database>,
    /// The nodes with a write that has not been followed by a complete exchange.
    writers: BTreeSet<u32>,
    /// Whether it has become the [`LastGroup`].
    is_recorded: bool,
}

/// The last group that could write. Of two, the later one is the greater.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(super) struct LastGroup {
    ring: u64,
    /// Orders the groups of one ring.
    number: u64,
    nodes: BTreeSet<u32>,
    base: u64,
    /// For each former member, the version from which the others have written without it.
    fork_points: BTreeMap<u32, u64>,
    /// The same for the nodes that have been in no group that any daemon remembers.
    first_fork_point: u64,
    /// For each node whose last state was demoted, that database and its fork point. pmxcfs keeps
    /// the database if its update is interrupted.
    demoted: BTreeMap<u32, (Details, u64)>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Knowledge {
    /// No group is stored, so the local pmxcfs may have been in a later group than any known one.
    Partial,
    /// It has not been in a later group than the last known one, unless that was not stored.
    Complete,
    /// Two groups without a common member could write, for example under force. Both branches can
    /// have acknowledged writes, so the choice is left to pmxcfs.
    TwoQuorums,
}

/// What the daemons learn.
impl Forks {
    pub(super) fn new(node: u32) -> Self {
        Self {
            node,
            ring: 0,
            exchange: Exchange::default(),
            last: None,
            knowledge: Knowledge::Partial,
        }
    }

    pub(super) fn begin_sync(&mut self, ring: u64) {
        self.ring = ring;
    }

    pub(super) fn last(&self) -> Option<&LastGroup> {
        self.last.as_ref()
    }

    /// Empty if the last group is too long. That erases the stored one, which is outdated.
    pub(super) fn to_stored(&self) -> Vec<u8> {
        let mut buffer = vec![0; StoredVotes::PMXCFS_GROUP_BYTES_MAX];
        let bytes = postcard::to_slice(&(self.node, &self.last), &mut buffer);
        bytes.unwrap_or_default().to_vec()
    }

    /// Ignores a group that was stored under another node id.
    pub(super) fn restore(&mut self, stored: &[u8]) {
        if let Ok((node, last)) = postcard::from_bytes::<(u32, _)>(stored)
            && node == self.node
        {
            self.last = last;
            self.knowledge = Knowledge::Complete;
        }
    }

    /// This group could write.
    pub(super) fn learn(&mut self, group: LastGroup) {
        let known = self.last.take();
        if known.iter().any(|it| it.nodes.is_disjoint(&group.nodes)) {
            self.knowledge = Knowledge::TwoQuorums;
        }
        self.last = known.max(Some(group));
    }

    /// The group has changed, and has these nodes now. pmxcfs keeps the writes that it has queued.
    pub(super) fn handle_change(&mut self, nodes: &[u32]) {
        let nodes = nodes.iter().copied().collect();
        self.exchange = Exchange {
            writers: &self.exchange.writers & &nodes,
            nodes,
            ..Exchange::default()
        };
    }

    /// The ring has delivered a message of the group.
    pub(super) fn handle_message(&mut self, sender: u32, message: Message) {
        let exchange = &mut self.exchange;
        match message {
            Message::Write => {
                exchange.writers.insert(sender);
            }
            Message::Start(epoch) => {
                exchange.epoch = Some(epoch);
                exchange.states.clear();
            }
            Message::State(epoch, database) if exchange.epoch == Some(epoch) => {
                exchange.states.insert(sender, database);
            }
            // pmxcfs ignores the answers to an earlier start, too.
            Message::State(..) => {}
            Message::Update => return,
        }
        if exchange.is_complete() {
            exchange.writers.clear();
        }
    }

    /// The group has enough votes. Returns whether it has just become the last group.
    pub(super) fn record(&mut self, has_lease: bool) -> bool {
        if self.exchange.is_recorded || !self.exchange.may_have_stored(has_lease) {
            return false;
        }
        self.exchange.is_recorded = true;
        let before = self.last.clone().unwrap_or_default();
        self.learn(before.followed_by(self.ring, &self.exchange));
        if self.exchange.nodes.contains(&self.node) {
            self.knowledge = Knowledge::Complete;
        }
        true
    }
}

/// The state of the local pmxcfs.
impl Forks {
    /// Whether pmxcfs must not read the start of the exchange yet. Only nodes that are not carriers
    /// wait, and only for carriers, so no two wait for each other.
    pub(super) fn awaits_states(&self) -> bool {
        let is_silent = |node| !self.exchange.states.contains_key(&node);
        self.exchange.epoch.is_some() && self.carriers_ahead().any(is_silent)
    }

    /// The carriers in the group, if this node is known not to be one.
    fn carriers_ahead(&self) -> impl Iterator<Item = u32> {
        let last = self.last.as_ref();
        let missed =
            last.filter(|it| self.knowledge == Knowledge::Complete && !it.is_carrier(self.node));
        let nodes = self.exchange.nodes.iter().copied();
        nodes.filter(move |node| missed.is_some_and(|it| it.is_carrier(*node)))
    }

    /// Whether this state of pmxcfs would win, although it is on a branch that was left behind.
    pub(super) fn must_demote(&self, epoch: Epoch, own: Database) -> bool {
        if mutant!(LongerBranchWins) {
            return false;
        }
        if self.exchange.epoch != Some(epoch) {
            return false;
        }
        let states = self.carriers_ahead();
        let states = states.filter_map(|node| self.exchange.states.get(&node).copied());
        let best = states.max_by_key(|it| it.version);
        let fork_point = self
            .last
            .as_ref()
            .and_then(|it| it.fork_point(self.node, own));
        let (Some(best), Some(fork_point)) = (best, fork_point) else {
            return false;
        };
        // If the others have written nothing, this database only adds writes to theirs.
        if best.version <= fork_point || best == own {
            return false;
        }
        // A branch that was left behind ends before the other one. The writes after a forgotten
        // return come later.
        if own.written_at() >= best.written_at() {
            if mutant!(RecordAloneDemotes) {
                return own.version >= best.version;
            }
            return false;
        }
        // A lower version loses anyway.
        let lead = own.version.checked_sub(best.version);
        lead.is_some_and(|lead| lead <= LEAD_MAX)
    }
}

impl Exchange {
    fn is_complete(&self) -> bool {
        self.states.keys().eq(&self.nodes)
    }

    fn may_have_stored(&self, has_lease: bool) -> bool {
        match self.nodes.len() {
            0 => false,
            // A pmxcfs that is alone sends no state, and stores each write at once.
            1 => has_lease && !self.writers.is_empty(),
            _ => self.is_complete(),
        }
    }

    fn highest_version(&self, is_chosen: impl Fn(u32) -> bool) -> Option<u64> {
        let states = self.states.iter().filter(|(node, _)| is_chosen(**node));
        states.map(|(_, database)| database.version).max()
    }
}

impl LastGroup {
    /// A carrier is a member that has no writes of another branch.
    fn is_carrier(&self, node: u32) -> bool {
        self.nodes.contains(&node) && !self.demoted.contains_key(&node)
    }

    /// The version from which the others have gone on without this database, if they have.
    fn fork_point(&self, node: u32, database: Database) -> Option<u64> {
        match self.demoted.get(&node) {
            Some((details, point)) if *details == database.details => Some(*point),
            _ if self.nodes.contains(&node) => None,
            _ => Some(
                *self
                    .fork_points
                    .get(&node)
                    .unwrap_or(&self.first_fork_point),
            ),
        }
    }

    fn followed_by(&self, ring: u64, exchange: &Exchange) -> Self {
        let base = exchange.highest_version(|_| true).unwrap_or(self.base);
        // A fork point is fixed only once a carrier has written beyond it. Until then, the group can
        // still get further writes of the absent node's branch from another member.
        let carried = exchange.highest_version(|node| self.is_carrier(node));
        let moved = |point| {
            if carried.unwrap_or(self.base) > point {
                point
            } else {
                base
            }
        };
        let absent = self
            .fork_points
            .iter()
            .map(|(node, it)| (*node, moved(*it)));
        let former = absent.chain(self.nodes.iter().map(|node| (*node, base)));

        let mut demoted = self.demoted.clone();
        demoted.retain(|node, _| !exchange.nodes.contains(node));
        for (&node, &database) in &exchange.states {
            if database.version == DEMOTED
                && let Some(point) = self.fork_point(node, database)
            {
                demoted.insert(node, (database.details, point));
            }
        }
        Self {
            ring: ring.max(self.ring),
            number: self.number.saturating_add(1),
            nodes: exchange.nodes.clone(),
            base,
            fork_points: former
                .filter(|(node, _)| !exchange.nodes.contains(node))
                .collect(),
            first_fork_point: moved(self.first_fork_point),
            demoted,
        }
    }
}

/// Each unacknowledged write has a process that waits for it. A database that is further ahead
/// than this has more than such writes: the other nodes may have been installed anew.
const LEAD_MAX: u64 = 100;

#[cfg(test)]
mod tests;
