//! Settings of the simulated nodes.

use std::time::Duration;

use protocol::{
    Versions,
    crypto::{ClusterKey, Protection},
    links::{Addresses, FailureDetection, LinkId, LinkPing, LinkSettings, PeerSettings},
    ring::RingSettings,
};
use services::executive::{Accounts, ArbiterList, ExecutiveSettings};
use votes::ListedVotes;

use super::{Options, arbiters::listed};
use crate::node::Identity;

/// The name of every simulated cluster.
pub const CLUSTER_NAME: &str = "simulated";

/// The timers; the names are those of `RingSettings` and `LinkSettings`.
#[expect(missing_docs, reason = "documented where they are used")]
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub token_timeout: Duration,
    pub token_retransmit: Duration,
    pub token_hold: Duration,
    pub join: Duration,
    pub consensus: Duration,
    pub merge: Duration,
    pub listen: Duration,
    pub heartbeat: Duration,
    pub peer_timeout: Duration,
    pub detection: FailureDetection,
}

impl Timing {
    /// Timers for this token timeout, in the proportions of corosync.conf(5).
    pub fn for_token(token_timeout: Duration) -> Self {
        let token_retransmit = token_timeout * 10 / 42;
        Self {
            token_timeout,
            token_retransmit,
            token_hold: token_retransmit * 6 / 10,
            join: Duration::from_millis(50),
            consensus: token_timeout * 12 / 10,
            merge: Duration::from_millis(200),
            listen: Duration::from_millis(300),
            heartbeat: Duration::from_millis(100),
            peer_timeout: token_timeout.max(Duration::from_millis(400)),
            detection: FailureDetection::Fast,
        }
    }

    /// The defaults of fast failure detection for this number of nodes (`config`, section totem).
    pub fn of_daemon(nodes: usize) -> Self {
        Self::of_token(nodes, Duration::from_millis(1000))
    }

    /// The same if only `totem.token` is set.
    pub fn of_token(nodes: usize, token: Duration) -> Self {
        let above_two = u32::try_from(nodes.saturating_sub(2)).expect("few nodes");
        let token_timeout = token + above_two * Duration::from_millis(125);
        let token_retransmit = token_timeout * 10 / 42;
        let token_hold = (token_retransmit * 8 / 10).saturating_sub(Duration::from_millis(10));
        Self {
            token_hold: token_hold
                .max(token_retransmit / 2)
                .min(Duration::from_millis(180)),
            peer_timeout: token,
            ..Self::for_token(token_timeout)
        }
    }

    /// The timers of a `corosync.conf` with this token timeout (`config`, section totem).
    pub fn compatible(token_timeout: Duration) -> Self {
        let (usual, token_hold) = (Self::for_token(token_timeout), Duration::from_millis(180));
        let peer_timeout =
            token_timeout + usual.consensus - usual.token_retransmit * 8 / 10 - token_hold / 2;
        Self {
            token_hold,
            peer_timeout,
            detection: FailureDetection::Compatible,
            ..usual
        }
    }

    /// Within this time, connected nodes are in one ring and synchronised, whatever happened
    /// before.
    pub fn settle_max(&self) -> Duration {
        (self.token_timeout + self.consensus + 2 * self.join + Duration::from_secs(1)) * 4
            + 2 * (self.merge + self.peer_timeout)
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::for_token(Duration::from_millis(1000))
    }
}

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
    let ping = (timing.detection == FailureDetection::Compatible)
        .then(|| LinkPing::for_token(timing.token_timeout));
    let links = LinkSettings {
        node: own.id,
        protection: protection(&options.protection, own.key),
        cluster_name: CLUSTER_NAME.to_owned(),
        peers,
        netmtu: options.netmtu,
        heartbeat: timing.heartbeat,
        peer_timeout: timing.peer_timeout,
        pings: [ping; LinkId::COUNT],
        detection: timing.detection,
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
        adapts_to_long_paths: (options.window_size, options.max_messages) == (512, 256),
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
        addresses,
        accounts,
        config_version: 0,
        common_values: Default::default(),
    })
}

/// Fills in what the nodes compare, from the same table of keys as the daemon.
pub fn with_common_values(mut settings: ExecutiveSettings) -> ExecutiveSettings {
    settings.common_values = config::common_values(&config::ExecutiveConfig {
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
