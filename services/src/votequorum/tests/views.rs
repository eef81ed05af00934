//! The views that are announced as quorate, and the wait for the leases of lost nodes.

use super::*;

#[test]
fn a_majority_that_loses_a_node_has_quorum_throughout_and_a_new_view_when_the_lost_one_has_none() {
    let mut cluster = Cluster::of(options(3));
    let (votes, quorum) = cluster.listen(1);
    let (_, lost) = cluster.listen(3);
    let old = cluster.nodes[&1].ring;
    assert!([1, 2, 3].into_iter().all(|node| cluster.quorate(node)));

    cluster.lose(&[1, 2, 3]);
    cluster.pass(milliseconds(100));
    assert!(
        [1, 2, 3].into_iter().all(|node| cluster.quorate(node)),
        "all hold their leases"
    );
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(cluster.told(quorum).is_empty() && cluster.told(votes).is_empty());
    assert!(
        !cluster.nodes[&1].services.barrier.is_complete(),
        "process groups have the old view, too"
    );
    assert!(cluster.quorate(1) && cluster.quorate(2));
    assert_eq!(
        cluster.host(1).services.view(at(100)).quorate_ring(),
        old,
        "programs of node 3 still have this view"
    );

    cluster.pass(milliseconds(1_899));
    assert!(cluster.told(lost).is_empty() && cluster.quorate(1));
    cluster.pass(milliseconds(1));
    assert_eq!(
        cluster.told(lost),
        ["6 0 1.4 [1, 2, 3]"],
        "its lease is over"
    );
    assert!(cluster.told(quorum).is_empty() && cluster.quorate(1) && cluster.quorate(2));
    cluster.pass(milliseconds(40));
    assert_eq!(
        cluster.told(quorum),
        ["7 1.8 [1, 2] [] [3]", "6 1 1.8 [1, 2]"]
    );
    assert_eq!(cluster.told(votes), ["5 1.8 [1, 2] 9", "3 1 1M 2M 3D 9"]);
    assert!(cluster.nodes[&1].services.barrier.is_complete());
    assert!(cluster.quorate(1) && cluster.quorate(2) && !cluster.quorate(3));
    assert_eq!(
        cluster.host(1).services.view(at(2_040)).quorate_ring(),
        cluster.nodes[&1].ring
    );
}

#[test]
fn a_client_that_begins_to_listen_before_the_new_view_is_announced_hears_what_the_others_have_heard()
 {
    let mut cluster = Cluster::of(options(3));
    cluster.form(&[1, 2]);
    cluster.settle();
    let quorum = cluster.connect(1, Service::Quorum);
    let flags = TrackFlags::CHANGES;
    cluster.ask_any(
        quorum,
        AnyRequest::Quorum(quorum::Request::ModelGetType { model: 1 }),
    );
    cluster.ask_any(
        quorum,
        AnyRequest::Quorum(quorum::Request::TrackStart { flags }),
    );
    assert_eq!(
        cluster.told(quorum),
        ["7 1.4 [1, 2, 3] [] []", "6 1 1.4 [1, 2, 3]"]
    );
    cluster.pass(milliseconds(2_100));
    assert_eq!(
        cluster.told(quorum),
        ["7 1.8 [1, 2] [] [3]", "6 1 1.8 [1, 2]"]
    );
}

#[test]
fn a_node_that_is_back_before_its_lease_has_expired_leaves_and_joins_in_one_view() {
    // dlm_controld learns of a restart only in this way, or by a quorum view without the node.
    let mut cluster = Cluster::of(options(3));
    let (_, quorum) = cluster.listen(1);
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.restart(3);
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    assert_eq!(
        cluster.told(quorum),
        ["7 1.c [1, 2, 3] [3] [3]", "6 1 1.c [1, 2, 3]"]
    );
}

#[test]
fn a_node_that_was_cut_off_hears_so_before_the_merged_view() {
    let mut cluster = Cluster::of(options(3));
    let (_, quorum) = cluster.listen(3);
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    assert_eq!(
        cluster.told(quorum),
        [
            "6 0 1.4 [1, 2, 3]",
            "7 1.c [1, 2, 3] [1, 2] [1, 2]",
            "6 1 1.c [1, 2, 3]"
        ]
    );
}

