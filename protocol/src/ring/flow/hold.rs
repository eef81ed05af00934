//! Token hold: how long a node keeps the token before it forwards it.
//!
//! A visit costs a node much more than a small message does. So the token moves only if that helps a member:
//!
//! - It is held at the node that has sequenced the last frame, because the next message probably comes from there. That
//!   node sequences a new message at once. Another member that has a message requests the token.
//! - After a frame, the token makes one rotation, which shows whether the frame has arrived. If a node sends steadily,
//!   its frames share a rotation. Each of them shows whether the one before has arrived, and a member that lacks one
//!   requests the token.
//! - If several members send, the token circulates.
//! - If clients stream, the token is held until their messages are due (`demand.rs`). So a visit serves many. It is not
//!   held while another member requests it.
//! - A member with an interactive client requests the token in advance: it forwards it with the `haste` flag.
//! - If only streams send besides it, the token lingers at that member. They collect messages meanwhile, as they would
//!   anyway. Without this, the token would circulate as fast as it can, and the daemons would take the CPUs from the
//!   clients.
//! - If other clients may wait, a stream leaves in batches while the token is held. In between the node serves its
//!   clients, and other members that request the token. So small messages do not wait for the whole visit.

use std::time::Duration;

use crate::time::Instant;

/// A frame waits at most this long for the rotation, or for the next frame, that shows whether it has arrived.
const UNPROVEN_MAX: Duration = Duration::from_millis(25);

/// The same in a busy ring.
const UNPROVEN_MAX_BUSY: Duration = Duration::from_millis(5);

/// The token lingers for this long. With a rotation, that is about the time for which streams are collected.
const LINGER: Duration = Duration::from_micros(400);

/// It lingers only if the interactive client has sent within this time. Otherwise its next message would hardly come
/// meanwhile.
pub(crate) const CONVERSING: Duration = Duration::from_millis(1);

/// And only if the others have sent this many messages in the last rotation. Fewer may be those of clients that wait
/// for them.
pub(crate) const STREAM_MESSAGES: u32 = 4;

/// The frames of a small batch, in flow control's units. The kernel takes this many Ethernet packets in one send.
const BATCH_FRAMES: u32 = 44;

/// The time of such a packet at 1 Gb/s.
const FRAME_TIME: Duration = Duration::from_micros(12);

/// The next batch waits for the next iteration of the event loop. That is any time after the current one.
const NEXT_TURN: Duration = Duration::from_nanos(1);

/// What can show that the frames of a visit have arrived.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Proof {
    /// A rotation, or the next frame, if this visit can still sequence that: its hold and its allowance are limited.
    NextFrame { until: Instant },
    /// Only a rotation. If the link in use fails, no next frame arrives either, but the token finds another link.
    Rotation,
    /// An early rotation. A member has lacked frames recently, or clients stream: then a rotation costs little for each
    /// message.
    Busy,
}

/// One visit of the token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visit {
    pub(crate) came_at: Instant,
    /// Other members have sequenced frames since the visit before.
    pub(crate) others_send: bool,
    /// A client on another node is interactive, see [`Token::haste`](crate::wire::Token::haste).
    pub(crate) is_hasty: bool,
    /// This node sequences no frames before this time.
    pub(crate) sequences_from: Instant,
    /// When this node sequenced the first frame in it.
    pub(crate) sequenced_at: Option<Instant>,
    /// When the token circulates to show whether these frames have arrived.
    pub(crate) proof_at: Option<Instant>,
    /// This node has sequenced a batch, and may sequence more in this visit.
    pub(crate) has_more: bool,
}

impl Visit {
    pub(crate) fn at(now: Instant) -> Self {
        Self {
            came_at: now,
            others_send: false,
            is_hasty: false,
            sequences_from: now,
            sequenced_at: None,
            proof_at: None,
            has_more: false,
        }
    }
}

/// The inputs to the hold decision, once the node has processed the token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    pub(crate) now: Instant,
    /// When the token arrived.
    pub(crate) came_at: Instant,
    /// Messages that wait here are sequenced at this time.
    pub(crate) sequences_from: Instant,
    /// This node has sent a batch, and may send another one.
    pub(crate) has_more: bool,
    /// An interactive client here will soon send again, and the other members only collect streams.
    pub(crate) lingers: bool,
    /// Another member sends or lacks something, a safe message waits, or more messages wait here than a visit may send.
    pub(crate) is_needed: bool,
    /// This node has sequenced the last frame.
    pub(crate) is_home: bool,
    /// When the frames of this visit get the rotation that shows whether they have arrived. `None`: there are none.
    pub(crate) proof_at: Option<Instant>,
    /// No frame was sequenced for enough rotations that the token may be held.
    pub(crate) is_idle: bool,
    /// The maximum hold time.
    pub(crate) hold: Duration,
}

