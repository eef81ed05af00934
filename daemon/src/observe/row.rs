//! A row of the history: one event as a line of JSON. `corosyncctl history` reads these names.
//!
//! If earlier events are missing from what a client or another node receives, a row of the kind `cut` comes first. It is
//! not an event, and has the time of the next row.

use std::time::Duration;

use protocol::NodeId;
use serde::Serialize;
use services::event::{EventFacts, EventPosition};

#[derive(Default, Serialize)]
struct Row<'a> {
    /// Unix time in milliseconds. It comes first, so that the history can read it without parsing the row.
    time: u64,
    /// The node that reported it.
    on: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    ring: Option<String>,
    message: u64,
    kind: &'a str,
    #[serde(skip_serializing_if = "is_false")]
    warning: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    members: Vec<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lasted_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_moved_ms: Option<i64>,
    text: &'a str,
}

fn is_false(value: &bool) -> bool {
    !value
}

/// The row with its line feed. `time` is Unix time.
pub(super) fn row(on: NodeId, time: Duration, position: EventPosition, facts: &EventFacts) -> String {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect();
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let row = Row {
        time: milliseconds(time),
        on: on.get(),
        ring: position.ring.map(|ring| ring.to_string()),
        message: position.message,
        kind: facts.kind.name,
        warning: facts.is_warning,
        nodes: numbers(&facts.nodes),
        link: facts.link.map(|link| link.get()),
        cause: facts.cause,
        members: numbers(&facts.members),
        lasted_ms: facts.lasted.map(milliseconds),
        clock_moved_ms: facts.clock_moved_ms,
        text: &facts.text,
    };
    row.line()
}

/// The row of the kind `cut`. `time` is that of the next row, as Unix time in milliseconds.
pub(super) fn row_of_cut(on: NodeId, time: u64) -> String {
    let text = "earlier events are omitted because there are too many";
    Row { time, on: on.get(), kind: "cut", text, ..Row::default() }.line()
}

impl Row<'_> {
    fn line(&self) -> String {
        // Serialising numbers and strings cannot fail.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

#[cfg(test)]
mod tests {
    use protocol::links::DownCause;
    use services::event::NodeEvent;

    use super::*;

    #[test]
    fn a_row_has_what_the_event_has_and_begins_with_the_time() {
        let node = |number| NodeId::new(number).expect("not zero");
        let event = NodeEvent::PeerDown { node: node(3), cause: DownCause::Silent };
        let row =
            row(node(1), Duration::from_millis(1_700_000_000_123), EventPosition::default(), &event.facts());
        assert_eq!(
            row,
            "{\"time\":1700000000123,\"on\":1,\"message\":0,\"kind\":\"peer_down\",\"nodes\":[3],\"cause\":\"silent\",\
             \"text\":\"node 3 is unreachable: no packets arrive from it\"}\n"
        );
    }
}
