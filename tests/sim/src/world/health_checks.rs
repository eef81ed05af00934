//! Checks that healthy nodes have quorum whenever they could have it. Faults of other nodes must
//! not cost them quorum. A node is healthy if it had no fault for a while and its paths to the
//! other healthy nodes are good.
//!
//! The checks do not read a node's state. The simulator causes every fault, so it has the list: a
//! node that is off, paused, leaving, or has a bad clock or disk; a path that loses many datagrams,
//! is slow or drops large datagrams.
//!
//! If nodes have several links, one that was good for a while is enough. Faults of all others must
//! cost nothing.

use std::{collections::BTreeMap, time::Duration};

use protocol::Instant;

use super::World;
use crate::{
    client::{Client, State},
    history::RingName,
    network::Quality,
    schedule::Action,
};

/// The health of all nodes, as the simulator's faults determine it.
#[derive(Debug, Default)]
pub(super) struct Health {
    nodes: Vec<Watched>,
    /// For each pair of nodes and each of their links: when the link was last bad. Empty if they
    /// share only one.
    bad_links: BadLinks,
    next: Instant,
    /// A node with a long-lasting fault, or whose link to the next node has one. The other nodes
    /// must keep quorum.
    degraded: Option<usize>,
    /// Time of the last fault that did not concern `degraded`.
    last_fault: Instant,
    /// Since when enough nodes are healthy for quorum, but no partition is quorate.
    inquorate: Option<Instant>,
    /// Set while all nodes are healthy and in one ring, and earlier faults are old enough to have
    /// been detected.
    rest: Option<Rest>,
}

/// Two nodes, the lower one first, a link between them, and the last time at which it was bad.
type BadLinks = BTreeMap<(usize, usize, usize), Instant>;

/// The health of one node.
#[derive(Clone, Debug, Default)]
struct Watched {
    /// The incarnation. A change marks a restart.
    life: u64,
    /// Time of the last bad path to a node that the ring could have chosen instead. After it, the
    /// link is on probation.
    bad_path: Option<Instant>,
    /// Since when the node is healthy without a break.
    healthy: Option<Instant>,
    /// Quorum is required from now on: the node had it, or had enough time to get it. First for
    /// clients that poll, then for subscribed clients.
    owed: [bool; 2],
    /// Since when quorum is missing, for the same two kinds of clients.
    without: [Option<Instant>; 2],
}

/// All nodes are present and healthy.
#[derive(Debug)]
struct Rest {
    since: Instant,
    /// The first ring that contained all nodes.
    ring: Option<RingName>,
}

impl World {
    /// Starts to check that healthy nodes have the quorum that they could have, and that rings do
    /// not change without a fault. All faults of `degraded` count as one long-lasting fault.
    pub fn watch_health(&mut self, degraded: Option<usize>) {
        let nodes = vec![Watched::default(); self.nodes.len()];
        self.health = Some(Health {
            nodes,
            next: self.now,
            degraded,
            last_fault: self.now,
            ..Health::default()
        });
    }

    /// Records the time of a fault, unless it belongs to the degraded node or harms no healthy
    /// node.
    pub(super) fn note_strike(&mut self, action: &Action) {
        let Some(health) = &mut self.health else {
            return;
        };
        let action: &Action = if let Action::OnLink { action, .. } = action {
            action
        } else {
            action
        };
        let concerns_degraded = match action {
            Action::Burst { .. }
            | Action::Flood { .. }
            | Action::Replay { .. }
            | Action::KillClient { .. }
            | Action::Connect { .. }
            | Action::Trap { .. }
            | Action::Degraded { .. }
            | Action::DegradedPair { .. } => true,
            Action::Crash { node }
            | Action::Start { node }
            | Action::Pause { node, .. }
            | Action::Stall { node, .. }
            | Action::DiskTakes { node, .. } => health.degraded == Some(*node),
            _ => false,
        };
        if !concerns_degraded {
            health.last_fault = self.now;
        }
    }

    /// Checks the nodes every [`EVERY`], up to `end`.
    pub(super) fn look_until(&mut self, end: Instant) {
        while let Some(health) = self.health.as_mut().filter(|health| health.next <= end) {
            let at = health.next.max(self.now);
            health.next = at + EVERY;
            self.now = at;
            self.look();
        }
    }

