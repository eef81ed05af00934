//! The prober of one link: when it sends the next hello or ping, and why.
//!
//! | the link                                           | time between two probes, by default          |
//! |----------------------------------------------------|----------------------------------------------|
//! | is not connected                                   | 20 ms, doubling to 100 ms, later to 500 ms   |
//! | is checked, or this node was paused                | 20 ms, a few times                           |
//! | is silent                                          | 100 to 500 ms, shortest at both ends of the timeout |
//! | lacks an answer, or no token vouches for its peer  | the heartbeat interval, 100 ms               |
//! | is watched: it is new, or there is evidence against it | the same, and longer with many links     |
//! | has none of these reasons: heartbeats are suppressed | 500 ms for each link of this node, at least 1 s |
//! | the same, but it is redundant and has a `LinkPing` | at most a twelfth of corosync's token timeout |

use std::time::Duration;

use super::{frame::Challenge, health::Timeouts};
use crate::{pacing::PEER_SPACING, time::Instant};

/// Time between two probes that cannot wait for a heartbeat. So a lost one delays a start or a
/// failover only a little.
const RETRY: Duration = Duration::from_millis(20);

/// A link that seems to work is not examined more often than this: by a ping while heartbeats are
/// suppressed, by a comparison with the other links, or by a test of its path MTU because the ring
/// has lost frames.
pub const RECHECK: Duration = Duration::from_secs(1);

/// The time in which the losses of a link can be measured. A link is watched for this long.
pub const WATCHED: Duration = Duration::from_secs(5);

/// A peer whose answer is missing gets at least this many pings in one peer timeout.
const PINGS_MIN: u32 = 6;

/// The longest time between two probes without an answer, in heartbeats. A node that starts or
/// resumes sends probes itself, so this delays only networks that come back.
const SLOWEST_HEARTBEATS: u32 = 5;
/// After this many hellos, their interval grows beyond the heartbeat interval.
const HELLOS_QUICK: u32 = 100;
/// Pings over a silent link wait for this fraction (1/8) of the silence so far, or of the time that
/// is left.
const SILENT_SHARE: u32 = 8;

/// Every fourth hello is small. Without it, a peer behind a path whose MTU is too small looks like
/// one that is not running.
const SMALL_EVERY: u32 = 4;
/// Every fifth heartbeat tests the packet size in use.
const WIDE_EVERY: u32 = 5;
/// Quick heartbeats after a pause of this node. The peer may have ended the session, and each can
/// prove a new one.
const URGENT_BEATS: u32 = 5;

/// Schedules the probes of one link. It sends nothing itself.
#[derive(Debug)]
pub(super) struct Prober {
    /// When the next probe is due: if an answer is missing, if no token vouches for the peer, if the
    /// link is watched, and if heartbeats are suppressed.
    usual: Instant,
    unvouched: Instant,
    watched: Instant,
    suppressed: Instant,
    /// The same while the link is silent.
    silent: Option<Instant>,
    /// Time of the last heartbeat, and of the last one that has tested the packet size.
    last: Instant,
    last_wide: Instant,
    watched_until: Instant,
    /// Probes since the link was connected or disconnected.
    count: u32,
    /// Wait after the next hello.
    hello_wait: Duration,
    /// Heartbeats that still follow quickly.
    urgent: u32,
    check: Option<Check>,
}

/// What else is known about a link. The less it is, the more often the link is probed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Confidence {
    /// An answer is missing.
    Low,
    /// No token vouches for the peer.
    Unvouched,
    /// The token vouches for the peer, but there is evidence against the link.
    Doubted,
    /// The token vouches for the peer.
    High,
}

/// The intervals of heartbeats, which depend on the number of links.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The configured interval. The table at the top says when the others apply.
    heartbeat: Duration,
    urgent: Duration,
    usual: Duration,
    unvouched: Duration,
    pub(super) watched: Duration,
    suppressed: Duration,
}

/// A few quick pings that find out whether the peer answers over this link right now. The first
/// answer ends them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    /// An echo of this challenge or of a later one is an answer.
    first: Challenge,
    due: Instant,
    pings_left: u32,
    interval: Duration,
    /// The wait after the last ping.
    answer_timeout: Duration,
}

