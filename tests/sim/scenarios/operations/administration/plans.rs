//! Short plans, each for one rule. They are tests of their own, and the mutation tests use them,
//! too.

use std::time::Duration;

use sim::{
    administration::{self, Change, Command, ForceBy, HandEdit, Plan, Step, Tally, Then},
    files::Tie,
    world::{Cut, Fault, Seed, Stage},
};

pub(crate) fn a_full_disk_refuses_a_change_for_all_nodes() {
    let tally = holds(
        3,
        &[
            (0, fault(0, Fault::FullEtc, 3000)),
            (100, change(1, Change::Token(15))),
        ],
    );
    assert_eq!(tally.of("config set", "refused"), 1, "{tally}");
}

pub(crate) fn a_partition_without_quorum_changes_nothing() {
    let tally = holds(
        3,
        &[
            (0, fault(0, Fault::Isolation, 6000)),
            (3000, change(0, Change::Token(15))),
        ],
    );
    assert_eq!(tally.of("config set", "refused"), 1, "{tally}");
}

pub(crate) fn votes_that_would_end_quorum_are_refused() {
    let tally = holds(
        3,
        &[
            (0, fault(2, Fault::PowerCut, 6000)),
            (3000, change(0, Change::Votes(2, 3))),
        ],
    );
    assert_eq!(tally.of("config set", "refused"), 1, "{tally}");
}

/// The partition keeps the decision from some nodes. Then the majority makes another change, with
/// the same version.
pub(crate) fn a_change_that_is_cut_at_its_decision_is_reported_truly_and_settles() {
    cut_changes_of_version(1);
}

pub(crate) fn a_cut_change_of_files_without_a_version_is_reported_truly() {
    cut_changes_of_version(0);
}

fn cut_changes_of_version(version: u8) {
    let mut tally = Tally::default();
    for (on, other, cut) in cuts_at_the_decision() {
        let (first, second) = (
            change(on, Change::Token(15)),
            change(other, Change::Tie(Tie::Highest)),
        );
        // A node gets its own request last. Only a slow disk makes another verdict the last one.
        let mut plan = Plan {
            disk_max: Duration::from_millis(30),
            ..Plan::of(3, &[(0, cut), (0, first), (3000, second)])
        };
        plan.file.version = version;
        tally += &plan_holds(&plan);
    }
    assert!(tally.of("config set", "unknown") > 0, "{tally}");
}

/// Only the node that is cut off has the higher version when the majority makes another change.
pub(crate) fn a_cut_change_that_skips_versions_replaces_no_later_one() {
    let mut tally = Tally::default();
    for (on, other, cut) in cuts_at_the_decision() {
        let first = Step::Run(on, Command::Skip(Change::Token(15)));
        let second = change(other, Change::Tie(Tie::Highest));
        tally += &plan_holds(&Plan {
            disk_max: Duration::from_millis(30),
            ..Plan::of(3, &[(0, cut), (0, first), (3000, second)])
        });
    }
    assert!(tally.of("config set", "unknown") > 0, "{tally}");
}

/// A second rotation must not replace the key that the lost node may use.
pub(crate) fn a_rotation_that_is_cut_at_its_decision_is_reported_truly_and_settles() {
    let mut tally = Tally::default();
    for (on, other, cut) in cuts_at_the_decision() {
        tally += &holds(3, &[(0, cut), (0, rotate(on)), (3000, rotate(other))]);
    }
    assert!(tally.of("key rotate", "unknown") > 0, "{tally}");
}

pub(crate) fn a_node_that_loses_power_before_it_has_written_the_key_adopts_it() {
    // If the first node to apply it is lost, the others may never decide.
    for skips in 0..3 {
        holds(
            3,
            &[
                (0, cut(Stage::Apply, skips, 0, Fault::PowerCut)),
                (0, rotate(2)),
            ],
        );
    }
}

pub(crate) fn a_key_that_a_full_disk_refuses_is_written_later() {
    holds(
        3,
        &[(0, cut(Stage::Apply, 0, 0, Fault::FullEtc)), (0, rotate(2))],
    );
}

/// Node 1 cannot store its votes while both the key and the node list change. Then it restarts, and
/// quorum needs its vote.
pub(crate) fn votes_that_were_stored_before_a_rotation_and_a_removal_still_count() {
    let tally = holds(
        4,
        &[
            (0, fault(0, Fault::FullVar, 20_000)),
            (100, rotate(1)),
            (2000, change(1, Change::Remove(3))),
            (12_000, Step::Lose(2)),
            (12_000, fault(0, Fault::PowerCut, 1000)),
        ],
    );
    assert_eq!(tally.of("key rotate", "applied"), 1, "{tally}");
    assert_eq!(tally.of("node remove (running)", "applied"), 1, "{tally}");
    let forced = tally.of("finished at the end", "force, because machines were lost");
    assert_eq!(forced, 0, "{tally}");
}

