//! The state of votes that one node keeps from one configuration to the next.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    Change, Device, Effectiveness, Refusal, Settings, Verdict, VoteReport, VoteState, VoterSet,
    vote_state::reconfigure,
};

/// One node's state of votes.
///
/// The node sends its [`vote_report`](Self::vote_report) to all members of a new configuration. When all members have all
/// vote reports, [`assemble`](Self::assemble) computes the verdict. Then [`apply`](Self::apply) handles changes in the total
/// order. So all members of one configuration have the same vote reports and reach the same verdict. If the exchange of
/// vote reports is aborted, `assemble` is not called.
#[derive(Clone, Debug)]
pub struct NodeVotes {
    settings: Settings,
    own: VoteReport,
    /// The last configuration for which [`assemble`](Self::assemble) was called.
    vote_state: Option<VoteState>,
    /// Nodes that announced their departure and have not been present since.
    gone: BTreeSet<u32>,
    /// A change of the configuration file that has not been delivered to the other members yet.
    unannounced: Option<Change>,
    /// The highest number of expected votes so far.
    expected_max: u32,
    /// The voter set of the configuration file that was applied last.
    listed: Arc<VoterSet>,
    /// A changed file that is applied when some nodes have stopped.
    postponed: Option<Box<Postponed>>,
    /// The node has started with such a file. Perhaps no other node remembers that a reload is due.
    awaits_reload: bool,
    /// The due reload was requested in the current configuration. It can be refused.
    has_requested: bool,
}

/// The votes that a node finds on its disk when it starts. A new voter set takes effect once every member has stored
/// it. Then any majority of the old voter set contains a node that has the new one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StoredVotes {
    /// The voter set that was in force.
    pub voter_set: VoterSet,
    /// Voter sets that may have replaced it.
    pub pending: Vec<VoterSet>,
    /// The voter set of the configuration file that was applied last.
    pub listed: VoterSet,
    /// A changed file that is applied when some nodes have stopped.
    pub postponed: Option<Box<Postponed>>,
    /// The highest number of expected votes ever.
    pub expected_max: u32,
    /// For how long other nodes may still rely on quorum in a configuration that ended with this node. Zero if that is not
    /// known.
    pub lease: Duration,
}

/// A changed configuration file that all nodes have accepted, but that lacks nodes which still run. It is applied when they
/// have stopped. Until then the previous votes stay in force, even on nodes that start again with this file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Postponed {
    /// The voter set of the file.
    pub listed: VoterSet,
    /// Until then: whether the node waits for all nodes after a start.
    pub wait_for_all: bool,
    /// Until then: the votes of the quorum device; 0 if there is none.
    pub device_votes: u32,
    /// Until then: whether the device's vote alone gives quorum.
    pub master_wins: bool,
}

/// What a starting node has stored about its earlier incarnations.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum VoteHistory {
    /// There is no record: the node has never run, and uses its configuration file.
    #[default]
    FirstStart,
    /// The record of the last incarnation.
    Stored(StoredVotes),
    /// There is a record, but it cannot be read. The node's votes count when all nodes are present, or after it has
    /// joined a partition with quorum.
    Unreadable,
}

