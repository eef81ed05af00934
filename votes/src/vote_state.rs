//! The votes of one configuration, and the rule for voter sets: [`VoteState::propose`] and
//! [`VoteState::on_stored`].

use std::{collections::BTreeSet, sync::Arc};

use protocol::mutant;
use serde::{Deserialize, Serialize};

use crate::{
    Device, KnownSets, Rules, Tally, Verdict, Version, VoteReport, VoterSet, VotesError, Wish, wish,
};

/// A change of votes within a configuration. Changes are sent in the total order, so all members
/// reach the same state.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub enum Change {
    /// The state of the sender's quorum device has changed.
    Device(Device),
    /// The sender has read its configuration file again.
    Wish(Wish),
    /// The sender has this proposal on stable storage.
    Stored(Arc<VoterSet>),
    /// The window of last man standing has ended.
    Shrink,
    /// An operator sets the expected votes. Fewer than now mean that the absent nodes are off, as
    /// with [`Self::Force`].
    Expected(u32),
    /// An operator sets a node's votes. Without quorum this is [`Self::Force`], if the members have
    /// a majority then.
    Votes {
        /// The node whose votes are set.
        node: u32,
        /// The new number of votes.
        votes: u32,
    },
    /// An operator states that the absent nodes are off. The members become the voter set at once,
    /// without the rule. Nodes that return get their seats back by ordinary changes.
    Force,
    /// An operator ends the wait for all nodes (`wait_for_all`).
    CancelWaitForAll,
    /// The sender leaves.
    Leaving,
}

/// Why a voter set is not in force yet.
#[derive(Clone, Debug, Eq, Hash, PartialEq, thiserror::Error)]
pub enum Obstacle {
    /// Only a ring with quorum changes the voter set.
    #[error("this partition has no quorum; start the missing nodes, or {FORCE}")]
    NoQuorum,
    /// No member has stored a voter set, so the quorum device counts only if the absent nodes could
    /// not win with it.
    #[error(
        "these nodes have no stored votes, so the quorum device does not count yet; start the missing nodes, or {FORCE}"
    )]
    NotFounded,
    /// The members would lose quorum.
    #[error(
        "it would end quorum: the members would have {total} of the {quorum} votes needed; \
         start the missing nodes or the quorum device, or take the change back"
    )]
    LosesQuorum {
        /// The votes that would be present.
        total: u32,
        /// The votes that quorum would require.
        quorum: u32,
    },
    /// Voters that are absent, or have lost their state directory, could still win a voter set in
    /// force.
    #[error(
        "{} could still get quorum from the quorum device with the old votes; start them with their former state \
         directories, or {FORCE}",
        list(.0)
    )]
    OthersCouldWin(Vec<u32>),
    /// The file removes members, and less than half of the voters are present and stay.
    #[error(
        "it removes running nodes, but fewer than half of the voters are present and stay; start the missing nodes, or take the change back"
    )]
    TooFewStay,
    /// Too few members have stored it.
    #[error("it is not stored yet on {}; check the disk of the state directory there", list(.0))]
    NotStored(Vec<u32>),
    /// These members have other votes in their files than this node.
    #[error("the votes or nodes in the file differ on {}; correct the files, and run `corosyncctl reload`", list(.0))]
    FilesDiffer(Vec<u32>),
    /// These nodes are listed, but have no seat. They get one when they are members.
    #[error("no votes are counted or expected for {} before joining the ring", list(.0))]
    NotJoined(Vec<u32>),
    /// More than [`KnownSets::PENDING_MAX`] voter sets would be pending.
    #[error(
        "too many earlier changes are not stored; check the disks of the state directories, or {FORCE}"
    )]
    TooManyPending,
    /// The wish is no valid voter set.
    #[error("{0}")]
    Votes(#[from] VotesError),
}

const FORCE: &str = "if they are certainly powered off, run `corosyncctl quorum force`";

