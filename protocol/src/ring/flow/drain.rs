//! The wait for a queue of the ring's own frames.
//!
//! Congestion control cannot take back what is queued. If a path suddenly becomes much slower, a
//! whole window is ahead of the token, and ahead of the links' probes. The members behind the queue
//! then keep receiving new frames although the token is overdue. Neither a crash nor a long path
//! has that effect, because there the frames of a visit arrive together. These members say so in
//! the roll call. Meanwhile, no member gives up the token or a link to another member.
//!
//! In a large ring, overloaded machines are such a queue, too: the work that the token brings to
//! each of them can add up to more than its timeout. A member that gets the token very late says so.
//!
//! The wait only postpones the end of a ring, so quorum leases are as safe as without it.

use tracing::warn;

use crate::{
    mutant,
    ring::{common::Common, timers::Timer},
    time::Instant,
};

/// The longest wait, in token timeouts. A queue of 1.5 MB takes 12 s at 1 Mbit/s.
const TIMEOUTS_MAX: u32 = 16;

/// Frames come from a queue if they are spread over the token timeout divided by this.
const SPREAD_DIVISOR: u32 = 8;

/// A sign of the queue is reported, and a late answer is one, at the token timeout divided by this.
const SIGN_DIVISOR: u32 = 4;

/// What one member of an installed ring knows of such a queue.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// When the token is overdue, and the first new frame since then.
    overdue: Instant,
    first: Option<Instant>,
    /// Until then, this node reports the queue. It never repeats the reports of others, which would
    /// then not end.
    reports_until: Instant,
    /// The last visit of the token before the wait, and the end of the wait.
    began: Instant,
    until: Instant,
}

impl Drain {
    /// The token has arrived, and will be overdue at that time.
    pub(crate) fn on_visit(&mut self, common: &mut Common, overdue: Instant) {
        // In a large ring, a token that took half its timeout shows overloaded members. Tell the
        // others, who still wait for it, so that they do not declare it lost.
        let absence = common.now.since(common.visits.last);
        let is_first_visit = self.overdue == Instant::ZERO;
        let mut is_slow = !is_first_visit && absence >= common.token_timeout() / 2;
        if mutant!(SlowTokenLost) {
            is_slow = false;
        }
        if is_slow && common.settings.pacing().is_large() {
            self.on_sign(common);
        }
        self.overdue = overdue;
        self.first = None;
    }

    /// A frame of the ring has arrived for the first time. It is a sign of a queue if the token is
    /// overdue, and new frames have kept arriving for a while since then.
    pub(crate) fn on_new_frame(&mut self, common: &mut Common) {
        let now = common.now;
        if now >= self.overdue
            && now.since(*self.first.get_or_insert(now)) >= common.token_timeout() / SPREAD_DIVISOR
        {
            self.on_sign(common);
        }
    }

    /// The call that was sent at this time is answered. Calls and probes pile up behind the frames,
    /// and delay the next token. A late answer begins no wait, because it may as well come from a
    /// path that is too long.
    pub(crate) fn on_answer(&mut self, common: &mut Common, called_at: Instant) {
        if self.is_awaited(common.now)
            && common.now.since(called_at) >= common.token_timeout() / SIGN_DIVISOR
        {
            self.on_sign(common);
        }
    }

    /// This node has seen evidence of a queue itself: it waits, and reports that in the roll call.
    fn on_sign(&mut self, common: &mut Common) {
        self.reports_until = common.now + common.token_timeout() / SIGN_DIVISOR;
        self.wait(common);
    }

    /// A member has seen a sign of the queue just now: the token timeout begins again.
    pub(crate) fn wait(&mut self, common: &mut Common) {
        let timeout = common.token_timeout();
        // A new wait needs a visit of the token since the last one began. Otherwise further reports
        // could restart the limit, and keep a ring without a token for ever.
        if !self.is_awaited(common.now) && self.began != common.visits.last {
            self.began = common.visits.last;
            warn!(
                wait_max_ms = (timeout * TIMEOUTS_MAX).as_millis(),
                "the token is overdue while earlier messages still arrive: waiting for them; \
                 check the speed and load of the links and machines"
            );
        }
        self.until = (common.now + timeout).min(self.began + timeout * TIMEOUTS_MAX);
        common.timers.postpone(Timer::TokenLoss, self.until);
    }

    /// Whether this node tells the others of the queue.
    pub(crate) fn is_reported(&self, now: Instant) -> bool {
        now < self.reports_until
    }

    pub(crate) fn is_awaited(&self, now: Instant) -> bool {
        now < self.until
    }
}
