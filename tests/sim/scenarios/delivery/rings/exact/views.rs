//! Members that disagree about which nodes are up, and members that send false information.

use std::ops::RangeInclusive;

use sim::effort::short_or;

use super::*;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn rings(net: &Net, node: u32) -> Vec<Vec<u32>> {
    net.seen(node)
        .iter()
        .filter_map(|s| match s {
            Seen::Regular(m) => Some(m.clone()),
            _ => None,
        })
        .collect()
}

fn link(net: &mut Net, a: u32, b: u32, change: PeerChange) {
    let (ma, mb) = (net.member(a), net.member(b));
    net.with(a, |ring, now| ring.handle_peer(now, mb, change));
    net.with(b, |ring, now| ring.handle_peer(now, ma, change));
}

#[test]
fn a_node_that_died_260_times_without_being_taken_in_is_taken_in_when_it_stays() {
    let mut net = Net::new(2);
    net.run_for(secs(1));
    for k in 0..260 {
        let life = Member {
            node: NodeId::new(3).unwrap(),
            boot: BootId(1000 + k),
        };
        for n in 1..=2 {
            net.with(n, |ring, now| ring.handle_peer(now, life, PeerChange::Up));
            let j = join(RingSeq(0), 1, &[life], &[]);
            net.with(n, |ring, now| ring.handle_frame(now, life, &j).unwrap());
        }
        net.run_for(ms(20));
        for n in 1..=2 {
            net.with(n, |ring, now| ring.handle_peer(now, life, PeerChange::Down));
        }
        net.run_for(ms(20));
    }
    net.run_for(secs(2));
    net.start_with(3, RingSeq(0));
    net.run_for(secs(60));
    assert_eq!(
        rings(&net, 1).last().unwrap(),
        &[1, 2, 3],
        "{:?} / {:?}",
        rings(&net, 1),
        rings(&net, 3)
    );
}

#[test]
fn a_node_that_only_some_members_hold_off_does_not_split_them() {
    // Only node 5 damps node 1, as if only their link had failed again. Then the ring of the other
    // four loses node 4.
    let mut net = Net::new(5);
    net.run_for(secs(1));
    net.cut(|a, b| (a == 1) != (b == 1));
    for n in 2..=5 {
        link(&mut net, n, 1, PeerChange::Down);
    }
    net.run_for(secs(3));
    let (now, peer) = (net.now(), net.member(1));
    (0..8).for_each(|_| fixtures::record_flap(net.ring_mut(5), now, peer));
    net.cut(|_, _| false);
    for n in 2..=5 {
        link(&mut net, n, 1, PeerChange::Up);
    }
    net.run_for(secs(2));
    let gone = net.crash(4);
    let t = net.now();
    net.down(gone);
    while net.members(5) != [2, 3, 5] && net.now() < t + secs(40) {
        net.run_for(ms(10));
    }
    assert!(
        net.now().since(t) < secs(1) && !rings(&net, 5).contains(&vec![5]),
        "slow or split"
    );
}

#[test]
fn links_that_change_without_end_do_not_keep_the_others_from_forming_a_ring() {
    let mut net = Net::new(4);
    net.run_for(secs(1));
    let gone = net.crash(4);
    net.cut(|a, b| a + b == 5 && (a == 2 || a == 3));
    let before = (rings(&net, 1).len(), rings(&net, 2).len());
    net.down(gone);
    link(&mut net, 2, 3, PeerChange::Down);
    let ghosts: Vec<_> = (5..9)
        .map(|n| Member {
            node: NodeId::new(n).unwrap(),
            boot: BootId(900 + u64::from(n)),
        })
        .collect();
    let mut up = [false; 4];
    for step in 0..240 {
        let g = step % 4;
        up[g] = !up[g];
        let change = if up[g] {
            PeerChange::Up
        } else {
            PeerChange::Down
        };
        let ghost = ghosts[g];
        net.with(3, |ring, now| ring.handle_peer(now, ghost, change));
        if up[g] {
            let j = join(RingSeq(0), step as u32 + 1, &[ghost], &[]);
            net.with(3, |ring, now| ring.handle_frame(now, ghost, &j).unwrap());
        }
        net.run_for(ms(250));
    }
    assert!(
        rings(&net, 1).len() > before.0 && rings(&net, 2).len() > before.1,
        "a minute without a ring"
    );
}

#[test]
fn one_join_does_not_use_up_all_ring_sequences() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let from = net.member(3);
    let serial = fixtures::next_serial(net.ring_mut(3));
    let all: Vec<_> = net.incarnations();
    let j = join(RingSeq(u64::MAX), serial, &all[2..], &[]);
    for n in 1..=2 {
        net.with(n, |ring, now| ring.handle_frame(now, from, &j).unwrap());
    }
    net.crash(3);
    net.down(from);
    net.run_for(secs(30));
    assert_eq!((net.members(1), net.members(2)), (vec![1, 2], vec![1, 2]));
}

