//! Relayed datagrams: each member of the ring forwards them to the next one.
//!
//! ```text
//!   1 sends          2, 3, 4 ...               the last member
//!     | seals once --> | opens, hands on --> ... | opens; the next member is the sender: it stops here
//! ```
//!
//! The datagram is forwarded unchanged, with the sender's seal. Only a datagram that has been opened is forwarded, and each
//! node opens it once. So a datagram cannot loop, and a sender without the key causes no traffic.

use super::{Class, DatagramError, Header, LinkAddress, Links, Opened, Routing, Sealed};
use crate::crypto::OpenError;

impl Links {
    /// Sends a frame to the next member of the ring, which forwards it. Returns `false` if there is no such member.
    pub(super) fn send_relayed(&mut self, frame: &[u8]) -> bool {
        let Some(next) = self.next_member() else { return false };
        let range = self.batch.buffer().lay_out_relayed(frame);
        self.queue_for(next, Routing::Usual, &range);
        true
    }

    /// The index of the next member of the ring among the peers, if it is up.
    fn next_member(&self) -> Option<usize> {
        let index = self.peer_index(self.rotation.successor()?)?;
        self.peers[index].session.is_some().then_some(index)
    }

    /// The peer and its connected link over which a relayed datagram has come. The header does not name that peer. If
    /// several share the address and NAT has changed the port, the first one counts, which only affects statistics.
    fn relaying_from(&self, source: LinkAddress) -> Option<(usize, usize)> {
        self.connected_at(source).or_else(|| {
            self.peers.iter().enumerate().find_map(|(index, peer)| {
                let at = peer.link_from(source)?;
                peer.links[at].contact.is_some().then_some((index, at))
            })
        })
    }

    /// Opens a relayed datagram of peer `index`, and forwards it. It comes from the address of any peer.
    pub(super) fn on_relayed<'d>(
        &mut self,
        source: LinkAddress,
        index: usize,
        sealed: Sealed<'d>,
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        let Header { sender: node, session: boot, class, .. } = sealed.header;
        let bytes = sealed.datagram_bytes();
        let Some((by, at)) = self.relaying_from(source) else {
            return Err(DatagramError::UnlistedSource { node, source_address: source.address });
        };
        let next = self.next_member().filter(|next| *next != index && class == Class::Frame);
        let range = next.map(|_| self.batch.buffer().copy(&sealed));
        let session = self.peers[index].session.as_mut().filter(|session| session.member().boot == boot);
        let opened = match session {
            Some(session) if class == Class::Frame => {
                let from = session.member();
                let frame = session.open(sealed, self.me.node);
                frame
                    .map(|frame| Opened { from, frame: &*frame })
                    .map_err(|cause: OpenError| DatagramError::Open { node, cause })
            }
            _ => Err(DatagramError::Unproven { node }),
        };
        match (next, range) {
            (Some(next), Some(range)) if opened.is_ok() => self.queue_for(next, Routing::Usual, &range),
            (_, Some(range)) => self.batch.buffer().take_back(&range),
            _ => {}
        }
        if opened.is_ok() {
            self.peers[by].links[at].traffic.received_frames.count(1, bytes);
        }
        opened.map(Some)
    }
}
