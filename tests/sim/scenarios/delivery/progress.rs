//! Losses that always hit the same frames, while all link probes pass.

use std::time::Duration;

use api::{NodeEvent, Workaround};
use protocol::{
    crypto::{ClusterKey, Protection},
    ring::{GatherCause, Guarantee},
    wire::FrameKind,
};
use sim::{
    network::Quality,
    payload::MARKED_BYTES,
    schedule::Trouble,
    seed,
    selective::SelectiveLoss::{self, Content, Kind, Offloaded, Sized},
    world::{
        Options, World,
        matrix::{Case, Matrix},
    },
};

/// Even the fragments of a full frame are lost. Tokens, joins and short messages pass.
const HOPELESS: SelectiveLoss = Sized(450, usize::MAX);

/// The paths that have a fault.
#[derive(Clone, Copy, Debug)]
enum Paths {
    From(usize),
    To(usize),
    Pair(usize, usize),
}

/// Daemons with quorum, whose progress and health are checked all the time.
fn cluster(case: &Case, options: Options) -> World {
    let options = Options {
        quorum: Some(votes::Options::default()),
        ..options
    };
    let mut world = case.daemons_at_rest(options, Duration::from_secs(2));
    world.watch_health(None);
    world
}

fn impair(world: &mut World, link: usize, paths: Paths, loss: SelectiveLoss) {
    let nodes = world.nodes().len();
    for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
        let is_hit = match paths {
            Paths::From(node) => from == node,
            Paths::To(node) => to == node,
            Paths::Pair(one, other) => (from, to) == (one, other),
        };
        if is_hit {
            world.link(link).degrade(
                from,
                to,
                Trouble {
                    selective: Some(loss),
                    ..Trouble::default()
                },
            );
        }
    }
}

/// Node a sends 20 messages of `len` bytes a second.
fn send_for(world: &mut World, len: usize, duration: Duration) {
    let end = world.now() + duration;
    while world.now() < end {
        world.sends("a", 1, len, Guarantee::Agreed);
        world.run_for(Duration::from_millis(50));
    }
}

/// The ways that a node has reported as bypasses.
fn bypasses(world: &World, node: usize) -> Vec<Workaround> {
    let way = |(index, event): &(usize, NodeEvent)| match event {
        NodeEvent::SelectiveLoss { way, .. } if *index == node => Some(*way),
        _ => None,
    };
    world.repairs.iter().filter_map(way).collect()
}

fn resent(world: &World) -> u64 {
    world
        .nodes()
        .iter()
        .flat_map(|node| &node.executive)
        .map(|node| node.inspect().ring().stats().resent)
        .sum()
}

fn failure_timeout(world: &World) -> Duration {
    world
        .options
        .timing
        .token_timeout
        .max(world.options.timing.peer_timeout)
}

/// Node a sends through the fault. The ring stays, no client waits long, and a reports `way`.
/// Returns how many frames are still retransmitted after that.
fn is_bypassed(world: &mut World, case: &Case, len: usize, way: Workaround) -> u64 {
    let (start, before) = (world.now(), world.rings_told());
    send_for(world, len, Duration::from_secs(5));
    let so_far = resent(world);
    send_for(world, len, Duration::from_secs(2));
    let (gap, later) = (world.longest_gap_since(start), resent(world) - so_far);
    assert!(gap.length < Duration::from_millis(300), "{gap:?}");
    assert_eq!(
        world.most_rings_since(&before, case.names().iter().copied()),
        0
    );
    let reported = bypasses(world, 0);
    assert!(
        !reported.is_empty() && reported.len() < case.nodes,
        "once for a receiver: {reported:?}"
    );
    assert!(
        reported.iter().all(|reported| *reported == way),
        "{reported:?}"
    );
    world.finish();
    later
}

fn matrix(seed: sim::world::Seed, nodes: &[usize], scenario: impl Fn(&Case)) {
    for &nodes in nodes {
        Matrix::new(seed.clone())
            .nodes([nodes])
            .losses([0])
            .rounds(3)
            .play(&scenario);
    }
}

#[test]
fn a_driver_that_loses_offloaded_batches_is_avoided() {
    for paths in [Paths::From(0), Paths::To(1)] {
        matrix(seed!(), &[2, 3, 5], |case| {
            let mut world = cluster(case, Options::default());
            impair(&mut world, 0, paths, Offloaded);
            assert_eq!(
                is_bypassed(&mut world, case, 4_000, Workaround::NoOffload),
                0,
                "{paths:?}"
            );
        });
    }
}

