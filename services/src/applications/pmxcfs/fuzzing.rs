//! The entry point for the fuzz target.

use protocol::NodeId;

use super::Pmxcfs;

/// Reads the bytes as a report on pmxcfs.
pub fn pmxcfs_message(bytes: &[u8]) {
    let node = NodeId::new(1).expect("it is not zero");
    Pmxcfs::new(node).stage(node, bytes);
    Pmxcfs::new(node).handle_message(node, bytes);
}
