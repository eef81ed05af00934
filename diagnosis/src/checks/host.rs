//! Checks each host: disk, scheduling, memory and clock.

use std::net::IpAddr;

use api::{Check, Host, NodeState};

use super::{config::RESTART, found::Found, proxmox};
use crate::{
    cause::Cause,
    problem::{Action::*, Measure, Severity::*},
    time::{Delta, Time},
    timeline::{CLOCK_ERROR, Timeline},
};

/// The state directory needs a few kilobytes, and other processes write to the same disk.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// Writes that take longer than this occasionally delay ring formation.
const WRITE_MAX_MS: u64 = 200;

pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    for state in timeline.states() {
        disk(state.node, &state.host, found);
        process(timeline, state.node, &state.host, found);
        volatile(state, found);
        shared_interface(state, found);
        hung_clients(state, found);
        if let Some(error) = &state.host.log_error {
            let fix = "create the directory or correct its permissions; then: corosync-cfgtool -L";
            found
                .add(Warning, Cause::LogFailed, [state.node], error)
                .remedy_there(FixHost, fix);
        }
    }
    if timeline.facts.is_other_daemon_selected {
        let text = "the next start of corosync.service runs the other daemon, which cannot join \
                    this cluster";
        let fix = timeline.advice("corosync-select corosync-rs", "corosync-select corosync");
        found
            .add(Warning, Cause::OtherDaemon, [timeline.local.node], text)
            .remedy_there(Configure, fix);
    }
    clocks(timeline, found);
}

fn disk(node: u32, host: &Host, found: &mut Found) {
    let mut add = |severity, cause, text: String, fix: &str| {
        let problem = found.add(severity, cause, [node], text);
        problem.remedy_there(FixHost, fix);
    };
    let directory = &host.state_dir;
    let disk = host.disk.clone().unwrap_or_default();
    let write_ms = disk.write_us.unwrap_or(0) / 1_000;
    let make_room =
        format!("df -h {directory}; free space or repair the disk, a restart is not needed");
    if host.late.contains(&Check::Disk) {
        let text = format!("a test write to {directory} has not finished in time");
        let fix = "dmesg | tail -n 30; iostat -x 1 3; check its disk and its load; a restart is not \
                   needed";
        add(Critical, Cause::StateDirSlow, text, fix);
    } else if let Some(error) = disk.error.as_ref().or(host.state_error.as_ref()) {
        // The daemon's own sentence begins with what it could not write.
        let error = error
            .split_once("cannot be written: ")
            .map_or(error.as_str(), |(_, error)| error);
        let text = format!(
            "cannot write to the state directory {directory}, so events and changes of the votes \
             are not stored: {error}"
        );
        let fix = if error.contains("No space") {
            make_room
        } else {
            format!(
                "findmnt -T {directory}; dmesg | tail -n 30; repair the file system, a restart is \
                 not needed"
            )
        };
        add(Critical, Cause::StateDir, text, &fix);
    } else if let Some(free) = disk.free_bytes.filter(|free| *free < FREE_BYTES_MIN) {
        let free_kb = free / 1_000;
        let text = format!("only {free_kb} kB free in the state directory {directory}");
        add(Warning, Cause::StateDirSpace, text, &make_room);
    } else if write_ms > WRITE_MAX_MS {
        let text = format!("slow disk: it took {write_ms} ms to write a small file in {directory}");
        let fix = "iostat -x 1 3; move the state directory to a faster disk";
        add(Warning, Cause::StateDirSlow, text, fix);
    }
}

fn hung_clients(state: &NodeState, found: &mut Found) {
    for client in &state.host.hung_clients {
        if proxmox::is_pmxcfs(client) {
            proxmox::hung(state.node, client, found);
            continue;
        }
        let check = format!(
            "ps -o pid,stat,wchan,cmd {}; other members of its group may be waiting for it",
            client.pid
        );
        found
            .add(Warning, Cause::ClientHung, [state.node], client.to_string())
            .remedy_there(Investigate, check);
    }
}

