//! Checks progress: no node stays quorate while messages wait and it delivers nothing. In a cluster
//! without quorum, the same holds for a node whose ring stays installed.

use std::time::Duration;

use protocol::{Instant, ring::TraceEvent, wire::Seq};

use super::World;

/// The deliveries of one node.
#[derive(Debug, Default)]
pub(super) struct NodeProgress {
    /// The highest sequence number in a token of its ring, and the last one that it has delivered.
    sequenced: Seq,
    delivered: Seq,
    /// Since when it has had to deliver, and has not.
    since: Option<Instant>,
}

impl NodeProgress {
    pub(super) fn note(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::TokenVisited { seq, .. } => self.sequenced = *seq,
            TraceEvent::Delivered { seq, .. } => (self.delivered, self.since) = (*seq, None),
            TraceEvent::Configured(_) => (self.sequenced, self.delivered) = (Seq(0), Seq(0)),
            _ => {}
        }
    }
}

impl World {
    /// Each fault may cost a change of membership, so the time counts from `last_fault` at the
    /// earliest.
    pub(super) fn check_progress(&mut self, last_fault: Instant) {
        for index in 0..self.nodes.len() {
            let (duty, now) = (self.duty(index), self.now);
            let progress = self.progress.entry(index).or_default();
            let Some((_, bound)) =
                duty.filter(|(is_queued, _)| *is_queued || progress.delivered < progress.sequenced)
            else {
                progress.since = None;
                continue;
            };
            let lasts = now.since(last_fault.max(*progress.since.get_or_insert(now)));
            if lasts > bound {
                progress.since = None;
                let name = &self.nodes[index].identity.name;
                self.note(
                    "progress",
                    Err(format!(
                        "messages wait, and {name} has delivered nothing for {lasts:?}"
                    )),
                );
            }
        }
    }

    /// If clients rely on the node to deliver: whether messages are queued there, and how long a
    /// delivery may take. That is twice the failure timeout, and a change of membership.
    fn duty(&self, index: usize) -> Option<(bool, Duration)> {
        let node = &self.nodes[index];
        let ring = node
            .executive
            .as_ref()
            .filter(|_| node.is_up())?
            .inspect()
            .ring();
        let is_in_service = match self.options.quorum {
            Some(_) => self.quorate_in(index).is_some(),
            None => ring.is_operational(),
        };
        // The commit token waits for the disk of one member after the other, at each for a quarter
        // of the token timeout at most.
        let disks = self.options.disk.end.min(ring.token_timeout() / 4) * self.nodes.len() as u32;
        let bound = ring.token_timeout().max(self.options.timing.peer_timeout) * 2
            + self.change_max()
            + disks;
        (is_in_service && !ring.awaits_queue()).then_some((ring.queued_bytes() > 0, bound))
    }
}
