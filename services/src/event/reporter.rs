//! Creates events from what the executive observes, and tracks their position in the total order.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    net::SocketAddr,
    time::Duration,
};

use api::{LostPercent, NodeEvent, PeerLink, PeerLoss, Rejection};
use protocol::{
    Instant, Member, NodeId, RingId,
    links::{DatagramError, LinkEvent, LinkId, Links, Quality},
    ring::{DampedNode, Ring},
};

use super::{causes, lateness::Lateness, position::EventPosition};

/// The state needed to tell a change from a continuing condition.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    position: EventPosition,
    /// The members of the last ring.
    members: Vec<Member>,
    peers: BTreeMap<NodeId, Reachability>,
    /// The connected links, so that a new frame size is not reported as a link that has come up.
    links: BTreeSet<(NodeId, LinkId)>,
    /// The peers that were reported as poor. Only for them is a good quality an event.
    poor: BTreeSet<NodeId>,
    /// The recent reports of refused packets.
    rejected: Vec<RefusedPacket>,
    /// The last packet of each node that was refused.
    refusals: BTreeMap<NodeId, RefusedPacket>,
    /// The nodes that were reported as damped, with the reported ends of their waits.
    damped: BTreeMap<NodeId, Instant>,
    lateness: Lateness,
}

/// When a peer last came up or went down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reachability {
    pub(crate) since: Instant,
    /// Why it is down. `None`: it is up.
    pub(crate) down: Option<PeerLoss>,
}

#[derive(Clone, Copy, Debug)]
struct RefusedPacket {
    at: Instant,
    node: NodeId,
    error: DatagramError,
}

/// Time between two reports that the packets of a node are refused for the same reason. A node with
/// a wrong key keeps sending indefinitely.
const REJECTED_INTERVAL: Duration = Duration::from_secs(600);

/// A node whose packets are refused sends again within this time.
pub(crate) const REFUSAL_MAX: Duration = Duration::from_secs(30);

/// A node without a connection sends several hellos in this time, unless its heartbeat interval was
/// raised.
const HELLO_MAX: Duration = Duration::from_secs(2);

/// Maximum number of reports in this interval, and of nodes whose refusal is remembered. Forged
/// packets can carry any node id.
const REJECTED_MAX: usize = 32;

/// Maximum number of these reports for one reason, so that packets with invented node ids hide no
/// other reason.
const REJECTED_ALIKE_MAX: usize = REJECTED_MAX / 2;

impl Reporter {
    pub(crate) fn new(this: Member) -> Self {
        let position = EventPosition {
            node: this.node.get(),
            run: this.boot.0,
            ..EventPosition::default()
        };
        Self {
            position,
            ..Self::default()
        }
    }

    /// The position of an event that happens now.
    pub(crate) const fn position(&self, now: Instant) -> EventPosition {
        EventPosition {
            at: now,
            ..self.position
        }
    }

    /// The members of the last ring.
    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// When a peer last came up or went down, and why it is down.
    pub(crate) fn last_change(&self, node: NodeId) -> Option<Reachability> {
        self.peers.get(&node).copied()
    }

    /// A message is being delivered.
    pub(crate) const fn count_message(&mut self) {
        self.position.message += 1;
    }

    /// A ring was installed.
    pub(crate) fn on_ring(&mut self, id: RingId, members: &[Member], ring: &Ring) -> NodeEvent {
        let cause = ring.stats().given_up;
        self.position.ring = Some(id);
        self.position.message = 0;
        let before = std::mem::replace(&mut self.members, members.to_vec());
        let is_here = |node| members.iter().any(|member| member.node.get() == node);
        let lost = || before.iter().filter(|member| !is_here(member.node.get()));
        let left = lost().filter(|member| ring.has_departed(**member));
        // The first ring has no earlier one that its members could have joined.
        let is_new = |member: &&Member| !before.is_empty() && !before.contains(member);
        NodeEvent::Ring {
            members: members.iter().map(|member| member.node.get()).collect(),
            joined: members
                .iter()
                .filter(is_new)
                .map(|member| member.node.get())
                .collect(),
            lost: lost().map(|member| member.node.get()).collect(),
            left: left.map(|member| member.node.get()).collect(),
            cause: cause.map(causes::ring_end),
            by: cause.and_then(causes::ended_by),
        }
    }

