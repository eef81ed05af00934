//! The gate between a verdict and the clients: when may this node say "quorate"?
//!
//! Without `quorum.provider`, always. With it, while all of these hold:
//!
//! 1. The members of a ring had enough votes ([`votes::Verdict`]), and that was final: no quorum
//!    device that could change it was still to vote.
//! 2. Every lost node that might have said "quorate" in an earlier view has stopped
//!    ([`LeaseHolders`]).
//! 3. The others cannot have given this node up since ([`QuorumLease`]).
//!
//! [`ViewGate::handle_votes`] checks the first two, and [`ViewGate::view`] the third. `two_node`
//! and `quorum.lease: no` waive the second. `docs/internals/quorum.md` has the state diagram.

pub(crate) mod inquiry;

use std::{collections::BTreeMap, time::Duration};

use protocol::{Instant, Member, NodeId, RingId, mutant, ring::RollCallPromise};
use tracing::info;
use votes::{
    NodeVotes, Reason, Settings, VoteState,
    lease::{
        self, LeaseBridge, LeaseEvent, LeaseHolder, LeaseHolders, QuorumLease, ReceivedReport,
        Renewer, RingWatch,
    },
};

use super::{
    device::{QuorumDevice, Situation},
    exchange::{VoteExchange, VoteOutcome},
    message::VoteMessage,
    route::Route,
};
use crate::{
    current::Halves,
    node::{
        outbox::{Action, Outbox},
        sync::Completion,
        time_limits::earlier,
        view::{QuorumView, View},
    },
};

/// Decides when clients learn of a configuration, and whether it has quorum.
#[derive(Debug)]
pub(super) struct ViewGate {
    this: NodeId,
    state: GateState,
    /// The view that clients have, in all services. The lease is for this view.
    announced: View,
    lease: QuorumLease,
    /// Renews the lease during the sync, from the promises of the last ring's members. Only in
    /// [`GateState::Syncing`].
    bridge: Option<LeaseBridge>,
    /// `None` unless the answers were counted by the present votes and members.
    roll_call: Option<RollCallCount>,
    holders: LeaseHolders,
    /// How long the ring waits for its token after a visit.
    absence_max: Duration,
    /// `quorum.lease`: whether the members wait for the leases of lost nodes.
    respects_leases: bool,
    delay: ReturnDelay,
}

/// The last count of the answers to the roll call.
///
/// A count takes longer the more members there are, and so many more packets arrive. If each packet
/// caused a count, a large ring that has become slow would stay slow. An old count is safe, because
/// answers only make the lease longer.
#[derive(Clone, Copy, Debug)]
struct RollCallCount {
    /// The last call that decisive members have answered.
    decisive: Option<Instant>,
    /// The next count waits until then, unless the lease would end first.
    next: Instant,
    /// A count was left out, so a timer has to make up for it.
    is_outdated: bool,
}

/// The time between two counts of the roll call, for each member.
const RECOUNT_PER_MEMBER: Duration = Duration::from_millis(1);

/// A wait before nodes regain quorum, in case the others are about to return, too.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReturnDelay {
    Unneeded,
    /// It begins when nothing else holds up quorum, unless this node still has quorum then.
    Pending(Duration),
    Until(Instant),
}

/// How far the installed ring has come. After the sync, all members change state at the same
/// position in the total order.
#[derive(Debug)]
enum GateState {
    /// There was no ring yet. `since`: no earlier incarnation has run after this time.
    Starting { since: Option<Instant> },
    /// The members exchange their reports, or the ring is ending.
    Syncing(RingId),
    /// The verdict is not final, because a quorum device has to vote.
    AwaitingDevice(NextView),
    /// There are enough votes, but lost nodes may hold leases. Clients keep the old view.
    AwaitingLeases(NextView),
    /// Clients have the view of the installed ring. If no member had a lease to keep, that is so
    /// before the wait is over, and quorum follows then.
    Announced { ring: RingId, wait: LeaseWait },
}

/// A view that clients do not have yet.
#[derive(Clone, Debug)]
struct NextView {
    ring: RingId,
    view: View,
    /// Some member had a valid lease when the sync began, or there is a [`ReturnDelay`].
    is_held_during_wait: bool,
    wait: LeaseWait,
}

