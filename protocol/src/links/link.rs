//! The link to one peer over one network: its address, and whether datagrams pass there.

use std::{net::SocketAddr, time::Duration};

use super::{
    ATTEMPT_BURST, ATTEMPT_REFILL, DownCause, FailureDetection, LinkAddress, LinkId, LinkSettings,
    bucket::Attempts,
    frame::Challenge,
    path::{self, Path},
    quality::QualityEstimator,
    selection::Stability,
    stats::{LinkStatus, LinkTraffic},
};
use crate::{identity::NodeId, time::Instant};

/// A configured link to a peer, connected or not.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) address: SocketAddr,
    /// `None` while the link is not connected.
    pub(super) contact: Option<Contact>,
    /// Time of the next hello or ping.
    pub(super) beat: Instant,
    /// Time of the next ping while heartbeats to the peer are suppressed.
    pub(super) suppressed_beat: Instant,
    /// Wait after the next hello.
    pub(super) hello_wait: Duration,
    /// Number of hellos sent; it selects the small ones.
    pub(super) hellos: u32,
    /// While the link is not connected: how often the peer proved that it is alive, without proof that the path carries
    /// the base size.
    pub(super) narrow: u32,
    /// Time of the last report about the narrow path.
    pub(super) narrow_reported: Option<Instant>,
    /// The path MTU that was logged last.
    pub(super) mtu_told: Option<usize>,
    /// Rate limit for datagrams of unproven sessions. A first datagram comes over all links, and counts on each.
    pub(super) attempts: Attempts,
    pub(super) estimator: QualityEstimator,
    pub(super) traffic: LinkTraffic,
    /// Whether frames to the peer take this link.
    pub(super) in_use: bool,
    /// The peer receives nothing over this link, or avoids it for another reason.
    pub(super) is_avoided: bool,
    pub(super) stability: Stability,
    /// Time at which the link was last connected or disconnected.
    pub(super) since: Instant,
}

impl Link {
    /// A link that is not connected; its first hello is due now.
    pub(super) fn new(to: LinkAddress, now: Instant) -> Self {
        Self {
            id: to.link,
            address: to.address,
            contact: None,
            beat: now,
            suppressed_beat: now,
            hello_wait: HELLO_WAIT_FIRST,
            hellos: 0,
            narrow: 0,
            narrow_reported: None,
            mtu_told: None,
            attempts: Attempts::new(ATTEMPT_REFILL, ATTEMPT_BURST, now),
            estimator: QualityEstimator::new(),
            traffic: LinkTraffic::default(),
            in_use: false,
            is_avoided: false,
            stability: Stability::default(),
            since: now,
        }
    }

    /// The destination address.
    pub(super) const fn to(&self) -> LinkAddress {
        LinkAddress { link: self.id, address: self.address }
    }

    /// Whether this link sends to `to`. IPv6 flow labels and zones are ignored.
    pub(super) fn is_at(&self, to: LinkAddress) -> bool {
        self.is_from(to) && self.address.port() == to.address.port()
    }

    /// Whether the peer's datagrams from `source` belong to this link. NAT may have changed the port, and the header
    /// tells apart the nodes that share an address.
    ///
    /// Answers still go to the configured port. The source port is not authenticated, so any host that could repeat a
    /// datagram could otherwise redirect them. And an echo must prove the path that all other frames take.
    pub(super) fn is_from(&self, source: LinkAddress) -> bool {
        self.id == source.link && self.address.ip() == source.address.ip()
    }

    /// Time of the next hello or ping. `suppressed`: the token shows that the peer is alive.
    pub(super) fn next_beat(&self, suppressed: bool) -> Instant {
        let is_quiet = self.contact.as_ref().is_some_and(Contact::is_quiet);
        if suppressed && is_quiet { self.suppressed_beat } else { self.beat }
    }

