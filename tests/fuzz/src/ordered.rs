//! The messages that the services of different nodes exchange through the ring.

use bytes::Bytes;
use protocol::NodeId;
use services::fuzzing::{
    Joinlists, cfg_message, cpg_message, evs_message, history_message, sync_message, votes,
};

use crate::input::Input;

/// Decodes the same octets as each kind of message.
pub fn run(octets: &[u8]) {
    let message = Bytes::copy_from_slice(octets);
    cfg_message(&message);
    cpg_message(&message);
    evs_message(&message);
    history_message(&message);
    sync_message(&message);

    let mut halves = Input(octets);
    let ballot = halves.chunk();
    votes(ballot, octets);
    votes(octets, halves.chunk());

    let mut input = Input(octets);
    let mut staging = Joinlists::default();
    staging.add(node(0), octets);
    while !input.is_empty() {
        let from = input.u8() % 3;
        staging.add(node(from), input.chunk());
    }
    assert!(staging.processes() <= octets.len(), "each takes at least four octets, twice at most");
}

fn node(number: u8) -> NodeId {
    NodeId::new(u32::from(number) + 1).expect("not zero")
}
