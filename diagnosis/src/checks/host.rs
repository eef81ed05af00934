//! Checks each host: disk, scheduling, memory and clock.

use api::{Check, Host, NodeState};

use super::{config::RESTART, found::Found};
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
        process(state.node, &state.host, found);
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
        let text = format!(
            "a test write to {directory} has not finished in time: its disk hangs, or the machine \
             is overloaded"
        );
        let fix = "dmesg | tail -n 30; iostat -x 1 3; a restart is not needed";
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

fn process(node: u32, host: &Host, found: &mut Found) {
    if host.is_real_time == Some(false) {
        let text = "the daemon runs without real-time priority: high CPU load can cause token \
                    timeouts and get the node fenced";
        let fix = "set LimitRTPRIO=99 for the service (a container needs CAP_SYS_NICE)";
        found
            .add(Warning, Cause::NoRealTime, [node], text)
            .remedy_there(RestartDaemon, format!("{fix}, then: {RESTART}"));
    } else if host.is_real_time.is_none() {
        let text = "the daemon runs without real-time priority, because system.sched_rr is off";
        let fix = format!("corosyncctl config unset system.sched_rr; then: {RESTART}");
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
            .remedy_there(RestartDaemon, format!("{fix}, then: {RESTART}"));
    }
    if host.late.contains(&Check::Files) {
        let text = "the configuration check timed out: a disk or DNS server is not responding";
        let check = "corosync -t shows what it waits for; use addresses instead of names";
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