impl Situation {
    /// When the token is forwarded: at once, if the time is not in the future.
    pub(crate) fn passes_at(&self) -> Instant {
        if self.now < self.sequences_from {
            return self.sequences_from;
        }
        if self.has_more {
            return self.now + NEXT_TURN;
        }
        if self.lingers {
            return self.came_at + LINGER;
        }
        if self.is_needed || !self.is_home {
            return self.now;
        }
        let hold_end = self.came_at + self.hold;
        match self.proof_at {
            Some(at) => hold_end.min(at),
            None if self.is_idle => hold_end,
            None => self.now,
        }
    }
}

/// When the rotation begins that shows whether the frames of a visit have arrived. The first one was sequenced at
/// `first`, the last one now, and the one before it `interval` earlier. If the next one will probably come too late to
/// share the rotation, the token leaves with the last one.
pub(crate) fn proof_at(first: Instant, now: Instant, interval: Duration, proof: Proof) -> Instant {
    let latest = match proof {
        Proof::NextFrame { until } => until.min(now + UNPROVEN_MAX),
        Proof::Rotation => first + UNPROVEN_MAX,
        Proof::Busy => first + UNPROVEN_MAX_BUSY,
    };
    if now + interval < latest { latest } else { now }
}

/// The frames of a batch for which other clients may have to wait. The token needs at least `rotation` to circulate. If
/// the members are far apart, a small batch would cost much throughput and save little time.
pub(crate) fn batch_frames(rotation: Duration) -> u32 {
    u32::try_from(rotation.as_micros() / FRAME_TIME.as_micros()).unwrap_or(u32::MAX).max(BATCH_FRAMES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    /// The token has come back to a node that has sent nothing for a while.
    const QUIET: Situation = Situation {
        now: Instant::from_nanos(1_000_000_000),
        came_at: Instant::from_nanos(1_000_000_000),
        sequences_from: Instant::from_nanos(1_000_000_000),
        has_more: false,
        lingers: false,
        is_needed: false,
        is_home: true,
        proof_at: None,
        is_idle: true,
        hold: Duration::from_millis(180),
    };

    #[test]
    fn a_token_that_no_member_needs_is_held_where_the_last_frame_was_sequenced() {
        assert_eq!(QUIET.passes_at(), at(1_180));
        for moving in [
            Situation { is_home: false, ..QUIET },
            Situation { is_needed: true, ..QUIET },
            Situation { is_idle: false, ..QUIET },
        ] {
            assert_eq!(moving.passes_at(), QUIET.now, "{moving:?}");
        }
    }

    #[test]
    fn frames_of_a_busy_sender_share_a_rotation_and_a_single_one_gets_its_own() {
        let proofs = |first, now, interval_ms| {
            let interval = Duration::from_millis(interval_ms);
            [Proof::NextFrame { until: at(280) }, Proof::Rotation, Proof::Busy]
                .map(|proof| proof_at(at(first), at(now), interval, proof))
        };
        assert_eq!(proofs(100, 100, 25), [100, 100, 100].map(at), "the only one for a while");
        assert_eq!(proofs(100, 100, 1), [125, 125, 105].map(at), "many others will come");
        assert_eq!(proofs(100, 100, 10), [125, 125, 100].map(at), "two others will come");
        assert_eq!(proofs(100, 120, 10), [145, 120, 120].map(at), "the next one is too late for the first");
        assert_eq!(proofs(100, 275, 10), [275, 275, 275].map(at), "the rest ends before the next one");
    }

    #[test]
    fn batches_are_small_only_where_the_members_are_near() {
        let rotations = [0, 300, 3_000].map(Duration::from_micros);
        assert_eq!(rotations.map(batch_frames), [44, 44, 250]);
    }

    #[test]
    fn no_visit_is_longer_than_the_hold_time() {
        let sent = Situation { proof_at: Some(at(1_020)), is_idle: false, ..QUIET };
        assert_eq!(sent.passes_at(), at(1_020));
        assert_eq!(Situation { came_at: at(821), ..sent }.passes_at(), at(1_001));
    }

    #[test]
    fn the_token_stays_between_two_batches() {
        let between = Situation { has_more: true, is_needed: true, is_idle: false, ..QUIET };
        assert_eq!(between.passes_at(), QUIET.now + NEXT_TURN);
    }

    #[test]
    fn messages_that_wait_are_sequenced_before_the_token_goes_on() {
        let early = Situation { sequences_from: at(1_001), is_needed: true, is_home: false, ..QUIET };
        assert_eq!(early.passes_at(), at(1_001));
    }
}
