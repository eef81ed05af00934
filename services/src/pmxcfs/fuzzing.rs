//! The entry point for the fuzz target.

use protocol::NodeId;

use super::{
    Pmxcfs,
    message::{self, DEMOTED, Message},
};

/// Reads the bytes as a report, as a stored group, and as a message of pmxcfs. A demoted state must
/// differ only in its version.
pub fn pmxcfs_message(bytes: &[u8]) {
    let node = NodeId::new(1).expect("it is not zero");
    Pmxcfs::new(node).handle_report(node, bytes);
    Pmxcfs::new(node).restore(bytes);
    if let Some(Message::State(epoch, mut database)) = Message::decode(bytes) {
        database.version = DEMOTED;
        let demoted = Message::decode(&message::demote(bytes));
        assert_eq!(demoted, Some(Message::State(epoch, database)));
    }
}
