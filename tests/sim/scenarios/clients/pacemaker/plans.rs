//! Rounds that each need one behaviour of the module `fencing`. The mutation tests run them, too.

use std::time::Duration;

use protocol::crypto::{ClusterKey, Protection};
use sim::{
    network::Quality,
    pacemaker::{Round, RoundResult, Stacks},
    seed,
    world::{Options, Seed, Timing, World},
};

/// Seeds for three migrated nodes: with diskless sbd of 5 s, with one of 15 s, and without.
const SHORT_SBD: u64 = 5;
const LONG_SBD: u64 = 1;
const NO_FENCING: u64 = 17;
const PAIR_WITH_SHORT_SBD: u64 = 83;
const FOUR_WITH_SHORT_SBD: u64 = 15;
const FOUR_MIGRATED_WITH_SHORT_SBD: u64 = 23;
const FIVE_WITH_SHORT_SBD: u64 = 10;
const PAIR_WITH_QDEVICE: u64 = 131;

fn play(cluster: u64, faults: &str) -> RoundResult {
    let round = Round::with_faults(cluster, faults);
    let result = round
        .play()
        .unwrap_or_else(|story| panic!("{story}\n{round}"));
    assert!(result.excuse.is_none(), "two writers: {result:?}\n{round}");
    result
}

pub(crate) fn a_cut_ends_just_after_the_eviction() {
    assert_eq!(play(SHORT_SBD, "cut:3:9:0").lost, [2].into());
}

/// The link from node 2 to node 1 times out just before the other two install a ring of all three.
pub(crate) fn a_cut_ends_while_the_next_ring_is_installed() {
    play(904_996, "cut:1:7.324:0 deaf:1:3.905:2.141");
}

pub(crate) fn a_node_stays_cut_off() {
    for node in 1..=3 {
        play(SHORT_SBD, &format!("cut:{node}:30:0"));
    }
}

/// It then waits longer for the others than they wait for it.
pub(crate) fn a_daemon_is_paused_and_stays_cut_off() {
    for seconds in [3.0, 4.0, 5.5, 6.5, 7.0, 7.5, 8.5] {
        play(SHORT_SBD, &format!("stall:1:{seconds}:0 cut:1:30:0"));
    }
    // The next ring of a pair is installed long before the arbiter has decided on it.
    play(PAIR_WITH_SHORT_SBD, "stall:1:5.4:0 cut:1:30:0");
}

/// The others have been waiting since the cut, and the lease expires unnoticed.
pub(crate) fn a_daemon_that_is_cut_off_pauses_around_its_eviction() {
    for stall in ["6.8:4", "3.4:6.5", "3.4:7.2", "6.8:7.5", "6.8:8.1"] {
        for cluster in [SHORT_SBD, PAIR_WITH_SHORT_SBD] {
            play(cluster, &format!("cut:1:30:0 stall:1:{stall}"));
        }
    }
    play(FIVE_WITH_SHORT_SBD, "split:1:30:0 stall:1:3.4:9.5");
}

/// Its ring has formed in time, but its view would come late.
pub(crate) fn the_losing_half_fails_while_it_waits_for_the_arbiter() {
    for start in [6.0, 6.2, 6.4] {
        play(
            PAIR_WITH_SHORT_SBD,
            &format!("cut:2:30:0 stall:2:4:{start}"),
        );
    }
    for start in [8.2, 8.4, 8.6] {
        play(
            FOUR_WITH_SHORT_SBD,
            &format!("split:3:40:0 power:3:40:{start}"),
        );
    }
}

/// Node 2 gives the vote back when it loses node 1, which ends its lease early.
pub(crate) fn the_half_with_the_arbiters_vote_breaks_up() {
    for start in [4.8, 5.0, 5.2, 5.4, 5.6] {
        let faults = format!("split:1:27.6:0 deaf:1:9.4:{start}");
        let result = play(FOUR_MIGRATED_WITH_SHORT_SBD, &faults);
        assert!(
            result.evictions > 0 && result.lost.contains(&0),
            "{result:?}"
        );
    }
}

