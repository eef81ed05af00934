//! The quality of the link to a peer: losses in each direction, and late answers.
//!
//! Link frames to one peer are numbered. Each one reports how many of the peer's frames have
//! arrived ([`Tally`]). Heartbeats produce about twenty of them a second in each direction. This
//! rate does not depend on other traffic, so all periods have the same weight.
//!
//! Two hypotheses are tested against each other: "more than every second frame is lost" against
//! "fewer than every third one", and "every fifth answer is late" against "one in twenty". The
//! evidence is the sum of each frame's log-likelihood ratio, never below zero (Page 1954,
//! "Continuous inspection schemes"). A path that loses most of its frames is detected within
//! seconds, and one that loses three of ten almost never.
//!
//! The *share* of lost frames is what administrators see. An outage is not packet loss: a long gap
//! on a link that was losing nothing does not count, and losses are reported only after several
//! separate gaps.
//!
//! A poor link is good again after a period without evidence: one second, doubled after each
//! relapse, up to 20 s. By then, a second test must have decided for "every fourth frame is
//! lost" against "two of five". Otherwise a link between these shares would change its quality
//! repeatedly, and its node would enter and leave the ring.

use std::time::Duration;

use super::{backoff::Backoff, prober::WATCHED};
use crate::{mutant, time::Instant};

/// The counters in a link frame.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Tally {
    /// Number of this frame among the frames to this peer; zero for a frame that is not counted.
    pub sent: u32,
    /// The highest frame number received from the peer.
    pub seen: u32,
    /// Number of numbered frames received from the peer.
    pub received: u32,
}

/// The quality of the link to a peer.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Quality {
    /// There is no evidence of losses or late answers.
    #[default]
    Good,
    /// The link may be poor. It is avoided if there is an otherwise equal link.
    Doubtful,
    /// The link is probably poor. An existing ring keeps it, but a new ring avoids it if possible.
    Suspect,
    /// So many frames are lost or late that a ring with this link would stall repeatedly.
    Poor,
}

/// Estimates the quality of the link to one peer. It outlives sessions.
#[derive(Debug, Default)]
pub(super) struct QualityEstimator {
    /// Number of the last numbered frame that was sent to the peer.
    sent: u32,
    /// The highest frame number received; `None` before the first frame of a session.
    seen: Option<u32>,
    received: u32,
    /// The peer's last report: the highest number it received, and how many frames it received.
    reported: Option<Tally>,
    from: Direction,
    to: Direction,
    late: Evidence,
    /// Heartbeats since the last frame from the peer. Losses show in the numbers only when a later
    /// frame arrives.
    silent_beats: u32,
    /// Whether an answer was overdue at the last heartbeat.
    overdue: bool,
    quality: Quality,
    /// The link was poor and has not been good since.
    probation: Option<Probation>,
    /// Time without evidence after which a poor link is good again.
    backoff: Backoff,
    /// Since when losses have been above [`LOSSY`], or below [`LOSSY_OVER`] after they were
    /// reported.
    lossy: Option<Instant>,
    reported_lossy: bool,
}

/// The time after a link was poor, in which it must show that it has recovered.
#[derive(Clone, Copy, Debug)]
struct Probation {
    /// Since when there has been no evidence against the link.
    clean_since: Option<Instant>,
}

/// Losses in one direction of the link.
#[derive(Debug, Default)]
struct Direction {
    evidence: Evidence,
    /// Evidence that a poor link has recovered.
    recovery: Evidence,
    /// Smoothed share of lost frames, in parts of [`WHOLE`].
    lost: u32,
    /// Gaps in the numbers since the share became high.
    gaps: u32,
}

/// A sum of log-likelihood ratios, in thousandths; never below zero.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Evidence(u32);

