//! Computation of the verdict from the vote reports.

use std::{fmt, sync::Arc};

use protocol::mutant;

use crate::{Device, KnownSets, Seat, Version, VoteReport, VoterSet};

/// Whether the members that are present have quorum, and why.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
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

    /// Whether there is quorum, or would be with the vote of the quorum device.
    pub const fn may_have_quorum(&self) -> bool {
        self.is_quorate() || self.device_decides
    }
}

/// Why there is quorum, or why there is none.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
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

impl From<Reason> for api::QuorumReason {
    fn from(reason: Reason) -> Self {
        Self {
            cause: reason.cause(),
            reason: reason.to_string(),
        }
    }
}

impl Reason {
    /// Its word in the admin API.
    pub const fn cause(self) -> api::QuorumCause {
        match self {
            Self::Majority => api::QuorumCause::Majority,
            Self::TwoNode => api::QuorumCause::TwoNode,
            Self::TieWon { .. } => api::QuorumCause::TieWon,
            Self::Master => api::QuorumCause::Device,
            Self::TooFew { .. } => api::QuorumCause::VotesMissing,
            Self::TieLost { .. } => api::QuorumCause::TieLost,
            Self::WaitingForAll { .. } => api::QuorumCause::WaitsForAll,
            Self::Nobody => api::QuorumCause::NoVotes,
        }
    }

    /// Whether this reason means that there is quorum.
    pub const fn is_quorate(self) -> bool {
        matches!(
            self,
            Self::Majority | Self::TwoNode | Self::TieWon { .. } | Self::Master
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Majority => f.write_str("a majority of the votes is present"),
            Self::TwoNode => f.write_str("one of two nodes is enough (two_node)"),
            Self::TieWon { holder } => {
                write!(
                    f,
                    "half of the votes are present, including tie-breaker node {holder}"
                )
            }
            Self::Master => f.write_str("the quorum device votes for this partition (master_wins)"),
            Self::TooFew { missing: 1 } => f.write_str("1 more vote is needed"),
            Self::TooFew { missing } => write!(f, "{missing} more votes are needed"),
            Self::TieLost {
                holder: Some(holder),
            } => {
                write!(
                    f,
                    "half of the votes are present, but not tie-breaker node {holder}"
                )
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

/// Computes the verdict for the members that are present. The order of the vote reports does not
/// matter.
pub fn evaluate(vote_reports: &[VoteReport]) -> Verdict {
    Tally::of(vote_reports).verdict()
}

/// Some nodes, counted by the voter sets in force.
#[derive(Clone, Debug)]
pub struct Tally<'a> {
    /// Ascending by node.
    members: Vec<&'a VoteReport>,
    /// Ascending.
    sets: Vec<Arc<VoterSet>>,
}

/// What the quorum device adds to a partition.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Cast {
    Nothing,
    Votes,
    /// Its votes, and quorum if the voter set has `master_wins`.
    Master,
}

impl<'a> Tally<'a> {
    /// The members of a ring, counted by the voter sets that they know.
    pub fn of(members: &'a [VoteReport]) -> Self {
        Self::new(
            members,
            &KnownSets::union(members.iter().map(|member| &member.known)),
        )
    }

    /// Until the cluster is founded, the members' files are in force.
    pub(crate) fn new(members: &'a [VoteReport], known: &KnownSets) -> Self {
        let mut sets = known.pending.clone();
        if mutant!(ProposalIgnored) {
            sets.clear();
        }
        match &known.decided {
            Some(decided) => sets.push(Arc::clone(decided)),
            None => sets.extend(members.iter().map(|member| Arc::clone(&member.wish.file))),
        }
        sets.sort_unstable();
        sets.dedup();
        let mut members: Vec<_> = members.iter().collect();
        members.sort_by_key(|member| member.node);
        Self { members, sets }
    }

    /// Some of the members, counted by the same voter sets.
    #[must_use]
    pub fn only(&self, is_kept: impl Fn(&VoteReport) -> bool) -> Self {
        Self {
            members: self
                .members
                .iter()
                .copied()
                .filter(|member| is_kept(member))
                .collect(),
            sets: self.sets.clone(),
        }
    }

    /// The voter sets in force, ascending. Quorum has to be won in each of them.
    pub fn sets(&self) -> &[Arc<VoterSet>] {
        &self.sets
    }

    /// The members, ascending by node.
    pub(crate) fn members(&self) -> &[&'a VoteReport] {
        &self.members
    }

    /// The report of a member.
    pub fn member(&self, node: u32) -> Option<&'a VoteReport> {
        Some(
            self.members[self
                .members
                .binary_search_by_key(&node, |member| member.node)
                .ok()?],
        )
    }

    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        let cast = |set: &VoterSet, is_casting: &dyn Fn(&Device) -> bool| {
            let devices = self.devices(set).filter(is_casting);
            match devices.map(|device| device.master_wins).max() {
                None => Cast::Nothing,
                Some(false) => Cast::Votes,
                Some(true) => Cast::Master,
            }
        };
        // Each member needs a grant of its own from the arbiters. One that still waits for it would
        // lose its lease.
        let is_awaited = |device: Device| device.arbiters != 0 && device.alive && !device.polled;
        let verdict = self.decide(&|set| {
            let is_open = self.devices(set).any(is_awaited);
            cast(set, &|device| device.alive && device.casts && !is_open)
        });
        let device_decides = !verdict.is_quorate()
            && self
                .decide(&|set| cast(set, &|device| device.registered))
                .is_quorate();
        Verdict {
            device_decides,
            ..verdict
        }
    }

