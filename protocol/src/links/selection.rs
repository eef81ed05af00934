//! Link selection: which links carry the frames to a peer.
//!
//! Each node chooses for itself and for each peer. A link with losses or late answers is avoided while a better one is
//! connected. A link that comes back is used again when it was good for a while; that time doubles with each failure.
//!
//! A link can fail under load. The ring then retransmits the token, over all connected links. This starts a *path probe*:
//! each link to the peer gets some pings within a tenth of a second. If one link answers and another does not, the silent
//! one is poor, and the peer learns that at once.
//!
//! The token shows only links between neighbours on the ring. For all others, the recipient notices the loss: it requests a
//! frame, and gets it from another member. Then it compares its links to the frame's sender
//! ([`Links::compare`]).
//!
//! ```text
//!   link 0 is cut      token again, over both links       link 0 has not answered, link 1 has
//!        |                      |                                     |
//!   0 ---x  - - - - - - - - - - x                                     | poor: other links carry the frames
//!   1 -------------------------- token ---- pings, answers ---------- frames
//!             1 to 20 ms                        80 ms
//! ```

use std::{cmp::Reverse, time::Duration};

use super::{
    LinkEvent, LinkMode, Links, Quality,
    batch::Recipient,
    frame::{Challenge, LinkFrame},
    link::Link,
    path,
    peer::Peer,
};
use crate::{identity::NodeId, time::Instant};

/// How long a link has been stable.
#[derive(Debug, Default)]
pub(super) struct Stability {
    /// Since when the link is connected and good.
    good_since: Option<Instant>,
    /// How long it must be good before it replaces another one.
    wait: Duration,
}

/// The wait after the first failure, and the longest one.
const WAIT_FIRST: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(300);
/// After this many waits without a failure, a link starts again with the first wait.
const FORGIVEN_WAITS: u32 = 10;

impl Stability {
    /// Records whether the link is connected and good.
    fn record(&mut self, now: Instant, is_good: bool) {
        match (self.good_since, is_good) {
            (None, true) => self.good_since = Some(now),
            (Some(since), false) => {
                let lasted =
                    now.since(since) >= (self.wait * FORGIVEN_WAITS).max(WAIT_FIRST * FORGIVEN_WAITS);
                self.wait = if lasted { WAIT_FIRST } else { (self.wait * 2).clamp(WAIT_FIRST, WAIT_MAX) };
                self.good_since = None;
            }
            _ => {}
        }
    }

    /// Whether the link has been good for long enough to replace another one.
    fn is_steady(&self, now: Instant) -> bool {
        self.good_since.is_some_and(|since| now.since(since) >= self.wait)
    }
}

/// A comparison of the links to one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathProbe {
    /// The first challenge of the path probe.
    first: Challenge,
    /// Time of the next pings, or of the end.
    pub(super) due: Instant,
    rounds_left: u32,
}

/// Rounds of pings, and the time between two of them. A path that loses every third datagram rarely loses them all.
const ROUNDS: u32 = 4;
const ROUND: Duration = Duration::from_millis(20);
/// If several links to a peer are connected, all must be poor for this long before the peer counts as badly connected.
const ALL_POOR_MIN: Duration = Duration::from_secs(1);
/// Minimum time between two path probes that had a result. It is longer with very many links, like that between two
/// pings.
const PATH_PROBE_AGAIN: Duration = Duration::from_secs(1);

impl Links {
    /// Compares the links to a peer, because a frame from it was lost.
    pub fn compare(&mut self, now: Instant, node: NodeId) {
        if let Some(index) = self.peer_index(node) {
            self.start_path_probe(now, index);
        }
    }

    /// Compares the links to a peer, because a frame was probably lost there.
    pub(super) fn start_path_probe(&mut self, now: Instant, index: usize) {
        let peer = &mut self.peers[index];
        peer.links.iter_mut().for_each(|link| link.watch(now));
        if peer.connected() >= 2 && peer.path_probe.is_none() && peer.path_probe_after <= now {
            peer.path_probe = Some(PathProbe { first: self.challenges.next, due: now, rounds_left: ROUNDS });
            self.settle_path_probe(now, index);
        }
        self.hasten(index);
    }

