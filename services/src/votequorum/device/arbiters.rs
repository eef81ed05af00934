//! The arbiters of this node's cluster: which side it claims from them and when, and what their
//! grants are worth.
//!
//! A *claim* here is a request for an arbiter's vote, not a session's claim. Its *side* is the set
//! of nodes that the vote is for (decision 0019).
//!
//! Safety rests on [`protocol::arbiter`] and on [`Arbiters::backing`]. The rest decides which side
//! wins, and how soon.

use std::{net::SocketAddr, time::Duration};

use api::{ArbiterStatus, NodeEvent, milliseconds};
use protocol::{
    Instant, Member, NodeId,
    arbiter::{
        Answer, ArbiterList, ArbiterSecret, ArbiterSettings, Claim, Claimant, Epoch, Grant, LEASE,
        Permission, RecordObstacle, RecordState, Ruling, Side,
    },
    random,
};

use super::{relay, secrets::Credential};
use crate::{
    current::Terms,
    node::{effect::Effect, outbox::Outbox},
};

/// The arbiters that vote together as one quorum device.
#[derive(Debug)]
pub(crate) struct Arbiters {
    /// See [`votes::Rules::arbiters`].
    id: u64,
    this: Member,
    contacts: Vec<Contact>,
    /// The side of the claims.
    claimed: Side,
    claimed_since: Instant,
    /// The side that this node wants the vote for.
    wanted: Side,
    /// Another side could want the vote, too.
    is_contested: bool,
    /// When `wanted` is claimed, if it is not yet.
    claim_at: Option<Instant>,
    /// Whether `wanted` waits until this node hears most arbiters.
    turn: Turn,
    /// Since when the claimed side has had some grants, but too few.
    split_since: Option<Instant>,
    sent_at: Instant,
    send_at: Instant,
    /// An earlier time than `send_at` for the next claim, if a recent answer may soon be needed.
    probe_at: Instant,
    seed: u64,
    pub(super) terms: Terms,
    /// When the claims last began to ask for something new of the records.
    asked_since: Instant,
}

/// When a new side is claimed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Turn {
    /// At once, because it takes the vote from no other side.
    Now,
    /// After this time, and only while this node hears most arbiters. A node that only sends would
    /// keep the vote from the others, and never learn that it has it.
    After(Duration),
}

/// One arbiter.
#[derive(Debug)]
struct Contact {
    credential: Credential,
    addresses: Vec<SocketAddr>,
    claimant: Claimant,
    /// For how long claims have gone unanswered on this node's own path. Its pauses do not count.
    unanswered: Duration,
    /// The time in the latest claim that was answered on that path.
    answered: Instant,
    /// Counts the requests to relay a claim, so that the members take turns.
    relays_asked: usize,
    /// When the latest answer arrived, on any path.
    heard_at: Option<Instant>,
    round_trip: Duration,
    /// The last claim that two instances have answered. A restart can cause that once.
    twin_at: Option<Instant>,
    /// Two machines answer. Until then, no grant counts.
    duplicate_until: Instant,
    /// The last event about it.
    reported: ArbiterStatus,
    /// Its last ruling on the wanted side. That stays while a split vote is given up.
    ruled: Option<Ruling>,
    /// What the last claim has asked of the record.
    asked: Asked,
    /// Since when its record is empty.
    empty_since: Option<Instant>,
    /// When its record has last turned from a filled one into an empty one.
    record_lost_at: Option<Instant>,
}

/// A request to an arbiter's record, as far as it tells one from the next.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Asked {
    proof: Option<Epoch>,
    /// The count of the term for which the record is to be narrowed.
    term: Option<u64>,
}

/// The interval of claims. A grant survives eight lost ones in a row.
const RENEW: Duration = Duration::from_millis(500);
/// The interval while a new side waits for its grant, during at most [`SILENCE`].
const RETRY: Duration = Duration::from_millis(50);
/// An arbiter that has not answered for this long is reported.
const SILENCE: Duration = Duration::from_secs(3);
/// A side with too few grants gives them up after this time, and then waits for up to twice as
/// long.
const SPLIT_VOTE: Duration = Duration::from_secs(1);

