//! Finds disagreements between pacemaker and the ring, and anything that blocks failover.

use api::{FencingMode, NodeState, QuorumOption};

use super::found::Found;
use crate::{
    cause::Cause,
    facts::{Facts, Pacemaker},
    problem::Severity::*,
    words::guide,
};

pub(super) fn check(facts: &Facts, found: &mut Found) {
    for hazard in &facts.sbd_hazards {
        let problem = found.add(Critical, Cause::SbdSettings, [], &hazard.text);
        problem.check(guide("Fence with sbd", "pacemaker"));
        problem.propose(hazard.remedy.clone());
    }
    if !facts.fence_reaction_remedies.is_empty() {
        let text = "fence-reaction is not panic: if sbd has not reset a node that the others take \
                    for fenced, pacemaker exits there and leaves its resources running, so they \
                    can run on two nodes";
        let problem = found.add(Warning, Cause::SbdSettings, [], text);
        for remedy in &facts.fence_reaction_remedies {
            problem.propose(remedy.clone());
        }
    }
    if facts.has_sbd_file_changed {
        let text = "sbd's file was edited after sbd had started, so it is not known whether \
                    pacemaker waits long enough for the timeouts in use; sbd reads the file when \
                    it starts with the daemon";
        found
            .add(Warning, Cause::SbdSettings, [], text)
            .check(guide("Fence with sbd", "pacemaker"));
    }
    let local = &facts.members.local;
    let is_unknown = matches!(local.fencing, FencingMode::None | FencingMode::Pacemaker);
    if facts.runs_diskless_sbd && is_unknown && facts.original.is_none() {
        let text = "diskless sbd runs, but the daemon has not recognised it: if this node returns \
                    after an eviction, its resources can run on two nodes";
        found.add(Warning, Cause::SbdSettings, [], text).check(
            "`corosync-cpgtool` must list this node in the group sbd:cluster, and sbd must have had \
             no disk when the daemon started",
        );
    }
    let Some(pacemaker) = &facts.pacemaker else {
        return;
    };
    if pacemaker.has_dc {
        membership(pacemaker, local, found);
    } else {
        let text = "pacemaker has no DC yet, so it manages no resources and does not know the \
                    state of the nodes";
        found
            .add(Warning, Cause::WithoutPacemaker, [local.node], text)
            .check(
                "after a start, the election takes about 20 s; see `journalctl -u pacemaker -n 30`",
            );
        // A new node has an empty configuration until it gets that of the others.
        if pacemaker.nodes.is_empty() {
            return;
        }
    }
    fencing(pacemaker, local, found);
    if pacemaker.is_own_maintenance {
        // Ending it by hand could start the resources of an absent node a second time.
        let text = "a takeover keeps pacemaker in maintenance mode, so nothing fails over";
        found
            .add(Warning, Cause::Maintenance, [], text)
            .check("`journalctl -u corosync-takeover` on each node shows what it waits for");
    } else if pacemaker.is_in_maintenance {
        let text = "pacemaker is in maintenance mode and does not manage resources";
        found.add(Note, Cause::Maintenance, [], text);
    }
    if pacemaker.failures > 0 {
        let text = "pacemaker has failed resource actions; `crm_mon -1` lists them";
        found.add(Warning, Cause::FailedActions, [], text);
    }
}

/// Compares pacemaker's nodes and quorum with the ring's.
fn membership(pacemaker: &Pacemaker, local: &NodeState, found: &mut Found) {
    for (&node, state) in &pacemaker.nodes {
        // Without fencing, pacemaker recovers the resources of an unclean node at once.
        if state.is_unclean && pacemaker.fences {
            let text = "unclean: pacemaker will not fail over its resources until it is fenced";
            found
                .add(Critical, Cause::Unclean, [node], text)
                .check("see `stonith_admin --history '*' --verbose`");
        } else if !state.is_online && local.is_member(node) {
            let text = "in the ring, but pacemaker is not running there, or has not joined yet";
            found
                .add(Warning, Cause::WithoutPacemaker, [node], text)
                .check_there("see `systemctl status pacemaker`");
        } else if state.is_set_aside {
            let text =
                "pacemaker runs no resources there, because the node is in standby or maintenance";
            found.add(Note, Cause::SetAside, [node], text);
        }
    }
    if local.view.is_quorate && !pacemaker.has_quorum {
        let text = "pacemaker has not noticed that there is quorum";
        found
            .add(Warning, Cause::PacemakerQuorum, [], text)
            .check("see `journalctl -u pacemaker -n 30`");
    }
}

/// Whether the next lost node would be stopped, and only that one.
fn fencing(pacemaker: &Pacemaker, local: &NodeState, found: &mut Found) {
    let mut options = local.quorum.iter().flat_map(|quorum| &quorum.options);
    let is_pair = options.any(|option| *option == QuorumOption::TwoNode);
    if !pacemaker.fences {
        let text = "fencing (STONITH) is disabled: a failed node may still write to shared data";
        found
            .add(Warning, Cause::NoFencing, [], text)
            .check(guide("Fence with a fence agent", "pacemaker"));
    } else if pacemaker.lacks_fence_device {
        let text = "fencing is enabled, but there is no fence device and no watchdog timeout: \
                    nothing will fail over";
        found
            .add(Warning, Cause::NoFenceDevice, [], text)
            .check(guide("Fence with a fence agent", "pacemaker"));
    } else if is_pair && pacemaker.fences_without_delay {
        let text = "both nodes keep quorum when they lose each other, and no delay keeps them from \
                    fencing each other at once";
        found
            .add(Note, Cause::FenceRace, [], text)
            .check("`man pacemaker-fenced` describes pcmk_delay_max");
    }
    // With `two_node`, each node has quorum anyway.
    if pacemaker.ignores_quorum && !is_pair && local.nodes.len() > 1 {
        let text = "no-quorum-policy is ignore: each side of a partition runs the resources, and \
                    fences the other";
        found
            .add(Warning, Cause::QuorumIgnored, [], text)
            .check("`man pacemaker-schedulerd` describes that property");
    }
}