/// The wait for the leases of lost nodes. It ends for all members when the first one says so.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LeaseWait {
    /// Lost nodes may hold leases, but no quorum depends on that.
    Idle,
    /// Quorum waits. At that time, this node asks the lost nodes again, or the [`ReturnDelay`]
    /// ends.
    Asking { again: Instant },
    /// This node has told the members that the leases are over.
    Told,
    /// No lost node holds a lease.
    Over,
}

/// A ring at the moment of its installation.
#[derive(Debug)]
pub(crate) struct InstalledRing<'a> {
    pub(crate) id: RingId,
    pub(crate) members: &'a [Member],
    /// See [`Ring::promised`](protocol::ring::Ring::promised).
    pub(crate) promised: &'a BTreeMap<NodeId, Instant>,
    /// How long it waits for its token after a visit. The length of the lease follows from this.
    pub(crate) absence_max: Duration,
}

/// What the arbiters need to know beside the gate's own state.
pub(super) struct ArbiterFacts<'a> {
    pub(super) node: &'a NodeVotes,
    pub(super) ring: RingWatch,
    pub(super) is_caught_up: bool,
    pub(super) halves: &'a mut Halves,
    pub(super) behind_since_ms: Option<u64>,
}

/// How often lost nodes are asked whether they still hold a lease.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(100);

impl ViewGate {
    pub(super) fn new(this: NodeId, settings: &Settings, absence_max: Duration) -> Self {
        Self {
            this,
            state: GateState::Starting { since: None },
            announced: View::default(),
            lease: QuorumLease::new(lease::length_for(absence_max, settings)),
            bridge: None,
            roll_call: None,
            holders: LeaseHolders::default(),
            absence_max,
            respects_leases: settings.lease,
            delay: ReturnDelay::Unneeded,
        }
    }

    /// No earlier incarnation has renewed a lease after this time. The earliest such time counts.
    pub(super) fn last_incarnation_ended_by(&mut self, time: Instant) {
        if let GateState::Starting { since } = &mut self.state {
            *since = earlier(*since, Some(time));
        }
    }

    /// The answer to a client that asks now.
    pub(super) fn view(&self, now: Instant) -> QuorumView {
        QuorumView {
            view: self.announced.clone(),
            is_quorate: self.lease.is_valid(now),
        }
    }

    /// What tracking clients were told last.
    pub(super) fn announced(&self) -> QuorumView {
        QuorumView {
            view: self.announced.clone(),
            is_quorate: self.lease.is_held(),
        }
    }

    /// The view of the installed ring, while it is held back.
    pub(super) fn next_view(&self) -> Option<&View> {
        self.state.next().map(|next| &next.view)
    }

    pub(super) fn route(&self) -> Route {
        match &self.state {
            GateState::Starting { .. } => Route::NoRing,
            GateState::Syncing(ring) => Route::Syncing(*ring),
            GateState::AwaitingDevice(next) | GateState::AwaitingLeases(next) => {
                Route::Deciding(next.ring)
            }
            GateState::Announced { ring, .. } => Route::Open(*ring),
        }
    }

    pub(super) fn lease(&self) -> &QuorumLease {
        &self.lease
    }

    /// How long another node may hold a lease because of one answer of this node to a roll call.
    /// The next incarnation has to wait that long. The other node uses its own lease length, which
    /// is not ours if the files differ, so the longest of all members counts.
    pub(super) fn promise_length(&self) -> Duration {
        self.lease.length().max(self.holders.longest_length())
    }

    pub(super) fn holders(&self) -> &LeaseHolders {
        &self.holders
    }

    /// For what members report of their own leases.
    pub(super) fn holders_mut(&mut self) -> &mut LeaseHolders {
        &mut self.holders
    }

    /// Whether `node` is in the announced view or the next one, or may hold a lease for an earlier
    /// one.
    pub(super) fn may_hold_lease(&self, node: u32) -> bool {
        self.announced.members.contains(&node) || self.holders.includes(node)
    }

    /// A reload is applied.
    pub(super) fn reconfigure(
        &mut self,
        settings: &Settings,
        absence_max: Duration,
        out: &mut Outbox,
    ) {
        let before = self.lease.length();
        self.configure(settings, absence_max);
        self.holders.end_expectation();
        // The others assume the longer lease until they know that this node has applied the reload.
        let length = self.lease.length();
        // Between rings no message is needed, because each sync reports the length.
        if length < before && self.route().is_current() {
            self.route()
                .multicast(&VoteMessage::LeaseLength(length), out);
        }
    }

