//! The recovery plan: which frames must be recovered, and in which configuration each is delivered.
//! It depends only on the commit token.

use std::collections::BTreeSet;

use super::{installed::Installed, sort_queue::SPAN_MAX};
use crate::{
    identity::{Member, NodeId},
    mutant,
    ring::rules,
    wire::{CommitReport, CommitToken, Seq},
};

/// All members that come from the same old ring read the same reports, so they compute the same
/// plan. Delivery follows the plan and never what a single member happens to hold; so all of them
/// deliver the same messages.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Members of the new ring that come from this node's old ring, ascending: the members of the
    /// transitional configuration.
    pub(crate) transitional: Vec<Member>,
    reports: Vec<CommitReport>,
    /// The highest sequence number that any of them knows of.
    pub(crate) high: Seq,
    /// Everything up to here is stable: one of them knows that, or has delivered it.
    proven: Seq,
    obligations: BTreeSet<NodeId>,
}

impl Plan {
    /// The plan for this node's old ring.
    pub(crate) fn new(installed: &Installed, token: &CommitToken) -> Self {
        let survivors = token.entries.iter().filter_map(|entry| {
            let report = entry
                .report
                .as_ref()
                .filter(|report| report.old_ring == installed.ring)?;
            Some((entry.member, report.clone()))
        });
        let (transitional, reports): (Vec<_>, Vec<_>) = survivors.unzip();
        let most = |of: fn(&CommitReport) -> Seq| reports.iter().map(of).max().unwrap_or_default();
        // What one survivor knows or owes counts for all (Moser et al. 1994, section 4). Otherwise
        // they would deliver different messages in the same configuration.
        let mut proven = most(|report| report.stable.max(report.delivered));
        if mutant!(PlanIgnoresOthers) {
            proven = installed.stable;
        }
        let mut obligations = reports
            .iter()
            .flat_map(|report| &report.obligations)
            .copied()
            .collect();
        if mutant!(ObligationsNotUnited) {
            obligations = installed.obligations.clone();
        }
        // No correct member is further ahead than the queues reach.
        let reach = Seq(installed.queue.released().0.saturating_add(SPAN_MAX));
        Self {
            high: most(|report| report.high_seen).min(reach),
            proven,
            obligations,
            transitional,
            reports,
        }
    }

    /// Whether any member holds the frame at `seq`. If not, the sequence number is a hole, and
    /// stays one even if the frame turns up later.
    pub(crate) fn has(&self, seq: Seq) -> bool {
        self.reports.iter().any(|report| report.holds(seq))
    }

    /// The sequence numbers of frames that this node lacks and another member holds, ascending.
    pub(crate) fn needs<'a>(&'a self, installed: &'a Installed) -> impl Iterator<Item = Seq> + 'a {
        let queue = &installed.queue;
        let mut last = self.high;
        if mutant!(RecoveryBringsFew) {
            last = last.min(Seq(queue.released().0 + 206));
        }
        (queue.aru().0 + 1..=last.0)
            .map(Seq)
            .filter(|&seq| queue.get(seq).is_none() && self.has(seq))
    }

    /// Whether the old regular configuration ends before the frame at `seq`.
    pub(crate) fn ends_regular(&self, seq: Seq, safe: bool) -> bool {
        rules::ends_regular(!self.has(seq), safe, seq, self.proven)
    }

    /// Whether a frame of `sender` is delivered beyond a hole.
    pub(crate) fn delivers_beyond_hole(&self, sender: NodeId) -> bool {
        let survives = self.transitional.iter().any(|member| member.node == sender);
        rules::may_deliver_beyond_hole(survives, self.obligations.contains(&sender))
    }

    /// The nodes whose messages another member may deliver beyond a hole once this node has
    /// reported that it has everything: what [`Self::delivers_beyond_hole`] allows.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.transitional
            .iter()
            .map(|member| member.node)
            .chain(self.obligations.iter().copied())
    }
}
