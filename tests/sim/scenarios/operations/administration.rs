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
    a_rotation_that_is_cut_at_its_decision_is_reported_truly_and_settles,
    a_node_that_loses_power_before_it_has_written_the_key_adopts_it,
    a_key_that_a_full_disk_refuses_is_written_later,
    no_key_is_rotated_while_a_node_is_off,
    no_key_is_rotated_while_a_removed_node_is_still_a_voter,
    a_removal_that_loses_power_before_its_votes_are_stored_settles,
    a_removal_that_only_one_node_knows_to_be_decided_settles,
    the_node_with_most_of_the_votes_can_be_removed,
    a_list_that_waits_applies_although_a_disk_was_full,
    an_outdated_node_that_meets_a_removed_one_finds_the_cluster,
    a_node_that_has_never_listed_a_voter_reaches_it,
    an_edit_on_one_node_stays_there,
    blank_machines_with_a_grown_file_start_no_second_cluster,
    a_reload_that_favours_absent_nodes_keeps_quorum,
}

/// Seeds that once failed.
const ONCE_FAILED: [&[u64]; 6] = [
    // An interrupted rotation made stored votes look foreign.
    &[100_663, 202_271],
    // A removed node left before the other one had stored the decision.
    &[203_739, 206_454],
    // A removed node kept a voter out of the ring.
    &[303_633, 387],
    // A node that restarted did not wait for the lease of a removed one.
    &[400_878, 401_182, 7_001_211],
    // A reload ended quorum in favour of absent nodes.
    &[263, 511, 68_872_200_332],
    // Half of the disks were lost around a power cut that ended last man standing, and the
    // administrator did not force quorum.
    &[67_673_400_598],
];

fn case() -> Case {
    Case {
        administration: true,
        ..Case::default()
    }
}

#[test]
fn random_administration_keeps_every_promise() {
    let mut tally = Tally::default();
    for seed in (0..sim::effort::short_or(80, 150)).chain(ONCE_FAILED.concat()) {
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
