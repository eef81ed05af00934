//! Connects the [`Arbiters`] to the ring: they act as its quorum device, and as one more member in the roll call.
//!
//! ```text
//!   the peer falls silent    claim {this node}    the ring is given up      its lease is over: new view
//!   |------------------------|--------------------|-------------------------|
//!   0                        0.5 s (0.7 s)        1.2 s                     1.7 s
//!                            the grant renews this node's lease from here on
//! ```
//!
//! The times are those of `corosync.toml`; the side that is not preferred claims at the time in brackets.

use std::{collections::BTreeMap, time::Duration};

use protocol::{Instant, Member, NodeId, arbiter::Side};
use votes::{NodeVotes, Tally, VoteState};

use super::{arbiters::Arbiters, lease::QuorumLease};
use crate::node::{outbox::Outbox, settings::ArbiterList};

/// This node's dealings with arbiters. Without any, it does nothing.
#[derive(Debug)]
pub(super) struct Arbitration {
    this: Member,
    /// The arbiters of the configuration file.
    listed: ArbiterList,
    /// The arbiters of the voter set. They differ from those of the file while a change waits.
    arbiters: Option<Arbiters>,
    /// For each other node: the latest time from which it respects this node's lease, and the length that it knew then.
    promises: BTreeMap<NodeId, (Instant, Duration)>,
    /// The members that were present when the side was last chosen. `None`: the votes have changed since.
    present: Option<Side>,
    /// Whether the claimed side has quorum with the arbiters.
    is_winning: bool,
}

/// What [`Arbitration::watch`] needs to know of the ring.
pub(super) struct Situation<'a> {
    pub(super) node: &'a NodeVotes,
    /// The votes are those of the installed ring.
    pub(super) is_current: bool,
    /// The members that clients were last told of.
    pub(super) view: &'a [u32],
    /// No lost node can be running with quorum.
    pub(super) is_unrivalled: bool,
    /// How long the ring waits after a visit of its token.
    pub(super) absence_max: Duration,
}

/// How much later the side that is not preferred claims. It exceeds the token's hold time, by which the sides can differ.
const TIE_DELAY: Duration = Duration::from_millis(250);

impl Arbitration {
    pub(super) fn new(this: Member) -> Self {
        let (listed, promises) = (ArbiterList::default(), BTreeMap::new());
        Self {
            this,
            listed,
            arbiters: None,
            promises,
            present: None,
            is_winning: false,
        }
    }

    pub(super) fn arbiters(&self) -> Option<&Arbiters> {
        self.arbiters.as_ref()
    }

    pub(super) fn handle_datagram(&mut self, now: Instant, datagram: &[u8], out: &mut Outbox) {
        self.arbiters
            .iter_mut()
            .for_each(|arbiters| arbiters.handle_datagram(now, datagram, out));
    }

    /// The configuration file has these arbiters. [`Self::select`] must follow.
    pub(super) fn list(&mut self, listed: ArbiterList) {
        self.listed = listed;
    }

    /// The votes may have changed. Chooses the device of the oldest voter set in force that has one, or else that of the
    /// file. Returns the id of the arbiters, or 0 without any.
    pub(super) fn select(&mut self, node: &NodeVotes) -> u64 {
        self.present = None;
        let known = &node.own().known;
        let mut rules = known
            .decided
            .iter()
            .chain(&known.pending)
            .map(|set| set.rules());
        let of_file = node.settings().device.map_or(0, |device| device.arbiters);
        let in_force = rules
            .find(|rules| rules.device_votes > 0)
            .map_or(of_file, |rules| rules.arbiters);
        let used = self.arbiters.as_ref().map_or(0, Arbiters::id);
        // The keys change with a new key file. The administrator should see that now, and not after a restart.
        let has_new_keys = used == of_file
            && self
                .arbiters
                .as_ref()
                .is_some_and(|it| !it.are(&self.listed.arbiters));
        if in_force == 0 || has_new_keys || used != in_force && used != of_file {
            let before = self.arbiters.take();
            self.arbiters = (in_force != 0 && of_file != 0)
                .then(|| Arbiters::new(of_file, self.this, &self.listed.arbiters, before));
        }
        self.arbiters.as_ref().map_or(0, Arbiters::id)
    }

    /// A ring with quorum has shown that this member respects this node's lease from then on.
    pub(super) fn on_promise(&mut self, node: NodeId, since: Instant, length: Duration) {
        let known = self.promises.entry(node).or_default();
        *known = (since, length).max(*known);
    }

