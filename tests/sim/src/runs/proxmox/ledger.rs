//! What the replicas have stored and acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use protocol::Instant;

use crate::history::History;

/// A write, such as a new directory or a lock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Write {
    pub(super) node: usize,
    pub(super) sent: Instant,
}

/// The content of a database. Equal sequences of writes give equal values.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Database {
    /// The number of writes, and the second of the last one. The higher wins a synchronisation.
    pub(super) version: (u32, u64),
    /// Its position in [`Ledger::steps`]; `None` if it is empty.
    last: Option<usize>,
}

/// A write has succeeded.
#[derive(Clone, Debug)]
pub(super) struct Acknowledgement {
    pub(super) write: Write,
    pub(super) at: Instant,
    /// The writer's database with that write, and the nodes in its group.
    pub(super) database: Database,
    pub(super) group: Vec<usize>,
}

/// A time in which a node's pmxcfs or daemon was stopped, dead or hung.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) node: usize,
    pub(super) since: Instant,
    pub(super) until: Instant,
}

/// The history of a run.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Each database is an earlier one and a write.
    steps: Vec<(Database, Write)>,
    positions: BTreeMap<(Database, Write), usize>,
    /// The step of the history in which each write was multicast. pmxcfs may send one again.
    pub(super) multicasts: BTreeMap<Write, u64>,
    /// The nodes that have stored each write when it was delivered.
    pub(super) stored: BTreeSet<(Write, usize)>,
    pub(super) acknowledged: Vec<Acknowledgement>,
    /// When a node was delivered a write without quorum.
    pub(super) discarded: Vec<(usize, Instant)>,
    /// When a node read of a new ring or group, or a message of a synchronisation.
    pub(super) changes: Vec<(usize, Instant)>,
    pub(super) outages: Vec<Outage>,
    /// When each fault began, except those of state directories.
    pub(super) strikes: Vec<Instant>,
}

impl Ledger {
    /// A node stores a write. Returns its new database.
    pub(super) fn store(&mut self, node: usize, database: Database, write: Write) -> Database {
        self.stored.insert((write, node));
        let position = self.positions.entry((database, write)).or_insert_with(|| {
            self.steps.push((database, write));
            self.steps.len() - 1
        });
        Database {
            version: (
                database.version.0 + 1,
                write.sent.since(Instant::ZERO).as_secs(),
            ),
            last: Some(*position),
        }
    }

    pub(super) fn writes(&self, database: Database) -> BTreeSet<Write> {
        let positions = std::iter::successors(database.last, |it| self.steps[*it].0.last);
        positions.map(|position| self.steps[position].1).collect()
    }

    /// Whether `database` has won a merge by writes that were never acknowledged: they are older
    /// than the first lost write, its writer did not have them, and they outnumber all lost ones.
    pub(super) fn have_failed_writes_won(&self, database: Database) -> bool {
        let mut failed = self.writes(database);
        let mut lost = Vec::from_iter(&self.acknowledged);
        lost.retain(|it| !failed.remove(&it.write));
        let Some(first) = lost.first() else {
            return false;
        };
        let shared = self.writes(first.database);
        failed.retain(|write| write.sent < first.write.sent && !shared.contains(write));
        failed.len() >= lost.len()
    }

    /// The acknowledged writes that the group of `newer` has lacked: `first`, and the later ones on
    /// its branch. `kept` is the database that has won.
    pub(super) fn missed_writes<'a>(
        &'a self,
        first: &'a Acknowledgement,
        newer: &Acknowledgement,
        kept: Database,
    ) -> Vec<&'a Acknowledgement> {
        let [kept, known] = [kept, newer.database].map(|it| self.writes(it));
        let later = self.acknowledged.iter().filter(|it| {
            (first.at..newer.at).contains(&it.at)
                && !known.contains(&it.write)
                && kept.contains(&it.write) == kept.contains(&first.write)
        });
        std::iter::once(first).chain(later).collect()
    }

    /// If `database` lacks an acknowledged write, returns where the history has forked: the first
    /// such write, and the first acknowledged one on the other branch. The older one comes first.
    pub(super) fn fork(
        &self,
        database: Database,
        history: &History,
    ) -> Option<[&Acknowledgement; 2]> {
        let first = |is_chosen: &dyn Fn(&Write) -> bool| {
            let chosen = self.acknowledged.iter().filter(|it| is_chosen(&it.write));
            chosen.min_by_key(|it| it.database.version)
        };
        let kept = self.writes(database);
        let lost = first(&|write| !kept.contains(write))?;
        let common = self.writes(lost.database);
        let rival = first(&|write| kept.contains(write) && !common.contains(write));
        let mut fork = [lost, rival.unwrap_or(lost)];
        fork.sort_by_key(|it| self.sequenced(it.write, history));
        Some(fork)
    }

    /// The first step in which a write can have entered a ring. No other time gives the order of
    /// writes: one can wait in a stalled daemon, and its delivery can wait for a hung pmxcfs.
    fn sequenced(&self, write: Write, history: &History) -> Option<u64> {
        let history = &history.rings;
        let frames = history.rings.iter().flat_map(|ring| ring.numbered.values());
        let own = frames.filter(|frame| history.lives[frame.by].node == write.node);
        let steps = own.map(|frame| frame.step);
        steps.filter(|step| *step >= self.multicasts[&write]).min()
    }
}
