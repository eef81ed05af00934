//! The process group of pmxcfs, with a `pmxcfs-member` on some nodes of a cluster.

use std::collections::BTreeMap;

use lab::{Cluster, HANG, NodeNumber, Program, eventually, now_ns, sandbox};
use rustix::process::Signal;

/// The members that run, and what the earlier ones have read.
#[derive(Default)]
pub(crate) struct Group {
    members: BTreeMap<NodeNumber, Program>,
    earlier: Vec<Delivery>,
    /// The time between two writes of a member, instead of the program's default.
    interval_ms: Option<u32>,
}

/// A write, as one member has read it. Its sender and the time of sending identify the write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) reader: NodeNumber,
    pub(crate) sender: NodeNumber,
    pub(crate) sent_ns: u64,
    pub(crate) read_ns: u64,
    pub(crate) has_quorum: bool,
}

impl Group {
    pub(crate) fn writing_every(interval_ms: u32) -> Self {
        Self {
            interval_ms: Some(interval_ms),
            ..Self::default()
        }
    }

    pub(crate) fn start(&mut self, cluster: &Cluster, node: NodeNumber) {
        let mut command = cluster.command(node, sandbox::program("pmxcfs-member"));
        command.args(self.interval_ms.map(|ms| ms.to_string()));
        self.members.insert(node, Program::start(&mut command));
    }

    /// Ends a member without a leave, as pmxcfs exits.
    pub(crate) fn stop(&mut self, node: NodeNumber) {
        let mut member = self.members.remove(&node).expect("it was started");
        member.process().signal(Signal::KILL);
        let lines = member.whole_output();
        let parse = |line: &String| Delivery::parse(node, line);
        self.earlier.extend(lines.iter().map(parse));
    }

    /// Waits until each member has read, with quorum, a write that each has sent after this call.
    pub(crate) fn await_writes(&mut self) {
        let start_ns = now_ns();
        let nodes: Vec<NodeNumber> = self.members.keys().copied().collect();
        for (&reader, member) in &mut self.members {
            let mut missing = nodes.clone();
            let is_writable = eventually(HANG, || {
                let latest = member.history().iter().rev();
                let latest = latest.map(|line| Delivery::parse(reader, line));
                for write in latest.take_while(|write| write.read_ns > start_ns) {
                    if write.has_quorum && write.sent_ns > start_ns {
                        missing.retain(|node| *node != write.sender);
                    }
                }
                missing.is_empty().then_some(())
            });
            assert!(
                is_writable.is_some(),
                "pmxcfs on node {reader} gets no write of {missing:?} with quorum\n{}",
                member.process().log()
            );
        }
    }

    /// All deliveries so far.
    pub(crate) fn deliveries(&mut self) -> Vec<Delivery> {
        let mut all = self.earlier.clone();
        for (&reader, member) in &mut self.members {
            let lines = member.history().iter();
            all.extend(lines.map(|line| Delivery::parse(reader, line)));
        }
        all
    }

    /// The same, after a check.
    ///
    /// # Panics
    /// If one member has read a write with quorum, and another one without. The first would store
    /// it, and the second discard it.
    pub(crate) fn agreed_deliveries(&mut self) -> Vec<Delivery> {
        let all = self.deliveries();
        let mut writes = BTreeMap::new();
        for delivery in &all {
            let write = (delivery.sender, delivery.sent_ns);
            let first = writes.entry(write).or_insert(delivery);
            assert_eq!(
                first.has_quorum, delivery.has_quorum,
                "nodes {} and {} disagree on the quorum of the write {write:?}",
                first.reader, delivery.reader
            );
        }
        all
    }
}

impl Delivery {
    fn parse(reader: NodeNumber, line: &str) -> Self {
        let parse = || {
            let mut words = line.split(' ');
            Some(Self {
                reader,
                sender: words.next()?.parse().ok()?,
                sent_ns: words.next()?.parse().ok()?,
                read_ns: words.next()?.parse().ok()?,
                has_quorum: words.next()?.parse().ok()?,
            })
        };
        parse().unwrap_or_else(|| panic!("pmxcfs-member has printed {line:?}"))
    }
}