/// The value of a share of 100 %.
const WHOLE: u32 = 1 << 20;
/// The smoothed share reflects about this many recent frames.
const SHARE_FRAMES: u32 = 32;
/// Further losses in a row are not counted, because they are one short interruption. The arrivals
/// in one report have the same limit.
const LOST_MAX: u32 = 4;

/// ln(0.65 / 0.35) in thousandths: added for a lost frame, subtracted for a received one.
const LOSS_WEIGHT: u32 = 619;
/// ln(0.75 / 0.6) and ln(0.4 / 0.25) in thousandths: added to the evidence of a recovery for a
/// received frame, and subtracted for a lost one.
const CAME_RECOVERS: u32 = 223;
const LOST_RELAPSES: u32 = 470;
/// Evidence at which a link has recovered: 27 frames without a loss.
const RECOVERY_LIMIT: u32 = 6_000;

/// Answers that are overdue for one and a half peer timeouts make a link poor. (If the link is cut
/// completely, the session ends earlier.) A heartbeat without an overdue answer subtracts an eighth
/// of the weight: the ratio of ln(0.95 / 0.8) to ln(0.2 / 0.05).
const LATE_HALF_TIMEOUTS: u32 = 3;
const PROMPT_SHARE: u32 = 8;
/// Evidence at which a link is poor. At half of it the link is suspect, at a quarter doubtful.
const LOSS_LIMIT: u32 = 10_000;
const LATE_LIMIT: u32 = 60_000;

/// A link that loses a larger share than this is at least doubtful.
const DOUBTFUL_LOST: u32 = WHOLE / 6;
/// A link is also doubtful if no frame has arrived during this many heartbeats.
const DOUBTFUL_BEATS: u32 = 3;
/// A poor link that loses a larger share than this cannot become good.
const CLEAN_LOST: u32 = WHOLE / 5 * 2;
/// The first probation. It is shorter than the test of the recovery, so that a node returns after
/// a single period of losses as soon as with corosync.
const PROBATION_FIRST: Duration = Duration::from_secs(1);
/// The node may be outside the ring meanwhile, and must be back within 30 s of a repair.
const PROBATION_MAX: Duration = Duration::from_secs(20);
/// A link is also good after this many probations if there are too few frames for the test of its
/// recovery.
const PROBATIONS_UNSURE: u32 = 10;

/// Losses at which a warning is logged, and those below which they count as over. Either must last
/// for [`WATCHED`].
const LOSSY: u32 = WHOLE / 20;
const LOSSY_OVER: u32 = WHOLE / 50;
/// The warning needs more gaps than this in one direction. The share from a single one lasts while
/// few frames arrive.
const LOSSY_GAPS: u32 = 4;

impl Evidence {
    /// The sum is capped a little above `limit`, so that a long bad period takes no longer to work
    /// off than a short one.
    fn add(&mut self, weight: u32, limit: u32) {
        self.0 = self.0.saturating_add(weight).min(limit + limit / 4);
    }

    fn take(&mut self, weight: u32) {
        self.0 = self.0.saturating_sub(weight);
    }

    fn quality(self, limit: u32) -> Quality {
        match self.0 {
            evidence if evidence >= limit => Quality::Poor,
            evidence if evidence >= limit / 2 => Quality::Suspect,
            evidence if evidence >= limit / 4 => Quality::Doubtful,
            _ => Quality::Good,
        }
    }
}

impl Direction {
    /// Records that `lost` frames are missing and `came` frames have arrived.
    fn count(&mut self, lost: u32, came: u32) {
        // A long gap on a link that was clean is an outage, and stays out of the loss rate that
        // administrators see. It still counts as evidence, so that repeated gaps show.
        let is_outage = lost > LOST_MAX && self.evidence.0 == 0 && self.lost < DOUBTFUL_LOST;
        let lost = lost.min(LOST_MAX);
        self.evidence.add(LOSS_WEIGHT * lost, LOSS_LIMIT);
        self.evidence.take(LOSS_WEIGHT * came.min(LOST_MAX));
        self.recovery.take(LOST_RELAPSES * lost);
        self.recovery
            .add(CAME_RECOVERS * came.min(LOST_MAX), RECOVERY_LIMIT);
        let lost = if is_outage { 0 } else { lost };
        self.gaps = self.gaps.saturating_add(lost.min(1));
        for _ in 0..lost {
            self.lost += (WHOLE - self.lost) / SHARE_FRAMES;
        }
        for _ in 0..came.min(LOST_MAX) {
            self.lost -= self.lost / SHARE_FRAMES;
        }
    }

