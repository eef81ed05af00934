//! The health of a connected link: which answers are missing, and when the link therefore counts as
//! disconnected.
//!
//! A silent link is disconnected only after a ping without an answer. The time counts from the last
//! proof of liveness before that ping. So a dead member is detected as early with suppressed
//! heartbeats as with frequent ones.
//!
//! The peer timeout decides whether a node is gone. Whether one of several links is down is a
//! question with a shorter timeout, [`LinkPing`], which runs only while another link answers.

use std::time::Duration;

use super::{
    DownCause, LinkId, LinkPing, LinkSettings, Stall,
    frame::{Challenge, Proof},
    lag::Lag,
};
use crate::{mutant, pacing::Pacing, rtt::Rtt, time::Instant};

/// What shows that a connected link works.
#[derive(Debug)]
pub(super) struct Health {
    /// Time of the last authentic datagram.
    heard: Instant,
    /// The latest of this node's challenges that the peer echoed. The peer received a datagram of
    /// this node at that time or later.
    echoed: Challenge,
    /// The latest challenge that was sent and echoed in datagrams of the base size.
    echoed_base: Challenge,
    /// The challenge of the last ping that the peer must answer, and that of the last one of the
    /// base size.
    asked: Challenge,
    asked_base: Challenge,
    /// Outstanding answers, and since when. No answer is expected on a link that was not pinged.
    waits: Waits,
    /// The first ping since the last new echo.
    missed: Option<MissedPing>,
    /// The peer's latest challenge, to be echoed.
    challenge: Challenge,
    /// Round-trip time; `None` before the first measurement.
    rtt: Option<Rtt>,
}

/// For each kind of answer, when it was last seen before the first unanswered ping. `None`: no
/// answer is outstanding.
#[derive(Clone, Copy, Debug, Default)]
struct Waits {
    /// Any authentic datagram.
    sign: Option<Instant>,
    /// An echo.
    echo: Option<Instant>,
    /// An echo in datagrams of the base size.
    base: Option<Instant>,
}

/// A ping without an answer.
#[derive(Clone, Copy, Debug)]
struct MissedPing {
    challenge: Challenge,
    /// For how long another link to the peer has worked since.
    outlived: Duration,
    /// That other link worked at the last heartbeat, or there has been none since the ping.
    is_counting: bool,
}

/// When a link is disconnected unless an answer arrives, and why.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Expiry {
    pub(super) at: Instant,
    pub(super) cause: DownCause,
}

impl Health {
    /// A link over which the peer has echoed a challenge in a datagram of the base size.
    pub(super) fn new(now: Instant, echoed: Challenge, challenge: Challenge) -> Self {
        Self {
            heard: now,
            echoed,
            echoed_base: echoed,
            asked: echoed,
            asked_base: echoed,
            waits: Waits::default(),
            missed: None,
            challenge,
            rtt: None,
        }
    }

    /// Records a ping. `vouched`: until this time, the rotation of the token has shown that the
    /// peer is alive.
    pub(super) fn on_ping(&mut self, challenge: Challenge, vouched: Instant, limits: &Timeouts) {
        // While heartbeats are suppressed, the last datagram from a healthy peer can be seconds
        // old. Counting from then would time it out at once, so it gets most of the timeout to
        // answer.
        let asked = challenge.issued();
        let earliest = vouched.min(asked).max(asked - limits.silence / ASKED_SHARE);
        self.asked = challenge;
        self.missed.get_or_insert(MissedPing {
            challenge,
            outlived: Duration::ZERO,
            is_counting: true,
        });
        self.waits.sign.get_or_insert(self.heard.max(earliest));
        self.waits
            .echo
            .get_or_insert(self.echoed.issued().max(earliest));
        if challenge.is_base() {
            self.asked_base = challenge;
            self.waits
                .base
                .get_or_insert(self.echoed_base.issued().max(earliest));
        }
    }

    /// Records an authentic datagram from the peer.
    pub(super) fn hear(&mut self, now: Instant) {
        self.heard = now;
        self.waits.sign = None;
    }

