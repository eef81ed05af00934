//! Flow control: how many frames a node may send in one visit of the token.

use std::time::Duration;

use crate::{
    ring::{
        common::{FRAME_BYTES_USUAL, weight},
        order::sort_queue::SPAN_MAX,
    },
    wire::{Seq, Token},
};

/// This node's share of the token's counters `fcc` and `backlog`, as of its last visit.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    sent: u32,
    backlog: u32,
}

/// The limits of one ring, in frames of the usual size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlowLimits {
    pub(crate) window_size: u32,
    pub(crate) max_messages: u32,
    /// `max_messages` was raised because the members are far apart.
    is_long_path: bool,
}

impl FlowLimits {
    /// The window that the ring's members have agreed on, kept within two bounds:
    ///
    /// - At least two frames for each member. Otherwise the other members could fill the window,
    ///   and a member would wait for a whole rotation.
    /// - At most an eighth of the sort queues. They must hold the frames of several rotations,
    ///   because an accelerated ring needs one rotation more to find out which frames are stable.
    pub(crate) fn new(window: u32, members: usize, max_messages: u32) -> Self {
        let least = u32::try_from(members).unwrap_or(u32::MAX).saturating_mul(2);
        let most = u32::try_from(SPAN_MAX / 8).unwrap_or(u32::MAX);
        Self {
            window_size: window.min(most).max(least),
            max_messages,
            is_long_path: false,
        }
    }

    /// Raises `max_messages` to what a path needs on which a rotation takes this long without load.
    ///
    /// The window stays as it is. If a path suddenly becomes slow, the ring stalls until all frames
    /// in flight have arrived, and the node behind it would lose quorum with many more.
    pub(crate) fn for_rotation(self, rotation: Duration) -> Self {
        let frames = rotation.as_micros() / LONG_PATH_FRAME_TIME.as_micros();
        let frames = u32::try_from(frames)
            .unwrap_or(u32::MAX)
            .min(self.window_size);
        Self {
            window_size: self.window_size,
            max_messages: self.max_messages.max(frames),
            is_long_path: frames > self.max_messages,
        }
    }

    /// How many bytes may follow the token, if the ring has sent frames of this weight in the last
    /// rotation.
    ///
    /// They can still be in flight when the next rotation's frames are sent. On a long path, where
    /// the window is often full, both together must fit it.
    pub(crate) fn following_bytes_max(self, sent: u32) -> usize {
        if self.is_long_path {
            self.window_size.saturating_sub(sent) as usize * FRAME_BYTES_USUAL
        } else {
            usize::MAX
        }
    }

    /// How many bytes of the window a new frame uses.
    ///
    /// On a long path the window limits the throughput, so a frame that is not full counts only
    /// with its size. It counts at least half, because each frame needs a slot in the sort queues.
    pub(crate) fn cost(self, frame: &[u8]) -> usize {
        if self.is_long_path {
            (frame.len() + PACKET_OVERHEAD_BYTES).max(FRAME_BYTES_USUAL / 2)
        } else {
            weight(frame) as usize * FRAME_BYTES_USUAL
        }
    }
}

/// A long path may carry a frame in this time, which is about 350 Mbit/s.
const LONG_PATH_FRAME_TIME: Duration = Duration::from_micros(32);

/// Roughly what encryption, UDP and IP add to a frame.
const PACKET_OVERHEAD_BYTES: usize = 80;

/// A visit may send up to this many frames if they begin with a control message or a sync message,
/// even if the allowance is smaller. The allowance keeps half of the sort queues free, and 128
/// members need 32 rotations to fill that half.
pub(crate) const URGENT_MAX: u32 = 2;

impl Flow {
    /// How many frames this visit may send, retransmitted ones included. `backlog`: the frames that
    /// wait here.
    ///
    /// The allowance is the window less what the other members have sent in this rotation. If more
    /// frames wait than fit into the window, each member gets a share in proportion to its backlog.
    /// The allowance is at most `max_messages` and at least one frame, so that two busy senders
    /// cannot starve a third. It is zero if the sort queues of slow members would overflow.
    pub(crate) fn allowance(
        &self,
        token: &Token,
        stable: Seq,
        backlog: u32,
        limits: FlowLimits,
    ) -> u32 {
        let FlowLimits {
            window_size,
            max_messages,
            ..
        } = limits;
        let unstable = token.seq.since(stable);
        let store_room = SPAN_MAX / 2;
        if unstable.saturating_add(u64::from(window_size)) > store_room {
            return 0;
        }
        // The token's counters still include this node's share from its last visit.
        let others = token.fcc.saturating_sub(self.sent);
        let free = window_size.saturating_sub(others);
        let waiting = u64::from(token.backlog.saturating_sub(self.backlog)) + u64::from(backlog);
        let fair = if waiting > u64::from(window_size) {
            (u64::from(window_size) * u64::from(backlog)).div_ceil(waiting)
        } else {
            u64::from(window_size)
        };
        let fair = u32::try_from(fair).unwrap_or(u32::MAX);
        max_messages.min(free).min(fair).max(1)
    }

