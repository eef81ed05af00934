//! Changes of the configuration, and the sync barrier.

use super::*;

#[test]
fn lost_nodes_are_one_event_for_each_group_and_before_the_ring() {
    let mut bus = Bus::ring_of(&[1, 2, 3]);
    let (g, h) = (bus.member(1, "g", 10), bus.member(1, "h", 11));
    for (node, name, pid) in [
        (2, "g", 20),
        (2, "g", 21),
        (3, "g", 30),
        (3, "h", 31),
        (2, "i", 22),
    ] {
        bus.member(node, name, pid);
    }
    let idle = bus.connect(1);
    bus.forget();
    bus.crash(2);
    bus.crash(3);
    bus.form(&[1]);
    assert_eq!(bus.told(g), NONE, "nothing before the end of the sync");
    bus.settle();
    assert_eq!(
        bus.told(g),
        [
            "g 1.10 -2.20 nodedown -2.21 nodedown -3.30 nodedown",
            "ring 1.8 [1]"
        ]
    );
    assert_eq!(bus.told(h), ["h 1.11 -3.31 nodedown", "ring 1.8 [1]"]);
    assert_eq!(
        bus.told(idle),
        ["ring 1.8 [1]"],
        "every client hears of the ring"
    );
    assert_eq!(bus.members(idle, "i"), []);
}

#[test]
fn a_merge_brings_one_event_for_each_group_on_each_side() {
    let mut bus = Bus::ring_of(&[1, 2]);
    bus.form(&[1]);
    bus.form(&[2]);
    bus.settle();
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.member(2, "g", 21);
    bus.forget();
    bus.form(&[1, 2]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "g 1.10 2.20 2.21 +2.20 nodeup +2.21 nodeup",
            "ring 1.10 [1, 2]"
        ]
    );
    assert_eq!(
        bus.told(b),
        ["g 1.10 2.20 2.21 +1.10 nodeup", "ring 1.10 [1, 2]"]
    );
}

#[test]
fn a_partition_with_changes_on_both_sides_merges_into_what_is_true() {
    let mut bus = Bus::ring_of(&[1, 2, 3, 4]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    let (c, d) = (bus.member(3, "g", 30), bus.member(4, "g", 40));
    bus.forget();
    bus.form(&[1, 2]);
    bus.form(&[3, 4]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "g 1.10 2.20 -3.30 nodedown -4.40 nodedown",
            "ring 1.8 [1, 2]"
        ]
    );
    assert_eq!(
        bus.told(d),
        [
            "g 3.30 4.40 -1.10 nodedown -2.20 nodedown",
            "ring 3.c [3, 4]"
        ]
    );

    // While the sides are apart, one process disconnects, one leaves and one joins.
    bus.gone(b);
    assert_eq!(bus.leave(c), CsError::Ok);
    bus.member(4, "g", 41);
    bus.settle();
    bus.forget();
    bus.form(&[1, 2, 3, 4]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "g 1.10 4.40 4.41 +4.40 nodeup +4.41 nodeup",
            "ring 1.10 [1, 2, 3, 4]"
        ]
    );
    assert_eq!(
        bus.told(d),
        ["g 1.10 4.40 4.41 +1.10 nodeup", "ring 1.10 [1, 2, 3, 4]"]
    );
}

#[test]
fn a_node_that_comes_straight_from_the_old_ring_sees_the_others_go_and_come() {
    // Node 2 was alone for a while, and node 1 did not detect it: node 1 goes from one common ring
    // to the next. Node 1 cannot know what node 2 delivered in between, so the processes of node 2
    // leave and join again.
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.member(2, "g", 21);
    bus.forget();
    bus.form(&[2]);
    bus.settle();
    assert_eq!(bus.told(b), ["g 2.20 2.21 -1.10 nodedown", "ring 2.8 [2]"]);
    bus.form(&[1, 2]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "g 1.10 -2.20 nodedown -2.21 nodedown",
            "g 1.10 2.20 2.21 +2.20 nodeup +2.21 nodeup",
            "ring 1.c [1, 2]"
        ]
    );
    assert_eq!(
        bus.told(b),
        ["g 1.10 2.20 2.21 +1.10 nodeup", "ring 1.c [1, 2]"]
    );
}

#[test]
fn a_restarted_node_is_another_one_even_if_the_restart_was_not_noticed() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let a = bus.member(1, "g", 10);
    bus.member(2, "g", 20);
    bus.forget();
    bus.start(2);
    let reborn = bus.connect(2);
    assert_eq!(bus.join(reborn, "g", 20), CsError::Ok);
    bus.form(&[1, 2]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "g 1.10 -2.20 nodedown",
            "ring 1.8 [1, 2]",
            "g 1.10 2.20 +2.20 join"
        ]
    );
}

#[test]
fn a_process_that_joins_and_ends_during_a_sync_leaves_no_ghost() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let a = bus.member(1, "g", 10);
    bus.forget();
    bus.form(&[1, 2]);
    assert!(bus.order(1), "the sync is under way");
    let short = bus.connect(2);
    assert_eq!(bus.join(short, "g", 20), CsError::Ok);
    bus.gone(short);
    bus.settle();
    assert_eq!(
        bus.told(a),
        [
            "ring 1.8 [1, 2]",
            "g 1.10 2.20 +2.20 join",
            "g 1.10 -2.20 procdown"
        ]
    );
    assert_eq!(bus.members(a, "g"), [(1, 10)]);
}