pub(crate) fn no_key_is_rotated_while_a_node_is_off() {
    let tally = holds(
        3,
        &[(0, fault(2, Fault::PowerCut, 6000)), (3000, rotate(0))],
    );
    assert_eq!(tally.of("key rotate", "refused"), 1, "{tally}");
}

/// Node 1 cannot store the voter set without node 2, so the vote of that node is still needed.
pub(crate) fn no_key_is_rotated_while_a_removed_node_is_still_a_voter() {
    let (full, off) = (
        fault(0, Fault::FullVar, 12_000),
        fault(1, Fault::PowerCut, 12_000),
    );
    let tally = holds(
        3,
        &[
            (0, full),
            (0, off),
            (6000, change(2, Change::Remove(1))),
            (7000, rotate(2)),
        ],
    );
    assert_eq!(tally.of("key rotate", "refused"), 1, "{tally}");
}

/// The file without node 1 is installed, but the voter set cannot be stored.
pub(crate) fn a_removal_that_loses_power_before_its_votes_are_stored_settles() {
    for node in 0..2 {
        let (full, blackout) = (
            fault(node, Fault::FullVar, 3000),
            fault(0, Fault::Blackout, 3000),
        );
        holds(
            2,
            &[
                (0, full),
                (10, change(0, Change::Remove(0))),
                (1000, blackout),
            ],
        );
    }
}

/// One node may be alone in knowing the decision. After its restart it does not reach the removed
/// node any more.
pub(crate) fn a_removal_that_only_one_node_knows_to_be_decided_settles() {
    for (alone, step) in (1..3).flat_map(|alone| (0..20).map(move |step| (alone, step))) {
        let cut = cut(Stage::Store, 2, 400 * step, Fault::Partition(1 << alone));
        holds(
            3,
            &[
                (0, cut),
                (0, change(0, Change::Remove(0))),
                (1000, fault(alone, Fault::Crash, 100)),
            ],
        );
    }
}

/// Node 2 is gone before node 3 can write the file, so the first reload that would apply it is
/// refused.
pub(crate) fn a_list_that_waits_applies_although_a_disk_was_full() {
    let full = cut(Stage::Apply, 1, 0, Fault::FullEtc);
    holds(
        3,
        &[
            (0, full),
            (0, change(0, Change::Remove(1))),
            (500, Step::Lose(1)),
        ],
    );
}

/// Node 2 crashes before it has written the file, and node 3 is the one that is removed. So all
/// nodes have the old file when the faults end, until node 1 repeats its write.
pub(crate) fn a_removal_that_only_a_node_with_a_full_disk_knows_applies_when_it_has_room() {
    let lasting = |skips, fault| {
        Step::Cut(Cut {
            stage: Stage::Apply,
            skips,
            after: Duration::ZERO,
            fault,
            lasts: Duration::from_secs(60),
        })
    };
    let steps = [
        (0, lasting(0, Fault::Crash)),
        (0, lasting(1, Fault::FullEtc)),
        (0, change(0, Change::Remove(2))),
    ];
    let tally = plan_holds(&Plan {
        // The pause between two attempts has grown to its maximum.
        end: Duration::from_secs(35),
        ..Plan::of(3, &steps)
    });
    assert_eq!(tally.of("node remove (running)", "unknown"), 1, "{tally}");
    let waits = tally.of("finished at the end", "a wait for a failed write");
    assert!(waits > 0, "{tally}");
}

pub(crate) fn the_node_with_most_of_the_votes_can_be_removed() {
    let tally = holds(
        2,
        &[
            (0, change(0, Change::Votes(0, 2))),
            (1000, change(1, Change::Remove(0))),
        ],
    );
    assert_eq!(tally.of("node remove (running)", "applied"), 1, "{tally}");
}

/// Nodes 1 and 2 are away while node 2 is removed and a new node comes. Then node 1 meets node 2
/// before the others.
pub(crate) fn an_outdated_node_that_meets_a_removed_one_finds_the_cluster() {
    let away = fault(0, Fault::Partition(0b11), 9000);
    holds(
        5,
        &[
            (0, away),
            (4000, change(2, Change::Remove(1))),
            (5000, change(2, Change::Add(5))),
        ],
    );
}

/// Node 3 is away while node 4 comes, and until its removal is interrupted. So no file of node 3
/// lists that voter.
pub(crate) fn a_node_that_has_never_listed_a_voter_reaches_it() {
    let mut tally = Tally::default();
    for step in 0..8 {
        tally += &holds(
            2,
            &[
                (0, fault(0, Fault::Partition(1 << 2), 12_000)),
                (100, change(0, Change::Add(2))),
                (2000, change(0, Change::Add(3))),
                (6000, change(0, Change::Remove(1))),
                (
                    9000,
                    cut(Stage::Store, 0, 400 * step, Fault::Partition(1 << 3)),
                ),
                (9000, change(0, Change::Remove(3))),
            ],
        );
    }
    assert!(tally.of("node remove (running)", "unknown") > 0, "{tally}");
}

