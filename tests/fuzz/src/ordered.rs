//! The messages that the services of different nodes exchange through the ring.

use bytes::Bytes;
use protocol::NodeId;
use services::fuzzing::{
    Joinlists, application_reports, cfg_message, change_message, cpg_message, evs_message,
    query_message, sessions, sync_message, votes,
};

use crate::input::Input;

/// Decodes the same bytes as each kind of message.
pub fn run(bytes: &[u8]) {
    let message = Bytes::copy_from_slice(bytes);
    cfg_message(&message);
    change_message(&message);
    cpg_message(&message);
    application_reports(&message);
    evs_message(&message);
    query_message(&message);
    sync_message(&message);

    let mut steps = Input(bytes);
    sessions(std::iter::from_fn(|| {
        (!steps.is_empty()).then(|| steps.chunk())
    }));

    let mut halves = Input(bytes);
    let vote_report = halves.chunk();
    votes(vote_report, bytes);
    votes(bytes, halves.chunk());

    let mut input = Input(bytes);
    let mut staging = Joinlists::default();
    staging.add(node(0), bytes);
    while !input.is_empty() {
        let from = input.u8() % 3;
        staging.add(node(from), input.chunk());
    }
    assert!(
        staging.processes() <= bytes.len(),
        "each takes at least four bytes, twice at most"
    );
}

fn node(number: u8) -> NodeId {
    NodeId::new(u32::from(number) + 1).expect("not zero")
}
