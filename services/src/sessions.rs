//! Sessions: locks, elections and a registry, none of which outlives its client.
//!
//! ```text
//!   clients <--> LocalSessions --claim, release--> ring --> ClaimTable --grant--> LocalSessions
//!                                                            ^      ^
//!                                      tokens: Reservation --+      +-- AbsentHolders: waits
//! ```
//!
//! **A holder's deadline passes before the next holder begins**, unless it has released its claim or
//! closed its connection. Only its own node moves that deadline, and only while it is
//! [serving](Reservation::is_serving). `docs/decisions/0025-sessions.md` has the argument.

mod absent;
mod claim;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod holder_log;
mod list;
mod list_obstacle;
mod local;
mod message;
mod obstacle;
mod quota;
mod reservation;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use api::{
    ClaimEnd, ClaimKind, ClaimRequest, ClaimState, Error, ErrorKind, SessionCounts, SessionEvent,
    SessionRequest,
};
use bytes::Bytes;
use protocol::{Instant, Member, NodeId, RingId, mutant};
use tracing::warn;
use votes::{TokenRecord, VoteState};

pub(crate) use self::list_obstacle::ListObstacle;
use self::{
    absent::AbsentHolders,
    claim::{ClaimId, ClaimKey, ClaimTerms},
    holder_log::{HolderChange, HolderLog},
    local::{LocalSessions, check_right},
    message::{AbsentHolder, RemainingWait, SessionMessage, SessionReport},
    obstacle::GrantObstacle,
    reservation::Reservation,
    table::ClaimTable,
};
pub use self::{claim::OrderedClaim, list::ClaimList};
use crate::node::{
    effect::{Effect, SessionId, SessionInput},
    outbox::Outbox,
    rights::Admission,
    sync::Completion,
    time_limits::earlier,
};

/// The service of one node.
#[derive(Debug)]
pub(crate) struct Sessions {
    this: Member,
    local: LocalSessions,
    list_obstacle: Option<ListObstacle>,
    log: HolderLog,
    /// The last ring that has completed its sync. The next five fields belong to it.
    ring: Option<RingId>,
    members: Vec<Member>,
    table: ClaimTable,
    absent: AbsentHolders,
    votes: RingVotes,
    /// Tokens that the table has given to this node's claims, which their clients do not know yet.
    untold: BTreeMap<u64, u64>,
    reservation: Reservation,
    obstacle: Option<GrantObstacle>,
    /// A client has asked for a lock or a leadership, even if it was refused at once.
    was_asked: bool,
    /// When this node must tell the members that the wait for an absent holder is over.
    expiry: Option<Instant>,
    /// What the members have sent in this sync so far.
    staged: BTreeMap<NodeId, SessionReport>,
    /// The wall clock at the present input, in microseconds since 1970.
    unix_us: u64,
    /// The daemon has a [`ClaimList`], and must be told when that is outdated.
    is_listed: bool,
}

/// This node's quorum at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumFacts {
    /// The ring for which it holds a valid quorum lease.
    pub(crate) quorate_ring: Option<RingId>,
    /// The sync is complete, no transitional configuration has followed, and this node stays.
    pub(crate) is_regular: bool,
    /// [`TokenRecord::end`] on its disk.
    pub(crate) stored_end: u64,
}

/// What the votes say about the ring. Counting them is too slow for each input.
#[derive(Clone, Copy, Debug, Default)]
struct RingVotes {
    /// If the members have quorum, one of them knows the latest reservation.
    is_blocking: bool,
    /// An active voter set has `two_node`, so both nodes can have quorum apart.
    two_node: bool,
    /// An active voter set has a quorum device, so separate halves may have quorum in turn.
    has_device: bool,
}

