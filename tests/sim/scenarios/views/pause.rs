//! Paused processes, which find all datagrams of the pause in their socket buffer.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::short_or,
    history::{Content, What},
    schedule::{Action, Timed},
    seed,
    world::{
        Options, Timing, World,
        matrix::{Case, Matrix},
    },
};

/// The number of rings that a node's watching client was notified of.
fn rings_seen(world: &World) -> usize {
    let watcher = world
        .history
        .clients
        .values()
        .find(|client| client.watcher)
        .expect("every node has one");
    watcher
        .seen
        .iter()
        .filter(|seen| matches!(seen.what, sim::history::What::Totem { .. }))
        .count()
}

/// Pauses a member of a busy ring for `percent` of the token timeout. Returns the numbers of rings
/// before and after.
fn pause_of(seed: sim::world::Seed, name: &str, percent: u32) -> (usize, usize) {
    let mut world = World::new(seed, ["a", "b", "c"]);
    world.run_until_operational();
    // The start causes no more rings after this time.
    world.run_for(Duration::from_secs(2));
    let before = rings_seen(&world);
    world.each_sends(20, Guarantee::Safe);
    world.run_for(Duration::from_millis(5));
    world.pause(name, Timing::default().token_timeout * percent / 100);
    world.each_sends(20, Guarantee::Agreed);
    world.run_for(Timing::default().token_timeout * percent / 100 + Duration::from_millis(1));
    world.run_until_operational();
    world.run_until_delivered();
    world.finish();
    (before, rings_seen(&world))
}

#[test]
fn a_pause_shorter_than_the_token_timeout_changes_no_ring() {
    for name in ["a", "b", "c"] {
        let (before, after) = pause_of(seed!(), name, 60);
        assert_eq!(
            before, after,
            "{name} was paused for 60 % of the token timeout"
        );
    }
}

#[test]
fn a_pause_around_the_token_timeout_keeps_every_promise() {
    for percent in [80, 90, 100, 110, 120] {
        pause_of(seed!(), "b", percent);
    }
}

#[test]
fn a_node_paused_for_long_is_left_out_and_comes_back() {
    for percent in [300, 500, 3000] {
        pause_of(seed!(), "c", percent);
    }
}

#[test]
fn a_paused_representative_is_left_out_and_comes_back() {
    pause_of(seed!(), "a", 500);
}

#[test]
fn all_nodes_of_a_host_that_stops_for_ten_seconds_go_on() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.each_sends(20, Guarantee::Safe);
    for name in ["a", "b", "c"] {
        world.pause(name, Duration::from_secs(10));
    }
    world.run_for(Duration::from_millis(10_001));
    world.run_until_operational();
    world.finish();
}

#[test]
fn what_clients_of_a_paused_node_sent_is_delivered_when_it_goes_on() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.pause("b", Duration::from_secs(5));
    world.sends("b", 50, 100, Guarantee::Agreed);
    world.run_for(Duration::from_secs(5));
    world.run_until_operational();
    world.run_until_delivered();
    world.finish();
}

/// Pauses a member of a busy ring for `percent` of the token timeout. Returns how many rings the
/// others, and the member itself, were notified of because of the pause.
fn rings_of_pause(case: &Case, victim: usize, percent: u32) -> (usize, usize) {
    let mut world = case.cluster();
    world.run_for(Duration::from_secs(2));
    let before = world.rings_told();
    let name = case.names()[victim];
    let pause = case.timing().token_timeout * percent / 100;
    world.each_sends(10, Guarantee::Safe);
    world.run_for(Duration::from_millis(5));
    world.pause(name, pause);
    world.each_sends(10, Guarantee::Agreed);
    world.run_for(pause + Duration::from_millis(1));
    world.run_until_operational();
    world.run_until_delivered();
    case.finish(&mut world);
    let others = case.names().iter().copied().filter(|other| *other != name);
    (
        world.most_rings_since(&before, others),
        world.most_rings_since(&before, [name]),
    )
}

