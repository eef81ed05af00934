//! The rules of the ring: each one a pure function, named after what it decides.
//!
//! A rule is listed here if a paper has a paragraph on it, or if a deliberate mutation breaks it.
//! The first line of each says what holds and why; then come the source and the switches that break
//! it ([`crate::mutant`]). "Amir" is Amir, Moser, Melliar-Smith, Agarwal and Ciarfella 1995,
//! "Moser" is Moser, Amir, Melliar-Smith and Agarwal 1994, and a "deviation" is a row of
//! `docs/internals/deviations.md`. `tests/sim/mutants/table.rs` names the check that fails when a
//! rule is broken.
//!
//! A step that is always taken needs no function. Its switch stands beside it.

use crate::{
    identity::{Member, NodeId},
    mutant,
    ring_id::{RingId, RingSeq},
    wire::{Seq, Token},
};

use super::output::Guarantee;

// Ordering.

/// A frame is stable once `aru` has been at or above it for a full rotation. `sent`: the value with
/// which the token left here. `returned`: the value with which it came back; alone it proves
/// nothing, because a member may have lowered `aru` and raised it again after the token had passed
/// another member that still lacks frames in between.
///
/// Amir, section 3. Broken by: LoweredAruIgnored, OneVisitStability.
pub(super) fn stable_after_rotation(sent: Seq, returned: Seq) -> Seq {
    if mutant!(LoweredAruIgnored) {
        return sent;
    }
    if mutant!(OneVisitStability) {
        return returned;
    }
    sent.min(returned)
}

/// Any member may lower `aru` to what it holds, but only the member that lowered it may raise it
/// again.
///
/// Amir, section 3. Broken by: AruRaisedByOthers.
pub(super) fn may_set_aru(token: &Token, me: NodeId, held: Seq) -> bool {
    if mutant!(AruRaisedByOthers) {
        return true;
    }
    held < token.aru || token.aru_setter.is_none_or(|setter| setter == me)
}

/// A member that has lowered `aru` raises it only after a rotation, and not while it holds the token:
/// it may have taken the place of an earlier member that still lacks a later frame.
///
/// Broken by: AruRaisedInTheSameVisit.
pub(super) fn may_set_aru_again(token: &Token) -> bool {
    if mutant!(AruRaisedInTheSameVisit) {
        return true;
    }
    token.aru_setter.is_none()
}

/// A frame is freed when it is both delivered here and stable: until then another member may
/// request it.
///
/// Amir, section 3. Broken by: FreedWhenDelivered.
pub(super) fn freed_up_to(delivered: Seq, stable: Seq) -> Seq {
    if mutant!(FreedWhenDelivered) {
        return delivered;
    }
    delivered.min(stable)
}

/// A token that names a missing frame, or carries requests, is forwarded at once.
///
/// corosync 2014: a loss showed after 450 s, because the token was held. Broken by: HeldDespiteRequests.
pub(super) fn lacks_nothing(token: &Token) -> bool {
    if mutant!(HeldDespiteRequests) {
        return true;
    }
    token.aru == token.seq && token.rtr.is_empty()
}

/// The token may be held only when a full rotation has shown that all members have everything.
/// `stable`: what rotations have shown. The `aru` that has just come back is no proof: see
/// [`stable_after_rotation`].
///
/// Broken by: HeldDespiteRequests.
pub(super) fn may_hold(token: &Token, stable: Seq) -> bool {
    if mutant!(HeldDespiteRequests) {
        return true;
    }
    lacks_nothing(token) && stable >= token.seq
}

/// An agreed message is delivered in its turn; a safe one only when it is stable.
///
/// Amir, section 3; Moser, section 3. Broken by: SafeLikeAgreed.
pub(super) fn may_be_delivered(guarantee: Guarantee, seq: Seq, stable: Seq) -> bool {
    if mutant!(SafeLikeAgreed) {
        return true;
    }
    guarantee == Guarantee::Agreed || seq <= stable
}

/// A node delivers its own frame only when all other members can deliver it: an agreed one when it is
/// stable, and a safe one when they know that. Clients take this delivery for an acknowledgement, and
/// a node that is cut off may be the only one that has the frame.
///
/// Decision 0031. Broken by: OwnMessageAtOnce, OwnSafeMessageFirst.
pub(super) fn may_return_to_sender(
    guarantee: Guarantee,
    seq: Seq,
    stable: Seq,
    known_stable: Seq,
) -> bool {
    if mutant!(OwnMessageAtOnce) {
        return true;
    }
    if mutant!(OwnSafeMessageFirst) {
        return seq <= stable;
    }
    match guarantee {
        Guarantee::Agreed => seq <= stable,
        Guarantee::Safe => seq <= known_stable,
    }
}

/// A frame belongs to the ring that its header names, and to no other.
///
/// Amir, section 3. Broken by: ForeignDataTaken.
pub(super) fn belongs_to(frame: RingId, ring: RingId) -> bool {
    if mutant!(ForeignDataTaken) {
        return true;
    }
    frame == ring
}

