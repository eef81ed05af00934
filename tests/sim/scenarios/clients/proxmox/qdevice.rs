//! With corosync-qdevice, a current node works alone, and only such a one.

use super::plans::{self, QDEVICE, steady};

/// The seed for four nodes with corosync-qdevice.
const FOUR: u64 = 17;

/// The halves that have written, and for how many whole seconds a node ran and none had quorum.
fn play(cluster: u64, faults: &str) -> (Vec<Vec<usize>>, u64) {
    let round = steady(cluster, faults);
    let result = round
        .play()
        .unwrap_or_else(|story| panic!("{story}\n{round}"));
    assert_eq!(result.excuse, None, "{round}");
    (result.writing_halves, result.without_quorum.as_secs())
}

#[test]
fn a_node_that_is_off_costs_the_other_nothing() {
    for fault in ["power:1:5:30", "restart:1:5:30", "kill:1:5:30"] {
        let round = steady(QDEVICE, &format!("restart:2:200:0 {fault}"));
        assert!(plans::gaps(&round)[0] < 20, "{round}");
    }
    let round = steady(QDEVICE, "restart:2:200:0 qnetd:1:30:30");
    assert!(plans::gaps(&round)[0] < 40, "{round}");
}

#[test]
fn after_a_ups_has_stopped_both_only_the_later_one_starts_alone() {
    let (halves, seconds) = play(QDEVICE, "restart:2:100:0 restart:1:20:3");
    assert!(halves == [[0]] && seconds < 10, "{halves:?}, {seconds} s");
    let (halves, seconds) = play(QDEVICE, "restart:2:20:0 restart:1:100:3");
    assert!(halves == [[0]] && seconds > 80, "{halves:?}, {seconds} s");
}

/// The price of the rule.
#[test]
fn after_a_common_power_loss_one_force_lasts_across_reboots() {
    let faults = "power:1:10:0 power:2:200:0";
    assert!(play(QDEVICE, faults).0.is_empty());
    let round = steady(QDEVICE, &format!("{faults} force:1:1:20 power:1:5:60"));
    assert!(plans::gaps(&round)[0] < 25, "{round}");
}

#[test]
fn a_failover_waits_for_no_disk() {
    let gap = |faults| plans::gaps(&steady(QDEVICE, faults))[1];
    assert_eq!(gap("power:1:60:1 state:2:60:0"), gap("power:1:60:1"));
}

/// The record of node 1 still has both nodes when it is back.
#[test]
fn a_node_that_has_worked_alone_on_a_hung_disk_is_awaited() {
    let (halves, _) = play(QDEVICE, "state:1:30:0 restart:2:35:1 power:1:60:29");
    assert_eq!(halves, [[0]]);
}

#[test]
fn a_node_is_not_current_before_its_peer_has_stored_that() {
    plans::a_lone_writer_cannot_store_that_its_peer_is_back();
}

#[test]
fn a_node_that_has_caught_up_takes_over() {
    let (halves, _) = play(QDEVICE, "power:2:15:0 power:1:40:23");
    assert_eq!(halves, [[0], [1]]);
}

#[test]
fn a_room_that_has_worked_alone_starts_alone() {
    let away = "restart:3:150:0 restart:4:150:0";
    let round = steady(FOUR, &format!("{away} power:1:5:30 power:2:5:30"));
    assert!(plans::gaps(&round)[0] < 30, "{round}");
    let turn = "restart:3:40:0 restart:4:40:0 power:1:60:30 power:2:60:30";
    assert_eq!(play(FOUR, turn).0, [[0, 1]]);
}

#[test]
fn an_outdated_pmxcfs_stores_nothing_before_the_device_has_voted() {
    plans::an_outdated_pmxcfs_is_alone_until_the_qdevice_votes();
}

/// Node 1 writes alone on a hung disk, so both records still have both nodes. After its reboot, both
/// nodes cast the vote, but its pmxcfs ends before it has sent its database.
#[test]
fn the_last_writer_leaves_a_restarted_pair() {
    for time in 0..8 {
        let faults =
            "state:1:30:0 restart:2:31:1 power:1:2:29 hang:1:9:32.5 kill:2:6:28 kill:1:20:41";
        plans::gaps(&steady(QDEVICE + 32 * time, faults));
    }
}