#[test]
fn a_pause_of_up_to_nine_tenths_of_the_token_timeout_changes_no_ring() {
    Matrix::new(seed!()).losses([0, 10, 100]).play(|case| {
        // On a busy ring with loss, the rest of the token timeout may be too short for the
        // retransmissions.
        let percents = if case.loss == 0 {
            vec![40, 90]
        } else {
            vec![40]
        };
        for percent in percents {
            for victim in [0, case.nodes - 1] {
                let told = rings_of_pause(case, victim, percent);
                assert_eq!(told, (0, 0), "{victim} paused for {percent} %");
            }
        }
    });
}

#[test]
fn a_pause_changes_no_idle_ring_however_long_the_token_has_rested() {
    // In each round, the pause begins at another moment of the token hold.
    const ROUNDS: u32 = 6;
    Matrix::new(seed!())
        .nodes([2, 3, 8])
        .losses([0])
        .rounds(ROUNDS.into())
        .play(|case| {
            let (timing, round) = (
                case.timing(),
                u32::try_from(case.round).expect("few rounds"),
            );
            for victim in [0, case.nodes - 1] {
                let mut world = case.cluster();
                world.run_for(Duration::from_secs(5) + timing.token_hold * round / ROUNDS);
                let before = world.rings_told();
                let pause = timing.token_timeout * 9 / 10;
                world.pause(case.names()[victim], pause);
                world.run_for(pause + Duration::from_secs(1));
                world.run_until_operational();
                case.finish(&mut world);
                let changes = world.most_rings_since(&before, case.names().iter().copied());
                assert_eq!(changes, 0, "{victim} was paused");
            }
        });
}

#[test]
fn a_pause_changes_no_ring_however_long_a_steady_sender_has_kept_the_token() {
    // Node b takes the token from a, which has sent last and expects it back at once.
    const INTERVAL: Duration = Duration::from_millis(10);
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(10)
        .play(|case| {
            let mut world = case.daemons_at_rest(Options::default(), Duration::from_secs(15));
            let send = |world: &mut World, count| {
                for _ in 0..count {
                    world.sends("b", 1, 100, Guarantee::Agreed);
                    world.run_for(INTERVAL);
                }
            };
            send(&mut world, 5);
            world.sends("b", 1, 100, Guarantee::Agreed);
            world.run_for(INTERVAL / 5);
            world.sends("a", 2, 100, Guarantee::Agreed);
            world.run_for(INTERVAL);
            send(&mut world, 2 * case.round);
            let before = world.rings_told();
            let pause = Timing::fast(case.nodes)
                .token_timeout
                .min(Duration::from_secs(1))
                * 9
                / 10;
            world.pause("c", pause);
            send(&mut world, 200);
            assert_eq!(
                world.most_rings_since(&before, case.names().iter().copied()),
                0
            );
            world.finish();
        });
}

#[test]
fn clocks_that_are_a_thousandth_fast_or_slow_keep_every_bound() {
    Matrix::new(seed!()).losses([0, 10, 100]).play(|case| {
        let mut world = case.starting(Options {
            drift: 1000,
            ..Options::default()
        });
        world.run_until_operational();
        world.run_for(Duration::from_secs(2));
        let before = world.rings_told();
        world.each_sends(10, Guarantee::Safe);
        world.run_for(Duration::from_secs(20));
        assert_eq!(
            world.most_rings_since(&before, case.names().iter().copied()),
            0
        );
        world.crash("a");
        let took = world.run_until_operational();
        assert!(took < case.change_max(), "{took:?}");
        case.finish(&mut world);
    });
}

