//! The client library's replicas and locks on simulated nodes. stateright checks their histories.
//!
//! `SEEDS` and `FROM` choose the runs of the random test. `TRACE=1` shows one.

mod absence;
mod process;
mod scripted;
mod voters;

use std::{collections::BTreeMap, time::Duration};

use corosync_client::{
    cpg,
    replicated::{
        Error, Wait,
        core::{Contender, Participant as _},
    },
};
use histories::{KeyCall, Operation, Tenure};
use ipc::message::cpg::GroupStatus;
use protocol::Instant;
use services::executive::CommandId;
use sim::{
    arbitration::{self, cut_arbiter},
    files::ConfigFile,
    history::End,
    rng::Rng,
    world::{ArbiterMachines, Options, Seed, World},
};

use self::process::{Process, Role};

#[test]
fn random_histories_of_the_map_and_the_lock_are_linearizable() {
    let number = |name, default| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (from, seeds): (u64, u64) = (number("FROM", 0), number("SEEDS", 56));
    let (mut totals, mut failures) = ([0; 7], Vec::new());
    for seed in from..from + seeds {
        match play(seed, None) {
            Ok(counts) => totals
                .iter_mut()
                .zip(counts)
                .for_each(|(total, count)| *total += count),
            Err(story) => failures.push(format!("FROM={seed} SEEDS=1: {story}")),
        }
    }
    let [
        calls,
        unknown,
        refused,
        tenures,
        losses,
        forced,
        generations,
    ] = totals;
    println!(
        "{seeds} seeds, {} failed: {calls} calls, {unknown} of unknown outcome, {refused} refused; {generations} states were created, \
         {forced} by force; {tenures} holders, {losses} lost the lock",
        failures.len()
    );
    assert!(
        failures.is_empty(),
        "{}",
        failures[..failures.len().min(8)].join("\n")
    );
}

#[test]
fn the_checker_catches_each_planted_fault() {
    for (planted, symptom) in [
        (Planted::AlwaysQuorate, "key "),
        (Planted::AgreedForSafe, "key "),
        (Planted::NoLeaseWait, "the lock "),
    ] {
        let is_caught = |seed| {
            play(seed, Some(planted)).is_err_and(|story| {
                story.starts_with(symptom) && story.contains("not linearizable")
            })
        };
        let seed = (0..500).find(|&seed| is_caught(seed));
        println!("{planted:?}: seed {seed:?}");
        assert!(seed.is_some(), "{planted:?} is not caught");
    }
}

#[test]
fn waiters_keep_their_order_through_a_partition() {
    let mut run = Run::new(1, Shape::Fixed, 3, None);
    run.processes = [2, 0, 1, 2, 1, 0]
        .map(|node| Process::new(node, false, &mut run.records))
        .into();
    run.is_calling = false;
    run.run_for(Duration::from_secs(1));
    // Nobody gets the lock in the first seconds of a ring.
    for index in (0..6).rev() {
        let now = run.now();
        run.processes[index].call(now, &mut run.records, 0, KeyCall::Get);
        run.run_for(Duration::from_millis(10));
    }
    run.world.cut(["a"], ["b", "c"]);
    run.run_for(Duration::from_secs(3));
    run.world.heal();
    let mut order = Vec::new();
    for _ in 0..60_000 {
        run.run_for(Duration::from_millis(1));
        let served: Vec<_> = (0..6)
            .filter(|index| run.processes[*index].successes > 0 && !order.contains(index))
            .collect();
        order.extend(served);
    }
    assert_eq!(order, [5, 4, 3, 2, 1, 0]);
}

#[test]
fn the_side_with_the_arbiters_vote_goes_on_and_one_that_gets_it_late_waits_for_the_merge() {
    let mut run = Run::with_both(Shape::Arbiter, 2);
    run.world.cut(["a"], ["b"]);
    assert_eq!(run.progress(), [true, false, true, false]);
    cut_arbiter(&mut run.world, 0, 0);
    assert_eq!(run.progress(), [false; 4]);
    assert!(run.world.is_quorate("b"));
    run.world.heal();
    assert_eq!(run.progress(), [true; 4]);
    assert_eq!(
        run.finish().map(|counts| counts[6]),
        Ok(1),
        "the state is kept"
    );
}

