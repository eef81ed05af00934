//! Runs that each need one rule. The mutation tests run them, too.

use protocol::{
    ring::{Assurance, Guarantee},
    wire::Held,
};
use sim::rings::{Case, Fate, HOP, Rings};

/// The worst case. Nodes 1 and 2 send in each visit, so each of their frames waits for the one before,
/// and they never make up for a long repair. Then node 3, which needs no receipts, fills the ring.
/// Recovery could not bring a member the frames beyond its queue.
pub(crate) fn receipts_fall_behind_a_stream() {
    let mut rings = Rings::formed(&Case::of(3));
    rings.fault(|passing| {
        if passing.is_data() && passing.to == 3 {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    let repaired_after = rings.monitor.visits.len() + 3 * 1_200;
    while rings.monitor.visits.len() < repaired_after {
        write(&mut rings);
    }
    rings.end_fault();
    let mut lag_max = 0;
    while rings.monitor.counts.data < 2 * Held::SPAN_MAX {
        while rings.queued_bytes(3) < 400_000 {
            rings.send(3, 1200, Guarantee::Agreed);
        }
        write(&mut rings);
        let seq = rings.monitor.visits.last().expect("it runs").seq;
        lag_max = lag_max.max(seq.saturating_sub(rings.monitor.delivered_up_to(1).0));
        assert!(lag_max <= Held::SPAN_MAX, "queue: {lag_max} frames wait");
        assert_eq!(rings.monitor.rings_most(), 1, "progress: the ring ends");
    }
    assert!(lag_max > Held::SPAN_MAX / 4, "only {lag_max} frames waited");
    rings.with(3, |ring, now| ring.gather(now));
    rings.finish();
}

/// Runs for a moment, in which nodes 1 and 2 each have a message that needs a receipt.
fn write(rings: &mut Rings) {
    let assurance = Assurance {
        guarantee: Guarantee::Agreed,
        needs_receipt: true,
    };
    for node in [1, 2] {
        if rings.queued_bytes(node) == 0 {
            rings.send(node, 100, assurance);
        }
    }
    rings.run_for(HOP);
}