    fn configure(&mut self, settings: &Settings, absence_max: Duration) {
        self.absence_max = absence_max;
        self.respects_leases = settings.lease;
        self.lease
            .set_length(lease::length_for(absence_max, settings));
    }

    /// The configuration is ending.
    pub(super) fn interrupt(&mut self, now: Instant) {
        self.lease.interrupt(now);
        if let Some(ring) = self.route().ring() {
            self.state = GateState::Syncing(ring);
        }
    }

    /// A ring is installed. Returns the lease holders for this node's report.
    pub(super) fn begin_sync(
        &mut self,
        now: Instant,
        ring: &InstalledRing<'_>,
        companions: &[Member],
        votes: &VoteExchange,
    ) -> Vec<LeaseHolder> {
        let companions = companions.iter().map(|member| member.node.get()).collect();
        self.bridge = LeaseBridge::next(self.bridge.take(), now, &self.lease, companions);
        self.configure(votes.node().settings(), ring.absence_max);
        self.roll_call = None;
        if let GateState::Starting { since } = self.state {
            // This is the first ring since the start. The last incarnation may have renewed other
            // nodes' leases just before it ended, and they may still report quorum in the old view.
            let length = votes.stored_lease().max(self.promise_length());
            let until = since.unwrap_or(now) + lease::with_margin(length);
            let others = votes
                .former_lease_holders()
                .filter(|node| *node != self.this);
            self.holders.assume(others, until);
        }
        self.state = GateState::Syncing(ring.id);
        self.lease.begin(now);
        self.holders
            .retire(now, self.this, &self.lease, ring.promised, ring.members)
    }

    /// All members have sent their reports.
    pub(super) fn complete_sync(
        &mut self,
        now: Instant,
        completion: &Completion,
        received: &[ReceivedReport],
    ) {
        self.bridge = None;
        let view = View::of(completion);
        // Members must agree on these two, so only the reports count, and not this node's clock.
        let reports = || received.iter().map(|received| &received.report);
        let replaces_quorate_view = reports().any(|report| report.has_lease());
        let has_lost_holder = reports().flat_map(|report| &report.holders).any(|holder| {
            !holder.remaining.is_zero() && !view.members.contains(&holder.member.node.get())
        });
        self.state = GateState::AwaitingDevice(NextView {
            ring: completion.ring,
            view,
            is_held_during_wait: replaces_quorate_view,
            wait: if has_lost_holder {
                LeaseWait::Idle
            } else {
                LeaseWait::Over
            },
        });
        self.holders.unite(now, &completion.members, received);
        self.delay = ReturnDelay::Unneeded;
    }

    /// See [`ReturnDelay`]. All members call this after the same sync.
    pub(super) fn delay_return(&mut self, wait: Duration) {
        self.delay = ReturnDelay::Pending(wait);
        if let GateState::AwaitingDevice(next) = &mut self.state {
            // Hold the view even if no lost node has a lease, so that `check_leases` runs the
            // delay.
            next.wait = LeaseWait::Idle;
            // Pacemaker must see one merge. A second one during its election can delay that for
            // longer than sbd waits.
            next.is_held_during_wait = true;
        }
    }

    /// Acts on the votes of the installed ring. `before`: the outcome that it has acted on so far.
    /// Like the other inputs, it returns an event if clients must be sent [`Self::announced`].
    pub(super) fn handle_votes(
        &mut self,
        now: Instant,
        votes: &VoteState,
        before: VoteOutcome,
        device: &mut QuorumDevice,
        out: &mut Outbox,
    ) -> Option<LeaseEvent> {
        self.roll_call = None;
        let outcome = VoteOutcome::of(votes);
        let verdict = votes.verdict();
        let must_wait = outcome == VoteOutcome::Enough && self.must_wait(verdict.reason);
        let is_new_view = self.advance(outcome, must_wait);
        if outcome == VoteOutcome::Undecided {
            return self.lease.leave_open(now);
        }
        let renewer = Renewer::of(&votes.tally());
        // Clients have nothing to learn, but the new votes may change who can renew the lease.
        if outcome == before && !is_new_view {
            self.lease.set_renewer(renewer);
            return None;
        }
        info!(
            "votes: {} present, {} expected, {} needed",
            verdict.total, verdict.expected, verdict.quorum
        );
        let mut event = if outcome == VoteOutcome::TooFew {
            Some(self.lease.deny())
        } else if must_wait {
            self.log_wait(now);
            self.lease.prolong(now, renewer)
        } else {
            self.holders.begin_view();
            self.lease.set_arbiters_until(device.begin_view(now, votes));
            self.lease.grant(now, renewer)
        };
        if is_new_view && event.is_none() {
            // Nothing was granted for the new view, and a lease for the old one does not carry
            // over.
            event = Some(self.lease.revoke());
        }
        self.check_leases(now, out);
        event
    }