fn shared_interface(state: &NodeState, found: &mut Found) {
    let links = &state.host.network;
    for (index, own) in links.iter().enumerate() {
        // In a routed mesh, addresses are on the loopback interface, and routes choose the cables.
        if let Some(name) = own.interface.as_ref().filter(|name| *name != "lo")
            && let Some(first) = links[..index]
                .iter()
                .find(|it| it.interface == own.interface)
        {
            let text = format!(
                "the addresses of links {} and {} are both on {name}, so they fail together",
                first.link, own.link
            );
            found
                .add(Warning, Cause::SharedInterface, [state.node], text)
                .remedy_there(FixNetwork, "ip -br addr; give each link its own interface");
        }
    }
}

fn volatile(state: &NodeState, found: &mut Found) {
    // A cluster on one machine does not outlive a reboot anyway.
    let is_remote = |address: &IpAddr| !address.is_loopback();
    let mut peers = state.nodes.iter().filter(|(id, _)| **id != state.node);
    let has_peers = peers.any(|(_, peer)| peer.addresses.iter().any(is_remote));
    let is_volatile = state.host.disk.as_ref().is_some_and(|it| it.is_volatile);
    if is_volatile && has_peers && state.quorum.is_some() {
        let text = format!(
            "the state directory {} is in memory: after a reboot, the node's vote counts only \
             when a partition with quorum has returned it, and its history is lost",
            state.host.state_dir
        );
        let fix = "put system.state_dir on a disk, such as /var/lib/corosync, and restart the node";
        found
            .add(Warning, Cause::StateDirVolatile, [state.node], text)
            .remedy_there(Configure, fix);
    }
}

fn process(timeline: &Timeline<'_>, node: u32, host: &Host, found: &mut Found) {
    let restart = timeline.advice(RESTART, "restart corosync");
    if host.is_real_time == Some(false) {
        let text = "the daemon runs without real-time priority: high CPU load can cause token \
                    timeouts and get the node fenced";
        let fix = "set LimitRTPRIO=99 for the service and any container around it";
        found
            .add(Warning, Cause::NoRealTime, [node], text)
            .remedy_there(RestartDaemon, format!("{fix}, then: {restart}"));
    } else if host.is_real_time.is_none() {
        let text = "the daemon runs without real-time priority, because system.sched_rr is off";
        let unset = timeline.advice(
            "corosyncctl config unset system.sched_rr",
            "remove sched_rr from the file",
        );
        let fix = format!("{unset}; then: {restart}");
        found
            .add(Note, Cause::NoRealTime, [node], text)
            .remedy_there(Configure, fix);
    }
    if host.is_memory_locked == Some(false) {
        let text = "the daemon's memory is not locked: swapping can stall it and can write the \
                    cluster key to disk";
        let fix = "set LimitMEMLOCK=infinity for the service and any container around it";
        found
            .add(Warning, Cause::NotLocked, [node], text)
            .remedy_there(RestartDaemon, format!("{fix}, then: {restart}"));
    }
    if host.late.contains(&Check::Files) {
        let text = "the check of its configuration file has not finished in time";
        let check = "corosync -t; check DNS and the disk; use addresses instead of names";
        found
            .add(Warning, Cause::FileUnchecked, [node], text)
            .remedy_there(Investigate, check);
    }
}

/// All nodes have read their clocks at nearly the same moment.
fn clocks(timeline: &Timeline<'_>, found: &mut Found) {
    let mut add = |nodes: Vec<u32>, error, text: String| {
        let problem = found.add(Warning, Cause::Clocks, nodes, text);
        problem.measure = Some(Measure::time(error));
        problem.remedy_there(FixHost, "timedatectl set-ntp true; chronyc makestep");
    };
    let error = |state: &NodeState| Time::unix(state.host.time_ms) - timeline.now;
    let wrong = || timeline.states().filter(|it| error(it).abs() > CLOCK_ERROR);
    if wrong().count() * 2 >= timeline.states().count() {
        // There is no majority to decide which clock is right.
        let errors = || timeline.states().map(error);
        let spread = errors().max().unwrap_or_default() - errors().min().unwrap_or_default();
        let all = timeline.states().map(|state| state.node).collect();
        return add(all, spread, format!("their clocks differ by {spread}"));
    }
    for state in wrong() {
        let error = error(state);
        let text = if error > Delta::ZERO {
            format!("the clock is {error} ahead of the others")
        } else {
            format!("the clock is {} behind the others", error.abs())
        };
        add(vec![state.node], error, text);
    }
}
