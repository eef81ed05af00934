//! What a round has cost, and whether it may cost that.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::{Duration, SystemTime},
};

use super::{Excuse, journal::RoundJournal};
use crate::{
    NodeNumber,
    faults::{FaultKind, Round, STAGGER, TimedFault},
    production::{Fencing, Setup, Topology},
};

/// What has happened in a round. Its text form is one line.
#[derive(Clone, Debug, Default)]
pub struct RoundOutcome {
    /// The machine that was the round's node 1.
    pub controller: NodeNumber,
    /// The nodes that were fenced or reset, numbered as in the round. A power loss does not count.
    pub lost: BTreeSet<NodeNumber>,
    /// When each of them first went down.
    pub(super) lost_at: BTreeMap<NodeNumber, SystemTime>,
    /// `Some` if two processes wrote at the same time.
    pub overlap: Option<Overlap>,
    /// Why the cluster needs an administrator.
    pub stuck: Option<String>,
    /// `Some` if it is stuck, and this node's Pacemaker is in one of these states.
    pub stall: Option<(NodeNumber, PacemakerStall)>,
    /// From the writer's last write to the first one of its successor, if it got one.
    pub margin: Option<Duration>,
    /// The sum of the gaps of more than a second in which no node wrote.
    pub downtime: Duration,
    /// Whether there was a new ring, or a node without quorum.
    pub has_new_view: bool,
    /// Whether a resource was stopped or started.
    pub has_resource_action: bool,
    /// Empty if there is nothing to excuse.
    pub(super) journal: RoundJournal,
}

/// The worst that a round has caused, in ascending order of harm.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum FaultCost {
    /// Nothing but a delay of messages.
    Nothing,
    /// A new ring, or a node without quorum.
    Membership,
    /// A resource was stopped.
    Resource,
    /// The node with the fault was fenced or reset.
    ThatNode,
    /// Another node was.
    HealthyNode,
    /// The cluster needs an administrator.
    NoRecovery,
    /// Two processes wrote at the same time.
    TwoWriters,
}

/// Two processes have written at the same time. The nodes are numbered as in the round.
#[derive(Clone, Copy, Debug)]
pub struct Overlap {
    /// The node of the process that should have stopped.
    pub old: NodeNumber,
    /// The node of its successor.
    pub new: NodeNumber,
    /// The test ends it after [`Overlap::LENGTH_MAX`].
    pub length: Duration,
    /// The first write of the old process.
    pub(super) old_since: SystemTime,
    /// The first write of its successor.
    pub(super) began: SystemTime,
}

impl Overlap {
    /// Enough for a node to reset itself when it hears of its own fencing.
    pub const LENGTH_MAX: Duration = Duration::from_secs(5);

    /// Whether only the old process wrote at this time. No other event can have caused the overlap.
    pub(super) fn is_preceded_by(self, time: SystemTime) -> bool {
        (self.old_since..self.began).contains(&time)
    }
}

/// A state that Pacemaker does not leave by itself. `docs/reference/upstream.md` describes each, and
/// how it occurs with corosync.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PacemakerStall {
    /// After a crash of the CIB manager, `pacemakerd` has not respawned all of its children.
    NotRespawned,
    /// The controller has lost an election to a node that it was fencing, and waits for that node.
    ReleasingDc,
    /// The controller has delayed the join of a node that it was fencing, and has not completed it.
    FinalizingJoin,
}

/// A promise that a round has broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Breach {
    /// Two processes wrote at the same time.
    TwoWriters,
    /// A node was fenced or reset, although the faults do not justify that.
    HealthyNodeLost,
    /// The resource is not promoted, or does not run on all nodes.
    NoRecovery,
}

/// The nodes that a round may cost.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum AllowedLoss {
    /// These have a fault, and the others can go on without them.
    Only(BTreeSet<NodeNumber>),
    /// Any nodes, up to this number. For example, neither half of a split can tell which has the fault.
    AtMost(usize),
    /// The nodes without a fault may lose their majority. Each one that is lost must have logged that.
    WithoutMajority,
}

