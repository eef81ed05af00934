//! Connects the [`Arbiters`] to the ring: they act as its quorum device, and as one more member in
//! the roll call.
//!
//! ```text
//!   the peer falls silent    claim {this node}    the ring is given up      its lease is over: new view
//!   |------------------------|--------------------|-------------------------|
//!   0                        0.5 s (0.7 s)        1.2 s                     1.7 s
//!                            the grant renews this node's lease from here on
//! ```
//!
//! The times are those of `corosync.toml`; the side that is not preferred claims at the time in
//! brackets.

use std::{collections::BTreeMap, time::Duration};

use protocol::{
    Instant, Member, NodeId, RingId,
    arbiter::{Permission, Side},
    mutant,
    ring::RollCallPromise,
};
use votes::{
    NodeVotes, Tally, VoteState,
    lease::{QuorumLease, RingWatch},
};

use super::arbiters::{Arbiters, Turn};
use crate::{
    current::Halves,
    node::{outbox::Outbox, settings::ArbiterList},
};

/// This node's dealings with the arbiters.
#[derive(Debug)]
pub(crate) struct Arbitration {
    this: NodeId,
    arbiters: Arbiters,
    /// `quorum.preferred_node`.
    preferred: Option<NodeId>,
    /// The latest promise of each other node.
    promises: BTreeMap<NodeId, Promise>,
    /// The members that were present when the side was last chosen. `None`: the votes have changed
    /// since.
    present: Option<Side>,
    /// Whether the claimed side has quorum with the arbiters.
    is_winning: bool,
    /// Whether only the arbiters make the quorum of the installed ring exclusive. `None`: the votes
    /// have changed since that was counted.
    is_half: Option<bool>,
    /// Whether this node had all history at the last watch.
    is_caught_up: bool,
}

/// What the arbiters say for the installed ring.
pub(super) struct ArbiterVote {
    pub(super) casts: bool,
    /// The verdict need not wait for more.
    pub(super) is_final: bool,
}

/// A member of a ring with quorum respects this node's lease for a while. The default has expired.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Promise {
    /// The promise lasts for `length` from this time.
    since: Instant,
    /// The length of the lease that the member knew then.
    length: Duration,
    /// When it was given. In a stall, that is later than `since`.
    given: Instant,
}

impl Promise {
    /// Until when the member respects a lease of this `length`. A reload may have changed that since
    /// the promise, and the member respects only the one that it knew.
    fn until(self, length: Duration) -> Instant {
        self.since + length.min(self.length)
    }

    /// When the member counts as silent. A backdated promise is old from the start, so the member
    /// must also have missed calls.
    fn silent_after(self, silence_max: Duration) -> Instant {
        (self.since + silence_max).max(self.given + silence_max / 2)
    }
}

/// What [`Arbitration::watch`] needs to know of the ring.
pub(crate) struct Situation<'a> {
    pub(crate) node: &'a NodeVotes,
    pub(crate) lease: &'a QuorumLease,
    pub(crate) ring: RingWatch,
    /// The installed ring, if the votes are those of its members.
    pub(crate) current: Option<RingId>,
    /// The view of that ring is announced.
    pub(crate) is_announced: bool,
    /// This node has all history so far.
    pub(crate) is_caught_up: bool,
    /// For the event that says that this node is outdated.
    pub(crate) behind_since_ms: Option<u64>,
    /// The members that clients were last told of.
    pub(crate) view: &'a [u32],
    /// No lost node can be running with quorum.
    pub(crate) is_unrivalled: bool,
    /// How long the ring waits after a visit of its token.
    pub(crate) absence_max: Duration,
}

impl Situation<'_> {
    /// By this time after their last promise, members that can be reached have answered the roll
    /// call with another.
    fn silence_max(&self) -> Duration {
        self.absence_max * 11 / 20
    }
}

/// How much later the side that is not preferred claims. It exceeds the token's hold time, by which
/// the sides can differ.
const TIE_DELAY: Duration = Duration::from_millis(250);

impl Arbitration {
    /// Chooses the arbiters of the oldest active voter set that has a device, or else those of
    /// the file. `None`: there are none, or this node does not know their addresses.
    pub(super) fn select(
        before: Option<Self>,
        this: Member,
        node: &NodeVotes,
        listed: &ArbiterList,
    ) -> Option<Self> {
        let known = &node.own().known;
        let of_file = node.settings().device.map_or(0, |device| device.arbiters);
        let mut sets = known.decided.iter().chain(&known.pending);
        let in_force = sets
            .find(|set| set.rules().device_votes > 0)
            .map_or(of_file, |set| set.rules().arbiters);
        if in_force == 0 {
            return None;
        }
        let (used, promises) = before.map(|it| (it.arbiters, it.promises)).unzip();
        let arbiters = match used {
            Some(used) if used.id() == of_file => used,
            // The file has others already, but the change still needs the vote of these.
            Some(used) if used.id() == in_force => used,
            // Only the file has addresses, so no other arbiters can be newly contacted.
            _ if of_file == 0 => return None,
            used => Arbiters::new(of_file, this, listed, used),
        };
        Some(Self {
            this: this.node,
            arbiters,
            preferred: listed.preferred,
            promises: promises.unwrap_or_default(),
            present: None,
            is_winning: false,
            is_half: None,
            is_caught_up: false,
        })
    }

