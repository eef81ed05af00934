//! Nodes with several links. A fault of one link must change no ring and delay no message for long,
//! whatever the nodes are doing, and links may change while they run.

use std::{
    net::{Ipv6Addr, SocketAddr},
    time::Duration,
};

use ipc::message::{Request, cfg};
use protocol::{
    Instant,
    links::{LinkId, LinkMode},
    ring::Guarantee,
};
use sim::{
    effort::{is_deep, is_full, short_or},
    network::Quality,
    node::address_on,
    seed,
    workload::{Sizes, Workload},
    world::{
        Options, RingsTold, Seed, World,
        matrix::{Case, Matrix},
    },
};

/// The longest time without a delivery that a fault of one link may cause.
const GAP_MAX: Duration = Duration::from_millis(250);

/// After this time, the start causes no more changes, and the links are no longer watched closely.
const START: Duration = Duration::from_secs(4);

/// How long a fault lasts.
const FAULT: Duration = Duration::from_secs(5);

/// A link that has failed must be in use again this long after its repair.
const BACK_MAX: Duration = Duration::from_secs(60);

/// One ring of nodes with two links, with the daemon's settings.
fn linked(case: &Case, options: Options) -> World {
    case.daemons_at_rest(
        Options {
            links: 2,
            ..options
        },
        START,
    )
}

/// The same while a client on each node sends some two hundred messages a second.
fn busy(case: &Case, options: Options) -> World {
    let every = Duration::from_millis(1)..Duration::from_millis(10);
    let workload = Workload {
        every,
        sizes: Sizes::Small,
        safe: 200,
        leaves: 0,
        dies: 0,
    };
    if is_full() {
        return linked(
            case,
            Options {
                workload: Some(workload),
                ..options
            },
        );
    }
    // An idle start costs much less CPU time.
    let mut world = linked(case, options);
    world.all_send(&workload);
    world.run_for(Duration::from_millis(300));
    world
}

/// The moment before a fault.
struct Before {
    rings: RingsTold,
    at: Instant,
}

impl Before {
    fn new(world: &World) -> Self {
        Self {
            rings: world.rings_told(),
            at: world.now(),
        }
    }

    /// Fails the test if any ring has changed since then.
    #[track_caller]
    fn check_rings(&self, world: &World, case: &Case) {
        let changes = world.most_rings_since(&self.rings, case.names().iter().copied());
        assert_eq!(changes, 0, "changes of the membership since {}", self.at);
    }

    /// Also fails the test if any client got no message for longer than `most`.
    #[track_caller]
    fn check(&self, world: &World, case: &Case, most: Duration) {
        self.check_rings(world, case);
        let gap = world.longest_gap_since(self.at);
        assert!(
            gap.length <= most,
            "a client got no message for more than {most:?}: {gap:?}"
        );
    }
}

/// While all nodes send, `fault` hits some links, and later they are repaired. Neither may be
/// noticed. Prints the longest times without a message.
fn endure(matrix: &Matrix, options: &Options, fault: impl Fn(&mut World, &Case)) {
    let (mut gaps, duration) = (Vec::new(), short_or(Duration::from_secs(2), FAULT));
    matrix.play(|case| {
        let mut world = busy(case, options.clone());
        let before = Before::new(&world);
        fault(&mut world, case);
        world.run_for(duration);
        gaps.push(world.longest_gap_since(before.at).length);
        before.check(&world, case, GAP_MAX);
        world.heal();
        world.run_for(duration);
        before.check(&world, case, GAP_MAX);
        world.finish();
    });
    gaps.sort_unstable();
    let rank = |percent: usize| gaps.get((gaps.len() * percent).div_ceil(100).saturating_sub(1));
    if let [Some(median), Some(p99), Some(most)] = [50, 99, 100].map(rank) {
        println!(
            "{} trials, no message for: median {median:?}, 99 % {p99:?}, most {most:?}",
            gaps.len()
        );
    }
}

/// Three sizes of clusters, with two trials for each, or with a hundred in all.
fn usual(seed: Seed) -> Matrix {
    Matrix::new(seed)
        .nodes([2, 3, 8])
        .losses([0])
        .rounds(if is_deep() { 34 } else { 2 })
}

fn lossy(world: &World, loss: u32) -> Quality {
    Quality {
        loss,
        ..world.network_view().base()
    }
}

