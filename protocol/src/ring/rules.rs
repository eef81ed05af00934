//! The rules of the ring: each one a pure function, named after what it decides.
//!
//! A rule is listed here if a paper has a paragraph on it, or if a deliberate mutation breaks it. The first line of
//! each says what holds and why; then come the source and the switches that break it ([`crate::mutant`]). "Amir" is
//! Amir, Moser, Melliar-Smith, Agarwal and Ciarfella 1995, "Moser" is Moser, Amir, Melliar-Smith and Agarwal 1994, and
//! a "deviation" is a row of `docs/internals/deviations.md`. The table in section 9 of `docs/internals/protocol.md`
//! adds the property or test that fails when a rule is broken; `tests/sim/scenarios/meta/rule_book.rs` compares the two.

use std::collections::BTreeSet;

use crate::{
    identity::{Member, NodeId},
    mutant,
    ring_id::{RingId, RingSeq},
    wire::{Seq, Token},
};

use super::output::Guarantee;

// Ordering.

/// A frame is stable once `aru` has been at or above it for a full rotation. `sent`: the value with which the token
/// left here. `returned`: the value with which it came back; alone it proves nothing, because a member may have lowered
/// `aru` and raised it again after the token had passed another member that still lacks frames in between.
///
/// Amir, section 3. Broken by: LoweredAruIgnored, OneVisitStability.
pub(super) fn stable_after_rotation(sent: Seq, returned: Seq) -> Seq {
    let lowest = if mutant!(LoweredAruIgnored) {
        sent
    } else {
        sent.min(returned)
    };
    if mutant!(OneVisitStability) {
        returned
    } else {
        lowest
    }
}

/// A token that arrives twice counts as one visit: only a full rotation proves anything.
///
/// Amir, section 3. Broken by: DuplicateTokenCounts.
pub(super) fn is_visit(is_new: bool) -> bool {
    is_new || mutant!(DuplicateTokenCounts)
}

/// Any member may lower `aru` to what it holds, but only the member that lowered it may raise it again.
///
/// Amir, section 3. Broken by: AruRaisedByOthers.
pub(super) fn may_set_aru(token: &Token, me: NodeId, held: Seq) -> bool {
    held < token.aru
        || token.aru_setter.is_none_or(|setter| setter == me)
        || mutant!(AruRaisedByOthers)
}

/// A frame is freed when it is both delivered here and stable: until then another member may request it.
///
/// Amir, section 3. Broken by: FreedWhenDelivered.
pub(super) fn freed_up_to(delivered: Seq, stable: Seq) -> Seq {
    if mutant!(FreedWhenDelivered) {
        delivered
    } else {
        delivered.min(stable)
    }
}

/// A node requests frames only up to `seq` as it was at the node's previous visit (`seen`). Newer frames may still be in
/// flight. `seq`: the highest sequence number in the token.
///
/// Deviation 6. Broken by: AsksForTheYoungest.
pub(super) fn requested_up_to(seen: Seq, seq: Seq) -> Seq {
    if mutant!(AsksForTheYoungest) {
        seq
    } else {
        seen
    }
}

/// A token that names a missing frame, or carries requests, is forwarded at once.
///
/// corosync 2014: a loss showed after 450 s, because the token was held. Broken by: HeldDespiteRequests.
pub(super) fn lacks_nothing(token: &Token) -> bool {
    token.aru == token.seq && token.rtr.is_empty() || mutant!(HeldDespiteRequests)
}

/// The token may be held only when a full rotation has shown that all members have everything. `stable`: what rotations
/// have shown. The `aru` that has just come back is no proof: see [`stable_after_rotation`].
///
/// Broken by: HeldDespiteRequests.
pub(super) fn may_hold(token: &Token, stable: Seq) -> bool {
    lacks_nothing(token) && stable >= token.seq || mutant!(HeldDespiteRequests)
}

