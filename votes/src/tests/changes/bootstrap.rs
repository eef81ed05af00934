//! The first start of a cluster, and why no file has to count against a running one.

use super::*;

fn advice(cluster: &Cluster) -> String {
    let obstacle = cluster.nodes[&cluster.ring[0]].waiting().expect("it waits");
    explain::with_remedy(cluster.state(), &obstacle)
}

#[test]
fn a_new_cluster_waits_once_for_all_listed_nodes() {
    let mut cluster = Cluster::blank(&options(3));
    assert!(!cluster.ring(&[1, 2]));
    assert_eq!(
        cluster.state().verdict().reason,
        Reason::Bootstrap { missing: 1 }
    );
    let advice = advice(&cluster);
    assert!(
        advice.contains("start or connect node 3;") && advice.contains("-e 2`"),
        "{advice}"
    );

    assert!(cluster.ring(&[1, 2, 3]));
    cluster.start(&[1, 2], &options(3));
    assert!(cluster.ring(&[1, 2]));
}

#[test]
fn a_majority_ends_the_first_wait_for_good_with_one_command() {
    for command in [
        Change::CancelWaitForAll,
        Change::Expected(2),
        Change::Expected(3),
    ] {
        let mut cluster = Cluster::blank(&options(3));
        cluster.ring(&[1, 2]);
        let before = cluster.nodes[&1].own().clone();
        assert_eq!(cluster.send(&command), Ok(true), "{command:?}");
        assert!(cluster.nodes[&1].is_forced_by(&command, &before));
        cluster.start(&[1, 2], &options(3));
        assert!(cluster.ring(&[1, 2]), "{command:?}");
        assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]));
    }
}

#[test]
fn a_minority_does_not_end_the_first_wait_for_good() {
    for (command, is_quorate) in [
        (Change::CancelWaitForAll, false),
        (Change::Expected(1), true),
    ] {
        let mut cluster = Cluster::blank(&options(3));
        cluster.ring(&[1]);
        assert_eq!(cluster.send(&command), Ok(is_quorate));
        cluster.start(&[1], &options(3));
        assert!(!cluster.ring(&[1, 2]));
    }
}

#[test]
fn a_majority_starts_a_cluster_only_if_all_its_files_turn_the_wait_off() {
    let impatient = Options {
        wait_for_all: Some(false),
        ..options(3)
    };
    let mut cluster = Cluster::blank(&impatient);
    cluster.start(&[3], &options(3));
    assert!(!cluster.ring(&[1]));
    assert!(!cluster.ring(&[1, 3]));
    assert!(cluster.ring(&[1, 2]));
}

#[test]
fn nodes_with_different_files_begin_with_the_commonest_one() {
    let mut cluster = Cluster::blank(&options(3));
    cluster.start(&[2], &heavy(2));
    assert!(cluster.ring(&[1, 2, 3]));
    assert!(!cluster.ring(&[2]));
    assert!(cluster.ring(&[1, 3]));
}

#[test]
fn new_nodes_wait_for_the_running_cluster_whether_or_not_it_has_their_file() {
    for is_reloaded in [false, true] {
        let mut cluster = Cluster::of(&options(1));
        assert!(!is_reloaded || cluster.reload(&options(3)));
        cluster.start(&[2, 3], &options(3));
        assert!(!cluster.ring(&[2, 3]));
        assert!(cluster.ring(&[1]));
        assert!(cluster.reload(&options(3)));
        assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]));
    }
}

#[test]
fn reinstalled_nodes_with_a_smaller_file_start_no_second_cluster() {
    let mut cluster = Cluster::of(&options(5));
    cluster.reinstall(1, &options(3));
    cluster.reinstall(2, &options(3));
    assert!(!cluster.ring(&[1, 2]));
    assert!(cluster.ring(&[3, 4, 5]));
}

#[test]
fn a_node_from_an_old_snapshot_needs_quorum_by_its_present_file() {
    let mut cluster = Cluster::of(&options(1));
    cluster.start(&[1], &options(3));
    assert!(!cluster.ring(&[1]));
    let verdict = cluster.state().verdict();
    assert_eq!(
        (
            verdict.reason,
            verdict.total,
            verdict.quorum,
            verdict.expected
        ),
        (Reason::JustStarted, 1, 2, 3)
    );
    assert!(advice(&cluster).contains("bring back node 2, node 3;"));
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
}

#[test]
fn one_stale_file_does_not_keep_a_cluster_from_starting() {
    let mut cluster = Cluster::of(&options(3));
    cluster.start(&[1], &options(5));
    cluster.start(&[2], &options(3));
    assert!(cluster.ring(&[1, 2]));
}

#[test]
fn all_nodes_have_quorum_after_reinstalls_although_more_votes_are_expected() {
    let inflated = Options {
        expected_votes: Some(5),
        ..options(3)
    };
    let mut cluster = Cluster::of(&inflated);
    cluster.reinstall(1, &inflated);
    cluster.reinstall(2, &inflated);
    assert!(cluster.ring(&[1, 2, 3]));
}

#[test]
fn a_reinstalled_node_and_its_former_partner_wait_for_all_listed_nodes() {
    let pair = Options {
        two_node: true,
        ..options(2)
    };
    let grown = options(5);
    let mut cluster = Cluster::of(&pair);
    cluster.ring(&[2]);
    cluster.reload(&grown);
    cluster.start(&[3, 4, 5], &grown);
    assert!(cluster.ring(&[2, 3, 4, 5]));

    cluster.start(&[1], &pair);
    cluster.reinstall(2, &grown);
    assert!(!cluster.ring(&[1, 2]));
    assert!(advice(&cluster).contains("bring back node 3"));
    assert!(cluster.ring(&[3, 4, 5]));
}

#[test]
fn reinstalled_nodes_that_were_unblocked_outrank_the_record_of_one_that_returns() {
    let mut cluster = Cluster::of(&options(4));
    cluster.start(&[1, 2, 3, 4, 5], &options(5));
    assert!(cluster.ring(&[1, 2, 3, 4, 5]));
    (1..=3).for_each(|node| cluster.reinstall(node, &options(5)));
    cluster.unblock(&[1, 2, 3]);
    cluster.start(&[1, 2, 3, 4], &options(5));
    assert!(cluster.ring(&[1, 2, 3, 4]));
}
