//! The protocol's causes in the words of the admin API, which must not change between releases.

use api::{NodeEvent, PeerLoss, RejectCause, Rejection, RingEnd, Workaround};
use protocol::{
    NodeId,
    links::{DatagramError, DownCause, Quality},
    ring::GatherCause,
    wire::{Bypass, Seq, Way},
};

pub(super) const fn peer_loss(cause: DownCause) -> PeerLoss {
    match cause {
        DownCause::Silent => PeerLoss::Silent,
        DownCause::OneWay => PeerLoss::OneWay,
        DownCause::Unreachable => PeerLoss::Unreachable,
        DownCause::Crashed => PeerLoss::Crashed,
        DownCause::BaseSizeLost => PeerLoss::BaseSizeLost,
        DownCause::Replaced => PeerLoss::Restarted,
        DownCause::Reconfigured => PeerLoss::Reconfigured,
    }
}

/// The quality of a link, as clients see it.
pub(crate) const fn link_quality(quality: Quality) -> api::Quality {
    match quality {
        Quality::Good => api::Quality::Good,
        Quality::Doubtful => api::Quality::Doubtful,
        Quality::Suspect => api::Quality::Suspect,
        Quality::Poor => api::Quality::Poor,
    }
}

pub(super) const fn ring_end(cause: GatherCause) -> RingEnd {
    match cause {
        GatherCause::Started => RingEnd::Started,
        GatherCause::TokenLost => RingEnd::TokenLost,
        GatherCause::Join(_) => RingEnd::Join,
        GatherCause::Refused(_) => RingEnd::Refused,
        GatherCause::MergeDetected(_) => RingEnd::Merge,
        GatherCause::Left(_) => RingEnd::Left,
        GatherCause::Unreachable(_) => RingEnd::Unreachable,
        GatherCause::Restarted(_) => RingEnd::Restarted,
        GatherCause::CommitTokenLost => RingEnd::CommitTokenLost,
        GatherCause::RecoveryTokenLost => RingEnd::RecoveryTokenLost,
        GatherCause::Paused => RingEnd::Paused,
        GatherCause::Stalled => RingEnd::Stalled,
        GatherCause::Asked => RingEnd::Asked,
        GatherCause::PoorLink(_) => RingEnd::PoorLink,
    }
}

/// The node that a cause names.
pub(super) fn ended_by(cause: GatherCause) -> Option<u32> {
    use GatherCause::{Join, Left, MergeDetected, PoorLink, Refused, Restarted, Unreachable};
    match cause {
        Join(node) | Left(node) | MergeDetected(node) | PoorLink(node) | Refused(node)
        | Restarted(node) | Unreachable(node) => Some(node.get()),
        _ => None,
    }
}

pub(super) fn rejection(error: &DatagramError) -> Rejection {
    let cause = match error {
        DatagramError::Header(_) => RejectCause::OtherProtocol,
        DatagramError::OtherVersion { .. } => RejectCause::OtherVersion,
        DatagramError::OtherCluster { .. } => RejectCause::OtherCluster,
        DatagramError::OtherSuite { .. } => RejectCause::OtherCipher,
        DatagramError::OtherKey { .. } => RejectCause::OtherKey,
        DatagramError::FormerKey { .. } => RejectCause::FormerKey,
        DatagramError::UnlistedSource { .. } => RejectCause::OtherAddress,
        DatagramError::UnknownSender { .. } => RejectCause::NotListed,
        _ => RejectCause::Unknown,
    };
    let text = match error {
        DatagramError::UnlistedSource { source_address, .. } => {
            format!("they come from {source_address}, which is not its address in the node list")
        }
        _ => cause.clause().to_owned(),
    };
    Rejection { cause, text }
}

pub(crate) fn selective_loss(bypass: Bypass) -> NodeEvent {
    NodeEvent::SelectiveLoss {
        from: bypass.sender.get(),
        to: bypass.receiver.get(),
        way: match bypass.way {
            Way::Usual | Way::Alone => Workaround::NoOffload,
            Way::AllLinks => Workaround::AllLinks,
            Way::Small => Workaround::SmallPackets,
            Way::AllHolders => Workaround::OtherMembers,
        },
    }
}

pub(crate) fn stalled(seq: Option<Seq>, lacking: &[NodeId], holders: &[NodeId]) -> NodeEvent {
    NodeEvent::Stalled {
        seq: seq.map(|seq| seq.0),
        lacking: lacking.iter().map(|node| node.get()).collect(),
        holders: holders.iter().map(|node| node.get()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_without_a_node_names_it_and_the_cause() {
        let cause = GatherCause::Unreachable(NodeId::new(3).expect("not zero"));
        let event = NodeEvent::Ring {
            members: vec![1, 2],
            joined: Vec::new(),
            lost: vec![3],
            left: Vec::new(),
            cause: Some(ring_end(cause)),
            by: ended_by(cause),
        };
        assert_eq!(
            event.to_string(),
            "new ring of nodes 1 and 2, without node 3: node 3 is unreachable"
        );
        assert!(event.is_warning());
        assert_eq!(event.nodes(), [3]);
        assert_eq!(event.cause_label(), Some("unreachable"));
        assert_eq!(ended_by(cause), Some(3));
    }

    #[test]
    fn a_loss_of_quorum_warns_with_its_reason() {
        let event = NodeEvent::QuorumLost(votes::Reason::TooFew { missing: 1 }.into());
        assert_eq!(event.to_string(), "quorum lost: 1 more vote is needed");
        assert!(event.is_warning());
    }
}
