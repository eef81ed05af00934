//! The link to one peer over one network. It sends the probes, and hands what arrives to the types
//! that judge it.

use std::time::Duration;

use super::{
    DownCause, LinkAddress, LinkEvent, LinkId, Quality,
    backoff::Backoff,
    bucket::Attempts,
    endpoint::{Endpoint, Fault, Hellos},
    frame::{Challenge, Echo, Kind, LinkFrame, Proof},
    health::{Expiry, Health},
    path::{self, PathMtu},
    prober::{Confidence, Pace, Prober},
    quality::QualityEstimator,
    stats::{LinkStatus, LinkTraffic},
};
use crate::{
    identity::{BootId, NodeId},
    time::Instant,
};

/// One of several links may be silent this many times as long if it is lossy, because several pings
/// in a row are then lost by chance.
const LOSSY_FACTOR: u32 = 4;

/// A configured link to a peer, connected or not.
#[derive(Debug)]
pub(super) struct Link {
    node: NodeId,
    pub(super) to: LinkAddress,
    /// `None` while the link is not connected.
    pub(super) health: Option<Health>,
    pub(super) path: PathMtu,
    pub(super) prober: Prober,
    pub(super) estimator: QualityEstimator,
    /// How long the link must be good before it replaces another one.
    pub(super) stability: Backoff,
    /// Rate limit for datagrams of unproven sessions. A first datagram comes over all links, and
    /// counts on each.
    pub(super) attempts: Attempts,
    pub(super) traffic: LinkTraffic,
    /// While the link is not connected: how often the peer proved that it is alive, without proof
    /// that the path carries the base size.
    small_echoes: u32,
    /// The last of these proofs. A peer that receives nothing keeps echoing the same challenge.
    last_small_echo: Challenge,
    /// While the link is not connected: since when the peer's frames have arrived without a long
    /// gap, and without a report.
    unanswered_since: Instant,
    /// The result of the last path MTU discovery.
    mtu_found: Option<usize>,
    /// Time at which the link was last connected or disconnected.
    since: Instant,
    /// When the last authentic datagram arrived, and the last "port unreachable". Only for
    /// administrators.
    heard: Option<Instant>,
    pub(super) port_closed_at: Option<Instant>,
    /// When the last challenge was issued that the peer has echoed. Also for administrators.
    answered: Option<Instant>,
}

/// What a link must know about its peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remote {
    /// The incarnation that has the session.
    pub(super) boot: Option<BootId>,
    /// The links that it should avoid, as [`LinkFrame::avoided`].
    pub(super) avoided: u8,
    /// Until this time, the token is a sign that the peer is alive.
    pub(super) vouched: Instant,
    /// The token circulates, and the peer belongs to its ring.
    pub(super) is_suppressed: bool,
    /// The peer may be silent, because the ring waits for a queue of its own frames.
    pub(super) is_awaited: bool,
}

/// After this many proofs without one of the base size, the small MTU is reported. On a path that
/// loses datagrams, a small one sometimes gets through first.
const SMALL_ECHOES_MIN: u32 = 8;

/// A link connects within this many heartbeat intervals if both directions work, even if it loses
/// many packets.
const UNANSWERED_HEARTBEATS: u32 = 30;

impl Link {
    /// A link that is not connected; its first hello is due now.
    pub(super) fn new(now: Instant, node: NodeId, to: LinkAddress) -> Self {
        Self {
            node,
            to,
            health: None,
            path: PathMtu::default(),
            prober: Prober::new(now),
            estimator: QualityEstimator::default(),
            stability: Backoff::default(),
            attempts: Attempts::new(now),
            traffic: LinkTraffic::default(),
            small_echoes: 0,
            last_small_echo: Challenge::default(),
            unanswered_since: now,
            mtu_found: None,
            since: now,
            heard: None,
            answered: None,
            port_closed_at: None,
        }
    }

    pub(super) const fn id(&self) -> LinkId {
        self.to.link
    }

    pub(super) const fn is_connected(&self) -> bool {
        self.health.is_some()
    }

    /// Whether this link sends to `to`. IPv6 flow labels and zones are ignored.
    pub(super) fn is_at(&self, to: LinkAddress) -> bool {
        self.is_from(to) && self.to.address.port() == to.address.port()
    }

    /// Whether the peer's datagrams from `source` belong to this link. NAT may have changed the
    /// port, and the header tells apart the nodes that share an address.
    ///
    /// Answers still go to the configured port. The source port is not authenticated, so any host
    /// that could repeat a datagram could otherwise redirect them. And an echo must prove the path
    /// that all other frames take.
    pub(super) fn is_from(&self, source: LinkAddress) -> bool {
        self.id() == source.link && self.to.address.ip() == source.address.ip()
    }

