//! A cluster whose nodes are upgraded under load. Each node has a client that sends all the time, a
//! member of the group of pmxcfs, and a client of libquorum.

use std::{collections::BTreeMap, fs, path::PathBuf};

use lab::{
    Cluster, Ended, HANG, NodeNumber, Program, Watch, Watched, eventually,
    order::{Log, check},
    sandbox,
};

use super::stop;
use crate::system::applications::pmxcfs_group::Group;

/// The cluster with its clients, and the logs of all senders so far.
pub(super) struct Load {
    senders: BTreeMap<NodeNumber, Program>,
    logs: Vec<PathBuf>,
    watches: BTreeMap<NodeNumber, Watch>,
    pmxcfs: Group,
    pub(super) cluster: Cluster,
}

impl Load {
    /// Starts the clients, and waits until they work together.
    pub(super) fn start(cluster: Cluster) -> Self {
        let mut load = Self {
            senders: BTreeMap::new(),
            logs: Vec::new(),
            watches: BTreeMap::new(),
            pmxcfs: Group::default(),
            cluster,
        };
        for node in load.nodes() {
            load.start_clients(node);
        }
        load.await_whole();
        load
    }

    /// Restarts a node with the daemon of this workspace. The others must go on meanwhile.
    pub(super) fn upgrade(&mut self, node: NodeNumber) {
        self.end_clients(node);
        let marks = self.marks();
        stop(&mut self.cluster, node);
        self.cluster.node_mut(node).install(None);
        self.await_others(marks);
        self.start_node(node);
    }

    /// Kills the daemon of a node, and starts it again when the others have gone on without it.
    pub(super) fn crash(&mut self, node: NodeNumber) {
        self.end_sender(node);
        self.end_watch(node);
        let marks = self.marks();
        self.cluster.node_mut(node).kill();
        self.pmxcfs.stop(node);
        self.await_others(marks);
        self.start_node(node);
    }

    pub(super) fn watch(&mut self, node: NodeNumber) -> &mut Watch {
        self.watches.get_mut(&node).expect("the node runs")
    }

    /// Ends the clients, and checks what they have got. A ring with quorum must have more than half
    /// of `voters` nodes.
    pub(super) fn finish(mut self, voters: usize) {
        for node in self.nodes() {
            self.end_clients(node);
        }
        let read = |path: &PathBuf| {
            let text = fs::read_to_string(path).expect("read a log");
            Log::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        let logs: Vec<Log> = self.logs.iter().map(read).collect();
        let deliveries: usize = logs.iter().map(Log::deliveries).sum();
        let writes = self.pmxcfs.agreed_deliveries().len();
        println!(
            "{deliveries} deliveries to {} clients, and {writes} to pmxcfs",
            logs.len()
        );
        assert!(
            logs.iter().all(|log| log.ended),
            "each client has got all its messages back"
        );
        let violations = check(&logs, voters, true);
        assert!(
            violations.is_empty(),
            "{:#?}",
            &violations[..violations.len().min(5)]
        );
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        (1..=self.cluster.spec().nodes).collect()
    }

    fn start_node(&mut self, node: NodeNumber) {
        self.cluster.start_node(node);
        self.cluster.node_mut(node).wait_ready();
        self.start_clients(node);
        self.await_whole();
    }

    fn start_clients(&mut self, node: NodeNumber) {
        let mut watch = self.cluster.watch(node, 1, false);
        let all: Vec<u32> = self.nodes().into_iter().map(u32::from).collect();
        watch.wait_quorum(0, true, &all);
        self.watches.insert(node, watch);

        let log = sandbox::root().join(format!("upgrade.{}.log", self.logs.len()));
        let mut command = self.cluster.command(node, sandbox::program("order-client"));
        command.arg(&log).arg((self.logs.len() + 1).to_string());
        self.senders.insert(node, Program::start(&mut command));
        self.logs.push(log);
        self.pmxcfs.start(&self.cluster, node);
    }

    fn end_clients(&mut self, node: NodeNumber) {
        self.end_sender(node);
        self.end_watch(node);
        self.pmxcfs.stop(node);
    }

    /// Ends the sender of a node when all its messages have come back to it.
    fn end_sender(&mut self, node: NodeNumber) {
        let mut sender = self.senders.remove(&node).expect("the node runs");
        sender.say("stop");
        sender.wait_line("drained");
        sender.say("quit");
        assert_eq!(sender.process().wait(HANG), Some(Ended::Exit(0)));
    }

    /// Checks that the node has never lost quorum since it got it.
    fn end_watch(&mut self, node: NodeNumber) {
        let mut watch = self.watches.remove(&node).expect("the node runs");
        assert!(watch.info().quorate, "node {node} has no quorum");
        let told = watch.history().iter().filter_map(|event| match event {
            Watched::Quorum { quorate, .. } => Some(*quorate),
            _ => None,
        });
        assert!(
            told.skip_while(|quorate| !quorate).all(|quorate| quorate),
            "node {node} was without quorum: {:#?}",
            watch.history()
        );
    }

    /// The position in the events of each client of libquorum.
    fn marks(&mut self) -> Vec<usize> {
        self.watches.values_mut().map(Watch::mark).collect()
    }

    /// Waits until the nodes that have clients have quorum by themselves, and their pmxcfs writes.
    fn await_others(&mut self, marks: Vec<usize>) {
        let others: Vec<u32> = self.watches.keys().copied().map(u32::from).collect();
        for (watch, mark) in self.watches.values_mut().zip(marks) {
            watch.wait_quorum(mark, true, &others);
        }
        self.pmxcfs.await_writes();
    }

    /// Waits until each client has those of all nodes in its group.
    fn await_whole(&mut self) {
        let whole = format!("members {}", self.senders.len());
        for (node, sender) in &mut self.senders {
            let told = eventually(HANG, || {
                (sender.history().last() == Some(&whole)).then_some(())
            });
            assert!(
                told.is_some(),
                "node {node}: {:?}\n{}",
                sender.history(),
                self.cluster.node(*node).log()
            );
        }
        self.pmxcfs.await_writes();
    }
}