#[test]
fn the_side_that_had_quorum_at_the_last_merge_is_remembered() {
    let mut cluster = Cluster::of(options(3));
    let mut merge_after = |sides: &[&[u32]]| {
        for side in sides {
            cluster.form(side);
            cluster.settle();
        }
        cluster.form(&[1, 2, 3]);
        cluster.settle();
        [1, 2, 3].map(|node| {
            let services = &cluster.nodes[&node].services;
            (1..=3)
                .filter(|other| services.votes().unwrap().had_quorum_at_merge(*other))
                .collect::<Vec<_>>()
        })
    };
    assert_eq!(
        merge_after(&[&[1, 2]]),
        [vec![], vec![], vec![1, 2]],
        "node 3 was paused"
    );
    assert_eq!(
        merge_after(&[&[1], &[2, 3]]),
        [vec![2, 3], vec![], vec![2]],
        "node 1 was cut off"
    );
    assert!(
        merge_after(&[&[1], &[2], &[3]]).iter().all(Vec::is_empty),
        "no side had quorum"
    );
}

#[test]
fn the_first_view_is_named_without_quorum_while_leases_may_run() {
    let mut cluster = Cluster::apart(Options {
        wait_for_all: Some(false),
        ..options(3)
    });
    let (_, quorum) = cluster.listen(1);
    cluster.form(&[1, 2]);
    cluster.settle();
    assert_eq!(
        cluster.told(quorum),
        ["7 1.4 [1, 2] [1, 2] []", "6 0 1.4 [1, 2]"]
    );
    cluster.pass(milliseconds(2_100));
    assert_eq!(cluster.told(quorum), ["6 1 1.4 [1, 2]"]);
}

#[test]
fn the_end_of_a_daemon_ends_its_lease() {
    let mut cluster = Cluster::of(options(3));
    let (_, quorum) = cluster.listen(1);
    cluster.form(&[1, 2]);
    cluster.settle();
    let (now, lost) = (cluster.now, cluster.nodes[&3].member);
    let host = cluster.host(2);
    host.services.votequorum.as_mut().unwrap().handle_ended(
        now,
        Member {
            boot: BootId(99),
            ..lost
        },
        &mut host.out,
    );
    host.turn(now);
    cluster.settle();
    assert!(cluster.told(quorum).is_empty(), "another incarnation");
    let host = cluster.host(2);
    host.services
        .votequorum
        .as_mut()
        .unwrap()
        .handle_ended(now, lost, &mut host.out);
    host.turn(now);
    cluster.settle();
    assert_eq!(
        cluster.told(quorum),
        ["7 1.8 [1, 2] [] [3]", "6 1 1.8 [1, 2]"]
    );
}

#[test]
fn a_lost_node_is_believed_that_it_has_no_lease_only_from_a_ring_of_its_own() {
    let mut cluster = Cluster::of(options(3));
    let (_, quorum) = cluster.listen(1);
    cluster.form(&[1, 2]);
    cluster.settle();
    let (now, [asker, lost]) = (
        cluster.now,
        [1, 3].map(|node| cluster.nodes[&node].member.node),
    );
    let question = cluster
        .host(1)
        .out
        .take_frames()
        .pop_back()
        .expect("node 3 is asked");
    let tell = |cluster: &mut Cluster, node, from, frame: &[u8]| {
        let host = cluster.host(node);
        host.services
            .votequorum
            .as_mut()
            .unwrap()
            .handle_inquiry(now, from, frame, &mut host.out);
        host.turn(now);
        cluster.settle();
        cluster.host(node).out.take_frames().pop_back()
    };
    assert_eq!(
        tell(&mut cluster, 3, asker, &question),
        None,
        "it still has quorum"
    );
    tell(&mut cluster, 1, lost, &inquiry::answer(&question, &[2, 3]));
    assert!(
        cluster.told(quorum).is_empty(),
        "node 2 may have renewed its lease"
    );
    cluster.form(&[3]);
    cluster.settle();
    let answer = tell(&mut cluster, 3, asker, &question).expect("it has none");
    tell(&mut cluster, 1, lost, &answer);
    assert_eq!(
        cluster.told(quorum),
        ["7 1.8 [1, 2] [] [3]", "6 1 1.8 [1, 2]"]
    );
}