#[test]
fn frames_of_a_size_that_is_lost_become_smaller() {
    for paths in [Paths::From(0), Paths::To(1)] {
        matrix(seed!(), &[2, 3], |case| {
            let mut world = cluster(case, Options::default());
            impair(&mut world, 0, paths, Sized(1_000, usize::MAX));
            assert_eq!(
                is_bypassed(&mut world, case, 4_000, Workaround::SmallPackets),
                0,
                "{paths:?}"
            );
        });
    }
}

#[test]
fn a_small_frame_whose_size_is_lost_is_split() {
    matrix(seed!(), &[3], |case| {
        let mut world = cluster(case, Options::default());
        impair(&mut world, 0, Paths::From(0), Sized(400, 540));
        is_bypassed(&mut world, case, 350, Workaround::SmallPackets);
    });
}

#[test]
fn frames_that_one_link_loses_take_the_other_one() {
    matrix(seed!(), &[2, 3], |case| {
        let mut world = cluster(
            case,
            Options {
                links: 2,
                ..Options::default()
            },
        );
        // Just after the start, a node may still change to its preferred link.
        world.run_for(Duration::from_secs(5));
        let link = world.links_in_use("a", "b")[0];
        impair(&mut world, link.into(), Paths::From(0), HOPELESS);
        assert_eq!(
            is_bypassed(&mut world, case, 4_000, Workaround::AllLinks),
            0
        );
    });
}

#[test]
fn frames_that_one_pair_loses_come_from_another_member() {
    matrix(seed!(), &[3, 5], |case| {
        let mut world = cluster(case, Options::default());
        // The token goes from the last node to a, so a is the first to see the requests.
        impair(&mut world, 0, Paths::Pair(0, case.nodes - 1), HOPELESS);
        is_bypassed(&mut world, case, 4_000, Workaround::OtherMembers);
    });
}

/// These nodes, which are in one ring, deliver a new message before `end`.
fn delivers_by(world: &mut World, nodes: &[&str], end: protocol::Instant) {
    let deliveries = |world: &World| {
        let seen = world
            .history
            .clients
            .values()
            .flat_map(|client| &client.seen);
        seen.filter(|seen| matches!(seen.what, sim::history::What::Delivered { .. }))
            .count()
    };
    let expected = deliveries(world) + nodes.len();
    world.sends(nodes[0], 1, 100, Guarantee::Safe);
    world.run_until_that("deliveries resume", end.since(world.now()), |world| {
        deliveries(world) >= expected
    });
}

/// Node a sends a message that never arrives. The others must deliver again within twice the
/// failure timeout.
fn is_excluded(world: &mut World, case: &Case, len: usize, faulty: &str) {
    let healthy: Vec<_> = case
        .names()
        .iter()
        .copied()
        .filter(|name| *name != faulty)
        .collect();
    let (start, before, bound) = (world.now(), world.rings_told(), failure_timeout(world) * 2);
    world.sends("a", 1, len, Guarantee::Agreed);
    let took = world.run_until_rings(&[&healthy, &[faulty]], bound);
    assert!(
        took >= world.options.timing.token_timeout,
        "excluded after {took:?}"
    );
    assert_eq!(world.most_rings_since(&before, healthy.iter().copied()), 1);
    delivers_by(world, &healthy, start + bound);
    let stalls = world
        .repairs
        .iter()
        .filter(|(_, event)| matches!(event, NodeEvent::Stalled { .. }));
    assert_eq!(stalls.count(), case.nodes, "each node reports it once");
    let mut executives = world.nodes().iter().flat_map(|node| &node.executive);
    assert!(
        executives.all(|node| node.inspect().ring().stats().given_up == Some(GatherCause::Stalled))
    );
}

#[test]
fn if_nothing_helps_the_ring_continues_without_the_end_at_fault() {
    for (paths, faulty) in [(Paths::From(0), "a"), (Paths::To(1), "b")] {
        for delay_us in [100, 10_000] {
            matrix(seed!(), &[2, 3, 5], |case| {
                let quality = Quality {
                    delay: Duration::from_micros(delay_us),
                    ..Quality::default()
                };
                let mut world = cluster(
                    case,
                    Options {
                        quality,
                        ..Options::default()
                    },
                );
                impair(&mut world, 0, paths, HOPELESS);
                is_excluded(&mut world, case, 1_000, faulty);
                assert!(
                    resent(&world) < 100 * case.nodes as u64,
                    "{} retransmissions",
                    resent(&world)
                );
                world.end_faults();
                world.finish();
            });
        }
    }
}

