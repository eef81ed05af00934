//! The total-order checker: five nodes with three clients each. The clients send messages of random
//! size and guarantee. Meanwhile, daemons and clients are killed and paused, and the network is cut
//! and loses packets. `lab::order` then checks the clients' logs without any information from the
//! daemons.
//!
//! `ORDER_SECONDS` sets the duration (60), `ORDER_DELIVERIES` the required number of deliveries
//! (200000), and `ORDER_SEED` the faults. `ORDER_FAULTS=0` disables faults. `DEBIAN_COROSYNC=1`
//! runs the test with Debian's corosync.

use std::{
    env, fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Cluster, Ended, Flavour, HANG, NodeNumber, Program, Spec, eventually,
    order::{Log, check},
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![[] what_clients_were_promised_holds_through_faults]
}

const NODES: NodeNumber = 5;
const CLIENTS: usize = 3;
/// How many times the set duration a run may take.
const SLOWER_MAX: u64 = 5;
/// The number of lines of each daemon's log that are printed.
const LINES_SHOWN: usize = 40;

/// The cluster, the running clients, and the logs of all clients so far.
struct Run {
    cluster: Cluster,
    clients: Vec<(NodeNumber, Program)>,
    logs: Vec<PathBuf>,
    /// Pauses and cuts last this many times as long, so that they reach the shipped timeouts.
    scale: u64,
    random: fastrand::Rng,
}