/// Clients.
impl Sessions {
    pub(crate) fn new(this: Member) -> Self {
        Self {
            this,
            local: LocalSessions::default(),
            list_obstacle: Some(ListObstacle::NoRing),
            log: HolderLog::default(),
            ring: None,
            members: Vec::new(),
            table: ClaimTable::default(),
            absent: AbsentHolders::new(),
            votes: RingVotes::default(),
            untold: BTreeMap::new(),
            reservation: Reservation::default(),
            obstacle: Some(GrantObstacle::NoQuorum),
            was_asked: false,
            expiry: None,
            staged: BTreeMap::new(),
            unix_us: 0,
            is_listed: false,
        }
    }

    pub(crate) fn set_unix_time(&mut self, unix_time: Duration) {
        self.unix_us = u64::try_from(unix_time.as_micros()).unwrap_or(u64::MAX);
    }

    pub(crate) fn handle_input(
        &mut self,
        now: Instant,
        session: SessionId,
        input: SessionInput,
        admission: &Admission,
        out: &mut Outbox,
    ) {
        match input {
            SessionInput::Open(opening) => {
                let right = admission.right_of(opening.process);
                let opened = self.local.open(now, session, opening, right);
                let event = opened.unwrap_or_else(|error| SessionEvent::Ended { error });
                out.effect(Effect::Session(session, event));
            }
            SessionInput::Request(SessionRequest::Claim(request)) => {
                self.on_request(now, session, request, out);
            }
            SessionInput::Request(SessionRequest::Release { id }) => {
                if let Some(number) = self.local.number_of(session, id) {
                    self.local.give_up(now, number, ClaimEnd::Released, out);
                }
            }
            SessionInput::Request(SessionRequest::Renew { stamp }) => {
                self.local.renew(now, session, stamp);
                if mutant!(RenewedWithoutQuorum) {
                    self.local.confirm(now, session, out);
                }
                if self.reservation.is_serving() {
                    self.local.confirm(now, session, out);
                }
            }
            SessionInput::Abort(error) => self.local.abort(session, error, ClaimEnd::Aborted, out),
            SessionInput::Closed => self.local.close(now, session, out),
        }
    }

    fn on_request(
        &mut self,
        now: Instant,
        session: SessionId,
        request: ClaimRequest,
        out: &mut Outbox,
    ) {
        let id = request.id;
        if self.local.number_of(session, id).is_some() {
            // The client would take a refusal for the end of the first claim.
            let text = format!("the session has a claim with id {id} already");
            return self.local.abort(
                session,
                Error::new(ErrorKind::BadRequest, text),
                ClaimEnd::Aborted,
                out,
            );
        }
        self.was_asked |= request.kind != ClaimKind::Entry;
        // A lock normally waits until the obstacle is gone. Refuse it now if the obstacle is a
        // setting, or if the client does not want to wait. Registry entries need no quorum.
        let is_final =
            |obstacle| obstacle == GrantObstacle::NoProvider || request.wait_ms == Some(0);
        let result = match self.obstacle {
            Some(obstacle) if request.kind != ClaimKind::Entry && is_final(obstacle) => {
                Err(obstacle.into())
            }
            _ => self.local.claim(now, self.unix_us, session, request, out),
        };
        if let Err(error) = result {
            let holder = None;
            out.effect(Effect::Session(
                session,
                SessionEvent::Refused { id, error, holder },
            ));
        }
    }

    /// Ends the sessions of users who have lost their right.
    pub(crate) fn authorise(&mut self, admission: &Admission, out: &mut Outbox) {
        for (session, process) in self.local.processes() {
            if let Err(error) = check_right(admission.right_of(process)) {
                self.local.abort(session, error, ClaimEnd::Aborted, out);
            }
        }
    }