pub(crate) fn an_edit_on_one_node_stays_there() {
    let edit = HandEdit {
        change: Change::Token(15),
        raises_version: true,
        copies: 0,
        then: Then::Restart,
    };
    holds(3, &[(0, Step::Edit(0, edit))]);
}

/// The new machines are a majority of their file, and cannot reach the only voter.
pub(crate) fn blank_machines_with_a_grown_file_start_no_second_cluster() {
    for then in [Then::Nothing, Then::Reload, Then::Restart] {
        let edit = HandEdit {
            change: Change::Grow(0b110),
            raises_version: true,
            copies: u8::MAX,
            then,
        };
        let tally = holds(
            1,
            &[
                (0, fault(0, Fault::Isolation, 9000)),
                (2000, Step::Edit(0, edit)),
            ],
        );
        assert_eq!(tally.of("edit", "not possible"), 0, "{tally}");
    }
}

/// Node 2 was added but has never met node 1. An edit starts three more machines, and is taken back
/// on the first two. Node 2 stays in a ring with the three, whose files block its reload.
pub(crate) fn an_edit_that_is_taken_back_applies_once_its_machines_are_stopped() {
    let edit = HandEdit {
        change: Change::Grow(0b1_1111),
        raises_version: false,
        copies: u8::MAX,
        then: Then::Restart,
    };
    let tally = holds(
        1,
        &[
            (0, fault(0, Fault::Isolation, 20_000)),
            (100, change(0, Change::Add(1))),
            (3000, Step::Edit(0, edit)),
            (6000, Step::TakeBack(Then::Reload)),
        ],
    );
    assert!(tally.of("reload", "refused") > 0, "{tally}");
    let stopped = tally.of(
        "finished at the end",
        "a machine stopped that blocked a reload",
    );
    assert_eq!(stopped, 3, "{tally}");
}

/// Node 1 is removed while it is isolated, but the others lose quorum before that is decided. They
/// are switched off, node 1 is forced, and node 3 returns with the file that lacks it.
pub(crate) fn a_file_from_before_a_force_does_not_retire_the_forced_node() {
    // Its reload of the forced file races with the change of the voters.
    for disk_ms in [1, 2, 3, 5, 10, 30] {
        let mut plan = Plan::of(
            3,
            &[
                (268, fault(0, Fault::Isolation, 19_773)),
                (10_366, change(2, Change::Add(1))),
                (10_369, fault(2, Fault::FullVar, 38_882)),
                (11_027, change(1, Change::Remove(0))),
                (11_370, Step::Lose(1)),
                (24_895, Step::Run(1, Command::Reload)),
                (69_228, Step::Force(0, ForceBy::Removal)),
            ],
        );
        (plan.file.version, plan.file.token_tenths) = (0, 0);
        plan.file.tie = Tie::Lowest;
        plan.disk_max = Duration::from_millis(disk_ms);
        let tally = plan_holds(&plan);
        assert_eq!(tally.of("node remove --force", "applied"), 1, "{tally}");
        let returned = tally.of("finished at the end", "a machine switched on after force");
        assert!(returned > 0, "{tally}");
    }
}

/// Node 2 gets its files while it is cut off. Node 3 is forced, and then makes another file with
/// their version. Config sync does not replace that of a join, so the administrator copies one.
pub(crate) fn a_joined_node_that_has_missed_a_forced_change_returns_with_the_present_file() {
    let mut plan = Plan::of(
        4,
        &[
            (0, Step::Lose(1)),
            (15, Step::Run(0, Command::Replace)),
            (23, fault(1, Fault::Partition(2), 15_000)),
            (40, fault(2, Fault::Isolation, 15_000)),
            (8_000, Step::Force(2, ForceBy::Command)),
            (20_000, change(2, Change::Remove(0))),
        ],
    );
    plan.file.tie = Tie::Lowest;
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("force", "applied"), 1, "{tally}");
    assert!(tally.of("finished at the end", "an edit") > 0, "{tally}");
}

/// A blackout leaves a removal only on node 4. One of the others fetches it, but the other has a full
/// disk until node 4 is lost. No reload applies a file that only one has, and it blocks every change.
pub(crate) fn a_fetched_file_spreads_after_its_source_is_lost() {
    let tally = plan_holds(&fetched_removal(&[3]));
    assert_eq!(tally.of("cut", "fetch"), 1, "{tally}");
    assert_eq!(tally.of("replace a machine", "applied"), 1, "{tally}");
}

/// The same, and the node with the full disk is lost, too. The new list then has no majority.
pub(crate) fn a_fetched_removal_applies_by_force_after_most_of_its_nodes_are_lost() {
    let mut reloads = 0;
    for other in [0, 1] {
        let tally = plan_holds(&fetched_removal(&[other, 3]));
        reloads += tally.of("finished at the end", "force, and the reload of a removal");
    }
    assert!(reloads > 0);
}