fn what_clients_were_promised_holds_through_faults() {
    let number = |name: &str, default: u64| {
        env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (seconds, seed) = (number("ORDER_SECONDS", 60), number("ORDER_SEED", 1));
    let spec = Spec {
        nodes: NODES,
        hosts: true,
        ..Spec::default()
    };
    let is_shipped = seed.is_multiple_of(2);
    let cluster = Cluster::start(if is_shipped { spec.shipped() } else { spec });
    let mut run = Run {
        scale: if is_shipped { 5 } else { 1 },
        cluster,
        clients: Vec::new(),
        logs: Vec::new(),
        random: fastrand::Rng::with_seed(seed),
    };
    for node in 1..=NODES {
        (0..CLIENTS).for_each(|_| run.start_client(node));
    }
    assert_eq!(run.stragglers(), Vec::<String>::new());
    let wanted = number("ORDER_DELIVERIES", 200_000) as usize;
    let (begin, mut faults) = (Instant::now(), 0);
    // A slow machine gets more time for as many deliveries.
    let is_enough =
        |run: &Run| run.deliveries() >= wanted || begin.elapsed().as_secs() >= SLOWER_MAX * seconds;
    while begin.elapsed().as_secs() < seconds || !is_enough(&run) {
        if number("ORDER_FAULTS", 1) > 0 {
            run.strike();
            faults += 1;
        }
        run.pause(200, 1200);
    }
    run.cluster.network().heal();
    let is_ours = Flavour::under_test() == Flavour::Ours;
    let stragglers = run.stragglers();
    assert!(
        !is_ours || stragglers.is_empty(),
        "seed {seed}: the group is not whole again: {stragglers:#?}"
    );
    if is_ours {
        run.end_orderly();
    }
    let logged: Vec<String> = (1..=NODES).map(|node| run.last_words(node)).collect();
    let logs = run.logs();
    let deliveries: usize = logs.iter().map(Log::deliveries).sum();
    let violations = check(&logs, NODES.into(), is_ours);
    println!(
        "{deliveries} deliveries to {} clients, {faults} faults, {} violations",
        logs.len(),
        violations.len()
    );
    if is_ours {
        assert!(
            violations.is_empty(),
            "seed {seed}: {:#?}",
            &violations[..violations.len().min(5)]
        );
    } else {
        // Violations by Debian's corosync are printed, but do not fail the test.
        println!(
            "not whole again: {stragglers:#?}\n{:#?}",
            &violations[..violations.len().min(20)]
        );
        logged
            .iter()
            .filter(|_| !stragglers.is_empty())
            .for_each(|lines| println!("{lines}"));
    }
    assert!(
        deliveries >= wanted,
        "{deliveries} deliveries, fewer than {wanted}"
    );
}

impl Run {
    fn start_client(&mut self, node: NodeNumber) {
        let log = sandbox::root().join(format!("order.{}.log", self.logs.len()));
        let mut command = self.cluster.command(node, sandbox::program("order-client"));
        command.arg(&log).arg(self.random.u64(..).to_string());
        self.clients.push((node, Program::start(&mut command)));
        self.logs.push(log);
    }

    /// Causes one fault and waits until it has ended.
    fn strike(&mut self) {
        let node = self.below(NODES.into()) as NodeNumber + 1;
        match self.below(6) {
            0 => {
                self.cluster.node_mut(node).kill();
                // The clients detect the loss of their daemon and exit. Their logs end there.
                let (mut theirs, others) = self
                    .clients
                    .drain(..)
                    .partition::<Vec<_>, _>(|(at, _)| *at == node);
                self.clients = others;
                for (_, client) in &mut theirs {
                    client
                        .process()
                        .wait(HANG)
                        .expect("a client without its daemon ends");
                }
                self.cluster.start_node(node);
                (0..CLIENTS).for_each(|_| self.start_client(node));
            }
            1 => {
                let index = self.below(self.clients.len() as u64) as usize;
                let (node, _killed) = self.clients.swap_remove(index);
                self.start_client(node);
            }
            2 | 3 => {
                self.cluster.node_mut(node).pause();
                self.pause(50, 2500 * self.scale);
                self.cluster.node_mut(node).resume();
            }
            4 => {
                let sides = self.below(30) as u8 + 1;
                let (one, other): (Vec<NodeNumber>, Vec<NodeNumber>) =
                    (1..=NODES).partition(|node| sides >> (node - 1) & 1 == 0);
                self.cluster.network().cut(&one, &other);
                self.pause(300, 3000 * self.scale);
                self.cluster.network().heal();
            }
            _ => {
                let percent = self.below(20) as u8 + 1;
                self.cluster.network().lose(percent);
                self.pause(300, 1500);
                self.cluster.network().heal();
            }
        }
    }

    /// Sleeps for the duration of a fault, or between two faults. The checker examines this time
    /// afterwards, so there is no event to wait for.
    fn pause(&mut self, least_ms: u64, most_ms: u64) {
        let length = least_ms + self.below(most_ms - least_ms);
        thread::sleep(Duration::from_millis(length));
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.u64(..limit)
    }

    /// The clients that were not notified in time that all clients are members, with their last
    /// notification.
    fn stragglers(&mut self) -> Vec<String> {
        let whole = format!("members {}", usize::from(NODES) * CLIENTS);
        let deadline = Instant::now() + HANG;
        let mut found = Vec::new();
        for (node, client) in &mut self.clients {
            let left = deadline.saturating_duration_since(Instant::now());
            let told = eventually(left, || {
                client
                    .history()
                    .last()
                    .is_some_and(|line| *line == whole)
                    .then_some(())
            });
            if told.is_none() {
                let (pid, last) = (client.process().pid(), client.history().last().cloned());
                found.push(format!(
                    "node {node}, process {pid}, last notification: {last:?}"
                ));
            }
        }
        found
    }

    /// The last lines of a daemon's log.
    fn last_words(&self, node: NodeNumber) -> String {
        let log = self.cluster.node(node).log();
        let lines: Vec<&str> = log.lines().collect();
        format!(
            "node {node}:\n{}",
            lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n")
        )
    }

    /// Ends all clients gracefully.
    fn end_orderly(&mut self) {
        for command in ["stop", "quit"] {
            self.clients
                .iter_mut()
                .for_each(|(_, client)| client.say(command));
            if command == "stop" {
                self.clients
                    .iter_mut()
                    .for_each(|(_, client)| client.wait_line("drained"));
            }
        }
        for (_, client) in &mut self.clients {
            assert_eq!(client.process().wait(HANG), Some(Ended::Exit(0)));
        }
    }

    /// The number of deliveries in the logs so far.
    fn deliveries(&self) -> usize {
        let count = |path: &PathBuf| {
            let text = fs::read_to_string(path).unwrap_or_default();
            text.lines().filter(|line| line.starts_with("D ")).count()
        };
        self.logs.iter().map(count).sum()
    }

    /// Reads the logs of all clients. Running clients are killed first.
    fn logs(mut self) -> Vec<Log> {
        self.clients.clear();
        let read = |path: &PathBuf| {
            let text = fs::read_to_string(path).expect("read a log");
            Log::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        self.logs.iter().map(read).collect()
    }
}