    /// The node is about to leave.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        for (session, _) in self.local.processes() {
            self.local
                .abort(session, stopping(), ClaimEnd::DaemonStopped, out);
        }
    }

    /// All claims. [`Effect::ClaimsChanged`] follows when the list is outdated.
    pub(crate) fn list(&mut self) -> ClaimList {
        self.table.take_changed();
        self.list_of(None)
    }

    /// As [`Self::list`], but leaves out names that have not changed since the last list.
    pub(crate) fn list_changes(&mut self) -> ClaimList {
        let changed = self.table.take_changed();
        self.list_of(changed)
    }

    fn list_of(&mut self, only: Option<BTreeSet<ClaimKey>>) -> ClaimList {
        self.is_listed = true;
        let claims = match &only {
            Some(names) => names
                .iter()
                .flat_map(|name| self.table.queue(name))
                .cloned()
                .collect(),
            None => self.table.iter().cloned().collect(),
        };
        ClaimList {
            unknown: self.list_obstacle.map(Error::from),
            claims,
            only,
            obstacle: self.obstacle.map(Error::from).or_else(|| self.unstored()),
        }
    }

    /// The ring whose claims [`Self::list`] has.
    pub(crate) fn listed_ring(&self) -> Option<RingId> {
        self.ring
    }

    pub(crate) fn set_list_obstacle(&mut self, obstacle: Option<ListObstacle>, out: &mut Outbox) {
        if std::mem::replace(&mut self.list_obstacle, obstacle) != obstacle {
            self.outdate_list(out);
        }
    }

    fn outdate_list(&mut self, out: &mut Outbox) {
        if std::mem::take(&mut self.is_listed) {
            out.effect(Effect::ClaimsChanged);
        }
    }

    pub(crate) fn counts(&self) -> SessionCounts {
        // Most pairs run only Pacemaker, and must not get a warning about locks with each failure.
        // A stored timeout shows that locks were used, perhaps on another node or before a restart.
        let uses_locks = self.was_asked || self.token_record().timeout_ms > 0;
        let has_fault = match self.obstacle {
            // This is a setting, and each claim is refused with the remedy.
            Some(GrantObstacle::NoProvider) => false,
            Some(_) => true,
            // Locks also wait while members have yet to store the reservation.
            None => self.reservation.witnesses().is_some(),
        };
        SessionCounts {
            is_blocked: uses_locks && has_fault,
            ..self.local.counts()
        }
    }

    /// Names the members whose disks hold up the reservation.
    fn unstored(&self) -> Option<Error> {
        let witnesses = self.reservation.witnesses()?;
        let nodes = self.members.iter().map(|member| member.node);
        let awaited: Vec<_> = nodes
            .filter(|node| !witnesses.contains(node))
            .map(NodeId::get)
            .collect();
        let text = format!(
            "the nodes {awaited:?} have not stored the next fencing tokens yet: if this lasts, \
             check their state directories with `corosyncctl doctor`"
        );
        Some(Error::new(ErrorKind::Busy, text))
    }

    pub(crate) fn handle_pause(&mut self, now: Instant, late: Duration) {
        self.local.handle_pause(now, late);
    }

    /// Ends expired claims, and refuses those whose wait is over. The reason is, in this order:
    /// this node cannot grant locks, another claim is ahead, or the ring was too slow.
    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        for number in self.local.handle_timeout(now, out) {
            // With a long token timeout, the ring can stall for longer than a session timeout while
            // quorum stays. If all nodes gave up, a cron job would run nowhere.
            let awaits_ring =
                self.obstacle.is_none() && self.table.get(self.own_id(number)).is_none();
            if awaits_ring && self.local.prolong_attempt(now, number) {
                continue;
            }
            let key = self.local.key_of(number);
            let first = self.table.queue(key).next();
            // Registry entries of one name do not wait for each other.
            let is_rival = |first: &&OrderedClaim| {
                first.terms.is_exclusive() && first.id != self.own_id(number)
            };
            match (
                self.obstacle.map(Error::from).or_else(|| self.unstored()),
                first.filter(is_rival),
            ) {
                (Some(error), _) => self.local.refuse(number, error, None, out),
                (None, Some(first)) => self.local.refuse(number, first.refusal(), Some(first), out),
                // Nothing is ahead of this try-lock: it waits only for the ring to grant it.
                (None, None) if self.local.prolong_attempt(now, number) => {}
                (None, None) => {
                    let text = "the ring has not ordered the claim in time";
                    self.local
                        .refuse(number, Error::new(ErrorKind::Busy, text), None, out);
                }
            }
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        earlier(self.local.poll_timeout(), self.expiry)
    }

    fn own_id(&self, number: u64) -> ClaimId {
        ClaimId {
            member: self.this,
            number,
        }
    }
}

