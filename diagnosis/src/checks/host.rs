//! Checks each host: disk, scheduling, memory and clock.

use api::{Check, NodeState};

use super::config::RESTART;
use crate::{
    Action::{Configure, FixHost, Investigate, RestartDaemon},
    Cause, Finding, Measure, Problem,
    Severity::{Critical, Note, Warning},
    duration,
    timeline::{CLOCK_ERROR_MS, Timeline, ms},
};

/// The state directory needs a few kilobytes, and other processes write to the same disk.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// Writes that take longer than this occasionally delay ring formation.
const WRITE_MAX_MS: u64 = 200;

/// Disk, scheduling and memory.
pub(super) fn machines(timeline: &Timeline<'_>) -> Vec<Finding> {
    timeline
        .states()
        .flat_map(|state| disk(state).into_iter().chain(process(state)))
        .collect()
}

fn disk(state: &NodeState) -> Option<Finding> {
    let (host, directory) = (&state.host, &state.host.state_dir);
    let disk = host.disk.clone().unwrap_or_default();
    let space =
        format!("df -h {directory}; free space or repair the disk, a restart is not needed");
    let mount = format!(
        "findmnt -T {directory}; dmesg | tail -n 30; repair the file system, a restart is not needed"
    );
    let (severity, cause, text, remedy) = if host.late.contains(&Check::Disk) {
        let text = format!(
            "a test write to {directory} has not finished in time: its disk hangs, or the machine is overloaded"
        );
        (
            Critical,
            Cause::StateDirSlow,
            text,
            "dmesg | tail -n 30; iostat -x 1 3; a restart is not needed",
        )
    } else if let Some(error) = disk.error.as_ref().or(host.state_error.as_ref()) {
        // The daemon's own sentence begins with what it could not write.
        let error = error
            .split_once("cannot be written: ")
            .map_or(error.as_str(), |(_, error)| error);
        let text = format!(
            "cannot write to the state directory {directory}, so events and changes of the votes are not stored: {error}"
        );
        (
            Critical,
            Cause::StateDir,
            text,
            if error.contains("No space") {
                &*space
            } else {
                &*mount
            },
        )
    } else if let Some(free) = disk.free_bytes.filter(|free| *free < FREE_BYTES_MIN) {
        (
            Warning,
            Cause::StateDirSpace,
            format!(
                "only {} kB free in the state directory {directory}",
                free / 1_000
            ),
            &*space,
        )
    } else {
        let took = Some(disk.write_us? / 1_000).filter(|took| *took > WRITE_MAX_MS)?;
        let text = format!("slow disk: it took {took} ms to write a small file in {directory}");
        (
            Warning,
            Cause::StateDirSlow,
            text,
            "iostat -x 1 3; move the state directory to a faster disk",
        )
    };
    Some(
        Problem::new(cause, [state.node], text)
            .remedy_there(FixHost, remedy)
            .is(severity),
    )
}

fn process(state: &NodeState) -> Vec<Finding> {
    let (host, mut findings) = (&state.host, Vec::new());
    let mut check = |is_so: bool, severity, cause, text: &str, action, remedy: &str| {
        findings.extend(is_so.then(|| {
            Problem::new(cause, [state.node], text)
                .remedy_there(action, remedy)
                .is(severity)
        }));
    };
    let text = "the daemon runs without real-time priority: high CPU load can cause token timeouts and get the node fenced";
    let remedy = &format!(
        "set LimitRTPRIO=99 for the service (a container needs CAP_SYS_NICE), then: {RESTART}"
    );
    check(
        host.is_real_time == Some(false),
        Warning,
        Cause::NoRealTime,
        text,
        RestartDaemon,
        remedy,
    );
    let text = "the daemon runs without real-time priority, because system.sched_rr is off";
    let remedy = &format!("corosyncctl config unset system.sched_rr; then: {RESTART}");
    check(
        host.is_real_time.is_none(),
        Note,
        Cause::NoRealTime,
        text,
        Configure,
        remedy,
    );
    let text = "the daemon's memory is not locked: swapping can stall it and can write the cluster key to disk";
    let remedy = &format!(
        "set LimitMEMLOCK=infinity for the service and any container around it, then: {RESTART}"
    );
    check(
        host.is_memory_locked == Some(false),
        Warning,
        Cause::NotLocked,
        text,
        RestartDaemon,
        remedy,
    );
    let text = "the configuration check timed out: a disk or DNS server is not responding";
    let remedy = "corosync -t shows what it waits for; use addresses instead of names";
    check(
        host.late.contains(&Check::Files),
        Warning,
        Cause::FileUnchecked,
        text,
        Investigate,
        remedy,
    );
    findings
}

/// Clocks. All nodes have read theirs at nearly the same moment.
pub(super) fn clocks(timeline: &Timeline<'_>) -> Vec<Finding> {
    let errors: Vec<(u32, i64)> = timeline
        .states()
        .map(|state| (state.node, ms(state.host.time_ms) - timeline.now))
        .collect();
    let wrong: Vec<(u32, i64)> = errors
        .iter()
        .copied()
        .filter(|(_, error)| error.abs() > CLOCK_ERROR_MS)
        .collect();
    let finding = |problem: Problem, error| {
        let problem = Problem {
            measure: Some(Measure::Milliseconds(error)),
            ..problem
        };
        problem
            .remedy_there(FixHost, "timedatectl set-ntp true; chronyc makestep")
            .is(Warning)
    };
    if wrong.len() * 2 >= errors.len() {
        // There is no majority to decide which clock is right.
        let all = || errors.iter().map(|(_, error)| *error);
        let spread = all().max().unwrap_or(0) - all().min().unwrap_or(0);
        let text = format!("their clocks differ by {}", duration(spread));
        return vec![finding(
            Problem::new(Cause::Clocks, errors.iter().map(|(node, _)| *node), text),
            spread,
        )];
    }
    let one = |(node, error): (u32, i64)| {
        let text = format!(
            "the clock is {} {} the others",
            duration(error.abs()),
            if error > 0 { "ahead of" } else { "behind" }
        );
        finding(Problem::new(Cause::Clocks, [node], text), error)
    };
    wrong.into_iter().map(one).collect()
}
