//! The votes of one configuration: its members' vote reports and the changes that they have agreed on.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    Device, Reason, Verdict, VoteReport, Voter, VoterSet, VotesError,
    verdict::{evaluate, in_force},
};

/// A change of votes within a configuration.
///
/// Changes are sent in the total order, because all members must reach the same verdict. A change that creates a voter
/// set is sent as a safe message. So no member uses the voter set before all members have received it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// The state of the sender's quorum device has changed.
    Device(Device),
    /// The sender's configuration has changed.
    Reconfigured {
        /// The voter set of its configuration file.
        listed: VoterSet,
        /// Whether it is configured to wait for all nodes.
        wait_for_all: bool,
        /// The votes of its quorum device.
        device_votes: u32,
    },
    /// The next voter set, as proposed by the lowest member.
    Elect(VoterSet),
    /// The sender has stored the voter set with this number. After a restart it will have it again, at least as a
    /// pending one.
    Stored(u64),
    /// An operator sets the expected votes.
    Expected(u32),
    /// An operator sets a node's votes.
    Votes {
        /// The node whose votes are set.
        node: u32,
        /// The new number of votes.
        votes: u32,
    },
    /// An operator ends the wait for all nodes (`wait_for_all`).
    CancelWaitForAll,
    /// The sender leaves.
    Leaving,
}

/// Whether all live members of the configuration have received a change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Effectiveness {
    /// All live members have received it.
    Certain,
    /// The change was delivered while the configuration was ending. Some members, or even all others, may not have
    /// received it.
    Uncertain,
}

/// Why a change was refused. The state is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// The expected votes would be fewer than the votes that are present.
    #[error("expected votes ({expected}) cannot be lower than the {total} votes that are present")]
    BelowTotal {
        /// The requested value.
        expected: u32,
        /// The votes that are present.
        total: u32,
    },
    /// After the change there would be no quorum.
    #[error("quorum would need {quorum} votes, but only {total} are present")]
    LosesQuorum {
        /// The votes that quorum would require.
        quorum: u32,
        /// The votes that are present.
        total: u32,
    },
    /// The node has no votes in the voter set.
    #[error("node {0} is not a voter")]
    UnknownNode(u32),
    /// The votes exceed a limit.
    #[error("{0}")]
    Votes(#[from] VotesError),
    /// The voter set was proposed before another change, or without quorum. The lowest member proposes it again if it
    /// is still needed.
    #[error("proposal {0} is out of date")]
    Stale(u64),
    /// Earlier voter sets are still pending, because not all members have stored them.
    #[error("too many vote changes are pending: retry when all members have stored them")]
    TooMany,
    /// The sender is not a member, or its votes are unknown.
    #[error("node {0} is not a member")]
    NotMember(u32),
    /// There is no member whose votes are known.
    #[error("no member has reported its votes")]
    NoVoteReports,
}

/// The votes of one configuration. All its members have the same value.
#[derive(Clone, Debug)]
pub struct VoteState {
    /// Ascending by node.
    members: Vec<VoteReport>,
    verdict: Verdict,
    /// Whether the verdict is open: a quorum device has not voted in this configuration yet, and its vote would give
    /// quorum.
    pending: bool,
    /// The voter set that takes effect as soon as all members have stored it.
    elected: Option<Elected>,
}

/// An agreed voter set. It is pending until all members have stored it, so that no restart can lose it.
#[derive(Clone, Debug)]
struct Elected {
    next: Arc<VoterSet>,
    /// The members that have stored it.
    stored: BTreeSet<u32>,
}

impl VoteState {
    /// Computes the verdict for a new configuration. A member whose votes are unknown has no vote report.
    pub fn new(mut vote_reports: Vec<VoteReport>) -> Self {
        vote_reports.sort_by_key(|vote_report| vote_report.node);
        share(&mut vote_reports);
        let verdict = evaluate(&vote_reports);
        let mut vote_state = Self { members: vote_reports, verdict, pending: false, elected: None };
        vote_state.reevaluate();
        vote_state
    }

