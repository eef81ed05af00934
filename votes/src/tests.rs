//! Tests of each feature. The model in `tests/model` shows that two partitions never both have
//! quorum.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::*;

/// Options of node 1 in a cluster of `count` nodes with one vote each.
fn options(count: u32) -> Options {
    Options {
        node: 1,
        nodes: (1..=count)
            .map(|node| ListedVotes { node, votes: 1 })
            .collect(),
        ..Options::default()
    }
}

fn settings(options: &Options) -> Settings {
    options.check().expect("options that fit").0
}

/// What node `node` reads if all nodes have the same options.
fn file(options: &Options, node: u32) -> Settings {
    settings(&Options {
        node,
        ..options.clone()
    })
}

fn wrong(options: &Options) -> Vec<Contradiction> {
    options.check().expect_err("options that do not fit")
}

fn cautions(options: &Options) -> Vec<Caution> {
    options.check().expect("options that fit").1
}

/// Node `node` of a cluster in which all nodes have the same options. They have met once, and
/// have restarted since.
fn node(options: &Options, node: u32) -> NodeVotes {
    let all = options
        .nodes
        .iter()
        .map(|it| blank(options, it.node).vote_report());
    let mut first_run = blank(options, node);
    first_run.assemble(all.collect());
    restarted(&first_run)
}

/// The same before its first ring.
fn blank(options: &Options, node: u32) -> NodeVotes {
    NodeVotes::new(
        file(options, node),
        VoteHistory::FirstStart,
        Machine {
            disk: DiskId(node.into()),
            address: node,
        },
    )
}

/// The same node after a restart.
fn restarted(node: &NodeVotes) -> NodeVotes {
    let record = node.stored_votes(ClusterId::default(), Duration::ZERO);
    NodeVotes::new(
        node.settings().clone(),
        VoteHistory::Stored(record),
        node.own().machine,
    )
}

/// The verdict on two nodes that have had quorum before.
fn after_quorum(nodes: [NodeVotes; 2]) -> Verdict {
    evaluate(&nodes.map(|node| VoteReport {
        has_had_quorum: true,
        ..node.vote_report()
    }))
}

/// Makes the nodes members of one configuration. All must reach the same verdict.
fn assemble(nodes: &mut [&mut NodeVotes]) -> Verdict {
    let vote_reports: Vec<VoteReport> = nodes.iter().map(|node| node.vote_report()).collect();
    let verdicts: Vec<Verdict> = nodes
        .iter_mut()
        .map(|node| node.assemble(vote_reports.clone()))
        .collect();
    assert!(
        verdicts.windows(2).all(|pair| pair[0] == pair[1]),
        "{verdicts:?}"
    );
    store(nodes)
}

/// Delivers a change to all members; all accept it, or all refuse it. Then the members store new
/// voter sets.
fn apply(nodes: &mut [&mut NodeVotes], sender: u32, change: &Change) -> Result<Verdict, Refusal> {
    deliver(nodes, sender, change)?;
    Ok(store(nodes))
}

/// The members store what is proposed.
fn store(nodes: &mut [&mut NodeVotes]) -> Verdict {
    while let Some(proposal) = nodes[0].vote_state().and_then(VoteState::proposal).cloned() {
        for sender in nodes.iter().map(|node| node.own().node).collect::<Vec<_>>() {
            deliver(nodes, sender, &Change::Stored(Arc::clone(&proposal))).expect("it is taken");
        }
    }
    nodes[0].vote_state().expect("assembled").verdict()
}

/// Delivers a change to all members; all accept it, or all refuse it.
fn deliver(nodes: &mut [&mut NodeVotes], sender: u32, change: &Change) -> Result<Verdict, Refusal> {
    let mut results: Vec<_> = nodes
        .iter_mut()
        .map(|node| node.apply(sender, change))
        .collect();
    assert!(
        results.windows(2).all(|pair| pair[0] == pair[1]),
        "{results:?}"
    );
    results.remove(0)
}