/// The ring.
impl Sessions {
    /// A ring is installed. Returns what this node sends its members in the sync.
    pub(crate) fn begin_sync(&mut self, now: Instant, members: &[Member]) -> Bytes {
        self.staged.clear();
        self.untold.clear();
        let mut report = SessionReport {
            tokens: self.reservation.report(members),
            last_ticket: self.table.last_ticket(),
            own: Vec::new(),
            absent: Vec::new(),
            unknown: RemainingWait::NotStarted,
        };
        for claim in self
            .table
            .iter()
            .filter(|claim| claim.id.member == self.this)
        {
            // Its release is on the way. As a waiter, this former holder would head the queue.
            if claim.token.is_some() && self.local.is_ending(claim.id.number) {
                continue;
            }
            let mut claim = claim.clone();
            // Other members may have missed a grant that the client was not told, and gone on.
            if claim.token.is_some() && !self.local.is_held(claim.id.number) {
                claim.token = None;
                claim.state = ClaimState::Waiting;
            }
            report.own.push(claim);
        }
        self.absent.report(now, &self.table, members, &mut report);
        report.encode()
    }

    /// A member's part of the sync has arrived. It may not list another node's claims as its own.
    pub(crate) fn stage(&mut self, sender: NodeId, data: &[u8]) {
        match SessionReport::decode(data) {
            Some(report)
                if report
                    .own
                    .iter()
                    .all(|claim| claim.id.member.node == sender) =>
            {
                self.staged.insert(sender, report);
            }
            _ => warn!(node = %sender, "report of sessions dropped: it is malformed"),
        }
    }

    /// All members have sent their parts. Returns what this node must store with its next votes, so
    /// that new voters know the latest reservation.
    pub(crate) fn merge_tokens(&mut self, completion: &Completion) -> &TokenRecord {
        self.staged
            .retain(|node, _| !completion.void.contains(node));
        let reports: Vec<_> = self.staged.values().map(|report| report.tokens).collect();
        self.reservation.merge(&reports);
        self.reservation.record()
    }

    /// The votes of the new ring are counted. `has_ended`: whether a daemon is known to have exited.
    pub(crate) fn complete_sync(
        &mut self,
        now: Instant,
        completion: &Completion,
        votes: Option<&VoteState>,
        has_ended: impl Fn(Member) -> bool,
        out: &mut Outbox,
    ) {
        self.outdate_list(out);
        self.handle_votes(votes);
        let former = std::mem::replace(&mut self.members, completion.members.clone());
        self.ring = Some(completion.ring);
        // With `two_node`, a lost node that still runs keeps its quorum. Neither node may go on
        // serving then, or both would grant the same locks.
        let may_run = |member: &Member| self.member(member.node).is_none() && !has_ended(*member);
        let mut has_rival = self.votes.two_node && former.iter().any(may_run);
        if mutant!(PairGrantsApart) {
            has_rival = false;
        }
        if has_rival {
            self.reservation.stop_serving();
        }

        let reports = std::mem::take(&mut self.staged);
        let (absent, mut claims) =
            AbsentHolders::merge(now, &reports, |nodes| is_blocking(votes, nodes));
        self.absent = absent;
        // A report was void or malformed, so that member's clients may hold any lock.
        if reports.len() < self.members.len() {
            self.absent.assume_unknown();
        }
        let last_ticket = reports
            .values()
            .map(|report| report.last_ticket)
            .fold(0, u64::max);
        claims.extend(reports.into_values().flat_map(|report| report.own));
        self.table = ClaimTable::merge(claims, last_ticket);
        self.depose_rivals(out);
    }