    /// There is evidence against the link: it is pinged soon, and more often for a while.
    pub(super) fn watch(&mut self, now: Instant) {
        let Some(contact) = &mut self.contact else { return };
        if contact.watched_until <= now {
            self.suppressed_beat = self.suppressed_beat.min(self.beat.max(now + WATCH_BEGINS));
        }
        contact.watched_until = contact.watched_until.max(now + WATCHED);
    }

    /// Whether there is any reason to watch the link closely.
    pub(super) fn is_watched(&self, now: Instant) -> bool {
        let young = self.contact.as_ref().is_some_and(|contact| now < contact.watched_until);
        young || self.estimator.is_suspicious()
    }

    /// The largest frame that the path carries, in bytes; 0 while the link is not connected.
    pub(super) fn frame_bytes(&self) -> usize {
        self.contact.as_ref().map_or(0, |contact| path::frame_bytes(contact.path.mtu(), self.address))
    }

    /// The link is not connected any more. The next hello is due now.
    pub(super) fn end(&mut self, now: Instant) {
        if self.contact.take().is_some() {
            self.traffic.downs = self.traffic.downs.saturating_add(1);
            self.since = now;
        }
        (self.in_use, self.is_avoided, self.hellos) = (false, false, 0);
        (self.hello_wait, self.beat) = (HELLO_WAIT_FIRST, now);
    }

    /// The peer is reachable, or the network has just come back: the next hellos follow each other quickly. Peers that come
    /// up at the same time can then form a ring in one step.
    pub(super) fn hurry(&mut self, now: Instant, heartbeat: Duration) {
        if self.hello_wait >= heartbeat {
            self.hello_wait = HELLO_WAIT_FIRST;
            self.beat = self.beat.min(now + HELLO_WAIT_FIRST);
        }
        self.hellos %= SMALL_HELLO_EVERY;
    }

    /// Counts a hello. Returns whether it is a small one.
    pub(super) fn next_hello_is_small(&mut self) -> bool {
        self.hellos = self.hellos.wrapping_add(1);
        self.hellos.is_multiple_of(SMALL_HELLO_EVERY)
    }

    /// Doubles the wait between hellos, up to the heartbeat interval. After a long time it grows further.
    pub(super) fn slow_down(&mut self, heartbeat: Duration) {
        let most = if self.hellos > HELLOS_QUICK { heartbeat * HELLO_WAIT_LONG } else { heartbeat };
        self.hello_wait = (self.hello_wait * 2).min(most);
    }

    pub(super) fn status(&self, node: NodeId) -> LinkStatus {
        LinkStatus {
            node,
            link: self.id,
            address: self.address,
            is_connected: self.contact.is_some(),
            is_in_use: self.in_use,
            since: self.since,
            srtt: self.contact.as_ref().and_then(|contact| contact.rtt).map(|rtt| rtt.smoothed),
            quality: self.estimator.quality(),
            lost_from_percent: self.estimator.lost_from(),
            lost_to_percent: self.estimator.lost_to(),
            path_mtu: self.contact.as_ref().map(|contact| contact.path.mtu()),
            frame_bytes: self.frame_bytes(),
            traffic: self.traffic,
        }
    }
}

/// Wait after the first hello; it doubles up to the heartbeat interval. It is short so that a lost hello delays a start
/// only a little.
pub(super) const HELLO_WAIT_FIRST: Duration = Duration::from_millis(20);

/// After this many hellos without an answer, the wait grows to [`HELLO_WAIT_LONG`] heartbeats. A node that starts sends
/// hellos itself, so this delays only networks that come back after a long time.
const HELLOS_QUICK: u32 = 100;
const HELLO_WAIT_LONG: u32 = 5;

/// Every fourth hello is small. See `Links::greet`.
const SMALL_HELLO_EVERY: u32 = 4;

