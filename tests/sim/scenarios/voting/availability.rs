//! Healthy nodes must keep quorum while another node is faulty. The trials run in virtual time.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    availability::{GOINGS, Going, Trial, calm_cluster, deny},
    effort::short_or,
    schedule::Degradation,
    seed,
    world::{Options, Seed, Timing},
};

/// Checks that the healthy nodes are without quorum for at most 0.1 % of ten minutes in all, and
/// never for long.
#[track_caller]
fn healthy_nodes_have_quorum(seed: &Seed, degradation: &Degradation, places: &[(usize, usize)]) {
    for &(nodes, degraded) in places {
        let trial = Trial {
            nodes,
            degradation: degradation.clone(),
            degraded,
            duration: Duration::from_secs(60),
        };
        let figures = trial.run(seed.clone(), Timing::migrated(nodes));
        let place = format!("{degradation:?}, node {} of {nodes}", degraded + 1);
        for (programs, share) in [("poll", figures.asked), ("subscribe", figures.heard)] {
            let (without, gap) = (share.without, share.gap_max);
            assert!(
                gap <= GAP_MAX,
                "{place}: programs that {programs} had no quorum for {gap:?}"
            );
            assert!(
                without <= WITHOUT_MAX,
                "{place}: programs that {programs} had none for {without:?} in all"
            );
        }
        assert!(
            figures.broken.is_empty(),
            "{place}: {}",
            figures.broken.join("\n")
        );
    }
}

/// Checks that nodes that stay together never deny quorum while other nodes are lost and return.
#[track_caller]
fn nodes_that_stay_keep_quorum(seed: &Seed, going: Going, clusters: &[usize]) {
    for &nodes in clusters {
        let denials = deny(seed.clone(), nodes, going, 2);
        assert_eq!(
            (denials.asked, denials.heard, denials.not_noticed),
            (0, 0, 0),
            "{going:?}, {nodes} nodes"
        );
    }
}

#[test]
fn a_node_that_loses_most_packets_takes_no_quorum_from_the_others() {
    for loss in [600, 700, 800, 950] {
        let degradation = Degradation::Loses {
            sent: loss,
            received: loss,
        };
        healthy_nodes_have_quorum(&seed!(), &degradation, &[(3, 0), (3, 2), (5, 2)]);
    }
}

#[test]
fn a_node_that_is_hardly_heard_takes_no_quorum_from_the_others() {
    healthy_nodes_have_quorum(
        &seed!(),
        &Degradation::Loses {
            sent: 900,
            received: 0,
        },
        &[(3, 0), (3, 2), (5, 2)],
    );
}

/// Such a node can hold up the first token of a ring for longer than a short lease lasts.
#[test]
fn members_keep_quorum_while_only_some_have_installed_their_ring() {
    let trial = Trial {
        nodes: 3,
        degradation: Degradation::Loses {
            sent: 900,
            received: 0,
        },
        degraded: 0,
        duration: Duration::from_secs(10),
    };
    for value in 0..short_or(15, 200) {
        let figures = trial.run(Seed { value, ..seed!() }, Timing::fast(3));
        assert!(
            figures.asked.gap_max <= GAP_MAX,
            "seed {value}: {:?}",
            figures.asked.gap_max
        );
        assert!(
            figures.broken.is_empty(),
            "seed {value}: {:?}",
            figures.broken
        );
    }
}

#[test]
fn a_node_that_hardly_hears_takes_no_quorum_from_the_others() {
    healthy_nodes_have_quorum(
        &seed!(),
        &Degradation::Loses {
            sent: 0,
            received: 900,
        },
        &[(3, 0), (3, 2), (5, 2)],
    );
}

#[test]
fn a_node_that_answers_late_takes_no_quorum_from_the_others() {
    for (least, most) in [(300, 450), (600, 900), (100, 2000)] {
        let late = Duration::from_millis(least)..Duration::from_millis(most);
        healthy_nodes_have_quorum(
            &seed!(),
            &Degradation::Late(late),
            &[(3, 0), (3, 2), (5, 2)],
        );
    }
}

#[test]
fn a_node_that_stands_still_now_and_then_takes_no_quorum_from_the_others() {
    healthy_nodes_have_quorum(&seed!(), &Degradation::Pauses, &[(3, 0), (3, 2), (5, 2)]);
    healthy_nodes_have_quorum(&seed!(), &Degradation::Stalls, &[(3, 0), (3, 2), (5, 2)]);
}