/// The window of last man standing ends.
fn window_ends(nodes: &mut [&mut NodeVotes]) {
    apply(nodes, nodes[0].own().node, &Change::Shrink).expect("the members have quorum");
}

/// Creates the first nodes of a cluster, one variable for each.
macro_rules! nodes {
    ($options:expr => $($name:ident)+) => {
        let mut number = 0;
        $( number += 1; let mut $name = node(&$options, number); )+
    };
}

mod changes;

#[test]
fn more_than_half_of_the_votes_is_quorum() {
    for (count, present, quorate) in [
        (1, 1, true),
        (2, 1, false),
        (2, 2, true),
        (3, 2, true),
        (4, 2, false),
        (5, 2, false),
        (5, 3, true),
    ] {
        let options = options(count);
        let mut nodes: Vec<NodeVotes> =
            (1..=present).map(|number| node(&options, number)).collect();
        let verdict = assemble(&mut nodes.iter_mut().collect::<Vec<_>>());
        assert_eq!(
            verdict.is_quorate(),
            quorate,
            "{present} of {count}: {verdict:?}"
        );
        assert_eq!(
            (verdict.expected, verdict.total, verdict.quorum),
            (count, present, count / 2 + 1)
        );
    }
}

#[test]
fn a_node_that_has_not_been_assembled_has_no_quorum() {
    assert!(node(&options(1), 1).vote_state().is_none());
    assert!(!node(&options(1), 1).own().quorate);
}

#[test]
fn six_hundred_votes_split_unevenly_are_quorum_for_the_larger_side_only() {
    // If quorum were stored in one byte, it would be 45.
    let options = Options {
        nodes: vec![
            ListedVotes {
                node: 1,
                votes: 299,
            },
            ListedVotes {
                node: 2,
                votes: 301,
            },
        ],
        ..options(2)
    };
    nodes!(options => a b);
    let verdict = assemble(&mut [&mut a]);
    assert_eq!(
        (verdict.quorum, verdict.reason),
        (301, Reason::TooFew { missing: 2 })
    );
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::Majority);
}

#[test]
fn votes_that_no_cluster_has_are_refused_before_they_overflow() {
    let many = ListedVotes {
        node: 1,
        votes: u32::MAX,
    };
    let options = Options {
        nodes: vec![many, ListedVotes { node: 2, ..many }],
        ..options(2)
    };
    assert_eq!(wrong(&options), [Contradiction::Votes(VotesError::TooMany)]);
    let none = Options {
        nodes: vec![ListedVotes { node: 1, votes: 0 }],
        ..options
    };
    assert_eq!(wrong(&none), [Contradiction::Votes(VotesError::None)]);
}

#[test]
fn each_of_two_nodes_goes_on_alone_once_both_were_there() {
    let options = Options {
        two_node: true,
        ..options(2)
    };
    nodes!(options => a b);
    assert_eq!(
        assemble(&mut [&mut a]).reason,
        Reason::WaitingForAll { missing: 1 }
    );
    assert_eq!(assemble(&mut [&mut a, &mut b]).reason, Reason::Majority);
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TwoNode);
    let mut again = restarted(&b);
    assert_eq!(
        assemble(&mut [&mut again]).reason,
        Reason::WaitingForAll { missing: 1 }
    );
    assert_eq!(assemble(&mut [&mut a, &mut again]).reason, Reason::Majority);
}

#[test]
fn waiting_for_all_ends_with_all_or_with_a_part_that_has_quorum_and_begins_again_with_a_loss() {
    let options = Options {
        wait_for_all: Some(true),
        ..options(3)
    };
    nodes!(options => a b c);
    assert_eq!(
        assemble(&mut [&mut a, &mut b]).reason,
        Reason::WaitingForAll { missing: 1 }
    );
    assert_eq!(
        assemble(&mut [&mut a, &mut b, &mut c]).reason,
        Reason::Majority
    );
    assert_eq!(assemble(&mut [&mut a, &mut b]).reason, Reason::Majority);
    let mut again = restarted(&c);
    assert_eq!(
        assemble(&mut [&mut b, &mut again]).reason,
        Reason::Majority,
        "b has quorum still"
    );
    assert_eq!(
        assemble(&mut [&mut b]).reason,
        Reason::TooFew { missing: 1 }
    );
    assert_eq!(
        assemble(&mut [&mut again]).reason,
        Reason::TooFew { missing: 1 }
    );
    let both = assemble(&mut [&mut b, &mut again]);
    assert_eq!(
        both.reason,
        Reason::WaitingForAll { missing: 1 },
        "armed again"
    );
    assert_eq!(
        assemble(&mut [&mut a, &mut b, &mut again]).reason,
        Reason::Majority
    );
}

