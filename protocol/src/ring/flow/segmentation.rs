//! Decides when a node sends segmented frames: sealed once, in several datagrams (`crypto/segmented.rs`).
//!
//! A segmented frame costs all members less CPU time than its datagrams would as single frames. But if one datagram is
//! lost or overtaken, all are retransmitted. So a node sends segmented frames only after it has sent for a while
//! without any loss in the ring, and stops with the first one. If segmented frames fail at once, it waits twice as long
//! before the next attempt.

use crate::wire::{Seq, Token};

/// The decision of one node in one ring. Amounts are in flow control's units.
#[derive(Debug)]
pub(crate) struct Segmentation {
    /// [`RingSettings::segmentation_after`](crate::ring::RingSettings::segmentation_after), if this ring can have
    /// segmented frames.
    least: Option<u32>,
    /// Frames that this node has sequenced since the last loss.
    lossless: u32,
    /// Segmentation starts after this many lossless frames.
    needed: u32,
    /// `token.seq` as this node forwarded it two visits ago.
    overdue: Seq,
}

impl Segmentation {
    pub(crate) fn new(least: Option<u32>) -> Self {
        Self { least, lossless: 0, needed: least.unwrap_or(0), overdue: Seq(0) }
    }

    /// Whether the next frame may be a segmented frame.
    pub(crate) fn is_allowed(&self) -> bool {
        self.least.is_some() && self.lossless >= self.needed
    }

    /// This node has sequenced frames of this weight.
    pub(crate) fn on_sequenced(&mut self, frames: u32) {
        self.lossless = self.lossless.saturating_add(frames);
    }

    /// Handles the token's arrival. This node last forwarded it with the sequence number `passed`.
    ///
    /// A request does not reach this node if a member on the way serves it. But `aru` does: every member has lowered it
    /// in the last rotation to what it held then, and frames that the token had overtaken were there by then, unless
    /// they were lost.
    pub(crate) fn on_token(&mut self, token: &Token, passed: Seq) {
        let overdue = std::mem::replace(&mut self.overdue, passed);
        let Some(least) = self.least.filter(|_| token.aru < overdue || !token.rtr.is_empty()) else { return };
        if let Some(lasted) = self.lossless.checked_sub(self.needed) {
            self.needed =
                if lasted < WORTHWHILE { self.needed.saturating_mul(2).clamp(1, NEEDED_MAX) } else { least };
        }
        self.lossless = 0;
    }
}

/// Segmented frames that end after fewer frames have saved less than their loss costs: that can be all frames of three
/// visits.
const WORTHWHILE: u32 = 4_096;

/// The longest wait for another attempt. At 1 Gb/s, this many frames take twelve seconds.
const NEEDED_MAX: u32 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identity::NodeId,
        ring_id::{RingId, RingSeq},
    };

    /// The token comes with this `aru`, after this node has forwarded it with the sequence number `passed`.
    fn visit(segmentation: &mut Segmentation, passed: u64, aru: u64) {
        let ring = RingId { seq: RingSeq(4), rep: NodeId::new(1).unwrap(), nonce: 0 };
        segmentation.on_token(&Token { seq: Seq(passed), aru: Seq(aru), ..Token::first(ring) }, Seq(passed));
    }

    /// How many frames are sequenced until segmented frames begin.
    fn wait(segmentation: &mut Segmentation) -> usize {
        let single = || (!segmentation.is_allowed()).then(|| segmentation.on_sequenced(1));
        std::iter::from_fn(single).count()
    }

    #[test]
    fn frames_that_the_token_has_overtaken_are_no_loss() {
        let mut segmentation = Segmentation::new(Some(10));
        assert_eq!(wait(&mut segmentation), 10);
        for (passed, aru) in [(10, 0), (20, 10), (30, 20)] {
            visit(&mut segmentation, passed, aru);
        }
        assert!(segmentation.is_allowed());
        visit(&mut segmentation, 40, 29);
        assert!(!segmentation.is_allowed(), "a member lacks a frame although no request has come here");
    }

    #[test]
    fn each_failed_attempt_doubles_the_wait_and_a_long_one_ends_that() {
        let mut segmentation = Segmentation::new(Some(10));
        visit(&mut segmentation, 1, 0);
        for (lasts, next_wait) in [(0, 20), (WORTHWHILE - 1, 40), (5, 80), (WORTHWHILE, 10)] {
            wait(&mut segmentation);
            segmentation.on_sequenced(lasts);
            // One loss shows in several visits.
            (0..3).for_each(|_| visit(&mut segmentation, 1, 0));
            assert_eq!(wait(&mut segmentation), next_wait);
        }
    }

    #[test]
    fn a_ring_with_a_member_that_cannot_receive_segmented_frames_has_none() {
        let mut segmentation = Segmentation::new(None);
        segmentation.on_sequenced(u32::MAX);
        assert!(!segmentation.is_allowed());
    }
}
