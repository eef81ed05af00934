//! Checks membership, quorum, and pacemaker's view of the nodes.

use api::{NodeState, Wait};

use crate::{
    Action::{self, Admit, Configure, Investigate},
    Cause, Finding, Nodes, Problem,
    Severity::{Critical, Note, Warning},
    duration,
    timeline::{Timeline, heard, ms},
};

/// What the ring waits for, and absent nodes that the `known` findings do not explain.
pub(super) fn members(
    timeline: &Timeline<'_>,
    local: &NodeState,
    known: &[Finding],
) -> Vec<Finding> {
    if let Some(wait @ Wait::Start { .. }) = &local.ring.waits_for {
        let problem = Problem::new(Cause::Waits, [local.node], format!("not in a ring: {wait}"));
        return vec![
            problem
                .remedy(
                    Investigate,
                    "journalctl -u corosync -n 30; it continues by itself",
                )
                .is(Critical),
        ];
    }
    let mut findings = Vec::new();
    let open = || {
        known
            .iter()
            .filter(|finding| finding.end_ms.is_none())
            .map(|finding| &finding.problem)
    };
    let is_explained = |id| {
        open().any(|it| {
            it.nodes.contains(&id) || it.peers.contains(&id) || it.cause <= Cause::NoSocket
        })
    };
    let is_damped = local
        .nodes
        .get(&local.node)
        .is_some_and(|own| own.damped.is_some());
    for (&id, node) in &local.nodes {
        let is_outside = id != local.node && !local.ring.members.contains(&id);
        if let Some(damping) = node.damped {
            let text = format!(
                "lost repeatedly or in a stall, so flap damping keeps it out of the ring for {} more",
                duration(ms(damping.wait_ms))
            );
            let place = if id == local.node {
                format!(" on {}", timeline.names.label(damping.by))
            } else {
                String::new()
            };
            let remedy = format!(
                "corosyncctl history shows the losses; to end the wait{place}: corosyncctl node admit {id}"
            );
            findings.push(
                Problem::new(Cause::Damped, [id], text)
                    .remedy(Admit, remedy)
                    .is(Warning),
            );
        } else if is_outside && node.run.is_some() && !is_damped {
            let text = "reachable from this node, but not in its ring";
            let remedy = "a ring needs good connections between all of its members; `corosyncctl doctor` there tells more";
            findings.push(
                Problem::new(Cause::Outside, [id], text)
                    .remedy(Investigate, remedy)
                    .is(Warning),
            );
        } else if is_outside && node.run.is_none() && !is_explained(id) {
            findings.push(
                Problem::new(Cause::Outside, [id], "not connected yet")
                    .remedy(Action::Wait, AGAIN)
                    .is(Warning),
            );
        }
    }
    let missing = &timeline.facts.members.missing;
    let awaited = local
        .nodes
        .iter()
        .find_map(|(id, node)| Some((*id, ms(node.awaited_ms?))));
    findings.extend(match (&local.ring.waits_for, awaited) {
        (None, _) if missing.is_empty() => None,
        (None | Some(Wait::Token { .. }), Some((node, rest))) => {
            let text = format!(
                "paused as announced: messages and reports are delayed for up to {}",
                duration(rest)
            );
            Some(
                Problem::new(Cause::Awaited, [node], text)
                    .remedy(Action::Wait, AGAIN)
                    .is(Note),
            )
        }
        (None, _) => {
            let text =
                "no report has arrived in time, so files, clocks and disks were not checked there";
            let remedy = "corosyncctl doctor there; journalctl -u corosync -n 30";
            Some(
                Problem::new(Cause::NoAnswer, missing.iter().copied(), text)
                    .remedy(Investigate, remedy)
                    .is(Warning),
            )
        }
        // No member can answer meanwhile, so that proves nothing about any of them.
        (Some(wait), _) => Some(
            waiting(timeline, local, wait)
                .remedy(Action::Wait, AGAIN)
                .is(Warning),
        ),
    });
    findings
}

const AGAIN: &str = "wait a moment; then: corosyncctl doctor";

