//! The result of a round after which the cluster has recovered.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use super::excuse::{Excuse, RoundHistory};
use crate::{NodeNumber, proxmox::writes::AcknowledgedWrite};

/// What a round has cost. Its text form is one line.
#[derive(Clone, Debug)]
pub struct RoundReport {
    /// Whether anything was lost.
    pub verdict: RoundVerdict,
    /// The number of acknowledged writes, including locks.
    pub writes: usize,
    /// The groups of half of the nodes that have certainly acknowledged writes.
    pub writing_halves: BTreeSet<Vec<NodeNumber>>,
    /// The sum of the gaps of more than a second in which no node wrote.
    pub downtime: Duration,
    /// The longest time without a write on a node that had no fault.
    pub healthy_gap: Duration,
    /// From the end of the last fault until all nodes had written.
    pub recovery: Duration,
}

/// Whether a round has kept the guarantee. The texts describe what was lost.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RoundVerdict {
    /// No write was lost, and no lock had two holders.
    Kept,
    /// Each loss is beyond the guarantee.
    Excused(BTreeSet<Excuse>, String),
    /// At least one is not.
    Broken(String),
}

impl RoundVerdict {
    /// `present` has the paths that exist in the end, and `lost` the losses that are known already.
    pub(super) fn of(
        history: &RoundHistory,
        present: &BTreeSet<String>,
        mut lost: Vec<AcknowledgedWrite>,
    ) -> Self {
        let mut holders = BTreeMap::new();
        let mut double_grants = 0;
        for write in &history.writes {
            // Nobody releases a lock, so the first grant was lost where the second one happened.
            if let Some(first) = holders.insert(&write.path, write) {
                double_grants += 1;
                lost.push(first.clone());
            }
            if !present.contains(&write.path) {
                lost.push(write.clone());
            }
        }
        lost.sort_by_key(|write| (write.node, write.end_ns));
        lost.dedup();

        let text = format!(
            "{}; {double_grants} locks with two holders",
            describe(&lost, history.start_ns)
        );
        let excuses: Option<BTreeSet<_>> = lost.iter().map(|write| history.excuse(write)).collect();
        match excuses {
            _ if lost.is_empty() => Self::Kept,
            Some(excuses) if !history.shows_split_brain(&lost) => Self::Excused(excuses, text),
            _ => Self::Broken(text),
        }
    }
}

/// `lost` is sorted by node and time.
fn describe(lost: &[AcknowledgedWrite], start_ns: u64) -> String {
    let seconds = |write: &AcknowledgedWrite| {
        Duration::from_nanos(write.end_ns.saturating_sub(start_ns)).as_secs_f64()
    };
    let mut parts = Vec::new();
    for writes in lost.chunk_by(|one, other| one.node == other.node) {
        parts.push(format!(
            "{} of node{} acknowledged at {:.2} to {:.2} s",
            writes.len(),
            writes[0].node,
            seconds(&writes[0]),
            seconds(&writes[writes.len() - 1])
        ));
    }
    parts.join(", ")
}

impl fmt::Display for RoundReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:4} writes, down {:4.1} s, healthy gap {:4.1} s, recovery {:4.1} s: ",
            self.writes,
            self.downtime.as_secs_f64(),
            self.healthy_gap.as_secs_f64(),
            self.recovery.as_secs_f64()
        )?;
        match &self.verdict {
            RoundVerdict::Kept => write!(f, "ok"),
            RoundVerdict::Excused(excuses, text) => write!(f, "EXCUSED {excuses:?} {text}"),
            RoundVerdict::Broken(text) => write!(f, "LOST {text}"),
        }
    }
}