/// What shows that a connected link works.
#[derive(Debug)]
pub(super) struct Contact {
    /// Time of the last authentic datagram.
    pub(super) heard: Instant,
    /// The latest of this node's challenges that the peer echoed. The peer received a datagram of this node at that
    /// time or later.
    pub(super) echoed: Challenge,
    /// The latest challenge that was sent and echoed in datagrams of the base size.
    pub(super) echoed_base: Challenge,
    /// The challenge of the last ping that the peer must answer, and that of the last one of the base size.
    asked: Challenge,
    asked_base: Challenge,
    /// Outstanding answers, and since when. No answer is expected on a link that was not pinged.
    waits: Waits,
    /// The peer's latest challenge, to be echoed.
    pub(super) challenge: Challenge,
    /// Number of heartbeats sent.
    pub(super) beats: u32,
    /// Number of heartbeats that still follow at the faster pace after a pause.
    pub(super) beats_urgent: u32,
    /// Until then, the link is watched: pings follow each other more closely, even if heartbeats to the peer are
    /// suppressed.
    pub(super) watched_until: Instant,
    /// Round-trip time; `None` before the first measurement.
    pub(super) rtt: Option<Rtt>,
    /// State of the path MTU search.
    pub(super) path: Path,
}

/// For each kind of answer, when it was last seen before the first unanswered ping. `None`: no answer is outstanding.
#[derive(Clone, Copy, Debug, Default)]
struct Waits {
    /// Any authentic datagram.
    sign: Option<Instant>,
    /// An echo.
    echo: Option<Instant>,
    /// An echo in datagrams of the base size.
    base: Option<Instant>,
}

impl Contact {
    /// A link over which the peer has echoed `proof` in a datagram of the base size.
    pub(super) fn new(now: Instant, proof: Challenge, challenge: Challenge, path: Path) -> Self {
        Self {
            heard: now,
            echoed: proof,
            echoed_base: proof,
            asked: proof,
            asked_base: proof,
            waits: Waits::default(),
            challenge,
            beats: 0,
            beats_urgent: 0,
            watched_until: now + WATCHED_FIRST,
            rtt: None,
            path,
        }
    }

    /// Records a ping. `vouched`: until this time, the rotation of the token has shown that the peer is alive.
    pub(super) fn ask(&mut self, challenge: Challenge, vouched: Instant, limits: &PeerTimeouts) {
        // If the last sign is old because this node has not asked, the peer has most of the timeout to answer.
        let asked = challenge.issued();
        let earliest = vouched.min(asked).max(asked - limits.silence / ASKED_SHARE);
        self.asked = challenge;
        self.waits.sign.get_or_insert(self.heard.max(earliest));
        self.waits.echo.get_or_insert(self.echoed.issued().max(earliest));
        if challenge.is_base() {
            self.asked_base = challenge;
            self.waits.base.get_or_insert(self.echoed_base.issued().max(earliest));
        }
    }

    /// Records an authentic datagram from the peer.
    pub(super) fn hear(&mut self, now: Instant) {
        self.heard = now;
        self.waits.sign = None;
    }

    /// Records an echo. `base`: it came in a datagram of the base size.
    pub(super) fn on_echo(&mut self, echo: Challenge, base: bool) {
        if echo > self.echoed {
            self.echoed = echo;
            self.waits.echo = still_waits(self.waits.echo, echo, self.asked);
        }
        if base && echo.is_base() && echo > self.echoed_base {
            self.echoed_base = echo;
            self.waits.base = still_waits(self.waits.base, echo, self.asked_base);
        }
    }

    /// The peer's silence was expected. Once it is back, it gets the usual timeout for outstanding answers. `is_in_ring`: the
    /// ring continues. The peer may then be back although nothing has come over this link yet.
    pub(super) fn forgive(&mut self, now: Instant, limits: &PeerTimeouts, is_in_ring: bool) {
        if is_in_ring {
            self.waits.sign = self.waits.sign.map(|since| since.max(now + limits.grace - limits.silence));
        }
        if is_in_ring || now.since(self.heard) < limits.silence {
            self.waits.echo = self.waits.echo.map(|since| since.max(now));
            self.waits.base = self.waits.base.map(|since| since.max(now));
        }
    }

    /// How long an answer has been missing.
    pub(super) fn unanswered(&self, now: Instant, limits: &PeerTimeouts) -> Duration {
        self.waits.echo.map_or(Duration::ZERO, |since| now.since(since.max(limits.resumed)))
    }

