//! A token that never reaches the next member, although probes and joins do.
//!
//! The same members would agree on the same ring again and again, and keep their quorum through the
//! roll call. So a member whose successor does not acknowledge the token in two rings in a row
//! finds out which end is at fault:
//!
//! 1. It denies its link to the successor, and sends the token to all other members instead.
//! 2. A member that receives this copy, and has not seen the token move on, denies the successor,
//!    too. Its join ends the attempt, and the next ring is formed without the successor.
//! 3. If no member reacts, the sender denies all of them, and they form the next ring without it.
//!
//! A member that only waits for its disk acknowledges the token, so it is not at fault.

use crate::{
    identity::Member,
    links::{Destination, Routing},
    ring::{
        cause::{GatherCause, Step},
        common::{Common, StuckHop},
        output::Output,
        retransmit::token_retransmitter::{self, TokenRetransmitter},
        timers::Timer,
    },
    wire::TokenAck,
};

/// A ring counts if its token was not acknowledged for the token timeout divided by this.
const UNANSWERED_DIVISOR: u32 = 4;
/// Rings that must have failed before, if the link to the successor loses many packets or is late.
/// Otherwise one.
const FAILURES_DOUBTFUL: u8 = 4;
/// The other members have the token timeout divided by this to react, and get so many copies
/// meanwhile. Before that, the successor gets copies as often.
const REACTION_DIVISOR: u32 = 8;
const COPIES: u32 = 4;

/// The ring of `retransmitter` has ended, or will not be formed.
pub(crate) fn on_ring_end(common: &mut Common, retransmitter: &TokenRetransmitter) {
    let hop = StuckHop {
        successor: retransmitter.successor(),
        rings: failures(common, retransmitter).saturating_add(1),
    };
    common.stuck = is_unanswered(common, retransmitter).then_some(hop);
}

/// In how many rings in a row the present successor has not acknowledged the token.
fn failures(common: &Common, retransmitter: &TokenRetransmitter) -> u8 {
    match common.stuck {
        Some(hop) if hop.successor == retransmitter.successor() => hop.rings,
        _ => 0,
    }
}

fn is_unanswered(common: &Common, retransmitter: &TokenRetransmitter) -> bool {
    retransmitter.unanswered() >= common.token_timeout() / UNANSWERED_DIVISOR
}

/// Handles the timers of a state with a token. `None`: the timer is left to that state.
pub(super) fn on_timeout(
    common: &mut Common,
    retransmitter: &mut TokenRetransmitter,
    timer: Timer,
) -> Option<Step> {
    match timer {
        Timer::TokenRetransmit => {
            retransmit(common, retransmitter);
            Some(Step::Stay)
        }
        Timer::TokenLoss if retransmitter.given_up().is_some() => {
            let me = common.me;
            // Step 3: nobody has reacted to the copies, so this node is at fault. In a ring of two,
            // step 1 has already excluded the only other member.
            if retransmitter.members() > 2 {
                let mut others = retransmitter.route().to_vec();
                others.retain(|&member| member != me);
                separate(common, me, others);
            }
            Some(Step::gather(GatherCause::Stalled))
        }
        _ => None,
    }
}

/// Retransmits the token to the successor. Once that has failed in enough rings, and for long
/// enough in this one, the copies go to the other members instead (step 1 above).
fn retransmit(common: &mut Common, retransmitter: &mut TokenRetransmitter) {
    let me = common.me;
    let successor = token_retransmitter::successor(retransmitter.route(), common.me);
    let reaction = common.token_timeout() / REACTION_DIVISOR;
    if retransmitter.given_up().is_none() {
        retransmitter.resend(common);
        let needed = if common.reach.is_doubtful(successor.node) {
            FAILURES_DOUBTFUL
        } else if common
            .damping
            .is_on_trial(successor, common.now, common.token_timeout())
        {
            // It is tried every 20 s. A whole timeout each time would end the others' leases.
            0
        } else {
            1
        };
        if failures(common, retransmitter) < needed {
            return;
        }
        if !is_unanswered(common, retransmitter) {
            return common
                .timers
                .arm_earlier(Timer::TokenRetransmit, common.now + reaction / COPIES);
        }
        retransmitter.give_up();
        separate(common, me, vec![successor]);
        common.arm_after(Timer::TokenLoss, reaction);
    }
    let Some(frame) = retransmitter.given_up() else {
        return;
    };
    for other in retransmitter
        .route()
        .iter()
        .filter(|&&member| member != me && member != successor)
    {
        common.send_large(
            Routing::Redundant,
            Destination::Node(other.node),
            frame.clone(),
        );
    }
    common.arm_after(Timer::TokenRetransmit, reaction / COPIES);
}

/// `from` has given up a token of the ring of `members` that is being formed, and no later one has
/// arrived here. Returns whether this node has denied its link to the successor of `from` (step 2).
pub(super) fn on_given_up(common: &mut Common, from: Member, members: &[Member]) -> bool {
    let successor = token_retransmitter::successor(members, from);
    // Only a third member can tell which end of the hop is at fault.
    let is_witness = members.contains(&from) && from != common.me && successor != common.me;
    if is_witness {
        separate(common, from, vec![successor]);
    }
    is_witness
}

/// Denies the links to `others`, because the token of `sender` does not reach them: this node
/// reports them as unreachable, although they are up.
fn separate(common: &mut Common, sender: Member, others: Vec<Member>) {
    others
        .iter()
        .for_each(|&other| common.reach.set_unresponsive(other));
    let lacking = others.iter().map(|other| other.node).collect();
    common.outputs.push_back(Output::Stalled {
        seq: None,
        lacking,
        holders: vec![sender.node],
    });
    common.damping.on_stalled(common.now, others);
}

/// Tells the predecessor that its commit token, which it has repeated, has arrived.
pub(super) fn acknowledge(common: &mut Common, retransmitter: &TokenRetransmitter, hop: u64) {
    let ack = TokenAck {
        ring: retransmitter.ring(),
        token_seq: hop,
    };
    let frame = common.build(|out| ack.encode(out));
    common.send_over(
        Routing::Redundant,
        Destination::Node(retransmitter.predecessor()),
        frame,
    );
}
