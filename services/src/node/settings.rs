//! The settings of a node.

mod cluster_wide;

use std::collections::BTreeMap;

use api::SettingValue;
use protocol::{
    NodeId,
    crypto::{ClusterKey, ClusterSecret, Protection},
    links::{Addresses, LinkSettings},
    mutant,
    ring::RingSettings,
};
pub use protocol::{arbiter::ArbiterList, crypto::KEY_LASTING_BYTES};

pub(crate) use self::cluster_wide::{CommonSettings, Digest};
use crate::node::rights::Accounts;

/// Settings of a whole node.
#[derive(Clone, Debug)]
pub struct ExecutiveSettings {
    /// Timeouts and limits of the ring.
    pub ring: RingSettings,
    /// Peers, keys and timeouts of the links. The peers have all their addresses, also on links
    /// that this node lacks.
    pub links: LinkSettings,
    /// How quorum is decided. `None`: there is no quorum provider, and every partition counts as
    /// quorate.
    pub quorum: Option<votes::Settings>,
    /// The arbiters, if `quorum` has a device that consists of them.
    pub arbiters: ArbiterList,
    /// The values of the keys that must be equal on all nodes, from `config::common_values`. The
    /// node only compares them with those of its peers.
    pub common_values: BTreeMap<String, SettingValue>,
    /// `totem.config_version`; 0 without one. It may differ between the nodes.
    pub config_version: u64,
    /// The addresses at which the other nodes reach this one. `links` has the peers' addresses.
    pub addresses: Addresses,
    /// Where this node binds its sockets. Behind NAT, that differs from `addresses`.
    pub bound: Addresses,
    /// Users and groups of this machine that need no `uidgid` section.
    pub accounts: Accounts,
}

impl ExecutiveSettings {
    /// What all nodes must have in common: one hash for each of the sections `nodelist`, `totem`
    /// and `quorum`.
    pub fn common_digest(&self) -> [u64; 3] {
        Digest::of(self).parts()
    }

    /// What tells this cluster from others that the machine has been in.
    pub fn cluster_id(&self) -> votes::ClusterId {
        let name = cluster_wide::hash([self.links.cluster_name.as_bytes()]);
        // Only the part that a key rotation keeps, and always with the same cipher, so that neither
        // a rotation nor another cipher makes this a new cluster.
        let mut bytes = KEY_LASTING_BYTES;
        if mutant!(WholeKeyNamesCluster) {
            bytes = usize::MAX;
        }
        let lasting = |key: &ClusterKey| {
            let part = ClusterKey(key.0.iter().copied().take(bytes).collect::<Vec<_>>().into());
            ClusterSecret::new(&Protection::Aes256Gcm(part), &self.links.cluster_name)
                .fingerprint()
                .0
        };
        votes::ClusterId {
            name,
            key: self.links.protection.key().map_or(0, lasting),
            nodes: self.common_digest()[0],
        }
    }

    /// See [`votes::Machine::address`].
    #[expect(clippy::cast_possible_truncation, reason = "a shorter hash")]
    pub(crate) fn address_hash(&self) -> u32 {
        let first = self.addresses.iter().take(1);
        cluster_wide::hash(first.map(|(_, at)| format!("{} {}", at.ip(), at.port()))) as u32
    }

    /// The settings that the ring runs with.
    pub fn ring_in_use(&self) -> RingSettings {
        self.ring.for_links(&self.links)
    }

    /// The addresses of each node, this one included.
    pub(crate) fn nodes(&self) -> BTreeMap<NodeId, &Addresses> {
        let peers = self
            .links
            .peers
            .iter()
            .map(|peer| (peer.node, &peer.addresses));
        peers.chain([(self.links.node, &self.addresses)]).collect()
    }

    /// The same, for a part of the node that keeps them.
    pub(crate) fn addresses_by_node(&self) -> BTreeMap<NodeId, Addresses> {
        self.nodes()
            .into_iter()
            .map(|(node, addresses)| (node, addresses.clone()))
            .collect()
    }

    /// The settings of the links, with only those addresses of the peers that are on links of this
    /// node.
    pub(crate) fn usable_links(&self) -> LinkSettings {
        let mut links = self.links.clone();
        for peer in &mut links.peers {
            let usable = peer
                .addresses
                .iter()
                .filter(|(link, _)| self.addresses.on(*link).is_some());
            peer.addresses = usable.collect();
        }
        links
    }
}
