//! The state that a node keeps across restarts: the ring sequences that it may have used, and the
//! votes.
//!
//! A ring id must never identify two configurations, so the ring sequence is on stable storage
//! before a ring with it can form. To avoid a write for each ring, the file holds a *mark* that is
//! [`RESERVE`] ahead of the sequence in use. Every sequence up to the mark counts as used, and a
//! restarted node continues above it. So only one failover in many waits for an fsync.
//!
//! The votes are small and change rarely, so each change is written completely.
//!
//! [`StateDir`] reads and writes the files. [`Store`] does this in a separate thread. If the
//! directory is full, read-only, damaged or does not respond, the node still joins its cluster:
//! `protocol/src/ring/state/commit.rs` describes what then keeps ring ids unique, and `votes` how
//! vote changes wait until they are stored. Only a file in the format of a later release stops the
//! daemon, before it writes anything: see [`StateDir::later_file`].

#[cfg(test)]
mod crash_tests;
mod filesystem;
pub(crate) mod last_boot;
mod ring_seq_file;
mod store;
mod votes_file;
mod write_health;

use std::{
    io,
    path::{Path, PathBuf},
};

use protocol::{NodeId, RingSeq};
use votes::StoredVotes;

pub(crate) use self::store::Store;
use self::{
    filesystem::{Directory, Disk},
    ring_seq_file::{Record, RecordError},
};
use crate::clock::unix_time;

/// Distance between the mark on disk and the ring sequence for which it was written.
pub(crate) const RESERVE: u64 = 1024;

/// Without the node id: a node that is renumbered keeps its votes, and no older record stays behind.
const VOTES_NAME: &str = "votes";

/// The directory with a node's state (`system.state_dir`).
#[derive(Clone, Debug)]
pub(crate) struct StateDir<D = Directory> {
    disk: D,
    node: NodeId,
}

/// The state that earlier incarnations of a node have stored.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) ring_seq: Loaded,
    pub(crate) votes: LoadedVotes,
    /// For [`last_boot::MachineBoot::down_since`].
    pub(crate) last_boot: io::Result<String>,
}

/// The ring sequence as read from the state directory.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Loaded {
    /// The node continues above this sequence.
    pub(crate) ring_seq: RingSeq,
    /// Where it comes from.
    pub(crate) origin: Origin,
}

/// The votes as read from the state directory.
#[derive(Debug, Eq, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "made once, at the start")]
pub(crate) enum LoadedVotes {
    /// An earlier incarnation has stored them.
    Stored(StoredVotes),
    /// There is no file: this node starts for the first time with a quorum provider.
    Missing,
    /// There is a file, but it is not usable.
    Unusable(Unusable),
}

/// Where a [`Loaded`] sequence comes from.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Origin {
    /// An earlier incarnation has stored it.
    Stored,
    /// There is no file: this node starts for the first time.
    Missing,
    /// There is a file, but it is not usable. The sequence is derived from the clock, far above all
    /// that this node can have used.
    Unusable(Unusable),
}

/// Why a file is not usable.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Unusable {
    /// It could not be read.
    #[error("it cannot be read: {0}")]
    Unreadable(io::ErrorKind),
    /// Its content is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The original corosync wrote it. Its file has the same name and contains only the ring
    /// sequence, which says nothing about the sequences that this daemon has used.
    #[error("it was written by the original corosync")]
    Corosync,
    /// It is a valid record, but of another node.
    #[error("it belongs to node {0}")]
    Foreign(NodeId),
}

impl StateDir {
    /// The directory. It is created with mode 0700 when something is written.
    pub(crate) fn new(directory: &Path, node: NodeId) -> Self {
        Self {
            disk: Directory(directory.to_owned()),
            node,
        }
    }

    /// The file with the ring sequence.
    pub(crate) fn ring_seq_file(&self) -> PathBuf {
        self.disk.path(&self.name())
    }

    /// The directory itself.
    pub(crate) fn path(&self) -> &Path {
        self.disk.as_ref()
    }

    /// The file with the votes.
    pub(crate) fn votes_file(&self) -> PathBuf {
        self.disk.path(VOTES_NAME)
    }

    /// A file that only a later release can read, and the error. The node must not start: it would
    /// replace the file, and forget votes that the others count on.
    pub(crate) fn later_file(&self, found: &Found) -> Option<(PathBuf, RecordError)> {
        if let LoadedVotes::Unusable(Unusable::Record(error @ RecordError::Later { .. })) =
            found.votes
        {
            return Some((self.votes_file(), error));
        }
        if let Origin::Unusable(Unusable::Record(error @ RecordError::Later { .. })) =
            found.ring_seq.origin
        {
            return Some((self.ring_seq_file(), error));
        }
        None
    }
}

