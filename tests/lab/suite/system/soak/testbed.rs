//! The soak's cluster with its service manager, and the checks that run all the time.
//!
//! Every wait goes through [`Testbed::tick`], so nothing happens unobserved for long.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    io::PipeReader,
    thread,
    time::{Duration, Instant},
};

use corosync_client::admin::{Client, NodeState};
use lab::{
    Cluster, Ended, Flavour, NodeNumber, Process, Spec,
    pacemaker::{self, Pacemaker, View},
    sandbox,
};

use super::{
    figures::Figures,
    load::{CLIENT, Load},
    usage::{self, Usage},
    without,
};
use crate::system::operations::nodes::prepare;

/// The node whose daemon runs from the start to the end, so that a leak adds up.
pub(super) const ELDEST: NodeNumber = 1;
/// The node that is added and removed. Three nodes are a majority with and without it.
pub(super) const GUEST: NodeNumber = 5;
/// The first token timeout, and the shortest.
pub(super) const TOKEN_MS: u32 = 1_500;

/// The limit of each wait.
const PATIENCE: Duration = Duration::from_secs(420);
const TICK: Duration = Duration::from_millis(700);
/// A log is emptied at a checkpoint if it is longer.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// The same for the history. A query needs memory in proportion to it, which would look like a
/// leak.
const HISTORY_BYTES_MAX: u64 = 32 << 10;

/// The fields are dropped in this order.
pub(super) struct Testbed {
    load: Load,
    pacemaker: Pacemaker,
    pub(super) cluster: Cluster,
    pub(super) figures: Figures,
    /// The nodes in the configuration, ascending.
    pub(super) nodes: Vec<NodeNumber>,
    /// The nodes whose daemons must be running.
    up: BTreeSet<NodeNumber>,
    paused: Option<NodeNumber>,
    /// The nodes whose pacemaker must be running, and whether it has lost its daemon since the last
    /// recovery.
    managed: BTreeMap<NodeNumber, bool>,
    /// The answers of the last tick.
    states: BTreeMap<NodeNumber, NodeState>,
    /// The sequence number and the members of the latest view with quorum.
    quorate: (u64, Vec<u32>),
    pub(super) resource_on: Option<NodeNumber>,
}

/// A running command.
pub(super) struct Tool {
    process: Process,
    line: String,
}

impl Testbed {
    pub(super) fn start(seed: u64, random: fastrand::Rng) -> Self {
        let figures = Figures::new(seed);
        let mut cluster = prepare(&Spec {
            flavour: Flavour::Ours,
            nodes: GUEST,
            links: 2,
            hosts: true,
            token_ms: Some(TOKEN_MS),
            ..Spec::default()
        });
        let nodes: Vec<NodeNumber> = (1..=GUEST).collect();
        for &node in &nodes {
            cluster
                .node(node)
                .edit_config(|text| text.replace("totem {", "totem {\n  config_version: 1"));
            cluster.start_node(node);
        }
        nodes
            .iter()
            .for_each(|&node| cluster.node_mut(node).wait_ready());
        Self {
            load: Load::new(random),
            pacemaker: Pacemaker::start(&cluster),
            cluster,
            figures,
            up: nodes.iter().copied().collect(),
            paused: None,
            managed: nodes.iter().map(|&node| (node, false)).collect(),
            nodes,
            states: BTreeMap::new(),
            quorate: (0, Vec::new()),
            resource_on: None,
        }
    }

    pub(super) fn note(&mut self, text: fmt::Arguments<'_>) {
        self.figures.note(text);
    }

    /// Keeps the resource off the node that never fails, where it would stay for good.
    pub(super) fn ban_eldest(&mut self) {
        let mut command = self.cluster.command(ELDEST, "/usr/sbin/crm_resource");
        sandbox::run(command.args([
            "--ban",
            "--resource",
            "dummy",
            "--node",
            &format!("node{ELDEST}"),
        ]));
        self.until("the resource to leave", |it| {
            let running = pacemaker::running_on(&it.cluster);
            if running.is_empty() || running.contains(&ELDEST) {
                Err(format!("{running:?}"))
            } else {
                Ok(())
            }
        });
        self.resource_on = None;
        self.recover();
    }