#[test]
fn with_an_arbiter_either_node_of_a_pair_goes_on_alone() {
    let mut run = Run::with_both(Shape::Arbiter, 2);
    for (node, survivors) in [
        (0, [false, true, false, true]),
        (1, [true, false, true, false]),
    ] {
        run.world.power_off(node);
        assert_eq!(run.progress(), survivors);
        run.world.set_powered(node, true);
        run.repair();
        assert_eq!(run.progress(), [true; 4]);
    }
    assert_eq!(
        run.finish().map(|counts| counts[6]),
        Ok(1),
        "the state is kept"
    );
}

#[test]
fn a_ring_that_forms_before_the_join_does_not_make_a_contender_think_it_is_alone() {
    let mut contender = Contender::default();
    contender.request(1, Duration::MAX, false);
    let ring = cpg::Event::TotemConfigurationChange {
        ring: cpg::RingId { nodeid: 1, seq: 8 },
        members: vec![1, 2],
    };
    contender
        .handle_event(Duration::ZERO, ring)
        .and(contender.advance(Duration::ZERO))
        .expect("no error");
    assert_eq!(contender.group().poll_message(), None);
}

/// Where the votes come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Shape {
    Fixed,
    /// Most seeds have one arbiter, and some have three.
    Arbiter,
    /// `last_man_standing`, with a window of two seconds.
    Shrinking,
    /// Nodes are added and removed.
    Changing,
}

/// A fault between the library and the daemon.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Planted {
    AlwaysQuorate,
    AgreedForSafe,
    NoLeaseWait,
}

impl Planted {
    fn falsify(self, status: &mut GroupStatus) {
        match self {
            Self::AlwaysQuorate => {
                (status.quorate_since, status.stable_ms) = (Some(0), status.stable_ms.max(1));
            }
            Self::NoLeaseWait => status.stable_ms = status.stable_ms.saturating_mul(10_000),
            Self::AgreedForSafe => {}
        }
    }
}

/// How long a holder works on after it has lost the lock, or has died.
const STOPPING: Duration = Duration::from_millis(900);
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Default)]
struct Records {
    numbers: u64,
    planted: Option<Planted>,
    /// By the generation of the state.
    operations: BTreeMap<(u64, u64, u64), Vec<Operation>>,
    unknown: Vec<Operation>,
    refused: usize,
    tenures: Vec<Tenure>,
    losses: usize,
    forced: usize,
}

impl Records {
    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}

struct Run {
    world: World,
    shape: Shape,
    /// Additions without an outcome: the command, its node, the new node, and the file.
    joining: Vec<(CommandId, usize, usize, ConfigFile)>,
    rng: Rng,
    processes: Vec<Process>,
    records: Records,
    is_calling: bool,
    next_call: Duration,
    calls: u64,
    /// The latest value that a call wanted to write, for each key.
    written: BTreeMap<u64, u64>,
    failure: Option<String>,
}

/// One in three seeds has a replica on each node and one fault at a time, so it must never need force.
fn play(seed: u64, planted: Option<Planted>) -> Result<[usize; 7], String> {
    let (shape, sizes) = match seed % 7 {
        0 | 1 => (Shape::Fixed, [3, 3, 3, 4, 5]),
        2 => (Shape::Shrinking, [3, 4, 5, 4, 5]),
        3 | 4 => (Shape::Arbiter, [2, 2, 2, 4, 2]),
        _ => (Shape::Changing, [3, 3, 3, 4, 3]),
    };
    let (is_mild, nodes) = (seed.is_multiple_of(3), sizes[(seed % 5) as usize]);
    let mut run = Run::new(seed, shape, nodes, planted);
    for index in 0..if is_mild { nodes } else { 1 + run.rng.index(4) } {
        let node = if is_mild { index } else { run.rng.index(nodes) };
        run.start(node, true);
    }
    for _ in 0..1 + run.rng.index(4) {
        let node = run.rng.index(nodes);
        run.start(node, false);
    }
    run.run_for(Duration::from_secs(4));
    for _ in 0..if is_mild { 2 } else { 7 } {
        if shape == Shape::Changing {
            run.administer(is_mild)?;
        }
        // Calls are on their way when the fault strikes.
        (0..3).for_each(|_| run.call());
        let lead = run.rng.duration(Duration::ZERO..Duration::from_millis(2));
        run.run_for(lead);
        run.strike(is_mild);
        let length = *run.rng.pick(&[3, 300, 1500, 2500, 6000]);
        let length = run
            .rng
            .duration(Duration::from_millis(length / 3)..Duration::from_millis(length));
        run.run_for(length);
        if is_mild {
            run.repair();
            if !run.all_progress() {
                return Err(format!("no progress after one fault: {:?}", run.waits()));
            }
        }
    }
    run.repair();
    if !run.all_progress() {
        if !run.waits().contains(&Some(Wait::Replicas)) {
            return Err(format!("no progress: {:?}", run.waits()));
        }
        run.force();
        if !run.all_progress() {
            return Err(format!("no progress after force: {:?}", run.waits()));
        }
    }
    run.finish()
}

