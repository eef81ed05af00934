//! The cluster key is rotated repeatedly while clients send. During every tenth rotation a node is
//! killed.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    os::unix::fs::FileExt as _,
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use lab::{
    Client, ClientOptions, Cluster, Event, Flavour, HANG, NodeNumber, Report, Spec, eventually,
    sandbox::program, settle,
};

use super::Table;

/// Three nodes, each with a client that sends and checks what it receives.
struct Rotations {
    cluster: Cluster,
    clients: Vec<Client>,
    /// The events of each client whose rings are counted.
    marks: Vec<usize>,
    /// All keys that were replaced.
    former: Vec<Vec<u8>>,
    /// Changes of the membership that no killed node explains.
    changes: usize,
    /// Messages that were not delivered to all.
    lost: u64,
    /// How long the last change of the key took.
    usual: Duration,
}

impl Rotations {
    fn new() -> Self {
        let cluster = Cluster::start(Spec {
            flavour: Flavour::Ours,
            token_ms: None,
            ..Spec::default()
        });
        let (clients, marks, former) = (Vec::new(), Vec::new(), Vec::new());
        let mut trial = Self {
            cluster,
            clients,
            marks,
            former,
            changes: 0,
            lost: 0,
            usual: Duration::ZERO,
        };
        trial.connect();
        trial
    }

    fn connect(&mut self) {
        self.clients = self.cluster.clients(&ClientOptions {
            size: Some(500),
            ..ClientOptions::default()
        });
        self.marks = self.clients.iter_mut().map(Client::mark).collect();
    }

    /// Notes the present key, and lets all clients send.
    fn begin(&mut self) {
        self.former.push(self.key(1));
        self.clients
            .iter_mut()
            .for_each(|client| client.command("send 1000"));
    }

    /// Changes the key with a command on this node.
    fn rotate(&mut self, by: NodeNumber) {
        self.begin();
        let is_changed = eventually(HANG, || {
            let start = Instant::now();
            let output = self.cluster.run_on(by, program("corosyncctl"), COMMAND);
            self.usual = start.elapsed();
            output.status.success().then_some(())
        });
        assert!(
            is_changed.is_some(),
            "the key does not change:\n{}",
            self.cluster.node(by).log()
        );
        self.wait_key();
        self.count_rings(0);
    }

    /// The same, but node `victim` is killed after `moment`. Then it is started again. If the key
    /// has not changed, that is repeated.
    fn rotate_and_kill(&mut self, by: NodeNumber, victim: NodeNumber, moment: Duration) {
        self.count_lost();
        self.begin();
        let mut command = self.cluster.command(by, program("corosyncctl"));
        let mut change = command
            .args(COMMAND)
            .stderr(Stdio::null())
            .spawn()
            .expect("run a tool");
        // This sleep is the trial itself. It does not wait for an event.
        thread::sleep(moment);
        self.cluster.node_mut(victim).kill();
        let index = usize::from(victim) - 1;
        drop(self.clients.remove(index));
        self.marks.remove(index);
        let others: Vec<u32> = ALL
            .into_iter()
            .filter(|node| *node != victim)
            .map(u32::from)
            .collect();
        self.wait_ring(&others);
        let has_changed = change.wait().expect("wait for a tool").success();
        assert_alike(&settle(&mut self.clients));

        self.cluster.start_node(victim);
        self.cluster.node_mut(victim).wait_ready();
        self.wait_ring(&ALL.map(u32::from));
        // One ring without the node, and one with it.
        self.count_rings(2);
        self.clients.drain(..).map(Client::quit).for_each(drop);
        self.connect();
        if has_changed {
            self.wait_key();
        } else {
            self.former.pop();
            self.rotate(by);
        }
    }

    /// Waits until all clients were told of a ring with these nodes.
    fn wait_ring(&mut self, nodes: &[u32]) {
        for (client, mark) in self.clients.iter_mut().zip(&self.marks) {
            client.wait_ring(*mark, nodes);
        }
    }

    /// Counts the rings that clients were told of since the last call, except those that are
    /// expected.
    fn count_rings(&mut self, expected: usize) {
        let rings = self
            .clients
            .iter_mut()
            .zip(&mut self.marks)
            .map(|(client, mark)| {
                let begin = std::mem::replace(mark, client.mark());
                let events = client.history()[begin..*mark].iter();
                events
                    .filter(|event| matches!(event, Event::Ring { .. }))
                    .count()
            });
        self.changes += rings.max().unwrap_or_default().saturating_sub(expected);
    }

    /// Waits until all messages of all clients are delivered, and counts those that are missing.
    fn count_lost(&mut self) {
        let reports = settle(&mut self.clients);
        let sent: u64 = reports.iter().map(|report| report.sent).sum();
        self.lost += reports
            .iter()
            .map(|report| sent.abs_diff(report.delivered))
            .max()
            .unwrap_or_default();
        assert_alike(&reports);
    }