    pub(super) fn start_daemon(&mut self, node: NodeNumber) {
        self.note(format_args!("starting the daemon of node {node}"));
        self.cluster.start_node(node);
        self.up.insert(node);
    }

    /// Starts the daemon, and pacemaker when that is ready, as their units do.
    pub(super) fn boot(&mut self, node: NodeNumber) {
        self.start_daemon(node);
        self.until("a daemon to be ready", |it| {
            it.states
                .get(&node)
                .and_then(|state| state.view.ring)
                .map(drop)
                .ok_or_else(String::new)
        });
        self.pacemaker.start_node(&self.cluster, node);
        self.managed.insert(node, false);
    }

    pub(super) fn kill(&mut self, node: NodeNumber) {
        self.note(format_args!("killing the daemon of node {node}"));
        self.release(node);
        self.cluster.node_mut(node).kill();
    }

    pub(super) fn power_off(&mut self, node: NodeNumber) {
        self.note(format_args!("cutting the power of node {node}"));
        self.release(node);
        self.managed.remove(&node);
        self.load.abandon(node);
        // A stopped daemon cannot take leave, and its crash notifier dies before it.
        self.cluster.node_mut(node).pause();
        let daemon = self.cluster.node_mut(node).daemon().pid();
        self.cluster.host(node).kill_all_but(daemon);
        self.cluster.node_mut(node).kill();
        self.cluster.host(node).kill_all();
        self.pacemaker.wait_end(node);
        self.cluster.host(node).clear();
    }

    pub(super) fn terminate(&mut self, node: NodeNumber) {
        self.cluster.node_mut(node).terminate();
        self.await_exit(node, Ended::Exit(0));
    }

    pub(super) fn await_exit(&mut self, node: NodeNumber, expected: Ended) {
        self.release(node);
        assert_eq!(
            self.cluster.node_mut(node).wait_end(),
            expected,
            "the daemon of node {node}"
        );
    }

    pub(super) fn stop_pacemaker(&mut self, node: NodeNumber) {
        self.note(format_args!("stopping pacemaker on node {node}"));
        self.managed.remove(&node);
        self.pacemaker.stop_node(node);
    }

    pub(super) fn pause(&mut self, node: NodeNumber, time: Duration) {
        self.note(format_args!(
            "pausing the daemon of node {node} for {time:?}"
        ));
        self.cluster.node_mut(node).pause();
        self.paused = Some(node);
        self.wait(time);
        self.paused = None;
        self.cluster.node_mut(node).resume();
        // Its first answer is the most likely to be stale.
        self.look();
    }

    pub(super) fn remove_guest(&mut self, asked: NodeNumber) {
        self.stop_pacemaker(GUEST);
        let tool = self.start_tool(asked, &format!("node remove node{GUEST}"));
        self.await_exit(GUEST, Ended::Exit(0));
        self.nodes = without(&self.nodes, &[GUEST]);
        self.finish_tool(tool, &[0]);
    }

    pub(super) fn add_guest(&mut self, invitation: PipeReader) {
        let mut command = self.cluster.command(GUEST, sandbox::program("corosync"));
        command
            .args(["join", "--directory"])
            .arg(self.cluster.node(GUEST).directory())
            .stdin(invitation);
        sandbox::run(&mut command);
        self.nodes.push(GUEST);
        self.boot(GUEST);
    }

    /// Starts `corosyncctl` with these arguments. One runs at a time.
    pub(super) fn start_tool(&mut self, node: NodeNumber, line: &str) -> Tool {
        self.note(format_args!("node{node}# corosyncctl {line}"));
        self.figures.commands += 1;
        let mut command = self.cluster.command(node, sandbox::program("corosyncctl"));
        let [output, errors] = ["tool.out", "tool.err"].map(|name| sandbox::root().join(name));
        drop(fs::remove_file(&errors));
        command
            .args(["--timeout", "60"])
            .args(line.split(' '))
            .stdout(File::create(output).expect("make a file"));
        Tool {
            process: Process::start(&mut command, &errors),
            line: line.to_owned(),
        }
    }

