//! An administrator changes nodes, votes and the quorum device, at good and at bad moments.
//!
//! In no story do two rings have quorum, and no change takes quorum from the ring that makes it,
//! unless it gives the majority to absent nodes.
//! Where only the administrator can know that the absent nodes are off, the answer names the
//! command, and that restores quorum. In the end, all nodes are one ring and have their votes.

mod device;
mod story;
mod view;

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::symlink,
    process::{Command, Stdio},
};

use corosync_client::admin::Remedy;
use lab::{
    Ended,
    Flavour::Ours,
    HANG, PORT, Watch, Watched, eventually,
    qdevice::{Qdevice, Qnetd},
    sandbox::{self, Need},
    system_tests,
};

use crate::remedies::follow;
use story::{Answer, FORCE, Story, listing};
use view::Ring;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [Need::DebianCorosync] a_join_behind_a_firewall_fails_and_costs_no_quorum,
        [Need::DebianCorosync] a_join_ends_when_the_machine_has_its_vote,
        [Need::Qdevice, Need::Libquorum] a_rolling_restart_waits_for_the_vote_of_the_device,
        [Need::Qdevice] the_dead_one_of_two_nodes_with_a_device_is_removed_only_by_force,
        [Need::Qdevice] corosync_qdevice_keeps_voting_through_changes,
        [] nodes_that_are_listed_too_early_cost_no_quorum,
        [] a_node_that_fails_during_an_edit_is_named,
        [] a_machine_that_joins_and_never_starts_costs_no_quorum,
        [] a_wrong_file_that_a_minority_has_reloaded_leaves_no_trace,
        [] a_forced_removal_gives_the_last_of_three_nodes_quorum,
        [] a_forced_removal_gives_the_last_of_two_nodes_quorum,
        [] a_reload_that_lists_only_the_survivor_names_the_command_that_gives_quorum,
        [] a_reload_that_waits_says_for_what_and_can_be_taken_back,
        [] a_reinstalled_node_that_a_reload_gives_the_majority_waits_for_the_others,
        [] expected_votes_that_cannot_be_reached_are_refused,
        [] a_removal_of_running_nodes_holds_across_restarts,
        [] a_removal_that_full_disks_have_not_stored_makes_no_second_quorum,
        [] a_removal_that_a_power_cut_interrupts_can_be_finished,
        [] a_shorter_list_does_not_count_just_because_nodes_restart_with_it,
        [] the_votes_in_the_file_of_one_node_do_not_overrule_the_others,
        [] a_node_that_could_win_with_the_device_is_not_replaced_behind_its_back,
        [] a_device_that_a_minority_adds_gives_it_no_quorum,
        [] tie_breakers_that_two_halves_choose_give_neither_quorum,
        [] a_machine_that_a_minority_has_invited_has_no_vote,
        [] a_node_that_was_replaced_at_another_address_stays_out,
        [] a_blank_node_gives_no_quorum_to_one_that_has_missed_a_change,
        [] a_node_from_a_backup_gives_no_quorum_to_one_that_has_missed_a_change,
        [] the_votes_of_a_former_cluster_do_not_count,
        [] a_new_cluster_starts_on_the_machines_of_a_destroyed_one,
        [] one_of_three_nodes_gets_its_vote_back_after_losing_its_state,
        [] one_of_two_nodes_gets_its_vote_back_after_losing_its_state,
        [] the_last_men_standing_stay_the_only_quorum_when_another_node_loses_its_state,
        [] one_full_disk_does_not_hold_up_a_change,
        [] forced_votes_end_when_the_absent_nodes_return,
        [] a_refused_change_of_expected_votes_says_how_to_force_and_how_to_end_that,
        [] a_machine_of_another_cluster_joins_only_by_force,
        [Need::Qdevice] a_change_that_costs_the_vote_of_the_device_keeps_quorum_by_force,
        [Need::Qdevice] a_node_that_qnetd_has_refused_gets_the_vote_when_it_asks_again,
    ]
}

const THREE: &[u8] = &[1, 2, 3];
const FIVE: &[u8] = &[1, 2, 3, 4, 5];

// Changes that the ring cannot win.

