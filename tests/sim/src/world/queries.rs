//! Queries for tests: the members of each ring, the number of rings so far, and whether rings are
//! stable.

use std::{collections::BTreeSet, time::Duration};

use ipc::message::{Reply, Request, votequorum};
use protocol::{Instant, RingId, RingSeq};
use services::executive::Executive;

use super::World;
use crate::{
    history::{RingName, What},
    invariants::{
        quorate_side::{self, Source, Told},
        views_in_step,
    },
    node::Node,
};

/// The number of rings that clients on each node had been notified of at some moment; see
/// [`World::rings_told`].
#[derive(Clone, Debug)]
pub struct RingsTold(Vec<usize>);

/// A time in which a client got no message.
#[derive(Clone, Debug)]
pub struct DeliveryGap {
    /// The name of the client's node.
    pub node: String,
    /// The time of the last message before the gap.
    pub from: Instant,
    /// The length of the gap.
    pub length: Duration,
}

impl World {
    /// The ring for which a client on this node would now be answered "quorate". `None` without
    /// quorum.
    pub fn quorate_in(&self, index: usize) -> Option<RingId> {
        let node = &self.nodes[index];
        let now = node.clock.local(self.now).max(node.latest);
        node.executive
            .as_ref()
            .filter(|_| node.is_up())
            .and_then(|executive| executive.inspect().quorate_in(now))
    }

