//! The state of one peer: its session, the links to it, and contests between two incarnations.

use std::{net::SocketAddr, time::Duration};

use super::{
    LinkAddress, PeerSettings, Quality,
    frame::{Challenge, LinkFrame},
    link::{Link, PeerTimeouts},
    selection::PathProbe,
    stats::PeerStatus,
};
use crate::{
    crypto::{Fingerprint, Opener},
    identity::{BootId, NodeId},
    time::Instant,
    version::Versions,
};

/// A configured peer, up or down.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    /// Ascending by number; never empty.
    pub(super) links: Vec<Link>,
    /// The proven session; `None` while the peer is down. While there is one, at least one link is connected.
    pub(super) session: Option<Opener>,
    /// A second incarnation that has proven that it is alive while there is a `session`.
    pub(super) contest: Option<Contest>,
    /// Only challenges from this one on can prove a session. It is raised whenever a session ends, so that recorded
    /// datagrams of that session cannot prove it again.
    pub(super) floor: Challenge,
    /// The incarnation that was last reported as unreachable, and when, unless it has echoed a later challenge.
    pub(super) unreachable: Option<(BootId, Instant)>,
    /// The peer belongs to the ring whose token circulates.
    pub(super) in_ring: bool,
    /// Until then, the token of a ring that has ended was a sign that the peer is alive.
    pub(super) vouched: Instant,
    /// The peer may be silent, because its pause was announced, or that of this node.
    pub(super) is_awaited: bool,
    /// Set while the links to the peer are compared.
    pub(super) path_probe: Option<PathProbe>,
    /// Earliest time of the next such comparison.
    pub(super) path_probe_after: Instant,
    /// The quality that was reported last.
    pub(super) quality: Quality,
    /// Since when all connected links to the peer have been poor.
    pub(super) all_poor_since: Option<Instant>,
    /// The frame size that was reported last, in bytes.
    pub(super) frame_bytes: usize,
    /// The last crash notice that ended a session: its incarnation and its packet number.
    pub(super) crash_notice: Option<(BootId, u64)>,
    /// The peer was last refused because it speaks only these versions, at this time.
    pub(super) refused: Option<(Versions, Instant)>,
    /// Time of the last report about a duplicate of this peer.
    pub(super) reported: Option<Instant>,
    /// Time of the last report that the peer uses a former cluster key.
    pub(super) key_reported: Option<Instant>,
}

impl Peer {
    /// A peer that is down; its first hellos are due now. Challenges issued before `floor` do not prove a session.
    pub(super) fn new(settings: &PeerSettings, floor: Challenge, now: Instant) -> Self {
        let links = settings.addresses.iter();
        Self {
            node: settings.node,
            links: links.map(|(link, address)| Link::new(LinkAddress { link, address }, now)).collect(),
            session: None,
            contest: None,
            floor,
            unreachable: None,
            in_ring: false,
            vouched: Instant::ZERO,
            is_awaited: false,
            path_probe: None,
            path_probe_after: now,
            quality: Quality::Good,
            all_poor_since: None,
            frame_bytes: 0,
            crash_notice: None,
            refused: None,
            reported: None,
            key_reported: None,
        }
    }

    /// The link that sends to this address.
    pub(super) fn link_at(&self, to: LinkAddress) -> Option<usize> {
        self.links.iter().position(|link| link.is_at(to))
    }

    /// The link to which this peer's datagrams from `source` belong.
    pub(super) fn link_from(&self, source: LinkAddress) -> Option<usize> {
        self.links.iter().position(|link| link.is_from(source))
    }

    /// The address on the lowest link, for log lines.
    pub(super) fn address(&self) -> SocketAddr {
        self.links[0].address
    }

    /// Whether the peer's machine has reported "port unreachable" since the peer last answered.
    pub(super) fn is_port_closed(&self) -> bool {
        let session = self.session.as_ref().map(|session| session.member().boot);
        self.unreachable.is_some_and(|(boot, _)| Some(boot) == session)
    }

    /// Whether any link is connected.
    pub(super) fn is_connected(&self) -> bool {
        self.links.iter().any(|link| link.contact.is_some())
    }

    /// Number of connected links.
    pub(super) fn connected(&self) -> usize {
        self.links.iter().filter(|link| link.contact.is_some()).count()
    }