fn the_dead_one_of_two_nodes_with_a_device_is_removed_only_by_force() {
    let mut story = Story::begin(2, &listing(&[1, 2]).device(1));
    let _qnetd = Qnetd::start(&story.cluster);
    let [_first, second] = [1, 2].map(|node| Qdevice::start(&story.cluster, node));
    story.expect([Ring::quorate(&[1, 2]).votes(3, 3)]);
    drop(second);
    story.kill(&[2]);
    story.expect([Ring::quorate(&[1]).votes(2, 3)]);

    // Node 2 could come back and have quorum with the device.
    let answer = story.run(1, "corosyncctl node remove node2");
    story.expect([Ring::quorate(&[1]).votes(2, 3).waits(false)]);
    story.follow(1, &answer.failed(), &Remedy::ForceQuorum);
    story.run(1, "corosyncctl node remove node2").succeeded();
    story.expect_whole(&[1]);
}

fn nodes_that_are_listed_too_early_cost_no_quorum() {
    let mut story = Story::begin(3, &listing(THREE));
    story.edit(1, &listing(&[1, 2, 3, 4, 5, 6])).succeeded();
    story.expect([Ring::quorate(THREE)]);
    story.edit(1, &listing(THREE)).succeeded();
    story.expect_whole(THREE);
    story.restart(THREE);
    story.expect_whole(THREE);
}

fn a_node_that_fails_during_an_edit_is_named() {
    // It waits for the end of its input.
    const EDITOR: &str = "echo open; cat; sed -i '/^keyfile/a max_messages = 20'";
    let mut story = Story::begin(3, &listing(THREE));
    let mut command = story.command(1, "corosyncctl config edit");
    command.env("EDITOR", EDITOR).stdin(Stdio::piped());
    let mut tool = command.spawn().expect("run a tool");
    let mut output = BufReader::new(tool.stdout.as_mut().expect("a pipe"));
    output.read_line(&mut String::new()).expect("read a line");
    story.kill(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);

    let text = Answer::of(tool).succeeded();
    assert!(text.contains("all nodes of the ring use"), "{text}");
    assert!(text.contains("node 3 \"node3\" is absent"), "{text}");
}

fn a_machine_that_joins_and_never_starts_costs_no_quorum() {
    let mut story = Story::begin(4, &listing(THREE));
    story.stop(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);
    story.join(4, "node4", 1).succeeded();
    story.expect([Ring::quorate(&[1, 2])]);
    story.run(1, "corosyncctl node remove node4").succeeded();
    story.expect([Ring::quorate(&[1, 2]).votes(2, 3)]);
    story.start(&[3]);
    story.expect_whole(THREE);
}

