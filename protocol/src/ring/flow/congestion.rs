//! Congestion control: how many bytes a member may send in one visit of the token.
//!
//! The token passes through the same queues as the frames. So the time of a rotation is the time
//! without load plus the queueing delay that the ring has caused, wherever the slowest port is.
//! Each sender keeps that delay near [`QUEUE_DELAY`]:
//!
//! - After each rotation, the window is increased by an amount that is equal for all senders, so
//!   that their shares converge, and scaled by the ratio of the target time to the measured time.
//!   It at most doubles. The rule follows FAST TCP (Wei, Jin, Low and Hegde 2006). The token
//!   carries the time without load: senders with different targets would starve each other.
//! - A queue that is too short to cause that delay drops frames instead. A member that misses many
//!   marks the token, and the senders shrink their windows, and then let them grow by one frame in
//!   a rotation (RFC 9002, section 7.3).
//! - A window that is not used shrinks, because the path may have changed (RFC 7661).

use std::time::Duration;

use crate::{ring::common::FRAME_BYTES_USUAL, time::Instant, wire::Token};

/// The queueing delay that the ring may always cause. A message of another client waits that long
/// behind a stream. The value is the target of `CoDel` (RFC 8289).
const QUEUE_DELAY: Duration = Duration::from_millis(5);

/// Among distant members it may be this many of the shortest rotations, because a slow port may be
/// idle for one of them. If the path has become longer since, it is at least half a rotation.
const QUEUE_ROTATIONS: u32 = 4;

/// The delay is at most the token timeout divided by this.
const TIMEOUT_DIVISOR: u32 = 8;

/// The increase of all windows together is the frames of a rotation divided by this.
const INCREASE_DIVISOR: usize = 8;

/// The initial windows of all members together, in bytes. They take a third of a second at 1
/// Mbit/s.
const INITIAL_BYTES: usize = 40_000;

/// The smallest window: one full frame, or several short ones.
const WINDOW_MIN: usize = 1_200;

/// Loss means congestion if a member misses more than one in this many frames of a rotation, and at
/// least [`MISSED_MIN`].
const MISSED_ONE_IN: u64 = 8;
const MISSED_MIN: u64 = 3;

/// A loss is noticed up to two rotations after the frame was sent. So marks say nothing about a
/// smaller window for this many visits.
const RECOVERY_VISITS: u32 = 3;