    /// The earliest time at which this peer needs a call of [`Links::handle_timeout`](super::Links::handle_timeout).
    /// `suppressed`: the token circulates.
    pub(super) fn deadline(&self, limits: &PeerTimeouts, suppressed: bool) -> Instant {
        let (suppressed, limits) = (suppressed && self.in_ring, self.limits(limits));
        let links = self.links.iter().map(|link| {
            let Some(contact) = &link.contact else { return link.beat };
            let end = contact.end(&limits, link.estimator.poor_since());
            link.next_beat(suppressed).min(end).min(contact.path.due())
        });
        let contest = self.contest.as_ref().map_or(Instant::NEVER, |contest| contest.due);
        let path_probe = self.path_probe.as_ref().map_or(Instant::NEVER, |path_probe| path_probe.due);
        links.min().unwrap_or(Instant::NEVER).min(contest).min(path_probe)
    }

    /// The timeouts that currently apply to this peer.
    pub(super) fn limits(&self, usual: &PeerTimeouts) -> PeerTimeouts {
        if self.is_awaited { usual.without_silence() } else { *usual }
    }

    pub(super) fn status(&self) -> PeerStatus {
        PeerStatus {
            node: self.node,
            session: self.session.as_ref().map(|opener| opener.member().boot),
            quality: self.quality,
            frame_bytes: self.frame_bytes,
            refused: self.refused,
        }
    }

    /// Time that the peer has to answer a ping while another incarnation waits to replace it.
    pub(super) fn patience(&self) -> Duration {
        let answers = self.links.iter().filter_map(|link| link.contact.as_ref());
        answers.map(|contact| contact.answer_max()).max().unwrap_or_default().max(PATIENCE_MIN)
    }
}

/// Minimum for [`Peer::patience`]. It is long enough for a busy machine to schedule the daemon, and short compared with
/// the time in which a ring forms.
const PATIENCE_MIN: Duration = Duration::from_millis(30);

/// Why a link, or the session of a peer, has ended.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DownCause {
    /// No datagram arrived from the peer for [`LinkSettings::peer_timeout`](super::LinkSettings::peer_timeout).
    Silent,
    /// Datagrams arrive from the peer, but for longer than the peer timeout none echoed a challenge of this node. Only one
    /// direction of the path works.
    OneWay,
    /// The same as [`Silent`](Self::Silent), and the peer's machine reported "port unreachable" meanwhile.
    Unreachable,
    /// The peer's daemon has exited without leaving the ring: see [`CrashNotice`](super::CrashNotice).
    Crashed,
    /// Smaller datagrams pass in both directions, but for seconds none of the base size did. The cause is an MTU or a
    /// firewall on the path.
    BaseSizeLost,
    /// A newer incarnation of the same node replaced it.
    Replaced,
    /// The peer was removed from the configuration, or its address was changed.
    Reconfigured,
}

/// Two incarnations of one node that may both be alive.
///
/// After a restart the old incarnation is silent, and at the end of the contest the new one replaces it. If the old one
/// answers a ping in the meantime, both are alive: two nodes use the same node id. Then the old one stays and the new
/// one is refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    /// The latest claim of the new incarnation.
    pub(super) claim: Claim,
    /// An echo of this challenge or of a later one proves that the old incarnation is alive.
    pub(super) after: Challenge,
    /// Time of the next ping to the old incarnation, or of the end of the contest.
    pub(super) due: Instant,
    /// Time between two pings.
    pub(super) wait: Duration,
    /// Number of pings left.
    pub(super) asks_left: u32,
}

impl Contest {
    /// Number of pings to the old incarnation. A single ping could get lost.
    pub(super) const ASKS: u32 = 3;
}

/// An authentic link frame of a session that is not proven. The sender may be a second node with the same node id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) boot: BootId,
    /// The address from which it was sent.
    pub(super) source: LinkAddress,
    /// The peer's link with this address; `None` if the address is not configured. Only over a link can it replace a
    /// session.
    pub(super) link: Option<usize>,
    pub(super) number: u64,
    /// The cluster key with which it was sealed.
    pub(super) cluster_key: Fingerprint,
    pub(super) frame: LinkFrame,
    /// Length of the frame in bytes, including its padding.
    pub(super) bytes: usize,
}