/// Node 1 cannot store the sequence of the ring in which the first change is made, and restarts. Its
/// next ring, with the outdated node 3, has a lower one. Then node 2 returns with the first change.
pub(crate) fn a_change_stays_although_its_ring_has_a_lower_sequence_than_the_last_one() {
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(0, Fault::FullVar, 3_000)),
            (10, fault(2, Fault::Stop, 5_000)),
            (1_000, change(0, Change::Token(11))),
            (1_500, change(0, Change::Token(12))),
            (2_000, fault(1, Fault::Isolation, 10_000)),
            (2_010, fault(0, Fault::PowerCut, 2_000)),
            (9_000, change(0, Change::Tie(Tie::Highest))),
        ],
    );
    // Config sync does not replace node 3's file then, so the last change skips versions there.
    plan.file.version = 0;
    let tally = plan_holds(&plan);
    assert!(tally.of("config set", "applied") >= 3, "{tally}");
}

fn fetched_removal(lost: &[usize]) -> Plan {
    let mut steps = vec![
        (0, fault(2, Fault::Isolation, 5_000)),
        (2_000, cut_for(Stage::Install, 0, 0, Fault::Blackout, 448)),
        (2_000, cut_for(Stage::Fetch, 0, 0, Fault::FullEtc, 15_000)),
        (2_000, change(0, Change::Remove(2))),
    ];
    steps.extend(lost.iter().map(|machine| (10_000, Step::Lose(*machine))));
    let mut plan = Plan::of(4, &steps);
    plan.end = Duration::from_secs(20);
    plan
}

/// Nodes 2 and 1 are removed but keep their files, and node 5 misses the last decision. They return
/// as a chain: 2 reaches 1, 1 reaches 5, and 5 reaches 4. Node 4 must learn that node 1 has no vote, or
/// it leaves node 5 to a ring with node 1.
pub(crate) fn quorum_returns_beside_a_chain_of_removed_machines() {
    // Whether the power cut undoes the write depends on the disk.
    for disk_ms in [1, 2, 3, 5, 10, 30] {
        let mut plan = Plan::of(
            5,
            &[
                (0, change(3, Change::Remove(2))),
                (500, fault(1, Fault::FullEtc, 60_000)),
                (1_000, fault(0, Fault::Stop, 10_000)),
                (2_000, change(3, Change::Remove(1))),
                (
                    4_000,
                    cut_for(Stage::Store, 4, 0, Fault::Partition(0b1000), 60_000),
                ),
                (4_000, cut_for(Stage::Store, 5, 0, Fault::PowerCut, 500)),
                (4_000, change(3, Change::Remove(0))),
            ],
        );
        plan.end = Duration::from_secs(15);
        plan.disk_max = Duration::from_millis(disk_ms);
        let tally = plan_holds(&plan);
        assert_eq!(tally.of("cut", "store"), 2, "{tally}");
        assert_eq!(
            tally.of("finished at the end", "a removed machine stopped"),
            0,
            "{tally}"
        );
    }
}

/// Node 2 is removed before node 3 gets its vote back. Nodes 1 and 4 are lost, and node 2's file is
/// edited to lack node 3. With that, they would be a new cluster, which is outside the promise.
pub(crate) fn blank_machines_get_no_file_without_a_voter_that_none_of_them_knows() {
    let edit = |on, change, copies, then| {
        let raises_version = false;
        Step::Edit(
            on,
            HandEdit {
                change,
                raises_version,
                copies,
                then,
            },
        )
    };
    let mut plan = Plan::of(
        4,
        &[
            (0, edit(1, Change::Keep(0b1001), 0b1001, Then::Reload)),
            (490, edit(0, Change::Grow(0b101), 0b110, Then::Restart)),
            (500, edit(1, Change::Remove(1), u8::MAX, Then::Nothing)),
            (12_000, Step::Lose(3)),
            (28_000, Step::Lose(0)),
            (34_000, edit(1, Change::Remove(2), u8::MAX, Then::Reload)),
        ],
    );
    (plan.file.version, plan.file.token_tenths) = (0, 0);
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("edit", "not possible"), 1, "{tally}");
}

/// Node 1 is forced, and restarts with a file in which it has no vote. Force is then refused.
pub(crate) fn a_forced_node_without_a_vote_regains_quorum_once_its_file_has_one() {
    let edit = |change| {
        let then = Then::Restart;
        let (raises_version, copies) = (false, u8::MAX);
        Step::Edit(
            0,
            HandEdit {
                change,
                raises_version,
                copies,
                then,
            },
        )
    };
    let tally = holds(
        2,
        &[
            (0, fault(1, Fault::PowerCut, 4_000)),
            (3_000, Step::Force(0, ForceBy::Removal)),
            (8_000, edit(Change::Add(1))),
            (12_000, edit(Change::Votes(0, 0))),
        ],
    );
    let edits = tally.of("finished at the end", "a vote for a node to be forced");
    assert_eq!(edits, 1, "{tally}");
}