impl Arbiters {
    /// `before`: the arbiters that these replace. Those that stay keep their grants.
    pub(super) fn new(id: u64, this: Member, listed: &ArbiterList, before: Option<Self>) -> Self {
        let mut known = before.map_or_else(Vec::new, |before| before.contacts);
        let contact = |settings: &ArbiterSettings| {
            let is_same = |it: &Contact| {
                it.credential.id() == settings.id && it.addresses == settings.addresses
            };
            match known.iter().position(is_same) {
                Some(index) => known.swap_remove(index),
                None => Contact::new(this, settings, &listed.cluster_name),
            }
        };
        Self {
            id,
            this,
            contacts: listed.arbiters.iter().map(contact).collect(),
            claimed: Side::new(),
            claimed_since: Instant::ZERO,
            wanted: Side::new(),
            is_contested: false,
            claim_at: None,
            turn: Turn::Now,
            split_since: None,
            sent_at: Instant::ZERO,
            send_at: Instant::ZERO,
            probe_at: Instant::NEVER,
            seed: this.boot.0,
            terms: Terms::new(this.node, listed.arbiters.len()),
            asked_since: Instant::ZERO,
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn credentials(&mut self) -> impl Iterator<Item = &mut Credential> {
        self.contacts.iter_mut().map(|it| &mut it.credential)
    }

    /// Begins to ask the arbiter with this secret, if this node has lacked it.
    pub(super) fn use_secret(&mut self, secret: &ArbiterSecret, cluster_name: &str) {
        for contact in &mut self.contacts {
            if contact.credential.take(secret, cluster_name) {
                contact.unanswered = Duration::ZERO;
                // That time has passed, so the next `advance` sends a claim.
                self.send_at = self.sent_at;
            }
        }
    }

    /// Whether most arbiters vote for another partition, which proves that it runs.
    pub(crate) fn have_rival(&self, now: Instant) -> bool {
        let is_taken = |contact: &&Contact| {
            let latest = contact.claimant.latest();
            contact.status(now).answers()
                && !contact.claimant.holds(now)
                && latest.is_some_and(|answer| answer.ruling == Ruling::Taken)
        };
        self.contacts.iter().filter(is_taken).count() >= self.majority()
    }

    /// The side of the claims. Every grant is for these nodes, or for more.
    pub(super) fn claimed(&self) -> &Side {
        &self.claimed
    }

    /// This node wants the vote for `side`. If that is new, it asks when it is its `turn`.
    pub(super) fn want(&mut self, now: Instant, side: Side, is_contested: bool, turn: Turn) {
        self.is_contested = is_contested;
        // Wanting the same side again must not restart its delay, but may cut it short.
        let ends_wait = turn == Turn::Now && self.claim_at.is_some();
        if side != self.wanted {
            self.contacts.iter_mut().for_each(|it| it.ruled = None);
        }
        if side != self.wanted || ends_wait {
            self.wanted = side;
            self.turn = turn;
            self.claim_at = Some(match turn {
                Turn::Now => now,
                Turn::After(delay) => now + delay,
            });
        }
    }

    /// Sends the claims that are due. Returns whether the claimed side has changed.
    ///
    /// `silent_at`: when a member will count as silent, unless it is heard before. An answer that
    /// is younger than `recent` has then arrived after the fault.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        silent_at: Option<Instant>,
        recent: Duration,
        out: &mut Outbox,
    ) -> bool {
        let holding = self.holding(now);
        // With several arbiters, each side of a partition can hold some grants and neither a
        // majority. Claiming the empty side releases ours.
        // That helps only if another side wants them.
        let is_split = self.is_contested && (1..self.majority()).contains(&holding);
        self.split_since = is_split.then(|| self.split_since.unwrap_or(now));
        let next = if self
            .split_since
            .take_if(|since| now.since(*since) >= SPLIT_VOTE)
            .is_some()
        {
            // As in Raft's elections, a random wait lets one of the sides collect the grants.
            let wait = random::next(&mut self.seed) % (2 * milliseconds(SPLIT_VOTE));
            self.claim_at = Some(now + RETRY + Duration::from_millis(wait));
            Some(Side::new())
        } else {
            let may_claim = self.turn == Turn::Now || self.hears(now, recent);
            self.claim_at
                .take_if(|at| *at <= now && may_claim)
                .map(|_| self.wanted.clone())
        };
        let is_new = next.is_some();
        if let Some(side) = next {
            self.claimed = side;
            self.claimed_since = now;
            self.send_at = now;
        }
        if self.has_new_request(now) {
            self.asked_since = now;
            self.send_at = now;
        }
        if self.send_at.min(self.next_probe(silent_at, recent)) <= now {
            self.send(now, out);
        }
        self.probe_at = self.next_probe(silent_at, recent);
        is_new
    }

    /// Reports the arbiters that have become usable or unusable.
    pub(super) fn report_news(
        &mut self,
        now: Instant,
        behind_since_ms: Option<u64>,
        out: &mut Outbox,
    ) {
        let contacts = self.contacts.iter_mut();
        out.events(contacts.filter_map(|contact| contact.news(now, behind_since_ms)));
    }

    /// The number of arbiters that have granted the claimed side.
    fn holding(&self, now: Instant) -> usize {
        let holds = |contact: &&Contact| contact.claimant.holds(now);
        self.contacts.iter().filter(holds).count()
    }

    /// Whether the records may be narrowed. That decides a tie for good, so it must not overtake the
    /// claim for the ring, nor win only some of the arbiters. A single one checks that by itself, which
    /// saves a round trip.
    fn may_narrow(&self, now: Instant) -> bool {
        self.claimed == *self.terms.members()
            && (self.contacts.len() == 1 || self.holding(now) >= self.majority())
    }

    /// What a claim would now ask of the record of the arbiter with this index.
    fn to_ask(&self, now: Instant, index: usize) -> Asked {
        let standing = &self.terms.standing;
        let narrows = standing.wants_narrowing(index) && self.may_narrow(now);
        Asked {
            proof: standing.proof_for(index),
            term: narrows.then(|| self.terms.count()),
        }
    }

    fn has_new_request(&self, now: Instant) -> bool {
        self.contacts.iter().enumerate().any(|(index, contact)| {
            let Asked { proof, term } = self.to_ask(now, index);
            proof.is_some() && proof != contact.asked.proof
                || term.is_some() && term != contact.asked.term
        })
    }

    /// The old claim is repeated quickly from one round trip before a new one may be due. So a
    /// healthy node has a `recent` answer by then, and loses no time, even to a distant arbiter.
    fn next_probe(&self, silent_at: Option<Instant>, recent: Duration) -> Instant {
        let due = self.claim_at.or(silent_at);
        // Stop probing once the claim has been overdue for `SILENCE`. Renewals continue.
        let Some(due) = due.filter(|due| self.sent_at.since(*due) < SILENCE) else {
            return Instant::NEVER;
        };
        let round_trips = self.contacts.iter().map(|contact| contact.round_trip);
        let first = due - recent - round_trips.max().unwrap_or_default();
        let next = first.max(self.sent_at + RETRY);
        // This timer also wakes the node for the new claim, so it must not skip `due`.
        if due > self.sent_at {
            next.min(due)
        } else {
            next
        }
    }

    /// Sends the claim to all arbiters, and schedules the next one: soon while a new claim or request
    /// lacks a majority, so that a lost packet hardly delays failover, and otherwise at the renewal
    /// interval.
    fn send(&mut self, now: Instant, out: &mut Outbox) {
        let since = self.claimed_since;
        let has_ruled = |contact: &&Contact| {
            let is_done = |answer: &Answer| {
                matches!(
                    answer.ruling,
                    Ruling::Granted | Ruling::Renewed | Ruling::Released
                )
            };
            contact
                .claimant
                .latest()
                .is_some_and(|answer| answer.sent_at >= since && is_done(answer))
        };
        let is_decided = self.contacts.iter().filter(has_ruled).count() >= self.majority();
        for index in 0..self.contacts.len() {
            self.send_to(now, index, out);
            // Capped, so that a pause of this daemon does not make the arbiter look silent.
            self.contacts[index].unanswered += now.since(self.sent_at).min(RENEW);
        }
        let is_content = |contact: &&Contact| contact.asked == Asked::default();
        let is_asking = self.contacts.iter().filter(is_content).count() < self.majority();
        let is_urgent = !is_decided && now.since(since) <= SILENCE
            || is_asking && now.since(self.asked_since) <= SILENCE;
        let interval = if is_urgent { RETRY } else { RENEW };
        self.sent_at = now;
        self.send_at = now + interval;
    }

    /// Sends the claim to the arbiter with this index.
    fn send_to(&mut self, now: Instant, index: usize, out: &mut Outbox) {
        let asked = self.to_ask(now, index);
        let contact = &mut self.contacts[index];
        contact.asked = asked;
        if contact.credential.key().is_some() {
            let mut claim = contact.claimant.claim(now, &self.claimed);
            let standing = &mut self.terms.standing;
            claim.request = standing.request(index, claim.sent_at, asked.term.is_some());
            contact.send(&claim, &self.wanted, out);
        }
    }

    /// Handles a datagram that may be an answer, for this node or for a member.
    pub(crate) fn handle_datagram(&mut self, now: Instant, datagram: &[u8], out: &mut Outbox) {
        for index in 0..self.contacts.len() {
            let contact = &mut self.contacts[index];
            let key = contact.credential.key();
            let Some(answer) = key.and_then(|key| Answer::open(key, datagram)) else {
                continue;
            };
            if answer.to == self.this {
                // The path works even if a relayed copy was faster.
                if answer.sent_at > contact.answered {
                    contact.answered = answer.sent_at;
                    contact.unanswered = Duration::ZERO;
                }
                self.handle_answer(now, index, &answer, out);
            } else if answer.to.node != self.this.node && self.wanted.contains(&answer.to.node) {
                // It answers a claim that this node has relayed for a member of its side.
                relay::send(answer.to.node, datagram, out);
            }
        }
    }

    /// Handles a member's claim that this node is asked to [`relay`], or an answer that a member
    /// has relayed.
    pub(crate) fn handle_relayed(&mut self, now: Instant, datagram: &[u8], out: &mut Outbox) {
        for index in 0..self.contacts.len() {
            let contact = &self.contacts[index];
            let Some(key) = contact.credential.key() else {
                continue;
            };
            if let Some(claim) = Claim::open(key, datagram) {
                // Relaying for another side would help it to take the vote.
                if self.wanted.contains(&claim.from.node) {
                    contact.transmit(datagram, out);
                }
            } else if let Some(answer) = Answer::open(key, datagram)
                && answer.to == self.this
            {
                self.handle_answer(now, index, &answer, out);
            }
        }
    }

    fn handle_answer(&mut self, now: Instant, index: usize, answer: &Answer, out: &mut Outbox) {
        let standing = &mut self.terms.standing;
        standing.handle_answer(index, answer.sent_at, &answer.record);
        let contact = &mut self.contacts[index];
        let is_repeated = contact.handle_answer(now, answer);
        if self.claimed == self.wanted
            && let Some(latest) = contact.claimant.latest()
            && latest.sent_at >= self.claimed_since
            && !matches!(latest.ruling, Ruling::Stale | Ruling::Released)
        {
            contact.ruled = Some(latest.ruling);
        }
        if is_repeated {
            self.send_to(now, index, out);
        }
    }

    /// Whether the application's half with this number may work. `None`: that is open, and too few
    /// arbiters answer.
    pub(super) fn half_permission(&self, now: Instant) -> Option<Permission> {
        let permission = self.terms.half_permission();
        (permission != Permission::Open || self.is_alive(now)).then_some(permission)
    }

    /// Why the records keep the vote from the installed ring. `None` also while another partition
    /// has it, because then nobody should wait or force.
    pub(crate) fn obstacle(&self, now: Instant) -> Option<RecordObstacle> {
        let members = self.terms.members();
        let is_free = |contact: &&Contact| contact.ruled.is_some_and(|it| it != Ruling::Taken);
        let is_judged = !members.is_empty()
            && self.wanted == *members
            && self.contacts.iter().filter(is_free).count() >= self.majority();
        if !is_judged || !self.is_alive(now) {
            return None;
        }
        self.terms.standing.obstacle(members)
    }

    /// Until when the grants rule out quorum in another partition, provided that the claimed side
    /// has quorum with the arbiters. `promised` gives the time until which a node respects our
    /// lease.
    ///
    /// A grant to alpha for alpha and beta does not keep beta from getting one for itself, because
    /// the two sides share a node. So it protects alpha only for as long as beta's promise lasts.
    /// The result is the latest time that a majority of the arbiters covers.
    pub(super) fn backing(&self, now: Instant, promised: impl Fn(NodeId) -> Instant) -> Instant {
        let end = |grant: &Grant| {
            let others = grant.side.iter().filter(|node| **node != self.this.node);
            others
                .map(|node| promised(*node))
                .fold(grant.until, Instant::min)
        };
        let ends = self
            .contacts
            .iter()
            .filter_map(|contact| contact.grant(now))
            .map(end);
        let is_shared = |until: &Instant| {
            ends.clone().filter(|other| other >= until).count() >= self.majority()
        };
        ends.clone()
            .filter(is_shared)
            .max()
            .unwrap_or(Instant::ZERO)
    }

    /// Until when the arbiters vote for a side that has only these nodes.
    pub(crate) fn vote_until(&self, now: Instant, is_in_side: impl Fn(u32) -> bool) -> Instant {
        self.backing(now, |node| {
            if is_in_side(node.get()) {
                Instant::NEVER
            } else {
                Instant::ZERO
            }
        })
    }

    /// Whether most arbiters answer, on any path. `hears` covers relayed answers, but only
    /// `has_own_path` stays true through a pause of this daemon.
    pub(crate) fn is_alive(&self, now: Instant) -> bool {
        self.has_own_path(now) || self.hears(now, SILENCE)
    }

    /// Whether a grant is reported as this node's vote. A relayed one is not, unless quorum rests on
    /// it: pcs and a rolling restart would conclude that the node that relays it can be stopped.
    pub(super) fn shows_grant(&self, now: Instant) -> bool {
        self.is_contested || self.has_own_path(now)
    }

    /// Whether most arbiters answer this node directly, without a relay.
    fn has_own_path(&self, now: Instant) -> bool {
        self.contacts
            .iter()
            .filter(|contact| contact.status(now).answers())
            .count()
            >= self.majority()
    }

    /// Whether answers of most arbiters have arrived `within` this time. A duplicate arbiter is
    /// left out, because its grant would not count.
    fn hears(&self, now: Instant, within: Duration) -> bool {
        let is_heard = |contact: &&Contact| {
            now >= contact.duplicate_until
                && contact.heard_at.is_some_and(|at| now.since(at) <= within)
        };
        self.contacts.iter().filter(is_heard).count() >= self.majority()
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.send_at.min(self.probe_at)
    }

    pub(crate) fn describe(&self, now: Instant) -> Vec<api::Arbiter> {
        let describe = |contact: &Contact| api::Arbiter {
            addresses: contact.addresses.clone(),
            status: contact.status(now),
            round_trip_ms: contact
                .status(now)
                .answers()
                .then(|| milliseconds(contact.round_trip)),
            current: contact.current(),
            record_lost_ms: contact.record_lost_at.map(|at| milliseconds(now.since(at))),
        };
        self.contacts.iter().map(describe).collect()
    }

    fn majority(&self) -> usize {
        self.contacts.len() / 2 + 1
    }
}

impl Contact {
    fn new(this: Member, settings: &ArbiterSettings, cluster_name: &str) -> Self {
        let mut credential = Credential::lacking(settings.id);
        if let Some(secret) = &settings.secret {
            credential.take(secret, cluster_name);
        }
        Self {
            credential,
            addresses: settings.addresses.clone(),
            claimant: Claimant::new(this),
            unanswered: Duration::ZERO,
            answered: Instant::ZERO,
            relays_asked: 0,
            heard_at: None,
            round_trip: Duration::ZERO,
            twin_at: None,
            duplicate_until: Instant::ZERO,
            reported: ArbiterStatus::Unknown,
            ruled: None,
            asked: Asked::default(),
            empty_since: None,
            record_lost_at: None,
        }
    }

