//! Link selection: which links carry the frames to a peer.
//!
//! Each node chooses for itself and for each peer. A link with losses or late answers is avoided
//! while a better one is connected. A link that comes back is used again when it was good for a
//! while; that time doubles with each failure.
//!
//! A link can fail under load. The ring then retransmits the token, over all connected links. This
//! starts a *comparison*: each link to the peer gets some pings within a tenth of a second. If one
//! link answers and another does not, the silent one is poor, and the peer learns that at once.
//!
//! The token shows only links between neighbours on the ring. For all others, the recipient notices
//! the loss: it requests a frame, and gets it from another member. Then it compares its links to
//! the frame's sender ([`Links::compare`](super::Links::compare)).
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
    LinkEvent, LinkId, LinkMode, Quality,
    endpoint::Endpoint,
    frame::Challenge,
    link::Link,
    policy::Policy,
    prober::{Pace, RECHECK},
};
use crate::{identity::NodeId, time::Instant};

/// The choice among the links to one peer. Sets of links have one bit for each number.
#[derive(Debug)]
pub(super) struct Selection {
    node: NodeId,
    /// The links that carry frames. They are connected.
    used: u8,
    /// The links over which the peer receives nothing, or that it avoids for another reason.
    avoided: u8,
    /// The first challenge of the comparison, while the links are compared.
    comparison: Option<Challenge>,
    /// Earliest time of the next comparison.
    compare_after: Instant,
    /// The quality that was reported last.
    pub(super) quality: Quality,
    /// Since when all connected links have been poor.
    all_poor_since: Option<Instant>,
    /// The frame size that was reported last, in bytes.
    frame_bytes: usize,
}

impl Selection {
    pub(super) const fn new(node: NodeId) -> Self {
        Self {
            node,
            used: 0,
            avoided: 0,
            comparison: None,
            compare_after: Instant::ZERO,
            quality: Quality::Good,
            all_poor_since: None,
            frame_bytes: 0,
        }
    }

    /// The session has ended. The quality outlives it.
    pub(super) fn end_session(&mut self) {
        self.used = 0;
        self.avoided = 0;
        self.comparison = None;
        self.frame_bytes = 0;
    }

    pub(super) const fn uses(&self, link: &Link) -> bool {
        self.used & link.id().bit() != 0
    }

    /// The links that carry the frames of this batch.
    pub(super) fn carriers(&self, policy: &Policy) -> u8 {
        if policy.mode != LinkMode::RoundRobin {
            return self.used;
        }
        let mut bits = (0..LinkId::COUNT)
            .map(|number| 1_u8 << number)
            .filter(|bit| self.used & bit != 0);
        bits.nth(policy.turn % self.used.count_ones().max(1) as usize)
            .unwrap_or_default()
    }

    /// The peer avoids these links. Returns whether that is a change.
    pub(super) fn set_avoided(&mut self, avoided: u8) -> bool {
        std::mem::replace(&mut self.avoided, avoided) != avoided
    }

    /// Begins a comparison with the challenge `first`, unless the last one is recent. The caller
    /// checks the links.
    pub(super) fn begin_comparison(&mut self, now: Instant, first: Challenge) -> bool {
        self.comparison = (self.compare_after <= now).then_some(first);
        self.comparison.is_some()
    }

    pub(super) fn cancel_comparison(&mut self) {
        self.comparison = None;
    }

    /// The checks are over. If some links have answered and others have not, those are poor, and it
    /// returns the former.
    pub(super) fn end_comparison(
        &mut self,
        now: Instant,
        links: &mut [Link],
        pace: Pace,
    ) -> Option<u8> {
        let first = self.comparison.take()?;
        let has_answered =
            |link: &Link| link.health.as_ref().map(|health| health.echoed() >= first);
        let answered = set_of(links, |link| has_answered(link) == Some(true));
        if answered == 0 {
            // The peer itself does not answer: that says nothing about its links.
            return None;
        }
        self.compare_after = now + RECHECK.max(pace.watched);
        let mut result = None;
        for link in links
            .iter_mut()
            .filter(|link| has_answered(link) == Some(false))
        {
            result = Some(answered);
            link.estimator.mark_poor(now);
            let node = self.node;
            let id = link.id();
            tracing::warn!(
                %node, link = %id, address = %link.to.address,
                "link {id} to node {node} does not respond: failing over to another link; check \
                 its interfaces, cables and switch ports"
            );
        }
        result
    }