    pub(super) fn arbiters(&self) -> &Arbiters {
        &self.arbiters
    }

    pub(crate) fn arbiters_mut(&mut self) -> &mut Arbiters {
        &mut self.arbiters
    }

    /// The view of the installed ring is announced now, so its lease rests on its own members only.
    /// Returns until when the grants protect it.
    pub(super) fn begin_view(&mut self, now: Instant, votes: &VoteState) -> Instant {
        let is_member = |node: u32| votes.member(node).is_some();
        self.promises.retain(|node, _| is_member(node.get()));
        self.arbiters.vote_until(now, is_member)
    }

    /// What this node tells the members of the installed ring, whose `votes` these are.
    pub(super) fn vote(
        &mut self,
        now: Instant,
        votes: &VoteState,
        lease: &QuorumLease,
    ) -> ArbiterVote {
        let arbiters = &self.arbiters;
        let is_half = *self
            .is_half
            .get_or_insert_with(|| votes.tally().needs_arbiters());
        let has_grant = now < arbiters.vote_until(now, |node| votes.member(node).is_some());
        let mut permission = arbiters.terms.ring_permission();
        if mutant!(RingNeedsNoRecord) {
            permission = Permission::Given;
        }
        // For a half, the grant alone only keeps the lease for the old view alive. So a stall that
        // ends before there is a new ring outdates nobody.
        let is_decided = has_grant && (!is_half || permission == Permission::Given);
        // In a larger ring, the vote says that this node could go on without the others. pcs, a
        // rolling restart and the rule for pmxcfs rely on that.
        let is_usable = is_half || arbiters.terms.standing.could_take_over();
        ArbiterVote {
            casts: is_decided && is_usable && arbiters.shows_grant(now),
            // The verdict waits only while there is a lease that the vote could save.
            is_final: is_decided || permission == Permission::Refused || !lease.is_valid(now),
        }
    }

    /// Whether this node has to send a message around the ring, to become current.
    pub(super) fn wants_round(&self) -> bool {
        self.is_caught_up && self.arbiters.terms.standing.wants_round()
    }

    /// Chooses the side and sends claims. Returns until when the grants protect the lease.
    pub(crate) fn watch(
        &mut self,
        now: Instant,
        situation: &Situation<'_>,
        answers: impl Iterator<Item = (NodeId, RollCallPromise)>,
        halves: &mut Halves,
        out: &mut Outbox,
    ) -> Instant {
        let Situation { lease, ring, .. } = situation;
        let length = lease.length();
        if lease.is_backed() {
            // A rotation of the token is a promise of all members.
            let rotation = match ring.visits {
                Some(visits) if ring.operational => visits.previous,
                _ => Instant::ZERO,
            };
            for (node, answered) in answers {
                let since = answered.since.max(rotation);
                let given = answered.called_at.max(rotation);
                let known = self.promises.entry(node).or_default();
                *known = Promise {
                    since,
                    length,
                    given,
                }
                .max(*known);
            }
        }
        let has_new_votes = self.present.is_none();
        let votes = situation.node.vote_state();
        // The votes of an ended ring still count if its lease can be renewed: a grant has to do
        // that while the next ring forms.
        if let Some(votes) = votes
            && (situation.current.is_some() || lease.is_backed())
        {
            self.choose_side(now, situation, votes);
        }
        let terms = &mut self.arbiters.terms;
        terms.follow(situation.current.zip(votes), halves);
        self.is_caught_up = situation.is_announced && lease.is_valid(now) && situation.is_caught_up;
        if self.is_caught_up {
            terms.standing.note_caught_up();
        }
        // An arbiter's answer must have arrived after the fault, to show that this node still
        // receives. In an idle ring, the fault comes up to two hold times after the last promise.
        // That is still more than `recent` before the member counts as silent.
        let recent = situation.absence_max / 8;
        let has_new_side = self
            .arbiters
            .advance(now, self.silent_at(situation), recent, out);
        self.arbiters
            .report_news(now, situation.behind_since_ms, out);
        halves.handle_answer(self.arbiters.half_permission(now));
        if has_new_votes || has_new_side {
            self.is_winning = votes.is_some_and(|votes| self.wins(votes, self.arbiters.claimed()));
        }
        // Grants to a side that lacks quorum even with them do not rule out another partition.
        if !self.is_winning {
            return Instant::ZERO;
        }
        self.arbiters
            .backing(now, |node| self.promise(node).until(length))
    }

