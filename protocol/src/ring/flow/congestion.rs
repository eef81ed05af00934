//! Congestion control: how many bytes a member may send in one visit of the token.
//!
//! The token passes through the same queues as the frames. So the time of a rotation is the time without load plus the queueing
//! delay that the ring has caused, wherever the slowest port is. Each sender keeps that delay near [`QUEUE_DELAY`]:
//!
//! - After each rotation, the window is scaled by the ratio of the target time to the measured time. If it grows, one frame
//!   is added, so that the shares of several senders converge, and it at most doubles. The rule follows FAST TCP (Wei, Jin, Low and Hegde 2006).
//! - A queue that is too short to cause that delay drops frames instead. A member that misses many marks the token, and the
//!   senders shrink their windows, and then let them grow by one frame in a rotation (RFC 9002, section 7.3).
//! - A window that is not used shrinks, because the path may have changed (RFC 7661).

use std::time::Duration;

use crate::{ring::common::FRAME_BYTES_USUAL, time::Instant, wire::Token};

/// The queueing delay that the ring may always cause. A message of another client waits that long behind a stream. The value is
/// the target of `CoDel` (RFC 8289).
const QUEUE_DELAY: Duration = Duration::from_millis(5);

/// Among distant members it may be this many of the shortest rotations, because a slow port may be idle for one of them. If the path
/// has become longer since, it is at least half a rotation.
const QUEUE_ROTATIONS: u32 = 4;

/// The delay is at most the token timeout divided by this.
const TIMEOUT_DIVISOR: u32 = 8;

/// The initial windows of all members together, in bytes. They take a third of a second at 1 Mbit/s.
const INITIAL_BYTES: usize = 40_000;

/// Loss means congestion if a member misses more than one in this many frames of a rotation, and at least [`MISSED_MIN`].
const MISSED_ONE_IN: u64 = 8;
const MISSED_MIN: u64 = 3;

/// A loss is noticed up to two rotations after the frame was sent. So marks say nothing about a smaller window for this many visits.
const RECOVERY_VISITS: u32 = 3;

/// The congestion window of one member of one ring.
#[derive(Debug)]
pub(crate) struct Congestion {
    members: u8,
    /// Bytes that a visit may send. The frame that exceeds them is the last one.
    window: usize,
    /// From this size on, the window grows by one frame in a rotation.
    threshold: usize,
    /// Bytes sent in the current visit, or in the last one.
    sent: usize,
    /// Bytes sent in the visit before.
    sent_before: usize,
    forwarded_at: Instant,
    /// When at least half of the window was last used, or when it last shrank for that reason.
    validated_at: Instant,
    /// The shortest rotation of this ring.
    shortest: Duration,
    /// The time of a rotation without load: the shortest one since the members last sent only single frames.
    base: Duration,
    /// The time of the last rotation that followed a frame of this node.
    latest: Duration,
    /// Visits that are left until a mark counts again.
    recovery: u32,
}

impl Congestion {
    /// `base`: the shortest rotation while the ring was formed.
    pub(crate) fn new(now: Instant, members: usize, base: Duration) -> Self {
        let members = u8::try_from(members).unwrap_or(u8::MAX);
        Self {
            members,
            window: initial(members),
            threshold: usize::MAX,
            sent: 0,
            sent_before: 0,
            forwarded_at: now,
            validated_at: now,
            shortest: base,
            base,
            latest: base,
            recovery: 0,
        }
    }

    /// The time of a rotation without load.
    pub(crate) fn rotation(&self) -> Duration {
        self.base
    }

    /// The time of a rotation under the latest load.
    pub(crate) fn latest_rotation(&self) -> Duration {
        self.latest
    }

    /// Bytes that the current visit may still send.
    pub(crate) fn room(&self) -> usize {
        self.window.saturating_sub(self.sent)
    }

    /// Bytes that may follow the token in an accelerated ring: as many as the path has carried before. The token stays behind any
    /// increase, so that its delay shows at once.
    pub(crate) fn proven(&self) -> usize {
        self.sent_before
    }

    pub(crate) fn on_sent(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
    }

    pub(crate) fn on_forwarded(&mut self, now: Instant) {
        self.forwarded_at = now;
    }

    /// This node has missed so many of the `frames` of a rotation. If that means congestion, it marks the token for one rotation.
    pub(crate) fn report_loss(&self, token: &mut Token, missed: u64, frames: u64) {
        if missed >= MISSED_MIN && missed.saturating_mul(MISSED_ONE_IN) > frames {
            token.congestion = self.members;
        }
    }

