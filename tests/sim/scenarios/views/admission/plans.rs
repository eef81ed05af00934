//! Moments in which a healthy node could be left out of the next ring. The mutation tests run
//! them, too. Each hop takes the same time, and the links report only what the plan says.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::BytesMut;
use protocol::{
    Member, RingSeq,
    ring::{Guarantee, PeerChange, Phase, Ring, fixtures},
    wire::Frame,
};
use sim::rings::{Case, Fate, HOP, Rings};

/// Node 1 has a longer consensus timeout, and waits for the joins of node 4. So node 3 reaches its
/// second timeout, at which it judges the others' choices. Just before, it learns that node 4 has
/// restarted.
pub(crate) fn a_restart_just_before_the_consensus_timeout_splits_no_members() {
    let consensus = fixtures::settings(3, 3).consensus;
    let mut rings = Rings::formed(&Case::exact(4).tweak(move |node, own| {
        *own = fixtures::settings(node, own.peers);
        if node == 1 {
            own.consensus = consensus * 3;
        }
    }));
    let (before, timeouts) = (rings.monitor.rings(3), consensus_timeouts(&rings, 3));
    rings.fault(|passing| lose_if((passing.from, passing.to) == (4, 1)));
    rings.with(3, Ring::gather);
    rings.run_for(consensus * 2 - HOP / 2);
    assert_eq!(consensus_timeouts(&rings, 3), timeouts + 1);

    let restarted = crash(&mut rings, 4);
    report(&mut rings, 3, restarted, PeerChange::Replaced);
    rings.run_for(HOP);
    assert_eq!(consensus_timeouts(&rings, 3), timeouts + 2);

    assert_eq!(next_ring(&mut rings, 3, before), [1, 2, 3]);
    rings.end_fault();
    rings.start(4);
    rings.finish();
}

/// Node 2 forms a ring of its own while the others still wait for the token. Then it reaches node 1
/// again, but not node 3. By their ids alone, nodes 1 and 2 would form the next ring.
pub(crate) fn a_node_that_has_left_for_a_ring_of_its_own_displaces_no_member_that_stayed() {
    let mut rings = formed(3);
    let before = rings.monitor.rings(1);
    rings.fault(|passing| lose_if((passing.from == 2) != (passing.to == 2)));
    rings.links_report(2, 1, PeerChange::Down);
    rings.links_report(2, 3, PeerChange::Down);
    rings.run_for(Duration::from_millis(500));
    assert_eq!(rings.monitor.members(2), [2]);
    for stayed in [1, 3] {
        assert_eq!(rings.phase(stayed), Some(Phase::Operational));
        assert_eq!(rings.monitor.members(stayed), [1, 2, 3]);
    }

    rings.fault(|passing| lose_if(matches!((passing.from, passing.to), (2, 3) | (3, 2))));
    rings.links_report(2, 1, PeerChange::Up);
    rings.links_report(3, 2, PeerChange::Down);
    assert_eq!(next_ring(&mut rings, 1, before), [1, 3]);

    rings.end_fault();
    rings.links_report(2, 3, PeerChange::Up);
    rings.links_report(3, 2, PeerChange::Up);
    rings.finish();
}

/// Node 1 crashes when only node 3 has installed the next ring, and node 2 is the first to notice.
/// It gets a merge-detect of node 3, by whose outdated row nodes 1 and 3 would form the next ring.
pub(crate) fn a_crash_while_only_some_members_have_installed_the_ring_splits_no_members() {
    let mut rings = formed(3);
    let old = rings.monitor.ring(2);
    rings.with(1, Ring::gather);
    let installed = rings.run_while(WAIT_MAX, |rings| rings.monitor.ring(3) == old);
    assert!(installed.is_some(), "node 3 installs the next ring");
    let crashed = crash(&mut rings, 1);
    assert_eq!(rings.phase(2), Some(Phase::Recovery));

    // Node 3 sends merge-detects, because it sees a node outside. The first joins of node 2 are lost.
    rings.fault(|passing| lose_if(passing.from == 4 || matches!(passing.frame, Frame::Join(_))));
    let outside = rings.boot(4, RingSeq(0));
    report(&mut rings, 3, outside, PeerChange::Up);
    report(&mut rings, 2, crashed, PeerChange::Down);
    let merge_detects = |rings: &Rings| rings.ring(2).stats().received.merge_detects;
    let known = merge_detects(&rings);
    let heard = rings.run_while(WAIT_MAX, |rings| merge_detects(rings) == known);
    assert!(heard.is_some(), "node 2 gets a merge-detect");
    assert_eq!(rings.phase(3), Some(Phase::Operational));
    rings.run_for(Duration::from_millis(100));
    assert_eq!(
        rings.monitor.ring(2),
        old,
        "node 2 waits for the join of node 3"
    );

    rings.crash(4);
    report(&mut rings, 3, outside, PeerChange::Down);
    report(&mut rings, 3, crashed, PeerChange::Down);
    let before = rings.monitor.rings(3);
    rings.end_fault();
    assert_eq!(next_ring(&mut rings, 3, before), [2, 3]);
    rings.finish();
}

