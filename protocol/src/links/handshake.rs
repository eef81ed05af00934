//! The handshake: proves sessions, replaces them after a restart, and refuses duplicate nodes.
//!
//! A datagram may come from another incarnation of a node than the one with the proven session. Three questions decide
//! what happens:
//!
//! 1. *Is the new incarnation alive?* It is if it echoes a fresh challenge. Until then nothing is stored about it.
//! 2. *Does it send from the configured address of its node?* Otherwise it is never accepted.
//! 3. *Is the proven incarnation alive, too?* It is if it echoes a challenge that was issued after the new one
//!    appeared. Then two nodes use the same node id. The proven one stays; the new one receives a refusal and stops.
//!
//! An attacker without the key can delay or repeat datagrams, but cannot produce an echo. So it can neither replace a
//! node nor cause a node to be refused.

use std::time::Duration;

use super::{
    DatagramError, DownCause, LinkAddress, LinkEvent, Links, Quality, Recipients, Tally,
    frame::{Challenge, Echo, Kind, LinkFrame, LinkFrameError},
    keyring::Keyring,
    link::{Contact, Link, Rtt},
    path::{self, Path},
    peer::{Claim, Contest, Peer},
};
use crate::{
    crypto::{Class, Sealed},
    identity::{BootId, Member, NodeId},
    time::Instant,
    version::Versions,
};

impl Links {
    /// Handles a link frame of a proven session that has arrived over one of the peer's links.
    pub(super) fn on_proven(
        &mut self,
        now: Instant,
        index: usize,
        at: usize,
        frame: LinkFrame,
        bytes: usize,
    ) -> Result<(), DatagramError> {
        self.detect_clone(frame.echo());
        let echo = frame.echo().filter(|echo| self.is_fresh(now, *echo, Challenge(0)));
        self.peers[index].links[at].estimator.on_frame(frame.tally);
        self.evaluate_link(now, index, at);
        self.on_avoided(now, index, frame.avoided);
        let peer = &mut self.peers[index];
        let node = peer.node;
        let Some(member) = peer.session.as_ref().map(|session| session.member()) else {
            return Err(DatagramError::Unproven { node });
        };
        let link = &mut peer.links[at];
        let base = bytes >= path::base_frame_bytes(link.address, self.netmtu);
        let to = link.to();
        if let Some(contact) = &mut link.contact {
            contact.challenge = contact.challenge.max(frame.challenge);
            if let Some(echo) = echo {
                contact.on_echo(echo.challenge, base);
                // An answer to an older ping proves nothing: it was in flight when "port unreachable" arrived.
                peer.unreachable.take_if(|(_, since)| echo.challenge.issued() >= *since);
                let mtu = contact.path.mtu();
                if let Kind::Pong(_) = frame.kind {
                    let latency = now.since(echo.challenge.issued());
                    contact.rtt = Some(Rtt::update(contact.rtt, latency));
                    contact.path.on_echo(now, echo.challenge);
                    link.traffic.measured(latency);
                }
                if peer.contest.is_some_and(|contest| echo.challenge >= contest.after) {
                    self.refuse_contender(now, index, member);
                }
                self.note_path(index, at, mtu);
            }
        } else if let Some(echo) = echo {
            if base && echo.challenge.is_base() {
                self.connect(now, index, at, echo.challenge, frame.challenge);
                if let Kind::Pong(_) = frame.kind {
                    // This ping proves the link to the peer.
                    let bytes = path::base_frame_bytes(to.address, self.netmtu);
                    self.ping(now, index, at, bytes);
                }
            } else {
                self.on_narrow(now, index, at);
            }
        }
        match (frame.kind, echo) {
            (Kind::Hello | Kind::Ping(_) | Kind::Probe(_), _) => {
                let echo = Echo { session: member.boot, challenge: frame.challenge };
                self.say(now, node, to, Kind::Pong(echo), bytes);
            }
            (Kind::Pong(_), Some(_)) => {}
            (Kind::Refused(_), Some(_)) => self.on_refused(member),
            // A crash notice never comes over a link.
            (Kind::Crashed, _) | (Kind::Pong(_) | Kind::Refused(_), None) => {
                return Err(DatagramError::Stale { node });
            }
        }
        Ok(())
    }