    /// A frame that was counted as lost has arrived late: corrects the count.
    fn find(&mut self) {
        // Once to undo the loss, and once for the arrival.
        self.evidence.take(2 * LOSS_WEIGHT);
        self.recovery
            .add(LOST_RELAPSES + CAME_RECOVERS, RECOVERY_LIMIT);
        self.lost = self.lost.saturating_sub(WHOLE / SHARE_FRAMES);
    }

    fn percent(&self) -> u32 {
        (self.lost * 100 + WHOLE / 2) / WHOLE
    }
}

impl QualityEstimator {
    /// The counters for the next frame to the peer.
    pub(super) fn number(&mut self) -> Tally {
        // Skip zero, which marks a frame that is not counted.
        self.sent = self.sent.wrapping_add(1).max(1);
        Tally {
            sent: self.sent,
            seen: self.seen.unwrap_or_default(),
            received: self.received,
        }
    }

    /// A session begins. Frames lost between sessions, and the end of the last session, are no
    /// evidence about this one.
    pub(super) fn begin(&mut self) {
        self.seen = None;
        self.reported = None;
        self.late = Evidence::default();
        self.silent_beats = 0;
    }

    /// This node was paused. Frames that it missed are no evidence against any link.
    pub(super) fn resume(&mut self) {
        self.begin();
        self.from.evidence = Evidence(0);
        self.to.evidence = Evidence(0);
    }

    /// Records the counters of a received link frame of the proven session.
    pub(super) fn on_frame(&mut self, tally: Tally) {
        if tally.sent == 0 {
            return;
        }
        self.silent_beats = 0;
        self.received = self.received.wrapping_add(1);
        match self.seen.map(|seen| tally.sent.wrapping_sub(seen)) {
            None => self.seen = Some(tally.sent),
            Some(ahead) if ahead <= u32::MAX / 2 => {
                self.seen = Some(tally.sent);
                self.from.count(ahead.saturating_sub(1), ahead.min(1));
            }
            // The frame was overtaken by a later one, and therefore counted as lost. Its report
            // is out of date.
            Some(_) => return self.from.find(),
        }
        // The peer's session has just begun, and it has received no frame yet.
        if tally.seen == 0 {
            self.reported = None;
            return;
        }
        // The other direction: two reports of the peer show how many frames this node has sent in
        // between, and how many of them have arrived.
        if let Some(before) = self.reported {
            let numbered = tally.seen.wrapping_sub(before.seen);
            let came = tally.received.wrapping_sub(before.received);
            // The difference is negative: after a pause, the peer began with an overtaken frame.
            if numbered > u32::MAX / 2 {
                return;
            }
            self.to
                .count(numbered.saturating_sub(came), came.min(numbered));
            // More arrivals than new numbers: frames that counted as lost were only reordered.
            for _ in 0..came.saturating_sub(numbered).min(LOST_MAX) {
                self.to.find();
            }
        }
        self.reported = Some(tally);
    }

    /// Records the state of answers at a heartbeat.
    ///
    /// `overdue`: the last echoed challenge is older than allowed. `beats`: number of heartbeats in
    /// a peer timeout.
    pub(super) fn on_beat(&mut self, overdue: bool, beats: u32) {
        self.overdue = overdue;
        self.silent_beats = self.silent_beats.saturating_add(1);
        let weight = LATE_LIMIT * 2 / LATE_HALF_TIMEOUTS / beats.max(1);
        if overdue {
            self.late.add(weight, LATE_LIMIT);
        } else {
            self.late.take(weight / PROMPT_SHARE);
        }
    }

