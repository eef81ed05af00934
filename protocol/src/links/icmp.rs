//! Suspicion: quick detection of dead daemons through "port unreachable" messages.
//!
//! When a daemon dies, its machine answers datagrams with "port unreachable" (RFC 792, RFC 4443). That is much faster
//! than the peer timeout, but any machine on the path can forge it. So such a message alone never ends a session. It
//! causes immediate pings, and the peer must answer within a fraction of the usual time. Any authentic datagram from
//! the peer clears the suspicion.
//!
//! A node that suspects a peer informs all others, and they ping the peer, too. So all of them know at about the same
//! time whether it is alive.

use std::time::Duration;

use super::{
    LinkAddress, LinkEvent, Links, Recipients, Tally,
    frame::{Kind, LinkFrame},
};
use crate::{
    crypto::{Class, Header, segmented},
    identity::{BootId, Member},
    time::Instant,
};

/// A link over which the peer was reported unreachable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspicion {
    /// The link is disconnected at this time unless an authentic datagram arrives first.
    pub(super) until: Instant,
    /// Time of the next ping.
    pub(super) ask_at: Instant,
    /// Time between two pings.
    wait: Duration,
}

/// Minimum time in which the peer must answer. It is several times what a busy machine needs to schedule its daemon,
/// and short compared with the peer timeout.
const PATIENCE_MIN: Duration = Duration::from_millis(200);

/// The same limit in multiples of the usual answer time, for peers that are far away.
const PATIENCE_ANSWERS: u32 = 4;

/// Number of pings in this time. A single ping could get lost.
const ASKS: u32 = 5;

/// The message must quote one of the last 65,536 datagrams sent.
const QUOTED_MAX: u64 = 1 << 16;

/// Datagrams of a daemon that has exited arrive within this time.
const LAST_MAX: Duration = Duration::from_secs(1);

impl Links {
    /// Handles a "port unreachable" message for `address`. `quoted` is the beginning of the datagram that caused it, as
    /// far as it was returned.
    ///
    /// The message is ignored unless it quotes a datagram that this incarnation sent recently. Otherwise it only causes
    /// pings to the peer. Both cases are counted in [`stats`](Self::stats).
    pub fn handle_unreachable(&mut self, now: Instant, address: LinkAddress, quoted: &[u8]) {
        let genuine = self.is_ours(quoted);
        let Some((index, at)) = self.connected_at(address).filter(|_| genuine && !self.refused) else {
            self.stats.hints_ignored = self.stats.hints_ignored.wrapping_add(1);
            return;
        };
        self.stats.hints = self.stats.hints.wrapping_add(1);
        let peer = &mut self.peers[index];
        let member = peer.session.as_ref().map(|session| session.member());
        if peer.unreachable.map(|(boot, _)| boot) != member.map(|member| member.boot) {
            peer.unreachable = member.map(|member| (member.boot, now));
        }
        let Some(contact) = &mut peer.links[at].contact else { return };
        if contact.suspicion.is_some() {
            return;
        }
        let patience = PATIENCE_MIN.max(contact.answer_max() * PATIENCE_ANSWERS);
        let wait = patience / ASKS;
        // Forged messages can cause pings, but only at this limited rate. No genuine message is discarded, because
        // machines send few of them.
        let ask_at = contact.suspicion_after.max(now);
        contact.suspicion_after = ask_at + wait;
        contact.suspicion = Some(Suspicion { until: ask_at + patience, ask_at, wait });
        self.settle_suspicion(now, index, at);
        if let Some(member) = member.filter(|_| ask_at == now) {
            self.ask_everywhere(now, index);
            self.report_suspicion(now, member);
        }
        self.schedule();
    }

    /// The connected link with this address, as the indices of its peer and of the link.
    pub(super) fn connected_at(&self, address: LinkAddress) -> Option<(usize, usize)> {
        let mut peers = self.peers.iter().enumerate();
        let (index, at) = peers.find_map(|(index, peer)| Some((index, peer.link_at(address)?)))?;
        self.peers[index].links[at].contact.is_some().then_some((index, at))
    }

    /// Whether `quoted` is the beginning of a datagram that this incarnation sent recently.
    pub(super) fn is_ours(&self, quoted: &[u8]) -> bool {
        quoted
            .first_chunk::<{ Header::BYTES }>()
            .and_then(|head| Header::decode(&segmented::sealed_head(head)).ok())
            .is_some_and(|header| self.sealer.has_sealed(&header, QUOTED_MAX))
    }

    /// Handles an authentic datagram without an echo from this incarnation of a peer. If the machine at the peer's address
    /// has reported long ago that no daemon runs there, it is another machine.
    pub(super) fn notice_taken_address(&mut self, now: Instant, index: usize, boot: BootId) {
        let peer = &mut self.peers[index];
        let lives = |(dead, at): &mut (BootId, Instant)| *dead == boot && now.since(*at) > LAST_MAX;
        if peer.unreachable.take_if(lives).is_some() {
            self.events.push_back(LinkEvent::AddressTaken { node: peer.node });
        }
    }

    /// Pings a suspected peer if that is due.
    pub(super) fn settle_suspicion(&mut self, now: Instant, index: usize, link: usize) {
        let contact = self.peers[index].links[link].contact.as_mut();
        let Some(suspicion) = contact.and_then(|contact| contact.suspicion.as_mut()) else { return };
        if suspicion.ask_at <= now {
            suspicion.ask_at = now + suspicion.wait;
            self.ping(now, index, link, LinkFrame::BYTES);
        }
    }

    /// Informs all other peers that this node suspects `member`.
    fn report_suspicion(&mut self, now: Instant, member: Member) {
        if self.batch.peers().len() < 2 {
            return;
        }
        let challenge = self.challenges.issue(now, false);
        let (versions, tally) = (self.versions, Tally::default());
        let frame = LinkFrame { kind: Kind::Suspicion(member), avoided: 0, versions, challenge, tally };
        self.post(Class::Link, None, Recipients::All, &frame.encode());
    }

    /// Another node suspects `member`: pings it from here as well. Its machine will then report to this node whether the
    /// port is unreachable.
    pub(super) fn on_suspicion(&mut self, now: Instant, member: Member) {
        let Some(index) = self.peer_index(member.node) else { return };
        if self.peers[index].session.as_ref().is_some_and(|session| session.member() == member) {
            self.ask_everywhere(now, index);
            self.hasten(index);
        }
    }

    /// Pings a peer over all connected links, at a limited rate.
    fn ask_everywhere(&mut self, now: Instant, index: usize) {
        for link in 0..self.peers[index].links.len() {
            let Some(contact) = &mut self.peers[index].links[link].contact else { continue };
            if contact.suspicion.is_none() && contact.suspicion_after <= now {
                contact.suspicion_after = now + PATIENCE_MIN / ASKS;
                self.peers[index].links[link].watch(now);
                self.ping(now, index, link, LinkFrame::BYTES);
            }
        }
    }
}