    /// The largest frame that the path carries, in bytes; 0 while the link is not connected.
    pub(super) fn frame_bytes(&self) -> usize {
        if self.is_connected() {
            path::frame_bytes(self.path.mtu(), self.to.address)
        } else {
            0
        }
    }

    /// The peer has echoed a challenge in a datagram of the base size. `challenge` is the peer's latest
    /// one.
    pub(super) fn connect(
        &mut self,
        local: &mut Endpoint,
        echoed: Challenge,
        challenge: Challenge,
    ) {
        self.health = Some(Health::new(local.now, echoed, challenge));
        self.path.restart(local.now, self.to.address, local.netmtu);
        // The first heartbeat waits for most of the handshakes, but is answered before they count as over.
        let first = local.timeouts.heartbeat + local.timeouts.pacing.handshakes() * 3 / 4;
        self.prober = Prober::new(local.now + local.jitter.around(first));
        self.prober.watch(local.now);
        self.estimator.begin();
        self.traffic.ups = self.traffic.ups.saturating_add(1);
        self.small_echoes = 0;
        self.since = local.now;
        self.report(local);
    }

    /// The link is not connected any more. The next hello is due now.
    pub(super) fn disconnect(&mut self, local: &mut Endpoint) {
        self.prober = Prober::new(local.now);
        if self.health.take().is_some() {
            self.traffic.downs = self.traffic.downs.saturating_add(1);
            self.since = local.now;
            self.report(local);
        }
    }

    /// The earliest time at which a probe is due, or the link expires.
    pub(super) fn deadline(&self, local: &Endpoint, remote: Remote) -> Instant {
        let due = self
            .probe_due(remote)
            .min(self.expiry(local, remote).at)
            .min(self.path_due());
        self.prober.check_due().map_or(due, |check| due.min(check))
    }

    /// When the link counts as disconnected if no further datagram arrives, and why.
    pub(super) fn expiry(&self, local: &Endpoint, remote: Remote) -> Expiry {
        match &self.health {
            Some(health) if !remote.is_awaited => {
                let mut expiry = health.expiry(&local.timeouts);
                expiry.at = expiry.at.max(self.settled_at(local));
                expiry
            }
            _ => Expiry {
                at: Instant::NEVER,
                cause: DownCause::Silent,
            },
        }
    }

    /// Until then, a new peer may be busy with its handshakes with all other nodes.
    fn settled_at(&self, local: &Endpoint) -> Instant {
        self.since + local.timeouts.pacing.handshakes()
    }

    /// Whether this link has failed while another link to the peer works. `witness` is the last
    /// echo over that other link: see [`Health::on_outlived`].
    pub(super) fn on_outlived(&mut self, local: &Endpoint, witness: Option<Challenge>) -> bool {
        let ping = local.timeouts.ping(self.to.link);
        let Some(health) = &mut self.health else {
            return false;
        };
        let mut limit = ping.unanswered_max().max(local.timeouts.grace);
        if self.estimator.loses_many() {
            limit *= LOSSY_FACTOR;
        }
        // However short the limit is, an answer needs a round trip, behind the ring's own frames.
        let delay = health.answer_timeout() + local.rotation.queue_delay();
        // This runs only at heartbeats. Add half an interval, so that the link goes down at the
        // heartbeat nearest to the limit, and not always after it.
        let interval = self.prober.interval();
        let outlived = health.on_outlived(interval, witness);
        // `min` adds nothing while `outlived` is zero, so a long interval alone fails no link.
        outlived + interval.min(outlived) / 2 >= limit.max(delay)
    }

    /// When the next hello or heartbeat is due.
    pub(super) fn probe_due(&self, remote: Remote) -> Instant {
        // The less is known of the link, the sooner: an answer is missing; no token vouches for the
        // peer; the link has lost packets; or all is well.
        let confidence = if !self.health.as_ref().is_some_and(Health::is_answered) {
            Confidence::Low
        } else if !remote.is_suppressed {
            Confidence::Unvouched
        } else if self.estimator.is_suspicious() {
            Confidence::Doubted
        } else {
            Confidence::High
        };
        self.prober.next(confidence)
    }

    /// Path MTU discovery waits for a silent peer, which proves nothing about sizes.
    fn path_due(&self) -> Instant {
        if self.is_connected() && !self.prober.is_silent() {
            self.path.due()
        } else {
            Instant::NEVER
        }
    }

