//! Simulated arbiters: the real [`Grants`], each with a clock and a disk of its own, behind a network
//! of their own.

use std::{collections::BTreeMap, net::SocketAddr, rc::Rc, time::Duration};

use protocol::{
    Instant, Member,
    arbiter::{Answer, ArbiterKey, ArbiterSecret, ArbiterSettings, Claim, Grants, PORT, Side},
};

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
    /// Their disks.
    pub disks: [ArbiterDisk; Self::COUNT],
    /// The members of the last view with quorum. Unless it is `None`, the next one must have one of
    /// them. Force breaks that.
    pub last_quorate: Option<Vec<u32>>,
    machines: Vec<Machine>,
    rng: Rng,
}

/// The state directory of an arbiter.
#[derive(Clone, Debug, Default)]
pub struct ArbiterDisk {
    /// The current nodes in the stored record.
    pub record: Side,
    /// How long a write takes.
    pub delay: Duration,
    /// Whether writes end with an error.
    pub fails: bool,
}

#[derive(Debug)]
struct Machine {
    key: ArbiterKey,
    clock: Clock,
    /// `None` while it is stopped.
    grants: Option<Grants>,
    /// The write that is under way, and when it ends.
    writing: Option<(Instant, Side)>,
    /// The nodes from which the claimants' last claims have come.
    paths: BTreeMap<Member, usize>,
}

impl ArbiterMachines {
    /// The number of machines.
    pub const COUNT: usize = 4;

    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(17));
        Self {
            network: Network::new(rng.fork(), Quality::default()),
            disks: Default::default(),
            last_quorate: None,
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
            machines.push(Machine {
                key: key(machines.len()),
                clock,
                grants: None,
                writing: None,
                paths: BTreeMap::new(),
            });
        }
        self.stop_arbiter(arbiter);
        let ArbiterMachines {
            machines,
            disks,
            rng,
            ..
        } = &mut self.arbiters;
        let machine = &mut machines[arbiter];
        let record = disks[arbiter].record.clone();
        machine.grants = Some(Grants::new(
            rng.next(),
            machine.clock.local(self.now),
            record,
        ));
    }

    /// Stops an arbiter that was started. A write that is under way may or may not reach its disk.
    pub fn stop_arbiter(&mut self, arbiter: usize) {
        let ArbiterMachines {
            machines,
            disks,
            rng,
            ..
        } = &mut self.arbiters;
        machines[arbiter].grants = None;
        if let Some((_, record)) = machines[arbiter].writing.take()
            && rng.chance(500)
        {
            disks[arbiter].record = record;
        }
    }

    /// The nodes in an arbiter's stored record, by their ids.
    pub fn stored_current(&self, arbiter: usize) -> Vec<u32> {
        let record = &self.arbiters.disks[arbiter].record;
        record.iter().map(|node| node.get()).collect()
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
        let Some(machine) = self.arbiters.machines.get_mut(arbiter) else {
            return;
        };
        let now = machine.clock.local(self.now);
        let claim = Claim::open(&machine.key, datagram);
        let answer = claim.and_then(|claim| machine.grants.as_mut()?.decide(now, &claim));
        if let Some(answer) = answer {
            machine.paths.insert(answer.to, node);
            self.send_answer(arbiter, &answer);
        }
        self.on_arbiter_disk(arbiter);
    }

    /// Ends the write whose time is over, and begins the one that is due. The claims come often enough
    /// to stand in for a timer.
    pub(super) fn on_arbiter_disk(&mut self, arbiter: usize) {
        let machine = &mut self.arbiters.machines[arbiter];
        let disk = &mut self.arbiters.disks[arbiter];
        let Some(grants) = &mut machine.grants else {
            return;
        };
        let now = machine.clock.local(self.now);
        let mut answers = Vec::new();
        if let Some((_, record)) = machine.writing.take_if(|(end, _)| *end <= self.now) {
            if !disk.fails {
                disk.record = record;
            }
            answers = grants.end_write(now, !disk.fails);
        }
        if grants.record().write_due().is_some_and(|due| due <= now) {
            let end = self.now + disk.delay;
            machine.writing = Some((end, grants.begin_write()));
            self.schedule(end, Event::ArbiterDisk { arbiter });
        }
        for answer in answers {
            self.send_answer(arbiter, &answer);
        }
    }

    fn send_answer(&mut self, arbiter: usize, answer: &Answer) {
        let Machine { key, paths, .. } = &self.arbiters.machines[arbiter];
        let node = paths[&answer.to];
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
