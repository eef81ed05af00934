//! Votes on stable storage, and the announcement that they are stored.
//!
//! A new voter set is pending until all members have announced that they have stored it ([`Change::Stored`]). So
//! quorum never rests on votes that nodes would forget if they crashed together. A node that cannot write to its disk
//! announces nothing. Then quorum still needs a majority of both the old and the new voter set.
//!
//! The record also holds how long other nodes may rely on quorum after this one has ended. Its next incarnation waits for
//! that time. Leases are longer than usual in a ring that needs a poor link.

use std::time::Duration;

use protocol::{Instant, mutant};
use votes::{Change, NodeVotes, StoredVotes, VoteHistory};

use super::{Votequorum, device::LocalDevice, message::VoteMessage};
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
    /// The stored votes could not be read. They are not overwritten until this node has learnt the present votes from
    /// the others. Otherwise its next incarnation would use the votes in the configuration file, as if no others had
    /// ever been set.
    unreadable: bool,
    /// The longest lease that other nodes may hold if this node ends. An incarnation that finds no record expects the length
    /// that follows from the configuration file.
    lease: Duration,
}

impl VoteStore {
    /// Nothing is stored. `lease`: the length of a lease by the configuration file.
    pub(super) fn new(lease: Duration) -> Self {
        Self { lease, ..Self::default() }
    }

    /// Starts a new record if the votes have changed, and returns its number.
    fn renew(&mut self, votes: &StoredVotes) -> Option<RecordId> {
        if self.latest.as_ref() == Some(votes) {
            return None;
        }
        self.latest = Some(votes.clone());
        self.number += 1;
        Some(RecordId(self.number))
    }

    /// A configuration begins: this node has to announce again what it has stored.
    pub(super) fn begin(&mut self) {
        self.announced = None;
    }
}

impl Votequorum {
    /// Hands in the votes that earlier incarnations of this node have stored. Call this before anything else.
    pub(crate) fn restore_votes(&mut self, history: VoteHistory) {
        if let VoteHistory::Stored(votes) = &history {
            self.record.latest = Some(votes.clone());
            self.record.lease = self.record.lease.max(votes.lease);
        }
        self.record.unreadable = history == VoteHistory::Unreadable;
        let mut settings = self.node.settings().clone();
        settings.wait_for_all &= !mutant!(RestartForgetsToWait);
        self.node = NodeVotes::new(settings, history);
        self.device = LocalDevice::new(self.node.settings().device.as_ref());
    }

    /// This record and all earlier ones are done: its votes are on stable storage.
    pub(crate) fn handle_stored(&mut self, record: RecordId, out: &mut Outbox) {
        self.record.stored = self.record.stored.max(record.0);
        self.announce_stored(out);
    }

    /// The longest lease of the present ring and of those before, as far as it is known. When the node starts, other nodes may
    /// hold leases of this length.
    pub(super) fn longest_lease(&self) -> Duration {
        self.record.lease.max(self.lease.length())
    }

    /// A configuration begins. If its leases are longer than the next incarnation of this node would expect, that is stored
    /// now: no member has quorum before the end of the sync.
    pub(super) fn store_longer_lease(&mut self, out: &mut Outbox) {
        if self.lease.length() > self.record.lease {
            self.store_votes(out);
        }
    }

    /// The members have sent the lengths of their leases, and what they know of lost members.
    pub(super) fn measure_leases(&mut self, now: Instant) {
        self.record.lease = self.holders.longest(now);
    }

    /// Stores the votes if they or the leases have changed.
    pub(super) fn store_votes(&mut self, out: &mut Outbox) {
        self.record.unreadable &= self.node.own().history_lost;
        if self.record.unreadable {
            return;
        }
        self.record.lease = self.longest_lease();
        let votes = self.node.stored_votes(self.record.lease);
        if let Some(record) = self.record.renew(&votes) {
            out.effects.push_back(Effect::StoreVotes { record, votes: Box::new(votes) });
        }
        self.announce_stored(out);
    }

    fn announce_stored(&mut self, out: &mut Outbox) {
        let elected = self.node.vote_state().and_then(votes::VoteState::elected);
        let Some(number) = elected.filter(|_| self.record.stored == self.record.number) else { return };
        if self.configuration.current && self.record.announced != Some(number) {
            self.record.announced = Some(number);
            self.multicast(&VoteMessage::Change(Change::Stored(number)), out);
        }
    }
}
