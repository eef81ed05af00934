//! Asks the daemon for quorum with the present or a hypothetical set of nodes.
//!
//! What it cannot know is assumed, and each [`Assumption`] is printed.

use std::{collections::BTreeSet, sync::Arc};

use clap::Args;
use corosync_client::admin::{
    Client, NodeState, PartitionVerdict, QuorumOption, QuorumPrediction, QuorumScenario,
};
use serde::Serialize;
use votes::VoterSet;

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
    /// The daemon's verdict; `None` without a quorum provider.
    pub(crate) verdict: Option<PartitionVerdict>,
    /// Nodes with votes that are not members.
    pub(crate) missing: Vec<u32>,
    /// The missing nodes whose return alone would restore quorum.
    pub(crate) sufficient: Vec<u32>,
    /// Whether the vote of the quorum device alone would give quorum.
    pub(crate) device_suffices: bool,
}

/// The result of a scenario, and the output of `what-if --json`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Outcome {
    /// Quorum of the remaining nodes.
    pub(crate) rest: PartitionVerdict,
    /// Quorum of the lost nodes, if they still run and are only disconnected. `None` if no node is
    /// lost.
    pub(crate) lost: Option<PartitionVerdict>,
    /// The setting that will change the result after some time, if there is one.
    #[serde(rename = "changes_later_by")]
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
                "nodes that return have just started, with this node's configuration and their \
                 state directories, and know of no later change of the voters"
            }
            Self::Settled => "the voters do not change meanwhile",
            Self::DeviceStays => "the quorum device votes for the remaining nodes",
            Self::Noticed => "all nodes have detected the loss",
        }
    }
}

impl WhatIf {
    /// Finds the nodes that the options name, and checks that they can be lost or come back.
    pub(crate) fn scenario(&self, state: &NodeState) -> Result<QuorumScenario, Failure> {
        let lost = find_all(state, &self.lost)?;
        let back = find_all(state, &self.back)?;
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
        let device = (self.device_lost || self.device_back).then_some(self.device_back);
        if device.is_some() && state.device().is_none() {
            return Err(Failure::new("the configuration has no quorum device"));
        }
        Ok(QuorumScenario { lost, back, device })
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
pub(crate) fn explain(daemon: &Client, state: &NodeState) -> Result<Explanation, Failure> {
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
    if state.quorum.is_none() {
        return Ok(Explanation {
            verdict: None,
            missing,
            sufficient: Vec::new(),
            device_suffices: false,
        });
    }
    let present = daemon.predict_quorum(&QuorumScenario::default())?;
    let is_withheld = state.device().is_some_and(|it| it.withheld.is_some());
    Ok(Explanation {
        verdict: Some(present.rest),
        missing,
        sufficient: present.would_suffice,
        device_suffices: present.device_would_suffice && !is_withheld,
    })
}

/// Predicts quorum after a change.
pub(crate) fn what_if(
    daemon: &Client,
    state: &NodeState,
    change: &QuorumScenario,
) -> Result<Outcome, Failure> {
    let QuorumPrediction { rest, lost, .. } = daemon.predict_quorum(change)?;
    let mut options = state.quorum.iter().flat_map(|quorum| &quorum.options);
    let shrinks = options.any(|option| *option == QuorumOption::LastManStanding);
    let later = (shrinks && rest.quorate && lost.is_some()).then_some("last_man_standing");
    let has_vote = |node| state.nodes.get(node).is_some_and(|it| it.has_device_vote);
    let casts = rest.members.iter().any(has_vote);
    let mut assumptions = Vec::new();
    if !change.lost.is_empty() || change.device == Some(false) {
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