    /// The members' vote reports, with all changes applied.
    pub fn members(&self) -> &[VoteReport] {
        &self.members
    }

    /// The vote report of one member.
    pub fn member(&self, node: u32) -> Option<&VoteReport> {
        let position = self.members.binary_search_by_key(&node, |vote_report| vote_report.node).ok()?;
        self.members.get(position)
    }

    /// The current verdict.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Whether the verdict waits for a quorum device that has not voted in this configuration yet.
    pub fn is_pending(&self) -> bool {
        self.pending
    }

    /// The voter sets in force; several while it is uncertain which one was agreed on.
    pub fn voter_sets(&self) -> Vec<Arc<VoterSet>> {
        in_force(&self.members)
    }

    /// The number of the voter set that takes effect as soon as all members have reported that they stored it.
    pub fn elected(&self) -> Option<u64> {
        self.elected.as_ref().map(|elected| elected.next.number)
    }

    /// The member that proposes voter sets: the lowest one that is not leaving.
    pub fn proposer(&self) -> Option<u32> {
        self.members.iter().find(|vote_report| !vote_report.leaving).map(|vote_report| vote_report.node)
    }

    /// Whether the other members can wait for this one, and keep quorum meanwhile. No other nodes may be able to have
    /// it at the same time, whether with this member, with a tie-breaker or with a quorum device. So the others need
    /// more than half of all votes, in each voter set that may be in force.
    ///
    /// With `two_node`, each node has quorum without the other one in any case.
    pub fn stands_without(&self, node: u32) -> bool {
        let others = || {
            self.members.iter().filter(|vote_report| vote_report.node != node && !vote_report.history_lost)
        };
        let device = self.device_votes();
        let decides_alone = self.members.iter().any(|vote_report| vote_report.device.master_wins);
        let is_majority = |voter_set: &Arc<VoterSet>| {
            voter_set.is_majority(others().map(|vote_report| vote_report.node), device)
        };
        let voter_sets = self.voter_sets();
        let is_pair = voter_sets.iter().all(|voter_set| voter_set.two_node && voter_set.voters().len() == 2);
        let stands = is_pair || !decides_alone && voter_sets.iter().all(is_majority);
        stands && self.verdict.is_quorate()
    }

    /// Whether the members have more than half of all votes, in each voter set that may be in force. Then no other nodes can
    /// have quorum.
    pub fn has_majority(&self) -> bool {
        let members = || self.members.iter().map(|vote_report| vote_report.node);
        let device = self.device_votes();
        self.voter_sets().iter().all(|voter_set| voter_set.is_majority(members(), device))
    }

    /// The voters that `listed` lacks and that are absent.
    pub fn removed(&self, listed: &VoterSet) -> BTreeSet<u32> {
        let voter_sets = self.voter_sets();
        let voters = voter_sets.iter().flat_map(|voter_set| voter_set.voters()).map(|voter| voter.node);
        voters.filter(|node| listed.votes(*node).is_none() && self.member(*node).is_none()).collect()
    }

    /// Checks whether a change would currently be accepted. `tracked` is the minimum of expected votes.
    ///
    /// # Errors
    /// The reason why it would be refused.
    pub fn check(&self, change: &Change, tracked: u32) -> Result<(), Refusal> {
        match change {
            Change::Expected(expected) => self.with_expected((*expected).max(tracked)).map(drop),
            Change::Votes { node, votes } => self.with_votes(*node, *votes).map(drop),
            _ => Ok(()),
        }
    }

