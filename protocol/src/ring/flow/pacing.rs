//! Pacing: when queued messages are sent, and when the token moves.
//!
//! 1. **Messages are sent as soon as the token is here.** If clients stream, they are read once in
//!    [`BATCH_INTERVAL`], so that their messages share frames and visits.
//! 2. **The token is held by the only member that sends**, because the next message probably comes
//!    from there. It circulates after each message, because the sender gets that back only when all
//!    members have it. During a stream it is held for one rotation time, at full speed for up to
//!    [`HOLD_FULL_SPEED`], and in an idle ring for `token_hold`.
//! 3. **The token moves when another member needs it**: one that sends, lacks a frame, waits for a
//!    stable frame or a receipt, or has requested it. Distant members that take turns need it all the
//!    time, because a request would take longer than the circulating token. Such a member only keeps
//!    it for [`ANSWER_MAX`] when its clients get their messages back, because their next ones would
//!    otherwise just miss it.

use std::time::Duration;

use crate::{identity::NodeId, time::Instant, wire::Seq};

/// The time between two reads of clients that stream. A wake-up and a datagram cost far more CPU
/// time than a small message.
pub const BATCH_INTERVAL: Duration = Duration::from_micros(250);

/// A stream has ended if its messages have come one by one for this long. In a shorter gap, its
/// client may only wait for a CPU.
const STREAM_GAP: Duration = Duration::from_millis(3);

/// A sender that streams holds the token for one rotation time, or this long. Its messages come back
/// later by the hold, but more rotations would cost more packets than the messages do.
const HOLD_MIN: Duration = Duration::from_millis(1);

/// Each message of a stream earns this much hold, so only one of over 60,000 a second outlasts
/// [`HOLD_MIN`]. Such a stream is limited by the CPU, of which a rotation in each millisecond takes a
/// sixth.
const HOLD_PER_MESSAGE: Duration = Duration::from_micros(16);

/// The most that messages can earn.
const HOLD_FULL_SPEED: Duration = Duration::from_millis(5);

/// How long the token waits for the next message of a client that has just got its last one back. It
/// is a quarter of [`HOP_DISTANT`], which bounds the cost if no client answers.
const ANSWER_MAX: Duration = Duration::from_micros(250);

/// Members are distant if a hop takes at least this long. Then a circulating token costs little CPU
/// time.
const HOP_DISTANT: Duration = Duration::from_millis(1);

/// Members take turns for this many rotations after the sender has changed. The number is
/// corosync's default of `seqno_unchanged_const`. Each further visit in which the same member sends
/// halves the rest.
const TURN_ROTATIONS: u32 = 30;

/// What a member knows about who sends, and how.
#[derive(Debug)]
pub(crate) struct Pacer {
    me: NodeId,
    /// When the token last arrived.
    came_at: Instant,
    /// Other members had sequenced frames since the visit before.
    others_sent: bool,
    /// This node has sequenced frames in the current visit, or in the last one.
    has_sent: bool,
    /// It has sequenced frames in the visit before that, so they come back now.
    had_sent: bool,
    /// A message was queued since this node last sequenced frames.
    has_queued: bool,
    /// The messages that were queued since the token was forwarded.
    queued: u32,
    /// When the last message was queued.
    queued_at: Instant,
    /// Until then, the clients here do not wait for one message before they send the next.
    streams_until: Instant,
    last: LastFrame,
    /// The token's sequence number when it was forwarded.
    forwarded: Seq,
    /// Other members that have sent since.
    senders: u32,
    /// Visits that are left until members no longer count as taking turns.
    turn_visits: u32,
}

/// The frame with the highest sequence number that is here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastFrame {
    pub(crate) seq: Seq,
    pub(crate) sender: NodeId,
}

/// What the token and the ring show at the moment of a decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    /// The token's sequence number.
    pub(crate) seq: Seq,
    /// A member lacks a frame, waits for a safe message or a receipt, has more than it could send,
    /// or has requested the token.
    pub(crate) is_wanted: bool,
    /// All members are known to have all frames, and no frame was sequenced for
    /// `seqno_unchanged_const` rotations.
    pub(crate) is_idle: bool,
    /// The time of a rotation without load.
    pub(crate) rotation: Duration,
    /// Hops in a rotation.
    pub(crate) members: u32,
    /// The longest hold.
    pub(crate) hold: Duration,
}

impl Pacer {
    /// `last`: the last frame of the ring and its sender; before the first frame, the
    /// representative.
    pub(crate) fn new(now: Instant, me: NodeId, last: LastFrame) -> Self {
        Self {
            me,
            came_at: now,
            others_sent: false,
            has_sent: false,
            had_sent: false,
            has_queued: false,
            queued: 0,
            queued_at: now,
            streams_until: now,
            last,
            forwarded: Seq(0),
            senders: 0,
            turn_visits: 0,
        }
    }

    /// Whether the clients are read in batches (rule 1).
    pub(crate) fn is_streaming(&self, now: Instant) -> bool {
        now < self.streams_until
    }

