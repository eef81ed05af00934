//! The quorum rule. [`Tally::decide`] is all of it, and the numbers in its comments are those of
//! `docs/reference/guarantees.md`.
//!
//! Invariant: only the stored voters, or all listed nodes together, give quorum. The other steps
//! can only withhold it, so they need no proof of safety.

use std::sync::Arc;

use protocol::mutant;

use crate::{
    Attendance, KnownSets, Reason, Verdict, VoteReport, Voter, VoterSet, WaitForAll,
    count::{DeviceVote, count, count_listed},
    partition::Partition,
};

/// Computes the verdict for the members that are present. The order of the vote reports does not
/// matter.
pub fn evaluate(vote_reports: &[VoteReport]) -> Verdict {
    Tally::of(vote_reports).verdict()
}

/// Some nodes, and the voter sets by which they are counted.
#[derive(Clone, Debug)]
pub struct Tally<'a> {
    pub(crate) members: Partition<'a>,
    pub(crate) known: KnownSets,
    /// See [`Self::sets`].
    sets: Vec<Arc<VoterSet>>,
}

/// Which votes of a voter set a verdict rests on.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Basis {
    /// Its votes, with any [`Adjustment`](crate::Adjustment). This is the usual case.
    Current,
    /// Its listed votes. For example, five nodes have shrunk to two, and one of these fails when the
    /// other three return.
    Listed,
    /// An adjustment that the members no longer ask for, since they have restarted.
    Expired,
}

/// The vote of the device that a voter set names.
type Devices<'a> = &'a dyn Fn(&VoterSet) -> DeviceVote;