    /// Sends a hello over a link that is not connected. If the peer has a session over another
    /// link, it is a ping.
    pub(super) fn send_hello(&mut self, local: &mut Endpoint, remote: Remote, hellos: &mut Hellos) {
        let is_small = self
            .prober
            .on_hello(local.now, &local.timeouts, &mut local.jitter);
        let bytes = if is_small {
            LinkFrame::BYTES
        } else {
            local.base_bytes(self.to.address)
        };
        if remote.boot.is_some() {
            self.ping(local, remote, bytes);
        } else {
            self.traffic
                .sent_pings
                .count(1, local.send_hello(self.to, bytes, hellos));
        }
    }

    /// Sends a heartbeat. At most every fifth one is *wide*: as large as the path carries. While
    /// pings of the base size are being lost, each heartbeat also sends one of that size.
    pub(super) fn send_heartbeat(&mut self, local: &mut Endpoint, remote: Remote, pace: Pace) {
        let Some(health) = &self.health else { return };
        // On a link that loses many packets, silence is often chance, and more pings end it sooner.
        let silent_for = if self.estimator.loses_many() {
            Duration::ZERO
        } else {
            health.silence(local.now)
        };
        let silence = [silent_for, self.expiry(local, remote).at.since(local.now)];
        let pace = if remote.is_suppressed {
            pace.vouched()
        } else {
            pace
        };
        let interval = self
            .prober
            .on_heartbeat(local.now, pace, silence, &mut local.jitter);
        let timeouts = &local.timeouts;
        let missing = health.unanswered(local.now, timeouts);
        // Repeat a large ping only if it was lost, as the answer to a later ping shows. If it is
        // only queued at a slow port, more large pings would make that queue grow.
        let is_lost = health.is_base_overtaken() || self.estimator.loses_many();
        let lacks_base = is_lost && health.lacks_base(local.now, timeouts);
        // A late answer says nothing about the link if the peer is paused, this node is overloaded,
        // or the peer is still busy with its first handshakes.
        if !remote.is_awaited && !timeouts.is_behind() && local.now >= self.settled_at(local) {
            // Nor does the time spent behind the ring's own frames, or a slow port would get its
            // node evicted under load.
            let queued = local.rotation.queue_delay() + timeouts.pacing.backlog();
            let is_late = timeouts.is_late(missing.saturating_sub(queued));
            self.estimator.on_beat(is_late, timeouts.beats(interval));
        }
        if missing > Duration::ZERO {
            self.prober.watch(local.now);
        }
        // A silent peer would make each size look too large.
        let tests_sizes = !self.prober.is_silent();
        let is_wide = tests_sizes && self.prober.take_wide(health.answer_timeout());
        // Path MTU discovery sends the large ping. If it has none to send, one of the base size goes.
        let is_tested = is_wide && self.path.check(local.now);
        if tests_sizes && lacks_base || is_wide && !is_tested {
            self.ping(local, remote, local.base_bytes(self.to.address));
        }
        if !is_wide {
            self.ping(local, remote, LinkFrame::BYTES);
        }
    }

    /// Sends the next ping of a check, if that is due.
    pub(super) fn check(&mut self, local: &mut Endpoint, remote: Remote) {
        if self
            .health
            .as_ref()
            .is_some_and(|health| self.prober.poll_check(local.now, health.echoed()))
        {
            self.ping(local, remote, LinkFrame::BYTES);
        }
    }

    /// Sends the next pings of path MTU discovery, if that is due.
    pub(super) fn probe_path(&mut self, local: &mut Endpoint, remote: Remote) {
        let Some(health) = &self.health else { return };
        if self.path_due() > local.now {
            return;
        }
        let queued = local.timeouts.pacing.routine() + local.timeouts.lag.extra_time();
        let answer_timeout = health.answer_timeout() + queued;
        let probes = self.path.step(local.now, health.echoed(), answer_timeout);
        for size in probes.sizes {
            self.ping(local, remote, path::frame_bytes(size, self.to.address));
            self.path.on_sent(size, local.challenges.latest());
            if size > self.path.mtu() {
                local.batch.mark_probe();
            }
        }
        if probes.must_follow {
            // If only this small ping is answered, the others were lost because of their size.
            self.ping(local, remote, LinkFrame::BYTES);
        }
        self.report_path(local);
    }

