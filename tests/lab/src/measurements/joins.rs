//! A node starts while forged packets come from its address.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use crate::{Client, ClientOptions, Cluster, Datagram, HANG, Injector, Network, Spec, record};

/// A ring whose node 3 restarts repeatedly.
#[derive(Debug)]
pub struct Joins {
    cluster: Cluster,
    /// A client on node 1.
    client: Client,
    /// A packet of node 3 whose session can be replaced. So each copy could be the first packet of
    /// a new start.
    forged: Datagram,
}

impl Joins {
    /// Starts three nodes, and records a packet of node 3.
    ///
    /// # Panics
    /// If node 3 sends nothing.
    #[must_use]
    pub fn new() -> Self {
        let cluster = Cluster::start(Spec::default());
        let mut clients = cluster.clients(&ClientOptions::default());
        let mut forged = record(&cluster, &mut clients)
            .into_iter()
            .find(|datagram| {
                *datagram.source.ip() == Network::address(3) && datagram.payload.len() > 100
            })
            .expect("node 3 has sent something");
        forged.payload.truncate(100);
        // The class of link frames, with which each session begins.
        forged.payload[1] = 0;
        Self {
            cluster,
            client: clients.swap_remove(0),
            forged,
        }
    }

    /// Kills node 3 and starts it again. Returns the time until it is back in the ring.
    pub fn join(&mut self) -> Duration {
        let mark = self.client.mark();
        self.cluster.node_mut(3).kill();
        self.client.wait_ring(mark, &[1, 2]);
        let (mark, start) = (self.client.mark(), Instant::now());
        self.cluster.start_node(3);
        self.client.wait_ring(mark, &[1, 2, 3]);
        start.elapsed()
    }

    /// The same while fifty thousand forged packets a second come from the node's address, or as
    /// many as this machine can send. Returns their number in a second, too.
    pub fn join_among_forgeries(&mut self) -> (Duration, f64) {
        let (injector, is_over) = (
            Injector::new(self.cluster.network()),
            AtomicBool::new(false),
        );
        let mut forged = self.forged.clone();
        thread::scope(|scope| {
            let flood = scope.spawn(|| {
                let (start, mut sent) = (Instant::now(), 0_u64);
                // If the node never joins, the test must end all the same.
                while !is_over.load(Ordering::Relaxed) && start.elapsed() < 2 * HANG {
                    if u128::from(sent) * MICROSECONDS_EACH > start.elapsed().as_micros() {
                        thread::yield_now();
                        continue;
                    }
                    sent += 1;
                    forged.payload[12..20].copy_from_slice(&sent.to_be_bytes());
                    forged
                        .target
                        .set_ip(Network::address(if sent.is_multiple_of(2) { 1 } else { 2 }));
                    injector.send(&forged);
                }
                sent as f64 / start.elapsed().as_secs_f64()
            });
            let took = self.join();
            is_over.store(true, Ordering::Relaxed);
            (took, flood.join().expect("the flood ends"))
        })
    }
}

impl Default for Joins {
    fn default() -> Self {
        Self::new()
    }
}

/// Fifty thousand packets a second.
const MICROSECONDS_EACH: u128 = 20;
