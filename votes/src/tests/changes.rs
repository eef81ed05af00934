//! Configuration files that change while the nodes run or while they are down.

use super::*;

#[test]
fn a_reload_takes_a_majority_of_the_old_and_the_new_until_all_know() {
    let (old, new) = (options(3), options(5));
    nodes!(old => a b c);
    assemble(&mut [&mut a, &mut b, &mut c]);
    let change = a.reconfigure(settings(&new));
    let verdict = apply(&mut [&mut a, &mut b, &mut c], 1, &change).expect("it is taken");
    assert_eq!(verdict.reason, Reason::Majority);
    agree(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(a.vote_state().expect("assembled").verdict().quorum, 3);
    assert!(!assemble(&mut [&mut a, &mut b]).is_quorate());

    // A node that was down during the reload, and still has the old file, does not bring the old votes back.
    let mut late = node(&old, 3);
    assert!(!assemble(&mut [&mut late]).is_quorate());
    assert_eq!(assemble(&mut [&mut a, &mut b, &mut late]).quorum, 3);
}

#[test]
fn a_reload_takes_no_quorum_from_the_last_men() {
    let options = Options { last_man_standing: true, ..options(5) };
    nodes!(options => a b c d e);
    assert!(assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]).is_quorate());
    assert!(assemble(&mut [&mut a, &mut b, &mut c]).is_quorate());
    window_ends(&mut [&mut a, &mut b, &mut c]);
    assert!(assemble(&mut [&mut a, &mut b]).is_quorate());
    window_ends(&mut [&mut a, &mut b]);
    for (node, change) in [(1, a.reconfigure(file(&options, 1))), (2, b.reconfigure(file(&options, 2)))] {
        let verdict = apply(&mut [&mut a, &mut b], node, &change).expect("it is taken");
        assert_eq!((verdict.reason, verdict.expected), (Reason::Majority, 2));
    }
    // A file that lists other nodes counts.
    let change = a.reconfigure(file(&self::options(4), 1));
    assert!(!apply(&mut [&mut a, &mut b], 1, &change).expect("it is taken").is_quorate());
}

#[test]
fn a_node_finds_again_what_it_remembers_unless_its_file_has_changed() {
    let options = options(3);
    nodes!(options => a b c);
    assemble(&mut [&mut a, &mut b, &mut c]);
    apply(&mut [&mut a, &mut b, &mut c], 1, &Change::Expected(5)).expect("it is taken");
    let votes = a.stored_votes(Duration::ZERO);
    let again = NodeVotes::new(settings(&options), VoteHistory::Stored(votes.clone()));
    assert_eq!((again.own().voter_set.expected, again.own().voter_set.number), (5, 1));
    let other = NodeVotes::new(settings(&self::options(4)), VoteHistory::Stored(votes.clone()));
    assert_eq!((other.own().voter_set.expected, other.own().voter_set.number), (4, 1));
    let tracking = Options { expected_votes_tracking: true, ..self::options(4) };
    let tracking = NodeVotes::new(settings(&tracking), VoteHistory::Stored(votes));
    assert_eq!(tracking.own().voter_set.expected, 5, "the start uses at least the highest value so far");
}

#[test]
fn one_of_two_nodes_keeps_quorum_when_the_other_is_taken_from_the_list() {
    let two = Options { two_node: true, ..options(2) };
    nodes!(two => a b);
    assert!(assemble(&mut [&mut a, &mut b]).is_quorate());
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TwoNode);
    let change = a.reconfigure(settings(&options(1)));
    assert!(apply(&mut [&mut a], 1, &change).expect("it is taken").is_quorate());
    agree(&mut [&mut a]);
    let verdict = a.vote_state().expect("assembled").verdict();
    assert_eq!((verdict.reason, verdict.expected), (Reason::Majority, 1));

    // The rule ended with that voter set.
    let change = a.reconfigure(settings(&options(2)));
    apply(&mut [&mut a], 1, &change).expect("it is taken");
    agree(&mut [&mut a]);
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TooFew { missing: 1 });
}

