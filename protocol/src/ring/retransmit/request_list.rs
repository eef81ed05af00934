//! The token's retransmission request list.

use crate::{
    links::{Destination, Routing},
    ring::{
        common::{Common, FRAME_BYTES_LEAST},
        order::sort_queue::SPAN_MAX,
        rules,
    },
    ring_id::RingId,
    wire::{RTR_MAX, RetransmitRange, Seq, Token},
};

/// Retransmits the requested frames of `ring` that are held here, until their weight reaches `most`, and removes them from
/// the list. The other requests stay for the next member. Returns the weight of the frames.
///
/// A frame that was requested again goes over all links. With many nodes and links, that takes hundreds of datagrams, so the
/// first time it takes the links in use.
pub(crate) fn serve(common: &mut Common, token: &mut Token, ring: RingId, most: u32) -> u32 {
    if token.rtr.is_empty() {
        return 0;
    }
    let mut served = 0;
    let before = std::mem::take(&mut common.served);
    // Each sequence number at most once. Only a faulty member sends ranges that overlap endlessly.
    let mut budget = SPAN_MAX;
    let mut asked = std::mem::take(&mut token.rtr);
    // The oldest frames first: all others wait for them, and a small window must notice that the same one is requested again.
    asked.sort_unstable();
    for range in asked {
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
            let frame = match common.installed.queue.get(seq) {
                Some(slot) if served < most => Some(slot.frame.clone()),
                _ => None,
            };
            match frame {
                Some(frame) => {
                    common.stats.resent += 1;
                    common.served.insert(seq);
                    let is_repeated = before.contains(&seq);
                    if is_repeated && frame.len() > FRAME_BYTES_LEAST {
                        common.repeated_at = common.now;
                    }
                    if rules::splits_large_frames() {
                        let routing = if is_repeated { Routing::Redundant } else { Routing::Usual };
                        served += common.send_ordered_again(routing, frame);
                    } else {
                        common.send(Destination::All, frame);
                        served += 1;
                    }
                }
                None => ask(token, ring, seq),
            }
        }
    }
    served
}

/// The sequence numbers of a request that are within this node's queue.
fn clipped(common: &Common, range: RetransmitRange) -> impl Iterator<Item = Seq> + use<> {
    let queue = &common.installed.queue;
    let first = range.first.0.max(queue.released().0.saturating_add(1));
    let last = range.first.0.saturating_add(u64::from(range.count)).saturating_sub(1);
    let last = last.min(queue.released().0.saturating_add(SPAN_MAX));
    (first..=last).map(Seq)
}

/// Requests the frames that are missing here, up to the sequence number `limit`.
pub(crate) fn add(common: &Common, token: &mut Token, limit: Seq) {
    let queue = &common.installed.queue;
    let last = limit.min(token.seq).0.min(queue.released().0.saturating_add(SPAN_MAX));
    let missing = (queue.aru().0 + 1..=last).map(Seq).filter(|&seq| queue.get(seq).is_none());
    add_all(token, common.installed.ring, missing);
}

/// Requests all of `missing`, which are ascending, as far as the list has room.
pub(crate) fn add_all(token: &mut Token, ring: RingId, missing: impl Iterator<Item = Seq>) {
    let others = token.rtr.clone();
    let asked = |seq: Seq| {
        others.iter().any(|range| {
            range.ring == ring && seq >= range.first && seq.since(range.first) < u64::from(range.count)
        })
    };
    for seq in missing {
        if token.rtr.len() == RTR_MAX && !extends_last(token, ring, seq) {
            return;
        }
        if others.is_empty() || !asked(seq) {
            ask(token, ring, seq);
        }
    }
}

fn extends_last(token: &Token, ring: RingId, seq: Seq) -> bool {
    token.rtr.last().is_some_and(|last| {
        last.ring == ring && last.count < u16::MAX && seq.0 == last.first.0 + u64::from(last.count)
    })
}

fn ask(token: &mut Token, ring: RingId, seq: Seq) {
    if extends_last(token, ring, seq) {
        if let Some(last) = token.rtr.last_mut() {
            last.count += 1;
        }
    } else if token.rtr.len() < RTR_MAX {
        token.rtr.push(RetransmitRange { ring, first: seq, count: 1 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::NodeId, ring_id::RingSeq};

    fn ring() -> RingId {
        RingId { seq: RingSeq(4), rep: NodeId::new(1).unwrap(), nonce: 0 }
    }

    #[test]
    fn neighbouring_sequence_numbers_share_a_range_and_nothing_is_asked_for_twice() {
        let mut token = Token::first(ring());
        add_all(&mut token, ring(), [2, 3, 4, 9].map(Seq).into_iter());
        add_all(&mut token, ring(), [3, 4, 5, 9].map(Seq).into_iter());
        let ranges: Vec<_> = token.rtr.iter().map(|range| (range.first.0, range.count)).collect();
        assert_eq!(ranges, [(2, 3), (9, 1), (5, 1)]);
    }

    #[test]
    fn a_full_list_takes_no_more_ranges() {
        let mut token = Token::first(ring());
        add_all(&mut token, ring(), (1..1000).map(|i| Seq(i * 2)));
        assert_eq!(token.rtr.len(), RTR_MAX);
    }
}