    /// The links have reported a change. `None`: it is of no interest to administrators, or another
    /// event covers it.
    pub(crate) fn on_link(
        &mut self,
        now: Instant,
        event: &LinkEvent,
        links: &Links,
    ) -> Option<NodeEvent> {
        let to = |node: NodeId| links.links().filter(move |status| status.node == node);
        match *event {
            LinkEvent::PeerUp(Member { node, .. }) => {
                self.peers.insert(
                    node,
                    Reachability {
                        since: now,
                        down: None,
                    },
                );
                self.refusals.remove(&node);
                let address = to(node)
                    .find(|status| status.is_connected)
                    .map(|status| status.address);
                Some(NodeEvent::PeerUp {
                    peer: node.get(),
                    address,
                })
            }
            LinkEvent::PeerDown {
                member: Member { node, .. },
                cause,
            }
            | LinkEvent::Unanswered { node, cause } => {
                // A machine that shuts down answers "port unreachable" only for a moment.
                let refused = to(node).filter_map(|link| link.refused).max();
                let is_refused = refused.is_some_and(|at| now.since(at) <= HELLO_MAX);
                let last_sign = match causes::peer_loss(cause) {
                    PeerLoss::OneWay => to(node).filter_map(|link| link.answered).max(),
                    PeerLoss::Silent | PeerLoss::Unreachable => {
                        to(node).filter_map(|link| link.heard).max()
                    }
                    _ => None,
                };
                let cause = match causes::peer_loss(cause) {
                    PeerLoss::Unreachable if !is_refused => PeerLoss::Silent,
                    // Under heavy packet loss, the timeout for large packets may run out first by
                    // chance. The MTU is named only after a series of small ones alone has passed.
                    PeerLoss::BaseSizeLost if matches!(event, LinkEvent::PeerDown { .. }) => {
                        PeerLoss::OneWay
                    }
                    cause => cause,
                };
                let down = Some(cause);
                // `Unanswered` repeats while the fault lasts. Only a new cause is an event.
                if self.last_change(node).is_some_and(|last| last.down == down) {
                    return None;
                }
                self.peers.insert(node, Reachability { since: now, down });
                // Packets that were refused while the node was reachable came from another machine.
                self.refusals.remove(&node);
                // These causes are known without a timeout, so no wait has preceded the event.
                let is_sudden = matches!(
                    cause,
                    PeerLoss::Crashed | PeerLoss::Restarted | PeerLoss::Reconfigured
                );
                Some(NodeEvent::PeerDown {
                    peer: node.get(),
                    cause,
                    waited: if is_sudden {
                        Duration::ZERO
                    } else if let Some(last_sign) = last_sign {
                        // It may have shared the wait for a node that fell silent before it.
                        links.peer_timeout().min(now.since(last_sign))
                    } else {
                        links.peer_timeout()
                    },
                })
            }
            LinkEvent::Link {
                node,
                link,
                frame_bytes,
            } => {
                // A peer's first link is covered by the peer-up event, and its last link by the
                // peer-down event.
                let has_others = to(node).any(|other| other.link != link && other.is_connected);
                let address = to(node)
                    .find(|status| status.link == link)
                    .map(|status| status.address);
                let changed = PeerLink {
                    peer: node.get(),
                    link: link.get(),
                    address,
                };
                if frame_bytes.is_some() {
                    (self.links.insert((node, link)) && has_others)
                        .then_some(NodeEvent::LinkUp(changed))
                } else {
                    (self.links.remove(&(node, link)) && has_others)
                        .then_some(NodeEvent::LinkDown(changed))
                }
            }
            LinkEvent::Losses {
                node,
                link,
                percent,
            } => Some(match percent {
                Some([from, to]) => NodeEvent::Losses {
                    peer: node.get(),
                    link: link.get(),
                    loss: LostPercent { from, to },
                },
                None => NodeEvent::LossesOver {
                    peer: node.get(),
                    link: link.get(),
                },
            }),
            LinkEvent::QualityChanged {
                node,
                quality: Quality::Poor,
            } => {
                // The event has the figures of the best link: connected, and with the least loss.
                let best = to(node).min_by_key(|status| {
                    (
                        !status.is_connected,
                        status.lost_from_percent + status.lost_to_percent,
                    )
                });
                self.poor.insert(node).then(|| NodeEvent::PeerPoor {
                    peer: node.get(),
                    loss: LostPercent {
                        from: best.as_ref().map_or(0, |best| best.lost_from_percent),
                        to: best.as_ref().map_or(0, |best| best.lost_to_percent),
                    },
                    rtt: best.and_then(|best| best.srtt).unwrap_or_default(),
                })
            }
            LinkEvent::QualityChanged {
                node,
                quality: Quality::Good,
            } => self
                .poor
                .remove(&node)
                .then_some(NodeEvent::PeerGood { peer: node.get() }),
            LinkEvent::DuplicateNode {
                established,
                source,
                ..
            } => Some(NodeEvent::DuplicateNode {
                target: established.node.get(),
                source,
            }),
            LinkEvent::UnrequestedKeys { node } => {
                Some(NodeEvent::UnrequestedKeys { peer: node.get() })
            }
            LinkEvent::AddressTaken { node } => Some(NodeEvent::AddressTaken { peer: node.get() }),
            LinkEvent::PathMtu {
                node,
                link,
                mtu,
                before,
            } => Some(NodeEvent::PathMtu {
                peer: node.get(),
                link: link.get(),
                mtu,
                before,
            }),
            LinkEvent::KeyAdopted => Some(NodeEvent::KeyChanged {
                fingerprint: links.cluster_key().to_string(),
                is_adopted: true,
            }),
            LinkEvent::Cloned => Some(NodeEvent::Copied),
            LinkEvent::QualityChanged { .. }
            | LinkEvent::Path { .. }
            | LinkEvent::Refused { .. } => None,
        }
    }

