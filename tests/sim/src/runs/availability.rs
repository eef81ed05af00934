//! Measures how much quorum the healthy nodes have while one node or one link has a long-lasting
//! fault, and which notifications they send when a node is lost.
//!
//! Clusters run in virtual time with the daemon's default settings. The nodes are sampled every few
//! milliseconds: the answer to a client that polls, and the last notification to a subscribed
//! client.

use std::time::Duration;

use protocol::{Instant, ring::Guarantee};

use crate::{
    history::End,
    invariants,
    network::Quality,
    schedule::Degradation,
    world::{Options, Seed, Timing, World, matrix::NAMES},
};

/// One node or one link with a long-lasting fault.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The number of nodes.
    pub nodes: usize,
    /// The fault.
    pub degradation: Degradation,
    /// Index of the faulty node. For a link: index of its first node.
    pub degraded: usize,
    /// The duration of the fault and of the trial.
    pub duration: Duration,
}

/// The share of time in which a condition held.
#[derive(Clone, Copy, Debug, Default)]
pub struct Share {
    /// The whole time.
    pub all: Duration,
    /// The time in which the condition did not hold.
    pub without: Duration,
    /// The longest such time without a break.
    pub gap_max: Duration,
    gap: Duration,
}

impl Share {
    /// Adds a sample: the condition held, or did not hold, for `step`.
    pub fn look(&mut self, has: bool, step: Duration) {
        self.all += step;
        if has {
            self.gap = Duration::ZERO;
        } else {
            self.without += step;
            self.gap += step;
            self.gap_max = self.gap_max.max(self.gap);
        }
    }

    /// The share in which the condition held, in per cent.
    pub fn percent(&self) -> f64 {
        if self.all.is_zero() {
            return 100.0;
        }
        100.0 - 100.0 * self.without.as_secs_f64() / self.all.as_secs_f64()
    }
}

/// The results of a trial.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// The share in which the healthy nodes answered "quorate" to clients that poll.
    pub asked: Share,
    /// The share in which "quorate" was the last notification to subscribed clients.
    pub heard: Share,
    /// Violated properties.
    pub broken: Vec<String>,
}

impl Trial {
    /// Runs the trial with these timeouts.
    pub fn run(&self, seed: Seed, timing: Timing) -> Figures {
        let crash_notifiers = self.degradation.is_of_the_disk();
        let mut world = calm_cluster_with(
            seed,
            self.nodes,
            Options {
                timing,
                crash_notifiers,
                ..Options::default()
            },
        );
        let mut dice = world.dice();
        world.plan(
            self.degradation
                .draw(&mut dice, self.degraded, self.nodes, self.duration),
        );
        let healthy: Vec<usize> = (0..self.nodes)
            .filter(|node| self.is_healthy(*node))
            .collect();
        let start = world.now();
        let mut figures = Figures::default();
        let mut round = 0;
        let mut restarted = vec![None; self.nodes];
        while world.now().since(start) < self.duration {
            if round % MESSAGE_STEPS == 0 {
                let node = healthy[round / MESSAGE_STEPS % healthy.len()];
                world.sends(NAMES[node], 1, 64, Guarantee::Agreed);
            }
            if self.degradation.is_of_the_disk() {
                self.restart_another(&mut world, round, &healthy, &mut restarted);
            }
            world.run_for(STEP);
            round += 1;
            self.look(&world, &healthy, &restarted, &mut figures);
        }
        figures.broken = invariants::check(&world.history)
            .iter()
            .map(ToString::to_string)
            .collect();
        figures
    }

    /// Both nodes of a faulty link are healthy.
    fn is_healthy(&self, node: usize) -> bool {
        node != self.degraded || matches!(self.degradation, Degradation::Link(_))
    }

