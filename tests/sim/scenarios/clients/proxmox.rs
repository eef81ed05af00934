//! Proxmox' cluster file system: no acknowledged write is lost, and a hung node costs only itself.

mod plans;
mod qdevice;

use std::{
    collections::{BTreeMap, BTreeSet},
    env, panic,
    time::Duration,
};

use histories::SearchTally;
use sim::proxmox::{Excuse, Load, Round};

#[test]
fn a_node_that_is_cut_off_acknowledges_no_write() {
    plans::the_writer_is_cut_off();
}

#[test]
fn a_write_that_waits_at_another_node_is_not_acknowledged() {
    plans::the_witness_is_cut_off_during_a_repair();
}

#[test]
fn only_one_half_of_a_pair_acknowledges_its_last_writes() {
    plans::a_pair_merges_before_its_qdevice_has_chosen();
}

#[test]
fn a_daemon_without_its_pmxcfs_helps_nobody_to_write() {
    plans::an_outdated_pmxcfs_is_alone();
}

#[test]
fn writes_under_force_outlast_the_return_of_the_others() {
    plans::the_others_return_to_a_forced_node();
}

/// A write of node 3 waits in its stalled daemon. Node 2 then writes what the hung pmxcfs of node 1
/// never stores, and is cut off. Node 3's write is the first one without node 2.
#[test]
fn a_write_that_waited_in_a_stalled_daemon_is_the_newer_one() {
    let faults = "stall:3:10.5:0 hang:1:2:4.5 kill:1:1:6.4 cut:2:8:6.9";
    let result = plans::steady(plans::THREE + 4, faults).play();
    assert_eq!(result.map(|it| it.excuse), Ok(Some(Excuse::NotStored)));
}

#[test]
fn a_restart_of_pmxcfs_on_all_nodes_loses_no_write() {
    plans::the_last_writer_returns_last();
}

/// Three of five are back, and wait for the last writer. Then node 5 joins the ring.
#[test]
fn a_new_ring_does_not_end_the_wait_for_the_last_writer() {
    let unread = (1..=3).map(|node| format!("hang:{node}:2.5:2 kill:{node}:1:4 "));
    let faults = unread.collect::<String>() + "kill:4:12:4 restart:5:10:0";
    plans::gaps(&plans::steady(plans::FIVE, &faults));
}

#[test]
fn a_new_ring_does_not_wait_again_for_a_dead_pmxcfs() {
    let gaps = plans::gaps(&plans::steady(plans::THREE, "restart:2:20:0 kill:3:50:1"));
    assert!(gaps[0] < 28, "{gaps:?}");
}

/// The ring changes before the first pmxcfs is back.
#[test]
fn a_restart_of_all_daemons_loses_no_write() {
    let faults = "restart:1:1:0 restart:2:1:0.001 restart:3:1:0.01";
    for time in 0..50 {
        plans::gaps(&Round::with_faults(plans::THREE + 4 * time, faults));
    }
}

#[test]
fn a_pmxcfs_that_stays_away_is_awaited_for_a_limited_time() {
    let gaps = plans::gaps(&plans::steady(plans::THREE, "kill:2:1:0 kill:3:40:0"));
    assert!((15..18).contains(&gaps[0]), "{gaps:?}");
}

#[test]
fn two_pmxcfs_that_keep_crashing_in_turn_are_awaited_only_once() {
    let mut faults = "kill:1:1:8".to_owned();
    for start in [0, 14, 28, 42] {
        faults += &format!(" kill:4:12:{start} kill:5:12:{}", start + 7);
    }
    let gaps = plans::gaps(&plans::steady(plans::FIVE, &faults));
    assert!(gaps[1] < 18, "{gaps:?}");
}

#[test]
fn a_minority_undoes_no_write_of_the_majority() {
    plans::a_minority_returns_to_an_idle_majority();
}

/// Only node 1 stores the last writes of node 3. The others then make a single one without it. Which
/// database wins is the choice of pmxcfs, and each replica checks that no daemon has changed a state.
#[test]
fn the_database_with_more_writes_wins_even_if_they_have_failed() {
    let excuses = (0..10).filter_map(|time| {
        let mut round = Round::with_faults(plans::THREE + 8 * time, "split:3:9:0 power:1:20:1");
        round.load = Load::Burst;
        round.play().expect("within the stated limit").excuse
    });
    assert_eq!(
        BTreeSet::from_iter(excuses),
        [Excuse::FailedWritesWon].into()
    );
}

#[test]
fn no_pair_writes_in_turn_by_reboots() {
    plans::only_the_first_node_writes_alone("power:2:30:0 power:1:40:20");
}

#[test]
fn no_pair_writes_in_turn_by_ports() {
    plans::the_ports_of_a_pair_fail_in_turn();
}

#[test]
fn no_pair_writes_in_turn_by_restarts_of_pmxcfs() {
    plans::the_pmxcfs_of_a_pair_restart_in_turn();
}