    fn look(&mut self) {
        self.check_quorum();
        let Some(mut health) = self.health.take() else {
            return;
        };
        health.nodes.resize_with(self.nodes.len(), Watched::default);
        self.note_bad_links(&mut health.bad_links);
        let rest = self.without_degraded();
        let Health {
            nodes, bad_links, ..
        } = &mut health;
        for (node, watched) in nodes.iter_mut().enumerate() {
            if rest
                .iter()
                .any(|other| self.is_bad_pair(bad_links, node, *other))
            {
                watched.bad_path = Some(self.now);
            }
        }
        let healthy: Vec<bool> = (health.nodes.iter().enumerate())
            .map(|(node, watched)| {
                let good_paths = watched.bad_path != Some(self.now);
                rest.contains(&node) && good_paths && self.is_sound(node, watched.life)
            })
            .collect();
        self.check_stable(&mut health, &healthy);
        if self.options.quorum.is_some() && self.leases_last() {
            self.check_healthy(&mut health, &healthy);
        }
        for (watched, node) in health.nodes.iter_mut().zip(&self.nodes) {
            watched.life = node.life;
        }
        self.check_accepted();
        self.check_progress(health.last_fault);
        self.health = Some(health);
    }

    /// The largest connected part, without nodes whose paths to all others are poor. If only some
    /// paths are poor, the ring may exclude the node at either end. A bad disk does not exclude a
    /// node: the ring may choose it like any other.
    fn without_degraded(&self) -> Vec<usize> {
        let running: Vec<bool> = self
            .nodes
            .iter()
            .map(|node| node.identity.expected && node.is_up())
            .collect();
        let part = self.largest_part(&running);
        let all: Vec<usize> = (0..part.len()).filter(|node| part[*node]).collect();
        let degraded =
            |a: &usize| all.len() > 2 && all.iter().all(|b| a == b || self.is_poor_pair(*a, *b));
        all.iter().copied().filter(|node| !degraded(node)).collect()
    }

    /// The largest subset of `among` that is connected by paths on which datagrams pass in both
    /// directions.
    fn largest_part(&self, among: &[bool]) -> Vec<bool> {
        let count = among.len();
        let (mut largest, mut left) = (vec![false; count], among.to_vec());
        while let Some(first) = left.iter().position(|left| *left) {
            let (mut part, mut border) = (vec![false; count], vec![first]);
            while let Some(one) = border.pop() {
                (part[one], left[one]) = (true, false);
                let near = |other: &usize| left[*other] && self.reach(one, *other);
                border.extend((0..count).filter(near));
            }
            let size = |part: &[bool]| part.iter().filter(|part| **part).count();
            if size(&part) > size(&largest) {
                largest = part;
            }
        }
        largest
    }

    fn is_sound(&self, index: usize, life: u64) -> bool {
        let node = &self.nodes[index];
        // The commit token waits for a write on each node in turn, so the delays add up.
        let disk = node.disk_free.since(self.now).max(self.options.disk.end);
        let disks = disk * u32::try_from(self.nodes.len()).expect("few nodes");
        node.identity.expected
            && node.is_up()
            && node.life == life
            && !node.leaving
            && node.disk_takes.is_none()
            && disks <= self.options.timing.token_timeout / 2
            && [node.clock_jumped, node.clock_fell_back]
                .iter()
                .flatten()
                .all(|at| self.now.since(*at) >= self.options.timing.token_timeout * 3)
    }

    fn note_bad_links(&self, bad_links: &mut BadLinks) {
        if self.options.links == 1 {
            return;
        }
        for other in 0..self.nodes.len() {
            for one in 0..other {
                for link in self
                    .shared_links(one, other)
                    .filter(|link| !self.is_good_link(*link, one, other))
                {
                    bad_links.insert((one, other, link), self.now);
                }
            }
        }
    }

    /// Whether two nodes have no good link. A link that was bad is on probation, so it may not
    /// replace another one yet.
    fn is_bad_pair(&self, bad_links: &BadLinks, a: usize, b: usize) -> bool {
        let probation = self.probation_max();
        let is_steady = |link: usize| {
            let last = bad_links.get(&(a.min(b), a.max(b), link));
            last.is_none_or(|at| self.now.since(*at) >= probation)
        };
        a != b
            && !self
                .shared_links(a, b)
                .any(|link| self.is_good_link(link, a, b) && is_steady(link))
    }

    fn is_good_link(&self, link: usize, a: usize, b: usize) -> bool {
        let delay_max = self.options.quality.delay + Duration::from_millis(1);
        let network = &self.networks[link];
        [(a, b), (b, a)].into_iter().all(|(from, to)| {
            let Quality {
                loss,
                reorder,
                flip,
                truncate,
                size_max,
                late_above,
                selective,
                delay,
                ..
            } = network.quality(from, to);
            network.passes(from, to)
                && [loss, reorder, flip, truncate]
                    .iter()
                    .all(|rate| *rate <= RATE_MAX)
                && size_max.is_none()
                && late_above.is_none()
                && selective.is_none()
                && delay <= delay_max
        })
    }

