//! A cluster of one of the two daemons, with `tests/lab/c/view_watch.c` on each node.

use std::{collections::BTreeMap, path::PathBuf, sync::OnceLock, thread};

use super::{
    Case, Disruption, Fault,
    record::{Callback, Record, settled_at},
};
use crate::{
    Cluster, Flavour, HANG, NodeNumber, Spec, clients::dialogue::Dialogue, compile, eventually,
    now_ns,
};

pub(super) struct Testbed {
    case: Case,
    /// The clients of the nodes that run.
    watchers: BTreeMap<NodeNumber, Dialogue<Callback>>,
    cluster: Cluster,
}

impl Testbed {
    /// Starts the daemons and their clients, and does not wait for them.
    pub(super) fn start(flavour: Flavour, case: Case) -> Self {
        let configuration = case.configuration;
        let cluster = Cluster::new(Spec {
            flavour,
            nodes: configuration.nodes,
            token_ms: None,
            hosts: !configuration.is_toml,
            quorum: if configuration.nodes == 2 {
                "  two_node: 1\n"
            } else {
                ""
            }
            .to_owned(),
            ..Spec::default()
        });
        let mut testbed = Self {
            case,
            watchers: BTreeMap::new(),
            cluster,
        };
        for node in case.nodes() {
            testbed
                .cluster
                .node(node)
                .edit_config(|text| testbed.configured(&text));
            testbed.start_node(node);
        }
        testbed
    }

    /// Dozens of daemons with real-time priority could starve the machine, so none gets it.
    fn configured(&self, text: &str) -> String {
        if !self.cluster.spec().has_own_files() {
            let sections =
                "[quorum]\nprovider = \"corosync_votequorum\"\n\n[system]\nsched_rr = false\n";
            return text.replace("[system]\n", sections);
        }
        let line =
            |key, ms: Option<u32>| ms.map_or_else(String::new, |ms| format!("  {key}: {ms}\n"));
        let token = line("token", self.case.configuration.token_ms);
        let consensus = line("consensus", self.case.configuration.consensus_ms);
        text.replace("totem {\n", &format!("totem {{\n{token}{consensus}"))
            .replace("system {\n", "system {\n  sched_rr: no\n")
    }

    fn start_node(&mut self, node: NodeNumber) {
        static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
        let program =
            PROGRAM.get_or_init(|| compile("view_watch", &["-lcpg", "-lquorum", "-lvotequorum"]));
        self.cluster.start_node(node);
        self.watchers.insert(
            node,
            Dialogue::start(&mut self.cluster.command(node, program)),
        );
    }

    /// Waits until each daemon has served its client.
    pub(super) fn wait_started(&mut self) {
        for watcher in self.watchers.values_mut() {
            watcher.try_wait_after(0, HANG, |_| Some(()));
        }
    }

    /// Waits until all nodes are one quorate cluster.
    ///
    /// # Panics
    /// If that does not happen.
    pub(super) fn wait_formed(&mut self) {
        let is_formed = self.wait_settled(None).is_some();
        assert!(
            is_formed,
            "{}: the cluster of {} does not form",
            self.case,
            self.cluster.spec().flavour
        );
        if self.case.is_busy {
            let sender = self
                .case
                .others()
                .next()
                .and_then(|node| self.watchers.get_mut(&node));
            sender.expect("a node beside the victim").command("send");
        }
    }

