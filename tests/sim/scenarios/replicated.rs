//! The client library's replicas and locks on simulated nodes. stateright checks their histories.
//!
//! `SEEDS` and `FROM` choose the runs of the random test. `TRACE=1` shows one.

mod process;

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
use sim::{
    history::End,
    rng::Rng,
    world::{Options, Seed, World},
};

use self::process::{Process, Role};

#[test]
fn random_histories_of_the_map_and_the_lock_are_linearizable() {
    let number =
        |name, default| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default);
    let (from, seeds): (u64, u64) = (number("FROM", 0), number("SEEDS", 40));
    let (mut totals, mut failures) = ([0; 7], Vec::new());
    for seed in from..from + seeds {
        match play(seed, None) {
            Ok(counts) => totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count),
            Err(story) => failures.push(format!("FROM={seed} SEEDS=1: {story}")),
        }
    }
    let [calls, unknown, refused, tenures, losses, forced, generations] = totals;
    println!(
        "{seeds} seeds, {} failed: {calls} calls, {unknown} of unknown outcome, {refused} refused; {generations} states were created, \
         {forced} by force; {tenures} holders, {losses} lost the lock",
        failures.len()
    );
    assert!(failures.is_empty(), "{}", failures[..failures.len().min(8)].join("\n"));
}

#[test]
fn the_checker_catches_each_planted_fault() {
    for (planted, symptom) in [
        (Planted::AlwaysQuorate, "key "),
        (Planted::AgreedForSafe, "key "),
        (Planted::NoLeaseWait, "the lock "),
    ] {
        let is_caught = |seed| {
            play(seed, Some(planted))
                .is_err_and(|story| story.starts_with(symptom) && story.contains("not linearizable"))
        };
        let seed = (0..500).find(|&seed| is_caught(seed));
        println!("{planted:?}: seed {seed:?}");
        assert!(seed.is_some(), "{planted:?} is not caught");
    }
}

#[test]
fn waiters_keep_their_order_through_a_partition() {
    let mut run = Run::new(1, 3, None);
    run.processes = [2, 0, 1, 2, 1, 0].map(|node| Process::new(node, false, &mut run.records)).into();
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
        let served: Vec<_> =
            (0..6).filter(|index| run.processes[*index].successes > 0 && !order.contains(index)).collect();
        order.extend(served);
    }
    assert_eq!(order, [5, 4, 3, 2, 1, 0]);
}

#[test]
fn a_side_that_gets_the_arbiters_vote_late_grants_no_lock_before_the_merge() {
    let mut run = Run::new(1, 2, None);
    let seed = Seed { value: 1, repeat: String::new() };
    run.world = sim::arbitration::cluster(
        seed,
        2,
        Options { groups: Vec::new(), ..sim::arbitration::options(2, &[0]) },
    );
    run.processes = [0, 1].map(|node| Process::new(node, false, &mut run.records)).into();
    run.run_for(Duration::from_secs(5));
    let grants = |run: &mut Run| {
        run.run_for(Duration::from_secs(10));
        let before = [0, 1].map(|index| run.processes[index].successes);
        run.run_for(Duration::from_secs(10));
        [0, 1].map(|index| run.processes[index].successes > before[index])
    };
    run.world.cut(["a"], ["b"]);
    assert_eq!(grants(&mut run), [true, false]);
    sim::arbitration::cut_arbiter(&mut run.world, 0, 0);
    assert_eq!(grants(&mut run), [false, false]);
    assert!(run.world.is_quorate("b"));
    run.world.heal();
    assert_eq!(grants(&mut run), [true, true]);
}

#[test]
fn a_ring_that_forms_before_the_join_does_not_make_a_contender_think_it_is_alone() {
    let mut contender = Contender::default();
    contender.request(1, Duration::MAX, false);
    let ring =
        cpg::Event::TotemConfigurationChange { ring: cpg::RingId { nodeid: 1, seq: 8 }, members: vec![1, 2] };
    contender.handle_event(Duration::ZERO, ring).and(contender.advance(Duration::ZERO)).expect("no error");
    assert_eq!(contender.group().poll_message(), None);
}