/// An agreed message is delivered in its turn; a safe one only when it is stable.
///
/// Amir, section 3; Moser, section 3. Broken by: SafeLikeAgreed.
pub(super) fn may_be_delivered(guarantee: Guarantee, seq: Seq, stable: Seq) -> bool {
    guarantee == Guarantee::Agreed || seq <= stable || mutant!(SafeLikeAgreed)
}

/// When a gap closes, `aru` moves over everything that is held behind it.
///
/// corosync 2011: after a long gap, `aru` never caught up. Broken by: AruGoesOneStep.
pub(super) fn aru_moves_on() -> bool {
    !mutant!(AruGoesOneStep)
}

/// A frame belongs to the ring that its header names, and to no other.
///
/// Amir, section 3. Broken by: ForeignDataTaken.
pub(super) fn belongs_to(frame: RingId, ring: RingId) -> bool {
    frame == ring || mutant!(ForeignDataTaken)
}

/// A member takes the token from its predecessor only.
///
/// Deviation 12. Broken by: TokenFromAnyMember.
pub(super) fn may_pass_token(from: NodeId, predecessor: NodeId) -> bool {
    from == predecessor || mutant!(TokenFromAnyMember)
}

/// Only the successor can acknowledge that the token has arrived.
///
/// Broken by: AckFromAnyMember.
pub(super) fn may_acknowledge_token(from: NodeId, successor: NodeId) -> bool {
    from == successor || mutant!(AckFromAnyMember)
}

/// Only members of the ring may request a held token.
///
/// Broken by: HoldCancelledByStrangers.
pub(super) fn may_cancel_hold(is_member: bool) -> bool {
    is_member || mutant!(HoldCancelledByStrangers)
}

/// A member that holds the token forwards it when another member requests it.
///
/// Broken by: HoldCancelIgnored.
pub(super) fn honours_hold_cancel() -> bool {
    !mutant!(HoldCancelIgnored)
}

/// A request for the token is repeated until the token arrives, because the request may be lost. `sent`: the requests
/// since the last visit.
///
/// Broken by: HoldCancelNotRepeated.
pub(super) fn may_request_token(sent: u32) -> bool {
    sent == 0 || !mutant!(HoldCancelNotRepeated)
}

/// All frames that a visit has sequenced leave before the node's first join, also those that follow the token.
///
/// Broken by: VisitCutShort.
pub(super) fn completes_visit() -> bool {
    !mutant!(VisitCutShort)
}

/// Frames follow the token only if all members have offered that. `agreed`: they have. `offered`: this node has.
///
/// Deviation 15. Broken by: AcceleratedAlone.
pub(super) fn accelerates(agreed: bool, offered: bool) -> bool {
    agreed || offered && mutant!(AcceleratedAlone)
}

// Membership.

/// A join counts only if it is newer than the last one of the same incarnation, and not older than the installed ring:
/// every member has known the ring's sequence since before the installation, so an older join of a member was late.
///
/// Broken by: StaleJoinCounts.
pub(super) fn is_join_current(
    is_new: bool,
    is_member: bool,
    join: RingSeq,
    installed: RingSeq,
) -> bool {
    is_new && !(is_member && join < installed) || mutant!(StaleJoinCounts)
}

/// When a member starts to gather, this node follows: the ring cannot continue without it. The exception is a member that
/// reports this node as failed; it forms a ring of its own.
///
/// Amir, section 4.2; corosync 2011 dropped these joins. Broken by: JoinDiscarded.
pub(super) fn is_member_followed(reports_me_failed: bool) -> bool {
    !reports_me_failed && !mutant!(JoinDiscarded)
}

/// A join is an answer only to something new. Otherwise joins would answer joins endlessly.
///
/// Deviation 11. Broken by: EveryJoinAnswered.
pub(super) fn answers_every_join() -> bool {
    mutant!(EveryJoinAnswered)
}