    /// After a split brain, for example by force, the holder with the highest token stays.
    fn depose_rivals(&mut self, out: &mut Outbox) {
        for claim in self.table.iter() {
            // Each node deposes its own clients, and the release tells the other members.
            if claim.id.member != self.this || !self.local.is_held(claim.id.number) {
                continue;
            }
            // An absent holder is `Expiring`, and deposes nobody. The id breaks a tie.
            let outranks = |other: &&OrderedClaim| {
                other.state == ClaimState::Held && (other.token, other.id) > (claim.token, claim.id)
            };
            if let Some(rival) = self.table.queue(&claim.terms.key).find(outranks) {
                self.local
                    .lose(claim.id.number, rival.refusal(), ClaimEnd::Deposed, out);
            }
        }
    }

    /// The votes of the ring may have changed.
    pub(crate) fn handle_votes(&mut self, votes: Option<&VoteState>) {
        let Some(tally) = votes.map(VoteState::tally) else {
            return;
        };
        self.votes = RingVotes {
            // Arbiters give quorum only to a half with a node that has stored the last reservation.
            is_blocking: tally.is_blocking()
                || tally.sets().iter().all(|set| set.rules().arbiters != 0),
            two_node: tally.sets().iter().any(|set| set.rules().two_node),
            has_device: tally.sets().iter().any(|set| set.rules().device_votes > 0),
        };
    }

