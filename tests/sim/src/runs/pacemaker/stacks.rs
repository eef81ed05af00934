//! Pacemaker and sbd on all nodes, and the check of decision 0027: once a partition with quorum has
//! evicted a node, the Pacemaker that was running there gets no quorum while a witness of that runs.

use std::time::Duration;

use protocol::Instant;

use super::{
    excuse::Absence,
    stack::{Stack, View},
};
use crate::world::World;

/// The programs of all nodes, and what they have seen.
#[derive(Debug)]
pub struct Stacks {
    has_sbd: bool,
    /// The controllers read only once a second, as they do while their updates are pending.
    pub(super) are_controllers_busy: bool,
    pub(super) of_node: Vec<Option<Stack>>,
    pub(super) evictions: Vec<Eviction>,
    /// How often a controller has read of a lost quorum without a new view.
    pub(super) lease_gaps: usize,
    /// How often one has read of a lost quorum when its node was in a majority again.
    pub(super) late_reads: usize,
    pub(super) violation: Option<String>,
}

/// A node, and when its Pacemaker has started.
pub(super) type StackId = (usize, Instant);

/// A controller with quorum has lost a node on which resources may run.
#[derive(Debug)]
pub(super) struct Eviction {
    pub(super) victim: StackId,
    pub(super) witness: StackId,
    pub(super) at: Instant,
    ring: u64,
    /// When the witness' fencer has begun to wait for the reset.
    pub(super) wait_began: Option<Instant>,
}

impl Stacks {
    pub(super) fn new(nodes: usize, has_sbd: bool) -> Self {
        Self {
            has_sbd,
            are_controllers_busy: false,
            of_node: (0..nodes).map(|_| None).collect(),
            evictions: Vec::new(),
            lease_gaps: 0,
            late_reads: 0,
            violation: None,
        }
    }

    /// Runs a world that has its own faults, with these programs and diskless sbd on the first
    /// `nodes`. A node whose daemon exits after an eviction is reset at once.
    ///
    /// # Errors
    /// The first breach of decision 0027.
    pub fn accompany(world: &mut World, nodes: usize, time: Duration) -> Result<(), String> {
        let mut stacks = Self::new(nodes, true);
        let end = world.now() + time;
        while world.now() < end {
            for node in 0..nodes {
                if world.nodes()[node].executive.is_some() {
                    stacks.step(world, node);
                } else if world.evicted.remove(&node) {
                    world.start(node);
                }
                stacks.of_node[node].take_if(|stack| stack.daemon_ended.is_some());
            }
            world.run_until_news(end.min(world.now() + Duration::from_millis(250)));
        }
        stacks
            .of_node
            .into_iter()
            .flatten()
            .for_each(|stack| stack.stop(world));
        stacks.violation.map_or(Ok(()), Err)
    }

    pub(super) fn get(&self, (node, started): StackId) -> Option<&Stack> {
        self.of_node[node]
            .as_ref()
            .filter(|stack| stack.started == started)
    }

    /// Those of the stacks that still run.
    pub(super) fn absences(&self) -> Vec<Absence> {
        let stacks = self.of_node.iter().flatten();
        stacks.flat_map(|it| &it.absences).copied().collect()
    }

    /// Lets the programs of a node run. They start when its daemon is ready.
    pub(super) fn step(&mut self, world: &mut World, node: usize) {
        let daemon = &world.nodes()[node];
        if self.of_node[node].is_none() && daemon.ready && !daemon.leaving {
            self.of_node[node] = Stack::start(world, node, self.has_sbd);
        }
        let Some(mut stack) = self.of_node[node].take() else {
            return;
        };
        if stack.run(world) || !self.are_controllers_busy {
            while let Some(view) = stack.read_view(world) {
                world.tell(|| format!("controller {node} reads {view:?}"));
                self.judge(world, node, &stack, &view);
                stack.adopt(world.now(), view);
            }
        }
        while let Some(index) = stack.read_fencing(world) {
            if self.evictions[index].witness.0 == node {
                self.evictions[index].wait_began = Some(world.now());
            }
        }
        self.of_node[node] = Some(stack);
    }

    fn judge(&mut self, world: &mut World, node: usize, stack: &Stack, view: &View) {
        let this = (node, stack.started);
        if !view.is_quorate {
            if stack.view.is_quorate {
                self.lease_gaps += usize::from(view.ring == stack.view.ring);
                self.late_reads += usize::from(world.quorate_in(node).is_some());
            }
            return;
        }
        // An eviction ends with the Pacemaker that waits for the reset.
        let is_known = |it: &&Eviction| {
            let witness = self.get(it.witness);
            view.members.contains(&it.witness.0)
                && witness.is_some_and(|stack| stack.has_daemon(world))
        };
        let mut own = self
            .evictions
            .iter()
            .filter(|it| it.victim == this && it.ring < view.ring);
        if self.has_sbd
            && let Some(eviction) = own.find(is_known)
        {
            let story = format!("evicted for good: {view:?} follows {eviction:?}");
            self.violation.get_or_insert(story);
        }
        let before = stack.quorate_view.iter().flat_map(|it| &it.members);
        for &lost in before.filter(|it| !view.members.contains(it)) {
            if let Some(victim) = &self.of_node[lost]
                && victim
                    .quorate_view
                    .as_ref()
                    .is_some_and(|it| it.ring < view.ring)
            {
                stack.request_fencing(world, self.evictions.len());
                self.evictions.push(Eviction {
                    victim: (lost, victim.started),
                    witness: this,
                    at: world.now(),
                    ring: view.ring,
                    wait_began: None,
                });
            }
        }
    }
}