#[test]
fn a_client_that_begins_to_listen_while_the_token_is_late_is_told_what_the_others_were() {
    // If the token does arrive, for example after a short pause of this node, no further event
    // follows.
    let mut cluster = Cluster::of(options(3));
    let (_, earlier) = cluster.listen(1);
    cluster.pass(milliseconds(1_300));
    cluster.host(1).token_age = milliseconds(1_200);
    assert!(cluster.quorate(1));
    let flags = TrackFlags::CHANGES;
    let votes = cluster.connect(1, Service::Votequorum);
    cluster.ask(votes, Request::TrackStart { context: 9, flags });
    assert_eq!(cluster.told(votes), ["5 1.4 [1, 2, 3] 9", "3 1 1M 2M 3M 9"]);
    let quorum = cluster.connect(1, Service::Quorum);
    cluster.ask_any(
        quorum,
        AnyRequest::Quorum(quorum::Request::ModelGetType { model: 1 }),
    );
    cluster.ask_any(
        quorum,
        AnyRequest::Quorum(quorum::Request::TrackStart { flags }),
    );
    assert_eq!(
        cluster.told(quorum),
        ["7 1.4 [1, 2, 3] [] []", "6 1 1.4 [1, 2, 3]"]
    );

    cluster.host(1).token_age = Duration::ZERO;
    cluster.pass(milliseconds(100));
    assert!(
        cluster.quorate(1) && cluster.told(quorum).is_empty() && cluster.told(earlier).is_empty()
    );
}

#[test]
fn a_minority_is_told_as_soon_as_it_is_one() {
    let mut cluster = Cluster::of(options(3));
    let (votes, quorum) = cluster.listen(3);
    cluster.form(&[3]);
    cluster.settle();
    assert_eq!(cluster.told(quorum), ["7 3.8 [3] [] [1, 2]", "6 0 3.8 [3]"]);
    assert_eq!(cluster.told(votes), ["5 3.8 [3] 9", "3 0 1D 2D 3M 9"]);
}

#[test]
fn nodes_that_come_are_no_reason_to_wait() {
    let mut cluster = Cluster::apart(Options {
        wait_for_all: Some(false),
        ..options(3)
    });
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(
        !cluster.quorate(1),
        "node 3 may still hold a lease from a ring in which they were before they started"
    );
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1));
    let (votes, quorum) = cluster.listen(1);
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    assert!(cluster.quorate(1) && cluster.quorate(3));
    assert_eq!(
        cluster.told(quorum),
        ["7 1.8 [1, 2, 3] [3] []", "6 1 1.8 [1, 2, 3]"]
    );
    assert_eq!(cluster.told(votes), ["5 1.8 [1, 2, 3] 9", "3 1 1M 2M 3M 9"]);
}

#[test]
fn a_node_that_joins_others_that_wait_waits_with_them() {
    let mut cluster = Cluster::of(options(5));
    cluster.form(&[5]);
    cluster.settle();
    cluster.form(&[1, 2, 3, 4]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1));
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    cluster.form(&[1, 2, 3, 5]);
    cluster.settle();
    assert!(
        cluster.quorate(1) && !cluster.quorate(5),
        "node 4 may still hold its lease, of the view without node 5"
    );
    cluster.pass(milliseconds(2_100));
    assert!([1, 5].into_iter().all(|node| cluster.quorate(node)));
}

#[test]
fn nodes_with_quorum_do_not_wait_for_one_that_leaves_or_restarts() {
    let mut cluster = Cluster::of(options(3));
    let now = cluster.now;
    let host = cluster.host(3);
    host.services.shut_down(&mut host.out);
    host.turn(now);
    cluster.settle();
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(cluster.quorate(1), "it has announced its leave");

    cluster.restart(2);
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(
        cluster.quorate(1),
        "its earlier incarnation is over, and node 1 knows all other lease holders"
    );
}

#[test]
fn nodes_that_restart_together_wait_for_all_that_are_absent() {
    let mut cluster = Cluster::of(options(3));
    cluster.restart(1);
    cluster.restart(2);
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(
        !cluster.quorate(1),
        "neither node knows its last ring, and node 3 may not have detected the restarts yet"
    );
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1));
}

#[test]
fn a_second_ring_does_not_end_the_wait_of_restarted_nodes() {
    let mut cluster = Cluster::of(options(3));
    cluster.restart(1);
    cluster.restart(2);
    for _ in 0..2 {
        cluster.form(&[1, 2]);
        cluster.settle();
        assert!(!cluster.quorate(1), "node 3 may hold a lease");
    }
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1));
}