    /// Asks for the vote without the members that have fallen silent, long before the ring gives
    /// them up.
    fn choose_side(&mut self, now: Instant, situation: &Situation<'_>, votes: &VoteState) {
        let silence_max = situation.silence_max();
        // Promises are recorded only while the lease is backed. Otherwise all would seem silent.
        let is_silent = |node| {
            situation.lease.is_backed() && now > self.promise(node).silent_after(silence_max)
        };
        let members = votes
            .members()
            .iter()
            .filter_map(|member| NodeId::new(member.node));
        let present = members
            .clone()
            .filter(|node| *node == self.this || !is_silent(*node));
        // The same members and votes give the same side.
        if let Some(known) = &self.present
            && known.iter().copied().eq(present.clone())
        {
            return;
        }
        let present: Side = present.collect();
        // A side that cannot win would only keep the vote from another one.
        let side = [present.clone(), members.collect()]
            .into_iter()
            .find(|side| self.wins(votes, side))
            .unwrap_or_default();
        // If the side's own votes do not rule out quorum elsewhere, another may claim, too.
        let is_contested = !side.is_empty() && !of_side(votes, &side).is_decisive();
        let claimed = self.arbiters.claimed();
        // A side that only grows takes the vote from nobody. An empty claim has held no vote.
        let is_wider = !claimed.is_empty() && side.is_superset(claimed);
        // The nodes that this ring has lost are known to have ended, so nobody else will claim.
        // That holds only if no member is silent, and the ring is smaller than the last view.
        let is_sole_survivor = situation.is_unrivalled
            && side.len() == votes.members().len()
            && side.len() < situation.view.len();
        // This node has joined members that have the vote. The verdict shows that only for the
        // installed ring, and for the side of all its members.
        let is_granted = situation.current.is_some()
            && votes.verdict().is_quorate()
            && side.len() == votes.members().len();
        // The side that asks first gets the vote. So these delays decide who wins, but safety does
        // not depend on them.
        let turn = if is_wider || !is_contested || is_granted {
            Turn::Now
        } else if !situation.lease.is_valid(now) {
            // This side has no quorum. Let a side that still runs the services ask first.
            Turn::After(situation.lease.length())
        } else if is_sole_survivor {
            Turn::Now
        } else if is_preferred(situation, &side, self.preferred) {
            // Unlike `Now`, this waits until the node hears the arbiters.
            Turn::After(Duration::ZERO)
        } else {
            Turn::After(TIE_DELAY)
        };
        self.arbiters.want(now, side, is_contested, turn);
        self.present = Some(present);
    }

    /// When the next member will count as silent, unless it makes another promise.
    fn silent_at(&self, situation: &Situation<'_>) -> Option<Instant> {
        let others = self
            .present
            .iter()
            .flatten()
            .filter(|node| **node != self.this);
        let first = others
            .map(|node| self.promise(*node).silent_after(situation.silence_max()))
            .min()?;
        situation.lease.is_backed().then_some(first)
    }

    fn promise(&self, node: NodeId) -> Promise {
        self.promises.get(&node).copied().unwrap_or_default()
    }

    /// Whether this side has quorum if the arbiters vote for it.
    fn wins(&self, votes: &VoteState, side: &Side) -> bool {
        of_side(votes, side).has_quorum_with(self.arbiters.id())
    }
}

fn of_side<'a>(state: &'a VoteState, side: &Side) -> Tally<'a> {
    state
        .tally()
        .only(|member| side.iter().any(|node| node.get() == member.node))
}

/// Whether the side has most votes of the last view, or half of them and the preferred node, by
/// default the lowest.
fn is_preferred(ring: &Situation<'_>, side: &Side, preferred: Option<NodeId>) -> bool {
    let votes = |node: u32| {
        ring.node
            .counted_set()
            .voter(node)
            .map_or(0, |voter| voter.votes)
    };
    let own: u32 = side.iter().map(|node| votes(node.get())).sum();
    let all: u32 = ring.view.iter().copied().map(votes).sum();
    let lowest = || ring.view.first().copied().and_then(NodeId::new);
    let preferred = preferred
        .filter(|node| ring.view.contains(&node.get()))
        .or_else(lowest);
    2 * own > all || 2 * own == all && preferred.is_some_and(|node| side.contains(&node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_lasts_for_the_shorter_of_the_old_and_the_new_lease() {
        let seconds = Duration::from_secs;
        let promise = Promise {
            length: seconds(2),
            ..Promise::default()
        };
        assert_eq!(promise.until(seconds(9)), Instant::ZERO + seconds(2));
        assert_eq!(promise.until(seconds(1)), Instant::ZERO + seconds(1));
    }
}
