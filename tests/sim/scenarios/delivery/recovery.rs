//! Messages that are on their way when the ring changes.

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::{
    effort::{sample, short_or},
    history::{Content, What},
    network::Quality,
    seed,
    world::{
        Options, World,
        matrix::{Case, Matrix},
    },
};

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

#[test]
fn a_message_of_one_mebibyte_survives_a_change_in_its_middle() {
    let mut world = World::new(seed!(), ["a", "b", "c", "d"]);
    world.run_until_operational();
    world.sends("a", 2, 1_047_552, Guarantee::Agreed);
    world.sends("b", 2, 1_047_552, Guarantee::Safe);
    world.run_for(Duration::from_millis(10));
    world.crash("d");
    world.run_until_operational();
    world.run_until_delivered();
    world.finish();
}

#[test]
fn half_a_message_of_a_dead_sender_is_not_delivered() {
    // 900 kB need several dozen visits of the token. The sender crashes after a few.
    let mut world = World::started(seed!(), ["a", "b", "c"], Options::narrow());
    world.run_until_operational();
    world.sends("c", 1, 900_000, Guarantee::Agreed);
    world.run_for(Duration::from_millis(15));
    world.crash("c");
    world.run_until_operational();
    world.each_sends(5, Guarantee::Agreed);
    world.run_until_delivered();
    world.finish();
    let large = world.history.clients.values().flat_map(|client| &client.seen).filter(
        |seen| matches!(seen.what, What::Delivered { from, content: Content::Sent(_), .. } if from.node == 3),
    );
    assert_eq!(large.count(), 0);
}

#[test]
fn a_process_that_dies_between_two_fragments_leaves_nothing_behind() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.sends("c", 1, 3_000_000, Guarantee::Agreed);
    world.run_for(Duration::from_millis(30));
    let victim = world
        .clients()
        .find(|client| client.node == 2 && !client.watcher)
        .expect("one a node")
        .id;
    world.kill_client(victim);
    world.each_sends(5, Guarantee::Agreed);
    world.run_until_delivered();
    world.finish();
}

#[test]
fn a_second_crash_during_recovery_loses_nothing_of_the_survivors() {
    // The second node crashes at a different moment of the first one's removal in each step.
    for step in sample(0..40) {
        let mut world = World::new(seed!(), FIVE);
        world.run_until_operational();
        world.quality(Quality {
            loss: 50,
            ..Quality::default()
        });
        world.each_sends(10, Guarantee::Safe);
        world.run_for(Duration::from_millis(5 + step % 5));
        world.crash("e");
        world.run_for(Duration::from_millis(1000));
        let index = world.index(["a", "b"][usize::try_from(step % 2).expect("0 or 1")]);
        world.crash_after_effects(index, u32::try_from(step).expect("small"));
        world.run_for(Duration::from_secs(3));
        world.heal();
        world.run_until_operational();
        world.finish();
    }
}

#[test]
fn recovery_under_heavy_loss_settles_once_the_loss_ends() {
    let mut world = World::new(seed!(), FIVE);
    world.run_until_operational();
    world.each_sends(100, Guarantee::Safe);
    world.quality(Quality {
        loss: 400,
        ..Quality::default()
    });
    world.run_for(Duration::from_millis(500));
    world.crash("b");
    world.run_for(Duration::from_secs(10));
    world.heal();
    world.run_until_operational();
    world.finish();
}

#[test]
fn one_change_after_the_other_keeps_every_promise() {
    let mut world = World::new(seed!(), FIVE);
    let mut dice = world.dice();
    world.run_until_operational();
    for _ in 0..20 {
        world.each_sends(
            5,
            if dice.chance(500) {
                Guarantee::Safe
            } else {
                Guarantee::Agreed
            },
        );
        let one = *dice.pick(&FIVE);
        let others: Vec<&str> = FIVE.into_iter().filter(|name| *name != one).collect();
        world.cut([one], others);
        world.run_for(dice.duration(Duration::ZERO..Duration::from_secs(3)));
        world.heal();
        world.run_for(dice.duration(Duration::ZERO..Duration::from_millis(700)));
    }
    world.run_until_operational();
    world.finish();
}