    /// The same for datagrams of the base size.
    pub(super) fn unanswered_base(&self, now: Instant) -> Duration {
        self.waits.base.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Whether no answer is missing and no ping is urgent.
    fn is_quiet(&self) -> bool {
        self.waits.echo.is_none() && self.waits.base.is_none() && self.beats_urgent == 0
    }

    /// Whether an echo of `challenge` or of a later one has arrived.
    pub(super) fn has_echoed(&self, challenge: Challenge) -> bool {
        self.echoed >= challenge
    }

    /// The time at which the link counts as disconnected if no further datagram arrives.
    pub(super) fn end(&self, limits: &PeerTimeouts, poor_since: Option<Instant>) -> Instant {
        self.ends(limits, poor_since).into_iter().min().unwrap_or(Instant::NEVER)
    }

    /// The cause that will be reported at [`end`](Self::end).
    pub(super) fn cause(&self, limits: &PeerTimeouts, poor_since: Option<Instant>) -> DownCause {
        let first = self.ends(limits, poor_since).into_iter().zip(CAUSES).min_by_key(|&(at, _)| at);
        first.map_or(DownCause::Silent, |(_, cause)| cause)
    }

    /// For each of [`CAUSES`], the time at which it ends the contact.
    ///
    /// Datagrams that this node missed during a pause do not count against the peer.
    fn ends(&self, limits: &PeerTimeouts, poor_since: Option<Instant>) -> [Instant; CAUSES.len()] {
        let PeerTimeouts { silence, echo, base, grace, resumed, detection } = *limits;
        let after = |last: Option<Instant>, limit: Duration| {
            let Some(last) = last else { return Instant::NEVER };
            let lives_on = detection == FailureDetection::Fast && poor_since.is_some_and(|poor| last > poor);
            last + if lives_on { limit * PATIENCE_POOR } else { limit }
        };
        let heard = after(self.waits.sign, silence).max(resumed + grace);
        let echoed = after(self.waits.echo.map(|since| since.max(resumed)), echo);
        let echoed_base = after(self.waits.base.map(|since| since.max(resumed)), base);
        [heard, echoed, echoed_base]
    }

    /// Usual upper limit of the time to answer a ping; zero before the first measurement.
    pub(super) fn answer_max(&self) -> Duration {
        self.rtt.map_or(Duration::ZERO, |rtt| rtt.smoothed * 2 + rtt.variation * 4)
    }
}

/// Since when an answer has been missing, after `echo` has arrived. Pings up to `asked` were sent, and the last ones may
/// still be without an answer. The echo may be older than `since`, because frames without a request carry echoes, too.
fn still_waits(since: Option<Instant>, echo: Challenge, asked: Challenge) -> Option<Instant> {
    since.filter(|_| echo < asked).map(|since| since.max(echo.issued()))
}

/// The causes that this node detects by timeout. If several apply at once, the first one is reported.
const CAUSES: [DownCause; 3] = [DownCause::Silent, DownCause::OneWay, DownCause::BaseSizeLost];

/// A new contact is watched closely for this long: its losses, latency and path MTU are not known yet.
const WATCHED_FIRST: Duration = Duration::from_secs(3);

/// After evidence against a link, it is watched closely for this long. In this time the losses can be measured.
const WATCHED: Duration = Duration::from_secs(5);

/// Time until the first ping over a link that is watched from now on.
const WATCH_BEGINS: Duration = Duration::from_millis(100);

/// Time limits after which a link counts as disconnected.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerTimeouts {
    /// Maximum time without any datagram from the peer.
    silence: Duration,
    /// Maximum time without an echo. It is longer, because an echo needs both directions of the path.
    echo: Duration,
    /// Maximum time without an echo in a datagram of the base size.
    base: Duration,
    /// After a pause of this node, no contact ends before this time has passed.
    grace: Duration,
    /// End of the last pause of this node.
    pub(super) resumed: Instant,
    detection: FailureDetection,
}