impl RoundOutcome {
    /// Judges the outcome of these faults.
    #[must_use]
    pub fn breaches(&self, setup: Setup, faults: &Round) -> Vec<Breach> {
        let is_loss_allowed = match AllowedLoss::of(setup, faults) {
            AllowedLoss::Only(victims) => self.lost.is_subset(&victims),
            AllowedLoss::AtMost(count) => self.lost.len() <= count,
            AllowedLoss::WithoutMajority => self
                .healthy_losses(faults)
                .all(|(node, time)| self.journal.had_no_majority(setup, node, time)),
        };
        let mut breaches = Vec::new();
        if self.overlap.is_some() && self.excuse_for_overlap(setup).is_none() {
            breaches.push(Breach::TwoWriters);
        }
        if !is_loss_allowed {
            breaches.push(Breach::HealthyNodeLost);
        }
        if self.stuck.is_some() && self.excuse_for_stall(setup).is_none() {
            breaches.push(Breach::NoRecovery);
        }
        breaches
    }

    /// The limits of the guarantee that the round has met.
    #[must_use]
    pub fn excuses(&self, setup: Setup, faults: &Round) -> Vec<Excuse> {
        let lacked_majority = AllowedLoss::of(setup, faults) == AllowedLoss::WithoutMajority
            && self
                .healthy_losses(faults)
                .any(|(node, time)| self.journal.had_no_majority(setup, node, time));
        let excuses = [
            self.excuse_for_overlap(setup),
            self.excuse_for_stall(setup),
            lacked_majority.then_some(Excuse::NoMajority),
        ];
        excuses.into_iter().flatten().collect()
    }

    fn excuse_for_stall(&self, setup: Setup) -> Option<Excuse> {
        let (node, stall) = self.stall?;
        let is_known = self.journal.explains_stall(setup, node, stall);
        is_known.then_some(Excuse::Stall(stall))
    }

    fn excuse_for_overlap(&self, setup: Setup) -> Option<Excuse> {
        self.journal.excuse_for_overlap(setup, self.overlap?)
    }

    /// The nodes that were lost without a fault of their own, and when.
    fn healthy_losses(&self, faults: &Round) -> impl Iterator<Item = (NodeNumber, SystemTime)> {
        let faults = faults.harmful();
        let is_healthy = move |&(node, time): &(NodeNumber, SystemTime)| {
            !faults.0.iter().any(|fault| match fault.kind {
                FaultKind::DeadSwitch | FaultKind::Split => false,
                FaultKind::DcCrash => self.journal.controller_crashes(node).any(|it| it < time),
                _ => fault.node == node,
            })
        };
        let losses = self.lost_at.iter().map(|(&node, &time)| (node, time));
        losses.filter(is_healthy)
    }

    /// What these faults have cost, whether or not that breaks a promise.
    #[must_use]
    pub fn cost(&self, faults: &Round) -> FaultCost {
        // Behind a dead switch, each node is as healthy as the others.
        let is_victim = |&node: &NodeNumber| {
            let hits = |it: &TimedFault| it.node == node && it.kind != FaultKind::DeadSwitch;
            faults.harmful().0.iter().any(hits)
        };
        if self.overlap.is_some() {
            FaultCost::TwoWriters
        } else if self.stuck.is_some() {
            FaultCost::NoRecovery
        } else if !self.lost.iter().all(is_victim) {
            FaultCost::HealthyNode
        } else if !self.lost.is_empty() {
            FaultCost::ThatNode
        } else if self.has_resource_action {
            FaultCost::Resource
        } else if self.has_new_view {
            FaultCost::Membership
        } else {
            FaultCost::Nothing
        }
    }

    /// Two writers are worse than no recovery, and that is worse than any number of lost nodes.
    #[must_use]
    pub fn compare_harm(&self, other: &Self) -> Ordering {
        let harm = |it: &Self| (it.overlap.is_some(), it.stuck.is_some(), it.lost.len());
        harm(self).cmp(&harm(other))
    }
}

impl AllowedLoss {
    pub(super) fn of(setup: Setup, round: &Round) -> Self {
        let round = &round.harmful();
        if is_short_common_pause(setup, round) {
            return Self::Only(BTreeSet::new());
        }
        let faults = || round.0.iter().copied();
        let nodes = setup.node_count();
        if round.0.is_empty() {
            return Self::Only(BTreeSet::new());
        }
        if faults().all(|fault| fault.kind == FaultKind::DcCrash) {
            // Pacemaker may fence a DC that has failed, but the fault must not take one after the other.
            return Self::AtMost(1);
        }
        // Four nodes can be split in several ways, which together leave no half.
        let has_one_split = nodes == 2 || round.0.len() == 1;
        if has_one_split && faults().all(|fault| splits_in_halves(setup, fault)) {
            return Self::AtMost(usize::from(nodes / 2));
        }
        if faults().any(|fault| splits_in_halves(setup, fault)) {
            // Another fault may hit the winner.
            return Self::WithoutMajority;
        }
        let victims: BTreeSet<_> = faults().flat_map(|fault| fault.victims(nodes)).collect();
        if victims.len() <= usize::from(nodes / 2) {
            Self::Only(victims)
        } else {
            Self::WithoutMajority
        }
    }
}