    /// Updates the quality. Returns it if it has changed.
    pub(super) fn evaluate(&mut self, now: Instant) -> Option<Quality> {
        let losses = self.from.evidence.max(self.to.evidence);
        let mut found = losses
            .quality(LOSS_LIMIT)
            .max(self.late.quality(LATE_LIMIT));
        // The evidence is noisy while it is small.
        if self.loses_many() || self.silent_beats >= DOUBTFUL_BEATS {
            found = found.max(Quality::Doubtful);
        }
        if mutant!(PoorLinksIgnored) {
            found = Quality::Good;
        }
        let next = self.evaluate_probation(now, found);
        (std::mem::replace(&mut self.quality, next) != next).then_some(next)
    }

    /// Puts the link on probation. If it is already, its recovery starts again.
    fn begin_probation(&mut self, now: Instant) {
        if self.probation.is_none() {
            self.backoff.fail(now, PROBATION_FIRST);
        }
        self.probation = Some(Probation { clean_since: None });
        self.from.recovery = Evidence(0);
        self.to.recovery = Evidence(0);
    }

    /// The quality that counts if the evidence shows `found`. A link that was poor is not good
    /// again at once.
    fn evaluate_probation(&mut self, now: Instant, found: Quality) -> Quality {
        let Some(probation) = &mut self.probation else {
            if found == Quality::Poor {
                self.begin_probation(now);
            }
            return found;
        };
        if found >= Quality::Suspect {
            // The evidence restarts at zero. Otherwise, what was collected in a long period of
            // losses would delay the recovery.
            self.from.evidence = Evidence(0);
            self.to.evidence = Evidence(0);
            self.late = Evidence(0);
        }
        // The evidence may just have been reset, so the answers and the loss rate must agree.
        let clean = found < Quality::Suspect
            && !self.overdue
            && self.from.lost.max(self.to.lost) < CLEAN_LOST;
        if !clean {
            probation.clean_since = None;
            return Quality::Poor;
        }
        let has_recovered = self.from.recovery.0.min(self.to.recovery.0) >= RECOVERY_LIMIT;
        // With many nodes and links, few frames go over each of them.
        let unsure = self.backoff.wait() * PROBATIONS_UNSURE;
        let wait = if has_recovered {
            self.backoff.wait()
        } else {
            unsure
        };
        if now.since(*probation.clean_since.get_or_insert(now)) < wait.min(PROBATION_MAX) {
            return Quality::Suspect;
        }
        self.probation = None;
        self.backoff.record(now, true);
        Quality::Good
    }

    /// `Some(true)` when losses have been high for [`WATCHED`], `Some(false)` when they have been
    /// over for that long.
    pub(super) fn evaluate_losses(&mut self, now: Instant) -> Option<bool> {
        let most = self.from.lost.max(self.to.lost);
        // Two thresholds, so that a loss rate near one of them does not toggle the warning.
        let has_crossed_threshold = if self.reported_lossy {
            most < LOSSY_OVER
        } else {
            most >= LOSSY
        };
        if !has_crossed_threshold {
            self.lossy = None;
            self.from.gaps = 0;
            self.to.gaps = 0;
            return None;
        }
        // Only the start of the warning needs gaps, not its end.
        let is_proven = self.reported_lossy || self.from.gaps.max(self.to.gaps) > LOSSY_GAPS;
        if now.since(*self.lossy.get_or_insert(now)) < WATCHED || !is_proven {
            return None;
        }
        self.lossy = None;
        self.reported_lossy = !self.reported_lossy;
        Some(self.reported_lossy)
    }

    pub(super) fn quality(&self) -> Quality {
        self.quality
    }

