//! Token buckets: rate limits that allow short bursts.

use std::{collections::VecDeque, time::Duration};

use super::DatagramError;
use crate::{
    crypto::{Opener, replay::ReplayError},
    identity::{BootId, Member},
    time::Instant,
};

/// Limits the answers to senders that have not proven that they are alive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bucket {
    /// Time in which one token is added.
    refill: Duration,
    burst: u32,
    left: u32,
    /// Refills are accounted for up to this time.
    counted: Instant,
}

impl Bucket {
    /// A full bucket.
    const fn new(refill: Duration, burst: u32, now: Instant) -> Self {
        Self {
            refill,
            burst,
            left: burst,
            counted: now,
        }
    }

    /// The limit for datagrams from all addresses that are not configured.
    pub(super) const fn for_unknown_senders(now: Instant) -> Self {
        Self::new(UNKNOWN_REFILL, UNKNOWN_BURST, now)
    }

    /// Takes one token. `false` if none is left.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let earned = now.since(self.counted).as_nanos() / self.refill.as_nanos().max(1);
        match u32::try_from(earned) {
            Ok(earned) if earned < self.burst - self.left => {
                self.left += earned;
                // Not `now`: frequent calls would then discard each partly earned token.
                self.counted += self.refill * earned;
            }
            _ => {
                self.left = self.burst;
                self.counted = now;
            }
        }
        let any = self.left > 0;
        self.left -= u32::from(any);
        any
    }
}

/// Limits the answers to link frames of one peer's unproven sessions on one link.
///
/// These frames are authentic, but an attacker can replay recorded ones. So each session has a
/// limit of its own, which no recording of another session uses up, and each frame is answered only
/// once.
#[derive(Clone, Debug)]
pub(super) struct Attempts {
    /// The oldest one is forgotten first. That refuses nothing: it gets a new limit with its next
    /// frame.
    sessions: VecDeque<Attempt>,
    /// The last proven session that has ended, and the highest packet number that it has used.
    past: Option<UsedNumbers>,
    /// For numbers that `past` has used. They are repeated by an attacker, or by a clone of that
    /// incarnation.
    repeats: Bucket,
}

/// The packet numbers that one session is known to have used.
#[derive(Clone, Copy, Debug)]
pub(super) struct UsedNumbers {
    pub(super) session: BootId,
    pub(super) highest: u64,
}

impl UsedNumbers {
    pub(super) fn contains(self, session: BootId, number: u64) -> bool {
        self.session == session && number <= self.highest
    }
}

/// The last authentic datagrams of one session, and its rate limit.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    session: BootId,
    /// The highest packet number.
    highest: u64,
    /// The lowest bit stands for `highest`, the next one for the number below it, and so on.
    seen: u64,
    limit: Bucket,
}

/// Number of sessions that are remembered.
const SESSIONS_MAX: usize = 64;

/// Limit on the answers to one unproven session: this many at once, and one more after each refill
/// time.
const ATTEMPT_BURST: u32 = 125;
const ATTEMPT_REFILL: Duration = Duration::from_millis(8);

/// The same limit for datagrams from all other addresses together. Their only use is to detect a
/// duplicate node id.
const UNKNOWN_BURST: u32 = 100;
const UNKNOWN_REFILL: Duration = Duration::from_millis(20);

/// Limit for [`Attempts::repeats`].
const REPEAT_BURST: u32 = 4;
const REPEAT_REFILL: Duration = Duration::from_millis(100);