fn a_wrong_file_that_a_minority_has_reloaded_leaves_no_trace() {
    let mut story = Story::begin(3, &listing(THREE));
    story.cut(&[1, 2], &[3]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    let _ = story.reload(&[3], &listing(&[1, 2, 3, 4, 5, 6, 7]));
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    story.reload(&[3], &listing(THREE)).succeeded();
    story.heal();
    story.expect_whole(THREE);
}

pub(crate) fn a_forced_removal_gives_the_last_of_three_nodes_quorum() {
    let mut story = Story::begin(3, &listing(THREE));
    story.kill(&[2, 3]);
    story.expect([Ring::inquorate(&[1])]);
    let remove = "corosyncctl node remove node2";
    let said = story.run(1, remove).failed();
    follow(Ours, &said, &Remedy::ForceChange, |_| {
        story.run(1, &format!("{remove} --force")).succeeded()
    });
    story.expect([Ring::quorate(&[1])]);
    story.run(1, "corosyncctl node remove node3").succeeded();
    story.expect_whole(&[1]);
}

fn a_forced_removal_gives_the_last_of_two_nodes_quorum() {
    let mut story = Story::begin(2, &listing(&[1, 2]));
    story.stop(&[2]);
    story.expect([Ring::inquorate(&[1])]);
    story
        .run(1, "corosyncctl node remove node2")
        .refused("--force");
    story
        .run(1, "corosyncctl node remove node2 --force")
        .succeeded();
    story.expect_whole(&[1]);
    story.restart(&[1]);
    story.expect_whole(&[1]);
}

fn a_reload_that_lists_only_the_survivor_names_the_command_that_gives_quorum() {
    let mut story = Story::begin(5, &listing(FIVE));
    story.kill(&[2, 3, 4, 5]);
    story.expect([Ring::inquorate(&[1])]);
    story.reload(&[1], &listing(&[1])).names(FORCE);
    story.expect([Ring::inquorate(&[1]).waits(true)]);
    story.force_as_advised(1);
    story.expect_whole(&[1]);
}

pub(crate) fn a_reload_that_waits_says_for_what_and_can_be_taken_back() {
    let mut story = Story::begin(3, &listing(THREE));
    story.stop(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);
    // Nodes 1 and 2 would have two of four votes.
    let heavy = listing(THREE).votes(3, 2);
    let answer = story.reload(&[1, 2], &heavy);
    let waiting = story
        .expect([Ring::quorate(&[1, 2]).votes(2, 3).waits(true)])
        .waiting;
    answer.names(&waiting);
    for node in [1, 2] {
        let named = waiting.replace("node 3", "node 3 (node3)");
        story.cluster.node(node).wait_log(&named);
        for line in [
            "corosyncctl status",
            "corosyncctl quorum explain",
            "corosyncctl doctor",
        ] {
            story.run(node, line).names(&waiting);
        }
    }

    story.write(THREE, &listing(THREE));
    story.follow(1, &waiting, &Remedy::RestoreVotes);
    story.expect([Ring::quorate(&[1, 2]).votes(2, 3).waits(false)]);

    // If it is not taken back, it takes effect when it can.
    let said = story.reload(THREE, &heavy).text;
    let nodes = "node 3".to_owned();
    follow(Ours, &said, &Remedy::BringBackVoters { nodes }, |_| {
        story.start(&[3]);
    });
    story.expect([Ring::quorate(THREE).votes(4, 4).waits(false)]);
}

fn a_reinstalled_node_that_a_reload_gives_the_majority_waits_for_the_others() {
    let mut story = Story::begin(3, &listing(THREE));
    story.kill(&[3]);
    story.wipe(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);
    let answer = story.reload(THREE, &listing(THREE).votes(3, 3));

    story.cut(&[1, 2], &[3]);
    story.start(&[3]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    answer.names("bring back node 3");
    story.heal();
    story.expect([Ring::quorate(THREE).votes(5, 5).waits(false)]);
}

fn expected_votes_that_cannot_be_reached_are_refused() {
    let mut story = Story::begin(3, &listing(THREE));
    story
        .run(1, "corosyncctl config set quorum.expected_votes 7")
        .refused("expected_votes");
    story.run(1, "corosync-quorumtool -e 7").refused("expected");
    story.expect_whole(THREE);
}

// Files that were edited, and restarts.

fn a_removal_of_running_nodes_holds_across_restarts() {
    let mut story = Story::begin(5, &listing(FIVE));
    remove_two_and_restart_two(&mut story);
    story.expect([Ring::quorate(&[4, 5]), Ring::inquorate(THREE)]);
    story.stop(&[1, 2]);
    story.heal();
    story.expect_whole(&[3, 4, 5]);
}

fn a_removal_that_full_disks_have_not_stored_makes_no_second_quorum() {
    let mut story = Story::begin(5, &listing(FIVE));
    story.fill_disks(&[4, 5]);
    remove_two_and_restart_two(&mut story);
    story.expect([Ring::of(&[4, 5]), Ring::of(THREE)]);
    story.stop(&[1, 2]);
    story.heal();
    story.expect_whole(&[3, 4, 5]);
}

/// A reload removes nodes 1 and 2, which keep running. Nodes 4 and 5 restart, and do not reach the
/// others.
fn remove_two_and_restart_two(story: &mut Story) {
    story
        .reload(&[3, 4, 5, 1, 2], &listing(&[3, 4, 5]))
        .succeeded();
    story.expect([Ring::of(FIVE)]);
    story.stop(&[4, 5]);
    story.cut(THREE, &[4, 5]);
    story.start(&[4, 5]);
}

fn a_removal_that_a_power_cut_interrupts_can_be_finished() {
    let mut story = Story::begin(4, &listing(&[1, 2, 3, 4]));
    // This gives the files a version, without which a node does not catch up.
    story
        .run(1, "corosyncctl config set totem.join 55")
        .succeeded();
    story.stop(&[4]);
    story.expect([Ring::quorate(THREE)]);
    let mut tool = story
        .command(1, "corosyncctl node remove node4")
        .spawn()
        .expect("run a tool");
    let is_written = || (!story.file(1).contains("node4")).then_some(());
    eventually(HANG, is_written).expect("node 1 installs the file");
    story.kill(&[3, 2, 1]);
    tool.wait().expect("the tool ends");
    story.start(THREE);
    story.expect_whole(THREE);
    let is_everywhere = || {
        THREE
            .iter()
            .all(|&node| !story.file(node).contains("node4"))
            .then_some(())
    };
    assert!(
        eventually(HANG, is_everywhere).is_some(),
        "a file still lists node 4"
    );
    story
        .run(2, "corosyncctl config set totem.join 60")
        .succeeded();
}

fn a_shorter_list_does_not_count_just_because_nodes_restart_with_it() {
    // A configuration manager edits the files and restarts the daemons one by one.
    let mut story = Story::begin(5, &listing(FIVE));
    story.write(&[3, 4, 5], &listing(&[3, 4, 5]));
    story.restart(&[4, 5]);
    story.expect([Ring::quorate(FIVE).votes(5, 5)]);
    story.cut(THREE, &[4, 5]);
    story.expect([Ring::quorate(THREE), Ring::inquorate(&[4, 5])]);
    story.heal();
    story.expect([Ring::quorate(FIVE)]);
    story.stop(&[1, 2]);
    story.restart(&[3]);
    story.expect_whole(&[3, 4, 5]);
}

fn the_votes_in_the_file_of_one_node_do_not_overrule_the_others() {
    let mut story = Story::begin(3, &listing(THREE));
    story.write(&[1], &listing(THREE).votes(1, 5));
    story.restart(&[1]);
    story.expect([Ring::quorate(THREE)]);
    story.kill(&[1]);
    story.expect([Ring::quorate(&[2, 3]).votes(2, 3)]);
    story.write(&[1], &listing(THREE));
    story.start(&[1]);
    story.expect_whole(THREE);
}

// The quorum device votes, but stores nothing.

fn a_node_that_could_win_with_the_device_is_not_replaced_behind_its_back() {
    let mut story = Story::begin(3, &listing(&[1, 2]).device(1));
    story.start_device(&[1, 2]);
    story.expect_whole(&[1, 2]);
    story.stop(&[2]);
    story.expect([Ring::quorate(&[1])]);
    // corosync-qdevice would withdraw its vote from one of three nodes.
    let three = listing(THREE).device(1);
    story.join(3, "node3", 1).failed();
    story.edit(1, &three).refused("corosync-qdevice");
    story.expect([Ring::quorate(&[1])]);
    story.stop_device(&[1]);
    story.stop(&[1]);
    story.write(&[1, 3], &three);
    story.start(&[1, 3]);
    story.start_device(&[1, 3]);
    story.expect([Ring::quorate(&[1, 3])]);
    let answers = [
        story.run(1, "corosyncctl node remove node2"),
        story.edit(1, &listing(&[1, 3])),
    ];
    story.expect([Ring::quorate(&[1, 3])]);

    story.stop_device(&[1, 3]);
    story.cut(&[1, 3], &[2]);
    story.start(&[2]);
    story.start_device(&[2]);
    story.expect([Ring::quorate(&[2]), Ring::inquorate(&[1, 3])]);
    for answer in answers {
        answer.refused("force");
    }
    story.stop_device(&[2]);
    story.stop(&[2]);
    story.write(&[2], &three);
    story.heal();
    story.start(&[2]);
    story.expect([Ring::of(THREE)]);
    story.start_device(THREE);
    story.expect_whole(THREE);
}

fn corosync_qdevice_keeps_voting_through_changes() {
    // It checks the votes of all listed nodes at its start, at a reload, and when the expected
    // votes change.
    let pair = listing(&[1, 2]).device(1);
    let mut story = Story::begin(2, &pair);
    let _qnetd = Qnetd::start(&story.cluster);
    let [first, second] = [1, 2].map(|node| Qdevice::start(&story.cluster, node));
    story.expect([Ring::quorate(&[1, 2]).votes(3, 3)]);
    second.stop();
    story.stop(&[2]);
    first.stop();
    story.expect([Ring::inquorate(&[1])]);
    let mut first = Qdevice::start(&story.cluster, 1);
    story.expect([Ring::quorate(&[1]).votes(2, 3)]);

    // As pcs removes a node.
    let _ = story.reload(&[1], &listing(&[1]).device(1));
    story.expect([Ring::quorate(&[1]).votes(2, 3).waits(true)]);
    story.reload(&[1], &pair).succeeded();
    story.expect([Ring::quorate(&[1]).votes(2, 3).waits(false)]);

    // A node that is reinstalled gets its vote without force.
    story.wipe(&[2]);
    story.start(&[2]);
    story.expect([Ring::quorate(&[1, 2]).votes(3, 3).waits(false)]);
    let mut second = Qdevice::start(&story.cluster, 2);
    story.expect([Ring::quorate(&[1, 2]).votes(3, 3).waits(false)]);
    assert!(first.is_running() && second.is_running());
}

fn a_device_that_a_minority_adds_gives_it_no_quorum() {
    let mut story = Story::begin(3, &listing(THREE));
    story.cut(&[1, 2], &[3]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    let _ = story.reload(&[3], &listing(THREE).device(2));
    story.start_device(&[3]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3]).waits(true)]);
    story.stop_device(&[3]);
    story.reload(&[3], &listing(THREE)).succeeded();
    story.heal();
    story.expect_whole(THREE);
}

