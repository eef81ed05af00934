//! Pacemaker and sbd: there are never two writers, and a sick node costs only itself.

mod plans;

use std::{env, panic};

use histories::SearchTally;
use sim::pacemaker::Round;

#[test]
fn a_cut_ends_just_after_the_eviction() {
    plans::a_cut_ends_just_after_the_eviction();
}

#[test]
fn a_cut_ends_while_the_next_ring_is_installed() {
    plans::a_cut_ends_while_the_next_ring_is_installed();
}

#[test]
fn a_second_node_of_a_minority_fails() {
    plans::a_second_node_of_a_minority_fails();
}

#[test]
fn a_daemon_that_is_cut_off_pauses_around_its_eviction() {
    plans::a_daemon_that_is_cut_off_pauses_around_its_eviction();
}

#[test]
fn the_losing_half_fails_while_it_waits_for_the_arbiter() {
    plans::the_losing_half_fails_while_it_waits_for_the_arbiter();
}

#[test]
fn the_half_with_the_arbiters_vote_breaks_up() {
    plans::the_half_with_the_arbiters_vote_breaks_up();
}

#[test]
fn a_node_stays_cut_off() {
    plans::a_node_stays_cut_off();
}

#[test]
fn a_daemon_is_paused_and_stays_cut_off() {
    plans::a_daemon_is_paused_and_stays_cut_off();
}

#[test]
fn all_machines_pause_and_resume_in_turn() {
    plans::all_machines_pause_and_resume_in_turn();
}

#[test]
fn one_port_of_a_dead_switch_returns_late() {
    plans::one_port_of_a_dead_switch_returns_late();
}

#[test]
fn a_daemon_crashes_and_is_restarted() {
    plans::a_daemon_crashes_and_is_restarted();
}

#[test]
fn a_lease_expires_before_the_next_view() {
    plans::a_lease_expires_before_the_next_view();
}

#[test]
fn a_busy_controller_is_evicted() {
    plans::a_busy_controller_is_evicted();
}

#[test]
fn a_restarted_daemon_waits_for_its_controller() {
    plans::a_restarted_daemon_waits_for_its_controller();
}

#[test]
fn crashes_of_pacemakers_daemons_make_no_node_exit() {
    for faults in ["dc:1:20:0", "controller:2:8:0", "fencer:3:1:0"] {
        let result = Round::with_faults(1, faults).play();
        assert_eq!(result.map(|it| it.lost), Ok([].into()), "{faults}");
    }
}

/// If the arbiter's vote went to node 2, to node 1 and back, the turn of node 1 would end its sbd's
/// countdown, but not the wait of node 2.
#[test]
fn ports_that_fail_in_turn_give_a_pair_no_second_writer() {
    const PAIR_WITH_LONG_SBD: u64 = 11;
    let faults = "isolate:1:12:0 isolate:2:12:12 isolate:1:40:24";
    let round = Round::with_faults(PAIR_WITH_LONG_SBD, faults);
    let result = round.play().expect("one writer");
    assert_eq!(result.excuse, None);
    assert!(
        result.evictions > 0 && result.lost.contains(&0),
        "{result:?}"
    );
}

#[test]
fn with_corosync_qdevice_ports_that_fail_in_turn_give_no_second_writer() {
    plans::the_vote_of_a_qdevice_returns_to_an_evicted_node();
}

#[test]
fn a_lone_survivor_outlives_a_restart_of_corosync_qnetd() {
    plans::the_server_of_a_lone_survivor_restarts();
}

/// `FROM` and `SEEDS` choose the rounds, and `FAULTS` replaces their faults.
#[test]
fn random() {
    let mut tally = SearchTally::from_env(20);
    let faults = env::var("FAULTS").ok();
    let mut with_loss = 0;
    for seed in tally.seeds() {
        let round = match &faults {
            Some(faults) => Round::with_faults(seed, faults),
            None => Round::draw(seed),
        };
        match panic::catch_unwind(|| round.play()) {
            Ok(Ok(result)) => {
                with_loss += usize::from(!result.lost.is_empty());
                tally.pass(seed, result.excuse);
            }
            Ok(Err(story)) => {
                println!("{story}\n{round}");
                tally.fail(seed);
            }
            // The simulator has printed the command.
            Err(_) => tally.fail(seed),
        }
    }
    println!("{with_loss} rounds with a reset\n{tally}");
    assert!(tally.has_passed(), "{tally}");
}