    /// Whether all links between two nodes are so bad that the ring must prefer to leave out one of
    /// the two. Between good and poor, the ring may choose.
    fn is_poor_pair(&self, a: usize, b: usize) -> bool {
        self.shared_links(a, b).all(|link| {
            let network = &self.networks[link];
            [(a, b), (b, a)].into_iter().any(|(from, to)| {
                let Quality {
                    loss,
                    flip,
                    truncate,
                    delay,
                    ..
                } = network.quality(from, to);
                let rate = loss.max(flip).max(truncate);
                !network.passes(from, to) || rate >= POOR_RATE || delay >= POOR_DELAY
            })
        })
    }

    fn check_healthy(&mut self, health: &mut Health, healthy: &[bool]) {
        let expected = self
            .nodes
            .iter()
            .filter(|node| node.identity.expected)
            .count();
        let majority = expected / 2 + 1;
        let count = healthy.iter().filter(|healthy| **healthy).count();
        // A new cluster waits once for all its nodes, even for one that is broken from the start.
        let has_voters = self
            .nodes
            .iter()
            .any(|node| node.disk.voter_sets().next().is_some());
        let is_new = self.options.quorum.is_some() && !has_voters;
        let enough = count >= if is_new { expected } else { majority };
        let timing = self.options.timing;
        let (kept_after, given_after) = (timing.token_timeout * 2, self.given_after());
        let probation = self.probation_max();
        for (index, watched) in health.nodes.iter_mut().enumerate() {
            if !enough || !healthy[index] {
                (watched.healthy, watched.owed, watched.without) = (None, [false; 2], [None; 2]);
                continue;
            }
            let since = self.now.since(*watched.healthy.get_or_insert(self.now));
            let proven = watched
                .bad_path
                .is_none_or(|at| self.now.since(at) >= probation);
            let has = [
                self.quorate_in(index).is_some(),
                self.nodes[index].quorate_view.is_some(),
            ];
            for (way, has) in has.into_iter().enumerate() {
                watched.owed[way] |= has && proven && since >= kept_after
                    || given_after.is_some_and(|after| since >= after);
                watched.without[way] = if has {
                    None
                } else {
                    watched.without[way].or(Some(self.now))
                };
            }
        }
        let quorate = (0..self.nodes.len()).any(|index| self.quorate_in(index).is_some());
        let since = if enough && !quorate {
            health.inquorate.or(Some(self.now))
        } else {
            None
        };
        health.inquorate = since;
        if let Some(since) = since.filter(|_| self.is_voter_set_fixed()) {
            let lasts = self.now.since(since.max(health.last_fault));
            if lasts > self.settle_max() {
                health.inquorate = None;
                return self.note(
                    HEALTHY_QUORUM,
                    Err(format!(
                        "no partition was quorate for {lasts:?}: healthy {healthy:?}"
                    )),
                );
            }
        }
        // Nodes that have only just recovered may have to wait for each other, so only `owed` nodes
        // count.
        for way in 0..2 {
            let owed = || {
                health
                    .nodes
                    .iter()
                    .zip(&self.nodes)
                    .filter(|(watched, _)| watched.owed[way])
            };
            if owed().count() < majority {
                continue;
            }
            let names = owed()
                .map(|(_, node)| node.identity.name.as_str())
                .collect::<Vec<_>>();
            let gaps = owed().filter_map(|(watched, node)| {
                let since = watched.without[way]?.max(health.last_fault + self.change_max());
                Some((node.identity.name.as_str(), self.now.since(since)))
            });
            let Some((name, gap)) = gaps.max_by_key(|(_, gap)| *gap) else {
                continue;
            };
            if gap > self.gap_max() {
                let programs = ["poll", "subscribe"][way];
                let story = format!(
                    "{name} has had no quorum for {gap:?} (clients that {programs}); healthy: {names:?}"
                );
                // Report each gap once.
                health
                    .nodes
                    .iter_mut()
                    .for_each(|watched| watched.without[way] = None);
                return self.note(HEALTHY_QUORUM, Err(story));
            }
        }
    }