    /// Whether the members have quorum if these arbiters vote for them: see
    /// [`Rules::arbiters`](crate::Rules::arbiters).
    pub fn wins_with(&self, arbiters: u64) -> bool {
        self.decide(&|set| {
            if set.rules().arbiters == arbiters {
                Cast::Votes
            } else {
                Cast::Nothing
            }
        })
        .is_quorate()
    }

    /// Whether the members' quorum is exclusive only while arbiters vote for them.
    pub fn needs_arbiters(&self) -> bool {
        self.sets
            .iter()
            .any(|set| set.rules().arbiters != 0 && !self.dominates(set))
    }

    /// What the members report of the device that `set` names.
    fn devices(&self, set: &VoterSet) -> impl Iterator<Item = Device> {
        let is_named = |device: &Device| {
            if mutant!(AnyArbiterVotes) {
                return true;
            }
            device.arbiters == set.rules().arbiters
        };
        self.members
            .iter()
            .map(|member| member.device)
            .filter(is_named)
    }

    fn decide(&self, cast: &dyn Fn(&VoterSet) -> Cast) -> Verdict {
        // A reason against quorum is reported before one for it, and a special reason before a
        // plain majority.
        let rank = |verdict: &Verdict| (verdict.is_quorate(), verdict.reason == Reason::Majority);
        let worst = self
            .sets
            .iter()
            .map(|set| self.count(set, cast(set)))
            .min_by_key(rank);
        let nobody = Verdict {
            reason: Reason::Nobody,
            expected: 0,
            total: 0,
            quorum: 1,
            device_decides: false,
        };
        let verdict = worst.unwrap_or(nobody);
        self.awaited_votes(cast).map_or(verdict, |missing| Verdict {
            reason: Reason::WaitingForAll { missing },
            ..verdict
        })
    }

    /// The votes of nodes and of the device that `wait_for_all` still waits for. Nodes that were
    /// taken out of all files are not awaited, except with `two_node`, where nothing else keeps
    /// them from having quorum.
    fn awaited_votes(&self, cast: &dyn Fn(&VoterSet) -> Cast) -> Option<u32> {
        let is_released = self
            .members
            .iter()
            .any(|member| member.quorate && !member.is_waiting);
        if is_released || !self.members.iter().any(|member| member.is_waiting) {
            return None;
        }
        let missing = |set: &Arc<VoterSet>| {
            set.expected()
                - set.rules().extra_votes
                - count(set, |seat| self.member(seat.node).is_some(), cast(set)).total
        };
        let is_pair = self.sets.iter().any(|set| set.rules().two_node);
        let is_all_listed = !is_pair
            && self
                .members
                .iter()
                .all(|member| missing(&member.wish.file) == 0);
        self.sets
            .iter()
            .map(missing)
            .max()
            .filter(|missing| *missing > 0 && !is_all_listed)
    }

    fn count(&self, set: &VoterSet, cast: Cast) -> Verdict {
        let is_whole = self.is_whole(set);
        // A node that has lost its state directory has only its file, which may be old. The device
        // would not notice that.
        let is_unproven = set.version == Version::default() && !is_whole && self.others_win(set);
        count(
            set,
            |seat| is_whole || self.holds(set, seat),
            if is_unproven { Cast::Nothing } else { cast },
        )
    }

    /// Whether the seats that the members do not hold could win `set`, with the quorum device.
    fn others_win(&self, set: &VoterSet) -> bool {
        // The device stores no voter set, so it would vote for the others as readily as for the
        // members.
        let mut cast = Cast::Master;
        if mutant!(DeviceIsWitness) {
            cast = Cast::Nothing;
        }
        count(set, |seat| !self.holds(set, seat), cast).is_quorate()
    }