/// Every second pair of nodes loses link 0, and the others lose link 1.
fn cut_one_of_each_pair(world: &mut World, case: &Case) {
    for one in 0..case.nodes {
        for other in (0..case.nodes).filter(|other| *other != one) {
            world.link((one + other) % 2).cut(one, other);
        }
    }
}

#[test]
fn a_switch_that_fails_under_load_changes_no_ring() {
    endure(&usual(seed!()), &Options::default(), |world, _| {
        world.fail_switch(0);
    });
}

#[test]
fn a_cable_that_is_pulled_under_load_changes_no_ring() {
    endure(&usual(seed!()), &Options::default(), |world, case| {
        let victim = if case.round % 2 == 0 {
            0
        } else {
            case.nodes - 1
        };
        world.pull_cable(case.names()[victim], 0);
    });
}

#[test]
fn a_link_that_loses_every_third_packet_under_load_changes_no_ring() {
    endure(&usual(seed!()), &Options::default(), |world, _| {
        let quality = lossy(world, 300);
        world.link(0).set_base(quality);
    });
}

#[test]
fn a_link_that_fails_in_one_direction_changes_no_ring() {
    let matrix = Matrix::new(seed!()).nodes([2, 3, 5]).losses([0]).rounds(2);
    for [from, to] in [[0, 1], [1, 0]] {
        endure(&matrix, &Options::default(), |world, _| {
            world.link(0).cut(from, to);
        });
    }
}

#[test]
fn nodes_go_on_while_each_pair_has_one_link() {
    endure(&usual(seed!()), &Options::default(), cut_one_of_each_pair);
}

#[test]
fn faults_of_one_link_change_no_ring_in_any_mode() {
    let matrix = Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(if is_deep() { 20 } else { 2 });
    for link_mode in [LinkMode::Active, LinkMode::RoundRobin] {
        for link in [0, 1] {
            let options = Options {
                link_mode,
                ..Options::default()
            };
            endure(&matrix, &options, |world, _| world.fail_switch(link));
            endure(&matrix, &options, |world, _| {
                let quality = lossy(world, 300);
                world.link(link).set_base(quality);
            });
        }
    }
}

#[test]
fn a_steady_sender_soon_finds_that_the_link_in_use_has_failed() {
    // With one link, it would keep the token for up to 180 ms.
    const INTERVAL: Duration = Duration::from_millis(10);
    Matrix::new(seed!())
        .nodes([2, 3])
        .losses([0])
        .rounds(6)
        .play(|case| {
            let mut world = linked(case, Options::default());
            let send = |world: &mut World, count| {
                for _ in 0..count {
                    world.sends("a", 1, 100, Guarantee::Agreed);
                    world.run_for(INTERVAL);
                }
            };
            send(&mut world, 20 + 3 * case.round);
            let before = Before::new(&world);
            world.fail_switch(0);
            send(&mut world, 40);
            before.check(&world, case, Duration::from_millis(80));
        });
}

#[test]
fn an_idle_ring_survives_the_failure_of_the_link_in_use() {
    // No frame shows the failure, only the token does.
    Matrix::new(seed!())
        .nodes([2, 3, 8, 16, 32])
        .losses([0])
        .rounds(3)
        .play(|case| {
            let mut world = linked(case, Options::default());
            let before = Before::new(&world);
            world.fail_switch(0);
            world.run_for(Duration::from_secs(20));
            before.check_rings(&world, case);
            // The first messages after it are not late either.
            let start = Before::new(&world);
            world.each_sends(1, Guarantee::Agreed);
            world.run_for(GAP_MAX);
            assert_eq!(
                world.not_delivered(),
                None,
                "{GAP_MAX:?} after the first message"
            );
            start.check_rings(&world, case);
        });
}

#[test]
fn two_nodes_between_which_no_token_passes_change_to_the_other_link_with_the_first_message() {
    // The link in use between them fails in an idle ring, in one direction or in both. Node c gets
    // the message from the next member, so only c can notice.
    Matrix::new(seed!())
        .nodes([5, 8, 16])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = linked(case, Options::default());
            let before = Before::new(&world);
            world.link(0).cut(0, 2);
            if case.round == 1 {
                world.link(0).cut(2, 0);
            }
            world.sends("a", 1, 100, Guarantee::Agreed);
            world.run_until_that("both use link 1", GAP_MAX, |world| {
                world.links_in_use("a", "c") == [1] && world.links_in_use("c", "a") == [1]
            });
            assert_eq!(world.links_in_use("a", "b"), [0]);
            before.check_rings(&world, case);
            world.finish();
        });
}

