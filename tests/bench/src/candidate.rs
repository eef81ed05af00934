//! A cluster under measurement: the CPU time and memory of its daemons.
//!
//! Several clusters are measured alternately ([`in_turn`]), so that other load on the machine
//! affects them alike.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use lab::{Client, ClientOptions, Cluster, Flavour, NodeNumber, Spec};

/// One ring under measurement.
#[derive(Debug)]
pub(crate) struct Candidate {
    cluster: Cluster,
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
        for number in numbers {
            cluster.start_node(number);
        }
        wait_ring(&cluster);
        thread::sleep(Duration::from_secs(1)); // let the activity of the start end
        Self { cluster }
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
                resident_mib: self.resident(number) as f64 / f64::from(1 << 20),
            }
        });
        idle.collect()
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

    /// The resident memory of a node's daemon with its helper processes, in bytes.
    pub(crate) fn resident(&mut self, number: NodeNumber) -> u64 {
        let daemon = self.cluster.node_mut(number).daemon();
        daemon.resident() + resident_of_children(daemon.pid())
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

/// Waits until each node has all nodes in its ring.
fn wait_ring(cluster: &Cluster) {
    let all: Vec<u32> = (1..=u32::from(cluster.spec().nodes)).collect();
    let watchers =
        (1..=cluster.spec().nodes).map(|number| cluster.client(number, &ClientOptions::default()));
    let mut watchers: Vec<_> = watchers.collect();
    for watcher in &mut watchers {
        watcher.wait_ring(0, &all);
    }
}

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
}
