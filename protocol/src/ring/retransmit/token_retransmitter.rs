//! Token retransmission: accepts each token once, forwards it, and retransmits it until it has
//! arrived.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    identity::{Member, NodeId},
    links::{Destination, Routing},
    mutant,
    ring::{
        common::Common,
        timers::Timer,
        trace::{Point, TraceEvent},
    },
    ring_id::RingId,
    rtt::Rtt,
    time::Instant,
    wire::Seq,
};

/// The tokens of one ring as they pass this node: the commit token's two rotations, then the
/// regular token. One counter counts the hops of both, so a late commit token never counts as new.
///
/// A token that was forwarded is retransmitted until there is a sign that it has arrived: a later
/// token, a frame that a later holder has sequenced, or an acknowledgement. A member acknowledges
/// only tokens that it gets twice. The first wait follows the measured rotation: so a busy ring
/// repairs a lost token within milliseconds, without an acknowledgement for each token.
#[derive(Debug)]
pub(crate) struct TokenRetransmitter {
    ring: RingId,
    successor: NodeId,
    predecessor: NodeId,
    /// The members, ascending.
    route: Vec<Member>,
    /// Highest hop accepted.
    accepted: u64,
    /// When the token was forwarded, if it comes back without being held.
    passed_at: Option<Instant>,
    rotation: Rotation,
    /// The times of the last two rotations, the latest first.
    took: [Duration; 2],
    /// The last token was retransmitted somewhere along the ring.
    is_late: bool,
    /// The last time at which a token was probably lost.
    lost_at: Option<Instant>,
    /// The token as it was forwarded, until the successor is known to have it.
    retained: Option<Retained>,
    /// The link to the successor is denied, because a token was given up and has not come back.
    denies_successor: bool,
    /// The last token that was sent twice, and the time of the last loss before it. The
    /// acknowledgement may come after the next token.
    sent_twice: Option<SentTwice>,
}

#[derive(Debug)]
struct SentTwice {
    hop: u64,
    lost_before: Option<Instant>,
}

#[derive(Debug)]
struct Retained {
    hop: u64,
    /// A frame with a higher sequence number comes from a member that had this token or a later
    /// one.
    seq: Seq,
    frame: Bytes,
    pace: Pace,
    /// Its copies take only the links in use until then.
    detour_at: Instant,
    /// When it was sent last.
    sent_at: Instant,
    wait: Duration,
    /// How often it was sent.
    copies: u32,
    /// The sum of the waits after these copies. Unlike the time since the first one, it leaves out
    /// a pause of this node.
    unanswered: Duration,
    /// It is no longer sent to the successor.
    is_given_up: bool,
    /// The time of the last loss before this token.
    lost_before: Option<Instant>,
}

/// What the token does after this node has forwarded it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Pace {
    /// It comes back without being held, and members wait for it.
    Busy,
    /// The same, and it may be queued behind many frames, none of which is known to be lost.
    /// Congestion control must see that delay, so its copies take other links only if it is much
    /// later than the one before.
    Saturated,
    /// It comes back without being held, and only shows whether frames have arrived.
    Proof,
    /// It may be held at another member.
    Idle,
}

impl Pace {
    /// Whether members wait for the token, so that it is retransmitted quickly.
    fn is_needed(self) -> bool {
        matches!(self, Self::Busy | Self::Saturated)
    }
}

/// How long a token may be queued behind frames, after a rotation that took this long. The least is
/// the time of the initial windows at 3 Mbit/s; more would delay a failover.
fn queued_max(took: Duration) -> Duration {
    (took * 2).max(BACKOFF_MAX / 3)
}

/// How long the token takes to come back if it is not held.
#[derive(Clone, Copy, Debug, Default)]
struct Rotation {
    /// `None` before the first measurement.
    measured: Option<Rtt>,
    /// The shortest one of this ring.
    min: Option<Duration>,
}

