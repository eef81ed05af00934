//! Locks and the registry under faults, as clients see them.
//!
//! The whole history of each lock goes to the external checker. A client whose node has quorum must
//! make progress, also while a fault lasts. Runs with right clocks also draw force, lost disks and
//! restores. The others show that nothing else depends on a clock.

pub mod clocks;
mod disasters;
mod process;
mod queues;
mod voters;

use std::time::Duration;

use api::{ClaimKind, ClaimQuery};
use services::executive::{CommandId, OrderedClaim};

pub use self::process::Process;
use self::queues::QueueWatch;
use crate::{
    arbitration::{self, cut_arbiter},
    files::ConfigFile,
    history::End,
    network::Quality,
    node::WallClock,
    rng::Rng,
    world::{ArbiterMachines, Options, Seed, Timing, World},
};

/// Where the votes come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    /// One vote for each node.
    Fixed,
    /// The same with `two_node`.
    TwoNode,
    /// Most seeds have one arbiter, and some have three.
    Arbiter,
    /// `last_man_standing`, with a window of two seconds.
    Shrinking,
    /// Nodes are added and removed.
    Changing,
}

/// What the wall clocks of a run show.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Clocks {
    /// The true time, within 20 ms.
    Right,
    /// Each fault sets one of them, by up to a day or back to 1970.
    Wrong,
    /// Always 1970.
    Unset,
}

const CLOCK_ERROR: Duration = Duration::from_millis(20);

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const LOCKS: [&str; 2] = ["x", "y"];

/// A cluster with clients.
pub struct Run {
    /// The cluster.
    pub world: World,
    /// The clients.
    pub processes: Vec<Process>,
    /// How often it was forced or restored, or has lost a disk.
    pub disasters: usize,
    /// One for each of [`LOCKS`].
    queues: [QueueWatch; 2],
    /// The first fault in the order of waiters.
    disorder: Option<String>,
    shape: Shape,
    /// Additions without an outcome: the command, its node, the new node, and the file.
    joining: Vec<(CommandId, usize, usize, ConfigFile)>,
    rng: Rng,
}

/// Plays one seed.
///
/// # Errors
/// What was wrong.
pub fn play(seed: u64, clocks: Clocks) -> Result<Run, String> {
    let (shape, sizes) = match seed % 7 {
        0 | 1 => (Shape::Fixed, [3, 3, 2, 4, 5]),
        2 => (Shape::Shrinking, [3, 4, 5, 4, 5]),
        3 | 4 => (Shape::Arbiter, [2, 2, 4, 4, 2]),
        5 => (Shape::TwoNode, [2; 5]),
        _ => (Shape::Changing, [3, 3, 3, 4, 3]),
    };
    let nodes = sizes[(seed % 5) as usize];
    let mut run = Run::with_timing(seed, shape, nodes, Timing::shipped_for(seed, nodes));
    if clocks == Clocks::Right {
        run.set_clocks_right();
    }
    for index in 0..nodes + run.rng.index(4) {
        let name = *run.rng.pick(&["x", "x", "y"]);
        let timeout_ms = *run.rng.pick(&[1_000, 2_500, 8_000]);
        let work = Duration::from_millis(*run.rng.pick(&[30, 300, 3_000, 6_000]));
        run.processes
            .push(Process::new(index % nodes, name, timeout_ms, work));
    }
    run.run_for(Duration::from_secs(3));
    for round in 0..10 {
        if shape == Shape::Changing && round % 2 == 0 {
            let node = run.rng.index(NAMES.len());
            run.propose(node);
            run.run_a_while();
        }
        match clocks {
            Clocks::Right if shape != Shape::Changing && run.rng.chance(150) => {
                run.disasters += 1;
                run.strike_disaster()?;
            }
            Clocks::Wrong => run.strike_clock(),
            _ => {}
        }
        run.strike();
        run.run_a_while();
        if round % 5 == 4 {
            run.check_progress_with_quorum()?;
        }
    }
    run.check_recovery()?;
    run.check_histories()?;
    Ok(run)
}

