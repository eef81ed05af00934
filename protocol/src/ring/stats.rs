//! Counters of a ring. They only grow, and wrap after 2^64.

use std::time::Duration;

use super::cause::GatherCause;
use crate::{
    time::Instant,
    wire::{Frame, FrameKind},
};

/// Counters of a ring since the node started. Frames from a node to itself are not counted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RingStats {
    /// Frames sent. A regular frame is counted once, at the node that has sequenced it.
    pub sent: FrameCounts,
    /// Frames received.
    pub received: FrameCounts,
    /// Regular frames retransmitted because another member has requested them.
    pub resent: u64,
    /// How often the state Gather was entered.
    pub gather_entered: u64,
    /// How often the state Commit was entered.
    pub commit_entered: u64,
    /// How often the state Recovery was entered.
    pub recovery_entered: u64,
    /// How often the state Operational was entered.
    pub operational_entered: u64,
    /// How often the commit token was lost.
    pub commit_token_lost: u64,
    /// How often the token was lost during recovery.
    pub recovery_token_lost: u64,
    /// How often the token of an installed ring was lost.
    pub operational_token_lost: u64,
    /// How often the consensus timeout expired.
    pub consensus_timeouts: u64,
    /// How often the state Gather was entered since the last ring was installed.
    pub gathers_in_a_row: u32,
    /// Why the last installed ring was abandoned.
    pub given_up: Option<GatherCause>,
    /// When the last token arrived.
    pub token_at: Option<Instant>,
    /// Time between two tokens, smoothed.
    pub token_interval: Duration,
    /// How long a token is held at this node, smoothed.
    pub token_held: Duration,
    /// Frames queued when the token arrives, smoothed, in sixteenths of a frame.
    pub backlog_sixteenths: u32,
}

/// Frames by kind.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct FrameCounts {
    /// Regular tokens; commit tokens have their own counter.
    pub tokens: u64,
    /// Frames with messages.
    pub regulars: u64,
    /// Joins, which nodes send while they gather.
    pub joins: u64,
    /// Commit tokens, which form a new ring.
    pub commit_tokens: u64,
    /// Merge-detects, which announce an installed ring.
    pub merge_detects: u64,
    /// Hold-cancels, which request a held token.
    pub hold_cancels: u64,
}

impl FrameCounts {
    /// Counts a frame by its kind. Regular frames are counted when they are sequenced.
    pub(crate) fn count_sent(&mut self, frame: &[u8]) {
        match frame.first().and_then(|&kind| FrameKind::from_number(kind)) {
            Some(FrameKind::Regular) | None => {}
            Some(kind) => self.count(kind),
        }
    }

    pub(crate) fn count_received(&mut self, frame: &Frame<'_>) {
        self.count(frame.kind());
    }

    pub(crate) fn count(&mut self, kind: FrameKind) {
        let counter = match kind {
            FrameKind::Token => &mut self.tokens,
            FrameKind::Regular => &mut self.regulars,
            FrameKind::Join => &mut self.joins,
            FrameKind::CommitToken => &mut self.commit_tokens,
            FrameKind::MergeDetect => &mut self.merge_detects,
            FrameKind::HoldCancel => &mut self.hold_cancels,
            // Fragments are not counted: the whole frame is.
            FrameKind::Leave
            | FrameKind::Nack
            | FrameKind::TokenAck
            | FrameKind::Part
            | FrameKind::RollCall => return,
        };
        *counter = counter.wrapping_add(1);
    }
}

impl RingStats {
    pub(crate) fn count_gather(&mut self, cause: GatherCause) {
        self.gather_entered += 1;
        // Only the first cause has ended a ring. Later ones end attempts to form the next.
        if self.gathers_in_a_row == 0 {
            self.given_up = Some(cause);
        }
        self.gathers_in_a_row = self.gathers_in_a_row.saturating_add(1);
        match cause {
            GatherCause::TokenLost => self.operational_token_lost += 1,
            GatherCause::CommitTokenLost => self.commit_token_lost += 1,
            GatherCause::RecoveryTokenLost => self.recovery_token_lost += 1,
            _ => {}
        }
    }

    pub(crate) fn count_operational(&mut self) {
        self.operational_entered += 1;
        self.gathers_in_a_row = 0;
    }

    pub(crate) fn on_token(&mut self, now: Instant) {
        if let Some(before) = self.token_at.replace(now) {
            self.token_interval = smooth(self.token_interval, now.since(before));
        }
    }

    pub(crate) fn on_token_passed(&mut self, now: Instant) {
        if let Some(came) = self.token_at {
            self.token_held = smooth(self.token_held, now.since(came));
        }
    }

    pub(crate) fn on_backlog(&mut self, frames: u32) {
        let sample = u64::from(frames) * 16;
        let smoothed = (u64::from(self.backlog_sixteenths) * 7 + sample) / 8;
        self.backlog_sixteenths = u32::try_from(smoothed).unwrap_or(u32::MAX);
    }
}

fn smooth(before: Duration, sample: Duration) -> Duration {
    (before * 7 + sample) / 8
}
