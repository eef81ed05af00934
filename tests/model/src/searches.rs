//! The searches. With `FULL=1` they are larger, and with `DEEP=1` they take very long.

use std::sync::Arc;

use super::*;

/// Checks the cluster with as many changes as the run allows: in the short run, the full one and
/// the deep one.
fn holds(cluster: impl Fn(u8) -> Cluster, changes: [u8; 3]) {
    let Outcome { states, violation } = check(cluster(changes[size()]));
    println!("{states} states");
    assert_eq!(violation, None);
}

fn size() -> usize {
    ["FULL", "DEEP"]
        .iter()
        .rposition(|name| std::env::var_os(name).is_some())
        .map_or(0, |index| index + 1)
}

#[test]
fn three_nodes() {
    holds(|changes| Cluster::of_three(changes).with_twin(), [1, 2, 2]);
    holds(|changes| Cluster::of_three(changes).with_fault(), [1, 2, 3]);
}

#[test]
fn two_nodes_and_a_device() {
    holds(
        |changes| Cluster::of_pair_with_device(changes).with_twin(),
        [1, 2, 3],
    );
}

#[test]
fn one_of_two_nodes_with_a_device_is_reinstalled() {
    holds(
        |changes| Cluster::of_pair_with_device(changes).with_fault(),
        [1, 2, 2],
    );
}

#[test]
fn renumbering() {
    // A pair with one node renumbered away is as good as a pair with one node replaced.
    let pair = |changes| Cluster::of_three(changes).with_files(&[2, 4]);
    holds(
        |changes| pair(changes).with_renumbering().with_fault(),
        [2, 2, 3],
    );
    let three = |changes| Cluster::of_three(changes).with_files(&[2, 3, 4]);
    holds(
        |changes| three(changes).with_renumbering().with_fault(),
        [1, 2, 2],
    );
    let four = |changes| Cluster::of_four(changes).with_files(&[1]);
    holds(|changes| four(changes).with_renumbering(), [1, 2, 2]);
}

#[test]
fn votes_at_run_time_and_force_followed_by_restarts() {
    let three = |changes| Cluster::of_three(changes).with_files(&[3, 4]);
    holds(
        |changes| three(changes).with_operator().with_fault(),
        [1, 2, 2],
    );
    let four = |changes| Cluster::of_four(changes).with_files(&[]);
    holds(|changes| four(changes).with_operator(), [1, 2, 3]);
}

#[test]
fn votes_at_run_time_beside_a_device_that_decides_alone() {
    let three = |changes| Cluster::of_three(changes).with_files(&[4, 5]);
    holds(
        |changes| three(changes).with_operator().with_twin(),
        [1, 1, 2],
    );
}

#[test]
fn four_nodes() {
    holds(|changes| Cluster::of_four(changes).with_fault(), [1, 2, 2]);
}

#[test]
fn four_nodes_that_come_and_go() {
    holds(
        |changes| Cluster::of_four(changes).with_files(&[1, 2]).with_fault(),
        [1, 1, 3],
    );
}

#[test]
fn four_nodes_with_tie_breakers() {
    holds(
        |changes| Cluster::of_four(changes).with_files(&[3, 4]).with_fault(),
        [1, 1, 3],
    );
}

#[test]
fn four_nodes_with_a_device() {
    holds(
        |changes| Cluster::of_four(changes).with_files(&[1, 5]).with_fault(),
        [1, 1, 3],
    );
}

#[test]
fn five_nodes() {
    holds(|changes| Cluster::of_five(changes).with_fault(), [1, 1, 2]);
}

#[test]
fn first_start() {
    holds(|changes| Cluster::of_three(changes).blank(), [2, 2, 3]);
    holds(|changes| Cluster::of_four(changes).blank(), [1, 2, 3]);
}

#[test]
fn several_lost_disks() {
    let three = |changes| Cluster::of_three(changes).with_files(&[1, 2, 4]);
    holds(|changes| three(changes).with_lost_disks(), [1, 2, 3]);
    let four = |changes| Cluster::of_four(changes).with_files(&[1]);
    holds(|changes| four(changes).with_lost_disks(), [1, 2, 2]);
}

fn daemons_hold(daemons: Daemons, steps: usize, coverage: &Arc<Coverage>) {
    let Outcome { states, violation } = daemons.check(steps, coverage);
    println!("{states} states");
    assert_eq!(violation, None);
}

#[test]
fn two_steps_of_daemons_keep_the_guarantee_and_reach_every_branch() {
    let coverage = Arc::default();
    for daemons in [
        Daemons::of_node_lists(),
        Daemons::of_two_node(),
        Daemons::of_wait_for_all(),
        Daemons::of_weights(),
        Daemons::of_devices(),
    ] {
        daemons_hold(daemons, 2, &coverage);
    }
    assert_eq!(coverage.unreached(), [""; 0]);
}