/// Node 3 does not get the token of node 2 in two rings in a row, so node 2 denies that link. Just
/// then the token arrives, and the ring goes on. Later, node 4 returns.
pub(crate) fn a_late_token_prevents_no_later_merge() {
    let mut rings = formed(4);
    let (before, absent) = (rings.monitor.rings(2), crash(&mut rings, 4));
    (1..=3).for_each(|node| report(&mut rings, node, absent, PeerChange::Down));
    assert_eq!(next_ring(&mut rings, 2, before), [1, 2, 3]);

    rings.fault(|passing| lose_if(passing.is_token() && passing.from == 2));
    rings.run_while(WAIT_MAX, |rings| rings.ring(2).is_operational());
    rings.end_fault();
    assert_eq!(next_ring(&mut rings, 2, before + 1), [1, 2, 3]);
    // Node 2 is the last to install the ring, and has just passed its token on.
    rings.drop_in_flight(|_| true);
    let ring = rings.monitor.ring(2);

    // A node that gives up a token sends it to the other members instead.
    let given_up = Rc::new(RefCell::new(BytesMut::new()));
    let copy = Rc::clone(&given_up);
    rings.fault(move |passing| match passing.frame {
        Frame::Token(token) if passing.from == 2 => {
            if passing.to == 1 {
                token.encode(&mut copy.borrow_mut());
            }
            Fate::Lose
        }
        _ => Fate::Pass,
    });
    let took = rings.run_while(WAIT_MAX, |_| given_up.borrow().is_empty());
    assert!(took.is_some(), "node 2 gives up the token");
    rings.end_fault();
    // An idle token would be held for longer than node 2 waits now.
    rings.send(3, 100, Guarantee::Safe);
    rings.inject(rings.member(2), 3, &given_up.borrow());
    rings.run_for(Duration::from_secs(2));
    assert_eq!(rings.monitor.ring(2), ring, "the ring goes on");

    rings.start(4);
    assert_eq!(next_ring(&mut rings, 2, before + 2), [1, 2, 3, 4]);
    rings.finish();
}

fn formed(nodes: u32) -> Rings {
    Rings::formed(&Case::exact(nodes).tweak(|node, own| *own = fixtures::settings(node, own.peers)))
}

/// The members of the ring that a node installs after so many rings.
fn next_ring(rings: &mut Rings, node: u32, before: usize) -> Vec<u32> {
    let took = rings.run_while(WAIT_MAX, |rings| rings.monitor.rings(node) == before);
    assert!(took.is_some(), "node {node} installs no ring");
    rings.monitor.members(node)
}

/// Returns the incarnation that has ended.
fn crash(rings: &mut Rings, node: u32) -> Member {
    let member = rings.member(node);
    rings.crash(node);
    member
}

fn report(rings: &mut Rings, node: u32, peer: Member, change: PeerChange) {
    rings.with(node, |ring, now| ring.handle_peer(now, peer, change));
}

fn consensus_timeouts(rings: &Rings, node: u32) -> u64 {
    rings.ring(node).stats().consensus_timeouts
}

fn lose_if(is_lost: bool) -> Fate {
    if is_lost { Fate::Lose } else { Fate::Pass }
}

const WAIT_MAX: Duration = Duration::from_secs(5);