pub(crate) fn tie_breakers_that_two_halves_choose_give_neither_quorum() {
    let four = listing(&[1, 2, 3, 4]);
    let breaker = |node: &str| {
        four.clone()
            .quorum("auto_tie_breaker = true")
            .quorum(&format!("auto_tie_breaker_node = \"{node}\""))
    };
    let mut story = Story::begin(4, &four);
    story.cut(&[1, 2], &[3, 4]);
    story.expect([Ring::inquorate(&[1, 2]), Ring::inquorate(&[3, 4])]);
    let _ = story.reload(&[1, 2], &breaker("lowest"));
    let _ = story.reload(&[3, 4], &breaker("highest"));
    story.expect([
        Ring::inquorate(&[1, 2]).waits(true),
        Ring::inquorate(&[3, 4]).waits(true),
    ]);
    story.heal();
    let view = story.expect([Ring::quorate(&[1, 2, 3, 4]).votes(4, 4).waits(true)]);
    story.write(&[1, 2, 3, 4], &breaker("highest"));
    story.follow(1, &view.waiting, &Remedy::AlignVotes);
    story.expect_whole(&[1, 2, 3, 4]);
    story.stop(&[1, 2]);
    story.expect([Ring::quorate(&[3, 4])]);
}

// A vote belongs to a state directory, not to a node id.

