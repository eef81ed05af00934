//! The facts behind [`GroupStatus`]: what a process that has just joined a group cannot know about
//! the past.
//!
//! Locks and replicated state rest on them: see `docs/decisions/0020-replicated-state.md`.

use std::{collections::BTreeMap, hash::Hasher as _};

use api::milliseconds;
use ipc::message::{
    RingId,
    cpg::{GroupName, GroupStatus},
};
use protocol::Instant;
use votes::{NodeVotes, VoterSet};

use crate::node::view::QuorumView;

/// How far this node's ring and its quorum have come.
#[derive(Debug, Default)]
pub(crate) struct GroupProgress {
    ring: RingId,
    position: u64,
    unbroken: Option<UnbrokenQuorum>,
    /// When a process last ended without a leave. Groups share the slots, because an empty group
    /// has no state.
    ended: BTreeMap<u8, Instant>,
}

/// The views that were announced since the last one without quorum.
#[derive(Clone, Copy, Debug)]
struct UnbrokenQuorum {
    /// The sequence number of the first ring.
    first_seq: u64,
    /// The latest ring.
    ring: RingId,
    /// When that was announced.
    since: Instant,
    /// One of the rings has shared a node with every earlier ring that had quorum.
    is_latest: bool,
}

impl GroupProgress {
    /// The sync of a ring is complete.
    pub(super) fn enter(&mut self, ring: RingId) {
        self.ring = ring;
        self.position = 0;
    }

    /// Counts a delivered message. `is_end`: it reports a process that has ended without a leave.
    pub(super) fn count(&mut self, now: Instant, group: &[u8], is_end: bool) {
        self.position += 1;
        if is_end {
            self.ended.insert(slot(group), now);
        }
    }

    /// Clients were told this view.
    pub(crate) fn handle_quorum(&mut self, now: Instant, told: &QuorumView, votes: &NodeVotes) {
        if !told.is_quorate {
            self.unbroken = None;
            return;
        }
        let ring = told.view.client_ring();
        let unbroken = self.unbroken.get_or_insert(UnbrokenQuorum {
            first_seq: ring.seq,
            ring,
            since: now,
            is_latest: false,
        });
        if unbroken.ring != ring {
            unbroken.ring = ring;
            unbroken.since = now;
        }
        unbroken.is_latest |= votes
            .vote_state()
            .is_some_and(|votes| votes.tally().is_decisive());
    }

    /// `votes`: only while the quorum lease is valid. `is_regular`: no other ring is coming.
    pub(crate) fn status(
        &self,
        now: Instant,
        group: &GroupName,
        votes: Option<&NodeVotes>,
        is_regular: bool,
    ) -> GroupStatus {
        let quiet_ms = self
            .ended
            .get(&slot(group.as_bytes()))
            .map_or(u64::MAX, |at| milliseconds(now.since(*at)));
        let status = GroupStatus {
            ring: self.ring,
            position: self.position,
            quiet_ms,
            ..GroupStatus::default()
        };
        let Some((votes, unbroken)) = votes.zip(self.unbroken) else {
            return status;
        };
        let tally = votes
            .vote_state()
            .expect("a lease follows from a verdict")
            .tally();
        let sets: Vec<_> = tally.sets().iter().map(|set| set.adjusted()).collect();
        let has_all = |set: &VoterSet| {
            set.seats()
                .iter()
                .all(|seat| tally.member(seat.node).is_some())
        };
        let voters = || {
            sets.iter()
                .flat_map(|set| set.seats())
                .map(|seat| tally.member(seat.node))
        };
        if voters().any(|voter| voter.is_none()) && sets.iter().any(|set| set.rules().two_node) {
            return status;
        }
        // While the voters change, or a device can decide alone, no number of votes is sure to
        // block.
        let set = sets
            .first()
            .filter(|set| sets.len() == 1 && !set.rules().master_wins);
        GroupStatus {
            quorate_since: Some(unbroken.first_seq),
            stable_ms: if is_regular && unbroken.ring == self.ring {
                milliseconds(now.since(unbroken.since)).max(1)
            } else {
                0
            },
            voter_set: set.map_or(0, |set| set.version.number),
            votes: set
                .and_then(|set| set.seat(votes.own().node))
                .map_or(0, |seat| seat.votes),
            blocking_votes: set.map_or(u32::MAX, |set| set.expected() / 2 + 1),
            // `last_man_standing` and `allow_downscale` take the votes of nodes that can return.
            is_complete: voters().all(|voter| voter.is_some_and(|voter| has_all(&voter.wish.file))),
            may_be_behind: !unbroken.is_latest && !tally.is_decisive(),
            ..status
        }
    }
}

fn slot(group: &[u8]) -> u8 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(group);
    hasher.finish().to_le_bytes()[0]
}
