//! Calculates quorum for the present or a hypothetical set of nodes, with the same code as the
//! daemon ([`votes::evaluate`]).
//!
//! Each node's vote report is built from the data of this node. Unknown data is assumed, and each
//! [`Assumption`] is printed.

use std::{collections::BTreeSet, sync::Arc};

use clap::Args;
use corosync_client::admin::{self, NodeState, Quorum, QuorumOption};
use serde::Serialize;
use votes::{
    DesiredVotes, Device, DiskId, KnownSets, Machine, Rules, Verdict, Version, VoteReport, Voter,
    VoterSet, evaluate,
};

use crate::Failure;

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct WhatIf {
    /// Nodes that fail, by nodeid or name, separated by commas.
    #[arg(long, value_name = "NODE", value_delimiter = ',', num_args = 1..)]
    lost: Vec<String>,

    /// Nodes that rejoin, by nodeid or name, separated by commas.
    #[arg(long, value_name = "NODE", value_delimiter = ',', num_args = 1..)]
    back: Vec<String>,

    /// The quorum device no longer votes.
    #[arg(long)]
    device_lost: bool,

    /// The quorum device votes again. Not with --device-lost.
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
    /// Quorum of the lost nodes, if they still run and are only disconnected. `None` if no node is
    /// lost.
    pub(crate) lost: Option<Part>,
    /// The setting that will change the result after some time, if there is one.
    pub(crate) later: Option<&'static str>,
    /// The assumptions behind the result.
    pub(crate) assumptions: Vec<Assumption>,
}

/// An assumption about something that this node does not know.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Assumption {
    /// All losses occur at the same time and are permanent.
    AtOnce,
    /// All remaining nodes can reach each other, and so can all lost nodes.
    Connected,
    /// Nodes that are not members have the same configuration as this one, and have kept their
    /// state directories.
    SameConfiguration,
    /// The active voter sets stay the same.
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
            Self::Connected => {
                "the remaining nodes can all reach each other, and so can the lost nodes"
            }
            Self::SameConfiguration => {
                "nodes that are not members have the same configuration as this node, and their \
                 state directories"
            }
            Self::Settled => "the voters do not change meanwhile",
            Self::DeviceStays => "the quorum device votes for the remaining nodes",
            Self::Noticed => "all nodes have detected the loss",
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
    pub(crate) fn new(state: &NodeState, options: &WhatIf) -> Result<Self, Failure> {
        let lost = find_all(state, &options.lost)?;
        let back = find_all(state, &options.back)?;
        if let Some(node) = lost.iter().find(|node| !state.is_member(**node)) {
            return Err(Failure::new(format_args!(
                "{} is already lost",
                state.label(*node)
            )));
        }
        if let Some(node) = back.iter().find(|node| state.is_member(**node)) {
            return Err(Failure::new(format_args!(
                "{} is already a member",
                state.label(*node)
            )));
        }
        let device = (options.device_lost || options.device_back).then_some(options.device_back);
        if device.is_some() && state.device().is_none() {
            return Err(Failure::new("the configuration has no quorum device"));
        }
        Ok(Self { lost, back, device })
    }
}

fn find_all(state: &NodeState, names: &[String]) -> Result<BTreeSet<u32>, Failure> {
    names.iter().map(|name| find(state, name)).collect()
}

/// Finds a node by name, or else by nodeid.
pub(crate) fn find(state: &NodeState, name: &str) -> Result<u32, Failure> {
    let by_name = state
        .nodes
        .iter()
        .find(|(_, node)| node.name.as_deref() == Some(name));
    let by_number = || {
        name.parse()
            .ok()
            .filter(|number| state.nodes.contains_key(number))
    };
    by_name
        .map(|(number, _)| *number)
        .or_else(by_number)
        .ok_or_else(|| {
            Failure::new(format_args!(
                "there is no node \"{}\" in the cluster",
                name.escape_debug()
            ))
        })
}

