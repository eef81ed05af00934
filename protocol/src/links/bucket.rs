//! Token buckets: rate limits that allow short bursts.

use std::time::Duration;

use super::DatagramError;
use crate::{
    crypto::{Header, Opener, replay::ReplayError},
    identity::BootId,
    time::Instant,
};

/// Limits expensive work for senders that are not authenticated.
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
        Self { refill, burst, left: burst, counted: now }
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

/// Limits the attempts to open datagrams of one peer's unproven sessions on one link. Each attempt costs a key derivation.
///
/// Forged datagrams get no attempt, because they lack a header MAC. But an attacker can replay recorded ones. So sessions
/// are divided into groups with a bucket each: recordings of earlier sessions almost never use up the attempts of a new one.
/// A replay of a datagram that was already opened costs nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempts {
    groups: [Group; GROUPS],
    /// The last proven session that has ended, and the highest packet number that it has used.
    past: Option<(BootId, u64)>,
    /// For numbers that `past` has used. They are repeated by an attacker, or by a clone of that incarnation.
    repeats: Bucket,
}

#[derive(Clone, Copy, Debug)]
struct Group {
    bucket: Bucket,
    opened: Option<Opened>,
}

/// The last authentic datagrams of one session.
#[derive(Clone, Copy, Debug)]
struct Opened {
    session: BootId,
    /// The highest packet number.
    highest: u64,
    /// The lowest bit stands for `highest`, the next one for the number below it, and so on.
    seen: u64,
}

/// Number of groups of sessions.
const GROUPS: usize = 8;

/// Limit on attempts to open datagrams that claim to be from an unproven session of one peer on one link: this many at
/// once, and one more every millisecond. An attempt costs a few microseconds. So a flood of recorded datagrams from a peer's
/// address costs less than a hundredth of a core. Forged ones cost no attempt.
const ATTEMPT_BURST: u32 = 1_000;
const ATTEMPT_REFILL: Duration = Duration::from_millis(1);

/// The same limit for datagrams from all other addresses together. Their only use is to detect a duplicate node id.
const UNKNOWN_BURST: u32 = 100;
const UNKNOWN_REFILL: Duration = Duration::from_millis(20);

/// Limit for [`Attempts::repeats`].
const REPEAT_BURST: u32 = 4;
const REPEAT_REFILL: Duration = Duration::from_millis(100);

impl Attempts {
    /// As many attempts for all groups together as [`ATTEMPT_BURST`] allows.
    pub(super) fn new(now: Instant) -> Self {
        let parts = GROUPS as u32;
        let group =
            Group { bucket: Bucket::new(ATTEMPT_REFILL * parts, ATTEMPT_BURST / parts, now), opened: None };
        let repeats = Bucket::new(REPEAT_REFILL, REPEAT_BURST, now);
        Self { groups: [group; GROUPS], past: None, repeats }
    }

    /// Decides whether to open a datagram with this header.
    ///
    /// # Errors
    /// If it is a replay, or the rate limit is exceeded.
    pub(super) fn admit(&mut self, now: Instant, header: &Header) -> Result<(), DatagramError> {
        let Header { sender: node, session, number, .. } = *header;
        let is_past = self.has_used(session, number);
        let group = &mut self.groups[group_of(session)];
        let error = group.opened.and_then(|opened| opened.objection(session, number));
        if let Some(error) = error.filter(|_| !is_past) {
            return Err(DatagramError::Open { node, cause: error.into() });
        }
        let bucket = if is_past { &mut self.repeats } else { &mut group.bucket };
        if bucket.take(now) { Ok(()) } else { Err(DatagramError::Limited { node }) }
    }

    /// Records that a datagram of an unproven session was authentic.
    pub(super) fn on_opened(&mut self, session: BootId, number: u64) {
        let group = &mut self.groups[group_of(session)];
        let opened = group.opened.filter(|opened| opened.session == session);
        group.opened = Some(opened.unwrap_or(Opened { session, highest: number, seen: 0 }).with(number));
    }

    /// Records the end of a proven session.
    pub(super) fn end_session(&mut self, opener: &Opener) {
        self.past = Some((opener.member().boot, opener.highest()));
    }

    /// Whether the last proven session has used this number.
    pub(super) fn has_used(&self, session: BootId, number: u64) -> bool {
        self.past.is_some_and(|(boot, highest)| boot == session && number <= highest)
    }
}

impl Opened {
    /// Whether this datagram was opened before, or is so old that this is not known.
    fn objection(&self, session: BootId, number: u64) -> Option<ReplayError> {
        let highest = self.highest;
        match highest.checked_sub(number).filter(|_| session == self.session)? {
            64.. => Some(ReplayError::TooOld { number, highest }),
            age => (self.seen >> age & 1 == 1).then_some(ReplayError::Seen { number }),
        }
    }

    fn with(mut self, number: u64) -> Self {
        if let Some(ahead) = number.checked_sub(self.highest) {
            self.seen = if ahead < 64 { self.seen << ahead } else { 0 };
            self.highest = number;
        }
        let age = self.highest - number;
        self.seen |= if age < 64 { 1 << age } else { 0 };
        self
    }
}

/// The index of a session's group. Sessions have random numbers.
const fn group_of(session: BootId) -> usize {
    (session.0 % GROUPS as u64) as usize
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
        let mut opened = Opened { session: boot, highest: 100, seen: 1 };
        for number in [103, 101, 40] {
            opened = opened.with(number);
        }
        let has = |numbers: &[u64]| {
            numbers.iter().map(|number| opened.objection(boot, *number).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(has(&[100, 101, 103, 40, 0]), [true; 5], "a number that is too old counts as opened");
        assert_eq!(has(&[102, 99, 41, 104, u64::MAX]), [false; 5]);
        assert!(opened.objection(BootId(6), 100).is_none());
        assert!(opened.with(1 << 40).objection(boot, 103).is_some());
        assert!(opened.with(1 << 40).objection(boot, (1 << 40) - 1).is_none());
    }
}
