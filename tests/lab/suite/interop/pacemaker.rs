//! Debian's unmodified pacemaker on three nodes. It runs on our daemon, or with `DEBIAN_COROSYNC=1`
//! in the environment on Debian's corosync, which checks the tests themselves.

use std::{
    collections::BTreeSet,
    env,
    time::{Duration, SystemTime},
};

use lab::{
    Cluster, Ended, NodeNumber, Spec, eventually, median, now_ns,
    pacemaker::{Pacemaker, View, running_on, started_at},
    sandbox, system_tests,
    trials::Summary,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Libquorum, Pacemaker};
    system_tests![
        [Pacemaker] a_resource_fails_over_within_five_seconds_of_the_timeout,
        [Pacemaker, Libquorum] a_resource_moves_when_its_nodes_daemon_dies,
        [Pacemaker] a_resource_stops_in_a_minority_and_runs_once_after_the_merge,
        [Pacemaker] no_node_is_stuck_after_rounds_of_stopping_starting_and_killing,
    ]
}

/// With default settings, corosync needs more than 7 s to form a new membership, however fast the
/// machine is. So with `DEBIAN_COROSYNC=1`, this test fails.
fn a_resource_fails_over_within_five_seconds_of_the_timeout() {
    let failovers = [(); 3].map(|()| {
        let mut cluster = new_cluster();
        let _pacemaker = Pacemaker::start(&cluster);
        let victim = View::wait_settled(&cluster, &ALL);
        let killed_at = SystemTime::now();
        cluster.node_mut(victim).kill();
        let others: Vec<_> = ALL.into_iter().filter(|&number| number != victim).collect();
        let target = View::wait_settled(&cluster, &others);
        let started_at = started_at(&cluster, target).expect("the resource runs there");
        let failover = started_at
            .duration_since(killed_at)
            .expect("it was started after the kill");
        println!(
            "the resource runs on node {target} {failover:.1?} after kill -9 on node {victim}"
        );
        failover
    });
    // There is no crash notice under Pacemaker.
    let timeout = Duration::from_millis(7_200);
    assert!(
        (timeout / 2..timeout + Duration::from_secs(5)).contains(&median(&failovers)),
        "the failovers took {failovers:.1?}"
    );
}

fn a_resource_moves_when_its_nodes_daemon_dies() {
    let mut cluster = new_cluster();
    let mut pacemaker = Pacemaker::start(&cluster);
    let mut notified = Vec::new();
    let mut moved = Vec::new();
    for _ in 0..count("PACEMAKER_KILLS", 2) {
        let victim = View::wait_settled(&cluster, &ALL);
        let failover = fail_over(&mut cluster, victim);
        notified.push(failover.notified);
        moved.push(failover.running);
        cluster.start_node(victim);
        cluster.node_mut(victim).wait_ready();
        View::wait_settled(&cluster, &ALL);
        assert!(
            pacemaker.is_running(victim),
            "pacemaker reconnects by itself"
        );
    }
    let needed: Vec<_> = moved
        .iter()
        .zip(&notified)
        .map(|(moved, notified)| moved.saturating_sub(*notified))
        .collect();
    println!(
        "from kill -9 to the end of quorum's old membership, {}",
        Summary::new(&notified)
    );
    println!(
        "from kill -9 to the resource running elsewhere, {}",
        Summary::new(&moved)
    );
    println!("of that, after the notification, {}", Summary::new(&needed));
}

struct Failover {
    /// From the kill until libquorum had notified a client on each of the other nodes.
    notified: Duration,
    /// From the kill until the resource was started on another node.
    running: Duration,
}

fn fail_over(cluster: &mut Cluster, victim: NodeNumber) -> Failover {
    let others: Vec<_> = ALL.into_iter().filter(|&number| number != victim).collect();
    let numbers: Vec<_> = others.iter().copied().map(u32::from).collect();
    let mut watches: Vec<_> = others
        .iter()
        .map(|&number| cluster.watch(number, 1, false))
        .collect();
    let killed_at = (SystemTime::now(), cluster.node_mut(victim).kill());
    let notified_at = watches
        .iter_mut()
        .map(|watch| watch.wait_quorum(0, true, &numbers))
        .max()
        .expect("others");
    let target = View::wait_settled(cluster, &others);
    let started_at = started_at(cluster, target).expect("the resource runs there");
    Failover {
        notified: Duration::from_nanos(notified_at.saturating_sub(killed_at.1)),
        running: started_at
            .duration_since(killed_at.0)
            .expect("it was started after the kill"),
    }
}