    /// Sends a ping in a frame of `bytes` bytes, if the peer has a session.
    pub(super) fn ping(&mut self, local: &mut Endpoint, remote: Remote, bytes: usize) {
        let Some(session) = remote.boot else { return };
        // A link that is not connected has no challenge of the peer to echo, and sends zero.
        let challenge = self
            .health
            .as_ref()
            .map(Health::challenge)
            .unwrap_or_default();
        self.send(
            local,
            remote,
            Kind::Ping(Echo { session, challenge }),
            bytes,
        );
    }

    /// Sends a link frame with a new challenge, padded to `bytes` bytes. Only pings may exceed the
    /// base size.
    pub(super) fn send(&mut self, local: &mut Endpoint, remote: Remote, kind: Kind, bytes: usize) {
        if local.is_stopped {
            return;
        }
        let base = local.base_bytes(self.to.address);
        let is_ping = matches!(kind, Kind::Ping(_));
        let bytes = if is_ping { bytes } else { bytes.min(base) };
        let challenge = local.challenges.issue(local.now, bytes >= base);
        let mut frame = LinkFrame {
            avoided: remote.avoided,
            ..local.frame(kind, challenge)
        };
        // Frames above the base size are probes of the path MTU. If one is lost, that is no
        // evidence of a bad link.
        if bytes <= base {
            frame.tally = self.estimator.number();
        }
        // Only a ping is answered, and only one that every path carries can be the control of an
        // MTU probe: see `path.rs`.
        if is_ping && bytes <= base {
            self.path.on_small_sent(challenge);
        }
        // No answer is expected for a packet above the known path MTU.
        let expects_answer = is_ping && bytes <= self.frame_bytes();
        if expects_answer && let Some(health) = &mut self.health {
            health.on_ping(challenge, remote.vouched, &local.timeouts);
        }
        let counter = match kind {
            Kind::Pong(_) => &mut self.traffic.sent_pongs,
            _ if bytes > base => &mut self.traffic.sent_size_tests,
            _ => &mut self.traffic.sent_pings,
        };
        counter.count(1, local.post(self.node, self.to, &frame, bytes));
    }

    /// Records an authentic link frame, with or without a session. If they keep arriving and the
    /// link does not connect, it returns the reason from time to time.
    pub(super) fn diagnose_unconnected(&mut self, local: &Endpoint) -> Option<DownCause> {
        let now = local.now;
        // The echo may only be late, on a path that a long peer timeout was chosen for.
        let long = (local.timeouts.heartbeat * UNANSWERED_HEARTBEATS)
            .max(local.timeouts.silence / 2)
            .max(local.timeouts.pacing.handshakes());
        // The wait starts again after a gap, because the peer may only just have come back. It does
        // not run while this node is overloaded, because the echo may be waiting in the socket.
        if self
            .heard
            .replace(now)
            .is_none_or(|before| now.since(before) >= long / 2)
            || self.is_connected()
            || local.timeouts.is_behind()
        {
            self.unanswered_since = now;
        }
        if now.since(self.unanswered_since) < long {
            return None;
        }
        self.unanswered_since = now;
        match self.small_echoes {
            // The peer has echoed none of our challenges, so it receives nothing.
            0 => Some(DownCause::OneWay),
            SMALL_ECHOES_MIN.. => Some(DownCause::BaseSizeLost),
            // So few small echoes may be chance on a lossy path.
            _ => None,
        }
    }

    /// Records an authentic datagram of the proven session.
    pub(super) fn hear(&mut self, local: &mut Endpoint) {
        self.heard = Some(local.now);
        let Some(health) = &mut self.health else {
            return;
        };
        health.hear(local.now);
        // Restart the wait of `diagnose_unconnected`. Otherwise a last ping that arrives after the peer's crash
        // notice would be reported as a one-way path.
        self.unanswered_since = local.now;
        // Heartbeats were slowed and path MTU discovery was suspended. Both may be due now.
        if self.prober.end_silence() {
            local.due = local.due.min(local.now);
        }
    }

    /// Records a link frame that has arrived over the connected link.
    pub(super) fn on_frame(&mut self, now: Instant, frame: &LinkFrame, proof: Proof) {
        let Some(health) = &mut self.health else {
            return;
        };
        health.on_frame(frame.challenge, proof);
        self.answered = Some(health.echoed().issued());
        // Only a pong answers one particular ping at once. Other frames repeat an earlier echo.
        if let Kind::Pong(_) = frame.kind
            && let Some(echoed) = proof.echoed()
        {
            let latency = now.since(echoed.issued());
            health.on_round_trip(latency);
            self.path.on_echo(now, echoed);
            self.traffic.measured(latency);
        }
    }