/// For example `node 2`, or `nodes 2, 3`.
fn list(nodes: &[u32]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u32::to_string).collect();
    format!(
        "node{} {}",
        if nodes.len() == 1 { "" } else { "s" },
        numbers.join(", ")
    )
}

/// Why a change was refused. The state is unchanged.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// The expected votes would be fewer than the votes that are present.
    #[error("expected votes ({expected}) cannot be lower than the {total} votes that are present")]
    BelowTotal {
        /// The requested value.
        expected: u32,
        /// The votes that are present.
        total: u32,
    },
    /// The node has no seat in the voter set.
    #[error("node {0} is not a voter")]
    UnknownNode(u32),
    /// The sender is not a member, or its votes are unknown.
    #[error("node {0} is not a member")]
    NotMember(u32),
    /// The rule does not allow the voter set now.
    #[error("{0}")]
    Obstacle(#[from] Obstacle),
}

/// The votes of one configuration. All its members have the same value.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct VoteState {
    /// Ascending by node. What they know is in `known`.
    members: Vec<VoteReport>,
    known: KnownSets,
    verdict: Verdict,
    /// The members that have stored the last pending voter set, if it was proposed in this
    /// configuration.
    witnesses: Option<BTreeSet<u32>>,
}

impl VoteState {
    /// Computes the verdict for a new configuration. A member whose votes are unknown has no vote
    /// report.
    pub fn new(mut members: Vec<VoteReport>) -> Self {
        members.sort_by_key(|member| member.node);
        let known = KnownSets::union(members.iter().map(|member| &member.known));
        let known = reaffirmed(&members, &known).unwrap_or(known);
        members
            .iter_mut()
            .for_each(|member| member.known = KnownSets::default());
        let verdict = Tally::new(&members, &known).verdict();
        let mut state = Self {
            members,
            known,
            verdict,
            witnesses: None,
        };
        state.recount();
        state
    }

    /// The members' vote reports, with all changes applied, but without the voter sets: see
    /// [`Self::known`].
    pub fn members(&self) -> &[VoteReport] {
        &self.members
    }

    /// The vote report of one member.
    pub fn member(&self, node: u32) -> Option<&VoteReport> {
        self.members.get(
            self.members
                .binary_search_by_key(&node, |member| member.node)
                .ok()?,
        )
    }

    /// The voter sets that the members know.
    pub fn known(&self) -> &KnownSets {
        &self.known
    }

