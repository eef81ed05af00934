//! One node of the model. It calls [`QuorumLease`] and [`LeaseHolders`] as the daemon's `ViewGate`
//! does. `time` is always the true time, and `now` the node's own clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
    time::Duration,
};

use protocol::{BootId, Instant, Member, NodeId, ring::Visits};
use votes::{
    DiskId, ListedVotes, NodeVotes, Options, VoteHistory, VoteReport,
    lease::{
        self, LeaseBridge, LeaseHolder, LeaseHolders, MemberReport, QuorumLease, ReceivedReport,
        Renewer, RingWatch,
    },
};

pub(super) const NODES: usize = 3;
pub(super) const LEASE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Node {
    pub(super) this: Member,
    /// The ring that was installed last.
    pub(super) ring: Option<usize>,
    /// The milliseconds on its clock in a true second.
    rate: u32,
    phase: Phase,
    /// The ring that the lease is for.
    view: Option<usize>,
    had_votes: bool,
    previous_visit: Instant,
    last_visit: Instant,
    /// The last call that was answered with a promise. Of three nodes, one answer is enough.
    roll_call: Option<Instant>,
    /// The member that has given it.
    promiser: Option<Member>,
    promised: BTreeMap<NodeId, Instant>,
    lease: QuorumLease,
    bridge: Option<LeaseBridge>,
    holders: LeaseHolders,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Phase {
    NoRing,
    Syncing,
    Synced,
}

/// A ring, and the messages that were sent in it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Ring {
    pub(super) members: &'static [usize],
    pub(super) incarnations: Arc<[Member]>,
    pub(super) reports: Arc<[LeaseReport]>,
    pub(super) hops: usize,
    pub(super) are_leases_over: bool,
}

/// The part of a [`MemberReport`] that varies.
#[derive(Debug, Eq, Hash, PartialEq)]
pub(super) struct LeaseReport {
    had_votes: bool,
    holders: Vec<LeaseHolder>,
}

impl Ring {
    pub(super) fn next_stop(&self) -> usize {
        self.members[self.hops % self.members.len()]
    }

    fn received(&self, at: Instant) -> Vec<ReceivedReport> {
        let receive = |(node, sent): (&usize, &LeaseReport)| {
            let votes = VoteReport {
                quorate: sent.had_votes,
                ..VOTES[*node].clone()
            };
            let report = MemberReport {
                votes,
                lease: LEASE,
                holders: sent.holders.clone(),
            };
            ReceivedReport { report, at }
        };
        self.members
            .iter()
            .zip(&*self.reports)
            .map(receive)
            .collect()
    }
}

impl Node {
    pub(super) fn new(index: usize, rate: u32) -> Self {
        Self::start(
            Member {
                node: id(index),
                boot: BootId(1),
            },
            rate,
        )
    }

    fn start(this: Member, rate: u32) -> Self {
        Self {
            this,
            ring: None,
            rate,
            phase: Phase::NoRing,
            view: None,
            had_votes: false,
            previous_visit: Instant::ZERO,
            last_visit: Instant::ZERO,
            roll_call: None,
            promiser: None,
            promised: BTreeMap::new(),
            lease: QuorumLease::new(LEASE),
            bridge: None,
            holders: LeaseHolders::default(),
        }
    }

    /// The wait for old leases counts from the moment at which the last incarnation has ended. A real
    /// node counts from a later one: its own start, or the boot of its machine.
    pub(super) fn restarted(&self, time: Duration, is_orderly: bool) -> Self {
        let boot = BootId(self.this.boot.0 + 1);
        let mut next = Self::start(Member { boot, ..self.this }, self.rate);
        let assumed = if is_orderly {
            // In the worst case, all other nodes were removed from the file meanwhile.
            let stored = self.holders.remaining(self.clock(time));
            lease::holders_at_start(BTreeSet::new(), Some(&stored))
        } else {
            lease::holders_at_start((0..NODES).map(|node| id(node).get()).collect(), None)
        };
        let others = assumed.into_iter().filter_map(NodeId::new);
        let others = others.filter(|node| *node != self.this.node);
        next.holders
            .assume(others, self.clock(time) + lease::with_margin(LEASE));
        next
    }

    pub(super) fn quorate_view(&self, time: Duration) -> Option<usize> {
        self.view.filter(|_| self.lease.is_valid(self.clock(time)))
    }

    pub(super) fn is_operational(&self) -> bool {
        self.phase != Phase::NoRing
    }

    pub(super) fn runs_in(&self, ring: usize) -> bool {
        self.is_operational() && self.ring == Some(ring)
    }

    pub(super) fn is_overdue(&self, time: Duration) -> bool {
        self.previous_visit.max(self.roll_call.unwrap_or_default()) < self.clock(time)
            || self.bridge.is_some()
    }

    pub(super) fn lags(&self) -> bool {
        self.phase == Phase::Syncing
    }

    pub(super) fn waits(&self) -> bool {
        self.lease.is_delayed()
    }