/// The decision.
impl Tally<'_> {
    fn decide(&self, devices: Devices<'_>) -> Verdict {
        // 1 and 2: a majority of the stored voters, and during a change also of the new ones.
        // 5: force has replaced the stored voters, so it needs no step here.
        let Some((_, mut verdict)) = self.strictest_set(devices) else {
            return Verdict::NOBODY;
        };
        if let Some(missing) = self.votes_awaited_by_wait_for_all() {
            verdict.reason = Reason::WaitingForAll { missing };
        } else if let Some(missing) = self.nodes_awaited_for_bootstrap() {
            // 3: without stored voters, the absent nodes could be a running cluster.
            verdict.reason = Reason::Bootstrap { missing };
        } else if verdict.is_quorate()
            && let Some(by_file) = self.shortfall_after_start(devices)
        {
            // 4: the stored voters could come from an old snapshot.
            verdict = verdict.also_by(by_file);
            verdict.reason = Reason::JustStarted;
        }
        verdict
    }

    /// The active voter set whose verdict is reported, with that verdict. A reason against quorum
    /// comes before one for it, and a special reason before a plain majority.
    pub(crate) fn strictest_set(&self, devices: Devices<'_>) -> Option<(&VoterSet, Verdict)> {
        self.sets
            .iter()
            .map(|set| (&**set, self.count(set, devices(set)).0))
            .min_by_key(|(_, verdict)| (verdict.is_quorate(), verdict.reason == Reason::Majority))
    }

    /// How many listed nodes a new cluster still waits for. `None` if it does not wait.
    ///
    /// Suppose that alpha runs alone, and beta and gamma start out of its reach, with empty state
    /// directories and a file that lists all three. If a majority of that file were enough, both
    /// sides would have quorum.
    fn nodes_awaited_for_bootstrap(&self) -> Option<u32> {
        if mutant!(MajorityBootstraps) {
            return None;
        }
        // With an explicit `wait_for_all: 0`, the administrator accepts that risk.
        let waives = |member: &VoteReport| member.desired.wait_for_all == WaitForAll::Never;
        if self.known.decided.is_some() || self.members.iter().all(waives) {
            return None;
        }
        let absent = u32::try_from(self.members.absent_listed().len()).unwrap_or(u32::MAX);
        (absent > 0).then_some(absent)
    }

    /// If the members have all just started, and none of their configuration files gives them
    /// quorum, returns the verdict by one of those files.
    ///
    /// For example, alpha's state directory is restored from the time when alpha was the only
    /// voter. By that record it has quorum alone, although beta and gamma are running. Only its
    /// file, which lists all three, shows that it is a minority.
    fn shortfall_after_start(&self, devices: Devices<'_>) -> Option<Verdict> {
        if mutant!(FileIgnoredAtStart) {
            return None;
        }
        if !self.members.have_all_just_started() {
            return None;
        }
        let by = |set: &VoterSet| self.members.count_with(set, devices(set));
        // A permanent force overrules the files also after a restart.
        if self.known.is_remembered && self.sets.iter().any(|it| by(&it.adjusted()).is_quorate()) {
            return None;
        }
        let verdicts = self.members.files().map(|file| by(file));
        verdicts
            .max_by_key(Verdict::is_quorate)
            .filter(|best| !best.is_quorate())
    }

    /// How many votes `wait_for_all` still waits for. `None` if it does not withhold quorum.
    fn votes_awaited_by_wait_for_all(&self) -> Option<u32> {
        // A node that restarts and joins a quorate partition must not make that partition wait.
        let is_released = self.members.iter().any(|it| it.quorate && !it.is_waiting);
        if is_released || !self.members.iter().any(|member| member.is_waiting) {
            return None;
        }
        let missing = |set: &Arc<VoterSet>| -> u32 {
            let counted = self.known.counted(set);
            // Compare machines, not node ids. If one node of a `two_node` pair restarts under the
            // id of the other, that other node is still absent, and may have quorum.
            let absent = self.attendance(set).awaited();
            let voters = absent.iter().filter_map(|node| counted.voter(*node));
            voters.map(|voter| voter.votes).sum()
        };
        let listed = self.members.files().map(missing).max()?;
        let stored = self.sets.iter().map(missing).max()?;
        let waits = |member: &VoteReport| member.is_waiting && missing(&member.desired.file) > 0;
        let awaited = match self.sets.iter().find(|set| set.rules().two_node) {
            // Each member waits by its own file, and one that has nothing to wait for releases the
            // others. Otherwise a rollout that removes a dead node would wait for that node until
            // its last restart. Only `two_node` needs the wait for safety.
            None if !self.members.iter().all(waits) => 0,
            // With `two_node`, alpha can add gamma and delta while beta is off. If alpha is then
            // reinstalled and meets only beta, the stored pair looks complete, although gamma and
            // delta may have quorum. Only the files still name them.
            Some(pair) if self.attendance(pair).is_rebuilt => stored.max(listed),
            _ => stored,
        };
        (awaited > 0).then_some(awaited)
    }

    /// Whether the votes of `set` come from an operator's `-e` or `-v`. An operator who raises the
    /// expected votes wants quorum to be harder to get, so there is no fallback to the listed
    /// votes.
    ///
    /// This applies only to the latest set. The members may need the listed votes of the set that
    /// the command is replacing, and would otherwise lose quorum by running the command.
    fn is_set_by_operator(&self, set: &VoterSet) -> bool {
        let is_latest = self.sets.last().is_some_and(|it| it.version == set.version);
        is_latest && set.force().is_none() && self.members.iter().all(|it| it.is_overridden)
    }

    /// The verdict of one voter set on the members. The set is first counted with the votes that
    /// were set at run time (its adjustment). If those give no quorum or have expired, it is
    /// counted with the votes that the file had listed.
    fn count(&self, set: &VoterSet, device: DeviceVote) -> (Verdict, Basis) {
        let attendance = self.attendance(set);
        let is_present = |voter: &Voter| attendance.has(voter);
        let current = count(&set.adjusted(), is_present, device);
        // When all members have restarted, they no longer ask for run-time votes. Those stay in the
        // stored set until it is replaced, because absent nodes may still count by them.
        let has_expired = set.adjustment().is_some() && !self.known.is_remembered;
        if !has_expired && (current.is_quorate() || self.is_set_by_operator(set)) {
            return (current, Basis::Current);
        }
        let mut listed = count_listed(set, &is_present, device);
        if !count(set, is_present, device).is_quorate() {
            // Expected votes that no node has are waived only if no file asks for them any more.
            // Otherwise, too high an `expected_votes` could never be corrected.
            for file in self.members.files() {
                listed = listed.also_by(self.members.count_with(file, device));
            }
        }
        if listed.is_quorate() {
            // Otherwise clients would see the expected votes dip until those of the file are stored.
            let of_files = self.members.files().map(|file| file.expected());
            listed.expected = of_files.fold(listed.expected, u32::max);
            (listed, Basis::Listed)
        } else if !has_expired {
            (current, Basis::Current)
        } else if current.is_quorate() && set.force().is_none() {
            // For example, last man standing had shrunk five nodes to two, and both have restarted.
            // They keep quorum, because the other three cannot have it. The tools show the listed
            // votes again, as with corosync after a restart.
            listed.reason = current.reason;
            listed.quorum = listed.total;
            (listed, Basis::Expired)
        } else {
            (listed, Basis::Listed)
        }
    }
}

impl<'a> Tally<'a> {
    /// The members of a ring, counted by the voter sets that they know.
    pub fn of(members: &'a [VoteReport]) -> Self {
        let known = KnownSets::union(members.iter().map(|member| &member.known));
        Self::new(members, known)
    }