/// These nodes start again with a new file. A reload has read it before, and waits until removed nodes have stopped.
fn start_again(nodes: &mut [&mut NodeVotes], new: &Options) {
    for node in nodes {
        let settings = file(new, node.own().node);
        node.postpone(&settings.voter_set);
        **node = NodeVotes::new(settings, VoteHistory::Stored(node.stored_votes(Duration::ZERO)));
    }
}

/// The reload that is due now is applied on all members.
fn reload(nodes: &mut [&mut NodeVotes], new: &Options) {
    assert!(nodes.iter_mut().any(|node| node.take_due_reload()), "no node knows that a reload is due");
    for position in 0..nodes.len() {
        let node = nodes[position].own().node;
        let change = nodes[position].reconfigure(file(new, node));
        apply(nodes, node, &change).expect("it is taken");
    }
    agree(nodes);
    assert!(!nodes.iter_mut().any(|node| node.take_due_reload()), "one reload is enough");
}

/// The same nodes, without the first `count` of them.
fn without_first(count: u32, options: &Options) -> Options {
    let nodes = options.nodes.iter().copied().filter(|voter| voter.node > count).collect();
    Options { node: count + 1, nodes, ..options.clone() }
}

#[test]
fn nodes_that_start_before_a_postponed_file_is_applied_keep_the_votes_in_force() {
    let old = options(5);
    let new = without_first(2, &old);
    nodes!(old => a b c d e);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    start_again(&mut [&mut d, &mut e], &new);
    assert!(!assemble(&mut [&mut d, &mut e]).is_quorate(), "two of five");
    assert!(!d.take_due_reload(), "nodes 1 to 3 may have quorum");
    assert!(assemble(&mut [&mut a, &mut b, &mut c]).is_quorate(), "three of five");

    // They start once more. Then the removed nodes have stopped.
    start_again(&mut [&mut d, &mut e], &new);
    assert!(!assemble(&mut [&mut d, &mut e]).is_quorate(), "two of five");
    start_again(&mut [&mut d, &mut e], &new);
    assert!(assemble(&mut [&mut c, &mut d, &mut e]).is_quorate());
    reload(&mut [&mut c, &mut d, &mut e], &new);
    assert!(assemble(&mut [&mut d, &mut e]).is_quorate(), "two of three");
}

#[test]
fn all_nodes_that_stay_have_quorum_whatever_else_is_configured() {
    let waits = Options { wait_for_all: Some(true), ..options(5) };
    let shrinks = Options { last_man_standing: true, ..waits.clone() };
    let leaves = Options { allow_downscale: true, ..options(5) };
    for old in [options(5), waits, shrinks, leaves] {
        let new = without_first(2, &old);
        nodes!(old => a b c d e);
        assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
        // The whole cluster is switched off. The removed nodes are not switched on again.
        start_again(&mut [&mut c, &mut d, &mut e], &new);
        assemble(&mut [&mut c, &mut d, &mut e]);
        reload(&mut [&mut c, &mut d, &mut e], &new);
        assert!(c.vote_state().expect("assembled").verdict().is_quorate(), "{old:?}");
    }
}

#[test]
fn two_of_three_nodes_stay_and_become_a_pair() {
    let (old, new) = (options(3), Options { two_node: true, ..without_first(1, &options(3)) });
    nodes!(old => a b c);
    assemble(&mut [&mut a, &mut b, &mut c]);
    start_again(&mut [&mut b, &mut c], &new);
    assemble(&mut [&mut b, &mut c]);
    reload(&mut [&mut b, &mut c], &new);
    assert!(b.vote_state().expect("assembled").verdict().is_quorate());
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::TwoNode);
}