#[test]
fn recovery_goes_on_however_often_a_new_failure_interrupts_it() {
    // The last node crashes. Each time the survivors are about to recover, the last of them
    // crashes, too.
    Matrix::new(seed!()).nodes([8]).rounds(2).play(|case| {
        for interruptions in 1..=5 {
            let mut world = case.cluster();
            let mut dice = world.dice();
            world.each_sends(10, Guarantee::Safe);
            world.run_for(Duration::from_millis(5));
            world.crash(case.names()[7]);
            for victim in case.names().iter().take(7).rev().take(interruptions) {
                world.run_until_commit("a", 4 * case.change_max());
                world.run_for(dice.duration(Duration::ZERO..Duration::from_millis(12)));
                world.each_sends(1, Guarantee::Agreed);
                world.crash(victim);
            }
            world.run_until_operational();
            world.each_sends(5, Guarantee::Safe);
            case.finish(&mut world);
        }
    });
}

/// While a ring is formed without a crashed node, one member loses the others. The steps cover each
/// moment around the installation: that member may have installed the ring, or the others, or none
/// of them.
fn one_gets_away(case: &Case, others_die: bool) {
    for step in sample(0..24) {
        let mut world = case.cluster();
        let names = case.names();
        world.each_sends(10, Guarantee::Safe);
        world.run_for(Duration::from_millis(3));
        world.crash(names[case.nodes - 1]);
        world.run_until_commit("a", 4 * case.change_max());
        world.run_for(Duration::from_micros(500) * step);
        let survivors = &names[..case.nodes - 1];
        let one = survivors[usize::try_from(step).expect("small") % survivors.len()];
        let others: Vec<&str> = survivors
            .iter()
            .copied()
            .filter(|name| *name != one)
            .collect();
        if others_die {
            others.iter().for_each(|name| world.crash(name));
        } else {
            world.cut([one], others);
        }
        world.run_until_operational();
        world.start_all();
        case.finish(&mut world);
    }
}

#[test]
fn one_member_installs_a_ring_and_all_others_go_on_without_it() {
    Matrix::new(seed!())
        .nodes([3, 5, 8])
        .losses([0, 100])
        .play(|case| one_gets_away(case, false));
}

#[test]
fn one_member_installs_a_ring_and_all_others_die() {
    Matrix::new(seed!())
        .nodes([3, 5])
        .losses([0, 100])
        .play(|case| one_gets_away(case, true));
}

#[test]
fn a_large_backlog_of_an_old_ring_is_brought_in_bounded_time_and_once() {
    // One receiver misses nearly everything that the other nodes send. So all nodes hold thousands
    // of undelivered messages when another node crashes.
    Matrix::new(seed!())
        .nodes([4])
        .losses([0, 10])
        .play(|case| {
            let options = Options {
                window_size: 1500,
                max_messages: 500,
                ..Options::default()
            };
            let mut world = case.starting(options);
            world.run_until_operational();
            for from in [0, 1, 3] {
                let deaf = Quality {
                    loss: 900,
                    ..world.network_view().base()
                };
                world.network().set_path(from, 2, deaf);
            }
            for name in ["a", "b"] {
                world.sends(name, 10_000, 60, Guarantee::Safe);
            }
            world.run_for(Duration::from_millis(60));
            world.crash("d");
            world.network().heal(Quality::default());
            let before = world.network_view().counts().sent;
            let took = world.run_until_operational();
            world.run_until_delivered();
            let sent = world.network_view().counts().sent - before;
            assert!(took < case.change_max(), "{took:?}");
            // 20,000 messages fill a few thousand datagrams for two receivers each.
            assert!(sent < 20_000, "{sent} datagrams");
            case.finish(&mut world);
        });
}

#[test]
fn a_thousand_changes_leave_nothing_behind() {
    // The number of lines in a node's debug output measures the state that it holds.
    let mut world = World::started(
        seed!(),
        ["a", "b", "c"],
        Options {
            groups: vec!["alpha"],
            ..Options::default()
        },
    );
    world.run_until_operational();
    let mut sizes = Vec::new();
    let restarts = short_or(100, 500);
    // By then, the bounded histories of the links are full.
    let warm_up = 100;
    for change in 1..=warm_up + restarts {
        // The node is lost and returns: two changes.
        world.crash("c");
        world.run_for(Duration::from_millis(20));
        world.restart("c");
        world.run_until_operational();
        if change > warm_up && change % (restarts / 5) == 0 {
            world.run_for(Duration::from_secs(3));
            let executive = world.nodes()[0].executive.as_ref().expect("it runs");
            sizes.push(format!("{executive:#?}").lines().count());
        }
    }
    assert!(
        sizes.iter().max() <= sizes.iter().min().map(|least| least + least / 10).as_ref(),
        "{sizes:?}"
    );
    world.finish();
}
