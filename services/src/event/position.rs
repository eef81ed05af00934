//! The position of an event in the total order.

use api::{Event, NodeEvent, milliseconds};
use protocol::{Instant, RingId};

/// Where and when an event happened, and its position in the total order.
///
/// All members of a ring deliver the same messages in the same order, so this orders the events of
/// different nodes in one ring regardless of their clocks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EventPosition {
    /// The node.
    pub node: u32,
    /// The boot id of its incarnation.
    pub run: u64,
    /// The time by its clock.
    pub at: Instant,
    /// The last ring that was installed; `None` before the first one.
    pub ring: Option<RingId>,
    /// The number of messages that were delivered in this ring before the event.
    pub message: u64,
}

impl EventPosition {
    /// The row of the history for an event at this position. `time_ms` is Unix time.
    pub fn row(self, event: &NodeEvent, time_ms: u64) -> Event {
        Event {
            time_ms,
            node: self.node,
            run: self.run,
            monotonic_ms: milliseconds(self.at.since(Instant::ZERO)),
            ring: self.ring.as_ref().map(client_ring),
            message: self.message,
            what: event.clone(),
            is_warning: event.is_warning(),
            text: event.to_string(),
        }
    }
}

/// A ring id as clients see it.
pub(crate) fn client_ring(ring: &RingId) -> api::RingId {
    api::RingId {
        nodeid: ring.rep.get(),
        seq: ring.seq.0,
    }
}
