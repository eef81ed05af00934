//! Simulated arbiters: the real [`Grants`], each with a clock of its own, behind a network of their
//! own.

use std::{net::SocketAddr, rc::Rc, time::Duration};

use protocol::arbiter::{ArbiterKey, ArbiterSecret, ArbiterSettings, Claim, Grants, PORT};

use super::{Event, World};
use crate::{
    network::{Network, Quality},
    node::Clock,
    rng::Rng,
};

/// The machines that can be arbiters, by number. [`Options::arbiters`](super::Options::arbiters)
/// lists those of the files.
#[derive(Debug)]
pub struct ArbiterMachines {
    /// Its ends are the indexes of nodes, and [`Self::end`].
    pub network: Network,
    machines: Vec<(ArbiterKey, Clock, Option<Grants>)>,
    rng: Rng,
}

impl ArbiterMachines {
    /// The number of machines.
    pub const COUNT: usize = 4;

    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(17));
        Self {
            network: Network::new(rng.fork(), Quality::default()),
            machines: Vec::new(),
            rng,
        }
    }

    /// The index of an arbiter in the network.
    pub const fn end(arbiter: usize) -> usize {
        1_000 + arbiter
    }
}

fn secret(arbiter: usize) -> ArbiterSecret {
    ArbiterSecret([u8::try_from(arbiter).expect("few arbiters"); 32])
}

fn key(arbiter: usize) -> ArbiterKey {
    secret(arbiter).key(super::settings::CLUSTER_NAME)
}

/// How a file lists an arbiter.
pub(super) fn listed(arbiter: usize) -> ArbiterSettings {
    let number = u8::try_from(arbiter).expect("few arbiters");
    let addresses = vec![SocketAddr::from(([203, 0, 113, number], PORT))];
    ArbiterSettings {
        id: key(arbiter).id(),
        secret: Some(secret(arbiter)),
        addresses,
    }
}

impl World {
    /// Starts an arbiter, or restarts it. Its clock is up to 1 % fast or slow.
    pub fn start_arbiter(&mut self, arbiter: usize) {
        let ArbiterMachines { machines, rng, .. } = &mut self.arbiters;
        while machines.len() < ArbiterMachines::COUNT {
            let drift = [-10_000, 0, 10_000][rng.index(3)];
            let clock = Clock {
                offset: Duration::from_nanos(rng.below(1 << 50)),
                drift,
            };
            machines.push((key(machines.len()), clock, None));
        }
        let (_, clock, grants) = &mut machines[arbiter];
        *grants = Some(Grants::new(rng.next(), clock.local(self.now)));
    }

    /// Stops an arbiter that was started.
    pub fn stop_arbiter(&mut self, arbiter: usize) {
        self.arbiters.machines[arbiter].2 = None;
    }

    pub(super) fn send_claim(&mut self, node: usize, to: SocketAddr, datagram: &[u8]) {
        let SocketAddr::V4(to) = to else { return };
        let (arbiter, mut arrivals) = (usize::from(to.ip().octets()[3]), Vec::new());
        self.arbiters.network.send(
            self.now,
            node,
            ArbiterMachines::end(arbiter),
            &datagram.into(),
            &mut arrivals,
        );
        for arrival in arrivals {
            self.schedule(
                arrival.at,
                Event::Claim {
                    node,
                    arbiter,
                    datagram: arrival.datagram,
                },
            );
        }
    }

    pub(super) fn on_claim(&mut self, node: usize, arbiter: usize, datagram: &[u8]) {
        let Some((key, clock, Some(grants))) = self.arbiters.machines.get_mut(arbiter) else {
            return;
        };
        let answer = Claim::open(key, datagram)
            .and_then(|claim| grants.decide(clock.local(self.now), &claim));
        let Some(answer) = answer else { return };
        let (datagram, mut arrivals): (Rc<[u8]>, _) = (answer.seal(key).into(), Vec::new());
        self.arbiters.network.send(
            self.now,
            ArbiterMachines::end(arbiter),
            node,
            &datagram,
            &mut arrivals,
        );
        for arrival in arrivals {
            self.schedule(
                arrival.at,
                Event::Answer {
                    node,
                    datagram: arrival.datagram,
                },
            );
        }
    }
}