/// The holder's daemon crashes and starts every 2.5 s.
///
/// # Panics
/// If the waiter on another node does not get the lock after one session timeout.
pub fn crash_loop() {
    for (shape, nodes) in [(Shape::Fixed, 3), (Shape::Fixed, 2), (Shape::Arbiter, 2)] {
        let mut run = Run::new(0, shape, nodes);
        for node in [0, 1] {
            run.processes
                .push(Process::new(node, "x", 8_000, Duration::from_secs(1_000)));
            run.run_for(Duration::from_secs(8));
        }
        for _ in 0..4 {
            run.world.stop(0, End::Crashed);
            run.run_for(Duration::from_millis(100));
            run.world.start(0);
            run.run_for(Duration::from_millis(2_400));
        }
        assert_eq!(
            run.grants(),
            [1, 1],
            "progress: {shape:?} with {nodes} nodes"
        );
        assert_eq!(run.check_histories(), Ok(()));
    }
}

/// A node can still receive, but not send, when one of its clients claims a free lock.
///
/// # Panics
/// If that client gets the lock, which the other nodes would hand out again.
pub fn unheard_claim() {
    let forever = Duration::from_secs(1_000);
    // The claim is sequenced only if the token rests at that node, which depends on the seed.
    for (seed, (mute, name)) in (0..18).zip(NAMES[..3].iter().enumerate().cycle()) {
        let other = (mute + 1) % 3;
        let mut run = Run::new(seed, Shape::Fixed, 3);
        // This reserves tokens, so that the next grant needs no further message.
        run.processes.push(Process::new(other, "y", 8_000, forever));
        run.run_for(Duration::from_secs(8));
        for node in (0..3).filter(|node| *node != mute) {
            run.world.cut_one_way(name, NAMES[node]);
        }
        for node in [mute, other] {
            run.processes.push(Process::new(node, "x", 8_000, forever));
            run.run_for(Duration::from_secs(3));
        }
        run.run_for(Duration::from_secs(8));
        assert_eq!(run.check_histories(), Ok(()), "locks");
        assert_eq!(run.grants(), [1, 0, 1], "locks");
    }
}

/// Two of five nodes are split off just before one of them releases a lock for which the other waits.
///
/// # Panics
/// If the waiter gets the lock, because the majority knows only the former holder.
pub fn unheard_release() {
    let forever = Duration::from_secs(1_000);
    // The release is sequenced only if the token rests in the minority at that moment.
    for seed in 0..4 {
        let mut run = Run::new(seed, Shape::Fixed, 5);
        let work = Duration::from_millis(2_000 + 45 * seed);
        run.run_for(Duration::from_secs(8));
        run.processes.push(Process::new(1, "x", 1_000, work));
        run.run_until(forever, |run| run.grants() == [1]);
        run.processes.push(Process::new(0, "x", 8_000, forever));
        run.run_for(work - Duration::from_millis(20));
        run.world
            .cut(NAMES[..2].iter().copied(), NAMES[2..5].iter().copied());
        run.processes.push(Process::new(2, "x", 8_000, forever));
        run.run_for(Duration::from_secs(14));
        assert_eq!(run.check_histories(), Ok(()), "locks");
        assert_eq!(run.grants(), [1, 0, 1], "locks");
    }
}

/// All disks hang while a new ring reserves tokens, and then all nodes lose power.
///
/// # Panics
/// If a token is issued twice.
pub fn lost_reservation() {
    // A write that hangs may still reach the disk in the crash, depending on the seed.
    for seed in 0..8 {
        let mut run = Run::new(seed, Shape::Fixed, 3);
        let work = Duration::from_millis(100);
        run.processes.push(Process::new(0, "x", 1_000, work));
        run.run_for(Duration::from_secs(4));
        for name in &NAMES[..3] {
            run.world.hang_disk(name);
        }
        run.world.stop(2, End::Crashed);
        run.run_for(Duration::from_secs(4));
        (0..3).for_each(|node| run.world.power_off(node));
        run.world.fix_disks();
        let result = run.check_recovery().and(run.check_histories());
        assert_eq!(result, Ok(()), "locks: seed {seed}");
    }
}

