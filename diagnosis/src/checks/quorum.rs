//! Checks whether there is quorum, and whether it would survive the next failure.

use api::{ArbiterStatus, NodeState, Quorum, QuorumCause, QuorumOption, Remedy, Wait};

use super::found::Found;
use crate::{
    cause::{Cause, Class},
    problem::{EffectKind, Incident, Nodes, Problem, Severity::*},
    timeline::Timeline,
};

/// `known`: the ongoing faults, which may explain missing votes.
pub(super) fn check(
    timeline: &Timeline<'_>,
    incidents: &[Incident],
    known: &[&Problem],
    found: &mut Found,
) {
    let local = timeline.local;
    match &local.quorum {
        _ if matches!(local.ring.waits_for, Some(Wait::Start { .. })) => {}
        Some(quorum) if local.view.is_quorate => redundancy(timeline, quorum, known, found),
        Some(quorum) => no_quorum(timeline, quorum, found),
        None => {}
    }
    if let Some(quorum) = &local.quorum {
        hidden_weaknesses(timeline, quorum, found);
        still_listed(timeline, quorum, found);
        let has_exited = |node| {
            let mut exits = known.iter().filter(|it| it.cause.class() == Class::Exit);
            exits.any(|it| it.involves(node))
        };
        let mut unknown = absent(local);
        unknown.retain(|node| !has_exited(*node) && !is_fenced(incidents, *node));
        if quorum.options.contains(&QuorumOption::TwoNode)
            && local.view.is_quorate
            && !unknown.is_empty()
        {
            let text = "if it is running, it may have quorum too (two_node): only fencing prevents split \
                        brain";
            found
                .add(Warning, Cause::BothMayHaveQuorum, unknown, text)
                .check("check whether the other node is running resources");
        }
    }
    if local.quorum.is_none() && local.nodes.len() > 1 {
        let text = "no quorum provider is configured: a network partition would cause split brain";
        found
            .add(Warning, Cause::NoProvider, [], text)
            .check("`man votequorum` describes quorum.provider");
    }
    if let Some(force) = local.quorum.as_ref().and_then(|it| it.force) {
        let has_rival = local
            .arbiters()
            .iter()
            .any(|it| it.status == ArbiterStatus::Taken);
        if has_rival {
            let text = "quorum is forced, and an arbiter votes for another partition: both may have quorum";
            found
                .add(Critical, Cause::QuorumForced, [], text)
                .check("check whether both sides are running resources");
        } else {
            found
                .add(Warning, Cause::QuorumForced, [], force.warning())
                .check(explain(timeline));
        }
    }
    if let Some(quorum) = &local.quorum
        && let Some(obstacle) = &quorum.obstacle
    {
        let text = if local.view.is_quorate {
            format!("a change of the voters is waiting: {obstacle}")
        } else {
            obstacle.clone()
        };
        found
            .add(Warning, Cause::VotesWait, [], text)
            .check(explain(timeline));
    }
}

