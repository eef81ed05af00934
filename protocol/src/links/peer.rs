//! One peer: its session, the links to it, and the choice among them.

use std::{ops::Range, time::Duration};

use super::{
    Addresses, DatagramError, DownCause, LinkAddress, LinkEvent, Opened, PeerSettings, Quality,
    Recipients, Routing, TokenVisit,
    challenges::NEVER,
    endpoint::{Endpoint, Fault, Hellos},
    frame::{Challenge, Echo, Kind, LinkFrame, Proof, RequestId},
    health::Health,
    key_exchange::{self, OwnRequests},
    link::{Link, Remote},
    prober::{Check, Pace},
    selection::{Selection, set_of},
    session::{Contest, ReceivedLinkFrame, Session},
    stats::PeerStatus,
};
use crate::{
    crypto::{OVERHEAD_BYTES, Sealed, replay::ReplayError},
    identity::NodeId,
    time::Instant,
};

/// A configured peer, up or down.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    /// Ascending by number; never empty.
    pub(super) links: Vec<Link>,
    pub(super) session: Session,
    pub(super) selection: Selection,
    key_requests: OwnRequests,
    role: RingRole,
    /// Until then, the token of a ring that has ended was a sign that the peer is alive.
    vouched: Instant,
}

/// What a peer is to the ring whose token circulates.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RingRole {
    Outside,
    Member,
    /// A member that may be silent, because the ring waits for a queue of its own frames.
    Awaited,
}

impl Peer {
    /// A peer that is down; its first hellos are due now. Challenges that were issued before do not
    /// prove its session.
    pub(super) fn new(local: &Endpoint, settings: &PeerSettings) -> Self {
        let node = settings.node;
        let addresses = settings.addresses.iter();
        let links = addresses
            .map(|(link, address)| Link::new(local.now, node, LinkAddress { link, address }))
            .collect();
        let session = Session::new(local.challenges.next());
        let selection = Selection::new(node);
        Self {
            node,
            links,
            session,
            selection,
            key_requests: OwnRequests::default(),
            role: RingRole::Outside,
            vouched: Instant::ZERO,
        }
    }

    /// Whether its session is proven. [`LinkEvent::PeerUp`] also waits for its sender keys.
    pub(super) const fn is_up(&self) -> bool {
        self.session.opener.is_some()
    }
    pub(super) fn in_ring(&self) -> bool {
        self.role != RingRole::Outside
    }

