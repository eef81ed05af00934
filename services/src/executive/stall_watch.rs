//! Measures the times in which no message could be delivered.
//!
//! A stall that the ring survives changes nothing else that a node records, and is the only warning
//! before an eviction.

use std::{collections::BTreeMap, time::Duration};

use api::{NodeEvent, STALL_MIN};
use protocol::{Instant, NodeId, RingId};

/// What the ring can do at one moment.
#[derive(Debug)]
pub(super) enum Progress {
    /// The token has last visited this node at `at`, and may rest for `hold` on its way.
    Visited {
        ring: RingId,
        at: Instant,
        hold: Duration,
        /// The number of frames that this ring has delivered.
        delivered: u64,
        /// Messages wait for their delivery.
        has_backlog: bool,
    },
    /// This node is alone in its ring, so it needs no token.
    Alone,
    /// A ring is being formed or synchronised.
    Changing,
}

/// The time since the ring last made progress.
#[derive(Debug, Default)]
pub(super) struct StallWatch(Option<Gap>);

#[derive(Debug)]
struct Gap {
    ring: RingId,
    /// When the progress was seen. `ring`, `hold` and `delivered` are as of then.
    since: Instant,
    hold: Duration,
    delivered: u64,
    /// When each member was last known not to answer.
    silent: BTreeMap<NodeId, Instant>,
    /// How long this node itself was not scheduled, and when that last ended.
    paused: Duration,
    resumed: Instant,
}

impl StallWatch {
    /// The length of the present stall so far. `None` while the gap is too short to be one. The
    /// token hold is added to that minimum, because a healthy ring rests for so long.
    pub(super) fn lasted(&self, now: Instant) -> Option<Duration> {
        let gap = self.0.as_ref()?;
        Some(now.since(gap.since)).filter(|lasted| *lasted >= STALL_MIN + gap.hold)
    }

    /// This node was not scheduled for `late`.
    pub(super) fn on_pause(&mut self, now: Instant, late: Duration) {
        if let Some(gap) = &mut self.0 {
            gap.paused += late;
            gap.resumed = now;
        }
    }

    /// These members do not answer the roll call.
    pub(super) fn on_silent(&mut self, now: Instant, members: &[NodeId]) {
        // A node that has just resumed has not called anybody yet.
        if let Some(gap) = &mut self.0
            && now.since(gap.resumed) >= STALL_MIN
        {
            gap.silent.extend(members.iter().map(|node| (*node, now)));
        }
    }

    /// Returns the event for a stall that has just ended. `limit`: the silence that evicts a member.
    pub(super) fn on_progress(
        &mut self,
        now: Instant,
        me: NodeId,
        progress: &Progress,
        limit: Duration,
    ) -> Option<NodeEvent> {
        match *progress {
            // Nothing is delivered during a membership change, so the gap continues.
            Progress::Changing => None,
            Progress::Alone => self.0.take()?.end(now, me, None, limit),
            Progress::Visited {
                ring,
                at,
                hold,
                delivered,
                has_backlog,
            } => {
                // On a lossy network, the token can keep coming while clients wait for one frame.
                let is_stuck = |gap: &Gap| has_backlog && gap.delivered == delivered;
                // A gap ends with a new ring, or with a visit after its start that is not stuck.
                let continues = |gap: &Gap| gap.ring == ring && (gap.since >= at || is_stuck(gap));
                if self.0.as_ref().is_some_and(continues) {
                    return None;
                }
                let next = Gap {
                    ring,
                    since: now,
                    delivered,
                    hold,
                    silent: BTreeMap::new(),
                    paused: Duration::ZERO,
                    resumed: Instant::ZERO,
                };
                self.0.replace(next)?.end(now, me, Some(ring), limit)
            }
        }
    }
}

impl Gap {
    /// The event for this gap, if it was long enough to be a stall. It blames this node if that was
    /// paused for at least half of the time, and otherwise the members that did not answer.
    /// `ring`: the ring that makes progress now; `None` if this node is alone.
    fn end(
        self,
        at: Instant,
        me: NodeId,
        ring: Option<RingId>,
        limit: Duration,
    ) -> Option<NodeEvent> {
        let lasted = at.since(self.since);
        if lasted < STALL_MIN + self.hold {
            return None;
        }
        let silent = if self.paused * 2 >= lasted {
            vec![me.get()]
        } else {
            // Any member may be late with its first answer.
            let middle = self.since + lasted / 2;
            let silent = self.silent.iter().filter(|(_, last)| **last >= middle);
            silent.map(|(node, _)| node.get()).collect()
        };
        Some(NodeEvent::DeliveryStalled {
            lasted,
            limit,
            silent,
            has_ring_changed: ring != Some(self.ring),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_visit_of_the_token_ends_no_stall_while_a_frame_is_missing() {
        let me = NodeId::new(1).unwrap();
        for (has_backlog, expected) in [(true, vec![40]), (false, vec![])] {
            let mut watch = StallWatch::default();
            let mut stalls = Vec::new();
            for tenths in 0..=400 {
                let at = Instant::ZERO + Duration::from_millis(100 * tenths);
                let visit = Progress::Visited {
                    ring: RingId {
                        rep: me,
                        nonce: 0,
                        seq: protocol::RingSeq(4),
                    },
                    at,
                    hold: Duration::ZERO,
                    delivered: tenths / 400,
                    has_backlog,
                };
                let event = watch.on_progress(at, me, &visit, Duration::from_secs(60));
                if let Some(NodeEvent::DeliveryStalled { lasted, .. }) = event {
                    stalls.push(lasted.as_secs());
                }
            }
            assert_eq!(stalls, expected);
        }
    }
}