    /// Applies a change of `sender` at its position in the total order, and computes the verdict again.
    ///
    /// # Errors
    /// The change is refused here, and at all other members, too.
    pub fn apply(
        &mut self,
        sender: u32,
        change: &Change,
        effectiveness: Effectiveness,
    ) -> Result<Verdict, Refusal> {
        match change {
            Change::Expected(expected) => {
                let next = self.with_expected(*expected)?;
                self.elect(next, effectiveness)?;
            }
            Change::Votes { node, votes } => {
                let next = self.with_votes(*node, *votes)?;
                self.elect(next, effectiveness)?;
            }
            Change::Elect(next) => {
                if !self.verdict.is_quorate() || next.number != self.next_number() {
                    return Err(Refusal::Stale(next.number));
                }
                self.elect(next.clone(), effectiveness)?;
            }
            Change::Stored(number) => self.on_stored(sender, *number)?,
            Change::CancelWaitForAll => {
                for vote_report in &mut self.members {
                    vote_report.is_waiting = false;
                    vote_report.history_lost = false;
                }
            }
            Change::Device(_) | Change::Reconfigured { .. } | Change::Leaving => {
                self.apply_to_sender(sender, change)?;
            }
        }
        self.reevaluate();
        Ok(self.verdict)
    }

    fn apply_to_sender(&mut self, sender: u32, change: &Change) -> Result<(), Refusal> {
        let voter_sets = self.voter_sets();
        let known = self.members.iter_mut().find(|vote_report| vote_report.node == sender);
        let vote_report = known.ok_or(Refusal::NotMember(sender))?;
        match change {
            Change::Device(device) => vote_report.device = *device,
            Change::Leaving => vote_report.leaving = true,
            change => reconfigure(vote_report, change, &voter_sets),
        }
        Ok(())
    }

    /// The next voter set, if one is needed. There are three reasons:
    ///
    /// - It is uncertain which voter set is in force.
    /// - A member has no votes in the voter set yet.
    /// - A node of `gone` has votes, and downscaling is configured.
    ///
    /// `floor`: with downscaling, the minimum to which nodes that leave reduce the expected votes. `listed`: the voter set of the
    /// proposer's configuration file, which counts if the members' files differ.
    pub fn successor(&self, gone: &BTreeSet<u32>, floor: Option<u32>, listed: &VoterSet) -> Option<VoterSet> {
        let voter_sets = self.voter_sets();
        if !self.verdict.is_quorate() || self.elected.is_some() {
            return None;
        }
        let [voter_set] = &voter_sets[..] else {
            let last = voter_sets.last()?;
            // Usually, others with the same number come from files that were edited while nodes were down.
            let mut files = voter_sets.iter().filter(|voter_set| voter_set.number == last.number);
            return Some(
                files.find(|file| file.is_like(listed)).unwrap_or(last).numbered(self.next_number()),
            );
        };
        let mut voters = voter_set.voters().to_vec();
        let mut expected = voter_set.expected;
        let new =
            |vote_report: &&VoteReport| voter_set.votes(vote_report.node).is_none() && !vote_report.leaving;
        for vote_report in self.members.iter().filter(new) {
            voters.push(Voter { node: vote_report.node, votes: vote_report.votes });
            expected = expected.saturating_add(vote_report.votes);
        }
        if let Some(floor) = floor {
            for voter in voter_set.voters().iter().filter(|voter| gone.contains(&voter.node)) {
                let lower = expected.saturating_sub(voter.votes);
                if lower >= floor {
                    expected = lower;
                    voters.retain(|other| other != voter);
                }
            }
        }
        if voters == voter_set.voters() {
            return None;
        }
        voter_set.next(self.next_number(), voters, expected).ok()
    }

    /// The voter set of the nodes that are left. `None` if no node is missing, or if any node has more or fewer than
    /// one vote.
    pub fn shrunk(&self) -> Option<VoterSet> {
        let voter_sets = self.voter_sets();
        let [voter_set] = &voter_sets[..] else { return None };
        let here = |voter: &&Voter| self.member(voter.node).is_some();
        let voters: Vec<Voter> = voter_set.voters().iter().filter(here).copied().collect();
        let even = voter_set.voters().iter().all(|voter| voter.votes == 1);
        if !self.verdict.is_quorate() || !even || voters.len() == voter_set.voters().len() {
            return None;
        }
        let expected = u32::try_from(voters.len()).ok()?;
        voter_set.next(self.next_number(), voters, expected).ok()
    }

