//! `corosync dev send`: a CPG client on each running node sends messages to all of them.
//!
//! It checks what a program may rely on: the clients that stay receive all of each other's
//! messages, and they see all messages and departures in the same order.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    io, thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Error, Guarantee,
    cpg::{Client, Event, GroupName, Reason},
};

use super::{
    control::{Node, Snapshot, Traffic},
    say,
};

/// The client on one node.
struct GroupClient {
    node: u32,
    client: Client,
    sent: u32,
    seen: Deliveries,
}

/// What a client has received.
#[derive(Default)]
struct Deliveries {
    group_size: usize,
    /// The number of messages from each node.
    messages: BTreeMap<u32, u32>,
    bytes: usize,
    nodes_down: Vec<u32>,
    /// A hash of the messages and departures, which depends on their order.
    order: DefaultHasher,
}

/// Sends the messages and prints the result. `kill` crashes the daemon of a node.
pub(super) fn run(
    traffic: &Traffic,
    snapshot: &Snapshot,
    kill: impl FnOnce(u32) -> io::Result<()>,
) -> io::Result<()> {
    let mut clients = join(snapshot)?;
    let size = clients.len();
    exchange(&mut clients, traffic, 0, |it| it.seen.group_size == size)?;

    let start = Instant::now();
    if let Some(node) = traffic.kill {
        if !clients.iter().any(|it| it.node == node) {
            return Err(io::Error::other(format!("node {node} is not running")));
        }
        let bound = failover_bound(&snapshot.nodes[&node])?;
        let half = traffic.messages / 2;
        exchange(&mut clients, traffic, half, |it| it.sent == half)?;
        let killed_at = Instant::now();
        kill(node)?;
        clients.retain(|it| it.node != node);
        let is_notified = |it: &GroupClient| it.seen.nodes_down.contains(&node);
        exchange(&mut clients, traffic, traffic.messages, is_notified)?;
        let took = killed_at.elapsed();
        say(format_args!(
            "the others knew after {took:.1?} that node {node} is down (limit: {bound:.1?})"
        ));
        if took > bound {
            return Err(io::Error::other("the membership change took too long"));
        }
    }

    let senders: Vec<u32> = clients.iter().map(|it| it.node).collect();
    exchange(&mut clients, traffic, traffic.messages, |it| {
        let count = |sender| it.seen.messages.get(sender).copied().unwrap_or(0);
        senders.iter().all(|node| count(node) == traffic.messages)
    })?;
    compare(&clients, start.elapsed())
}

fn join(snapshot: &Snapshot) -> io::Result<Vec<GroupClient>> {
    // The clients of an earlier `send` may not have left their group yet.
    let name = format!("send-{:x}", getrandom::u64().map_err(io::Error::other)?);
    let group = GroupName::new(name.as_bytes()).expect("at most 128 bytes");
    let mut clients: Vec<GroupClient> = Vec::new();
    for (&id, node) in snapshot.nodes.iter().filter(|(_, node)| node.is_running()) {
        if clients.iter().any(|other| !node.side.contains(&other.node)) {
            return Err(io::Error::other("the nodes are partitioned: `heal` first"));
        }
        let client = Client::connect(Some(&node.instance)).map_err(on_node(id))?;
        client.join(group).map_err(on_node(id))?;
        clients.push(GroupClient {
            node: id,
            client,
            sent: 0,
            seen: Deliveries::default(),
        });
    }
    Ok(clients)
}

/// Lets the clients take turns until each `is_done`. None sends more than `sent_max` in total.
fn exchange(
    clients: &mut [GroupClient],
    traffic: &Traffic,
    sent_max: u32,
    is_done: impl Fn(&GroupClient) -> bool,
) -> io::Result<()> {
    let mut progress_at = Instant::now();
    while let Some(waiting) = clients.iter().find(|client| !is_done(client)) {
        if progress_at.elapsed() > SILENCE_MAX {
            return Err(io::Error::other(format!(
                "the client on node {} has waited {SILENCE_MAX:?} for its next event",
                waiting.node
            )));
        }
        let mut has_progressed = false;
        for client in &mut *clients {
            if client.sent < sent_max {
                has_progressed |= client.send(traffic).map_err(on_node(client.node))?;
            }
            has_progressed |= client.receive().map_err(on_node(client.node))?;
        }
        if has_progressed {
            progress_at = Instant::now();
        } else {
            thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

fn compare(clients: &[GroupClient], took: Duration) -> io::Result<()> {
    let Some(first) = clients.first() else {
        return Err(io::Error::other("no node is running"));
    };
    for GroupClient { node, seen, .. } in clients {
        let messages: u32 = seen.messages.values().sum();
        let order = seen.order.finish();
        say(format_args!(
            "node {node}: received {messages} messages, order hash {order:016x}"
        ));
        if order != first.seen.order.finish() {
            let text = format!("nodes {} and {node} disagree on the messages", first.node);
            return Err(io::Error::other(text));
        }
    }
    say(format_args!(
        "all received the same messages in the same order ({} kB in {took:.1?})",
        first.seen.bytes / 1000
    ));
    Ok(())
}

impl GroupClient {
    /// Sends the next message. Returns `false` if flow control holds it back.
    fn send(&mut self, traffic: &Traffic) -> Result<bool, Error> {
        let guarantee = if traffic.safe {
            Guarantee::Safe
        } else {
            Guarantee::Agreed
        };
        // Most messages are short, as in real programs. Their number makes them differ, so that
        // the hash changes if two of one sender are swapped.
        let length = usize::from(traffic.bytes.get() >> (self.sent % 16)).max(1);
        let message = self.sent.to_le_bytes().repeat(length.div_ceil(4));
        match self.client.try_multicast(guarantee, &message[..length]) {
            Ok(()) => self.sent += 1,
            Err(Error::WouldBlock) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Reads the events that have arrived. Returns whether there were any.
    fn receive(&mut self) -> Result<bool, Error> {
        let mut has_any = false;
        while let Some(event) = self.client.dispatch(Some(Duration::ZERO))? {
            self.seen.record(event);
            has_any = true;
        }
        Ok(has_any)
    }
}

impl Deliveries {
    fn record(&mut self, event: Event) {
        match event {
            Event::Deliver {
                nodeid, message, ..
            } => {
                *self.messages.entry(nodeid).or_default() += 1;
                self.bytes += message.len();
                (nodeid, message).hash(&mut self.order);
            }
            // Joins are not hashed: a client does not see those before its own.
            Event::ConfigurationChange { members, left, .. } => {
                self.group_size = members.len();
                for gone in left.iter().filter(|gone| gone.reason == Reason::NodeDown) {
                    self.nodes_down.push(gone.nodeid);
                    gone.nodeid.hash(&mut self.order);
                }
            }
            Event::TotemConfigurationChange { .. } => {}
        }
    }
}

/// How long a new ring may take after a crash, with 200 ms for delays of this machine.
fn failover_bound(node: &Node) -> io::Result<Duration> {
    let config = config::load(&node.config_file).map_err(io::Error::other)?;
    let ring = config.executive.ring;
    Ok(ring.token_timeout + ring.consensus + Duration::from_millis(200))
}

fn on_node(node: u32) -> impl Fn(Error) -> io::Error {
    move |error| io::Error::other(format!("node {node}: {error}"))
}

/// How long nothing may be sent or received before the command fails.
const SILENCE_MAX: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_micros(500);