impl NodeVotes {
    /// A node that starts. It has no quorum before it is assembled, not even in a cluster of one node.
    pub fn new(mut settings: Settings, history: VoteHistory) -> Self {
        let listed = &Arc::clone(&settings.voter_set);
        let lost = history == VoteHistory::Unreadable;
        let votes = match history {
            VoteHistory::Stored(votes) => Some(votes),
            VoteHistory::FirstStart | VoteHistory::Unreadable => None,
        };
        let expected_max = votes.as_ref().map_or(0, |votes| votes.expected_max);
        let mut wait_for_all = settings.wait_for_all;
        let (mut applied, mut postponed) = (Arc::clone(listed), None);
        let (mut voter_set, pending) = match votes {
            Some(StoredVotes { voter_set, pending, listed: before, postponed: Some(changed), .. })
                if changed.listed.has_votes_of(listed) =>
            {
                wait_for_all = changed.wait_for_all;
                // Another device counts when the file is applied.
                settings.device.take_if(|device| {
                    (device.votes, device.master_wins) != (changed.device_votes, changed.master_wins)
                });
                (applied, postponed) = (Arc::new(before), Some(changed));
                (voter_set, pending)
            }
            Some(votes) if votes.listed.is_like(listed) => (votes.voter_set, votes.pending),
            Some(votes) if votes.listed.has_votes_of(listed) => {
                (votes.voter_set.ruled_by(listed), votes.pending)
            }
            // The file was changed while the node was down. The operator must make the same change on all nodes.
            Some(votes) => (listed.numbered(votes.voter_set.number), votes.pending),
            None => (VoterSet::clone(listed), Vec::new()),
        };
        // With these features the voter set may lack nodes that have left or were lost. The votes of this node count
        // only when all nodes of the voter set are present. The highest value ever includes votes that are not in the
        // voter set, so all would never be present.
        let shrinks = settings.last_man_standing.is_some() || settings.downscale_floor.is_some();
        if settings.expected_votes_tracking && !shrinks {
            voter_set = voter_set.raised(expected_max);
        }
        // A lower value set by an operator was meant for the nodes that were left then. It must not apply to a node
        // that starts.
        let device_votes = settings.device.map_or(0, |device| device.votes);
        let whole = |voter_set: VoterSet| voter_set.raised(voter_set.total().saturating_add(device_votes));
        let voter_set = whole(voter_set);
        let pending = pending.into_iter().map(whole);
        let own = VoteReport {
            node: settings.node,
            votes: listed.votes(settings.node).unwrap_or(0),
            voter_set: Arc::new(voter_set),
            pending: pending.take(VoteReport::PENDING_MAX).map(Arc::new).collect(),
            quorate: false,
            is_waiting: wait_for_all,
            // The nodes that a postponed file lacks may never be present again.
            history_lost: lost || shrinks && postponed.is_none(),
            leaving: false,
            device: Device { votes: settings.device.map_or(0, |device| device.votes), ..Device::default() },
            wait_for_all,
        };
        Self {
            settings,
            own,
            vote_state: None,
            gone: BTreeSet::new(),
            unannounced: None,
            expected_max,
            listed: applied,
            awaits_reload: postponed.is_some(),
            has_requested: false,
            postponed,
        }
    }

    /// The node's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The last assembled configuration, with all changes since.
    pub fn vote_state(&self) -> Option<&VoteState> {
        self.vote_state.as_ref()
    }

    /// The node's own vote report, as the other members have it.
    pub fn own(&self) -> &VoteReport {
        &self.own
    }

    /// The highest number of expected votes so far.
    pub fn expected_max(&self) -> u32 {
        self.expected_max
    }

    /// The votes to write to stable storage, with this `lease`.
    pub fn stored_votes(&self, lease: Duration) -> StoredVotes {
        let vote_report = self.vote_report();
        StoredVotes {
            voter_set: VoterSet::clone(&vote_report.voter_set),
            pending: vote_report.pending.iter().map(|voter_set| VoterSet::clone(voter_set)).collect(),
            listed: VoterSet::clone(&self.listed),
            postponed: self.postponed.clone(),
            expected_max: self.expected_max,
            lease,
        }
    }

    /// The vote report for a new configuration. The device has not voted in that configuration yet.
    pub fn vote_report(&self) -> VoteReport {
        let mut vote_report = self.own.clone();
        if let Some(change) = &self.unannounced {
            let voter_sets = self.vote_state.as_ref().map(VoteState::voter_sets);
            reconfigure(&mut vote_report, change, &voter_sets.unwrap_or_default());
        }
        vote_report.device = Device { polled: false, casts: false, ..vote_report.device };
        vote_report
    }

    /// Computes the verdict from the vote reports of all members. A member whose votes are unknown has no vote report.
    pub fn assemble(&mut self, vote_reports: Vec<VoteReport>) -> Verdict {
        let vote_state = VoteState::new(vote_reports);
        self.unannounced = None;
        self.has_requested = false;
        self.gone.retain(|node| vote_state.member(*node).is_none());
        let verdict = vote_state.verdict();
        self.vote_state = Some(vote_state);
        self.remember();
        verdict
    }

    /// Checks whether a change would currently be accepted.
    ///
    /// # Errors
    /// The reason why it would be refused.
    pub fn check(&self, change: &Change) -> Result<(), Refusal> {
        let tracked = if self.settings.expected_votes_tracking { self.expected_max } else { 0 };
        self.vote_state.as_ref().ok_or(Refusal::NoVoteReports)?.check(change, tracked)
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
        let verdict =
            self.vote_state.as_mut().ok_or(Refusal::NoVoteReports)?.apply(sender, change, effectiveness)?;
        match change {
            Change::Leaving => {
                self.gone.insert(sender);
            }
            Change::Reconfigured { .. } if sender == self.settings.node => self.unannounced = None,
            _ => {}
        }
        self.remember();
        Ok(verdict)
    }

    /// All nodes have accepted a changed configuration file with this voter set; see [`Postponed`].
    pub fn postpone(&mut self, listed: &VoterSet) {
        let device = self.settings.device;
        self.postponed = Some(Box::new(Postponed {
            listed: listed.clone(),
            wait_for_all: self.own.wait_for_all,
            device_votes: device.map_or(0, |device| device.votes),
            master_wins: device.is_some_and(|device| device.master_wins),
        }));
    }

