//! `bench scale`: start, join and failover against the size of the cluster.
//!
//! All daemons share this machine, with default timeouts and without real-time priority. A libquorum
//! client on each node gives the times.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use lab::{
    Cluster, Flavour, NodeNumber, Program, Spec, Watch, Watched, compile_file, now_ns, sandbox,
};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Scale {
    /// The sizes.
    #[arg(long, value_delimiter = ',', default_value = "3,16,32,48,64")]
    nodes: Vec<NodeNumber>,
    /// What runs.
    #[arg(
        long,
        value_delimiter = ',',
        value_enum,
        default_value = "toml,conf,corosync"
    )]
    setups: Vec<Setup>,
    /// Measure only cold starts, so many of each size.
    #[arg(long)]
    starts: Option<usize>,
    /// End before the power loss, which takes a whole token timeout.
    #[arg(long)]
    no_power_loss: bool,
    /// How often a quarter is cut off and returns, or restarts at once.
    #[arg(long, default_value_t = 0)]
    storms: usize,
    /// How long a step may take.
    #[arg(long, default_value_t = STEP_SECONDS)]
    seconds: u64,
    /// Run these commands of corosyncctl, while a client on each node exchanges its state after each
    /// change, as pmxcfs does.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_missing_value = "status,doctor,lock x -- true,reload,key rotate,restart --rolling")]
    commands: Vec<String>,
    /// A shell command to run on node 1 at the end.
    #[arg(long)]
    then: Option<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Setup {
    /// This daemon with a corosync.toml.
    Toml,
    /// This daemon with a corosync.conf.
    Conf,
    /// Debian's corosync with the same corosync.conf.
    Corosync,
}

/// What one step has cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub(crate) seconds: f64,
    /// What each node has sent to each other node, on average.
    pub(crate) packets_per_pair: f64,
}

/// How long a step may take by default.
const STEP_SECONDS: u64 = 120;

/// An idle node sends fewer packets than these in a second.
const CALM_PACKETS: u64 = 30;

/// Runs a program when the lock of a file is free.
const GATED: &str = r#"flock -s "$0" true; exec "$@""#;

struct Testbed {
    cluster: Cluster,
    watches: BTreeMap<NodeNumber, Watch>,
    setup: Setup,
    /// `None` unless clients exchange their state.
    client: Option<PathBuf>,
    clients: BTreeMap<NodeNumber, Program>,
    /// By the name of the step.
    costs: BTreeMap<String, Cost>,
    limit: Duration,
}

/// Returns whether this daemon has completed each step without harm to healthy nodes.
pub(crate) fn run(options: &Scale) -> bool {
    println!(
        "| set-up | nodes | step | seconds | packets per pair | healthy nodes harmed |\n|---|--:|---|--:|--:|--:|"
    );
    let mut is_met = true;
    for &nodes in &options.nodes {
        for &setup in &options.setups {
            for _ in 0..options.starts.unwrap_or(1) {
                let mut testbed = Testbed::new(setup, nodes, options);
                is_met &= testbed.play(options) == Some(0) || setup == Setup::Corosync;
                if let Some(script) = &options.then {
                    let mut shell = testbed.cluster.command(1, "sh");
                    shell
                        .args(["-c", script])
                        .stdout(std::io::stdout())
                        .stderr(std::io::stderr())
                        .current_dir(testbed.cluster.node(1).directory());
                    is_met &= shell.status().is_ok_and(|status| status.success());
                }
                testbed.kill_all();
            }
        }
    }
    is_met
}

/// The costs of the usual steps in one cluster, by their names. A step that has not ended is missing.
///
/// # Panics
/// If this daemon does not complete each step without harm to healthy nodes.
pub(crate) fn measure(setup: Setup, nodes: NodeNumber) -> BTreeMap<String, Cost> {
    let options = Scale {
        seconds: STEP_SECONDS,
        ..Scale::default()
    };
    let mut testbed = Testbed::new(setup, nodes, &options);
    let harmed = testbed.play(&options);
    testbed.kill_all();
    assert!(
        harmed == Some(0) || setup == Setup::Corosync,
        "a step with {nodes} nodes has failed"
    );
    testbed.costs
}