    /// If the last claim has no answer yet, the other `members` relay this one.
    fn send(&mut self, claim: &Claim, members: &Side, out: &mut Outbox) {
        let Some(key) = self.credential.key() else {
            return;
        };
        let datagram = claim.seal(key);
        self.transmit(&datagram, out);
        if self.unanswered.is_zero() {
            return;
        }
        let others: Vec<_> = members
            .iter()
            .filter(|node| **node != claim.from.node)
            .collect();
        for _ in 0..others.len().min(relay::MEMBERS_MAX) {
            self.relays_asked = self.relays_asked.wrapping_add(1);
            relay::send(*others[self.relays_asked % others.len()], &datagram, out);
        }
    }

    fn transmit(&self, datagram: &[u8], out: &mut Outbox) {
        for &to in &self.addresses {
            let datagram = datagram.to_vec();
            out.effect(Effect::Claim { to, datagram });
        }
    }

    /// Returns whether the claim has to be repeated now, with the new cookie.
    fn handle_answer(&mut self, now: Instant, answer: &Answer) -> bool {
        // If two instances answer one claim, the arbiter may just have restarted. If that happens
        // again soon, two machines have its key, and could vote for different sides.
        let is_twin = |other: &Answer| {
            other.sent_at == answer.sent_at && other.cookie.instance != answer.cookie.instance
        };
        if self.claimant.latest().is_some_and(is_twin)
            && self
                .twin_at
                .replace(answer.sent_at)
                .is_some_and(|before| before != answer.sent_at && now.since(before) < LEASE)
        {
            self.duplicate_until = now + 2 * LEASE;
        }
        let had_record = self.record().is_some_and(|it| !it.current.is_empty());
        if !self.claimant.handle_answer(now, answer) {
            return false;
        }
        let is_empty = answer.record.current.is_empty();
        self.empty_since = is_empty.then(|| self.empty_since.unwrap_or(now));
        if had_record && is_empty {
            self.record_lost_at = Some(now);
        }
        self.heard_at = Some(now);
        self.round_trip = now.since(answer.sent_at);
        // With two machines, each refuses the other's cookie.
        answer.ruling == Ruling::Stale && now >= self.duplicate_until
    }

