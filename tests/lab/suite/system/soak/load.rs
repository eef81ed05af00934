//! The soak's libcpg clients. They come and go all the time, and write logs for [`lab::order`].

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Cluster, Ended, NodeNumber, Program, compile,
    order::{Log, check},
    sandbox,
};
use rustix::process::Signal;

use super::testbed::GUEST;

/// The program in `tests/lab/c`.
pub(super) const CLIENT: &str = "cpg_paced";

const CLIENTS_PER_NODE: usize = 2;
/// Between two messages of a client.
const INTERVAL_MS: &str = "100";
/// Between two clients that are ended or killed.
const CHURN: Duration = Duration::from_secs(2);
/// The exit status of a client that has lost its daemon.
const LOST: Ended = Ended::Exit(3);

pub(super) struct Load {
    program: PathBuf,
    clients: Vec<Sender>,
    /// Those of all clients since the last check.
    logs: Vec<PathBuf>,
    random: fastrand::Rng,
    churned: Instant,
    /// All clients are to end, and none is started.
    is_draining: bool,
}

struct Sender {
    node: NodeNumber,
    program: Program,
    is_leaving: bool,
    /// Its daemon has ended, perhaps before it had connected.
    is_orphan: bool,
}

impl Load {
    pub(super) fn new(random: fastrand::Rng) -> Self {
        Self {
            program: compile(CLIENT, &["-lcpg", "-lquorum"]),
            clients: Vec::new(),
            logs: Vec::new(),
            random,
            churned: Instant::now(),
            is_draining: false,
        }
    }

    /// Ends a client now and then, and replaces those that have ended on these nodes.
    pub(super) fn tend(&mut self, cluster: &Cluster, up: &BTreeSet<NodeNumber>) {
        self.clients.retain_mut(Sender::is_running);
        if self.is_draining {
            self.clients.iter_mut().for_each(Sender::leave);
            return;
        }
        if self.churned.elapsed() >= CHURN && !self.clients.is_empty() {
            self.churned = Instant::now();
            let index = self.random.usize(..self.clients.len());
            if self.random.bool() {
                self.clients[index].leave();
            } else {
                self.clients.swap_remove(index);
            }
        }
        for &node in up {
            for _ in self
                .clients
                .iter()
                .filter(|client| client.node == node)
                .count()..CLIENTS_PER_NODE
            {
                let log = sandbox::root().join(format!("client{}.log", self.logs.len()));
                fs::write(&log, "").expect("make a log");
                let program = Program::start(
                    cluster
                        .command(node, &self.program)
                        .arg(&log)
                        .arg(INTERVAL_MS),
                );
                self.clients.push(Sender {
                    node,
                    program,
                    is_leaving: false,
                    is_orphan: false,
                });
                self.logs.push(log);
            }
        }
    }

    /// The daemon of this node ends.
    pub(super) fn orphan(&mut self, node: NodeNumber) {
        self.clients
            .iter_mut()
            .filter(|client| client.node == node)
            .for_each(|client| client.is_orphan = true);
    }

    /// Kills the clients of this node.
    pub(super) fn abandon(&mut self, node: NodeNumber) {
        self.clients.retain(|client| client.node != node);
    }

    /// Whether each client has all others in its group. Asking for it suspends the churn.
    pub(super) fn is_whole(&mut self) -> Result<(), String> {
        self.churned = Instant::now();
        let whole = format!("members {}", self.clients.len());
        for client in &mut self.clients {
            let last = client.program.history().last();
            if last != Some(&whole) {
                return Err(format!(
                    "a client on node {} has {last:?}, not {whole}",
                    client.node
                ));
            }
        }
        Ok(())
    }

    pub(super) fn drain(&mut self) {
        self.is_draining = true;
    }

    pub(super) fn is_drained(&self) -> Result<(), String> {
        self.clients.first().map_or(Ok(()), |client| {
            Err(format!("a client on node {} runs", client.node))
        })
    }

    /// Checks the logs of the ended clients, and removes them. Returns the number of clients and of
    /// deliveries.
    pub(super) fn check(&mut self) -> (usize, usize) {
        let read = |path: &PathBuf| {
            let text = fs::read_to_string(path).expect("read a log");
            Log::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        let logs: Vec<Log> = self.logs.iter().map(read).collect();
        let violations = check(&logs, GUEST.into(), true);
        assert!(
            violations.is_empty(),
            "{:#?}",
            &violations[..violations.len().min(5)]
        );
        let deliveries = logs.iter().map(Log::deliveries).sum();
        assert!(deliveries > 0, "no message was delivered");
        self.logs
            .drain(..)
            .for_each(|log| fs::remove_file(log).expect("remove a log"));
        (logs.len(), deliveries)
    }

    pub(super) fn resume(&mut self) {
        self.is_draining = false;
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        if thread::panicking() {
            let place = sandbox::target_dir().join("system-logs/soak-clients");
            drop(fs::remove_dir_all(&place));
            drop(fs::create_dir_all(&place));
            for (log, name) in self
                .logs
                .iter()
                .filter_map(|log| Some((log, log.file_name()?)))
            {
                drop(fs::copy(log, place.join(name)));
            }
        }
    }
}

impl Sender {
    /// A client that has not joined yet may not have set up its signals, and stays.
    fn leave(&mut self) {
        if !self.is_leaving && !self.program.history().is_empty() {
            self.is_leaving = true;
            self.program.process().signal(Signal::TERM);
        }
    }

    /// # Panics
    /// If it has ended without a reason.
    fn is_running(&mut self) -> bool {
        let process = self.program.process();
        let Some(ended) = process.wait(Duration::ZERO) else {
            return true;
        };
        let has_reason =
            self.is_leaving && ended == Ended::Exit(0) || self.is_orphan && ended == LOST;
        assert!(
            has_reason,
            "client {}:{}: {ended:?}: {:?}",
            self.node,
            process.pid(),
            process.log().lines().last()
        );
        false
    }
}