    /// A faulty disk shows only when rings are formed, so one healthy node after the other crashes
    /// and starts again.
    fn restart_another(
        &self,
        world: &mut World,
        round: usize,
        healthy: &[usize],
        restarted: &mut [Option<Instant>],
    ) {
        let victim = healthy[round / RESTART_STEPS % healthy.len()];
        match round % RESTART_STEPS {
            RESTART_AT => world.crash(NAMES[victim]),
            BACK_AT => {
                world.restart(NAMES[victim]);
                restarted[victim] = Some(world.now());
            }
            _ => {}
        }
    }

    fn look(
        &self,
        world: &World,
        healthy: &[usize],
        restarted: &[Option<Instant>],
        figures: &mut Figures,
    ) {
        let settled = |node: usize| {
            let back = restarted[node].is_none_or(|at| world.now().since(at) >= RETURN_MAX);
            world.nodes()[node].is_up() && back
        };
        let could: Vec<usize> = healthy
            .iter()
            .copied()
            .filter(|node| settled(*node))
            .collect();
        let majority = self.nodes / 2 + 1;
        if could.len() < majority {
            return;
        }
        // The ring may exclude one of the two nodes of a faulty link.
        let needed = if matches!(self.degradation, Degradation::Link(_)) {
            majority
        } else {
            could.len()
        };
        let count = |has: &dyn Fn(usize) -> bool| could.iter().filter(|node| has(**node)).count();
        figures.asked.look(
            count(&|node| world.quorate_in(node).is_some()) >= needed,
            STEP,
        );
        figures.heard.look(
            count(&|node| world.nodes()[node].quorate_view.is_some()) >= needed,
            STEP,
        );
    }
}

/// The way in which a node is lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Going {
    /// Its process ends, and its crash notice is sent.
    Crash,
    /// The whole machine fails and answers nothing.
    Silence,
    /// Both directions are cut.
    Cut,
    /// Its datagrams do not arrive at the others.
    Mute,
    /// The others' datagrams do not arrive at it.
    Deaf,
    /// It leaves gracefully.
    Leave,
}

/// All ways in which a node can be lost.
pub const GOINGS: [Going; 6] = [
    Going::Crash,
    Going::Silence,
    Going::Cut,
    Going::Mute,
    Going::Deaf,
    Going::Leave,
];

/// How often quorum was denied on the nodes that stayed together while another node was lost and
/// returned.
#[derive(Clone, Copy, Debug, Default)]
pub struct Denials {
    /// The number of lost nodes.
    pub events: usize,
    /// How often a node began to answer "not quorate" to clients that poll.
    pub asked: usize,
    /// The longest time of such answers without a break.
    pub asked_max: Duration,
    /// How often a node notified subscribed clients of the loss of quorum.
    pub heard: usize,
    /// Events after which a node did not report the ring without the lost node, or the complete
    /// ring after its return.
    pub not_noticed: usize,
}

/// One node after the other is lost and returns, `events` times in all. The other nodes stay
/// together.
pub fn deny(seed: Seed, nodes: usize, going: Going, events: usize) -> Denials {
    let is_alive = going != Going::Silence;
    let mut world = calm_cluster(
        seed,
        nodes,
        Options {
            closed_ports: is_alive,
            crash_notifiers: is_alive,
            ..Options::default()
        },
    );
    let mut denials = Denials::default();
    for event in 0..events {
        // The lowest, the highest, and others between them.
        let victim = (event * (nodes - 1)) % nodes;
        denials.events += 1;
        world.run_for(Duration::from_millis(37 * event as u64 % 300));
        let stayed: Vec<usize> = (0..nodes).filter(|node| *node != victim).collect();
        let before: u32 = stayed
            .iter()
            .map(|node| world.nodes()[*node].quorum_losses)
            .sum();
        go(&mut world, victim, going);
        let mut gaps = vec![Duration::ZERO; nodes];
        let bound = world.options.timing.settle_max() * 2;
        let gone = |world: &World| {
            stayed
                .iter()
                .all(|node| ring_size(world, *node) == nodes - 1)
        };
        let whole = |world: &World| (0..nodes).all(|node| ring_size(world, node) == nodes);
        let mut noticed = watch(&mut world, &stayed, bound, &mut gaps, &mut denials, gone);
        come_back(&mut world, victim);
        noticed &= watch(&mut world, &stayed, bound, &mut gaps, &mut denials, whole);
        denials.not_noticed += usize::from(!noticed);
        let after: u32 = stayed
            .iter()
            .map(|node| world.nodes()[*node].quorum_losses)
            .sum();
        denials.heard += (after - before) as usize;
    }
    denials
}

