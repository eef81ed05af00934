//! Runs the daemons, their clients and the watchdogs through the faults of a round.

use std::{collections::BTreeSet, time::Duration};

use protocol::Instant;

use super::{Excuse, Round, Stacks, excuse::Overlap, stack::Child};
use crate::{
    arbitration,
    faults::{FaultKind, TimedFault},
    history::End,
    rng::Rng,
    runs::qdevice::Qdevice,
    world::{World, matrix::NAMES},
};

/// The resolution of the watchdogs and of the fencers' waits.
const STEP: Duration = Duration::from_millis(20);

/// How long a DC lasts whose scheduler crashes, and how long its controller is then away.
const DC_TERM: Duration = Duration::from_secs(2);
const RESPAWN: Duration = Duration::from_millis(200);

pub(super) struct Cluster<'a> {
    round: &'a Round,
    pub(super) world: World,
    pub(super) stacks: Stacks,
    /// The nodes that sbd has reset.
    pub(super) resets: BTreeSet<usize>,
    pub(super) excuse: Option<Excuse>,
    /// When each machine that was reset is up again.
    boots_at: Vec<Instant>,
    /// The start of the faults.
    pub(super) start: Instant,
    active: Vec<TimedFault>,
    /// With the dice for its delays.
    qdevice: Option<(Qdevice, Rng)>,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(round: &'a Round) -> Self {
        let options = round.options.clone();
        let mut world = if options.arbiters.is_empty() {
            World::started(
                round.repetition(),
                NAMES[..round.nodes].iter().copied(),
                options,
            )
        } else {
            arbitration::cluster(round.repetition(), round.nodes, options)
        };
        let phase = world
            .dice()
            .duration(Duration::ZERO..Duration::from_secs(1));
        let mut stacks = Stacks::new(round.nodes, round.watchdog.is_some());
        stacks.are_controllers_busy = round.watchdog.is_none();
        Self {
            round,
            start: world.now() + Duration::from_secs(5) + phase,
            qdevice: round
                .has_qdevice()
                .then(|| (Qdevice::new(round.nodes), world.dice())),
            world,
            stacks,
            resets: BTreeSet::new(),
            excuse: None,
            boots_at: vec![Instant::ZERO; round.nodes],
            active: Vec::new(),
        }
    }

    pub(super) fn run_until(&mut self, end: Instant) -> Result<(), String> {
        while self.world.now() < end {
            self.update_faults();
            (0..self.round.nodes).for_each(|node| self.step(node));
            if let Some((qdevice, dice)) = &mut self.qdevice {
                qdevice.run(&self.active, dice, &mut self.world);
            }
            self.check_fencers()?;
            let now = self.world.now();
            let edges = self.round.faults.iter().flat_map(|it| [it.start, it.end()]);
            let edges = edges.map(|time| self.start + time).filter(|at| *at > now);
            self.world
                .run_until_news(edges.fold(now + STEP, Instant::min));
        }
        self.stacks.violation.take().map_or(Ok(()), Err)
    }

    /// Whether each controller has quorum with all nodes.
    pub(super) fn is_whole(&self) -> bool {
        self.stacks.of_node.iter().all(|stack| {
            stack.as_ref().is_some_and(|it| {
                it.daemon_ended.is_none()
                    && it.view.is_quorate
                    && it.view.members.len() == self.round.nodes
            })
        })
    }

    fn fault(&self, node: usize, kinds: &[FaultKind]) -> Option<TimedFault> {
        self.active
            .iter()
            .copied()
            .find(|it| it.node == node && kinds.contains(&it.kind))
    }

    fn step(&mut self, node: usize) {
        use FaultKind::{Crash, Freeze, Power, Restart};
        let now = self.world.now();
        let frozen_since = self.fault(node, &[Freeze]).map(|it| self.start + it.start);
        if frozen_since.is_none() && self.fault(node, &[Restart]).is_none() {
            self.crash_children(node);
            self.stacks.step(&mut self.world, node);
        }
        if let Some(watchdog) = self.round.watchdog
            && let Some(stack) = &self.stacks.of_node[node]
        {
            let fed = stack
                .feeds_until()
                .min(frozen_since.unwrap_or(Instant::NEVER));
            if fed + watchdog <= now {
                self.world.tell(|| format!("sbd resets {node}"));
                self.resets.insert(node);
                self.power_off(node);
                // `SBD_DELAY_START`.
                self.boots_at[node] = now + 2 * watchdog;
            }
            // The units start no daemon while its sbd runs.
            return;
        }
        let may_start =
            self.boots_at[node] <= now && self.fault(node, &[Crash, Restart, Power]).is_none();
        if may_start && self.world.nodes()[node].executive.is_none() {
            self.world.set_powered(node, true);
            match self.stacks.of_node[node].take() {
                Some(_) => self.world.restart_under_pacemaker(node),
                None => self.world.start(node),
            }
        }
    }

    /// Gives Pacemaker on a node the children that the faults leave it.
    fn crash_children(&mut self, node: usize) {
        let is_crashing_dc = |fault: &TimedFault| {
            let elapsed = self.world.now().since(self.start + fault.start).as_millis();
            let turn = usize::try_from(elapsed / DC_TERM.as_millis()).expect("a round is short");
            (fault.node + turn) % self.round.nodes == node
                && elapsed % DC_TERM.as_millis() < RESPAWN.as_millis()
        };
        let mut of_dc = self.active.iter().filter(|it| it.kind == FaultKind::Dc);
        let has_controller =
            self.fault(node, &[FaultKind::Controller]).is_none() && !of_dc.any(is_crashing_dc);
        let has_fencer = self.fault(node, &[FaultKind::Fencer]).is_none();
        if let Some(stack) = &mut self.stacks.of_node[node] {
            stack.set_running(&mut self.world, node, Child::Controller, has_controller);
            stack.set_running(&mut self.world, node, Child::Fencer, has_fencer);
        }
    }

    fn power_off(&mut self, node: usize) {
        self.world.power_off(node);
        self.stacks.of_node[node] = None;
    }

    /// After twice the watchdog's timeout, a side that has quorum starts the victim's resources.
    fn check_fencers(&mut self) -> Result<(), String> {
        let Some(watchdog) = self.round.watchdog else {
            return Ok(());
        };
        for eviction in &self.stacks.evictions {
            if let Some(wait_began) = eviction.wait_began
                && wait_began + 2 * watchdog <= self.world.now()
                && self.stacks.get(eviction.victim).is_some()
                && self.stacks.get(eviction.witness).is_some()
                && self.world.quorate_in(eviction.witness.0).is_some()
            {
                let story = || format!("two writers: the victim still runs after {eviction:?}");
                let overlap = Overlap {
                    victim: eviction.victim,
                    witness: eviction.witness,
                    evicted_at: eviction.at,
                    wait_began,
                    began: wait_began + 2 * watchdog,
                };
                let excuse = overlap.excuse(&self.stacks.absences());
                self.excuse = Some(excuse.ok_or_else(story)?);
            }
        }
        Ok(())
    }

    fn update_faults(&mut self) {
        let now = self.world.now();
        let mut active = self.round.faults.clone();
        active.retain(|fault| self.start <= now && fault.is_active(now.since(self.start)));
        let before = std::mem::replace(&mut self.active, active.clone());
        if before == active {
            return;
        }
        self.world.tell(|| format!("faults: {active:?}"));
        TimedFault::heal(&mut self.world);
        TimedFault::set_disks(&active, &mut self.world);
        for fault in active {
            let node = fault.node;
            fault.disturb(&mut self.world);
            match fault.kind {
                _ if before.contains(&fault) => {}
                FaultKind::Stall | FaultKind::Freeze => self.world.pause_node(node, fault.lasts),
                FaultKind::Crash => self.world.stop(node, End::Crashed),
                FaultKind::Power => self.power_off(node),
                FaultKind::Restart => {
                    if let Some(stack) = self.stacks.of_node[node].take() {
                        stack.stop(&mut self.world);
                    }
                    self.world.leave_node(node);
                }
                _ => {}
            }
        }
    }
}
