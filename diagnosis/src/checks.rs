//! The checks of the present state that need no history.

mod arbiters;
mod config;
mod current;
mod format;
mod found;
mod host;
mod original;
mod pacemaker;
pub mod proxmox;
mod quorum;
mod ring;

use api::Remedy;

use self::found::Found;
use crate::{
    cause::{Cause, Class},
    facts::NoDaemon,
    problem::{Finding, Incident, Problem, Severity::*},
    timeline::Timeline,
};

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
    arbiters::check(timeline, &mut found);
    current::check(timeline, &mut found);
    pacemaker::check(timeline.facts, &mut found);
    config::check(timeline, &mut found);
    format::check(timeline.facts, &mut found);
    host::check(timeline, &mut found);
    if let Some(original) = &timeline.facts.original {
        original::check(timeline, original, &mut found);
    }
    proxmox::check(timeline, &mut found);
    // Without quorum, that text ends with how to force it if the absent machines are off. But a
    // machine that answers "port unreachable" is on, and a broken local network hides all others.
    let mut problems = found.0.iter().map(|it| &it.problem).chain(ongoing);
    if !timeline.local.view.is_quorate
        && problems
            .any(|it| it.cause == Cause::PortClosed || it.cause.class() == Class::HostNetwork)
    {
        found.0.retain(|it| it.problem.cause != Cause::VotesWait);
    }
    found.finish(&timeline.names)
}

/// Why this node's daemon does not answer.
pub(crate) fn no_daemon(
    timeline: &Timeline<'_>,
    daemon: &NoDaemon,
    incidents: &[Incident],
) -> Vec<Finding> {
    let mut found = Found::default();
    if proxmox::is_standalone(timeline) {
        let text =
            "this Proxmox host has no corosync.conf, so it is in no cluster and needs no daemon";
        found.add(Note, Cause::NoDaemon, [], text);
        return found.0;
    }
    // A machine with events has lost its file, or keeps it elsewhere. On Proxmox, pmxcfs writes it.
    let is_new = timeline.rows().next().is_none() && timeline.facts.proxmox.is_none();
    if daemon.is_unconfigured && is_new {
        let text = "the daemon is not running, and /etc/corosync describes no cluster";
        found
            .add(Critical, Cause::NoDaemon, [], text)
            .propose(Remedy::CreateOrJoin);
        return found.0;
    }
    for error in &daemon.file_errors {
        if daemon.may_wait {
            let text = format!("a name or address is not available: {error}");
            let check = "compare the node list with `ip -br addr` and `getent hosts NAME`; a line \
                         in /etc/hosts replaces DNS, and system.local_nodeid tells a node without \
                         its address which one it is";
            found.add(Critical, Cause::Waits, [], text).check(check);
        } else {
            let text = format!("`corosync -t` fails on this node: {error}");
            found
                .add(Critical, Cause::BadFile, [], text)
                .check(config::how_to_repair(timeline));
        }
    }
    let problem = found.add(Critical, Cause::NoDaemon, [], "");
    problem.check("see `systemctl status corosync` and `journalctl -u corosync -n 30`");
    if let Some(error) = &daemon.error {
        problem.text += error;
    } else if daemon.may_wait && daemon.file_errors.is_empty() {
        problem.text += "no daemon answers on this node, and reading its configuration hangs: a \
                         name server does not answer, or the disk with the file or the key";
        problem.check(
            "try `getent hosts NAME` and `cksum /etc/corosync/*`; a line in /etc/hosts replaces \
             DNS, and each member has a copy of the file and the key",
        );
    } else if daemon.may_wait {
        // The daemon accepts clients only after it has found itself in the node list.
        problem.text += "no daemon answers on this node; if one was started, it waits for DNS or \
                         for a local address, and retries every second";
    } else {
        problem.text += "the daemon is not running on this node";
        // A start also restarts sbd, which ends the countdown on which the other nodes rely.
        if daemon.file_errors.is_empty() && !timeline.facts.has_sbd {
            problem.propose(Remedy::StartDaemon);
        }
    }
    let is_its_end = |it: &&Incident| {
        it.problem.cause.class() == Class::Exit && it.problem.involves(timeline.local.node)
    };
    let end = incidents
        .iter()
        .find(is_its_end)
        .filter(|it| it.end_ms.is_none());
    problem
        .evidence
        .extend(end.map(|it| it.problem.text.clone()));
    if daemon.is_disabled {
        let text = "corosync.service is not enabled, so a boot does not start it";
        found.add(Note, Cause::NotEnabled, [], text);
    }
    found.0
}