fn go(world: &mut World, victim: usize, going: Going) {
    let others = (0..world.nodes().len()).filter(|node| *node != victim);
    match going {
        Going::Crash | Going::Silence => world.stop(victim, End::Crashed),
        Going::Leave => world.leave_node(victim),
        Going::Cut | Going::Mute | Going::Deaf => {
            for other in others {
                if going != Going::Deaf {
                    world.network().cut(victim, other);
                }
                if going != Going::Mute {
                    world.network().cut(other, victim);
                }
            }
        }
    }
}

fn come_back(world: &mut World, victim: usize) {
    world.heal();
    if world.nodes()[victim].executive.is_none() {
        world.start(victim);
    }
}

/// Runs until `until` has held for the length of a lease, or `bound` is over. Returns whether it
/// has.
fn watch(
    world: &mut World,
    stayed: &[usize],
    bound: Duration,
    gaps: &mut [Duration],
    denials: &mut Denials,
    until: impl Fn(&World) -> bool,
) -> bool {
    let (start, mut since) = (world.now(), None);
    let lease = world.options.timing.token_timeout * 2;
    while world.now().since(start) < bound {
        world.run_for(STEP);
        for &node in stayed {
            if world.quorate_in(node).is_some() {
                gaps[node] = Duration::ZERO;
                continue;
            }
            denials.asked += usize::from(gaps[node].is_zero());
            gaps[node] += STEP;
            denials.asked_max = denials.asked_max.max(gaps[node]);
        }
        if !until(world) {
            since = None;
        } else if world.now().since(*since.get_or_insert(world.now())) >= lease {
            return true;
        }
    }
    false
}

/// The number of members in the last ring that a node's clients were notified of.
fn ring_size(world: &World, node: usize) -> usize {
    let watcher = world.clients().find(|client| {
        client.watcher && client.node == node && client.state != crate::client::State::Gone
    });
    watcher
        .and_then(|client| client.ring.as_ref())
        .map_or(0, |(_, members)| members.len())
}

/// An idle quorate cluster, with short timeouts and the options of `more`.
pub fn calm_cluster(seed: Seed, nodes: usize, more: Options) -> World {
    calm_cluster_with(
        seed,
        nodes,
        Options {
            timing: Timing::fast(nodes),
            ..more
        },
    )
}

fn calm_cluster_with(seed: Seed, nodes: usize, more: Options) -> World {
    let quality = Quality {
        delay: Duration::from_micros(100),
        jitter: Duration::from_micros(10),
        ..Quality::default()
    };
    let options = Options {
        quality,
        accelerated: false,
        quorum: Some(votes::Options::default()),
        ..more
    };
    let names = NAMES.get(..nodes).expect("no more nodes than names");
    let mut world = World::started(seed, names.iter().copied(), options);
    world.run_until_operational();
    let bound = world.options.timing.settle_max();
    world.run_until_quorate(names, bound);
    world.run_for(world.options.timing.token_timeout * 2);
    world
}

/// The sampling interval.
const STEP: Duration = Duration::from_millis(5);
/// Steps between two small messages: 100 ms.
const MESSAGE_STEPS: usize = 20;
/// Steps between two restarts of a healthy node while a disk is faulty: 12 s.
const RESTART_STEPS: usize = 2400;
/// The step of this cycle in which the node crashes.
const RESTART_AT: usize = 400;
/// The step in which it starts again, one second later.
const BACK_AT: usize = 600;
/// A healthy node that starts must be in the others' ring within this time.
const RETURN_MAX: Duration = Duration::from_secs(2);