    /// Records a link frame with the peer's `challenge`. Frames can overtake each other, so only the
    /// latest challenge and echo count.
    pub(super) fn on_frame(&mut self, challenge: Challenge, proof: Proof) {
        self.challenge = self.challenge.max(challenge);
        let Some(echo) = proof.echoed() else { return };
        if echo > self.echoed {
            self.echoed = echo;
            self.missed = None;
            self.waits.echo = still_waits(self.waits.echo, echo, self.asked);
        }
        if matches!(proof, Proof::UsablePath(_)) && echo > self.echoed_base {
            self.echoed_base = echo;
            self.waits.base = still_waits(self.waits.base, echo, self.asked_base);
        }
    }

    pub(super) fn on_round_trip(&mut self, time: Duration) {
        self.rtt = Some(Rtt::update(self.rtt, time));
    }

    /// The peer's silence was expected. Once it is back, it gets the usual timeout for outstanding
    /// answers. `is_in_ring`: the ring continues. The peer may then be back although nothing has
    /// come over this link yet.
    pub(super) fn forgive(&mut self, now: Instant, limits: &Timeouts, is_in_ring: bool) {
        // The silence timeout ends no earlier than `grace` from now.
        if is_in_ring {
            self.waits.sign = self
                .waits
                .sign
                .map(|since| since.max(now + limits.grace - limits.silence));
        }
        // If the ring has ended, only a peer that was heard within the timeout counts as back.
        if is_in_ring || now.since(self.heard) < limits.silence {
            self.waits.echo = self.waits.echo.map(|since| since.max(now));
            self.waits.base = self.waits.base.map(|since| since.max(now));
        }
    }

    /// Whether a ping has had no answer, and no other new echo has come since.
    pub(super) const fn misses_ping(&self) -> bool {
        self.missed.is_some()
    }

    /// Whether no ping has been waiting for longer than an answer takes.
    pub(super) fn is_responsive(&self, now: Instant) -> bool {
        self.missed
            .is_none_or(|ping| now.since(ping.challenge.issued()) <= self.answer_timeout())
    }

    /// A heartbeat follows the last one after `time`. `witness`: the last echo over another link
    /// that works. Returns for how long only other links have worked, or zero while the peer
    /// itself may be silent.
    pub(super) fn on_outlived(&mut self, time: Duration, witness: Option<Challenge>) -> Duration {
        let Some(ping) = &mut self.missed else {
            return Duration::ZERO;
        };
        // Count an interval only if the other link has worked at both its ends. Otherwise a part of
        // a pause of the whole peer would count against this one link.
        if std::mem::replace(&mut ping.is_counting, witness.is_some()) && witness.is_some() {
            ping.outlived += time;
        }
        // Only the answer to a later ping shows that the peer was alive when this one went missing.
        if witness > Some(ping.challenge) {
            ping.outlived
        } else {
            Duration::ZERO
        }
    }

    /// For how long nothing has arrived although it was expected.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        self.waits
            .sign
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// How long an answer has been missing. The time before a pause of this node does not count.
    pub(super) fn unanswered(&self, now: Instant, limits: &Timeouts) -> Duration {
        self.waits
            .echo
            .map_or(Duration::ZERO, |since| now.since(since.max(limits.resumed)))
    }

    /// Whether answers of the base size have been missing for so long that each heartbeat should
    /// ask for one.
    pub(super) fn lacks_base(&self, now: Instant, limits: &Timeouts) -> bool {
        self.waits
            .base
            .is_some_and(|since| now.since(since) >= limits.heartbeat * BASE_LATER_HEARTBEATS)
    }

    /// Whether a ping was answered that is later than the last one of the base size.
    pub(super) fn is_base_overtaken(&self) -> bool {
        self.echoed > self.asked_base
    }

    /// Whether no answer is missing.
    pub(super) const fn is_answered(&self) -> bool {
        self.waits.echo.is_none() && self.waits.base.is_none()
    }

