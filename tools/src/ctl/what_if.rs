//! Calculates quorum for the present or a hypothetical set of nodes, with the same code as the daemon
//! ([`votes::evaluate`]).
//!
//! Each node's vote report is built from the data of this node. Unknown data is assumed, and each [`Assumption`] is
//! printed.

use std::{collections::BTreeSet, sync::Arc};

use clap::Args;
use corosync_client::votequorum::InfoFlags;
use votes::{Device, DiskId, KnownSets, Rules, Seat, Verdict, Version, VoteReport, VoterSet, Wish, evaluate};

use super::snapshot::{Snapshot, Votes};
use crate::Failure;

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct WhatIf {
    /// Nodes that fail, by nodeid or name.
    #[arg(long, value_name = "NODE", value_delimiter = ',', num_args = 1..)]
    lost: Vec<String>,

    /// Nodes that rejoin, by nodeid or name.
    #[arg(long, value_name = "NODE", value_delimiter = ',', num_args = 1..)]
    back: Vec<String>,

    /// The quorum device no longer votes.
    #[arg(long)]
    device_lost: bool,

    /// The quorum device votes again.
    #[arg(long, conflicts_with = "device_lost")]
    device_back: bool,
}

/// Explains the present quorum state.
#[derive(Clone, Debug)]
pub(crate) struct Explanation {
    /// The calculated verdict; `None` without a quorum provider.
    pub(crate) verdict: Option<Verdict>,
    /// Nodes with votes that are not members.
    pub(crate) missing: Vec<u32>,
    /// The missing nodes whose return alone would restore quorum.
    pub(crate) sufficient: Vec<u32>,
    /// Whether the vote of the quorum device alone would give quorum.
    pub(crate) device_suffices: bool,
}

/// The hypothetical changes to the present state.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Change {
    pub(crate) lost: BTreeSet<u32>,
    pub(crate) back: BTreeSet<u32>,
    /// Whether the device votes; `None` if this does not change.
    pub(crate) device: Option<bool>,
}

/// The calculated result of a change.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Quorum of the remaining nodes.
    pub(crate) rest: Part,
    /// Quorum of the lost nodes, if they still run and are only disconnected. `None` if no node is lost.
    pub(crate) lost: Option<Part>,
    /// The setting that will change the result after some time, if there is one.
    pub(crate) later: Option<&'static str>,
    /// The assumptions behind the result.
    pub(crate) assumptions: Vec<Assumption>,
}

/// An assumption about something that this node does not know.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Assumption {
    /// All losses occur at the same time and are permanent.
    AtOnce,
    /// All remaining nodes can reach each other, and so can all lost nodes.
    Connected,
    /// Nodes that are not members have the same configuration as this one, and have kept their state directories.
    SameConfiguration,
    /// The voter sets in force stay the same.
    Settled,
    /// A quorum device that votes continues to vote for the remaining nodes.
    DeviceStays,
    /// The result applies after all nodes have detected the loss: about one token timeout after it.
    Noticed,
}

impl Assumption {
    /// The text for users.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Self::AtOnce => "everything is lost at the same time, and nothing else changes",
            Self::Connected => "the remaining nodes can all reach each other, and so can the lost nodes",
            Self::SameConfiguration => {
                "nodes that are not members have the same configuration as this node, and their state directories"
            }
            Self::Settled => "the voters do not change meanwhile",
            Self::DeviceStays => "the quorum device votes for the remaining nodes",
            Self::Noticed => "all nodes have detected the loss",
        }
    }

    /// The code in the JSON output.
    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::AtOnce => "at_once",
            Self::Connected => "connected",
            Self::SameConfiguration => "same_configuration",
            Self::Settled => "settled",
            Self::DeviceStays => "device_stays",
            Self::Noticed => "noticed",
        }
    }
}

/// A partition of the cluster with its verdict.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) members: Vec<u32>,
    pub(crate) verdict: Verdict,
}

impl Change {
    /// Finds the nodes that the options name, and checks that they can be lost or come back.
    pub(crate) fn new(snapshot: &Snapshot, options: &WhatIf) -> Result<Self, Failure> {
        let (lost, back) = (find_all(snapshot, &options.lost)?, find_all(snapshot, &options.back)?);
        if let Some(node) = lost.iter().find(|node| !snapshot.is_here(**node)) {
            return Err(Failure::new(format_args!("{} is already lost", snapshot.label(*node))));
        }
        if let Some(node) = back.iter().find(|node| snapshot.is_here(**node)) {
            return Err(Failure::new(format_args!("{} is already a member", snapshot.label(*node))));
        }
        let device = (options.device_lost || options.device_back).then_some(options.device_back);
        if device.is_some() && snapshot.votes.as_ref().is_none_or(|votes| votes.device_model.is_none()) {
            return Err(Failure::new("the configuration has no quorum device"));
        }
        Ok(Self { lost, back, device })
    }
}

