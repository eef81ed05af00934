//! Quorum devices and arbiters: their weight, and what a partition can rule out beside them.

use super::*;

const ARBITERS: u64 = 7;

fn with(count: u32, votes: u32, arbiters: u64) -> Options {
    let device = DeviceOptions {
        votes: Some(votes),
        arbiters,
        ..DeviceOptions::default()
    };
    Options {
        device: Some(device),
        ..options(count)
    }
}

#[test]
fn three_of_five_nodes_need_no_device_with_one_vote() {
    let mut cluster = Cluster::of(&with(5, 1, 0));
    assert!(cluster.ring(&[1, 2, 3]));
    assert!(!cluster.ring_with_device(&[4, 5]));
}

#[test]
fn a_device_may_outweigh_the_nodes_when_all_have_joined() {
    let mut cluster = Cluster::of(&with(2, 2, 0));
    cluster.ring_with_device(&[1, 2]);
    assert_eq!(cluster.expected(), 4);
}

#[test]
fn a_pair_keeps_its_arbiters_only_while_it_waits_for_a_third_node() {
    for (before, after, expected) in [
        (with(2, 1, ARBITERS), with(3, 0, ARBITERS), (1, ARBITERS)),
        (with(2, 1, ARBITERS), options(2), (0, 0)),
        (with(2, 1, ARBITERS), with(4, 1, 8), (1, 8)),
        (with(2, 1, 0), options(3), (0, 0)),
    ] {
        let mut cluster = Cluster::of(&before);
        assert!(cluster.reload(&after));
        let rules = cluster.nodes[&1].voter_set().rules();
        assert_eq!((rules.device_votes, rules.arbiters), expected, "{after:?}");
    }
}

#[test]
fn arbiters_count_when_each_member_has_their_answer_and_qdevice_when_one_has() {
    for (arbiters, is_one_enough) in [(ARBITERS, false), (0, true)] {
        let mut cluster = Cluster::of(&with(4, 1, arbiters));
        let granted = Device {
            arbiters,
            ..device(true)
        };
        let asking = Device {
            polled: false,
            casts: false,
            ..granted
        };
        cluster.ring(&[1, 2]);
        cluster.deliver(2, &Change::Device(asking)).expect("taken");
        assert_eq!(cluster.send(&Change::Device(granted)), Ok(is_one_enough));
        let verdict = cluster.deliver(2, &Change::Device(granted));
        assert!(verdict.expect("taken").is_quorate());
    }
}

#[test]
fn half_of_the_nodes_rule_out_no_other_side_and_depend_on_their_own_arbiters() {
    let cluster = Cluster::of(&with(4, 1, ARBITERS));
    let tally = cluster.state().tally();
    let half = tally.only(|member| member.node <= 2);
    assert!(half.member(2).is_some() && half.member(3).is_none());
    assert!(half.needs_arbiters() && !half.is_blocking() && !half.is_decisive());
    assert!(half.has_quorum_with(ARBITERS) && !half.has_quorum_with(8));
    let most = tally.only(|member| member.node <= 3);
    assert!(!most.needs_arbiters() && most.is_blocking() && most.is_decisive());
}