    /// The true time at which this node takes the leases of lost nodes to be over.
    pub(super) fn end_of_wait(&self, time: Duration) -> Duration {
        match self.holders.expire_at(self.clock(time)) {
            Some(until) => until.since(Instant::ZERO) * 1_000 / self.rate,
            None => time,
        }
    }

    pub(super) fn visit(&mut self, time: Duration) {
        self.previous_visit = self.last_visit;
        self.last_visit = self.clock(time);
        let this = self.this.node;
        for other in (0..NODES).map(id).filter(|node| *node != this) {
            self.bridge_lease(time, other, Instant::ZERO);
        }
        self.watch(time);
    }

    pub(super) fn promise(&mut self, time: Duration, caller: NodeId) {
        self.promised.insert(caller, self.clock(time));
    }

    pub(super) fn hear_promise(&mut self, time: Duration, by: Member) {
        self.promiser = Some(by);
        self.roll_call = Some(self.clock(time));
        self.watch(time);
    }

    pub(super) fn hear_of_end(&mut self, member: Member) {
        self.holders.end(member);
    }

    pub(super) fn give_up(&mut self, time: Duration) {
        self.phase = Phase::NoRing;
        self.watch(time);
    }

    /// Its disk hangs, so the next ring is installed before the lease has watched the end of this one.
    pub(super) fn skip_disk(&mut self, time: Duration) {
        self.phase = Phase::NoRing;
        self.lease.interrupt(self.clock(time));
    }

    pub(super) fn install(
        &mut self,
        time: Duration,
        ring: usize,
        members: &[Member],
        companions: BTreeSet<u32>,
    ) -> LeaseReport {
        let now = self.clock(time);
        self.give_up(time);
        self.bridge = LeaseBridge::next(self.bridge.take(), now, &self.lease, companions);
        self.lease.begin(now);
        let holders =
            self.holders
                .retire(now, self.this.node, &self.lease, &self.promised, members);
        self.ring = Some(ring);
        self.phase = Phase::Syncing;
        self.previous_visit = now;
        self.last_visit = now;
        if self.promiser.take_if(|it| !members.contains(it)).is_some() {
            self.roll_call = None;
        }
        LeaseReport {
            had_votes: self.had_votes,
            holders,
        }
    }

    /// Handles the messages of its ring that it has not had yet.
    pub(super) fn deliver(&mut self, time: Duration, ring: &Ring) {
        let now = self.clock(time);
        if self.lags() {
            self.complete_sync(now, ring);
        }
        if ring.are_leases_over {
            self.holders.release(|_| true);
            self.announce(now);
        }
        self.watch(time);
    }

    fn complete_sync(&mut self, now: Instant, ring: &Ring) {
        self.holders
            .unite(now, &ring.incarnations, &ring.received(now));
        self.phase = Phase::Synced;
        self.bridge = None;
        self.had_votes = 2 * ring.members.len() > NODES;
        if !self.had_votes {
            self.lease.deny();
        } else if self.holders.expire_at(now).is_some() {
            self.lease.prolong(now, Renewer::Token);
        } else {
            self.announce(now);
        }
    }

    fn announce(&mut self, now: Instant) {
        self.view = self.ring;
        self.holders.begin_view();
        self.lease.grant(now, Renewer::Token);
    }

    fn watch(&mut self, time: Duration) {
        if let (Some(by), Some(since)) = (self.promiser, self.roll_call) {
            self.bridge_lease(time, by.node, since);
        }
        let now = self.clock(time);
        let ring = RingWatch {
            operational: self.is_operational(),
            visits: self.visits(),
        };
        self.lease.watch(now, ring, self.roll_call);
        self.lease.check_invariants(now);
    }

    fn bridge_lease(&mut self, time: Duration, by: NodeId, answered: Instant) {
        if let Some(bridge) = &self.bridge {
            let since = bridge.promise(by.get(), answered, self.visits());
            bridge.extend(self.clock(time), &mut self.lease, since);
        }
    }

    fn visits(&self) -> Option<Visits> {
        Some(Visits {
            previous: self.previous_visit,
            last: self.last_visit,
        })
    }

    fn clock(&self, time: Duration) -> Instant {
        Instant::ZERO + time * self.rate / 1_000
    }
}

fn id(index: usize) -> NodeId {
    NodeId::new(u32::try_from(index + 1).expect("few nodes")).expect("not zero")
}

/// Each node has one vote.
static VOTES: LazyLock<[VoteReport; NODES]> = LazyLock::new(|| {
    let ids = std::array::from_fn(|index| id(index).get());
    ids.map(|node| {
        let nodes = ids.map(|node| ListedVotes { node, votes: 1 }).to_vec();
        let options = Options {
            node,
            nodes,
            ..Options::default()
        };
        let (settings, _) = options.check().expect("a valid file");
        NodeVotes::new(
            settings,
            VoteHistory::FirstStart,
            votes::Machine {
                disk: DiskId(node.into()),
                address: 0,
            },
        )
        .vote_report()
    })
});