fn find_all(snapshot: &Snapshot, names: &[String]) -> Result<BTreeSet<u32>, Failure> {
    names.iter().map(|name| find(snapshot, name)).collect()
}

/// Finds a node by name, or else by nodeid.
pub(crate) fn find(snapshot: &Snapshot, name: &str) -> Result<u32, Failure> {
    let by_name = snapshot.nodes.iter().find(|(_, node)| node.name.as_deref() == Some(name));
    let by_number = || name.parse().ok().filter(|number| snapshot.nodes.contains_key(number));
    by_name.map(|(number, _)| *number).or_else(by_number).ok_or_else(|| {
        Failure::new(format_args!("there is no node \"{}\" in the cluster", name.escape_debug()))
    })
}

/// Explains why there is quorum or not.
pub(crate) fn explain(snapshot: &Snapshot) -> Result<Explanation, Failure> {
    let sets = snapshot.votes.iter().flat_map(|votes| &votes.voter_sets);
    let seated = sets.flat_map(|set| set.seats()).filter(|seat| seat.votes > 0).map(|seat| seat.node);
    let listed = snapshot.nodes.iter().filter(|(_, node)| node.votes > 0).map(|(number, _)| *number);
    let missing: BTreeSet<u32> = seated.chain(listed).filter(|node| !snapshot.is_here(*node)).collect();
    let missing = Vec::from_iter(missing);
    let Some(votes) = &snapshot.votes else {
        return Ok(Explanation { verdict: None, missing, sufficient: Vec::new(), device_suffices: false });
    };
    let polling = Polling::new(snapshot, votes)?;
    let verdict = evaluate(&polling.vote_reports(&snapshot.members, None));
    let mut sufficient = Vec::new();
    if !verdict.is_quorate() {
        let would_do = |node: &u32| {
            let members: Vec<u32> = snapshot.members.iter().copied().chain([*node]).collect();
            evaluate(&polling.vote_reports(&members, None)).is_quorate()
        };
        sufficient.extend(missing.iter().copied().filter(would_do));
    }
    let casts = votes.has(InfoFlags::QDEVICE_CAST_VOTE);
    let device_suffices = !verdict.is_quorate()
        && votes.device_model.is_some()
        && !casts
        && evaluate(&polling.vote_reports(&snapshot.members, Some(true))).is_quorate();
    Ok(Explanation { verdict: Some(verdict), missing, sufficient, device_suffices })
}

/// Calculates quorum after a change.
pub(crate) fn what_if(snapshot: &Snapshot, change: &Change) -> Result<Outcome, Failure> {
    let Some(votes) = &snapshot.votes else {
        return Err(Failure::new("no quorum provider is configured, so every partition counts as quorate"));
    };
    let polling = Polling::new(snapshot, votes)?;
    let rest: Vec<u32> = snapshot
        .members
        .iter()
        .filter(|node| !change.lost.contains(node))
        .chain(&change.back)
        .copied()
        .collect();
    if rest.is_empty() {
        return Err(Failure::new("no node would remain"));
    }
    let lost: Vec<u32> = change.lost.iter().copied().collect();
    let part = |members: Vec<u32>, device| {
        let verdict = evaluate(&polling.vote_reports(&members, device));
        Part { members, verdict }
    };
    // The device votes for only one partition: if it votes for the remaining nodes, it does not vote for the lost
    // ones.
    let device = change.device;
    let casts = device.unwrap_or(votes.has(InfoFlags::QDEVICE_CAST_VOTE));
    let rest = part(rest, device);
    let later = (rest.verdict.is_quorate() && !lost.is_empty() && votes.has(InfoFlags::LAST_MAN_STANDING))
        .then_some("last_man_standing");
    let lost = (!lost.is_empty()).then(|| part(lost, if casts { Some(false) } else { device }));
    let device_stays = casts && change.device.is_none();
    let assumptions = [
        (!change.lost.is_empty() || device == Some(false), Assumption::AtOnce),
        (true, Assumption::Connected),
        (!change.back.is_empty(), Assumption::SameConfiguration),
        (true, Assumption::Settled),
        (device_stays, Assumption::DeviceStays),
        (!change.lost.is_empty(), Assumption::Noticed),
    ];
    let assumptions =
        assumptions.into_iter().filter(|(is, _)| *is).map(|(_, assumption)| assumption).collect();
    Ok(Outcome { rest, lost, later, assumptions })
}

/// The data from which vote reports are built.
struct Polling<'a> {
    snapshot: &'a Snapshot,
    votes: &'a Votes,
    known: KnownSets,
    file: Arc<VoterSet>,
}

