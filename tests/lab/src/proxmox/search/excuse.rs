//! The limits of the guarantee that no acknowledged write is lost.
//!
//! Each excuse needs its events: the group in which the write was acknowledged, from the journal of
//! its node, and the faults at the times at which they really struck.

use std::{collections::BTreeSet, time::Duration};

use histories::LimitedExcuse;

use super::groups::GroupLog;
use crate::{
    NodeNumber,
    faults::{FaultKind, FaultSpan},
    proxmox::writes::AcknowledgedWrite,
};

/// Why the guarantee does not cover a write.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Excuse {
    /// The writer failed, and a quorum of the others had not stored the write: at least one member
    /// of its group crashed or hung while it was sent, and the rest were away.
    NeverStored,
}

impl LimitedExcuse for Excuse {
    fn per_mille_max(self) -> u64 {
        match self {
            Self::NeverStored => 100,
        }
    }
}

/// What happened in one round.
pub(super) struct RoundHistory {
    pub(super) nodes: NodeNumber,
    pub(super) groups: GroupLog,
    pub(super) start_ns: u64,
    pub(super) faults: Vec<FaultSpan>,
    /// In the order of their acknowledgements.
    pub(super) writes: Vec<AcknowledgedWrite>,
}

impl RoundHistory {
    pub(super) fn excuse(&self, lost: &AcknowledgedWrite) -> Option<Excuse> {
        self.was_never_stored(lost).then_some(Excuse::NeverStored)
    }

    /// The halves that have acknowledged a write while their group was not changing.
    pub(super) fn writing_halves(&self) -> BTreeSet<Vec<NodeNumber>> {
        let only_half = |write| match Vec::from_iter(self.groups_of(write))[..] {
            [group] if 2 * group.len() == usize::from(self.nodes) => {
                Some(group.iter().copied().collect())
            }
            _ => None,
        };
        self.writes.iter().filter_map(only_half).collect()
    }

    /// The sum of the gaps in which no node wrote.
    pub(super) fn downtime(&self) -> Duration {
        let ends = self
            .writes
            .iter()
            .map(|write| write.end_ns.max(self.start_ns));
        let gaps = ends.clone().zip(ends.skip(1)).map(|(one, next)| next - one);
        Duration::from_nanos(gaps.filter(|&gap| gap > GAP_MAX_NS).sum())
    }

    /// Whether a write that was kept lies between two lost ones of another node. Both sides have
    /// then written at the same time, and nothing excuses that.
    pub(super) fn shows_split_brain(&self, lost: &[AcknowledgedWrite]) -> bool {
        // Of two grants of one lock, the history does not show which was kept.
        let lost: Vec<_> = lost.iter().filter(|write| !write.is_lock()).collect();
        let mut kept = self
            .writes
            .iter()
            .filter(|write| !write.is_lock() && !lost.contains(write));
        kept.any(|kept| {
            let mut others = lost.iter().filter(|it| it.node != kept.node);
            others.clone().any(|it| it.end_ns < kept.start_ns)
                && others.any(|it| it.start_ns > kept.end_ns)
        })
    }

    fn was_never_stored(&self, lost: &AcknowledgedWrite) -> bool {
        let own_faults = self.faults_of(lost.node);
        let own_faults = own_faults.filter(|span| span.end_ns > lost.start_ns);
        let Some(failed_ns) = own_faults.map(|span| span.start_ns).min() else {
            return false;
        };
        let mut interrupted = 0;
        let mut away = 0;
        for node in (1..=self.nodes).filter(|&node| node != lost.node) {
            // A node that has written beside the writer again has got its database.
            let has_caught_up = self.writes.iter().any(|it| {
                it.node == node && lost.end_ns < it.start_ns && it.end_ns + MARGIN_NS < failed_ns
            });
            if has_caught_up {
                continue;
            }
            let is_member = |group: &BTreeSet<NodeNumber>| group.contains(&node);
            if self.groups_of(lost).any(is_member)
                && self.faults_of(node).any(|span| interrupts(span, lost))
            {
                interrupted += 1;
            } else if !self.groups_of(lost).all(is_member) {
                away += 1;
            }
        }
        // An even cluster has a device, with which half of the nodes have quorum.
        let quorum = self.nodes.div_ceil(2);
        interrupted > 0 && interrupted + away >= quorum
    }

    fn groups_of(&self, write: &AcknowledgedWrite) -> impl Iterator<Item = &BTreeSet<NodeNumber>> {
        self.groups.groups_of(write, MARGIN_NS)
    }

    fn faults_of(&self, node: NodeNumber) -> impl Iterator<Item = &FaultSpan> {
        self.faults
            .iter()
            .filter(move |span| span.fault.victims(self.nodes).contains(&node))
    }
}

/// Whether the fault can have come between the arrival of a write on its node, and the database.
fn interrupts(span: &FaultSpan, write: &AcknowledgedWrite) -> bool {
    let last_arrival_ns = match span.fault.kind {
        // The daemon goes on receiving for a pmxcfs that hangs.
        FaultKind::ApplicationStall | FaultKind::HungDisk => span.end_ns,
        FaultKind::Stall
        | FaultKind::Pause
        | FaultKind::Crash
        | FaultKind::ApplicationCrash
        | FaultKind::PowerLoss => span.start_ns,
        _ => return false,
    };
    write.start_ns < last_arrival_ns && span.start_ns < write.end_ns + MARGIN_NS
}