impl TokenRetransmitter {
    /// `members` ascending, with `me` among them.
    pub(crate) fn new(ring: RingId, members: &[Member], me: Member) -> Self {
        Self {
            ring,
            successor: successor(members, me).node,
            predecessor: predecessor(members, me).node,
            route: members.to_vec(),
            accepted: 0,
            passed_at: None,
            rotation: Rotation::default(),
            took: [Duration::ZERO; 2],
            is_late: false,
            lost_at: None,
            retained: None,
            denies_successor: false,
            sent_twice: None,
        }
    }

    /// The member that passes tokens to this node.
    pub(crate) fn predecessor(&self) -> NodeId {
        self.predecessor
    }

    /// The member to which this node passes tokens.
    pub(crate) fn successor(&self) -> NodeId {
        self.successor
    }

    pub(crate) fn ring(&self) -> RingId {
        self.ring
    }

    /// Whether a member of `ring` can never install the ring of these tokens any more, because the
    /// ring sequence numbers that a node installs only grow.
    pub(crate) fn is_overtaken_by(&self, ring: RingId) -> bool {
        ring.seq >= self.ring.seq && ring != self.ring
    }

    /// Hops in a rotation.
    pub(crate) fn members(&self) -> u64 {
        self.route.len() as u64
    }

    pub(crate) fn route(&self) -> &[Member] {
        &self.route
    }

    pub(crate) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// Whether a token with this counter is new. It counts as accepted from now on.
    pub(crate) fn accept(&mut self, common: &mut Common, hop: u64) -> bool {
        if hop <= self.accepted {
            return false;
        }
        if mutant!(LateTokenNotForgiven) {
            self.denies_successor = false;
        }
        // All members have passed the token on, so none has acted on its copies, and the ring goes
        // on. If the link stayed denied, no larger ring would ever seem to be connected.
        if std::mem::take(&mut self.denies_successor) {
            common.reach.set_responsive(self.successor());
            common.damping.withdraw_stall();
        }
        self.is_late = false;
        // Only a token that was not held, and has made exactly one rotation, measures its time.
        if let Some(passed_at) = self.passed_at.take()
            && hop == self.accepted.saturating_add(self.members())
        {
            let took = common.now.since(passed_at);
            self.is_late = self.rotation.is_late(took);
            // Do not measure a rotation in which the token was retransmitted (Karn's rule).
            // Otherwise each lost token would lengthen the wait for the next one.
            // In a saturated ring, a copy shows no loss, because the token may only be queued.
            let was_lost =
                |retained: &Retained| retained.copies > 1 && retained.pace != Pace::Saturated;
            if !self.retained.as_ref().is_some_and(was_lost) {
                self.rotation.measure(took);
            }
            self.took = [took, self.took[0]];
        }
        self.accepted = hop;
        common.stats.on_token(common.now);
        common.trace.note(|| TraceEvent::TokenTaken {
            ring: self.ring,
            hop,
        });
        if let Some(retained) = &self.retained
            && retained.copies > 1
        {
            // Unless the successor acknowledges that it received both copies, the first one was
            // lost.
            self.lost_at = Some(common.now);
        }
        self.on_arrived(common, hop);
        true
    }

    /// Forwards a commit token to the next member, and retransmits it until there is a sign that it
    /// has arrived.
    ///
    /// No frame counts as such a sign, which is why the highest possible `Seq` is passed.
    pub(crate) fn pass(&mut self, common: &mut Common, hop: u64, frame: Bytes) {
        self.pass_over(
            Routing::Redundant,
            Pace::Busy,
            common,
            hop,
            Seq(u64::MAX),
            frame,
        );
    }