    /// The quorum that clients rely on now: answers to clients that poll, and last notifications to
    /// subscribed clients.
    fn told(&self) -> Vec<Told<'_>> {
        let mut told = Vec::with_capacity(2 * self.nodes.len());
        for (index, node) in self.nodes.iter().enumerate() {
            let (name, id) = (node.identity.name.as_str(), node.identity.id.get());
            if let Some(ring) = self.quorate_in(index) {
                let members = self.history.rings.members(ring);
                let ring = RingName {
                    seq: ring.seq.0,
                    rep: ring.rep.get(),
                };
                told.push(Told {
                    node: name,
                    id,
                    by: Source::Answer,
                    ring,
                    members,
                });
            }
            // A node that has just resumed withdraws outdated quorum before any other work. Its
            // clients cannot run earlier.
            if let Some((ring, members)) = node
                .quorate_view
                .as_ref()
                .filter(|_| node.is_up() && !node.just_resumed)
            {
                let ring = RingName {
                    seq: ring.seq,
                    rep: ring.nodeid,
                };
                told.push(Told {
                    node: name,
                    id,
                    by: Source::Word,
                    ring,
                    members,
                });
            }
        }
        told
    }

    /// Records a violation if clients rely on quorum in two views that exclude each other.
    pub(super) fn check_quorum(&mut self) {
        if self.options.quorum.is_none() || !self.clocks_run_alike() {
            return;
        }
        let told = self.told();
        if let Some(last) = &self.arbiters.last_quorate
            && let Some(next) = told.iter().max_by_key(|it| it.ring.seq)
            && next.members != last
        {
            let checked = quorate_side::check_succession(last, next);
            self.arbiters.last_quorate = Some(next.members.to_vec());
            self.note(quorate_side::SUCCESSION, checked);
            return self.check_quorum();
        }
        // The usual case. This check runs after every turn, so it must be cheap.
        if told.windows(2).all(|pair| pair[0].ring == pair[1].ring) {
            return;
        }
        let checked = quorate_side::check(&told);
        self.note(quorate_side::PROPERTY, checked);
    }

    /// Records a violation if an event for a client does not fit the views that the node has
    /// announced.
    pub(super) fn check_views(
        &mut self,
        index: usize,
        executive: &Executive,
        client: ipc::message::ClientId,
        event: &ipc::message::Event,
    ) {
        // corosync-qdevice needs each ring from votequorum in order to vote. The other services
        // name a ring only after that vote, so they skip one that ends before.
        let quorum = self.options.quorum.as_ref();
        let has_qdevice =
            quorum.is_some_and(|it| it.device.is_some()) && self.options.arbiters.is_empty();
        if has_qdevice && matches!(event, ipc::message::Event::Votequorum(_)) {
            return;
        }
        let node = &mut self.nodes[index];
        // With `two_node`, both sides of a partition have quorum.
        let has_one_side = quorum.is_some_and(|quorum| !quorum.two_node);
        let merged = if has_one_side {
            self.merges
                .check(node.identity.id.get(), &node.views, event)
        } else {
            Ok(())
        };
        let installed = executive.inspect().ring().rotation().map(|visit| {
            (
                ipc::message::RingId {
                    nodeid: visit.ring.rep.get(),
                    seq: visit.ring.seq.0,
                },
                visit.members,
            )
        });
        let checked = merged.and(node.views.check(client, event, installed));
        let checked = checked.map_err(|story| format!("node {}: {story}", node.identity.id));
        self.note(views_in_step::PROPERTY, checked);
    }

    /// Whether no clock has jumped while a lease may be valid. A lease depends on the clocks of two
    /// nodes: the one that relies on it and the one that waits for it to expire. A stopped clock
    /// counts as a jump, unless the daemon detected it as a pause.
    fn clocks_run_alike(&self) -> bool {
        let lease_max = self
            .options
            .timing
            .token_timeout
            .max(self.options.timing.peer_timeout)
            * 3;
        let over = |at: Option<Instant>| at.is_none_or(|at| self.now.since(at) >= lease_max);
        self.nodes
            .iter()
            .all(|node| over(node.clock_jumped) && over(node.clock_fell_back))
    }

    pub(super) fn note(&mut self, property: &'static str, checked: Result<(), String>) {
        if let Err(story) = checked {
            self.history
                .rings
                .broken
                .push((property, format!("{} {story}", self.now)));
        }
    }

    /// Why a node has no quorum although all nodes are present, or why its subscribed clients were
    /// not notified of it.
    pub(crate) fn not_quorate(&self) -> Option<String> {
        self.options.quorum.as_ref()?;
        let expected = || self.nodes.iter().filter(|node| node.identity.expected);
        // A node may have left at the last moment.
        let complete = expected().all(Node::is_up);
        let up = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.identity.expected && node.is_up());
        up.into_iter().find_map(|(index, node)| {
            let name = &node.identity.name;
            match self.quorate_in(index).is_some() {
                false if complete => Some(format!("{name} has no quorum")),
                true if node.quorate_view.is_none() => Some(format!(
                    "subscribed clients on {name} were not notified of quorum"
                )),
                _ => None,
            }
        })
    }

    /// Runs until exactly these nodes have quorum, and returns how long that took.
    #[track_caller]
    pub fn run_until_quorate(&mut self, names: &[&str], bound: Duration) -> Duration {
        let start = self.now();
        loop {
            let told: Vec<&str> = self.quorate_names();
            if told == names {
                return self.now().since(start);
            }
            let waited = self.now().since(start);
            assert!(
                waited < bound,
                "not after {waited:?}: quorum at {names:?}; at {told:?}"
            );
            self.run_for(STEP);
        }
    }

    /// Whether a node has quorum now.
    #[track_caller]
    pub fn is_quorate(&self, name: &str) -> bool {
        self.quorate_in(self.index(name)).is_some()
    }

    fn quorate_names(&self) -> Vec<&str> {
        let nodes = self.nodes.iter().enumerate();
        let quorate = nodes.filter(|(index, _)| self.quorate_in(*index).is_some());
        quorate
            .map(|(_, node)| node.identity.name.as_str())
            .collect()
    }

    /// The expected votes that a node reports. The query takes up to a millisecond of virtual time.
    #[track_caller]
    pub fn expected_votes(&mut self, name: &str) -> Option<u32> {
        self.info(name, 0).map(|info| info.highest_expected)
    }

    /// The votequorum information that a node reports about the node `nodeid`; 0 means itself.
    #[track_caller]
    pub fn info(&mut self, name: &str, nodeid: u32) -> Option<votequorum::Info> {
        match self.ask(
            name,
            Request::Votequorum(votequorum::Request::GetInfo { nodeid }),
        ) {
            Some(Reply::Votequorum(votequorum::Reply::GetInfo(info))) => info.ok(),
            _ => None,
        }
    }

    /// Connects an operator's client to a node, sends one request and disconnects. `None`: no reply
    /// within a millisecond.
    #[track_caller]
    pub fn ask(&mut self, name: &str, request: Request) -> Option<Reply> {
        self.operators_answer = None;
        self.operate(name, request);
        let end = self.now() + Duration::from_millis(1);
        while self.operators_answer.is_none()
            && let Some(next) = self
                .queue
                .peek()
                .map(|next| next.at)
                .filter(|next| *next <= end)
        {
            self.run_until(next);
        }
        self.operators_answer.take()
    }

    /// The number of rings that clients of each node were notified of so far, over all
    /// incarnations.
    pub fn rings_told(&self) -> RingsTold {
        let mut told = vec![0; self.nodes.len()];
        for client in self
            .history
            .clients
            .values()
            .filter(|client| client.watcher)
        {
            told[client.node] += client
                .seen
                .iter()
                .filter(|seen| matches!(seen.what, What::Totem { .. }))
                .count();
        }
        RingsTold(told)
    }

    /// The most rings that clients on any of these nodes were notified of since `before`.
    #[track_caller]
    pub fn most_rings_since<'a>(
        &self,
        before: &RingsTold,
        names: impl IntoIterator<Item = &'a str>,
    ) -> usize {
        let now = self.rings_told();
        let since = |index: usize| now.0[index] - before.0.get(index).copied().unwrap_or_default();
        names
            .into_iter()
            .map(|name| since(self.index(name)))
            .max()
            .unwrap_or_default()
    }

    /// The longest time since `start` in which any client that is still connected got no message.
    /// Fails the test if no client is connected.
    #[track_caller]
    pub fn longest_gap_since(&self, start: Instant) -> DeliveryGap {
        let clients = self
            .history
            .clients
            .values()
            .filter(|client| !client.watcher && client.ended.is_none());
        let gaps = clients.map(|client| {
            let (mut longest, mut next) = ((Duration::ZERO, start), self.now);
            let events = client.seen.iter().rev().take_while(|seen| seen.at >= start);
            let deliveries = events.filter(|seen| matches!(seen.what, What::Delivered { .. }));
            for at in deliveries.map(|seen| seen.at).chain([start]) {
                longest = longest.max((next.since(at), at));
                next = at;
            }
            let (length, from) = longest;
            DeliveryGap {
                node: self.nodes[client.node].identity.name.clone(),
                from,
                length,
            }
        });
        gaps.max_by_key(|gap| gap.length)
            .expect("a connected client")
    }

    /// The members of the last ring that a node's clients were notified of. Empty before the first
    /// ring.
    #[track_caller]
    pub fn members_at(&self, name: &str) -> Vec<&str> {
        let members = self
            .rings()
            .remove(&self.index(name))
            .flatten()
            .map(|(_, members)| members);
        let named = |id: u32| {
            let node = self
                .nodes
                .iter()
                .find(|node| node.identity.expected && node.identity.id.get() == id);
            node.expect("members are nodes").identity.name.as_str()
        };
        members.unwrap_or_default().into_iter().map(named).collect()
    }

    /// Runs until `happened` returns true, and returns how long that took. Fails the test after
    /// `bound`.
    #[track_caller]
    pub fn run_until_that(
        &mut self,
        what: &str,
        bound: Duration,
        happened: impl Fn(&Self) -> bool,
    ) -> Duration {
        let start = self.now();
        while !happened(self) {
            let waited = self.now().since(start);
            assert!(
                waited < bound,
                "not after {waited:?}: {what}; rings {:?}",
                self.rings()
            );
            self.run_for(STEP);
        }
        self.now().since(start)
    }

    /// Runs until each of these sets of nodes forms a ring of its own.
    #[track_caller]
    pub fn run_until_rings(&mut self, parts: &[&[&str]], bound: Duration) -> Duration {
        self.run_until_that(&format!("rings {parts:?}"), bound, |world| {
            world.are_rings(parts)
        })
    }

    /// Fails the test if any ring changes within `duration`.
    #[track_caller]
    pub fn rings_stay_for(&mut self, duration: Duration) {
        let (rings, before) = (self.rings(), self.rings_told());
        self.run_for(duration);
        assert_eq!(rings, self.rings(), "the rings changed");
        assert_eq!(
            before.0,
            self.rings_told().0,
            "the rings changed and changed back"
        );
    }

    /// Runs until no ring has changed for `calm`. Fails the test after `bound`.
    #[track_caller]
    pub fn run_until_rings_stay(&mut self, calm: Duration, bound: Duration) {
        let start = self.now();
        let (mut told, mut since) = (self.rings_told(), start);
        while self.now().since(since) < calm {
            assert!(
                self.now().since(start) < bound + calm,
                "still changing: {:?}",
                self.rings()
            );
            self.run_for(STEP);
            let now = self.rings_told();
            if now.0 != told.0 {
                (told, since) = (now, self.now());
            }
        }
    }

    /// Fails the test unless the members of each ring agree on it and all reach each other in both
    /// directions.
    #[track_caller]
    pub fn check_cliques(&self) {
        let rings = self.rings();
        for (index, ring) in &rings {
            let (name, members) = ring.as_ref().expect("every node that runs is in a ring");
            let node = |id: &u32| {
                let found = self
                    .nodes
                    .iter()
                    .position(|node| node.identity.id.get() == *id);
                found.expect("members are nodes")
            };
            for other in members.iter().map(node) {
                let there = rings.get(&other).cloned().flatten().map(|(name, _)| name);
                assert_eq!(
                    there,
                    Some(*name),
                    "{index} is in a ring with {other}: {rings:?}"
                );
                assert!(
                    self.reach(*index, other),
                    "{index} and {other} are in one ring and do not reach each other: {rings:?}"
                );
            }
        }
    }

    /// The number of rings that the node's current incarnation has helped to form.
    #[track_caller]
    pub fn attempts(&self, name: &str) -> usize {
        let life = self.history.nodes[self.index(name)].lives.last();
        life.map_or(0, |life| life.commits)
    }

    /// Runs until a node takes part in forming another ring: it has just accepted the commit token.
    #[track_caller]
    pub fn run_until_commit(&mut self, name: &str, bound: Duration) {
        let (before, end): (usize, Instant) = (self.attempts(name), self.now() + bound);
        while self.attempts(name) == before {
            let next = self.queue.peek().map(|next| next.at);
            let next = next.filter(|next| *next <= end);
            self.run_until(next.unwrap_or_else(|| panic!("{name} forms no ring within {bound:?}")));
        }
    }

    /// Sets the disk of a node that is off back to the state in which it stored this ring sequence.
    #[track_caller]
    pub fn roll_disk_back(&mut self, name: &str, seq: RingSeq) {
        let index = self.index(name);
        self.nodes[index].disk.roll_back(seq);
    }

    fn are_rings(&self, parts: &[&[&str]]) -> bool {
        let rings = self.rings();
        parts.iter().all(|part| {
            let indices: Vec<usize> = part.iter().map(|name| self.index(name)).collect();
            let ids: BTreeSet<u32> = indices
                .iter()
                .map(|&i| self.nodes[i].identity.id.get())
                .collect();
            let names: BTreeSet<_> = indices
                .iter()
                .map(|i| rings.get(i).and_then(Option::as_ref))
                .collect();
            names.len() == 1
                && names.first().is_some_and(|ring| {
                    ring.is_some_and(|(_, members)| {
                        members.iter().copied().collect::<BTreeSet<_>>() == ids
                    })
                })
        })
    }
}

/// The interval at which conditions are checked.
const STEP: Duration = Duration::from_millis(10);