/// The edit has kept the version of a command's file. If node 3 stayed because its own file ranks
/// higher, it would retire at the next edit, which may list it again.
pub(crate) fn a_node_retires_when_the_edit_that_has_added_it_is_taken_back() {
    let edit = HandEdit {
        change: Change::Add(2),
        raises_version: false,
        copies: u8::MAX,
        then: Then::Restart,
    };
    for disk_ms in [1, 2, 3, 5, 10, 30] {
        let mut plan = Plan::of(
            1,
            &[
                (261, change(0, Change::LastManStanding)),
                (6175, Step::Edit(0, edit)),
                (9639, Step::TakeBack(Then::Reload)),
            ],
        );
        plan.file.last_man_standing = true;
        plan.disk_max = Duration::from_millis(disk_ms);
        let tally = plan_holds(&plan);
        assert_eq!(tally.of("take an edit back", "reloaded"), 1, "{tally}");
    }
}

/// Node 2 is removed and added again while node 1 is isolated. Node 1 gets the first of these files
/// before it merges, and so brings a file that lacks node 2.
pub(crate) fn a_node_that_was_added_again_does_not_retire_for_its_earlier_removal() {
    for disk_ms in [3, 10, 30] {
        for add_ms in [5, 10, 20] {
            let mut plan = Plan::of(
                5,
                &[
                    (0, fault(1, Fault::PowerCut, 60_000)),
                    (10_000, fault(0, Fault::Isolation, 60_000)),
                    (20_000, change(2, Change::Remove(1))),
                    (25_000, change(2, Change::Add(0))),
                ],
            );
            plan.file.token_tenths = 0;
            plan.disk_max = Duration::from_millis(disk_ms);
            plan.end = Duration::from_millis(25_000 + add_ms);
            let tally = plan_holds(&plan);
            assert_eq!(tally.of("node remove (absent)", "applied"), 1, "{tally}");
            assert_eq!(tally.of("node add", "applied"), 1, "{tally}");
        }
    }
}

/// The removal of node 1 waits for its disk. Meanwhile its old file is edited to remove node 2
/// instead, and copied to node 3. So node 1 loses its vote, and gets it back at once.
pub(crate) fn a_node_whose_removal_an_edit_has_replaced_does_not_retire() {
    let edit = HandEdit {
        change: Change::Remove(1),
        raises_version: true,
        copies: u8::MAX,
        then: Then::Reload,
    };
    for repaired_ms in 1..10 {
        let mut plan = Plan::of(
            3,
            &[
                (0, change(0, Change::Votes(0, 2))),
                (1000, fault(0, Fault::FullVar, 60_000)),
                (2000, change(1, Change::Remove(0))),
                (5000, Step::Edit(0, edit)),
            ],
        );
        plan.file.version = 0;
        plan.disk_max = Duration::from_millis(1);
        plan.end = Duration::from_millis(5000 + repaired_ms);
        let tally = plan_holds(&plan);
        assert_eq!(tally.of("config set", "refused"), 0, "{tally}");
        assert_eq!(tally.of("edit", "reloaded"), 1, "{tally}");
    }
}

/// Node 1 is removed and added again, but starts with an edit that lists two further machines. They
/// learn the voters from it, and keep it in their ring while nodes 2 and 3 have quorum.
pub(crate) fn a_node_returns_once_the_strangers_in_its_ring_are_stopped() {
    let edit = |on, change, copies, then| {
        let edit = HandEdit {
            change,
            raises_version: true,
            copies,
            then,
        };
        Step::Edit(on, edit)
    };
    let mut plan = Plan {
        disk_max: Duration::from_millis(30),
        ..Plan::of(
            3,
            &[
                (66_487, change(1, Change::Remove(2))),
                (84_174, edit(1, Change::Remove(3), 60, Then::Reload)),
                (97_533, Step::TakeBack(Then::Nothing)),
                (159_891, fault(0, Fault::PowerCut, 12_470)),
                (159_908, change(1, Change::Add(0))),
                (168_552, edit(0, Change::Grow(43), 255, Then::Restart)),
            ],
        )
    };
    plan.file.token_tenths = 0;
    plan.end = Duration::from_millis(168_577);
    let tally = plan_holds(&plan);
    let stopped = tally.of(
        "finished at the end",
        "a machine stopped that blocked a reload",
    );
    assert_eq!(stopped, 2, "{tally}");
}