    pub(super) fn connected(&self) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(|link| link.is_connected())
    }

    /// The link to which this peer's datagrams from `source` belong.
    pub(super) fn link_from(&self, source: LinkAddress) -> Option<usize> {
        self.links.iter().position(|link| link.is_from(source))
    }

    pub(super) fn remote(&self, local: &Endpoint) -> Remote {
        // The peer should avoid the links that are not connected or are poor, while another one
        // works.
        let works = |link: &Link| link.is_connected() && link.estimator.quality() != Quality::Poor;
        Remote {
            boot: self.session.boot(),
            avoided: if self.links.iter().any(works) {
                set_of(&self.links, |link| !works(link))
            } else {
                0
            },
            vouched: if self.in_ring() {
                local.rotation.vouches_until()
            } else {
                self.vouched
            },
            is_suppressed: self.in_ring() && local.rotation.is_suppressed(),
            is_awaited: self.role == RingRole::Awaited,
        }
    }

    /// The earliest time at which this peer needs a call of
    /// [`handle_timeout`](Self::handle_timeout).
    pub(super) fn deadline(&self, local: &Endpoint) -> Instant {
        let remote = self.remote(local);
        self.links
            .iter()
            .map(|link| link.deadline(local, remote))
            .fold(self.session.exchange.due(), Instant::min)
    }

    /// Ends checks and links that are over, and sends the probes that are due.
    pub(super) fn handle_timeout(&mut self, local: &mut Endpoint, pace: Pace, hellos: &mut Hellos) {
        let remote = self.remote(local);
        self.links
            .iter_mut()
            .for_each(|link| link.check(local, remote));
        // A check is a burst of pings. When it is over, a missing answer decides what it was for.
        if !self.is_checking() {
            self.end_contest(local);
            self.end_comparison(local, pace);
        }
        self.disconnect_expired(local, remote);
        self.send_probes(local, pace, hellos);
        self.report_frame_bytes(local);
        self.request_keys(local);
    }

    fn disconnect_expired(&mut self, local: &mut Endpoint, remote: Remote) {
        for link_index in 0..self.links.len() {
            let expiry = self.links[link_index].expiry(local, remote);
            if expiry.at <= local.now {
                let cause = match expiry.cause {
                    DownCause::Silent if self.session.is_port_closed() => DownCause::Unreachable,
                    cause => cause,
                };
                self.disconnect(local, link_index, cause);
            }
        }
    }

    /// Sends the heartbeats, hellos and probes of the path MTU that are due.
    fn send_probes(&mut self, local: &mut Endpoint, pace: Pace, hellos: &mut Hellos) {
        for link_index in 0..self.links.len() {
            let remote = self.remote(local);
            let link = &mut self.links[link_index];
            link.probe_path(local, remote);
            if link.probe_due(remote) > local.now {
                continue;
            }
            if self.has_failed_alone(local, link_index) {
                self.disconnect(local, link_index, DownCause::Silent);
            }
            // The token shows that the peer is alive, but not that each of its links works.
            let ping = local.timeouts.ping(self.links[link_index].id());
            let pace = if self.links.len() > 1 {
                pace.at_least_every(ping.idle_max())
            } else {
                pace
            };
            let link = &mut self.links[link_index];
            if link.is_connected() {
                link.send_heartbeat(local, remote, pace);
                // The heartbeat may have started a test of the size in use, which is due at once.
                link.probe_path(local, remote);
                self.evaluate(local, link_index);
                // A link may have been good, or poor, for long enough now.
                self.select(local);
            } else {
                link.send_hello(local, remote, hellos);
            }
        }
    }

    /// A heartbeat is due on this link. Returns whether its pings have been unanswered for too long
    /// while another link has worked. Any other time does not count, because the links of a peer
    /// that was silent come back one after the other.
    fn has_failed_alone(&mut self, local: &mut Endpoint, link_index: usize) -> bool {
        if !self.links[link_index]
            .health
            .as_ref()
            .is_some_and(Health::misses_ping)
        {
            return false;
        }
        let remote = self.remote(local);
        let mut witness = None;
        for (other_index, other) in self.links.iter_mut().enumerate() {
            if let Some(health) = &other.health
                && other_index != link_index
                && health.is_responsive(local.now)
            {
                witness = Some(health.echoed());
                // Keep checking that the other link works: its own next heartbeat may be seconds
                // away.
                other.ping(local, remote, LinkFrame::BYTES);
                break;
            }
        }
        self.links[link_index].on_outlived(local, witness)
    }

    /// Opens a frame of the ring that has come over this link.
    pub(super) fn on_frame<'d>(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        sealed: Sealed<'d>,
    ) -> Result<Opened<'d>, DatagramError> {
        let datagram_bytes = sealed.datagram_bytes();
        let from = self
            .session
            .member()
            .ok_or(DatagramError::Unproven { node: self.node })?;
        let frame = self.session.open(local, sealed)?;
        self.links[link_index].hear(local);
        self.links[link_index]
            .traffic
            .received_frames
            .count(1, datagram_bytes);
        Ok(Opened { from, frame })
    }

    /// Handles an authentic link frame that names this peer as its sender. `rest` follows its
    /// fields.
    pub(super) fn on_link_frame(
        &mut self,
        local: &mut Endpoint,
        received: ReceivedLinkFrame,
        rest: &[u8],
    ) -> Result<(), DatagramError> {
        let Some(link_index) = self.link_from(received.source) else {
            self.on_unlisted(local, received);
            return Err(DatagramError::UnlistedSource {
                node: self.node,
                source_address: received.source.address,
            });
        };
        // A crash notice bypasses the replay window, because it was sealed long ago.
        if received.frame.kind == Kind::Crashed {
            self.session.accept_crash_notice(&received)?;
            self.end_session(local, DownCause::Crashed);
            return Ok(());
        }
        // Answer to the configured port. The source port is not authenticated: see `Link::is_from`.
        let received = ReceivedLinkFrame {
            source: self.links[link_index].to,
            ..received
        };
        if self.session.member() == Some(received.member) {
            self.on_proven(local, link_index, &received, rest)
        } else {
            self.on_unproven(local, link_index, received)
        }
    }

    /// Handles a link frame of the proven session that has come over this link.
    fn on_proven(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        received: &ReceivedLinkFrame,
        rest: &[u8],
    ) -> Result<(), DatagramError> {
        self.session.accept(local.now, received)?;
        local
            .keyring
            .on_used(local.now, self.node, received.cluster_key);
        self.links[link_index].hear(local);
        let is_valid = match received.frame.kind {
            // The peer wants this node's sender keys.
            Kind::KeyRequest => {
                key_exchange::grant(&mut local.keyring, [received.member, local.me], rest)
                    .map(|grant| {
                        let kind = Kind::KeyGrant(key_exchange::request_id(received.member, rest));
                        local.post_handshake(self.node, received.source, kind, &grant);
                    })
                    .is_some()
            }
            // The peer sends its own.
            Kind::KeyGrant(request) => {
                self.check_grant(local, request);
                let Session {
                    opener, exchange, ..
                } = &mut self.session;
                opener
                    .as_mut()
                    .is_some_and(|opener| exchange.on_grant(local, opener, rest))
            }
            _ => self.on_heartbeat(local, link_index, received),
        };
        // The frame may have brought the peer's first keys, or announced new ones.
        self.session.report_up(local);
        self.request_keys(local);
        if is_valid {
            Ok(())
        } else {
            Err(DatagramError::Stale { node: self.node })
        }
    }

    /// Asks the peer for its sender keys over all connected links, if that is due.
    fn request_keys(&mut self, local: &mut Endpoint) {
        let Some(peer) = self.session.member() else {
            return;
        };
        let timeout = self.answer_timeout();
        let Some(request) = self.session.exchange.poll_request(local, peer, timeout) else {
            return;
        };
        self.key_requests
            .add(key_exchange::request_id(local.me, request));
        for link in self.links.iter().filter(|link| link.is_connected()) {
            local.post_handshake(self.node, link.to, Kind::KeyRequest, request);
        }
    }

    /// Reports a grant of sender keys that this node has not asked for.
    ///
    /// An attacker with the cluster key can send beta a key request in alpha's name, and so get
    /// beta's sender keys without any change in the membership. The only trace is beta's answer,
    /// which goes to alpha's listed address.
    fn check_grant(&self, local: &mut Endpoint, request: RequestId) {
        // The peer may still answer the previous incarnation.
        let is_forged = request.session == local.me.boot && !self.key_requests.contains(request);
        if is_forged && local.may_report(self.node, Fault::UnrequestedKeys) {
            local
                .events
                .push_back(LinkEvent::UnrequestedKeys { node: self.node });
        }
    }

    /// This node seals with a sender key that the peer lacks. The next heartbeats tell it so, and
    /// they follow quickly.
    pub(super) fn announce_keys(&mut self, local: &Endpoint) {
        self.links
            .iter_mut()
            .for_each(|link| link.prober.resume(local.now));
    }

    /// The cluster key has changed.
    pub(super) fn on_cluster_key(&mut self, local: &Endpoint) {
        if let Some(opener) = &mut self.session.opener {
            self.session.exchange.on_cluster_key(
                local.now,
                opener,
                local.keyring.present().fingerprint(),
            );
        }
    }

    /// Handles a link frame of the proven session that is no part of a handshake. Returns `false`
    /// if it is stale.
    fn on_heartbeat(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        received: &ReceivedLinkFrame,
    ) -> bool {
        let ReceivedLinkFrame { frame, bytes, .. } = *received;
        let link = &mut self.links[link_index];
        let base = local.base_bytes(link.to.address);
        let counter = match frame.kind {
            Kind::Pong(_) => &mut link.traffic.received_pongs,
            _ if bytes > base => &mut link.traffic.received_size_tests,
            _ => &mut link.traffic.received_pings,
        };
        counter.count(1, bytes + OVERHEAD_BYTES);
        local.detect_clone(&frame);
        // No floor is needed: the session's replay window has already rejected recorded frames.
        let proof = received.proof(local, Challenge(0));
        self.learn_quality(local, link_index, &frame);
        self.on_proof(local, link_index, &frame, proof);
        match (frame.kind, proof) {
            // A request needs no fresh echo: after an outage, the peer knows only old challenges.
            (Kind::Hello | Kind::Ping(_) | Kind::Probe(_), _) => {
                self.send(local, link_index, Kind::Pong(received.echo()), bytes);
            }
            // An answer does. Otherwise a delayed refusal could stop this node.
            (_, Proof::Nothing) => return false,
            (Kind::Refused(_), _) => local.stop(LinkEvent::Refused {
                by: received.member,
            }),
            _ => {}
        }
        true
    }

    /// Takes the peer's packet counters and the links that it advises against. If either changes the
    /// ranking of the links, the frames may move to another one.
    fn learn_quality(&mut self, local: &mut Endpoint, link_index: usize, frame: &LinkFrame) {
        self.links[link_index].estimator.on_frame(frame.tally);
        let has_changed = self.evaluate(local, link_index);
        if self.selection.set_avoided(frame.avoided) || has_changed {
            self.select(local);
        }
    }

    /// Acts on what a frame of the proven session shows about its link.
    fn on_proof(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        frame: &LinkFrame,
        proof: Proof,
    ) {
        let link = &mut self.links[link_index];
        link.on_frame(local.now, frame, proof);
        // Only a pong is sent at once, so only its echo measures a round trip.
        let is_pong = matches!(frame.kind, Kind::Pong(_));
        if is_pong && let Some(echoed) = proof.echoed() {
            let time = local.now.since(echoed.issued());
            local.timeouts.lag.on_round_trip(local.now, self.node, time);
        }
        match proof {
            Proof::Nothing => {}
            // The usual heartbeat. It may also have answered a probe of the path MTU.
            Proof::Alive(echoed) | Proof::UsablePath(echoed) if link.is_connected() => {
                link.report_path(local);
                self.report_frame_bytes(local);
                // If a second incarnation is contending, this echo shows that the first is still
                // alive. So they are two machines with one node id, and not a restart.
                if let Some((rival, established)) =
                    self.session.on_echo(echoed).zip(self.session.member())
                {
                    rival.refuse(local, established);
                }
            }
            // The session has run over other links, and this one works now, too.
            Proof::UsablePath(echoed) => {
                self.connect(local, link_index, echoed, frame.challenge);
                // The peer needs the same proof. After a ping, it gets that from the pong.
                if is_pong {
                    self.send_proof(local, link_index);
                }
            }
            // The link stays down. If only small packets ever pass, the log says so.
            Proof::Alive(echoed) => link.on_small_echo(local, echoed),
        }
    }

    /// Handles a link frame that has come over this link, but belongs to a session that is not
    /// proven.
    fn on_unproven(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        received: ReceivedLinkFrame,
    ) -> Result<(), DatagramError> {
        let node = self.node;
        let link = &mut self.links[link_index];
        let proof = received.proof(local, self.session.floor);
        let is_alive = proof != Proof::Nothing;
        let wants_answer = matches!(received.frame.kind, Kind::Hello | Kind::Ping(_));
        link.attempts.admit(
            local.now,
            received.member,
            received.number,
            wants_answer && !is_alive,
        )?;
        local.keyring.on_used(local.now, node, received.cluster_key);
        // The peer is probably starting. But with an incompatible version, more hellos are useless.
        if self.session.refused.is_none() {
            link.hurry(local);
        }
        local.detect_clone(&received.frame);
        // Only a live sender is refused. A replay has used numbers, too, and perhaps old versions.
        if is_alive {
            self.refuse_clone(local, link_index, &received)?;
            self.session
                .check_versions(local.now, local.versions, &received)?;
        } else if self
            .session
            .is_address_taken(local.now, received.member.boot)
        {
            local.events.push_back(LinkEvent::AddressTaken { node });
        }
        let echo = received.echo();
        let bytes = received.bytes;
        match (received.frame.kind, proof) {
            (_, Proof::Nothing) if !wants_answer => return Err(DatagramError::Stale { node }),
            // It may be a replay, so its sender only gets a challenge to echo. While another
            // incarnation has the session, that must not look like an acceptance.
            (_, Proof::Nothing) if self.is_up() => {
                self.send(local, link_index, Kind::Probe(echo), bytes);
            }
            (_, Proof::Nothing) => self.send(local, link_index, Kind::Pong(echo), bytes),
            // The peer knows another incarnation of this node. It has found it alive, or is checking.
            (Kind::Refused(_), _) => local.stop(LinkEvent::Refused {
                by: received.member,
            }),
            (Kind::Probe(_), _) => self.send(local, link_index, Kind::Pong(echo), bytes),
            // Another incarnation has the session. This is a restart or a duplicate node id.
            _ if self.is_up() => self.contend(local, received),
            (_, Proof::UsablePath(echoed)) => self.accept(local, link_index, &received, echoed),
            // The ring's frames may not pass, so the session waits for larger hellos.
            (_, Proof::Alive(echoed)) => {
                self.links[link_index].on_small_echo(local, echoed);
                if wants_answer {
                    self.send(local, link_index, Kind::Pong(echo), bytes);
                }
            }
        }
        Ok(())
    }

    /// A sender that is alive, and uses a packet number of its ended session again, has had its
    /// memory rolled back. This tells it so, which makes it exit: see `challenges.rs`.
    fn refuse_clone(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        received: &ReceivedLinkFrame,
    ) -> Result<(), DatagramError> {
        let node = self.node;
        let session = received.member.boot;
        let number = received.number;
        // Without a key, any machine could forge the numbers.
        if !self.links[link_index].attempts.has_used(session, number) || !local.is_protected() {
            return Ok(());
        }
        if local.may_report(node, Fault::Cloned) {
            tracing::warn!(
                %node, %session,
                "the node's VM was restored from a snapshot or cloned: its daemon must restart"
            );
        }
        self.send(
            local,
            link_index,
            Kind::Pong(Echo {
                session,
                challenge: NEVER,
            }),
            received.bytes,
        );
        Err(DatagramError::Open {
            node,
            cause: ReplayError::Seen { number }.into(),
        })
    }

    /// Handles a datagram that claims to be from this peer, but comes from another address. It is
    /// always dropped. But a second incarnation of a peer that is up may receive a refusal, so that
    /// its administrator learns the cause.
    fn on_unlisted(&mut self, local: &mut Endpoint, received: ReceivedLinkFrame) {
        if self
            .session
            .boot()
            .is_none_or(|boot| boot == received.member.boot)
        {
            return;
        }
        match (
            received.frame.kind,
            local.fresh_echo(&received.frame, self.session.floor),
        ) {
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(_)) => self.contend(local, received),
            // It may be a replay, so its sender must echo a challenge first.
            (Kind::Hello | Kind::Ping(_), None) => {
                received.answer(local, Kind::Probe(received.echo()));
            }
            _ => {}
        }
    }

    /// A second incarnation has proven that it is alive. Checks whether the established one is alive,
    /// too.
    fn contend(&mut self, local: &Endpoint, received: ReceivedLinkFrame) {
        if self.session.contend(local, received) {
            self.begin_check(Check::quick(
                local.now,
                local.challenges.next(),
                self.answer_timeout(),
            ));
        }
    }

    /// The established incarnation has not answered. Its session ends, provided that the new one sends
    /// from a configured address. The next exchange of hellos starts the new session.
    fn end_contest(&mut self, local: &mut Endpoint) {
        let Some(Contest { received, .. }) = self.session.contest.take() else {
            return;
        };
        if self.link_from(received.source).is_some() {
            self.end_session(local, DownCause::Replaced);
        }
    }

    /// A frame to or from the peer was probably lost: watches its links, and compares them if there
    /// are several.
    pub(super) fn compare_links(&mut self, local: &Endpoint) {
        self.links
            .iter_mut()
            .for_each(|link| link.prober.watch(local.now));
        let first = local.challenges.next();
        // If all links are silent, the peer itself is, and a comparison would show nothing.
        let may_differ =
            self.connected().count() > 1 && !self.connected().all(|link| link.prober.is_silent());
        // A link runs one check at a time, so a new one would replace that of a running contest or
        // comparison.
        if may_differ && !self.is_checking() && self.selection.begin_comparison(local.now, first) {
            self.begin_check(Check::thorough(local.now, first, self.answer_timeout()));
        }
    }

    fn end_comparison(&mut self, local: &mut Endpoint, pace: Pace) {
        let Some(answered) = self
            .selection
            .end_comparison(local.now, &mut self.links, pace)
        else {
            return;
        };
        self.select(local);
        // The failure may affect the other direction, too. These pings tell the peer which links to
        // avoid, before it loses frames of its own.
        let remote = self.remote(local);
        for link in self
            .links
            .iter_mut()
            .filter(|link| answered & link.id().bit() != 0)
        {
            link.ping(local, remote, LinkFrame::BYTES);
        }
    }

    fn begin_check(&mut self, check: Check) {
        self.links
            .iter_mut()
            .filter(|link| link.is_connected())
            .for_each(|link| link.prober.begin_check(check));
    }

    fn is_checking(&self) -> bool {
        self.links
            .iter()
            .any(|link| link.prober.check_due().is_some())
    }

    /// How long an answer over the slowest link may take.
    fn answer_timeout(&self) -> Duration {
        self.links
            .iter()
            .filter_map(|link| link.health.as_ref())
            .map(Health::answer_timeout)
            .max()
            .unwrap_or_default()
    }

    /// Starts the session of a sender that has proven a usable path.
    fn accept(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        received: &ReceivedLinkFrame,
        echoed: Challenge,
    ) {
        self.session.begin(local, received);
        // The ring must know the size of frames before it sends any.
        self.connect(local, link_index, echoed, received.frame.challenge);
        self.session.report_up(local);
        // A ping and a pong both prove this node to the peer. A ping also measures the round trip.
        match received.frame.kind {
            Kind::Ping(_) => self.send(
                local,
                link_index,
                Kind::Pong(received.echo()),
                received.bytes,
            ),
            _ => self.send_proof(local, link_index),
        }
        self.request_keys(local);
    }

    fn connect(
        &mut self,
        local: &mut Endpoint,
        link_index: usize,
        echoed: Challenge,
        challenge: Challenge,
    ) {
        self.links[link_index].connect(local, echoed, challenge);
        // The new link has missed the pings of a running comparison, and would be marked as poor.
        self.selection.cancel_comparison();
        self.select(local);
    }

    /// Echoes the peer's challenge in a ping of the base size, so that it can connect the link, too.
    fn send_proof(&mut self, local: &mut Endpoint, link_index: usize) {
        let remote = self.remote(local);
        let bytes = local.base_bytes(self.links[link_index].to.address);
        self.links[link_index].ping(local, remote, bytes);
    }

    fn send(&mut self, local: &mut Endpoint, link_index: usize, kind: Kind, bytes: usize) {
        let remote = self.remote(local);
        self.links[link_index].send(local, remote, kind, bytes);
    }

    /// Disconnects a link. If it was the last one, the session ends.
    fn disconnect(&mut self, local: &mut Endpoint, link_index: usize, cause: DownCause) {
        if !self.links[link_index].is_connected() {
            return;
        }
        if self.connected().count() == 1 {
            return self.end_session(local, cause);
        }
        tracing::debug!(
            node = %self.node, link = %self.links[link_index].id(), ?cause,
            "link contact ended"
        );
        self.links[link_index].disconnect(local);
        self.select(local);
    }

    /// Takes the peer down. Each link remembers the packet numbers that were used, to detect a clone.
    pub(super) fn end_session(&mut self, local: &mut Endpoint, cause: DownCause) {
        let Some(opener) = self.session.end(local) else {
            return;
        };
        self.selection.end_session();
        self.role = RingRole::Outside;
        for link in &mut self.links {
            link.attempts.end_session(&opener);
            link.disconnect(local);
        }
        self.session.report_down(local, opener.member(), cause);
    }

    /// Judges the quality of a link again. Returns whether it has changed.
    fn evaluate(&mut self, local: &mut Endpoint, link_index: usize) -> bool {
        let has_others = self.connected().count() > 1;
        self.links[link_index].evaluate(local, has_others)
    }

    /// Chooses the links that carry frames, and tells the ring their frame size and quality.
    fn select(&mut self, local: &mut Endpoint) {
        self.selection.select(local, &mut self.links);
        self.report_frame_bytes(local);
        self.selection.report_quality(local, &self.links);
    }

    /// Reports the size of frames that all links in use carry, if it has changed.
    pub(super) fn report_frame_bytes(&mut self, local: &mut Endpoint) {
        if let Some((member, frame_bytes)) = self
            .session
            .member()
            .zip(self.selection.take_frame_bytes(&self.links))
        {
            local.events.push_back(LinkEvent::Path {
                member,
                frame_bytes,
            });
        }
    }

    /// Queues the frame of the ring at `range` of the batch: over the links in use, or over all
    /// connected ones.
    pub(super) fn queue(&mut self, local: &mut Endpoint, range: &Range<usize>, routing: Routing) {
        let carriers = if routing.uses_all_links() {
            u8::MAX
        } else {
            self.selection.carriers(&local.policy)
        };
        for link in self
            .links
            .iter_mut()
            .filter(|link| link.is_connected() && carriers & link.id().bit() != 0)
        {
            link.traffic.sent_frames.count(1, range.len());
            local.queue(Recipients::One(link.to), range);
        }
    }

    /// The ring changes, or begins or ends a wait for a queue. `local.rotation` is not updated yet.
    pub(super) fn on_ring(&mut self, local: &Endpoint, visit: Option<&TokenVisit<'_>>) {
        let member = self.session.member();
        let in_ring = match visit {
            // The ring has ended. Its last token still counts as a sign of life.
            None => {
                self.vouched = self.remote(local).vouched;
                false
            }
            // Only the wait has changed.
            Some(visit) if local.rotation.is_of(visit.ring) => self.in_ring(),
            Some(visit) => member.is_some_and(|peer| visit.members.contains(&peer)),
        };
        let was_awaited = self.role == RingRole::Awaited;
        self.role = match visit {
            _ if !in_ring => RingRole::Outside,
            Some(visit) if visit.awaits_queue => RingRole::Awaited,
            _ => RingRole::Member,
        };
        // The wait is over. Without this, the pings that went unanswered during it would
        // take the links down at once.
        if was_awaited && self.role != RingRole::Awaited {
            for link in &mut self.links {
                let Some(health) = &mut link.health else {
                    continue;
                };
                health.forgive(local.now, &local.timeouts, in_ring);
                link.prober.end_silence();
            }
        }
    }

    /// Gives the peer these links. Those with the same number and address stay as they are.
    pub(super) fn change_links(&mut self, local: &mut Endpoint, addresses: &Addresses) {
        let is_kept = |link: &Link| addresses.on(link.id()) == Some(link.to.address);
        for link_index in 0..self.links.len() {
            if !is_kept(&self.links[link_index]) {
                self.disconnect(local, link_index, DownCause::Reconfigured);
            }
        }
        self.links.retain(is_kept);
        for (link, address) in addresses.iter() {
            if let Err(position) = self.links.binary_search_by_key(&link, Link::id) {
                self.links.insert(
                    position,
                    Link::new(local.now, self.node, LinkAddress { link, address }),
                );
            }
        }
        // The pings of a contest or a comparison may have gone to former addresses, so their
        // silence proves nothing. The next hello begins another contest.
        self.session.contest = None;
        self.selection.cancel_comparison();
        // Nor may an echo that has come from a former address start a session.
        if !self.is_up() {
            self.session.floor = local.challenges.next();
        }
        self.select(local);
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self) {
        assert!(
            self.links.is_sorted_by(|one, next| one.id() < next.id()),
            "links are found by binary search"
        );
        assert_eq!(
            self.is_up(),
            self.connected().next().is_some(),
            "a session lasts exactly as long as one of its links is connected"
        );
        assert!(
            self.is_up() || !self.in_ring(),
            "the token vouches for no peer without a session"
        );
        assert!(
            self.is_up() || self.session.contest.is_none(),
            "a contest has an established incarnation"
        );
    }

    pub(super) fn status(&self) -> PeerStatus {
        PeerStatus {
            node: self.node,
            session: self.session.boot(),
            quality: self.selection.quality,
            frame_bytes: self.selection.frame_bytes(),
            refused: self.session.refused,
        }
    }
}