    /// The same for a regular token. `seq` is the token's: frames with higher sequence numbers
    /// prove that it has arrived.
    pub(crate) fn pass_ordered(
        &mut self,
        common: &mut Common,
        pace: Pace,
        hop: u64,
        seq: Seq,
        frame: Bytes,
    ) {
        // An idle token is retransmitted late. So it goes over all links, and one that fails does
        // not stop the ring. If a network has failed for all members, each of them would lose the
        // token. So one that arrives late is forwarded over all links, too.
        // The exception is a delay that a queue explains: see `Pace::Saturated`.
        let is_queued = pace == Pace::Saturated && self.took[0] < queued_max(self.took[1]);
        let is_redundant = pace == Pace::Idle || self.is_late && !is_queued;
        let routing = if is_redundant {
            Routing::Redundant
        } else {
            Routing::Usual
        };
        self.pass_over(routing, pace, common, hop, seq, frame);
    }

    /// Sends the token to the successor, keeps a copy, and schedules the first retransmission for
    /// when the token should be back at this `pace`. A ring of one cannot lose it, and keeps no
    /// copy.
    fn pass_over(
        &mut self,
        routing: Routing,
        pace: Pace,
        common: &mut Common,
        hop: u64,
        seq: Seq,
        frame: Bytes,
    ) {
        common.stats.on_token_passed(common.now);
        self.passed_at = (pace != Pace::Idle).then_some(common.now);
        common.send_large(routing, Destination::Node(self.successor), frame.clone());
        if self.successor != common.me.node {
            let wait = self
                .rotation
                .resend_wait()
                .min(common.settings.token_retransmit);
            // On a network that loses nothing, an idle token comes back in time, and needs no
            // acknowledgement. That saves two packets in three.
            let loses = self
                .lost_at
                .is_some_and(|last| common.now.since(last) < LOSSES_REMEMBERED);
            let first = match pace {
                // If the last ring's token got stuck, ask for the acknowledgement early, too:
                // `state/stuck_token.rs` decides by how long the copies stay unanswered.
                Pace::Idle if !loses && common.stuck.is_none() => {
                    common.settings.token_hold * 5 / 4 + RESEND_WAIT_MAX
                }
                Pace::Idle => RESEND_WAIT_MAX,
                Pace::Proof => {
                    // Only the sender waits for it, so each hop gets the shortest wait.
                    let slow = RESEND_WAIT_MIN
                        .saturating_mul(u32::try_from(self.members()).unwrap_or(u32::MAX));
                    slow.min(common.settings.token_retransmit).max(wait)
                }
                Pace::Busy | Pace::Saturated => wait,
            };
            common.arm_after(Timer::TokenRetransmit, first);
            self.retained = Some(Retained {
                hop,
                seq,
                frame,
                pace,
                detour_at: if pace == Pace::Saturated {
                    common.now + queued_max(self.took[0])
                } else {
                    common.now
                },
                sent_at: common.now,
                wait,
                copies: 1,
                unanswered: Duration::ZERO,
                is_given_up: false,
                lost_before: self.lost_at,
            });
        }
    }

    /// Whether this node still retransmits the token that it passed on.
    #[cfg(any(test, feature = "fixtures"))]
    pub(crate) fn retains(&self) -> bool {
        self.retained.is_some()
    }

    /// For how long the token has been retransmitted without a sign that it has arrived.
    pub(crate) fn unanswered(&self) -> Duration {
        self.retained
            .as_ref()
            .map_or(Duration::ZERO, |retained| retained.unanswered)
    }

    /// Stops retransmitting to the successor. The token is kept, because `stuck_token` sends it to
    /// the other members to find out which end is at fault.
    pub(crate) fn give_up(&mut self) {
        if let Some(retained) = &mut self.retained {
            retained.is_given_up = true;
            self.denies_successor = true;
        }
    }

    /// The token, if it was given up and there is still no sign that it has arrived.
    pub(crate) fn given_up(&self) -> Option<Bytes> {
        self.retained
            .as_ref()
            .filter(|retained| retained.is_given_up)
            .map(|retained| retained.frame.clone())
    }

    /// The successor has the token with this counter, or a later one came back.
    pub(crate) fn on_arrived(&mut self, common: &mut Common, hop: u64) {
        if let Some(retained) = &self.retained
            && retained.hop <= hop
        {
            self.retained = None;
            common.timers.disarm(Timer::TokenRetransmit);
        }
    }