#[test]
fn a_node_that_joins_and_goes_within_one_round_leaves_no_ghost() {
    // Node 3 reports a process, and its report is delivered. Then node 3 is lost before the sync is
    // complete.
    let mut bus = Bus::ring_of(&[1, 2]);
    let a = bus.member(1, "g", 10);
    bus.start(3);
    bus.form(&[3]);
    bus.settle();
    bus.member(3, "g", 30);
    bus.forget();
    bus.form(&[1, 2, 3]);
    while bus.order(3) {}
    assert!(bus.order(1));
    bus.crash(3);
    bus.form(&[1, 2]);
    bus.settle();
    assert_eq!(bus.told(a), ["ring 1.10 [1, 2]"]);
    assert_eq!(bus.members(a, "g"), [(1, 10)]);
}

#[test]
fn an_aborted_round_loses_no_change() {
    // Node 3 is lost. Node 2 is lost during the following sync. Clients are informed of both when a
    // sync completes.
    let mut bus = Bus::ring_of(&[1, 2, 3]);
    let a = bus.member(1, "g", 10);
    bus.member(2, "g", 20);
    bus.member(3, "g", 30);
    bus.forget();
    bus.form(&[1, 2]);
    assert!(bus.order(1));
    bus.form(&[1]);
    bus.settle();
    assert_eq!(
        bus.told(a),
        ["g 1.10 -2.20 nodedown -3.30 nodedown", "ring 1.c [1]"]
    );
}

#[test]
fn messages_queued_before_a_configuration_are_delivered_behind_its_sync() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    bus.multicast(a, "queued");
    let c = bus.connect(2);
    assert_eq!(bus.join(c, "g", 21), CsError::Ok);
    bus.start(3);
    bus.form(&[1, 2, 3]);
    bus.settle();
    let expected = [
        "ring 1.8 [1, 2, 3]",
        "g 1.10: queued",
        "g 1.10 2.20 2.21 +2.21 join",
    ];
    assert_eq!(bus.told(a), expected);
    assert_eq!(bus.told(b), expected);
}

#[test]
fn a_clients_message_that_is_ordered_within_a_sync_is_dropped() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    bus.multicast(b, "too early");
    let message = bus
        .nodes
        .get_mut(&2)
        .expect("it runs")
        .client
        .pop_front()
        .expect("just sent");
    bus.form(&[1, 2]);
    bus.deliver(2, [message.head, message.body].concat().into());
    bus.settle();
    assert_eq!(bus.told(a), ["ring 1.8 [1, 2]"]);
    assert_eq!(bus.nodes[&1].services.dropped.unsynchronised, 1);
}

#[test]
fn processes_that_their_node_no_longer_reports_are_down() {
    // Node 2's report is damaged in transit. All nodes treat it as empty.
    let mut bus = Bus::ring_of(&[1, 2, 3]);
    let a = bus.member(1, "g", 10);
    bus.member(2, "g", 20);
    let c = bus.member(3, "g", 30);
    bus.forget();
    bus.form(&[1, 2, 3]);
    let spoilt = bus
        .nodes
        .get_mut(&2)
        .expect("it runs")
        .sync
        .pop_front()
        .expect("a part");
    assert!(!spoilt.body.is_empty());
    bus.settle();
    assert_eq!(
        bus.told(a),
        ["g 1.10 3.30 -2.20 procdown", "ring 1.8 [1, 2, 3]"]
    );
    assert_eq!(
        bus.told(c),
        ["g 1.10 3.30 -2.20 procdown", "ring 1.8 [1, 2, 3]"]
    );
}

#[test]
fn a_node_that_stops_takes_its_clients_along_in_order() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    let mut out = Outbox::default();
    let node = bus.nodes.get_mut(&2).expect("it runs");
    node.services.shut_down(&mut out);
    node.client.extend(out.messages());
    bus.settle();
    assert_eq!(out.effects().len(), 1, "{b:?} is cut off");
    assert_eq!(bus.told(a), ["g 1.10 -2.20 procdown"]);
    assert_eq!(bus.nodes[&2].services.cpg.processes_local(), 0);
}

#[test]
fn a_client_from_before_the_first_ring_is_told_the_same_as_one_that_connects_in_it() {
    let mut bus = Bus::ring_of(&[1]);
    bus.start(2);
    let join = |pid| Request::Join {
        group: group("g"),
        pid,
        flags: JOIN_INITIAL_TOTEM_CONF,
    };
    let early = bus.connect(2);
    assert_eq!(bus.call(early, join(20)), Reply::Join(CsError::Ok));
    bus.form(&[1, 2]);
    bus.settle();
    let late = bus.connect(2);
    assert_eq!(bus.call(late, join(21)), Reply::Join(CsError::Ok));
    bus.settle();
    assert_eq!(
        bus.told(early),
        [
            "g 2.20 +2.20 join",
            "ring 1.8 [1, 2]",
            "g 2.20 2.21 +2.21 join"
        ]
    );
    assert_eq!(
        bus.told(late),
        ["g 2.20 2.21 +2.21 join", "ring 1.8 [1, 2]"]
    );
}
