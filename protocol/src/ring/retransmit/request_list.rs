//! The token's retransmission request list, and its record of the frame that is missing longest.

use crate::{
    ring::{
        cause::{GatherCause, Step},
        common::{Common, FRAME_BYTES_LEAST},
        flow::progress::Action,
        order::sort_queue::SPAN_MAX,
        output::Output,
    },
    ring_id::RingId,
    wire::{Bypass, Marks, MissingFrame, RTR_MAX, RetransmitRange, Seq, Token, Way},
};

/// Handles what a new token says about frames that do not arrive. If the ring ends, the visit does
/// not take place.
pub(crate) fn watch(common: &mut Common, token: &mut Token) -> Step {
    let me = common.me.node;
    // A bypass tells a sender in which way its frames reach a receiver. Both must be members, or a
    // hostile member could add an entry and a warning with each token.
    if let Some(bypass) = token
        .bypass
        .take_if(|bypass| bypass.sender == me || bypass.receiver == me)
        && common.installed.has_node(bypass.receiver)
        && common.installed.has_node(bypass.sender)
    {
        keep(common, bypass);
    }
    let installed = &common.installed;
    let is_ours =
        |missing: &MissingFrame| missing.ring == installed.ring && installed.has_node(missing.node);
    // Drop an entry of an old ring, or of a node that is no member. Nobody else would remove it. In
    // Recovery, where the token's ring is not installed yet, other old rings' entries are valid.
    token
        .missing
        .take_if(|missing| token.ring == installed.ring && !is_ours(missing));
    match token.missing.as_mut().filter(|missing| is_ours(missing)) {
        // Our decision to give up has been round the ring, so all members know both sides.
        Some(missing) if missing.is_final && missing.node == me => {
            return Step::gather(GatherCause::Stalled);
        }
        // Another member has given up. The token must still go on, so that the rest learn that.
        Some(missing) if missing.is_final => give_up(common, missing),
        // Record this node's side, in case the ring has to split over this frame.
        Some(missing) if installed.queue.has(missing.seq) => {
            missing.holders.insert(position(common));
        }
        Some(missing) => missing.lacking.insert(position(common)),
        None => {}
    }
    Step::Stay
}

/// Applies a bypass, and reports it unless it was reported before.
fn keep(common: &mut Common, bypass: Bypass) {
    if common.progress.keep(common.now, bypass) {
        common.outputs.push_back(Output::BypassFound(bypass));
    }
}

/// The members that lack the frame and those that hold it deny their links to each other. So the
/// choice of the next ring leaves out the end that is at fault: the sender if all others lack the
/// frame, and the receiver if only it does.
fn give_up(common: &mut Common, missing: &MissingFrame) {
    let members = |marks: Marks| {
        marks
            .indices()
            .filter_map(|index| common.installed.members.get(index).copied())
    };
    let [holders, lacking] =
        [missing.holders, missing.lacking].map(|marks| members(marks).collect::<Vec<_>>());
    let others = if holders.contains(&common.me) {
        &lacking
    } else {
        &holders
    };
    others
        .iter()
        .for_each(|&other| common.reach.set_unresponsive(other));
    common.damping.on_stalled(common.now, others.clone());
    let [holders, lacking] =
        [holders, lacking].map(|members| members.iter().map(|member| member.node).collect());
    common.outputs.push_back(Output::Stalled {
        seq: Some(missing.seq),
        lacking,
        holders,
    });
}

/// This node's position in the installed ring.
fn position(common: &Common) -> usize {
    common
        .installed
        .members
        .partition_point(|member| member.node < common.me.node)
}

/// Retransmits the requested frames of `ring` that are held here, until their weight reaches
/// `most`, and removes them from the list. The other requests stay for the next member. Returns the
/// weight of the frames.
///
/// With [`Way::AllHolders`], the requests stay until they are back at the member that has chosen
/// that way.
pub(crate) fn serve(common: &mut Common, token: &mut Token, ring: RingId, most: u32) -> u32 {
    if token.rtr.is_empty() {
        return 0;
    }
    let mut served = 0;
    let missing = token.missing;
    let way = missing.map_or(Way::Usual, |missing| missing.way);
    let is_back =
        way == Way::AllHolders && missing.is_some_and(|missing| missing.node == common.me.node);
    // Each sequence number at most once. Only a faulty member sends ranges that overlap endlessly.
    let mut budget = SPAN_MAX;
    let mut asked = std::mem::take(&mut token.rtr);
    // Serve the oldest frames first, because all later ones wait for them. If a small window served
    // the requests in turn, no frame would be seen to be lost twice, and none would be sent over
    // the other links.
    asked.sort_unstable();
    for range in asked {
        // In recovery, members from other old rings use the same list. Pass their requests on.
        if range.ring != ring {
            if token.rtr.len() < RTR_MAX {
                token.rtr.push(range);
            }
            continue;
        }
        for seq in clipped(common, range) {
            if budget == 0 {
                return served;
            }
            budget -= 1;
            let Some(frame) = common.installed.queue.frame(seq) else {
                if !is_back {
                    ask(token, ring, seq);
                }
                continue;
            };
            // The ring may end over this frame, so flow control must not hold it back.
            let is_served = served < most || missing.is_some_and(|missing| missing.seq == seq);
            if is_served {
                common.stats.resent += 1;
                // A large frame was lost repeatedly, so the links should test the path MTU.
                if way > Way::Usual && frame.len() > FRAME_BYTES_LEAST {
                    common.repeated_at = common.now;
                }
                served += common.send_ordered_again(way, frame);
            }
            // Keep the request if flow control has held it back, or all holders are to answer it.
            if !is_served || way == Way::AllHolders && !is_back {
                ask(token, ring, seq);
            }
        }
    }
    served
}