    /// The successor has received the token twice. If it was sent only twice, the first one was
    /// late, and none was lost.
    pub(crate) fn on_acknowledged(&mut self, common: &mut Common, hop: u64) {
        if let Some(token) = self.sent_twice.take_if(|token| token.hop == hop) {
            self.lost_at = token.lost_before;
        }
        self.on_arrived(common, hop);
    }

    /// Handles a received frame of this ring as evidence that the token has arrived.
    pub(crate) fn on_frame(&mut self, common: &mut Common, seq: Seq) {
        if let Some(retained) = &self.retained
            && retained.seq < seq
        {
            self.retained = None;
            common.timers.disarm(Timer::TokenRetransmit);
        }
    }

    /// How long a member that needs the token waits for it before it requests it again.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.rotation.resend_wait()
    }

    /// The shortest rotation so far; zero before the first one.
    pub(crate) fn rotation_min(&self) -> Duration {
        self.rotation.min.unwrap_or_default()
    }

    /// Another member is waiting for the token. If this node would retransmit it late, and does not
    /// know that it has arrived, it may be lost: then it is retransmitted now.
    pub(crate) fn on_missed(&mut self, common: &mut Common) {
        // The token may still be in flight.
        if let Some(retained) = &mut self.retained
            && !retained.pace.is_needed()
            && common.now.since(retained.sent_at) >= retained.wait / 2
        {
            retained.pace = Pace::Busy;
            self.resend(common);
        }
    }

    /// Retransmits the token.
    ///
    /// If no member waits for it, the second copy only asks for an acknowledgement: the token may
    /// be held, or a member may be paused. Without an answer, a copy was probably lost.
    pub(crate) fn resend(&mut self, common: &mut Common) {
        let Some(retained) = &mut self.retained else {
            return;
        };
        common.trace.meet(Point::TokenResent);
        let is_needed = retained.pace.is_needed();
        // Capped, so that a pause of this node does not count against the successor.
        retained.unanswered += common
            .now
            .since(retained.sent_at)
            .min(retained.wait.max(RESEND_WAIT_MAX));
        retained.sent_at = common.now;
        retained.copies = retained.copies.saturating_add(1);
        self.sent_twice = (retained.copies == 2).then_some(SentTwice {
            hop: retained.hop,
            lost_before: retained.lost_before,
        });
        let is_quick = is_needed && retained.copies <= COPIES_QUICK;
        let most = if is_quick {
            RESEND_WAIT_MAX * 2
        } else {
            BACKOFF_MAX
        };
        retained.wait = (retained.wait * 2)
            .min(most)
            .min(common.settings.token_retransmit);
        let wait = if retained.pace == Pace::Idle {
            retained.wait.max(RESEND_WAIT_MAX)
        } else {
            retained.wait
        };
        common.arm_after(Timer::TokenRetransmit, wait);
        if common.now < retained.detour_at {
            common
                .timers
                .arm_earlier(Timer::TokenRetransmit, retained.detour_at);
        }
        let to = Destination::Node(self.successor);
        let frame = retained.frame.clone();
        let only_wants_ack = retained.copies == 2 && !is_needed;
        if !only_wants_ack {
            self.lost_at = Some(common.now);
        }
        if common.now < retained.detour_at {
            // The token may only be queued. Over an idle link, a copy would bypass the queue whose
            // delay congestion control has to measure.
            common.send_large(Routing::Usual, to, frame);
        } else if retained.copies > 2 {
            // Two copies are lost, perhaps because of their size, so send small fragments.
            common.send_again(to, frame, retained.copies);
        } else {
            let routing = if only_wants_ack {
                Routing::Redundant
            } else {
                Routing::Retransmitted
            };
            common.send_large(routing, to, frame);
        }
    }
}

/// The member that passes tokens to `me` on a ring of `members`, which are ascending.
pub(crate) fn predecessor(members: &[Member], me: Member) -> Member {
    let before = members
        .iter()
        .rev()
        .find(|member| member.node < me.node)
        .or(members.last());
    before.copied().unwrap_or(me)
}