#[test]
fn an_operator_can_end_the_waiting() {
    let options = Options {
        wait_for_all: Some(true),
        ..options(3)
    };
    nodes!(options => a b);
    assert!(!assemble(&mut [&mut a, &mut b]).is_quorate());
    let verdict = apply(&mut [&mut a, &mut b], 2, &Change::CancelWaitForAll).expect("it is taken");
    assert_eq!(verdict.reason, Reason::Majority);
}

#[test]
fn an_even_split_is_decided_by_one_node_or_not_at_all() {
    let tie_breaker = |rule| Options {
        tie_breaker: Some(rule),
        ..options(4)
    };
    let list = TieBreaker::List([9, 2].into());
    for (rule, holder) in [(TieBreaker::Lowest, 1), (TieBreaker::Highest, 4), (list, 2)] {
        let options = tie_breaker(rule);
        for with in [1, 2] {
            let others: Vec<u32> = (2..=4).filter(|node| *node != 2).collect();
            let sides = if with == 1 {
                ([1, 2], [3, 4])
            } else {
                ([1, 3], [2, 4])
            };
            assert_eq!(others.len(), 2);
            for side in [sides.0, sides.1] {
                let verdict = after_quorum(side.map(|number| node(&options, number)));
                let expected = if side.contains(&holder) {
                    Reason::TieWon { holder }
                } else {
                    Reason::TieLost {
                        holder: Some(holder),
                    }
                };
                assert_eq!(verdict.reason, expected, "{side:?}");
            }
        }
    }
    // The tie-breaker node is dead, so no half has quorum.
    let options = tie_breaker(TieBreaker::Lowest);
    nodes!(options => a b c d);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d]).is_quorate());
    assert!(assemble(&mut [&mut b, &mut c, &mut d]).is_quorate());
    assert!(!assemble(&mut [&mut b, &mut c]).is_quorate());
    assert!(!assemble(&mut [&mut d]).is_quorate());
}

#[test]
fn a_tie_must_be_won_by_the_rules_of_all_members() {
    let lowest = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(4)
    };
    let highest = Options {
        tie_breaker: Some(TieBreaker::Highest),
        ..options(4)
    };
    assert_eq!(
        after_quorum([node(&lowest, 1), node(&highest, 2)]).reason,
        Reason::TieLost { holder: Some(4) }
    );
    let mut odd = node(
        &Options {
            tie_breaker: Some(TieBreaker::Lowest),
            ..options(3)
        },
        1,
    );
    assert_eq!(
        assemble(&mut [&mut odd]).reason,
        Reason::TooFew { missing: 1 },
        "one of three is no half"
    );
}

#[test]
fn the_last_man_stands_when_the_losses_are_a_window_apart() {
    // 4, 3, 2, and with a tie-breaker 1.
    let options = Options {
        last_man_standing: true,
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(4)
    };
    nodes!(options => a b c d);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d]).is_quorate());
    assert!(!a.vote_state().is_some_and(VoteState::can_shrink));
    assert!(assemble(&mut [&mut a, &mut b, &mut c]).is_quorate());
    assert!(a.vote_state().is_some_and(VoteState::can_shrink));
    window_ends(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(a.vote_state().expect("assembled").verdict().expected, 3);
    assert_eq!(assemble(&mut [&mut a, &mut b]).reason, Reason::Majority);
    window_ends(&mut [&mut a, &mut b]);
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TieWon { holder: 1 });
    window_ends(&mut [&mut a]);
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::Majority);

    // Two losses within one window count as one loss.
    nodes!(options => a b c d);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d]).is_quorate());
    assert!(!assemble(&mut [&mut b]).is_quorate());
}