impl Attempts {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            sessions: VecDeque::new(),
            past: None,
            repeats: Bucket::new(REPEAT_REFILL, REPEAT_BURST, now),
        }
    }

    /// Decides whether to handle an authentic link frame. `is_limited`: it asks for an answer, and
    /// does not prove that its sender is alive.
    ///
    /// # Errors
    /// If it is a replay, or the rate limit is exceeded.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        from: Member,
        number: u64,
        is_limited: bool,
    ) -> Result<(), DatagramError> {
        let Member { node, boot } = from;
        // A number of the ended session cannot simply be dropped as a replay. The sender may be a
        // restored snapshot, which needs an answer to learn that it must restart.
        let is_allowed = if self.has_used(boot, number) {
            self.repeats.take(now)
        } else {
            let attempt = self.entry(now, boot, number);
            if let Some(error) = attempt.objection(number) {
                return Err(DatagramError::Open {
                    node,
                    cause: error.into(),
                });
            }
            attempt.mark(number);
            !is_limited || attempt.limit.take(now)
        };
        if is_allowed {
            Ok(())
        } else {
            Err(DatagramError::Limited { node })
        }
    }

    fn entry(&mut self, now: Instant, session: BootId, number: u64) -> &mut Attempt {
        if let Some(at) = self.sessions.iter().position(|old| old.session == session) {
            return &mut self.sessions[at];
        }
        if self.sessions.len() == SESSIONS_MAX {
            self.sessions.pop_front();
        }
        self.sessions.push_back(Attempt {
            session,
            highest: number,
            seen: 0,
            limit: Bucket::new(ATTEMPT_REFILL, ATTEMPT_BURST, now),
        });
        self.sessions.back_mut().expect("one was just added")
    }

    /// Records the end of a proven session.
    pub(super) fn end_session(&mut self, opener: &Opener) {
        self.past = Some(UsedNumbers {
            session: opener.member().boot,
            highest: opener.highest(),
        });
    }

    /// Whether the last proven session has used this number.
    pub(super) fn has_used(&self, session: BootId, number: u64) -> bool {
        self.past.is_some_and(|past| past.contains(session, number))
    }
}

impl Attempt {
    /// Whether this datagram was opened before, or is so old that this is not known.
    fn objection(&self, number: u64) -> Option<ReplayError> {
        let highest = self.highest;
        match highest.checked_sub(number)? {
            64.. => Some(ReplayError::TooOld { number, highest }),
            age => (self.seen >> age & 1 == 1).then_some(ReplayError::Seen { number }),
        }
    }
    /// Records that the datagram with this number was seen.
    fn mark(&mut self, number: u64) {
        if let Some(ahead) = number.checked_sub(self.highest) {
            self.seen = if ahead < 64 { self.seen << ahead } else { 0 };
            self.highest = number;
        }
        let age = self.highest - number;
        self.seen |= if age < 64 { 1 << age } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_and_then_a_rate() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut bucket = Bucket::new(Duration::from_millis(10), 3, at(0));
        let taken = |bucket: &mut Bucket, ms| (0..10).filter(|_| bucket.take(at(ms))).count();
        assert_eq!(taken(&mut bucket, 0), 3);
        assert_eq!(taken(&mut bucket, 9), 0);
        assert_eq!(taken(&mut bucket, 10), 1);
        assert_eq!(taken(&mut bucket, 39), 2);
        assert_eq!(taken(&mut bucket, 40), 1);
        assert_eq!(taken(&mut bucket, 1_000_000), 3);
    }

    #[test]
    fn what_was_opened_is_known_in_any_order() {
        let boot = BootId(5);
        let mut opened = Attempt {
            session: boot,
            highest: 100,
            seen: 1,
            limit: Bucket::new(ATTEMPT_REFILL, ATTEMPT_BURST, Instant::ZERO),
        };
        for number in [103, 101, 40] {
            opened.mark(number);
        }
        let has = |numbers: &[u64]| {
            numbers
                .iter()
                .map(|number| opened.objection(*number).is_some())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            has(&[100, 101, 103, 40, 0]),
            [true; 5],
            "a number that is too old counts as opened"
        );
        assert_eq!(has(&[102, 99, 41, 104, u64::MAX]), [false; 5]);
        opened.mark(1 << 40);
        assert!(opened.objection(103).is_some());
        assert!(opened.objection((1 << 40) - 1).is_none());
    }
}
