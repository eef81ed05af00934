//! Tests obligation sets. A survivor installs the next ring and delivers messages beyond a hole,
//! because other members have reported that they hold everything. Then one of these members fails
//! to install that ring and is separated. It must still deliver the messages that were delivered as
//! safe because of its report (Moser et al. 1994, section 3).
//!
//! Found by randomised simulation with obligations removed:
//! `--seed 306 --seconds 40 --first-nodes 6 --keep 22,39-43`, with the schedules of that time.

use std::time::Duration;

use protocol::ring::{Guarantee, Phase};
use sim::{
    effort::sample,
    schedule::{Action, Timed, Trouble},
    seed,
    world::World,
};

/// The sender whose frames are lost.
const LOST: usize = 2;

#[test]
fn a_node_that_vouched_for_a_delivery_beyond_a_hole_delivers_too_wherever_it_goes() {
    let mut obliged = 0;
    for phase in [Phase::Recovery, Phase::Operational] {
        for watched in [0, 4] {
            for victim in [0, 1, 4] {
                // A recovery lasts a few rotations, and a hop takes half a millisecond.
                for quarter_ms in sample(0..24) {
                    let after = Duration::from_micros(250) * quarter_ms;
                    obliged += part(watched, phase, after, Action::Isolate { node: victim });
                }
            }
        }
    }
    assert!(
        obliged > 0,
        "no run came to deliver anything for an obligation alone"
    );
}

/// A sender's large frames are lost, other nodes number safe frames after them, and the sender is
/// cut off. `then` happens while the rest recovers or has just done so. Returns the number of
/// deliveries that only an obligation justified.
fn part(watched: usize, phase: Phase, after: Duration, then: Action) -> u64 {
    let mut world = World::new(seed!(), ["a", "b", "c", "d", "e"]);
    world.run_until_operational();
    let size_max = Some(300);
    let script = [
        (
            0,
            Action::From {
                node: LOST,
                trouble: Trouble {
                    size_max,
                    ..Trouble::default()
                },
            },
        ),
        (20, Action::Isolate { node: LOST }),
        (
            20,
            Action::Trap {
                node: watched,
                phase,
                after,
                then: Box::new(then),
            },
        ),
    ];
    world.plan(script.map(|(ms, action)| Timed {
        at: Duration::from_millis(ms),
        action,
    }));
    world.run_for(Duration::from_millis(1));
    world.sends("c", 3, 900, Guarantee::Safe);
    world.run_for(Duration::from_millis(4));
    for name in ["a", "b", "d", "e"] {
        world.sends(name, 4, 50, Guarantee::Safe);
    }
    world.run_for(world.options.timing.settle_max());
    world.heal();
    world.finish();
    world
        .history
        .rings
        .points
        .count("obligation beyond the survivors")
}