impl PeerTimeouts {
    pub(super) fn new(settings: &LinkSettings) -> Self {
        let (silence, heartbeat) = (settings.peer_timeout, settings.heartbeat);
        // With a long timeout, there are enough heartbeats anyway, and twice the timeout would double the failover time.
        let echo = (silence * 2).min(heartbeat * ECHO_HEARTBEATS).max(silence + heartbeat * 2);
        Self {
            silence,
            echo,
            base: BASE_TIMEOUT_MIN
                .max(heartbeat * BASE_TIMEOUT_HEARTBEATS)
                .max(echo + heartbeat * BASE_LATER_HEARTBEATS),
            detection: settings.detection,
            grace: settings.heartbeat * GRACE_HEARTBEATS,
            resumed: Instant::ZERO,
        }
    }

    /// How long the links to a peer must have been poor before that counts against the peer.
    pub(super) fn poor_min(&self) -> Option<Duration> {
        (self.detection == FailureDetection::Compatible).then_some(self.silence)
    }

    /// The limits for a peer that may be silent. Its crash notice counts nevertheless.
    pub(super) fn without_silence(&self) -> Self {
        Self { silence: FOREVER, echo: FOREVER, base: FOREVER, ..*self }
    }

    /// An answer that takes longer than this counts as late.
    pub(super) fn answer_max(&self) -> Duration {
        self.silence / LATE_SHARE
    }

    /// Number of heartbeats in a peer timeout.
    pub(super) fn beats(&self, heartbeat: Duration) -> u32 {
        u32::try_from(self.silence.as_nanos() / heartbeat.as_nanos().max(1)).unwrap_or(u32::MAX)
    }
}

/// Longer than any expected pause.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// The time before the first ping that counts as silence is at most this fraction of the peer timeout (1/3). It covers
/// the time until a missing token is noticed.
const ASKED_SHARE: u32 = 3;

/// Factor by which the timeouts of a poor link are extended, if any datagram arrived since the link became poor. The
/// ring uses a poor link only if the cluster needs it for quorum; then its session must last.
const PATIENCE_POOR: u32 = 4;

/// Answers are expected within this fraction of the peer timeout (1/4). A slower peer would make one rotation of the
/// token take a large part of the token timeout.
const LATE_SHARE: u32 = 4;

/// Minimum time, absolute and in heartbeats, after which a path that carries no datagram of the base size ends the
/// contact. At the default heartbeat there are about forty attempts in this time. So even a path that loses every third
/// datagram stays connected.
const BASE_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const BASE_TIMEOUT_HEARTBEATS: u32 = 50;
/// Only every fifth heartbeat has the base size, so the last such echo is older than the last sign of a peer that falls silent.
const BASE_LATER_HEARTBEATS: u32 = 10;

/// A path that loses many datagrams gets at least this many attempts for an echo, within twice the peer timeout.
const ECHO_HEARTBEATS: u32 = 20;

/// After a pause of this node, peers have this many heartbeat intervals to show that they are alive.
const GRACE_HEARTBEATS: u32 = 5;

/// A round-trip time, smoothed as in RFC 6298.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Rtt {
    pub(super) smoothed: Duration,
    pub(super) variation: Duration,
}

impl Rtt {
    /// The round-trip time after one more measurement.
    pub(super) fn update(before: Option<Self>, sample: Duration) -> Self {
        match before {
            None => Self { smoothed: sample, variation: sample / 2 },
            Some(Self { smoothed, variation }) => Self {
                smoothed: (smoothed * 7 + sample) / 8,
                variation: (variation * 3 + smoothed.abs_diff(sample)) / 4,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_smoothed() {
        let ms = Duration::from_millis;
        let first = Rtt::update(None, ms(8));
        assert_eq!(first, Rtt { smoothed: ms(8), variation: ms(4) });
        assert_eq!(Rtt::update(Some(first), ms(16)), Rtt { smoothed: ms(9), variation: ms(5) });
    }
}