/// The properties of the ring that may change while it is installed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub(crate) token_timeout: Duration,
    pub(crate) token_hold: Duration,
    /// The largest frame.
    pub(crate) frame_bytes: usize,
}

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
    /// [`Token::unloaded`] as of the last visit.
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

    /// Bytes that may follow the token in an accelerated ring: as many as the path has carried
    /// before. The token stays behind any increase, so that its delay shows at once.
    pub(crate) fn proven(&self) -> usize {
        self.sent_before
    }

    pub(crate) fn on_sent(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
    }

    pub(crate) fn on_forwarded(&mut self, now: Instant) {
        self.forwarded_at = now;
    }

    /// This node has missed so many of the `frames` of a rotation. If that means congestion, it
    /// marks the token for one rotation.
    pub(crate) fn report_loss(&self, token: &mut Token, missed: u64, frames: u64) {
        if missed >= MISSED_MIN && missed.saturating_mul(MISSED_ONE_IN) > frames {
            token.congestion = self.members;
        }
    }

    /// The token has arrived: adapts the window, and counts the token's mark down. A window of
    /// which less than half is used is halved once in each `token_hold`, down to its initial size.
    pub(crate) fn on_visit(&mut self, now: Instant, token: &mut Token, conditions: Conditions) {
        // The first member to get a new ring's token supplies the initial estimate.
        if token.shortest.is_zero() {
            token.shortest = self.base;
            token.unloaded = self.base;
        }
        // Only a window that is used shows what the path carries. An unused one decays to the
        // initial size, and may double again from there (RFC 7661).
        if self.sent >= self.window / 2 {
            self.validated_at = now;
        } else if now.since(self.validated_at) >= conditions.token_hold {
            self.window = self.window.min(initial(self.members).max(self.window / 2));
            self.threshold = usize::MAX;
            self.validated_at = now;
        }
        self.recovery = self.recovery.saturating_sub(1);
        // No member holds the token after another one has sent, so only then is the time that of a
        // rotation.
        if self.sent > 0 {
            self.latest = now.since(self.forwarded_at);
            let target = self.update_target(token, conditions);
            self.adapt(
                target,
                token.fcc as usize * FRAME_BYTES_USUAL
                    / INCREASE_DIVISOR
                    / usize::from(self.members.max(1)),
            );
            // A member has missed many frames. Shrink to 70 % of what was really sent: the window
            // may be much larger, and cutting that would not reduce the load.
            if token.congestion > 0 && self.recovery == 0 {
                self.window = self.window.min(self.sent * 7 / 10).max(WINDOW_MIN);
                self.threshold = self.window;
                self.recovery = RECOVERY_VISITS;
            }
        }
        token.congestion = token.congestion.min(self.members).saturating_sub(1);
        self.base = token.unloaded;
        self.sent_before = std::mem::take(&mut self.sent);
    }

    /// Enters the latest rotation into the token. Returns the time that a rotation should take.
    fn update_target(&self, token: &mut Token, conditions: Conditions) -> Duration {
        // The path may have become longer. That shows when all windows have shrunk to one frame.
        // This node has then sent at most one in each of its last two visits, and the ring at most
        // one for each member. Only such a rotation may raise the estimate.
        let is_unloaded = self.sent.max(self.sent_before)
            <= conditions.frame_bytes.max(FRAME_BYTES_USUAL)
            && token.fcc as usize
                <= usize::from(self.members) * conditions.frame_bytes.div_ceil(FRAME_BYTES_USUAL);
        token.shortest = token.shortest.min(self.latest);
        token.unloaded = if is_unloaded {
            self.latest
        } else {
            token.unloaded.min(self.latest)
        };
        let delay = QUEUE_DELAY
            .max(token.shortest * QUEUE_ROTATIONS)
            .max(token.unloaded / 2);
        token.unloaded + delay.min(conditions.token_timeout / TIMEOUT_DIVISOR)
    }

    /// Adapts the window to the latest rotation. `increase`: in bytes.
    fn adapt(&mut self, target: Duration, increase: usize) {
        let used = self.sent.min(self.window);
        let scale = |bytes: usize| {
            let scaled = bytes.saturating_add(increase) as u128 * target.as_nanos()
                / self.latest.as_nanos().max(1);
            usize::try_from(scaled).unwrap_or(usize::MAX)
        };
        let wanted = if self.latest > target {
            // A member that sends little keeps room for that: the delay is caused by others.
            scale(self.window.min(2 * used))
        } else {
            // Only half of the way, because other senders grow at the same time.
            self.window
                .max(scale(used).midpoint(used) + FRAME_BYTES_USUAL)
        };
        // Grow by one frame after a loss (congestion avoidance), and otherwise to at most twice
        // what was sent (slow start). This limit never shrinks the window.
        let most = if self.window >= self.threshold {
            used + FRAME_BYTES_USUAL
        } else {
            2 * self.sent
        };
        self.window = wanted.min(most.max(self.window)).max(WINDOW_MIN);
    }
}

fn initial(members: u8) -> usize {
    (INITIAL_BYTES / usize::from(members.max(1))).max(WINDOW_MIN)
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
        token: Token,
        frame_bytes: usize,
    }

    impl Sender {
        fn new(base: Duration) -> Self {
            Self {
                congestion: Congestion::new(Instant::ZERO, 4, base),
                now: Instant::ZERO,
                token: token(),
                frame_bytes: FRAME,
            }
        }

        /// Sends so many frames, and gets the token back after `took`, with this mark. Returns the
        /// mark that it leaves with.
        fn visit(&mut self, frames: usize, took: Duration, mark: u8) -> u8 {
            self.congestion.on_sent(frames * self.frame_bytes);
            self.congestion.on_forwarded(self.now);
            self.now += took;
            (self.token.fcc, self.token.congestion) =
                ((frames * self.frame_bytes / FRAME) as u32, mark);
            let conditions = Conditions {
                token_timeout: ms(1_000),
                token_hold: ms(180),
                frame_bytes: self.frame_bytes,
            };
            self.congestion
                .on_visit(self.now, &mut self.token, conditions);
            self.token.congestion
        }

        fn frames(&self) -> usize {
            self.congestion.room().div_ceil(self.frame_bytes)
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
        Token::first(RingId {
            seq: RingSeq(4),
            rep: NodeId::new(1).unwrap(),
            nonce: 0,
        })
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
        assert!((24..=29).contains(&sender.frames()), "{}", sender.frames());
    }

    #[test]
    fn a_path_that_has_become_longer_is_filled_again() {
        for frame_bytes in [FRAME, 6 * FRAME] {
            let mut sender = Sender {
                frame_bytes,
                ..Sender::new(ms(1))
            };
            sender.fill(10, ms(1), Duration::ZERO);
            sender.fill(40, ms(100), Duration::ZERO);
            assert!(
                sender.frames() >= 256,
                "{} of {frame_bytes} bytes",
                sender.frames()
            );
        }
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
            Sender::new(ms(1))
                .congestion
                .report_loss(&mut token, missed, frames);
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