#[test]
fn a_node_that_restarts_waits_for_the_leases_of_a_ring_that_needed_a_poor_link() {
    // Node 3 is absent, so the others need the poor link between them. Their ring waits four times
    // as long for its token.
    let mut cluster = Cluster::of(options(3));
    cluster.lose(&[3]);
    [1, 2]
        .into_iter()
        .for_each(|node| cluster.host(node).absence_max = absence_max(4));
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1) && cluster.quorate(2) && !cluster.quorate(3));

    // Node 2 restarts and finds node 3, while node 1 is isolated.
    cluster.restart(2);
    cluster.lose(&[1]);
    cluster.form(&[2, 3]);
    cluster.settle();
    cluster.pass(milliseconds(7_900));
    assert!(
        cluster.quorate(1),
        "its lease is valid for eight token timeouts"
    );
    assert!(!cluster.quorate(2) && !cluster.quorate(3));
    cluster.pass(milliseconds(300));
    assert!(!cluster.quorate(1) && cluster.quorate(2) && cluster.quorate(3));

    // The next incarnation does not wait so long.
    cluster.form(&[2, 3]);
    cluster.settle();
    let stored = cluster
        .host(2)
        .disk
        .stored
        .as_ref()
        .map(|votes| votes.lease);
    assert_eq!(stored, Some(TOKEN * 2));
}

#[test]
fn a_node_that_restarts_waits_for_a_promise_to_a_member_with_a_longer_lease() {
    let mut cluster = Cluster::of(options(3));
    cluster.host(1).absence_max = absence_max(4);
    cluster.form(&[1, 2, 3]);
    cluster.settle();

    cluster.restart(2);
    cluster.restart(3);
    cluster.lose(&[1]);
    cluster.form(&[2, 3]);
    cluster.settle();
    cluster.pass(TOKEN * 8);
    assert!(!cluster.quorate(2) && !cluster.quorate(3));
    cluster.pass(TOKEN);
    assert!(cluster.quorate(2) && cluster.quorate(3));
}

#[test]
fn the_length_of_a_lease_is_stored_before_any_member_has_quorum() {
    let mut cluster = Cluster::of(options(3));
    cluster.host(1).absence_max = absence_max(4);
    cluster.form(&[1, 2]);
    let written = cluster
        .host(1)
        .disk
        .writing
        .as_ref()
        .map(|(_, votes)| votes.lease);
    assert_eq!(
        written,
        Some(TOKEN * 8),
        "nothing of the sync is ordered yet"
    );
}

#[test]
fn without_the_lease_no_node_waits() {
    let mut cluster = Cluster::of(Options {
        no_lease: true,
        ..options(3)
    });
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(cluster.quorate(1));
    let mut cluster = Cluster::of(Options {
        two_node: true,
        ..options(2)
    });
    cluster.form(&[1]);
    cluster.settle();
    assert!(cluster.quorate(1), "the other one has quorum anyway");
}

#[test]
fn quorum_that_came_with_a_change_of_votes_is_waited_for_like_any_other() {
    let mut cluster = Cluster::of(options(4));
    cluster.lose(&[3, 4]);
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(!cluster.quorate(2), "two of four");
    let operator = cluster.connect(1, Service::Votequorum);
    assert_eq!(
        cluster.ask(
            operator,
            Request::SetVotes {
                nodeid: 1,
                votes: 3
            }
        ),
        CsError::Ok
    );
    assert!(cluster.quorate(2), "four of six");
    // Node 2 has not detected yet that node 1 has left for a ring with the others.
    cluster.form(&[1, 3, 4]);
    cluster.settle();
    assert!(cluster.quorate(1) && cluster.quorate(2) && !cluster.quorate(3) && !cluster.quorate(4));
    let view = |node| {
        cluster.nodes[&node]
            .services
            .view(cluster.now)
            .quorate_ring()
    };
    assert_eq!(view(1), view(2), "both have the old view");
    cluster.lose(&[2]);
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1) && !cluster.quorate(2));
}

