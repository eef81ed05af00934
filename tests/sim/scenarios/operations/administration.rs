//! An administrator changes the cluster while faults strike: random plans, and plans that once
//! failed.

mod plans;

use sim::{administration::Tally, case::Case, randomised};

macro_rules! tests {
    ($($name:ident,)+) => {$(
        #[test]
        fn $name() {
            plans::$name();
        }
    )+};
}

tests! {
    a_full_disk_refuses_a_change_for_all_nodes,
    a_partition_without_quorum_changes_nothing,
    votes_that_would_end_quorum_are_refused,
    a_change_that_is_cut_at_its_decision_is_reported_truly_and_settles,
    a_cut_change_of_files_without_a_version_is_reported_truly,
    a_cut_change_that_skips_versions_replaces_no_later_one,
    a_rotation_that_is_cut_at_its_decision_is_reported_truly_and_settles,
    a_node_that_loses_power_before_it_has_written_the_key_adopts_it,
    a_key_that_a_full_disk_refuses_is_written_later,
    votes_that_were_stored_before_a_rotation_and_a_removal_still_count,
    no_key_is_rotated_while_a_node_is_off,
    no_key_is_rotated_while_a_removed_node_is_still_a_voter,
    a_removal_that_loses_power_before_its_votes_are_stored_settles,
    a_removal_that_only_one_node_knows_to_be_decided_settles,
    the_node_with_most_of_the_votes_can_be_removed,
    a_list_that_waits_applies_although_a_disk_was_full,
    a_removal_that_only_a_node_with_a_full_disk_knows_applies_when_it_has_room,
    an_outdated_node_that_meets_a_removed_one_finds_the_cluster,
    a_node_that_has_never_listed_a_voter_reaches_it,
    an_edit_on_one_node_stays_there,
    blank_machines_with_a_grown_file_start_no_second_cluster,
    an_edit_that_is_taken_back_applies_once_its_machines_are_stopped,
    a_file_from_before_a_force_does_not_retire_the_forced_node,
    a_joined_node_that_has_missed_a_forced_change_returns_with_the_present_file,
    a_forced_node_without_a_vote_regains_quorum_once_its_file_has_one,
    a_fetched_file_spreads_after_its_source_is_lost,
    quorum_returns_beside_a_chain_of_removed_machines,
    blank_machines_get_no_file_without_a_voter_that_none_of_them_knows,
    a_fetched_removal_applies_by_force_after_most_of_its_nodes_are_lost,
    a_change_stays_although_its_ring_has_a_lower_sequence_than_the_last_one,
    a_node_retires_when_the_edit_that_has_added_it_is_taken_back,
    a_node_that_was_added_again_does_not_retire_for_its_earlier_removal,
    a_node_whose_removal_an_edit_has_replaced_does_not_retire,
    a_node_returns_once_the_strangers_in_its_ring_are_stopped,
    a_force_that_a_reload_has_interrupted_works_when_it_is_repeated,
    nodes_that_were_listed_again_with_a_former_key_return_with_the_present_one,
    an_interrupted_join_of_a_machine_with_a_former_key_works_when_it_is_repeated,
    a_rotation_behind_a_reload_is_judged_by_the_reloaded_file,
    after_two_forces_the_nodes_of_the_later_one_return_first,
    an_edit_that_is_taken_back_after_a_rotation_needs_the_key_too,
    a_change_that_is_overwritten_by_hand_on_all_nodes_may_be_lost,
    a_node_returns_once_the_removed_machine_in_its_ring_is_stopped,
    quorum_returns_once_the_removed_machine_beside_a_needed_node_is_stopped,
    a_removal_that_is_stored_while_the_view_waits_is_followed_by_a_change,
    a_reload_that_favours_absent_nodes_keeps_quorum,
    a_machine_that_is_set_up_from_a_removed_one_needs_the_present_key,
    the_key_of_the_only_voter_stays_when_an_edit_lists_the_others_again,
    a_node_that_a_file_without_a_version_lists_again_has_to_join,
}

fn case() -> Case {
    Case {
        administration: true,
        ..Case::default()
    }
}

#[test]
fn random_administration_keeps_every_promise() {
    let mut tally = Tally::default();
    for seed in 0..sim::effort::short_or(80, 150) {
        let outcome = randomised::run(case().seed(seed), &case());
        if let Some(violation) = outcome.violations.first() {
            panic!("{violation}\nrepeat: {}", case().seed(seed).repeat);
        }
        tally += &outcome.tally;
    }
    for action in [
        "node add",
        "node remove (running)",
        "node remove (absent)",
        "config set",
        "key rotate",
        "reload",
    ] {
        for result in ["applied", "refused", "of these cut"] {
            assert!(
                tally.of(action, result) > 0,
                "no {action} was {result}:\n{tally}"
            );
        }
    }
    for action in ["force", "replace a machine"] {
        assert!(tally.of(action, "applied") > 0, "no {action}:\n{tally}");
    }
}

#[test]
fn a_seed_repeats_its_administration() {
    for seed in 0..5 {
        let digest = || randomised::run(case().seed(seed), &case()).digest;
        assert_eq!(digest(), digest(), "seed {seed}");
    }
}