fn a_machine_that_a_minority_has_invited_has_no_vote() {
    let mut story = Story::begin(4, &listing(THREE));
    story.cut(&[1, 2], &[3, 4]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    // To node 3, node 2 seems dead.
    story.take_address(4, 2);
    if story.join(4, "node2", 3).is_accepted() {
        story.start(&[4]);
        story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3, 4])]);
        story.stop(&[4]);
    }
    story.take_address(4, 4);
    story.heal();
    story.expect_whole(THREE);
}

fn a_node_that_was_replaced_at_another_address_stays_out() {
    let mut story = Story::begin(4, &listing(THREE));
    story.stop(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);
    story.join(4, "node3", 1).succeeded();
    story.start(&[4]);
    story.expect_whole(&[1, 2, 4]);
    story.start(&[3]);
    story
        .cluster
        .node(3)
        .wait_log("another live node uses this node id");
    assert_eq!(story.cluster.node_mut(3).wait_end(), Ended::Exit(30));
    story.expect_whole(&[1, 2, 4]);
}

fn a_blank_node_gives_no_quorum_to_one_that_has_missed_a_change() {
    blank_meets_stale(FIVE);
}

fn a_node_from_a_backup_gives_no_quorum_to_one_that_has_missed_a_change() {
    blank_meets_stale(THREE);
}

/// Two nodes grow to three, and to five while node 3 is off. Node 2 is reinstalled with a file that
/// lists `known`, and meets node 3.
fn blank_meets_stale(known: &[u8]) {
    let mut story = Story::begin(5, &listing(&[1, 2]));
    story.reload(THREE, &listing(THREE)).succeeded();
    story.start(&[3]);
    story.expect_whole(THREE);
    story.stop(&[3]);
    story.expect([Ring::quorate(&[1, 2])]);
    story.write(&[4, 5], &listing(FIVE));
    story.start(&[4, 5]);
    story.reload(&[1, 2], &listing(FIVE)).succeeded();
    story.expect([Ring::quorate(&[1, 2, 4, 5]).votes(4, 5)]);

    story.stop(&[2]);
    story.wipe(&[2]);
    story.write(&[2], &listing(known));
    story.cut(&[1, 4, 5], &[2, 3]);
    story.start(&[2, 3]);
    story.expect([Ring::quorate(&[1, 4, 5]), Ring::inquorate(&[2, 3])]);
    story.reload(&[2, 3], &listing(FIVE)).succeeded();
    story.heal();
    story.expect_whole(FIVE);
}

