//! The checks of the present state that need no history.

mod config;
mod found;
mod host;
mod pacemaker;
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
    pacemaker::check(timeline.facts, &mut found);
    config::check(timeline, &mut found);
    host::check(timeline, &mut found);
    timeouts::check(timeline, incidents, &mut found);
    found.finish(&timeline.names)
}

/// Why this node's daemon does not answer.
pub(crate) fn no_daemon(timeline: &Timeline<'_>, daemon: &NoDaemon) -> Vec<Finding> {
    let mut found = Found::default();
    if let Some(version) = &daemon.original {
        let space = if version.is_empty() { "" } else { " " };
        let text = format!(
            "the original corosync{space}{version} runs here: this cluster has not been taken \
             over yet"
        );
        found.add(Note, Cause::NotTakenOver, [], text).remedy(
            Configure,
            "corosyncctl takeover --check; do not restart corosync on single nodes, because the \
             two cannot form a ring",
        );
        return found.0;
    }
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
        problem.text += "the daemon is not running, or is waiting for DNS or for a local address";
        let check =
            "systemctl status corosync shows which; if it is not running: systemctl start corosync";
        problem.remedy(Investigate, check);
    } else {
        problem.text += "the daemon is not running on this node";
        let fix = "systemctl start corosync; journalctl -u corosync -n 30 shows why it exited";
        problem.remedy(StartDaemon, fix);
    }
    if let Some(event) = timeline.local.events.last() {
        problem.evidence = vec![format!("its last event: {}", printable(&event.text))];
    }
    found.0
}
