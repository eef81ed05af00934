//! For each rule, the run that is known to detect its breach.

use model::{Algorithm, Cluster, Leases, Qdevice, Records, Views};
use protocol::mutant::Mutant;

use crate::{probe::Probe, scenarios};

/// Schedules, by their names.
macro_rules! scenario {
    ($($name:ident),+) => {
        vec![$(Probe::Scenario {
            name: stringify!($name),
            run: scenarios::$name,
        }),+]
    };
}

/// The runs that are known to detect the breach, in the order in which they are tried.
pub(crate) fn known(mutant: Mutant) -> Vec<Probe> {
    use Mutant as M;
    match mutant {
        M::LastWritesKeepQuorum => scenario!(the_writer_is_cut_off),
        M::BothHalvesKeepQuorum => scenario!(a_pair_merges_before_its_qdevice_has_chosen),
        M::AbsentPmxcfsVotes => scenario!(an_outdated_pmxcfs_is_alone),
        M::QuorumOvertakesWrites => scenario!(pmxcfs_sleeps_through_an_eviction),
        M::PmxcfsHearsLeaseGap => scenario!(the_switch_returns_at_the_last_moment),
        M::JoinEndsGroupQuorum => scenario!(the_others_return_to_a_forced_node),
        M::LeaversNotAwaited => scenario!(the_last_writer_returns_last),
        M::MinorityStoresWrites => scenario!(a_minority_returns_to_an_idle_majority),
        M::OwnSafeMessageFirst => scenario!(a_safe_message_reaches_its_sender_last),
        M::WriteNeedsNoReceipt => scenario!(the_witness_is_cut_off_during_a_repair),
        M::ReceiptsLagWithoutLimit => scenario!(receipts_fall_behind_a_stream),
        M::HungPmxcfsStays => scenario!(a_disk_hangs_and_another_node_restarts),
        M::OldWritesAreProgress => scenario!(a_disk_is_slow_and_another_node_restarts),
        M::NeededPmxcfsDisconnected => scenario!(the_only_witness_hangs),
        M::OwnMessageAtOnce => scenario!(an_ordinary_sender_is_cut_off),
        M::LastMessagesAtOnce => scenario!(a_ring_ends_before_the_lease),
        M::EvictedMergesAtOnce => scenario!(an_evicted_sender_resumes),
        M::SecondJoinAccepted => scenario!(a_client_joins_again_after_its_leave),
        M::RingNotInstalledLate => scenario!(a_cut_ends_while_the_next_ring_is_installed),
        M::EvictedNodeRejoins => scenario!(a_cut_ends_just_after_the_eviction),
        M::FencerNotDelayed => scenario!(a_node_stays_cut_off),
        M::DeadlineFromPlannedEnd => scenario!(the_half_with_the_arbiters_vote_breaks_up),
        M::SbdReassuredAfterPause => scenario!(
            a_second_node_of_a_minority_fails,
            the_losing_half_fails_while_it_waits_for_the_arbiter,
            a_daemon_that_is_cut_off_pauses_around_its_eviction,
            a_daemon_is_paused_and_stays_cut_off
        ),
        M::PauseCountsAsSilence => scenario!(all_machines_pause_and_resume_in_turn),
        M::StragglersEvicted => scenario!(one_port_of_a_dead_switch_returns_late),
        M::CrashNoticeUnderPacemaker => scenario!(a_daemon_crashes_and_is_restarted),
        M::RestartBeforeController => scenario!(a_restarted_daemon_waits_for_its_controller),
        M::ControllerHearsLeaseGap => scenario!(a_lease_expires_before_the_next_view),
        M::RejoinBeforeRead => scenario!(a_busy_controller_is_evicted),
        M::OneVisitStability | M::DuplicateTokenCounts | M::AruRaisedByOthers => {
            scenario!(what_counts_as_held_by_all_is_held_by_all)
        }
        M::LongLeaseKept => scenario!(a_long_lease_ends_when_the_members_assume_a_short_one),
        M::StrangersBridgeLease => scenario!(only_companions_renew_a_lease_in_the_sync),
        M::PacingIgnored => scenario!(slow_hosts_start_together),
        M::PauseBetweenPingsCounts => scenario!(a_dead_member_ends_no_link_between_the_others),
        M::SlowTokenLost => scenario!(a_rotation_outlasts_the_token_timeout),
        M::GrantWhenAgreed => vec![Probe::Scenario {
            name: "a release that only a minority hears",
            run: sim::sessions::unheard_release,
        }],
        M::TokensBeforeStored => vec![Probe::Scenario {
            name: "a reservation that reaches no disk",
            run: sim::sessions::lost_reservation,
        }],
        M::RenewedWithoutQuorum
        | M::AbsentHolderIgnored
        | M::RestartForgetsHolders
        | M::StaleSideGrants
        | M::PairGrantsApart => vec![Probe::Scenario {
            name: "histories of locks",
            run: locks_have_one_holder,
        }],
        M::FirstClockCounts => vec![Probe::Scenario {
            name: "restore with one clock",
            run: sim::sessions::clocks::restore_with_one_clock,
        }],
        M::TokensOutrunClocks => vec![Probe::Scenario {
            name: "frequent reservations",
            run: sim::sessions::clocks::frequent_reservations,
        }],
        M::TicketsRestart => vec![Probe::Scenario {
            name: "waiters of an absent node",
            run: sim::sessions::clocks::waiters_of_an_absent_node,
        }],
        M::TicketsIgnoreClocks => vec![Probe::Scenario {
            name: "waiters on both sides",
            run: sim::sessions::clocks::waiters_on_both_sides,
        }],
        M::HolderWaitRestarts => vec![Probe::Scenario {
            name: "a crash loop",
            run: sim::sessions::crash_loop,
        }],
        M::FreedWhenDelivered => random(&[0]),
        M::AruGoesOneStep => random(&[0]),
        M::SafeLikeAgreed => scenario!(what_counts_as_held_by_all_is_held_by_all),
        M::ForeignDataTaken => random(&[14]),
        M::JoinDiscarded => scenario!(a_member_that_gathers_is_followed),
        M::RingSeqNotStored => random(&[0]),
        M::RingSeqRestarts => random(&[3]),
        M::RecoveryBringsFew => scenario!(recovery_brings_hundreds_of_frames),
        M::HoleWithoutSenderFilter => random(&[6]),
        M::SplitMessageCrosses => random(&[4]),
        M::ClientsNotHeld => random(&[0]),
        M::BarrierEndsEarly => random(&[0]),
        M::LostNodesStay => random(&[0]),
        M::AsksForTheYoungest => scenario!(frames_that_the_token_overtakes_are_not_asked_for),
        M::HeldDespiteRequests => scenario!(a_token_that_carries_requests_is_not_held),
        M::UnprovenSafeInRegular => {
            scenario!(a_safe_message_that_one_lacked_waits_for_the_transitional_configuration)
        }
        M::PlanIgnoresOthers => scenario!(what_one_member_knew_to_be_everywhere_counts_for_all),
        M::ObligationsForgotten => {
            scenario!(a_member_that_let_another_install_delivers_what_that_one_may_have_delivered)
        }
        M::ObligationsNotUnited | M::OldRingForgotten => {
            scenario!(what_one_member_owes_all_owe_that_go_on_with_it)
        }
        M::LargeFrameNotResent => scenario!(a_frame_larger_than_the_bringers_datagrams_is_brought),
        M::FirstTokenTwice | M::CompletionNotReset => {
            scenario!(commit_tokens_that_come_again_start_one_token)
        }
        M::KnownDownWaitedFor => scenario!(a_member_known_to_be_down_is_not_waited_for),
        M::LeaveIgnored => scenario!(a_member_that_leaves_is_replaced_at_once),
        M::StaleJoinCounts => {
            scenario!(what_members_said_before_the_installation_is_old)
        }
        M::StaleCommitToken => scenario!(a_commit_token_of_an_earlier_ring_forms_none),
        M::TimersBeforeInputs => scenario!(what_came_during_a_pause_is_read_before_the_clock),
        M::WindowMovedUnopened => scenario!(a_forged_number_moves_no_window),
        M::WindowBackwards => scenario!(a_late_datagram_is_not_an_old_one),
        M::WindowNotCleared => random(&[2]),
        M::PoorLinksIgnored => scenario!(a_node_with_heavy_loss_stays_outside),
        M::MajorityBootstraps | M::FileIgnoredAtStart => vec![Probe::Scenario {
            name: "the model of daemons",
            run: daemons_keep_the_guarantee,
        }],
        M::UnwinnableProposal
        | M::FileWinsAtStart
        | M::DeviceIsWitness
        | M::BlankDiskVotes
        | M::ReplacedMachineIsOff
        | M::ForceSurvivesRestart
        | M::AdjustmentIgnored
        | M::ChangeWithoutQuorum
        | M::OneWitnessDecides
        | M::ProposalIgnored => {
            vec![Probe::Scenario {
                name: "the model",
                run: small_clusters_keep_one_quorate_side,
            }]
        }
        M::ArbiterForgets
        | M::LateClaimCounts
        | M::ReplacedGrantKept
        | M::LateRenewalCounts
        | M::GrantWithoutMargin => {
            vec![Probe::Scenario {
                name: "the model of leases",
                run: one_side_has_the_vote,
            }]
        }
        M::LeaseOutlastsGrant => scenario!(a_member_without_a_grant_of_its_own_has_no_quorum),
        M::AbsentNodesStayCurrent | M::HalfWorksBeforeStored | M::OldCatchUpCounts => {
            vec![Probe::Scenario {
                name: "the model of records",
                run: a_half_has_the_history,
            }]
        }
        M::RingNeedsNoRecord => scenario!(a_half_waits_for_the_arbiters_disk),
        M::GroupNeedsNoRecord => scenario!(the_pmxcfs_of_a_pair_restart_in_turn),
        M::LosingHalfStaysCurrent => scenario!(the_half_that_has_won_a_merge_stalls),
        M::CurrentWithoutVote => scenario!(the_ports_of_a_pair_fail_in_turn),
        M::OutdatedNodeTakesVote
        | M::MergeWithoutLeaseStaysCurrent
        | M::AbsentCopyStaysCurrent
        | M::RegainedVoteIsKept => {
            vec![Probe::Scenario {
                name: "the model of corosync-qdevice",
                run: || a_group_has_the_writes(&[]),
            }]
        }
        M::UnansweredRingKeepsVote => vec![Probe::Scenario {
            name: "that model, with one node alone",
            run: || a_group_has_the_writes(&[&[2]]),
        }],
        M::RecordNeedsNoGroup | M::ForcedGroupOutdatesNobody => vec![Probe::Scenario {
            name: "that model, with both nodes alone",
            run: || a_group_has_the_writes(&[&[1], &[2]]),
        }],
        M::UnstoredRecordCounts => scenario!(a_lone_writer_cannot_store_that_its_peer_is_back),
        M::UndecidedGroupGetsQuorum => {
            scenario!(an_outdated_pmxcfs_is_alone_until_the_qdevice_votes)
        }
        M::EvictedHalfTakesVote => scenario!(the_vote_of_a_qdevice_returns_to_an_evicted_node),
        M::SurvivorRefusesVote => scenario!(the_server_of_a_lone_survivor_restarts),
        M::CurrentBeforeUpdate => scenario!(a_node_fails_before_it_has_updated_its_peer),
        M::CurrentBeforeTokens => {
            scenario!(a_node_that_cannot_store_the_last_tokens_is_not_current)
        }
        M::AnyArbiterVotes => scenario!(only_the_arbiters_of_the_voter_set_count),
        M::LeaseWithoutMargin
        | M::LeaseFromLastVisit
        | M::LeaseFromRingEnd
        | M::PromiseForgotten
        | M::RestartAssumesNoHolders
        | M::UnlistedHolderForgotten => {
            vec![Probe::Scenario {
                name: "the model of views",
                run: no_view_excludes_a_lease,
            }]
        }
        M::LostHolderUnlisted => {
            scenario!(a_restarted_node_waits_for_a_lease_that_only_its_last_incarnation_knew)
        }
        M::AnnouncedAtOnce => scenario!(restarted_nodes_wait_for_the_lease_of_the_third),
        M::RestartForgetsToWait => random(&[21]),
        M::FullQueueOvertaken => random(&[18]),
        M::ReplayAccepted => scenario!(what_comes_again_is_dropped),
        M::LeaveOvertakesMessages => scenario!(what_a_program_sent_before_it_left_is_heard),
        M::StagingKept => {
            scenario!(what_a_node_reported_before_it_died_in_the_barrier_is_forgotten)
        }
        M::AbortedRoundCounts => scenario!(what_was_queued_for_an_abandoned_barrier_does_not_count),
        M::AnyPieceContinues => scenario!(a_piece_of_another_message_ends_none),
        M::EveryJoinAnswered => random(&[6]),
        M::AruRaisedInTheSameVisit => scenario!(catching_up_with_a_held_token_hides_no_gap),
        M::LoweredAruIgnored => scenario!(what_was_lowered_since_counts),
        M::TokenFromAnyMember => scenario!(a_token_skips_no_member),
        M::AckFromAnyMember => scenario!(only_the_next_member_can_stop_the_repair_of_a_token),
        M::HoldCancelledByStrangers => scenario!(only_members_can_request_the_token),
        M::HoldCancelIgnored => scenario!(a_requested_token_comes_at_once),
        M::HoldCancelNotRepeated => scenario!(a_lost_request_for_the_token_is_repeated),
        M::VisitCutShort => scenario!(a_visit_is_complete_before_a_gather),
        M::AcceleratedAlone => scenario!(one_plain_member_makes_a_plain_ring),
        M::NonceSharedByLinks => scenario!(packet_numbers_are_unique_across_links),
        M::CommitTokenFromAnyMember => scenario!(a_commit_token_skips_no_member),
        M::CliqueIgnored => scenario!(two_of_four_that_lose_each_other_settle),
        M::OneEndMakesALink => scenario!(a_node_that_one_end_denies_is_left_out),
        M::SilentWaitedFor | M::UnresponsiveForGood => {
            scenario!(a_silent_node_is_left_out_until_its_frames_arrive)
        }
        M::MergeAtOnce => scenario!(many_that_meet_at_once_become_one_ring_by_one_change),
        M::DoubtWithdrawsChoice => scenario!(a_late_doubt_costs_a_merge_no_further_ring),
        M::DoubtsProlongGather => scenario!(doubts_do_not_prolong_the_wait_for_a_missing_link),
        M::MembersDisplaced => scenario!(nodes_that_return_displace_no_member),
        M::LateTokenNotForgiven => scenario!(a_late_token_prevents_no_later_merge),
        M::DissentJudgedAtOnce => {
            scenario!(a_restart_just_before_the_consensus_timeout_splits_no_members)
        }
        M::LeaverKeepsPrecedence => {
            scenario!(a_node_that_has_left_for_a_ring_of_its_own_displaces_no_member_that_stayed)
        }
        M::OwnRingTakenForAnother => {
            scenario!(a_crash_while_only_some_members_have_installed_the_ring_splits_no_members)
        }
        M::FlappingNotDamped => scenario!(a_node_that_stalls_the_ring_is_kept_out),
        M::AppliedDespiteRefusal => scenario!(a_full_disk_refuses_a_change_for_all_nodes),
        M::ProposalWithoutQuorum => scenario!(a_partition_without_quorum_changes_nothing),
        M::ObstacleIgnored => scenario!(votes_that_would_end_quorum_are_refused),
        M::DoubtForgotten => scenario!(a_cut_change_of_files_without_a_version_is_reported_truly),
        M::SuccessUnconfirmed | M::EqualVersionsStay | M::EarlierRingWins => {
            scenario!(a_change_that_is_cut_at_its_decision_is_reported_truly_and_settles)
        }
        M::RetiresWithVote | M::UnlistedVotersDropped => {
            scenario!(a_removal_that_loses_power_before_its_votes_are_stored_settles)
        }
        M::RetiresForAnyFile => {
            scenario!(a_node_whose_removal_an_edit_has_replaced_does_not_retire)
        }
        M::PostponedListGivenUp => scenario!(a_list_that_waits_applies_although_a_disk_was_full),
        M::PostponedWithoutQuorum => {
            scenario!(an_outdated_node_that_meets_a_removed_one_finds_the_cluster)
        }
        M::UnagreedFileSpreads => scenario!(an_edit_on_one_node_stays_there),
        M::KeyWithoutAll => scenario!(no_key_is_rotated_while_a_node_is_off),
        M::KeyWithoutVoters => scenario!(no_key_is_rotated_while_a_removed_node_is_still_a_voter),
        M::WholeKeyNamesCluster => {
            scenario!(votes_that_were_stored_before_a_rotation_and_a_removal_still_count)
        }
        M::StoredKeyNotAdopted => {
            scenario!(a_node_that_loses_power_before_it_has_written_the_key_adopts_it)
        }
    }
}

