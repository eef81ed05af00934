//! The log line of a node event. No other code logs these events.

use api::{
    EventKind as Kind, NodeEvent, PeerLink, PeerLoss, RejectCause, Remedy, StopCause, StoredFiles,
    Workaround,
};
use protocol::RingId;
use tracing::{Level, field::display};

/// What a log line says besides the event.
#[derive(Debug, Default)]
pub(crate) struct EventContext {
    pub(crate) ring: Option<RingId>,
    /// The names of the nodes that the event concerns.
    pub(crate) names: Vec<String>,
    /// The events of this kind that a rate limit has kept out of the log.
    pub(crate) suppressed: u64,
}

/// Logs an event without a context.
pub(crate) fn log_event(what: &NodeEvent) {
    log_event_in(what, &EventContext::default());
}

/// Logs an event. The journal derives `MESSAGE_ID` from the field `event`.
pub(crate) fn log_event_in(what: &NodeEvent, context: &EventContext) {
    let list = |items: &[String]| (!items.is_empty()).then(|| display(items.join(",")));
    let event = display(what.kind());
    let node = list(&Vec::from_iter(what.nodes().iter().map(u32::to_string)));
    let link = what.link().map(display);
    let ring = context.ring.map(display);
    let cause = what.cause_label().map(display);
    let name = list(&context.names);
    let suppressed = (context.suppressed > 0).then_some(context.suppressed);
    let mut text = what.to_string();
    for note in [details(what).as_deref(), advice(what)].iter().flatten() {
        text += &format!("; {note}");
    }
    // Administrators compare it with the ring ID in the tools and in the other nodes' logs.
    if let (Kind::Ring, Some(id)) = (what.kind(), context.ring) {
        text += &format!("; ring ID {id}");
    }
    // The target and the level of a `tracing` call must be constants.
    macro_rules! log {
        ($target:literal, $at:ident) => {
            tracing::$at!(
                target: $target, event, node, link, ring, cause, name, suppressed, "{text}"
            )
        };
        ($target:literal) => {
            match level(what) {
                Level::ERROR => log!($target, error),
                Level::WARN => log!($target, warn),
                _ => log!($target, info),
            }
        };
    }
    // The target decides which `logger_subsys` section applies.
    match what.kind() {
        Kind::PeerUp
        | Kind::PeerDown
        | Kind::LinkUp
        | Kind::LinkDown
        | Kind::PathMtu
        | Kind::Losses
        | Kind::LossesOver
        | Kind::PeerPoor
        | Kind::PeerGood
        | Kind::Rejected
        | Kind::DuplicateNode
        | Kind::UnrequestedKeys
        | Kind::AddressTaken => log!("protocol::links::event"),
        Kind::QuorumLost
        | Kind::QuorumMissing
        | Kind::QuorumGained
        | Kind::QuorumKept
        | Kind::SlowToken
        | Kind::ArbiterLost
        | Kind::ArbiterAnswers
        | Kind::CaughtUp
        | Kind::FellBehind
        | Kind::DeviceLost
        | Kind::DeviceVotes => log!("services::votequorum::event"),
        Kind::Reloaded | Kind::ReloadRefused | Kind::KeyChanged => log!("services::cfg::event"),
        Kind::Ring | Kind::SelectiveLoss | Kind::Stalled | Kind::DeliveryStalled => {
            log!("protocol::ring::event");
        }
        Kind::ClientCutOff | Kind::ClientHung => log!("ipc::event"),
        _ => log!("corosync::event"),
    }
}

fn level(event: &NodeEvent) -> Level {
    match event {
        NodeEvent::InvitationReused { .. }
        | NodeEvent::UnrequestedKeys { .. }
        | NodeEvent::Copied => Level::ERROR,
        NodeEvent::Stopped {
            cause: StopCause::DuplicateNode | StopCause::Evicted,
            ..
        } => Level::ERROR,
        NodeEvent::PeerDown { cause, .. } if *cause == PeerLoss::BaseSizeLost => Level::WARN,
        // The error that ends a daemon has its own line, and the ring adapts to a path MTU.
        NodeEvent::Stopped { .. } | NodeEvent::PathMtu { .. } => Level::INFO,
        _ if event.is_warning() => Level::WARN,
        _ => Level::INFO,
    }
}