    /// Waits for a command, which must exit with one of these statuses. Returns that, and its
    /// output.
    pub(super) fn finish_tool(
        &mut self,
        Tool { mut process, line }: Tool,
        allowed: &[i32],
    ) -> (i32, String) {
        let ended = self.until(&line, |_| {
            process.wait(Duration::ZERO).ok_or_else(String::new)
        });
        let output = fs::read_to_string(sandbox::root().join("tool.out")).expect("read a file");
        match ended {
            Ended::Exit(0) if allowed.contains(&0) => (0, output),
            Ended::Exit(status) if allowed.contains(&status) => {
                let said = process.log() + &output;
                self.note(format_args!(
                    "status {status}: {}",
                    said.lines().next().unwrap_or_default()
                ));
                (status, output)
            }
            _ => panic!("corosyncctl {line}: {ended:?}\n{output}{}", process.log()),
        }
    }

    pub(super) fn succeed(&mut self, node: NodeNumber, line: &str) -> String {
        let tool = self.start_tool(node, line);
        self.finish_tool(tool, &[0]).1
    }

    /// The fingerprint of the key in use.
    pub(super) fn key(&mut self) -> Option<String> {
        self.until("an answer", |it| {
            Ok(it.states.get(&ELDEST).ok_or("")?.host.config.key.clone())
        })
    }

    pub(super) fn token(&mut self) -> u32 {
        let ask = || Client::new(None, PATIENCE).setting("totem.token");
        let token = self
            .cluster
            .network()
            .node(ELDEST)
            .enter(ask)
            .expect("the daemon answers");
        token
            .and_then(|token| token.parse().ok())
            .expect("a number")
    }

    /// Waits until all nodes are one cluster again, with all their clients.
    pub(super) fn recover(&mut self) {
        let (start, nodes) = (Instant::now(), self.nodes.clone());
        self.until("one ring with all links", |it| {
            it.agreement(&nodes)?;
            let is_down =
                |(_, state): &(&NodeNumber, &NodeState)| state.links().any(|(_, link)| !link.is_up);
            it.states.iter().find(is_down).map_or(Ok(()), |(node, _)| {
                Err(format!("a link of node {node} is down"))
            })
        });
        let ring = start.elapsed();
        self.until("a group with all clients", |it| it.load.is_whole());
        self.await_cluster(&nodes);
        self.managed
            .values_mut()
            .for_each(|is_orphan| *is_orphan = false);
        self.figures.recovered(ring, start.elapsed());
    }

    /// Waits until these nodes are a cluster that runs the resource once, and it runs nowhere else.
    pub(super) fn await_cluster(&mut self, nodes: &[NodeNumber]) {
        let node = self.until("pacemaker to run the resource once", |it| {
            // Each look starts several programs.
            it.wait(TICK);
            it.agreement(nodes)?;
            let node = View::settled(&it.cluster, nodes)?;
            let running = pacemaker::running_on(&it.cluster);
            if running.len() == 1 {
                Ok(node)
            } else {
                Err(format!("it runs on {running:?}"))
            }
        });
        self.figures.moves += u64::from(
            self.resource_on
                .replace(node)
                .is_some_and(|before| before != node),
        );
    }

