//! Runs the daemons, a pmxcfs and a writer on each node, and the faults of a round.

use std::time::Duration;

use protocol::Instant;

use super::{
    Load, Round,
    ledger::{Ledger, Outage},
    process::{Process, Surroundings},
};
use crate::{
    faults::{FaultKind, TimedFault},
    history::End,
    rng::Rng,
    runs::qdevice::Qdevice,
    world::World,
};

/// When the faults begin. All nodes write by then.
pub(super) const START: Duration = Duration::from_secs(8);

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

pub(super) struct Cluster<'a> {
    round: &'a Round,
    pub(super) around: Surroundings,
    pub(super) hosts: Vec<Host>,
    pub(super) are_writers_on: bool,
    /// Since [`START`], the time in which a daemon has run and none has had quorum.
    pub(super) without_quorum: Duration,
    qdevice: Option<Qdevice>,
    active: Vec<TimedFault>,
    dice: Rng,
}

/// A pmxcfs, and when it acts next.
pub(super) struct Host {
    pub(super) process: Process,
    tick_at: Instant,
    write_at: Instant,
    /// It is busy with the last event until then.
    read_at: Instant,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(round: &'a Round) -> Self {
        let names = NAMES[..round.nodes].iter().copied();
        let mut world = World::started(round.repetition(), names, round.options.clone());
        for &arbiter in &round.options.arbiters {
            world.start_arbiter(arbiter);
        }
        let mut dice = world.dice();
        let host = |node| Host {
            process: Process::new(node),
            tick_at: Instant::ZERO + dice.duration(Duration::ZERO..Duration::from_secs(1)),
            write_at: Instant::ZERO + START - Duration::from_secs(1),
            read_at: Instant::ZERO,
        };
        Self {
            round,
            qdevice: round.has_qdevice().then(|| Qdevice::new(round.nodes)),
            around: Surroundings {
                world,
                ledger: Ledger::default(),
                messages: Vec::new(),
            },
            hosts: (0..round.options.proxmox_hosts).map(host).collect(),
            are_writers_on: true,
            without_quorum: Duration::ZERO,
            active: Vec::new(),
            dice,
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.around.world.now() + duration;
        while self.around.world.now() < end {
            self.update_faults();
            (0..self.hosts.len()).for_each(|node| self.step(node));
            let next_vote = self.qdevice.as_mut().map_or(Instant::NEVER, |qdevice| {
                qdevice.run(&self.active, &mut self.dice, &mut self.around.world)
            });
            let now = self.around.world.now();
            let hosts = self
                .hosts
                .iter()
                .flat_map(|it| [it.tick_at, it.write_at, it.read_at]);
            let times = hosts.chain(self.edges()).filter(|at| *at > now);
            let next = times.fold(end.min(next_vote), Instant::min);
            let lacks_quorum = now >= Instant::ZERO + START && self.lacks_quorum();
            self.around.world.run_until_news(next);
            if lacks_quorum {
                self.without_quorum += self.around.world.now().since(now);
            }
        }
    }

    fn lacks_quorum(&self) -> bool {
        let world = &self.around.world;
        world.nodes().iter().any(|node| node.is_up())
            && (0..self.round.nodes).all(|node| world.quorate_in(node).is_none())
    }

    /// The times at which a fault starts or ends.
    fn edges(&self) -> impl Iterator<Item = Instant> {
        let times = self.round.faults.iter().flat_map(|it| [it.start, it.end()]);
        times.map(|time| Instant::ZERO + START + time)
    }

    fn has(&self, node: usize, kinds: &[FaultKind]) -> bool {
        self.active
            .iter()
            .any(|it| it.node == node && kinds.contains(&it.kind))
    }

    fn step(&mut self, node: usize) {
        use FaultKind::{Disk, Freeze, Hang, Kill, Power};
        if self.has(node, &[Hang, Freeze, Kill, Power, Disk]) {
            return;
        }
        let now = self.around.world.now();
        let next_edge = self.edges().filter(|at| *at > now).min();
        let writers = self.writers(node);
        let host = &mut self.hosts[node];
        let database = host.process.replica.database;
        if host.read_at <= now && host.process.read(&mut self.around) {
            host.read_at = now
                + self
                    .dice
                    .duration(EVENT_TIME_MIN..self.round.event_time_max);
            let is_slow = self.round.slow_databases.contains(&node) && next_edge.is_some();
            if is_slow && host.process.replica.database != database {
                host.read_at = now + SLOW_WRITE;
            }
        }
        if host.tick_at <= now {
            host.tick_at = now + Duration::from_secs(1);
            host.process.tick(&mut self.around.world);
        }
        if host.write_at <= now && self.are_writers_on {
            host.process.write(writers, &mut self.around);
            // Writes that are in flight when a fault strikes are the ones at risk.
            let pause = self
                .dice
                .duration(EVENT_TIME_MIN..self.round.write_pause_max);
            let burst = next_edge.map_or(Instant::NEVER, |at| at - BURST);
            host.write_at = (now + pause).min(burst.max(now + pause / 100));
        }
    }

    /// The number of processes that write on a node now.
    fn writers(&self, node: usize) -> usize {
        let now = self.around.world.now();
        let start = Instant::ZERO + START;
        if self.round.load == Load::Steady || now < start - BURST {
            return 1;
        }
        if now < start + BURST {
            let is_first = self.round.faults.first().is_some_and(|it| it.node == node);
            // The token then rests at that node.
            return usize::from(is_first) * if now < start { 1 } else { 8 };
        }
        let replicas = || self.hosts.iter().map(|host| &host.process.replica);
        if self.edges().all(|at| at <= now)
            && replicas().all(|it| it.is_synced_with(self.hosts.len()))
        {
            return 1;
        }
        let last = self.around.ledger.acknowledged.last();
        let has_written = last.is_some_and(|it| it.group.len() < self.hosts.len());
        usize::from(
            !has_written
                && self.hosts[node].process.replica.is_lowest()
                && !self.hosts[node]
                    .process
                    .replica
                    .is_synced_with(self.hosts.len()),
        )
    }

    fn update_faults(&mut self) {
        let Some(time) = self
            .around
            .world
            .now()
            .since(Instant::ZERO)
            .checked_sub(START)
        else {
            return;
        };
        let mut active = self.round.faults.clone();
        active.retain(|fault| fault.is_active(time));
        let before = std::mem::replace(&mut self.active, active);
        if before != self.active {
            self.around
                .world
                .tell(|| format!("faults: {:?}", self.active));
            TimedFault::heal(&mut self.around.world);
            TimedFault::set_disks(&self.active, &mut self.around.world);
            for fault in self.active.clone() {
                self.apply(fault, !before.contains(&fault));
            }
        }
        for node in 0..self.round.nodes {
            let is_kept_down = self.has(
                node,
                &[FaultKind::Crash, FaultKind::Restart, FaultKind::Power],
            );
            let world = &mut self.around.world;
            if world.nodes()[node].executive.is_none() && !is_kept_down {
                world.set_powered(node, true);
                world.start(node);
            }
        }
    }

    fn apply(&mut self, fault: TimedFault, is_new: bool) {
        let world = &mut self.around.world;
        let node = fault.node;
        fault.disturb(world);
        if !is_new || fault.kind.is_of_state_dir() {
            return;
        }
        let ledger = &mut self.around.ledger;
        ledger.strikes.push(world.now());
        if !fault.kind.is_of_network() && fault.kind != FaultKind::Force {
            ledger.outages.push(Outage {
                node,
                since: world.now(),
                until: world.now() + fault.lasts,
            });
        }
        match fault.kind {
            FaultKind::Stall | FaultKind::Freeze => world.pause_node(node, fault.lasts),
            FaultKind::Crash => world.stop(node, End::Crashed),
            FaultKind::Restart => world.leave_node(node),
            FaultKind::Power => world.power_off(node),
            FaultKind::Force => world.set_expected(NAMES[node], 1),
            _ => {}
        }
        if matches!(fault.kind, FaultKind::Kill | FaultKind::Power)
            && let Some(host) = self.hosts.get_mut(node)
        {
            host.process.kill(world);
        }
    }
}

/// For so long before a fault starts or ends, the writers hardly pause.
const BURST: Duration = Duration::from_millis(30);
const SLOW_WRITE: Duration = Duration::from_millis(500);
const EVENT_TIME_MIN: Duration = Duration::from_micros(20);
