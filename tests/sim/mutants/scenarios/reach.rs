//! Reachability: nodes that do not reach each other, that are silent, or that merge.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use protocol::{
    BootId, Member, NodeId,
    ring::{Guarantee, PeerChange},
    wire::{Frame, HoldCancel, Seq, TokenAck},
};
use sim::{
    rings::{Case, Fate, HOP, Rings},
    seed,
    world::World,
};

use super::ms;

/// Two of four nodes lose each other permanently. The result must be a stable ring of three and a
/// single node.
pub(crate) fn two_of_four_that_lose_each_other_settle() {
    let mut world = World::new(seed!(), ["a", "b", "c", "d"]);
    world.run_until_operational();
    world.run_for(ms(2000));
    world.cut(["a"], ["c"]);
    world.run_until_rings_stay(ms(10_000), ms(20_000));
    world.check_cliques();
    let mut sizes = ["a", "b", "c", "d"].map(|name| world.members_at(name).len());
    sizes.sort_unstable();
    assert_eq!(sizes, [1, 3, 3, 3]);
    world.heal();
    world.run_for(ms(60_000));
    world.finish();
}

/// One of three nodes reports the loss of a peer that still reaches it.
pub(crate) fn a_node_that_one_end_denies_is_left_out() {
    let mut rings = Rings::formed(&Case::of(3));
    rings.links_report(1, 3, PeerChange::Down);
    rings.run_for(ms(4000));
    assert_eq!(rings.monitor.members(1), [1, 2]);
    assert_eq!(rings.monitor.members(3), [3]);
    rings.links_report(1, 3, PeerChange::Up);
    rings.run_for(ms(4000));
    rings.finish();
}