#[test]
fn what_another_said_in_a_members_name_does_not_outlive_the_members_own_word() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let from = net.member(3);
    let serial = fixtures::next_serial(net.ring_mut(3));
    let members: Vec<_> = net.incarnations();
    let rows = vec![ReachRow {
        owner: 1,
        version: u32::MAX,
        ..ReachRow::default()
    }];
    let reach = ReachTable { members, rows };
    let mut f = bytes::BytesMut::new();
    Join {
        ring_seq: RingSeq(100),
        serial,
        reach,
        fail: Marks(0),
        heard: Marks(7),
        chosen: Marks(7),
    }
    .encode(&mut f);
    for n in 1..=2 {
        net.with(n, |ring, now| ring.handle_frame(now, from, &f).unwrap());
    }
    net.crash(3);
    net.down(from);
    net.run_for(secs(60));
    assert_eq!(
        (net.members(1), net.members(2)),
        (vec![1, 2], vec![1, 2]),
        "{:?}",
        rings(&net, 1)
    );
}

/// The links of node `at` detect that a newer incarnation has replaced `old`.
fn replaced(net: &mut Net, at: u32, old: Member) {
    let new = net.member(old.node.get());
    net.with(at, |ring, now| {
        ring.handle_peer(now, old, PeerChange::Replaced);
    });
    link(net, at, new.node.get(), PeerChange::Up);
}

#[test]
fn a_life_that_this_node_has_not_met_is_not_taken_for_one_that_is_over() {
    // Node 1 restarts. The links of node 3 detect that 25 ms before the links of node 2. So node 2
    // gets news of the new incarnation while the old one still counts as up there.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let old = net.crash(1);
    net.boot(1, RingSeq(4));
    net.cut(|a, b| a + b == 3);
    replaced(&mut net, 3, old);
    net.run_for(ms(25));
    net.cut(|_, _| false);
    replaced(&mut net, 2, old);
    net.run_for(ms(25));
    assert_eq!([1, 2, 3].map(|node| net.members(node)), [[1, 2, 3]; 3]);
    assert_eq!(
        [1, 2, 3].map(|node| rings(&net, node).len()),
        [1, 2, 2],
        "one change"
    );
}

#[test]
fn a_node_that_still_waits_for_another_refuses_to_go_on_without_it() {
    // As before, but node 3 learns that node 2 gathers only after node 1 has proposed a ring
    // without node 2. The ring has no quorum, because otherwise node 3 would choose the member 2 in
    // any case.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let lacks_quorum = |ring: &mut Ring, now| ring.set_stake(now, protocol::wire::Stake::equal(7));
    (1..=3).for_each(|node| net.with(node, lacks_quorum));
    net.run_for(secs(1));
    let old = net.crash(1);
    net.boot(1, RingSeq(4));
    net.with(1, lacks_quorum);
    net.cut(|a, b| a + b == 3 || (a, b) == (2, 3));
    replaced(&mut net, 3, old);
    while net.phase(1) != Some(Phase::Commit) {
        net.run_for(HOP);
    }
    net.drop_in_flight(|_| true);
    net.cut(|a, b| a + b == 3 || (a, b) == (1, 3));
    net.run_for(ms(51));
    net.cut(|a, b| a + b == 3);
    net.run_for(ms(200));
    assert!(
        net.phase(1).is_some_and(Phase::is_gather),
        "it knows what 3 waits for"
    );
    net.cut(|_, _| false);
    replaced(&mut net, 2, old);
    net.run_for(ms(25));
    assert_eq!([1, 2, 3].map(|node| net.members(node)), [[1, 2, 3]; 3]);
    assert_eq!(
        [1, 2, 3].map(|node| rings(&net, node).len()),
        [1, 2, 2],
        "one change"
    );
}

#[test]
fn rings_merge_up_to_the_largest_size() {
    // From 66 nodes on, a ring and the peers of a member are more than 128 entries, with duplicates.
    let nodes = short_or(66, 128);
    let mut net = Net::new(nodes);
    run_until_ring(&mut net, 1..=nodes);
    for last_of_low in short_or(vec![nodes - 1], vec![nodes - 1, nodes / 2]) {
        let (low, high) = (1..=last_of_low, last_of_low + 1..=nodes);
        let report = |net: &mut Net, change| {
            for one in low.clone() {
                high.clone().for_each(|other| link(net, one, other, change));
            }
        };
        net.cut(move |from, to| (from <= last_of_low) != (to <= last_of_low));
        report(&mut net, PeerChange::Down);
        run_until_ring(&mut net, low.clone());
        run_until_ring(&mut net, high.clone());

        net.cut(|_, _| false);
        report(&mut net, PeerChange::Up);
        run_until_ring(&mut net, 1..=nodes);
    }
}

#[test]
fn a_ring_of_the_largest_size_has_room_for_members_that_restart() {
    // With 128 nodes, the old and the new incarnations together are more than a join can list.
    let nodes = short_or(8, 128);
    let mut net = Net::new(nodes);
    run_until_ring(&mut net, 1..=nodes);
    for restarting in [1, nodes / 4] {
        let stored = fixtures::ring_seq(net.ring(nodes));
        for node in 1..=restarting {
            net.crash(node);
            net.start_with(node, stored);
        }
        run_until_ring(&mut net, 1..=nodes);
    }
}

/// Runs until all of these nodes have installed a ring of exactly them.
#[track_caller]
fn run_until_ring(net: &mut Net, nodes: RangeInclusive<u32>) {
    let members: Vec<u32> = nodes.clone().collect();
    let lacks_it = |rings: &Rings| {
        let mut nodes = nodes.clone();
        nodes.any(|node| rings.monitor.members(node) != members)
    };
    let took = net.run_while(secs(15), lacks_it);
    assert!(took.is_some(), "no ring of {nodes:?}");
}