    /// Whether many of the recent frames were lost.
    pub(super) fn loses_many(&self) -> bool {
        self.from.lost.max(self.to.lost) >= DOUBTFUL_LOST
    }

    /// Whether losses have been high for some seconds.
    pub(super) fn is_lossy(&self) -> bool {
        self.reported_lossy
    }

    /// Whether there is any evidence against the link, even far below [`Quality::Suspect`]. Its
    /// heartbeats are not suppressed then, because they supply the measurements.
    pub(super) fn is_suspicious(&self) -> bool {
        let Evidence(evidence) = self.from.evidence.max(self.to.evidence).max(self.late);
        let is_lossy = self.reported_lossy || self.lossy.is_some();
        evidence > 0 || self.quality != Quality::Good || self.probation.is_some() || is_lossy
    }

    /// The link has lost several frames in a row while another link to the peer has lost none: it
    /// is poor.
    pub(super) fn mark_poor(&mut self, now: Instant) {
        self.begin_probation(now);
        self.quality = Quality::Poor;
    }

    /// Whether the link was poor, and has not been good since.
    pub(super) fn is_on_probation(&self) -> bool {
        self.probation.is_some()
    }

    /// The share of frames from the peer that are lost, in percent.
    pub(super) fn lost_from(&self) -> u32 {
        self.from.percent()
    }