#[test]
fn one_of_a_pair_stays() {
    let old = Options { two_node: true, ..options(2) };
    let new = Options { two_node: false, ..without_first(1, &old) };
    nodes!(old => a b);
    assemble(&mut [&mut a, &mut b]);
    // The other node may still run. The new file no longer lists its address.
    start_again(&mut [&mut b], &new);
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::WaitingForAll { missing: 1 });
    assert!(!b.take_due_reload());
    // An operator confirms that it is off.
    assert_eq!(
        apply(&mut [&mut b], 2, &Change::CancelWaitForAll).map(|verdict| verdict.reason),
        Ok(Reason::TwoNode)
    );
    reload(&mut [&mut b], &new);
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::Majority);
}

#[test]
fn half_of_the_nodes_can_be_removed_one_by_one() {
    let old = options(4);
    nodes!(old => a b c d);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d]);
    let listed = Arc::clone(&file(&without_first(2, &old), 3).voter_set);
    c.postpone(&listed);
    d.postpone(&listed);
    assert_eq!(c.removal(), None, "all are here");
    assert!(assemble(&mut [&mut b, &mut c, &mut d]).is_quorate());
    let change = c.removal().expect("node 1 has stopped");
    assert_eq!(d.removal(), Some(change.clone()));
    apply(&mut [&mut b, &mut c, &mut d], 3, &change).expect("it is taken");
    assert_eq!(assemble(&mut [&mut c, &mut d]).reason, Reason::Majority);
}

#[test]
fn a_node_that_was_down_when_a_postponed_file_was_applied_catches_up() {
    let old = options(5);
    let new = without_first(1, &old);
    nodes!(old => a b c d e);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    for node in [&mut b, &mut c, &mut d] {
        let change = node.reconfigure(file(&new, node.own().node));
        assert!(matches!(change, Change::Reconfigured { .. }));
    }
    start_again(&mut [&mut e], &new);
    assemble(&mut [&mut b, &mut c, &mut d, &mut e]);
    agree(&mut [&mut b, &mut c, &mut d, &mut e]);
    reload(&mut [&mut b, &mut c, &mut d, &mut e], &new);
    assert_eq!(e.stored_votes(Duration::ZERO).postponed, None);
}

#[test]
fn another_quorum_device_counts_when_the_file_is_applied() {
    let old = options(5);
    let new = Options { device: Some(DeviceOptions::default()), ..without_first(2, &old) };
    nodes!(old => a b c d e);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    start_again(&mut [&mut d, &mut e], &new);
    assert_eq!(assemble(&mut [&mut d, &mut e]).expected, 5);
    assert_eq!((d.settings().device, d.own().device.votes), (None, 0));
}

#[test]
fn a_tie_is_broken_by_the_rule_in_force() {
    let list = |nodes: &[u32]| Some(TieBreaker::List(nodes.into()));
    let old = Options { tie_breaker: list(&[1, 3]), ..options(4) };
    let new = Options { tie_breaker: list(&[3]), ..without_first(1, &old) };
    nodes!(old => a b c d);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d]);
    start_again(&mut [&mut c, &mut d], &new);
    assert_eq!(assemble(&mut [&mut a, &mut b]).reason, Reason::TieWon { holder: 1 });
    assert_eq!(assemble(&mut [&mut c, &mut d]).reason, Reason::TieLost { holder: Some(1) });
}

#[test]
fn a_new_tie_breaker_counts_when_all_members_have_it() {
    let old = Options { tie_breaker: Some(TieBreaker::Lowest), ..options(2) };
    let new = Options { tie_breaker: Some(TieBreaker::Highest), ..options(2) };
    nodes!(old => a b);
    assemble(&mut [&mut a, &mut b]);
    // Both have the new file, but the ring breaks before they have told each other.
    let _ = (a.reconfigure(file(&new, 1)), b.reconfigure(file(&new, 2)));
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TieLost { holder: Some(2) });
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::TieLost { holder: Some(1) });
    assert!(assemble(&mut [&mut a, &mut b]).is_quorate());
    agree(&mut [&mut a, &mut b]);
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::TieWon { holder: 2 });
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TieLost { holder: Some(2) });
}