#[test]
fn replicas_go_on_after_faults_that_break_the_quorum() {
    type Fault = fn(&mut Run);
    let faults: [(&str, Fault); 2] = [
        ("two of three are back after a total partition", |run| {
            run.world.cut(["a"], ["b", "c"]);
            run.world.cut(["b"], ["c"]);
            run.run_for(Duration::from_secs(3));
            run.world.crash("c");
            run.kill(2);
            run.world.heal();
        }),
        ("all daemons restart", |run| {
            NAMES[..3].iter().for_each(|name| run.world.crash(name));
            run.world.start_all();
        }),
    ];
    for (name, fault) in faults {
        let mut run = Run::new(1, 3, None);
        run.processes = [0, 1, 2].map(|node| Process::new(node, true, &mut run.records)).into();
        assert!(run.all_progress());
        fault(&mut run);
        assert!(run.all_progress(), "{name}: {:?}", run.waits());
        assert_eq!(run.finish().map(|counts| counts[6]), Ok(1), "{name}: the state is kept");
    }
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
    let (is_mild, nodes) = (seed.is_multiple_of(3), [3, 3, 3, 4, 5][(seed % 5) as usize]);
    let mut run = Run::new(seed, nodes, planted);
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
        // Calls are on their way when the fault strikes.
        (0..3).for_each(|_| run.call());
        let lead = run.rng.duration(Duration::ZERO..Duration::from_millis(2));
        run.run_for(lead);
        run.strike(is_mild);
        let length = *run.rng.pick(&[3, 300, 1500, 2500, 6000]);
        let length = run.rng.duration(Duration::from_millis(length / 3)..Duration::from_millis(length));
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
    fn new(seed: u64, nodes: usize, planted: Option<Planted>) -> Self {
        let repeat =
            format!("FROM={seed} SEEDS=1 cargo test --workspace --test simulator replicated::random");
        let options = Options {
            quorum: Some(votes::Options::default()),
            groups: Vec::new(),
            crash_notifiers: seed.is_multiple_of(2),
            ..Options::default()
        };
        let mut world = World::started(Seed { value: seed, repeat }, NAMES[..nodes].iter().copied(), options);
        let (rng, records) = (world.dice(), Records { planted, ..Records::default() });
        Self {
            world,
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

    fn now(&self) -> Duration {
        self.world.now().since(Instant::ZERO)
    }

    fn start(&mut self, node: usize, is_map: bool) {
        self.processes.push(Process::new(node, is_map, &mut self.records));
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
            let now = self.now();
            if self.is_calling && self.next_call <= now {
                self.call();
                self.next_call = now + self.rng.duration(Duration::ZERO..Duration::from_millis(200));
            }
            let due = |process: &Process| process.wakes_at.max(process.stopped_until);
            while let Some(index) = self.processes.iter().position(|process| due(process) <= now) {
                if let Err(error) = self.processes[index].run(now, &mut self.world, &mut self.records) {
                    // Only force, or a replica that was disconnected, allows for a second state.
                    let is_allowed = self.processes[index].was_disconnected || self.records.forced > 0;
                    if !(matches!(error, Error::StateLost) && is_allowed) {
                        self.failure.get_or_insert(format!("at {now:?}: {error}"));
                    }
                    let (node, is_map) = self.kill(index);
                    self.start(node, is_map);
                }
            }
            let call = self.is_calling.then_some(self.next_call);
            let next = self.processes.iter().map(due).chain(call).fold(end, Duration::min);
            for (client, incoming) in self.world.receive_raw(Instant::ZERO + next) {
                if let Some(process) = self.processes.iter_mut().find(|process| process.owns(client)) {
                    process.receive(incoming);
                }
            }
        }
    }

    fn strike(&mut self, is_mild: bool) {
        let nodes = self.world.nodes().len();
        let (node, index) = (self.rng.index(nodes), self.rng.index(self.processes.len()));
        let pause = self.rng.duration(Duration::from_millis(100)..Duration::from_secs(6));
        let kind = self.rng.index(if is_mild { 6 } else { 14 });
        self.world.tell(|| format!("fault {kind}: node index {node}, process index {index}, {pause:?}"));
        match kind {
            0 | 6 | 7 => {
                self.world.heal();
                let sides = if kind == 0 { 1 << node } else { self.rng.below(1 << nodes) };
                let side =
                    |bit| (0..nodes).filter(move |node| sides >> node & 1 == bit).map(|node| NAMES[node]);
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
            9 => self.world.cut_one_way(NAMES[node], NAMES[(node + 1) % nodes]),
            10 => self.start(node, true),
            11 => {
                (0..nodes)
                    .filter(|_| self.rng.chance(700))
                    .for_each(|node| self.world.stop(node, End::Crashed));
                self.world.start_all();
            }
            12 => self.world.quality(sim::network::Quality { loss: 150, ..self.world.options.quality }),
            _ => self.repair(),
        }
        // A process notices at once that its daemon has ended.
        self.processes.iter_mut().for_each(|process| process.wakes_at = Duration::ZERO);
    }

    fn repair(&mut self) {
        self.world.heal();
        self.world.start_all();
    }

    /// Whether each process completes a call in time.
    fn all_progress(&mut self) -> bool {
        self.processes.iter_mut().for_each(|process| process.successes = 0);
        let mut stuck = 0;
        for _ in 0..240 {
            // A node that was leaving has ended by now.
            self.world.start_all();
            self.run_for(Duration::from_millis(500));
            if self.processes.iter().all(|process| process.successes > 1) {
                return true;
            }
            stuck = if self.waits().contains(&Some(Wait::Replicas)) { stuck + 1 } else { 0 };
            if stuck > 60 {
                break;
            }
        }
        false
    }

    fn waits(&mut self) -> Vec<Option<Wait>> {
        self.processes.iter_mut().map(|process| process.participant().waits_for()).collect()
    }

    fn force(&mut self) {
        self.records.forced += 1;
        let now = self.now();
        let Some(process) =
            self.processes.iter_mut().find(|process| matches!(process.role, Role::Map { .. }))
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
        let reader = self.processes.iter().position(|process| matches!(process.role, Role::Map { .. }));
        for (key, reader) in (0..self.calls / 16 + 3).zip(reader.into_iter().cycle()) {
            let now = self.now();
            self.processes[reader].call(now, &mut self.records, key, KeyCall::Get);
            self.run_for(Duration::from_millis(5));
        }
        while !self.processes.is_empty() {
            self.kill(0);
        }
        let Records { operations, unknown, refused, tenures, losses, forced, .. } = self.records;
        for (index, calls) in operations.values().enumerate() {
            let mut calls = [&calls[..], &unknown].concat();
            // Force keeps an unknown part of the old state.
            if forced > 0 && index + 1 == operations.len() {
                let earlier =
                    operations.values().take(index).flatten().chain(&unknown).map(|call| call.key).max();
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