#[test]
fn the_sender_of_a_message_that_no_path_carries_is_excluded_and_returns() {
    matrix(seed!(), &[3, 5], |case| {
        let protection = Protection::HmacSha256(ClusterKey(vec![7; 128].into()));
        let mut world = cluster(
            case,
            Options {
                protection,
                ..Options::default()
            },
        );
        (0..case.nodes).for_each(|node| impair(&mut world, 0, Paths::From(node), Content));
        // Splitting the frame may cut the pattern, but hardly in both messages.
        world.sends("a", 2, MARKED_BYTES, Guarantee::Agreed);
        let others = &case.names()[1..];
        world.run_until_rings(&[others, &["a"]], failure_timeout(&world) * 2);
        world.run_until_rings(&[case.names()], Duration::from_secs(3));
        world.finish();
    });
}

#[test]
fn a_stall_during_recovery_excludes_the_end_at_fault() {
    for (paths, faulty, healthy) in [
        (Paths::From(0), "a", ["b", "c", "d"]),
        (Paths::To(1), "b", ["a", "c", "d"]),
    ] {
        matrix(seed!(), &[5], |case| {
            let mut world = cluster(case, Options::default());
            impair(&mut world, 0, paths, HOPELESS);
            world.sends("a", 1, 1_000, Guarantee::Agreed);
            world.run_for(Duration::from_millis(300));
            world.leave("e");
            world.run_until_rings(&[&healthy, &[faulty]], failure_timeout(&world) * 2);
            world.end_faults();
            world.finish();
        });
    }
}

#[test]
fn a_node_that_stalls_the_ring_each_time_it_returns_is_tried_every_20_s_until_the_repair() {
    for (paths, healthy) in [(Paths::From(0), ["b", "c"]), (Paths::To(1), ["a", "c"])] {
        matrix(seed!(), &[3], |case| {
            let mut world = cluster(case, Options::default());
            impair(&mut world, 0, paths, HOPELESS);
            let before = world.rings_told();
            for _ in 0..200 {
                world.sends("a", 1, 1_000, Guarantee::Agreed);
                world.run_for(Duration::from_secs(1));
                assert!(
                    healthy.iter().all(|name| world.is_quorate(name)),
                    "{:?}",
                    world.rings()
                );
            }
            let rings = world.most_rings_since(&before, healthy);
            assert!(rings <= 2 * (1 + 200 / 20), "{rings} rings");
            world.end_faults();
            world.run_until_rings(&[case.names()], Duration::from_secs(30));
            world.check_invariants();
        });
    }
}

#[test]
fn two_nodes_between_which_a_message_cannot_pass_stay_apart_most_of_the_time() {
    matrix(seed!(), &[2], |case| {
        let mut world = cluster(case, Options::default());
        impair(&mut world, 0, Paths::From(0), HOPELESS);
        let before = world.rings_told();
        send_for(&mut world, 1_000, Duration::from_secs(60));
        assert_eq!(
            world.most_rings_since(&before, ["a", "b"]),
            7,
            "four splits, and merges after 7.5, 20 and 20 s"
        );
        world.end_faults();
        world.finish();
    });
}

/// A cluster in which the frames of one kind are lost on these paths, and whose last node leaves.
/// Returns the other nodes.
fn forms_without_frames(case: &Case, paths: Paths, kind: FrameKind) -> (World, Vec<&'static str>) {
    let mut world = cluster(
        case,
        Options {
            protection: Protection::Cleartext,
            ..Options::default()
        },
    );
    let (last, others) = sim::world::matrix::NAMES[..case.nodes]
        .split_last()
        .expect("some nodes");
    impair(&mut world, 0, paths, Kind(kind));
    world.leave(last);
    (world, others.to_vec())
}