/// Consensus waits for nodes that this node reaches, and not for members that the links have reported as down.
///
/// Broken by: KnownDownWaitedFor.
pub(super) fn is_waited_for(is_reached: bool, was_member: bool) -> bool {
    is_reached || was_member && mutant!(KnownDownWaitedFor)
}

/// A node that announces its leave is out of the ring at once.
///
/// corosync 2011: a leave with a wrong id. Broken by: LeaveIgnored.
pub(super) fn is_leave_believed() -> bool {
    !mutant!(LeaveIgnored)
}

/// A commit token counts only if its ring is newer than every ring that this node knows.
///
/// Amir, section 4.3; corosync 2010: an old one ended in an assertion. Broken by: StaleCommitToken.
pub(super) fn is_ring_new(proposed: RingSeq, highest: RingSeq) -> bool {
    proposed > highest || mutant!(StaleCommitToken)
}

/// A member takes the commit token from its predecessor on the new ring only.
///
/// Deviation 12. Broken by: CommitTokenFromAnyMember.
pub(super) fn may_pass_commit_token(from: Member, predecessor: Member) -> bool {
    from == predecessor || mutant!(CommitTokenFromAnyMember)
}

/// The commit token moves on when the ring sequence number is on stable storage, or when the disk is overdue.
///
/// Amir, section 5; deviation 21. Broken by: RingSeqNotStored.
pub(super) fn waits_for_storage() -> bool {
    !mutant!(RingSeqNotStored)
}

/// A node that starts continues above the sequence number that it has stored, so that no ring id is reused.
///
/// Amir, section 5; corosync 2011 and 2019. Broken by: RingSeqRestarts.
pub(super) fn first_ring_seq(stored: RingSeq) -> RingSeq {
    if mutant!(RingSeqRestarts) {
        RingSeq(1)
    } else {
        RingSeq(stored.0.saturating_add(1))
    }
}

/// Two members are linked only if both reach each other. `row`: the nodes that one of them reaches, as bits. `by`: the
/// nodes that reach it.
///
/// Deviation 17. Broken by: OneEndMakesALink.
pub(super) fn links(row: u128, by: u128) -> u128 {
    if mutant!(OneEndMakesALink) {
        row | by
    } else {
        row & by
    }
}

/// The members of a ring all reach each other (`clique`). `links`: all that this node reaches.
///
/// Deviation 17; corosync forms rings of nodes that do not reach each other, and they fall apart again.
/// Broken by: CliqueIgnored.
pub(super) fn members_of_ring(clique: impl FnOnce() -> u128, links: u128) -> u128 {
    if mutant!(CliqueIgnored) {
        links
    } else {
        clique()
    }
}

/// A peer that is up and does not participate is left out when the consensus timeout is over.
///
/// Amir, section 4.2; deviation 5. Broken by: SilentWaitedFor.
pub(super) fn leaves_out_unresponsive() -> bool {
    !mutant!(SilentWaitedFor)
}

/// A peer that was left out as unresponsive gets another chance in the next ring.
///
/// Broken by: UnresponsiveForGood.
pub(super) fn forgives_unresponsive() -> bool {
    !mutant!(UnresponsiveForGood)
}

/// Rings that have detected each other wait a little before they merge, so that several merge at once and not two by
/// two.
///
/// Deviation 18. Broken by: MergeAtOnce.
pub(super) fn waits_before_merge() -> bool {
    !mutant!(MergeAtOnce)
}

/// A ring with quorum keeps its members: no node outside takes the place of one, unless quorum needs that.
///
/// Deviation 17. Broken by: MembersDisplaced.
pub(super) fn incumbents(members: u128) -> u128 {
    if mutant!(MembersDisplaced) {
        0
    } else {
        members
    }
}

/// A node that is lost repeatedly waits longer each time before a ring admits it.
///
/// Deviation 19; as route-flap damping in RFC 2439. Broken by: FlappingNotDamped.
pub(super) fn damps_flapping() -> bool {
    !mutant!(FlappingNotDamped)
}