#[test]
fn a_host_that_stops_with_all_its_nodes_keeps_them_together() {
    Matrix::new(seed!())
        .losses([0, 10, 100])
        .rounds(2)
        .play(|case| {
            let mut world = case.cluster();
            world.run_for(Duration::from_secs(2));
            let before = world.rings_told();
            let mut dice = world.dice();
            world.each_sends(20, Guarantee::Safe);
            world.run_for(Duration::from_millis(5));
            for name in case.names() {
                // The nodes continue at slightly different times.
                let uneven = dice.duration(Duration::ZERO..Duration::from_millis(5));
                world.pause(name, Duration::from_secs(10) + uneven);
            }
            world.run_for(Duration::from_millis(10_005));
            world.run_until_operational();
            world.run_until_delivered();
            case.finish(&mut world);
            let changes = world.most_rings_since(&before, case.names().iter().copied());
            assert!(changes <= 1, "{changes} changes");
        });
}

#[test]
fn what_is_sent_during_a_pause_is_delivered_after_the_return() {
    // The others exclude the paused node. Its clients continue to run and fill its queue.
    Matrix::new(seed!()).nodes([2, 3, 5]).losses([0, 10, 100]).play(|case| {
        let mut world = case.cluster();
        world.run_for(Duration::from_secs(2));
        let (paused, rest) = case.names().split_last().expect("two at least");
        world.pause(paused, case.timing().token_timeout * 5);
        world.sends(paused, 20, 100, Guarantee::Agreed);
        world.run_until_rings(&[rest], case.timing().token_timeout * 5);
        world.sends(paused, 20, 100, Guarantee::Agreed);
        world.run_for(case.timing().token_timeout * 5);
        world.run_until_operational();
        world.run_until_delivered();
        case.finish(&mut world);
        let sender = world.clients().find(|client| client.node == case.nodes - 1 && !client.watcher);
        let sender = sender.expect("one a node").id;
        for client in world.history.clients.values().filter(|client| !client.watcher) {
            let got = client.seen.iter().filter(|seen| {
                matches!(&seen.what, What::Delivered { content: Content::Sent(message), .. } if message.client == sender)
            });
            // A node that a majority has evicted first forms a ring of its own, and delivers there.
            if case.nodes == 2 || client.id == sender {
                assert_eq!(got.count(), 40, "at c{}", client.id.0);
            }
        }
    });
}

#[test]
fn a_pause_beyond_the_token_timeout_costs_two_changes_at_most() {
    Matrix::new(seed!()).losses([0, 10, 100]).play(|case| {
        for percent in [110, 500, short_or(2_000, 10_000)] {
            for victim in [0, case.nodes - 1] {
                let (others, own) = rings_of_pause(case, victim, percent);
                assert!(
                    others <= 2 && own <= 2,
                    "{victim} paused for {percent} %: {others} and {own} changes"
                );
            }
        }
    });
}

#[test]
fn clocks_that_jump_while_nothing_is_heard_leave_every_node_awake() {
    // A node that receives nothing has only its own timers, and some of them are overdue after the
    // jump. The schedules are reduced from the random seeds 2108, 812 and 599; the last one has
    // larger jumps.
    let one_way = || Action::Cut { from: 1, to: 0 };
    let both_ways = || Action::Isolate { node: 0 };
    for (cut, first, second) in [
        (one_way(), (1, 484), (0, 316)),
        (one_way(), (0, 694), (1, 714)),
        (both_ways(), (1, 283), (0, 1_861)),
        (both_ways(), (0, 5_000), (1, 9_000)),
    ] {
        let mut world = World::new(seed!(), ["a", "b"]);
        world.run_until_operational();
        let jump = |(node, ms)| Action::ClockGap {
            node,
            by: Duration::from_millis(ms),
        };
        let script = [(0, cut), (775, jump(first)), (4_686, jump(second))];
        world.plan(script.map(|(ms, action)| Timed {
            at: Duration::from_millis(ms),
            action,
        }));
        world.run_for(Duration::from_secs(6));
        world.heal();
        world.run_until_operational();
        world.finish();
    }
}
