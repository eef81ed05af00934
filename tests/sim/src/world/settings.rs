//! Settings of the simulated nodes.

use std::time::Duration;

use protocol::{
    Versions,
    crypto::{ClusterKey, Protection},
    links::{Addresses, LinkId, LinkSettings, PeerSettings},
    ring::RingSettings,
};
use services::executive::{Accounts, ArbiterList, ExecutiveSettings};
use votes::ListedVotes;

use super::{Options, arbiters::listed, default_ring};
use crate::node::Identity;

/// The name of every simulated cluster.
pub const CLUSTER_NAME: &str = "simulated";

/// What a release of the daemon can do, for clusters of several releases.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Release {
    /// The versions of the protocol that it speaks.
    pub versions: Versions,
    /// Whether it lets the token overtake frames. This stands for all that a ring does only if all
    /// members can.
    pub accelerated: bool,
}

impl Default for Release {
    /// This release.
    fn default() -> Self {
        Self {
            versions: Versions::OURS,
            accelerated: true,
        }
    }
}

/// The settings of the node at `index`.
pub fn settings(options: &Options, nodes: &[&Identity], index: usize) -> ExecutiveSettings {
    let own = nodes[index];
    let shared = |peer: &Identity| -> Addresses {
        peer.addresses
            .iter()
            .filter(|(link, _)| own.addresses.on(*link).is_some())
            .collect()
    };
    let peers: Vec<PeerSettings> = nodes
        .iter()
        .filter(|peer| peer.id != own.id && peer.expected)
        .map(|peer| PeerSettings {
            node: peer.id,
            addresses: shared(peer),
        })
        .collect();
    let (timing, release) = (options.timing, options.release_of(own.id));
    let defaults = default_ring();
    let links = LinkSettings {
        node: own.id,
        protection: protection(&options.protection, own.key),
        cluster_name: CLUSTER_NAME.to_owned(),
        peers,
        netmtu: options.netmtu,
        heartbeat: timing.heartbeat,
        peer_timeout: timing.peer_timeout,
        pings: [timing.ping; LinkId::COUNT],
        mode: options.link_mode,
        priorities: options.link_priorities,
        versions: release.versions,
    };
    let ring = RingSettings {
        node: own.id,
        token_timeout: timing.token_timeout,
        stall_timeout: Duration::ZERO,
        token_retransmit: timing.token_retransmit,
        token_hold: timing.token_hold,
        join: timing.join,
        consensus: timing.consensus,
        merge: timing.merge,
        listen: timing.listen,
        window_size: options.window_size,
        max_messages: options.max_messages,
        // As in a daemon with the defaults.
        adapts_to_long_paths: (options.window_size, options.max_messages)
            == (defaults.window_size, defaults.max_messages),
        accelerated: options.accelerated && release.accelerated,
        seqno_unchanged_const: options.idle_rotations,
        frame_bytes_max: links.frame_bytes_max(),
        message_bytes_max: options.queue.message,
        send_queue_bytes_max: options.queue.queue,
        peers: links.peers.len(),
    };
    let quorum = options.quorum.as_ref().map(|quorum| {
        let votes = options.votes.iter().copied().chain(std::iter::repeat(1));
        let voters = nodes
            .iter()
            .zip(votes)
            .filter(|(node, _)| node.expected || node.id == own.id);
        let nodes = voters
            .map(|(node, votes)| ListedVotes {
                node: node.id.get(),
                votes,
            })
            .collect();
        let arbiters = options.arbiters.iter().map(|arbiter| 1 << arbiter).sum();
        let device = quorum
            .device
            .map(|device| votes::DeviceOptions { arbiters, ..device });
        let quorum = votes::Options {
            node: own.id.get(),
            nodes,
            device,
            ..quorum.clone()
        };
        quorum.check().expect("options that go together").0
    });
    let (addresses, accounts) = (own.addresses.clone(), Accounts::default());
    let arbiters = options.arbiters.iter().copied().map(listed).collect();
    let arbiters = ArbiterList {
        arbiters,
        cluster_name: CLUSTER_NAME.to_owned(),
        preferred: options.preferred,
    };
    with_common_values(ExecutiveSettings {
        ring,
        links,
        quorum,
        arbiters,
        bound: addresses.clone(),
        addresses,
        accounts,
        config_version: 0,
        common_values: Default::default(),
    })
}

/// Fills in what the nodes compare, from the same table of keys as the daemon.
pub fn with_common_values(mut settings: ExecutiveSettings) -> ExecutiveSettings {
    settings.common_values = config::common_values(&config::ExecutiveConfig {
        // The timeouts themselves are compared, too.
        detection: config::FailureDetection::Patient,
        ring: settings.ring.clone(),
        links: settings.links.clone(),
        quorum: settings.quorum.clone(),
        arbiters: settings.arbiters.clone(),
    });
    settings
}

fn protection(protection: &Protection, key: u8) -> Protection {
    let other = |shared: &ClusterKey| {
        let mut bytes = shared.0.clone();
        bytes.iter_mut().for_each(|byte| *byte ^= key);
        ClusterKey(bytes)
    };
    match protection {
        Protection::Aes256Gcm(shared) => Protection::Aes256Gcm(other(shared)),
        Protection::HmacSha256(shared) => Protection::HmacSha256(other(shared)),
        Protection::Cleartext => Protection::Cleartext,
    }
}