impl Run {
    fn new(seed: u64, shape: Shape, nodes: usize, planted: Option<Planted>) -> Self {
        let repeat = format!(
            "FROM={seed} SEEDS=1 cargo test --workspace --test simulator replicated::random"
        );
        let options = Options {
            quorum: Some(votes::Options {
                last_man_standing: shape == Shape::Shrinking,
                last_man_standing_window: Some(Duration::from_secs(2)),
                ..votes::Options::default()
            }),
            groups: Vec::new(),
            crash_notifiers: seed.is_multiple_of(2),
            ..Options::default()
        };
        let seed = Seed {
            value: seed,
            repeat,
        };
        let mut world = match shape {
            Shape::Fixed | Shape::Shrinking => {
                World::started(seed, NAMES[..nodes].iter().copied(), options)
            }
            Shape::Arbiter => {
                let arbiters = if seed.value % 4 == 3 {
                    &[0, 1, 2][..]
                } else {
                    &[0]
                };
                let Options {
                    groups,
                    crash_notifiers,
                    ..
                } = options;
                let options = Options {
                    groups,
                    crash_notifiers,
                    ..arbitration::options(nodes, arbiters)
                };
                arbitration::cluster(seed, nodes, options)
            }
            Shape::Changing => voters::cluster(seed, nodes, options),
        };
        let (rng, records) = (
            world.dice(),
            Records {
                planted,
                ..Records::default()
            },
        );
        Self {
            world,
            shape,
            joining: Vec::new(),
            rng,
            processes: Vec::new(),
            records,
            is_calling: true,
            next_call: Duration::ZERO,
            calls: 0,
            written: BTreeMap::new(),
            failure: None,
        }
    }

    /// A replica on each node, followed by a contender on each node. All of them work.
    fn with_both(shape: Shape, nodes: usize) -> Self {
        let mut run = Self::new(1, shape, nodes, None);
        for is_map in [true, false] {
            (0..nodes).for_each(|node| run.start(node, is_map));
        }
        assert!(run.all_progress(), "{:?}", run.waits());
        run
    }

    fn now(&self) -> Duration {
        self.world.now().since(Instant::ZERO)
    }

    fn start(&mut self, node: usize, is_map: bool) {
        self.processes
            .push(Process::new(node, is_map, &mut self.records));
    }

    /// Returns its node, and whether it had a map.
    fn kill(&mut self, index: usize) -> (usize, bool) {
        let process = self.processes.remove(index);
        let kind = (process.node, matches!(process.role, Role::Map { .. }));
        process.kill(self.now(), &mut self.world, &mut self.records);
        kind
    }

    fn call(&mut self) {
        let (now, index) = (self.now(), self.rng.index(self.processes.len()));
        // The checker needs short histories, so the keys change with the time.
        self.calls += 1;
        let (key, value) = (self.calls / 16 + self.rng.below(3), self.calls);
        let swap = KeyCall::CompareAndSet(self.written.get(&key).copied(), Some(value));
        let call = *self.rng.pick(&[
            KeyCall::Get,
            KeyCall::Get,
            KeyCall::Put(value),
            KeyCall::Put(value),
            KeyCall::Delete,
            swap,
        ]);
        if matches!(call, KeyCall::Put(_)) {
            self.written.insert(key, value);
        }
        if self.processes[index].stopped_until <= now {
            self.processes[index].call(now, &mut self.records, key, call);
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.join_added();
            let now = self.now();
            if self.is_calling && self.next_call <= now {
                self.call();
                self.next_call = now
                    + self
                        .rng
                        .duration(Duration::ZERO..Duration::from_millis(200));
            }
            let due = |process: &Process| process.wakes_at.max(process.stopped_until);
            while let Some(index) = self
                .processes
                .iter()
                .position(|process| due(process) <= now)
            {
                if let Err(error) =
                    self.processes[index].run(now, &mut self.world, &mut self.records)
                {
                    // Only force, or a replica that was away or whose node was removed, allows for a second state.
                    let Process {
                        was_away,
                        was_disconnected,
                        ..
                    } = self.processes[index];
                    let may_be_removed = was_disconnected && self.shape == Shape::Changing;
                    let is_allowed = was_away || may_be_removed || self.records.forced > 0;
                    if !(matches!(error, Error::StateLost) && is_allowed) {
                        self.failure.get_or_insert(format!("at {now:?}: {error}"));
                    }
                    let (node, is_map) = self.kill(index);
                    self.start(node, is_map);
                }
            }
            let call = self.is_calling.then_some(self.next_call);
            let next = self
                .processes
                .iter()
                .map(due)
                .chain(call)
                .fold(end, Duration::min);
            for (client, incoming) in self.world.receive_raw(Instant::ZERO + next) {
                if let Some(process) = self
                    .processes
                    .iter_mut()
                    .find(|process| process.owns(client))
                {
                    process.receive(incoming);
                }
            }
        }
    }