    fn record(&self) -> Option<&RecordState> {
        self.claimant.latest().map(|answer| &answer.record)
    }

    fn current(&self) -> Vec<u32> {
        let nodes = self.record().into_iter().flat_map(|it| &it.current);
        nodes.map(|node| node.get()).collect()
    }

    fn lists_this_node(&self) -> bool {
        let latest = self.claimant.latest();
        latest.is_some_and(|answer| answer.record.current.contains(&answer.to.node))
    }

    /// Whether its record is empty, unless it is a new arbiter that the nodes are about to fill.
    fn lacks_record(&self, now: Instant) -> bool {
        let is_news = |since| self.record_lost_at.is_some() || now.since(since) > SILENCE;
        self.empty_since.is_some_and(is_news)
    }

    fn grant(&self, now: Instant) -> Option<&Grant> {
        // Two machines with one key could each vote for another side.
        if now < self.duplicate_until {
            return None;
        }
        self.claimant.grant(now)
    }

    fn status(&self, now: Instant) -> ArbiterStatus {
        match self.claimant.latest().map(|answer| answer.ruling) {
            _ if self.credential.key().is_none() => ArbiterStatus::NoSecret,
            _ if now < self.duplicate_until => ArbiterStatus::Duplicate,
            _ if self.unanswered > SILENCE => ArbiterStatus::Silent,
            _ if self.record().is_some_and(|it| it.cannot_store) => ArbiterStatus::CannotStore,
            _ if self.lacks_record(now) => ArbiterStatus::NoRecord,
            _ if self.claimant.holds(now) && self.lists_this_node() => ArbiterStatus::Votes,
            _ if self.claimant.holds(now) => ArbiterStatus::Behind,
            None => ArbiterStatus::Unknown,
            Some(Ruling::Taken) => ArbiterStatus::Taken,
            _ if self.ruled == Some(Ruling::Outdated) && self.empty_since.is_none() => {
                ArbiterStatus::Outdated
            }
            Some(Ruling::Starting) => ArbiterStatus::Starting,
            Some(_) => ArbiterStatus::Idle,
        }
    }

    /// An event if the arbiter has become usable or unusable.
    fn news(&mut self, now: Instant, behind_since_ms: Option<u64>) -> Option<NodeEvent> {
        let status = self.status(now);
        let is_usual = match status {
            // Each new node lacks the secret for a moment.
            ArbiterStatus::NoSecret => self.unanswered <= SILENCE,
            // It has just got the secret, and has no answer yet.
            ArbiterStatus::Unknown => true,
            _ => false,
        };
        if is_usual {
            return None;
        }
        let before = std::mem::replace(&mut self.reported, status);
        let arbiter = *self.addresses.first()?;
        // A change between two usable states, such as a vote for another side, is no event.
        let is_news = status.loss() != before.loss() || before == ArbiterStatus::Unknown;
        is_news.then(|| match status.loss() {
            Some(cause) => NodeEvent::ArbiterLost {
                arbiter,
                cause,
                current: self.current(),
                behind_since_ms: if status == ArbiterStatus::Outdated {
                    behind_since_ms
                } else {
                    None
                },
            },
            None => NodeEvent::ArbiterAnswers { arbiter },
        })
    }
}
