//! The checks of the present state that need no history.

mod config;
mod host;
mod ring;
mod timeouts;

use api::NodeState;

pub(crate) use self::timeouts::{INTERRUPTION_MAX_MS, set_timeout};
use crate::{
    Action::{Configure, Investigate, StartDaemon, Wait},
    Cause, Facts, Finding, Incident, Problem,
    Severity::{Critical, Note},
    timeline::Timeline,
};

/// More errors in a file are often consequences of the first ones.
const FILE_ERRORS_MAX: usize = 4;

/// Adds the results of all checks to the findings about symptoms.
pub(crate) fn add(
    timeline: &Timeline<'_>,
    local: &NodeState,
    incidents: &[Incident],
    findings: &mut Vec<Finding>,
) {
    let mut checked = ring::members(timeline, local, findings);
    checked.extend(ring::quorum(timeline, local, findings));
    checked.extend(ring::pacemaker(timeline, local));
    for hazard in &timeline.facts.sbd_hazards {
        let problem = Problem::new(Cause::SbdSettings, [], hazard);
        checked.push(
            problem
                .remedy(
                    Configure,
                    "see \"Fence with sbd\" in /usr/share/doc/corosync-rs/pacemaker.md",
                )
                .is(Critical),
        );
    }
    checked.extend(
        [
            config::files,
            config::keys,
            config::versions,
            host::machines,
            host::clocks,
        ]
        .iter()
        .flat_map(|check| check(timeline)),
    );
    checked.extend(timeouts::check(timeline, local, incidents));
    // The checks write their texts without a subject, so that a fault of many nodes can be listed once.
    let mut merged: Vec<Finding> = Vec::new();
    for mut finding in checked {
        let claim = |Finding { problem, .. }: &Finding| {
            (
                problem.text.clone(),
                problem.measure,
                problem.remedy.as_ref().map(|remedy| remedy.text.clone()),
            )
        };
        match merged
            .iter_mut()
            .find(|known| claim(known) == claim(&finding))
        {
            Some(Finding { problem: known, .. }) => {
                known.nodes.append(&mut finding.problem.nodes);
                known
                    .remedy
                    .iter_mut()
                    .zip(finding.problem.remedy)
                    .for_each(|(known, more)| known.on.extend(more.on));
            }
            None => merged.push(finding),
        }
    }
    for Finding { problem, .. } in merged
        .iter_mut()
        .filter(|finding| !finding.problem.nodes.is_empty())
    {
        problem.text = format!("{}: {}", timeline.names.list(&problem.nodes), problem.text);
    }
    findings.append(&mut merged);
}

/// Why this node's daemon does not answer.
pub(crate) fn no_daemon(facts: &Facts) -> Vec<Finding> {
    let Some(daemon) = &facts.no_daemon else {
        return Vec::new();
    };
    if let Some(version) = &daemon.original {
        let version = if version.is_empty() {
            String::new()
        } else {
            format!(" {version}")
        };
        let text = format!(
            "the original corosync{version} runs here: this cluster has not been taken over yet"
        );
        let remedy = "corosyncctl takeover --check; do not restart corosync on single nodes, because the two cannot form a ring";
        return vec![
            Problem::new(Cause::NotTakenOver, [], text)
                .remedy(Configure, remedy)
                .is(Note),
        ];
    }
    let error = |error: &String| {
        if daemon.may_wait {
            Problem::new(Cause::Waits, [], format!("a name or address is not available yet: {error}")).remedy(
                Wait,
                "provide the name or the address, or correct the file: the daemon retries every second",
            )
        } else {
            Problem::new(
                Cause::BadFile,
                [],
                format!("invalid configuration on this node: {error}"),
            )
            .remedy(
                Configure,
                "corosync -t shows the line: fix it, then: systemctl start corosync",
            )
        }
    };
    let (text, action, remedy) = match &daemon.error {
        Some(error) => (
            error.as_str(),
            Investigate,
            "journalctl -u corosync -n 30; if it hangs: systemctl restart corosync",
        ),
        // The daemon accepts clients only after it has found itself in the node list.
        None if daemon.may_wait => (
            "the daemon is not running, or is waiting for DNS or for a local address",
            Investigate,
            "systemctl status corosync shows which; if it is not running: systemctl start corosync",
        ),
        None => (
            "the daemon is not running on this node",
            StartDaemon,
            "systemctl start corosync; journalctl -u corosync -n 30 shows why it exited",
        ),
    };
    let mut problem = Problem::new(Cause::NoDaemon, [], text).remedy(action, remedy);
    let last = facts.members.local.events.last();
    problem
        .evidence
        .extend(last.map(|event| format!("its last event: {}", crate::printable(&event.text))));
    let errors = daemon.file_errors.iter().take(FILE_ERRORS_MAX).map(error);
    errors
        .chain([problem])
        .map(|problem| problem.is(Critical))
        .collect()
}