    /// Sends the next pings of a path probe, or ends it.
    pub(super) fn settle_path_probe(&mut self, now: Instant, index: usize) {
        let peer = &mut self.peers[index];
        let patience = peer.patience();
        let Some(path_probe) = peer.path_probe.as_mut().filter(|path_probe| path_probe.due <= now) else {
            return;
        };
        let first = path_probe.first;
        let has_echoed = |link: &Link| link.contact.as_ref().map(|contact| contact.has_echoed(first));
        let (mut answered, mut silent) = (Vec::new(), Vec::new());
        for (position, link) in peer.links.iter().enumerate() {
            match has_echoed(link) {
                Some(true) => answered.push(position),
                Some(false) => silent.push(position),
                None => {}
            }
        }
        if path_probe.rounds_left > 0 && !silent.is_empty() {
            path_probe.rounds_left -= 1;
            path_probe.due = now + if path_probe.rounds_left > 0 { ROUND } else { ROUND.max(patience) };
            silent.into_iter().for_each(|link| self.ping(now, index, link, LinkFrame::BYTES));
            return;
        }
        peer.path_probe = None;
        if answered.is_empty() {
            // The peer itself does not answer: that says nothing about its links.
            return;
        }
        let again = PATH_PROBE_AGAIN.max(self.ping_waits().watched);
        let peer = &mut self.peers[index];
        peer.path_probe_after = now + again;
        for &position in &silent {
            let (node, link) = (peer.node, &mut peer.links[position]);
            link.estimator.mark_poor(now);
            tracing::warn!(
                %node, link = %link.id, address = %link.address,
                "link {} to node {node} does not respond: failing over to another link; check its interfaces, cables \
                 and switch ports", link.id
            );
        }
        self.select_links(now, index);
        if !silent.is_empty() {
            // The peer may get nothing over these links either. The pings name them.
            answered.into_iter().for_each(|link| self.ping(now, index, link, LinkFrame::BYTES));
        }
    }

    /// Chooses the links for frames to a peer, and reports what has changed.
    pub(super) fn select_links(&mut self, now: Instant, index: usize) {
        let (mode, priorities) = (self.mode, &self.priorities);
        let peer = &mut self.peers[index];
        for link in &mut peer.links {
            let is_good = link.contact.is_some() && trouble(link) == Trouble::None;
            link.stability.record(now, is_good);
        }
        let chosen = match mode {
            LinkMode::Passive => best(now, &peer.links, priorities),
            LinkMode::Active | LinkMode::RoundRobin => None,
        };
        let least = peer.links.iter().filter(|link| link.contact.is_some()).map(trouble).min();
        let mut changed = false;
        for (position, link) in peer.links.iter_mut().enumerate() {
            let in_use = link.contact.is_some()
                && match mode {
                    LinkMode::Passive => chosen == Some(position),
                    LinkMode::Active => true,
                    LinkMode::RoundRobin => Some(trouble(link)) == least,
                };
            changed |= std::mem::replace(&mut link.in_use, in_use) != in_use;
        }
        if changed {
            if peer.links.len() > 1 && peer.is_connected() {
                let used: Vec<_> =
                    peer.links.iter().filter(|link| link.in_use).map(|link| link.id.get()).collect();
                tracing::info!(node = %peer.node, links = ?used, "active links to the node changed");
            }
            self.refresh_batch();
        }
        self.report_path(index);
        self.report_quality(now, index);
    }

    /// Reports the size of frames to a peer, if it has changed: what all links in use carry.
    pub(super) fn report_path(&mut self, index: usize) {
        let peer = &mut self.peers[index];
        let Some(opener) = &peer.session else { return };
        let sizes = peer.links.iter().filter(|link| link.in_use).map(Link::frame_bytes);
        let Some(frame_bytes) = sizes.min().filter(|bytes| *bytes != peer.frame_bytes) else { return };
        peer.frame_bytes = frame_bytes;
        self.events.push_back(LinkEvent::Path { member: opener.member(), frame_bytes });
    }

