//! Computation of the verdict from the vote reports.

use std::{fmt, sync::Arc};

use crate::{VoteReport, VoterSet};

/// Whether the members that are present have quorum, and why.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Verdict {
    /// The reason. It also determines whether there is quorum.
    pub reason: Reason,
    /// The expected votes: the sum when all nodes are present.
    pub expected: u32,
    /// The votes that are present, including the device's if it votes for this configuration.
    pub total: u32,
    /// The votes that quorum requires.
    pub quorum: u32,
    /// Whether the quorum device's vote would give quorum.
    pub device_decides: bool,
}

impl Verdict {
    /// Whether there is quorum.
    pub const fn is_quorate(&self) -> bool {
        self.reason.is_quorate()
    }
}

/// Why there is quorum, or why there is none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reason {
    /// Quorum: more than half of the votes are present.
    Majority,
    /// Quorum: with `two_node`, one of two nodes needs no majority.
    TwoNode,
    /// Quorum: exactly half of the votes are present, and the tie-breaker node is among them.
    TieWon {
        /// The tie-breaker node.
        holder: u32,
    },
    /// Quorum: with `master_wins`, the device's vote for this partition is enough.
    Master,
    /// No quorum: votes are missing.
    TooFew {
        /// Number of missing votes.
        missing: u32,
    },
    /// No quorum: exactly half of the votes are present, but not the tie-breaker node.
    TieLost {
        /// The tie-breaker node, if there is one.
        holder: Option<u32>,
    },
    /// No quorum: a node waits until all nodes are present at the same time (`wait_for_all`).
    WaitingForAll {
        /// Number of votes that are not present, including the device's.
        missing: u32,
    },
    /// No quorum: there is no member whose votes are known.
    Nobody,
}

impl Reason {
    /// Whether this reason means that there is quorum.
    pub const fn is_quorate(self) -> bool {
        matches!(self, Self::Majority | Self::TwoNode | Self::TieWon { .. } | Self::Master)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Majority => f.write_str("a majority of the votes is present"),
            Self::TwoNode => f.write_str("one of two nodes is enough (two_node)"),
            Self::TieWon { holder } => {
                write!(f, "half of the votes are present, including tie-breaker node {holder}")
            }
            Self::Master => f.write_str("the quorum device votes for this partition (master_wins)"),
            Self::TooFew { missing: 1 } => f.write_str("1 more vote is needed"),
            Self::TooFew { missing } => write!(f, "{missing} more votes are needed"),
            Self::TieLost { holder: Some(holder) } => {
                write!(f, "half of the votes are present, but not tie-breaker node {holder}")
            }
            Self::TieLost { holder: None } => {
                f.write_str("half of the votes are present, and there is no tie-breaker node")
            }
            Self::WaitingForAll { missing: 1 } => {
                f.write_str("waiting for all: 1 vote has not been seen yet")
            }
            Self::WaitingForAll { missing } => {
                write!(f, "waiting for all: {missing} votes have not been seen yet")
            }
            Self::Nobody => f.write_str("no member has reported its votes"),
        }
    }
}

/// Computes the verdict for the members that are present.
///
/// Every member with the same vote reports reaches the same verdict; the order of the vote reports does not matter. If all
/// vote reports share one voter set, this takes a few nanoseconds for each vote report.
pub fn evaluate(vote_reports: &[VoteReport]) -> Verdict {
    let voter_sets = in_force(vote_reports);
    let counts: Vec<Count<'_>> =
        voter_sets.iter().map(|voter_set| Count::of(voter_set, vote_reports)).collect();
    let casts = device_votes(vote_reports);
    let verdict = decide(vote_reports, &counts, casts);
    if verdict.is_quorate() || casts.is_some() {
        return verdict;
    }
    let with_device = vote_reports
        .iter()
        .filter(|vote_report| vote_report.device.registered)
        .map(|vote_report| vote_report.device.votes);
    let Some(votes) = with_device.min() else { return verdict };
    let master = vote_reports
        .iter()
        .any(|vote_report| vote_report.device.registered && vote_report.device.master_wins);
    let assumed = Cast { votes, master };
    Verdict { device_decides: decide(vote_reports, &counts, Some(assumed)).is_quorate(), ..verdict }
}

/// The voter sets in which quorum requires a majority, ascending. These are the voter sets in force with the highest
/// number, and all pending ones that may have replaced them.
pub(crate) fn in_force(vote_reports: &[VoteReport]) -> Vec<Arc<VoterSet>> {
    let mut found: Vec<Arc<VoterSet>> = Vec::new();
    let Some(latest) = vote_reports.iter().map(|vote_report| vote_report.voter_set.number).max() else {
        return found;
    };
    for vote_report in vote_reports {
        let own = std::iter::once(&vote_report.voter_set);
        for voter_set in own.chain(&vote_report.pending).filter(|voter_set| voter_set.number >= latest) {
            let same = |other: &Arc<VoterSet>| Arc::ptr_eq(other, voter_set) || other == voter_set;
            if !found.iter().any(same) {
                found.push(Arc::clone(voter_set));
            }
        }
    }
    found.sort_unstable();
    found
}

/// The device's vote for this partition.
#[derive(Clone, Copy)]
struct Cast {
    votes: u32,
    /// Whether this vote alone gives quorum (`master_wins`).
    master: bool,
}

