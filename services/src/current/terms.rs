//! The terms for which this node asks the arbiters: see [`Standing`].
//!
//! Each ring is a term. Within it, an application that keeps a copy of its data on each node may work
//! with only half of the copies. That is a term, too, and its turn comes when the ring has permission.

use protocol::{
    NodeId, RingId,
    arbiter::{Permission, Side, Standing},
};
use votes::VoteState;

/// What an application says of the copy of its data on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replica<'a> {
    /// The copy has all that the application has stored so far, and takes part in its work.
    pub(crate) is_caught_up: bool,
    /// The nodes whose copies work, or want to, if they are only a half.
    pub(crate) half: Option<ReplicaHalf<'a>>,
}

/// A term of an application.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaHalf<'a> {
    /// Tells it from the earlier ones.
    pub(crate) number: u64,
    pub(crate) workers: &'a Side,
}

/// The terms of one node.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(crate) standing: Standing,
    /// The installed ring, once its votes are known.
    ring: Option<RingId>,
    members: Side,
    turn: TermTurn,
    /// Counts the terms, so that each one is claimed at once.
    count: u64,
}

/// The term that the standing is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum TermTurn {
    /// The ring's, which has no permission yet.
    Ring,
    /// The ring has permission, which it keeps. This is the number of the application's half since.
    Permitted { half: Option<u64> },
}

impl Terms {
    pub(crate) fn new(this: NodeId, arbiters: usize) -> Self {
        Self {
            standing: Standing::new(this, arbiters),
            ring: None,
            members: Side::new(),
            turn: TermTurn::Ring,
            count: 0,
        }
    }

    /// Begins the term that is next. `ring`: the installed one, if its votes are known.
    pub(crate) fn follow(
        &mut self,
        ring: Option<(RingId, &VoteState)>,
        half: Option<ReplicaHalf<'_>>,
    ) {
        let (id, votes) = ring.unzip();
        if id != self.ring {
            let members = votes.into_iter().flat_map(VoteState::members);
            self.ring = id;
            self.members = members.filter_map(|it| NodeId::new(it.node)).collect();
            self.turn = TermTurn::Ring;
            self.begin(self.members.clone());
        }
        if self.turn == TermTurn::Ring && self.standing.permission() == Permission::Given {
            self.turn = TermTurn::Permitted { half: None };
        }
        let turn = TermTurn::Permitted {
            half: half.map(|half| half.number),
        };
        if self.turn != TermTurn::Ring && self.turn != turn {
            self.turn = turn;
            self.begin(half.map_or(&self.members, |half| half.workers) & &self.members);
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
        match self.turn {
            TermTurn::Ring if self.ring.is_none() => Permission::Open,
            TermTurn::Ring => self.standing.permission(),
            TermTurn::Permitted { .. } => Permission::Given,
        }
    }

    /// Whether the application's half with this number may.
    pub(crate) fn half_permission(&self, number: u64) -> Permission {
        match self.turn {
            TermTurn::Permitted { half } if half == Some(number) => self.standing.permission(),
            TermTurn::Ring if self.ring_permission() == Permission::Refused => Permission::Refused,
            _ => Permission::Open,
        }
    }
}
