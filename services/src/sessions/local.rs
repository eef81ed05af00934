//! The sessions of this node's clients: their deadlines, and what they were told.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::{
    ClaimEnd, ClaimRequest, ClientProcess, Error, ErrorKind, Right, SessionCounts, SessionEvent,
    check_name,
};
use protocol::Instant;

use super::{
    claim::{ClaimKey, ClaimTerms, OrderedClaim, check_timeout, validity},
    holder_log::HolderChange,
    message::SessionMessage,
    quota::{Account, ClaimQuota},
};
use crate::node::{
    effect::{Effect, SessionId, SessionOpening},
    outbox::Outbox,
};

#[derive(Debug, Default)]
pub(super) struct LocalSessions {
    sessions: BTreeMap<SessionId, LocalSession>,
    /// By their numbers, from the request until the ring has delivered the release.
    claims: BTreeMap<u64, LocalClaim>,
    last_number: u64,
    quota: ClaimQuota,
    /// No deadline is earlier.
    next_check: Option<Instant>,
    granted: u64,
    lost: u64,
    /// What the present input has changed, for the history.
    changes: Vec<HolderChange>,
}

#[derive(Debug)]
struct LocalSession {
    process: ClientProcess,
    account: Account,
    owner: String,
    timeout_ms: u32,
    /// The time of its last request. The client cannot count a deadline from a later one.
    heard: Instant,
    /// When its waiting claims and registry entries end. Holders have deadlines of their own.
    expires: Instant,
    /// The stamp of the last renewal, unless that is confirmed.
    unconfirmed: Option<u64>,
    /// The numbers of the claims whose end it was not told, by its own ids.
    claims: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct LocalClaim {
    session: SessionId,
    /// What the client calls it.
    id: u64,
    account: Account,
    terms: Arc<ClaimTerms>,
    claimed: Instant,
    state: LocalState,
    /// A try-lock (`wait_ms` is 0): it waits for the ring, but for no other claim.
    is_attempt: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LocalState {
    /// It is refused at that time.
    Waiting {
        until: Instant,
    },
    /// The client may rely on it until then, even if the daemon ends its session.
    Held {
        until: Instant,
        token: u64,
    },
    Registered,
    /// The release is sent.
    Ending,
}

/// Requests of clients.
impl LocalSessions {
    pub(super) fn open(
        &mut self,
        now: Instant,
        id: SessionId,
        opening: SessionOpening,
        right: Option<Right>,
    ) -> Result<SessionEvent, Error> {
        let SessionOpening {
            process,
            user,
            query,
            ..
        } = opening;
        let owner = query.owner.unwrap_or_else(|| user.clone());
        let timeout_ms = query.timeout_ms.unwrap_or(api::SESSION_TIMEOUT_MS);
        check_name("owner", &owner)?;
        check_timeout(timeout_ms)?;
        check_right(right)?;
        let is_root = right == Some(Right::Own);
        if owner != user && !is_root {
            let text = format!("user {user:?} may not claim the names of {owner:?}: only root may");
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        let session = LocalSession {
            process,
            account: if is_root {
                Account::Root
            } else {
                Account::User(process.uid)
            },
            owner: owner.clone(),
            timeout_ms,
            heard: now,
            expires: now,
            unconfirmed: None,
            claims: BTreeMap::new(),
        };
        self.sessions.insert(id, session);
        let valid_ms = validity(timeout_ms).as_millis() as u32;
        Ok(SessionEvent::Opened { owner, valid_ms })
    }

    /// Sends a claim to the members.
    pub(super) fn claim(
        &mut self,
        now: Instant,
        unix_us: u64,
        id: SessionId,
        request: ClaimRequest,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        let Some(session) = self.sessions.get_mut(&id) else {
            return Ok(());
        };
        session.hear(now);
        let terms = Arc::new(ClaimTerms {
            key: ClaimKey {
                kind: request.kind,
                owner: session.owner.clone(),
                name: request.name,
            },
            value: request.value,
            pid: session.process.pid,
            timeout_ms: session.timeout_ms,
        });
        terms.check()?;
        self.quota.take(session.account, terms.bytes())?;
        self.last_number += 1;
        let number = self.last_number;
        session.claims.insert(request.id, number);
        let until = match request.wait_ms {
            None => Instant::NEVER,
            // It still waits for the ring, or a change of membership would skip a cron job.
            Some(0) => session.expires,
            Some(wait_ms) => now + Duration::from_millis(wait_ms),
        };
        let claim = LocalClaim {
            session: id,
            id: request.id,
            account: session.account,
            terms: Arc::clone(&terms),
            claimed: now,
            state: LocalState::Waiting { until },
            is_attempt: request.wait_ms == Some(0),
        };
        let due = until.min(session.expires);
        self.claims.insert(number, claim);
        self.check_at(due);
        // Registry entries share their name, so an earlier one is no reason to refuse.
        let may_queue = request.wait_ms != Some(0) || !terms.is_exclusive();
        SessionMessage::Claim {
            number,
            terms,
            may_queue,
            unix_us,
        }
        .send(out);
        Ok(())
    }

    /// The number of the claim that a client calls `id`.
    pub(super) fn number_of(&self, session: SessionId, id: u64) -> Option<u64> {
        self.sessions.get(&session)?.claims.get(&id).copied()
    }

    /// The client releases a claim, or closes its connection.
    pub(super) fn give_up(&mut self, now: Instant, number: u64, cause: ClaimEnd, out: &mut Outbox) {
        let is_late =
            matches!(self.claims[&number].state, LocalState::Held { until, .. } if until <= now);
        self.note_end(number, if is_late { ClaimEnd::TimedOut } else { cause });
        self.release(number, out);
    }

    /// Sends the release of a claim, once. The claim counts against the quota until that is
    /// delivered.
    fn release(&mut self, number: u64, out: &mut Outbox) {
        if let Some(claim) = self.claims.get_mut(&number)
            && claim.state != LocalState::Ending
        {
            claim.state = LocalState::Ending;
            SessionMessage::Release { number }.send(out);
        }
    }

    pub(super) fn renew(&mut self, now: Instant, id: SessionId, stamp: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.hear(now);
            session.unconfirmed = Some(stamp);
        }
    }

    /// The client has closed its connection, so it relies on nothing.
    pub(super) fn close(&mut self, now: Instant, id: SessionId, out: &mut Outbox) {
        for number in self.numbers_of(id) {
            self.give_up(now, number, ClaimEnd::Closed, out);
        }
        self.sessions.remove(&id);
    }

    fn numbers_of(&self, id: SessionId) -> Vec<u64> {
        let session = self.sessions.get(&id).into_iter();
        session.flat_map(|it| it.claims.values().copied()).collect()
    }

    /// The daemon ends a session. Its client may not know yet, so holders keep their deadlines.
    pub(super) fn abort(&mut self, id: SessionId, error: Error, cause: ClaimEnd, out: &mut Outbox) {
        for number in self.numbers_of(id) {
            self.note_end(number, cause);
        }
        let Some(session) = self.sessions.remove(&id) else {
            return;
        };
        for number in session.claims.into_values() {
            if !self.is_held(number) {
                self.release(number, out);
            }
        }
        out.effect(Effect::Session(id, SessionEvent::Ended { error }));
    }

    pub(super) fn processes(&self) -> Vec<(SessionId, ClientProcess)> {
        let sessions = self.sessions.iter();
        sessions
            .map(|(id, session)| (*id, session.process))
            .collect()
    }
}

/// Decisions of the ring, and time.
impl LocalSessions {
    /// Confirms the last renewal of a session, and moves the deadlines of its holders.
    pub(super) fn confirm(&mut self, now: Instant, id: SessionId, out: &mut Outbox) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let Some(stamp) = session.unconfirmed.take() else {
            return;
        };
        let deadline = session.deadline();
        let mut overdue = Vec::new();
        for number in session.claims.values() {
            match self.claims.get_mut(number).map(|claim| &mut claim.state) {
                // The other nodes may have handed it on.
                Some(LocalState::Held { until, .. }) if *until <= now => overdue.push(*number),
                Some(LocalState::Held { until, .. }) => *until = deadline,
                _ => {}
            }
        }
        for number in overdue {
            self.lose(number, missed_deadline(), ClaimEnd::TimedOut, out);
        }
        out.effect(Effect::Session(id, SessionEvent::Renewed { stamp }));
    }

    /// Tells a client that its claim is held, if it still waits. `token` is `None` for a registry
    /// entry, which needs no deadline because it excludes nobody.
    pub(super) fn grant(
        &mut self,
        now: Instant,
        number: u64,
        token: Option<u64>,
        out: &mut Outbox,
    ) {
        let Some(claim) = self.claims.get_mut(&number) else {
            return;
        };
        if !matches!(claim.state, LocalState::Waiting { .. }) {
            return;
        }
        let until = self.sessions[&claim.session].deadline();
        // The client has not renewed for so long that the lock would be expired when it is granted.
        if token.is_some() && until <= now {
            return self.lose(number, missed_deadline(), ClaimEnd::TimedOut, out);
        }
        let event = SessionEvent::Granted {
            id: claim.id,
            token,
        };
        out.effect(Effect::Session(claim.session, event));
        if let Some(token) = token {
            claim.state = LocalState::Held { until, token };
            self.changes.push(claim.change(token, None));
            self.granted += 1;
            self.check_at(until);
        } else {
            claim.state = LocalState::Registered;
        }
    }

    /// Tells the client that a waiting claim has failed. It is also released, because the members
    /// may have queued it, or may still do so.
    pub(super) fn refuse(
        &mut self,
        number: u64,
        error: Error,
        holder: Option<&OrderedClaim>,
        out: &mut Outbox,
    ) {
        let holder = holder.map(|holder| Box::new(holder.describe()));
        self.tell_end(
            number,
            |id| SessionEvent::Refused { id, error, holder },
            out,
        );
        self.release(number, out);
    }

    /// Notes the end of a claim for the history, if it is held. That of an aborted session is noted
    /// already.
    fn note_end(&mut self, number: u64, mut cause: ClaimEnd) {
        let claim = &self.claims[&number];
        if let LocalState::Held { token, .. } = claim.state
            && let Some(session) = self.sessions.get(&claim.session)
        {
            // A client whose renewals get no answer gives up by itself, just before its deadline.
            if session.unconfirmed.is_some()
                && (cause.is_voluntary() || cause == ClaimEnd::TimedOut)
            {
                cause = ClaimEnd::Unconfirmed;
            }
            self.changes.push(claim.change(token, Some(cause)));
        }
    }

    pub(super) fn take_changes(&mut self) -> Vec<HolderChange> {
        std::mem::take(&mut self.changes)
    }

    /// Takes a claim away from its client, tells the client why, and releases it.
    pub(super) fn lose(&mut self, number: u64, error: Error, cause: ClaimEnd, out: &mut Outbox) {
        self.note_end(number, cause);
        self.lost += 1;
        self.tell_end(number, |id| SessionEvent::Lost { id, error }, out);
        self.release(number, out);
    }

    /// The ring has delivered the release of a claim.
    pub(super) fn on_released(&mut self, number: u64, out: &mut Outbox) {
        self.tell_end(number, |id| SessionEvent::Released { id }, out);
        if let Some(claim) = self.claims.remove(&number) {
            self.quota.give_back(claim.account, claim.terms.bytes());
        }
    }

    /// Sends the last event of a claim, unless the client has had one. It may use the id again then.
    fn tell_end(&mut self, number: u64, event: impl FnOnce(u64) -> SessionEvent, out: &mut Outbox) {
        if let Some(claim) = self.claims.get(&number)
            && let Some(session) = self.sessions.get_mut(&claim.session)
            && session.claims.get(&claim.id) == Some(&number)
        {
            session.claims.remove(&claim.id);
            out.effect(Effect::Session(claim.session, event(claim.id)));
        }
    }

    /// The daemon was paused, so requests may wait in its sockets. That moves no holder's deadline.
    pub(super) fn handle_pause(&mut self, now: Instant, late: Duration) {
        for session in self.sessions.values_mut() {
            session.expires = (session.expires + late).min(now + session.timeout());
        }
    }

    /// Ends the claims whose deadline or session timeout has passed. Returns those that have waited
    /// as long as their clients allow, for the caller to [refuse](Self::refuse).
    pub(super) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) -> Vec<u64> {
        let mut impatient = Vec::new();
        if self.next_check.take_if(|at| *at <= now).is_none() {
            return impatient;
        }
        for number in self.claims.keys().copied().collect::<Vec<_>>() {
            let claim = &self.claims[&number];
            let expires = self
                .sessions
                .get(&claim.session)
                .map_or(now, |it| it.expires);
            match claim.state {
                LocalState::Ending => {}
                LocalState::Held { until, .. } if until > now => self.check_at(until),
                LocalState::Held { .. } => {
                    self.lose(number, missed_deadline(), ClaimEnd::TimedOut, out);
                }
                LocalState::Waiting { until } if until <= now => impatient.push(number),
                _ if expires <= now => {
                    let text = "the session has timed out: the client has not renewed it";
                    self.lose(
                        number,
                        Error::new(ErrorKind::Failed, text),
                        ClaimEnd::TimedOut,
                        out,
                    );
                }
                LocalState::Waiting { until } => self.check_at(until.min(expires)),
                LocalState::Registered => self.check_at(expires),
            }
        }
        impatient
    }

