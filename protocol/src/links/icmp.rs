//! "Port unreachable" messages (RFC 792, RFC 4443), as a hint at why a peer is silent.
//!
//! A machine sends them when no daemon runs, but so does a firewall that rejects packets for a moment, and any machine on the
//! path can forge them. So they never end a session, and shorten no timeout. They only name the cause when the peer timeout has
//! expired. The proof that a daemon has died is its [crash notice](super::CrashNotice).

use std::time::Duration;

use super::{LinkAddress, LinkEvent, Links};
use crate::{crypto::Header, identity::BootId, time::Instant};

/// The message must quote one of the last 65,536 datagrams sent.
const QUOTED_MAX: u64 = 1 << 16;

/// Datagrams of a daemon that has exited arrive within this time.
const LAST_MAX: Duration = Duration::from_secs(1);

impl Links {
    /// Handles a "port unreachable" message for `address`. `quoted` is the beginning of the datagram that caused it, as
    /// far as it was returned.
    ///
    /// The message is ignored unless it quotes a datagram that this incarnation sent recently. Both cases are
    /// counted in [`stats`](Self::stats).
    pub fn handle_unreachable(&mut self, now: Instant, address: LinkAddress, quoted: &[u8]) {
        let genuine = self.is_ours(quoted);
        let Some((index, _)) = self.connected_at(address).filter(|_| genuine && !self.refused) else {
            self.stats.hints_ignored = self.stats.hints_ignored.wrapping_add(1);
            return;
        };
        self.stats.hints = self.stats.hints.wrapping_add(1);
        let peer = &mut self.peers[index];
        let member = peer.session.as_ref().map(|session| session.member());
        if peer.unreachable.map(|(boot, _)| boot) != member.map(|member| member.boot) {
            peer.unreachable = member.map(|member| (member.boot, now));
        }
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
            .and_then(|head| Header::decode(head).ok())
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
}
