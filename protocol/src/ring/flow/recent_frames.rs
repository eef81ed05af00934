//! Counts how many frames of the last visits are requested again. Senders adapt to it.

use std::collections::VecDeque;

use crate::{
    ring_id::RingId,
    wire::{Seq, Token},
};

/// The sequence numbers of the frames of the last visits.
#[derive(Debug, Default)]
pub(crate) struct RecentFrames(VecDeque<(Seq, u32)>);

/// Visits that are remembered. Frames are requested up to two visits later; requests for older frames have other
/// causes.
const VISITS: usize = 4;

impl RecentFrames {
    /// Adds the last `count` frames up to the sequence number `last`.
    pub(crate) fn add(&mut self, last: Seq, count: u32) {
        if self.0.len() == VISITS {
            self.0.pop_front();
        }
        self.0.push_back((Seq(last.0.saturating_sub(u64::from(count.max(1)) - 1)), count));
    }

    /// How many of these frames the token requests. Call this before any request is served, because served requests are
    /// removed from the token.
    pub(crate) fn requested(&self, ring: RingId, token: &Token) -> u32 {
        let mut sum = 0_u32;
        for range in token.rtr.iter().filter(|range| range.ring == ring) {
            for &(first, count) in &self.0 {
                let start = first.0.max(range.first.0);
                let end = first
                    .0
                    .saturating_add(count.into())
                    .min(range.first.0.saturating_add(range.count.into()));
                sum = sum.saturating_add(u32::try_from(end.saturating_sub(start)).unwrap_or(u32::MAX));
            }
        }
        sum
    }
}