    /// Whether nodes outside of the current configuration may have quorum.
    pub fn others_may_have_quorum(&self) -> bool {
        self.vote_state
            .as_ref()
            .is_none_or(|vote_state| !vote_state.verdict().is_quorate() && !vote_state.has_majority())
    }

    /// Whether a postponed file must be applied now, and perhaps no other node remembers that. `true` is returned once in each
    /// configuration.
    ///
    /// The nodes that the file lacks are absent, and cannot have quorum elsewhere.
    pub fn take_due_reload(&mut self) -> bool {
        let (listed, may_request) = (&self.settings.voter_set, self.awaits_reload && !self.has_requested);
        let all_listed = |vote_state: &VoteState| {
            vote_state.members().iter().all(|vote_report| listed.votes(vote_report.node).is_some())
        };
        let is_due =
            may_request && self.vote_state.as_ref().is_some_and(all_listed) && !self.others_may_have_quorum();
        self.has_requested |= is_due;
        is_due
    }

    /// Applies a changed configuration file. The caller sends the returned change to all members. Until it is
    /// delivered, it only affects this node's vote report for the next configuration.
    ///
    /// If the file lists the same votes as before, it does not bring back nodes that the voter set has lost since.
    #[must_use]
    pub fn reconfigure(&mut self, settings: Settings) -> Change {
        let (listed, vote_report) = (&settings.voter_set, self.vote_report());
        let latest = vote_report.pending.iter().fold(&vote_report.voter_set, |latest, other| {
            if other.number > latest.number { other } else { latest }
        });
        let has_shrunk = listed.has_votes_of(&self.listed)
            && lacks_voters(latest, listed)
            && !lacks_voters(listed, latest)
            && latest.votes(settings.node).is_some();
        let change = Change::Reconfigured {
            listed: if has_shrunk { latest.ruled_by(listed) } else { VoterSet::clone(listed) },
            wait_for_all: settings.wait_for_all,
            device_votes: settings.device.map_or(0, |device| device.votes),
        };
        self.listed = Arc::clone(listed);
        (self.postponed, self.awaits_reload) = (None, false);
        self.settings = settings;
        self.unannounced = Some(change.clone());
        change
    }

    /// The next voter set, if one is needed and this node must propose it.
    pub fn propose(&self) -> Option<Change> {
        let floor = self.settings.downscale_floor;
        self.as_proposer()?.successor(&self.gone, floor, &self.listed).map(Change::Elect)
    }

    /// The voter set without those nodes that a postponed file lacks and that are absent. Otherwise half of a cluster
    /// could not be removed one by one. Each member that knows the file proposes the same.
    pub fn removal(&self) -> Option<Change> {
        let (vote_state, postponed) = (self.vote_state.as_ref()?, self.postponed.as_ref()?);
        let removed = vote_state.removed(&postponed.listed);
        let next =
            if removed.is_empty() { None } else { vote_state.successor(&removed, Some(1), &self.listed) };
        next.map(Change::Elect)
    }

    /// Whether last man standing will remove nodes from the voter set when its window ends.
    pub fn can_shrink(&self) -> bool {
        self.settings.last_man_standing.is_some()
            && self.vote_state.as_ref().is_some_and(|vote_state| vote_state.shrunk().is_some())
    }

    /// The voter set of the nodes that are left, if this node must propose it. Call this when the window of last man
    /// standing has ended.
    pub fn shrink(&self) -> Option<Change> {
        let vote_state = self.as_proposer()?;
        self.settings.last_man_standing.and_then(|_| vote_state.shrunk()).map(Change::Elect)
    }

    /// The vote state, if this node is the one that proposes voter sets.
    fn as_proposer(&self) -> Option<&VoteState> {
        self.vote_state.as_ref().filter(|vote_state| vote_state.proposer() == Some(self.settings.node))
    }

    fn remember(&mut self) {
        let Some(vote_state) = &self.vote_state else { return };
        if let Some(own) = vote_state.member(self.settings.node) {
            self.own.clone_from(own);
        }
        let expected = self.own.pending.iter().map(|voter_set| voter_set.expected);
        let expected = expected.fold(self.own.voter_set.expected, u32::max);
        self.expected_max = self.expected_max.max(expected).max(vote_state.verdict().expected);
    }
}

/// Whether `other` has voters that `voter_set` lacks.
fn lacks_voters(voter_set: &VoterSet, other: &VoterSet) -> bool {
    other.voters().iter().any(|voter| voter_set.votes(voter.node).is_none())
}
