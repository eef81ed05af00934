//! Descriptions of causes: a stable word for filters, and a clause for the log and the history.

use api::Cause;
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

pub(super) const fn stop(cause: StopCause) -> (Cause, &'static str) {
    match cause {
        StopCause::Asked => (Cause::Asked, "shutdown requested"),
        StopCause::Killed => (
            Cause::Killed,
            "a client killed this node (corosync-cfgtool -k)",
        ),
        StopCause::Restarts => (Cause::Restart, "restart requested (corosyncctl restart)"),
        StopCause::DuplicateNode => (Cause::DuplicateNode, "another live node uses this node id"),
        StopCause::Cloned => (
            Cause::Copied,
            "the machine must rejoin after a snapshot restore or cloning",
        ),
        StopCause::PortTaken => (
            Cause::PortTaken,
            "its UDP port or IPC sockets are in use; `ss -ulxnp` shows the process",
        ),
        StopCause::Failed => (Cause::Failed, "it failed; see the log for the reason"),
    }
}

pub(super) fn obstacle(cause: &SocketObstacle) -> (Cause, String) {
    match cause {
        SocketObstacle::PortTaken { uid } => {
            let user = uid.map(|uid| format!(" of user {uid}")).unwrap_or_default();
            (
                Cause::PortTaken,
                format!("its UDP port is in use by another process{user} (see `ss -ulnp`)"),
            )
        }
        SocketObstacle::NoAddress => (Cause::NoAddress, "no interface has its address".to_owned()),
        SocketObstacle::Refused(error) => (Cause::Refused, format!("cannot bind: {error}")),
    }
}

pub(super) const fn device(cause: DeviceLoss) -> (Cause, &'static str) {
    match cause {
        DeviceLoss::Stopped => (Cause::Stopped, "corosync-qdevice was stopped on this node"),
        DeviceLoss::Silent => (
            Cause::Silent,
            "corosync-qdevice on this node is not responding",
        ),
        DeviceLoss::NoVote => (
            Cause::NoVote,
            "it votes for other nodes, or corosync-qdevice cannot reach it",
        ),
    }
}

pub(super) const fn wait_end(cause: WaitEnd) -> (Cause, &'static str) {
    match cause {
        WaitEnd::Returned => (Cause::Returned, "it is back"),
        WaitEnd::Revoked => (Cause::Revoked, "the announcement was revoked"),
        WaitEnd::TimeOver => (Cause::TimeOver, "the announced time expired"),
        WaitEnd::Needed => (
            Cause::Needed,
            "votes changed, and there is no majority without it",
        ),
        WaitEnd::RingEnded => (Cause::RingEnded, "the ring broke first"),
    }
}

pub(crate) const fn down(cause: DownCause) -> (Cause, &'static str) {
    match cause {
        DownCause::Silent => (Cause::Silent, "no packets arrive from it"),
        DownCause::OneWay => (Cause::OneWay, "packets pass in one direction only"),
        DownCause::Unreachable => (
            Cause::Unreachable,
            "its machine rejects packets: corosync is not running there, or a firewall blocks it",
        ),
        DownCause::Crashed => (Cause::Crashed, "its daemon crashed or was killed"),
        DownCause::BaseSizeLost => (
            Cause::BaseSizeLost,
            "only packets below 576 bytes (IPv6: 1280) pass; check the MTU of all interfaces and firewalls on the path",
        ),
        DownCause::Replaced => (Cause::Restarted, "it restarted"),
        DownCause::Reconfigured => (Cause::Reconfigured, "the configuration changed"),
    }
}