    pub(crate) fn new(members: &'a [VoteReport], known: KnownSets) -> Self {
        let members = Partition::new(members.iter());
        // A proposal counts at once: other nodes may have decided it after these lost contact.
        let mut sets = known.pending.clone();
        if mutant!(ProposalIgnored) {
            sets.clear();
        }
        match &known.decided {
            Some(decided) => sets.push(Arc::clone(decided)),
            None => sets.extend(members.files().cloned()),
        }
        sets.sort_unstable();
        sets.dedup();
        Self {
            members,
            known,
            sets,
        }
    }

    /// Some of the members, counted by the same voter sets.
    #[must_use]
    pub fn only(&self, is_kept: impl Fn(&VoteReport) -> bool) -> Self {
        Self {
            members: Partition::new(self.members.iter().filter(|member| is_kept(member))),
            known: self.known.clone(),
            sets: self.sets.clone(),
        }
    }

    /// The active voter sets, ascending: the decided one and all later proposals. Before the
    /// bootstrap, they are the members' files.
    pub fn sets(&self) -> &[Arc<VoterSet>] {
        &self.sets
    }

    /// The voter set from which the next one is derived. `None` if there is no member.
    pub(crate) fn latest(&self) -> Option<&VoterSet> {
        let latest = self.known.latest();
        Some(latest.or_else(|| self.members.commonest_file())?)
    }

    /// The report of a member.
    pub fn member(&self, node: u32) -> Option<&'a VoteReport> {
        self.members.get(node)
    }

    /// Which voters of an active set are present.
    pub fn attendance(&self, set: &VoterSet) -> Attendance {
        Attendance::of(set, &self.members, &self.sets)
    }

    /// Which votes of an active set count for the members.
    pub fn basis(&self, set: &VoterSet) -> Basis {
        self.count(set, self.members.device_vote(set)).1
    }

    /// The verdict, with the device's present vote.
    pub fn verdict(&self) -> Verdict {
        let mut verdict = self.decide(&|set| self.members.device_vote(set));
        if !verdict.is_quorate() {
            // If the device's vote would change the result, clients are not told "no quorum" before
            // it has voted: see `VoteState::is_pending`.
            let with_device = self.decide(&|set| self.members.possible_device_vote(set));
            verdict.device_decides = with_device.is_quorate();
        }
        verdict
    }

    /// Whether the members have quorum if no device votes for them.
    pub(crate) fn has_quorum_without_device(&self) -> bool {
        self.decide(&|_| DeviceVote::None).is_quorate()
    }

    /// Whether the members have quorum if these arbiters vote for them: see
    /// [`Rules::arbiters`](crate::Rules::arbiters).
    pub fn has_quorum_with(&self, arbiters: u64) -> bool {
        let vote = |set: &VoterSet| {
            if set.rules().arbiters == arbiters {
                DeviceVote::Votes
            } else {
                DeviceVote::None
            }
        };
        self.decide(&vote).is_quorate()
    }
}

/// What the members can rule out about other partitions.
impl Tally<'_> {
    /// Whether the members have quorum by `set` if the device votes for them, and the absent voters
    /// have none even if it votes for those. With `two_node` the other node always has, so only the
    /// first part is required.
    pub(crate) fn dominates(&self, set: &VoterSet) -> bool {
        let attendance = self.attendance(set);
        self.count(set, DeviceVote::Master).0.is_quorate()
            && (attendance.is_rebuilt || set.rules().two_node || !attendance.may_have_rival(set))
    }

    /// Whether the members' quorum is exclusive only while arbiters vote for them.
    pub fn needs_arbiters(&self) -> bool {
        let mut with_arbiters = self.sets.iter().filter(|set| set.rules().arbiters != 0);
        with_arbiters.any(|set| !self.dominates(set))
    }

    /// Whether each partition with quorum contains one of the members.
    pub fn is_blocking(&self) -> bool {
        !self
            .sets
            .iter()
            .any(|set| self.attendance(set).may_have_rival(set))
    }

    /// Whether no other nodes can have quorum while the members stay together, except with
    /// `two_node`.
    pub fn is_decisive(&self) -> bool {
        self.sets.iter().all(|set| self.dominates(set))
    }

    /// Whether the members have more than half of the expected votes in each voter set, and no
    /// device decides alone. Then every partition with quorum contains one of them, except with
    /// `two_node`.
    pub fn is_majority(&self) -> bool {
        let has_half =
            |set: &VoterSet| self.count(set, DeviceVote::None).0.reason == Reason::Majority;
        self.sets
            .iter()
            .all(|set| !set.rules().master_wins && has_half(set))
    }
}