fn a_resource_stops_in_a_minority_and_runs_once_after_the_merge() {
    let cluster = new_cluster();
    let _pacemaker = Pacemaker::start(&cluster);
    let isolated = View::wait_settled(&cluster, &ALL);
    let others: Vec<_> = ALL
        .into_iter()
        .filter(|&number| number != isolated)
        .collect();

    cluster.network().cut(&[isolated], &others);
    let cut_at = now_ns();
    View::wait(&cluster, isolated, "stop without quorum", |view| {
        !view.quorate && view.running_on.is_empty() && view.online == BTreeSet::from([isolated])
    });
    let stopped = eventually(PATIENCE, || {
        started_at(&cluster, isolated).is_none().then_some(())
    });
    assert!(
        stopped.is_some(),
        "the resource still runs on node {isolated}, which has no quorum"
    );
    println!(
        "stopped in the minority {} ms after the cut",
        (now_ns() - cut_at) / 1_000_000
    );
    let target = View::wait_settled(&cluster, &others);
    assert_eq!(running_on(&cluster), BTreeSet::from([target]));

    cluster.network().heal();
    View::wait_settled(&cluster, &ALL);
}

/// Each round injects a different fault on a different node. `PACEMAKER_ROUNDS` sets the number of
/// rounds.
fn no_node_is_stuck_after_rounds_of_stopping_starting_and_killing() {
    let mut cluster = new_cluster();
    let mut pacemaker = Pacemaker::start(&cluster);
    View::wait_settled(&cluster, &ALL);
    let rounds = count("PACEMAKER_ROUNDS", 4);
    for round in 0..rounds {
        let victim = ALL[round % ALL.len()];
        let others: Vec<_> = ALL.into_iter().filter(|&number| number != victim).collect();
        let fault = FAULTS[round % FAULTS.len()];
        let start = now_ns();
        match fault {
            Fault::DaemonKilled => {
                cluster.node_mut(victim).kill();
                View::wait_settled(&cluster, &others);
            }
            Fault::Shutdown => {
                pacemaker.stop_node(victim);
                cluster.node_mut(victim).terminate();
                assert_eq!(cluster.node_mut(victim).wait_end(), Ended::Exit(0));
                View::wait_settled(&cluster, &others);
            }
            Fault::PowerFailure => {
                cluster.node_mut(victim).kill();
                cluster.host(victim).kill_all();
                pacemaker.wait_end(victim);
                cluster.host(victim).clear();
                View::wait_settled(&cluster, &others);
            }
            Fault::DaemonRestarted => {
                cluster.node_mut(victim).terminate();
                assert_eq!(cluster.node_mut(victim).wait_end(), Ended::Exit(0));
            }
        }
        cluster.start_node(victim);
        cluster.node_mut(victim).wait_ready();
        if matches!(fault, Fault::Shutdown | Fault::PowerFailure) {
            pacemaker.start_node(&cluster, victim);
        }
        let target = View::wait_settled(&cluster, &ALL);
        let seconds = (now_ns() - start) as f64 / 1e9;
        println!(
            "round {}: {fault:?} on node {victim}, settled after {seconds:.1} s, on node {target}",
            round + 1
        );
    }
}

/// The fault of a node in one round.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// `kill -9` of the cluster daemon. It is started again when the others have settled; pacemaker
    /// continues to run.
    DaemonKilled,
    /// Pacemaker and the daemon are stopped cleanly, and started again.
    Shutdown,
    /// All processes of the node are killed. It starts again with empty volatile files.
    PowerFailure,
    /// The daemon is stopped cleanly and started again at once, while pacemaker runs.
    DaemonRestarted,
}

const FAULTS: [Fault; 4] = [
    Fault::DaemonKilled,
    Fault::Shutdown,
    Fault::PowerFailure,
    Fault::DaemonRestarted,
];

fn new_cluster() -> Cluster {
    Cluster::start(Spec {
        hosts: true,
        token_ms: None,
        ..Spec::default()
    })
}

fn count(variable: &str, otherwise: usize) -> usize {
    let given = env::var(variable).ok();
    given.map_or(otherwise, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} is a number"))
    })
}

const ALL: [NodeNumber; 3] = [1, 2, 3];
/// The timeout of all waits for pacemaker.
const PATIENCE: Duration = Duration::from_secs(180);
