//! Frames at the wrong moment, and frames of a member that violates the protocol.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::{Bytes, BytesMut};
use protocol::{
    Member,
    ring::{Guarantee, Output, Ring},
    wire::{Frame, Join, Marks, ReachTable},
};
use sim::{
    effort::sample,
    rings::{Case, Fate, Rings, cases},
    rng::Rng,
};

use super::{each_sends, ms};

#[test]
fn what_a_visit_numbered_leaves_before_anything_that_comes_in_its_middle() {
    // A join that makes the node gather arrives between any two frames of a visit.
    for like in cases([2, 3, 5]) {
        let nodes = like.nodes;
        for frames in sample(0..40) {
            let case = like.clone();
            let mut rings = Rings::formed(&case);
            for _ in 0..40 {
                rings.send(2, 1200, Guarantee::Safe);
                rings.send(1, 1200, Guarantee::Agreed);
            }
            let ring_seq = rings
                .monitor
                .visits
                .last()
                .expect("the ring is up")
                .ring
                .seq;
            let proc: Vec<Member> = (1..=nodes).map(|node| rings.member(node)).collect();
            let mut join = BytesMut::new();
            let reach = ReachTable {
                members: proc,
                rows: vec![],
            };
            let all = reach.marks(reach.members.iter().copied());
            // Higher than the sender's own serial number, which is below 12.
            let (serial, fail) = (12, Marks::default());
            Join {
                ring_seq,
                serial,
                reach,
                fail,
                heard: all,
                chosen: all,
            }
            .encode(&mut join);
            let from = rings.member(1);
            rings.interrupt_after_frames(2, frames, from, join.freeze());
            rings.run_for(ms(3000));
            assert_eq!(
                rings.monitor.rings_most(),
                2,
                "{case:?}: the join made them gather"
            );
            rings.finish();
        }
    }
}

/// Records frames of every kind that members sent while the ring changed.
fn recorded() -> Vec<(Member, Bytes)> {
    let case = Case::of(3).loss(50);
    let mut rings = Rings::formed(&case);
    let frames: Rc<RefCell<Vec<Bytes>>> = Rc::default();
    let seen = Rc::clone(&frames);
    rings.fault(move |passing| {
        // Frames that cannot be encoded from outside the crate are copied.
        let mut bytes = BytesMut::new();
        match passing.frame {
            Frame::Token(token) => token.encode(&mut bytes),
            Frame::Regular(regular) => bytes.extend_from_slice(regular.bytes),
            Frame::Join(join) => join.encode(&mut bytes),
            Frame::CommitToken(token) => token.encode(&mut bytes),
            Frame::MergeDetect(notice) => notice.encode(&mut bytes),
            Frame::HoldCancel(notice) => notice.encode(&mut bytes),
            Frame::Nack(nack) => nack.encode(&mut bytes),
            Frame::TokenAck(ack) => ack.encode(&mut bytes),
            Frame::Leave(leave) => leave.encode(&mut bytes),
            Frame::Part(part) => part.encode(&mut bytes),
            Frame::RollCall(call) => call.encode(&mut bytes),
        }
        seen.borrow_mut().push(bytes.freeze());
        Fate::Pass
    });
    each_sends(&mut rings, 20, Guarantee::Safe);
    rings.send(1, 20_000, Guarantee::Agreed);
    rings.run_for(ms(100));
    let from = rings.member(3);
    rings.crash(2);
    rings.run_for(ms(4000));
    rings.start(2);
    rings.run_for(ms(2000));
    rings.end_fault();
    let mut kinds: Vec<u8> = frames.borrow().iter().map(|frame| frame[0]).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert!(kinds.len() >= 6, "frames of kinds {kinds:?}");
    let frames = frames.borrow().clone();
    frames.into_iter().map(|frame| (from, frame)).collect()
}

/// A copy of the frame with some bytes changed. It may be shorter.
fn mutated(frame: &Bytes, rng: &mut Rng) -> Vec<u8> {
    let mut bytes = frame.to_vec();
    for _ in 0..rng.below(4) {
        let at = rng.index(bytes.len());
        match rng.below(4) {
            0 => bytes[at] ^= 1 << rng.below(8),
            1 => bytes[at] = [0, 1, 2, 127, 128, 255][rng.index(6)],
            2 => bytes.truncate(at.max(1)),
            _ => {
                let end = (at + 8).min(bytes.len());
                let fill = *rng.pick(&[0, 255]);
                bytes[at..end].fill(fill);
            }
        }
    }
    bytes
}

/// Carries out all outputs of a ring, and returns the number of frames that it sent.
fn drained(ring: &mut Ring, now: protocol::Instant) -> usize {
    let mut sent = 0;
    while let Some(output) = ring.poll_output() {
        match output {
            Output::Ended => {}
            Output::Send { .. } => sent += 1,
            Output::StoreRingSeq(seq) => ring.handle_stored(now, seq),
            Output::Configure(_) => ring.release_clients(now),
            Output::BypassFound(_) | Output::Stalled { .. } => {}
            Output::CompareLinks(_) | Output::Deliver(_) | Output::Left => {}
        }
    }
    sent
}

#[test]
fn a_member_that_follows_no_rule_stops_no_other() {
    let recorded = recorded();
    for seed in 1..=4 {
        let mut rings = Rings::formed(&Case::of(3).seed(seed));
        each_sends(&mut rings, 5, Guarantee::Safe);
        let (mut now, hostile) = (rings.now(), rings.member(3));
        let mut ring = rings.take(2).expect("node 2 runs");
        let mut rng = rings.rng().fork();
        let ring_now = rings.monitor.visits.last().expect("the ring is up").ring;
        for _ in 0..20_000 {
            let (_, frame) = rng.pick(&recorded);
            let mut bytes = mutated(frame, &mut rng);
            // Half of the frames get the id of the current ring.
            let at = if bytes.first() == Some(&1) { 10 } else { 2 };
            if rng.chance(500) && bytes.len() >= at + 16 {
                bytes[at..at + 8].copy_from_slice(&ring_now.seq.0.to_be_bytes());
                bytes[at + 8..at + 12].copy_from_slice(&ring_now.rep.get().to_be_bytes());
                bytes[at + 12..at + 16].copy_from_slice(&ring_now.nonce.to_be_bytes());
            }
            let _dropped = ring.handle_frame(now, hostile, &bytes);
            ring.handle_drained(now);
            let sent = drained(&mut ring, now);
            assert!(sent <= 100, "seed {seed}: {sent} frames for one");
            now += rng.duration(Duration::ZERO..ms(2));
            if ring.poll_timeout().is_some_and(|(at, _)| at <= now) {
                ring.handle_timeout(now);
                drained(&mut ring, now);
            }
            assert!(
                ring.poll_timeout().is_some(),
                "seed {seed}: nothing will ever wake it again"
            );
        }
    }
}
