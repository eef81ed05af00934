//! The quorum lease: how long clients may rely on "quorate".
//!
//! A node learns later than others that its configuration has ended. So "quorate" is a lease. It counts from the last time at
//! which this node knows that no other partition can have had quorum: the second-to-last visit of the token ([`Visits`]), or a roll
//! call that enough members have answered. It ends just before the others may give up the token, so it runs out while they
//! wait for a silent node, and costs no further time. Clients that ask and clients that track changes get the same answer. It names
//! a *view*, the configuration for which it was announced:
//!
//! - If a change of the membership ends with quorum while the lease is valid, there is no gap: the old view stays
//!   meanwhile.
//! - If the new configuration has quorum, but lost members may still hold leases, the lease for the old view continues, renewed
//!   by the new ring. The new view is announced when those leases have certainly expired. So two partitions never have quorum in
//!   different views (no split brain), and a majority that stays together always has quorum in one.
//! - If the new configuration has no quorum, the lease ends immediately.
//! - With a quorum device, the lease lasts until the device can have voted: see [`length_for`].
//! - Grants of arbiters extend the lease. If the ring needs them, nothing else does.

use std::time::Duration;

use protocol::{Instant, mutant, ring::Visits};
use votes::Settings;

/// The state of the ring at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingWatch {
    /// A ring is installed, and no other one is being formed.
    pub(crate) operational: bool,
    /// The visits of the token. `None` for a ring of one.
    pub(crate) visits: Option<Visits>,
}

/// What may be announced about the configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LeaseDecision {
    /// The configuration has ended, or its verdict is not final yet.
    Open,
    /// No quorum.
    Inquorate,
    /// Quorum, to be announced when the leases of lost nodes have expired.
    Delayed,
    /// Quorum.
    Quorate,
}

/// The lease of one node.
#[derive(Clone, Debug)]
pub(crate) struct QuorumLease {
    decision: LeaseDecision,
    /// The last notification to clients was "quorate".
    announced: bool,
    /// When the lease expires, unless it is renewed before. `None`: never, in a ring of one.
    expires: Option<Instant>,
    /// Deliveries belong to the configuration of the current ring. After its end they do not: late messages of the old
    /// configuration are delivered when the next ring is already installed.
    entered: bool,
    /// The ring is installed.
    up: bool,
    /// The last visit of the token in the configuration that has ended.
    last_visit: Option<Instant>,
    /// The installed ring has or had quorum, so answers of its members renew the lease, also after its end.
    is_backed: bool,
    /// Another partition could have quorum beside the ring, unless the arbiters vote for it. So its token renews nothing.
    needs_arbiters: bool,
    /// Until then the arbiters keep other partitions from having quorum, whatever `expires` says.
    backing: Instant,
    length: Duration,
}

/// The length of a lease, with a margin for clock drift.
pub(crate) fn with_margin(lease: Duration) -> Duration {
    lease + lease / 64
}

/// The inverse of [`with_margin`], in whole milliseconds. The rounding error is much less than the margin.
pub(crate) fn without_margin(rest: Duration) -> Duration {
    let lease = rest - rest / 65;
    lease - Duration::from_nanos(u64::from(lease.subsec_nanos() % 1_000_000))
}

/// The time that a quorum device needs to vote, once its server knows of both partitions.
const DEVICE_VOTE: Duration = Duration::from_secs(1);

/// The time that is added for a claim to reach the arbiters and come back, with repetitions.
const ARBITER_VOTE: Duration = Duration::from_millis(500);

/// The length of a lease in a ring that waits for `absence_max` after a visit of its token.
///
/// Nodes that need the quorum device cannot renew their lease by a roll call, so it has to last until the device has voted. If
/// one of two machines loses power, its connection to corosync-qnetd stays open for up to 1.2 times the device's timeout. Without
/// this time, the other node would lose quorum meanwhile, and pacemaker would stop all resources. In larger clusters, most losses
/// leave a majority without the device, and a longer lease would only delay the new view.
pub(crate) fn length_for(absence_max: Duration, settings: &Settings) -> Duration {
    let usual = without_margin(absence_max);
    match settings
        .device
        .filter(|device| device.votes > 0 && settings.lease)
    {
        Some(device) if device.arbiters != 0 => usual + ARBITER_VOTE,
        Some(device) if settings.voter_set.seats().len() == 2 => {
            (usual + DEVICE_VOTE).max(device.timeout * 3 / 2)
        }
        Some(_) => usual + DEVICE_VOTE,
        None => usual,
    }
}

