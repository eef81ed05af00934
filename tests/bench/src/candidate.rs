//! A cluster under measurement: its throughput, and the CPU time and memory of its daemons.
//!
//! Several clusters are measured alternately ([`in_turn`]), so that other load on the machine affects them alike.

use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Client, ClientOptions, Cluster, Flavour, HANG, NodeNumber, Process, Report, Spec, eventually, now_ns,
    sandbox,
};
use rustix::process::Signal;

/// One ring under measurement.
#[derive(Debug)]
pub(crate) struct Candidate {
    name: &'static str,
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

/// The throughput of a ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    /// Messages that each node delivers.
    pub(crate) messages_per_s: f64,
    /// Bytes of these messages.
    pub(crate) bytes_per_s: f64,
    /// CPU time of all daemons per message, in microseconds.
    pub(crate) cpu_us: f64,
}

/// The cost of messages that one node sends at a fixed rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// CPU usage of all daemons, in percent of one core.
    pub(crate) cpu_percent: f64,
    /// CPU time of all daemons per message, in microseconds.
    pub(crate) cpu_us: f64,
    /// Datagrams of all nodes per message.
    pub(crate) datagrams: f64,
}

/// Counters of all daemons of a ring, added up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Frames {
    tokens: u64,
    sent: u64,
    resent: u64,
    cpu: Duration,
}

impl Candidate {
    /// Starts a ring whose interfaces have this MTU in bytes, and waits until all nodes are in it.
    ///
    /// # Panics
    /// If Debian's corosync is wanted and not installed.
    pub(crate) fn start(name: &'static str, spec: Spec, mtu: u32) -> Self {
        let is_there = spec.flavour == Flavour::Ours || Path::new("/usr/sbin/corosync").exists();
        assert!(is_there, "Debian's package corosync is not installed");
        let mut cluster = Cluster::new(spec);
        let numbers = 1..=cluster.spec().nodes;
        numbers.clone().for_each(|number| cluster.network().set_mtu(number, mtu));
        let started_at = now_ns();
        for number in numbers {
            cluster.start_node(number);
        }
        let ring_at = watch_ring(&cluster);
        thread::sleep(Duration::from_secs(1)); // let the activity of the start end
        Self { name, cluster, start_to_ring: Duration::from_nanos(ring_at - started_at) }
    }

    /// Its name in tables.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// The time from the start of the first daemon until each node's client has received the ring of all nodes.
    pub(crate) fn start_to_ring(&self) -> Duration {
        self.start_to_ring
    }