/// Only nodes 2 and 4 are still voters, and are switched off for force. Just then, a reload that has
/// waited for the next ring parts nodes 1 and 3, so that the command is lost with their ring.
pub(crate) fn a_force_that_a_reload_has_interrupted_works_when_it_is_repeated() {
    let edit = |change, then| {
        let edit = HandEdit {
            change,
            raises_version: true,
            copies: u8::MAX,
            then,
        };
        Step::Edit(2, edit)
    };
    let mut plan = Plan {
        disk_max: Duration::from_millis(30),
        ..Plan::of(
            4,
            &[
                (0, edit(Change::Keep(0b1010), Then::Restart)),
                (6000, edit(Change::Remove(2), Then::Reload)),
                (6001, fault(0, Fault::Partition(0b10), 60_000)),
                (6002, Step::Force(0, ForceBy::Removal)),
            ],
        )
    };
    plan.file.token_tenths = 0;
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("force", "interrupted"), 1, "{tally}");
    let repeated = tally.of("finished at the end", "force, because machines were lost");
    assert_eq!(repeated, 1, "{tally}");
}

/// Node 2 is removed before a rotation, and node 1 after it. Then the old file and key of node 2 are
/// used to list both again. Node 3, the only voter, rejects them.
pub(crate) fn nodes_that_were_listed_again_with_a_former_key_return_with_the_present_one() {
    let edit = HandEdit {
        change: Change::Grow(0b10_0011),
        raises_version: false,
        copies: u8::MAX,
        then: Then::Restart,
    };
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(1, Fault::PowerCut, 3000)),
            (2000, change(2, Change::Remove(1))),
            (4000, rotate(0)),
            (8000, change(0, Change::Remove(0))),
            (12_000, Step::Edit(1, edit)),
        ],
    );
    plan.file.version = 0;
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("key rotate", "applied"), 1, "{tally}");
    let copied = tally.of("finished at the end", "the key of a voter copied");
    assert_eq!(copied, 1, "{tally}");
}

/// Node 2 becomes the only voter by an edit, and rotates the key while node 1 is cut off. A refused change
/// has left it out, too. An edit on node 1 then lists both again, and a third node.
pub(crate) fn the_key_of_the_only_voter_stays_when_an_edit_lists_the_others_again() {
    let edit = |on, change, copies| {
        let edit = HandEdit {
            change,
            raises_version: true,
            copies,
            then: Then::Restart,
        };
        Step::Edit(on, edit)
    };
    let tally = holds(
        2,
        &[
            (0, edit(1, Change::Remove(0), 0)),
            (2000, fault(0, Fault::Isolation, 7000)),
            (5000, change(0, Change::Remove(1))),
            (7000, rotate(1)),
            (10_000, edit(0, Change::Add(3), u8::MAX)),
        ],
    );
    assert_eq!(tally.of("node remove (absent)", "refused"), 1, "{tally}");
    assert_eq!(tally.of("key rotate", "applied"), 1, "{tally}");
    let given = tally.of("finished at the end", "a former key replaced");
    assert_eq!(given, 2, "{tally}");
}

/// Node 2 misses the removal of node 1, and its file has no version, so it keeps that. It then goes on
/// alone as the tie breaker, and a change of its file lists node 1 again.
pub(crate) fn a_node_that_a_file_without_a_version_lists_again_has_to_join() {
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(1, Fault::Isolation, 12_000)),
            (7000, change(0, Change::Remove(0))),
            (16_000, fault(2, Fault::PowerCut, 4000)),
            (19_000, change(1, Change::Remove(2))),
        ],
    );
    plan.file.version = 0;
    plan.file.tie = Tie::Lowest;
    plan.file.last_man_standing = true;
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("node remove (running)", "applied"), 1, "{tally}");
    assert_eq!(tally.of("node remove (absent)", "applied"), 1, "{tally}");
    assert_eq!(tally.of("finished at the end", "a join"), 1, "{tally}");
}

/// Node 2 is off while it is removed and the key is rotated. Node 1 then loses its disk, and an edit on
/// node 2 gives it that machine's file and former key.
pub(crate) fn a_machine_that_is_set_up_from_a_removed_one_needs_the_present_key() {
    let edit = HandEdit {
        change: Change::Add(4),
        raises_version: true,
        copies: 0b1_0011,
        then: Then::Restart,
    };
    let tally = holds(
        4,
        &[
            (0, fault(1, Fault::PowerCut, 5000)),
            (2000, change(0, Change::Remove(1))),
            (4000, rotate(0)),
            (10_000, Step::Lose(0)),
            (12_000, Step::Edit(1, edit)),
        ],
    );
    assert_eq!(tally.of("key rotate", "applied"), 1, "{tally}");
    let given = tally.of("finished at the end", "a former key replaced");
    assert_eq!(given, 1, "{tally}");
}

