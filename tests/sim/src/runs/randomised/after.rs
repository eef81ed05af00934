//! What a run does after it has healed and settled. Some errors show only when no fault is active.

use std::time::Duration;

use crate::{
    history::End,
    liveness::Failed,
    workload::{Sizes, Workload},
    world::World,
};

/// Clients send again, frequently and without a pause, and old datagrams are replayed. No ring may
/// change meanwhile; `world/health_checks.rs` checks that. The packet numbers of links may exceed
/// the replay window in this phase. Small clusters on a fast network reach that if their token is
/// never held.
pub(super) fn work_on(world: &mut World, workload: Workload) -> Result<(), Failed> {
    world.history.settled = false;
    if world.nodes().len() <= FEW_NODES {
        world.options.quality.delay = Duration::from_micros(50);
        world.options.quality.jitter = Duration::from_micros(5);
        // Only datagrams that were overtaken are looked up in the window.
        (
            world.options.quality.reorder,
            world.options.quality.reorder_delay,
        ) = (10, Duration::from_millis(1));
        world.heal();
    }
    let every = Duration::from_millis(1)..Duration::from_millis(10);
    world.all_send(&Workload {
        every,
        sizes: Sizes::Small,
        leaves: 0,
        dies: 0,
        ..workload
    });
    for _ in 0..WORK_STEPS {
        world.run_for(WORK_STEP);
        world.replay();
    }
    world.try_finish()
}

/// Tests `wait_for_all`. All nodes stop at once, and all but one start again. They must not be
/// quorate before the last one is present, too.
pub(super) fn blackout(world: &mut World) -> Result<(), Failed> {
    let waits = world
        .options
        .quorum
        .as_ref()
        .is_some_and(|quorum| quorum.wait_for_all == Some(true));
    if !waits {
        return Ok(());
    }
    world.history.settled = false;
    let nodes: Vec<usize> = (0..world.nodes().len())
        .filter(|i| world.nodes()[*i].identity.expected)
        .collect();
    nodes
        .iter()
        .for_each(|&node| world.stop(node, End::Crashed));
    let Some((&last, first)) = nodes.split_last() else {
        return Ok(());
    };
    first.iter().for_each(|&node| world.start(node));
    let end = world.now() + world.options.timing.settle_max();
    while world.now() < end {
        world.run_for(Duration::from_millis(10));
        let quorate = |node: &&usize| {
            world.quorate_in(**node).is_some() || world.nodes()[**node].quorate_view.is_some()
        };
        if let Some(&node) = first.iter().find(quorate) {
            let name = |node: usize| &world.nodes()[node].identity.name;
            let story = format!(
                "{} has quorum despite wait_for_all; {} is off",
                name(node),
                name(last)
            );
            return Err(Failed(story));
        }
    }
    world.start(last);
    world.try_finish().and_then(|()| world.try_until_quorate())
}

/// With so few nodes, a fast network carries more datagrams between two of them than the replay
/// window holds.
const FEW_NODES: usize = 3;
/// The number of steps in this phase.
const WORK_STEPS: usize = 200;
/// The length of one step; see [`WORK_STEPS`].
const WORK_STEP: Duration = Duration::from_millis(100);
