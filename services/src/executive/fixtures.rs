//! Settings, requests and access to private state, for tests.

use std::{net::SocketAddr, time::Duration};

use api::NodeEvent;
use ipc::message::{ClientId, Reply, Request, cpg};
use protocol::{
    Instant, NodeId,
    crypto::Protection,
    links::{LinkSettings, PeerSettings, Quality},
    ring::RingSettings,
};

use super::{Accounts, Effect, Executive, ExecutiveSettings};
use crate::{MESSAGE_BYTES_MAX, event::Reporter};

/// The address of a node.
pub fn address(node: u32) -> SocketAddr {
    SocketAddr::from((
        [10, 0, 0, u8::try_from(node).expect("a small node id")],
        5405,
    ))
}

/// The settings of one of `nodes` nodes, without encryption and quorum.
pub fn settings(node: u32, nodes: u32) -> ExecutiveSettings {
    let id = |node| NodeId::new(node).expect("a small node id");
    let peers: Vec<_> = (1..=nodes)
        .filter(|&other| other != node)
        .map(|other| PeerSettings {
            node: id(other),
            addresses: address(other).into(),
        })
        .collect();
    let links = LinkSettings::new(id(node), Protection::Cleartext, "test".to_owned(), peers);
    let ring = RingSettings {
        node: id(node),
        token_timeout: Duration::from_millis(1000),
        stall_timeout: Duration::ZERO,
        token_retransmit: Duration::from_millis(238),
        token_hold: Duration::from_millis(180),
        join: Duration::from_millis(50),
        consensus: Duration::from_millis(1200),
        merge: Duration::from_millis(200),
        listen: Duration::from_millis(300),
        window_size: 50,
        max_messages: 17,
        adapts_to_long_paths: false,
        accelerated: true,
        seqno_unchanged_const: 30,
        frame_bytes_max: links.frame_bytes_max(),
        message_bytes_max: MESSAGE_BYTES_MAX,
        send_queue_bytes_max: 4 << 20,
        peers: links.peers.len(),
    };
    let addresses = protocol::links::Addresses::from(address(node));
    let accounts = Accounts::default();
    ExecutiveSettings {
        ring,
        links,
        quorum: None,
        // The simulator fills them in from the table of keys.
        config_version: 0,
        common_values: Default::default(),
        arbiters: Default::default(),
        bound: addresses.clone(),
        addresses,
        accounts,
    }
}

/// Settings with a quorum provider and this token timeout.
pub fn voting(node: u32, nodes: u32, token_timeout: Duration) -> ExecutiveSettings {
    let voters = (1..=nodes)
        .map(|node| votes::ListedVotes { node, votes: 1 })
        .collect();
    let options = votes::Options {
        node,
        nodes: voters,
        ..votes::Options::default()
    };
    let mut settings = settings(node, nodes);
    settings.quorum = Some(options.check().expect("options that fit").0);
    settings.links.peer_timeout = token_timeout;
    settings.ring.token_timeout = token_timeout;
    settings.ring.token_retransmit = token_timeout * 10 / 42;
    settings.ring.token_hold = token_timeout * 18 / 100;
    settings.ring.consensus = token_timeout * 12 / 10;
    settings
}

/// A request to join a group.
pub fn join() -> cpg::Request {
    cpg::Request::Join {
        group: cpg::GroupName::new(b"g"),
        pid: 10,
        flags: 0,
    }
}

/// The replies among these effects.
pub fn replies(effects: &[Effect]) -> Vec<&Reply> {
    fn reply(effect: &Effect) -> Option<&Reply> {
        if let Effect::Reply { reply, .. } = effect {
            Some(reply)
        } else {
            None
        }
    }
    effects.iter().filter_map(reply).collect()
}

/// Reports the link to `peer` as poor, and starts to form a new ring.
pub fn gather_with_poor_link(executive: &mut Executive, now: Instant, peer: NodeId) {
    executive.ring.handle_quality(now, peer, Quality::Poor);
    executive.ring.gather(now);
    executive.run_until_idle(now);
}

/// Applies settings without a reload.
pub fn reconfigure(executive: &mut Executive, now: Instant, settings: &ExecutiveSettings) {
    executive.reconfigure(now, settings);
    executive.run_actions(now);
}

/// The event as the node would report it now.
pub fn completed(executive: &Executive, event: NodeEvent) -> NodeEvent {
    Reporter::complete(event, &executive.links)
}

/// Whether this request would refresh the statistics in cmap.
pub fn refreshes_stats(
    executive: &Executive,
    now: Instant,
    client: ClientId,
    request: &Request,
) -> bool {
    matches!(request, Request::Cmap(request) if executive.services.cmap.wants_stats(now, client, request))
}