    /// Whether the sender has changed in the last few rotations.
    pub(crate) fn has_several_senders(&self) -> bool {
        self.turn_visits > 0
    }

    /// When this node forwards the token (rules 2 and 3). It has sent what it may.
    pub(crate) fn forwards_at(&self, now: Instant, situation: &Situation) -> Instant {
        let Situation {
            seq,
            is_wanted,
            is_idle,
            rotation,
            members,
            hold,
        } = *situation;
        let is_distant = rotation >= HOP_DISTANT * members;
        let take_turns = self.turn_visits > 0 && is_distant;
        let is_only_sender = self.sent_last(seq) && !self.others_sent && !take_turns;
        let answered_by = self.came_at + ANSWER_MAX;
        if is_distant && self.had_sent && !self.has_sent && now < answered_by {
            answered_by
        } else if is_wanted || !is_only_sender {
            now
        } else if self.has_sent {
            // A client that has stopped sending may wait for its messages, which need a rotation.
            let silent = self.queued_at + rotation.max(BATCH_INTERVAL * 2);
            let stream_ends = silent.min(self.streams_until).max(now);
            let earned = (HOLD_PER_MESSAGE * self.queued).clamp(HOLD_MIN, HOLD_FULL_SPEED);
            stream_ends.min(self.came_at + rotation.max(earned).min(hold))
        } else if is_idle {
            self.came_at + hold
        } else {
            now
        }
    }

    /// The member that may be holding the token, which is not here. `None`: it is on its way.
    ///
    /// A member holds it only if no other one has sent since its previous visit. So after this node
    /// has sent, none does, and otherwise only the last sender or the next one.
    pub(crate) fn holder(&self) -> Option<NodeId> {
        Some(self.last.sender).filter(|&node| node != self.me && !self.has_sent && self.senders < 2)
    }

    /// The last frame that is here, and its sender.
    pub(crate) fn last(&self) -> LastFrame {
        self.last
    }

    /// Whether the frame at `seq` is the last one, and this node has sent it.
    pub(crate) fn sent_last(&self, seq: Seq) -> bool {
        self.last.seq == seq && self.last.sender == self.me
    }

    pub(crate) fn has_sent(&self) -> bool {
        self.has_sent
    }

    pub(crate) fn others_sent(&self) -> bool {
        self.others_sent
    }

    /// A message was queued.
    pub(crate) fn on_queued(&mut self, now: Instant) {
        self.queued = self.queued.saturating_add(1);
        self.queued_at = now;
        // A second message before the first was sequenced: the clients do not wait for each
        // delivery, so treat them as a stream.
        if std::mem::replace(&mut self.has_queued, true) {
            self.expect_more(now);
        }
    }

    /// More messages will follow soon.
    pub(crate) fn expect_more(&mut self, now: Instant) {
        self.streams_until = now + STREAM_GAP;
    }

    /// The token has arrived with this sequence number.
    pub(crate) fn on_visit(&mut self, now: Instant, seq: Seq) {
        self.came_at = now;
        self.others_sent = seq > self.forwarded;
        self.had_sent = std::mem::take(&mut self.has_sent);
        self.turn_visits = self.turn_visits.saturating_sub(1);
    }

    /// This node has sequenced frames up to `seq`.
    pub(crate) fn on_sequenced(&mut self, seq: Seq) {
        if !self.has_sent {
            // Once in each visit. If the sender has changed, `set_last` restores the full count.
            self.turn_visits /= 2;
        }
        self.has_sent = true;
        self.has_queued = false;
        self.set_last(seq, self.me);
    }

    /// The token was forwarded with this sequence number.
    pub(crate) fn on_forwarded(&mut self, seq: Seq) {
        self.forwarded = seq;
        self.queued = 0;
        self.senders = 0;
    }

    /// A frame has arrived that is newer than all others.
    pub(crate) fn on_frame(&mut self, seq: Seq, sender: NodeId) {
        // Count the members that have sent since the token left. After two, `holder` knows that the
        // token keeps moving, and no request is needed.
        if seq > self.forwarded && (self.senders == 0 || sender != self.last.sender) {
            self.senders = self.senders.saturating_add(1);
        }
        self.set_last(seq, sender);
    }