    fn key(&self, number: NodeNumber) -> Vec<u8> {
        fs::read(self.cluster.node(number).directory().join("authkey")).expect("read a key")
    }

    /// Waits until the key files of all nodes have one new key.
    fn wait_key(&self) {
        let is_new = || {
            let [first, others @ ..] = ALL.map(|number| self.key(number));
            (others.iter().all(|key| *key == first) && !self.former.contains(&first)).then_some(())
        };
        assert!(
            eventually(HANG, is_new).is_some(),
            "the nodes have different keys, or the former one"
        );
    }

    /// The keys with which the members encrypt, as node 1 knows them.
    fn keys_in_use(&self) -> BTreeSet<String> {
        let output = self
            .cluster
            .run_on(1, program("corosyncctl"), ["key", "status", "--json"]);
        let status: serde_json::Value =
            serde_json::from_slice(&output.stdout).expect("the status of keys");
        let nodes = status["nodes"].as_array().expect("a list of nodes");
        nodes
            .iter()
            .map(|node| node["fingerprint"].to_string())
            .collect()
    }

    /// The number of former keys that are still in the memory of a daemon.
    fn remembered(&mut self) -> usize {
        let pids = ALL.map(|number| self.cluster.node_mut(number).daemon().pid());
        let indexes: BTreeSet<usize> = pids
            .iter()
            .flat_map(|pid| find(*pid, &self.former))
            .collect();
        indexes.len()
    }
}

pub(super) fn measure(rotations: usize, table: &mut Table) {
    let mut trial = Rotations::new();
    let kills = rotations / 10;
    for number in 0..rotations {
        let by = 1 + (number % 3) as NodeNumber;
        if number % 10 != 9 {
            trial.rotate(by);
            continue;
        }
        // Each node dies a little later in the change than the one before. Every other one is that
        // which has drawn the key.
        let kill = number / 10;
        let victim = if kill % 2 == 0 { by } else { 1 + by % 3 };
        let moment = trial.usual * kill as u32 / kills as u32;
        trial.rotate_and_kill(by, victim, moment);
    }
    trial.count_lost();
    let of = format!("{rotations} key rotations, {kills} with a killed node");
    table.add(
        &format!("{of}: other membership changes"),
        trial.changes as f64,
        "",
        0.0,
    );
    table.add(&format!("{of}: lost messages"), trial.lost as f64, "", 0.0);
    table.add(
        &format!("{of}: keys in use at the end"),
        trial.keys_in_use().len() as f64,
        "",
        1.0,
    );
    let mut left = 0;
    let _ = eventually(FORGET_MAX, || {
        left = trial.remembered();
        (left == 0).then_some(())
    });
    table.add("old keys left in the daemons' memory", left as f64, "", 0.0);
}

fn assert_alike(reports: &[Report]) {
    let is_alike = reports.iter().all(|report| report.hash == reports[0].hash);
    assert!(
        is_alike,
        "clients have received different messages: {reports:#?}"
    );
}

/// Finds copies of these keys in the memory of a process. Returns the indexes of those keys in the
/// list.
fn find(pid: u32, keys: &[Vec<u8>]) -> BTreeSet<usize> {
    // A copy can begin at any address. But one of its first eight words is at a multiple of eight.
    let mut words = HashMap::new();
    for (index, key) in keys.iter().enumerate() {
        words.extend(key.windows(WORD).take(WORD).map(|word| (word, index)));
    }
    let mappings =
        fs::read_to_string(format!("/proc/{pid}/maps")).expect("read a child's mappings");
    let memory = File::open(format!("/proc/{pid}/mem")).expect("open a child's memory");
    let mut found = BTreeSet::new();
    for (start, end) in mappings.lines().filter_map(writable) {
        let mut bytes = vec![0; (end - start) as usize];
        // A mapping may have gone in the meantime.
        if memory.read_exact_at(&mut bytes, start).is_ok() {
            found.extend(bytes.chunks_exact(WORD).filter_map(|word| words.get(word)));
        }
    }
    found
}

/// Start and end of a mapping, if the process can write there.
fn writable(mapping: &str) -> Option<(u64, u64)> {
    let (range, rest) = mapping.split_once(' ')?;
    let (start, end) = range.split_once('-')?;
    let address = |text| u64::from_str_radix(text, 16).ok();
    rest.starts_with("rw")
        .then_some((address(start)?, address(end)?))
}

const ALL: [NodeNumber; 3] = [1, 2, 3];
const COMMAND: [&str; 2] = ["key", "rotate"];
/// Bytes of a word.
const WORD: usize = 8;
/// The threads that write the files may still have a former key.
const FORGET_MAX: Duration = Duration::from_secs(90);