/// A message to all clients that track changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Notification {
    pub(crate) quorate: bool,
}

impl QuorumLease {
    pub(crate) fn new(length: Duration) -> Self {
        Self {
            decision: LeaseDecision::Open,
            announced: false,
            expires: None,
            entered: false,
            up: false,
            last_visit: None,
            is_backed: false,
            needs_arbiters: false,
            backing: Instant::ZERO,
            length,
        }
    }

    /// How long the lease may be valid after the second-to-last visit of the token.
    pub(crate) fn length(&self) -> Duration {
        self.length
    }

    /// Changes the length. Before it becomes longer, the other nodes must know the new value.
    pub(crate) fn set_length(&mut self, length: Duration) {
        self.length = length;
    }

    /// There is a verdict, which needs the arbiters or not.
    pub(crate) fn set_needs_arbiters(&mut self, needs_arbiters: bool) {
        self.needs_arbiters = needs_arbiters && !mutant!(LeaseOutlastsGrant);
    }

    /// The arbiters keep other partitions from having quorum until then. The time may be earlier than the last one.
    pub(crate) fn set_backing(&mut self, until: Instant) {
        self.backing = until;
    }

    /// Whether the installed ring has or had quorum, so that its members' promises count.
    pub(crate) fn is_backed(&self) -> bool {
        self.is_backed
    }

    /// When the lease ends unless it is renewed. `None`: never.
    fn end_at(&self) -> Option<Instant> {
        self.expires.map(|at| at.max(self.backing))
    }

    /// How much longer the lease of another member may be valid, if it has this length: counted from the last visit of the
    /// token here, or from when this node has `answered` its roll call, with a margin for clock drift.
    pub(crate) fn remaining(
        &self,
        now: Instant,
        length: Duration,
        answered: Option<Instant>,
    ) -> Duration {
        let Some(last) = self.last_visit.max(answered) else {
            return Duration::ZERO;
        };
        with_margin(length).saturating_sub(now.since(last))
    }

    /// Renews the lease, or lets it expire. `confirmed`: the last roll call that enough members have answered. Returns the
    /// notification for clients, if there is one.
    pub(crate) fn watch(
        &mut self,
        now: Instant,
        ring: RingWatch,
        confirmed: Option<Instant>,
    ) -> Option<Notification> {
        if ring.operational {
            self.up = true;
            return self.renew(
                now,
                ring.visits
                    .map(|visits| confirmed.map_or(visits.previous, |at| at.max(visits.previous))),
            );
        }
        // A ring of one ends only by this node's own decision: its lease was valid until now.
        self.end(ring.visits.unwrap_or(Visits {
            previous: now,
            last: now,
        }));
        if self.announced && self.is_backed {
            self.expires = self.expires.max(confirmed.map(|at| at + self.length));
        }
        self.handle_timeout(now)
    }

    /// The ring is installed, as far as this node knows; the others may have moved on already. A lease that has expired is
    /// granted again when the token or the answers are back.
    fn renew(&mut self, now: Instant, since: Option<Instant>) -> Option<Notification> {
        // The members know only the length in this ring. A lease from an earlier one may be longer.
        self.expires = self
            .expires
            .map(|at| since.map_or(at, |since| at.min(since + self.length)));
        if matches!(
            self.decision,
            LeaseDecision::Quorate | LeaseDecision::Delayed
        ) {
            let expires = if self.needs_arbiters {
                self.expires.or(Some(Instant::ZERO))
            } else {
                since.map(|since| since + self.length)
            };
            let stands = expires.is_none_or(|at| now < at.max(self.backing));
            if self.announced {
                self.expires = expires;
            } else if stands && self.decision == LeaseDecision::Quorate {
                (self.announced, self.expires) = (true, expires);
                return Some(Notification { quorate: true });
            }
        }
        self.handle_timeout(now)
    }

    /// The configuration is ending. If the ring has gone through several states within one loop iteration, its visits are
    /// not known: then it counts as installed until now.
    pub(crate) fn interrupt(&mut self, now: Instant) {
        self.end(Visits {
            previous: now,
            last: now,
        });
    }

