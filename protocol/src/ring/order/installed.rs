//! The regular configuration that is installed, with its frames.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{receipts::Receipts, sort_queue::SortQueue};
use crate::{
    identity::{Member, NodeId},
    mutant,
    ring::output::Guarantee,
    ring_id::RingId,
    wire::{CommitReport, RegularHead, Seq, Terms},
};

/// The installed configuration. It outlives the states: while a new ring is being formed, this is
/// the *old* ring, whose frames recovery still has to bring to all its members.
#[derive(Debug)]
pub(crate) struct Installed {
    pub(crate) ring: RingId,
    /// Ascending.
    pub(crate) members: Vec<Member>,
    pub(crate) queue: SortQueue,
    /// Highest sequence number known to be assigned, from frames and tokens.
    pub(crate) high_seen: Seq,
    /// Everything up to here was delivered.
    pub(crate) delivered: Seq,
    /// All members hold everything up to here.
    pub(crate) stable: Seq,
    /// All members know that everything up to here is stable.
    pub(crate) known_stable: Seq,
    /// Highest sequence number of a safe frame that this node holds.
    pub(crate) safe_max: Seq,
    /// Highest sequence number of a frame that this node has received from another member.
    pub(crate) foreign_max: Seq,
    pub(crate) receipts: Receipts,
    /// Nodes whose messages this node must deliver even beyond a hole, because another member may
    /// have delivered them after this node had reported that it has everything (Moser et al. 1994,
    /// obligation sets).
    pub(crate) obligations: BTreeSet<NodeId>,
    /// Window size and other terms that its members have agreed on.
    pub(crate) terms: Terms,
}

impl Installed {
    pub(crate) fn new(ring: RingId, members: Vec<Member>, terms: Terms) -> Self {
        Self {
            ring,
            members,
            queue: SortQueue::default(),
            high_seen: Seq(0),
            delivered: Seq(0),
            stable: Seq(0),
            known_stable: Seq(0),
            safe_max: Seq(0),
            foreign_max: Seq(0),
            receipts: Receipts::default(),
            obligations: BTreeSet::new(),
            terms,
        }
    }

    /// Checks what must hold between two inputs, in every state.
    pub(crate) fn check_invariants(&self, me: Member) {
        assert!(self.has_member(me), "a node is a member of its own ring");
        assert!(
            self.delivered <= self.queue.aru(),
            "no frame is delivered before all earlier ones have arrived"
        );
        assert!(
            self.queue.released() <= self.delivered,
            "a frame is kept until it is delivered"
        );
        assert!(
            self.queue.released() <= self.stable,
            "a frame is kept while a member may still request it"
        );
    }

    /// Stores a frame under its sequence number.
    pub(crate) fn insert(&mut self, head: RegularHead, frame: Bytes) {
        if head.guarantee == Guarantee::Safe {
            self.safe_max = self.safe_max.max(head.seq);
        }
        self.queue.insert(head, frame);
    }

    /// Makes this node's frame at `seq` wait for a receipt, if there are other members.
    pub(crate) fn expect_receipt(&mut self, seq: Seq) {
        if self.members.len() > 1 {
            self.receipts.expect(seq);
        }
    }

    /// Whether a safe frame waits until it is stable.
    pub(crate) fn awaits_stability(&self) -> bool {
        self.safe_max > self.stable
    }

    pub(crate) fn has_member(&self, member: Member) -> bool {
        self.members.binary_search(&member).is_ok()
    }

    pub(crate) fn has_node(&self, node: NodeId) -> bool {
        self.members
            .binary_search_by_key(&node, |member| member.node)
            .is_ok()
    }

    /// Adds those of `nodes` that are members to the obligations; the others have sent nothing in
    /// this ring.
    pub(crate) fn oblige(&mut self, nodes: impl Iterator<Item = NodeId>) {
        if mutant!(ObligationsForgotten) {
            return;
        }
        let nodes: Vec<_> = nodes.filter(|&node| self.has_node(node)).collect();
        self.obligations.extend(nodes);
    }

    /// This node's report in the commit token. `terms`: what it offers for the new ring.
    pub(crate) fn report(&self, terms: Terms) -> CommitReport {
        CommitReport {
            terms,
            old_ring: self.ring,
            aru: self.queue.aru(),
            delivered: self.delivered,
            stable: self.stable.min(self.queue.aru()),
            high_seen: self.high_seen.max(self.queue.aru()),
            obligations: self.obligations.iter().copied().collect(),
            held: self.queue.held(),
            more: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::BootId, ring_id::RingSeq};

    #[test]
    fn a_frame_waits_for_a_receipt_only_if_there_are_other_members() {
        let waits = |nodes| {
            let nodes = (1..=nodes).filter_map(NodeId::new);
            let boot = BootId(1);
            let members = Vec::from_iter(nodes.map(|node| Member { node, boot }));
            let ring = RingId {
                seq: RingSeq(4),
                rep: members[0].node,
                nonce: 0,
            };
            let terms = Terms {
                features: Terms::RECEIPTS,
                window: 50,
            };
            let mut installed = Installed::new(ring, members, terms);
            installed.expect_receipt(Seq(1));
            installed.receipts.is_awaited(Seq(1))
        };
        assert!(waits(2));
        assert!(!waits(1));
    }
}
