//! The wait for a member whose pause was announced, for example for a live migration.
//!
//! While that member is away, the token cannot come. No other member can replace the token, because
//! the paused one may have sequenced frames with it. So the others postpone the loss of the token,
//! but only while all of them answer each other: a second failure must end the ring as usual.

use std::collections::BTreeMap;

use super::{callee::Callee, schedule};
use crate::{identity::NodeId, ring::common::Common, time::Instant};

/// An announced pause for which the members wait.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AwaitedPause {
    /// The member that is paused.
    pub node: NodeId,
    /// When the wait ends at the latest.
    pub until: Instant,
}

/// One member's view of that wait. It may be the awaited member itself.
#[derive(Debug)]
pub(super) struct AnnouncedPause {
    pub(super) awaited: AwaitedPause,
    /// For each member, the last call to which it has answered that it waits for this node.
    waited: BTreeMap<NodeId, Instant>,
}

impl AnnouncedPause {
    pub(super) fn new(awaited: AwaitedPause) -> Self {
        Self {
            awaited,
            waited: BTreeMap::new(),
        }
    }

    /// Whether the token that has just arrived shows that the other member's pause is over. A
    /// shorter absence than the timeout may have another reason, and the pause may be yet to come.
    pub(super) fn ends_with_visit(&self, common: &Common) -> bool {
        self.awaited.node != common.me.node
            && common.now.since(common.visits.last) > common.settings.absence_max()
    }

    /// `from` has answered the call of that time, and waits for this node.
    pub(super) fn on_awaited_by(&mut self, from: NodeId, called_at: Instant) {
        let waited = self.waited.entry(from).or_default();
        *waited = called_at.max(*waited);
    }

    /// Whether `from` waited for this node before the call of that time.
    pub(super) fn was_awaited_by(&self, from: NodeId, called_at: Instant) -> bool {
        self.waited
            .get(&from)
            .is_some_and(|waited| *waited < called_at)
    }

    /// From when the token timeout counts. `None` while the awaited member is not away.
    pub(super) fn timeout_start(&self, common: &Common, callees: &[Callee]) -> Option<Instant> {
        let node = self.awaited.node;
        if node == common.me.node {
            // After a live migration, this node may run before its network does. If nobody
            // answers, it assumes that, and waits like the others.
            let is_cut_off = callees.iter().all(|callee| is_away(common, callee));
            return is_cut_off.then_some(common.now);
        }
        let paused = callees.iter().find(|callee| callee.member.node == node)?;
        if !is_away(common, paused) {
            return None;
        }
        // If node 3 is paused and node 2 fails, too, the timeout counts from node 2's last answer.
        let others = callees.iter().filter(|callee| callee.member.node != node);
        let all_present = others.map(|callee| last_present(common, callee)).min();
        Some(all_present.unwrap_or(common.now))
    }
}

fn is_away(common: &Common, callee: &Callee) -> bool {
    last_present(common, callee) + schedule::away_after(common) <= common.now
}

/// Between its last two visits the token has passed every member, which is as good as an answer.
fn last_present(common: &Common, callee: &Callee) -> Instant {
    callee.answered().max(common.visits.previous)
}