/// The device's votes. They count once, however many members the device has informed. If members are configured with
/// different numbers, the smallest one counts.
fn device_votes(vote_reports: &[VoteReport]) -> Option<Cast> {
    let casting = || {
        vote_reports
            .iter()
            .map(|vote_report| vote_report.device)
            .filter(|device| device.alive && device.casts)
    };
    let votes = casting().map(|device| device.votes).min()?;
    Some(Cast { votes, master: casting().any(|device| device.master_wins) })
}

/// The votes that are present, counted by one voter set.
struct Count<'a> {
    voter_set: &'a VoterSet,
    /// Votes of all members that are present.
    present: u32,
    /// Votes of the members whose votes count even if nodes are missing.
    counted: u32,
    /// The expected votes; at least the votes that are present.
    expected: u32,
}

impl<'a> Count<'a> {
    fn of(voter_set: &'a VoterSet, vote_reports: &[VoteReport]) -> Self {
        let (mut present, mut counted, mut device) = (0u32, 0u32, 0);
        for vote_report in vote_reports {
            let votes = voter_set.votes(vote_report.node).unwrap_or(0);
            present = present.saturating_add(votes);
            if !vote_report.history_lost {
                counted = counted.saturating_add(votes);
            }
            if vote_report.device.registered {
                device = device.max(vote_report.device.votes);
            }
        }
        let expected = voter_set.expected.max(present.saturating_add(device));
        Self { voter_set, present, counted, expected }
    }

    /// The votes that quorum requires: more than half.
    fn quorum(&self) -> u32 {
        self.expected / 2 + 1
    }
}

fn decide(vote_reports: &[VoteReport], counts: &[Count<'_>], cast: Option<Cast>) -> Verdict {
    let device = cast.map_or(0, |cast| cast.votes);
    let missing = |count: &Count<'_>| count.expected.saturating_sub(count.present.saturating_add(device));
    // If all nodes are present, there is no other partition. So even members with lost history count.
    let all = counts.iter().all(|count| missing(count) == 0);
    let waiting = vote_reports.iter().any(|vote_report| vote_report.is_waiting);
    // Nodes that the latest voter set lacks are not awaited, if no other nodes can have a majority.
    let latest = counts.iter().max_by_key(|count| count.voter_set.number);
    let all_stay = latest.is_some_and(|count| missing(count) == 0)
        && counts.iter().all(|count| count.counted.saturating_add(device) >= count.quorum());
    let released = all
        || all_stay
        || vote_reports.iter().any(|vote_report| vote_report.quorate && !vote_report.is_waiting);
    let are_two = vote_reports.len() <= 2;

    let mut verdict: Option<Verdict> = None;
    for count in counts {
        let votes = if all { count.present } else { count.counted };
        let total = votes.saturating_add(device);
        let half = u64::from(total) * 2 == u64::from(count.expected);
        // Without a rule and without a device, a voter set gives no quorum to the other half. So a rule that an operator has
        // just added counts at once, even if the other half is dead and cannot agree.
        let rules = match latest {
            Some(latest) if half && count.voter_set.is_undecided_by_halves() => latest.voter_set,
            _ => count.voter_set,
        };
        let two_node = are_two && rules.two_node && count.voter_set.voters().len() == 2;
        let quorum = if two_node { 1 } else { count.quorum() };
        let reason = if waiting && !released {
            Reason::WaitingForAll { missing: missing(count) }
        } else if total >= quorum {
            if two_node && total < count.quorum() { Reason::TwoNode } else { Reason::Majority }
        } else if cast.is_some_and(|cast| cast.master) {
            Reason::Master
        } else {
            let rule = rules.tie_breaker.as_ref().filter(|_| half);
            let tie = rule.map(|rule| tie(rule.holder(count.voter_set), vote_reports, all));
            tie.unwrap_or(Reason::TooFew { missing: quorum - total })
        };
        let next = Verdict { reason, expected: count.expected, total, quorum, device_decides: false };
        // A reason against quorum is reported before one for it, and a special reason before a plain majority.
        if verdict.is_none_or(|verdict| rank(next.reason) > rank(verdict.reason)) {
            verdict = Some(next);
        }
    }
    let none = Verdict { reason: Reason::Nobody, expected: 0, total: 0, quorum: 1, device_decides: false };
    verdict.unwrap_or(none)
}

fn rank(reason: Reason) -> u8 {
    match reason {
        Reason::Majority => 0,
        Reason::TwoNode | Reason::TieWon { .. } | Reason::Master => 1,
        Reason::TooFew { .. } | Reason::TieLost { .. } | Reason::WaitingForAll { .. } | Reason::Nobody => 2,
    }
}

/// The result if exactly half of the votes are present. Both halves select the same `holder`, because it follows from the
/// voter set.
fn tie(holder: Option<u32>, vote_reports: &[VoteReport], all: bool) -> Reason {
    let here = |holder| {
        vote_reports
            .iter()
            .any(|vote_report| vote_report.node == holder && (all || !vote_report.history_lost))
    };
    match holder {
        Some(holder) if here(holder) => Reason::TieWon { holder },
        holder => Reason::TieLost { holder },
    }
}
