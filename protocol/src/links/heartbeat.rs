//! Timers of the links: hellos to peers that are down, heartbeats to peers that are up, and the end of silent links.

use std::time::Duration;

use super::{
    DownCause, LinkEvent, Links, Recipients, Tally,
    clones::Issued,
    frame::{Challenge, Echo, Kind, LinkFrame},
    link::{HELLO_WAIT_FIRST, PeerTimeouts},
    path,
    peer::Peer,
    suppression::PingWaits,
};
use crate::{crypto::Class, time::Instant};

/// Every fifth heartbeat tests the packet size in use: the base size, or a larger one.
const WIDE_EVERY: u32 = 5;

/// If no answer of the base size arrived for this many heartbeats, each heartbeat is accompanied by a ping of that
/// size.
const BASE_OVERDUE_HEARTBEATS: u32 = 10;

/// Number of pings that follow each other at the pace of hellos after this node was paused. The peers may have ended
/// their sessions with this node in the meantime; each of these pings can prove a new one.
const URGENT_BEATS: u32 = 5;

/// Maximum age of a challenge whose echo is accepted as proof.
pub(super) const CHALLENGE_AGE_MAX: Duration = Duration::from_secs(5);

impl Links {
    /// Runs everything that is due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.refused {
            return;
        }
        self.end_key_change(now);
        if self.poll_timeout().is_none_or(|due| due > now) {
            // Most calls are for a timer of the ring. With hundreds of links, checking each one would cost more than the
            // rest of such a call.
            return;
        }
        self.end_suppression(now);
        self.test_sizes(now);
        for index in 0..self.peers.len() {
            self.settle_contest(now, index);
            self.settle_path_probe(now, index);
            for link in 0..self.peers[index].links.len() {
                self.settle_path(now, index, link);
                self.give_up(now, index, link);
            }
        }
        self.beat(now);
        self.greet(now);
        self.schedule();
    }

    /// The latest time at which to call [`handle_timeout`](Self::handle_timeout).
    pub fn poll_timeout(&self) -> Option<Instant> {
        // Each visit of the token moves the time at which it is overdue.
        (!self.refused && !self.peers.is_empty()).then(|| self.due.min(self.rotation.overdue()))
    }

    /// Recomputes the next deadline, because something may now be due earlier.
    pub(super) fn schedule(&mut self) {
        self.due = first_deadline(&self.peers, &self.limits, self.rotation.is_suppressed);
        if self.rotation.are_sizes_due {
            self.due = self.due.min(self.rotation.sizes_due_at);
        }
    }

    /// This node was paused, for example by its hypervisor. Datagrams missed during the pause do not count against any
    /// peer.
    ///
    /// The caller first passes in the datagrams that wait in the socket. After that, all peers have a few heartbeat
    /// intervals to show that they are alive.
    pub fn handle_pause(&mut self, now: Instant) {
        self.limits.resumed = now;
        self.rotation.is_suppressed = false;
        for link in self.peers.iter_mut().flat_map(|peer| &mut peer.links) {
            link.beat = now;
            link.estimator.resume();
            if let Some(contact) = &mut link.contact {
                contact.beats_urgent = URGENT_BEATS;
            }
        }
        self.schedule();
    }

    /// The same, when only this peer has changed.
    pub(super) fn hasten(&mut self, index: usize) {
        self.due = self.due.min(self.peers[index].deadline(&self.limits, self.rotation.is_suppressed));
    }

    fn give_up(&mut self, now: Instant, index: usize, link: usize) {
        let limits = self.peers[index].limits(&self.limits);
        let link_state = &self.peers[index].links[link];
        let poor_since = link_state.estimator.poor_since();
        let contact = link_state.contact.as_ref();
        if let Some(contact) = contact.filter(|contact| contact.end(&limits, poor_since) <= now) {
            let cause = match contact.cause(&limits, poor_since) {
                DownCause::Silent if self.peers[index].is_port_closed() => DownCause::Unreachable,
                cause => cause,
            };
            self.disconnect(now, index, link, cause);
        }
    }

    /// Marks a link as disconnected. If it was the peer's last link, the session ends.
    pub(super) fn disconnect(&mut self, now: Instant, index: usize, link: usize, cause: DownCause) {
        let peer = &mut self.peers[index];
        if peer.links[link].contact.is_none() {
            return;
        }
        if peer.connected() == 1 {
            return self.end_session(now, index, cause);
        }
        let node = peer.node;
        let link = &mut peer.links[link];
        link.end(now);
        tracing::debug!(%node, link = %link.id, ?cause, "link contact ended");
        self.events.push_back(LinkEvent::Link { node, link: link.id, frame_bytes: None });
        self.select_links(now, index);
        self.refresh_batch();
    }

    /// Ends the session of a peer. Challenges that were issued before now no longer prove anything.
    pub(super) fn end_session(&mut self, now: Instant, index: usize, cause: DownCause) {
        let peer = &mut self.peers[index];
        let Some(session) = peer.session.take() else { return };
        (peer.contest, peer.path_probe, peer.frame_bytes) = (None, None, 0);
        (peer.in_ring, peer.is_awaited) = (false, false);
        peer.floor = self.challenges.next;
        let node = peer.node;
        for link in &mut peer.links {
            if link.contact.is_some() {
                self.events.push_back(LinkEvent::Link { node, link: link.id, frame_bytes: None });
            }
            link.attempts.end_session(&session);
            link.end(now);
        }
        let member = session.member();
        self.events.push_back(LinkEvent::PeerDown { member, cause });
        self.refresh_batch();
    }

    /// Sends a ping over each link to a peer with a session, if that is due. Every fifth ping is as large as the path
    /// carries. While answers of the base size are missing, a second ping of that size is sent each time.
    fn beat(&mut self, now: Instant) {
        let waits = self.ping_waits();
        for index in 0..self.peers.len() {
            for link in 0..self.peers[index].links.len() {
                let peer = &self.peers[index];
                let is_suppressed = self.rotation.is_suppressed && peer.in_ring;
                if peer.session.is_none() || peer.links[link].next_beat(is_suppressed) > now {
                    continue;
                }
                if peer.links[link].contact.is_some() {
                    self.beat_link(now, index, link, waits);
                } else {
                    self.reach_out(now, index, link);
                }
            }
        }
    }

    fn beat_link(&mut self, now: Instant, index: usize, at: usize, waits: PingWaits) {
        let (answer_max, is_awaited) = (self.limits.answer_max(), self.peers[index].is_awaited);
        let link = &mut self.peers[index].links[at];
        let Some(contact) = &mut link.contact else { return };
        let wait = if contact.beats_urgent > 0 { HELLO_WAIT_FIRST } else { waits.usual };
        contact.beats_urgent = contact.beats_urgent.saturating_sub(1);
        contact.beats = contact.beats.wrapping_add(1);
        let wide = contact.beats.is_multiple_of(WIDE_EVERY);
        // A late answer does not count if this node was paused when it arrived.
        let missing = contact.unanswered(now, &self.limits);
        let missing_base = contact.unanswered_base(now) >= self.heartbeat * BASE_OVERDUE_HEARTBEATS;
        if !is_awaited {
            link.estimator.on_beat(missing > self.heartbeat * 2 + answer_max, self.limits.beats(waits.usual));
        }
        if missing > Duration::ZERO {
            link.watch(now);
        }
        link.beat = now + self.jitter.around(wait);
        let wait = if link.is_watched(now) { waits.watched } else { waits.suppressed };
        link.suppressed_beat = now + self.jitter.around(wait);
        let base = path::base_frame_bytes(link.address, self.netmtu);
        self.evaluate_link(now, index, at);
        if missing_base {
            self.ping(now, index, at, base);
        }
        if wide {
            self.check_path(now, index, at);
        } else {
            self.ping(now, index, at, LinkFrame::BYTES);
        }
        if self.peers[index].links.len() > 1 || self.peers[index].all_poor_since.is_some() {
            // A link may have been good, or poor, for long enough now.
            self.select_links(now, index);
        }
    }

    /// Sends a ping over a link that is not connected, to a peer that has a session over another link.
    fn reach_out(&mut self, now: Instant, index: usize, at: usize) {
        let (heartbeat, netmtu) = (self.heartbeat, self.netmtu);
        let link = &mut self.peers[index].links[at];
        let bytes = if link.next_hello_is_small() {
            LinkFrame::BYTES
        } else {
            path::base_frame_bytes(link.address, netmtu)
        };
        link.beat = now + self.jitter.around(link.hello_wait);
        link.slow_down(heartbeat);
        self.ping(now, index, at, bytes);
    }

    /// Sends a ping over a link to a peer with a session, in a frame of `bytes` bytes.
    pub(super) fn ping(&mut self, now: Instant, index: usize, link: usize, bytes: usize) {
        let peer = &self.peers[index];
        let Some(session) = &peer.session else { return };
        let link = &peer.links[link];
        let challenge = link.contact.as_ref().map(|contact| contact.challenge).unwrap_or_default();
        let echo = Echo { session: session.member().boot, challenge };
        self.say(now, peer.node, link.to(), Kind::Ping(echo), bytes);
    }

    /// Sends a hello over each link to an unproven peer that is due; links with the same packet size share one sealed
    /// hello.
    ///
    /// Hellos have the base size, because only a path that carries it leads to a session. Every fourth one is small. Without
    /// it, a peer behind a path whose MTU is too small looks like a peer that is not running.
    fn greet(&mut self, now: Instant) {
        // The sealed small hello, and the one of the base size for each address family.
        let mut ranges = [None, None, None];
        for peer in self.peers.iter_mut().filter(|peer| peer.session.is_none()) {
            for link in peer.links.iter_mut().filter(|link| link.beat <= now) {
                let small = link.next_hello_is_small();
                let size = if small { 0 } else { 1 + usize::from(link.address.is_ipv6()) };
                let range = ranges[size].get_or_insert_with(|| {
                    let base = path::base_frame_bytes(link.address, self.netmtu);
                    let bytes = if small { LinkFrame::BYTES } else { base };
                    let challenge = self.challenges.issue(now, !small);
                    let tally = Tally::default();
                    let versions = self.versions;
                    let hello = LinkFrame { kind: Kind::Hello, avoided: 0, versions, challenge, tally };
                    self.batch.buffer().lay_out(Class::Link, None, &hello.encode_padded(bytes))
                });
                self.stats.sent.count(1, range.len());
                link.traffic.sent_pings.count(1, range.len());
                self.batch.push(Recipients::One(link.to()), range.clone());
                link.beat = now + self.jitter.around(link.hello_wait);
                link.slow_down(self.heartbeat);
            }
        }
    }
}