#[test]
fn a_switch_that_fails_in_a_large_ring_delays_the_token_once_and_not_at_each_node() {
    let matrix = Matrix::new(seed!())
        .nodes([16])
        .losses([0])
        .rounds(if is_deep() { 34 } else { 2 });
    endure(&matrix, &Options::default(), |world, _| {
        world.fail_switch(0);
    });
}

#[test]
fn a_link_is_in_use_again_when_it_was_good_for_a_while() {
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(3)
        .play(|case| {
            let mut world = busy(case, Options::default());
            let before = Before::new(&world);
            assert_eq!(world.links_in_use("a", "b"), [0]);
            world.fail_switch(0);
            world.run_until_that("frames take link 1", GAP_MAX, |world| {
                world.links_in_use("a", "b") == [1]
            });
            world.run_for(FAULT);
            assert!(
                !world.link_status("a", "b")[0].is_connected,
                "link 0 is down"
            );
            world.heal_link(0);
            let back = world.run_until_that("frames take link 0 again", BACK_MAX, |world| {
                case.names()
                    .iter()
                    .all(|name| *name == "a" || world.links_in_use(name, "a") == [0])
            });
            assert!(
                back > Duration::from_secs(1),
                "only after it was good for a while: {back:?}"
            );
            before.check(&world, case, GAP_MAX);
            world.finish();
        });
}

#[test]
fn both_links_may_fail_shortly_after_each_other() {
    // When a link is back, the node still needs a moment to reach all others over it, and the other
    // link fails then.
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(3)
        .play(|case| {
            let mut world = busy(case, Options::default());
            let before = Before::new(&world);
            for link in [1, 0].into_iter().cycle().take(12) {
                world.pull_cable("a", link);
                world.run_for(Duration::from_millis(350));
                world.heal_link(1 - link);
                world.run_for(Duration::from_millis(1_150));
                world.heal_link(link);
                world.run_for(Duration::from_millis(300));
                world.pull_cable("a", link);
            }
            before.check_rings(&world, case);
            world.heal_link(0);
            world.heal_link(1);
            world.finish();
        });
}

#[test]
fn a_link_that_flaps_is_left_alone() {
    // It fails every three seconds, twenty times. Each return to it costs a message some
    // milliseconds.
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(3)
        .play(|case| {
            let mut world = busy(case, Options::default());
            let before = Before::new(&world);
            let (mut returns, mut was_in_use) = (0, true);
            for _ in 0..20 {
                world.fail_switch(0);
                world.run_for(Duration::from_millis(500));
                world.heal_link(0);
                for _ in 0..25 {
                    world.run_for(Duration::from_millis(100));
                    let is_in_use = world.links_in_use("a", "b").contains(&0);
                    returns += usize::from(is_in_use && !was_in_use);
                    was_in_use = is_in_use;
                }
            }
            before.check(&world, case, GAP_MAX);
            assert!(
                returns <= 3,
                "frames returned {returns} times to a link that fails every three seconds"
            );
            world.finish();
        });
}

#[test]
fn links_with_different_path_mtus_replace_each_other() {
    // The one in use carries jumbo frames, and the other one does not, or the reverse.
    for mtus in [[9000, 1500], [1500, 9000]] {
        Matrix::new(seed!())
            .nodes([3])
            .losses([0])
            .rounds(2)
            .play(|case| {
                let mut world = case.daemons(Options {
                    links: 2,
                    netmtu: 9216,
                    ..Options::default()
                });
                for (link, mtu) in mtus.into_iter().enumerate() {
                    let quality = Quality {
                        size_max: Some(mtu - HEAD_BYTES),
                        ..world.network_view().base()
                    };
                    world.link(link).set_base(quality);
                }
                world.start_all();
                world.run_until_operational();
                world.run_for(START);
                let before = Before::new(&world);
                send_all(&mut world, case, LARGE, Duration::from_secs(1));
                world.fail_switch(0);
                send_all(&mut world, case, LARGE, FAULT);
                before.check(&world, case, GAP_MAX);
                assert_eq!(world.links_in_use("a", "b"), [1], "{mtus:?}");
                world.finish();
                before.check_rings(&world, case);
            });
    }
}