    fn device_votes(&self) -> u32 {
        self.members.iter().map(|vote_report| vote_report.device.votes).max().unwrap_or(0)
    }

    fn next_number(&self) -> u64 {
        let of = |vote_report: &VoteReport| {
            let pending = vote_report.pending.iter().map(|voter_set| voter_set.number).max().unwrap_or(0);
            vote_report.voter_set.number.max(pending)
        };
        self.members.iter().map(of).max().unwrap_or(0).saturating_add(1)
    }

    /// Adopts the next voter set.
    ///
    /// All members have received it, but it stays pending until all have stored it. Otherwise members could crash now
    /// and restart without it, and form a majority of the old voter set. Without quorum only an operator can make a
    /// voter set; it takes effect at once, because there is no quorum to protect.
    fn elect(&mut self, next: VoterSet, effectiveness: Effectiveness) -> Result<(), Refusal> {
        let next = Arc::new(next);
        if effectiveness == Effectiveness::Certain && !self.verdict.is_quorate() {
            self.elected = None;
            for vote_report in &mut self.members {
                vote_report.voter_set = Arc::clone(&next);
                vote_report.pending.clear();
            }
            return Ok(());
        }
        if self.members.iter().any(|vote_report| !has_room_for(vote_report, &next)) {
            return Err(Refusal::TooMany);
        }
        self.members.iter_mut().for_each(|vote_report| add_pending(vote_report, &next));
        if effectiveness == Effectiveness::Certain {
            self.elected = Some(Elected { next, stored: BTreeSet::new() });
        }
        Ok(())
    }

    fn on_stored(&mut self, sender: u32, number: u64) -> Result<(), Refusal> {
        if self.member(sender).is_none() {
            return Err(Refusal::NotMember(sender));
        }
        let Some(elected) = self.elected.as_mut().filter(|elected| elected.next.number == number) else {
            return Err(Refusal::Stale(number));
        };
        elected.stored.insert(sender);
        if self.members.iter().all(|vote_report| elected.stored.contains(&vote_report.node)) {
            let next = Arc::clone(&elected.next);
            self.elected = None;
            for vote_report in &mut self.members {
                vote_report.voter_set = Arc::clone(&next);
                vote_report.pending.retain(|later| later.number > number);
            }
        }
        Ok(())
    }

    fn with_expected(&self, expected: u32) -> Result<VoterSet, Refusal> {
        let Verdict { total, .. } = self.verdict;
        if expected < total.max(1) {
            return Err(Refusal::BelowTotal { expected, total });
        }
        let quorum = expected / 2 + 1;
        if self.verdict.reason == Reason::Majority && quorum > total {
            return Err(Refusal::LosesQuorum { quorum, total });
        }
        let voter_sets = self.voter_sets();
        let last = voter_sets.last().ok_or(Refusal::NoVoteReports)?;
        Ok(last.next(self.next_number(), last.voters().to_vec(), expected)?)
    }

    fn with_votes(&self, node: u32, votes: u32) -> Result<VoterSet, Refusal> {
        let voter_sets = self.voter_sets();
        let last = voter_sets.last().ok_or(Refusal::NoVoteReports)?;
        let before = last.votes(node).ok_or(Refusal::UnknownNode(node))?;
        let mut voters = last.voters().to_vec();
        voters.iter_mut().filter(|voter| voter.node == node).for_each(|voter| voter.votes = votes);
        let device = self.device_votes();
        let sum = voters.iter().fold(device, |sum, voter| sum.saturating_add(voter.votes));
        let next = last.next(self.next_number(), voters, last.expected.max(sum))?;
        let total = match self.member(node) {
            Some(_) => self.verdict.total.saturating_sub(before).saturating_add(votes),
            None => self.verdict.total,
        };
        let quorum = next.expected / 2 + 1;
        if quorum > total {
            return Err(Refusal::LosesQuorum { quorum, total });
        }
        Ok(next)
    }