fn waiting(timeline: &Timeline<'_>, local: &NodeState, wait: &Wait) -> Problem {
    let is_silent = |node: &u32| heard(local, *node).is_some_and(|ago| ago > timeline.timeout / 2);
    let silent: Nodes = local
        .ring
        .members
        .iter()
        .copied()
        .filter(is_silent)
        .collect();
    match wait {
        Wait::Token { .. } if silent.is_empty() => {
            Problem::new(Cause::RingWaits, [], "the token is overdue")
        }
        Wait::Token { .. } => {
            let text = format!(
                "silent; the ring waits until the silence has lasted {}",
                duration(timeline.timeout)
            );
            Problem::new(Cause::RingWaits, silent, text)
        }
        Wait::Leases { nodes, wait_ms } => {
            let (nodes, rest) = (timeline.names.list(nodes), duration(ms(*wait_ms)));
            Problem::new(
                Cause::RingWaits,
                [],
                format!("quorum waits {rest} more, until the lease of {nodes} has expired"),
            )
        }
        wait => Problem::new(Cause::RingWaits, [], wait.to_string()),
    }
}

/// Checks quorum now, and after one more failure. `known`: the findings that explain missing votes.
pub(super) fn quorum(
    timeline: &Timeline<'_>,
    local: &NodeState,
    known: &[Finding],
) -> Vec<Finding> {
    let new = |cause, text: &str, action, remedy: &str| {
        Problem::new(cause, [], text).remedy(action, remedy)
    };
    let Some(quorum) = &local.quorum else {
        let text = "no quorum provider is configured: a network partition would cause split brain";
        let remedy = "set quorum.provider = \"corosync_votequorum\" in the files; then stop all nodes, and on all: systemctl start corosync";
        return (local.nodes.len() > 1)
            .then(|| new(Cause::NoProvider, text, Configure, remedy).is(Warning))
            .into_iter()
            .collect();
    };
    let present = || {
        known
            .iter()
            .filter(|finding| finding.end_ms.is_none())
            .map(|finding| finding.problem.cause)
    };
    let absent: Nodes = local
        .nodes
        .keys()
        .copied()
        .filter(|node| !local.is_member(*node))
        .collect();
    let votes = if matches!(local.ring.waits_for, Some(Wait::Start { .. })) {
        None
    } else if !local.view.is_quorate {
        let wait = local.ring.waits_for.as_ref().map(Wait::to_string);
        let reason = wait
            .or_else(|| {
                quorum
                    .reason
                    .clone()
                    .filter(|_| quorum.cause != Some(api::Cause::Majority))
            })
            .unwrap_or_else(|| "the members have not confirmed it yet".to_owned());
        // Forcing quorum while other nodes run causes split brain.
        let may_be_off = |cause| {
            matches!(
                cause,
                Cause::Stopped
                    | Cause::Crashed
                    | Cause::Silent
                    | Cause::PortClosed
                    | Cause::ArbiterLost
                    | Cause::DeviceClient
                    | Cause::DeviceNoVote
            )
        };
        let is_reachable = absent.iter().any(|node| local.nodes[node].run.is_some());
        let is_taken =
            crate::machines::arbiters(local).any(|it| it.status == api::ArbiterStatus::Taken);
        let reason = if is_taken {
            format!("{reason}; an arbiter votes for another partition")
        } else {
            reason
        };
        let can_force =
            !absent.is_empty() && !is_reachable && !is_taken && present().all(may_be_off);
        let force = if can_force {
            "; if the missing nodes are certainly powered off: corosyncctl quorum force"
        } else {
            ""
        };
        let remedy = format!("corosyncctl quorum explain{force}");
        Some(
            new(
                Cause::NoQuorum,
                &format!("there is no quorum: {reason}"),
                Investigate,
                &remedy,
            )
            .is(Critical),
        )
    } else {
        let is_any = local
            .view
            .members
            .iter()
            .all(|node| quorum.decisive.contains(node));
        let lost = if is_any {
            "any one node".to_owned()
        } else {
            timeline.names.list(&quorum.decisive)
        };
        let text = format!("quorum would be lost if {lost} failed");
        let lacks_device = present()
            .any(|cause| matches!(cause, Cause::DeviceClient | Cause::DeviceNoVote))
            || quorum
                .device
                .as_ref()
                .is_some_and(|device| device.votes > 0 && !device.is_alive);
        let fragile = if absent.is_empty() && !lacks_device {
            let device = if quorum.device.is_some() {
                ""
            } else {
                ", or add a quorum device: corosyncctl arbiter add ADDRESS"
            };
            new(
                Cause::FragileQuorum,
                &text,
                Configure,
                &format!("corosyncctl node add NAME{device}"),
            )
            .is(Note)
        } else {
            let what = if absent.is_empty() {
                "the vote of the quorum device".to_owned()
            } else {
                timeline.names.list(&absent)
            };
            new(
                Cause::FragileQuorum,
                &format!("no redundancy left: {text}"),
                Investigate,
                &format!("bring back {what}"),
            )
            .is(Warning)
        };
        (!quorum.decisive.is_empty()).then_some(fragile)
    };
    let waiting = quorum.obstacle.iter().map(|obstacle| {
        let text = format!("a change of the voters is waiting: {obstacle}");
        new(
            Cause::VotesWait,
            &text,
            Investigate,
            "corosyncctl quorum explain",
        )
        .is(Warning)
    });
    votes.into_iter().chain(waiting).collect()
}

