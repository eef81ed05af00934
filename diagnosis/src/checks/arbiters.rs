//! Checks what the arbiters' records mean for the next failover.

use std::collections::BTreeSet;

use api::{Arbiter, ArbiterStatus, NodeState};

use super::found::Found;
use crate::{cause::Cause, problem::Severity::*, timeline::Timeline};

pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    let local = timeline.local;
    let is_restored = |it: &&Arbiter| it.has_just_lost_record() && !it.current.is_empty();
    // The first node that finds a record empty fills it, so the others may never notice.
    let restored: BTreeSet<_> = timeline
        .states()
        .flat_map(NodeState::arbiters)
        .filter(is_restored)
        .filter_map(|it| it.addresses.first())
        .collect();
    for address in restored {
        let text = format!(
            "the arbiter {address} has lost its record within the last hour; the nodes have restored \
             it, but a node that is alone and without quorum cannot"
        );
        found.add(Warning, Cause::RecordLost, [], text).check(
            "give it a persistent state directory; `journalctl -u corosync-arbiter` on its machine \
             shows whether the record was damaged",
        );
    }
    if !local.view.is_quorate {
        return;
    }
    let listed = local.nodes.iter().filter(|(_, node)| !node.is_removed);
    let (outdated, absent): (Vec<u32>, Vec<u32>) = listed
        .map(|(node, _)| *node)
        .filter(|node| is_outdated(local, *node))
        .partition(|node| local.view.members.contains(node));
    if !absent.is_empty() {
        let text = "could not start alone: the cluster has gone on without it, so it lacks changes";
        found
            .add(Warning, Cause::NotCurrent, absent, text)
            .check("before you stop the running nodes, let it rejoin; or else start those first");
    }
    if !outdated.is_empty() {
        let text =
            "could not take over yet: the arbiter does not know it to have the latest changes";
        found.add(Warning, Cause::NotCurrent, outdated, text).check(
            "this ends when it has caught up: on Proxmox VE its pmxcfs must have synchronised, and \
             its state directory must be writable",
        );
    }
}

/// Whether most arbiters vote for this ring, and list only other nodes.
fn is_outdated(local: &NodeState, node: u32) -> bool {
    let arbiters = local.arbiters();
    let omits = |it: &&Arbiter| {
        matches!(it.status, ArbiterStatus::Votes | ArbiterStatus::Behind)
            && !it.current.contains(&node)
    };
    let has_votes = local.device().is_some_and(|device| device.votes > 0);
    has_votes && 2 * arbiters.iter().filter(omits).count() > arbiters.len()
}
