//! A cluster under measurement: the CPU time and memory of its daemons.
//!
//! Several clusters are measured alternately ([`in_turn`]), so that other load on the machine
//! affects them alike.

use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Client, ClientOptions, Cluster, Flavour, HANG, NodeNumber, Process, Report, Spec, eventually,
    now_ns, sandbox,
};
use rustix::process::Signal;

/// One ring under measurement.
#[derive(Debug)]
pub(crate) struct Candidate {
    cluster: Cluster,
    start_to_ring: Duration,
}

/// The resources that a daemon uses without traffic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    /// CPU usage, in percent of one core.
    pub(crate) cpu_percent: f64,
    /// Resident memory, including helper processes.
    pub(crate) resident_mib: f64,
}

/// The cost of messages that one node sends at a fixed rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// CPU usage of all daemons, in percent of one core.
    pub(crate) cpu_percent: f64,
    /// Datagrams of all nodes per message.
    pub(crate) datagrams: f64,
}

impl Candidate {
    /// Starts a ring, and waits until all nodes are in it.
    pub(crate) fn start(spec: Spec) -> Self {
        Self::start_in(Cluster::new(spec))
    }

    /// Like [`start`](Self::start), in a cluster that is prepared.
    ///
    /// # Panics
    /// If Debian's corosync is wanted and not installed.
    pub(crate) fn start_in(mut cluster: Cluster) -> Self {
        let numbers = 1..=cluster.spec().nodes;
        if cluster.spec().flavour == Flavour::Debian {
            assert!(
                Path::new("/usr/sbin/corosync").exists(),
                "Debian's package corosync is not installed"
            );
            // Several corosync daemons with real-time priority can starve a small host.
            let system = "system {\n  sched_rr: no\n  priority: max\n";
            for number in numbers.clone() {
                cluster
                    .node(number)
                    .edit_config(|text| text.replace("system {\n", system));
            }
        }
        let started_at = now_ns();
        for number in numbers {
            cluster.start_node(number);
        }
        let ring_at = watch_ring(&cluster);
        thread::sleep(Duration::from_secs(1)); // let the activity of the start end
        Self {
            cluster,
            start_to_ring: Duration::from_nanos(ring_at - started_at),
        }
    }

    /// The time from the start of the first daemon until each node's client has received the ring
    /// of all nodes.
    pub(crate) fn start_to_ring(&self) -> Duration {
        self.start_to_ring
    }

    /// What each daemon uses without traffic.
    pub(crate) fn idle(&mut self, duration: Duration) -> Vec<Idle> {
        let numbers = 1..=self.cluster.spec().nodes;
        let before: Vec<_> = numbers
            .clone()
            .map(|number| self.cluster.node_mut(number).daemon().run_time())
            .collect();
        let start = Instant::now();
        thread::sleep(duration);
        let wall = start.elapsed().as_secs_f64();
        let idle = numbers.zip(before).map(|(number, before)| {
            let daemon = self.cluster.node_mut(number).daemon();
            let cpu = daemon.run_time().saturating_sub(before).as_secs_f64();
            Idle {
                cpu_percent: 100.0 * cpu / wall,
                resident_mib: (daemon.resident() + resident_of_children(daemon.pid())) as f64
                    / f64::from(1 << 20),
            }
        });
        idle.collect()
    }

    /// Nodes 1 to `senders` send `count` messages each, as fast as they can. Returns the messages
    /// that each node delivers per second.
    fn rate(&self, size: usize, count: u64, senders: NodeNumber) -> f64 {
        let options = ClientOptions {
            size: Some(size),
            verify: false,
            ..ClientOptions::default()
        };
        let mut clients = self.cluster.clients(&options);
        let total = count * u64::from(senders);
        for client in &mut clients {
            client.command(&format!("expect {total}"));
        }
        for client in clients.iter_mut().take(senders.into()) {
            client.command(&format!("send {count}"));
        }
        let reports: Vec<Report> = clients
            .iter_mut()
            .map(|client| client.wait_reached(0))
            .collect();
        let starts = reports
            .iter()
            .map(|report| report.first_send_ns)
            .filter(|&start| start > 0);
        let start = starts.min().expect("a sender");
        let end = reports
            .iter()
            .map(|report| report.last_delivery_ns)
            .max()
            .expect("a client");
        clients.into_iter().map(Client::quit).for_each(drop);
        total as f64 * 1e9 / (end - start) as f64
    }