/// Finds disagreements between pacemaker and the ring, and anything that blocks pacemaker.
pub(super) fn pacemaker(timeline: &Timeline<'_>, local: &NodeState) -> Vec<Finding> {
    let Some(pacemaker) = &timeline.facts.pacemaker else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for (&node, state) in &pacemaker.nodes {
        // Without fencing, pacemaker recovers the resources of an unclean node at once.
        if state.is_unclean && pacemaker.fences {
            let text = "unclean: pacemaker will not fail over its resources until it is fenced";
            let problem = Problem::new(Cause::Unclean, [node], text);
            findings.push(
                problem
                    .remedy(Investigate, "stonith_admin --history '*' --verbose")
                    .is(Critical),
            );
        } else if !state.is_online && local.is_member(node) {
            let problem = Problem::new(
                Cause::WithoutPacemaker,
                [node],
                "in the ring, but pacemaker is not running there",
            );
            findings.push(
                problem
                    .remedy_there(Action::FixClient, "systemctl start pacemaker")
                    .is(Warning),
            );
        } else if state.is_set_aside {
            let text =
                "pacemaker runs no resources there, because the node is in standby or maintenance";
            let remedy = "crm_standby --delete, or pcs node unstandby; for maintenance: pcs node unmaintenance";
            findings.push(
                Problem::new(Cause::SetAside, [node], text)
                    .remedy_there(Configure, remedy)
                    .is(Note),
            );
        }
    }
    let mut check = |is_so: bool, severity, cause, text: &str, action, remedy: &str| {
        findings.extend(is_so.then(|| {
            Problem::new(cause, [], text)
                .remedy(action, remedy)
                .is(severity)
        }));
    };
    let (is_behind, text) = (
        local.view.is_quorate && !pacemaker.has_quorum,
        "pacemaker has not noticed that there is quorum",
    );
    check(
        is_behind,
        Warning,
        Cause::PacemakerQuorum,
        text,
        Investigate,
        "journalctl -u pacemaker -n 30",
    );
    let text = "fencing (STONITH) is disabled: a failed node may still write to shared data";
    let remedy =
        "configure a fence device, then: crm_attribute --name stonith-enabled --update true";
    check(
        !pacemaker.fences,
        Warning,
        Cause::NoFencing,
        text,
        Configure,
        remedy,
    );
    let text = "pacemaker is in maintenance mode and does not manage resources";
    let remedy = "crm_attribute --name maintenance-mode --update false";
    check(
        pacemaker.is_in_maintenance && !pacemaker.is_own_maintenance,
        Note,
        Cause::Maintenance,
        text,
        Configure,
        remedy,
    );
    // Ending that one by hand could start the resources of an absent node a second time.
    let text = "a restart or takeover keeps pacemaker in maintenance mode, so nothing fails over";
    let remedy =
        "journalctl -u corosync-restart -u corosync-takeover on each node shows what it waits for";
    check(
        pacemaker.is_own_maintenance,
        Warning,
        Cause::Maintenance,
        text,
        Investigate,
        remedy,
    );
    let text = "pacemaker has failed resource actions; crm_mon -1 lists them";
    check(
        pacemaker.failures > 0,
        Warning,
        Cause::FailedActions,
        text,
        Action::FixClient,
        "crm_resource --cleanup",
    );
    findings
}
