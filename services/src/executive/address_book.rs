//! The addresses of all nodes, and address changes at run time.
//!
//! A node applies a reload when it has the last check result, and the others do so up to one
//! rotation of the token later. They must receive the token until then. If two nodes keep a
//! connected link with its addresses, they do. If this node has no such link to a peer, all its
//! links keep their old addresses for one more token timeout. The peer reaches the same result, so
//! both change at about the same time, and their session survives.
//!
//! ```text
//!   last result        all nodes have it              addresses change
//!        |------ one rotation ------|                        |
//!        |------------------- token timeout -----------------|
//! ```

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    Instant, NodeId,
    links::{Addresses, DatagramError, LinkAddress, LinkId, LinkSettings, Links, PeerSettings},
};

use crate::node::settings::ExecutiveSettings;

/// The configured addresses. The links use them, except while a change is scheduled.
#[derive(Debug)]
pub(super) struct AddressBook {
    node: NodeId,
    /// As of the last reload.
    addresses: BTreeMap<NodeId, Addresses>,
    /// The voters and members. They stay peers even if the configuration lacks them.
    needed: BTreeMap<NodeId, Addresses>,
    next_move: Option<Move>,
}

/// A scheduled change of addresses.
#[derive(Debug)]
struct Move {
    at: Instant,
    peers: Vec<PeerSettings>,
}

impl AddressBook {
    pub(super) fn new(node: NodeId, addresses: BTreeMap<NodeId, Addresses>) -> Self {
        Self {
            node,
            addresses,
            needed: BTreeMap::new(),
            next_move: None,
        }
    }

    /// The node that is configured with this address.
    pub(super) fn node_at(&self, source: LinkAddress) -> Option<NodeId> {
        let mut nodes = self.addresses.iter();
        nodes
            .find(|(_, known)| known.on(source.link) == Some(source.address))
            .map(|(&node, _)| node)
    }

    /// The node that a rejected datagram is attributed to. If NAT has changed the port, that is the
    /// node that the header names, provided that it has this IP address.
    pub(super) fn sender_of(&self, source: LinkAddress, error: DatagramError) -> Option<NodeId> {
        let named = match error {
            DatagramError::OtherSuite { node, .. }
            | DatagramError::OtherKey { node }
            | DatagramError::FormerKey { node } => Some(node),
            _ => None,
        };
        let listed = |node: &NodeId| self.addresses.get(node)?.on(source.link);
        named
            .filter(|node| listed(node).is_some_and(|at| at.ip() == source.address.ip()))
            .or_else(|| self.node_at(source))
    }

