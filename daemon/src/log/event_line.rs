//! The log line of a node event. No other code logs these events.

use protocol::{NodeId, RingId};
use services::event::EventFacts;
use tracing::{Level, error, field::display, info, warn};

/// The component that the lines are attributed to.
const TARGET: &str = concat!(env!("CARGO_BIN_NAME"), "::event");

/// Logs an event. The journal derives `MESSAGE_ID` from the field `event`.
///
/// `suppressed` counts the events of this kind that a rate limit has kept out of the log.
pub(crate) fn log_event(facts: &EventFacts, ring: Option<RingId>, suppressed: u64) {
    let nodes: Vec<String> = facts.nodes.iter().map(NodeId::to_string).collect();
    let node = (!nodes.is_empty()).then(|| display(nodes.join(",")));
    let (event, link) = (display(facts.kind.name), facts.link.map(display));
    let (ring, cause) = (ring.map(display), facts.cause.map(display));
    let suppressed = (suppressed > 0).then_some(suppressed);
    let text = facts.notes.iter().fold(facts.text.clone(), |text, note| text + "; " + note);
    // The level of a `tracing` call must be a constant.
    match facts.level {
        Level::ERROR => error!(target: TARGET, event, node, link, ring, cause, suppressed, "{text}"),
        Level::WARN => warn!(target: TARGET, event, node, link, ring, cause, suppressed, "{text}"),
        _ => info!(target: TARGET, event, node, link, ring, cause, suppressed, "{text}"),
    }
}