/// The values that the log has after the sentence.
fn details(event: &NodeEvent) -> Option<String> {
    use NodeEvent::*;
    Some(match event {
        Stopped { status, .. } => format!("exit status {status}"),
        PeerUp { address, .. }
        | LinkUp(PeerLink { address, .. })
        | LinkDown(PeerLink { address, .. }) => format!("address {}", address.as_ref()?),
        NoSocket {
            address,
            has_other_links,
            ..
        } => match has_other_links {
            true => format!("address {address}; continuing with the other links"),
            false => format!("address {address}; waiting outside the ring"),
        },
        PeerPoor { loss, .. } if loss.is_high() => {
            format!("{} % loss from it, {} % to it", loss.from, loss.to)
        }
        PeerPoor { rtt, .. } => {
            format!("round-trip time of earlier answers {} ms", rtt.as_millis())
        }
        Damped { target, by, .. } => {
            let admit = Remedy::AdmitNode { node: *target };
            let help = match by {
                Some(by) => format!("check this node's network; {admit} on node {by}"),
                None => format!("check its network and its log; {admit}"),
            };
            format!("the wait ends early if quorum needs the node; {help}")
        }
        SlowToken { rotation, .. } => format!(
            "the ring may break with a totem.token below {}",
            rotation.as_millis() * 4
        ),
        ClientCutOff { uid, .. } => format!("uid {uid}"),
        ReloadRefused { by, .. } => format!("requested by node {by}"),
        KeyChanged { fingerprint, .. } => format!("fingerprint {fingerprint}"),
        Rejected {
            source,
            cause,
            error,
            ..
        } => match cause {
            // Their error would repeat the cause.
            RejectCause::OtherKey | RejectCause::FormerKey => {
                format!("source {source}; see `corosyncctl key status`")
            }
            _ => format!("source {source}; {error}"),
        },
        DiskFailed { directory, .. } => format!("path {directory}"),
        _ => return None,
    })
}

/// What follows from an event, and what to do. It ends the log line.
fn advice(event: &NodeEvent) -> Option<&'static str> {
    use NodeEvent::*;
    Some(match event {
        Stopped { cause, .. } if *cause == StopCause::DuplicateNode => {
            "check this node's nodeid and local_nodeid"
        }
        QuorumForced { .. } => "absent nodes that run or start out of reach can cause split brain",
        PeerDown { cause, .. } if *cause == PeerLoss::Unreachable => {
            "check that corosync runs there, its address and port, and its firewall"
        }
        AddressTaken { .. } => "look for a duplicate IP address, and for firewalls that reject UDP",
        Paused { .. } | Slow { .. } => {
            "look for CPU load and quotas, swapping, snapshots and live migrations"
        }
        LinkDown(_) => "check interfaces, cables and switch ports",
        Losses { .. } => "check interfaces, cables, switch ports and socket buffers on the path",
        PeerPoor { .. } => {
            "it stays outside the ring while the others have quorum without it; check its load, \
             interfaces, cables and switch ports"
        }
        SelectiveLoss { way, .. } => match way {
            Workaround::NoOffload => {
                "check the network drivers of both nodes; totem.udp_offload = false switches the \
                 offload off"
            }
            Workaround::AllLinks => "check the link that is in use between them",
            Workaround::SmallPackets => {
                "check the MTU, and firewalls that filter by size or content, on the path between \
                 them"
            }
            _ => "check the path between the two nodes",
        },
        Stalled { .. } => {
            "the next ring separates the nodes that lack it from those that have it; check \
             network drivers, firewalls and packet inspection between them; see \"Fix network and \
             host problems\" in /usr/share/doc/corosync-rs/troubleshooting.md"
        }
        ReloadRefused { .. } => "no node has applied it",
        KeyChanged { is_adopted, .. } if *is_adopted => {
            "the other nodes had already switched to it"
        }
        Copied => "corosync exits, and has to start again as a new member",
        DiskFailed { files, .. } if *files == StoredFiles::State => {
            "this node stays in the cluster, but until votes can be stored, vote changes need a \
             majority of both the old and the new votes: check the disk and its free space; a \
             restart is not needed"
        }
        DiskFailed { .. } => "events are kept in memory until the disk accepts them",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poor_peer_is_described_by_the_figures_that_make_it_poor() {
        let poor = |from| NodeEvent::PeerPoor {
            peer: 3,
            loss: api::LostPercent { from, to: 0 },
            rtt: std::time::Duration::ZERO,
        };
        assert_eq!(poor(0).to_string(), "node 3 answers late or not at all");
        assert!(details(&poor(0)).is_some_and(|text| !text.contains('%')));
        assert_eq!(
            details(&poor(55)).as_deref(),
            Some("55 % loss from it, 0 % to it")
        );
    }
}
