//! The entry point for the fuzz target.

use protocol::NodeId;

use super::Applications;
use crate::node::sync::SyncService;

/// Reads the bytes as a message of the rules, and each half as a member's parts of a sync.
pub fn application_reports(bytes: &[u8]) {
    let nodes = [1, 2].map(|node| NodeId::new(node).expect("it is not zero"));
    let mut applications = Applications::new(nodes[0]);
    let current = &mut crate::current::Current::new(nodes[0]);
    applications.pmxcfs.handle_message(nodes[1], bytes, current);
    let halves: [&[u8]; 2] = bytes.split_at(bytes.len() / 2).into();
    for (node, part) in nodes.into_iter().zip(halves) {
        applications.stage(SyncService::SelfFencing, node, part, current);
        applications.stage(SyncService::Pmxcfs, node, part, current);
    }
}
