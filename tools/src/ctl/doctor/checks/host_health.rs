//! Checks each host: disk, scheduling, clock, and whether the token timeout fits what was measured.

use std::time::Duration;

use super::super::{
    super::key::words,
    cluster_facts::Cluster,
    facts::{Facts, RealTime},
    finding::{
        Finding,
        Level::{Critical, Note, Warning},
    },
};

/// The state directory needs a few kilobytes, and other processes write to the same disk.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// Writes that take longer than this occasionally delay ring formation.
const WRITE_MAX: Duration = Duration::from_millis(200);

/// Clocks that differ by more make logs hard to compare. The ring does not depend on them.
const CLOCK_MS_MAX: u64 = 1_000;

/// Older pauses are ignored.
const PAUSE_AGE_MAX_S: u64 = 86_400;

/// Disk, scheduling and memory.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    cluster
        .facts()
        .flat_map(|(node, facts)| {
            state(facts).into_iter().chain(process(facts)).map(move |finding| finding.at(node))
        })
        .collect()
}

fn state(facts: &Facts) -> Option<Finding> {
    let directory = facts.state_dir.as_deref().unwrap_or("/var/lib/corosync");
    let disk = format!("df -h {directory}; free space or repair the disk, a restart is not needed");
    if facts.late.iter().any(|what| what == "state_dir") {
        let text = "the disk with the state directory is not responding";
        let remedy = "dmesg | tail -n 30 shows the disk: repair it, a restart is not needed";
        return Some(Finding::new(Critical, "state_dir", text, remedy));
    }
    if let Some(error) = &facts.state_error {
        let text = format!("cannot write to the state directory {directory}: {error}");
        return Some(Finding::new(Critical, "state_dir", text, disk));
    }
    if let Some(free) = facts.state_free.filter(|free| *free < FREE_BYTES_MIN) {
        let text = format!("only {} kB free in the state directory {directory}", free / 1_000);
        return Some(Finding::new(Warning, "state_dir_space", text, disk));
    }
    let took = Duration::from_micros(facts.state_write_us?);
    (took > WRITE_MAX).then(|| {
        let text = format!("slow disk: it took {} ms to write a small file in {directory}", took.as_millis());
        Finding::new(
            Warning,
            "state_dir_slow",
            text,
            "iostat -x 1 3; move the state directory to a faster disk",
        )
    })
}

fn process(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    match facts.real_time {
        Some(RealTime::No) => {
            let text = "the daemon runs without real-time priority: high CPU load can cause token timeouts and get the \
             node fenced";
            let remedy = "systemctl restart corosync; a container needs the capability CAP_SYS_NICE";
            findings.push(Finding::new(Warning, "no_real_time", text, remedy));
        }
        Some(RealTime::Off) => {
            let text = "the daemon runs without real-time priority, because system.sched_rr is off";
            let remedy =
                "corosyncctl config unset system.sched_rr; then on each node: systemctl restart corosync";
            findings.push(Finding::new(Note, "no_real_time", text, remedy));
        }
        Some(RealTime::Yes) | None => {}
    }
    if facts.is_locked == Some(false) {
        let text =
            "the daemon's memory is not locked: swapping can stall it and can write the cluster key to disk";
        let remedy = "systemctl restart corosync; a container needs an unlimited RLIMIT_MEMLOCK";
        findings.push(Finding::new(Warning, "not_locked", text, remedy));
    }
    if facts.late.iter().any(|what| what == "file") {
        let text = "the configuration check timed out: a disk or DNS server is not responding";
        let remedy = "corosync -t shows what it waits for; use addresses instead of names";
        findings.push(Finding::new(Warning, "file_unchecked", text, remedy));
    }
    findings
}

/// Clocks. All nodes have read theirs at nearly the same moment.
pub(super) fn check_clocks(cluster: &Cluster) -> Vec<Finding> {
    const SYNCHRONISE: &str = "timedatectl set-ntp true; chronyc makestep";
    let clocks: Vec<(u32, u64)> =
        cluster.facts().filter_map(|(node, facts)| Some((node, facts.clock_ms?))).collect();
    let seconds = |ms: u64| format!("{}.{} s", ms / 1_000, ms % 1_000 / 100);
    if let [(one, early), (other, late)] = clocks[..] {
        // There is no majority to decide which clock is right.
        let distance = early.abs_diff(late);
        let text = format!("their clocks differ by {}", seconds(distance));
        let finding = Finding::new(Warning, "clocks", text, SYNCHRONISE).about([one, other]);
        return (distance > CLOCK_MS_MAX).then_some(finding).into_iter().collect();
    }
    let mut sorted: Vec<u64> = clocks.iter().map(|(_, clock)| *clock).collect();
    sorted.sort_unstable();
    let Some(&usual) = sorted.get(sorted.len() / 2) else { return Vec::new() };
    let wrong = clocks.into_iter().filter(|(_, clock)| clock.abs_diff(usual) > CLOCK_MS_MAX);
    let finding = |(node, clock): (u32, u64)| {
        let direction = if clock > usual { "ahead of" } else { "behind" };
        let text = format!("its clock is {} {direction} the others", seconds(clock.abs_diff(usual)));
        Finding::new(Warning, "clocks", text, SYNCHRONISE).at(node)
    };
    wrong.map(finding).collect()
}

/// Checks the token timeout against measured latencies and pauses.
pub(super) fn check_timeouts(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    let members = cluster.members().count() as u64;
    let token_ms = cluster.facts().filter_map(|(_, facts)| facts.token_ms).min();
    let rtt_us = cluster.facts().filter_map(|(_, facts)| facts.rtt_us).max();
    if let (Some(token_ms), Some(rtt_us)) = (token_ms, rtt_us) {
        // The token needs half a round trip for each hop.
        let rotation_ms = members * rtt_us / 2_000;
        if rotation_ms * 4 > token_ms {
            let text = format!(
                "a token rotation takes about {rotation_ms} ms, so the token timeout of {token_ms} ms leaves too little \
                 time for retransmissions"
            );
            let remedy = set_token(rotation_ms * 8);
            findings.push(Finding::new(Warning, "token_timeout", text, remedy));
        }
    }
    for (node, facts) in cluster.facts() {
        let (Some(pause), Some(token_ms)) = (facts.pause, facts.token_ms) else { continue };
        if pause.seconds_ago > PAUSE_AGE_MAX_S {
            continue;
        }
        let ago = words(Duration::from_secs(pause.seconds_ago));
        let text = format!(
            "the daemon was paused for {} ms, {ago} ago; a pause of more than about {token_ms} ms removes it from the \
             ring",
            pause.ms
        );
        let search = "look for CPU load, snapshots and live migrations at that time: journalctl -u corosync -g 'not scheduled'";
        findings.push(if pause.ms < token_ms {
            Finding::new(Note, "pause", text, search).at(node)
        } else {
            let remedy = format!("{search}; to tolerate such pauses: {}", set_token(pause.ms * 3 / 2));
            Finding::new(Warning, "pause", text, remedy).at(node)
        });
    }
    findings
}

/// The command that sets the token timeout of all nodes to this time, or a little more.
fn set_token(ms: u64) -> String {
    format!("corosyncctl config set totem.token {}", ms.next_multiple_of(500))
}
