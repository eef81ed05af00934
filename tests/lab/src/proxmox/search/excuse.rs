//! The limits of the guarantee that no acknowledged write is lost.
//!
//! Each excuse needs a fault of the writer's node and another fault elsewhere. So a single fault is
//! never excused.

use crate::{
    NodeNumber,
    faults::{FaultKind, FaultSpan},
    proxmox::writes::AcknowledgedWrite,
};

/// Why the guarantee does not cover a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Excuse {
    /// The writer failed, and a quorum of the others had not stored the write: at least one crashed
    /// or hung while it was sent, and the rest were away.
    NeverStored,
    /// Two halves wrote with the vote of the device, one after the other, and did not meet in between.
    QuorumInTurn,
}

/// What happened in one round.
pub(super) struct RoundHistory {
    pub(super) nodes: NodeNumber,
    pub(super) start_ns: u64,
    pub(super) faults: Vec<FaultSpan>,
    /// In the order of their acknowledgements.
    pub(super) writes: Vec<AcknowledgedWrite>,
}

impl RoundHistory {
    pub(super) fn excuse(&self, lost: &AcknowledgedWrite) -> Option<Excuse> {
        if halves(self.nodes).any(|half| self.was_written_in_turn(lost, half)) {
            return Some(Excuse::QuorumInTurn);
        }
        self.was_never_stored(lost).then_some(Excuse::NeverStored)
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
        let mut own_faults = self.faults_of(lost.node);
        if !own_faults.any(|span| span.end_ns > lost.start_ns) {
            return false;
        }
        let mut interrupted = 0;
        let mut away = 0;
        for node in (1..=self.nodes).filter(|&node| node != lost.node) {
            if self.faults_of(node).any(|span| interrupts(span, lost)) {
                interrupted += 1;
            } else if self.faults_of(node).any(|span| is_away(span, lost)) {
                away += 1;
            }
        }
        // An even cluster has a device, with which half of the nodes have quorum.
        let quorum = self.nodes.div_ceil(2);
        interrupted > 0 && interrupted + away >= quorum
    }

    /// At the merge, pmxcfs keeps the longer of two turns, so the write may belong to either.
    fn was_written_in_turn(&self, lost: &AcknowledgedWrite, half: &[NodeNumber]) -> bool {
        let side = |write: &AcknowledgedWrite| half.contains(&write.node);
        let writes: Vec<_> = self
            .writes
            .iter()
            .filter(|write| !write.is_lock())
            .collect();
        let turns: Vec<_> = writes
            .chunk_by(|one, other| side(one) == side(other))
            .collect();
        turns.windows(2).any(|pair| {
            let [first, second] = [pair[0], pair[1]];
            let start_ns = first[0].end_ns.saturating_sub(MARGIN_NS);
            let end_ns = second[second.len() - 1].end_ns + MARGIN_NS;
            if !(start_ns..end_ns).contains(&lost.end_ns) {
                return false;
            }
            let mut earlier = writes.iter().filter(|it| it.end_ns < second[0].end_ns);
            let last_of_other = earlier.rfind(|it| side(it) == side(second[0]));
            let silent_since = last_of_other.map_or(self.start_ns, |it| it.end_ns);
            let was_alone = silent_since + ALONE_NS < first[first.len() - 1].end_ns;
            (first.len() >= TURN_WRITES_MIN * half.len().pow(2) || was_alone)
                && self.is_handover(first[first.len() - 1], second[0], half)
        })
    }

    /// Whether one fault had left the half of `last` alone, and another one then ended its turn.
    fn is_handover(
        &self,
        last: &AcknowledgedWrite,
        next: &AcknowledgedWrite,
        half: &[NodeNumber],
    ) -> bool {
        let faults_beside = |writer: NodeNumber| {
            (1..=self.nodes)
                .filter(move |node| half.contains(node) == half.contains(&writer))
                .flat_map(|node| self.faults_of(node))
        };
        let ends_turn =
            |span: &FaultSpan| span.start_ns < next.end_ns && span.end_ns > last.start_ns;
        faults_beside(next.node).any(|earlier| {
            let mut later = faults_beside(last.node).filter(|&span| span != earlier);
            earlier.start_ns < last.start_ns && later.any(ends_turn)
        })
    }

    fn faults_of(&self, node: NodeNumber) -> impl Iterator<Item = &FaultSpan> {
        self.faults
            .iter()
            .filter(move |span| span.fault.victims(self.nodes).contains(&node))
    }
}