/// Explains why there is quorum or not.
pub(crate) fn explain(state: &NodeState) -> Result<Explanation, Failure> {
    let sets = voter_sets(state);
    let registered = sets
        .iter()
        .flat_map(|set| set.voters())
        .filter(|voter| voter.votes > 0)
        .map(|voter| voter.node);
    let listed = state
        .nodes
        .iter()
        .filter(|(_, node)| node.votes > 0)
        .map(|(number, _)| *number);
    let missing: BTreeSet<u32> = registered
        .chain(listed)
        .filter(|node| !state.is_member(*node))
        .collect();
    let missing = Vec::from_iter(missing);
    let Some(votes) = &state.quorum else {
        return Ok(Explanation {
            verdict: None,
            missing,
            sufficient: Vec::new(),
            device_suffices: false,
        });
    };
    let polling = Polling::new(state, votes)?;
    let verdict = evaluate(&polling.vote_reports(&state.view.members, None));
    let mut sufficient = Vec::new();
    if !verdict.is_quorate() {
        let would_do = |node: &u32| {
            let members: Vec<u32> = state.view.members.iter().copied().chain([*node]).collect();
            evaluate(&polling.vote_reports(&members, None)).is_quorate()
        };
        sufficient.extend(missing.iter().copied().filter(would_do));
    }
    let device_suffices = !verdict.is_quorate()
        && votes
            .device
            .as_ref()
            .is_some_and(|device| !device.casts_vote)
        && evaluate(&polling.vote_reports(&state.view.members, Some(true))).is_quorate();
    Ok(Explanation {
        verdict: Some(verdict),
        missing,
        sufficient,
        device_suffices,
    })
}

/// Calculates quorum after a change.
pub(crate) fn what_if(state: &NodeState, change: &Change) -> Result<Outcome, Failure> {
    let Some(votes) = &state.quorum else {
        return Err(Failure::new(
            "no quorum provider is configured, so every partition counts as quorate",
        ));
    };
    let polling = Polling::new(state, votes)?;
    let rest: Vec<u32> = state
        .view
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
    // The device votes for only one partition: if it votes for the remaining nodes, it does not
    // vote for the lost ones.
    let device = change.device;
    let casts = device.unwrap_or(polling.device.casts_vote);
    let rest = part(rest, device);
    let later = (rest.verdict.is_quorate()
        && !lost.is_empty()
        && votes.options.contains(&QuorumOption::LastManStanding))
    .then_some("last_man_standing");
    let lost = (!lost.is_empty()).then(|| part(lost, if casts { Some(false) } else { device }));
    let mut assumptions = Vec::new();
    if !change.lost.is_empty() || device == Some(false) {
        assumptions.push(Assumption::AtOnce);
    }
    assumptions.push(Assumption::Connected);
    if !change.back.is_empty() {
        assumptions.push(Assumption::SameConfiguration);
    }
    assumptions.push(Assumption::Settled);
    if casts && change.device.is_none() {
        assumptions.push(Assumption::DeviceStays);
    }
    if !change.lost.is_empty() {
        assumptions.push(Assumption::Noticed);
    }
    Ok(Outcome {
        rest,
        lost,
        later,
        assumptions,
    })
}

/// The active voter sets, ascending.
pub(crate) fn voter_sets(state: &NodeState) -> Vec<Arc<VoterSet>> {
    let texts = state.quorum.iter().flat_map(|votes| &votes.voter_sets);
    texts
        .filter_map(|text| text.parse().ok().map(Arc::new))
        .collect()
}

/// The data from which vote reports are built.
struct Polling<'a> {
    state: &'a NodeState,
    votes: &'a Quorum,
    device: admin::Device,
    known: KnownSets,
    file: Arc<VoterSet>,
}

impl<'a> Polling<'a> {
    fn new(state: &'a NodeState, votes: &'a Quorum) -> Result<Self, Failure> {
        // Before the cluster is founded, the daemon counts by the files.
        let (files, mut pending): (Vec<_>, Vec<_>) = voter_sets(state)
            .into_iter()
            .partition(|set| set.version == Version::default());
        let decided = (files.is_empty() && !pending.is_empty()).then(|| pending.remove(0));
        let voters = state.nodes.iter().map(|(&node, listed)| Voter {
            node,
            votes: listed.votes.max(1),
            machine: None,
        });
        let device = votes.device.clone().unwrap_or_default();
        let rules = Rules {
            device_votes: device.votes,
            ..Rules::default()
        };
        let listed = VoterSet::new(voters.collect(), rules)
            .map_err(|error| Failure::new(format_args!("invalid votes: {error}")))?;
        let file = files
            .into_iter()
            .next()
            .or_else(|| Some(Arc::new(decided.as_ref()?.listed())))
            .unwrap_or_else(|| Arc::new(listed.expecting(votes.expected)));
        Ok(Self {
            state,
            votes,
            device,
            known: KnownSets {
                decided,
                pending,
                is_remembered: votes.is_adjusted,
            },
            file,
        })
    }