    /// Reports the quality of the best link to a peer, if it has changed.
    fn report_quality(&mut self, now: Instant, index: usize) {
        let peer = &mut self.peers[index];
        let any = peer.is_connected();
        let links = peer.links.iter().filter(|link| link.contact.is_some() || !any);
        let Some(mut quality) = links.map(|link| link.estimator.quality()).min() else { return };
        let since = peer.all_poor_since.unwrap_or(now);
        peer.all_poor_since = (quality == Quality::Poor).then_some(since);
        let poor_for = peer.all_poor_since.map_or(Duration::ZERO, |since| now.since(since));
        if peer.quality < Quality::Suspect && self.limits.poor_min().is_some_and(|min| poor_for < min) {
            // Short outages and pauses in a row look like a poor link, and corosync would keep the node.
            quality = quality.min(Quality::Doubtful);
        } else if quality == Quality::Poor && peer.connected() > 1 && poor_for < ALL_POOR_MIN {
            // One link may still count as poor because of an earlier failure, and answer again in a moment.
            quality = peer.quality.max(Quality::Suspect);
        }
        if std::mem::replace(&mut peer.quality, quality) != quality {
            self.events.push_back(LinkEvent::QualityChanged { node: peer.node, quality });
        }
    }

    /// Updates the batch's lists of recipients. The next member of the ring comes last: the token follows at once, so both
    /// can go out in one send.
    pub(super) fn refresh_batch(&mut self) {
        let turn = self.turn;
        let successor = self.rotation.successor();
        let (to_successor, others) =
            self.peers.split_at(self.peers.partition_point(|peer| Some(peer.node) <= successor));
        let recipients = others.iter().chain(to_successor).flat_map(|peer| {
            let used = peer.links.iter().filter(|link| link.in_use).count();
            let carries = carriers(peer, self.mode, turn, used);
            peer.links.iter().zip(carries).filter_map(|(link, carries)| {
                let contact = link.contact.as_ref().filter(|_| peer.session.is_some())?;
                let datagram_bytes = path::datagram_bytes(contact.path.mtu(), link.address);
                Some((Recipient { to: link.to(), datagram_bytes }, carries))
            })
        });
        self.batch.set_peers(recipients);
    }

    /// With [`LinkMode::RoundRobin`], the next batch takes the next links.
    pub(super) fn take_turn(&mut self) {
        if self.mode == LinkMode::RoundRobin && self.batch.is_empty() {
            self.turn = self.turn.wrapping_add(1);
            self.refresh_batch();
        }
    }
}

/// For each link of a peer, whether it carries the frames of this turn. `used`: the number of links in use.
pub(super) fn carriers(
    peer: &Peer,
    mode: LinkMode,
    turn: usize,
    used: usize,
) -> impl Iterator<Item = bool> + use<'_> {
    let mut position = 0;
    peer.links.iter().map(move |link| {
        let its_turn = mode != LinkMode::RoundRobin || position == turn % used.max(1);
        position += usize::from(link.in_use);
        link.in_use && its_turn
    })
}

/// Why a connected link should be avoided.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Trouble {
    None,
    /// Some datagrams are lost or late.
    Doubtful,
    /// Many are.
    Suspect,
    /// Most are, or the peer receives none.
    Poor,
}

fn trouble(link: &Link) -> Trouble {
    match link.estimator.quality() {
        _ if link.is_avoided => Trouble::Poor,
        Quality::Good if !link.estimator.is_lossy() => Trouble::None,
        Quality::Good | Quality::Doubtful => Trouble::Doubtful,
        Quality::Suspect => Trouble::Suspect,
        Quality::Poor => Trouble::Poor,
    }
}

/// The best connected link. The link in use stays unless another one is healthier, or has a higher priority and was good for
/// long enough.
fn best(now: Instant, links: &[Link], priorities: &[u8]) -> Option<usize> {
    let priority = |link: &Link| priorities.get(usize::from(link.id.get())).copied().unwrap_or_default();
    let rank = |position: &usize| {
        (Reverse(trouble(&links[*position])), priority(&links[*position]), Reverse(*position))
    };
    let connected = (0..links.len()).filter(|position| links[*position].contact.is_some());
    let current = links.iter().position(|link| link.in_use && link.contact.is_some());
    let Some(current) = current else { return connected.max_by_key(rank) };
    let better = |position: &usize| {
        let is_steady = links[*position].stability.is_steady(now);
        trouble(&links[*position]) < trouble(&links[current]) || rank(position) > rank(&current) && is_steady
    };
    connected.filter(better).max_by_key(rank).or(Some(current))
}