    /// Whether quorum for this reason has to wait for the leases of lost nodes.
    fn must_wait(&self, reason: Reason) -> bool {
        if mutant!(AnnouncedAtOnce) {
            return false;
        }
        // With `two_node`, both nodes have quorum without the other one anyway.
        //
        // Otherwise wait for the message `LeasesOver`, even if the leases have expired by this
        // node's clock. A member may have left since the sync, and renewed a lost node's lease in
        // another ring. Only the safe delivery of that message rules this out.
        reason != Reason::TwoNode && self.state.wait() != LeaseWait::Over
    }

    /// Moves a view that is held back to its next state. Returns whether clients get it now.
    fn advance(&mut self, outcome: VoteOutcome, must_wait: bool) -> bool {
        let Some(next) = self.state.next().cloned() else {
            return false;
        };
        self.state = if outcome == VoteOutcome::Undecided {
            // With the new members and the old quorum, pacemaker would fence the other half from
            // both sides.
            GateState::AwaitingDevice(next)
        } else if must_wait && next.is_held_during_wait {
            // With the new members and no quorum, pacemaker would stop all resources.
            GateState::AwaitingLeases(next)
        } else {
            self.announced = next.view;
            GateState::Announced {
                ring: next.ring,
                wait: next.wait,
            }
        };
        self.state.next().is_none()
    }

    fn log_wait(&self, now: Instant) {
        if let Some(until) = self.holders.expire_at(now) {
            let nodes: Vec<u32> = self.holders.nodes().map(NodeId::get).collect();
            info!(
                "quorum in the new membership will be announced in {} ms, when the lease of {} has \
                 expired",
                until.since(now).as_millis(),
                api::list_ids(&nodes)
            );
        }
    }

    /// A member says that no lost node holds a lease any more. Returns whether that is news.
    pub(super) fn handle_leases_over(&mut self) -> bool {
        if self.state.wait() == LeaseWait::Over {
            return false;
        }
        self.holders.release(|_| true);
        self.state.set_wait(LeaseWait::Over);
        true
    }

    /// The daemon of this incarnation has ended, and its lease with it.
    pub(super) fn handle_ended(&mut self, now: Instant, member: Member, out: &mut Outbox) {
        self.holders.end(member);
        self.check_leases(now, out);
    }

    /// Handles a question or an answer of the lease [`inquiry`].
    pub(super) fn handle_inquiry(
        &mut self,
        now: Instant,
        from: NodeId,
        frame: &[u8],
        votes: &VoteState,
        out: &mut Outbox,
    ) {
        let (Route::Deciding(ring) | Route::Open(ring)) = self.route() else {
            return;
        };
        let Some((question, members)) = inquiry::decode(frame) else {
            return;
        };
        if members.is_empty() {
            // This is a question. Answer "I hold no lease" only if our ring has too few votes. With
            // enough votes or an open verdict, it could still grant one after the answer.
            if VoteOutcome::of(votes) == VoteOutcome::TooFew {
                let frame = inquiry::answer(question, &self.announced.members);
                out.push(Action::Send { to: from, frame });
            }
            return;
        }
        // This is an answer, with the members of the sender's ring. Ignore it if one of them is in
        // our ring, too, because that node may have renewed the sender's lease since. Also ignore a
        // late answer to the question of an earlier ring.
        let is_apart = members.iter().all(|node| votes.member(*node).is_none());
        if is_apart && inquiry::question(&ring) == question {
            self.holders.release(|node| node == from);
            // Only after the last answer, or each answer would repeat the questions to the rest.
            if self.holders.expire_at(now).is_none() {
                self.check_leases(now, out);
            }
        }
    }