    /// The peer avoids these links.
    fn on_avoided(&mut self, now: Instant, index: usize, avoided: u8) {
        let mut changed = false;
        for link in &mut self.peers[index].links {
            let is_avoided = avoided & link.id.bit() != 0;
            changed |= std::mem::replace(&mut link.is_avoided, is_avoided) != is_avoided;
        }
        if changed {
            self.select_links(now, index);
        }
    }

    /// Handles a datagram that comes from a peer's address, but belongs to a session that is not proven.
    pub(super) fn on_unproven(
        &mut self,
        now: Instant,
        index: usize,
        at: usize,
        sealed: Sealed<'_>,
    ) -> Result<(), DatagramError> {
        let node = sealed.header.sender;
        check_shape(&self.keyring, &sealed)?;
        self.peers[index].links[at].attempts.admit(now, &sealed.header)?;
        let source = self.peers[index].links[at].to();
        let claim = self.open_claim(source, Some(at), sealed)?;
        self.note_former_key(now, index, &claim);
        if self.peers[index].refused.is_none() {
            self.peers[index].links[at].hurry(now, self.heartbeat);
        }
        let proof = self.proof(now, &claim, self.peers[index].floor);
        self.check_numbers(now, (index, at), &claim, proof)?;
        if proof.is_some() {
            self.check_versions(now, index, claim.frame.versions)?;
        } else {
            self.notice_taken_address(now, index, claim.boot);
        }
        let echo = Echo { session: claim.boot, challenge: claim.frame.challenge };
        let contested = self.peers[index].session.is_some();
        match (claim.frame.kind, proof) {
            (Kind::Refused(_), Some(_)) => self.on_refused(Member { node, boot: claim.boot }),
            (Kind::Probe(_), Some(_)) => self.say(now, node, source, Kind::Pong(echo), claim.bytes),
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(_)) if contested => {
                self.contend(now, index, claim);
            }
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(proof)) if self.is_wide(&claim, proof) => {
                self.accept(now, index, at, &claim, proof);
            }
            (Kind::Hello | Kind::Ping(_), None) if contested => {
                self.say(now, node, source, Kind::Probe(echo), claim.bytes);
            }
            (kind @ (Kind::Hello | Kind::Ping(_) | Kind::Pong(_)), Some(_)) => {
                self.on_narrow(now, index, at);
                if !matches!(kind, Kind::Pong(_)) {
                    self.say(now, node, source, Kind::Pong(echo), claim.bytes);
                }
            }
            (Kind::Hello | Kind::Ping(_), None) => {
                self.say(now, node, source, Kind::Pong(echo), claim.bytes);
            }
            (Kind::Crashed, _) | (Kind::Pong(_) | Kind::Probe(_) | Kind::Refused(_), None) => {
                return Err(DatagramError::Stale { node });
            }
        }
        Ok(())
    }

    /// A peer has proven that it is alive, and speaks these versions. If this node speaks none of them, the peer gets no
    /// session.
    fn check_versions(&mut self, now: Instant, index: usize, theirs: Versions) -> Result<(), DatagramError> {
        let (ours, peer) = (self.versions, &mut self.peers[index]);
        if ours.meet(theirs) {
            peer.refused = None;
            return Ok(());
        }
        peer.refused = Some((theirs, now));
        Err(DatagramError::OtherVersion { node: peer.node, ours, theirs })
    }

    /// Handles a datagram that claims to be from a peer, but comes from another address.
    ///
    /// It is always dropped. But if it is from a second incarnation of a peer that is up, that incarnation may receive
    /// a refusal, so that its administrator learns the cause.
    pub(super) fn on_unlisted_source(
        &mut self,
        now: Instant,
        source: LinkAddress,
        index: usize,
        sealed: Sealed<'_>,
    ) -> DatagramError {
        let node = sealed.header.sender;
        let dropped = DatagramError::UnlistedSource { node, source_address: source.address };
        let peer = &self.peers[index];
        let incumbent = peer.session.as_ref().map(|session| session.member().boot);
        let other = incumbent.is_some_and(|boot| boot != sealed.header.session);
        if !other || check_shape(&self.keyring, &sealed).is_err() || !self.unknown_senders.take(now) {
            return dropped;
        }
        let Ok(claim) = self.open_claim(source, None, sealed) else { return dropped };
        match (claim.frame.kind, self.proof(now, &claim, self.peers[index].floor)) {
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(_)) => self.contend(now, index, claim),
            (Kind::Hello | Kind::Ping(_), None) => {
                let echo = Echo { session: claim.boot, challenge: claim.frame.challenge };
                self.say(now, node, source, Kind::Probe(echo), claim.bytes);
            }
            _ => {}
        }
        dropped
    }

    /// Handles a datagram with this node's own id. Of two nodes with one id, the one that has peers stays.
    pub(super) fn on_own_node_id(
        &mut self,
        now: Instant,
        source: LinkAddress,
        sealed: Sealed<'_>,
    ) -> Result<(), DatagramError> {
        let node = self.me.node;
        if sealed.header.session == self.me.boot {
            return Err(DatagramError::Reflected);
        }
        check_shape(&self.keyring, &sealed)?;
        if !self.unknown_senders.take(now) {
            return Err(DatagramError::Limited { node });
        }
        let claim = self.open_claim(source, None, sealed)?;
        let proof = self.proof(now, &claim, Challenge(0));
        let echo = Echo { session: claim.boot, challenge: claim.frame.challenge };
        let here_first = self.peers.iter().any(|peer| peer.session.is_some());
        match (claim.frame.kind, proof) {
            (Kind::Refused(_), Some(_)) if !here_first => {
                self.on_refused(Member { node, boot: claim.boot });
            }
            (Kind::Probe(_), Some(_)) => self.say(now, node, source, Kind::Pong(echo), claim.bytes),
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(_)) if here_first => {
                self.say(now, node, source, Kind::Refused(echo), LinkFrame::BYTES);
                if due(&mut self.duplicate_reported, now) {
                    self.report_duplicate(self.me, claim.boot, source);
                }
            }
            (Kind::Hello | Kind::Ping(_), None) if here_first => {
                self.say(now, node, source, Kind::Probe(echo), claim.bytes);
            }
            (_, Some(_)) | (Kind::Hello | Kind::Ping(_), None) => {
                return Err(DatagramError::Unproven { node });
            }
            (Kind::Crashed, _) | (Kind::Pong(_) | Kind::Probe(_) | Kind::Refused(_), None) => {
                return Err(DatagramError::Stale { node });
            }
        }
        Ok(())
    }

    /// A second incarnation has proven that it is alive. Starts to ping the incumbent, to find out whether it is alive,
    /// too.
    fn contend(&mut self, now: Instant, index: usize, claim: Claim) {
        let peer = &mut self.peers[index];
        match (&mut peer.contest, &peer.session) {
            (Some(Contest { claim: last, .. }), _)
                if last.boot == claim.boot && last.number < claim.number =>
            {
                *last = claim;
            }
            (None, Some(_)) => {
                let wait = peer.patience() / Contest::ASKS;
                let (after, asks_left) = (self.challenges.next, Contest::ASKS);
                peer.contest = Some(Contest { claim, after, due: now, wait, asks_left });
                self.settle_contest(now, index);
            }
            // The claim is older than the stored one, or comes from a third incarnation. One contest at a time is
            // enough, because a contender soon tries again.
            _ => {}
        }
    }

    /// Both incarnations are alive: refuses the new one.
    fn refuse_contender(&mut self, now: Instant, index: usize, incumbent: Member) {
        let Some(Contest { claim, .. }) = self.peers[index].contest.take() else { return };
        let echo = Echo { session: claim.boot, challenge: claim.frame.challenge };
        self.say(now, incumbent.node, claim.source, Kind::Refused(echo), LinkFrame::BYTES);
        if due(&mut self.peers[index].reported, now) {
            self.report_duplicate(incumbent, claim.boot, claim.source);
        }
    }

    /// Pings the incumbent again if that is due. If all pings remain unanswered, the new incarnation replaces it,
    /// provided that it sends from the configured address.
    pub(super) fn settle_contest(&mut self, now: Instant, index: usize) {
        let Some(contest) = self.peers[index].contest.as_mut().filter(|contest| contest.due <= now) else {
            return;
        };
        if contest.asks_left > 0 {
            contest.asks_left -= 1;
            contest.due = now + contest.wait;
            for link in 0..self.peers[index].links.len() {
                self.ping(now, index, link, LinkFrame::BYTES);
            }
            return;
        }
        let Contest { claim, after, .. } = *contest;
        self.peers[index].contest = None;
        if let Some(at) = claim.link {
            self.end_session(now, index, DownCause::Replaced);
            // Otherwise it must first prove, like any other peer, that the path carries the base size.
            if self.is_wide(&claim, after) {
                self.accept(now, index, at, &claim, after);
            }
        }
    }

    /// Whether an echo proves that datagrams of the base size pass in both directions.
    fn is_wide(&self, claim: &Claim, proof: Challenge) -> bool {
        proof.is_base() && claim.bytes >= path::base_frame_bytes(claim.source.address, self.netmtu)
    }

    /// The peer is alive, but there is no proof that datagrams of the base size pass over this link.
    fn on_narrow(&mut self, now: Instant, index: usize, at: usize) {
        let peer = &mut self.peers[index];
        let (node, link) = (peer.node, &mut peer.links[at]);
        link.narrow = link.narrow.saturating_add(1);
        link.hurry(now, self.heartbeat);
        if link.narrow >= NARROW_MIN && due(&mut link.narrow_reported, now) {
            tracing::warn!(
                %node, link = %link.id, address = %link.address, size = path::base(link.address, self.netmtu),
                "peer responds, but packets of this size are dropped; check the MTU of all interfaces and firewalls on \
                 the path"
            );
        }
    }

    /// Starts a proven session. `proof` is the challenge that the peer echoed over this link.
    fn accept(&mut self, now: Instant, index: usize, at: usize, claim: &Claim, proof: Challenge) {
        let peer = &mut self.peers[index];
        let (node, to) = (peer.node, peer.links[at].to());
        let member = Member { node, boot: claim.boot };
        peer.session = Some(self.keyring.opener(claim.cluster_key, member, claim.number));
        peer.contest = None;
        tracing::debug!(%node, session = %member.boot, "session accepted");
        // The ring must know the size of frames before it sends any.
        self.connect(now, index, at, proof, claim.frame.challenge);
        self.events.push_back(LinkEvent::PeerUp(member));
        for peer in self.peers.iter_mut().filter(|peer| peer.session.is_none()) {
            peer.links.iter_mut().for_each(|link| link.hurry(now, self.heartbeat));
        }
        // A ping and a pong both prove this node to the peer. A ping also measures the round trip.
        let echo = Echo { session: claim.boot, challenge: claim.frame.challenge };
        let base = path::base_frame_bytes(to.address, self.netmtu);
        match claim.frame.kind {
            Kind::Ping(_) => self.say(now, node, to, Kind::Pong(echo), claim.bytes),
            _ => self.say(now, node, to, Kind::Ping(echo), base),
        }
    }

    /// The peer has echoed `proof` over a link that was not connected. `challenge` is the peer's latest one.
    fn connect(&mut self, now: Instant, index: usize, at: usize, proof: Challenge, challenge: Challenge) {
        let beat = now + self.jitter.around(self.heartbeat);
        let peer = &mut self.peers[index];
        let node = peer.node;
        let link = &mut peer.links[at];
        let path = Path::new(link.address, self.netmtu, now);
        link.contact = Some(Contact::new(now, proof, challenge, path));
        link.estimator.begin();
        link.traffic.ups = link.traffic.ups.saturating_add(1);
        (link.narrow, link.since, link.beat, link.suppressed_beat) = (0, now, beat, beat);
        let (id, frame_bytes) = (link.id, link.frame_bytes());
        self.events.push_back(LinkEvent::Link { node, link: id, frame_bytes: Some(frame_bytes) });
        self.select_links(now, index);
        // A link that is not in use gets copies of important frames from now on.
        self.refresh_batch();
    }

    /// A peer has refused this node as a duplicate.
    fn on_refused(&mut self, by: Member) {
        if !self.refused {
            self.refused = true;
            tracing::debug!(by = %by.node, "a peer refuses this session");
            self.events.push_back(LinkEvent::Refused { by });
        }
    }

    fn report_duplicate(&mut self, incumbent: Member, refused: BootId, source: LinkAddress) {
        let source = source.address;
        self.events.push_back(LinkEvent::DuplicateNode { incumbent, refused, source });
    }

    /// Sends a link frame with a new challenge to one node, padded to `bytes` bytes. Only pings may exceed the base
    /// size.
    pub(super) fn say(&mut self, now: Instant, node: NodeId, to: LinkAddress, kind: Kind, bytes: usize) {
        if self.refused {
            return;
        }
        let base = path::base_frame_bytes(to.address, self.netmtu);
        let is_ping = matches!(kind, Kind::Ping(_));
        let bytes = if is_ping { bytes } else { bytes.min(base) };
        let challenge = self.challenges.issue(now, bytes >= base);
        let position = self.peer_index(node).and_then(|index| Some((index, self.peers[index].link_at(to)?)));
        let (mut avoided, mut tally) = (0, Tally::default());
        if let Some((index, at)) = position {
            avoided = avoided_links(&self.peers[index]);
            let vouched = self.rotation.vouches(&self.peers[index]);
            let link = &mut self.peers[index].links[at];
            // Frames above the base size are probes of the path MTU. If one is lost, that is no evidence of a bad link.
            if bytes <= base {
                tally = link.estimator.number();
            }
            // Nor is an answer expected for a packet above the known path MTU.
            let is_carried =
                |contact: &&mut Contact| bytes <= base.max(path::frame_bytes(contact.path.mtu(), to.address));
            if let Some(contact) = link.contact.as_mut().filter(|_| is_ping).filter(is_carried) {
                contact.ask(challenge, vouched, &self.limits);
            }
        }
        let frame = LinkFrame { kind, avoided, versions: self.versions, challenge, tally };
        let sent_bytes = self.post(Class::Link, Some(node), Recipients::One(to), &frame.encode_padded(bytes));
        if let Some((index, at)) = position {
            let traffic = &mut self.peers[index].links[at].traffic;
            let counter = match kind {
                Kind::Pong(_) => &mut traffic.sent_pongs,
                _ if bytes > base => &mut traffic.sent_size_tests,
                _ => &mut traffic.sent_pings,
            };
            counter.count(1, sent_bytes);
        }
    }

    /// Opens a datagram of an unproven session. `link`: the peer's link with the address `source`, if there is one.
    fn open_claim(
        &self,
        source: LinkAddress,
        link: Option<usize>,
        sealed: Sealed<'_>,
    ) -> Result<Claim, DatagramError> {
        let header = sealed.header;
        let node = header.sender;
        let secret = self.keyring.of_epoch(header.epoch).ok_or(DatagramError::OtherKey { node })?;
        let cluster_key = secret.fingerprint();
        let frame =
            sealed.open_once(secret, self.me.node).map_err(|cause| DatagramError::Open { node, cause })?;
        let bytes = frame.len();
        let frame = LinkFrame::decode(frame).map_err(|cause| DatagramError::LinkFrame { node, cause })?;
        Ok(Claim { boot: header.session, source, link, number: header.number, cluster_key, frame, bytes })
    }

    /// The challenge whose echo proves that the claim's sender is alive; `None` if there is no valid echo.
    fn proof(&self, now: Instant, claim: &Claim, floor: Challenge) -> Option<Challenge> {
        claim.frame.echo().filter(|echo| self.is_fresh(now, *echo, floor)).map(|echo| echo.challenge)
    }

    fn is_fresh(&self, now: Instant, echo: Echo, floor: Challenge) -> bool {
        echo.session == self.me.boot && self.challenges.is_fresh(echo.challenge, floor, now)
    }
}