/// The daemon of node 2 is back in the ring when node 1 fails, but its pmxcfs is not in the group.
#[test]
fn a_node_that_has_only_merged_gets_no_turn() {
    plans::only_the_first_node_writes_alone("power:2:15:0 kill:2:10:12 power:1:40:20");
}

#[test]
fn a_node_that_has_not_synchronised_gets_no_turn() {
    plans::a_node_fails_before_it_has_updated_its_peer();
}

#[test]
fn no_turn_follows_one_that_pmxcfs_has_yet_to_read() {
    plans::the_half_that_has_won_a_merge_stalls();
}

#[test]
fn a_hung_state_directory_delays_no_write() {
    let faults = "kill:3:4:0 cut:3:0.01:30";
    let hung = format!("{faults} state:1:30.01:0 state:2:30.01:0 state:3:30.01:0");
    let gaps = |faults| plans::gaps(&plans::steady(plans::THREE, faults));
    assert_eq!(gaps(&hung), gaps(faults));
}

#[test]
fn a_safe_message_reaches_its_sender_last() {
    plans::a_safe_message_reaches_its_sender_last();
}

#[test]
fn a_pmxcfs_that_reads_late_acknowledges_no_write_of_a_minority() {
    plans::pmxcfs_sleeps_through_an_eviction();
}

#[test]
fn a_gap_in_the_leases_makes_no_pmxcfs_leave() {
    plans::the_switch_returns_at_the_last_moment();
}

#[test]
fn a_hung_pmxcfs_blocks_the_others_only_until_it_is_disconnected() {
    plans::a_disk_hangs_and_another_node_restarts();
}

#[test]
fn a_slow_pmxcfs_blocks_the_others_no_longer_than_a_hung_one() {
    plans::a_disk_is_slow_and_another_node_restarts();
}

/// Only node 3 has been sent the last writes of node 1, and it has stored few of them.
#[test]
fn a_slow_pmxcfs_that_is_needed_for_quorum_keeps_its_writes() {
    let mut round = plans::steady(plans::THREE, "restart:2:40:0 power:1:60:30");
    round.slow_databases = vec![2];
    plans::gaps(&round);
}

#[test]
fn a_hung_pmxcfs_that_is_needed_for_quorum_keeps_its_writes() {
    plans::the_only_witness_hangs();
}

#[test]
fn no_client_gets_a_message_back_with_quorum_that_only_its_node_has() {
    plans::an_ordinary_sender_is_cut_off();
}

#[test]
fn any_client_hears_of_a_lost_quorum_before_its_last_message() {
    plans::a_ring_ends_before_the_lease();
}

#[test]
fn any_client_has_time_to_read_of_its_eviction() {
    plans::an_evicted_sender_resumes();
}

#[test]
fn a_second_join_is_refused() {
    plans::a_client_joins_again_after_its_leave();
}

#[test]
fn a_voter_without_proxmox_counts_for_the_group() {
    let mut round = plans::steady(plans::THREE, "kill:2:10:0");
    round.options.proxmox_hosts = 2;
    assert!(plans::gaps(&round)[0] < 2);
}

#[test]
fn the_group_is_counted_by_votes_and_with_the_arbiter() {
    let mut round = plans::steady(plans::THREE, "kill:2:10:0 kill:3:10:0");
    assert!(plans::gaps(&round)[0] >= 10);
    round.options.votes = vec![3, 1, 1];
    assert!(plans::gaps(&round)[0] < 2);
    assert!(plans::gaps(&plans::steady(plans::PAIR, "kill:1:10:0"))[1] < 2);
}

/// `FROM` and `SEEDS` choose the rounds, and `FAULTS` replaces their faults.
#[test]
fn random() {
    let mut tally = SearchTally::from_env(16);
    let faults = env::var("FAULTS").ok();
    let mut costs = BTreeMap::<String, QuorumCost>::new();
    for seed in tally.seeds() {
        let round = match &faults {
            Some(faults) => Round::with_faults(seed, faults),
            None => Round::draw(seed),
        };
        match panic::catch_unwind(|| round.play()) {
            Ok(Ok(result)) => {
                if faults.is_some() {
                    println!("seed {seed}: {result:.1?}");
                }
                tally.pass(seed, result.excuse);
                let cost = costs.entry(round.cluster_name()).or_default();
                cost.rounds += 1;
                cost.total += result.without_quorum;
                if round.has_single_fault() {
                    cost.of_single_faults += result.without_quorum;
                }
            }
            Ok(Err(story)) => {
                println!("{story}\nShrunk: {}", round.shrink(&story));
                tally.fail(seed);
            }
            // The simulator has printed the command.
            Err(_) => tally.fail(seed),
        }
    }
    for (cluster, cost) in costs {
        println!(
            "{cluster}: in {} rounds that passed, a node ran and none had quorum for {:.1?} \
             ({:.1?} after single faults)",
            cost.rounds, cost.total, cost.of_single_faults
        );
    }
    println!("{tally}");
    assert!(tally.has_passed(), "{tally}");
}

/// The time without quorum in the rounds of one kind of cluster.
#[derive(Default)]
struct QuorumCost {
    rounds: u64,
    total: Duration,
    of_single_faults: Duration,
}