#[test]
fn quorum_that_members_may_have_heard_of_and_this_node_never_is_waited_for() {
    // Node 1 delivers a change that gives quorum. Node 2 is isolated before it delivers it.
    let mut cluster = Cluster::of(options(4));
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    let ring = cluster.nodes[&1].ring.expect("it is in one");
    let change = VoteMessage::Change(Change::Votes { node: 1, votes: 3 }).encode(&ring);
    let now = cluster.now;
    let host = cluster.host(1);
    let sender = host.member.node;
    host.services.handle_delivery(
        now,
        Delivery {
            sender,
            guarantee: Guarantee::Safe,
            message: change,
            rest: Vec::new(),
        },
        &mut host.out,
    );
    host.turn(now);
    assert!(cluster.quorate(1), "four of six");
    cluster.form(&[2, 3, 4]);
    cluster.settle();
    assert!(
        !cluster.quorate(2),
        "three of four, but node 1 still holds a lease"
    );
    cluster.lose(&[1]);
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(2) && !cluster.quorate(1));
}

#[test]
fn quorum_that_others_had_after_a_sync_that_ended_without_this_node_is_waited_for() {
    // Found by the randomised simulation, seed 46389: node 1 was isolated before the last message
    // of the sync that the others completed.
    let mut cluster = Cluster::apart(Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(2)
    });
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    cluster.form(&[1]);
    cluster.form(&[2]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1), "half of the votes, and the lowest node");
    let alone = cluster.nodes[&1].ring;
    cluster.form(&[1, 2]);
    while cluster.order(1) {}
    let ring = cluster.host(1).ring.take();
    cluster.settle();
    assert!(
        cluster.quorate(2) && cluster.quorate(1),
        "the later view has node 1 in it"
    );
    cluster.host(1).ring = ring;
    cluster.form(&[1]);
    cluster.settle();
    assert_eq!(
        cluster.nodes[&1].services.view(cluster.now).quorate_ring(),
        alone,
        "node 2 holds a lease of the ring of both"
    );
    cluster.lose(&[2]);
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1) && !cluster.quorate(2));
    assert_eq!(
        cluster.nodes[&1].services.view(cluster.now).quorate_ring(),
        cluster.nodes[&1].ring
    );
}

#[test]
fn a_node_that_starts_does_not_make_nodes_with_quorum_wait() {
    let mut cluster = Cluster::of(options(5));
    cluster.form(&[1, 2, 3, 4]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1));
    cluster.start(4);
    cluster.form(&[1, 2, 3, 4]);
    cluster.settle();
    assert!(
        cluster.quorate(1) && cluster.quorate(4),
        "no other node can hold a lease, as three of them know"
    );
}

#[test]
fn a_node_that_starts_does_not_make_a_majority_wait_that_had_quorum_last() {
    let mut cluster = Cluster::of(options(5));
    cluster.form(&[1, 2, 3, 4, 5]);
    cluster.settle();
    // The ring ends, and no other one forms before all leases have expired.
    cluster.lose(&[1, 2, 3, 4, 5]);
    cluster.pass(milliseconds(2_100));
    assert!(!cluster.quorate(1));
    cluster.start(4);
    cluster.form(&[1, 2, 3, 4]);
    cluster.settle();
    assert!(
        cluster.quorate(1) && cluster.quorate(4),
        "three of five know that node 5 holds no lease"
    );
}

#[test]
fn nodes_with_many_votes_do_not_seem_to_have_quorum_alone() {
    // Otherwise a poor link between the only two nodes would end their ring.
    for votes in [1, 16_383, 40_000, 1_000_000] {
        let nodes = [1, 2].map(|node| ListedVotes { node, votes }).into();
        let mut cluster = Cluster::of(Options {
            nodes,
            ..options(2)
        });
        let stake = cluster.host(1).services.votes().unwrap().stake();
        assert!(
            stake.votes < stake.needed && stake.needed <= 2 * stake.votes,
            "{votes} votes: {stake:?}"
        );
    }
}

#[test]
fn both_libraries_agree_after_a_sync_that_completes_when_its_ring_has_ended() {
    let mut cluster = Cluster::of(options(3));
    cluster.form(&[1, 2, 3]);
    // Node 1 gets the last messages of the sync while it recovers into the next ring.
    cluster.lose(&[1]);
    cluster.settle();
    let reader = cluster.connect(1, Service::Votequorum);
    let flags = cluster.info(reader, 0).expect("it knows itself").flags;
    assert!(cluster.quorate(1), "its lease is still valid");
    assert_ne!(flags, InfoFlags::default());
    cluster.pass(absence_max(1));
    let flags = cluster.info(reader, 0).expect("it knows itself").flags;
    assert!(
        !cluster.quorate(1),
        "no token can renew a lease in that view"
    );
    assert_eq!(flags, InfoFlags::default());
}