#[test]
fn a_ring_forms_without_the_end_that_loses_all_tokens_of_a_kind() {
    for kind in [FrameKind::CommitToken, FrameKind::Token] {
        matrix(seed!(), &[3, 4, 6], |case| {
            for faulty in [0, 1, case.nodes - 2] {
                for paths in [Paths::From(faulty), Paths::To(faulty)] {
                    println!("{kind}, {paths:?}");
                    let (mut world, mut healthy) = forms_without_frames(case, paths, kind);
                    let (faulty, before) = (healthy.remove(faulty), world.rings_told());
                    let (start, bound) = (world.now(), failure_timeout(&world) * 2);
                    // A node waits this long for missing links, whatever the timeout is.
                    let bound = bound + world.options.timing.listen;
                    world.run_until_rings(&[&healthy, &[faulty]], bound);
                    assert_eq!(world.most_rings_since(&before, healthy.iter().copied()), 1);
                    delivers_by(&mut world, &healthy, start + bound);
                    world.end_faults();
                    world.finish();
                }
            }
        });
    }
}

#[test]
fn a_token_that_is_always_lost_in_an_installed_ring_excludes_the_end_at_fault() {
    for (paths, faulty, healthy) in [
        (Paths::From(1), "b", ["a", "c"]),
        (Paths::To(0), "a", ["b", "c"]),
    ] {
        matrix(seed!(), &[3], |case| {
            let mut world = cluster(
                case,
                Options {
                    protection: Protection::Cleartext,
                    ..Options::default()
                },
            );
            impair(&mut world, 0, paths, Kind(FrameKind::Token));
            world.sends("a", 1, 100, Guarantee::Safe);
            world.run_until_rings(&[&healthy, &[faulty]], failure_timeout(&world) * 2);
            world.end_faults();
            world.finish();
        });
    }
}

#[test]
fn a_node_with_which_no_ring_forms_is_tried_ever_more_rarely() {
    for kind in [FrameKind::CommitToken, FrameKind::Token, FrameKind::Join] {
        for paths in [Paths::From(1), Paths::To(0)] {
            Matrix::new(seed!()).nodes([5]).losses([0]).play(|case| {
                let (mut world, mut healthy) = forms_without_frames(case, paths, kind);
                healthy.remove(usize::from(matches!(paths, Paths::From(_))));
                world.run_for(Duration::from_secs(60));
                let stalls = (0..600).filter(|_| {
                    world.run_for(Duration::from_millis(100));
                    assert!(
                        healthy.iter().all(|name| world.is_quorate(name)),
                        "{kind}, {paths:?}"
                    );
                    world.nodes()[2]
                        .executive
                        .as_ref()
                        .is_some_and(|node| !node.inspect().ring().is_operational())
                });
                let stalls = stalls.count();
                assert!(
                    stalls <= 60,
                    "{kind}, {paths:?}: no ring in {stalls} of 600 samples"
                );
                world.check_invariants();
            });
        }
    }
}

#[test]
fn deliveries_resume_although_a_path_loses_all_joins() {
    matrix(seed!(), &[5], |case| {
        for faulty in [0, 1] {
            for paths in [Paths::From(faulty), Paths::To(faulty)] {
                println!("{paths:?}");
                let (mut world, mut healthy) = forms_without_frames(case, paths, FrameKind::Join);
                healthy.remove(faulty);
                let (start, bound) = (world.now(), failure_timeout(&world) * 2);
                world.run_until_that("a ring of the healthy nodes", bound, |world| {
                    let members = world.members_at("c");
                    !members.contains(&"e") && healthy.iter().all(|name| members.contains(name))
                });
                delivers_by(&mut world, &healthy, start + bound);
                world.end_faults();
                world.finish();
            }
        }
    });
}

#[test]
fn random_loss_and_slow_paths_lead_to_no_bypass_and_no_exclusion() {
    for (loss, delay_ms) in [(300, 1), (100, 60)] {
        matrix(seed!(), &[2, 3], |case| {
            let mut world = cluster(case, Options::default());
            let slow = Quality {
                loss,
                delay: Duration::from_millis(delay_ms),
                ..Quality::default()
            };
            (0..case.nodes).for_each(|from| world.network().set_path(from, 1, slow));
            let before = world.rings_told();
            send_for(&mut world, 4_000, Duration::from_secs(20));
            assert_eq!(world.repairs, []);
            assert_eq!(
                world.most_rings_since(&before, case.names().iter().copied()),
                0
            );
            case.finish(&mut world);
        });
    }
}