impl Run {
    /// A cluster that has just started, without clients.
    pub fn new(seed: u64, shape: Shape, nodes: usize) -> Self {
        Self::with_timing(seed, shape, nodes, None)
    }

    /// The same. Without `shipped` timeouts, it has short ones.
    fn with_timing(seed: u64, shape: Shape, nodes: usize, shipped: Option<Timing>) -> Self {
        let timing = shipped.unwrap_or_default();
        let repeat = format!(
            "FROM={seed} SEEDS=1 cargo test --profile gate --workspace --test simulator sessions::random"
        );
        let options = Options {
            quorum: Some(votes::Options {
                two_node: shape == Shape::TwoNode,
                last_man_standing: shape == Shape::Shrinking,
                last_man_standing_window: Some(Duration::from_secs(2)),
                ..votes::Options::default()
            }),
            timing,
            groups: Vec::new(),
            crash_notifiers: seed.is_multiple_of(2),
            ..Options::default()
        };
        let seed = Seed {
            value: seed,
            repeat,
        };
        let mut world = match shape {
            Shape::Fixed | Shape::TwoNode | Shape::Shrinking => {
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
                    timing,
                    ..arbitration::options(nodes, arbiters)
                };
                arbitration::cluster(seed, nodes, options)
            }
            Shape::Changing => {
                let mut file = crate::administration::Plan::of(nodes, &[]).file;
                if shipped.is_some() {
                    file.token_tenths = 0;
                }
                voters::cluster(seed, file, options)
            }
        };
        // While the disks last, tokens must grow without the help of a clock.
        for node in 0..world.nodes().len() {
            world.set_wall_clock(node, WallClock::Unset);
        }
        let rng = world.dice();
        Self {
            world,
            processes: Vec::new(),
            disasters: 0,
            queues: Default::default(),
            disorder: None,
            shape,
            joining: Vec::new(),
            rng,
        }
    }

    /// Runs the cluster and its clients.
    pub fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// The same until `is_done`, which is asked whenever a client has run. Returns the time taken.
    pub fn run_until(
        &mut self,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.world.now();
        while self.world.now() < start + limit {
            self.join_added();
            for index in 0..self.processes.len() {
                if self.processes[index].wakes_at() <= self.world.now() {
                    self.observe_queue(index);
                    self.processes[index].run(&mut self.world);
                }
            }
            if is_done(self) {
                return Some(self.world.now().since(start));
            }
            let next = self
                .processes
                .iter()
                .map(Process::wakes_at)
                .fold(start + limit, Ord::min);
            for (session, event) in self.world.session_events(next) {
                self.processes
                    .iter_mut()
                    .for_each(|process| process.receive(session, &event));
            }
        }
        None
    }

    /// Judges the queue of a client's lock, as its node lists it.
    fn observe_queue(&mut self, index: usize) {
        let Process { node, name, .. } = self.processes[index];
        let Some(list) = self.world.claims(node) else {
            return;
        };
        let query = ClaimQuery {
            kind: Some(ClaimKind::Lock),
            name: Some(name.to_owned()),
            ..ClaimQuery::default()
        };
        let claims = list
            .claims
            .iter()
            .filter(|claim| claim.matches(&query))
            .map(OrderedClaim::describe);
        let lock = LOCKS
            .iter()
            .position(|lock| *lock == name)
            .expect("a known lock");
        if let Err(story) =
            self.queues[lock].observe(self.world.now(), &self.world.nodes()[node], claims)
        {
            self.disorder.get_or_insert(story);
        }
    }

    fn set_clocks_right(&mut self) {
        for node in 0..self.world.nodes().len() {
            // Tickets can be a few microseconds ahead of the clocks.
            let error = self.rng.duration(Duration::ZERO..CLOCK_ERROR * 9 / 10);
            self.world.set_wall_clock(node, WallClock::Ahead(error));
        }
        for queue in &mut self.queues {
            queue.order.clock_error = CLOCK_ERROR.as_nanos().try_into().ok();
        }
    }

    fn strike_clock(&mut self) {
        let node = self.rng.index(self.world.nodes().len());
        let error = Duration::from_secs(self.rng.below(86_400));
        let clock = *self.rng.pick(&[WallClock::Unset, WallClock::Ahead(error)]);
        self.world.set_wall_clock(node, clock);
    }

    fn run_a_while(&mut self) {
        let longest = Duration::from_millis(*self.rng.pick(&[3, 300, 1500, 2500, 9000]));
        let time = self.rng.duration(longest / 3..longest);
        // The waits around the peer timeout follow it.
        let time = if (1..3).contains(&longest.as_secs()) {
            self.world.options.timing.scale(time)
        } else {
            time
        };
        self.run_for(time);
    }

    /// How often each client has had its lock.
    pub fn grants(&self) -> Vec<usize> {
        self.processes
            .iter()
            .map(|process| process.tenures.len())
            .collect()
    }

    fn strike(&mut self) {
        let nodes = self.world.nodes().len();
        let index = self.rng.index(self.processes.len());
        let mut node = self.rng.index(nodes);
        if self.rng.chance(400) {
            // In the very moment in which a client there gets its lock.
            node = self.processes[index].node;
            let before = self.grants()[index];
            self.run_until(Duration::from_secs(3), |run| {
                run.processes[index].tenures.len() > before
            });
        }
        if self.shape == Shape::Arbiter {
            self.strike_arbiter(node);
        }
        let pause = self.rng.duration(
            Duration::from_millis(100)
                ..Duration::from_secs(8) + self.world.options.timing.peer_timeout,
        );
        let kind = self.rng.index(17);
        self.world
            .tell(|| format!("fault {kind}: node index {node}, client {index}, {pause:?}"));
        match kind {
            0..=3 => {
                self.world.heal();
                let sides = if kind < 2 {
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
            4 => self.world.stop(node, End::Crashed),
            5 => self.world.pause_node(node, pause),
            6 => self.world.leave_node(node),
            7 => self.processes[index].kill(&mut self.world),
            8 => self.processes[index].frozen_until = self.world.now() + pause,
            9 => {
                // The node still gets the token once, so it orders what no other node receives.
                for process in self.processes.iter_mut().filter(|it| it.node == node) {
                    process.kill(&mut self.world);
                }
                for other in (0..nodes).filter(|other| *other != node) {
                    self.world.cut_one_way(NAMES[node], NAMES[other]);
                }
            }
            10 | 11 => {
                for node in (0..nodes).filter(|_| self.rng.chance(700)) {
                    self.world.stop(node, End::Crashed);
                }
                self.start_daemons();
            }
            12 => self.world.quality(Quality {
                loss: 150,
                ..self.world.options.quality
            }),
            13 => self.world.power_off(node),
            14 => self.start_daemons(),
            _ => self.repair(),
        }
    }

    fn strike_arbiter(&mut self, node: usize) {
        let arbiter = *self.rng.pick(&self.world.options.arbiters);
        match self.rng.index(10) {
            0 => cut_arbiter(&mut self.world, node, arbiter),
            1 => self.world.stop_arbiter(arbiter),
            2 | 3 => self.world.start_arbiter(arbiter),
            4 => self.world.arbiters.network.heal(Quality::default()),
            _ => {}
        }
    }

    /// Ends all faults.
    pub fn repair(&mut self) {
        self.world.heal();
        self.start_daemons();
        if self.shape == Shape::Arbiter {
            self.world.arbiters.network.heal(Quality::default());
            (0..ArbiterMachines::COUNT).for_each(|arbiter| self.world.start_arbiter(arbiter));
        }
    }

    /// Starts the daemons that do not run.
    pub fn start_daemons(&mut self) {
        if self.shape == Shape::Changing {
            (0..NAMES.len()).for_each(|node| self.world.boot(node));
        } else {
            (0..self.world.nodes().len()).for_each(|node| self.world.set_powered(node, true));
            self.world.start_all();
        }
    }

    /// Why a node grants no lock; empty if it does.
    pub fn obstacle(&mut self, node: usize) -> String {
        let obstacle = self.world.claims(node).and_then(|list| list.obstacle);
        obstacle.map(|error| error.message).unwrap_or_default()
    }

    /// Each client whose node keeps quorum gets its lock. The exception is one node with `two_node`,
    /// if the other may have served without it, and if the error names the way out.
    fn check_progress_with_quorum(&mut self) -> Result<(), String> {
        let before = self.grants();
        let mut awaited: Vec<usize> = (0..before.len()).collect();
        for _ in 0..400 {
            awaited.retain(|&index| {
                let node = self.processes[index].node;
                let view = self.world.nodes()[node].quorate_view.as_ref();
                let is_half = self.shape == Shape::TwoNode
                    && view
                        .is_some_and(|(_, members)| 2 * members.len() == self.world.nodes().len());
                let is_excused = is_half && self.obstacle(node).contains("quorum force");
                self.world.quorate_in(node).is_some()
                    && !is_excused
                    && self.grants()[index] == before[index]
            });
            if awaited.is_empty() {
                return Ok(());
            }
            self.run_for(Duration::from_millis(250));
        }
        let node = self.processes[awaited[0]].node;
        Err(format!(
            "progress: the clients {awaited:?} starve: {:?}",
            self.world.claims(node)
        ))
    }

    /// After the faults, each client gets its lock, and each node lists one entry for each client.
    ///
    /// # Errors
    /// That does not happen.
    pub fn check_recovery(&mut self) -> Result<(), String> {
        self.repair();
        self.processes
            .iter_mut()
            .for_each(|process| process.work = Duration::from_millis(100));
        let before = self.grants();
        for round in 0..240 {
            // A node that was leaving has ended by now.
            self.start_daemons();
            self.finish_changes();
            if round == 120 {
                self.clear_obstacles();
            }
            self.run_for(Duration::from_millis(500));
            let all_served = self
                .grants()
                .iter()
                .zip(&before)
                .all(|(after, before)| after > before);
            if all_served
                && (0..before.len())
                    .all(|index| self.entries(self.processes[index].node) == before.len())
            {
                return Ok(());
            }
        }
        let claims = self.world.claims(self.processes[0].node);
        Err(format!(
            "progress: from {before:?} to {:?} grants: {claims:?}",
            self.grants()
        ))
    }

    /// The number of registry entries that a node lists.
    pub fn entries(&mut self, node: usize) -> usize {
        let claims = self.world.claims(node).unwrap_or_default().claims;
        claims
            .iter()
            .filter(|claim| claim.describe().kind == ClaimKind::Entry)
            .count()
    }

    /// Gives the history of each lock to the checker.
    ///
    /// # Errors
    /// Two holders overlap, a token does not grow, or waiters were out of order.
    pub fn check_histories(&self) -> Result<(), String> {
        for name in LOCKS {
            let holders = self.processes.iter().filter(|process| process.name == name);
            let tenures: Vec<_> = holders
                .flat_map(|process| process.tenures.clone())
                .collect();
            histories::check_lock(&tenures)?;
        }
        self.disorder.clone().map_or(Ok(()), Err)
    }
}
