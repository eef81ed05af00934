//! Checks membership and quorum.

use api::{ArbiterStatus, NodeState, Quorum, QuorumCause, Wait};

use super::found::Found;
use crate::{
    cause::{Cause, Class},
    problem::{
        Action::{self, Admit, Configure, Investigate},
        Nodes, Problem,
        Severity::*,
    },
    time::Delta,
    timeline::{Timeline, heard},
};

const AGAIN: &str = "wait a moment; then: corosyncctl doctor";
const EXPLAIN: &str = "corosyncctl quorum explain";

/// `known`: the ongoing faults, which may explain absent nodes and missing votes.
pub(super) fn check(timeline: &Timeline<'_>, known: &[&Problem], found: &mut Found) {
    let local = timeline.local;
    if let Some(wait @ Wait::Start { .. }) = &local.ring.waits_for {
        let text = format!("not in a ring: {wait}");
        let check = "journalctl -u corosync -n 30; it continues by itself";
        found
            .add(Critical, Cause::Waits, [local.node], text)
            .remedy(Investigate, check);
    } else {
        outsiders(timeline, known, found);
        waits(timeline, found);
        match &local.quorum {
            Some(quorum) if local.view.is_quorate => redundancy(timeline, quorum, known, found),
            Some(quorum) => no_quorum(local, quorum, known, found),
            None => {}
        }
    }
    if local.quorum.is_none() && local.nodes.len() > 1 {
        let text = "no quorum provider is configured: a network partition would cause split brain";
        found.add(Warning, Cause::NoProvider, [], text).remedy(
            Configure,
            "set quorum.provider = \"corosync_votequorum\" in the files; then stop all nodes, and \
             on all: systemctl start corosync",
        );
    }
    if let Some(force) = local.quorum.as_ref().and_then(|it| it.force) {
        let has_rival = local
            .arbiters()
            .iter()
            .any(|it| it.status == ArbiterStatus::Taken);
        if has_rival {
            let text = "quorum is forced, and an arbiter votes for another partition: both may have quorum";
            found.add(Critical, Cause::QuorumForced, [], text).remedy(
                Investigate,
                "on one side: power off, or corosyncctl quorum force --undo",
            );
        } else {
            found
                .add(Warning, Cause::QuorumForced, [], force.warning())
                .remedy(
                    Investigate,
                    "bring back or remove the absent nodes, or: corosyncctl quorum force --undo",
                );
        }
    }
    if let Some(obstacle) = local.quorum.as_ref().and_then(|it| it.obstacle.as_ref()) {
        let text = format!("a change of the voters is waiting: {obstacle}");
        found
            .add(Warning, Cause::VotesWait, [], text)
            .remedy(Investigate, EXPLAIN);
    }
}

/// The nodes outside the ring for which no fault is known.
fn outsiders(timeline: &Timeline<'_>, known: &[&Problem], found: &mut Found) {
    let local = timeline.local;
    let own = local.nodes.get(&local.node);
    let is_damped = own.is_some_and(|own| own.damped.is_some());
    for (&id, node) in &local.nodes {
        let is_outside = id != local.node && !local.ring.members.contains(&id);
        let explains = |it: &&Problem| it.involves(id) || it.cause.class() == Class::HostNetwork;
        if let Some(damping) = node.damped {
            let text = format!(
                "lost repeatedly or in a stall, so flap damping keeps it out of the ring for {} \
                 more",
                Delta::millis(damping.wait_ms)
            );
            let mut fix = "corosyncctl history shows the losses; to end the wait".to_owned();
            if id == local.node {
                fix += &format!(" on {}", timeline.names.label(damping.by));
            }
            found
                .add(Warning, Cause::Damped, [id], text)
                .remedy(Admit, format!("{fix}: corosyncctl node admit {id}"));
        } else if is_outside && node.run.is_some() && !is_damped {
            let text = "reachable from this node, but not in its ring";
            found.add(Warning, Cause::Outside, [id], text).remedy(
                Investigate,
                "a ring needs good connections between all of its members; `corosyncctl doctor` \
                 there tells more",
            );
        } else if is_outside && node.run.is_none() && !known.iter().any(explains) {
            found
                .add(Warning, Cause::Outside, [id], "not connected yet")
                .remedy(Action::Wait, AGAIN);
        }
    }
}