impl Testbed {
    fn new(setup: Setup, nodes: NodeNumber, options: &Scale) -> Self {
        let mut cluster = Cluster::new(Spec {
            flavour: if setup == Setup::Corosync {
                Flavour::Debian
            } else {
                Flavour::Ours
            },
            nodes,

            hosts: setup == Setup::Conf,
            ..Spec::with_quorum().shipped()
        });
        cluster.network().split_batches();
        cluster.network().fix_neighbours();
        let gate = sandbox::root().join("gate").display().to_string();
        for number in 1..=nodes {
            let node = cluster.node_mut(number);
            node.edit_config(|text| {
                text.replace("[system]\n", "[system]\nsched_rr = false\n")
                    .replace("system {\n", "system {\n  sched_rr: no\n")
            });
            node.start_through(["sh", "-c", GATED, &gate]);
        }
        Self {
            cluster,
            watches: BTreeMap::new(),
            setup,
            client: None,
            clients: BTreeMap::new(),
            costs: BTreeMap::new(),
            limit: Duration::from_secs(options.seconds),
        }
    }

    /// How often a healthy node was evicted or without quorum. `None`: a step has not ended.
    fn play(&mut self, options: &Scale) -> Option<usize> {
        let all: Vec<_> = (1..=self.cluster.spec().nodes).collect();
        if !options.commands.is_empty() {
            let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/c/cpg_state.c"));
            self.client = Some(compile_file(source, &["-lcpg"]));
        }
        let mut harmed = self.step("cold start", &[], &all, |it| it.start(&all))?;
        for command in &options.commands {
            self.await_calm();
            self.administer(command)?;
        }
        if options.starts.is_some() {
            return Some(harmed);
        }
        // Until the promises from the start have run out.
        let promises = Duration::from_millis(150) * all.len() as u32;
        thread::sleep(promises);
        let (rest, last) = all.split_at(all.len() - 1);
        self.administer("reload")?;
        harmed += self.step("crash", rest, rest, |it| {
            it.cluster.node_mut(last[0]).kill()
        })?;
        harmed += self.step("return", rest, &all, |it| it.start(last))?;
        if options.no_power_loss {
            return Some(harmed);
        }
        thread::sleep(promises);
        harmed += self.step("power loss", rest, rest, |it| {
            it.cluster.network().cut(last, rest);
            it.cluster.node_mut(last[0]).kill()
        })?;
        self.cluster.network().heal();
        harmed += self.step("join", rest, &all, |it| it.start(last))?;
        for storm in 0..options.storms {
            let (quarter, rest): (Vec<_>, Vec<_>) = all
                .iter()
                .partition(|node| usize::from(**node) % 4 == storm % 4);
            if storm % 8 % 3 == 0 {
                harmed += self.step("a quarter is cut off", &rest, &rest, |it| {
                    it.cluster.network().cut(&quarter, &rest);
                    now_ns()
                })?;
                harmed += self.step("it returns", &rest, &all, |it| {
                    it.cluster.network().heal();
                    now_ns()
                })?;
            } else {
                harmed += self.step("a quarter restarts", &rest, &all, |it| {
                    for &node in &quarter {
                        it.cluster.node_mut(node).kill();
                    }
                    it.start(&quarter)
                })?;
            }
        }
        Some(harmed)
    }

    /// Runs a command on node 1. Like systemd, it restarts the daemons that exit meanwhile.
    fn administer(&mut self, command: &str) -> Option<()> {
        let started = Instant::now();
        let nodes = self.cluster.spec().nodes;
        let sent = self.sent();
        // Debian's corosync knows only this one of the commands.
        let (program, arguments) = match self.setup {
            Setup::Corosync if command == "reload" => ("/usr/sbin/corosync-cfgtool".into(), "-R"),
            _ => (sandbox::program("corosyncctl"), command),
        };
        let mut tool = self.cluster.command(1, program);
        let mut tool = tool
            .args(arguments.split(' '))
            .stdout(std::io::stderr())
            .stderr(std::io::stderr())
            .spawn()
            .ok()?;
        let status = loop {
            if let Some(status) = tool.try_wait().ok()? {
                break status;
            }
            for node in 1..=nodes {
                if !self.cluster.node_mut(node).runs() {
                    let _ = self.cluster.node_mut(node).wait_end();
                    self.start(&[node]);
                }
            }
            thread::sleep(Duration::from_millis(50));
        };
        let cost = Cost {
            seconds: started.elapsed().as_secs_f64(),
            packets_per_pair: self.per_pair_since(sent),
        };
        self.costs.insert(command.to_owned(), cost);
        println!(
            "| {:?} | {nodes} | {command}: {status} | {:.2} | {:.1} | |",
            self.setup, cost.seconds, cost.packets_per_pair
        );
        // `doctor` reports that this host is overloaded.
        (status.success() || command == "doctor").then_some(())
    }

