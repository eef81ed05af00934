//! The largest frame that the path to each peer carries, as measured by the links.

use std::collections::BTreeMap;

use crate::{
    identity::{Member, NodeId},
    links::Destination,
};

/// Path sizes in bytes of a frame. A newly sequenced frame fits the paths to all members of the
/// ring. If a path shrinks later, larger frames are retransmitted in fragments.
#[derive(Debug)]
pub(crate) struct Paths {
    /// The peers that are up. A peer without an entry gets frames of any size.
    peers: BTreeMap<NodeId, usize>,
    /// The smallest path to a member of the installed ring.
    ring: usize,
}

impl Paths {
    pub(crate) fn new() -> Self {
        Self {
            peers: BTreeMap::new(),
            ring: usize::MAX,
        }
    }

    /// Frames of up to this size reach the peer. `None`: the peer is down.
    pub(crate) fn set(&mut self, node: NodeId, frame_bytes: Option<usize>) {
        match frame_bytes {
            Some(frame_bytes) => self.peers.insert(node, frame_bytes),
            None => self.peers.remove(&node),
        };
    }

    /// Recomputes the smallest path of the ring.
    pub(crate) fn measure(&mut self, members: &[Member]) {
        let paths = members
            .iter()
            .filter_map(|member| self.peers.get(&member.node));
        self.ring = paths.copied().min().unwrap_or(usize::MAX);
    }

    /// The largest frame that reaches all members of the installed ring.
    pub(crate) fn ring(&self) -> usize {
        self.ring
    }

    /// The largest frame that reaches the destination.
    pub(crate) fn to(&self, to: Destination) -> usize {
        let path = match to {
            Destination::All => self.peers.values().copied().min(),
            Destination::Node(node) => self.peers.get(&node).copied(),
        };
        path.unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::BootId;

    #[test]
    fn the_smallest_path_to_a_member_counts_for_the_ring_and_any_for_all() {
        let node = |id| NodeId::new(id).unwrap();
        let members = [1, 2, 3].map(|id| Member {
            node: node(id),
            boot: BootId(1),
        });
        let mut paths = Paths::new();
        paths.measure(&members);
        assert_eq!(
            (paths.ring(), paths.to(Destination::All)),
            (usize::MAX, usize::MAX)
        );
        for (id, frame_bytes) in [(2, 8900), (3, 1400), (4, 500)] {
            paths.set(node(id), Some(frame_bytes));
        }
        paths.measure(&members);
        assert_eq!((paths.ring(), paths.to(Destination::All)), (1400, 500));
        assert_eq!(paths.to(Destination::Node(node(2))), 8900);
        paths.set(node(3), None);
        paths.measure(&members);
        assert_eq!(paths.ring(), 8900);
    }
}
