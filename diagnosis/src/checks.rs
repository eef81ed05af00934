//! The checks of the present state that need no history.

mod config;
mod found;
mod host;
mod pacemaker;
pub mod proxmox;
mod quorum;
mod ring;
mod timeouts;

use self::found::Found;
pub(crate) use self::timeouts::{INTERRUPTION_MAX, set_timeout};
use crate::{
    cause::Cause,
    facts::NoDaemon,
    problem::{Action::*, Finding, Incident, Problem, Severity::*},
    timeline::Timeline,
    words::printable,
};

/// More errors in a file are often consequences of the first ones.
const FILE_ERRORS_MAX: usize = 4;

/// The results of all checks. `known`: the findings about symptoms, which they do not repeat.
pub(crate) fn all(
    timeline: &Timeline<'_>,
    incidents: &[Incident],
    known: &[Finding],
) -> Vec<Finding> {
    let ongoing = known.iter().filter(|finding| finding.end_ms.is_none());
    let ongoing: Vec<&Problem> = ongoing.map(|finding| &finding.problem).collect();
    let mut found = Found::default();
    ring::check(timeline, &ongoing, &mut found);
    quorum::check(timeline, incidents, &ongoing, &mut found);
    pacemaker::check(timeline.facts, &mut found);
    config::check(timeline, &mut found);
    host::check(timeline, &mut found);
    timeouts::check(timeline, incidents, &mut found);
    takeover(timeline, &mut found);
    proxmox::check(timeline, &mut found);
    found.finish(&timeline.names)
}

/// Whether the original corosync on this node could be replaced.
fn takeover(timeline: &Timeline<'_>, found: &mut Found) {
    let original = timeline.facts.original.as_ref();
    let Some(objections) = original.and_then(|it| it.objections_to_takeover.as_ref()) else {
        return;
    };
    let problem = found.add(
        Note,
        Cause::NotTakenOver,
        [],
        "the original corosync runs here, and ",
    );
    problem.text += if objections.is_empty() {
        "nothing on this node stands in the way of a takeover"
    } else {
        "a takeover would be refused"
    };
    problem.evidence.clone_from(objections);
    let check = "with the package on all nodes, corosyncctl takeover --check examines them all";
    problem.remedy(Configure, check);
}

/// Why this node's daemon does not answer.
pub(crate) fn no_daemon(timeline: &Timeline<'_>, daemon: &NoDaemon) -> Vec<Finding> {
    let mut found = Found::default();
    for error in daemon.file_errors.iter().take(FILE_ERRORS_MAX) {
        if daemon.may_wait {
            let text = format!("a name or address is not available yet: {error}");
            found.add(Critical, Cause::Waits, [], text).remedy(
                Wait,
                "provide the name or the address, or correct the file: the daemon retries every \
                 second",
            );
        } else {
            let text = format!("invalid configuration on this node: {error}");
            found.add(Critical, Cause::BadFile, [], text).remedy(
                Configure,
                "corosync -t shows the line: fix it, then: systemctl start corosync",
            );
        }
    }
    let problem = found.add(Critical, Cause::NoDaemon, [], "");
    if let Some(error) = &daemon.error {
        problem.text += error;
        let check = "journalctl -u corosync -n 30; if it hangs: systemctl restart corosync";
        problem.remedy(Investigate, check);
    } else if daemon.may_wait {
        // The daemon accepts clients only after it has found itself in the node list.
        problem.text += "the daemon does not answer; it would wait for DNS or for a local address";
        let check = "systemctl status corosync shows whether it waits; if it is not running: systemctl start corosync";
        problem.remedy(Investigate, check);
    } else {
        problem.text += "the daemon is not running on this node";
        let fix = "systemctl start corosync; journalctl -u corosync -n 30 shows why it exited";
        problem.remedy(StartDaemon, fix);
    }
    if let Some(event) = timeline.local.events.last() {
        problem.evidence = vec![format!("its last event: {}", printable(&event.text))];
    }
    proxmox::correct_start_advice(timeline, &mut found);
    found.0
}
