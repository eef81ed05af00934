//! This node's calls to one other member, and the answers to them.

use super::schedule;
use crate::{identity::Member, ring::common::Common, time::Instant};

/// A member's promise to respect this node's quorum lease. The default has expired.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RollCallPromise {
    /// The time of the call. The member was in the ring then.
    pub called_at: Instant,
    /// The lease may count from this time.
    pub since: Instant,
}

/// Another member of the installed ring. All times are of this node's clock; zero means never.
#[derive(Debug)]
pub(super) struct Callee {
    pub(super) member: Member,
    /// The time of the last call to it.
    called: Instant,
    /// The number of calls since its last promise.
    calls: u32,
    /// The time of the last call that it has answered.
    answered: Instant,
    promise: RollCallPromise,
}

impl Callee {
    /// A member of a new ring. It keeps its promise from the ring `before`, because that has to
    /// bridge the time until all members have installed the new one.
    pub(super) fn new(member: Member, before: &[Self]) -> Self {
        let known = before.iter().find(|callee| callee.member == member);
        Self {
            member,
            called: Instant::ZERO,
            calls: 0,
            answered: known.map_or(Instant::ZERO, |known| known.answered),
            promise: known.map(|known| known.promise).unwrap_or_default(),
        }
    }

    pub(super) fn answered(&self) -> Instant {
        self.answered
    }

    pub(super) fn promise(&self) -> RollCallPromise {
        self.promise
    }

    /// Whether to call it now. A new promise would count from `available`, or later.
    pub(super) fn is_due(&self, common: &Common, available: Instant) -> bool {
        // One call may be lost. After two, the member is probably slow or gone, and more calls
        // would only add to the load of a large ring.
        let pacing = common.settings.pacing();
        if self.calls >= 2 && common.now < self.called + pacing.backoff(self.calls - 1) {
            return false;
        }
        let RollCallPromise { called_at, since } = self.promise;
        let interval = schedule::call_interval(common);
        let is_old = called_at <= common.now - interval;
        // Promises are backdated in steps, the rounds of `links::Stall` (not the rounds of calls).
        // After a step, a new promise extends the lease even if the last one is recent.
        is_old || since + interval <= available
    }

    pub(super) fn on_called(&mut self, now: Instant) {
        self.called = now;
        self.calls = self.calls.saturating_add(1);
    }

    /// Records an answer, and the start of its promise if it has one. Answers can arrive out of
    /// order, so an older one takes nothing back.
    pub(super) fn on_answer(&mut self, called_at: Instant, promised: Option<Instant>) {
        self.answered = called_at.max(self.answered);
        if let Some(since) = promised {
            self.calls = 0;
            self.promise.called_at = called_at.max(self.promise.called_at);
            self.promise.since = since.max(self.promise.since);
        }
    }

    /// Whether it was called in this absence of the token, and has not answered recently.
    pub(super) fn is_silent(&self, now: Instant, common: &Common) -> bool {
        // After an earlier silence, the next call to it may still be held back.
        let was_called = self.called >= common.visits.last;
        let recently = common.visits.last.max(now - schedule::away_after(common));
        was_called && self.answered <= recently
    }

    /// Whether it has answered neither the last call, nor any since `first`.
    pub(super) fn has_missed_calls(&self, first: Instant) -> bool {
        self.answered < first.min(self.called)
    }
}