    /// The members, counted by the voter sets in force.
    pub fn tally(&self) -> Tally<'_> {
        Tally::new(&self.members, &self.known)
    }

    /// The current verdict.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Whether the verdict is open: a quorum device has not voted in this configuration yet, and
    /// its vote would give quorum.
    pub fn is_pending(&self) -> bool {
        self.verdict.device_decides
            && self
                .members
                .iter()
                .any(|member| member.device.alive && !member.device.polled)
    }

    /// The voter set that members have to store now, and then report with [`Change::Stored`].
    pub fn proposal(&self) -> Option<&Arc<VoterSet>> {
        self.witnesses.as_ref().and(self.known.pending.last())
    }

    /// Whether the other members can wait for this one, and keep quorum meanwhile. No other nodes
    /// may be able to have it at the same time. With `two_node`, each node has quorum without the
    /// other one in any case.
    pub fn stands_without(&self, node: u32) -> bool {
        let others = self.tally().only(|member| member.node != node);
        self.verdict.is_quorate()
            && (others.sets().iter().all(|set| set.rules().two_node) || others.is_majority())
    }

    /// Whether last man standing would take seats from absent nodes.
    pub fn can_shrink(&self) -> bool {
        let is_absent = |set: &VoterSet| {
            set.seats()
                .iter()
                .any(|seat| self.member(seat.node).is_none())
        };
        self.verdict.is_quorate() && self.latest().is_ok_and(|latest| is_absent(&latest))
    }

    /// Why the votes of `file` could not be proposed now, if all members had it.
    pub fn obstacle(&self, file: &VoterSet) -> Option<Obstacle> {
        self.wanted(file)
            .and_then(|wanted| self.check(wanted))
            .err()
    }

    /// Why the votes of `file`, which is that of a member, are not in force. `None` if they are.
    pub fn waiting(&self, file: &VoterSet) -> Option<Obstacle> {
        let tally = self.tally();
        let latest = self.latest().ok()?;
        let nodes = |is_so: &dyn Fn(&VoteReport) -> bool| {
            tally
                .only(is_so)
                .members()
                .iter()
                .map(|it| it.node)
                .collect()
        };
        if matches!(tally.sets(), [only] if **only == *file) {
            return (!self.verdict.is_quorate() && file.rules().device_votes > 0)
                .then_some(Obstacle::NotFounded);
        }
        let wanted = self.wanted(file);
        let is_latest = wanted.as_ref().is_ok_and(|wanted| wanted.is_like(&latest));
        match (
            wanted.and_then(|wanted| self.check(wanted)),
            &self.witnesses,
        ) {
            (_, Some(stored)) if is_latest => Some(Obstacle::NotStored(nodes(&|member| {
                !stored.contains(&member.node)
            }))),
            (Err(obstacle), _) => Some(obstacle),
            (Ok(Some(_)), _) => Some(Obstacle::FilesDiffer(nodes(&|member| {
                *member.wish.file != *file
            }))),
            (Ok(None), _) => {
                let listed = file.seats().iter().map(|seat| seat.node);
                let absent: Vec<u32> = listed.filter(|node| latest.seat(*node).is_none()).collect();
                (!absent.is_empty()).then_some(Obstacle::NotJoined(absent))
            }
        }
    }

    /// Applies a change of `sender` at its position in the total order, and computes the verdict
    /// again.
    ///
    /// # Errors
    /// The change is refused here, and at all other members, too.
    pub fn apply(&mut self, sender: u32, change: &Change) -> Result<Verdict, Refusal> {
        let member = self
            .members
            .iter_mut()
            .find(|member| member.node == sender)
            .ok_or(Refusal::NotMember(sender))?;
        match change {
            Change::Device(device) => member.device = *device,
            Change::Wish(wish) => member.set_wish(wish.clone(), &self.known),
            Change::Leaving => member.leaving = true,
            Change::CancelWaitForAll => self
                .members
                .iter_mut()
                .for_each(|member| member.is_waiting = false),
            Change::Stored(proposal) => self.on_stored(sender, proposal),
            Change::Shrink => {
                let latest = self.latest()?;
                self.propose(
                    wish::of_members(&self.tally(), &latest, latest.rules().clone())
                        .map_err(Obstacle::Votes)?,
                )?;
            }
            Change::Force => self.force(self.members_of(&*self.latest()?)?),
            Change::Expected(expected) => self.set_expected(*expected)?,
            Change::Votes { node, votes } => self.set_votes(*node, *votes)?,
        }
        if matches!(
            change,
            Change::Expected(_) | Change::Votes { .. } | Change::Force
        ) {
            self.members
                .iter_mut()
                .for_each(|member| member.is_overridden = *change != Change::Force);
        }
        self.recount();
        Ok(self.verdict)
    }

    /// The voter set that the members would wish if all of them had `file`.
    fn wanted(&self, file: &VoterSet) -> Result<VoterSet, Obstacle> {
        let tally = self.tally();
        let latest = self.latest()?;
        if wish::overrules(&tally, &latest, file) {
            return Err(Obstacle::TooFewStay);
        }
        Ok(wish::of_file(&tally, &latest, file)?)
    }

    /// The first half of the rule. Returns the voter sets that would be in force with `next` as a
    /// proposal, or `None` if nothing is left to decide. A proposal that the members could not
    /// decide is not made: it would only narrow quorum.
    fn check(&self, mut next: VoterSet) -> Result<Option<KnownSets>, Obstacle> {
        let latest = self.latest()?;
        if next.is_like(&latest) && (self.witnesses.is_some() || self.known.pending.is_empty()) {
            return Ok(None);
        }
        if !self.verdict.is_quorate() {
            return Err(Obstacle::NoQuorum);
        }
        next.version = Version {
            number: latest.version.number.saturating_add(1),
            ..latest.version
        };
        let mut known = self.known.clone();
        known.add(Arc::new(next));
        let tally = Tally::new(&self.members, &known);
        let mut verdict = tally.verdict();
        if mutant!(UnwinnableProposal) {
            verdict = self.verdict;
        }
        if !verdict.is_quorate() {
            let Verdict { total, quorum, .. } = verdict;
            return Err(Obstacle::LosesQuorum { total, quorum });
        }
        if let Some(old) = undominated(&tally) {
            let others = old.seats().iter().filter(|seat| !tally.holds(old, seat));
            return Err(Obstacle::OthersCouldWin(
                others.map(|seat| seat.node).collect(),
            ));
        }
        if known.pending.len() > KnownSets::PENDING_MAX {
            Err(Obstacle::TooManyPending)
        } else {
            Ok(Some(known))
        }
    }

    fn propose(&mut self, next: VoterSet) -> Result<(), Obstacle> {
        if let Some(known) = self.check(next)? {
            self.known = known;
            self.witnesses = Some(BTreeSet::new());
        }
        Ok(())
    }

    /// The second half of the rule.
    fn on_stored(&mut self, sender: u32, proposal: &Arc<VoterSet>) {
        // A later proposal may have replaced this one while the sender wrote it.
        if self.proposal() != Some(proposal) {
            return;
        }
        if mutant!(OneWitnessDecides) {
            return self.decide(Arc::clone(proposal));
        }
        let witnesses = self.witnesses.as_mut().expect("there is a proposal");
        witnesses.insert(sender);
        let stored =
            Tally::new(&self.members, &self.known).only(|member| witnesses.contains(&member.node));
        if undominated(&stored).is_none() {
            self.decide(Arc::clone(proposal));
        }
    }

    fn force(&mut self, mut next: VoterSet) {
        let Version { forced, number } = self
            .latest()
            .map_or_else(|_| Version::default(), |latest| latest.version);
        next.version = Version {
            forced: forced.saturating_add(1),
            number: number.saturating_add(1),
        };
        self.members
            .iter_mut()
            .for_each(|member| member.is_waiting = false);
        self.decide(Arc::new(next));
    }

    /// The only place where voters or rules are replaced.
    fn decide(&mut self, next: Arc<VoterSet>) {
        self.known = KnownSets {
            decided: Some(next),
            pending: Vec::new(),
        };
        self.witnesses = None;
    }

    /// The members with the votes that they have in `set`, independent of absent nodes and of the
    /// device.
    fn members_of(&self, set: &VoterSet) -> Result<VoterSet, Obstacle> {
        let rules = Rules {
            extra_votes: 0,
            device_votes: 0,
            master_wins: false,
            ..set.rules().clone()
        };
        Ok(wish::of_members(&self.tally(), set, rules)?)
    }

    fn set_expected(&mut self, expected: u32) -> Result<(), Refusal> {
        let latest = self.latest()?;
        let all = latest.expecting(expected);
        if expected >= latest.expected() || self.verdict.is_quorate() && all.expected() == expected
        {
            return Ok(self.propose(all)?);
        }
        let next = self.members_of(&latest)?.expecting(expected);
        let total = next.total();
        let quorum = expected / 2 + 1;
        if expected < total.max(self.verdict.total) {
            return Err(Refusal::BelowTotal {
                expected,
                total: total.max(self.verdict.total),
            });
        }
        if total < quorum {
            return Err(Obstacle::LosesQuorum { total, quorum }.into());
        }
        if self.propose(next.clone()).is_err() {
            self.force(next);
        }
        Ok(())
    }

    fn set_votes(&mut self, node: u32, votes: u32) -> Result<(), Refusal> {
        let latest = self.latest()?;
        let mut seats = latest.seats().to_vec();
        seats
            .iter_mut()
            .find(|seat| seat.node == node)
            .ok_or(Refusal::UnknownNode(node))?
            .votes = votes;
        let next = VoterSet::new(seats, latest.rules().clone())
            .map_err(Obstacle::Votes)?
            .expecting(latest.expected());
        if self.verdict.is_quorate() {
            return Ok(self.propose(next)?);
        }
        let members = self.members_of(&next)?;
        let quorum = next.expected() / 2 + 1;
        if members.total() < quorum {
            return Err(Obstacle::LosesQuorum {
                total: members.total(),
                quorum,
            }
            .into());
        }
        self.force(members);
        Ok(())
    }

    /// The voter set from which the next one is derived.
    fn latest(&self) -> Result<Arc<VoterSet>, Obstacle> {
        let known = self.known.pending.last().or(self.known.decided.as_ref());
        known
            .or(self.members.iter().map(|member| &member.wish.file).max())
            .cloned()
            .ok_or(Obstacle::NoQuorum)
    }

    /// Computes the verdict, and proposes what the members wish if the rule allows it.
    fn recount(&mut self) {
        self.verdict = self.tally().verdict();
        if self.is_pending() {
            return;
        }
        let quorate = self.verdict.is_quorate();
        for member in &mut self.members {
            member.quorate = quorate;
            member.is_waiting = !quorate && (member.wish.wait_for_all || member.is_waiting);
        }
        let Ok(latest) = self.latest() else {
            return;
        };
        let tally = self.tally();
        let of_file = wish::agreed_file(&tally, &latest)
            .and_then(|file| wish::of_file(&tally, &latest, file).ok());
        if mutant!(ChangeWithoutQuorum)
            && let Some(next) = of_file.clone().filter(|next| !next.is_like(&latest))
        {
            return self.force(next);
        }
        if !quorate {
            return;
        }
        // A cluster is founded only on a file that its members agree on.
        let unchanged = if latest.version == Version::default() {
            None
        } else {
            wish::unchanged(&tally, &latest).ok()
        };
        if of_file
            .into_iter()
            .chain(unchanged)
            .any(|next| self.propose(next).is_ok())
        {
            self.verdict = self.tally().verdict();
        }
    }
}

