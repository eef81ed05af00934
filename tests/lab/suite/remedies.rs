//! Each [`Remedy`] is carried out by a test, on each daemon for which it is printed.
//!
//! Such a test causes the fault, passes what a program has printed to [`follow`], and then checks
//! that the fault is gone and that nothing else has broken.

pub(crate) mod doctor;
mod site;

use std::{any::type_name_of_val as name, sync::Mutex};

use corosync_client::admin::{Remedy, RemedyKind};
use lab::{Flavour, sandbox::Test};

use crate::system::{
    applications::sessions,
    membership::{arbiter, record},
    operations::{changes, nodes},
    security::cleartext,
};
use crate::{production, proxmox, system::membership::damping};

/// The test that follows a remedy. A new kind does not compile until it has one.
fn test_of(kind: RemedyKind) -> &'static str {
    use RemedyKind::*;
    match kind {
        StartDaemon | SelectDaemon | StartQdevice => {
            name(&doctor::services_are_repaired_on_both_daemons)
        }
        CreateOrJoin => name(&doctor::fresh_machines_become_a_cluster),
        ApplyFile | DistributeFile | RestartNode | RestartLoneDaemon | ReopenLog
        | RemoveStrayFile => name(&doctor::files_are_repaired),
        ConvertToConf => {
            name(&crate::interop::guide::nightly::operations_after_pcs_is_installed_late)
        }
        RotateKey | CopyKeyFile | ApplyKeyFile => name(&doctor::keys_are_repaired),
        RemoveAbsentNode | RestoreWaitForAll => {
            name(&doctor::a_half_removed_node_is_removed_and_the_pair_survives_a_failure)
        }
        RaiseTimeout => name(&doctor::a_longer_timeout_tolerates_the_next_pause),
        AdmitNode => name(&damping::a_damped_node_is_shown_with_its_wait_and_a_command_admits_it),
        PanicWhenFenced | RaiseWatchdogTimeout | DetectPatiently => {
            name(&production::doctor::unsafe_settings_of_sbd_are_repaired_on_both_daemons)
        }
        KillPmxcfs | IsolatePmxcfs => {
            name(&proxmox::hung::doctor_names_a_frozen_pmxcfs_and_its_advice_frees_the_others)
        }
        StartPmxcfs | DoWithoutPmxcfs => {
            name(&proxmox::group::a_lone_pmxcfs_is_read_only_and_each_way_out_works)
        }
        RaiseProxmoxVersion => {
            name(&proxmox::file::doctor_finds_a_copy_that_has_overtaken_its_original)
        }
        ForceOnProxmox => {
            name(&proxmox::qdevice::after_a_common_power_loss_one_force_lasts_across_reboots)
        }
        ShortenProxmoxFailover => {
            name(&proxmox::commands::doctor_names_a_token_that_outlasts_the_watchdog)
        }

        // Refused commands, and changes of the votes that wait.
        RevokeInvitation | InviteAgain => name(&nodes::an_invitation_works_once_and_not_for_ever),
        RemoveIntruder | ReplaceLeakedKey => {
            name(&nodes::a_second_use_of_an_invitation_raises_an_alarm_on_both_sides)
        }
        RotateAfterRemoval => name(&nodes::a_removal_says_why_it_cannot_rotate_the_key),
        LowerExpectedVotes | UndoForce => {
            name(&changes::a_refused_change_of_expected_votes_says_how_to_force_and_how_to_end_that)
        }
        AskQnetdAgain => {
            name(&changes::a_node_that_qnetd_has_refused_gets_the_vote_when_it_asks_again)
        }
        ForceJoin => name(&changes::a_machine_of_another_cluster_joins_only_by_force),
        ForceChange => name(&changes::a_forced_removal_gives_the_last_of_three_nodes_quorum),
        ForceQuorum => name(&changes::one_of_three_nodes_gets_its_vote_back_after_losing_its_state),
        RestoreVotes | BringBackVoters => {
            name(&changes::a_reload_that_waits_says_for_what_and_can_be_taken_back)
        }
        AlignVotes => name(&changes::tie_breakers_that_two_halves_choose_give_neither_quorum),
        CompleteNewCluster => name(&changes::the_votes_of_a_former_cluster_do_not_count),
        UndoJoin => name(&changes::a_join_behind_a_firewall_fails_and_costs_no_quorum),
        ForceLocks => name(&sessions::what_cannot_be_safe_is_refused_with_its_reason),
        ReplaceArbiter | ReinviteArbiter => {
            name(&arbiter::an_arbiter_that_has_lost_its_key_is_replaced_at_the_same_address)
        }
        RepairArbiterDisk => {
            name(&record::an_arbiter_that_cannot_store_is_reported_before_the_failover)
        }
        StopDlm => name(&crate::interop::dlm::commands_that_would_break_the_dlm_are_refused),
        StopBeforeRemoval => name(
            &crate::production::changes::sbd_resets_are_avoided_while_a_node_is_removed_and_added,
        ),
        ForcePermanently => name(&crate::proxmox::file::a_change_does_not_end_forced_quorum),
        RemoveCryptoNone | ProvideKeyFile => name(&cleartext::an_unencrypted_cluster_gets_a_key),
        AllowCleartext => name(&cleartext::an_unencrypted_cluster_is_allowed_to_stay_so),
        Unknown => unreachable!("it is never printed"),
    }
}

/// What the test of this process has followed.
static FOLLOWED: Mutex<Vec<(RemedyKind, Flavour)>> = Mutex::new(Vec::new());

/// Asserts that `printed` proposes this remedy, and carries it out. `act` gets its commands as one
/// shell script, and must also do what the text asks to be done by hand.
pub(crate) fn follow<T>(
    daemon: Flavour,
    printed: &str,
    remedy: &Remedy,
    act: impl FnOnce(&str) -> T,
) -> T {
    let text = remedy.to_string();
    // Long lines are wrapped, and a sentence may begin with the remedy.
    let unwrapped = Vec::from_iter(printed.split_whitespace()).join(" ");
    assert!(
        unwrapped.to_lowercase().contains(&text.to_lowercase()),
        "{text:?} is not in:\n{printed}"
    );
    println!("{printed}\n==== {daemon}: {text}");
    let commands = Vec::from_iter(text.split('`').skip(1).step_by(2));
    let result = act(&commands.join(" && "));
    FOLLOWED
        .lock()
        .expect("no test goes on after a panic")
        .push((remedy.kind(), daemon));
    result
}

/// Fails if one of the tests that [`test_of`] names would never run.
pub(crate) fn assert_tested(tests: &[Test]) {
    for &kind in RemedyKind::ALL {
        let is_listed = tests.iter().any(|test| test.name == test_of(kind));
        assert!(is_listed, "the test of the remedy {kind} is not listed");
    }
}

/// Fails a test that has ended without following all of its remedies.
pub(crate) fn assert_followed(test: &Test) {
    let followed = FOLLOWED.lock().expect("no test goes on after a panic");
    for &kind in RemedyKind::ALL {
        if test_of(kind) != test.name {
            continue;
        }
        let mut daemons = vec![Flavour::Ours];
        if kind.works_on_corosync() {
            daemons.push(Flavour::Debian);
        }
        for daemon in daemons {
            assert!(
                followed.contains(&(kind, daemon)),
                "the remedy {kind} was not followed on {daemon}"
            );
        }
    }
}