    /// The share of frames to the peer that are lost, in percent.
    pub(super) fn lost_to(&self) -> u32 {
        self.to.percent()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(50);

    /// Two nodes' accounts of each other, and a random generator.
    struct Pair {
        one: QualityEstimator,
        other: QualityEstimator,
        now: Instant,
        random: u64,
    }

    impl Pair {
        fn new(seed: u64) -> Self {
            let estimator = QualityEstimator::default;
            Self {
                one: estimator(),
                other: estimator(),
                now: Instant::ZERO,
                random: seed | 1,
            }
        }

        fn chance(&mut self, percent: u64) -> bool {
            self.random ^= self.random << 13;
            self.random ^= self.random >> 7;
            self.random ^= self.random << 17;
            (self.random >> 33) % 100 < percent
        }

        /// Sends twenty frames a second in each direction, and loses `to` and `from` percent of
        /// them. Stops when `one` finds the link poor or good again. Returns the time that this
        /// took, and the new quality.
        fn run(&mut self, to: u64, from: u64, most: Duration) -> Option<(Duration, Quality)> {
            let start = self.now;
            while self.now.since(start) < most {
                self.now += STEP;
                let (there, back) = (self.one.number(), self.other.number());
                if !self.chance(to) {
                    self.other.on_frame(there);
                }
                if !self.chance(from) {
                    self.one.on_frame(back);
                }
                let before = self.one.probation.is_some();
                if let Some(quality) = self.one.evaluate(self.now)
                    && self.one.probation.is_some() != before
                {
                    return Some((self.now.since(start), quality));
                }
            }
            None
        }
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_path_that_loses_most_frames_in_either_direction_is_found_within_seconds() {
        for (to, from, most) in [
            (90, 0, 10),
            (0, 90, 10),
            (80, 80, 6),
            (70, 70, 10),
            (60, 60, 20),
        ] {
            for seed in 1..50 {
                let found = Pair::new(seed * 7919).run(to, from, seconds(60));
                let Some((took, Quality::Poor)) = found else {
                    panic!("{to} {from} {seed}: {found:?}")
                };
                assert!(took <= seconds(most), "{to} {from} {seed}: {took:?}");
            }
        }
    }

    #[test]
    fn a_path_that_loses_every_fourth_frame_is_not_poor() {
        for seed in 1..20 {
            assert_eq!(Pair::new(seed * 7919).run(25, 25, seconds(3_600)), None);
        }
    }

    #[test]
    fn a_poor_link_is_good_again_after_a_probation_that_doubles_with_each_relapse() {
        let mut pair = Pair::new(1);
        let mut waits = Vec::new();
        for _ in 0..10 {
            assert!(matches!(
                pair.run(95, 95, seconds(60)),
                Some((_, Quality::Poor))
            ));
            let Some((took, Quality::Good)) = pair.run(0, 0, seconds(600)) else {
                panic!("poor for good")
            };
            waits.push(took.as_secs());
        }
        let probations = [1, 2, 4, 8, 16, 20, 20, 20, 20, 20];
        assert!(
            waits
                .iter()
                .zip(probations)
                .all(|(took, wait)| (wait..wait + 3).contains(took)),
            "{waits:?}"
        );
        pair.run(0, 0, seconds(1_200));
        pair.run(95, 95, seconds(60));
        assert!(
            pair.run(0, 0, seconds(600))
                .is_some_and(|(took, _)| took < seconds(5)),
            "forgiven"
        );
    }

    #[test]
    fn losses_are_told_by_direction() {
        let mut pair = Pair::new(3);
        pair.run(0, 20, seconds(60));
        assert!((10..30).contains(&pair.one.lost_from()) && pair.one.lost_to() == 0);
        assert!((10..30).contains(&pair.other.lost_to()) && pair.other.lost_from() == 0);
    }

    #[test]
    fn losses_are_worth_a_line_when_they_last_and_another_when_they_are_over() {
        let mut pair = Pair::new(3);
        let mut lines = Vec::new();
        for lost in [0, 15, 0] {
            for _ in 0..1_200 {
                pair.run(0, lost, STEP);
                lines.extend(pair.one.evaluate_losses(pair.now));
            }
        }
        assert_eq!(lines, [true, false]);
    }

    #[test]
    fn an_outage_of_any_length_is_not_reported_as_packet_loss_even_if_few_frames_follow() {
        for frames in 1..40 {
            let mut pair = Pair::new(3);
            pair.run(0, 0, seconds(1));
            pair.run(100, 100, STEP * frames);
            for _ in 0..30 {
                pair.run(0, 0, STEP);
                pair.now += seconds(2);
                assert_eq!(pair.one.evaluate_losses(pair.now), None, "{frames} frames");
                assert!(
                    frames <= LOST_MAX || pair.one.lost_from() + pair.one.lost_to() == 0,
                    "{frames} frames"
                );
            }
        }
    }

    #[test]
    fn answers_that_are_always_late_make_a_link_poor_and_a_pause_does_not() {
        let mut estimator = QualityEstimator::default();
        let beats = |estimator: &mut QualityEstimator, count, overdue| {
            for _ in 0..count {
                estimator.on_beat(overdue, 10);
                estimator.silent_beats = 0;
            }
            estimator.evaluate(Instant::ZERO);
            estimator.quality()
        };
        assert_eq!(
            beats(&mut estimator, 6, true),
            Quality::Doubtful,
            "a pause of a second"
        );
        assert_eq!(beats(&mut estimator, 100, false), Quality::Good);
        assert_eq!(beats(&mut estimator, 14, true), Quality::Suspect);
        assert_eq!(beats(&mut estimator, 1, true), Quality::Poor);
    }

    #[test]
    fn frames_that_overtake_each_other_are_not_lost() {
        let (mut one, mut other) = (QualityEstimator::default(), QualityEstimator::default());
        for _ in 0..1_000 {
            let [first, second] = [one.number(), one.number()];
            other.on_frame(second);
            // This report counts the first frame as missing.
            one.on_frame(other.number());
            other.on_frame(first);
            one.on_frame(other.number());
        }
        assert_eq!(
            (other.quality(), one.evaluate(Instant::ZERO)),
            (Quality::Good, None)
        );
        assert_eq!(
            (other.from.evidence.0, other.lost_from(), one.lost_to()),
            (0, 0, 0)
        );
    }
}
