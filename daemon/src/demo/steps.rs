//! The steps of the demo. Each step prints its result and checks it.

use std::{
    process::ExitStatus,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use corosync_client::{
    Guarantee,
    cpg::{Client, Reason},
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::Signal,
};

use super::{
    DemoError,
    member::{Delivered, Member},
    timeline::{Timeline, thousands},
};
use crate::dev::cluster::LocalCluster;

/// The running demo.
#[derive(Debug)]
pub(super) struct Demo {
    cluster: Arc<Mutex<LocalCluster>>,
    timeline: Timeline,
    /// All nodes of the cluster.
    nodes: Vec<u32>,
    /// One client for each running node, by ascending node id.
    members: Vec<Member>,
}

/// Time limit for each single step.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Time between two attempts to connect to a daemon that is starting.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// A round of messages: what each client sends.
#[derive(Clone, Copy, Debug)]
struct Round {
    name: &'static str,
    guarantee: Guarantee,
    messages: usize,
    bytes_max: usize,
}

const ROUND_AGREED: Round = Round {
    name: "agreed",
    guarantee: Guarantee::Agreed,
    messages: 2000,
    bytes_max: 8192,
};
const ROUND_SAFE: Round = Round {
    name: "safe",
    guarantee: Guarantee::Safe,
    messages: 500,
    bytes_max: 1 << 16,
};

impl Demo {
    pub(super) fn new(cluster: Arc<Mutex<LocalCluster>>, timeline: Timeline) -> Self {
        let nodes = cluster
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .nodes();
        Self {
            cluster,
            timeline,
            nodes,
            members: Vec::new(),
        }
    }

    /// Runs all steps.
    pub(super) fn play(&mut self) -> Result<(), DemoError> {
        let last = *self.nodes.last().expect("a cluster has nodes");
        self.start_all()?;
        self.exchange(ROUND_AGREED)?;
        self.kill(last)?;
        self.restart(last)?;
        self.exchange(ROUND_SAFE)?;
        self.leave(last)?;
        self.end()
    }

    fn start_all(&mut self) -> Result<(), DemoError> {
        let nodes = self.nodes.clone();
        let port = self.cluster().port();
        self.timeline.title(&format!(
            "Starting a {}-node cluster on 127.0.0.1 to 127.0.0.{} (UDP port {port}, encrypted with a fresh key)",
            nodes.len(),
            nodes.len(),
        ));
        let start = Instant::now();
        let mut pids = Vec::new();
        for &node in &nodes {
            pids.push(self.cluster().start(node)?.to_string());
        }
        self.timeline.event(
            "start",
            format_args!("{} daemons, PIDs {}", nodes.len(), pids.join(" ")),
        );
        for &node in &nodes {
            let client = self.connect(node)?;
            self.members.push(Member::join(node, client)?);
        }
        self.wait_until("the first ring", |members| {
            members.iter().all(|member| member.is_in_ring_of(&nodes))
        })?;
        self.timeline.event(
            "ring",
            format_args!("{} after {} ms", self.describe_ring(), millis(start)),
        );
        self.wait_until("all clients to join the group", |members| {
            members.iter().all(|member| member.sees_group_of(&nodes))
        })?;
        self.timeline.event(
            "join",
            "one client on each node joined the CPG group \"demo\"",
        );
        self.timeline.checked(
            "all nodes agree on the cluster membership, and all clients on the group membership",
        );
        Ok(())
    }

    /// All clients send at the same time, and must receive the same messages in the same order.
    fn exchange(&mut self, round: Round) -> Result<(), DemoError> {
        let senders = self.members.len();
        let wanted = senders * round.messages;
        self.timeline.event(
            round.name,
            format_args!(
                "{senders} clients concurrently send {} messages each, of up to {} bytes",
                thousands(round.messages as u128),
                thousands(round.bytes_max as u128)
            ),
        );
        self.members
            .iter_mut()
            .for_each(|member| member.seen = Delivered::default());
        let start = Instant::now();
        self.send_and_wait(round, wanted)?;
        let seconds = start.elapsed().as_secs_f64();
        for member in &self.members {
            self.timeline.detail(format_args!(
                "node {} received {} messages, order hash {:016x} ({}, ...)",
                member.node,
                thousands(member.seen.messages as u128),
                member.seen.order(),
                member.seen.runs()
            ));
        }
        self.check_one_order(wanted)?;
        let bytes = self.members.first().map_or(0, |member| member.seen.bytes);
        self.timeline.checked(format_args!(
            "all clients received the same {} messages in the same order ({:.1} MB in {:.0} ms)",
            thousands(wanted as u128),
            bytes as f64 / 1e6,
            seconds * 1e3
        ));
        Ok(())
    }

    fn kill(&mut self, node: u32) -> Result<(), DemoError> {
        let others = self.without(node);
        let bound = self.failure_bound(node)?;
        self.timeline
            .event("kill -9", format_args!("crash the daemon on node {node}"));
        let start = Instant::now();
        self.cluster().kill(node);
        self.members.retain(|member| member.node != node);
        // Messages sent now wait for the new ring, and are then delivered in one order.
        self.members
            .iter_mut()
            .for_each(|member| member.seen = Delivered::default());
        for index in 0..self.members.len() {
            while !self.members[index].send(Guarantee::Safe, b"sent while a node is missing")? {
                self.dispatch(RETRY_INTERVAL)?;
            }
        }
        self.wait_until("a ring without the stopped node", |members| {
            members.iter().all(|member| member.is_in_ring_of(&others))
        })?;
        let took = start.elapsed();
        let text = format!(
            "{} after {} ms (upper bound from the timeouts: {} ms)",
            self.describe_ring(),
            thousands(took.as_millis()),
            thousands(bound.as_millis())
        );
        self.timeline.event("ring", text);
        let gone = (node, Reason::NodeDown);
        self.wait_until("the notification that the node is down", |members| {
            members.iter().all(|member| member.left.contains(&gone))
        })?;
        self.timeline.event(
            "group",
            format_args!("all remaining clients were notified that node {node} is down"),
        );
        let count = self.members.len();
        self.wait_until("the delivery of the messages", |members| {
            members.iter().all(|member| member.seen.messages >= count)
        })?;
        self.check_one_order(count)?;
        if took > bound {
            return Err(DemoError::Wrong(format!(
                "the membership change took {} ms",
                took.as_millis()
            )));
        }
        self.timeline.checked(
            "messages sent during the failure reached all remaining clients in the same order",
        );
        Ok(())
    }

    fn restart(&mut self, node: u32) -> Result<(), DemoError> {
        let nodes = self.nodes.clone();
        let start = Instant::now();
        let pid = self.cluster().start(node)?;
        self.timeline
            .event("start", format_args!("restart node {node}, PID {pid}"));
        let client = self.connect(node)?;
        self.members.push(Member::join(node, client)?);
        self.wait_until("the node to rejoin the ring", |members| {
            members.iter().all(|member| member.is_in_ring_of(&nodes))
        })?;
        self.timeline.event(
            "ring",
            format_args!("{} after {} ms", self.describe_ring(), millis(start)),
        );
        self.wait_until("the client to rejoin the group", |members| {
            members.iter().all(|member| member.sees_group_of(&nodes))
        })?;
        self.timeline
            .checked("the node rejoined: all nodes and clients agree on the membership again");
        Ok(())
    }

    fn leave(&mut self, node: u32) -> Result<(), DemoError> {
        let others = self.without(node);
        self.timeline.event(
            "leave",
            format_args!("shut down node {node} cleanly (SIGTERM)"),
        );
        let start = Instant::now();
        self.cluster().signal(node, Signal::TERM);
        self.members.retain(|member| member.node != node);
        self.wait_until("a ring without the stopped node", |members| {
            members.iter().all(|member| member.is_in_ring_of(&others))
        })?;
        self.timeline.event(
            "ring",
            format_args!("{} after {} ms", self.describe_ring(), millis(start)),
        );
        self.check_ended(node)?;
        self.timeline
            .checked("the other nodes formed a new ring without waiting for a timeout");
        Ok(())
    }

    fn end(&mut self) -> Result<(), DemoError> {
        self.members.clear();
        let others: Vec<_> = self.nodes.iter().copied().rev().skip(1).collect();
        self.timeline
            .event("end", "shut down the remaining nodes (SIGTERM)");
        for &node in &others {
            self.cluster().signal(node, Signal::TERM);
        }
        for &node in &others {
            self.check_ended(node)?;
        }
        self.timeline.checked("all daemons exited with status 0");
        Ok(())
    }

    /// Connects to a daemon that is starting. Repeats until the daemon accepts clients.
    fn connect(&self, node: u32) -> Result<Client, DemoError> {
        let (deadline, instance) = (Instant::now() + STEP_TIMEOUT, self.cluster().instance(node));
        loop {
            match Client::connect(Some(&instance)) {
                Ok(client) => return Ok(client),
                Err(error) if error.is_transient() && Instant::now() < deadline => {}
                Err(error) => return Err(DemoError::Client { node, error }),
            }
            if let Some(status) = self.cluster().ended(node) {
                return Err(DemoError::Wrong(format!(
                    "the daemon on node {node} exited with {status}"
                )));
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Each client sends its messages as fast as back-pressure permits, until all messages are delivered to all
    /// clients.
    fn send_and_wait(&mut self, round: Round, wanted: usize) -> Result<(), DemoError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut sent = vec![0; self.members.len()];
        let mut message: Vec<u8> = (0..=u8::MAX).cycle().take(round.bytes_max).collect();
        while self
            .members
            .iter()
            .any(|member| member.seen.messages < wanted)
        {
            if Instant::now() > deadline {
                let what = format!("the delivery of {wanted} messages");
                return Err(DemoError::Timeout {
                    what,
                    limit: STEP_TIMEOUT,
                });
            }
            let mut stuck = true;
            for (member, sent) in self.members.iter_mut().zip(&mut sent) {
                while *sent < round.messages {
                    let bytes = length(member.node, *sent, round.bytes_max);
                    let message = message
                        .get_mut(..bytes)
                        .expect("no message is longer than the longest");
                    message
                        .iter_mut()
                        .zip(sent.to_be_bytes())
                        .for_each(|(byte, number)| *byte = number);
                    if !member.send(round.guarantee, message)? {
                        break;
                    }
                    stuck = false;
                    *sent += 1;
                    if sent.is_multiple_of(16) {
                        break;
                    }
                }
            }
            self.dispatch(if stuck {
                RETRY_INTERVAL
            } else {
                Duration::ZERO
            })?;
        }
        Ok(())
    }

    /// Processes the clients' events until the condition `seen` is true. `what` names it in the error after a
    /// timeout.
    fn wait_until(
        &mut self,
        what: &str,
        seen: impl Fn(&[Member]) -> bool,
    ) -> Result<(), DemoError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !seen(&self.members) {
            if Instant::now() > deadline {
                return Err(DemoError::Timeout {
                    what: what.to_owned(),
                    limit: STEP_TIMEOUT,
                });
            }
            self.dispatch(Duration::from_millis(50))?;
        }
        Ok(())
    }

    /// Waits up to `wait` for events, and lets each client process its events.
    fn dispatch(&mut self, wait: Duration) -> Result<(), DemoError> {
        let wait = Timespec::try_from(wait).unwrap_or_default();
        let mut asked: Vec<_> = self
            .members
            .iter()
            .map(|member| PollFd::new(&member.client, PollFlags::IN))
            .collect();
        // An interrupted call does no harm: the clients then find no events.
        let _ = poll(&mut asked, Some(&wait));
        self.members.iter_mut().try_for_each(Member::dispatch)
    }

    fn check_one_order(&self, wanted: usize) -> Result<(), DemoError> {
        let first = self.members.first().map(|member| member.seen.order());
        match self
            .members
            .iter()
            .find(|member| Some(member.seen.order()) != first || member.seen.messages != wanted)
        {
            Some(member) => Err(DemoError::Wrong(format!(
                "node {} did not receive the same messages as node 1",
                member.node
            ))),
            None => Ok(()),
        }
    }

    fn check_ended(&mut self, node: u32) -> Result<(), DemoError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let ended = self.cluster().ended(node);
            match ended.as_ref().map(ExitStatus::success) {
                Some(true) => return Ok(()),
                Some(false) => {
                    return Err(DemoError::Wrong(format!(
                        "the daemon on node {node} exited with {ended:?}"
                    )));
                }
                None if Instant::now() > deadline => {
                    return Err(DemoError::Timeout {
                        what: format!("node {node} to exit"),
                        limit: STEP_TIMEOUT,
                    });
                }
                None => std::thread::sleep(RETRY_INTERVAL),
            }
        }
    }

    /// Time limit for a new ring after a node was killed: token timeout and consensus timeout, plus 200 ms for delays
    /// of this machine.
    fn failure_bound(&self, node: u32) -> Result<Duration, DemoError> {
        let config = config::load(&self.cluster().config_file(node));
        let ring = config
            .map_err(|error| DemoError::Wrong(error.to_string()))?
            .executive
            .ring;
        Ok(ring.token_timeout + ring.consensus + Duration::from_millis(200))
    }

    fn describe_ring(&self) -> String {
        match self.members.first().and_then(|member| member.ring.as_ref()) {
            Some((ring, nodes)) => {
                let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
                format!(
                    "{}.{:x} formed by nodes {}",
                    ring.nodeid,
                    ring.seq,
                    nodes.join(" ")
                )
            }
            None => "none".to_owned(),
        }
    }

    fn without(&self, node: u32) -> Vec<u32> {
        self.nodes
            .iter()
            .copied()
            .filter(|&other| other != node)
            .collect()
    }

    fn cluster(&self) -> MutexGuard<'_, LocalCluster> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A pseudo-random message length from 1 to `max`. Short messages are more frequent, as in real applications.
fn length(node: u32, index: usize, max: usize) -> usize {
    let mixed = (index as u64 + 1)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(node % 64);
    let spread = usize::try_from(mixed % (max as u64)).unwrap_or(0);
    1 + (spread >> (mixed >> 60))
}

fn millis(since: Instant) -> String {
    thousands(since.elapsed().as_millis())
}