/// The sequence numbers of a request that are within this node's queue.
fn clipped(common: &Common, range: RetransmitRange) -> impl Iterator<Item = Seq> + use<> {
    let queue = &common.installed.queue;
    let first = range.first.0.max(queue.released().0.saturating_add(1));
    let last = range
        .first
        .0
        .saturating_add(u64::from(range.count))
        .saturating_sub(1);
    let last = last.min(queue.released().0.saturating_add(SPAN_MAX));
    (first..=last).map(Seq)
}

/// Requests the frames that are missing here, up to the sequence number `limit`.
pub(crate) fn add(common: &mut Common, token: &mut Token, limit: Seq) {
    let queue = &common.installed.queue;
    let last = limit
        .min(token.seq)
        .0
        .min(queue.released().0.saturating_add(SPAN_MAX));
    let lacking: Vec<_> = (queue.aru().0 + 1..=last)
        .map(Seq)
        .filter(|&seq| !queue.has(seq))
        .collect();
    request(common, token, &lacking);
}

/// Requests frames of the installed ring, unless the requests back off. `lacking`: all frames that
/// this node lacks, ascending.
pub(crate) fn request(common: &mut Common, token: &mut Token, lacking: &[Seq]) {
    let me = common.me.node;
    let ring = common.installed.ring;
    let now = common.now;
    let timeout = common.token_timeout();
    // The awaited frame has arrived. If its sender's frames keep needing the same way of
    // retransmission, tell the sender through the token to send all frames that way.
    if let Some(wait) = common.progress.on_lacking(lacking.first().copied())
        && let Some(slot) = common.installed.queue.get(wait.seq)
        && let sender = slot.head.sender
        && common.progress.on_repaired(now, timeout, sender, wait)
    {
        let bypass = Bypass {
            sender,
            receiver: me,
            way: wait.way,
        };
        token.bypass = Some(bypass);
        keep(common, bypass);
    }
    let own = token.missing.take_if(|missing| missing.node == me);
    let Some(&seq) = lacking.first() else { return };
    let is_lossy = common
        .installed
        .members
        .iter()
        .any(|member| common.reach.is_doubtful(member.node));
    let is_pending = is_asked(&token.rtr, ring, seq);
    let (action, wait) = common
        .progress
        .decide(now, timeout, me, seq, is_pending, is_lossy);
    // Only an entry that has been round the ring names who holds the frame and who lacks it.
    if let Some(mut own) = own.filter(|own| own.seq == seq && action == Action::GiveUp) {
        own.is_final = true;
        token.missing = Some(own);
        return give_up(common, &own);
    }
    let way = wait.way;
    let tries = wait.tries;
    // The token names only one missing frame. The member that has tried hardest gets the entry, but
    // a final one stays, because all members must see it.
    if token
        .missing
        .is_none_or(|other| !other.is_final && (other.way, other.tries) < (way, tries))
    {
        token.missing = Some(MissingFrame {
            node: me,
            ring,
            seq,
            way,
            tries,
            is_final: false,
            holders: Marks::default(),
            lacking: Marks::default(),
        });
    }
    if action != Action::BackOff {
        add_all(token, ring, lacking.iter().copied());
    }
}

/// Requests all of `missing`, which are ascending, as far as the list has room.
fn add_all(token: &mut Token, ring: RingId, missing: impl Iterator<Item = Seq>) {
    let others = token.rtr.clone();
    for seq in missing {
        if token.rtr.len() == RTR_MAX && !extends_last(token, ring, seq) {
            return;
        }
        if !is_asked(&others, ring, seq) {
            ask(token, ring, seq);
        }
    }
}

fn is_asked(ranges: &[RetransmitRange], ring: RingId, seq: Seq) -> bool {
    let covers = |range: &RetransmitRange| {
        seq >= range.first && seq.since(range.first) < u64::from(range.count)
    };
    ranges
        .iter()
        .any(|range| range.ring == ring && covers(range))
}

/// Whether `seq` can be appended to the last range, and so needs no room in the list.
fn extends_last(token: &Token, ring: RingId, seq: Seq) -> bool {
    token.rtr.last().is_some_and(|last| {
        last.ring == ring && last.count < u16::MAX && seq.0 == last.first.0 + u64::from(last.count)
    })
}

/// Adds a request. If the list is full, it is dropped; the member that lacks the frame repeats it
/// at a later visit.
fn ask(token: &mut Token, ring: RingId, seq: Seq) {
    if extends_last(token, ring, seq) {
        if let Some(last) = token.rtr.last_mut() {
            last.count += 1;
        }
    } else if token.rtr.len() < RTR_MAX {
        token.rtr.push(RetransmitRange {
            ring,
            first: seq,
            count: 1,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::NodeId, ring_id::RingSeq};

    fn ring() -> RingId {
        RingId {
            seq: RingSeq(4),
            rep: NodeId::new(1).unwrap(),
            nonce: 0,
        }
    }

    #[test]
    fn neighbouring_sequence_numbers_share_a_range_and_nothing_is_asked_for_twice() {
        let mut token = Token::first(ring());
        add_all(&mut token, ring(), [2, 3, 4, 9].map(Seq).into_iter());
        add_all(&mut token, ring(), [3, 4, 5, 9].map(Seq).into_iter());
        let ranges: Vec<_> = token
            .rtr
            .iter()
            .map(|range| (range.first.0, range.count))
            .collect();
        assert_eq!(ranges, [(2, 3), (9, 1), (5, 1)]);
    }

    #[test]
    fn a_full_list_takes_no_more_ranges() {
        let mut token = Token::first(ring());
        add_all(&mut token, ring(), (1..1000).map(|i| Seq(i * 2)));
        assert_eq!(token.rtr.len(), RTR_MAX);
    }
}