    /// The token has arrived: adapts the window, and counts the token's mark down. `timeout`: the token timeout. An unused window
    /// is halved after each `idle`.
    pub(crate) fn on_visit(&mut self, now: Instant, token: &mut Token, timeout: Duration, idle: Duration) {
        if self.sent >= self.window / 2 {
            self.validated_at = now;
        } else if now.since(self.validated_at) >= idle {
            self.window = self.window.min(initial(self.members).max(self.window / 2));
            (self.threshold, self.validated_at) = (usize::MAX, now);
        }
        self.recovery = self.recovery.saturating_sub(1);
        // No member holds the token after another one has sent, so only then is the time that of a rotation.
        if self.sent > 0 {
            let took = now.since(self.forwarded_at);
            (self.latest, self.shortest) = (took, self.shortest.min(took));
            // The path may have become longer. That shows when all windows have shrunk to their minimum.
            let is_unloaded =
                self.sent.max(self.sent_before) <= FRAME_BYTES_USUAL && token.fcc <= u32::from(self.members);
            self.base = if is_unloaded { took } else { self.base.min(took) };
            self.on_rotation(
                took,
                self.base
                    + QUEUE_DELAY
                        .max(self.shortest * QUEUE_ROTATIONS)
                        .max(self.base / 2)
                        .min(timeout / TIMEOUT_DIVISOR),
            );
            if token.congestion > 0 && self.recovery == 0 {
                self.window = self.window.min(self.sent * 7 / 10).max(1);
                (self.threshold, self.recovery) = (self.window, RECOVERY_VISITS);
            }
        }
        token.congestion = token.congestion.min(self.members).saturating_sub(1);
        self.sent_before = std::mem::take(&mut self.sent);
    }

    fn on_rotation(&mut self, took: Duration, target: Duration) {
        let used = self.sent.min(self.window);
        let scale = |bytes: usize| {
            usize::try_from(bytes as u128 * target.as_nanos() / took.as_nanos().max(1)).unwrap_or(usize::MAX)
        };
        if took > target {
            // A member that sends little keeps room for that: the delay is caused by others.
            self.window = scale(self.window.min(2 * used)).max(1);
        } else if self.window >= self.threshold {
            self.window = self.window.max(used + FRAME_BYTES_USUAL);
        } else {
            // Only half of the way, because other senders grow at the same time.
            self.window =
                self.window.max((scale(used).midpoint(used) + FRAME_BYTES_USUAL).min(2 * self.sent));
        }
    }
}

fn initial(members: u8) -> usize {
    INITIAL_BYTES / usize::from(members.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identity::NodeId,
        ring_id::{RingId, RingSeq},
    };

    const FRAME: usize = FRAME_BYTES_USUAL;

    /// One of four members, on a path with this rotation time without load.
    struct Sender {
        congestion: Congestion,
        now: Instant,
    }

    impl Sender {
        fn new(base: Duration) -> Self {
            Self { congestion: Congestion::new(Instant::ZERO, 4, base), now: Instant::ZERO }
        }

        /// Sends so many frames, and gets the token back after `took`, with this mark. Returns the mark that it leaves with.
        fn visit(&mut self, frames: usize, took: Duration, mark: u8) -> u8 {
            self.congestion.on_sent(frames * FRAME);
            self.congestion.on_forwarded(self.now);
            self.now += took;
            let mut token = Token { fcc: frames as u32, congestion: mark, ..token() };
            self.congestion.on_visit(self.now, &mut token, ms(1_000), ms(180));
            token.congestion
        }

        fn frames(&self) -> usize {
            self.congestion.room().div_ceil(FRAME)
        }

        /// Fills the window in so many visits. Each frame adds this time to the rotation.
        fn fill(&mut self, visits: u32, base: Duration, each: Duration) {
            for _ in 0..visits {
                let frames = self.frames().min(256);
                self.visit(frames, base + each * frames as u32, 0);
            }
        }
    }

    fn token() -> Token {
        Token::first(RingId { seq: RingSeq(4), rep: NodeId::new(1).unwrap(), nonce: 0 })
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_window_settles_where_the_queue_has_the_target_delay() {
        let mut sender = Sender::new(ms(1));
        sender.fill(3, ms(1), Duration::ZERO);
        assert_eq!(sender.frames(), 56, "it doubles on a free path");
        sender.fill(20, ms(1), ms(1) / 5);
        assert!((24..=28).contains(&sender.frames()), "{}", sender.frames());
    }

    #[test]
    fn a_path_that_has_become_longer_is_filled_again() {
        let mut sender = Sender::new(ms(1));
        sender.fill(10, ms(1), Duration::ZERO);
        sender.fill(40, ms(100), Duration::ZERO);
        assert!(sender.frames() >= 256, "{}", sender.frames());
    }

    #[test]
    fn one_loss_shrinks_the_window_once_and_it_grows_slowly_afterwards() {
        let mut sender = Sender::new(ms(1));
        sender.fill(5, ms(1), Duration::ZERO);
        assert_eq!(sender.visit(100, ms(1), 3), 2);
        assert_eq!(sender.frames(), 70);
        sender.visit(70, ms(1), 3);
        sender.fill(9, ms(1), Duration::ZERO);
        assert_eq!(sender.frames(), 80);
    }

    #[test]
    fn only_many_missing_frames_mark_the_token() {
        let marks = [(2, 2), (12, 100), (13, 100)].map(|(missed, frames)| {
            let mut token = token();
            Sender::new(ms(1)).congestion.report_loss(&mut token, missed, frames);
            token.congestion
        });
        assert_eq!(marks, [0, 0, 4]);
    }

    #[test]
    fn an_unused_window_returns_to_its_initial_size() {
        let mut sender = Sender::new(ms(1));
        sender.fill(10, ms(1), Duration::ZERO);
        (0..7).for_each(|_| _ = sender.visit(0, ms(180), 0));
        assert_eq!(sender.frames(), 7);
    }
}