    fn reevaluate(&mut self) {
        self.verdict = evaluate(&self.members);
        let quorate = self.verdict.is_quorate();
        let silent = |vote_report: &VoteReport| vote_report.device.alive && !vote_report.device.polled;
        self.pending = !quorate && self.verdict.device_decides && self.members.iter().any(silent);
        if !self.pending {
            self.settle(quorate);
        }
    }

    /// The verdict is final until the next event. Updates the members' vote reports, and gives all members the voter sets
    /// that some of them had.
    fn settle(&mut self, quorate: bool) {
        let voter_sets = in_force(&self.members);
        let Some((first, rest)) = voter_sets.split_first() else { return };
        let first = raised(first, self.verdict.expected, rest.is_empty());
        for vote_report in &mut self.members {
            vote_report.quorate = quorate;
            vote_report.is_waiting = !quorate && (vote_report.wait_for_all || vote_report.is_waiting);
            vote_report.history_lost &= !quorate;
            // Without quorum, only voter sets that were agreed on with quorum are forwarded.
            if quorate || vote_report.voter_set.number < first.number {
                vote_report.voter_set = Arc::clone(&first);
                vote_report.pending.clear();
                vote_report.pending.extend(rest.iter().take(VoteReport::PENDING_MAX).cloned());
            }
        }
    }
}

/// Raises the expected votes if more votes are present than expected: an operator had set too few.
fn raised(voter_set: &Arc<VoterSet>, expected: u32, alone: bool) -> Arc<VoterSet> {
    if alone && voter_set.expected < expected {
        return Arc::new(voter_set.raised(expected));
    }
    Arc::clone(voter_set)
}

pub(crate) fn reconfigure(vote_report: &mut VoteReport, change: &Change, voter_sets: &[Arc<VoterSet>]) {
    let Change::Reconfigured { listed, wait_for_all, device_votes } = change else { return };
    vote_report.is_waiting &= *wait_for_all;
    vote_report.wait_for_all = *wait_for_all;
    vote_report.device.votes = *device_votes;
    vote_report.votes = listed.votes(vote_report.node).unwrap_or(0);
    // An earlier voter set does not count: the latest one would replace it.
    let next = match voter_sets.last().filter(|voter_set| voter_set.is_like(listed)) {
        Some(same) => Arc::clone(same),
        None => {
            let number = voter_sets.last().map_or(0, |voter_set| voter_set.number).saturating_add(1);
            Arc::new(listed.numbered(number))
        }
    };
    add_pending(vote_report, &next);
}

/// Whether a vote report has room for another pending voter set.
fn has_room_for(vote_report: &VoteReport, next: &Arc<VoterSet>) -> bool {
    vote_report.pending.len() < VoteReport::PENDING_MAX
        || vote_report.pending.iter().any(|known| known.is_like(next))
}

/// Adds a pending voter set. It replaces an earlier one that differs only in its number.
fn add_pending(vote_report: &mut VoteReport, next: &Arc<VoterSet>) {
    if vote_report.voter_set == *next {
        return;
    }
    vote_report.pending.retain(|known| !(known.is_like(next) && known.number <= next.number));
    if vote_report.pending.len() < VoteReport::PENDING_MAX {
        vote_report.pending.push(Arc::clone(next));
    }
}

/// Makes equal voter sets share one allocation, so that comparing them is cheap.
fn share(vote_reports: &mut [VoteReport]) {
    let mut seen: Vec<Arc<VoterSet>> = Vec::new();
    for vote_report in vote_reports {
        for voter_set in std::iter::once(&mut vote_report.voter_set).chain(&mut vote_report.pending) {
            match seen.iter().find(|other| *other == voter_set) {
                Some(same) => *voter_set = Arc::clone(same),
                None => seen.push(Arc::clone(voter_set)),
            }
        }
    }
}