    /// Adds an event for each unreachable peer whose packets were still arriving, and have stopped.
    /// Otherwise a one-way fault would seem to last until the peer is back.
    pub(crate) fn on_timeout(&mut self, now: Instant, links: &Links, events: &mut Vec<NodeEvent>) {
        for (&node, peer) in &mut self.peers {
            if !matches!(peer.down, Some(PeerLoss::OneWay | PeerLoss::BaseSizeLost)) {
                continue;
            }
            let heard = links
                .links()
                .filter(|link| link.node == node)
                .filter_map(|link| link.heard)
                .max();
            let waited = heard.map_or(Duration::ZERO, |heard| now.since(heard));
            // A peer without a connection sends hellos. The gap between two is no silence.
            if waited > HELLO_MAX.max(2 * links.peer_timeout()) {
                peer.down = Some(PeerLoss::Silent);
                events.push(NodeEvent::PeerDown {
                    peer: node.get(),
                    cause: PeerLoss::Silent,
                    waited,
                });
            }
        }
    }

    /// Adds an event for each wait in `damped` that is new or has started again. `me`: this node.
    ///
    /// The members do not all report the same end. So a wait has started again only if it ends
    /// later by the time in which the loss of a node is noticed.
    pub(crate) fn on_damped(
        &mut self,
        now: Instant,
        me: NodeId,
        token_timeout: Duration,
        damped: &[DampedNode],
        events: &mut Vec<NodeEvent>,
    ) {
        if !self.damped.is_empty() {
            self.damped
                .retain(|&node, _| damped.iter().any(|wait| wait.node == node));
        }
        for &DampedNode { node, by, until } in damped {
            if self
                .damped
                .get(&node)
                .is_none_or(|&reported| until >= reported + token_timeout)
            {
                self.damped.insert(node, until);
                events.push(NodeEvent::Damped {
                    target: node.get(),
                    // Another node is kept out by this ring, and this node by the ring of `by`.
                    by: (node == me).then_some(by.get()),
                    wait: until.since(now),
                });
            }
        }
    }

