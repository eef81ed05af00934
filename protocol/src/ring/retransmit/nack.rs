//! Negative acknowledgements: a short gap between two frames of one sender is repaired directly, in
//! one round trip.
//!
//! The token's request list needs up to two rotations, and the sender may be holding the token. It
//! still repairs all other losses: those of a saturated ring, which congestion control must see,
//! and this one if the request or the answer is lost.

use crate::{
    identity::{Member, NodeId},
    links::{Destination, Routing},
    ring::{common::Common, output::Output},
    wire::{Nack, Seq},
};

/// Longer gaps are probably caused by congestion, so their repair is left to flow control.
const GAP_MAX: u16 = 3;

/// The frames after `before` and before `after`, which are both from `sender`, are missing.
/// Requests them if they are few.
pub(crate) fn request(common: &mut Common, sender: NodeId, before: Seq, after: Seq) {
    let first = before.next();
    let Ok(count @ 1..=GAP_MAX) = u16::try_from(after.since(first)) else {
        return;
    };
    let nack = Nack {
        ring: common.installed.ring,
        first,
        count,
    };
    let frame = common.build(|out| nack.encode(out));
    common.send(Destination::Node(sender), frame);
    common.outputs.push_back(Output::CompareLinks(sender));
}

/// Retransmits the requested frames to the member that lacks them.
pub(crate) fn serve(common: &mut Common, from: Member, nack: Nack) {
    if nack.ring != common.installed.ring || !common.installed.has_member(from) || from == common.me
    {
        return;
    }
    for seq in
        (0..nack.count.min(GAP_MAX)).map(|index| Seq(nack.first.0.saturating_add(index.into())))
    {
        if let Some(frame) = common.installed.queue.frame(seq) {
            common.stats.resent += 1;
            common.send_large(Routing::Usual, Destination::Node(from.node), frame);
        }
    }
}