/// The member to which `me` passes tokens.
pub(crate) fn successor(members: &[Member], me: Member) -> Member {
    let after = members
        .iter()
        .find(|member| member.node > me.node)
        .or(members.first());
    after.copied().unwrap_or(me)
}

impl Rotation {
    /// A rotation that took longer than the longest wait was probably held up by a loss. It counts
    /// only as much as the current wait, so the wait grows if all rotations are that long.
    fn measure(&mut self, took: Duration) {
        self.min = Some(self.min.map_or(took, |min| min.min(took)));
        let took = if took > RESEND_WAIT_MAX {
            self.resend_wait()
        } else {
            took
        };
        self.measured = Some(Rtt::update(self.measured, took));
    }

    /// Whether the token has probably been lost and retransmitted in a rotation that took this
    /// long.
    fn is_late(self, took: Duration) -> bool {
        self.measured.is_some() && took >= self.resend_wait()
    }

    /// The wait before the first retransmission.
    fn resend_wait(self) -> Duration {
        self.measured.map_or(RESEND_WAIT_MAX / 2, |rtt| {
            (2 * rtt.smoothed)
                .max(rtt.smoothed + 4 * rtt.variation)
                .clamp(RESEND_WAIT_MIN, RESEND_WAIT_MAX)
        })
    }
}

/// A lost token is remembered for this long. Meanwhile, each idle token is acknowledged.
const LOSSES_REMEMBERED: Duration = Duration::from_secs(10);

/// Within less time the successor may only be waiting for a CPU.
const RESEND_WAIT_MIN: Duration = Duration::from_millis(1);
/// A lost token must be repaired quickly, even if a rotation takes longer.
const RESEND_WAIT_MAX: Duration = Duration::from_millis(20);
/// The longest wait between two copies, so that the ring continues soon after an outage, however
/// long its token timeout is.
const BACKOFF_MAX: Duration = Duration::from_millis(300);
/// While members wait for the token, this many copies are at most 2 * [`RESEND_WAIT_MAX`] apart.
/// On a path that loses 40 % of its packets, one token in 10,000 needs more. If the successor is
/// paused, many copies would only fill its socket.
const COPIES_QUICK: u32 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_first_wait_follows_the_rotation_within_its_bounds() {
        let mut rotation = Rotation::default();
        assert_eq!(rotation.resend_wait(), RESEND_WAIT_MAX / 2);
        (0..100).for_each(|_| rotation.measure(ms(3)));
        assert!(
            (ms(6)..ms(7)).contains(&rotation.resend_wait()),
            "{rotation:?}"
        );
        (0..100).for_each(|_| rotation.measure(Duration::from_micros(50)));
        assert_eq!(rotation.resend_wait(), RESEND_WAIT_MIN);
        (0..100).for_each(|i| rotation.measure(ms(1 + 17 * (i % 2))));
        assert_eq!(rotation.resend_wait(), RESEND_WAIT_MAX);
    }

    #[test]
    fn a_token_that_was_repeated_on_its_way_is_late() {
        let mut rotation = Rotation::default();
        assert!(!rotation.is_late(ms(100)), "nothing is known yet");
        (0..100).for_each(|_| rotation.measure(ms(3)));
        assert!(!rotation.is_late(ms(5)) && rotation.is_late(ms(3) + rotation.resend_wait()));
    }

    #[test]
    fn one_long_rotation_changes_the_wait_little_and_many_raise_it() {
        let mut rotation = Rotation::default();
        (0..100).for_each(|_| rotation.measure(ms(1)));
        rotation.measure(ms(180));
        assert!(rotation.resend_wait() < ms(3), "{rotation:?}");
        (0..15).for_each(|_| rotation.measure(ms(180)));
        assert_eq!(rotation.resend_wait(), RESEND_WAIT_MAX);
    }
}