#[test]
fn a_postponed_file_may_get_other_rules_before_it_is_applied() {
    let old = Options { tie_breaker: Some(TieBreaker::Lowest), ..options(2) };
    nodes!(old => a b);
    assemble(&mut [&mut a, &mut b]);
    let changed = without_first(1, &old);
    b.postpone(&file(&changed, 2).voter_set);
    let again = Options { tie_breaker: None, ..changed };
    b = NodeVotes::new(file(&again, 2), VoteHistory::Stored(b.stored_votes(Duration::ZERO)));
    assert_eq!(assemble(&mut [&mut a]).reason, Reason::TieWon { holder: 1 });
    assert_eq!(assemble(&mut [&mut b]).reason, Reason::TieLost { holder: Some(1) });
}

#[test]
fn a_rule_that_is_changed_by_restarts_counts_when_all_files_have_it() {
    let (pair, plain) = (Options { two_node: true, ..options(2) }, options(2));
    for (old, new) in [(&pair, &plain), (&plain, &pair)] {
        for order in [[1, 2], [2, 1]] {
            nodes!(old => a b);
            assemble(&mut [&mut a, &mut b]);
            for number in order {
                let node = if number == 1 { &mut a } else { &mut b };
                let votes = node.stored_votes(Duration::ZERO);
                *node = NodeVotes::new(file(new, number), VoteHistory::Stored(votes));
                assemble(&mut [&mut a, &mut b]);
                agree(&mut [&mut a, &mut b]);
            }
            assert_eq!(assemble(&mut [&mut b]).is_quorate(), new.two_node, "{order:?}");
        }
    }
}

#[test]
fn a_rule_for_an_even_split_can_be_added_when_the_other_half_is_dead() {
    let (plain, pair) = (options(2), Options { two_node: true, ..options(2) });
    let lowest = Options { tie_breaker: Some(TieBreaker::Lowest), ..options(2) };
    for with_rule in [pair, lowest] {
        nodes!(plain => a b);
        assemble(&mut [&mut a, &mut b]);
        assert!(!assemble(&mut [&mut a]).is_quorate());
        // It is added, taken away by mistake, and added again.
        for options in [&with_rule, &plain, &with_rule] {
            let change = a.reconfigure(file(options, 1));
            let verdict = apply(&mut [&mut a], 1, &change).expect("it is taken");
            assert_eq!(verdict.is_quorate(), *options == with_rule);
        }
        agree(&mut [&mut a]);
        assert!(assemble(&mut [&mut a]).is_quorate());
    }
}

#[test]
fn waiting_for_all_does_not_wait_for_nodes_that_were_removed() {
    let old = Options { wait_for_all: Some(true), ..options(5) };
    let new = without_first(2, &old);
    nodes!(old => a b c d e);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    assert!(!assemble(&mut [&mut d, &mut e]).is_quorate());
    // Nodes 1 and 2 are broken.
    c = node(&old, 3);
    assert_eq!(assemble(&mut [&mut c, &mut d, &mut e]).reason, Reason::WaitingForAll { missing: 2 });
    for (node, change) in [(3, c.reconfigure(file(&new, 3))), (4, d.reconfigure(file(&new, 4)))] {
        apply(&mut [&mut c, &mut d, &mut e], node, &change).expect("it is taken");
    }
    assert!(c.vote_state().expect("assembled").verdict().is_quorate());
}

#[test]
fn a_file_that_was_put_back_counts() {
    let old = options(5);
    nodes!(old => a b c d e);
    assemble(&mut [&mut a, &mut b, &mut c, &mut d, &mut e]);
    a.postpone(&file(&without_first(2, &old), 3).voter_set);
    let votes = a.stored_votes(Duration::ZERO);
    let mut again = NodeVotes::new(file(&old, 1), VoteHistory::Stored(votes));
    assemble(&mut [&mut again]);
    assert!(!again.take_due_reload());
    assert_eq!(again.own().voter_set.total(), 5);
}
