//! Checks what the record of the current nodes means for the next failover.

use api::{Arbiter, ArbiterStatus, NodeState};

use super::found::Found;
use crate::{cause::Cause, problem::Severity::*, timeline::Timeline};

pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    let local = timeline.local;
    if !local.view.is_quorate {
        return;
    }
    let listed = local.nodes.iter().filter(|(_, node)| !node.is_removed);
    let (members, absent): (Vec<u32>, Vec<u32>) = listed
        .map(|(node, _)| *node)
        .filter(|node| arbiters_omit(local, *node) || nodes_omit(timeline, *node))
        .partition(|node| local.view.members.contains(node));
    if !absent.is_empty() {
        // Unlike an arbiter, a node that is off does not hear of a force, and may still trust its record.
        let verb = if local.arbiters().is_empty() {
            "must not"
        } else {
            "could not"
        };
        let text =
            format!("{verb} start alone: the cluster has gone on without it, so it lacks changes");
        found
            .add(Warning, Cause::NotCurrent, absent, text)
            .check("before you stop the running nodes, let it rejoin; or else start those first");
    }
    if members.is_empty() {
        return;
    }
    let text = "could not take over yet: it is not on record as having the latest changes";
    let problem = found.add(Warning, Cause::NotCurrent, members, text);
    problem.check(
        "this ends when it has caught up: on Proxmox VE its pmxcfs must have synchronised, and the \
         state directories must be writable",
    );
    let is_storing = |it: &&NodeState| {
        it.last_group()
            .is_some_and(|group| !group.is_stored && !group.nodes.is_empty())
    };
    problem
        .evidence
        .extend(timeline.states().filter(is_storing).map(|state| {
            let node = timeline.names.label(state.node);
            format!("{node} has yet to write that record to its state directory: check its disk")
        }));
}

/// Whether most arbiters vote for this ring, and list only other nodes.
fn arbiters_omit(local: &NodeState, node: u32) -> bool {
    let arbiters = local.arbiters();
    let omits = |it: &&Arbiter| {
        matches!(it.status, ArbiterStatus::Votes | ArbiterStatus::Behind)
            && !it.current.contains(&node)
    };
    let has_votes = local.device().is_some_and(|device| device.votes > 0);
    has_votes && 2 * arbiters.iter().filter(omits).count() > arbiters.len()
}

/// With corosync-qdevice, each member knows that of itself. The last group shows it for the others.
fn nodes_omit(timeline: &Timeline<'_>, node: u32) -> bool {
    let local = timeline.local;
    if local.view.members.contains(&node) {
        let group = timeline.state(node).and_then(NodeState::last_group);
        return group.is_some_and(|it| !it.is_current);
    }
    let group = local.last_group();
    group.is_some_and(|it| it.is_current && !it.nodes.contains(&node))
}
