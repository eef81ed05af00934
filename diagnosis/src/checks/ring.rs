//! Checks the membership of the ring, and what it waits for.

use api::{Remedy, Wait};

use super::found::Found;
use crate::{
    cause::{Cause, Class},
    problem::{Problem, Severity::*},
    time::{Delta, RECONNECT},
    timeline::{Timeline, heard},
};

const AGAIN: &str = "run `corosyncctl doctor` again in a moment";

/// `known`: the ongoing faults, which may explain absent nodes.
pub(super) fn check(timeline: &Timeline<'_>, known: &[&Problem], found: &mut Found) {
    let local = timeline.local;
    if let Some(wait @ Wait::Start { .. }) = &local.ring.waits_for {
        let text = format!("not in a ring: {wait}");
        let check = "see `findmnt` and `dmesg`; if that disk is lost, give the daemon an empty state \
                     directory and restart it: the node then counts as reinstalled";
        found
            .add(Critical, Cause::Waits, [local.node], text)
            .check(check);
    } else {
        outsiders(timeline, known, found);
        waits(timeline, found);
    }
    if let Some(lasted) = local.ring.stalled_ms.map(Delta::millis) {
        let text = format!("no messages have been delivered for {lasted}");
        found.add(Warning, Cause::NoDelivery, [], text);
    }
    if local.sessions.is_blocked && local.view.is_quorate {
        let text = "this node has quorum, but cannot grant locks or elect leaders at present";
        found
            .add(Warning, Cause::LocksBlocked, [], text)
            .check("`corosyncctl claims` shows why");
    }
}

/// The nodes outside the ring for which no fault is known.
fn outsiders(timeline: &Timeline<'_>, known: &[&Problem], found: &mut Found) {
    let local = timeline.local;
    let own = local.nodes.get(&local.node);
    let is_damped = own.is_some_and(|own| own.damped.is_some());
    // The connection to a node that has left lasts until its timeout.
    let has_exited = |id| {
        let mut exits = known.iter().filter(|it| it.cause.class() == Class::Exit);
        exits.any(|it| it.involves(id))
    };
    for (&id, node) in &local.nodes {
        let is_outside = id != local.node && !local.ring.members.contains(&id);
        let explains = |it: &&Problem| it.involves(id) || it.cause.class() == Class::HostNetwork;
        if let Some(damping) = node.damped {
            let text = format!(
                "lost repeatedly or in a stall, so flap damping keeps it out of the ring for {} \
                 more",
                Delta::millis(damping.wait_ms)
            );
            let problem = found.add(Warning, Cause::Damped, [id], text);
            problem.check("`corosyncctl history` shows the losses");
            problem.propose(Remedy::AdmitNode { node: id });
            if id == local.node {
                problem.advice.on.insert(damping.by);
            }
        } else if is_outside && node.run.is_some() && !is_damped && !has_exited(id) {
            let text = "reachable from this node, but not in its ring";
            found.add(Warning, Cause::Outside, [id], text).check(
                "a ring needs good connections between all of its members; `corosyncctl doctor` \
                 there tells more",
            );
        } else if is_outside
            && node.run.is_none()
            && !node.is_removed
            && !known.iter().any(explains)
        {
            let problem = found.add(Warning, Cause::Outside, [id], "not connected");
            let addresses = timeline.addresses(local.node, id, None);
            let label = timeline.names.label(id);
            let tried = addresses.map(|it| format!("this node sends to {label} at {it}"));
            problem.evidence.extend(tried);
            problem.check(
                "on both nodes, see `systemctl status corosync`, the network and the firewall; \
                 compare `corosync -v`, `ss -ulnp`, and the files in /etc/corosync",
            );
        }
    }
}

/// What the ring waits for, and members that have not answered.
fn waits(timeline: &Timeline<'_>, found: &mut Found) {
    let local = timeline.local;
    let missing = &timeline.facts.members.missing;
    let problem = match &local.ring.waits_for {
        None if missing.is_empty() => return,
        None => {
            let text =
                "no report has arrived in time, so files, clocks and disks were not checked there";
            let check = "see `corosyncctl doctor` and `journalctl -u corosync -n 30`";
            let problem = found.add(Warning, Cause::NoAnswer, missing.clone(), text);
            problem.check_there(check);
            return;
        }
        // While the ring waits, no member can answer, so that proves nothing about any of them.
        Some(Wait::Token { nodes }) => {
            let timeout = timeline.timeout;
            let is_long = |ago| ago > (timeout / 2).min(RECONNECT);
            let mut silent = nodes.clone();
            silent.retain(|node| heard(local, *node).is_some_and(is_long));
            let text = if silent.is_empty() {
                "the token is overdue".to_owned()
            } else {
                format!("silent; the ring waits until the silence has lasted {timeout}")
            };
            found.add(Warning, Cause::RingWaits, silent, text)
        }
        Some(Wait::Leases { nodes, wait_ms }) => {
            let nodes = timeline.names.list(nodes);
            let rest = Delta::millis(*wait_ms);
            let text = format!("quorum waits {rest} more, until the lease of {nodes} has expired");
            found.add(Warning, Cause::RingWaits, [], text)
        }
        Some(wait) => found.add(Warning, Cause::RingWaits, [], wait.to_string()),
    };
    problem.check(AGAIN);
}
