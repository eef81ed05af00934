//! Faults of one of two networks between real daemons, while clients on all nodes send.
//!
//! Nothing is read from logs: clients report the longest time without a delivery and all changes of
//! the membership. The state of the links comes from the daemon's map, whose keys both daemons
//! have.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::{
    Client, ClientOptions, Cluster, Event, Flavour, HANG, LinkNumber, NodeNumber, Spec, eventually,
    sandbox,
};

/// A cluster with two links and a client on each node.
#[derive(Debug)]
pub struct LinkTrials {
    cluster: Cluster,
    /// One client for each node, in their order.
    clients: Vec<Client>,
    /// The number of events of each client before the present fault.
    marks: Vec<usize>,
    fault: Option<(LinkFault, LinkNumber)>,
}

/// A fault of one link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LinkFault {
    /// All packets are dropped, without an error to any sender.
    Cut,
    /// This percentage of all packets is dropped.
    Loses(u8),
    /// The interface of this node is taken down.
    Down(NodeNumber),
}

/// What clients noticed of a fault.
#[derive(Clone, Debug)]
pub struct Noticed {
    /// The longest time in which a client got no message.
    pub gap: Duration,
    /// All changes of the membership.
    pub changes: Vec<Event>,
}

impl LinkTrials {
    /// Starts `nodes` daemons with two links and their default settings, and waits until all links
    /// are connected.
    #[must_use]
    pub fn new(flavour: Flavour, nodes: NodeNumber) -> Self {
        Self::of(Cluster::start(Spec {
            flavour,
            nodes,
            links: 2,
            token_ms: None,
            ..Spec::default()
        }))
    }

    /// Starts the clients in a cluster with two links whose daemons run.
    #[must_use]
    pub fn of(cluster: Cluster) -> Self {
        cluster.network().split_batches();
        let options = ClientOptions {
            size: Some(MESSAGE_BYTES),
            ..ClientOptions::default()
        };
        let clients = cluster.clients(&options);
        let trials = Self {
            cluster,
            clients,
            marks: Vec::new(),
            fault: None,
        };
        trials.wait_connected();
        trials
    }

    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The clients, one on each node.
    pub fn clients(&mut self) -> &mut [Client] {
        &mut self.clients
    }

    /// All clients send steadily for `duration`.
    pub fn work(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            self.clients
                .iter_mut()
                .for_each(|client| client.command("send 5"));
            // The pace of the load. It does not wait for an event.
            thread::sleep(PACE);
        }
    }

    /// Begins a fault of the link in use. The clients must send from now on; see
    /// [`work`](Self::work).
    pub fn strike(&mut self, fault: LinkFault) {
        self.work(LEAD);
        let link = self.link_in_use();
        self.marks = self.clients.iter_mut().map(Client::mark).collect();
        self.clients
            .iter_mut()
            .for_each(|client| client.command("gap"));
        match fault {
            LinkFault::Cut => self.cluster.network().lose_on(link, 100),
            LinkFault::Loses(percent) => self.cluster.network().lose_on(link, percent),
            LinkFault::Down(node) => self.cluster.network().set_interface(link, node, false),
        }
        self.fault = Some((fault, link));
    }

    /// Returns what the clients have noticed since [`strike`](Self::strike), then ends the fault
    /// and waits until all links are connected.
    pub fn recover(&mut self) -> Noticed {
        let gaps = self
            .clients
            .iter_mut()
            .map(|client| client.report().gap_longest_ns);
        let gap = Duration::from_nanos(gaps.max().expect("a client"));
        self.cluster.network().heal();
        if let Some((LinkFault::Down(node), link)) = self.fault.take() {
            self.cluster.network().set_interface(link, node, true);
        }
        self.wait_connected();
        let changes = self
            .clients
            .iter_mut()
            .zip(&self.marks)
            .flat_map(|(client, &mark)| {
                let end = client.mark();
                let is_change =
                    |event: &&Event| matches!(event, Event::Ring { .. } | Event::Confchg { .. });
                client.history()[mark..end]
                    .iter()
                    .filter(is_change)
                    .cloned()
                    .collect::<Vec<_>>()
            });
        Noticed {
            gap,
            changes: changes.collect(),
        }
    }

    /// The link over which node 1 sends to node 2. Debian's corosync does not report it, and
    /// prefers link 0.
    #[must_use]
    pub fn link_in_use(&self) -> LinkNumber {
        let map = self.stats(1);
        let is_used = |link: &LinkNumber| {
            figure(&map, &format!("stats.knet.node2.link{link}.in_use")) == Some(1)
        };
        (0..self.cluster.network().links())
            .find(is_used)
            .unwrap_or(0)
    }

    /// Waits until every node has a connection to every other one on each link.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait_connected(&self) {
        let (nodes, links) = (
            1..=self.cluster.spec().nodes,
            0..self.cluster.network().links(),
        );
        for node in nodes.clone() {
            let missing = || {
                let map = self.stats(node);
                let is_missing = |&(peer, link): &(NodeNumber, LinkNumber)| {
                    figure(&map, &format!("stats.knet.node{peer}.link{link}.connected")) != Some(1)
                };
                let peers = nodes.clone().filter(|peer| *peer != node);
                peers
                    .flat_map(|peer| links.clone().map(move |link| (peer, link)))
                    .find(is_missing)
            };
            if eventually(HANG, || missing().is_none().then_some(())).is_none() {
                panic!(
                    "node {node} has no connection to (node, link) {:?}",
                    missing()
                );
            }
        }
    }

    fn stats(&self, node: NodeNumber) -> String {
        let tool = match self.cluster.spec().flavour {
            Flavour::Ours => sandbox::program("corosync-cmapctl"),
            Flavour::Debian => "/usr/sbin/corosync-cmapctl".into(),
        };
        let output = self.cluster.run_on(node, tool, ["-m", "stats"]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// The number with this key in the output of corosync-cmapctl.
fn figure(map: &str, key: &str) -> Option<u64> {
    let line = map.lines().find(|line| {
        line.strip_prefix(key)
            .is_some_and(|rest| rest.starts_with(' '))
    })?;
    line.rsplit(' ').next()?.parse().ok()
}

/// The length of each message.
const MESSAGE_BYTES: usize = 500;
/// The time between two groups of messages of each client.
const PACE: Duration = Duration::from_millis(10);
/// How long clients send before a fault.
const LEAD: Duration = Duration::from_millis(200);
