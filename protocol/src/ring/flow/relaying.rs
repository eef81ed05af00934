//! Decides whether the frames of a visit are relayed from member to member.
//!
//! A sender that sends each frame to every member uploads it once for each of them. In a larger
//! ring with a backlog, it sends the frames of a large batch to the next member only, and each
//! member forwards them (`Links::open_relayed`). Frames and token take the same route, so the token
//! does not overtake them. A frame that is lost on the way is missing at all members downstream. If
//! that happens often, the sender sends directly for a while.

use std::{collections::VecDeque, ops::Range, time::Duration};

use crate::{links::Routing, ring_id::RingId, time::Instant, wire::Token};

/// The decision of one node in one ring.
#[derive(Debug)]
pub(crate) struct Relaying {
    /// The ring is large enough.
    is_possible: bool,
    /// Until when the ring counts as having a backlog.
    backlog_until: Instant,
    /// The sequence numbers of the last relayed batches.
    recent: VecDeque<Range<u64>>,
    /// Frames that were relayed in the current sample, and how many requests for them there were.
    sent: u32,
    requested: u32,
    /// Batches that are still sent directly although they are large enough to be relayed.
    direct: u32,
    /// The length of the next such period.
    pause: u32,
}

/// With fewer members, the sender saves too little for the delay.
const MEMBERS_MIN: usize = 5;
/// Smaller batches are sent directly, because they arrive sooner that way.
const BATCH_MIN: usize = 4;
/// How long a backlog counts. A saturated sender empties its queue now and then, and that batch
/// would block a slow port if it were sent once for each member.
const BACKLOG_LASTS: Duration = Duration::from_millis(250);
/// Batches that are remembered. Frames are requested up to two visits later; requests for older
/// frames have other causes.
const BATCHES: usize = 4;
/// Relayed frames in one sample.
const SAMPLE_FRAMES: u32 = 256;
/// If more requests come for 1,000 relayed frames, they are sent directly for a while. One lost
/// frame causes one request.
const REQUESTED_PERMILLE_MAX: u64 = 30;
/// The first period without relaying, in large batches, and the longest one.
const PAUSE_FIRST: u32 = 1_000;
const PAUSE_MAX: u32 = 64_000;

impl Relaying {
    /// For a ring with this number of members.
    pub(crate) fn new(members: usize) -> Self {
        Self {
            is_possible: members >= MEMBERS_MIN,
            backlog_until: Instant::ZERO,
            recent: VecDeque::new(),
            sent: 0,
            requested: 0,
            direct: 0,
            pause: PAUSE_FIRST,
        }
    }

    /// Counts the requests for relayed frames with which the token has arrived.
    pub(crate) fn on_requests(&mut self, ring: RingId, token: &Token) {
        for range in token.rtr.iter().filter(|range| range.ring == ring) {
            let end = range.first.0.saturating_add(range.count.into());
            // The number of frames that are both in this request and in the batch.
            let common = |batch: &Range<u64>| {
                batch
                    .end
                    .min(end)
                    .saturating_sub(batch.start.max(range.first.0))
            };
            let requested =
                u32::try_from(self.recent.iter().map(common).sum::<u64>()).unwrap_or(u32::MAX);
            self.requested = self.requested.saturating_add(requested);
        }
    }

    /// How the frames of a batch are sent. The batch has `count` frames, and ends at the token's
    /// sequence number.
    pub(crate) fn choose(&mut self, now: Instant, token: &Token, count: usize) -> Routing {
        if token.backlog > 0 {
            self.backlog_until = now + BACKLOG_LASTS;
        }
        // Without a backlog, the network carries all that the members want to send. Relaying would
        // gain nothing, and delay each frame by a hop for each member before its receiver.
        if !self.is_possible || count < BATCH_MIN || now >= self.backlog_until {
            return Routing::Usual;
        }
        let last = token.seq;
        if self.direct > 0 {
            self.direct -= 1;
            return Routing::Usual;
        }
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.recent.truncate(BATCHES - 1);
        self.recent
            .push_front(last.next().0.saturating_sub(count.into())..last.next().0);
        self.sent = self.sent.saturating_add(count);
        // A sample is complete. With too many losses, send the next batches directly, and for twice
        // as long each time, because each new attempt loses frames again.
        if self.sent >= SAMPLE_FRAMES {
            let permille = u64::from(self.requested) * 1_000 / u64::from(self.sent);
            if permille > REQUESTED_PERMILLE_MAX {
                self.direct = self.pause;
                self.pause = (self.pause * 2).min(PAUSE_MAX);
            }
            self.sent = 0;
            self.requested = 0;
        }
        Routing::Relayed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identity::NodeId,
        ring_id::RingSeq,
        wire::{RetransmitRange, Seq},
    };

    fn ring() -> RingId {
        RingId {
            seq: RingSeq(4),
            rep: NodeId::new(1).unwrap(),
            nonce: 0,
        }
    }

    fn saturated(seq: u64) -> Token {
        Token {
            seq: Seq(seq),
            backlog: 1,
            ..Token::first(ring())
        }
    }

    /// Runs this many visits with 40 frames each, of which `requested` are requested again. Returns
    /// how many batches were relayed.
    fn visits(relaying: &mut Relaying, visits: u64, requested: u16) -> usize {
        let mut relayed = 0;
        for visit in 1..=visits {
            relayed += usize::from(
                relaying.choose(Instant::ZERO, &saturated(visit * 100), 40) == Routing::Relayed,
            );
            let first = Seq(visit * 100 - 10);
            let rtr = vec![RetransmitRange {
                ring: ring(),
                first,
                count: requested,
            }];
            relaying.on_requests(
                ring(),
                &Token {
                    rtr,
                    ..Token::first(ring())
                },
            );
        }
        relayed
    }

    #[test]
    fn large_batches_in_large_rings_with_a_backlog_are_relayed() {
        assert_eq!(
            Relaying::new(4).choose(Instant::ZERO, &saturated(100), 100),
            Routing::Usual
        );
        let mut relaying = Relaying::new(5);
        let without_backlog = Token {
            backlog: 0,
            ..saturated(100)
        };
        assert_eq!(
            relaying.choose(Instant::ZERO, &without_backlog, 100),
            Routing::Usual
        );
        assert_eq!(
            relaying.choose(Instant::ZERO, &saturated(3), 3),
            Routing::Usual
        );
        assert_eq!(
            relaying.choose(Instant::ZERO, &saturated(100), 97),
            Routing::Relayed
        );
        for (after, routing) in [
            (BACKLOG_LASTS / 2, Routing::Relayed),
            (BACKLOG_LASTS, Routing::Usual),
        ] {
            assert_eq!(
                relaying.choose(Instant::ZERO + after, &without_backlog, 100),
                routing
            );
        }
        assert_eq!(
            visits(&mut relaying, 1_000, 1),
            1_000,
            "one frame in forty may be lost"
        );
    }

    #[test]
    fn a_bad_way_is_avoided_for_longer_and_longer() {
        let mut relaying = Relaying::new(8);
        let relayed = visits(&mut relaying, 10_000, 5);
        assert!((20..60).contains(&relayed), "{relayed}");
    }
}
