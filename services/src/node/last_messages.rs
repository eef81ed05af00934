//! The last messages of a ring, which wait until clients know whether they still have quorum.
//!
//! A client takes the delivery of its own message for an acknowledgement. While a ring runs, that
//! delivery waits until all members have the message. When the ring ends, it delivers the rest
//! without such a proof: if gamma was cut off, alpha and beta may never get gamma's last message.
//! So gamma's clients must hear "not quorate" before they get it back.

use ipc::message::{ClientId, Event, evs};

use super::outbox::Outbox;

/// Holds back the events of cpg and evs, in their order. They are bounded by the ring's window,
/// because the next ring takes no client's message before its sync has released them.
#[derive(Debug, Default)]
pub(crate) struct LastMessages {
    /// `None` while events pass.
    held: Option<Vec<(ClientId, Event)>>,
}

impl LastMessages {
    /// A ring has ended, and clients were last told "quorate".
    pub(crate) fn hold(&mut self) {
        self.held.get_or_insert_default();
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    pub(crate) fn has_events(&self) -> bool {
        self.held.as_ref().is_some_and(|held| !held.is_empty())
    }

    /// Returns the event, unless it has to wait.
    pub(crate) fn filter(&mut self, client: ClientId, event: Event) -> Option<Event> {
        let Some(held) = &mut self.held else {
            return Some(event);
        };
        // A configuration acknowledges nothing, so it waits only to keep its place in the order.
        if held.is_empty() && matches!(event, Event::Evs(evs::Event::Configuration(_))) {
            return Some(event);
        }
        held.push((client, event));
        None
    }

    /// Clients have kept quorum in the next view, or have been told of its loss.
    pub(crate) fn release(&mut self, out: &mut Outbox) {
        for (client, event) in self.held.take().unwrap_or_default() {
            out.notify(client, event);
        }
    }
}