pub(super) fn gather(cause: GatherCause) -> (Cause, String) {
    match cause {
        GatherCause::Started => (Cause::Started, "this node started".to_owned()),
        GatherCause::TokenLost => (Cause::TokenLost, "the token was lost".to_owned()),
        GatherCause::Join(node) => (Cause::Join, format!("node {node} proposed another ring")),
        GatherCause::Refused(node) => (
            Cause::Refused,
            format!("node {node} abandoned the proposed ring"),
        ),
        GatherCause::MergeDetected(node) => (
            Cause::Merge,
            format!("merging with the ring of node {node}"),
        ),
        GatherCause::Left(node) => (Cause::Left, format!("node {node} left")),
        GatherCause::Unreachable(node) => {
            (Cause::Unreachable, format!("node {node} is unreachable"))
        }
        GatherCause::Restarted(node) => (Cause::Restarted, format!("node {node} restarted")),
        GatherCause::CommitTokenLost => (
            Cause::CommitTokenLost,
            "the commit token was lost".to_owned(),
        ),
        GatherCause::RecoveryTokenLost => (
            Cause::RecoveryTokenLost,
            "the token was lost during recovery".to_owned(),
        ),
        GatherCause::Paused => (
            Cause::Paused,
            "this node was paused for too long".to_owned(),
        ),
        GatherCause::Stalled => (
            Cause::Stalled,
            "a frame did not arrive in any way".to_owned(),
        ),
        GatherCause::Asked => (Cause::Asked, "a client requested it".to_owned()),
        GatherCause::PoorLink(node) => {
            (Cause::PoorLink, format!("the link to node {node} is poor"))
        }
    }
}

/// Also returns what to check.
pub(super) const fn way(way: Way) -> (Cause, &'static str, &'static str) {
    match way {
        Way::Usual | Way::Alone => (
            Cause::Offload,
            "without UDP segmentation offload",
            "check the network drivers of both nodes; totem.udp_offload = false switches the offload off",
        ),
        Way::AllLinks => (
            Cause::AllLinks,
            "over all links at once",
            "check the link that is in use between them",
        ),
        Way::Small => (
            Cause::SmallPackets,
            "in small packets",
            "check the MTU, and firewalls that filter by size or content, on the path between them",
        ),
        Way::AllHolders => (
            Cause::OtherMembers,
            "through other members",
            "check the path between the two nodes",
        ),
    }
}

/// Why there is quorum or none, as the admin API has it.
pub const fn verdict(reason: Reason) -> Cause {
    match reason {
        Reason::Majority => Cause::Majority,
        Reason::TwoNode => Cause::TwoNode,
        Reason::TieWon { .. } => Cause::TieWon,
        Reason::Master => Cause::Device,
        Reason::TooFew { .. } => Cause::VotesMissing,
        Reason::TieLost { .. } => Cause::TieLost,
        Reason::WaitingForAll { .. } => Cause::WaitsForAll,
        Reason::Nobody => Cause::NoVotes,
    }
}

pub(super) const fn refusal(cause: &DatagramError) -> (Cause, &'static str) {
    match cause {
        DatagramError::Header(_) => (
            Cause::OtherVersion,
            "unknown packet format; compare the corosync versions",
        ),
        DatagramError::OtherVersion { .. } => (
            Cause::OtherVersion,
            "the two releases have no protocol version in common",
        ),
        DatagramError::OtherCluster { .. } => (
            Cause::OtherCluster,
            "the node has a different totem.cluster_name",
        ),
        DatagramError::OtherSuite { .. } => (
            Cause::OtherCipher,
            "the node has a different totem.crypto_cipher",
        ),
        DatagramError::OtherKey { .. } => (
            Cause::OtherKey,
            "the node has a different cluster key; if that lasts, copy the key file of the quorate nodes to the others",
        ),
        DatagramError::FormerKey { .. } => (
            Cause::FormerKey,
            "the node still has the previous cluster key; if that lasts, copy this node's key file to it",
        ),
        DatagramError::UnlistedSource { .. } => (
            Cause::OtherAddress,
            "they come from an address that is not in the node list",
        ),
        DatagramError::UnknownSender { .. } => (
            Cause::NotListed,
            "it is not in the node list; if it was removed, stop corosync there and run `corosyncctl key rotate` here",
        ),
        _ => (Cause::Other, "they are invalid"),
    }
}