    /// Chooses the links for frames to the peer.
    pub(super) fn select(&mut self, local: &mut Endpoint, links: &mut [Link]) {
        for link in &mut *links {
            let is_good = self.trouble(link) == Some(Quality::Good);
            link.stability.record(local.now, is_good);
        }
        let used = match local.policy.mode {
            LinkMode::Passive => self
                .best(local.now, links, local.policy.priorities)
                .map_or(0, |link| link.id().bit()),
            LinkMode::Active => set_of(links, Link::is_connected),
            LinkMode::RoundRobin => {
                let least = links.iter().filter_map(|link| self.trouble(link)).min();
                set_of(links, |link| {
                    link.is_connected() && self.trouble(link) == least
                })
            }
        };
        if std::mem::replace(&mut self.used, used) != used {
            local.are_recipients_stale = true;
            if links.len() > 1 {
                let used: Vec<_> = links
                    .iter()
                    .filter(|link| self.uses(link))
                    .map(|link| link.id().get())
                    .collect();
                tracing::info!(
                    node = %self.node, links = ?used,
                    "active links to the node changed"
                );
            }
        }
    }

    /// The best connected link. The link in use stays unless another one is healthier, or has a
    /// higher priority and was good for long enough.
    fn best<'l>(
        &self,
        now: Instant,
        links: &'l [Link],
        priorities: [u8; LinkId::COUNT],
    ) -> Option<&'l Link> {
        let rank = |link: &Link| {
            (
                Reverse(self.trouble(link)),
                priorities[usize::from(link.id().get())],
                Reverse(link.id()),
            )
        };
        let connected = || links.iter().filter(|link| link.is_connected());
        let current = connected().find(|link| self.uses(link));
        let is_better = |link: &&Link| {
            current.is_none_or(|current| {
                self.trouble(link) < self.trouble(current)
                    || rank(link) > rank(current) && link.stability.is_over(now)
            })
        };
        connected()
            .filter(is_better)
            .max_by_key(|link| rank(link))
            .or(current)
    }

    /// How much a link should be avoided; `None` if it is not connected.
    fn trouble(&self, link: &Link) -> Option<Quality> {
        link.is_connected().then(|| match link.estimator.quality() {
            _ if self.avoided & link.id().bit() != 0 => Quality::Poor,
            Quality::Good if link.estimator.is_lossy() => Quality::Doubtful,
            quality => quality,
        })
    }

    /// The size of frames that all links in use carry, if it has changed.
    pub(super) fn take_frame_bytes(&mut self, links: &[Link]) -> Option<usize> {
        let bytes = links
            .iter()
            .filter(|link| self.uses(link))
            .map(Link::frame_bytes)
            .min()?;
        (std::mem::replace(&mut self.frame_bytes, bytes) != bytes).then_some(bytes)
    }

    pub(super) const fn frame_bytes(&self) -> usize {
        self.frame_bytes
    }

    /// Reports the quality of the best link, if it has changed. It becomes worse than doubtful only
    /// after all links have been poor for a peer timeout. From then on, that wait does not apply
    /// until it has recovered.
    pub(super) fn report_quality(&mut self, local: &mut Endpoint, links: &[Link]) {
        // A disconnected link carries no frames, so its quality must not hide that of the others.
        let connected = links.iter().filter(|link| link.is_connected()).count();
        let links = links
            .iter()
            .filter(|link| link.is_connected() || connected == 0);
        let Some(mut quality) = links.map(|link| link.estimator.quality()).min() else {
            return;
        };
        self.all_poor_since =
            (quality == Quality::Poor).then_some(self.all_poor_since.unwrap_or(local.now));
        let poor_for = self
            .all_poor_since
            .map_or(Duration::ZERO, |since| local.now.since(since));
        if self.quality < Quality::Suspect && poor_for < local.timeouts.silence {
            // Short outages and pauses in a row look like a poor link, and corosync would keep the
            // node.
            quality = quality.min(Quality::Doubtful);
        } else if quality == Quality::Poor && connected > 1 && poor_for < RECHECK {
            // One link may still count as poor because of the last comparison, and answer again in
            // a moment.
            quality = self.quality.max(Quality::Suspect);
        }
        if std::mem::replace(&mut self.quality, quality) != quality {
            local.events.push_back(LinkEvent::QualityChanged {
                node: self.node,
                quality,
            });
        }
    }
}

/// The set of the links that match.
pub(super) fn set_of(links: &[Link], matches: impl Fn(&Link) -> bool) -> u8 {
    links
        .iter()
        .filter(|link| matches(link))
        .fold(0, |set, link| set | link.id().bit())
}