fn small_clusters_keep_one_quorate_side() {
    let operated = Cluster::of_three(1).with_files(&[]).with_operator();
    for cluster in [
        operated,
        Cluster::of_three(1),
        Cluster::of_pair_with_device(2),
    ] {
        if let Some(violation) = model::check(cluster.with_twin()).violation {
            panic!("{violation}");
        }
    }
}

fn daemons_keep_the_guarantee() {
    let outcome = model::Daemons::of_node_lists().check(1, &std::sync::Arc::default());
    assert_eq!(outcome.violation, None);
}

fn one_side_has_the_vote() {
    let alone = vec![vec![vec![1]], vec![vec![2]]];
    for leases in [
        Leases::of_pair(1, 3, 0, 0),
        Leases {
            sides: alone,
            ..Leases::of_pair(1, 3, 1, 2)
        },
    ] {
        if let Some(violation) = leases.check().violation {
            panic!("{violation}");
        }
    }
}

fn a_group_has_the_writes(opening: &'static [&'static [u32]]) {
    let bounds = Qdevice {
        partitions: Records::PAIR,
        opening,
        algorithm: Algorithm::Lms,
        events: 4,
    };
    assert_eq!(bounds.check().violation, None);
}

fn a_half_has_the_history() {
    for (terms, faults) in [(4, 0), (3, 2)] {
        let records = Records {
            partitions: Records::PAIR,
            arbiters: 1,
            terms,
            faults,
        };
        assert_eq!(records.check().violation, None);
    }
}