/// Each way to split a cluster of two or four in halves, as the half that has node 1.
fn halves(nodes: NodeNumber) -> impl Iterator<Item = &'static [NodeNumber]> {
    let halves: [&[NodeNumber]; 4] = [&[1], &[1, 2], &[1, 3], &[1, 4]];
    halves
        .into_iter()
        .filter(move |half| 2 * half.len() == usize::from(nodes))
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

fn is_away(span: &FaultSpan, write: &AcknowledgedWrite) -> bool {
    !matches!(span.fault.kind, FaultKind::Loss(_))
        && span.start_ns < write.start_ns
        && write.end_ns < span.end_ns
}

/// How long a busy host may take to store a write, or to report a fault.
const MARGIN_NS: u64 = 1_000_000_000;
/// While both nodes of a pair write, one may by chance get two acknowledgements in a row. Larger
/// halves get longer runs.
const TURN_WRITES_MIN: usize = 3;
/// A shorter turn counts if the other half has written nothing for about as long as an eviction takes.
const ALONE_NS: u64 = 5_000_000_000;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::faults::Round;

    #[test]
    fn a_hung_node_is_an_excuse_only_if_no_healthy_one_is_needed_for_quorum() {
        let faults = "app-stall:2:20:0 power:1:20:5";
        assert_eq!(excuse(2, faults, &[(1, 4)]), Some(Excuse::NeverStored));
        assert_eq!(excuse(3, faults, &[(1, 4)]), None);
        assert_eq!(excuse(2, "app-stall:2:20:0", &[(1, 4)]), None);
    }

    #[test]
    fn a_node_that_crashed_long_before_was_not_sent_the_write() {
        assert_eq!(excuse(2, "crash:2:20:0 cut:1:9:10", &[(1, 9)]), None);
    }

    #[test]
    fn turns_need_halves_and_two_faults() {
        let writes = [(1, 1), (1, 2), (1, 3), (2, 15)];
        let faults = "restart:2:9:0 cut:1:20:4";
        assert_eq!(excuse(2, faults, &writes), Some(Excuse::QuorumInTurn));
        assert_eq!(excuse(3, faults, &writes), None);
        assert_eq!(excuse(2, "split:1:20:0", &writes), None);
    }

    #[test]
    fn four_nodes_write_in_turn_only_if_no_node_is_on_both_sides() {
        let faults = "split:1:40:0 restart:1:5:15";
        let in_turn = [(1, 8), (2, 9), (1, 14), (3, 25), (4, 26)];
        assert_eq!(excuse(4, faults, &in_turn), Some(Excuse::QuorumInTurn));
        assert_eq!(excuse(4, "split:1:40:0", &in_turn), None);
        let three_write = [(1, 1), (2, 2), (3, 3), (1, 4), (4, 5)];
        assert_eq!(excuse(4, faults, &three_write), None);
    }

    #[test]
    fn one_write_is_a_turn_only_if_the_other_node_was_not_writing() {
        let faults = "mute:2:9:0 app-restart:1:5:8";
        assert_eq!(
            excuse(2, faults, &[(1, 9), (2, 14)]),
            Some(Excuse::QuorumInTurn)
        );
        assert_eq!(
            excuse(2, "mute:2:9:0 app-restart:1:5:1", &[(1, 2), (2, 3)]),
            None
        );
    }

    #[test]
    fn writes_of_both_sides_at_the_same_time_are_a_split_brain() {
        let history = history(2, "stall:1:9:0", &[(1, 1), (1, 2), (2, 3), (1, 4)]);
        let writes = &history.writes;
        assert!(!history.shows_split_brain(&writes[..2]));
        assert!(history.shows_split_brain(&[writes[1].clone(), writes[3].clone()]));
    }

    /// Each write is a node and a second. The first one is lost.
    fn excuse(nodes: NodeNumber, faults: &str, writes: &[(NodeNumber, u64)]) -> Option<Excuse> {
        let history = history(nodes, faults, writes);
        history.excuse(&history.writes[0])
    }

    fn history(nodes: NodeNumber, faults: &str, writes: &[(NodeNumber, u64)]) -> RoundHistory {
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
        RoundHistory {
            nodes,
            start_ns: 0,
            faults: spans.collect(),
            writes: writes.collect(),
        }
    }
}