    fn set_last(&mut self, seq: Seq, sender: NodeId) {
        if std::mem::replace(&mut self.last, LastFrame { seq, sender }).sender != sender {
            self.turn_visits = TURN_ROTATIONS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const NOW: Instant = Instant::from_nanos(1_000_000_000);
    const QUIET: Situation = Situation {
        seq: Seq(8),
        is_wanted: false,
        is_idle: false,
        rotation: Duration::from_micros(200),
        members: 3,
        hold: Duration::from_millis(180),
    };

    /// Node 1 has the token. The frame before was that of `before`, and node 1 has just sent this
    /// many messages in frame 8.
    fn sender(before: u32, messages: u32) -> Pacer {
        let mut pacer = Pacer::new(
            NOW,
            node(1),
            LastFrame {
                seq: Seq(7),
                sender: node(before),
            },
        );
        pacer.on_forwarded(Seq(7));
        pacer.on_visit(NOW, Seq(7));
        (0..messages).for_each(|_| pacer.on_queued(NOW));
        pacer.on_sequenced(Seq(8));
        pacer
    }

    #[test]
    fn clients_stream_for_a_while_after_two_messages_have_waited_together() {
        assert!(!sender(1, 1).is_streaming(NOW));
        assert!(sender(1, 2).is_streaming(NOW + BATCH_INTERVAL));
        assert!(!sender(1, 2).is_streaming(NOW + STREAM_GAP));
    }

    #[test]
    fn the_token_moves_on_when_the_clients_may_wait_for_their_messages() {
        assert_eq!(sender(1, 1).forwards_at(NOW, &QUIET), NOW);
        assert_eq!(
            sender(1, 2).forwards_at(NOW, &QUIET),
            NOW + BATCH_INTERVAL * 2
        );
    }

    #[test]
    fn only_a_stream_at_full_speed_holds_the_token_for_longer() {
        // 20,000, 60,000 and 80,000 messages a second, and the first rate again.
        let mut pacer = sender(1, 2);
        let mut now = NOW;
        let holds = [5, 15, 20, 5].map(|batch| {
            let came_at = now;
            while pacer.forwards_at(now, &QUIET) > now {
                now += BATCH_INTERVAL;
                (0..batch).for_each(|_| pacer.on_queued(now));
            }
            pacer.on_forwarded(Seq(8));
            pacer.on_visit(now, Seq(8));
            pacer.on_sequenced(Seq(8));
            now.since(came_at)
        });
        assert_eq!(holds, [1, 1, 5, 1].map(ms));
    }

    #[test]
    fn the_hold_during_a_stream_follows_the_rotation_time_within_its_bounds() {
        let holds = [0, 3, 30, 200].map(|rotation| {
            let situation = Situation {
                rotation: ms(rotation),
                ..QUIET
            };
            let mut pacer = sender(1, 2);
            let mut now = NOW;
            while pacer.forwards_at(now, &situation) > now {
                now += BATCH_INTERVAL;
                pacer.on_queued(now);
            }
            now.since(NOW)
        });
        assert_eq!(holds, [1, 3, 30, 180].map(ms));
        assert_eq!(
            sender(1, 2).forwards_at(
                NOW,
                &Situation {
                    is_wanted: true,
                    ..QUIET
                }
            ),
            NOW
        );
    }

    #[test]
    fn the_token_circulates_after_a_change_of_sender_only_among_distant_members() {
        let mut pacer = sender(2, 2);
        assert!(pacer.forwards_at(NOW, &QUIET) > NOW);
        let distant = Situation {
            rotation: ms(3),
            is_idle: true,
            ..QUIET
        };
        let later = NOW + ANSWER_MAX;
        for _ in 0..TURN_ROTATIONS {
            assert_eq!(pacer.forwards_at(later, &distant), later);
            pacer.on_forwarded(Seq(8));
            pacer.on_visit(NOW, Seq(8));
        }
        assert_eq!(pacer.forwards_at(NOW, &distant), NOW + QUIET.hold);
    }

    #[test]
    fn a_distant_member_keeps_the_token_for_the_answer_to_a_returned_message() {
        let near = Situation {
            seq: Seq(9),
            is_wanted: true,
            ..QUIET
        };
        let distant = Situation {
            rotation: ms(3),
            ..near
        };
        let mut pacer = sender(2, 1);
        pacer.on_forwarded(Seq(8));
        pacer.on_frame(Seq(9), node(2));
        pacer.on_visit(NOW, Seq(9));
        assert_eq!(pacer.forwards_at(NOW, &near), NOW);
        assert_eq!(pacer.forwards_at(NOW, &distant), NOW + ANSWER_MAX);
        pacer.on_queued(NOW);
        pacer.on_sequenced(Seq(10));
        assert_eq!(pacer.forwards_at(NOW, &distant), NOW);
        // Only the visit after one that has sent waits.
        for wait in [ANSWER_MAX, Duration::ZERO] {
            pacer.on_forwarded(Seq(10));
            pacer.on_visit(NOW, Seq(10));
            assert_eq!(pacer.forwards_at(NOW, &distant), NOW + wait);
        }
    }

    #[test]
    fn the_token_may_be_held_at_the_last_sender_or_at_the_next_one() {
        let mut pacer = Pacer::new(
            NOW,
            node(1),
            LastFrame {
                seq: Seq(7),
                sender: node(2),
            },
        );
        pacer.on_forwarded(Seq(7));
        assert_eq!(pacer.holder(), Some(node(2)));
        pacer.on_frame(Seq(8), node(3));
        pacer.on_frame(Seq(9), node(3));
        assert_eq!(pacer.holder(), Some(node(3)));
        pacer.on_frame(Seq(10), node(4));
        assert_eq!(pacer.holder(), None);
    }
}
