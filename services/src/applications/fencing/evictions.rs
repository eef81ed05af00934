//! Which nodes were evicted under diskless sbd, where fencing is only a wait.
//!
//! When a side with quorum loses a node, Pacemaker waits for `stonith-watchdog-timeout`, and then
//! starts that node's resources elsewhere. Nothing cancels the wait. It relies on sbd having reset
//! the node, but sbd stops counting as soon as the node has quorum again. So:
//!
//! > Once a side with quorum has gone on without a node, the Pacemaker that ran there never has
//! > quorum again, and no other Pacemaker sees it return, while one that has seen that runs.
//!
//! In the sync of a new ring, each node with Pacemaker and diskless sbd reports its [`Standing`].
//! All members find the evicted nodes from the same reports. Those leave and exit, so that sbd
//! resets them. The others do not complete the sync, so their clients never hear of that ring.
//!
//! Decision 0027 has the worst cases.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use protocol::{Member, NodeId, RingSeq, mutant};

use crate::node::view::{QuorumView, View};

/// One node's part in that rule.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    /// The last view with quorum, in which Pacemaker may have started resources. A view without
    /// quorum clears it if no Pacemaker runs: one that starts then has started no resource.
    quorate_view: Option<View>,
    /// The members of that view are what was left of the one before. Of two halves, only one can say so.
    is_remainder: bool,
    /// The reports of the present sync.
    standings: BTreeMap<NodeId, Standing>,
}

/// When a node last had quorum, and with whom.
///
/// On the wire, `ring` has 8 bytes. Each list is a count of one byte, and 4 bytes for each node.
#[derive(Debug, Eq, PartialEq)]
struct Standing {
    /// The ring of its last view with quorum.
    ring: RingSeq,
    /// The members of that view.
    view: Vec<u32>,
    /// Those that have stayed with it, if they still have quorum; otherwise empty. Any other node
    /// would be reported to its Pacemaker as having left and joined.
    quorate_side: Vec<u32>,
}

impl Evictions {
    /// Clients have been told this view.
    pub(super) fn handle_view(&mut self, view: &QuorumView, has_pacemaker: bool) {
        if view.is_quorate {
            let members = &view.view.members;
            let old = self.quorate_view.as_ref().map(|it| &it.members);
            if old != Some(members) {
                self.is_remainder =
                    old.is_some_and(|old| members.iter().all(|it| old.contains(it)));
            }
            self.quorate_view = Some(view.view.clone());
        } else if !has_pacemaker {
            self.quorate_view = None;
        }
    }

    /// Whether these nodes have gone on together when the others were lost.
    pub(super) fn is_remainder(&self, members: impl Iterator<Item = u32>) -> bool {
        if mutant!(SurvivorRefusesVote) {
            return false;
        }
        let view = self.quorate_view.as_ref();
        self.is_remainder && view.is_some_and(|it| it.members.iter().copied().eq(members))
    }

    pub(super) fn has_had_quorum(&self) -> bool {
        self.quorate_view.is_some()
    }

    pub(super) fn begin_sync(&mut self) {
        self.standings.clear();
    }

    /// This node's part of a sync. `quorate_side`: the members that have stayed with it, if they
    /// still have quorum.
    pub(super) fn report(&self, quorate_side: Option<&[Member]>) -> Option<Bytes> {
        let view = self.quorate_view.as_ref()?;
        let standing = Standing {
            ring: view.ring?.seq,
            view: view.members.to_vec(),
            quorate_side: quorate_side
                .unwrap_or_default()
                .iter()
                .map(|member| member.node.get())
                .collect(),
        };
        Some(standing.encode())
    }

    /// Takes a member's part of the sync. Returns the members that it shows to be evicted.
    pub(super) fn stage(&mut self, sender: NodeId, data: &[u8]) -> Vec<NodeId> {
        let Some(new) = Standing::decode(data) else {
            return Vec::new();
        };
        let mut evicted = Vec::new();
        for (&node, known) in &self.standings {
            if new.has_evicted(node, known) {
                evicted.push(node);
            } else if known.has_evicted(sender, &new) {
                evicted.push(sender);
            }
        }
        self.standings.insert(sender, new);
        evicted
    }

    /// Whether quorum for a ring of these members would evict a node.
    pub(super) fn would_evict(&self, members: &[Member]) -> bool {
        let is_absent = |node: &u32| members.iter().all(|member| member.node.get() != *node);
        // Only the latest view with quorum counts. Nodes that it lacks were evicted before.
        let latest = self.standings.values().max_by_key(|standing| standing.ring);
        latest.is_some_and(|standing| standing.view.iter().any(is_absent))
    }
}

impl Standing {
    /// Whether this side has gone on with quorum without `node`, whose report is `other`. It is
    /// ahead if it had quorum in a later ring, or has kept the quorum that `node` has lost.
    /// After a dead switch, all nodes have lost quorum in the same view. Then none is ahead of
    /// another, and all merge.
    fn has_evicted(&self, node: NodeId, other: &Self) -> bool {
        let is_ahead = (self.ring, self.is_quorate()) > (other.ring, other.is_quorate());
        let side = if self.is_quorate() {
            &self.quorate_side
        } else {
            &self.view
        };
        is_ahead && !side.contains(&node.get())
    }

    fn is_quorate(&self) -> bool {
        !self.quorate_side.is_empty()
    }

    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64(self.ring.0);
        for nodes in [&self.view, &self.quorate_side] {
            out.put_u8(u8::try_from(nodes.len()).expect("a ring has at most 128 members"));
            for &node in nodes {
                out.put_u32(node);
            }
        }
        out.freeze()
    }

    /// A later release may append fields.
    fn decode(mut data: &[u8]) -> Option<Self> {
        let ring = RingSeq(data.try_get_u64().ok()?);
        let mut nodes = || -> Option<Vec<u32>> {
            let count = data.try_get_u8().ok()?;
            (0..count).map(|_| data.try_get_u32().ok()).collect()
        };
        Some(Self {
            ring,
            view: nodes()?,
            quorate_side: nodes()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standing_has_its_documented_layout_and_that_of_earlier_releases() {
        let bytes = [
            0, 0, 0, 0, 0, 0, 1, 4, 2, 0, 0, 0, 1, 0, 0, 0, 3, 1, 0, 0, 0, 3,
        ];
        let standing = Standing {
            ring: RingSeq(260),
            view: vec![1, 3],
            quorate_side: vec![3],
        };
        assert_eq!(standing.encode(), &bytes[..]);
        assert_eq!(Standing::decode(&bytes), Some(standing));
        assert!((0..bytes.len()).all(|length| Standing::decode(&bytes[..length]).is_none()));
        samples::check_bytes("wire/self-fencing-sync", &[], [bytes], |sample| {
            Some(Standing::decode(sample)?.encode().to_vec())
        });
    }
}