#[test]
fn nodes_that_were_left_out_do_not_take_quorum_from_the_last_men() {
    // Eight nodes become five, and the expected votes become five. Two of these five then join the
    // three that were lost before. The three lost nodes still have the old voter set, in which five
    // of eight are a majority. But there must be no quorum.
    let options = Options {
        last_man_standing: true,
        ..options(8)
    };
    nodes!(options => a b c d e f g h);
    assert!(
        assemble(&mut [
            &mut a, &mut b, &mut c, &mut d, &mut e, &mut f, &mut g, &mut h
        ])
        .is_quorate()
    );
    assert!(!assemble(&mut [&mut f, &mut g, &mut h]).is_quorate());
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]).is_quorate());
    window_ends(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    assert!(assemble(&mut [&mut a, &mut b, &mut c]).is_quorate());
    assert!(!assemble(&mut [&mut d, &mut e, &mut f, &mut g, &mut h]).is_quorate());

    // When the nodes are together again, all have their votes again.
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut f]).is_quorate());
    assert_eq!(a.vote_state().expect("assembled").verdict().expected, 6);
}

#[test]
fn a_shrink_that_may_not_have_reached_all_takes_a_majority_of_both() {
    let options = Options {
        last_man_standing: true,
        ..options(5)
    };
    nodes!(options => a b c d e);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]).is_quorate());
    assert!(assemble(&mut [&mut a, &mut b, &mut c]).is_quorate());
    // The configuration ends before the message has reached all members.
    deliver(&mut [&mut a, &mut b], 1, &Change::Shrink).expect("it is taken");
    let verdict = assemble(&mut [&mut a, &mut b]);
    assert_eq!(
        verdict.reason,
        Reason::TooFew { missing: 1 },
        "two of three, but only two of five"
    );
    let verdict = assemble(&mut [&mut a, &mut b, &mut d]);
    assert!(verdict.is_quorate(), "two of three, and three of five");
    assert_eq!(
        a.vote_state().expect("assembled").tally().sets().len(),
        1,
        "now it is certain"
    );
    assert_eq!(
        a.vote_state().expect("assembled").verdict().expected,
        4,
        "and the fourth has its vote back"
    );
}

#[test]
fn a_node_that_leaves_takes_its_vote_along_down_to_the_floor() {
    let options = Options {
        allow_downscale: true,
        expected_votes: Some(2),
        ..options(4)
    };
    nodes!(options => a b c d);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d]).is_quorate());
    apply(&mut [&mut a, &mut b, &mut c, &mut d], 4, &Change::Leaving).expect("it is taken");
    assert_eq!(assemble(&mut [&mut a, &mut b, &mut c]).expected, 3);
    apply(&mut [&mut a, &mut b, &mut c], 3, &Change::Leaving).expect("it is taken");
    assert_eq!(assemble(&mut [&mut a, &mut b]).expected, 2);
    apply(&mut [&mut a, &mut b], 2, &Change::Leaving).expect("it is taken");
    assert_eq!(
        assemble(&mut [&mut a]).reason,
        Reason::TooFew { missing: 1 },
        "2 is the floor"
    );
}

/// Of five nodes, the fifth, the fourth and the third leave in this order. Returns the expected
/// votes after each leave.
fn leave_in_order(nodes: &mut [&mut NodeVotes]) -> Vec<u32> {
    let mut expected = Vec::new();
    for leaver in [5, 4, 3] {
        let members = &mut nodes[..leaver as usize];
        assert!(assemble(members).is_quorate());
        apply(members, leaver, &Change::Leaving).expect("it is taken");
        expected.push(assemble(&mut nodes[..leaver as usize - 1]).expected);
    }
    expected
}