fn no_view_excludes_a_lease() {
    if let Some(violation) = Views::SHORT.check().violation {
        panic!("{violation}");
    }
}

/// Runs of the randomised simulation with these seeds.
fn random(seeds: &[u64]) -> Vec<Probe> {
    seeds.iter().map(|&seed| Probe::Random { seed }).collect()
}

/// Rules without a mutation because breaking them has no visible effect, with the reason.
pub(crate) const UNBROKEN: &[(&str, &str)] = &[
    (
        "what one member has delivered is held by all",
        "a safe message is delivered only when it is stable, which members report too",
    ),
    (
        "a receiver drops incomplete messages at a change",
        "the sender restarts with the first fragment, which replaces the incomplete message",
    ),
    (
        "early frames of a new ring are kept",
        "without it they are requested, which costs a rotation",
    ),
    (
        "a duplicated token does not delay the detection of its loss",
        "the node after the lost hop receives no duplicate, and its join informs all",
    ),
    (
        "a commit token is complete the second time",
        "each node adds its report before it passes the token on, and hops are counted",
    ),
    (
        "an outdated node's group waits until its vote is withdrawn",
        "the withdrawal has always been delivered before the change of the group is stable",
    ),
    (
        "a client that left does not end once more",
        "the second end finds no member",
    ),
    (
        "a node's report removes its own processes only",
        "members that stayed together have delivered the same ends of processes",
    ),
    (
        "a member's new incarnation is detected at once",
        "its links report it, and so does its own join; one of the two is enough",
    ),
    (
        "a join that accuses its reader is not followed, and no node accuses itself",
        "joins exclude only incarnations that have ended",
    ),
    (
        "members agree on the same sets",
        "a commit token that names other members is not accepted",
    ),
    (
        "an old merge-detect is ignored",
        "its serial number shows its age, too, and it has no effect alone",
    ),
    (
        "a ring is given up only when all members of the next one have named it",
        "where rows and the time without news are the same, so is the choice; no run has shown a difference",
    ),
    (
        "a new node's report of lost peers is its own",
        "it reports only which nodes it reaches itself",
    ),
];

/// Rules that the code implements, and whose mutations are not written yet.
pub(crate) const NOT_WRITTEN: &[&str] =
    &["stake: a ring is chosen by the latest voter set, also if that is only proposed"];

fn locks_have_one_holder() {
    for seed in 0..60 {
        if let Err(story) = sim::sessions::play(seed, sim::sessions::Clocks::Unset) {
            panic!("locks: seed {seed}: {story}");
        }
    }
}
