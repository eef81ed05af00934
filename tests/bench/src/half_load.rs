//! Background load: half of a cluster's maximum throughput.

use std::{
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use lab::{Client, ClientOptions, Cluster, NodeNumber};

/// Clients that together send messages at half of the ring's throughput.
#[derive(Debug)]
pub(crate) struct HalfLoad {
    senders: Vec<Client>,
    messages_per_s: f64,
}

impl HalfLoad {
    /// Short messages, of 1,024 bytes, from nodes 2 and 3.
    pub(crate) fn of_others(cluster: &Cluster) -> Self {
        Self::new(cluster, &[2, 3], 1024, 40_000)
    }

    /// Messages of 1 MiB from a client on node 1: the largest ones that libcpg sends as a whole.
    pub(crate) fn of_a_neighbour(cluster: &Cluster) -> Self {
        Self::new(cluster, &[1], 1_047_552, 300)
    }

    /// Starts the clients and measures the throughput with `probe` messages of each.
    fn new(cluster: &Cluster, nodes: &[NodeNumber], bytes: usize, probe: u32) -> Self {
        let options = ClientOptions {
            group: format!("load-{bytes}"),
            size: Some(bytes),
            verify: false,
            ..ClientOptions::default()
        };
        let mut senders: Vec<Client> = nodes
            .iter()
            .map(|node| cluster.client(*node, &options))
            .collect();
        let members: Vec<u32> = nodes.iter().copied().map(u32::from).collect();
        senders
            .iter_mut()
            .for_each(|sender| sender.wait_members(0, &members));
        let start = Instant::now();
        senders
            .iter_mut()
            .for_each(|sender| sender.command(&format!("send {probe}")));
        for sender in &mut senders {
            sender.drain();
        }
        let full = f64::from(probe) * senders.len() as f64 / start.elapsed().as_secs_f64();
        Self {
            senders,
            messages_per_s: full / 2.0,
        }
    }

    /// Messages per second of all clients together.
    pub(crate) fn messages_per_s(&self) -> f64 {
        self.messages_per_s
    }

    /// Sends while `act` runs.
    pub(crate) fn during<T>(&mut self, act: impl FnOnce() -> T) -> T {
        let each_per_s = self.messages_per_s / self.senders.len() as f64;
        let each = (each_per_s * PERIOD.as_secs_f64()).ceil();
        let period = Duration::from_secs_f64(each / each_per_s);
        let senders = &mut self.senders;
        let result = thread::scope(|scope| {
            // The thread ends when this sender is dropped, also if `act` panics.
            let (running, end) = channel::<()>();
            scope.spawn(move || {
                let mut next = Instant::now();
                loop {
                    senders
                        .iter_mut()
                        .for_each(|sender| sender.command(&format!("send {each:.0}")));
                    // The load is a rate, so it follows the clock.
                    next += period;
                    let wait = next.saturating_duration_since(Instant::now());
                    if end.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
            let result = act();
            drop(running);
            result
        });
        // Messages that could not be sent in time must not disturb what is measured next.
        for sender in &mut self.senders {
            sender.command("stop");
            sender.drain();
        }
        result
    }
}

/// The interval at which messages are sent. It is longer if that is too short for one message.
const PERIOD: Duration = Duration::from_millis(5);