/// Each menu has a test of its own, so that the long searches run in parallel.
fn menu_holds(daemons: Daemons) {
    daemons_hold(daemons, if is_full() { 3 } else { 1 }, &Arc::default());
}

#[test]
fn daemons_with_node_lists() {
    menu_holds(Daemons::of_node_lists());
}

#[test]
fn daemons_with_two_node() {
    menu_holds(Daemons::of_two_node());
}

#[test]
fn daemons_with_wait_for_all() {
    menu_holds(Daemons::of_wait_for_all());
}

#[test]
fn daemons_with_weights() {
    menu_holds(Daemons::of_weights());
}

#[test]
fn daemons_with_devices() {
    menu_holds(Daemons::of_devices());
}

fn is_full() -> bool {
    ["FULL", "DEEP"]
        .iter()
        .any(|name| std::env::var_os(name).is_some())
}

/// Checks the first bounds in the short run, and the second in the others.
fn leases_hold(short: Leases, full: Leases) {
    let Outcome { states, violation } = if is_full() { full } else { short }.check();
    println!("{states} states");
    assert_eq!(violation, None);
}

#[test]
fn an_arbiter_that_restarts() {
    leases_hold(Leases::of_pair(1, 2, 1, 3), Leases::of_pair(1, 3, 1, 3));
}

#[test]
fn three_arbiters() {
    leases_hold(Leases::of_pair(3, 2, 0, 0), Leases::of_pair(3, 2, 1, 0));
}

#[test]
fn an_arbiter_of_four_nodes() {
    let sides = vec![
        vec![vec![1, 2], vec![1, 3]],
        vec![vec![2, 4], vec![2, 3]],
        vec![vec![3, 4]],
    ];
    let bounds = |claims, ticks| Leases {
        sides: sides.clone(),
        arbiters: 1,
        claims,
        restarts: 0,
        ticks,
    };
    leases_hold(bounds(3, 0), bounds(3, 2));
}

/// Each pair of `bounds` has the most terms and the most faults of one search.
fn records_hold(partitions: &'static [&'static [u32]], arbiters: usize, bounds: &[(u8, u8)]) {
    for &(terms, faults) in bounds {
        let bounds = Records {
            partitions,
            arbiters,
            terms,
            faults,
        };
        let Outcome { states, violation } = bounds.check();
        println!("{states} states");
        assert_eq!(violation, None, "{bounds:?}");
    }
}

#[test]
fn the_record_of_a_pair() {
    records_hold(Records::PAIR, 1, &[(4, if is_full() { 2 } else { 1 })]);
}

#[test]
fn three_records_of_a_pair() {
    records_hold(
        Records::PAIR,
        3,
        &[(2, 1), (if is_full() { 4 } else { 3 }, 0)],
    );
}

#[test]
fn the_record_of_four_nodes() {
    records_hold(Records::FOUR, 1, &[(3, u8::from(is_full()))]);
}

/// `events`: for the short run, the full one and the deep one.
fn qdevice_holds(
    partitions: &'static [&'static [u32]],
    opening: &'static [&'static [u32]],
    events: [u8; 3],
) {
    for algorithm in [Algorithm::Ffsplit, Algorithm::Lms] {
        let bounds = Qdevice {
            partitions,
            opening,
            algorithm,
            events: events[size()],
        };
        let Outcome { states, violation } = bounds.check();
        println!("{states} states");
        assert_eq!(violation, None, "{bounds:?}");
    }
}

#[test]
fn a_pair_with_corosync_qdevice() {
    qdevice_holds(Records::PAIR, &[], [4, 6, 7]);
}

#[test]
fn four_nodes_with_corosync_qdevice() {
    qdevice_holds(Records::FOUR, &[&[1, 2], &[3, 4]], [1, 2, 3]);
    qdevice_holds(Records::FOUR, &[], [2, 3, 4]);
}

#[test]
fn quorum_leases() {
    let short = Views::SHORT;
    let full = [
        Views {
            rings: 2,
            renewals: 1,
            ticks: 1,
            ..short
        },
        Views {
            renewals: 3,
            ..short
        },
        Views {
            faults: 2,
            ticks: 1,
            ..short
        },
    ];
    for bounds in if is_full() {
        full.to_vec()
    } else {
        vec![short]
    } {
        let Outcome { states, violation } = bounds.check();
        println!("{states} states");
        assert_eq!(violation, None, "{bounds:?}");
    }
}