#[test]
fn without_expected_votes_the_floor_is_a_majority_of_all_votes() {
    let options = Options {
        allow_downscale: true,
        ..options(5)
    };
    nodes!(options => a b c d e);
    assert_eq!(
        leave_in_order(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]),
        [4, 3, 3]
    );
    assert_eq!(assemble(&mut [&mut a, &mut b]).reason, Reason::Majority);
    assert_eq!(
        assemble(&mut [&mut a]).reason,
        Reason::TooFew { missing: 1 }
    );
}

#[test]
fn a_cluster_that_was_shut_down_in_order_has_quorum_when_it_is_back() {
    // The configuration turns `expected_votes_tracking` on with `allow_downscale`.
    let options = Options {
        allow_downscale: true,
        expected_votes_tracking: true,
        ..options(5)
    };
    nodes!(options => a b c d e);
    leave_in_order(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    let [mut a, mut b, mut c, mut d, mut e] = [&a, &b, &c, &d, &e].map(restarted);
    assert!(!assemble(&mut [&mut d, &mut e]).is_quorate());
    assert!(
        !assemble(&mut [&mut c, &mut d, &mut e]).is_quorate(),
        "one of the last three"
    );
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]).is_quorate());
    assert_eq!(
        a.vote_state().expect("assembled").verdict().expected,
        5,
        "all have their votes again"
    );
}

/// Two nodes and a device with one vote.
fn with_device() -> Options {
    Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    }
}

fn device(casts: bool) -> Device {
    Device {
        registered: true,
        alive: true,
        polled: true,
        casts,
        ..Device::default()
    }
}

#[test]
fn a_devices_vote_counts_once_and_for_one_configuration() {
    let options = with_device();
    nodes!(options => a b);
    let verdict = assemble(&mut [&mut a, &mut b]);
    assert_eq!((verdict.expected, verdict.total, verdict.quorum), (3, 2, 2));
    for sender in [1, 2] {
        apply(&mut [&mut a, &mut b], sender, &Change::Device(device(true))).expect("it is taken");
    }
    assert_eq!(
        a.vote_state().expect("assembled").verdict().total,
        3,
        "once"
    );

    // The device has not voted in the next configuration yet. So the verdict is open, and the
    // node's earlier quorum is kept.
    let verdict = assemble(&mut [&mut a]);
    assert!(!verdict.is_quorate() && verdict.device_decides);
    assert!(a.vote_state().is_some_and(VoteState::is_pending) && a.own().quorate);
    let verdict = apply(&mut [&mut a], 1, &Change::Device(device(true))).expect("it is taken");
    assert_eq!(verdict.reason, Reason::Majority);

    // The device votes for the other partition, or is dead: the verdict is final.
    assert!(!assemble(&mut [&mut b]).is_quorate());
    let verdict = apply(&mut [&mut b], 2, &Change::Device(device(false))).expect("it is taken");
    assert_eq!(verdict.reason, Reason::TooFew { missing: 1 });
    assert!(!b.vote_state().is_some_and(VoteState::is_pending) && !b.own().quorate);

    // A node that has just started does not end the quorum of the others.
    let mut again = restarted(&b);
    assert!(!assemble(&mut [&mut again]).is_quorate());
    let verdict = assemble(&mut [&mut a, &mut again]);
    assert!(verdict.is_quorate());
}

#[test]
fn waiting_for_all_is_not_armed_while_the_device_has_not_spoken() {
    let options = Options {
        wait_for_all: Some(true),
        ..with_device()
    };
    nodes!(options => a b);
    assemble(&mut [&mut a, &mut b]);
    let verdict =
        apply(&mut [&mut a, &mut b], 1, &Change::Device(device(true))).expect("it is taken");
    assert!(verdict.is_quorate(), "all votes, the device's among them");
    assemble(&mut [&mut a]);
    let verdict = apply(&mut [&mut a], 1, &Change::Device(device(true))).expect("it is taken");
    assert!(verdict.is_quorate(), "{verdict:?}");
}