pub(crate) fn the_votes_of_a_former_cluster_do_not_count() {
    let mut story = Story::begin(3, &listing(THREE));
    story.run(3, "corosync-quorumtool -v 3 -n 3").succeeded();
    story.expect([Ring::quorate(THREE).votes(5, 5)]);
    story.stop(THREE);

    story.wipe(&[1, 2]);
    story.write(THREE, &listing(THREE).named("next"));
    story.install_other_key(THREE);
    story.cut(&[1, 2], &[3]);
    story.start(THREE);
    let view = story.expect([Ring::inquorate(&[1, 2]).waits(true), Ring::inquorate(&[3])]);
    let remedy = Remedy::CompleteNewCluster {
        nodes: "node 3".to_owned(),
    };
    follow(Ours, &view.waiting, &remedy, |_| story.heal());
    story.expect_whole(THREE);
}

fn a_new_cluster_starts_on_the_machines_of_a_destroyed_one() {
    // As with `pcs cluster destroy` and `pcs cluster setup`: the name is the same, and the state
    // directories stay.
    let mut story = Story::begin(4, &listing(THREE));
    story.stop(THREE);
    story.write(&[3, 4], &listing(&[3, 4]));
    story.install_other_key(&[3, 4]);
    story.start(&[3, 4]);
    story.expect_whole(&[3, 4]);
}

pub(crate) fn one_of_three_nodes_gets_its_vote_back_after_losing_its_state() {
    let mut story = Story::begin(3, &listing(THREE));
    story.stop(&[3]);
    story.wipe(&[3]);
    story.start(&[3]);
    story.expect_whole(THREE);
    story.stop(&[1]);
    story.expect([Ring::quorate(&[2, 3])]);

    // This time, node 1 may know of a change that only the lost directory has witnessed.
    story.stop(&[3]);
    story.wipe(&[3]);
    story.start(&[3]);
    story.expect([Ring::inquorate(&[2, 3])]);
    story.force_as_advised(3);
    story.expect([Ring::quorate(&[2, 3]).votes_present(2)]);
    story.start(&[1]);
    story.expect_whole(THREE);
}

fn one_of_two_nodes_gets_its_vote_back_after_losing_its_state() {
    // No ring has quorum without it. But both nodes are present, so there is no other side.
    let mut story = Story::begin(2, &listing(&[1, 2]));
    story.stop(&[2]);
    story.wipe(&[2]);
    story.start(&[2]);
    story.expect_whole(&[1, 2]);
}

fn the_last_men_standing_stay_the_only_quorum_when_another_node_loses_its_state() {
    let file = listing(FIVE)
        .quorum("last_man_standing = true")
        .quorum("last_man_standing_window = 500");
    let mut story = Story::begin(5, &file);
    story.stop(&[4, 5]);
    story.expect([Ring::quorate(THREE).votes(3, 3)]);
    story.stop(&[3]);
    story.expect([Ring::quorate(&[1, 2]).votes(2, 2)]);
    story.wipe(&[3]);
    story.cut(&[1, 2], &[3, 4, 5]);
    story.start(&[3, 4, 5]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3, 4, 5])]);
    story.heal();
    story.expect_whole(FIVE);
}

fn one_full_disk_does_not_hold_up_a_change() {
    let mut story = Story::begin(5, &listing(THREE));
    story.fill_disks(&[3]);
    story.write(&[4, 5], &listing(FIVE));
    story.start(&[4, 5]);
    story.reload(THREE, &listing(FIVE)).succeeded();
    story.expect([Ring::quorate(FIVE)]);
    story.kill(&[2, 3]);
    story.expect([Ring::quorate(&[1, 4, 5]).votes(3, 5)]);
    story.start(&[2, 3]);
    story.expect_whole(FIVE);
}

// Force.

