//! The node's half of the rule for [`Record`](super::Record)s: what it asks of them, and what it may
//! conclude from the answers of all its arbiters.
//!
//! A *term* is a period in which the same nodes, its *workers*, work together. It needs no clock and
//! no number, and nodes store nothing about it.
//!
//! A node must prove that its term has lasted into an arbiter's present epoch before it asks to be
//! added. It sends a message around the ring for that, a *round*:
//!
//! ```text
//!   beta:   hears the epoch --- round --- asks to be added
//!   alpha:                          | ends the term --- narrows the record
//! ```
//!
//! The round comes back in beta's term only if alpha has ended that term afterwards. So alpha's
//! narrowing either finds beta in the record and takes it out, or ends the epoch first.

use super::{Epoch, RecordRequest, RecordState, Side};
use crate::{Instant, NodeId};

/// One incarnation's standing with its arbiters, which are named by their indexes.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Standing {
    this: NodeId,
    /// The workers of the term that wants permission. Empty if there is none.
    workers: Side,
    arbiters: Vec<KnownRecord>,
}

/// What the node knows of one arbiter's record.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct KnownRecord {
    /// The state in the latest answer, and the time in its claim.
    latest: Option<(Instant, RecordState)>,
    /// The time in the first claim of the term.
    term_since: Option<Instant>,
    /// The current nodes, when the arbiter had stored its narrowing for the term.
    narrowed: Option<Side>,
    /// The epoch before the round that is under way, and before the last one that has come back.
    round_sent: Option<Epoch>,
    round_back: Option<Epoch>,
    /// The same for the last round after which this node was caught up.
    proof: Option<Epoch>,
}

/// Whether a term may work without the other nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission {
    /// Most arbiters have stored that, and agree on a worker that is current.
    Given,
    /// Answers are missing.
    Open,
    /// Their latest answers rule that out.
    Refused,
}

/// Why the records give some nodes no permission.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RecordObstacle {
    /// These other nodes are current.
    Outdated(Side),
    /// No node is.
    NoRecord,
    /// Too many arbiters cannot store their records.
    CannotStore,
}

impl Standing {
    /// A node that has heard nothing yet.
    pub fn new(this: NodeId, arbiters: usize) -> Self {
        Self {
            this,
            workers: Side::new(),
            arbiters: vec![KnownRecord::default(); arbiters],
        }
    }

    /// A term of these `workers` has begun. Answers to earlier claims give it no permission.
    pub fn begin_term(&mut self, workers: Side) {
        self.workers = workers;
        for known in &mut self.arbiters {
            known.term_since = None;
            known.narrowed = None;
        }
    }

    /// The workers of the term.
    pub fn workers(&self) -> &Side {
        &self.workers
    }

    /// The request for the claim with this time. `may_narrow`: no other side is about to win the vote.
    pub fn request(&mut self, arbiter: usize, sent_at: Instant, may_narrow: bool) -> RecordRequest {
        self.arbiters[arbiter].term_since.get_or_insert(sent_at);
        let mut request = RecordRequest {
            caught_up: self.proof_for(arbiter),
            workers: Side::new(),
        };
        if may_narrow && self.wants_narrowing(arbiter) {
            request.workers.clone_from(&self.workers);
        }
        request
    }

    /// The epoch with which this node asks to be added, unless it is current or has no proof.
    pub fn proof_for(&self, arbiter: usize) -> Option<Epoch> {
        let known = &self.arbiters[arbiter];
        let epoch = known.epoch_without(self.this)?;
        known.proof.filter(|proof| *proof == epoch)
    }

    /// Whether the arbiter has yet to narrow its record for the term. It must again if it shows other
    /// nodes, as after a restore from a backup.
    pub fn wants_narrowing(&self, arbiter: usize) -> bool {
        let known = &self.arbiters[arbiter];
        let is_narrow = |state: &RecordState| state.current.is_subset(&self.workers);
        if self.workers.is_empty()
            || known.narrowed.is_some() && known.state().is_some_and(is_narrow)
        {
            return false;
        }
        // A narrowing cannot be given up like a grant. At a minority of the arbiters, it would give
        // no permission, and could keep a current side from its majority.
        self.arbiters.len() == 1 || self.has_common_worker(|known, node| known.lists(node))
    }

    /// Handles an authentic answer to this incarnation's claim with the time `sent_at`. A claim that
    /// narrows the record gets a second answer when that is stored.
    pub fn handle_answer(&mut self, arbiter: usize, sent_at: Instant, state: &RecordState) {
        let known = &mut self.arbiters[arbiter];
        if state.is_narrowed && known.term_since.is_some_and(|since| since <= sent_at) {
            known.narrowed = Some(state.current.clone());
        }
        if known.latest.as_ref().is_none_or(|(at, _)| *at <= sent_at) {
            known.latest = Some((sent_at, state.clone()));
        }
    }

