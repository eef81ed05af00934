//! The accelerated window: how many frames of a visit may follow the token.
//!
//! A visit sequences its whole batch. So the token can leave before the last frames of the batch, and the next member starts
//! while they are still in flight (Babay and Amir 2016). This has a cost if more frames leave at once than the buffers along
//! the path hold, or if the token is so far ahead that the other members consider the frames lost. In both cases the frames
//! are requested again, and the sender adapts.

use super::recent_frames::RecentFrames;
use crate::{
    ring_id::RingId,
    wire::{Seq, Token},
};

/// The accelerated window of one node on one ring. It adapts to how often the frames in it are requested again.
#[derive(Debug)]
pub(crate) struct Acceleration {
    /// Maximum number of frames that may follow the token. `None` if some member of the ring does not support acceleration.
    window: Option<u32>,
    window_max: u32,
    /// The frames that followed the token in the last visits.
    followed: RecentFrames,
    /// Frames that followed the token since the window was last adapted.
    sent: u32,
    /// How many of these frames were requested again.
    asked: u32,
}

impl Acceleration {
    /// `window_max`: how many frames one visit may send.
    pub(crate) fn new(accelerated: bool, window_max: u32) -> Self {
        let window_max = window_max.max(WINDOW_MIN);
        Self {
            window: accelerated.then_some(WINDOW_FIRST.min(window_max)),
            window_max,
            followed: RecentFrames::default(),
            sent: 0,
            asked: 0,
        }
    }

    /// Counts requests for frames that followed the token. Call this before any request is served, because served
    /// requests are removed from the token.
    pub(crate) fn on_requests(&mut self, ring: RingId, token: &Token) {
        self.asked = self.asked.saturating_add(self.followed.requested(ring, token));
    }

    /// Returns how many frames of a batch follow the token. `last` is its highest sequence number.
    pub(crate) fn split(&mut self, last: Seq, frames: usize) -> usize {
        let Some(window) = self.window else { return 0 };
        let count = u32::try_from(frames).unwrap_or(u32::MAX);
        if count < BATCH_MIN {
            return 0;
        }
        let follow = count.min(window);
        self.followed.add(last, follow);
        self.sent = self.sent.saturating_add(follow);
        self.adapt(window, count);
        follow as usize
    }

    /// Adapts the window. It shrinks by a quarter if too many frames were requested again, and grows by one frame if
    /// almost none were.
    fn adapt(&mut self, window: u32, count: u32) {
        if self.sent < SAMPLE_FRAMES {
            return;
        }
        let permille = u64::from(self.asked) * 1000 / u64::from(self.sent);
        let next = if permille > ASKED_PERMILLE_MAX {
            window * 3 / 4
        } else if permille < ASKED_PERMILLE_LOW && count >= window {
            window + 1
        } else {
            window
        };
        self.window = Some(next.clamp(WINDOW_MIN, self.window_max));
        (self.sent, self.asked) = (0, 0);
    }
}

/// In smaller batches, all frames precede the token. They leave in one system call, so the token would gain almost
/// nothing by overtaking them. And the next member would not hold them yet and would lower `aru`, so safe messages
/// would wait one rotation longer.
const BATCH_MIN: u32 = 4;
/// The window of a new ring.
const WINDOW_FIRST: u32 = 16;
/// With a window of zero, no frame would follow the token, and the window could never grow again.
const WINDOW_MIN: u32 = 1;
/// The window is adapted after this many frames.
const SAMPLE_FRAMES: u32 = 128;
/// If more frames in 1,000 are requested again, the window shrinks.
const ASKED_PERMILLE_MAX: u64 = 20;
/// If fewer frames in 1,000 are requested again, the window grows.
const ASKED_PERMILLE_LOW: u64 = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::NodeId, ring_id::RingSeq, wire::RetransmitRange};

    fn ring() -> RingId {
        RingId { seq: RingSeq(4), rep: NodeId::new(1).unwrap(), nonce: 0 }
    }

    /// Runs this many visits, each with a batch of 40 frames. The last `asked` frames of each batch are requested
    /// again.
    fn visits(acceleration: &mut Acceleration, visits: u64, asked: u16) {
        for visit in 1..=visits {
            let first = Seq(visit * 100 - u64::from(asked));
            let rtr = vec![RetransmitRange { ring: ring(), first, count: asked }];
            acceleration.split(Seq(visit * 100 - 1), 40);
            acceleration.on_requests(ring(), &Token { rtr, ..Token::first(ring()) });
        }
    }

    #[test]
    fn without_acceleration_nothing_follows_the_token() {
        let mut acceleration = Acceleration::new(false, 50);
        assert_eq!(acceleration.split(Seq(40), 40), 0);
    }

    #[test]
    fn a_few_frames_go_before_the_token() {
        let mut acceleration = Acceleration::new(true, 50);
        assert_eq!((acceleration.split(Seq(3), 3), acceleration.split(Seq(7), 4)), (0, 4));
    }

    #[test]
    fn the_window_grows_up_to_a_visits_worth_while_no_frame_is_requested() {
        let mut acceleration = Acceleration::new(true, 50);
        assert_eq!((acceleration.split(Seq(40), 40), acceleration.split(Seq(44), 4)), (16, 4));
        visits(&mut acceleration, 1000, 0);
        assert_eq!(acceleration.split(Seq(200_000), 60), 41, "not beyond the size of the batches");
        let mut small = Acceleration::new(true, 20);
        visits(&mut small, 1000, 0);
        assert_eq!(small.split(Seq(200_000), 40), 20);
    }

    #[test]
    fn the_window_shrinks_where_its_frames_are_asked_for_and_recovers() {
        let mut acceleration = Acceleration::new(true, 50);
        visits(&mut acceleration, 1000, 1);
        assert_eq!(acceleration.split(Seq(200_000), 40), 1, "one request is too many for a small window");
        visits(&mut acceleration, 4000, 0);
        assert!(acceleration.split(Seq(900_000), 40) > 10);
    }

    #[test]
    fn requests_for_what_went_before_the_token_say_nothing() {
        let mut acceleration = Acceleration::new(true, 50);
        for visit in 1..100_u64 {
            acceleration.split(Seq(visit * 100 - 1), 40);
            let rtr = vec![RetransmitRange { ring: ring(), first: Seq(visit * 100 - 40), count: 20 }];
            acceleration.on_requests(ring(), &Token { rtr, ..Token::first(ring()) });
        }
        assert!(acceleration.split(Seq(200_000), 40) > 16);
    }
}