#[test]
fn a_master_needs_no_majority_once_a_ring_with_quorum_has_allowed_it() {
    let options = Options {
        device: Some(DeviceOptions {
            votes: Some(1),
            ..Default::default()
        }),
        ..options(3)
    };
    nodes!(options => a b c);
    let master = Device {
        master_wins: true,
        ..device(true)
    };
    let reason = |node: &mut NodeVotes, device| {
        assemble(&mut [&mut *node]);
        apply(&mut [node], 1, &Change::Device(device))
            .expect("it is taken")
            .reason
    };
    assemble(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(reason(&mut a, master), Reason::TooFew { missing: 1 });
    assemble(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(reason(&mut a, master), Reason::Master);
    assert_eq!(
        reason(
            &mut a,
            Device {
                casts: false,
                ..master
            }
        ),
        Reason::TooFew { missing: 2 }
    );
    assert_eq!(
        reason(&mut a, device(true)),
        Reason::TooFew { missing: 1 },
        "the device no longer asks for it"
    );
}

#[test]
fn the_votes_that_a_master_needs_follow_the_lightest_node() {
    let device = Some(DeviceOptions {
        votes: Some(1),
        master_wins: true,
        ..DeviceOptions::default()
    });
    let nodes = (1..=4).map(|node| ListedVotes { node, votes: 3 }).collect();
    let caution = Caution::MasterBesideMajority { votes: 1, least: 6 };
    assert_eq!(
        cautions(&Options {
            nodes,
            device,
            ..options(4)
        }),
        [caution]
    );
}

#[test]
fn a_master_beside_which_the_others_have_a_majority_is_warned_of() {
    for (count, votes, least) in [
        (2, None, None),
        (3, Some(1), None),
        (4, Some(1), Some(2)),
        (5, None, None),
        (5, Some(1), Some(3)),
    ] {
        let device = Some(DeviceOptions {
            votes,
            master_wins: true,
            ..DeviceOptions::default()
        });
        let options = Options {
            device,
            ..options(count)
        };
        let caution = least.map(|least| Caution::MasterBesideMajority { votes: 1, least });
        assert_eq!(cautions(&options), Vec::from_iter(caution), "{count} nodes");

        // One node has the device's vote, and all others are together.
        let mut nodes: Vec<NodeVotes> = (1..=count).map(|number| node(&options, number)).collect();
        assemble(&mut nodes.iter_mut().collect::<Vec<_>>());
        let (one, others) = nodes.split_at_mut(1);
        assemble(&mut [&mut one[0]]);
        let master = Change::Device(Device {
            master_wins: true,
            ..self::device(true)
        });
        assert_eq!(
            apply(&mut [&mut one[0]], 1, &master).map(|verdict| verdict.is_quorate()),
            Ok(true)
        );
        let rest = assemble(&mut others.iter_mut().collect::<Vec<_>>());
        assert_eq!(rest.is_quorate(), least.is_some(), "{count} nodes");
    }
}

#[test]
fn an_operator_changes_votes_within_limits_and_the_last_of_two_is_checked_again() {
    let options = options(3);
    nodes!(options => a b c);
    assemble(&mut [&mut a, &mut b, &mut c]);
    let change = Change::Expected(5);
    assert_eq!(a.preview(&change).map(drop), Ok(()));
    assert_eq!(
        apply(&mut [&mut a, &mut b, &mut c], 1, &change).map(|v| v.quorum),
        Ok(3)
    );
    let refusal = Refusal::BelowTotal {
        expected: 2,
        total: 3,
    };
    assert_eq!(
        apply(&mut [&mut a, &mut b, &mut c], 2, &Change::Expected(2)),
        Err(refusal)
    );
    let refusal = Refusal::from(Obstacle::LosesQuorum {
        quorum: 4,
        total: 3,
    });
    assert_eq!(a.preview(&Change::Expected(6)).map(drop), Err(refusal));
    assert_eq!(
        a.preview(&Change::Votes { node: 9, votes: 1 }).map(drop),
        Err(Refusal::UnknownNode(9))
    );
    let verdict = apply(
        &mut [&mut a, &mut b, &mut c],
        2,
        &Change::Votes { node: 2, votes: 4 },
    );
    assert_eq!(
        verdict.map(|v| (v.expected, v.total, v.quorum)),
        Ok((6, 6, 4))
    );
    let one = assemble(&mut [&mut b]);
    assert!(one.is_quorate(), "four of six");
    assert!(!assemble(&mut [&mut a, &mut c]).is_quorate());

    // An operator gives quorum to a partition that has none.
    nodes!(options => a b c);
    assert!(!assemble(&mut [&mut a]).is_quorate());
    assert_eq!(
        apply(&mut [&mut a], 1, &Change::Expected(1)).map(|v| v.is_quorate()),
        Ok(true)
    );
    assert_eq!(
        assemble(&mut [&mut a, &mut b, &mut c]).expected,
        3,
        "more votes than expected"
    );
    assert!(!assemble(&mut [&mut a]).is_quorate());
}

#[test]
fn contradictions_are_refused_each_with_its_reason() {
    let device = Some(DeviceOptions::default());
    let tie_breaker = Some(TieBreaker::Lowest);
    let list = options(4);
    let uneven = || {
        vec![
            ListedVotes { node: 1, votes: 2 },
            ListedVotes { node: 2, votes: 1 },
        ]
    };
    let device_with = |votes| {
        Some(DeviceOptions {
            votes: Some(votes),
            ..DeviceOptions::default()
        })
    };
    let cases = [
        (
            Options {
                node: 7,
                ..list.clone()
            },
            Contradiction::NotListed(7),
        ),
        (
            Options {
                expected_votes: Some(3),
                ..list.clone()
            },
            Contradiction::ExpectedTooFew {
                expected: 3,
                total: 4,
            },
        ),
        (
            Options {
                two_node: true,
                tie_breaker: tie_breaker.clone(),
                ..options(2)
            },
            Contradiction::TwoNodeAnd("auto_tie_breaker"),
        ),
        (
            Options {
                two_node: true,
                last_man_standing: true,
                ..options(2)
            },
            Contradiction::TwoNodeAnd("last_man_standing"),
        ),
        (
            Options {
                two_node: true,
                allow_downscale: true,
                ..options(2)
            },
            Contradiction::TwoNodeAnd("allow_downscale"),
        ),
        (
            Options {
                two_node: true,
                device,
                ..options(2)
            },
            Contradiction::DeviceAnd("two_node"),
        ),
        (
            Options {
                last_man_standing: true,
                device,
                ..list.clone()
            },
            Contradiction::DeviceAnd("last_man_standing"),
        ),
        (
            Options {
                tie_breaker,
                device,
                ..list.clone()
            },
            Contradiction::DeviceAnd("auto_tie_breaker"),
        ),
        (
            Options {
                expected_votes: Some(9),
                device,
                ..list.clone()
            },
            Contradiction::DeviceVotesMissing("expected_votes is"),
        ),
        (
            Options {
                nodes: uneven(),
                device,
                ..options(2)
            },
            Contradiction::DeviceVotesMissing("the nodes have different votes"),
        ),
        (
            Options {
                expected_votes: Some(10),
                device: device_with(9),
                ..options(1)
            },
            Contradiction::DeviceVotesTooMany {
                votes: 9,
                expected: 10,
            },
        ),
        (
            Options {
                last_man_standing: true,
                nodes: uneven(),
                ..options(2)
            },
            Contradiction::LastManStandingVotes { node: 1, votes: 2 },
        ),
        (
            Options {
                tie_breaker: Some(TieBreaker::List([8, 9].into())),
                ..list
            },
            Contradiction::TieBreakerWithoutVotes,
        ),
    ];
    for (options, contradiction) in cases {
        assert_eq!(wrong(&options), [contradiction], "{options:?}");
    }
    let one_node = settings(&Options {
        device: device_with(1),
        ..options(1)
    });
    assert_eq!(
        one_node.voter_set.expected(),
        2,
        "the first node of a cluster may have a device"
    );
    for (votes, expected) in [(0, 1), (2, 4)] {
        settings(&Options {
            expected_votes: Some(expected),
            device: device_with(votes),
            ..options(1)
        });
    }
}

#[test]
fn what_is_allowed_but_dangerous_or_useless_is_said() {
    let waits = Options {
        two_node: true,
        ..options(2)
    };
    assert_eq!(cautions(&waits), [Caution::TwoNode]);
    assert!(
        settings(&waits).wait_for_all == WaitForAll::Always,
        "two_node turns wait_for_all on by default"
    );
    let not = Options {
        wait_for_all: Some(false),
        ..waits
    };
    assert_eq!(cautions(&not), [Caution::TwoNodeWithoutWaiting]);
    let three = Options {
        two_node: true,
        ..options(3)
    };
    assert_eq!(cautions(&three), [Caution::TwoNodeIgnored(3)]);
    assert!(
        !settings(&three).voter_set.rules().two_node
            && settings(&three).wait_for_all == WaitForAll::Once
    );
    let odd = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(3)
    };
    assert_eq!(cautions(&odd), [Caution::TieBreakerOdd(3)]);
    assert_eq!(
        cautions(&Options {
            nodes: options(2).nodes,
            ..odd
        }),
        []
    );
    assert!(settings(&options(3)).lease);
    assert_eq!(
        cautions(&Options {
            allow_downscale: true,
            ..options(2)
        }),
        [Caution::DownscaleIgnored]
    );
    let all = Options {
        allow_downscale: true,
        expected_votes: Some(3),
        ..options(3)
    };
    assert_eq!(cautions(&all), [Caution::DownscaleIgnored]);
    assert_eq!(
        cautions(&Options {
            expected_votes: None,
            ..all
        }),
        [Caution::Downscale]
    );
    assert_eq!(
        cautions(&Options {
            no_lease: true,
            ..options(3)
        }),
        [Caution::NoLease]
    );
    assert_eq!(
        cautions(&Options {
            votes: Some(0),
            ..options(3)
        }),
        [Caution::NoVotes]
    );
}

#[test]
fn defaults_are_corosyncs() {
    let device = settings(&Options {
        device: Some(DeviceOptions::default()),
        ..options(4)
    });
    let DeviceSettings {
        votes,
        timeout,
        sync_timeout,
        ..
    } = device.device.expect("there is one");
    assert_eq!(
        (votes, timeout, sync_timeout),
        (3, Duration::from_secs(10), Duration::from_secs(30))
    );
    assert_eq!(
        device.voter_set.expected(),
        7,
        "the device's votes are expected, too"
    );
    let window = settings(&Options {
        last_man_standing: true,
        ..options(4)
    })
    .last_man_standing;
    assert_eq!(window, Some(Duration::from_secs(10)));
}

#[test]
fn the_order_of_vote_reports_does_not_matter() {
    let options = Options {
        tie_breaker: Some(TieBreaker::Highest),
        ..options(6)
    };
    let mut vote_reports: Vec<VoteReport> = [2, 4, 6]
        .map(|number| node(&options, number).vote_report())
        .into();
    vote_reports[0].known.decided = "version=0.3 2:1:2 4:1:4 5:1:5".parse().ok().map(Arc::new);
    let verdict = evaluate(&vote_reports);
    for _ in 0..3 {
        vote_reports.rotate_left(1);
        assert_eq!(evaluate(&vote_reports), verdict);
    }
}

#[test]
fn one_vote_is_missing_and_two_are() {
    let said = |missing| Reason::TooFew { missing }.to_string();
    assert_eq!(
        [said(1), said(2)],
        ["1 more vote is needed", "2 more votes are needed"]
    );
    let said = |missing| Reason::WaitingForAll { missing }.to_string();
    assert_eq!(said(1), "waiting for all: 1 vote has not been seen yet");
    assert_eq!(said(3), "waiting for all: 3 votes have not been seen yet");
}