    /// Adds or removes a node. Unless the seed is mild, the next fault can strike in the middle of that.
    fn administer(&mut self, is_mild: bool) -> Result<(), String> {
        let (node, listed) = (self.rng.index(NAMES.len()), self.listed());
        if !is_mild {
            self.propose(node);
            let longest = *self.rng.pick(&[5, 50, 3000]);
            let time = self
                .rng
                .duration(Duration::ZERO..Duration::from_millis(longest));
            self.run_for(time);
        } else if listed.len() > 3 || !listed.contains(&node) {
            self.change(node);
            if !listed.contains(&node) {
                self.start(node, true);
            }
            if !self.all_progress() {
                return Err(format!("no progress after a change: {:?}", self.waits()));
            }
        }
        Ok(())
    }

    fn strike(&mut self, is_mild: bool) {
        let nodes = self.world.nodes().len();
        let (node, index) = (self.rng.index(nodes), self.rng.index(self.processes.len()));
        if self.shape == Shape::Arbiter && !is_mild {
            let arbiter = *self.rng.pick(&self.world.options.arbiters);
            match self.rng.index(8) {
                0 | 1 => cut_arbiter(&mut self.world, node, arbiter),
                2 => self.world.stop_arbiter(arbiter),
                3 => self.world.start_arbiter(arbiter),
                4 => self
                    .world
                    .arbiters
                    .network
                    .heal(sim::network::Quality::default()),
                _ => {}
            }
        }
        let pause = self
            .rng
            .duration(Duration::from_millis(100)..Duration::from_secs(6));
        let kind = self.rng.index(if is_mild { 6 } else { 17 });
        self.world
            .tell(|| format!("fault {kind}: node index {node}, process index {index}, {pause:?}"));
        match kind {
            0 | 6 | 7 => {
                self.world.heal();
                let sides = if kind == 0 {
                    1 << node
                } else {
                    self.rng.below(1 << nodes)
                };
                let side = |bit| {
                    (0..nodes)
                        .filter(move |node| sides >> node & 1 == bit)
                        .map(|node| NAMES[node])
                };
                self.world.cut(side(0), side(1));
            }
            1 => self.world.stop(node, End::Crashed),
            2 => self.world.pause_node(node, pause),
            3 => self.world.leave_node(node),
            4 | 8 => {
                let (own, is_map) = self.kill(index);
                self.start(if is_mild { own } else { node }, is_map);
            }
            5 => self.processes[index].stopped_until = self.now() + pause,
            9 => self
                .world
                .cut_one_way(NAMES[node], NAMES[(node + 1) % nodes]),
            10 => self.start(node, true),
            11 => {
                (0..nodes)
                    .filter(|_| self.rng.chance(700))
                    .for_each(|node| self.world.stop(node, End::Crashed));
                self.start_daemons();
            }
            12 => self.world.quality(sim::network::Quality {
                loss: 150,
                ..self.world.options.quality
            }),
            13 => {
                for process in self.processes.iter_mut().filter(|_| self.rng.chance(800)) {
                    process.overrun(&mut self.world);
                }
                self.start(node, true);
            }
            14 => self.outlive(index, pause),
            15 => {
                // The node still gets the token once, so it orders a write that no other node receives.
                let (now, key, own) = (self.now(), self.calls / 16 + 2, self.processes[index].node);
                let value = u64::MAX - self.records.number();
                self.processes[index].call(now, &mut self.records, key, KeyCall::Put(value));
                let others = (0..nodes).filter(|other| *other != own);
                others.for_each(|other| self.world.cut_one_way(NAMES[own], NAMES[other]));
            }
            _ => self.repair(),
        }
        // A process notices at once that its daemon has ended.
        self.processes
            .iter_mut()
            .for_each(|process| process.wakes_at = Duration::ZERO);
    }