fn forced_votes_end_when_the_absent_nodes_return() {
    let mut story = Story::begin(5, &listing(FIVE));
    story.stop(&[3, 4, 5]);
    story.expect([Ring::inquorate(&[1, 2])]);
    story.run(1, "corosync-quorumtool -e 2").succeeded();
    story.expect([Ring::quorate(&[1, 2])]);
    story.start(&[3]);
    story.expect([Ring::quorate(THREE).votes_present(3)]);
    story.cut(&[1, 2], &[3, 4, 5]);
    story.start(&[4, 5]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3, 4, 5])]);
    story.heal();
    story.expect_whole(FIVE);
    story.run(1, "corosyncctl history").names("force");
}

pub(crate) fn a_refused_change_of_expected_votes_says_how_to_force_and_how_to_end_that() {
    let mut story = Story::begin(5, &listing(FIVE));
    story.stop(&[3, 4, 5]);
    story.expect([Ring::inquorate(&[1, 2])]);
    let said = story.run(1, "corosync-quorumtool -e 1").failed();
    story.follow(1, &said, &Remedy::LowerExpectedVotes { votes: 2 });
    story.expect([Ring::quorate(&[1, 2])]);
    let said = story.run(1, "corosync-quorumtool -e 5").failed();
    story.follow(1, &said, &Remedy::UndoForce);
    story.expect([Ring::inquorate(&[1, 2]).votes(2, 5)]);
    story.start(&[3, 4, 5]);
    story.expect_whole(FIVE);
}

fn a_change_that_costs_the_vote_of_the_device_keeps_quorum_by_force() {
    let mut story = Story::begin(2, &listing(&[1, 2]).device(1));
    let _qnetd = Qnetd::start(&story.cluster);
    let mut device = Qdevice::start(&story.cluster, 1);
    story.stop(&[2]);
    story.expect([Ring::quorate(&[1]).votes(2, 3)]);
    let three = listing(THREE).device(1);
    let said = story.reload(&[1], &three).failed();
    story.follow(1, &said, &Remedy::ForcePermanently);
    story.reload(&[1], &three).succeeded();
    story.expect([Ring::quorate(&[1])]);
    assert!(device.is_running());
    device.stop();
    story.expect([Ring::quorate(&[1])]);
}

pub(crate) fn a_node_that_qnetd_has_refused_gets_the_vote_when_it_asks_again() {
    let mut story = Story::begin(3, &listing(THREE).device(2));
    let qnetd = Qnetd::start(&story.cluster);
    let [first, second, third] = [1, 2, 3].map(|node| Qdevice::start(&story.cluster, node));
    qnetd.wait_clients(&story.cluster, 3);
    story.expect([Ring::quorate(THREE).votes(5, 5)]);
    story.cut(&[1, 2], &[3]);
    story.expect([Ring::quorate(&[1, 2]), Ring::inquorate(&[3])]);
    drop((first, second));
    story.kill(&[1, 2]);
    story.expect([Ring::inquorate(&[3])]);
    let said = story.run(3, "corosync-quorumtool -s").text;
    let _third = follow(Ours, &said, &Remedy::AskQnetdAgain, |script| {
        assert_eq!(script, "systemctl restart corosync-qdevice");
        third.stop();
        Qdevice::start(&story.cluster, 3)
    });
    story.expect([Ring::quorate(&[3]).votes(3, 5)]);
}

pub(crate) fn a_machine_of_another_cluster_joins_only_by_force() {
    let mut story = Story::begin(2, &listing(&[1]));
    story.write(&[2], &listing(&[2]).named("other"));
    story.install_other_key(&[2]);
    let former = story.file(2);
    let directory = story.cluster.node(2).directory().to_owned();
    let said = story.join(2, "node2", 1).failed();
    follow(Ours, &said, &Remedy::ForceJoin, |_| {
        let mut command = story.command(2, "corosync join --force --directory");
        command.arg(&directory).stdin(story.invite(1, "node2"));
        Answer::of(command.spawn().expect("run a tool")).succeeded();
    });
    story.start(&[2]);
    story.expect_whole(&[1, 2]);
    let backup = fs::read_to_string(directory.join("corosync.toml.old"));
    assert_eq!(backup.expect("a backup"), former);
}

// Commands that wait for their goal.