/// How long a busy host may take to store a write, or to report a fault.
const MARGIN_NS: u64 = 1_000_000_000;
/// Many times the writers' interval.
const GAP_MAX_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Round;

    /// Each is a node, a second, and the members that the node logs from then on.
    type Groups<'a> = &'a [(NodeNumber, u64, &'a str)];
    /// Each is a node and a second. The first one is lost.
    type Writes<'a> = &'a [(NodeNumber, u64)];

    #[test]
    fn a_hung_member_excuses_only_if_the_writer_failed_before_it_had_caught_up() {
        let together: Groups<'_> = &[(1, 0, "1, 2")];
        let judge = |faults, writes| excuse(2, faults, together, writes);
        let found = judge("app-stall:2:20:0 power:1:20:5", &[(1, 4)]);
        assert_eq!(found, Some(Excuse::NeverStored));
        assert_eq!(judge("app-stall:2:20:0", &[(1, 4)]), None);
        assert_eq!(judge("app-stall:1:20:0 power:1:20:5", &[(1, 4)]), None);
        assert_eq!(judge("app-stall:2:20:6 power:1:20:7", &[(1, 4)]), None);
        assert_eq!(judge("state:2:20:0 power:1:20:5", &[(1, 4)]), None);
        assert_eq!(
            judge("app-stall:2:9:0 power:1:9:30", &[(1, 4), (2, 10)]),
            None
        );
    }

    #[test]
    fn a_hung_node_that_had_left_the_group_was_not_sent_the_write() {
        let groups = [(1, 0, "1, 2"), (1, 15, "1")];
        let faults = "app-stall:2:30:0 power:1:20:25";
        assert_eq!(excuse(2, faults, &groups, &[(1, 20)]), None);
    }

    #[test]
    fn a_hung_member_is_no_excuse_if_a_healthy_one_is_needed_for_quorum() {
        let judge = |group| {
            excuse(
                3,
                "app-stall:2:20:0 power:1:20:5",
                &[(1, 0, group)],
                &[(1, 4)],
            )
        };
        assert_eq!(judge("1, 2"), Some(Excuse::NeverStored));
        assert_eq!(judge("1, 2, 3"), None);
    }

    #[test]
    fn turns_are_no_excuse() {
        let apart = [(1, 0, "1"), (2, 12, "2")];
        let history = history(2, "restart:2:9:0 cut:1:20:4", &apart, &[(1, 3), (2, 15)]);
        assert_eq!(history.excuse(&history.writes[0]), None);
        assert_eq!(history.writing_halves(), [vec![1], vec![2]].into());
    }

    #[test]
    fn the_real_pmxcfs_names_its_members_with_their_processes() {
        let mut history = history(2, "cut:1:9:0", &[], &[(1, 9)]);
        let journal = "[    2.000000] node1 pmxcfs[70]: [dcdb] notice: members: 1/70, 2/71\n\
                       [    3.000000] node1 pmxcfs[70]: [status] notice: members: 1/70";
        history.groups.read(1, journal, 0);
        let groups = Vec::from_iter(history.groups_of(&history.writes[0]));
        assert_eq!(groups, [&BTreeSet::from([1, 2])]);
    }

    #[test]
    fn writes_of_both_sides_at_the_same_time_are_a_split_brain() {
        let history = history(2, "stall:1:9:0", &[], &[(1, 1), (1, 2), (2, 3), (1, 4)]);
        let writes = &history.writes;
        assert!(!history.shows_split_brain(&writes[..2]));
        assert!(history.shows_split_brain(&[writes[1].clone(), writes[3].clone()]));
    }

    #[test]
    fn only_the_gaps_of_all_nodes_are_downtime() {
        let history = history(2, "cut:1:9:0", &[], &[(1, 1), (2, 2), (2, 9), (1, 10)]);
        assert_eq!(history.downtime(), Duration::from_secs(7));
    }

    fn excuse(
        nodes: NodeNumber,
        faults: &str,
        groups: Groups<'_>,
        writes: Writes<'_>,
    ) -> Option<Excuse> {
        let mut history = history(nodes, faults, groups, writes);
        let lost = history.writes[0].clone();
        history.writes.sort_by_key(|write| write.end_ns);
        history.excuse(&lost)
    }

    fn history(
        nodes: NodeNumber,
        faults: &str,
        groups: Groups<'_>,
        writes: Writes<'_>,
    ) -> RoundHistory {
        let ns = |time: Duration| u64::try_from(time.as_nanos()).expect("it is short");
        let Round(faults) = faults.parse().expect("a round");
        let spans = faults.into_iter().map(|fault| FaultSpan {
            fault,
            start_ns: ns(fault.start),
            end_ns: ns(fault.start + fault.length),
        });
        let writes = writes.iter().map(|&(node, second)| AcknowledgedWrite {
            node,
            path: String::new(),
            start_ns: ns(Duration::from_secs(second)),
            end_ns: ns(Duration::from_secs(second)),
        });
        let mut log = GroupLog::default();
        for &(node, second, members) in groups {
            let line =
                format!("[{second:5}.000000] node{node} pmxcfs[70]: the group is now [{members}]");
            log.read(node, &line, 0);
        }
        RoundHistory {
            nodes,
            groups: log,
            start_ns: 0,
            faults: spans.collect(),
            writes: writes.collect(),
        }
    }
}
