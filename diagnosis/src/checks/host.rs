//! Checks each host: disk, scheduling, memory and clock.

use std::net::IpAddr;

use api::{Check, Host, NodeState, Remedy};

use super::{found::Found, proxmox};
use crate::{
    cause::Cause,
    problem::{Measure, Severity::*},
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
        process(state.node, &state.host, found);
        damaged_votes(state, found);
        volatile(state, found);
        shared_interface(state, found);
        hung_clients(state, found);
        if let Some(error) = &state.host.log_error {
            found
                .add(Warning, Cause::LogFailed, [state.node], error)
                .check_there("check the directory and its permissions")
                .propose(Remedy::ReopenLog);
        }
    }
    if timeline.facts.is_other_daemon_selected {
        let text = "the next start of corosync.service runs the other daemon, which cannot join \
                    this cluster";
        let name = timeline
            .facts
            .original
            .as_ref()
            .map_or("corosync-rs", |_| "corosync");
        found
            .add(Warning, Cause::OtherDaemon, [timeline.local.node], text)
            .propose(Remedy::SelectDaemon { name });
    }
    clocks(timeline, found);
}

fn disk(node: u32, host: &Host, found: &mut Found) {
    let directory = &host.state_dir;
    let disk = host.disk.clone().unwrap_or_default();
    let write_ms = disk.write_us.unwrap_or(0) / 1_000;
    let problem = if host.late.contains(&Check::Disk) {
        let text = format!("a test write to {directory} has not finished in time");
        found.add(Critical, Cause::StateDirSlow, [node], text)
    } else if let Some(error) = disk.error.as_ref().or(host.state_error.as_ref()) {
        let text =
            format!("events and changes of the votes are not stored in {directory}: {error}");
        found.add(Critical, Cause::StateDir, [node], text)
    } else if let Some(free) = disk.free_bytes.filter(|free| *free < FREE_BYTES_MIN) {
        let free_kb = free / 1_000;
        let text = format!("only {free_kb} kB free in the state directory {directory}");
        found.add(Warning, Cause::StateDirSpace, [node], text)
    } else if write_ms > WRITE_MAX_MS {
        let text = format!("slow disk: it took {write_ms} ms to write a small file in {directory}");
        found.add(Warning, Cause::StateDirSlow, [node], text)
    } else {
        return;
    };
    let directory = api::shell_word(directory);
    problem.check_there(format!(
        "see `df -h {directory}`, `findmnt -T {directory}` and `dmesg`"
    ));
}

fn damaged_votes(state: &NodeState, found: &mut Found) {
    let (Some(error), Some(quorum)) = (&state.host.votes_error, &state.quorum) else {
        return;
    };
    let (severity, outcome) = if quorum.without_vote.contains(&state.node) || !state.view.is_quorate
    {
        let outcome = "its vote counts again when all nodes are present, or once it has joined a \
                       partition with quorum";
        (Warning, outcome)
    } else {
        (Note, "it has its vote again")
    };
    let file = format!("{}/votes", state.host.state_dir);
    let text = format!("the daemon could not use {file} when it started ({error}): {outcome}");
    found
        .add(severity, Cause::VotesDamaged, [state.node], text)
        .check_there("look for errors of the disk in `journalctl -k`");
}

fn hung_clients(state: &NodeState, found: &mut Found) {
    for client in &state.host.hung_clients {
        if proxmox::is_pmxcfs(client) {
            proxmox::hung(state.node, client, found);
            continue;
        }
        let check = format!(
            "see `ps -o pid,stat,wchan,cmd {}`; other members of its group may be waiting for it",
            client.pid
        );
        found
            .add(Warning, Cause::ClientHung, [state.node], client.to_string())
            .check_there(check);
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
                .check_there("see `ip -br addr`");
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
            "the state directory {} is in memory, so a reboot loses what the daemon stores there",
            state.host.state_dir
        );
        found
            .add(Warning, Cause::StateDirVolatile, [state.node], text)
            .check_there("compare system.state_dir with `findmnt`");
    }
}

fn process(node: u32, host: &Host, found: &mut Found) {
    let limits = "see `systemctl show -p LimitRTPRIO,LimitMEMLOCK corosync`, and the limits of any \
                  container around it";
    if host.is_real_time == Some(false) {
        let text = "the daemon runs without real-time priority: high CPU load can cause token \
                    timeouts and get the node fenced";
        found
            .add(Warning, Cause::NoRealTime, [node], text)
            .check_there(limits);
    } else if host.is_real_time.is_none() {
        let text = "the daemon runs without real-time priority, because system.sched_rr is off";
        found.add(Note, Cause::NoRealTime, [node], text);
    }
    if host.is_memory_locked == Some(false) {
        let text = "the daemon's memory is not locked: swapping can stall it and can write the \
                    cluster key to disk";
        found
            .add(Warning, Cause::NotLocked, [node], text)
            .check_there(format!(
                "{limits}; if they cannot be raised, see system.lock_memory in `man corosync.toml`"
            ));
    }
    if host.late.contains(&Check::Files) {
        let text = "the check of its configuration file has not finished in time";
        found
            .add(Warning, Cause::FileUnchecked, [node], text)
            .check_there("see `journalctl -u corosync -n 30`, and `time corosync -t`");
    }
}

/// All nodes have read their clocks at nearly the same moment.
fn clocks(timeline: &Timeline<'_>, found: &mut Found) {
    let mut add = |nodes: Vec<u32>, error, text: String| {
        let problem = found.add(Warning, Cause::Clocks, nodes, text);
        problem.measure = Some(Measure::time(error));
        problem.check_there("see `timedatectl`; the ring does not depend on the clocks");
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