    /// Node 1 sends this number of 64-byte messages per second.
    pub(crate) fn cost(&mut self, per_second: u32, duration: Duration) -> Cost {
        let options = ClientOptions {
            size: Some(64),
            verify: false,
            ..ClientOptions::default()
        };
        let mut clients = self.cluster.clients(&options);
        let (cpu_before, sent_before, start) = (self.run_time(), self.datagrams(), Instant::now());
        let count = ((duration.as_secs_f64() * f64::from(per_second)) as u32).max(1);
        for number in 0..count {
            // The rate follows the clock, whatever one message takes.
            let due = start + Duration::from_secs(1) * number / per_second;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            clients[0].command("send 1");
        }
        let cpu = self.run_time().saturating_sub(cpu_before).as_secs_f64();
        let (sent, seconds) = (
            self.datagrams() - sent_before,
            start.elapsed().as_secs_f64(),
        );
        clients.into_iter().map(Client::quit).for_each(drop);
        Cost {
            cpu_percent: 100.0 * cpu / seconds,
            datagrams: sent as f64 / f64::from(count),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The system calls of the last node's main loop for each visit of the token, by name, the most
    /// frequent first. Meanwhile nodes 1 to `senders` send messages of `size` bytes, as fast as
    /// they can. strace counts the calls, and slows that daemon down.
    ///
    /// # Panics
    /// If strace is not installed.
    pub(crate) fn calls(
        &mut self,
        size: usize,
        senders: NodeNumber,
        duration: Duration,
    ) -> Vec<(String, f64)> {
        let (last, count) = (
            self.cluster.spec().nodes,
            self.count(size, senders, duration),
        );
        let loop_thread = self.cluster.node_mut(last).daemon().pid().to_string();
        let directory = self.cluster.node(last).directory();
        let (summary, log) = (directory.join("calls"), directory.join("strace.log"));
        let before = figure(&self.stats(last), TOKENS);
        let mut command = Command::new("strace");
        command
            .args(["-c", "-U", "calls,name", "-p", &loop_thread, "-o"])
            .arg(&summary);
        let mut strace = Process::start(&mut command, &log);
        eventually(HANG, || strace.log().contains("attached").then_some(()))
            .expect("strace follows the daemon");
        self.rate(size, count, senders);
        strace.signal(Signal::INT);
        strace.wait(HANG).expect("strace ends");
        let visits = figure(&self.stats(last), TOKENS) - before;
        calls_per_visit(
            &fs::read_to_string(&summary).expect("strace writes a summary"),
            visits,
        )
    }

    /// The statistics of a node.
    fn stats(&self, number: NodeNumber) -> String {
        let output = self.cluster.run_on(
            number,
            sandbox::program("corosync-cmapctl"),
            ["-m", "stats"],
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The number of messages that each sender must send for a measurement of this duration.
    fn count(&self, size: usize, senders: NodeNumber, duration: Duration) -> u64 {
        // The first probe may last only milliseconds and is slowed by page faults, so a second one
        // corrects it.
        let first = (PROBE_BYTES / size as u64).clamp(20, 10_000);
        [duration / 4, duration]
            .into_iter()
            .fold(first, |count, duration| {
                let each_per_s = self.rate(size, count, senders) / f64::from(senders);
                ((each_per_s * duration.as_secs_f64()) as u64).max(20)
            })
    }

    /// The CPU time of all daemons so far, user and system.
    pub(crate) fn run_time(&mut self) -> Duration {
        let numbers = 1..=self.cluster.spec().nodes;
        numbers
            .map(|number| self.cluster.node_mut(number).daemon().run_time())
            .sum()
    }

    /// The datagrams that all nodes have sent so far.
    fn datagrams(&self) -> u64 {
        let numbers = 1..=self.cluster.spec().nodes;
        numbers
            .map(|number| self.cluster.network().sent(number).datagrams)
            .sum()
    }
}

/// The resident memory of a daemon's helper processes, in bytes.
fn resident_of_children(parent: u32) -> u64 {
    let number = |status: &str, name: &str| -> Option<u64> {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let processes = fs::read_dir("/proc").expect("list processes").flatten();
    let statuses =
        processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok());
    let children = statuses.filter(|status| number(status, "PPid:") == Some(parent.into()));
    children
        .filter_map(|status| number(&status, "VmRSS:"))
        .sum::<u64>()
        * 1024
}

/// A number in the statistics of a node.
fn figure(stats: &str, key: &str) -> u64 {
    let line = stats
        .lines()
        .find(|line| line.starts_with(key))
        .expect("a cmap key");
    line.rsplit(' ')
        .next()
        .and_then(|value| value.parse().ok())
        .expect("a number")
}

/// The calls in a summary of strace with the columns `calls,name`, divided by the number of visits.
fn calls_per_visit(summary: &str, visits: u64) -> Vec<(String, f64)> {
    let mut calls = Vec::new();
    for line in summary.lines() {
        let mut columns = line.split_whitespace();
        let (Some(count), Some(name)) = (columns.next(), columns.next()) else {
            continue;
        };
        if let Ok(count) = count.parse::<u64>()
            && name != "total"
        {
            calls.push((name.to_owned(), count as f64 / visits.max(1) as f64));
        }
    }
    calls.sort_by(|one, other| other.1.total_cmp(&one.1));
    calls
}

/// Measures each candidate once in each round, directly after each other. Returns the results of
/// each candidate.
pub(crate) fn in_turn<T>(
    candidates: &mut [Candidate],
    rounds: usize,
    mut measure: impl FnMut(&mut Candidate) -> T,
) -> Vec<Vec<T>> {
    let mut results: Vec<Vec<T>> = candidates.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds {
        for offset in 0..candidates.len() {
            // A different candidate starts each round.
            let index = (round + offset) % candidates.len();
            results[index].push(measure(&mut candidates[index]));
        }
    }
    results
}

/// The result whose figure is the median. There must be at least one.
pub(crate) fn median_by<T>(mut results: Vec<T>, figure: impl Fn(&T) -> f64) -> T {
    results.sort_by(|one, other| figure(one).total_cmp(&figure(other)));
    let middle = results.len() / 2;
    results.swap_remove(middle)
}

/// The time at which the last node had all nodes in its ring.
fn watch_ring(cluster: &Cluster) -> u64 {
    let all: Vec<u32> = (1..=u32::from(cluster.spec().nodes)).collect();
    let watchers =
        (1..=cluster.spec().nodes).map(|number| cluster.client(number, &ClientOptions::default()));
    let mut watchers: Vec<_> = watchers.collect();
    watchers
        .iter_mut()
        .map(|watcher| watcher.wait_ring(0, &all))
        .max()
        .expect("a node")
}

/// The number of tokens that a node has received.
const TOKENS: &str = "stats.srp.orf_token_rx";
/// The amount of data in the first, short measurement of a size.
const PROBE_BYTES: u64 = 4_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_a_whole_result() {
        assert_eq!(
            median_by(
                vec![("low", 1.0), ("high", 9.0), ("middle", 2.0)],
                |result| result.1
            )
            .0,
            "middle"
        );
    }

    #[test]
    fn the_summary_of_strace_has_a_line_for_each_call_and_one_for_all() {
        let summary = "    calls syscall\n--------- ----------------\n      200 recvmmsg\n      300 ppoll\n\
                       --------- ----------------\n      500 total\n";
        assert_eq!(
            calls_per_visit(summary, 100),
            [("ppoll".to_owned(), 3.0), ("recvmmsg".to_owned(), 2.0)]
        );
    }
}