    pub(super) const fn echoed(&self) -> Challenge {
        self.echoed
    }

    pub(super) const fn challenge(&self) -> Challenge {
        self.challenge
    }

    /// When the link counts as disconnected if no further datagram arrives, and why. If several
    /// causes apply at once, silence is reported. Datagrams that this node missed during a pause do
    /// not count against the peer.
    pub(super) fn expiry(&self, limits: &Timeouts) -> Expiry {
        let resumed = limits.resumed;
        let after = |last: Option<Instant>, limit| last.map_or(Instant::NEVER, |last| last + limit);
        let heard = after(self.waits.sign, limits.silence).max(limits.end_of_wait_after_pause());
        let since_pause = |since: Instant| since.max(resumed);
        let echoed = after(self.waits.echo.map(since_pause), limits.echo);
        let echoed_base = after(self.waits.base.map(since_pause), limits.base);
        let expiry = |at, cause| Expiry { at, cause };
        let mut own = expiry(heard, DownCause::Silent)
            .min(expiry(echoed, DownCause::OneWay))
            .min(expiry(echoed_base, DownCause::BaseSizeLost));
        own.at += limits.lag.extra_time();
        self.shared_expiry(limits)
            .map_or(own, |shared| own.min(shared))
    }

    /// The deadline of the round of a [`Stall`] in which the peer has last answered. Only an echo
    /// counts: other datagrams may have waited in the socket while this node was paused.
    fn shared_expiry(&self, limits: &Timeouts) -> Option<Expiry> {
        // A peer that has answered all pings has no deadline, even while the ring stalls.
        let (Some(stall), Some(_)) = (limits.stall, self.waits.echo) else {
            return None;
        };
        // In a large cluster, this node pauses after an answer. That is no silence of the peer.
        let mut present = self.echoed.issued();
        if limits.pacing.is_large()
            && let Some(ping) = self.missed
        {
            present = present.max(ping.challenge.issued() - limits.heartbeat);
        }
        if mutant!(PauseBetweenPingsCounts) {
            present = self.echoed.issued();
        }
        let deadline = stall.counts_from(present) + stall.hold + limits.silence;
        let after_pause = limits.end_of_wait_after_pause();
        // This only chooses the reported cause. A peer that was heard shortly before the deadline
        // is running, but does not get this node's pings.
        let still_sends = self.heard > after_pause.max(deadline - limits.silence / LATE_SHARE);
        Some(Expiry {
            at: deadline.max(after_pause),
            cause: if still_sends {
                DownCause::OneWay
            } else {
                DownCause::Silent
            },
        })
    }

    /// The smoothed round-trip time; `None` before the first measurement.
    pub(super) fn rtt(&self) -> Option<Duration> {
        self.rtt.map(|rtt| rtt.smoothed)
    }

    /// How long to wait for the answer to a ping.
    pub(super) fn answer_timeout(&self) -> Duration {
        self.rtt
            .map_or(Duration::ZERO, |rtt| rtt.smoothed * 2 + rtt.variation * 4)
            .max(SCHEDULING)
    }
}

/// Since when an answer has been missing, after `echo` has arrived. Pings up to `asked` were sent,
/// and the last ones may still be without an answer. The echo may be older than `since`, because
/// frames without a request carry echoes, too.
fn still_waits(since: Option<Instant>, echo: Challenge, asked: Challenge) -> Option<Instant> {
    if echo >= asked {
        return None;
    }
    since.map(|since| since.max(echo.issued()))
}

/// The time that a busy machine may need to schedule the daemon. It is short compared with the time
/// in which a ring forms.
pub(super) const SCHEDULING: Duration = Duration::from_millis(30);

