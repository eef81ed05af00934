//! The facts behind [`GroupStatus`]: what a process that has just joined a group cannot know about the past.
//!
//! Locks and replicated state rest on them: see `docs/decisions/0020-replicated-state.md`.

use std::{collections::BTreeMap, hash::Hasher as _};

use ipc::message::{
    RingId,
    cpg::{GroupName, GroupStatus},
};
use protocol::Instant;
use votes::{Tally, VoterSet};

use crate::event::milliseconds;

/// How far this node's ring and its quorum have come.
#[derive(Debug, Default)]
pub(crate) struct GroupProgress {
    ring: RingId,
    position: u64,
    /// The sequence number of the first ring of the unbroken quorum; the latest one, and when its quorum began.
    quorum: Option<(u64, RingId, Instant)>,
    /// A ring of the unbroken quorum has shared a node with every earlier ring that had quorum.
    is_latest: bool,
    /// When a process last ended without a leave. Groups share the slots, because an empty group has no state.
    ended: BTreeMap<u8, Instant>,
    /// The slot of the last message, if that has reported such an end.
    undated: Option<u8>,
}

impl GroupProgress {
    /// The sync of a ring is complete.
    pub(super) fn enter(&mut self, ring: RingId) {
        (self.ring, self.position) = (ring, 0);
    }

    /// Counts a delivered message. Call [`Self::date`] afterwards.
    pub(super) fn count(&mut self, group: &[u8], is_end: bool) {
        self.position += 1;
        self.undated = is_end.then(|| slot(group));
    }

    /// The last message was delivered at this time.
    pub(crate) fn date(&mut self, now: Instant) {
        self.ended
            .extend(self.undated.take().map(|slot| (slot, now)));
    }

    /// Clients were told that there is quorum in this ring, or none. `is_decisive`: no other nodes can have it.
    pub(crate) fn handle_quorum(&mut self, now: Instant, ring: Option<RingId>, is_decisive: bool) {
        self.is_latest = ring.is_some() && (self.is_latest || is_decisive);
        self.quorum = ring.map(|ring| match self.quorum {
            Some(same @ (_, latest, _)) if latest == ring => same,
            Some((first, ..)) => (first, ring, now),
            None => (ring.seq, ring, now),
        });
    }

    /// `tally`: this node's id and the votes, while its quorum lease is valid. `is_regular`: no other ring is coming.
    pub(crate) fn status(
        &self,
        now: Instant,
        group: &GroupName,
        tally: Option<(u32, Tally<'_>)>,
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
        let (Some((node, tally)), Some((first, ring, since))) = (tally, self.quorum) else {
            return status;
        };
        let sets = tally.sets();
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
        // While the voters change, or a device can decide alone, no number of votes is sure to block.
        let set = sets
            .first()
            .filter(|set| sets.len() == 1 && !set.rules().master_wins);
        GroupStatus {
            quorate_since: Some(first),
            stable_ms: if is_regular && ring == self.ring {
                milliseconds(now.since(since)).max(1)
            } else {
                0
            },
            voter_set: set.map_or(0, |set| set.version.number),
            votes: set
                .and_then(|set| set.seat(node))
                .map_or(0, |seat| seat.votes),
            blocking_votes: set.map_or(u32::MAX, |set| set.expected() / 2 + 1),
            // `last_man_standing` and `allow_downscale` take the votes of nodes that can return.
            is_complete: voters().all(|voter| voter.is_some_and(|voter| has_all(&voter.wish.file))),
            may_be_behind: !self.is_latest && !tally.is_decisive(),
            ..status
        }
    }
}

fn slot(group: &[u8]) -> u8 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(group);
    hasher.finish().to_le_bytes()[0]
}