    /// The view of the installed ring is announced now. From here on, its lease rests on its own members only.
    pub(super) fn begin_view(&mut self, now: Instant, state: &VoteState, lease: &mut QuorumLease) {
        self.promises
            .retain(|node, _| state.member(node.get()).is_some());
        lease.set_backing(self.vote_until(now, |node| state.member(node.get()).is_some()));
    }

    /// Until when the arbiters vote for the nodes that are in a side.
    pub(super) fn vote_until(&self, now: Instant, is_in_side: impl Fn(NodeId) -> bool) -> Instant {
        let end = |node| {
            if is_in_side(node) {
                Instant::NEVER
            } else {
                Instant::ZERO
            }
        };
        self.arbiters
            .as_ref()
            .map_or(Instant::ZERO, |arbiters| arbiters.backing(now, end))
    }

    /// Chooses the side, sends claims, and tells the lease how long the grants protect it.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        ring: &Situation<'_>,
        lease: &mut QuorumLease,
        out: &mut Outbox,
    ) {
        let Some(arbiters) = &mut self.arbiters else {
            return lease.set_backing(Instant::ZERO);
        };
        let (id, state) = (arbiters.id(), ring.node.vote_state());
        let wins = |side: &Side| state.is_some_and(|state| of_side(state, side).wins_with(id));
        let promised = |node: NodeId| {
            self.promises
                .get(&node)
                .map_or(Instant::ZERO, |(since, _)| *since)
        };
        let mut is_changed = self.present.is_none();
        if let Some(state) = state.filter(|_| ring.is_current || lease.is_backed()) {
            // By then, members that can be reached have answered the roll call with a promise.
            let is_silent =
                |node| lease.is_backed() && now.since(promised(node)) > ring.absence_max * 11 / 20;
            let members = state
                .members()
                .iter()
                .filter_map(|member| NodeId::new(member.node));
            let present = members
                .clone()
                .filter(|node| *node == self.this.node || !is_silent(*node));
            if !self
                .present
                .as_ref()
                .is_some_and(|known| known.iter().copied().eq(present.clone()))
            {
                let present: Side = present.collect();
                // A side that cannot win would only keep the vote from another one.
                let side = [present.clone(), members.collect()]
                    .into_iter()
                    .find(wins)
                    .unwrap_or_default();
                let is_wider =
                    !arbiters.claimed().is_empty() && side.is_superset(arbiters.claimed());
                let is_contested = !side.is_empty() && !of_side(state, &side).is_decisive();
                let delay = if is_wider || !is_contested {
                    Duration::ZERO
                } else if !lease.is_valid(now) {
                    // A side that runs the services goes first.
                    lease.length()
                } else if ring.is_unrivalled
                    && side.len() == state.members().len()
                    && side.len() < ring.view.len()
                    || is_preferred(ring, &side, self.listed.preferred)
                {
                    Duration::ZERO
                } else {
                    TIE_DELAY
                };
                arbiters.want(now, side, is_contested, delay);
                self.present = Some(present);
            }
        }
        is_changed |= arbiters.advance(now, out);
        if is_changed {
            self.is_winning = wins(arbiters.claimed());
        }
        let length = lease.length();
        let end = |node| {
            self.promises
                .get(&node)
                .map_or(Instant::ZERO, |(since, known)| *since + length.min(*known))
        };
        lease.set_backing(if self.is_winning {
            arbiters.backing(now, end)
        } else {
            Instant::ZERO
        });
    }
}

fn of_side<'a>(state: &'a VoteState, side: &Side) -> Tally<'a> {
    state
        .tally()
        .only(|member| side.iter().any(|node| node.get() == member.node))
}

/// Whether the side has most votes of the last view, or half of them and the preferred node, by default the lowest.
fn is_preferred(ring: &Situation<'_>, side: &Side, preferred: Option<NodeId>) -> bool {
    let votes = |node: u32| {
        ring.node
            .voter_set()
            .seat(node)
            .map_or(0, |seat| seat.votes)
    };
    let (own, all): (u32, u32) = (
        side.iter().map(|node| votes(node.get())).sum(),
        ring.view.iter().copied().map(votes).sum(),
    );
    let lowest = || ring.view.first().copied().and_then(NodeId::new);
    let preferred = preferred
        .filter(|node| ring.view.contains(&node.get()))
        .or_else(lowest);
    2 * own > all || 2 * own == all && preferred.is_some_and(|node| side.contains(&node))
}