impl<D: Disk> StateDir<D> {
    /// Reads both files for a new incarnation. Blocks until the disk responds.
    pub(crate) fn read(&self) -> Found {
        let mut votes = self.load_votes();
        // If the holders stayed on disk, they would be believed after a crash, too.
        if let LoadedVotes::Stored(stored) = &mut votes
            && let Some(holders) = stored.lease_holders.take()
            && self.store_votes(stored).is_ok()
        {
            stored.lease_holders = Some(holders);
        }
        Found {
            ring_seq: self.load(),
            votes,
            last_boot: self.load_boot(),
        }
    }

    /// Reads the ring sequence. If the file is not usable, the result is far above all sequences
    /// that were used, never low.
    pub(crate) fn load(&self) -> Loaded {
        let record = match self
            .disk
            .read(&self.name(), ring_seq_file::BYTES_MAX as u64)
        {
            Ok(bytes) if bytes.len() == size_of::<u64>() => Err(Unusable::Corosync),
            Ok(bytes) => Record::decode(&bytes).map_err(Unusable::Record),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Loaded {
                    ring_seq: RingSeq::default(),
                    origin: Origin::Missing,
                };
            }
            Err(error) => Err(Unusable::Unreadable(error.kind())),
        };
        match record {
            Ok(record) if record.node == self.node => Loaded {
                ring_seq: record.mark,
                origin: Origin::Stored,
            },
            Ok(record) => Loaded::unusable(Unusable::Foreign(record.node)),
            Err(cause) => Loaded::unusable(cause),
        }
    }

    /// The boot in which the ring sequence was written; empty if the file does not say.
    fn load_boot(&self) -> io::Result<String> {
        let bytes = self
            .disk
            .read(&self.name(), ring_seq_file::BYTES_MAX as u64)?;
        Ok(ring_seq_file::boot_of(&bytes)
            .unwrap_or_default()
            .to_owned())
    }

    /// Writes `mark` to stable storage. After `Ok`, every later incarnation of this node reads it.
    /// Blocks until the disk responds. After an error the directory holds either the old or the new
    /// file.
    pub(crate) fn store(&self, mark: RingSeq, boot: Option<&str>) -> io::Result<()> {
        self.replace(
            &self.name(),
            Record {
                node: self.node,
                mark,
            }
            .encode(boot)
            .as_bytes(),
        )
    }

    /// Reads the votes. Blocks until the disk responds.
    pub(crate) fn load_votes(&self) -> LoadedVotes {
        let bytes = match self.disk.read(VOTES_NAME, votes_file::BYTES_MAX as u64 + 1) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return LoadedVotes::Missing,
            Err(error) => return LoadedVotes::Unusable(Unusable::Unreadable(error.kind())),
        };
        match votes_file::decode(&bytes) {
            Ok(votes) => LoadedVotes::Stored(votes),
            Err(error) => LoadedVotes::Unusable(error.into()),
        }
    }

    /// Writes the votes to stable storage, with the same guarantees as [`store`](Self::store).
    pub(crate) fn store_votes(&self, votes: &StoredVotes) -> io::Result<()> {
        self.replace(VOTES_NAME, votes_file::encode(votes).as_bytes())
    }

    /// Writes a small file to stable storage, and removes it. Blocks until the disk responds.
    pub(crate) fn probe(&self) -> io::Result<()> {
        self.disk.make()?;
        let name = format!(".probe_{}", self.node);
        let written = self.write_new(&name, &[0; ring_seq_file::BYTES]);
        let removed = self.disk.remove(&name);
        written.and(removed)
    }

    /// Replaces a file atomically: after a crash it has the old or the new content.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        // The directory may have been removed while the node runs.
        self.disk.make()?;
        let temporary = format!(".{name}.new");
        let written = self
            .write_new(&temporary, bytes)
            .and_then(|()| self.disk.rename(&temporary, name));
        if written.is_err() {
            let _ = self.disk.remove(&temporary);
        }
        written?;
        self.disk.sync_names()
    }

    /// Writes a new file and waits until its content is on stable storage.
    fn write_new(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        match self.disk.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = self.disk.create(name)?;
        self.disk.write(&mut file, bytes)?;
        self.disk.sync(&mut file)
    }

    fn name(&self) -> String {
        format!("ringid_{}", self.node)
    }
}

impl Loaded {
    fn unusable(cause: Unusable) -> Self {
        Self {
            ring_seq: far_ahead(),
            origin: Origin::Unusable(cause),
        }
    }
}

/// A sequence above all that a node can have used, unless it has formed more than one ring per
/// microsecond since 1970.
///
/// If the wall clock is wrong by years, the sequence may be too
/// low; then the nonce in the ring id still keeps ring ids unique.
fn far_ahead() -> RingSeq {
    let seconds = unix_time().as_secs();
    RingSeq(seconds.saturating_mul(1 << 20))
}

#[cfg(test)]
mod tests;