pub(crate) fn a_join_behind_a_firewall_fails_and_costs_no_quorum() {
    let mut story = Story::begin(2, &listing(&[1]));
    let rule = format!(
        "add table ip f; add chain ip f i {{ type filter hook input priority 0; udp dport {PORT} drop; }}"
    );
    sandbox::run(story.cluster.command(2, "nft").arg(rule));
    let answer = join_as_a_service(&mut story, 2);
    story.expect([Ring::quorate(&[1]), Ring::inquorate(&[2])]);
    let text = answer.failed();
    for part in ["firewall", &format!("UDP port {PORT}")] {
        assert!(text.contains(part), "{text}");
    }
    follow(Ours, &text, &Remedy::UndoJoin { node: 2 }, |script| {
        let removal = script.strip_prefix("systemctl stop corosync && ");
        story.stop(&[2]);
        story
            .run(1, removal.expect("the stop comes first"))
            .succeeded();
    });
    story.expect_whole(&[1]);
    assert!(!story.cluster.node(1).log().contains("quorum lost: "));
}

fn a_join_ends_when_the_machine_has_its_vote() {
    let mut story = Story::begin(2, &listing(&[1]));
    join_as_a_service(&mut story, 2).succeeded();
    story
        .run(2, "corosyncctl status")
        .names("2 present, 2 expected");
    story.expect_whole(&[1, 2]);
    assert!(!story.cluster.node(1).log().contains("quorum lost: "));
}

/// Invites a machine on node 1, and runs `corosync join` there as under systemd, whose part this
/// function plays.
fn join_as_a_service(story: &mut Story, machine: u8) -> Answer {
    let directory = story.cluster.node(machine).directory().to_owned();
    sandbox::run(
        Command::new("mount")
            .arg("--bind")
            .arg(&directory)
            .arg("/etc/corosync"),
    );
    fs::create_dir_all("/run/systemd/system").expect("make a directory");
    // `systemctl restart corosync` creates files with the names of its arguments.
    symlink("/usr/bin/touch", directory.join("systemctl")).expect("make a link");
    let mut command = story.command(machine, "corosync join");
    command.stdin(story.invite(1, &format!("node{machine}")));
    let path = format!("{}:/usr/bin", directory.display());
    let tool = command
        .env("PATH", path)
        .current_dir(&directory)
        .spawn()
        .expect("run a tool");
    let is_asked = eventually(HANG, || directory.join("restart").exists().then_some(()));
    assert!(
        is_asked.is_some(),
        "the service is not started: {:?}",
        tool.wait_with_output()
    );
    story.start(&[machine]);
    Answer::of(tool)
}

fn a_rolling_restart_waits_for_the_vote_of_the_device() {
    // Exit status of a daemon that its service manager must start again.
    const RESTART: Ended = Ended::Exit(33);
    let assert_kept_quorum = |mut watch: Watch| {
        assert!(watch.info().quorate);
        let is_loss = |event: &Watched| matches!(event, Watched::Quorum { quorate: false, .. });
        assert!(
            !watch.history().iter().any(is_loss),
            "{:#?}",
            watch.history()
        );
    };
    let mut story = Story::begin(2, &listing(&[1, 2]).device(1));
    let _qnetd = Qnetd::start(&story.cluster);
    let [first, second] = [1, 2].map(|node| Qdevice::start(&story.cluster, node));
    story.expect([Ring::quorate(&[1, 2]).votes(3, 3)]);

    let watch = story.cluster.watch(1, 1, false);
    let mut tool = story
        .command(1, "corosyncctl restart --rolling")
        .spawn()
        .expect("run a tool");
    assert_eq!(story.cluster.node_mut(2).wait_end(), RESTART);
    drop(second);
    story.start(&[2]);
    // The device of node 2 is slow to start. The daemons would refuse a second command, too.
    story.expect([Ring::quorate(&[1, 2])]);
    story
        .run(1, "corosyncctl restart node1")
        .refused("the quorum device does not vote for node 2");
    let mut progress = String::new();
    BufReader::new(tool.stdout.as_mut().expect("it is piped"))
        .read_line(&mut progress)
        .expect("read a pipe");
    assert!(progress.contains("waits for the vote"), "{progress}");
    assert_kept_quorum(watch);

    let watch = story.cluster.watch(2, 1, false);
    let _second = Qdevice::start(&story.cluster, 2);
    assert_eq!(story.cluster.node_mut(1).wait_end(), RESTART);
    drop(first);
    story.start(&[1]);
    story.expect([Ring::quorate(&[1, 2])]);
    let _first = Qdevice::start(&story.cluster, 1);
    Answer::of(tool).names("2 of 2 nodes have restarted");
    story
        .run(1, "corosyncctl status")
        .names("3 present, 3 expected");
    assert_kept_quorum(watch);
}
