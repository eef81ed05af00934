//! Clusters with arbiters, and a randomised run for them.
//!
//! The invariants *one quorate side* and *no quorum in turn* are checked after every turn. Disks of
//! nodes and arbiters hang, are slow or fail, and arbiters lose their records. At the end, all faults stop and
//! the nodes are split once more: exactly the preferred half must then go on, without a gap.

use std::time::Duration;

use ipc::message::{Request, cfg};

use crate::{
    history::End,
    network::Quality,
    schedule::Action,
    world::{ArbiterDisk, ArbiterMachines, Options, Seed, Timing, World},
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// So many nodes with these arbiters and short timeouts. Clocks drift by up to 0.7 %.
pub fn options(nodes: usize, arbiters: &[usize]) -> Options {
    let device = votes::DeviceOptions {
        votes: Some(1),
        ..Default::default()
    };
    Options {
        timing: Timing::fast(nodes),
        quorum: Some(votes::Options {
            device: Some(device),
            ..Default::default()
        }),
        arbiters: arbiters.to_vec(),
        crash_notifiers: true,
        drift: 7_000,
        ..Options::default()
    }
}

/// A cluster that has quorum, and whose arbiters are ready to vote.
pub fn cluster(seed: Seed, nodes: usize, options: Options) -> World {
    let mut world = World::with_options(seed, NAMES[..nodes].iter().copied(), options);
    (0..ArbiterMachines::COUNT).for_each(|arbiter| world.start_arbiter(arbiter));
    world.start_all();
    world.run_for(world.options.timing.scale(Duration::from_secs(6)));
    world.run_until_quorate(&NAMES[..nodes], Duration::from_secs(10));
    world
}

/// Cuts the path between a node and an arbiter.
pub fn cut_arbiter(world: &mut World, node: usize, arbiter: usize) {
    world
        .arbiters
        .network
        .cut(node, ArbiterMachines::end(arbiter));
    world
        .arbiters
        .network
        .cut(ArbiterMachines::end(arbiter), node);
}

/// Runs until only the `survivors` have quorum, in a view of their own. Returns how long that took.
///
/// # Panics
/// If one of them is without quorum meanwhile.
pub fn fail_over(world: &mut World, survivors: &[&str]) -> Duration {
    let before = world.quorate_in(world.index(survivors[0]));
    let start = world.now();
    loop {
        let views: Vec<_> = survivors
            .iter()
            .map(|name| world.quorate_in(world.index(name)))
            .collect();
        let took = world.now().since(start);
        assert!(
            views.iter().all(Option::is_some),
            "no gap: {survivors:?} have {views:?} after {took:?}"
        );
        if views.iter().all(|view| *view != before) {
            world.run_until_quorate(survivors, Duration::from_millis(10));
            return took;
        }
        assert!(
            took < Duration::from_secs(20),
            "failover: {survivors:?} have no new view"
        );
        world.run_for(Duration::from_millis(2));
    }
}

/// One randomised run.
///
/// # Panics
/// If an invariant is violated.
pub fn run(seed: Seed) {
    let value = seed.value;
    let nodes = [2, 2, 4, 2, 3][(value % 5) as usize];
    let lists: [&[usize]; 4] = [&[0], &[0, 1, 2], &[3], &[1, 2, 3]];
    let mut options = options(nodes, lists[(value / 5 % 2) as usize]);
    let timing = Timing::shipped_for(value, nodes).unwrap_or(options.timing);
    options.timing = timing;
    let scaled = |ms| timing.scale(Duration::from_millis(ms));
    if nodes == 3 {
        // Any single node can win.
        options
            .quorum
            .iter_mut()
            .flat_map(|quorum| &mut quorum.device)
            .for_each(|device| device.votes = Some(2));
    }
    let mut world = cluster(seed, nodes, options);
    world.arbiters.last_quorate = Some(vec![1]);
    let mut dice = world.dice();
    for _ in 0..14 {
        let (node, other, arbiter) = (
            dice.index(nodes),
            dice.index(nodes),
            dice.index(ArbiterMachines::COUNT),
        );
        let arbiter = if dice.chance(500) {
            world.options.arbiters[0]
        } else {
            arbiter
        };
        let is_up = world.nodes()[node].executive.is_some();
        match dice.index(20) {
            0..=2 => {
                let (left, right): (Vec<_>, Vec<_>) = NAMES[..nodes]
                    .iter()
                    .copied()
                    .partition(|name| [NAMES[node], NAMES[other % 2]].contains(name));
                let (left, right) = if right.is_empty() {
                    left.split_at(1)
                } else {
                    (&left[..], &right[..])
                };
                world.cut(left.iter().copied(), right.iter().copied());
            }
            3 => world.cut_one_way(NAMES[node], NAMES[(node + 1) % nodes]),
            4 | 5 => world.heal(),
            6 | 7 => cut_arbiter(&mut world, node, arbiter),
            8 => {
                let delay = dice.duration(Duration::ZERO..Duration::from_millis(300));
                let reorder_delay = dice.duration(Duration::from_millis(1)..Duration::from_secs(6));
                let loss = [0, 100, 500][dice.index(3)];
                let quality = Quality {
                    delay,
                    loss,
                    duplicate: 100,
                    reorder: 200,
                    reorder_delay,
                    ..Quality::default()
                };
                world.arbiters.network.heal(quality);
            }
            9 | 10 => world.start_arbiter(arbiter),
            11 => world.stop_arbiter(arbiter),
            12 => world.pause_node(node, dice.duration(Duration::ZERO..scaled(7_000))),
            13 => {
                // Nodes that restart later have the new file, too.
                world.options.arbiters = lists[dice.index(lists.len())].to_vec();
                if is_up {
                    world.operate(NAMES[node], Request::Cfg(cfg::Request::ReloadConfig));
                }
            }
            14 => world.hang_disk(NAMES[node]),
            15 => world.apply(Action::DiskTakes {
                node,
                least: Duration::from_millis(50),
                most: Duration::from_secs(2),
            }),
            16 => {
                let disk = &mut world.arbiters.disks[arbiter];
                disk.delay = Duration::from_millis([0, 200, 3_000, 9_000][dice.index(4)]);
                disk.fails = dice.chance(250);
            }
            17 => {
                world.stop_arbiter(arbiter);
                world.arbiters.disks[arbiter] = ArbiterDisk::default();
                world.start_arbiter(arbiter);
            }
            _ => {
                world.set_powered(node, dice.chance(500));
                world.stop(node, End::Crashed);
                world.run_for(dice.duration(Duration::ZERO..Duration::from_secs(2)));
                world.set_powered(node, true);
                world.start(node);
            }
        }
        let longest = [300, 2_000, 7_000][dice.index(3)];
        world.run_for(dice.duration(Duration::ZERO..scaled(longest)));
    }
    world.check_invariants();

    world.fix_disks();
    world.end_faults();
    world.heal();
    world.arbiters.network.heal(Quality::default());
    for disk in &mut world.arbiters.disks {
        disk.delay = Duration::ZERO;
        disk.fails = false;
    }
    (0..ArbiterMachines::COUNT).for_each(|arbiter| world.start_arbiter(arbiter));
    // The last fault may be about to break the ring. A node that it evicts would miss the reload.
    world.run_for(scaled(2_000));
    world.run_until_quorate(&NAMES[..nodes], Duration::from_secs(120));
    world.run_until_operational();
    world.run_for(Duration::from_secs(1));
    world.operate("a", Request::Cfg(cfg::Request::ReloadConfig));
    world.run_for(scaled(11_000));
    let (left, right) = NAMES[..nodes].split_at(nodes.div_ceil(2));
    world.cut(left.iter().copied(), right.iter().copied());
    fail_over(&mut world, left);
    world.check_invariants();
}