    /// Completes an event of the services with details that only the links know.
    pub(crate) fn complete(event: NodeEvent, links: &Links) -> NodeEvent {
        let NodeEvent::SlowToken {
            rotation, limit, ..
        } = event
        else {
            return event;
        };
        let answers = links
            .links()
            .filter(|link| link.is_in_use)
            .filter_map(|link| Some((link.srtt?, link.node)));
        // Name the slowest peer only if its round trip explains a good part of the rotation.
        let slowest = answers
            .max()
            .filter(|(srtt, _)| *srtt >= rotation / 4)
            .map(|(_, node)| node.get());
        NodeEvent::SlowToken {
            rotation,
            limit,
            slowest,
        }
    }

    /// A datagram was dropped. `sender`: the node of this cluster that has its source address.
    pub(crate) fn on_datagram_error(
        &mut self,
        now: Instant,
        source: SocketAddr,
        sender: Option<NodeId>,
        cause: DatagramError,
    ) -> Option<NodeEvent> {
        // The first group is an event only if it comes from a listed address. The second names its
        // node itself, and that node or its address may be unlisted.
        let node = match cause {
            DatagramError::Header(_)
            | DatagramError::OtherCluster { .. }
            | DatagramError::OtherSuite { .. }
            | DatagramError::OtherKey { .. }
            | DatagramError::FormerKey { .. } => sender?,
            DatagramError::UnlistedSource { node, .. }
            | DatagramError::OtherVersion { node, .. }
            | DatagramError::UnknownSender { node } => node,
            // The others happen on every network, and when nodes restart.
            _ => return None,
        };
        let packet = RefusedPacket {
            at: now,
            node,
            error: cause,
        };
        // `refusals` has the present reason for each node's status. `rejected`, below, limits the
        // events. Both are bounded, because these packets may be forged.
        self.refusals
            .retain(|_, last| now.since(last.at) < REFUSAL_MAX);
        if self.refusals.len() < REJECTED_MAX || self.refusals.contains_key(&node) {
            self.refusals.insert(node, packet);
        }
        self.rejected
            .retain(|reported| now.since(reported.at) < REJECTED_INTERVAL);
        let is_alike = |other: &&RefusedPacket| discriminant(&other.error) == discriminant(&cause);
        let mut alike = self.rejected.iter().filter(is_alike);
        let is_full =
            self.rejected.len() >= REJECTED_MAX || alike.clone().count() >= REJECTED_ALIKE_MAX;
        if is_full || alike.any(|reported| reported.node == node) {
            return None;
        }
        self.rejected.push(packet);
        let rejection = causes::rejection(&cause);
        Some(NodeEvent::Rejected {
            peer: node.get(),
            source,
            cause: rejection.cause,
            reason: rejection.text,
            error: cause.to_string(),
        })
    }

    /// Why packets of a node are refused at present.
    pub(crate) fn refusal(&self, now: Instant, node: NodeId) -> Option<Rejection> {
        let last = self.refusals.get(&node)?;
        (now.since(last.at) < REFUSAL_MAX).then(|| causes::rejection(&last.error))
    }

    /// Records a scheduling delay. It is zero if the node was on time.
    pub(crate) fn on_late(&mut self, now: Instant, late: Duration) -> Option<NodeEvent> {
        self.lateness
            .add(now, late)
            .map(|percent| NodeEvent::Slow { percent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forged_packets_cause_few_events_whatever_their_reasons_and_node_ids() {
        // One packet a second for ten minutes.
        let events = |cause: &dyn Fn(u32) -> (u32, bool)| {
            let mut reporter = Reporter::default();
            let is_reported = |second: &u32| {
                let (node, is_other_key) = cause(*second);
                let node = NodeId::new(node).expect("not zero");
                let cause = if is_other_key {
                    DatagramError::OtherKey { node }
                } else {
                    DatagramError::UnknownSender { node }
                };
                let now = Instant::ZERO + Duration::from_secs((*second).into());
                reporter
                    .on_datagram_error(now, ([10, 0, 0, 2], 5405).into(), Some(node), cause)
                    .is_some()
            };
            (0..600).filter(is_reported).count()
        };
        assert_eq!(events(&|second| (2, second % 2 == 0)), 2);
        assert_eq!(
            events(&|second| (second + 1, second % 2 == 0)),
            REJECTED_MAX
        );
        assert_eq!(
            events(&|second| (second + 1, second == 599)),
            REJECTED_ALIKE_MAX + 1
        );
    }
}
