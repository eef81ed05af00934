//! The limits of the guarantee under Pacemaker, and the events that prove them.
//!
//! A fault that could have caused a failure excuses nothing. The node's own journal has to show the
//! exempt failure, before the harm.

use std::time::{Duration, SystemTime};

use histories::LimitedExcuse;

use super::{
    Overlap, PacemakerStall,
    journal::{JournalEvent, PacemakerChild, RoundJournal},
};
use crate::{
    NodeNumber,
    production::{Fencing, Setup, Topology},
};

/// Why the guarantee does not cover a round.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Excuse {
    /// The old writer's controller has crashed, and was not back when the others began to fence its
    /// node. Diskless sbd there need not notice that.
    LateController,
    /// The old writer's controller was killed while Pacemaker stopped. Any fencing can then fail.
    KilledDuringStop,
    /// The cluster has not recovered. This never excuses two writers.
    Stall(PacemakerStall),
    /// A node without a fault was lost, after the faults of others had left it without a majority.
    NoMajority,
}

impl LimitedExcuse for Excuse {
    fn per_mille_max(self) -> u64 {
        match self {
            Self::KilledDuringStop => 20,
            Self::LateController | Self::Stall(_) => 50,
            Self::NoMajority => 500,
        }
    }
}

impl RoundJournal {
    pub(super) fn excuse_for_overlap(&self, setup: Setup, overlap: Overlap) -> Option<Excuse> {
        if self.was_killed_during_stop(overlap) {
            return Some(Excuse::KilledDuringStop);
        }
        if setup.fencing != Fencing::DisklessSbd {
            return None;
        }
        self.was_controller_late(setup, overlap)
            .then_some(Excuse::LateController)
    }

    /// Whether the node has logged the known cause of its stall, and then the stall. Otherwise the
    /// daemon is more likely to blame.
    pub(super) fn explains_stall(
        &self,
        setup: Setup,
        node: NodeNumber,
        stall: PacemakerStall,
    ) -> bool {
        let fencing = Vec::from_iter(
            setup
                .nodes()
                .into_iter()
                .map(JournalEvent::FencingRequested),
        );
        let (causes, effect) = match stall {
            PacemakerStall::NotRespawned => (
                vec![JournalEvent::Killed(PacemakerChild::CibManager)],
                JournalEvent::NotRespawning,
            ),
            PacemakerStall::ReleasingDc => (fencing, JournalEvent::ReleasingDc),
            PacemakerStall::FinalizingJoin => (fencing, JournalEvent::DelayingJoin),
        };
        let mut causes = causes.into_iter().flat_map(|it| self.times(node, it));
        causes.any(|cause| self.times(node, effect).any(|it| cause <= it + LOG_SKEW))
    }

    /// Whether the node was without a majority before this time. With `two_node`, it keeps its quorum.
    pub(super) fn had_no_majority(&self, setup: Setup, node: NodeNumber, by: SystemTime) -> bool {
        let has_logged = |event| self.times(node, event).any(|time| time < by);
        has_logged(JournalEvent::QuorumLost)
            || setup.topology == Topology::TwoNode && has_logged(JournalEvent::PeerLost)
    }

    /// When a node's controller was killed, or exited with a child that was. Other exits do not
    /// count, because the daemon can cause them.
    pub(super) fn controller_crashes(&self, node: NodeNumber) -> impl Iterator<Item = SystemTime> {
        use PacemakerChild::{CibManager, Controller, SchedulerOrExecutor};
        let kills = move |child| self.times(node, JournalEvent::Killed(child));
        let follows_kill = move |&exit: &SystemTime| {
            let mut kills = kills(CibManager).chain(kills(SchedulerOrExecutor));
            kills.any(|kill| kill <= exit + LOG_SKEW && exit <= kill + LOG_SKEW)
        };
        let exits = self.times(node, JournalEvent::ControllerFailed);
        kills(Controller).chain(exits.filter(follows_kill))
    }

    /// The others then take the lost controller for one that has finished, or sbd stops watching it.
    fn was_killed_during_stop(&self, overlap: Overlap) -> bool {
        let latest = |event, by| self.times(overlap.old, event).filter(|&it| it <= by).max();
        self.controller_crashes(overlap.old)
            .chain(self.times(overlap.old, JournalEvent::MainKilled))
            .filter(|&kill| overlap.is_preceded_by(kill))
            .any(|kill| {
                latest(JournalEvent::StopBegan, kill) > latest(JournalEvent::StopEnded, kill)
            })
    }

    fn was_controller_late(&self, setup: Setup, overlap: Overlap) -> bool {
        let request = JournalEvent::FencingRequested(overlap.old);
        let is_away_at = |request| {
            self.controller_crashes(overlap.old).any(|crash| {
                let mut joins = self.times(overlap.old, JournalEvent::ControllerJoined);
                overlap.is_preceded_by(crash) && !joins.any(|it| crash < it && it < request)
            })
        };
        let mut requests = setup
            .nodes()
            .into_iter()
            .flat_map(|node| self.times(node, request));
        requests.any(|time| overlap.is_preceded_by(time) && is_away_at(time))
    }
}

/// The lines of one failure can be so far apart, in either order: `pacemakerd` reports its
/// children as it reaps them.
const LOG_SKEW: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