    /// While quorum waits for the leases of lost nodes: asks those nodes, and tells the members
    /// when the leases are over.
    fn check_leases(&mut self, now: Instant, out: &mut Outbox) {
        let Some(ring) = self.route().ring() else {
            return;
        };
        if matches!(self.state.wait(), LeaseWait::Told | LeaseWait::Over) {
            return;
        }
        let wait = if !self.lease.is_delayed() {
            LeaseWait::Idle
        } else if self.respects_leases
            && let Some(until) = self.holders.expire_at(now)
        {
            for to in self.holders.nodes() {
                let frame = inquiry::question(&ring);
                out.push(Action::Send { to, frame });
            }
            let again = until.min(now + INQUIRY_INTERVAL);
            LeaseWait::Asking { again }
        } else if let Some(again) = self.delay_until(now) {
            LeaseWait::Asking { again }
        } else {
            self.route().multicast(&VoteMessage::LeasesOver, out);
            LeaseWait::Told
        };
        self.state.set_wait(wait);
    }

    /// Starts the [`ReturnDelay`] if it is pending. Returns its end, unless that has passed.
    fn delay_until(&mut self, now: Instant) -> Option<Instant> {
        if let ReturnDelay::Pending(wait) = self.delay
            && !self.lease.is_held()
        {
            self.delay = ReturnDelay::Until(now + wait);
        }
        match self.delay {
            ReturnDelay::Until(end) if now < end => Some(end),
            _ => None,
        }
    }

    /// Ends the lease, because others may have gone on without this node.
    pub(super) fn revoke(&mut self) -> Option<LeaseEvent> {
        if !self.lease.is_held() {
            return None;
        }
        Some(self.lease.revoke())
    }

    /// Other arbiters vote from now on. They know nothing of the grants so far.
    pub(super) fn forget_grants(&mut self) {
        self.lease.set_arbiters_until(Instant::ZERO);
    }

    /// Lets the arbiters, if there are any, follow the ring, and takes their grants for the lease.
    /// [`Self::watch`] follows.
    pub(super) fn watch_arbiters(
        &mut self,
        now: Instant,
        facts: ArbiterFacts<'_>,
        answers: impl Iterator<Item = (NodeId, RollCallPromise)>,
        device: &mut QuorumDevice,
        out: &mut Outbox,
    ) {
        let Some(arbitration) = device.arbitration_mut() else {
            return facts.halves.handle_answer(None);
        };
        let route = self.route();
        let situation = Situation {
            node: facts.node,
            lease: &self.lease,
            ring: facts.ring,
            current: route.ring().take_if(|_| route.is_current()),
            is_announced: matches!(route, Route::Open(_)),
            is_caught_up: facts.is_caught_up,
            behind_since_ms: facts.behind_since_ms,
            view: &self.announced.members,
            is_unrivalled: self.holders.expire_at(now).is_none(),
            absence_max: self.absence_max,
        };
        let until = arbitration.watch(now, &situation, answers, facts.halves, out);
        self.lease.set_arbiters_until(until);
        device.report_arbiters(now, facts.node, &self.lease, route, out);
    }