    /// What each daemon uses without traffic.
    pub(crate) fn idle(&mut self, duration: Duration) -> Vec<Idle> {
        let numbers = 1..=self.cluster.spec().nodes;
        let before: Vec<_> =
            numbers.clone().map(|number| self.cluster.node_mut(number).daemon().run_time()).collect();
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

    /// Nodes 1 to `senders` send `count` messages each, as fast as they can. The rate counts what each node delivers,
    /// including its own messages.
    pub(crate) fn rate(&mut self, size: usize, count: u64, senders: NodeNumber) -> Rate {
        let options = ClientOptions { size: Some(size), verify: false, ..ClientOptions::default() };
        let mut clients = self.cluster.clients(&options);
        let total = count * u64::from(senders);
        for client in &mut clients {
            client.command(&format!("expect {total}"));
        }
        let before = self.run_time();
        for client in clients.iter_mut().take(senders.into()) {
            client.command(&format!("send {count}"));
        }
        let reports: Vec<Report> = clients.iter_mut().map(|client| client.wait_reached(0)).collect();
        let cpu = self.run_time().saturating_sub(before);
        let starts = reports.iter().map(|report| report.first_send_ns).filter(|&start| start > 0);
        let start = starts.min().expect("a sender");
        let end = reports.iter().map(|report| report.last_delivery_ns).max().expect("a client");
        clients.into_iter().map(Client::quit).for_each(drop);
        let seconds = (end - start) as f64 / 1e9;
        Rate {
            messages_per_s: total as f64 / seconds,
            bytes_per_s: total as f64 * size as f64 / seconds,
            cpu_us: cpu.as_secs_f64() * 1e6 / total as f64,
        }
    }

    /// Node 1 sends this number of 64-byte messages per second.
    pub(crate) fn cost(&mut self, per_second: u32, duration: Duration) -> Cost {
        let options = ClientOptions { size: Some(64), verify: false, ..ClientOptions::default() };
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
        let (sent, seconds) = (self.datagrams() - sent_before, start.elapsed().as_secs_f64());
        clients.into_iter().map(Client::quit).for_each(drop);
        Cost {
            cpu_percent: 100.0 * cpu / seconds,
            cpu_us: cpu * 1e6 / f64::from(count),
            datagrams: sent as f64 / f64::from(count),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The counters of the daemons so far.
    pub(crate) fn frames(&mut self) -> Frames {
        let mut frames = Frames::default();
        for number in 1..=self.cluster.spec().nodes {
            let stats = self.stats(number);
            frames.tokens += figure(&stats, TOKENS);
            frames.sent += figure(&stats, "stats.srp.mcast_tx");
            frames.resent += figure(&stats, "stats.srp.mcast_retx");
            frames.cpu += self.cluster.node_mut(number).daemon().cpu_time();
        }
        frames
    }

    /// The system calls of the last node's main loop for each visit of the token, by name, the most frequent first. Meanwhile
    /// nodes 1 to `senders` send messages of `size` bytes, as fast as they can. strace counts the calls, and slows that
    /// daemon down.
    ///
    /// # Panics
    /// If strace is not installed.
    pub(crate) fn calls(
        &mut self,
        size: usize,
        senders: NodeNumber,
        duration: Duration,
    ) -> Vec<(String, f64)> {
        let (last, count) = (self.cluster.spec().nodes, self.count(size, senders, duration));
        let loop_thread = self.cluster.node_mut(last).daemon().pid().to_string();
        let directory = self.cluster.node(last).directory();
        let (summary, log) = (directory.join("calls"), directory.join("strace.log"));
        let before = figure(&self.stats(last), TOKENS);
        let mut command = Command::new("strace");
        command.args(["-c", "-U", "calls,name", "-p", &loop_thread, "-o"]).arg(&summary);
        let mut strace = Process::start(&mut command, &log);
        eventually(HANG, || strace.log().contains("attached").then_some(()))
            .expect("strace follows the daemon");
        self.rate(size, count, senders);
        strace.signal(Signal::INT);
        strace.wait(HANG).expect("strace ends");
        let visits = figure(&self.stats(last), TOKENS) - before;
        calls_per_visit(&fs::read_to_string(&summary).expect("strace writes a summary"), visits)
    }

    /// The statistics of a node.
    fn stats(&self, number: NodeNumber) -> String {
        let output = self.cluster.run_on(number, sandbox::program("corosync-cmapctl"), ["-m", "stats"]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The number of messages that each sender must send for a measurement of this duration.
    fn count(&mut self, size: usize, senders: NodeNumber, duration: Duration) -> u64 {
        // The first probe may last only milliseconds and is slowed by page faults, so a second one corrects it.
        let first = (PROBE_BYTES / size as u64).clamp(20, 10_000);
        [duration / 4, duration].into_iter().fold(first, |count, duration| {
            let each_per_s = self.rate(size, count, senders).messages_per_s / f64::from(senders);
            ((each_per_s * duration.as_secs_f64()) as u64).max(20)
        })
    }

    /// The CPU time of all daemons so far, user and system.
    fn run_time(&mut self) -> Duration {
        let numbers = 1..=self.cluster.spec().nodes;
        numbers.map(|number| self.cluster.node_mut(number).daemon().run_time()).sum()
    }

    /// The datagrams that all nodes have sent so far.
    fn datagrams(&self) -> u64 {
        let numbers = 1..=self.cluster.spec().nodes;
        numbers.map(|number| self.cluster.network().sent(number).datagrams).sum()
    }
}

impl Frames {
    /// Formats the difference to an earlier count.
    pub(crate) fn since(self, before: Self) -> String {
        let Self { tokens, sent, resent, cpu } = before;
        let (tokens, sent, resent) = (self.tokens - tokens, self.sent - sent, self.resent - resent);
        let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
        let (visit, again) = (share(sent, tokens), share(resent * 1000, sent));
        let cpu = (self.cpu - cpu).as_secs_f64() * 1e6 / sent.max(1) as f64;
        format!(
            "{sent} frames, {visit:.1} per token visit, {again:.2} of 1000 retransmitted, {cpu:.2} µs of CPU per frame"
        )
    }
}

/// The resident memory of a daemon's helper processes, in bytes.
fn resident_of_children(parent: u32) -> u64 {
    let number = |status: &str, name: &str| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    let processes = fs::read_dir("/proc").expect("list processes").flatten();
    let statuses = processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok());
    let children = statuses.filter(|status| number(status, "PPid:") == Some(parent.into()));
    children.filter_map(|status| number(&status, "VmRSS:")).sum::<u64>() * 1024
}

/// A number in the statistics of a node.
fn figure(stats: &str, key: &str) -> u64 {
    let line = stats.lines().find(|line| line.starts_with(key)).expect("a cmap key");
    line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect("a number")
}

/// The calls in a summary of strace with the columns `calls,name`, divided by the number of visits.
fn calls_per_visit(summary: &str, visits: u64) -> Vec<(String, f64)> {
    let mut calls = Vec::new();
    for line in summary.lines() {
        let mut columns = line.split_whitespace();
        let (Some(count), Some(name)) = (columns.next(), columns.next()) else { continue };
        if let Ok(count) = count.parse::<u64>()
            && name != "total"
        {
            calls.push((name.to_owned(), count as f64 / visits.max(1) as f64));
        }
    }
    calls.sort_by(|one, other| other.1.total_cmp(&one.1));
    calls
}

/// Measures each candidate once in each round, directly after each other. `measure` also gets the candidate's index.
/// Returns the results of each candidate.
pub(crate) fn in_turn<T>(
    candidates: &mut [Candidate],
    rounds: usize,
    mut measure: impl FnMut(usize, &mut Candidate) -> T,
) -> Vec<Vec<T>> {
    let mut results: Vec<Vec<T>> = candidates.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds {
        for offset in 0..candidates.len() {
            // A different candidate starts each round.
            let index = (round + offset) % candidates.len();
            results[index].push(measure(index, &mut candidates[index]));
        }
    }
    results
}

/// Measures the throughput of each candidate `rounds` times for about `duration`, with messages of `size` bytes.
pub(crate) fn streams(
    candidates: &mut [Candidate],
    size: usize,
    senders: NodeNumber,
    rounds: usize,
    duration: Duration,
) -> Vec<Vec<Rate>> {
    let counts: Vec<_> =
        candidates.iter_mut().map(|candidate| candidate.count(size, senders, duration)).collect();
    in_turn(candidates, rounds, |index, candidate| candidate.rate(size, counts[index], senders))
}

/// The result whose figure is the median. There must be at least one.
pub(crate) fn median_by<T>(mut results: Vec<T>, figure: impl Fn(&T) -> f64) -> T {
    results.sort_by(|one, other| figure(one).total_cmp(&figure(other)));
    let middle = results.len() / 2;
    results.swap_remove(middle)
}

/// The median of the ratios of two candidates, each of figures from the same round.
pub(crate) fn median_ratio(ones: &[f64], others: &[f64]) -> f64 {
    median_by(ones.iter().zip(others).map(|(one, other)| one / other).collect(), |ratio| *ratio)
}

/// The time at which the last node had all nodes in its ring.
fn watch_ring(cluster: &Cluster) -> u64 {
    let all: Vec<u32> = (1..=u32::from(cluster.spec().nodes)).collect();
    let watchers = (1..=cluster.spec().nodes).map(|number| cluster.client(number, &ClientOptions::default()));
    let mut watchers: Vec<_> = watchers.collect();
    watchers.iter_mut().map(|watcher| watcher.wait_ring(0, &all)).max().expect("a node")
}

/// The number of tokens that a node has received.
const TOKENS: &str = "stats.srp.orf_token_rx";
/// The MTU of Ethernet, in bytes.
pub(crate) const ETHERNET_MTU: u32 = 1500;
/// The amount of data in the first, short measurement of a size.
const PROBE_BYTES: u64 = 4_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disturbed_round_changes_no_ratio() {
        // In the second and the last round, other programs have used the CPUs.
        let (ones, others) = ([11.0, 33.0, 11.0, 11.0, 40.0], [10.0, 30.0, 10.0, 10.0, 10.0]);
        assert!((median_ratio(&ones, &others) - 1.1).abs() < 1e-9);
        assert_eq!(
            median_by(vec![("low", 1.0), ("high", 9.0), ("middle", 2.0)], |result| result.1).0,
            "middle"
        );
    }

    #[test]
    fn the_summary_of_strace_has_a_line_for_each_call_and_one_for_all() {
        let summary = "    calls syscall\n--------- ----------------\n      200 recvmmsg\n      300 ppoll\n\
                       --------- ----------------\n      500 total\n";
        assert_eq!(calls_per_visit(summary, 100), [("ppoll".to_owned(), 3.0), ("recvmmsg".to_owned(), 2.0)]);
    }
}