    /// The peer has echoed a challenge, but that does not show that datagrams of the base size pass
    /// over this link.
    pub(super) fn on_small_echo(&mut self, local: &mut Endpoint, echoed: Challenge) {
        // Count each echo once: a peer that receives nothing repeats its last one, and that is no
        // MTU problem. While this node lags, a larger answer may still be waiting in the socket.
        if echoed > self.last_small_echo && !local.timeouts.is_behind() {
            self.last_small_echo = echoed;
            self.small_echoes = self.small_echoes.saturating_add(1);
        }
        self.hurry(local);
        if self.small_echoes >= SMALL_ECHOES_MIN
            && local.may_report(self.node, Fault::SmallMtu(self.id()))
        {
            let address = self.to.address;
            tracing::warn!(
                node = %self.node, link = %self.id(), %address,
                size = path::base(address, local.netmtu),
                "peer responds, but packets of this size are dropped; check the MTU of all \
                 interfaces and firewalls on the path"
            );
        }
    }

    /// Speeds up the hellos, if the link is not connected.
    pub(super) fn hurry(&mut self, local: &Endpoint) {
        if !self.is_connected() {
            self.prober.hurry_hellos(local.now, &local.timeouts);
        }
    }

    /// Updates the quality, and reports changes. Returns whether there was one. `has_others`: other
    /// links to the peer are connected. The quality of a peer's only link is reported as that of
    /// the peer.
    pub(super) fn evaluate(&mut self, local: &mut Endpoint, has_others: bool) -> bool {
        let was_poor = self.estimator.is_on_probation();
        let changed = self.estimator.evaluate(local.now);
        let losses = self.estimator.evaluate_losses(local.now);
        if changed.is_none() && losses.is_none() {
            return false;
        }
        self.prober.watch(local.now);
        let node = self.node;
        let link = self.id();
        let lost_from = self.estimator.lost_from();
        let lost_to = self.estimator.lost_to();
        let rtt_ms = self
            .health
            .as_ref()
            .and_then(Health::rtt)
            .unwrap_or_default()
            .as_millis();
        match changed {
            Some(Quality::Poor) if has_others => tracing::warn!(
                %node, %link, lost_from, lost_to, rtt_ms,
                "link {link} to node {node} is degraded: packet loss {lost_from} % inbound and \
                 {lost_to} % outbound, round-trip time {rtt_ms} ms; using another link; check \
                 interfaces, cables and switch ports"
            ),
            Some(Quality::Good) if was_poor && has_others => {
                tracing::info!(%node, %link, lost_from, lost_to, rtt_ms, "link has recovered");
            }
            _ => {}
        }
        if let Some(is_lossy) = losses {
            let percent = is_lossy.then_some([lost_from, lost_to]);
            local.events.push_back(LinkEvent::Losses {
                node,
                link,
                percent,
            });
        }
        true
    }

    /// Reports a changed path MTU to the ring at once, and to the administrator when the search is
    /// finished.
    pub(super) fn report_path(&mut self, local: &mut Endpoint) {
        let node = self.node;
        let link = self.id();
        let address = self.to.address;
        let mtu = self.path.mtu();
        if self.path.is_found() {
            match self.mtu_found.replace(mtu) {
                None => tracing::info!(%node, %link, %address, mtu, "path MTU discovered"),
                Some(before) if before == mtu => {}
                Some(before) => local.events.push_back(LinkEvent::PathMtu {
                    node,
                    link,
                    mtu,
                    before,
                }),
            }
        }
        if self.path.take_changed() {
            self.report(local);
        }
    }

    fn report(&self, local: &mut Endpoint) {
        let frame_bytes = self.is_connected().then(|| self.frame_bytes());
        local.events.push_back(LinkEvent::Link {
            node: self.node,
            link: self.id(),
            frame_bytes,
        });
        local.are_recipients_stale = true;
    }

    pub(super) fn status(&self, is_in_use: bool) -> LinkStatus {
        LinkStatus {
            node: self.node,
            link: self.id(),
            address: self.to.address,
            is_connected: self.is_connected(),
            is_in_use,
            since: self.since,
            heard: self.heard,
            answered: self.answered,
            is_lossy: self.estimator.is_lossy(),
            refused: self.port_closed_at,
            srtt: self.health.as_ref().and_then(Health::rtt),
            quality: self.estimator.quality(),
            lost_from_percent: self.estimator.lost_from(),
            lost_to_percent: self.estimator.lost_to(),
            path_mtu: self.is_connected().then(|| self.path.mtu()),
            frame_bytes: self.frame_bytes(),
            traffic: self.traffic,
        }
    }
}