/// Time limits after which a link counts as disconnected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub(super) heartbeat: Duration,
    pub(super) pacing: Pacing,
    pub(super) lag: Lag,
    /// Maximum time without any datagram from the peer.
    pub(super) silence: Duration,
    pings: [LinkPing; LinkId::COUNT],
    /// Maximum time without an echo. It is longer, because an echo needs both directions of the
    /// path.
    echo: Duration,
    /// Maximum time without an echo in a datagram of the base size. It is the longest of these
    /// timeouts, so an older echo proves nothing.
    pub(super) base: Duration,
    /// The least time that a peer gets for an answer.
    pub(super) grace: Duration,
    /// End of the last pause of this node.
    pub(super) resumed: Instant,
    /// `None`: each peer has its own full timeout.
    pub(super) stall: Option<Stall>,
}

impl Timeouts {
    pub(super) fn new(settings: &LinkSettings, resumed: Instant) -> Self {
        let silence = settings.peer_timeout;
        let heartbeat = settings.heartbeat;
        let pacing = Pacing::new(settings.peers.len());
        // With a long timeout, there are enough heartbeats anyway, and twice the timeout would
        // double the failover time.
        let echo = (silence * 2)
            .min(heartbeat * ECHO_HEARTBEATS)
            .max(silence + heartbeat * 2);
        Self {
            heartbeat,
            pacing,
            lag: Lag::new(pacing),
            silence,
            pings: settings.pings,
            echo,
            base: BASE_TIMEOUT_MIN
                .max(heartbeat * BASE_TIMEOUT_HEARTBEATS)
                .max(echo + heartbeat * BASE_LATER_HEARTBEATS)
                + pacing.handshakes(),
            grace: settings.heartbeat * GRACE_HEARTBEATS,
            resumed,
            stall: None,
        }
    }

    /// Until when no peer is given up after a pause of this node. The peers may have been paused,
    /// too, and resume a little later. The share of the timeout is that of corosync's `consensus`.
    fn end_of_wait_after_pause(&self) -> Instant {
        if mutant!(PauseCountsAsSilence) {
            return self.resumed + self.grace;
        }
        self.resumed + self.grace.max(self.silence * 3 / 5)
    }

    /// Whether this node is so far behind that a missing answer says nothing about a path.
    pub(super) fn is_behind(&self) -> bool {
        self.lag.delay() > SCHEDULING + self.pacing.slack() * 2
    }

    pub(super) fn ping(&self, link: LinkId) -> LinkPing {
        self.pings[usize::from(link.get())]
    }

    /// Whether an answer that has been missing for this long is late.
    pub(super) fn is_late(&self, missing: Duration) -> bool {
        missing > self.heartbeat * 2 + self.silence / LATE_SHARE
    }

    /// Number of heartbeats in a peer timeout.
    pub(super) fn beats(&self, heartbeat: Duration) -> u32 {
        u32::try_from(self.silence.as_nanos() / heartbeat.as_nanos().max(1)).unwrap_or(u32::MAX)
    }
}

impl Timeouts {
    /// How long the token may be absent before all members are pinged. That time still counts as
    /// their silence, so a dead member is detected no later.
    pub(super) fn busy_rotation(&self) -> Duration {
        self.pacing.busy_rotation(self.silence)
    }
}

/// The time before the first ping that counts as silence is at most this fraction of the peer
/// timeout (1/3). It covers the time until a missing token is noticed.
const ASKED_SHARE: u32 = 3;

/// Answers are expected within this fraction of the peer timeout (1/4). A slower peer would make
/// one rotation of the token take a large part of the token timeout.
const LATE_SHARE: u32 = 4;

/// Minimum time, absolute and in heartbeats, after which a path that carries no datagram of the
/// base size ends the contact. At the default heartbeat there are about forty attempts in this
/// time. So even a path that loses every third datagram stays connected.
pub(super) const BASE_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const BASE_TIMEOUT_HEARTBEATS: u32 = 50;
/// Only every fifth heartbeat has the base size, so the last such echo is older than the last sign
/// of a peer that falls silent.
const BASE_LATER_HEARTBEATS: u32 = 10;

/// A path that loses many datagrams gets at least this many attempts for an echo, within twice the
/// peer timeout.
const ECHO_HEARTBEATS: u32 = 20;

/// See [`Timeouts::grace`].
const GRACE_HEARTBEATS: u32 = 5;