/// A member takes the token from its predecessor only.
///
/// Deviation 12. Broken by: TokenFromAnyMember.
pub(super) fn may_pass_token(from: NodeId, predecessor: NodeId) -> bool {
    if mutant!(TokenFromAnyMember) {
        return true;
    }
    from == predecessor
}

/// Only the successor can acknowledge that the token has arrived.
///
/// Broken by: AckFromAnyMember.
pub(super) fn may_acknowledge_token(from: NodeId, successor: NodeId) -> bool {
    if mutant!(AckFromAnyMember) {
        return true;
    }
    from == successor
}

/// Only members of the ring may request a held token.
///
/// Broken by: HoldCancelledByStrangers.
pub(super) fn may_cancel_hold(is_member: bool) -> bool {
    if mutant!(HoldCancelledByStrangers) {
        return true;
    }
    is_member
}

/// Frames follow the token only if all members have offered that. `agreed`: they have. `offered`:
/// this node has.
///
/// Deviation 15. Broken by: AcceleratedAlone.
pub(super) fn accelerates(agreed: bool, offered: bool) -> bool {
    if mutant!(AcceleratedAlone) && offered {
        return true;
    }
    agreed
}

// Membership.

/// A join counts only if it is newer than the last one of the same incarnation, and not older than
/// the installed ring: every member has known the ring's sequence since before the installation, so
/// an older join of a member was late.
///
/// Broken by: StaleJoinCounts.
pub(super) fn is_join_current(
    is_new: bool,
    is_member: bool,
    join: RingSeq,
    installed: RingSeq,
) -> bool {
    if mutant!(StaleJoinCounts) {
        return true;
    }
    is_new && !(is_member && join < installed)
}

/// When a member starts to gather, this node follows: the ring cannot continue without it. The
/// exception is a member that reports this node as failed; it forms a ring of its own.
///
/// Amir, section 4.2; corosync 2011 dropped these joins. Broken by: JoinDiscarded.
pub(super) fn is_member_followed(reports_me_failed: bool) -> bool {
    if mutant!(JoinDiscarded) {
        return false;
    }
    !reports_me_failed
}

/// Consensus waits for nodes that this node reaches, and not for members that the links have
/// reported as down.
///
/// Broken by: KnownDownWaitedFor.
pub(super) fn is_waited_for(is_reached: bool, was_member: bool) -> bool {
    if mutant!(KnownDownWaitedFor) && was_member {
        return true;
    }
    is_reached
}

/// A commit token counts only if its ring is newer than every ring that this node knows.
///
/// Amir, section 4.3; corosync 2010: an old one ended in an assertion. Broken by: StaleCommitToken.
pub(super) fn is_ring_new(proposed: RingSeq, highest: RingSeq) -> bool {
    if mutant!(StaleCommitToken) {
        return true;
    }
    proposed > highest
}

/// A member takes the commit token from its predecessor on the new ring only.
///
/// Deviation 12. Broken by: CommitTokenFromAnyMember.
pub(super) fn may_pass_commit_token(from: Member, predecessor: Member) -> bool {
    if mutant!(CommitTokenFromAnyMember) {
        return true;
    }
    from == predecessor
}

/// A node that starts continues above the sequence number that it has stored, so that no ring id is
/// reused.
///
/// Amir, section 5; corosync 2011 and 2019. Broken by: RingSeqRestarts.
pub(super) fn first_ring_seq(stored: RingSeq) -> RingSeq {
    if mutant!(RingSeqRestarts) {
        return RingSeq(1);
    }
    RingSeq(stored.0.saturating_add(1))
}

/// Two members are linked only if both reach each other. `row`: the nodes that one of them reaches,
/// as bits. `by`: the nodes that reach it.
///
/// Deviation 17. Broken by: OneEndMakesALink.
pub(super) fn links(row: u128, by: u128) -> u128 {
    if mutant!(OneEndMakesALink) {
        return row | by;
    }
    row & by
}

// Recovery.

/// The representative starts the regular token once: when the commit token comes back from its
/// second rotation.
///
/// Amir, section 4.4; corosync 2015. Broken by: FirstTokenTwice.
pub(super) fn may_start_token(has_started: bool, is_new: &mut dyn FnMut() -> bool) -> bool {
    let is_first = !has_started && is_new();
    if mutant!(FirstTokenTwice) {
        return true;
    }
    is_first
}

/// The old regular configuration ends before the first hole, and before the first safe message that
/// is not proven stable.
///
/// Moser, section 4. Broken by: UnprovenSafeInRegular.
pub(super) fn ends_regular(is_hole: bool, is_safe: bool, seq: Seq, proven: Seq) -> bool {
    if mutant!(UnprovenSafeInRegular) {
        return is_hole;
    }
    is_hole || (is_safe && seq > proven)
}

/// Beyond a hole, messages are delivered only if their sender is in the transitional configuration
/// or is in the obligations. A survivor's messages cannot depend on what is missing, because the
/// survivor did not have it either.
///
/// Moser, section 4. Broken by: HoleWithoutSenderFilter.
pub(super) fn may_deliver_beyond_hole(survives: bool, is_obligation: bool) -> bool {
    if mutant!(HoleWithoutSenderFilter) {
        return true;
    }
    survives || is_obligation
}
