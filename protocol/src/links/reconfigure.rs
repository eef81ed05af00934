//! Changes of the configured peers while this node runs.

use std::net::SocketAddr;

use super::{
    Addresses, DownCause, LinkAddress, LinkEvent, LinkSettings, Links, PeerSettings, Quality,
    link::{Link, PeerTimeouts},
    path::Path,
    peer::Peer,
};
use crate::{identity::NodeId, time::Instant};

impl Links {
    /// Applies the peers with their links, the mode, the priorities, the heartbeat interval, the peer timeout and the
    /// cluster key of `settings`. All other settings must be unchanged. All peers must accept a new cluster key first; see
    /// [`accept_key`](Self::accept_key).
    ///
    /// The session of a peer ends here if the peer was removed, or all its connected links. A link that gets another
    /// address stays connected: both nodes must change at about the same time. New peers and links get a hello at once.
    /// Challenges that were issued before this call do not prove the sessions of new peers.
    pub fn reconfigure(&mut self, now: Instant, settings: &LinkSettings) {
        debug_assert_eq!(
            self.frame_bytes_max,
            settings.frame_bytes_max(),
            "frames have the size that they had"
        );
        self.change_key(now, settings);
        (self.mode, self.priorities) = (settings.mode, settings.priorities);
        for node in self.peers.iter().map(|peer| peer.node).collect::<Vec<_>>() {
            let listed = settings.peers.iter().find(|peer| peer.node == node);
            match listed.zip(self.peer_index(node)) {
                Some((peer, index)) => self.change_links(now, index, &peer.addresses),
                None => self.remove_peer(now, node),
            }
        }
        settings.peers.iter().for_each(|peer| self.add_peer(now, peer));
        self.heartbeat = settings.heartbeat;
        let resumed = self.limits.resumed;
        self.limits = PeerTimeouts::new(settings);
        self.limits.resumed = resumed;
        self.on_peers_changed();
    }

    /// Adds a peer, as [`reconfigure`](Self::reconfigure) does. A known one stays as it is.
    pub fn add_peer(&mut self, now: Instant, peer: &PeerSettings) {
        let position = self.peers.binary_search_by_key(&peer.node, |known| known.node).err();
        if let Some(position) = position.filter(|_| peer.node != self.me.node) {
            self.peers.insert(position, Peer::new(peer, self.challenges.next, now));
            self.on_peers_changed();
        }
    }

    /// Removes a peer, as [`reconfigure`](Self::reconfigure) does.
    pub fn remove_peer(&mut self, now: Instant, node: NodeId) {
        let Some(index) = self.peer_index(node) else { return };
        self.end_session(now, index, DownCause::Reconfigured);
        // If the node is added again, its links begin as good ones.
        if self.peers.remove(index).quality != Quality::Good {
            self.events.push_back(LinkEvent::QualityChanged { node, quality: Quality::Good });
        }
        self.on_peers_changed();
    }

    fn on_peers_changed(&mut self) {
        self.notice_due = true;
        self.refresh_batch();
        self.schedule();
    }

    /// Gives these peers other links, as [`reconfigure`](Self::reconfigure) does, and changes nothing else. Unknown peers
    /// are ignored.
    pub fn change_addresses(&mut self, now: Instant, peers: &[PeerSettings]) {
        for peer in peers {
            if let Some(index) = self.peer_index(peer.node) {
                self.change_links(now, index, &peer.addresses);
            }
        }
        self.on_peers_changed();
    }

    /// Gives a peer these links. Those with the same number and address stay as they are.
    fn change_links(&mut self, now: Instant, index: usize, addresses: &Addresses) {
        for at in 0..self.peers[index].links.len() {
            let link = &self.peers[index].links[at];
            match addresses.on(link.id) {
                None => self.disconnect(now, index, at, DownCause::Reconfigured),
                Some(address) if address != link.address => self.move_link(now, index, at, address),
                Some(_) => {}
            }
        }
        // A contest refers to its link by its index in the list. The peer's next hello begins another one.
        self.peers[index].contest = None;
        let links = &mut self.peers[index].links;
        links.retain(|link| addresses.on(link.id).is_some());
        for (link, address) in addresses.iter() {
            if let Err(position) = links.binary_search_by_key(&link, |known| known.id) {
                links.insert(position, Link::new(LinkAddress { link, address }, now));
            }
        }
        if self.peers[index].session.is_none() {
            self.peers[index].floor = self.challenges.next;
        }
        self.select_links(now, index);
    }

    /// Moves a link to another address. The session still authenticates the peer. If the peer does not answer there, the
    /// link goes down like any other. The new path may have a smaller MTU, so discovery restarts.
    fn move_link(&mut self, now: Instant, index: usize, at: usize, address: SocketAddr) {
        let link = &mut self.peers[index].links[at];
        let Some(contact) = &mut link.contact else {
            *link = Link::new(LinkAddress { link: link.id, address }, now);
            return;
        };
        let before = contact.path.mtu();
        contact.path = Path::new(address, self.netmtu, now);
        (link.address, link.beat, link.suppressed_beat) = (address, now, now);
        link.watch(now);
        self.note_path(index, at, before);
    }
}