/// The earliest deadline of `peers`.
pub(super) fn first_deadline(peers: &[Peer], limits: &PeerTimeouts, suppressed: bool) -> Instant {
    peers.iter().map(|peer| peer.deadline(limits, suppressed)).min().unwrap_or(Instant::NEVER)
}

/// Issues challenges, each larger than all before it.
#[derive(Debug, Default)]
pub(super) struct Challenges {
    /// This challenge and all above it were not issued yet.
    pub(super) next: Challenge,
    pub(super) issued: Issued,
}

impl Challenges {
    /// Issues a challenge for a datagram of at least the base size (`base`) or for a smaller one.
    pub(super) fn issue(&mut self, now: Instant, base: bool) -> Challenge {
        let mut challenge = self.next.max(Challenge(now.as_nanos()));
        if challenge.is_base() != base {
            challenge.0 = challenge.0.saturating_add(1);
        }
        self.next = Challenge(challenge.0.saturating_add(1));
        self.issued.add(challenge);
        challenge
    }

    /// The challenge that was issued last.
    pub(super) fn latest(&self) -> Challenge {
        Challenge(self.next.0.saturating_sub(1))
    }

    /// Whether `challenge` was issued by this node, is not below `floor`, and is at most [`CHALLENGE_AGE_MAX`] old.
    pub(super) fn is_fresh(&self, challenge: Challenge, floor: Challenge, now: Instant) -> bool {
        (floor..self.next).contains(&challenge) && now.since(challenge.issued()) <= CHALLENGE_AGE_MAX
    }
}

/// Adds jitter to heartbeats. Without it, nodes that started together would all send at the same time.
#[derive(Debug)]
pub(super) struct Jitter {
    state: u64,
}

impl Jitter {
    pub(super) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// `wait`, randomly changed by at most ten percent.
    pub(super) fn around(&mut self, wait: Duration) -> Duration {
        let thousandths = 900 + u32::try_from(self.next() % 201).unwrap_or(100);
        wait * thousandths / 1_000
    }

    pub(super) const fn next(&mut self) -> u64 {
        crate::random::next(&mut self.state)
    }
}