#[test]
fn traffic_leaves_a_link_on_which_only_small_datagrams_pass() {
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = linked(case, Options::default());
            let before = Before::new(&world);
            let narrow = Quality {
                size_max: Some(SMALL),
                ..world.network_view().base()
            };
            world.link(0).set_base(narrow);
            // Until then, each large frame is lost on link 0, requested, and sent again over both
            // links.
            send_all(&mut world, case, 1_000, Duration::from_secs(10));
            before.check(&world, case, GAP_MAX);
            assert_eq!(
                world.links_in_use("a", "b"),
                [1],
                "link 0 does not even carry the base size"
            );
            world.finish();
            before.check_rings(&world, case);
        });
}

/// For `duration`, each client sends a hundred messages of `len` bytes a second.
fn send_all(world: &mut World, case: &Case, len: usize, duration: Duration) {
    let end = world.now() + duration;
    while world.now() < end {
        case.names()
            .iter()
            .for_each(|name| world.sends(name, 1, len, Guarantee::Agreed));
        world.run_for(Duration::from_millis(10));
    }
}

#[test]
fn a_ring_forms_over_the_links_that_work() {
    Matrix::new(seed!())
        .nodes([2, 3, 8])
        .losses([0, 100])
        .play(|case| {
            let mut world = case.daemons(Options {
                links: 2,
                ..Options::default()
            });
            cut_one_of_each_pair(&mut world, case);
            world.start_all();
            world.run_until_rings(&[case.names()], Duration::from_secs(5));
            world.run_for(START);
            let before = Before::new(&world);
            world.heal();
            world.run_for(Duration::from_secs(20));
            before.check_rings(&world, case);
            case.finish(&mut world);
        });
}

#[test]
fn a_node_comes_back_over_the_link_that_is_left() {
    Matrix::new(seed!()).nodes([3, 5]).losses([0]).play(|case| {
        let mut world = busy(case, Options::default());
        world.fail_switch(0);
        world.run_for(FAULT);
        world.crash("b");
        world.run_for(FAULT);
        world.restart("b");
        world.run_until_rings(&[case.names()], Duration::from_secs(5));
        case.finish(&mut world);
    });
}

#[test]
fn ipv4_and_ipv6_links_replace_each_other() {
    Matrix::new(seed!())
        .nodes([3])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = case.daemons(Options {
                links: 2,
                ..Options::default()
            });
            for (name, host) in case.names().iter().zip(1..) {
                let address =
                    SocketAddr::from((Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, host), 5405));
                world.set_address(name, link(1), Some(address));
            }
            world.start_all();
            world.run_until_operational();
            world.run_for(START);
            for failed in [0, 1] {
                let before = Before::new(&world);
                world.fail_switch(failed);
                send_all(&mut world, case, LARGE, FAULT);
                before.check(&world, case, GAP_MAX);
                world.heal();
                // The link that was repaired must be connected before the other one fails.
                world.run_for(FAULT);
            }
            world.finish();
        });
}

fn link(number: u8) -> LinkId {
    LinkId::new(number).expect("a link's number")
}

/// Makes all nodes apply their configuration files.
fn reload(world: &mut World) {
    let before: Vec<u64> = world.nodes().iter().map(|node| node.reloads).collect();
    let refused = world.ask("a", Request::Cfg(cfg::Request::ReloadConfig));
    assert!(refused.is_none(), "{refused:?}");
    world.run_until_that(
        "all nodes have applied the reload",
        Duration::from_secs(2),
        |world| {
            world
                .nodes()
                .iter()
                .zip(&before)
                .all(|(node, before)| node.reloads > *before)
        },
    );
}

