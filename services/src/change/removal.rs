//! Removes running members (`corosyncctl node remove`).
//!
//! The members that stay install the new file at once, but apply it only when a member that it
//! lacks has lost its vote and left. That takes a second round, a plain reload.

use std::collections::BTreeSet;

use protocol::{Member, NodeId, mutant};
use tracing::warn;

use super::vote_facts::VoteFacts;
use crate::node::{
    effect::{Effect, FileRequest},
    outbox::{Action, Outbox},
};

/// Both sides of a removal.
#[derive(Debug, Default)]
pub(super) struct Removal {
    /// It stays until a list is applied: the reload may be refused, or its sender may be lost.
    postponed: Option<PostponedList>,
    /// This node has requested that reload since the ring or a member's report last changed.
    has_requested: bool,
    /// This node was removed, and is leaving.
    is_retired: bool,
}

/// A node list that is accepted, and not applied yet.
#[derive(Debug)]
struct PostponedList {
    /// The members that it lacks.
    leaving: BTreeSet<NodeId>,
    /// The other members that have been in the ring ever since. The lowest requests the reload.
    staying: BTreeSet<NodeId>,
}

impl Removal {
    /// The `members` have accepted a node list that lacks some of them.
    pub(super) fn postpone(&mut self, leaving: BTreeSet<NodeId>, members: &[NodeId]) {
        let staying = members.iter().filter(|node| !leaving.contains(node));
        let staying = staying.copied().collect();
        self.postponed = Some(PostponedList { leaving, staying });
    }

    /// The nodes that a postponed list waits for.
    pub(super) fn leaving(&self) -> impl Iterator<Item = &NodeId> {
        self.postponed.iter().flat_map(|list| &list.leaving)
    }

    pub(super) fn on_applied(&mut self) {
        self.postponed = None;
    }

    /// A ring begins. A member that is no survivor may have restarted, and forgotten the list.
    pub(super) fn on_ring(&mut self, survivors: &[Member]) {
        self.has_requested = false;
        if let Some(PostponedList { staying, .. }) = &mut self.postponed {
            staying.retain(|node| survivors.iter().any(|member| member.node == *node));
        }
    }

    /// A member that has refused the reload because its disk was full may have the file now.
    pub(super) fn on_report(&mut self) {
        if mutant!(PostponedListGivenUp) {
            return;
        }
        self.has_requested = false;
    }

    /// Whether this node must now request the reload that applies the list.
    pub(super) fn poll_reload(
        &mut self,
        me: NodeId,
        members: &[NodeId],
        votes: &VoteFacts<'_>,
    ) -> bool {
        let Some(list) = &self.postponed else {
            return false;
        };
        // A node counts as gone only without its vote, because quorum may need it until then.
        let has_left = |node| !members.contains(node) && !votes.voters.contains(node);
        let is_due = !self.has_requested
            && list.staying.first() == Some(&me)
            && list.leaving.iter().any(has_left);
        self.has_requested |= is_due;
        is_due
    }

    /// This node's own removal is final: it leaves for good.
    pub(super) fn retire(&mut self, out: &mut Outbox) {
        if !self.is_retired {
            warn!("this node is removed from the cluster: leaving");
            self.is_retired = true;
            out.effect(Effect::File(FileRequest::Retire));
            out.push(Action::Leave);
        }
    }

    pub(super) fn check_invariants(&self) {
        if let Some(list) = &self.postponed {
            assert!(!list.leaving.is_empty(), "a list waits for some member");
            assert!(list.leaving.is_disjoint(&list.staying));
        }
    }
}