// Recovery.

/// Until a new ring is installed, messages are recovered under the name of the last installed ring, however many
/// attempts fail in between.
///
/// Amir, section 4.4. Broken by: OldRingForgotten.
pub(super) fn keeps_old_ring() -> bool {
    !mutant!(OldRingForgotten)
}

/// Recovery recovers all frames up to the highest sequence number that any member from the old ring has seen. `released`:
/// freed here.
///
/// corosync 2009: it looked at the first 206 frames and locked up beyond them. Broken by: RecoveryBringsFew.
pub(super) fn recovered_up_to(high: Seq, released: Seq) -> Seq {
    if mutant!(RecoveryBringsFew) {
        high.min(Seq(released.0 + 206))
    } else {
        high
    }
}

/// A frame that is larger than the path now carries is retransmitted in fragments.
///
/// corosync 2019: a full message plus recovery's own head was too large forever. Broken by: LargeFrameNotResent.
pub(super) fn splits_large_frames() -> bool {
    !mutant!(LargeFrameNotResent)
}

/// The representative starts the regular token once: when the commit token comes back from its second rotation.
///
/// Amir, section 4.4; corosync 2015. Broken by: FirstTokenTwice.
pub(super) fn may_start_token(has_started: bool, is_new: &mut dyn FnMut() -> bool) -> bool {
    !has_started && is_new() || mutant!(FirstTokenTwice)
}

/// Members count as complete only in a row: one that lacks a frame sets the count back to zero.
///
/// Amir, section 4.4. Broken by: CompletionNotReset.
pub(super) fn complete_after_gap(complete: u16) -> u16 {
    if mutant!(CompletionNotReset) {
        complete
    } else {
        0
    }
}

/// Before a member reports that it has everything, it takes on the obligation to deliver what another member may then
/// deliver beyond a hole.
///
/// Moser, section 4. Broken by: ObligationsForgotten.
pub(super) fn takes_on_obligations() -> bool {
    !mutant!(ObligationsForgotten)
}

/// Members that continue together merge their obligations.
///
/// Moser, section 4. Broken by: ObligationsNotUnited.
pub(super) fn united_obligations(
    own: &BTreeSet<NodeId>,
    all: BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    if mutant!(ObligationsNotUnited) {
        own.clone()
    } else {
        all
    }
}

/// What one member knows to be stable counts for all members that come from the same ring. `own`: what this node knows.
///
/// Moser, section 4. Broken by: PlanIgnoresOthers.
pub(super) fn proven_stable(own: Seq, highest: Seq) -> Seq {
    if mutant!(PlanIgnoresOthers) {
        own
    } else {
        highest
    }
}

/// The old regular configuration ends before the first hole, and before the first safe message that is not proven
/// stable.
///
/// Moser, section 4. Broken by: UnprovenSafeInRegular.
pub(super) fn ends_regular(is_hole: bool, is_safe: bool, seq: Seq, proven: Seq) -> bool {
    is_hole || is_safe && seq > proven && !mutant!(UnprovenSafeInRegular)
}

/// Beyond a hole, messages are delivered only if their sender is in the transitional configuration or is in the obligations.
/// A survivor's messages cannot depend on what is missing, because the survivor did not have it either.
///
/// Moser, section 4. Broken by: HoleWithoutSenderFilter.
pub(super) fn may_deliver_beyond_hole(survives: bool, is_obligation: bool) -> bool {
    survives || is_obligation || mutant!(HoleWithoutSenderFilter)
}

/// A split message stays within one configuration: receivers discard incomplete messages, and the sender starts again.
///
/// corosync 2009, 2012 and 2021: fragments from before a change were joined to later ones.
/// Broken by: SplitMessageCrosses.
pub(super) fn forgets_split_messages() -> bool {
    !mutant!(SplitMessageCrosses)
}