#[test]
fn links_come_and_go_by_a_reload_under_load() {
    Matrix::new(seed!())
        .nodes([3, 5])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = busy(case, Options::default());
            let before = Before::new(&world);
            let connected = |world: &World| -> Vec<u8> {
                let links = world
                    .link_status("a", "b")
                    .into_iter()
                    .filter(|link| link.is_connected);
                links.map(|link| link.link.get()).collect()
            };
            assert_eq!(connected(&world), [0, 1]);

            // A third link.
            for (index, name) in case.names().iter().enumerate() {
                world.set_address(name, link(2), Some(address_on(link(2), index)));
            }
            reload(&mut world);
            world.run_until_that("link 2 is connected", FAULT, |world| {
                connected(world) == [0, 1, 2]
            });

            // The link in use is removed.
            case.names()
                .iter()
                .for_each(|name| world.set_address(name, link(0), None));
            reload(&mut world);
            assert_eq!(connected(&world), [1, 2]);
            world.run_for(START);
            before.check(&world, case, GAP_MAX);

            // Link 1, now in use, gets other addresses.
            for (index, name) in case.names().iter().enumerate() {
                world.set_address(name, link(1), Some(address_on(link(1), 100 + index)));
            }
            reload(&mut world);
            world.run_until_that("link 1 is connected", FAULT, |world| {
                connected(world) == [1, 2]
            });

            // All links carry all frames, then the last one has priority.
            world.options.link_mode = LinkMode::Active;
            reload(&mut world);
            world.run_until_that("both are in use", FAULT, |world| {
                world.links_in_use("a", "b") == [1, 2]
            });
            world.options.link_mode = LinkMode::Passive;
            world.options.link_priorities[2] = 9;
            reload(&mut world);
            world.run_until_that("link 2 is in use", BACK_MAX, |world| {
                world.links_in_use("a", "b") == [2]
            });
            before.check(&world, case, GAP_MAX);
            world.finish();
        });
}

#[test]
fn one_link_lags_behind_the_other_and_nothing_is_lost_or_delivered_twice() {
    // Each frame takes both links, and the copies on link 1 come much later.
    Matrix::new(seed!())
        .nodes([3])
        .losses([0, 100])
        .rounds(2)
        .play(|case| {
            let mut world = busy(
                case,
                Options {
                    link_mode: LinkMode::Active,
                    ..Options::default()
                },
            );
            let before = Before::new(&world);
            let late = Quality {
                delay: Duration::from_millis(80),
                ..world.network_view().base()
            };
            world.link(1).set_base(late);
            world.run_for(FAULT);
            before.check(&world, case, GAP_MAX);
            case.finish(&mut world);
        });
}

#[test]
fn a_large_message_leaves_its_sender_once_and_not_once_for_each_other_node() {
    // Each member hands the frames on to the next one.
    Matrix::new(seed!())
        .nodes([5, 8])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = case.daemons_at_rest(Options::default(), START);
            let before = world.bytes_sent();
            world.sends("a", 5, HUGE, Guarantee::Agreed);
            world.run_until_delivered();
            let sent = world.bytes_sent();
            let percent: Vec<u64> = sent
                .iter()
                .zip(&before)
                .map(|(now, before)| (now - before) * 100 / (5 * HUGE as u64))
                .collect();
            println!(
                "{} nodes: bytes from each node, in per cent of the messages: {percent:?}",
                case.nodes
            );
            assert!(
                percent.iter().all(|percent| *percent <= 150),
                "bytes in per cent: {percent:?}"
            );
            world.finish();
        });
}

#[test]
fn a_switch_that_fails_while_members_hand_on_large_messages_changes_no_ring() {
    Matrix::new(seed!())
        .nodes([8])
        .losses([0])
        .rounds(2)
        .play(|case| {
            let mut world = linked(case, Options::default());
            let before = Before::new(&world);
            for moment in 0..100 {
                if moment == 20 {
                    world.fail_switch(0);
                }
                world.sends("a", 1, 100_000, Guarantee::Agreed);
                world.run_for(Duration::from_millis(20));
            }
            println!(
                "no message for {:?} at most",
                world.longest_gap_since(before.at).length
            );
            before.check_rings(&world, case);
            world.heal();
            world.finish();
            before.check_rings(&world, case);
        });
}

/// A message that needs many datagrams, in bytes.
const LARGE: usize = 30_000;
/// About the largest message that libcpg sends as a whole, in bytes.
const HUGE: usize = 1_000_000;
/// The size of the IPv4 and UDP headers in bytes.
const HEAD_BYTES: usize = 28;
/// Larger than tokens and pings, but smaller than the datagrams that every link must carry, in
/// bytes.
const SMALL: usize = 400;
