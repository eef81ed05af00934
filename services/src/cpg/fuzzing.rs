//! Entry points for the fuzz targets: ordered messages and joinlists.

use bytes::Bytes;
use ipc::message::cpg::GroupName;
use protocol::NodeId;

use super::{
    joinlist::Staging,
    message::{self, HeadPool},
};

/// Decodes an ordered message and encodes it again. Both must have the same bytes after the topic,
/// but a later version may have appended some.
pub(crate) fn message(bytes: &Bytes) {
    if let Ok(ordered) = message::decode(bytes) {
        let group = GroupName::new(ordered.group).expect("its length was checked");
        let (head, body) = HeadPool::default().encode(ordered.pid, &group, ordered.content);
        let again = [&head[1..], &body].concat();
        assert!(
            bytes[1..].starts_with(&again),
            "all but the topic comes back"
        );
    }
}

/// The joinlists of all nodes in one sync.
#[derive(Debug, Default)]
pub struct Joinlists(Staging);

impl Joinlists {
    /// Adds one part of a node's joinlist.
    pub fn add(&mut self, node: NodeId, part: &[u8]) {
        let _ = self.0.add(node, part);
    }

    /// Number of reported processes, without those of nodes that sent a malformed part.
    #[must_use]
    pub fn processes(&self) -> usize {
        self.0.iter().map(|(_, processes)| processes.count()).sum()
    }
}