/// Node 3 is off while it is removed and the key is rotated. It runs again with its old files when it
/// is added once more, and a partition keeps that command from reporting success.
pub(crate) fn an_interrupted_join_of_a_machine_with_a_former_key_works_when_it_is_repeated() {
    let repeated = (0..12).map(|step| {
        let tally = holds(
            3,
            &[
                (0, fault(2, Fault::PowerCut, 5000)),
                (2000, change(0, Change::Remove(2))),
                (4000, rotate(0)),
                (
                    8000,
                    cut(Stage::Verdict, 1, 400 * step, Fault::Partition(1)),
                ),
                (8000, change(0, Change::Add(2))),
            ],
        );
        tally.of("finished at the end", "an interrupted join repeated")
    });
    assert!(repeated.sum::<u64>() > 0, "no join was interrupted");
}

/// A file lists a node that is absent. The rotation is requested just after the reload that takes this
/// edit back, so all nodes are present when its turn comes. Only the full disk of node 1 refuses it.
pub(crate) fn a_rotation_behind_a_reload_is_judged_by_the_reloaded_file() {
    let edit = HandEdit {
        change: Change::Grow(0b1000),
        raises_version: false,
        copies: u8::MAX,
        then: Then::Reload,
    };
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(0, Fault::FullEtc, 20_000)),
            (1000, Step::Edit(1, edit)),
            (1000, fault(3, Fault::Isolation, 20_000)),
            (8000, Step::TakeBack(Then::Reload)),
            (8000, rotate(1)),
        ],
    );
    plan.disk_max = Duration::from_millis(30);
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("take an edit back", "reloaded"), 1, "{tally}");
    assert_eq!(tally.of("key rotate", "refused"), 1, "{tally}");
}

/// Node 4 is forced, adds two nodes that the others have never heard of, is forced again without
/// these, and is lost. The three nodes that the first force has left out are still a majority by
/// their own votes, so they must stay off until the two have quorum.
pub(crate) fn after_two_forces_the_nodes_of_the_later_one_return_first() {
    let alone = |at_ms| (at_ms, fault(3, Fault::Partition(0b1000), 4000));
    let mut plan = Plan::of(
        4,
        &[
            alone(0),
            (10, Step::Force(3, ForceBy::Removal)),
            (6000, change(3, Change::Add(4))),
            (9000, change(3, Change::Add(5))),
            alone(12_000),
            (15_000, Step::Force(3, ForceBy::Command)),
            (20_000, Step::Lose(3)),
        ],
    );
    plan.end = Duration::from_secs(22);
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("force", "applied"), 2, "{tally}");
    assert_eq!(tally.of("node add", "applied"), 2, "{tally}");
}

/// Node 1 drops node 2 by an edit, rotates the key, and takes the edit back. All files are alike
/// again, but node 2 has the former key.
pub(crate) fn an_edit_that_is_taken_back_after_a_rotation_needs_the_key_too() {
    let edit = HandEdit {
        change: Change::Remove(1),
        raises_version: false,
        copies: u8::MAX,
        then: Then::Restart,
    };
    let mut plan = Plan::of(
        2,
        &[
            (0, Step::Edit(0, edit)),
            (6000, rotate(0)),
            (8000, Step::TakeBack(Then::Reload)),
        ],
    );
    plan.file.tie = Tie::Lowest;
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("key rotate", "applied"), 1, "{tally}");
    assert_eq!(tally.of("finished at the end", "an edit"), 1, "{tally}");
}

/// Node 2 is away during a change. Node 3 is away during the next one, which the administrator then
/// overwrites on the other nodes with an edit of node 2's old file. After a blackout, node 3's file wins.
pub(crate) fn a_change_that_is_overwritten_by_hand_on_all_nodes_may_be_lost() {
    let edit = HandEdit {
        change: Change::Token(20),
        raises_version: false,
        copies: 0b1_1011,
        then: Then::Nothing,
    };
    let mut plan = Plan::of(
        5,
        &[
            (0, fault(1, Fault::Isolation, 12_000)),
            (3000, change(0, Change::Token(12))),
            (4000, fault(2, Fault::Isolation, 16_000)),
            (7000, change(0, Change::Token(14))),
            (8000, Step::Edit(1, edit)),
            (8100, fault(0, Fault::Blackout, 1000)),
        ],
    );
    plan.end = Duration::from_secs(40);
    let tally = plan_holds(&plan);
    assert_eq!(tally.of("config set", "applied"), 3, "{tally}");
    assert_eq!(tally.of("finished at the end", "an edit"), 0, "{tally}");
}

/// Node 2 joins a forced node 1 behind a partition, and is removed again. Node 3, which the force has
/// left out, has a file without a version, and meets node 2 first.
pub(crate) fn a_node_returns_once_the_removed_machine_in_its_ring_is_stopped() {
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(0, Fault::Partition(0b1001), 30_000)),
            (10, Step::Force(0, ForceBy::Removal)),
            (4000, change(0, Change::Add(1))),
            (7000, change(0, Change::Add(3))),
            (10_000, change(0, Change::Remove(1))),
        ],
    );
    plan.file.version = 0;
    plan.end = Duration::from_secs(11);
    let tally = plan_holds(&plan);
    let stopped = tally.of("finished at the end", "a removed machine stopped");
    assert_eq!(stopped, 1, "{tally}");
}