    /// One process is stopped and loses its connection. All other replicas are replaced by one without a state.
    fn outlive(&mut self, index: usize, pause: Duration) {
        let (now, process) = (self.now(), &mut self.processes[index]);
        process.overrun(&mut self.world);
        process.stopped_until = now + pause;
        let node = process.node;
        for other in (0..self.processes.len())
            .rev()
            .filter(|other| *other != index)
        {
            if matches!(self.processes[other].role, Role::Map { .. }) {
                self.kill(other);
            }
        }
        self.start(node, true);
    }

    fn restart_daemons(&mut self) {
        (0..self.world.nodes().len()).for_each(|node| self.world.stop(node, End::Crashed));
        self.start_daemons();
    }

    fn repair(&mut self) {
        self.world.heal();
        self.start_daemons();
        if self.shape == Shape::Arbiter {
            self.world
                .arbiters
                .network
                .heal(sim::network::Quality::default());
            (0..ArbiterMachines::COUNT).for_each(|arbiter| self.world.start_arbiter(arbiter));
        }
    }

    fn start_daemons(&mut self) {
        if self.shape == Shape::Changing {
            (0..NAMES.len()).for_each(|node| self.world.boot(node));
        } else {
            self.world.start_all();
        }
    }

    /// Which processes complete calls, once the cluster has had time to settle.
    fn progress(&mut self) -> Vec<bool> {
        self.run_for(Duration::from_secs(10));
        self.processes
            .iter_mut()
            .for_each(|process| process.successes = 0);
        self.run_for(Duration::from_secs(20));
        self.processes
            .iter()
            .map(|process| process.successes > 0)
            .collect()
    }

    /// Whether each process completes a call in time.
    fn all_progress(&mut self) -> bool {
        self.processes
            .iter_mut()
            .for_each(|process| process.successes = 0);
        let mut stuck = 0;
        for round in 0..240 {
            // A node that was leaving has ended by now.
            self.start_daemons();
            self.finish_changes();
            if round == 120 {
                self.clear_obstacles();
            }
            self.run_for(Duration::from_millis(500));
            if self.processes.iter().all(|process| process.successes > 1) {
                return true;
            }
            stuck = if self.waits().contains(&Some(Wait::Replicas)) {
                stuck + 1
            } else {
                0
            };
            if stuck > 60 {
                break;
            }
        }
        false
    }

    fn waits(&mut self) -> Vec<Option<Wait>> {
        self.processes
            .iter_mut()
            .map(|process| process.participant().waits_for())
            .collect()
    }

    fn force(&mut self) {
        self.records.forced += 1;
        let now = self.now();
        let Some(process) = self
            .processes
            .iter_mut()
            .find(|process| matches!(process.role, Role::Map { .. }))
        else {
            return;
        };
        process.call(now, &mut self.records, 0, KeyCall::Get);
        if let Role::Map { replica, .. } = &mut process.role {
            replica.force();
        }
    }

    fn finish(mut self) -> Result<[usize; 7], String> {
        // The end state belongs to the history, so that no write can be lost unnoticed.
        self.is_calling = false;
        self.run_for(Duration::from_millis(100));
        let reader = self
            .processes
            .iter()
            .position(|process| matches!(process.role, Role::Map { .. }));
        for (key, reader) in (0..self.calls / 16 + 3).zip(reader.into_iter().cycle()) {
            let now = self.now();
            self.processes[reader].call(now, &mut self.records, key, KeyCall::Get);
            self.run_for(Duration::from_millis(5));
        }
        while !self.processes.is_empty() {
            self.kill(0);
        }
        let Records {
            operations,
            unknown,
            refused,
            tenures,
            losses,
            forced,
            ..
        } = self.records;
        for (index, calls) in operations.values().enumerate() {
            let mut calls = [&calls[..], &unknown].concat();
            // Force keeps an unknown part of the old state.
            if forced > 0 && index + 1 == operations.len() {
                let earlier = operations
                    .values()
                    .take(index)
                    .flatten()
                    .chain(&unknown)
                    .map(|call| call.key)
                    .max();
                calls.retain(|call| Some(call.key) > earlier);
            }
            histories::check_map(&calls)?;
        }
        histories::check_lock(&tenures)?;
        self.failure.map_or(Ok(()), Err)?;
        Ok([
            operations.values().map(Vec::len).sum(),
            unknown.len(),
            refused,
            tenures.len(),
            losses,
            forced,
            operations.len(),
        ])
    }
}