    /// Injects the fault, and waits until the nodes that run are a working cluster again.
    pub(super) fn inject(&mut self) -> Record {
        let victim = self.case.victim;
        // The other cluster may have taken long to form.
        self.wait_settled(None);
        let old_ring = self.watchers[&victim]
            .history()
            .iter()
            .rev()
            .find_map(|callback| callback.ring);
        let old_ring = old_ring.expect("the cluster has formed");
        let mut began_ns = now_ns();
        match self.case.fault {
            Fault::Transient {
                disruption,
                lasts,
                times,
            } => {
                for time in 0..times {
                    self.disrupt(disruption, true);
                    thread::sleep(lasts);
                    self.disrupt(disruption, false);
                    if time + 1 < times {
                        thread::sleep(lasts);
                    }
                }
            }
            Fault::PowerLoss => began_ns = self.power_off(),
            Fault::Reboot { after } => {
                began_ns = self.power_off();
                thread::sleep(after);
                self.cluster.host(victim).clear();
                self.cluster.network().heal();
                self.start_node(victim);
            }
            Fault::Kill => {
                self.cluster.node_mut(victim).kill();
                self.watchers.remove(&victim);
            }
        }
        let ended_ns = now_ns();
        // Messages would change the moment at which an idle cluster notices a dead node.
        if self.case.fault.is_permanent() {
            self.wait_settled(None);
        }
        // corosync may evict a node long after the fault has ended, but delivers no message until
        // that is decided.
        self.watchers
            .values_mut()
            .for_each(|watcher| watcher.command("send"));
        let settled_ns = self.wait_settled(Some(ended_ns));
        let since_fault = |watcher: &Dialogue<Callback>| {
            watcher
                .history()
                .iter()
                .filter(|callback| callback.t_ns >= began_ns)
                .cloned()
                .collect()
        };
        let callbacks = self
            .watchers
            .iter()
            .map(|(&node, watcher)| (node, since_fault(watcher)))
            .collect();
        Record {
            case: self.case,
            old_ring,
            began_ns,
            ended_ns,
            settled_ns,
            callbacks,
        }
    }

    fn disrupt(&mut self, disruption: Disruption, is_on: bool) {
        let (victim, others) = (self.case.victim, self.case.others().collect::<Vec<_>>());
        match (disruption, is_on) {
            (Disruption::Outage, true) => self.cluster.network().lose_of(victim, 100),
            (Disruption::Loss, true) => self.cluster.network().lose_of(victim, 50),
            (Disruption::Deaf, true) => self.cluster.network().cut_one_way(&others, &[victim]),
            (Disruption::Mute, true) => self.cluster.network().cut_one_way(&[victim], &others),
            (Disruption::Pause, true) => self.cluster.node_mut(victim).pause(),
            (Disruption::Pause, false) => self.cluster.node_mut(victim).resume(),
            (Disruption::Reject, _) => self.cluster.network().set_rejecting(victim, is_on),
            (_, false) => self.cluster.network().heal(),
        }
    }

    /// Returns the time at which the victim fell silent. A signal has an exact time, and a packet
    /// filter has none.
    fn power_off(&mut self) -> u64 {
        let (victim, silent_ns) = (self.case.victim, now_ns());
        self.cluster.node_mut(victim).pause();
        self.cluster.network().lose_of(victim, 100);
        self.cluster.node_mut(victim).kill();
        if self.cluster.spec().has_own_files() {
            self.cluster.host(victim).kill_all();
        }
        self.watchers.remove(&victim);
        silent_ns
    }

    /// Waits until [`settled_at`] has a time for every node that runs. Returns the latest one.
    fn wait_settled(&mut self, messages_since_ns: Option<u64>) -> Option<u64> {
        let nodes = self.watchers.keys().copied().collect();
        let limit = HANG + 2 * self.case.configuration.patience();
        eventually(limit, || {
            let times = self.watchers.values_mut().map(|watcher| {
                watcher.mark();
                settled_at(watcher.history(), &nodes, messages_since_ns)
            });
            // Every history is brought up to date, also if an earlier one has not settled.
            let times: Vec<_> = times.collect();
            times
                .into_iter()
                .try_fold(0, |latest, time| Some(latest.max(time?)))
        })
    }

    /// The logs of all daemons.
    pub(super) fn logs(&self) -> String {
        let logs = self
            .case
            .nodes()
            .map(|node| format!("-- node {node}\n{}", self.cluster.node(node).log()));
        logs.collect::<Vec<_>>().concat()
    }
}