    /// Replay protection: a node accepts no datagram twice and no damaged one, and drops no new
    /// datagram as a replay. The last check is skipped after damage, because a damaged sequence
    /// number may look like an old one.
    fn check_accepted(&mut self) {
        let damaged = self.network_counts().damaged > 0;
        let wrong = self.nodes.iter().find_map(|node| {
            let (links, came) = (
                node.executive.as_ref()?.inspect().links(),
                node.came.as_ref()?.len() as u64,
            );
            let accepted: u64 = links
                .links()
                .map(|link| link.traffic.received().datagrams)
                .sum();
            let replayed = links.stats().dropped.replayed;
            let (name, copies) = (&node.identity.name, node.came_again);
            if accepted > came {
                return Some(format!(
                    "{name} accepted {} datagrams, but only {came} different ones arrived",
                    accepted
                ));
            }
            let dropped = replayed;
            (dropped > copies && !damaged)
                .then(|| format!("{name} dropped {dropped} replays, but only {copies} came"))
        });
        if let Some(story) = wrong {
            self.note(ACCEPTED_ONCE, Err(story));
        }
    }

    /// The time after which healthy nodes must have quorum even if they had none before. `None` if
    /// a changing voter set or `wait_for_all` may deny it.
    fn given_after(&self) -> Option<Duration> {
        self.is_voter_set_fixed()
            .then(|| self.settle_max() + self.held_off_max() + self.probation_max())
    }

    /// Whether a majority of all configured nodes is always enough for quorum.
    fn is_voter_set_fixed(&self) -> bool {
        self.options.quorum.as_ref().is_some_and(|quorum| {
            quorum.wait_for_all != Some(true)
                && !quorum.last_man_standing
                && !quorum.allow_downscale
        })
    }

    /// The longest change of membership that a quorum lease must outlast. Further faults while a
    /// ring forms may exceed it.
    pub(super) fn change_max(&self) -> Duration {
        let timing = &self.options.timing;
        timing.token_timeout.max(timing.peer_timeout) + timing.consensus + 2 * timing.join
    }

    /// The longest time for which healthy nodes may be without quorum.
    fn gap_max(&self) -> Duration {
        Duration::from_millis(300).max(self.options.timing.token_timeout * 3 / 10)
    }

    /// Checks that no new ring is installed once all nodes are in one ring and no fault is active.
    fn check_stable(&mut self, health: &mut Health, healthy: &[bool]) {
        let whole = self
            .nodes
            .iter()
            .zip(healthy)
            .all(|(node, healthy)| *healthy || !node.identity.expected);
        if !whole {
            health.rest = None;
            return;
        }
        let rest = health.rest.get_or_insert(Rest {
            since: self.now,
            ring: None,
        });
        let noticed = self
            .options
            .timing
            .token_timeout
            .max(self.options.timing.peer_timeout)
            * 3;
        if self.now.since(rest.since) < noticed {
            return;
        }
        let Some(ring) = self.ring_of_first() else {
            return;
        };
        match rest.ring {
            None if self.not_in_rings().is_none() => rest.ring = Some(ring),
            Some(before) if before != ring => {
                let calm = self.now.since(rest.since);
                *rest = Rest {
                    since: self.now,
                    ring: None,
                };
                self.note(
                    STABLE_RING,
                    Err(format!(
                        "ring {before} changed to {ring} although no fault was active for {calm:?}"
                    )),
                );
            }
            _ => {}
        }
    }

    /// The last ring that clients on the first expected node were notified of. Machines outside the
    /// cluster have rings of their own.
    fn ring_of_first(&self) -> Option<RingName> {
        let expected = |client: &&Client| self.nodes[client.node].identity.expected;
        let first = self
            .clients()
            .filter(|client| client.watcher && client.state != State::Gone)
            .find(expected)?;
        first.ring.as_ref().map(|(ring, _)| *ring)
    }
}

/// Property: healthy nodes that could have quorum have it.
const HEALTHY_QUORUM: &str = "healthy quorum";
/// Property: no ring changes without a fault.
const STABLE_RING: &str = "stable ring";
/// Property: a node accepts each datagram once and no copy of it.
const ACCEPTED_ONCE: &str = "accepted once";
/// The interval between two checks of all nodes.
const EVERY: Duration = Duration::from_millis(10);
/// Per 1,000 datagrams. A path that loses, damages or reorders more counts as bad.
const RATE_MAX: u32 = 20;
/// Per 1,000 datagrams. A path that loses or damages this many counts as poor.
const POOR_RATE: u32 = 500;
/// A path with at least this delay counts as poor.
const POOR_DELAY: Duration = Duration::from_millis(300);