/// The links that the peer should avoid, as [`LinkFrame::avoided`]: those that are not connected or are poor, while
/// another one works.
fn avoided_links(peer: &Peer) -> u8 {
    let is_bad = |link: &&Link| link.contact.is_none() || link.estimator.quality() == Quality::Poor;
    if peer.links.iter().all(|link| is_bad(&link)) {
        return 0;
    }
    peer.links.iter().filter(is_bad).fold(0, |all, link| all | link.id.bit())
}

/// Checks that a datagram of an unproven session can be a link frame, before keys are derived for it.
fn check_shape(keyring: &Keyring, sealed: &Sealed<'_>) -> Result<(), DatagramError> {
    let node = sealed.header.sender;
    if sealed.header.class != Class::Link {
        return Err(DatagramError::Unproven { node });
    }
    if sealed.frame_bytes() < LinkFrame::BYTES {
        let cause = LinkFrameError::Length { have: sealed.frame_bytes() };
        return Err(DatagramError::LinkFrame { node, cause });
    }
    keyring.check_header_mac(sealed)
}

/// Whether a report is due again. If so, records `now` as the time of the last report.
pub(super) fn due(reported: &mut Option<Instant>, now: Instant) -> bool {
    let due = reported.is_none_or(|last| now.since(last) >= REPORT_EVERY);
    if due {
        *reported = Some(now);
    }
    due
}

/// After this many proofs without one of the base size, the narrow path is reported. On a path that loses datagrams, a
/// small one sometimes gets through first.
const NARROW_MIN: u32 = 8;

/// Minimum time between two reports of the same fault of one peer.
const REPORT_EVERY: Duration = Duration::from_secs(10);