    /// The vote reports of these nodes. `device` is whether the device votes for them; `None` for
    /// its present state.
    fn vote_reports(&self, members: &[u32], device: Option<bool>) -> Vec<VoteReport> {
        members
            .iter()
            .map(|node| self.vote_report(*node, device))
            .collect()
    }

    fn vote_report(&self, node: u32, device: Option<bool>) -> VoteReport {
        let quorate = self.state.view.is_quorate && self.state.is_member(node);
        let registered = self.device.name.is_some();
        let casts = device.unwrap_or(self.device.casts_vote);
        let is_configured = self.votes.device.is_some();
        let wait_for_all = self.votes.options.contains(&QuorumOption::WaitForAll);
        let has_vote = !self.votes.without_vote.contains(&node);
        let holder = if has_vote {
            self.known.sets().find_map(|set| set.voter(node)?.machine)
        } else {
            None
        };
        VoteReport {
            node,
            machine: holder.unwrap_or(Machine {
                disk: DiskId(0),
                address: 0,
            }),
            has_new_key: false,
            known: self.known.clone(),
            desired: DesiredVotes {
                file: Arc::clone(&self.file),
                wait_for_all: if wait_for_all {
                    votes::WaitForAll::Always
                } else {
                    votes::WaitForAll::Once
                },
                downscale_floor: None,
            },
            is_overridden: self.votes.is_adjusted && self.state.is_member(node),
            given_votes: None,
            quorate,
            has_had_quorum: quorate,
            // A node that is not quorate must wait for all nodes again; see votequorum(5).
            is_waiting: wait_for_all && !quorate,
            leaving: false,
            device: Device {
                registered: registered || (is_configured && device == Some(true)),
                alive: casts,
                polled: casts,
                casts,
                master_wins: self.device.master_wins,
                arbiters: self
                    .known
                    .decided
                    .as_ref()
                    .unwrap_or(&self.file)
                    .rules()
                    .arbiters,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use corosync_client::admin::{Node, View};
    use votes::Reason;

    use super::*;

    /// A cluster of `nodes` nodes with one vote each; `members` are present. `rules`: as in a voter
    /// set.
    fn cluster(nodes: u32, members: &[u32], rules: &str, options: &[QuorumOption]) -> NodeState {
        let voters: Vec<String> = (1..=nodes).map(|node| format!("{node}:1:{node}")).collect();
        let voter_sets = vec![format!("version=0.1{rules} {}", voters.join(" "))];
        NodeState {
            node: 1,
            view: View {
                is_quorate: members.len() > voters.len() / 2,
                ring: None,
                members: members.to_vec(),
            },
            nodes: (1..=nodes)
                .map(|node| {
                    (
                        node,
                        Node {
                            votes: 1,
                            ..Node::default()
                        },
                    )
                })
                .collect(),
            quorum: Some(Quorum {
                voter_sets,
                options: options.to_vec(),
                ..Quorum::default()
            }),
            ..NodeState::default()
        }
    }

    fn lose(nodes: &[u32]) -> Change {
        Change {
            lost: nodes.iter().copied().collect(),
            ..Change::default()
        }
    }

    fn reasons(outcome: &Outcome) -> (Reason, Option<Reason>) {
        (
            outcome.rest.verdict.reason,
            outcome.lost.as_ref().map(|part| part.verdict.reason),
        )
    }

    #[test]
    fn a_minority_is_told_whose_return_would_be_enough() {
        let explanation = explain(&cluster(5, &[1, 2], "", &[])).expect("votes that make sense");
        assert_eq!(
            explanation.verdict.map(|verdict| verdict.reason),
            Some(Reason::TooFew { missing: 1 })
        );
        assert_eq!(explanation.missing, [3, 4, 5]);
        assert_eq!(explanation.sufficient, [3, 4, 5]);
        let alone = explain(&cluster(5, &[1], "", &[])).expect("votes that make sense");
        assert_eq!(
            alone.sufficient,
            Vec::<u32>::new(),
            "no single one is enough"
        );
    }

    #[test]
    fn a_majority_is_told_who_is_missing_and_needs_no_other_node() {
        let explanation = explain(&cluster(3, &[1, 3], "", &[])).expect("votes that make sense");
        assert_eq!(
            explanation.verdict.map(|verdict| verdict.reason),
            Some(Reason::Majority)
        );
        assert_eq!(
            (explanation.missing, explanation.sufficient),
            (vec![2], vec![])
        );
    }

    #[test]
    fn without_a_provider_nothing_is_counted() {
        let mut state = cluster(3, &[1], "", &[]);
        state.quorum = None;
        assert!(explain(&state).expect("nothing to count").verdict.is_none());
        assert!(what_if(&state, &lose(&[])).is_err());
    }

    #[test]
    fn of_a_cluster_that_is_split_at_most_one_part_has_quorum() {
        let five = cluster(5, &[1, 2, 3, 4, 5], "", &[]);
        let outcome = what_if(&five, &lose(&[4, 5])).expect("votes that make sense");
        assert_eq!(
            reasons(&outcome),
            (Reason::Majority, Some(Reason::TooFew { missing: 1 }))
        );
        let outcome = what_if(&five, &lose(&[3, 4, 5])).expect("votes that make sense");
        assert_eq!(
            reasons(&outcome),
            (Reason::TooFew { missing: 1 }, Some(Reason::Majority))
        );
    }

    #[test]
    fn a_tie_goes_to_the_side_of_the_node_that_decides() {
        let four = cluster(4, &[1, 2, 3, 4], " tie_breaker=highest", &[]);
        let outcome = what_if(&four, &lose(&[3, 4])).expect("votes that make sense");
        let lost = Reason::TieLost { holder: Some(4) };
        assert_eq!(
            reasons(&outcome),
            (lost, Some(Reason::TieWon { holder: 4 }))
        );
    }

    #[test]
    fn two_nodes_that_are_cut_off_from_each_other_both_have_quorum() {
        let two = cluster(2, &[1, 2], " two_node=1", &[QuorumOption::WaitForAll]);
        let outcome = what_if(&two, &lose(&[2])).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::TwoNode, Some(Reason::TwoNode)));
    }

    #[test]
    fn a_device_keeps_one_side_and_never_both() {
        let mut two = cluster(2, &[1, 2], " device=1", &[]);
        let device = admin::Device {
            name: Some("Qdevice".to_owned()),
            votes: 1,
            casts_vote: true,
            ..Default::default()
        };
        two.quorum.as_mut().expect("a provider").device = Some(device);
        let outcome = what_if(&two, &lose(&[2])).expect("votes that make sense");
        assert_eq!(
            reasons(&outcome),
            (Reason::Majority, Some(Reason::TooFew { missing: 1 }))
        );
        let without = Change {
            device: Some(false),
            ..lose(&[])
        };
        assert!(
            what_if(&two, &without)
                .expect("votes that make sense")
                .rest
                .verdict
                .is_quorate()
        );
        let neither = Change {
            device: Some(false),
            ..lose(&[2])
        };
        let outcome = what_if(&two, &neither).expect("votes that make sense");
        assert_eq!(outcome.rest.verdict.reason, Reason::TooFew { missing: 1 });
        assert!(outcome.rest.verdict.device_decides);
    }

    #[test]
    fn nodes_that_come_back_bring_their_votes() {
        let three = cluster(3, &[1], "", &[]);
        let change = Change {
            back: [2].into(),
            ..Change::default()
        };
        let outcome = what_if(&three, &change).expect("votes that make sense");
        assert_eq!(reasons(&outcome), (Reason::Majority, None));
    }

    #[test]
    fn what_shrinks_later_is_said() {
        let five = cluster(5, &[1, 2, 3, 4, 5], "", &[QuorumOption::LastManStanding]);
        assert_eq!(
            what_if(&five, &lose(&[5])).expect("good").later,
            Some("last_man_standing")
        );
        assert_eq!(what_if(&five, &lose(&[3, 4, 5])).expect("good").later, None);
        assert!(
            what_if(&five, &lose(&[1, 2, 3, 4, 5])).is_err(),
            "no node is left"
        );
    }
}