impl<'a> Polling<'a> {
    fn new(snapshot: &'a Snapshot, votes: &'a Votes) -> Result<Self, Failure> {
        // Before the cluster is founded, the daemon counts by the files.
        let (files, mut pending): (Vec<_>, Vec<_>) =
            votes.voter_sets.iter().cloned().partition(|set| set.version == Version::default());
        let decided = (files.is_empty() && !pending.is_empty()).then(|| pending.remove(0));
        let seats = snapshot.nodes.iter().map(|(&node, listed)| Seat {
            node,
            votes: listed.votes.max(1),
            disk: None,
        });
        let rules = Rules { device_votes: votes.device_votes, ..Rules::default() };
        let listed = VoterSet::new(seats.collect(), rules)
            .map_err(|error| Failure::new(format_args!("invalid votes: {error}")))?;
        let file =
            files.into_iter().next().unwrap_or_else(|| Arc::new(listed.expecting(votes.info.expected_votes)));
        Ok(Self { snapshot, votes, known: KnownSets { decided, pending }, file })
    }

    /// The vote reports of these nodes. `device` is whether the device votes for them; `None` for its present state.
    fn vote_reports(&self, members: &[u32], device: Option<bool>) -> Vec<VoteReport> {
        members.iter().map(|node| self.vote_report(*node, device)).collect()
    }

