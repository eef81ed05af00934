//! Measures how much quorum the healthy nodes have while another node is faulty, with our daemon or
//! Debian's corosync.
//!
//! Clients on the healthy nodes use Debian's libquorum. They poll all the time and are also
//! subscribed to changes.

use std::{
    process::Output,
    thread,
    time::{Duration, Instant},
};

use crate::{Cluster, Flavour, NodeNumber, Spec, Watch, Watched};

/// How long a condition held during a trial.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uptime {
    /// The duration of the trial.
    pub all: Duration,
    /// The time in which the condition did not hold.
    pub without: Duration,
    /// The longest such time without a break.
    pub gap_max: Duration,
    gap: Duration,
}

impl Uptime {
    fn look(&mut self, holds: bool, step: Duration) {
        let lost = if holds { Duration::ZERO } else { step };
        self.gap = if holds {
            Duration::ZERO
        } else {
            self.gap + step
        };
        (self.all, self.without, self.gap_max) = (
            self.all + step,
            self.without + lost,
            self.gap_max.max(self.gap),
        );
    }

    /// The share of the trial in which the condition held, in per cent.
    #[must_use]
    pub fn percent(&self) -> f64 {
        100.0 - 100.0 * self.without.as_secs_f64() / self.all.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// The long-lasting fault of node 3 in a cluster of three.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Degradation {
    /// 70 % of the packets from and to the node are lost.
    Lossy,
    /// Packets from and to the node are delayed by 600 ms.
    Late,
    /// The file system of the node's state directory is full. Meanwhile node 2 is killed and
    /// started again every ten seconds.
    FullDisk,
}

impl Degradation {
    /// The faults that cost healthy nodes the most quorum in a daemon without countermeasures.
    pub const ALL: [Self; 3] = [Self::Lossy, Self::Late, Self::FullDisk];
}

/// The quorum information that clients on the healthy nodes received during the fault.
#[derive(Clone, Copy, Debug)]
pub struct Told {
    /// The share of time in which polls on all these nodes were answered "quorate".
    pub asked: Uptime,
    /// How often subscribed clients were notified of the loss of quorum.
    pub denied: usize,
    /// Changes of the ring that one node's clients were notified of; the highest number of any
    /// node.
    pub rings: usize,
    /// [`Cluster::longest_pause`] of the trial.
    pub pause: Duration,
}

/// Starts three daemons with their default settings. One of them then has the fault for `duration`.
#[must_use]
pub fn endure(flavour: Flavour, degradation: Degradation, duration: Duration) -> Told {
    let mut cluster = Cluster::new(Spec {
        flavour,
        hosts: true,
        token_ms: None,
        ..Spec::default()
    });
    if degradation == Degradation::FullDisk {
        shell_on(
            &cluster,
            DEGRADED,
            "mount -t tmpfs -o size=64k tmpfs \"$1\"",
        );
    }
    for number in 1..=3 {
        cluster.start_node(number);
    }
    if flavour == Flavour::Ours {
        cluster.wait_ring(&[1, 2, 3]);
    }
    // Clients on the node that is killed would end with it, so node 2 is not watched.
    let healthy: &[NodeNumber] = if degradation == Degradation::FullDisk {
        &[1]
    } else {
        &[1, 2]
    };
    let mut watches: Vec<Watch> = healthy
        .iter()
        .map(|&number| cluster.watch(number, 1, false))
        .collect();
    for watch in &mut watches {
        watch.wait_quorum(0, true, &[1, 2, 3]);
    }
    let marks: Vec<usize> = watches.iter_mut().map(Watch::mark).collect();

    match degradation {
        Degradation::Lossy => {
            cluster.network().split_batches();
            cluster.network().lose_of(DEGRADED, 70);
        }
        Degradation::Late => cluster
            .network()
            .delay(DEGRADED, Duration::from_millis(600)),
        Degradation::FullDisk => {
            shell_on(
                &cluster,
                DEGRADED,
                "cat /dev/zero > \"$1/ballast\" 2>/dev/null; test -s \"$1/ballast\"",
            );
        }
    }
    let asked = ask(&mut cluster, &mut watches, degradation, duration);
    cluster.network().heal();

    let told = |is_it: fn(&Watched) -> bool| {
        let each = watches.iter().zip(&marks);
        each.map(move |(watch, &mark)| {
            watch.history()[mark..]
                .iter()
                .filter(|event| is_it(event))
                .count()
        })
    };
    let denied = told(|event| matches!(event, Watched::Quorum { quorate: false, .. })).sum();
    let rings = told(|event| matches!(event, Watched::Nodes { .. }))
        .max()
        .unwrap_or_default();
    Told {
        asked,
        denied,
        rings,
        pause: cluster.longest_pause(),
    }
}

/// Polls all nodes repeatedly for `duration`.
fn ask(
    cluster: &mut Cluster,
    watches: &mut [Watch],
    degradation: Degradation,
    duration: Duration,
) -> Uptime {
    let (mut asked, start) = (Uptime::default(), Instant::now());
    let (mut looked, mut rounds, mut runs) = (start, 1, true);
    while start.elapsed() < duration {
        if degradation == Degradation::FullDisk && start.elapsed() >= RESTARTS_EVERY * rounds / 2 {
            if runs {
                cluster.node_mut(RESTARTED).kill();
            } else {
                cluster.start_node(RESTARTED);
            }
            (runs, rounds) = (!runs, rounds + 1);
        }
        let marks: Vec<usize> = watches.iter_mut().map(Watch::mark).collect();
        watches
            .iter_mut()
            .for_each(|watch| watch.command("quorate"));
        let answers = watches
            .iter_mut()
            .zip(marks)
            .map(|(watch, mark)| watch.first_answer(mark).0);
        let quorate = answers.collect::<Vec<_>>().iter().all(|quorate| *quorate);
        asked.look(quorate, looked.elapsed());
        looked = Instant::now();
        thread::sleep(ASK_PERIOD);
    }
    asked
}

/// Runs a shell script on a node. `$1` is the node's state directory.
fn shell_on(cluster: &Cluster, number: NodeNumber, script: &str) {
    let state = cluster.node(number).directory().join("state");
    let state = state.to_str().expect("we named it");
    let Output { status, stderr, .. } = cluster.run_on(number, "sh", ["-c", script, "sh", state]);
    assert!(
        status.success(),
        "{script}: {status}: {}",
        String::from_utf8_lossy(&stderr)
    );
}

/// The faulty node.
const DEGRADED: NodeNumber = 3;
/// The node that is killed and started again while a disk is full.
const RESTARTED: NodeNumber = 2;
/// The interval between two starts of that node.
const RESTARTS_EVERY: Duration = Duration::from_secs(10);
/// The pause between two polls.
const ASK_PERIOD: Duration = Duration::from_millis(10);
