//! The log line of a node event. No other code logs these events.

use protocol::{NodeId, RingId};
use services::event::{EventFacts, EventKind as Kind};
use tracing::{Level, error, field::display, info, warn};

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
    // The target and the level of a `tracing` call must be constants.
    macro_rules! log {
        ($target:literal) => {
            match facts.level {
                Level::ERROR => error!(target: $target, event, node, link, ring, cause, suppressed, "{text}"),
                Level::WARN => warn!(target: $target, event, node, link, ring, cause, suppressed, "{text}"),
                _ => info!(target: $target, event, node, link, ring, cause, suppressed, "{text}"),
            }
        };
    }
    // The target decides which `logger_subsys` section applies.
    match facts.kind {
        Kind::PEER_UP
        | Kind::PEER_DOWN
        | Kind::LINK_UP
        | Kind::LINK_DOWN
        | Kind::PATH_MTU
        | Kind::LOSSES
        | Kind::LOSSES_OVER
        | Kind::PEER_POOR
        | Kind::PEER_GOOD
        | Kind::REJECTED
        | Kind::DUPLICATE_NODE
        | Kind::ADDRESS_TAKEN => log!("protocol::links::event"),
        Kind::QUORUM_LOST
        | Kind::QUORUM_MISSING
        | Kind::QUORUM_GAINED
        | Kind::SLOW_TOKEN
        | Kind::DEVICE_LOST
        | Kind::DEVICE_VOTES => log!("services::votequorum::event"),
        Kind::RELOADED | Kind::RELOAD_REFUSED | Kind::KEY_CHANGED => log!("services::cfg::event"),
        Kind::RING | Kind::SELECTIVE_LOSS | Kind::STALLED => log!("protocol::ring::event"),
        Kind::CLIENT_CUT_OFF => log!("ipc::event"),
        _ => log!("corosync::event"),
    }
}