/// The same while no node has quorum. Node 1 has become the only voter, and after a restart needs
/// node 3, which its file lists again. But node 3 still counts node 2, and is in a ring with it.
pub(crate) fn quorum_returns_once_the_removed_machine_beside_a_needed_node_is_stopped() {
    let edit = |on, change, then| {
        let edit = HandEdit {
            change,
            raises_version: false,
            copies: u8::MAX,
            then,
        };
        Step::Edit(on, edit)
    };
    let mut plan = Plan::of(
        3,
        &[
            (0, fault(1, Fault::PowerCut, 25_000)),
            (15_000, edit(0, Change::Remove(1), Then::Nothing)),
            (16_000, fault(0, Fault::Isolation, 30_000)),
            (16_010, edit(2, Change::Keep(0b100), Then::Restart)),
            (22_000, edit(0, Change::Keep(1), Then::Reload)),
            (28_000, Step::TakeBack(Then::Restart)),
        ],
    );
    plan.file.version = 0;
    plan.file.tie = Tie::Lowest;
    plan.file.last_man_standing = true;
    let tally = plan_holds(&plan);
    let stopped = tally.of("finished at the end", "a removed machine stopped");
    assert_eq!(stopped, 1, "{tally}");
}

/// Node 1 cannot store the removal of node 2, so both meet again after a blackout. When node 2 has failed
/// and the disk works, the files and votes are final. But the view still waits for the lease of node 2.
pub(crate) fn a_removal_that_is_stored_while_the_view_waits_is_followed_by_a_change() {
    let full_disk = Cut {
        stage: Stage::Apply,
        skips: 0,
        after: Duration::ZERO,
        fault: Fault::FullVar,
        lasts: Duration::from_secs(20),
    };
    for end_ms in [11_200, 11_500, 11_800] {
        let mut plan = Plan::of(
            2,
            &[
                (0, Step::Cut(full_disk)),
                (0, fault(1, Fault::PowerCut, 3400)),
                (2000, change(0, Change::Remove(1))),
                (5900, fault(1, Fault::Blackout, 3500)),
                (9800, fault(1, Fault::PowerCut, 9000)),
            ],
        );
        plan.file.version = 0;
        plan.file.tie = Tie::Lowest;
        plan.end = Duration::from_millis(end_ms);
        let tally = plan_holds(&plan);
        assert_eq!(tally.of("cut", "apply"), 1, "{tally}");
    }
}

/// Node 3 is off, and gets most of the votes in the file of one member, or of both.
pub(crate) fn a_reload_that_favours_absent_nodes_keeps_quorum() {
    for copies in [0, u8::MAX] {
        let edit = HandEdit {
            change: Change::Votes(2, 3),
            raises_version: false,
            copies,
            then: Then::Reload,
        };
        holds(
            3,
            &[
                (0, fault(2, Fault::PowerCut, 9000)),
                (4000, Step::Edit(0, edit)),
            ],
        );
    }
}

/// Partitions of one node around the last verdict, each with the node on which the command runs and
/// a node of the majority.
fn cuts_at_the_decision() -> impl Iterator<Item = (usize, usize, Step)> {
    (0..3).flat_map(|alone| {
        let (other, partition) = ((alone + 1) % 3, Fault::Partition(1 << alone));
        let cuts = (0..12).map(move |step| cut(Stage::Verdict, 2, 400 * step, partition));
        cuts.flat_map(move |cut| [(alone, other, cut), (other, other, cut)])
    })
}

/// Fails the test unless all properties hold.
#[track_caller]
fn holds(nodes: usize, steps: &[(u64, Step)]) -> Tally {
    plan_holds(&Plan::of(nodes, steps))
}

#[track_caller]
fn plan_holds(plan: &Plan) -> Tally {
    let outcome = administration::run(Seed::of_test("simulator::operations::administration"), plan);
    if let Some(violation) = outcome.violations.first() {
        panic!("{violation}\n{:?}", plan.steps);
    }
    outcome.tally
}

fn change(on: usize, change: Change) -> Step {
    Step::Run(on, Command::Change(change))
}

fn rotate(on: usize) -> Step {
    Step::Run(on, Command::RotateKey)
}

fn fault(machine: usize, fault: Fault, lasts_ms: u64) -> Step {
    Step::Fault(machine, fault, Duration::from_millis(lasts_ms))
}

fn cut(stage: Stage, skips: u8, after_us: u64, fault: Fault) -> Step {
    cut_for(stage, skips, after_us, fault, 5_000)
}

fn cut_for(stage: Stage, skips: u8, after_us: u64, fault: Fault, lasts_ms: u64) -> Step {
    Step::Cut(Cut {
        stage,
        skips,
        after: Duration::from_micros(after_us),
        fault,
        lasts: Duration::from_millis(lasts_ms),
    })
}