    /// Handles a message at its position in the total order. Returns whether it was well-formed.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &[u8],
        votes: Option<&VoteState>,
        out: &mut Outbox,
    ) -> bool {
        let Some((member, message)) = self.member(sender).zip(SessionMessage::decode(message))
        else {
            return false;
        };
        self.outdate_list(out);
        match message {
            SessionMessage::Claim {
                number,
                terms,
                may_queue,
                unix_us,
            } => {
                self.on_claim(
                    now,
                    ClaimId { member, number },
                    terms,
                    may_queue,
                    unix_us,
                    out,
                );
            }
            SessionMessage::Release { number } => {
                self.table.remove(ClaimId { member, number });
                if member == self.this {
                    self.untold.remove(&number);
                    self.local.on_released(number, out);
                }
            }
            // These were queued in an earlier ring. The sync has replaced the state they refer to.
            SessionMessage::Reserve { ring, .. }
            | SessionMessage::Stored { ring, .. }
            | SessionMessage::Expire { ring, .. }
                if self.ring != Some(ring) => {}
            SessionMessage::Reserve { ring, after, floor } => {
                let mut timeout_ms = self.table.timeout_ms_max();
                // The stored timeout bounds the wait for unknown holders, so it must not shrink
                // while there may be some.
                if self.absent.unknown_until().is_some() {
                    timeout_ms = timeout_ms.max(self.token_record().timeout_ms);
                }
                self.reservation
                    .on_reserve(sender, after, floor, timeout_ms, &self.members);
                // The first sender has quorum and the proof, so this node needs neither to answer.
                if self.reservation.is_asking() {
                    self.request_tokens(ring, out);
                }
            }
            SessionMessage::Stored { end, .. } => {
                self.reservation
                    .on_stored(sender, end, |nodes| is_blocking(votes, nodes));
            }
            SessionMessage::Expire { holder, .. } => {
                if self.absent.remove(holder)
                    && let AbsentHolder::Known(id) = holder
                {
                    self.note_expiry(now, id, out);
                    self.table.remove(id);
                }
            }
        }
        self.grant_due();
        true
    }

    /// The members record the end of an absent holder, because its own node may be dead.
    fn note_expiry(&mut self, now: Instant, id: ClaimId, out: &mut Outbox) {
        if let Some(claim) = self.table.get(id)
            && let Some(token) = claim.token
        {
            let change = HolderChange {
                terms: Arc::clone(&claim.terms),
                token,
                claimed: now,
                end: Some(ClaimEnd::NodeLeft),
            };
            out.events(self.log.admit(now, id.member.node, &change));
        }
    }

    /// Adds a delivered claim to the table, unless it is a try-lock on a name that is taken. All
    /// members decide alike, and the claim's own node tells the client. A registry entry is granted
    /// at once.
    fn on_claim(
        &mut self,
        now: Instant,
        id: ClaimId,
        terms: Arc<ClaimTerms>,
        may_queue: bool,
        unix_us: u64,
        out: &mut Outbox,
    ) {
        let is_own = id.member == self.this;
        let first = self.table.queue(&terms.key).next();
        if let Some(first) = first
            && !may_queue
        {
            if is_own {
                self.local
                    .refuse(id.number, first.refusal(), Some(first), out);
            }
            return;
        }
        // Only a member that ignores its quota can reach this, even with absent holders.
        // A member reports fewer bytes of absent holders than its own quota, so twice is enough.
        let claims_max = 2 * self.members.len() * quota::NODE_BYTES_MAX / ClaimTerms::FIXED_BYTES;
        if self.table.len() >= claims_max {
            return;
        }
        if is_own && !terms.is_exclusive() {
            self.local.grant(now, id.number, None, out);
        }
        if is_own && self.obstacle.is_none() {
            // A stall may have used up a try-lock's time, and the new ring has yet to reserve
            // tokens. With an obstacle, it would wait for more than the ring: no extra time then.
            self.local.prolong_attempt(now, id.number);
        }
        self.table.append(id, terms, unix_us);
    }

    /// Gives tokens to the claims that are first in their queues, on all members alike.
    fn grant_due(&mut self) {
        // The stored reservation must cover every timeout, or a restarted cluster would wait too
        // briefly for a holder. And while there may be unknown holders, any name may be taken.
        let is_covered = self.reservation.covers(self.table.timeout_ms_max());
        if !is_covered || self.absent.unknown_until().is_some() {
            return;
        }
        while let Some(claim) = self.table.grant(|| self.reservation.take_token()) {
            if claim.id.member == self.this {
                self.untold
                    .extend(claim.token.map(|token| (claim.id.number, token)));
            }
        }
    }

    fn member(&self, node: NodeId) -> Option<Member> {
        self.members
            .iter()
            .copied()
            .find(|member| member.node == node)
    }
}

/// Quorum and the disk.
impl Sessions {
    /// Takes what earlier incarnations of this node have stored.
    pub(crate) fn restore(&mut self, record: TokenRecord) {
        self.reservation.restore(record);
    }

    /// What this node must have on its disk.
    pub(crate) fn token_record(&self) -> &TokenRecord {
        self.reservation.record()
    }

    /// Clients were told that quorum is lost. It may be back before the next [`Self::advance`].
    pub(crate) fn handle_quorum_loss(&mut self) {
        self.reservation.stop_serving();
    }

    /// Does what depends on this node's own lease and clock. `None`: there is no quorum provider,
    /// or it does not wait for the leases of lost nodes.
    pub(crate) fn advance(&mut self, now: Instant, facts: Option<QuorumFacts>, out: &mut Outbox) {
        self.expiry = None;
        let obstacle = match facts {
            None => Some(GrantObstacle::NoProvider),
            Some(QuorumFacts {
                quorate_ring: None, ..
            }) => Some(GrantObstacle::NoQuorum),
            Some(QuorumFacts {
                quorate_ring: Some(ring),
                is_regular: true,
                stored_end,
            }) if self.ring == Some(ring) => self.serve(now, ring, stored_end, out),
            // The membership is changing, and the lease is still valid.
            Some(_) => self.obstacle,
        };
        if facts.is_none_or(|facts| facts.quorate_ring.is_none()) {
            self.reservation.stop_serving();
        }
        for change in self.local.take_changes() {
            out.events(self.log.admit(now, self.this.node, &change));
        }
        if std::mem::replace(&mut self.obstacle, obstacle) != obstacle {
            self.outdate_list(out);
        }
    }

