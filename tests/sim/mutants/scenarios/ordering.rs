//! The token, the total order, and retransmission.

use protocol::{
    ring::{Guarantee, fixtures},
    wire::Frame,
};
use sim::rings::{Case, Fate, HOP, Rings};

use super::ms;

/// Frames arrive a little later than the token that includes them, and none is lost. No node may
/// request a retransmission.
pub(crate) fn frames_that_the_token_overtakes_are_not_asked_for() {
    let mut rings = Rings::formed(&Case::of(4));
    rings.fault(|passing| {
        if passing.is_data() {
            Fate::Late(HOP)
        } else {
            Fate::Pass
        }
    });
    for _ in 0..20 {
        rings.send(1, 1200, Guarantee::Agreed);
        rings.send(3, 1200, Guarantee::Agreed);
        rings.run_for(ms(1));
    }
    rings.run_until_delivered(ms(1000));
    assert_eq!(
        rings.monitor.counts.data_again, 0,
        "frames sent again though none was lost"
    );
    rings.finish();
}

/// One node misses a frame for so long that the ring would hold the token if there were no
/// requests. As soon as frames pass again, the node must receive it at once.
pub(crate) fn a_token_that_carries_requests_is_not_held() {
    let mut rings = Rings::formed(&Case::of(4));
    rings.fault(|passing| {
        if passing.is_data() && passing.to == 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    rings.send(2, 100, Guarantee::Agreed);
    rings.run_for(ms(100));
    rings.end_fault();
    let took = rings.run_until_delivered(ms(5000));
    // A node repeats its request after an eighth of the time that it has waited.
    assert!(
        took < ms(100) / 8 + ms(2),
        "the frame that could not pass before took {took:?}"
    );
    rings.finish();
}

/// One node misses a frame, another one a later frame, each for some time, and tokens are
/// duplicated. A node that catches up does not prove that the other has its frame, too. All
/// messages are safe, so a frame that counts as stable too early is detected.
pub(crate) fn what_counts_as_held_by_all_is_held_by_all() {
    let pairs = (1..=3)
        .flat_map(|one| (1..=3).map(move |other| (one, other)))
        .filter(|(one, other)| one != other);
    for (one, other) in pairs {
        for (copies_one, copies_other) in (1..=4).flat_map(|i| (1..=4).map(move |j| (i, j))) {
            let mut rings = Rings::formed(&Case::of(3));
            let (mut left_one, mut left_other) = (copies_one, copies_other);
            let first = rings.monitor.visits.last().map_or(0, |visit| visit.seq);
            rings.fault(move |passing| {
                let place = match passing.frame {
                    Frame::Token(_) => return Fate::Repeat(vec![HOP / 5]),
                    Frame::Regular(regular) => regular.head.seq.0 - first,
                    _ => return Fate::Pass,
                };
                let left = match place {
                    9 if passing.to == one => &mut left_one,
                    11 if passing.to == other => &mut left_other,
                    _ => return Fate::Pass,
                };
                if *left == 0 {
                    return Fate::Pass;
                }
                *left -= 1;
                Fate::Lose
            });
            for _ in 0..40 {
                (1..=3).for_each(|node| {
                    rings.send(node, 1200, Guarantee::Safe);
                });
                rings.run_for(HOP * 3);
            }
            rings.run_until_delivered(ms(2000));
            rings.finish();
        }
    }
}

/// Node 1 has sent last, so it holds the token. Then node 3 sends, and the first `lost`
/// hold-cancels do not arrive. Returns the time until the message is delivered.
fn delay_behind_a_held_token(mut lost: u32) -> std::time::Duration {
    let mut rings = Rings::formed(&Case::of(3));
    rings.send(1, 100, Guarantee::Agreed);
    rings.run_for(ms(20));
    rings.fault(move |passing| {
        if lost > 0 && passing.to == 1 && matches!(passing.frame, Frame::HoldCancel(_)) {
            lost -= 1;
            return Fate::Lose;
        }
        Fate::Pass
    });
    rings.send(3, 100, Guarantee::Agreed);
    let took = rings.run_until_delivered(ms(1000));
    rings.finish();
    took
}

/// A message on an idle ring must not wait for the end of the token hold.
pub(crate) fn a_requested_token_comes_at_once() {
    let took = delay_behind_a_held_token(0);
    assert!(took < ms(5), "the message took {took:?}");
}

/// Nor must it wait that long if the request for the token is lost.
pub(crate) fn a_lost_request_for_the_token_is_repeated() {
    let took = delay_behind_a_held_token(1);
    assert!(took < ms(30), "the message took {took:?}");
}

/// A join arrives between any two frames of an accelerated visit. The monitor fails the run if a
/// frame leaves for the first time while its sender gathers.
pub(crate) fn a_visit_is_complete_before_a_gather() {
    for frames in 0..20 {
        let mut rings = Rings::formed(&Case::of(3));
        for _ in 0..40 {
            rings.send(2, 1200, Guarantee::Agreed);
        }
        let members = [1, 2, 3].map(|node| rings.member(node));
        let ring_seq = fixtures::ring_seq(rings.ring(1));
        let join = fixtures::join(
            ring_seq,
            fixtures::next_serial(rings.ring_mut(1)),
            &members,
            &[],
        );
        rings.interrupt_after_frames(2, frames, members[0], join.freeze());
        rings.run_for(ms(3000));
        assert_eq!(rings.monitor.rings_most(), 2, "the join made them gather");
        rings.finish();
    }
}

/// One member does not offer acceleration, so no member may send frames after the token.
pub(crate) fn one_plain_member_makes_a_plain_ring() {
    let mut rings =
        Rings::formed(&Case::of(3).tweak(|node, settings| settings.accelerated = node != 2));
    for _ in 0..200 {
        rings.send(1, 1200, Guarantee::Agreed);
    }
    rings.run_until_delivered(ms(1000));
    assert_eq!(
        rings.monitor.counts.data_after_token, 0,
        "frames followed the token"
    );
    rings.finish();
}