#[test]
fn a_node_in_a_crash_loop_takes_no_quorum_from_the_others() {
    for seconds in [1, 5, 15] {
        let degradation = Degradation::CrashLoop(Duration::from_secs(seconds));
        healthy_nodes_have_quorum(&seed!(), &degradation, &[(3, 0), (3, 2), (5, 2)]);
    }
}

#[test]
fn a_bad_link_between_two_nodes_leaves_a_majority_with_quorum() {
    healthy_nodes_have_quorum(&seed!(), &Degradation::Link(800), &[(3, 0), (3, 1), (5, 0)]);
}

#[test]
fn a_slow_disk_takes_no_quorum_from_the_other_nodes_while_members_come_and_go() {
    let slow = Duration::from_millis(200)..Duration::from_secs(2);
    healthy_nodes_have_quorum(
        &seed!(),
        &Degradation::SlowDisk(slow),
        &[(3, 0), (3, 2), (5, 2)],
    );
}

#[test]
fn a_disk_that_never_answers_takes_no_quorum_from_the_other_nodes_while_members_come_and_go() {
    healthy_nodes_have_quorum(&seed!(), &Degradation::DeadDisk, &[(3, 0), (3, 2), (5, 2)]);
}

#[test]
fn nodes_that_stay_together_keep_quorum_while_others_crash_and_leave() {
    for going in [Going::Crash, Going::Silence, Going::Leave] {
        nodes_that_stay_keep_quorum(&seed!(), going, &[3, 8, short_or(12, 32)]);
    }
}

#[test]
fn nodes_that_stay_together_keep_quorum_while_others_are_cut_off() {
    for going in GOINGS
        .into_iter()
        .filter(|going| matches!(going, Going::Cut | Going::Mute | Going::Deaf))
    {
        nodes_that_stay_keep_quorum(&seed!(), going, &[3, 8, short_or(12, 32)]);
    }
}

#[test]
fn three_of_five_that_reach_each_other_have_quorum_whatever_else_is_cut() {
    // Nodes 2, 3 and 5 are the only clique of three. There are several cliques of two.
    let mut world = calm_cluster(seed!(), 5, Options::default());
    for (one, other) in [("a", "b"), ("a", "e"), ("c", "d"), ("d", "e")] {
        world.cut([one], [other]);
    }
    world.run_until_rings(&[&["a", "d"], &["b", "c", "e"]], SETTLED);
    world.run_until_that(
        "b, c and e have quorum, and a and d have none",
        SETTLED,
        |world| {
            ["a", "b", "c", "d", "e"].map(|name| world.is_quorate(name))
                == [false, true, true, false, true]
        },
    );
    world.rings_stay_for(Duration::from_secs(10));
    world.heal();
    world.finish();
}

#[test]
fn of_two_possible_rings_the_one_with_a_majority_of_the_votes_forms() {
    let mut world = calm_cluster(
        seed!(),
        3,
        Options {
            votes: vec![1, 1, 2],
            ..Options::default()
        },
    );
    world.cut(["b"], ["c"]);
    world.run_until_rings(&[&["a", "c"], &["b"]], SETTLED);
    world.run_until_that(
        "a and c have quorum with three of four votes, b has none",
        SETTLED,
        |world| ["a", "b", "c"].map(|name| world.is_quorate(name)) == [true, false, true],
    );
    world.rings_stay_for(Duration::from_secs(10));
    world.heal();
    world.finish();
}

#[test]
fn a_change_of_votes_is_known_everywhere_within_a_second_while_all_programs_flood() {
    let mut world = calm_cluster(seed!(), 3, Options::default());
    for name in ["a", "b", "c"] {
        world.sends(name, 150_000, 1_000, Guarantee::Agreed);
    }
    world.run_for(Duration::from_millis(100));
    world.set_votes("a", 3);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.expected_votes("b"), Some(5));
    assert!(world.not_delivered().is_some(), "the programs still flood");
}

/// The longest time without quorum.
const GAP_MAX: Duration = Duration::from_millis(300);
/// The longest time without quorum in all: a thousandth of ten minutes.
const WITHOUT_MAX: Duration = Duration::from_millis(600);
/// Within this time, the best ring is formed and announced.
const SETTLED: Duration = Duration::from_secs(20);