    /// Asserts that the ring stays the same and the resource keeps running during `action`.
    pub(super) fn undisturbed(&mut self, action: impl FnOnce(&mut Self)) {
        let nodes = self.nodes.clone();
        let observe = |it: &mut Self| {
            it.until("one ring", |it| it.agreement(&nodes));
            let started = nodes
                .iter()
                .map(|&node| pacemaker::started_at(&it.cluster, node));
            let pauses: u64 = it.states.values().map(|state| state.counters.pauses).sum();
            (
                (it.states[&ELDEST].view.ring, started.collect::<Vec<_>>()),
                pauses,
            )
        };
        let (before, pauses_before) = observe(self);
        action(self);
        let (after, pauses) = observe(self);
        if pauses == pauses_before {
            assert_eq!(
                before, after,
                "the ring or the resource has changed without a reason"
            );
        } else if before != after {
            self.note(format_args!(
                "the ring has changed, but the machine had paused a daemon"
            ));
            self.figures.excused += 1;
            self.recover();
        }
    }

    /// Ends all clients and checks their logs. Then checks what the daemons still hold.
    pub(super) fn checkpoint(&mut self, is_warm_up: bool) {
        self.load.drain();
        self.until("the clients to get their messages back", |it| {
            it.load.is_drained()
        });
        let (clients, deliveries) = self.load.check();
        self.figures.clients += clients;
        self.figures.deliveries += deliveries;
        // A daemon tears connections down in threads of low priority.
        self.until("the daemons to close the clients' connections", |it| {
            it.agreement(&it.nodes)?;
            let mut clients = it.states.values().flat_map(|state| &state.host.clients);
            clients
                .find(|client| client.name == CLIENT)
                .map_or(Ok(()), |client| Err(format!("{client:?}")))
        });
        let limit = self
            .figures
            .warm
            .filter(|_| !is_warm_up)
            .map(Usage::with_margin);
        for node in self.nodes.clone() {
            let pid = self.cluster.node_mut(node).daemon().pid();
            let usage = self.until("a daemon to free what its clients had", |_| {
                let (usage, files) = (Usage::of(pid), usage::shared_memory_files(pid));
                match limit {
                    _ if !files.is_empty() => Err(format!("node {node} has left {files:?}")),
                    Some(limit) if usage.max(limit) != limit => {
                        Err(format!("node {node}: {usage}; limit {limit}"))
                    }
                    _ => Ok(usage),
                }
            });
            self.note(format_args!("node {node}: {usage}"));
            if node == ELDEST {
                self.figures.rings = self.states[&ELDEST].counters.rings;
                self.figures.last = Some(usage);
            }
            if limit.is_none() {
                self.figures.warm = Some(self.figures.warm.map_or(usage, |warm| warm.max(usage)));
            }
        }
        (1..=GUEST).for_each(|node| self.check_logs(node));
        self.load.resume();
    }