    /// Whether the term may work.
    pub fn permission(&self) -> Permission {
        let has_stored = |known: &KnownRecord, node| {
            let narrowed = known.narrowed.as_ref();
            narrowed.is_some_and(|current| current.contains(&node))
        };
        let may_store = |known: &KnownRecord, node| {
            let Some(state) = known.state_in_term() else {
                return true;
            };
            let is_coming = node == self.this && known.proof == Some(state.epoch);
            has_stored(known, node) || !state.cannot_store && (known.lists(node) || is_coming)
        };
        if self.has_common_worker(has_stored) {
            Permission::Given
        } else if self.has_common_worker(may_store) {
            Permission::Open
        } else {
            Permission::Refused
        }
    }

    /// Whether this holds for one and the same worker at most arbiters. A record that has missed a
    /// narrowing lists outdated nodes, and two such records may list different workers.
    fn has_common_worker(&self, holds: impl Fn(&KnownRecord, NodeId) -> bool) -> bool {
        let mut workers = self.workers.iter();
        workers.any(|node| self.holds_for_most(|known| holds(known, *node)))
    }

    fn holds_for_most(&self, holds: impl Fn(&KnownRecord) -> bool) -> bool {
        2 * self.arbiters.iter().filter(|known| holds(known)).count() > self.arbiters.len()
    }

    /// Whether a half with this node would get permission, by the latest answers.
    pub fn could_take_over(&self) -> bool {
        self.holds_for_most(|known| known.lists(self.this) && known.can_store())
    }

    /// Why the latest answers give these nodes no permission. `None` also if answers are missing.
    pub fn obstacle(&self, side: &Side) -> Option<RecordObstacle> {
        let is_possible = |holds: &dyn Fn(&KnownRecord, NodeId) -> bool| {
            let at_most = |node: &NodeId| {
                self.holds_for_most(|known| known.latest.is_none() || holds(known, *node))
            };
            side.iter().any(at_most)
        };
        if is_possible(&|known, node| known.lists(node) && known.can_store()) {
            return None;
        }
        if is_possible(&KnownRecord::lists) {
            return Some(RecordObstacle::CannotStore);
        }
        let states = self.arbiters.iter().filter_map(KnownRecord::state);
        let others = states.flat_map(|state| state.current.difference(side));
        let others: Side = others.copied().collect();
        Some(if others.is_empty() {
            RecordObstacle::NoRecord
        } else {
            RecordObstacle::Outdated(others)
        })
    }

    /// The state in an arbiter's latest answer.
    pub fn record(&self, arbiter: usize) -> Option<&RecordState> {
        self.arbiters[arbiter].state()
    }

    /// Whether an arbiter does not list this node, and no round has followed its epoch.
    pub fn wants_round(&self) -> bool {
        self.arbiters.iter().any(|known| {
            let epoch = known.epoch_without(self.this);
            epoch.is_some() && epoch != known.round_back
        })
    }

    /// This node sends a message that comes back only if all members of its ring have it. Only one is
    /// under way at a time.
    pub fn begin_round(&mut self) {
        for known in &mut self.arbiters {
            known.round_sent = known.state().map(|state| state.epoch);
        }
    }

    /// That message has come back.
    pub fn end_round(&mut self) {
        for known in &mut self.arbiters {
            known.round_back = known.round_sent.take();
        }
    }

    /// This node has the history of the last term that it knows of, and that term works.
    pub fn note_caught_up(&mut self) {
        for known in &mut self.arbiters {
            known.proof = known.round_back.or(known.proof);
        }
    }
}

impl KnownRecord {
    fn state(&self) -> Option<&RecordState> {
        self.latest.as_ref().map(|(_, state)| state)
    }

    fn state_in_term(&self) -> Option<&RecordState> {
        let (sent_at, state) = self.latest.as_ref()?;
        (self.term_since? <= *sent_at).then_some(state)
    }

    fn lists(&self, node: NodeId) -> bool {
        self.state().is_some_and(|it| it.current.contains(&node))
    }

    fn can_store(&self) -> bool {
        self.state().is_some_and(|state| !state.cannot_store)
    }

    /// The epoch, if the record lacks this node.
    fn epoch_without(&self, node: NodeId) -> Option<Epoch> {
        let state = self.state()?;
        (!state.current.contains(&node)).then_some(state.epoch)
    }
}