/// What the ring waits for, and members that have not answered.
fn waits(timeline: &Timeline<'_>, found: &mut Found) {
    let local = timeline.local;
    let missing = &timeline.facts.members.missing;
    let awaited = local.nodes.iter().find(|(_, it)| it.awaited_ms.is_some());
    let problem = match (&local.ring.waits_for, awaited) {
        (None, _) if missing.is_empty() => return,
        (None | Some(Wait::Token { .. }), Some((&id, node))) => {
            let rest = Delta::millis(node.awaited_ms.unwrap_or_default());
            let text =
                format!("paused as announced: messages and reports are delayed for up to {rest}");
            found.add(Note, Cause::Awaited, [id], text)
        }
        (None, _) => {
            let text =
                "no report has arrived in time, so files, clocks and disks were not checked there";
            let check = "corosyncctl doctor there; journalctl -u corosync -n 30";
            let problem = found.add(Warning, Cause::NoAnswer, missing.clone(), text);
            return problem.remedy(Investigate, check);
        }
        // While the ring waits, no member can answer, so that proves nothing about any of them.
        (Some(Wait::Token { .. }), _) => {
            let timeout = timeline.timeout;
            let mut silent = local.ring.members.clone();
            silent.retain(|node| heard(local, *node).is_some_and(|ago| ago > timeout / 2));
            let text = if silent.is_empty() {
                "the token is overdue".to_owned()
            } else {
                format!("silent; the ring waits until the silence has lasted {timeout}")
            };
            found.add(Warning, Cause::RingWaits, silent, text)
        }
        (Some(Wait::Leases { nodes, wait_ms }), _) => {
            let nodes = timeline.names.list(nodes);
            let rest = Delta::millis(*wait_ms);
            let text = format!("quorum waits {rest} more, until the lease of {nodes} has expired");
            found.add(Warning, Cause::RingWaits, [], text)
        }
        (Some(wait), _) => found.add(Warning, Cause::RingWaits, [], wait.to_string()),
    };
    problem.remedy(Action::Wait, AGAIN);
}

fn absent(local: &NodeState) -> Nodes {
    let nodes = local.nodes.keys().copied();
    nodes.filter(|node| !local.is_member(*node)).collect()
}

fn no_quorum(local: &NodeState, quorum: &Quorum, known: &[&Problem], found: &mut Found) {
    let reason = match (&local.ring.waits_for, &quorum.reason) {
        (Some(wait), _) => wait.to_string(),
        (None, Some(reason)) if quorum.cause != Some(QuorumCause::Majority) => reason.clone(),
        (None, _) => "the members have not confirmed it yet".to_owned(),
    };
    let mut text = format!("there is no quorum: {reason}");
    let mut advice = EXPLAIN.to_owned();
    // Forcing quorum while other nodes run causes split brain.
    let may_be_off = |problem: &&Problem| match problem.cause {
        Cause::Stopped | Cause::Crashed | Cause::Silent | Cause::PortClosed => true,
        cause => cause.class() == Class::Device,
    };
    let absent = absent(local);
    let is_reachable = absent.iter().any(|node| local.nodes[node].run.is_some());
    let arbiters = local.arbiters();
    if arbiters.iter().any(|it| it.status == ArbiterStatus::Taken) {
        text += "; an arbiter votes for another partition";
    } else if !absent.is_empty() && !is_reachable && known.iter().all(may_be_off) {
        advice += "; if the missing nodes are certainly powered off: corosyncctl quorum force";
    }
    found
        .add(Critical, Cause::NoQuorum, [], text)
        .remedy(Investigate, advice);
}

/// Whether quorum would survive one more failure.
fn redundancy(timeline: &Timeline<'_>, quorum: &Quorum, known: &[&Problem], found: &mut Found) {
    if quorum.decisive.is_empty() {
        return;
    }
    let members = &timeline.local.view.members;
    let decisive = if members.iter().all(|node| quorum.decisive.contains(node)) {
        "any one node".to_owned()
    } else {
        timeline.names.list(&quorum.decisive)
    };
    let text = format!("quorum would be lost if {decisive} failed");
    let absent = absent(timeline.local);
    let device = quorum.device.as_ref();
    let is_qdevice = |it: &&Problem| matches!(it.cause, Cause::DeviceClient | Cause::DeviceNoVote);
    let missing = if !absent.is_empty() {
        timeline.names.list(&absent)
    } else if known.iter().any(is_qdevice) || device.is_some_and(|it| it.votes > 0 && !it.is_alive)
    {
        "the vote of the quorum device".to_owned()
    } else {
        // Nothing has failed: the cluster is too small.
        let mut fix = "corosyncctl node add NAME".to_owned();
        if device.is_none() {
            fix += ", or add a quorum device: corosyncctl arbiter add ADDRESS";
        }
        let problem = found.add(Note, Cause::FragileQuorum, [], text);
        return problem.remedy(Configure, fix);
    };
    let text = format!("no redundancy left: {text}");
    found
        .add(Warning, Cause::FragileQuorum, [], text)
        .remedy(Investigate, format!("bring back {missing}"));
}