const fn explain(timeline: &Timeline<'_>) -> &'static str {
    match timeline.facts.original {
        None => "see `corosyncctl quorum explain`",
        Some(_) => "`corosync-quorumtool` shows the votes",
    }
}

/// What does no harm until the next failure.
fn hidden_weaknesses(timeline: &Timeline<'_>, quorum: &Quorum, found: &mut Found) {
    if !quorum.without_vote.is_empty() && !quorum.is_changing {
        let text = "a member, but its vote does not count";
        let nodes = quorum.without_vote.clone();
        found
            .add(Warning, Cause::WithoutVote, nodes, text)
            .check(explain(timeline));
    }
    let has = |option| quorum.options.contains(&option);
    if has(QuorumOption::TwoNode) && !has(QuorumOption::WaitForAll) {
        let text = "two_node is on and wait_for_all is off: a node that starts without a connection \
                    has quorum alone, and fences the one that runs";
        found
            .add(Warning, Cause::NoWaitForAll, [], text)
            .propose(timeline.is_whole().then_some(Remedy::RestoreWaitForAll));
    }
}

/// `crm cluster remove` can leave the node in the list, and only write the keys for a smaller cluster.
fn still_listed(timeline: &Timeline<'_>, quorum: &Quorum, found: &mut Found) {
    let local = timeline.local;
    let mut absent = absent(local);
    absent.retain(|node| !local.nodes[node].is_removed);
    let Some(files) = &local.host.files else {
        return;
    };
    let number = |key: &str| files.loaded.get(key)?.parse::<u64>().ok();
    let listed = || local.nodes.values().filter(|node| !node.is_removed);
    let votes: u64 = listed().map(|node| u64::from(node.votes)).sum();
    let expects_fewer = number("quorum.expected_votes").is_some_and(|it| it < votes)
        && !quorum.options.contains(&QuorumOption::AllowDownscale);
    let expects_pair = number("quorum.two_node") == Some(1) && listed().count() > 2;
    if !expects_fewer && !expects_pair {
        return;
    }
    for node in absent {
        let text = "absent but in the node list, so its vote is expected, although expected_votes \
                    or two_node is set for a smaller cluster";
        // Without quorum, the removal would be refused, and some of the absent nodes are still needed.
        let remedy = local
            .view
            .is_quorate
            .then_some(Remedy::RemoveAbsentNode { node });
        let problem = found.add(Warning, Cause::StillListed, [node], text);
        if timeline.facts.proxmox.is_some() {
            problem.check(super::config::how_to_edit(timeline));
        } else {
            problem.propose(remedy);
        }
    }
}

/// Whether a node was fenced, and has not been heard of since.
fn is_fenced(incidents: &[Incident], node: u32) -> bool {
    let open = incidents.iter().filter(|it| it.end_ms.is_none());
    let mut effects = open.flat_map(|it| &it.effects);
    effects.any(|it| it.kind == EffectKind::Fenced && it.nodes.contains(&node))
}

fn absent(local: &NodeState) -> Nodes {
    let nodes = local.nodes.keys().copied();
    nodes.filter(|node| !local.is_member(*node)).collect()
}

fn no_quorum(timeline: &Timeline<'_>, quorum: &Quorum, found: &mut Found) {
    let local = timeline.local;
    let reason = match (&local.ring.waits_for, &quorum.reason) {
        (Some(wait), _) => wait.to_string(),
        (None, Some(reason)) if quorum.cause != Some(QuorumCause::Majority) => reason.clone(),
        (None, _) => "the members have not confirmed it yet".to_owned(),
    };
    let mut text = format!("there is no quorum: {reason}");
    let arbiters = local.arbiters();
    if arbiters.iter().any(|it| it.status == ArbiterStatus::Taken) {
        text += "; an arbiter votes for another partition";
    }
    let problem = found.add(Critical, Cause::NoQuorum, [], text);
    problem.check(explain(timeline));
    if local.ring.waits_for.is_none() {
        problem.evidence.extend(missing_votes(timeline, quorum));
    }
}

fn missing_votes(timeline: &Timeline<'_>, quorum: &Quorum) -> Option<String> {
    let mut nodes = absent(timeline.local);
    nodes.extend(&quorum.without_vote);
    let device = quorum.device.as_ref();
    let lacks_device =
        device.is_some_and(|it| it.votes > 0 && !it.casts_vote && it.withheld.is_none());
    timeline.names.missing_votes(&nodes, lacks_device)
}

/// Whether quorum would survive one more failure.
fn redundancy(timeline: &Timeline<'_>, quorum: &Quorum, known: &[&Problem], found: &mut Found) {
    if quorum.decisive.is_empty() {
        return;
    }
    let members = &timeline.local.view.members;
    let decisive = if members.iter().all(|node| quorum.decisive.contains(node)) {
        "any one node".to_owned()
    } else if quorum.decisive.len() > 1 {
        format!("one of {}", timeline.names.list(&quorum.decisive))
    } else {
        timeline.names.list(&quorum.decisive)
    };
    let text = format!("quorum would be lost if {decisive} failed");
    let missing = missing_votes(timeline, quorum);
    if missing.is_some() || known.iter().any(|it| it.cause.class() == Class::Device) {
        let text = format!("no redundancy left: {text}");
        let problem = found.add(Warning, Cause::FragileQuorum, [], text);
        problem.evidence.extend(missing);
    } else if timeline.local.ring.waits_for.is_none() {
        // While the ring waits, the votes may be those of a smaller ring, whose view clients do not
        // have yet. And a single node is not meant to survive its failure.
        let severity = if members.len() > 1 { Warning } else { Note };
        let problem = found.add(severity, Cause::TooFewVoters, [], text);
        problem.check(explain(timeline));
    }
}