    /// Lets a claim with `wait_ms` 0 wait for the ring as long as its session lasts now. Returns
    /// whether it is such a claim, and has time left.
    pub(super) fn prolong_attempt(&mut self, now: Instant, number: u64) -> bool {
        let Some(claim) = self.claims.get_mut(&number) else {
            return false;
        };
        if !claim.is_attempt || !matches!(claim.state, LocalState::Waiting { .. }) {
            return false;
        }
        let until = self.sessions[&claim.session].expires;
        claim.state = LocalState::Waiting { until };
        self.check_at(until);
        now < until
    }

    /// Makes sure that `handle_timeout` looks at the claims again no later than `at`.
    fn check_at(&mut self, at: Instant) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_check
    }

    /// Whether a client may believe that it holds this lock or leadership.
    pub(super) fn is_held(&self, number: u64) -> bool {
        let claim = self.claims.get(&number);
        claim.is_some_and(|claim| matches!(claim.state, LocalState::Held { .. }))
    }

    pub(super) fn is_ending(&self, number: u64) -> bool {
        let claim = self.claims.get(&number);
        claim.is_some_and(|claim| claim.state == LocalState::Ending)
    }

    pub(super) fn key_of(&self, number: u64) -> &ClaimKey {
        &self.claims[&number].terms.key
    }

    pub(super) fn counts(&self) -> SessionCounts {
        let mut counts = SessionCounts {
            open: self.sessions.len(),
            granted: self.granted,
            lost: self.lost,
            ..SessionCounts::default()
        };
        for claim in self.claims.values() {
            match claim.state {
                LocalState::Waiting { .. } => counts.waiting += 1,
                LocalState::Held { .. } => counts.held += 1,
                LocalState::Registered => counts.entries += 1,
                LocalState::Ending => {}
            }
        }
        counts
    }
}

impl LocalClaim {
    fn change(&self, token: u64, end: Option<ClaimEnd>) -> HolderChange {
        HolderChange {
            terms: Arc::clone(&self.terms),
            token,
            claimed: self.claimed,
            end,
        }
    }
}

impl LocalSession {
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    fn hear(&mut self, now: Instant) {
        self.heard = now;
        self.expires = now + self.timeout();
    }

    /// The latest deadline that the client can derive from its requests so far.
    fn deadline(&self) -> Instant {
        self.heard + validity(self.timeout_ms)
    }
}

/// Whether a user with this right may have a session.
pub(super) fn check_right(right: Option<Right>) -> Result<(), Error> {
    if right >= Some(Right::Use) {
        return Ok(());
    }
    let text = "this user may not have a session: it lacks may = \"use\" in uidgid";
    Err(Error::new(ErrorKind::Forbidden, text))
}

fn missed_deadline() -> Error {
    let text = "the deadline has passed: the client has not renewed its session in time, or this \
                node could not confirm that";
    Error::new(ErrorKind::Failed, text)
}