    /// The configuration has ended, if there was one; the token's visits were these.
    fn end(&mut self, visits: Visits) {
        let was_there = self.up || self.entered;
        (self.up, self.entered) = (false, false);
        if was_there {
            self.last_visit = Some(visits.last);
            let was_open =
                std::mem::replace(&mut self.decision, LeaseDecision::Open) == LeaseDecision::Open;
            if self.announced && !((was_open || self.needs_arbiters) && self.expires.is_some()) {
                self.expires = self.expires.max(Some(visits.previous + self.length));
            }
        }
    }

    /// A configuration starts: from now on, deliveries belong to it.
    pub(crate) fn begin(&mut self) {
        (self.entered, self.is_backed) = (true, false);
    }

    /// There is a verdict on the configuration. Quorum in a configuration that has ended is void. `is_delayed`: the new view
    /// must not be announced yet; the old one stays meanwhile. Returns the notification for clients, if there is one.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        quorate: bool,
        is_delayed: bool,
    ) -> Option<Notification> {
        if quorate && !self.entered {
            return None;
        }
        self.is_backed = quorate;
        if quorate && is_delayed {
            self.decision = LeaseDecision::Delayed;
            return self.handle_timeout(now);
        }
        Some(self.tell(now, quorate))
    }

    /// The verdict is not final: the last announcement stays until its lease expires.
    pub(crate) fn leave_open(&mut self, now: Instant) -> Option<Notification> {
        (self.decision, self.is_backed) = (LeaseDecision::Open, false);
        if self.announced {
            let last = self.last_visit.unwrap_or(now);
            self.expires.get_or_insert(last + self.length);
        }
        self.handle_timeout(now)
    }

    /// Handles the timers that have expired.
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> Option<Notification> {
        self.end_at()
            .filter(|at| *at <= now)
            .and_then(|_| self.revoke())
    }

    /// Ends the lease.
    pub(crate) fn revoke(&mut self) -> Option<Notification> {
        self.expires = None;
        std::mem::take(&mut self.announced).then_some(Notification { quorate: false })
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.end_at()
    }

    fn tell(&mut self, now: Instant, quorate: bool) -> Notification {
        self.decision = if quorate {
            LeaseDecision::Quorate
        } else {
            LeaseDecision::Inquorate
        };
        self.announced = quorate && (!self.needs_arbiters || now < self.backing);
        self.expires = (self.announced && self.needs_arbiters).then_some(Instant::ZERO);
        Notification {
            quorate: self.announced,
        }
    }

    /// Whether there is quorum in a new view that is not announced yet.
    pub(crate) fn is_delayed(&self) -> bool {
        self.decision == LeaseDecision::Delayed
    }

    /// Whether clients may rely on quorum now.
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        self.announced && self.end_at().is_none_or(|at| now < at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Duration = Duration::from_millis(1_000);

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn up(previous: u64, last: u64) -> RingWatch {
        RingWatch {
            operational: true,
            visits: Some(Visits {
                previous: at(previous),
                last: at(last),
            }),
        }
    }

    fn down(previous: u64, last: u64) -> RingWatch {
        RingWatch {
            operational: false,
            ..up(previous, last)
        }
    }

    fn begun() -> QuorumLease {
        let mut lease = QuorumLease::new(TOKEN * 2);
        lease.begin();
        lease
    }

    /// Quorum since 0, and a token that was here at 100 and 200.
    fn quorate() -> QuorumLease {
        let mut lease = begun();
        assert_eq!(lease.watch(at(0), up(0, 0), None), None);
        assert_eq!(
            lease.decide(at(0), true, false),
            Some(Notification { quorate: true })
        );
        assert_eq!(lease.watch(at(200), up(100, 200), None), None);
        lease
    }

    #[test]
    fn a_word_runs_out_although_the_ring_seems_to_be_up_and_comes_back_with_the_token() {
        // The node was paused for less than the token timeout, and the others continued without it. Then its links were
        // cut before it could learn of that, so its ring counts as installed until the links time out.
        let mut lease = quorate();
        assert_eq!(lease.watch(at(1_100), up(200, 1_100), None), None);
        assert_eq!(lease.poll_timeout(), Some(at(2_200)));
        assert!(lease.is_valid(at(2_199)) && !lease.is_valid(at(2_200)));
        assert_eq!(
            lease.watch(at(2_200), up(200, 1_100), None),
            Some(Notification { quorate: false })
        );
        assert_eq!(lease.watch(at(2_300), up(200, 1_100), None), None, "once");
        let back = lease.watch(at(2_400), up(1_100, 2_390), None);
        assert_eq!(
            back,
            Some(Notification { quorate: true }),
            "it was only slow"
        );
        assert_eq!(lease.watch(at(2_500), up(2_390, 2_500), None), None);
    }

    #[test]
    fn a_token_that_is_late_in_a_ring_that_stays_up_never_ends_the_word() {
        let mut lease = quorate();
        for rotation in 1..20 {
            let last = 200 + rotation * 999;
            assert_eq!(lease.watch(at(last), up(last - 999, last), None), None);
            assert!(lease.is_valid(at(last + 998)));
        }
    }

    #[test]
    fn the_word_stays_while_a_quorum_device_may_still_vote() {
        let mut lease = quorate();
        lease.set_length(TOKEN * 15);
        for round in 0..2 {
            // A second ring that breaks without a verdict changes nothing.
            assert_eq!(lease.watch(at(300 + round), down(100, 200), None), None);
            lease.begin();
            assert_eq!(lease.leave_open(at(1_200 + round)), None);
        }
        assert_eq!(lease.poll_timeout(), Some(at(15_100)));
        assert!(lease.is_valid(at(15_099)));
        let mut other = lease.clone();
        assert_eq!(
            other.decide(at(9_000), false, false),
            Some(Notification { quorate: false })
        );
        assert_eq!(
            lease.handle_timeout(at(15_100)),
            Some(Notification { quorate: false })
        );
    }

    #[test]
    fn the_end_of_a_ring_ends_the_word_with_the_lease() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        assert!(lease.is_valid(at(2_099)));
        assert_eq!(lease.poll_timeout(), Some(at(2_100)));
        assert_eq!(
            lease.handle_timeout(at(2_100)),
            Some(Notification { quorate: false })
        );
        assert_eq!(lease.poll_timeout(), None);
    }

    #[test]
    fn a_majority_that_stays_together_keeps_its_word_until_the_new_view_is_announced() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        assert_eq!(
            lease.remaining(at(300), lease.length(), None),
            Duration::from_micros(1_931_250),
            "a lease and a 64th, from the last visit on"
        );
        lease.begin();
        assert_eq!(lease.watch(at(400), up(400, 400), None), None);
        assert_eq!(lease.decide(at(400), true, true), None);
        for now in (500..2_200).step_by(100) {
            assert_eq!(lease.watch(at(now), up(now - 100, now), None), None);
            assert!(
                lease.is_valid(at(now)),
                "the lease for the old view is renewed by the new ring"
            );
        }
        assert_eq!(
            lease.decide(at(2_232), true, false),
            Some(Notification { quorate: true }),
            "for the new view"
        );
        assert!(lease.is_valid(at(2_232)));
    }

    #[test]
    fn a_word_for_the_old_view_ends_with_the_lease_of_the_new_ring() {
        // The members of the ring without this node wait only until this time.
        let mut lease = quorate();
        lease.watch(at(300), down(100, 200), None);
        lease.begin();
        lease.watch(at(400), up(400, 400), None);
        lease.decide(at(400), true, true);
        assert_eq!(lease.watch(at(600), up(500, 600), None), None);
        assert_eq!(lease.watch(at(700), down(500, 600), None), None);
        assert_eq!(lease.handle_timeout(at(2_499)), None);
        assert_eq!(
            lease.handle_timeout(at(2_500)),
            Some(Notification { quorate: false })
        );
    }

    #[test]
    fn a_node_without_a_word_gets_none_before_the_new_view_is_announced() {
        let mut lease = begun();
        assert_eq!(lease.watch(at(400), up(400, 400), None), None);
        assert_eq!(lease.decide(at(400), true, true), None);
        assert_eq!(lease.watch(at(1_000), up(900, 1_000), None), None);
        assert!(!lease.is_valid(at(1_000)));
        assert_eq!(
            lease.decide(at(2_000), true, false),
            Some(Notification { quorate: true })
        );
    }

    #[test]
    fn a_pause_that_outlived_the_lease_is_noticed_by_the_first_answer() {
        let mut lease = quorate();
        // The node was paused for a minute, and its ring has not detected that yet.
        assert!(!lease.is_valid(at(60_000)));
        assert_eq!(
            lease.watch(at(60_000), down(100, 200), None),
            Some(Notification { quorate: false })
        );
    }

    #[test]
    fn answers_to_a_roll_call_renew_the_lease_until_the_next_ring_begins() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(1_000), up(100, 200), Some(at(900))), None);
        assert_eq!(lease.poll_timeout(), Some(at(2_900)));
        assert_eq!(
            lease.watch(at(2_000), down(100, 200), Some(at(1_900))),
            None
        );
        assert_eq!(lease.poll_timeout(), Some(at(3_900)));
        assert_eq!(
            lease.remaining(at(2_000), TOKEN, Some(at(2_000))),
            with_margin(TOKEN),
            "this node has answered, too"
        );
        lease.begin();
        lease.watch(at(2_100), up(2_050, 2_100), None);
        assert_eq!(
            lease.watch(at(3_000), down(2_050, 2_100), Some(at(2_900))),
            None
        );
        assert_eq!(
            lease.poll_timeout(),
            Some(at(3_900)),
            "that ring had no verdict"
        );
    }

    #[test]
    fn a_ring_of_one_needs_no_token() {
        let mut lease = begun();
        let alone = RingWatch {
            operational: true,
            visits: None,
        };
        assert_eq!(lease.watch(at(0), alone, None), None);
        assert_eq!(
            lease.decide(at(0), true, false),
            Some(Notification { quorate: true })
        );
        assert!(lease.is_valid(at(1_000_000)));
    }

    #[test]
    fn a_verdict_that_stays_open_ends_the_word_with_the_lease() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        lease.begin();
        assert_eq!(lease.watch(at(400), up(400, 400), None), None);
        assert_eq!(lease.leave_open(at(400)), None);
        assert_eq!(
            lease.handle_timeout(at(2_100)),
            Some(Notification { quorate: false })
        );
        assert_eq!(
            lease.decide(at(2_300), true, false),
            Some(Notification { quorate: true })
        );
    }

    #[test]
    fn quorum_that_is_delivered_after_the_end_of_its_configuration_is_void() {
        // Found by the randomised simulation, seed 401201. A node that had been isolated got the last messages of its old
        // ring from another member. One of them was the vote that made the old ring quorate. The node counted as quorate
        // in the new ring until its sync.
        let mut lease = begun();
        assert_eq!(lease.watch(at(200), up(100, 200), None), None);
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        assert_eq!(
            lease.decide(at(400), true, false),
            None,
            "as if the old ring were still there"
        );
        lease.interrupt(at(400));
        lease.begin();
        assert_eq!(lease.watch(at(400), up(400, 400), None), None);
        assert!(!lease.is_valid(at(400)), "the new one has not been judged");
        assert_eq!(
            lease.decide(at(450), true, false),
            Some(Notification { quorate: true })
        );
        assert!(lease.is_valid(at(450)));
    }

    #[test]
    fn a_ring_that_came_and_went_between_two_looks_was_there() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        lease.begin();
        lease.interrupt(at(900));
        assert_eq!(
            lease.remaining(at(900), TOKEN, None),
            with_margin(TOKEN),
            "its members may hold leases from here on"
        );
        lease.begin();
        assert_eq!(lease.watch(at(1_000), down(950, 980), None), None);
        assert_eq!(lease.remaining(at(980), TOKEN, None), with_margin(TOKEN));
    }

    #[test]
    fn a_margin_that_was_added_is_taken_away_again() {
        for ms in [1, 999, 2_000, 2_250, 8_000, 71_999] {
            let lease = Duration::from_millis(ms);
            let again = without_margin(with_margin(lease));
            assert!(
                again <= lease && lease - again <= Duration::from_millis(1),
                "{lease:?} {again:?}"
            );
        }
    }

    #[test]
    fn losing_quorum_is_told_at_once() {
        let mut lease = quorate();
        assert_eq!(lease.watch(at(300), down(100, 200), None), None);
        assert_eq!(
            lease.decide(at(400), false, false),
            Some(Notification { quorate: false })
        );
        assert_eq!(lease.poll_timeout(), None);
    }
}
