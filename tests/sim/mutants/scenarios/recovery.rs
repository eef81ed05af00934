//! Recovery: which frames are sent to which members, and in which configuration they are delivered.

use std::time::Duration;

use protocol::{
    RingId,
    ring::{Guarantee, PeerChange},
    wire::Frame,
};
use sim::rings::{Case, Fate, Rings};

use super::ms;

/// One member misses a safe message when the others continue without it. The message must be
/// delivered, but only in the transitional configuration.
pub(crate) fn a_safe_message_that_one_lacked_waits_for_the_transitional_configuration() {
    let mut rings = Rings::formed(&Case::of(3));
    rings.fault(|passing| {
        let apart = (passing.from == 3) != (passing.to == 3);
        if passing.is_data() && passing.to == 3 || apart && passing.now.as_nanos() > 450_000_000 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    let id = rings.send(1, 100, Guarantee::Safe);
    rings.run_for(ms(5000));
    assert_eq!(rings.monitor.members(1), [1, 2]);
    assert!(
        rings.monitor.delivered_at(1, id).is_some() && rings.monitor.delivered_at(2, id).is_some()
    );
    rings.finish();
}

/// One member has delivered a safe message because all hold it. The ring ends before another member
/// has that information. In recovery, the first member's report must count for both.
pub(crate) fn what_one_member_knew_to_be_everywhere_counts_for_all() {
    let mut rings = Rings::formed(&Case::of(4));
    let id = rings.send(2, 100, Guarantee::Safe);
    // The first member to deliver it was visited last. After that visit the token is lost.
    rings.run_while(ms(1000), |rings| {
        (1..=4).all(|node| rings.monitor.delivered_at(node, id).is_none())
    });
    let first = (1..=4)
        .find(|&node| rings.monitor.delivered_at(node, id).is_some())
        .expect("one delivers first");
    let ring = ring_now(&rings);
    rings.fault(move |passing| match passing.frame {
        Frame::Token(token) if token.ring == ring => Fate::Lose,
        _ => Fate::Pass,
    });
    rings.crash(if first == 4 { 3 } else { 4 });
    rings.run_for(ms(5000));
    rings.finish();
}

/// Node 4 sequences a frame that no other node receives, node 3 sequences a safe message after it,
/// and node 4 crashes. The result is a hole with a message beyond it.
fn with_a_hole(case: &Case) -> (Rings, u64) {
    let mut rings = Rings::formed(case);
    rings.run_for(ms(500));
    rings.fault(|passing| {
        if passing.is_data() && passing.from == 4 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    let places = |rings: &Rings| rings.monitor.visits.last().map_or(0, |visit| visit.seq);
    let before = places(&rings);
    rings.send(4, 100, Guarantee::Agreed);
    rings
        .run_while(ms(1000), |rings| places(rings) == before)
        .expect("4 numbers a frame");
    rings.crash(4);
    let id = rings.send(3, 100, Guarantee::Safe);
    rings.run_for(ms(10));
    assert_eq!(
        places(&rings),
        before + 2,
        "3 numbers a message behind the hole"
    );
    assert!(rings.monitor.delivered_at(3, id).is_none());
    (rings, id)
}

/// Node 3 delivers its message beyond the hole in the transitional configuration of 1, 2 and 3, and
/// crashes before any other node has installed the ring. The others had reported that they hold
/// everything. So they must deliver the message, although node 3 is not with them any more.
pub(crate) fn a_member_that_let_another_install_delivers_what_that_one_may_have_delivered() {
    let (mut rings, id) = with_a_hole(&Case::of(4));
    let ring = ring_now(&rings);
    rings.fault(move |passing| match passing.frame {
        Frame::Token(token) if token.ring != ring && passing.from == 3 => Fate::Lose,
        _ => Fate::Pass,
    });
    rings
        .run_while(ms(5000), |rings| {
            rings.monitor.delivered_at(3, id).is_none()
        })
        .expect("3 installs first");
    rings.crash(3);
    assert!(
        (1..=2).all(|node| rings.monitor.delivered_at(node, id).is_none()),
        "the others have not installed"
    );
    rings.end_fault();
    rings.run_for(ms(5000));
    for node in 1..=2 {
        assert!(
            rings.monitor.delivered_at(node, id).is_some(),
            "{node} owes a safe message that 3 delivered"
        );
    }
    rings.finish();
}

/// Like above, but only node 2 was with node 3 at that delivery. Node 1 inherits the obligation of
/// node 2 when it goes on with node 2.
pub(crate) fn what_one_member_owes_all_owe_that_go_on_with_it() {
    let alone = |node: u32, settings: &mut protocol::ring::RingSettings| {
        // Node 1 gathers until the others return.
        if node == 1 {
            settings.consensus = ms(20_000);
        }
    };
    let (mut rings, id) = with_a_hole(&Case::of(4).tweak(alone));
    let ring = ring_now(&rings);
    rings.fault(move |passing| match passing.frame {
        Frame::Token(token) if token.ring != ring && passing.from == 3 => Fate::Lose,
        _ if passing.from == 1 || passing.to == 1 => Fate::Lose,
        _ => Fate::Pass,
    });
    // Nodes 2 and 3 do not wait for node 1, but node 1 waits for them.
    rings.links_report(2, 1, PeerChange::Down);
    rings.links_report(3, 1, PeerChange::Down);
    rings
        .run_while(ms(9000), |rings| {
            rings.monitor.delivered_at(3, id).is_none()
        })
        .expect("3 installs first");
    rings.crash(3);
    assert!(
        (1..=2).all(|node| rings.monitor.delivered_at(node, id).is_none()),
        "the others have not installed"
    );
    rings.end_fault();
    rings.links_report(2, 1, PeerChange::Up);
    rings.run_for(ms(5000));
    for node in 1..=2 {
        assert!(
            rings.monitor.delivered_at(node, id).is_some(),
            "{node} owes a safe message that 3 delivered"
        );
    }
    rings.finish();
}

/// Only a node with small datagrams has received a large frame of a crashed node. The others must
/// still receive it.
pub(crate) fn a_frame_larger_than_the_bringers_datagrams_is_brought() {
    let small = |node: u32, settings: &mut protocol::ring::RingSettings| {
        if node == 2 {
            settings.frame_bytes_max = 600;
        }
    };
    let mut rings = Rings::formed(&Case::of(3).tweak(small));
    // Node 2 cannot send a datagram that is too large for it.
    rings.fault(|passing| {
        let lost = passing.is_data() && passing.from == 1 && passing.to == 3;
        if lost || passing.from == 2 && passing.len > 600 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    let id = rings.send(1, 1300, Guarantee::Agreed);
    rings
        .run_while(ms(1000), |rings| {
            rings.monitor.delivered_at(2, id).is_none()
        })
        .expect("2 gets it");
    rings.crash(1);
    rings
        .run_while(ms(5000), |rings| rings.monitor.members(3) != [2, 3])
        .expect("2 and 3 go on");
    assert!(
        rings.monitor.delivered_at(3, id).is_some(),
        "3 lacks what 2 has delivered"
    );
}

/// Commit tokens are duplicated with short and long delays. Each counter of the ring must still
/// belong to one token. Frames that only node 3 holds are retransmitted slowly, so that the others
/// are still in recovery when the last duplicates arrive.
pub(crate) fn commit_tokens_that_come_again_start_one_token() {
    let mut rings = Rings::formed(&Case::of(4).tweak(|_, settings| settings.max_messages = 1));
    rings.fault(|passing| {
        if passing.is_data() && passing.to != 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    for _ in 0..5 {
        rings.send(4, 1200, Guarantee::Agreed);
    }
    let places = |rings: &Rings| rings.monitor.visits.last().map_or(0, |visit| visit.seq);
    rings
        .run_while(ms(1000), |rings| places(rings) < 5)
        .expect("4 numbers five frames");
    rings.crash(4);
    let start = rings.now();
    rings.fault(move |passing| match passing.frame {
        Frame::CommitToken(_) => {
            Fate::Repeat((1..20).map(|n| Duration::from_micros(n * 190)).collect())
        }
        Frame::Regular(_) if passing.again && passing.now < start + ms(1060) => Fate::Lose,
        _ => Fate::Pass,
    });
    rings.run_for(ms(5000));
    rings.finish();
}

/// Only one node holds several hundred frames. All of them must be recovered before any node
/// installs the next ring.
pub(crate) fn recovery_brings_hundreds_of_frames() {
    let mut rings = Rings::formed(&Case::of(4));
    rings.fault(|passing| {
        if passing.is_data() && passing.to != 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    for _ in 0..300 {
        rings.send(4, 1200, Guarantee::Agreed);
    }
    let places = |rings: &Rings| rings.monitor.visits.last().map_or(0, |visit| visit.seq);
    rings
        .run_while(ms(1000), |rings| places(rings) < 300)
        .expect("4 numbers all frames");
    rings.crash(4);
    rings.end_fault();
    rings.run_for(ms(5000));
    assert_eq!(
        rings.monitor.order(1),
        rings.monitor.order(3),
        "1 and 3 went on together"
    );
    rings.finish();
}

/// The ring of the last token that was passed on.
fn ring_now(rings: &Rings) -> RingId {
    rings.monitor.visits.last().expect("the ring is up").ring
}
