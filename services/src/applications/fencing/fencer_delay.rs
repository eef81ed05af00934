//! The head start that diskless sbd gets over Pacemaker's fencer.
//!
//! With the usual timeouts of 5 s and 10 s, sbd needs all of the time for which the fencer waits.
//! And it starts to count only when its node has formed a ring and elected a controller. So after
//! an eviction, the fencer gets its messages a little late, which delays the start of its wait.
//!
//! Only the fencer is delayed. If the whole view came later, a Pacemaker that is electing its
//! controller or shutting down would stall for so long that sbd resets its healthy node.

use std::time::Duration;

use ipc::message::{ClientId, Event, cpg};
use protocol::Instant;

use crate::node::effect::Effect;

/// Holds back the messages for the local fencer. All its events keep their order.
#[derive(Debug, Default)]
pub(super) struct FencerDelay {
    /// The fencer's connections. Empty unless a delay is running.
    clients: Vec<ClientId>,
    until: Option<Instant>,
    held: Vec<Effect>,
}

impl FencerDelay {
    /// Starts the delay, or extends it after another eviction.
    pub(super) fn start(&mut self, now: Instant, clients: Vec<ClientId>) {
        self.clients.extend(clients);
        self.clients.dedup();
        self.until = Some(now + HEAD_START);
    }

    /// Returns the effect, unless it has to wait.
    pub(super) fn filter(&mut self, effect: Effect) -> Option<Effect> {
        match &effect {
            // The fencer expects an answer from each peer that it knows of. If it still counted the
            // lost one, it could wait 72 s for a peer that has started since, and was never asked.
            // So a group change passes, unless it would overtake a held event. So does the new ring,
            // or each later change would wait behind it.
            Effect::Notify {
                event:
                    Event::Cpg(
                        cpg::Event::ConfigurationChange { .. }
                        | cpg::Event::TotemConfigurationChange { .. },
                    ),
                ..
            } if self.held.is_empty() => Some(effect),
            Effect::Notify { client, .. } if self.clients.contains(client) => {
                self.held.push(effect);
                None
            }
            _ => Some(effect),
        }
    }

    /// Returns the events that have waited, if the delay is over.
    pub(super) fn release(&mut self, now: Instant) -> Vec<Effect> {
        let is_due = self.until.is_some_and(|until| until <= now);
        if is_due || self.held.len() > HELD_MAX {
            return std::mem::take(self).held;
        }
        Vec::new()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.until
    }
}

const HEAD_START: Duration = Duration::from_secs(2);

/// Bounds the memory if some other program floods the group. Each fencer sends only a few messages
/// for a lost node.
const HELD_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use ipc::message::RingId;

    use super::*;

    #[test]
    fn the_new_ring_holds_back_no_later_event() {
        let client = ClientId(1);
        let mut delay = FencerDelay::default();
        delay.start(Instant::ZERO, vec![client]);
        let event = Event::Cpg(cpg::Event::TotemConfigurationChange {
            ring: RingId { nodeid: 1, seq: 9 },
            members: vec![1, 3],
        });
        assert!(delay.filter(Effect::Notify { client, event }).is_some());
    }
}