    /// Renews the lease from the token's visits, the `answers` to the roll call and the arbiters'
    /// grants, or lets it expire.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        ring: RingWatch,
        answers: impl Iterator<Item = (NodeId, RollCallPromise)>,
        node: &NodeVotes,
    ) -> Option<LeaseEvent> {
        // This incarnation is running, so the last one has ended. If the wait for old leases
        // counted from the first ring instead, a restart during a failover could double its time.
        self.last_incarnation_ended_by(now);
        // Counting answers is too slow for every turn of a busy ring. They are only needed when the
        // token has stopped renewing the lease: because it is late, or during a sync.
        let is_overdue = ring
            .visits
            .is_some_and(|visits| now.since(visits.previous) > self.absence_max / 3);
        let ends_soon = |end: Instant| end.since(now) < self.absence_max * 2 / 3;
        let is_needed = match self.bridge {
            // In a sync, the lease can run out although the new ring's token is on time.
            Some(_) => is_overdue || self.lease.poll_timeout().is_some_and(ends_soon),
            // The promises of a ring without enough votes renew nothing.
            None => is_overdue && self.lease.is_backed(),
        };
        let outlasts = |time| self.lease.poll_timeout().is_none_or(|end| end > time);
        self.roll_call = match (self.roll_call, node.vote_state()) {
            // The last count is recent, and the lease lasts until the next one: see
            // `RollCallCount`.
            (Some(count), _) if is_needed && now < count.next && outlasts(count.next) => {
                Some(RollCallCount {
                    is_outdated: true,
                    ..count
                })
            }
            (_, Some(votes)) if is_needed => {
                let answers = answers.map(|(node, promise)| match &self.bridge {
                    Some(bridge) => (node, bridge.promise(node.get(), promise.since, ring.visits)),
                    None => (node, promise.since),
                });
                let members = u32::try_from(votes.members().len()).unwrap_or(0);
                Some(RollCallCount {
                    decisive: decisive_roll_call(votes, answers.chain([(self.this, now)])),
                    next: now + RECOUNT_PER_MEMBER * members,
                    is_outdated: false,
                })
            }
            _ => None,
        };
        let roll_call = self.roll_call.and_then(|count| count.decisive);
        if let (Some(bridge), Some(since)) = (&self.bridge, roll_call) {
            bridge.extend(now, &mut self.lease, since);
        }
        self.lease.watch(now, ring, roll_call)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) -> Option<LeaseEvent> {
        if matches!(self.state.wait(), LeaseWait::Asking { again } if again <= now) {
            self.check_leases(now, out);
        }
        self.lease.handle_timeout(now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let recount = self.roll_call.filter(|count| count.is_outdated);
        let due = earlier(self.lease.poll_timeout(), recount.map(|count| count.next));
        match self.state.wait() {
            LeaseWait::Asking { again } => earlier(due, Some(again)),
            _ => due,
        }
    }

    /// `votes`: those of the last ring whose sync was completed.
    pub(super) fn check_invariants(&self, now: Instant, votes: Option<&VoteState>) {
        self.lease.check_invariants(now);
        if self.lease.is_held() {
            let is_member = self.announced.members.contains(&self.this.get());
            assert!(is_member, "a lease is for a view with this node");
        }
        if !self.route().is_current() {
            return;
        }
        let outcome = VoteOutcome::of(votes.expect("a completed sync has votes"));
        match outcome {
            VoteOutcome::TooFew => assert!(!self.lease.is_held(), "a lease without the votes"),
            VoteOutcome::Undecided => assert!(!self.lease.is_backed(), "renewal without a verdict"),
            VoteOutcome::Enough => {}
        }
        if self.lease.is_delayed() {
            let will_end = matches!(
                self.state.wait(),
                LeaseWait::Asking { .. } | LeaseWait::Told
            );
            assert!(will_end, "nothing would end the wait for leases");
        }
        match &self.state {
            GateState::AwaitingDevice(_) => assert_eq!(outcome, VoteOutcome::Undecided),
            GateState::AwaitingLeases(next) => {
                assert_eq!(outcome, VoteOutcome::Enough);
                assert_ne!(next.wait, LeaseWait::Over);
            }
            _ => assert_eq!(self.announced.ring, self.route().ring()),
        }
    }
}

impl GateState {
    fn next(&self) -> Option<&NextView> {
        match self {
            Self::AwaitingDevice(next) | Self::AwaitingLeases(next) => Some(next),
            Self::Starting { .. } | Self::Syncing(_) | Self::Announced { .. } => None,
        }
    }

    fn wait(&self) -> LeaseWait {
        match self {
            Self::AwaitingDevice(next) | Self::AwaitingLeases(next) => next.wait,
            Self::Announced { wait, .. } => *wait,
            // The next sync begins a wait of its own.
            Self::Starting { .. } | Self::Syncing(_) => LeaseWait::Over,
        }
    }

    fn set_wait(&mut self, new: LeaseWait) {
        match self {
            Self::AwaitingDevice(next) | Self::AwaitingLeases(next) => next.wait = new,
            Self::Announced { wait, .. } => *wait = new,
            Self::Starting { .. } | Self::Syncing(_) => unreachable!("no wait has begun"),
        }
    }
}

/// The last roll call that so many members have answered that no other partition can have quorum.
fn decisive_roll_call(
    votes: &VoteState,
    answers: impl Iterator<Item = (NodeId, Instant)>,
) -> Option<Instant> {
    let tally = votes.tally();
    let answers: BTreeMap<u32, Instant> = answers.map(|(node, at)| (node.get(), at)).collect();
    let mut times: Vec<Instant> = answers.values().copied().collect();
    times.sort_unstable();
    times.dedup();
    // The later the time, the fewer members have answered since.
    let suffices = |since: &Instant| {
        tally
            .only(|member| answers.get(&member.node).is_some_and(|at| at >= since))
            .is_decisive()
    };
    times[..times.partition_point(suffices)].last().copied()
}
