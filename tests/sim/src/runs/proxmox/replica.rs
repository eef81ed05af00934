//! How pmxcfs keeps its database equal to the others in its group, including its weaknesses.
//!
//! After each change of the group, the lowest member starts a synchronisation, and all send their
//! state. The one with the highest version then sends its database. Writes are queued meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use protocol::Instant;

use super::ledger::{Acknowledgement, Database, Ledger, Write};

/// A multicast to the group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Message {
    Write(Write),
    Sync(Epoch),
    State(Epoch, Database),
    Update(Epoch, Database),
}

/// The part of a message that has the layout of pmxcfs, so that daemons could be tempted by it.
pub(super) const HEAD_BYTES: usize = 64;

impl Message {
    /// Its start, in the layout of pmxcfs.
    pub(super) fn head(self) -> [u8; HEAD_BYTES] {
        let (kind, epoch): (u16, _) = match self {
            Self::Write(_) => (0, Epoch::default()),
            Self::Sync(epoch) => (1, epoch),
            Self::State(epoch, _) => (2, epoch),
            Self::Update(epoch, _) => (4, epoch),
        };
        let mut head = [0; HEAD_BYTES];
        let mut put = |at: usize, field: &[u8]| head[at..][..field.len()].copy_from_slice(field);
        put(0, &kind.to_ne_bytes());
        put(4, &1_u32.to_ne_bytes());
        put(16, &epoch.1.to_ne_bytes());
        put(24, &epoch.0.to_ne_bytes());
        if let Self::State(_, database) = self {
            let (writes, second) = database.version;
            put(32, &(u64::from(writes) + 1).to_ne_bytes());
            // Each write creates an inode, whose number is the version.
            put(40, &writes.to_ne_bytes());
            put(52, &second.to_ne_bytes());
        }
        head
    }
}

/// Names a synchronisation: the node that has started it, and its count of changes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Epoch(usize, u32);

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Mode {
    #[default]
    Joining,
    CollectingStates,
    AwaitingUpdate,
    Synced,
    /// It has got a write without quorum, or an event that does not fit. It leaves the group.
    Failed,
}

/// The state of one pmxcfs. Only `database` is on its disk.
#[derive(Debug, Default)]
pub(super) struct Replica {
    node: usize,
    pub(super) database: Database,
    pub(super) is_quorate: bool,
    /// The writes for whose results processes wait.
    pub(super) pending: BTreeSet<Write>,
    /// What it wants to multicast.
    pub(super) outgoing: Vec<Message>,
    mode: Mode,
    members: Vec<usize>,
    changes: u32,
    epoch: Epoch,
    states: BTreeMap<usize, Database>,
    /// The members that have the winning database.
    synced: BTreeSet<usize>,
    queue: Vec<Write>,
    /// Writes that the synced members have stored, and that follow the update here.
    after_update: Vec<Write>,
}

impl Replica {
    pub(super) fn new(node: usize) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.mode == Mode::Failed
    }

    pub(super) fn is_lowest(&self) -> bool {
        self.members.iter().min() == Some(&self.node)
    }

    pub(super) fn is_synced_with(&self, members: usize) -> bool {
        self.mode == Mode::Synced && self.members.len() == members
    }

    /// Forgets the last membership. Pending writes fail.
    pub(super) fn reset(&mut self) {
        self.mode = Mode::Joining;
        self.pending.clear();
        self.queue.clear();
    }

    pub(super) fn handle_members(
        &mut self,
        now: Instant,
        members: Vec<usize>,
        has_joiner: bool,
        ledger: &mut Ledger,
    ) {
        self.changes += 1;
        self.epoch = Epoch(self.node, self.changes);
        self.after_update.clear();
        self.states.clear();
        self.members = members;
        if !self.members.contains(&self.node) {
            if self.mode != Mode::Joining {
                self.mode = Mode::Failed;
            }
        } else if self.members.len() == 1 {
            self.finish_sync(now, ledger);
        } else {
            if has_joiner {
                // The new member lacks the queued writes, so each node sends its own again.
                let own = self.queue.drain(..).filter(|write| write.node == self.node);
                self.outgoing.extend(own.map(Message::Write));
            }
            self.mode = Mode::CollectingStates;
            if self.is_lowest() {
                self.outgoing.push(Message::Sync(self.epoch));
            }
        }
    }

    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        sender: usize,
        message: Message,
        ledger: &mut Ledger,
    ) {
        match (message, self.mode) {
            (Message::Write(write), Mode::Synced) => self.store(now, write, ledger),
            (Message::Write(write), Mode::AwaitingUpdate) if self.synced.contains(&sender) => {
                self.after_update.push(write);
            }
            (Message::Write(write), _) => self.queue.push(write),
            (Message::State(epoch, _) | Message::Update(epoch, _), _) if epoch != self.epoch => {}
            (Message::Sync(epoch), Mode::CollectingStates) => {
                self.epoch = epoch;
                self.states.clear();
                self.outgoing.push(Message::State(epoch, self.database));
            }
            (Message::State(_, database), Mode::CollectingStates) => {
                self.states.insert(sender, database);
                if self.states.len() == self.members.len() {
                    self.compare_states(now, ledger);
                }
            }
            (Message::Update(_, database), Mode::AwaitingUpdate) => {
                self.database = database;
                self.finish_sync(now, ledger);
            }
            (Message::Update(..), Mode::Synced) => self.finish_sync(now, ledger),
            (_, Mode::Synced) => {}
            _ => self.mode = Mode::Failed,
        }
    }

    fn compare_states(&mut self, now: Instant, ledger: &mut Ledger) {
        let best = self.states.iter().rev().max_by_key(|(_, it)| it.version);
        let (&leader, &winner) = best.expect("it is a member itself");
        let equal = self.states.iter().filter(|(_, it)| **it == winner);
        self.synced = equal.map(|(node, _)| *node).collect();
        if leader == self.node {
            self.outgoing.push(Message::Update(self.epoch, winner));
        }
        self.mode = if self.synced.contains(&self.node) {
            Mode::Synced
        } else {
            Mode::AwaitingUpdate
        };
        self.work_off_queue(now, ledger);
    }

    fn finish_sync(&mut self, now: Instant, ledger: &mut Ledger) {
        self.mode = Mode::Synced;
        self.synced = self.members.iter().copied().collect();
        self.queue.splice(..0, self.after_update.drain(..));
        self.work_off_queue(now, ledger);
    }

    fn work_off_queue(&mut self, now: Instant, ledger: &mut Ledger) {
        for write in std::mem::take(&mut self.queue) {
            if self.synced.contains(&write.node) {
                self.handle_message(now, write.node, Message::Write(write), ledger);
            } else if self.members.contains(&write.node) {
                self.queue.push(write);
            }
        }
    }

    fn store(&mut self, now: Instant, write: Write, ledger: &mut Ledger) {
        let is_awaited = self.pending.remove(&write);
        if !self.is_quorate {
            ledger.discarded.push((self.node, now));
            self.mode = Mode::Failed;
            return;
        }
        self.database = ledger.store(self.node, self.database, write);
        if is_awaited {
            ledger.acknowledged.push(Acknowledgement {
                write,
                at: now,
                database: self.database,
                group: self.members.clone(),
            });
        }
    }
}
