//! The terms for which this node asks the arbiters: see [`Standing`].
//!
//! Each ring is a term. Within it, an application that keeps a copy of its data on each node may work
//! with only half of the copies. That is a term, too, and its turn comes when the ring has permission:
//!
//! ```text
//!   a new ring --> Ring --- it has permission ---> Whole <---> Half ---+
//!                                                               ^      | another half
//!                                                               +------+
//! ```

use protocol::{
    NodeId, RingId,
    arbiter::{Permission, Side, Standing},
};
use votes::VoteState;

use super::Halves;

/// The terms of one node.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(crate) standing: Standing,
    /// The installed ring, once its votes are known.
    ring: Option<RingId>,
    members: Side,
    term: Term,
    /// Counts the terms, so that each one is claimed at once.
    count: u64,
}

/// The term that the standing is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Term {
    /// The ring's, which has no permission yet.
    Ring,
    /// The ring has permission, which it keeps, and the application needs none of its own.
    Whole,
    /// The same, but the application works with a half.
    Half,
}

impl Terms {
    pub(crate) fn new(this: NodeId, arbiters: usize) -> Self {
        Self {
            standing: Standing::new(this, arbiters),
            ring: None,
            members: Side::new(),
            term: Term::Ring,
            count: 0,
        }
    }

    /// Begins the term that is next. `ring`: the installed one, if its votes are known.
    pub(crate) fn follow(&mut self, ring: Option<(RingId, &VoteState)>, halves: &mut Halves) {
        let (id, votes) = ring.unzip();
        if id != self.ring {
            let members = votes.into_iter().flat_map(VoteState::members);
            self.ring = id;
            self.members = members.filter_map(|it| NodeId::new(it.node)).collect();
            self.term = Term::Ring;
            self.begin(self.members.clone());
        }
        if self.term == Term::Ring && self.standing.permission() == Permission::Given {
            self.term = Term::Whole;
        }
        let is_new = halves.take_request();
        match (self.term, halves.half()) {
            (Term::Ring, _) | (Term::Whole, None) => {}
            (Term::Half, Some(_)) if !is_new => {}
            (Term::Whole | Term::Half, Some(workers)) => {
                self.term = Term::Half;
                self.begin(workers & &self.members);
            }
            (Term::Half, None) => {
                self.term = Term::Whole;
                self.begin(self.members.clone());
            }
        }
    }

    fn begin(&mut self, workers: Side) {
        self.count += 1;
        self.standing.begin_term(workers);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The members of the installed ring. Empty until its votes are known.
    pub(crate) fn members(&self) -> &Side {
        &self.members
    }

    /// Whether the installed ring may work.
    pub(crate) fn ring_permission(&self) -> Permission {
        match self.term {
            Term::Ring if self.ring.is_none() => Permission::Open,
            Term::Ring => self.standing.permission(),
            Term::Whole | Term::Half => Permission::Given,
        }
    }

    /// Whether the application's half may.
    pub(crate) fn half_permission(&self) -> Permission {
        match self.term {
            Term::Half => self.standing.permission(),
            Term::Ring if self.ring_permission() == Permission::Refused => Permission::Refused,
            Term::Ring | Term::Whole => Permission::Open,
        }
    }
}