/// One node's links work, but all frames of its ring are lost. The others must continue without it,
/// and take it in again when its frames arrive.
pub(crate) fn a_silent_node_is_left_out_until_its_frames_arrive() {
    let mut rings = Rings::formed(&Case::of(3));
    rings.fault(|passing| {
        if passing.from == 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    rings.run_for(ms(6000));
    assert_eq!(rings.monitor.members(1), [1, 2]);
    rings.end_fault();
    rings.run_for(ms(6000));
    assert_eq!(rings.monitor.members(1), [1, 2, 3]);
    rings.finish();
}

/// Six single nodes merge at once. Each must install one new ring only.
pub(crate) fn many_that_meet_at_once_become_one_ring_by_one_change() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut world = World::new(seed!(), names);
    for (index, one) in names.iter().enumerate() {
        world.cut([*one], names.iter().skip(index + 1).copied());
    }
    world.run_until_operational();
    world.run_for(ms(2000));
    let before = world.rings_told();
    world.heal();
    world.run_until_operational();
    world.finish();
    assert_eq!(world.most_rings_since(&before, names), 1);
}

/// Two nodes return that do not reach one of the three members. The ring without that member would
/// be larger.
pub(crate) fn nodes_that_return_displace_no_member() {
    let mut world = World::new(seed!(), ["a", "b", "c", "d", "e"]);
    world.run_until_operational();
    world.crash("a");
    world.crash("b");
    world.run_until_rings(&[&["c", "d", "e"]], ms(5000));
    world.cut(["a", "b"], ["e"]);
    world.start_all();
    world.run_for(ms(5000));
    assert_eq!(world.members_at("e"), ["c", "d", "e"]);
    world.heal();
    world.finish();
}

/// Each attempt to admit the node stalls the ring again.
pub(crate) fn a_node_that_stalls_the_ring_is_kept_out() {
    let names = ["a", "b", "c", "d", "e"];
    let mut world = World::new(seed!(), names);
    world.run_until_operational();
    world.run_for(ms(2000));
    let before = world.rings_told();
    world.lose_tokens_to(0);
    world.run_for(Duration::from_secs(60));
    let made = world.most_rings_since(&before, names[1..].iter().copied());
    // Two tries while the wait grows, and then one every 20 s.
    assert!(made <= 2 + 3, "{made} rings");
    world.heal();
    world.run_until_rings(&[&names], Duration::from_secs(30));
    world.finish();
}

/// The third member receives a commit token from the first, before the second has added its report.
pub(crate) fn a_commit_token_skips_no_member() {
    let mut rings = Rings::new(&Case::of(3));
    let proposal: Rc<RefCell<Option<Bytes>>> = Rc::default();
    let by_third = Rc::new(Cell::new(0_u32));
    let (note, passed_on) = (Rc::clone(&proposal), Rc::clone(&by_third));
    rings.fault(move |passing| {
        let Frame::CommitToken(token) = passing.frame else {
            return Fate::Pass;
        };
        if passing.from == 3 {
            passed_on.set(passed_on.get() + 1);
        }
        let mut bytes = BytesMut::new();
        token.encode(&mut bytes);
        note.borrow_mut().get_or_insert(bytes.freeze());
        Fate::Lose
    });
    let proposed = Rc::clone(&proposal);
    rings
        .run_while(ms(2000), |_| proposed.borrow().is_none())
        .expect("a ring is proposed");
    let frame = proposal.borrow().clone().expect("it was just looked at");
    rings.inject(rings.member(1), 3, &frame);
    rings.run_for(HOP * 4);
    assert_eq!(by_third.get(), 0, "2 has not seen it yet");
    rings.finish();
}

/// The second of three members receives no frames for a while, and the third receives the token
/// directly from the first. No message may become safe meanwhile.
pub(crate) fn a_token_skips_no_member() {
    let mut rings = Rings::formed(&Case::of(3));
    let token: Rc<RefCell<Option<Bytes>>> = Rc::default();
    let note = Rc::clone(&token);
    rings.fault(move |passing| {
        if let (Frame::Token(token), 1) = (passing.frame, passing.from) {
            let mut bytes = BytesMut::new();
            token.encode(&mut bytes);
            note.replace(Some(bytes.freeze()));
        }
        if passing.to == 2 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    let message = rings.send(1, 100, Guarantee::Safe);
    for _ in 0..50 {
        rings.run_for(HOP);
        if let Some(token) = token.take() {
            rings.inject(rings.member(1), 3, &token);
        }
    }
    let delivered = [1, 3].map(|node| rings.monitor.delivered_at(node, message));
    assert_eq!(delivered, [None, None], "2 does not have it");
    rings.finish();
}

/// The token is lost on its way to the second of three members, and the third acknowledges it. The
/// token must still be retransmitted.
pub(crate) fn only_the_next_member_can_stop_the_repair_of_a_token() {
    let mut rings = Rings::formed(&Case::of(3));
    let before = rings.monitor.rings_most();
    let ring = Rc::new(Cell::new(None));
    let note = Rc::clone(&ring);
    rings.fault(move |passing| match passing.frame {
        Frame::Token(token) if passing.to == 2 => {
            note.set(Some(token.ring));
            Fate::Lose
        }
        _ => Fate::Pass,
    });
    rings.send(1, 100, Guarantee::Agreed);
    rings
        .run_while(ms(1000), |_| ring.get().is_none())
        .expect("the token goes round");
    let mut ack = BytesMut::new();
    TokenAck {
        ring: ring.get().expect("it was just looked at"),
        token_seq: u64::MAX,
    }
    .encode(&mut ack);
    rings.inject(rings.member(3), 1, &ack);
    rings.run_for(HOP);
    rings.end_fault();
    rings.run_for(ms(4000));
    assert_eq!(
        rings.monitor.rings_most(),
        before,
        "the token was not repaired"
    );
    rings.finish();
}

/// A node outside the ring repeatedly requests the token of an idle ring.
pub(crate) fn only_members_can_request_the_token() {
    let mut rings = Rings::formed(&Case::of(3));
    let ring = Rc::new(Cell::new(None));
    let note = Rc::clone(&ring);
    rings.fault(move |passing| {
        if let Frame::Token(token) = passing.frame {
            note.set(Some(token.ring));
        }
        Fate::Pass
    });
    rings.run_for(ms(2000));
    let mut call = BytesMut::new();
    let ring = ring.get().expect("the token goes round");
    HoldCancel {
        ring,
        token_seq: u64::MAX,
    }
    .encode(&mut call);
    let stranger = Member {
        node: NodeId::new(9).expect("not zero"),
        boot: BootId(99),
    };
    let before = rings.monitor.counts.tokens;
    for _ in 0..100 {
        rings.inject(stranger, 1, &call);
        rings.run_for(ms(10));
    }
    let tokens = rings.monitor.counts.tokens - before;
    assert!(tokens < 60, "{tokens} tokens in a second");
    rings.finish();
}

/// Only the complete rule of two visits handles this case: a member lowers the aru after the token
/// has left this node.
pub(crate) fn what_was_lowered_since_counts() {
    let mut rings = Rings::formed(&Case::of(3));
    let first = rings
        .monitor
        .visits
        .last()
        .map_or(Seq(0), |visit| Seq(visit.seq));
    rings.fault(move |passing| match passing.frame {
        Frame::Regular(regular) if passing.to == 3 && regular.head.seq > first => Fate::Lose,
        _ => Fate::Pass,
    });
    let message = rings.send(1, 100, Guarantee::Safe);
    rings.run_for(ms(100));
    let delivered = [1, 2].map(|node| rings.monitor.delivered_at(node, message));
    assert_eq!(delivered, [None, None], "3 does not have it");
    rings.finish();
}

/// Node 2 lacks a safe frame, and lowers the aru. Node 3 lacks the frame before, and lowers it further.
/// It holds the token for its client's answer, and gets that frame meanwhile.
pub(crate) fn catching_up_with_a_held_token_hides_no_gap() {
    let (hop, micros) = (ms(2) + HOP, Duration::from_micros);
    let mut rings = Rings::formed(&Case::exact(3));
    let last = |rings: &Rings| *rings.monitor.visits.last().expect("the token has moved");
    rings.fault(move |_| Fate::Late(hop - HOP));
    // The members measure the longer rotation.
    for node in [1, 2, 3].repeat(10) {
        rings.send(node, 100, Guarantee::Agreed);
        rings.run_until_delivered(ms(1000));
    }
    let first = last(&rings).seq;
    let (late, lost) = (Seq(first + 2), Seq(first + 3));
    rings.fault(move |passing| match passing.frame {
        Frame::Regular(it) if (passing.to, it.head.seq) == (2, lost) => Fate::Lose,
        Frame::Regular(it) if (passing.to, it.head.seq) == (3, late) => {
            Fate::Late(2 * hop - HOP + micros(100))
        }
        _ => Fate::Late(hop - HOP),
    });
    let pass_from = |rings: &mut Rings, node: u32, seq: u64| {
        let waits = |rings: &Rings| last(rings).node != node || last(rings).seq < seq;
        rings.run_while(ms(1000), waits).expect("the token moves");
        last(rings)
    };
    rings.send(3, 100, Guarantee::Agreed);
    pass_from(&mut rings, 3, first + 1);
    rings.send(1, 100, Guarantee::Agreed);
    let message = rings.send(1, 100, Guarantee::Safe);
    assert_eq!(pass_from(&mut rings, 2, lost.0).aru, late.0);
    rings.run_for(hop + micros(200));
    assert_eq!(last(&rings).node, 2, "3 holds the token");
    rings.send(3, 100, Guarantee::Agreed);
    assert_eq!(pass_from(&mut rings, 3, lost.0).fresh, 1);
    rings.run_for(ms(100));
    let delivered = [1, 3].map(|node| rings.monitor.delivered_at(node, message));
    assert_eq!(delivered, [None, None], "2 does not have it");
    rings.finish();
}