    /// How many requested frames may be retransmitted: as many as one visit may send. If new frames
    /// wait here, one frame of the allowance is left for them.
    ///
    /// Without this limit, a slow member could starve its successor. A member that is always one
    /// rotation late requests every frame again, and its successor is the first to serve these
    /// requests.
    pub(crate) fn again_max(allowance: u32, backlog: u32, limits: FlowLimits) -> u32 {
        // No room is needed for new frames. With full sort queues (an allowance of zero),
        // retransmissions must go on, because frames are freed only when all members have them.
        if allowance == 0 || backlog == 0 {
            limits.max_messages
        } else {
            (allowance - 1).max(1)
        }
    }

    /// How many new frames may be sent after `again` retransmitted ones: at least one, unless the
    /// allowance is zero.
    pub(crate) fn fresh_max(allowance: u32, again: u32) -> u32 {
        allowance.saturating_sub(again).max(allowance.min(1))
    }

    /// Whether more frames wait at another member than it could send in its last visit.
    pub(crate) fn others_wait(&self, token: &Token) -> bool {
        token.backlog > self.backlog
    }

    /// The weight of the frames that this node has sent in the last visit.
    pub(crate) fn sent(&self) -> u32 {
        self.sent
    }

    /// Replaces this node's share of the token's counters.
    pub(crate) fn update_token(&mut self, token: &mut Token, sent: u32, backlog: u32) {
        token.fcc = token.fcc.saturating_sub(self.sent).saturating_add(sent);
        token.backlog = token
            .backlog
            .saturating_sub(self.backlog)
            .saturating_add(backlog);
        self.sent = sent;
        self.backlog = backlog;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identity::NodeId,
        ring_id::{RingId, RingSeq},
    };

    const LIMITS: FlowLimits = FlowLimits {
        window_size: 50,
        max_messages: 17,
        is_long_path: false,
    };

    fn token(fcc: u32, backlog: u32) -> Token {
        let ring = RingId {
            seq: RingSeq(4),
            rep: NodeId::new(1).unwrap(),
            nonce: 0,
        };
        Token {
            fcc,
            backlog,
            ..Token::first(ring)
        }
    }

    #[test]
    fn only_on_a_long_path_a_frame_counts_by_its_size_but_at_least_half() {
        let costs = |rotation_ms| {
            let limits =
                FlowLimits::new(512, 3, 256).for_rotation(Duration::from_millis(rotation_ms));
            [60, 1_070, 8_000].map(|bytes| limits.cost(&vec![0; bytes]))
        };
        assert_eq!(costs(8), [1_500, 1_500, 9_000]);
        assert_eq!(costs(9), [750, 1_150, 8_080]);
    }

    #[test]
    fn a_node_that_resends_all_it_may_still_sends_something_new() {
        // Found by the simulator, random seed 994: the successor of a slow node sent no new frame
        // for seconds.
        assert_eq!(Flow::again_max(17, 10, LIMITS), 16);
        assert_eq!(
            Flow::again_max(1, 10, LIMITS),
            1,
            "retransmission goes on, too"
        );
        assert_eq!(
            [0, 5, 16, 17].map(|again| Flow::fresh_max(17, again)),
            [17, 12, 1, 1]
        );
        assert_eq!(
            Flow::fresh_max(0, 0),
            0,
            "nothing when the sort queues are full"
        );
    }

    #[test]
    fn a_node_with_nothing_new_and_one_with_full_sort_queues_repair_all_they_can() {
        assert_eq!(Flow::again_max(3, 0, LIMITS), 17);
        assert_eq!(
            Flow::again_max(0, 10, LIMITS),
            17,
            "only retransmission makes room"
        );
    }

    #[test]
    fn a_lone_sender_gets_its_maximum_on_every_visit() {
        let mut flow = Flow::default();
        let mut token = token(0, 0);
        for _ in 0..10 {
            let allowance = flow.allowance(&token, Seq(0), 1000, LIMITS);
            assert_eq!(allowance, 17);
            flow.update_token(&mut token, allowance, 1000);
        }
        assert_eq!(
            token.fcc, 17,
            "frames of earlier visits are not counted again"
        );
    }

    #[test]
    fn a_full_window_still_lets_one_frame_through() {
        let flow = Flow::default();
        assert_eq!(flow.allowance(&token(50, 0), Seq(0), 10, LIMITS), 1);
        assert_eq!(
            flow.allowance(&token(u32::MAX, u32::MAX), Seq(0), 10, LIMITS),
            1
        );
    }

    #[test]
    fn a_ring_that_waits_for_a_slow_member_sends_nothing() {
        let flow = Flow::default();
        let mut token = token(0, 0);
        token.seq = Seq(SPAN_MAX);
        assert_eq!(flow.allowance(&token, Seq(0), 10, LIMITS), 0);
        assert_eq!(flow.allowance(&token, Seq(SPAN_MAX), 10, LIMITS), 17);
    }
}