/// Node 1 waits another round for node 2, while the majority has evicted both.
pub(crate) fn a_second_node_of_a_minority_fails() {
    for second in ["crash:2:1:8.8", "power:2:30:7", "stall:2:20:6"] {
        let result = play(FIVE_WITH_SHORT_SBD, &format!("split:1:30:0 {second}"));
        assert_eq!(result.lost.last().filter(|node| **node > 1), None);
    }
}

pub(crate) fn all_machines_pause_and_resume_in_turn() {
    for cluster in [LONG_SBD, NO_FENCING] {
        play(cluster, "freeze:1:9:0 freeze:2:10:0 freeze:3:11.9:0");
        play(cluster, "freeze:1:8.9:0 freeze:2:7.5:0 freeze:3:6:0");
    }
}

pub(crate) fn one_port_of_a_dead_switch_returns_late() {
    assert_eq!(play(LONG_SBD, "switch:1:10:0 cut:3:12:0").lost, [].into());
}

/// Its resources run all the time.
pub(crate) fn a_daemon_crashes_and_is_restarted() {
    assert_eq!(play(NO_FENCING, "crash:3:2:0").evictions, 0);
}

pub(crate) fn a_lease_expires_before_the_next_view() {
    assert_eq!(play(LONG_SBD, "cut:1:9:0").lease_gaps, 0);
}

pub(crate) fn a_busy_controller_is_evicted() {
    for seconds in [9.0, 9.25, 9.5, 9.75] {
        assert_eq!(
            play(NO_FENCING, &format!("stall:1:{seconds}:0")).late_reads,
            0
        );
    }
}

pub(crate) fn a_restarted_daemon_waits_for_its_controller() {
    // The long delay stands for a machine that is too busy to answer.
    let cases = [(true, 25), (false, 25), (true, 200)].repeat(8);
    for (value, (has_controller, delay_ms)) in (0..).zip(cases) {
        let options = Options {
            timing: Timing::migrated(3),
            // The exchange of keys then takes longer than a ring of the others.
            protection: Protection::Aes256Gcm(ClusterKey(vec![7; 128].into())),
            ..Options::default()
        };
        let mut world = World::started(Seed { value, ..seed!() }, ["a", "b", "c"], options);
        world.run_until_operational();
        let before = world.rings_told();
        world.crash("a");
        let slow = Quality {
            delay: Duration::from_millis(delay_ms),
            ..Quality::default()
        };
        for peer in [1, 2] {
            world.network().set_path(0, peer, slow);
        }
        world.restart_under_pacemaker(0);
        world.run_for(Duration::from_secs(2));
        assert!(world.nodes()[0].ready, "Pacemaker starts only then");
        assert_eq!(world.most_rings_since(&before, ["b", "c"]), 0);
        if has_controller {
            assert_eq!(Stacks::accompany(&mut world, 1, 40 * slow.delay), Ok(()));
        } else {
            world.run_for(Duration::from_secs(4));
        }
        assert_eq!(world.members_at("a"), ["a", "b", "c"]);
        assert_eq!(world.most_rings_since(&before, ["b", "c"]), 1);
    }
}

/// If the vote went to node 2, to node 1 and back, the turn of node 1 would end its sbd's countdown,
/// but not the wait of node 2.
pub(crate) fn the_vote_of_a_qdevice_returns_to_an_evicted_node() {
    let faults = "isolate:1:22:0 isolate:2:36:22 isolate:1:40:58";
    let result = play(PAIR_WITH_QDEVICE, faults);
    assert!(
        result.evictions > 0 && result.lost.contains(&0),
        "{result:?}"
    );
}

pub(crate) fn the_server_of_a_lone_survivor_restarts() {
    let result = play(PAIR_WITH_QDEVICE, "power:2:120:0 qnetd:1:15:30");
    assert_eq!(result.lost, [].into(), "healthy node");
}
