//! Descriptions of causes: a stable word for filters, and a clause for the log and the history.

use protocol::{
    NodeId,
    links::{DatagramError, DownCause},
    ring::GatherCause,
    wire::Way,
};
use votes::Reason;

use super::{DeviceLoss, SocketObstacle, StopCause, WaitEnd};

/// `node 3`, `nodes 1 and 2`, `nodes 1, 2 and 3`.
pub(super) fn list(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no node".to_owned(),
        [node] => format!("node {node}"),
        [others @ .., last] => {
            let others: Vec<_> = others.iter().map(NodeId::to_string).collect();
            format!("nodes {} and {last}", others.join(", "))
        }
    }
}

pub(super) const fn stop(cause: StopCause) -> (&'static str, &'static str) {
    match cause {
        StopCause::Asked => ("asked", "shutdown requested"),
        StopCause::Killed => ("killed", "a client killed this node (corosync-cfgtool -k)"),
        StopCause::Restarts => ("restart", "restart requested (corosyncctl restart)"),
        StopCause::DuplicateNode => ("duplicate_node", "another live node uses this node id"),
        StopCause::Cloned => ("copied", "the machine must rejoin after a snapshot restore or cloning"),
        StopCause::PortTaken => {
            ("port_taken", "its UDP port or IPC sockets are in use; `ss -ulxnp` shows the process")
        }
        StopCause::Failed => ("failed", "it failed; see the log for the reason"),
    }
}

pub(super) fn obstacle(cause: &SocketObstacle) -> (&'static str, String) {
    match cause {
        SocketObstacle::PortTaken { uid } => {
            let user = uid.map(|uid| format!(" of user {uid}")).unwrap_or_default();
            ("port_taken", format!("its UDP port is in use by another process{user} (see `ss -ulnp`)"))
        }
        SocketObstacle::NoAddress => ("no_address", "no interface has its address".to_owned()),
        SocketObstacle::Refused(error) => ("refused", format!("cannot bind: {error}")),
    }
}

pub(super) const fn device(cause: DeviceLoss) -> (&'static str, &'static str) {
    match cause {
        DeviceLoss::Stopped => ("stopped", "corosync-qdevice was stopped on this node"),
        DeviceLoss::Silent => ("silent", "corosync-qdevice on this node is not responding"),
        DeviceLoss::NoVote => ("no_vote", "it votes for other nodes, or corosync-qdevice cannot reach it"),
    }
}

pub(super) const fn wait_end(cause: WaitEnd) -> (&'static str, &'static str) {
    match cause {
        WaitEnd::Returned => ("returned", "it is back"),
        WaitEnd::Revoked => ("revoked", "the announcement was revoked"),
        WaitEnd::TimeOver => ("time_over", "the announced time expired"),
        WaitEnd::Needed => ("needed", "votes changed, and there is no majority without it"),
        WaitEnd::RingEnded => ("ring_ended", "the ring broke first"),
    }
}

pub(super) const fn down(cause: DownCause) -> (&'static str, &'static str) {
    match cause {
        DownCause::Silent => ("silent", "no packets arrive from it"),
        DownCause::OneWay => ("one_way", "packets pass in one direction only"),
        DownCause::Unreachable => (
            "unreachable",
            "its machine rejects packets: corosync is not running there, or a firewall blocks it",
        ),
        DownCause::Crashed => ("crashed", "its daemon crashed or was killed"),
        DownCause::BaseSizeLost => (
            "base_size_lost",
            "only packets below 576 bytes (IPv6: 1280) pass; check the MTU of all interfaces and firewalls on the path",
        ),
        DownCause::Replaced => ("restarted", "it restarted"),
        DownCause::Reconfigured => ("reconfigured", "the configuration changed"),
    }
}

pub(super) fn gather(cause: GatherCause) -> (&'static str, String) {
    match cause {
        GatherCause::Started => ("started", "this node started".to_owned()),
        GatherCause::TokenLost => ("token_lost", "the token was lost".to_owned()),
        GatherCause::Join(node) => ("join", format!("node {node} proposed another ring")),
        GatherCause::Refused(node) => ("refused", format!("node {node} abandoned the proposed ring")),
        GatherCause::MergeDetected(node) => ("merge", format!("merging with the ring of node {node}")),
        GatherCause::Left(node) => ("left", format!("node {node} left")),
        GatherCause::Unreachable(node) => ("unreachable", format!("node {node} is unreachable")),
        GatherCause::Restarted(node) => ("restarted", format!("node {node} restarted")),
        GatherCause::CommitTokenLost => ("commit_token_lost", "the commit token was lost".to_owned()),
        GatherCause::RecoveryTokenLost => {
            ("recovery_token_lost", "the token was lost during recovery".to_owned())
        }
        GatherCause::Paused => ("paused", "this node was paused for too long".to_owned()),
        GatherCause::Stalled => ("stalled", "a frame did not arrive in any way".to_owned()),
        GatherCause::Asked => ("asked", "a client requested it".to_owned()),
        GatherCause::PoorLink(node) => ("poor_link", format!("the link to node {node} is poor")),
    }
}

/// Also returns what to check.
pub(super) const fn way(way: Way) -> (&'static str, &'static str, &'static str) {
    match way {
        Way::Usual | Way::Alone => (
            "offload",
            "without UDP segmentation offload",
            "check the network drivers of both nodes; totem.udp_offload = false switches the offload off",
        ),
        Way::AllLinks => {
            ("all_links", "over all links at once", "check the link that is in use between them")
        }
        Way::Small => (
            "small_packets",
            "in small packets",
            "check the MTU, and firewalls that filter by size or content, on the path between them",
        ),
        Way::AllHolders => ("other_members", "through other members", "check the path between the two nodes"),
    }
}

pub(super) const fn verdict(reason: Reason) -> &'static str {
    match reason {
        Reason::Majority => "majority",
        Reason::TwoNode => "two_node",
        Reason::TieWon { .. } => "tie_won",
        Reason::Master => "device",
        Reason::TooFew { .. } => "votes_missing",
        Reason::TieLost { .. } => "tie_lost",
        Reason::WaitingForAll { .. } => "waits_for_all",
        Reason::Nobody => "no_votes",
    }
}

pub(super) const fn refusal(cause: &DatagramError) -> (&'static str, &'static str) {
    match cause {
        DatagramError::Header(_) => ("other_version", "unknown packet format; compare the corosync versions"),
        DatagramError::OtherVersion { .. } => {
            ("other_version", "the two releases have no protocol version in common")
        }
        DatagramError::OtherCluster { .. } => {
            ("other_cluster", "the node has a different totem.cluster_name")
        }
        DatagramError::OtherSuite { .. } => ("other_cipher", "the node has a different totem.crypto_cipher"),
        DatagramError::OtherKey { .. } => (
            "other_key",
            "the node has a different cluster key; if that lasts, copy the key file of the quorate nodes to the others",
        ),
        DatagramError::FormerKey { .. } => (
            "former_key",
            "the node still has the previous cluster key; if that lasts, copy this node's key file to it",
        ),
        DatagramError::UnlistedSource { .. } => {
            ("other_address", "they come from an address that is not in the node list")
        }
        DatagramError::UnknownSender { .. } => (
            "not_listed",
            "it is not in the node list; if it was removed, stop corosync there and run `corosyncctl key rotate` here",
        ),
        _ => ("other", "they are invalid"),
    }
}