    /// Keeps up the load and the checks for this time.
    pub(super) fn wait(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.tick();
            thread::sleep(TICK.min(end.saturating_duration_since(Instant::now())));
        }
    }

    /// Like [`Self::wait`], and asserts that no daemon spins. At real-time priority, that would
    /// starve Pacemaker while the ring looks healthy.
    pub(super) fn rest(&mut self, time: Duration) {
        let start = Instant::now();
        let mut daemons = Vec::new();
        for &node in &self.nodes {
            let pid = self.cluster.node_mut(node).daemon().pid();
            daemons.push((node, pid, usage::cpu_time(pid)));
        }
        self.wait(time);
        for (node, pid, before) in daemons {
            let used = usage::cpu_time(pid).saturating_sub(before);
            let elapsed = start.elapsed();
            // Five daemons that spin on two cores get two fifths each.
            assert!(
                used < elapsed / 3,
                "the daemon of node {node} has used {used:.1?} of CPU time in a calm {elapsed:.1?}"
            );
        }
    }

    /// Waits until `look` succeeds. Its error says what is still missing.
    fn until<T>(&mut self, what: &str, mut look: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let start = Instant::now();
        let mut told = start;
        loop {
            self.tick();
            match look(self) {
                Ok(found) => return found,
                Err(lack) if start.elapsed() > PATIENCE => {
                    panic!("waited {PATIENCE:?} for {what}: {lack}")
                }
                Err(lack) if told.elapsed() > Duration::from_secs(30) => {
                    self.note(format_args!("still waiting for {what}: {lack}"));
                    told = Instant::now();
                }
                Err(_) => {}
            }
            thread::sleep(TICK);
        }
    }

    fn tick(&mut self) {
        for &node in &self.up {
            let daemon = self.cluster.node_mut(node).daemon();
            assert_eq!(
                daemon.wait(Duration::ZERO),
                None,
                "the daemon of node {node} has ended by itself"
            );
        }
        for (&node, &is_orphan) in &self.managed {
            if self.up.contains(&node) && !self.pacemaker.is_running(node) {
                assert!(
                    is_orphan,
                    "pacemaker has ended on node {node}, although its daemon has not"
                );
                // Its unit is restarted with that of the daemon.
                self.figures
                    .note(format_args!("starting pacemaker again on node {node}"));
                self.pacemaker.wait_end(node);
                self.pacemaker.start_node(&self.cluster, node);
            }
        }
        self.load.tend(&self.cluster, &self.up);
        self.look();
    }

    /// Asks each daemon in turn for its view. Once a view with quorum has been announced without a
    /// node, that node must not claim quorum for an earlier one.
    fn look(&mut self) {
        self.states.clear();
        for &node in self.up.iter().filter(|&&node| Some(node) != self.paused) {
            let ask = || Client::new(None, Duration::from_secs(5)).node();
            let Ok(state) = self.cluster.network().node(node).enter(ask) else {
                continue;
            };
            if let Some(ring) = state.view.ring.filter(|_| state.view.is_quorate) {
                let (seq, members) = &self.quorate;
                assert!(
                    ring.seq > *seq || members.contains(&state.node),
                    "two sides have quorum: {members:?} in ring {seq}, and node {node} with {:?}",
                    state.view
                );
                if ring.seq > *seq {
                    self.quorate = (ring.seq, state.view.members.clone());
                }
            }
            self.figures.samples += 1;
            self.states.insert(node, state);
        }
    }

    /// Whether exactly these nodes are one ring with quorum, have the same settings and key, and
    /// have no change under way.
    fn agreement(&self, nodes: &[NodeNumber]) -> Result<(), String> {
        let mut first = None;
        for node in nodes {
            let state = self
                .states
                .get(node)
                .ok_or_else(|| format!("node {node} does not answer"))?;
            let (view, config) = (&state.view, &state.host.config);
            let shared = (view, &config.key, config.digest, config.version);
            let is_decided = state.quorum.as_ref().is_some_and(|quorum| {
                !quorum.is_changing
                    && quorum.without_vote.is_empty()
                    && quorum.expected as usize == self.nodes.len()
            });
            let is_whole = view.is_quorate
                && view
                    .members
                    .iter()
                    .copied()
                    .eq(nodes.iter().map(|&it| u32::from(it)));
            if !is_whole
                || !is_decided
                || state.ring.id != view.ring
                || *first.get_or_insert(shared) != shared
            {
                return Err(format!(
                    "node {node} has {shared:?} and {:?}; the first has {first:?}",
                    state.quorum
                ));
            }
        }
        Ok(())
    }

    /// From now on, the node's daemon may end.
    fn release(&mut self, node: NodeNumber) {
        self.up.remove(&node);
        self.managed
            .entry(node)
            .and_modify(|is_orphan| *is_orphan = true);
        self.load.orphan(node);
    }

    /// A panic in a helper thread does not end the daemon.
    fn check_logs(&self, node: NodeNumber) {
        let node = self.cluster.node(node);
        assert_eq!(
            node.log().lines().find(|line| line.contains("panicked")),
            None
        );
        let logs =
            ["daemon.log", "pacemaker.log", "pacemakerd.stderr"].map(|name| (name, LOG_BYTES_MAX));
        for (name, bytes_max) in logs
            .into_iter()
            .chain([("state/.history/00000001.jsonl", HISTORY_BYTES_MAX)])
        {
            let path = node.directory().join(name);
            if fs::metadata(&path).is_ok_and(|file| file.len() > bytes_max) {
                File::create(path).expect("empty a log");
            }
        }
    }
}
