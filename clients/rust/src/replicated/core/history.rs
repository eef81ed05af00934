//! One replica's copy of the history: the applied part, and the entries that are not known to be committed.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::Hasher as _,
};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::group::Process;
use crate::replicated::{Error, StateMachine};

/// A random number that identifies a replica, also across its connections.
pub(super) type ReplicaId = u64;

/// Identifies a request of a replica: an exchange, an epoch or a transfer.
pub(super) type Nonce = (ReplicaId, u64);

/// The part of a history that follows one Start. Later ones are greater, also across generations.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Epoch {
    pub(super) ring_seq: u64,
    /// A position of the ring between the last membership change and the Start. A ring can have several epochs.
    pub(super) position: u64,
    pub(super) exchange: Nonce,
}

/// The end of a log. Later ones are greater, and equal ones end equal logs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct LogEnd {
    pub(super) epoch: Epoch,
    pub(super) count: u64,
    /// The last messages of a ring can differ between partitions, even if their number is the same.
    pub(super) digest: u64,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Entry {
    /// The first entry of an epoch. Only these replicas go on without a transfer.
    Start {
        epoch: Epoch,
        peers: BTreeMap<Process, ReplicaId>,
        is_new: bool,
    },
    /// Numbered commands; an empty one is a read. The sender has the results of those below `settled`. No earlier entry has
    /// one above `sent_before`.
    Commands {
        from: ReplicaId,
        settled: u64,
        sent_before: u64,
        commands: Vec<(u64, Option<ByteBuf>)>,
    },
    /// Asks `donor` for the state as of this entry.
    Fetch { transfer: Nonce, donor: Process },
    /// The sender has left the group.
    Left,
}

/// What is replicated besides the machine.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Applied {
    /// The epoch that has begun from an empty state, or by force.
    pub(super) generation: Epoch,
    pub(super) end: LogEnd,
    /// The replicas that may have this state.
    peers: BTreeMap<Process, ReplicaId>,
    sessions: BTreeMap<ReplicaId, Session>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Session {
    /// No command up to this number is applied any more.
    last: u64,
    used: u64,
    /// For a sender that gets its command's effect by a transfer.
    results: VecDeque<(u64, ByteBuf)>,
}

/// The number of replicas whose last commands are remembered.
const SESSIONS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) applied: Applied,
    /// Each with its sender, and the end of the log after it.
    pub(super) tail: VecDeque<(Process, Entry, LogEnd)>,
}

impl History {
    pub(super) fn end(&self) -> LogEnd {
        self.tail.back().map_or(self.applied.end, |(.., end)| *end)
    }

    pub(super) fn append(&mut self, sender: Process, entry: Entry) {
        let LogEnd {
            mut epoch,
            count,
            digest,
        } = self.end();
        let name = match &entry {
            Entry::Start { epoch: next, .. } => {
                epoch = *next;
                epoch.exchange
            }
            Entry::Commands { from, commands, .. } => {
                (*from, commands.last().map_or(0, |(number, _)| *number))
            }
            Entry::Fetch { transfer, .. } => *transfer,
            Entry::Left => (sender.0.into(), sender.1.into()),
        };
        let mut hasher = fnv::FnvHasher::default();
        [digest, name.0, name.1]
            .iter()
            .for_each(|word| hasher.write(&word.to_le_bytes()));
        self.tail.push_back((
            sender,
            entry,
            LogEnd {
                epoch,
                count: count + 1,
                digest: hasher.finish(),
            },
        ));
    }

    /// All replicas that may have the state. Only a committed entry removes one.
    pub(super) fn peers(&self) -> BTreeMap<ReplicaId, Process> {
        let mut all: BTreeMap<_, _> = self
            .applied
            .peers
            .iter()
            .map(|(process, id)| (*id, *process))
            .collect();
        for (sender, entry, _) in &self.tail {
            match entry {
                Entry::Start { peers, .. } => {
                    all.extend(peers.iter().map(|(process, id)| (*id, *process)));
                }
                Entry::Fetch { transfer, .. } => all.extend([(transfer.0, *sender)]),
                Entry::Commands { .. } | Entry::Left => {}
            }
        }
        all
    }
}

impl Applied {
    /// Applies a committed entry.
    pub(super) fn apply<M: StateMachine>(
        &mut self,
        machine: &mut M,
        (sender, entry, end): &(Process, Entry, LogEnd),
    ) -> Result<(), Error> {
        self.end = *end;
        match entry {
            Entry::Start {
                epoch,
                peers,
                is_new,
            } => {
                self.peers.clone_from(peers);
                self.generation = if *is_new { *epoch } else { self.generation };
            }
            Entry::Fetch { transfer, .. } => self.peers.extend([(*sender, transfer.0)]),
            Entry::Left => self.peers.retain(|process, _| process != sender),
            Entry::Commands {
                from,
                settled,
                sent_before,
                commands,
            } => {
                if self.sessions.len() >= SESSIONS_MAX && !self.sessions.contains_key(from) {
                    let oldest = self
                        .sessions
                        .iter()
                        .min_by_key(|(_, session)| session.used)
                        .map(|(id, _)| *id);
                    self.sessions.retain(|id, _| Some(*id) != oldest);
                    // The sender may have been forgotten, so its earlier commands may have been applied.
                    self.sessions.insert(
                        *from,
                        Session {
                            last: *sent_before,
                            ..Session::default()
                        },
                    );
                }
                let session = self.sessions.entry(*from).or_default();
                session.used = end.count;
                session.results.retain(|(number, _)| number >= settled);
                for (number, command) in commands {
                    let Some(command) = command.as_ref().filter(|_| *number > session.last) else {
                        continue;
                    };
                    session.last = *number;
                    session
                        .results
                        .push_back((*number, run(machine, *sender, command)?));
                }
            }
        }
        Ok(())
    }

    /// The result of a command that was applied.
    pub(super) fn result(&self, from: ReplicaId, number: u64) -> Option<&[u8]> {
        let results = &self.sessions.get(&from)?.results;
        let index = results
            .binary_search_by_key(&number, |(number, _)| *number)
            .ok()?;
        results.get(index).map(|(_, result)| result.as_slice())
    }
}

fn run<M: StateMachine>(
    machine: &mut M,
    (node, pid): Process,
    command: &[u8],
) -> Result<ByteBuf, Error> {
    let command = postcard::from_bytes(command).map_err(|error| {
        Error::Failed(format!(
            "cannot decode a command of process {pid} on node {node}: {error}"
        ))
    })?;
    let result = postcard::to_stdvec(&machine.apply(command));
    result
        .map(ByteBuf::from)
        .map_err(|error| Error::Failed(format!("cannot encode the result of a command: {error}")))
}

#[cfg(test)]
#[test]
fn transfers_of_earlier_releases_are_read() {
    let generation = Epoch {
        ring_seq: 1,
        position: 14,
        exchange: (2, 3),
    };
    let mut history = History::default();
    history.append(
        (4, 5),
        Entry::Start {
            epoch: generation,
            peers: BTreeMap::new(),
            is_new: true,
        },
    );
    let session = Session {
        last: 9,
        used: 10,
        results: [(11, b"result".to_vec().into())].into(),
    };
    let applied = Applied {
        generation,
        end: history.end(),
        peers: [((6, 7), 8)].into(),
        sessions: [(8, session)].into(),
    };
    super::group::check_samples("clients/applied", &[], &[applied]);
}