    /// This node has quorum in the regular configuration of `ring`. So all members have each
    /// message that it has delivered, and the leases of lost nodes are over.
    fn serve(
        &mut self,
        now: Instant,
        ring: RingId,
        stored_end: u64,
        out: &mut Outbox,
    ) -> Option<GrantObstacle> {
        let was_serving = self.reservation.is_serving();
        self.reservation.on_quorum(self.votes.is_blocking);
        if !self.reservation.is_proven() {
            return Some(if self.votes.two_node {
                GrantObstacle::TwoNode
            } else {
                GrantObstacle::Stale
            });
        }
        self.reserve(ring, stored_end, out);
        self.expire_absent(now, ring, out);
        if self.reservation.is_serving() {
            // Confirm the renewals that had to wait while this node was not serving.
            if !was_serving {
                for (session, _) in self.local.processes() {
                    self.local.confirm(now, session, out);
                }
            }
            while let Some((number, token)) = self.untold.pop_first() {
                self.local.grant(now, number, Some(token), out);
            }
        }
        // After `until`, only the `Expire` message is missing, and a try-lock can wait for that.
        let waits = self.absent.unknown_until().is_some_and(|until| now < until);
        waits.then_some(GrantObstacle::UnknownHolders)
    }

    /// Asks for a new block of fencing tokens if one is needed, and tells the members when this
    /// node has stored it. `stored_end`: the end of the block on its disk.
    fn reserve(&mut self, ring: RingId, stored_end: u64, out: &mut Outbox) {
        let timeout_ms = self.table.timeout_ms_max();
        // Where a node can be left alone with quorum, it needs the proof before anybody asks for a
        // lock. Other clusters pay nothing unless they use locks.
        let is_wanted = timeout_ms > 0 || self.votes.two_node || self.votes.has_device;
        if is_wanted && !self.reservation.covers(timeout_ms) {
            self.request_tokens(ring, out);
        }
        if let Some(message) = self.reservation.confirm(ring, stored_end) {
            message.send(out);
        }
    }

    fn request_tokens(&mut self, ring: RingId, out: &mut Outbox) {
        if let Some(message) = self.reservation.request(ring, self.unix_us) {
            message.send(out);
        }
    }

    /// Runs the waits for holders on lost nodes. A wait ends by an ordered message, so that all
    /// members free the lock at the same position in the total order.
    fn expire_absent(&mut self, now: Instant, ring: RingId, out: &mut Outbox) {
        let timeout_ms = self.token_record().timeout_ms;
        self.absent.start(now, &self.table, timeout_ms);
        // Each member has these timers, but one message is enough.
        if self.reservation.is_open() && self.members.first() == Some(&self.this) {
            for holder in self.absent.take_expired(now) {
                SessionMessage::Expire { ring, holder }.send(out);
            }
            self.expiry = Some(self.absent.next_expiry());
        }
    }

    pub(crate) fn check_invariants(&self) {
        self.table.check_invariants();
        if self.reservation.is_serving() {
            assert_ne!(
                self.obstacle,
                Some(GrantObstacle::NoQuorum),
                "serving without a lease"
            );
        }
    }
}

/// What a client is told while the node is leaving.
pub(crate) fn stopping() -> Error {
    Error::new(ErrorKind::Busy, "the daemon is stopping")
}

/// Whether every partition with quorum contains one of these nodes, and so learns what they know.
fn is_blocking(votes: Option<&VoteState>, nodes: &[NodeId]) -> bool {
    let is_named = |node| nodes.iter().any(|named| named.get() == node);
    votes.is_some_and(|votes| {
        votes
            .tally()
            .only(|member| is_named(member.node))
            .is_blocking()
    })
}