impl Pace {
    /// The pace of a node with this many connected links, and this many peers for which no token
    /// vouches.
    pub(super) fn new(timeouts: &Timeouts, links: usize, unvouched: usize) -> Self {
        let [links, unvouched] =
            [links, unvouched].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        let heartbeat = timeouts.heartbeat;
        let extra_time = timeouts.lag.extra_time();
        let spaced = heartbeat.max(PEER_SPACING * unvouched);
        let pause = timeouts.pacing.routine() + extra_time;
        // One lost ping must not end a session, however many peers there are.
        let usual = spaced.min(timeouts.silence / PINGS_MIN).max(heartbeat) + extra_time;
        Self {
            heartbeat,
            urgent: RETRY + timeouts.pacing.urgent(),
            usual,
            unvouched: spaced + pause,
            watched: heartbeat.max(PEER_SPACING * links) + pause * 2,
            suppressed: RECHECK.max(RECHECK * links / 2),
        }
    }

    /// The pace while the token vouches for a peer. If it stops, the first ping must not wait.
    pub(super) fn vouched(self) -> Self {
        Self {
            unvouched: self.usual,
            ..self
        }
    }

    /// The pace of a link that must not be idle for longer than this.
    pub(super) fn at_least_every(mut self, interval: Duration) -> Self {
        self.suppressed = self.suppressed.min(interval.max(self.watched));
        self
    }
}

impl Check {
    /// For a comparison of links. A path that loses every third datagram rarely loses four pings or
    /// their answers.
    pub(super) const fn thorough(now: Instant, first: Challenge, answer_timeout: Duration) -> Self {
        Self {
            first,
            due: now,
            pings_left: 4,
            interval: RETRY,
            answer_timeout,
        }
    }

    /// For a contest of two incarnations, which delays a restart: all of it takes `answer_timeout`.
    pub(super) fn quick(now: Instant, first: Challenge, answer_timeout: Duration) -> Self {
        Self {
            first,
            due: now,
            pings_left: 3,
            interval: answer_timeout / 3,
            answer_timeout: answer_timeout / 3,
        }
    }
}

impl Prober {
    /// The prober of a link that has just been connected or disconnected. Its first probe is due
    /// `at`. For a connected link, the caller then starts to [watch](Self::watch) it.
    pub(super) const fn new(at: Instant) -> Self {
        Self {
            usual: at,
            unvouched: at,
            watched: at,
            suppressed: at,
            silent: None,
            last: at,
            last_wide: Instant::ZERO,
            watched_until: Instant::ZERO,
            count: 0,
            hello_wait: RETRY,
            urgent: 0,
            check: None,
        }
    }

    /// When the next hello or heartbeat is due.
    ///
    /// The more reason there is to doubt the link, the shorter the interval; see the table at the
    /// top. Urgent heartbeats are scheduled in `usual`, so they override `confidence`.
    pub(super) fn next(&self, confidence: Confidence) -> Instant {
        self.silent.unwrap_or(match confidence {
            Confidence::High if self.urgent == 0 && self.last >= self.watched_until => {
                self.suppressed
            }
            Confidence::High | Confidence::Doubted if self.urgent == 0 => self.watched,
            Confidence::Unvouched if self.urgent == 0 => self.unvouched,
            _ => self.usual,
        })
    }

    /// The planned time from the last heartbeat to the next one, while an answer is missing. Unlike
    /// the time that has passed, it includes no pause of this node.
    pub(super) fn interval(&self) -> Duration {
        if self.urgent > 0 {
            return RETRY;
        }
        self.next(Confidence::Low).since(self.last)
    }

    /// Counts a hello, and plans the next one. Returns whether this one is small.
    pub(super) fn on_hello(
        &mut self,
        now: Instant,
        timeouts: &Timeouts,
        jitter: &mut Jitter,
    ) -> bool {
        let heartbeat = timeouts.heartbeat;
        self.count = self.count.wrapping_add(1);
        let pause = timeouts.pacing.routine() + timeouts.lag.extra_time() / 2;
        self.plan(now + jitter.around(self.hello_wait + pause));
        let most = if self.count > HELLOS_QUICK {
            heartbeat * SLOWEST_HEARTBEATS
        } else {
            heartbeat
        };
        self.hello_wait = (self.hello_wait * 2).min(most);
        self.count.is_multiple_of(SMALL_EVERY)
    }

