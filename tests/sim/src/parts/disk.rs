//! A node's stable storage. Its content survives crashes, and writes take time.

use std::collections::VecDeque;

use protocol::RingSeq;
use services::executive::{Done, RecordId};
use votes::{DiskId, StoredVotes, VoteHistory, VoterSet};

use crate::rng::Rng;

/// The durable content and the pending writes.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    durable: RingSeq,
    votes: Option<StoredVotes>,
    writing: VecDeque<Write>,
}

/// The atomic replacement of one of the node's two files.
#[derive(Clone, Debug)]
pub enum Write {
    /// The file with the ring sequence.
    RingSeq(RingSeq),
    /// The file with the votes.
    Votes(RecordId, Box<StoredVotes>),
}

impl Disk {
    /// The ring sequence that a starting node reads.
    pub fn ring_seq(&self) -> RingSeq {
        self.durable
    }

    /// The votes that a starting node reads.
    pub fn votes(&self) -> VoteHistory {
        self.votes
            .clone()
            .map_or(VoteHistory::FirstStart, VoteHistory::Stored)
    }

    /// The same, and the lease holders of an orderly stop are erased, as by the daemon.
    pub fn votes_for_start(&mut self) -> VoteHistory {
        let history = self.votes();
        if let Some(votes) = &mut self.votes {
            votes.lease_holders = None;
        }
        history
    }

    /// The voter sets that may be active, as far as this disk knows.
    pub fn voter_sets(&self) -> impl Iterator<Item = &VoterSet> {
        self.votes
            .iter()
            .flat_map(|votes| votes.counted().sets())
            .map(|set| &**set)
    }

    /// The id of the stored votes.
    pub fn id(&self) -> Option<DiskId> {
        self.votes.as_ref().map(|votes| votes.disk)
    }

    /// Writes the file with the votes at once.
    pub fn set_votes(&mut self, votes: StoredVotes) {
        self.votes = Some(votes);
    }

    /// Begins a write.
    pub fn store(&mut self, write: Write) {
        self.writing.push_back(write);
    }

    /// Completes the oldest write. `None` if a crash has cancelled it.
    pub fn complete(&mut self) -> Option<Done> {
        let write = self.writing.pop_front()?;
        let done = match &write {
            Write::RingSeq(seq) => Done::RingSeqStored(*seq),
            Write::Votes(record, _) => Done::VotesStored(*record),
        };
        self.keep(write);
        Some(done)
    }

    /// The number of writes that are not complete.
    pub fn pending(&self) -> usize {
        self.writing.len()
    }

    /// Simulates a power failure. Of the pending writes, a random number of the first ones become
    /// durable; the rest are lost.
    pub fn crash(&mut self, rng: &mut Rng) {
        while let Some(write) = self.writing.pop_front() {
            if rng.chance(500) {
                self.keep(write);
            } else {
                self.writing.clear();
            }
        }
    }

    /// Replaces the content with an old snapshot, or an empty disk.
    pub fn roll_back(&mut self, seq: RingSeq) {
        *self = Self {
            durable: seq,
            ..Self::default()
        };
    }

    /// Deletes the file with the votes.
    pub fn lose_votes(&mut self) {
        self.votes = None;
    }

    fn keep(&mut self, write: Write) {
        match write {
            Write::RingSeq(seq) => self.durable = seq,
            Write::Votes(_, memory) => self.votes = Some(*memory),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_perhaps_what_was_under_way() {
        let mut seen = [false; 2];
        for seed in 0..32 {
            let mut disk = Disk::default();
            disk.store(Write::RingSeq(RingSeq(4)));
            assert!(matches!(
                disk.complete(),
                Some(Done::RingSeqStored(RingSeq(4)))
            ));
            disk.store(Write::RingSeq(RingSeq(8)));
            disk.crash(&mut Rng::new(seed));
            assert!(disk.complete().is_none());
            match disk.ring_seq() {
                RingSeq(4) => seen[0] = true,
                RingSeq(8) => seen[1] = true,
                other => panic!("{other:?} was never written"),
            }
        }
        assert_eq!(seen, [true, true]);
    }
}