    fn vote_report(&self, node: u32, device: Option<bool>) -> VoteReport {
        let quorate = self.snapshot.quorate && self.snapshot.is_here(node);
        let registered = self.votes.has(InfoFlags::QDEVICE_REGISTERED);
        let casts = device.unwrap_or(self.votes.has(InfoFlags::QDEVICE_CAST_VOTE));
        let is_configured = self.votes.device_model.is_some();
        let wait_for_all = self.votes.has(InfoFlags::WAIT_FOR_ALL);
        let has_vote = !self.votes.without_vote.contains(&node);
        let disk = self.votes.voter_sets.iter().find_map(|set| set.seat(node)?.disk).filter(|_| has_vote);
        VoteReport {
            node,
            disk: disk.unwrap_or(DiskId(0)),
            may_found: has_vote,
            is_joining: false,
            known: self.known.clone(),
            wish: Wish { file: Arc::clone(&self.file), wait_for_all, downscale_floor: None },
            is_overridden: false,
            quorate,
            // A node that is not quorate must wait for all nodes again; see votequorum(5).
            is_waiting: wait_for_all && !quorate,
            leaving: false,
            device: Device {
                registered: registered || (is_configured && device == Some(true)),
                alive: casts,
                polled: casts,
                casts,
                master_wins: self.votes.has(InfoFlags::QDEVICE_MASTER_WINS),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use corosync_client::{
        quorum::RingId,
        votequorum::{Info, NodeState},
    };
    use votes::Reason;

    use super::*;
    use crate::ctl::snapshot::Node;

    /// A cluster of `nodes` nodes with one vote each; `members` are present.
    fn cluster(nodes: u32, members: &[u32], flags: InfoFlags) -> Snapshot {
        let expected_votes = nodes;
        let total_votes = u32::try_from(members.len()).expect("few");
        let quorate = total_votes > nodes / 2;
        let node =
            |number: u32| (number, Node { name: Some(format!("n{number}")), votes: 1, ..Node::default() });
        let info = Info {
            nodeid: 1,
            state: NodeState::Member,
            votes: 1,
            expected_votes,
            highest_expected: expected_votes,
            total_votes,
            quorum: nodes / 2 + 1,
            flags: flags.with(InfoFlags::QUORATE, quorate),
            qdevice_votes: 0,
            qdevice_name: None,
        };
        Snapshot {
            node: 1,
            cluster_name: None,
            quorate,
            ring: RingId { nodeid: 1, seq: 8 },
            members: members.to_vec(),
            nodes: (1..=nodes).map(node).collect(),
            votes: Some(Votes {
                info,
                reason: None,
                pending: None,
                waiting: None,
                voter_sets: vec![voter_set(
                    nodes,
                    if flags.contains(InfoFlags::TWO_NODE) { " two_node=1" } else { "" },
                )],
                without_vote: Vec::new(),
                device_model: None,
                device_votes: 0,
            }),
            file: None,
            restart_needed: Vec::new(),
            waits_for: Vec::new(),
        }
    }

    fn voter_set(nodes: u32, rules: &str) -> Arc<VoterSet> {
        let seats: Vec<String> = (1..=nodes).map(|node| format!("{node}:1:{node}")).collect();
        Arc::new(format!("version=0.1{rules} {}", seats.join(" ")).parse().expect("a voter set"))
    }

    fn none() -> InfoFlags {
        InfoFlags::default()
    }

    fn lose(nodes: &[u32]) -> Change {
        Change { lost: nodes.iter().copied().collect(), ..Change::default() }
    }

    fn reasons(outcome: &Outcome) -> (Reason, Option<Reason>) {
        (outcome.rest.verdict.reason, outcome.lost.as_ref().map(|part| part.verdict.reason))
    }

    #[test]
    fn a_minority_is_told_whose_return_would_be_enough() {
        let explanation = explain(&cluster(5, &[1, 2], none())).expect("votes that make sense");
        assert_eq!(explanation.verdict.map(|verdict| verdict.reason), Some(Reason::TooFew { missing: 1 }));
        assert_eq!(explanation.missing, [3, 4, 5]);
        assert_eq!(explanation.sufficient, [3, 4, 5]);
        let alone = explain(&cluster(5, &[1], none())).expect("votes that make sense");
        assert_eq!(alone.sufficient, Vec::<u32>::new(), "no single one is enough");
    }

    #[test]
    fn a_majority_is_told_who_is_missing_and_needs_no_other_node() {
        let explanation = explain(&cluster(3, &[1, 3], none())).expect("votes that make sense");
        assert_eq!(explanation.verdict.map(|verdict| verdict.reason), Some(Reason::Majority));
        assert_eq!((explanation.missing, explanation.sufficient), (vec![2], vec![]));
    }

    #[test]
    fn without_a_provider_nothing_is_counted() {
        let mut snapshot = cluster(3, &[1], none());
        snapshot.votes = None;
        assert!(explain(&snapshot).expect("nothing to count").verdict.is_none());
        assert!(what_if(&snapshot, &lose(&[])).is_err());
    }

    #[test]
    fn of_a_cluster_that_is_split_at_most_one_part_has_quorum() {
        let five = cluster(5, &[1, 2, 3, 4, 5], none());
        let outcome = what_if(&five, &lose(&[4, 5])).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::Majority, Some(Reason::TooFew { missing: 1 })));
        let outcome = what_if(&five, &lose(&[3, 4, 5])).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::TooFew { missing: 1 }, Some(Reason::Majority)));
    }

    #[test]
    fn a_tie_goes_to_the_side_of_the_node_that_decides() {
        let mut four = cluster(4, &[1, 2, 3, 4], InfoFlags::AUTO_TIE_BREAKER);
        four.votes.as_mut().expect("a provider").voter_sets = vec![voter_set(4, " tie_breaker=highest")];
        let outcome = what_if(&four, &lose(&[3, 4])).expect("votes that make sense");
        let lost = Reason::TieLost { holder: Some(4) };
        assert_eq!(reasons(&outcome), (lost, Some(Reason::TieWon { holder: 4 })));
    }

    #[test]
    fn two_nodes_that_are_cut_off_from_each_other_both_have_quorum() {
        let flags = InfoFlags::TWO_NODE.with(InfoFlags::WAIT_FOR_ALL, true);
        let outcome = what_if(&cluster(2, &[1, 2], flags), &lose(&[2])).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::TwoNode, Some(Reason::TwoNode)));
    }

    #[test]
    fn a_device_keeps_one_side_and_never_both() {
        let flags = InfoFlags::QDEVICE_REGISTERED
            .with(InfoFlags::QDEVICE_ALIVE, true)
            .with(InfoFlags::QDEVICE_CAST_VOTE, true);
        let mut two = cluster(2, &[1, 2], flags);
        let votes = two.votes.as_mut().expect("a provider");
        (votes.info.expected_votes, votes.device_votes) = (3, 1);
        votes.voter_sets = vec![voter_set(2, " device=1")];
        votes.device_model = Some("net".to_owned());
        let outcome = what_if(&two, &lose(&[2])).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::Majority, Some(Reason::TooFew { missing: 1 })));
        let without = Change { device: Some(false), ..lose(&[]) };
        assert!(what_if(&two, &without).expect("votes that make sense").rest.verdict.is_quorate());
        let neither = Change { device: Some(false), ..lose(&[2]) };
        let outcome = what_if(&two, &neither).expect("votes that make sense");
        assert_eq!(outcome.rest.verdict.reason, Reason::TooFew { missing: 1 });
        assert!(outcome.rest.verdict.device_decides);
    }

    #[test]
    fn nodes_that_come_back_bring_their_votes() {
        let three = cluster(3, &[1], none());
        let change = Change { back: [2].into(), ..Change::default() };
        let outcome = what_if(&three, &change).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::Majority, None));
    }

    #[test]
    fn what_shrinks_later_is_said() {
        let five = cluster(5, &[1, 2, 3, 4, 5], InfoFlags::LAST_MAN_STANDING);
        assert_eq!(what_if(&five, &lose(&[5])).expect("good").later, Some("last_man_standing"));
        assert_eq!(what_if(&five, &lose(&[3, 4, 5])).expect("good").later, None);
        assert!(what_if(&five, &lose(&[1, 2, 3, 4, 5])).is_err(), "no node is left");
    }
}