    /// Counts a heartbeat, and plans the next one. `silence`: for how long nothing has arrived, and
    /// how much of the timeout is left. Returns the interval for which this heartbeat stands.
    ///
    /// The pings over a silent link speed up again towards the end of the timeout, so that a peer
    /// that returns just in time is heard in time.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Instant,
        pace: Pace,
        silence: [Duration; 2],
        jitter: &mut Jitter,
    ) -> Duration {
        self.count = self.count.wrapping_add(1);
        self.last = now;
        let wait = if self.urgent > 0 {
            pace.urgent
        } else {
            pace.usual
        };
        self.usual = now + jitter.around(wait);
        self.unvouched = self.usual + (pace.unvouched - pace.usual);
        self.watched = now + jitter.around(pace.watched);
        self.suppressed = now + jitter.around(pace.suppressed);
        let [past, left] = silence.map(|time| time / SILENT_SHARE);
        // Silent: for more than eight heartbeats. Urgent ones must not be slowed down.
        let is_silent = past > pace.heartbeat && self.urgent == 0;
        let slow = past
            .min(left)
            .min(pace.heartbeat * SLOWEST_HEARTBEATS)
            .max(pace.usual);
        self.silent = is_silent.then(|| now + jitter.around(slow));
        self.urgent = self.urgent.saturating_sub(1);
        if is_silent { slow } else { pace.usual }
    }

    /// Whether the last heartbeat tests the packet size in use. `answer_timeout`: how long an
    /// answer may take. If that is long, the path may be a slow one with a queue, and large pings
    /// become rare.
    pub(super) fn take_wide(&mut self, answer_timeout: Duration) -> bool {
        let is_wide = self.count.is_multiple_of(WIDE_EVERY)
            && self.last.since(self.last_wide) >= answer_timeout * WIDE_EVERY;
        if is_wide {
            self.last_wide = self.last;
        }
        is_wide
    }

    /// Whether nothing has arrived for a long time. Then one small ping at a time is enough.
    pub(super) const fn is_silent(&self) -> bool {
        self.silent.is_some()
    }

    /// Returns to the usual pace. Returns whether the link was silent.
    pub(super) fn end_silence(&mut self) -> bool {
        self.silent.take().is_some()
    }

    /// There is evidence against the link: it is watched for a while.
    pub(super) fn watch(&mut self, now: Instant) {
        self.watched_until = now + WATCHED;
    }

    /// The peer is reachable, or the network has just come back: the next hellos follow each other
    /// quickly. Peers that come up at the same time can then form a ring in one step.
    pub(super) fn hurry_hellos(&mut self, now: Instant, timeouts: &Timeouts) {
        // Only hellos that have already slowed down start their backoff again.
        if self.hello_wait >= timeouts.heartbeat {
            self.hello_wait = RETRY;
            self.plan(self.usual.min(now + RETRY + timeouts.pacing.routine()));
        }
        // Go below `HELLOS_QUICK` again, but keep the position in the cycle of small hellos.
        self.count %= SMALL_EVERY;
    }

    /// This node was paused, or has urgent news: the next probe is due now, and some heartbeats
    /// follow quickly.
    pub(super) fn resume(&mut self, now: Instant) {
        self.plan(now);
        self.urgent = URGENT_BEATS;
    }

    /// The next probe is due `at`, whatever is known about the link.
    pub(super) fn plan(&mut self, at: Instant) {
        self.usual = at;
        self.unvouched = at;
        self.watched = at;
        self.suppressed = at;
        self.silent = None;
    }

    /// Begins a check, in place of any other.
    pub(super) fn begin_check(&mut self, check: Check) {
        self.check = Some(check);
    }

    /// The next step of the check; `None` if there is no check, or it is over.
    pub(super) fn check_due(&self) -> Option<Instant> {
        self.check.map(|check| check.due)
    }

    /// Advances the check. `echoed`: the latest challenge that the peer has echoed. Returns whether
    /// to send a ping.
    pub(super) fn poll_check(&mut self, now: Instant, echoed: Challenge) -> bool {
        let Some(mut check) = self.check.take_if(|check| check.due <= now) else {
            return false;
        };
        if check.pings_left == 0 || echoed >= check.first {
            return false;
        }
        check.pings_left -= 1;
        check.due = now
            + if check.pings_left > 0 {
                check.interval
            } else {
                check.answer_timeout
            };
        self.check = Some(check);
        true
    }
}

/// Adds jitter to probes. Without it, nodes that started together would all send at the same time.
#[derive(Debug)]
pub(super) struct Jitter(u64);

impl Jitter {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// `wait`, randomly changed by at most ten percent.
    pub(super) fn around(&mut self, wait: Duration) -> Duration {
        wait * (900 + u32::try_from(self.next() % 201).unwrap_or(100)) / 1_000
    }

    pub(super) const fn next(&mut self) -> u64 {
        crate::random::next(&mut self.0)
    }
}