fn splits_in_halves(setup: Setup, fault: TimedFault) -> bool {
    match fault.kind {
        FaultKind::Split => setup.node_count().is_multiple_of(2),
        FaultKind::Cut
        | FaultKind::Mute
        | FaultKind::Deaf
        | FaultKind::Loss(_)
        | FaultKind::DeadSwitch => setup.topology == Topology::TwoNode,
        _ => false,
    }
}

/// Whether all nodes pause together, and resume soon after each other and in time for sbd.
fn is_short_common_pause(setup: Setup, round: &Round) -> bool {
    let faults = || round.0.iter();
    let is_common = faults().all(|it| it.kind == FaultKind::Freeze && it.start.is_zero())
        && faults().map(|it| it.node).eq(setup.nodes());
    let first = faults().map(|it| it.length).min().unwrap_or_default();
    let last = faults().map(|it| it.length).max().unwrap_or_default();
    let is_in_time = setup.fencing == Fencing::Power || last + SBD_CHECKS <= setup.watchdog();
    is_common && last <= first + STAGGER && is_in_time
}

impl fmt::Display for RoundOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DC node{}, lost {:?}", self.controller, self.lost)?;
        write!(f, ", down {:.1} s", self.downtime.as_secs_f64())?;
        if let Some(margin) = self.margin {
            write!(f, ", margin {:.1} s", margin.as_secs_f64())?;
        }
        if let Some(Overlap {
            old, new, length, ..
        }) = self.overlap
        {
            write!(f, ", nodes {old} and {new} wrote for {length:.1?}")?;
        }
        if let Some(reason) = &self.stuck {
            write!(f, ", {reason}")?;
        }
        Ok(())
    }
}

/// sbd works in steps of a second. It has fed its watchdog up to one step before a pause. Afterwards
/// it needs one to ask the daemon, and one to feed it again.
const SBD_CHECKS: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::production::search::ClusterKind;

    fn setup(cluster: &str) -> Setup {
        cluster.parse::<ClusterKind>().unwrap().setup()
    }

    #[test]
    fn a_round_may_cost_only_the_nodes_that_its_faults_justify() {
        let pause = "freeze:1:9:0 freeze:2:10:0 freeze:3:12:0";
        for (cluster, faults, lost, is_allowed) in [
            ("sbd three", "cut:1:9:0", &[1][..], true),
            ("sbd three", "cut:1:9:0 crash:1:2:1", &[2], false),
            ("sbd three", "cut:1:9:0 crash:3:2:1", &[1, 3], true),
            ("sbd three", "cut:1:9:0 crash:3:2:1", &[1, 2, 3], false),
            ("sbd arbiter", "state:2:9:0 cut:1:9:0", &[2], false),
            ("sbd arbiter", "slow:2:9:0", &[2], false),
            ("sbd five", "cut:1:9:0 crash:3:2:1", &[2], false),
            ("sbd three", "controld:2:0:0", &[1], false),
            ("sbd three", "dc:1:20:0", &[1, 2], false),
            ("sbd arbiter", "cut:1:9:0", &[2], false),
            ("sbd four arbiter", "split:1:9:0", &[3, 4], true),
            ("sbd four arbiter", "split:1:9:0", &[1, 3, 4], false),
            ("sbd four arbiter", "cut:1:9:0 crash:3:2:1", &[2], false),
            ("power two", "cut:1:9:0", &[2], true),
            ("power two", "cut:1:9:0", &[1, 2], false),
            ("power two", "stall:1:9:0", &[2], false),
            ("sbd three", pause, &[3], false),
            ("migrated sbd three", pause, &[3], true),
        ] {
            let outcome = RoundOutcome {
                lost: lost.iter().copied().collect(),
                lost_at: lost
                    .iter()
                    .map(|&it| (it, SystemTime::UNIX_EPOCH))
                    .collect(),
                ..RoundOutcome::default()
            };
            let breaches = outcome.breaches(setup(cluster), &faults.parse().unwrap());
            assert_eq!(breaches.is_empty(), is_allowed, "{cluster} {faults}");
        }
    }
}