    /// Whether a member has this seat of `set`: it is the node, with the state directory that the
    /// seat was given to.
    pub(crate) fn holds(&self, set: &VoterSet, seat: &Seat) -> bool {
        let Some(member) = self.member(seat.node) else {
            return false;
        };
        if mutant!(BlankDiskVotes) {
            return true;
        }
        let is_own = |seat: &Seat| seat.disk == Some(member.disk);
        // A seat without a state directory belongs to the one that a ring with quorum has proposed
        // for it.
        let is_proposed = || {
            self.sets
                .iter()
                .filter_map(|set| set.seat(seat.node))
                .any(is_own)
        };
        let is_founder = member.may_found && set.version == Version::default();
        is_own(seat) || seat.disk.is_none() && (is_founder || is_proposed())
    }

    /// The members that have no vote in a voter set in force, although their own file gives them
    /// one.
    pub fn without_vote(&self) -> Vec<u32> {
        let has_vote = |node| {
            self.sets.iter().all(|set| {
                set.seat(node)
                    .is_some_and(|seat| self.is_whole(set) || self.holds(set, seat))
            })
        };
        let listed = self
            .members
            .iter()
            .filter_map(|member| member.wish.file.seat(member.node));
        listed
            .filter(|seat| seat.votes > 0 && !has_vote(seat.node))
            .map(|seat| seat.node)
            .collect()
    }

    /// Whether those members count, too, that have a new state directory. All nodes of `set` must
    /// be present. The old state directories may still be in use elsewhere, so they must be unable
    /// to win. That is not required where it would protect nothing, because the new ones could
    /// found a second cluster.
    fn is_whole(&self, set: &VoterSet) -> bool {
        let is_new = |node| set.seat(node).is_some_and(|seat| !self.holds(set, seat));
        let is_founder = |seat: &Seat| {
            is_new(seat.node)
                && self
                    .member(seat.node)
                    .is_some_and(|member| member.may_found)
        };
        let could_found = || {
            self.members
                .iter()
                .all(|member| count(&member.wish.file, is_founder, Cast::Nothing).is_quorate())
        };
        let mut nodes = set.seats().iter().map(|seat| seat.node);
        let has_all = nodes.clone().all(|node| self.member(node).is_some());
        if !has_all || !nodes.any(is_new) {
            return false;
        }
        if set.version == Version::default() {
            // A node that was added to a cluster knows that this is not its founding.
            self.members.iter().all(|member| !member.is_joining)
        } else {
            !self.others_win(set) || could_found()
        }
    }

    /// Whether the members win `set` if the quorum device votes for them, and the other voters
    /// cannot win it, even with the device. With `two_node` the other node always can, so only the
    /// first part is required.
    pub(crate) fn dominates(&self, set: &VoterSet) -> bool {
        self.count(set, Cast::Master).is_quorate()
            && (!self.others_win(set) || set.rules().two_node || self.is_whole(set))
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
        let has_half = |set: &VoterSet| self.count(set, Cast::Nothing).total > set.expected() / 2;
        self.sets
            .iter()
            .all(|set| !set.rules().master_wins && has_half(set))
    }
}

/// The verdict of one voter set on a partition with some of its seats.
fn count(set: &VoterSet, has: impl Fn(&Seat) -> bool, cast: Cast) -> Verdict {
    let rules = set.rules();
    let expected = set.expected();
    let votes = set
        .seats()
        .iter()
        .filter(|seat| has(seat))
        .map(|seat| seat.votes)
        .reduce(|sum, votes| sum + votes);
    // The device votes for nodes, never by itself.
    let cast = if votes.is_some() { cast } else { Cast::Nothing };
    let total = votes.unwrap_or(0)
        + if cast == Cast::Nothing {
            0
        } else {
            rules.device_votes
        };
    let quorum = if rules.two_node { 1 } else { expected / 2 + 1 };
    let reason = if total > expected / 2 {
        Reason::Majority
    } else if total >= quorum {
        Reason::TwoNode
    } else if cast == Cast::Master && rules.master_wins {
        Reason::Master
    } else if rules.tie_breaker.is_some() && total * 2 == expected {
        match set.tie_breaker_node() {
            Some(holder) if set.seat(holder).is_some_and(&has) => Reason::TieWon { holder },
            holder => Reason::TieLost { holder },
        }
    } else {
        Reason::TooFew {
            missing: quorum - total,
        }
    };
    Verdict {
        reason,
        expected,
        total,
        quorum,
        device_decides: false,
    }
}
