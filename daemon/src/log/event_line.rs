//! The log line of a node event. No other code logs these events.

use protocol::RingId;
use services::event::{EventFacts, EventKind as Kind};
use tracing::{Level, error, field::display, info, warn};

/// Logs an event. The journal derives `MESSAGE_ID` from the field `event`.
///
/// `suppressed` counts the events of this kind that a rate limit has kept out of the log.
pub(crate) fn log_event(facts: &EventFacts, ring: Option<RingId>, suppressed: u64) {
    let nodes: Vec<String> = facts.nodes.iter().map(u32::to_string).collect();
    let node = (!nodes.is_empty()).then(|| display(nodes.join(",")));
    let (event, link) = (display(facts.kind), facts.link.map(display));
    let (ring, cause) = (ring.map(display), facts.cause.map(display));
    let name = (!facts.names.is_empty()).then(|| display(facts.names.join(",")));
    let suppressed = (suppressed > 0).then_some(suppressed);
    let text = facts
        .notes
        .iter()
        .fold(facts.text.clone(), |text, note| text + "; " + note);
    // The target and the level of a `tracing` call must be constants.
    macro_rules! log {
        ($target:literal) => {
            match facts.level {
                Level::ERROR => error!(target: $target, event, node, link, ring, cause, name, suppressed, "{text}"),
                Level::WARN => warn!(target: $target, event, node, link, ring, cause, name, suppressed, "{text}"),
                _ => info!(target: $target, event, node, link, ring, cause, name, suppressed, "{text}"),
            }
        };
    }
    // The target decides which `logger_subsys` section applies.
    match facts.kind {
        Kind::PeerUp
        | Kind::PeerDown
        | Kind::LinkUp
        | Kind::LinkDown
        | Kind::PathMtu
        | Kind::Losses
        | Kind::LossesOver
        | Kind::PeerPoor
        | Kind::PeerGood
        | Kind::Rejected
        | Kind::DuplicateNode
        | Kind::AddressTaken => log!("protocol::links::event"),
        Kind::QuorumLost
        | Kind::QuorumMissing
        | Kind::QuorumGained
        | Kind::SlowToken
        | Kind::ArbiterLost
        | Kind::ArbiterAnswers
        | Kind::DeviceLost
        | Kind::DeviceVotes => log!("services::votequorum::event"),
        Kind::Reloaded | Kind::ReloadRefused | Kind::KeyChanged => log!("services::cfg::event"),
        Kind::Ring | Kind::SelectiveLoss | Kind::Stalled => log!("protocol::ring::event"),
        Kind::ClientCutOff => log!("ipc::event"),
        _ => log!("corosync::event"),
    }
}