    /// When the scheduled change is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_move.as_ref().map(|next| next.at)
    }

    /// These nodes are voters or members from now on.
    pub(super) fn set_needed(
        &mut self,
        now: Instant,
        needed: BTreeMap<NodeId, Addresses>,
        links: &mut Links,
    ) {
        let before = self.unlisted();
        self.needed = needed;
        let after = self.unlisted();
        for peer in before
            .iter()
            .filter(|peer| !self.needed.contains_key(&peer.node))
        {
            links.remove_peer(now, peer.node);
        }
        after.iter().for_each(|peer| links.add_peer(now, peer));
    }

    /// The needed peers that the configuration lacks, with their addresses on this node's links. An
    /// address that a listed node has now is left out, and so is a peer that has no other.
    fn unlisted(&self) -> Vec<PeerSettings> {
        let is_shared = |link: LinkId| {
            self.addresses
                .get(&self.node)
                .is_some_and(|own| own.on(link).is_some())
        };
        let is_taken = |link, address| self.node_at(LinkAddress { link, address }).is_some();
        let unlisted = self
            .needed
            .iter()
            .filter(|(node, _)| !self.addresses.contains_key(node));
        let peers = unlisted.map(|(&node, addresses)| {
            let usable = addresses
                .iter()
                .filter(|&(link, address)| is_shared(link) && !is_taken(link, address));
            PeerSettings {
                node,
                addresses: usable.collect(),
            }
        });
        peers
            .filter(|peer| peer.addresses.first().is_some())
            .collect()
    }

    /// Whether a node is missing from `next`, or has lost one of its addresses there.
    fn loses_address(&self, next: &BTreeMap<NodeId, Addresses>) -> bool {
        self.addresses.iter().any(|(node, addresses)| {
            let kept = |link| next.get(node)?.on(link);
            addresses
                .iter()
                .any(|(link, address)| kept(link) != Some(address))
        })
    }

    /// Applies new settings to the links. New addresses are applied later if they would disconnect
    /// a peer.
    pub(super) fn reconfigure(
        &mut self,
        now: Instant,
        settings: &ExecutiveSettings,
        links: &mut Links,
    ) {
        let mut usable = settings.usable_links();
        let addresses = settings.addresses_by_node();
        let later = now + settings.ring_in_use().token_timeout;
        let at = match &self.next_move {
            // Often each node requests a reload. The repetitions must not postpone the switch.
            Some(next) if addresses == self.addresses => Some(next.at),
            // The addresses have changed again before the scheduled switch, so the wait restarts.
            Some(_) => Some(later),
            None if self.stays_linked(&addresses, links) => None,
            None => Some(later),
        };
        if self.loses_address(&addresses) {
            // The machine at that address must not read what follows. The links do not notice it
            // by themselves: a removed node stays their peer while it is a voter.
            links.replace_sender_keys(now);
        }
        self.addresses = addresses;
        usable.peers.extend(self.unlisted());
        let Some(at) = at else {
            links.reconfigure(now, &usable);
            return;
        };
        let until_then = with_present_addresses(&usable, links);
        links.reconfigure(now, &until_then);
        self.next_move = Some(Move {
            at,
            peers: usable.peers,
        });
    }

    /// Whether each connected peer has a connected link on which both nodes keep their address.
    fn stays_linked(&self, addresses: &BTreeMap<NodeId, Addresses>, links: &Links) -> bool {
        let stays = |node: NodeId, link: LinkId| {
            let on =
                |all: &BTreeMap<NodeId, Addresses>| all.get(&node).and_then(|known| known.on(link));
            on(&self.addresses) == on(addresses)
        };
        let mut connected = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for link in links.links().filter(|link| link.is_connected) {
            connected.insert(link.node);
            if stays(link.node, link.link) && stays(self.node, link.link) {
                kept.insert(link.node);
            }
        }
        connected == kept
    }

    /// Changes the addresses of links if that is due.
    pub(super) fn handle_timeout(&mut self, now: Instant, links: &mut Links) {
        if let Some(Move { peers, .. }) = self.next_move.take_if(|next| next.at <= now) {
            links.change_addresses(now, &peers);
        }
    }
}

/// `settings`, but all existing links keep their current addresses.
fn with_present_addresses(settings: &LinkSettings, present: &Links) -> LinkSettings {
    let mut settings = settings.clone();
    for peer in &mut settings.peers {
        let links = present.links().filter(|link| link.node == peer.node);
        // Of two addresses for one link, the last one counts.
        let present = links.map(|link| (link.link, link.address));
        peer.addresses = peer.addresses.iter().chain(present).collect();
    }
    settings
}

#[cfg(test)]
mod tests {
    use protocol::{
        BootId,
        crypto::{ClusterKey, Protection},
    };

    use super::*;
    use crate::executive::fixtures;

    #[test]
    fn sender_keys_change_only_if_a_reload_removes_a_node_also_one_that_is_still_a_voter() {
        let [three, two] = [3, 2].map(|nodes| {
            let mut settings = fixtures::settings(1, nodes);
            settings.links.protection = Protection::Aes256Gcm(ClusterKey(vec![7; 32].into()));
            settings
        });
        let now = Instant::ZERO;
        let mut links = Links::new(three.links.clone(), BootId(1), 1, Default::default, now);
        let mut book = AddressBook::new(three.links.node, three.addresses_by_node());
        book.set_needed(now, three.addresses_by_node(), &mut links);
        let first = links.sender_key();
        book.reconfigure(now, &three, &mut links);
        assert_eq!(links.sender_key(), first, "nothing has changed");
        book.reconfigure(now, &two, &mut links);
        assert_eq!((links.peers().count(), links.sender_key()), (2, first + 2));
        book.reconfigure(now, &three, &mut links);
        assert_eq!(links.sender_key(), first + 2, "a node was added");
    }

    #[test]
    fn a_node_at_another_address_may_be_another_machine() {
        let before = fixtures::settings(1, 3).addresses_by_node();
        let mut after = before.clone();
        let (_, third) = after.pop_last().expect("three nodes");
        let book = AddressBook::new(fixtures::settings(1, 2).links.node, after.clone());
        assert!(!book.loses_address(&before));
        after.last_entry().expect("two nodes").insert(third);
        assert!(book.loses_address(&after));
    }
}
