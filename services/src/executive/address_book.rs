//! The addresses of all nodes, and address changes at run time.
//!
//! Nobody knows whether a new address passes packets before it is used. So a reload may change a
//! link only while another one keeps the peer connected: see [`AddressBook::objection`].

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    Instant, Member, NodeId,
    links::{Addresses, DatagramError, LinkAddress, LinkId, Links, PeerSettings},
    ring::Ring,
};

use crate::node::settings::ExecutiveSettings;

/// The configured addresses.
#[derive(Debug)]
pub(super) struct AddressBook {
    node: NodeId,
    /// As of the last reload.
    addresses: BTreeMap<NodeId, Addresses>,
    /// The voters and members. They stay peers even if the configuration lacks them.
    needed: BTreeMap<NodeId, Addresses>,
    /// Where this node's sockets are bound.
    bound: Addresses,
}

impl AddressBook {
    pub(super) fn new(settings: &ExecutiveSettings) -> Self {
        Self {
            node: settings.links.node,
            addresses: settings.addresses_by_node(),
            needed: BTreeMap::new(),
            bound: settings.bound.clone(),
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

    /// Why `next` must not be applied: a connected peer would keep none of its connected links. A
    /// link is kept if the addresses and ports of both its ends stay. A peer that `next` removes
    /// needs none. Nor does one that has stopped, whose links count as connected until they time out.
    pub(super) fn objection(
        &self,
        next: &ExecutiveSettings,
        links: &Links,
        ring: &Ring,
    ) -> Option<String> {
        let mut listed = next.nodes();
        for peer in links.peers() {
            let node = peer.node;
            if peer
                .session
                .is_some_and(|boot| ring.has_departed(Member { node, boot }))
            {
                listed.remove(&node);
            }
        }
        let mut connected = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for status in links.links().filter(|status| status.is_connected) {
            let Some(peer) = listed.get(&status.node) else {
                continue;
            };
            connected.insert(status.node);
            let link = status.link;
            if peer.on(link) == Some(status.address) && next.bound.on(link) == self.bound.on(link) {
                kept.insert(status.node);
            }
        }
        let lost = connected.difference(&kept).next()?;
        Some(format!(
            "every working link to node {lost} would be removed, or get another address or port: \
             add a second link first, or stop the node whose address or port changes; see \
             \"Change a node's address\" in /usr/share/doc/corosync-rs/operations.md"
        ))
    }

    /// Applies new settings to the links.
    pub(super) fn reconfigure(
        &mut self,
        now: Instant,
        settings: &ExecutiveSettings,
        links: &mut Links,
    ) {
        let addresses = settings.addresses_by_node();
        if self.loses_address(&addresses) {
            // The machine at that address must not read what follows. The links do not notice it
            // by themselves: a removed node stays their peer while it is a voter.
            links.replace_sender_keys(now);
        }
        self.addresses = addresses;
        self.bound.clone_from(&settings.bound);
        let mut usable = settings.usable_links();
        usable.peers.extend(self.unlisted());
        links.reconfigure(now, &usable);
    }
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
        let mut book = AddressBook::new(&three);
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
        let book = AddressBook::new(&fixtures::settings(1, 2));
        assert!(!book.loses_address(&before));
        after.last_entry().expect("two nodes").insert(third);
        assert!(book.loses_address(&after));
    }
}