/// The voter set of the members that have had quorum until now, if others bring a decision that
/// outranks it. By the rule, a majority knows every decision, so that one comes from force or from
/// another cluster. The running side keeps its voters.
fn reaffirmed(members: &[VoteReport], known: &KnownSets) -> Option<KnownSets> {
    let running = || members.iter().filter(|member| member.quorate);
    let theirs = KnownSets::union(running().map(|member| &member.known));
    let rival = known.decided.as_ref()?;
    let mut own = VoterSet::clone(
        theirs
            .decided
            .as_ref()
            .filter(|own| *own != rival && theirs.pending.is_empty())?,
    );
    own.version = Version {
        number: rival
            .version
            .number
            .max(own.version.number)
            .saturating_add(1),
        ..rival.version
    };
    let is_majority = Tally::new(members, &theirs)
        .only(|member| member.quorate)
        .is_majority();
    is_majority.then(|| KnownSets {
        decided: Some(Arc::new(own)),
        pending: Vec::new(),
    })
}

/// A voter set before the proposal that these members cannot replace.
fn undominated<'a>(tally: &'a Tally<'_>) -> Option<&'a Arc<VoterSet>> {
    tally
        .sets()
        .split_last()?
        .1
        .iter()
        .find(|old| !tally.dominates(old))
}
