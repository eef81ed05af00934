//! Votes on stable storage, and the announcement that they are stored.
//!
//! A new voter set is pending until all members have announced that they have stored it
//! ([`Change::Stored`](votes::Change::Stored)). So quorum never depends on votes that nodes would forget if they crashed
//! together. A node that cannot write to its disk announces nothing. Then quorum still needs a majority of both the old
//! and the new voter set.
//!
//! The record also holds how long other nodes may rely on quorum after this one has stopped. Its next incarnation waits for
//! that time. Leases are longer than usual in a ring that needs a poor link.

use std::time::Duration;

use votes::{NodeVotes, StoredVotes, VoteHistory};

use crate::node::{
    effect::{Effect, RecordId},
    outbox::Outbox,
};

/// The last record of votes, and whether it is on stable storage.
#[derive(Debug, Default)]
pub(super) struct VoteStore {
    /// The votes in the last record, or those that were on disk when the node started.
    latest: Option<StoredVotes>,
    number: u64,
    stored: u64,
    /// The last voter set that this node has announced as stored in this configuration.
    announced: Option<u64>,
    /// The stored votes could not be read. They are not overwritten until this node has learnt the current votes from
    /// the others. Otherwise its next incarnation would use the votes in the configuration file, as if no others had
    /// ever been set.
    unreadable: bool,
    /// The longest lease that other nodes may hold if this node stops. An incarnation that finds no record expects the
    /// length that follows from the configuration file.
    lease: Duration,
}

impl VoteStore {
    /// Nothing is stored. `lease`: the length of a lease by the configuration file.
    pub(super) fn new(lease: Duration) -> Self {
        Self { lease, ..Self::default() }
    }

    /// Restores the votes that earlier incarnations of this node have stored.
    pub(super) fn restore(&mut self, history: &VoteHistory) {
        if let VoteHistory::Stored(votes) = history {
            self.latest = Some(votes.clone());
            self.lease = self.lease.max(votes.lease);
        }
        self.unreadable = *history == VoteHistory::Unreadable;
    }

    /// A configuration starts, so this node must announce again what it has stored. `lease`: the longest lease of the
    /// members and of lost nodes.
    pub(super) fn begin(&mut self, lease: Duration) {
        self.announced = None;
        self.lease = lease;
    }

    /// The lease length that the next incarnation of this node would expect.
    pub(super) fn lease(&self) -> Duration {
        self.lease
    }

    /// Writes a new record if the votes have changed or `lease` is longer. `false`: the stored votes are unreadable and must
    /// not be overwritten yet.
    pub(super) fn write(&mut self, node: &NodeVotes, lease: Duration, out: &mut Outbox) -> bool {
        self.unreadable &= node.own().history_lost;
        if self.unreadable {
            return false;
        }
        self.lease = self.lease.max(lease);
        let votes = node.stored_votes(self.lease);
        if self.latest.as_ref() != Some(&votes) {
            self.latest = Some(votes.clone());
            self.number += 1;
            out.effects
                .push_back(Effect::StoreVotes { record: RecordId(self.number), votes: Box::new(votes) });
        }
        true
    }

    /// This record is on stable storage, and replaces all earlier ones.
    pub(super) fn handle_stored(&mut self, record: RecordId) {
        self.stored = self.stored.max(record.0);
    }

    /// Whether the voter set with this number must be announced as stored now. `true` once in each configuration.
    pub(super) fn take_announcement(&mut self, number: u64) -> bool {
        self.stored == self.number && self.announced.replace(number) != Some(number)
    }
}