    /// Waits until the nodes have worked off the last step, or for its time limit.
    fn await_calm(&self) {
        let deadline = Instant::now() + self.limit;
        let calm = CALM_PACKETS * u64::from(self.cluster.spec().nodes);
        while Instant::now() < deadline {
            let before = self.sent();
            thread::sleep(Duration::from_secs(1));
            if self.sent() - before < calm {
                return;
            }
        }
    }

    /// All at once, or the others would form a ring after each of them.
    fn kill_all(&mut self) {
        for number in 1..=self.cluster.spec().nodes {
            let node = self.cluster.node_mut(number);
            if node.runs() {
                node.daemon().signal(rustix::process::Signal::KILL);
            }
        }
    }

    /// Starts daemons at the same moment, which it returns.
    fn start(&mut self, nodes: &[NodeNumber]) -> u64 {
        let gate = File::create(sandbox::root().join("gate")).expect("make a file");
        gate.lock().expect("lock a file");
        for &node in nodes {
            self.cluster.start_node(node);
            let gated = |program: &Path| {
                let mut shell = self.cluster.command(node, "sh");
                shell
                    .args(["-c", GATED])
                    .arg(sandbox::root().join("gate"))
                    .arg(program);
                shell
            };
            self.watches.insert(node, Watch::spawn(gated, 1, false));
            if let Some(client) = &self.client {
                self.clients
                    .insert(node, Program::start(&mut gated(client)));
            }
        }
        gate.unlock().expect("unlock a file");
        now_ns()
    }

    /// Prints how long it takes after `act` until `members` have one view with quorum. Returns how
    /// many of the `healthy` nodes have seen a view without quorum, or without one of them.
    fn step(
        &mut self,
        name: &'static str,
        healthy: &[NodeNumber],
        members: &[NodeNumber],
        act: impl FnOnce(&mut Self) -> u64,
    ) -> Option<usize> {
        let sent = self.sent();
        let before = now_ns();
        let started = act(self);
        let deadline = Instant::now() + self.limit;
        let ended = loop {
            match self.settled_at(members) {
                None if Instant::now() < deadline => thread::sleep(Duration::from_millis(20)),
                ended => break ended,
            }
        };
        let nodes = f64::from(self.cluster.spec().nodes);
        let packets = self.per_pair_since(sent);
        // Late effects belong to this step, and the next one begins in a calm ring.
        thread::sleep(Duration::from_secs(2));
        for watch in self.watches.values_mut() {
            watch.mark();
        }
        let is_harm = |event: &Watched| {
            matches!(event, Watched::Quorum { t_ns, quorate, members, .. }
            if *t_ns > before && !(*quorate && healthy.iter().all(|node| members.contains(&(*node).into()))))
        };
        let harmed = healthy
            .iter()
            .filter(|node| self.watches[node].history().iter().any(is_harm))
            .count();
        let seconds = ended.map(|at| at.saturating_sub(started) as f64 / 1e9);
        if let Some(seconds) = seconds {
            let cost = Cost {
                seconds,
                packets_per_pair: packets,
            };
            self.costs.insert(name.to_owned(), cost);
        }
        let seconds = seconds.map_or("no ring".to_owned(), |seconds| format!("{seconds:.2}"));
        println!(
            "| {:?} | {nodes} | {name} | {seconds} | {packets:.1} | {harmed} |",
            self.setup
        );
        ended.and(Some(harmed))
    }

    fn settled_at(&mut self, nodes: &[NodeNumber]) -> Option<u64> {
        let mut latest = 0;
        for node in nodes {
            if let Some(client) = self.clients.get_mut(node)
                && client.history().last() != Some(&format!("synced {}", nodes.len()))
            {
                return None;
            }
            let watch = self.watches.get_mut(node)?;
            watch.mark();
            match watch
                .history()
                .iter()
                .rfind(|event| matches!(event, Watched::Quorum { .. }))?
            {
                Watched::Quorum {
                    t_ns,
                    quorate: true,
                    members,
                    ..
                } if members.len() == nodes.len() => latest = latest.max(*t_ns),
                _ => return None,
            }
        }
        Some(latest)
    }

    /// The packets for each ordered pair of nodes since [`sent`](Self::sent) returned `before`.
    fn per_pair_since(&self, before: u64) -> f64 {
        let nodes = f64::from(self.cluster.spec().nodes);
        (self.sent() - before) as f64 / nodes / (nodes - 1.0)
    }

    fn sent(&self) -> u64 {
        (1..=self.cluster.spec().nodes)
            .map(|node| self.cluster.network().sent(node).datagrams)
            .sum()
    }
}
